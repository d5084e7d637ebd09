//! Why work is kept away from a broker that is online: an operator has cordoned it, or the controller has degraded it for being slow.

use std::fmt;

use ottla_protocol::generated::records::BrokerConditionRecord;
use ottla_protocol::ids::BrokerId;

use super::{ApplyError, BrokerImage, MetadataImage, MetadataRecord, Resource};
use crate::config::keys::broker::CORDONED_LOG_DIRS;
use crate::features::{BROKER_CONDITIONS_LEVEL, OTTLA_FEATURE};

/// The entry of `cordoned.log.dirs` that stands for all log directories.
pub const ALL_LOG_DIRS: &str = "*";

/// The condition of a broker under its present registration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerCondition {
    /// What its heartbeats say. Decisions use [`MetadataImage::is_cordoned`].
    pub are_all_dirs_cordoned: bool,
    /// `None` unless it is degraded.
    pub degradation: Option<Degradation>,
}

/// The controller's decision to route around a slow broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Degradation {
    /// When it began, by the broker's wall clock.
    pub since_ms: i64,
    /// The measurements at that time.
    pub slowness: Slowness,
    /// How long the broker has to be fast before it returns.
    pub recovery_ms: i64,
    /// The broker only leaves ISRs that keep this many members, even if the controller knows of a lower `min.insync.replicas`.
    pub isr_min: i32,
}

/// A broker's latency beside that of its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slowness {
    /// What was measured.
    pub kind: LatencyKind,
    /// The broker's median.
    pub latency_us: i32,
    /// The median of the slowest peer.
    pub peer_latency_us: i32,
}

/// The parts of the time that an acknowledgement takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatencyKind {
    /// A sync in the slowest log directory.
    Sync = 1,
    /// The response to another broker's request that needs no disk. It shows a slow network or processor.
    Response = 2,
}

impl LatencyKind {
    pub const ALL: [Self; 2] = [Self::Sync, Self::Response];

    /// The word for it in messages and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Sync => "syncs",
            Self::Response => "responses",
        }
    }
}

impl fmt::Display for Slowness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [own_ms, peer_ms] = [self.latency_us, self.peer_latency_us].map(|us| f64::from(us) / 1000.0);
        write!(f, "{} take {own_ms:.0} ms, {peer_ms:.1} ms on the others", self.kind.name())
    }
}

impl BrokerCondition {
    pub(super) fn from_record(record: &BrokerConditionRecord) -> Result<Self, ApplyError> {
        let BrokerConditionRecord {
            degraded_by,
            since_ms,
            latency_us,
            peer_latency_us,
            recovery_ms,
            isr_min,
            ..
        } = *record;
        let kind = LatencyKind::ALL.into_iter().find(|kind| *kind as i8 == degraded_by);
        if kind.is_none() && degraded_by != 0 {
            return Err(ApplyError(format!("a broker is degraded for the unknown cause {degraded_by}")));
        }
        let slowness = kind.map(|kind| Slowness { kind, latency_us, peer_latency_us });
        let degradation = slowness.map(|slowness| Degradation { since_ms, slowness, recovery_ms, isr_min });
        Ok(Self { are_all_dirs_cordoned: record.all_dirs_cordoned, degradation })
    }

    /// The record that gives `broker` this condition.
    pub fn record(self, broker: &BrokerImage) -> MetadataRecord {
        let healthy = BrokerConditionRecord {
            broker_id: broker.id.0,
            broker_epoch: broker.epoch,
            all_dirs_cordoned: self.are_all_dirs_cordoned,
            ..BrokerConditionRecord::default()
        };
        let Some(Degradation { since_ms, slowness, recovery_ms, isr_min }) = self.degradation else {
            return healthy.into();
        };
        let Slowness { kind, latency_us, peer_latency_us } = slowness;
        BrokerConditionRecord {
            degraded_by: kind as i8,
            since_ms,
            latency_us,
            peer_latency_us,
            recovery_ms,
            isr_min,
            ..healthy
        }
        .into()
    }
}

impl MetadataImage {
    /// Why a broker is degraded; `None` if it is not.
    #[must_use]
    pub fn degradation(&self, id: BrokerId) -> Option<Degradation> {
        self.broker(id)?.condition.degradation
    }

    /// The degraded brokers: none, one, or some of one rack.
    pub fn degraded_brokers(&self) -> impl Iterator<Item = (&BrokerImage, Degradation)> {
        self.brokers().filter_map(|broker| Some((&**broker, broker.condition.degradation?)))
    }

    /// Whether all log directories of a broker are cordoned (KIP-1066). A dynamic value of all or none takes effect immediately, even if
    /// the broker is offline. Only the broker can interpret paths and its static configuration.
    #[must_use]
    pub fn is_cordoned(&self, id: BrokerId) -> bool {
        match self.config(&Resource::Broker(id)).get(CORDONED_LOG_DIRS.name).map(String::as_str) {
            Some("") => false,
            Some(ALL_LOG_DIRS) => self.feature(OTTLA_FEATURE) >= BROKER_CONDITIONS_LEVEL,
            _ => self.broker(id).is_some_and(|broker| broker.condition.are_all_dirs_cordoned),
        }
    }

    pub(super) fn condition_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let affected = self.brokers().filter(|broker| broker.condition != BrokerCondition::default());
        affected.map(|broker| broker.condition.record(broker))
    }
}
