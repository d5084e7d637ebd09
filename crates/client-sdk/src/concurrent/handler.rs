//! One attempt at one record, and what follows from its failure.

use std::any::Any;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::dead_letters::DeadLetters;
use crate::consumer::ConsumerRecord;
use crate::error::{Error, Reason};
use crate::retry::with_jitter;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Why a handler has failed. `?` and `into` make one of any error or text, and its record is then retried.
#[derive(Debug)]
pub struct HandlerError {
    cause: Cause,
    severity: Severity,
}

#[derive(Debug, PartialEq)]
enum Severity {
    Retriable,
    /// Retried however many attempts it takes.
    #[cfg(any(feature = "json", feature = "registry"))]
    Outage,
    Permanent,
    Fatal,
}

impl HandlerError {
    /// A failure that no retry can fix, such as a record that cannot be decoded. The record goes to the dead-letter topic
    /// or stops the consumer at once.
    pub fn permanent(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HandlerError {
        HandlerError { cause: cause.into(), severity: Severity::Permanent }
    }

    /// A failure that is not the record's fault, such as a wrong password for a database. The consumer stops at once, and
    /// writes no dead letter.
    pub fn fatal(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> HandlerError {
        HandlerError { cause: cause.into(), severity: Severity::Fatal }
    }

    /// Classifies a decoding error, so that only bad records reach the dead-letter topic.
    ///
    /// * A [bad record](crate::typed::DecodeError::is_bad_record) is a [permanent](Self::permanent) failure.
    /// * While the registry is unavailable, the record is retried, even beyond
    ///   [`attempts_max`](crate::ConcurrentOptions::attempts_max). These attempts do not count towards that limit.
    /// * Any other error, such as wrong credentials for the registry, is [fatal](Self::fatal).
    #[cfg(any(feature = "json", feature = "registry"))]
    #[must_use]
    pub fn from_decoding(error: crate::typed::DecodeError) -> HandlerError {
        let severity = match (error.is_bad_record(), error.is_retriable()) {
            (true, _) => Severity::Permanent,
            (false, true) => Severity::Outage,
            (false, false) => Severity::Fatal,
        };
        HandlerError { cause: error.into(), severity }
    }
}

impl<E: Into<Box<dyn std::error::Error + Send + Sync>>> From<E> for HandlerError {
    fn from(cause: E) -> HandlerError {
        HandlerError { cause: cause.into(), severity: Severity::Retriable }
    }
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryPolicy {
    pub attempts_max: u32,
    pub backoff: Duration,
    pub backoff_max: Duration,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy {
            attempts_max: 10,
            backoff: Duration::from_millis(100),
            backoff_max: Duration::from_secs(30),
        }
    }
}

impl RetryPolicy {
    pub fn check(self) -> Result<(), Error> {
        let refuse = |text: &str| Err(Error::Options(text.to_owned()));
        if self.attempts_max == 0 {
            return refuse("attempts_max must be at least 1");
        }
        if self.backoff > self.backoff_max {
            return refuse("the first pause of retry_backoff must not be longer than its maximum");
        }
        Ok(())
    }

    /// Decides what follows from a failed attempt. `counted` are the attempts that count towards the limit, this one included.
    pub fn judge<T>(
        self,
        record: &ConsumerRecord,
        attempts: u32,
        counted: u32,
        failure: HandlerError,
        dead_letters: Option<T>,
    ) -> Verdict<T> {
        let (topic, partition, offset) = (record.topic().to_owned(), record.partition(), record.offset());
        let error = failure.to_string();
        let retries = match failure.severity {
            Severity::Retriable => counted < self.attempts_max,
            #[cfg(any(feature = "json", feature = "registry"))]
            Severity::Outage => true,
            Severity::Permanent | Severity::Fatal => false,
        };
        if retries {
            tracing::warn!(topic, partition, offset, attempts, error, "the handler has failed; retrying");
            let until = Instant::now() + with_jitter(self.pause_after(attempts));
            return Verdict::Outcome(Outcome::RetryAt {
                until,
                is_counted: failure.severity == Severity::Retriable,
            });
        }
        let source = failure.cause.into();
        match dead_letters.filter(|_| failure.severity != Severity::Fatal) {
            Some(to) => {
                tracing::warn!(
                    topic,
                    partition,
                    offset,
                    attempts,
                    error,
                    "the record goes to the dead-letter topic"
                );
                Verdict::DeadLetter { to, cause: source }
            }
            None => {
                Verdict::Outcome(Outcome::Stop(Error::Handler { topic, partition, offset, attempts, source }))
            }
        }
    }

    fn pause_after(self, attempts: u32) -> Duration {
        self.backoff.saturating_mul(2u32.saturating_pow(attempts - 1)).min(self.backoff_max)
    }
}

pub(crate) enum Verdict<T> {
    Outcome(Outcome),
    /// The caller has to write it.
    DeadLetter {
        to: T,
        cause: Reason,
    },
}

pub(crate) enum Outcome {
    Handled,
    /// It is acknowledged, or part of a transaction.
    DeadLetter,
    RetryAt {
        until: Instant,
        is_counted: bool,
    },
    Stop(Error),
}

type Call = dyn Fn(ConsumerRecord) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync;

pub(super) struct Handler {
    pub call: Box<Call>,
    pub group: String,
    pub work_max: Duration,
    pub retry: RetryPolicy,
    pub dead_letters: Option<DeadLetters>,
}

impl Handler {
    pub async fn attempt(&self, record: ConsumerRecord, number: u32, counted: u32) -> Outcome {
        let call = async { (self.call)(record.clone()).await };
        let Err(failure) = guarded(call, self.work_max).await else { return Outcome::Handled };
        let (dead_letters, source) =
            match self.retry.judge(&record, number, counted, failure, self.dead_letters.as_ref()) {
                Verdict::Outcome(outcome) => return outcome,
                Verdict::DeadLetter { to, cause } => (to, cause),
            };
        // Boxed, since every task would otherwise have the size of a producer's start.
        let Err(last) = Box::pin(dead_letters.write(&record, number, &source)).await else {
            return Outcome::DeadLetter;
        };
        let (topic, partition, offset) = (record.topic().to_owned(), record.partition(), record.offset());
        Outcome::Stop(Error::DeadLetter { topic, partition, offset, source, last: Box::new(last) })
    }
}

/// Runs one call of a handler. A panic or a timeout is a failure like any other.
pub(crate) async fn guarded(
    call: impl Future<Output = Result<(), HandlerError>>,
    work_max: Duration,
) -> Result<(), HandlerError> {
    match timeout(work_max, AssertUnwindSafe(call).catch_unwind()).await {
        Ok(Ok(result)) => result,
        Ok(Err(panic)) => Err(format!("it panicked: {}", panic_text(&*panic)).into()),
        Err(_elapsed) => Err(format!("it took longer than work_max, {work_max:?}").into()),
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_their_maximum() {
        let seconds = Duration::from_secs;
        let policy = RetryPolicy { attempts_max: 100, backoff: seconds(1), backoff_max: seconds(5) };
        let pauses = [1, 2, 3, 4, 99, u32::MAX].map(|attempts| policy.pause_after(attempts).as_secs());
        assert_eq!(pauses, [1, 2, 4, 5, 5, 5]);
    }
}
