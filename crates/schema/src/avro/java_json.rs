//! JSON as Java's Avro reads and writes it: with comments, and with numbers in Java's spelling, on which GUIDs depend.

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::Error;
use crate::json::Json;
pub(super) use crate::number::non_finite_word;

pub(super) fn parse(text: &str) -> Result<Json, Error> {
    let mut json = Json::parse(&blank_comments(text, false))?;
    respell(&mut json);
    Ok(json)
}

/// JSON with spaces in the place of its `//` and `/* */` comments, so that errors keep their line and column.
pub fn without_comments(text: &str) -> Cow<'_, str> {
    blank_comments(text, true)
}

/// Java refuses a comment after the end of the schema.
fn blank_comments(text: &str, after_end: bool) -> Cow<'_, str> {
    let mut blanked: Option<Vec<u8>> = None;
    let (bytes, mut position, mut depth, mut is_quoted) = (text.as_bytes(), 0, 0_i64, false);
    while let Some(&byte) = bytes.get(position) {
        let start = position;
        position += 1;
        match (byte, is_quoted) {
            (b'\\', true) => position += 1,
            (b'"', _) => is_quoted = !is_quoted,
            (b'{' | b'[', false) => depth += 1,
            (b'}' | b']', false) => depth -= 1,
            (b'/', false) => {
                let rest = &text[position..];
                let size = match rest.strip_prefix('*') {
                    Some(comment) => comment.find("*/").map(|size| size + 3),
                    None => rest.starts_with('/').then(|| rest.find(['\n', '\r']).unwrap_or(rest.len())),
                };
                let Some(size) = size else { break };
                position += size;
                let comment = &mut blanked.get_or_insert_with(|| bytes.to_vec())[start..position];
                comment.iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
            }
            _ => {}
        }
        if matches!(byte, b'"' | b'}' | b']') && depth == 0 && !is_quoted && !after_end {
            break;
        }
    }
    blanked
        .map_or(text.into(), |bytes| String::from_utf8(bytes).expect("whole characters are blanked").into())
}

fn respell(json: &mut Json) {
    match json {
        Json::Number(text) if text == "-0" => *text = "0".to_owned(),
        Json::Number(text) if !is_integer(text) => *json = double(text.parse().unwrap_or(f64::NAN)),
        Json::Array(items) => items.iter_mut().for_each(respell),
        Json::Object(members) => members.iter_mut().for_each(|(_, value)| respell(value)),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

fn is_integer(number: &str) -> bool {
    !number.contains(['.', 'e', 'E'])
}

/// As `Double.toString` spells it. What JSON has no number for is a string.
pub(super) fn double(value: f64) -> Json {
    if let Some(word) = non_finite_word(value) {
        Json::String(word.to_owned())
    } else if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        Json::Number(format!("{value:?}"))
    } else {
        let text = format!("{value:E}");
        Json::Number(if text.contains('.') { text } else { text.replace('E', ".0E") })
    }
}

/// What a reader of doubles makes of this float's shortest spelling.
pub(super) fn float(value: f32) -> Json {
    double(format!("{value:e}").parse().unwrap_or(f64::NAN))
}

pub(super) fn non_finite_value(word: &str) -> Option<f64> {
    [f64::NAN, f64::INFINITY, f64::NEG_INFINITY]
        .into_iter()
        .find(|value| non_finite_word(*value) == Some(word))
}

/// As `Double.parseDouble` reads decimal numbers.
pub(super) fn parse_double(text: &str) -> Option<f64> {
    let text = text.trim();
    non_finite_value(text.strip_prefix('+').unwrap_or(text)).or_else(|| {
        let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
        number.parse().ok().filter(|_| number.contains(|character: char| character.is_ascii_digit()))
    })
}

/// Java's order of strings.
pub(super) fn order(left: &str, right: &str) -> Ordering {
    left.encode_utf16().cmp(right.encode_utf16())
}

/// With the keys of all objects in order.
pub(super) fn sorted(json: &Json) -> Json {
    match json {
        Json::Array(items) => Json::Array(items.iter().map(sorted).collect()),
        Json::Object(members) => Json::Object(sorted_members(members)),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => json.clone(),
    }
}

pub(super) fn sorted_members(members: &[(String, Json)]) -> Vec<(String, Json)> {
    let mut members: Vec<_> = members.iter().map(|(key, value)| (key.clone(), sorted(value))).collect();
    members.sort_by(|left, right| order(&left.0, &right.0));
    members
}
