//! Reused buffers for large frames and reply chunks. A fresh buffer of 128 KiB or more costs an mmap, a page fault per 4
//! KiB and an munmap, about as much as copying the bytes.

use crate::limits;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// log2 of the smallest buffer.
const SMALLEST_LOG2: u32 = 12;

/// Buffers in size classes, four sizes per power of two: a buffer is at most a quarter larger than requested.
#[derive(Debug)]
pub(crate) struct BufferPool {
    /// Unused buffers of each size.
    classes: Vec<Mutex<Vec<Vec<u8>>>>,
    held_bytes: AtomicUsize,
    held_bytes_max: usize,
    used_lately: AtomicBool,
}

impl BufferPool {
    pub(crate) fn new(held_bytes_max: usize) -> BufferPool {
        let (last, _) = class_of(limits::POOLED_BUFFER_BYTES_MAX);
        BufferPool {
            classes: (0..=last).map(|_| Mutex::default()).collect(),
            held_bytes: AtomicUsize::new(0),
            held_bytes_max,
            used_lately: AtomicBool::new(false),
        }
    }

    /// The pool of a server with so many worker threads, whose requests and replies may take `budget_bytes`. More threads serve more
    /// connections at once, and so take and return more buffers.
    pub(crate) fn for_workers(workers: usize, budget_bytes: Option<u64>) -> BufferPool {
        let half_budget =
            budget_bytes.and_then(|bytes| usize::try_from(bytes / 2).ok()).unwrap_or(usize::MAX);
        let wanted = workers.saturating_mul(limits::POOL_BYTES_PER_WORKER);
        BufferPool::new(wanted.min(half_budget).max(limits::POOL_BYTES_MIN))
    }

    /// A buffer of at least `bytes`; its length is its size. Its content is arbitrary.
    pub(crate) fn take(&self, bytes: usize) -> Vec<u8> {
        if bytes > limits::POOLED_BUFFER_BYTES_MAX {
            return vec![0; bytes];
        }
        let (class, size) = class_of(bytes);
        if !self.used_lately.load(Ordering::Relaxed) {
            self.used_lately.store(true, Ordering::Relaxed);
        }
        let found = self.classes[class].lock().expect("no panic under this lock").pop();
        match found {
            Some(buffer) => {
                self.held_bytes.fetch_sub(size, Ordering::Relaxed);
                buffer
            }
            // The system provides large zeroed buffers without writing to them.
            None => vec![0; size],
        }
    }

    /// Takes back a buffer that came from `take`.
    pub(crate) fn give(&self, buffer: Vec<u8>) {
        let size = buffer.len();
        if size == 0 || size > limits::POOLED_BUFFER_BYTES_MAX {
            return;
        }
        let (class, class_size) = class_of(size);
        debug_assert_eq!(size, class_size, "a buffer is returned with its size");
        if self.held_bytes.fetch_add(size, Ordering::Relaxed) + size > self.held_bytes_max {
            self.held_bytes.fetch_sub(size, Ordering::Relaxed);
            return;
        }
        self.classes[class].lock().expect("no panic under this lock").push(buffer);
    }

    /// Frees all unused buffers if none was taken since the last call.
    pub(crate) fn trim(&self) {
        if self.used_lately.swap(false, Ordering::Relaxed) || self.held_bytes() == 0 {
            return;
        }
        for class in &self.classes {
            let buffers = std::mem::take(&mut *class.lock().expect("no panic under this lock"));
            let bytes = buffers.iter().map(Vec::len).sum();
            self.held_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Bytes of unused buffers.
    pub(crate) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }
}

/// Index of the size class for a buffer of at least `bytes`, and the size of its buffers.
fn class_of(bytes: usize) -> (usize, usize) {
    let last = bytes.max(1 << SMALLEST_LOG2) - 1;
    let log2 = last.ilog2();
    let quarter = (last >> (log2 - 2)) & 3;
    let size = (quarter + 5) << (log2 - 2);
    // The smallest buffer is the last quarter of the power below it.
    let index = (log2 as usize * 4 + quarter) - ((SMALLEST_LOG2 as usize - 1) * 4 + 3);
    (index, size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_ascend_and_fit_within_a_quarter() {
        let mut previous = (0, 0);
        for bytes in (1..300_000).chain([1 << 20, (1 << 20) + 1, limits::POOLED_BUFFER_BYTES_MAX]) {
            let (index, size) = class_of(bytes);
            assert!(size >= bytes, "{size} for {bytes}");
            assert!(size <= (bytes + bytes / 4 + 1).max(4096), "{size} for {bytes}");
            assert_eq!(class_of(size), (index, size), "a size maps to itself");
            assert!((index, size) >= previous);
            previous = (index, size);
        }
        assert_eq!(class_of(0), (0, 4096));
        assert_eq!(class_of(4097), (1, 5120));
    }

    #[test]
    fn buffers_are_reused_up_to_the_bound_and_freed_when_idle() {
        let pool = BufferPool::new(300_000);
        let buffers: Vec<_> = (0..3).map(|_| pool.take(131_072)).collect();
        let address = buffers[0].as_ptr();
        buffers.into_iter().for_each(|buffer| pool.give(buffer));
        assert_eq!(pool.held_bytes(), 262_144);
        let again = [pool.take(131_000), pool.take(131_000)];
        assert!(again.iter().any(|buffer| buffer.as_ptr() == address));
        again.into_iter().for_each(|buffer| pool.give(buffer));
        pool.trim();
        assert_eq!(pool.held_bytes(), 262_144, "used since the last look");
        pool.trim();
        assert_eq!(pool.held_bytes(), 0);
    }

    #[test]
    fn the_bound_grows_with_the_workers_up_to_half_of_the_budget() {
        let mib = |workers, budget_mib: Option<u64>| {
            BufferPool::for_workers(workers, budget_mib.map(|mib| mib << 20)).held_bytes_max >> 20
        };
        assert_eq!([1, 4, 8, 32].map(|workers| mib(workers, Some(256))), [32, 32, 64, 128]);
        assert_eq!([Some(1), Some(100), Some(1024), None].map(|budget| mib(32, budget)), [32, 50, 256, 256]);
    }

    #[test]
    fn huge_buffers_are_not_kept() {
        let pool = BufferPool::new(1 << 30);
        let huge = pool.take(limits::POOLED_BUFFER_BYTES_MAX + 1);
        assert_eq!(huge.len(), limits::POOLED_BUFFER_BYTES_MAX + 1);
        pool.give(huge);
        assert_eq!(pool.held_bytes(), 0);
    }
}
