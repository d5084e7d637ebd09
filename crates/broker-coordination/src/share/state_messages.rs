//! The five requests to a share coordinator, as its machine's operations and back. They have the same shape: a group, its topics, and
//! their partitions.

use ottla_cluster::share::state::{Found, Operation, Reply};
use ottla_cluster::share::{SharePartitionKey, ShareState, StateBatch};
use ottla_protocol::generated::{
    ApiKey, ErrorCode, delete_share_group_state as delete, initialize_share_group_state as initialize,
    read_share_group_state as read, read_share_group_state_summary as summary,
    write_share_group_state as write,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::{Message, Str};

use crate::peers::Item;

/// Something for each partition of some topics.
pub type ByTopic<T> = Vec<(Uuid, Vec<(i32, T)>)>;

/// A request as the coordinator sees it.
pub trait StateRequest: Message {
    type Answer: Message + Send + 'static;

    /// The group, and what is asked; `None` where that makes no sense.
    fn operations(&self) -> (Str, ByTopic<Option<Operation>>);
    fn answer(replies: ByTopic<Reply>) -> Self::Answer;
}

/// The part of a request that is about one share partition.
pub(super) struct Asked<D> {
    pub key: SharePartitionKey,
    pub data: D,
    pub batch_count: usize,
}

macro_rules! wire_batches {
    ($module:ident, $batches:expr) => {
        ($batches.iter().map(|batch| $module::StateBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.state as i8,
            delivery_count: batch.delivery_count,
            ..Default::default()
        }))
        .collect()
    };
}

macro_rules! own_batches {
    ($batches:expr) => {
        ($batches.iter())
            .map(|it| {
                StateBatch::from_wire(it.first_offset, it.last_offset, it.delivery_state, it.delivery_count)
            })
            .collect::<Option<Vec<_>>>()
    };
}

/// Implements both ends of a request. The functions convert what is asked about a partition, and what is found, to the wire and back.
macro_rules! state_request {
    (
        $api:ident $version:literal, $module:ident::{$request:ident, $topic:ident, $response:ident, $result:ident},
        $operation:expr, $to_result:expr, $from_result:expr
    ) => {
        impl StateRequest for $module::$request {
            type Answer = $module::$response;

            fn operations(&self) -> (Str, ByTopic<Option<Operation>>) {
                let operation: fn(&$module::PartitionData) -> Option<Operation> = $operation;
                let topics = self.topics.iter().map(|topic| {
                    (
                        topic.topic_id,
                        topic.partitions.iter().map(|it| (it.partition, operation(it))).collect(),
                    )
                });
                (self.group_id.clone(), topics.collect())
            }

            fn answer(replies: ByTopic<Reply>) -> Self::Answer {
                let to_result: fn(Found) -> $module::PartitionResult = $to_result;
                let result = |(partition, reply): (i32, Reply)| $module::PartitionResult {
                    partition,
                    error_code: reply.as_ref().err().map_or(0, |code| code.code()),
                    ..to_result(reply.unwrap_or_default())
                };
                let results = replies.into_iter().map(|(topic_id, replies)| $module::$result {
                    topic_id,
                    partitions: replies.into_iter().map(result).collect(),
                    ..Default::default()
                });
                $module::$response { results: results.collect(), ..Default::default() }
            }
        }

        impl Item for Asked<$module::PartitionData> {
            type Request = $module::$request;
            type Response = $module::$response;
            type Outcome = Reply;
            const API: ApiKey = ApiKey::$api;
            const VERSION: i16 = $version;
            const PURPOSE: &'static str = "share-state";

            fn size_bytes(&self) -> usize {
                size_of::<Self>() + self.batch_count * size_of::<StateBatch>()
            }

            fn shares_request_with(&self, other: &Self) -> bool {
                self.key.group_id == other.key.group_id
            }

            fn request(items: Vec<Self>) -> Self::Request {
                let group_id = items[0].key.group_id.clone();
                let topics = items.into_iter().map(|Self { key, data, .. }| $module::$topic {
                    topic_id: key.topic_id,
                    partitions: vec![$module::PartitionData { partition: key.partition, ..data }],
                    ..Default::default()
                });
                $module::$request { group_id, topics: topics.collect(), ..Default::default() }
            }

            fn outcomes(response: Self::Response) -> Result<Vec<Reply>, ErrorCode> {
                let from_result: fn($module::PartitionResult) -> Option<Found> = $from_result;
                let results = response.results.into_iter().flat_map(|topic| topic.partitions);
                let outcomes = results.map(|result| match ErrorCode::from_code(result.error_code) {
                    // As an error of the request, it is logged.
                    Some(code @ ErrorCode::ClusterAuthorizationFailed) => Err(code),
                    Some(ErrorCode::None) => Ok(from_result(result).ok_or(ErrorCode::UnknownServerError)),
                    code => Ok(Err(code.unwrap_or(ErrorCode::UnknownServerError))),
                });
                outcomes.collect()
            }

            fn unanswered() -> Reply {
                Err(ErrorCode::CoordinatorNotAvailable)
            }
        }
    };
}

state_request!(
    InitializeShareGroupState 0,
    initialize::{InitializeShareGroupStateRequest, InitializeStateData, InitializeShareGroupStateResponse, InitializeStateResult},
    |data| Some(Operation::Initialize { state_epoch: data.state_epoch, start_offset: data.start_offset }),
    |_| initialize::PartitionResult::default(),
    |_| Some(Found::default())
);

state_request!(
    ReadShareGroupState 0,
    read::{ReadShareGroupStateRequest, ReadStateData, ReadShareGroupStateResponse, ReadStateResult},
    |data| Some(Operation::Read { leader_epoch: data.leader_epoch }),
    |Found { state, .. }| read::PartitionResult {
        state_epoch: state.state_epoch,
        start_offset: state.start_offset,
        state_batches: wire_batches!(read, state.batches),
        ..Default::default()
    },
    |result| {
        let read::PartitionResult { state_epoch, start_offset, .. } = result;
        let batches = own_batches!(result.state_batches)?;
        Some(Found { state: ShareState { state_epoch, start_offset, batches, ..ShareState::default() }, ..Found::default() })
    }
);

state_request!(
    WriteShareGroupState 1,
    write::{WriteShareGroupStateRequest, WriteStateData, WriteShareGroupStateResponse, WriteStateResult},
    |data| {
        let write::PartitionData { leader_epoch, state_epoch, start_offset, delivery_complete_count, .. } = *data;
        let batches = own_batches!(data.state_batches)?;
        Some(Operation::Write { leader_epoch, changed: ShareState { state_epoch, start_offset, delivery_complete_count, batches } })
    },
    |_| write::PartitionResult::default(),
    |_| Some(Found::default())
);

state_request!(
    DeleteShareGroupState 0,
    delete::{DeleteShareGroupStateRequest, DeleteStateData, DeleteShareGroupStateResponse, DeleteStateResult},
    |_| Some(Operation::Delete),
    |_| delete::PartitionResult::default(),
    |_| Some(Found::default())
);

state_request!(
    ReadShareGroupStateSummary 1,
    summary::{ReadShareGroupStateSummaryRequest, ReadStateSummaryData, ReadShareGroupStateSummaryResponse, ReadStateSummaryResult},
    |_| Some(Operation::Summarize),
    |Found { leader_epoch, state }| summary::PartitionResult {
        leader_epoch,
        state_epoch: state.state_epoch,
        start_offset: state.start_offset,
        delivery_complete_count: state.delivery_complete_count,
        ..Default::default()
    },
    |result| {
        let summary::PartitionResult { leader_epoch, state_epoch, start_offset, delivery_complete_count, .. } = result;
        Some(Found { leader_epoch, state: ShareState { state_epoch, start_offset, delivery_complete_count, batches: Vec::new() } })
    }
);

pub(super) fn write_data(leader_epoch: i32, changed: &ShareState) -> write::PartitionData {
    write::PartitionData {
        leader_epoch,
        state_epoch: changed.state_epoch,
        start_offset: changed.start_offset,
        delivery_complete_count: changed.delivery_complete_count,
        state_batches: wire_batches!(write, changed.batches),
        ..Default::default()
    }
}
