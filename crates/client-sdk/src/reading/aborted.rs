//! Filters out transaction markers and the batches of aborted transactions.

use std::cmp::Reverse;
use std::collections::HashSet;

use ottla_protocol::generated::fetch::AbortedTransaction;
use ottla_protocol::records::{Batch, BatchError, DecompressLimit};

/// The type of a control record that aborts a transaction: the second half of its key.
const CONTROL_ABORT: [u8; 2] = [0, 0];

/// Follows the aborted transactions through the batches of one fetch.
#[derive(Debug, Default)]
pub struct AbortedFilter {
    /// The transactions that have not begun yet. The next one is last.
    ahead: Vec<AbortedTransaction>,
    aborting_producers: HashSet<i64>,
}

impl AbortedFilter {
    /// `aborted` is the list of the fetch response. With an empty list, only markers are filtered out.
    #[must_use]
    pub fn new(mut aborted: Vec<AbortedTransaction>) -> AbortedFilter {
        aborted.sort_unstable_by_key(|transaction| Reverse(transaction.first_offset));
        AbortedFilter { ahead: aborted, aborting_producers: HashSet::new() }
    }

    /// Whether a consumer gets the records of this batch. Must be called for every batch, in order.
    pub fn is_visible(&mut self, batch: &Batch<'_>) -> Result<bool, BatchError> {
        let header = batch.header();
        while let Some(begun) = self.ahead.pop_if(|next| next.first_offset <= header.last_offset().0) {
            self.aborting_producers.insert(begun.producer_id);
        }
        let producer = header.producer_id.0;
        let is_aborting = header.attributes.is_transactional() && self.aborting_producers.contains(&producer);
        if !header.attributes.is_control() {
            return Ok(!is_aborting);
        }
        if self.aborting_producers.contains(&producer) {
            let mut markers = batch.records(DecompressLimit::STORED)?;
            if markers.next_record()?.and_then(|marker| marker.key?.get(2..4)) == Some(&CONTROL_ABORT[..]) {
                self.aborting_producers.remove(&producer);
            }
        }
        Ok(false)
    }
}
