//! Retries until a deadline, with growing pauses.

use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;

/// Upper bound of all timeouts. Callers pass `Duration::MAX` for "no limit", and adding that to an `Instant` would
/// overflow.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

/// How long to wait after a broker has rejected the login: each broker learns of new users at a different time.
pub(crate) const LOGIN_PAUSE: Duration = Duration::from_secs(1);

/// How long a group member waits before it again reads a topic that it is not authorized to read: an administrator has
/// to grant access first.
pub(crate) const DENIED_PAUSE: Duration = Duration::from_secs(10);

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The pause before the next attempt. It doubles from 20 ms to 1 s.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Backoff {
        Backoff(BACKOFF_MIN)
    }
}

impl Backoff {
    /// The next pause.
    pub fn next(&mut self) -> Duration {
        let full = self.0;
        self.0 = (full * 2).min(BACKOFF_MAX);
        with_jitter(full)
    }
}

/// Shortens a pause at random by up to a quarter, so that clients do not retry in lockstep.
pub(crate) fn with_jitter(pause: Duration) -> Duration {
    let jitter = u32::try_from(RandomState::new().hash_one(0u8) % 256).expect("below 256");
    pause - pause * jitter / 1024
}

/// Repeated failures of a background task, reported to the program once when they persist.
#[derive(Debug, Default)]
pub(crate) struct FailureStreak {
    since: Option<Instant>,
    is_told: bool,
}

impl FailureStreak {
    /// Returns true once: when `limit` has passed since the first call after [`FailureStreak::reset`].
    pub fn is_news_after(&mut self, limit: Duration) -> bool {
        let since = *self.since.get_or_insert_with(Instant::now);
        let is_news = !self.is_told && since.elapsed() >= limit;
        self.is_told |= is_news;
        is_news
    }

    /// To be called after each success.
    pub fn reset(&mut self) {
        *self = FailureStreak::default();
    }
}

tokio::task_local! {
    /// Shared by an attempt and by all calls that it makes.
    static NESTED_ERRORS: NestedErrors;
}

/// The last errors of the calls that are retrying within an attempt. If the deadline ends the attempt before those calls give up, these
/// errors say why. The references are weak, so that a call that has since succeeded is not blamed.
#[derive(Clone, Debug, Default)]
struct NestedErrors(Arc<Mutex<Vec<Weak<Error>>>>);

impl NestedErrors {
    /// Those of the enclosing attempt, or new ones outside of any attempt.
    fn current() -> NestedErrors {
        NESTED_ERRORS.try_with(NestedErrors::clone).unwrap_or_default()
    }

    fn add(&self, error: &Arc<Error>) {
        let mut errors = self.0.lock().expect("no panic under this lock");
        errors.retain(|error| error.strong_count() > 0);
        errors.push(Arc::downgrade(error));
    }

    fn latest(&self) -> Option<Arc<Error>> {
        self.0.lock().expect("no panic under this lock").iter().rev().find_map(Weak::upgrade)
    }
}

/// The attempts of one call.
#[derive(Debug)]
pub(crate) struct Retries {
    what: String,
    began: Instant,
    deadline: Instant,
    backoff: Backoff,
    last: Option<Arc<Error>>,
    lost_answer: bool,
}

impl Retries {
    pub fn new(what: impl Into<String>, limit: Duration) -> Retries {
        Retries::since(Instant::now(), what, limit)
    }

    /// For a call whose time has begun earlier.
    pub fn since(began: Instant, what: impl Into<String>, limit: Duration) -> Retries {
        let (deadline, backoff) = (began + limit, Backoff::default());
        Retries { what: what.into(), began, deadline, backoff, last: None, lost_answer: false }
    }

    /// Time left until the deadline.
    pub fn left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Whether an earlier attempt may have taken effect although its answer was lost.
    pub fn has_lost_answer(&self) -> bool {
        self.lost_answer
    }

    /// Whether there has been more than one attempt.
    pub fn has_retried(&self) -> bool {
        self.last.is_some()
    }

    /// Records that the last attempt may have taken effect, whatever its answer says.
    pub fn lose_answer(&mut self) {
        self.lost_answer = true;
    }

    /// Runs one attempt, until the deadline at most.
    ///
    /// # Errors
    /// The error of the attempt; `TimedOut`, with the error of the last attempt or of a call that `work` is still retrying.
    pub async fn attempt<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let nested = NestedErrors::current();
        // Borrowed by the timeout, so that the nested calls still exist when it has elapsed.
        let mut work = pin!(NESTED_ERRORS.scope(nested.clone(), work));
        timeout(self.left(), &mut work).await.unwrap_or_else(|_elapsed| {
            let silence = || Error::Refused {
                what: self.what.clone(),
                code: ErrorCode::RequestTimedOut,
                message: None,
            };
            let last = self.last.clone().or_else(|| nested.latest());
            Err(self.late(last.map_or_else(silence, Arc::unwrap_or_clone)))
        })
    }

    /// Reports the timeout of a step between attempts, which only had the time that was [left](Self::left), as that of the call. If the
    /// step has no error of its own, the cause is that of the last attempt.
    pub fn as_own(&self, error: Error) -> Error {
        let Error::TimedOut { last, .. } = error else { return error };
        let is_silence = matches!(*last, Error::Refused { code: ErrorCode::RequestTimedOut, .. });
        self.late(self.last.as_deref().filter(|_| is_silence).cloned().unwrap_or(*last))
    }

    fn late(&self, last: Error) -> Error {
        let after = self.deadline - self.began;
        Error::TimedOut { what: self.what.clone(), after, last: Box::new(last) }
    }

    /// Waits before the next attempt.
    ///
    /// # Errors
    /// Returns `error` if it is not retriable, or `TimedOut` with it if the deadline comes before the next attempt.
    pub async fn pause(&mut self, error: Error) -> Result<(), Error> {
        let is_without_answer = error.is_without_answer();
        self.pause_without_effect(error).await?;
        self.lost_answer |= is_without_answer;
        Ok(())
    }

    /// Like `pause`, after an attempt that is known to have had no effect.
    pub async fn pause_without_effect(&mut self, error: Error) -> Result<(), Error> {
        if !error.is_retriable() {
            return Err(error);
        }
        let pause = self.backoff.next();
        if pause >= self.left() {
            return Err(if matches!(error, Error::TimedOut { .. }) { error } else { self.late(error) });
        }
        tracing::debug!(what = self.what, %error, ?pause, "try again");
        NestedErrors::current().add(self.last.insert(Arc::new(error)));
        sleep(pause).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_try_that_hangs_ends_with_the_deadline() {
        let mut retries = Retries::new("waiting", Duration::from_millis(50));
        let error = retries.attempt(std::future::pending::<Result<(), Error>>()).await.unwrap_err();
        let error = retries.pause(error).await.unwrap_err();
        assert!(error.to_string().starts_with("waiting did not succeed within"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_that_has_no_time_left_does_not_hide_the_cause() {
        let mut retries = Retries::new("looking up offsets", Duration::from_secs(1));
        retries.pause(Error::partition("t", 1, ErrorCode::LeaderNotAvailable)).await.unwrap();
        let step = Retries::new("asking for metadata", Duration::ZERO);
        let error = step.attempt(std::future::pending::<Result<(), Error>>()).await.unwrap_err();
        assert!(error.to_string().starts_with("asking for metadata did not succeed in time;"), "{error}");
        let error = retries.as_own(error).to_string();
        assert!(error.starts_with("looking up offsets did not succeed within 1.0s"), "{error}");
        assert!(error.contains("t-1") && error.contains("has no leader"), "{error}");
    }

    /// A call that fails `failures` times before it succeeds, and has much more time than its callers.
    async fn failing_call(failures: u32) -> Result<(), Error> {
        let mut retries = Retries::new("the nested call", Duration::from_secs(60));
        for _ in 0..failures {
            retries.pause(Error::partition("t", 1, ErrorCode::LeaderNotAvailable)).await?;
        }
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_names_the_error_that_a_nested_call_is_retrying() {
        let outer = Retries::new("listing", Duration::from_secs(1));
        let middle = Retries::new("the step", Duration::from_secs(60));
        let error = outer.attempt(middle.attempt(failing_call(1000))).await.unwrap_err().to_string();
        assert!(error.starts_with("listing did not succeed within 1.0s"), "{error}");
        assert!(error.contains("t-1") && error.contains("has no leader"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_does_not_blame_a_nested_call_that_has_succeeded_or_a_concurrent_one() {
        let retries = Retries::new("listing", Duration::from_secs(1));
        let hanging = retries.attempt(async {
            failing_call(2).await?;
            std::future::pending::<Result<(), Error>>().await
        });
        let (hanging, _) = tokio::join!(hanging, retries.attempt(failing_call(1000)));
        assert_eq!(hanging.unwrap_err().code(), Some(ErrorCode::RequestTimedOut));
    }
}
