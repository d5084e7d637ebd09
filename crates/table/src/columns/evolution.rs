//! Adds and widens columns until they can hold a record type, and compiles the plan for its values.

use ottla_schema::typed;

use super::branches::{self, Preferred};
use super::mapping::{Mapping, Slot, Source, TOP_LEVEL, Version};
use super::shape::{Shape, needs_column};
use super::{ColumnError, Field, Primitive, Type, names};

/// No column is added after the table has assigned this many field ids, including nested and dropped ones.
const COLUMNS_MAX: i32 = 1000;

/// How a value is stored in its column. A list or a map has the plan of its elements.
pub(crate) enum Plan {
    Primitive,
    NumberText,
    Json,
    Struct(StructPlan),
}

/// New columns are appended to their struct, so a plan stays valid while the schema evolves.
#[derive(Default)]
pub(crate) struct StructPlan {
    /// By column position: the index of the record's field, and its plan. All other columns are null.
    pub columns: Vec<Option<(usize, Plan)>>,
    /// Indexes of the fields that were given no column. If one has a value, the row gets `kafka_raw`.
    pub unstored: Vec<usize>,
    /// Only for a union: by branch, those that take its values if they can hold them.
    pub preferred: Vec<Vec<Preferred>>,
}

pub(super) struct Evolution<'a> {
    pub mapping: &'a mut Mapping,
    pub last_id: &'a mut i32,
}

impl Evolution<'_> {
    pub fn plan_struct(
        &mut self,
        parent: i32,
        columns: &mut Vec<Field>,
        record: &str,
        fields: &[typed::Field],
    ) -> Result<StructPlan, ColumnError> {
        let (indexes, unstored): (Vec<_>, Vec<_>) =
            (0..fields.len()).partition(|at| needs_column(&fields[*at]));
        let sources: Vec<_> = indexes.iter().map(|at| Source::new(record, &fields[*at])).collect();
        let stored = self.mapping.stored(parent, record, &sources);
        let adds_version = stored.is_none() && (columns.is_empty() || !self.mapping.is_full());
        let found = stored.unwrap_or_else(|| self.mapping.resolve(parent, record, &sources));
        let (mut plan, mut slots) = (StructPlan { unstored, ..StructPlan::default() }, Vec::new());
        for ((index, source), known) in indexes.into_iter().zip(sources).zip(found) {
            let field = &fields[index];
            let shape = Shape::of(&field.kind);
            // A new struct gets its first field even beyond the limits, since it must not be empty.
            let may_add = adds_version && (*self.last_id < COLUMNS_MAX || columns.is_empty());
            let id = match known {
                Some(id) => id,
                None if may_add => self.add_column(parent, columns, &field.name, shape),
                None => {
                    slots.push(Slot::Unstored(field.name.clone()));
                    plan.unstored.push(index);
                    continue;
                }
            };
            if adds_version {
                slots.push(Slot::Bound(self.mapping.bind(parent, id, source)));
            }
            let position = columns.iter().position(|column| column.id == id);
            let Some(position) = position.or_else(|| self.restore(parent, columns, id, field)) else {
                continue;
            };
            let column = &mut columns[position];
            if !shape.fits(&column.kind) {
                return Err(ColumnError(format!(
                    "column {} was changed to the type {}, which cannot hold the field {}. \
                     Restore its type, or drop the column",
                    column.name, column.kind, field.name
                )));
            }
            plan.columns.resize_with(plan.columns.len().max(position + 1), || None);
            plan.columns[position] = Some((index, self.plan_column(column, &field.kind)?));
        }
        if adds_version {
            self.mapping.versions.push(Version { parent, record: record.to_owned(), fields: slots });
        }
        Ok(plan)
    }

    /// Returns the id of a new column, or of a suitable one that a user has added under the field's name.
    pub fn add_column(
        &mut self,
        parent: i32,
        columns: &mut Vec<Field>,
        field: &str,
        shape: Shape<'_>,
    ) -> i32 {
        match self.find_unused(parent, columns, field, shape) {
            Ok(position) => columns[position].id,
            Err(name) => {
                let column = self.new_column(&name, shape);
                let id = column.id;
                columns.push(column);
                id
            }
        }
    }

    /// The position of an unused column that suits the field, or else the first name that is free.
    fn find_unused(
        &self,
        parent: i32,
        columns: &[Field],
        field: &str,
        shape: Shape<'_>,
    ) -> Result<usize, String> {
        let check =
            |name: String| match columns.iter().position(|column| column.name.eq_ignore_ascii_case(&name)) {
                Some(at) => {
                    (shape.fits(&columns[at].kind) && !self.mapping.uses(columns[at].id)).then_some(Ok(at))
                }
                None => Some(Err(name)),
            };
        names::candidates(field, parent == TOP_LEVEL)
            .find_map(check)
            .expect("there are more names than columns")
    }

    /// Moves the bindings of a dropped column to the column that a user has added in its place, if there is one.
    fn restore(
        &mut self,
        parent: i32,
        columns: &[Field],
        dropped: i32,
        field: &typed::Field,
    ) -> Option<usize> {
        let position = self.find_unused(parent, columns, &field.name, Shape::of(&field.kind)).ok()?;
        for binding in self.mapping.fields.iter_mut().filter(|binding| binding.id == dropped) {
            (binding.id, binding.restored) = (columns[position].id, true);
        }
        Some(position)
    }

    /// Structs are created empty, and get their fields from `plan_struct`.
    fn new_column(&mut self, name: &str, shape: Shape<'_>) -> Field {
        *self.last_id += 1;
        let id = *self.last_id;
        let kind = match shape {
            Shape::Primitive(primitive) => Type::Primitive(primitive),
            Shape::NumberText | Shape::Json => Type::Primitive(Primitive::String),
            Shape::Struct(_) => Type::Struct(Vec::new()),
            Shape::List(element) => Type::List(Box::new(self.new_column("element", Shape::of(element)))),
            Shape::Map(value) => {
                let mut key = self.new_column("key", Shape::Primitive(Primitive::String));
                key.required = true;
                Type::Map(Box::new([key, self.new_column("value", Shape::of(value))]))
            }
        };
        Field::optional(id, name, kind)
    }

    fn plan_column(&mut self, column: &mut Field, kind: &typed::Type) -> Result<Plan, ColumnError> {
        match (Shape::of(kind), &mut column.kind) {
            (Shape::Primitive(wanted), Type::Primitive(actual)) => {
                *actual = actual.wider(wanted);
                Ok(Plan::Primitive)
            }
            (Shape::NumberText, _) => Ok(Plan::NumberText),
            (Shape::Json, _) => Ok(Plan::Json),
            (Shape::Struct(fields), Type::Struct(columns)) => {
                let record = if let typed::Type::Record(record) = kind { record.name.as_str() } else { "" };
                let mut plan = self.plan_struct(column.id, columns, record, fields)?;
                if let typed::Type::Union(_) = kind {
                    plan.preferred = branches::preferred(&format!("{}.", column.name), fields, &plan);
                }
                Ok(Plan::Struct(plan))
            }
            (Shape::List(kind), Type::List(element)) => self.plan_column(element, kind),
            (Shape::Map(kind), Type::Map(entry)) => self.plan_column(&mut entry[1], kind),
            _ => unreachable!("the caller has checked that the type fits the column"),
        }
    }
}
