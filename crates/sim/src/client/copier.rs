//! Copies a log with gaps into a topic: closes it, appends batches at their own offsets, and opens it. A producer tries to write there
//! meanwhile and afterwards, with the id of the copied one.

use ottla_cluster::controller::CopyAction;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse, WantedCopy};
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Builder, Compression};

use super::{NextAction, Producer, Workload};
use crate::env::Env;
use crate::faults::{FIRST_US, HEALED_US};
use crate::history::{BatchSummary, History};
use crate::message::{ClientAnswer, ClientRequest, Failure, Tp};

const PRODUCER: ProducerId = ProducerId(0);
/// Bytes that it reads ahead of what is committed.
const AHEAD_BYTES_MAX: usize = 1000;

pub(crate) struct Copier {
    tp: Tp,
    stage: Stage,
    /// Up to here the copy is committed.
    from: Offset,
    /// What the source has from there on, up to `end`.
    batches: Vec<u8>,
    end: Offset,
    /// Batches of the source that the history does not know yet.
    new: Vec<BatchSummary>,
    sequence: i32,
    /// When the source ends.
    until_us: u64,
    producer: Producer,
    is_producing: bool,
}

#[derive(Clone, Copy)]
enum Stage {
    Claim,
    /// With the epoch of its claim.
    Copy(i32),
    Open(i32),
    Done,
}

impl Copier {
    pub(crate) fn new(env: &mut Env, tp: Tp) -> Self {
        Self {
            tp,
            stage: Stage::Claim,
            from: Offset(0),
            batches: Vec::new(),
            end: Offset(0),
            new: Vec::new(),
            sequence: 0,
            until_us: env.random.between(FIRST_US, HEALED_US),
            producer: Producer::new(tp, Some(PRODUCER), 500_000),
            is_producing: false,
        }
    }

    fn read_source(&mut self, env: &mut Env) {
        let mut builder = Builder::new(Compression::None).producer(PRODUCER, 0, self.sequence);
        for _ in 0..env.random.between(1, 4) {
            let value = env.random.next().to_be_bytes();
            builder.append(env.now_ms(), None, Some(&value), &[]).expect("it is small");
        }
        self.sequence += builder.records_count();
        let mut batch = builder.finish().expect("it is small");
        let gap = if env.random.one_in(3) { env.random.below(1000) } else { 0 };
        // The checksum does not cover the base offset.
        batch[..8].copy_from_slice(&self.end.plus(gap.cast_signed()).0.to_be_bytes());
        let summary = BatchSummary::from(&BatchHeader::parse(&batch).expect("it was just built"));
        self.end = summary.next;
        self.new.push(summary);
        self.batches.extend(batch);
    }

    fn alter(&self, action: CopyAction, copy_epoch: i32) -> ClientRequest {
        let (topic_id, origin, end_offsets) = (self.tp.0, "source".into(), vec![self.end.0]);
        let topics = vec![WantedCopy { topic_id, origin, copy_epoch, end_offsets, ..WantedCopy::default() }];
        let request = AlterCopiesRequest { action: action as i8, topics, ..AlterCopiesRequest::default() };
        ClientRequest::AlterCopies(Box::new(request))
    }

    /// A claim that arrives a second time fences this run. Nothing can be claimed once the topic is open.
    fn altered(&self, response: &AlterCopiesResponse) -> Stage {
        match (self.stage, ErrorCode::from_code(response.error_code)) {
            (Stage::Claim, Some(ErrorCode::None)) => Stage::Copy(response.topics[0].copy_epoch),
            (Stage::Open(_), Some(ErrorCode::ProducerFenced)) => Stage::Claim,
            (Stage::Open(_), Some(ErrorCode::None)) | (Stage::Claim, Some(ErrorCode::ProducerFenced)) => {
                Stage::Done
            }
            (stage, _) => stage,
        }
    }
}

impl Workload for Copier {
    fn tp(&self) -> Tp {
        self.tp
    }

    fn request(&mut self, env: &mut Env, epoch: LeaderEpoch) -> ClientRequest {
        // Before the first batch is copied, the leader may not know that the topic is closed.
        self.is_producing =
            matches!(self.stage, Stage::Done) || (self.from > Offset(0) && env.random.one_in(10));
        match self.stage {
            Stage::Claim if !self.is_producing => self.alter(CopyAction::Claim, 0),
            Stage::Open(copy_epoch) if !self.is_producing => self.alter(CopyAction::Open, copy_epoch),
            Stage::Copy(copy_epoch) if !self.is_producing => {
                let is_more = env.now_us < self.until_us && self.batches.len() < AHEAD_BYTES_MAX;
                for _ in 0..if is_more { env.random.below(4) } else { 0 } {
                    self.read_source(env);
                }
                ClientRequest::Copy {
                    tp: self.tp,
                    copy_epoch,
                    from: self.from,
                    batches: self.batches.clone().into(),
                }
            }
            _ => self.producer.request(env, epoch),
        }
    }

    fn sent(&mut self, history: &mut History) {
        history.source.append(&mut self.new);
    }

    fn requests_behind(&self) -> Vec<ClientRequest> {
        if self.is_producing { self.producer.requests_behind() } else { Vec::new() }
    }

    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction {
        match (answer, self.stage) {
            (answer, _) if self.is_producing => return self.producer.answer(env, history, answer),
            (ClientAnswer::Copies(response), _) => self.stage = self.altered(&response),
            (ClientAnswer::Copied(Ok(end)), Stage::Copy(copy_epoch)) => {
                history.check_copied(env, self.tp, end, self.end);
                self.from = self.end;
                self.batches.clear();
                if env.now_us >= self.until_us {
                    self.stage = Stage::Open(copy_epoch);
                }
            }
            (ClientAnswer::Copied(Err(Failure::CopyFenced)), _) => self.stage = Stage::Claim,
            _ => return NextAction::look_again(env),
        }
        NextAction::after(env.random.below(300_000))
    }

    fn served_us(&self) -> u64 {
        self.producer.served_us()
    }

    fn name(&self) -> String {
        format!("the copier at {}, or its producer", self.from)
    }
}
