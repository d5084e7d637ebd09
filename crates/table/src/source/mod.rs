//! Reads topics for all tables of a process, over a few shared connections to each broker.
//!
//! The client's consumer is not used, because it prefetches, decompresses whole batches, and follows a topic
//! by name. Here a fetch names the topic id and the leader epoch for which the table's position was checked,
//! so it fails if either has changed. Failed requests are not repeated: the caller checks again first.

mod brokers;
mod interleaver;
mod records;
mod search;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{
    Client, CommittedOffset, ConfigEntry, Error, ErrorCode, Isolation, Position, Topic, TopicPartition,
};

use self::brokers::Brokers;
pub(crate) use self::interleaver::{Gap, Interleaver, Queue};
pub(crate) use self::records::{Cursor, Fetched, FirstRecord, Flow, SourceRecord, Visitor, checksum};
use crate::catalog::TableError;

/// Topics by name.
pub type Listing = BTreeMap<String, Arc<SourceTopic>>;

#[derive(Debug)]
pub struct SourceTopic {
    pub(crate) cluster_id: String,
    pub(crate) metadata: Topic,
    /// Whether a restore or a migration has yet to complete its first copy into the topic.
    pub(crate) is_being_copied: bool,
    /// Whether the topic is a read-only copy, to which a mirror may still add older records.
    pub(crate) is_copy: bool,
}

impl SourceTopic {
    pub(crate) fn name(&self) -> &str {
        &self.metadata.name
    }

    pub(crate) fn log(&self, partition: i32) -> Log<'_> {
        Log { topic: &self.metadata, partition }
    }
}

/// One partition of a topic.
#[derive(Clone, Copy)]
pub(crate) struct Log<'a> {
    pub topic: &'a Topic,
    pub partition: i32,
}

impl Log<'_> {
    pub fn leader(self) -> Option<i32> {
        self.topic.partition(self.partition)?.leader
    }

    pub fn leader_epoch(self) -> i32 {
        self.topic.partition(self.partition).map_or(-1, |partition| partition.leader_epoch)
    }

    pub fn error(self, code: ErrorCode) -> Error {
        Error::Partition {
            topic: self.topic.name.to_string(),
            partition: self.partition,
            code,
            message: None,
        }
    }
}

impl fmt::Display for Log<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic.name, self.partition)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub start: i64,
    /// The last stable offset: no transaction below it is open.
    pub stable: i64,
    /// The high watermark.
    pub end: i64,
}

pub(crate) type Filter = dyn Fn(&Topic) -> bool + Send + Sync;
pub(crate) type Offsets = BTreeMap<i32, Result<i64, Error>>;

/// The requests to the brokers. Tests simulate them.
#[async_trait]
pub(crate) trait Cluster: Send + Sync {
    async fn list(&self, includes: &Filter) -> Result<Listing, Error>;

    /// The newest metadata of a topic that any request has returned.
    fn cached_topic(&self, name: &str) -> Option<Arc<Topic>>;

    async fn refresh_topic(&self, topic: &Topic) -> Result<(), Error>;

    async fn settings(&self, topic: &str) -> Result<Vec<ConfigEntry>, Error>;

    /// Has an entry for each of `partitions`.
    async fn offsets(
        &self,
        topic: &Topic,
        partitions: &[i32],
        position: Position,
        isolation: Isolation,
    ) -> Offsets;

    /// Up to `bytes_max`, or one larger batch. `offset` must be below the last stable offset.
    async fn fetch(&self, log: Log<'_>, offset: i64, bytes_max: usize) -> Result<Fetched, Error>;

    /// The timestamp of the first record of the batch at an offset, which may belong to an open transaction.
    async fn batch_timestamp_ms(&self, log: Log<'_>, offset: i64) -> Result<Option<i64>, Error>;

    /// The offset at which a leader epoch ends in the leader's log (KIP-320), if the leader knows it.
    async fn epoch_end(&self, log: Log<'_>, leader_epoch: i32) -> Result<Option<i64>, Error>;

    async fn group_offsets(&self, group: &str) -> Result<BTreeMap<TopicPartition, CommittedOffset>, Error>;

    async fn commit_group_offsets(
        &self,
        group: &str,
        offsets: &[(TopicPartition, CommittedOffset)],
    ) -> Result<(), Error>;

    /// How long a caller may repeat a request.
    fn call_max(&self) -> Duration;
}

/// A [`Cluster`], with the queries that take several requests or interpret a response.
pub(crate) struct Source(pub Arc<dyn Cluster>);

impl Deref for Source {
    type Target = dyn Cluster;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl Source {
    pub fn new(client: &Client) -> Source {
        Source(Arc::new(Brokers::new(client)))
    }

    /// The last stable offset of each partition.
    pub async fn stable_offsets(&self, topic: &Topic) -> Offsets {
        let all: Vec<i32> = (0..topic.partitions_count()).collect();
        self.offsets(topic, &all, Position::End, Isolation::Committed).await
    }

    /// The bounds of each partition. A partition that has failed is left out of the remaining requests.
    pub async fn bounds(&self, topic: &Topic) -> BTreeMap<i32, Result<Bounds, Error>> {
        let found = |offsets: &Offsets| -> Vec<i32> {
            offsets.iter().filter(|(_, offset)| offset.is_ok()).map(|(index, _)| *index).collect()
        };
        // The end is requested first. Otherwise records that arrive in between would look like an open transaction.
        let all: Vec<i32> = (0..topic.partitions_count()).collect();
        let ends = self.offsets(topic, &all, Position::End, Isolation::Uncommitted).await;
        let stables = self.offsets(topic, &found(&ends), Position::End, Isolation::Committed).await;
        let starts = self.offsets(topic, &found(&stables), Position::Beginning, Isolation::Uncommitted).await;
        let bounds = |index: i32| -> Result<Bounds, Error> {
            let (end, stable, start) =
                (ends[&index].clone()?, stables[&index].clone()?, starts[&index].clone()?);
            let stable = stable.max(start);
            Ok(Bounds { start, stable, end: end.max(stable) })
        };
        ends.keys().map(|&index| (index, bounds(index))).collect_map()
    }

    pub async fn offset(&self, log: Log<'_>, position: Position) -> Result<i64, Error> {
        self.offsets(log.topic, &[log.partition], position, Isolation::Uncommitted).await[&log.partition]
            .clone()
    }

    /// The topic's `delete.retention.ms`.
    pub async fn tombstone_retention_ms(&self, topic: &Topic) -> Result<i64, TableError> {
        let settings = match self.settings(&topic.name).await {
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                return Err(TableError::paused(
                    "this user may not read the topic's delete.retention.ms, which shows whether compaction \
                     has removed unread tombstones",
                    "grant it the DescribeConfigs permission with `ottla acl add`",
                ));
            }
            settings => settings?,
        };
        let setting = settings.iter().find(|entry| entry.key == "delete.retention.ms");
        let retention_ms = setting.and_then(|entry| entry.value.as_deref()?.parse().ok());
        retention_ms
            .ok_or_else(|| TableError::retry("the cluster does not report the topic's delete.retention.ms"))
    }
}

impl From<Error> for TableError {
    fn from(error: Error) -> TableError {
        match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed) => TableError::Paused {
                problem: "this user is not authorized to read the topic".to_owned(),
                remedy: "grant it the Read permission with `ottla acl add`".to_owned(),
            },
            _ => TableError::Retry(error.to_string()),
        }
    }
}
