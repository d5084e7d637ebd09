//! An entry of the relay forwards the parts of a request that only the leaders of their partitions can answer.

use std::collections::{BTreeMap, HashMap, VecDeque};

use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::request::{Context, RawRequest};
use ottla_protocol::generated::delete_records::{DeleteRecordsPartitionResult, DeleteRecordsRequest};
use ottla_protocol::generated::describe_producers::{DescribeProducersRequest, PartitionResponse};
use ottla_protocol::generated::list_offsets::{ListOffsetsPartitionResponse, ListOffsetsRequest};
use ottla_protocol::generated::offset_for_leader_epoch::{EpochEndOffset, OffsetForLeaderEpochRequest};
use ottla_protocol::generated::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WriteTxnMarkersRequest,
};
use ottla_protocol::wire::Str;
use ottla_transport::server::Reply;

use crate::api::guard::Guarded;
use crate::api::respond::Respond as _;

/// A result in a response: the topic, the index of the partition, its error code, and the result itself.
type Entry<'a, T> = (&'a Str, i32, i16, &'a mut T);

/// A request with a result for each partition.
pub(crate) trait ByPartition: Guarded + Clone + Send {
    type Result: Default;

    /// Keeps the partitions for whose topic and index `is_kept` is true.
    fn retain(&mut self, is_kept: &mut dyn FnMut(&str, i32) -> bool);

    fn results(response: &mut Self::Response) -> Vec<Entry<'_, Self::Result>>;
}

/// Like `Respond::respond`. `handle` gets the whole request, and refuses the partitions that are led elsewhere. The results of their leaders
/// replace these refusals. If a leader cannot be reached, the refusals stay, and the client retries.
pub(crate) fn respond<Q: ByPartition>(
    raw: RawRequest<'_>,
    handle: impl FnOnce(&Context, Q) -> HandlerResponse<Q::Response>,
) -> Result<Reply, String> {
    let api = (raw.call.key, raw.call.version);
    raw.respond(|context: &Context, mut request: Q| {
        let Context { state, connection, .. } = context;
        if !state.may_forward(connection) {
            return handle(context, request);
        }
        let (image, mut leaders) = (state.image(), BTreeMap::new());
        let leader_of = |topic: &str, index| state.forwards_to((image.topic_by_name(topic)?.id, index));
        request.retain(&mut |topic, index| {
            leaders.extend(leader_of(topic, index).map(|leader| (leader, ())));
            true
        });
        let ask = |leader| {
            let mut part = request.clone();
            part.retain(&mut |topic, index| leader_of(topic, index) == Some(leader));
            state.relay.links.ask::<Q, Q::Response, _>((connection, leader), api, std::future::ready(part))
        };
        let answers: Vec<_> = leaders.into_keys().map(ask).collect();
        let local = handle(context, request);
        if answers.is_empty() {
            return local;
        }
        HandlerResponse::Later(Box::pin(async move {
            let mut response = local.ready().await;
            for answer in answers {
                if let Ok(mut remote) = answer.await {
                    replace_refusals::<Q>(&mut response, &mut remote);
                }
            }
            response
        }))
    })
}

fn replace_refusals<Q: ByPartition>(response: &mut Q::Response, remote: &mut Q::Response) {
    let mut results = HashMap::<_, VecDeque<_>>::new();
    for (topic, index, _, result) in Q::results(remote) {
        results.entry((topic.clone(), index)).or_default().push_back(std::mem::take(result));
    }
    for (topic, index, code, result) in Q::results(response) {
        let remote = results.get_mut(&(topic.clone(), index)).and_then(VecDeque::pop_front);
        if let Some(remote) = remote.filter(|_| code != 0) {
            *result = remote;
        }
    }
}

/// Keeps the partitions of `$topics`, whose fields `$name` and `$partitions` have the name and the partitions of each.
macro_rules! retain {
    ($topics:expr, $name:ident, $partitions:ident, $index:expr, $is_kept:expr) => {
        $topics.retain_mut(|topic| {
            let count = topic.$partitions.len();
            topic.$partitions.retain(|partition| $is_kept(&topic.$name, $index(partition)));
            count == 0 || !topic.$partitions.is_empty()
        })
    };
}

/// The results in the topics of a response, whose fields `$name` and `$index` have the names of topics and the indexes of partitions.
macro_rules! results {
    ($topics:expr, $name:ident, $index:ident) => {
        $topics
            .flat_map(|topic| {
                topic.partitions.iter_mut().map(|it| (&topic.$name, it.$index, it.error_code, it))
            })
            .collect()
    };
}

impl ByPartition for ListOffsetsRequest {
    type Result = ListOffsetsPartitionResponse;

    fn retain(&mut self, is_kept: &mut dyn FnMut(&str, i32) -> bool) {
        use ottla_protocol::generated::list_offsets::ListOffsetsPartition as Partition;
        retain!(self.topics, name, partitions, |it: &Partition| it.partition_index, is_kept);
    }

    fn results(response: &mut Self::Response) -> Vec<Entry<'_, Self::Result>> {
        results!(response.topics.iter_mut(), name, partition_index)
    }
}

impl ByPartition for OffsetForLeaderEpochRequest {
    type Result = EpochEndOffset;

    fn retain(&mut self, is_kept: &mut dyn FnMut(&str, i32) -> bool) {
        use ottla_protocol::generated::offset_for_leader_epoch::OffsetForLeaderPartition as Partition;
        retain!(self.topics, topic, partitions, |it: &Partition| it.partition, is_kept);
    }

    fn results(response: &mut Self::Response) -> Vec<Entry<'_, Self::Result>> {
        results!(response.topics.iter_mut(), topic, partition)
    }
}

impl ByPartition for DeleteRecordsRequest {
    type Result = DeleteRecordsPartitionResult;

    fn retain(&mut self, is_kept: &mut dyn FnMut(&str, i32) -> bool) {
        use ottla_protocol::generated::delete_records::DeleteRecordsPartition as Partition;
        retain!(self.topics, name, partitions, |it: &Partition| it.partition_index, is_kept);
    }

    fn results(response: &mut Self::Response) -> Vec<Entry<'_, Self::Result>> {
        results!(response.topics.iter_mut(), name, partition_index)
    }
}

impl ByPartition for DescribeProducersRequest {
    type Result = PartitionResponse;

    fn retain(&mut self, is_kept: &mut dyn FnMut(&str, i32) -> bool) {
        retain!(self.topics, name, partition_indexes, |index: &i32| *index, is_kept);
    }

    fn results(response: &mut Self::Response) -> Vec<Entry<'_, Self::Result>> {
        results!(response.topics.iter_mut(), name, partition_index)
    }
}

impl ByPartition for WriteTxnMarkersRequest {
    type Result = WritableTxnMarkerPartitionResult;

    fn retain(&mut self, is_kept: &mut dyn FnMut(&str, i32) -> bool) {
        for marker in &mut self.markers {
            retain!(marker.topics, name, partition_indexes, |index: &i32| *index, is_kept);
        }
    }

    fn results(response: &mut Self::Response) -> Vec<Entry<'_, Self::Result>> {
        results!(response.markers.iter_mut().flat_map(|marker| &mut marker.topics), name, partition_index)
    }
}
