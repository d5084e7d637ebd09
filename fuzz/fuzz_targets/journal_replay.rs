//! The replay of a journal with arbitrary entries, or arbitrary bytes.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/journal_replay.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::journal_replay(data));
