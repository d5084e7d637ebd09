//! A client without a membership that commits increasing offsets and reads them back. Acknowledged offsets must be
//! there.

use ottla_groups::{Reply, Request};
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::ids::LeaderEpoch;

use super::{NextAction, Workload};
use crate::env::Env;
use crate::history::History;
use crate::message::{ClientAnswer, ClientRequest, Tp};

/// OffsetCommit's version.
pub(super) const VERSION: i16 = 9;

pub(crate) struct Committer {
    tp: Tp,
    sent: i64,
    acknowledged: i64,
    served_us: u64,
}

impl Committer {
    pub(crate) fn new(tp: Tp) -> Self {
        Self { tp, sent: 0, acknowledged: -1, served_us: 0 }
    }
}

/// A commit of one offset.
pub(super) fn commit(
    group: &str,
    generation: i32,
    member: &ottla_protocol::wire::Str,
    partition: i32,
    offset: i64,
) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition {
        partition_index: partition,
        committed_offset: offset,
        ..OffsetCommitRequestPartition::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: crate::TOPIC.into(),
        partitions: vec![partition],
        ..OffsetCommitRequestTopic::default()
    };
    OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: generation,
        member_id: member.clone(),
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    }
}

/// The error code in the answer to a [`commit`].
pub(super) fn error_of(response: &OffsetCommitResponse) -> i16 {
    response.topics[0].partitions[0].error_code
}

impl Workload for Committer {
    fn tp(&self) -> Tp {
        self.tp
    }

    fn request(&mut self, env: &mut Env, _: LeaderEpoch) -> ClientRequest {
        if self.sent > 0 && env.random.one_in(3) {
            return ClientRequest::Offset { group: "solo", of: 0 };
        }
        self.sent += 1;
        let request =
            Request::Commit { request: commit("solo", -1, &"".into(), 0, self.sent), version: VERSION };
        ClientRequest::Group(Box::new(request))
    }

    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction {
        match answer {
            ClientAnswer::Group(reply) => {
                let Reply::Commit(response) = *reply else { return NextAction::look_again(env) };
                if error_of(&response) != 0 {
                    return NextAction::look_again(env);
                }
                self.acknowledged = self.sent;
                self.served_us = env.now_us;
                NextAction::after(env.random.between(20_000, 200_000))
            }
            ClientAnswer::Offset(Ok(found)) => {
                if found < self.acknowledged || found > self.sent {
                    let (acknowledged, sent) = (self.acknowledged, self.sent);
                    let what = format!(
                        "groups: committed is {found}, {acknowledged} was acknowledged of {sent} sent"
                    );
                    history.violate(env, what);
                }
                env.trace.count("offset fetches");
                NextAction::after(20_000)
            }
            _ => NextAction::look_again(env),
        }
    }

    fn served_us(&self) -> u64 {
        self.served_us
    }

    fn name(&self) -> String {
        "the committer".to_owned()
    }
}
