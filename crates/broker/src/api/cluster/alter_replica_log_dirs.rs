//! AlterReplicaLogDirs: confirms that replicas are in the directories named, and chooses the directories of those that are yet to come.
//! No log is moved. The rollback file of `kafka-reassign-partitions` names the directory of every replica.

use ottla_cluster::image::MetadataImage;
use ottla_partition::PartitionKey;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};

use crate::api::request::Context;
use crate::api::state::State;

/// The error for a replica in another directory. The response has no room for a text; that of this code refers to the broker's log.
const IN_ANOTHER_DIRECTORY: ErrorCode = ErrorCode::InvalidRequest;

/// Answers AlterReplicaLogDirs when it is the client's turn, since a look at the directories may wait for a disk.
pub(crate) async fn handle(
    context: Context,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let (client, state) = (context.client(), context.state);
    let working = state.clone();
    state.work_queues.descriptions.run_blocking(client, move || alter(&working, &request)).await
}

fn alter(state: &State, request: &AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
    let (image, directories): (_, Vec<_>) = (state.image(), state.partitions.logs.directories().collect());
    let mut first_move = None;
    let response = respond(request, |path, topic, index| {
        let place = directories.iter().position(|directory| directory.path.as_os_str() == path);
        let code = match place {
            None => ErrorCode::LogDirNotFound,
            Some(place) if directories[place].failed => ErrorCode::KafkaStorageError,
            Some(place) => assign(state, &image, topic, index, place),
        };
        if code == IN_ANOTHER_DIRECTORY {
            first_move.get_or_insert_with(|| (format!("{topic}-{index}"), path.to_owned()));
        }
        code
    });
    if let Some((partition, directory)) = first_move {
        tracing::warn!(
            partition,
            directory,
            "refused to move a replica to another log directory, which is not supported yet: write \"any\" in the log_dirs of the reassignment"
        );
    }
    response
}

fn assign(state: &State, image: &MetadataImage, topic: &str, index: i32, place: usize) -> ErrorCode {
    let Some(topic) = image.topic_by_name(topic).filter(|topic| topic.partition(index).is_some()) else {
        return ErrorCode::UnknownTopicOrPartition;
    };
    let key = PartitionKey { topic: topic.name.clone(), topic_id: topic.id, index };
    // A replica to which nothing was written may have no directory yet.
    let only_one = (state.partitions.logs.directory_count() == 1).then_some(0);
    match state
        .partitions
        .partition(topic, index)
        .ok()
        .and_then(|_| state.partitions.logs.directory_of(&key).or(only_one))
    {
        Some(present) if present == place => ErrorCode::None,
        Some(_) if state.partitions.logs.failed_directory_of(&key).is_some() => ErrorCode::KafkaStorageError,
        Some(_) => IN_ANOTHER_DIRECTORY,
        None => {
            state.partitions.logs.prefer(&key, place);
            // Kafka's tool asks again until the replica has arrived.
            ErrorCode::ReplicaNotAvailable
        }
    }
}

/// The response with the code that `decide` gives for each directory, topic and partition.
pub(crate) fn respond(
    request: &AlterReplicaLogDirsRequest,
    mut decide: impl FnMut(&str, &str, i32) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let named = request.dirs.iter().flat_map(|dir| dir.topics.iter().map(move |topic| (&dir.path, topic)));
    let results = named.map(|(path, topic)| {
        let partitions = topic.partitions.iter().map(|&partition_index| AlterReplicaLogDirPartitionResult {
            partition_index,
            error_code: decide(path, &topic.name, partition_index).code(),
            ..Default::default()
        });
        let (topic_name, partitions) = (topic.name.detached(), partitions.collect());
        AlterReplicaLogDirTopicResult { topic_name, partitions, ..Default::default() }
    });
    AlterReplicaLogDirsResponse { results: results.collect(), ..Default::default() }
}
