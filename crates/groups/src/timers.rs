//! The deadlines of a group.

use ottla_protocol::wire::Str;

/// What a deadline is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// A rebalance has waited long enough for its members.
    Join,
    /// The members' time for SyncGroup is over.
    Sync,
    /// A member's session expires.
    Session(Str),
    /// The time of a member that was given an id and has not joined yet is over.
    Pending(Str),
    /// The rebalance timeout of a modern group's member has passed.
    Rebalance(Str),
    /// A failed write of a modern group is repeated.
    Store,
}

pub(super) type Timers = ottla_cluster::timers::Timers<Timer>;
