//! Arbitrary text as a schema in Avro, Protobuf and JSON Schema.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../bodies/schema_text.rs"]
mod body;

fuzz_target!(|data: &[u8]| body::schema_text(data));
