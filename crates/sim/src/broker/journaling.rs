//! Drives the journals of the log directories: syncs that wait together share one write, and segments are synced later.

use std::sync::Arc;

use ottla_storage::journal::JournalLimits;

use super::Process;
use crate::env::Env;
use crate::faults::HEALED_US;
use crate::message::{Timer, Tp};

/// How the journal is used in a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalConfig {
    /// When it is enabled.
    from_us: u64,
    limits: JournalLimits,
}

impl JournalConfig {
    /// One run in five has no journal, and one gets it in the middle. Its files are small, so that they often take turns.
    pub(crate) fn draw(env: &mut Env, seed: u64) -> Option<Self> {
        let from_us = match seed % 5 {
            4 => return None,
            3 => env.random.below(HEALED_US),
            _ => 0,
        };
        let limits = JournalLimits {
            entry_bytes: 1 << env.random.between(8, 13),
            file_bytes: 1 << env.random.between(11, 17),
            few_segments: if env.random.one_in(3) { 1 } else { 32 },
        };
        Some(Self { from_us, limits })
    }
}

/// The timers that are set for the journal of a directory.
#[derive(Clone, Copy, Default)]
pub(super) struct Journaling {
    is_enabled: bool,
    is_write_due: bool,
    is_retiring_due: bool,
}

impl Process {
    /// Has the next write of its directory's journal look at the sync that a partition has begun. False if there is no journal.
    pub(super) fn offer_to_journal(&mut self, env: &mut Env, tp: Tp) -> bool {
        let Some(config) = self.config.journal.filter(|config| config.from_us <= env.now_us) else {
            return false;
        };
        let directory = self.directory_of(&self.partitions[&tp]);
        let at = self.owner.directories.iter().position(|other| Arc::ptr_eq(other, directory));
        let at = at.expect("it is one of them");
        if !std::mem::replace(&mut self.journaling[at].is_enabled, true) {
            self.owner.directories[at].journal().enable(config.limits);
        }
        if !std::mem::replace(&mut self.journaling[at].is_write_due, true) {
            let longest_us = if env.random.one_in(30) { 30_000 } else { 1000 };
            let after_us = env.random.below(longest_us) + self.hangs_until_us.saturating_sub(env.now_us);
            self.wait(env, after_us, Timer::Journal(at));
        }
        self.syncing.get_or_default(tp).awaits_journal = Some(at);
        true
    }

    /// Writes the journal of a directory for all syncs that wait for it. Each then goes on by itself.
    pub(super) fn write_journal(&mut self, env: &mut Env, at: usize) {
        self.journaling[at].is_write_due = false;
        let waiting = self.syncing.iter_mut().filter_map(|(tp, syncing)| {
            syncing.awaits_journal.take_if(|awaited| *awaited == at)?;
            Some((*tp, syncing.under_way.take()?))
        });
        let (partitions, mut tickets): (Vec<_>, Vec<_>) = waiting.unzip();
        let journal = Arc::clone(self.owner.directories[at].journal());
        if journal.write(&mut tickets) > 1 {
            env.trace.count("journal groups");
        }
        for (tp, ticket) in partitions.into_iter().zip(tickets) {
            env.trace.count(if ticket.is_journaled() { "journaled" } else { "not journaled" });
            self.run_sync(env, tp, ticket);
        }
        if journal.wants_retiring() && !std::mem::replace(&mut self.journaling[at].is_retiring_due, true) {
            let after_us = env.random.below(1_000_000);
            self.wait(env, after_us, Timer::Retire(at));
        }
    }

    /// Retires journal files that are not full, as their age would.
    pub(super) fn retire_old_journals(&mut self, env: &mut Env) {
        for at in 0..self.owner.directories.len() {
            if self.journaling[at].is_enabled && env.random.one_in(3) {
                self.retire_journal(env, at);
            }
        }
    }

    /// Syncs the segments of the oldest journal file, and removes it.
    pub(super) fn retire_journal(&mut self, env: &mut Env, at: usize) {
        self.journaling[at].is_retiring_due = false;
        match self.owner.directories[at].journal().retire() {
            Ok(()) => env.trace.count("journal files retired"),
            Err(error) => env.trace.tell(|| format!("broker {} cannot retire a journal: {error}", self.id)),
        }
    }
}
