//! The tests of this crate. Those that count allocations are programs of their own.
#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

mod codec;
mod copies;
mod ids;
mod records;
#[path = "../../../../fuzz/replay.rs"]
mod replay;
mod sasl;
mod settings;
mod settings_corpus;
mod spelling;
mod text;
