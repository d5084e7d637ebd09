//! Compares one value with one literal. Throughout this file, `None` means that they cannot be compared.

use std::cmp::Ordering;

use ottla_schema::typed::{Decimal, Timestamp, Unit, Value};

use super::expression::Operator;
use super::like::Pattern;
use super::literal::{DATE_BYTES, Json, Kind, Literal, parse_instant, parse_number};

const DAY_NANOS: i128 = 86_400_000_000_000;
/// A number is taken for a time if it is in this range (1973 to 2286) in one of the [`EPOCH_UNITS`].
const EPOCH_NANOS: std::ops::Range<i128> = 10_i128.pow(17)..10_i128.pow(19);
const EPOCH_UNITS: [(&str, i128); 4] =
    [("seconds", 1_000_000_000), ("milliseconds", 1_000_000), ("microseconds", 1_000), ("nanoseconds", 1)];

/// An interpretation that a comparison has chosen, and that the user is told about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Assumption {
    /// A number is a time in this unit.
    Epoch(&'static str),
    Utc,
    Midnight,
    BigEndian,
    /// Text that differs only in case is not equal.
    Case,
}

/// The context of the comparisons with the values at one path.
#[derive(Default)]
pub(super) struct Comparison {
    /// The value is an entire key, value or header, so its encoding is unknown.
    pub is_untyped: bool,
    /// Protobuf's JSON mapping has 64-bit integers and bytes as strings, and `--where` accepts these.
    pub is_protobuf: bool,
    /// `~` also searches the number that Avro and Connect store for a time, which is what `consume` prints.
    pub searches_counts: bool,
    pub assumption: Option<Assumption>,
}

impl Comparison {
    pub fn holds(&mut self, value: &Value<'_>, operator: Operator, literal: &Literal) -> Option<bool> {
        match operator {
            Operator::Equal => self.equals(value, literal),
            _ if value.is_null() || matches!(value, Value::List(list) if list.is_empty()) => Some(false),
            _ => self.order(value, literal).map(|ordering| operator.accepts(ordering)),
        }
    }

    pub fn is_like(&self, value: &Value<'_>, pattern: &Pattern) -> Option<bool> {
        let is_in = |count: i128| self.searches_counts && pattern.matches(&count.to_string());
        match value {
            Value::Timestamp(time) if is_in(time.count()) => Some(true),
            Value::Date(days) if is_in((*days).into()) => Some(true),
            Value::Time(count, _) if is_in((*count).into()) => Some(true),
            Value::Null => Some(false),
            Value::List(list) if list.is_empty() => Some(false),
            Value::Bytes(bytes) if pattern.matches(&String::from_utf8_lossy(bytes)) => Some(true),
            Value::Bytes(_) if self.is_untyped => None,
            Value::Bytes(_) if !self.is_protobuf => Some(false),
            _ => Some(pattern.matches(&value.to_text())),
        }
    }

    fn equals(&mut self, value: &Value<'_>, literal: &Literal) -> Option<bool> {
        let is_null_word = literal.kind == Kind::Word && literal.text == "null";
        match value {
            Value::String(text) => self.text_equals(text, literal),
            _ if is_null_word || value.is_null() => Some(is_null_word && value.is_null()),
            Value::Bytes(bytes) => self.bytes_equal(bytes, literal),
            // `--where 'address!='` asks whether a field of any type exists.
            _ if literal.kind != Kind::Text && literal.text.is_empty() => Some(false),
            _ if literal.json.is_some() => Some(self.equals_json(value, literal.json.as_ref()?)),
            Value::List(list) if list.is_empty() => Some(false),
            // Connect's JSON has the unscaled value in base64.
            Value::Decimal(decimal) if literal.number.is_none() && literal.instant.is_none() => {
                let (first, rest) = literal.binary.as_ref().filter(|it| it.len() <= 16)?.split_first()?;
                let unscaled =
                    rest.iter().fold(i128::from(*first as i8), |sum, byte| sum << 8 | i128::from(*byte));
                let is_equal = unscaled == decimal.unscaled;
                (is_equal || literal.text.ends_with('=')).then_some(is_equal)
            }
            // Connectors wrap a table's primary key in a record.
            Value::Record(record) if self.is_untyped && record.values.len() == 1 => {
                self.equals(record.values[0].inner(), literal)
            }
            Value::Float(_) | Value::Double(_)
                if !value.as_f64()?.is_finite()
                    || matches!(&*literal.text, "NaN" | "Infinity" | "-Infinity") =>
            {
                Some(value.to_text() == literal.text)
            }
            Value::Timestamp(time) if literal.instant.is_some() => self.time_equals(*time, literal),
            Value::Date(_) | Value::Timestamp(_) if literal.is_time_prefix && literal.instant.is_none() => {
                None
            }
            _ => {
                let order = self.order(value, literal)?;
                if literal.instant.is_some()
                    && literal.text.len() == DATE_BYTES
                    && !matches!(value, Value::Date(_))
                {
                    self.assumption = Some(Assumption::Midnight);
                }
                Some(order.is_eq())
            }
        }
    }

    fn text_equals(&mut self, text: &str, literal: &Literal) -> Option<bool> {
        if text == literal.text || self.is_untyped && is_binary_form(text.as_bytes(), literal) {
            return Some(true);
        }
        if text.eq_ignore_ascii_case(&literal.text) {
            self.assumption = Some(Assumption::Case);
        }
        let result = match literal.kind {
            _ if self.is_protobuf && seconds(text).is_some() && seconds(text) == seconds(&literal.text) => {
                Some(true)
            }
            Kind::Number | Kind::Bool => self.order_of_text(text, literal).map(Ordering::is_eq),
            Kind::Word if self.is_untyped => Some(false),
            Kind::Text | Kind::Word if literal.instant.is_some() => match self.time_in(text) {
                Some(time) => self.time_equals(time, literal),
                // Text with digits may be a time in an unknown format.
                None => (!text.contains(|next: char| next.is_ascii_digit())).then_some(false),
            },
            Kind::Text | Kind::Word | Kind::StringOnly => Some(false),
        };
        result.or(self.is_untyped.then_some(false))
    }

    fn bytes_equal(&mut self, bytes: &[u8], literal: &Literal) -> Option<bool> {
        // Avro's JSON has one Latin-1 character for each byte.
        let is_latin_1 = literal.text.chars().eq(bytes.iter().copied().map(char::from));
        if bytes == literal.text.as_bytes() || is_latin_1 || literal.binary.as_deref() == Some(bytes) {
            return Some(true);
        }
        if !self.is_untyped {
            return (!matches!(literal.kind, Kind::Number | Kind::Bool)).then_some(false);
        }
        let is_explicit = literal.text.starts_with("0x") || literal.text.ends_with('=');
        let is_comparable =
            literal.binary.as_ref().is_some_and(|own| is_explicit || own.len() == 16 && bytes.len() == 16);
        self.order_of_binary(bytes, literal).map(Ordering::is_eq).or(is_comparable.then_some(false))
    }

    fn time_equals(&mut self, time: Timestamp, literal: &Literal) -> Option<bool> {
        if literal.text.len() == DATE_BYTES && time.nanos % DAY_NANOS != 0 {
            self.assumption = Some(Assumption::Midnight);
        }
        self.order_of_time(time, literal).map(Ordering::is_eq)
    }

    /// Ignores white space and the order of members.
    pub fn equals_json(&mut self, value: &Value<'_>, json: &Json) -> bool {
        match (value, json) {
            (Value::Union { name, value, .. }, Json::Object(wanted))
                if wanted.len() == 1 && wanted[0].0 == *name =>
            {
                self.equals_json(value, &wanted[0].1)
            }
            (Value::Union { value, .. }, _) => self.equals_json(value, json),
            (Value::List(list), Json::List(wanted)) => {
                list.len() == wanted.len()
                    && list.iter().zip(wanted).all(|(value, json)| self.equals_json(value, json))
            }
            (Value::Map(_) | Value::Record(_), Json::Object(wanted)) => {
                value.members().filter(|(_, member)| !matches!(member, Value::Absent)).count() == wanted.len()
                    && wanted.iter().all(|(name, json)| {
                        value.get(name).is_some_and(|member| self.equals_json(member, json))
                    })
            }
            (Value::String(text), Json::Scalar(literal)) => {
                literal.kind == Kind::StringOnly && *text == literal.text
            }
            (_, Json::Scalar(literal)) => self.equals(value, literal) == Some(true),
            (_, Json::List(_) | Json::Object(_)) => false,
        }
    }

    fn order(&mut self, value: &Value<'_>, literal: &Literal) -> Option<Ordering> {
        match value {
            Value::String(text) => self.order_of_text(text, literal),
            Value::Bytes(bytes) if self.is_untyped => self.order_of_binary(bytes, literal),
            Value::Timestamp(time) if literal.instant.is_some() => self.order_of_time(*time, literal),
            Value::Date(days) if literal.instant.is_some() => {
                Some((i128::from(*days) * DAY_NANOS).cmp(&literal.instant?.nanos))
            }
            Value::Date(_) | Value::Timestamp(_) if literal.is_time_prefix => {
                Some((*value.to_text()).cmp(&literal.text))
            }
            Value::Time(count, unit) if literal.time_of_day.is_some() => {
                Some((i128::from(*count) * i128::from(unit.nanos())).cmp(&literal.time_of_day?))
            }
            Value::Int(_) | Value::Double(_) | Value::Decimal(_) | Value::Number(_)
                if literal.instant.is_some() =>
            {
                let time = self.time_in(&value.to_text())?;
                self.order_of_time(time, literal)
            }
            _ if literal.kind == Kind::StringOnly && !self.is_protobuf => None,
            Value::Bool(value) => Some(value.cmp(&literal.text.parse().ok()?)),
            Value::Int(number) | Value::Time(number, _) => order_of_integer((*number).into(), literal),
            // A larger number is not a count of days, but for example 20260131.
            Value::Date(days) if literal.number?.abs() < 1e7 => order_of_integer((*days).into(), literal),
            Value::Timestamp(time) => self.order_of_count(*time, literal),
            Value::Decimal(_) | Value::Number(_) => literal.order_of_number(&value.to_text()),
            // The float that is printed as 0.1 equals 0.1, although widening it would add digits.
            Value::Float(number) => number.to_string().parse::<f64>().ok()?.partial_cmp(&literal.number?),
            Value::Double(number) => number.partial_cmp(&literal.number?),
            _ => None,
        }
    }

    fn order_of_text(&mut self, text: &str, literal: &Literal) -> Option<Ordering> {
        let as_text = text.cmp(&literal.text);
        match literal.kind {
            // A Protobuf duration is decoded to text, and cannot be compared with `90` or `1m`.
            _ if self.is_protobuf
                && seconds(text).is_some()
                && !literal.text.starts_with(char::is_alphabetic) =>
            {
                seconds(text)?.partial_cmp(&seconds(&literal.text)?)
            }
            Kind::Bool => Some(text.parse::<bool>().ok()?.cmp(&literal.text.parse().ok()?)),
            Kind::Number => literal.order_of_number(text),
            Kind::Word if literal.number.is_some() => literal.order_of_number(text).or_else(|| {
                let year = text.split_once('-')?.0;
                [year, &literal.text]
                    .iter()
                    .all(|year| year.len() == 4 && year.parse::<u16>().is_ok())
                    .then_some(as_text)
            }),
            _ if literal.instant.is_some() => match self.time_in(text) {
                Some(time) => self.order_of_time(time, literal),
                None => has_same_layout(text, &literal.text).then_some(as_text),
            },
            // Ordering a time against `yesterday` or `31.01.2026` as text would give an arbitrary result.
            Kind::Text | Kind::Word
                if parse_instant(text).is_some() && !has_same_layout(text, &literal.text) =>
            {
                None
            }
            Kind::Text | Kind::Word | Kind::StringOnly => Some(as_text),
        }
    }

    fn order_of_binary(&mut self, bytes: &[u8], literal: &Literal) -> Option<Ordering> {
        let number = big_endian(bytes).filter(|_| literal.integer.is_some() || literal.instant.is_some())?;
        let order = self.order(&Value::Int(number), literal)?;
        self.assumption.get_or_insert(Assumption::BigEndian);
        Some(order)
    }

    fn order_of_time(&mut self, time: Timestamp, literal: &Literal) -> Option<Ordering> {
        let wanted = literal.instant?;
        if wanted.is_utc && !time.is_utc && literal.text.len() > DATE_BYTES {
            self.assumption = Some(Assumption::Utc);
        }
        Some(time.nanos.cmp(&wanted.nanos))
    }

    /// A number counts in the timestamp's own unit, unless it is only a plausible time in another one.
    fn order_of_count(&mut self, time: Timestamp, literal: &Literal) -> Option<Ordering> {
        let order = order_of_integer(time.count(), literal)?;
        let is_plausible = |unit_nanos| {
            literal.integer.is_some_and(|count| EPOCH_NANOS.contains(&(i128::from(count) * unit_nanos)))
        };
        match EPOCH_UNITS.into_iter().find(|(_, nanos)| is_plausible(*nanos)) {
            Some((unit, nanos)) if nanos != i128::from(time.unit.nanos()) && order.is_ne() => {
                self.assumption = Some(Assumption::Epoch(unit));
                Some(time.nanos.cmp(&(i128::from(literal.integer?) * nanos)))
            }
            _ => Some(order),
        }
    }

    /// Reads ISO 8601, or a number since 1970 whose size shows its unit.
    fn time_in(&mut self, text: &str) -> Option<Timestamp> {
        parse_instant(text).or_else(|| {
            let Decimal { unscaled, scale } = Decimal::parse(text)?;
            let (unit, nanos) = EPOCH_UNITS.into_iter().find_map(|(unit, unit_nanos)| {
                let nanos = unscaled.checked_mul(unit_nanos)? / 10_i128.checked_pow(scale)?;
                EPOCH_NANOS.contains(&nanos).then_some((unit, nanos))
            })?;
            self.assumption = Some(Assumption::Epoch(unit));
            Some(Timestamp { nanos, unit: Unit::Nanos, is_utc: true })
        })
    }
}

/// Whether the bytes are the literal as an int, long or UUID. These may resemble text or a schema id.
pub(super) fn is_binary_form(bytes: &[u8], literal: &Literal) -> bool {
    match bytes.len() {
        // The text `1234` is more likely than the int that has the same bytes.
        4 | 8 => {
            literal.integer == big_endian(bytes)
                && str::from_utf8(bytes).ok().and_then(parse_number).is_none()
        }
        16 => literal.text.contains('-') && literal.binary.as_deref() == Some(bytes),
        _ => false,
    }
}

/// Whether a time and a literal such as `2026-01` have digits in the same places, so that they sort as text.
fn has_same_layout(time: &str, literal: &str) -> bool {
    let fits = |(one, other): (u8, u8)| one == other || one.is_ascii_digit() && other.is_ascii_digit();
    time.len() >= 4
        && time.bytes().zip(literal.bytes()).all(fits)
        && literal.get(5..7).is_none_or(|month| month <= "12")
}

/// Parses a duration such as `1.500s`.
fn seconds(text: &str) -> Option<f64> {
    parse_number(text.strip_suffix('s')?)
}

/// Reads what Kafka's serializers for short, int and long write.
fn big_endian(bytes: &[u8]) -> Option<i64> {
    match *bytes {
        [a, b] => Some(i16::from_be_bytes([a, b]).into()),
        [a, b, c, d] => Some(i32::from_be_bytes([a, b, c, d]).into()),
        _ => bytes.try_into().ok().map(i64::from_be_bytes),
    }
}

fn order_of_integer(number: i128, literal: &Literal) -> Option<Ordering> {
    match literal.integer {
        Some(integer) => Some(number.cmp(&integer.into())),
        None => literal.order_of_number(&number.to_string()),
    }
}
