//! Tells objects whose keys are data, such as identifiers and dates, from those whose keys name fields.

use std::collections::HashMap;
use std::mem::discriminant;

use super::{COLUMNS_MAX, Node};
use crate::typed::Value;

/// The number of keys from which rare keys count as data, in a nested object and at the top level.
const RARE_KEYS_MIN: usize = 20;
const RARE_TOP_KEYS_MIN: usize = 100;
/// An object with ordinary fields may also have so many whose names look like data, such as `2fa` or `404`.
const DATA_FIELDS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 255;

/// The members of all objects at one path.
pub(super) struct Fields<'a> {
    objects: usize,
    /// In the order of their first occurrence.
    pub by_name: Vec<(&'a str, Vec<&'a Value<'a>>)>,
}

impl<'a> Fields<'a> {
    /// Ignores the values that are not objects.
    pub fn of(values: &[&'a Value<'a>]) -> Fields<'a> {
        let (mut fields, mut indexes) = (Fields { objects: 0, by_name: Vec::new() }, HashMap::new());
        for value in values {
            let Value::Map(members) = value else { continue };
            fields.objects += usize::from(!members.is_empty());
            for (name, value) in members {
                let index = *indexes.entry(&**name).or_insert_with(|| {
                    fields.by_name.push((name, Vec::new()));
                    fields.by_name.len() - 1
                });
                fields.by_name[index].1.push(value);
            }
        }
        fields
    }

    pub fn values(&self) -> Vec<&'a Value<'a>> {
        self.by_name.iter().flat_map(|(_, values)| values).copied().collect()
    }

    /// At the top level, a map leaves the table with a single column, so it takes more evidence.
    pub fn are_data(&self, is_top_level: bool) -> bool {
        let (count, names) = (self.by_name.len(), self.by_name.iter().map(|(name, _)| *name));
        let occurrences = self.by_name.iter().map(|(_, values)| values.len());
        if is_top_level {
            return names.clone().all(is_data)
                || (count >= RARE_TOP_KEYS_MIN
                    && occurrences.max() <= Some(self.objects / 10)
                    && self.have_one_type());
        }
        let is_numbered = |name: &str| name.bytes().filter(u8::is_ascii_digit).count() >= 4;
        let are_rare = 4 * occurrences.sum::<usize>() <= self.objects * count;
        count > COLUMNS_MAX
            || 2 * names.filter(|name| is_data(name) || is_numbered(name)).count() > count
            || (count >= RARE_KEYS_MIN && are_rare && self.have_one_type())
    }

    fn have_one_type(&self) -> bool {
        let mut kinds = self.values().into_iter().filter(|value| !value.is_null()).map(|value| match value {
            Value::Number(_) => discriminant(&Value::Int(0)),
            value => discriminant(value),
        });
        kinds.next().is_none_or(|first| kinds.all(|kind| kind == first))
    }
}

/// Whether an object with these fields may get another with this name.
pub(super) fn may_be_field(name: &str, fields: &[(String, Node)]) -> bool {
    let data_fields = || fields.iter().filter(|(name, _)| is_data(name)).take(DATA_FIELDS_MAX).count();
    name.len() <= NAME_BYTES_MAX && (!is_data(name) || data_fields() < DATA_FIELDS_MAX)
}

/// Numbers, dates, addresses, UUIDs, hashes and paths.
fn is_data(name: &str) -> bool {
    let is_hex = name.len() >= 8
        && name.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        && name.bytes().any(|byte| byte.is_ascii_digit());
    is_hex
        || name.trim_start_matches(['-', '+']).starts_with(|first: char| first.is_ascii_digit())
        || name.find('@').is_some_and(|at| at > 0)
        || name.starts_with('/')
        || name.contains("://")
        || name.len() > NAME_BYTES_MAX
}
