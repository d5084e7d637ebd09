//! Committed offsets of a group: the visible ones, those being written, and those that a transaction may still change.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::transactions::Producer;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics, OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use ottla_protocol::ids::{ProducerId, Uuid};
use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, State};
use super::cleanup::is_deleted;
use super::context::Context;
use super::copied::{closed_copy, unmarked};
use super::group::{Core, Group};
use super::kind::{Kind, match_kind};
use super::limits::{ID_BYTES_MAX, OFFSET_BYTES, TOPIC_BYTES};
use super::modern::check_commit;
use super::pending_stores::{Commit, Write};
use super::record::offset_record;
use super::{Client, DeletedTopics, Reply, RequestId, StateRecord, StoreError};

/// Topic and partition.
pub(super) type OffsetKey = (Str, i32);

/// The committed offset of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommittedOffset {
    pub offset: i64,
    /// -1 when the client did not send it.
    pub leader_epoch: i32,
    /// Whether it is from another cluster, and gives way to an offset that a client commits here.
    pub is_copied: bool,
    pub metadata: Str,
    pub commit_timestamp_ms: i64,
    /// Set only by old clients, which chose their own retention.
    pub expire_timestamp_ms: Option<i64>,
    /// All zeros when unknown, as in records of old brokers.
    pub topic_id: Uuid,
    /// Position among all records of the shard: an older transaction does not overwrite it.
    pub order: u64,
}

impl CommittedOffset {
    fn held_bytes(&self) -> usize {
        OFFSET_BYTES + self.metadata.len()
    }

    /// Whether it belongs to that topic, and not to an earlier one of the same name. Zeros match any topic.
    pub fn is_of(&self, topic_id: Uuid) -> bool {
        topic_id.is_zero() || self.topic_id.is_zero() || self.topic_id == topic_id
    }
}

/// Offsets by topic, and by `K` within it.
#[derive(Debug, Default)]
struct OffsetTable<K> {
    /// The offsets are boxed, because half of each node stays empty when keys are inserted in order.
    topics: BTreeMap<Str, BTreeMap<K, Box<CommittedOffset>>>,
    count: usize,
    held_bytes: usize,
}

impl<K: Ord + Copy> OffsetTable<K> {
    fn get(&self, topic: &str, key: K) -> Option<&CommittedOffset> {
        self.topics.get(topic)?.get(&key).map(Box::as_ref)
    }

    fn iter(&self) -> impl Iterator<Item = (&Str, K, &CommittedOffset)> {
        self.topics
            .iter()
            .flat_map(|(topic, all)| all.iter().map(move |(key, offset)| (topic, *key, &**offset)))
    }

    fn insert(&mut self, topic: Str, key: K, offset: CommittedOffset) {
        self.held_bytes += offset.held_bytes();
        let of_topic = self.topics.entry(topic).or_default();
        if of_topic.is_empty() {
            self.held_bytes += TOPIC_BYTES;
        }
        if let Some(old) = of_topic.get_mut(&key) {
            self.held_bytes -= old.held_bytes();
            **old = offset;
        } else {
            of_topic.insert(key, Box::new(offset));
            self.count += 1;
        }
    }

    fn remove(&mut self, topic: &str, key: K) -> Option<CommittedOffset> {
        let of_topic = self.topics.get_mut(topic)?;
        let old = of_topic.remove(&key)?;
        self.held_bytes -= old.held_bytes();
        self.count -= 1;
        if of_topic.is_empty() {
            self.held_bytes -= TOPIC_BYTES;
            self.topics.remove(topic);
        }
        if self.count == 0 {
            // An empty map keeps its last node.
            self.topics = BTreeMap::new();
        }
        Some(*old)
    }
}

/// All offsets of a group.
#[derive(Debug, Default)]
pub(super) struct Offsets {
    /// By partition.
    committed: OffsetTable<i32>,
    /// Those of open transactions, by partition and producer. They count at least as much as they will when they are committed.
    pending: OffsetTable<(i32, ProducerId)>,
    writing: BTreeMap<OffsetKey, Writing>,
}

/// The commits of a partition that are being written.
#[derive(Debug, Default)]
struct Writing {
    count: usize,
    /// How many of them are copied positions.
    copied_count: usize,
    /// That of the last one.
    topic_id: Uuid,
}

impl Offsets {
    /// How many are committed.
    pub fn len(&self) -> usize {
        self.committed.count
    }

    /// How many are committed in a topic.
    pub fn count_in(&self, topic: &str) -> usize {
        self.committed.topics.get(topic).map_or(0, BTreeMap::len)
    }

    pub fn held_bytes(&self) -> usize {
        self.committed.held_bytes + self.pending.held_bytes
    }

    /// Whether nothing is committed or being committed.
    pub fn is_empty(&self) -> bool {
        self.len() == 0 && self.writing.is_empty() && !self.has_pending()
    }

    pub fn has_pending(&self) -> bool {
        self.pending.count > 0
    }

    pub fn is_pending(&self, (topic, partition): &OffsetKey) -> bool {
        self.producers_of(topic, *partition).next().is_some()
    }

    /// The producers that have a pending offset of the partition.
    fn producers_of(&self, topic: &str, partition: i32) -> impl Iterator<Item = ProducerId> {
        let any = (partition, ProducerId(i64::MIN))..=(partition, ProducerId(i64::MAX));
        let pending = self.pending.topics.get(topic).map(|of_topic| of_topic.range(any));
        pending.into_iter().flatten().map(|((_, producer), _)| *producer)
    }

    pub fn get(&self, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.committed.get(topic, partition)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Str, i32, &CommittedOffset)> {
        self.committed.iter()
    }

    pub fn iter_pending(&self) -> impl Iterator<Item = (&Str, i32, &CommittedOffset)> {
        self.pending.iter().map(|(topic, (partition, _), offset)| (topic, partition, offset))
    }

    pub fn insert(&mut self, (topic, partition): OffsetKey, offset: CommittedOffset) {
        self.committed.insert(topic, partition, offset);
    }

    pub fn insert_pending(
        &mut self,
        (topic, partition): OffsetKey,
        producer: ProducerId,
        offset: CommittedOffset,
    ) {
        self.pending.insert(topic, (partition, producer), offset);
    }

    /// The producer's transaction has ended. Of committed records the last in the log counts, whichever was committed first: compaction
    /// keeps no other. Returns the offset that has to be inserted.
    pub fn end_pending(
        &mut self,
        key: &OffsetKey,
        producer: ProducerId,
        is_commit: bool,
    ) -> Option<CommittedOffset> {
        let offset = self.pending.remove(&key.0, (key.1, producer))?;
        let is_last = self.get(&key.0, key.1).is_none_or(|committed| committed.order < offset.order);
        (is_commit && is_last).then_some(offset)
    }

    /// A tombstone is in the log. It also removes pending offsets, since it is later than their records.
    pub fn remove(&mut self, (topic, partition): &OffsetKey) {
        self.committed.remove(topic, *partition);
        for producer in self.producers_of(topic, *partition).collect::<Vec<_>>() {
            self.pending.remove(topic, (*partition, producer));
        }
    }

    /// Whether a tombstone is needed. A commit that is being written precedes the tombstone in the log.
    pub fn has_or_writes(&self, key: &OffsetKey) -> bool {
        self.get(&key.0, key.1).is_some() || self.is_pending(key) || self.is_writing(key)
    }

    pub fn is_writing(&self, key: &OffsetKey) -> bool {
        self.writing.contains_key(key)
    }

    /// [`Self::is_writing`] for any of the requested partitions.
    pub fn is_writing_some(&self, asked: &OffsetFetchRequestGroup) -> bool {
        if self.writing.is_empty() {
            return false;
        }
        let is_writing = |topic: &OffsetFetchRequestTopics| {
            topic.partition_indexes.iter().any(|partition| self.is_writing(&(topic.name.clone(), *partition)))
        };
        asked.topics.as_ref().is_none_or(|topics| topics.iter().any(is_writing))
    }

    /// Every partition with an offset that is committed, pending or being written.
    pub fn keys(&self) -> Vec<OffsetKey> {
        let stored =
            self.iter().chain(self.iter_pending()).map(|(topic, partition, _)| (topic.clone(), partition));
        let mut keys: Vec<OffsetKey> = stored.chain(self.writing.keys().cloned()).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// The partitions whose last offset in the log belongs to a deleted topic.
    pub fn of_deleted(&self, deleted: &DeletedTopics) -> Vec<OffsetKey> {
        let mut stored = Vec::new();
        for (topic, partitions) in &self.committed.topics {
            if is_deleted(deleted, topic, Uuid::ZERO) {
                stored.extend(partitions.iter().map(|(partition, offset)| (topic, *partition, &**offset)));
            }
        }
        stored.extend(self.iter_pending());
        stored.sort_unstable_by_key(|(_, _, offset)| offset.order);
        let mut topic_ids = BTreeMap::new();
        topic_ids.extend(stored.into_iter().map(|(topic, p, offset)| ((topic.clone(), p), offset.topic_id)));
        topic_ids.extend(self.writing.iter().map(|(key, writing)| (key.clone(), writing.topic_id)));
        topic_ids.retain(|(topic, _), topic_id| is_deleted(deleted, topic, *topic_id));
        topic_ids.into_keys().collect()
    }

    /// Whether a client has committed an offset of the partition, or is committing one. A copied position would be later in the log than
    /// such a commit, and so replace it.
    fn has_own(&self, key: &OffsetKey, topic_id: Uuid) -> bool {
        let (topic, partition) = (&key.0, key.1);
        let pending =
            self.producers_of(topic, partition).filter_map(|id| self.pending.get(topic, (partition, id)));
        let mut stored = self.get(topic, partition).into_iter().chain(pending);
        stored.any(|offset| !offset.is_copied && offset.is_of(topic_id))
            || self.writing.get(key).is_some_and(|writing| writing.count > writing.copied_count)
    }

    fn begin_writing(&mut self, key: &OffsetKey, offset: &CommittedOffset) {
        let writing = self.writing.entry(key.clone()).or_default();
        writing.count += 1;
        writing.copied_count += usize::from(offset.is_copied);
        writing.topic_id = offset.topic_id;
    }

    fn end_writing(&mut self, key: &OffsetKey, offset: &CommittedOffset) {
        let Some(writing) = self.writing.get_mut(key) else { return };
        writing.count -= 1;
        writing.copied_count -= usize::from(offset.is_copied);
        if writing.count == 0 {
            self.writing.remove(key);
        }
        if self.writing.is_empty() {
            // An empty map keeps its last node.
            self.writing = BTreeMap::new();
        }
    }
}

/// OffsetCommit, or with a `producer` TxnOffsetCommit.
#[derive(Clone, Copy)]
pub(super) struct CommitRequest<'a> {
    pub request_id: RequestId,
    pub client: &'a Client,
    pub request: &'a OffsetCommitRequest,
    pub version: i16,
    pub producer: Option<Producer>,
    /// Whether its offsets are copied positions.
    pub is_copy: bool,
}

/// By how many bytes a commit makes a group with these `offsets` grow. The first pending offset of a partition counts as the replacement
/// of the committed one that it will be, so that applications that run can go on when memory is full.
pub(super) fn growth(offsets: Option<&Offsets>, commit: &CommitRequest<'_>) -> usize {
    let replaced = |topic: &Str, partition: i32| {
        let offsets = offsets?;
        match commit.producer {
            Some(producer) if offsets.is_pending(&(topic.clone(), partition)) => {
                offsets.pending.get(topic, (partition, producer.id))
            }
            Some(_) | None => offsets.get(topic, partition),
        }
    };
    let of_topic = |topic: &OffsetCommitRequestTopic| {
        let is_held = offsets.is_some_and(|offsets| offsets.committed.topics.contains_key(&topic.name));
        let partitions = topic.partitions.iter().map(|partition| {
            let metadata = partition.committed_metadata.as_ref().map_or(0, Str::len);
            let before = replaced(&topic.name, partition.partition_index);
            (OFFSET_BYTES + metadata).saturating_sub(before.map_or(0, CommittedOffset::held_bytes))
        });
        partitions.sum::<usize>() + if is_held { 0 } else { TOPIC_BYTES }
    };
    commit.request.topics.iter().map(of_topic).sum()
}

/// Approximate size of the records of a commit, each of which contains the names of the group and the topic.
pub(super) fn record_bytes(request: &OffsetCommitRequest) -> usize {
    let of_topic = |topic: &OffsetCommitRequestTopic| {
        let each = OFFSET_BYTES + request.group_id.len() + topic.name.len();
        let metadata = topic.partitions.iter().filter_map(|partition| partition.committed_metadata.as_ref());
        topic.partitions.len() * each + metadata.map(Str::len).sum::<usize>()
    };
    request.topics.iter().map(of_topic).sum()
}

/// A response with the same code for each partition of a commit.
pub(super) fn commit_refused(request: &OffsetCommitRequest, code: ErrorCode) -> OffsetCommitResponse {
    let topics = request.topics.iter().map(|topic| OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code.code(),
                ..OffsetCommitResponsePartition::default()
            })
            .collect(),
        ..OffsetCommitResponseTopic::default()
    });
    OffsetCommitResponse { topics: topics.collect(), ..OffsetCommitResponse::default() }
}

impl Group {
    pub(super) fn commit(&mut self, cx: &mut Context<'_>, commit: &CommitRequest<'_>) {
        let CommitRequest { request_id, client, request, producer, is_copy, .. } = *commit;
        let checked = match_kind!(&self.kind,
            classic => classic.check_commit(request, producer.is_some()),
            modern => check_commit(modern, cx.image, commit),
        );
        // The group's members do not keep copied positions out.
        if let Err(code) = checked
            && !(is_copy && code == ErrorCode::UnknownMemberId)
        {
            return cx.reply(request_id, Reply::Commit(commit_refused(request, code)));
        }
        // A producer is no sign that the consumer lives.
        if producer.is_none()
            && let Kind::Classic(classic) = &mut self.kind
            && matches!(classic.state, State::Stable | State::PreparingRebalance)
        {
            classic.touch_session(cx, &request.member_id);
        }
        let mut response = commit_refused(request, ErrorCode::None);
        let mut offsets = Vec::new();
        for (topic, answers) in request.topics.iter().zip(&mut response.topics) {
            let name = topic.name.detached();
            for (partition, answer) in topic.partitions.iter().zip(&mut answers.partitions) {
                let key = (name.clone(), partition.partition_index);
                match is_copy.then(|| closed_copy(cx.image, &name, topic.topic_id)) {
                    Some(Err(code)) => {
                        answer.error_code = code.code();
                        continue;
                    }
                    Some(Ok(copy))
                        if !copy.is_failback && self.core.offsets.has_own(&key, topic.topic_id) =>
                    {
                        continue;
                    }
                    Some(Ok(_)) | None => {}
                }
                let metadata = partition.committed_metadata.clone().unwrap_or_default();
                if is_too_large(&metadata, cx.config.offset_metadata_bytes_max) {
                    answer.error_code = ErrorCode::OffsetMetadataTooLarge.code();
                    continue;
                }
                let offset = CommittedOffset {
                    offset: partition.committed_offset,
                    leader_epoch: unmarked(partition.committed_leader_epoch),
                    is_copied: is_copy,
                    metadata: metadata.detached(),
                    commit_timestamp_ms: cx.now.wall_ms,
                    expire_timestamp_ms: (request.retention_time_ms >= 0)
                        .then(|| cx.now.wall_ms.saturating_add(request.retention_time_ms)),
                    topic_id: topic.topic_id,
                    order: 0,
                };
                offsets.push((key, offset));
            }
        }
        if offsets.is_empty() {
            return cx.reply(request_id, Reply::Commit(response));
        }
        let mut records: Vec<StateRecord> = Vec::with_capacity(offsets.len());
        for (key, offset) in &offsets {
            records.push(offset_record(&self.core.id, key, offset));
            self.core.offsets.begin_writing(key, offset);
        }
        let transaction = producer.map(|producer| {
            let (host, principal) = (client.host.detached(), client.principal.detached());
            (producer, Client { host, principal, ..Client::default() })
        });
        self.core.store(cx, records, Write::Commit(Commit { request_id, response, offsets, transaction }));
    }
}

impl ClassicGroup {
    /// Members commit in their generation; other clients may commit only while the group has no members. Producers that name no member,
    /// as those before KIP-447 cannot, always may. Nor need producers wait for the assignment: its owners wait for pending offsets.
    fn check_commit(&self, request: &OffsetCommitRequest, is_transactional: bool) -> Result<(), ErrorCode> {
        let generation = request.generation_id_or_member_epoch;
        if self.state == State::Dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        if generation < 0 && self.state == State::Empty {
            return Ok(());
        }
        if generation >= 0 || !request.member_id.is_empty() || request.group_instance_id.is_some() {
            self.validate_member(&request.member_id, request.group_instance_id.as_ref())?;
            if generation != self.generation {
                return Err(ErrorCode::IllegalGeneration);
            }
        } else if self.state != State::Empty && !is_transactional {
            return Err(ErrorCode::UnknownMemberId);
        }
        if self.state == State::CompletingRebalance && !is_transactional {
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }
}

impl Core {
    /// The offsets are in the log, or could not be stored. They become visible or pending, and the commit is answered. `order` counts the
    /// shard's records.
    pub(super) fn offsets_stored(
        &mut self,
        cx: &mut Context<'_>,
        commit: Commit,
        outcome: Result<(), StoreError>,
        order: u64,
    ) {
        let Commit { request_id, mut response, offsets, transaction } = commit;
        let producer = transaction.as_ref().map(|(producer, _)| producer.id);
        for (key, mut offset) in offsets {
            self.offsets.end_writing(&key, &offset);
            if outcome.is_ok() {
                offset.order = order;
                if producer.is_none() {
                    cx.note_move(&self.offsets, &key, Some(offset.offset));
                }
                self.apply_offset(cx.transactions, producer, key, offset);
            }
        }
        if let (Some((producer, client)), Ok(())) = (transaction, outcome) {
            cx.transactions.set_committer(producer.id, client);
        }
        if let Err(error) = outcome {
            let answers = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            for answer in answers.filter(|answer| answer.error_code == ErrorCode::None.code()) {
                answer.error_code = error.code().code();
            }
        }
        cx.reply(request_id, Reply::Commit(response));
    }

    pub(super) fn fetch_offsets(
        &self,
        asked: &OffsetFetchRequestGroup,
        id_of: impl Fn(&str) -> Uuid,
        require_stable: bool,
    ) -> Vec<OffsetFetchResponseTopics> {
        if let Some(topics) = &asked.topics {
            return topics
                .iter()
                .map(|topic| {
                    let (id, partitions) = (id_of(&topic.name), topic.partition_indexes.iter());
                    OffsetFetchResponseTopics {
                        name: topic.name.clone(),
                        topic_id: topic.topic_id,
                        partitions: partitions
                            .map(|p| self.fetched((&topic.name, id), *p, require_stable))
                            .collect(),
                        ..OffsetFetchResponseTopics::default()
                    }
                })
                .collect();
        }
        // A client that wants stable offsets must not take a partition whose first offset is pending for one without any.
        let pending = self.offsets.iter_pending().filter(|_| require_stable);
        let mut known: BTreeMap<&Str, (Uuid, BTreeSet<i32>)> = BTreeMap::new();
        for (name, partition, offset) in self.offsets.iter().chain(pending) {
            let (id, partitions) = known.entry(name).or_insert_with(|| (id_of(name), BTreeSet::new()));
            if offset.is_of(*id) {
                partitions.insert(partition);
            }
        }
        let topics = known.into_iter().map(|(name, (id, partitions))| OffsetFetchResponseTopics {
            name: name.clone(),
            partitions: partitions.into_iter().map(|p| self.fetched((name, id), p, require_stable)).collect(),
            ..OffsetFetchResponseTopics::default()
        });
        topics.filter(|topic| !topic.partitions.is_empty()).collect()
    }

    fn fetched(
        &self,
        (topic, topic_id): (&Str, Uuid),
        partition: i32,
        require_stable: bool,
    ) -> OffsetFetchResponsePartitions {
        if require_stable && self.offsets.is_pending(&(topic.clone(), partition)) {
            return nothing_committed(partition, ErrorCode::UnstableOffsetCommit);
        }
        match self.offsets.get(topic, partition).filter(|offset| offset.is_of(topic_id)) {
            None => nothing_committed(partition, ErrorCode::None),
            Some(offset) => OffsetFetchResponsePartitions {
                partition_index: partition,
                committed_offset: offset.offset,
                committed_leader_epoch: offset.leader_epoch,
                metadata: Some(offset.metadata.clone()),
                ..OffsetFetchResponsePartitions::default()
            },
        }
    }
}

/// Kafka counts characters as Java does. Metadata that is too long for a string in a record is refused in any case.
fn is_too_large(metadata: &Str, max: usize) -> bool {
    metadata.len() > ID_BYTES_MAX || (metadata.len() > max && metadata.as_str().encode_utf16().count() > max)
}

fn nothing_committed(partition: i32, code: ErrorCode) -> OffsetFetchResponsePartitions {
    OffsetFetchResponsePartitions {
        partition_index: partition,
        committed_offset: -1,
        committed_leader_epoch: -1,
        metadata: Some(Str::default()),
        error_code: code.code(),
        ..OffsetFetchResponsePartitions::default()
    }
}

/// The response for a group that does not exist: nothing is committed.
pub(super) fn nothing_fetched(asked: &OffsetFetchRequestGroup) -> OffsetFetchResponseGroup {
    let topics = asked.topics.iter().flatten().map(|topic| OffsetFetchResponseTopics {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partition_indexes.iter().map(|p| nothing_committed(*p, ErrorCode::None)).collect(),
        ..OffsetFetchResponseTopics::default()
    });
    OffsetFetchResponseGroup {
        group_id: asked.group_id.clone(),
        topics: topics.collect(),
        ..OffsetFetchResponseGroup::default()
    }
}
