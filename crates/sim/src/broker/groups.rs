//! The group coordinator of a broker: the state machine of `ottla_groups` on the shards of the offsets topic.

use std::sync::Arc;

use ottla_cluster::image::MetadataImage;
use ottla_groups::{Bounded, GroupConfig, GroupShard, Reply, TypeConfig};
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use ottla_protocol::ids::{LeaderEpoch, Uuid};

use super::Process;
use super::shard::{Comparison, Hosted};
use crate::env::Env;
use crate::history::History;
use crate::message::{ClientAnswer, Failure};

pub(crate) const CONSUMER_SESSION_MS: i32 = 3000;

impl Hosted for GroupShard {
    const LOADS: &'static str = "group loads";
    const COMPARE: Option<Comparison<Self>> = Some(History::compare_groups);

    fn initial(_: LeaderEpoch) -> Self {
        let fixed = |ms| Bounded { default: ms, min: ms, max: ms };
        let defaults = GroupConfig::default();
        Self::new(GroupConfig {
            consumer: TypeConfig {
                session_timeout_ms: fixed(CONSUMER_SESSION_MS),
                assignment_interval_ms: fixed(200),
                ..defaults.consumer
            },
            initial_rebalance_delay_ms: 200,
            session_timeout_ms_min: 1000,
            ..defaults
        })
    }

    fn see(&mut self, image: &Arc<MetadataImage>) {
        self.set_image(image.clone());
    }

    fn answer(env: &mut Env, reply: Reply) -> ClientAnswer {
        env.trace.count(match reply {
            Reply::EndTransaction(outcome) => return ClientAnswer::Written(outcome),
            Reply::Join(_) => "joins",
            Reply::Sync(_) => "syncs of groups",
            Reply::Commit(_) => "commits",
            _ => "other group answers",
        });
        ClientAnswer::Group(Box::new(reply))
    }
}

impl Process {
    /// The stable offset of a group for a partition of the topic under test.
    pub(super) fn handle_offset_request(
        &mut self,
        env: &mut Env,
        group: &'static str,
        of: i32,
    ) -> Result<i64, Failure> {
        let (_, shards) = self.shards(env);
        let machine = shards.groups.read().ok_or(Failure::Retry)?;
        let asked = OffsetFetchRequestGroup {
            group_id: group.into(),
            topics: Some(vec![OffsetFetchRequestTopics {
                name: crate::TOPIC.into(),
                partition_indexes: vec![of],
                ..OffsetFetchRequestTopics::default()
            }]),
            ..OffsetFetchRequestGroup::default()
        };
        let fetched = machine.fetch_offsets(&asked, |_| Uuid::ZERO, true);
        let found = &fetched.topics[0].partitions[0];
        if found.error_code == 0 { Ok(found.committed_offset) } else { Err(Failure::Retry) }
    }
}
