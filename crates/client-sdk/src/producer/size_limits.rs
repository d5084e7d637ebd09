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
    /// Set from a connection's first request until a response arrives.
    series: Option<Series>,
    learned: Option<Learned>,
}

/// Connections in quick succession on which no request has had a response.
struct Series {
    connected: Instant,
    closes: u32,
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
        let connected = Instant::now();
        self.learned.take_if(|learned| learned.at.elapsed() > MEMORY);
        self.series = Some(match self.series.take().filter(|series| series.connected.elapsed() < MEMORY) {
            Some(series) => Series { connected, closes: series.closes + 1, ..series },
            None => {
                Series { connected, closes: 0, bytes: 0, topics: Vec::new(), backoff: Backoff::default() }
            }
        });
        let series = self.series.as_mut().filter(|series| series.is_suspect())?;
        if let Some(learned) = &self.learned {
            if learned.request_bytes.is_none() {
                sleep(series.backoff.next()).await;
            }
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
        if let Some(series) = self.series.as_mut().filter(|series| bytes > series.bytes) {
            (series.bytes, series.topics) = (bytes, topics.cloned().collect());
        }
    }

    pub fn handle_response(&mut self) {
        self.series = None;
    }

    /// Fails for an encoded batch that is known to be too large.
    pub fn check(&mut self, topic: &Str, partition: i32, bytes: usize) -> Result<(), Error> {
        let Some(learned) = self.learned.as_ref().filter(|learned| learned.at.elapsed() <= MEMORY) else {
            return Ok(());
        };
        let of_broker = learned.request_bytes.filter(|limit| bytes + BATCH_OVERHEAD_BYTES > *limit);
        let limit = match (of_broker, learned.batch_bytes.get(topic).filter(|limit| bytes > **limit)) {
            (Some(limit), _) => format!("{REQUEST_LIMIT}={limit} of broker {}", self.broker),
            (None, Some(limit)) => format!("{BATCH_LIMIT}={limit} of the topic"),
            (None, None) => return Ok(()),
        };
        // The closed connections are explained.
        self.series = None;
        let message = Some(format!("a batch of {bytes} bytes exceeds {limit}"));
        Err(Error::Partition {
            topic: topic.to_string(),
            partition,
            code: ErrorCode::MessageTooLarge,
            message,
        })
    }

    /// Names the size in the error of a closed connection, if it may be the cause.
    pub fn explain(&self, error: Error) -> Error {
        let is_limit_unknown = self.learned.as_ref().is_none_or(|learned| learned.request_bytes.is_none());
        match (error, self.series.as_ref().filter(|series| series.is_suspect() && is_limit_unknown)) {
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
    fn is_suspect(&self) -> bool {
        self.closes >= SUSPECT_CLOSES_MIN && self.bytes >= SUSPECT_BYTES_MIN
    }
}

/// `None` if the client is not authorized, or gets no response in time.
async fn look_up(client: &Client, resource: Resource, key: &str) -> Option<usize> {
    let entries = timeout(LOOKUP_MAX, client.admin().describe_configs(&resource)).await.ok()?.ok()?;
    entries.into_iter().find(|entry| entry.key == key)?.value?.parse().ok()
}
