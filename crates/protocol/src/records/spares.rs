//! Keeps a few values that are costly to create for the next batch. They are not kept for each thread, because a broker's work moves
//! between hundreds of threads.

use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard, PoisonError};

const KEPT_MAX: usize = 8;

pub(super) struct Spares<T> {
    /// A leaf.
    kept: Mutex<Vec<T>>,
    may_keep: fn(&T) -> bool,
}

/// A value that returns to its [`Spares`] when it is dropped.
pub(super) struct Spare<T: 'static> {
    /// `None` only while this is dropped.
    value: Option<T>,
    spares: &'static Spares<T>,
}

impl<T> Spares<T> {
    pub const fn new(may_keep: fn(&T) -> bool) -> Self {
        Self { kept: Mutex::new(Vec::new()), may_keep }
    }

    /// A value as its last user has left it, or a new one.
    pub fn take_or(&'static self, create: impl FnOnce() -> T) -> Spare<T> {
        let kept = self.kept().pop();
        Spare { value: Some(kept.unwrap_or_else(create)), spares: self }
    }

    fn kept(&self) -> MutexGuard<'_, Vec<T>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Deref for Spare<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("it is not dropped")
    }
}

impl<T> DerefMut for Spare<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("it is not dropped")
    }
}

impl<T> Drop for Spare<T> {
    fn drop(&mut self) {
        let Some(value) = self.value.take().filter(self.spares.may_keep) else { return };
        let mut kept = self.spares.kept();
        if kept.len() < KEPT_MAX {
            kept.push(value);
        }
    }
}
