//! The compacted topic that stores a processor's state: creating and checking it, and restoring partitions from it.
//!
//! Partition N holds the state of the input's partition N. Each transaction also writes a [`Checkpoint`] there. The group's committed
//! offset alone would not do: it can expire or be reset while the state remains, and records would then be applied twice.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use serde_json::{Value, json};

use super::state::{CHECKPOINT_KEY, State};
use crate::admin::{NewTopic, Resource};
use crate::client::Client;
use crate::committed;
use crate::consumer::{ConsumerRecord, StartAt};
use crate::error::Error;
use crate::metadata::Topic;
use crate::offsets::{Position, TopicPartition};

/// Compaction skips the active segment, which a restoration has to read in full.
const SEGMENT_BYTES: usize = 64 << 20;
const TO_ACCEPT: &str =
    "To continue with this state anyway, write a tombstone for the key __ottla.checkpoint to that partition";

/// Which input a partition's state belongs to.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Checkpoint {
    pub topic_id: Uuid,
    /// The offset after the last record that was handled.
    pub offset: i64,
    /// The number of keys, which shows whether the changelog has lost records.
    pub keys: usize,
}

impl Checkpoint {
    pub fn encode(self, group: &str) -> String {
        json!({"group": group, "topic_id": self.topic_id.to_string(), "offset": self.offset, "keys": self.keys}).to_string()
    }

    /// Also returns the group that has written it.
    fn decode(value: &[u8]) -> Option<(Checkpoint, String)> {
        let fields: Value = serde_json::from_slice(value).ok()?;
        let checkpoint = Checkpoint {
            topic_id: Uuid::parse(fields["topic_id"].as_str()?)?,
            offset: fields["offset"].as_i64()?,
            keys: fields["keys"].as_u64()?.try_into().ok()?,
        };
        Some((checkpoint, fields["group"].as_str()?.to_owned()))
    }
}

pub(super) struct Restored {
    pub partition: i32,
    pub state: State,
    /// The input's id.
    pub topic_id: Uuid,
    /// The state includes the records before this offset.
    pub offset: i64,
    /// Where reading continues; `None` for a new group.
    pub position: Option<i64>,
}

/// What a partition of the changelog says about its state.
#[derive(Clone, Copy)]
enum Found {
    /// It is new, or an operator has deleted its checkpoint.
    Nothing,
    /// It has no checkpoint, and its first records are gone.
    Truncated,
    /// The last one, and the number of keys before it.
    Checkpoint(Checkpoint, usize),
}

pub(super) struct Changelog {
    pub client: Client,
    pub group: Str,
    pub input: Str,
    pub topic: String,
    /// The limit for the state of all assigned partitions.
    pub state_bytes: usize,
    /// The id that the topic had at the first restoration.
    pub id: OnceLock<Uuid>,
}

impl Changelog {
    /// Restores the state of these input partitions. `used_bytes` is the size of those that the processor has already.
    pub async fn restore(
        &self,
        places: &[TopicPartition],
        mut used_bytes: usize,
    ) -> Result<Vec<Restored>, Error> {
        // The member has waited until those of the new partitions are stable.
        let committed = committed::fetch(&self.client, &self.group, false).await?;
        let input = self.client.refresh_topic(&self.input).await?;
        self.prepare(&input, committed.keys().any(|place| place.topic == self.input)).await?;

        let own = |partition| TopicPartition::new(&self.topic, partition);
        let mut consumer = self.client.consumer().start_at(StartAt::Nowhere).start()?;
        consumer.assign(places.iter().map(|place| (own(place.partition), Position::Beginning))).await?;
        let begin = |place: &TopicPartition| {
            let is_truncated = consumer.position(&own(place.partition)) > Some(0);
            (
                place.partition,
                (State::default(), if is_truncated { Found::Truncated } else { Found::Nothing }),
            )
        };
        let mut partitions: BTreeMap<_, _> = places.iter().map(begin).collect();
        let apply = |record: ConsumerRecord| {
            let (state, found) = partitions.get_mut(&record.partition()).expect("an assigned partition");
            let unusable = || {
                self.error(format!(
                    "offset {} of partition {} was not written by a processor",
                    record.offset(),
                    record.partition()
                ))
            };
            match (record.key().ok_or_else(unusable)?, record.value()) {
                (CHECKPOINT_KEY, None) => *found = Found::Nothing,
                (CHECKPOINT_KEY, Some(value)) => {
                    let (checkpoint, group) = Checkpoint::decode(value).ok_or_else(unusable)?;
                    if group != self.group.as_str() {
                        return Err(self.error(format!(
                            "it holds the state of group {group:?}: choose another changelog_topic"
                        )));
                    }
                    *found = Found::Checkpoint(checkpoint, state.entries().len());
                }
                (key, value) => {
                    used_bytes -= state.bytes();
                    state.restore(key, value);
                    used_bytes += state.bytes();
                }
            }
            self.check_size(used_bytes)
        };
        consumer.read_to_end(apply).await?;

        let restored = |(partition, (state, found)): (i32, (State, Found))| {
            let place = TopicPartition { topic: self.input.clone(), partition };
            let committed = committed.get(&place).map(|it| it.offset);
            let offset = start(found, input.id, committed)
                .map_err(|problem| self.error(format!("partition {partition} {problem}")))?;
            if offset > committed.unwrap_or(0) {
                tracing::warn!(
                    %place,
                    offset,
                    "the group's committed offset is missing or behind the state; continuing at the state's offset. To process the input again, delete the group and the changelog"
                );
            }
            let position = committed.max((offset > 0).then_some(offset));
            Ok(Restored { partition, state, topic_id: input.id, offset, position })
        };
        partitions.into_iter().map(restored).collect()
    }

    pub fn check_size(&self, used_bytes: usize) -> Result<(), Error> {
        if used_bytes <= self.state_bytes {
            return Ok(());
        }
        Err(self.error(format!(
            "the state of the assigned partitions exceeds {} bytes: raise state_bytes, or run more instances",
            self.state_bytes
        )))
    }

    /// Checks in the cached metadata that the topic has not been replaced. The producer creates it again if the brokers allow that.
    pub fn check_id(&self) -> Result<(), Error> {
        match self.client.cluster().topic(&self.topic, Duration::MAX) {
            Some(topic) if topic.id != *self.id.get_or_init(|| topic.id) => Err(self.error(format!(
                "the topic was deleted while the processor was running, so the state is lost. To process the input again, delete group {} \
                 and the new topic of that name",
                self.group
            ))),
            Some(_) | None => Ok(()),
        }
    }

    /// The error for a record that the state already includes.
    pub fn repeated(&self, record: &ConsumerRecord, offset: i64) -> Error {
        self.error(format!(
            "partition {} includes the input up to offset {offset}, but topic {} continues at {}, so it was truncated or created again. \
             {TO_ACCEPT}, and set the group's offset",
            record.partition(),
            self.input,
            record.offset()
        ))
    }

    fn error(&self, problem: String) -> Error {
        Error::State { changelog: self.topic.clone(), problem }
    }

    /// Creates the topic for a new group, and checks that it can hold the state.
    async fn prepare(&self, input: &Topic, has_offsets: bool) -> Result<(), Error> {
        let (admin, count) = (self.client.admin(), input.partitions_count());
        let is_missing = |error: &Error| error.code() == Some(ErrorCode::UnknownTopicOrPartition);
        if !has_offsets && admin.describe_topic(&self.topic).await.is_err_and(|error| is_missing(&error)) {
            let replicas = input.partitions.first().map_or(0, |partition| partition.replicas.len());
            let new = NewTopic::new(&self.topic)
                .partitions(count)
                .replication_factor(replicas.try_into().unwrap_or(i16::MAX))
                .config("cleanup.policy", "compact")
                .config("segment.bytes", SEGMENT_BYTES.to_string());
            match admin.create_topic(&new).await {
                Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
        let own_count = match self.client.refresh_topic(&self.topic).await {
            Err(error) if has_offsets && is_missing(&error) => {
                return Err(self.error(format!(
                    "the topic does not exist, although group {} has committed offsets. To process the input again, delete the group. To \
                     continue with an empty state, create the topic with cleanup.policy=compact and as many partitions as topic {}",
                    self.group, self.input
                )));
            }
            topic => topic?.partitions_count(),
        };
        self.check_id()?;
        if own_count != count {
            return Err(self.error(format!(
                "its number of partitions is {own_count}, but that of topic {} is {count}, so keys would not find their state. To process \
                 the input again, use a new group. If no key has changed its partition, make the numbers equal",
                self.input
            )));
        }
        let settings = match admin.describe_configs(&Resource::Topic(self.topic.clone())).await {
            // The checkpoints still reveal a loss.
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Vec::new(),
            settings => settings?,
        };
        match settings.iter().find(|it| it.key == "cleanup.policy").and_then(|it| it.value.as_deref()) {
            Some(policy) if policy.contains("delete") => Err(self.error(format!(
                "its cleanup.policy is {policy}, so retention would delete the state: set it to compact"
            ))),
            _ => Ok(()),
        }
    }
}

/// The offset before which a restored state includes the input, or why it cannot be used.
fn start(found: Found, topic_id: Uuid, committed: Option<i64>) -> Result<i64, String> {
    match found {
        Found::Truncated if committed > Some(0) => Err(format!("has lost its records. {TO_ACCEPT}")),
        Found::Nothing | Found::Truncated => Ok(0),
        Found::Checkpoint(checkpoint, keys) if checkpoint.keys != keys => Err(format!(
            "should have {} keys, but has {keys}: records were deleted, or another program has written to it. {TO_ACCEPT}",
            checkpoint.keys
        )),
        Found::Checkpoint(checkpoint, _) if checkpoint.topic_id == topic_id => Ok(checkpoint.offset),
        // A copy of the cluster has other ids, but keeps the committed offsets.
        Found::Checkpoint(checkpoint, _) if committed >= Some(checkpoint.offset) => Ok(0),
        Found::Checkpoint(checkpoint, _) => Err(format!(
            "includes an earlier input topic of the same name, or that of another cluster, up to offset {}. To start with an empty \
             state, delete the group and the changelog. {TO_ACCEPT}, and set the group's offset",
            checkpoint.offset
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_decides_where_the_input_continues() {
        let (id, other) = (Uuid([1; 16]), Uuid([2; 16]));
        let (checkpoint, _) =
            Checkpoint::decode(Checkpoint { topic_id: id, offset: 9, keys: 2 }.encode("g").as_bytes())
                .unwrap();
        let whole = Found::Checkpoint(checkpoint, 2);
        assert_eq!(start(whole, id, None), Ok(9));
        assert_eq!(start(whole, other, Some(9)), Ok(0));
        assert_eq!(start(Found::Nothing, id, Some(3)), Ok(0));
        let refusal = |found, id, committed| start(found, id, committed).unwrap_err();
        assert!(
            refusal(Found::Checkpoint(checkpoint, 1), id, Some(9))
                .starts_with("should have 2 keys, but has 1")
        );
        assert!(refusal(Found::Truncated, id, Some(9)).starts_with("has lost its records"));
        for committed in [None, Some(0)] {
            assert!(refusal(whole, other, committed).starts_with("includes an earlier input topic"));
        }
    }
}
