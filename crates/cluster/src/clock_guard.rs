//! Decides whether a broker may delete anything by its system clock.
//!
//! The broker's time is that of the system clock, unless a majority of brokers agrees on another one. The
//! clocks of the other brokers arrive with each heartbeat response. Without a majority, the guard only delays
//! deletion. A clock is represented by its offset from the boot clock, which cannot be set.
//!
//! | state | the broker's time | expiry by time |
//! | --- | --- | --- |
//! | `Accepted` | system clock | runs |
//! | `Waiting` | system clock, but the last majority's for [`HOLD_MS`] and, after a backward jump, until the next comparison | paused |
//! | `Outvoted` | the majority's | paused |
//! | `Doubted` | system clock | runs, but records are kept if the clock may be ahead |
//!
//! | from | event | to |
//! | --- | --- | --- |
//! | | start with peers | `Waiting` |
//! | | start without peers | `Accepted`, or `Doubted` if that was [saved](SavedGuard) |
//! | any | a majority agrees with the clock, or the clock returns to the expected time | `Accepted` |
//! | any | a majority agrees on another time, or a peer has kept the time of an earlier majority | `Outvoted` |
//! | any | the only peer has kept such a time; one of two brokers is not a majority | `Waiting` |
//! | `Accepted`, `Waiting`, `Outvoted` | the clock jumps | `Waiting`; without peers, `Doubted` |
//! | `Waiting`, `Outvoted` | no majority for [`IMPASSE_MS_MAX`], or none is possible | `Doubted` if any clock differs, otherwise `Accepted` |
//! | `Doubted` | [`GRACE_MS`] have passed | `Accepted` |
//!
//! The timestamps of a clock that is behind would expire early once it is corrected. So the guard remembers
//! that such a clock was in use, on this broker or on a peer: see [`GuardedTime::delay_ms`].

mod problem;
mod saved;
#[cfg(test)]
mod tests;
mod time;

use crate::planted::{Bug, planted};
pub use problem::ClockProblem;
pub use saved::SavedGuard;
pub use time::{GuardedTime, SystemClocks};

/// Clocks agree if they differ by at most this much. It is far more than the delay of a heartbeat.
pub const SKEW_MS_MAX: i64 = 5 * 60_000;
/// How long the time of a majority remains in use after a jump. The other brokers learn of the jump meanwhile.
pub const HOLD_MS: i64 = 10_000;
/// How long comparisons may find no majority before a broker relies on its own clock.
pub const IMPASSE_MS_MAX: i64 = 3_600_000;
/// How long a clock is doubted if no majority decides. An operator can correct it meanwhile.
pub const GRACE_MS: i64 = 6 * 3_600_000;
/// Longer intervals between comparisons count as this much, so that isolation does not use up the wait.
const COMPARISON_INTERVAL_MS_MAX: i64 = 60_000;
/// A shorter wait for a majority is normal, and is reported only if the clock is known to differ from the expected time.
const USUAL_WAIT_MS: i64 = 30_000;
/// Times from peers and files are limited to this, so that no sum overflows.
const TIME_MS_MAX: i64 = 1 << 56;

/// In a list of peer times: a broker that is online, but whose clock is unknown.
pub const PEER_UNKNOWN: i64 = 0;
/// In a list of peer times: a fenced broker whose clock is unknown. It does not count towards the majority.
pub const PEER_OFFLINE: i64 = -1;

/// What a heartbeat response says about the other brokers.
#[derive(Clone, Copy, Debug)]
pub struct PeerTimes<'a> {
    /// One for each other registered broker.
    pub system_ms: &'a [i64],
    /// The [`GuardedTime::confirmed_ms`] of a peer, or 0.
    pub confirmed_ms: i64,
}

/// What one broker knows about its system clock. Points in time are those of the boot clock.
#[derive(Clone, Debug)]
pub struct ClockGuard {
    skew_ms_max: i64,
    has_peers: bool,
    state: State,
    system_offset_ms: i64,
    /// The system clock while it is accepted; otherwise the time that it should show.
    expected_offset_ms: i64,
    source: Source,
    impasse: Option<Impasse>,
    backdating: Option<Backdating>,
    /// When the broker found that it had started with a clock that was behind.
    corrected_at_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Accepted,
    Waiting { since_ms: i64, heard: Heard },
    Outvoted,
    Doubted { until_ms: i64 },
}

/// What comparisons have shown since a wait began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Heard {
    Nothing,
    NoMajority,
    /// The only peer has kept the time on which both had agreed. That remains true if the peer stops.
    Contradiction,
}

/// Where the expected time comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The system clock at the start, which has not been checked yet.
    Start,
    /// A decision without a majority.
    Alone,
    Majority,
}

/// Consecutive comparisons that have found no majority.
#[derive(Clone, Copy, Debug)]
struct Impasse {
    compared_at_ms: i64,
    length_ms: i64,
    /// The earliest clock of a peer that disagrees with the system clock.
    rival_offset_ms: Option<i64>,
}

/// Timestamps up to `last_ms` were taken from the earlier of two clocks, although the later one may be right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Backdating {
    earlier_offset_ms: i64,
    later_offset_ms: i64,
    last_ms: i64,
}

impl ClockGuard {
    /// The guard of a broker that starts in a cluster with `peer_count` other registered brokers.
    #[must_use]
    pub fn new(clocks: SystemClocks, peer_count: usize, skew_ms_max: i64) -> Self {
        let has_peers = peer_count > 0;
        let waiting = State::Waiting { since_ms: clocks.boot_ms, heard: Heard::Nothing };
        Self {
            skew_ms_max,
            has_peers,
            state: if has_peers { waiting } else { State::Accepted },
            system_offset_ms: clocks.offset_ms(),
            expected_offset_ms: clocks.offset_ms(),
            source: if has_peers { Source::Start } else { Source::Alone },
            impasse: None,
            backdating: None,
            corrected_at_ms: None,
        }
    }

    /// Checks the system clock against the boot clock, and returns the broker's time.
    pub fn read(&mut self, clocks: SystemClocks) -> GuardedTime {
        self.check(clocks);
        self.time(clocks.boot_ms)
    }

    /// Compares the system clock with those of the other brokers.
    pub fn compare(&mut self, clocks: SystemClocks, peers: PeerTimes<'_>) {
        self.check(clocks);
        let (boot_ms, peer_count) = (clocks.boot_ms, peers.system_ms.len());
        self.has_peers = peer_count > 0;
        if let State::Waiting { heard, .. } = &mut self.state {
            *heard = Heard::NoMajority.max(*heard);
        }
        let offset = |time_ms: &i64| (*time_ms > PEER_UNKNOWN).then(|| TIME_MS_MAX.min(*time_ms) - boot_ms);
        let mut offsets_ms = vec![self.system_offset_ms];
        offsets_ms.extend(peers.system_ms.iter().filter_map(offset));
        let voter_count = 1 + peers.system_ms.iter().filter(|ms| **ms != PEER_OFFLINE).count();
        let majority = offsets_ms.iter().copied().find(|candidate| {
            let votes = offsets_ms.iter().filter(|it| self.agree(**it, *candidate)).count();
            votes >= 2 && 2 * votes > voter_count
        });
        let keeps_majority_time = (self.state, self.source) == (State::Accepted, Source::Majority);
        let earlier_majority = offset(&peers.confirmed_ms).filter(|_| self.has_peers && !keeps_majority_time);
        let earlier_majority_outvotes = peer_count >= 2;
        if let Some(offset_ms) = majority.or(earlier_majority) {
            self.follow_majority(offset_ms, majority.is_some() || earlier_majority_outvotes, boot_ms);
        } else {
            self.continue_impasse(&offsets_ms, peer_count < 2 && offsets_ms.len() > peer_count, boot_ms);
        }
        if majority.is_none() && !(self.source == Source::Majority && earlier_majority_outvotes) {
            // Each broker takes its timestamps from its own clock, and this one may store replicas of them.
            let (all, own_ms) = (offsets_ms.iter().copied(), self.system_offset_ms);
            self.note_backdating(all.clone().fold(own_ms, i64::min), all.fold(own_ms, i64::max), boot_ms);
        }
        self.check(clocks);
    }

    /// Forgets backdated timestamps once they are older than the longest retention time.
    pub fn forget_backdating(&mut self, clocks: SystemClocks, retention_ms_max: i64) {
        let is_needed =
            |it: &Backdating| clocks.boot_ms + it.earlier_offset_ms - it.last_ms <= retention_ms_max;
        self.backdating = self.backdating.filter(is_needed);
    }

    fn check(&mut self, clocks: SystemClocks) {
        let boot_ms = clocks.boot_ms;
        // The clock may have been behind until just now.
        self.note_own_backdating(boot_ms);
        let before_ms = std::mem::replace(&mut self.system_offset_ms, clocks.offset_ms());
        let has_jumped = !self.agree(before_ms, self.system_offset_ms) && !planted(Bug::ClockJumpTrusted);
        let is_over = matches!(self.state, State::Doubted { until_ms } if boot_ms >= until_ms);
        if is_over {
            (self.state, self.expected_offset_ms) = (State::Accepted, before_ms);
        }
        if has_jumped {
            self.handle_jump(before_ms, boot_ms);
        }
        let is_as_expected = self.source != Source::Start && self.is_right(self.expected_offset_ms);
        if is_as_expected || self.state == State::Accepted {
            (self.state, self.expected_offset_ms) = (State::Accepted, self.system_offset_ms);
        }
        self.note_own_backdating(boot_ms);
        self.assert_invariants(boot_ms);
    }

    fn handle_jump(&mut self, before_ms: i64, boot_ms: i64) {
        self.impasse = None;
        if self.source != Source::Start && self.is_right(self.expected_offset_ms) {
            return;
        }
        match self.state {
            State::Doubted { .. } => {
                let was_behind = before_ms < self.expected_offset_ms;
                if was_behind && self.system_offset_ms > before_ms {
                    // The backward jump may have been a correction, and this one an error.
                    self.expected_offset_ms = before_ms;
                }
                // Jumps in one direction share a period, or a machine that is often paused would never delete.
                if was_behind != (self.system_offset_ms < self.expected_offset_ms) {
                    self.state = State::Doubted { until_ms: boot_ms + GRACE_MS };
                }
            }
            State::Accepted | State::Waiting { .. } | State::Outvoted if self.has_peers => {
                self.state = State::Waiting { since_ms: boot_ms, heard: Heard::Nothing };
            }
            State::Accepted | State::Waiting { .. } | State::Outvoted => self.decide_alone(None, boot_ms),
        }
    }

    fn follow_majority(&mut self, offset_ms: i64, outvotes: bool, boot_ms: i64) {
        let state = match self.state {
            _ if self.is_right(offset_ms) => State::Accepted,
            _ if outvotes => State::Outvoted,
            State::Waiting { since_ms, .. } => State::Waiting { since_ms, heard: Heard::Contradiction },
            State::Accepted | State::Outvoted | State::Doubted { .. } => {
                State::Waiting { since_ms: boot_ms, heard: Heard::Contradiction }
            }
        };
        // The times of peers vary with the delays of their heartbeats, so a time that is in use is kept.
        let held =
            Some(self.expected_offset_ms).filter(|it| self.agree(*it, offset_ms) && !self.is_right(*it));
        self.decide(state, held.unwrap_or(offset_ms), Source::Majority, boot_ms);
        self.backdating = self.backdating.filter(|it| !self.agree(it.earlier_offset_ms, offset_ms));
        self.impasse = None;
    }

    /// `is_final`: there are too few brokers for a majority against any clock, and all clocks are known.
    fn continue_impasse(&mut self, offsets_ms: &[i64], is_final: bool, boot_ms: i64) {
        let rival_offset_ms = offsets_ms.iter().copied().filter(|it| !self.is_right(*it)).min();
        let continues = match self.state {
            State::Accepted => rival_offset_ms.is_some(),
            // The clock does not become right because a member of the majority is down.
            State::Outvoted => rival_offset_ms.is_none(),
            State::Waiting { .. } | State::Doubted { .. } => true,
        };
        let length = |it: Impasse| it.length_ms + COMPARISON_INTERVAL_MS_MAX.min(boot_ms - it.compared_at_ms);
        let length_ms = self.impasse.filter(|_| continues).map_or(0, length);
        self.impasse = Some(Impasse { compared_at_ms: boot_ms, length_ms, rival_offset_ms });
        let gives_up = match self.state {
            State::Waiting { .. } => is_final && self.held_offset_ms(boot_ms).is_none(),
            State::Outvoted => !self.has_peers,
            State::Accepted | State::Doubted { .. } => return,
        };
        if gives_up || length_ms >= IMPASSE_MS_MAX {
            self.decide_alone(rival_offset_ms, boot_ms);
        }
    }

    fn decide_alone(&mut self, rival_offset_ms: Option<i64>, boot_ms: i64) {
        let others = rival_offset_ms.into_iter().chain([self.expected_offset_ms]);
        match others.filter(|it| !self.is_right(*it)).min() {
            Some(offset_ms) => {
                self.decide(
                    State::Doubted { until_ms: boot_ms + GRACE_MS },
                    offset_ms,
                    Source::Alone,
                    boot_ms,
                );
            }
            None => self.decide(State::Accepted, self.system_offset_ms, Source::Alone, boot_ms),
        }
    }

    fn decide(&mut self, state: State, offset_ms: i64, source: Source, boot_ms: i64) {
        if self.source == Source::Start && offset_ms - self.expected_offset_ms > self.skew_ms_max {
            self.corrected_at_ms = Some(boot_ms);
        }
        (self.state, self.expected_offset_ms, self.source) = (state, offset_ms, source);
    }

    fn note_own_backdating(&mut self, boot_ms: i64) {
        if self.held_offset_ms(boot_ms).is_none() {
            self.note_backdating(self.system_offset_ms, self.expected_offset_ms, boot_ms);
        }
    }

    fn note_backdating(&mut self, earlier_ms: i64, later_ms: i64, boot_ms: i64) {
        if later_ms - earlier_ms > self.skew_ms_max {
            let known = self.backdating;
            let earlier_offset_ms = known.map_or(earlier_ms, |it| it.earlier_offset_ms.min(earlier_ms));
            let later_offset_ms = known.map_or(later_ms, |it| it.later_offset_ms.max(later_ms));
            let last_ms = boot_ms + earlier_offset_ms;
            self.backdating = Some(Backdating { earlier_offset_ms, later_offset_ms, last_ms });
        }
    }

    /// The majority's time, if the broker uses it wherever the system clock disagrees.
    fn held_offset_ms(&self, boot_ms: i64) -> Option<i64> {
        let holds = match self.state {
            State::Accepted | State::Outvoted => true,
            // Without a comparison, no peer knows that it has to delay the deletion of backdated records.
            State::Waiting { since_ms, heard } => {
                boot_ms - since_ms < HOLD_MS
                    || (heard == Heard::Nothing && self.system_offset_ms < self.expected_offset_ms)
            }
            State::Doubted { .. } => false,
        };
        (holds && self.has_peers && self.source == Source::Majority).then_some(self.expected_offset_ms)
    }

    fn assert_invariants(&self, boot_ms: i64) {
        let is_contradicted = !self.is_right(self.expected_offset_ms);
        let is_consistent = match self.state {
            State::Accepted => self.source != Source::Start && !is_contradicted,
            State::Waiting { .. } => self.has_peers && (self.source == Source::Start || is_contradicted),
            State::Outvoted => self.has_peers && self.source == Source::Majority && is_contradicted,
            State::Doubted { until_ms } => {
                self.source == Source::Alone
                    && is_contradicted
                    && (1..=GRACE_MS).contains(&(until_ms - boot_ms))
            }
        };
        assert!(is_consistent, "the clock guard's state does not match its clocks: {self:?}");
        let is_ordered = self.backdating.is_none_or(|it| it.earlier_offset_ms < it.later_offset_ms);
        assert!(is_ordered, "backdated timestamps come from the earlier clock: {self:?}");
    }

    /// Whether the system clock is right by the clock with this offset.
    fn is_right(&self, offset_ms: i64) -> bool {
        self.agree(self.system_offset_ms, offset_ms)
    }

    fn agree(&self, a_ms: i64, b_ms: i64) -> bool {
        (a_ms - b_ms).abs() <= self.skew_ms_max
    }
}
