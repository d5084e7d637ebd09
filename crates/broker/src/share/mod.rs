//! What leaders of partitions and coordinators of groups do for share groups.

pub(crate) mod batches;
pub(crate) mod cache;
mod dead_letters;
pub(crate) mod deliveries;
pub(crate) mod high_watermarks;
pub(crate) mod jobs;
pub(crate) mod persister;
pub(crate) mod sessions;
pub(crate) mod state_messages;
