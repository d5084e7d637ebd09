//! Waits for conditions with a deadline. This is the only place in the tests that sleeps.

use std::time::{Duration, Instant};

use ottla_test_support::TimedOut;

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// A pause is this part of the time waited so far: 20 ms after a second. A wait that a benchmark times is thus at most 2 % too long.
const PAUSES_PER_WAIT: u32 = 50;

/// Returns the result of `condition` once there is one, and asks less often as time passes. Times out with `what` after `limit`.
pub fn wait_until<T>(limit: Duration, what: &str, condition: impl FnMut() -> Option<T>) -> T {
    poll(limit, PAUSE_MAX, what, condition)
}

/// The same at a steady pace, for a `step` that does the awaited work itself, such as taking one event from a client.
pub fn repeat_until<T>(limit: Duration, what: &str, step: impl FnMut() -> Option<T>) -> T {
    poll(limit, PAUSE_MIN, what, step)
}

fn poll<T>(limit: Duration, pause_max: Duration, what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = condition() {
            return value;
        }
        TimedOut::check(began + limit, what);
        std::thread::sleep((began.elapsed() / PAUSES_PER_WAIT).clamp(PAUSE_MIN, pause_max));
    }
}

/// Waits for `limit`, to measure the cost of a process while nothing happens.
pub fn let_pass(limit: Duration) {
    std::thread::sleep(limit);
}
