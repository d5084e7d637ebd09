//! Patterns match as in RE2/J, and none of them crashes the parser.
#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

mod corpus;
mod patterns;
