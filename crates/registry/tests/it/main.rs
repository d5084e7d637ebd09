//! The registry as a host sees it: requests in, responses and records out.
#![allow(clippy::unwrap_used, reason = "all of this is tests")]
#![allow(clippy::print_stdout, reason = "the figures belong to the test")]

mod api;
mod compaction;
mod corpus;
mod host;
mod limits;
mod recorded;
mod rights;
mod rules;
mod takeover;
mod validation;
