//! Backups in a directory or a bucket: `chunk`s of batches that never change, and for each backup a `manifest` that names those it needs.
//!
//! Nothing is ever replaced or deleted, and each run writes only files with its own number. So no run can damage another one's backup.

mod chunk;
mod failback;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod history;
mod manifest;
mod place;
mod resume;
#[cfg(test)]
#[expect(dead_code, reason = "its own crate uses the rest")]
#[path = "../../../bucket/src/cloud/server.rs"]
mod server;
mod sink;
mod source;
#[cfg(test)]
mod tests;
mod verify;

pub(crate) use failback::before_failback;
pub(crate) use history::{has_backups, time};
pub(crate) use manifest::StoredQuota;
pub use place::Place;
pub(crate) use sink::BackupSink;
pub(crate) use source::BackupSource;
pub use verify::{Condition, Listed, list, verify};

/// Partitions or files that are looked at at a time.
const PARALLEL_MAX: usize = 8;

/// A setting of a topic that is a time, unless it is unlimited.
pub(crate) fn setting_ms(topic: &crate::model::Topic, name: &str) -> Option<i64> {
    topic.settings.get(name)?.value.trim().parse().ok().filter(|ms| *ms >= 0)
}
