//! Asks the brokers what they remember and hold, using Ottla's own API ExplainBroker (key 1016). Kafka's brokers do not have it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ottla_protocol::copies::Problem;
use ottla_protocol::generated::explain_broker::{
    ExplainBrokerRequest, ExplainBrokerResponse, ExplainedAvailability, ExplainedBudget, ExplainedDisk,
    ExplainedError, ExplainedHistory, WantedErrors, WantedHistory,
};
use ottla_protocol::wire::Str;

use super::Admin;
use super::explain::not_empty;
use crate::client::Route;
use crate::error::{Error, check};
use crate::{Broker, ErrorCode};

/// The responses by broker id, and the brokers that gave none.
type BrokerResponses = (Vec<(i32, ExplainBrokerResponse)>, Vec<i32>);
/// A broker's id, and its history if it keeps one.
type BrokerHistory = (i32, Option<ExplainedHistory>);

pub(crate) const EXPLAIN_BROKER_VERSIONS: (i16, i16) = (0, 0);
/// How long a broker is waited for when another one has answered. One that has just died is still listed as online.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// Selects remembered errors. All conditions that are set have to hold; the default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorFilter {
    /// The client id.
    pub client_id: Option<String>,
    /// The user, with or without `User:`.
    pub user: Option<String>,
    /// The name of an API, such as `Produce`, in any case.
    pub api: Option<String>,
    /// Any of these topics.
    pub topics: Vec<String>,
    /// The group's id.
    pub group: Option<String>,
    /// The transactional id.
    pub transactional_id: Option<String>,
    /// The name of an error, such as `INVALID_RECORD`, in any case.
    pub error: Option<String>,
    /// Only errors that last occurred at most this long ago.
    pub age_max: Option<Duration>,
    /// Only this many, the most recent ones.
    pub count_max: Option<usize>,
}

/// What all online brokers have answered to one question.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report<T> {
    /// The answers of all brokers together.
    pub entries: Vec<T>,
    /// The brokers that did not answer in time.
    pub silent_brokers: Vec<i32>,
    /// Whether something was forgotten early or left out for lack of room, so that an absence proves nothing.
    pub is_incomplete: bool,
    /// Whether the entries of other users are left out, since the caller may not describe the cluster.
    pub is_own_only: bool,
    /// How far back all brokers that answered remember. A broker forgets when it restarts.
    pub memory: Duration,
}

/// An error that a broker has answered to one client, once or many times. Its texts may come from that client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RememberedError {
    /// The broker that has answered it.
    pub broker: i32,
    /// Empty if the client has sent none.
    pub client_id: String,
    /// For example `User:alice`; `None` if the client has not logged in. After a failed login, who it has claimed to be.
    pub user: Option<String>,
    /// The client's IP address.
    pub host: String,
    /// For example `Produce`; `None` if the connection failed outside of a request.
    pub api: Option<String>,
    /// The topic that it concerns.
    pub topic: Option<String>,
    /// The partition of its last occurrence.
    pub partition: Option<i32>,
    /// The group that it concerns.
    pub group: Option<String>,
    /// The transactional id that it concerns.
    pub transactional_id: Option<String>,
    /// The name of the error code, or of the way in which the connection failed, such as `TLS_HANDSHAKE_FAILED`.
    pub error: String,
    /// `None` if the connection was closed without a code, or this crate does not know it.
    pub code: Option<ErrorCode>,
    /// The broker's reason for its last occurrence, for people.
    pub reason: String,
    /// How often it has occurred.
    pub count: u64,
    /// Milliseconds since 1970, by the broker's clock.
    pub first_timestamp_ms: i64,
    /// Milliseconds since 1970, by the broker's clock.
    pub last_timestamp_ms: i64,
}

/// A client whose records a broker has lately appended to a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicWriter {
    /// The broker that has appended them.
    pub broker: i32,
    /// The topic's name.
    pub topic: String,
    /// Empty if the client has sent none.
    pub client_id: String,
    /// For example `User:alice`.
    pub user: String,
    /// The client's IP address.
    pub host: String,
    /// `None` outside of transactions.
    pub transactional_id: Option<String>,
    /// Milliseconds since 1970, by the broker's clock.
    pub first_timestamp_ms: i64,
    /// Milliseconds since 1970, by the broker's clock.
    pub last_timestamp_ms: i64,
    /// Whether the topic is relayed, and the client keeps as many requests in flight as an idempotent producer may.
    pub is_limited_by_requests_in_flight: bool,
}

/// How full something is that a broker's clients share, and may be refused.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct BudgetUsage {
    /// The broker that has it.
    pub broker: i32,
    /// As in the label `budget` of the metrics.
    pub name: String,
    /// The setting that determines the limit.
    pub setting: Option<String>,
    /// In the unit of the limit.
    pub used: u64,
    /// What all clients together may use.
    pub limit: u64,
    /// From 0 to 1, at which the client that holds most gets no more. That may be before `used` reaches `limit`.
    pub fullness: f64,
    /// Whether clients are refused when it is full; otherwise the broker only forgets.
    pub refuses: bool,
}

/// A topic that takes no records from clients, since a migration, a mirror or a restore is copying another log into it, or a failback has
/// closed it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClosedTopic {
    /// The topic's name.
    pub name: String,
    /// Names the log that is copied; `None` unless the caller may describe the cluster.
    pub origin: Option<String>,
    /// The copy has all that its source had at this time, in milliseconds since 1970; `None` until a mirror has completed a round.
    pub round_time_ms: Option<i64>,
    /// Whether keys that were deleted on the source may live on in the copy.
    pub may_lack_tombstones: bool,
    /// Whether a failback has closed it, and has not yet made it a copy.
    pub is_sealed: bool,
    /// Whether groups wait for the committed offsets that a restore or a migration stores when it ends.
    pub has_pending_groups: bool,
}

/// The bucket in which a broker keeps tiered topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemoteStorage {
    /// Its `ottla.remote.storage`; `None` if it has none.
    pub place: Option<String>,
    /// Why it cannot use that place, or needs one; `None` if all is well.
    pub problem: Option<String>,
    /// Always `None`.
    pub warning: Option<String>,
}

/// Something that a broker knows to be wrong with its storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StorageProblem {
    /// The broker that has it.
    pub broker: i32,
    /// `disk-full`, `bucket` or `tiered-records`, or `records-set-aside` for a warning; later releases may add others.
    pub kind: String,
    /// What is wrong and what to do, for people.
    pub text: String,
}

impl StorageProblem {
    fn new(broker: i32, kind: &str, text: &str) -> Self {
        Self { broker, kind: kind.to_owned(), text: text.to_owned() }
    }
}

/// The history of each broker, with its id.
///
/// # Errors
/// As for [`Admin::list_errors`].
pub fn explain_history(
    admin: &Admin,
    wanted: WantedHistory,
) -> BoxFuture<'_, Result<Report<BrokerHistory>, Error>> {
    Box::pin(async move {
        let request = ExplainBrokerRequest { history: Some(wanted), ..Default::default() };
        admin.report(&request, |broker, said| std::iter::once((broker, said.history))).await
    })
}

/// What each broker has counted for `ottla cost`, with its id.
///
/// # Errors
/// As for [`Admin::list_budgets`].
pub fn explain_usage(admin: &Admin) -> BoxFuture<'_, Result<Report<(i32, ExplainBrokerResponse)>, Error>> {
    Box::pin(async move {
        let request = ExplainBrokerRequest { include_usage: true, ..Default::default() };
        admin.report(&request, |broker, said| std::iter::once((broker, said))).await
    })
}

/// What one broker reports for a health check.
#[derive(Debug, Default)]
pub struct BrokerHealth {
    /// As from [`Admin::list_budgets`].
    pub budgets: Vec<BudgetUsage>,
    /// As from [`Admin::list_storage_problems`].
    pub problems: Vec<StorageProblem>,
    /// As from [`Admin::list_storage_warnings`].
    pub warnings: Vec<StorageProblem>,
    /// What keeps the broker from replicating and committing.
    pub availability: Option<ExplainedAvailability>,
    /// The recent activity of its disks.
    pub disks: Vec<ExplainedDisk>,
}

/// Administration that sends every request to one address, like that of a [`Probe`](crate::Probe).
#[must_use]
pub fn pinned(admin: &Admin, address: &str) -> Admin {
    admin.client.pinned(address).admin()
}

/// Like [`pinned`], for a broker to which the client is connected, if there is one. Others may be down although the metadata lists them.
#[must_use]
pub fn pinned_to_connected(admin: &Admin) -> Admin {
    admin.client.connected_address().map_or_else(|| admin.clone(), |address| pinned(admin, &address))
}

/// Asks a broker once, even if it is fenced. With a `topic`, only its blocked writes and disks are reported.
pub async fn explain_health(
    admin: &Admin,
    broker: &Broker,
    topic: Option<&str>,
) -> Result<BrokerHealth, Error> {
    admin.client.check_cluster_describe("ExplainBroker")?;
    let request = ExplainBrokerRequest {
        include_budgets: true,
        include_problems: true,
        written_topics: topic.into_iter().map(Str::from).collect(),
        ..Default::default()
    };
    let (client, id) = (admin.client.pinned(&broker.address()), broker.id);
    // With this, a broker of another cluster at that address is refused.
    client.update_address(id, &broker.host, broker.port);
    let said: ExplainBrokerResponse =
        client.call(Route::Broker(id), &request, EXPLAIN_BROKER_VERSIONS).await?;
    judge(&said)?;
    Ok(BrokerHealth {
        budgets: said.budgets.iter().map(|it| BudgetUsage::from_wire(id, it)).collect(),
        problems: said.problems.iter().map(|it| StorageProblem::new(id, &it.kind, &it.text)).collect(),
        warnings: said.warnings.iter().map(|it| StorageProblem::new(id, &it.kind, &it.text)).collect(),
        availability: said.availability,
        disks: said.disks,
    })
}

/// The topics for which a restore or a migration has yet to store the offsets of this group, or of any group.
pub async fn pending_topics(admin: &Admin, group: Option<&str>) -> Result<Vec<String>, Error> {
    let pending_group_id = group.map(Into::into);
    let request =
        ExplainBrokerRequest { include_closed_topics: true, pending_group_id, ..Default::default() };
    let closed = match admin.ask_controller(&request, EXPLAIN_BROKER_VERSIONS, judge).await {
        Err(Error::Unsupported { .. }) => Vec::new(),
        response => response?.closed_topics,
    };
    Ok(closed.iter().filter(|it| it.has_pending_groups).map(|it| it.name.to_string()).collect())
}

/// The closed topics, and the problems that their mirrors report.
pub async fn explain_copies(admin: &Admin) -> Result<(Vec<ClosedTopic>, Vec<Problem>), Error> {
    let request = ExplainBrokerRequest { include_closed_topics: true, ..Default::default() };
    let response = admin.ask_controller(&request, EXPLAIN_BROKER_VERSIONS, judge).await?;
    let topics = response.closed_topics.iter().map(|said| ClosedTopic {
        name: said.name.to_string(),
        origin: not_empty(&said.origin),
        round_time_ms: (said.round_time_ms >= 0).then_some(said.round_time_ms),
        may_lack_tombstones: said.may_lack_tombstones,
        is_sealed: said.sealed,
        has_pending_groups: said.has_pending_groups,
    });
    Ok((topics.collect(), response.copy_problems.iter().map(Problem::from).collect()))
}

/// Brokers report a limited producer in a separate entry. That is kept only if the producer has no other.
fn merge_limited(writers: &mut Vec<TopicWriter>) {
    let limited: Vec<_> = writers.extract_if(.., |it| it.is_limited_by_requests_in_flight).collect();
    let name = |it: &TopicWriter| [&it.topic, &it.client_id, &it.user, &it.host].map(String::clone);
    let mut unmatched: BTreeMap<_, _> = limited.into_iter().map(|it| (name(&it), Some(it))).collect();
    for writer in writers.iter_mut() {
        if let Some(separate) = unmatched.get_mut(&name(writer)) {
            (writer.is_limited_by_requests_in_flight, *separate) = (true, None);
        }
    }
    writers.extend(unmatched.into_values().flatten());
}

impl Admin {
    /// The errors that the brokers have lately answered, the most recent first. Those of other users need Describe on the cluster.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if no broker remembers errors, as with Kafka.
    pub async fn list_errors(&self, filter: &ErrorFilter) -> Result<Report<RememberedError>, Error> {
        let text = |text: &Option<String>| text.as_ref().map(Str::from);
        let wanted = WantedErrors {
            client_id: text(&filter.client_id),
            principal: text(&filter.user),
            api: text(&filter.api),
            topics: filter.topics.iter().map(Str::from).collect(),
            group_id: text(&filter.group),
            transactional_id: text(&filter.transactional_id),
            error: text(&filter.error),
            age_ms_max: filter.age_max.map_or(-1, |age| age.as_millis().try_into().unwrap_or(i64::MAX)),
            count_max: filter.count_max.map_or(0, |count| count.try_into().unwrap_or(i32::MAX)),
            ..Default::default()
        };
        let request = ExplainBrokerRequest { errors: Some(wanted), ..Default::default() };
        let entries = |broker, said: ExplainBrokerResponse| {
            said.errors.into_iter().map(move |said| RememberedError::from_wire(broker, &said))
        };
        let mut report = self.report(&request, entries).await?;
        report.entries.sort_by_key(|error| Reverse(error.last_timestamp_ms));
        if let Some(count_max) = filter.count_max.filter(|most| *most < report.entries.len()) {
            report.entries.truncate(count_max);
            report.is_incomplete = true;
        }
        Ok(report)
    }

    /// The clients that have lately written to the topics, the most recent first. Other users need Describe on the cluster.
    ///
    /// # Errors
    /// [`Error::Refused`] without Describe on all the topics; [`Error::Unsupported`] as for [`Admin::list_errors`].
    pub async fn list_writers(&self, topics: &[&str]) -> Result<Report<TopicWriter>, Error> {
        let written_topics = topics.iter().copied().map(Str::from).collect();
        let request = ExplainBrokerRequest { written_topics, ..Default::default() };
        let entries = |broker, said: ExplainBrokerResponse| {
            said.writers.into_iter().map(move |said| TopicWriter {
                broker,
                topic: said.topic.to_string(),
                client_id: said.client_id.to_string(),
                user: said.principal.to_string(),
                host: said.host.to_string(),
                transactional_id: not_empty(&said.transactional_id),
                first_timestamp_ms: said.first_timestamp_ms,
                last_timestamp_ms: said.last_timestamp_ms,
                is_limited_by_requests_in_flight: said.waits_for_relay,
            })
        };
        let mut report = self.report(&request, entries).await?;
        merge_limited(&mut report.entries);
        report.entries.sort_by_key(|writer| Reverse(writer.last_timestamp_ms));
        Ok(report)
    }

    /// How full the budgets of each broker are.
    ///
    /// # Errors
    /// [`Error::Refused`] without Describe on the cluster; [`Error::Unsupported`] as for [`Admin::list_errors`].
    pub async fn list_budgets(&self) -> Result<Report<BudgetUsage>, Error> {
        let request = ExplainBrokerRequest { include_budgets: true, ..Default::default() };
        let entries = |broker, said: ExplainBrokerResponse| {
            said.budgets.into_iter().map(move |said| BudgetUsage::from_wire(broker, &said))
        };
        self.report(&request, entries).await
    }

    /// Full disks, buckets that are not used, and tiered records that are known to be unreadable.
    ///
    /// # Errors
    /// As for [`Admin::list_budgets`].
    pub async fn list_storage_problems(&self) -> Result<Report<StorageProblem>, Error> {
        let request = ExplainBrokerRequest { include_problems: true, ..Default::default() };
        let entries = |broker, said: ExplainBrokerResponse| {
            said.problems.into_iter().map(move |it| StorageProblem::new(broker, &it.kind, &it.text))
        };
        self.report(&request, entries).await
    }

    /// What operators should know about storage that works: committed records that a replica has set aside.
    ///
    /// # Errors
    /// As for [`Admin::list_budgets`].
    pub async fn list_storage_warnings(&self) -> Result<Report<StorageProblem>, Error> {
        let request = ExplainBrokerRequest { include_problems: true, ..Default::default() };
        let entries = |broker, said: ExplainBrokerResponse| {
            said.warnings.into_iter().map(move |it| StorageProblem::new(broker, &it.kind, &it.text))
        };
        self.report(&request, entries).await
    }

    /// The topics that a copy has closed, of those that the caller may describe.
    ///
    /// # Errors
    /// [`Error::Unsupported`] as for [`Admin::list_errors`].
    pub async fn list_closed_topics(&self) -> Result<Vec<ClosedTopic>, Error> {
        Ok(explain_copies(self).await?.0)
    }

    /// The release of Ottla that a broker runs, such as `0.2.0`.
    ///
    /// # Errors
    /// [`Error::Unsupported`] as for [`Admin::list_errors`]; errors that keep the broker from answering, without a second attempt.
    pub async fn broker_version(&self, broker: i32) -> Result<String, Error> {
        let request = ExplainBrokerRequest::default();
        let response = self.client.call(Route::Broker(broker), &request, EXPLAIN_BROKER_VERSIONS).await?;
        judge(&response).map(|()| response.software_version.to_string())
    }

    /// Has a broker try its bucket, which takes some seconds if that hangs.
    ///
    /// # Errors
    /// As for [`Admin::broker_version`]; [`Error::Refused`] without Describe on the cluster.
    pub async fn check_remote_storage(&self, broker: i32) -> Result<RemoteStorage, Error> {
        let request = ExplainBrokerRequest { check_remote_storage: true, ..Default::default() };
        let response = self.client.call(Route::Broker(broker), &request, EXPLAIN_BROKER_VERSIONS).await?;
        judge(&response)?;
        let text = |text: Option<Str>| text.map(|text| text.to_string());
        Ok(RemoteStorage {
            place: text(response.remote_storage),
            problem: text(response.remote_storage_problem),
            warning: text(response.remote_storage_warning),
        })
    }

    /// Asks all online brokers at once, and again only if none has answered.
    async fn report<T, I: Iterator<Item = T>>(
        &self,
        request: &ExplainBrokerRequest,
        entries: impl Fn(i32, ExplainBrokerResponse) -> I,
    ) -> Result<Report<T>, Error> {
        let mut retries = self.retries::<ExplainBrokerRequest>();
        let (answers, silent_brokers) = loop {
            match retries.attempt(self.ask_each_once(request)).await {
                Ok(asked) => break asked,
                Err(error) => retries.pause(error).await?,
            }
        };
        let memory_ms = answers.iter().map(|(_, said)| said.memory_ms).min().unwrap_or(0);
        Ok(Report {
            silent_brokers,
            is_incomplete: answers.iter().any(|(_, said)| said.incomplete),
            is_own_only: answers.iter().any(|(_, said)| said.own_only),
            memory: Duration::from_millis(memory_ms.try_into().unwrap_or(0)),
            entries: answers.into_iter().flat_map(|(broker, said)| entries(broker, said)).collect(),
        })
    }

    /// The answers, and the brokers without one. Fails if all fail.
    fn ask_each_once<'a>(
        &'a self,
        request: &'a ExplainBrokerRequest,
    ) -> BoxFuture<'a, Result<BrokerResponses, Error>> {
        Box::pin(async move {
            let brokers = self.describe_cluster().await?.brokers;
            let (answered, _) = tokio::sync::watch::channel(false);
            let asked = brokers.iter().map(|broker| self.ask_unless_late(broker.id, request, &answered));
            let (mut answers, mut silent, mut failure) = (Vec::new(), Vec::new(), None);
            for (broker, answer) in brokers.iter().zip(join_all(asked).await) {
                match answer {
                    Ok(Some(answer)) => answers.push((broker.id, answer)),
                    without => {
                        silent.push(broker.id);
                        failure = without.err().or(failure);
                    }
                }
            }
            failure.filter(|_| answers.is_empty()).map_or(Ok((answers, silent)), Err)
        })
    }

    /// `None` if the broker takes much longer than the first, which sets `answered`.
    async fn ask_unless_late(
        &self,
        broker: i32,
        request: &ExplainBrokerRequest,
        answered: &tokio::sync::watch::Sender<bool>,
    ) -> Result<Option<ExplainBrokerResponse>, Error> {
        let late = async {
            // The sender outlives this.
            let _is_answered = answered.subscribe().wait_for(|is_answered| *is_answered).await.is_ok();
            tokio::time::sleep(ANSWER_MAX).await;
        };
        // Cancel-safe: a connection discards the response to a call that was dropped.
        tokio::select! {
            answer = self.client.call(Route::Broker(broker), request, EXPLAIN_BROKER_VERSIONS) => {
                let response = answer?;
                answered.send_replace(true);
                judge(&response).map(|()| Some(response))
            }
            () = late => Ok(None),
        }
    }
}

impl BudgetUsage {
    fn from_wire(broker: i32, said: &ExplainedBudget) -> Self {
        Self {
            broker,
            name: said.name.to_string(),
            setting: not_empty(&said.setting),
            used: said.used.try_into().unwrap_or(0),
            limit: said.limit.try_into().unwrap_or(0),
            fullness: said.fullness,
            refuses: said.refuses,
        }
    }
}

impl RememberedError {
    fn from_wire(broker: i32, said: &ExplainedError) -> Self {
        Self {
            broker,
            client_id: said.client_id.to_string(),
            user: said.principal.as_ref().map(Str::to_string),
            host: said.host.to_string(),
            api: not_empty(&said.api),
            topic: not_empty(&said.topic),
            partition: Some(said.partition_index).filter(|index| *index >= 0),
            group: not_empty(&said.group_id),
            transactional_id: not_empty(&said.transactional_id),
            error: said.error.to_string(),
            code: ErrorCode::from_code(said.error_code).filter(|code| *code != ErrorCode::None),
            reason: said.reason.to_string(),
            count: said.count.try_into().unwrap_or(0),
            first_timestamp_ms: said.first_timestamp_ms,
            last_timestamp_ms: said.last_timestamp_ms,
        }
    }
}

fn judge(response: &ExplainBrokerResponse) -> Result<(), Error> {
    let message = response.error_message.as_ref().map(Str::to_string);
    check(response.error_code, |code| Error::Refused { what: "ExplainBroker".to_owned(), code, message })
}
