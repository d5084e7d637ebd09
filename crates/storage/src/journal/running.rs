//! Waits for the syncs that have begun. A read-write lock would hold up later ones meanwhile, and one of them may take seconds.

use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex, PoisonError};

use super::lock;

#[derive(Debug, Default)]
pub(super) struct RunningSyncs {
    numbers: Mutex<Numbers>,
    ended: Condvar,
}

#[derive(Debug, Default)]
struct Numbers {
    next: u64,
    running: BTreeSet<u64>,
    /// The threads that wait. A notification is a system call even without any.
    waiting: usize,
}

/// A sync runs until this is dropped.
pub(super) struct RunningSync<'a>(&'a RunningSyncs, u64);

impl RunningSyncs {
    pub(super) fn begin(&self) -> RunningSync<'_> {
        let mut numbers = lock(&self.numbers);
        let number = numbers.next;
        numbers.next += 1;
        numbers.running.insert(number);
        RunningSync(self, number)
    }

    pub(super) fn wait_for_earlier(&self) {
        let mut numbers = lock(&self.numbers);
        numbers.waiting += 1;
        let later = numbers.next;
        let is_running = |numbers: &mut Numbers| numbers.running.first().is_some_and(|first| *first < later);
        self.ended.wait_while(numbers, is_running).unwrap_or_else(PoisonError::into_inner).waiting -= 1;
    }
}

impl Drop for RunningSync<'_> {
    fn drop(&mut self) {
        let mut numbers = lock(&self.0.numbers);
        numbers.running.remove(&self.1);
        if numbers.waiting > 0 {
            self.0.ended.notify_all();
        }
    }
}
