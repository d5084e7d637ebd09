//! Checks the bytes of a message in one pass, without building it. The work of printing a message grows with the fields that its type
//! has, set or not, so only what this pass has found affordable is printed.

use std::collections::HashSet;

use prost_reflect::prost::DecodeError;
use prost_reflect::prost::encoding::{
    DecodeContext, WireType, check_wire_type, decode_key, decode_varint, skip_field,
};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, Syntax};

use super::pool::Pool;
use crate::Error;
use crate::limits::{DEPTH, deeper};

/// What printing a message costs beside its fields, in steps.
const MESSAGE_STEPS: usize = 50;

#[derive(Default)]
pub(super) struct Findings {
    /// What it takes to print the message.
    pub(super) steps: usize,
    /// The schema has an `Any` of its own making, in which printing would unpack what has not been checked.
    pub(super) has_false_any: bool,
}

/// Fields that the type does not have are skipped, as by every reader of Protobuf.
pub(super) fn scan(pool: &Pool, kind: &MessageDescriptor, mut bytes: &[u8]) -> Result<Findings, Error> {
    let mut scanner = Scanner { pool, findings: Findings::default() };
    scanner.message(kind, &mut bytes, None, 0)?;
    Ok(scanner.findings)
}

struct Scanner<'a> {
    pool: &'a Pool,
    findings: Findings,
}

impl Scanner<'_> {
    /// It ends with the bytes, or with the end of the `group` of that number.
    fn message(
        &mut self,
        kind: &MessageDescriptor,
        bytes: &mut &[u8],
        mut group: Option<u32>,
        depth: usize,
    ) -> Result<(), Error> {
        let (depth, whole, required) = (deeper(depth)?, *bytes, self.pool.required(kind));
        let mut seen = HashSet::new();
        self.findings.steps += MESSAGE_STEPS + kind.fields().len();
        while !bytes.is_empty() || group.is_some() {
            let (number, wire) = decode_key(bytes).map_err(|error| undecodable(kind, &error))?;
            if wire == WireType::EndGroup && group.take_if(|group| *group == number).is_some() {
                break;
            }
            let Some(field) = kind.get_field(number) else {
                skip_field(wire, number, bytes, DecodeContext::default())
                    .map_err(|error| undecodable(kind, &error))?;
                continue;
            };
            if field.is_required() {
                seen.insert(number);
            }
            self.field(&field, wire, bytes, depth)?;
        }
        if let Some(field) = required.iter().find(|field| !seen.contains(&field.number())) {
            return Err(Error::Invalid(format!("it lacks the required field {}", field.full_name())));
        }
        if kind.full_name() == "google.protobuf.Any" {
            return self.any(kind, &whole[..whole.len() - bytes.len()], depth);
        }
        Ok(())
    }

    fn field(
        &mut self,
        field: &FieldDescriptor,
        wire: WireType,
        bytes: &mut &[u8],
        depth: usize,
    ) -> Result<(), Error> {
        self.findings.steps += 1 + field.containing_oneof().map_or(0, |oneof| oneof.fields().len());
        let (kind, invalid) = (field.kind(), |error| undecodable(field.parent_message(), &error));
        let is_group = field.is_group() || (wire == WireType::StartGroup && may_be_group(field));
        let expected = if is_group { WireType::StartGroup } else { kind.wire_type() };
        let skip = |bytes: &mut &[u8]| {
            skip_field(expected, field.number(), bytes, DecodeContext::default()).map_err(invalid)
        };
        let is_number = !matches!(expected, WireType::LengthDelimited | WireType::StartGroup);
        if is_number && field.is_list() && wire == WireType::LengthDelimited {
            let mut packed = delimited(bytes).map_err(invalid)?;
            while !packed.is_empty() {
                self.findings.steps += 1;
                skip(&mut packed)?;
            }
            return Ok(());
        }
        check_wire_type(expected, wire).map_err(invalid)?;
        match &kind {
            Kind::Message(inner) if is_group => self.message(inner, bytes, Some(field.number()), depth),
            Kind::Message(inner) => self.message(inner, &mut delimited(bytes).map_err(invalid)?, None, depth),
            Kind::String => match str::from_utf8(delimited(bytes).map_err(invalid)?) {
                Ok(_) => Ok(()),
                Err(_) => Err(Error::Invalid(format!("its field {} is not UTF-8", field.full_name()))),
            },
            _ => skip(bytes),
        }
    }

    /// What is of a known type is unpacked when it is printed.
    fn any(&mut self, kind: &MessageDescriptor, mut bytes: &[u8], depth: usize) -> Result<(), Error> {
        let fields = kind.fields().map(|field| {
            (field.number(), field.kind(), field.is_list() || field.containing_oneof().is_some())
        });
        if !fields.eq([(1, Kind::String, false), (2, Kind::Bytes, false)]) {
            self.findings.has_false_any = true;
            return Ok(());
        }
        let (mut url, mut value) = (&[][..], &[][..]);
        while let Ok((number, wire)) = decode_key(&mut bytes) {
            match number {
                1 => url = delimited(&mut bytes).unwrap_or_default(),
                2 => value = delimited(&mut bytes).unwrap_or_default(),
                _ => drop(skip_field(wire, number, &mut bytes, DecodeContext::default())),
            }
        }
        self.findings.steps += value.len() / 4;
        match str::from_utf8(url).ok().and_then(|url| type_of_url(kind, url)) {
            Some(packed) => self.message(&packed, &mut value, None, depth),
            None => Ok(()),
        }
    }
}

/// Serializers register a group as a message and a field with that name in lower case, so the schema no longer tells the two apart.
pub(super) fn may_be_group(field: &FieldDescriptor) -> bool {
    let short = |name: &str| name.trim_matches(['[', ']']).rsplit('.').next().map(str::to_lowercase);
    field.parent_file().syntax() == Syntax::Proto2
        && field.kind().as_message().is_some_and(|kind| short(kind.full_name()) == short(field.name()))
}

/// Takes a length and that many bytes.
pub(super) fn delimited<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let mut field = *bytes;
    skip_field(WireType::LengthDelimited, 1, bytes, DecodeContext::default())?;
    decode_varint(&mut field)?;
    Ok(&field[..field.len() - bytes.len()])
}

pub(super) fn type_of_url(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool().get_message_by_name(url.rsplit('/').next()?)
}

fn undecodable(kind: &MessageDescriptor, error: &DecodeError) -> Error {
    // prost tells the kind of an error in its text alone.
    let text = error.to_string();
    if text.contains("recursion limit") {
        return Error::Limit(format!("it is nested more than {DEPTH} levels deep"));
    }
    let reason = text.trim_start_matches("failed to decode Protobuf message: ");
    Error::Invalid(format!("it is no {}: {reason}", kind.full_name()))
}
