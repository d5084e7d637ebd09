//! Generates methods that visit the error codes of a message, so that a broker can count them without naming each
//! field.

use super::names;
use super::spec::{Field, Kind, Message, Struct, Type};

/// The fields that hold an error code in Kafka's messages.
const FIELDS: [&str; 2] = ["ErrorCode", "PartitionErrorCode"];

/// Whether messages of this kind have error codes to visit.
pub fn apply_to(message: &Message) -> bool {
    match message.kind {
        Kind::Request | Kind::Response => true,
        Kind::Header | Kind::Data | Kind::Metadata | Kind::CoordinatorKey | Kind::CoordinatorValue => false,
    }
}

/// The method of a struct that contains error codes, also in nested structs; `None` for others.
pub fn method(message: &Message, s: &Struct) -> Option<String> {
    let visits: Vec<String> = s.fields.iter().filter_map(|field| visit(message, field)).collect();
    if visits.is_empty() {
        return None;
    }
    let body = visits.join("\n        ");
    Some(format!(
        "    /// Calls `f` with each error code, including 0.\n    pub fn error_codes(&self, f: &mut dyn FnMut(i16)) {{\n        {body}\n    }}"
    ))
}

fn visit(message: &Message, field: &Field) -> Option<String> {
    let place = format!("self.{}", names::field(&field.name));
    match &field.ty {
        Type::Int16 if FIELDS.contains(&field.name.as_str()) && !field.array && !field.quoted => {
            Some(format!("f({place});"))
        }
        Type::Struct(name) => {
            let nested = message.structs.iter().find(|nested| nested.name == *name)?;
            method(message, nested)?;
            Some(match (field.array, field.nullable.is_some()) {
                (true, true) => format!("{place}.iter().flatten().for_each(|x| x.error_codes(f));"),
                (true, false) | (false, true) => format!("{place}.iter().for_each(|x| x.error_codes(f));"),
                (false, false) => format!("{place}.error_codes(f);"),
            })
        }
        Type::Bool
        | Type::Int8
        | Type::Int16
        | Type::Uint16
        | Type::Int32
        | Type::Int64
        | Type::Float64
        | Type::Uuid
        | Type::Str
        | Type::Bytes
        | Type::Records => None,
    }
}
