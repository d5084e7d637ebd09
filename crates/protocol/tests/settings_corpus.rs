//! The corpus of the fuzz target `settings_file`, replayed.

#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

#[path = "../../../fuzz/bodies/settings_file.rs"]
mod body;
#[path = "../../../fuzz/replay.rs"]
mod replay;

#[test]
fn settings_file() {
    replay::replay("settings_file", 6, body::settings_file);
}
