//! Decodes a message in two passes. The first merges the occurrences of each field, since a message may
//! arrive in several parts. The second adds default values, and converts maps and well-known types.

use std::borrow::Cow;

use prost_reflect::Kind;
use prost_reflect::prost::DecodeError;
use prost_reflect::prost::encoding::{
    DecodeContext, WireType, check_wire_type, decode_key, decode_varint, skip_field,
};

use super::well_known::Form;
use super::{Cardinality, Item, Plan, Slot};
use crate::fault::Fault;
use crate::limits::{ValueBudget, deeper};
use crate::typed::value::unique;
use crate::typed::{Decimal, Record, Value};

impl Plan {
    /// Returns the value, and whether unknown fields were skipped.
    pub(crate) fn read<'a>(&'a self, body: &'a [u8]) -> Result<(Value<'a>, bool), Fault> {
        let mut reader = Reader { plan: self, budget: ValueBudget::of(body), has_skipped: false };
        Ok((reader.message(0, body, 0)?, reader.has_skipped))
    }
}

struct Reader<'a> {
    plan: &'a Plan,
    budget: ValueBudget,
    has_skipped: bool,
}

impl<'a> Reader<'a> {
    fn message(&mut self, index: usize, mut bytes: &'a [u8], depth: usize) -> Result<Value<'a>, Fault> {
        let mut record = self.record(index, Value::Absent)?;
        self.merge(index, &mut record, &mut bytes, None, depth)?;
        self.finish(index, record, depth)
    }

    /// The parts of a message that have been read so far, or else an empty message.
    fn record(&mut self, index: usize, so_far: Value<'a>) -> Result<Record<'a>, Fault> {
        if let Value::Record(record) = so_far {
            return Ok(record);
        }
        let kind = self.plan.graph.record(self.plan.messages[index].node);
        kind.fields.iter().try_for_each(|field| self.budget.take_named(&field.name))?;
        Ok(Record {
            kind,
            values: kind.fields.iter().map(|_| Value::Absent).collect(),
            undeclared: Vec::new(),
        })
    }

    /// Reads to the end of the bytes, or of the `group` with that number. Unknown fields are skipped.
    fn merge(
        &mut self,
        index: usize,
        record: &mut Record<'a>,
        bytes: &mut &'a [u8],
        group: Option<u32>,
        depth: usize,
    ) -> Result<(), Fault> {
        let (slots, depth) = (&self.plan.messages[index].slots, deeper(depth)?);
        while !bytes.is_empty() || group.is_some() {
            let (number, wire) = decode_key(bytes).map_err(malformed)?;
            if wire == WireType::EndGroup && group == Some(number) {
                break;
            }
            let Ok(field) = slots.binary_search_by_key(&number, |slot| slot.number) else {
                self.has_skipped = true;
                skip_field(wire, number, bytes, DecodeContext::default()).map_err(malformed)?;
                continue;
            };
            let slot = &slots[field];
            if slot.oneof.is_some() {
                self.budget.take(slots.len() / 8)?;
                for (other, value) in slots.iter().zip(&mut record.values) {
                    if other.oneof == slot.oneof && other.number != number {
                        *value = Value::Absent;
                    }
                }
            }
            let merged = self.field(slot, take(&mut record.values[field]), wire, bytes, depth);
            record.values[field] = merged.map_err(|fault| fault.in_field(&record.kind.fields[field].name))?;
        }
        Ok(())
    }

    fn field(
        &mut self,
        slot: &'a Slot,
        so_far: Value<'a>,
        wire: WireType,
        bytes: &mut &'a [u8],
        depth: usize,
    ) -> Result<Value<'a>, Fault> {
        if !matches!(slot.cardinality, Cardinality::List | Cardinality::Map) {
            return self.item(slot, so_far, wire, bytes, depth);
        }
        let mut items = items(so_far);
        let is_number = !matches!(slot.wire, WireType::LengthDelimited | WireType::StartGroup);
        if is_number && wire == WireType::LengthDelimited {
            let mut packed = delimited(bytes)?;
            while !packed.is_empty() {
                self.budget.take(1)?;
                items.push(self.item(slot, Value::Absent, slot.wire, &mut packed, depth)?);
            }
        } else {
            self.budget.take(1)?;
            items.push(self.item(slot, Value::Absent, wire, bytes, depth)?);
        }
        Ok(Value::List(items))
    }

    fn item(
        &mut self,
        slot: &'a Slot,
        so_far: Value<'a>,
        wire: WireType,
        bytes: &mut &'a [u8],
        depth: usize,
    ) -> Result<Value<'a>, Fault> {
        if !(slot.may_be_group && wire == WireType::StartGroup) {
            check_wire_type(slot.wire, wire).map_err(malformed)?;
        }
        match &slot.item {
            Item::Scalar(kind) => scalar(kind, bytes),
            Item::Enum { .. } => scalar(&Kind::Int32, bytes),
            Item::Null => varint(bytes).map(|_| Value::Null),
            Item::Message(index) => {
                let mut record = self.record(*index, so_far)?;
                match wire {
                    WireType::StartGroup => {
                        self.merge(*index, &mut record, bytes, Some(slot.number), depth)?
                    }
                    _ => self.merge(*index, &mut record, &mut delimited(bytes)?, None, depth)?,
                }
                Ok(Value::Record(record))
            }
        }
    }

    fn finish(&mut self, index: usize, mut record: Record<'a>, depth: usize) -> Result<Value<'a>, Fault> {
        let (message, depth) = (&self.plan.messages[index], deeper(depth)?);
        for ((slot, value), field) in message.slots.iter().zip(&mut record.values).zip(&record.kind.fields) {
            *value =
                self.finish_field(slot, take(value), depth).map_err(|fault| fault.in_field(&field.name))?;
        }
        Ok(match message.form {
            Form::Record => self.plan.graph.interpret(message.node, Value::Record(record)),
            Form::Wrapper => record.values.into_iter().find(|value| !value.is_null()).unwrap_or(Value::Null),
            Form::Any => self.unpack(record, depth)?,
            form => {
                let value = Value::Record(record);
                form.scalar(&value).unwrap_or(value)
            }
        })
    }

    fn finish_field(&mut self, slot: &'a Slot, value: Value<'a>, depth: usize) -> Result<Value<'a>, Fault> {
        let mut items = match (slot.cardinality, value) {
            (Cardinality::List | Cardinality::Map, value) => items(value),
            (Cardinality::Optional, Value::Absent) => return Ok(Value::Absent),
            (Cardinality::Required, Value::Absent) => {
                return Err(Fault::invalid("the required field is missing"));
            }
            (_, value) => return self.finish_item(slot, value, depth),
        };
        for item in &mut items {
            *item = self.finish_item(slot, take(item), depth)?;
        }
        if slot.cardinality == Cardinality::List {
            return Ok(Value::List(items));
        }
        let members = items.into_iter().map(|entry| {
            let Value::Record(mut entry) = entry else {
                unreachable!("the entry of a map is a plain message")
            };
            (take(&mut entry.values[0]).into_key(), take(&mut entry.values[1]))
        });
        // Serializers write the entries in any order.
        let mut members = unique(members.collect());
        members.sort_unstable_by(|left, right| left.0.cmp(&right.0));
        Ok(Value::Map(members))
    }

    /// An absent item gets its default value.
    fn finish_item(&mut self, slot: &'a Slot, value: Value<'a>, depth: usize) -> Result<Value<'a>, Fault> {
        let stored = match (&slot.item, value) {
            (Item::Scalar(kind), Value::Absent) => scalar(kind, &mut &[0; 8][..])?,
            (Item::Scalar(_), value) => value,
            (Item::Null, _) => Value::Null,
            (Item::Enum { symbols, default }, value) => {
                let number = if let Value::Int(number) = value { number as i32 } else { *default };
                let symbol = symbols.get(&number).map_or_else(|| number.to_string().into(), Cow::from);
                self.budget.take_named(&symbol)?;
                Value::String(symbol)
            }
            (Item::Message(index), value) => {
                let record = self.record(*index, value)?;
                self.finish(*index, record, depth)?
            }
        };
        Ok(self.plan.graph.interpret(slot.node, stored))
    }

    /// An `Any` has the form of the JSON mapping. If the schema lacks its type, it stays a URL and bytes.
    fn unpack(&mut self, any: Record<'a>, depth: usize) -> Result<Value<'a>, Fault> {
        let [Value::String(Cow::Borrowed(url)), Value::Bytes(Cow::Borrowed(bytes))] = any.values[..] else {
            return Ok(Value::Record(any));
        };
        let Some(index) = url.rsplit_once('/').and_then(|(_, name)| self.plan.indexes.get(name)) else {
            return Ok(Value::Record(any));
        };
        let kind = ("@type".into(), Value::String(url.into()));
        Ok(match self.message(*index, bytes, depth)? {
            Value::Record(record) if self.plan.messages[*index].form == Form::Record => {
                Value::Record(Record { undeclared: vec![kind], ..record })
            }
            value => Value::Map(vec![kind, ("value".into(), value)]),
        })
    }
}

fn scalar<'a>(kind: &Kind, bytes: &mut &'a [u8]) -> Result<Value<'a>, Fault> {
    let zigzag = |number: u64| Value::Int((number >> 1).cast_signed() ^ -(number & 1).cast_signed());
    let unsigned = |number: u64| Value::Decimal(Decimal { unscaled: number.into(), scale: 0 });
    Ok(match kind {
        Kind::Bool => Value::Bool(varint(bytes)? != 0),
        Kind::Int32 | Kind::Enum(_) => Value::Int((varint(bytes)? as i32).into()),
        Kind::Uint32 => Value::Int((varint(bytes)? as u32).into()),
        Kind::Int64 => Value::Int(varint(bytes)?.cast_signed()),
        Kind::Uint64 => unsigned(varint(bytes)?),
        Kind::Sint32 => zigzag((varint(bytes)? as u32).into()),
        Kind::Sint64 => zigzag(varint(bytes)?),
        Kind::Fixed32 => Value::Int(u32::from_le_bytes(fixed(bytes)?).into()),
        Kind::Sfixed32 => Value::Int(i32::from_le_bytes(fixed(bytes)?).into()),
        Kind::Fixed64 => unsigned(u64::from_le_bytes(fixed(bytes)?)),
        Kind::Sfixed64 => Value::Int(i64::from_le_bytes(fixed(bytes)?)),
        Kind::Float => Value::Float(f32::from_le_bytes(fixed(bytes)?)),
        Kind::Double => Value::Double(f64::from_le_bytes(fixed(bytes)?)),
        Kind::Bytes | Kind::Message(_) => Value::Bytes(delimited(bytes)?.into()),
        Kind::String => {
            let text =
                str::from_utf8(delimited(bytes)?).map_err(|_| Fault::invalid("a string is not UTF-8"))?;
            Value::String(text.into())
        }
    })
}

fn varint(bytes: &mut &[u8]) -> Result<u64, Fault> {
    decode_varint(bytes).map_err(malformed)
}

fn delimited<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], Fault> {
    crate::protobuf::scan::delimited(bytes).map_err(malformed)
}

fn fixed<const SIZE: usize>(bytes: &mut &[u8]) -> Result<[u8; SIZE], Fault> {
    let taken = bytes.split_off(..SIZE).and_then(|taken| taken.try_into().ok());
    taken.ok_or_else(|| Fault::invalid("the bytes end too early"))
}

fn malformed(error: DecodeError) -> Fault {
    Fault::invalid(error.to_string().trim_start_matches("failed to decode Protobuf message: "))
}

fn take<'a>(value: &mut Value<'a>) -> Value<'a> {
    std::mem::replace(value, Value::Absent)
}

fn items(list: Value<'_>) -> Vec<Value<'_>> {
    if let Value::List(items) = list { items } else { Vec::new() }
}
