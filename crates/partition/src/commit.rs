//! The committer of one log directory: it keeps the partitions that wait for a sync, and turns them into [`Job`]s as `plan` decides. It has
//! no threads and no clock. The broker does the jobs on a pool of threads, and the simulation by timers.
//!
//! A call that returns `true` asks for a thread, which calls [`Committer::next`] until there is no job left. The pacer decides who is a
//! light writer. Internal topics, and partitions that have only transaction markers to sync, are always light.
//!
//! * A partition that asks for a sync waits here once, or asks again when the flush that keeps it busy has ended.
//! * The partitions of one request begin to wait together.
//! * While a job may begin, a thread is on its way, or a job is ending.
//!
//! `state` is taken under a partition's lock, and before the journal's locks, the pacer's and a partition's flush gate. No permit is
//! dropped under it.

mod job;
mod plan;

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_cluster::topic_name::is_internal;
use ottla_storage::journal::Journal;
use ottla_storage::pacing::{DeviceState, WriterClass};

use crate::Partition;
use crate::flush::{Flush, FlushPermit};

use job::Stage;
pub use job::{Job, JobKind};
use plan::{Device, Plan, Room, Waiting, plan};
pub use plan::{GROUP_PARTITIONS_MAX, Route};

/// Syncs of single partitions that run simultaneously, of each kind. Paced ones exceed this if the device needs more to stay busy.
const SYNCS_MIN: usize = 2;
const PACED_SYNCS_MAX: usize = 32;
/// Creating the journal's file costs about what it saves in so many syncs of lone partitions.
const LONE_SYNCS_MIN: u64 = 64;
/// Groups wait for room in the journal for so many ticks. Then they go without it: only a flush shows whether the disk hangs.
const ROOM_TICKS_MAX: u8 = 2;

const CLASSES: [WriterClass; 2] = [WriterClass::Light, WriterClass::Heavy];

/// The syncs of one log directory.
#[derive(Debug)]
pub struct Committer {
    journal: Arc<Journal>,
    state: Mutex<State>,
    /// By [`WriterClass`]. Held while a frame takes its tickets and is placed, and so before a partition's lock.
    turns: [Mutex<()>; 2],
}

#[derive(Debug, Default)]
struct State {
    /// By [`WriterClass`].
    lines: [Line; 2],
    /// The partitions that are to get a [`JobKind::Sync`].
    syncs: VecDeque<Arc<Partition>>,
    /// Those for a [`JobKind::PacedSync`], the light writers first.
    paced_syncs: VecDeque<Arc<Partition>>,
    /// The kind and the bytes of each job that has not ended.
    running: Vec<(JobKind, u64)>,
    /// Jobs whose partitions become free one by one. A group that began now would get only some of them.
    ending: usize,
    /// As of the last call of [`Committer::next`].
    device: DeviceState,
    is_thread_wanted: bool,
    lone_syncs: u64,
    is_retirement_due: bool,
    is_sweep_due: bool,
    /// For how many ticks the journal has been full.
    full_ticks: u8,
    /// The last retirement has failed, so it is tried again only at a tick.
    is_stuck: bool,
    is_stopped: bool,
}

/// The partitions of one class that wait for a plan.
#[derive(Debug, Default)]
struct Line {
    partitions: Vec<Arc<Partition>>,
    /// About the bytes of their tails.
    size_bytes: u64,
    /// Whether one has joined since the last plan that may need a sync of its own.
    has_long_tail: bool,
}

fn is_light(partition: &Arc<Partition>) -> bool {
    partition.flushing().queued_as() == Some(WriterClass::Light)
}

impl State {
    /// The number and the bytes of the running jobs of some kinds.
    fn running(&self, is_meant: impl Fn(JobKind) -> bool) -> (usize, u64) {
        let meant = self.running.iter().filter(|(kind, _)| is_meant(*kind));
        meant.fold((0, 0), |(count, sum), (_, size_bytes)| (count + 1, sum + size_bytes))
    }

    fn may_sync(&self) -> bool {
        !self.syncs.is_empty() && self.running(|kind| kind == JobKind::Sync).0 < SYNCS_MIN
    }

    fn may_sync_paced(&self) -> bool {
        let Some(first) = self.paced_syncs.front() else { return false };
        let (count, size_bytes) = self.running(|kind| kind == JobKind::PacedSync);
        count < SYNCS_MIN
            || count < PACED_SYNCS_MAX && (is_light(first) || size_bytes < self.device.window_bytes)
    }

    /// Begins a job with those of the partitions that are not busy.
    fn start(&mut self, kind: JobKind, partitions: impl IntoIterator<Item = Arc<Partition>>) -> Job {
        let is_exclusive = !matches!(kind, JobKind::Group(_, Route::Frame | Route::PacedFrame));
        let take = |partition: Arc<Partition>| {
            partition.flushing().leave_queue();
            FlushPermit::try_take(partition, is_exclusive)
        };
        let members: Vec<_> = partitions.into_iter().filter_map(take).collect();
        let size_bytes = members.iter().map(|member| member.unsynced_bytes()).sum();
        self.running.push((kind, size_bytes));
        Job { kind, size_bytes, flush: Flush::new(members), stage: Stage::Planned }
    }
}

impl Committer {
    /// For the directory of this journal.
    #[must_use]
    pub fn new(journal: Arc<Journal>) -> Self {
        Self { journal, state: Mutex::default(), turns: Default::default() }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic during a flush ends the process")
    }

    /// Has everything synced that was appended to the partitions of a request. Takes none of their locks.
    #[must_use = "true asks for a thread"]
    pub fn request(&self, partitions: &[Arc<Partition>]) -> bool {
        let mut state = self.lock();
        self.enqueue(&mut state, partitions);
        self.asks_for_thread(&mut state)
    }

    /// Like [`Committer::request`], for a thread that does the first urgent job itself.
    #[must_use = "true asks for another thread"]
    pub fn request_here(&self, partitions: &[Arc<Partition>]) -> (Option<Job>, bool) {
        let mut state = self.lock();
        self.enqueue(&mut state, partitions);
        (self.take_job(&mut state, true), self.asks_for_thread(&mut state))
    }

    fn enqueue(&self, state: &mut State, partitions: &[Arc<Partition>]) {
        if state.is_stopped {
            return;
        }
        let limits = self.journal.limits();
        let is_small = |partition: &Partition| partition.flushing().append_bytes() <= limits.entry_bytes;
        let appended: Vec<_> = partitions.iter().map(|it| (it, it.flushing().take_new_bytes())).collect();
        // Large batches do not use the journal, so they are no backlog for small ones.
        let mut small_bytes = state.lines.iter().map(|line| line.size_bytes).sum::<u64>();
        small_bytes += state.running(|kind| matches!(kind, JobKind::Group(..))).1;
        let mut large_bytes = state.running(|kind| kind == JobKind::PacedSync).1;
        for (partition, new_bytes) in &appended {
            *(if is_small(partition) { &mut small_bytes } else { &mut large_bytes }) += new_bytes;
        }
        let is_crowded = small_bytes > limits.backlog_bytes || self.journal.is_full(WriterClass::Heavy);
        let has_large_backlog = small_bytes + large_bytes > limits.backlog_bytes;
        let is_in_backlog = |partition: &Partition| is_crowded || has_large_backlog && !is_small(partition);
        let writer = |partition: &Partition| (partition.key().topic_id, partition.key().index);
        let mut shares =
            appended.iter().any(|(it, _)| is_in_backlog(it)).then(|| self.journal.pacer().shares());
        if let Some(shares) = &mut shares {
            shares.add(appended.iter().map(|(partition, new_bytes)| (writer(partition), *new_bytes)));
        }
        for (partition, new_bytes) in appended {
            let flushing = partition.flushing();
            if let Some(class) = flushing.queued_as() {
                let line = &mut state.lines[class as usize];
                // It may wait for a sync of its own instead, or in another directory if it was just moved.
                line.size_bytes += if line.partitions.is_empty() { 0 } else { new_bytes };
                continue;
            }
            let is_heavy = is_in_backlog(partition)
                && flushing.has_records()
                && !is_internal(&partition.key().topic)
                && shares.as_ref().is_some_and(|shares| !shares.is_light(writer(partition)));
            let class = if is_heavy { WriterClass::Heavy } else { WriterClass::Light };
            if !flushing.defer_if_busy() && flushing.try_queue(class) {
                let line = &mut state.lines[class as usize];
                line.partitions.push(partition.clone());
                line.size_bytes += partition.unsynced_bytes();
                line.has_long_tail |= flushing.tail_bytes().is_none_or(|bytes| bytes > limits.entry_bytes);
            }
        }
    }

    fn device(&self, state: &State, class: WriterClass) -> Device {
        let room = if self.journal.is_full(class) {
            if state.is_stuck || state.full_ticks >= ROOM_TICKS_MAX { Room::Never } else { Room::Soon }
        } else if self.journal.has_files() || state.lone_syncs >= LONE_SYNCS_MIN || !state.running.is_empty()
        {
            Room::Free
        } else {
            Room::Uncreated
        };
        let frames_max = if self.journal.overlaps_frames() { state.device.frames_max } else { 1 };
        Device {
            class,
            state: DeviceState { frames_max, ..state.device },
            limits: self.journal.limits(),
            break_even_bytes: self.journal.break_even_bytes(),
            room,
            groups: state.running(|kind| matches!(kind, JobKind::Group(own, _) if own == class)).0,
        }
    }

    /// Whether a plan for the class may begin anything.
    fn is_plan_due(&self, state: &State, class: WriterClass) -> bool {
        let line = &state.lines[class as usize];
        !line.partitions.is_empty()
            && (line.has_long_tail || self.device(state, class).has_slot(line.size_bytes))
    }

    fn due_write_back(&self, state: &State) -> Option<JobKind> {
        let retires = state.is_retirement_due || !state.is_stuck && self.journal.wants_retiring();
        let due =
            if retires { Some(JobKind::Retirement) } else { state.is_sweep_due.then_some(JobKind::Sweep) };
        due.filter(|_| state.running(|kind| matches!(kind, JobKind::Retirement | JobKind::Sweep)).0 == 0)
    }

    /// True if a job may begin, and no thread is on its way yet.
    fn asks_for_thread(&self, state: &mut State) -> bool {
        let asks = !state.is_thread_wanted
            && state.ending == 0
            && !state.is_stopped
            && (CLASSES.iter().any(|class| self.is_plan_due(state, *class))
                || state.may_sync()
                || state.may_sync_paced()
                || self.due_write_back(state).is_some());
        state.is_thread_wanted |= asks;
        asks
    }

    /// The next job, and whether another thread is needed for the one after it.
    #[must_use = "true asks for another thread"]
    pub fn next(&self) -> Option<(Job, bool)> {
        let mut state = self.lock();
        state.is_thread_wanted = false;
        let job = self.take_job(&mut state, false)?;
        Some((job, self.asks_for_thread(&mut state)))
    }

    fn take_job(&self, state: &mut State, is_urgent: bool) -> Option<Job> {
        if state.ending > 0 || state.is_stopped {
            return None;
        }
        state.device = self.journal.pacer().device();
        let classes = if is_urgent { &CLASSES[..1] } else { &CLASSES };
        if let Some(group) = classes.iter().find_map(|class| self.take_group(state, *class)) {
            return Some(group);
        }
        if state.may_sync() {
            let partition = state.syncs.pop_front();
            state.lone_syncs += 1;
            return Some(state.start(JobKind::Sync, partition));
        }
        if is_urgent {
            return None;
        }
        if state.may_sync_paced() {
            let partition = state.paced_syncs.pop_front();
            return Some(state.start(JobKind::PacedSync, partition));
        }
        let kind = self.due_write_back(state)?;
        *(if kind == JobKind::Retirement { &mut state.is_retirement_due } else { &mut state.is_sweep_due }) =
            false;
        Some(state.start(kind, None))
    }

    /// Carries out a plan for the class, if one is due.
    fn take_group(&self, state: &mut State, class: WriterClass) -> Option<Job> {
        if !self.is_plan_due(state, class) {
            return None;
        }
        let device = self.device(state, class);
        let partitions = std::mem::take(&mut state.lines[class as usize]).partitions;
        let waiting = partitions.iter().map(|partition| Waiting {
            size_bytes: partition.unsynced_bytes(),
            fits_journal: partition.flushing().tail_bytes().is_some(),
            has_small_batches: partition.flushing().append_bytes() <= device.limits.entry_bytes,
        });
        let waiting: Vec<_> = waiting.collect();
        let Plan { group, route, segments } = plan(&waiting, &device);
        let mut members = Vec::with_capacity(group.len());
        let (mut group, mut segments) = (group.into_iter().peekable(), segments.into_iter().peekable());
        for (index, partition) in partitions.into_iter().enumerate() {
            let size_bytes = waiting[index].size_bytes;
            if group.next_if_eq(&index).is_some() {
                members.push(partition);
            } else if segments.next_if_eq(&index).is_none() {
                let line = &mut state.lines[class as usize];
                line.partitions.push(partition);
                line.size_bytes += size_bytes;
            } else if !partition.flushing().is_paced(size_bytes, &device.limits) {
                state.syncs.push_back(partition);
            } else if class == WriterClass::Light {
                state.paced_syncs.insert(state.paced_syncs.partition_point(is_light), partition);
            } else {
                state.paced_syncs.push_back(partition);
            }
        }
        (!members.is_empty()).then(|| state.start(JobKind::Group(class, route), members))
    }

    /// Ends a job after [`Job::sync`]. The caller then calls [`Committer::next`] or [`Committer::leave`].
    ///
    /// # Errors
    /// A retirement or a sweep has had no room or no file descriptor, and the next tick tries again; or the directory is fenced now.
    pub fn end(&self, mut job: Job) -> io::Result<()> {
        let (result, running) = (job.tell(), (job.kind, job.size_bytes));
        self.lock().ending += 1;
        drop(job);
        let mut state = self.lock();
        state.ending -= 1;
        let at = state.running.iter().position(|it| *it == running).expect("it is a job of this committer");
        state.running.swap_remove(at);
        if running.0 == JobKind::Retirement {
            (state.is_stuck, state.full_ticks) = (result.is_err() || self.journal.fenced().is_some(), 0);
        }
        result
    }

    /// For a thread that has ended a job and takes no other one.
    #[must_use = "true asks for another thread"]
    pub fn leave(&self) -> bool {
        self.asks_for_thread(&mut self.lock())
    }

    /// To be called every few seconds. A buffer is written when its partition has been idle from one tick to the next.
    #[must_use = "true asks for a thread"]
    pub fn tick(&self) -> bool {
        let is_in_use = self.journal.is_in_use();
        let mut state = self.lock();
        state.is_sweep_due |= is_in_use;
        state.is_retirement_due |= self.journal.wants_retiring() && state.is_stuck;
        self.journal.pacer().shares().decay();
        state.full_ticks =
            if self.journal.is_full(WriterClass::Heavy) { state.full_ticks.saturating_add(1) } else { 0 };
        self.asks_for_thread(&mut state)
    }

    /// Has the journal's file retired by the next tick, so that its entries do not get old.
    pub fn expire_entries(&self) {
        let is_in_use = self.journal.is_in_use();
        self.lock().is_retirement_due |= is_in_use;
    }

    /// Lets go of the partitions that wait, and begins no more jobs.
    pub fn stop(&self) {
        let mut state = self.lock();
        state.is_stopped = true;
        let State { lines, syncs, paced_syncs, .. } = &mut *state;
        let planned = syncs.drain(..).chain(paced_syncs.drain(..));
        let waiting: Vec<_> =
            std::mem::take(lines).into_iter().flat_map(|line| line.partitions).chain(planned).collect();
        drop(state);
        waiting.iter().for_each(|partition| partition.flushing().leave_queue());
    }
}
