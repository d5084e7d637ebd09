//! The client against a mock broker, for situations that cannot be produced on demand with a real one.

#![allow(clippy::unwrap_used, reason = "a helper that fails is a test that fails")]

mod administration;
mod changes;
mod coordinator;
mod descriptions;
mod epochs;
mod fixtures;
mod gaps;
mod groups;
mod growth;
mod identity;
mod leaders;
mod mock_broker;
mod refusals;
mod size_limits;
mod stale_metadata;
mod support;
mod to_end;
mod transaction_coordinator;
mod transactions;
mod truncation;
mod unsupported;
mod waiting;
