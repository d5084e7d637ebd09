//! The corpus of the fuzz target `backup_manifest`, replayed.

#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

#[path = "../../../fuzz/bodies/backup_manifest.rs"]
mod body;
#[path = "../../../fuzz/replay.rs"]
mod replay;

#[test]
fn backup_manifest() {
    let inputs = replay::replay("backup_manifest", 3, body::backup_manifest);
    let is_read = |body: &Vec<u8>| {
        ottla_copy::fuzzing::rewritten_manifest(&ottla_copy::fuzzing::sealed(body)).is_some()
    };
    assert!(inputs.iter().any(is_read));
}
