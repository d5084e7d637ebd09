//! The coordinators of groups and transactions load what Kafka's have written.
#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]

mod kafka_groups;
mod kafka_transactions;
