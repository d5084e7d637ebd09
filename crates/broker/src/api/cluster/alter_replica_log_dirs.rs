//! AlterReplicaLogDirs: requests and cancels moves of replicas between log directories, and chooses the directories of replicas that are
//! yet to come. The rollback file of `kafka-reassign-partitions` names the directory of every replica.

use std::path::Path;

use ottla_broker_records::api::request::Context;
use ottla_broker_records::api::state::State;
use ottla_broker_replicas::disks::logs::absolute;
use ottla_broker_replicas::limits::PREFERRED_DIRECTORIES_MAX;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::topic_name::validate_topic_name;
use ottla_partition::PartitionKey;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};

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
    let paths: Vec<_> = directories.iter().map(|directory| absolute(&directory.path)).collect();
    let mut first_refusal = None;
    let response = respond(request, |path, topic, index| {
        let named = absolute(Path::new(path));
        match paths.iter().position(|own| *own == named) {
            None => ErrorCode::LogDirNotFound,
            Some(place) if directories[place].failed => ErrorCode::KafkaStorageError,
            Some(place) if directories[place].is_cordoned && !is_in(state, &image, topic, index, place) => {
                first_refusal.get_or_insert_with(|| {
                    (format!("{topic}-{index}"), path.to_owned(), "it is cordoned".to_owned())
                });
                ErrorCode::InvalidReplicaAssignment
            }
            Some(place) => assign(state, &image, topic, index, place).unwrap_or_else(|(code, why)| {
                first_refusal.get_or_insert_with(|| (format!("{topic}-{index}"), path.to_owned(), why));
                code
            }),
        }
    });
    if let Some((partition, directory, why)) = first_refusal {
        tracing::warn!(partition, directory, why, "refused to move a replica to another log directory");
    }
    response
}

/// Whether a replica is in this directory already. Naming it then moves nothing, or cancels a move.
fn is_in(state: &State, image: &MetadataImage, topic: &str, index: i32, place: usize) -> bool {
    let (logs, replica) = (&state.partitions.logs, state.partitions.partition_by_name(image, topic, index));
    replica.is_ok_and(|it| logs.directory_count() == 1 || logs.directory_of(it.key()) == Some(place))
}

/// The code for one replica. An error has a reason for the broker's log, since the response has no room for one.
fn assign(
    state: &State,
    image: &MetadataImage,
    topic: &str,
    index: i32,
    place: usize,
) -> Result<ErrorCode, (ErrorCode, String)> {
    let Some(topic) = image.topic_by_name(topic).filter(|topic| topic.partition(index).is_some()) else {
        let may_come = index >= 0 && validate_topic_name(topic).is_ok();
        if may_come && !state.partitions.logs.prefer_before_creation(topic, index, place) {
            let why = format!(
                "the directories of {PREFERRED_DIRECTORIES_MAX} absent replicas are remembered: create the partition first"
            );
            return Err((ErrorCode::PolicyViolation, why));
        }
        // Kafka answers so, too, although it remembers the choice.
        return Ok(ErrorCode::UnknownTopicOrPartition);
    };
    let (logs, key) =
        (&state.partitions.logs, PartitionKey { topic: topic.name.clone(), topic_id: topic.id, index });
    // A replica to which nothing was written may have no directory yet.
    let only_one = (logs.directory_count() == 1).then_some(0);
    let replica = state.partitions.partition(topic, index).ok();
    if replica.and_then(|_| logs.directory_of(&key).or(only_one)).is_none() {
        logs.prefer(&key, place);
        // Kafka's tool asks again until the replica has arrived.
        return Ok(ErrorCode::ReplicaNotAvailable);
    }
    if logs.failed_directory_of(&key).is_some() {
        return Ok(ErrorCode::KafkaStorageError);
    }
    let requested = logs.request_move(&key, place).map(|()| ErrorCode::None);
    requested.map_err(|error| (ErrorCode::KafkaStorageError, error.to_string()))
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
