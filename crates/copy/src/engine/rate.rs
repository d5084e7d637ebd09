//! Limits the bytes that are read from the source, over all partitions.
//!
//! The size of a read is only known afterwards. So few are under way at a time, and what they return is passed on piece by piece, each
//! when its time has come.

use std::cell::Cell;
use std::num::NonZeroU64;
use std::pin::pin;
use std::time::Duration;

use ottla_transport::token_bucket::{self, TokenBucket};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until, timeout};

use super::PARTITIONS_AT_ONCE;

/// One read may be under way for each of these bytes in a second: about twice what it returns.
const BYTES_PER_SECOND_EACH: u64 = 4 << 20;
const PIECES_PER_SECOND: u64 = 10;
/// So much of a pause is made up for afterwards.
const CREDIT_MAX: Duration = Duration::from_millis(200);
/// For how long the rate may go unused while reads wait for a turn.
const UNUSED_MAX: Duration = Duration::from_millis(500);

pub(super) struct Rate {
    bytes_per_second: Option<NonZeroU64>,
    /// `None` until the first payment.
    bucket: Cell<Option<TokenBucket>>,
    paid_until: Cell<Instant>,
    turns: Semaphore,
}

impl Rate {
    pub(super) fn new(bytes_per_second: Option<NonZeroU64>) -> Self {
        let turns = bytes_per_second
            .map(|rate| (rate.get() / BYTES_PER_SECOND_EACH).clamp(1, PARTITIONS_AT_ONCE as u64));
        let turns = Semaphore::new(turns.map_or(Semaphore::MAX_PERMITS, |count| count as usize));
        Self { bytes_per_second, bucket: Cell::new(None), paid_until: Cell::new(Instant::now()), turns }
    }

    /// To be held from before a read until it is paid. Reads that hang pay nothing, and the others then go ahead without a turn.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        let mut acquired = pin!(self.turns.acquire());
        loop {
            match timeout(UNUSED_MAX, &mut acquired).await {
                Ok(turn) => return Some(turn.expect("the semaphore is never closed")),
                Err(_late) if self.paid_until.get().elapsed() >= UNUSED_MAX => return None,
                Err(_late) => {}
            }
        }
    }

    pub(super) fn piece_bytes(&self) -> usize {
        let bytes = self.bytes_per_second.map(|rate| rate.get() / PIECES_PER_SECOND);
        bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(usize::MAX)
    }

    pub(super) async fn pay(&self, bytes: usize) {
        let Some(rate) = self.bytes_per_second else { return };
        let now = Instant::now();
        let rate = token_bucket::Rate { per_second: rate.get() as f64, burst: CREDIT_MAX };
        let mut bucket = self.bucket.get().unwrap_or_else(|| TokenBucket::empty(rate, now.into_std()));
        let until = now + bucket.take(bytes as f64, rate, now.into_std());
        self.bucket.set(Some(bucket));
        self.paid_until.set(until);
        if until > now {
            sleep_until(until).await;
        }
    }
}
