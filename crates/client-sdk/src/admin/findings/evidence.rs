//! What the cluster has told about a group. Whatever it has not told is `None` or empty.
//!
//! Only Join and FindCoordinator name a group. Fetches come over other connections, which can be tied to it only by client id and host,
//! and unrelated programs share those: librdkafka's default id is `rdkafka`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::field_values::group_event;
use ottla_protocol::generated::explain_clients::{
    BlockedDeadLetters, ExplainedConnection, ExplainedPosition,
};
use ottla_protocol::wire::Str;

use super::overdue::Overdue;
use super::state_topics::Shortage;
use super::wording::counted;
use crate::admin::explain::Silence;
use crate::admin::{
    DescribedGroup, DescribedTransaction, GroupEvent, GroupMember, GroupType, OpenTransaction,
    RememberedError,
};
use crate::metadata::{Partition, Topic};
use crate::offsets::TopicPartition;

/// Something that happened longer ago than this may be mended already.
pub(super) const RECENT_MS: i64 = 60_000;
/// Transactions of healthy programs are open all the time, each for a moment.
pub(super) const TRANSACTION_MS_MIN: i64 = 2_000;

#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub id: String,
    pub now_ms: i64,
    pub group: Option<DescribedGroup>,
    /// Whether the group exists, but is not described to this user.
    pub is_hidden: bool,
    /// The partition that stores the group, if it has no leader.
    pub leaderless_coordinator: Option<Partition>,
    /// The events about members and rebalances.
    pub events: Vec<GroupEvent>,
    /// By member id.
    pub silences: BTreeMap<String, Silence>,
    /// The expiry of an earlier group with this id.
    pub expiry: Option<GroupEvent>,
    /// The topics that the members read. In a group without members, those that they have read.
    pub topics: BTreeMap<Str, Topic>,
    /// Topics that members subscribe to, and that do not exist.
    pub missing_topics: BTreeSet<Str>,
    /// All topics that the user may describe.
    pub topic_names: Vec<Str>,
    /// The partitions of `topics` whose leaders have answered.
    pub logs: BTreeMap<TopicPartition, Log>,
    /// Whether the group's offsets are known, so that a partition without one has none.
    pub has_offsets: bool,
    /// The open transactions that coordinators know.
    pub transactions: Vec<DescribedTransaction>,
    /// The transactions that are open in `logs`.
    pub open_transactions: Option<Vec<OpenTransaction>>,
    /// The transactions that may contain offsets of the group, if its coordinator withholds offsets because of one.
    pub committing_transactions: Vec<DescribedTransaction>,
    /// The topics for which a restore or a migration has yet to store the group's offsets.
    pub pending_topics: Vec<String>,
    /// Settings of a share group.
    pub share_settings: BTreeMap<String, String>,
    pub blocked_dead_letters: Vec<BlockedDeadLetters>,
    pub connections: Vec<ExplainedConnection>,
    /// For how long `connections` has everything, so that what it lacks did not happen.
    pub complete_ms: i64,
    /// The errors of requests that have named the group.
    pub errors: Vec<RememberedError>,
    /// The internal topics that the group may need, and that cannot be written.
    pub shortages: Vec<Shortage>,
    /// Whether the user may not describe the internal topic that stores the group.
    pub is_home_hidden: bool,
    /// What could not be checked, and why.
    pub gaps: Vec<String>,
}

/// A partition's log, and the group's place in it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Log {
    pub start: i64,
    /// The high watermark.
    pub end: i64,
    /// The last stable offset.
    pub stable: i64,
    /// The records before this offset are older than [`Evidence::patience_ms`].
    pub aged: Option<i64>,
    /// The highest timestamp; only for share groups.
    pub newest_ms: Option<i64>,
    /// In a share group the start offset.
    pub committed: Option<i64>,
    pub commit_ms: Option<i64>,
    pub share_lag: Option<i64>,
}

impl Log {
    /// The first offset that the group has not read.
    pub fn next(&self) -> i64 {
        self.committed.unwrap_or(0).max(self.start)
    }

    /// How many records the group could read; negative if its offset is beyond them.
    pub fn waiting(&self) -> i64 {
        self.share_lag.unwrap_or(self.stable - self.next())
    }
}

/// Where a connection reads.
pub(super) type Reader<'a> = (&'a ExplainedConnection, &'a ExplainedPosition);
pub(super) type Readers<'a> = BTreeMap<(&'a str, i32), Vec<Reader<'a>>>;

impl Evidence {
    pub fn members(&self) -> &[GroupMember] {
        self.group.as_ref().map_or(&[], |group| &group.members)
    }

    pub fn is_share(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.group_type == GroupType::Share)
    }

    pub fn share_setting(&self, key: &str) -> Option<&str> {
        self.share_settings.get(key).map(String::as_str)
    }

    pub fn patience_ms(&self) -> i64 {
        commit_patience_ms(&self.id, self.group.as_ref())
    }

    pub fn set_events(&mut self, mut events: Vec<GroupEvent>) {
        self.expiry = events.iter().rfind(|event| event.kind == group_event::EXPIRED).cloned();
        events.retain(|it| !matches!(it.kind.as_str(), group_event::EXPIRED | group_event::OFFSETS_EXPIRED));
        self.events = events;
    }

    pub fn overdue(&self, producer_id: i64, described: Option<&DescribedTransaction>) -> Option<Overdue> {
        let open = self.open_transactions.as_deref().unwrap_or_default();
        Overdue::judge(producer_id, described, open, self.now_ms)
    }

    /// Whether the group is expected to read this partition and to commit offsets for it.
    pub fn is_input(&self, place: &TopicPartition) -> bool {
        !is_own_changelog(&self.id, &place.topic)
    }

    /// A line of evidence for each partition in which a member has unread records.
    pub fn unread_lines(&self, member: &GroupMember) -> Vec<String> {
        let waiting = member.partitions.iter().filter(|place| self.is_input(place)).filter_map(|place| {
            let lag = self.logs.get(place)?.waiting();
            (lag > 0).then(|| format!("{} in {place}", counted(lag, "unread record")))
        });
        waiting.collect()
    }

    pub fn age_ms(&self, timestamp_ms: i64) -> i64 {
        self.now_ms.saturating_sub(timestamp_ms)
    }

    /// Whether a member with this client id has joined in the last `ms`.
    pub fn has_joined_within(&self, client_id: &str, ms: i64) -> bool {
        self.events.iter().any(|event| {
            matches!(event.kind.as_str(), group_event::JOINED | group_event::REPLACED)
                && event.client_id.as_deref() == Some(client_id)
                && self.age_ms(event.timestamp_ms) <= ms
        })
    }

    /// When the first member joined, if the events go back to that and the group has had members ever since.
    pub fn first_joined_ms(&self) -> Option<i64> {
        let first =
            self.events.first().filter(|event| event.kind == group_event::JOINED && event.generation <= 2)?;
        let is_interrupted = self
            .events
            .iter()
            .any(|event| matches!(event.kind.as_str(), group_event::EMPTY | group_event::LOADED));
        (!is_interrupted).then_some(first.timestamp_ms)
    }

    pub fn is_members(&self, connection: &ExplainedConnection) -> bool {
        self.members().iter().any(|member| is_of(member, connection))
    }

    /// The connections that may be those of members.
    pub fn members_connections(&self) -> impl Iterator<Item = &ExplainedConnection> {
        self.connections.iter().filter(|connection| !is_foreign(connection) && self.is_members(connection))
    }

    /// The positions of the members' connections, by partition.
    pub fn readers(&self) -> Readers<'_> {
        let mut readers = Readers::new();
        for connection in self.members_connections() {
            for position in &connection.positions {
                let place = (position.topic.as_str(), position.partition_index);
                readers.entry(place).or_default().push((connection, position));
            }
        }
        readers
    }
}

/// How long a healthy member may go without a commit. By default consumers commit every 5 s, Kafka Streams every 30 s, and Kafka
/// Connect every 60 s. Programs that commit without joining, such as Flink at its checkpoints, get a minute.
#[must_use]
pub fn commit_patience_ms(id: &str, group: Option<&DescribedGroup>) -> i64 {
    let is_streams =
        |group: &DescribedGroup| group.group_type == GroupType::Streams || group.assignor == "stream";
    if id.starts_with("connect-") || group.is_some_and(is_streams) {
        90_000
    } else if group.is_none_or(|group| group.members.is_empty()) {
        RECENT_MS
    } else {
        12_000
    }
}

/// Whether a topic holds the state of the group's own application. Quix Streams (`changelog__GROUP--STORE`)
/// and Faust (`GROUP-TABLE-changelog`) subscribe to such topics, but read them only to restore their state.
#[must_use]
pub fn is_own_changelog(group_id: &str, topic: &str) -> bool {
    let quix_store = topic.strip_prefix("changelog__").and_then(|it| it.strip_prefix(group_id));
    let faust_table = topic.strip_suffix("-changelog").and_then(|it| it.strip_prefix(group_id));
    quix_store.is_some_and(|it| it.starts_with("--")) || faust_table.is_some_and(|it| it.starts_with('-'))
}

pub(super) fn readers_of<'a, 'b>(readers: &'b Readers<'a>, place: &'a TopicPartition) -> &'b [Reader<'a>] {
    readers.get(&(place.topic.as_str(), place.partition)).map_or(&[], Vec::as_slice)
}

/// Whether a connection has the client id and the host of a member.
pub(super) fn is_of(member: &GroupMember, connection: &ExplainedConnection) -> bool {
    connection.client_id == member.client_id && connection.client_host == member.host
}

pub(super) fn is_same_client(one: &ExplainedConnection, other: &ExplainedConnection) -> bool {
    one.client_id == other.client_id && one.client_host == other.client_host
}

/// Whether a connection is known to belong to a producer or to another group.
pub(super) fn is_foreign(connection: &ExplainedConnection) -> bool {
    connection.group_age_ms < 0 && (connection.other_group || connection.produces)
}

pub(super) fn is_open(connection: &ExplainedConnection) -> bool {
    connection.closed_age_ms < 0
}

/// Whether a connection may be that of `ottla` or the console, which look for groups and topics without wanting to read them.
pub(super) fn may_be_observer(connection: &ExplainedConnection) -> bool {
    connection.software_name == "ottla-client-sdk"
}

/// Whether a client id is that of `ottla` or the console. They show their errors to their own user, and these say nothing about the
/// applications of a group or a topic.
#[must_use]
pub fn is_own_tool(client_id: &str) -> bool {
    matches!(client_id, "ottla-cli" | "ottla-console" | "ottla-lag-probe")
}

/// Whether something happened in the last `ms`. Brokers report an age of -1 for never.
pub(super) fn is_within(age_ms: i64, ms: i64) -> bool {
    (0..=ms).contains(&age_ms)
}
