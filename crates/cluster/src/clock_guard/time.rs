//! What the guard reads, and what it tells the broker: the time, and what may expire by it.

use super::{ClockGuard, ClockProblem, Heard, Source, State, USUAL_WAIT_MS};

/// The clocks of the operating system, read together.
#[derive(Clone, Copy, Debug)]
pub struct SystemClocks {
    /// Milliseconds since 1970.
    pub wall_ms: i64,
    /// A monotonic clock that also runs while the machine is suspended.
    pub boot_ms: i64,
}

impl SystemClocks {
    pub(super) fn offset_ms(self) -> i64 {
        self.wall_ms - self.boot_ms
    }

    /// The broker's time, given [`GuardedTime::held_offset_ms`].
    #[must_use]
    pub fn now_ms(self, held_offset_ms: Option<i64>, skew_ms_max: i64) -> i64 {
        let held = held_offset_ms.filter(|it| (it - self.offset_ms()).abs() > skew_ms_max);
        held.map_or(self.wall_ms, |it| self.boot_ms + it)
    }
}

/// The broker's time, and what may be deleted by it.
#[derive(Clone, Copy, Debug)]
pub struct GuardedTime {
    /// Milliseconds since 1970.
    pub now_ms: i64,
    /// The majority's time as an offset from the boot clock, if it replaces a system clock that disagrees.
    pub held_offset_ms: Option<i64>,
    /// The time on which a majority has agreed, or 0. It is sent in heartbeats.
    pub confirmed_ms: i64,
    /// How far the system clock is ahead of a time that contradicts it, even if that is not yet a `problem`.
    pub skew_ms: i64,
    /// False from the start until the first decision.
    pub is_known: bool,
    pub problem: Option<ClockProblem>,
    state: State,
    may_be_ahead: bool,
    /// How much too old backdated timestamps look by `now_ms`, and the true age of the last one.
    backdated_ms: Option<(i64, i64)>,
    /// How long ago the broker found that it had started with a clock that was behind.
    corrected_for_ms: Option<i64>,
}

impl GuardedTime {
    /// How much longer than `retention_ms` to keep what has a timestamp of a broker. This is 0 unless a clock that
    /// was behind has been in use within that period, and makes its timestamps age as if it had been right.
    #[must_use]
    pub fn delay_ms(self, retention_ms: i64) -> i64 {
        self.backdated_ms.filter(|(_, age_ms)| *age_ms <= retention_ms).map_or(0, |(delay_ms, _)| delay_ms)
    }

    /// Whether `now_ms` gives the ages of a broker's timestamps, up to an age of `retention_ms`.
    #[must_use]
    pub fn knows_ages(self, retention_ms: i64) -> bool {
        (self.may_expire_state() || self.held_offset_ms.is_some()) && self.delay_ms(retention_ms) == 0
    }

    /// Whether committed offsets, groups and other state of clients may expire.
    #[must_use]
    pub fn may_expire_state(self) -> bool {
        matches!(self.state, State::Accepted | State::Doubted { .. })
    }

    /// Whether producers may expire that seem to have been idle for `expiration_ms`. They get a timestamp
    /// when their log is opened, which can be before the time is known.
    #[must_use]
    pub fn may_expire_producers(self, expiration_ms: i64) -> bool {
        self.may_expire_state() && self.corrected_for_ms.is_none_or(|ms| ms >= expiration_ms)
    }

    /// Whether records, tombstones and tiered objects may expire.
    #[must_use]
    pub fn may_expire_records(self) -> bool {
        self.may_expire_state() && !self.may_be_ahead
    }

    /// The time by which records expire, apart from [`Self::delay_ms`]; `None` while they may not.
    #[must_use]
    pub fn record_expiry_ms(self) -> Option<i64> {
        self.may_expire_records().then_some(self.now_ms)
    }
}

impl ClockGuard {
    pub(super) fn time(&self, boot_ms: i64) -> GuardedTime {
        let held_offset_ms = self.held_offset_ms(boot_ms);
        let offset_ms = held_offset_ms.unwrap_or(self.system_offset_ms);
        let rival = self.impasse.and_then(|it| it.rival_offset_ms);
        let other = Some(self.expected_offset_ms).filter(|it| !self.is_right(*it)).or(rival);
        let ahead_ms = other.map_or(0, |it| self.system_offset_ms - it);
        let problem = match self.state {
            State::Accepted => {
                let lasts = ahead_ms != 0 && self.impasse.is_some_and(|it| it.length_ms > USUAL_WAIT_MS);
                lasts.then_some(ClockProblem::Disputed { ahead_ms })
            }
            State::Waiting { heard: Heard::Contradiction, .. } => {
                Some(ClockProblem::Contradicted { ahead_ms })
            }
            State::Waiting { since_ms, heard } => {
                let differs = heard == Heard::NoMajority && !self.is_right(self.expected_offset_ms);
                (differs || boot_ms - since_ms > USUAL_WAIT_MS)
                    .then_some(ClockProblem::Unconfirmed { ahead_ms })
            }
            State::Outvoted => Some(ClockProblem::Outvoted { ahead_ms }),
            State::Doubted { until_ms } if ahead_ms > 0 => {
                Some(ClockProblem::InGrace { ahead_ms, left_ms: until_ms - boot_ms })
            }
            State::Doubted { until_ms } => {
                Some(ClockProblem::Behind { ahead_ms, left_ms: until_ms - boot_ms })
            }
        };
        let backdated_ms = self.backdating.map(|it| {
            (
                offset_ms.min(it.later_offset_ms) - it.earlier_offset_ms,
                boot_ms + it.earlier_offset_ms - it.last_ms,
            )
        });
        GuardedTime {
            now_ms: boot_ms + offset_ms,
            held_offset_ms,
            confirmed_ms: if self.source == Source::Majority { boot_ms + self.expected_offset_ms } else { 0 },
            skew_ms: ahead_ms,
            is_known: self.source != Source::Start,
            problem,
            state: self.state,
            may_be_ahead: self.system_offset_ms > self.expected_offset_ms,
            backdated_ms: backdated_ms.filter(|(delay_ms, _)| *delay_ms > self.skew_ms_max),
            corrected_for_ms: self.corrected_at_ms.map(|at_ms| boot_ms - at_ms),
        }
    }
}
