//! Reads intact batches for another replica that is being repaired.

use ottla_protocol::ids::Offset;
use ottla_storage::pacing::IoClass;
use ottla_storage::repair::SegmentView;

use super::{REPAIR_READ_BYTES, ReplicaBatches};
use crate::error::PartitionError;
use crate::partition::Partition;

impl Partition {
    /// Reads and verifies batches from the one that holds `from` on, whatever this replica's role is, and even if damage keeps its log
    /// from being opened. Blocks on files.
    ///
    /// # Errors
    /// The first batch is damaged here, too; the log has failed.
    pub fn read_for_repair(&self, from: Offset, now_ms: i64) -> Result<ReplicaBatches, PartitionError> {
        let mut next = from;
        loop {
            let (view, mut response) = self.view_for_repair(next, now_ms)?;
            let Some(view) = view else { return Ok(response) };
            let view = view.paced(IoClass::CatchUp, REPAIR_READ_BYTES);
            let scanned = view.scan(next, REPAIR_READ_BYTES)?;
            if let Some(part) = &scanned.damage {
                self.verifier().note_damaged_part(&view, part);
                if scanned.bytes.is_empty() {
                    let why = format!("the batch at offset {} is damaged: {}", part.from, part.why);
                    return Err(PartitionError::Storage(why));
                }
            }
            response.records = view.read(&scanned)?.into();
            // A truncation may have put other batches there, to which the high watermark does not apply.
            if self.with_open_log(|log| log.reader().still_has(&view)) == Some(false) {
                return Err(PartitionError::Storage("the log has changed while it was read".to_owned()));
            }
            if !response.records.is_empty() || scanned.next <= next {
                return Ok(response);
            }
            next = scanned.next;
        }
    }

    /// The segment that holds `offset`, and a response without records.
    fn view_for_repair(
        &self,
        offset: Offset,
        now_ms: i64,
    ) -> Result<(Option<SegmentView>, ReplicaBatches), PartitionError> {
        let mut inner = self.lock();
        let opened = self
            .state()
            .open_log(&mut inner, now_ms)
            .map(|log| (log.view(offset), log.reader().first_stored_offset()..log.end_offset()));
        let (view, offsets, high_watermark) = match opened {
            Ok((view, offsets)) => (view?, offsets, inner.core.replica.high_watermark()),
            Err(error) => {
                let Some((closed, directory)) = self.replacer().closed_log(&inner)? else {
                    return Err(error);
                };
                let (Some(view), Some(first_offset)) = (closed.view(offset)?, closed.first_offset()) else {
                    return Err(error);
                };
                // An empty response would mean that the log never had more, which is unknown.
                if view.scan(offset, 1)?.next <= offset {
                    return Err(error);
                }
                (Some(view), first_offset..Offset(i64::MAX), directory.high_watermark(&self.context().name()))
            }
        };
        let compaction = self.replacer().compaction_of(&mut inner)?;
        let (first_offset, end_offset) = (offsets.start, offsets.end);
        Ok((
            view,
            ReplicaBatches {
                first_offset,
                high_watermark,
                end_offset,
                compaction,
                records: bytes::Bytes::new(),
            },
        ))
    }
}
