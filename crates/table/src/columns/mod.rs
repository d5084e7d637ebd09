//! The columns of a table: its Iceberg schema, and the mapping from record fields to field ids.
//!
//! Columns are identified by id, so users can rename and reorder them. The writer adds, widens and replaces
//! columns, but never adds again one that a user has dropped. This module does no I/O.

mod branches;
mod evolution;
mod fixed;
mod identity;
mod mapping;
mod names;
mod questions;
mod replacement;
mod schema;
mod shape;
mod splits;
mod supertypes;

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_schema::typed;

use evolution::Evolution;
pub(crate) use evolution::{Plan, StructPlan};
pub(crate) use fixed::Fixed;
pub use fixed::INITIAL_TIMESTAMP_ID;
use mapping::{Mapping, TOP_LEVEL};
pub use names::sql_name;
pub(crate) use questions::Answers;
pub(crate) use schema::PRECISION_MAX;
pub use schema::{Field, Primitive, Schema, Type};
use shape::{Shape, needs_column};

/// The table property that holds the mapping.
pub const MAPPING_PROPERTY: &str = "ottla.columns";
/// The column for values that have no fields.
const VALUE_COLUMN: &str = "value";

/// The table's columns do not allow writing. The text names the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ColumnError(pub String);

#[derive(Clone)]
pub struct Columns {
    committed: Arc<State>,
    current: Arc<State>,
    has_stored_mapping: bool,
    is_reshaped: bool,
    /// The position of each of [`Fixed::ALL`] among the top-level columns.
    fixed: [Option<usize>; Fixed::ALL.len()],
}

/// What a commit must store together with the files that were written with these columns.
#[derive(Clone, Debug)]
pub struct Change {
    /// `None` if only the mapping has changed. The committer assigns the schema's id.
    pub schema: Option<Schema>,
    pub last_column_id: i32,
    pub mapping: String,
    /// Other properties that describe the rows.
    pub properties: Vec<(&'static str, String)>,
}

#[derive(Clone)]
struct State {
    schema: Schema,
    last_id: i32,
    mapping: Mapping,
}

/// Ignores the schema's id, which the catalog assigns.
impl PartialEq for State {
    fn eq(&self, other: &State) -> bool {
        self.last_id == other.last_id
            && self.schema.fields == other.schema.fields
            && self.mapping == other.mapping
    }
}

/// Where a table stores values that have no schema.
pub(crate) enum PlainColumn {
    At(usize),
    Dropped,
    /// The table has never had such a column.
    Absent,
}

impl Columns {
    /// Takes the table's current schema, its `last-column-id`, and its [`MAPPING_PROPERTY`].
    pub fn open(schema: Schema, last_column_id: i32, mapping: Option<&str>) -> Result<Columns, ColumnError> {
        let has_stored_mapping = mapping.is_some();
        let mut mapping = mapping.map_or_else(|| Ok(Mapping::default()), Mapping::parse).map_err(|error| {
            ColumnError(format!(
                "the table property {MAPPING_PROPERTY} cannot be read ({error}). If a newer version of Ottla wrote \
                 it, upgrade; otherwise restore it, or remove it to match columns by name"
            ))
        })?;
        let mut fixed = [None; Fixed::ALL.len()];
        for column in Fixed::ALL {
            fixed[column as usize] =
                column.position(&schema.fields, mapping.fixed.get(column.name()).copied())?;
            if let Some(position) = fixed[column as usize] {
                mapping.fixed.entry(column.name().to_owned()).or_insert(schema.fields[position].id);
            }
        }
        let state = Arc::new(State { last_id: last_column_id.max(schema.highest_id()), schema, mapping });
        Ok(Columns {
            committed: state.clone(),
            current: state,
            has_stored_mapping,
            is_reshaped: false,
            fixed,
        })
    }

    pub fn schema(&self) -> &Schema {
        &self.current.schema
    }

    pub fn partition_id(&self) -> i32 {
        self.needed(Fixed::Partition).id
    }

    pub fn offset_id(&self) -> i32 {
        self.needed(Fixed::Offset).id
    }

    pub fn timestamp_id(&self) -> i32 {
        self.needed(Fixed::Timestamp).id
    }

    pub(crate) fn error_id(&self) -> i32 {
        self.needed(Fixed::Error).id
    }

    /// The ids of `kafka_partition`, `kafka_offset`, `kafka_key`, `kafka_key_raw` and `kafka_error`, from which an
    /// upsert table's index is built.
    pub fn key_ids(&self) -> Result<[i32; 5], ColumnError> {
        let id = |column: Fixed| {
            let original = self.current.mapping.fixed.get(column.name());
            let id = self.position(column).map(|position| self.schema().fields[position].id);
            id.filter(|id| Some(id) == original).ok_or_else(|| {
                ColumnError(format!(
                    "column {} was dropped, so the rows no longer have their keys",
                    column.name()
                ))
            })
        };
        Ok([self.partition_id(), self.offset_id(), id(Fixed::Key)?, id(Fixed::KeyRaw)?, self.error_id()])
    }

    #[cfg(test)]
    pub fn change(&self) -> Option<Change> {
        self.change_with(Vec::new())
    }

    /// Returns `None` if there are no properties to set, and the table already has these columns and this mapping.
    pub fn change_with(&self, properties: Vec<(&'static str, String)>) -> Option<Change> {
        (!self.has_stored_mapping || self.current != self.committed || !properties.is_empty()).then(|| {
            Change {
                properties,
                schema: (self.schema().fields != self.committed.schema.fields).then(|| self.schema().clone()),
                last_column_id: self.current.last_id,
                mapping: serde_json::to_string(&self.current.mapping)
                    .expect("the mapping's keys are strings"),
            }
        })
    }

    /// Evolves the columns for a record type. A type without fields is planned as a record with one field.
    pub(crate) fn plan(
        &mut self,
        root: &typed::Type,
        answers: Answers<'_>,
    ) -> Result<StructPlan, ColumnError> {
        let single = [typed::Field::new(VALUE_COLUMN, root.clone())];
        let (record, fields) = match root {
            typed::Type::Record(record) => (record.name.as_str(), &record.fields[..]),
            typed::Type::Union(branches) => ("", &branches[..]),
            _ => ("", &single[..]),
        };
        if !self.has_typed_fields() && fields.iter().any(needs_column) {
            self.leave_plain_column(answers)?;
        }
        self.check_level(root, answers)?;
        let mut state = State::clone(&self.current);
        let mut evolution = Evolution { mapping: &mut state.mapping, last_id: &mut state.last_id, answers };
        let mut plan = evolution.plan_struct(TOP_LEVEL, &mut state.schema.fields, record, fields)?;
        if let typed::Type::Union(_) = root {
            plan.preferred = branches::preferred("", fields, &plan);
        }
        self.is_reshaped |= state.mapping.former.len() > self.current.mapping.former.len();
        if state != *self.current {
            self.current = Arc::new(state);
        }
        Ok(plan)
    }

    /// A record's fields are top-level columns, but a union has a struct for each of its record types.
    fn check_level(&self, root: &typed::Type, answers: Answers<'_>) -> Result<(), ColumnError> {
        let (kinds, only_other_level) = match root {
            typed::Type::Union(branches) => (branches.iter().map(|it| &it.kind).collect(), (true, false)),
            _ => (vec![root], (false, true)),
        };
        for kind in kinds {
            if let typed::Type::Record(record) = kind
                && self.current.mapping.levels_of(&record.name) == only_other_level
            {
                answers.allow_split(
                    &format!(
                        "one schema is the record {}, and another is a union with that record",
                        record.name
                    ),
                    "store its fields in top-level columns for the one, and in a struct for the other",
                )?;
            }
        }
        Ok(())
    }

    /// Prepares for the first record with a schema. A stray value that has merely come before it becomes an error row.
    fn leave_plain_column(&mut self, answers: Answers<'_>) -> Result<(), ColumnError> {
        let PlainColumn::At(position) = self.plain_column() else { return Ok(()) };
        let is_new = self.schema().fields[position].id > self.committed.last_id;
        if is_new && !self.has_binary_values() {
            let state = Arc::make_mut(&mut self.current);
            state.schema.fields.remove(position);
            (state.mapping.plain, self.is_reshaped) = (None, true);
            return Ok(());
        }
        let name = &self.schema().fields[position].name;
        answers.allow_split(
            &format!(
                "the table has values without a schema in column {name}, but the next record has a schema"
            ),
            "add columns for its fields, which are null in the rows without a schema",
        )
    }

    /// Adds the column for values without a schema, if the table has no columns for values yet.
    /// Returns whether it did.
    pub(crate) fn add_plain_column(&mut self, kind: Primitive) -> bool {
        if self.current.mapping.plain.is_some() || self.has_typed_fields() {
            return false;
        }
        let state = Arc::make_mut(&mut self.current);
        let mut evolution = Evolution::new(&mut state.mapping, &mut state.last_id);
        let id =
            evolution.add_column(TOP_LEVEL, &mut state.schema.fields, VALUE_COLUMN, Shape::Primitive(kind));
        state.mapping.plain = Some(id);
        true
    }

    pub(crate) fn has_binary_values(&self) -> bool {
        let PlainColumn::At(position) = self.plain_column() else { return false };
        self.schema().fields[position].kind == Type::Primitive(Primitive::Binary)
    }

    pub(crate) fn has_typed_fields(&self) -> bool {
        !self.current.mapping.fields.is_empty()
    }

    /// The number of top-level columns for values that a user has dropped.
    pub(crate) fn dropped_count(&self) -> u64 {
        let State { schema, mapping, .. } = &*self.current;
        let typed = mapping.fields.iter().filter(|binding| binding.parent == TOP_LEVEL);
        let mut ids = BTreeSet::from_iter(typed.map(|binding| binding.id).chain(mapping.plain));
        ids.retain(|id| schema.fields.iter().all(|field| field.id != *id));
        ids.len() as u64
    }

    /// The number of columns that the writer fills, but that are not [complete](Columns::is_complete).
    pub(crate) fn incomplete_count(&self) -> u64 {
        let ids = self.current.described().into_keys();
        ids.filter(|id| self.current.mapping.uses(*id) && !self.is_complete(*id)).count() as u64
    }

    pub(crate) fn plain_column(&self) -> PlainColumn {
        let State { schema, mapping, .. } = &*self.current;
        let Some(id) = mapping.plain else { return PlainColumn::Absent };
        let restored =
            || schema.fields.iter().position(|field| field.name == VALUE_COLUMN && !mapping.uses(field.id));
        let position = schema.fields.iter().position(|field| field.id == id).or_else(restored);
        position.map_or(PlainColumn::Dropped, PlainColumn::At)
    }

    /// The position of a `kafka_*` column among the top-level columns, unless it was dropped.
    pub(crate) fn position(&self, column: Fixed) -> Option<usize> {
        self.fixed[column as usize]
    }

    /// The `kafka_*` column at a top-level position.
    pub(crate) fn fixed_at(&self, position: usize) -> Option<Fixed> {
        self.fixed.iter().position(|fixed| *fixed == Some(position)).map(|index| Fixed::ALL[index])
    }

    /// Whether the writer has filled this field of a struct in all rows whose records have a value for it.
    /// JSON that was made from other columns does not count, since it lacks the record's order and its nulls.
    pub(crate) fn is_complete(&self, id: i32) -> bool {
        let mapping = &self.current.mapping;
        mapping.uses(id)
            && !mapping.former.iter().any(|former| former.successor == id && former.is_flattened)
            && !mapping.fields.iter().any(|binding| binding.id == id && binding.restored)
    }

    /// One of the columns without which [`Columns::open`] fails.
    fn needed(&self, column: Fixed) -> &Field {
        &self.schema().fields[self.position(column).expect("the column was found when the table was opened")]
    }
}
