//! Reads Avro's binary encoding. One walk serves to validate a record, which allocates nothing, and to print it as JSON.

use std::fmt::{Debug, Display, Write as _};

use super::decimal::{RAW, looks_like_text};
use super::fault::Fault;
use super::model::{Field, Id, Kind, Node};
use super::unions::{Shapes, named_branch};
use super::{Schema, java_json, steps_for};
use crate::Error;
use crate::json::Quoted;
use crate::limits::{self, deeper};

/// Nulls and empty records take no bytes, so that a few bytes could stand for any number of them. A record may have this many, and
/// [`EMPTY_VALUES_PER_BYTE`] more for each of its bytes. The null of a union has a byte.
const EMPTY_VALUES: usize = 1000;
const EMPTY_VALUES_PER_BYTE: usize = 8;
/// The JSON may be as long as a schema, and this much longer for each byte of the record, up to [`JSON_BYTES_MAX`].
const JSON_BYTES_PER_BYTE: usize = 1000;
const JSON_BYTES_MAX: usize = 64 << 20;

/// The JSON is empty unless `PRINTS`.
pub(super) fn read<const PRINTS: bool>(schema: &Schema, body: &[u8]) -> Result<String, Error> {
    let mut reader = Reader::<PRINTS> {
        nodes: &schema.nodes,
        input: Input(body),
        empty_values_left: EMPTY_VALUES + EMPTY_VALUES_PER_BYTE * body.len(),
        json: String::with_capacity(if PRINTS { (2 * body.len()).min(JSON_BYTES_MAX) } else { 0 }),
        json_bytes_max: (limits::SCHEMA_BYTES + JSON_BYTES_PER_BYTE * body.len()).min(JSON_BYTES_MAX),
        branches_seen: 0,
    };
    if schema.is_bare_bytes() {
        reader.bytes(&schema.nodes[schema.root], body.len())?;
    } else {
        reader.value(schema.root, 0)?;
    }
    reader.input.end()?;
    Ok(reader.json)
}

/// The bytes of the next value of a record that has been validated.
pub(super) fn take_value<'a>(nodes: &[Node], id: Id, input: &mut Input<'a>) -> Result<&'a [u8], Fault> {
    let mut reader = Reader::<false> {
        nodes,
        input: *input,
        empty_values_left: usize::MAX,
        json: String::new(),
        json_bytes_max: 0,
        branches_seen: 0,
    };
    reader.value(id, 0)?;
    input.take(input.0.len() - reader.input.0.len())
}

struct Reader<'a, const PRINTS: bool> {
    nodes: &'a [Node],
    input: Input<'a>,
    empty_values_left: usize,
    json: String,
    json_bytes_max: usize,
    /// Each branch that is looked at to see whether a value needs a wrapper counts as a byte of JSON.
    branches_seen: usize,
}

impl<const PRINTS: bool> Reader<'_, PRINTS> {
    fn value(&mut self, id: Id, depth: usize) -> Result<(), Fault> {
        let node = &self.nodes[id];
        match &node.kind {
            Kind::Null => self.print("null"),
            Kind::Boolean => self.input.boolean().and_then(|value| self.print(value)),
            Kind::Int => self.input.int().and_then(|number| self.print(number)),
            Kind::Long => self.input.long().and_then(|number| self.print(number)),
            Kind::Float => self.input.array().and_then(|bytes| self.float(f32::from_le_bytes(bytes))),
            Kind::Double => self.input.array().and_then(|bytes| self.float(f64::from_le_bytes(bytes))),
            Kind::String => self.input.string().and_then(|text| self.print(Quoted(text))),
            Kind::Bytes => self.input.size().and_then(|size| self.bytes(node, size)),
            Kind::Fixed(size) => self.bytes(node, *size),
            Kind::Enum { symbols, .. } => {
                self.input.choice(symbols, "enum", "symbol").and_then(|symbol| self.print(Quoted(symbol)))
            }
            Kind::Union(branches) => self.union(branches, depth),
            Kind::Record { fields, .. } => self.record(fields, deeper(depth)?),
            Kind::Array(items) => self.blocks(*items, false, deeper(depth)?),
            Kind::Map(values) => self.blocks(*values, true, deeper(depth)?),
        }
    }

    /// The value of a field or an item.
    #[inline]
    fn part(&mut self, id: Id, depth: usize) -> Result<(), Fault> {
        let size_before = self.input.0.len();
        self.value(id, depth)?;
        if self.input.0.len() == size_before {
            self.empty_values_left = self.empty_values_left.checked_sub(1).ok_or_else(|| {
                Fault::limit(format_args!(
                    "more than {EMPTY_VALUES} values, and {EMPTY_VALUES_PER_BYTE} for each byte, take no bytes"
                ))
            })?;
        }
        Ok(())
    }

    fn record(&mut self, fields: &[Field], depth: usize) -> Result<(), Fault> {
        self.print('{')?;
        for (index, field) in fields.iter().enumerate() {
            self.print(format_args!("{}{}:", if index > 0 { "," } else { "" }, Quoted(&field.name)))?;
            self.part(field.node, depth).map_err(|fault| fault.in_field(&field.name))?;
        }
        self.print('}')
    }

    fn blocks(&mut self, id: Id, has_keys: bool, depth: usize) -> Result<(), Fault> {
        self.print(if has_keys { '{' } else { '[' })?;
        let mut index = 0;
        while let Some((count, size)) = self.input.block()? {
            let start = self.input;
            for _ in 0..count {
                self.print(if index > 0 { "," } else { "" })?;
                if has_keys {
                    let key = self.input.string()?;
                    self.print(format_args!("{}:", Quoted(key)))?;
                    self.value(id, depth).map_err(|fault| fault.in_field(key))?;
                } else {
                    self.part(id, depth).map_err(|fault| fault.in_item(index))?;
                }
                index += 1;
            }
            self.input.end_block(start, size)?;
        }
        self.print(if has_keys { '}' } else { ']' })
    }

    fn union(&mut self, branches: &[Id], depth: usize) -> Result<(), Fault> {
        let id = *self.input.choice(branches, "union", "branch")?;
        if !(PRINTS && self.needs_wrapper(branches, id)) {
            return self.value(id, depth);
        }
        self.print(format_args!("{{{}:", Quoted(self.nodes[id].label())))?;
        self.value(id, depth)?;
        self.print('}')
    }

    fn needs_wrapper(&mut self, branches: &[Id], id: Id) -> bool {
        let (nodes, mut ahead) = (self.nodes, self.input);
        self.branches_seen += branches.len();
        let shapes = Shapes::of_type(&nodes[id]);
        if branches.iter().any(|other| *other != id && shapes.overlap(Shapes::of_type(&nodes[*other]))) {
            return true;
        }
        if let Some(decimal) = nodes[id].decimal {
            let size = if let Kind::Fixed(size) = nodes[id].kind { Ok(size) } else { ahead.size() };
            let bytes = size.and_then(|size| ahead.take(size));
            return bytes.is_ok_and(|bytes| looks_like_text(bytes) && decimal.number(bytes).is_none());
        }
        let first_key = match &nodes[id].kind {
            Kind::Float => return ahead.array().is_ok_and(|bytes| !f32::from_le_bytes(bytes).is_finite()),
            Kind::Double => return ahead.array().is_ok_and(|bytes| !f64::from_le_bytes(bytes).is_finite()),
            Kind::Record { fields, .. } if fields.len() == 1 => Some(fields[0].name.as_str()),
            Kind::Map(_) => ahead.block().ok().flatten().and_then(|_| ahead.string().ok()),
            _ => None,
        };
        first_key.is_some_and(|key| {
            self.branches_seen += branches.len() * steps_for(key.len());
            named_branch(nodes, branches, key).is_some()
        })
    }

    fn float(&mut self, number: impl Into<f64> + Debug + Copy) -> Result<(), Fault> {
        match java_json::non_finite_word(number.into()) {
            Some(word) => self.print(Quoted(word)),
            None => self.print(format_args!("{number:?}")),
        }
    }

    fn bytes(&mut self, node: &Node, size: usize) -> Result<(), Fault> {
        let bytes = self.input.take(size)?;
        if !PRINTS {
            return Ok(());
        }
        if let Some(number) = node.decimal.and_then(|decimal| decimal.number(bytes)) {
            return self.print(number);
        }
        if node.decimal.is_some() && looks_like_text(bytes) {
            self.print(format_args!("{{{}:", Quoted(RAW)))?;
            self.characters(bytes)?;
            return self.print('}');
        }
        self.characters(bytes)
    }

    /// In Avro's JSON, each byte is the character with its number.
    fn characters(&mut self, bytes: &[u8]) -> Result<(), Fault> {
        self.print('"')?;
        for &byte in bytes {
            match byte {
                b'"' | b'\\' => self.print(format_args!("\\{}", char::from(byte)))?,
                b' '..=b'~' => self.print(char::from(byte))?,
                _ => self.print(format_args!("\\u{byte:04X}"))?,
            }
        }
        self.print('"')
    }

    #[inline]
    fn print(&mut self, text: impl Display) -> Result<(), Fault> {
        if PRINTS {
            write!(self.json, "{text}").expect("a string takes all");
            if self.json.len() + self.branches_seen > self.json_bytes_max {
                return Err(Fault::limit(format_args!(
                    "as JSON it takes more than {} bytes",
                    self.json_bytes_max
                )));
            }
        }
        Ok(())
    }
}

/// The bytes that are not read yet.
#[derive(Clone, Copy)]
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    #[inline]
    pub(super) fn take(&mut self, size: usize) -> Result<&'a [u8], Fault> {
        self.0.split_off(..size).ok_or_else(cut_off)
    }

    #[inline]
    pub(super) fn array<const SIZE: usize>(&mut self) -> Result<[u8; SIZE], Fault> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(cut_off)?;
        self.0 = rest;
        Ok(*bytes)
    }

    #[inline]
    pub(super) fn long(&mut self) -> Result<i64, Fault> {
        let (mut zigzag, mut shift) = (0_u64, 0);
        loop {
            let [byte] = self.array()?;
            if shift == 63 && byte > 1 {
                return Err(Fault::invalid("a number has more than 64 bits"));
            }
            zigzag |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            }
            shift += 7;
        }
    }

    #[inline]
    pub(super) fn int(&mut self) -> Result<i32, Fault> {
        let number = self.long()?;
        number.try_into().map_err(|_| Fault::invalid(format_args!("{number} is beyond the range of an int")))
    }

    #[inline]
    pub(super) fn boolean(&mut self) -> Result<bool, Fault> {
        match self.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            [byte] => Err(Fault::invalid(format_args!("the byte {byte} is no boolean"))),
        }
    }

    #[inline]
    pub(super) fn size(&mut self) -> Result<usize, Fault> {
        let size = self.long()?;
        usize::try_from(size).map_err(|_| Fault::invalid(format_args!("{size} is no length")))
    }

    #[inline]
    pub(super) fn string(&mut self) -> Result<&'a str, Fault> {
        let size = self.size()?;
        str::from_utf8(self.take(size)?).map_err(|_| Fault::invalid("a string is not UTF-8"))
    }

    #[inline]
    pub(super) fn choice<'c, T>(
        &mut self,
        choices: &'c [T],
        whole: &str,
        part: &str,
    ) -> Result<&'c T, Fault> {
        Ok(&choices[self.index(choices.len(), whole, part)?])
    }

    #[inline]
    pub(super) fn index(&mut self, count: usize, whole: &str, part: &str) -> Result<usize, Fault> {
        let index = self.long()?;
        let choice = usize::try_from(index).ok().filter(|index| *index < count);
        choice.ok_or_else(|| Fault::invalid(format_args!("the {whole} has no {part} with the index {index}")))
    }

    /// The number of items in the next block of an array or a map, and their size if it is stated.
    pub(super) fn block(&mut self) -> Result<Option<(u64, Option<usize>)>, Fault> {
        let count = self.long()?;
        let size = if count < 0 { Some(self.size()?) } else { None };
        Ok((count != 0).then_some((count.unsigned_abs(), size)))
    }

    /// Checks the stated size of the block whose items began at `start`.
    pub(super) fn end_block(self, start: Self, size: Option<usize>) -> Result<(), Fault> {
        if size.is_some_and(|size| size != start.0.len() - self.0.len()) {
            return Err(Fault::invalid("a block of items does not have the size that it states"));
        }
        Ok(())
    }

    pub(super) fn end(self) -> Result<(), Fault> {
        match self.0.len() {
            0 => Ok(()),
            1 => Err(Fault::invalid("1 byte is left after its end")),
            size => Err(Fault::invalid(format_args!("{size} bytes are left after its end"))),
        }
    }
}

fn cut_off() -> Fault {
    Fault::invalid("the bytes end too early")
}
