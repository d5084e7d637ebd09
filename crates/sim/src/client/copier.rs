//! Copies a log into a topic: closes it, appends batches at their own offsets, and opens it. A producer tries to write there meanwhile and
//! afterwards, with the id of a copied one. If the topic is promoted instead, the copier never stops trying to append and to claim.
//!
//! In a failback it then seals the topic, reclaims it as the copy of a log that continues it, fills it, and opens it again.

use bytes::Bytes;
use ottla_cluster::copy_action::CopyAction;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{AlterCopiesRequest, AlterCopiesResponse, WantedCopy};
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};

use super::source::{IDEMPOTENT, Source};
use super::{NextAction, Producer, Workload};
use crate::env::{Env, LATE_US};
use crate::faults::{FIRST_US, HEALED_US};
use crate::history::History;
use crate::message::{ClientAnswer, ClientRequest, Failure, Tp};
use crate::workloads::Workloads;

/// Bytes that it reads ahead of what is committed.
const AHEAD_BYTES_MAX: usize = 1000;
const PRODUCER_PACE_US: u64 = 500_000;
pub(super) const ORIGIN: &str = "source";
const FAILBACK_ORIGIN: &str = "standby";

pub(crate) struct Copier {
    tp: Tp,
    stage: Stage,
    /// Of the last claim that has let it copy.
    copy_epoch: i32,
    source: Source,
    /// Up to here the copy is committed.
    from: Offset,
    /// What the source has from there on.
    batches: Vec<u8>,
    /// Batches of the source that the history does not know yet.
    new: Vec<Vec<u8>>,
    /// When the source ends; `None` if the topic is promoted.
    until_us: Option<u64>,
    origin: &'static str,
    /// How many more requests it sends to the open topic before a failback, if one is to come.
    failback_after: Option<u64>,
    producer: Producer,
    is_producing: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Claim,
    Copy,
    Open,
    /// A claim has shown the note of a promotion. It keeps the epoch that it had before.
    Fenced,
    Done,
    Seal,
    /// Asks where the sealed log ends, by appending nothing.
    Measure,
    Reclaim,
}

/// A request for the copy into the topic of `tp`.
pub(super) fn alter_copy(tp: Tp, action: CopyAction, origin: &str, wanted: WantedCopy) -> ClientRequest {
    let topics = vec![WantedCopy { topic_id: tp.0, origin: origin.into(), ..wanted }];
    let request = AlterCopiesRequest { action: action as i8, topics, ..AlterCopiesRequest::default() };
    ClientRequest::AlterCopies(Box::new(request))
}

impl Copier {
    pub(crate) fn new(env: &mut Env, tp: Tp, workloads: Workloads) -> Self {
        Self {
            tp,
            stage: Stage::Claim,
            copy_epoch: 0,
            source: Source::default(),
            from: Offset(0),
            batches: Vec::new(),
            new: Vec::new(),
            until_us: (!workloads.promotion).then(|| env.random.between(FIRST_US, HEALED_US)),
            origin: ORIGIN,
            failback_after: workloads.failback.then(|| env.random.below(40)),
            producer: Producer::new(tp, Some(IDEMPOTENT), PRODUCER_PACE_US).with_keys(),
            is_producing: false,
        }
    }

    fn has_source_ended(&self, env: &Env) -> bool {
        self.until_us.is_some_and(|until_us| env.now_us >= until_us)
    }

    fn append(&mut self, env: &mut Env) -> ClientRequest {
        for _ in 0..if self.batches.len() < AHEAD_BYTES_MAX { env.random.below(4) } else { 0 } {
            let batch = match self.has_source_ended(env) {
                true => self.source.next_marker(env),
                false => Some(self.source.next_batch(env)),
            };
            self.batches.extend(batch.iter().flatten());
            self.new.extend(batch);
        }
        let Self { tp, copy_epoch, from, .. } = *self;
        ClientRequest::Copy { tp, copy_epoch, from, batches: self.batches.clone().into() }
    }

    fn alter(&self, action: CopyAction) -> ClientRequest {
        let (copy_epoch, end_offsets) = (self.copy_epoch, vec![self.source.end.0]);
        alter_copy(
            self.tp,
            action,
            self.origin,
            WantedCopy { copy_epoch, end_offsets, ..WantedCopy::default() },
        )
    }

    /// A claim that arrives a second time fences this run. Nothing can be claimed once the topic is open.
    fn altered(&mut self, env: &Env, response: &AlterCopiesResponse) -> Stage {
        match (self.stage, ErrorCode::from_code(response.error_code)) {
            (Stage::Claim, Some(ErrorCode::None)) if !response.topics[0].note.is_empty() => Stage::Fenced,
            (Stage::Claim, Some(ErrorCode::None)) => {
                self.copy_epoch = response.topics[0].copy_epoch;
                Stage::Copy
            }
            (Stage::Open, Some(ErrorCode::ProducerFenced)) => Stage::Claim,
            (Stage::Open, Some(ErrorCode::None))
            | (Stage::Claim | Stage::Fenced, Some(ErrorCode::ProducerFenced)) => Stage::Done,
            (Stage::Seal, Some(ErrorCode::None)) => {
                (self.copy_epoch, self.origin) = (response.topics[0].copy_epoch, FAILBACK_ORIGIN);
                Stage::Measure
            }
            (Stage::Reclaim, Some(ErrorCode::None)) => {
                // A sealing that arrives a second time must not find the topic open again.
                self.until_us = Some(env.now_us + LATE_US);
                self.producer = Producer::new(self.tp, Some(ProducerId(1)), PRODUCER_PACE_US).with_keys();
                Stage::Copy
            }
            (Stage::Reclaim, Some(ErrorCode::ProducerFenced)) => Stage::Seal,
            (stage, _) => stage,
        }
    }
}

impl Workload for Copier {
    fn tp(&self) -> Tp {
        self.tp
    }

    fn request(&mut self, env: &mut Env, epoch: LeaderEpoch) -> ClientRequest {
        if self.stage == Stage::Done && env.now_us < HEALED_US - LATE_US {
            if self.failback_after == Some(0) {
                self.stage = Stage::Seal;
            }
            self.failback_after = self.failback_after.and_then(|count| count.checked_sub(1));
        }
        self.is_producing = match self.stage {
            Stage::Done => self.until_us.is_some() || !env.random.one_in(5),
            // Before the first batch is copied, the leader may not know that the topic is closed.
            _ => self.from > Offset(0) && env.random.one_in(10),
        };
        match self.stage {
            _ if self.is_producing => self.producer.request(env, epoch),
            Stage::Claim => self.alter(CopyAction::Claim),
            Stage::Open => self.alter(CopyAction::Open),
            Stage::Seal => self.alter(CopyAction::Seal),
            Stage::Measure => ClientRequest::Copy {
                tp: self.tp,
                copy_epoch: self.copy_epoch,
                from: Offset(0),
                batches: Bytes::new(),
            },
            Stage::Reclaim => self.alter(CopyAction::Reclaim),
            Stage::Fenced | Stage::Done if env.random.one_in(4) => self.alter(CopyAction::Claim),
            Stage::Copy | Stage::Fenced | Stage::Done => self.append(env),
        }
    }

    fn sent(&mut self, history: &mut History) {
        self.new.drain(..).for_each(|batch| history.extend_source(batch));
    }

    fn requests_behind(&self) -> Vec<ClientRequest> {
        if self.is_producing { self.producer.requests_behind() } else { Vec::new() }
    }

    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction {
        match (answer, self.stage) {
            (answer, _) if self.is_producing => return self.producer.answer(env, history, answer),
            (ClientAnswer::Copies(response), _) => self.stage = self.altered(env, &response),
            (ClientAnswer::Copied(Ok(bounds)), Stage::Measure) => {
                (self.from, self.stage) = (bounds.log_end_offset, Stage::Reclaim);
                self.source.fork_at(self.from);
                self.batches.clear();
            }
            (ClientAnswer::Copied(Err(Failure::CopyFenced)), Stage::Measure) => self.stage = Stage::Seal,
            (ClientAnswer::Copied(Ok(bounds)), stage) => {
                history.check_copied(env, self.tp, bounds.log_end_offset, self.source.end);
                self.from = self.source.end;
                self.batches.clear();
                if stage == Stage::Copy && self.has_source_ended(env) && self.source.is_stable() {
                    self.stage = Stage::Open;
                }
            }
            (ClientAnswer::Copied(Err(Failure::CopyFenced)), Stage::Copy) => self.stage = Stage::Claim,
            (ClientAnswer::Copied(Err(Failure::CopyFenced)), _) => {
                env.trace.count("appends behind a promotion")
            }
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
