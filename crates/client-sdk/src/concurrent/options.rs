//! Options of a concurrent consumer.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use super::backlog::Backlog;
use super::dead_letters::DeadLetters;
use super::handler::{Handler, HandlerError, RetryPolicy};
use super::{ConcurrentConsumer, Work, dispatcher};
use crate::consumer::ConsumerRecord;
use crate::error::Error;
use crate::group::GroupOptions;
use crate::retry::TIMEOUT_MAX;

/// Which records wait for each other. A record that waits begins when the one before it has succeeded, or is in the
/// dead-letter topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// Records of a partition that have the same key. Records without a key wait for nothing.
    #[default]
    Key,
    /// All records of a partition.
    Partition,
    /// No record waits for another.
    None,
}

/// Options of a [`ConcurrentConsumer`]; created by [`GroupOptions::concurrent`].
#[derive(Clone)]
#[must_use]
pub struct ConcurrentOptions {
    group: GroupOptions,
    limit: usize,
    order: Order,
    buffer_records: usize,
    buffer_bytes: usize,
    ahead_max: usize,
    drain_max: Duration,
    retry: RetryPolicy,
    dead_letter_topic: Option<String>,
}

impl ConcurrentOptions {
    pub(crate) fn new(group: GroupOptions, limit: usize) -> ConcurrentOptions {
        ConcurrentOptions {
            group,
            limit,
            order: Order::Key,
            buffer_records: usize::MAX,
            buffer_bytes: 64 << 20,
            ahead_max: limit.saturating_mul(4).max(1000),
            drain_max: Duration::from_secs(20),
            retry: RetryPolicy::default(),
            dead_letter_topic: None,
        }
    }

    /// Which records wait for each other; [`Order::Key`] by default.
    pub fn order(mut self, order: Order) -> Self {
        self.order = order;
        self
    }

    /// Memory for unfinished records, whether they run or wait; 64 MiB by default. A record counts with its size and 512
    /// bytes, and the last one may exceed the limit. A partition that uses more than its share of the buffer is paused
    /// until half of its records have finished. [`prefetch_bytes`](crate::ConsumerOptions::prefetch_bytes) comes on top.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.buffer_bytes = bytes;
        self
    }

    /// Limits the buffer by the number of records, too.
    pub fn buffer_records(mut self, count: usize) -> Self {
        self.buffer_records = count;
        self
    }

    /// How many records of a partition may have begun, counted from its first unfinished record. The default is four times
    /// the limit of handlers, and at least 1,000.
    ///
    /// This bounds the work that a rebalance or a shutdown has to drain, and the records that are repeated if it takes
    /// longer than [`drain_max`](Self::drain_max). In return, a slow or failing record stops its partition when the other
    /// keys are this far ahead. `usize::MAX` removes the limit.
    pub fn ahead_max(mut self, records: usize) -> Self {
        self.ahead_max = records;
        self
    }

    /// How long a rebalance or a shutdown waits for handlers; 20 s by default, and in a rebalance no longer than
    /// [`GroupOptions::rebalance_max`] allows. A partition is handled up to the last record that has begun, so that the
    /// next member repeats nothing. After the deadline the handlers' futures are dropped, and the next member begins at
    /// the first unfinished record.
    pub fn drain_max(mut self, limit: Duration) -> Self {
        self.drain_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// How often the handler is called for a record that fails, the first call included; 10 by default, which takes about
    /// 45 s. The count starts anew when the partition is assigned again.
    ///
    /// In a longer outage, good records use up their attempts too. With `u32::MAX` the consumer waits for the outage to end,
    /// and only [`HandlerError::permanent`] sends a record to the dead-letter topic.
    pub fn attempts_max(mut self, count: u32) -> Self {
        self.retry.attempts_max = count;
        self
    }

    /// The pause after a record's first failure, which doubles up to `max`; 100 ms and 30 s by default. Each pause is
    /// shortened at random by up to a quarter. A record that pauses does not count towards the limit of handlers.
    pub fn retry_backoff(mut self, first: Duration, max: Duration) -> Self {
        (self.retry.backoff, self.retry.backoff_max) = (first.min(TIMEOUT_MAX), max.min(TIMEOUT_MAX));
        self
    }

    /// Writes a record whose last attempt has failed to this topic, and goes on. By default the consumer stops with
    /// [`Error::Handler`] instead. If the dead letter is not acknowledged, it stops with [`Error::DeadLetter`].
    ///
    /// A dead letter has the record's key, value and headers, and the headers that share groups use (KIP-1191):
    /// `__dlq.errors.topic`, `.partition`, `.offset`, `.group`, `.delivery.count` and `.message`. It is compressed with gzip,
    /// and the topic's `max.message.bytes` needs 2 KiB of room for these headers.
    ///
    /// If a pattern or a later subscription includes this topic, its records are skipped: they would fail without end.
    pub fn dead_letter_topic(mut self, topic: &str) -> Self {
        self.dead_letter_topic = Some(topic.to_owned());
        self
    }

    /// Starts the member, which calls `handler` for each record in a task of its own, within the record's
    /// [`span`](ConsumerRecord::span). An attempt fails if the handler returns an error, panics, or takes longer than
    /// [`GroupOptions::work_max`].
    ///
    /// # Errors
    /// [`Error::Options`]. Must be called within a tokio runtime.
    pub fn start<H, F>(self, handler: H) -> Result<ConcurrentConsumer, Error>
    where
        H: Fn(ConsumerRecord) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.check()?;
        let GroupOptions { consumer, group, work_max, .. } = &self.group;
        let handler = Handler {
            call: Box::new(move |record| Box::pin(handler(record))),
            group: group.to_string(),
            work_max: *work_max,
            retry: self.retry,
            dead_letters: self
                .dead_letter_topic
                .map(|topic| DeadLetters::new(consumer.client.clone(), group.clone(), topic)),
        };
        let backlog = Backlog::new(self.order, self.buffer_records, self.buffer_bytes, self.ahead_max);
        let work = Arc::new(Work::new(backlog, self.drain_max));
        let consumer = self.group.start_with(Some(work.clone()))?;
        let (handle, stop) = (consumer.handle().clone(), Arc::new(Notify::new()));
        let dispatcher = tokio::spawn(dispatcher::run(consumer, work, handler, self.limit, stop.clone()));
        Ok(ConcurrentConsumer { handle, stop, dispatcher })
    }

    fn check(&self) -> Result<(), Error> {
        let refuse = |text: &str| Err(Error::Options(text.to_owned()));
        self.retry.check()?;
        if [self.limit, self.buffer_records, self.buffer_bytes, self.ahead_max].contains(&0) {
            return refuse("concurrent, buffer_records, buffer_bytes and ahead_max must be at least 1");
        }
        if self.group.commit_every.is_none() {
            return refuse(
                "a concurrent consumer commits finished records by itself: remove commit_every(None)",
            );
        }
        if let Some(topic) = &self.dead_letter_topic
            && (topic.is_empty() || self.group.subscribed.names.iter().any(|name| name.as_str() == topic))
        {
            return refuse("dead_letter_topic must name a topic that this consumer does not read");
        }
        Ok(())
    }
}
