//! The bounds of partitions, whichever broker leads them: for the lag of share groups, for claims of protected topics, and for the expiry
//! of offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_replicas::partitions::Partitions;
use ottla_broker_replicas::partitions::reading::LogReader;
use ottla_groups::LogBounds;
use ottla_protocol::generated::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::{BrokerId, LeaderEpoch};
use ottla_protocol::wire::Str;

use crate::peers::{Item, Peers, Queues};

/// The timestamp that asks ListOffsets for the high watermark.
const LATEST: i64 = -1;
/// The timestamp that asks for the log start offset. That of a tiered partition includes the bucket.
const EARLIEST: i64 = -2;

/// Offsets by topic and partition; `None` where this broker may not describe the topic.
type Offsets = BTreeMap<(Str, i32), Option<i64>>;

pub struct HighWatermarks {
    partitions: Arc<Partitions>,
    queues: Queues<ListOffsetsRequest>,
}

impl HighWatermarks {
    pub fn new(partitions: Arc<Partitions>, peers: Arc<Peers>) -> Self {
        Self { partitions, queues: Queues::new(peers) }
    }

    /// Those of these distinct partitions whose leaders answer.
    pub async fn of(&self, wanted: Vec<(Str, i32)>) -> BTreeMap<(Str, i32), i64> {
        self.answers(wanted)
            .await
            .into_iter()
            .filter_map(|(partition, end)| Some((partition, end?)))
            .collect()
    }

    /// As [`Self::of`], and with the partitions for which this broker is not authorized.
    pub async fn answers(&self, wanted: Vec<(Str, i32)>) -> Offsets {
        self.ask(wanted, LATEST).await
    }

    /// The log start offsets and high watermarks of those partitions whose leaders answer.
    pub fn bounds(&self, wanted: &BTreeMap<Str, BTreeSet<i32>>) -> impl Future<Output = LogBounds> + use<> {
        let each = wanted.iter().flat_map(|(topic, all)| all.iter().map(|index| (topic.clone(), *index)));
        let wanted: Vec<_> = each.collect();
        let (starts, ends) = (self.ask(wanted.clone(), EARLIEST), self.ask(wanted, LATEST));
        async move {
            let (starts, ends, mut bounds) = (starts.await, ends.await, LogBounds::new());
            for (partition, start) in starts {
                if let Some((start, end)) = start.zip(ends.get(&partition).copied().flatten()) {
                    bounds.entry(partition.0).or_default().insert(partition.1, start..end);
                }
            }
            bounds
        }
    }

    /// Reads this broker's own partitions, and sends one request to each other leader, before it returns.
    fn ask(&self, wanted: Vec<(Str, i32)>, timestamp: i64) -> impl Future<Output = Offsets> + use<> {
        let (image, mut found) = (self.partitions.image(), Offsets::new());
        let mut by_leader = BTreeMap::<BrokerId, BTreeMap<Str, Vec<ListOffsetsPartition>>>::new();
        for (name, index) in wanted {
            let Some(leader) = image.topic_by_name(&name).and_then(|it| Some(it.partition(index)?.leader))
            else {
                continue;
            };
            if leader.0 == self.partitions.config.node_id {
                let partition = self.partitions.partition_by_name(&image, &name, index).ok();
                let source = LeaderEpoch::NONE.into();
                let bounds = partition.and_then(|it| {
                    LogReader { partition: &it, source, is_read_committed: false }.bounds(now_ms()).ok()
                });
                let settled = bounds.filter(|it| it.is_settled);
                let offset = settled.map(|it| if timestamp == EARLIEST { it.log_start } else { it.end });
                found.extend(offset.map(|offset| ((name, index), Some(offset.0))));
            } else if leader.0 >= 0 {
                let asked = ListOffsetsPartition { partition_index: index, timestamp, ..Default::default() };
                by_leader.entry(leader).or_default().entry(name).or_default().push(asked);
            }
        }
        let mut answers = Vec::new();
        for (leader, topics) in by_leader {
            let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic {
                name,
                partitions,
                ..Default::default()
            });
            let request =
                ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() };
            answers.push(self.queues.ask(leader, request));
        }
        async move {
            for answer in answers {
                found.extend(answer.await);
            }
            found
        }
    }
}

impl Item for ListOffsetsRequest {
    type Request = Self;
    type Response = ListOffsetsResponse;
    type Outcome = Offsets;
    const API: ApiKey = ApiKey::ListOffsets;
    const VERSION: i16 = 6;
    const PURPOSE: &'static str = "list-offsets";

    fn size_bytes(&self) -> usize {
        self.topics.iter().map(|topic| topic.name.len() + size_of_val(&*topic.partitions)).sum()
    }

    /// A partition that is named twice would be refused.
    fn shares_request_with(&self, _: &Self) -> bool {
        false
    }

    fn request(mut items: Vec<Self>) -> Self {
        items.remove(0)
    }

    fn outcomes(response: ListOffsetsResponse) -> Result<Vec<Offsets>, ErrorCode> {
        let offsets = response.topics.iter().flat_map(|topic| {
            let found = topic
                .partitions
                .iter()
                .filter(|it| [0, ErrorCode::TopicAuthorizationFailed.code()].contains(&it.error_code));
            found.map(|it| {
                ((topic.name.clone(), it.partition_index), (it.error_code == 0).then_some(it.offset))
            })
        });
        Ok(vec![offsets.collect()])
    }

    fn unanswered() -> Offsets {
        Offsets::new()
    }
}
