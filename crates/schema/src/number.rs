//! Numbers as they are written, and what the types of a schema keep of them.

use std::fmt::LowerExp;
use std::str::FromStr;

use crate::fault::{Fault, Short};

/// A number in decimal notation. Equal numbers are equal here, however they are spelled.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Digits {
    pub(crate) is_negative: bool,
    /// Without zeros at either end, and so empty for 0.
    pub(crate) significant: String,
    /// The power of ten of the last digit.
    pub(crate) exponent: i64,
}

impl Digits {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        fn unsigned(text: &str) -> &str {
            text.strip_prefix(['-', '+']).unwrap_or(text)
        }
        let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [unsigned(whole), fraction].concat();
        if !is_digits(&all) || !is_digits(unsigned(exponent)) {
            return None;
        }
        let without_end = all.trim_end_matches('0');
        if without_end.is_empty() {
            return Some(Self::default());
        }
        let far = if exponent.starts_with('-') { i32::MIN } else { i32::MAX };
        let shift = (all.len() - without_end.len()) as i64 - fraction.len() as i64;
        Some(Self {
            is_negative: text.starts_with('-'),
            significant: without_end.trim_start_matches('0').to_owned(),
            exponent: i64::from(exponent.parse().unwrap_or(far)) + shift,
        })
    }

    /// Unless it has a fraction or is out of range.
    pub(crate) fn integer<T: TryFrom<i128>>(&self) -> Option<T> {
        let digits: i128 = if self.significant.is_empty() { 0 } else { self.significant.parse().ok()? };
        let size = digits.checked_mul(10_i128.checked_pow(self.exponent.try_into().ok()?)?)?;
        T::try_from(if self.is_negative { -size } else { size }).ok()
    }
}

/// Which numbers may become the nearest float or double.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rounding {
    /// It must be printed with the same digits again.
    Never,
    /// That is what these types are for. But a whole number may be an id, and nothing else becomes 0.
    Fractions,
    Always,
}

/// `T` is `f32` or `f64`.
pub(crate) fn float<T: FromStr + LowerExp + Into<f64> + Copy>(
    text: &str,
    rounding: Rounding,
) -> Result<T, Fault> {
    let kind = if size_of::<T>() == 4 { "float" } else { "double" };
    let nearest = text.parse::<T>().ok().filter(|number| (*number).into().is_finite());
    let Some((nearest, given)) = nearest.zip(Digits::parse(text)) else {
        return Err(Fault::invalid(format!("{} does not suit the type {kind}", Short(text))));
    };
    let wide: f64 = nearest.into();
    let is_given = |printed: String| Digits::parse(&printed).as_ref() == Some(&given);
    let is_allowed = match rounding {
        Rounding::Never => false,
        Rounding::Fractions if given.exponent < 0 || text.contains(['e', 'E']) => wide != 0.0,
        Rounding::Fractions => is_given(format!("{wide:.0}")) || is_given(format!("{wide:e}")),
        Rounding::Always => true,
    };
    if is_allowed || is_given(format!("{nearest:e}")) {
        return Ok(nearest);
    }
    Err(Fault::invalid(format!("a {kind} would change {} to {wide:?}", Short(text))))
}

pub(crate) fn non_finite_word(value: f64) -> Option<&'static str> {
    match value {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => value.is_nan().then_some("NaN"),
    }
}
