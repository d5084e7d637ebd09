//! The current value of each key in a compacted destination, which a replayed record must not replace with an older one.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};

use anyhow::Result;
use ottla_admin::lookups::ends;
use ottla_client_sdk::{Client, ConsumerRecord, Isolation, Operation, Position, TopicPartition};

use super::reader::Reader;
use super::route::Outgoing;

/// Maximum number of keys of one topic, which take about 50 bytes each.
const KEYS_MAX: usize = 7_000_000;

#[derive(Default)]
pub struct CurrentValues {
    hasher: RandomState,
    /// By the hash of the key.
    latest: HashMap<u64, Latest>,
    /// For each partition, the offset up to which committed records have been read.
    ends: BTreeMap<i32, i64>,
    /// Why the values are unknown.
    problem: Option<String>,
}

struct Latest {
    value_hash: u64,
    partition: i32,
    offset: i64,
    timestamp_ms: i64,
}

impl CurrentValues {
    /// Reads the records that have been written since the last call.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub async fn catch_up(&mut self, client: &Client, topic: &str) -> Result<()> {
        let admin = client.admin();
        let allowed = admin.topic_authorized_operations(topic).await?;
        if !allowed.is_empty() && !allowed.contains(&Operation::Read) {
            self.problem = Some("that requires the Read permission".to_owned());
            return Ok(());
        }
        let count = admin.describe_topic(topic).await?.partitions_count();
        let places = Vec::from_iter((0..count).map(|index| TopicPartition::new(topic, index)));
        let wanted = Vec::from_iter(places.iter().map(|place| (place.clone(), Position::Beginning)));
        let beginnings = admin.find_offsets(&wanted, Isolation::Committed).await?;
        let (committed, uncommitted) =
            (Reader::new(client), Reader::with_isolation(client, Isolation::Uncommitted));
        for (place, end) in ends(&admin, &places, Isolation::Committed).await? {
            let read = self.ends.insert(place.partition, end.offset).unwrap_or(0);
            let start = beginnings.get(&place).map_or(read, |found| found.offset.max(read));
            // An open transaction may be committed, and it hides the committed records after it.
            for (reader, offsets) in
                [(&committed, start..end.offset), (&uncommitted, start.max(end.offset)..end.log_end)]
            {
                let mut scan = reader.scan(&place, offsets);
                while let Some(record) = scan.next().await? {
                    if self.latest.len() >= KEYS_MAX {
                        self.problem = Some(format!("it has more than {KEYS_MAX} keys"));
                        return Ok(());
                    }
                    self.add(&record);
                }
            }
        }
        Ok(())
    }

    /// Takes a record that an earlier run has sent. Its copy got a new timestamp, but is no newer than the records after it in the source.
    pub fn add_replayed(&mut self, record: &ConsumerRecord) {
        let value_hash = self.hasher.hash_one(record.value());
        if let Some(latest) = self.latest.get_mut(&self.hasher.hash_one(record.key()))
            && latest.value_hash == value_hash
        {
            latest.timestamp_ms = latest.timestamp_ms.min(record.timestamp_ms().saturating_sub(1));
        }
    }

    /// Why the record must not be sent.
    pub fn conflict(&self, Outgoing { record, topic, letter, .. }: &Outgoing) -> Option<String> {
        if let Some(problem) = &self.problem {
            return Some(format!(
                "topic {topic} cannot be checked for a newer value of its key, since {problem}"
            ));
        }
        // Offsets are more reliable than timestamps, and a dead letter may be written after a newer value.
        let original =
            letter.as_ref().filter(|it| it.topic == *topic).and_then(|it| it.partition.zip(it.offset));
        let original =
            original.filter(|(partition, offset)| self.ends.get(partition).is_some_and(|end| offset < end));
        let Some(latest) = self.latest.get(&self.hasher.hash_one(record.key())) else {
            return (original.is_some() && record.value().is_some())
                .then(|| format!("its key has been deleted from topic {topic}"));
        };
        let is_newer = match original {
            Some((partition, offset)) if partition == latest.partition => latest.offset > offset,
            _ => latest.timestamp_ms >= record.timestamp_ms(),
        };
        (is_newer && latest.value_hash != self.hasher.hash_one(record.value()))
            .then(|| format!("topic {topic} has a newer value or a tombstone for its key"))
    }

    fn add(&mut self, record: &ConsumerRecord) {
        let (partition, offset, timestamp_ms) = (record.partition(), record.offset(), record.timestamp_ms());
        let key = self.hasher.hash_one(record.key());
        // After partitions were added, a key may be in several of them.
        if self.latest.get(&key).is_none_or(|it| it.partition == partition || it.timestamp_ms <= timestamp_ms)
        {
            let value_hash = self.hasher.hash_one(record.value());
            self.latest.insert(key, Latest { value_hash, partition, offset, timestamp_ms });
        }
    }
}
