//! Which record field is stored in which column. The table keeps this mapping as JSON in a property.
//!
//! Bindings are only appended, and the earliest exact match wins. A record type therefore keeps its columns,
//! whichever schemas appear later. `verify` depends on this.

use std::collections::BTreeMap;
use std::ops::Not;

use ottla_schema::typed;
use serde::{Deserialize, Serialize};

use super::shape::Shape;

/// The parent of top-level columns.
pub(super) const TOP_LEVEL: i32 = -1;

/// Unknown fields are rejected, because this version would remove them with its next commit.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mapping {
    /// The original ids of the `kafka_*` columns, by their original names.
    pub fixed: BTreeMap<String, i32>,
    /// The id of the column for values without a schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plain: Option<i32>,
    pub fields: Vec<Binding>,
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
}

/// The identity of a record field.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Source {
    name: String,
    class: String,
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
}

impl Mapping {
    /// For each field of a record, the index of the binding whose column it uses. No two get the same column.
    pub fn resolve(&self, parent: i32, sources: &[Source]) -> Vec<Option<usize>> {
        let rules: [fn(&Source, &Source) -> bool; 4] = [
            |known, new| known == new,
            |known, new| known.number.is_some() && known.number == new.number,
            |known, new| known.name == new.name,
            // Partitions are read in any order, so the schema with the alias may be seen first.
            |known, new| {
                known.aliases.contains(&new.name)
                    || new.aliases.iter().any(|alias| *alias == known.name || known.aliases.contains(alias))
            },
        ];
        let (mut found, mut taken) = (vec![None; sources.len()], Vec::new());
        for rule in rules {
            for (index, binding) in self.fields.iter().enumerate() {
                if binding.parent != parent || taken.contains(&binding.id) {
                    continue;
                }
                let matches = |new: &Source| rule(&binding.source, new) && binding.source.class == new.class;
                if let Some(field) =
                    (0..sources.len()).find(|at| found[*at].is_none() && matches(&sources[*at]))
                {
                    found[field] = Some(index);
                    taken.push(binding.id);
                }
            }
        }
        found
    }

    /// Whether the writer fills this column, as opposed to a column that a user has added.
    pub fn uses(&self, id: i32) -> bool {
        self.plain == Some(id)
            || self.fixed.values().any(|fixed| *fixed == id)
            || self.fields.iter().any(|binding| binding.id == id)
    }
}
