//! Asks the cluster for evidence. Only the description of the group is needed; any other question that remains unanswered
//! is noted as a gap.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all, join3};
use ottla_protocol::generated::explain_clients::{
    ExplainClientsRequest, ExplainClientsResponse, ExplainedConnection, WantedClient,
};
use ottla_protocol::generated::metadata::{MetadataRequest, MetadataRequestTopic};
use ottla_protocol::generated::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestTopic, OffsetFetchResponse,
};
use ottla_protocol::text::counted;
use ottla_protocol::wire::Str;
use tokio::time::timeout;

use super::evidence::{
    Evidence, Log, TRANSACTION_MS_MIN, is_foreign, is_own_tool, is_same_client, may_be_observer,
};
use super::state_topics::{self, SHARE_TOPIC, Shortage, TRANSACTIONS_TOPIC};
use crate::admin::explain_broker::pending_topics;
use crate::admin::{Admin, ConfigEntry, DescribedGroup, DescribedTransaction, ErrorFilter, Resource};
use crate::client::Route;
use crate::consumer::Isolation;
use crate::error::{Error, code_of};
use crate::metadata::Topic;
use crate::offsets::{self, FoundOffset, Position, TopicPartition};
use crate::{ErrorCode, Operation};

const EXPLAIN_CLIENTS_VERSIONS: (i16, i16) = (0, 0);
/// The version that has `require_stable` and only one group.
const OFFSET_FETCH_VERSIONS: (i16, i16) = (7, 7);
/// How long one question may take. A broker that has just died is still listed as online.
const ANSWER_MAX: Duration = Duration::from_secs(3);
pub(super) const OFFSETS_TOPIC: &str = "__consumer_offsets";

impl Admin {
    pub(super) fn gather<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Evidence, Error>> {
        Box::pin(async move {
            let mut evidence = Evidence { id: id.to_owned(), ..Evidence::default() };
            // Asking for an internal topic by name would be a denial for most users.
            let all = evidence.ask("the topics", self.list_topics()).await;
            let offsets_topic = all.iter().flatten().find(|topic| topic.name == OFFSETS_TOPIC);
            evidence.is_home_hidden = all.is_some() && offsets_topic.is_none();
            let home = offsets_topic
                .and_then(|topic| topic.partition(home_of(id, topic.partitions_count())?).cloned());
            let home_index = home.as_ref().map(|home| home.index);
            if home.as_ref().is_some_and(|home| home.leader.is_none()) {
                return Ok(Evidence { leaderless_coordinator: home, ..evidence });
            }
            evidence.group = match self.describe_group(id).await {
                Ok(group) => Some(group),
                Err(error) => match error.code() {
                    Some(ErrorCode::GroupIdNotFound) => None,
                    // Newer types of groups are described only to those who may describe all their topics.
                    Some(ErrorCode::TopicAuthorizationFailed) => {
                        evidence.is_hidden = true;
                        None
                    }
                    _ => return Err(error),
                },
            };
            evidence.pending_topics =
                evidence.ask("unfinished restores", pending_topics(self, Some(id))).await.unwrap_or_default();
            let filter = ErrorFilter { group: Some(id.to_owned()), ..ErrorFilter::default() };
            let errors = evidence.ask("the group's errors", self.list_errors(&filter)).await;
            evidence.errors = errors.map(|report| report.entries).unwrap_or_default();
            evidence.errors.retain(|error| !is_own_tool(&error.client_id));
            // Positions and offsets come before the ends of the logs, or they could be beyond them.
            self.gather_connections(&mut evidence).await;
            evidence.now_ms = crate::producer::now_ms();
            if evidence.group.is_some() {
                let progress = self.gather_progress(&mut evidence).await;
                self.gather_topics(&mut evidence, &progress).await;
                self.gather_logs(&mut evidence, &progress).await;
                self.gather_transactions(&mut evidence, home_index).await;
            } else if !evidence.is_hidden {
                let explanation = optional(self.explain_group_despite(id, ErrorCode::GroupIdNotFound)).await;
                evidence.set_events(explanation.unwrap_or_default().events);
            }
            let all = all.unwrap_or_default();
            self.gather_shortages(&mut evidence, &all, home_index).await;
            evidence.topic_names = all.into_iter().map(|topic| topic.name).collect();
            Ok(evidence)
        })
    }

    /// `home` is the partition that stores the group.
    async fn gather_shortages(&self, evidence: &mut Evidence, all: &[Topic], home: Option<i32>) {
        let share = evidence.is_share().then_some((SHARE_TOPIC, None));
        for (topic, index) in [(OFFSETS_TOPIC, home), (TRANSACTIONS_TOPIC, None)].into_iter().chain(share) {
            evidence.shortages.extend(Shortage::of(self, all, topic, index).await);
        }
        if state_topics::suspicion(evidence).is_some() {
            let why = "that requires the Describe permission on them";
            evidence.gaps.push(format!("the replicas of the internal topics could not be checked: {why}"));
        }
    }

    /// A client that is no member is found by one broker, at which it has looked for the group. Then all are asked about it.
    async fn gather_connections(&self, evidence: &mut Evidence) {
        let mut brokers: Vec<i32> = self.client.cluster().brokers.keys().copied().collect();
        brokers.sort_unstable();
        let brokers_count = brokers.len();
        let mut clients: BTreeSet<(Str, Str)> = evidence
            .members()
            .iter()
            .map(|member| (Str::from(&member.client_id), Str::from(&member.host)))
            .collect();
        let mut answers = self.explain_clients(evidence, &clients, &brokers).await;
        let clients_count = clients.len();
        for connection in answers.values().flat_map(|answer| &answer.connections) {
            clients.insert((connection.client_id.clone(), connection.client_host.clone()));
        }
        if clients.len() > clients_count {
            let brokers: Vec<i32> = answers.keys().copied().collect();
            answers.extend(self.explain_clients(evidence, &clients, &brokers).await);
        }
        if answers.len() == brokers_count && answers.values().all(|answer| !answer.incomplete) {
            evidence.complete_ms = answers.values().map(|answer| answer.memory_ms).min().unwrap_or(0);
        }
        for answer in answers.into_values() {
            evidence.connections.extend(answer.connections);
            evidence.blocked_dead_letters.extend(answer.blocked_dead_letters);
        }
    }

    /// Leaves out what `ottla` and the console were refused, and their connections unless they are members.
    async fn explain_clients(
        &self,
        evidence: &mut Evidence,
        clients: &BTreeSet<(Str, Str)>,
        brokers: &[i32],
    ) -> BTreeMap<i32, ExplainClientsResponse> {
        let mut request = ExplainClientsRequest { group_id: Str::from(&evidence.id), ..Default::default() };
        for (client_id, client_host) in clients.iter().cloned() {
            request.clients.push(WantedClient { client_id, client_host, ..Default::default() });
        }
        let mut asked = Vec::new();
        for broker in brokers {
            let call = self.client.call::<ExplainClientsResponse>(
                Route::Broker(*broker),
                &request,
                EXPLAIN_CLIENTS_VERSIONS,
            );
            asked.push(timeout(ANSWER_MAX, call));
        }
        let mut answers = BTreeMap::new();
        for (broker, answer) in brokers.iter().zip(join_all(asked).await) {
            let answer = evidence.note(&format!("the clients of broker {broker}"), answer.ok());
            let Some(mut answer) = answer.filter(|it| it.error_code == 0) else { continue };
            answer.connections.retain(|it| !is_own_tool(&it.client_id) || evidence.is_members(it));
            answer
                .connections
                .iter_mut()
                .filter(|it| is_own_tool(&it.client_id))
                .for_each(|it| it.refusals.clear());
            answers.insert(*broker, answer);
        }
        answers
    }

    /// Gathers the events. Returns the group's part of each [`Log`].
    async fn gather_progress(&self, evidence: &mut Evidence) -> BTreeMap<TopicPartition, Log> {
        let mut progress: BTreeMap<TopicPartition, Log> = BTreeMap::new();
        let id = evidence.id.clone();
        if evidence.is_share() {
            let offsets = evidence.ask("the group's offsets", self.share_offsets(&id)).await;
            evidence.has_offsets = offsets.is_some();
            for (place, offset) in offsets.unwrap_or_default() {
                progress.insert(
                    place,
                    Log { committed: offset.start_offset, share_lag: offset.lag, ..Log::default() },
                );
            }
            let settings = evidence.ask("the group's settings", visible_group_settings(self, &id)).await;
            evidence.share_settings =
                settings.into_iter().flatten().filter_map(|it| Some((it.key, it.value?))).collect();
        } else {
            let offsets = evidence.ask("the group's offsets", self.describe_committed_offsets(&id)).await;
            evidence.has_offsets = offsets.is_some();
            for (place, committed) in offsets.unwrap_or_default() {
                progress.insert(place, Log { committed: Some(committed.offset), ..Log::default() });
            }
        }
        let explanation =
            evidence.ask("the group's events", self.explain_group(&id)).await.unwrap_or_default();
        for partition in explanation.partitions {
            progress.entry(partition.place).or_default().commit_ms = partition.commit_timestamp_ms;
        }
        evidence.silences = explanation.silences;
        evidence.set_events(explanation.events);
        progress
    }

    async fn gather_topics(&self, evidence: &mut Evidence, progress: &BTreeMap<TopicPartition, Log>) {
        let mut names = BTreeSet::new();
        for member in evidence.members() {
            names.extend(member.topics.iter().cloned());
            names.extend(member.partitions.iter().map(|place| place.topic.clone()));
        }
        let are_subscribed = !names.is_empty();
        if !are_subscribed {
            names.extend(progress.keys().map(|place| place.topic.clone()));
        }
        let topics =
            names.into_iter().map(|name| MetadataRequestTopic { name: Some(name), ..Default::default() });
        let request = MetadataRequest {
            topics: Some(topics.collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = evidence
            .ask(
                "the group's topics",
                self.client.request_metadata(request, self.retries::<MetadataRequest>()),
            )
            .await;
        for said in response.iter().flat_map(|response| &response.topics) {
            let topic = Topic::from_wire(said);
            match code_of(said.error_code) {
                ErrorCode::None => {
                    evidence.topics.insert(topic.name.clone(), topic);
                }
                ErrorCode::UnknownTopicOrPartition if are_subscribed => {
                    evidence.missing_topics.insert(topic.name);
                }
                _ => {}
            }
        }
    }

    async fn gather_logs(&self, evidence: &mut Evidence, progress: &BTreeMap<TopicPartition, Log>) {
        let mut places = Vec::new();
        for topic in evidence.topics.values() {
            let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
            places.extend(
                led.map(|partition| TopicPartition { topic: topic.name.clone(), partition: partition.index }),
            );
        }
        let led_count = places.len();
        // In this order, records that are written in between do not look like a transaction.
        let ends = self.find_once(&places, Position::End, Isolation::Uncommitted).await;
        let places: Vec<TopicPartition> = ends.keys().cloned().collect();
        let by_time = match evidence.is_share() {
            true => Position::MaxTimestamp,
            false => Position::Timestamp(evidence.now_ms - evidence.patience_ms()),
        };
        let (starts, stables, timed) = join3(
            self.find_once(&places, Position::Beginning, Isolation::Uncommitted),
            self.find_once(&places, Position::End, Isolation::Committed),
            self.find_once(&places, by_time, Isolation::Uncommitted),
        )
        .await;
        for (place, end) in ends {
            let (Some(start), Some(stable)) = (starts.get(&place), stables.get(&place)) else { continue };
            let mut log = progress.get(&place).copied().unwrap_or_default();
            (log.start, log.stable, log.end) = (start.offset, stable.offset, end.offset.max(stable.offset));
            match by_time {
                Position::MaxTimestamp => {
                    log.newest_ms = timed.get(&place).and_then(|found| found.timestamp_ms)
                }
                _ => log.aged = timed.get(&place).map(|found| found.offset),
            }
            evidence.logs.insert(place, log);
        }
        if evidence.logs.len() < led_count {
            let missing = counted(led_count - evidence.logs.len(), "partition");
            evidence.gaps.push(format!("{missing} could not be checked: a leader did not respond"));
        }
    }

    async fn find_once(
        &self,
        places: &[TopicPartition],
        position: Position,
        isolation: Isolation,
    ) -> BTreeMap<TopicPartition, FoundOffset> {
        let wanted: Vec<_> = places.iter().map(|place| (place.clone(), position)).collect();
        let found = offsets::find_once(&self.client, &wanted, isolation, ANSWER_MAX).await;
        found.into_iter().filter_map(|(place, found)| Some((place, found.ok()?))).collect()
    }

    /// `home` is the partition that stores the group.
    async fn gather_transactions(&self, evidence: &mut Evidence, home: Option<i32>) {
        let states = ["Ongoing", "PrepareCommit", "PrepareAbort"];
        evidence.transactions =
            evidence.ask("the open transactions", self.list_transactions(&states)).await.unwrap_or_default();
        let held_back: Vec<TopicPartition> = evidence
            .logs
            .iter()
            .filter(|(_, log)| log.stable < log.end)
            .map(|(place, _)| place.clone())
            .collect();
        if !held_back.is_empty() && self.may_read_all(&held_back).await {
            evidence.open_transactions =
                evidence.ask("the open transactions", self.open_transactions(&held_back)).await;
        }
        let committing = committing_transactions(evidence, home);
        if !committing.is_empty() && self.withholds_offsets(evidence).await {
            evidence.committing_transactions = committing;
        }
    }

    /// Describing producers requires the Read permission. Asking without it would be a denial.
    async fn may_read_all(&self, places: &[TopicPartition]) -> bool {
        let mut topics = Vec::from_iter(places.iter().map(|place| place.topic.as_str()));
        topics.dedup();
        for topic in topics {
            let allowed = timeout(ANSWER_MAX, self.topic_authorized_operations(topic)).await;
            if allowed.is_ok_and(|it| it.is_ok_and(|it| !it.contains(&crate::Operation::Read))) {
                return false;
            }
        }
        true
    }

    /// Whether a member that asks for its offsets is told to wait for a transaction (KIP-447).
    async fn withholds_offsets(&self, evidence: &Evidence) -> bool {
        let Some(group) = &evidence.group else { return false };
        let mut topics = Vec::new();
        for topic in
            evidence.topics.values().filter(|it| !evidence.pending_topics.iter().any(|name| it.name == *name))
        {
            let partition_indexes = (0..topic.partitions_count()).collect();
            topics.push(OffsetFetchRequestTopic {
                name: topic.name.clone(),
                partition_indexes,
                ..Default::default()
            });
        }
        let request = OffsetFetchRequest {
            group_id: Str::from(&group.id),
            topics: Some(topics),
            require_stable: true,
            ..Default::default()
        };
        let call = self.client.call::<OffsetFetchResponse>(
            Route::Broker(group.coordinator),
            &request,
            OFFSET_FETCH_VERSIONS,
        );
        let Some(response) = optional(call).await else { return false };
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.any(|partition| code_of(partition.error_code) == ErrorCode::UnstableOffsetCommit)
    }
}

/// A group's settings; none if the user may not see them, since asking anyway would be recorded as a denial.
///
/// # Errors
/// Errors that keep brokers from answering.
pub async fn visible_group_settings(admin: &Admin, id: &str) -> Result<Vec<ConfigEntry>, Error> {
    let allowed = admin.group_authorized_operations(id).await;
    if allowed.is_ok_and(|it| !it.contains(&Operation::DescribeConfigs)) {
        return Ok(Vec::new());
    }
    admin.describe_configs(&Resource::Group(id.to_owned())).await
}

/// The connections that may be those of a group's present and recent consumers. Kafka's brokers report none.
pub fn consumer_connections<'a>(
    admin: &'a Admin,
    group: &'a DescribedGroup,
) -> BoxFuture<'a, Vec<ExplainedConnection>> {
    Box::pin(async move {
        let mut evidence =
            Evidence { id: group.id.clone(), group: Some(group.clone()), ..Evidence::default() };
        admin.gather_connections(&mut evidence).await;
        let has_joined = |it: &ExplainedConnection| {
            let mut former =
                evidence.connections.iter().filter(|it| it.group_age_ms >= 0 && !may_be_observer(it));
            evidence.is_members(it) || former.any(|other| is_same_client(it, other))
        };
        let fetching = evidence.connections.iter().filter(|it| !it.positions.is_empty() && !is_foreign(it));
        fetching.filter(|it| has_joined(it)).cloned().collect()
    })
}

fn committing_transactions(evidence: &Evidence, home: Option<i32>) -> Vec<DescribedTransaction> {
    let is_home = |place: &TopicPartition| place.topic == OFFSETS_TOPIC && Some(place.partition) == home;
    let is_old = |start_ms| evidence.age_ms(start_ms) >= TRANSACTION_MS_MIN;
    let old = evidence.transactions.iter().filter(|it| it.start_timestamp_ms.is_some_and(is_old));
    old.filter(|it| it.partitions.iter().any(is_home)).cloned().collect()
}

impl Evidence {
    /// The answer, if there is one in time. `what` names the subject of the question.
    async fn ask<T>(&mut self, what: &str, question: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let answer = timeout(ANSWER_MAX, question).await.ok();
        self.note(what, answer)
    }

    fn note<T>(&mut self, what: &str, answer: Option<Result<T, Error>>) -> Option<T> {
        self.gaps.extend(gap(what, answer.as_ref()));
        answer?.ok()
    }
}

/// Says what a diagnosis lacks after this answer, which is `None` after a timeout. An API that the cluster does not have is no gap. Neither
/// is a denial: the rules that need the answer say so themselves when it matters.
#[must_use]
pub fn gap<T>(what: &str, answer: Option<&Result<T, Error>>) -> Option<String> {
    let why = match answer {
        Some(Ok(_) | Err(Error::Unsupported { .. })) => return None,
        Some(Err(error)) if error.code().is_some_and(|it| it.name().ends_with("_AUTHORIZATION_FAILED")) => {
            return None;
        }
        Some(Err(error)) => error.to_string(),
        None => "no response in time".to_owned(),
    };
    Some(format!("{what} could not be checked: {why}"))
}

/// The answer, if there is one in time.
pub(super) async fn optional<T>(question: impl Future<Output = Result<T, Error>>) -> Option<T> {
    let answer = timeout(ANSWER_MAX, question).await.ok()?;
    answer.inspect_err(|error| tracing::debug!(%error, "diagnosing a group without this answer")).ok()
}

/// The partition of `__consumer_offsets` that stores a group, by Java's hash of its id.
pub(super) fn home_of(id: &str, partitions_count: i32) -> Option<i32> {
    let hash = id.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    hash.checked_abs().unwrap_or(0).checked_rem(partitions_count)
}
