//! What writers have noticed about a table's records. No row depends on it, so a version that does not know the
//! property may ignore it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin::schemas::View;
use ottla_schema::typed::Value;
use serde::{Deserialize, Serialize};

use crate::data::Observed;
use crate::source::checksum;

pub(crate) const FINDINGS_PROPERTY: &str = "ottla.findings";
/// The number of entries in each collection.
const ENTRIES_MAX: usize = 20;
/// The number of keys in plain JSON that a turn parses.
const JSON_KEYS_MAX: usize = 100;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Findings {
    /// Whether the table had rows before it had findings, as those of 0.1.3 do.
    pub has_old_rows: bool,
    /// The `double` columns that have rounded a whole number.
    pub rounded_columns: BTreeSet<String>,
    /// Only with old rows: the branches of unions whose values are now stored in another branch.
    pub merged_branches: BTreeSet<String>,
    /// The number of the latest values that have not fitted their schema.
    pub unfit_run: u64,
    /// The checksum of how keys are encoded, by the checksum of the kind of keys to which that applies.
    key_forms: BTreeMap<u32, u32>,
    pub has_mixed_keys: bool,
}

impl Findings {
    pub fn new(has_old_rows: bool) -> Findings {
        Findings { has_old_rows, ..Findings::default() }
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
        observed.rounded_columns.iter().for_each(|name| add(&mut self.rounded_columns, name));
        if self.has_old_rows {
            observed.merged_branches.iter().for_each(|names| add(&mut self.merged_branches, names));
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
