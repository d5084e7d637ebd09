//! The corpus of the fuzz target `journal_replay`, replayed.

#[path = "../../../../fuzz/bodies/journal_replay.rs"]
mod body;
#[path = "../../../../fuzz/replay.rs"]
mod replay;

#[test]
fn journal_replay() {
    replay::replay("journal_replay", 6, body::journal_replay);
}
