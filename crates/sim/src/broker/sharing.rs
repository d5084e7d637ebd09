//! Share groups: the leader of a partition runs `ottla_cluster::share::partition`, and keeps its state at the share coordinator, the
//! machine of `ottla_cluster::share::state`. It has one request to that in flight.

use std::ops::Range;

use bytes::Bytes;
use ottla_cluster::share::partition::{AcknowledgeType, Acknowledgement, Demand, LogBatch, SharePartition};
use ottla_cluster::share::settings::{OffsetReset, ShareSettings};
use ottla_cluster::share::state::{Operation, Reply, ShareStateShard};
use ottla_partition::PartitionError;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::Batches;

use super::Process;
use super::leading::{LIMITS, whole};
use super::shard::{Asker, Comparison, Hosted};
use super::tiering::Recipient;
use crate::client::share_key;
use crate::env::{ANSWER_TIMEOUT_US, Env};
use crate::history::History;
use crate::message::{ClientAnswer, ClientRequest, Correlation, Failure, Message, Tp};

static SETTINGS: ShareSettings = ShareSettings {
    lock_duration_ms: 1500,
    delivery_count_limit: 5,
    backoff_ms: 0,
    backoff_ms_max: 0,
    locks_max: 200,
    is_renewal_enabled: false,
    is_read_committed: false,
    offset_reset: OffsetReset::Earliest,
    has_dead_letters: false,
};

impl Hosted for ShareStateShard {
    const LOADS: &'static str = "share state loads";
    /// It keeps changes that could not be stored.
    const COMPARE: Option<Comparison<Self>> = None;

    fn initial(_: LeaderEpoch) -> Self {
        Self::default()
    }

    fn answer(_: &mut Env, reply: Reply) -> ClientAnswer {
        ClientAnswer::ShareState(Box::new(reply))
    }
}

/// The share partition of one leadership.
pub(super) struct Deliveries {
    tp: Tp,
    epoch: LeaderEpoch,
    /// `None` until the stored state is read.
    machine: Option<SharePartition>,
    /// The request to the coordinator, and when it is given up.
    asked: Option<(Correlation, u64)>,
    /// Acknowledgements that are in that request, and those that wait for the next.
    writing: Vec<(Asker, Vec<Acknowledgement>)>,
    waiting: Vec<(Asker, Vec<Acknowledgement>)>,
    /// The batches that were last read from the bucket, from this offset on.
    tiered: Option<(Offset, Bytes)>,
}

impl Process {
    pub(super) fn handle_share(
        &mut self,
        env: &mut Env,
        history: &mut History,
        asker: Asker,
        (tp, member): (Tp, &'static str),
        acknowledgements: Vec<Acknowledgement>,
    ) {
        let now_ms = self.steady_ms(env);
        let led = self.partitions.get(&tp).and_then(|partition| partition.leader());
        let Some(epoch) = led.filter(|led| led.leader == self.id).map(|led| led.epoch) else {
            return self.tell_member(env, asker, Err(Failure::Retry));
        };
        self.deliveries.take_if(|deliveries| deliveries.epoch != epoch);
        let (writing, waiting) = (Vec::new(), Vec::new());
        let deliveries = self.deliveries.get_or_insert(Deliveries {
            tp,
            epoch,
            machine: None,
            asked: None,
            writing,
            waiting,
            tiered: None,
        });
        let acknowledge = |machine: &mut SharePartition| {
            machine.acknowledge(&member.into(), &acknowledgements, &SETTINGS, now_ms)
        };
        if acknowledgements.is_empty() {
            let locked = self.acquire(env, history, member).ok_or(Failure::Retry);
            self.tell_member(env, asker, locked);
        } else if deliveries.machine.as_mut().map(acknowledge) == Some(Ok(())) {
            deliveries.waiting.push((asker, acknowledgements));
        } else {
            self.tell_member(env, asker, Err(Failure::Retry));
        }
        self.store_deliveries(env);
    }

    fn acquire(
        &mut self,
        env: &mut Env,
        history: &mut History,
        member: &'static str,
    ) -> Option<Vec<Range<i64>>> {
        let now = self.times(env);
        let Deliveries { tp, epoch, machine, tiered, .. } = self.deliveries.as_mut()?;
        let machine = machine.as_mut()?;
        machine.expire(&SETTINGS, now.steady_ms);
        let from = machine.next_offset(&SETTINGS, true)?;
        let bytes = match self.partitions.get(tp)?.read(Offset(from), LIMITS, *epoch, now.wall_ms) {
            Ok(read) => read.slice.as_ref().map(whole).unwrap_or_default(),
            Err(PartitionError::OffsetOutOfRange { start, .. }) => {
                history.check_ranged(env, *tp, start);
                machine.skip_to(start.0);
                Bytes::new()
            }
            Err(error @ PartitionError::Tiered { asked, .. }) => match tiered.take() {
                Some((from, batches)) if from == asked => batches,
                Some(_) | None => {
                    let tp = *tp;
                    self.read_tiered(env, tp, &error, Recipient::ShareGroup);
                    return Some(Vec::new());
                }
            },
            Err(_) => return None,
        };
        let batches = Batches::new(&bytes).map_while(Result::ok).map(|batch| LogBatch {
            offsets: batch.header().base_offset.0..batch.header().next_offset().0,
            is_deliverable: !batch.header().attributes.is_control(),
        });
        let demand = Demand {
            member: &member.into(),
            records_max: 50,
            is_strict: env.random.one_in(2),
            may_grow: true,
        };
        let locked = machine.acquire(demand, from, batches, &SETTINGS, now.steady_ms);
        locked.iter().for_each(|delivery| history.deliver(env, delivery.offsets.clone(), *epoch));
        Some(locked.into_iter().map(|delivery| delivery.offsets).collect())
    }

    pub(super) fn keep_for_deliveries(&mut self, from: Offset, batches: Option<Bytes>) {
        if let Some(deliveries) = &mut self.deliveries {
            deliveries.tiered = batches.map(|batches| (from, batches));
        }
    }

    /// Reads the state, or writes it if it has changed.
    fn store_deliveries(&mut self, env: &mut Env) {
        let (me, coordinator) = (self.address(), self.leader_of(crate::SHARE_STATE, 0));
        let (Some(deliveries), Some((_, coordinator, _))) = (&mut self.deliveries, coordinator) else {
            return;
        };
        if deliveries.asked.is_some_and(|(_, until_us)| env.now_us < until_us) {
            return;
        }
        let leader_epoch = deliveries.epoch.0;
        let operation = match &mut deliveries.machine {
            None => Operation::Read { leader_epoch },
            Some(machine) => {
                if !machine.take_dirty() && deliveries.waiting.is_empty() {
                    return;
                }
                Operation::Write { leader_epoch, changed: machine.state() }
            }
        };
        let (correlation, request) = (env.correlation(), Box::new((share_key(deliveries.tp), operation)));
        deliveries.asked = Some((correlation, env.now_us + ANSWER_TIMEOUT_US));
        deliveries.writing = std::mem::take(&mut deliveries.waiting);
        env.send(me, coordinator, Message::Ask(correlation, ClientRequest::ShareState(request)));
    }

    pub(super) fn handle_share_state(
        &mut self,
        env: &mut Env,
        history: &mut History,
        correlation: Correlation,
        reply: Reply,
    ) {
        let Some(deliveries) = &mut self.deliveries else { return };
        if deliveries.asked.take_if(|(asked, _)| *asked == correlation).is_none() {
            return;
        }
        let (epoch, written) = (deliveries.epoch, std::mem::take(&mut deliveries.writing));
        match &reply {
            Ok(found) => {
                deliveries.machine.get_or_insert_with(|| SharePartition::new(&found.state, &SETTINGS));
                self.store_deliveries(env);
            }
            Err(ErrorCode::FencedLeaderEpoch) => {
                env.trace.count("share leaders fenced");
                self.deliveries = None;
            }
            Err(_) => {}
        }
        for (asker, acknowledgements) in written {
            let ended = acknowledgements
                .into_iter()
                .filter(|it| it.kind != AcknowledgeType::Release && reply.is_ok());
            ended.for_each(|ended| history.confirm(env, ended.offsets, epoch));
            self.tell_member(env, asker, if reply.is_ok() { Ok(Vec::new()) } else { Err(Failure::Retry) });
        }
    }

    fn tell_member(&self, env: &mut Env, (to, correlation): Asker, locked: Result<Vec<Range<i64>>, Failure>) {
        env.send(self.address(), to, Message::Answer(correlation, ClientAnswer::Shared(locked)));
    }
}
