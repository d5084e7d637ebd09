//! Events of a shard for the program's log: one line per rebalance or expiry.

use std::fmt;

use ottla_protocol::text::{counted, counted_as};
use ottla_protocol::wire::Str;

use super::explain::shown;
use super::{Activity, Expiry, Refusal};

/// An event for operators. Its text is lowercase, has no trailing dot, and shortens long names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Members or offsets have changed. It is for the history, not for the log.
    Active(Box<Activity>),
    /// A generation has its assignment.
    Rebalanced {
        /// The group.
        group_id: Str,
        /// The generation that is stable now.
        generation: i32,
        /// How many members it has.
        members: usize,
        /// The protocol that was voted for.
        protocol: Str,
        /// How many partitions changed their owner; 0 when the assignment cannot be decoded.
        moved: usize,
        /// How many members have no partition; 0 when the assignment cannot be decoded.
        idle: usize,
        /// The reasons for the rebalance.
        reasons: String,
    },
    /// A modern group has a new target assignment.
    Assigned {
        /// The group.
        group_id: Str,
        /// Its type, as in ListGroups.
        group_type: &'static str,
        /// The epoch of the assignment.
        epoch: i32,
        /// How many members it has.
        members: usize,
        /// How many partitions get another owner; 0 in share groups.
        moved: usize,
        /// How many members get nothing.
        idle: usize,
        /// The reasons for the assignment.
        reasons: String,
    },
    /// The last member has left.
    Emptied {
        /// The group.
        group_id: Str,
        /// The generation without members.
        generation: i32,
        /// The reasons.
        reasons: String,
    },
    /// Committed offsets were removed because of their age.
    Expired { group_id: Str, expiry: Expiry },
    /// An assignment could not be stored; the members join again.
    NotStored {
        /// The group.
        group_id: Str,
        /// The generation that has no assignment.
        generation: i32,
        /// Why the write failed.
        error: super::StoreError,
    },
    /// A modern group keeps its old assignment, or the old topics of a regular expression, until there is memory for the new.
    NoRoom {
        /// The group.
        group_id: Str,
        /// How much more it needs.
        bytes: usize,
    },
    /// A request is refused, or partitions of a share group get no state, because of a limit.
    Refused {
        /// The group.
        group_id: Str,
        /// What its members are told.
        why: Str,
    },
    /// A target assignment leaves partitions out, since their members have as many as a record can hold.
    Unassigned {
        /// The group.
        group_id: Str,
        /// How many are left out.
        count: usize,
    },
    /// Records of a modern group could not be stored; its heartbeats fail until they are.
    Stalled {
        /// The group.
        group_id: Str,
        /// Why the write failed.
        error: super::StoreError,
    },
}

impl Event {
    /// Whether a request was refused because the memory for groups, or the client's share of it, is used up.
    #[must_use]
    pub fn is_memory_refusal(&self) -> bool {
        matches!(self, Self::Refused { why, .. } if Refusal::NO_MEMORY.message.as_ref() == Some(why))
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Active(activity) => write!(f, "group {:?} is active", shown(&activity.group_id)),
            Self::Rebalanced { group_id, generation, members, protocol, moved, idle, reasons } => write!(
                f,
                "group {} is stable at generation {generation} with {members} by {}: {moved} moved, \
                 {idle} without partitions, because {reasons}",
                shown(group_id),
                shown(protocol),
                members = counted(members, "member"),
                idle = counted(idle, "member"),
                moved = counted(moved, "partition")
            ),
            Self::Assigned { group_id, group_type, epoch, members, moved, idle, reasons } => write!(
                f,
                "{group_type} group {} has a new assignment at epoch {epoch} for {members}: {moved}, \
                 {idle} without partitions, because {reasons}",
                shown(group_id),
                members = counted(members, "member"),
                idle = counted(idle, "member"),
                moved = counted_as(moved, "partition moves", "partitions move")
            ),
            Self::Emptied { group_id, generation, reasons } => {
                write!(f, "group {} is empty at generation {generation}, because {reasons}", shown(group_id))
            }
            Self::Expired { group_id, expiry } => write!(f, "group {:?}: {expiry}", shown(group_id)),
            Self::NoRoom { group_id, bytes } => write!(
                f,
                "group {} keeps its old assignment: the new one needs {bytes} more bytes, and the memory for groups is full",
                shown(group_id)
            ),
            Self::Refused { group_id, why } => {
                write!(f, "group {} is refused: {}", shown(group_id), why.trim_end_matches('.'))
            }
            Self::Unassigned { group_id, count } => write!(
                f,
                "{} of group {} {} not assigned: its members have as many as one can have, so it needs more members",
                counted(count, "partition"),
                shown(group_id),
                if *count == 1 { "is" } else { "are" }
            ),
            Self::Stalled { group_id, error } => {
                write!(
                    f,
                    "the records of group {} were not stored and are written again: {error}",
                    shown(group_id)
                )
            }
            Self::NotStored { group_id, generation, error } => {
                write!(
                    f,
                    "the assignment of group {} generation {generation} was not stored: {error}",
                    shown(group_id)
                )
            }
        }
    }
}
