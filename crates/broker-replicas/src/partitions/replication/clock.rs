//! The monotonic clock by which followers are judged: setting the system's time does not affect it. With the wall clock, setting it would
//! remove all followers from the ISR.

use std::sync::OnceLock;
use std::time::Instant;

use ottla_broker_clients::clock::now_ms;
use ottla_partition::replicate::Now;

/// Milliseconds since the first call in this process.
#[must_use]
pub fn steady_ms() -> i64 {
    static START: OnceLock<Instant> = OnceLock::new();
    let since = START.get_or_init(Instant::now).elapsed();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// The time of both clocks.
#[must_use]
pub fn now() -> Now {
    Now { wall_ms: now_ms(), steady_ms: steady_ms() }
}
