//! Finds the type that holds all numbers of a field exactly.

use serde::{Deserialize, Serialize};

use super::Kind;
use crate::number::Digits;

/// A double holds every whole number up to this magnitude.
const DOUBLE_WHOLE_MAX: u64 = 1 << f64::MANTISSA_DIGITS;
/// The precision and scale of the decimals that are inferred, in order of preference. There are few, because each
/// change of the scale rewrites a table.
const DECIMALS: [(u8, u8); 5] = [(20, 0), (38, 0), (38, 18), (38, 9), (38, 28)];
/// Counts of digits are rounded up to these, so that the extent of a field rarely changes.
const WHOLE_STEPS: [u8; 4] = [10, 20, 29, 38];
const SCALE_STEPS: [u8; 4] = [0, 9, 18, 28];

/// What a type needs to hold some numbers. A field remembers it, because a wider type must also hold the numbers of
/// earlier samples.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Extent {
    /// Upper bounds of the digits before and after the point. `u8::MAX` is more than any decimal has.
    whole: u8,
    scale: u8,
    exceeds_long: bool,
    exceeds_double: bool,
}

impl Extent {
    /// `text` is a JSON number.
    pub fn of(text: &str) -> Extent {
        let unsigned = text.trim_start_matches('-');
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let fraction = fraction.trim_end_matches('0');
        let has_exponent = text.bytes().any(|byte| matches!(byte, b'e' | b'E'));
        if !has_exponent && whole.len() + fraction.len() <= f64::DIGITS as usize {
            return Extent::new(whole.len() as i64, fraction.len() as i64, !fraction.is_empty(), false);
        }
        if let Ok(number) = text.parse::<i64>() {
            return Extent::new(whole.len() as i64, 0, false, number.unsigned_abs() > DOUBLE_WHOLE_MAX);
        }
        // Most long fractions were printed from a double.
        let is_printed = |double: f64| double.to_string() == text;
        if !has_exponent && !fraction.is_empty() && text.parse().is_ok_and(is_printed) {
            return Extent::new(whole.len() as i64, fraction.len() as i64, true, false);
        }
        let digits = Digits::parse(text).expect("it is a JSON number");
        Extent::new(
            digits.significant.len() as i64 + digits.exponent,
            -digits.exponent,
            digits.integer::<i64>().is_none(),
            !is_double(text, &digits, has_exponent),
        )
    }

    /// All that a column of this type may hold. Ottla 0.1.4 has not stored extents.
    pub fn of_kind(kind: &Kind) -> Extent {
        match kind {
            Kind::Long => Extent::new(19, 0, false, true),
            _ => Extent::new(i64::MAX, i64::MAX, true, false),
        }
    }

    fn new(whole: i64, scale: i64, exceeds_long: bool, exceeds_double: bool) -> Extent {
        let round = |count: i64, steps: [u8; 4]| {
            steps.into_iter().find(|step| count <= i64::from(*step)).unwrap_or(u8::MAX)
        };
        Extent {
            whole: round(whole, WHOLE_STEPS),
            scale: round(scale, SCALE_STEPS),
            exceeds_long,
            exceeds_double,
        }
    }

    pub fn with(self, other: Extent) -> Extent {
        Extent {
            whole: self.whole.max(other.whole),
            scale: self.scale.max(other.scale),
            exceeds_long: self.exceeds_long || other.exceeds_long,
            exceeds_double: self.exceeds_double || other.exceeds_double,
        }
    }

    pub fn fits(self, kind: &Kind) -> bool {
        match *kind {
            Kind::Long => !self.exceeds_long,
            Kind::Double => !self.exceeds_double,
            Kind::Decimal(precision, scale) => self.scale <= scale && self.whole <= precision - scale,
            _ => false,
        }
    }

    /// `has_point` is whether any number was written with a decimal point or an exponent.
    pub fn kind(self, has_point: bool) -> Kind {
        let usual = if has_point { Kind::Double } else { Kind::Long };
        let decimals = DECIMALS.into_iter().map(|(precision, scale)| Kind::Decimal(precision, scale));
        [usual, Kind::Long].into_iter().chain(decimals).find(|kind| self.fits(kind)).unwrap_or(Kind::Mixed)
    }
}

/// Whether the nearest double is printed with these digits, either in its shortest form or with as many digits.
fn is_double(text: &str, digits: &Digits, has_exponent: bool) -> bool {
    /// The exact value of a double has no more digits.
    const DIGITS_MAX: usize = 767;
    let Some(double) = text.parse().ok().filter(|double: &f64| double.is_finite()) else { return false };
    let is_given = |printed: String| Digits::parse(&printed).as_ref() == Some(digits);
    let is_shortest = is_given(format!("{double:e}"));
    if !has_exponent && double.abs() > DOUBLE_WHOLE_MAX as f64 {
        // This may be an identifier, of which every digit counts.
        return is_shortest && is_given(format!("{double:.0}"));
    }
    is_shortest || is_given(format!("{double:.*e}", digits.significant.len().clamp(1, DIGITS_MAX) - 1))
}
