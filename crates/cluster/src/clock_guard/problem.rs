//! What an operator is told about a broker's clock.

use std::fmt;

/// Why a broker's system clock needs attention. `ahead_ms` is negative for a clock that is behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockProblem {
    /// Most brokers agree on another time.
    Outvoted { ahead_ms: i64 },
    /// The other of two brokers has kept the time on which both had agreed.
    Contradicted { ahead_ms: i64 },
    /// No majority has confirmed a jump, or the wait for a majority is unusually long. `ahead_ms` may be 0.
    Unconfirmed { ahead_ms: i64 },
    /// The broker relies on a clock that may be ahead, but keeps its records for another `left_ms`.
    InGrace { ahead_ms: i64, left_ms: i64 },
    /// The broker relies on a clock that may be behind. For another `left_ms`, what it writes ages from the later time.
    Behind { ahead_ms: i64, left_ms: i64 },
    /// The broker relies on its clock, although that of a peer differs.
    Disputed { ahead_ms: i64 },
}

impl ClockProblem {
    /// Whether this broker's clock is known to be the wrong one.
    #[must_use]
    pub fn is_certain(self) -> bool {
        matches!(self, Self::Outvoted { .. } | Self::Contradicted { .. })
    }

    #[must_use]
    pub fn ahead_ms(self) -> i64 {
        match self {
            Self::Outvoted { ahead_ms }
            | Self::Contradicted { ahead_ms }
            | Self::Unconfirmed { ahead_ms }
            | Self::InGrace { ahead_ms, .. }
            | Self::Behind { ahead_ms, .. }
            | Self::Disputed { ahead_ms } => ahead_ms,
        }
    }
}

impl fmt::Display for ClockProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let skew = rounded(self.ahead_ms());
        let direction = if self.ahead_ms() < 0 { "behind" } else { "ahead of" };
        match *self {
            Self::Outvoted { .. } => write!(
                f,
                "the system clock is {skew} {direction} that of most brokers; time-based retention and \
                 expiry are paused on this broker until the clock is corrected"
            ),
            Self::Contradicted { .. } => write!(
                f,
                "the system clock is {skew} {direction} the time on which both brokers had agreed; time-based \
                 retention and expiry are paused on this broker until both clocks agree again"
            ),
            Self::Unconfirmed { ahead_ms } => {
                f.write_str(
                    "time-based retention and expiry are paused until other brokers confirm the system clock",
                )?;
                if ahead_ms != 0 {
                    write!(f, ", which is {skew} {direction} the expected time")?;
                }
                Ok(())
            }
            Self::InGrace { left_ms, .. } => write!(
                f,
                "the system clock is {skew} ahead of the expected time; time-based retention resumes in {}. \
                 If the clock is wrong, correct it before then",
                rounded(left_ms)
            ),
            Self::Behind { left_ms, .. } => write!(
                f,
                "the system clock is {skew} behind the expected time, and the broker uses it. If the clock is \
                 wrong, correct it within {}, so that nothing expires early. If it is right, no action is needed",
                rounded(left_ms)
            ),
            Self::Disputed { .. } => write!(
                f,
                "the system clock is {skew} {direction} that of another broker, and there is no majority to \
                 decide which is right; check both clocks"
            ),
        }
    }
}

fn rounded(duration_ms: i64) -> String {
    let ms = duration_ms.unsigned_abs();
    let large =
        [(86_400_000, "days"), (3_600_000, "hours")].into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms);
    let (unit_ms, unit) = large.unwrap_or((60_000, "min"));
    format!("{} {unit}", (ms + unit_ms / 2) / unit_ms)
}
