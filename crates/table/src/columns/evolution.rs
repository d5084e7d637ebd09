//! Adds and widens columns until they can hold a record type, and compiles the plan for its values.

use ottla_schema::typed;

use super::mapping::{Binding, Mapping, Source, TOP_LEVEL};
use super::shape::{Shape, needs_column};
use super::{ColumnError, Field, Primitive, Type, names};

/// No column is added after the table has assigned this many field ids, including nested and dropped ones.
const COLUMNS_MAX: i32 = 1000;
/// Limits the mapping, which also grows when fields are renamed.
const BINDINGS_MAX: usize = 4000;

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
        let sources: Vec<_> = fields.iter().map(|field| Source::new(record, field)).collect();
        let found = self.mapping.resolve(parent, &sources);
        let mut plan = StructPlan::default();
        for (index, (field, source)) in fields.iter().zip(sources).enumerate() {
            let shape = Shape::of(&field.kind);
            let known = found[index].map(|binding| &self.mapping.fields[binding]);
            let is_bound = known.is_some_and(|binding| binding.source == source);
            let is_full = self.mapping.fields.len() >= BINDINGS_MAX
                || (known.is_none() && *self.last_id >= COLUMNS_MAX);
            // A new struct gets its first field even beyond the limits, since it must not be empty.
            if !needs_column(field) || (is_full && !is_bound && !columns.is_empty()) {
                plan.unstored.push(index);
                continue;
            }
            let (id, restored) = match known {
                Some(binding) => (binding.id, binding.restored),
                None => (self.add_column(parent, columns, &field.name, shape), false),
            };
            if !is_bound {
                self.mapping.fields.push(Binding { id, parent, source, restored });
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
                self.plan_struct(column.id, columns, record, fields).map(Plan::Struct)
            }
            (Shape::List(kind), Type::List(element)) => self.plan_column(element, kind),
            (Shape::Map(kind), Type::Map(entry)) => self.plan_column(&mut entry[1], kind),
            _ => unreachable!("the caller has checked that the type fits the column"),
        }
    }
}
