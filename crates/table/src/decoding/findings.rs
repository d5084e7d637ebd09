//! What writers have noticed about a table's records. It only causes warnings, so a version that does not know the
//! property may ignore it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin::schemas::View;
use ottla_schema::typed::Value;
use serde::{Deserialize, Serialize};

use crate::commit::State;
use crate::data::Observed;
use crate::source::checksum;

pub(crate) const FINDINGS_PROPERTY: &str = "ottla.findings";
/// The number of entries in each collection.
const ENTRIES_MAX: usize = 20;
/// Fewer consecutive values that do not fit are stray records, unless the schema has never fitted.
const UNFIT_RUN_MIN: u64 = 10;
/// The number of keys in plain JSON that a turn parses.
const JSON_KEYS_MAX: usize = 100;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Findings {
    /// Whether the table had rows before it had findings, as those of 0.1.3 do.
    pub has_old_rows: bool,
    /// The columns that are null where a value did not fit.
    pub misfit_columns: BTreeSet<String>,
    /// The `double` columns that have rounded a whole number.
    pub rounded_columns: BTreeSet<String>,
    /// Only with old rows: the branches of unions whose values are now stored in another branch.
    pub merged_branches: BTreeSet<String>,
    /// The number of values in long runs of which the schema fitted none, and the length of the current run.
    pub unfit_values: u64,
    unfit_run: u64,
    /// The checksum of how keys are encoded, by the checksum of the kind of keys to which that applies.
    key_forms: BTreeMap<u32, u32>,
    pub has_mixed_keys: bool,
}

impl Findings {
    pub fn new(has_old_rows: bool) -> Findings {
        Findings { has_old_rows, ..Findings::default() }
    }

    /// Leaves out what concerns rows with a `kafka_error`, if an upsert table has replaced or deleted all of them.
    pub fn still_true_of(&self, table: &State) -> Findings {
        let notes = table.position.as_ref().and_then(|position| position.notes().upsert.as_ref());
        if notes.is_none_or(|notes| notes.error_rows > 0) {
            return self.clone();
        }
        Findings { misfit_columns: BTreeSet::new(), unfit_values: 0, unfit_run: 0, ..self.clone() }
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("the keys are numbers")
    }

    pub fn add(&mut self, observed: &Observed) {
        let add = |known: &mut BTreeSet<String>, name: &str| {
            if known.len() < ENTRIES_MAX {
                known.insert(name.to_owned());
            }
        };
        observed.misfit_columns.iter().for_each(|name| add(&mut self.misfit_columns, name));
        observed.rounded_columns.iter().for_each(|name| add(&mut self.rounded_columns, name));
        if self.has_old_rows {
            observed.merged_branches.iter().for_each(|names| add(&mut self.merged_branches, names));
        }
    }

    /// Counts a value that has a schema.
    pub fn count_value(&mut self, fits: bool) {
        self.unfit_run = if fits { 0 } else { (self.unfit_run + 1).min(UNFIT_RUN_MIN + 1) };
        if self.unfit_run >= UNFIT_RUN_MIN {
            self.unfit_values += if self.unfit_run == UNFIT_RUN_MIN { UNFIT_RUN_MIN } else { 1 };
        }
    }

    /// Counts the current run, however short it is.
    pub fn count_unfit_run(&mut self) {
        if (1..UNFIT_RUN_MIN).contains(&self.unfit_run) {
            self.unfit_values += std::mem::replace(&mut self.unfit_run, UNFIT_RUN_MIN);
        }
    }

    fn add_key_form(&mut self, kind: u32, form: u32) {
        if self.key_forms.len() < ENTRIES_MAX {
            self.key_forms.entry(kind).or_insert(form);
        }
        self.has_mixed_keys |= self.key_forms.get(&kind).is_some_and(|known| *known != form);
    }
}

/// Notices that equal keys may differ in their bytes. Most keys cost one comparison.
#[derive(Default)]
pub(crate) struct KeyWatch {
    /// The id of the last key's reader, or 0, and the number of its bytes that are not its value.
    last: Option<(u64, usize)>,
    json_keys: usize,
}

impl KeyWatch {
    pub fn observe(&mut self, key: &[u8], view: &View<'_>, findings: &mut Findings) {
        const ALL_KEYS: u32 = 0;
        match view {
            View::Typed(typed) => {
                let current = Some((typed.reader.id(), key.len() - typed.body.len()));
                if self.last != current && typed.value().is_ok() {
                    self.last = current;
                    let start = typed.body.as_ptr().addr() - key.as_ptr().addr();
                    let wrapper = [&key[..start], &key[start + typed.body.len()..]].concat();
                    findings.add_key_form(ALL_KEYS, checksum(&wrapper));
                }
            }
            View::Plain(_) => {
                if self.last.replace((0, 0)) != Some((0, 0)) {
                    findings.add_key_form(ALL_KEYS, checksum(&[]));
                }
                if self.json_keys < JSON_KEYS_MAX && key.starts_with(b"{") {
                    self.json_keys += 1;
                    json_form(key).into_iter().for_each(|(kind, form)| findings.add_key_form(kind, form));
                }
            }
            View::Null | View::Undecodable(_) | View::Unavailable(_) => {}
        }
    }
}

/// The checksums of an object's sorted names, and of their order and the spaces around the first.
fn json_form(key: &[u8]) -> Option<(u32, u32)> {
    let value = Value::parse_json(key).ok()?;
    let mut names = Vec::from_iter(value.members().map(|(name, _)| name));
    let colon = key.iter().position(|byte| *byte == b':')?;
    let form = format!("{names:?} {colon} {}", key.get(colon + 1)?.is_ascii_whitespace());
    names.sort_unstable();
    Some((checksum(format!("{names:?}").as_bytes()), checksum(form.as_bytes())))
}

#[cfg(test)]
mod tests {
    use ottla_admin::schemas::Typed;
    use ottla_schema::typed::Envelopes;

    use super::*;

    #[test]
    fn only_long_runs_of_unfit_values_count() {
        let mut findings = Findings::default();
        for (run, total) in [(9, 0), (12, 12), (1, 12), (10, 22)] {
            (0..=run).for_each(|index| findings.count_value(index == run));
            assert_eq!(findings.unfit_values, total);
        }
    }

    #[test]
    fn keys_are_mixed_if_equal_ones_would_differ() {
        let envelope = |kind: &str, n: i32| format!(r#"{{"schema":{{"type":"{kind}"}},"payload":{n}}}"#);
        let plain = |keys: [&str; 2]| keys.map(str::to_owned);
        for (keys, is_mixed) in [
            ([envelope("int32", 1), envelope("int32", 100)], false),
            ([envelope("int32", 1), envelope("int64", 2)], true),
            ([envelope("int32", 1), "1".to_owned()], true),
            (plain([r#"{"a":1,"b":2}"#, r#"{"a":10,"b":" "}"#]), false),
            (plain([r#"{"a":1}"#, r#"{"b": 1}"#]), false),
            (plain([r#"{"a":1}"#, r#"{"a": 1}"#]), true),
            (plain([r#"{"a":1,"b":2}"#, r#"{"b":2,"a":1}"#]), true),
        ] {
            let (mut findings, mut watch, envelopes) =
                (Findings::default(), KeyWatch::default(), Envelopes::default());
            for key in keys.iter().map(String::as_bytes) {
                let view = envelopes.open(key).map(|(reader, body)| View::Typed(Typed { reader, body }));
                watch.observe(key, &view.unwrap_or(View::Plain(key)), &mut findings);
            }
            assert_eq!(findings.has_mixed_keys, is_mixed, "{keys:?}");
        }
    }
}
