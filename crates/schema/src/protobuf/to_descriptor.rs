//! A file as a `FileDescriptorProto`, for the clients that have no parser. Of the custom options only Confluent's are kept.

use std::collections::HashSet;

use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value as Reflected};

use super::model::{
    Declarations, Enum, Field, FieldType, File, Message, Service, Setting, Span, Syntax, Value, camel_case,
    capitalized,
};
use super::names::{Names, Scope};

/// `descriptor` is the type `FileDescriptorProto`.
pub(super) fn encode(file: &File, names: &Names, package: Scope, descriptor: MessageDescriptor) -> Vec<u8> {
    let writer = Writer { names, proto3: file.syntax == Some(Syntax::Proto3) };
    let mut node = Node(DynamicMessage::new(descriptor));
    node.text("name", "default");
    if !file.package.is_empty() {
        node.text("package", &file.package);
    }
    let (mut seen, public) = (HashSet::new(), file.public_imports.iter().collect::<HashSet<_>>());
    for (index, name) in
        (0..).zip(file.imports.iter().chain(&file.public_imports).filter(|it| seen.insert(*it)))
    {
        node.text("dependency", name);
        if public.contains(name) {
            node.number("public_dependency", index);
        }
    }
    writer.declarations(&mut node, "message_type", package, &file.declarations);
    for service in &file.services {
        node.child("service", |node| writer.service(node, package, service));
    }
    writer.options(&mut node, package, &file.options);
    if let Some(syntax) = file.syntax {
        node.text("syntax", syntax.name());
    }
    node.0.encode_to_vec()
}

struct Writer<'a> {
    names: &'a Names,
    proto3: bool,
}

impl Writer<'_> {
    fn absolute(&self, scope: Scope, name: &str) -> String {
        self.names
            .find_type(scope, name)
            .map_or_else(|| name.to_owned(), |found| self.names[found].absolute_name())
    }

    fn declarations(&self, node: &mut Node, messages: &str, scope: Scope, declarations: &Declarations) {
        for message in &declarations.messages {
            node.child(messages, |node| self.message(node, self.names.inside(scope, &message.name), message));
        }
        for kind in &declarations.enums {
            node.child("enum_type", |node| self.enumeration(node, scope, kind));
        }
        for extend in &declarations.extends {
            for field in &extend.fields {
                node.child("extension", |node| {
                    self.field(node, scope, field);
                    node.text("extendee", &self.absolute(scope, &extend.message));
                });
            }
        }
    }

    fn message(&self, node: &mut Node, scope: Scope, message: &Message) {
        node.text("name", &message.name);
        // The messages that maps and groups imply come last, so that the others keep their indexes.
        self.declarations(node, "nested_type", scope, &message.declarations);
        self.members(node, scope, message);
        node.reserved(&message.reserved, 1);
        for span in message.extensions.iter().flat_map(|extensions| &extensions.spans) {
            node.span("extension_range", span, 1);
        }
        self.options(node, scope, &message.options);
    }

    fn members(&self, node: &mut Node, scope: Scope, message: &Message) {
        let mut oneofs = 0..;
        for oneof in &message.oneofs {
            node.child("oneof_decl", |node| node.text("name", &oneof.name));
            oneofs.next();
        }
        for (oneof, members) in message.all_members() {
            for field in &members.fields {
                let optional = self.proto3 && field.label == Some(Label::Optional);
                if optional {
                    node.child("oneof_decl", |node| node.text("name", &format!("_{}", field.name)));
                }
                node.child("field", |node| {
                    self.field(node, scope, field);
                    node.oneof(if optional { oneofs.next() } else { oneof });
                    if optional {
                        node.put("proto3_optional", Reflected::Bool(true));
                    }
                });
                if let FieldType::Map(key, value) = &field.kind {
                    let mut entry = Message::with_fields(entry_name(field), Field::of_entry(*key, value));
                    entry.options.push(Setting::standard("map_entry", Value::Word("true".to_owned())));
                    node.child("nested_type", |node| self.message(node, scope, &entry));
                }
            }
            for group in &members.groups {
                node.child("field", |node| {
                    self.field(node, scope, &group.field());
                    node.put("type", Reflected::EnumNumber(Type::Group.into()));
                    node.oneof(oneof);
                });
                let inner = self.names.inside(scope, &group.body.name);
                node.child("nested_type", |node| self.message(node, inner, &group.body));
            }
        }
    }

    fn field(&self, node: &mut Node, scope: Scope, field: &Field) {
        let mut label = field.label.unwrap_or(Label::Optional);
        let kind = match &field.kind {
            FieldType::Scalar(kind) => *kind,
            FieldType::Named(name) => {
                node.text("type_name", &self.absolute(scope, name));
                let is_enum =
                    self.names.find_type(scope, name).is_some_and(|it| self.names[it].message().is_none());
                if is_enum { Type::Enum } else { Type::Message }
            }
            FieldType::Map(..) => {
                node.text(
                    "type_name",
                    &format!("{}.{}", self.names[scope].absolute_name(), entry_name(field)),
                );
                label = Label::Repeated;
                Type::Message
            }
        };
        node.text("name", &field.name);
        node.number("number", field.number);
        node.put("label", Reflected::EnumNumber(label.into()));
        node.put("type", Reflected::EnumNumber(kind.into()));
        for (option, name) in [("default", "default_value"), ("json_name", "json_name")] {
            if let Some(text) = field.option(option) {
                node.text(name, text);
            }
        }
        self.options(node, scope, &field.options);
    }

    fn enumeration(&self, node: &mut Node, scope: Scope, kind: &Enum) {
        node.text("name", &kind.name);
        for constant in &kind.constants {
            node.child("value", |node| {
                node.text("name", &constant.name);
                node.number("number", constant.number);
                self.options(node, scope, &constant.options);
            });
        }
        node.reserved(&kind.reserved, 0);
        self.options(node, scope, &kind.options);
    }

    fn service(&self, node: &mut Node, scope: Scope, service: &Service) {
        node.text("name", &service.name);
        for method in &service.methods {
            node.child("method", |node| {
                node.text("name", &method.name);
                for (payload, kind, stream) in [
                    (&method.request, "input_type", "client_streaming"),
                    (&method.response, "output_type", "server_streaming"),
                ] {
                    node.text(kind, &self.absolute(scope, &payload.message));
                    if payload.stream {
                        node.put(stream, Reflected::Bool(true));
                    }
                }
                self.options(node, scope, &method.options);
            });
        }
        self.options(node, scope, &service.options);
    }

    fn options(&self, node: &mut Node, scope: Scope, options: &[Setting]) {
        if options.is_empty() {
            return;
        }
        let mut filled = node.new_child("options");
        for option in options {
            let value = option.value.clone().without_path();
            if !option.custom {
                filled.assign(&option.name, &value);
                continue;
            }
            let found = self.names.find_extension(scope, &option.name);
            let name = found.map_or(&option.name, |found| &self.names[found].full_name);
            if let Some(extension) = filled.0.descriptor().get_extension_by_full_name(name)
                && let Some(Reflected::Message(more)) = reflect(&value, &extension.kind())
                && let Reflected::Message(meta) = filled.0.get_extension_mut(&extension)
            {
                meta.transcode_from(&more).expect("both are of one type, which is not nested deeply");
            }
        }
        if filled.0.encoded_len() > 0 {
            node.put("options", Reflected::Message(filled.0));
        }
    }
}

pub(super) fn entry_name(field: &Field) -> String {
    capitalized(&camel_case(&field.name)) + "Entry"
}

struct Node(DynamicMessage);

impl Node {
    /// Sets the field, or adds to it if it is repeated.
    fn put(&mut self, name: &str, value: Reflected) {
        match self.0.get_field_by_name_mut(name).expect("descriptors have this field") {
            Reflected::List(items) => items.push(value),
            single => *single = value,
        }
    }

    fn text(&mut self, name: &str, text: &str) {
        self.put(name, Reflected::String(text.to_owned()));
    }

    fn number(&mut self, name: &str, number: i32) {
        self.put(name, Reflected::I32(number));
    }

    fn oneof(&mut self, index: Option<i32>) {
        if let Some(index) = index {
            self.number("oneof_index", index);
        }
    }

    fn new_child(&self, name: &str) -> Self {
        let kind =
            self.0.descriptor().get_field_by_name(name).and_then(|field| field.kind().as_message().cloned());
        Self(DynamicMessage::new(kind.expect("descriptors have a message there")))
    }

    fn child(&mut self, name: &str, fill: impl FnOnce(&mut Self)) {
        let mut child = self.new_child(name);
        fill(&mut child);
        self.put(name, Reflected::Message(child.0));
    }

    /// `beyond` is how far the end lies behind the last number: 1 in messages, 0 in enums.
    fn span(&mut self, name: &str, span: &Span, beyond: i32) {
        match span {
            Span::Name(reserved) => self.text("reserved_name", reserved),
            Span::Numbers(first, last) => self.child(name, |range| {
                range.number("start", *first);
                range.number("end", last.unwrap_or(*first).saturating_add(beyond));
            }),
        }
    }

    fn reserved(&mut self, statements: &[Vec<Span>], beyond: i32) {
        statements.iter().flatten().for_each(|span| self.span("reserved_range", span, beyond));
    }

    /// What a user wrote. It is left out where there is no such field, or one of another type.
    fn assign(&mut self, name: &str, value: &Value) {
        if let Some(field) = self.0.descriptor().get_field_by_name(name) {
            value
                .items()
                .iter()
                .filter_map(|item| reflect(item, &field.kind()))
                .for_each(|item| self.put(name, item));
        }
    }
}

fn reflect(value: &Value, kind: &Kind) -> Option<Reflected> {
    Some(match (kind, value) {
        (Kind::Message(kind), Value::Map(entries)) => {
            let mut node = Node(DynamicMessage::new(kind.clone()));
            entries.iter().for_each(|(name, value)| node.assign(name, value));
            Reflected::Message(node.0)
        }
        (Kind::Bool, _) => Reflected::Bool(value.as_str()?.parse().ok()?),
        (Kind::String, _) => Reflected::String(value.as_str()?.to_owned()),
        (Kind::Enum(kind), _) => Reflected::EnumNumber(kind.get_value_by_name(value.as_str()?)?.number()),
        _ => return None,
    })
}
