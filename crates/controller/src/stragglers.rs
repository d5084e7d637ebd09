//! Finds brokers that are persistently much slower than their peers, from the latencies in heartbeats, and those
//! with broken links (see [`links`]). Both are degraded, but never at the same time: broken links come first.
//!
//! An acknowledgement takes a sync and a round trip, and the two are compared separately. The time that a leader waits for its followers
//! would not do: it cannot tell a slow leader from slow followers. Each broker reports its own syncs, while its responses are timed by the
//! others, so that it does not matter who leads.
//!
//! This is soft state. A new controller finds the degraded brokers in the metadata, and measures everything else anew.
//!
//! A broker is slow if the median of one of these measurements stays above its threshold for four seconds:
//!
//! * Syncs in its slowest log directory, per 2 MiB if they are larger: at least 30 ms, and ten times that of
//!   every peer.
//! * Responses to small requests, the slowest of every 0.4 seconds, as most other brokers measure them: at
//!   least 50 ms, and ten times that of every peer. So stalls of a process are only detected if they occur
//!   about once a second or more often.
//!
//! A broker's peers are the brokers of other racks, or all others if those are fewer than two. At least two
//! peers need measurements, and brokers measure only while they sync at least every two seconds. A broker
//! with a replica that is still catching up is not degraded. Only one broker, or the brokers of one rack, are
//! degraded at a time, and none while a broker with replicas is offline.
//!
//! A degraded broker hands over its leaderships and leaves the ISRs, with these exceptions:
//!
//! * It stays in an ISR, or returns to it, if that would have fewer than `min.insync.replicas` or fewer than
//!   two members. It also joins an ISR if a reassignment waits for it. New partitions with one or two
//!   replicas are placed on other brokers, unless they need its rack.
//! * It keeps leading the metadata quorum while the other responding voters do not form a majority.
//!
//! The broker recovers when it has been below half of the thresholds, or idle, for 30 seconds. That time
//! doubles whenever it is degraded again within an hour, up to 16 minutes. If any broker fails or begins a
//! controlled shutdown, a slow broker's degradation ends immediately.
//!
//! After such an early end, producers may get NOT_ENOUGH_REPLICAS until the slow broker has caught up, and
//! then writes wait for it again. An idempotent librdkafka producer builds up a backlog if it writes to many
//! partitions, since it sends one partition per request and has five requests in flight per broker: with
//! syncs of 400 ms, 300 partitions on one leader take at least 24 seconds.

mod links;

use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;

use ottla_cluster::features::{BROKEN_LINKS_LEVEL, OTTLA_FEATURE};
use ottla_cluster::image::{
    BrokerImage, Degradation, DegradationCause, LatencyKind, MetadataImage, PartitionImage, Slowness,
};
use ottla_cluster::limits::TIMED_PEERS_MAX;
use ottla_cluster::planted::{Bug, planted};
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::ids::BrokerId;

use super::partition_change::NO_LEADER;
use super::placement::is_active;

/// What makes a broker slow. Responses have the higher floor, since they also wait on a broker that is merely busy.
const SLOW: Threshold = Threshold { sync_us: 30_000, response_us: 50_000, ratio: 10 };
/// What keeps a degraded broker from counting as fast.
const STILL_SLOW: Threshold = Threshold { sync_us: 15_000, response_us: 25_000, ratio: 5 };
/// A comparison needs this many other brokers, and a response time this many observers.
const PEERS_MIN: usize = 2;
/// Heartbeats are gathered for this long before they are judged.
const GATHER_MS: i64 = 100;
/// The times of this many heartbeats of each broker are kept.
const HEARD_MAX: usize = 16;
/// Relapses double the time to recover, up to this multiple of the first.
const RECOVERY_FACTOR_MAX: i64 = 32;
/// A degradation is a relapse if it begins within this time after a recovery.
const RELAPSE_MS: i64 = 3_600_000;

/// How long a broker has to be slow or fast. The simulation uses shorter times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StragglerTiming {
    /// A broker is degraded when it has been slow for this long without interruption.
    pub slow_ms: i64,
    /// It returns when it has been fast for this long, unless it has had a relapse.
    pub recovery_ms: i64,
    /// How far apart brokers may notice the same change of the network. The choice of a broker with broken
    /// links has to stay the same for this long.
    pub link_ms: i64,
}

impl Default for StragglerTiming {
    fn default() -> Self {
        Self { slow_ms: 4000, recovery_ms: 30_000, link_ms: 1000 }
    }
}

/// The detector. Times are monotonic milliseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct Stragglers {
    timing: StragglerTiming,
    session_ms: i64,
    reports: BTreeMap<BrokerId, Report>,
    /// Brokers that are slow but not degraded, and since when.
    slow_since_ms: BTreeMap<BrokerId, i64>,
    /// Brokers that are to be degraded for broken links, and since when.
    culprit_since_ms: BTreeMap<BrokerId, i64>,
    /// Brokers that are degraded but fast, and since when.
    fast_since_ms: BTreeMap<BrokerId, i64>,
    /// When each broker has last recovered, and how long it had to be fast for that.
    recoveries: BTreeMap<BrokerId, (i64, i64)>,
    due_ms: Option<i64>,
    /// Index of the last metadata in which no partition had to change for a degraded broker.
    pub(super) settled_index: Option<i64>,
}

/// From a broker's last heartbeat.
#[derive(Clone, Debug)]
struct Report {
    received_ms: i64,
    wall_ms: i64,
    sync_us: i32,
    round_trips_us: Vec<(BrokerId, i32)>,
    /// The brokers that it cannot reach, and for how long.
    unreached_ms: Vec<(BrokerId, i64)>,
    /// When some of its recent heartbeats arrived.
    heard_ms: VecDeque<i64>,
    min_isr: i32,
}

/// A latency is high if it reaches the floor of its kind, and `ratio` times that of every peer.
struct Threshold {
    sync_us: i32,
    response_us: i32,
    ratio: i32,
}

/// The brokers for which a kind of latency is known, with its microseconds.
struct Latencies<'a> {
    kind: LatencyKind,
    brokers: BTreeMap<BrokerId, (&'a BrokerImage, i32)>,
}

impl Stragglers {
    pub(super) fn new(timing: StragglerTiming, session_ms: i64) -> Self {
        Self { timing, session_ms, ..Self::default() }
    }

    /// When [`Self::judge`] has to be called; `None` while all brokers are fast.
    pub(super) fn due_ms(&self) -> Option<i64> {
        self.due_ms
    }

    pub(super) fn handle_heartbeat(
        &mut self,
        image: &MetadataImage,
        request: &BrokerHeartbeatRequest,
        now_ms: i64,
    ) {
        let id = BrokerId(request.broker_id);
        let round_trips = request.round_trips.iter().take(TIMED_PEERS_MAX);
        let routes_around_links =
            image.feature(OTTLA_FEATURE) >= BROKEN_LINKS_LEVEL && !planted(Bug::BrokenLinksIgnored);
        let unreached = request.unreached_brokers.iter().filter(|_| routes_around_links);
        let mut heard_ms = self.reports.remove(&id).map(|it| it.heard_ms).unwrap_or_default();
        if heard_ms.back().is_none_or(|last_ms| now_ms - last_ms >= self.timing.link_ms / 4) {
            heard_ms.push_back(now_ms);
            heard_ms.drain(..heard_ms.len().saturating_sub(HEARD_MAX));
        }
        let report = Report {
            received_ms: now_ms,
            wall_ms: request.time_ms,
            sync_us: request.sync_us,
            round_trips_us: round_trips.map(|it| (BrokerId(it.broker_id), it.median_us)).collect(),
            unreached_ms: unreached
                .map(|it| (BrokerId(it.broker_id), it.duration_ms.clamp(0, RELAPSE_MS)))
                .collect(),
            heard_ms,
            min_isr: request.min_insync_replicas,
        };
        let is_high = report.sync_us >= SLOW.sync_us
            || report.round_trips_us.iter().any(|(_, us)| *us >= SLOW.response_us);
        let has_suspects = !self.slow_since_ms.is_empty() || !self.culprit_since_ms.is_empty();
        if is_high || !report.unreached_ms.is_empty() || has_suspects || image.degradation(id).is_some() {
            self.due_ms.get_or_insert(now_ms + GATHER_MS);
        }
        self.reports.insert(id, report);
    }

    /// Returns the brokers to degrade, and with `None` those to restore. A decision that is not committed is returned again.
    /// `own_min_isr` is the controller's static `min.insync.replicas`. `is_enabled` concerns only slow brokers.
    pub(super) fn judge(
        &mut self,
        image: &MetadataImage,
        is_enabled: bool,
        own_min_isr: i32,
        now_ms: i64,
    ) -> Vec<(BrokerId, Option<Degradation>)> {
        self.due_ms = None;
        self.reports.retain(|id, it| is_active(image, *id) && now_ms - it.received_ms <= self.session_ms);
        self.recoveries.retain(|_, (at_ms, _)| now_ms - *at_ms <= RELAPSE_MS);
        let (was_slow, was_fast) =
            (std::mem::take(&mut self.slow_since_ms), std::mem::take(&mut self.fast_since_ms));
        let broken = links::broken(&self.reports, self.timing.link_ms);
        let culprits = links::culprits(image, &broken);
        let mut changes = self.judge_links(image, &culprits, own_min_isr, now_ms);
        if !changes.is_empty() {
            return changes;
        }
        let latencies = LatencyKind::ALL.map(|kind| self.latencies(image, kind));
        let slowness =
            |id: BrokerId, threshold: &Threshold| latencies.iter().find_map(|it| it.slowness(id, threshold));

        for (&BrokerImage { id, .. }, Degradation { cause, recovery_ms, .. }) in image.degraded_brokers() {
            let is_slow = !cause.is_link() && slowness(id, &STILL_SLOW).is_some();
            // A link does not keep this broker degraded once its other end is degraded for it.
            let is_cut_off = culprits.contains_key(&id)
                || broken
                    .iter()
                    .filter_map(|link| link.peer_of(id))
                    .any(|peer| !culprits.contains_key(&peer) || image.degradation(peer).is_none());
            if !is_enabled && !cause.is_link() {
                changes.push((id, None));
            } else if !is_slow && !is_cut_off {
                let since_ms = was_fast.get(&id).copied().unwrap_or(now_ms);
                self.fast_since_ms.insert(id, since_ms);
                if now_ms - since_ms >= recovery_ms {
                    self.recoveries.insert(id, (now_ms, recovery_ms));
                    changes.push((id, None));
                }
            }
        }

        let has_broken_link =
            !broken.is_empty() || image.degraded_brokers().any(|(_, it)| it.cause.is_link());
        if !is_enabled || has_broken_link || lacks_broker(image) {
            return changes;
        }
        let mut degraded: Vec<&BrokerImage> = image.degraded_brokers().map(|(broker, _)| broker).collect();
        for broker in image.brokers().filter(|broker| broker.condition.degradation.is_none()) {
            let id = broker.id;
            let Some((slowness, report)) = slowness(id, &SLOW).zip(self.reports.get(&id)) else { continue };
            if !degraded.iter().all(|other| share_rack(broker, other)) || is_catching_up(image, broker) {
                continue;
            }
            let since_ms = was_slow.get(&id).copied().unwrap_or(now_ms);
            self.slow_since_ms.insert(id, since_ms);
            // By the time of the report: the last heartbeat of a suspended process is no evidence of persistence.
            if report.received_ms - since_ms >= self.timing.slow_ms {
                changes.push((id, Some(self.degradation(id, DegradationCause::Slow(slowness), own_min_isr))));
                degraded.push(broker);
            }
        }
        changes
    }

    /// Degrades the brokers that explain the broken links, once that choice is stable. All other degraded brokers
    /// are restored then, since the ISRs may need them.
    fn judge_links(
        &mut self,
        image: &MetadataImage,
        culprits: &BTreeMap<BrokerId, DegradationCause>,
        own_min_isr: i32,
        now_ms: i64,
    ) -> Vec<(BrokerId, Option<Degradation>)> {
        let before = std::mem::take(&mut self.culprit_since_ms);
        let mut changes = Vec::new();
        for (&id, cause) in culprits {
            if image.degradation(id).is_some_and(|it| discriminant(&it.cause) == discriminant(cause)) {
                continue;
            }
            let since_ms = before.get(&id).copied().unwrap_or(now_ms);
            self.culprit_since_ms.insert(id, since_ms);
            if now_ms - since_ms >= self.timing.link_ms {
                changes.push((id, Some(self.degradation(id, *cause, own_min_isr))));
            }
        }
        if !changes.is_empty() {
            let others = image.degraded_brokers().filter(|(broker, _)| !culprits.contains_key(&broker.id));
            changes.extend(others.map(|(broker, _)| (broker.id, None)));
        }
        changes
    }

    /// A degradation that begins now, of a broker that has a report.
    fn degradation(&self, id: BrokerId, cause: DegradationCause, own_min_isr: i32) -> Degradation {
        let (recovery_ms, isr_min) = (self.recovery_ms(id), self.higher_min_isr(own_min_isr));
        Degradation { since_ms: self.reports[&id].wall_ms, cause, recovery_ms, isr_min }
    }

    fn recovery_ms(&self, id: BrokerId) -> i64 {
        let first_ms = self.timing.recovery_ms;
        self.recoveries
            .get(&id)
            .map_or(first_ms, |(_, last_ms)| (2 * last_ms).min(RECOVERY_FACTOR_MAX * first_ms))
    }

    /// The highest static `min.insync.replicas` of a broker if that exceeds the controller's, otherwise 0. As a leader, that broker would
    /// refuse writes to an ISR that the controller considers large enough.
    fn higher_min_isr(&self, own_min_isr: i32) -> i32 {
        self.reports.values().map(|report| report.min_isr).filter(|it| *it > own_min_isr).max().unwrap_or(0)
    }

    fn latencies<'a>(&self, image: &'a MetadataImage, kind: LatencyKind) -> Latencies<'a> {
        let known: Vec<(BrokerId, i32)> = match kind {
            LatencyKind::Sync => self.reports.iter().map(|(id, report)| (*id, report.sync_us)).collect(),
            LatencyKind::Response => self.response_times(),
        };
        let known = known.into_iter().filter(|(_, us)| *us > 0);
        Latencies {
            kind,
            brokers: known.filter_map(|(id, us)| Some((id, (&**image.broker(id)?, us)))).collect(),
        }
    }

    /// For each broker, the time that more than half of its observers have measured at least. To a slow observer, all others seem slow.
    fn response_times(&self) -> Vec<(BrokerId, i32)> {
        let mut observed: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
        for (id, us) in self.reports.values().flat_map(|report| &report.round_trips_us) {
            observed.entry(*id).or_default().push(*us);
        }
        observed.retain(|_, times| times.len() >= PEERS_MIN);
        observed.values_mut().for_each(|times| times.sort_unstable());
        observed.into_iter().map(|(id, times)| (id, times[(times.len() - 1) / 2])).collect()
    }
}

impl Latencies<'_> {
    /// A broker's peers are those of other racks, since its own rack may be slow as a whole. If these are too few, all others are.
    fn slowness(&self, id: BrokerId, threshold: &Threshold) -> Option<Slowness> {
        let floor_us = match self.kind {
            LatencyKind::Sync => threshold.sync_us,
            LatencyKind::Response => threshold.response_us,
        };
        let (broker, latency_us) = *self.brokers.get(&id).filter(|(_, us)| *us >= floor_us)?;
        let slowest = |with_own_rack: bool| {
            let peers = self
                .brokers
                .values()
                .filter(|(peer, _)| peer.id != id && (with_own_rack || !share_rack(broker, peer)));
            peers.clone().map(|(_, us)| *us).max().filter(|_| peers.count() >= PEERS_MIN)
        };
        let peer_latency_us = slowest(false).or_else(|| slowest(true))?;
        (latency_us / threshold.ratio >= peer_latency_us).then_some(Slowness {
            kind: self.kind,
            latency_us,
            peer_latency_us,
        })
    }
}

fn share_rack(one: &BrokerImage, other: &BrokerImage) -> bool {
    one.rack.is_some() && one.rack == other.rack
}

/// Whether a broker with replicas is offline or about to stop.
fn lacks_broker(image: &MetadataImage) -> bool {
    image.brokers().any(|it| !is_active(image, it.id) && image.usage().broker_load(it.id).replicas > 0)
}

/// Whether a broker is copying a backlog, which may well saturate its disk or network.
fn is_catching_up(image: &MetadataImage, broker: &BrokerImage) -> bool {
    let is_behind = |partition: &PartitionImage| {
        partition.replicas.contains(&broker.id)
            && !partition.isr.contains(&broker.id)
            && partition.leader != NO_LEADER
            && !partition.is_leader_offline
            && broker.has_directory(partition.directory_on(broker.id))
    };
    image.topics().any(|topic| topic.partitions.iter().any(|partition| is_behind(partition)))
}
