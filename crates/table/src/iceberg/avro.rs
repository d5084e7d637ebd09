//! Avro's binary encoding as Iceberg uses it: fields are identified by `field-id`, since writers disagree about
//! their names. Values are decoded on demand, because most of a manifest is statistics that are only copied.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Malformed;

/// Maximum number of types in a schema, with references expanded. A manifest has about 100.
const TYPES_MAX: usize = 1000;
pub const INVALID_SCHEMA: Malformed = "its Avro schema is invalid or too large";
const TRUNCATED: Malformed = "it is truncated";
const WRONG_TYPE: Malformed = "a required field is missing or has the wrong type";

/// Types with the same encoding are not distinguished.
#[derive(Clone, PartialEq)]
pub enum Type {
    Null,
    Long,
    Bytes,
    Fixed(usize),
    Array(Box<Type>),
    Union(Vec<Type>),
    Record(Vec<(Option<i64>, Type)>),
}

impl Type {
    pub fn parse(text: &str) -> Result<Type, Malformed> {
        let json: Value = text.parse().map_err(|_| INVALID_SCHEMA)?;
        SchemaParser::default().parse(&json).ok_or(INVALID_SCHEMA)
    }

    pub fn map_of(values: Type) -> Type {
        Type::Array(Box::new(Type::Record(vec![(Some(0), Type::Bytes), (Some(1), values)])))
    }
}

#[derive(Default)]
struct SchemaParser {
    /// Each named type, and the number of types in it.
    named: BTreeMap<String, (Type, usize)>,
    count: usize,
}

impl SchemaParser {
    fn parse(&mut self, json: &Value) -> Option<Type> {
        let before = self.count;
        self.count += 1;
        if let Some(branches) = json.as_array() {
            return branches.iter().map(|branch| self.parse(branch)).collect::<Option<_>>().map(Type::Union);
        }
        let parsed = match json.as_str().or(json["type"].as_str())? {
            "null" => Type::Null,
            "int" | "long" | "enum" => Type::Long,
            "bytes" | "string" => Type::Bytes,
            "boolean" => Type::Fixed(1),
            "float" => Type::Fixed(4),
            "double" => Type::Fixed(8),
            "fixed" => Type::Fixed(json["size"].as_u64()?.try_into().ok()?),
            "array" => Type::Array(Box::new(self.parse(&json["items"])?)),
            "map" => Type::map_of(self.parse(&json["values"])?),
            "record" => {
                let field = |field: &Value| Some((field["field-id"].as_i64(), self.parse(&field["type"])?));
                Type::Record(json["fields"].as_array()?.iter().map(field).collect::<Option<_>>()?)
            }
            name => {
                let (named, count) = self.named.get(name.rsplit('.').next()?)?;
                self.count += count;
                named.clone()
            }
        };
        if let Some(name) = json["name"].as_str() {
            self.named.insert(name.rsplit('.').next()?.to_owned(), (parsed.clone(), self.count - before));
        }
        (self.count <= TYPES_MAX).then_some(parsed)
    }
}

/// An encoded value. Its type is never a union.
#[derive(Clone, Copy)]
pub struct Datum<'a> {
    kind: &'a Type,
    pub encoded: &'a [u8],
}

pub struct Record<'a>(Vec<(Option<i64>, Datum<'a>)>);

impl<'a> Record<'a> {
    /// A field that the writer's schema lacks is null.
    pub fn field(&self, id: i64) -> Datum<'a> {
        let found = self.0.iter().find(|field| field.0 == Some(id));
        found.map_or(Datum { kind: &Type::Null, encoded: &[] }, |field| field.1)
    }
}

impl<'a> Datum<'a> {
    pub fn optional(self) -> Option<Self> {
        (!matches!(self.kind, Type::Null)).then_some(self)
    }

    pub fn long(self) -> Result<i64, Malformed> {
        let Type::Long = self.kind else { return Err(WRONG_TYPE) };
        Reader(self.encoded).long()
    }

    /// A count or a size. The limit keeps sums from overflowing.
    pub fn count(self) -> Result<u64, Malformed> {
        u64::try_from(self.long()?).ok().filter(|count| *count < 1 << 48).ok_or("a count is out of range")
    }

    pub fn bytes(self) -> Result<&'a [u8], Malformed> {
        let Type::Bytes = self.kind else { return Err(WRONG_TYPE) };
        Reader(self.encoded).bytes()
    }

    pub fn text(self) -> Result<&'a str, Malformed> {
        str::from_utf8(self.bytes()?).map_err(|_| "a string is not valid UTF-8")
    }

    pub fn record(self) -> Result<Record<'a>, Malformed> {
        Reader(self.encoded).record(self.kind)
    }

    /// A null array has no items.
    pub fn items(self) -> Result<Vec<Datum<'a>>, Malformed> {
        let mut items = Vec::new();
        match self.kind {
            Type::Null => {}
            Type::Array(item) => Reader(self.encoded).array(item, &mut |item| items.push(item))?,
            _ => return Err(WRONG_TYPE),
        }
        Ok(items)
    }

    /// Encodes the value in one of our schemas, whose unions are all `["null", T]`. Unknown fields are dropped.
    pub fn convert(self, target: &Type, out: &mut Writer) -> Result<(), Malformed> {
        match target {
            _ if std::ptr::eq(self.kind, target) || self.kind == target => {
                out.0.extend_from_slice(self.encoded)
            }
            Type::Union(branches) => {
                out.long(self.optional().is_some().into());
                if self.optional().is_some() {
                    self.convert(&branches[1], out)?;
                }
            }
            Type::Record(fields) => {
                let record = self.record()?;
                for (id, kind) in fields {
                    record.field(id.ok_or(WRONG_TYPE)?).convert(kind, out)?;
                }
            }
            Type::Array(kind) => {
                let mut converted = Ok(());
                out.array(&self.items()?, |out, item| converted = converted.and(item.convert(kind, out)));
                converted?;
            }
            Type::Null | Type::Long | Type::Bytes | Type::Fixed(_) => return Err(WRONG_TYPE),
        }
        Ok(())
    }
}

/// The bytes that have not been read yet.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn long(&mut self) -> Result<i64, Malformed> {
        let (mut value, mut shift) = (0, 0);
        while let ([byte, rest @ ..], 0..64) = (self.0, shift) {
            self.0 = rest;
            value |= u64::from(*byte & 0x7f) << shift;
            if *byte < 0x80 {
                return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
            }
            shift += 7;
        }
        Err(TRUNCATED)
    }

    pub fn fixed(&mut self, size: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.0.split_at_checked(size).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(taken)
    }

    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let size = self.long()?.try_into().map_err(|_| TRUNCATED)?;
        self.fixed(size)
    }

    pub fn record(&mut self, kind: &'a Type) -> Result<Record<'a>, Malformed> {
        let Type::Record(fields) = kind else { return Err(WRONG_TYPE) };
        let mut values = Vec::with_capacity(fields.len());
        for (id, kind) in fields {
            values.push((*id, self.datum(kind)?));
        }
        Ok(Record(values))
    }

    pub fn datum(&mut self, kind: &'a Type) -> Result<Datum<'a>, Malformed> {
        let start = self.0;
        match kind {
            Type::Null => {}
            Type::Long => _ = self.long()?,
            Type::Bytes => _ = self.bytes()?,
            Type::Fixed(size) => _ = self.fixed(*size)?,
            Type::Array(item) => self.array(item, &mut |_| {})?,
            Type::Record(fields) => {
                for (_, kind) in fields {
                    self.datum(kind)?;
                }
            }
            Type::Union(branches) => {
                let branch = usize::try_from(self.long()?).ok().and_then(|index| branches.get(index));
                return self.datum(branch.ok_or(WRONG_TYPE)?);
            }
        }
        Ok(Datum { kind, encoded: &start[..start.len() - self.0.len()] })
    }

    fn array(&mut self, item: &'a Type, each: &mut dyn FnMut(Datum<'a>)) -> Result<(), Malformed> {
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            // A negative count is followed by the size of the block.
            if count < 0 {
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                let before = self.0.len();
                each(self.datum(item)?);
                // Otherwise the size of the input would not bound this loop.
                if self.0.len() == before {
                    return Err("an array has items of size zero");
                }
            }
        }
    }
}

#[derive(Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    pub fn long(&mut self, value: i64) {
        let mut rest = ((value << 1) ^ (value >> 63)) as u64;
        while rest >= 0x80 {
            self.0.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.0.push(rest as u8);
    }

    pub fn bytes(&mut self, value: &[u8]) {
        self.long(value.len() as i64);
        self.0.extend_from_slice(value);
    }

    pub fn null(&mut self) {
        self.long(0);
    }

    /// Begins an optional value that is present.
    pub fn some(&mut self) -> &mut Self {
        self.long(1);
        self
    }

    pub fn optional_long(&mut self, value: Option<i64>) {
        match value {
            Some(value) => self.some().long(value),
            None => self.null(),
        }
    }

    pub fn array<T>(&mut self, items: &[T], mut write: impl FnMut(&mut Self, &T)) {
        if !items.is_empty() {
            self.long(items.len() as i64);
            items.iter().for_each(|item| write(self, item));
        }
        self.long(0);
    }
}

/// The JSON of a required field in a schema.
pub fn required(id: i64, name: &str, kind: &str) -> String {
    format!(r#"{{"name":"{name}","type":{},"field-id":{id}}}"#, type_json(kind))
}

pub fn optional(id: i64, name: &str, kind: &str) -> String {
    format!(r#"{{"name":"{name}","type":["null",{}],"default":null,"field-id":{id}}}"#, type_json(kind))
}

pub fn record(name: &str, fields: &[String]) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{}]}}"#, fields.join(","))
}

pub fn list(element_id: i64, kind: &str) -> String {
    format!(r#"{{"type":"array","items":{},"element-id":{element_id}}}"#, type_json(kind))
}

fn type_json(kind: &str) -> String {
    if kind.starts_with('{') { kind.to_owned() } else { format!("\"{kind}\"") }
}
