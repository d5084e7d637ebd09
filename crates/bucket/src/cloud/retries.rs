//! Repeats requests through an outage. A place that has never answered is more likely a wrong address, and is given up soon.
//! A broker tries again by itself, and gets its error soon.
//!
//! object_store's own retries know no such difference, and repeat a signature that expires.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{BucketError, Service};
use crate::place::Purpose;

/// How long a request is repeated after it has first failed.
const OUTAGE_MAX: Duration = Duration::from_secs(10 * 60);
/// The same while nothing has ever answered.
const UNKNOWN_MAX: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// After so long without a sign of life, a first try counts as hanging.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// An upload gives no sign of life, so it gets the time that it takes at this rate, too.
const BYTES_PER_SECOND_MIN: f64 = 128.0 * 1024.0;
/// Each try that hangs doubles those times, for slow servers and lines, up to this.
const FACTOR_MAX: u32 = 16;
/// A broker's tries of one request, and the time in which they begin.
const BROKER_TRIES_MAX: u32 = 4;
const BROKER_TRYING_MAX: Duration = Duration::from_secs(15);
/// Gives a broker's largest object 30 s at first.
const BROKER_BYTES_PER_SECOND_MIN: f64 = 820.0 * 1024.0;

pub(super) struct Retries {
    service: Service,
    tries_max: u32,
    pub silence_max: Duration,
    pub purpose: Purpose,
    /// That of a first try: the highest that a slow answer has come with. A broker's is only for the rate of uploads.
    factor: AtomicU32,
    has_answered: AtomicBool,
    /// Whether the present outage is in the log.
    is_told: AtomicBool,
}

/// How long one try may be silent.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    service: Service,
    silence: Duration,
    bytes_per_second: f64,
    factor: u32,
}

impl Limit {
    pub(super) async fn wait<T>(
        self,
        sent_bytes: usize,
        answer: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, BucketError> {
        let limit =
            (self.silence + Duration::from_secs_f64(sent_bytes as f64 / self.bytes_per_second)) * self.factor;
        let silent = |_| BucketError::Unanswered(format!("no answer within {} s", limit.as_secs()));
        timeout(limit, answer).await.map_err(silent)?.map_err(|error| BucketError::of(self.service, &error))
    }
}

impl Retries {
    pub(super) fn new(service: Service, tries_max: u32) -> Self {
        Self {
            service,
            tries_max,
            silence_max: SILENCE_MAX,
            purpose: Purpose::Backups,
            factor: 1.into(),
            has_answered: false.into(),
            is_told: false.into(),
        }
    }

    pub(super) async fn run<T, F>(&self, request: impl Fn(Limit) -> F) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, BucketError>>,
    {
        match self.purpose {
            Purpose::Backups => self.run_through_outage(request).await,
            Purpose::Tiering => self.run_briefly(request).await,
        }
    }

    /// A broker does not repeat a long upload here. So the next one gets more time, until one shows that the line is fast.
    pub(super) async fn run_upload<T, F>(
        &self,
        bytes: usize,
        request: impl Fn(Limit) -> F,
    ) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, BucketError>>,
    {
        let (began, factor) = (Instant::now(), self.factor.load(Ordering::Relaxed));
        let outcome = self.run(request).await;
        if matches!(self.purpose, Purpose::Tiering) {
            let took = began.elapsed();
            match outcome {
                Err(BucketError::Unsent(_) | BucketError::Unanswered(_)) if took >= self.silence_max => {
                    self.factor.fetch_max((factor * 2).min(FACTOR_MAX), Ordering::Relaxed);
                }
                Ok(_) if bytes as f64 > took.as_secs_f64() * BROKER_BYTES_PER_SECOND_MIN => {
                    self.factor.store(1, Ordering::Relaxed);
                }
                _ => {}
            }
        }
        outcome
    }

    async fn run_briefly<T, F>(&self, request: impl Fn(Limit) -> F) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, BucketError>>,
    {
        let bytes_per_second = BROKER_BYTES_PER_SECOND_MIN / f64::from(self.factor.load(Ordering::Relaxed));
        let limit = Limit { service: self.service, silence: self.silence_max, bytes_per_second, factor: 1 };
        let (began, mut tries) = (Instant::now(), 0);
        loop {
            tries += 1;
            match request(limit).await {
                Err(
                    BucketError::Unsent(_)
                    | BucketError::Unanswered(_)
                    | BucketError::Unrouted
                    | BucketError::Busy(_),
                ) if tries < self.tries_max.min(BROKER_TRIES_MAX) && began.elapsed() < BROKER_TRYING_MAX => {}
                outcome => return outcome,
            }
            sleep(PAUSE_MIN * (1 << (tries - 1))).await;
        }
    }

    async fn run_through_outage<T, F>(&self, request: impl Fn(Limit) -> F) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, BucketError>>,
    {
        let factor = self.factor.load(Ordering::Relaxed);
        let mut limit = Limit {
            service: self.service,
            silence: self.silence_max,
            bytes_per_second: BYTES_PER_SECOND_MIN,
            factor,
        };
        let (mut tries, mut pause, mut first_failure) = (0, PAUSE_MIN, None);
        loop {
            let began = Instant::now();
            tries += 1;
            let error = match request(limit).await {
                Err(
                    error @ (BucketError::Unsent(_) | BucketError::Unanswered(_) | BucketError::Unrouted),
                ) => error,
                Err(error @ BucketError::Busy(_)) => {
                    self.has_answered.store(true, Ordering::Relaxed);
                    error
                }
                outcome => {
                    // A quick answer after tries that hung is the end of an outage, and no sign of a slow line.
                    if began.elapsed() >= limit.silence {
                        self.factor.fetch_max(limit.factor, Ordering::Relaxed);
                    }
                    self.has_answered.store(true, Ordering::Relaxed);
                    self.is_told.store(false, Ordering::Relaxed);
                    return outcome;
                }
            };
            let since = *first_failure.get_or_insert_with(Instant::now);
            let is_over = match self.has_answered.load(Ordering::Relaxed) {
                // A try that has hung says nothing of the time after it began.
                true => began.duration_since(since) >= OUTAGE_MAX,
                false => since.elapsed() >= UNKNOWN_MAX,
            };
            if is_over || tries >= self.tries_max {
                return Err(error);
            }
            if since.elapsed() >= UNKNOWN_MAX && !self.is_told.swap(true, Ordering::Relaxed) {
                tracing::warn!(%error, "the bucket is unavailable; requests are repeated for up to {OUTAGE_MAX:?}");
            }
            if began.elapsed() >= limit.silence * limit.factor {
                limit.factor = FACTOR_MAX.min(limit.factor * 2);
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Whether a request gets through a fault of this length, and after how many seconds that is known. `None` hangs.
    async fn outcome(
        retries: &Retries,
        fault: Option<fn(String) -> BucketError>,
        length: Duration,
    ) -> (bool, u64) {
        let began = Instant::now();
        let request = |limit: Limit| async move {
            match fault {
                _ if began.elapsed() >= length => Ok(()),
                Some(fault) => Err(fault(String::new())),
                None => limit.wait(0, std::future::pending()).await,
            }
        };
        (retries.run(request).await.is_ok(), began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_of_minutes_is_ridden_out_and_a_longer_one_is_an_error() {
        let retries = Retries::new(Service::S3, u32::MAX);
        for fault in [
            Some(BucketError::Busy as fn(_) -> _),
            Some(BucketError::Unsent),
            Some(BucketError::Unanswered),
            None,
        ] {
            assert!(outcome(&retries, fault, 9 * MINUTE).await.0);
            assert!(matches!(outcome(&retries, fault, 60 * MINUTE).await, (false, 600..1000)));
        }
        assert_eq!(outcome(&retries, Some(BucketError::Refused), MINUTE).await, (false, 0));
        assert_eq!(outcome(&Retries::new(Service::S3, 2), Some(BucketError::Busy), MINUTE).await, (false, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_place_that_never_answered_is_given_up_soon_but_not_at_the_first_try() {
        let new = || Retries::new(Service::S3, u32::MAX);
        assert_eq!(outcome(&new(), Some(BucketError::Unanswered), MINUTE).await, (false, 6));
        assert_eq!(outcome(&new(), None, MINUTE).await, (false, 30));
        assert_eq!(outcome(&new(), None, Duration::from_secs(1)).await, (true, 10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_gets_through_a_short_fault_and_hears_of_a_long_one_within_half_a_minute() {
        let retries = Retries { purpose: Purpose::Tiering, ..Retries::new(Service::S3, u32::MAX) };
        assert_eq!(outcome(&retries, Some(BucketError::Busy), Duration::from_millis(500)).await, (true, 0));
        assert_eq!(outcome(&retries, None, Duration::from_secs(1)).await, (true, 10));
        assert_eq!(outcome(&retries, Some(BucketError::Unanswered), MINUTE).await, (false, 0));
        assert_eq!(outcome(&retries, None, MINUTE).await, (false, 20));
        let began = Instant::now();
        retries.run(|limit| limit.wait::<()>(16 << 20, std::future::pending())).await.unwrap_err();
        assert_eq!(began.elapsed().as_secs(), 29);
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_gets_its_uploads_through_a_slow_line_and_is_impatient_again_on_a_fast_one() {
        let retries = Retries { purpose: Purpose::Tiering, ..Retries::new(Service::S3, u32::MAX) };
        let mut outcomes = Vec::new();
        for seconds in [80, 80, 80, 80, 1, 80] {
            let sent = || async move {
                sleep(Duration::from_secs(seconds)).await;
                Ok(())
            };
            outcomes.push(retries.run_upload(16 << 20, |limit| limit.wait(16 << 20, sent())).await.is_ok());
        }
        assert_eq!(outcomes, [false, false, true, true, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_gets_the_time_that_it_needs() {
        let tries = AtomicU32::new(0);
        let upload = || async {
            tries.fetch_add(1, Ordering::Relaxed);
            sleep(4 * MINUTE).await;
            Ok(())
        };
        let retries = Retries::new(Service::S3, u32::MAX);
        for expected in [4, 1] {
            retries.run(|_| async { Ok(()) }).await.unwrap();
            retries.run(|limit| limit.wait(4 << 20, upload())).await.unwrap();
            assert_eq!(tries.swap(0, Ordering::Relaxed), expected);
        }
    }
}
