//! Options of a processor.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::mpsc;

use super::changelog::Changelog;
use super::listener::Listener;
use super::runner::{Runner, Settings};
use super::{Output, Processor, ProcessorHandle, Shared, State};
use crate::concurrent::{HandlerError, RetryPolicy};
use crate::consumer::{ConsumerRecord, StartAt};
use crate::error::Error;
use crate::group::{Assignor, GroupOptions};
use crate::producer::ProducerOptions;
use crate::retry::TIMEOUT_MAX;

/// Options of a [`Processor`]; created by [`GroupOptions::processor`].
#[derive(Clone)]
#[must_use]
pub struct ProcessorOptions {
    group: GroupOptions,
    producer: ProducerOptions,
    changelog_topic: Option<String>,
    state_bytes: usize,
    commit_every: Duration,
    transaction_max: Duration,
    drain_max: Duration,
    retry: RetryPolicy,
    dead_letter_topic: Option<String>,
}

impl ProcessorOptions {
    pub(crate) fn new(group: GroupOptions) -> ProcessorOptions {
        ProcessorOptions {
            producer: group.consumer.client.producer(),
            group,
            changelog_topic: None,
            state_bytes: 1 << 30,
            commit_every: Duration::from_millis(100),
            transaction_max: Duration::from_secs(10),
            drain_max: Duration::from_secs(20),
            retry: RetryPolicy::default(),
            dead_letter_topic: None,
        }
    }

    /// The topic that stores the state; `GROUP-TOPIC-changelog` by default. A new group creates it, with the partitions and the
    /// replication factor of the input. No other group may use it.
    pub fn changelog_topic(mut self, topic: &str) -> Self {
        self.changelog_topic = Some(topic.to_owned());
        self
    }

    /// Memory for the state of all assigned partitions; 1 GiB by default. An entry counts with its key, its value and 100 bytes. Beyond
    /// the limit the processor stops with [`Error::State`], and loses nothing. Allow for the partitions of instances that fail, and
    /// for deleted keys, which a restoration holds for a moment until the changelog is compacted.
    pub fn state_bytes(mut self, bytes: usize) -> Self {
        self.state_bytes = bytes;
        self
    }

    /// How long after a record its transaction is committed; 100 ms by default. Results become visible only then. A transaction that has
    /// reached 8 MiB is committed earlier.
    pub fn commit_every(mut self, pause: Duration) -> Self {
        self.commit_every = pause.min(TIMEOUT_MAX);
        self
    }

    /// How long the writing of a transaction may take; 10 s by default. If an instance crashes while it commits, its successor and the
    /// consumers of its results wait that long. The time of handlers does not count.
    pub fn transaction_max(mut self, limit: Duration) -> Self {
        self.transaction_max = limit;
        self
    }

    /// The options of the producer that writes results, state and dead letters, for example its compression.
    pub fn producer(mut self, options: ProducerOptions) -> Self {
        self.producer = options;
        self
    }

    /// How long a shutdown waits for the running handler and the last commit; 20 s by default.
    pub fn drain_max(mut self, limit: Duration) -> Self {
        self.drain_max = limit.min(TIMEOUT_MAX);
        self
    }

    /// Like [`ConcurrentOptions::attempts_max`](crate::ConcurrentOptions::attempts_max).
    pub fn attempts_max(mut self, count: u32) -> Self {
        self.retry.attempts_max = count;
        self
    }

    /// Like [`ConcurrentOptions::retry_backoff`](crate::ConcurrentOptions::retry_backoff). Only the record's partition waits.
    pub fn retry_backoff(mut self, first: Duration, max: Duration) -> Self {
        (self.retry.backoff, self.retry.backoff_max) = (first.min(TIMEOUT_MAX), max.min(TIMEOUT_MAX));
        self
    }

    /// Like [`ConcurrentOptions::dead_letter_topic`](crate::ConcurrentOptions::dead_letter_topic). A dead letter is part of the
    /// transaction, and has the compression of the [`producer`](Self::producer).
    pub fn dead_letter_topic(mut self, topic: &str) -> Self {
        self.dead_letter_topic = Some(topic.to_owned());
        self
    }

    /// Joins the group. [`Processor::run_until`] then restores the state and calls `handler`, within the record's
    /// [`span`](ConsumerRecord::span). An attempt fails if the handler returns an error, panics, or takes longer than
    /// [`GroupOptions::work_max`].
    ///
    /// # Errors
    /// [`Error::Options`]. Must be called within a tokio runtime.
    pub fn start<H>(self, handler: H) -> Result<Processor<H>, Error>
    where
        H: AsyncFn(&ConsumerRecord, &mut State, &mut Output) -> Result<(), HandlerError>,
    {
        let refuse = |text: &str| Err(Error::Options(text.to_owned()));
        let mut options = self.group;
        self.retry.check()?;
        let ([input], None) = (&options.subscribed.names[..], &options.subscribed.pattern) else {
            return refuse("a processor reads exactly one topic, and no pattern");
        };
        if options.listener.is_some() {
            return refuse("a processor handles rebalances itself: remove the listener");
        }
        let (client, group, input) = (options.consumer.client.clone(), options.group.clone(), input.clone());
        let topic = self.changelog_topic.unwrap_or_else(|| format!("{group}-{input}-changelog"));
        if topic == input.as_str()
            || self.dead_letter_topic.as_deref().is_some_and(|it| ["", &topic, &input].contains(&it))
        {
            return refuse("the input, changelog_topic and dead_letter_topic must be different topics");
        }
        // The group's generation fences earlier owners of a partition, so the id need not survive a restart (KIP-447).
        let id = match &options.instance {
            Some(instance) => format!("{group}-{instance}"),
            None => format!("{group}-{:016x}", RandomState::new().hash_one(std::process::id())),
        };
        let settings = Settings {
            producer: self.producer.transactional(&id).transaction_max(self.transaction_max),
            commit_every: self.commit_every,
            work_max: options.work_max,
            retry: self.retry,
            dead_letter_topic: self.dead_letter_topic,
        };
        // A state that began in the middle of its input would be wrong.
        if options.consumer.start_at == StartAt::End {
            options.consumer.start_at = StartAt::Beginning;
        }
        let changelog =
            Changelog { client, group, input, topic, state_bytes: self.state_bytes, id: OnceLock::new() };
        let (meters, is_handling, uncommitted, commit_failure, restore_failure) = Default::default();
        let shared =
            Arc::new(Shared { changelog, meters, is_handling, uncommitted, commit_failure, restore_failure });
        let (events, received) = mpsc::unbounded_channel();
        let listener = Listener { shared: shared.clone(), events: events.clone() };
        // With another assignor, each rebalance would restore all partitions.
        let consumer =
            options.assignors([Assignor::CooperativeSticky]).commit_every(None).listener(listener).start()?;
        let handle = ProcessorHandle { group: consumer.handle().clone(), shared: shared.clone() };
        let runner = Runner::new(consumer, received, shared, settings);
        Ok(Processor { handler, runner, handle, events, drain_max: self.drain_max })
    }
}
