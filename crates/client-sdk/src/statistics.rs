//! Snapshots of what producers and consumers have done. Taking one resets nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::offsets::TopicPartition;

/// A count, and how fast it grows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Rate {
    /// Since the producer or consumer has started.
    pub total: u64,
    /// The average of the last 30 to 60 seconds, or since the start if that is shorter.
    pub per_second: f64,
}

/// The durations measured in the last 30 to 60 seconds; all zero if there were none. Percentiles are up to 7 % too high.
/// They are serialized in milliseconds, as `p50_ms` and so on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Latency {
    /// How many durations were measured in that time.
    pub count: u64,
    /// The median.
    #[serde(rename = "p50_ms", serialize_with = "milliseconds")]
    pub p50: Duration,
    /// The 95th percentile.
    #[serde(rename = "p95_ms", serialize_with = "milliseconds")]
    pub p95: Duration,
    /// The 99th percentile.
    #[serde(rename = "p99_ms", serialize_with = "milliseconds")]
    pub p99: Duration,
    /// The longest.
    #[serde(rename = "max_ms", serialize_with = "milliseconds")]
    pub max: Duration,
}

/// A snapshot of a producer; [`Producer::statistics`](crate::Producer::statistics) takes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ProducerStatistics {
    /// Records that were written, also in transactions that were aborted later.
    pub records: Rate,
    /// The bytes of their batches, after compression.
    pub bytes: Rate,
    /// Their batches.
    pub batches: Rate,
    /// How often a batch had to be sent again.
    pub retries: u64,
    /// Records whose [`Delivery`](crate::Delivery) has failed. Those that `send` has refused do not count.
    pub errors: u64,
    /// For each written batch, from its first record to its acknowledgement, with linger and retries.
    pub delivery_latency: Latency,
    /// From a request to its answer. There are none with [`Acks::None`](crate::Acks::None).
    pub request_latency: Latency,
    /// What unacknowledged records use of [`buffer_bytes`](crate::ProducerOptions::buffer_bytes).
    pub buffered_bytes: usize,
    /// Only for a [`TransactionalProducer`](crate::TransactionalProducer).
    pub transactions: Option<TransactionStatistics>,
}

/// How the transactions of a producer have ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct TransactionStatistics {
    /// Those that are committed.
    pub committed: u64,
    /// Those that were aborted or dropped, or whose commit has failed.
    pub aborted: u64,
    /// Those that have ended with [`Error::CommitUnknown`](crate::Error::CommitUnknown).
    pub unknown: u64,
}

/// A snapshot of a consumer; [`Consumer::statistics`](crate::Consumer::statistics) takes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ConsumerStatistics {
    /// The sum of the lags of all assigned partitions; `None` while one of them is not known, or while the consumer
    /// waits for its assignment. It is 0 for a member to which the group has assigned no partitions.
    pub lag: Option<u64>,
    /// The assigned partitions. They are serialized under names such as `orders-0`.
    #[serde(serialize_with = "by_name")]
    pub partitions: BTreeMap<TopicPartition, PartitionStatistics>,
    /// Records that were returned to the program.
    pub records: Rate,
    /// The bytes of fetched batches, as transmitted.
    pub bytes: Rate,
    /// The number of offsets that were deleted before the consumer had read them, usually by retention. It has continued at
    /// the start of the log, and logged a warning with the offsets.
    pub missed: u64,
    /// How often reading a partition has failed and had to be tried again.
    pub retries: u64,
    /// Errors that were reported in place of a record.
    pub errors: u64,
    /// From a fetch to its answer. An idle broker waits for [`wait_max`](crate::ConsumerOptions::wait_max).
    pub fetch_latency: Latency,
    /// What is used of [`prefetch_bytes`](crate::ConsumerOptions::prefetch_bytes): fetched data that the program has not
    /// begun to read.
    pub buffered_bytes: usize,
    /// Only for a [`ConcurrentConsumer`](crate::ConcurrentConsumer).
    pub handlers: Option<HandlerStatistics>,
}

/// What the handlers of a [`ConcurrentConsumer`](crate::ConcurrentConsumer) do.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct HandlerStatistics {
    /// Records whose handler has succeeded.
    pub records: Rate,
    /// Failed attempts after which the record was to be tried again.
    pub retries: u64,
    /// Records that were written to the dead-letter topic.
    pub dead_letters: u64,
    /// How long attempts have taken.
    pub latency: Latency,
    /// Handlers that run now.
    pub running: usize,
    /// Unfinished records, whether they run or wait.
    pub buffered_records: usize,
    /// What they use of [`buffer_bytes`](crate::ConcurrentOptions::buffer_bytes).
    pub buffered_bytes: usize,
}

/// How far a consumer has read a partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct PartitionStatistics {
    /// The offset of the next record to be returned; `None` while it is being looked up. For a concurrent consumer it is
    /// that of the first unfinished record, so that a record that is stuck shows as lag.
    pub position: Option<i64>,
    /// The end of the readable part, as last reported by a broker. With
    /// [`Isolation::Committed`](crate::Isolation::Committed) that is where the first open transaction begins.
    ///
    /// Each fetch updates it. From the consumer's first snapshot on, it is also looked up every second while the
    /// partition is not fetched: when it is paused, has failed, or the buffer is full.
    pub end: Option<i64>,
    /// The number of offsets from `position` to `end`, if both are known. It is `None` while the leader does not respond,
    /// since `end` is outdated then. Transaction markers, aborted and compacted
    /// records count until the consumer has skipped them, which it does when the program asks for a record.
    pub lag: Option<u64>,
    /// Whether the partition is paused. A concurrent consumer pauses those that use too much of its buffer.
    pub is_paused: bool,
}

/// A snapshot of a member of a share group; [`ShareConsumer::statistics`](crate::ShareConsumer::statistics) takes it.
/// Only the group as a whole has a lag: see [`ShareOffset`](crate::ShareOffset).
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ShareStatistics {
    /// Records that were fetched and locked for this member.
    pub records: Rate,
    /// The bytes of fetched batches, as transmitted.
    pub bytes: Rate,
    /// How many of the records the group had delivered before.
    pub redeliveries: u64,
    /// How often a fetch has failed and had to be tried again.
    pub retries: u64,
    /// Errors that were reported in place of a record, and failures to acknowledge.
    pub errors: u64,
    /// From a fetch to its answer. An idle broker waits for [`wait_max`](crate::ConsumerOptions::wait_max).
    pub fetch_latency: Latency,
    /// The keys and values of fetched records that were not returned yet.
    pub buffered_bytes: usize,
}

/// A snapshot of a [`Processor`](crate::Processor); [`ProcessorHandle::statistics`](crate::ProcessorHandle::statistics) takes it.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ProcessorStatistics {
    /// The input's lag and rates, and what the handler does. The total lag includes records that are not committed yet. Records
    /// and dead letters of aborted transactions count each time.
    pub consumer: ConsumerStatistics,
    /// Transactions that were committed.
    pub commits: u64,
    /// Transactions that have failed, after which their records were handled again.
    pub aborts: u64,
    /// The keys of all assigned partitions, as of the last transaction.
    pub state_keys: usize,
    /// What they use of [`state_bytes`](crate::ProcessorOptions::state_bytes).
    pub state_bytes: usize,
}

fn milliseconds<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(duration.div_duration_f64(Duration::from_millis(1)))
}

/// JSON allows only strings as keys.
fn by_name<S: Serializer>(
    partitions: &BTreeMap<TopicPartition, PartitionStatistics>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(partitions.iter().map(|(place, partition)| (place.to_string(), partition)))
}
