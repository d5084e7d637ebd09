//! Handles requests that are too large for a broker. A broker closes the connection at a request above `socket.request.max.bytes`,
//! without a response. So that looks like any other closed connection, and the retries could never succeed.
//!
//! When a broker accepts connections but keeps closing them at large requests, its limits are looked up, and batches above them fail.
//! If the client may not look them up, the retries continue, and their error names the size as a likely cause.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::wire::Str;
use ottla_transport::client::ClientError;
use tokio::time::{Instant, sleep, timeout};

use super::batch::Batch;
use crate::error::{Error, REQUEST_LIMIT};
use crate::retry::Backoff;
use crate::{Client, Resource};

const BATCH_LIMIT: &str = "max.message.bytes";
/// The size of smaller requests is not suspected.
const SUSPECT_BYTES_MIN: usize = 64 << 10;
/// A broker that restarts closes one connection, and then refuses the next ones.
const SUSPECT_CLOSES_MIN: u32 = 2;
/// How long closed connections count as a series, and how long limits are remembered.
const MEMORY: Duration = Duration::from_secs(10);
const LOOKUP_MAX: Duration = Duration::from_secs(2);
/// The most that a request needs besides its batches, for ordinary names and ids.
pub(super) const BATCH_OVERHEAD_BYTES: usize = 512;

/// What is known of the size limits of one broker.
pub(super) struct SizeLimits {
    broker: i32,
    /// Set from a large request until one of at least that size succeeds.
    series: Option<Series>,
    learned: Option<Learned>,
}

/// Large requests that have not succeeded, on connections in quick succession.
struct Series {
    /// The time of the first request, or of the last close.
    at: Instant,
    closes: u32,
    /// Whether the current connection has had such a request.
    is_sent: bool,
    /// The size and the topics of the largest request.
    bytes: usize,
    topics: Vec<Str>,
    backoff: Backoff,
}

struct Learned {
    at: Instant,
    request_bytes: Option<usize>,
    batch_bytes: HashMap<Str, usize>,
}

impl SizeLimits {
    pub fn new(broker: i32) -> SizeLimits {
        SizeLimits { broker, series: None, learned: None }
    }

    /// To be called for each new connection. Returns the broker's limit for requests if it has just been looked up. Cancel-safe.
    pub async fn handle_connection(&mut self, client: &Client) -> Option<usize> {
        self.learned.take_if(|learned| learned.at.elapsed() > MEMORY);
        self.series.take_if(|series| series.at.elapsed() > MEMORY);
        let series = self.series.as_mut()?;
        if !series.count_close() {
            return None;
        }
        if self.learned.is_some() {
            sleep(series.backoff.next()).await;
            return None;
        }
        let of_topics = series
            .topics
            .iter()
            .map(|topic| look_up(client, Resource::Topic(topic.to_string()), BATCH_LIMIT));
        let (request_bytes, of_topics) =
            tokio::join!(look_up(client, Resource::Broker(self.broker), REQUEST_LIMIT), join_all(of_topics));
        let batch_bytes =
            series.topics.iter().zip(of_topics).filter_map(|(topic, bytes)| Some((topic.clone(), bytes?)));
        self.learned =
            Some(Learned { at: Instant::now(), request_bytes, batch_bytes: batch_bytes.collect() });
        request_bytes
    }

    pub fn handle_request<'a>(&mut self, bytes: usize, topics: impl Iterator<Item = &'a Str>) {
        if bytes < SUSPECT_BYTES_MIN {
            return;
        }
        self.series.take_if(|series| series.at.elapsed() > MEMORY);
        let series = self.series.get_or_insert_with(|| Series {
            at: Instant::now(),
            closes: 0,
            is_sent: true,
            bytes: 0,
            topics: Vec::new(),
            backoff: Backoff::default(),
        });
        series.is_sent = true;
        if bytes > series.bytes {
            (series.bytes, series.topics) = (bytes, topics.cloned().collect());
        }
    }

    /// To be called when a request has a response, or has been written with `acks=0`. It proves nothing about larger requests.
    pub fn handle_success(&mut self, bytes: usize) {
        self.series.take_if(|series| bytes >= series.bytes);
    }

    /// Fails for an encoded batch that is known to be too large. The error is `MessageTooLarge` only if no attempt can have written it.
    pub fn check(&mut self, batch: &mut Batch) -> Result<(), Error> {
        let Some(learned) = self.learned.as_ref().filter(|learned| learned.at.elapsed() <= MEMORY) else {
            return Ok(());
        };
        if let Some(limit) = learned.request_bytes {
            batch.attempts.dismiss_above((self.broker, batch.leader_epoch), limit);
        }
        let (topic, bytes) = (&batch.completion.topic, batch.encoded_bytes());
        // Only the broker can tell whether it has the batch, so it is asked if the request may fit.
        let overhead = if batch.attempts.may_have_written() { 0 } else { BATCH_OVERHEAD_BYTES };
        let of_broker = learned.request_bytes.filter(|limit| bytes + overhead > *limit);
        let limit = match (of_broker, learned.batch_bytes.get(topic).filter(|limit| bytes > **limit)) {
            (Some(limit), _) => format!("{REQUEST_LIMIT}={limit} of broker {}", self.broker),
            (None, Some(limit)) => format!("{BATCH_LIMIT}={limit} of the topic"),
            (None, None) => return Ok(()),
        };
        // The closed connections are explained.
        self.series = None;
        let reason = format!("a batch of {bytes} bytes exceeds {limit}");
        if batch.attempts.may_have_written() {
            return Err(batch.unknown_outcome(&reason));
        }
        Err(Error::Partition {
            topic: topic.to_string(),
            partition: batch.completion.partition,
            code: ErrorCode::MessageTooLarge,
            message: Some(reason),
        })
    }

    /// Names the size in the error of a closed connection, if it may be the cause.
    pub fn explain(&self, error: Error) -> Error {
        let limit = self.learned.as_ref().and_then(|learned| learned.request_bytes);
        let may_exceed =
            |series: &Series| limit.is_none_or(|limit| series.bytes + BATCH_OVERHEAD_BYTES > limit);
        match (error, self.series.as_ref().filter(|series| series.is_suspect() && may_exceed(series))) {
            (Error::Connection { broker, source: ClientError::Closed(_) }, Some(series)) => {
                let reason = format!(
                    "the broker closes each connection at a request of {} bytes, which probably exceeds its {REQUEST_LIMIT}",
                    series.bytes
                );
                Error::Connection { broker, source: ClientError::Closed(reason.into()) }
            }
            (error, _) => error,
        }
    }
}

impl Series {
    /// Handles the end of a connection. Returns whether the size of a request is a likely cause.
    fn count_close(&mut self) -> bool {
        if !std::mem::take(&mut self.is_sent) {
            return false;
        }
        (self.at, self.closes) = (Instant::now(), self.closes + 1);
        self.is_suspect()
    }

    fn is_suspect(&self) -> bool {
        self.closes >= SUSPECT_CLOSES_MIN && self.at.elapsed() <= MEMORY
    }
}

/// `None` if the client is not authorized, or gets no response in time.
async fn look_up(client: &Client, resource: Resource, key: &str) -> Option<usize> {
    let entries = timeout(LOOKUP_MAX, client.admin().describe_configs(&resource)).await.ok()?.ok()?;
    entries.into_iter().find(|entry| entry.key == key)?.value?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_success_of_a_request_as_large_ends_a_series() {
        let (mut limits, large) = (SizeLimits::new(1), 4 * SUSPECT_BYTES_MIN);
        for is_suspect in [false, true] {
            for bytes in [10, 2 * SUSPECT_BYTES_MIN, large] {
                limits.handle_request(bytes, std::iter::empty());
                if bytes < large {
                    limits.handle_success(bytes);
                }
            }
            assert_eq!(limits.series.as_mut().unwrap().count_close(), is_suspect);
        }
        limits.handle_success(large);
        assert!(limits.series.is_none());
    }
}
