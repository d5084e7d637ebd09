//! Holds a flow to a rate. Sizes are known only afterwards, so a bucket may go into debt, and its user then waits until that is paid.

use std::time::{Duration, Instant};

/// How much may flow. It is an argument and not part of a bucket, so that a changed setting applies at once.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    /// Bytes, or whatever is counted.
    pub per_second: f64,
    /// For how long what is unused is saved up.
    pub burst: Duration,
}

/// What has flowed and is not paid for by time yet. A new one allows a whole burst.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    used: f64,
    as_of: Instant,
}

impl TokenBucket {
    /// A bucket that allows a whole burst at once.
    pub fn new(now: Instant) -> Self {
        Self { used: 0.0, as_of: now }
    }

    /// A bucket that has nothing saved up.
    pub fn empty(rate: Rate, now: Instant) -> Self {
        Self { used: rate.burst.as_secs_f64() * rate.per_second, as_of: now }
    }

    /// What is left of the burst; negative in debt.
    pub fn credit(&self, rate: Rate, now: Instant) -> f64 {
        rate.burst.as_secs_f64() * rate.per_second - self.unpaid(rate, now)
    }

    /// Whether a whole burst is saved up, as in a new bucket.
    pub fn is_full(&self, rate: Rate, now: Instant) -> bool {
        self.unpaid(rate, now) == 0.0
    }

    fn unpaid(&self, rate: Rate, now: Instant) -> f64 {
        let paid = now.saturating_duration_since(self.as_of).as_secs_f64() * rate.per_second;
        (self.used - paid).max(0.0)
    }

    /// Counts `amount`, and returns how long it takes until the debt is paid: zero within the burst. A negative amount is given back.
    pub fn take(&mut self, amount: f64, rate: Rate, now: Instant) -> Duration {
        self.used = (self.unpaid(rate, now) + amount).max(0.0);
        self.as_of = self.as_of.max(now);
        let debt = self.used - rate.burst.as_secs_f64() * rate.per_second;
        if debt <= 0.0 {
            return Duration::ZERO;
        }
        Duration::try_from_secs_f64(debt / rate.per_second).unwrap_or(Duration::MAX)
    }

    /// Counts one event, and returns how long it has to wait for the debt of those before it.
    pub fn take_turn(&mut self, rate: Rate, now: Instant) -> Duration {
        let wait = self.take(0.0, rate, now);
        self.used += 1.0;
        wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RATE: Rate = Rate { per_second: 100.0, burst: Duration::from_secs(2) };

    #[test]
    fn what_exceeds_the_burst_is_paid_by_waiting() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(start);
        assert_eq!(bucket.take(200.0, RATE, start), Duration::ZERO);
        assert_eq!(bucket.take(300.0, RATE, start), Duration::from_secs(3));
        assert_eq!(bucket.take(0.0, RATE, start + Duration::from_secs(1)), Duration::from_secs(2));
        let later = start + Duration::from_secs(3600);
        assert_eq!(bucket.take(300.0, RATE, later), Duration::from_secs(1), "only one burst is saved up");
    }

    #[test]
    fn turns_are_evenly_spaced_and_the_first_is_at_once() {
        let now = Instant::now();
        let mut bucket = TokenBucket::empty(RATE, now);
        assert_eq!([(); 3].map(|()| bucket.take_turn(RATE, now)), [0, 10, 20].map(Duration::from_millis));
        assert!(!bucket.is_full(RATE, now + RATE.burst) && bucket.is_full(RATE, now + 2 * RATE.burst));
    }

    #[test]
    fn a_debt_at_the_rate_zero_is_never_paid() {
        let now = Instant::now();
        assert_eq!(TokenBucket::new(now).take(1.0, Rate { per_second: 0.0, ..RATE }, now), Duration::MAX);
    }
}
