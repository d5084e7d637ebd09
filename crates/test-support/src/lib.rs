//! What the tests of several crates share: the one failure that gets a second try.

mod timeout;

pub use timeout::{InTime, TimedOut};
