//! A producer: either idempotent with acks=all and several batches in flight, which must not lose or duplicate
//! anything, or with acks=1, which may.

use bytes::Bytes;
use ottla_protocol::ids::{LeaderEpoch, ProducerId};
use ottla_protocol::records::{BatchHeader, Builder, Compression};

use super::{NextAction, Workload};
use crate::env::Env;
use crate::history::History;
use crate::message::{ClientAnswer, ClientRequest, Failure, Tp};

/// Maximum number of batches in flight. Brokers recognize this many of the last batches as duplicates.
pub(crate) const IN_FLIGHT_MAX: usize = 5;
/// After one in this many failures, the producer gives up what it has sent.
const GIVE_UP_ODDS: u64 = 30;
/// A producer with restarts does that before one in this many requests, and adds this step to its id.
const RESTART_ODDS: u64 = 12;
const ID_STEP: i64 = 1 << 24;
/// The longest time between the batches in flight of such a producer.
const GAP_US_MAX: u64 = 60_000;

pub(crate) struct Producer {
    tp: Tp,
    /// `None`: acks=1 without a producer id, one batch at a time.
    id: Option<ProducerId>,
    epoch: i16,
    /// Sequence number of the next record.
    sequence: i32,
    /// Batches from the first unacknowledged one on. That one is sent again unchanged, and the later ones keep their
    /// places.
    sent: Vec<Sent>,
    /// The leader epoch of its last request.
    asked: LeaderEpoch,
    /// The oldest epoch in which that request may be answered.
    answering: LeaderEpoch,
    /// The leader epoch in which the batch before those of `sent` was acknowledged.
    last_acknowledged_in: Option<LeaderEpoch>,
    served_us: u64,
    pace_us: u64,
    has_keys: bool,
    has_restarts: bool,
}

struct Sent {
    batch: Bytes,
    crc: u32,
    acknowledged_in: Option<LeaderEpoch>,
    /// Whether it was refused as out of order when it was last sent.
    is_out_of_order: bool,
}

impl Producer {
    pub(crate) fn new(tp: Tp, id: Option<ProducerId>, pace_us: u64) -> Self {
        Self {
            tp,
            id,
            epoch: 0,
            sequence: 0,
            sent: Vec::new(),
            asked: LeaderEpoch::NONE,
            answering: LeaderEpoch::NONE,
            last_acknowledged_in: None,
            served_us: 0,
            pace_us,
            has_keys: false,
            has_restarts: false,
        }
    }

    /// Gives each record a key of its own, so that compaction keeps it.
    pub(crate) fn with_keys(self) -> Self {
        Self { has_keys: true, ..self }
    }

    /// Often takes a new id, with which a leader accepts any sequence, and spaces its batches in flight, so that they may take different
    /// ways. Their order then depends on their entry.
    pub(crate) fn with_restarts(self, has_restarts: bool) -> Self {
        Self { has_restarts, ..self }
    }

    fn make(&mut self, env: &mut Env) {
        let mut builder = Builder::new(Compression::None);
        if let Some(id) = self.id {
            builder = builder.producer(id, self.epoch, self.sequence);
        }
        for _ in 0..env.random.between(1, 4) {
            let value = env.random.next().to_be_bytes();
            builder
                .append(env.now_ms(), self.has_keys.then_some(&value[..]), Some(&value), &[])
                .expect("it is small");
        }
        self.sequence += builder.records_count();
        let batch = Bytes::from(builder.finish().expect("it is small"));
        let crc = BatchHeader::parse(&batch).expect("it was just built").crc;
        self.sent.push(Sent { batch, crc, acknowledged_in: None, is_out_of_order: false });
    }

    /// Begins a new epoch, so that new batches cannot be taken for earlier ones, whatever became of those (KIP-360).
    fn begin_epoch(&mut self, env: &mut Env) {
        env.trace.count("producer epochs");
        self.epoch += 1;
        self.sequence = 0;
        self.last_acknowledged_in = None;
        self.sent.clear();
    }

    fn produce(&self, sent: &Sent) -> ClientRequest {
        ClientRequest::Produce { tp: self.tp, acks_all: self.id.is_some(), batch: sent.batch.clone() }
    }
}

impl Workload for Producer {
    fn tp(&self) -> Tp {
        self.tp
    }

    fn request(&mut self, env: &mut Env, epoch: LeaderEpoch) -> ClientRequest {
        self.asked = epoch;
        let done = self.sent.iter().take_while(|sent| sent.acknowledged_in.is_some()).count();
        if let Some(last) = self.sent.drain(..done).next_back() {
            self.last_acknowledged_in = last.acknowledged_in;
        }
        self.sent.iter_mut().for_each(|sent| sent.is_out_of_order = false);
        let restarts = self.has_restarts && self.sent.is_empty() && env.random.one_in(RESTART_ODDS);
        if restarts {
            self.id = self.id.map(|id| ProducerId(id.0 + ID_STEP));
            (self.epoch, self.sequence, self.last_acknowledged_in) = (0, 0, None);
        }
        if self.id.is_none() {
            self.sent.clear();
        } else if !self.sent.is_empty() && env.random.one_in(GIVE_UP_ODDS) {
            self.begin_epoch(env);
        }
        let has_several = self.id.is_some() && (restarts || env.random.one_in(4));
        let count = if has_several { env.random.between(2, IN_FLIGHT_MAX as u64) } else { 1 };
        while (self.sent.len() as u64) < count {
            self.make(env);
        }
        self.produce(&self.sent[0])
    }

    fn requests_behind(&self) -> Vec<ClientRequest> {
        let rest = self.sent.iter().skip(1).filter(|sent| sent.acknowledged_in.is_none());
        rest.map(|sent| self.produce(sent)).collect()
    }

    fn gap_us(&self, env: &mut Env) -> u64 {
        if self.has_restarts && env.random.one_in(2) { env.random.below(GAP_US_MAX) } else { 0 }
    }

    fn metadata_request(&self) -> ClientRequest {
        ClientRequest::Entries
    }

    fn sent(&mut self, history: &mut History) {
        self.answering = history.oldest_answering(self.tp(), self.asked);
    }

    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction {
        let ClientAnswer::Produced(crc, produced) = answer else { return NextAction::look_again(env) };
        let Some(at) = self.sent.iter().position(|sent| sent.crc == crc) else {
            return NextAction::look_again(env);
        };
        if let Some(epoch) = self.id.and_then(|id| history.receiver_of(self.tp, id)) {
            (self.asked, self.answering) = (epoch, self.answering.min(epoch));
        }
        let next = match produced {
            Ok(base) => {
                self.sent[at].acknowledged_in = Some(self.answering);
                if self.id.is_some() {
                    history.acknowledge(env, 0, (self.tp, self.answering), base, crc);
                    history.check_acknowledged(env);
                }
                self.served_us = env.now_us;
                NextAction::after(env.random.below(self.pace_us))
            }
            Err(failure) => {
                self.sent[at].is_out_of_order = failure == Failure::OutOfOrder;
                env.trace.count("produce refusals");
                NextAction::look_again(env)
            }
        };
        // Later batches may be out of order because this one was refused, or lost with its leader. An acknowledgement
        // may arrive after a refusal that it proves wrong, so every answer counts.
        let first = self.sent.iter().find(|sent| sent.acknowledged_in.is_none());
        if first.is_some_and(|sent| sent.is_out_of_order) {
            let epochs =
                self.sent.iter().filter_map(|sent| sent.acknowledged_in).chain(self.last_acknowledged_in);
            let is_forgotten = self.id.is_some_and(|id| history.may_have_forgotten(self.tp, self.asked, id));
            if is_forgotten || history.is_overruled(self.tp, epochs.fold(self.answering, Ord::min)) {
                // The leader does not know the batches that were acknowledged to it.
                self.begin_epoch(env);
            } else {
                let name = self.name();
                history.violate(env, format!("acknowledged: what comes next is refused to the {name}"));
            }
        }
        next
    }

    fn served_us(&self) -> u64 {
        self.served_us
    }

    fn name(&self) -> String {
        format!("producer {:?} of {}", self.id, self.tp.1)
    }
}
