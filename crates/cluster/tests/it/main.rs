//! The transaction coordinator loads what Kafka's has written.
#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]

mod kafka_transactions;
