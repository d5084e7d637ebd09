//! Counts the records that a change of settings may delete. The count is by offsets, so it includes markers and compacted records.

use std::collections::BTreeMap;

use ottla_client_sdk::{Admin, Error, Isolation, Position, Resource, TopicPartition};
use ottla_protocol::text::counted;

use super::Extent;
use crate::lookups::{Leaders, Lookups, PATIENCE, briefly};
use crate::purge::setting;
use crate::times::now_ms;
use crate::units::count_text;

/// Says how many records are affected, or that this is unknown, and returns that number. A partial count would understate the loss.
pub(super) async fn sentence(admin: &Admin, resource: &Resource, extent: Extent) -> (String, Option<i64>) {
    let sizes = match (resource, extent) {
        (Resource::Topic(topic), Extent::BeyondBytes(_)) => briefly(PATIENCE, sizes(admin, topic)).await,
        _ => None,
    };
    let sizes = sizes.unwrap_or_default();
    let Some((affected, total)) = briefly(2 * PATIENCE, count(admin, resource, extent, &sizes)).await else {
        return ("The affected records could not be counted; all records may be deleted.".to_owned(), None);
    };
    let amount = match affected {
        0 => "0".to_owned(),
        _ if sizes.is_empty() => format!("up to {}", count_text(affected)),
        _ => format!("about {}", count_text(affected)),
    };
    let scope = match resource {
        Resource::Topic(_) => "",
        _ => " in the topics that you can describe. Topics that override the setting are not affected",
    };
    let sentence =
        format!("This currently affects {amount} of {}{scope}.", counted(count_text(total), "record"));
    (sentence, Some(affected))
}

/// The affected records, and all records.
async fn count(
    admin: &Admin,
    resource: &Resource,
    extent: Extent,
    sizes: &BTreeMap<TopicPartition, i64>,
) -> Result<(i64, i64), Error> {
    let topics = match resource {
        Resource::Topic(name) => vec![admin.describe_topic(name).await?],
        _ => admin.list_topics().await?.into_iter().filter(|topic| !topic.is_internal).collect(),
    };
    let mut leaders = Leaders::default();
    for topic in &topics {
        for partition in &topic.partitions {
            if !matches!(resource, Resource::Broker(id) if !partition.replicas.contains(id)) {
                leaders
                    .add(partition.leader.unwrap_or(-1), TopicPartition::new(&topic.name, partition.index));
            }
        }
    }
    let first_kept = match extent {
        Extent::OlderThanMs(ms) => Position::Timestamp(now_ms().saturating_sub(ms).max(0)),
        Extent::BeyondBytes(_) | Extent::Any => Position::End,
    };
    let mut lookups = Lookups::complete(admin);
    let starts = lookups.offsets(&leaders, Position::Beginning, Isolation::Uncommitted).await?;
    let kept = lookups.offsets(&leaders, first_kept, Isolation::Uncommitted).await?;
    let ends = lookups.offsets(&leaders, Position::End, Isolation::Uncommitted).await?;
    let (mut affected, mut total) = (0_i64, 0_i64);
    for ((place, start), (kept, end)) in starts.iter().zip(kept.values().zip(ends.values())) {
        let records = (kept.offset - start.offset).max(0);
        affected = affected.saturating_add(match (extent, sizes.get(place)) {
            (Extent::BeyondBytes(limit), Some(&size)) => {
                (records as f64 * (size - limit).max(0) as f64 / size.max(1) as f64).ceil() as i64
            }
            _ => records,
        });
        total = total.saturating_add(end.offset - start.offset);
    }
    Ok((affected, total))
}

/// The size of each partition's largest replica. Empty for a tiered topic, whose limit also covers remote storage.
async fn sizes(admin: &Admin, topic: &str) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let mut sizes = BTreeMap::new();
    if setting(admin, topic, "remote.storage.enable").await.as_deref() == Some("false") {
        let replicas = admin.describe_log_directories().await?.into_iter().flat_map(|it| it.replicas);
        for (place, bytes) in replicas.filter(|(place, _)| place.topic.as_str() == topic) {
            let largest = sizes.entry(place).or_insert(bytes);
            *largest = bytes.max(*largest);
        }
    }
    Ok(sizes)
}
