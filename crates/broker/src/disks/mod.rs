//! Log directories and the logs in them.

pub(crate) mod directories;
pub(crate) mod logs;
pub(crate) mod outbox;
