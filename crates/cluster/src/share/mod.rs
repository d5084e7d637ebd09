//! Share partitions (KIP-932): which records of a partition a share group has dealt with. The partition's leader decides that, and a
//! coordinator stores it.

pub mod dead_letter_topic;
pub mod partition;
pub mod settings;
pub mod state;
mod stored;

pub use stored::{DeliveryState, SharePartitionKey, ShareState, StateBatch};
