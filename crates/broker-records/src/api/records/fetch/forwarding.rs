//! An entry of the relay asks the leaders for what it cannot serve as a follower, such as an offset beyond its high watermark. An error
//! would only send the client back here.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Records;
use tokio::time::{Instant, timeout_at};

use super::pass::{Part, Pass};
use super::{Fetch, READ_COMMITTED};

/// How long a leader waits for records. The other partitions of the response wait meanwhile.
const WAIT_MS_MAX: i32 = 100;
/// How long they wait for all leaders together.
const ANSWER_MAX: Duration = Duration::from_secs(1);

impl Fetch {
    /// Replaces the refusals in `pass` by the leaders' results. A refusal stays if its leader cannot be reached.
    pub(super) async fn forward(&mut self, pass: &mut Pass) {
        let mut by_leader = BTreeMap::<BrokerId, Vec<&mut Part>>::new();
        for part in &mut pass.parts {
            if let (Err(ErrorCode::NotLeaderOrFollower | ErrorCode::OffsetNotAvailable), Ok(replica)) =
                (&part.read, &part.due.replica)
                && let Some(leader) = replica.forwards_to()
            {
                by_leader.entry(leader).or_default().push(part);
            }
        }
        let deadline = Instant::now() + ANSWER_MAX;
        for (leader, mut parts) in by_leader {
            let bytes_left =
                if pass.is_withheld { 0 } else { self.max_bytes.saturating_sub(pass.summary.bytes) };
            let request = FetchRequest {
                max_wait_ms: if pass.summary.bytes == 0 { WAIT_MS_MAX } else { 0 },
                min_bytes: 1,
                max_bytes: bytes_left.try_into().unwrap_or(i32::MAX),
                isolation_level: if self.is_read_committed { READ_COMMITTED } else { 0 },
                topics: parts.iter().filter_map(|part| wanted(part)).collect(),
                ..Default::default()
            };
            let (link, api) = ((&self.call.connection, leader), (ApiKey::Fetch, self.call.version));
            let answer = self.call.state.relay.links.ask(link, api, async { request });
            let Ok(Ok(FetchResponse { responses, .. })) = timeout_at(deadline, answer).await else {
                continue;
            };
            for topic in responses {
                for mut data in topic.partitions {
                    let is_it = |part: &&mut &mut Part| {
                        part.due.replica.as_ref().map(|replica| replica.key()).is_ok_and(|key| {
                            key.index == data.partition_index
                                && (key.topic_id == topic.topic_id || *key.topic == *topic.topic)
                        })
                    };
                    let Some(part) = parts.iter_mut().find(is_it) else { continue };
                    // A leader returns a first batch of any size, but this response may have had its first one.
                    let size_bytes = data.records.size_bytes();
                    if pass.is_withheld
                        || pass.summary.bytes > 0 && pass.summary.bytes + size_bytes > self.max_bytes
                    {
                        data = PartitionData { records: Records::Spliced(0), ..data };
                    }
                    pass.summary.bytes += data.records.size_bytes();
                    part.forwarded = Some(Box::new(data));
                }
            }
        }
    }
}

fn wanted(part: &Part) -> Option<FetchTopic> {
    let (key, position) = (part.due.replica.as_ref().ok()?.key(), part.due.position);
    let partition = FetchPartition {
        partition: key.index,
        current_leader_epoch: position.epoch.0,
        fetch_offset: position.offset.0,
        last_fetched_epoch: position.last_epoch.0,
        partition_max_bytes: position.max_bytes.try_into().unwrap_or(i32::MAX),
        ..Default::default()
    };
    let topic = (*key.topic).into();
    Some(FetchTopic { topic, topic_id: key.topic_id, partitions: vec![partition], ..Default::default() })
}
