//! Finds the fields whose values are spread over several columns, share one with another field, or are in none.
//! All of this is derived from the mapping, so it also covers what earlier versions of Ottla have done.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::evolution::Evolution;
use super::mapping::{Binding, Relation, Slot, TOP_LEVEL};
use super::replacement::for_each_struct;
use super::supertypes::{common_type, innermost};
use super::{Columns, Field, State, Type, sql_name};

/// A column's full name, and its type.
pub(super) type Described<'a> = (String, &'a Type);

/// A field with several columns. Dropped ones do not count.
#[derive(PartialEq)]
pub(crate) struct Split {
    pub field: String,
    /// The oldest first.
    ids: Vec<i32>,
    pub columns: Vec<String>,
    /// The type of one column for all values, if they can be merged.
    pub merged: Option<Type>,
}

impl Columns {
    pub(crate) fn splits(&self) -> Vec<Split> {
        let mapping = &self.current.mapping;
        let is_distinct = |binding: &&Binding| binding.relation == Some(Relation::Distinct);
        let distinct = BTreeSet::from_iter(mapping.fields.iter().filter(is_distinct).map(|it| it.id));
        // By parent and converted name: the id of each column, and the first version that has stored the name in it.
        let mut groups: BTreeMap<(i32, String), BTreeMap<i32, usize>> = BTreeMap::new();
        let mut seen = vec![false; mapping.fields.len()];
        for (number, version) in mapping.versions.iter().enumerate() {
            for slot in &version.fields {
                let Slot::Bound(index) = *slot else { continue };
                let binding = &mapping.fields[index];
                if !std::mem::replace(&mut seen[index], true) && !distinct.contains(&binding.id) {
                    for name in binding.source.sql_names() {
                        groups.entry((binding.parent, name)).or_default().entry(binding.id).or_insert(number);
                    }
                }
            }
        }
        // Similar names that have appeared together are different fields. So are two fields of a named record type,
        // whereas an inferred schema keeps the names that no longer occur.
        groups.retain(|_, columns| {
            let mut named = mapping.versions.iter().filter(|version| !version.record.is_empty());
            BTreeSet::from_iter(columns.values()).len() > 1
                && named.all(|it| {
                    mapping.bindings(&it.fields).filter(|it| columns.contains_key(&it.id)).count() < 2
                })
        });
        let (described, mut reported) = (self.current.described(), BTreeSet::new());
        let splits = groups.into_iter().filter_map(|((_, field), first_versions)| {
            let mut ids =
                Vec::from_iter(first_versions.keys().copied().filter(|id| described.contains_key(id)));
            ids.sort_by_key(|id| first_versions[id]);
            if ids.len() < 2 || !reported.insert(ids.clone()) {
                return None;
            }
            let mut types = ids.iter().map(|id| described[id].1);
            let first = types.next()?.clone();
            let merged = types.try_fold(first, |merged, kind| common_type(&merged, kind));
            let merged = merged.filter(|kind| !matches!(innermost(kind), Type::Struct(_)));
            let columns = ids.iter().map(|id| format!("{} ({})", described[id].0, described[id].1.summary()));
            Some(Split { field, columns: columns.collect(), ids, merged })
        });
        splits.collect()
    }

    /// Replaces the columns of each split field with one that has the name of the oldest.
    pub(crate) fn merge_splits(&mut self) {
        self.merge_splits_except(&[]);
    }

    /// Merges only what the table does not have yet: an Avro alias can reveal that two columns are one field.
    pub(crate) fn merge_new_splits(&mut self) {
        if !Arc::ptr_eq(&self.current, &self.committed) {
            self.merge_splits_except(&Columns { current: self.committed.clone(), ..self.clone() }.splits());
        }
    }

    fn merge_splits_except(&mut self, kept: &[Split]) {
        let is_due = |it: &Split| it.merged.is_some() && kept.iter().all(|kept| kept.field != it.field);
        while let Some(Split { ids, merged: Some(kind), .. }) = self.splits().into_iter().find(is_due) {
            let State { schema, last_id, mapping } = Arc::make_mut(&mut self.current);
            let mut evolution = Evolution::new(mapping, last_id);
            for_each_struct(&mut schema.fields, &mut |columns| {
                let others = Vec::from_iter(columns.extract_if(.., |column| ids[1..].contains(&column.id)));
                if let Some(column) = columns.iter_mut().find(|column| column.id == ids[0]) {
                    evolution.replace(column, kind.clone());
                    others.into_iter().for_each(|other| evolution.retire(other, column));
                }
            });
            self.is_reshaped = true;
        }
    }

    /// The columns in which an earlier version has stored two Protobuf fields because they have the same number,
    /// each with these fields.
    pub(crate) fn unconfirmed_renames(&self) -> Vec<(String, &str, &str)> {
        let mut first = BTreeMap::new();
        let mut renames = BTreeMap::new();
        for binding in self.current.mapping.fields.iter().filter(|it| it.source.has_number()) {
            let name = binding.source.name();
            let original = *first.entry((binding.id, binding.source.key())).or_insert(name);
            if sql_name(original) != sql_name(name) {
                let is_confirmed = &mut renames.entry((binding.id, original, name)).or_insert(false);
                **is_confirmed |= binding.relation == Some(Relation::Same);
            }
        }
        renames.retain(|_, is_confirmed| !*is_confirmed);
        let described = self.current.described();
        renames
            .into_keys()
            .filter_map(|(id, old, new)| Some((described.get(&id)?.0.clone(), old, new)))
            .collect()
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
}

impl State {
    pub(super) fn described(&self) -> BTreeMap<i32, Described<'_>> {
        fn add<'a>(fields: &'a [Field], prefix: &str, all: &mut BTreeMap<i32, Described<'a>>) {
            for field in fields {
                let name = format!("{prefix}{}", field.name);
                add(field.kind.children(), &format!("{name}."), all);
                all.insert(field.id, (name, &field.kind));
            }
        }
        let mut all = BTreeMap::new();
        add(&self.schema.fields, "", &mut all);
        all
    }
}
