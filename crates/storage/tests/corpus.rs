//! The corpus of the fuzz target `journal_replay`, replayed.

#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

#[path = "../../../fuzz/bodies/journal_replay.rs"]
mod body;
#[path = "../../../fuzz/replay.rs"]
mod replay;

#[test]
fn journal_replay() {
    replay::replay("journal_replay", 6, body::journal_replay);
}
