//! One row of the registry: the definition of a configuration key.

use super::key::Key;
use super::value::Check;

/// Type of a key's value, as DescribeConfigs names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// `true` or `false`.
    Boolean,
    /// Any text.
    Text,
    /// 32 bits.
    Int,
    /// 16 bits.
    Short,
    /// 64 bits.
    Long,
    /// A decimal number.
    Double,
    /// Comma-separated texts.
    List,
    /// Name of a Java class.
    Class,
    /// A secret.
    Password,
}

impl Type {
    /// `contains` for constants.
    pub(super) const fn is_among(self, types: &[Self]) -> bool {
        match types {
            [] => false,
            [first, rest @ ..] => first.code() == self.code() || self.is_among(rest),
        }
    }

    /// `ConfigType` of DescribeConfigs (KIP-569).
    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::Text => 2,
            Self::Int => 3,
            Self::Short => 4,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
            Self::Class => 8,
            Self::Password => 9,
        }
    }

    /// Kafka's name of the type in capitals, as in its error messages.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::Text => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }
}

/// Where a key may be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// On a topic.
    Topic,
    /// On a group.
    Group,
    /// Only when a broker starts.
    ReadOnly,
    /// Also at run time, for one broker.
    PerBroker,
    /// Also at run time, for one broker or for all.
    ClusterWide,
    /// Also at run time, but only for all brokers: the controller uses the value, and does not look at single brokers.
    AllBrokers,
    /// Also at run time, for one listener of one broker, with the prefix `listener.name.NAME.`.
    Listener,
    /// Also at run time, for one broker or for all, and in both cases for one listener or for all.
    ClusterOrListener,
}

impl Scope {
    /// Whether a value for one listener can be set at run time.
    #[must_use]
    pub const fn is_of_listeners(self) -> bool {
        matches!(self, Self::Listener | Self::ClusterOrListener)
    }
}

/// What Ottla does with a key; the text is one sentence for the documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It does what the text says.
    Honoured(&'static str),
    /// It is known but has no effect, for the reason given.
    NotUsed(&'static str),
}

/// A broker key that provides the default of a topic or group key.
#[derive(Clone, Copy, Debug)]
pub struct Synonym {
    pub key: &'static KeyDef,
    /// Factor for the broker key's value: 3,600,000 when it is in hours and the topic key in milliseconds.
    pub unit: i64,
}

/// Where a value comes from: `ConfigSource` of DescribeConfigs (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Set on the topic.
    Topic,
    /// Set at run time on one broker.
    DynamicBroker,
    /// Set at run time for all brokers.
    DynamicDefaultBroker,
    /// Set in the broker's file, on its command line or in its environment.
    StaticBroker,
    /// Set nowhere.
    Default,
    /// The level of a logger.
    BrokerLogger,
    /// Set on the group.
    Group,
}

impl Source {
    /// The number on the wire.
    #[must_use]
    pub const fn code(self) -> i8 {
        match self {
            Self::Topic => 1,
            Self::DynamicBroker => 2,
            Self::DynamicDefaultBroker => 3,
            Self::StaticBroker => 4,
            Self::Default => 5,
            Self::BrokerLogger => 6,
            Self::Group => 8,
        }
    }
}

/// The definition of a key, for code that gets the name at run time. Code that knows which key it needs uses a [`Key`].
#[derive(Clone, Debug)]
pub struct KeyDef {
    /// Kafka's name, or Ottla's own that begins with `ottla.`.
    pub name: &'static str,
    /// Type of its value.
    pub kind: Type,
    /// Default; `None` when an unset key has a meaning of its own.
    pub default: Option<&'static str>,
    /// Kafka's default where Ottla's differs.
    pub kafka_default: Option<Option<&'static str>>,
    /// Where it may be set.
    pub scope: Scope,
    /// Which values are allowed.
    pub check: Check,
    /// What Ottla does with it.
    pub status: Status,
    /// Whether its value is never shown.
    pub sensitive: bool,
    /// Whether it is honoured only at the start, although it can be set at run time as in Kafka.
    pub is_read_at_start: bool,
    /// Whether it is a throttle, which Kafka's tools set as part of other operations.
    pub is_throttle: bool,
    /// For a topic or group key: the broker keys that provide its default. The first one that is set counts.
    pub synonyms: &'static [Synonym],
    /// For a group key: the broker key with its lowest value.
    pub min: Option<&'static KeyDef>,
    /// For a group key: the broker key with its highest value.
    pub max: Option<&'static KeyDef>,
}

impl KeyDef {
    /// A row of the table.
    pub(super) const fn new(
        name: &'static str,
        kind: Type,
        default: Option<&'static str>,
        scope: Scope,
        check: Check,
        status: Status,
    ) -> Self {
        Self {
            name,
            kind,
            default,
            kafka_default: None,
            scope,
            check,
            status,
            sensitive: false,
            is_read_at_start: false,
            is_throttle: false,
            synonyms: &[],
            min: None,
            max: None,
        }
    }

    /// A topic or group key that overrides one broker key, and has its type, default and allowed values.
    pub(super) const fn overriding(
        name: &'static str,
        scope: Scope,
        synonym: &'static [Synonym; 1],
        status: Status,
    ) -> Self {
        let broker = synonym[0].key;
        Self::new(name, broker.kind, broker.default, scope, broker.check, status).synonyms(synonym)
    }

    /// Allows other values than the overridden broker key does.
    pub(super) const fn check(mut self, check: Check) -> Self {
        self.check = check;
        self
    }

    /// Names the broker key with the lowest value for groups.
    pub(super) const fn min(mut self, key: Key<i32>) -> Self {
        self.min = Some(key.definition);
        self
    }

    /// Names the broker key with the highest value for groups.
    pub(super) const fn max(mut self, key: Key<i32>) -> Self {
        self.max = Some(key.definition);
        self
    }

    /// Adds the broker keys that provide the default.
    pub(super) const fn synonyms(mut self, synonyms: &'static [Synonym]) -> Self {
        self.synonyms = synonyms;
        self
    }

    /// Notes Kafka's default, which is `default`, where Ottla's differs.
    pub(super) const fn differs_from_kafka(mut self, default: Option<&'static str>) -> Self {
        self.kafka_default = Some(default);
        self
    }

    /// Marks the value as one that is never shown.
    pub(super) const fn sensitive(mut self) -> Self {
        self.sensitive = true;
        self
    }

    /// Marks the key as one that is honoured only at the start.
    pub(super) const fn read_at_start(mut self) -> Self {
        self.is_read_at_start = true;
        self
    }

    /// Marks the key as a throttle.
    pub(super) const fn throttle(mut self) -> Self {
        self.is_throttle = true;
        self
    }

    /// Whether a change of it has an effect.
    #[must_use]
    pub const fn is_honoured(&self) -> bool {
        matches!(self.status, Status::Honoured(_))
    }

    /// Why a value that is set at run time has no effect; `None` if it has one.
    #[must_use]
    pub const fn why_ignored(&self) -> Option<&'static str> {
        match self.status {
            Status::Honoured(_) if self.is_read_at_start => Some("it is read only at the start"),
            Status::Honoured(_) => None,
            Status::NotUsed(why) => Some(why),
        }
    }

    /// Whether it cannot be changed while brokers run, as DescribeConfigs shows it. Keys that can only be changed for single listeners
    /// cannot be changed under their own name.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        match self.scope {
            Scope::ReadOnly | Scope::Listener => true,
            Scope::Topic | Scope::Group => !self.is_honoured(),
            Scope::PerBroker | Scope::ClusterWide | Scope::AllBrokers | Scope::ClusterOrListener => false,
        }
    }
}
