//! Tests with messages that are made here. The clients tier has a real KDC and real clients.
#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

mod corpus;
mod exchanges;
mod settings;
