//! The parts of access control entries: the numbers of their enumerations on the wire and in the metadata log, their names in Kafka's
//! tools, and the spelling of hosts.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The only resource name of type cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";

macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $code,)*
        }

        impl $name {
            /// All values, by number.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The number on the wire.
            #[must_use]
            pub const fn code(self) -> i8 {
                self as i8
            }

            /// The name in Kafka's tools, in capitals.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            /// Finds a value by its name, ignoring case.
            #[must_use]
            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.name().eq_ignore_ascii_case(name))
            }

            /// Finds a value by its number; `None` for 0 (unknown), 1 (any) and undefined numbers.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.code() == code)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

numbered! {
    /// The type of resource that an entry applies to.
    ResourceType {
        /// A topic, by name.
        Topic = 2 "TOPIC",
        /// A consumer group, by id.
        Group = 3 "GROUP",
        /// The cluster itself.
        Cluster = 4 "CLUSTER",
        /// A transactional id.
        TransactionalId = 5 "TRANSACTIONAL_ID",
        /// A delegation token.
        DelegationToken = 6 "DELEGATION_TOKEN",
        /// A user.
        User = 7 "USER",
    }
}

numbered! {
    /// How an entry's resource name is matched.
    PatternType {
        /// The resource with that name, or all resources for `*`.
        Literal = 3 "LITERAL",
        /// Every resource whose name has this prefix.
        Prefixed = 4 "PREFIXED",
    }
}

numbered! {
    /// Whether an entry allows or denies an operation.
    Permission {
        /// Denies it, even if other entries allow it.
        Deny = 2 "DENY",
        /// Allows it.
        Allow = 3 "ALLOW",
    }
}

numbered! {
    /// An operation that needs a permission.
    Operation {
        /// Anything.
        All = 2 "ALL",
        /// Consume; commit offsets; join a group.
        Read = 3 "READ",
        /// Produce.
        Write = 4 "WRITE",
        /// Make topics.
        Create = 5 "CREATE",
        /// Delete topics, records or groups.
        Delete = 6 "DELETE",
        /// Change partitions, users and permissions.
        Alter = 7 "ALTER",
        /// See that it exists, and its state.
        Describe = 8 "DESCRIBE",
        /// Requests between brokers.
        ClusterAction = 9 "CLUSTER_ACTION",
        /// See settings.
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        /// Change settings.
        AlterConfigs = 11 "ALTER_CONFIGS",
        /// Produce idempotently (before Kafka 2.8; since then any permission to write is enough).
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        /// Make delegation tokens for a user.
        CreateTokens = 13 "CREATE_TOKENS",
        /// See delegation tokens of a user.
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        /// Take part in transactions that are decided by another system.
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

impl Operation {
    /// The other operations whose permission includes this one.
    #[must_use]
    pub const fn implied_by(self) -> &'static [Self] {
        match self {
            Self::Describe => &[Self::Read, Self::Write, Self::Delete, Self::Alter],
            Self::DescribeConfigs => &[Self::AlterConfigs],
            Self::All
            | Self::Read
            | Self::Write
            | Self::Create
            | Self::Delete
            | Self::Alter
            | Self::ClusterAction
            | Self::AlterConfigs
            | Self::IdempotentWrite
            | Self::CreateTokens
            | Self::DescribeTokens
            | Self::TwoPhaseCommit => &[],
        }
    }
}

/// The clients that the host of an entry stands for. As in Kafka, an IPv6 network contains no IPv4 client, not even `::/0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hosts {
    /// `*`
    All,
    /// The addresses that begin with the same bits as this one (KIP-1276); one address is the network with all its bits.
    Network {
        /// Never an IPv4 address mapped to IPv6.
        address: IpAddr,
        /// How many of its bits count.
        bits: u8,
    },
}

impl Hosts {
    /// Parses `*`, an address, or `ADDRESS/BITS`, in the spellings that Java takes. `None` for anything else, such as a name: an entry
    /// with that matches nobody.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text == "*" {
            return Some(Self::All);
        }
        let (address, bits) = text.split_once('/').map_or((text, None), |(left, right)| (left, Some(right)));
        let written = if address.contains(':') { IpAddr::V6(ipv6(address)?) } else { ipv4(address)?.into() };
        let bits = bits.map_or(Some(width(written)), decimal)?;
        let (address, free_bits) = (written.to_canonical(), width(written).checked_sub(bits)?);
        Some(Self::Network { address, bits: width(address).checked_sub(free_bits)? })
    }

    /// Whether all of `other` are among these.
    #[must_use]
    pub fn contains(self, other: Self) -> bool {
        let Self::Network { address, bits } = self else { return true };
        let Self::Network { address: inner, bits: inner_bits } = other else { return false };
        let same_bits = match (address, inner) {
            (IpAddr::V4(ours), IpAddr::V4(theirs)) => (ours.to_bits() ^ theirs.to_bits()).leading_zeros(),
            (IpAddr::V6(ours), IpAddr::V6(theirs)) => (ours.to_bits() ^ theirs.to_bits()).leading_zeros(),
            _ => return false,
        };
        inner_bits >= bits && same_bits >= u32::from(bits)
    }
}

fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Leading zeros do not make a number octal.
fn decimal(text: &str) -> Option<u8> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

fn ipv4(text: &str) -> Option<Ipv4Addr> {
    let mut parts = text.split('.');
    let mut next = || decimal(parts.next()?);
    let address = Ipv4Addr::new(next()?, next()?, next()?, next()?);
    parts.next().is_none().then_some(address)
}

/// Brackets and a zone (`%eth0`) are ignored.
fn ipv6(text: &str) -> Option<Ipv6Addr> {
    let text = text.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).unwrap_or(text);
    let (address, zone) = text.split_once('%').unwrap_or((text, ""));
    address.parse().ok().filter(|_| !zone.contains([',', ' ', ':']))
}
