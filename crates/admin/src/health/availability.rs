//! Broken links and blocked writes, as brokers report them, and their descriptions.

use std::fmt;

use ottla_client_sdk::UnreachableNode;
use ottla_client_sdk::internals::counted;
use ottla_protocol::generated::explain_broker::{ExplainedBlockedWrites, ExplainedLink};
use ottla_protocol::text::span;
use serde::Serialize;

/// Maximum number of partitions named in a description.
const NAMED_PARTITIONS_MAX: usize = 3;

/// A node's connections to one listener of another node have been failing for seconds.
#[derive(Debug, Serialize)]
pub struct BrokenLink {
    pub node: i32,
    /// `broker` or `coordinator`, like `peer_role`.
    pub role: &'static str,
    /// -1 for a bootstrap address of the quorum whose node is unknown.
    pub peer: i32,
    pub peer_role: &'static str,
    pub address: String,
    pub fault: String,
    pub duration_ms: i64,
}

impl BrokenLink {
    pub(super) fn of(broker: i32, link: &ExplainedLink) -> Self {
        Self {
            node: broker,
            role: "broker",
            peer: link.node_id,
            peer_role: if link.to_coordinator { "coordinator" } else { "broker" },
            address: link.address.to_string(),
            fault: link.fault.to_string(),
            duration_ms: link.duration_ms,
        }
    }

    pub(super) fn of_quorum(leader: i32, peer: &UnreachableNode) -> Self {
        let UnreachableNode { id, address, fault, duration_ms, .. } = peer.clone();
        Self {
            node: leader,
            role: "coordinator",
            peer: id,
            peer_role: "coordinator",
            address,
            fault,
            duration_ms,
        }
    }
}

impl BrokenLink {
    /// Describes a link whose peer does not respond to this client either.
    pub fn unresponsive_text(&self) -> String {
        let Self { node, role, peer, address, fault, duration_ms, .. } = self;
        format!(
            "broker {peer} is down or cut off: it responds neither to this client nor to {role} {node} ({address}: {fault} for {})",
            span(*duration_ms)
        )
    }
}

impl fmt::Display for BrokenLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, role, peer, peer_role, address, fault, duration_ms } = self;
        let peer = if *peer < 0 { format!("the {peer_role}") } else { format!("{peer_role} {peer}") };
        write!(f, "{role} {node} cannot reach {peer} at {address} ({fault} for {})", span(*duration_ms))
    }
}

/// Partitions of one leader that commit nothing, for the same cause.
#[derive(Debug, Default, Serialize)]
pub struct BlockedWrites {
    pub leader: i32,
    /// Whether writes with `acks=all` are refused; otherwise they wait.
    pub is_refused: bool,
    pub reason: Option<String>,
    pub waiting_for: Vec<i32>,
    pub duration_ms: Option<i64>,
    pub partition_count: i64,
    /// Sorted. It may lack some, such as those that the caller may not describe.
    pub partitions: Vec<BlockedPartition>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct BlockedPartition {
    pub topic: String,
    pub partition: i32,
}

impl BlockedWrites {
    pub(super) fn of(leader: i32, blocked: &ExplainedBlockedWrites) -> Self {
        let listed = blocked.partitions.iter();
        let mut partitions: Vec<_> = listed
            .map(|it| BlockedPartition { topic: it.topic.to_string(), partition: it.partition_index })
            .collect();
        partitions.sort_unstable();
        Self {
            leader,
            is_refused: blocked.refused,
            reason: Some(blocked.reason.to_string()).filter(|reason| !reason.is_empty()),
            waiting_for: blocked.waiting_for.clone(),
            duration_ms: (!blocked.refused).then_some(blocked.duration_ms),
            partition_count: blocked.partition_count.into(),
            partitions,
        }
    }

    pub(super) fn refuses(&self, topic: &str, index: i32) -> bool {
        let compare = |it: &BlockedPartition| (it.topic.as_str(), it.partition).cmp(&(topic, index));
        self.is_refused && self.partitions.binary_search_by(compare).is_ok()
    }

    /// As in `4 partitions (t-0, t-1, t-2, ...)`.
    fn partitions_text(&self) -> String {
        let named = self.partitions.iter().take(NAMED_PARTITIONS_MAX);
        let names: Vec<String> = named.map(|it| format!("{}-{}", it.topic, it.partition)).collect();
        let more = if (names.len() as i64) < self.partition_count { ", ..." } else { "" };
        let count = counted(self.partition_count, "partition");
        if names.is_empty() { count } else { format!("{count} ({}{more})", names.join(", ")) }
    }
}

impl fmt::Display for BlockedWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (leader, partitions) = (self.leader, self.partitions_text());
        if self.is_refused {
            write!(f, "broker {leader} refuses writes with acks=all to {partitions}")?;
        } else {
            let waited = span(self.duration_ms.unwrap_or(0));
            write!(f, "writes to {partitions} on broker {leader} have been waiting {waited}")?;
        }
        for (index, id) in self.waiting_for.iter().enumerate() {
            let word = if index == 0 { "for" } else { "and" };
            let disk = if *id == leader { "the disk of " } else { "" };
            write!(f, " {word} {disk}broker {id}")?;
        }
        self.reason.iter().try_for_each(|reason| write!(f, ": {reason}"))
    }
}
