//! Which record field is stored in which column. The table keeps this mapping as JSON in a property.
//!
//! The columns of each version of a record type are chosen once and stored, so the version keeps them
//! whichever schemas appear later. `verify` depends on this.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Not;

use ottla_schema::typed;
use serde::{Deserialize, Serialize};

use super::replacement::Former;
use super::shape::Shape;
use super::{Answers, ColumnError, identity, sql_name};

/// The parent of top-level columns.
pub(super) const TOP_LEVEL: i32 = -1;
/// Limits the bindings, which also grow when fields are renamed.
const BINDINGS_MAX: usize = 4000;
/// Limits the approximate size of the stored versions.
const VERSIONS_BYTES_MAX: usize = 512 << 10;

/// Unknown fields are rejected, because this version would remove them with its next commit.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mapping {
    /// The original ids of the `kafka_*` columns, by their original names.
    pub fixed: BTreeMap<String, i32>,
    /// The id of the column for values without a schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plain: Option<i32>,
    /// Bindings are only appended, because versions refer to them by index.
    pub fields: Vec<Binding>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<Version>,
    /// The columns that were replaced, the earliest first. Ottla 0.1.4 pauses at these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former: Vec<Former>,
    /// The sequence number of the last snapshot that has rewritten all data files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewritten_at: Option<i64>,
    /// The columns that several fields of one version share. Ottla 0.1.4 pauses at these too.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub respelled: BTreeSet<i32>,
    /// The columns that store a field of the class `json` as plain text. Ottla 0.1.4 pauses at these too.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unquoted: BTreeSet<i32>,
}

/// A version of a record type, as it is stored in one struct.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Version {
    pub parent: i32,
    pub record: String,
    pub fields: Vec<Slot>,
    /// Whether the fields are the branches of a union. Ottla 0.1.4 does not store this.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_union: bool,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Slot {
    /// The index of the field's binding.
    Bound(usize),
    /// The name of a field that got no column because of a limit.
    Unstored(String),
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Binding {
    /// The column's id. If the schema lacks it, a user has dropped the column, and the field is not stored.
    pub id: i32,
    /// The id of the struct that contains the column.
    pub parent: i32,
    pub source: Source,
    /// A user dropped the column and added it again, so older rows have no values in it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub restored: bool,
    /// Ottla 0.1.4 removes this, which only causes warnings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relation: Option<Relation>,
}

/// What was decided about a field that resembles another one.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Relation {
    /// It is the Protobuf field for which its column was created.
    Same,
    /// It has its own column on purpose.
    Distinct,
}

/// A record field, as its schema declares it.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Source {
    name: String,
    pub class: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    aliases: Vec<String>,
    /// A Protobuf field number with its message, such as `shop.Order#3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    number: Option<String>,
}

impl Source {
    pub fn new(record: &str, field: &typed::Field) -> Source {
        Source {
            name: field.name.clone(),
            class: Shape::of(&field.kind).class(),
            aliases: field.aliases.clone(),
            number: field.number.map(|number| format!("{record}#{number}")),
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn has_number(&self) -> bool {
        self.number.is_some()
    }

    /// Its name and its former names, as columns would have them.
    pub fn sql_names(&self) -> impl Iterator<Item = String> {
        [self.name()].into_iter().chain(self.former_names()).map(sql_name)
    }

    /// Whether it may have any value, also as the element of a list or the value of a map.
    pub fn is_json(&self) -> bool {
        self.class.trim_end_matches('>').ends_with("json")
    }

    /// What identifies the field within its record type.
    pub fn key(&self) -> &str {
        self.number.as_deref().unwrap_or(&self.name)
    }

    pub fn without_aliases(&self, is_removed: impl Fn(&str) -> bool) -> Source {
        let mut source = self.clone();
        source.aliases.retain(|alias| !is_removed(alias));
        source
    }

    pub fn former_names(&self) -> impl Iterator<Item = &str> {
        self.aliases.iter().map(String::as_str).filter(move |alias| *alias != self.name)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number.as_ref().and_then(|number| number.rsplit_once('#')) {
            Some((message, number)) => write!(out, "{message}.{} = {number}", self.name),
            None => out.write_str(&self.name),
        }
    }
}

impl Mapping {
    pub fn parse(json: &str) -> Result<Mapping, String> {
        let mapping: Mapping = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let is_missing = |slot: &Slot| matches!(slot, Slot::Bound(index) if *index >= mapping.fields.len());
        if mapping.versions.iter().any(|version| version.fields.iter().any(is_missing)) {
            return Err("a version refers to a field that is not listed".to_owned());
        }
        Ok(mapping)
    }

    /// The column id of each field, if this version of the record type is stored.
    pub fn stored(&self, parent: i32, record: &str, sources: &[Source]) -> Option<Vec<Option<i32>>> {
        let is_same = |(slot, source): (&Slot, &Source)| match slot {
            Slot::Bound(index) => self.fields[*index].source == *source,
            Slot::Unstored(name) => *name == source.name,
        };
        let slots = self
            .versions_of(parent, record)
            .find(|slots| slots.len() == sources.len() && slots.iter().zip(sources).all(is_same))?;
        Some(slots.iter().map(|slot| self.binding(slot).map(|binding| binding.id)).collect())
    }

    /// For each field of a new version, the id of the existing column that it uses, whatever its type.
    pub fn resolve(
        &self,
        parent: i32,
        record: &str,
        sources: &[Source],
        answers: Answers<'_>,
    ) -> Result<Vec<Option<i32>>, ColumnError> {
        let mut known: Vec<Vec<&Binding>> =
            self.versions_of(parent, record).map(|slots| self.bindings(slots).collect()).collect();
        // A Protobuf message and an Avro record are different types, even if they have the same name.
        let has_numbers = sources.iter().any(Source::has_number);
        known.retain(|version| version.iter().all(|binding| binding.source.has_number() == has_numbers));
        let mut found = match has_numbers {
            true => identity::find_numbered(&known.concat(), sources, answers)?,
            false => identity::find_columns(&known, sources),
        };
        // A column of other record types is shared only under the name for which it was created.
        let mut seen: BTreeSet<i32> = known.iter().flatten().map(|binding| binding.id).collect();
        let shared =
            Vec::from_iter(self.fields.iter().filter(|it| it.parent == parent && seen.insert(it.id)));
        identity::assign_by_name(&mut found, &shared, sources);
        for binding in self.fields.iter().filter(|it| it.parent == parent && self.respelled.contains(&it.id))
        {
            if let Some(at) = sources.iter().position(|source| source.name == binding.source.name) {
                found[at] = Some(binding.id);
            }
        }
        Ok(found)
    }

    /// Whether a struct has a field with one of the names of this one, in any spelling.
    pub fn has_similar(&self, parent: i32, source: &Source) -> bool {
        let names = Vec::from_iter(source.sql_names());
        let mut others = self.fields.iter().filter(|binding| binding.parent == parent);
        others.any(|binding| binding.source.sql_names().any(|name| names.contains(&name)))
    }

    /// Returns the index of the field's binding to a column, which is added if necessary.
    pub fn bind(&mut self, parent: i32, id: i32, source: Source, relation: Option<Relation>) -> usize {
        if let Some(index) =
            self.fields.iter().position(|binding| binding.id == id && binding.source == source)
        {
            return index;
        }
        let restored = self.fields.iter().any(|binding| binding.id == id && binding.restored);
        self.fields.push(Binding { id, parent, source, restored, relation });
        self.fields.len() - 1
    }

    /// A full mapping no longer changes, so `resolve` has a stable result for versions that are not stored.
    pub fn is_full(&self) -> bool {
        let slot_bytes = |slot: &Slot| if let Slot::Unstored(name) = slot { name.len() + 3 } else { 4 };
        let bytes = |version: &Version| {
            40 + version.record.len() + version.fields.iter().map(slot_bytes).sum::<usize>()
        };
        self.fields.len() >= BINDINGS_MAX
            || self.versions.iter().map(bytes).sum::<usize>() >= VERSIONS_BYTES_MAX
    }

    fn versions_of(&self, parent: i32, record: &str) -> impl Iterator<Item = &[Slot]> {
        self.versions
            .iter()
            .filter(move |version| version.parent == parent && version.record == record)
            .map(|version| &version.fields[..])
    }

    pub fn bindings<'a>(&'a self, slots: &'a [Slot]) -> impl Iterator<Item = &'a Binding> {
        slots.iter().filter_map(|slot| self.binding(slot))
    }

    /// Whether a struct has the branches of an Avro union. In an older table, only their names may show that.
    pub fn is_union(&self, id: i32) -> bool {
        let is_branch =
            |name| ["boolean", "int", "long", "float", "double", "bytes", "string"].contains(&name);
        self.versions.iter().any(|version| version.parent == id && version.is_union)
            || self.versions.iter().any(|version| !version.record.is_empty())
                && !self.has_named_record(id)
                && self.fields.iter().filter(|it| it.parent == id && is_branch(it.source.name())).count() > 1
    }

    /// Whether a record type has top-level columns, and whether it has a struct as a branch of a top-level union.
    pub fn levels_of(&self, record: &str) -> (bool, bool) {
        let mut branches = self.versions_of(TOP_LEVEL, "").flat_map(|slots| self.bindings(slots));
        let is_stored = |parent| !record.is_empty() && self.versions_of(parent, record).next().is_some();
        (is_stored(TOP_LEVEL), branches.any(|branch| is_stored(branch.id)))
    }

    pub fn has_named_record(&self, id: i32) -> bool {
        self.versions.iter().any(|version| version.parent == id && !version.record.is_empty())
    }

    pub fn successor(&self, id: i32) -> i32 {
        self.former.iter().find(|former| former.id == id).map_or(id, |former| former.successor)
    }

    /// Whether the strings of a column are JSON, in which text has quotes. A column has only one spelling.
    pub fn is_quoted(&self, id: i32) -> bool {
        self.fields.iter().find(|binding| binding.id == id).is_some_and(|first| first.source.is_json())
            && !self.unquoted.contains(&id)
            && self.former.iter().all(|former| former.successor != id)
    }

    fn binding(&self, slot: &Slot) -> Option<&Binding> {
        if let Slot::Bound(index) = slot { Some(&self.fields[*index]) } else { None }
    }

    /// Whether the writer fills this column, as opposed to a column that a user has added.
    pub fn uses(&self, id: i32) -> bool {
        self.plain == Some(id)
            || self.fixed.values().any(|fixed| *fixed == id)
            || self.fields.iter().any(|binding| binding.id == id)
    }
}
