//! Arbitrary bytes as requests to the schema registry.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/registry.rs"]
mod body;

fuzz_target!(|data: &[u8]| {
    body::registry_request(data);
});
