//! Arbitrary text as a regular expression, and names for it.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/pattern.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::pattern(data));
