//! Runs the repairs of damaged replicas, and answers those of other brokers. `ottla_partition::repair` makes the decisions; this module
//! carries its requests.
//!
//! Such a request is a Fetch of one partition with [`REPAIR_REPLICA_ID`].

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_cluster::replica::CompactionReport;
use ottla_partition::repair::{REPAIR_READ_BYTES, Repair, RepairStep, ReplicaBatches};
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, FetchableTopicResponse, PartitionData,
    ReplicaState,
};
use ottla_protocol::ids::{BrokerId, Offset};
use ottla_protocol::wire::Records;
use ottla_transport::client::Client;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_blocking};
use tokio_util::sync::CancellationToken;

use crate::partitions::Partitions;

/// The replica id in the requests of a repair. Kafka uses -1 to -3.
pub const REPAIR_REPLICA_ID: i32 = -4;
const FETCH_VERSION: i16 = 17;
/// How many partitions are repaired at the same time. Each needs disk space for the copy of a segment.
const REPAIRS_MAX: usize = 4;
/// How long another broker may take to respond. It may have to open the log first.
const RESPONSE_MAX: Duration = Duration::from_secs(30);
/// The first pause when no replica can help, and the longest.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How many partitions a problem names.
const NAMED_MAX: usize = 3;

/// Repairs damaged replicas until `stop` is cancelled.
pub async fn run(partitions: Arc<Partitions>, stop: CancellationToken) {
    let (mut tasks, turns) = (JoinSet::new(), Arc::new(Semaphore::new(REPAIRS_MAX)));
    let mut running: BTreeMap<tokio::task::Id, Arc<Partition>> = BTreeMap::new();
    loop {
        // All branches are cancel-safe: a notification or a result that is not taken stays.
        tokio::select! {
            () = partitions.logs.damage.notified() => {}
            Some(ended) = tasks.join_next_with_id() => {
                running.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
            () = stop.cancelled() => break,
        }
        let shared = partitions.clone();
        let find = move || shared.topics.partitions().into_iter().filter(|it| it.needs_repair()).collect();
        let damaged: Vec<Arc<Partition>> = spawn_blocking(find).await.unwrap_or_default();
        for partition in damaged {
            if !running.values().any(|other| Arc::ptr_eq(other, &partition)) {
                let task = repair(partitions.clone(), partition.clone(), turns.clone(), stop.clone());
                running.insert(tasks.spawn(task).id(), partition);
            }
        }
        // Each search visits all partitions, and many may be reported in a row.
        stop.run_until_cancelled(tokio::time::sleep(PAUSE_MIN)).await;
    }
    // A step that writes files has to end before the logs are closed.
    while tasks.join_next().await.is_some() {}
}

/// Repairs one replica.
async fn repair(
    partitions: Arc<Partitions>,
    partition: Arc<Partition>,
    turns: Arc<Semaphore>,
    stop: CancellationToken,
) {
    let key = partition.key().clone();
    let (mut repair, mut pause, mut has_warned) = (Repair::new(partition), PAUSE_MIN, false);
    while let Some(turn) = stop.run_until_cancelled(turns.acquire()).await {
        let (mut clients, mut response) = (BTreeMap::new(), None);
        let why = loop {
            let (others, taken) = (other_replicas(&partitions, &key), response.take());
            let advance = move || (repair.advance(&others, taken, now_ms()), repair);
            let Ok((step, returned)) = spawn_blocking(advance).await else { return };
            repair = returned;
            match step {
                Ok(RepairStep::Ask(broker, from)) => {
                    let asking = ask(&partitions, &mut clients, broker, request(&key, from));
                    let Some(answered) = stop.run_until_cancelled(asking).await else { return };
                    response = answered;
                }
                Ok(RepairStep::Pause) => {
                    break "no other replica can supply the records at present".to_owned();
                }
                Ok(RepairStep::Done) => return,
                Err(error) => break error.to_string(),
            }
        };
        drop((turn, clients));
        if pause == PAUSE_MAX && !std::mem::replace(&mut has_warned, true) {
            tracing::error!(partition = %key, why, "cannot repair a damaged log yet; retrying. Start the brokers of the other replicas. If that does not help, stop this broker and let another replica lead with `ottla topic elect --unclean`. Run `ottla-broker mend` only if no other replica has the records");
        }
        stop.run_until_cancelled(tokio::time::sleep(pause)).await;
        pause = PAUSE_MAX.min(2 * pause);
    }
}

/// The brokers of the partition's other replicas.
fn other_replicas(partitions: &Partitions, key: &PartitionKey) -> Vec<BrokerId> {
    let (image, me) = (partitions.image(), BrokerId(partitions.config.node_id));
    let replicas = image.partition(key.topic_id, key.index).map(|partition| partition.replicas.iter());
    replicas.into_iter().flatten().copied().filter(|id| *id != me).collect()
}

fn request(key: &PartitionKey, from: Offset) -> FetchRequest {
    let max_bytes = i32::try_from(REPAIR_READ_BYTES).unwrap_or(i32::MAX);
    let partition = FetchPartition {
        partition: key.index,
        fetch_offset: from.0,
        partition_max_bytes: max_bytes,
        ..Default::default()
    };
    FetchRequest {
        replica_state: ReplicaState { replica_id: REPAIR_REPLICA_ID, ..Default::default() },
        max_bytes,
        session_epoch: -1,
        topics: vec![FetchTopic {
            topic_id: key.topic_id,
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// `None` if the broker cannot be reached, or responds with an error.
async fn ask(
    partitions: &Partitions,
    clients: &mut BTreeMap<BrokerId, Client>,
    broker: BrokerId,
    request: FetchRequest,
) -> Option<ReplicaBatches> {
    let failed = |error: &_| tracing::debug!(broker = broker.0, %error, "cannot ask a replica for a repair");
    clients.retain(|_, client| client.closed().is_none());
    let client = match clients.entry(broker) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(vacant) => {
            let (address, options) = partitions.replication.way_to(broker, "repair", RESPONSE_MAX)?;
            vacant.insert(Client::connect_with(address, options).await.inspect_err(failed).ok()?)
        }
    };
    let response: FetchResponse = client.call(&request, FETCH_VERSION).await.inspect_err(failed).ok()?;
    let data = response.responses.first()?.partitions.first()?;
    let code = ErrorCode::from_code(data.error_code)?;
    if code != ErrorCode::None {
        tracing::debug!(broker = broker.0, ?code, "a replica cannot help with a repair");
        return None;
    }
    Some(ReplicaBatches {
        first_offset: Offset(data.log_start_offset),
        high_watermark: Offset(data.high_watermark),
        end_offset: Offset(data.last_stable_offset.max(data.high_watermark)),
        compaction: CompactionReport {
            cleaned_to: Offset(data.cleaned_offset),
            removal_offset: Offset(data.removal_offset),
        },
        records: data.records.as_bytes().cloned().unwrap_or_default(),
    })
}

/// Answers the request of another broker's repair. The response has the end of the log in place of the last stable offset.
pub async fn serve(partitions: Arc<Partitions>, request: FetchRequest) -> FetchResponse {
    let refused = |code: ErrorCode| FetchResponse { error_code: code.code(), ..Default::default() };
    let [FetchTopic { topic_id, partitions: wanted, .. }] = &request.topics[..] else {
        return refused(ErrorCode::InvalidRequest);
    };
    let [FetchPartition { partition: index, fetch_offset: from @ 0.., .. }] = wanted[..] else {
        return refused(ErrorCode::InvalidRequest);
    };
    let topic_id = *topic_id;
    let read = move || {
        let topic = partitions.topics.get(topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        topic.partition(index)?.read_for_repair(Offset(from), now_ms()).map_err(|error| error.code())
    };
    let data = match spawn_blocking(read).await.unwrap_or(Err(ErrorCode::KafkaStorageError)) {
        Ok(ReplicaBatches { first_offset, high_watermark, end_offset, compaction, records }) => {
            PartitionData {
                partition_index: index,
                high_watermark: high_watermark.0,
                last_stable_offset: end_offset.0,
                log_start_offset: first_offset.0,
                cleaned_offset: compaction.cleaned_to.0,
                removal_offset: compaction.removal_offset.0,
                records: Records::Bytes(records),
                ..Default::default()
            }
        }
        Err(code) => PartitionData { partition_index: index, error_code: code.code(), ..Default::default() },
    };
    let topic = FetchableTopicResponse { topic_id, partitions: vec![data], ..Default::default() };
    FetchResponse { responses: vec![topic], ..Default::default() }
}

/// Describes the damage that is not repaired yet, for `ottla health`. The metadata does not show that of a partition's only in-sync
/// replica. Names only topics that the client may see. Never waits for a partition.
pub fn problem(partitions: &Partitions, sees_topic: impl Fn(&str) -> bool) -> Option<String> {
    let all = partitions.topics.partitions();
    let damaged: Vec<_> = all.iter().filter(|it| it.has_known_damage()).map(|it| it.key()).collect();
    let seen = damaged.iter().filter(|key| sees_topic(&key.topic));
    let mut names: Vec<_> = seen.take(NAMED_MAX).map(ToString::to_string).collect();
    if names.len() < damaged.len() {
        names.push(format!("{} not listed", damaged.len() - names.len()));
    }
    let names = names.join(", ");
    (!damaged.is_empty()).then(|| {
        format!(
            "damaged logs have not been repaired from another replica yet ({names}): see the broker's log"
        )
    })
}
