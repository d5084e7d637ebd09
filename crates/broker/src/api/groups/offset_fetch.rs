//! OffsetFetch: returns the committed offsets of one group (up to version 7) or several (from version 8).
//!
//! Kafka processes a connection's requests one after the other, and clients rely on that: Java's consumer commits without waiting for the
//! response, and then requests the offset to continue from. Here later requests are processed while a commit is being written, so
//! OffsetFetch waits for it; no other request does.
//!
//! A commit that was answered with an error may still be in the log, and take effect when the replicas are back. A consumer that continued
//! from the previous offset, or from the end if there was none, would skip or repeat records. So while it is stuck, requests for stable
//! offsets get UNSTABLE_OFFSET_COMMIT for each partition that it changes, upon which clients ask again. librdkafka's consumers would not if
//! they were told to look for the coordinator. Other requests get the previous offset.
//!
//! A partition whose offset a restore has yet to store gets a retriable error, whether or not stable offsets are
//! required. Requests for all offsets come from tools, and get what is stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_broker_clients::admission::response_budget::ResponseBudget;
use ottla_broker_coordination::handler_response::HandlerResponse;
use ottla_broker_records::api::request::RawRequest;
use ottla_broker_records::api::state::State;
use ottla_cluster::image::MetadataImage;
use ottla_groups::{Client, GroupShard};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;
use ottla_transport::server::ConnectionInfo;
use ottla_transport::server::Reply;

use crate::api::respond::Respond as _;

/// First version with several groups in a request.
const GROUPS_SINCE: i16 = 8;
/// First version that names topics by id.
const TOPIC_IDS_SINCE: i16 = 10;
/// First version whose clients know UNSTABLE_OFFSET_COMMIT.
const UNSTABLE_SINCE: i16 = 7;
/// First version with a group-level error.
const GROUP_ERROR_SINCE: i16 = 2;

pub(crate) fn serve(raw: RawRequest<'_>) -> Result<Reply, String> {
    raw.check_not_stale(|state| state.groups.are_isolated())?;
    let connection = raw.connection.clone();
    raw.read_group(move |state, client, request, version| {
        handle(state, &connection, client, request, version)
    })
}

/// Returns committed offsets that are on disk. If a commit of the requested offsets has arrived on the same connection but is not on disk
/// yet, the response waits for it: a client reads its own commits, even before they are acknowledged.
///
/// Consumers that are about to read require stable offsets. Their requests wait for everybody's commits, and must be retried if one hangs,
/// since the previous offset may be outdated. It is returned beside the error all the same: librdkafka continues there if its assignment
/// has changed meanwhile.
///
/// Repeated entries are answered once, since with metadata a response can be a thousand times as long as its request. (Some offsets of a
/// group, and all of them, are different entries.) A request for all offsets of a group waits for a turn, so that a large response does not
/// delay others.
pub(crate) fn handle(
    state: &Arc<State>,
    connection: &Arc<ConnectionInfo>,
    client: &Client,
    mut request: OffsetFetchRequest,
    version: i16,
) -> HandlerResponse<OffsetFetchResponse> {
    let image = state.image();
    if version < GROUPS_SINCE {
        request.groups = vec![only_group(&request)];
    }
    let mut seen = BTreeSet::new();
    request.groups.retain(|group| seen.insert((group.group_id.clone(), group.topics.is_none())));
    if version >= TOPIC_IDS_SINCE {
        name_topics(&image, &mut request.groups);
    }
    let under_way = state.groups.commits_under_way(client, &image, &request);
    let asks_for_all = request.groups.iter().any(|group| group.topics.is_none());
    let answering = state.clone();
    let answer = move |is_late: bool| {
        let require_stable = request.require_stable;
        let is_unstable = require_stable && is_late;
        OffsetLookup { state: &answering, image: &image, version, require_stable, is_unstable }
            .respond(request)
    };
    if under_way.is_none() && !asks_for_all {
        return HandlerResponse::Now(answer(false));
    }
    let (state, connection) = (state.clone(), connection.clone());
    let told = async move {
        let is_late = match under_way {
            Some(is_late) => is_late.await,
            None => false,
        };
        if !asks_for_all {
            return answer(is_late);
        }
        let client = connection.client();
        let permit =
            state.work_queues.requests.acquire_unless(&client, || connection.is_memory_short()).await;
        permit.run_blocking(move || answer(is_late)).await
    };
    // Limits how many large responses are made simultaneously.
    if asks_for_all { HandlerResponse::Held(Box::pin(told)) } else { HandlerResponse::Later(Box::pin(told)) }
}

/// The group that requests up to version 7 ask for.
fn only_group(request: &OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topics = request.topics.as_ref().map(|topics| {
        let topics = topics.iter().map(|topic| OffsetFetchRequestTopics {
            name: topic.name.clone(),
            partition_indexes: topic.partition_indexes.clone(),
            ..Default::default()
        });
        topics.collect()
    });
    OffsetFetchRequestGroup { group_id: request.group_id.clone(), topics, ..Default::default() }
}

/// Sets the names of topics that are requested by id, since groups store names. Topics with an unknown id stay without a name.
fn name_topics(image: &MetadataImage, groups: &mut [OffsetFetchRequestGroup]) {
    for topic in groups.iter_mut().flat_map(|group| group.topics.iter_mut().flatten()) {
        if let Some(found) = image.topic_by_id(&topic.topic_id) {
            topic.name = (&*found.name).into();
        }
    }
}

/// Looks up the offsets for one request.
struct OffsetLookup<'a> {
    state: &'a State,
    image: &'a MetadataImage,
    version: i16,
    require_stable: bool,
    /// Whether waiting for commits has timed out, so that the offsets that they may change are not stable.
    is_unstable: bool,
}

impl OffsetLookup<'_> {
    fn respond(&self, request: OffsetFetchRequest) -> OffsetFetchResponse {
        let mut budget = ResponseBudget::new(&self.state.config);
        let groups = request.groups.into_iter().map(|group| self.fitting(&mut budget, group));
        let mut groups: Vec<OffsetFetchResponseGroup> = groups.collect();
        if self.version >= GROUPS_SINCE {
            return OffsetFetchResponse { groups, ..Default::default() };
        }
        single(groups.remove(0), request.topics.as_deref(), self.version)
    }

    /// Looks up the offsets of a group, if they fit into the response.
    fn fitting(
        &self,
        budget: &mut ResponseBudget,
        group: OffsetFetchRequestGroup,
    ) -> OffsetFetchResponseGroup {
        let group_id = group.group_id.clone();
        let make = || match self.version >= TOPIC_IDS_SINCE {
            true => self.by_id(group),
            false => self.fetch(group),
        };
        // Older versions have one group, whose response is derived from this one.
        let fetched = budget.fit(make, |group, writer| group.write(writer, self.version.max(GROUPS_SINCE)));
        fetched.unwrap_or_else(|why| refused(group_id, why.code()))
    }

    /// Looks up offsets by topic name. The topics' ids exclude offsets of a deleted topic of the same name. A request for all offsets omits
    /// deleted topics, since tools would look them up.
    fn fetch(&self, mut group: OffsetFetchRequestGroup) -> OffsetFetchResponseGroup {
        let mut seen: BTreeMap<Str, BTreeSet<i32>> = BTreeMap::new();
        for topic in group.topics.iter_mut().flatten() {
            let seen = seen.entry(topic.name.clone()).or_default();
            topic.partition_indexes.retain(|partition| seen.insert(*partition));
        }
        let id_of = |name: &str| self.image.topic_by_name(name).map_or(Uuid::ZERO, |found| found.id);
        let look = |machine: &GroupShard| {
            // The response would omit partitions whose first offset is still being committed.
            if self.is_unstable && group.topics.is_none() && machine.is_committing(&group) {
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
            let mut fetched = machine.fetch_offsets(&group, id_of, self.require_stable);
            if self.is_unstable {
                machine.mark_unstable(&mut fetched);
            }
            if group.topics.is_some() {
                let code = match self.version >= UNSTABLE_SINCE {
                    true => ErrorCode::UnstableOffsetCommit,
                    false => ErrorCode::CoordinatorLoadInProgress,
                };
                machine.withhold_pending(self.image, &mut fetched, code);
            }
            Ok(fetched)
        };
        let shard = self.state.groups.shard_of(self.image, &group.group_id);
        let fetched = shard.and_then(|shard| {
            let fetched = shard.read(look).flatten();
            // If another broker may have accepted later commits, a consumer would read records again. A shard that is loading needs
            // no check, which would wait until the log is open.
            if !matches!(fetched, Err(ErrorCode::CoordinatorLoadInProgress)) {
                let checked = self.state.controller.check_ends(shard.partition());
                checked.map_err(|_| ErrorCode::CoordinatorLoadInProgress)?;
            }
            fetched
        });
        let mut fetched = fetched.unwrap_or_else(|code| refused(group.group_id, retriable(code)));
        if group.topics.is_none() {
            fetched.topics.retain(|topic| self.image.topic_by_name(&topic.name).is_some());
        }
        fetched
    }

    /// Looks up offsets by topic id. Unknown ids are answered here.
    fn by_id(&self, mut group: OffsetFetchRequestGroup) -> OffsetFetchResponseGroup {
        let mut unknown = Vec::new();
        if let Some(topics) = &mut group.topics {
            topics.retain(|topic| {
                let is_known = !topic.name.is_empty();
                if !is_known {
                    unknown.push(without_topic(topic));
                }
                is_known
            });
        }
        let mut fetched = self.fetch(group);
        for topic in &mut fetched.topics {
            if let Some(found) = self.image.topic_by_name(&topic.name) {
                topic.topic_id = found.id;
            }
        }
        if fetched.error_code == 0 {
            fetched.topics.extend(unknown);
        }
        fetched
    }
}

/// Replaces COORDINATOR_NOT_AVAILABLE. Java's consumers up to 3.8 do not know it here and fail, and librdkafka's do not retry after it, nor
/// after NOT_COORDINATOR. All of them retry if the group is being loaded.
fn retriable(code: ErrorCode) -> ErrorCode {
    if code == ErrorCode::CoordinatorNotAvailable { ErrorCode::CoordinatorLoadInProgress } else { code }
}

fn refused(group_id: Str, code: ErrorCode) -> OffsetFetchResponseGroup {
    OffsetFetchResponseGroup { group_id, error_code: code.code(), ..Default::default() }
}

fn without_topic(topic: &OffsetFetchRequestTopics) -> OffsetFetchResponseTopics {
    let partitions = topic.partition_indexes.iter().map(|&partition_index| OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::default()),
        error_code: ErrorCode::UnknownTopicId.code(),
        ..Default::default()
    });
    OffsetFetchResponseTopics {
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
        ..Default::default()
    }
}

/// The response about one group in the format of versions up to 7.
fn single(
    fetched: OffsetFetchResponseGroup,
    asked: Option<&[OffsetFetchRequestTopic]>,
    version: i16,
) -> OffsetFetchResponse {
    // Some clients retry this error only if the group has it, and others only if a partition has it.
    let loading = ErrorCode::CoordinatorLoadInProgress.code();
    let is_waiting = fetched.topics.iter().flat_map(|it| &it.partitions).any(|it| it.error_code == loading);
    let error_code = if is_waiting { loading } else { fetched.error_code };
    let topics = if fetched.error_code == 0 {
        fetched.topics.into_iter().map(old_topic).collect()
    } else if version < GROUP_ERROR_SINCE {
        asked.into_iter().flatten().map(|topic| failed(topic, fetched.error_code)).collect()
    } else {
        Vec::new()
    };
    OffsetFetchResponse { topics, error_code, ..Default::default() }
}

fn old_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.into_iter().map(|partition| OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
        ..Default::default()
    });
    OffsetFetchResponseTopic { name: topic.name, partitions: partitions.collect(), ..Default::default() }
}

fn failed(topic: &OffsetFetchRequestTopic, error_code: i16) -> OffsetFetchResponseTopic {
    let partitions = topic.partition_indexes.iter().map(|&partition_index| OffsetFetchResponsePartition {
        partition_index,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::default()),
        error_code,
        ..Default::default()
    });
    OffsetFetchResponseTopic {
        name: topic.name.clone(),
        partitions: partitions.collect(),
        ..Default::default()
    }
}
