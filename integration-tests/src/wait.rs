//! Waits for conditions with a deadline. This is the only place in the tests that sleeps.

use std::time::{Duration, Instant};

use ottla_test_support::TimedOut;

const POLL: Duration = Duration::from_millis(2);

/// Returns the result of `condition` once there is one. Times out with `what` after `limit`.
pub fn wait_until<T>(limit: Duration, what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + limit;
    loop {
        if let Some(value) = condition() {
            return value;
        }
        TimedOut::check(deadline, what);
        std::thread::sleep(POLL);
    }
}

/// Waits for `limit`, to measure the cost of a process while nothing happens.
pub fn let_pass(limit: Duration) {
    std::thread::sleep(limit);
}
