//! Whether the cluster's metadata can be trusted. Without a controller nobody updates it, and a broker that is cut off keeps an old copy.
//! Either would go on showing all brokers as online and all replicas as in sync.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use maud::{Html, html};
use ottla_admin::health::{Health, HealthSurvey};
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::{brokers, omissions};
use ottla_client_sdk::internals::{avoid_cluster_denials, pinned};
use ottla_client_sdk::{Admin, Broker, Client, ClusterInfo, Topic};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::page::{self, Tone};
use crate::why::with_code;

/// A result is used for this long, or for as long as the check took.
const REUSE_MIN: Duration = Duration::from_secs(2);
const CHECK_MAX: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct ClusterState {
    /// What `ottla health` finds. Empty if the metadata can be trusted.
    complaints: Vec<String>,
    /// The brokers that are online according to the metadata, but do not respond to the console.
    pub unreachable: Vec<Broker>,
    /// The brokers that do not respond to other brokers either, and that no controller can fence.
    down: Vec<i32>,
    /// Whether other brokers may have become leaders without the console's knowledge.
    pub may_be_stale: bool,
    best_informed: Option<Admin>,
}

impl ClusterState {
    pub fn is_doubtful(&self) -> bool {
        !self.complaints.is_empty()
    }

    /// The client to ask for brokers and topics, and for nothing else.
    pub fn metadata_source<'a>(&'a self, admin: &'a Admin) -> &'a Admin {
        self.best_informed.as_ref().unwrap_or(admin)
    }

    /// Takes the brokers that are down out of the leaders and the in-sync replicas, as a controller would.
    pub fn correct(&self, topic: &mut Topic) {
        for partition in &mut topic.partitions {
            partition.leader.take_if(|id| self.down.contains(id));
            partition.in_sync_replicas.retain(|id| !self.down.contains(id));
            partition.offline_replicas.extend(partition.replicas.iter().filter(|id| self.down.contains(id)));
        }
    }

    pub fn notice(&self) -> Html {
        let content = html! {
            strong { "The cluster is unhealthy, and this page may be out of date" }
            ul { @for text in &self.complaints { li { (with_code(text)) } } }
        };
        html! { @if self.is_doubtful() { (page::notice(Tone::Bad, content)) } }
    }
}

/// The last result for one client, and until when it is used. The lock is held during a check, so that requests share one.
#[derive(Default)]
pub(crate) struct RecentState(Mutex<Option<(Instant, Arc<ClusterState>)>>);

impl RecentState {
    pub fn get<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Arc<ClusterState>> {
        Box::pin(async move {
            let mut recent = self.0.lock().await;
            if let Some((_, state)) = recent.as_ref().filter(|(until, _)| Instant::now() < *until) {
                return state.clone();
            }
            let began = Instant::now();
            // What this check lacks is not missing from the page that happens to run it.
            let (checked, _) = omissions::collect(timeout(CHECK_MAX, check(client))).await;
            let state = Arc::new(checked.unwrap_or_else(|_elapsed| ClusterState {
                complaints: vec!["the brokers did not report their state in time".to_owned()],
                may_be_stale: true,
                ..ClusterState::default()
            }));
            *recent = Some((Instant::now() + began.elapsed().max(REUSE_MIN), state.clone()));
            state
        })
    }
}

/// The complaints about [`ClusterState::unreachable`] brokers that the survey does not have.
pub(crate) fn unreachable_texts(unreachable: &[Broker], survey: &HealthSurvey) -> Vec<String> {
    let unexplained = unreachable.iter().filter(|it| !survey.is_unresponsive(it.id));
    unexplained
        .map(|it| format!("broker {} cannot be reached at its advertised address {}", it.id, it.address()))
        .collect()
}

async fn check(client: &Client) -> ClusterState {
    let admin = client.admin();
    // If no broker responds, the page has an error of its own.
    let Some(cluster) = briefly(2 * PATIENCE, admin.describe_cluster()).await else {
        return ClusterState::default();
    };
    // The last call notices permissions that were granted after the client connected.
    let (survey, mut unreachable, _) = tokio::join!(
        HealthSurvey::of(&admin, cluster.clone(), None),
        unreachable(&admin, &cluster),
        timeout(PATIENCE, avoid_cluster_denials(client)),
    );
    let ids = |cluster: &ClusterInfo| Vec::from_iter(cluster.brokers.iter().map(|it| it.id));
    let online = ids(&survey.cluster);
    unreachable.retain(|it| online.contains(&it.id));
    let is_outdated = online != ids(&cluster);
    let best_informed = survey.best_informed.clone();
    let admin = best_informed.as_ref().unwrap_or(&admin);
    let is_suspect = is_outdated || !unreachable.is_empty() || !survey.broken_links.is_empty();
    let has_all_brokers = survey.offline_brokers.is_empty() && survey.blocked_writes.is_empty();
    if !is_suspect && (has_all_brokers || brokers::controller(admin, &cluster, PATIENCE).await.is_some()) {
        return ClusterState::default();
    }

    let topics = briefly(PATIENCE, admin.list_topics()).await.unwrap_or_default();
    let health = Health::of(admin, survey, &topics, PATIENCE).await;
    let survey = &health.survey;
    let is_cut_off = |id| survey.offline_brokers.iter().any(|it| it.id == id);
    let may_be_stale =
        is_outdated || survey.is_quorum_lost || survey.broken_links.iter().any(|link| is_cut_off(link.node));
    // The broken links may have led only to coordinators that are down.
    if !may_be_stale && unreachable.is_empty() && survey.broken_links.is_empty() {
        return ClusterState::default();
    }
    let mut complaints = Vec::from_iter(health.complaints(&[], false).into_iter().map(|(_, text)| text));
    complaints.extend(unreachable_texts(&unreachable, survey));
    complaints.extend(is_outdated.then(|| "the console has reached a broker with stale metadata".to_owned()));
    let down = survey.unresponsive_brokers.iter().map(|link| link.peer).collect();
    ClusterState { complaints, unreachable, down, may_be_stale, best_informed: best_informed.clone() }
}

/// Unlike a survey, this requires no permission.
async fn unreachable(admin: &Admin, cluster: &ClusterInfo) -> Vec<Broker> {
    let mut asked = Vec::new();
    for broker in &cluster.brokers {
        asked.push(async move {
            let direct = pinned(admin, &broker.address());
            briefly(PATIENCE, direct.describe_cluster()).await.is_none().then(|| broker.clone())
        });
    }
    join_all(asked).await.into_iter().flatten().collect()
}
