//! The pause that a broker demands of a connection whose client has exceeded a quota (KIP-219).

use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};

/// When the connection's last pause ends or has ended.
#[derive(Debug, Default)]
pub(crate) struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    /// Begins the pause that a response demands, if it does.
    pub fn begin(&self, throttle_time_ms: i32) {
        if let Ok(ms @ 1..) = u64::try_from(throttle_time_ms) {
            let mut end = self.0.lock().expect("no panic under this lock");
            *end = (*end).max(Some(Instant::now() + Duration::from_millis(ms)));
        }
    }

    /// Waits until the connection may send. Cancel-safe.
    pub async fn over(&self) {
        while let Some(end) = self.end().filter(|end| *end > Instant::now()) {
            sleep_until(end).await;
        }
    }

    /// Gives `work` up after `limit`, which begins anew at the end of each pause: the broker reads nothing meanwhile.
    pub async fn within<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let (mut work, mut since) = (pin!(work), Instant::now());
        loop {
            if let Ok(done) = timeout_at(since + limit, &mut work).await {
                return Some(done);
            }
            since = self.end().filter(|end| *end > since)?;
        }
    }

    pub fn end(&self) -> Option<Instant> {
        *self.0.lock().expect("no panic under this lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_longest_pause_is_waited_for_and_does_not_count_towards_time_limits() {
        let (throttle, began, limit) = (Throttle::default(), Instant::now(), Duration::from_secs(2));
        let silence = || throttle.within(limit, std::future::pending::<()>());
        let pause = async {
            for ms in [10_000, 3000, 0, -1] {
                throttle.begin(ms);
            }
            throttle.over().await;
            began.elapsed().as_secs()
        };
        assert_eq!(tokio::join!(biased; silence(), pause), (None, 10));
        assert_eq!(began.elapsed().as_secs(), 12);
        assert_eq!((silence().await, began.elapsed().as_secs()), (None, 14), "the pause is over");
    }
}
