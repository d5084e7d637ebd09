//! The types of a schema for prost-reflect, which is as strict as protoc. So that all that can be registered can be decoded, they are given
//! to it flat, under their full names, and without what records do not need. Names with `#` are ours, and cannot be a user's.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto, FieldDescriptorProto,
    FieldOptions, FileDescriptorProto, MessageOptions, OneofDescriptorProto,
};
use prost_reflect::{DescriptorPool, FieldDescriptor, MessageDescriptor};

use super::model::{Enum, Field, FieldType, NUMBER_MAX, Syntax, camel_case};
use super::names::{Declared, DeclaredMessage, Names, Scope};
use crate::Error;

/// How JSON shows the types of `google.protobuf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WellKnown {
    /// In their own forms, which not every value has: an `Any` of an unknown type, or a time after the year 9999.
    Special,
    /// Like any message.
    Plain,
}

#[derive(Debug)]
pub(super) struct Pool {
    types: DescriptorPool,
    well_known: WellKnown,
    /// By their messages' names, so that a small record of a large type is checked quickly.
    required: HashMap<String, Vec<FieldDescriptor>>,
}

impl Pool {
    pub(super) fn new(names: &Names, well_known: WellKnown) -> Result<Self, Error> {
        let mut builder = Builder { names, well_known, proto2: Vec::new(), proto3: Vec::new() };
        let mut extensions = HashMap::<_, Vec<_>>::new();
        for scope in names.scopes() {
            if let (Some((extended, field)), Some(parent)) =
                (names[scope].extension.as_deref(), names[scope].parent)
                && let Some(extended) = names.find_type(parent, extended)
            {
                let name = format!("[{}]", names[scope].full_name);
                extensions.entry(extended).or_default().push((parent, Field { name, ..field.clone() }));
            }
        }
        for scope in names.scopes() {
            match &names[scope].declared {
                Some(Declared::Message(it)) => {
                    builder.message(scope, it, extensions.remove(&scope).unwrap_or_default())
                }
                Some(Declared::Enum(kind)) => builder.enumeration(scope, kind),
                None => {}
            }
        }
        let files = [("proto2", "proto3", builder.proto2), ("proto3", "proto2", builder.proto3)];
        let files = files.map(|(syntax, other, message_type)| FileDescriptorProto {
            name: Some(syntax.to_owned()),
            syntax: Some(syntax.to_owned()),
            dependency: vec![other.to_owned()],
            message_type,
            ..Default::default()
        });
        let mut types = DescriptorPool::new();
        types
            .add_file_descriptor_protos(files)
            .map_err(|error| Error::Invalid(format!("no record can have this schema: {error}")))?;
        let required = types.all_messages().filter_map(|message| {
            let fields: Vec<_> = message.fields().filter(FieldDescriptor::is_required).collect();
            (!fields.is_empty()).then(|| (message.full_name().to_owned(), fields))
        });
        Ok(Self { required: required.collect(), types, well_known })
    }

    pub(super) fn required(&self, message: &MessageDescriptor) -> &[FieldDescriptor] {
        self.required.get(message.full_name()).map_or(&[], Vec::as_slice)
    }

    pub(super) fn message(&self, full_name: &str) -> Result<MessageDescriptor, Error> {
        let message = self.types.get_message_by_name(&name_in_pool(full_name, self.well_known));
        message.ok_or_else(|| Error::Invalid(format!("{full_name} is no message")))
    }
}

fn name_in_pool(full_name: &str, well_known: WellKnown) -> String {
    let hidden = well_known == WellKnown::Plain && full_name.starts_with("google.protobuf.");
    format!("{full_name}{}", if hidden { "#" } else { "" })
}

struct Builder<'a> {
    names: &'a Names,
    well_known: WellKnown,
    proto2: Vec<DescriptorProto>,
    proto3: Vec<DescriptorProto>,
}

impl Builder<'_> {
    fn name(&self, scope: Scope) -> String {
        name_in_pool(&self.names[scope].full_name, self.well_known)
    }

    /// Inside a message of its name, so that its constants clash with nothing.
    fn enumeration(&mut self, scope: Scope, kind: &Enum) {
        let mut seen = HashSet::new();
        let constants =
            kind.constants.iter().filter(|it| seen.insert(&it.name)).map(|it| (&*it.name, it.number));
        let value = constants
            .chain(kind.constants.is_empty().then_some(("0", 0)))
            .map(|(name, number)| EnumValueDescriptorProto {
                name: Some(name.into()),
                number: Some(number),
                options: None,
            })
            .collect();
        let options = Some(EnumOptions { allow_alias: Some(true), ..Default::default() });
        let enum_type =
            vec![EnumDescriptorProto { name: Some("#".into()), value, options, ..Default::default() }];
        self.proto2.push(DescriptorProto { name: Some(self.name(scope)), enum_type, ..Default::default() });
    }

    fn message(&mut self, scope: Scope, declared: &DeclaredMessage, extensions: Vec<(Scope, Field)>) {
        let mut descriptor = DescriptorProto { name: Some(self.name(scope)), ..Default::default() };
        let mut fields = Vec::new();
        for (oneof_index, members) in declared.message.all_members() {
            let name = oneof_index.map(|index| format!("#{index}"));
            descriptor
                .oneof_decl
                .extend(name.map(|name| OneofDescriptorProto { name: Some(name), options: None }));
            for field in &members.fields {
                let field = self.field(scope, field, &mut descriptor);
                fields.push(FieldDescriptorProto { oneof_index, ..field });
            }
            for group in &members.groups {
                let mut field = self.field(scope, &group.field(), &mut descriptor);
                if field.r#type() == Type::Message {
                    field.set_type(Type::Group);
                }
                fields.push(FieldDescriptorProto { oneof_index, ..field });
            }
        }
        fields.extend(extensions.iter().map(|(scope, field)| self.field(*scope, field, &mut descriptor)));
        let (mut numbers, mut names, mut json_names) = (HashSet::new(), HashSet::new(), HashSet::new());
        fields.retain(|field| {
            matches!(field.number(), 1..19_000 | 20_000..=NUMBER_MAX)
                && numbers.insert(field.number())
                && names.insert(field.name().to_owned())
        });
        for field in fields.iter_mut().filter(|field| !json_names.insert(field.json_name().to_owned())) {
            field.json_name = Some(format!("{}#{}", field.name(), field.number()));
        }
        // The library refuses names in proto3 that differ only in case and underscores.
        let folded: HashSet<_> = names.iter().map(|name| name.replace('_', "").to_lowercase()).collect();
        let proto3 = declared.syntax == Syntax::Proto3 && folded.len() == names.len();
        descriptor.field = fields;
        if proto3 { &mut self.proto3 } else { &mut self.proto2 }.push(descriptor);
    }

    /// Gives `owner` the type of the entries, if it is a map.
    fn field(&self, scope: Scope, field: &Field, owner: &mut DescriptorProto) -> FieldDescriptorProto {
        let mut descriptor = self.plain_field(scope, field);
        let map = match &field.kind {
            FieldType::Scalar(_) => None,
            FieldType::Map(key, value) => Some((scope, *key, &**value)),
            FieldType::Named(name) => self.names.find_type(scope, name).and_then(|found| {
                let (key, value) = self.names[found].message()?.entry.as_ref()?;
                (field.label == Some(Label::Repeated)).then_some((found, *key, value))
            }),
        };
        if let Some((scope, key, value)) = map {
            let name = format!("#entry{}", owner.nested_type.len());
            descriptor.set_label(Label::Repeated);
            descriptor.set_type(Type::Message);
            descriptor.type_name = Some(format!(".{}.{name}", owner.name()));
            owner.nested_type.push(DescriptorProto {
                name: Some(name),
                field: Field::of_entry(key, value)
                    .iter()
                    .map(|field| self.plain_field(scope, field))
                    .collect(),
                options: Some(MessageOptions { map_entry: Some(true), ..Default::default() }),
                ..Default::default()
            });
        }
        descriptor
    }

    fn plain_field(&self, scope: Scope, field: &Field) -> FieldDescriptorProto {
        let (kind, type_name) = match &field.kind {
            FieldType::Scalar(kind) => (*kind, None),
            FieldType::Map(..) => (Type::Bytes, None),
            FieldType::Named(name) => match self.names.find_type(scope, name) {
                Some(it) if self.names[it].message().is_some() => {
                    (Type::Message, Some(format!(".{}", self.name(it))))
                }
                Some(it) => (Type::Enum, Some(format!(".{}.#", self.name(it)))),
                None => (Type::Bytes, None),
            },
        };
        let json_name = match field.option("json_name") {
            Some(name) => name.to_owned(),
            None if field.name.starts_with('[') => field.name.clone(),
            None => camel_case(&field.name),
        };
        let packed = field.option("packed").map(|packed| packed == "true");
        FieldDescriptorProto {
            name: Some(field.name.clone()),
            number: Some(field.number),
            label: Some(field.label.unwrap_or(Label::Optional).into()),
            r#type: Some(kind.into()),
            type_name,
            json_name: Some(json_name),
            options: packed.map(|packed| FieldOptions { packed: Some(packed), ..Default::default() }),
            proto3_optional: Some(field.label == Some(Label::Optional)),
            ..Default::default()
        }
    }
}
