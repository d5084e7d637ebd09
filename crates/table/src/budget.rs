//! Shares memory among tables. A table holds memory only while it has a slot, and slots are granted in order.
//!
//! A table that waits for a slow server exchanges its slot for the bytes that it actually holds, so that it
//! does not delay the others. This cannot deadlock, because the holder of a slot never waits for the pool.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::poll_immediate;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

/// By default, a wait that takes longer releases its slot.
const STALL: Duration = Duration::from_millis(500);

pub(crate) struct Pool {
    slots: Semaphore,
    /// One permit per KiB that stalled tables may hold together.
    stalled: Semaphore,
    stall: Duration,
}

pub(crate) struct Slot<'a> {
    pool: &'a Pool,
    permit: Option<SemaphorePermit<'a>>,
}

impl Pool {
    pub fn new(slots: usize, stalled_bytes_max: usize) -> Pool {
        Pool { slots: Semaphore::new(slots), stalled: Semaphore::new(stalled_bytes_max >> 10), stall: STALL }
    }

    /// For work that normally takes longer than [`STALL`].
    pub fn stalled_after(self, stall: Duration) -> Pool {
        Pool { stall, ..self }
    }

    pub async fn acquire(&self) -> Slot<'_> {
        Slot { pool: self, permit: self.slots.acquire().await.ok() }
    }

    pub fn try_acquire(&self) -> Option<Slot<'_>> {
        Some(Slot { pool: self, permit: Some(self.slots.try_acquire().ok()?) })
    }

    /// Runs `work`, which needs about `bytes`, in a slot of its own.
    pub async fn run<T>(&self, bytes: usize, work: impl Future<Output = T>) -> T {
        self.acquire().await.release_if_stalled(bytes, work).await.0
    }
}

impl<'a> Slot<'a> {
    /// Waits for `work` while the caller holds `bytes`. The caller has a slot again when this returns.
    pub async fn wait<T>(&mut self, bytes: usize, work: impl Future<Output = T>) -> T {
        let (output, _held) = self.release_if_stalled(bytes, work).await;
        if self.permit.is_none() {
            *self = self.pool.acquire().await;
        }
        output
    }

    async fn release_if_stalled<T>(
        &mut self,
        bytes: usize,
        work: impl Future<Output = T>,
    ) -> (T, Option<SemaphorePermit<'a>>) {
        let mut work = pin!(work);
        // The schema of nearly every record is cached, and its lookup must not cost a timer.
        if let Some(output) = poll_immediate(&mut work).await {
            return (output, None);
        }
        loop {
            if let Ok(output) = timeout(self.pool.stall, &mut work).await {
                return (output, None);
            }
            // It does not queue for the bytes, because a large request would block all smaller ones.
            if let Ok(held) = self.pool.stalled.try_acquire_many((bytes >> 10) as u32 + 1) {
                self.permit = None;
                return (work.await, Some(held));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn stalled_table_releases_its_slot_within_the_budget() {
        for (bytes, is_released) in [(1 << 10, true), (2 << 20, false)] {
            let pool = Pool::new(1, 1 << 20);
            let mut slot = pool.acquire().await;
            let other = async { timeout(STALL * 2, pool.acquire()).await.is_ok() };
            assert_eq!(tokio::join!(slot.wait(bytes, sleep(STALL * 4)), other).1, is_released);
            assert!(pool.try_acquire().is_none());
            assert_eq!(pool.stalled.available_permits(), 1 << 10);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_table_releases_its_slot_when_the_budget_has_room_again() {
        let pool = Pool::new(1, 1 << 20);
        let stall = |count: u32| pool.run(600 << 10, sleep(STALL * count));
        let other = async {
            assert!(timeout(STALL * 3, pool.acquire()).await.is_err());
            assert!(timeout(STALL * 3, pool.acquire()).await.is_ok());
        };
        tokio::join!(stall(4), stall(20), other);
    }
}
