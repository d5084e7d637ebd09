//! `CLUSTER/schemas.json`: the schema registry, without which the ids in restored records mean nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::names::cluster_directory;
use crate::sealed;
use crate::store::{Store, StoreError, TierError};

const KIND: &str = "schemas";
const KEPT: &str = "schemas.before-claim-";
const FILE_BYTES_MAX: u64 = 2 << 30;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schemas {
    /// Of the registry's topic, like the settings.
    pub replication_factor: i16,
    pub settings: BTreeMap<String, String>,
    /// The keys and values of records that build the registry's state.
    pub records: Vec<(String, String)>,
}

impl Schemas {
    /// The full name of the file.
    #[must_use]
    pub fn name(cluster_id: &str) -> String {
        format!("{}/schemas.json", cluster_directory(cluster_id))
    }

    /// The name under which a claim has kept the file `name`; `None` unless that is the schemas' file.
    #[must_use]
    pub fn before_claim(name: &str, claim: i64) -> Option<String> {
        Some(format!("{}{KEPT}{claim}.json", name.strip_suffix("schemas.json")?))
    }

    /// Whether `name` is one of [`Self::before_claim`].
    #[must_use]
    pub fn is_before_claim(name: &str) -> bool {
        name.contains(KEPT)
    }

    /// Keeps a copy of the file for the other history's records, since the cluster that claims the bucket will replace it.
    pub async fn keep(store: &impl Store, cluster_id: &str, claim: i64) -> Result<(), TierError> {
        let name = Self::name(cluster_id);
        match store.read(&name, FILE_BYTES_MAX).await {
            Ok(file) => {
                sealed::write(store, &Self::before_claim(&name, claim).expect("it is that file"), file).await
            }
            Err(StoreError::NotFound) => Ok(()),
            Err(error) => Err(TierError::of_store(&name, error)),
        }
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        sealed::encode(KIND, self)
    }

    pub async fn read(store: &impl Store, cluster_id: &str) -> Result<Self, TierError> {
        let name = Self::name(cluster_id);
        let file =
            store.read(&name, FILE_BYTES_MAX).await.map_err(|error| TierError::of_store(&name, error))?;
        sealed::decode(KIND, &file).map_err(|why| TierError::damaged(&name, why))
    }
}
