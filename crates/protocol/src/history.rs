//! The codes in the history of ExplainBroker, which brokers and tools share.

/// What a series is about. A request has the sum of the codes that it wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// The partitions of a topic that the broker leads or serves, together. It has no levels.
    Topic = 1,
    /// One partition.
    Partition = 2,
    /// A group of any type.
    Group = 4,
    /// A group's offset in one partition.
    GroupPartition = 8,
    /// The connections with one client id, user and address.
    Client = 16,
}

impl Kind {
    /// `None` for the code of a later release.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        let all = [Self::Topic, Self::Partition, Self::Group, Self::GroupPartition, Self::Client];
        all.into_iter().find(|kind| *kind as i8 == code)
    }
}

/// What a curve shows: a count of what has happened in each interval, or a level at its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Measure {
    /// Records that clients have written. Of topics, partitions and clients, as are the next four.
    RecordsIn = 0,
    /// The bytes of their batches.
    BytesIn = 1,
    /// The number of their batches.
    BatchesIn = 2,
    /// Offsets that consumers were sent. Followers do not count.
    RecordsOut = 3,
    /// The bytes of those batches.
    BytesOut = 4,
    /// Of a client, its new connections. Of a topic, the connections that have written to it for the first time.
    Connections = 5,
    /// Of a client, the producer ids that it was given. Of a topic or a partition, those that have written there for the first time.
    ProducerIds = 6,
    /// For how long quotas have held a client back, in milliseconds.
    ThrottledMs = 7,
    /// Members that have entered a group. One that only takes part in a rebalance does not count.
    Joins = 8,
    /// Members that have left it, or were removed.
    Leaves = 9,
    /// Commits of a group or in one of its partitions, whether or not they change an offset.
    Commits = 10,
    /// By how many offsets those have gone forward; for a share group, the records that were settled.
    Advanced = 11,
    /// By how many offsets they have gone back.
    Rewound = 12,
    /// The level of a partition's log start offset.
    LogStart = 32,
    /// The level of its high watermark.
    LogEnd = 33,
    /// The level of a group's committed offset in a partition, or of a share group's start offset.
    Committed = 34,
    /// The level of the number of a group's members.
    Members = 35,
}

impl Measure {
    /// In the order of their codes.
    pub const ALL: [Self; 17] = [
        Self::RecordsIn,
        Self::BytesIn,
        Self::BatchesIn,
        Self::RecordsOut,
        Self::BytesOut,
        Self::Connections,
        Self::ProducerIds,
        Self::ThrottledMs,
        Self::Joins,
        Self::Leaves,
        Self::Commits,
        Self::Advanced,
        Self::Rewound,
        Self::LogStart,
        Self::LogEnd,
        Self::Committed,
        Self::Members,
    ];

    /// `None` for the code of a later release.
    #[must_use]
    pub fn from_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|measure| *measure as i8 == code)
    }

    /// Whether it is a level, not a count.
    #[must_use]
    pub fn is_level(self) -> bool {
        self >= Self::LogStart
    }
}
