//! JSON values as JSON Schema compares them: `1` is `1.0`, and the order of keys means nothing.

use std::cmp::Ordering;
use std::fmt::Write as _;

use serde_json::{Number, Value};

use crate::json::Quoted;

/// A text that equal values, and only they, have in common.
pub(super) fn key(value: &Value) -> String {
    let mut key = String::new();
    write_key(value, &mut key).expect("a string takes any text");
    key
}

fn write_key(value: &Value, key: &mut String) -> std::fmt::Result {
    match value {
        Value::Null | Value::Bool(_) => write!(key, "{value}"),
        Value::Number(number) => match whole(number) {
            Some(whole) => write!(key, "{whole}"),
            None => write!(key, "{number}"),
        },
        Value::String(text) => write!(key, "{}", Quoted(text)),
        Value::Array(items) => {
            key.push('[');
            for (index, item) in items.iter().enumerate() {
                key.push_str(if index > 0 { "," } else { "" });
                write_key(item, key)?;
            }
            key.write_char(']')
        }
        Value::Object(members) => {
            // Another crate of the program may have asked serde_json to keep the order.
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(name, _)| *name);
            key.push('{');
            for (index, (name, member)) in members.into_iter().enumerate() {
                write!(key, "{}{}:", if index > 0 { "," } else { "" }, Quoted(name))?;
                write_key(member, key)?;
            }
            key.write_char('}')
        }
    }
}

pub(super) fn float(number: &Number) -> f64 {
    number.as_f64().unwrap_or(f64::NAN)
}

fn whole(number: &Number) -> Option<i128> {
    let float = float(number);
    number.as_i128().or_else(|| (float.fract() == 0.0 && float.abs() < 1e38).then_some(float as i128))
}

/// Exact also for integers that no float holds.
pub(super) fn order(a: &Number, b: &Number) -> Ordering {
    match (whole(a), whole(b)) {
        (Some(a), Some(b)) => a.cmp(&b),
        _ => float(a).total_cmp(&float(b)),
    }
}

/// In decimal arithmetic: divided as floats, 19.99 is no multiple of 0.01.
pub(super) fn is_multiple(number: &Number, of: &Number) -> bool {
    let (Some((digits, exponent)), Some((divisor, divisor_exponent))) = (decimal(number), decimal(of)) else {
        return false;
    };
    if digits == 0 || divisor == 0 || exponent < divisor_exponent {
        return digits == 0;
    }
    // A divisor of 64 bits has no more factors 2 or 5 than that.
    (0..(exponent - divisor_exponent).min(64)).fold(digits % divisor, |rest, _| rest * 10 % divisor) == 0
}

/// The digits, without sign and last zeros, and their power of ten.
fn decimal(number: &Number) -> Option<(u128, i32)> {
    let text = match number.as_i128() {
        Some(whole) => format!("{:e}", whole.unsigned_abs()),
        None => format!("{:e}", float(number).abs()),
    };
    let (mantissa, exponent) = text.split_once('e')?;
    let digits = mantissa.replace('.', "");
    Some((digits.parse().ok()?, exponent.parse::<i32>().ok()? + 1 - digits.len() as i32))
}
