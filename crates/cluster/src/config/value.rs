//! Validates values of configuration keys, with Kafka's error messages.

use std::collections::{BTreeMap, BTreeSet};

use super::definition::{KeyDef, Scope, Type};
use super::key::Value as _;
use super::offset_reset::OffsetReset;
use crate::topic_name::validate_topic_name;
use crate::zones::parse_networks;

/// The values that a key accepts, beyond its type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Any value of the type.
    Any,
    /// A number not below this one.
    AtLeast(i64),
    /// A number within these bounds.
    Between(i64, i64),
    /// A number from 0 to 1.
    Fraction,
    /// -1, or 1 to 9.
    GzipLevel,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// One of these words, in upper or lower case.
    OneOfAnyCase(&'static [&'static str]),
    /// Any of these words, each at most once.
    Lists(&'static [&'static str]),
    /// `*`, or pairs of partition and broker: `0:1,1:2`.
    ThrottledReplicas,
    /// Pairs of address or host name and count: `10.0.0.1:100,[::1]:5`.
    HostCounts,
    /// `earliest`, `latest`, or `by_duration:` and a duration.
    OffsetReset,
    /// A name that does not begin like those of internal topics.
    DeadLetterTopic,
    /// Pairs of zone and network: `zone-a=10.0.0.0/20,zone-b=10.0.16.0/20`.
    ZoneNetworks,
}

/// An invalid value of a key, or a key that does not exist.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

impl KeyDef {
    /// Checks a value's type, range and words. The error is the message that a client gets with INVALID_CONFIG.
    pub fn validate(&self, value: &str) -> Result<(), ConfigError> {
        let value = value.trim();
        self.check_type(value)?;
        match self.check {
            Check::Any => Ok(()),
            Check::AtLeast(low) => self.at_least(value, low),
            Check::Between(low, high) => {
                self.at_least(value, low)?;
                self.require(value.parse::<i64>().is_ok_and(|n| n <= high), value, || {
                    format!("Value must be no more than {high}")
                })
            }
            Check::Fraction => {
                self.require(value.parse::<f64>().is_ok_and(|n| (0.0..=1.0).contains(&n)), value, || {
                    "Value must be at least 0 and no more than 1".to_owned()
                })
            }
            Check::GzipLevel => self.require(
                value.parse::<i64>().is_ok_and(|n| n == -1 || (1..=9).contains(&n)),
                value,
                || "Value must be between 1 and 9 or equal to -1".to_owned(),
            ),
            Check::OneOf(words) => self.require(words.contains(&value), value, || {
                format!("String must be one of: {}", words.join(", "))
            }),
            Check::OneOfAnyCase(words) => {
                self.require(words.iter().any(|word| word.eq_ignore_ascii_case(value)), value, || {
                    format!("String must be one of (case insensitive): {}", words.join(", "))
                })
            }
            Check::Lists(words) => self.check_list(value, words),
            Check::ThrottledReplicas => self.require(is_throttled_replicas(value), value, || {
                "Must be the literal '*' or a list of pairs partition:broker".to_owned()
            }),
            Check::OffsetReset => self.require(OffsetReset::from_text(value).is_some(), value, || {
                "The value must be either 'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS.>'.".to_owned()
            }),
            Check::DeadLetterTopic if value.is_empty() => Ok(()),
            Check::DeadLetterTopic => {
                self.require(!value.starts_with("__"), value, || {
                    "DLQ topic name must not start with '__'".to_owned()
                })?;
                validate_topic_name(value).or_else(|why| self.require(false, value, || why))
            }
            Check::ZoneNetworks => parse_networks(value).map(drop).or_else(|why| self.require(false, value, || why)),
            Check::HostCounts => {
                parse_host_counts(value).map(drop).or_else(|why| self.require(false, value, || why))
            }
        }
    }

    /// The first step of [`KeyDef::validate`], for a value without blanks around it.
    pub fn check_type(&self, value: &str) -> Result<(), ConfigError> {
        let not_a_number = || format!("Not a number of type {}", self.kind.name());
        match self.kind {
            Type::Boolean => self.require(parse_bool(value).is_some(), value, || {
                "Expected value to be either true or false".to_owned()
            }),
            Type::Int => self.require(value.parse::<i32>().is_ok(), value, not_a_number),
            Type::Short => self.require(value.parse::<i16>().is_ok(), value, not_a_number),
            Type::Long => self.require(value.parse::<i64>().is_ok(), value, not_a_number),
            Type::Double => self.require(value.parse::<f64>().is_ok_and(f64::is_finite), value, not_a_number),
            Type::Text | Type::List | Type::Class | Type::Password => Ok(()),
        }
    }

    /// A value as Kafka describes it, which prints what it has parsed. A text that is not of the key's type is only trimmed.
    #[must_use]
    pub fn normalized(&self, value: &str) -> String {
        let value = value.trim();
        let printed = match self.kind {
            Type::Boolean => parse_bool(value).map(|it| it.to_string()),
            Type::Short | Type::Int | Type::Long => value.parse::<i64>().ok().map(|it| it.to_string()),
            Type::Double => value.parse().ok().map(java_double),
            Type::List if !matches!(self.check, Check::Lists(_)) => {
                Some(value.split(',').map(str::trim).collect::<Vec<_>>().join(","))
            }
            Type::List => {
                let mut seen = BTreeSet::new();
                Some(parse_list(value).filter(|item| seen.insert(*item)).collect::<Vec<_>>().join(","))
            }
            Type::Text | Type::Class | Type::Password => None,
        };
        printed.unwrap_or_else(|| value.to_owned())
    }

    /// The text to store for a value that a client sets. As in Kafka, a topic's list may repeat a word, but [`KeyDef::validate`] would
    /// make brokers ignore such a stored value.
    #[must_use]
    pub fn stored(&self, value: &str) -> String {
        match (self.scope, self.check) {
            (Scope::Topic, Check::Lists(_)) => self.normalized(value),
            _ => value.to_owned(),
        }
    }

    fn check_list(&self, value: &str, words: &[&str]) -> Result<(), ConfigError> {
        let mut seen = Vec::new();
        for item in parse_list(value) {
            self.require(words.contains(&item), value, || {
                format!("String must be one of: {}", words.join(", "))
            })?;
            self.require(!seen.contains(&item), value, || format!("Duplicate value {item}"))?;
            seen.push(item);
        }
        Ok(())
    }

    fn at_least(&self, value: &str, low: i64) -> Result<(), ConfigError> {
        self.require(value.parse::<i64>().is_ok_and(|n| n >= low), value, || {
            format!("Value must be at least {low}")
        })
    }

    fn require(&self, holds: bool, value: &str, why: impl FnOnce() -> String) -> Result<(), ConfigError> {
        if holds {
            return Ok(());
        }
        let shown = if self.sensitive { "[hidden]" } else { value };
        Err(ConfigError(format!("Invalid value {shown} for configuration {}: {}", self.name, why())))
    }
}

/// Java's `Double.toString`: `0.5`, `1.0`, `1.0E-4`, `1.5E7`.
fn java_double(value: f64) -> String {
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return format!("{value:?}");
    }
    let text = format!("{value:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

/// `true` or `false`, ignoring case.
pub(super) fn parse_bool(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "true" => Some(true),
        "false" => Some(false),
        _ => None,
    }
}

/// The items of a list value, without blanks around them and without empty ones.
pub(super) fn parse_list(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Comma-separated `address:count` pairs; an IPv6 address may be in brackets.
///
/// # Errors
/// What is wrong with the first invalid pair.
pub(super) fn parse_host_counts(value: &str) -> Result<BTreeMap<String, usize>, String> {
    let mut counts = BTreeMap::new();
    for item in parse_list(value) {
        let (host, count) = item.rsplit_once(':').ok_or_else(|| format!("{item} has no colon"))?;
        let count = count.trim().parse().map_err(|_| format!("{count} in {item} is not a count"))?;
        let host = host.trim().trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() {
            return Err(format!("{item} has no address"));
        }
        counts.insert(host.to_owned(), count);
    }
    Ok(counts)
}

fn is_throttled_replicas(value: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit());
    value == "*"
        || parse_list(value).all(|item| {
            item.split_once(':').is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
        })
}
