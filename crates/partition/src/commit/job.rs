//! What a committer's thread does: it begins a job, syncs it, and hands it back.

use std::io;
use std::sync::Arc;

use ottla_storage::log::{JournalTicket, SyncTicket};
use ottla_storage::pacing::WriterClass;

use super::{Committer, Route};
use crate::Partition;
use crate::flush::{Flush, Frame};

/// What a job is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobKind {
    /// The partitions of a plan's group.
    Group(WriterClass, Route),
    /// A sync of one partition that goes to the device at once.
    Sync,
    /// One that waits for the pacer.
    PacedSync,
    /// Retires a file of the journal.
    Retirement,
    /// Writes idle buffers and dirty segments.
    Sweep,
}

impl JobKind {
    /// Whether it goes to the device at once, and has few bytes.
    #[must_use]
    pub fn is_urgent(self) -> bool {
        matches!(self, Self::Group(_, Route::Frame) | Self::Sync)
    }
}

/// A job that has its partitions. Each step blocks.
#[derive(Debug)]
#[must_use = "hand it to Committer::end"]
pub struct Job {
    pub(super) kind: JobKind,
    /// About the bytes of its partitions.
    pub(super) size_bytes: u64,
    pub(super) flush: Flush,
    pub(super) stage: Stage,
}

#[derive(Debug, Default)]
pub(super) enum Stage {
    #[default]
    Planned,
    FramePlaced(Frame),
    FrameSynced(Vec<JournalTicket>),
    SegmentsBegun(Vec<SyncTicket>),
    SegmentsSynced(Vec<SyncTicket>),
    WrittenBack(io::Result<()>),
}

impl Job {
    /// What it is for.
    #[must_use]
    pub fn kind(&self) -> JobKind {
        self.kind
    }

    /// Whether it has this partition.
    #[must_use]
    pub fn includes(&self, partition: &Arc<Partition>) -> bool {
        self.flush.includes(partition)
    }

    /// Takes the tickets, unless that is done. The job covers what its partitions have now.
    pub fn begin(&mut self, committer: &Committer) {
        self.stage = match (std::mem::take(&mut self.stage), self.kind) {
            (Stage::Planned, JobKind::Group(class, route @ (Route::Frame | Route::PacedFrame))) => {
                let paced_bytes = (route == Route::PacedFrame).then_some(self.size_bytes);
                let turn = &committer.turns[class as usize];
                Stage::FramePlaced(self.flush.begin_frame(&committer.journal, paced_bytes, turn))
            }
            (Stage::Planned, JobKind::Group(_, Route::Bypass) | JobKind::Sync | JobKind::PacedSync) => {
                Stage::SegmentsBegun(self.flush.begin_segments())
            }
            (stage, _) => stage,
        };
    }

    /// Begins the job and does its I/O, unless that is done. Returns for how many partitions the journal has made tails durable.
    pub fn sync(&mut self, committer: &Committer) -> usize {
        self.begin(committer);
        let journal = &committer.journal;
        self.stage = match std::mem::take(&mut self.stage) {
            Stage::FramePlaced(frame) => Stage::FrameSynced(self.flush.sync_frame(journal, frame)),
            Stage::SegmentsBegun(mut tickets) => {
                self.flush.sync_segments(&mut tickets, true);
                Stage::SegmentsSynced(tickets)
            }
            Stage::Planned if journal.fenced().is_some() => Stage::WrittenBack(Ok(())),
            Stage::Planned if self.kind == JobKind::Retirement => Stage::WrittenBack(journal.retire()),
            Stage::Planned => {
                Stage::WrittenBack(journal.write_idle_buffers().and_then(|()| journal.write_back_current()))
            }
            synced @ (Stage::FrameSynced(_) | Stage::SegmentsSynced(_) | Stage::WrittenBack(_)) => synced,
        };
        let Stage::FrameSynced(tickets) = &self.stage else { return 0 };
        tickets.iter().filter(|ticket| ticket.is_durable()).count()
    }

    /// Tells the partitions what is on disk now. The error is that of a retirement or a sweep.
    pub(super) fn tell(&mut self) -> io::Result<()> {
        match std::mem::take(&mut self.stage) {
            Stage::FrameSynced(tickets) => self.flush.end_frame(tickets),
            Stage::SegmentsSynced(tickets) => self.flush.end_segments(tickets, true),
            Stage::WrittenBack(result) => return result,
            Stage::Planned | Stage::FramePlaced(_) | Stage::SegmentsBegun(_) => {
                unreachable!("a job is synced before it ends")
            }
        }
        Ok(())
    }
}
