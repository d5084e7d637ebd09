//! Recognizes a new name that is almost certainly a misspelling of an existing one, so that a command can refuse to create it.
//!
//! This is stricter than the suggestions of [`crate::names`]: `orders-v2`, `orders-eu` and `users-value` are ordinary new names beside
//! `orders-v1`, `orders-us` and `orders-value`.

use ottla_client_sdk::Admin;
use ottla_protocol::settings::typed::{distance, letters};

use crate::lookups::{PATIENCE, briefly};
use crate::names::differ_by_affix;
use crate::schemas::{Registry, RegistryError};

/// Shorter words, such as the codes of regions, differ by one letter on purpose.
const LETTERS_MIN: usize = 3;
/// A word with this many letters may have two mistakes instead of one.
const LONG_LETTERS_MIN: usize = 8;

/// The existing topic of which `name` is a misspelling.
pub async fn of_topic(admin: &Admin, name: &str) -> Option<String> {
    let topics = briefly(PATIENCE, admin.list_topics()).await?;
    find(name, topics.iter().map(|topic| topic.name.as_str()).collect(), is_misspelling)
}

/// The existing group of which `id` is a misspelling.
pub async fn of_group(admin: &Admin, id: &str) -> Option<String> {
    let groups = briefly(PATIENCE, admin.list_groups()).await?;
    find(id, groups.iter().map(|group| group.id.as_str()).collect(), is_misspelling)
}

/// The existing subject of which `subject` is a misspelling, or of which it lacks a prefix or a suffix such as `-value`.
///
/// # Errors
/// The registry does not respond.
pub async fn of_subject(registry: &Registry, subject: &str) -> Result<Option<String>, RegistryError> {
    let subjects = match registry.subjects(false).await {
        Err(error) if error.is_general() => return Err(error),
        // Some registries require another permission for the list.
        listed => listed.unwrap_or_default(),
    };
    let is_meant = |name: &str, other: &str| {
        is_misspelling(name, other) || name.len() < other.len() && differ_by_affix(name, other)
    };
    Ok(find(subject, subjects.iter().map(String::as_str).collect(), is_meant))
}

/// `None` if the name itself is known.
fn find(name: &str, known: Vec<&str>, is_meant: fn(&str, &str) -> bool) -> Option<String> {
    let meant = known.iter().filter(|other| is_meant(name, other));
    let meant = meant.min_by_key(|other| (distance(name, other), **other))?;
    (!known.contains(&name)).then(|| (*meant).to_owned())
}

fn is_misspelling(name: &str, other: &str) -> bool {
    let words = |name: &str| Vec::from_iter(name.split(['.', '_', '-']).map(letters));
    let (mut one, mut other) = (words(name), words(other));
    // Only the words between the common beginning and the common end count.
    for _ in 0..2 {
        while !one.is_empty() && one.last() == other.last() {
            one.pop();
            other.pop();
        }
        one.reverse();
        other.reverse();
    }
    let (one, other) = (one.concat(), other.concat());
    let digits = |text: &str| String::from_iter(text.chars().filter(char::is_ascii_digit));
    let mistakes_max = match one.chars().count().max(other.chars().count()) {
        ..LETTERS_MIN => 0,
        LETTERS_MIN..LONG_LETTERS_MIN => 1,
        LONG_LETTERS_MIN.. => 2,
    };
    digits(&one) == digits(&other) && distance(&one, &other) <= mistakes_max
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slips_are_misspellings_and_siblings_are_not() {
        for name in
            ["order-value", "odrers-value", "Orders-value", "orders_value", "orders-valeu", "ordersvalue"]
        {
            assert!(is_misspelling(name, "orders-value"), "{name}");
        }
        for (name, other) in [
            ("orders-key", "orders-value"),
            ("users-value", "orders-value"),
            ("orders-v2-value", "orders-value"),
            ("orders-v2", "orders-v1"),
            ("orders2", "orders"),
            ("orders-eu", "orders-us"),
            ("log-a", "log-b"),
        ] {
            assert!(!is_misspelling(name, other), "{name}");
        }
    }
}
