//! Group commit in one log directory: decides which partitions share a sync of the journal, and when segments follow. It has no threads
//! and no clock. Each call tells its owner what [`Work`] has become due: the broker does that on threads, the simulation by timers.
//!
//! * A partition that asks for a sync is in the queue, is named in a [`Work::Alone`], or asks again at the end of its running flush.
//! * The partitions of one request enter the queue together, and a group goes to the journal as a whole or not at all.
//! * While the queue is not empty, a group runs, or work is due that will start one.
//!
//! `queue` is taken under a partition's lock, and before the journal's and a partition's flush gate.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_storage::journal::Journal;

use crate::Partition;
use crate::flush::{Flush, FlushPermit};

/// How many groups may run: one builds its frame while the other's is written.
pub const LANES: usize = 2;
/// Most partitions of a group.
pub const GROUP_PARTITIONS_MAX: usize = 4096;
/// A group takes no more partitions once it has this many bytes. This limits the memory of its frame.
const GROUP_BYTES_MAX: u64 = 12 << 20;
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
    queue: Mutex<Queue>,
    /// The next write-back looks for idle buffers.
    is_sweep_due: AtomicBool,
    /// The next write-back retires a file although it is not full.
    is_retirement_due: AtomicBool,
}

#[derive(Debug, Default)]
struct Queue {
    /// Each partition once.
    partitions: Vec<Arc<Partition>>,
    /// About the bytes of their tails.
    size_bytes: u64,
    lanes: [Lane; LANES],
    /// For how many ticks the journal has been full.
    full_ticks: u8,
    /// The last retirement has failed, so it is tried again only at a tick.
    is_stuck: bool,
    is_stopped: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Lane {
    #[default]
    Idle,
    Running,
    /// Its partitions become free one by one. A group that began now would get only some of them.
    Ending,
}

impl Queue {
    fn is_running(&self) -> bool {
        self.lanes != [Lane::Idle; LANES]
    }

    /// Takes the partitions that no flush has now, unless they have less than `bytes_min` together.
    fn take(&mut self, bytes_min: u64) -> Vec<FlushPermit> {
        let is_overlap = self.is_running();
        let free = self.partitions.iter().filter(|partition| !partition.flushing().is_taken());
        if is_overlap && free.filter_map(|it| it.flushing().tail_bytes()).sum::<u64>() < bytes_min {
            self.size_bytes = 0;
            return Vec::new();
        }
        let (mut taken, mut taken_bytes, mut left_bytes) = (Vec::new(), 0, 0);
        self.partitions.retain(|partition| {
            let tail_bytes = partition.flushing().tail_bytes().unwrap_or(0);
            let is_full = taken.len() >= GROUP_PARTITIONS_MAX || taken_bytes >= GROUP_BYTES_MAX;
            let stays = is_full || is_overlap && partition.flushing().is_taken();
            if stays {
                left_bytes += tail_bytes;
            } else {
                partition.flushing().set_queued(false);
                taken.extend(FlushPermit::try_take(partition).inspect(|_| taken_bytes += tail_bytes));
            }
            stays
        });
        self.size_bytes = left_bytes;
        taken
    }
}

impl GroupCommit {
    /// For the directory of this journal.
    #[must_use]
    pub fn new(journal: Arc<Journal>) -> Self {
        let (is_sweep_due, is_retirement_due) = (AtomicBool::new(false), AtomicBool::new(false));
        Self { journal, queue: Mutex::default(), is_sweep_due, is_retirement_due }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("a panic during a flush ends the process")
    }

    /// Has everything synced that was appended to the partitions of a request. Takes none of their locks.
    pub fn request(&self, partitions: &[Arc<Partition>], schedule: &mut dyn FnMut(Work)) {
        let tails = partitions.iter().filter_map(|partition| partition.flushing().tail_bytes());
        let (count, size_bytes) = tails.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes));
        let are_short = size_bytes <= count * self.journal.break_even_bytes();
        let mut queue = self.lock();
        for partition in partitions {
            match partition.flushing().tail_bytes().filter(|_| are_short) {
                None => schedule(Work::Alone(partition.clone())),
                Some(_) if queue.is_stopped || partition.flushing().set_queued(true) => {}
                Some(tail_bytes) => {
                    queue.partitions.push(partition.clone());
                    queue.size_bytes += tail_bytes;
                }
            }
        }
        self.schedule_group(queue, schedule);
    }

    fn overlap_bytes(&self) -> u64 {
        OVERLAP_SYNCS_MIN * self.journal.break_even_bytes()
    }

    fn schedule_group(&self, queue: MutexGuard<'_, Queue>, schedule: &mut dyn FnMut(Work)) {
        let is_due =
            !queue.partitions.is_empty() && (!queue.is_running() || queue.size_bytes >= self.overlap_bytes());
        let lane = queue.lanes.iter().position(|lane| *lane == Lane::Idle).filter(|_| is_due);
        drop(queue);
        lane.map(Work::Group).into_iter().for_each(schedule);
    }

    /// Begins the flush of the partitions that wait. `None` if they go on waiting, or are better synced one by one.
    #[must_use = "hand it to end_group"]
    pub fn begin_group(&self, lane: usize, schedule: &mut dyn FnMut(Work)) -> Option<Flush> {
        let mut queue = self.lock();
        assert_eq!(queue.lanes[lane], Lane::Idle, "a lane has one group at a time");
        let may_wait = queue.partitions.len() > 1 && !queue.is_stuck && queue.full_ticks < ROOM_TICKS_MAX;
        if may_wait && self.journal.is_full() {
            schedule(Work::WriteBack);
            return None;
        }
        if queue.lanes.contains(&Lane::Ending) {
            return None;
        }
        let mut members = queue.take(self.overlap_bytes());
        if members.is_empty() {
            return None;
        }
        queue.lanes[lane] = Lane::Running;
        self.schedule_group(queue, schedule);
        let watch = members[0].watch();
        let (mut alone, mut size_bytes) = (Vec::new(), 0);
        members.retain(|member| {
            let tail = member
                .state()
                .lock_to_look()
                .core
                .slot
                .log()
                .filter(|log| log.wants_sync())
                .map(|log| log.tail_bytes());
            alone.extend((tail == Some(None)).then(|| Arc::clone(member)));
            size_bytes += tail.flatten().unwrap_or(0);
            tail.flatten().is_some()
        });
        let is_chosen = !members.is_empty() && self.journal.chooses(members.len(), size_bytes);
        // A lone partition is synced in the lane, so that those that come meanwhile gather.
        if !is_chosen && members.len() > 1 {
            alone.extend(members.drain(..).map(|member| Arc::clone(&member)));
        }
        alone.into_iter().map(Work::Alone).for_each(&mut *schedule);
        let flush = Flush::begin(members, is_chosen.then(|| self.journal.clone()), watch);
        if flush.is_empty() {
            self.end_group(lane, flush, schedule);
            return None;
        }
        Some(flush)
    }

    /// Ends the flush of a group, after [`Flush::sync`].
    pub fn end_group(&self, lane: usize, mut flush: Flush, schedule: &mut dyn FnMut(Work)) {
        flush.tell(true);
        self.lock().lanes[lane] = Lane::Ending;
        drop(flush);
        let mut queue = self.lock();
        queue.lanes[lane] = Lane::Idle;
        if !queue.is_stuck && self.journal.wants_retiring() {
            schedule(Work::WriteBack);
        }
        self.schedule_group(queue, schedule);
    }

    /// To be called every few seconds. A buffer is written when its partition has been idle from one tick to the next.
    pub fn tick(&self, schedule: &mut dyn FnMut(Work)) {
        if self.journal.is_in_use() {
            self.is_sweep_due.store(true, Ordering::SeqCst);
            schedule(Work::WriteBack);
        }
        let mut queue = self.lock();
        queue.full_ticks = if self.journal.is_full() { queue.full_ticks.saturating_add(1) } else { 0 };
        self.schedule_group(queue, schedule);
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
        let mut queue = self.lock();
        (queue.is_stuck, queue.full_ticks) = (retired.is_err() || !is_online, 0);
        self.schedule_group(queue, schedule);
        let sweeps = is_online && self.is_sweep_due.swap(false, Ordering::SeqCst);
        retired.and(if sweeps { self.journal.write_idle_buffers() } else { Ok(()) }).map(|()| retires)
    }

    /// Lets go of the partitions that wait, and queues no more.
    pub fn stop(&self) {
        let mut queue = self.lock();
        queue.is_stopped = true;
        queue.partitions.drain(..).for_each(|partition| _ = partition.flushing().set_queued(false));
    }
}
