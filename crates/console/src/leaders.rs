//! Asks the leaders of many partitions for offsets. What cannot be found out soon is left out, so that one broker that is down does not
//! hold up a page.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_client_sdk::{Admin, Isolation, Position, Topic, TopicPartition};
use tokio::time::timeout;

/// How long a page waits for a part that it can do without.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);
/// Up to this number, topics are described one by one. For more, one list of all topics costs less.
const DESCRIBED_TOPICS_MAX: usize = 8;

pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;

/// Partitions by the broker that leads them.
#[derive(Default)]
pub(crate) struct Leaders(BTreeMap<i32, Vec<TopicPartition>>);

impl Leaders {
    /// Leaves out partitions that do not exist, have no leader, or that the visitor may not describe.
    pub async fn of(admin: &Admin, places: &BTreeSet<TopicPartition>) -> Leaders {
        let mut names: Vec<&str> = places.iter().map(|place| place.topic.as_str()).collect();
        names.dedup();
        let topics: Vec<Topic> = if names.len() > DESCRIBED_TOPICS_MAX {
            admin.list_topics().await.unwrap_or_default()
        } else {
            let described = join_all(names.iter().map(|name| admin.describe_topic(name))).await;
            described.into_iter().flatten().collect()
        };
        let mut leaders = Leaders::default();
        for topic in &topics {
            for partition in &topic.partitions {
                let place = TopicPartition { topic: topic.name.clone(), partition: partition.index };
                if let Some(leader) = partition.leader.filter(|_| places.contains(&place)) {
                    leaders.add(leader, place);
                }
            }
        }
        leaders
    }

    pub fn add(&mut self, leader: i32, place: TopicPartition) {
        self.0.entry(leader).or_default().push(place);
    }

    pub async fn offsets(&self, admin: &Admin, position: Position, isolation: Isolation) -> Offsets {
        let asked = self.0.values().map(|places| async move {
            let wanted: Vec<_> = places.iter().map(|place| (place.clone(), position)).collect();
            timeout(PATIENCE, admin.find_offsets(&wanted, isolation)).await.ok()?.ok()
        });
        let mut offsets = Offsets::new();
        for (place, found) in join_all(asked).await.into_iter().flatten().flatten() {
            offsets.insert(place, found.offset);
        }
        offsets
    }
}
