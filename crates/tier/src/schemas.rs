//! `CLUSTER/schemas.json`: the schema registry, without which the ids in restored records mean nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::names::cluster_directory;
use crate::sealed;
use crate::store::{Store, TierError};

const KIND: &str = "schemas";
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
