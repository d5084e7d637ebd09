//! Topics and their partitions, and to which partition a record goes.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::super::options::Spread;
use super::PartitionQueue;
use crate::error::Error;
use crate::metadata::Topic;

/// The topics by name.
#[derive(Default)]
pub(super) struct Topics {
    list: Vec<TopicPartitions>,
    /// Indexes in `list`.
    by_name: HashMap<Str, usize>,
    /// Index of the topic that was looked up last, which is most often that of the next record.
    last: usize,
}

impl Topics {
    pub fn names(&self) -> Vec<Str> {
        self.by_name.keys().cloned().collect()
    }

    pub fn find(&mut self, name: &str) -> Option<&mut TopicPartitions> {
        if self.list.get(self.last).is_none_or(|last| last.name.as_bytes() != name.as_bytes()) {
            self.last = *self.by_name.get(name)?;
        }
        Some(&mut self.list[self.last])
    }

    pub fn find_or_add(&mut self, name: &Str) -> &mut TopicPartitions {
        let place = *self.by_name.entry(name.clone()).or_insert_with(|| {
            self.list.push(TopicPartitions::new(name.clone()));
            self.list.len() - 1
        });
        &mut self.list[place]
    }

    /// Removes a topic, and returns the queue indexes of its partitions.
    pub fn remove(&mut self, name: &str) -> Vec<usize> {
        let Some(place) = self.by_name.remove(name) else { return Vec::new() };
        let gone = self.list.swap_remove(place);
        if let Some(moved) = self.list.get(place) {
            self.by_name.insert(moved.name.clone(), place);
        }
        gone.by_index
    }
}

pub(super) struct TopicPartitions {
    name: Str,
    id: Uuid,
    /// Queue indexes of all partitions that the topic has ever had.
    pub by_index: Vec<usize>,
    /// The current number of partitions.
    count: usize,
    /// The partition that records without a key go to now.
    turn: usize,
}

impl TopicPartitions {
    /// Starts at a random partition, so that many producers of few records do not all write to the first one.
    fn new(name: Str) -> TopicPartitions {
        let anywhere = RandomState::new().hash_one(0u8) % (1 << 16);
        TopicPartitions {
            name,
            id: Uuid::ZERO,
            by_index: Vec::new(),
            count: 0,
            turn: usize::try_from(anywhere).expect("below 2^16"),
        }
    }

    /// Advances to the next partition that has a leader, or to the next one if none has.
    pub fn advance(&mut self, partitions: &[PartitionQueue]) {
        let count = self.count;
        let is_led = |step: &usize| partitions[self.by_index[(self.turn + step) % count]].leader.is_some();
        self.turn = (self.turn + (1..=count).find(is_led).unwrap_or(1)) % count;
    }

    /// Whether any partition has a leader.
    pub fn has_leader(&self, partitions: &[PartitionQueue]) -> bool {
        self.by_index[..self.count].iter().any(|slot| partitions[*slot].leader.is_some())
    }

    pub fn count(&self) -> i32 {
        i32::try_from(self.count).expect("a count of the wire")
    }

    /// The queue index of a partition, or of the one whose turn it is.
    pub fn choose(
        &mut self,
        partition: Option<i32>,
        spread: Spread,
        partitions: &[PartitionQueue],
    ) -> Result<usize, Error> {
        let count = self.count;
        let index = match partition {
            Some(index) => index,
            None => {
                if spread == Spread::RecordByRecord {
                    self.advance(partitions);
                }
                i32::try_from(self.turn % count).expect("below a count of the wire")
            }
        };
        let slot = usize::try_from(index).ok().and_then(|index| self.by_index[..count].get(index));
        slot.copied().ok_or_else(|| Error::NoSuchPartition {
            topic: self.name.to_string(),
            partition: index,
            count: self.count(),
        })
    }

    /// Updates the number of partitions, and returns the queue indexes of those that no longer exist.
    pub fn recount(&mut self, topic: &Topic) -> &[usize] {
        let count = topic.partitions.len().min(self.by_index.len());
        // The number decreases only if this is another topic of the same name. Otherwise the metadata comes from a
        // broker that lags behind.
        self.count = if topic.id == self.id || count == 0 { count.max(self.count) } else { count };
        self.id = topic.id;
        &self.by_index[self.count..]
    }
}
