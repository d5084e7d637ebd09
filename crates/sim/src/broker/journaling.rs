//! Does the jobs of each log directory's committer by timers, where a broker has threads.

use std::sync::Arc;

use ottla_partition::Partition;
use ottla_partition::commit::{Committer, Job, JobKind, Route};
use ottla_partition::observers::HealthObserver as _;
use ottla_partition::partition::SyncUrgency;
use ottla_storage::directory::LogDirectory;
use ottla_storage::files::is_no_space;
use ottla_storage::journal::{Journal, JournalLimits};
use ottla_storage::pacing::{Pacer, WriterClass};

use super::Process;
use crate::env::Env;
use crate::message::{SyncJob, Timer, Tp};
use crate::small_map::SmallMap;

/// How the journal is used in a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalConfig {
    limits: JournalLimits,
    /// False for the format of the last release.
    overlaps: bool,
    /// Whether the disks behave as if they were saturated.
    is_saturated: bool,
}

impl JournalConfig {
    /// In one run in five, all batches are too large for the journal. Otherwise its files are small, so that they often take turns.
    pub(crate) fn draw(env: &mut Env, seed: u64) -> Self {
        if seed % 5 == 4 {
            return Self {
                limits: JournalLimits { entry_bytes: 0, ..JournalLimits::default() },
                overlaps: false,
                is_saturated: false,
            };
        }
        let limits = JournalLimits {
            entry_bytes: 1 << env.random.between(7, 14),
            file_bytes: 1 << env.random.between(12, 17),
            few_segments: if env.random.one_in(3) { 1 } else { 32 },
            block_bytes: 512,
            buffer_bytes: 1 << env.random.between(11, 18),
            backlog_bytes: 16 << (seed % 7),
        };
        Self { limits, overlaps: seed % 4 != 2, is_saturated: seed % 3 == 1 }
    }

    pub(super) fn apply_to(self, journal: &Journal) {
        journal.set_limits(self.limits);
        if self.overlaps {
            journal.allow_overlapping_frames();
        }
    }

    /// Neither kind waits or reads a clock.
    pub(super) fn pacer(self) -> Arc<Pacer> {
        if self.is_saturated { Pacer::fixed(self.limits.backlog_bytes) } else { Pacer::unpaced() }
    }
}

/// The syncs of a process.
pub(super) struct Syncs {
    /// In the order of the directories.
    committers: Vec<Committer>,
    /// When each step that is wanted is due.
    due_us: SmallMap<SyncJob, u64>,
    /// By their numbers, each with the index of its directory.
    running: SmallMap<u64, (usize, Job)>,
    begun: u64,
}

impl Syncs {
    pub(super) fn of(directories: &[LogDirectory]) -> Self {
        let committers = directories.iter().map(|it| Committer::new(it.journal().clone())).collect();
        Self { committers, due_us: SmallMap::default(), running: SmallMap::default(), begun: 0 }
    }

    pub(super) fn is_flushing(&self, partition: &Arc<Partition>) -> bool {
        self.running.values().any(|(_, job)| job.includes(partition))
    }
}

impl Process {
    pub(super) fn want_sync(&mut self, env: &mut Env, tp: Tp, urgency: SyncUrgency) {
        match urgency {
            SyncUrgency::Now | SyncUrgency::Soon => self.request_sync(env, tp),
            SyncUrgency::Later => self.want_job(env, SyncJob::Request(tp), 100_000),
        }
    }

    fn request_sync(&mut self, env: &mut Env, tp: Tp) {
        let Some(partition) = self.partitions.get(&tp).cloned() else { return };
        let directory = self.directory_of(&partition);
        let at = self.owner.directories.iter().position(|other| Arc::ptr_eq(other, directory));
        let at = at.expect("it is one of them");
        if self.syncs.committers[at].request(&[partition]) {
            self.wake(env, at);
        }
    }

    /// Stands for a thread that is woken.
    fn wake(&mut self, env: &mut Env, at: usize) {
        let longest_us = if env.random.one_in(30) { 30_000 } else { 1000 };
        let after_us = env.random.below(longest_us);
        self.want_job(env, SyncJob::Next(at), after_us);
    }

    fn want_job(&mut self, env: &mut Env, job: SyncJob, after_us: u64) {
        if self.syncs.due_us.get(&job).is_none_or(|due_us| env.now_us + after_us < *due_us) {
            self.syncs.due_us.insert(job, env.now_us + after_us);
            self.wait(env, after_us, Timer::Flush(job));
        }
    }

    pub(super) fn begin_job(&mut self, env: &mut Env, wanted: SyncJob) {
        if self.syncs.due_us.get(&wanted).is_none_or(|due_us| *due_us > env.now_us) {
            return;
        }
        self.syncs.due_us.remove(&wanted);
        let at = match wanted {
            SyncJob::Request(tp) => return self.request_sync(env, tp),
            SyncJob::Next(at) => at,
        };
        let committer = &self.syncs.committers[at];
        let Some((mut job, has_more)) = committer.next() else { return };
        let is_frame = |job: &Job| matches!(job.kind(), JobKind::Group(_, Route::Frame | Route::PacedFrame));
        match job.kind() {
            JobKind::Group(_, Route::Bypass) => env.trace.count("journal bypasses"),
            JobKind::Group(WriterClass::Heavy, _) => env.trace.count("heavy groups"),
            JobKind::Group(..) if self.syncs.running.values().any(|(own, it)| *own == at && is_frame(it)) => {
                env.trace.count("overlapping frames");
            }
            JobKind::Group(..)
            | JobKind::Sync
            | JobKind::PacedSync
            | JobKind::Retirement
            | JobKind::Sweep => {}
        }
        let takes_us = if matches!(job.kind(), JobKind::Retirement | JobKind::Sweep) {
            env.random.below(500_000)
        } else {
            // The bytes reach the disk at the job's beginning or at its end.
            if env.random.one_in(2) {
                job.sync(committer);
            } else {
                job.begin(committer);
            }
            let slow_us = if env.random.one_in(60) { env.random.below(60_000) } else { 0 };
            let takes_us =
                env.random.between(200, 2000) + slow_us + self.hangs_until_us.saturating_sub(env.now_us);
            env.slow_nodes.begin_sync(env.now_us, self.address(), takes_us)
        };
        self.syncs.begun += 1;
        self.syncs.running.insert(self.syncs.begun, (at, job));
        self.wait(env, takes_us, Timer::Flushed(self.syncs.begun));
        if has_more {
            self.wake(env, at);
        }
    }

    pub(super) fn end_job(&mut self, env: &mut Env, number: u64) {
        let Some((at, mut job)) = self.syncs.running.remove(&number) else { return };
        let (committer, kind) = (&self.syncs.committers[at], job.kind());
        let journaled = job.sync(committer);
        match committer.end(job) {
            Ok(()) if kind == JobKind::Retirement => env.trace.count("journal files retired"),
            Ok(()) if kind == JobKind::Sweep => {}
            Ok(()) => env.trace.count(["not journaled", "journaled", "journal groups"][journaled.min(2)]),
            Err(error) if is_no_space(&error) => {
                env.trace.count("full behind the journal");
                self.owner.no_room(&self.owner.directories[at], 0);
            }
            Err(error) => env.trace.tell(|| format!("broker {} cannot retire a journal: {error}", self.id)),
        }
        if self.syncs.committers[at].leave() {
            self.wake(env, at);
        }
    }

    /// Ends the running jobs that a broker would wait for.
    pub(super) fn finish_flushes(&mut self, env: &mut Env, is_awaited: impl Fn(&Job) -> bool) {
        let awaited = self.syncs.running.iter().filter(|(_, (_, job))| is_awaited(job));
        for number in awaited.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.end_job(env, number);
        }
    }

    /// Gives the committers their tick, and now and then retires files that are not full, as their age would.
    pub(super) fn tick_syncs(&mut self, env: &mut Env) {
        for at in 0..self.syncs.committers.len() {
            if env.random.one_in(3) {
                self.syncs.committers[at].expire_entries();
            }
            if self.syncs.committers[at].tick() {
                self.wake(env, at);
            }
        }
    }
}
