//! Parses arguments with a syntax of their own: settings, partitions, escapes. Amounts, times and positions are read by `ottla_admin`.

use std::fmt;
use std::time::Duration;

use ottla_admin::{configs, units};
use ottla_client_sdk::{Error, Topic};

/// A transactional id.
///
/// # Errors
/// A text that says how long it may be.
pub fn transactional_id(text: &str) -> Result<String, String> {
    match i16::try_from(text.len()) {
        Ok(1..) => Ok(text.to_owned()),
        _ => Err(format!("expected an id of 1 to {} bytes", i16::MAX)),
    }
}

/// The timeout of a transaction: a duration that the protocol can carry.
///
/// # Errors
/// A text that says what is wrong.
pub fn transaction_timeout(text: &str) -> Result<Duration, String> {
    let timeout = units::parse_duration(text)?;
    match i32::try_from(timeout.as_millis()) {
        Ok(1..) => Ok(timeout),
        _ => Err("expected a duration from 1ms to the brokers' transaction.max.timeout.ms".to_owned()),
    }
}

/// `KEY=VALUE`.
///
/// # Errors
/// A text that shows the valid form.
pub fn setting(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// A [`setting`] of a broker, topic or group, whose value may have a unit.
///
/// # Errors
/// A text that says what is wrong.
pub fn config(text: &str) -> Result<(String, String), String> {
    let (key, value) = setting(text)?;
    configs::in_unit_of(&key, &value).map(|value| (key, value))
}

/// Partitions: `3`, `0,2`, `0-4`, or several of them.
///
/// # Errors
/// A text that lists the valid forms.
pub fn partitions(text: &str) -> Result<Partitions, String> {
    let wrong = || format!("{text:?} is not a list of partitions: use a value such as 3 or 0,2 or 0-4");
    let mut indexes = Vec::new();
    for part in text.split(',').map(str::trim) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (i32, i32) =
            (first.parse().map_err(|_error| wrong())?, last.parse().map_err(|_error| wrong())?);
        if first < 0 || last < first || last - first > 100_000 {
            return Err(wrong());
        }
        indexes.extend(first..=last);
    }
    indexes.sort_unstable();
    indexes.dedup();
    Ok(Partitions(indexes))
}

/// Indexes of partitions, sorted and without duplicates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partitions(pub Vec<i32>);

impl Partitions {
    /// The indexes that are `named`, or all of the topic.
    ///
    /// # Errors
    /// One that the topic does not have.
    pub fn of(named: Option<&Partitions>, topic: &Topic) -> Result<Vec<i32>, Error> {
        let count = topic.partitions_count();
        let Some(Partitions(indexes)) = named else { return Ok((0..count).collect()) };
        match indexes.iter().find(|index| **index >= count) {
            Some(&partition) => {
                Err(Error::NoSuchPartition { topic: topic.name.to_string(), partition, count })
            }
            None => Ok(indexes.clone()),
        }
    }
}

impl fmt::Display for Partitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&texts.join(","))
    }
}

/// Replaces escape sequences: `\t`, `\n`, `\r`, `\0` and `\\` have the same meaning as in Rust.
pub fn unescape(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        if character != '\\' {
            plain.push(character);
            continue;
        }
        match rest.next() {
            Some('t') => plain.push('\t'),
            Some('n') => plain.push('\n'),
            Some('r') => plain.push('\r'),
            Some('0') => plain.push('\0'),
            Some('\\') | None => plain.push('\\'),
            Some(other) => plain.extend(['\\', other]),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_numbers_lists_and_ranges() {
        assert_eq!(partitions("3"), Ok(Partitions(vec![3])));
        assert_eq!(partitions("4,0-2,1"), Ok(Partitions(vec![0, 1, 2, 4])));
        assert!(partitions("2-1").is_err() && partitions("a").is_err() && partitions("").is_err());
        assert!(partitions("0-2147483647").is_err());
    }

    #[test]
    fn escapes_are_those_of_rust() {
        assert_eq!(unescape(r"a\tb\n\\\x"), "a\tb\n\\\\x");
    }
}
