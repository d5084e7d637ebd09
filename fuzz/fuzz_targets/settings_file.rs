//! Arbitrary bytes as a properties file and as JAAS.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/settings_file.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::settings_file(data));
