//! Finds the duplicates that the progress of a replay cannot prevent. Certain ones are refused, and possible ones cause a warning.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher as _;

use anyhow::{Result, ensure};
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::replay_progress::{Checkpoints, group_id, has_same_source};
use ottla_admin::times::now_ms;
use ottla_admin::units::duration_text;
use ottla_client_sdk::{Admin, ConfigEntry, Error, Isolation, Position, Topic, TopicPartition};
use ottla_protocol::text::counted;

use super::route::Outgoing;
use super::{ReplayArgs, checkpoint};
use crate::output::remark;
use crate::produce::broker_settings;

/// Maximum number of original offsets that are remembered.
const ORIGINALS_MAX: usize = 1_000_000;

#[derive(Default)]
pub struct Duplicates {
    /// How long the cluster keeps progress. Only set if this replay has none, and it may have expired.
    retention_ms: Option<i64>,
    old_records: u64,
    /// The combined progress of the source's other replays.
    others: Checkpoints,
    overlapping_records: u64,
    /// The progress of the replay with the same destination and no filters.
    unfiltered: Checkpoints,
    repeated_records: u64,
    /// Hashes of the original locations of dead letters, each with a hash of the group in which it failed.
    originals: HashMap<u64, u64>,
    repeated_letters: u64,
}

impl Duplicates {
    /// Looks for signs of earlier runs that the progress in `group` does not include.
    pub async fn with_history(
        admin: &Admin,
        args: &ReplayArgs,
        source: &Topic,
        group: &str,
        has_progress: bool,
    ) -> Duplicates {
        let mut duplicates = Duplicates::default();
        let unfiltered = group_id(source, args.into.as_deref(), "");
        let others = tokio::time::timeout(PATIENCE, other_progress(admin, group)).await.ok().flatten();
        let mut others = others.unwrap_or_default();
        if let Some(into) = args.into.as_deref().filter(|_| !others.is_empty()) {
            let filter = args.filters.filter().canonical();
            // After a failure, the remaining replays count as possible sources of duplicates.
            briefly(PATIENCE, retain_same_destination(admin, source, (into, &filter), &mut others)).await;
        }
        for (id, progress) in others {
            let all = if id == unfiltered { &mut duplicates.unfiltered } else { &mut duplicates.others };
            progress.into_iter().for_each(|(place, done)| all.entry(place).or_default().merge(done));
        }
        if !has_progress {
            duplicates.retention_ms = broker_settings(admin).await.and_then(|it| retention_ms(&it));
        }
        duplicates
    }

    /// Takes a record from `place` that is to be sent.
    pub fn add(&mut self, place: &TopicPartition, Outgoing { record, letter, .. }: &Outgoing) {
        let is_old = self.retention_ms.is_some_and(|ms| record.timestamp_ms() < now_ms() - ms);
        self.old_records += u64::from(is_old);
        let is_in =
            |progress: &Checkpoints| progress.get(place).is_some_and(|it| it.contains(record.offset()));
        self.overlapping_records += u64::from(is_in(&self.others));
        self.repeated_records += u64::from(is_in(&self.unfiltered));
        if let Some(letter) = letter.as_ref().filter(|it| it.partition.is_some() && it.offset.is_some()) {
            if self.originals.len() >= ORIGINALS_MAX {
                self.originals.clear();
            }
            let hash = self.originals.hasher().hash_one((&letter.topic, letter.partition, letter.offset));
            let group = self.originals.hasher().hash_one(&letter.group);
            self.repeated_letters += u64::from(*self.originals.entry(hash).or_insert(group) != group);
        }
    }

    /// # Errors
    /// The destination would receive records twice.
    pub fn check(&self) -> Result<()> {
        ensure!(
            self.repeated_records == 0,
            "a replay without filters has already handled {} of the plan: select a later range with --from, or use --allow-duplicates",
            counted(self.repeated_records, "record")
        );
        ensure!(
            self.repeated_letters == 0,
            "the plan includes {} with the same original record as that of another group: select one group with --header, or use --allow-duplicates",
            counted(self.repeated_letters, "dead letter")
        );
        if let Some(ms) = self.retention_ms.filter(|_| self.old_records > 0) {
            remark(&format!(
                "warning: the plan includes {} older than {}: if this replay last ran that long ago, its progress has \
                 expired and they are sent again; use --from to leave them out",
                counted(self.old_records, "record"),
                duration_text(ms)
            ));
        }
        if self.overlapping_records > 0 {
            remark(&format!(
                "warning: {} may already have been sent by a replay of this source with other options, \
                 which has its own progress",
                counted(self.overlapping_records, "record")
            ));
        }
        Ok(())
    }
}

/// The ids and the progress of the source's other replays.
async fn other_progress(admin: &Admin, group: &str) -> Option<Vec<(String, Checkpoints)>> {
    let mut all = Vec::new();
    for other in admin.list_groups().await.ok()? {
        if other.id != group && has_same_source(&other.id, group) {
            all.extend(checkpoint::load(admin, &other.id).await.ok().map(|progress| (other.id, progress)));
        }
    }
    Some(all)
}

/// Removes the replays that cannot have written to `into`. A group's id is a hash of its destination and filters, so the destination is
/// only recognized if the replay has no filters, or those of this one.
async fn retain_same_destination(
    admin: &Admin,
    source: &Topic,
    (into, filter): (&str, &str),
    others: &mut Vec<(String, Checkpoints)>,
) -> Result<(), Error> {
    let mut elsewhere = HashSet::new();
    for topic in admin.list_topics().await? {
        if topic.name.as_str() != into {
            elsewhere.extend(["", filter].map(|filter| group_id(source, Some(topic.name.as_str()), filter)));
        }
    }
    others.retain(|(id, _)| !elsewhere.contains(id));
    let partitions = 0..admin.describe_topic(into).await?.partitions_count();
    let wanted = Vec::from_iter(partitions.map(|index| (TopicPartition::new(into, index), Position::End)));
    if admin.find_offsets(&wanted, Isolation::Uncommitted).await?.values().all(|end| end.offset == 0) {
        let unfiltered = group_id(source, Some(into), "");
        others.retain(|(id, _)| *id == unfiltered);
    }
    Ok(())
}

/// `None` if the progress is kept for as long as the records, which is the default of Ottla, but not of Kafka.
fn retention_ms(entries: &[ConfigEntry]) -> Option<i64> {
    let is_ottla = entries.iter().any(|entry| entry.key == "ottla.groups.bytes.max");
    let entry = entries.iter().find(|entry| entry.key == "offsets.retention.minutes")?;
    if is_ottla && entry.is_default {
        return None;
    }
    Some(i64::from(entry.value.as_deref()?.parse::<u32>().ok()?) * 60_000)
}
