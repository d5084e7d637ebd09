//! A constant in a filter. The field decides its type, so every possible interpretation is prepared once.

use std::cmp::Ordering;
use std::fmt::{self, Display, Formatter};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_schema::typed::{Timestamp, Value};

use super::quoted;

/// The length of `2026-01-31`.
pub(super) const DATE_BYTES: usize = 10;

/// How a literal was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// In single quotes.
    Text,
    Number,
    Bool,
    /// The unquoted operand of `--where`, `--header` or `--key`.
    Word,
    /// The double-quoted operand of `--where` or `--header`, which only matches strings.
    StringOnly,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Literal {
    pub kind: Kind,
    pub text: String,
    pub number: Option<f64>,
    pub integer: Option<i64>,
    pub instant: Option<Timestamp>,
    /// The text is the start of an ISO time, such as `2026-01`, which can be ordered as text.
    pub is_time_prefix: bool,
    /// In nanoseconds since midnight.
    pub time_of_day: Option<i128>,
    /// The bytes that the text stands for as a UUID, in hexadecimal or in base64.
    pub binary: Option<Vec<u8>>,
    pub json: Option<Box<Json>>,
}

/// A literal that is a JSON object, array or string.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Json {
    Scalar(Literal),
    List(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Literal {
    pub fn new(kind: Kind, text: &str) -> Literal {
        let is_json = kind != Kind::StringOnly && text.starts_with(['{', '[', '"']);
        let json = is_json.then(|| Value::parse_json(text.as_bytes()).ok()).flatten();
        let time_of_day =
            (text.get(2..3) == Some(":")).then(|| Timestamp::parse(&format!("1970-01-01T{text}")));
        Literal {
            kind,
            text: text.to_owned(),
            number: parse_number(text),
            integer: text.parse().ok(),
            instant: parse_instant(text),
            is_time_prefix: is_time_prefix(text),
            time_of_day: time_of_day.flatten().map(|time| time.nanos),
            binary: binary(text),
            json: json.map(|value| Box::new(Json::of(&value))),
        }
    }

    /// For comparing one field with another.
    pub fn of_value(value: &Value<'_>) -> Literal {
        let kind = match value {
            Value::Bool(_) => Kind::Bool,
            Value::Int(_) | Value::Float(_) | Value::Double(_) | Value::Decimal(_) | Value::Number(_) => {
                Kind::Number
            }
            _ => Kind::Text,
        };
        Literal::new(kind, &value.to_text())
    }

    /// Compares a decimal number of any size with this one, exactly. `None` unless both are numbers.
    pub fn order_of_number(&self, text: &str) -> Option<Ordering> {
        // Rounding to a float keeps the order, so the digits only matter if the floats are equal.
        let rounded = self.number?.partial_cmp(&parse_number(text)?)?.reverse();
        Some(rounded.then_with(|| {
            let ((sign, magnitude), (own_sign, own_magnitude)) = (normalized(text), normalized(&self.text));
            let order = magnitude.cmp(&own_magnitude);
            sign.cmp(&own_sign).then(if sign < 0 { order.reverse() } else { order })
        }))
    }
}

impl Json {
    fn of(value: &Value<'_>) -> Json {
        match value {
            Value::List(elements) => Json::List(elements.iter().map(Json::of).collect()),
            Value::Map(members) => Json::Object(
                members.iter().map(|(name, value)| (name.to_string(), Json::of(value))).collect(),
            ),
            Value::String(text) => Json::Scalar(Literal::new(Kind::StringOnly, text)),
            _ => Json::Scalar(Literal::new(Kind::Word, &value.to_text())),
        }
    }
}

impl Display for Literal {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Number | Kind::Bool | Kind::Word => out.write_str(&self.text),
            Kind::Text => out.write_str(&quoted(&self.text, '\'')),
            Kind::StringOnly => out.write_str(&quoted(&self.text, '"')),
        }
    }
}

/// Accepts decimal numbers, but not words such as `inf` and `NaN`.
pub(super) fn parse_number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|_| matches!(text.as_bytes().last(), Some(b'0'..=b'9' | b'.')))
}

/// Parses ISO 8601, and the variants of it that Java and Go print by default.
pub(super) fn parse_instant(text: &str) -> Option<Timestamp> {
    if text.len() < DATE_BYTES || text.as_bytes()[4] != b'-' {
        return None;
    }
    Timestamp::parse(text).or_else(|| {
        let without_zone_name = text.strip_suffix(']').and_then(|text| Some(text.split_once('[')?.0));
        let text = without_zone_name.unwrap_or(text).replace(" +0000 UTC", "Z").replace(" UTC", "Z");
        // The console shows times such as `2026-01-31 14:00:00 UTC+02:00`.
        let text = text.replace("Z+", "+").replace("Z-", "-");
        Timestamp::parse(&text)
    })
}

fn is_time_prefix(text: &str) -> bool {
    let fits = |(byte, model): (u8, u8)| if model == b'0' { byte.is_ascii_digit() } else { byte == model };
    matches!(text.len(), 4 | 7 | 13)
        && ("1900".."2200").contains(&text)
        && text.bytes().zip("0000-00-00T00".bytes()).all(fits)
}

/// The sign of a valid number, the position of its first significant digit, and its significant digits.
fn normalized(text: &str) -> (i8, (i128, String)) {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let exponent = exponent.parse().unwrap_or(if exponent.starts_with('-') { i64::MIN } else { i64::MAX });
    let fraction_digits = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let digits: String =
        mantissa.chars().filter(char::is_ascii_digit).skip_while(|digit| *digit == '0').collect();
    if digits.is_empty() {
        return (0, (0, digits));
    }
    let position = i128::from(exponent) + digits.len() as i128 - fraction_digits as i128;
    (if text.starts_with('-') { -1 } else { 1 }, (position, digits.trim_end_matches('0').to_owned()))
}

fn binary(text: &str) -> Option<Vec<u8>> {
    if text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) {
        return hex::decode(text.replace('-', "")).ok();
    }
    text.strip_prefix("0x").and_then(|digits| hex::decode(digits).ok()).or_else(|| STANDARD.decode(text).ok())
}
