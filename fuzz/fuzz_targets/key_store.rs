//! Java's key store format JKS, from arbitrary bytes.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/key_store.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::key_store(data));
