//! What a round commits besides its rows and position: how values are decoded, and what was found in them.

use std::sync::Arc;

use crate::catalog::TableError;
use crate::columns::{Change, Columns};
use crate::commit::State;
use crate::decoding::{DECODING_PROPERTY, Decoding, FINDINGS_PROPERTY, Findings, Method, TableDecoding};
use crate::position::Position;

#[derive(Clone)]
pub(super) struct Remembered {
    pub decoding: Arc<TableDecoding>,
    pub findings: Findings,
    /// Whether the options have replaced the table's schema, and the position does not show that yet.
    is_schema_replaced: bool,
}

impl Remembered {
    pub fn of(table: &State) -> Remembered {
        let findings = table.findings.clone().unwrap_or_else(|| Findings::new(has_rows(table)));
        Remembered { decoding: table.decoding.clone(), findings, is_schema_replaced: false }
    }

    /// Updates a position that will be committed together with this.
    pub fn mark(&mut self, position: &mut Position) {
        if std::mem::take(&mut self.is_schema_replaced) {
            position.forget_schema_source();
        }
        if self.decoding.current.infers() {
            position.mark_inferred();
        }
    }

    pub fn change(&self, base: &State, columns: &Columns) -> Option<Change> {
        let decoding = (self.decoding != base.decoding).then(|| (DECODING_PROPERTY, self.decoding.encode()));
        let findings = Some(&self.findings).filter(|it| Some(*it) != base.findings.as_ref());
        let findings = findings.map(|findings| (FINDINGS_PROPERTY, findings.encode()));
        columns.change_with(decoding.into_iter().chain(findings).collect())
    }
}

/// Applies a command's options to a table once. After that, the writer follows the table, so two writers with
/// different options do not change it back and forth.
#[derive(Default)]
pub(super) struct MethodChoice {
    is_applied: bool,
    /// The method of the table's latest rows, as far as this writer knows.
    known: Option<Method>,
}

impl MethodChoice {
    pub fn choose(&mut self, options: &Decoding, table: &State) -> Result<Remembered, TableError> {
        let mut chosen = Remembered::of(table);
        if !self.is_applied {
            chosen.decoding = options.applied_to(&table.decoding);
        }
        let (old, new) = (&table.decoding.current, &chosen.decoding.current);
        let notes = table.position.as_ref().map(Position::notes);
        if notes.is_some_and(|notes| notes.is_inferred) && new.schema.is_none() {
            return Err(TableError::paused(
                format!("the table has an inferred schema, but no {DECODING_PROPERTY}"),
                "restore the property, or infer the schema again with --infer-schema",
            ));
        }
        if new.infers() && new.is_binary {
            return Err(TableError::paused(
                "--value-type binary cannot be used, because the table was written with --infer-schema",
                "leave out the option, or give --table another name to start a new table",
            ));
        }
        // Version 0.1.3 has stored only that there was a file, which is presumably this one.
        let continues_file = old.schema.is_none()
            && new.has_file()
            && notes.is_some_and(|notes| notes.schema_source == Some(options.schema_source(new)));
        self.known.get_or_insert_with(|| {
            if continues_file || !has_rows(table) { new.clone() } else { old.clone() }
        });
        self.is_applied |= old == new;
        chosen.is_schema_replaced = old.schema != new.schema && !continues_file;
        Ok(chosen)
    }

    /// Call this after a commit of `chosen`. Returns a note if it has changed how values are decoded.
    pub fn committed(&mut self, chosen: &Remembered, table: &State) -> Option<String> {
        // A round without any success does not store its method.
        let new = Some(&table.decoding.current).filter(|new| **new == chosen.decoding.current)?;
        let old =
            self.known.as_mut().filter(|old| *old != new).map(|old| std::mem::replace(old, new.clone()));
        self.is_applied |= self.known.is_some();
        Some(format!(
            "values are now decoded with {new} instead of {}; the existing rows are not decoded again, so they may \
             have their values in other columns",
            old?
        ))
    }
}

fn has_rows(table: &State) -> bool {
    table.rows.is_some_and(|rows| rows > 0)
}
