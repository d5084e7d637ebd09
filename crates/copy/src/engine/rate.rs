//! Limits the bytes that are read from the source, over all partitions.
//!
//! The size of a read is only known afterwards. So few are under way at a time, and what they return is passed on piece by piece, each
//! when its time has come.

use std::cell::Cell;
use std::num::NonZeroU64;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};

use super::PARTITIONS_AT_ONCE;

/// One read may be under way for each of these bytes in a second: about twice what it returns.
const BYTES_PER_SECOND_EACH: u64 = 4 << 20;
const PIECES_PER_SECOND: u64 = 10;
/// So much of a pause is made up for afterwards.
const CREDIT_MAX: Duration = Duration::from_millis(200);

pub(super) struct Rate {
    bytes_per_second: Option<NonZeroU64>,
    paid_until: Cell<Instant>,
    turns: Semaphore,
}

impl Rate {
    pub(super) fn new(bytes_per_second: Option<NonZeroU64>) -> Self {
        let turns = bytes_per_second.map_or(u64::MAX, |rate| rate.get() / BYTES_PER_SECOND_EACH);
        let turns = Semaphore::new(turns.clamp(1, PARTITIONS_AT_ONCE as u64) as usize);
        Self { bytes_per_second, paid_until: Cell::new(Instant::now()), turns }
    }

    /// To be held from before a read until it is paid.
    pub(super) async fn turn(&self) -> SemaphorePermit<'_> {
        self.turns.acquire().await.expect("the semaphore is never closed")
    }

    pub(super) fn piece_bytes(&self) -> usize {
        let bytes = self.bytes_per_second.map(|rate| rate.get() / PIECES_PER_SECOND);
        bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(usize::MAX)
    }

    pub(super) async fn pay(&self, bytes: usize) {
        let Some(rate) = self.bytes_per_second else { return };
        let now = Instant::now();
        let from = self.paid_until.get().max(now.checked_sub(CREDIT_MAX).unwrap_or(now));
        let until = from + Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
        self.paid_until.set(until);
        if until > now {
            sleep_until(until).await;
        }
    }
}
