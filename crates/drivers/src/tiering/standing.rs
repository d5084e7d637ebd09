//! What a broker has found out about the owner of its bucket, and what it may do there because of that.

use ottla_protocol::text::printable;
use ottla_tier::{OwnerMark, Schemas, StoreError};

const CONSEQUENCE: &str =
    "This broker uploads nothing, deletes nothing in the bucket, and keeps all segments on its disks";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BucketStanding {
    /// Nothing is wrong, but the cluster has yet to show that it is the only one that renews the owner mark.
    #[default]
    Pending,
    Own,
    /// As `Own`, but the brokers have new addresses, so that they may be a clone whose original is down.
    Moved,
    /// Another copy of the cluster has written the mark. Its brokers have these addresses.
    Foreign(Vec<String>),
    /// The location lacks the mark or the uploads that were written.
    Elsewhere,
    /// The location is an older copy of the bucket, or the disks are an older copy of the cluster.
    Outdated(String),
    Failed(String),
}

impl BucketStanding {
    /// What to tell the operator; `None` if nothing is wrong.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        Some(match self {
            Self::Pending | Self::Own => return None,
            Self::Moved => "all brokers have new addresses, so this cluster may be a clone whose original is down. It deletes nothing in \
                the bucket for a day. If it is the original, run `ottla tier claim`".to_owned(),
            Self::Foreign(addresses) => format!(
                "another copy of this cluster, at {}, has used the bucket: one of the two is a clone, runs on restored disks, or is a \
                new cluster with the same id. {CONSEQUENCE}. \
                Give a clone its own copy of the bucket, and run `ottla tier claim` where the cluster is to own its bucket",
                printable(&addresses.join(", "))
            ),
            Self::Elsewhere => format!(
                "the bucket does not have what was uploaded, or lacks its {}. {CONSEQUENCE}. Check the mount and \
                ottla.remote.storage; if they are right, run `ottla tier claim`", OwnerMark::FILE_NAME
            ),
            Self::Outdated(why) => format!(
                "the bucket or the disks are an older copy: {why}. {CONSEQUENCE}. Check ottla.remote.storage; if it is right, run \
                `ottla tier claim`"
            ),
            Self::Failed(why) => format!("the bucket cannot be used: {why}. {CONSEQUENCE}"),
        })
    }
}

/// The result of one read of the owner mark.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub standing: BucketStanding,
    /// The number of the last claim.
    pub claims: i64,
    /// When the read is too old to act on, by the monotonic clock.
    pub until_ms: i64,
}

impl Verdict {
    #[must_use]
    pub fn permit(&self, steady_ms: i64) -> Permit {
        let may_write =
            steady_ms < self.until_ms && matches!(self.standing, BucketStanding::Own | BucketStanding::Moved);
        let may_delete = may_write && self.standing != BucketStanding::Moved;
        Permit { may_write, may_delete, claims: self.claims }
    }
}

/// What a broker may do besides reading the bucket. The default is nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Permit {
    /// It may upload, and delete uploaded segments from its disks.
    pub may_write: bool,
    /// It may delete files in the bucket.
    pub may_delete: bool,
    /// The number of the last claim.
    pub claims: i64,
}

impl Permit {
    /// # Errors
    /// The file with this full name may not be written.
    pub fn check_write(self, name: &str) -> Result<(), StoreError> {
        // These two are written on the way to a permit.
        if self.may_write || OwnerMark::is_named(name) || Schemas::is_before_claim(name) {
            Ok(())
        } else {
            Err(refusal())
        }
    }

    /// # Errors
    /// No file may be deleted.
    pub fn check_delete(self) -> Result<(), StoreError> {
        if self.may_delete { Ok(()) } else { Err(refusal()) }
    }
}

fn refusal() -> StoreError {
    StoreError::Failed("this cluster has not shown that it owns the bucket: see `ottla health`".to_owned())
}
