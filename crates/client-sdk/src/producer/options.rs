//! Options of a producer.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::records::Compression;

use super::{Producer, TransactionalOptions, supervisor};
use crate::client::Client;
use crate::error::Error;
use crate::partitioner::{CustomPartitioner, Partitioner};
use crate::retry::TIMEOUT_MAX;

/// Which replicas must have a record before the leader acknowledges it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// All replicas that are in sync.
    #[default]
    All,
    /// The leader only. The record may be lost if the leader fails.
    Leader,
    /// None: the producer does not wait for an answer. Records may be lost without notice, and their offsets are
    /// unknown.
    None,
}

impl Acks {
    pub(super) fn code(self) -> i16 {
        match self {
            Acks::All => -1,
            Acks::Leader => 1,
            Acks::None => 0,
        }
    }
}

/// How records without partition and key are distributed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spread {
    /// Each batch goes to the next partition, which makes batches larger.
    #[default]
    BatchByBatch,
    /// Each record goes to the next partition.
    RecordByRecord,
}

/// Options of a [`Producer`]; created by [`Client::producer`].
#[derive(Clone, Debug)]
#[must_use]
pub struct ProducerOptions {
    pub(super) client: Client,
    pub(super) acks: Acks,
    pub(super) idempotence: bool,
    pub(super) compression: Compression,
    pub(super) linger: Duration,
    pub(super) batch_bytes: usize,
    pub(super) buffer_bytes: usize,
    pub(super) in_flight_max: usize,
    pub(super) delivery_max: Duration,
    pub(super) spread: Spread,
    pub(super) partitioner: Partitioner,
    pub(super) custom_partitioner: Option<CustomPartitioner>,
    pub(crate) creates_topics: bool,
    #[cfg(feature = "opentelemetry")]
    pub(super) trace_context: bool,
}

/// Brokers remember this many batches of an idempotent producer per partition.
const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;

impl ProducerOptions {
    pub(crate) fn new(client: Client) -> ProducerOptions {
        ProducerOptions {
            client,
            acks: Acks::All,
            idempotence: true,
            compression: Compression::None,
            linger: Duration::from_millis(5),
            batch_bytes: 512 << 10,
            buffer_bytes: 32 << 20,
            in_flight_max: IDEMPOTENT_IN_FLIGHT_MAX,
            delivery_max: Duration::from_secs(120),
            spread: Spread::BatchByBatch,
            partitioner: Partitioner::default(),
            custom_partitioner: None,
            creates_topics: true,
            #[cfg(feature = "opentelemetry")]
            trace_context: false,
        }
    }

    /// Which replicas must have a record before it is acknowledged; [`Acks::All`] by default.
    pub fn acks(mut self, acks: Acks) -> Self {
        self.acks = acks;
        self
    }

    /// Whether a record is written exactly once, even if it has to be sent repeatedly; on by default. Requires
    /// [`Acks::All`]. Without it only one batch per partition is in flight, which keeps the order.
    pub fn idempotence(mut self, on: bool) -> Self {
        self.idempotence = on;
        self
    }

    /// Compression of batches; none by default.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// How long a batch waits for more records; 5 ms by default. Must be less than [`ProducerOptions::delivery_max`].
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger.min(TIMEOUT_MAX);
        self
    }

    /// Size in bytes, before compression, at which a batch is full; 512 KiB by default. A larger record gets a batch of
    /// its own.
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.batch_bytes = bytes;
        self
    }

    /// Memory in bytes for records that are not acknowledged yet; 32 MiB by default. When it is used up, `send` waits.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.buffer_bytes = bytes;
        self
    }

    /// Maximum number of batches in flight per partition, 1 to 5; 5 by default.
    pub fn in_flight_max(mut self, count: usize) -> Self {
        self.in_flight_max = count;
        self
    }

    /// Time limit for a record from `send` to its acknowledgement, retries included; 2 minutes by default.
    pub fn delivery_max(mut self, limit: Duration) -> Self {
        self.delivery_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// How records without partition and key are distributed; [`Spread::BatchByBatch`] by default.
    pub fn spread(mut self, spread: Spread) -> Self {
        self.spread = spread;
        self
    }

    /// How keys select partitions; [`Partitioner::Murmur2Random`] by default, as in Java's client.
    pub fn partitioner(mut self, partitioner: Partitioner) -> Self {
        self.partitioner = partitioner;
        self
    }

    /// Selects partitions with a function of topic, key, value and the topic's number of partitions. Where it returns
    /// `None`, the [`partitioner`](ProducerOptions::partitioner) decides.
    ///
    /// `send` calls it once for each record that names no partition, and fails with [`Error::NoSuchPartition`] if the
    /// result is out of range. A panic reaches the caller of `send`; the record is not sent, and the producer goes on.
    ///
    /// ```no_run
    /// # async fn example(client: ottla_client_sdk::Client) -> Result<(), ottla_client_sdk::Error> {
    /// // Keys such as `acme/17` and `acme/18` share a partition.
    /// let options = client.producer().partition_by(|_topic, key, _value, count| {
    ///     let tenant = key?.split(|byte| *byte == b'/').next()?;
    ///     Some(ottla_client_sdk::partition_of_key(tenant, count))
    /// });
    /// let producer = options.start().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn partition_by(
        mut self,
        choose: impl Fn(&str, Option<&[u8]>, Option<&[u8]>, i32) -> Option<i32> + Send + Sync + 'static,
    ) -> Self {
        self.custom_partitioner = Some(CustomPartitioner(Arc::new(choose)));
        self
    }

    /// Whether `send` makes a span of the kind `producer`, and names it in the W3C headers `traceparent` and
    /// `tracestate`; off by default. [`ConsumerRecord::span`](crate::ConsumerRecord::span) continues the trace. It needs
    /// the feature `opentelemetry` and a subscriber with the layer of `tracing-opentelemetry` 0.34, but no propagator.
    ///
    /// The span has the level `INFO` and ends when `send` returns, before the record is acknowledged. A record that has a
    /// `traceparent` already keeps its headers, and the span links to that one.
    #[cfg(feature = "opentelemetry")]
    pub fn trace_context(mut self, on: bool) -> Self {
        self.trace_context = on;
        self
    }

    /// Options of a producer that writes in transactions. The id identifies the program across its restarts: of the
    /// producers with one id, only the one that started last can commit.
    pub fn transactional(self, id: &str) -> TransactionalOptions {
        TransactionalOptions::new(self, id)
    }

    /// Starts the producer.
    ///
    /// # Errors
    /// [`Error::Options`]; with idempotence also errors that keep brokers from assigning a producer id.
    pub async fn start(self) -> Result<Producer, Error> {
        self.check()?;
        let identity = match self.idempotence {
            true => Some(supervisor::new_identity(&self.client).await?),
            false => None,
        };
        Ok(Producer::start(self, identity, None))
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let refuse = |text: &str| Err(Error::Options(text.to_owned()));
        if self.idempotence && self.acks != Acks::All {
            return refuse("idempotence requires Acks::All: use it, or turn idempotence off");
        }
        if !(1..=IDEMPOTENT_IN_FLIGHT_MAX).contains(&self.in_flight_max) {
            return refuse("in_flight_max must be from 1 to 5");
        }
        if u32::try_from(self.buffer_bytes).is_err() || self.buffer_bytes < self.batch_bytes {
            return refuse("buffer_bytes must be at least batch_bytes and below 4 GiB");
        }
        if self.batch_bytes > 256 << 20 {
            return refuse("batch_bytes must be at most 256 MiB");
        }
        if self.linger >= self.delivery_max {
            return refuse(
                "linger must be less than delivery_max, or batches that are not full are never sent",
            );
        }
        Ok(())
    }

    pub(super) fn per_partition_max(&self) -> usize {
        if self.idempotence { self.in_flight_max } else { 1 }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn no_batch_waits_for_more_records_until_it_is_too_late() {
        let limit = Duration::from_secs(60);
        let options = Client::options("nowhere:1").unconnected().producer().linger(limit).delivery_max(limit);
        let refused = options.start().now_or_never().unwrap().unwrap_err();
        assert!(matches!(refused, Error::Options(_)), "{refused}");
    }
}
