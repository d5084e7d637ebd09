//! Holds the replication of listed replicas to this broker's rates (KIP-73). Sessions get turns in the order in which they have asked for
//! them, and `ottla_partition::sessions::throttle` passes these on to partitions. Nothing sleeps but the task that grants the turns.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use ottla_partition::sessions::throttle::{TakesTurns, Usage};
use ottla_transport::token_bucket::{Rate, TokenBucket};
use tokio::sync::Notify;

/// A turn has the bytes of this time, and as much is saved up. So the rate is reached as long as a fetch takes no longer.
const TURN: Duration = Duration::from_millis(200);
/// At high rates turns are shorter. What a session has left of one is used even after the rate was lowered.
const TURN_BYTES_MAX: f64 = 1024.0 * 1024.0;
/// Replicas in sync may exceed the rate for any time. They put off the next turn by no more than this.
const COUNTED_DEBT_MAX: Duration = Duration::from_secs(2);

/// One rate, for all sessions in which this broker leads, or for all in which it follows.
pub(super) struct Throttle {
    /// Guards nothing else.
    line: Mutex<Line>,
    changed: Notify,
}

struct Line {
    rate: Option<Rate>,
    bucket: TokenBucket,
    /// Each session is here at most once.
    waiting: VecDeque<Weak<dyn TakesTurns>>,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Self { line: Mutex::new(Line::new(Instant::now())), changed: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Line> {
        self.line.lock().expect("no code panics while it holds a throttle")
    }

    pub(super) fn set_rate(&self, bytes_per_second: Option<u64>) {
        if self.lock().set_rate(bytes_per_second, Instant::now()) {
            self.changed.notify_one();
        }
    }

    /// Counts what a session has used, and lines it up if it wants a turn.
    pub(super) fn charge(&self, usage: Usage, session: Weak<dyn TakesTurns>) {
        self.lock().charge(usage, session, Instant::now());
        if usage.wants_turn {
            self.changed.notify_one();
        }
    }

    /// Grants turns, forever. Cancel-safe.
    pub(super) async fn run(&self) {
        loop {
            let next = self.lock().next_turn(Instant::now());
            match next {
                Ok((session, bytes)) => session.grant(bytes),
                // Either way it is time to look again.
                Err(wait) => _ = tokio::time::timeout(wait, self.changed.notified()).await,
            }
        }
    }
}

impl Line {
    fn new(now: Instant) -> Self {
        Self { rate: None, bucket: TokenBucket::new(now), waiting: VecDeque::new() }
    }

    /// Returns whether the rate is another. Then the debt is forgotten: that of a high rate would take a low one very long to pay.
    fn set_rate(&mut self, bytes_per_second: Option<u64>, now: Instant) -> bool {
        let rate = bytes_per_second.map(|bytes| Rate { per_second: bytes as f64, burst: TURN });
        let is_new = std::mem::replace(&mut self.rate, rate) != rate;
        if is_new {
            self.bucket = TokenBucket::new(now);
        }
        is_new
    }

    fn charge(&mut self, usage: Usage, session: Weak<dyn TakesTurns>, now: Instant) {
        if let Some(rate) = self.rate {
            let debt = self.bucket.take(usage.overdrawn_bytes as f64, rate, now);
            let counted_max = COUNTED_DEBT_MAX.saturating_sub(debt).as_secs_f64() * rate.per_second;
            self.bucket.take((usage.counted_bytes as f64).min(counted_max), rate, now);
        }
        if usage.wants_turn {
            self.waiting.retain(|other| other.strong_count() > 0);
            self.waiting.push_back(session);
        }
    }

    /// The session whose turn it is, with the bytes of the turn; or how long there is none, unless something changes.
    fn next_turn(&mut self, now: Instant) -> Result<(Arc<dyn TakesTurns>, usize), Duration> {
        let (wait, bytes) = match self.rate {
            // These sessions began to wait before the rate was removed.
            None => (Duration::ZERO, 1.0),
            Some(rate) if rate.per_second < 1.0 => return Err(Duration::MAX),
            Some(rate) => {
                let bytes = (rate.per_second * TURN.as_secs_f64()).ceil().min(TURN_BYTES_MAX);
                (self.bucket.take(0.0, rate, now), bytes)
            }
        };
        if !wait.is_zero() {
            return Err(wait);
        }
        let mut waiting = std::iter::from_fn(|| self.waiting.pop_front());
        let session = waiting.find_map(|session| session.upgrade()).ok_or(Duration::MAX)?;
        if let Some(rate) = self.rate {
            self.bucket.take(bytes, rate, now);
        }
        Ok((session, bytes as usize))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const RATE: usize = 1_000_000;
    const WANTS_TURN: Usage =
        Usage { counted_bytes: 0, throttled_bytes: 0, overdrawn_bytes: 0, wants_turn: true };

    #[derive(Default)]
    struct Session(AtomicUsize);

    impl TakesTurns for Session {
        fn grant(&self, bytes: usize) {
            self.0.store(bytes, Ordering::Relaxed);
        }
    }

    /// What three sessions that always have more get in each of 30 seconds, in whole batches. `counted` gives the bytes of replicas in sync
    /// in a millisecond.
    fn copied(batch_bytes: usize, counted: impl Fn(usize) -> usize) -> [[usize; 3]; 30] {
        let (start, mut copied) = (Instant::now(), [[0; 3]; 30]);
        let mut line = Line::new(start);
        line.set_rate(Some(RATE as u64), start);
        let sessions = [(); 3].map(|()| Arc::new(Session::default()));
        let weak = |index: usize| Arc::downgrade(&sessions[index]) as Weak<dyn TakesTurns>;
        (0..3).for_each(|index| line.charge(WANTS_TURN, weak(index), start));
        for ms in 0..30_000 {
            let now = start + Duration::from_millis(ms as u64);
            line.charge(Usage { counted_bytes: counted(ms), ..Usage::default() }, weak(0), now);
            while let Ok((session, bytes)) = line.next_turn(now) {
                session.grant(bytes);
            }
            for (index, session) in sessions.iter().enumerate() {
                let granted = session.0.swap(0, Ordering::Relaxed);
                let bytes = granted.next_multiple_of(batch_bytes);
                copied[ms / 1000][index] += bytes;
                let usage = Usage { overdrawn_bytes: bytes - granted, wants_turn: bytes > 0, ..WANTS_TURN };
                line.charge(usage, weak(index), now);
            }
        }
        copied
    }

    /// As a share of the rate.
    fn share(seconds: &[[usize; 3]]) -> f64 {
        seconds.as_flattened().iter().sum::<usize>() as f64 / (seconds.len() * RATE) as f64
    }

    #[test]
    fn sessions_share_the_rate_whatever_the_size_of_batches() {
        for batch_bytes in [100, 16_384, RATE] {
            let copied = copied(batch_bytes, |_| 0);
            for seconds in copied.windows(10) {
                assert!((0.89..=1.11).contains(&share(seconds)), "{batch_bytes}: {seconds:?}");
                assert!((0..3).all(|index| seconds.iter().map(|of| of[index]).sum::<usize>() >= 3 * RATE));
            }
        }
    }

    #[test]
    fn replicas_in_sync_use_up_the_rate_and_their_excess_is_soon_forgotten() {
        let beside_some = copied(100, |_| RATE * 6 / 10_000);
        assert!((0.38..=0.42).contains(&share(&beside_some)), "{beside_some:?}");
        let beside_a_flood = copied(100, |ms| if ms < 20_000 { RATE / 100 } else { 0 });
        assert_eq!(beside_a_flood[1..20], [[0; 3]; 19]);
        assert!(share(&beside_a_flood[23..]) > 0.95, "{beside_a_flood:?}");
    }

    #[test]
    fn another_rate_applies_at_once() {
        let (now, session) = (Instant::now(), Arc::new(Session::default()) as Arc<dyn TakesTurns>);
        let mut line = Line::new(now);
        line.set_rate(Some(1), now);
        line.charge(Usage { overdrawn_bytes: RATE, ..WANTS_TURN }, Arc::downgrade(&session), now);
        let turns = [1, 0, 1000].map(|rate| {
            line.set_rate(Some(rate), now);
            line.next_turn(now).ok().map(|(_, bytes)| bytes)
        });
        assert_eq!(turns, [None, None, Some(200)]);
    }
}
