//! Remembers, for `ottla health`, where readers, rounds and `ottla tier verify` have met missing or damaged files. Each place is read again
//! from time to time, and forgotten once it is repaired or deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use ottla_drivers::tiering::manifest_stamp;
use ottla_partition::PartitionKey;
use ottla_protocol::ids::Offset;
use ottla_tier::{Manifest, TierError, start_of_file};
use tokio::sync::Notify;

use super::Key;
use super::host::BrokerHost;

/// Further places are noted when these are repaired, and they are met again.
const PLACES_MAX: usize = 64;
const PAUSE_MIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Unreadable {
    /// What is wrong at each place. A leaf.
    places: Mutex<BTreeMap<(Key, Offset), String>>,
    noted: Notify,
}

impl Unreadable {
    /// Ignores the failure of a request.
    pub(super) fn note_failure(&self, partition: &PartitionKey, error: &TierError) {
        if let Some(file) = error.file() {
            self.note(partition, start_of_file(file).unwrap_or_default(), &error.to_string());
        }
    }

    pub(super) fn note(&self, partition: &PartitionKey, offset: Offset, why: &str) {
        let mut places = self.places();
        if places.len() < PLACES_MAX {
            places.insert(((partition.topic_id, partition.index), offset), format!("{partition}: {why}"));
            self.noted.notify_one();
        }
    }

    pub fn problem(&self) -> Option<String> {
        let places = self.places();
        let example = places.values().next()?;
        Some(format!(
            "records in the bucket cannot be read, for example in {example}. Run `ottla tier verify`, and then `ottla tier repair`"
        ))
    }

    pub(super) async fn run(&self, host: &BrokerHost) {
        loop {
            self.noted.notified().await;
            while self.read_again(host, None).await > 0 {
                tokio::time::sleep(host.partitions.config.tiering.task_interval.max(PAUSE_MIN)).await;
            }
        }
    }

    /// Forgets the places that can be read by now, of one partition or of all. Returns the number of partitions that still have some.
    pub(super) async fn read_again(&self, host: &BrokerHost, only: Option<Key>) -> usize {
        let places: Vec<_> =
            self.places().keys().copied().filter(|(key, _)| only.is_none_or(|only| only == *key)).collect();
        for (key, offset) in places {
            // One place is enough to be unhealthy, and each costs the read of an object.
            if read(host, key, offset).await.is_err() {
                break;
            }
            self.places().remove(&(key, offset));
        }
        let count = self.places().keys().map(|(key, _)| key).collect::<BTreeSet<_>>().len();
        host.partitions.metrics.tiering.unreadable_partitions.store(count as u64, Ordering::Relaxed);
        count
    }

    fn places(&self) -> MutexGuard<'_, BTreeMap<(Key, Offset), String>> {
        self.places.lock().expect("no code panics while it holds the places")
    }
}

/// Reads the object that has `offset`, or the log's first one, with its manifest and its page.
async fn read(host: &BrokerHost, (topic_id, index): Key, offset: Offset) -> Result<(), TierError> {
    let tier = host
        .partitions
        .image()
        .topic_by_id(&topic_id)
        .and_then(|topic| topic.tier(index))
        .unwrap_or_default();
    let Some(uploaded) = tier.uploaded else { return Ok(()) };
    let (store, path) =
        (&host.remote.store, host.remote.topic_path(topic_id, tier.generation).partition(index));
    let (manifest, offset) =
        (Manifest::read(store, &path, manifest_stamp(&uploaded)).await?, offset.max(tier.log_start));
    let Some(part) = manifest.parts().iter().position(|part| offset < part.end) else { return Ok(()) };
    match manifest.entries(store, &path, part).await?.iter().find(|entry| offset < entry.end) {
        Some(entry) => entry.verify(store, &path).await,
        None => Ok(()),
    }
}
