//! The registry as a host sees it: requests in, responses and records out.
#![allow(clippy::unwrap_used, reason = "all of this is tests")]

mod api;
mod compaction;
mod host;
mod limits;
mod recorded;
mod rights;
mod takeover;
mod validation;
