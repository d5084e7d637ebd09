//! The producers of one transactional id. Each transaction writes to several partitions and commits an offset, all
//! marked with its number, and is then committed or aborted. A producer may stall beyond its timeout, or be replaced by
//! a new incarnation, in which case it vanishes or goes on as a zombie.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use ottla_cluster::transactions::{Partitions, Producer, Reply, Request, TransactionVersion};
use ottla_groups as groups;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{LeaderEpoch, ProducerId};
use ottla_protocol::records::{Builder, Compression};

use super::committer::{commit, error_of};
use super::{NextAction, Workload};
use crate::env::{ANSWER_TIMEOUT_US, Env};
use crate::history::{History, TransactionNumber};
use crate::message::{ClientAnswer, ClientRequest, Content, Tp, TransactionalWrite};

/// The id at each position commits offsets for the partition with that number.
pub(crate) const TRANSACTIONAL_IDS: [&str; 2] = ["worn", "fresh"];
pub(super) const GROUP: &str = "copy";
/// `transaction.timeout.ms`.
const TIMEOUT_MS: i32 = 2000;
/// Maximum pause between two requests.
const PACE_US: u64 = 300_000;
/// After one in this many answers the producer stalls, and after one in as many it is replaced.
const MISHAP_ODDS: u64 = 60;
/// One in this many times, a producer aborts instead of sending a write again.
const GIVE_UP_ODDS: u64 = 6;
/// One in this many writes is hardly waited for, so that a slow one races with its repetition or with the abort.
const IMPATIENCE_ODDS: u64 = 2;

/// The partitions that a transactor uses.
#[derive(Clone)]
pub(crate) struct Places {
    pub data: Vec<Tp>,
    pub offsets: Tp,
    pub coordinator: Tp,
}

pub(crate) struct Transactor {
    /// Its position in [`TRANSACTIONAL_IDS`].
    index: usize,
    places: Places,
    current: Incarnation,
    zombie: Option<Incarnation>,
    is_zombies_turn: bool,
    /// The leader epoch of its last request.
    asked: LeaderEpoch,
    /// The oldest epoch in which that request may be answered.
    answering: LeaderEpoch,
    served_us: u64,
}

struct Incarnation {
    version: TransactionVersion,
    /// `None` before its first InitProducerId is answered.
    producer: Option<Producer>,
    /// The next sequence number in each partition.
    sequences: BTreeMap<Tp, i32>,
    /// Its last transaction.
    number: TransactionNumber,
    /// What it has left to do. The first step is repeated until it has an outcome.
    steps: VecDeque<Step>,
    /// Whether the coordinator needs a producer id for the first step.
    needs_id: bool,
}

enum Step {
    Init,
    /// Reads the stable offset, as one does who continues the work of another.
    FetchOffset,
    Add(Tp),
    Produce(Tp, Bytes),
    CommitOffset,
    End {
        is_commit: bool,
    },
}

impl Incarnation {
    fn new(env: &mut Env) -> Self {
        Self {
            version: if env.random.one_in(2) { TransactionVersion::V1 } else { TransactionVersion::V2 },
            producer: None,
            sequences: BTreeMap::new(),
            number: 0,
            steps: [Step::Init, Step::FetchOffset].into(),
            needs_id: false,
        }
    }

    fn producer(&self) -> Producer {
        self.producer.expect("the first step makes it")
    }

    fn is_writing(&self) -> bool {
        matches!(self.steps[0], Step::Produce(..) | Step::CommitOffset)
    }

    fn plan(&mut self, env: &mut Env, history: &mut History, index: usize, places: &Places) {
        let mut parts: Vec<Tp> = places.data.iter().copied().filter(|_| !env.random.one_in(5)).collect();
        let at = env.random.below(parts.len() as u64 + 1);
        parts.insert(usize::try_from(at).unwrap_or(0), places.offsets);
        self.number = history.begin_transaction(index, self.producer(), self.version, parts.clone());
        for tp in parts {
            if self.version == TransactionVersion::V1 {
                self.steps.push_back(Step::Add(tp));
            }
            if tp == places.offsets {
                self.steps.push_back(Step::CommitOffset);
                continue;
            }
            for _ in 0..if env.random.one_in(4) { 2 } else { 1 } {
                let batch = self.batch(env, tp);
                self.steps.push_back(Step::Produce(tp, batch));
            }
        }
        self.steps.push_back(Step::End { is_commit: env.is_healed || !env.random.one_in(4) });
        if env.random.one_in(3) {
            self.steps.push_back(Step::FetchOffset);
        }
    }

    fn batch(&mut self, env: &mut Env, tp: Tp) -> Bytes {
        let Producer { id, epoch } = self.producer();
        let sequence = self.sequences.entry(tp).or_insert(0);
        let mut builder = Builder::new(Compression::None).producer(id, epoch, *sequence).transactional();
        // The number stands where the value of a committed offset has the offset.
        let value = [&[0, 0][..], &self.number.to_be_bytes()].concat();
        for _ in 0..env.random.between(1, 3) {
            builder.append(env.now_ms(), None, Some(&value), &[]).expect("it is small");
        }
        *sequence += builder.records_count();
        Bytes::from(builder.finish().expect("it is small"))
    }

    fn next_step(&mut self) {
        self.steps.pop_front();
        self.needs_id = false;
    }

    fn change_plan(&mut self, steps: impl IntoIterator<Item = Step>) {
        self.steps = steps.into_iter().collect();
        self.needs_id = false;
    }

    /// Aborts with a write of unknown outcome. Then sequences have to begin anew, in a new epoch, which a producer of
    /// the older protocol has to ask for (KIP-360).
    fn give_up(&mut self) {
        let init = (self.version == TransactionVersion::V1).then_some(Step::Init);
        self.change_plan([Step::End { is_commit: false }].into_iter().chain(init));
    }

    fn become_producer(&mut self, env: &mut Env, producer: Producer) {
        if self.producer.is_some_and(|before| before.id != producer.id) {
            env.trace.count("epochs exhausted");
        }
        if self.producer.replace(producer) != Some(producer) {
            self.sequences.clear();
        }
    }
}

impl Transactor {
    pub(crate) fn new(env: &mut Env, index: usize, places: Places) -> Self {
        let current = Incarnation::new(env);
        Self {
            index,
            places,
            current,
            zombie: None,
            is_zombies_turn: false,
            asked: LeaderEpoch::NONE,
            answering: LeaderEpoch::NONE,
            served_us: 0,
        }
    }

    fn actor(&self) -> &Incarnation {
        self.zombie.as_ref().filter(|_| self.is_zombies_turn).unwrap_or(&self.current)
    }

    fn actor_mut(&mut self) -> &mut Incarnation {
        self.zombie.as_mut().filter(|_| self.is_zombies_turn).unwrap_or(&mut self.current)
    }

    fn offset_partition(&self) -> i32 {
        i32::try_from(self.index).expect("there are few")
    }

    /// Handles the outcome of a step, and returns whether it has succeeded.
    fn take(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> Result<(), ErrorCode> {
        let index = self.index;
        let actor = self.actor_mut();
        match answer {
            ClientAnswer::Transaction(Reply::Producer(producer)) => {
                actor.become_producer(env, producer);
                if let Step::End { is_commit } = actor.steps[0] {
                    history.acknowledge_end(env, actor.number, is_commit);
                    if is_commit {
                        self.served_us = env.now_us;
                    }
                }
                Ok(())
            }
            ClientAnswer::Transaction(Reply::Done) => Ok(()),
            ClientAnswer::Transaction(Reply::NeedsProducerId) => {
                actor.needs_id = true;
                Err(ErrorCode::ConcurrentTransactions)
            }
            ClientAnswer::Transaction(Reply::Refused(code)) => Err(code),
            ClientAnswer::Written(outcome) => outcome,
            ClientAnswer::Group(reply) => match *reply {
                groups::Reply::Commit(response) => match error_of(&response) {
                    0 => Ok(()),
                    code => Err(ErrorCode::from_code(code).expect("brokers use known codes")),
                },
                other => unreachable!("not an answer to a commit: {other:?}"),
            },
            ClientAnswer::Offset(Ok(offset)) => {
                history.check_stable_offset(env, index, offset);
                Ok(())
            }
            _ => Err(ErrorCode::NotCoordinator),
        }
    }

    /// Whether the leader that it has asked may not know its last batch.
    fn may_be_unknown(&self, history: &History) -> bool {
        let (tp, id) = (self.tp(), self.actor().producer().id);
        history.is_overruled(tp, self.answering)
            || history.may_have_lost_last_batch(tp, id)
            || history.may_have_forgotten(tp, self.asked, id)
    }

    fn recover(&mut self, env: &mut Env, history: &mut History, code: ErrorCode) {
        let is_final = matches!(
            code,
            ErrorCode::UnknownProducerId
                | ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::InvalidTxnState
                | ErrorCode::TransactionAbortable
                | ErrorCode::OutOfOrderSequenceNumber
        );
        if !is_final {
            return;
        }
        if code == ErrorCode::OutOfOrderSequenceNumber && !self.may_be_unknown(history) {
            history.violate(env, format!("acknowledged: what comes next is refused to the {}", self.name()));
        }
        let actor = self.actor_mut();
        match actor.steps[0] {
            Step::Add(_) | Step::Produce(..) | Step::CommitOffset => actor.give_up(),
            // It may only have timed out.
            Step::End { .. } => actor.change_plan([Step::Init, Step::FetchOffset]),
            Step::Init | Step::FetchOffset => {
                env.trace.count("producers fenced");
                if self.is_zombies_turn {
                    self.zombie = None;
                } else {
                    self.current = Incarnation::new(env);
                }
            }
        }
    }

    /// Chooses who acts next, and tells the history what that is going to do.
    fn prepare(&mut self, env: &mut Env, history: &mut History) {
        if !env.is_healed && self.current.producer.is_some() && env.random.one_in(MISHAP_ODDS) {
            let old = std::mem::replace(&mut self.current, Incarnation::new(env));
            self.zombie = (!env.random.one_in(3)).then_some(old);
            env.trace.count(if self.zombie.is_some() { "zombies" } else { "producers vanished" });
        }
        self.is_zombies_turn = self.zombie.is_some() && env.random.one_in(2);
        let is_fenced = self.is_zombies_turn && self.current.producer.is_some();
        let actor = self.zombie.as_mut().filter(|_| self.is_zombies_turn).unwrap_or(&mut self.current);
        if actor.steps.is_empty() {
            actor.plan(env, history, self.index, &self.places);
        }
        match actor.steps[0] {
            Step::Produce(..) | Step::CommitOffset => history.begin_writing(env, actor.number),
            Step::End { is_commit: true } if !is_fenced => history.allow_commit(actor.number),
            Step::Init | Step::FetchOffset | Step::Add(_) | Step::End { .. } => {}
        }
    }
}

impl Workload for Transactor {
    fn tp(&self) -> Tp {
        match self.actor().steps[0] {
            Step::Init | Step::Add(_) | Step::End { .. } => self.places.coordinator,
            Step::FetchOffset | Step::CommitOffset => self.places.offsets,
            Step::Produce(tp, _) => tp,
        }
    }

    fn request(&mut self, env: &mut Env, epoch: LeaderEpoch) -> ClientRequest {
        self.asked = epoch;
        let (actor, id, tp) = (self.actor(), TRANSACTIONAL_IDS[self.index], self.tp());
        let (transactional_id, version) = (id.into(), actor.version);
        // The broker chooses it.
        let spare_id = actor.needs_id.then_some(ProducerId::NONE);
        let write = |content| {
            let producer = actor.producer();
            let write = TransactionalWrite { tp, transactional_id: id, producer, version, content };
            ClientRequest::Write(Box::new(write))
        };
        let request = match &actor.steps[0] {
            Step::FetchOffset => {
                return ClientRequest::Offset { group: GROUP, of: self.offset_partition() };
            }
            Step::Produce(_, batch) => return write(Content::Batch(batch.clone())),
            Step::CommitOffset => {
                let request = groups::Request::CommitInTransaction {
                    request: commit(GROUP, -1, &"".into(), self.offset_partition(), actor.number),
                    version: if version == TransactionVersion::V1 { 4 } else { 5 },
                    producer: actor.producer(),
                };
                return write(Content::Offset(Box::new(request)));
            }
            Step::Init => {
                let (owner, current) = ("transactor".into(), actor.producer);
                Request::Init { transactional_id, owner, timeout_ms: TIMEOUT_MS, current, spare_id }
            }
            Step::Add(added) => {
                let topic = if *added == self.places.offsets { crate::OFFSETS } else { crate::TOPIC };
                let partitions = Partitions::from([(topic.into(), [added.1].into())]);
                Request::AddPartitions { transactional_id, producer: actor.producer(), partitions, version }
            }
            Step::End { is_commit } => {
                let (producer, is_commit) = (actor.producer(), *is_commit);
                Request::End { transactional_id, producer, is_commit, version, spare_id }
            }
        };
        ClientRequest::Transaction { request: Box::new(request), sent_us: env.now_us }
    }

    fn timeout_us(&self, env: &mut Env) -> u64 {
        let is_impatient = !env.is_healed && self.actor().is_writing() && env.random.one_in(IMPATIENCE_ODDS);
        if is_impatient { env.random.between(3000, 30_000) } else { ANSWER_TIMEOUT_US }
    }

    fn timed_out(&mut self, env: &mut Env) {
        if self.actor().is_writing() && env.random.one_in(2) {
            self.actor_mut().give_up();
        }
    }

    fn metadata_request(&self) -> ClientRequest {
        ClientRequest::Entries
    }

    fn sent(&mut self, history: &mut History) {
        self.answering = history.oldest_answering(self.tp(), self.asked);
    }

    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction {
        env.trace.tell(|| format!("{}: {answer:?}", self.name()));
        if let Some(epoch) = self.actor().producer.and_then(|it| history.receiver_of(self.tp(), it.id)) {
            (self.asked, self.answering) = (epoch, self.answering.min(epoch));
        }
        let mut next = match self.take(env, history, answer) {
            Ok(()) => {
                self.actor_mut().next_step();
                let pace_us = if env.random.one_in(2) { PACE_US } else { PACE_US / 100 };
                NextAction::after(env.random.below(pace_us))
            }
            Err(code) => {
                if self.actor().is_writing() && !env.is_healed && env.random.one_in(GIVE_UP_ODDS) {
                    self.actor_mut().give_up();
                } else {
                    self.recover(env, history, code);
                }
                NextAction::look_again(env)
            }
        };
        self.prepare(env, history);
        if !env.is_healed && env.random.one_in(MISHAP_ODDS) {
            env.trace.count("stalled producers");
            next.pause_us = env.random.between(1, 2 * u64::from(TIMEOUT_MS.unsigned_abs())) * 1000;
        }
        next
    }

    fn served_us(&self) -> u64 {
        self.served_us
    }

    fn name(&self) -> String {
        let Incarnation { version, producer, number, steps, .. } = self.actor();
        let role = if self.is_zombies_turn { "zombie" } else { "producer" };
        let step = match steps[0] {
            Step::Init => "initializes".to_owned(),
            Step::FetchOffset => "fetches its offset".to_owned(),
            Step::Add(_) => format!("adds to transaction {number}"),
            Step::Produce(tp, _) => format!("writes to {} in transaction {number}", tp.1),
            Step::CommitOffset => format!("writes its offset in transaction {number}"),
            Step::End { is_commit: true } => format!("commits transaction {number}"),
            Step::End { is_commit: false } => format!("aborts transaction {number}"),
        };
        format!("{role} {:?} ({version:?}, {producer:?}) that {step}", TRANSACTIONAL_IDS[self.index])
    }
}
