//! Gives a column a type to which Iceberg cannot widen it.
//!
//! A field id keeps its type for ever, so the column is replaced by one with a new id, the same name and the same
//! position. Older snapshots then stay readable with their own schemas. The mapping remembers the former columns,
//! because a rollback brings back the files that have them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::evolution::Evolution;
use super::supertypes::is_nested_alike;
use super::{ColumnError, Columns, Field, Primitive, Schema, State, Type};

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Former {
    pub id: i32,
    /// The column that has its values now.
    pub successor: i32,
    /// A schema with only this column.
    schema: serde_json::Value,
    /// Whether it had structs, lists or maps that became JSON.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_flattened: bool,
    /// Whether its strings were JSON. Those of a successor are plain text.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_quoted: bool,
}

impl Evolution<'_> {
    /// Widens or replaces a column of a struct.
    pub fn change_type(&mut self, column: &mut Field, kind: Type) {
        if is_nested_alike(&column.kind, &kind, |old, new| old.widest() == new.widest()) {
            column.kind = kind;
        } else {
            self.replace(column, kind);
        }
    }

    /// `kind` has no structs.
    pub fn replace(&mut self, column: &mut Field, kind: Type) {
        fn renumber(field: &mut Field, last_id: &mut i32) {
            *last_id += 1;
            field.id = *last_id;
            field.kind.children_mut().iter_mut().for_each(|child| renumber(child, last_id));
        }
        let old = column.clone();
        (column.kind, column.required) = (kind, false);
        renumber(column, self.last_id);
        self.retire(old, column);
    }

    pub fn retire(&mut self, old: Field, successor: &Field) {
        let is_quoted = self.mapping.is_quoted(old.id);
        for binding in self.mapping.fields.iter_mut().filter(|binding| binding.id == old.id) {
            binding.id = successor.id;
        }
        for former in self.mapping.former.iter_mut().filter(|former| former.successor == old.id) {
            former.successor = successor.id;
        }
        if self.mapping.respelled.remove(&old.id) {
            self.mapping.respelled.insert(successor.id);
        }
        self.mapping.former.push(Former {
            id: old.id,
            successor: successor.id,
            is_flattened: !is_nested_alike(&old.kind, &successor.kind, |_, _| true),
            is_quoted,
            schema: Schema::new(vec![old]).to_json(),
        });
    }
}

impl Columns {
    /// Changes the type of a primitive column, which may be the element of a list or the value of a map.
    pub(crate) fn outgrow(&mut self, id: i32, kind: Primitive) {
        fn set(field: &mut Field, id: i32, kind: Primitive) -> bool {
            if field.id == id {
                field.kind = Type::Primitive(kind);
                return true;
            }
            !matches!(field.kind, Type::Struct(_))
                && field.kind.children_mut().iter_mut().any(|it| set(it, id, kind))
        }
        let State { schema, last_id, mapping } = Arc::make_mut(&mut self.current);
        let mut evolution = Evolution::new(mapping, last_id);
        for_each_struct(&mut schema.fields, &mut |columns| {
            for column in columns {
                let mut changed = column.clone();
                if set(&mut changed, id, kind) {
                    evolution.change_type(column, changed.kind);
                }
            }
        });
        self.is_reshaped = true;
    }

    /// Whether a column was replaced or removed, or has not held a value. Rows that were encoded with these
    /// columns must then be discarded, and be read again after the columns have been committed.
    pub(crate) fn is_reshaped(&self) -> bool {
        self.is_reshaped
    }

    /// The name, the old type and the new type of each column that the table has, and that is replaced.
    pub(crate) fn replacements(&self) -> Vec<(String, &Type, &Type)> {
        let (old, new) = (self.committed.described(), self.current.described());
        let replaced = self.current.mapping.former.iter().filter_map(|former| {
            let ((name, old), (_, new)) = (old.get(&former.id)?, new.get(&former.successor)?);
            Some((name.clone(), *old, *new))
        });
        replaced.collect()
    }

    /// Data files with a lower sequence number may have former columns instead of the current ones.
    pub(crate) fn rewritten_at(&self) -> i64 {
        self.current.mapping.rewritten_at.unwrap_or(0)
    }

    pub(crate) fn set_rewritten_at(&mut self, sequence_number: i64) {
        Arc::make_mut(&mut self.current).mapping.rewritten_at = Some(sequence_number);
    }

    /// The columns that any data file may have: each former one follows the current columns of its struct.
    pub(crate) fn with_former(&self) -> Result<Vec<Field>, ColumnError> {
        let mut fields = self.schema().fields.clone();
        // A later one may be the struct that contains the successor of an earlier one.
        for former in self.current.mapping.former.iter().rev() {
            let old = Schema::from_json(&former.schema)?.fields;
            for_each_struct(&mut fields, &mut |columns| {
                if columns.iter().any(|column| column.id == former.successor) {
                    columns.extend(old.iter().cloned());
                }
            });
        }
        Ok(fields)
    }

    /// The id of the column that has the values of a column now.
    pub(crate) fn successor(&self, id: i32) -> i32 {
        self.current.mapping.successor(id)
    }

    /// The name that the records have for a column of a struct, and whether the column has JSON.
    pub(crate) fn source_of(&self, id: i32) -> Option<(&str, bool)> {
        let id = self.successor(id);
        let source = &self.current.mapping.fields.iter().find(|binding| binding.id == id)?.source;
        Some((source.name(), source.class == "json" && self.current.mapping.is_quoted(id)))
    }

    /// Whether the strings of a former column were JSON.
    pub(crate) fn was_quoted(&self, id: i32) -> bool {
        self.current.mapping.former.iter().any(|former| former.id == id && former.is_quoted)
    }

    pub(crate) fn is_union(&self, id: i32) -> bool {
        self.current.mapping.is_union(id)
    }
}

/// Visits the top-level columns, and then the fields of each struct.
pub(super) fn for_each_struct(columns: &mut Vec<Field>, visit: &mut dyn FnMut(&mut Vec<Field>)) {
    fn descend(kind: &mut Type, visit: &mut dyn FnMut(&mut Vec<Field>)) {
        match kind {
            Type::Struct(columns) => for_each_struct(columns, visit),
            _ => kind.children_mut().iter_mut().for_each(|child| descend(&mut child.kind, visit)),
        }
    }
    visit(columns);
    columns.iter_mut().for_each(|column| descend(&mut column.kind, visit));
}
