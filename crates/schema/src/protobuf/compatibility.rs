//! What breaks between two files, by Confluent's rules. Messages are paired by name, fields by number and oneofs by name.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};

use super::Schema;
use super::model::{Declarations, Field, FieldType, Message, label_name};
use super::names::{Names, Scope};
use crate::limits::Steps;
use crate::{Error, Incompatibility};

/// The verdict is long clear by then.
const FINDINGS_MAX: usize = 100;

pub(super) fn compare(
    reader: &Schema,
    writer: &Schema,
    steps: &mut Steps,
) -> Result<Vec<Incompatibility>, Error> {
    let (waiting, seen, found) = Default::default();
    let mut comparison = Comparison { reader: &reader.names, writer: &writer.names, waiting, seen, found };
    if reader.file.package != writer.file.package {
        let [reader, writer] = [reader, writer].map(|schema| match &*schema.file.package {
            "" => "no package".to_owned(),
            name => format!("the package {name}"),
        });
        comparison.report(String::new(), format!("the reader has {reader}, and the writer {writer}"));
    }
    let packages = Pair { reader: reader.package, writer: writer.package };
    comparison.declarations(packages, &reader.file.declarations, &writer.file.declarations);
    while let Some(pair) = comparison.waiting.pop_front() {
        if let (Some(read), Some(written)) =
            (reader.names[pair.reader].message(), writer.names[pair.writer].message())
        {
            // A type is looked for in each scope around its field.
            let depth = reader.names[pair.reader].depth.max(writer.names[pair.writer].depth);
            steps.take((size(&read.message) + size(&written.message)) * depth)?;
            comparison.fields(pair, &read.message, &written.message);
            comparison.declarations(pair, &read.message.declarations, &written.message.declarations);
        }
    }
    Ok(comparison.found)
}

fn size(message: &Message) -> usize {
    message.declarations.messages.len()
        + message.all_members().map(|(_, it)| 1 + it.fields.len()).sum::<usize>()
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    reader: Scope,
    writer: Scope,
}

/// Messages wait in a queue, since a chain of them can be longer than a stack is deep.
struct Comparison<'a> {
    reader: &'a Names,
    writer: &'a Names,
    waiting: VecDeque<Pair>,
    seen: HashSet<Pair>,
    found: Vec<Incompatibility>,
}

impl Comparison<'_> {
    fn report(&mut self, path: String, reason: String) {
        if self.found.len() < FINDINGS_MAX {
            self.found.push(Incompatibility { path, reason });
        }
    }

    fn report_at(&mut self, pair: Pair, name: &str, reason: String) {
        self.report(format!("{}.{name}", self.reader[pair.reader].local_name()), reason);
    }

    fn queue(&mut self, pair: Pair) {
        if self.seen.insert(pair) {
            self.waiting.push_back(pair);
        }
    }

    fn declarations(&mut self, pair: Pair, reader: &Declarations, writer: &Declarations) {
        let known: HashSet<_> = reader.messages.iter().map(|message| &message.name).collect();
        for message in &writer.messages {
            let written = self.writer.inside(pair.writer, &message.name);
            if known.contains(&message.name) {
                self.queue(Pair { reader: self.reader.inside(pair.reader, &message.name), writer: written });
            } else if self.writer[written].message().is_none_or(|written| written.entry.is_none()) {
                let path = self.writer[written].local_name().to_owned();
                self.report(path, "the writer has this message, and the reader does not".to_owned());
            }
        }
    }

    fn fields(&mut self, pair: Pair, reader: &Message, writer: &Message) {
        let (read, mut written) = (by_number(&reader.members.fields), by_number(&writer.members.fields));
        self.oneofs(pair, reader, writer, &mut written);
        for (number, field) in &written {
            if let Some(read) = read.get(number) {
                self.field(pair, read, field);
            } else if field.label == Some(Label::Required) {
                let reason = format!("the writer requires field {number}, and the reader does not have it");
                self.report_at(pair, &field.name, reason);
            }
        }
        for (number, field) in &read {
            if field.label == Some(Label::Required) && !written.contains_key(number) {
                let reason = format!("the reader requires field {number}, and the writer may leave it out");
                self.report_at(pair, &field.name, reason);
            }
        }
    }

    /// Takes the fields that moved into a oneof out of `written`: Confluent does not compare their types.
    fn oneofs(
        &mut self,
        pair: Pair,
        reader: &Message,
        writer: &Message,
        written: &mut BTreeMap<i32, &Field>,
    ) {
        let exclusive = by_number(writer.oneofs.iter().flat_map(|oneof| &oneof.members.fields));
        let mut namesakes: HashMap<_, _> = writer.oneofs.iter().map(|oneof| (&oneof.name, oneof)).collect();
        for oneof in &reader.oneofs {
            let (moved, others): (Vec<_>, Vec<_>) =
                oneof.members.fields.iter().partition(|field| written.remove(&field.number).is_some());
            let old = others.into_iter().find(|field| exclusive.contains_key(&field.number));
            if let (Some(first), Some(second)) = (moved.first(), moved.get(1).copied().or(old)) {
                let reason = format!(
                    "the writer may set both {} and {}, and the reader's oneof keeps only one of them",
                    first.name, second.name
                );
                self.report_at(pair, &oneof.name, reason);
            }
            let Some(namesake) = namesakes.remove(&oneof.name) else { continue };
            let read = by_number(&oneof.members.fields);
            for (number, field) in by_number(&namesake.members.fields) {
                if let Some(read) = read.get(&number) {
                    self.field(pair, read, field);
                } else {
                    let name = &oneof.name;
                    let reason =
                        format!("the writer's oneof {name} has field {number}, and the reader's does not");
                    self.report_at(pair, &field.name, reason);
                }
            }
        }
    }

    fn field(&mut self, pair: Pair, reader: &Field, writer: &Field) {
        let read = Shape::of(self.reader, pair.reader, &reader.kind);
        let written = Shape::of(self.writer, pair.writer, &writer.kind);
        let (read_as, written_as) = if read.key != written.key || !self.fits(read.item, written.item) {
            (reader.kind.to_string(), writer.kind.to_string())
        } else if let (Some(read_label), Some(written_label)) = (reader.label, writer.label)
            && read_label != written_label
            && read.key.is_none()
            && matches!(read.item, Item::Scalar(encoding) if encoding != Type::Bytes)
        {
            let labelled = |label, field: &Field| format!("{} {}", label_name(label), field.kind);
            (labelled(read_label, reader), labelled(written_label, writer))
        } else {
            return;
        };
        let number = reader.number;
        let reason = if read_as == written_as {
            format!(
                "field {number} is {read_as} in both, but that names another type in the reader than in the writer"
            )
        } else {
            format!(
                "the writer writes field {number} as {written_as}, which the reader cannot read as {read_as}"
            )
        };
        self.report_at(pair, &reader.name, reason);
    }

    fn fits(&mut self, reader: Item<'_>, writer: Item<'_>) -> bool {
        match (reader, writer) {
            (Item::Scalar(reader), Item::Scalar(writer)) => reader == writer,
            (Item::Message(_, Some(reader)), Item::Message(_, Some(writer))) => {
                let same = self.reader[reader].local_name() == self.writer[writer].local_name();
                if same {
                    self.queue(Pair { reader, writer });
                }
                same
            }
            (Item::Message(reader, _), Item::Message(writer, _)) => reader == writer,
            (Item::Scalar(_), Item::Message(..)) | (Item::Message(..), Item::Scalar(_)) => false,
        }
    }
}

fn by_number<'a>(fields: impl IntoIterator<Item = &'a Field>) -> BTreeMap<i32, &'a Field> {
    fields.into_iter().map(|field| (field.number, field)).collect()
}

/// What of a field's type shows in a record.
struct Shape<'a> {
    /// The encoding of the keys, for a map.
    key: Option<Type>,
    item: Item<'a>,
}

#[derive(Clone, Copy)]
enum Item<'a> {
    /// By its [`encoding`].
    Scalar(Type),
    /// Its name as written, and its declaration if there is one.
    Message(&'a str, Option<Scope>),
}

impl<'a> Shape<'a> {
    fn of(names: &'a Names, scope: Scope, kind: &'a FieldType) -> Self {
        let item = Item::of(names, scope, kind);
        if let Item::Message(_, Some(found)) = item
            && let Some((key, value)) = names[found].message().and_then(|found| found.entry.as_ref())
        {
            return Self { key: Some(encoding(*key)), item: Item::of(names, found, value) };
        }
        Self { key: if let FieldType::Map(key, _) = kind { Some(encoding(*key)) } else { None }, item }
    }
}

impl<'a> Item<'a> {
    fn of(names: &Names, scope: Scope, kind: &'a FieldType) -> Self {
        match kind {
            FieldType::Scalar(kind) => Self::Scalar(encoding(*kind)),
            FieldType::Map(_, value) => Self::of(names, scope, value),
            FieldType::Named(name) => match names.find_type(scope, name) {
                Some(found) if names[found].message().is_none() => Self::Scalar(encoding(Type::Enum)),
                found => Self::Message(name, found),
            },
        }
    }
}

/// One type for all that can read each other.
fn encoding(kind: Type) -> Type {
    match kind {
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => Type::Int64,
        Type::Sint32 | Type::Sint64 => Type::Sint64,
        Type::Fixed32 | Type::Sfixed32 => Type::Fixed32,
        Type::Fixed64 | Type::Sfixed64 => Type::Fixed64,
        Type::String | Type::Bytes => Type::Bytes,
        Type::Float | Type::Double | Type::Message | Type::Group => kind,
    }
}
