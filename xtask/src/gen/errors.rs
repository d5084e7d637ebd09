//! Generates methods that visit the errors of a response together with what they are about, so that a broker can remember those of any
//! API.

use super::names;
use super::spec::{Field, Kind, Message, Struct, Type};

/// The fields that hold an error code, each with the field of its text.
pub const CODES: [(&str, &str); 3] = [
    ("ErrorCode", "ErrorMessage"),
    ("PartitionErrorCode", "ErrorMessage"),
    ("AcknowledgeErrorCode", "AcknowledgeErrorMessage"),
];

const SIGNATURE: &str = "fn errors<'a>(&'a self, subject: crate::wire::Subject<'a>, f: &mut dyn FnMut(crate::wire::ResponseError<'a>))";

/// `Message::errors` of a response or `Message::subject` of a request; `None` where the default is right.
pub fn trait_method(message: &Message) -> Option<String> {
    if visitor(message, &message.body).is_some() {
        return Some(format!("\n\n{SIGNATURE} {{\nself.errors(subject, f);\n}}"));
    }
    let named = message.body.fields.iter().filter_map(|field| name(&message.body, field)).collect::<String>();
    (message.kind == Kind::Request && !named.is_empty()).then(|| {
        format!(
            "\n\nfn subject(&self) -> crate::wire::Subject<'_> {{\nlet mut subject = crate::wire::Subject::default();\n{named}subject\n}}"
        )
    })
}

/// The method of a response's struct that contains error codes, also in nested structs; `None` for others.
pub fn visitor(message: &Message, s: &Struct) -> Option<String> {
    let visits: String = s.fields.iter().filter_map(|field| visit(message, s, field)).collect();
    if message.kind != Kind::Response || visits.is_empty() {
        return None;
    }
    let named: String = s.fields.iter().filter_map(|field| name(s, field).or_else(|| place(field))).collect();
    let signature =
        if named.is_empty() { SIGNATURE.to_owned() } else { SIGNATURE.replace("subject:", "mut subject:") };
    Some(format!(
        "/// Calls `f` with each error and what it is about.\npub {signature} {{\n{named}{visits}}}"
    ))
}

/// The statement that takes a name from the field. An empty one, as of another version's field, replaces nothing.
fn name(s: &Struct, field: &Field) -> Option<String> {
    if field.array || field.ty != Type::Str {
        return None;
    }
    let own = format!("self.{}", names::field(&field.name));
    let target = match (field.domain.as_deref(), field.name.as_str()) {
        (Some("topicName"), _) => "topic",
        (Some("groupId"), _) | (_, "GroupId") => "group_id",
        (Some("transactionalId"), _) => "transactional_id",
        (_, "ResourceName") if s.fields.iter().any(|other| other.name == "ResourceType") => {
            return Some(format!("subject.set_resource(self.resource_type, &{own});\n"));
        }
        _ => return None,
    };
    Some(match field.nullable {
        Some(_) => format!("subject.{target} = {own}.as_deref().unwrap_or(subject.{target});\n"),
        None => format!("if !{own}.is_empty() {{\nsubject.{target} = &{own};\n}}\n"),
    })
}

/// The statement that takes a topic's id or a partition's index from the field.
fn place(field: &Field) -> Option<String> {
    let own = format!("self.{}", names::field(&field.name));
    match (&field.ty, field.name.as_str()) {
        _ if field.array => None,
        (Type::Uuid, "TopicId") => Some(format!("subject.topic_id = {own};\n")),
        _ if is_partition_index(field) => Some(format!("subject.partition = Some({own});\n")),
        _ => None,
    }
}

/// Whether the field has one of the names that Kafka has for a partition's index.
pub fn is_partition_index(field: &Field) -> bool {
    let names = ["PartitionIndex", "PartitionId", "Partition", "Index"];
    field.ty == Type::Int32 && names.contains(&field.name.as_str())
}

fn visit(message: &Message, s: &Struct, field: &Field) -> Option<String> {
    let own = format!("self.{}", names::field(&field.name));
    if let Type::Struct(name) = &field.ty {
        visitor(message, message.structs.iter().find(|nested| nested.name == *name)?)?;
        return Some(match (field.array, field.nullable.is_some()) {
            (true, true) => format!("{own}.iter().flatten().for_each(|x| x.errors(subject, f));\n"),
            (true, false) | (false, true) => format!("{own}.iter().for_each(|x| x.errors(subject, f));\n"),
            (false, false) => format!("{own}.errors(subject, f);\n"),
        });
    }
    let (_, text) = CODES.iter().find(|(code, _)| field.name == *code && !field.array && !field.quoted)?;
    let text = match s.fields.iter().find(|other| other.name == *text) {
        Some(text) if text.nullable.is_some() => format!("self.{}.as_deref()", names::field(&text.name)),
        Some(text) => format!("Some(&self.{})", names::field(&text.name)),
        None => "None".to_owned(),
    };
    Some(format!(
        "if {own} != 0 {{\nf(crate::wire::ResponseError {{ code: {own}, message: {text}, subject }});\n}}\n"
    ))
}
