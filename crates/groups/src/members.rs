//! The members of one group: by id, by instance id and in the order in which they joined, and how many support each protocol.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_cluster::invariants::VISITED_MAX;
use ottla_protocol::generated::join_group::{JoinGroupRequest, JoinGroupRequestProtocol};
use ottla_protocol::wire::Str;

use super::consumer::{CONSUMER, Topics};
use super::limits::{
    FIRST_MEMBER_BYTES, MEMBER_BYTES, MEMBER_PROTOCOLS_BYTES_MAX, MEMBERS_BYTES_MAX, PROTOCOL_BYTES,
};
use super::pulse::Pulse;
use super::{Client, RequestId};

/// A JoinGroup that waits for the rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PendingJoin {
    pub request_id: RequestId,
    pub version: i16,
    /// The connection that waits for the response; `None` once it has closed.
    pub connection: Option<u64>,
}

/// A protocol that a member offers, copied from its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    pub(super) name: Str,
    pub(super) metadata: Bytes,
    /// The topics in a consumer's metadata; `None` where it cannot be decoded, and for other protocol types.
    topics: Option<Topics>,
}

impl Protocol {
    /// `kind` is the member's protocol type.
    pub(super) fn new(kind: &str, name: &Str, metadata: &[u8]) -> Self {
        let metadata = Bytes::copy_from_slice(metadata);
        let topics = if kind == CONSUMER { Topics::of(&metadata) } else { None };
        Self { name: name.detached(), metadata, topics }
    }

    /// Whether the other protocol asks for something else. The partitions that a consumer owns do not count.
    fn differs(&self, other: &Self) -> bool {
        self.name != other.name
            || match (&self.topics, &other.topics) {
                (Some(topics), Some(others)) => topics != others,
                _ => self.metadata != other.metadata,
            }
    }

    fn held_bytes(&self) -> usize {
        let topics = self.topics.as_ref().map_or(0, Topics::held_bytes);
        PROTOCOL_BYTES + self.name.len() + self.metadata.len() + topics
    }
}

/// One member of a group.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub id: Str,
    pub instance_id: Option<Str>,
    pub client: Client,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// Ordered by the member's preference; names are distinct.
    pub protocols: Vec<Protocol>,
    pub assignment: Bytes,
    pub joining: Option<PendingJoin>,
    pub syncing: Option<RequestId>,
    /// Whether its first JoinGroup is still unanswered, and no other member has replaced it.
    pub is_new: bool,
    /// Whether it was loaded from the log and has sent nothing since.
    pub is_unheard: bool,
    /// Whether it is assigned nothing until it owns nothing: see `disturbance`.
    pub must_release: bool,
    /// When its session ends, if the timer runs.
    pub deadline_ms: Option<i64>,
    pub pulse: Pulse,
    /// Its place in the order of joining.
    order: u64,
}

/// Approximate size of a member without its protocols and its assignment.
pub(super) fn member_bytes(client: &Client, instance_id: Option<&Str>) -> usize {
    MEMBER_BYTES + client.id.len() + instance_id.map_or(0, Str::len)
}

/// Approximate size of a member's protocols.
pub(super) fn bytes_of(protocols: &[Protocol]) -> usize {
    protocols.iter().map(Protocol::held_bytes).sum()
}

impl Member {
    pub fn new(id: Str, instance_id: Option<Str>, client: Client) -> Self {
        Self {
            id,
            instance_id,
            client,
            rebalance_timeout_ms: 0,
            session_timeout_ms: 0,
            protocols: Vec::new(),
            assignment: Bytes::new(),
            joining: None,
            syncing: None,
            is_new: false,
            is_unheard: false,
            must_release: false,
            deadline_ms: None,
            pulse: Pulse::default(),
            order: 0,
        }
    }

    fn held_bytes(&self) -> usize {
        member_bytes(&self.client, self.instance_id.as_ref())
            + bytes_of(&self.protocols)
            + self.assignment.len()
    }

    fn protocol(&self, name: &str) -> Option<&Protocol> {
        self.protocols.iter().find(|protocol| protocol.name == *name)
    }

    /// Its metadata for `protocol`; empty when it does not support it.
    pub fn metadata(&self, protocol: &str) -> Bytes {
        self.protocol(protocol).map(|protocol| protocol.metadata.clone()).unwrap_or_default()
    }

    /// The topics that it subscribes to by `protocol`, if they can be decoded.
    pub fn topics(&self, protocol: &str) -> Option<&Topics> {
        self.protocol(protocol)?.topics.as_ref()
    }

    /// Whether it offers the same protocols in the same order with the same metadata.
    pub fn matches(&self, protocols: &[Protocol]) -> bool {
        self.protocols == protocols
    }

    /// Whether these protocols ask for something else than the member's own.
    pub fn differs(&self, protocols: &[Protocol]) -> bool {
        self.protocols.len() != protocols.len()
            || self.protocols.iter().zip(protocols).any(|(old, new)| old.differs(new))
    }
}

/// Approximate size of the protocols in a request.
pub(super) fn offered_bytes(offered: &[JoinGroupRequestProtocol]) -> usize {
    offered.iter().map(|protocol| PROTOCOL_BYTES + protocol.name.len() + protocol.metadata.len()).sum()
}

/// The protocols that a request offers; of two with the same name the first counts. Empty for a request that is refused for its size.
pub(super) fn protocols_of(request: &JoinGroupRequest) -> Vec<Protocol> {
    if offered_bytes(&request.protocols) > MEMBER_PROTOCOLS_BYTES_MAX {
        return Vec::new();
    }
    let mut seen = BTreeSet::new();
    let distinct = request.protocols.iter().filter(|protocol| seen.insert(&protocol.name));
    distinct
        .map(|protocol| Protocol::new(&request.protocol_type, &protocol.name, &protocol.metadata))
        .collect()
}

/// All members of a group.
#[derive(Debug, Default)]
pub(super) struct Members {
    by_id: BTreeMap<Str, Member>,
    by_order: BTreeMap<u64, Str>,
    by_instance: BTreeMap<Str, Str>,
    /// Number of members that offer each protocol.
    supporters: BTreeMap<Str, usize>,
    joining_count: usize,
    /// Number of static members among them.
    joining_static_count: usize,
    next_order: u64,
    /// Approximate size of all members.
    held_bytes: usize,
}

impl Members {
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    pub fn get(&self, id: &str) -> Option<&Member> {
        self.by_id.get(id)
    }

    pub fn held_bytes(&self) -> usize {
        self.held_bytes + if self.is_empty() { 0 } else { FIRST_MEMBER_BYTES }
    }

    /// Whether they may grow by this many bytes.
    pub fn have_room_for(&self, growth: usize) -> bool {
        growth == 0 || self.held_bytes + growth <= MEMBERS_BYTES_MAX
    }

    /// For changes of fields other than `client`, `protocols`, `assignment` and `joining`, which are counted.
    pub fn get_mut(&mut self, id: &str) -> Option<&mut Member> {
        self.by_id.get_mut(id)
    }

    /// Id of the member with that instance id.
    pub fn instance(&self, instance_id: &str) -> Option<&Str> {
        self.by_instance.get(instance_id)
    }

    /// All members in the order in which they joined.
    pub fn in_order(&self) -> impl Iterator<Item = &Member> {
        self.by_order.values().filter_map(|id| self.by_id.get(id))
    }

    pub fn ids_in_order(&self) -> Vec<Str> {
        self.by_order.values().cloned().collect()
    }

    pub fn joining_count(&self) -> usize {
        self.joining_count
    }

    /// Whether every member supports `protocol`.
    pub fn all_support(&self, protocol: &str) -> bool {
        self.supporters.get(protocol).copied().unwrap_or(0) == self.len()
    }

    pub fn insert(&mut self, mut member: Member) {
        member.order = self.next_order;
        self.next_order += 1;
        self.place(member);
    }

    fn place(&mut self, member: Member) {
        self.held_bytes += member.held_bytes();
        self.by_order.insert(member.order, member.id.clone());
        if let Some(instance_id) = &member.instance_id {
            self.by_instance.insert(instance_id.clone(), member.id.clone());
        }
        for protocol in &member.protocols {
            *self.supporters.entry(protocol.name.clone()).or_default() += 1;
        }
        if member.joining.is_some() {
            self.count_joining(member.instance_id.is_some());
        }
        self.by_id.insert(member.id.clone(), member);
    }

    pub fn remove(&mut self, id: &str) -> Option<Member> {
        let member = self.by_id.remove(id)?;
        self.held_bytes -= member.held_bytes();
        self.by_order.remove(&member.order);
        if let Some(instance_id) = &member.instance_id {
            self.by_instance.remove(instance_id);
        }
        for protocol in &member.protocols {
            self.drop_supporter(&protocol.name);
        }
        if member.joining.is_some() {
            self.count_joined(member.instance_id.is_some());
        }
        if self.is_empty() {
            // Empty maps keep their last nodes.
            *self = Self { next_order: self.next_order, ..Self::default() };
        }
        Some(member)
    }

    /// Changes a member's id; it keeps its place in the order.
    pub fn rename(&mut self, id: &str, new_id: &Str) {
        if let Some(mut member) = self.remove(id) {
            member.id = new_id.clone();
            self.place(member);
        }
    }

    fn drop_supporter(&mut self, name: &str) {
        if let Some(count) = self.supporters.get_mut(name) {
            *count -= 1;
            if *count == 0 {
                self.supporters.remove(name);
            }
        }
    }

    pub fn set_client(&mut self, id: &str, client: Client) {
        let Some(member) = self.by_id.get_mut(id) else { return };
        self.held_bytes = self.held_bytes + client.id.len() - member.client.id.len();
        member.client = client;
    }

    pub fn set_protocols(&mut self, id: &str, protocols: Vec<Protocol>) {
        let Some(member) = self.by_id.get_mut(id) else { return };
        let old = std::mem::replace(&mut member.protocols, protocols.clone());
        self.held_bytes = self.held_bytes + bytes_of(&protocols) - bytes_of(&old);
        for protocol in &old {
            self.drop_supporter(&protocol.name);
        }
        for protocol in protocols {
            *self.supporters.entry(protocol.name).or_default() += 1;
        }
    }

    pub fn set_assignment(&mut self, id: &str, assignment: Bytes) {
        let Some(member) = self.by_id.get_mut(id) else { return };
        self.held_bytes = self.held_bytes + assignment.len() - member.assignment.len();
        member.assignment = assignment;
    }

    /// Makes a member wait for the rebalance. Returns its previous JoinGroup, if one was waiting.
    pub fn set_joining(&mut self, id: &str, joining: PendingJoin) -> Option<PendingJoin> {
        let member = self.by_id.get_mut(id)?;
        let old = member.joining.replace(joining);
        let is_static = member.instance_id.is_some();
        if old.is_none() {
            self.count_joining(is_static);
        }
        old
    }

    pub fn abandon_join(&mut self, connection: u64) {
        for joining in self.by_id.values_mut().filter_map(|member| member.joining.as_mut()) {
            joining.connection.take_if(|own| *own == connection);
        }
    }

    pub fn take_joining(&mut self, id: &str) -> Option<PendingJoin> {
        let member = self.by_id.get_mut(id)?;
        let joining = member.joining.take()?;
        let is_static = member.instance_id.is_some();
        self.count_joined(is_static);
        Some(joining)
    }

    fn count_joining(&mut self, is_static: bool) {
        self.joining_count += 1;
        self.joining_static_count += usize::from(is_static);
    }

    fn count_joined(&mut self, is_static: bool) {
        self.joining_count -= 1;
        self.joining_static_count -= usize::from(is_static);
    }

    /// Number of members that the next generation has even if nobody else joins: those that wait, and static members that are absent.
    pub fn staying_count(&self) -> usize {
        self.joining_count + self.by_instance.len() - self.joining_static_count
    }

    /// The protocol that all members support and most prefer; among equals the oldest member's preference decides.
    pub fn vote(&self) -> Option<Str> {
        let mut votes: Vec<(Str, usize)> = Vec::new();
        for member in self.in_order() {
            let mut wanted = member.protocols.iter().map(|protocol| &protocol.name);
            let Some(wanted) = wanted.find(|name| self.all_support(name)) else { continue };
            match votes.iter_mut().find(|(name, _)| name == wanted) {
                Some((_, count)) => *count += 1,
                None => votes.push((wanted.clone(), 1)),
            }
        }
        // `max_by_key` returns the last of equal elements, hence the reversal.
        votes.into_iter().rev().max_by_key(|(_, count)| *count).map(|(name, _)| name)
    }

    pub fn assert_invariants(&self) {
        assert_eq!(self.by_order.len(), self.len(), "each member has one place in the order");
        if self.len() > VISITED_MAX {
            return;
        }
        let all = || self.by_id.values();
        assert_eq!(self.held_bytes, all().map(Member::held_bytes).sum(), "the members' memory is counted");
        let joining = || all().filter(|member| member.joining.is_some());
        let counts = (joining().count(), joining().filter(|member| member.instance_id.is_some()).count());
        assert_eq!((self.joining_count, self.joining_static_count), counts, "members that join are counted");
        let offers: usize = all().map(|member| member.protocols.len()).sum();
        assert_eq!(
            self.supporters.values().sum::<usize>(),
            offers,
            "the supporters of protocols are counted"
        );
        for (instance_id, id) in &self.by_instance {
            let own = self.get(id).and_then(|member| member.instance_id.as_ref());
            assert_eq!(own, Some(instance_id), "an instance id leads to its member");
        }
    }

    /// The timeout of a rebalance: the longest one of all members.
    pub fn rebalance_timeout_ms(&self) -> i64 {
        self.by_id.values().map(|member| i64::from(member.rebalance_timeout_ms)).max().unwrap_or(0)
    }
}
