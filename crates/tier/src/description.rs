//! `topic.json`: what a restore has to know of a topic besides its records.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::names::TopicPath;
use crate::sealed;
use crate::store::{Store, TierError};

const KIND: &str = "topic";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDescription {
    pub name: String,
    pub partitions: i32,
    pub replication_factor: i16,
    /// Those that are set on the topic itself.
    pub settings: BTreeMap<String, String>,
}

impl TopicDescription {
    pub async fn write(&self, store: &impl Store, path: &TopicPath) -> Result<(), TierError> {
        sealed::write(store, &path.description(), sealed::encode(KIND, self)).await
    }

    /// For the first upload of each partition, since providers limit the writes to one name.
    pub async fn write_if_changed(&self, store: &impl Store, path: &TopicPath) -> Result<(), TierError> {
        match Self::read(store, path).await {
            Ok(stored) if stored == *self => Ok(()),
            Err(error @ TierError::Store(_)) => Err(error),
            _ => self.write(store, path).await,
        }
    }

    pub async fn read(store: &impl Store, path: &TopicPath) -> Result<Self, TierError> {
        sealed::read(store, &path.description(), Self::parse).await
    }

    pub fn parse(file: &[u8]) -> Result<Self, String> {
        sealed::decode(KIND, file)
    }
}
