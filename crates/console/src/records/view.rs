//! What the bytes of a key or value are taken for. Lists, the page of a record, the search and tables for spreadsheets all ask here.

use std::borrow::Cow;

use crate::page::Failure;
use crate::visit::Fields;

/// How much of a payload decides whether it looks like text.
const SAMPLE_BYTES: usize = 200;

/// How the visitor wants to see bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum View {
    Auto,
    Text,
    Json,
    Hex,
    /// Signed and big-endian, as Java's Short-, Integer- and LongSerializer write it.
    Integer,
    /// Big-endian, as Java's Float- and DoubleSerializer write it.
    Float,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Shown<'a> {
    Text(Cow<'a, str>),
    /// Valid JSON.
    Json(&'a str),
    Number(String),
    Hex(&'a [u8]),
}

impl View {
    /// With the word in addresses, and the label.
    pub const ALL: [(View, &str, &str); 6] = [
        (View::Auto, "", "Auto"),
        (View::Text, "text", "Text"),
        (View::Json, "json", "JSON"),
        (View::Hex, "hex", "Hex"),
        (View::Integer, "integer", "Integer"),
        (View::Float, "float", "Float"),
    ];

    fn of(fields: &Fields, name: &str) -> Result<View, Failure> {
        let found = View::ALL.into_iter().find(|(_, word, _)| *word == fields.text(name));
        found.map(|(view, ..)| view).ok_or_else(|| {
            Failure::bad_request(format!("The field \"{name}\" must be text, json, hex, integer or float."))
        })
    }

    /// Bytes that do not fit the view are shown as what they look like, with a remark.
    pub fn show(self, bytes: &[u8]) -> (Shown<'_>, Option<&'static str>) {
        let fitting = match self {
            View::Auto => Ok(guess(bytes)),
            View::Text => Ok(Shown::Text(String::from_utf8_lossy(bytes))),
            View::Json => {
                str::from_utf8(bytes).ok().filter(|text| is_json(text)).map(Shown::Json).ok_or("not JSON")
            }
            View::Hex => Ok(Shown::Hex(bytes)),
            View::Integer => integer(bytes).map(Shown::Number).ok_or("not 2, 4 or 8 bytes"),
            View::Float => float(bytes).map(Shown::Number).ok_or("not 4 or 8 bytes"),
        };
        fitting.map_or_else(|remark| (guess(bytes), Some(remark)), |shown| (shown, None))
    }
}

#[derive(Clone, Copy)]
pub(super) struct Views {
    pub key: View,
    pub value: View,
}

impl Views {
    pub fn of(fields: &Fields) -> Result<Views, Failure> {
        Ok(Views { key: View::of(fields, "key_as")?, value: View::of(fields, "value_as")? })
    }
}

/// `ca fe 00`
pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.chunks(1).map(hex::encode).collect::<Vec<_>>().join(" ")
}

/// Reads pairs of digits, with or without white space between them.
pub(super) fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let words: Option<Vec<_>> = text.split_whitespace().map(|word| hex::decode(word).ok()).collect();
    Some(words?.concat())
}

/// Binary numbers are often valid UTF-8, so that the share of control characters counts, too.
pub(super) fn as_text(bytes: &[u8]) -> Option<&str> {
    let head = &bytes[..bytes.len().min(SAMPLE_BYTES)];
    let controls = head.iter().filter(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()).count();
    str::from_utf8(bytes).ok().filter(|_| controls * 4 <= head.len())
}

fn guess(bytes: &[u8]) -> Shown<'_> {
    match as_text(bytes) {
        Some(text) if text.trim_start().starts_with(['{', '[']) && is_json(text) => Shown::Json(text),
        Some(text) => Shown::Text(text.into()),
        None => Shown::Hex(bytes),
    }
}

fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

fn integer(bytes: &[u8]) -> Option<String> {
    Some(match *bytes {
        [a, b] => i16::from_be_bytes([a, b]).to_string(),
        [a, b, c, d] => i32::from_be_bytes([a, b, c, d]).to_string(),
        _ => i64::from_be_bytes(bytes.try_into().ok()?).to_string(),
    })
}

/// `Debug` has an exponent where `Display` would have 300 zeros.
fn float(bytes: &[u8]) -> Option<String> {
    Some(match *bytes {
        [a, b, c, d] => format!("{:?}", f32::from_be_bytes([a, b, c, d])),
        _ => format!("{:?}", f64::from_be_bytes(bytes.try_into().ok()?)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_the_serializers_of_java_write_them() {
        for (view, bytes, expected) in [
            (View::Integer, "ff fe", "-2"),
            (View::Integer, "00 00 01 00", "256"),
            (View::Integer, "7f ff ff ff ff ff ff ff", "9223372036854775807"),
            (View::Float, "3d cc cc cd", "0.1"),
            (View::Float, "c0 04 00 00 00 00 00 00", "-2.5"),
            (View::Float, "7f ef ff ff ff ff ff ff", "1.7976931348623157e308"),
        ] {
            assert_eq!(view.show(&parse_hex(bytes).unwrap()), (Shown::Number(expected.to_owned()), None));
        }
    }

    #[test]
    fn a_view_overrules_the_guess_unless_the_bytes_do_not_fit() {
        assert_eq!(View::Auto.show(b"[1]"), (Shown::Json("[1]"), None));
        assert_eq!(View::Text.show(b"[1]"), (Shown::Text("[1]".into()), None));
        assert_eq!(View::Text.show(b"\xffa"), (Shown::Text("\u{fffd}a".into()), None));
        assert_eq!(View::Hex.show(b"[1]"), (Shown::Hex(b"[1]"), None));
        assert_eq!(View::Json.show(b"12"), (Shown::Json("12"), None));
        assert_eq!(View::Json.show(b"[1"), (Shown::Text("[1".into()), Some("not JSON")));
        assert_eq!(View::Integer.show(b"\0\0\0"), (Shown::Hex(b"\0\0\0"), Some("not 2, 4 or 8 bytes")));
    }

    #[test]
    fn hex_is_read_back_and_half_a_byte_is_refused() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(parse_hex(&hex(&all)), Some(all));
        assert_eq!(parse_hex("CAfe\r\n00"), Some(vec![0xca, 0xfe, 0]));
        assert_eq!(["c", "c a", "+1", "é"].map(parse_hex), [None, None, None, None]);
    }
}
