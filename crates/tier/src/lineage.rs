//! Which files of a partition are of its own history, after two copies of a cluster have written to one bucket.
//!
//! Each claim has its own range of revisions. Say that disks are restored at revision 5, and the bucket has got to 9. Claim 1 writes the
//! file `claim-1.5`, and continues at 10,000,000,001. Revisions 6 to 9 are then the other history, which no sweep or repair touches.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::names::{PartitionPath, Stamp};
use crate::sealed;
use crate::store::{Store, TierError};

const REVISIONS_PER_CLAIM: i64 = 10_000_000_000;
const NOTE: &[u8] = b"The name of this file has the revision from which `ottla tier claim` has continued.\n";

/// The number of the claim after which a revision was written; 0 before the first.
#[must_use]
pub fn claim_of(revision: i64) -> i64 {
    revision / REVISIONS_PER_CLAIM
}

/// The revision with which a partition continues after a claim.
#[must_use]
pub fn first_revision(claim: i64) -> i64 {
    claim.saturating_mul(REVISIONS_PER_CLAIM).saturating_add(1)
}

/// The revisions that have led to a committed one.
#[derive(Debug)]
pub struct Lineage(Vec<RangeInclusive<i64>>);

impl Lineage {
    /// `names` is the listing of the partition's directory.
    #[must_use]
    pub fn of(committed: i64, names: &[String]) -> Self {
        let before = |revision: &i64| {
            let (claim, prefix) = (claim_of(*revision), format!("claim-{}.", claim_of(*revision)));
            let continued = names.iter().filter_map(|name| name.strip_prefix(&prefix)?.parse().ok());
            continued.filter(|earlier| claim_of(*earlier) < claim).max()
        };
        let ends = std::iter::successors(Some(committed), before);
        Self(ends.map(|end| first_revision(claim_of(end))..=end).collect())
    }

    /// That of the newest history in a listing, or of the one that was the newest before a claim.
    #[must_use]
    pub fn newest(names: &[String], before_claim: Option<i64>) -> Self {
        let revision = |name: &String| match name.strip_prefix("claim-") {
            Some(numbers) => Some(first_revision(numbers.split_once('.')?.0.parse().ok()?)),
            None => Some(Stamp::of_file(name)?.revision),
        };
        let counts = |revision: &i64| before_claim.is_none_or(|claim| claim_of(*revision) < claim);
        Self::of(names.iter().filter_map(revision).filter(counts).max().unwrap_or(0), names)
    }

    #[must_use]
    pub fn contains(&self, stamp: Stamp) -> bool {
        self.0.iter().any(|range| range.contains(&stamp.revision))
    }

    /// Records that `claim` continues from the revision `committed`.
    pub async fn record(
        store: &impl Store,
        path: &PartitionPath,
        claim: i64,
        committed: i64,
    ) -> Result<(), TierError> {
        sealed::write(store, &path.file(&format!("claim-{claim}.{committed}")), Bytes::from_static(NOTE))
            .await
    }
}
