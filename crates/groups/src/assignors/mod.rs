//! The server-side assignors of consumer groups (KIP-848). They are pure: the same members and topics give the same target assignment.

mod range;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::ids::Uuid;

/// Partitions by topic id. No topic has an empty set.
pub type TopicPartitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// What an assignor knows of a member.
#[derive(Clone, Copy, Debug)]
pub struct AssignorMember<'a> {
    pub id: &'a str,
    pub instance_id: Option<&'a str>,
    /// The topics that it subscribes to, by name or by regular expression.
    pub topics: &'a BTreeSet<Uuid>,
    /// Its part of the present target assignment.
    pub target: &'a TopicPartitions,
}

/// A way to share partitions among members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Balances the number of partitions over all topics, and moves few of them.
    Uniform,
    /// Gives each member a range of each topic, so that topics with the same subscribers and partition count are co-partitioned.
    Range,
}

impl Assignor {
    /// Its name in heartbeats and in `group.consumer.assignors`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignor with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    /// The new target of each member, in the order of `members`. `partitions` has the partition count of each topic; topics that it lacks
    /// are not assigned. Every partition of a topic with subscribers goes to exactly one of them.
    #[must_use]
    pub fn assign(
        self,
        members: &[AssignorMember<'_>],
        partitions: &BTreeMap<Uuid, i32>,
    ) -> Vec<TopicPartitions> {
        match self {
            Self::Uniform => uniform::assign(members, partitions),
            Self::Range => range::assign(members, partitions),
        }
    }
}

/// The indexes of each topic's subscribers, in the given order.
fn subscribers(
    members: &[AssignorMember<'_>],
    order: impl IntoIterator<Item = usize>,
) -> BTreeMap<Uuid, Vec<usize>> {
    let mut subscribers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
    for member in order {
        for topic in members[member].topics {
            subscribers.entry(*topic).or_default().push(member);
        }
    }
    subscribers
}

#[cfg(test)]
mod tests;
