//! Produce at an entry, which forwards batches to their leaders, and at a leader, which finds them in the entry's objects.

use std::collections::{BTreeMap, HashMap};
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::metrics::zones::Cause;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::zones::entry;
use ottla_partition::Partition;
use ottla_partition::relay::cache::{batch_range, whole_batch};
use ottla_partition::relay::gatherer::Placed;
use ottla_partition::relay::{
    Admission, Forward, Gather, Location, Misdirected, RelayObject, Relaying, Transport,
};
use ottla_partition::wait::ReadyList;
use ottla_protocol::generated::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
    TopicProduceResponse,
};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_protocol::records::{BatchHeader, HEADER_BYTES, Validated};
use ottla_protocol::wire::{Records, Str};
use ottla_transport::server::ConnectionInfo;

use super::links::LinkError;
use crate::api::call::Call;
use crate::api::records::produce::{failed, find_topic};
use crate::api::state::State;
use crate::api::zones::ZoneCounter;

/// The first version with tagged fields. It differs from the earlier ones in nothing else that a leader does.
const FORWARDED_VERSION_MIN: i16 = 9;
const REDIRECTED: &str = "the leader that clients in this zone write to has changed";

/// A batch that is not appended here.
struct Taken {
    /// As the request has it: empty if that names topics by id.
    topic_name: Str,
    partition: Arc<Partition>,
    /// The default if the client has sent no valid one, which the leader refuses.
    header: BatchHeader,
}

type LeaderResponse = Pin<Box<dyn Future<Output = Result<ProduceResponse, LinkError>> + Send>>;

/// The part of a request that this broker does not append itself.
pub(crate) struct Forwarded {
    redirected: Vec<Taken>,
    by_leader: Vec<(BrokerId, Vec<Taken>, LeaderResponse)>,
}

/// What one leader gets of a request. A batch that is in an object has only its header.
#[derive(Default)]
struct LeaderPart {
    taken: Vec<Taken>,
    topics: Vec<TopicProduceData>,
    /// One for each batch.
    placed: Vec<Option<Placed>>,
}

/// Removes the batches from a request that have to go elsewhere, and queues them for their leaders. `None` if there are none.
pub(crate) fn forward(call: &Call, image: &MetadataImage, request: &mut ProduceRequest) -> Option<Forwarded> {
    let (state, connection) = (&*call.state, &call.connection);
    if !state.may_forward(connection) || !(-1..=1).contains(&request.acks) {
        return None;
    }
    let (me, zone, now_ms) = (BrokerId(state.config.node_id), state.zones.of(connection, ""), now_ms());
    let counter = ZoneCounter::new(state, connection, "", Cause::Producers);
    let (mut redirected, mut parts) = (Vec::new(), BTreeMap::<BrokerId, LeaderPart>::new());
    // A producer with acks=0 would lose a batch that is refused.
    let may_redirect = request.acks != 0;
    request.topic_data.retain_mut(|topic| {
        let served = find_topic(state, image, topic, call.version);
        let Some(served) = served.ok().filter(|served| served.rules.is_relayed) else { return true };
        let topic_name = topic.name.detached();
        topic.partition_data.retain(|data| {
            let (Ok(partition), Some(known)) =
                (served.partition(data.index), image.partition(served.id, data.index))
            else {
                return true;
            };
            let misdirected = (may_redirect && entry(image, data.index, known, &zone) != me).then(|| {
                let age = connection.connected_at().elapsed().unwrap_or_default();
                Misdirected { connection_id: connection.id(), connected_ms: now_ms - age.as_millis() as i64 }
            });
            let header =
                data.records.as_bytes().and_then(|it| BatchHeader::parse(it).ok()).unwrap_or_default();
            let admission = partition.admit(&header, misdirected, now_ms);
            let taken = Taken { topic_name: topic_name.clone(), partition: partition.clone(), header };
            match admission {
                Admission::Local => return true,
                Admission::Redirect => redirected.push(taken),
                Admission::Forward(forward) => {
                    counter.count(served.id, data.records.size_bytes());
                    parts.entry(forward.leader).or_default().add(state, taken, &data.records, &forward);
                }
            }
            false
        });
        !topic.partition_data.is_empty()
    });
    let ask = |(leader, LeaderPart { taken, topics, placed })| {
        let request = ProduceRequest {
            transactional_id: request.transactional_id.as_ref().map(Str::detached),
            // The entry has to learn of errors, for which it closes the connection of a producer with acks=0.
            acks: if request.acks == 0 { 1 } else { request.acks },
            timeout_ms: request.timeout_ms,
            topic_data: topics,
            ..Default::default()
        };
        let api = (ApiKey::Produce, call.version.max(FORWARDED_VERSION_MIN));
        let response =
            state.relay.links.ask((connection, leader), api, when_settled(request, placed, leader));
        (leader, taken, Box::pin(response) as LeaderResponse)
    };
    let by_leader: Vec<_> = parts.into_iter().map(ask).collect();
    (!by_leader.is_empty() || !redirected.is_empty()).then_some(Forwarded { redirected, by_leader })
}

impl LeaderPart {
    fn add(&mut self, state: &State, taken: Taken, records: &Records, forward: &Forward) {
        let (key, follows_unconfirmed) = (taken.partition.key(), forward.follows_unconfirmed);
        let mut data = PartitionProduceData { index: key.index, follows_unconfirmed, ..Default::default() };
        let batch = records
            .as_bytes()
            .filter(|batch| batch.len() == taken.header.size_bytes() && batch.len() > HEADER_BYTES);
        let placed = batch.zip(state.relay.objects.as_ref()).and_then(|(batch, objects)| {
            let (header, payload) = batch.split_at(HEADER_BYTES);
            // The request's frame must not stay in memory while the object is on its way.
            data.records = Records::Bytes(Bytes::copy_from_slice(header));
            objects.offer(header, payload, &forward.route)
        });
        if placed.is_none() {
            data.records = records.clone();
        }
        if self.topics.last().is_none_or(|topic| topic.topic_id != key.topic_id) {
            let name = taken.topic_name.clone();
            self.topics.push(TopicProduceData { name, topic_id: key.topic_id, ..Default::default() });
        }
        self.topics.last_mut().expect("it was just added").partition_data.push(data);
        self.placed.push(placed);
        self.taken.push(taken);
    }
}

/// Waits for the objects of a request. Then a batch becomes a reference if the leader has loaded its object, and is restored otherwise.
async fn when_settled(
    mut request: ProduceRequest,
    placed: Vec<Option<Placed>>,
    leader: BrokerId,
) -> ProduceRequest {
    let batches: Vec<_> = request.topic_data.iter_mut().flat_map(|topic| &mut topic.partition_data).collect();
    for (data, placed) in batches.into_iter().zip(placed) {
        let Some(Placed { location: Location { object, position }, contents }) = placed else { continue };
        let ready_list = Arc::<ReadyList>::default();
        object.watch(&ready_list, 0);
        std::future::poll_fn(|context| match ready_list.poll_ready(context.waker()) {
            true => std::task::Poll::Ready(()),
            false => std::task::Poll::Pending,
        })
        .await;
        let holders = object.holders().expect("it is settled");
        if holders.contains(&leader) {
            (data.relay_object_id, data.relay_position) = (object.id(), position);
            data.relay_holders = holders.iter().map(|id| id.0).collect();
        } else {
            let contents = contents.get().expect("a settled object is closed");
            let batch = data.records.as_bytes().and_then(|header| whole_batch(contents, header, position));
            data.records = Records::Bytes(batch.expect("the batch was put there"));
        }
    }
    request
}

impl Forwarded {
    pub(crate) fn batch_count(&self) -> usize {
        self.redirected.len() + self.by_leader.iter().map(|(_, batches, _)| batches.len()).sum::<usize>()
    }

    /// Waits for the leaders, and adds the results of these batches to the response.
    pub(crate) async fn complete(self, response: &mut ProduceResponse) {
        let mut results: Vec<_> = self
            .redirected
            .into_iter()
            .map(|taken| (taken, failed(ErrorCode::NotLeaderOrFollower, Some(REDIRECTED))))
            .collect();
        for (leader, batches, answer) in self.by_leader {
            let (mut answers, failure) = match answer.await {
                Ok(response) => {
                    (by_partition(response), unanswered(leader, "its response lacks the partition"))
                }
                Err(LinkError::Unanswered(why)) => (HashMap::new(), unanswered(leader, &why)),
                Err(LinkError::Unsent(why)) => {
                    let text =
                        format!("the records cannot be forwarded to their leader, broker {leader}: {why}");
                    (HashMap::new(), failed(ErrorCode::NotLeaderOrFollower, Some(&text)))
                }
            };
            for taken in batches {
                let key = taken.partition.key();
                let topic_id = if taken.topic_name.is_empty() { key.topic_id } else { Uuid::ZERO };
                let answer =
                    answers.get_mut(&(taken.topic_name.clone(), topic_id, key.index)).and_then(Vec::pop);
                let answer = answer.unwrap_or_else(|| failure.clone());
                let code = ErrorCode::from_code(answer.error_code).unwrap_or(ErrorCode::UnknownServerError);
                taken.partition.finish_forward(&taken.header, code, now_ms());
                results.push((taken, answer));
            }
        }
        for (Taken { topic_name: name, partition, .. }, answer) in results {
            let (topic_id, index) = (partition.key().topic_id, partition.key().index);
            let at = response.responses.iter().rposition(|topic| topic.topic_id == topic_id).unwrap_or_else(
                || {
                    response.responses.push(TopicProduceResponse { name, topic_id, ..Default::default() });
                    response.responses.len() - 1
                },
            );
            response.responses[at].partition_responses.push(PartitionProduceResponse { index, ..answer });
        }
    }
}

/// Clients know that the records may have been written after this code.
fn unanswered(leader: BrokerId, why: &str) -> PartitionProduceResponse {
    let text = format!("the leader, broker {leader}, has not acknowledged the forwarded records: {why}");
    failed(ErrorCode::RequestTimedOut, Some(&text))
}

/// The results of each partition, the last one first, since a request may name a partition repeatedly.
fn by_partition(response: ProduceResponse) -> HashMap<(Str, Uuid, i32), Vec<PartitionProduceResponse>> {
    let mut answers = HashMap::<_, Vec<_>>::new();
    for topic in response.responses.into_iter().rev() {
        for answer in topic.partition_responses.into_iter().rev() {
            answers.entry((topic.name.clone(), topic.topic_id, answer.index)).or_default().push(answer);
        }
    }
    answers
}

/// Replaces the references in a forwarded request by their batches. Returns false if one of them keeps only its header, because its object
/// is no longer in memory.
pub(crate) fn resolve(state: &State, request: &mut ProduceRequest) -> bool {
    let batches = request.topic_data.iter_mut().flat_map(|topic| &mut topic.partition_data);
    for data in batches.filter(|data| !data.relay_object_id.is_zero()) {
        let contents = state.partitions.replication.objects().get(data.relay_object_id);
        let found = contents.zip(data.records.as_bytes());
        if let Some(batch) =
            found.and_then(|(contents, header)| whole_batch(&contents, header, data.relay_position))
        {
            data.records = Records::Bytes(batch);
        }
    }
    !request.topic_data.iter().flat_map(|topic| &topic.partition_data).any(is_unresolved)
}

/// Reads the batches that [`resolve`] has not found from the bucket. If they were refused, later batches of a producer without
/// idempotence would overtake them.
pub(crate) async fn reload(call: &Call, request: &mut ProduceRequest) {
    let Some((objects, entry)) = call.state.relay.objects.as_ref().zip(call.connection.forwarder()) else {
        return;
    };
    let batches = request.topic_data.iter_mut().flat_map(|topic| &mut topic.partition_data);
    for data in batches.filter(|data| is_unresolved(data)).collect::<Vec<_>>() {
        let header = data.records.as_bytes().cloned().unwrap_or_default();
        let Some(range) = batch_range(&header, data.relay_position) else { continue };
        // A client's batch is never that large.
        if range.len() > call.state.config.socket.request_max_bytes as usize {
            continue;
        }
        match objects.read_range(BrokerId(entry), data.relay_object_id, range.clone()).await {
            Ok(batch) if batch.len() == range.len() && batch.starts_with(&header) => {
                data.records = Records::Bytes(batch)
            }
            Ok(_) | Err(_) => return,
        }
    }
}

/// Whether the batch of a reference has not been found.
pub(crate) fn is_unresolved(data: &PartitionProduceData) -> bool {
    !data.relay_object_id.is_zero() && data.records.size_bytes() == HEADER_BYTES
}

/// Counts a valid batch that has arrived at its leader, and decides how it reaches the followers. `gather` adds it to an own object.
pub(crate) fn arrived<'a>(
    state: &State,
    connection: &ConnectionInfo,
    topic_id: Uuid,
    (data, validated): (&PartitionProduceData, &Validated),
    gather: Gather<'a>,
) -> Relaying<'a> {
    let counter = ZoneCounter::new(state, connection, "", Cause::Producers);
    let is_forwarded = connection.forwarder().is_some();
    let transport = if is_forwarded && !data.relay_object_id.is_zero() {
        counter.count_reference(topic_id, &validated.header);
        let holders = data.relay_holders.iter().copied().map(BrokerId);
        let object = RelayObject::settled(data.relay_object_id, holders);
        // The entry's object is of no use to the followers if the batch was compressed again.
        match data
            .records
            .as_bytes()
            .is_some_and(|sent| std::ptr::eq(&sent[HEADER_BYTES..], &*validated.payload))
        {
            true => Transport::Uploaded(Location { object, position: data.relay_position }),
            false => Transport::Gathered(gather),
        }
    } else {
        counter.count(topic_id, data.records.size_bytes());
        // A batch that its entry has sent directly may have waited for the bucket once already.
        if is_forwarded { Transport::Direct } else { Transport::Gathered(gather) }
    };
    Relaying { follows_unconfirmed: is_forwarded && data.follows_unconfirmed, transport }
}
