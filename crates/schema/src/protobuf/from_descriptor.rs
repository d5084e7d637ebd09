//! A `FileDescriptorProto` as the file that Confluent makes of it. It is read by reflection, since prost's own types drop Confluent's options.

use std::borrow::Cow;
use std::sync::Arc;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{DynamicMessage, Kind, Value as Reflected};

use super::model::{
    Constant, Declarations, Enum, Extend, Extensions, Field, FieldType, File, Message, Method, Oneof,
    Payload, Service, Setting, Span, Syntax, Value, grouped,
};
use super::parser;

/// Its names are not checked. Its depth is what prost decodes, 100 at most.
pub(super) fn file(descriptor: &DynamicMessage) -> File {
    let node = Node(descriptor);
    let syntax = Syntax::from_name(&node.text("syntax"));
    let mut file = File {
        syntax,
        package: node.text("package"),
        options: node.options(),
        declarations: declarations(node, "message_type", syntax == Some(Syntax::Proto3)),
        services: node.each("service").map(service).collect(),
        ..File::default()
    };
    let mut imports: Vec<_> = node.texts("dependency").map(Some).collect();
    let mut take = |index: &Reflected| imports.get_mut(usize::try_from(index.as_i32()?).ok()?)?.take();
    file.public_imports = node.list("public_dependency").iter().filter_map(&mut take).collect();
    node.list("weak_dependency").iter().for_each(|index| drop(take(index)));
    file.imports = imports.into_iter().flatten().collect();
    file
}

fn declarations(node: Node<'_>, messages: &str, proto3: bool) -> Declarations {
    let extends = grouped(node.each("extension").map(|node| (node.text("extendee"), field(node, proto3))));
    Declarations {
        messages: node.each(messages).map(|node| message(node, proto3)).collect(),
        enums: node.each("enum_type").map(enumeration).collect(),
        extends: extends.into_iter().map(|(message, fields)| Extend { message, fields }).collect(),
    }
}

fn message(node: Node<'_>, proto3: bool) -> Arc<Message> {
    let extensions = |node: Node<'_>| Extensions { spans: vec![node.span(1)], options: node.options() };
    let mut message = Message {
        name: node.text("name"),
        reserved: node.reserved(1),
        options: node.options(),
        oneofs: node
            .each("oneof_decl")
            .map(|node| Oneof { name: node.text("name"), ..Oneof::default() })
            .collect(),
        extensions: node.each("extension_range").map(extensions).collect(),
        declarations: declarations(node, "nested_type", proto3),
        ..Message::default()
    };
    for node in node.each("field") {
        let index =
            node.get("oneof_index").filter(|_| !node.flag("proto3_optional")).and_then(Reflected::as_i32);
        match index.and_then(|index| message.oneofs.get_mut(usize::try_from(index).ok()?)) {
            Some(oneof) => oneof.members.fields.push(Field { label: None, ..field(node, proto3) }),
            None => message.members.fields.push(field(node, proto3)),
        }
    }
    message.oneofs.retain(|oneof| !oneof.members.fields.is_empty());
    message.into()
}

fn field(node: Node<'_>, proto3: bool) -> Field {
    let label = Label::try_from(node.number("label")).unwrap_or(Label::Optional);
    let kind = match node.text("type_name") {
        name if name.is_empty() => {
            FieldType::Scalar(Type::try_from(node.number("type")).unwrap_or(Type::Double))
        }
        name => FieldType::Named(name),
    };
    let mut options = node.options();
    if !proto3 && node.get("default_value").is_some() {
        options.push(Setting::standard("default", parser::default(&kind, &node.text("default_value"))));
    }
    if node.get("json_name").is_some() {
        options.push(Setting::standard("json_name", Value::Text(node.text("json_name"))));
    }
    let label = (!proto3 || label == Label::Repeated || node.flag("proto3_optional")).then_some(label);
    Field { label, kind, name: node.text("name"), number: node.number("number"), options }
}

fn enumeration(node: Node<'_>) -> Arc<Enum> {
    let constant = |node: Node<'_>| Constant {
        name: node.text("name"),
        number: node.number("number"),
        options: node.options(),
    };
    let constants = node.each("value").map(constant).collect();
    Enum { name: node.text("name"), reserved: node.reserved(0), options: node.options(), constants }.into()
}

fn service(node: Node<'_>) -> Service {
    let method = |node: Node<'_>| Method {
        name: node.text("name"),
        request: Payload { stream: node.flag("client_streaming"), message: node.text("input_type") },
        response: Payload { stream: node.flag("server_streaming"), message: node.text("output_type") },
        options: node.options(),
    };
    Service {
        name: node.text("name"),
        options: node.options(),
        methods: node.each("method").map(method).collect(),
    }
}

/// The options that Confluent keeps, in its order. One order serves all kinds of declarations.
const OPTIONS: &str = "java_package java_outer_classname java_multiple_files java_generate_equals_and_hash \
    java_string_check_utf8 optimize_for go_package cc_generic_services java_generic_services py_generic_services \
    no_standard_descriptor_accessor ctype packed jstype allow_alias deprecated cc_enable_arenas objc_class_prefix \
    csharp_namespace swift_prefix php_class_prefix php_namespace php_metadata_namespace ruby_package map_entry \
    idempotency_level debug_redact retention targets declaration verification";

#[derive(Clone, Copy)]
struct Node<'a>(&'a DynamicMessage);

impl<'a> Node<'a> {
    /// If it is set.
    fn get(self, name: &str) -> Option<&'a Reflected> {
        match self.0.has_field_by_name(name).then(|| self.0.get_field_by_name(name))?? {
            Cow::Borrowed(value) => Some(value),
            Cow::Owned(_) => None,
        }
    }

    fn text(self, name: &str) -> String {
        self.get(name).and_then(Reflected::as_str).unwrap_or_default().to_owned()
    }

    fn number(self, name: &str) -> i32 {
        self.get(name).and_then(|value| value.as_i32().or(value.as_enum_number())).unwrap_or_default()
    }

    fn flag(self, name: &str) -> bool {
        self.get(name).and_then(Reflected::as_bool).unwrap_or_default()
    }

    fn list(self, name: &str) -> &'a [Reflected] {
        self.get(name).and_then(Reflected::as_list).unwrap_or_default()
    }

    fn each(self, name: &str) -> impl Iterator<Item = Self> {
        self.list(name).iter().filter_map(Reflected::as_message).map(Self)
    }

    fn texts(self, name: &str) -> impl Iterator<Item = String> {
        self.list(name).iter().filter_map(Reflected::as_str).map(str::to_owned)
    }

    /// `beyond` is how far the end lies behind the last number: 1 in messages, 0 in enums.
    fn span(self, beyond: i32) -> Span {
        Span::between(self.number("start"), self.number("end").saturating_sub(beyond))
    }

    fn reserved(self, beyond: i32) -> Vec<Vec<Span>> {
        let numbers = self.each("reserved_range").map(|range| range.span(beyond));
        numbers.chain(self.texts("reserved_name").map(Span::Name)).map(|span| vec![span]).collect()
    }

    fn options(self) -> Vec<Setting> {
        let Some(options) = self.get("options").and_then(Reflected::as_message) else { return Vec::new() };
        let mut standard: Vec<_> = options
            .fields()
            .filter_map(|it| Some((OPTIONS.split(' ').position(|name| name == it.0.name())?, it)))
            .collect();
        standard.sort_by_key(|(place, _)| *place);
        let mut settings = Vec::new();
        for (_, (field, reflected)) in standard {
            let values = value(reflected, &field.kind());
            settings
                .extend(values.items().iter().map(|value| Setting::standard(field.name(), value.clone())));
        }
        for (extension, reflected) in options.extensions() {
            let value = value(reflected, &extension.kind());
            if value != Value::Map(Vec::new()) {
                settings.push(Setting { name: extension.full_name().to_owned(), custom: true, value });
            }
        }
        settings
    }
}

fn value(reflected: &Reflected, kind: &Kind) -> Value {
    match reflected {
        Reflected::Bool(flag) => Value::Word(flag.to_string()),
        Reflected::I32(number) => Value::Number(number.to_string()),
        Reflected::EnumNumber(number) => {
            let constant = kind.as_enum().and_then(|kind| kind.get_value(*number));
            Value::Word(constant.map_or_else(|| number.to_string(), |constant| constant.name().to_owned()))
        }
        Reflected::List(items) => Value::List(items.iter().map(|item| value(item, kind)).collect()),
        Reflected::Message(message) => {
            let mut entries: Vec<_> = message
                .fields()
                .map(|(field, it)| (field.name().to_owned(), value(it, &field.kind())))
                .collect();
            // Confluent prints the value first in the two parameters of a decimal.
            if matches!(&*Node(message).text("key"), "precision" | "scale") {
                entries.reverse();
            }
            Value::Map(entries)
        }
        other => Value::Text(other.as_str().unwrap_or_default().to_owned()),
    }
}
