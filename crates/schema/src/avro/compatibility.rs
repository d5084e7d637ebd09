//! Whether a reader can read all that a writer may write, by Avro's rules of schema resolution. Logical types do not count.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;

use super::fault::{Short, listed};
use super::model::{Described, Field, Id, Kind, Node};
use super::{Schema, steps_for};
use crate::limits::{Steps, deeper};
use crate::{Error, Incompatibility};

const REASONS_MAX: usize = 50;
/// The cost of remembering a pair, which bounds the memory for them.
const PAIR_STEPS: usize = 10;

pub(super) fn incompatibilities(
    reader: &Schema,
    writer: &Schema,
    steps: &mut Steps,
) -> Result<Vec<Incompatibility>, Error> {
    let mut check = Check {
        reader: &reader.nodes,
        writer: &writer.nodes,
        steps,
        verdicts: HashMap::new(),
        path: Vec::new(),
        reasons: Vec::new(),
    };
    check.reads(reader.root, writer.root, 0)?;
    Ok(check.reasons)
}

/// Whatever returns `false` has left a reason.
struct Check<'a> {
    reader: &'a [Node],
    writer: &'a [Node],
    steps: &'a mut Steps,
    /// Of pairs of named types. One that is being compared counts as compatible, which ends the recursion.
    verdicts: HashMap<(Id, Id), bool>,
    path: Vec<&'a str>,
    reasons: Vec<Incompatibility>,
}

impl<'a> Check<'a> {
    fn reads(&mut self, reader: Id, writer: Id, depth: usize) -> Result<bool, Error> {
        self.steps.take(1)?;
        let (ours, theirs) = (&self.reader[reader], &self.writer[writer]);
        match (&ours.kind, &theirs.kind) {
            (_, Kind::Union(branches)) => {
                branches.iter().try_fold(true, |all, branch| Ok(self.reads(reader, *branch, depth)? && all))
            }
            (Kind::Union(branches), _) => self.union_reads(reader, branches, writer, depth),
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                self.reads(*reader, *writer, deeper(depth)?)
            }
            _ if !is_promotable(&ours.kind, &theirs.kind) => self.mismatch(reader, writer),
            _ if ours.named.is_none() => Ok(true),
            _ => self.named_reads(reader, writer, depth),
        }
    }

    fn mismatch(&mut self, reader: Id, writer: Id) -> Result<bool, Error> {
        let (reader, writer) = (Described(self.reader, reader), Described(self.writer, writer));
        self.refuse(format_args!("the writer may write {writer}, which the reader cannot read as {reader}"))
    }

    /// If there are branches that are meant for the writer's type, the reasons are theirs.
    fn union_reads(&mut self, reader: Id, branches: &[Id], writer: Id, depth: usize) -> Result<bool, Error> {
        let (reasons_before, mut has_tried) = (self.reasons.len(), false);
        for &branch in branches {
            let (ours, theirs) = (&self.reader[branch], &self.writer[writer]);
            self.steps.take(1)?;
            if is_promotable(&ours.kind, &theirs.kind) && self.names_match(ours, theirs)? {
                if self.reads(branch, writer, depth)? {
                    self.reasons.truncate(reasons_before);
                    return Ok(true);
                }
                has_tried = true;
            }
        }
        if has_tried { Ok(false) } else { self.mismatch(reader, writer) }
    }

    fn names_match(&mut self, reader: &Node, writer: &Node) -> Result<bool, Error> {
        let (Some(reader), Some(writer)) = (&reader.named, &writer.named) else { return Ok(true) };
        let bytes = writer.name.short().len() + reader.aliases.len() * (writer.name.full().len() + 16);
        self.steps.take(steps_for(bytes) - 1)?;
        Ok(reader.reads(writer))
    }

    fn named_reads(&mut self, reader: Id, writer: Id, depth: usize) -> Result<bool, Error> {
        match self.verdicts.get(&(reader, writer)) {
            Some(true) => return Ok(true),
            Some(false) => {
                let name = Described(self.reader, reader);
                return self.refuse(format_args!("the reader's {name} cannot read the writer's here either"));
            }
            None => {}
        }
        self.steps.take(PAIR_STEPS)?;
        self.verdicts.insert((reader, writer), true);
        let (ours, theirs) = (&self.reader[reader], &self.writer[writer]);
        let is_outermost = self.path.is_empty();
        if is_outermost {
            self.path.extend(ours.named.as_ref().map(|named| named.name.short()));
        }
        let mut verdict = self.names_match(ours, theirs)? || self.misnamed(ours, theirs)?;
        verdict &= match (&ours.kind, &theirs.kind) {
            (Kind::Record { fields: ours, .. }, Kind::Record { fields: theirs, .. }) => {
                self.fields_read(ours, theirs, deeper(depth)?)?
            }
            (Kind::Enum { symbols: ours, default: None }, Kind::Enum { symbols: theirs, .. }) => {
                self.symbols_read(ours, theirs)?
            }
            (Kind::Fixed(ours), Kind::Fixed(theirs)) if ours != theirs => {
                self.refuse(format_args!("the writer writes {theirs} bytes, and the reader expects {ours}"))?
            }
            _ => true,
        };
        if is_outermost {
            self.path.clear();
        }
        self.verdicts.insert((reader, writer), verdict);
        Ok(verdict)
    }

    fn misnamed(&mut self, reader: &Node, writer: &Node) -> Result<bool, Error> {
        let (keyword, ours, theirs) = (reader.kind.keyword(), Short(reader.label()), Short(writer.label()));
        self.refuse(format_args!(
            "the reader calls the {keyword} {ours}, and has no alias for the writer's name, {theirs}"
        ))
    }

    fn fields_read(&mut self, reader: &'a [Field], writer: &[Field], depth: usize) -> Result<bool, Error> {
        self.spend(writer.iter().map(|field| &field.name))?;
        let written: HashMap<_, _> = writer.iter().map(|field| (&field.name, field)).collect();
        let mut verdict = true;
        for field in reader {
            let names = std::iter::once(&field.name).chain(&field.aliases);
            self.spend(names.clone())?;
            let mut sources = names.filter_map(|name| written.get(name));
            self.path.push(&field.name);
            verdict &= match (sources.next(), sources.next()) {
                (Some(source), None) => self.reads(field.node, source.node, depth)?,
                (Some(first), Some(second)) => self.refuse(format_args!(
                    "by its name and aliases, the reader's field matches the writer's {} and also {}",
                    Short(&first.name),
                    Short(&second.name)
                ))?,
                (None, _) if field.default.is_some() => true,
                (None, _) => {
                    self.refuse("the writer lacks this field, and the reader has no default for it")?
                }
            };
            self.path.pop();
        }
        Ok(verdict)
    }

    fn symbols_read(&mut self, reader: &[String], writer: &[String]) -> Result<bool, Error> {
        self.spend(reader.iter().chain(writer))?;
        let known: HashSet<_> = reader.iter().collect();
        let unknown = listed(writer.iter().filter(|symbol| !known.contains(symbol)).map(String::as_str));
        Ok(unknown.is_empty()
            || self.refuse(format_args!(
                "the writer may write {unknown}, which the reader's enum lacks, and that enum has no default"
            ))?)
    }

    fn spend<'n>(&mut self, names: impl Iterator<Item = &'n String>) -> Result<(), Error> {
        self.steps.take(names.map(|name| steps_for(name.len())).sum())
    }

    fn refuse(&mut self, reason: impl Display) -> Result<bool, Error> {
        if self.reasons.len() < REASONS_MAX {
            let path: Vec<_> = self.path.iter().map(|name| Short(name).to_string()).collect();
            let (path, reason) = (path.join("."), reason.to_string());
            self.steps.take((path.len() + reason.len()) / 4)?;
            self.reasons.push(Incompatibility { path, reason });
        }
        Ok(false)
    }
}

/// Whether the two are of one kind, or the writer's is promoted to the reader's.
pub(super) fn is_promotable(reader: &Kind, writer: &Kind) -> bool {
    std::mem::discriminant(reader) == std::mem::discriminant(writer)
        || matches!(
            (reader, writer),
            (Kind::Long, Kind::Int)
                | (Kind::Float, Kind::Int | Kind::Long)
                | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
                | (Kind::Bytes, Kind::String)
                | (Kind::String, Kind::Bytes)
        )
}
