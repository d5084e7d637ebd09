//! A member of a share group (KIP-932). It accepts most records, releases some, and leaves others until their locks expire, so that
//! acknowledged records lie between open ones. First it has the state initialized, as the group's coordinator would.

use ottla_cluster::share::SharePartitionKey;
use ottla_cluster::share::partition::{AcknowledgeType, Acknowledgement};
use ottla_cluster::share::state::Operation;
use ottla_protocol::ids::LeaderEpoch;

use super::{NextAction, Workload};
use crate::env::Env;
use crate::history::History;
use crate::message::{ClientAnswer, ClientRequest, Tp};

pub(crate) const SHARE_MEMBERS: [&str; 2] = ["s0", "s1"];

pub(crate) fn share_key((topic_id, partition): Tp) -> SharePartitionKey {
    SharePartitionKey { group_id: "queue".into(), topic_id, partition }
}

pub(crate) struct ShareMember {
    name: &'static str,
    tp: Tp,
    /// The partition of the share coordinator, until the state is initialized.
    coordinator: Option<Tp>,
    /// They are sent once: a member that gets an error leaves its records to their locks.
    acknowledgements: Vec<Acknowledgement>,
    is_acknowledging: bool,
    served_us: u64,
}

impl ShareMember {
    pub(crate) fn new(name: &'static str, tp: Tp, coordinator: Tp) -> Self {
        let (coordinator, acknowledgements) = (Some(coordinator), Vec::new());
        Self { name, tp, coordinator, acknowledgements, is_acknowledging: false, served_us: 0 }
    }

    fn process(&mut self, env: &mut Env, offset: i64) {
        let kind = match env.random.below(40) {
            0 => return,
            1..4 => AcknowledgeType::Release,
            4 => AcknowledgeType::Reject,
            _ => AcknowledgeType::Accept,
        };
        match self.acknowledgements.last_mut() {
            Some(last) if (last.kind, last.offsets.end) == (kind, offset) => last.offsets.end += 1,
            _ => self.acknowledgements.push(Acknowledgement { offsets: offset..offset + 1, kind }),
        }
    }
}

impl Workload for ShareMember {
    fn tp(&self) -> Tp {
        self.coordinator.unwrap_or(self.tp)
    }

    fn request(&mut self, _: &mut Env, _: LeaderEpoch) -> ClientRequest {
        if self.coordinator.is_some() {
            let operation = Operation::Initialize { state_epoch: 1, start_offset: 0 };
            return ClientRequest::ShareState(Box::new((share_key(self.tp), operation)));
        }
        let acknowledgements = std::mem::take(&mut self.acknowledgements);
        self.is_acknowledging = !acknowledgements.is_empty();
        ClientRequest::Share { tp: self.tp, member: self.name, acknowledgements }
    }

    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction {
        match answer {
            ClientAnswer::ShareState(reply) if reply.is_ok() => self.coordinator = None,
            ClientAnswer::Shared(Ok(locked)) => {
                if self.is_acknowledging || history.is_share_group_ahead(self.tp) {
                    self.served_us = env.now_us;
                } else if locked.is_empty() {
                    // Members compete for the records, so the other one may have got them all.
                    self.served_us = self.served_us.max(history.delivered_us);
                }
                locked.into_iter().flatten().for_each(|offset| self.process(env, offset));
            }
            _ => return NextAction::look_again(env),
        }
        NextAction::after(env.random.below(if self.is_acknowledging { 100_000 } else { 300_000 }))
    }

    fn served_us(&self) -> u64 {
        self.served_us
    }

    fn name(&self) -> String {
        format!("member {} of a share group", self.name)
    }
}
