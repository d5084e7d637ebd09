//! Arbitrary bytes as a record in each format of schemas, and as JSON to be encoded.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/schema_record.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::schema_record(data));
