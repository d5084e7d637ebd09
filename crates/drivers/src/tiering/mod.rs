//! The upkeep of one replica of a tiered partition. Its futures only await the [`Host`], so that the simulation can poll them by hand.
//!
//! A round of a leader:
//! 1. If the metadata is older than the bucket, it adopts the newest manifest, unless that would discard local records (`adoption`). After
//!    a claim it rebuilds its own (`repair`). If its log does not continue the committed manifest, the log begins anew at the uploaded end.
//! 2. Retention has the controller raise the log start.
//! 3. Closed segments below the last stable offset are written as objects (`upload`). A new manifest names them, and no longer those
//!    below the log start. The controller commits it, if the leader and the previous manifest are still the same.
//! 4. What the committed manifest does not need is removed after `file.delete.delay.ms` (`sweep`).
//!
//! Before a replica deletes a segment, it verifies the committed manifest and the segment's objects. A leader uploads missing or
//! damaged ones again.
//! Uploads and deletions need a [`Permit`], which a broker has while the bucket is its cluster's own (`ownership`).

mod adoption;
mod due;
pub mod ownership;
mod repair;
mod round;
mod standing;
mod sweep;
mod upload;

use std::sync::Arc;

use ottla_cluster::image::Uploaded;
use ottla_cluster::tiering::{TierRequest, TierSettings};
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::LeaderEpoch;
use ottla_tier::{PartitionPath, Stamp, Store, TierError, TopicDescription};
use thiserror::Error;

pub use due::Look;
pub use repair::{Flaw, Inspection, Report, inspect};
pub use standing::{BucketStanding, Permit, Verdict};
use sweep::Sweeps;
pub use sweep::empty_topic;
use upload::Upload;

/// What a round needs of the process that runs it.
pub trait Host: Send + Sync {
    type Store: Store;

    /// It refuses the writes and deletions that the permit does not allow, since that may end during a round.
    fn store(&self) -> &Self::Store;

    fn permit(&self) -> Permit;

    /// The wall clock.
    fn now_ms(&self) -> i64;

    /// The time by which records expire; `None` while the clock guard does not let them.
    fn expiry_ms(&self) -> Option<i64>;

    /// A random number, so that no two writes have one name.
    fn nonce(&self) -> i64;

    /// Tells the operator at once, since the round may fail or be dropped later.
    fn warn(&self, job: &Job, what: &str);

    /// Runs what may wait for the disk.
    fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + Send;

    /// Waits until the rate of copies allows an object of this size.
    fn pace(&self, bytes: usize) -> impl Future<Output = ()> + Send;

    /// Returns once this broker has applied the change. After an error it may have been committed nevertheless.
    fn alter(&self, request: TierRequest) -> impl Future<Output = Result<(), ErrorCode>> + Send;
}

/// A replica, with what the metadata says of its topic.
#[derive(Clone)]
pub struct Job {
    pub partition: Arc<Partition>,
    pub path: PartitionPath,
    pub settings: TierSettings,
    pub description: Arc<TopicDescription>,
}

/// What a replica remembers between rounds, for one generation. Losing it only costs requests.
#[derive(Debug, Default)]
pub struct Upkeep {
    upload: Option<Upload>,
    sweeps: Sweeps,
    /// The leadership and revision in which the bucket had no manifest that fills the gap before the local start.
    known_gap: Option<(LeaderEpoch, i64)>,
    /// A newer manifest whose records differ from the local ones.
    differing: Option<Stamp>,
}

impl Upkeep {
    /// Whether a new one would do the same.
    #[must_use]
    pub fn is_blank(&self) -> bool {
        self.upload.is_none()
            && self.sweeps.is_blank()
            && self.known_gap.is_none()
            && self.differing.is_none()
    }
}

/// What a round has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UpkeepOutcome {
    /// Of the batches that were committed.
    pub uploaded_bytes: u64,
    /// Files that were removed from the bucket.
    pub deleted_files: u64,
    /// Whether the local start has moved, so that its checkpoint is out of date.
    pub has_moved_start: bool,
    /// Whether another round is due at once.
    pub has_more: bool,
}

/// Why a round has ended early. The next one goes on from there.
#[derive(Debug, Error)]
pub enum UpkeepError {
    #[error(transparent)]
    Bucket(#[from] TierError),
    #[error(transparent)]
    Partition(#[from] PartitionError),
    #[error("the controller did not take the change: {0:?}")]
    Controller(ErrorCode),
    #[error("the local log cannot be uploaded: {0}")]
    Damaged(String),
    #[error(
        "another copy of this cluster has continued the partition in the bucket: if this one is to go on, run `ottla tier claim`"
    )]
    OtherHistory,
    #[error("{0} and {1} have different records at the same offsets: move the wrong one out of the bucket")]
    Conflict(String, String),
}

/// The name of the committed manifest.
#[must_use]
pub fn manifest_stamp(uploaded: &Uploaded) -> Stamp {
    Stamp { revision: uploaded.revision, epoch: uploaded.epoch, nonce: uploaded.nonce }
}

#[cfg(test)]
mod tests;
