//! Finds the fields whose values are spread over several columns, or are in none. All of this is derived from the
//! mapping, so it also covers what other writers and earlier versions have done.

use std::collections::{BTreeMap, BTreeSet};

use super::mapping::{Slot, TOP_LEVEL};
use super::{Columns, Field, Type, sql_name};

/// A column's full name, and its type.
pub(crate) type Described<'a> = (String, &'a Type);

impl Columns {
    /// For each field with several columns, its name and these columns, the oldest first. Dropped ones do not count.
    pub(crate) fn split_fields(&self) -> Vec<(String, Vec<Described<'_>>)> {
        let mapping = &self.current.mapping;
        // By parent and converted name: the id of each column, and the first version that has stored the name in it.
        let mut groups: BTreeMap<(i32, String), BTreeMap<i32, usize>> = BTreeMap::new();
        let mut seen = vec![false; mapping.fields.len()];
        for (number, version) in mapping.versions.iter().enumerate() {
            for slot in &version.fields {
                let Slot::Bound(index) = *slot else { continue };
                let binding = &mapping.fields[index];
                if !std::mem::replace(&mut seen[index], true) {
                    for name in [binding.source.name()].into_iter().chain(binding.source.former_names()) {
                        groups
                            .entry((binding.parent, sql_name(name)))
                            .or_default()
                            .entry(binding.id)
                            .or_insert(number);
                    }
                }
            }
        }
        // Similar names that have appeared together are different fields.
        groups.retain(|_, columns| BTreeSet::from_iter(columns.values()).len() > 1);
        let (described, mut reported) = (self.described(), BTreeSet::new());
        let splits = groups.into_iter().filter_map(|((_, name), ids)| {
            let columns = Vec::from_iter(ids.keys().filter_map(|id| described.get(id).cloned()));
            (columns.len() > 1 && reported.insert(Vec::from_iter(ids.into_keys()))).then_some((name, columns))
        });
        splits.collect()
    }

    /// If the table has both, the name of the column for values without a schema, and those for fields.
    pub(crate) fn plain_and_typed(&self) -> Option<(&str, Vec<&str>)> {
        let (mapping, fields) = (&self.current.mapping, &self.schema().fields);
        let plain = fields.iter().find(|field| Some(field.id) == mapping.plain)?;
        let is_typed =
            |field: &&Field| mapping.fields.iter().any(|it| it.parent == TOP_LEVEL && it.id == field.id);
        let typed = Vec::from_iter(fields.iter().filter(is_typed).map(|field| field.name.as_str()));
        (!typed.is_empty()).then_some((&plain.name, typed))
    }

    /// The names of the fields that got no column because of a limit.
    pub(crate) fn unstored_fields(&self) -> BTreeSet<&str> {
        let slots = self.current.mapping.versions.iter().flat_map(|version| &version.fields);
        slots
            .filter_map(|slot| if let Slot::Unstored(name) = slot { Some(name.as_str()) } else { None })
            .collect()
    }

    fn described(&self) -> BTreeMap<i32, Described<'_>> {
        fn add<'a>(fields: &'a [Field], prefix: &str, all: &mut BTreeMap<i32, Described<'a>>) {
            for field in fields {
                let name = format!("{prefix}{}", field.name);
                add(field.kind.children(), &format!("{name}."), all);
                all.insert(field.id, (name, &field.kind));
            }
        }
        let mut all = BTreeMap::new();
        add(&self.schema().fields, "", &mut all);
        all
    }
}
