//! What a guard keeps across a restart: its doubt about the clock, and backdated timestamps.

use super::{Backdating, ClockGuard, GRACE_MS, Source, State, SystemClocks, TIME_MS_MAX};

/// The first line of the text.
const VERSION: i64 = 0;
/// A saved guard is renewed this often, so that a start can tell downtime from a correction of the clock.
const AGE_MS_MAX: i64 = 60_000;

/// The readings of a guard's clocks at one moment, in ms since 1970. Offsets would not survive a reboot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedGuard {
    system_ms: i64,
    expected_ms: i64,
    /// The rest of the grace period, or 0.
    left_ms: i64,
    /// The clocks of a [`Backdating`]. Without one, both are the expected time.
    earlier_ms: i64,
    later_ms: i64,
    last_ms: i64,
}

impl SavedGuard {
    /// Whether this has to replace `stored`, because that is old or a clock has jumped since.
    #[must_use]
    pub fn supersedes(self, stored: Self) -> bool {
        let readings = |it: Self| [it.system_ms, it.expected_ms, it.earlier_ms, it.later_ms];
        readings(self).into_iter().zip(readings(stored)).any(|(now, then)| (now - then).abs() >= AGE_MS_MAX)
    }

    /// One number on each line.
    #[must_use]
    pub fn encode(self) -> String {
        let Self { system_ms, expected_ms, left_ms, earlier_ms, later_ms, last_ms } = self;
        format!("{VERSION}\n{system_ms}\n{expected_ms}\n{left_ms}\n{earlier_ms}\n{later_ms}\n{last_ms}\n")
    }

    /// `None` unless [`Self::encode`] can have written the text.
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        let number = |line: &str| line.parse().ok().filter(|it| (-TIME_MS_MAX..=TIME_MS_MAX).contains(it));
        let numbers: Vec<i64> = text.strip_suffix('\n')?.lines().map(number).collect::<Option<_>>()?;
        let [VERSION, system_ms, expected_ms, left_ms @ 0..=GRACE_MS, earlier_ms, later_ms, last_ms] =
            numbers[..]
        else {
            return None;
        };
        Some(Self { system_ms, expected_ms, left_ms, earlier_ms, later_ms, last_ms })
    }
}

impl ClockGuard {
    /// What the next start has to know, if anything.
    pub fn save(&mut self, clocks: SystemClocks) -> Option<SavedGuard> {
        self.check(clocks);
        let left_ms = match self.state {
            State::Doubted { until_ms } => until_ms - clocks.boot_ms,
            State::Waiting { .. } if !self.is_right(self.expected_offset_ms) => GRACE_MS,
            State::Accepted | State::Waiting { .. } | State::Outvoted => 0,
        };
        let (expected_ms, backdating) = (clocks.boot_ms + self.expected_offset_ms, self.backdating);
        (left_ms > 0 || backdating.is_some()).then(|| SavedGuard {
            system_ms: clocks.wall_ms,
            expected_ms,
            left_ms,
            earlier_ms: backdating.map_or(expected_ms, |it| clocks.boot_ms + it.earlier_offset_ms),
            later_ms: backdating.map_or(expected_ms, |it| clocks.boot_ms + it.later_offset_ms),
            last_ms: backdating.map_or(0, |it| it.last_ms),
        })
    }

    /// Continues from `saved` soon after the start. What a majority has decided since then remains in force.
    pub fn restore(&mut self, clocks: SystemClocks, saved: SavedGuard) {
        // The clock may have been set to any of the saved times meanwhile. The shortest downtime deletes least.
        let downtimes = [saved.system_ms, saved.expected_ms, saved.later_ms].map(|ms| clocks.wall_ms - ms);
        let downtime_ms =
            downtimes.into_iter().filter(|ms| *ms >= -self.skew_ms_max).min().unwrap_or(0).max(0);
        let offset = |time_ms: i64| time_ms + downtime_ms - clocks.boot_ms;
        if saved.earlier_ms < saved.later_ms {
            self.backdating = Some(Backdating {
                earlier_offset_ms: offset(saved.earlier_ms),
                later_offset_ms: offset(saved.later_ms),
                last_ms: saved.last_ms,
            });
        }
        if saved.left_ms > downtime_ms && self.source != Source::Majority {
            self.expected_offset_ms = offset(saved.expected_ms);
            if self.source == Source::Alone {
                self.state = State::Doubted { until_ms: clocks.boot_ms + saved.left_ms - downtime_ms };
            }
        }
        self.check(clocks);
    }
}
