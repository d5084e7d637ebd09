//! A follower whose leader has records in the bucket only. It copies the local tail, and relies on the bucket for what lies before.

use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::ids::Offset;

use crate::error::PartitionError;
use crate::fetched::FetchHandler;
use crate::partition::Inner;

/// What a leader tells if its log begins before its disk does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderTiers {
    /// First offset on the leader's disk.
    pub local_start: Offset,
    /// The uploaded end in its metadata. Only by this can a follower tell a gap before the local start from an upload of which it has not
    /// learnt yet.
    pub uploaded_end: Offset,
}

impl LeaderTiers {
    /// The end of what a follower can find only in the bucket; `None` if all of that lies below `log_start`.
    pub(crate) fn relied_on(tiers: Option<Self>, log_start: Offset) -> Option<Offset> {
        tiers.map(|tiers| tiers.local_start.min(tiers.uploaded_end)).filter(|end| *end > log_start)
    }
}

/// What the bucket says of a log that ends at or below its leader's local start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Witness {
    /// The log ends where the bucket does, in the same epoch.
    Vouches,
    /// The log may be of another history, whatever this replica has taken for committed.
    Doubts,
    /// Nothing.
    Silent,
}

impl Inner {
    /// What this leader tells its followers; `None` if the log is not open.
    pub(crate) fn leader_tiers(&mut self) -> Option<LeaderTiers> {
        let (uploaded, log) = (self.tier()?.uploaded?, self.core.slot.log()?);
        let tiers = LeaderTiers { local_start: log.start_offset(), uploaded_end: uploaded.end };
        (log.log_start_offset() < tiers.local_start).then_some(tiers)
    }
}

impl FetchHandler<'_> {
    /// Whether this follower may delete or skip what lies below `relied_on`. If not, the owner is asked to confirm that.
    pub(crate) fn may_rely_on(&mut self, relied_on: Option<Offset>) -> bool {
        let Some(end) = relied_on.filter(|_| !planted(Bug::RemovedUnconfirmed)) else { return true };
        if let Some(tiering) = &mut self.tiering {
            if end <= tiering.confirmed {
                tiering.awaited = Offset(0);
                return true;
            }
            tiering.awaited = end;
            if tiering.is_waiting() {
                self.context.want_tiering();
            }
        }
        if self.core.replica.has_all_committed() {
            self.core.replica.handle_leader_lost();
            self.core.waiters.release_commits();
        }
        false
    }

    /// Needs no confirmation, so that a follower that is in sync never waits for the bucket.
    pub(crate) fn ask_bucket(&mut self, relied_on: Option<Offset>) -> Result<Witness, PartitionError> {
        let Some(relied_on) = relied_on.filter(|_| !planted(Bug::BucketIgnored)) else {
            return Ok(Witness::Silent);
        };
        let log = self.core.slot.usable_log()?;
        let Some(tiering) = &self.tiering else { return Ok(Witness::Doubts) };
        Ok(match tiering.uploaded_end() {
            Some(end) if relied_on <= end && tiering.is_continued_by(log)? => {
                if end == log.end_offset() {
                    Witness::Vouches
                } else {
                    Witness::Silent
                }
            }
            Some(_) | None => Witness::Doubts,
        })
    }
}
