//! `owner.json`: which copy of a cluster has used the bucket last. Copies of the data directories have the same ids, so only this file
//! tells them apart. `ottla_drivers::tiering::ownership` has the rules.

use serde::{Deserialize, Serialize};

use crate::names::cluster_directory;
use crate::sealed;
use crate::store::{Store, TierError};

const KIND: &str = "owner";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerMark {
    /// Rises with each renewal.
    pub counter: i64,
    /// Chosen at random by the process that has written the mark.
    pub token: i64,
    /// The number of the last claim.
    pub claims: i64,
    /// How often the owner renews the mark.
    pub period_ms: i64,
    /// The advertised addresses of the owner's brokers.
    pub addresses: Vec<String>,
}

impl OwnerMark {
    pub const FILE_NAME: &str = "owner.json";

    fn name(cluster_id: &str) -> String {
        format!("{}/{}", cluster_directory(cluster_id), Self::FILE_NAME)
    }

    /// Whether this is the full name of a mark.
    #[must_use]
    pub fn is_named(name: &str) -> bool {
        name.rsplit('/').next() == Some(Self::FILE_NAME)
    }

    pub async fn write(&self, store: &impl Store, cluster_id: &str) -> Result<(), TierError> {
        sealed::write(store, &Self::name(cluster_id), sealed::encode(KIND, self)).await
    }

    /// `None` if the bucket has no mark of this cluster.
    pub async fn read(store: &impl Store, cluster_id: &str) -> Result<Option<Self>, TierError> {
        match sealed::read(store, &Self::name(cluster_id), |file| sealed::decode(KIND, file)).await {
            Err(TierError::Missing(_)) => Ok(None),
            read => read.map(Some),
        }
    }
}
