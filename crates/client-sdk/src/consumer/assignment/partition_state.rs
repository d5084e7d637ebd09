//! One assigned partition: its positions and its leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_protocol::ids::Uuid;
use tokio::time::Instant;

use super::FetchTarget;
use super::followers::Source;
use crate::committed::OffsetAndEpoch;
use crate::consumer::progress::{Progress, Start};
use crate::health::LastFailure;
use crate::offsets::Position;
use crate::retry::FailureStreak;

pub(super) struct PartitionState {
    pub topic_id: Uuid,
    pub leader: Option<i32>,
    pub leader_epoch: i32,
    pub source: Source,
    pub start: Position,
    /// The position that was not in the log, while the log's start is looked up to tell why.
    pub invalid_offset: Option<i64>,
    /// The next offset to fetch; `None` until `start` has been looked up.
    pub fetch_offset: Option<i64>,
    /// The leader epoch of the record before `fetch_offset`; -1 if unknown.
    pub fetched_epoch: i32,
    /// The last leader epoch whose leader is known to have the log up to `fetch_offset` (KIP-320).
    pub checked_epoch: i32,
    pub progress: Arc<Progress>,
    /// Where reading began when the partition was assigned; -1 if the program has moved the position since.
    pub assigned_offset: i64,
    /// Where the returned records begin that were not committed when the position was moved.
    pub uncommitted_from: Option<i64>,
    /// Changes whenever data that was fetched before becomes invalid.
    pub version: u64,
    pub paused: bool,
    /// An error that a retry cannot fix was reported. The partition is not read before a seek.
    pub failed: bool,
    /// Set until the leader reports the partition's end again.
    pub last_failure: LastFailure,
    pub ready_bytes: usize,
    pub retry_at: Option<Instant>,
    /// The end of the readable part, as of the last fetch.
    pub end: Option<i64>,
    /// Failures to read the partition.
    pub failures: FailureStreak,
    /// How long the topic's metadata has lacked the partition.
    pub missing: FailureStreak,
}

impl PartitionState {
    pub fn new(start: Start, version: u64) -> PartitionState {
        let Start { position: start, leader_epoch } = start;
        let offset = match start {
            Position::Offset(offset) => Some(offset),
            Position::Beginning
            | Position::End
            | Position::Timestamp(_)
            | Position::MaxTimestamp
            | Position::LocalBeginning
            | Position::AfterUploaded => None,
        };
        PartitionState {
            topic_id: Uuid::ZERO,
            leader: None,
            leader_epoch: -1,
            source: Source::Leader,
            start,
            invalid_offset: None,
            fetch_offset: offset,
            fetched_epoch: leader_epoch,
            checked_epoch: -1,
            assigned_offset: -1,
            uncommitted_from: None,
            progress: Progress::at(OffsetAndEpoch { offset: offset.unwrap_or(-1), leader_epoch }),
            version,
            paused: false,
            failed: false,
            last_failure: LastFailure::default(),
            ready_bytes: 0,
            retry_at: None,
            end: None,
            failures: FailureStreak::default(),
            missing: FailureStreak::default(),
        }
    }

    /// From where to read again, in order to get all returned records that are not committed; `None` if there are none.
    pub fn first_uncommitted(&self) -> Option<i64> {
        let committed = || self.progress.committed.load(Ordering::Acquire);
        self.uncommitted_from.or_else(|| self.progress.is_uncommitted().then(committed))
    }

    /// Whether the leader that was asked has been replaced, so that its errors no longer matter.
    pub fn has_newer_leader(&self, target: &FetchTarget) -> bool {
        (0..self.leader_epoch).contains(&target.leader_epoch)
    }

    /// Whether there is fetched data that the program has not received yet.
    pub fn has_unseen(&self) -> bool {
        let position = self.progress.position.load(Ordering::Acquire);
        self.fetch_offset.is_some_and(|fetched| position < fetched)
    }

    /// After an unclean election, the new leader may lack records that were read from the previous one. It has all
    /// records of its own epoch.
    pub fn needs_truncation_check(&self) -> bool {
        self.fetched_epoch >= 0
            && self.fetch_offset.is_some()
            && self.leader_epoch > self.checked_epoch
            && self.leader_epoch != self.fetched_epoch
    }
}
