//! What a log has to hold after a crash, and what it may hold.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::ids::{Offset, Uuid};
use ottla_protocol::records::BatchHeader;
use ottla_storage::log::Log;

/// Batches of one record each, by offset. No two batches of a run are equal.
pub type Batches = BTreeMap<Offset, Arc<[u8]>>;

/// The bounds for one log.
#[derive(Clone, Debug, Default)]
pub struct Expected {
    /// The topics that its directory may name.
    pub topic_ids: Vec<Uuid>,
    /// Nothing else may be there.
    pub allowed: Vec<Arc<Batches>>,
    /// Deleted for good below here.
    pub start_min: Offset,
    /// Nobody has deleted anything from here on.
    pub start_max: Offset,
    /// Durable below here.
    pub end_min: Offset,
}

impl Expected {
    /// The bounds during a step that leads from `self` to `after`.
    pub fn or(&self, after: &Self) -> Self {
        Self {
            topic_ids: [&self.topic_ids[..], &after.topic_ids].concat(),
            allowed: [&self.allowed[..], &after.allowed].concat(),
            start_min: self.start_min.min(after.start_min),
            start_max: self.start_max.max(after.start_max),
            end_min: self.end_min.min(after.end_min),
        }
    }

    /// Checks a log whose directory names `topic_id`, and returns its batches.
    pub fn check(&self, log: &Log, topic_id: Option<Uuid>) -> Batches {
        let (start, end, found) = (log.start_offset(), log.end_offset(), read(log));
        let name = log.dir().display();
        assert!(end >= self.end_min, "{name} was durable up to {}, and ends at {end}", self.end_min);
        assert!(start >= self.start_min, "{name} began at {}, and is back at {start}", self.start_min);
        assert!(start <= self.start_max, "{name} began at {}, and now at {start}", self.start_max);
        for (offset, batch) in &found {
            let is_allowed = self.allowed.iter().any(|allowed| allowed.get(offset) == Some(batch));
            assert!(is_allowed, "{name} has a batch at {offset} that was removed");
        }
        for (offset, batch) in self.allowed[0].range(start..end) {
            let has_stayed = self.allowed.iter().all(|allowed| allowed.get(offset) == Some(batch));
            assert!(!has_stayed || found.contains_key(offset), "{name} lacks the batch at {offset}");
        }
        match topic_id {
            Some(id) => assert!(self.topic_ids.contains(&id), "{name} is of a deleted topic"),
            None => assert!(found.range(..self.end_min).next().is_none(), "{name} names no topic"),
        }
        // The deletion of a topic begins by forgetting its start.
        let hidden = self.allowed.iter().rev().flat_map(|allowed| allowed.range(..start));
        hidden.map(|(offset, batch)| (*offset, Arc::clone(batch))).chain(found).collect()
    }
}

/// The batches of a log, without those that compaction has emptied.
pub fn read(log: &Log) -> Batches {
    let (mut found, mut from) = (Batches::new(), log.start_offset());
    while from < log.end_offset() {
        let slice = log.read(from, log.end_offset(), 1 << 20, true).unwrap();
        let mut bytes = vec![0; slice.len_bytes()];
        let mut filled = 0;
        while filled < bytes.len() {
            filled += slice.read_at(&mut bytes[filled..], filled).unwrap();
        }
        assert!(!bytes.is_empty(), "nothing at {from}");
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let header = BatchHeader::parse(rest).unwrap();
            let (batch, behind) = rest.split_at(header.size_bytes());
            if header.records_count > 0 {
                found.insert(header.base_offset, batch.into());
            }
            (from, rest) = (header.next_offset(), behind);
        }
    }
    found
}
