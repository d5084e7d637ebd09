//! Arbitrary bytes as the records of `_schemas`.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/registry.rs"]
mod body;

fuzz_target!(|data: &[u8]| {
    body::registry_record(data);
});
