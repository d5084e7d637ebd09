//! A group member that uses librdkafka, on a thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rdkafka::TopicPartitionList;
use rdkafka::client::ClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;

use super::member::{EventKind, EventLog, Settings};
use crate::rd;

/// Maximum number of records between two commits.
const POLLS_MAX: usize = 100;

pub struct LoggingContext {
    event_log: EventLog,
    /// Set before the consumer is dropped. Dropping it polls the remaining records without returning them, so they must
    /// not be committed.
    closing: AtomicBool,
}

impl ClientContext for LoggingContext {}

impl ConsumerContext for LoggingContext {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        match rebalance {
            Rebalance::Assign(list) => self.event_log.write(EventKind::Assigned(partitions(list))),
            Rebalance::Revoke(list) if consumer.assignment_lost() => {
                self.event_log.write(EventKind::Lost(partitions(list)));
            }
            Rebalance::Revoke(list) => {
                if !self.closing.load(Ordering::Relaxed) {
                    commit(consumer, &self.event_log);
                }
                self.event_log.write(EventKind::Revoked(partitions(list)));
            }
            Rebalance::Error(error) => self.event_log.write(EventKind::Failed(error.to_string())),
        }
    }
}

fn partitions(list: &TopicPartitionList) -> Vec<i32> {
    let mut partitions: Vec<i32> = list.elements().iter().map(|element| element.partition()).collect();
    partitions.sort_unstable();
    partitions
}

/// A consumer that has subscribed to the topic.
pub fn consumer(bootstrap: &str, settings: &Settings, event_log: EventLog) -> BaseConsumer<LoggingContext> {
    let session_ms = settings.session_ms.to_string();
    let mut config = rd::config_at(
        bootstrap,
        &[
            ("group.id", &settings.group),
            ("partition.assignment.strategy", &settings.strategy),
            ("session.timeout.ms", &session_ms),
            ("heartbeat.interval.ms", "300"),
            ("enable.auto.commit", "false"),
            ("auto.offset.reset", "earliest"),
            ("fetch.wait.max.ms", "100"),
            ("reconnect.backoff.max.ms", "200"),
            ("topic.metadata.refresh.interval.ms", "1000"),
        ],
    );
    if let Some(instance) = &settings.instance {
        config.set("group.instance.id", instance);
    }
    let consumer: BaseConsumer<LoggingContext> = config
        .create_with_context(LoggingContext { event_log, closing: AtomicBool::new(false) })
        .expect("settings that librdkafka knows");
    consumer.subscribe(&[&settings.topic]).expect("a subscription");
    consumer
}

/// Consumes and commits until told to stop, then leaves the group.
pub fn run(consumer: BaseConsumer<LoggingContext>, stop: &AtomicBool, event_log: &EventLog) {
    while !stop.load(Ordering::Relaxed) {
        let mut spans: Vec<(i32, i64, i64)> = Vec::new();
        let mut wait = Duration::from_millis(50);
        for _ in 0..POLLS_MAX {
            match consumer.poll(wait) {
                None => break,
                Some(Ok(message)) => match spans.last_mut() {
                    Some(span) if span.0 == message.partition() && span.2 + 1 == message.offset() => {
                        span.2 += 1
                    }
                    _ => spans.push((message.partition(), message.offset(), message.offset())),
                },
                Some(Err(error)) if consumer.client().fatal_error().is_some() => {
                    return event_log.write(EventKind::Failed(error.to_string()));
                }
                // librdkafka recovers from all other errors by itself, in particular from a missing broker.
                Some(Err(_)) => {}
            }
            wait = Duration::ZERO;
        }
        if !spans.is_empty() {
            event_log.write(EventKind::Got(spans));
            commit(&consumer, event_log);
        }
    }
    consumer.context().closing.store(true, Ordering::Relaxed);
}

/// Commits the positions. This may fail during a rebalance or while the coordinator fails. Then the next commit
/// includes them, or the next owner reads those records again. The members of other clients ignore the same errors
/// (`member.py`).
fn commit(consumer: &BaseConsumer<LoggingContext>, event_log: &EventLog) {
    match consumer.commit_consumer_state(CommitMode::Sync) {
        Ok(()) => event_log.write(EventKind::Committed),
        Err(KafkaError::ConsumerCommit(
            RDKafkaErrorCode::NoOffset
            | RDKafkaErrorCode::IllegalGeneration
            | RDKafkaErrorCode::RebalanceInProgress
            | RDKafkaErrorCode::UnknownMemberId
            | RDKafkaErrorCode::FencedInstanceId
            | RDKafkaErrorCode::Fatal
            | RDKafkaErrorCode::WaitingForCoordinator
            | RDKafkaErrorCode::NotCoordinator
            | RDKafkaErrorCode::CoordinatorNotAvailable
            | RDKafkaErrorCode::CoordinatorLoadInProgress
            | RDKafkaErrorCode::RequestTimedOut
            | RDKafkaErrorCode::BrokerTransportFailure
            | RDKafkaErrorCode::OperationTimedOut,
        )) => {}
        Err(error) => event_log.write(EventKind::Failed(error.to_string())),
    }
}
