//! The logical type `decimal`, whose bytes are shown and taken as the number that they are, up to 128 bits.

use super::fault::{Fault, Short};
use super::model::Kind;
use crate::json::Json;

/// With more digits after the point, a decimal is shown as bytes.
const SHOWN_SCALE_MAX: usize = 100;

#[derive(Clone, Copy, Debug)]
pub(super) struct Decimal {
    precision: usize,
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
        let mut wide = [sign_byte(*bytes.first()?); 16];
        wide[16_usize.checked_sub(bytes.len())?..].copy_from_slice(bytes);
        let unscaled = i128::from_be_bytes(wide);
        let digits = unscaled.unsigned_abs().to_string();
        if digits.len() > self.precision || self.scale > SHOWN_SCALE_MAX {
            return None;
        }
        let digits = format!("{digits:0>width$}", width = self.scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - self.scale);
        let (sign, point) = (if unscaled < 0 { "-" } else { "" }, if fraction.is_empty() { "" } else { "." });
        Some(format!("{sign}{whole}{point}{fraction}"))
    }

    /// The bytes of a JSON number, which is never rounded: `size` of them, or as few as can be.
    pub(super) fn bytes(self, number: &str, size: Option<usize>) -> Result<Vec<u8>, Fault> {
        let too_many = |what: String| Fault::invalid(format!("{} has more than {what}", Short(number)));
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all_digits = [whole.trim_start_matches('-'), fraction].concat();
        let without_end = all_digits.trim_end_matches('0');
        let digits = without_end.trim_start_matches('0');
        let mut unscaled = 0;
        if !digits.is_empty() {
            let far = if exponent.starts_with('-') { i32::MIN } else { i32::MAX };
            let added = self.scale + all_digits.len() - without_end.len();
            let zeros = i64::from(exponent.parse().unwrap_or(far)) + added as i64 - fraction.len() as i64;
            let zeros = usize::try_from(zeros)
                .map_err(|_| too_many(format!("{} digits after the point", self.scale)))?;
            if digits.len() + zeros > self.precision {
                return Err(too_many(format!("{} digits before the point", self.precision - self.scale)));
            }
            let sign = if whole.starts_with('-') { "-" } else { "" };
            let signed = format!("{sign}{digits}").parse::<i128>().ok();
            unscaled = signed
                .and_then(|signed| signed.checked_mul(10_i128.checked_pow(zeros.try_into().ok()?)?))
                .ok_or_else(|| too_many("128 bits, and must be given as bytes".to_owned()))?;
        }
        let wide = unscaled.to_be_bytes();
        let mut bytes = vec![sign_byte(wide[0]); size.unwrap_or(0).saturating_sub(shortest(&wide).len())];
        bytes.extend(shortest(&wide));
        Ok(bytes)
    }
}

fn sign_byte(first: u8) -> u8 {
    if first < 0x80 { 0 } else { 0xff }
}

/// Without the bytes that only repeat the sign.
fn shortest(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.windows(2).take_while(|pair| pair[0] == sign_byte(pair[1])).count()..]
}
