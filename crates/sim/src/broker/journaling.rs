//! Does the work of each log directory's group commit by timers, where a broker has threads.

use std::sync::Arc;

use ottla_partition::Partition;
use ottla_partition::commit::{GroupCommit, LIGHT_LANE, Work};
use ottla_partition::flush::Flush;
use ottla_partition::observers::HealthObserver as _;
use ottla_partition::partition::SyncUrgency;
use ottla_storage::directory::LogDirectory;
use ottla_storage::files::is_no_space;
use ottla_storage::journal::JournalLimits;
use ottla_storage::pacing::Pacer;

use super::Process;
use crate::env::Env;
use crate::message::{SyncJob, Timer, Tp};
use crate::small_map::SmallMap;

/// How the journal is used in a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalConfig {
    pub(super) limits: JournalLimits,
    /// Whether the disks behave as if they were saturated.
    is_saturated: bool,
}

impl JournalConfig {
    /// In one run in five, all batches are too large for the journal. Otherwise its files are small, so that they often take turns.
    pub(crate) fn draw(env: &mut Env, seed: u64) -> Self {
        if seed % 5 == 4 {
            return Self {
                limits: JournalLimits { entry_bytes: 0, ..JournalLimits::default() },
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
        Self { limits, is_saturated: seed % 3 == 1 }
    }

    /// Neither kind waits or reads a clock.
    pub(super) fn pacer(self) -> Arc<Pacer> {
        if self.is_saturated { Pacer::fixed(self.limits.backlog_bytes) } else { Pacer::unpaced() }
    }
}

/// The syncs of a process.
pub(super) struct Syncs {
    /// In the order of the directories.
    commits: Vec<GroupCommit>,
    /// When each job that is wanted is to begin.
    due_us: SmallMap<SyncJob, u64>,
    /// Each flush with whether its bytes have reached the disk.
    running: SmallMap<SyncJob, (Flush, bool)>,
}

impl Syncs {
    pub(super) fn of(directories: &[LogDirectory]) -> Self {
        let commits = directories.iter().map(|it| GroupCommit::new(it.journal().clone())).collect();
        Self { commits, due_us: SmallMap::default(), running: SmallMap::default() }
    }

    pub(super) fn is_flushing(&self, partition: &Arc<Partition>) -> bool {
        self.running.values().any(|(flush, _)| flush.includes(partition))
    }
}

impl Process {
    pub(super) fn want_sync(&mut self, env: &mut Env, tp: Tp, urgency: SyncUrgency) {
        match urgency {
            SyncUrgency::Now => self.request_sync(env, tp),
            SyncUrgency::Soon => self.want_job(env, SyncJob::Request(tp), 2_000),
            SyncUrgency::Later => self.want_job(env, SyncJob::Request(tp), 100_000),
        }
    }

    fn request_sync(&mut self, env: &mut Env, tp: Tp) {
        let Some(partition) = self.partitions.get(&tp).cloned() else { return };
        let directory = self.directory_of(&partition);
        let at = self.owner.directories.iter().position(|other| Arc::ptr_eq(other, directory));
        self.with_commit(env, at.expect("it is one of them"), |commit, schedule| {
            commit.request(&[partition], schedule)
        });
    }

    /// Calls the group commit of a directory, and sets timers for the work that becomes due.
    fn with_commit<T>(
        &mut self,
        env: &mut Env,
        at: usize,
        call: impl FnOnce(&GroupCommit, &mut dyn FnMut(Work)) -> T,
    ) -> T {
        let mut due = Vec::new();
        let result = call(&self.syncs.commits[at], &mut |work| due.push(work));
        for work in due {
            let (job, longest_us) = match work {
                // The running flush asks again at its end, so no timer is needed.
                Work::Alone(partition) if self.syncs.is_flushing(&partition) => {
                    assert!(Flush::alone(&partition).is_none(), "a partition has one flush at a time");
                    continue;
                }
                Work::Alone(partition) => {
                    (SyncJob::Alone((partition.key().topic_id, partition.key().index)), 100)
                }
                Work::Group(lane) => {
                    (SyncJob::Group(at, lane), if env.random.one_in(30) { 30_000 } else { 1000 })
                }
                Work::WriteBack => (SyncJob::WriteBack(at), 500_000),
            };
            let after_us = env.random.below(longest_us);
            self.want_job(env, job, after_us);
        }
        result
    }

    fn want_job(&mut self, env: &mut Env, job: SyncJob, after_us: u64) {
        if self.syncs.due_us.get(&job).is_none_or(|due_us| env.now_us + after_us < *due_us) {
            self.syncs.due_us.insert(job, env.now_us + after_us);
            self.wait(env, after_us, Timer::Flush(job));
        }
    }

    pub(super) fn begin_job(&mut self, env: &mut Env, job: SyncJob) {
        let is_due = self.syncs.due_us.get(&job).is_some_and(|due_us| *due_us <= env.now_us);
        if !is_due || self.syncs.running.get(&job).is_some() {
            return;
        }
        self.syncs.due_us.remove(&job);
        let flush = match job {
            SyncJob::Request(tp) => return self.request_sync(env, tp),
            SyncJob::WriteBack(at) => return self.write_back(env, at),
            SyncJob::Alone(tp) => self.partitions.get(&tp).and_then(Flush::alone),
            SyncJob::Group(at, lane) => {
                self.with_commit(env, at, |commit, schedule| commit.begin_group(lane, schedule))
            }
        };
        let Some(mut flush) = flush else { return };
        if matches!(job, SyncJob::Group(_, lane) if lane != LIGHT_LANE) {
            env.trace.count(if flush.bypasses_journal() { "journal bypasses" } else { "heavy groups" });
        }
        let is_synced = env.random.one_in(2);
        if is_synced {
            sync(env, &mut flush);
        }
        self.syncs.running.insert(job, (flush, is_synced));
        let slow_us = if env.random.one_in(60) { env.random.below(60_000) } else { 0 };
        let takes_us =
            env.random.between(200, 2000) + slow_us + self.hangs_until_us.saturating_sub(env.now_us);
        let takes_us = env.slow_nodes.begin_sync(env.now_us, self.address(), takes_us);
        self.wait(env, takes_us, Timer::Flushed(job));
    }

    pub(super) fn end_job(&mut self, env: &mut Env, job: SyncJob) {
        let Some((mut flush, is_synced)) = self.syncs.running.remove(&job) else { return };
        if !is_synced {
            sync(env, &mut flush);
        }
        if self.syncs.due_us.get(&job).is_some() {
            self.wait(env, 0, Timer::Flush(job));
        }
        if let SyncJob::Group(at, lane) = job {
            self.with_commit(env, at, |commit, schedule| commit.end_group(lane, flush, schedule));
        } else {
            flush.end();
        }
    }

    /// Ends the running flushes that a broker would wait for.
    pub(super) fn finish_flushes(&mut self, env: &mut Env, is_awaited: impl Fn(&Flush) -> bool) {
        let awaited = self.syncs.running.iter().filter(|(_, (flush, _))| is_awaited(flush));
        for job in awaited.map(|(job, _)| *job).collect::<Vec<_>>() {
            self.end_job(env, job);
        }
    }

    /// Gives the group commits their tick, and now and then retires files that are not full, as their age would.
    pub(super) fn tick_syncs(&mut self, env: &mut Env) {
        for at in 0..self.syncs.commits.len() {
            if env.random.one_in(3) {
                self.syncs.commits[at].expire_entries();
            }
            self.with_commit(env, at, GroupCommit::tick);
        }
    }

    fn write_back(&mut self, env: &mut Env, at: usize) {
        match self.with_commit(env, at, GroupCommit::write_back) {
            Ok(true) => env.trace.count("journal files retired"),
            Ok(false) => {}
            Err(error) if is_no_space(&error) => {
                env.trace.count("full behind the journal");
                self.owner.no_room(&self.owner.directories[at], 0);
            }
            Err(error) => env.trace.tell(|| format!("broker {} cannot retire a journal: {error}", self.id)),
        }
    }
}

fn sync(env: &mut Env, flush: &mut Flush) {
    env.trace.count(["not journaled", "journaled", "journal groups"][flush.sync().min(2)]);
}
