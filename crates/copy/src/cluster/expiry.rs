//! Refuses a copy whose records the target's retention would delete as soon as their topics are opened.

use std::collections::{BTreeMap, BTreeSet};

use ottla_client_sdk::{Client, Isolation, Position};

use super::brokers::{Brokers, Log, Side};
use super::copies::is_opened;
use super::source::known;
use super::target::Target;
use super::{durability, settings};
use crate::backup::time;
use crate::error::Error;
use crate::model::{Catalog, Setting, Topic, now_ms};

/// A running source deletes expired records within this time, unless its retention is suspended or misled.
const OVERDUE_MS: i64 = 3_600_000;
const NAMED_MAX: usize = 10;

/// Fails if a topic has records that are older than the retention that it gets.
pub(crate) async fn check_restore(target: &Client, catalog: &Catalog) -> Result<(), Error> {
    let mut expired = BTreeMap::new();
    for topic in &catalog.topics {
        let Some(&oldest_ms) = catalog.oldest_ms.get(&topic.name) else { continue };
        let restored = with_target_defaults(target, topic).await?;
        if let Some(retention_ms) = restored.retention_ms().filter(|_| restored.has_expired(oldest_ms)) {
            let detail = format!("retention.ms={retention_ms}, records since {}", time(oldest_ms));
            expired.insert(topic.name.as_str(), detail);
        }
    }
    refuse(target, expired, "to keep them, add --config retention.ms=-1").await
}

/// A migration copies the retention, and every source has some expired records that it is about to delete, too. So this fails only
/// for a partition whose records have all expired long ago.
pub(crate) async fn check_migration(source: &Client, target: &Client, topics: &[Topic]) -> Result<(), Error> {
    let mut by_retention: BTreeMap<i64, Vec<Log<'_>>> = BTreeMap::new();
    for topic in topics {
        if let Some(retention_ms) = topic.retention_ms() {
            by_retention.entry(retention_ms).or_default().extend(known(topic).logs());
        }
    }
    let (brokers, mut expired) = (Brokers::new(source, Side::Source), BTreeMap::new());
    for (retention_ms, logs) in by_retention {
        let since_ms = (now_ms() - OVERDUE_MS).saturating_sub(retention_ms);
        if since_ms <= 0 {
            continue;
        }
        let offsets = async |position| brokers.offsets(&logs, position, Isolation::Uncommitted).await;
        // In this order, so that neither a new record nor a deletion makes a partition look expired.
        let recent = offsets(Position::Timestamp(since_ms)).await?;
        let (ends, starts) = (offsets(Position::End).await?, offsets(Position::Beginning).await?);
        for (index, log) in logs.iter().enumerate() {
            if starts[index] < recent[index] && recent[index] == ends[index] {
                let detail = format!("retention.ms={retention_ms}, all of partition {}", log.index);
                expired.entry(log.topic.name).or_insert(detail);
            }
        }
    }
    refuse(target, expired, "to keep them, raise retention.ms on the source first").await
}

/// Tiered storage has only the settings that were set on a topic.
async fn with_target_defaults(target: &Client, topic: &Topic) -> Result<Topic, Error> {
    if topic.settings.contains_key("retention.ms") {
        return Ok(topic.clone());
    }
    let present = settings::describe(target, &[&topic.name]).await.and_then(|mut all| all.remove(0));
    let mut settings = match present.map_err(Error::Target)? {
        Some(present) => present,
        None => {
            let planned = durability::default_topic(target, &topic.name).await.map_err(Error::Target)?;
            let configs = planned.and_then(|it| it.configs).into_iter().flatten();
            let setting = |value: &str| Setting { value: value.to_owned(), is_own: false };
            configs.filter_map(|it| Some((it.name.to_string(), setting(&it.value?)))).collect()
        }
    };
    settings.extend(topic.settings.clone());
    Ok(Topic { settings, ..topic.outline() })
}

/// Topics that an earlier run has opened do not count, since nothing is copied into them.
async fn refuse(target: &Client, mut expired: BTreeMap<&str, String>, remedy: &str) -> Result<(), Error> {
    if expired.is_empty() {
        return Ok(());
    }
    let present = Target::new(target).describe(|name| expired.contains_key(name)).await?;
    let opened: BTreeSet<_> =
        present.iter().filter(|it| is_opened(&it.copy)).map(|it| it.name.as_str()).collect();
    expired.retain(|name, _| !opened.contains(*name));
    if expired.is_empty() {
        return Ok(());
    }
    let mut named =
        Vec::from_iter(expired.iter().take(NAMED_MAX).map(|(name, detail)| format!("{name} ({detail})")));
    named.extend((expired.len() > NAMED_MAX).then(|| format!("and {} more", expired.len() - NAMED_MAX)));
    Err(Error::Harmful(format!(
        "nothing was changed, because retention would delete records of these topics as soon as they are open: {}; \
         {remedy}; to let them expire, add --allow-expired",
        named.join(", ")
    )))
}
