//! The logical type `decimal`, whose bytes are shown and taken as the number that they are.

use num_bigint::{BigInt, Sign};

use super::fault::{Fault, Short};
use super::model::Kind;
use crate::json::Json;
use crate::number::Digits;

/// The digits of a value, whatever its type allows: converting them takes quadratic time. A longer one is shown and taken as bytes.
const DIGITS_MAX: usize = 20_000;
/// The key of an object around bytes that [look like text](looks_like_text).
pub(super) const RAW: &str = "raw";

#[derive(Clone, Copy, Debug)]
pub(super) struct Decimal {
    pub(super) precision: usize,
    pub(super) scale: usize,
}

impl Decimal {
    /// A logical type that is not valid is ignored, as the specification demands.
    pub(super) fn of(kind: &Kind, properties: &[(String, Json)]) -> Option<Self> {
        let get = |key: &str| properties.iter().find(|(name, _)| name == key).map(|(_, value)| value);
        let number = |json: &Json| {
            let Json::Number(text) = json else { return None };
            usize::try_from(text.parse::<i32>().ok()?).ok()
        };
        let precision_max = match kind {
            Kind::Bytes => usize::MAX,
            Kind::Fixed(size) => (std::f64::consts::LOG10_2 * (8.0 * *size as f64 - 1.0)) as usize,
            _ => return None,
        };
        let (precision, scale) = (number(get("precision")?)?, get("scale").map_or(Some(0), number)?);
        let is_valid = (1..=precision_max).contains(&precision) && scale <= precision;
        (is_valid && get("logicalType")?.as_str()? == "decimal").then_some(Self { precision, scale })
    }

    /// The number that `bytes` are, unless it has more digits than it may or than can be shown.
    pub(super) fn number(self, bytes: &[u8]) -> Option<String> {
        let bytes = shortest(bytes);
        if bytes.is_empty() || bytes.len() > DIGITS_MAX / 2 || self.scale > DIGITS_MAX {
            return None;
        }
        let unscaled = BigInt::from_signed_bytes_be(bytes);
        let digits = unscaled.magnitude().to_string();
        if digits.len() > self.precision.min(DIGITS_MAX) {
            return None;
        }
        let digits = format!("{digits:0>width$}", width = self.scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - self.scale);
        let (sign, point) = (
            if unscaled.sign() == Sign::Minus { "-" } else { "" },
            if fraction.is_empty() { "" } else { "." },
        );
        Some(format!("{sign}{whole}{point}{fraction}"))
    }

    /// The bytes of a JSON number, which is never rounded: `size` of them, or as few as can be.
    pub(super) fn bytes(self, number: &str, size: Option<usize>) -> Result<Vec<u8>, Fault> {
        let too_many = |what: String| Fault::invalid(format!("{} has more than {what}", Short(number)));
        let Digits { is_negative, significant: digits, exponent } =
            Digits::parse(number).ok_or_else(|| Fault::invalid("it is no number"))?;
        let mut unscaled = BigInt::ZERO;
        if !digits.is_empty() {
            let zeros = usize::try_from(exponent + self.scale as i64)
                .map_err(|_| too_many(format!("{} digits after the point", self.scale)))?;
            if digits.len() + zeros > self.precision {
                return Err(too_many(format!("{} digits before the point", self.precision - self.scale)));
            }
            if digits.len() + zeros > DIGITS_MAX {
                return Err(too_many(format!("{DIGITS_MAX} digits, and must be given as bytes")));
            }
            unscaled =
                digits.parse::<BigInt>().expect("they are digits") * BigInt::from(10).pow(zeros as u32);
        }
        let least = if is_negative { -unscaled } else { unscaled }.to_signed_bytes_be();
        let mut bytes = vec![sign_byte(least[0]); size.unwrap_or(0).saturating_sub(least.len())];
        bytes.extend(least);
        Ok(bytes)
    }
}

/// Avro's own JSON has a decimal's bytes in a string. Read like that, `"100"`, `"12,50"`, `"£5"` or `"n/a"` would be some other number.
pub(super) fn looks_like_text(bytes: &[u8]) -> bool {
    let is_printable = |byte: &u8| matches!(byte, b' '..=b'~' | 0xa0..=0xff);
    bytes.iter().all(is_printable)
        || (bytes.iter().any(u8::is_ascii_digit) && bytes.trim_ascii().iter().all(is_printable))
}

fn sign_byte(first: u8) -> u8 {
    if first < 0x80 { 0 } else { 0xff }
}

/// Without the bytes that only repeat the sign.
fn shortest(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.windows(2).take_while(|pair| pair[0] == sign_byte(pair[1])).count()..]
}
