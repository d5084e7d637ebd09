//! The first page: health, throughput, brokers, and the partitions that need attention.

mod attention;
mod throughput;

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::get;

use maud::{Markup, html};
use ottla_client_sdk::{
    Admin, Broker, ClusterInfo, Error, ErrorCode, Isolation, LogDirectory, Position, Topic, TopicPartition,
};
use tokio::time::timeout;

use crate::chart::{self, Unit};
use crate::format;
use crate::leaders::{Leaders, PATIENCE};
use crate::page::{self, Failure, Page, Section, Tone};
use crate::visit::Visit;
use attention::{Trouble, Troubled};
use throughput::{Counters, Rate};

const REFRESH_SECONDS: u32 = 3;
/// The most partitions whose throughput is measured. A session keeps two counters for each.
const SAMPLED_PARTITIONS_MAX: usize = 50_000;
/// A survey costs in proportion to the number of partitions, so it is shown again for this long for each of them.
const REST_PER_PARTITION: Duration = Duration::from_millis(1);
const REST_MAX: Duration = Duration::from_secs(60);

pub(crate) fn routes() -> Router {
    Router::new().route("/", get(show))
}

/// What a session keeps of this page.
#[derive(Default)]
struct Memory {
    records: Rate,
    bytes: Rate,
    /// The last survey, and until when it is shown.
    shown: Option<(Instant, Markup)>,
}

async fn show(visit: Visit) -> Result<Page, Failure> {
    let shown = visit.remember(|memory: &mut Memory| memory.shown.clone());
    let body = match shown {
        Some((until, body)) if Instant::now() < until => body,
        // A notice instead of an error page, which would not notice when the cluster is back.
        _ => survey(&visit).await.unwrap_or_else(|error| page::error(&error)),
    };
    let body = html! { div.stack #overview data-live { (body) } };
    Ok(Page::new(Section::Overview, "Overview", body).refresh(REFRESH_SECONDS))
}

async fn survey(visit: &Visit) -> Result<Markup, Error> {
    let admin = visit.admin();
    let topics = admin.list_topics().await?;
    let cluster = admin.describe_cluster().await?;
    let sampled = Sampled::of(&topics);
    let at_ms = format::now_ms();
    let (ends, directories, controller, fenced, moves) = tokio::join!(
        sampled.leaders.offsets(&admin, Position::End, Isolation::Uncommitted),
        timeout(PATIENCE, admin.describe_log_directories()),
        controller(&admin, &cluster),
        timeout(PATIENCE, admin.list_fenced_brokers()),
        timeout(PATIENCE, admin.list_reassignments()),
    );
    // Older brokers do not report these, and not every visitor may see them.
    let mut fenced = fenced.ok().and_then(Result::ok).unwrap_or_default();
    fenced.retain(|broker| cluster.brokers.iter().all(|online| online.id != broker.id));
    let moves = moves.ok().and_then(Result::ok).unwrap_or_default();
    let troubled = attention::find(&admin, &topics, &moves).await;
    let directories = match directories {
        Ok(described) => described.map_err(|error| page::error(&error)),
        Err(_elapsed) => {
            Err(page::notice(Tone::Warn, html! { "A broker does not report the sizes of its logs." }))
        }
    };
    let known_directories = directories.as_deref().unwrap_or_default();

    let is_silent = ends.len() < sampled.keys.len();
    let records: Counters =
        ends.iter().filter_map(|(place, end)| Some((sampled.keys.get(place)?.0, *end))).collect();
    let bytes = sampled.sizes(known_directories);
    let (records, bytes) = visit.remember(|memory: &mut Memory| {
        if !(is_silent && records.is_empty()) {
            memory.records.add(at_ms, records);
        }
        if directories.is_ok() {
            memory.bytes.add(at_ms, bytes);
        }
        (memory.records.history.clone(), memory.bytes.history.clone())
    });

    let complaints = complaints(controller, &fenced, known_directories, &troubled, is_silent);
    let (tone, health) = match complaints.iter().map(|(is_grave, _)| *is_grave).max() {
        None => (Tone::Ok, "Healthy"),
        Some(false) => (Tone::Warn, "Degraded"),
        Some(true) => (Tone::Bad, "Unhealthy"),
    };
    let partitions: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let of_users = || topics.iter().filter(|topic| !topic.is_internal);
    let loads = loads(&topics, known_directories);
    let size = loads.values().filter_map(|load| load.bytes).reduce(i64::saturating_add);
    let body = html! {
        (page::notice(tone, html! {
            strong { (health) } ": "
            @if complaints.is_empty() { "all brokers answer, and all partitions are in sync" }
            @for (index, (_, text)) in complaints.iter().enumerate() { @if index > 0 { "; " } (text) }
            "."
        }))
        div.stats {
            (page::stat("Brokers online", &cluster.brokers.len().to_string()))
            (page::stat("Controller", &controller.map_or("none".to_owned(), |id| format!("node {id}"))))
            (page::stat("Topics", &format::count(of_users().count() as i64)))
            (page::stat("Partitions", &format::count(of_users().map(|topic| i64::from(topic.partitions_count())).sum())))
            (page::stat("Size of all replicas", &size.map_or(format::UNKNOWN.to_owned(), format::bytes)))
        }
        div.grid {
            (page::card("Records per second", chart::lines("Records per second", Unit::Count, &records.series("Written"))))
            (page::card("Bytes per second", match &directories {
                Ok(_) => chart::lines("Bytes per second", Unit::Bytes, &bytes.series("Written, as stored")),
                Err(notice) => notice.clone(),
            }))
        }
        (brokers(&cluster.brokers, &fenced, controller, &loads))
        (attention::card(visit, &troubled))
        p.muted.small {
            @if let Some(id) = &cluster.id { "Cluster " span.mono { (id) } ", as of " } @else { "As of " }
            (format::time(at_ms)) " UTC, for the topics that you may describe. Throughput is measured while this page is open"
            @if sampled.keys.len() == SAMPLED_PARTITIONS_MAX {
                ", in up to " (format::count(SAMPLED_PARTITIONS_MAX as i64)) " partitions"
            }
            "."
        }
    };
    // The second sample completes the first chart, and does not wait.
    let is_first = records.is_empty() && !is_silent;
    let rest = REST_PER_PARTITION.saturating_mul(if is_first { 0 } else { partitions as u32 }).min(REST_MAX);
    visit.remember(|memory: &mut Memory| memory.shown = Some((Instant::now() + rest, body.clone())));
    Ok(body)
}

/// The leader of the metadata quorum. Where there is a quorum, metadata may name any broker as the controller.
async fn controller(admin: &Admin, cluster: &ClusterInfo) -> Option<i32> {
    match timeout(PATIENCE, admin.describe_quorum()).await.ok()? {
        Ok(quorum) => quorum.leader,
        Err(Error::Unsupported { .. }) => cluster.controller,
        Err(error) => {
            cluster.controller.filter(|_| error.code() == Some(ErrorCode::ClusterAuthorizationFailed))
        }
    }
}

/// The partitions whose throughput is measured.
#[derive(Default)]
struct Sampled {
    leaders: Leaders,
    /// The key of each partition's counters, which is another one in a new topic of the same name, and its leader.
    keys: HashMap<TopicPartition, (u64, i32)>,
}

impl Sampled {
    fn of(topics: &[Topic]) -> Sampled {
        let mut sampled = Sampled::default();
        for topic in topics.iter().filter(|topic| !topic.is_internal) {
            for partition in topic.partitions.iter().take(SAMPLED_PARTITIONS_MAX - sampled.keys.len()) {
                let Some(leader) = partition.leader else { continue };
                let place = TopicPartition { topic: topic.name.clone(), partition: partition.index };
                let mut hasher = DefaultHasher::new();
                (&place, topic.id).hash(&mut hasher);
                sampled.leaders.add(leader, place.clone());
                sampled.keys.insert(place, (hasher.finish(), leader));
            }
        }
        sampled
    }

    /// The sizes of the leaders' logs. Those of other replicas differ, so a new leader has a new counter.
    fn sizes(&self, directories: &[LogDirectory]) -> Counters {
        let mut sizes = Counters::new();
        for directory in directories {
            for (place, bytes) in &directory.replicas {
                if let Some((key, leader)) = self.keys.get(place).filter(|(_, id)| *id == directory.broker) {
                    sizes.insert(key.wrapping_add_signed((*leader).into()), *bytes);
                }
            }
        }
        sizes
    }
}

/// What is wrong, each with whether it keeps clients from working.
fn complaints(
    controller: Option<i32>,
    fenced: &[Broker],
    directories: &[LogDirectory],
    troubled: &[Troubled],
    is_silent: bool,
) -> Vec<(bool, String)> {
    let mut complaints = Vec::new();
    if controller.is_none() {
        complaints.push((true, "no controller answers".to_owned()));
    }
    if is_silent {
        complaints.push((false, "a leader does not answer in time at its advertised address".to_owned()));
    }
    for (trouble, is_grave, text) in [
        (Trouble::NoLeader, true, "without a leader"),
        (Trouble::UnderMinIsr, true, "with too few replicas in sync for acks=all"),
        (Trouble::UnderReplicated, false, "under-replicated"),
    ] {
        match troubled.iter().filter(|(found, ..)| *found == trouble).count() {
            0 => {}
            1 => complaints.push((is_grave, format!("1 partition {text}"))),
            count => {
                complaints.push((is_grave, format!("{} partitions {text}", format::count(count as i64))))
            }
        }
    }
    for broker in fenced {
        complaints.push((false, format!("broker {} is offline", broker.id)));
    }
    for LogDirectory { broker, path, .. } in directories.iter().filter(|directory| directory.error.is_some())
    {
        complaints.push((false, format!("the log directory {path} of broker {broker} is offline")));
    }
    complaints
}

/// What a broker carries.
#[derive(Clone, Copy, Default)]
struct Load {
    replicas: i64,
    leaders: i64,
    bytes: Option<i64>,
}

fn loads(topics: &[Topic], directories: &[LogDirectory]) -> BTreeMap<i32, Load> {
    let mut loads: BTreeMap<i32, Load> = BTreeMap::new();
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        for id in &partition.replicas {
            let load = loads.entry(*id).or_default();
            load.replicas += 1;
            load.leaders += i64::from(partition.leader == Some(*id));
        }
    }
    for directory in directories {
        let bytes = loads.entry(directory.broker).or_default().bytes.get_or_insert(0);
        *bytes = directory.replicas.iter().fold(*bytes, |sum, (_, bytes)| sum.saturating_add(*bytes));
    }
    loads
}

fn brokers(
    online: &[Broker],
    fenced: &[Broker],
    controller: Option<i32>,
    loads: &BTreeMap<i32, Load>,
) -> Markup {
    let rows = html! {
        @for (index, broker) in online.iter().chain(fenced).enumerate() {
            @let load = loads.get(&broker.id).copied().unwrap_or_default();
            tr {
                td { strong { (broker.id) } }
                td {
                    @if index < online.len() { (page::badge(Tone::Ok, "online")) } @else { (page::badge(Tone::Bad, "offline")) }
                    @if controller == Some(broker.id) { " " (page::badge(Tone::Info, "controller")) }
                }
                td.mono { (broker.address()) }
                td { (broker.rack.as_deref().unwrap_or(format::UNKNOWN)) }
                td.num { (format::count(load.replicas)) }
                td.num { (format::count(load.leaders)) }
                td.num { (load.bytes.map_or(format::UNKNOWN.to_owned(), format::bytes)) }
            }
        }
    };
    let headers = ["Broker", "State", "Address", "Rack", "#Replicas", "#Leaders", "#Size"];
    page::card("Brokers", page::table(&headers, rows))
}
