//! The texts that the registry stores. GUIDs depend on each byte.

use crate::json::Json;

pub(super) fn canonical(json: &Json) -> Json {
    respell(json, false)
}

pub(super) fn normalized(json: &Json) -> Json {
    respell(json, true)
}

fn respell(json: &Json, sorted: bool) -> Json {
    match json {
        Json::Number(text) => Json::Number(number(text).unwrap_or_else(|| text.clone())),
        Json::Array(items) => Json::Array(items.iter().map(|item| respell(item, sorted)).collect()),
        Json::Object(members) => {
            let mut members: Vec<_> =
                members.iter().map(|(key, value)| (key.clone(), respell(value, sorted))).collect();
            if sorted {
                // Java's strings are ordered by their UTF-16.
                members.sort_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
            }
            Json::Object(members)
        }
        Json::Null | Json::Bool(_) | Json::String(_) => json.clone(),
    }
}

/// As Java's `BigDecimal` prints it: all digits stay, and only what is tiny or lacks its last zeros has an exponent.
fn number(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let scale = fraction.len() as i64 - i64::from(exponent.parse::<i32>().ok()?);
    let all = format!("{whole}{fraction}");
    let (sign, digits) = match all.trim_start_matches(['-', '0']) {
        "" => ("", "0"),
        digits => (if text.starts_with('-') { "-" } else { "" }, digits),
    };
    let before_point = digits.len() as i64 - scale;
    Some(if scale == 0 {
        format!("{sign}{digits}")
    } else if scale < 0 || before_point < -5 {
        let (first, rest) = digits.split_at(1);
        format!("{sign}{first}{}{rest}E{:+}", if rest.is_empty() { "" } else { "." }, before_point - 1)
    } else if before_point > 0 {
        let (whole, fraction) = digits.split_at(before_point as usize);
        format!("{sign}{whole}.{fraction}")
    } else {
        format!("{sign}0.{}{digits}", "0".repeat(-before_point as usize))
    })
}
