//! Counts the bytes of records that cross zones, by topic and cause, and remembers the clients that they belong to. `ottla cost` turns
//! them into prices. Only brokers with a rack count.

use std::fmt::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Instant;

use dashmap::DashMap;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::zones::ClientZone;
pub use ottla_protocol::field_values::ZoneCause as Cause;
use ottla_protocol::ids::Uuid;
use ottla_transport::server::ConnectionInfo;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use super::pipelines::Pipelines;
pub use super::relay::RelayMetrics;
use super::{Counter, View, look};
use crate::clock::now_ms;
use crate::limits::{METRICS_SERIES_MAX, REMEMBERED_MS_MAX, WRITERS_MAX};
use crate::observations::recent::{Entry, Recent, Sender, cut};

/// The way that records have taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Between zones.
    Crossed,
    /// To another zone through the bucket.
    Relayed,
    /// To or from a client whose zone is unknown, or has no broker.
    Unknown,
    /// To or from a client in this broker's zone.
    Local,
}

const ROUTES: [&str; 4] = ["crossed", "relayed", "unknown", "local"];

/// Bytes by [`Cause`] and [`Route`].
type Bytes<T> = [[T; ROUTES.len()]; Cause::ALL.len()];

/// The bytes of one topic since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicBytes {
    /// Empty for all topics beyond `METRICS_SERIES_MAX`.
    pub topic: Arc<str>,
    bytes: Bytes<u64>,
}

impl TopicBytes {
    pub fn get(&self, cause: Cause, route: Route) -> u64 {
        self.bytes[cause as usize][route as usize]
    }
}

/// What a client that is not known to be in this broker's zone has written to a topic, or read from it.
#[derive(Clone, Debug)]
pub struct DistantClient {
    pub topic_id: Uuid,
    pub cause: Cause,
    /// Empty if it is unknown.
    pub zone: Box<str>,
    pub zone_has_broker: bool,
    pub bytes: u64,
}

/// The locks of its maps are leaves.
pub struct ZoneTraffic {
    /// Topics beyond [`METRICS_SERIES_MAX`] are counted together, under zeros.
    topics: DashMap<Uuid, Bytes<Counter>>,
    topic_count: AtomicUsize,
    has_overflowed: AtomicBool,
    clients: Recent<DistantClient>,
    pub pipelines: Pipelines,
    started: Instant,
    image: View<Option<Arc<MetadataImage>>>,
}

impl Default for ZoneTraffic {
    fn default() -> Self {
        Self {
            topics: DashMap::new(),
            topic_count: AtomicUsize::new(0),
            has_overflowed: AtomicBool::new(false),
            clients: Recent::new(WRITERS_MAX),
            pipelines: Pipelines::default(),
            started: Instant::now(),
            image: View::default(),
        }
    }
}

impl ZoneTraffic {
    /// Records of one topic that a client has sent to this broker or got from it. `own_rack` is this broker's.
    pub fn count_client(
        &self,
        connection: &ConnectionInfo,
        zone: &ClientZone,
        own_rack: &str,
        topic: Uuid,
        cause: Cause,
        bytes: usize,
    ) {
        if bytes == 0 {
            return;
        }
        if cause == Cause::Producers {
            self.pipelines.note_write(connection, topic);
        }
        let (route, zone) = match zone {
            ClientZone::Rack(rack) if **rack == *own_rack => {
                return self.count(topic, cause, &[(Route::Local, bytes)]);
            }
            ClientZone::Rack(rack) => (Route::Crossed, &**rack),
            ClientZone::Other(name) => (Route::Unknown, cut(name)),
            ClientZone::Unknown => (Route::Unknown, ""),
        };
        self.count(topic, cause, &[(route, bytes)]);
        let zone_has_broker = route == Route::Crossed;
        let new = || DistantClient { topic_id: topic, cause, zone: zone.into(), zone_has_broker, bytes: 0 };
        let about = (topic, cause, zone, zone_has_broker);
        self.clients.note(Sender::of(connection), about, now_ms(), new, |it| it.value.bytes += bytes as u64);
    }

    /// Between this broker and a broker in another zone: `sent_bytes` crossed zones, and `relayed_bytes` went through the bucket
    /// instead. Only the leader counts them. Between an entry and the leader, the cause is that of the client.
    pub fn count_brokers(&self, topic: Uuid, cause: Cause, sent_bytes: usize, relayed_bytes: usize) {
        if sent_bytes > 0 || relayed_bytes > 0 {
            self.count(topic, cause, &[(Route::Crossed, sent_bytes), (Route::Relayed, relayed_bytes)]);
        }
    }

    /// Sets the source of the topics' names.
    pub fn set_image(&self, view: impl Fn() -> Arc<MetadataImage> + Send + Sync + 'static) {
        *self.image.lock().expect("no panic while it is held") = Some(Arc::new(move || Some(view())));
    }

    /// When the counting began.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// The topics that exist, by name.
    pub fn topics(&self) -> Vec<TopicBytes> {
        let image = look(&self.image);
        let named = self.topics.iter().filter_map(|entry| {
            let id = entry.key();
            let topic =
                if id.is_zero() { Arc::default() } else { image.as_ref()?.topic_by_id(id)?.name.clone() };
            Some(TopicBytes { topic, bytes: entry.each_ref().map(|it| it.each_ref().map(Counter::get)) })
        });
        let mut all: Vec<_> = named.collect();
        all.sort_unstable_by(|a, b| a.topic.cmp(&b.topic));
        all
    }

    /// What `pick` makes of the clients, in no order.
    pub fn clients<R>(&self, pick: impl FnMut(&Entry<DistantClient>) -> Option<R>) -> Vec<R> {
        self.clients.find(pick)
    }

    /// Whether topics or clients are missing for lack of room.
    pub fn is_incomplete(&self) -> bool {
        self.has_overflowed.load(Relaxed) || self.clients.has_lost_since(now_ms() - REMEMBERED_MS_MAX)
    }

    /// Forgets deleted topics and idle clients, and makes room for new clients.
    pub fn sweep(&self) {
        let now_ms = now_ms();
        self.clients.retain(|entry| now_ms - entry.noted_ms <= REMEMBERED_MS_MAX);
        self.clients.make_room(now_ms, |_| true);
        self.pipelines.sweep();
        // The ids are taken before the image, so that it has all topics that were counted.
        let ids: Vec<Uuid> = self.topics.iter().map(|entry| *entry.key()).collect();
        let Some(image) = look(&self.image) else { return };
        for id in ids.iter().filter(|id| !id.is_zero() && image.topic_by_id(id).is_none()) {
            self.topic_count.fetch_sub(usize::from(self.topics.remove(id).is_some()), Relaxed);
        }
    }

    fn count(&self, topic: Uuid, cause: Cause, amounts: &[(Route, usize)]) {
        let add = |counters: &Bytes<Counter>| {
            for &(route, bytes) in amounts {
                counters[cause as usize][route as usize].add(bytes as u64);
            }
        };
        if let Some(counters) = self.topics.get(&topic) {
            return add(&counters);
        }
        if self.topic_count.load(Relaxed) >= METRICS_SERIES_MAX {
            self.has_overflowed.store(true, Relaxed);
            return add(&self.topics.entry(Uuid::ZERO).or_default());
        }
        add(&self.topics.entry(topic).or_insert_with(|| {
            self.topic_count.fetch_add(1, Relaxed);
            Bytes::default()
        }));
    }

    pub(super) fn encode(&self, e: &mut DescriptorEncoder) -> Result<(), Error> {
        let help = "Bytes of records by `topic`, `cause` (producers, replication, consumers) and `route`: `crossed` zones, `relayed` through the bucket, `local` to a client's zone, or `unknown` like that zone; only with `broker.rack`";
        let mut family = e.encode_descriptor("topic_zone_bytes", help, None, MetricType::Counter)?;
        for of in self.topics() {
            for (cause, bytes) in Cause::ALL.into_iter().zip(of.bytes) {
                for (route, bytes) in ROUTES.into_iter().zip(bytes).filter(|(_, bytes)| *bytes > 0) {
                    let labels = [("topic", &*of.topic), ("cause", cause.name()), ("route", route)];
                    family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, f64>(&bytes, None)?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    const TOPIC: Uuid = Uuid([7; 16]);

    fn bytes_of(traffic: &ZoneTraffic, topic: Uuid, cause: Cause) -> [u64; 4] {
        traffic.topics.get(&topic).unwrap()[cause as usize].each_ref().map(Counter::get)
    }

    #[test]
    fn bytes_are_counted_by_route_and_distant_clients_are_remembered() {
        let traffic = ZoneTraffic::default();
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let connection = ConnectionInfo::new(1, address, address, "TEST".into());
        for (zone, bytes) in [
            (ClientZone::Rack("a".into()), 1),
            (ClientZone::Rack("b".into()), 10),
            (ClientZone::Rack("b".into()), 10),
            (ClientZone::Other("x".into()), 100),
            (ClientZone::Unknown, 1000),
        ] {
            traffic.count_client(&connection, &zone, "a", TOPIC, Cause::Consumers, bytes);
        }
        traffic.count_brokers(TOPIC, Cause::Replication, 3, 40);
        assert_eq!(bytes_of(&traffic, TOPIC, Cause::Consumers), [20, 0, 1100, 1]);
        assert_eq!(bytes_of(&traffic, TOPIC, Cause::Replication), [3, 40, 0, 0]);
        let mut clients =
            traffic.clients(|it| Some((it.value.bytes, it.value.zone.to_string(), it.value.zone_has_broker)));
        clients.sort();
        assert_eq!(clients, [(20, "b".into(), true), (100, "x".into(), false), (1000, String::new(), false)]);
    }

    #[test]
    fn topics_beyond_the_limit_are_counted_together_until_others_are_deleted() {
        let traffic = ZoneTraffic::default();
        for number in 1..=METRICS_SERIES_MAX as u128 + 2 {
            traffic.count_brokers(Uuid(number.to_le_bytes()), Cause::Replication, 1, 0);
        }
        assert_eq!(bytes_of(&traffic, Uuid::ZERO, Cause::Replication), [2, 0, 0, 0]);
        assert!(traffic.is_incomplete());
        traffic.set_image(Arc::default);
        traffic.sweep();
        traffic.count_brokers(TOPIC, Cause::Replication, 5, 0);
        assert_eq!(traffic.topics.len(), 2);
        assert_eq!(bytes_of(&traffic, TOPIC, Cause::Replication), [5, 0, 0, 0]);
    }
}
