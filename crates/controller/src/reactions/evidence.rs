//! Derives from heartbeats which brokers are slow, which links are broken, and which brokers are running but cannot
//! reach the controller. Times are monotonic milliseconds.
//!
//! An acknowledgement takes a sync and a round trip, and the two are compared separately. The time that a leader waits for its followers
//! would not do: it cannot tell a slow leader from slow followers. Each broker reports its own syncs, while its responses are timed by the
//! others, so that it does not matter who leads.
//!
//! A broker is slow if the median of one of these measurements is above its threshold:
//!
//! * Syncs in its slowest log directory, per 2 MiB if they are larger: at least 30 ms, and ten times that of
//!   every peer.
//! * Responses to small requests, the slowest of every 0.4 seconds, as most other brokers measure them: at
//!   least 50 ms, and ten times that of every peer. So stalls of a process are only detected if they occur
//!   about once a second or more often.
//!
//! A broker's peers are the brokers of other racks, or all others if those are fewer than two. At least two
//! peers need measurements, and brokers measure only while they sync at least every two seconds. A broker
//! with a replica that is still catching up does not count as slow. A degraded broker counts as slow until it is
//! below half of the thresholds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_cluster::image::{BrokerImage, LatencyKind, MetadataImage, PartitionImage, Slowness};
use ottla_cluster::limits::TIMED_PEERS_MAX;
use ottla_cluster::links::Link;
use ottla_cluster::planted::{Bug, planted};
use ottla_cluster::timeouts::RELAPSE_MS;
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::ids::BrokerId;

use crate::partition_change::NO_LEADER;
use crate::placement::is_active;

/// What makes a broker slow. Responses have the higher floor, since they also wait on a broker that is merely busy.
const SLOW: Threshold = Threshold { sync_us: 30_000, response_us: 50_000, ratio: 10 };
/// What keeps a degraded broker from counting as fast.
const STILL_SLOW: Threshold = Threshold { sync_us: 15_000, response_us: 25_000, ratio: 5 };
/// A comparison needs this many other brokers, and a response time this many observers.
const PEERS_MIN: usize = 2;
/// The times of this many heartbeats of each broker are kept.
const HEARD_MAX: usize = 16;

/// For each broker that does not reach the controller, when it has last reached other coordinators.
pub(super) type Searching = BTreeMap<BrokerId, BTreeMap<i32, i64>>;

#[derive(Clone, Debug)]
pub(super) struct Evidence {
    /// How far apart brokers may notice the same change of the network.
    margin_ms: i64,
    session_ms: i64,
    reports: BTreeMap<BrokerId, Report>,
    /// The last result of [`Self::broken_links`].
    broken_links: BTreeSet<Link>,
}

/// From a broker's last heartbeat, whichever coordinator has received it.
#[derive(Clone, Debug, Default)]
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
    /// When it has last reached other coordinators, since its last heartbeat to the controller.
    contacts_ms: BTreeMap<i32, i64>,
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

impl Evidence {
    pub(super) fn new(margin_ms: i64, session_ms: i64) -> Self {
        Self { margin_ms, session_ms, reports: BTreeMap::new(), broken_links: BTreeSet::new() }
    }

    /// Returns whether the heartbeat shows a possible fault.
    pub(super) fn handle_heartbeat(&mut self, request: &BrokerHeartbeatRequest, now_ms: i64) -> bool {
        let report = self.note(request, now_ms);
        (report.wall_ms, report.min_isr) = (request.time_ms, request.min_insync_replicas);
        report.contacts_ms.clear();
        report.sync_us >= SLOW.sync_us
            || report.round_trips_us.iter().any(|(_, us)| *us >= SLOW.response_us)
            || !report.unreached_ms.is_empty()
    }

    /// A heartbeat has reached another coordinator instead of the controller.
    pub(super) fn handle_contact(&mut self, request: &BrokerHeartbeatRequest, coordinator: i32, at_ms: i64) {
        self.note(request, at_ms).contacts_ms.insert(coordinator, at_ms);
    }

    fn note(&mut self, request: &BrokerHeartbeatRequest, at_ms: i64) -> &mut Report {
        let first = || Report { received_ms: at_ms, ..Report::default() };
        let report = self.reports.entry(BrokerId(request.broker_id)).or_insert_with(first);
        if at_ms < report.received_ms {
            return report;
        }
        if report.heard_ms.back().is_none_or(|last_ms| at_ms - last_ms >= self.margin_ms / 4) {
            report.heard_ms.push_back(at_ms);
            report.heard_ms.drain(..report.heard_ms.len().saturating_sub(HEARD_MAX));
        }
        let unreached = request.unreached_brokers.iter().filter(|_| !planted(Bug::BrokenLinksIgnored));
        report.unreached_ms =
            unreached.map(|it| (BrokerId(it.broker_id), it.duration_ms.clamp(0, RELAPSE_MS))).collect();
        let round_trips = request.round_trips.iter().take(TIMED_PEERS_MAX);
        report.round_trips_us = round_trips.map(|it| (BrokerId(it.broker_id), it.median_us)).collect();
        (report.received_ms, report.sync_us) = (at_ms, request.sync_us);
        report
    }

    /// Forgets the brokers that are silent, or are out of service for another reason than their links.
    pub(super) fn forget_old(&mut self, image: &MetadataImage, now_ms: i64) {
        self.reports.retain(|id, it| {
            it.contacts_ms.retain(|_, at_ms| now_ms - *at_ms < self.session_ms);
            now_ms - it.received_ms <= self.session_ms
                && (is_active(image, *id) || !it.contacts_ms.is_empty())
        });
    }

    /// When a broker was last heard from, by the controller's monotonic clock and by its own wall clock.
    pub(super) fn last_heard(&self, id: BrokerId) -> Option<(i64, i64)> {
        self.reports.get(&id).map(|it| (it.received_ms, it.wall_ms))
    }

    /// The highest static `min.insync.replicas` of a broker if that exceeds the controller's, otherwise 0. As a leader, that broker would
    /// refuse writes to an ISR that the controller considers large enough.
    pub(super) fn min_isr_above(&self, own_min_isr: i32) -> i32 {
        self.reports.values().map(|report| report.min_isr).filter(|it| *it > own_min_isr).max().unwrap_or(0)
    }

    /// Silence alone does not show whether a broker is down. But one that cannot reach the controller turns to other
    /// coordinators, which report that. It counts after half a session, since sessions do not expire at the same instant.
    pub(super) fn searching(&self, silent_since_ms: impl Fn(BrokerId) -> i64, now_ms: i64) -> Searching {
        let since_ms = now_ms - self.session_ms / 2;
        let searching = self.reports.iter().filter(|(id, it)| {
            it.contacts_ms.values().any(|at_ms| *at_ms > since_ms) && silent_since_ms(**id) <= since_ms
        });
        searching.map(|(id, it)| (*id, it.contacts_ms.clone())).collect()
    }

    /// A link counts as broken only if its target was running in the middle of the outage: a broker that is dead or
    /// suspended is left to fencing. A heartbeat near either end of the outage proves nothing, since the target may have
    /// stopped just after it, or resumed just before it.
    ///
    /// Nobody tests the links to a fenced broker. Those that were broken stay so while it does not reach the controller.
    pub(super) fn broken_links(&mut self, image: &MetadataImage, searching: &Searching) -> BTreeSet<Link> {
        self.broken_links.retain(|link| searching.contains_key(&link.to) && !is_active(image, link.to));
        for (&from, report) in &self.reports {
            for &(to, duration_ms) in &report.unreached_ms {
                let middle =
                    report.received_ms - duration_ms + self.margin_ms..=report.received_ms - self.margin_ms;
                if self
                    .reports
                    .get(&to)
                    .is_some_and(|target| target.heard_ms.iter().any(|ms| middle.contains(ms)))
                {
                    self.broken_links.insert(Link { from, to });
                }
            }
        }
        self.broken_links.clone()
    }

    pub(super) fn slow_brokers(&self, image: &MetadataImage) -> BTreeMap<BrokerId, Slowness> {
        let latencies = LatencyKind::ALL.map(|kind| self.latencies(image, kind));
        let slowness = |broker: &BrokerImage| {
            let was_slow = broker.condition.degradation.is_some_and(|it| !it.cause.is_link());
            let threshold = if was_slow { &STILL_SLOW } else { &SLOW };
            let slowness = latencies.iter().find_map(|it| it.slowness(broker.id, threshold))?;
            (was_slow || !is_catching_up(image, broker)).then_some((broker.id, slowness))
        };
        image.brokers().filter_map(|broker| slowness(broker)).collect()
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

/// Whether a broker is copying a backlog, which may well saturate its disk or network.
fn is_catching_up(image: &MetadataImage, broker: &BrokerImage) -> bool {
    let is_behind = |partition: &PartitionImage| {
        partition.replicas.contains(&broker.id)
            && !partition.isr.contains(&broker.id)
            && !partition.degraded.contains(&broker.id)
            && partition.leader != NO_LEADER
            && !partition.is_leader_offline
            && broker.has_directory(partition.directory_on(broker.id))
    };
    image.topics().any(|topic| topic.partitions.iter().any(|partition| is_behind(partition)))
}
