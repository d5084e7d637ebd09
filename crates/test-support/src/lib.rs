//! What the tests of several crates share: the one failure that gets a second try, and what their tier asks of them.

pub mod script;
mod tier;
mod timeout;

pub use tier::{by_tier, other_programs, program};
pub use timeout::{InTime, TimedOut};
