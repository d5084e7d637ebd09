//! Opens a copy without its source: claims it, stores its fork as its note, aborts the open transactions behind that, and opens it. It is
//! interrupted at any step, and begins again knowing only what the cluster tells.

use bytes::Bytes;
use ottla_cluster::copy_action::CopyAction;
use ottla_partition::copied::CopiedBounds;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_copies::{AlterCopiesResponse, WantedCopy};
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::BatchHeader;

use super::copier::{ORIGIN, alter_copy};
use super::source::at_offset;
use super::{NextAction, Workload};
use crate::env::Env;
use crate::faults::{FIRST_US, HEALED_US};
use crate::history::{History, promotion_marker};
use crate::message::{ClientAnswer, ClientRequest, Failure, Tp};
use crate::world::END_US;

pub(crate) struct Promoter {
    tp: Tp,
    stage: Stage,
    copy_epoch: i32,
    /// The fork; empty until that is stored.
    note: Bytes,
    /// Where the log ended when it last asked.
    end: Offset,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// The source is not lost yet.
    Wait,
    Claim,
    /// Asks for the log's bounds, by appending nothing.
    Look,
    Note,
    /// Reads the first batch of an open transaction.
    Find(Offset),
    Abort(ProducerId, i16),
    Open,
    Done,
}

impl Promoter {
    pub(crate) fn new(tp: Tp) -> Self {
        Self { tp, stage: Stage::Wait, copy_epoch: 0, note: Bytes::new(), end: Offset(0) }
    }

    fn alter(&self, action: CopyAction, note: Bytes) -> ClientRequest {
        let (copy_epoch, end_offsets) = (self.copy_epoch, vec![self.end.0]);
        alter_copy(
            self.tp,
            action,
            ORIGIN,
            WantedCopy { copy_epoch, note, end_offsets, ..WantedCopy::default() },
        )
    }

    fn append(&self, from: Offset, batches: Vec<u8>) -> ClientRequest {
        ClientRequest::Copy { tp: self.tp, copy_epoch: self.copy_epoch, from, batches: batches.into() }
    }

    fn altered(&mut self, response: &AlterCopiesResponse) -> Stage {
        match (self.stage, ErrorCode::from_code(response.error_code)) {
            (Stage::Claim | Stage::Note, Some(ErrorCode::None)) => {
                (self.copy_epoch, self.note) =
                    (response.topics[0].copy_epoch, response.topics[0].note.clone());
                Stage::Look
            }
            (Stage::Open, Some(ErrorCode::None))
            | (Stage::Claim, Some(ErrorCode::ProducerFenced | ErrorCode::PolicyViolation)) => Stage::Done,
            (_, Some(ErrorCode::ProducerFenced)) => Stage::Claim,
            (stage, _) => stage,
        }
    }

    fn looked(&mut self, bounds: CopiedBounds) -> Stage {
        self.end = bounds.log_end_offset;
        if self.note.is_empty() {
            Stage::Note
        } else {
            bounds.first_open_offset.map_or(Stage::Open, Stage::Find)
        }
    }
}

impl Workload for Promoter {
    fn tp(&self) -> Tp {
        self.tp
    }

    fn request(&mut self, env: &mut Env, epoch: LeaderEpoch) -> ClientRequest {
        if !matches!(self.stage, Stage::Wait | Stage::Claim | Stage::Done)
            && !env.is_healed
            && env.random.one_in(10)
        {
            env.trace.count("promotions interrupted");
            *self = Self { stage: Stage::Claim, ..Self::new(self.tp) };
        }
        match self.stage {
            Stage::Wait | Stage::Done => self.alter(CopyAction::Describe, Bytes::new()),
            Stage::Claim => self.alter(CopyAction::Claim, Bytes::new()),
            Stage::Look => self.append(Offset(0), Vec::new()),
            Stage::Note => self.alter(CopyAction::Note, Bytes::copy_from_slice(&self.end.0.to_be_bytes())),
            Stage::Find(offset) => ClientRequest::Fetch { tp: self.tp, offset, epoch },
            Stage::Abort(id, epoch) => {
                self.append(self.end, at_offset(self.end, promotion_marker(id, epoch)))
            }
            Stage::Open => self.alter(CopyAction::Open, self.note.clone()),
        }
    }

    fn answer(&mut self, env: &mut Env, _: &mut History, answer: ClientAnswer) -> NextAction {
        self.stage = match (answer, self.stage) {
            (_, Stage::Wait) => {
                self.stage = Stage::Claim;
                return NextAction::after(env.random.between(FIRST_US, HEALED_US).saturating_sub(env.now_us));
            }
            (ClientAnswer::Copies(response), _) => self.altered(&response),
            (ClientAnswer::Copied(Ok(bounds)), _) => self.looked(bounds),
            (ClientAnswer::Copied(Err(Failure::CopyFenced)), _) => Stage::Claim,
            (ClientAnswer::Fetched(Ok((batches, _))), _) => BatchHeader::parse(&batches)
                .map_or(Stage::Look, |first| Stage::Abort(first.producer_id, first.producer_epoch)),
            _ => return NextAction::look_again(env),
        };
        NextAction::after(if matches!(self.stage, Stage::Done) { END_US } else { env.random.below(100_000) })
    }

    fn served_us(&self) -> u64 {
        if matches!(self.stage, Stage::Done) { 2 * END_US } else { 0 }
    }

    fn name(&self) -> String {
        format!("the promotion, at {:?}", self.stage)
    }
}
