//! A file in Confluent's layout. GUIDs depend on every byte, also on the spaces in the empty lines of a nested message.

use prost_reflect::prost_types::field_descriptor_proto::Label;

use super::model::{
    Declarations, Enum, Extend, Field, File, Group, Message, Method, NUMBER_MAX, Oneof, Service, Setting,
    Span, Value, label_name,
};
use super::tokens::ESCAPES;

pub(super) fn print(file: &File) -> String {
    Printer { text: String::new(), depth: 0, extensions: true }.file(file)
}

/// Without `extend`, `extensions` and the custom options of others than Confluent.
pub(super) fn print_without_extensions(file: &File) -> String {
    Printer { text: String::new(), depth: 0, extensions: false }.file(file)
}

struct Printer {
    text: String,
    depth: usize,
    extensions: bool,
}

impl Printer {
    fn put(&mut self, text: &str) {
        for line in text.split_inclusive('\n') {
            if self.text.ends_with('\n') {
                self.text.extend(std::iter::repeat_n("  ", self.depth));
            }
            self.text.push_str(line);
        }
    }

    fn indented<T>(&mut self, items: impl IntoIterator<Item = T>, mut print: impl FnMut(&mut Self, T)) {
        self.depth += 1;
        items.into_iter().for_each(|item| print(self, item));
        self.depth -= 1;
    }

    /// The line break before the first section of a block ends the line of its brace; those before the others are empty lines.
    fn section<T>(&mut self, items: &[T], print: impl FnMut(&mut Self, &T)) {
        self.break_if(!items.is_empty());
        self.indented(items, print);
    }

    fn break_if(&mut self, condition: bool) {
        if condition {
            self.put("\n");
        }
    }

    fn file(mut self, file: &File) -> String {
        if let Some(syntax) = file.syntax {
            self.put(&format!("syntax = \"{}\";\n", syntax.name()));
        }
        if !file.package.is_empty() {
            self.put(&format!("package {};\n", file.package));
        }
        self.break_if(!file.imports.is_empty() || !file.public_imports.is_empty());
        for (keyword, names) in [("import", &file.imports), ("import public", &file.public_imports)] {
            names.iter().for_each(|name| self.put(&format!("{keyword} {};\n", quoted(name))));
        }
        let options = self.shown(&file.options);
        self.break_if(!options.is_empty());
        options.iter().for_each(|option| self.option(option));
        let Declarations { messages, enums, extends } = &file.declarations;
        self.break_if(!messages.is_empty() || !enums.is_empty());
        messages.iter().for_each(|message| self.message(message));
        enums.iter().for_each(|kind| self.enumeration(kind));
        if self.extensions {
            self.break_if(!extends.is_empty());
            extends.iter().for_each(|extend| self.extend(extend));
        }
        self.break_if(!file.services.is_empty());
        file.services.iter().for_each(|service| self.service(service));
        self.text
    }

    fn message(&mut self, message: &Message) {
        self.put(&format!("message {} {{", message.name));
        self.body(message);
    }

    fn body(&mut self, message: &Message) {
        let Declarations { messages, enums, extends } = &message.declarations;
        self.section(&message.reserved, |printer, spans| printer.spans("reserved", spans, &[]));
        self.option_section(&message.options);
        self.section(&message.members.fields, Self::field);
        self.section(&message.oneofs, Self::oneof);
        self.section(&message.members.groups, Self::group);
        if self.extensions {
            self.section(&message.extensions, |printer, it| {
                printer.spans("extensions", &it.spans, &it.options)
            });
            self.section(extends, Self::extend);
        }
        self.break_if(!messages.is_empty() || !enums.is_empty());
        self.indented(messages, |printer, message| printer.message(message));
        self.indented(enums, |printer, kind| printer.enumeration(kind));
        self.put("}\n");
    }

    fn label(&mut self, label: Option<Label>) {
        if let Some(label) = label {
            self.put(&format!("{} ", label_name(label)));
        }
    }

    fn field(&mut self, field: &Field) {
        self.label(field.label);
        self.put(&format!("{} {} = {}", field.kind, field.name, field.number));
        self.last_options(&field.options);
    }

    fn oneof(&mut self, oneof: &Oneof) {
        self.put(&format!("oneof {} {{", oneof.name));
        self.option_section(&oneof.options);
        self.section(&oneof.members.fields, Self::field);
        self.section(&oneof.members.groups, Self::group);
        self.put("}\n");
    }

    fn group(&mut self, group: &Group) {
        self.label(group.label);
        self.put(&format!("group {} = {} {{", group.body.name, group.number));
        self.body(&group.body);
    }

    fn extend(&mut self, extend: &Extend) {
        self.put(&format!("extend {} {{", extend.message));
        self.section(&extend.fields, Self::field);
        self.put("}\n");
    }

    fn spans(&mut self, keyword: &str, spans: &[Span], options: &[Setting]) {
        let spans = spans.iter().map(|span| match span {
            Span::Numbers(number, None) => number.to_string(),
            Span::Numbers(first, Some(NUMBER_MAX..)) => format!("{first} to max"),
            Span::Numbers(first, Some(last)) => format!("{first} to {last}"),
            Span::Name(name) => quoted(name),
        });
        self.put(&format!("{keyword} {}", spans.collect::<Vec<_>>().join(", ")));
        self.last_options(options);
    }

    fn enumeration(&mut self, kind: &Enum) {
        self.put(&format!("enum {} {{", kind.name));
        self.break_if(!kind.reserved.is_empty() || !kind.options.is_empty() || !kind.constants.is_empty());
        self.indented(&kind.reserved, |printer, spans| printer.spans("reserved", spans, &[]));
        self.indented(self.shown(&kind.options), Self::option);
        self.indented(&kind.constants, |printer, constant| {
            printer.put(&format!("{} = {}", constant.name, constant.number));
            printer.last_options(&constant.options);
        });
        self.put("}\n");
    }

    fn service(&mut self, service: &Service) {
        self.put(&format!("service {} {{", service.name));
        self.option_section(&service.options);
        self.section(&service.methods, Self::method);
        self.put("}\n");
    }

    fn method(&mut self, method: &Method) {
        let [request, response] = [&method.request, &method.response]
            .map(|payload| format!("{}{}", if payload.stream { "stream " } else { "" }, payload.message));
        self.put(&format!("rpc {} ({request}) returns ({response})", method.name));
        if !self.shown(&method.options).is_empty() {
            self.put(" {");
            self.option_section(&method.options);
            self.put("}");
        }
        self.put(";\n");
    }

    fn shown<'a>(&self, options: &'a [Setting]) -> Vec<&'a Setting> {
        options
            .iter()
            .filter(|it| self.extensions || !it.custom || it.name.starts_with("confluent."))
            .collect()
    }

    fn option_section(&mut self, options: &[Setting]) {
        self.section(&self.shown(options), |printer, option| printer.option(option));
    }

    fn option(&mut self, option: &Setting) {
        self.put("option ");
        self.setting(option);
        self.put(";\n");
    }

    /// The options in brackets, if any, and the end of the statement.
    fn last_options(&mut self, options: &[Setting]) {
        let options = self.shown(options);
        if !options.is_empty() {
            self.put(" ");
            self.brackets(&options, |printer, option| printer.setting(option));
        }
        self.put(";\n");
    }

    fn setting(&mut self, Setting { name, custom, value }: &Setting) {
        self.put(&if *custom { format!("({name})") } else { name.clone() });
        if !matches!(value, Value::Path(_)) {
            self.put(" = ");
        }
        match value {
            Value::List(items) => self.brackets(items, Self::value),
            _ => self.value(value),
        }
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Text(text) => self.put(&quoted(text)),
            Value::Word(word) | Value::Number(word) => self.put(word),
            Value::Path(next) => {
                self.put(".");
                self.setting(next);
            }
            Value::Map(entries) => self.lines(["{\n", "}"], entries, |printer, (key, value)| {
                printer.put(&format!("{key}: "));
                printer.value(value);
            }),
            Value::List(items) => self.lines(["[\n", "]"], items, Self::value),
        }
    }

    /// A single item stays in the line.
    fn brackets<T>(&mut self, items: &[T], mut print: impl FnMut(&mut Self, &T)) {
        if let [item] = items {
            self.put("[");
            print(self, item);
            self.put("]");
        } else {
            self.lines(["[\n", "]"], items, print);
        }
    }

    fn lines<T>(&mut self, [open, close]: [&str; 2], items: &[T], mut print: impl FnMut(&mut Self, &T)) {
        self.put(open);
        self.indented((1..).zip(items), |printer, (count, item)| {
            print(printer, item);
            printer.put(if count < items.len() { ",\n" } else { "\n" });
        });
        self.put(close);
    }
}

fn quoted(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        match ESCAPES.iter().find(|(_, escaped)| *escaped == character) {
            Some((letter, _)) => quoted.extend(['\\', *letter]),
            None => quoted.push(character),
        }
    }
    quoted + "\""
}
