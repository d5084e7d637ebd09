//! Keys with the Rust type of their value. The generic code only calls the parser of that type: lookup and validation work on [`KeyDef`].

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use super::value::{parse_host_counts, parse_list};
use super::{ConfigMap, KeyDef, Type};

/// A configuration key whose value is read as a `T`. All keys are constants in [`keys`](super::keys). It is displayed as its name.
pub struct Key<T> {
    pub name: &'static str,
    pub definition: &'static KeyDef,
    value: PhantomData<fn() -> T>,
}

impl<T: Value> Key<T> {
    /// Does not compile if `T` cannot hold the values of the key.
    pub(super) const fn new(definition: &'static KeyDef) -> Self {
        assert!(definition.kind.is_among(T::TYPES), "the Rust type does not match the key's type");
        assert!(
            definition.default.is_some() || T::UNSET.is_some(),
            "a key without a default needs an Option or a Vec"
        );
        Self { name: definition.name, definition, value: PhantomData }
    }

    /// Converts a text that has passed [`KeyDef::validate`]. `None` gives the default.
    ///
    /// # Panics
    /// If the text is not of the key's type.
    #[must_use]
    pub fn read(self, valid: Option<&str>) -> T {
        let value = match valid.or(self.definition.default) {
            Some(text) => T::from_text(text),
            None => T::UNSET.map(|unset| unset()),
        };
        value.expect("valid values and defaults have the type of their key")
    }

    /// The value if the key is set nowhere.
    #[must_use]
    pub fn default_value(self) -> T {
        self.read(None)
    }

    /// The value in one layer of settings; `None` if the key is not set there, or its value cannot be parsed.
    #[must_use]
    pub fn value_in(self, layer: &ConfigMap) -> Option<T> {
        T::from_text(layer.get(self.name)?)
    }
}

// Deriving these would require `T: Copy`.
impl<T> Copy for Key<T> {}

impl<T> Clone for Key<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> fmt::Display for Key<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// A Rust type that a key can have.
pub trait Value: Sized {
    /// The types of keys whose values it can hold.
    const TYPES: &[Type];
    /// Makes the value of a key that is not set and has no default, if the type has such a value.
    const UNSET: Option<fn() -> Self> = None;

    /// Converts a value. It must succeed for every text that the key accepts, but need not reject the others.
    fn from_text(text: &str) -> Option<Self>;
}

impl<T: Value> Value for Option<T> {
    const TYPES: &[Type] = T::TYPES;
    const UNSET: Option<fn() -> Self> = Some(|| None);

    fn from_text(text: &str) -> Option<Self> {
        T::from_text(text).map(Some)
    }
}

impl Value for bool {
    const TYPES: &[Type] = &[Type::Boolean];

    fn from_text(text: &str) -> Option<Self> {
        Some(text.eq_ignore_ascii_case("true"))
    }
}

impl Value for i16 {
    const TYPES: &[Type] = &[Type::Short];

    fn from_text(text: &str) -> Option<Self> {
        text.trim().parse().ok()
    }
}

impl Value for i32 {
    const TYPES: &[Type] = &[Type::Short, Type::Int];

    fn from_text(text: &str) -> Option<Self> {
        text.trim().parse().ok()
    }
}

impl Value for i64 {
    const TYPES: &[Type] = &[Type::Int, Type::Long];

    fn from_text(text: &str) -> Option<Self> {
        text.trim().parse().ok()
    }
}

impl Value for f64 {
    const TYPES: &[Type] = &[Type::Double];

    fn from_text(text: &str) -> Option<Self> {
        text.trim().parse().ok()
    }
}

/// A negative value is read as 0.
impl Value for u32 {
    const TYPES: &[Type] = &[Type::Int];

    fn from_text(text: &str) -> Option<Self> {
        Some(i32::from_text(text)?.max(0).unsigned_abs())
    }
}

/// A negative value is read as 0.
impl Value for u64 {
    const TYPES: &[Type] = &[Type::Int, Type::Long];

    fn from_text(text: &str) -> Option<Self> {
        Some(i64::from_text(text)?.max(0).unsigned_abs())
    }
}

/// A negative value is read as 0.
impl Value for usize {
    const TYPES: &[Type] = &[Type::Int, Type::Long];

    fn from_text(text: &str) -> Option<Self> {
        Some(Self::try_from(u64::from_text(text)?).unwrap_or(Self::MAX))
    }
}

/// For keys in milliseconds. A negative value is read as 0.
impl Value for Duration {
    const TYPES: &[Type] = &[Type::Int, Type::Long];

    fn from_text(text: &str) -> Option<Self> {
        u64::from_text(text).map(Self::from_millis)
    }
}

impl Value for String {
    const TYPES: &[Type] = &[Type::Text, Type::List, Type::Class, Type::Password];

    fn from_text(text: &str) -> Option<Self> {
        Some(text.to_owned())
    }
}

/// The items between commas, without empty ones.
impl Value for Vec<String> {
    const TYPES: &[Type] = &[Type::Text, Type::List];
    const UNSET: Option<fn() -> Self> = Some(Self::new);

    fn from_text(text: &str) -> Option<Self> {
        Some(parse_list(text).map(str::to_owned).collect())
    }
}

/// For keys with [`Check::HostCounts`](super::Check::HostCounts).
impl Value for BTreeMap<String, usize> {
    const TYPES: &[Type] = &[Type::Text];

    fn from_text(text: &str) -> Option<Self> {
        parse_host_counts(text).ok()
    }
}

/// A limit on throughput.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteRate {
    /// `None` is no limit, which is written as the largest `LONG`.
    pub per_second: Option<u64>,
}

impl Value for ByteRate {
    const TYPES: &[Type] = &[Type::Long];

    fn from_text(text: &str) -> Option<Self> {
        let rate = i64::from_text(text)?;
        Some(Self { per_second: (rate < i64::MAX).then_some(rate.unsigned_abs()) })
    }
}
