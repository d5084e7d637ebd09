//! A follower's objection to a truncation: the leader's disk may be damaged or outdated, and the follower may have the only good copy.
//!
//! 1. With a diverging epoch, the leader says which objections it accepts. It accepts none once it has committed records of its own.
//! 2. A follower with such an objection keeps its log, syncs it, and repeats its fetch with the objection.
//! 3. The leader proposes an ISR of only that follower, which makes the controller elect it (`leader::yielding`).
//!
//! The leader decides, and not the controller, since only the leader knows what it has committed, and can stop committing in the same step.

use ottla_protocol::ids::Offset;

use super::{Replica, Role};

/// Why a follower keeps records that its leader lacks. The weaker reason comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Objection {
    /// Its log continues the leader's. It does not know whether the rest was committed, since checkpointed high watermarks lag.
    LongerLog,
    /// It knows that the records were committed.
    CommittedRecords,
}

impl Objection {
    /// The value in a fetch request or response.
    #[must_use]
    pub fn code(objection: Option<Self>) -> i8 {
        match objection {
            None => 0,
            Some(Self::LongerLog) => 1,
            Some(Self::CommittedRecords) => 2,
        }
    }

    /// The reverse of [`Objection::code`]; an unknown value is no objection.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::LongerLog, Self::CommittedRecords].into_iter().find(|it| Self::code(Some(*it)) == code)
    }
}

/// A truncation that the leader's answer demands.
#[derive(Clone, Copy, Debug)]
pub struct Truncation {
    /// Where the log would end.
    pub to: Offset,
    /// The weakest objection that the leader accepts.
    pub accepted: Option<Objection>,
    /// The leader's high watermark.
    pub leaders_high_watermark: Offset,
    /// Whether this log is known to contain all that the leader's has up to `to`, and nothing that the leader has deleted.
    pub continues_leaders_log: bool,
}

/// Inputs for a follower. On other replicas these do nothing.
impl Replica {
    /// Decides whether to keep the log instead of truncating it. If so, the follower has to sync its log, and fetch again later.
    pub fn object_to(&mut self, truncation: Truncation) -> Option<Objection> {
        let Truncation { to, accepted, leaders_high_watermark, continues_leaders_log } = truncation;
        let Role::Follower(state) = &mut self.role else { return None };
        let reason = if to < self.high_watermark {
            Some(Objection::CommittedRecords)
        } else {
            (continues_leaders_log && to < self.local.end).then_some(Objection::LongerLog)
        };
        // If the leader has committed other records at these offsets, one of two histories is lost whoever leads.
        let is_accepted = |reason: &Objection| accepted.is_some_and(|weakest| weakest <= *reason);
        state.objection = reason.filter(|reason| is_accepted(reason) && leaders_high_watermark <= to);
        // If this replica is elected, another one may have still more.
        self.is_log_confirmed &= state.objection.is_none();
        state.objection
    }

    /// The objection for the next fetch. There is none until the log is on disk, since this replica may be the whole ISR next.
    #[must_use]
    pub fn objection(&self) -> Option<Objection> {
        let Role::Follower(state) = &self.role else { return None };
        state.objection.filter(|_| self.local.durable == self.local.end)
    }
}
