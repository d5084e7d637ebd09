//! A busy machine can make a process late, but it cannot make it wrong. So a test gets a second try only after a
//! [`TimedOut`]. `scripts/test/binary` knows such a panic by its location: nothing else panics in this file.

use std::fmt::Display;
use std::panic::panic_any;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Instant;

use tokio::time::error::Elapsed;

/// The payload of a panic because something took too long.
#[derive(Debug)]
pub struct TimedOut;

impl TimedOut {
    /// Ends the test, which has waited too long for `what`.
    pub fn raise(what: impl Display) -> ! {
        eprintln!("timed out: {what}");
        panic_any(TimedOut)
    }

    /// Ends the test if the deadline has passed.
    pub fn check(deadline: Instant, what: impl Display) {
        if Instant::now() >= deadline {
            TimedOut::raise(what);
        }
    }
}

/// The result of a wait with a limit.
pub trait InTime<T> {
    /// What was waited for. Raises [`TimedOut`] if the limit has passed.
    fn in_time(self, what: impl Display) -> T;
}

impl<T> InTime<T> for Result<T, Elapsed> {
    fn in_time(self, what: impl Display) -> T {
        self.unwrap_or_else(|_| TimedOut::raise(what))
    }
}

impl<T> InTime<T> for Result<T, RecvTimeoutError> {
    // A sender that has gone is a failure of the caller.
    #[track_caller]
    fn in_time(self, what: impl Display) -> T {
        match self {
            Ok(value) => value,
            Err(RecvTimeoutError::Timeout) => TimedOut::raise(what),
            Err(RecvTimeoutError::Disconnected) => panic!("the sender has ended before {what}"),
        }
    }
}
