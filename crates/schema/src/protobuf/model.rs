//! A file as it was written, without comments. A descriptor would lose the order and the spelling that canonical texts keep.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

/// What `max` stands for in a range.
pub(super) const NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
}

impl Syntax {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        [Self::Proto2, Self::Proto3].into_iter().find(|syntax| syntax.name() == name)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    pub(super) syntax: Option<Syntax>,
    pub(super) package: String,
    pub(super) imports: Vec<String>,
    pub(super) public_imports: Vec<String>,
    pub(super) options: Vec<Setting>,
    pub(super) declarations: Declarations,
    pub(super) services: Vec<Service>,
}

/// What both a file and a message may declare.
#[derive(Clone, Debug, Default)]
pub(super) struct Declarations {
    pub(super) messages: Vec<Arc<Message>>,
    pub(super) enums: Vec<Arc<Enum>>,
    pub(super) extends: Vec<Extend>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Message {
    pub(super) name: String,
    pub(super) reserved: Vec<Vec<Span>>,
    pub(super) options: Vec<Setting>,
    pub(super) members: Members,
    pub(super) oneofs: Vec<Oneof>,
    pub(super) extensions: Vec<Extensions>,
    pub(super) declarations: Declarations,
}

impl Message {
    pub(super) fn with_fields(name: String, fields: Vec<Field>) -> Self {
        Self { name, members: Members { fields, groups: Vec::new() }, ..Self::default() }
    }

    /// Its own members, then those of each oneof with that one's index.
    pub(super) fn all_members(&self) -> impl Iterator<Item = (Option<i32>, &Members)> {
        let oneofs = (0..).zip(&self.oneofs).map(|(index, oneof)| (Some(index), &oneof.members));
        std::iter::once((None, &self.members)).chain(oneofs)
    }

    /// The types of key and value, if this is how a descriptor spells a map.
    pub(super) fn map_entry(&self) -> Option<(Type, &FieldType)> {
        let option = self.options.iter().rfind(|option| option.name == "map_entry")?;
        let kind = |name| Some(&self.members.fields.iter().find(|field| field.name == name)?.kind);
        match (option.value.as_str()?, kind("key")?, kind("value")?) {
            ("true", FieldType::Scalar(key), value @ (FieldType::Scalar(_) | FieldType::Named(_))) => {
                is_key(*key).then_some((*key, value))
            }
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Members {
    pub(super) fields: Vec<Field>,
    pub(super) groups: Vec<Group>,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) label: Option<Label>,
    pub(super) kind: FieldType,
    pub(super) name: String,
    pub(super) number: i32,
    /// With `default` and `json_name`, which come last.
    pub(super) options: Vec<Setting>,
}

impl Field {
    pub(super) fn option(&self, name: &str) -> Option<&str> {
        self.options.iter().rfind(|option| !option.custom && option.name == name)?.value.as_str()
    }

    /// The fields of the message that stands for an entry of a map.
    pub(super) fn of_entry(key: Type, value: &FieldType) -> Vec<Self> {
        [("key", 1, FieldType::Scalar(key)), ("value", 2, value.clone())]
            .map(|(name, number, kind)| Self {
                label: None,
                kind,
                name: name.into(),
                number,
                options: vec![],
            })
            .into()
    }
}

#[derive(Clone, Debug)]
pub(super) enum FieldType {
    Scalar(Type),
    Named(String),
    /// The value is no map.
    Map(Type, Box<FieldType>),
}

const SCALARS: [(&str, Type); 15] = [
    ("bool", Type::Bool),
    ("bytes", Type::Bytes),
    ("double", Type::Double),
    ("fixed32", Type::Fixed32),
    ("fixed64", Type::Fixed64),
    ("float", Type::Float),
    ("int32", Type::Int32),
    ("int64", Type::Int64),
    ("sfixed32", Type::Sfixed32),
    ("sfixed64", Type::Sfixed64),
    ("sint32", Type::Sint32),
    ("sint64", Type::Sint64),
    ("string", Type::String),
    ("uint32", Type::Uint32),
    ("uint64", Type::Uint64),
];

impl FieldType {
    pub(super) fn from_name(name: String) -> Self {
        SCALARS
            .iter()
            .find(|(known, _)| *known == name)
            .map_or(Self::Named(name), |(_, kind)| Self::Scalar(*kind))
    }
}

impl fmt::Display for FieldType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Scalar(kind) => {
                f.write_str(SCALARS.iter().find(|(_, known)| known == kind).map_or("", |(name, _)| name))
            }
            Self::Named(name) => f.write_str(name),
            Self::Map(key, value) => write!(f, "map<{}, {value}>", Self::Scalar(*key)),
        }
    }
}

pub(super) fn is_key(kind: Type) -> bool {
    !matches!(kind, Type::Bytes | Type::Double | Type::Float)
}

pub(super) fn label_name(label: Label) -> &'static str {
    match label {
        Label::Optional => "optional",
        Label::Required => "required",
        Label::Repeated => "repeated",
    }
}

/// `a_name` as `aName`.
pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    words.next().map(str::to_owned).into_iter().chain(words.map(capitalized)).collect()
}

pub(super) fn capitalized(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters).collect()
}

#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) label: Option<Label>,
    pub(super) number: i32,
    pub(super) body: Arc<Message>,
}

impl Group {
    pub(super) fn field(&self) -> Field {
        let (kind, name) = (FieldType::Named(self.body.name.clone()), self.body.name.to_lowercase());
        Field { label: self.label, kind, name, number: self.number, options: Vec::new() }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Oneof {
    pub(super) name: String,
    pub(super) options: Vec<Setting>,
    pub(super) members: Members,
}

/// An item of `reserved` or `extensions`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Span {
    /// The first and, in a range, the last.
    Numbers(i32, Option<i32>),
    Name(String),
}

impl Span {
    pub(super) fn between(first: i32, last: i32) -> Self {
        Self::Numbers(first, (first != last).then_some(last))
    }
}

#[derive(Clone, Debug)]
pub(super) struct Extensions {
    pub(super) spans: Vec<Span>,
    pub(super) options: Vec<Setting>,
}

#[derive(Clone, Debug)]
pub(super) struct Extend {
    pub(super) message: String,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Enum {
    pub(super) name: String,
    pub(super) reserved: Vec<Vec<Span>>,
    pub(super) options: Vec<Setting>,
    pub(super) constants: Vec<Constant>,
}

#[derive(Clone, Debug)]
pub(super) struct Constant {
    pub(super) name: String,
    pub(super) number: i32,
    pub(super) options: Vec<Setting>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) options: Vec<Setting>,
    pub(super) methods: Vec<Method>,
}

#[derive(Clone, Debug)]
pub(super) struct Method {
    pub(super) name: String,
    pub(super) request: Payload,
    pub(super) response: Payload,
    pub(super) options: Vec<Setting>,
}

#[derive(Clone, Debug)]
pub(super) struct Payload {
    pub(super) stream: bool,
    pub(super) message: String,
}

/// An option; Rust has taken that word.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Setting {
    pub(super) name: String,
    /// Its name is in parentheses.
    pub(super) custom: bool,
    pub(super) value: Value,
}

impl Setting {
    pub(super) fn standard(name: &str, value: Value) -> Self {
        Self { name: name.to_owned(), custom: false, value }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Value {
    Text(String),
    /// A boolean or an enum's constant.
    Word(String),
    Number(String),
    /// What follows the first name in `(rule).text.length = 1`.
    Path(Box<Setting>),
    Map(Vec<(String, Value)>),
    List(Vec<Value>),
}

impl Value {
    pub(super) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(text) | Self::Word(text) | Self::Number(text) => Some(text),
            Self::Path(_) | Self::Map(_) | Self::List(_) => None,
        }
    }

    /// The values of a repeated field.
    pub(super) fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { std::slice::from_ref(self) }
    }

    /// `.a.(b) = 1` as `{a: {[b]: 1}}`.
    pub(super) fn without_path(self) -> Self {
        if let Self::Path(next) = self {
            let key = if next.custom { format!("[{}]", next.name) } else { next.name };
            Self::Map(vec![(key, next.value.without_path())])
        } else {
            self
        }
    }

    /// A map in which a key that is repeated has the list of its values, after `tidy` has seen that.
    pub(super) fn gather(entries: Vec<(String, Self)>, tidy: impl Fn(&mut Vec<Self>)) -> Self {
        let entries = grouped(entries).into_iter().map(|(key, values)| match <[Self; 1]>::try_from(values) {
            Ok([value]) => (key, value),
            Err(values) => {
                let mut items = Vec::new();
                for value in values {
                    match value {
                        Self::List(more) => items.extend(more),
                        single => items.push(single),
                    }
                }
                tidy(&mut items);
                (key, Self::List(items))
            }
        });
        Self::Map(entries.collect())
    }
}

/// The values of each key, in the order in which the keys first appear.
pub(super) fn grouped<T>(entries: impl IntoIterator<Item = (String, T)>) -> Vec<(String, Vec<T>)> {
    let (mut groups, mut places) = (Vec::new(), HashMap::new());
    for (key, value) in entries {
        let place = *places.entry(key).or_insert_with_key(|key| {
            groups.push((key.clone(), Vec::new()));
            groups.len() - 1
        });
        groups[place].1.push(value);
    }
    groups
}
