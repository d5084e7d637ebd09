//! Waits for conditions with a deadline. This is the only place in the tests that sleeps.

use std::time::{Duration, Instant};

use ottla_test_support::TimedOut;

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// A pause is this part of the time waited so far: 20 ms after a second. A wait that a benchmark times is thus at most 2 % too long.
const PAUSES_PER_WAIT: u32 = 50;

/// Returns the result of `condition` once there is one. Times out with `what` after `limit`.
pub fn wait_until<T>(limit: Duration, what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        TimedOut::check(began + limit, what);
        std::thread::sleep((began.elapsed() / PAUSES_PER_WAIT).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}

/// Waits for `limit`, to measure the cost of a process while nothing happens.
pub fn let_pass(limit: Duration) {
    std::thread::sleep(limit);
}
