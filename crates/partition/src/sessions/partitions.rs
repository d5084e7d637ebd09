//! The partitions of a session. Each one is either due, so that the next pass reads it, or idle. An idle partition costs nothing until
//! it puts its number on the session's ready list, or a request names it.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::hash::Hash;
use std::sync::Arc;
use std::task::{Poll, Waker};

use crate::wait::{ReadyList, Waiter};

/// The partitions of a session by key `K` and by number, each with the session's state `V` for it.
#[derive(Debug)]
pub struct SessionPartitions<K, V> {
    slots: Vec<Slot<K, V>>,
    numbers: HashMap<K, u32>,
    /// The slots of partitions that were removed.
    free: Vec<u32>,
    /// The slots with `is_queued`.
    queue: VecDeque<u32>,
    last_rank: u64,
    ready_list: Arc<ReadyList>,
}

#[derive(Debug)]
struct Slot<K, V> {
    entry: Option<(K, V)>,
    /// Its place in the order of [`SessionPartitions::begin_pass`].
    rank: u64,
    is_queued: bool,
    /// The waiter of an idle partition. Dropping it ends its registrations.
    waiter: Option<Arc<Waiter>>,
}

impl<K, V> Default for SessionPartitions<K, V> {
    fn default() -> Self {
        let (slots, numbers, free, queue, ready_list) = Default::default();
        Self { slots, numbers, free, queue, last_rank: 0, ready_list }
    }
}

impl<K: Clone + Eq + Hash, V> SessionPartitions<K, V> {
    /// About the memory of one partition, with the free places of the hash table and with its waiter.
    pub const PARTITION_BYTES: usize =
        size_of::<Slot<K, V>>() + 2 * size_of::<(K, u32)>() + size_of::<(Waiter, [usize; 4])>();

    /// The number of partitions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Makes the partition due, after adding it with the state `new` if the session does not have it.
    pub fn name(&mut self, key: K, new: impl FnOnce() -> V) -> &mut V {
        let number = match self.numbers.entry(key) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(place) => {
                let number = self.free.pop().unwrap_or_else(|| {
                    self.slots.push(Slot { entry: None, rank: 0, is_queued: false, waiter: None });
                    u32::try_from(self.slots.len() - 1).expect("fewer partitions than 2^32")
                });
                self.slots[number as usize].entry = Some((place.key().clone(), new()));
                place.insert(number);
                self.move_to_back(number);
                number
            }
        };
        self.make_due(number);
        self.get_mut(number).expect("the slot is in use")
    }

    /// Removes a partition, and returns its number and state.
    pub fn remove(&mut self, key: &K) -> Option<(u32, V)> {
        let number = self.numbers.remove(key)?;
        self.free.push(number);
        let slot = &mut self.slots[number as usize];
        slot.waiter = None;
        slot.entry.take().map(|(_, state)| (number, state))
    }

    /// Allocates room for `count` more partitions.
    pub fn reserve(&mut self, count: usize) {
        self.slots.reserve(count);
        self.numbers.reserve(count);
    }

    /// Frees the index of keys, for a request without a session: no partition may be named or removed afterwards. Returns the memory
    /// that remains.
    pub fn drop_index(&mut self) -> usize {
        self.numbers = HashMap::new();
        self.slots.capacity() * size_of::<(Slot<K, V>, u32)>()
    }

    /// Frees the memory of removed or merely reserved partitions if that is much. The others then get new numbers, and are due.
    pub fn compact(&mut self) {
        if self.slots.capacity() > 3 * self.count().max(2) {
            let mut slots = std::mem::take(self).slots;
            slots.sort_unstable_by_key(|slot| slot.rank);
            for (key, state) in slots.into_iter().filter_map(|slot| slot.entry) {
                self.name(key, || state);
            }
        }
    }

    /// The partition with this number, unless it was removed.
    #[must_use]
    pub fn get(&self, number: u32) -> Option<&(K, V)> {
        self.slots[number as usize].entry.as_ref()
    }

    /// The state of the partition with this number, unless it was removed.
    pub fn get_mut(&mut self, number: u32) -> Option<&mut V> {
        self.slots[number as usize].entry.as_mut().map(|(_, state)| state)
    }

    /// All partitions.
    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.slots.iter().filter_map(|slot| slot.entry.as_ref())
    }

    /// The partitions that [`SessionPartitions::try_idle`] has made idle.
    pub fn idle(&self) -> impl Iterator<Item = (u32, &(K, V))> {
        let idle = (0..).zip(&self.slots).filter(|(_, slot)| slot.waiter.is_some());
        idle.filter_map(|(number, slot)| Some((number, slot.entry.as_ref()?)))
    }

    /// Makes the idle partitions due that `is_affected` by a change of which they know nothing, such as that of an ACL.
    pub fn make_due_if(&mut self, mut is_affected: impl FnMut(&K, &V) -> bool) {
        let affected = self.idle().filter(|(_, (key, state))| is_affected(key, state));
        let affected: Vec<u32> = affected.map(|(number, _)| number).collect();
        affected.into_iter().for_each(|number| self.make_due(number));
    }

    /// The numbers of the due partitions, in the session's order. They stay due until [`SessionPartitions::try_idle`].
    pub fn begin_pass(&mut self) -> Vec<u32> {
        if self.ready_list.poll_ready(Waker::noop()) {
            self.take_ready();
        }
        self.queue.retain(|number| {
            let slot = &mut self.slots[*number as usize];
            slot.is_queued = slot.entry.is_some() && slot.waiter.is_none();
            slot.is_queued
        });
        let due = self.queue.make_contiguous();
        due.sort_unstable_by_key(|number| self.slots[*number as usize].rank);
        due.to_vec()
    }

    /// Makes a partition idle if `watch` returns true, which promises that the waiter learns of every change.
    pub fn try_idle(&mut self, number: u32, watch: impl FnOnce(&Arc<Waiter>) -> bool) -> bool {
        let waiter = Waiter::of_session(self.ready_list.clone(), number);
        let is_idle = watch(&waiter);
        self.slots[number as usize].waiter = is_idle.then_some(waiter);
        is_idle
    }

    /// Moves a partition that has returned records to the end of the order, so that it does not starve the others.
    pub fn move_to_back(&mut self, number: u32) {
        self.last_rank += 1;
        self.slots[number as usize].rank = self.last_rank;
    }

    /// Whether an idle partition has become ready or `waiter`, which watches the due ones, was woken. If not, `waker` is called then.
    #[must_use]
    pub fn poll_woken(&self, waiter: &Waiter, waker: &Waker) -> bool {
        waiter.poll_woken(waker) || self.ready_list.poll_ready(waker)
    }

    /// Waits for [`SessionPartitions::poll_woken`]. Cancel-safe.
    pub fn woken(&self, waiter: &Waiter) -> impl Future<Output = ()> {
        poll_fn(
            |context| if self.poll_woken(waiter, context.waker()) { Poll::Ready(()) } else { Poll::Pending },
        )
    }

    pub(super) fn ready_list(&self) -> &Arc<ReadyList> {
        &self.ready_list
    }

    /// Makes the partitions on the ready list due.
    pub(super) fn take_ready(&mut self) {
        self.ready_list.take().into_iter().for_each(|number| self.make_due(number));
    }

    /// Takes the partition that has been due longest. The caller registers it with the ready list, or expects a request to name it.
    pub(super) fn pop_due(&mut self) -> Option<u32> {
        self.queue.pop_front().inspect(|number| self.slots[*number as usize].is_queued = false)
    }

    /// Undoes [`SessionPartitions::pop_due`].
    pub(super) fn put_back(&mut self, number: u32) {
        self.slots[number as usize].is_queued = true;
        self.queue.push_front(number);
    }

    pub(super) fn is_queued(&self, number: u32) -> bool {
        self.slots[number as usize].is_queued
    }

    fn make_due(&mut self, number: u32) {
        let slot = &mut self.slots[number as usize];
        slot.waiter = None;
        if !std::mem::replace(&mut slot.is_queued, true) {
            self.queue.push_back(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Session = SessionPartitions<char, ()>;

    fn session(keys: &str) -> Session {
        let mut session = Session::default();
        keys.chars().for_each(|key| _ = session.name(key, || ()));
        session
    }

    fn pass(session: &mut Session) -> String {
        session.begin_pass().into_iter().map(|number| session.get(number).unwrap().0).collect()
    }

    #[test]
    fn an_idle_partition_is_read_again_when_it_is_woken_named_or_affected() {
        let (mut session, mut waiters) = (session("abcde"), Vec::new());
        for number in session.begin_pass() {
            session.try_idle(number, |waiter| {
                waiters.push(Arc::downgrade(waiter));
                number < 4
            });
        }
        assert_eq!(pass(&mut session), "e");
        assert!(!session.poll_woken(&Waiter::new(), Waker::noop()));
        waiters[2].upgrade().unwrap().wake();
        assert!(session.poll_woken(&Waiter::new(), Waker::noop()));
        session.name('b', || ());
        session.make_due_if(|key, ()| *key == 'a');
        assert_eq!(pass(&mut session), "abce");
        assert_eq!(waiters.iter().map(std::sync::Weak::strong_count).collect::<Vec<_>>(), [0, 0, 0, 1, 0]);
    }

    #[test]
    fn the_order_survives_removals_and_compaction() {
        let mut session = session("abcdea");
        session.move_to_back(0);
        session.remove(&'b');
        session.name('f', || ());
        assert_eq!(pass(&mut session), "cdeaf");
        session.remove(&'c');
        session.remove(&'e');
        session.reserve(10);
        session.compact();
        assert_eq!((pass(&mut session), session.slots.len()), ("daf".to_owned(), 3));
    }
}
