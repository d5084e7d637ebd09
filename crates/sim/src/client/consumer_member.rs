//! A member of a consumer group (KIP-848). It uses the partitions that heartbeats assign to it, is slow to revoke them, commits, and
//! sometimes leaves or stops responding.

use std::collections::BTreeSet;

use ottla_groups::{Reply, Request};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, RequestTopicPartitions,
};
use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::wire::Str;

use super::{NextAction, Workload, committer};
use crate::broker::CONSUMER_SESSION_MS;
use crate::env::Env;
use crate::history::History;
use crate::message::{ClientAnswer, ClientRequest, Tp};

pub(super) const GROUP: &str = "crew";
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// Longer than a run: a member that revokes too late loses its partitions before its session ends, and cannot know when.
const REBALANCE_TIMEOUT_MS: i32 = 100_000;
/// How long a member stops responding.
const SILENCE_US: u64 = 5_000_000;

pub(crate) struct ConsumerMember {
    tp: Tp,
    id: Str,
    epoch: i32,
    assigned: BTreeSet<Tp>,
    /// What is assigned, and what it has yet to revoke.
    owned: BTreeSet<Tp>,
    /// The coordinator's leader epoch and the time of its last request.
    asked: (LeaderEpoch, u64),
    served_us: u64,
}

impl ConsumerMember {
    pub(crate) fn new(tp: Tp, number: u64) -> Self {
        let (id, assigned, owned) = (format!("c{number}").into(), BTreeSet::new(), BTreeSet::new());
        Self { tp, id, epoch: JOIN_EPOCH, assigned, owned, asked: (LeaderEpoch::NONE, 0), served_us: 0 }
    }

    fn give_up_all(&mut self, epoch: i32) {
        self.assigned.clear();
        self.owned.clear();
        self.epoch = epoch;
    }

    fn heartbeat(&self, is_full: bool) -> Request {
        let owned = self.owned.iter().map(|(topic_id, number)| RequestTopicPartitions {
            topic_id: *topic_id,
            partitions: vec![*number],
            ..RequestTopicPartitions::default()
        });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if is_full { REBALANCE_TIMEOUT_MS } else { -1 },
            subscribed_topic_names: is_full.then(|| vec![crate::TOPIC.into()]),
            topic_partitions: Some(owned.collect()),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        Request::ConsumerHeartbeat { request, version: 1, new_member_id: Str::default(), matched: None }
    }

    fn heard(
        &mut self,
        env: &mut Env,
        history: &mut History,
        response: ConsumerGroupHeartbeatResponse,
    ) -> NextAction {
        match ErrorCode::from_code(response.error_code) {
            Some(ErrorCode::None) if self.epoch != LEAVE_EPOCH => {}
            Some(
                ErrorCode::None
                | ErrorCode::UnknownMemberId
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::GroupIdNotFound,
            ) => {
                self.give_up_all(JOIN_EPOCH);
                return NextAction::after(env.random.below(1_000_000));
            }
            _ => return NextAction::look_again(env),
        }
        (self.epoch, self.served_us) = (response.member_epoch, env.now_us);
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assigned =
                topics.flat_map(|it| it.partitions.iter().map(|number| (it.topic_id, *number))).collect();
            self.owned.extend(&self.assigned);
        }
        let until_us = self.asked.1 + u64::from(CONSUMER_SESSION_MS.unsigned_abs()) * 1000;
        history.own(env, &self.id, &self.owned, (self.tp, self.asked.0), until_us);
        let is_silent = !env.is_healed && env.random.one_in(60);
        NextAction::after(if is_silent { SILENCE_US } else { env.random.between(100_000, 500_000) })
    }
}

impl Workload for ConsumerMember {
    fn tp(&self) -> Tp {
        self.tp
    }

    fn request(&mut self, env: &mut Env, epoch: LeaderEpoch) -> ClientRequest {
        self.asked = (epoch, env.now_us);
        if self.epoch > JOIN_EPOCH && !env.is_healed && env.random.one_in(30) {
            self.give_up_all(LEAVE_EPOCH);
        } else if env.random.one_in(2) {
            self.owned.clone_from(&self.assigned);
        }
        let request = match self.owned.first() {
            Some((_, number)) if env.random.one_in(4) => {
                let request = committer::commit(GROUP, self.epoch, &self.id, *number, env.now_ms());
                Request::Commit { request, version: committer::VERSION }
            }
            _ => self.heartbeat(self.epoch == JOIN_EPOCH || env.random.one_in(8)),
        };
        ClientRequest::Group(Box::new(request))
    }

    fn sent(&mut self, history: &mut History) {
        history.revoke(&self.id, &self.owned);
    }

    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction {
        let ClientAnswer::Group(reply) = answer else { return NextAction::look_again(env) };
        let Reply::ConsumerHeartbeat(response) = *reply else { return NextAction::after(1000) };
        let next = self.heard(env, history, response);
        history.revoke(&self.id, &self.owned);
        next
    }

    fn served_us(&self) -> u64 {
        self.served_us
    }

    fn name(&self) -> String {
        format!("member {} of a consumer group", self.id)
    }
}
