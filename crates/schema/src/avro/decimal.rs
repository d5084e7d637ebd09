//! The logical type `decimal`, whose bytes are shown and taken as the number that they are.

use num_bigint::{BigInt, Sign};

use super::decode::Input;
use super::fault::{Fault, Short};
use super::model::Kind;
use crate::Error;
use crate::json::Json;
use crate::number::Digits;

/// The digits of a value, whatever its type allows: converting them takes quadratic time. A longer one is shown and taken as bytes.
const DIGITS_MAX: usize = 20_000;
/// The key of an object around bytes that [look like text](looks_like_text).
pub(super) const RAW: &str = "raw";

/// The parameters of a decimal type.
#[derive(Clone, Copy, Debug)]
pub struct AvroDecimal {
    pub(super) precision: usize,
    pub(super) scale: usize,
    /// Of a `fixed`.
    pub(super) size: Option<usize>,
}

impl AvroDecimal {
    /// A logical type that is not valid is ignored, as the specification demands.
    pub(super) fn of(kind: &Kind, properties: &[(String, Json)]) -> Option<Self> {
        let get = |key: &str| properties.iter().find(|(name, _)| name == key).map(|(_, value)| value);
        let number = |json: &Json| {
            let Json::Number(text) = json else { return None };
            usize::try_from(text.parse::<i32>().ok()?).ok()
        };
        let size = match kind {
            Kind::Bytes => None,
            Kind::Fixed(size) => Some(*size),
            _ => return None,
        };
        let (precision, scale) = (number(get("precision")?)?, get("scale").map_or(Some(0), number)?);
        Self::new(precision, scale, size)
            .filter(|_| get("logicalType").and_then(Json::as_str) == Some("decimal"))
    }

    /// `size` is that of a `fixed`. `None` if they do not make a valid type.
    pub fn new(precision: usize, scale: usize, size: Option<usize>) -> Option<Self> {
        let precision_max =
            size.map_or(usize::MAX, |size| (std::f64::consts::LOG10_2 * (8.0 * size as f64 - 1.0)) as usize);
        ((1..=precision_max).contains(&precision) && scale <= precision).then_some(Self {
            precision,
            scale,
            size,
        })
    }

    /// The bytes of a number such as `-12.5` or `1e3`, without their length. It is never rounded.
    pub fn encode(self, number: &str) -> Result<Vec<u8>, Error> {
        Ok(self.bytes(number)?)
    }

    /// Reads a value of this type, as [`Self::number`] prints it.
    pub(super) fn read(self, input: &mut Input<'_>) -> Result<String, Fault> {
        let size = self.size.map_or_else(|| input.size(), Ok)?;
        self.number(input.take(size)?).ok_or_else(|| {
            Fault::invalid(format!(
                "its bytes are not a decimal of at most {} digits",
                self.precision.min(DIGITS_MAX)
            ))
        })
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

    /// The bytes of a JSON number, which is never rounded: those of the `fixed`, or as few as can be.
    pub(super) fn bytes(self, number: &str) -> Result<Vec<u8>, Fault> {
        let too_many = |what: String| Fault::invalid(format!("{} has more than {what}", Short(number)));
        let Digits { is_negative, significant: digits, exponent } = Digits::parse(number)
            .ok_or_else(|| Fault::invalid(format!("{} is not a decimal number", Short(number))))?;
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
        let mut bytes = vec![sign_byte(least[0]); self.size.unwrap_or(0).saturating_sub(least.len())];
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
