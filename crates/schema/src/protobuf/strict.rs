//! The numbers, names and types that protoc refuses and registries take. Custom options are not checked, since their files are often not
//! registered.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::sync::Arc;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::model::{
    Declarations, Enum, Extend, Field, FieldType, File, Group, Message, NUMBER_MAX, Span, Syntax, camel_case,
};
use super::names::{Declared, Names, Scope};
use super::to_descriptor::entry_name;
use crate::Error;
use crate::fault::{Fault, Short};

type Verdict = Result<(), Fault>;

/// `others` are its references and the built-in files, by name.
pub(super) fn check(file: &File, others: &[(String, Arc<File>)]) -> Result<(), Error> {
    let mut names = Names::new();
    for other in visible(file, others) {
        names.add(other)?;
    }
    let package = names.add(file)?;
    let mut checker = Checker {
        names: &names,
        is_proto3: file.syntax == Some(Syntax::Proto3),
        declared: HashSet::new(),
        numbers: HashMap::new(),
    };
    Ok(checker.file(package, file)?)
}

/// The files that it imports, and those that they pass on. An import of an unknown name may stand for any of them.
fn visible<'a>(file: &'a File, others: &'a [(String, Arc<File>)]) -> Vec<&'a File> {
    let mut wanted: Vec<_> = file.imports.iter().chain(&file.public_imports).collect();
    let (mut seen, mut found) = (HashSet::new(), Vec::new());
    while let Some(name) = wanted.pop() {
        match others.iter().find(|(known, _)| known == name) {
            None => return others.iter().map(|(_, other)| &**other).collect(),
            Some((_, other)) if seen.insert(name) => {
                wanted.extend(&other.public_imports);
                found.push(&**other);
            }
            Some(_) => {}
        }
    }
    found
}

struct Checker<'a> {
    names: &'a Names,
    is_proto3: bool,
    declared: HashSet<(Scope, String)>,
    /// The name that has a number in a message or enum.
    numbers: HashMap<(Scope, i32), String>,
}

impl Checker<'_> {
    fn file(&mut self, package: Scope, file: &File) -> Verdict {
        let is_valid = file.package.is_empty() || file.package.split('.').all(is_identifier);
        require(is_valid, format_args!("{} is no valid name of a package", file.package))?;
        let mut seen = HashSet::new();
        for name in file.imports.iter().chain(&file.public_imports) {
            require(seen.insert(name), format_args!("{} is imported twice", Short(name)))?;
        }
        self.declarations(package, &file.declarations)?;
        for service in &file.services {
            self.declare(package, &service.name)?;
            let mut seen = HashSet::new();
            for method in &service.methods {
                let within = |fault: Fault| fault.in_field(&method.name).in_field(&service.name);
                require(is_identifier(&method.name), NO_NAME).map_err(within)?;
                require(seen.insert(&method.name), TWICE).map_err(within)?;
                for payload in [&method.request, &method.response] {
                    self.find_message(package, &payload.message).map_err(within)?;
                }
            }
        }
        Ok(())
    }

    fn declarations(&mut self, scope: Scope, declarations: &Declarations) -> Verdict {
        for message in &declarations.messages {
            self.message(scope, message)?;
        }
        for kind in &declarations.enums {
            self.declare(scope, &kind.name)?;
            self.enumeration(scope, kind).map_err(|fault| fault.in_field(&kind.name))?;
        }
        declarations.extends.iter().try_for_each(|extend| self.extend(scope, extend))
    }

    fn message(&mut self, outer: Scope, message: &Message) -> Verdict {
        self.declare(outer, &message.name)?;
        let (scope, within) =
            (self.names.inside(outer, &message.name), |it: Fault| it.in_field(&message.name));
        self.members(scope, message).map_err(within)?;
        for group in message.all_members().flat_map(|(_, members)| &members.groups) {
            require(!self.is_proto3, "proto3 has no groups").map_err(within)?;
            self.message(scope, &group.body).map_err(within)?;
        }
        self.declarations(scope, &message.declarations).map_err(within)
    }

    fn members(&mut self, scope: Scope, message: &Message) -> Verdict {
        require(!self.is_proto3 || message.extensions.is_empty(), "proto3 has no ranges of extensions")?;
        let extensions = message.extensions.iter().flat_map(|it| &it.spans);
        let reserved = Reserved::new(message.reserved.iter().flatten().chain(extensions), 1)?;
        for oneof in &message.oneofs {
            self.declare(scope, &oneof.name)?;
            let size = oneof.members.fields.len() + oneof.members.groups.len();
            require(size > 0, format_args!("the oneof {} has no field", oneof.name))?;
        }
        let mut json_names = HashMap::new();
        for (oneof, members) in message.all_members() {
            for field in members.fields.iter().cloned().chain(members.groups.iter().map(Group::field)) {
                let within = |fault: Fault| fault.in_field(&field.name);
                self.declare(scope, &field.name)?;
                self.field(scope, scope, &field).map_err(within)?;
                reserved.check(&field.name, field.number).map_err(within)?;
                if matches!(field.kind, FieldType::Map(..)) {
                    require(oneof.is_none(), "a oneof cannot have a map").map_err(within)?;
                    self.declare(scope, &entry_name(&field))?;
                }
                // The derived names must differ, and so must those in force. In proto2 only chosen ones count.
                let derived = self.is_proto3.then(|| camel_case(&field.name));
                let in_force = field.option("json_name").map(str::to_owned).or_else(|| derived.clone());
                for key in [derived, in_force].into_iter().enumerate().filter(|(_, name)| name.is_some()) {
                    if let Some(other) = json_names.insert(key, field.name.clone()) {
                        return Err(within(Fault::invalid(format!(
                            "in JSON it has the same name as {other}"
                        ))));
                    }
                }
            }
        }
        Ok(())
    }

    fn extend(&mut self, scope: Scope, extend: &Extend) -> Verdict {
        let (owner, message) = self.find_message(scope, &extend.message)?;
        let is_options = self.names[owner].full_name.starts_with("google.protobuf.");
        require(!self.is_proto3 || is_options, "proto3 may extend only options")?;
        let ranges = Reserved::new(message.extensions.iter().flat_map(|it| &it.spans), 1)?;
        for field in &extend.fields {
            let within = |fault: Fault| fault.in_field(&field.name);
            self.declare(scope, &field.name)?;
            self.field(scope, owner, field).map_err(within)?;
            require(
                ranges.has(field.number),
                format_args!("{} has no extension number {}", extend.message, field.number),
            )
            .map_err(within)?;
            let is_allowed =
                field.label != Some(Label::Required) && !matches!(field.kind, FieldType::Map(..));
            require(is_allowed, "an extension cannot be required, or a map").map_err(within)?;
        }
        Ok(())
    }

    /// It is declared in `scope`, and a field of `owner`.
    fn field(&mut self, scope: Scope, owner: Scope, field: &Field) -> Verdict {
        let number = field.number;
        require(
            matches!(number, 1..19_000 | 20_000..=NUMBER_MAX),
            format_args!("its number is {number}, and must be 1 to 18999 or 20000 to {NUMBER_MAX}"),
        )?;
        self.number(owner, &field.name, number)?;
        let is_map = matches!(field.kind, FieldType::Map(..));
        let (kind, constants) = self.resolve(scope, &field.kind)?;
        let is_repeated = field.label == Some(Label::Repeated);
        let is_packable = is_repeated && !matches!(kind, Type::String | Type::Bytes | Type::Message);
        require(
            is_packable || field.option("packed") != Some("true"),
            "only repeated numbers can be packed",
        )?;
        let Some(default) = field.option("default") else { return Ok(()) };
        require(!self.is_proto3, "proto3 has no defaults")?;
        let fits = constants
            .map_or_else(|| is_literal(kind, default), |it| it.constants.iter().any(|it| it.name == default));
        require(
            fits && !is_repeated && !is_map,
            format_args!("it cannot have the default {}", Short(default)),
        )
    }

    /// For a map, the type of its values.
    fn resolve(&self, scope: Scope, kind: &FieldType) -> Result<(Type, Option<&Enum>), Fault> {
        match kind {
            FieldType::Scalar(kind) => Ok((*kind, None)),
            FieldType::Map(_, values) => self.resolve(scope, values),
            FieldType::Named(name) => match &self.names[self.find(scope, name)?].declared {
                Some(Declared::Enum(kind)) => Ok((Type::Enum, Some(kind))),
                Some(Declared::Message(_)) | None => Ok((Type::Message, None)),
            },
        }
    }

    fn enumeration(&mut self, outer: Scope, kind: &Enum) -> Verdict {
        let first = kind.constants.first().ok_or_else(|| Fault::invalid("an enum needs a value"))?;
        require(!self.is_proto3 || first.number == 0, "in proto3 the first value must be 0")?;
        let reserved = Reserved::new(kind.reserved.iter().flatten(), i32::MIN)?;
        let allows_alias =
            kind.options.iter().any(|it| it.name == "allow_alias" && it.value.as_str() == Some("true"));
        let (scope, mut has_alias, mut generated) =
            (self.names.inside(outer, &kind.name), false, HashMap::new());
        for constant in &kind.constants {
            let within = |fault: Fault| fault.in_field(&constant.name);
            // The values of an enum are its siblings, as in C++.
            self.declare(outer, &constant.name)?;
            reserved.check(&constant.name, constant.number).map_err(within)?;
            match self.number(scope, &constant.name, constant.number) {
                Err(_) if allows_alias => has_alias = true,
                verdict => verdict.map_err(within)?,
            }
            let other = *generated.entry(words(&kind.name, &constant.name)).or_insert(constant);
            require(
                !self.is_proto3 || other.number == constant.number,
                format_args!("it differs from {} only in case or by the enum's name", other.name),
            )
            .map_err(within)?;
        }
        require(has_alias == allows_alias, "it has allow_alias, but no two values with one number")
    }

    fn declare(&mut self, scope: Scope, name: &str) -> Verdict {
        require(is_identifier(name), NO_NAME)
            .and_then(|()| require(self.declared.insert((scope, name.to_owned())), TWICE))
            .map_err(|fault| fault.in_field(name))
    }

    fn number(&mut self, owner: Scope, name: &str, number: i32) -> Verdict {
        let other = self.numbers.insert((owner, number), name.to_owned());
        other.map_or(Ok(()), |other| Err(Fault::invalid(format!("{other} has the number {number} too"))))
    }

    fn find(&self, scope: Scope, name: &str) -> Result<Scope, Fault> {
        let found = self.names.find_type(scope, name);
        found.ok_or_else(|| {
            Fault::invalid(format!("neither the schema nor its imports declare the type {name}"))
        })
    }

    fn find_message(&self, scope: Scope, name: &str) -> Result<(Scope, Arc<Message>), Fault> {
        let found = self.find(scope, name)?;
        let declared =
            self.names[found].message().ok_or_else(|| Fault::invalid(format!("{name} is no message")))?;
        Ok((found, Arc::clone(&declared.message)))
    }
}

const NO_NAME: &str = "a name has only letters, digits and underscores, and no digit first";
const TWICE: &str = "this name is declared twice in its scope";

#[derive(Default)]
struct Reserved<'a> {
    names: HashSet<&'a str>,
    /// The first and last numbers, sorted.
    ranges: Vec<(i32, i32)>,
}

impl<'a> Reserved<'a> {
    fn new(spans: impl Iterator<Item = &'a Span>, number_min: i32) -> Result<Self, Fault> {
        let mut reserved = Self::default();
        for span in spans {
            match span {
                Span::Name(name) => {
                    require(reserved.names.insert(name), format_args!("{} is reserved twice", Short(name)))?
                }
                Span::Numbers(first, last) => {
                    let last = last.unwrap_or(*first);
                    require(
                        (number_min..=last).contains(first),
                        format_args!("{first} to {last} is no valid range"),
                    )?;
                    reserved.ranges.push((*first, last));
                }
            }
        }
        reserved.ranges.sort_unstable();
        for pair in reserved.ranges.windows(2) {
            require(pair[0].1 < pair[1].0, format_args!("the number {} is reserved twice", pair[1].0))?;
        }
        Ok(reserved)
    }

    fn has(&self, number: i32) -> bool {
        let index = self.ranges.partition_point(|(_, last)| *last < number);
        self.ranges.get(index).is_some_and(|(first, _)| *first <= number)
    }

    fn check(&self, name: &str, number: i32) -> Verdict {
        require(!self.names.contains(name), "this name is reserved")?;
        require(!self.has(number), format_args!("the number {number} is reserved"))
    }
}

fn require(holds: bool, otherwise: impl Display) -> Verdict {
    if holds { Ok(()) } else { Err(Fault::invalid(otherwise)) }
}

fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// What generated code keeps of an enum's value: `COLOR_DARK_RED` of `Color` is `darkRed`.
fn words(kind: &str, constant: &str) -> String {
    let (prefix, name) = (kind.replace('_', "").to_lowercase(), constant.to_lowercase());
    let rest =
        prefix.chars().try_fold(&*name, |rest, letter| rest.trim_start_matches('_').strip_prefix(letter));
    camel_case(rest.filter(|rest| rest.contains(|it| it != '_')).unwrap_or(&name).trim_start_matches('_'))
}

fn is_literal(kind: Type, text: &str) -> bool {
    let integer = super::normalize::integer(text);
    match kind {
        Type::String | Type::Bytes => true,
        Type::Bool => matches!(text, "true" | "false"),
        Type::Float | Type::Double => integer.is_some() || text.parse::<f64>().is_ok(),
        Type::Int32 | Type::Sint32 | Type::Sfixed32 => integer.is_some_and(|it| i32::try_from(it).is_ok()),
        Type::Int64 | Type::Sint64 | Type::Sfixed64 => integer.is_some_and(|it| i64::try_from(it).is_ok()),
        Type::Uint32 | Type::Fixed32 => integer.is_some_and(|it| u32::try_from(it).is_ok()),
        Type::Uint64 | Type::Fixed64 => integer.is_some_and(|it| u64::try_from(it).is_ok()),
        Type::Enum | Type::Message | Type::Group => false,
    }
}
