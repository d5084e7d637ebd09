//! The codec against its witnesses: recorded sessions and the schema tables. The comparison with an independent crate is in
//! `integration-tests/tests/clients/codec_oracle.rs`.

mod corpus;
mod error_responses;
#[allow(dead_code, reason = "shared with other tests, which need more of it")]
mod filler;
mod frame;
mod recordings;
mod sessions;
mod tables;
mod wire;
