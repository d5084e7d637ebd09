//! One spelling for files that mean the same. Messages keep their order, since records name them by index.

use std::collections::{BTreeMap, HashSet};
use std::mem::take;
use std::sync::Arc;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::model::{
    Declarations, Enum, Extend, Extensions, Field, FieldType, File, Members, Message, Setting, Span, Syntax,
    Value, grouped,
};
use super::names::{Names, Scope};
use crate::Error;

/// Also says which type is the first that nothing declares. Such types stay as they are written.
pub(super) fn normalize(file: &File, names: &Names, package: Scope) -> (File, Result<(), Error>) {
    let is_proto3 = file.syntax == Some(Syntax::Proto3);
    let (mut file, mut normalizer) = (file.clone(), Normalizer { names, is_proto3, verdict: Ok(()) });
    file.syntax = file.syntax.filter(|syntax| *syntax == Syntax::Proto3);
    for imports in [&mut file.imports, &mut file.public_imports] {
        imports.sort();
        imports.dedup();
    }
    normalizer.options(package, &mut file.options);
    normalizer.declarations(package, &mut file.declarations);
    for service in &mut file.services {
        normalizer.options(package, &mut service.options);
        for method in &mut service.methods {
            normalizer.qualify(package, &mut method.request.message, &method.name);
            normalizer.qualify(package, &mut method.response.message, &method.name);
            normalizer.options(package, &mut method.options);
        }
    }
    (file, normalizer.verdict)
}

struct Normalizer<'a> {
    names: &'a Names,
    is_proto3: bool,
    verdict: Result<(), Error>,
}

impl Normalizer<'_> {
    fn qualify(&mut self, scope: Scope, name: &mut String, user: &str) -> Option<Scope> {
        let found = self.names.find_type(scope, name);
        match found {
            Some(found) => *name = self.names[found].absolute_name(),
            None if self.verdict.is_ok() => {
                let place = format!("{}.{user}", self.names[scope].full_name);
                self.verdict = Err(Error::Invalid(format!(
                    "{}: neither the schema nor its references declare the type {name}",
                    place.trim_start_matches('.')
                )));
            }
            None => {}
        }
        found
    }

    fn declarations(&mut self, scope: Scope, Declarations { messages, enums, extends }: &mut Declarations) {
        messages.retain(|message| message.map_entry().is_none());
        for message in messages {
            self.message(self.names.inside(scope, &message.name), Arc::make_mut(message));
        }
        for kind in enums {
            self.enumeration(self.names.inside(scope, &kind.name), Arc::make_mut(kind));
        }
        extends.retain(|extend| !extend.fields.is_empty());
        for extend in extends.iter_mut() {
            self.qualify(scope, &mut extend.message, "extend");
        }
        for (message, fields) in
            grouped(take(extends).into_iter().map(|extend| (extend.message, extend.fields)))
        {
            let mut fields = fields.concat();
            self.fields(scope, &mut fields);
            extends.push(Extend { message, fields });
        }
    }

    fn message(&mut self, scope: Scope, message: &mut Message) {
        reserved(&mut message.reserved);
        self.options(scope, &mut message.options);
        self.members(scope, &mut message.members);
        message.oneofs.retain(|oneof| !oneof.members.fields.is_empty() || !oneof.members.groups.is_empty());
        for oneof in &mut message.oneofs {
            self.options(scope, &mut oneof.options);
            self.members(scope, &mut oneof.members);
        }
        message.oneofs.sort_by_key(|oneof| {
            oneof.members.fields.first().map_or_else(|| oneof.members.groups[0].number, |it| it.number)
        });
        for Extensions { spans, mut options } in take(&mut message.extensions) {
            self.options(scope, &mut options);
            let each = spans
                .into_iter()
                .map(|span| Extensions { spans: vec![shortest(span)], options: options.clone() });
            message.extensions.extend(each);
        }
        message.extensions.sort_by(|a, b| a.spans.cmp(&b.spans));
        self.declarations(scope, &mut message.declarations);
    }

    fn members(&mut self, scope: Scope, members: &mut Members) {
        self.fields(scope, &mut members.fields);
        members.groups.sort_by_key(|group| group.number);
        for group in &mut members.groups {
            self.message(self.names.inside(scope, &group.body.name), Arc::make_mut(&mut group.body));
        }
    }

    fn fields(&mut self, scope: Scope, fields: &mut [Field]) {
        fields.sort_by_key(|field| field.number);
        for field in fields {
            if let FieldType::Named(name) = &mut field.kind
                && let Some(found) = self.qualify(scope, name, &field.name)
                && let Some((key, value)) = self.names[found].message().and_then(|found| found.entry.clone())
            {
                (field.label, field.kind) = (None, FieldType::Map(key, value.into()));
            }
            // Confluent does not mind if the type of a map's values is unknown.
            if let FieldType::Map(_, value) = &mut field.kind
                && let FieldType::Named(name) = &mut **value
                && let Some(found) = self.names.find_type(scope, name)
            {
                *name = self.names[found].absolute_name();
            }
            // The canonical text has these without quotes, which protoc refuses.
            if matches!(field.kind, FieldType::Scalar(Type::Bytes))
                && let Some(default) = field.options.iter_mut().find(|it| !it.custom && it.name == "default")
                && let Value::Number(text) = &mut default.value
            {
                default.value = Value::Text(take(text));
            }
            self.options(scope, &mut field.options);
        }
    }

    fn enumeration(&self, scope: Scope, kind: &mut Enum) {
        reserved(&mut kind.reserved);
        self.options(scope, &mut kind.options);
        kind.constants.sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
        if self.is_proto3 {
            // It demands 0 first, even before negative numbers.
            kind.constants.sort_by_key(|constant| constant.number != 0);
        }
        for constant in &mut kind.constants {
            self.options(scope, &mut constant.options);
        }
    }

    /// Sorts them. Those that are declared get their full names, and become one unless they are repeated.
    fn options(&self, scope: Scope, options: &mut Vec<Setting>) {
        let mut single = Vec::new();
        for option in take(options) {
            let found = option.custom.then(|| self.names.find_extension(scope, &option.name)).flatten();
            let Some(node) = found.map(|found| &self.names[found]) else {
                options.push(option);
                continue;
            };
            let (name, value) = (node.full_name.clone(), option.value.without_path());
            if node.extension.as_ref().is_some_and(|extension| extension.1.label == Some(Label::Repeated)) {
                options.push(Setting { name, custom: true, value });
            } else {
                single.push((name, value));
            }
        }
        let single = grouped(single).into_iter();
        options.extend(single.map(|(name, values)| Setting { name, custom: true, value: merged(values) }));
        options.sort_by(|a, b| a.name.cmp(&b.name));
        for option in options {
            self.value(scope, &mut option.value);
            if option.custom
                && let Some(declared) = self.extension(scope, &option.name)
            {
                self.join(declared, &mut option.value);
            }
        }
    }

    /// The field, and the scope that declares it.
    fn extension(&self, scope: Scope, name: &str) -> Option<(Scope, &Field)> {
        let node = &self.names[self.names.find_extension(scope, name)?];
        Some((node.parent?, &node.extension.as_ref()?.1))
    }

    /// Merging `(a).b.c = 1` and `(a).b.d = 2` has made a list of `b`. Unless that field is repeated, its items are parts of one message.
    fn join(&self, (scope, field): (Scope, &Field), value: &mut Value) {
        let FieldType::Named(name) = &field.kind else { return };
        let Some(kind) = self.names.find_type(scope, name) else { return };
        if let Value::List(parts) = value
            && field.label != Some(Label::Repeated)
            && parts.iter().all(|part| matches!(part, Value::Map(_)))
        {
            *value = merged(take(parts));
            self.value(scope, value);
        }
        let Value::Map(entries) = value else { return };
        for (key, value) in entries.iter_mut().filter(|(_, value)| value.as_str().is_none()) {
            let declared = match key.strip_prefix('[') {
                Some(name) => self.extension(scope, name.trim_end_matches(']')),
                None => self.names[kind].message().and_then(|it| it.field(key)).map(|field| (kind, field)),
            };
            if let Some(declared) = declared {
                self.join(declared, value);
            }
        }
    }

    fn value(&self, scope: Scope, value: &mut Value) {
        match value {
            Value::Text(_) | Value::Word(_) => {}
            Value::Number(text) => *text = number(text).unwrap_or_else(|| take(text)),
            Value::Path(next) => self.value(scope, &mut next.value),
            Value::List(items) => items.iter_mut().for_each(|item| self.inner_value(scope, item)),
            Value::Map(entries) => {
                let mut sorted = BTreeMap::new();
                for (key, mut value) in
                    take(entries).into_iter().filter(|(_, value)| !value.items().is_empty())
                {
                    let name = key.strip_prefix('[').and_then(|key| key.strip_suffix(']'));
                    let found = name.and_then(|name| self.names.find_extension(scope, name));
                    self.inner_value(scope, &mut value);
                    sorted
                        .entry(found.map_or(key, |found| format!("[{}]", self.names[found].full_name)))
                        .or_insert(value);
                }
                entries.extend(sorted);
            }
        }
    }

    /// Within another value, a list of one is that one.
    fn inner_value(&self, scope: Scope, value: &mut Value) {
        self.value(scope, value);
        if let Value::List(items) = value
            && items.len() == 1
        {
            *value = items.remove(0);
        }
    }
}

/// Maps add up; anything else replaces what came before it.
fn merged(values: Vec<Value>) -> Value {
    let (mut entries, mut other) = (Vec::new(), None);
    for value in values {
        if let Value::Map(more) = value {
            entries.extend(more);
            other = None;
        } else {
            entries.clear();
            other = Some(value);
        }
    }
    other.unwrap_or_else(|| {
        Value::gather(entries, |items| {
            let mut seen = HashSet::new();
            items.retain(|item| seen.insert(item.clone()));
        })
    })
}

fn reserved(statements: &mut Vec<Vec<Span>>) {
    *statements = take(statements).into_iter().flatten().map(|span| vec![shortest(span)]).collect();
    statements.sort();
}

fn shortest(span: Span) -> Span {
    if let Span::Numbers(first, Some(last)) = span { Span::between(first, last) } else { span }
}

/// The sign, digits and radix of what is written as an integer.
fn integer_parts(text: &str) -> Option<(i128, &str, u32)> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        Some(digits) => Some((sign, digits, 16)),
        None if !digits.bytes().all(|digit| digit.is_ascii_digit()) => None,
        None => Some((sign, digits, if digits.starts_with('0') { 8 } else { 10 })),
    }
}

pub(super) fn integer(text: &str) -> Option<i128> {
    let (sign, digits, radix) = integer_parts(text)?;
    i128::from_str_radix(digits, radix).ok()?.checked_mul(sign)
}

/// In decimal digits, with at most three after the point, as Java formats numbers.
fn number(text: &str) -> Option<String> {
    if integer_parts(text).is_some() {
        return integer(text).map(|number| number.to_string());
    }
    let double =
        text.trim_end_matches(['f', 'F', 'd', 'D']).parse().ok().filter(|it: &f64| it.is_finite())?;
    // Java takes a float where that has the same digits.
    let float = double as f32;
    let number = if float.to_string() == double.to_string() { f64::from(float) } else { double };
    let text = number.to_string();
    Some(match text.split_once('.') {
        Some((_, fraction)) if fraction.len() > 3 => {
            format!("{number:.3}").trim_end_matches('0').trim_end_matches('.').to_owned()
        }
        _ => text,
    })
}
