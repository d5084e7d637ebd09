//! `consume --latest`: keeps the last record of each key.
//!
//! Within a partition the highest offset wins, as in compaction. Partitions have no common order, so if a key
//! occurs in several, the timestamps of their last records decide. Tombstones are kept until then, because
//! they may delete a value in another partition.

use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};

use anyhow::{Result, bail};
use ottla_admin::schemas::{Decoder, Part};
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::ConsumerRecord;
use ottla_protocol::text::counted;

/// Memory for a record's allocations and its share of the hash table, also while that grows.
const RECORD_OVERHEAD_BYTES: usize = 450;
const HEADER_OVERHEAD_BYTES: usize = 48;
/// The magic byte and the schema id.
const SCHEMA_PREFIX_BYTES: usize = 5;

pub(super) struct Latest {
    records: HashSet<ByKey>,
    bytes: usize,
    bytes_max: usize,
    without_key: i64,
}

impl Latest {
    pub fn new(bytes_max: usize) -> Latest {
        Latest { records: HashSet::new(), bytes: 0, bytes_max, without_key: 0 }
    }

    /// Takes the records of each partition in order.
    ///
    /// # Errors
    /// The memory limit is exceeded.
    pub fn add(&mut self, record: &ConsumerRecord) -> Result<()> {
        if record.key().is_none() {
            self.without_key += 1;
            return Ok(());
        }
        self.bytes += memory_bytes(record);
        if let Some(ByKey(previous)) = self.records.replace(ByKey(record.detached())) {
            self.bytes -= memory_bytes(&previous);
        }
        if self.bytes > self.bytes_max {
            bail!(
                "--latest exceeded its memory limit of {} after {}, so nothing was printed: raise --latest-memory, \
                 or read fewer keys with --partitions or --key",
                bytes_text(self.bytes_max as u64),
                counted(count_text(self.records.len() as i64), "key")
            );
        }
        Ok(())
    }

    /// The current records, ordered by topic, partition and offset, and notes about them.
    pub async fn finish(self, decoder: &Decoder) -> (Vec<ConsumerRecord>, Vec<String>) {
        let mut records: Vec<ConsumerRecord> = self.records.into_iter().map(|entry| entry.0).collect();
        let recency = |record: &ConsumerRecord| (record.timestamp_ms(), record.partition());
        records.sort_unstable_by(|a, b| key_of(a).cmp(&key_of(b)).then_with(|| recency(b).cmp(&recency(a))));
        let mut notes = Vec::new();
        if self.without_key > 0 {
            notes.push(format!(
                "--latest skipped {} without a key",
                counted(count_text(self.without_key), "record")
            ));
        }
        let mut spread = records.chunk_by(|a, b| key_of(a) == key_of(b)).filter(|same| same.len() > 1);
        if let Some([newer, older, ..]) = spread.next() {
            notes.push(format!(
                "--latest found {} in more than one partition and chose by timestamp, for example {} over {}",
                counted(count_text(1 + spread.count() as i64), "key"),
                place(newer),
                place(older)
            ));
        }
        records.dedup_by(|a, b| key_of(a) == key_of(b));
        notes.extend(schema_ids_note(&records, decoder).await);
        records.retain(|record| record.value().is_some());
        records.sort_unstable_by(|a, b| {
            (a.topic(), a.partition(), a.offset()).cmp(&(b.topic(), b.partition(), b.offset()))
        });
        (records, notes)
    }
}

/// Reports a key that was written with two schema ids. The records must have distinct keys.
async fn schema_ids_note(records: &[ConsumerRecord], decoder: &Decoder) -> Option<String> {
    let mut by_body = HashMap::new();
    let mut encoded =
        records.iter().filter(|it| Part::Key.header_of(it).is_none() && Part::Key.seems_encoded(it));
    let (one, other) = encoded.find_map(|it| {
        let earlier = by_body.insert((it.topic(), it.key()?.get(SCHEMA_PREFIX_BYTES..)?), it)?;
        (earlier.value().is_some() || it.value().is_some()).then_some((earlier, it))
    })?;
    // Binary numbers can look like keys with a schema id.
    let (key, other_key) =
        (decoder.decode_part(one, Part::Key).await, decoder.decode_part(other, Part::Key).await);
    (key.json()? == other_key.json()?).then(|| {
        format!(
            "--latest may print outdated or deleted values: as in compaction, keys with different schema ids \
             are different keys, for example at {} and {}",
            place(one),
            place(other)
        )
    })
}

fn place(record: &ConsumerRecord) -> String {
    format!("{}-{} offset {}", record.topic(), record.partition(), record.offset())
}

/// Each topic has its own keys.
fn key_of(record: &ConsumerRecord) -> (Option<&[u8]>, &str) {
    (record.key(), record.topic())
}

fn memory_bytes(record: &ConsumerRecord) -> usize {
    let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers: usize =
        record.headers().map(|(name, value)| HEADER_OVERHEAD_BYTES + name.len() + length(value)).sum();
    RECORD_OVERHEAD_BYTES + record.topic().len() + length(record.key()) + length(record.value()) + headers
}

/// Compares records by topic, partition and key.
struct ByKey(ConsumerRecord);

impl PartialEq for ByKey {
    fn eq(&self, other: &ByKey) -> bool {
        self.0.partition() == other.0.partition() && key_of(&self.0) == key_of(&other.0)
    }
}

impl Eq for ByKey {}

impl Hash for ByKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.0.partition(), key_of(&self.0)).hash(state);
    }
}
