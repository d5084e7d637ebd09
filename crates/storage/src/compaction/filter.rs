//! Decides what happens to each batch in a cleaning. The rules are those of Kafka 4.3's cleaner, unless stated otherwise.

use std::collections::{HashMap, HashSet};

use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, DecompressLimit, Record, Retained, emptied};

use super::CleaningError;
use super::batches::StoredBatch;
use super::keys::OffsetMap;
use super::transactions::{TransactionState, Transactions};
use crate::planted::{Bug, planted};

/// What happens to a batch.
pub(super) enum BatchRetention {
    /// It stays, byte by byte.
    Unchanged,
    /// It stays with fewer records, or with a delete horizon.
    Rewritten(BatchHeader, Vec<u8>),
    Dropped,
}

/// The rules of one cleaning. Batches have to come in the order of the log.
pub(super) struct Filter {
    pub(super) map: OffsetMap,
    /// The map covers all records below; those at or above it stay.
    pub(super) map_end: Offset,
    /// No earlier cleaning has reached the records from here on.
    pub(super) first_dirty: Offset,
    /// The batches below were copied from another log.
    pub(super) mark: Offset,
    pub(super) transactions: Transactions,
    pub(super) last_batches: HashMap<ProducerId, (i16, Option<Offset>)>,
    pub(super) now_ms: i64,
    pub(super) delete_retention_ms: i64,
    /// Producers of whose current transaction a batch stays: its marker has to stay, too.
    pub(super) in_transaction: HashSet<ProducerId>,
    pub(super) keeps_markers: bool,
    /// Tombstones and markers from here on stay, whatever their delete horizon is.
    pub(super) removal_offset: Offset,
}

impl Filter {
    /// Decides about one batch. With `must_stay` the batch stays, without records if need be, because it shows where its segment
    /// ends or a leader epoch begins. If a delete horizon would make it larger than `bytes_max`, a later cleaning adds that.
    pub(super) fn judge(
        &mut self,
        batch: &StoredBatch<'_>,
        must_stay: bool,
        bytes_max: u64,
    ) -> Result<BatchRetention, CleaningError> {
        let header = &batch.header;
        let retention = match self.judge_dated(batch, must_stay, true)? {
            // Obsolete records are removed all the same: no later cleaning would recognise them.
            BatchRetention::Rewritten(changed, _) if changed.size_bytes() as u64 > bytes_max => {
                self.judge_dated(batch, must_stay, false)?
            }
            other => other,
        };
        if header.attributes.is_transactional()
            && !header.attributes.is_control()
            && !matches!(retention, BatchRetention::Dropped)
        {
            self.in_transaction.insert(header.producer_id);
        }
        Ok(retention)
    }

    /// `may_begin`: the batch may get a delete horizon.
    fn judge_dated(
        &mut self,
        batch: &StoredBatch<'_>,
        must_stay: bool,
        may_begin: bool,
    ) -> Result<BatchRetention, CleaningError> {
        if batch.header.attributes.is_control() {
            self.judge_marker(batch, must_stay, may_begin)
        } else {
            self.judge_data(batch, must_stay, may_begin)
        }
    }

    fn judge_data(
        &self,
        batch: &StoredBatch<'_>,
        must_stay: bool,
        may_begin: bool,
    ) -> Result<BatchRetention, CleaningError> {
        let header = &batch.header;
        let transaction = self.transactions.state_of(header);
        if header.base_offset >= self.map_end || transaction == TransactionState::Open {
            return Ok(BatchRetention::Unchanged);
        }
        let stays_empty = must_stay || self.is_last_of_producer(header);
        if header.records_count == 0 {
            return Ok(if stays_empty { BatchRetention::Unchanged } else { BatchRetention::Dropped });
        }
        let mut has_tombstone = false;
        let retained = Retained::read(header, batch.payload(), DecompressLimit::STORED, |record| {
            let stays = transaction != TransactionState::Aborted && self.stays(header, record);
            has_tombstone |= stays && record.value.is_none();
            stays
        })?;
        if retained.count() == 0 {
            return Ok(if stays_empty {
                BatchRetention::Rewritten(emptied(header), Vec::new())
            } else {
                BatchRetention::Dropped
            });
        }
        // A batch that the map covers only in part is handled by a later cleaning.
        let begins_retention = may_begin
            && has_tombstone
            && (!header.attributes.has_delete_horizon() || self.has_copied_horizon(header))
            && header.last_offset() < self.map_end;
        if retained.is_whole() && !begins_retention {
            return Ok(BatchRetention::Unchanged);
        }
        let horizon_ms = begins_retention.then(|| self.now_ms.saturating_add(self.delete_retention_ms));
        let (header, payload) = retained.encode(horizon_ms)?;
        Ok(BatchRetention::Rewritten(header, payload))
    }

    /// Whether the record stays: it is the last of its key, and a value or a tombstone that has not expired. As in Kafka, records
    /// without a key (from before the topic was compacted) are removed.
    fn stays(&self, header: &BatchHeader, record: &Record<'_>) -> bool {
        let offset = header.offset_of_delta(record.offset_delta);
        if offset >= self.map_end {
            return true;
        }
        let Some(key) = record.key else { return false };
        let last = self.map.get(key);
        let is_last =
            last.is_none_or(|last| if planted(Bug::CleanerForgets) { offset < last } else { offset >= last });
        is_last && (record.value.is_some() || offset >= self.removal_offset || !self.is_past_horizon(header))
    }

    fn is_past_horizon(&self, header: &BatchHeader) -> bool {
        header.attributes.has_delete_horizon()
            && !self.has_copied_horizon(header)
            && self.now_ms >= header.base_timestamp
    }

    /// Whether the batch has a delete horizon that may be another log's.
    fn has_copied_horizon(&self, header: &BatchHeader) -> bool {
        header.attributes.has_delete_horizon()
            && header.base_offset < self.mark
            && header.last_offset() >= self.first_dirty
    }

    fn is_last_of_producer(&self, header: &BatchHeader) -> bool {
        let last = self.last_batches.get(&header.producer_id);
        last.is_some_and(|(_, last)| *last == Some(header.last_offset()))
    }

    /// Decides about an end marker. It is removed once no batch of its transaction has been left for `delete.retention.ms`, and
    /// nothing else needs it: neither to know its producer's epoch nor where the segment ends.
    fn judge_marker(
        &mut self,
        batch: &StoredBatch<'_>,
        must_stay: bool,
        may_begin: bool,
    ) -> Result<BatchRetention, CleaningError> {
        let header = &batch.header;
        let is_beyond = header.last_offset() >= self.map_end;
        if header.records_count == 0 {
            // It ends nothing, so that a transaction before it needs the next marker.
            return Ok(if must_stay || is_beyond {
                BatchRetention::Unchanged
            } else {
                BatchRetention::Dropped
            });
        }
        let has_data = self.in_transaction.remove(&header.producer_id);
        if may_begin && !is_beyond && self.has_copied_horizon(header) {
            return self.dated_marker(batch);
        }
        let last = self.last_batches.get(&header.producer_id);
        let tells_epoch = last.is_some_and(|last| *last == (header.producer_epoch, None));
        if has_data || must_stay || tells_epoch || is_beyond || header.producer_id.0 < 0 {
            return Ok(BatchRetention::Unchanged);
        }
        if header.attributes.has_delete_horizon() {
            let may_go = !self.keeps_markers && header.last_offset() < self.removal_offset;
            return Ok(if may_go && self.is_past_horizon(header) {
                BatchRetention::Dropped
            } else {
                BatchRetention::Unchanged
            });
        }
        if may_begin { self.dated_marker(batch) } else { Ok(BatchRetention::Unchanged) }
    }

    fn dated_marker(&self, batch: &StoredBatch<'_>) -> Result<BatchRetention, CleaningError> {
        let retained = Retained::read(&batch.header, batch.payload(), DecompressLimit::STORED, |_| true)?;
        let (header, payload) =
            retained.encode(Some(self.now_ms.saturating_add(self.delete_retention_ms)))?;
        Ok(BatchRetention::Rewritten(header, payload))
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{Builder, Compression};

    use super::*;
    use crate::compaction::KeyHash;

    #[test]
    fn what_is_out_of_date_goes_also_where_there_is_no_room_for_a_delete_horizon() {
        let mut map = OffsetMap::new(KeyHash::random(), 0, 0.9, 3);
        assert!(map.put(b"deleted", Offset(1)) && map.put(b"a", Offset(2)));
        let mut filter = Filter {
            map,
            map_end: Offset(3),
            first_dirty: Offset(0),
            mark: Offset(0),
            transactions: Transactions::default(),
            last_batches: HashMap::new(),
            now_ms: 1 << 40,
            delete_retention_ms: 1000,
            in_transaction: HashSet::new(),
            keeps_markers: false,
            removal_offset: Offset(i64::MAX),
        };
        let mut builder = Builder::new(Compression::None);
        for (key, value) in [("a", Some("old")), ("deleted", None), ("a", Some("new"))] {
            builder.append(7, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
        }
        let bytes = builder.finish().unwrap();
        let batch =
            StoredBatch { header: BatchHeader::parse(&bytes).unwrap(), bytes: &bytes, is_last: false };
        let mut judge = |bytes_max| match filter.judge(&batch, false, bytes_max).unwrap() {
            BatchRetention::Rewritten(header, _) => header,
            BatchRetention::Unchanged | BatchRetention::Dropped => {
                panic!("one of three records is out of date")
            }
        };
        let dated = judge(u64::MAX);
        let later = judge(dated.size_bytes() as u64 - 1);
        let seen = |header: &BatchHeader| (header.records_count, header.attributes.has_delete_horizon());
        assert_eq!((seen(&dated), seen(&later)), ((2, true), (2, false)));
    }
}
