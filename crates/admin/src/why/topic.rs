//! Why nothing arrives in a topic. This file asks the cluster; the `rules` are pure. Only the topic's metadata is needed: any other question
//! may remain unanswered, and is then reported as an omission.

mod pipelines;
mod rules;
mod saturation;
mod size_limit;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::{CollectMap as _, avoiding, pinned_to_connected, transaction_outage};
use ottla_client_sdk::{
    Admin, BrokerCondition, Client, DescribedTransaction, Error, ErrorCode, FoundOffset, Isolation,
    OpenTransaction, Operation, Partition, Position, Topic, TopicPartition, TopicWriter,
};
use ottla_protocol::settings::typed::distance;

use self::size_limit::SizeLimit;
use self::traffic::Traffic;
use super::aborted::{self, Aborted};
use super::{Finding, ago, lost_quorum, needed, topic_settings};
use crate::disks::DiskActivity;
use crate::health::{self, BlockedWrites, HealthSurvey, Trouble};
use crate::lookups::{Leaders, Lookups, PATIENCE, briefly};
use crate::names::is_near;
use crate::refusals::{Related, Subject};
use crate::times::now_ms;
use crate::{brokers, copies, omissions};

/// A topic without a record for this long is silent.
const SILENT_MS: i64 = 60_000;
/// The most topics with a near name that are looked at.
const NEAR_TOPICS_MAX: usize = 10;

/// What is known of a topic.
pub struct TopicWhy {
    /// The most pressing first.
    pub findings: Vec<Finding>,
    pub errors: Related,
    /// The most recent first; `None` if the cluster does not tell.
    pub writers: Option<Vec<TopicWriter>>,
    /// What it holds and when it was last written to, in a sentence; the error if it does not exist.
    pub summary: Result<String, Error>,
}

impl TopicWhy {
    /// The topic need not exist.
    ///
    /// # Errors
    /// The lack of the right to describe the topic; errors that keep brokers from answering.
    pub fn ask<'a>(client: &'a Client, name: &'a str) -> BoxFuture<'a, Result<TopicWhy, Error>> {
        Box::pin(async move {
            let surveyed = survey(&pinned_to_connected(&client.admin()), name).await;
            let is_permitted = surveyed.is_some();
            let mut survey = surveyed.unwrap_or_default();
            // Without a controller, the metadata keeps listing them, and each question would wait for them again.
            let down = survey.unresponsive_addresses();
            let client = &if down.is_empty() { client.clone() } else { avoiding(client, down) };
            std::mem::take(&mut survey.incomplete).into_iter().for_each(omissions::report);
            let mut evidence = Evidence::gather(client, name, Some(survey)).await?;
            if evidence.missing.is_none() {
                let admin = client.admin();
                (evidence.traffic, evidence.size_limit) =
                    tokio::join!(Traffic::ask(&admin, name), SizeLimit::ask(&admin, name));
            }
            let subject = Subject {
                topics: [name].into(),
                writers: evidence.writers.as_deref().unwrap_or_default(),
                lacks_writers: evidence.is_silent(),
                ..Subject::default()
            };
            // The records of a topic that is being written show that its brokers work.
            if evidence.is_silent() && !is_permitted {
                omissions::report("some checks require the Describe permission on the cluster");
            }
            let errors = subject.errors(&client.admin(), evidence.is_silent() && is_permitted).await;
            let findings = evidence.findings(&errors);
            let summary = evidence.missing.clone().map_or_else(|| Ok(evidence.summary()), Err);
            Ok(TopicWhy { findings, errors, writers: evidence.writers, summary })
        })
    }
}

/// `None` without the permission: asking anyway would add to the errors that brokers remember.
async fn survey(admin: &Admin, topic: &str) -> Option<HealthSurvey> {
    let what = "the links and disks of the brokers";
    let cluster = admin.describe_cluster().await;
    let allowed = needed(what, PATIENCE, admin.cluster_authorized_operations()).await;
    if allowed.is_some_and(|allowed| !allowed.contains(&Operation::Describe)) {
        return None;
    }
    let Some(cluster) = needed(what, PATIENCE, std::future::ready(cluster)).await else {
        return Some(HealthSurvey::default());
    };
    let mut survey = HealthSurvey::of(admin, cluster, Some(topic)).await;
    survey.check_quorum(admin).await;
    Some(survey)
}

/// Who has lately written to the topics, once for all brokers, the most recent first.
pub(super) async fn writers(admin: &Admin, topics: &[&str]) -> Option<Vec<TopicWriter>> {
    if topics.is_empty() {
        return Some(Vec::new());
    }
    let report = needed("the producers", 3 * PATIENCE, admin.list_writers(topics)).await?;
    if report.is_own_only && report.entries.is_empty() {
        return None;
    }
    let mut writers = report.entries;
    let mut seen = BTreeSet::new();
    writers.retain(|it| {
        seen.insert((
            [&it.topic, &it.client_id, &it.user, &it.host].map(String::clone),
            it.transactional_id.clone(),
        ))
    });
    Some(writers)
}

/// What the cluster has told about a topic.
#[derive(Default)]
pub(super) struct Evidence {
    name: String,
    now_ms: i64,
    /// The error of a topic that does not exist.
    missing: Option<Error>,
    partitions_count: usize,
    /// Those whose leaders have answered.
    logs: BTreeMap<TopicPartition, Log>,
    writers: Option<Vec<TopicWriter>>,
    written_ms: Option<i64>,
    closure: Option<copies::Closure>,
    no_controller: Option<Finding>,
    /// Only for a topic that is written in transactions.
    transaction_outage: Option<Finding>,
    /// Partitions that take no records, each with a line of evidence.
    troubled: Vec<(Trouble, String)>,
    /// A line of evidence for each slow broker with replicas, and whether writes still wait for it.
    degraded: Vec<(String, bool)>,
    /// Lines of evidence for broken links between brokers with replicas, and for the resulting degradations.
    broken_links: Vec<String>,
    blocked_writes: Vec<BlockedWrites>,
    /// The disks with replicas.
    disks: Vec<DiskActivity>,
    open: Vec<OpenTransaction>,
    /// The open transactions that coordinators know, in any topic.
    transactions: Vec<DescribedTransaction>,
    aborted: Option<Aborted>,
    /// The settings that delete records, as `key=value`; only if none are left.
    retention: Vec<String>,
    /// The nearest first.
    near: Vec<Near>,
    /// Only if the topic itself is asked about.
    traffic: Option<Traffic>,
    /// Likewise, and only if it is smaller than a segment.
    size_limit: Option<SizeLimit>,
}

#[derive(Clone, Copy, Default)]
struct Log {
    start: i64,
    /// The last stable offset.
    stable: i64,
    end: i64,
}

/// A topic with a similar name.
#[derive(Default)]
struct Near {
    name: String,
    written_ms: Option<i64>,
    writers: Vec<TopicWriter>,
}

impl Evidence {
    pub fn gather<'a>(
        client: &'a Client,
        name: &'a str,
        survey: Option<HealthSurvey>,
    ) -> BoxFuture<'a, Result<Evidence, Error>> {
        Box::pin(async move {
            let admin = client.admin();
            let mut evidence = Evidence { name: name.to_owned(), now_ms: now_ms(), ..Evidence::default() };
            let survey = survey.unwrap_or_default();
            evidence.no_controller = lost_quorum(&survey);
            let informed = survey.best_informed.clone().unwrap_or_else(|| admin.clone());
            match informed.describe_topic(name).await {
                Ok(topic) => evidence.gather_topic(client, &informed, topic, survey).await,
                Err(error)
                    if matches!(
                        error.code(),
                        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException)
                    ) =>
                {
                    evidence.missing = Some(error);
                }
                Err(error) => return Err(error),
            }
            let all = needed("the topics", PATIENCE, admin.list_topics()).await.unwrap_or_default();
            if evidence.is_held_back()
                || evidence.writers.iter().flatten().any(|it| it.transactional_id.is_some())
            {
                evidence.transaction_outage = transaction_outage(&admin, &all).await;
            }
            evidence.near = near(&admin, name, all).await;
            Ok(evidence)
        })
    }

    async fn gather_topic(&mut self, client: &Client, informed: &Admin, topic: Topic, survey: HealthSurvey) {
        let (admin, names, topics) = (client.admin(), [self.name.as_str()], [topic]);
        let (logs, newest, writers, closed, mut troubled, conditions) = tokio::join!(
            logs(&admin, &topics),
            offsets(&admin, &topics, Position::MaxTimestamp),
            writers(&admin, &names),
            copies::closed(&admin),
            health::troubled(informed, &topics, PATIENCE),
            brokers::conditions(informed),
        );
        survey.mark_troubled(&topics, &mut troubled);
        let has_replica = |id| topics[0].partitions.iter().any(|it| it.replicas.contains(&id));
        let links = survey
            .broken_links
            .iter()
            .filter(|it| has_replica(it.node) && (it.peer_role == "coordinator" || has_replica(it.peer)));
        self.broken_links = links.map(ToString::to_string).collect();
        self.blocked_writes = survey.blocked_writes;
        self.disks = survey.disks;
        self.note_degraded(&topics[0].partitions, &conditions);
        self.written_ms = written_ms(&self.name, &newest, writers.as_deref().unwrap_or_default());
        (self.logs, self.writers, self.closure) = (logs, writers, closed.get(&self.name).copied());
        self.partitions_count = topics[0].partitions.len();
        if self.logs.len() < topics[0].partitions.iter().filter(|it| it.leader.is_some()).count() {
            omissions::report(format!(
                "some partitions of topic {} could not be checked: a leader did not respond",
                self.name
            ));
        }
        for one in troubled {
            let (index, in_sync) = (one.partition.index, &one.partition.in_sync_replicas);
            let needed = one
                .min_isr
                .filter(|count| *count > in_sync.len())
                .map(|count| format!(", and needs {count}"))
                .unwrap_or_default();
            let silent = one.partition.leader.filter(|_| one.trouble == Trouble::NoLeader);
            let silent =
                silent.map(|id| format!("; its leader, broker {id}, does not respond")).unwrap_or_default();
            let line = format!(
                "{}-{index} has replicas on brokers {:?}, in sync on {in_sync:?}{needed}{silent}",
                one.topic, one.replicas
            );
            self.troubled.push((one.trouble, line));
        }
        self.gather_transactions(client).await;
        if self.is_emptied() {
            let settings = topic_settings(&admin, &self.name).await;
            let settings = settings.into_iter().flatten().filter(|it| it.key.starts_with("retention."));
            self.retention = settings.filter_map(|it| Some(format!("{}={}", it.key, it.value?))).collect();
        }
    }

    fn note_degraded(&mut self, partitions: &[Partition], conditions: &[BrokerCondition]) {
        for condition in conditions {
            if !partitions.iter().any(|it| it.replicas.contains(&condition.broker)) {
                continue;
            }
            if condition.degradation.as_ref().is_some_and(|it| it.is_broken_link) {
                self.broken_links.extend(brokers::degradation_text(condition));
            } else {
                let is_awaited = partitions.iter().any(|it| it.in_sync_replicas.contains(&condition.broker));
                self.degraded.extend(brokers::degradation_text(condition).map(|line| (line, is_awaited)));
            }
        }
    }

    /// Records are read only where transactions have ended, and only by a user who may read.
    async fn gather_transactions(&mut self, client: &Client) {
        let admin = client.admin();
        // Asking without the right would add to the errors that brokers remember.
        let allowed = briefly(PATIENCE, admin.topic_authorized_operations(&self.name)).await;
        if allowed.is_some_and(|allowed| !allowed.contains(&Operation::Read)) {
            if self.is_held_back() && self.is_silent() {
                omissions::report(format!(
                    "the open transactions of topic {} could not be checked: that requires the Read permission",
                    self.name
                ));
            }
            return;
        }
        let places = |is_wanted: fn(&Log) -> bool| -> Vec<TopicPartition> {
            self.logs.iter().filter(|(_, log)| is_wanted(log)).map(|(place, _)| place.clone()).collect()
        };
        let (held, filled) = (places(|log| log.stable < log.end), places(|log| log.start < log.stable));
        if !held.is_empty() {
            let (open, described) = tokio::join!(
                needed("the open transactions", PATIENCE, admin.open_transactions(&held)),
                needed(
                    "the open transactions",
                    PATIENCE,
                    admin.list_transactions(&["Ongoing", "PrepareCommit", "PrepareAbort"])
                ),
            );
            (self.open, self.transactions) = (open.unwrap_or_default(), described.unwrap_or_default());
        }
        if filled.is_empty() {
            return;
        }
        let producers = needed("the aborted records", PATIENCE, admin.describe_producers(&filled))
            .await
            .unwrap_or_default();
        if producers.values().flatten().any(|producer| producer.coordinator_epoch.is_some()) {
            let logs: Vec<_> =
                self.logs.iter().map(|(place, log)| (place.clone(), log.start, log.stable)).collect();
            self.aborted = aborted::find(client, &logs).await;
        }
    }

    /// Whether it is known that nothing has been written lately.
    pub fn is_silent(&self) -> bool {
        match self.written_ms {
            Some(ms) => self.now_ms.saturating_sub(ms) >= SILENT_MS,
            None => self.is_known() && self.logs.values().all(|log| log.start == log.end),
        }
    }

    fn is_held_back(&self) -> bool {
        self.logs.values().any(|log| log.stable < log.end)
    }

    fn is_known(&self) -> bool {
        self.logs.len() == self.partitions_count
    }

    /// Whether it has had records, and all are deleted.
    fn is_emptied(&self) -> bool {
        self.is_known()
            && self.logs.values().all(|log| log.start == log.end)
            && self.logs.values().any(|log| log.end > 0)
    }

    fn offsets_count(&self) -> i64 {
        self.logs.values().map(|log| log.end - log.start).fold(0, i64::saturating_add)
    }

    fn summary(&self) -> String {
        let (offsets, rates) = (self.offsets_count(), self.traffic.as_ref().map(Traffic::summary));
        let least = if self.is_known() { "" } else { "at least " };
        let written = self.written_ms.map(|ms| format!(", last written to {}", ago(ms))).unwrap_or_default();
        format!(
            "partitions {}, retained offsets {least}{offsets}{written}{}",
            self.partitions_count,
            rates.unwrap_or_default()
        )
    }
}

/// The time of the last write that brokers remember, or the highest timestamp of a record if that is later.
fn written_ms(
    name: &str,
    newest: &BTreeMap<TopicPartition, FoundOffset>,
    writers: &[TopicWriter],
) -> Option<i64> {
    let seen = writers.iter().filter(|writer| writer.topic == name).map(|writer| writer.last_timestamp_ms);
    let stamped =
        newest.iter().filter(|(place, _)| place.topic == name).filter_map(|(_, it)| it.timestamp_ms);
    // Producers choose timestamps, also ones that are still to come.
    seen.chain(stamped.filter(|ms| (0..=now_ms() + SILENT_MS).contains(ms))).max()
}

async fn offsets(
    admin: &Admin,
    topics: &[Topic],
    position: Position,
) -> BTreeMap<TopicPartition, FoundOffset> {
    let mut lookups = Lookups::partial(admin, PATIENCE);
    lookups.offsets(&Leaders::of(topics), position, Isolation::Uncommitted).await.unwrap_or_default()
}

async fn logs(admin: &Admin, topics: &[Topic]) -> BTreeMap<TopicPartition, Log> {
    // In this order, no start is beyond its end.
    let starts = offsets(admin, topics, Position::Beginning).await;
    let ends = Lookups::partial(admin, PATIENCE).ends(&Leaders::of(topics)).await.unwrap_or_default();
    let logs = ends.into_iter().filter_map(|(place, end)| {
        let log = Log { start: starts.get(&place)?.offset, stable: end.offset, end: end.log_end };
        Some((place, log))
    });
    logs.collect_map()
}

async fn near(admin: &Admin, name: &str, mut topics: Vec<Topic>) -> Vec<Near> {
    topics.retain(|topic| !topic.is_internal && is_near(name, &topic.name));
    topics.sort_by_cached_key(|topic| distance(name, &topic.name));
    topics.truncate(NEAR_TOPICS_MAX);
    let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let (newest, writers) =
        tokio::join!(offsets(admin, &topics, Position::MaxTimestamp), writers(admin, &names));
    let writers = writers.unwrap_or_default();
    let near = names.iter().map(|name| Near {
        name: (*name).to_owned(),
        written_ms: written_ms(name, &newest, &writers),
        writers: writers.iter().filter(|writer| writer.topic == *name).cloned().collect(),
    });
    near.collect()
}
