//! Brokers whose disk or network is slow for a while, often again and again. These episodes overlap with all other faults, and with each
//! other. Syncs are timed as in a real broker, while round trips are computed from the delays.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use ottla_cluster::image::{LatencyKind, MetadataImage};
use ottla_cluster::latency::LatencyWindow;
use ottla_controller::StragglerTiming;
use ottla_protocol::generated::broker_heartbeat::{BrokerHeartbeatRequest, RoundTrip};

use crate::faults::{FIRST_US, HEALED_US};
use crate::message::Address;
use crate::random::Random;

/// Short enough for degradations between other faults, and for the longest recovery to end within a run.
pub(crate) const TIMING: StragglerTiming = StragglerTiming { slow_ms: 300, recovery_ms: 250, link_ms: 500 };
const ROUND_TRIP_US: u64 = 700;

/// Without episodes, brokers report no latencies.
#[derive(Debug, Default)]
pub(crate) struct SlowNodes {
    episodes: Vec<Episode>,
    sync_times: BTreeMap<Address, LatencyWindow>,
}

#[derive(Debug)]
struct Episode {
    broker: Address,
    kind: LatencyKind,
    during_us: Range<u64>,
    delay_us: u64,
}

impl SlowNodes {
    pub(crate) fn draw(random: &mut Random, brokers: Address) -> Self {
        let (mut episodes, mut broker, mut from_us) = (Vec::new(), 1, FIRST_US / 3);
        while from_us < HEALED_US {
            if episodes.is_empty() || random.one_in(3) {
                broker = random.between(1, brokers.into()) as Address;
            }
            let kind = if random.one_in(2) { LatencyKind::Sync } else { LatencyKind::Response };
            let length_us = random.between(500_000, 10_000_000);
            let during_us = from_us..HEALED_US.min(from_us + length_us);
            episodes.push(Episode { broker, kind, during_us, delay_us: random.between(40_000, 200_000) });
            from_us += random.between(length_us * 3 / 4, length_us + 3_000_000);
        }
        Self { episodes, sync_times: BTreeMap::new() }
    }

    fn delay_us(&self, now_us: u64, kind: LatencyKind, nodes: &[Address]) -> u64 {
        let active = self.episodes.iter().filter(|it| it.kind == kind && it.during_us.contains(&now_us));
        active.filter(|it| nodes.contains(&it.broker)).map(|it| it.delay_us).max().unwrap_or(0)
    }

    /// How much longer a message takes between these nodes.
    pub(crate) fn message_delay_us(&self, now_us: u64, from: Address, to: Address) -> u64 {
        self.delay_us(now_us, LatencyKind::Response, &[from, to])
    }

    /// Returns how long a sync takes that would otherwise take `usual_us`.
    pub(crate) fn begin_sync(&mut self, now_us: u64, broker: Address, usual_us: u64) -> u64 {
        let takes_us = usual_us + self.delay_us(now_us, LatencyKind::Sync, &[broker]);
        let window = self.sync_times.entry(broker).or_default();
        window.add(Duration::from_micros(now_us + takes_us), Duration::from_micros(takes_us));
        takes_us
    }

    /// A heartbeat with only the latencies.
    pub(crate) fn heartbeat(
        &self,
        now_us: u64,
        broker: Address,
        image: &MetadataImage,
    ) -> BrokerHeartbeatRequest {
        if self.episodes.is_empty() {
            return BrokerHeartbeatRequest::default();
        }
        let peers =
            image.serving_brokers().into_keys().map(|id| id.0.cast_unsigned()).filter(|it| *it != broker);
        let round_trips = peers.map(|peer| RoundTrip {
            broker_id: peer.cast_signed(),
            median_us: i32::try_from(ROUND_TRIP_US + 2 * self.message_delay_us(now_us, broker, peer))
                .expect("delays are short"),
            ..RoundTrip::default()
        });
        let sync_us = self.sync_times.get(&broker).and_then(|it| it.median_us(Duration::from_micros(now_us)));
        BrokerHeartbeatRequest {
            sync_us: sync_us.unwrap_or(0),
            round_trips: round_trips.collect(),
            ..BrokerHeartbeatRequest::default()
        }
    }
}
