//! The corpus of the fuzz target `pattern`, replayed.

#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

#[path = "../../../fuzz/bodies/pattern.rs"]
mod body;
#[path = "../../../fuzz/replay.rs"]
mod replay;

#[test]
fn pattern() {
    replay::replay("pattern", 3, body::pattern);
}
