//! The follower's side: what to do with the leader's responses.

use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};

use crate::planted::{Bug, planted};

use super::{EpochEnd, Objection, Progress, Replica, Role};

/// The leadership that a replica follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Following {
    /// The leader.
    pub leader: BrokerId,
    /// Epoch of its leadership.
    pub epoch: LeaderEpoch,
}

/// A fetch response without an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// The leader epoch of the request.
    pub leader_epoch: LeaderEpoch,
    /// The requested offset.
    pub offset: Offset,
    /// Where the leader's log diverges from this one.
    pub diverging: Option<EpochEnd>,
}

/// What the driver has to do with a fetch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerAction {
    /// The response is to an outdated request: do nothing.
    Drop,
    /// Append the records, then call [`Replica::handle_appended`].
    Append,
    /// Truncate the log to this offset, even if it ends there already (epochs that begin there must be removed). Then call
    /// [`Replica::handle_truncated`] and fetch again.
    Truncate(Offset),
    /// Delete the log and begin an empty one at this offset. Then call [`Replica::handle_truncated`] and fetch again.
    Restart(Offset),
}

/// State of a replica that follows.
#[derive(Debug)]
pub(super) struct FollowerState {
    following: Following,
    /// Whether the leader has found that its log contains all of this one.
    matches: bool,
    /// See [`Replica::has_all_committed`].
    has_all_committed: bool,
    /// Why it has not truncated its log as the leader's last answer demanded.
    pub(super) objection: Option<Objection>,
}

impl FollowerState {
    pub(super) fn new(following: Following) -> Self {
        Self { following, matches: false, has_all_committed: false, objection: None }
    }

    pub(super) fn following(&self) -> Following {
        self.following
    }
}

/// Inputs for a follower. On other replicas these do nothing.
impl Replica {
    /// The leader answered a fetch. `local_end` says where the diverging epoch ends in this log, `None` when the log begins after that
    /// epoch or does not contain it.
    pub fn handle_fetched(&mut self, fetched: &Fetched, local_end: Option<EpochEnd>) -> FollowerAction {
        let end = self.local.end;
        let Role::Follower(state) = &self.role else { return FollowerAction::Drop };
        if fetched.leader_epoch != state.following.epoch || fetched.offset != end {
            return FollowerAction::Drop;
        }
        match fetched.diverging {
            None => FollowerAction::Append,
            Some(_) if planted(Bug::TruncateToHighWatermark) => {
                FollowerAction::Truncate(self.high_watermark.min(end))
            }
            Some(leaders) => FollowerAction::Truncate(truncation_offset(leaders, local_end, end)),
        }
    }

    /// The offset requested by `asked` is outside the leader's log, which is `start..leader_end`.
    pub fn handle_out_of_range(
        &mut self,
        asked: &Fetched,
        start: Offset,
        leader_end: Offset,
    ) -> FollowerAction {
        let end = self.local.end;
        let Role::Follower(state) = &self.role else { return FollowerAction::Drop };
        if asked.leader_epoch != state.following.epoch || asked.offset != end {
            return FollowerAction::Drop;
        }
        if end < start {
            FollowerAction::Restart(start)
        } else if end > leader_end {
            // This happens only after an unclean election; the next fetch compares the epochs.
            FollowerAction::Truncate(leader_end)
        } else {
            FollowerAction::Drop
        }
    }

    /// Records were appended, and the response contained the leader's high watermark. Returns whether the local one moved.
    pub fn handle_appended(&mut self, local: Progress, leaders_high_watermark: Offset) -> bool {
        self.handle_local_progress(local);
        let Role::Follower(state) = &mut self.role else { return false };
        // This is not set earlier: the driver may first have to delete what the leader could not compare, and retries that if it fails.
        (state.matches, state.objection, self.is_log_confirmed) = (true, None, true);
        state.has_all_committed = leaders_high_watermark <= self.local.end;
        let known = leaders_high_watermark.min(self.local.end);
        let moved = known > self.high_watermark;
        if moved {
            self.high_watermark = known;
        }
        moved
    }

    /// The log was truncated. Returns the committed records that were lost, as first offset and end. Only an unclean election can cause
    /// such a loss, and only then does the high watermark go back.
    pub fn handle_truncated(&mut self, local: Progress) -> Option<(Offset, Offset)> {
        self.handle_local_progress(local);
        self.handle_leader_lost();
        let before = self.high_watermark;
        (local.end < before).then(|| {
            self.high_watermark = local.end;
            (local.end, before)
        })
    }

    /// The leader cannot be reached, or refuses to be followed. More may be committed than is known here.
    pub fn handle_leader_lost(&mut self) {
        if let Role::Follower(state) = &mut self.role {
            state.has_all_committed = false;
        }
    }

    /// Whether this replica follows, and by its leader's last answer has everything that is committed, and nothing that the leader lacks.
    /// Only then may it serve consumers (KIP-392).
    #[must_use]
    pub fn has_all_committed(&self) -> bool {
        matches!(&self.role, Role::Follower(state) if state.has_all_committed)
    }

    /// The durable offset to report to the leader; `None` until the logs have been compared, since what is on disk may not be the
    /// leader's. To be sent after the first answer of a leadership, and after every sync.
    #[must_use]
    pub fn durable_report(&self) -> Option<Offset> {
        match &self.role {
            Role::Follower(state) if state.matches || planted(Bug::ReportBeforeMatch) => {
                Some(self.local.durable)
            }
            Role::Idle | Role::Leader(_) | Role::Follower(_) => None,
        }
    }
}

/// The offset up to which the logs can agree (KIP-101, KIP-279). If this log does not contain the leader's epoch, the next fetch compares
/// the last epoch before it.
fn truncation_offset(leaders: EpochEnd, local: Option<EpochEnd>, end: Offset) -> Offset {
    let cut = match local {
        Some(local) if local.epoch == leaders.epoch => local.end.min(leaders.end),
        Some(local) => local.end,
        None => leaders.end,
    };
    cut.min(end)
}
