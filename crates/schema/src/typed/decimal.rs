//! Exact decimal numbers.

use std::fmt;

use num_bigint::BigInt;

use super::Value;
use crate::number::Digits;

/// Converting a number to digits takes quadratic time.
const BYTES_MAX: usize = 10_000;
/// A number that needs more zeros after the point is printed with an exponent.
const LEADING_ZEROS_MAX: usize = 100;

/// Equality includes the scale, so 1.5 differs from 1.50.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decimal {
    pub unscaled: i128,
    pub scale: u32,
}

impl Decimal {
    /// Parses a number exactly, with the smallest possible scale. It may have an exponent.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = Digits::parse(text)?;
        let scale = u32::try_from(-digits.exponent.min(0)).ok()?;
        Some(Self { unscaled: Digits { exponent: digits.exponent.max(0), ..digits }.integer()?, scale })
    }

    /// The same number with another scale, unless that loses digits or overflows.
    pub fn rescale(self, scale: u32) -> Option<Self> {
        if scale == self.scale || self.unscaled == 0 {
            return Some(Self { scale, ..self });
        }
        let factor = 10_i128.checked_pow(scale.abs_diff(self.scale))?;
        let unscaled = match scale > self.scale {
            true => self.unscaled.checked_mul(factor)?,
            false => (self.unscaled % factor == 0).then(|| self.unscaled / factor)?,
        };
        Some(Self { unscaled, scale })
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&scaled(self.unscaled.to_string(), self.scale.into()))
    }
}

/// The number whose unscaled value is `bytes`, in big-endian two's complement.
pub(super) fn from_bytes(bytes: &[u8], scale: i64) -> Option<Value<'static>> {
    let sign = if bytes.first().is_some_and(|first| *first >= 0x80) { -1 } else { 0 };
    let unscaled = match bytes.len() {
        ..=16 => Some(bytes.iter().fold(sign, |number, byte| number << 8 | i128::from(*byte))),
        17..=BYTES_MAX => i128::try_from(BigInt::from_signed_bytes_be(bytes)).ok(),
        _ => return None,
    };
    Some(match (unscaled, u32::try_from(scale)) {
        (Some(unscaled), Ok(scale)) => Value::Decimal(Decimal { unscaled, scale }),
        _ => Value::Number(scaled(BigInt::from_signed_bytes_be(bytes).to_string(), scale).into()),
    })
}

/// Inserts the decimal point into the text of an integer.
fn scaled(mut text: String, scale: i64) -> String {
    let start = usize::from(text.starts_with('-'));
    let digits = text.len() - start;
    match usize::try_from(scale) {
        Ok(0) => text,
        Ok(scale) if scale <= digits + LEADING_ZEROS_MAX => {
            text.insert_str(start, &"0".repeat((scale + 1).saturating_sub(digits)));
            text.insert(text.len() - scale, '.');
            text
        }
        _ => format!("{text}e{}", -i128::from(scale)),
    }
}
