//! What a cluster costs in a cloud, and what would lower that. This file asks the cluster; the `model` is pure.
//!
//! Brokers count since their start. Rates are those counts over each broker's uptime, or the difference between two samples.

mod model;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::explain_usage;
use ottla_client_sdk::{Admin, Broker, Client, Error, LogDirectory, Topic};
use ottla_protocol::generated::explain_broker::ExplainBrokerResponse;
use ottla_protocol::text::{counted, span};
use serde::Serialize;

use self::model::{Layout, Rates, Settings};
use crate::internal_topics::is_internal;
use crate::lookups::{PATIENCE, checked};
use crate::units::{count_text, duration_text};
use crate::{brokers, omissions, tiers, topic_settings};

/// Rates over a shorter time say little about a month.
const SHORT_MS: i64 = 3_600_000;
/// Smaller savings are not suggested, in dollars a month.
const SAVING_MIN: f64 = 1.0;
/// An estimate below this share of the written bytes is not mentioned.
const ESTIMATED_SHARE_MIN: f64 = 0.01;

/// In dollars.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Prices {
    /// A GiB between zones, for both sides together.
    pub traffic: f64,
    /// A GiB on a disk for a month.
    pub disk: f64,
    /// A GiB in the bucket for a month.
    pub bucket: f64,
    /// 1,000 requests that write or list.
    pub writes: f64,
    /// 1,000 requests that read.
    pub reads: f64,
}

impl Prices {
    /// List prices in us-east-1, for gp3 volumes and S3 Standard.
    pub const AWS: Self = Self { traffic: 0.02, disk: 0.08, bucket: 0.023, writes: 0.005, reads: 0.0004 };

    pub fn text(&self) -> String {
        let Self { traffic, disk, bucket, writes, reads } = self;
        format!(
            "Prices: ${traffic} per GiB between zones; ${disk} on disks and ${bucket} in the bucket per GiB and month; ${writes} per \
             1,000 writes and ${reads} per 1,000 reads. Machines and free disk space are not included."
        )
    }
}

/// What is not known is `None`.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct TopicCost {
    /// Empty for the total, and for what belongs to no single topic.
    pub topic: String,
    pub bytes_in_per_second: Option<f64>,
    pub bytes_out_per_second: Option<f64>,
    /// Between zones, like the next two.
    pub producers_bytes_per_second: Option<f64>,
    pub replication_bytes_per_second: Option<f64>,
    pub consumers_bytes_per_second: Option<f64>,
    /// The part of these three that is estimated, since the clients' zones are unknown.
    pub estimated_bytes_per_second: Option<f64>,
    /// What has reached another zone through the bucket instead.
    pub relayed_bytes_per_second: Option<f64>,
    pub disk_bytes: Option<f64>,
    pub bucket_bytes: Option<f64>,
    pub requests_per_second: Option<f64>,
    /// For a month, like the rest.
    pub traffic_dollars: f64,
    pub disk_dollars: f64,
    pub bucket_dollars: f64,
    pub request_dollars: f64,
    pub dollars: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    Relay,
    FollowerFetching,
    Tiering,
}

impl Remedy {
    pub fn name(self) -> &'static str {
        match self {
            Self::Relay => "relay",
            Self::FollowerFetching => "follower-fetching",
            Self::Tiering => "tiering",
        }
    }

    pub fn advice(self) -> &'static str {
        match self {
            Self::Relay => {
                "Run `ottla config set topic TOPIC ottla.relay.enable=true`, and add `az=ZONE` to the producers' `client.id` or set \
                 `ottla.rack.networks`. The brokers need a bucket, and acknowledgements take longer. The estimate assumes that all \
                 listed topics are relayed, since they share their requests."
            }
            Self::FollowerFetching => {
                "Set `replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector` on the brokers, and \
                 `client.rack` on the consumers. Share groups cannot read from followers."
            }
            Self::Tiering => {
                "Run `ottla config set topic TOPIC remote.storage.enable=true local.retention.ms=1d`. The brokers need a bucket, and \
                 the saving requires smaller disks."
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Saving {
    pub topic: String,
    pub remedy: Remedy,
    /// For a month.
    pub dollars: f64,
}

/// A client that reads across zones, or whose zone is unknown, and one topic of it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct ClientCost {
    pub client_id: String,
    pub user: String,
    pub host: String,
    pub topic: String,
    /// `producers` or `consumers`.
    pub cause: &'static str,
    pub zone: Option<String>,
    /// `reads-across-zones`, `unknown-zone` if no broker has its zone, or `no-zone`.
    pub problem: &'static str,
    /// Between zones. It is an estimate unless a broker has its zone.
    pub bytes_per_second: f64,
    /// For a month.
    pub dollars: f64,
}

/// All lists have the most dollars first.
#[derive(Clone, Debug, Default)]
pub struct Cost {
    pub topics: Vec<TopicCost>,
    pub total: TopicCost,
    pub savings: Vec<Saving>,
    pub clients: Vec<ClientCost>,
    /// The shortest time that a broker's rates cover; `None` if no broker counts.
    pub observed_ms: Option<i64>,
    /// Sentences on how to read the figures.
    pub notes: Vec<String>,
}

/// By broker.
type Sample = BTreeMap<i32, ExplainBrokerResponse>;

impl Cost {
    /// With `measure`, the rates are those of that time from now on.
    ///
    /// # Errors
    /// The lack of Describe on the cluster; errors that keep all brokers from answering.
    pub fn ask(
        client: &Client,
        prices: Prices,
        measure: Option<Duration>,
    ) -> BoxFuture<'_, Result<Cost, Error>> {
        Box::pin(async move {
            let admin = client.admin();
            let (mut before, mut after) = (Sample::new(), sample(&admin).await?);
            if let Some(time) = measure.filter(|_| !after.is_empty()) {
                tokio::time::sleep(time).await;
                before = std::mem::replace(&mut after, sample(&admin).await?);
            }
            let (cluster, topics, directories) = tokio::join!(
                admin.describe_cluster(),
                admin.list_topics(),
                checked("the sizes of the topics", 5 * PATIENCE, admin.describe_log_directories()),
            );
            let (brokers, topics) = (cluster?.brokers, topics?);
            let directories = directories.map_err(omissions::report).ok();
            let mut rates = Rates::default();
            for (id, said) in &after {
                let earlier = before.get(id).and_then(|said| said.usage.as_ref());
                said.usage.iter().for_each(|usage| rates.add(usage, earlier));
            }
            let layout = layout(&brokers, &topics, directories.as_deref());
            let mut cost = model::cost(&rates, &layout, &prices);
            let settings = settings(client, &cost.topics, &topics).await;
            cost.savings = model::savings(&cost.topics, &settings, &rates, &layout, &prices);
            cost.notes = notes(&cost, &layout, measure.is_some());
            // A single failed request is not worth a note.
            let faults =
                after.iter().filter(|(_, said)| said.relay_fault_ms >= 1000).filter_map(|(id, said)| {
                    let (fault, time) = (said.relay_fault.as_ref()?, span(said.relay_fault_ms));
                    Some(format!("Broker {id} has sent relayed records directly for {time}: {fault}"))
                });
            let (faults, direct) =
                (Vec::from_iter(faults), model::mostly_direct(&cost.topics, &settings).join(", "));
            cost.notes.extend((faults.is_empty() && !direct.is_empty()).then(|| {
                format!(
                    "Most records of these relayed topics still cross zones: {direct}. Brokers send records directly if objects would be \
                     too small to save money, or if a producer's zone has no in-sync replica. If the traffic is heavy, raise the \
                     producers' `batch.size` and `linger.ms`."
                )
            }));
            cost.notes.extend(faults);
            Ok(cost)
        })
    }

    /// The savings of each remedy together, the largest first.
    pub fn remedies(&self) -> Vec<(Remedy, f64)> {
        let mut sums: BTreeMap<Remedy, f64> = BTreeMap::new();
        self.savings.iter().for_each(|it| *sums.entry(it.remedy).or_default() += it.dollars);
        let mut sums = Vec::from_iter(sums);
        sums.sort_by(|a, b| b.1.total_cmp(&a.1));
        sums
    }
}

/// `$0.12`, and from 100 on `$1,234`.
pub fn dollars_text(dollars: f64) -> String {
    if dollars < 100.0 {
        format!("${dollars:.2}")
    } else {
        format!("${}", count_text(dollars.round() as i64))
    }
}

/// The brokers that count their usage. The others are reported as omissions.
async fn sample(admin: &Admin) -> Result<Sample, Error> {
    let mut report = match explain_usage(admin).await {
        Err(Error::Unsupported { .. }) => {
            omissions::report(
                "traffic and requests are missing: only Ottla's brokers count them, not Kafka's",
            );
            return Ok(Sample::new());
        }
        report => report?,
    };
    brokers::add_fenced(admin, &mut report.silent_brokers).await?;
    for id in report.silent_brokers {
        omissions::report(format!("the usage of broker {id} is missing: it is offline or did not respond"));
    }
    report.entries.retain(|(id, said)| {
        match &said.usage {
            None => omissions::report(format!("the traffic of broker {id} is missing: its release is too old")),
            Some(usage) if usage.incomplete => omissions::report(
                "some topics or clients are missing: you may not describe them, or there are more than brokers can track",
            ),
            Some(_) => {}
        }
        said.usage.is_some()
    });
    Ok(report.entries.into_iter().collect())
}

fn layout(brokers: &[Broker], topics: &[Topic], directories: Option<&[LogDirectory]>) -> Layout {
    let zones: BTreeSet<_> = brokers.iter().filter_map(|it| it.rack.as_deref()).collect();
    let rackless: Vec<_> = brokers.iter().filter(|it| it.rack.is_none()).map(|it| it.id).collect();
    if !zones.is_empty() {
        for id in rackless {
            omissions::report(format!(
                "the traffic between zones of broker {id} is missing: it has no `broker.rack`"
            ));
        }
    }
    let mut layout = Layout {
        brokers: brokers.len(),
        zones: zones.len(),
        has_sizes: directories.is_some(),
        ..Layout::default()
    };
    for topic in topics {
        let stored = layout.topics.entry(topic.name.to_string()).or_default();
        stored.partitions = topic.partitions.len();
        stored.replicas = topic.partitions.iter().map(|it| it.replicas.len()).sum();
    }
    let directories = directories.unwrap_or_default();
    for (place, bytes) in directories.iter().flat_map(|it| &it.replicas) {
        layout.topics.get_mut(place.topic.as_str()).into_iter().for_each(|it| it.disk_bytes += *bytes as f64);
    }
    for (place, bytes) in tiers::remote_sizes(directories) {
        let stored = layout.topics.get_mut(place.topic.as_str());
        stored.into_iter().for_each(|it| *it.bucket_bytes.get_or_insert(0.0) += bytes as f64);
    }
    layout
}

/// The settings of those topics that cost enough to save something, without the internal ones.
async fn settings(client: &Client, costs: &[TopicCost], topics: &[Topic]) -> BTreeMap<String, Settings> {
    let costly: BTreeSet<&str> =
        costs.iter().filter(|it| it.dollars >= SAVING_MIN).map(|it| &*it.topic).collect();
    let wanted = topics.iter().filter(|it| !is_internal(it) && costly.contains(it.name.as_str()));
    let names: Vec<&str> = wanted.map(|it| it.name.as_str()).collect();
    let (mut all, mut failures) = (BTreeMap::new(), Vec::new());
    let mut add = |name: &str, outcome: topic_settings::Outcome<'_>| match outcome {
        Ok(described) => all.extend(described.map(|it| (name.to_owned(), Settings::of(it.settings())))),
        Err(error) => failures.push(error),
    };
    if let Err(error) = topic_settings::describe(client, &names, &mut add).await {
        omissions::report(format!("savings are missing, since the topics' settings cannot be read: {error}"));
    }
    if let Some(error) = failures.first() {
        let topics = counted(failures.len(), "topic");
        omissions::report(format!(
            "the savings of {topics} are missing, since their settings cannot be read: {error}"
        ));
    }
    all
}

fn notes(cost: &Cost, layout: &Layout, is_measured: bool) -> Vec<String> {
    let Some(observed_ms) = cost.observed_ms else {
        return vec!["This cluster does not count its traffic, so only storage is priced.".to_owned()];
    };
    let time = duration_text(observed_ms / 1000 * 1000);
    let period = match is_measured {
        true => format!("Rates are averages over {time}"),
        false => format!("Rates are averages since each broker's start, the latest of which was {time} ago"),
    };
    let warning = if observed_ms < SHORT_MS { " So short a time may not be typical." } else { "" };
    let mut notes = vec![format!("{period}, and are extrapolated to a month of 730 hours.{warning}")];
    if layout.zones == 0 {
        notes.push("No broker has `broker.rack`, so traffic between zones is neither counted nor priced. Set it to each broker's zone.".to_owned());
    }
    let written = cost.total.bytes_in_per_second.unwrap_or(0.0);
    if cost.total.estimated_bytes_per_second > Some(written * ESTIMATED_SHARE_MIN) {
        notes.push(format!(
            "The zone of some clients is unknown, so {} of {} parts of their traffic are assumed to cross zones. Add `az=ZONE` to their \
             `client.id`, with the `broker.rack` of that zone, or set `ottla.rack.networks`.",
            layout.zones - 1,
            layout.zones
        ));
    }
    if let Some(zone) =
        cost.clients.iter().find(|it| it.problem == "unknown-zone").and_then(|it| it.zone.as_ref())
    {
        notes.push(format!(
            "No broker has the zone {zone:?} as its `broker.rack`. Check its spelling in the clients' settings and in `ottla.rack.networks`."
        ));
    }
    notes
}
