//! Why work is kept away from a broker that is online: an operator has cordoned it, or the controller has degraded it for being slow
//! or having a broken link.

use std::collections::BTreeSet;
use std::fmt;

use ottla_protocol::generated::records::BrokerConditionRecord;
use ottla_protocol::ids::BrokerId;

use super::{ApplyError, BrokerImage, MetadataImage, MetadataRecord, Resource};
use crate::config::keys::broker::CORDONED_LOG_DIRS;
use crate::links::Link;

/// The entry of `cordoned.log.dirs` that stands for all log directories.
pub const ALL_LOG_DIRS: &str = "*";

/// The condition of a broker under its present registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerCondition {
    /// What its heartbeats say. Decisions use [`MetadataImage::is_cordoned`].
    pub are_all_dirs_cordoned: bool,
    /// `None` unless it is degraded.
    pub degradation: Option<Degradation>,
    /// The broken links of a degraded broker. Empty in records of feature level 12, where only the cause names one of them.
    pub broken_links: BTreeSet<Link>,
}

/// The controller's decision to route around a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Degradation {
    /// When it began, by the broker's wall clock.
    pub since_ms: i64,
    /// What was observed at that time.
    pub cause: DegradationCause,
    /// How long the broker has to be healthy before it returns.
    pub recovery_ms: i64,
    /// The broker only leaves ISRs that keep this many members, even if the controller knows of a lower `min.insync.replicas`.
    pub isr_min: i32,
}

/// Why a broker is degraded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DegradationCause {
    /// It is much slower than its peers.
    Slow(Slowness),
    /// This other broker cannot reach it, and so cannot follow it. The opposite direction may be broken too.
    UnreachableFrom(BrokerId),
    /// It cannot reach this other broker, but all brokers reach it. So it can lead, but not follow.
    CannotReach(BrokerId),
}

/// Values of `BrokerConditionRecord.DegradedBy`, besides those of [`LatencyKind`].
const UNREACHABLE_FROM: i8 = 3;
const CANNOT_REACH: i8 = 4;

impl DegradationCause {
    /// The measurements, unless the cause is a broken link.
    #[must_use]
    pub fn slowness(self) -> Option<Slowness> {
        match self {
            Self::Slow(slowness) => Some(slowness),
            Self::UnreachableFrom(_) | Self::CannotReach(_) => None,
        }
    }

    /// Whether the cause is a broken link.
    #[must_use]
    pub fn is_link(self) -> bool {
        self.slowness().is_none()
    }

    /// The other end of the broken link.
    #[must_use]
    pub fn peer(self) -> Option<BrokerId> {
        match self {
            Self::Slow(_) => None,
            Self::UnreachableFrom(peer) | Self::CannotReach(peer) => Some(peer),
        }
    }

    /// The word for it in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.slowness().map_or("link", |it| it.kind.name())
    }
}

impl fmt::Display for DegradationCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Slow(slowness) => slowness.fmt(f),
            Self::UnreachableFrom(peer) => write!(f, "broker {peer} could not reach it"),
            Self::CannotReach(peer) => write!(f, "it could not reach broker {peer}"),
        }
    }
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
        let cause = match (kind, degraded_by) {
            (Some(kind), _) => Some(DegradationCause::Slow(Slowness { kind, latency_us, peer_latency_us })),
            (None, UNREACHABLE_FROM) => Some(DegradationCause::UnreachableFrom(BrokerId(record.peer_id))),
            (None, CANNOT_REACH) => Some(DegradationCause::CannotReach(BrokerId(record.peer_id))),
            (None, 0) => None,
            (None, _) => {
                return Err(ApplyError(format!("a broker is degraded for the unknown cause {degraded_by}")));
            }
        };
        let degradation = cause.map(|cause| Degradation { since_ms, cause, recovery_ms, isr_min });
        let me = BrokerId(record.broker_id);
        let outbound = record.unreached_brokers.iter().map(|to| Link { from: me, to: BrokerId(*to) });
        let inbound = record.unreachable_from.iter().map(|from| Link { from: BrokerId(*from), to: me });
        let broken_links = outbound.chain(inbound).collect();
        Ok(Self { are_all_dirs_cordoned: record.all_dirs_cordoned, degradation, broken_links })
    }

    /// Whether a link of the broker `me`, which has this condition, counts as broken. If the broken links are not known individually,
    /// all do that the cause does not rule out.
    #[must_use]
    pub fn breaks(&self, me: BrokerId, link: Link) -> bool {
        if !self.broken_links.is_empty() {
            return self.broken_links.contains(&link);
        }
        match self.degradation.map(|it| it.cause) {
            Some(DegradationCause::UnreachableFrom(_)) => link.peer_of(me).is_some(),
            Some(DegradationCause::CannotReach(_)) => link.from == me,
            Some(DegradationCause::Slow(_)) | None => false,
        }
    }

    /// The record that gives `broker` this condition.
    pub fn record(&self, broker: &BrokerImage) -> MetadataRecord {
        let healthy = BrokerConditionRecord {
            broker_id: broker.id.0,
            broker_epoch: broker.epoch,
            all_dirs_cordoned: self.are_all_dirs_cordoned,
            ..BrokerConditionRecord::default()
        };
        let Some(Degradation { since_ms, cause, recovery_ms, isr_min }) = self.degradation else {
            return healthy.into();
        };
        let links = || self.broken_links.iter();
        let degraded = BrokerConditionRecord {
            since_ms,
            recovery_ms,
            isr_min,
            unreached_brokers: links().filter(|it| it.from == broker.id).map(|it| it.to.0).collect(),
            unreachable_from: links().filter(|it| it.to == broker.id).map(|it| it.from.0).collect(),
            ..healthy
        };
        match cause {
            DegradationCause::Slow(Slowness { kind, latency_us, peer_latency_us }) => {
                BrokerConditionRecord { degraded_by: kind as i8, latency_us, peer_latency_us, ..degraded }
            }
            DegradationCause::UnreachableFrom(peer) => {
                BrokerConditionRecord { degraded_by: UNREACHABLE_FROM, peer_id: peer.0, ..degraded }
            }
            DegradationCause::CannotReach(peer) => {
                BrokerConditionRecord { degraded_by: CANNOT_REACH, peer_id: peer.0, ..degraded }
            }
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

    /// The degraded brokers.
    pub fn degraded_brokers(&self) -> impl Iterator<Item = (&BrokerImage, Degradation)> {
        self.brokers().filter_map(|broker| Some((&**broker, broker.condition.degradation?)))
    }

    /// Whether all log directories of a broker are cordoned (KIP-1066). A dynamic value of all or none takes effect immediately, even if
    /// the broker is offline. Only the broker can interpret paths and its static configuration.
    #[must_use]
    pub fn is_cordoned(&self, id: BrokerId) -> bool {
        match self.config(&Resource::Broker(id)).get(CORDONED_LOG_DIRS.name).map(String::as_str) {
            Some("") => false,
            Some(ALL_LOG_DIRS) => true,
            _ => self.broker(id).is_some_and(|broker| broker.condition.are_all_dirs_cordoned),
        }
    }

    pub(super) fn condition_records(&self) -> impl Iterator<Item = MetadataRecord> {
        let affected = self.brokers().filter(|broker| broker.condition != BrokerCondition::default());
        affected.map(|broker| broker.condition.record(broker))
    }
}
