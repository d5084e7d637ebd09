//! Names for the values of fields that the message schemas declare as plain numbers or strings. Clients,
//! brokers and the audit log share them. They are part of the wire protocol and must not change.
#![allow(missing_docs, reason = "the message schemas describe the values")]

/// Kafka's election types in ElectLeaders.
pub mod election_type {
    pub const PREFERRED: i8 = 0;
    pub const UNCLEAN: i8 = 1;
}

/// The operations of ManageTiers.
pub mod tier_operation {
    pub const DESCRIBE: i8 = 0;
    pub const CLAIM: i8 = 1;
    pub const CHECK: i8 = 2;
    pub const REPAIR: i8 = 3;
}

/// The operations of ManageFaults.
pub mod fault_operation {
    pub const LIST: i8 = 0;
    pub const ADD: i8 = 1;
    pub const REMOVE: i8 = 2;
    pub const CLEAR: i8 = 3;
    pub const EVENT: i8 = 4;
    pub const COUNT: i8 = 5;
    pub const STORE: i8 = 6;
}

/// The kinds of events that ManageFaults starts.
pub mod fault_event {
    pub const REBALANCE: &str = "rebalance";
    pub const EXPIRE_MEMBER: &str = "expire-member";
    pub const FENCE: &str = "fence";
    pub const MOVE_LEADER: &str = "move-leader";
}

/// The kinds of events that ExplainGroups reports.
pub mod group_event {
    pub const JOINED: &str = "joined";
    pub const LEFT: &str = "left";
    pub const TIMED_OUT: &str = "timed-out";
    pub const REMOVED: &str = "removed";
    pub const REPLACED: &str = "replaced";
    pub const CHANGED: &str = "changed";
    pub const REBALANCING: &str = "rebalancing";
    pub const CONVERTED: &str = "converted";
    pub const NOT_STORED: &str = "not-stored";
    pub const LOADED: &str = "loaded";
    pub const EMPTY: &str = "empty";
    pub const STABLE: &str = "stable";
    pub const IDLE: &str = "idle";
    pub const ASSIGNED: &str = "assigned";
    /// The group has expired with its last offsets. This event is also returned with GROUP_ID_NOT_FOUND.
    pub const EXPIRED: &str = "expired";
    /// Some offsets have expired, and the group still exists.
    pub const OFFSETS_EXPIRED: &str = "offsets-expired";
}

/// The kinds of problems that ExplainBroker reports.
pub mod broker_problem {
    pub const DISK_FULL: &str = "disk-full";
    pub const DISK_HANGS: &str = "disk-hangs";
    pub const DAMAGED_LOG: &str = "damaged-log";
    pub const BUCKET: &str = "bucket";
    pub const TIERED_RECORDS: &str = "tiered-records";
    pub const CLOCK: &str = "clock";
}

/// Why records travel between zones: the field `Cause` in the usage of ExplainBroker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ZoneCause {
    /// From a producer to the leader.
    Producers = 0,
    /// From the leader to a follower.
    Replication = 1,
    /// From a replica to a consumer.
    Consumers = 2,
}

impl ZoneCause {
    /// In the order of their codes.
    pub const ALL: [Self; 3] = [Self::Producers, Self::Replication, Self::Consumers];

    /// `None` for a cause of a later release.
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|cause| *cause as i8 == code)
    }

    /// As in the label `cause` of the metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Producers => "producers",
            Self::Replication => "replication",
            Self::Consumers => "consumers",
        }
    }
}
