//! Warns of duplicates that the progress of a replay cannot prevent.

use std::collections::HashSet;
use std::hash::BuildHasher as _;

use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::replay_progress::{Checkpoints, has_same_source};
use ottla_admin::times::now_ms;
use ottla_admin::units::duration_text;
use ottla_client_sdk::{Admin, ConfigEntry, Resource, Topic, TopicPartition};
use ottla_protocol::text::counted;

use super::checkpoint;
use super::route::Outgoing;

/// The default of `offsets.retention.minutes`, which is assumed if the broker's settings cannot be read.
const RETENTION_MS_DEFAULT: i64 = 7 * 86_400_000;
/// Maximum number of original offsets that are remembered.
const ORIGINALS_MAX: usize = 1_000_000;

#[derive(Default)]
pub struct Duplicates {
    /// How long the cluster keeps progress. Only set if this replay has none, and it may have expired.
    retention_ms: Option<i64>,
    old_records: u64,
    /// The combined progress of the source's other replays.
    others: Checkpoints,
    are_others_unknown: bool,
    overlapping_records: u64,
    /// Hashes of the original locations of dead letters.
    originals: HashSet<u64>,
    repeated_letters: u64,
}

impl Duplicates {
    /// Looks for signs of earlier runs that the progress in `group` does not include.
    pub async fn with_history(admin: &Admin, source: &Topic, group: &str, has_progress: bool) -> Duplicates {
        let others = tokio::time::timeout(PATIENCE, other_progress(admin, group)).await.ok().flatten();
        let retention_ms = match has_progress {
            true => None,
            false => broker_settings(admin, source)
                .await
                .map_or(Some(RETENTION_MS_DEFAULT), |it| retention_ms(&it)),
        };
        Duplicates {
            retention_ms,
            are_others_unknown: others.is_none(),
            others: others.unwrap_or_default(),
            ..Duplicates::default()
        }
    }

    /// Takes a record from `place` that is to be sent.
    pub fn add(&mut self, place: &TopicPartition, Outgoing { record, letter, .. }: &Outgoing) {
        let is_old = self.retention_ms.is_some_and(|ms| record.timestamp_ms() < now_ms() - ms);
        self.old_records += u64::from(is_old);
        self.overlapping_records +=
            u64::from(self.others.get(place).is_some_and(|it| it.contains(record.offset())));
        if let Some(letter) = letter.as_ref().filter(|it| it.partition.is_some() && it.offset.is_some()) {
            if self.originals.len() >= ORIGINALS_MAX {
                self.originals.clear();
            }
            let hash = self.originals.hasher().hash_one((&letter.topic, letter.partition, letter.offset));
            self.repeated_letters += u64::from(!self.originals.insert(hash));
        }
    }

    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(ms) = self.retention_ms.filter(|_| self.old_records > 0) {
            warnings.push(format!(
                "the plan includes {} older than {}: if this replay last ran that long ago, its progress has \
                 expired and they are sent again; use --from to leave them out",
                counted(self.old_records, "record"),
                duration_text(ms)
            ));
        }
        if self.overlapping_records > 0 {
            warnings.push(format!(
                "{} may already have been sent by a replay of this source with other filters or another \
                 --into, which has its own progress",
                counted(self.overlapping_records, "record")
            ));
        }
        if self.are_others_unknown {
            warnings.push(
                "cannot check for other replays of this source: their groups could not be read".to_owned(),
            );
        }
        if self.repeated_letters > 0 {
            warnings.push(format!(
                "the plan includes {} with the same original offset as an earlier one; if several groups \
                 share this topic, select one with --header",
                counted(self.repeated_letters, "dead letter")
            ));
        }
        warnings
    }
}

async fn other_progress(admin: &Admin, group: &str) -> Option<Checkpoints> {
    let mut all = Checkpoints::new();
    for other in admin.list_groups().await.ok()? {
        if other.id != group && has_same_source(&other.id, group) {
            for (place, done) in checkpoint::load(admin, &other.id).await.ok()? {
                all.entry(place).or_default().merge(done);
            }
        }
    }
    Some(all)
}

async fn broker_settings(admin: &Admin, source: &Topic) -> Option<Vec<ConfigEntry>> {
    let broker = source.partitions.iter().find_map(|partition| partition.leader)?;
    briefly(PATIENCE, admin.describe_configs(&Resource::Broker(broker))).await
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
