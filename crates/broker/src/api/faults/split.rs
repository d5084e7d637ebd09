//! Lets one topic of a request fail, while its other topics are served as usual.

use bytes::Bytes;
use ottla_broker_records::api::request::decode;
use ottla_protocol::error_response::Request;
use ottla_protocol::generated::{self as wire, ApiKey, ErrorCode};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::{Message, Reader};

use super::matching::{Matched, reader};

/// The topic that fails, and how.
pub(super) struct Failure<'a> {
    /// `None` for all.
    pub topic: Option<&'a str>,
    /// `None` if it does not exist.
    pub id: Option<Uuid>,
    pub code: ErrorCode,
    pub message: &'a str,
}

impl Failure<'_> {
    /// For a topic that a request names by either.
    pub(super) fn hits(&self, name: &str, id: Uuid) -> bool {
        self.topic.is_none_or(|topic| topic == name) || Some(id) == self.id
    }
}

pub(super) struct Split {
    /// The body of the request without that topic.
    pub rest: Bytes,
    /// Adds the topic to the body of the response to `rest`.
    pub complete: Box<dyn FnOnce(Bytes) -> Option<Bytes> + Send>,
}

/// `None` if the request fails as a whole: it names no other topic, or its API is not one that answers each topic by itself.
pub(super) fn split(request: &Matched, failure: &Failure<'_>) -> Option<Split> {
    let is = |name: &str, id: Uuid| failure.hits(name, id);
    let is_called = |name: &str| is(name, Uuid::ZERO);
    macro_rules! lists {
        ($module:ident: $request:ident.$asked:ident, $response:ident.$answered:ident, $fails:expr) => {
            by_lists(
                request,
                failure,
                |request: &mut wire::$module::$request| &mut request.$asked,
                |response: &mut wire::$module::$response| &mut response.$answered,
                $fails,
            )
        };
    }
    match request.api {
        // In version 0, an empty list asks for all topics.
        ApiKey::Metadata if request.version() == 0 && request.named.topics.iter().all(|it| is_called(it)) => {
            None
        }
        // No topic could carry the error.
        ApiKey::Metadata if request.named.topics.is_empty() && request.named.topic_ids.is_empty() => None,
        // That is an error of the whole response (KIP-1102).
        ApiKey::Metadata if failure.code == ErrorCode::RebootstrapRequired => None,
        // Also without other topics, since clients ignore a response that names no brokers.
        ApiKey::Metadata => by_lists(
            request,
            failure,
            |request: &mut wire::metadata::MetadataRequest| request.topics.get_or_insert_default(),
            |response: &mut wire::metadata::MetadataResponse| &mut response.topics,
            |it| is(it.name.as_deref().unwrap_or_default(), it.topic_id),
        ),
        ApiKey::Produce => {
            lists!(produce: ProduceRequest.topic_data, ProduceResponse.responses, |it| is(&it.name, it.topic_id))
        }
        ApiKey::ListOffsets => {
            lists!(list_offsets: ListOffsetsRequest.topics, ListOffsetsResponse.topics, |it| is_called(&it.name))
        }
        ApiKey::OffsetCommit => {
            lists!(offset_commit: OffsetCommitRequest.topics, OffsetCommitResponse.topics, |it| is(&it.name, it.topic_id))
        }
        ApiKey::TxnOffsetCommit => {
            lists!(txn_offset_commit: TxnOffsetCommitRequest.topics, TxnOffsetCommitResponse.topics, |it| is(&it.name, it.topic_id))
        }
        ApiKey::OffsetDelete => {
            lists!(offset_delete: OffsetDeleteRequest.topics, OffsetDeleteResponse.topics, |it| is_called(&it.name))
        }
        ApiKey::OffsetForLeaderEpoch => {
            lists!(offset_for_leader_epoch: OffsetForLeaderEpochRequest.topics, OffsetForLeaderEpochResponse.topics, |it| is_called(&it.topic))
        }
        ApiKey::CreateTopics => {
            lists!(create_topics: CreateTopicsRequest.topics, CreateTopicsResponse.topics, |it| is_called(&it.name))
        }
        ApiKey::CreatePartitions => {
            lists!(create_partitions: CreatePartitionsRequest.topics, CreatePartitionsResponse.results, |it| is_called(&it.name))
        }
        ApiKey::DeleteTopics if request.version() < DELETE_TOPICS_IDS_SINCE => {
            lists!(delete_topics: DeleteTopicsRequest.topic_names, DeleteTopicsResponse.responses, |it| is_called(it))
        }
        ApiKey::DeleteTopics => {
            lists!(delete_topics: DeleteTopicsRequest.topics, DeleteTopicsResponse.responses, |it| is(it.name.as_deref().unwrap_or_default(), it.topic_id))
        }
        ApiKey::DeleteRecords => {
            lists!(delete_records: DeleteRecordsRequest.topics, DeleteRecordsResponse.topics, |it| is_called(&it.name))
        }
        ApiKey::DescribeProducers => {
            lists!(describe_producers: DescribeProducersRequest.topics, DescribeProducersResponse.topics, |it| is_called(&it.name))
        }
        _ => None,
    }
}

/// First DeleteTopics version that may name topics by id (KIP-516).
const DELETE_TOPICS_IDS_SINCE: i16 = 6;

fn by_lists<Q: Message, R: Message + 'static, A, B: Send + 'static>(
    matched: &Matched,
    failure: &Failure<'_>,
    asked: fn(&mut Q) -> &mut Vec<A>,
    answered: fn(&mut R) -> &mut Vec<B>,
    fails: impl Fn(&A) -> bool,
) -> Option<Split> {
    let (api, version) = (matched.api, matched.version());
    let mut request: Q = decode(matched.body(), version).ok()?;
    let failing: Vec<A> = asked(&mut request).extract_if(.., |topic| fails(topic)).collect();
    if failing.is_empty() || asked(&mut request).is_empty() && api != ApiKey::Metadata {
        return None;
    }
    let rest = request.encode(version).ok()?;
    *asked(&mut request) = failing;
    let failing = Request::read(api, version, reader(request.encode(version).ok()?)).ok()?;
    let mut failed = R::decode(failing.error_response(failure.code, failure.message).ok()?, version).ok()?;
    let failed = std::mem::take(answered(&mut failed));
    let complete = move |body| {
        let mut response: R = decode(Reader::new(body), version).ok()?;
        answered(&mut response).extend(failed);
        response.encode(version).ok()
    };
    Some(Split { rest, complete: Box::new(complete) })
}
