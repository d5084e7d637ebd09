//! Group commit: a few threads flush the items that request it. Everything that is written to an item during its flush is covered
//! by exactly one more flush. A request for an item that is queued already is one atomic operation.
//!
//! The state of an item (wanted, running, queued) is one atomic inside the item, so there is no map, and nothing is allocated per
//! request. Queue entries are hints: the thread that takes one checks the state to see whether there is still something to do.
//! Without work, all threads sleep without a timeout. Owners take turns, and none of them can use all threads, so that an owner
//! with little to flush need not wait for the end of another's long sync. These turns are not those of the broker's work queues:
//! a flush serves all clients that have written to the item, and no task waits in line for it.
//!
//! A flush spends most of its time waiting for round trips to the device, so a device with a high latency or bandwidth needs many
//! at once. Further paced flushes therefore begin while the running ones have fewer bytes than the device's *window*, and threads are
//! started for them as needed.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle, Thread};
use std::time::{Duration, Instant};

/// Something whose writes are made durable in groups: a partition.
pub trait Flushable: Send + Sync {
    /// Makes durable what was written before the call, and notifies those that wait for it. Runs on one of the flusher's threads
    /// or in [`Flusher::flush_here`], never concurrently for one item. It has to handle its errors itself.
    fn flush(&self);
    /// The item's state in the flusher; always the same instance.
    fn flush_state(&self) -> &FlushState;
    /// A number that identifies the item's owner. Owners take turns, so that none waits for everything that another one has queued.
    /// It may change while the item is queued.
    fn owner(&self) -> u64 {
        0
    }
    /// The bytes of its flush, if that would wait for the device's pacer. It may change while the item is queued.
    fn paced_bytes(&self) -> Option<u64> {
        None
    }
}

/// The items that share a turn and a limit. An owner's paced flushes count separately, so that they leave a thread to its small ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Owner {
    id: u64,
    is_paced: bool,
}

impl Owner {
    fn of(item: &dyn Flushable) -> Self {
        Self { id: item.owner(), is_paced: item.paced_bytes().is_some() }
    }
}

/// Limits the threads of a flusher.
const THREADS_MAX: usize = 33;

/// How soon a flush is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// As soon as a thread is free: a reply waits for it.
    Now,
    /// After a few milliseconds, so that more writes gather; immediately if the item has not been flushed lately.
    Soon,
}

/// An item's state in the flusher, and when its last flush ended, in microseconds since the flusher's start (0: never). An item may
/// change to another flusher that has about the same age.
#[derive(Debug, Default)]
pub struct FlushState(AtomicU8, AtomicU64);

/// A flush is wanted immediately.
const WANT_NOW: u8 = 1;
/// A flush is wanted after gathering.
const WANT_SOON: u8 = 2;
/// A thread runs the item's `flush`.
const RUNNING: u8 = 4;
/// The queue of urgent items has an entry for it.
const IN_NOW: u8 = 8;
/// The queue of gathering items has an entry for it.
const IN_SOON: u8 = 16;

const WANTED: u8 = WANT_NOW | WANT_SOON;

/// How many urgent items may be taken in a row while others have gathered. An item that is written to without a pause is always urgent.
const URGENT_IN_A_ROW_MAX: u64 = 8;

impl FlushState {
    /// Changes the state by `change` atomically. Returns the state before and after.
    fn update(&self, change: impl Fn(u8) -> u8) -> (u8, u8) {
        let mut before = self.0.load(Ordering::Relaxed);
        loop {
            let after = change(before);
            // The release makes the caller's writes visible to the thread that claims the flush, even when the bits do
            // not change: so the exchange is always done.
            match self.0.compare_exchange_weak(before, after, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return (before, after),
                Err(now) => before = now,
            }
        }
    }

    /// Records a request. True if the caller has to queue the item.
    fn want(&self, urgency: Urgency) -> bool {
        let (want, queued) = match urgency {
            Urgency::Now => (WANT_NOW, IN_NOW),
            Urgency::Soon => (WANT_SOON, IN_SOON),
        };
        let (before, after) = self.update(|state| queue_as_wanted(state | want));
        before & queued == 0 && after & queued != 0
    }

    /// A thread has taken the item out of a queue (`queued`). True if it has to flush the item now.
    fn claim(&self, queued: u8) -> bool {
        let (before, after) = self.update(|state| {
            let state = state & !queued;
            if state & RUNNING == 0 && state & WANTED != 0 { state & !WANTED | RUNNING } else { state }
        });
        before & RUNNING == 0 && after & RUNNING != 0
    }

    /// Begins a flush of an item that is neither queued nor running. False if it is.
    fn claim_idle(&self) -> bool {
        self.0.compare_exchange(0, RUNNING, Ordering::AcqRel, Ordering::Relaxed).is_ok()
    }

    /// Ends a flush. Returns how urgently the item has to be queued again, if at all.
    fn finish(&self) -> Option<Urgency> {
        let (before, after) = self.update(|state| queue_as_wanted(state & !RUNNING));
        match after & !before {
            added if added & IN_NOW != 0 => Some(Urgency::Now),
            added if added & IN_SOON != 0 => Some(Urgency::Soon),
            _ => None,
        }
    }
}

/// Adds the bit of the queue in which an item has to be that is wanted and not running.
fn queue_as_wanted(state: u8) -> u8 {
    if state & RUNNING != 0 {
        // The running thread queues it at the end of its flush.
        state
    } else if state & WANT_NOW != 0 {
        state | IN_NOW
    } else if state & WANT_SOON != 0 && state & IN_NOW == 0 {
        state | IN_SOON
    } else {
        state
    }
}

/// A flusher's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlusherConfig {
    /// How many items of one owner may be flushed concurrently; at least 1. Paced items exceed this within the window.
    pub each_max: usize,
    /// How long [`Urgency::Soon`] gathers, unless the item's last flush ended longer ago than that.
    pub gather: Duration,
}

impl Default for FlusherConfig {
    fn default() -> Self {
        Self { each_max: 4, gather: Duration::from_millis(2) }
    }
}

/// The threads and their queues.
#[derive(Debug)]
pub struct Flusher {
    shared: Arc<Shared>,
    /// Held by [`Flusher::stop`] and [`Flusher::flush_here`], which therefore exclude each other.
    is_stopped: Mutex<bool>,
}

struct Shared {
    name: String,
    /// Measures [`Queues::window_bytes`].
    window_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    begun: Instant,
    gather: Duration,
    queues: Mutex<Queues>,
    flushes: AtomicU64,
    panics: AtomicU64,
}

/// Waiting items, by owner.
#[derive(Default)]
struct FairQueue {
    /// The owners in the order of their turns, each once.
    order: VecDeque<Owner>,
    /// The items of each owner in `order`; never empty.
    items: HashMap<Owner, VecDeque<Arc<dyn Flushable>>>,
    /// An empty queue that is kept for the next owner, since mostly there is one item at a time.
    spare: VecDeque<Arc<dyn Flushable>>,
}

impl FairQueue {
    fn push_back(&mut self, item: Arc<dyn Flushable>) {
        let owner = Owner::of(&*item);
        let items = self.items.entry(owner).or_insert_with(|| {
            self.order.push_back(owner);
            std::mem::take(&mut self.spare)
        });
        items.push_back(item);
    }

    /// Takes an item of the owner at this place in the order, and moves the owner to the end.
    fn remove(&mut self, at: usize) -> Arc<dyn Flushable> {
        let owner = self.order.remove(at).expect("a place in the order");
        let items = self.items.get_mut(&owner).expect("an owner in the order has an item");
        let item = items.pop_front().expect("an owner in the order has an item");
        if items.is_empty() {
            self.spare = self.items.remove(&owner).unwrap_or_default();
        } else {
            self.order.push_back(owner);
        }
        item
    }

    fn len(&self) -> usize {
        self.items.values().map(VecDeque::len).sum()
    }
}

/// The waiting items. Each is at most once in each queue, which limits their size.
#[derive(Default)]
struct Queues {
    now: FairQueue,
    /// Gathering items, with the time at which each has gathered long enough; ascending, because all gather equally long.
    soon: VecDeque<(Instant, Arc<dyn Flushable>)>,
    /// Items that have gathered long enough.
    gathered: FairQueue,
    /// Items taken from `now` since the last one of `gathered`.
    urgent_in_a_row: u64,
    /// The owner and the paced bytes of each item that is being flushed.
    running: Vec<(Owner, u64)>,
    /// How many of them may have the same owner, unless they are paced and the window has room.
    each_max: usize,
    /// The paced bytes that keep the device busy, as of the end of the last paced flush.
    window_bytes: u64,
    threads: Vec<JoinHandle<()>>,
    /// Sleeping threads. The last one is woken first: it ran a moment ago, so that its processor is most likely still free, while
    /// others may have to wait for theirs.
    sleeping: Vec<Thread>,
    /// One of them sleeps only until the first of `soon` is due.
    has_timekeeper: bool,
    /// Threads that have not ended.
    live: usize,
    /// Nothing gathers any more, and threads without work end.
    stopping: bool,
}

impl Queues {
    /// Whether one more item of this owner may be flushed. While stopping there is no limit, since no new requests come.
    fn may_run(&self, owner: Owner) -> bool {
        let own = self.running.iter().filter(|(running, _)| *running == owner).count();
        self.stopping || own < self.each_max || owner.is_paced && self.has_room() && self.has_spare_thread()
    }

    fn has_room(&self) -> bool {
        self.running.iter().map(|(_, size_bytes)| size_bytes).sum::<u64>() < self.window_bytes
    }

    /// Whether one more flush would still leave a thread to other owners and to small flushes.
    fn has_spare_thread(&self) -> bool {
        self.running.len() + 1 < self.live
    }

    /// The place in the queue's order of the next owner that may have an item flushed.
    fn next_of(&self, queue: &FairQueue) -> Option<usize> {
        queue.order.iter().position(|owner| self.may_run(*owner))
    }

    /// Takes the next item to be flushed, urgent ones first.
    fn take(&mut self) -> Option<Task> {
        let now = Instant::now();
        while self.soon.front().is_some_and(|(due, _)| self.stopping || *due <= now) {
            self.gathered.push_back(self.soon.pop_front()?.1);
        }
        loop {
            let gathered = self.next_of(&self.gathered);
            let is_passed_over = gathered.is_some() && self.urgent_in_a_row >= URGENT_IN_A_ROW_MAX;
            let (item, queued) = match self.next_of(&self.now).filter(|_| !is_passed_over) {
                Some(at) => (self.now.remove(at), IN_NOW),
                None => (self.gathered.remove(gathered?), IN_SOON),
            };
            let owner = Owner::of(&*item);
            if self.may_run(owner) {
                self.urgent_in_a_row = if queued == IN_NOW { self.urgent_in_a_row + 1 } else { 0 };
                let running = (owner, item.paced_bytes().unwrap_or(0));
                self.running.push(running);
                return Some(Task { item, queued, running });
            }
            // Its owner has changed while it was queued.
            let queue = if queued == IN_NOW { &mut self.now } else { &mut self.gathered };
            queue.push_back(item);
        }
    }

    /// Whether another thread is needed, to flush something or to wait for the next due time.
    fn want_thread(&self) -> bool {
        let may_run = [&self.now, &self.gathered].iter().any(|queue| self.next_of(queue).is_some());
        may_run || !self.has_timekeeper && !self.soon.is_empty()
    }
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {:?}", self.name, self.queues)
    }
}

impl std::fmt::Debug for Queues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let soon = self.soon.len() + self.gathered.len();
        write!(f, "{} now, {soon} soon, {} threads asleep", self.now.len(), self.sleeping.len())
    }
}

impl Flusher {
    /// Starts the threads, named `name-0` and so on. `window_bytes` says how many paced bytes keep the device busy.
    pub fn start(
        name: &str,
        config: FlusherConfig,
        window_bytes: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let each_max = config.each_max.max(1);
        let shared = Arc::new(Shared {
            name: name.to_owned(),
            window_bytes: Box::new(window_bytes),
            begun: Instant::now(),
            gather: config.gather,
            queues: Mutex::new(Queues { each_max, ..Queues::default() }),
            flushes: AtomicU64::new(0),
            panics: AtomicU64::new(0),
        });
        // Made first, so that the threads that did start are stopped if a later one cannot start.
        let flusher = Self { shared: Arc::clone(&shared), is_stopped: Mutex::default() };
        for _ in 0..=each_max {
            shared.start_thread(&mut lock(&shared.queues))?;
        }
        Ok(flusher)
    }

    /// Requests a flush of `item`: everything written to it before this call will be covered by a flush that begins after it. Never
    /// waits for a disk. Once [`Flusher::stop`] has returned, nothing is flushed any more.
    pub fn request(&self, item: &Arc<dyn Flushable>, urgency: Urgency) {
        if item.flush_state().want(urgency) {
            self.shared.enqueue(Arc::clone(item), urgency);
        }
    }

    /// Like [`Flusher::request`], for callers that hold the item's own type: its reference is cloned only if it has to be queued.
    pub fn request_of<T: Flushable + 'static>(&self, item: &Arc<T>, urgency: Urgency) {
        if item.flush_state().want(urgency) {
            self.shared.enqueue(Arc::clone(item) as Arc<dyn Flushable>, urgency);
        }
    }

    /// Flushes `item` on the calling thread, which saves waking a flusher's thread and being woken by it. If the item is queued or
    /// running, or another caller is flushing, this only requests a flush.
    pub fn flush_here<T: Flushable + 'static>(&self, item: &Arc<T>) {
        let not_stopped = self.is_stopped.try_lock().ok().filter(|is_stopped| !**is_stopped);
        if not_stopped.is_none() || !item.flush_state().claim_idle() {
            return self.request_of(item, Urgency::Now);
        }
        if let Some(urgency) = self.shared.flush(&**item) {
            self.shared.enqueue(Arc::clone(item) as Arc<dyn Flushable>, urgency);
        }
    }

    /// Flushes everything that is requested by now, without gathering, and ends the threads. Can be called twice and from several
    /// threads; when called within a `flush` on a flusher's thread, it does not wait for that one.
    pub fn stop(&self) {
        let mut is_stopped = lock(&self.is_stopped);
        let mut queues = lock(&self.shared.queues);
        (*is_stopped, queues.stopping) = (true, true);
        let threads = std::mem::take(&mut queues.threads);
        queues.sleeping.drain(..).for_each(|sleeper| sleeper.unpark());
        drop(queues);
        // The last reference to the flusher may be dropped by one of its threads, which then ends by itself.
        let me = thread::current().id();
        for thread in threads.into_iter().filter(|thread| thread.thread().id() != me) {
            // It catches the panics of what it calls, so it can only have ended normally.
            thread.join().expect("a flusher's thread does not panic");
        }
    }

    /// Flushes done since the start.
    #[must_use]
    pub fn flush_count(&self) -> u64 {
        self.shared.flushes.load(Ordering::Relaxed)
    }

    /// Flushes that panicked, which is a bug: those that wait for such an item may not have been notified.
    #[must_use]
    pub fn panic_count(&self) -> u64 {
        self.shared.panics.load(Ordering::Relaxed)
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        self.stop();
    }
}

struct Task {
    item: Arc<dyn Flushable>,
    /// The bit of the queue from which it was taken.
    queued: u8,
    /// Its entry in [`Queues::running`].
    running: (Owner, u64),
}

impl Shared {
    fn start_thread(self: &Arc<Self>, queues: &mut Queues) -> io::Result<()> {
        let (name, shared) = (format!("{}-{}", self.name, queues.live), Arc::clone(self));
        queues.threads.push(thread::Builder::new().name(name).spawn(move || shared.run())?);
        queues.live += 1;
        Ok(())
    }

    /// Starts a thread if paced flushes wait only for that.
    fn grow(self: &Arc<Self>, queues: &mut Queues) {
        let is_waiting = queues.now.order.iter().chain(&queues.gathered.order).any(|owner| owner.is_paced);
        let is_wanted = is_waiting && queues.has_room() && !queues.has_spare_thread();
        if is_wanted && queues.live < THREADS_MAX && !queues.stopping {
            // Without it, the flushes run with the threads that there are.
            drop(self.start_thread(queues));
        }
    }

    fn run(self: &Arc<Self>) {
        let mut done = None;
        while let Some(Task { item, queued, running }) = self.next_task(done) {
            done = Some(running);
            if !item.flush_state().claim(queued) {
                continue;
            }
            if let Some(urgency) = self.flush(&*item) {
                // This thread looks for work next, and wakes others if there is more.
                drop(self.push(item, urgency));
            }
        }
    }

    /// Flushes a claimed item. Returns how urgently it has to be queued again, if at all.
    fn flush(&self, item: &dyn Flushable) -> Option<Urgency> {
        self.flushes.fetch_add(1, Ordering::Relaxed);
        if catch_unwind(AssertUnwindSafe(|| item.flush())).is_err() {
            self.panics.fetch_add(1, Ordering::Relaxed);
        }
        item.flush_state().1.store(self.micros(), Ordering::Relaxed);
        item.flush_state().finish()
    }

    fn micros(&self) -> u64 {
        self.begun.elapsed().as_micros() as u64
    }

    /// Whether the item's last flush is so long ago that gathering would save nothing. Many items get a record only now and then.
    fn has_rested(&self, item: &dyn Flushable) -> bool {
        let flushed = item.flush_state().1.load(Ordering::Relaxed);
        flushed > 0 && u128::from(self.micros().wrapping_sub(flushed)) >= self.gather.as_micros()
    }

    /// Queues an item. The caller may have to wake a thread for it.
    fn push(&self, item: Arc<dyn Flushable>, urgency: Urgency) -> MutexGuard<'_, Queues> {
        let mut queues = lock(&self.queues);
        match urgency {
            _ if queues.live == 0 => {}
            Urgency::Now => queues.now.push_back(item),
            Urgency::Soon if self.has_rested(&*item) => queues.gathered.push_back(item),
            Urgency::Soon => queues.soon.push_back((Instant::now() + self.gather, item)),
        }
        queues
    }

    fn enqueue(&self, item: Arc<dyn Flushable>, urgency: Urgency) {
        wake_if_wanted(self.push(item, urgency));
    }

    /// Sleeps until there is something to flush; `None` at the end. `done` is the entry of the item that the caller has just flushed.
    fn next_task(self: &Arc<Self>, done: Option<(Owner, u64)>) -> Option<Task> {
        let window_bytes = done.filter(|(owner, _)| owner.is_paced).map(|_| (self.window_bytes)());
        let mut queues = lock(&self.queues);
        queues.window_bytes = window_bytes.unwrap_or(queues.window_bytes);
        if let Some(at) = done.and_then(|done| queues.running.iter().position(|running| *running == done)) {
            queues.running.swap_remove(at);
        }
        loop {
            if let Some(task) = queues.take() {
                self.grow(&mut queues);
                // The caller is busy with this one: another thread has to handle what else is queued.
                wake_if_wanted(queues);
                return Some(task);
            }
            if queues.stopping {
                queues.live -= 1;
                return None;
            }
            let due = queues.soon.front().map(|(due, _)| due.saturating_duration_since(Instant::now()));
            let due = due.filter(|_| !queues.has_timekeeper);
            queues.has_timekeeper |= due.is_some();
            let me = thread::current();
            queues.sleeping.push(me.clone());
            drop(queues);
            match due {
                Some(due) => thread::park_timeout(due),
                None => thread::park(),
            }
            queues = lock(&self.queues);
            queues.has_timekeeper &= due.is_none();
            queues.sleeping.retain(|sleeper| sleeper.id() != me.id());
        }
    }
}

/// Wakes a sleeping thread, if there is one and it has something to do.
fn wake_if_wanted(mut queues: MutexGuard<'_, Queues>) {
    let sleeper = if queues.want_thread() { queues.sleeping.pop() } else { None };
    drop(queues);
    if let Some(sleeper) = sleeper {
        sleeper.unpark();
    }
}

/// No change under these locks can be left half done, so one that is poisoned by a panic can be used.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
