//! Group commit in one log directory: decides which partitions share a sync of the journal, and when segments follow. It has no threads
//! and no clock. Each call tells its owner what [`Work`] has become due: the broker does that on threads, the simulation by timers.
//!
//! * A partition that asks for a sync is in the queue, is named in a [`Work::Alone`], or asks again at the end of its running flush.
//! * The partitions of one request enter the queue together, and a group goes to the journal as a whole or not at all.
//! * While the queue is not empty, a group runs, or work is due that will start one.
//!
//! # Light and heavy writers
//!
//! Without a backlog, all partitions share the light lane, whose frames go to the device at once. In a backlog,
//! those that cause it (see `shares`) move to the heavy lanes. Their groups wait for the pacer and are cut into
//! small frames, between which the light lane gets its turn. Internal topics, and partitions that have only
//! transaction markers to sync, are always light.
//!
//! If the disk lacks bandwidth and the backlog is deep, a heavy group bypasses the journal. Its segments are
//! written back together and then synced one by one; the first sync commits the file system's metadata for all.
//!
//! `state` is taken under a partition's lock, and before the journal's and a partition's flush gate.

mod queue;
mod shares;

use std::cell::LazyCell;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_cluster::topic_name::is_internal;
use ottla_storage::journal::{Journal, WriterClass};
use ottla_storage::pacing::DeviceState;

use crate::Partition;
use crate::flush::{Flush, FlushPermit, Route};

use queue::{Lane, Queue, class_of};
use shares::Shares;

/// How many groups may run: a light one, and two heavy ones, of which one builds its frame while the other's is
/// written.
pub const LANES: usize = 3;
/// The lane of light writers.
pub const LIGHT_LANE: usize = 0;
/// Most partitions of a group.
pub const GROUP_PARTITIONS_MAX: usize = 4096;
/// A group takes no more partitions once it has this many bytes. This limits the memory of its frame.
const GROUP_BYTES_MAX: u64 = 12 << 20;
/// The same for a group that bypasses the journal. This limits how long its first partition waits.
const BYPASS_BYTES_MAX: u64 = 64 << 20;
/// A second group costs another sync, so it begins only if writing its bytes takes as long as this many.
const OVERLAP_SYNCS_MIN: u64 = 32;
/// Groups wait for room in the journal for so many ticks. Then they go without it: only a flush shows whether the disk hangs.
const ROOM_TICKS_MAX: u8 = 2;

/// What the owner has to do. Work that is due again before it has begun is done once; work that is running is done once more afterwards.
#[derive(Debug)]
pub enum Work {
    /// [`Flush::alone`].
    Alone(Arc<Partition>),
    /// [`GroupCommit::begin_group`] in this lane, [`Flush::sync`] and [`GroupCommit::end_group`].
    Group(usize),
    /// [`GroupCommit::write_back`].
    WriteBack,
}

/// The syncs of one log directory.
#[derive(Debug)]
pub struct GroupCommit {
    journal: Arc<Journal>,
    state: Mutex<State>,
    /// The next write-back looks for idle buffers and dirty segments.
    is_sweep_due: AtomicBool,
    /// The next write-back retires a file although it is not full.
    is_retirement_due: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    queue: Queue,
    shares: Shares,
    /// For how many ticks the journal has been full.
    full_ticks: u8,
    /// The last retirement has failed, so it is tried again only at a tick.
    is_stuck: bool,
    is_stopped: bool,
}

impl GroupCommit {
    /// For the directory of this journal.
    #[must_use]
    pub fn new(journal: Arc<Journal>) -> Self {
        let (is_sweep_due, is_retirement_due) = (AtomicBool::new(false), AtomicBool::new(false));
        Self { journal, state: Mutex::default(), is_sweep_due, is_retirement_due }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic during a flush ends the process")
    }

    /// Has everything synced that was appended to the partitions of a request. Takes none of their locks.
    pub fn request(&self, partitions: &[Arc<Partition>], schedule: &mut dyn FnMut(Work)) {
        let limits = self.journal.limits();
        let tails = partitions.iter().filter_map(|partition| partition.flushing().tail_bytes());
        let (count, size_bytes) = tails.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes));
        let are_short = size_bytes <= count * self.journal.break_even_bytes();
        // A follower's fetch may have both kinds.
        let is_short = |tail_bytes| are_short || tail_bytes <= limits.entry_bytes / 4;
        let device = LazyCell::new(|| self.journal.pacer().device());
        let mut joining = Vec::with_capacity(partitions.len());
        let mut state = self.lock();
        for partition in partitions {
            let (flushing, new_bytes) = (partition.flushing(), partition.flushing().take_new_bytes());
            // The tail of a waiting heavy partition may outgrow the journal, since its group can bypass that. Large
            // batches are not buffered, so each sync of such a group would have to write those that came during the one before.
            let may_grow = || {
                flushing.queued_as() == Some(WriterClass::Heavy)
                    && device.lacks_bandwidth()
                    && new_bytes <= limits.entry_bytes
            };
            if !(flushing.tail_bytes().is_some_and(is_short) || may_grow()) {
                schedule(Work::Alone(partition.clone()));
            } else if !state.is_stopped {
                joining.push((partition, new_bytes));
            }
        }
        let waiting_bytes = state.queue.size_bytes() + joining.iter().map(|it| it.1).sum::<u64>();
        let has_backlog = waiting_bytes > limits.backlog_bytes || self.journal.is_full(WriterClass::Heavy);
        if has_backlog {
            state.shares.add(joining.iter().map(|(partition, new_bytes)| (partition.key(), *new_bytes)));
        }
        for (partition, new_bytes) in joining {
            if let Some(class) = partition.flushing().queued_as() {
                state.queue.grow(class, new_bytes);
                continue;
            }
            let is_light = !has_backlog
                || !partition.flushing().has_records()
                || is_internal(&partition.key().topic)
                || state.shares.is_light(partition.key());
            state.queue.push(if is_light { WriterClass::Light } else { WriterClass::Heavy }, partition);
        }
        self.schedule_groups(state, schedule);
    }

    fn overlap_bytes(&self) -> u64 {
        OVERLAP_SYNCS_MIN * self.journal.break_even_bytes()
    }

    fn schedule_groups(&self, state: MutexGuard<'_, State>, schedule: &mut dyn FnMut(Work)) {
        let lanes =
            [WriterClass::Light, WriterClass::Heavy].map(|it| state.queue.due_lane(it, self.overlap_bytes()));
        drop(state);
        lanes.into_iter().flatten().map(Work::Group).for_each(schedule);
    }

    /// Begins the flush of the partitions that wait. `None` if they go on waiting, or are better synced one by one.
    #[must_use = "hand it to end_group"]
    pub fn begin_group(&self, lane: usize, schedule: &mut dyn FnMut(Work)) -> Option<Flush> {
        let device = self.journal.pacer().device();
        let (mut state, class) = (self.lock(), class_of(lane));
        assert_eq!(state.queue.lanes[lane], Lane::Idle, "a lane has one group at a time");
        let is_deep = |(logs, size_bytes)| self.journal.limits().is_deep_backlog(logs, size_bytes);
        let bypasses =
            class == WriterClass::Heavy && device.lacks_bandwidth() && is_deep(state.queue.free(class));
        let may_wait = state.queue.len(class) > 1 && !state.is_stuck && state.full_ticks < ROOM_TICKS_MAX;
        if may_wait && !bypasses && self.journal.is_full(class) {
            schedule(Work::WriteBack);
            return None;
        }
        if state.queue.lanes.contains(&Lane::Ending) {
            return None;
        }
        let bytes_max = if bypasses { BYPASS_BYTES_MAX } else { GROUP_BYTES_MAX };
        let mut members = state.queue.take(lane, self.overlap_bytes(), bytes_max);
        if members.is_empty() {
            return None;
        }
        self.schedule_groups(state, schedule);
        let watch = members[0].watch();
        let route =
            if bypasses { Route::Segments } else { self.route(device, class, &mut members, schedule) };
        let flush = Flush::begin(members, route, watch);
        if flush.is_empty() {
            self.end_group(lane, flush, schedule);
            return None;
        }
        Some(flush)
    }

    /// Decides whether a group goes to the journal, and removes the members that need a flush of their own.
    fn route(
        &self,
        device: DeviceState,
        class: WriterClass,
        members: &mut Vec<FlushPermit>,
        schedule: &mut dyn FnMut(Work),
    ) -> Route {
        let (mut alone, mut size_bytes) = (Vec::new(), 0);
        members.retain(|member| {
            let mut inner = member.state().lock_to_look();
            let tail = inner.core.slot.log().filter(|log| log.wants_sync()).map(|log| log.tail_bytes());
            alone.extend((tail == Some(None)).then(|| Arc::clone(member)));
            size_bytes += tail.flatten().unwrap_or(0);
            tail.flatten().is_some()
        });
        let is_chosen = !members.is_empty() && self.journal.chooses(device, class, members.len(), size_bytes);
        // A lone partition is synced in the lane, so that those that come meanwhile gather. On a saturated disk
        // that would take too long for light writers.
        if !is_chosen && (members.len() > 1 || class == WriterClass::Light && device.is_saturated) {
            alone.extend(members.drain(..).map(|member| Arc::clone(&member)));
        }
        alone.into_iter().map(Work::Alone).for_each(schedule);
        if is_chosen { Route::Journal(self.journal.clone(), class) } else { Route::Segments }
    }

    /// Ends the flush of a group, after [`Flush::sync`].
    pub fn end_group(&self, lane: usize, mut flush: Flush, schedule: &mut dyn FnMut(Work)) {
        flush.tell(true);
        self.lock().queue.lanes[lane] = Lane::Ending;
        drop(flush);
        let mut state = self.lock();
        state.queue.lanes[lane] = Lane::Idle;
        if !state.is_stuck && self.journal.wants_retiring() {
            schedule(Work::WriteBack);
        }
        self.schedule_groups(state, schedule);
    }

    /// To be called every few seconds. A buffer is written when its partition has been idle from one tick to the next.
    pub fn tick(&self, schedule: &mut dyn FnMut(Work)) {
        if self.journal.is_in_use() {
            self.is_sweep_due.store(true, Ordering::SeqCst);
            schedule(Work::WriteBack);
        }
        let mut state = self.lock();
        state.shares.decay();
        state.full_ticks =
            if self.journal.is_full(WriterClass::Heavy) { state.full_ticks.saturating_add(1) } else { 0 };
        self.schedule_groups(state, schedule);
    }

    /// Has the next write-back retire the journal's file, so that its entries do not get old.
    pub fn expire_entries(&self) {
        self.is_retirement_due.store(self.journal.is_in_use(), Ordering::SeqCst);
    }

    /// Writes idle buffers and retires a file of the journal, as far as that is due; blocks. True if a file was retired.
    ///
    /// # Errors
    /// There was no room or no file descriptor, and the next tick tries again; or the directory is fenced now.
    pub fn write_back(&self, schedule: &mut dyn FnMut(Work)) -> io::Result<bool> {
        let is_online = self.journal.fenced().is_none();
        let retires = is_online
            && (self.is_retirement_due.swap(false, Ordering::SeqCst) || self.journal.wants_retiring());
        let retired = if retires { self.journal.retire() } else { Ok(()) };
        let mut state = self.lock();
        (state.is_stuck, state.full_ticks) = (retired.is_err() || !is_online, 0);
        self.schedule_groups(state, schedule);
        let sweeps = is_online && self.is_sweep_due.swap(false, Ordering::SeqCst);
        let sweep = || self.journal.write_idle_buffers().and_then(|()| self.journal.write_back_current());
        retired.and(if sweeps { sweep() } else { Ok(()) }).map(|()| retires)
    }

    /// Lets go of the partitions that wait, and queues no more.
    pub fn stop(&self) {
        let mut state = self.lock();
        state.is_stopped = true;
        state.queue.clear();
    }
}
