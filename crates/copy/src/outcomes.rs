//! Finds the transactions of one log, and their outcomes, from its batches in their order.

use std::collections::BTreeMap;

use ottla_protocol::records::{Batch, DecompressLimit};
use serde::{Deserialize, Serialize};

/// A transaction's batches in one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Begun {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// Of the first batch that was seen.
    pub first_offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    pub begun: Begun,
    pub marker_offset: i64,
    pub time_ms: i64,
    pub is_commit: bool,
}

#[derive(Default)]
pub(crate) struct Outcomes {
    open: BTreeMap<i64, Begun>,
}

impl Outcomes {
    /// Returns the transaction that the batch ends. If none of its batches was seen, it begins with its marker.
    pub(crate) fn feed(&mut self, batch: &Batch<'_>) -> Option<Ended> {
        let header = batch.header();
        let (producer_id, offset) = (header.producer_id.0, header.base_offset.0);
        let here = Begun { producer_id, producer_epoch: header.producer_epoch, first_offset: offset };
        if header.attributes.is_control() {
            let is_commit = is_commit(batch)?;
            let begun = self.open.remove(&producer_id).unwrap_or(here);
            return Some(Ended { begun, marker_offset: offset, time_ms: header.max_timestamp, is_commit });
        }
        if header.attributes.is_transactional() {
            self.open.entry(producer_id).or_insert(here).producer_epoch = header.producer_epoch;
        }
        None
    }

    /// Those without a marker so far, by producer.
    pub(crate) fn open(self) -> Vec<Begun> {
        self.open.into_values().collect()
    }
}

/// The outcome in a control batch, if it has one. For brokers, too, a marker that compaction has emptied ends nothing.
pub(crate) fn is_commit(batch: &Batch<'_>) -> Option<bool> {
    let mut records = batch.records(DecompressLimit::STORED).ok()?;
    match records.next_record().ok()??.key?.get(2..4)? {
        [0, 0] => Some(false),
        [0, 1] => Some(true),
        _ => None,
    }
}
