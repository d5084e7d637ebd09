//! Waiting for a partition without a task or timer per partition: a parked request leaves a [`Waiter`], which is woken when the
//! high watermark passes the offset that it waits for, or when the partition is no longer served here.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Poll, Waker};

use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::ids::Offset;

/// One parked request. It may wait for many partitions; the first that changes wakes it. A waiter can also stand for one idle
/// partition of a fetch session, and then outlives the session's requests.
#[derive(Debug, Default)]
pub struct Waiter {
    state: Mutex<WaiterState>,
    /// The session's ready list, and the partition's number in the session.
    session: Option<(Arc<ReadyList>, u32)>,
}

#[derive(Debug, Default)]
struct WaiterState {
    /// For a session's waiter: whether its number has been put on the ready list.
    woken: bool,
    waker: Option<Waker>,
}

impl Waiter {
    /// A waiter that was not woken yet.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    pub(crate) fn of_session(ready_list: Arc<ReadyList>, number: u32) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), session: Some((ready_list, number)) })
    }

    /// Has a session read the partition in its next pass, without waking it. Returns false if there was nothing to do.
    fn mark(&self) -> bool {
        let Some((ready_list, number)) = &self.session else { return false };
        let mut state = self.lock();
        let is_first = !std::mem::replace(&mut state.woken, true);
        if is_first {
            ready_list.lock().ready.push(*number);
        }
        is_first
    }

    /// Wakes the request.
    pub fn wake(&self) {
        if let Some((ready_list, _)) = &self.session {
            if self.mark() || !planted(Bug::WakeUpLost) {
                ready_list.wake();
            }
            return;
        }
        let waker = {
            let mut state = self.lock();
            state.woken = true;
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Ready when it is woken, or was since the last time. Cancel-safe.
    pub fn woken(&self) -> impl Future<Output = ()> {
        poll_fn(|context| if self.poll_woken(context.waker()) { Poll::Ready(()) } else { Poll::Pending })
    }

    /// Returns whether it was woken, and resets that. If it was not, `waker` is called at the next wake.
    pub fn poll_woken(&self, waker: &Waker) -> bool {
        let mut state = self.lock();
        if std::mem::take(&mut state.woken) {
            return true;
        }
        match &mut state.waker {
            Some(old) => old.clone_from(waker),
            slot @ None => *slot = Some(waker.clone()),
        }
        false
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, WaiterState> {
        self.state.lock().expect("no code panics while it holds a waiter")
    }
}

/// The waiters of one partition. Those whose request has ended are removed as the list grows, so its length is at most twice the
/// number of requests that are parked on the partition, plus [`SPARE`].
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    entries: Vec<(Offset, Weak<Waiter>)>,
    live_at_last_sweep: usize,
}

/// Entries that a list may hold before ended requests are removed for the first time.
const SPARE: usize = 8;

impl Waiters {
    /// Has `waiter` woken once the high watermark is above `beyond`.
    pub(crate) fn add(&mut self, beyond: Offset, waiter: &Arc<Waiter>) {
        if self.entries.len() >= 2 * self.live_at_last_sweep + SPARE {
            self.entries.retain(|(_, waiter)| waiter.strong_count() > 0);
            self.live_at_last_sweep = self.entries.len();
        }
        self.entries.push((beyond, Arc::downgrade(waiter)));
    }

    /// Moves the waiters for an offset below `reached` to `released`. Sessions are marked at once: a producer may learn of a commit,
    /// and send a fetch that does not wait, before all waiters have been woken.
    fn release_below(&mut self, reached: Offset, released: &mut Released) {
        self.entries.retain(|(beyond, waiter)| {
            if *beyond >= reached {
                return true;
            }
            released.waiters.extend(waiter.upgrade().inspect(|waiter| _ = waiter.mark()));
            false
        });
    }

    /// Whether no request is parked here.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

/// What the parked fetch of a session waits on: many partitions, each with a number in the session.
#[derive(Debug, Default)]
pub struct ReadyList {
    state: Mutex<ReadyListState>,
}

#[derive(Debug, Default)]
struct ReadyListState {
    ready: Vec<u32>,
    woken: bool,
    waker: Option<Waker>,
}

impl ReadyList {
    /// Reports news of the partition with this number.
    pub fn put(&self, number: u32) {
        self.change(|state| state.ready.push(number));
    }

    /// Wakes the fetch, even without news.
    pub fn wake(&self) {
        self.change(|state| state.woken = true);
    }

    fn change(&self, change: impl FnOnce(&mut ReadyListState)) {
        let waker = {
            let mut state = self.lock();
            change(&mut state);
            state.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Takes the numbers that were put in since the last call.
    pub fn take(&self) -> Vec<u32> {
        std::mem::take(&mut self.lock().ready)
    }

    /// Returns whether there are numbers to take or the fetch was woken, and resets the latter. If not, `waker` is called at the next
    /// wake.
    pub fn poll_ready(&self, waker: &Waker) -> bool {
        let mut state = self.lock();
        if std::mem::take(&mut state.woken) || !state.ready.is_empty() {
            state.waker = None;
            return true;
        }
        match &mut state.waker {
            Some(old) => old.clone_from(waker),
            slot @ None => *slot = Some(waker.clone()),
        }
        false
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, ReadyListState> {
        self.state.lock().expect("no code panics while it holds a ready list")
    }
}

/// The followers that wait for one partition's log to grow, or its high watermark. Each is listed once, so there are at most as many as sessions.
#[derive(Debug, Default)]
pub(crate) struct EndWaiters {
    entries: Vec<(Offset, Weak<ReadyList>, u32)>,
}

impl EndWaiters {
    /// Has `number` put into `ready_list` once the log's end is above `beyond`.
    pub(crate) fn add(&mut self, beyond: Offset, ready_list: &Arc<ReadyList>, number: u32) {
        let ready_list = Arc::downgrade(ready_list);
        self.entries.retain(|(_, other, of)| {
            other.strong_count() > 0 && !(*of == number && Weak::ptr_eq(other, &ready_list))
        });
        self.entries.push((beyond, ready_list, number));
    }

    /// Moves the followers that wait for an offset below `end` to `released`.
    fn release_below(&mut self, end: Offset, released: &mut Released) {
        self.entries.retain(|(beyond, ready_list, number)| {
            if *beyond >= end {
                return true;
            }
            released.followers.0.extend(ready_list.upgrade().map(|ready_list| (ready_list, *number)));
            false
        });
    }
}

/// Waiters that a change of a partition has released. They are woken after its lock was released, since they take that lock first.
#[derive(Debug, Default)]
pub(crate) struct Released {
    waiters: Vec<Arc<Waiter>>,
    followers: FollowerWakeUps,
}

impl Released {
    /// Wakes the requests of clients, and hands on the followers, if there are any.
    pub(crate) fn wake(self, wake_followers: impl FnOnce(FollowerWakeUps)) {
        if !self.followers.0.is_empty() {
            wake_followers(self.followers);
        }
        self.waiters.iter().for_each(|waiter| waiter.wake());
    }
}

/// Followers that have to learn of news, each with the number of a partition in its session.
#[derive(Debug, Default)]
#[must_use = "the followers wait for this"]
pub struct FollowerWakeUps(Vec<(Arc<ReadyList>, u32)>);

impl FollowerWakeUps {
    /// Adds those of another partition.
    pub fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Tells each follower of all its partitions at once.
    pub fn wake(mut self) {
        while let Some(first) = self.0.first().map(|(ready_list, _)| ready_list.clone()) {
            let own = self.0.extract_if(.., |(ready_list, _)| Arc::ptr_eq(ready_list, &first));
            first.change(|state| state.ready.extend(own.map(|(_, number)| number)));
        }
    }
}

/// Everything that waits for one partition.
#[derive(Debug, Default)]
pub(crate) struct PartitionWaiters {
    /// They wait for the high watermark.
    pub(crate) commits: Waiters,
    /// They wait for followers to delete what was deleted here.
    pub(crate) starts: Waiters,
    /// Followers, which wait for the log to grow.
    pub(crate) ends: EndWaiters,
    /// Followers that serve consumers, which wait for the high watermark.
    pub(crate) high_watermarks: EndWaiters,
    released: Released,
}

impl PartitionWaiters {
    /// Releases the waiters whose offset is committed.
    pub(crate) fn release_committed(&mut self, high_watermark: Offset) {
        self.commits.release_below(high_watermark, &mut self.released);
        self.high_watermarks.release_below(high_watermark, &mut self.released);
    }

    /// Releases all that wait for a commit, whatever is committed.
    pub(crate) fn release_commits(&mut self) {
        self.release_committed(Offset(i64::MAX));
    }

    /// Releases those that wait for a follower's log to begin at an offset up to `start`.
    pub(crate) fn release_started(&mut self, start: Offset) {
        self.starts.release_below(start.plus(1), &mut self.released);
    }

    /// Releases the followers for which the log has something new.
    pub(crate) fn release_ended(&mut self, end: Offset) {
        self.ends.release_below(end, &mut self.released);
    }

    /// Releases all followers.
    pub(crate) fn release_followers(&mut self) {
        self.release_ended(Offset(i64::MAX));
    }

    /// Releases all waiters, so that they check the partition again.
    pub(crate) fn release_all(&mut self) {
        self.release_commits();
        self.release_followers();
        self.starts.release_below(Offset(i64::MAX), &mut self.released);
    }

    /// Whether [`Self::release_committed`] would release any.
    pub(crate) fn awaits_commit_below(&self, high_watermark: Offset) -> bool {
        self.commits.entries.iter().any(|(beyond, _)| *beyond < high_watermark)
            || self.high_watermarks.entries.iter().any(|(beyond, ..)| *beyond < high_watermark)
    }

    /// Whether [`Self::release_ended`] would release any.
    pub(crate) fn awaits_end_below(&self, end: Offset) -> bool {
        self.ends.entries.iter().any(|(beyond, ..)| *beyond < end)
    }

    /// Has all sessions that watch the partition read it again, without waking them.
    pub(crate) fn mark_sessions(&self) {
        for waiter in self.commits.entries.iter().filter_map(|(_, waiter)| waiter.upgrade()) {
            waiter.mark();
        }
    }

    /// Takes the released waiters, which the caller wakes.
    pub(crate) fn take_released(&mut self) -> Released {
        std::mem::take(&mut self.released)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wakes_those_below_the_high_watermark_only() {
        let (near, far) = (Waiter::new(), Waiter::new());
        let mut waiters = PartitionWaiters::default();
        waiters.commits.add(Offset(4), &near);
        waiters.commits.add(Offset(5), &far);
        waiters.release_committed(Offset(5));
        waiters.take_released().wake(FollowerWakeUps::wake);
        assert!(near.poll_woken(Waker::noop()));
        assert!(!far.poll_woken(Waker::noop()));
        waiters.release_all();
        waiters.take_released().wake(FollowerWakeUps::wake);
        assert!(far.poll_woken(Waker::noop()));
        assert!(!far.poll_woken(Waker::noop()), "a wake is seen once");
    }

    #[test]
    fn requests_that_are_gone_do_not_pile_up() {
        let mut waiters = Waiters::default();
        let live = Waiter::new();
        waiters.add(Offset(1), &live);
        for _ in 0..10_000 {
            waiters.add(Offset(1), &Waiter::new());
        }
        let held = waiters.entries.len();
        assert!(held <= 2 + SPARE + 1, "{held}");
    }
}
