//! Adds, widens and replaces columns until they can hold a record type, and compiles the plan for its values.

use ottla_schema::typed;

use super::branches::{self, Preferred};
use super::mapping::{Mapping, Relation, Slot, Source, TOP_LEVEL, Version};
use super::shape::{Shape, needs_column};
use super::supertypes::{common_type, innermost, needed_type};
use super::{Answers, ColumnError, Field, Primitive, Type, names, sql_name};

/// No column is added after the table has assigned this many field ids, including nested and dropped ones.
const COLUMNS_MAX: i32 = 1000;

/// How a value is stored in its column. A list or a map has the plan of its elements.
pub(crate) enum Plan {
    Primitive,
    /// The column has another type than the field. A value must still fit the field's type, if that is primitive.
    Cast(Option<Primitive>),
    NumberText,
    Json,
    Struct(StructPlan),
}

/// New columns are appended to their struct, so a plan stays valid while the schema evolves.
#[derive(Default)]
pub(crate) struct StructPlan {
    /// By column position: the index of the record's field, and its plan. All other columns are null.
    pub columns: Vec<Option<(usize, Plan)>>,
    /// Further fields for these columns, whose names are spelled differently: the position, the index and the plan.
    pub spellings: Vec<(usize, usize, Plan)>,
    /// Indexes of the fields that were given no column. If one has a value, the row gets `kafka_raw`.
    pub unstored: Vec<usize>,
    /// Only for a union: by branch, those that take its values if they can hold them.
    pub preferred: Vec<Vec<Preferred>>,
}

pub(super) struct Evolution<'a> {
    pub mapping: &'a mut Mapping,
    pub last_id: &'a mut i32,
    pub answers: Answers<'a>,
}

impl<'a> Evolution<'a> {
    pub fn new(mapping: &'a mut Mapping, last_id: &'a mut i32) -> Evolution<'a> {
        Evolution { mapping, last_id, answers: Answers::default() }
    }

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
        let is_stored = stored.is_some();
        // An answer cannot be stored in a full mapping, so a field in doubt gets no column.
        let answers = if adds_version { self.answers } else { Answers::default() };
        let mut found = stored.map_or_else(|| self.mapping.resolve(parent, record, &sources, answers), Ok)?;
        let (mut plan, mut slots) = (StructPlan { unstored, ..StructPlan::default() }, Vec::new());
        for (at, (index, source)) in indexes.into_iter().zip(&sources).enumerate() {
            let field = &fields[index];
            if found[at].is_none() && adds_version && record.is_empty() {
                found[at] = self.find_respelled(&sources, &found, at)?;
            }
            let mut known = found[at].map(|id| self.mapping.successor(id));
            if let Some(column) = columns.iter().find(|column| !is_stored && Some(column.id) == known)
                && common_type(&column.kind, &needed_type(&field.kind, &column.kind)).is_none()
            {
                allow_second_column(column, field, answers)?;
                known = None;
            }
            // A new struct gets its first field even beyond the limits, since it must not be empty.
            let may_add = adds_version && (*self.last_id < COLUMNS_MAX || columns.is_empty());
            let (id, relation) = match known {
                Some(id) => (id, self.confirmation(id, source)),
                None if may_add => {
                    let relation = self.mapping.has_similar(parent, source).then_some(Relation::Distinct);
                    let id = self.add_column(parent, columns, &field.name, Shape::of(&field.kind));
                    self.mapping.unquoted.extend(is_mixed(&field.kind).then_some(id));
                    (id, relation)
                }
                None => {
                    slots.push(Slot::Unstored(field.name.clone()));
                    plan.unstored.push(index);
                    continue;
                }
            };
            found[at] = Some(id);
            let is_new_class = adds_version
                && self.mapping.fields.iter().all(|it| it.id != id || it.source.class != source.class);
            if adds_version {
                slots.push(Slot::Bound(self.mapping.bind(parent, id, source.clone(), relation)));
            }
            let position = columns.iter().position(|column| column.id == id);
            let Some(position) = position.or_else(|| self.restore(parent, columns, id, field)) else {
                continue;
            };
            self.adapt(&mut columns[position], field, source, is_new_class)?;
            let column_plan = self.plan_field(&mut columns[position], field, source)?;
            plan.columns.resize_with(plan.columns.len().max(position + 1), || None);
            match &mut plan.columns[position] {
                Some(_) => plan.spellings.push((position, index, column_plan)),
                free => *free = Some((index, column_plan)),
            }
        }
        if adds_version {
            self.mapping.versions.push(Version {
                parent,
                record: record.to_owned(),
                fields: slots,
                is_union: false,
            });
        }
        Ok(plan)
    }

    /// The column of another field of this version, if the field at `at` is only another spelling of that.
    fn find_respelled(
        &mut self,
        sources: &[Source],
        found: &[Option<i32>],
        at: usize,
    ) -> Result<Option<i32>, ColumnError> {
        let name = sql_name(sources[at].name());
        for (other, id) in sources.iter().zip(found).filter_map(|(other, id)| Some((other, (*id)?))) {
            if sql_name(other.name()) == name
                && self.answers.is_same_spelled(other.name(), sources[at].name())?
            {
                self.mapping.respelled.insert(self.mapping.successor(id));
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// A Protobuf field gets a column that has never had its name only if the user has confirmed the rename.
    fn confirmation(&self, id: i32, source: &Source) -> Option<Relation> {
        let mut bindings = self.mapping.fields.iter().filter(|binding| binding.id == id);
        let is_renamed = source.has_number() && bindings.all(|it| it.source.name() != source.name());
        is_renamed.then_some(Relation::Same)
    }

    /// Gives a column a type that also holds the values of a field.
    fn adapt(
        &mut self,
        column: &mut Field,
        field: &typed::Field,
        source: &Source,
        is_new_class: bool,
    ) -> Result<(), ColumnError> {
        let mut bindings = self.mapping.fields.iter().filter(|binding| binding.id == column.id);
        if !Shape::of(&field.kind).fits(&column.kind)
            && bindings.all(|binding| binding.source.class == source.class)
            && self.mapping.former.iter().all(|former| former.successor != column.id)
            && !self.mapping.is_full()
        {
            return Err(unfit_error(column));
        }
        let Some(kind) = common_type(&column.kind, &needed_type(&field.kind, &column.kind)) else {
            return Ok(());
        };
        if self.mixes_union_and_record(column, &field.kind) {
            self.replace(column, Type::Primitive(Primitive::String));
            return Ok(());
        }
        // A decimal that has the values of doubles already has got its type because `double` was not exact.
        let was_tried = !is_new_class
            && matches!(innermost(&column.kind), Type::Primitive(Primitive::Decimal { .. }))
            && *innermost(&kind) == Type::Primitive(Primitive::Double);
        if !was_tried {
            self.change_type(column, kind);
        }
        Ok(())
    }

    /// Both are structs, but a union has the fields of a record one level further down. A struct in which an
    /// earlier version of Ottla has mixed them stays as it is.
    fn mixes_union_and_record(&self, column: &Field, kind: &typed::Type) -> bool {
        let has_unnamed =
            || self.mapping.versions.iter().any(|it| it.parent == column.id && it.record.is_empty());
        match (&column.kind, kind) {
            (Type::List(element), typed::Type::List(kind)) => self.mixes_union_and_record(element, kind),
            (Type::Map(entry), typed::Type::Map(kind)) => self.mixes_union_and_record(&entry[1], kind),
            (Type::Struct(_), typed::Type::Union(_)) => {
                self.mapping.has_named_record(column.id) && !has_unnamed()
            }
            (Type::Struct(_), typed::Type::Record(record)) => {
                !record.name.is_empty()
                    && !self.mapping.has_named_record(column.id)
                    && self.mapping.is_union(column.id)
            }
            _ => false,
        }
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

    /// Text has quotes only in a column whose fields are all JSON, and none of which is declared to have text.
    fn plan_field(
        &mut self,
        column: &mut Field,
        field: &typed::Field,
        source: &Source,
    ) -> Result<Plan, ColumnError> {
        // Only a writer can rewrite the column. `verify` compares the rows as they are.
        let is_writer = self.answers.accepted.is_some();
        if is_writer && (is_mixed(&field.kind) || !source.is_json()) && self.mapping.is_quoted(column.id) {
            self.replace(column, column.kind.clone());
        }
        Ok(match self.plan_column(column, &field.kind)? {
            Plan::Json if !self.mapping.is_quoted(column.id) => {
                self.mapping.unquoted.insert(column.id);
                Plan::Cast(None)
            }
            plan => plan,
        })
    }

    fn plan_column(&mut self, column: &mut Field, kind: &typed::Type) -> Result<Plan, ColumnError> {
        match (Shape::of(kind), &mut column.kind) {
            (Shape::Primitive(wanted), Type::Primitive(actual)) => {
                Ok(if wanted.widest() == actual.widest() {
                    Plan::Primitive
                } else {
                    Plan::Cast(Some(wanted))
                })
            }
            (Shape::NumberText, Type::Primitive(_)) => Ok(Plan::NumberText),
            (Shape::Json, Type::Primitive(_)) => Ok(Plan::Json),
            (_, Type::Primitive(_)) => Ok(Plan::Cast(None)),
            (Shape::Struct(fields), Type::Struct(columns)) => {
                let record = if let typed::Type::Record(record) = kind { record.name.as_str() } else { "" };
                let mut plan = self.plan_struct(column.id, columns, record, fields)?;
                if let typed::Type::Union(_) = kind {
                    let versions = self
                        .mapping
                        .versions
                        .iter_mut()
                        .filter(|it| it.parent == column.id && it.record.is_empty());
                    versions.for_each(|version| version.is_union = true);
                    plan.preferred = branches::preferred(&format!("{}.", column.name), fields, &plan);
                }
                Ok(Plan::Struct(plan))
            }
            (Shape::List(kind), Type::List(element)) => self.plan_column(element, kind),
            (Shape::Map(kind), Type::Map(entry)) => self.plan_column(&mut entry[1], kind),
            _ => Err(unfit_error(column)),
        }
    }
}

fn is_mixed(kind: &typed::Type) -> bool {
    match kind {
        typed::Type::List(inner) | typed::Type::Map(inner) => is_mixed(inner),
        kind => *kind == typed::Type::Mixed,
    }
}

fn allow_second_column(
    column: &Field,
    field: &typed::Field,
    answers: Answers<'_>,
) -> Result<(), ColumnError> {
    let (old, new) = (column.kind.summary(), needed_type(&field.kind, &column.kind).summary());
    answers.allow_split(
        &format!(
            "column {} has the type {old}, its field now has the type {new}, and no type holds both",
            column.name
        ),
        "store the new values in a column of their own",
    )
}

fn unfit_error(column: &Field) -> ColumnError {
    ColumnError(format!(
        "column {} was changed to the type {}, which cannot hold its field. Restore its type, or drop the column",
        column.name, column.kind
    ))
}
