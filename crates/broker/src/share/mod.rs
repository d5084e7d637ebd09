//! What leaders of partitions and coordinators of groups do for share groups.

pub(crate) mod persister;
pub(crate) mod state_messages;
