//! Arbitrary bytes as the messages, files and rules of Kerberos.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/kerberos.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::kerberos(data));
