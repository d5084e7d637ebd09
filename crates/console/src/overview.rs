//! The first page: health, throughput, brokers, and the groups and partitions that need attention.

mod attention;
mod throughput;

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::get;

use maud::{Html, html};
use ottla_admin::brokers::loads;
use ottla_admin::health::{Health, HealthSurvey};
use ottla_admin::history::{History, Kind, Query, Subject};
use ottla_admin::lookups::{Leaders, Lookups, PATIENCE};
use ottla_admin::omissions::{self, Omissions};
use ottla_admin::times;
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::{Error, Isolation, LogDirectory, Position, Topic, TopicPartition};

use crate::brokers::{self, Brokers};
use crate::chart::{self, Unit};
use crate::cluster_state::unreachable_texts;
use crate::curves::{self, Curves};
use crate::format;
use crate::groups::Marks;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::sessions::lock;
use crate::visit::Visit;
use crate::why::with_code;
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
    shown: Option<Shown>,
}

/// The last survey.
#[derive(Clone)]
struct Shown {
    until: Instant,
    /// It sorts the tables.
    address: String,
    body: Html,
    omissions: Omissions,
}

async fn show(visit: Visit) -> Result<Page, Failure> {
    let address = visit.link_with(&[]);
    let last = visit.remember(|memory: &mut Memory| memory.shown.clone());
    let last = last.filter(|last| Instant::now() < last.until && last.address == address);
    let Shown { body, omissions, .. } = match last {
        Some(last) if !visit.cluster_state().await.is_doubtful() => last,
        _ => {
            let (surveyed, omissions) = omissions::collect(survey(&visit)).await;
            // A notice instead of an error page, which would not notice when the cluster is back.
            let (body, rest) = surveyed.unwrap_or_else(|error| (page::error(&error), Duration::ZERO));
            let shown = Shown { until: Instant::now() + rest, address, body, omissions };
            visit.remember(|memory: &mut Memory| memory.shown = Some(shown.clone()));
            shown
        }
    };
    omissions.pass_on();
    let body = html! { div.stack #overview data-live { (body) } };
    Ok(Page::new(Section::Overview, "Overview", body).refresh(REFRESH_SECONDS))
}

/// The content of the page, and for how long it is shown again.
async fn survey(visit: &Visit) -> Result<(Html, Duration), Error> {
    let admin = visit.admin();
    let mut topics = admin.list_topics().await?;
    let survey = HealthSurvey::of(&admin, admin.describe_cluster().await?, None).await;
    let (cluster, best_informed) = (survey.cluster.clone(), survey.best_informed.clone());
    if let Some(admin) = &best_informed {
        topics = admin.list_topics().await?;
    }
    lock(&visit.session.cluster_id).clone_from(&cluster.id);
    let sampled = Sampled::of(&topics);
    let at_ms = times::now_ms();
    let mut lookups = Lookups::partial(&admin, PATIENCE);
    let query = Query { kinds: &[Kind::Topic], ..Query::default() };
    let (ends, directories, health, history, marks, state) = tokio::join!(
        lookups.offsets(&sampled.leaders, Position::End, Isolation::Uncommitted),
        brokers::directories(&admin),
        Health::of(best_informed.as_ref().unwrap_or(&admin), survey, &topics, PATIENCE),
        curves::ask(visit, query, topics.len()),
        Marks::ask(&admin),
        visit.cluster_state(),
    );
    let (ends, controller) = (ends?, health.controller);
    let known_directories = directories.as_deref().unwrap_or_default();

    let is_silent = ends.len() < sampled.keys.len();
    let mut is_first_sample = false;
    let charts = if let Ok(Some(history)) = &history {
        html! { (curves::ranges(visit)) (remembered(history, &topics)) }
    } else {
        let records: Counters =
            ends.iter().filter_map(|(place, end)| Some((sampled.keys.get(place)?.0, end.offset))).collect();
        let (records, bytes) = visit.remember(|memory: &mut Memory| {
            if !(is_silent && records.is_empty()) {
                memory.records.add(at_ms, records);
            }
            if directories.is_ok() {
                memory.bytes.add(at_ms, sampled.sizes(known_directories));
            }
            (memory.records.samples.clone(), memory.bytes.samples.clone())
        });
        is_first_sample = records.is_empty() && !is_silent;
        html! {
            @if let Err(error) = &history { (page::error(error)) }
            div.grid {
                (chart::card("Records per second", Unit::Count, &[records.series("Written")]))
                @match &directories {
                    Ok(_) => (chart::card("Bytes per second", Unit::Bytes, &[bytes.series("Written, as stored")])),
                    Err(notice) => (page::card("Bytes per second", notice.clone())),
                }
            }
            p.muted.small {
                "Throughput is measured while this page is open"
                @if sampled.keys.len() == SAMPLED_PARTITIONS_MAX {
                    ", in up to " (count_text(SAMPLED_PARTITIONS_MAX as i64)) " partitions"
                }
                "."
            }
        }
    };

    let mut unreachable = state.unreachable.clone();
    unreachable.retain(|one| cluster.brokers.iter().any(|online| online.id == one.id));
    let mut complaints = health.complaints(known_directories, is_silent && unreachable.is_empty());
    complaints.extend(unreachable_texts(&unreachable, &health.survey).into_iter().map(|text| (true, text)));
    let is_silent =
        |id: &i32| health.survey.is_unresponsive(*id) || unreachable.iter().any(|it| it.id == *id);
    let silent = cluster.brokers.iter().map(|broker| broker.id).filter(is_silent).collect();
    health.survey.incomplete.iter().for_each(omissions::report);
    let (tone, word) = match complaints.iter().map(|(is_grave, _)| *is_grave).max() {
        None if !health.survey.incomplete.is_empty() => (Tone::Info, "No problems found"),
        None => (Tone::Ok, "Healthy"),
        Some(false) => (Tone::Warn, "Degraded"),
        Some(true) => (Tone::Bad, "Unhealthy"),
    };
    let partitions: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let of_users = || topics.iter().filter(|topic| !topic.is_internal);
    let loads = loads(&topics, known_directories);
    let size = loads.values().filter_map(|load| load.bytes).reduce(i64::saturating_add);
    let brokers = Brokers {
        online: cluster.brokers,
        silent,
        offline: health.survey.offline_brokers,
        conditions: health.survey.conditions,
        controller,
        loads,
    };
    let body = html! {
        (page::notice(tone, html! {
            strong { (word) }
            @match &complaints[..] {
                [] => ": all brokers are online, and all partitions are in sync.",
                [(_, text)] => { ": " (with_code(text)) "." },
                all => ul { @for (_, text) in all { li { (with_code(text)) } } },
            }
        }))
        @if let Some(standby) = &health.standby {
            (page::notice(Tone::Info, html! { strong { "Standby" } ": " (standby.summary()) "." }))
        }
        (brokers::disk_activity::notices(&health.survey.disks))
        (marks.notices(visit))
        div.stats {
            (page::stat("Brokers online", &(brokers.online.len() - brokers.silent.len()).to_string()))
            (page::stat("Controller", &controller.map_or("none".to_owned(), |id| format!("node {id}"))))
            (page::stat("Topics", &count_text(of_users().count() as i64)))
            (page::stat("Partitions", &count_text(of_users().map(|topic| i64::from(topic.partitions_count())).sum())))
            (page::stat(if brokers.offline.is_empty() { "Size of all replicas" } else { "Size of online replicas" }, &size.map_or(format::UNKNOWN.to_owned(), bytes_text)))
        }
        (charts)
        (page::card("Brokers", brokers.table(visit)))
        @if !(health.troubled.is_empty() && state.is_doubtful()) { (attention::card(visit, &health.troubled)) }
        p.muted.small {
            @if let Some(id) = &cluster.id { "Cluster " span.mono { (id) } ", as of " } @else { "As of " }
            (format::time(at_ms)) ", for the topics that you have permission to describe."
        }
    };
    // The second sample completes the first chart, and does not wait.
    let rest =
        REST_PER_PARTITION.saturating_mul(if is_first_sample { 0 } else { partitions as u32 }).min(REST_MAX);
    Ok((body, if state.is_doubtful() { Duration::ZERO } else { rest }))
}

/// The traffic of users' topics, as the brokers remember it.
fn remembered(history: &History, topics: &[Topic]) -> Html {
    let internal: HashSet<&str> =
        topics.iter().filter(|topic| topic.is_internal).map(|topic| topic.name.as_str()).collect();
    let curves = Curves::of(
        history,
        |subject| matches!(subject, Subject::Topic(name) if !internal.contains(name.as_str())),
    );
    html! { div.grid { (curves.traffic()) } (curves.note_of_cluster()) }
}

/// The partitions whose leaders are asked whether they answer, and whose throughput is measured if the brokers remember none.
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
