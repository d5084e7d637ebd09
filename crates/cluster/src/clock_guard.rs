//! Decides which time a broker uses, and whether it may delete anything by that time.
//!
//! A clock is represented by its offset from the boot clock, which cannot be set. When the offset of the wall
//! clock jumps, the guarded time keeps the previous offset until the clocks of the other brokers, which
//! arrive with each heartbeat response, have decided. Timestamps are taken from the guarded time as well:
//! those of a clock that is behind would expire early, on any broker and long after the clock was corrected.

mod problem;
#[cfg(test)]
mod tests;

use crate::planted::{Bug, planted};
pub use problem::ClockProblem;

/// Clocks agree if they differ by at most this much. It is far more than the delay of a heartbeat.
pub const SKEW_MS_MAX: i64 = 5 * 60_000;
/// How long comparisons may find no majority before a broker relies on its own clock.
const UNDECIDED_MS_MAX: i64 = 3_600_000;
/// Longer intervals between comparisons count as this much, so that isolation does not use up the wait.
const COMPARISON_INTERVAL_MS_MAX: i64 = 60_000;
/// How long records are kept after a jump that no majority has confirmed.
const GRACE_MS: i64 = 6 * 3_600_000;
/// A shorter wait for a comparison is normal, and is not reported.
const USUAL_WAIT_MS: i64 = 30_000;

/// In a list of peer times: a broker that is online, but whose clock is unknown.
pub const PEER_UNKNOWN: i64 = 0;
/// In a list of peer times: a fenced broker whose clock is unknown. It does not count towards the majority.
pub const PEER_OFFLINE: i64 = -1;

/// The clocks of the operating system, read together.
#[derive(Clone, Copy, Debug)]
pub struct SystemClocks {
    /// Milliseconds since 1970.
    pub wall_ms: i64,
    /// A monotonic clock that also runs while the machine is suspended.
    pub boot_ms: i64,
}

impl SystemClocks {
    fn offset_ms(self) -> i64 {
        self.wall_ms - self.boot_ms
    }
}

/// The guarded time, and what may be deleted by it.
#[derive(Clone, Copy, Debug)]
pub struct GuardedTime {
    /// Milliseconds since 1970. Until the time is known, this is the latest of all brokers' clocks.
    pub now_ms: i64,
    /// `now_ms` if it derives from a time on which a majority agreed, otherwise 0. It is sent in heartbeats.
    pub confirmed_ms: i64,
    /// How far the wall clock is ahead of a time that contradicts it, even if that is not yet a `problem`.
    pub skew_ms: i64,
    /// False from the start until the first decision. Meanwhile `now_ms` may be wrong by any amount.
    pub is_known: bool,
    pub problem: Option<ClockProblem>,
    is_trusted: bool,
    is_in_grace: bool,
    /// How long ago the broker found that it had started with a clock that was behind.
    corrected_for_ms: Option<i64>,
}

impl GuardedTime {
    /// Whether committed offsets, groups and other state of clients may expire.
    #[must_use]
    pub fn may_expire_state(self) -> bool {
        self.is_trusted
    }

    /// Whether producers may expire that seem to have been idle for `expiration_ms`. They get a timestamp
    /// when their log is opened, which can be before the time is known.
    #[must_use]
    pub fn may_expire_producers(self, expiration_ms: i64) -> bool {
        self.is_trusted && self.corrected_for_ms.is_none_or(|ms| ms >= expiration_ms)
    }

    /// Whether records, tombstones and tiered objects may expire.
    #[must_use]
    pub fn may_expire_records(self) -> bool {
        self.is_trusted && !self.is_in_grace
    }

    /// The time by which records expire; `None` while they may not.
    #[must_use]
    pub fn record_expiry_ms(self) -> Option<i64> {
        self.may_expire_records().then_some(self.now_ms)
    }
}

/// What one broker knows about its wall clock. Points in time are those of the boot clock.
#[derive(Clone, Debug)]
pub struct ClockGuard {
    skew_ms_max: i64,
    trust: Trust,
    is_known: bool,
    /// Whether the guarded time derives from a time on which a majority agreed.
    is_confirmed: bool,
    system_offset_ms: i64,
    guarded_offset_ms: i64,
    /// The number of other registered brokers.
    peer_count: usize,
    /// The clocks of the last comparison, unless a majority agreed.
    undecided_offsets_ms: Vec<i64>,
    /// For how long comparisons have found no majority.
    undecided_ms: i64,
    compared_at_ms: i64,
    corrected_at_ms: Option<i64>,
    grace: Option<Grace>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trust {
    /// The guarded time is that of the wall clock.
    Trusted,
    /// The broker has started, or its clock has jumped.
    Waiting { since_ms: i64 },
    /// Most brokers agree on another time, which is the guarded time.
    Outvoted,
    /// No majority has decided, and the wall clock is behind the guarded time. It is accepted at `until_ms`.
    Behind { until_ms: i64 },
}

/// The period in which an operator can correct a clock before records expire by it.
#[derive(Clone, Copy, Debug)]
struct Grace {
    /// The earlier time, which may be the right one.
    offset_ms: i64,
    until_ms: i64,
}

impl ClockGuard {
    /// The guard of a broker that starts in a cluster with `peer_count` other registered brokers.
    #[must_use]
    pub fn new(clocks: SystemClocks, peer_count: usize, skew_ms_max: i64) -> Self {
        Self {
            skew_ms_max,
            trust: if peer_count == 0 { Trust::Trusted } else { Trust::Waiting { since_ms: clocks.boot_ms } },
            is_known: peer_count == 0,
            is_confirmed: false,
            system_offset_ms: clocks.offset_ms(),
            guarded_offset_ms: clocks.offset_ms(),
            peer_count,
            undecided_offsets_ms: Vec::new(),
            undecided_ms: 0,
            compared_at_ms: clocks.boot_ms,
            corrected_at_ms: None,
            grace: None,
        }
    }

    /// Checks the wall clock against the boot clock, and returns the guarded time.
    pub fn read(&mut self, clocks: SystemClocks) -> GuardedTime {
        self.check(clocks);
        let now_ms = clocks.boot_ms.saturating_add(self.held_offset_ms());
        let problem = self.problem(clocks.boot_ms);
        GuardedTime {
            now_ms,
            confirmed_ms: if self.is_confirmed { now_ms } else { 0 },
            skew_ms: problem.map(ClockProblem::ahead_ms).or(self.disagreement_ms()).unwrap_or(0),
            is_known: self.is_known,
            problem,
            is_trusted: self.trust == Trust::Trusted,
            is_in_grace: self.grace.is_some(),
            corrected_for_ms: self.corrected_at_ms.map(|at_ms| clocks.boot_ms - at_ms),
        }
    }

    /// The offset from the boot clock that the guarded time keeps if the wall clock jumps.
    #[must_use]
    pub fn held_offset_ms(&self) -> i64 {
        let rivals = self.undecided_offsets_ms.iter().copied();
        let rivals = rivals.filter(|it| !self.is_known && !self.agree(*it, self.guarded_offset_ms));
        rivals.fold(self.guarded_offset_ms, i64::max)
    }

    /// Whether there is no other clock to wait for, so that the guarded time follows a forward jump.
    #[must_use]
    pub fn decides_alone(&self) -> bool {
        self.peer_count == 0 && matches!(self.trust, Trust::Trusted | Trust::Behind { .. })
    }

    /// Compares the wall clock with the present times of all other registered brokers. The list is also empty
    /// if the controller is of a release that does not send it. `confirmed_ms` is the
    /// [`GuardedTime::confirmed_ms`] of a peer, which decides if the wall clocks have no majority.
    pub fn compare(&mut self, clocks: SystemClocks, peer_times_ms: &[i64], confirmed_ms: i64) {
        self.check(clocks);
        let interval_ms = clocks.boot_ms - std::mem::replace(&mut self.compared_at_ms, clocks.boot_ms);
        self.peer_count = peer_times_ms.len();
        let voter_count = 1 + peer_times_ms.iter().filter(|ms| **ms != PEER_OFFLINE).count();
        let known = peer_times_ms.iter().filter(|ms| **ms > PEER_UNKNOWN);
        let peers: Vec<i64> = known.map(|ms| ms - clocks.boot_ms).collect();
        let all = || std::iter::once(self.system_offset_ms).chain(peers.iter().copied());
        let majority = all().find(|candidate| {
            let votes = all().filter(|it| self.agree(*it, *candidate)).count();
            votes >= 2 && 2 * votes > voter_count
        });
        if let Some(offset_ms) = majority {
            self.follow_majority(offset_ms, clocks.boot_ms);
        } else if confirmed_ms > 0 && !(self.is_confirmed && self.trust == Trust::Trusted) {
            self.follow_majority(confirmed_ms - clocks.boot_ms, clocks.boot_ms);
        } else {
            self.undecided_offsets_ms = peers;
            self.undecided_ms += interval_ms.min(COMPARISON_INTERVAL_MS_MAX);
            self.decide_without_majority(clocks.boot_ms);
        }
    }

    fn check(&mut self, clocks: SystemClocks) {
        let before_ms = std::mem::replace(&mut self.system_offset_ms, clocks.offset_ms());
        if !self.agree(before_ms, self.system_offset_ms) && !planted(Bug::ClockJumpTrusted) {
            if self.decides_alone() {
                self.rely_on_own_clock(clocks.boot_ms);
            } else {
                (self.trust, self.undecided_ms) = (Trust::Waiting { since_ms: clocks.boot_ms }, 0);
            }
        }
        if self.trust == Trust::Trusted {
            self.guarded_offset_ms = self.system_offset_ms;
        }
        self.grace = self.running_grace(clocks.boot_ms);
    }

    fn follow_majority(&mut self, offset_ms: i64, boot_ms: i64) {
        if self.agree(offset_ms, self.system_offset_ms) {
            self.decide(Trust::Trusted, self.system_offset_ms, boot_ms);
        } else if self.trust != Trust::Trusted && self.agree(offset_ms, self.guarded_offset_ms) {
            // The times of peers vary with the delays of their heartbeats.
            self.decide(Trust::Outvoted, self.guarded_offset_ms, boot_ms);
        } else {
            self.decide(Trust::Outvoted, offset_ms, boot_ms);
        }
        self.undecided_offsets_ms.clear();
        (self.grace, self.is_confirmed) = (None, true);
    }

    fn decide_without_majority(&mut self, boot_ms: i64) {
        let is_restored = self.is_known && self.agree(self.system_offset_ms, self.guarded_offset_ms);
        let is_wait_pointless = match self.trust {
            Trust::Trusted => return,
            Trust::Behind { until_ms } => is_restored || boot_ms >= until_ms,
            Trust::Waiting { .. } => {
                is_restored || (self.peer_count < 2 && self.undecided_offsets_ms.len() == self.peer_count)
            }
            Trust::Outvoted => {
                // The clock does not become right because a member of the majority is down.
                if self.disagreement_ms().is_some() {
                    self.undecided_ms = 0;
                }
                false
            }
        };
        if is_wait_pointless || self.undecided_ms >= UNDECIDED_MS_MAX {
            self.rely_on_own_clock(boot_ms);
        }
    }

    fn rely_on_own_clock(&mut self, boot_ms: i64) {
        // A clock that returns from a forward jump is compared with the time before that jump.
        self.guarded_offset_ms = self.grace.map_or(self.guarded_offset_ms, |it| it.offset_ms);
        let until_ms =
            if let Trust::Behind { until_ms } = self.trust { until_ms } else { boot_ms + GRACE_MS };
        if self.lead_ms(self.held_offset_ms()) < -self.skew_ms_max && boot_ms < until_ms {
            self.trust = Trust::Behind { until_ms };
            return;
        }
        self.is_confirmed &= self.agree(self.system_offset_ms, self.guarded_offset_ms);
        let offset_ms = self.undecided_offsets_ms.iter().copied().fold(self.guarded_offset_ms, i64::min);
        // Further jumps do not extend the period, or a machine that is often paused would never delete.
        let next = Grace { offset_ms, until_ms: boot_ms + GRACE_MS };
        self.grace = self.running_grace(boot_ms).or(self.is_ahead_of(offset_ms).then_some(next));
        self.decide(Trust::Trusted, self.system_offset_ms, boot_ms);
    }

    fn decide(&mut self, trust: Trust, offset_ms: i64, boot_ms: i64) {
        if !self.is_known && offset_ms.saturating_sub(self.guarded_offset_ms) > self.skew_ms_max {
            self.corrected_at_ms = Some(boot_ms);
        }
        (self.trust, self.guarded_offset_ms) = (trust, offset_ms);
        (self.is_known, self.undecided_ms) = (true, 0);
    }

    fn running_grace(&self, boot_ms: i64) -> Option<Grace> {
        self.grace.filter(|it| boot_ms < it.until_ms && self.is_ahead_of(it.offset_ms))
    }

    fn problem(&self, boot_ms: i64) -> Option<ClockProblem> {
        match (self.trust, self.grace) {
            (Trust::Outvoted, _) => {
                Some(ClockProblem::Outvoted { ahead_ms: self.lead_ms(self.guarded_offset_ms) })
            }
            (Trust::Waiting { since_ms }, _) => (boot_ms - since_ms > USUAL_WAIT_MS).then(|| {
                let ahead_ms = self.disagreement_ms().unwrap_or(self.lead_ms(self.guarded_offset_ms));
                ClockProblem::Unconfirmed { ahead_ms: if self.agree(ahead_ms, 0) { 0 } else { ahead_ms } }
            }),
            (Trust::Behind { until_ms }, _) => Some(ClockProblem::Behind {
                ahead_ms: self.lead_ms(self.held_offset_ms()),
                left_ms: (until_ms - boot_ms).max(0),
            }),
            (Trust::Trusted, Some(Grace { offset_ms, until_ms })) => {
                Some(ClockProblem::InGrace { ahead_ms: self.lead_ms(offset_ms), left_ms: until_ms - boot_ms })
            }
            (Trust::Trusted, None) => {
                let lasting = self.disagreement_ms().filter(|_| self.undecided_ms > USUAL_WAIT_MS);
                lasting.map(|ahead_ms| ClockProblem::Disputed { ahead_ms })
            }
        }
    }

    /// How far the wall clock is ahead of a peer that disagrees with it, while there is no majority.
    fn disagreement_ms(&self) -> Option<i64> {
        let other = self.undecided_offsets_ms.iter().find(|it| !self.agree(**it, self.system_offset_ms));
        other.map(|offset_ms| self.lead_ms(*offset_ms))
    }

    /// How far the wall clock is ahead of the clock with this offset.
    fn lead_ms(&self, offset_ms: i64) -> i64 {
        self.system_offset_ms.saturating_sub(offset_ms)
    }

    fn is_ahead_of(&self, offset_ms: i64) -> bool {
        self.lead_ms(offset_ms) > self.skew_ms_max
    }

    fn agree(&self, a_ms: i64, b_ms: i64) -> bool {
        a_ms.abs_diff(b_ms) <= self.skew_ms_max.unsigned_abs()
    }
}
