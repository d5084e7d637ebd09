//! The memory of requests and replies: pooled buffers, and a budget, `queued.max.request.bytes`, that is charged for requests that have
//! arrived and for replies that were not taken.
//!
//! What one client takes beyond half of the budget does not count for others. Otherwise it could block all of them with replies that it
//! leaves unread. A client that has taken more than half is called greedy here.
//!
//! The broker's budget, which refuses under a lock, would not do: these bytes exist already when they are charged, with every frame.

use super::{ClientKey, Occupancy, ServerStats, Share, Shares};
use crate::limits::{
    CHUNKS_KEPT_BYTES_MAX, REQUEST_BYTES_PER_TURN, RESERVED_BYTES_MAX, RESERVED_TOGETHER_BYTES_MAX,
    UNAUTHENTICATED_BYTES_MAX, WOKEN_MAX,
};
use crate::pool::BufferPool;
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Waker;

/// A class of connections. Each has its own memory budget, so that none can use up another's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionClass {
    /// Clients that have yet to log in.
    Unauthenticated,
    Clients,
    /// Connections between brokers, which have their own listener.
    Brokers,
}

impl ConnectionClass {
    pub(crate) const ALL: [ConnectionClass; 3] =
        [ConnectionClass::Unauthenticated, ConnectionClass::Clients, ConnectionClass::Brokers];
}

/// The memory budgets of a server.
#[derive(Debug)]
pub(crate) struct MemoryBudgets {
    pub(crate) pool: Arc<BufferPool>,
    /// The share of all clients that have yet to log in, which count as one client.
    pub(crate) unauthenticated: Arc<ClientShare>,
    by_class: [Arc<MemoryBudget>; ConnectionClass::ALL.len()],
}

impl MemoryBudgets {
    /// `limit` applies to clients, and separately to brokers.
    pub(crate) fn new(pool: BufferPool, stats: &Arc<ServerStats>, limit: Option<u64>) -> MemoryBudgets {
        let pool = Arc::new(pool);
        let of = |class| {
            let limit = if class == ConnectionClass::Unauthenticated {
                Some(UNAUTHENTICATED_BYTES_MAX)
            } else {
                limit
            };
            MemoryBudget::new(class, pool.clone(), stats.clone(), limit)
        };
        let by_class = ConnectionClass::ALL.map(of);
        let unauthenticated = by_class[ConnectionClass::Unauthenticated as usize]
            .share_of(ClientKey::User("unauthenticated".into()));
        MemoryBudgets { pool, unauthenticated, by_class }
    }

    pub(crate) fn of(&self, class: ConnectionClass) -> &Arc<MemoryBudget> {
        &self.by_class[class as usize]
    }

    pub(crate) fn all(&self) -> &[Arc<MemoryBudget>] {
        &self.by_class
    }
}

/// The memory budget that all connections of a class share.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    pub(crate) pool: Arc<BufferPool>,
    pub(crate) class: ConnectionClass,
    stats: Arc<ServerStats>,
    limit: Option<u64>,
    waiting: WaitQueues,
    /// Waiting connections of greedy clients, while others have room. In a common queue, these would be woken instead of those others.
    waiting_apart: WaitQueues,
    /// Whether some connection has the right to complete its frame beyond the limit.
    is_overdrawn: AtomicBool,
    /// Bytes of that frame.
    overdrawn_bytes: AtomicU64,
    /// Bytes of chunks that are kept because clients have not taken them.
    kept_bytes: AtomicU64,
    /// Unused room in the buffers of unfinished frames.
    reserved_bytes: AtomicU64,
    shares: Shares<ClientMemory>,
    /// The sum of what individual clients have taken beyond half of the limit.
    excess_bytes: AtomicU64,
}

/// What one client has taken of a budget, with all its connections.
pub(crate) type ClientShare = Share<ClientMemory>;

#[derive(Debug)]
pub(crate) struct ClientMemory {
    pub(crate) memory: Arc<MemoryBudget>,
    bytes: AtomicU64,
    /// Unused room in the buffers of this client's unfinished frames.
    reserved_bytes: AtomicU64,
}

/// Connections that wait for memory.
#[derive(Debug, Default)]
struct WaitQueues {
    /// They wait to begin a frame.
    beginning: WaitQueue,
    /// They wait to continue one.
    finishing: WaitQueue,
}

impl WaitQueues {
    fn is_any(&self) -> bool {
        self.beginning.is_any() || self.finishing.is_any()
    }
}

/// A queue of waiting tasks.
#[derive(Debug, Default)]
struct WaitQueue {
    queue: Mutex<WakerQueue>,
    is_any: AtomicBool,
}

/// Each task is in it once.
#[derive(Debug, Default)]
struct WakerQueue {
    /// In the order of their numbers, each with a value that identifies its task.
    wakers: BTreeMap<u64, (usize, Waker)>,
    numbers: HashMap<usize, u64>,
    last_number: u64,
}

impl WaitQueue {
    fn add(&self, waker: &Waker) {
        let mut queue = self.queue.lock().expect("no panic under this lock");
        let WakerQueue { wakers, numbers, last_number } = &mut *queue;
        let task = waker.data().addr();
        let number = numbers.entry(task).or_insert_with(|| {
            *last_number += 1;
            *last_number
        });
        wakers.insert(*number, (task, waker.clone()));
        self.is_any.store(true, Ordering::SeqCst);
    }

    /// Wakes the tasks that have waited longest, at most `count_max`.
    fn wake(&self, count_max: usize) {
        let woken: Vec<Waker> = {
            let mut queue = self.queue.lock().expect("no panic under this lock");
            let WakerQueue { wakers, numbers, .. } = &mut *queue;
            let first = std::iter::from_fn(|| wakers.pop_first()).take(count_max);
            let woken = first.map(|(_, (task, waker))| {
                numbers.remove(&task);
                waker
            });
            let woken = woken.collect();
            self.is_any.store(!wakers.is_empty(), Ordering::SeqCst);
            woken
        };
        woken.into_iter().for_each(Waker::wake);
    }

    fn is_any(&self) -> bool {
        self.is_any.load(Ordering::SeqCst)
    }
}

impl MemoryBudget {
    fn new(
        class: ConnectionClass,
        pool: Arc<BufferPool>,
        stats: Arc<ServerStats>,
        limit: Option<u64>,
    ) -> Arc<MemoryBudget> {
        Arc::new(MemoryBudget {
            pool,
            class,
            stats,
            limit,
            waiting: WaitQueues::default(),
            waiting_apart: WaitQueues::default(),
            is_overdrawn: AtomicBool::new(false),
            overdrawn_bytes: AtomicU64::new(0),
            kept_bytes: AtomicU64::new(0),
            reserved_bytes: AtomicU64::new(0),
            shares: Shares::default(),
            excess_bytes: AtomicU64::new(0),
        })
    }

    /// The client's share, which all its connections have in common.
    pub(crate) fn share_of(self: &Arc<MemoryBudget>, client: ClientKey) -> Arc<ClientShare> {
        let zero = AtomicU64::default;
        self.shares.of(client, || ClientMemory {
            memory: self.clone(),
            bytes: zero(),
            reserved_bytes: zero(),
        })
    }

    /// The right to keep a chunk of `bytes` until its client takes it; `None` if too many are kept.
    pub(crate) fn keep_chunk(self: &Arc<MemoryBudget>, bytes: usize) -> Option<KeptChunk> {
        let kept = KeptChunk { memory: self.clone(), bytes: bytes as u64 };
        let before = self.kept_bytes.fetch_add(kept.bytes, Ordering::Relaxed);
        (before + kept.bytes <= CHUNKS_KEPT_BYTES_MAX).then_some(kept)
    }

    /// Whether so much is reserved for all clients together that new frames get little room in advance.
    pub(crate) fn is_much_reserved(&self) -> bool {
        self.reserved_bytes.load(Ordering::Relaxed) >= RESERVED_TOGETHER_BYTES_MAX
    }

    /// Whether a frame may begin. Clients that have yet to log in always may begin one: a login takes little memory, is answered soon, and
    /// must not wait for others.
    fn may_begin(&self, is_greedy: bool) -> bool {
        self.class == ConnectionClass::Unauthenticated
            || self.limit.is_none_or(|limit| self.charged(is_greedy) < limit)
    }

    /// Whether an unfinished frame may continue. A quarter of the limit is left for frames that arrive whole.
    fn may_finish(&self, is_greedy: bool) -> bool {
        self.finishing_limit().is_none_or(|limit| self.charged(is_greedy) < limit)
    }

    fn finishing_limit(&self) -> Option<u64> {
        self.limit.map(|limit| limit / 4 * 3)
    }

    /// Up to where the first frames have to wait.
    pub(super) fn occupancy(&self) -> Occupancy {
        self.finishing_limit().map(|most| Occupancy { used: self.charged(true), most }).unwrap_or_default()
    }

    /// The bytes that count against the limit for a client. The overdrawn bytes may be among the spared ones.
    fn charged(&self, is_greedy: bool) -> u64 {
        let overdrawn_bytes = self.overdrawn_bytes.load(Ordering::SeqCst);
        let held_bytes = self.held().load(Ordering::SeqCst);
        held_bytes.saturating_sub(overdrawn_bytes.max(self.spared(is_greedy)))
    }

    /// The bytes that do not count for a client: what others have taken beyond half of the limit each; none for a greedy client. This has
    /// to be read after the held bytes: what is among those has been counted here before.
    fn spared(&self, is_greedy: bool) -> u64 {
        if is_greedy { 0 } else { self.excess_bytes.load(Ordering::SeqCst) }
    }

    fn held(&self) -> &AtomicU64 {
        &self.stats.held_bytes_now[self.class as usize]
    }

    fn wake_admitted(&self) {
        for (waiting, is_greedy) in [(&self.waiting, false), (&self.waiting_apart, true)] {
            if waiting.beginning.is_any() && self.may_begin(is_greedy) {
                waiting.beginning.wake(WOKEN_MAX);
            }
            if waiting.finishing.is_any() && self.may_finish(is_greedy) {
                waiting.finishing.wake(WOKEN_MAX);
            }
        }
    }

    /// Wakes all connections for which there may be room. Those that should have woken them may have been closed meanwhile, and some in the
    /// separate queue may belong to clients that are no longer greedy.
    pub(crate) fn wake_all(&self) {
        for waiting in [&self.waiting, &self.waiting_apart] {
            if self.may_begin(false) {
                waiting.beginning.wake(usize::MAX);
            }
            if self.may_finish(false) || !self.is_overdrawn.load(Ordering::Acquire) {
                waiting.finishing.wake(usize::MAX);
            }
        }
    }

    /// The part of `bytes` that is beyond half of the limit.
    fn beyond_half(&self, bytes: u64) -> u64 {
        self.limit.map_or(0, |limit| bytes.saturating_sub(limit / 2))
    }

    /// Updates the excess after one client's share has changed from `before` to `after`.
    fn count_excess(&self, before: u64, after: u64) {
        let (before, after) = (self.beyond_half(before), self.beyond_half(after));
        if before != after {
            // Wraps, and may be below zero for an instant if two updates overlap: then a frame is admitted that should wait.
            self.excess_bytes.fetch_add(after.wrapping_sub(before), Ordering::SeqCst);
        }
    }

    /// Whether more than half of the limit is taken.
    pub(crate) fn is_scarce(&self) -> bool {
        self.beyond_half(self.held().load(Ordering::SeqCst)) > 0
    }

    /// Whether unfinished frames may not continue: then clients that hold much memory are closed.
    pub(crate) fn is_short(&self) -> bool {
        !self.may_finish(false)
    }

    /// How many bytes greedy clients have to give back until half of the limit is free; or other clients, which do not have to make up for
    /// what greedy ones have taken beyond half. 0 if nobody waits, or will soon.
    pub(crate) fn shortage(&self, of_greedy: bool) -> u64 {
        let is_awaited = self.waiting.is_any() || of_greedy && self.waiting_apart.is_any();
        let is_short = is_awaited || !self.may_finish(of_greedy);
        let held_bytes = self.held().load(Ordering::SeqCst);
        if is_short { self.beyond_half(held_bytes.saturating_sub(self.spared(of_greedy))) } else { 0 }
    }
}

impl ClientShare {
    /// Whether a frame may begin. If not, `waker` is woken when there is room.
    pub(crate) fn admits(&self, waker: &Waker) -> bool {
        let memory = &self.memory;
        // There may be room for more than this frame, or only for others.
        memory.wake_admitted();
        if memory.may_begin(self.is_greedy()) {
            return true;
        }
        self.waiting(memory.may_begin(false)).beginning.add(waker);
        // There may have been room before the waker was added: then nothing else will wake it.
        memory.may_begin(self.is_greedy())
    }

    /// Like `admits`, for a frame that has begun. One such frame at a time may be completed beyond the limit, since otherwise unfinished
    /// frames could hold all memory. The right to do so is put into `overdraft`.
    pub(crate) fn admits_rest(&self, overdraft: &mut Option<Overdraft>, waker: &Waker) -> bool {
        let memory = &self.memory;
        if overdraft.is_some() {
            return true;
        }
        memory.wake_admitted();
        if memory.may_finish(self.is_greedy()) {
            return true;
        }
        let take = || (!memory.is_overdrawn.swap(true, Ordering::AcqRel)).then(|| Overdraft(memory.clone()));
        *overdraft = take();
        if overdraft.is_some() {
            return true;
        }
        self.waiting(memory.may_finish(false)).finishing.add(waker);
        // Room, or the overdraft, may have become free before the waker was added.
        if memory.may_finish(self.is_greedy()) {
            return true;
        }
        *overdraft = take();
        overdraft.is_some()
    }

    /// Whether the client has taken more than half of the limit.
    pub(crate) fn is_greedy(&self) -> bool {
        self.memory.beyond_half(self.bytes.load(Ordering::SeqCst)) > 0
    }

    /// Counts unused room in the buffer of an unfinished frame.
    pub(crate) fn reserve(self: &Arc<ClientShare>, bytes: usize) -> Reservation {
        let reservation = Reservation { share: self.clone(), bytes: bytes as u64 };
        self.reserved_bytes.fetch_add(reservation.bytes, Ordering::Relaxed);
        self.memory.reserved_bytes.fetch_add(reservation.bytes, Ordering::Relaxed);
        reservation
    }

    /// Whether so much is reserved that this client's next frame gets room only as its bytes arrive.
    pub(crate) fn is_much_reserved(&self) -> bool {
        self.reserved_bytes.load(Ordering::Relaxed) >= RESERVED_BYTES_MAX || self.memory.is_much_reserved()
    }

    /// The queue in which the client's connections wait.
    fn waiting(&self, others_have_room: bool) -> &WaitQueues {
        let is_apart = others_have_room && self.is_greedy();
        if is_apart { &self.memory.waiting_apart } else { &self.memory.waiting }
    }

    /// Charges the client. The excess is counted before the bytes themselves, and for longer, so that others never wait because of it.
    fn charge(&self, bytes: usize) {
        let bytes = bytes as u64;
        let before = self.bytes.fetch_add(bytes, Ordering::SeqCst);
        self.memory.count_excess(before, before + bytes);
        self.memory.held().fetch_add(bytes, Ordering::SeqCst);
    }

    fn release(&self, bytes: usize) {
        let bytes = bytes as u64;
        let before = self.bytes.fetch_sub(bytes, Ordering::SeqCst);
        self.memory.held().fetch_sub(bytes, Ordering::SeqCst);
        self.memory.count_excess(before, before - bytes);
        self.memory.wake_admitted();
    }
}

/// The right of one connection to complete its frame beyond the limit.
#[derive(Debug)]
pub(crate) struct Overdraft(Arc<MemoryBudget>);

impl Overdraft {
    /// Sets the current size of the frame, which does not count against the limit meanwhile.
    pub(crate) fn set_bytes(&self, bytes: usize) {
        self.0.overdrawn_bytes.store(bytes as u64, Ordering::SeqCst);
        self.0.wake_admitted();
    }
}

impl Drop for Overdraft {
    fn drop(&mut self) {
        self.0.overdrawn_bytes.store(0, Ordering::SeqCst);
        self.0.is_overdrawn.store(false, Ordering::Release);
        // One of the waiting connections may take the right now.
        self.0.waiting.finishing.wake(WOKEN_MAX);
        self.0.waiting_apart.finishing.wake(WOKEN_MAX);
    }
}

/// The right to keep a chunk that its client does not take.
#[derive(Debug)]
pub(crate) struct KeptChunk {
    memory: Arc<MemoryBudget>,
    bytes: u64,
}

impl Drop for KeptChunk {
    fn drop(&mut self) {
        self.memory.kept_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Room in a buffer for what a client has announced and not sent.
#[derive(Debug)]
pub(crate) struct Reservation {
    share: Arc<ClientShare>,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.share.reserved_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.share.memory.reserved_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Memory of the replies that one connection has not written.
#[derive(Debug)]
pub(crate) struct Unsent {
    share: Arc<ClientShare>,
    bytes: usize,
}

impl Unsent {
    pub(crate) fn new(share: Arc<ClientShare>) -> Unsent {
        Unsent { share, bytes: 0 }
    }

    /// Charges `bytes` to `share` from now on, instead of what was charged before. Mostly, both are 0.
    pub(crate) fn charge_to(&mut self, share: &Arc<ClientShare>, bytes: usize) {
        if !Arc::ptr_eq(share, &self.share) {
            self.set(0);
            self.share = share.clone();
        }
        self.set(bytes);
    }

    fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes > before {
            self.share.charge(bytes - before);
        } else if bytes < before {
            self.share.release(before - bytes);
        }
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The bytes of one request, in a buffer that returns to the pool. When complete, it becomes `Bytes`.
pub(crate) struct FrameBuffer {
    buffer: Vec<u8>,
    /// Where the frame begins in the buffer.
    start: usize,
    /// Bytes of the frame in the buffer. This many are charged.
    filled: usize,
    /// The larger buffer that the frame is being moved to, and how many bytes were moved.
    moving: Option<(Vec<u8>, usize)>,
    pooled: bool,
    share: Arc<ClientShare>,
}

impl FrameBuffer {
    /// An empty buffer of at least `bytes` from the pool.
    pub(crate) fn pooled(share: &Arc<ClientShare>, bytes: usize) -> FrameBuffer {
        let buffer = share.memory.pool.take(bytes);
        FrameBuffer { buffer, start: 0, filled: 0, moving: None, pooled: true, share: share.clone() }
    }

    /// A frame of these bytes.
    pub(crate) fn copied(share: &Arc<ClientShare>, frame: &[u8]) -> FrameBuffer {
        let buffer = frame.to_vec();
        let share = share.clone();
        let mut copy = FrameBuffer { buffer, start: 0, filled: 0, moving: None, pooled: false, share };
        copy.charge(frame.len());
        copy
    }

    pub(crate) fn share(&self) -> &Arc<ClientShare> {
        &self.share
    }

    pub(crate) fn filled(&self) -> usize {
        self.filled
    }

    /// How many bytes of a frame fit.
    pub(crate) fn size(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// The frame begins behind the first `bytes` of the buffer. To be called before any of it is charged.
    pub(crate) fn skip(&mut self, bytes: usize) {
        self.start += bytes;
    }

    /// The part not filled yet.
    pub(crate) fn room(&mut self) -> &mut [u8] {
        &mut self.buffer[self.start + self.filled..]
    }

    /// The first `bytes` behind the filled part.
    pub(crate) fn behind(&self, bytes: usize) -> &[u8] {
        &self.buffer[self.start + self.filled..][..bytes]
    }

    /// The next `bytes` have arrived: counts and charges them.
    pub(crate) fn charge(&mut self, bytes: usize) {
        self.filled += bytes;
        self.share.charge(bytes);
    }

    /// Moves the frame to a buffer of at least `bytes`, a limited part with each call. True when all of it was moved.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        let moving = self.moving.take();
        let (mut larger, moved) = moving.unwrap_or_else(|| (self.share.memory.pool.take(bytes), 0));
        let until = self.filled.min(moved + REQUEST_BYTES_PER_TURN);
        larger[moved..until].copy_from_slice(&self.as_ref()[moved..until]);
        if until < self.filled {
            self.moving = Some((larger, until));
            return false;
        }
        self.start = 0;
        self.share.memory.pool.give(std::mem::replace(&mut self.buffer, larger));
        true
    }

    pub(crate) fn into_bytes(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for FrameBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer[self.start..self.start + self.filled]
    }
}

impl Drop for FrameBuffer {
    fn drop(&mut self) {
        if self.pooled {
            self.share.memory.pool.give(std::mem::take(&mut self.buffer));
        }
        self.share.release(self.filled);
    }
}

#[cfg(test)]
mod tests;
