//! Turns the brokers' counts into dollars, and estimates what other settings would save.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::field_values::ZoneCause;
use ottla_protocol::generated::explain_broker::ExplainedUsage;

use super::{ClientCost, Cost, Prices, Remedy, SAVING_MIN, Saving, TopicCost};

const GIB: f64 = (1 << 30) as f64;
const MONTH_SECONDS: f64 = 730.0 * 3600.0;
/// With the default linger, a broker that relays writes at least so many objects a second, of at most this size.
const RELAY_WRITES_PER_SECOND_MIN: f64 = 4.0;
const RELAY_OBJECT_BYTES_MAX: f64 = (8 << 20) as f64;
/// The local retention that the estimate for tiering assumes.
const LOCAL_SECONDS: f64 = 86_400.0;

/// The sums of all brokers, per second.
#[derive(Default)]
pub(super) struct Rates {
    observed_ms: Option<i64>,
    topics: BTreeMap<String, TopicRates>,
    clients: BTreeMap<ClientKey, f64>,
    relay: Requests,
    tiering: Requests,
}

#[derive(Clone, Copy, Default)]
struct TopicRates {
    bytes_in: f64,
    bytes_out: f64,
    /// By [`ZoneCause`], like the next.
    crossed: [f64; 3],
    unknown: [f64; 3],
    relayed: f64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ClientKey {
    /// The client id, user, host, topic and zone.
    names: [String; 5],
    zone_has_broker: bool,
    cause: ZoneCause,
}

#[derive(Clone, Copy, Default)]
struct Requests {
    /// Listings have the same price.
    writes: f64,
    reads: f64,
}

impl Requests {
    fn dollars(self, prices: &Prices) -> f64 {
        (self.writes * prices.writes + self.reads * prices.reads) / 1000.0 * MONTH_SECONDS
    }
}

impl Rates {
    /// Adds what a broker has counted since its `earlier` answer, or since its start if that is later.
    pub fn add(&mut self, usage: &ExplainedUsage, earlier: Option<&ExplainedUsage>) {
        let earlier = earlier.filter(|earlier| earlier.uptime_ms < usage.uptime_ms);
        let elapsed_ms = usage.uptime_ms.saturating_sub(earlier.map_or(0, |it| it.uptime_ms)).max(1);
        self.observed_ms = Some(self.observed_ms.unwrap_or(i64::MAX).min(elapsed_ms));
        let weight = 1000.0 / elapsed_ms as f64;
        self.add_weighted(usage, weight);
        earlier.into_iter().for_each(|earlier| self.add_weighted(earlier, -weight));
    }

    /// The share of the brokers that would upload objects: those in the producers' zones. It is 1 unless all these zones are known.
    fn uploading_share(&self, layout: &Layout) -> f64 {
        let producers =
            self.clients.iter().filter(|(key, rate)| key.cause == ZoneCause::Producers && **rate >= 1.0);
        let zones: Option<BTreeSet<_>> =
            producers.map(|(key, _)| key.zone_has_broker.then_some(&key.names[4])).collect();
        zones
            .filter(|zones| !zones.is_empty())
            .map_or(1.0, |zones| (zones.len() as f64 / layout.zones.max(1) as f64).min(1.0))
    }

    fn add_weighted(&mut self, usage: &ExplainedUsage, weight: f64) {
        let rate = |count: i64| count as f64 * weight;
        for topic in &usage.topics {
            let rates = self.topics.entry(topic.name.to_string()).or_default();
            rates.bytes_in += rate(topic.bytes_in);
            rates.bytes_out += rate(topic.bytes_out);
            for bytes in &topic.causes {
                let Some(cause) = ZoneCause::from_code(bytes.cause) else { continue };
                rates.crossed[cause as usize] += rate(bytes.crossed_bytes);
                rates.unknown[cause as usize] += rate(bytes.unknown_bytes);
                rates.relayed += rate(bytes.relayed_bytes);
            }
        }
        for it in &usage.clients {
            let Some(cause) = ZoneCause::from_code(it.cause) else { continue };
            let names =
                [&it.client_id, &it.principal, &it.host, &it.topic, &it.zone].map(ToString::to_string);
            let key = ClientKey { names, zone_has_broker: it.zone_has_broker, cause };
            *self.clients.entry(key).or_default() += rate(it.bytes);
        }
        self.relay.writes += rate(usage.relay_writes) + rate(usage.relay_lists);
        self.relay.reads += rate(usage.relay_reads);
        self.tiering.writes += rate(usage.tiering_writes) + rate(usage.tiering_lists);
        self.tiering.reads += rate(usage.tiering_reads);
    }
}

#[derive(Default)]
pub(super) struct Layout {
    pub brokers: usize,
    /// 0 if no broker has a rack.
    pub zones: usize,
    pub has_sizes: bool,
    pub topics: BTreeMap<String, Stored>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Stored {
    pub partitions: usize,
    /// Of all partitions together.
    pub replicas: usize,
    pub disk_bytes: f64,
    /// `None` unless it is tiered.
    pub bucket_bytes: Option<f64>,
}

impl Layout {
    /// The share of the brokers that are in another zone than a client or a broker, if all are spread evenly.
    fn distant_share(&self) -> f64 {
        1.0 - 1.0 / self.zones.max(1) as f64
    }
}

/// What the savings of a topic depend on.
#[derive(Default)]
pub(super) struct Settings {
    is_relayed: bool,
    is_tiered: bool,
    is_compacted: bool,
    segment_bytes: f64,
}

impl Settings {
    pub fn of<'a>(settings: impl Iterator<Item = (&'a str, &'a str, bool)>) -> Self {
        let mut found = Self::default();
        for (key, value, _) in settings {
            let is_true = value.trim().eq_ignore_ascii_case("true");
            match key {
                "ottla.relay.enable" => found.is_relayed = is_true,
                "remote.storage.enable" => found.is_tiered = is_true,
                "cleanup.policy" => found.is_compacted = value.contains("compact"),
                "segment.bytes" => found.segment_bytes = value.trim().parse().unwrap_or(GIB),
                _ => {}
            }
        }
        found
    }
}

/// Without savings and notes.
pub(super) fn cost(rates: &Rates, layout: &Layout, prices: &Prices) -> Cost {
    let mut all: BTreeMap<&str, (TopicRates, Stored)> = BTreeMap::new();
    for (name, stored) in &layout.topics {
        all.insert(name, (rates.topics.get(name).copied().unwrap_or_default(), *stored));
    }
    all.extend(rates.topics.get("").map(|rates| ("", (*rates, Stored::default()))));
    // An object has the records of several topics, and brokers do not count tiering's requests by topic either.
    let weights = |(rates, stored): &(TopicRates, Stored)| {
        let traffic = (rates.bytes_in + rates.bytes_out).max(1.0);
        [rates.relayed.max(0.0), stored.bucket_bytes.map_or(0.0, |_| traffic)]
    };
    let sums = [0, 1].map(|index| all.values().map(|topic| weights(topic)[index]).sum::<f64>());
    let requests = [rates.relay, rates.tiering];
    if (0..2).any(|index| sums[index] == 0.0 && requests[index].writes + requests[index].reads > 0.0) {
        all.entry("").or_default();
    }
    let mut total = (TopicRates::default(), Stored::default(), Requests::default());
    let mut topics = Vec::new();
    for (name, topic @ (of_topic, stored)) in &all {
        let mut own = Requests::default();
        for ((requests, weight), sum) in requests.into_iter().zip(weights(topic)).zip(sums) {
            let share = if sum > 0.0 { weight / sum } else { f64::from(u8::from(name.is_empty())) };
            own = Requests {
                writes: own.writes + share * requests.writes,
                reads: own.reads + share * requests.reads,
            };
        }
        topics.push(priced(name, (*of_topic, *stored, own), rates, layout, prices));
        add_to(&mut total, of_topic, stored, own);
    }
    topics.sort_by(|a, b| b.dollars.total_cmp(&a.dollars));
    let (total, clients) = (priced("", total, rates, layout, prices), clients(rates, layout, prices));
    Cost { topics, total, clients, observed_ms: rates.observed_ms, ..Cost::default() }
}

type Usage = (TopicRates, Stored, Requests);

fn add_to(
    (rates, stored, requests): &mut Usage,
    more: &TopicRates,
    more_stored: &Stored,
    more_requests: Requests,
) {
    rates.bytes_in += more.bytes_in;
    rates.bytes_out += more.bytes_out;
    rates.relayed += more.relayed;
    for cause in 0..ZoneCause::ALL.len() {
        rates.crossed[cause] += more.crossed[cause];
        rates.unknown[cause] += more.unknown[cause];
    }
    stored.disk_bytes += more_stored.disk_bytes;
    *stored.bucket_bytes.get_or_insert(0.0) += more_stored.bucket_bytes.unwrap_or(0.0);
    requests.writes += more_requests.writes;
    requests.reads += more_requests.reads;
}

fn priced(
    name: &str,
    (rates, stored, requests): Usage,
    all: &Rates,
    layout: &Layout,
    prices: &Prices,
) -> TopicCost {
    // The difference of two samples is negative if a broker has forgotten something in between.
    let counted = |rate: f64| all.observed_ms.map(|_| rate.max(0.0));
    let zoned = |rate: f64| counted(rate.round()).filter(|_| layout.zones > 0);
    let estimated = rates.unknown.map(|rate| rate * layout.distant_share());
    let crossed: [f64; 3] = std::array::from_fn(|cause| (rates.crossed[cause] + estimated[cause]).max(0.0));
    let bucket_bytes = stored.bucket_bytes.unwrap_or(0.0);
    let dollars = [
        traffic_dollars(crossed.iter().sum(), prices),
        stored.disk_bytes / GIB * prices.disk,
        bucket_bytes / GIB * prices.bucket,
        requests.dollars(prices).max(0.0),
    ];
    TopicCost {
        topic: name.to_owned(),
        bytes_in_per_second: counted(rates.bytes_in.round()),
        bytes_out_per_second: counted(rates.bytes_out.round()),
        producers_bytes_per_second: zoned(crossed[ZoneCause::Producers as usize]),
        replication_bytes_per_second: zoned(crossed[ZoneCause::Replication as usize]),
        consumers_bytes_per_second: zoned(crossed[ZoneCause::Consumers as usize]),
        estimated_bytes_per_second: zoned(estimated.iter().sum()),
        relayed_bytes_per_second: zoned(rates.relayed),
        disk_bytes: layout.has_sizes.then_some(stored.disk_bytes),
        bucket_bytes: counted(bucket_bytes).filter(|_| layout.has_sizes),
        requests_per_second: counted(requests.writes + requests.reads),
        traffic_dollars: dollars[0],
        disk_dollars: dollars[1],
        bucket_dollars: dollars[2],
        request_dollars: dollars[3],
        dollars: dollars.iter().sum(),
    }
}

fn traffic_dollars(bytes_per_second: f64, prices: &Prices) -> f64 {
    bytes_per_second * MONTH_SECONDS / GIB * prices.traffic
}

fn clients(rates: &Rates, layout: &Layout, prices: &Prices) -> Vec<ClientCost> {
    let clients = rates.clients.iter().filter(|(_, rate)| **rate >= 1.0).filter_map(|(key, rate)| {
        let [client_id, user, host, topic, zone] = key.names.clone();
        let (problem, share) = match key.zone_has_broker {
            // It has to write to the leader, wherever that is.
            true if key.cause == ZoneCause::Producers => return None,
            true => ("reads-across-zones", 1.0),
            false if zone.is_empty() && layout.zones < 2 => return None,
            false if zone.is_empty() => ("no-zone", layout.distant_share()),
            false => ("unknown-zone", layout.distant_share()),
        };
        let (zone, cause) = (Some(zone).filter(|zone| !zone.is_empty()), key.cause.name());
        let (bytes_per_second, dollars) = ((rate * share).round(), traffic_dollars(rate * share, prices));
        Some(ClientCost { client_id, user, host, topic, cause, zone, problem, bytes_per_second, dollars })
    });
    let mut clients: Vec<_> = clients.collect();
    clients.sort_by(|a, b| b.bytes_per_second.total_cmp(&a.bytes_per_second));
    clients
}

/// The bytes a second between zones that the relay could carry.
fn relayable(cost: &TopicCost) -> f64 {
    cost.producers_bytes_per_second.unwrap_or(0.0) + cost.replication_bytes_per_second.unwrap_or(0.0)
}

/// The relayed topics that send more bytes between zones than through the bucket.
pub(super) fn mostly_direct<'a>(
    topics: &'a [TopicCost],
    settings: &BTreeMap<String, Settings>,
) -> Vec<&'a str> {
    let relayed = topics.iter().filter(|it| settings.get(&it.topic).is_some_and(|it| it.is_relayed));
    relayed
        .filter(|it| relayable(it) > it.relayed_bytes_per_second.unwrap_or(0.0))
        .map(|it| &*it.topic)
        .collect()
}

/// Only topics with `settings` are considered.
pub(super) fn savings(
    topics: &[TopicCost],
    settings: &BTreeMap<String, Settings>,
    rates: &Rates,
    layout: &Layout,
    prices: &Prices,
) -> Vec<Saving> {
    let known =
        || topics.iter().filter_map(|it| Some((it, settings.get(&it.topic)?, layout.topics.get(&it.topic)?)));
    let written = |cost: &TopicCost| cost.bytes_in_per_second.unwrap_or(0.0);
    let sharing = known().filter(|(cost, settings, _)| settings.is_relayed || relayable(cost) > 0.0);
    let shared_rate: f64 = sharing.map(|(cost, ..)| written(cost)).sum();
    let uploaders = layout.brokers as f64 * rates.uploading_share(layout);
    let writes = (uploaders * RELAY_WRITES_PER_SECOND_MIN).max(shared_rate / RELAY_OBJECT_BYTES_MAX);
    let relay = Requests { writes, reads: writes * layout.brokers as f64 * layout.distant_share() };
    let mut savings = Vec::new();
    for (cost, settings, stored) in known() {
        let mut add = |remedy, dollars: f64| {
            savings.extend((dollars >= SAVING_MIN).then(|| Saving {
                topic: cost.topic.clone(),
                remedy,
                dollars,
            }));
        };
        let replication_factor = (stored.replicas as f64 / stored.partitions.max(1) as f64).max(1.0);
        if !settings.is_relayed && layout.zones > 1 && shared_rate > 0.0 {
            let requests = relay.dollars(prices) * written(cost) / shared_rate;
            add(Remedy::Relay, traffic_dollars(relayable(cost), prices) - requests);
        }
        if layout.zones > 1 {
            // Consumers in a zone without a replica still read across zones.
            let share = ((replication_factor - 1.0) / (layout.zones - 1) as f64).min(1.0);
            let crossed = cost.consumers_bytes_per_second.unwrap_or(0.0);
            add(Remedy::FollowerFetching, traffic_dollars(crossed * share, prices));
        }
        if !settings.is_tiered && !settings.is_compacted && cost.bytes_in_per_second.is_some() {
            // Only whole segments are deleted.
            let kept = written(cost) * LOCAL_SECONDS * replication_factor
                + stored.replicas as f64 * settings.segment_bytes;
            let (freed, uploaded) = (stored.disk_bytes - kept, stored.disk_bytes / replication_factor);
            add(Remedy::Tiering, (freed * prices.disk - uploaded * prices.bucket) / GIB);
        }
    }
    savings.sort_by(|a, b| b.dollars.total_cmp(&a.dollars));
    savings
}
