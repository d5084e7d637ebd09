//! Decides whether the values of a turn fit their schemas well enough to be committed.
//!
//! A bad record gets a row with `kafka_error`. But rows are never decoded again, so the table pauses if the errors
//! show that the schema is wrong, or that the producers have changed their format.

use crate::catalog::TableError;
use crate::data::{Observed, is_null_envelope};
use crate::decoding::{Method, Resolved};
use crate::source::SourceRecord;

/// The values of `--accept` that store values although they do not fit their schema, or are rounded.
const UNKNOWN_SCHEMAS: &str = "unknown-schemas";
const ROUNDED_NUMBERS: &str = "rounded-numbers";
/// Fewer consecutive values that do not fit are stray records, unless the schema has never fitted.
const UNFIT_RUN_MIN: u64 = 10;

#[derive(Default)]
pub(super) struct Fit {
    /// Whether the schema of any value was found, or any value needs none.
    has_known_value: bool,
    has_unknown_schema: bool,
    /// The number of the latest values that have not fitted, including those of earlier turns.
    pub unfit_run: u64,
    /// Why the first of them in this turn has not fitted.
    unfit_reason: Option<String>,
}

impl Fit {
    pub fn new(unfit_run: u64) -> Fit {
        Fit { unfit_run, ..Fit::default() }
    }

    /// Counts the writer's last row. `lacks_schema` is whether it has an error because no schema was found.
    pub fn count(
        &mut self,
        record: &SourceRecord<'_>,
        resolved: &Resolved<'_>,
        observed: &Observed,
        lacks_schema: bool,
        reason: impl FnOnce() -> String,
    ) {
        let fits = observed.last_fits;
        let has_value = record.value.is_some_and(|value| !is_null_envelope(value));
        let is_unknown =
            lacks_schema || (fits == Some(false) && (resolved.is_from_file || resolved.is_inferred));
        self.has_unknown_schema |= is_unknown;
        self.has_known_value |= match resolved.is_from_file {
            true => fits == Some(true),
            false => has_value && !is_unknown,
        };
        if is_unknown || fits == Some(false) || observed.last_violates_json_schema {
            self.unfit_run = UNFIT_RUN_MIN.min(self.unfit_run + 1);
            self.unfit_reason.get_or_insert_with(reason);
        } else if fits.is_some() || (has_value && resolved.is_plain()) {
            (self.unfit_run, self.unfit_reason) = (0, None);
        }
    }

    /// Whether any value has needed a schema, or has shown that it needs none.
    pub fn has_values(&self) -> bool {
        self.has_known_value || self.has_unknown_schema
    }

    /// A source of schemas that is new to the table must know at least one value.
    pub fn check(
        &mut self,
        method: &Method,
        is_new_source: bool,
        accepted: &[String],
    ) -> Result<(), TableError> {
        let Some(reason) = &self.unfit_reason else { return Ok(()) };
        if accepted.iter().any(|id| id == UNKNOWN_SCHEMAS) {
            self.unfit_run = 0;
            return Ok(());
        }
        let problem = match is_new_source && self.has_unknown_schema && !self.has_known_value {
            true if method.infers() => "no schema can be inferred from any of the next records".to_owned(),
            true if method.has_file() => "the schema file fits none of the next records".to_owned(),
            true => "no schema was found for any of the next records".to_owned(),
            false if self.unfit_run < UNFIT_RUN_MIN => return Ok(()),
            false if method.infers() => format!(
                "at least {UNFIT_RUN_MIN} consecutive records do not fit the schema, or have only fields beyond its limit of columns"
            ),
            false => format!("at least {UNFIT_RUN_MIN} consecutive records do not fit the schema"),
        };
        let options = if method.infers() { "" } else { "--registry, --schema-file and " };
        Err(TableError::paused(
            format!("{problem} ({reason})"),
            &format!(
                "check {options}the format that the producers write, or store what does not fit only in kafka_raw \
                 with --accept {UNKNOWN_SCHEMAS}"
            ),
        ))
    }
}

/// JSON Schema's `number` allows whole numbers that its `double` column cannot hold.
pub(super) fn check_rounding(observed: &Observed, accepted: &[String]) -> Result<(), TableError> {
    match observed.rounded_columns.first() {
        Some(column) if !accepted.iter().any(|id| id == ROUNDED_NUMBERS) => Err(TableError::paused(
            format!("column {column} is a double, and would round a large whole number in the next records"),
            &format!(
                "if the records have no schema id, declare the field as an integer or a decimal in a --schema-file; otherwise keep the exact number only in \
                 kafka_raw with --accept {ROUNDED_NUMBERS}"
            ),
        )),
        _ => Ok(()),
    }
}
