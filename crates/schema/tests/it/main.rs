//! Schemas, their records and their evolution, compared with Confluent's answers.
#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

mod avro;
mod corpus;
mod evolutions;
mod protoc;
mod resolution;
mod typed;
mod values;
