//! A shard with the streams group `app`, and the log and the metadata around it.

mod assignor;
mod notation;
mod random;
mod scripts;
mod topologies;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_cluster::image::{MetadataDelta, MetadataImage, MetadataRecord, Resource};
use ottla_protocol::generated::records::{ConfigRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};
use ottla_protocol::generated::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::ids::Uuid;

use crate::{
    Action, Client, GroupConfig, GroupShard, Machine, Now, Reply, Request, RequestId, StateRecord,
    StoreError, StoreId,
};

const GROUP: &str = "app";

struct Fixture {
    shard: GroupShard,
    image: MetadataImage,
    mono_ms: i64,
    /// Numbers requests and topics.
    counter: u64,
    log: Vec<StateRecord>,
    in_flight: VecDeque<(StoreId, Vec<StateRecord>)>,
    replies: Vec<(RequestId, Reply)>,
}

impl Fixture {
    fn new() -> Self {
        let (shard, image) = (GroupShard::new(GroupConfig::default()), MetadataImage::default());
        Self {
            shard,
            image,
            mono_ms: 0,
            counter: 0,
            log: Vec::new(),
            in_flight: VecDeque::new(),
            replies: Vec::new(),
        }
    }

    fn now(&self) -> Now {
        Now { mono_ms: self.mono_ms, wall_ms: 1_000_000 + self.mono_ms }
    }

    fn apply(&mut self, record: impl Into<MetadataRecord>) {
        self.image.apply(&record.into(), &mut MetadataDelta::default()).unwrap();
        self.image.set_index(self.image.index() + 1);
        self.shard.set_image(Arc::new(self.image.clone()));
    }

    /// Creates these topics anew; those without partitions are deleted.
    fn set_topics(&mut self, text: &str) {
        for (name, count) in notation::topics(text) {
            if let Some(topic_id) = self.image.topic_by_name(&name).map(|topic| topic.id) {
                self.apply(RemoveTopicRecord { topic_id, ..Default::default() });
            }
            self.counter += 1;
            let topic_id = Uuid(u128::from(self.counter).to_le_bytes());
            if count > 0 {
                self.apply(TopicRecord { name, topic_id, ..Default::default() });
            }
            for partition_id in 0..count {
                let (replicas, isr) = (vec![1], vec![1]);
                self.apply(PartitionRecord {
                    topic_id,
                    partition_id,
                    replicas,
                    isr,
                    leader: 1,
                    ..Default::default()
                });
            }
        }
    }

    fn configure(&mut self, name: &str, value: &str) {
        let (resource_type, group) = Resource::Group(GROUP.to_owned()).to_wire();
        let (name, value) = (format!("streams.{name}").into(), Some(value.into()));
        self.apply(ConfigRecord {
            resource_type,
            resource_name: group.into(),
            name,
            value,
            ..Default::default()
        });
    }

    fn send(&mut self, request: Request) -> RequestId {
        self.counter += 1;
        let id = RequestId(self.counter);
        let actions = self.shard.handle(self.now(), id, &Client::default(), request);
        self.take(actions);
        id
    }

    fn take(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Reply { request_id, reply } => self.replies.push((request_id, reply)),
                Action::Store { id, records } => self.in_flight.push_back((id, records)),
                Action::Tell(_) => {}
                other => panic!("{other:?} without a transaction"),
            }
        }
    }

    /// Ends the oldest write; false if there is none.
    fn finish(&mut self, outcome: Result<(), StoreError>) -> bool {
        let Some((id, records)) = self.in_flight.pop_front() else { return false };
        if outcome.is_ok() {
            self.log.extend(records);
        }
        let actions = self.shard.handle_stored(self.now(), id, outcome);
        self.take(actions);
        true
    }

    fn advance(&mut self, until_ms: i64) {
        while let Some(at_ms) = self.shard.next_deadline_ms().filter(|at_ms| *at_ms <= until_ms) {
            self.mono_ms = at_ms.max(self.mono_ms);
            let actions = self.shard.tick(self.now());
            self.take(actions);
        }
        self.mono_ms = until_ms;
    }

    fn compact(&mut self) {
        let last: BTreeMap<_, _> = self.log.iter().map(|record| record.key.clone()).zip(0..).collect();
        let log = std::mem::take(&mut self.log).into_iter().zip(0..);
        self.log =
            log.filter(|(r, index)| r.value.is_some() && last[&r.key] == *index).map(|(r, _)| r).collect();
    }

    /// Another coordinator takes over. Unfinished writes are lost.
    fn restart(&mut self) {
        self.in_flight.clear();
        self.shard = GroupShard::new(GroupConfig::default());
        for record in &self.log {
            self.shard.replay(&record.key, record.value.as_deref(), None).unwrap();
        }
        self.shard.set_image(Arc::new(self.image.clone()));
        let actions = self.shard.loaded(self.now());
        self.take(actions);
    }
}

/// A heartbeat that says nothing else.
fn heartbeat(member_id: &str, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        member_epoch,
        ..Default::default()
    }
}

fn join(member_id: &str, process_id: &str, topology: &str) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        process_id: Some(process_id.into()),
        rebalance_timeout_ms: 30_000,
        topology: Some(notation::topology(topology)),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..heartbeat(member_id, 0)
    }
}
