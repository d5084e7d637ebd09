//! Finds led partitions that have uncommitted records and commit nothing. Partitions are sampled, so that
//! produce requests do no work for this. A partition that makes any progress is not stalled.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use ottla_partition::uncommitted::Uncommitted;
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::{BrokerId, Offset};

use super::Partitions;

/// How often [`Partitions::sample_stalls`] is to be called.
pub const STALL_SAMPLE_PERIOD: Duration = Duration::from_secs(1);
/// A shorter wait is not reported.
const STALL_MS_MIN: i64 = 5000;

/// The partitions that had uncommitted records in the last sample. The mutex guards nothing else.
#[derive(Default)]
pub struct Stalls(Mutex<HashMap<PartitionKey, Stall>>);

/// The wait of one partition for its next commit.
#[derive(Clone)]
pub struct Stall {
    /// The replicas that lack the next record; empty if they are unknown.
    pub waiting_for: Vec<BrokerId>,
    /// The time between the first and the last sample with this high watermark.
    pub duration_ms: i64,
    since_ms: i64,
    high_watermark: Offset,
}

impl Stalls {
    fn lock(&self) -> MutexGuard<'_, HashMap<PartitionKey, Stall>> {
        self.0.lock().expect("no code panics while it holds the stalls")
    }
}

impl Partitions {
    /// Compares each led partition with the last sample. Never waits for a disk.
    pub fn sample_stalls(&self, steady_ms: i64) {
        let (me, before) = (BrokerId(self.config.node_id), self.stalls.lock().clone());
        let sample = |partition: &Partition| {
            let high_watermark = led_high_watermark(partition)?;
            let earlier = || before.get(partition.key()).filter(|it| it.high_watermark == high_watermark);
            let waiting_for = match partition.uncommitted(me) {
                Uncommitted::Nothing => return None,
                Uncommitted::WaitingFor(replicas) => replicas,
                Uncommitted::Unknown => match earlier() {
                    Some(earlier) => earlier.waiting_for.clone(),
                    None => partition.write_under_way().map(|_| vec![me])?,
                },
            };
            let since_ms = earlier().map_or(steady_ms, |it| it.since_ms);
            let stall = Stall { waiting_for, duration_ms: steady_ms - since_ms, since_ms, high_watermark };
            Some((partition.key().clone(), stall))
        };
        let topics = self.topics.all();
        let now =
            topics.iter().flat_map(|topic| topic.partitions()).filter_map(|(_, it)| sample(it)).collect();
        *self.stalls.lock() = now;
    }

    /// The partitions that have been waiting for seconds, and have not committed since the last sample.
    pub fn stalled(&self) -> Vec<(PartitionKey, Stall)> {
        let sampled = self.stalls.lock().clone();
        let current = |key: &PartitionKey| {
            led_high_watermark(self.topics.get(key.topic_id)?.partition(key.index).ok()?)
        };
        sampled
            .into_iter()
            .filter(|(key, it)| it.duration_ms >= STALL_MS_MIN && current(key) == Some(it.high_watermark))
            .collect()
    }
}

fn led_high_watermark(partition: &Partition) -> Option<Offset> {
    partition.led_since_ms()?;
    partition.published_bounds().map(|[_, high_watermark]| high_watermark)
}
