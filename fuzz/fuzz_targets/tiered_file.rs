//! The files of a tiered topic from arbitrary bytes, with checksums that fit.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/tiered_file.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::tiered_file(data));
