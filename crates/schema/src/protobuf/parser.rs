//! The grammar of a file. Like Confluent's it asks less than protoc: numbers may repeat and options be unknown.

use std::collections::HashSet;
use std::sync::Arc;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::model::{
    Constant, Declarations, Enum, Extend, Extensions, Field, FieldType, File, Group, Members, Message,
    Method, NUMBER_MAX, Oneof, Payload, Service, Setting, Span, Syntax, Value, is_key, label_name,
};
use super::names::check_size;
use super::tokens::{Tokens, in_word};
use crate::Error;
use crate::limits::{SCHEMA_BYTES, TOTAL_BYTES, deeper};

pub(super) fn parse(text: &str) -> Result<File, Error> {
    Parser { tokens: Tokens::new(text), syntax: None, repeated_bytes: 0, indentation: 0 }.file()
}

struct Parser<'a> {
    tokens: Tokens<'a>,
    syntax: Option<Syntax>,
    /// What normalizing adds when it gives each range of an `extensions` statement all its options.
    repeated_bytes: usize,
    /// The spaces that printing puts before the values of options.
    indentation: usize,
}

impl Parser<'_> {
    fn file(mut self) -> Result<File, Error> {
        if self.tokens.take_word("syntax") {
            self.tokens.sign('=')?;
            let syntax = Syntax::from_name(&self.tokens.string()?);
            self.syntax =
                Some(syntax.ok_or_else(|| self.tokens.error("the syntax must be proto2 or proto3"))?);
            self.tokens.sign(';')?;
        }
        let mut file = File { syntax: self.syntax, ..File::default() };
        while self.tokens.peek().is_some() {
            if self.tokens.take(';') || self.option(&mut file.options, 0)? {
                continue;
            }
            if self.tokens.take_word("package") {
                file.package = self.tokens.word("the package's name")?.to_owned();
                self.tokens.sign(';')?;
            } else if self.tokens.take_word("import") {
                self.import(&mut file)?;
            } else if self.tokens.take_word("service") {
                file.services.push(self.service()?);
            } else if !self.declaration(&mut file.declarations, 0)? {
                return Err(match self.tokens.peek_word() {
                    "edition" => self.tokens.error("editions are not supported, only proto2 and proto3"),
                    "syntax" => self.tokens.error("the syntax must come first, and once"),
                    _ => self.tokens.expected("message, enum, service, extend, option, import or package"),
                });
            }
        }
        let Declarations { messages, enums, .. } = &file.declarations;
        distinct(messages.iter().map(|message| &message.name).chain(enums.iter().map(|kind| &kind.name)))?;
        distinct(file.services.iter().map(|service| &service.name))?;
        Ok(file)
    }

    fn import(&mut self, file: &mut File) -> Result<(), Error> {
        if self.tokens.take_word("public") {
            file.public_imports.push(self.tokens.string()?);
        } else if self.tokens.take_word("weak") {
            // Confluent stores none of these.
            self.tokens.string()?;
        } else {
            file.imports.push(self.tokens.string()?);
        }
        self.tokens.sign(';')
    }

    /// Calls `statement` for each one between the braces.
    fn block(&mut self, mut statement: impl FnMut(&mut Self) -> Result<(), Error>) -> Result<(), Error> {
        self.tokens.sign('{')?;
        while !self.tokens.take('}') {
            if self.tokens.peek().is_none() {
                return Err(self.tokens.expected("'}'"));
            }
            if !self.tokens.take(';') {
                statement(self)?;
            }
        }
        Ok(())
    }

    fn name(&mut self) -> Result<String, Error> {
        let name = self.tokens.word("a name")?;
        check_size(name).map(|()| name.to_owned())
    }

    /// The `name = 1` of a field or constant.
    fn numbered(&mut self) -> Result<(String, i32), Error> {
        if self.tokens.peek().is_some_and(|first| first.is_ascii_digit()) {
            return Err(self.tokens.expected("a name"));
        }
        let name = self.name()?;
        self.tokens.sign('=')?;
        Ok((name, self.tokens.integer()?))
    }

    /// Whether one came.
    fn declaration(&mut self, declarations: &mut Declarations, depth: usize) -> Result<bool, Error> {
        if self.tokens.take_word("message") {
            let name = self.name()?;
            declarations.messages.push(self.message(name, deeper(depth)?)?);
        } else if self.tokens.take_word("enum") {
            declarations.enums.push(self.enumeration(depth)?);
        } else if self.tokens.take_word("extend") {
            declarations.extends.push(Extend { message: self.type_name()?, fields: self.fields(depth)? });
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn message(&mut self, name: String, depth: usize) -> Result<Arc<Message>, Error> {
        let mut message = Message { name, ..Message::default() };
        self.block(|parser| {
            if parser.declaration(&mut message.declarations, depth)?
                || parser.option(&mut message.options, depth)?
            {
                Ok(())
            } else {
                parser.message_statement(&mut message, depth)
            }
        })?;
        Ok(message.into())
    }

    fn message_statement(&mut self, message: &mut Message, depth: usize) -> Result<(), Error> {
        if self.tokens.take_word("reserved") {
            message.reserved.push(self.spans(true)?);
            self.tokens.sign(';')
        } else if self.tokens.take_word("extensions") {
            message.extensions.push(self.extensions(depth)?);
            Ok(())
        } else if self.tokens.take_word("oneof") {
            let mut oneof = Oneof { name: self.name()?, ..Oneof::default() };
            self.block(|parser| match parser.option(&mut oneof.options, depth)? {
                true => Ok(()),
                false => parser.member(None, &mut oneof.members, depth),
            })?;
            message.oneofs.push(oneof);
            Ok(())
        } else {
            let label = self.label()?;
            self.member(label, &mut message.members, depth)
        }
    }

    fn extensions(&mut self, depth: usize) -> Result<Extensions, Error> {
        let (spans, before) = (self.spans(false)?, self.tokens.bytes_left());
        let options = self.last_options(depth)?;
        if !options.is_empty() {
            self.repeated_bytes += (spans.len() - 1) * (before - self.tokens.bytes_left());
            if self.repeated_bytes > SCHEMA_BYTES {
                return Err(Error::Limit(format!(
                    "its options, repeated for each range of extensions, have more than {SCHEMA_BYTES} bytes"
                )));
            }
        }
        Ok(Extensions { spans, options })
    }

    fn label(&mut self) -> Result<Option<Label>, Error> {
        let label = [Label::Optional, Label::Required, Label::Repeated]
            .into_iter()
            .find(|label| self.tokens.take_word(label_name(*label)));
        match (label, self.syntax == Some(Syntax::Proto3), self.tokens.peek_word() == "map") {
            (Some(Label::Required), true, _) => Err(self.tokens.error("proto3 has no required fields")),
            (Some(_), _, true) => Err(self.tokens.error("a map takes no label")),
            (None, false, false) => {
                Err(self.tokens.expected("optional, required or repeated, as this is proto2"))
            }
            _ => Ok(label),
        }
    }

    fn member(&mut self, label: Option<Label>, members: &mut Members, depth: usize) -> Result<(), Error> {
        if self.tokens.take_word("group") {
            let (name, number) = self.numbered()?;
            members.groups.push(Group { label, number, body: self.message(name, deeper(depth)?)? });
        } else {
            members.fields.push(self.field(label, depth)?);
        }
        Ok(())
    }

    fn fields(&mut self, depth: usize) -> Result<Vec<Field>, Error> {
        let mut fields = Vec::new();
        self.block(|parser| {
            let label = parser.label()?;
            fields.push(parser.field(label, depth)?);
            Ok(())
        })?;
        Ok(fields)
    }

    fn field(&mut self, label: Option<Label>, depth: usize) -> Result<Field, Error> {
        let kind = self.field_type()?;
        let (name, number) = self.numbered()?;
        let mut field = Field { label, kind, name, number, options: self.last_options(depth)? };
        let default =
            field.option("default").map(|text| Setting::standard("default", default(&field.kind, text)));
        let json_name =
            field.option("json_name").map(|text| Setting::standard("json_name", Value::Text(text.into())));
        field.options.retain(|option| option.custom || !matches!(&*option.name, "default" | "json_name"));
        field.options.extend(default.into_iter().chain(json_name));
        Ok(field)
    }

    fn field_type(&mut self) -> Result<FieldType, Error> {
        if !self.tokens.take_word("map") {
            return self.type_name().map(FieldType::from_name);
        }
        self.tokens.sign('<')?;
        let key = match FieldType::from_name(self.type_name()?) {
            FieldType::Scalar(key) if is_key(key) => key,
            _ => return Err(self.tokens.error("the key of a map must be an integer, a bool or a string")),
        };
        self.tokens.sign(',')?;
        let value = FieldType::from_name(self.type_name()?);
        self.tokens.sign('>')?;
        Ok(FieldType::Map(key, value.into()))
    }

    /// Formatters break long ones before a dot.
    fn type_name(&mut self) -> Result<String, Error> {
        let mut name = self.tokens.word("a type")?.to_owned();
        while self.tokens.peek() == Some('.') || name.ends_with('.') {
            name.push_str(self.tokens.word("a type")?);
        }
        check_size(&name).map(|()| name)
    }

    fn spans(&mut self, with_names: bool) -> Result<Vec<Span>, Error> {
        let mut spans = Vec::new();
        while spans.is_empty() || self.tokens.take(',') {
            if with_names && self.tokens.at_string() {
                spans.push(Span::Name(self.tokens.string()?));
                continue;
            }
            let first = self.tokens.integer()?;
            let last = match self.tokens.take_word("to") {
                false => None,
                true if self.tokens.take_word("max") => Some(NUMBER_MAX),
                true => Some(self.tokens.integer()?),
            };
            spans.push(Span::Numbers(first, last));
        }
        Ok(spans)
    }

    fn enumeration(&mut self, depth: usize) -> Result<Arc<Enum>, Error> {
        let mut kind = Enum { name: self.name()?, ..Enum::default() };
        self.block(|parser| {
            if parser.tokens.take_word("reserved") {
                kind.reserved.push(parser.spans(true)?);
                parser.tokens.sign(';')?;
            } else if !parser.option(&mut kind.options, depth)? {
                let (name, number) = parser.numbered()?;
                kind.constants.push(Constant { name, number, options: parser.last_options(depth)? });
            }
            Ok(())
        })?;
        Ok(kind.into())
    }

    fn service(&mut self) -> Result<Service, Error> {
        let mut service = Service { name: self.name()?, ..Service::default() };
        self.block(|parser| {
            if parser.tokens.take_word("rpc") {
                service.methods.push(parser.method()?);
            } else if !parser.option(&mut service.options, 0)? {
                return Err(parser.tokens.expected("rpc or option"));
            }
            Ok(())
        })?;
        Ok(service)
    }

    fn method(&mut self) -> Result<Method, Error> {
        let (name, request) = (self.name()?, self.payload()?);
        if !self.tokens.take_word("returns") {
            return Err(self.tokens.expected("returns"));
        }
        let mut method = Method { name, request, response: self.payload()?, options: Vec::new() };
        if !self.tokens.take(';') {
            self.block(|parser| match parser.option(&mut method.options, 0)? {
                true => Ok(()),
                false => Err(parser.tokens.expected("option")),
            })?;
        }
        Ok(method)
    }

    fn payload(&mut self) -> Result<Payload, Error> {
        self.tokens.sign('(')?;
        let payload = Payload { stream: self.tokens.take_word("stream"), message: self.type_name()? };
        self.tokens.sign(')')?;
        Ok(payload)
    }

    /// Whether an `option` statement came.
    fn option(&mut self, options: &mut Vec<Setting>, depth: usize) -> Result<bool, Error> {
        let found = self.tokens.take_word("option");
        if found {
            options.push(self.setting(false, depth)?);
            self.tokens.sign(';')?;
        }
        Ok(found)
    }

    /// The options in brackets, if any, and the end of the statement.
    fn last_options(&mut self, depth: usize) -> Result<Vec<Setting>, Error> {
        let mut options = Vec::new();
        if self.tokens.take('[') {
            while options.is_empty() || self.tokens.take(',') {
                options.push(self.setting(false, depth)?);
            }
            self.tokens.sign(']')?;
        }
        self.tokens.sign(';')?;
        Ok(options)
    }

    fn setting(&mut self, after_dot: bool, depth: usize) -> Result<Setting, Error> {
        let custom = self.tokens.take('(');
        let name = if after_dot && !custom { self.tokens.part()?.to_owned() } else { self.name()? };
        if custom {
            self.tokens.sign(')')?;
        }
        let value = if self.tokens.take('.') {
            Value::Path(self.setting(true, deeper(depth)?)?.into())
        } else {
            self.tokens.sign('=')?;
            self.value(depth)?
        };
        Ok(Setting { name, custom, value })
    }

    fn value(&mut self, depth: usize) -> Result<Value, Error> {
        self.indentation += 2 * depth;
        if self.indentation > TOTAL_BYTES {
            return Err(Error::Limit(format!("its options, indented, have more than {TOTAL_BYTES} bytes")));
        }
        if self.tokens.take('{') {
            let (mut entries, depth) = (Vec::new(), deeper(depth)?);
            while !self.tokens.take('}') {
                entries.push((self.key()?, self.value(depth)?));
                if !self.tokens.take(',') {
                    self.tokens.take(';');
                }
            }
            Ok(Value::gather(entries, |_| ()))
        } else if self.tokens.take('[') {
            let (mut items, depth) = (Vec::new(), deeper(depth)?);
            while !self.tokens.take(']') {
                items.push(self.value(depth)?);
                if self.tokens.peek() != Some(']') {
                    self.tokens.sign(',')?;
                }
            }
            Ok(Value::List(items))
        } else if self.tokens.at_string() {
            self.tokens.string().map(Value::Text)
        } else {
            let word = self.tokens.word("a value")?.to_owned();
            let is_number = word.starts_with(|first: char| first.is_ascii_digit() || first == '-');
            Ok(if is_number { Value::Number(word) } else { Value::Word(word) })
        }
    }

    /// With its colon, which a map may go without.
    fn key(&mut self) -> Result<String, Error> {
        let key = if self.tokens.take('[') {
            let name = self.name()?;
            self.tokens.sign(']')?;
            format!("[{name}]")
        } else {
            self.name()?
        };
        if self.tokens.peek() != Some('{') {
            self.tokens.sign(':')?;
        }
        Ok(key)
    }
}

/// The field's type decides on the quotes. Confluent leaves them out even for bytes; we do where the text can be read again.
pub(super) fn default(kind: &FieldType, text: &str) -> Value {
    match kind {
        _ if text.is_empty() || !text.chars().all(in_word) => Value::Text(text.to_owned()),
        FieldType::Scalar(Type::String) => Value::Text(text.to_owned()),
        FieldType::Scalar(Type::Bool) | FieldType::Named(_) | FieldType::Map(..) => {
            Value::Word(text.to_owned())
        }
        FieldType::Scalar(_) => Value::Number(text.to_owned()),
    }
}

fn distinct<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), Error> {
    let mut seen = HashSet::new();
    match names.find(|name| !seen.insert(*name)) {
        Some(name) => Err(Error::Invalid(format!("{name} is declared twice"))),
        None => Ok(()),
    }
}
