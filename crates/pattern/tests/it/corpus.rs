//! The corpus of the fuzz target `pattern`, replayed.

#[path = "../../../../fuzz/bodies/pattern.rs"]
mod body;
#[path = "../../../../fuzz/replay.rs"]
mod replay;

#[test]
fn pattern() {
    replay::replay("pattern", 3, body::pattern);
}
