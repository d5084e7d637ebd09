//! Where readers stand in the bucket, and the ranges that lie before them. A reader is known by its offset alone: it continues a cursor if
//! it asks for what that has just served, or is about to serve.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_protocol::ids::Offset;
use ottla_tier::TierError;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::awaited::{Awaited, Signal};
use super::batches::{Batches, Cut, Served};
use super::memory::Held;
use super::{Asked, Found, TierId};
use crate::limits::{
    TIERED_AHEAD_BYTES_MAX, TIERED_AHEAD_RANGES_MAX, TIERED_CURSOR_IDLE_MAX, TIERED_CURSOR_OWED_MAX,
    TIERED_CURSORS_MAX, TIERED_RANGE_BYTES_MAX, TIERED_RANGE_KEPT_MIN,
};

/// A reader has this many times as much ahead of it as it has read, in about this many ranges.
const AHEAD_FACTOR: usize = 8;
/// The pause after a failure, which doubles with each further one.
const PAUSES: Range<Duration> = Duration::from_millis(100)..Duration::from_secs(2);

/// What one request to the bucket brings. Dropping it ends the request.
pub(super) struct Chunk {
    pub offsets: Range<Offset>,
    /// With the time of its arrival.
    pub loaded: OnceLock<(Result<Batches, TierError>, Instant)>,
    pub memory: Held,
    pub _load: DropGuard,
}

#[derive(Clone, Copy)]
pub(super) struct CursorId {
    pub tier: TierId,
    number: u64,
}

/// What the task of a new cursor needs.
pub(super) struct Opened {
    pub id: CursorId,
    pub changed: Arc<Notify>,
    pub ended: CancellationToken,
}

/// What the task of a cursor does next.
pub(super) enum Step {
    Load(Load),
    Failed(TierError),
    Wait,
}

#[derive(Clone, Copy)]
pub(super) struct Load {
    pub from: Offset,
    pub local_start: Offset,
    pub bytes_max: usize,
    /// Whether a reader waits for it.
    pub is_demanded: bool,
    /// How far the cursor reads ahead.
    pub window_bytes: usize,
}

/// Whether a reader has got what it has asked for. A fetch with records of other partitions does not wait for the bucket, and a slow
/// consumer sends the next one long after the chunk has arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Demand {
    /// It has, or the load has failed.
    Settled,
    Open,
    /// The chunk was dropped before the reader came back.
    Missed,
    /// See [`Awaited::overdue_since`].
    Overdue(Instant),
}

/// All records from `start` to `next` are in `chunks`.
pub(super) struct Cursor {
    number: u64,
    start: Offset,
    /// Of the latest read.
    position: Offset,
    /// Up to where reads have got batches. It is not beyond the first chunk.
    served: Offset,
    next: Offset,
    local_start: Offset,
    chunks: VecDeque<Arc<Chunk>>,
    /// The last batch without records that was passed over since `start`.
    last_empty: Option<Served>,
    asked_bytes: usize,
    /// Of the chunks that the reader has left behind, since the last failure or eviction.
    passed_bytes: usize,
    /// The latest one, and how many there were since a read last got something.
    failure: Option<(TierError, u32)>,
    demand: Demand,
    used: Instant,
    /// Is there while a read lacks the first chunk, whether or not its request still waits.
    signal: Option<Arc<Signal>>,
    changed: Arc<Notify>,
    _task: DropGuard,
}

#[derive(Default)]
pub(super) struct Cursors {
    by_tier: HashMap<TierId, Vec<Cursor>>,
    count: usize,
    /// About how many are in use, and so share the memory.
    active: usize,
    opened: u64,
}

impl Cursors {
    /// The cursor that a read at `from` continues.
    pub(super) fn find(&mut self, tier: TierId, from: Offset) -> Option<&mut Cursor> {
        let covering = self.by_tier.get_mut(&tier)?.iter_mut().filter(|cursor| cursor.covers(from));
        covering.min_by_key(|cursor| cursor.served != from && cursor.position != from)
    }

    /// `None` if there are too many.
    pub(super) fn open(&mut self, tier: TierId, from: Offset, now: Instant) -> Option<(&mut Cursor, Opened)> {
        if self.count >= TIERED_CURSORS_MAX {
            return None;
        }
        (self.count, self.active, self.opened) = (self.count + 1, self.active + 1, self.opened + 1);
        let id = CursorId { tier, number: self.opened };
        let opened = Opened { id, changed: Arc::default(), ended: CancellationToken::new() };
        let cursors = self.by_tier.entry(tier).or_default();
        cursors.push(Cursor {
            number: id.number,
            start: from,
            position: from,
            served: from,
            next: from,
            local_start: from,
            chunks: VecDeque::new(),
            last_empty: None,
            asked_bytes: 0,
            passed_bytes: 0,
            failure: None,
            demand: Demand::Settled,
            used: now,
            signal: None,
            changed: opened.changed.clone(),
            _task: opened.ended.clone().drop_guard(),
        });
        Some((cursors.last_mut()?, opened))
    }

    pub(super) fn get(&mut self, id: CursorId) -> Option<&mut Cursor> {
        self.by_tier.get_mut(&id.tier)?.iter_mut().find(|cursor| cursor.number == id.number)
    }

    /// `None` if the cursor has ended. All cursors together may read `ahead_bytes_max` ahead.
    pub(super) fn step(&mut self, id: CursorId, ahead_bytes_max: usize) -> Option<Step> {
        let share_bytes = ahead_bytes_max / self.active.max(1);
        Some(self.get(id)?.step(share_bytes))
    }

    /// Gives the cursor a chunk with `from` that another one has. Returns false if there is none.
    pub(super) fn share(&mut self, id: CursorId, from: Offset) -> bool {
        // After a failure it takes none that may fail for another block.
        let takes_risk = self.get(id).is_some_and(|cursor| cursor.failure.is_none());
        let is_usable = |chunk: &Chunk| chunk.loaded.get().map_or(takes_risk, |(loaded, _)| loaded.is_ok());
        let mut chunks = self.by_tier.get(&id.tier).into_iter().flatten().flat_map(|cursor| &cursor.chunks);
        let found = chunks.find(|chunk| chunk.offsets.contains(&from) && is_usable(chunk)).cloned();
        found.zip(self.get(id)).map(|(chunk, cursor)| cursor.append(from, chunk)).is_some()
    }

    /// Tells those who wait for a chunk that its load has ended.
    pub(super) fn handle_loaded(&mut self, tier: TierId, chunk: &Arc<Chunk>) {
        for cursor in self.by_tier.get_mut(&tier).into_iter().flatten() {
            if cursor.chunks.front().is_some_and(|first| Arc::ptr_eq(first, chunk)) {
                cursor.handle_first_loaded();
            }
        }
    }

    /// Drops chunks until there is room, those first that are least likely to be read soon. A chunk that a reader has waited for stays for
    /// [`TIERED_RANGE_KEPT_MIN`], but no longer: otherwise slow readers could keep all memory.
    pub(super) fn evict(&mut self, has_room: impl Fn() -> bool, now: Instant) {
        let ways: [&dyn Fn(&mut Cursor); 4] = [
            &|cursor| {
                if now - cursor.used >= TIERED_RANGE_KEPT_MIN {
                    cursor.drop_if_old(now);
                }
            },
            &Cursor::drop_served,
            &Cursor::drop_ahead,
            &|cursor| cursor.drop_if_old(now),
        ];
        for evict in ways {
            for cursor in self.by_tier.values_mut().flatten() {
                if has_room() {
                    return;
                }
                evict(cursor);
            }
        }
    }

    /// Ends idle cursors; sooner if there are many.
    pub(super) fn sweep(&mut self, now: Instant) {
        let is_crowded = self.count > TIERED_CURSORS_MAX / 2;
        let stays = |cursor: &mut Cursor| {
            // Most such readers are gone, and their chunks would keep the others from reading ahead.
            if cursor.demand == Demand::Open && now - cursor.used >= TIERED_CURSOR_IDLE_MAX {
                cursor.drop_if_old(now);
            }
            let idle_max = match cursor.demand {
                _ if is_crowded => TIERED_RANGE_KEPT_MIN,
                Demand::Settled => TIERED_CURSOR_IDLE_MAX,
                Demand::Open | Demand::Missed | Demand::Overdue(_) => TIERED_CURSOR_OWED_MAX,
            };
            now - cursor.used < idle_max || cursor.is_watched()
        };
        self.by_tier.retain(|_, cursors| {
            cursors.retain_mut(stays);
            !cursors.is_empty()
        });
        let all = self.by_tier.values().flatten();
        self.count = all.clone().count();
        self.active = all.filter(|it| now - it.used < TIERED_RANGE_KEPT_MIN || it.is_watched()).count();
    }
}

impl Chunk {
    fn failure(&self) -> Option<&TierError> {
        self.loaded.get()?.0.as_ref().err()
    }
}

impl Cursor {
    fn covers(&self, from: Offset) -> bool {
        (self.start..=self.served).contains(&from)
            || self.chunks.front().is_some_and(|first| first.offsets.contains(&from))
    }

    fn is_watched(&self) -> bool {
        self.signal.as_ref().is_some_and(|signal| signal.is_watched())
    }

    pub(super) fn read(&mut self, asked: &Asked, now: Instant) -> Found {
        let Asked { from, until, local_start, limits } = *asked;
        (self.position, self.local_start, self.used) = (from, local_start, now);
        (self.asked_bytes, self.served) = (limits.max_bytes, self.served.max(from));
        self.changed.notify_one();
        while let Some(first) = self.chunks.front() {
            if first.offsets.end <= from {
                (self.start, self.last_empty) = (first.offsets.end, None);
            } else {
                let Some((Ok(batches), _)) = first.loaded.get() else { break };
                match batches.cut(from, until, limits) {
                    Cut::Served(served) => {
                        (self.served, self.failure) = (self.served.max(served.next), None);
                        self.demand = Demand::Settled;
                        return Found::Served(served);
                    }
                    Cut::TooLarge => return Found::NoRoom,
                    Cut::Hidden => return Found::Hidden,
                    Cut::NoRecords(empty) => {
                        (self.start, self.last_empty) = (from, empty.or(self.last_empty.take()));
                    }
                }
            }
            self.passed_bytes = self.passed_bytes.saturating_add(first.memory.size_bytes);
            self.chunks.pop_front();
        }
        if self.chunks.is_empty() && self.next >= local_start {
            let is_visible = |empty: &&Served| from < empty.next && empty.next <= until;
            return Found::Local(self.last_empty.as_ref().filter(is_visible).map(|it| it.batches.clone()));
        }
        let overdue_since = match self.demand {
            Demand::Settled | Demand::Open => None,
            Demand::Missed => Some(now),
            Demand::Overdue(since) => Some(since),
        };
        self.demand = overdue_since.map_or(Demand::Open, Demand::Overdue);
        let signal = self.signal.get_or_insert_default().clone();
        Found::Awaited(Awaited { signal, failure: self.failure.clone(), overdue_since })
    }

    fn step(&mut self, share_bytes: usize) -> Step {
        if let Some(error) = self.chunks.front().and_then(|first| first.failure()).cloned() {
            self.rewind();
            return Step::Failed(error);
        }
        let window_bytes =
            self.passed_bytes.saturating_mul(AHEAD_FACTOR).min(TIERED_AHEAD_BYTES_MAX).min(share_bytes);
        let range_bytes = self.asked_bytes.max(window_bytes / (AHEAD_FACTOR / 2));
        // A single block, so that damage keeps nobody from the blocks before it.
        let bytes_max =
            if self.failure.is_some() { 1 } else { range_bytes.min(TIERED_RANGE_BYTES_MAX).min(share_bytes) };
        let unserved = self.chunks.iter().filter(|chunk| chunk.offsets.end > self.served);
        let ahead_bytes: usize = unserved.map(|chunk| chunk.memory.size_bytes).sum();
        let is_demanded = self.signal.is_some() && self.chunks.is_empty();
        let is_behind = ahead_bytes < window_bytes && self.chunks.len() < TIERED_AHEAD_RANGES_MAX;
        if self.next >= self.local_start || !(is_demanded || is_behind) {
            return Step::Wait;
        }
        Step::Load(Load {
            from: self.next,
            local_start: self.local_start,
            bytes_max,
            is_demanded,
            window_bytes,
        })
    }

    /// Adds the chunk that holds `from`, unless the cursor was set back since that was its next offset.
    pub(super) fn append(&mut self, from: Offset, chunk: Arc<Chunk>) {
        if self.next != from {
            return;
        }
        let is_loaded = chunk.loaded.get().is_some();
        self.next = chunk.offsets.end;
        self.chunks.push_back(chunk);
        if is_loaded && self.chunks.len() == 1 {
            self.handle_first_loaded();
        }
    }

    /// Notes that the bucket has no batch in `gap`.
    pub(super) fn pass(&mut self, gap: Range<Offset>) {
        if self.next == gap.start {
            self.next = gap.end;
            if self.chunks.is_empty() && self.next >= self.local_start {
                self.wake();
            }
        }
    }

    /// Returns the pause before the next attempt, which is made only if a reader asks again.
    pub(super) fn fail(&mut self, error: TierError) -> Duration {
        let before = self.failure.as_ref().map_or(0, |(_, count)| *count);
        (self.failure, self.passed_bytes) = (Some((error, before.saturating_add(1))), 0);
        self.demand = Demand::Settled;
        self.wake();
        PAUSES.start.saturating_mul(2_u32.saturating_pow(before)).min(PAUSES.end)
    }

    fn handle_first_loaded(&mut self) {
        match self.chunks.front().and_then(|first| first.failure()) {
            Some(_) => self.changed.notify_one(),
            None => self.wake(),
        }
    }

    fn wake(&mut self) {
        if let Some(signal) = self.signal.take() {
            signal.fire();
        }
    }

    /// Drops all chunks, and reads ahead no more.
    fn rewind(&mut self) {
        self.chunks.clear();
        self.start = self.start.max(self.position);
        (self.served, self.next, self.passed_bytes) = (self.start, self.start, 0);
        self.changed.notify_one();
    }

    fn drop_if_old(&mut self, now: Instant) {
        let arrived = self.chunks.front().and_then(|first| first.loaded.get());
        if arrived.is_some_and(|(_, arrived)| now - *arrived >= TIERED_RANGE_KEPT_MIN) {
            self.rewind();
            if self.demand != Demand::Settled {
                self.demand = Demand::Missed;
            }
        }
    }

    fn drop_served(&mut self) {
        if let Some(first) = self.chunks.pop_front_if(|first| first.offsets.end <= self.served) {
            (self.start, self.last_empty) = (first.offsets.end, None);
            self.passed_bytes = self.passed_bytes.saturating_add(first.memory.size_bytes);
        }
    }

    fn drop_ahead(&mut self) {
        if self.chunks.len() > 1 {
            self.chunks.truncate(1);
            self.next = self.chunks[0].offsets.end;
        }
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        self.wake();
    }
}

#[cfg(test)]
mod tests;
