//! Tests of a partition as a leader alone, and as a pair of replicas.
#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]

mod cold_lookup;
mod commit;
mod idle;
mod leader;
mod pair;
