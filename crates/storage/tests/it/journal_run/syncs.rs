//! The syncs of a process, in steps between which everything else can happen. Frames are written and ended in any order.

use ottla_storage::log::{JournalTicket, JournalWrite, SyncTicket};
use ottla_storage::pacing::IoClass;

use super::{LOGS, Process, journal_files};

/// How many syncs may be running when another one begins.
const RUNNING_MAX: usize = 3;

/// A sync, with the log of each ticket.
pub struct Running {
    owners: Vec<usize>,
    stage: Stage,
}

enum Stage {
    FrameBegun(Vec<JournalTicket>),
    FramePlaced(JournalWrite),
    FrameWritten(JournalWrite),
    FrameFinished(Vec<JournalTicket>),
    Begun(Vec<SyncTicket>),
    Synced(Vec<SyncTicket>),
}

impl Process {
    pub(super) fn is_syncing(&self, index: usize) -> bool {
        self.syncs.iter().any(|running| running.owners.contains(&index))
    }

    pub(super) fn count_frames(&self) -> usize {
        self.syncs.iter().filter(|it| !matches!(it.stage, Stage::Begun(_) | Stage::Synced(_))).count()
    }

    pub(super) fn advance_sync(&mut self) -> &'static str {
        let is_placed = |running: &Running| matches!(running.stage, Stage::FramePlaced(_));
        let may_begin = self.syncs.len() < RUNNING_MAX && self.syncs.last().is_none_or(is_placed);
        if may_begin && self.begin_syncs() || self.syncs.is_empty() {
            return "begin syncs";
        }
        // The latest one is preferred, so that it overtakes the others.
        let at = (self.random.below(self.syncs.len() as u64 + 1) as usize).min(self.syncs.len() - 1);
        self.advance(at)
    }

    /// Begins a frame and a sync of segments, as far as there are logs for them. False if there is none.
    pub(super) fn begin_syncs(&mut self) -> bool {
        let skipped = self.random.below(3 * LOGS as u64) as usize;
        let (mut framed, mut direct) = ((Vec::new(), Vec::new()), (Vec::new(), Vec::new()));
        for index in (0..LOGS).filter(|index| *index != skipped) {
            let is_syncing = self.is_syncing(index);
            let log = &mut self.logs[index].log;
            if let Some(ticket) = log.journal_begin(self.directory.journal()) {
                framed.extend([(index, ticket)]);
                self.count("tickets behind others", usize::from(is_syncing));
            } else if log.wants_sync() && !is_syncing {
                direct.extend([(index, log.sync_begin())]);
            }
        }
        let before = self.syncs.len();
        self.syncs.push(Running { owners: direct.0, stage: Stage::Begun(direct.1) });
        self.syncs.push(Running { owners: framed.0, stage: Stage::FrameBegun(framed.1) });
        self.syncs.retain(|running| !running.owners.is_empty());
        self.syncs.len() > before
    }

    fn advance(&mut self, at: usize) -> &'static str {
        let (Running { owners, stage }, journal) = (self.syncs.remove(at), self.directory.journal().clone());
        let (stage, what) = match stage {
            Stage::FrameBegun(tickets) => {
                (Stage::FramePlaced(JournalWrite::begin(&journal, tickets)), "place a frame")
            }
            Stage::FramePlaced(frame) if frame.overlaps() && self.random.below(4) > 0 => {
                frame.write();
                let overtakes = self.syncs[..at].iter().any(|it| matches!(it.stage, Stage::FramePlaced(_)));
                self.count("frames out of order", usize::from(overtakes));
                (Stage::FrameWritten(frame), "write a frame")
            }
            Stage::FramePlaced(frame) | Stage::FrameWritten(frame) => {
                let tickets = frame.finish();
                let taken = tickets.iter().filter(|ticket| ticket.is_durable()).count();
                self.count("journaled", taken);
                self.count("declined", tickets.len() - taken);
                self.count("groups", usize::from(taken > 1));
                self.count("two files", usize::from(journal_files(&self.files).len() == 2));
                (Stage::FrameFinished(tickets), "finish a frame")
            }
            Stage::FrameFinished(tickets) => {
                for (index, ticket) in owners.into_iter().zip(tickets) {
                    if let Err(error) = self.logs[index].log.journal_end(ticket) {
                        self.directory.fence(&error.to_string());
                    }
                }
                return "end a frame";
            }
            Stage::Begun(mut tickets) => {
                if journal.pacer().device().avoids_bursts() {
                    SyncTicket::write_back(&mut tickets, &journal, IoClass::Writes, &|| Box::new(()));
                }
                self.count("direct", tickets.len());
                // The tickets keep the results.
                tickets.iter_mut().for_each(|ticket| drop(ticket.sync()));
                (Stage::Synced(tickets), "sync")
            }
            Stage::Synced(tickets) => {
                for (index, ticket) in owners.into_iter().zip(tickets) {
                    if let Err(error) = self.logs[index].log.sync_end(ticket)
                        && !error.is_no_space()
                    {
                        self.directory.fence(&error.to_string());
                    }
                }
                return "end syncs";
            }
        };
        self.syncs.insert(at, Running { owners, stage });
        what
    }

    pub(super) fn finish_sync(&mut self) {
        while !self.syncs.is_empty() {
            self.advance(0);
        }
    }
}
