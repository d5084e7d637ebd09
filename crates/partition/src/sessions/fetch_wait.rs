//! Decides what a consumer's fetch does after each pass over its partitions. It has no I/O and no clock: all times count from the
//! arrival of the request.

use std::time::Duration;

/// What one pass has found.
#[derive(Clone, Copy, Debug, Default)]
pub struct PassSummary {
    /// The bytes of all records.
    pub bytes: usize,
    /// A partition has more records than the limits allow. The next request gets them at once, so waiting would only cost time.
    pub has_more: bool,
    /// The client has to act on an error, a preferred replica or a divergence.
    pub is_urgent: bool,
    /// The number of partitions with an error that a retry would get again.
    pub unreadable: usize,
    /// Acknowledged records fit into the response, but are visible only after a sync.
    pub lacks_acknowledged: bool,
    /// The response would move the client's position back on a partition that another broker may lead by now.
    pub is_leader_uncertain: bool,
    /// If records are on their way from the bucket: until when an empty response waits for them.
    pub bucket_until: Option<Duration>,
    /// If such records have been loaded in vain before: until when a response with other records waits for them.
    pub overdue_until: Option<Duration>,
}

/// What a fetch does next. Every step but the response is followed by another pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait until the acknowledged records are visible.
    Sync,
    /// Wait until the controller has confirmed this broker's leaderships.
    ConfirmLeadership,
    /// Wait for a change of a partition, at most until this time.
    Wait(Duration),
    /// Respond with the result of this pass.
    Respond,
}

/// The state of one fetch.
#[derive(Debug)]
pub struct FetchWait {
    partition_count: usize,
    min_bytes: usize,
    max_wait: Duration,
    /// The number of unreadable partitions in the first pass; `None` before it.
    first_unreadable: Option<usize>,
    is_leadership_confirmed: bool,
}

impl FetchWait {
    /// `partition_count` includes the idle partitions of a session.
    #[must_use]
    pub fn new(partition_count: usize, min_bytes: usize, max_wait: Duration) -> Self {
        Self { partition_count, min_bytes, max_wait, first_unreadable: None, is_leadership_confirmed: false }
    }

    /// The step after a pass that has ended at `elapsed`.
    pub fn after_pass(&mut self, pass: &PassSummary, elapsed: Duration) -> Step {
        let is_first = self.first_unreadable.is_none();
        let first_unreadable = *self.first_unreadable.get_or_insert(pass.unreadable);
        // Only the first pass can lack records that were acknowledged before the request arrived.
        if is_first && pass.lacks_acknowledged {
            return Step::Sync;
        }
        if pass.is_leader_uncertain && !std::mem::replace(&mut self.is_leadership_confirmed, true) {
            return Step::ConfirmLeadership;
        }
        // If every lasting error ended the wait, a client that fetches a deleted topic beside idle ones would retry without a pause.
        if pass.is_urgent || pass.unreadable > first_unreadable || pass.unreadable == self.partition_count {
            return Step::Respond;
        }
        let until = if pass.bytes < self.min_bytes && !pass.has_more && elapsed < self.max_wait {
            Some(self.max_wait)
        } else if pass.bytes == 0 && !pass.has_more {
            // Even a client that demands no bytes, or no wait, gets no empty response before the bucket has had its time.
            pass.bucket_until.map(|until| until.max(self.max_wait))
        } else {
            // Without this, a slow consumer would never get the overdue records while it has others.
            pass.overdue_until
        };
        until.filter(|until| elapsed < *until).map_or(Step::Respond, Step::Wait)
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{ConfirmLeadership, Respond, Wait};
    use super::*;

    const MAX_WAIT: Duration = Duration::from_millis(500);

    /// The steps of a fetch of three partitions and at least 100 bytes, after passes that end at the given milliseconds.
    fn steps<const N: usize>(passes: [(PassSummary, u64); N]) -> [Step; N] {
        let mut wait = FetchWait::new(3, 100, MAX_WAIT);
        passes.map(|(pass, ms)| wait.after_pass(&pass, Duration::from_millis(ms)))
    }

    fn bytes(bytes: usize) -> PassSummary {
        PassSummary { bytes, ..PassSummary::default() }
    }

    #[test]
    fn a_fetch_waits_for_its_minimum_until_its_deadline() {
        assert_eq!(steps([(bytes(99), 499), (bytes(100), 499)]), [Wait(MAX_WAIT), Respond]);
        assert_eq!(steps([(bytes(0), 500)]), [Respond]);
        assert_eq!(steps([(PassSummary { has_more: true, ..bytes(1) }, 0)]), [Respond]);
    }

    #[test]
    fn a_fetch_waits_for_one_sync_and_one_confirmation_at_most() {
        let pass =
            PassSummary { lacks_acknowledged: true, is_leader_uncertain: true, is_urgent: true, ..bytes(0) };
        assert_eq!(steps([(pass, 600); 3]), [Step::Sync, ConfirmLeadership, Respond]);
    }

    #[test]
    fn a_lasting_error_ends_the_wait_if_it_is_new_or_no_partition_is_readable() {
        let unreadable = |unreadable| (PassSummary { unreadable, ..bytes(0) }, 0);
        assert_eq!(steps([1, 1, 2].map(unreadable)), [Wait(MAX_WAIT), Wait(MAX_WAIT), Respond]);
        assert_eq!(steps([unreadable(3)]), [Respond]);
    }

    #[test]
    fn the_bucket_delays_other_records_only_if_it_is_overdue() {
        let second = Duration::from_secs(1);
        let empty = PassSummary { bucket_until: Some(second), ..bytes(0) };
        assert_eq!(steps([(empty, 0), (empty, 500), (empty, 1000)]), [Wait(MAX_WAIT), Wait(second), Respond]);
        let full = PassSummary { bytes: 100, ..empty };
        let overdue = PassSummary { overdue_until: Some(second), ..full };
        assert_eq!(steps([(overdue, 0), (full, 0)]), [Wait(second), Respond]);
    }
}
