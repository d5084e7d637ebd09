//! From JSON to Avro's binary encoding: Avro's own JSON, or the plain one that people write.

use std::collections::{HashMap, HashSet};

use super::decimal::{RAW, looks_like_text};
use super::fault::{Fault, Short, listed, shown};
use super::model::{Described, Field, Id, Kind, Node};
use super::unions::{Shapes, named_branch};
use super::{Schema, java_json, steps_for};
use crate::Error;
use crate::json::Json;
use crate::limits::{STEPS, deeper};
use crate::number::{self, Digits, Rounding};

/// Defaults can make a record much longer than its JSON.
const RECORD_BYTES_MAX: usize = 64 << 20;
/// Trying the branches of nested unions can take much longer than reading the JSON. This is allowed beyond [`STEPS`], for each of its bytes.
const STEPS_PER_BYTE: usize = 20;
/// The cost of a branch that was tried in vain.
const FAULT_STEPS: usize = 10;
/// Programs print a double with up to this many digits, also where fewer would do.
const DOUBLE_DIGITS: usize = 17;

pub(super) fn write(schema: &Schema, json: &str) -> Result<Vec<u8>, Error> {
    let value = Json::parse(json)?;
    let mut writer = Writer::new(&schema.nodes, json.len());
    let place = Place { depth: 0, is_default: false, rounding: Rounding::Fractions };
    if schema.is_bare_bytes() {
        return Ok(writer.bytes(schema.root, &value, place)?);
    }
    writer.value(schema.root, &value, place)?;
    Ok(writer.body)
}

#[derive(Clone, Copy)]
struct Place {
    depth: usize,
    /// A default has no wrappers, and may have keys that its record lacks.
    is_default: bool,
    rounding: Rounding,
}

impl Place {
    fn inner(self) -> Result<Self, Error> {
        Ok(Self { depth: deeper(self.depth)?, ..self })
    }
}

pub(super) struct Writer<'a> {
    nodes: &'a [Node],
    pub(super) body: Vec<u8>,
    steps_left: usize,
}

impl<'a> Writer<'a> {
    pub(super) fn new(nodes: &'a [Node], input_bytes: usize) -> Self {
        Self { nodes, body: Vec::new(), steps_left: STEPS as usize + STEPS_PER_BYTE * input_bytes }
    }

    pub(super) fn default_of(&mut self, field: &Field, depth: usize) -> Result<(), Fault> {
        let default =
            field.default.as_ref().ok_or_else(|| Fault::invalid("it is missing, and has no default"))?;
        self.value(field.node, default, Place { depth, is_default: true, rounding: Rounding::Always })
    }

    fn value(&mut self, id: Id, value: &Json, place: Place) -> Result<(), Fault> {
        self.spend(if let Json::Number(text) | Json::String(text) = value {
            steps_for(text.len())
        } else {
            1
        })?;
        match (&self.nodes[id].kind, value) {
            (Kind::Union(branches), _) => self.union(id, branches, value, place),
            (Kind::Record { fields, .. }, Json::Object(members)) => {
                self.record(fields, members, place.inner()?)
            }
            (Kind::Array(id), Json::Array(items)) => {
                let place = place.inner()?;
                self.block(items.len())?;
                for (index, item) in items.iter().enumerate() {
                    self.value(*id, item, place).map_err(|fault| fault.in_item(index))?;
                }
                self.long(0)
            }
            (Kind::Map(id), Json::Object(members)) => {
                let place = place.inner()?;
                self.block(members.len())?;
                for (key, value) in members {
                    self.sized(key.as_bytes())?;
                    self.value(*id, value, place).map_err(|fault| fault.in_field(key))?;
                }
                self.long(0)
            }
            _ => self.leaf(id, value, place),
        }
    }

    fn leaf(&mut self, id: Id, value: &Json, place: Place) -> Result<(), Fault> {
        let nodes = self.nodes;
        let unfit = || unfit(nodes, id, value);
        match (&nodes[id].kind, value) {
            (Kind::Null, Json::Null) => Ok(()),
            (Kind::Boolean, Json::Bool(value)) => self.put(&[u8::from(*value)]),
            (Kind::Int, Json::Number(text)) => self.long(text.parse::<i32>().map_err(|_| unfit())?.into()),
            (Kind::Long, Json::Number(text)) => self.long(text.parse().map_err(|_| unfit())?),
            (Kind::Float, Json::Number(text)) => {
                self.put(&number::float::<f32>(text, place.rounding)?.to_le_bytes())
            }
            (Kind::Double, Json::Number(text)) => {
                self.put(&number::float::<f64>(text, place.rounding)?.to_le_bytes())
            }
            (Kind::Float, Json::String(word)) => {
                self.put(&(java_json::non_finite_value(word).ok_or_else(unfit)? as f32).to_le_bytes())
            }
            (Kind::Double, Json::String(word)) => {
                self.put(&java_json::non_finite_value(word).ok_or_else(unfit)?.to_le_bytes())
            }
            (Kind::String, Json::String(text)) => self.sized(text.as_bytes()),
            (Kind::Bytes, _) => self.sized(&self.bytes(id, value, place)?),
            (Kind::Fixed(size), _) => {
                self.check_room(*size)?;
                match self.bytes(id, value, place)? {
                    bytes if bytes.len() == *size => self.put(&bytes),
                    bytes => Err(Fault::invalid(format!("it takes {size} bytes, not {}", bytes.len()))),
                }
            }
            (Kind::Enum { symbols, .. }, Json::String(text)) => {
                let index = symbols.iter().position(|symbol| symbol == text);
                self.spend(index.unwrap_or(symbols.len()) * steps_for(text.len()) / 8)?;
                self.long(index.ok_or_else(|| {
                    let symbols = listed(symbols.iter().map(String::as_str));
                    Fault::invalid(format!("{} is none of the symbols {symbols}", shown(value)))
                })? as i64)
            }
            _ => Err(unfit()),
        }
    }

    fn bytes(&self, id: Id, value: &Json, place: Place) -> Result<Vec<u8>, Fault> {
        let node = &self.nodes[id];
        match (value, node.decimal) {
            (Json::Number(number), Some(decimal)) => decimal.bytes(number),
            (Json::String(text), Some(_)) if !place.is_default => match characters(text) {
                Ok(bytes) if !looks_like_text(&bytes) => Ok(bytes),
                _ if Digits::parse(text).is_some() => {
                    Err(Fault::invalid(format!("write the decimal {} without quotes", Short(text))))
                }
                _ => Err(Fault::invalid(format!(
                    "{} is no decimal: write a number, such as 12.5",
                    shown(value)
                ))),
            },
            (Json::String(text), Some(_)) if Digits::parse(text).is_some() => Err(Fault::invalid(format!(
                "it needs a value, since Avro reads its default {} as bytes, which are another number",
                shown(value)
            ))),
            (Json::String(text), _) => characters(text),
            (Json::Object(members), Some(_)) => match &members[..] {
                [(key, Json::String(text))] if key == RAW => characters(text),
                _ => Err(unfit(self.nodes, id, value)),
            },
            _ => Err(unfit(self.nodes, id, value)),
        }
    }

    fn record(&mut self, fields: &[Field], members: &[(String, Json)], place: Place) -> Result<(), Fault> {
        let names = members.iter().map(|(key, _)| key).chain(fields.iter().map(|field| &field.name));
        self.spend(names.map(|name| steps_for(name.len())).sum())?;
        let is_in_order = members.iter().map(|(key, _)| key).eq(fields.iter().map(|field| &field.name));
        let values: Vec<_> = if is_in_order {
            members.iter().map(|(_, value)| Some(value)).collect()
        } else {
            let given: HashMap<_, _> = members.iter().map(|(key, value)| (key, value)).collect();
            fields.iter().map(|field| given.get(&field.name).copied()).collect()
        };
        if !place.is_default && values.iter().flatten().count() < members.len() {
            let known: HashSet<_> = fields.iter().map(|field| &field.name).collect();
            if let Some((key, _)) = members.iter().find(|(key, _)| !known.contains(key)) {
                return Err(Fault::invalid(format!("the schema has no field {}", Short(key))));
            }
        }
        for (field, value) in fields.iter().zip(values) {
            let written = match value {
                Some(value) => self.value(field.node, value, place),
                None => self.default_of(field, place.depth),
            };
            written.map_err(|fault| fault.in_field(&field.name))?;
        }
        Ok(())
    }

    /// Takes the branch that a wrapper names, or else the first that keeps the value as it is. The fault is that of the branch
    /// that got furthest.
    fn union(&mut self, id: Id, branches: &[Id], value: &Json, place: Place) -> Result<(), Fault> {
        let nodes = self.nodes;
        self.spend(branches.len() / 8)?;
        let wrapped = match value {
            Json::Object(members) if members.len() == 1 && !place.is_default => {
                let (key, inner) = &members[0];
                self.spend(branches.len() * steps_for(key.len()) / 8)?;
                named_branch(nodes, branches, key).map(|index| (index, inner))
            }
            _ => None,
        };
        let shapes = Shapes::of_value(value);
        let is_text = !place.is_default
            && value.as_str().is_some()
            && branches.iter().any(|id| matches!(nodes[*id].kind, Kind::String));
        let has_shape = |index: &usize| {
            let node = &nodes[branches[*index]];
            shapes.overlap(Shapes::of_type(node)) && !(is_text && node.decimal.is_some())
        };
        let is_word = value.as_str().and_then(java_json::non_finite_value).is_some();
        let takes_word =
            |index: &usize| is_word && matches!(nodes[branches[*index]].kind, Kind::Float | Kind::Double);
        let bare = (0..branches.len()).filter(has_shape).chain((0..branches.len()).filter(takes_word));
        let has_choice = place.rounding == Rounding::Fractions && bare.clone().nth(1).is_some();
        let exact = bare
            .clone()
            .filter(|_| has_choice)
            .map(|index| (index, value, Place { rounding: Rounding::Never, ..place }));
        let rounded = bare.filter(|index| match value {
            Json::Number(text) if has_choice => {
                matches!(nodes[branches[*index]].kind, Kind::Double)
                    && Digits::parse(text).is_some_and(|it| it.significant.len() <= DOUBLE_DIGITS)
            }
            _ => true,
        });
        let wrapped = wrapped.into_iter().map(|(index, inner)| (index, inner, place));
        let (size_before, mut furthest) = (self.body.len(), None::<Fault>);
        for (index, value, place) in wrapped.chain(exact).chain(rounded.map(|index| (index, value, place))) {
            self.long(index as i64)?;
            match self.value(branches[index], value, place) {
                Err(fault) if !fault.is_limit() => {
                    self.spend(FAULT_STEPS + fault.depth())?;
                    self.body.truncate(size_before);
                    // An object gets a second try, whose fault is the one to mend.
                    if has_choice && place.rounding == Rounding::Never && matches!(value, Json::Object(_)) {
                        continue;
                    }
                    furthest = furthest.filter(|furthest| furthest.depth() >= fault.depth()).or(Some(fault));
                }
                outcome => return outcome,
            }
        }
        Err(furthest.unwrap_or_else(|| unfit(nodes, id, value)))
    }

    /// All items are in one block, and no items in none.
    fn block(&mut self, count: usize) -> Result<(), Fault> {
        if count > 0 { self.long(count as i64) } else { Ok(()) }
    }

    pub(super) fn sized(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.long(bytes.len() as i64)?;
        self.put(bytes)
    }

    pub(super) fn long(&mut self, number: i64) -> Result<(), Fault> {
        let mut zigzag = ((number << 1) ^ (number >> 63)).cast_unsigned();
        while zigzag >= 0x80 {
            self.body.push(zigzag as u8 | 0x80);
            zigzag >>= 7;
        }
        self.put(&[zigzag as u8])
    }

    pub(super) fn put(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.check_room(bytes.len())?;
        self.body.extend_from_slice(bytes);
        self.spend(steps_for(bytes.len()) - 1)
    }

    fn check_room(&self, size: usize) -> Result<(), Fault> {
        if self.body.len() + size > RECORD_BYTES_MAX {
            return Err(Fault::limit(format!("the record would have more than {RECORD_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    fn spend(&mut self, steps: usize) -> Result<(), Fault> {
        let left = self.steps_left.checked_sub(steps);
        self.steps_left = left.ok_or_else(|| {
            Fault::limit("filling in defaults and trying the branches of unions takes too many steps")
        })?;
        Ok(())
    }
}

fn characters(text: &str) -> Result<Vec<u8>, Fault> {
    let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
    bytes.map_err(|_| Fault::invalid("bytes are written as the characters \\u0000 to \\u00FF"))
}

fn unfit(nodes: &[Node], id: Id, value: &Json) -> Fault {
    Fault::invalid(format!("{} does not suit the type {}", shown(value), Described(nodes, id)))
}
