//! Reads topics for all tables of a process, over a few shared connections to each broker.
//!
//! The client's consumer is not used, because it prefetches, decompresses whole batches, and follows a topic
//! by name. Here a fetch names the topic id and the leader epoch for which the table's position was checked,
//! so it fails if either has changed. Failed requests are not repeated: the caller checks again first.

mod fetch;
mod interleaver;
mod records;
mod search;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use ottla_client_sdk::internals::{self, CollectMap as _};
use ottla_client_sdk::{Client, Error, ErrorCode, Isolation, Position, Resource, Topic, TopicPartition};
use tokio::time::timeout;

use self::fetch::Connections;
pub(crate) use self::interleaver::{Gap, Interleaver, Queue};
pub(crate) use self::records::{Cursor, FirstRecord, Flow, SourceRecord, Visitor, checksum};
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

    fn error(self, code: ErrorCode) -> Error {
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

type Offsets = BTreeMap<i32, Result<i64, Error>>;

pub(crate) struct Source {
    pub client: Client,
    /// By broker id.
    connections: Mutex<HashMap<i32, Arc<Connections>>>,
}

impl Source {
    pub fn new(client: &Client) -> Source {
        Source { client: client.clone(), connections: Mutex::default() }
    }

    pub async fn list(&self, includes: &(dyn Fn(&Topic) -> bool + Send + Sync)) -> Result<Listing, Error> {
        let admin = self.client.admin();
        let topics = admin.list_topics().await?;
        let cluster_id = internals::cached_cluster_id(&self.client).unwrap_or_default();
        // Requested second, so that it covers every listed topic.
        let mut copied = match admin.list_closed_topics().await {
            Err(Error::Unsupported { .. }) => Vec::new(),
            closed => closed?,
        };
        copied.retain(|topic| !topic.is_sealed);
        let described = topics.into_iter().filter(|topic| includes(topic)).map(|metadata| {
            let name = metadata.name.to_string();
            let copy = copied.iter().find(|topic| topic.name == name);
            let is_being_copied = copy.is_some_and(|copy| copy.round_time_ms.is_none());
            let (cluster_id, is_copy) = (cluster_id.clone(), copy.is_some());
            (name, Arc::new(SourceTopic { cluster_id, metadata, is_being_copied, is_copy }))
        });
        Ok(described.collect_map())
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
        let settings = match self
            .client
            .admin()
            .describe_configs(&Resource::Topic(topic.name.to_string()))
            .await
        {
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

    /// Has an entry for each of `partitions`. Each leader has its own timeout, which includes the time that
    /// the request waits behind those of other tables.
    async fn offsets(
        &self,
        topic: &Topic,
        partitions: &[i32],
        position: Position,
        isolation: Isolation,
    ) -> Offsets {
        let (mut offsets, mut by_leader) = (Offsets::new(), BTreeMap::<_, Vec<_>>::new());
        for &partition in partitions {
            let log = Log { topic, partition };
            offsets.insert(partition, Err(log.error(ErrorCode::RequestTimedOut)));
            let place = TopicPartition { topic: topic.name.clone(), partition };
            by_leader.entry(log.leader()).or_default().push((place, position));
        }
        let limit = internals::time_limits(&self.client).request_max;
        let mut requests = Vec::new();
        for wanted in by_leader.values() {
            requests.push(timeout(limit, internals::find_offsets_once(&self.client, wanted, isolation)));
        }
        for (place, found) in join_all(requests).await.into_iter().flatten().flatten() {
            offsets.insert(place.partition, found.map(|found| found.offset));
        }
        offsets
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
