//! `consume --latest`: keeps the last record of each key.
//!
//! Within a partition the highest offset wins, as in compaction. Partitions have no common order, so if a key
//! occurs in several, the timestamps of their last records decide. Tombstones are kept until then, because
//! they may delete a value in another partition. Keys with different bytes are merged by their values at the end, too.

mod equal_keys;

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};

use anyhow::{Result, anyhow, bail};
use ottla_admin::changes::{self, Effect, RowChange};
use ottla_admin::omissions;
use ottla_admin::schemas::typed::Envelopes;
use ottla_admin::schemas::{Decoder, Part, RegistryError, View};
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::ConsumerRecord;
use ottla_protocol::text::counted;
use ottla_table::is_null_envelope;

use crate::output::remark;

/// Memory for a record's allocations and its share of the hash table, also while that grows.
const RECORD_OVERHEAD_BYTES: usize = 450;
const HEADER_OVERHEAD_BYTES: usize = 48;

pub(super) struct Latest {
    records: HashSet<Kept>,
    /// Whether the records are a change stream, as `--changes` says.
    has_changes: bool,
    /// The last truncation of each source table, by topic.
    truncations: HashMap<String, HashMap<SourceTable, ConsumerRecord>>,
    envelopes: Envelopes,
    bytes: usize,
    bytes_max: usize,
    without_key: i64,
}

/// See [`changes::Event::source_table`].
type SourceTable = Option<u32>;

/// It is compared by topic, partition and key.
struct Kept {
    record: ConsumerRecord,
    /// What is compared instead of the key's bytes.
    decoded_key: Option<Box<str>>,
    is_deletion: bool,
    table: SourceTable,
}

impl Latest {
    pub fn new(bytes_max: usize, has_changes: bool) -> Latest {
        let (records, truncations, envelopes) = Default::default();
        Latest { records, has_changes, truncations, envelopes, bytes: 0, bytes_max, without_key: 0 }
    }

    /// Takes the records of each partition in order.
    ///
    /// # Errors
    /// The memory limit is exceeded, or a change cannot be decoded.
    pub async fn add(&mut self, record: &ConsumerRecord, decoder: &Decoder) -> Result<()> {
        let (decoded_key, (effect, table)) = match record.value() {
            _ if self.has_changes => decode(record, decoder).await?,
            Some(value) if !self.is_empty_envelope(value) => (None, (Effect::Write, None)),
            _ => (None, (Effect::Delete, None)),
        };
        if effect == Effect::Truncate {
            let of_topic = self.truncations.entry(record.topic().to_owned()).or_default();
            if of_topic.get(&table).is_none_or(|last| !precedes(record, last)) {
                of_topic.insert(table, record.detached());
            }
            return Ok(());
        }
        if record.key().is_none() {
            self.without_key += 1;
            return Ok(());
        }
        let kept =
            Kept { record: record.detached(), decoded_key, is_deletion: effect == Effect::Delete, table };
        self.bytes += kept.memory_bytes();
        if let Some(previous) = self.records.replace(kept) {
            self.bytes -= previous.memory_bytes();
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

    /// Whether a value is Kafka Connect's JSON envelope with a null payload.
    fn is_empty_envelope(&self, value: &[u8]) -> bool {
        match self.envelopes.open(value) {
            Some((_, payload)) => payload.trim_ascii() == b"null",
            None => is_null_envelope(value),
        }
    }

    /// The current records, ordered by topic, partition and offset.
    pub async fn finish(self, decoder: &Decoder) -> Vec<ConsumerRecord> {
        let mut records = Vec::from_iter(self.records);
        if !self.has_changes {
            records.sort_unstable_by(|a, b| a.record.topic().cmp(b.record.topic()));
            for of_topic in records.chunk_by_mut(|a, b| a.record.topic() == b.record.topic()) {
                equal_keys::decode(of_topic, decoder).await;
            }
        }
        let mut records = sorted_by_key(records);
        records.dedup_by(|a, b| a == b);
        if self.without_key > 0 {
            let records = counted(count_text(self.without_key), "record");
            remark(&format!("ottla: --latest skipped {records} without a key"));
        }
        choose_among_partitions(&mut records);
        records.retain(|kept| !kept.is_deletion);
        for (topic, of_topic) in &self.truncations {
            of_topic.iter().for_each(|(table, truncation)| truncate(&mut records, topic, *table, truncation));
        }
        let mut records = Vec::from_iter(records.into_iter().map(|kept| kept.record));
        records.sort_unstable_by(|a, b| a.topic().cmp(b.topic()));
        for of_topic in records.chunk_by_mut(|a, b| a.topic() == b.topic()) {
            of_topic.sort_by_cached_key(|record| (record.partition(), record.offset()));
        }
        records
    }
}

/// Removes the rows that a truncation has deleted. If either does not name its source table, they count as being from the same.
fn truncate(records: &mut Vec<Kept>, topic: &str, table: SourceTable, truncation: &ConsumerRecord) {
    let is_affected =
        |kept: &Kept| kept.record.topic() == topic && kept.table.zip(table).is_none_or(|(a, b)| a == b);
    let is_concurrent = |Kept { record, .. }: &&Kept| {
        record.timestamp_ms() == truncation.timestamp_ms() && record.partition() != truncation.partition()
    };
    if let Some(kept) = records.iter().filter(|kept| is_affected(kept)).find(is_concurrent) {
        omissions::report(format!(
            "--latest may print deleted values: {} has the same timestamp as the truncation at {}",
            place(&kept.record),
            place(truncation)
        ));
    }
    records.retain(|kept| !is_affected(kept) || !precedes(&kept.record, truncation));
}

/// Sorts by key, and then by descending partition and offset. Each record has its own allocations, so the keys are collected first:
/// comparing the records themselves would miss the processor's cache several times.
fn sorted_by_key(records: Vec<Kept>) -> Vec<Kept> {
    let position = |kept: &Kept| Reverse((kept.record.partition(), kept.record.offset()));
    let mut keys =
        Vec::from_iter(records.iter().enumerate().map(|(index, kept)| (kept.key(), position(kept), index)));
    keys.sort_unstable();
    let order = Vec::from_iter(keys.iter().map(|(.., index)| *index));
    drop(keys);
    let mut records = Vec::from_iter(records.into_iter().map(Some));
    order.into_iter().filter_map(|index| records[index].take()).collect()
}

/// Keeps the record with the highest timestamp of each key. The records must be sorted by key.
fn choose_among_partitions(records: &mut Vec<Kept>) {
    let (mut spread, mut example, mut tie) = (0, None, None);
    for same in records.chunk_by_mut(|a, b| a.key() == b.key()) {
        same.sort_by_key(|kept| Reverse(kept.record.timestamp_ms()));
        let [newest, others @ ..] = &*same else { continue };
        let Some(next) = others.first() else { continue };
        let places = |other: &Kept| (place(&newest.record), place(&other.record));
        spread += 1;
        example.get_or_insert_with(|| places(next));
        let is_rival = |other: &&Kept| {
            other.record.timestamp_ms() == newest.record.timestamp_ms()
                && other.record.value() != newest.record.value()
                && !(other.is_deletion && newest.is_deletion)
        };
        tie = tie.or_else(|| others.iter().find(is_rival).map(places));
    }
    if let Some((newer, older)) = example {
        remark(&format!(
            "ottla: --latest found {} in more than one partition and chose by timestamp, for example {newer} over {older}",
            counted(count_text(spread), "key")
        ));
    }
    if let Some((one, other)) = tie {
        omissions::report(format!(
            "--latest may print outdated or deleted values: {one} and {other} have the same key and timestamp"
        ));
    }
    records.dedup_by(|a, b| a.key() == b.key());
}

/// The value of a key that has a schema, what the record does to its key, and in which table.
async fn decode(
    record: &ConsumerRecord,
    decoder: &Decoder,
) -> Result<(Option<Box<str>>, (Effect, SourceTable))> {
    fn without_row<R>(change: RowChange<R>) -> (Effect, SourceTable) {
        (change.effect, change.event.and_then(|event| event.source_table))
    }
    let undecodable =
        |reason| anyhow!("--changes cannot decode {}, so nothing was printed: {reason}", place(record));
    let key = match decoder.view(record, Part::Key).await {
        View::Typed(typed) => typed.value().ok().map(|key| changes::key_text(&key).into()),
        // A binary number can look as if it had a schema id.
        View::Null | View::Plain(_) | View::Undecodable(_) | View::Unavailable(RegistryError::Absent(_)) => {
            None
        }
        View::Unavailable(error) => return Err(undecodable(error.to_string())),
    };
    let effect = match decoder.view(record, Part::Value).await {
        View::Null => Ok((Effect::Delete, None)),
        View::Plain(value) => changes::of_plain(value).map(without_row).map_err(|error| error.to_string()),
        View::Typed(typed) => typed
            .value()
            .and_then(|value| {
                changes::of_value(typed.reader.root(), value).map_err(|error| error.to_string())
            })
            .map(without_row),
        View::Undecodable(reason) => Err(reason),
        View::Unavailable(error) => Err(error.to_string()),
    };
    Ok((key, effect.map_err(undecodable)?))
}

fn precedes(record: &ConsumerRecord, other: &ConsumerRecord) -> bool {
    match record.partition() == other.partition() {
        true => record.offset() < other.offset(),
        false => record.timestamp_ms() < other.timestamp_ms(),
    }
}

fn place(record: &ConsumerRecord) -> String {
    format!("{}-{} offset {}", record.topic(), record.partition(), record.offset())
}

impl Kept {
    /// Each topic has its own keys.
    fn key(&self) -> (Option<&[u8]>, &str) {
        (self.decoded_key.as_deref().map(str::as_bytes).or(self.record.key()), self.record.topic())
    }

    fn memory_bytes(&self) -> usize {
        let (record, length) = (&self.record, |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len));
        let headers: usize =
            record.headers().map(|(name, value)| HEADER_OVERHEAD_BYTES + name.len() + length(value)).sum();
        let keys = length(record.key()) + self.decoded_key.as_deref().map_or(0, str::len);
        RECORD_OVERHEAD_BYTES + record.topic().len() + keys + length(record.value()) + headers
    }
}

impl PartialEq for Kept {
    fn eq(&self, other: &Kept) -> bool {
        self.record.partition() == other.record.partition() && self.key() == other.key()
    }
}

impl Eq for Kept {}

impl Hash for Kept {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.record.partition(), self.key()).hash(state);
    }
}
