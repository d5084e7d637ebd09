//! Partitions that cannot be read: which are retried after a pause, which wait for a seek, and which errors the program
//! gets.

use std::fmt;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use tokio::time::Instant;

use super::{Assignment, FetchTarget};
use crate::error::Error;
use crate::offsets::TopicPartition;
use crate::retry::{DENIED_PAUSE, LOGIN_PAUSE};

/// How long a partition pauses after an error.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Maximum number of errors that wait for the program. Further ones are dropped, since they repeat the others.
const ERRORS_MAX: usize = 64;

impl Assignment {
    /// Stops reading a partition until a seek.
    pub fn fail(&mut self, place: &TopicPartition, error: &Error) {
        let version = self.version();
        self.drop_ready(place);
        if let Some(state) = self.places.get_mut(place) {
            state.failed = true;
            state.last_failure.note(error);
            state.version = version;
        }
    }

    /// Returns the error of a partition that is not read before a seek.
    pub fn check_failure(&self, place: &TopicPartition) -> Result<(), Error> {
        let failed = self.places.get(place).filter(|state| state.failed);
        failed.and_then(|state| state.last_failure.error()).map_or(Ok(()), Err)
    }

    /// The error for a wait that has ended in vain, with the partition's last error as its cause.
    pub fn timed_out(&self, place: &TopicPartition, what: String, after: Duration) -> Error {
        let silence = || Error::partition(&place.topic, place.partition, ErrorCode::RequestTimedOut);
        let last =
            self.places.get(place).and_then(|state| state.last_failure.error()).unwrap_or_else(silence);
        Error::TimedOut { what, after, last: Box::new(last) }
    }

    /// Handles a topic whose metadata the cluster refuses. That is reported once; its partitions without a leader wait
    /// for a seek, or are retried later.
    pub fn fail_topic(&mut self, topic: &str, error: Error) {
        if self.retries_denied && is_denied(&error) {
            if self.back_off(topic, DENIED_PAUSE, Duration::ZERO, &error) {
                self.raise(error);
            }
            return;
        }
        let lost = self.places.iter().filter(|(place, state)| {
            state.leader.is_none() && !state.failed && place.topic.as_str() == topic
        });
        let lost: Vec<TopicPartition> = lost.map(|(place, _)| place.clone()).collect();
        if !lost.is_empty() {
            lost.iter().for_each(|place| self.fail(place, &error));
            self.raise(error);
        }
    }

    pub(super) fn queue_error(&mut self, error: Error) {
        self.meters.errors += 1;
        if self.errors.len() < ERRORS_MAX {
            self.errors.push_back(error);
        }
    }

    /// Reports an error to the program.
    pub fn raise(&mut self, error: Error) {
        self.queue_error(error);
        self.wake();
    }

    /// Handles a failed fetch: the partition is retried after a pause, moves to another leader, or has failed.
    pub fn fetch_failed(&mut self, target: &FetchTarget, error: Error) {
        let Some(state) = self.places.get_mut(&target.place) else { return };
        if state.version != target.version || state.has_newer_leader(target) {
            return;
        }
        if let Some(follower) = target.follower {
            self.meters.retries += 1;
            return state.follower_failed(follower, &error);
        }
        let moved = error.is_misdirected();
        if moved {
            state.leader = None;
        }
        // Each broker learns of new users at a different time, and a provider may refuse a client only for a moment.
        let is_refused = matches!(error, Error::Login { .. } | Error::Token { is_retriable: false, .. });
        let (pause, report_after) = match &error {
            _ if is_refused => (LOGIN_PAUSE, self.report_after),
            _ if moved || error.is_retriable() || error.is_unforeseen() => (RETRY_PAUSE, self.report_after),
            _ if self.retries_denied && is_denied(&error) => (DENIED_PAUSE, Duration::ZERO),
            _ => {
                self.fail(&target.place, &error);
                return self.queue_error(error);
            }
        };
        self.meters.retries += 1;
        state.retry_at = Some(Instant::now() + pause);
        state.last_failure.note(&error);
        if state.failures.is_news_after(report_after) {
            if is_refused && !self.retries_denied {
                self.fail(&target.place, &error);
            }
            self.queue_error(lasting_error(&target.place, report_after, error));
        }
    }

    /// Notes that the end of a partition is outdated, because its leader is late or has refused to tell it.
    pub fn end_unknown(&mut self, place: &TopicPartition, version: u64, error: &Error) {
        if let Some(state) = self.places.get(place).filter(|state| state.version == version && !state.failed)
        {
            state.last_failure.note(error);
        }
    }

    /// The same for a fetch that is late, unless another broker has taken over.
    pub fn end_unknown_at(&mut self, target: &FetchTarget, error: &Error) {
        if self.places.get(&target.place).is_some_and(|state| !state.has_newer_leader(target)) {
            self.end_unknown(&target.place, target.version, error);
        }
    }

    /// Handles partitions of a topic that have no known leader. After `limit` that is reported once.
    pub fn leader_missing(&mut self, topic: &str, limit: Duration, error: Error) {
        if self.back_off(topic, RETRY_PAUSE, limit, &error) {
            self.raise(lasting_error(topic, limit, error));
        }
    }

    /// Pauses the partitions of a topic that have no known leader, so that answers for other partitions do not cause
    /// another lookup. Returns true once, when this has lasted for `limit`.
    fn back_off(&mut self, topic: &str, pause: Duration, limit: Duration, error: &Error) -> bool {
        let mut is_news = false;
        for (_, state) in self.places.iter_mut().filter(|(place, _)| place.topic.as_str() == topic) {
            if state.leader.is_none() && !state.failed {
                state.retry_at = Some(Instant::now() + pause);
                state.last_failure.note(error);
                self.meters.retries += 1;
                is_news |= state.failures.is_news_after(limit);
            }
        }
        is_news
    }

    pub(super) fn lookup_failed(&mut self, place: &TopicPartition, version: u64, error: Error) {
        let place = place.clone();
        let (topic_id, fetch_offset, leader_epoch) = (Uuid::ZERO, -1, -1);
        let target = FetchTarget {
            place,
            topic_id,
            fetch_offset,
            leader_epoch,
            version,
            has_end: false,
            follower: None,
        };
        self.fetch_failed(&target, error);
        self.wake();
    }
}

/// Whether the client is not authorized.
fn is_denied(error: &Error) -> bool {
    error.code() == Some(ErrorCode::TopicAuthorizationFailed)
}

/// The error to report for a failure that persists. An unknown error is wrapped in `TimedOut`, which is retriable,
/// since the consumer keeps trying.
fn lasting_error(what: impl fmt::Display, after: Duration, error: Error) -> Error {
    match error.is_unforeseen() {
        true => Error::TimedOut { what: format!("reading {what}"), after, last: Box::new(error) },
        false => error,
    }
}
