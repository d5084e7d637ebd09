//! Scripts for group shards. `#n` is the n-th request. Writes are committed immediately unless the script says `hold`.

mod cleanup;
mod consumer_groups;
mod consumer_limits;
mod conversion;
mod copied;
mod disturbance;
mod expiry;
mod explain;
mod idle;
mod joining;
mod leaving;
mod loading;
mod log;
mod memory;
mod notation;
mod offsets;
mod random;
mod random_conversion;
pub(super) mod random_modern;
mod random_offsets;
mod rebalancing;
mod shard;
mod show;
mod sizes;
mod static_members;
mod storing;
pub(super) mod topics;
mod transactions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use ottla_cluster::transactions::{Marker, Producer, TransactionVersion};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::heartbeat::HeartbeatRequest;
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, MemberIdentity};
use ottla_protocol::generated::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ottla_protocol::generated::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ottla_protocol::generated::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use ottla_protocol::generated::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment};
use ottla_protocol::ids::{ProducerId, Uuid};
use ottla_protocol::wire::Str;
use ottla_test_support::script::{Words, compare};

use super::*;
use log::Entry;
use notation::{assignment, partition_name, subscription, subscription_owning};
use show::Show;

/// The wall clock when the monotonic one is 0.
const WALL_MS: i64 = 1_000_000;

/// Runs a script and compares its output with the expected one.
#[track_caller]
fn check(text: &str) {
    let mut script = Script::default();
    compare(text, |event| script.run(event));
}

struct Script {
    shard: GroupShard,
    config: GroupConfig,
    mono_ms: i64,
    last_request_id: u64,
    holds: bool,
    tells: bool,
    in_flight: VecDeque<(StoreId, Vec<Entry>)>,
    log: Vec<Entry>,
}

impl Default for Script {
    fn default() -> Self {
        let config = GroupConfig::default();
        Self {
            shard: GroupShard::new(config.clone()),
            config,
            mono_ms: 0,
            last_request_id: 0,
            holds: false,
            tells: false,
            in_flight: VecDeque::new(),
            log: Vec::new(),
        }
    }
}

impl Script {
    fn now(&self) -> Now {
        Now { mono_ms: self.mono_ms, wall_ms: WALL_MS + self.mono_ms }
    }

    fn run(&mut self, event: &str) -> Vec<String> {
        let (verb, arguments) = Words::parse(event);
        let mut out = Vec::new();
        match self.request(verb, &arguments) {
            Some(request) => {
                self.last_request_id += 1;
                let (id, host) = (arguments.str("client"), "/1.2.3.4".into());
                let client = Client { id, host, connection: self.last_request_id, ..Client::default() };
                let actions =
                    self.shard.handle(self.now(), RequestId(self.last_request_id), &client, request);
                self.take(actions, &mut out);
            }
            None => self.other(verb, &arguments, &mut out),
        }
        out
    }

    fn other(&mut self, verb: &str, words: &Words<'_>, out: &mut Vec<String>) {
        let show = Show { shard: &self.shard };
        match verb {
            "set" => self.set(words),
            "topic" | "setting" => {
                let mut image = Arc::clone(&self.shard.image);
                if verb == "topic" {
                    topics::set_topic(&mut image, words.subject, words.number("partitions", 1));
                } else {
                    words.pairs().for_each(|(name, value)| {
                        topics::set_group_setting(&mut image, words.subject, name, value)
                    });
                }
                self.shard.set_image(image);
            }
            "copy" => {
                let mut image = Arc::clone(&self.shard.image);
                topics::set_copy(&mut image, words.subject, words.str("state"), words.text("pending"));
                self.shard.set_image(image);
            }
            "disconnect" => self.shard.abandon_join(words.subject, words.number("request", 0)),
            "hold" => self.holds = true,
            "tell" => self.tells = true,
            "at" => self.advance(words.subject.parse().expect("milliseconds"), out),
            "stored" => self.finish(Ok(()), out),
            "fail" => self.finish(Err(error_named(words.subject)), out),
            "restart" => self.restart(out),
            "compact" => self.log = log::compacted(&self.log),
            "held" => out.push(self.shard.held_bytes().to_string()),
            "resign" => {
                let actions = self.shard.resign();
                self.take(actions, out);
            }
            "expire" => {
                self.shard.expire_offsets(words.number("delay", 0), Arc::new(log_bounds(words)));
                self.tick(out);
            }
            "evict" => {
                self.shard.evict_idle(WALL_MS + words.subject.parse::<i64>().expect("milliseconds"));
                self.tick(out);
            }
            "delete-topics" => {
                let deleted = words.subject.split(',').map(|name| (Str::from(name), topic_id(words)));
                self.shard.delete_topics(deleted.collect());
                self.tick(out);
            }
            "fetch" => {
                out.extend(show.fetched(&fetch(words), topic_id(words), words.text("stable").is_some()));
            }
            "commits" => out.push(self.shard.is_committing(&fetch(words)).to_string()),
            "describe" => out.extend(show.described(words.subject, words.number("v", 6))),
            "list" => out.extend(show.listed()),
            "explain" => out.extend(show.explained(words.subject)),
            other => panic!("no such event: {other}"),
        }
    }

    fn set(&mut self, words: &Words<'_>) {
        let config = &mut self.config;
        config.initial_rebalance_delay_ms = words.number("delay", config.initial_rebalance_delay_ms);
        config.size_max = words.number("size", config.size_max);
        config.consumer.size_max = config.size_max;
        config.offset_metadata_bytes_max = words.number("metadata", config.offset_metadata_bytes_max);
        config.offsets_retention_ms = words.number("retention", config.offsets_retention_ms);
        config.keeps_usable_offsets &= words.text("retention").is_none();
        config.offsets_retention_ms = words.number("default-retention", config.offsets_retention_ms);
        self.shard.set_config(config.clone());
        self.shard.set_bytes_max(words.number("bytes", usize::MAX));
    }

    fn request(&self, verb: &str, words: &Words<'_>) -> Option<Request> {
        let (group_id, member_id) = (Str::from(words.subject), words.str("id"));
        let group_instance_id = words.text("instance").map(Str::from);
        let version = words.number("v", 9);
        let generation_id = words.number("gen", -1);
        let producer = Producer { id: ProducerId(words.number("producer", -1)), epoch: 0 };
        Some(match verb {
            "join" => Request::join(join(words), version, words.str("as")),
            "sync" => Request::sync(SyncGroupRequest {
                group_id,
                member_id,
                group_instance_id,
                generation_id,
                protocol_type: words.text("type").map(Str::from),
                protocol_name: words.text("protocol").map(Str::from),
                assignments: words.list("give", ';').map(given).collect(),
                ..SyncGroupRequest::default()
            }),
            "heartbeat" => Request::Heartbeat(HeartbeatRequest {
                group_id,
                member_id,
                group_instance_id,
                generation_id,
                ..HeartbeatRequest::default()
            }),
            "beat" => consumer_groups::request(words, &self.shard, self.now().wall_ms),
            "leave" => Request::Leave { request: leave(words), version },
            "commit" if producer.id != ProducerId::NONE => {
                Request::CommitInTransaction { request: commit(words), version, producer }
            }
            "end" => Request::EndTransaction(Marker {
                producer,
                is_commit: words.subject == "commit",
                coordinator_epoch: 0,
                version: TransactionVersion::V1,
            }),
            "commit" => Request::Commit { request: commit(words), version },
            "commit-copied" => Request::CommitCopied(commit(words)),
            "delete-offsets" => Request::DeleteOffsets(OffsetDeleteRequest {
                group_id,
                topics: words.list("of", ',').map(deleted).collect(),
            }),
            "delete" => Request::DeleteGroup(group_id),
            "rebalance" => Request::Disturb { group_id, disturbance: Disturbance::Rebalance },
            "expire-member" => {
                let disturbance = Disturbance::ExpireMember(words.text("id").map(Str::from));
                Request::Disturb { group_id, disturbance }
            }
            _ => return None,
        })
    }

    /// Advances the time, from one deadline to the next.
    fn advance(&mut self, until_ms: i64, out: &mut Vec<String>) {
        while let Some(at_ms) = self.shard.next_deadline_ms().filter(|at_ms| *at_ms <= until_ms) {
            self.mono_ms = at_ms.max(self.mono_ms);
            self.tick(out);
        }
        self.mono_ms = until_ms;
    }

    fn tick(&mut self, out: &mut Vec<String>) {
        let actions = self.shard.tick(self.now());
        self.take(actions, out);
    }

    fn take(&mut self, actions: Vec<Action>, out: &mut Vec<String>) {
        for action in actions {
            match action {
                Action::Reply { request_id, reply } => {
                    out.push(format!("#{} {}", request_id.0, show::reply(&reply)))
                }
                Action::Tell(event) if self.tells => out.push(format!("tell {event}")),
                Action::Tell(_) => {}
                Action::Store { .. } | Action::StoreInTransaction { .. } | Action::StoreMarker { .. } => {
                    let (id, entries) = log::written(action);
                    out.extend(entries.iter().map(show::entry));
                    self.in_flight.push_back((id, entries));
                }
            }
        }
        if !self.holds && !self.in_flight.is_empty() {
            self.finish(Ok(()), out);
        }
    }

    fn finish(&mut self, outcome: Result<(), StoreError>, out: &mut Vec<String>) {
        let (id, records) = self.in_flight.pop_front().expect("something is being written");
        if outcome.is_ok() {
            self.log.extend(records);
        }
        let actions = self.shard.handle_stored(self.now(), id, outcome);
        self.take(actions, out);
    }

    /// Loads the shard anew. Unfinished writes are lost, and so are the requests that wait for them.
    fn restart(&mut self, out: &mut Vec<String>) {
        self.in_flight.clear();
        let image = Arc::clone(&self.shard.image);
        self.shard = log::replayed(&self.log, &self.config);
        self.shard.set_image(image);
        let actions = self.shard.loaded(self.now());
        self.take(actions, out);
    }
}

fn members_count(shard: &GroupShard) -> usize {
    shard.summaries(None).map(GroupSummary::members_count).sum()
}

fn error_named(name: &str) -> StoreError {
    match name {
        "not-coordinator" => StoreError::NotCoordinator,
        "not-available" => StoreError::NotAvailable,
        "producer-fenced" => StoreError::ProducerFenced,
        "coordinator-fenced" => StoreError::CoordinatorFenced,
        "invalid-state" => StoreError::InvalidTxnState,
        "too-large" => StoreError::TooLarge,
        other => panic!("no such error: {other}"),
    }
}

fn join(words: &Words<'_>) -> JoinGroupRequest {
    let protocol_type = words.text("type").unwrap_or("consumer");
    let protocols = words.text("protocols").unwrap_or("range:t").split('|').filter(|part| !part.is_empty());
    JoinGroupRequest {
        group_id: words.subject.into(),
        member_id: words.str("id"),
        group_instance_id: words.text("instance").map(Str::from),
        session_timeout_ms: words.number("session", 10_000),
        rebalance_timeout_ms: words.number("rebalance", 60_000),
        protocol_type: protocol_type.into(),
        protocols: protocols
            .map(|part| {
                let (name, topics) = part.split_once(':').unwrap_or((part, ""));
                let is_consumer = protocol_type == "consumer";
                let metadata = if is_consumer {
                    subscription_owning(topics, words.text("owns").unwrap_or_default())
                } else {
                    Bytes::copy_from_slice(topics.as_bytes())
                };
                JoinGroupRequestProtocol { name: name.into(), metadata, ..Default::default() }
            })
            .collect(),
        reason: words.text("reason").map(Str::from),
        ..JoinGroupRequest::default()
    }
}

fn given(part: &str) -> SyncGroupRequestAssignment {
    let (member_id, partitions) = part.split_once(':').expect("member:partitions");
    SyncGroupRequestAssignment {
        member_id: member_id.into(),
        assignment: assignment(partitions),
        ..SyncGroupRequestAssignment::default()
    }
}

/// `who=a,b/instance(reason)`: member ids, with instance ids after a slash.
fn leave(words: &Words<'_>) -> LeaveGroupRequest {
    let members = words.list("who", ',').map(|who| {
        let (who, reason) =
            who.split_once('(').map_or((who, None), |(w, r)| (w, Some(r.trim_end_matches(')'))));
        let (id, instance) = who.split_once('/').map_or((who, None), |(id, instance)| (id, Some(instance)));
        MemberIdentity {
            member_id: id.into(),
            group_instance_id: instance.map(Str::from),
            reason: reason.map(Str::from),
            ..MemberIdentity::default()
        }
    });
    LeaveGroupRequest {
        group_id: words.subject.into(),
        member_id: words.str("id"),
        members: members.collect(),
        ..LeaveGroupRequest::default()
    }
}

/// `of=t-0:5,t-1:6@3`: partition, offset, leader epoch. `metadata=a,b` goes to the partitions in turn.
fn commit(words: &Words<'_>) -> OffsetCommitRequest {
    let metadata: Vec<_> = words.list("metadata", ',').collect();
    let mut metadata = metadata.into_iter().cycle();
    let topics = words.list("of", ',').map(|part| {
        let (name, offset) = part.split_once(':').expect("partition:offset");
        let (topic, partition_index) = partition_name(name);
        let (offset, epoch) = offset.split_once('@').unwrap_or((offset, "-1"));
        OffsetCommitRequestTopic {
            name: topic.into(),
            partitions: vec![OffsetCommitRequestPartition {
                partition_index,
                committed_offset: offset.parse().expect("an offset"),
                committed_leader_epoch: epoch.parse().expect("an epoch"),
                committed_metadata: metadata.next().map(Str::from),
                ..OffsetCommitRequestPartition::default()
            }],
            topic_id: topic_id(words),
            ..OffsetCommitRequestTopic::default()
        }
    });
    OffsetCommitRequest {
        group_id: words.subject.into(),
        member_id: words.str("id"),
        group_instance_id: words.text("instance").map(Str::from),
        generation_id_or_member_epoch: words.number("gen", -1),
        retention_time_ms: words.number("retention", -1),
        topics: topics.collect(),
        ..OffsetCommitRequest::default()
    }
}

/// `logs=t-0:3..9,t-1:0..0`: partition, log start offset, high watermark.
fn log_bounds(words: &Words<'_>) -> LogBounds {
    let mut bounds = LogBounds::new();
    for part in words.list("logs", ',') {
        let (name, range) = part.split_once(':').expect("partition:range");
        let ((topic, index), (start, end)) = (partition_name(name), range.split_once("..").expect("a range"));
        bounds.entry(topic.into()).or_default().insert(index, start.parse().unwrap()..end.parse().unwrap());
    }
    bounds
}

/// `topic=1`: the last byte of the topics' id.
fn topic_id(words: &Words<'_>) -> Uuid {
    let mut id = Uuid::ZERO;
    id.0[15] = words.number("topic", 0);
    id
}

fn deleted(name: &str) -> OffsetDeleteRequestTopic {
    let (topic, partition_index) = partition_name(name);
    OffsetDeleteRequestTopic {
        name: topic.into(),
        partitions: vec![OffsetDeleteRequestPartition { partition_index }],
    }
}

fn fetch(words: &Words<'_>) -> OffsetFetchRequestGroup {
    let topics = words.text("of").map(|_| {
        let asked = words.list("of", ',').map(|name| {
            let (topic, partition) = partition_name(name);
            OffsetFetchRequestTopics {
                name: topic.into(),
                partition_indexes: vec![partition],
                ..OffsetFetchRequestTopics::default()
            }
        });
        asked.collect()
    });
    let (member_id, member_epoch) = (words.text("id").map(Str::from), words.number("gen", -1));
    OffsetFetchRequestGroup {
        group_id: words.subject.into(),
        member_id,
        member_epoch,
        topics,
        ..OffsetFetchRequestGroup::default()
    }
}
