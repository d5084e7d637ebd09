//! Moves of replicas between the log directories of a broker.

use std::collections::BTreeMap;

use ottla_protocol::generated::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
};

use super::Admin;
use super::replicas::by_topic;
use crate::ErrorCode;
use crate::error::{Error, check};
use crate::offsets::TopicPartition;

const ALTER_REPLICA_LOG_DIRS_VERSIONS: (i16, i16) = (1, 2);

/// The copy of a replica that is being moved into a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FutureReplica {
    /// The partition.
    pub place: TopicPartition,
    /// Bytes that are copied.
    pub size_bytes: i64,
    /// By how many offsets the copy is behind the replica.
    pub offset_lag: i64,
}

impl Admin {
    /// Moves replicas of a broker into these of its log directories, which are named as in
    /// [`LogDirectory::path`](crate::LogDirectory::path) (KIP-113). This takes place in the background; meanwhile the target
    /// lists the replica in [`LogDirectory::future_replicas`](crate::LogDirectory::future_replicas). Naming the directory
    /// that a replica is in cancels its move.
    ///
    /// Returns for each partition whether the broker has accepted. `ReplicaNotAvailable` says that it has no such replica
    /// yet; it remembers the directory for a reassignment that brings one. Other refusals are `LogDirNotFound`, and
    /// `KafkaStorageError` if one of the two directories is offline.
    ///
    /// # Errors
    /// Errors that keep the broker from answering.
    pub async fn move_to_log_directories(
        &self,
        broker: i32,
        moves: &[(TopicPartition, String)],
    ) -> Result<BTreeMap<TopicPartition, Result<(), Error>>, Error> {
        let mut by_path: BTreeMap<&str, Vec<&TopicPartition>> = BTreeMap::new();
        for (place, path) in moves {
            by_path.entry(path).or_default().push(place);
        }
        let dirs = by_path.into_iter().map(|(path, places)| AlterReplicaLogDir {
            path: path.into(),
            topics: by_topic(
                places.into_iter().map(|place| (place, place.partition)),
                |name| AlterReplicaLogDirTopic { name, ..AlterReplicaLogDirTopic::default() },
                |topic, index| topic.partitions.push(index),
            ),
            ..AlterReplicaLogDir::default()
        });
        let request =
            AlterReplicaLogDirsRequest { dirs: dirs.collect(), ..AlterReplicaLogDirsRequest::default() };
        let response: AlterReplicaLogDirsResponse =
            self.ask_broker(broker, &request, ALTER_REPLICA_LOG_DIRS_VERSIONS, |_| Ok(())).await?;
        let mut said = BTreeMap::new();
        for result in response.results {
            let topic = result.topic_name.detached();
            for partition in result.partitions {
                let place = TopicPartition { topic: topic.clone(), partition: partition.partition_index };
                said.insert(place, partition.error_code);
            }
        }
        let outcome = |(place, path): &(TopicPartition, String)| {
            let code = said.get(place).copied().unwrap_or(ErrorCode::UnknownServerError.code());
            let refused = |code| Error::Partition {
                topic: place.topic.to_string(),
                partition: place.partition,
                code,
                message: Some(match code {
                    ErrorCode::InvalidReplicaAssignment => {
                        format!("log directory {path} of broker {broker} is cordoned")
                    }
                    ErrorCode::PolicyViolation => format!(
                        "broker {broker} has too many directory assignments for partitions that do not exist: create the partition first"
                    ),
                    _ => format!("log directory {path} of broker {broker}"),
                }),
            };
            (place.clone(), check(code, refused))
        };
        Ok(moves.iter().map(outcome).collect())
    }
}
