//! The counts and bounds of a column, with which query engines skip files.

use parquet::file::statistics::Statistics;

use super::ColumnMetrics;
use super::batch::Column;
use super::layout::{Leaf, signed_size};
use crate::columns::Primitive;

/// The length of a bound in characters or bytes, as in Iceberg's default metrics mode, `truncate(16)`.
const BOUND_LENGTH_MAX: usize = 16;
/// A prefix of this size tells whether a string has more than `BOUND_LENGTH_MAX` characters.
pub(super) const PREFIX_BYTES: usize = 4 * (BOUND_LENGTH_MAX + 1);

/// Only the range for the column's type is used.
#[derive(Default)]
pub(super) struct Bounds {
    values: usize,
    nulls: usize,
    nans: usize,
    integers: Option<(i128, i128)>,
    doubles: Option<(f64, f64)>,
    prefixes: Option<(Vec<u8>, Vec<u8>)>,
}

impl Bounds {
    pub fn add(&mut self, kind: Primitive, column: &Column) {
        let indexes = 0..column.numbers.len();
        self.values += column.definitions.len();
        self.nulls += column.definitions.len() - indexes.len();
        match kind {
            Primitive::Float | Primitive::Double => {
                let values = indexes.map(|index| column.double(index));
                self.nans += values.clone().filter(|value| value.is_nan()).count();
                self.doubles = values.fold(self.doubles, extend);
            }
            Primitive::String | Primitive::Binary | Primitive::Uuid | Primitive::Fixed(_) => {}
            _ => self.integers = indexes.map(|index| column.integer(kind, index)).fold(self.integers, extend),
        }
    }

    /// Strings are expensive to compare, so their range is taken from the statistics of each row group.
    pub fn add_statistics(&mut self, statistics: Option<&Statistics>) {
        let Some(Statistics::ByteArray(strings)) = statistics else { return };
        let known = self.prefixes.as_ref().map(|(lower, upper)| (&lower[..], &upper[..]));
        let prefix = |value: &[u8]| value[..value.len().min(PREFIX_BYTES)].to_vec();
        let ends = [strings.min_bytes_opt(), strings.max_bytes_opt()].into_iter().flatten();
        self.prefixes = ends.fold(known, extend).map(|(lower, upper)| (prefix(lower), prefix(upper)));
    }

    pub fn metrics(&self, leaf: &Leaf, size: i64) -> ColumnMetrics {
        let (lower, upper) = self.serialize(leaf.kind).unzip();
        let nans = (leaf.kind.widest() == Primitive::Double).then_some(self.nans as i64);
        ColumnMetrics {
            id: leaf.id,
            size,
            values: self.values as i64,
            nulls: self.nulls as i64,
            nans,
            lower,
            upper,
        }
    }

    fn serialize(&self, kind: Primitive) -> Option<(Vec<u8>, Vec<u8>)> {
        let integers =
            |bytes: fn(i128) -> Vec<u8>| self.integers.map(|(lower, upper)| (bytes(lower), bytes(upper)));
        // Engines disagree on how NaN compares, and on whether -0 equals 0. So a column with a NaN has no
        // bounds, and a bound of zero includes both zeros.
        let doubles = |bytes: fn(f64) -> Vec<u8>| {
            let (lower, upper) = self.doubles.filter(|_| self.nans == 0)?;
            Some((
                bytes(if lower == 0.0 { -0.0 } else { lower }),
                bytes(if upper == 0.0 { 0.0 } else { upper }),
            ))
        };
        match kind {
            Primitive::Boolean => integers(|value| vec![value as u8]),
            Primitive::Int | Primitive::Date => integers(|value| (value as i32).to_le_bytes().to_vec()),
            Primitive::Long | Primitive::Time | Primitive::Timestamp | Primitive::Timestamptz => {
                integers(|value| (value as i64).to_le_bytes().to_vec())
            }
            Primitive::Decimal { .. } => {
                integers(|value| value.to_be_bytes()[16 - signed_size(value)..].to_vec())
            }
            Primitive::Float => doubles(|value| (value as f32).to_le_bytes().to_vec()),
            Primitive::Double => doubles(|value| value.to_le_bytes().to_vec()),
            Primitive::String => {
                let (lower, upper) = self.prefixes.as_ref()?;
                let characters = |prefix: &[u8]| String::from_utf8_lossy(prefix).chars().collect();
                let next = |character: char| (character..=char::MAX).nth(1);
                let (lower, upper) = truncate(characters(lower), characters(upper), next)?;
                Some((String::from_iter(lower).into_bytes(), String::from_iter(upper).into_bytes()))
            }
            Primitive::Binary => {
                let (lower, upper) = self.prefixes.clone()?;
                truncate(lower, upper, |byte| byte.checked_add(1))
            }
            // Only other engines write these types.
            Primitive::Uuid | Primitive::Fixed(_) => None,
        }
    }
}

fn extend<T: Copy + PartialOrd>(range: Option<(T, T)>, value: T) -> Option<(T, T)> {
    Some(match range {
        None => (value, value),
        Some((lower, upper)) if value > upper => (lower, value),
        Some((lower, upper)) if value < lower => (value, upper),
        Some(range) => range,
    })
}

/// Shortens both bounds, and rounds the upper one up. Returns `None` if no short upper bound exists.
fn truncate<T>(mut lower: Vec<T>, mut upper: Vec<T>, next: fn(T) -> Option<T>) -> Option<(Vec<T>, Vec<T>)> {
    lower.truncate(BOUND_LENGTH_MAX);
    if upper.len() > BOUND_LENGTH_MAX {
        upper.truncate(BOUND_LENGTH_MAX);
        let last = std::iter::from_fn(|| upper.pop()).find_map(next)?;
        upper.push(last);
    }
    Some((lower, upper))
}
