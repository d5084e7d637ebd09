//! A group whose members read while brokers fail. Its committed offsets must not be lost, whichever broker coordinates
//! it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ottla_integration_tests::{repeat_until, wait_until};
use ottla_test_support::TimedOut;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};

const WAIT: Duration = Duration::from_secs(60);

/// A member of the group `readers`, with its committed offsets (the next offset by partition).
pub struct Member {
    consumer: BaseConsumer,
    topic: String,
    committed: BTreeMap<i32, i64>,
}

impl Member {
    pub fn join(bootstrap: &str, topic: &str) -> Member {
        Member::join_with(bootstrap, topic, ("session.timeout.ms", "6000"))
    }

    /// Leaves the group, and returns the offsets that it has committed.
    pub fn leave(self) -> BTreeMap<i32, i64> {
        self.committed
    }

    /// Joins with the consumer protocol, and checks that each partition continues at exactly these offsets.
    pub fn resume(bootstrap: &str, topic: &str, committed: BTreeMap<i32, i64>) -> Member {
        let member = Member::join_with(bootstrap, topic, ("group.protocol", "consumer"));
        let mut first = BTreeMap::new();
        repeat_until(WAIT, "a record of each partition", || {
            while let Some(Ok(message)) = member.consumer.poll(Duration::ZERO) {
                first.entry(message.partition()).or_insert(message.offset());
            }
            (first.len() == committed.len()).then_some(())
        });
        assert_eq!(first, committed);
        Member { committed, ..member }
    }

    fn join_with(bootstrap: &str, topic: &str, (key, value): (&str, &str)) -> Member {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("group.id", "readers")
            .set("auto.offset.reset", "earliest")
            .set("enable.auto.commit", "false")
            .set(key, value)
            .set("reconnect.backoff.max.ms", "500")
            .create()
            .expect("settings that librdkafka knows");
        consumer.subscribe(&[topic]).expect("a subscription");
        Member { consumer, topic: topic.to_owned(), committed: BTreeMap::new() }
    }

    /// Reads until it has committed new records of all `partitions`. No record must be read that was committed before.
    pub fn read_and_commit(&mut self, partitions: i32) {
        let deadline = Instant::now() + WAIT;
        let mut next = BTreeMap::new();
        let before = self.committed.clone();
        loop {
            TimedOut::check(deadline, format_args!("no commit was taken; read up to {next:?}"));
            if let Some(Ok(message)) = self.consumer.poll(Duration::from_millis(100)) {
                let (partition, offset) = (message.partition(), message.offset());
                let from = before.get(&partition).copied().unwrap_or(0);
                assert!(offset >= from, "{partition}: {offset} again, {from} is committed");
                next.insert(partition, offset + 1);
            }
            if next.len() == usize::try_from(partitions).expect("few") && self.commit(&next) {
                self.committed = next;
                return;
            }
        }
    }

    fn commit(&self, next: &BTreeMap<i32, i64>) -> bool {
        let mut offsets = TopicPartitionList::new();
        for (partition, offset) in next {
            let offset = Offset::Offset(*offset);
            offsets.add_partition_offset(&self.topic, *partition, offset).expect("a valid offset");
        }
        self.consumer.commit(&offsets, CommitMode::Sync).is_ok()
    }

    /// Checks that the committed offsets of the group are those that were acknowledged to this member.
    pub fn check(&self) {
        let mut asked = TopicPartitionList::new();
        for partition in self.committed.keys() {
            asked.add_partition(&self.topic, *partition);
        }
        // The group may just have returned to its preferred broker, and librdkafka leaves it to its caller to ask there.
        let known = wait_until(WAIT, "the group's coordinator", || {
            match self.consumer.committed_offsets(asked.clone(), WAIT) {
                Err(KafkaError::MetadataFetch(RDKafkaErrorCode::NotCoordinator)) => None,
                answer => Some(answer.expect("the committed offsets")),
            }
        });
        for element in known.elements() {
            element.error().expect("an answer for each partition");
            let (partition, offset) = (element.partition(), element.offset());
            let committed = Offset::Offset(self.committed[&partition]);
            assert_eq!(offset, committed, "partition {partition}");
        }
    }
}
