//! Rewrites a record of one schema as a record of another, by the rules of schema resolution that [`super::compatibility`] checks.
//!
//! The crate `apache-avro` resolves, too, but ignores the aliases of fields, so that a renamed field silently gets its default.

use super::Schema;
use super::compatibility::is_promotable;
use super::decode::{self, Input};
use super::encode::Writer;
use super::fault::{Fault, Short};
use super::model::{Described, Field, Id, Kind, Node};
use crate::Error;

pub(super) fn resolve(reader: &Schema, writer: &Schema, body: &[u8]) -> Result<Vec<u8>, Error> {
    let body = writer.validated(body)?;
    let output = Writer::new(&reader.nodes, body.len());
    let mut resolver = Resolver { reader: &reader.nodes, writer: &writer.nodes, output };
    resolver.value(reader.root, writer.root, &mut Input(&body))?;
    if reader.is_bare_bytes() {
        let mut bare = Input(&resolver.output.body);
        bare.long()?;
        return Ok(bare.0.to_vec());
    }
    Ok(resolver.output.body)
}

struct Resolver<'a> {
    reader: &'a [Node],
    writer: &'a [Node],
    output: Writer<'a>,
}

impl Resolver<'_> {
    fn value(&mut self, reader: Id, writer: Id, input: &mut Input<'_>) -> Result<(), Fault> {
        let (ours, theirs) = (&self.reader[reader], &self.writer[writer]);
        match (&ours.kind, &theirs.kind) {
            (_, Kind::Union(branches)) => {
                self.value(reader, *input.choice(branches, "union", "branch")?, input)
            }
            (Kind::Union(branches), _) => {
                let index = self.branch(branches, theirs).ok_or_else(|| self.mismatch(reader, writer))?;
                self.output.long(index as i64)?;
                self.value(branches[index], writer, input)
            }
            _ if !reads(ours, theirs) => Err(self.mismatch(reader, writer)),
            (Kind::Record { fields: ours, .. }, Kind::Record { fields: theirs, .. }) => {
                self.record(ours, theirs, input)
            }
            (Kind::Array(ours), Kind::Array(theirs)) => self.blocks(*ours, *theirs, false, input),
            (Kind::Map(ours), Kind::Map(theirs)) => self.blocks(*ours, *theirs, true, input),
            (Kind::Enum { symbols: ours, default }, Kind::Enum { symbols: theirs, .. }) => {
                let symbol = input.choice(theirs, "enum", "symbol")?;
                let index = [symbol]
                    .into_iter()
                    .chain(default)
                    .find_map(|wanted| ours.iter().position(|it| it == wanted));
                let unknown = || {
                    Fault::invalid(format!("the reader's enum lacks {}, and has no default", Short(symbol)))
                };
                self.output.long(index.ok_or_else(unknown)? as i64)
            }
            (Kind::Float, Kind::Int | Kind::Long) => self.output.put(&(input.long()? as f32).to_le_bytes()),
            (Kind::Double, Kind::Int | Kind::Long) => self.output.put(&(input.long()? as f64).to_le_bytes()),
            (Kind::Double, Kind::Float) => {
                self.output.put(&f64::from(f32::from_le_bytes(input.array()?)).to_le_bytes())
            }
            (Kind::String, Kind::Bytes) => self.output.sized(input.string()?.as_bytes()),
            _ => match ours.decimal.zip(theirs.decimal) {
                Some((ours, theirs)) if ours.scale != theirs.scale || ours.precision < theirs.precision => {
                    let bytes = ours.bytes(&theirs.read(input)?)?;
                    if ours.size.is_some() { self.output.put(&bytes) } else { self.output.sized(&bytes) }
                }
                _ => self.output.put(decode::take_value(self.writer, writer, input)?),
            },
        }
    }

    /// The branch of the same type, or else the first that can read it.
    fn branch(&self, branches: &[Id], theirs: &Node) -> Option<usize> {
        let fitting =
            branches.iter().map(|id| &self.reader[*id]).enumerate().filter(|(_, ours)| reads(ours, theirs));
        fitting.min_by_key(|(_, ours)| ours.label() != theirs.label()).map(|(index, _)| index)
    }

    fn record(&mut self, ours: &[Field], theirs: &[Field], input: &mut Input<'_>) -> Result<(), Fault> {
        let values = theirs.iter().map(|field| decode::take_value(self.writer, field.node, input));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        // Most fields keep their order, so the search begins after the last one that was found.
        let mut next = 0;
        for field in ours {
            let find = |name: &String| {
                (next..theirs.len()).chain(0..next).find(|index| theirs[*index].name == *name)
            };
            let written = match find(&field.name).or_else(|| field.aliases.iter().find_map(find)) {
                Some(index) => {
                    next = index + 1;
                    self.value(field.node, theirs[index].node, &mut Input(values[index]))
                }
                None => self.output.default_of(field, 0),
            };
            written.map_err(|fault| fault.in_field(&field.name))?;
        }
        Ok(())
    }

    fn blocks(&mut self, ours: Id, theirs: Id, has_keys: bool, input: &mut Input<'_>) -> Result<(), Fault> {
        while let Some((count, _)) = input.block()? {
            self.output.long(count.cast_signed())?;
            for _ in 0..count {
                if has_keys {
                    self.output.sized(input.string()?.as_bytes())?;
                }
                self.value(ours, theirs, input)?;
            }
        }
        self.output.long(0)
    }

    fn mismatch(&self, reader: Id, writer: Id) -> Fault {
        let described = |nodes: &[Node], id: Id| match nodes[id].decimal {
            Some(_) => format!("decimal of {}", Described(nodes, id)),
            None => Described(nodes, id).to_string(),
        };
        let (reader, writer) = (described(self.reader, reader), described(self.writer, writer));
        Fault::invalid(format!("the writer's {writer} cannot be read as the reader's {reader}"))
    }
}

/// Without regard to what the two types contain.
fn reads(ours: &Node, theirs: &Node) -> bool {
    // Strings and bytes can be read as each other, but the bytes of "12.50" are another number.
    let is_text_of = |text: &Node, other: &Node| matches!(text.kind, Kind::String) && other.decimal.is_some();
    is_promotable(&ours.kind, &theirs.kind)
        && !(is_text_of(ours, theirs) || is_text_of(theirs, ours))
        && ours.named.as_ref().zip(theirs.named.as_ref()).is_none_or(|(ours, theirs)| ours.reads(theirs))
        && !matches!((&ours.kind, &theirs.kind), (Kind::Fixed(ours), Kind::Fixed(theirs)) if ours != theirs)
}
