//! Finds out from a sample of a topic's records with which partitioner its producers place keys. Brokers do not know it, and a
//! tombstone in another partition than its key deletes nothing.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::{SingleFetcher, partition_with};
use ottla_client_sdk::{Client, Error, Isolation, Operation, Partitioner, Position, TopicPartition};

use crate::lookups::{Leaders, Lookups, PATIENCE, briefly};

/// The partitioners of the Java client, librdkafka and Sarama, with their names in `--partitioner`.
const KNOWN: [(Partitioner, &str); 3] = [
    (Partitioner::Murmur2Random, "murmur2_random"),
    (Partitioner::ConsistentRandom, "consistent_random"),
    (Partitioner::Fnv1aRandom, "fnv1a_random"),
];
/// The sample has records from the last offsets of the first partitions that are not empty.
const PARTITIONS_MAX: usize = 16;
const OFFSETS_PER_PARTITION: i64 = 64;
const FETCH_BYTES: usize = 256 << 10;
/// The highest probability with which the keys of a sample may agree with a partitioner by chance.
const CHANCE_MAX: f64 = 1e-4;

/// The partitioner that has placed all sampled keys of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPlacement {
    partitioner: Partitioner,
    pub name: &'static str,
    partitions_count: i32,
}

impl KeyPlacement {
    /// `None` if the user may not read the topic, it has too few keys, or they do not all agree with one partitioner.
    pub fn of<'a>(client: &'a Client, topic: &'a str) -> BoxFuture<'a, Option<KeyPlacement>> {
        Box::pin(async move {
            let (keys, partitions_count) = briefly(PATIENCE, sample(client, topic)).await?;
            infer(&keys, partitions_count)
        })
    }

    /// Whether the other partitioner has the same hash function. It may still differ for records without a key.
    pub fn hashes_like(self, other: Partitioner) -> bool {
        partition_with(self.partitioner, b"key", i32::MAX) == partition_with(other, b"key", i32::MAX)
    }

    /// The partition to which the topic's producers write this key, unless a record would go there anyway: to its `partition`, or
    /// else where `partitioner` puts it.
    pub fn missed_partition(
        self,
        key: &[u8],
        partition: Option<i32>,
        partitioner: Partitioner,
    ) -> Option<i32> {
        let chosen = partition.or_else(|| partition_with(partitioner, key, self.partitions_count));
        partition_with(self.partitioner, key, self.partitions_count).filter(|own| chosen != Some(*own))
    }
}

/// Keys with their partitions.
type Keys = BTreeSet<(Vec<u8>, i32)>;

async fn sample(client: &Client, name: &str) -> Result<(Keys, i32), Error> {
    let (admin, mut keys) = (client.admin(), Keys::new());
    let topic = admin.describe_topic(name).await?;
    let count = topic.partitions_count();
    // A fetch without the permission would be recorded as a denial.
    if count < 2 || !admin.topic_authorized_operations(name).await?.contains(&Operation::Read) {
        return Ok((keys, count));
    }
    let (leaders, mut lookups) = (Leaders::of([&topic]), Lookups::complete(&admin));
    let beginnings = lookups.offsets(&leaders, Position::Beginning, Isolation::Committed).await?;
    let ends = lookups.offsets(&leaders, Position::End, Isolation::Committed).await?;
    let starts = ends.iter().filter_map(|(place, end)| {
        let start = beginnings.get(place)?.offset.max(end.offset - OFFSETS_PER_PARTITION);
        (start < end.offset).then_some((place, start))
    });
    let starts: Vec<(&TopicPartition, i64)> = starts.take(PARTITIONS_MAX).collect();
    let fetcher = SingleFetcher::new(client, Isolation::Committed);
    for (place, start) in starts {
        let mut fetched = fetcher.fetch(place, start, FETCH_BYTES).await?;
        while let Some((records, _)) = fetched.next_batch()? {
            // Earlier tombstones may have missed their keys.
            let values = records.iter().filter(|it| it.offset() >= start && it.value().is_some());
            keys.extend(values.filter_map(|it| Some((it.key()?.to_vec(), place.partition))));
        }
    }
    Ok((keys, count))
}

fn infer(keys: &Keys, partitions_count: i32) -> Option<KeyPlacement> {
    if f64::from(partitions_count).powf(-(keys.len() as f64)) > CHANCE_MAX {
        return None;
    }
    let (partitioner, name) = KNOWN.into_iter().find(|(partitioner, _)| {
        keys.iter().all(|(key, partition)| {
            partition_with(*partitioner, key, partitions_count).is_none_or(|own| own == *partition)
        })
    })?;
    Some(KeyPlacement { partitioner, name, partitions_count })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(partitioner: Partitioner, count: u8) -> Keys {
        (0..count).map(|n| (vec![n], partition_with(partitioner, &[n], 8).unwrap())).collect()
    }

    #[test]
    fn only_enough_keys_that_all_agree_show_a_partitioner() {
        for (partitioner, name) in KNOWN {
            assert_eq!(infer(&placed(partitioner, 20), 8).map(|it| it.name), Some(name));
            assert_eq!(infer(&placed(partitioner, 3), 8), None);
        }
        let mixed = &placed(Partitioner::Murmur2Random, 20) | &placed(Partitioner::ConsistentRandom, 20);
        assert_eq!(infer(&mixed, 8), None);
    }
}
