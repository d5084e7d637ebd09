//! Splits a typed value into the levels and values of its primitive columns.

use std::ops::RangeInclusive;
use std::sync::Arc;

use ottla_schema::typed::{Decimal, Value};

use super::batch::Column;
use super::cast::{cell, push_cast};
use super::layout::{Kind, Node};
use crate::columns::{Plan, Primitive, StructPlan};

/// The maximum number of values in the lists and maps of a row, including nulls. Without it, a long list of
/// empty structs in a wide table would need gigabytes.
pub(super) const ROW_VALUES_MAX: usize = 4_000_000;
/// The years 1 to 9999. Some engines cannot read a table that contains another date or timestamp.
const DAYS: RangeInclusive<i32> = -719_162..=2_932_896;
const DAY_MICROS: i64 = 86_400_000_000;
/// From this magnitude on, a double does not hold every whole number.
const DOUBLE_WHOLE_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
/// The number of columns that the error of one row names.
const MISFITS_MAX: usize = 10;

/// Why a value was not stored. The columns then hold a partial row, which the caller must roll back.
pub(super) enum Rejection<'a> {
    /// The column for values without a schema was changed to a type that cannot hold them.
    Unfit(&'a Node),
    TooLarge,
    Required(&'a Node),
}

pub(super) type Shredded<'a> = Result<(), Rejection<'a>>;

/// The fields of a record, or the single field of a union or of a value that is not a record.
#[derive(Clone, Copy)]
pub(super) struct Fields<'a> {
    pub first: usize,
    pub values: &'a [Value<'a>],
}

impl<'a> Fields<'a> {
    fn get(self, index: usize) -> Option<&'a Value<'a>> {
        self.values.get(index.checked_sub(self.first)?)
    }
}

/// Appends one row. Each `repetition` argument is the repetition level of the first value that is appended.
pub(super) struct Shredder<'a> {
    columns: &'a mut [Column],
    /// The columns lack a part of the value, so the row must also keep the original bytes.
    pub is_lossy: bool,
    /// The columns that got a null, because a value has another type than its schema declares or is out of range.
    pub misfits: Vec<(String, Kind)>,
    /// The `double` columns that have rounded a whole number.
    pub rounded: Vec<String>,
    /// The branches of unions whose value was stored in another branch.
    pub merged_branches: Vec<Arc<str>>,
    /// The id of a column that got a null although the value is valid, and the type that the value needs.
    pub outgrown: Option<(i32, Primitive)>,
    /// Whether cells are what older rows may have. 0.1.3 did not unify equal values.
    is_legacy: bool,
    values_left: usize,
}

impl<'a> Shredder<'a> {
    pub fn new(columns: &'a mut [Column], is_legacy: bool) -> Shredder<'a> {
        Shredder {
            columns,
            is_lossy: false,
            misfits: Vec::new(),
            rounded: Vec::new(),
            merged_branches: Vec::new(),
            outgrown: None,
            is_legacy,
            values_left: ROW_VALUES_MAX,
        }
    }

    pub fn null<'n>(&mut self, node: &'n Node, repetition: i16) -> Shredded<'n> {
        if node.required {
            return Err(Rejection::Required(node));
        }
        self.levels(node, node.levels.definition - 1, repetition);
        Ok(())
    }

    /// Appends levels without a value to all leaves of a node.
    pub fn levels(&mut self, node: &Node, definition: i16, repetition: i16) {
        for column in &mut self.columns[node.leaves.clone()] {
            column.push_levels(definition, repetition);
        }
    }

    pub fn bytes<'n>(&mut self, node: &'n Node, value: Option<&[u8]>, repetition: i16) -> Shredded<'n> {
        let Some(value) = value else { return self.null(node, repetition) };
        self.begin_value(node, repetition).push_bytes(value);
        Ok(())
    }

    /// Appends to a top-level column.
    pub fn number<'n>(&mut self, node: &'n Node, value: Option<i64>) -> Shredded<'n> {
        let Some(value) = value else { return self.null(node, 0) };
        self.begin_value(node, 0).numbers.push(value);
        Ok(())
    }

    /// Returns the fields of a record or a union, and notes if some of them have no column.
    pub fn fields<'v>(&mut self, plan: &StructPlan, value: &'v Value<'v>) -> Option<Fields<'v>> {
        let fields = match value {
            Value::Record(record) => {
                self.is_lossy |= record.undeclared.iter().any(|(_, value)| !value.is_empty());
                Fields { first: 0, values: &record.values }
            }
            Value::Union { index, value, .. } => {
                Fields { first: self.branch_for(plan, *index, value), values: std::slice::from_ref(&**value) }
            }
            _ => return None,
        };
        self.is_lossy |=
            plan.unstored.iter().any(|index| fields.get(*index).is_some_and(|value| !value.is_null()));
        Some(fields)
    }

    /// Appends to the column at `position` of a struct.
    pub fn field<'n>(
        &mut self,
        node: &'n Node,
        position: usize,
        plan: &StructPlan,
        fields: Fields<'_>,
        repetition: i16,
    ) -> Shredded<'n> {
        if !plan.spellings.is_empty() {
            return self.respelled_field(node, position, plan, fields, repetition);
        }
        if let Some(Some((index, plan))) = plan.columns.get(position)
            && let Some(value) = fields.get(*index)
        {
            return self.value(node, plan, value, repetition);
        }
        self.null(node, repetition)
    }

    /// A record that has different values under two spellings of a name does not fit.
    #[cold]
    fn respelled_field<'n>(
        &mut self,
        node: &'n Node,
        position: usize,
        plan: &StructPlan,
        fields: Fields<'_>,
        repetition: i16,
    ) -> Shredded<'n> {
        let first = plan.columns.get(position).into_iter().flatten().map(|(index, plan)| (index, plan));
        let others =
            plan.spellings.iter().filter(|(at, ..)| *at == position).map(|(_, index, plan)| (index, plan));
        let mut present = first
            .chain(others)
            .filter_map(|(index, plan)| Some((fields.get(*index).filter(|value| !value.is_null())?, plan)));
        match present.next() {
            None => self.null(node, repetition),
            Some((value, _)) if present.any(|(other, _)| other != value) => self.misfit(node, repetition),
            Some((value, plan)) => self.value(node, plan, value, repetition),
        }
    }

    pub fn value<'n>(
        &mut self,
        node: &'n Node,
        plan: &Plan,
        value: &Value<'_>,
        mut repetition: i16,
    ) -> Shredded<'n> {
        match (node.kind, plan, value) {
            (_, _, Value::Null | Value::Absent) => self.null(node, repetition)?,
            (Kind::Primitive(kind), Plan::Primitive, _) => {
                let column = &mut self.columns[node.leaves.start];
                let Some(is_exact) = push_primitive(column, kind, value) else {
                    return self.misfit(node, repetition);
                };
                column.push_levels(node.levels.definition, repetition);
                self.is_lossy |= !is_exact;
                if !is_exact && !self.rounded.contains(&node.name) && is_rounded_whole(value) {
                    self.rounded.push(node.name.clone());
                }
            }
            (Kind::Primitive(kind), Plan::Cast(declared), _) => {
                self.cast(node, kind, *declared, value.inner(), repetition)?;
            }
            // JSON Schema's `integer` and `number` may spell one value as 5, 5.0 or 0.5e1.
            (Kind::Primitive(_), Plan::Json, Value::Number(text)) if !self.is_legacy => {
                let shortest = Decimal::parse(text).map(|number| number.to_string());
                self.bytes(node, Some(shortest.as_deref().unwrap_or(text).as_bytes()), repetition)?;
            }
            (Kind::Primitive(_), Plan::Json, _)
            | (Kind::Primitive(_), Plan::NumberText, Value::Int(_) | Value::Decimal(_) | Value::Number(_)) => {
                self.bytes(node, Some(value.to_json().as_bytes()), repetition)?;
            }
            (Kind::Struct, Plan::Struct(plan), _) => {
                let Some(fields) = self.fields(plan, value) else { return self.misfit(node, repetition) };
                for (position, child) in node.children.iter().enumerate() {
                    self.field(child, position, plan, fields, repetition)?;
                }
            }
            (Kind::List, _, Value::List(elements)) => {
                self.begin_collection(node, elements.len(), repetition)?;
                for element in elements {
                    self.value(&node.children[0], plan, element, repetition)?;
                    repetition = node.levels.repetition + 1;
                }
            }
            (Kind::Map, _, Value::Map(entries)) => {
                self.begin_collection(node, entries.len(), repetition)?;
                for (key, value) in entries {
                    self.bytes(&node.children[0], Some(key.as_bytes()), repetition)?;
                    self.value(&node.children[1], plan, value, repetition)?;
                    repetition = node.levels.repetition + 1;
                }
            }
            _ => self.misfit(node, repetition)?,
        }
        Ok(())
    }

    fn cast<'n>(
        &mut self,
        node: &'n Node,
        kind: Primitive,
        declared: Option<Primitive>,
        value: &Value<'_>,
        repetition: i16,
    ) -> Shredded<'n> {
        let mut own = Column::default();
        let rounded = match declared.map(|declared| (declared, push_primitive(&mut own, declared, value))) {
            Some((_, None)) => return self.misfit(node, repetition),
            // A row that is older than the column's type has what the field's own type has kept of the value.
            Some((declared, Some(_))) if self.is_legacy => Some(cell(&own, declared, 0)),
            _ => None,
        };
        let column = &mut self.columns[node.leaves.start];
        match push_cast(column, kind, rounded.as_ref().unwrap_or(value)) {
            Ok(()) => column.push_levels(node.levels.definition, repetition),
            Err(needed) => {
                self.outgrown = Some((node.id, needed));
                self.levels(node, node.levels.definition - 1, repetition);
            }
        }
        Ok(())
    }

    fn misfit<'n>(&mut self, node: &'n Node, repetition: i16) -> Shredded<'n> {
        if self.misfits.len() < MISFITS_MAX && self.misfits.iter().all(|(name, _)| *name != node.name) {
            self.misfits.push((node.name.clone(), node.kind));
        }
        self.null(node, repetition)
    }

    fn branch_for(&mut self, plan: &StructPlan, own: usize, value: &Value<'_>) -> usize {
        let mut others = plan.preferred.get(own).into_iter().flatten();
        let Some(other) = others.find(|other| !self.is_legacy && holds(other.kind, value)) else {
            return own;
        };
        if !self.merged_branches.contains(&other.description) {
            self.merged_branches.push(other.description.clone());
        }
        other.index
    }

    fn begin_value(&mut self, node: &Node, repetition: i16) -> &mut Column {
        let column = &mut self.columns[node.leaves.start];
        column.push_levels(node.levels.definition, repetition);
        column
    }

    fn begin_collection<'n>(&mut self, node: &'n Node, length: usize, repetition: i16) -> Shredded<'n> {
        let values = length.saturating_mul(node.leaves.len());
        self.values_left = self.values_left.checked_sub(values).ok_or(Rejection::TooLarge)?;
        if length == 0 {
            self.levels(node, node.levels.definition, repetition);
        }
        Ok(())
    }
}

/// Whether a branch of a union holds the value of a related branch without any loss.
fn holds(kind: Primitive, value: &Value<'_>) -> bool {
    match kind {
        Primitive::Long => unscaled(value, 0).is_some_and(|number| i64::try_from(number).is_ok()),
        Primitive::Int => unscaled(value, 0).is_some_and(|number| i32::try_from(number).is_ok()),
        Primitive::Decimal { precision, scale } => {
            unscaled(value, scale).is_some_and(|number| number.unsigned_abs() < 10_u128.pow(precision))
        }
        Primitive::Double | Primitive::Float => matches!(value, Value::Float(_)),
        Primitive::String => matches!(value, Value::String(_)),
        Primitive::Binary => matches!(value, Value::Bytes(_)),
        Primitive::Date => matches!(value, Value::Date(_)),
        Primitive::Timestamp | Primitive::Timestamptz => matches!(value, Value::Timestamp(_)),
        Primitive::Boolean | Primitive::Time | Primitive::Uuid | Primitive::Fixed(_) => false,
    }
}

/// Returns whether the value was stored exactly, or `None` if it does not fit the column.
fn push_primitive(column: &mut Column, kind: Primitive, value: &Value<'_>) -> Option<bool> {
    match (kind, value) {
        (Primitive::String, Value::String(text)) => column.push_bytes(text.as_bytes()),
        (Primitive::String, Value::Time(..)) => column.push_bytes(value.to_text().as_bytes()),
        (Primitive::Binary, Value::Bytes(bytes)) => column.push_bytes(bytes),
        (Primitive::Boolean, Value::Bool(value)) => column.numbers.push((*value).into()),
        (Primitive::Date, Value::Date(days)) if DAYS.contains(days) => column.numbers.push((*days).into()),
        (Primitive::Int, _) => column.numbers.push(i32::try_from(unscaled(value, 0)?).ok()?.into()),
        (Primitive::Long, _) => column.numbers.push(unscaled(value, 0)?.try_into().ok()?),
        (Primitive::Decimal { precision, scale }, _) => {
            column.push_decimal(
                unscaled(value, scale).filter(|number| number.unsigned_abs() < 10_u128.pow(precision))?,
            );
        }
        (Primitive::Float | Primitive::Double, Value::Float(value)) => column.push_double((*value).into()),
        (Primitive::Double, Value::Double(value)) => column.push_double(*value),
        (Primitive::Double, Value::Int(value)) => {
            column.push_double(*value as f64);
            return Some(*value as f64 as i128 == i128::from(*value));
        }
        (Primitive::Double, Value::Number(text)) => {
            let double = text.parse().ok().filter(|double: &f64| double.is_finite())?;
            column.push_double(double);
            // A number is preserved if the double prints with the same digits, as all short numbers do.
            let is_short = text.len() <= f64::DIGITS as usize && double.is_normal();
            let is_same = || significant_digits(text) == significant_digits(&format!("{double:e}"));
            return Some(is_short || double.to_string() == *text || is_same());
        }
        (Primitive::Timestamp | Primitive::Timestamptz, Value::Timestamp(timestamp)) => {
            let micros =
                timestamp.micros().filter(|micros| DAYS.contains(&(micros.div_euclid(DAY_MICROS) as i32)))?;
            column.numbers.push(micros);
            return Some(i128::from(micros) * 1000 == timestamp.nanos);
        }
        _ => return None,
    }
    Some(true)
}

/// Whether a value that was not stored exactly has lost digits before its decimal point. A number with an exponent
/// is a measurement rather than an identifier or a count.
fn is_rounded_whole(value: &Value<'_>) -> bool {
    match value {
        Value::Int(_) => true,
        Value::Number(text) if !text.contains(['e', 'E']) => text.parse().is_ok_and(|double: f64| {
            double.abs() >= DOUBLE_WHOLE_MAX && text.split('.').next() != Some(&format!("{double:.0}"))
        }),
        _ => false,
    }
}

/// The value times 10 to the power of `scale`, if that is an integer.
fn unscaled(value: &Value<'_>, scale: u32) -> Option<i128> {
    let decimal = match value {
        Value::Int(number) => Decimal { unscaled: (*number).into(), scale: 0 },
        Value::Decimal(decimal) => *decimal,
        Value::Number(text) => Decimal::parse(text)?,
        Value::Float(_) | Value::Double(_) => match value.as_f64()? {
            // The shortest digits of a large whole number are not exact.
            whole if whole.fract() == 0.0 => Decimal::parse(&format!("{whole:.0}"))?,
            number => Decimal::parse(&format!("{number:e}"))?,
        },
        _ => return None,
    };
    Some(if decimal.scale == scale { decimal.unscaled } else { decimal.rescale(scale)?.unscaled })
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or(number);
    mantissa.trim_matches(['-', '0', '.']).replace('.', "")
}
