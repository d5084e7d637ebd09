//! Which changes of settings delete records, and how many. For a setting whose value is unknown, the worst case is assumed.

mod count;

use futures_util::future::BoxFuture;
use ottla_client_sdk::{Admin, ConfigChange, ConfigEntry, Error, Resource};

use crate::configs::value_with_unit;
use crate::lookups::{PATIENCE, briefly};

/// A warning for each change that can delete records, for the user to confirm.
///
/// # Errors
/// There is something to confirm, but the cluster would reject the changes.
pub fn warnings<'a>(
    admin: &'a Admin,
    resource: &'a Resource,
    changes: &'a [ConfigChange],
) -> BoxFuture<'a, Result<Vec<String>, Error>> {
    Box::pin(async move {
        // A user may have the permission to alter settings, but not to describe them.
        let entries = briefly(PATIENCE, admin.explain_configs(resource)).await.unwrap_or_default();
        if !losses(&entries, changes).is_empty() {
            admin.validate_configs(resource, changes).await?;
        }
        Ok(assess(admin, resource, &entries, changes).await.into_iter().map(|loss| loss.text).collect())
    })
}

/// A change that can delete records.
pub(crate) struct Loss {
    pub text: String,
    /// How many of the existing records it may delete; `None` if they could not be counted.
    pub affected: Option<i64>,
    pub is_reset: bool,
}

/// `entries` are the present settings, with the values that they override.
pub(crate) async fn assess(
    admin: &Admin,
    resource: &Resource,
    entries: &[ConfigEntry],
    changes: &[ConfigChange],
) -> Vec<Loss> {
    let mut found = Vec::new();
    for change in changes {
        for (text, extent) in losses(entries, std::slice::from_ref(change)) {
            let (sentence, affected) = count::sentence(admin, resource, extent).await;
            found.push(Loss {
                text: format!("{text}. {sentence}"),
                affected,
                is_reset: matches!(change, ConfigChange::Reset(_)),
            });
        }
    }
    found
}

/// The number of offsets in a topic; `None` if a partition's leader does not respond in time.
pub(crate) async fn records_in(admin: &Admin, topic: &str) -> Option<i64> {
    count::sentence(admin, &Resource::Topic(topic.to_owned()), Extent::Any).await.1
}

/// The records that a change may delete.
#[derive(Clone, Copy)]
enum Extent {
    OlderThanMs(i64),
    /// The oldest records of each partition that is larger than this.
    BeyondBytes(i64),
    Any,
}

/// A value, and the key that gives its unit.
type Value<'a> = Option<(&'a str, &'a str)>;

/// A sentence for each change that can delete records.
fn losses(entries: &[ConfigEntry], changes: &[ConfigChange]) -> Vec<(String, Extent)> {
    let entry = |key: &str| entries.iter().find(|entry| entry.key == key);
    let present = |key: &str| entry(key).and_then(|it| Some((it.key.as_str(), it.value.as_deref()?)));
    // Only a topic has this key. What a new policy deletes is told for the policy.
    let policy = present("cleanup.policy");
    let sentences = changes.iter().filter_map(|change| {
        let (key, new, what) = match change {
            ConfigChange::Set(key, value) | ConfigChange::Append(key, value) => {
                (key, Some((key.as_str(), value.as_str())), format!("{key}={value}"))
            }
            ConfigChange::Reset(key) if entry(key).is_none_or(|entry| entry.is_set_here) => {
                let inherited = entry(key).and_then(|entry| entry.synonyms.get(1));
                let new = inherited.and_then(|it| Some((it.key.as_str(), it.value.as_deref()?)));
                (key, new, format!("Resetting {key}"))
            }
            ConfigChange::Reset(_) | ConfigChange::Subtract(..) => return None,
        };
        let effect = loss(key, present(key), new, policy)?;
        let unit = new.and_then(|(key, value)| value_with_unit(key, value)).map(|text| format!(" ({text})"));
        let extent = match (key.trim_start_matches("log."), limit(new)) {
            ("retention.ms" | "retention.minutes" | "retention.hours", Some(ms)) => Extent::OlderThanMs(ms),
            ("retention.bytes", Some(bytes)) => Extent::BeyondBytes(bytes),
            _ => Extent::Any,
        };
        Some((format!("{what}{} {effect}", unit.unwrap_or_default()), extent))
    });
    sentences.collect()
}

fn loss(key: &str, old: Value<'_>, new: Value<'_>, policy: Value<'_>) -> Option<&'static str> {
    let may_have = |value: Value<'_>, word| value.is_none() || has(value, word);
    let gains = |word| !has(old, word) && may_have(new, word);
    let shrinks = limit(new).unwrap_or(0) < limit(old).unwrap_or(i64::MAX);
    // The brokers' keys are those of topics, with these prefixes.
    Some(match key.trim_start_matches("log.").trim_start_matches("cleaner.") {
        "retention.ms" | "retention.minutes" | "retention.hours" | "retention.bytes"
            if shrinks && may_have(policy, "delete") =>
        {
            "deletes the records beyond the new limit"
        }
        "min.compaction.lag.ms" | "delete.retention.ms" if shrinks && may_have(policy, "compact") => {
            "lets compaction delete records earlier"
        }
        "cleanup.policy" if gains("delete") => "deletes the records beyond retention.ms and retention.bytes",
        "cleanup.policy" if gains("compact") => "deletes all records but the latest of each key",
        "remote.storage.enable" if gains("false") => "deletes all records in remote storage",
        "unclean.leader.election.enable" if !has(old, "true") && has(new, "true") => {
            "allows an out-of-sync replica to become leader, which deletes the records that it is missing"
        }
        _ => return None,
    })
}

fn has(value: Value<'_>, word: &str) -> bool {
    value.is_some_and(|(_, list)| list.split(',').any(|item| item.trim().eq_ignore_ascii_case(word)))
}

/// In milliseconds or bytes; the largest number if there is no limit.
fn limit(value: Value<'_>) -> Option<i64> {
    let (key, number) = value?;
    let number: i64 = number.trim().parse().ok()?;
    let unit = match key.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => 1,
    };
    Some(if number < 0 { i64::MAX } else { number.saturating_mul(unit) })
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::ConfigSynonym;

    use super::*;

    /// `KEY=VALUE`, and behind `>` what it overrides.
    fn entry(text: &str) -> ConfigEntry {
        let mut entry = ConfigEntry::default();
        for (key, value) in text.split('>').filter_map(|pair| pair.split_once('=')) {
            let mut synonym = ConfigSynonym::default();
            (synonym.key, synonym.value) = (key.to_owned(), Some(value.to_owned()));
            entry.synonyms.push(synonym);
        }
        let first = entry.synonyms[0].clone();
        (entry.key, entry.value, entry.is_set_here) = (first.key, first.value, text.contains('>'));
        entry
    }

    #[test]
    fn only_changes_that_can_delete_records_are_losses() {
        for (present, asked, is_loss) in [
            ("retention.ms=5", "retention.ms=4", true),
            ("retention.ms=5", "retention.ms=5", false),
            ("retention.ms=5", "retention.ms=-1", false),
            ("retention.ms=5", "retention.ms", false),
            ("retention.ms=5 cleanup.policy=compact", "retention.ms=4", false),
            ("retention.ms=5>log.retention.hours=1", "retention.ms", false),
            ("retention.ms=-1>log.retention.hours=1", "retention.ms", true),
            ("retention.bytes=-1", "retention.bytes=9", true),
            ("", "log.retention.ms=9", true),
            ("", "log.cleaner.delete.retention.ms=9", true),
            ("", "local.retention.ms=1", false),
            ("cleanup.policy=delete", "cleanup.policy=compact", true),
            ("cleanup.policy=compact", "cleanup.policy=compact, delete", true),
            ("cleanup.policy=compact,delete", "cleanup.policy=compact", false),
            ("remote.storage.enable=true>", "remote.storage.enable=FALSE", true),
            ("remote.storage.enable=true>", "remote.storage.enable", true),
            ("remote.storage.enable=false", "remote.storage.enable=true", false),
            ("", "unclean.leader.election.enable=true", true),
        ] {
            let entries: Vec<_> = present.split_whitespace().map(entry).collect();
            let change = match asked.split_once('=') {
                Some((key, value)) => ConfigChange::Set(key.to_owned(), value.to_owned()),
                None => ConfigChange::Reset(asked.to_owned()),
            };
            assert_eq!(losses(&entries, &[change]).len(), usize::from(is_loss), "{present}: {asked}");
        }
    }
}
