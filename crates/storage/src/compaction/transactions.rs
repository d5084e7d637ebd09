//! Finds the transactional batches of a log that were aborted, by the markers that follow them. Committed transactions are not kept
//! in memory.

use std::collections::HashMap;

use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::BatchHeader;

use crate::log::SourceSegment;
use crate::pacing::{IoClass, PacedFile};
use crate::producers::EndMarker;
use crate::segment::{HeaderReader, SegmentError};

/// The state of a batch's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransactionState {
    /// It was committed, or the batch belongs to none.
    Committed,
    /// It was aborted: readers of committed records do not get its records.
    Aborted,
    /// There is no marker yet.
    Open,
}

/// The transactions that were not committed. Of each producer the first offset and the marker's (`None` if it is open), ascending.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    failed: HashMap<ProducerId, Vec<(Offset, Option<Offset>)>>,
    /// Where open transactions began, during the walk.
    open: HashMap<ProducerId, Offset>,
    /// The log's mark, until the walk has passed it. What is open there counts as committed, as it does for readers: later markers of
    /// the same id are another producer's.
    mark: Option<Offset>,
}

impl Transactions {
    pub(super) fn new(mark: Offset) -> Self {
        Self { mark: Some(mark), ..Self::default() }
    }

    /// Walks over a segment's headers; segments have to come in the order of the log. Of control batches the record is read, too.
    /// `goes_on` gets each header first. False if it has ended the walk.
    pub(super) fn walk(
        &mut self,
        source: &SourceSegment,
        mut goes_on: impl FnMut(&BatchHeader) -> bool,
    ) -> Result<bool, SegmentError> {
        let file = PacedFile::new(source.log.get()?, IoClass::Compaction);
        let mut headers = HeaderReader::new(&file, 0, source.size_bytes);
        while let Some((header, marker)) = headers.next_with_marker()? {
            if !goes_on(&header) {
                return Ok(false);
            }
            if self.mark.take_if(|mark| *mark <= header.base_offset).is_some() {
                self.open.clear();
            }
            if header.attributes.is_control() {
                self.end(&header, marker);
            } else if header.attributes.is_transactional() {
                self.open.entry(header.producer_id).or_insert(header.base_offset);
            }
        }
        Ok(true)
    }

    fn end(&mut self, header: &BatchHeader, marker: Option<EndMarker>) {
        // As for readers, a marker that another cluster's compaction has emptied ends nothing.
        if header.records_count == 0 {
            return;
        }
        let Some(first) = self.open.remove(&header.producer_id) else { return };
        if marker.is_some_and(|marker| marker.is_abort) {
            let failed = self.failed.entry(header.producer_id).or_default();
            failed.push((first, Some(header.base_offset)));
        }
    }

    /// Whether a transaction is open at this point of the walk.
    pub(super) fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Ends the walk: transactions that are open have no marker.
    pub(super) fn close(&mut self) {
        for (producer_id, first) in self.open.drain() {
            self.failed.entry(producer_id).or_default().push((first, None));
        }
    }

    pub(super) fn state_of(&self, header: &BatchHeader) -> TransactionState {
        if !header.attributes.is_transactional() {
            return TransactionState::Committed;
        }
        let failed = self.failed.get(&header.producer_id).map_or(&[][..], Vec::as_slice);
        let after = failed.partition_point(|(first, _)| *first <= header.base_offset);
        match after.checked_sub(1).map(|index| failed[index].1) {
            Some(None) => TransactionState::Open,
            Some(Some(marker)) if header.base_offset < marker => TransactionState::Aborted,
            Some(Some(_)) | None => TransactionState::Committed,
        }
    }
}
