//! What leaders of partitions and coordinators of groups do for share groups.

pub mod batches;
pub mod cache;
mod dead_letters;
pub mod deliveries;
pub mod high_watermarks;
pub mod jobs;
pub mod persister;
pub mod sessions;
pub mod state_messages;
