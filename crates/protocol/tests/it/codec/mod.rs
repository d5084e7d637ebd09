//! The codec against its witnesses: recorded sessions, the schema tables, and an independent crate.

mod corpus;
mod error_responses;
mod filler;
mod oracle;
mod sessions;
mod tables;
