//! Notices Debezium's decimals in JSON without a schema. By default, they are the Base64 of their unscaled values, and
//! only the schema has the scale.
//!
//! Many words are valid Base64 too, so a field is judged by all of its values. One that is no number clears it.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ottla_schema::typed::{Decimal, Value};

use super::Change;
use crate::columns::sql_name;
use crate::data::Body;
use crate::source::checksum;

/// Of the further rows of a turn, only those with padding are examined.
const ROWS_MAX: usize = 1000;
const FIELDS_MAX: usize = 2000;
/// Each snapshot of the table has these.
const STORED_FIELDS_MAX: usize = 100;
/// Longer values are more likely UUIDs and hashes.
const BYTES_MAX: usize = 14;
/// Without padding or a telling name, so many different values are needed.
const IRREGULAR_MIN: usize = 12;
const NUMERIC_NAMES: [&str; 16] = [
    "amount", "amt", "balance", "budget", "cost", "discount", "fee", "price", "qty", "quantity", "rate",
    "revenue", "salary", "sum", "tax", "total",
];

#[derive(Default)]
pub(super) struct DecimalWatch {
    /// The number of rows since the last call of `take_suspects`.
    rows: usize,
    fields: BTreeMap<String, Evidence>,
}

#[derive(Default)]
struct Evidence {
    is_text: bool,
    /// A value that can hardly be anything else than a decimal.
    example: Option<String>,
    values: usize,
    /// The first values that are spelled like no word or code, and the numbers of all such and of negative ones.
    irregular: BTreeSet<String>,
    irregular_values: usize,
    negative_values: usize,
}

impl DecimalWatch {
    pub fn observe(&mut self, change: &Change<'_>) {
        let Some(json) = change.json_row.filter(|_| change.event.is_some_and(|event| !event.is_document))
        else {
            return;
        };
        self.rows += 1;
        if self.rows > ROWS_MAX && !json.contains("=\"") {
            return;
        }
        match &change.body {
            Body::Typed { value, .. } => self.add_row(value),
            _ => Value::parse_json(json.as_bytes()).iter().for_each(|row| self.add_row(row)),
        }
    }

    /// The fields that seem to be decimals, each with one of its values. `text_fields` keeps those that are cleared for later runs.
    pub fn take_suspects(&mut self, text_fields: &mut BTreeSet<u32>) -> Vec<(String, String)> {
        let mut suspects = Vec::new();
        for (name, evidence) in &self.fields {
            let id = checksum(name.as_bytes());
            if evidence.is_text && text_fields.len() < STORED_FIELDS_MAX {
                text_fields.insert(id);
            } else if !text_fields.contains(&id) {
                suspects.extend(evidence.suspect(name).map(|example| (name.clone(), example.clone())));
            }
        }
        self.rows = 0;
        self.fields.retain(|_, evidence| evidence.is_text);
        suspects
    }

    fn add_row(&mut self, row: &Value<'_>) {
        for (name, value) in row.members() {
            let value = if let Value::List(items) = value { items.first().unwrap_or(value) } else { value };
            // A decimal without a declared scale is an object.
            let scaled =
                value.get("value").filter(|_| value.get("scale").is_some() && value.members().count() == 2);
            let Some(text) = scaled.unwrap_or(value).as_str() else { continue };
            if !self.fields.contains_key(name) && self.fields.len() < FIELDS_MAX {
                self.fields.insert(name.to_owned(), Evidence::default());
            }
            if let Some(evidence) = self.fields.get_mut(name).filter(|it| !it.is_text) {
                evidence.add(text, scaled.is_some());
            }
        }
    }
}

impl Evidence {
    fn add(&mut self, text: &str, has_scale: bool) {
        // The user may have changed `decimal.handling.mode` since, which leaves the earlier values as they are.
        if ottla_admin::changes::is_placeholder(&Value::String(text.into())) || Decimal::parse(text).is_some()
        {
            return;
        }
        let mut buffer = [0; BYTES_MAX];
        let bytes = BASE64_STANDARD.decode_slice(text, &mut buffer).map(|length| &buffer[..length]);
        let (first, is_readable) = match bytes {
            // Java writes no redundant sign byte.
            Ok([] | [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..]) | Err(_) => return self.is_text = true,
            Ok(bytes) => (bytes[0], bytes.len() > 3 && bytes.iter().all(|byte| (b' '..=b'~').contains(byte))),
        };
        self.values += 1;
        if has_scale || text.ends_with('=') && !is_readable {
            self.example.get_or_insert_with(|| text.to_owned());
        }
        let has_lower = text.bytes().any(|byte| byte.is_ascii_lowercase());
        let is_word = text
            .trim_end_matches(|it: char| it.is_ascii_digit())
            .bytes()
            .skip(1)
            .all(|it| it.is_ascii_lowercase());
        if has_lower && !is_word && text.bytes().any(|byte| byte.is_ascii_uppercase()) {
            self.irregular_values += 1;
            self.negative_values += usize::from(first >= 0x80);
            if self.irregular.len() < IRREGULAR_MIN {
                self.irregular.insert(text.to_owned());
            }
        }
    }

    fn suspect(&self, name: &str) -> Option<&String> {
        let has_numeric_name =
            || sql_name(name).rsplit('_').next().is_some_and(|it| NUMERIC_NAMES.contains(&it));
        // Half of all random identifiers would be negative numbers.
        let are_numbers =
            self.irregular.len() == IRREGULAR_MIN && self.negative_values * 20 < self.irregular_values;
        let irregular = self.irregular.first().filter(|_| self.irregular_values * 2 >= self.values);
        self.example
            .as_ref()
            .or(irregular.filter(|_| are_numbers || has_numeric_name()))
            .filter(|_| !self.is_text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_suspect(name: &str, values: impl IntoIterator<Item = String>) -> bool {
        let mut watch = DecimalWatch::default();
        for value in values {
            watch.add_row(&Value::parse_json(format!(r#"{{"{name}":{value}}}"#).as_bytes()).unwrap());
        }
        !watch.take_suspects(&mut BTreeSet::new()).is_empty()
    }

    fn quoted(words: &str) -> Vec<String> {
        words.split(' ').map(|word| format!("{word:?}")).collect()
    }

    fn encoded(bytes: &[u8]) -> String {
        format!("{:?}", BASE64_STANDARD.encode(bytes))
    }

    #[test]
    fn decimals_are_noticed_with_and_without_padding() {
        assert!(is_suspect("x", quoted("BNI=")));
        assert!(is_suspect("x", quoted("AA== 12.50")));
        assert!(is_suspect("x", [r#"["BNI="]"#.to_owned()]));
        assert!(is_suspect("x", [r#"{"scale":2,"value":"AeJA"}"#.to_owned()]));
        assert!(is_suspect("unitPrice", quoted("AeJA")));
        assert!(is_suspect("x", (1..40_u32).map(|n| encoded(&(40_000 + n * 9973).to_be_bytes()[1..]))));
    }

    #[test]
    fn words_codes_and_binary_data_are_not_decimals() {
        for words in [
            "Oslo Lund Bern",
            "PAID OPEN",
            "iPad eBay",
            "1234 20240101",
            "aGVsbG8=",
            "BNI= text!",
            "AAAAAAAAB9E=",
        ] {
            assert!(!is_suspect("x", quoted(words)), "{words}");
        }
        assert!(!is_suspect("rate", quoted("High Flat")));
        let random = |n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        assert!(!is_suspect("x", (1..40).map(|n| encoded(&random(n)[..6]))));
        assert!(!is_suspect("x", [encoded(&[random(1), random(2)].concat())]));
    }
}
