//! Consensus on the metadata log: connects the Raft library to our types, files, state and network. Nothing outside this module knows the
//! library. What the library appends is on disk before it is notified ([`disk`]), and what it applies becomes the image that everybody
//! reads ([`state_machine`]).
//!
//! The library ends after any disk error, and then the driver ends, too (`Quorum::fenced`). But a full disk must refuse requests, not end
//! the process. So entries are staged before they are proposed, a snapshot is written before the library is asked to make one, and a
//! snapshot from another node is accepted only if there is space.

pub(crate) mod acknowledged;
mod connections;
pub(crate) mod disk;
mod first_election;
pub(crate) mod handover;
pub(crate) mod local_node;
pub(crate) mod log_store;
pub(crate) mod membership;
pub(crate) mod network;
pub(crate) mod plan;
pub(crate) mod progress;
pub(crate) mod quorum;
pub(crate) mod reconciler;
pub(crate) mod recovery;
mod searching;
pub(crate) mod snapshot;
pub(crate) mod state_machine;
pub(crate) mod wire;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, InlineBatch, OneshotResponder, leader_id_std};
use openraft::vote::RaftLeaderId;
use openraft::{
    Config, EntryPayload, OptionalSend, RaftMetrics, RaftTypeConfig, ServerState, SnapshotPolicy, alias,
};
use ottla_cluster::image::{MetadataRecord, RecordError};
use ottla_protocol::ids::Uuid;

use crate::entry::{EntryKind, LogEntry};
use crate::limits::{ELECTION_TIMEOUT_MS_MAX, ELECTION_TIMEOUT_MS_MIN, HEARTBEAT_MS};
use membership::MembershipError;

/// The types of the metadata quorum. A term has at most one leader, and corresponds to a leader epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = EntryRecords;
    type R = ();
    type NodeId = VoterId;
    type Node = VoterNode;
    type Term = i32;
    type LeaderId = leader_id_std::LeaderId<i32, VoterId>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Payload = EntryPayload<EntryRecords, VoterId, VoterNode>;
    type Entry = openraft::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type AsyncRuntime = openraft::impls::TokioRuntime;
    type Responder<T>
        = OneshotResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

pub(crate) type Entry = alias::EntryOf<TypeConfig>;
pub(crate) type EntryId = alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = alias::VoteOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<VoterId, VoterNode>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub(crate) type Raft = openraft::Raft<TypeConfig, state_machine::StateMachine>;

/// Identifies a node of the quorum by its id and its directory's id. A node whose disk was replaced gets a new identity, since it has
/// forgotten the promises of the old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VoterId {
    /// `node.id`.
    pub id: i32,
    /// `directory.id` of its metadata log's directory.
    pub directory_id: Uuid,
}

impl fmt::Display for VoterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.id, self.directory_id)
    }
}

/// The addresses of a quorum node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterNode {
    /// Its controller listeners, the one for the quorum first.
    pub endpoints: Vec<VoterEndpoint>,
}

/// One address of a quorum node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterEndpoint {
    /// Name of the listener.
    pub name: String,
    /// Host.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl fmt::Display for VoterEndpoint {
    /// `host:port`, an IPv6 address in brackets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// The changes in an entry: encoded metadata records.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct EntryRecords {
    pub(crate) records: Vec<Bytes>,
}

impl fmt::Display for EntryRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records", self.records.len())
    }
}

impl fmt::Debug for EntryRecords {
    /// Omits the records: the library's log messages must not contain the keys of passwords.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The id of an entry. `index` must not be negative.
pub(crate) fn entry_id(term: i32, index: i64) -> EntryId {
    EntryId::new(leader_id_std::LeaderId::new(term, NOBODY).to_committed(), to_u64(index))
}

/// The voter of a term in which nobody has voted.
pub(crate) const NOBODY: VoterId = VoterId { id: -1, directory_id: Uuid([0; 16]) };

/// Converts an index for the library, which counts from 0 without a sign. Our -1 for "none" must not get here.
pub(crate) fn to_u64(index: i64) -> u64 {
    u64::try_from(index).expect("an entry's index is not negative")
}

/// The reverse of [`to_u64`].
pub(crate) fn to_i64(index: u64) -> i64 {
    i64::try_from(index).expect("nobody has written so many entries")
}

/// Converts an entry to the format on disk. Its proposer is the leader of its term, if `vote` contains it.
pub(crate) fn to_log_entry(entry: &Entry, vote: Option<&Vote>) -> Result<LogEntry, MembershipError> {
    let term = entry.log_id.committed_leader_id().term;
    let proposer = vote.filter(|vote| vote.leader_id.term == term).map(|vote| vote.leader_id.voted_for.id);
    let kind = match &entry.payload {
        EntryPayload::Blank => EntryKind::Blank,
        EntryPayload::Normal(change) => EntryKind::Records(change.records.clone()),
        EntryPayload::Membership(members) => EntryKind::Membership(membership::encode(members)?),
    };
    Ok(LogEntry { index: to_i64(entry.log_id.index), term, node_id: proposer.unwrap_or(-1), kind })
}

/// Converts an entry to the library's type.
pub(crate) fn from_log_entry(entry: LogEntry) -> Result<Entry, MembershipError> {
    let payload = match entry.kind {
        EntryKind::Blank => EntryPayload::Blank,
        EntryKind::Records(records) => EntryPayload::Normal(EntryRecords { records }),
        EntryKind::Membership(voters) => EntryPayload::Membership(membership::decode(voters)?),
    };
    Ok(Entry { log_id: entry_id(entry.term, entry.index), payload })
}

/// The metadata records of an entry.
pub(crate) fn records(entry: &Entry) -> Result<Vec<MetadataRecord>, RecordError> {
    match &entry.payload {
        EntryPayload::Normal(change) => change.records.iter().cloned().map(MetadataRecord::decode).collect(),
        EntryPayload::Blank | EntryPayload::Membership(_) => Ok(Vec::new()),
    }
}

/// The library's configuration. Snapshots are only made on our request: a full disk must not stop a node. With `may_resume`, a
/// node that led before its restart continues in that term without an election.
pub(crate) fn config(cluster_id: &str, kept_entries: u64, may_resume: bool) -> Arc<Config> {
    let config = Config {
        cluster_name: cluster_id.to_owned(),
        election_timeout_min: ELECTION_TIMEOUT_MS_MIN,
        election_timeout_max: ELECTION_TIMEOUT_MS_MAX,
        heartbeat_interval: HEARTBEAT_MS,
        snapshot_policy: SnapshotPolicy::Never,
        replication_lag_threshold: u64::MAX,
        max_in_snapshot_log_to_keep: kept_entries,
        // A quorum of one needs no elections and heartbeats; larger ones enable the timer.
        enable_tick: false,
        enable_pre_vote: Some(true),
        // A follower that was restored from an old copy gets its entries again. Until then it does not vote (`acknowledged`).
        allow_log_reversion: Some(true),
        enable_leader_restore: Some(may_resume),
        ..Config::default()
    };
    Arc::new(config.validate().expect("constants that fit each other"))
}

/// The present leader. On a leader that was removed, the library still names that node, so it is ignored here.
pub(crate) fn leader(metrics: &RaftMetrics<TypeConfig>) -> Option<VoterId> {
    metrics.current_leader.filter(|id| *id != metrics.id || metrics.state == ServerState::Leader)
}

/// Whether `id` is the only member of the quorum: there are no other voters, no learners, and no change in progress.
pub(crate) fn is_alone(members: &Membership, id: VoterId) -> bool {
    members.get_joint_config().len() == 1
        && members.voter_ids().eq([id])
        && members.nodes().all(|(node, _)| *node == id)
}
