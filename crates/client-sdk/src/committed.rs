//! Commits and fetches the offsets of consumer groups.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::commit_copied_offsets::{
    CommitCopiedOffsetsRequest, CommitCopiedOffsetsResponse, CopiedOffset, CopiedOffsetsTopic,
};
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponse,
};
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse,
};
use ottla_protocol::wire::{Message, Str};

use crate::client::Client;
use crate::coordinator;
use crate::error::{Error, check, code_of};
use crate::offsets::TopicPartition;
use crate::retry::Retries;

/// These versions identify topics by name.
const OFFSET_COMMIT_VERSIONS: (i16, i16) = (2, 9);
/// One group per request; later versions can ask for several.
const OFFSET_FETCH_VERSIONS: (i16, i16) = (1, 7);
/// Keeps the offsets for as long as the broker is configured to.
const KEEP_FOREVER: i64 = -1;

/// The position of a group in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetAndEpoch {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the record before it; -1 if unknown.
    pub leader_epoch: i32,
}

impl OffsetAndEpoch {
    /// An offset with an unknown leader epoch.
    pub fn at(offset: i64) -> OffsetAndEpoch {
        OffsetAndEpoch { offset, leader_epoch: -1 }
    }
}

/// An offset that a group has committed, with its metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommittedOffset {
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader epoch of the record before it; -1 if unknown.
    pub leader_epoch: i32,
    /// Text that the client stores with the offset; usually empty.
    pub metadata: String,
}

impl CommittedOffset {
    /// An offset with the client's own text.
    #[must_use]
    pub fn new(offset: i64, metadata: impl Into<String>) -> CommittedOffset {
        CommittedOffset { offset, leader_epoch: -1, metadata: metadata.into() }
    }

    pub(crate) fn offset_and_epoch(&self) -> OffsetAndEpoch {
        OffsetAndEpoch { offset: self.offset, leader_epoch: self.leader_epoch }
    }
}

/// The sender of a commit: a group member in its generation, or an administrator.
#[derive(Clone, Debug)]
pub(crate) struct Committer {
    pub group: Str,
    pub generation: i32,
    pub member: Str,
    pub instance: Option<Str>,
    /// How often the member has given up partitions.
    pub revocations: u64,
}

impl Committer {
    /// An administrator. Groups accept such commits only while they have no members.
    pub fn without_membership(group: &str) -> Committer {
        Committer {
            group: Str::from(group),
            generation: -1,
            member: Str::default(),
            instance: None,
            revocations: 0,
        }
    }
}

/// Commits offsets without metadata.
///
/// # Errors
/// The same as for `commit_with_metadata`.
pub(crate) async fn commit(
    client: &Client,
    committer: &Committer,
    positions: &[(TopicPartition, OffsetAndEpoch)],
) -> Result<(), Error> {
    commit_with_metadata(client, committer, &without_metadata(positions)).await
}

pub(crate) fn without_metadata(
    positions: &[(TopicPartition, OffsetAndEpoch)],
) -> Vec<(TopicPartition, CommittedOffset)> {
    let offsets = positions.iter().map(|(place, OffsetAndEpoch { offset, leader_epoch })| {
        let bare = CommittedOffset { offset: *offset, leader_epoch: *leader_epoch, metadata: String::new() };
        (place.clone(), bare)
    });
    offsets.collect()
}

/// Commits offsets. Sends nothing when there are none.
///
/// # Errors
/// [`Error::Group`] with `UnknownMemberId`, `IllegalGeneration` or `RebalanceInProgress` when the partitions have been
/// reassigned; [`Error::Partition`]. When a partition no longer exists, the offsets of the others are still committed.
pub(crate) fn commit_with_metadata<'a>(
    client: &'a Client,
    committer: &'a Committer,
    offsets: &'a [(TopicPartition, CommittedOffset)],
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        if offsets.is_empty() {
            return Ok(());
        }
        let mut request = OffsetCommitRequest {
            group_id: committer.group.clone(),
            generation_id_or_member_epoch: committer.generation,
            member_id: committer.member.clone(),
            group_instance_id: committer.instance.clone(),
            retention_time_ms: KEEP_FOREVER,
            ..OffsetCommitRequest::default()
        };
        for (place, committed) in offsets {
            let partition = OffsetCommitRequestPartition {
                partition_index: place.partition,
                committed_offset: committed.offset,
                committed_leader_epoch: committed.leader_epoch,
                committed_metadata: Some(Str::from(&committed.metadata)),
                ..OffsetCommitRequestPartition::default()
            };
            match request.topics.iter_mut().find(|topic| topic.name == place.topic) {
                Some(topic) => topic.partitions.push(partition),
                None => request.topics.push(OffsetCommitRequestTopic {
                    name: place.topic.clone(),
                    partitions: vec![partition],
                    ..OffsetCommitRequestTopic::default()
                }),
            }
        }
        let results = |response: &OffsetCommitResponse| {
            let topics = response.topics.iter();
            topics
                .flat_map(|topic| {
                    topic.partitions.iter().map(|it| (topic.name.clone(), it.partition_index, it.error_code))
                })
                .collect()
        };
        send(client, &committer.group, &request, OFFSET_COMMIT_VERSIONS, results).await
    })
}

/// Stores offsets from another cluster, for topics that are closed for a copy.
pub(crate) fn commit_copied<'a>(
    client: &'a Client,
    group: &'a str,
    offsets: &'a [(TopicPartition, CommittedOffset)],
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let topics = offsets.chunk_by(|(one, _), (other, _)| one.topic == other.topic).map(|offsets| {
            let partitions = offsets.iter().map(|(place, committed)| CopiedOffset {
                partition_index: place.partition,
                committed_offset: committed.offset,
                committed_metadata: Str::from(&committed.metadata),
                ..Default::default()
            });
            CopiedOffsetsTopic {
                name: offsets[0].0.topic.clone(),
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        let request = CommitCopiedOffsetsRequest {
            group_id: group.into(),
            topics: topics.collect(),
            ..Default::default()
        };
        let results = |response: &CommitCopiedOffsetsResponse| {
            let topics = response.topics.iter();
            topics
                .flat_map(|topic| {
                    topic.partitions.iter().map(|it| (topic.name.clone(), it.partition_index, it.error_code))
                })
                .collect()
        };
        send(client, group, &request, (0, 0), results).await
    })
}

/// Sends a commit. `results` are topic, partition and error code.
async fn send<Q: Message + Sync, R: Message + Send>(
    client: &Client,
    group: &str,
    request: &Q,
    versions: (i16, i16),
    results: impl Fn(&R) -> Vec<(Str, i32, i16)> + Sync,
) -> Result<(), Error> {
    const GONE: ErrorCode = ErrorCode::UnknownTopicOrPartition;
    let judge = |response: &R| {
        let mut results = results(response).into_iter().filter(|(.., code)| *code != GONE.code());
        results.try_for_each(|(topic, partition, code)| {
            check(code, |code| refusal(group, &topic, partition, code))
        })
    };
    let response = coordinator::ask(client, group, request, versions, judge).await?;
    // Not retried: the topic has been deleted, and a member that waits here would delay the rebalance of its whole group.
    match results(&response).iter().find(|(.., code)| *code == GONE.code()) {
        Some((topic, partition, _)) => Err(Error::partition(topic, *partition, GONE)),
        None => Ok(()),
    }
}

/// Repeats a commit while its coordinator does not know a topic: it may learn of a new one a little later than the
/// leaders of its partitions.
pub(crate) async fn until_topics_are_known<F: Future<Output = Result<(), Error>>>(
    client: &Client,
    commit: impl Fn() -> F,
) -> Result<(), Error> {
    let mut retries = Retries::new("committing offsets", client.unknown_topic_max());
    loop {
        match commit().await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                retries.pause(error.clone()).await.map_err(|_late| error)?;
            }
            committed => return committed,
        }
    }
}

/// The error for a code that a commit got for a partition. Some codes concern the whole group.
pub(crate) fn refusal(group: &str, topic: &str, partition: i32, code: ErrorCode) -> Error {
    match Error::group(group, code) {
        error if is_of_group(&error) => error,
        _ => Error::partition(topic, partition, code),
    }
}

fn is_of_group(error: &Error) -> bool {
    use crate::ErrorCode as Code;
    let code = error.code();
    coordinator::is_coordinator_error(error)
        || matches!(
            code,
            Some(
                Code::UnknownMemberId
                    | Code::IllegalGeneration
                    | Code::RebalanceInProgress
                    | Code::StaleMemberEpoch
                    | Code::FencedMemberEpoch
                    | Code::FencedInstanceId
                    | Code::GroupAuthorizationFailed
                    | Code::InvalidGroupId
            )
        )
}

/// All offsets that the group has committed. A reader that continues from them must set `require_stable`, which waits
/// for commits that are in progress.
///
/// # Errors
/// [`Error::Group`], [`Error::Partition`].
pub(crate) async fn fetch(
    client: &Client,
    group: &str,
    require_stable: bool,
) -> Result<BTreeMap<TopicPartition, CommittedOffset>, Error> {
    let FetchedOffsets { committed, refused } = fetch_each(client, group, None, require_stable).await?;
    refused.into_values().next().map_or(Ok(committed), Err)
}

/// The committed offsets of a group. Partitions without one are left out.
#[derive(Default)]
pub(crate) struct FetchedOffsets {
    pub committed: BTreeMap<TopicPartition, CommittedOffset>,
    /// Partitions whose offset the cluster refused to return, each with an error that a retry cannot fix.
    pub refused: BTreeMap<TopicPartition, Error>,
}

/// Like `fetch`, but only for `places` if given, and with the refused partitions listed separately.
///
/// # Errors
/// [`Error::Group`]; `TimedOut`.
pub(crate) fn fetch_each<'a>(
    client: &'a Client,
    group: &'a str,
    places: Option<&'a [TopicPartition]>,
    require_stable: bool,
) -> BoxFuture<'a, Result<FetchedOffsets, Error>> {
    Box::pin(async move {
        let request = OffsetFetchRequest {
            group_id: Str::from(group),
            topics: places.map(by_topic),
            require_stable,
            ..OffsetFetchRequest::default()
        };
        let judge = |response: &OffsetFetchResponse| {
            check(response.error_code, |code| Error::group(group, code))?;
            for topic in &response.topics {
                for partition in &topic.partitions {
                    let code = code_of(partition.error_code);
                    // A deleted topic would not come back during retries.
                    if code.is_retriable() && code != ErrorCode::UnknownTopicOrPartition {
                        return Err(Error::partition(&topic.name, partition.partition_index, code));
                    }
                }
            }
            Ok(())
        };
        let response = coordinator::ask(client, group, &request, OFFSET_FETCH_VERSIONS, judge).await?;
        let mut fetched = FetchedOffsets::default();
        for topic in &response.topics {
            for partition in &topic.partitions {
                let place =
                    TopicPartition { topic: topic.name.detached(), partition: partition.partition_index };
                let told =
                    check(partition.error_code, |code| Error::partition(&topic.name, place.partition, code));
                if let Err(error) = told {
                    fetched.refused.insert(place, error);
                } else if partition.committed_offset >= 0 {
                    let offset = CommittedOffset {
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata: partition.metadata.as_ref().map(ToString::to_string).unwrap_or_default(),
                    };
                    fetched.committed.insert(place, offset);
                }
            }
        }
        Ok(fetched)
    })
}

fn by_topic(places: &[TopicPartition]) -> Vec<OffsetFetchRequestTopic> {
    let mut topics: Vec<OffsetFetchRequestTopic> = Vec::new();
    for place in places {
        match topics.iter_mut().find(|topic| topic.name == place.topic) {
            Some(topic) => topic.partition_indexes.push(place.partition),
            None => topics.push(OffsetFetchRequestTopic {
                name: place.topic.clone(),
                partition_indexes: vec![place.partition],
                ..OffsetFetchRequestTopic::default()
            }),
        }
    }
    topics
}
