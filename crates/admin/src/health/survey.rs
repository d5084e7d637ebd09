//! Asks every registered broker what is wrong, and finds the one with the newest metadata. Fenced brokers are
//! asked too, since only they know why they cannot reach the controller.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ottla_client_sdk::internals::{BrokerHealth, explain_health, pinned};
use ottla_client_sdk::{
    Admin, Broker, BrokerCondition, BudgetUsage, ClusterInfo, Error, ErrorCode, Operation, Quorum,
    StorageProblem, Topic,
};
use tokio::time::{Instant, timeout, timeout_at};

use super::availability::{BlockedWrites, BrokenLink};
use super::{Trouble, Troubled, nearly_full};
use crate::brokers::{self, VOTER_SILENT_MS_MAX};
use crate::disks::DiskActivity;
use crate::lookups::{PATIENCE, briefly, checked};

/// How long to wait for a fenced broker, which is probably down.
const FENCED_PATIENCE: Duration = Duration::from_secs(2);
const NOT_AUTHORIZED: &str = "some checks require the Describe permission on the cluster";

/// What the brokers report about the cluster and themselves.
#[derive(Default)]
pub struct HealthSurvey {
    pub cluster: ClusterInfo,
    /// Sends all requests to the broker with the newest metadata; `None` if any broker will do.
    pub best_informed: Option<Admin>,
    /// Empty, too, if the cluster does not report them.
    pub offline_brokers: Vec<Broker>,
    pub conditions: Vec<BrokerCondition>,
    /// The budgets that will soon refuse a client, or do; the fullest first.
    pub nearly_full_budgets: Vec<BudgetUsage>,
    pub storage_problems: Vec<StorageProblem>,
    pub storage_warnings: Vec<StorageProblem>,
    /// Links to brokers that are down are left out.
    pub broken_links: Vec<BrokenLink>,
    /// The links to separate coordinators from the quorum's leader, or from a broker if there is no controller. They are warnings:
    /// those coordinators may just be down.
    pub unreachable_coordinators: Vec<BrokenLink>,
    /// Whether the cluster was asked for its controller, and has none.
    pub is_quorum_lost: bool,
    /// One link to each broker that responds neither here nor to another broker, and that no controller can fence.
    pub unresponsive_brokers: Vec<BrokenLink>,
    /// The brokers that are online according to the metadata, but have not responded.
    silent_brokers: Vec<i32>,
    pub blocked_writes: Vec<BlockedWrites>,
    /// A saturated disk does not make the cluster unhealthy.
    pub disks: Vec<DiskActivity>,
    /// Why problems may have been missed; empty if all checks were made.
    pub incomplete: Vec<String>,
}

enum Answer {
    Report(Box<BrokerHealth>),
    /// The broker lacks the API, as Kafka does.
    Unsupported,
    NotAuthorized,
    Missing,
}

/// By broker id.
type Answers = BTreeMap<i32, Answer>;

impl HealthSurvey {
    /// `cluster` may be stale. With a `topic`, only its blocked writes and disks are reported.
    pub fn of<'a>(
        admin: &'a Admin,
        cluster: ClusterInfo,
        topic: Option<&'a str>,
    ) -> BoxFuture<'a, HealthSurvey> {
        Box::pin(async move {
            let allowed = briefly(PATIENCE, admin.cluster_authorized_operations());
            let (mut survey, allowed) = tokio::join!(HealthSurvey::of_metadata(admin, cluster), allowed);
            // Simply trying would add a denial to the audit trail.
            if allowed.is_some_and(|allowed| !allowed.contains(&Operation::Describe)) {
                survey.note_not_authorized();
                return survey;
            }
            let mut answers = Answers::new();
            survey.ask_remaining(admin, topic, &mut answers).await;
            if let Some(best) = survey.best_broker(&answers).map(|it| pinned(admin, &it.address()))
                && let Some(cluster) = briefly(PATIENCE, best.describe_cluster()).await
            {
                survey = HealthSurvey::of_metadata(&best, cluster).await;
                survey.best_informed = Some(best);
                survey.ask_remaining(admin, topic, &mut answers).await;
            }
            survey.add(answers);
            survey
        })
    }

    async fn of_metadata(admin: &Admin, cluster: ClusterInfo) -> HealthSurvey {
        let (offline, conditions) = tokio::join!(
            checked("the list of offline brokers", PATIENCE, brokers::offline(admin, &cluster)),
            checked("the list of degraded brokers", PATIENCE, admin.list_broker_conditions()),
        );
        let mut survey = HealthSurvey { cluster, ..HealthSurvey::default() };
        survey.offline_brokers = survey.or_incomplete(offline);
        survey.conditions = survey.or_incomplete(conditions);
        survey
    }

    /// The result of [`checked`]. After a failure it is empty, and the survey is incomplete.
    pub fn or_incomplete<T: Default>(&mut self, result: Result<T, String>) -> T {
        result.unwrap_or_else(|gap| {
            self.incomplete.push(gap);
            T::default()
        })
    }

    fn registered(&self) -> impl Iterator<Item = &Broker> {
        self.cluster.brokers.iter().chain(&self.offline_brokers)
    }

    fn is_online(&self, id: i32) -> bool {
        self.cluster.brokers.iter().any(|it| it.id == id)
    }

    /// Asks the brokers that have not been asked yet. After the first report, the others get [`PATIENCE`].
    async fn ask_remaining(&self, admin: &Admin, topic: Option<&str>, answers: &mut Answers) {
        let mut asked = FuturesUnordered::new();
        for broker in self.registered() {
            answers.entry(broker.id).or_insert_with(|| {
                let limit = if self.is_online(broker.id) { 2 * PATIENCE } else { FENCED_PATIENCE };
                asked.push(ask(admin, broker, topic, limit));
                Answer::Missing
            });
        }
        let mut deadline = Instant::now() + 2 * PATIENCE;
        while let Ok(Some((id, answer))) = timeout_at(deadline, asked.next()).await {
            if !matches!(answer, Answer::Missing) {
                deadline = deadline.min(Instant::now() + PATIENCE);
            }
            answers.insert(id, answer);
        }
    }

    /// The broker with the newest metadata and then the fewest broken links; `None` if all are equally good.
    fn best_broker(&self, answers: &Answers) -> Option<&Broker> {
        let rank = |broker: &Broker| {
            let Some(Answer::Report(report)) = answers.get(&broker.id) else { return None };
            report.availability.as_ref().map(|it| (it.metadata_index, Reverse(it.broken_links.len())))
        };
        let best = self.registered().max_by_key(|it| (rank(it), self.is_online(it.id)))?;
        let is_worse = |it: &Broker| rank(it) < rank(best) && (rank(it).is_some() || self.is_online(it.id));
        self.registered().any(is_worse).then_some(best)
    }

    fn add(&mut self, answers: Answers) {
        let (mut budgets, mut down) = (Vec::new(), Vec::new());
        for (id, answer) in answers {
            let is_online = self.is_online(id);
            let report = match answer {
                Answer::Report(report) => *report,
                Answer::Unsupported => continue,
                Answer::NotAuthorized => {
                    self.note_not_authorized();
                    continue;
                }
                Answer::Missing if is_online => {
                    self.incomplete.push(format!("broker {id} did not report its state"));
                    self.silent_brokers.push(id);
                    continue;
                }
                Answer::Missing => {
                    down.push(id);
                    continue;
                }
            };
            let links = report.availability.iter().flat_map(|it| &it.broken_links);
            self.broken_links.extend(links.map(|it| BrokenLink::of(id, it)));
            // A fenced broker leads nothing, whatever its own metadata says.
            if !is_online {
                continue;
            }
            budgets.extend(report.budgets);
            self.storage_problems.extend(report.problems);
            self.storage_warnings.extend(report.warnings);
            self.disks.extend(report.disks.iter().map(|it| DiskActivity::of(id, it)));
            let blocked = report.availability.iter().flat_map(|it| &it.blocked_writes);
            self.blocked_writes.extend(blocked.map(|it| BlockedWrites::of(id, it)));
        }
        self.broken_links.retain(|link| !down.contains(&link.peer));
        self.nearly_full_budgets = nearly_full(budgets);
    }

    pub(crate) fn note_not_authorized(&mut self) {
        if !self.incomplete.iter().any(|it| it == NOT_AUTHORIZED) {
            self.incomplete.push(NOT_AUTHORIZED.to_owned());
        }
    }

    /// Asks for the quorum if anything suggests that nodes are down. That also shows which broken links lead to such nodes.
    pub async fn check_quorum(&mut self, admin: &Admin) {
        if self.may_lack_nodes() {
            let admin = self.best_informed.as_ref().unwrap_or(admin);
            let described = timeout(PATIENCE, admin.describe_quorum()).await.ok();
            self.add_controller(described);
        }
    }

    /// Brokers that have stopped in order are fenced, and links to them are not reported.
    fn may_lack_nodes(&self) -> bool {
        !(self.broken_links.is_empty()
            && self.offline_brokers.is_empty()
            && self.silent_brokers.is_empty()
            && self.blocked_writes.is_empty())
    }

    /// The addresses at which this client finds the [`HealthSurvey::unresponsive_brokers`].
    pub(crate) fn unresponsive_addresses(&self) -> Vec<String> {
        self.registered().filter(|it| self.is_unresponsive(it.id)).map(Broker::address).collect()
    }

    /// Takes the result of DescribeQuorum, or `None` after a timeout. Returns the controller.
    pub(super) fn add_controller(&mut self, described: Option<Result<Quorum, Error>>) -> Option<i32> {
        let controller = described.as_ref().and_then(|it| brokers::controller_by(it, &self.cluster));
        match described {
            Some(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                self.note_not_authorized();
            }
            _ if controller.is_none() => self.add_lost_quorum(),
            Some(Ok(quorum)) => self.add_quorum(&quorum),
            Some(Err(_)) | None => {}
        }
        controller
    }

    /// Without a controller, nobody fences a broker that is down, and nobody knows which coordinators run. So a link counts as broken
    /// only if its peer has responded here.
    fn add_lost_quorum(&mut self) {
        self.is_quorum_lost = true;
        for link in std::mem::take(&mut self.broken_links) {
            if self.silent_brokers.contains(&link.peer) {
                if !self.is_unresponsive(link.peer) {
                    self.unresponsive_brokers.push(link);
                }
            } else if self.registered().any(|it| it.id == link.peer) {
                self.broken_links.push(link);
            } else if self.unreachable_coordinators.iter().all(|it| it.address != link.address) {
                self.unreachable_coordinators.push(link);
            }
        }
    }

    /// Whether the broker is among [`HealthSurvey::unresponsive_brokers`].
    pub fn is_unresponsive(&self, id: i32) -> bool {
        self.unresponsive_brokers.iter().any(|it| it.peer == id)
    }

    /// Adds the separate coordinators that the quorum's leader cannot reach. They are probably down, so the
    /// online brokers' links to them are left out.
    fn add_quorum(&mut self, quorum: &Quorum) {
        let now_ms = quorum.voters.iter().map(|it| it.last_fetch_ms).max().unwrap_or(0);
        let brokers: Vec<i32> = self.registered().map(|it| it.id).collect();
        if let Some(leader) = quorum.leader {
            let separate = quorum.unreachable.iter().filter(|it| !brokers.contains(&it.id));
            self.unreachable_coordinators = separate.map(|it| BrokenLink::of_quorum(leader, it)).collect();
        }
        self.broken_links.retain(|link| {
            // A voter that was heard in the second half of the outage was running during it.
            let heard_since_ms = now_ms.saturating_sub((link.duration_ms / 2).min(VOTER_SILENT_MS_MAX));
            brokers.contains(&link.peer)
                || self.offline_brokers.iter().any(|it| it.id == link.node)
                || quorum.voters.iter().any(|it| it.id == link.peer && it.last_fetch_ms >= heard_since_ms)
        });
    }

    /// Completes the troubled partitions of `topics` with what their metadata does not show.
    pub fn mark_troubled<'a>(&self, topics: &'a [Topic], troubled: &mut Vec<Troubled<'a>>) {
        if !self.unresponsive_brokers.is_empty() {
            self.mark_unresponsive(topics, troubled);
        }
        self.mark_refusing(troubled);
    }

    fn mark_unresponsive<'a>(&self, topics: &'a [Topic], troubled: &mut Vec<Troubled<'a>>) {
        let mut known: BTreeMap<_, _> =
            troubled.drain(..).map(|one| ((one.topic, one.partition.index), one)).collect();
        for topic in topics {
            for partition in &topic.partitions {
                let mut one = known.remove(&(topic.name.as_str(), partition.index));
                if partition.in_sync_replicas.iter().any(|id| self.is_unresponsive(*id)) {
                    let is_offline = partition.leader.is_some_and(|id| self.is_unresponsive(id));
                    let trouble = if is_offline { Trouble::NoLeader } else { Trouble::UnderReplicated };
                    let one = one.get_or_insert_with(|| Troubled {
                        trouble,
                        topic: &topic.name,
                        is_internal: topic.is_internal,
                        partition,
                        replicas: partition.replicas.clone(),
                        min_isr: None,
                    });
                    one.trouble = one.trouble.min(trouble);
                }
                troubled.extend(one);
            }
        }
        troubled.sort_by_key(|one| one.is_internal);
    }

    /// Marks the partitions whose leaders refuse writes, which `min.insync.replicas` alone does not show.
    fn mark_refusing(&self, troubled: &mut [Troubled<'_>]) {
        for one in troubled {
            if self.blocked_writes.iter().any(|it| it.refuses(one.topic, one.partition.index)) {
                // An isolated leader hides itself from a client that it has just refused, although it serves reads.
                let known = if self.is_quorum_lost { Trouble::UnderMinIsr } else { one.trouble };
                one.trouble = known.min(Trouble::UnderMinIsr);
            }
        }
    }

    /// Why there is no controller, as far as that is known: a line for each node that does not respond.
    pub fn lost_quorum_evidence(&self) -> Vec<String> {
        let offline = self.offline_brokers.iter().map(|it| format!("broker {} is offline", it.id));
        let unresponsive = self.unresponsive_brokers.iter().map(BrokenLink::unresponsive_text);
        unresponsive
            .chain(offline)
            .chain(self.unreachable_coordinators.iter().map(ToString::to_string))
            .collect()
    }

    /// Whether a broker reports something that makes the cluster unhealthy.
    pub fn has_problems(&self) -> bool {
        self.is_quorum_lost
            || !(self.storage_problems.is_empty()
                && self.broken_links.is_empty()
                && self.blocked_writes.is_empty())
    }
}

async fn ask(admin: &Admin, broker: &Broker, topic: Option<&str>, limit: Duration) -> (i32, Answer) {
    let asking = async {
        match explain_health(admin, broker, topic).await {
            // A shared connection may have been closed while it was idle.
            Err(error) if error.is_retriable() => explain_health(admin, broker, topic).await,
            result => result,
        }
    };
    let answer = match timeout(limit, asking).await {
        // Another broker may have taken over the address.
        Ok(Ok(report)) if report.availability.as_ref().is_none_or(|it| it.broker_id == broker.id) => {
            Answer::Report(Box::new(report))
        }
        Ok(Err(Error::Unsupported { .. })) => Answer::Unsupported,
        Ok(Err(error)) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            Answer::NotAuthorized
        }
        Ok(_) | Err(_) => Answer::Missing,
    };
    (broker.id, answer)
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::{Partition, QuorumNode, UnreachableNode};
    use ottla_protocol::generated::explain_broker::{
        ExplainedAvailability, ExplainedBlockedPartition, ExplainedBlockedWrites, ExplainedLink,
    };

    use super::*;
    use crate::health::Health;

    /// Brokers 1 and 2 are online, and 3 is fenced.
    fn registered() -> HealthSurvey {
        let broker = |id| {
            let mut broker = Broker::default();
            broker.id = id;
            broker
        };
        let mut survey = HealthSurvey { offline_brokers: vec![broker(3)], ..HealthSurvey::default() };
        survey.cluster.brokers = vec![broker(1), broker(2)];
        survey
    }

    fn surveyed(answers: [Answer; 3]) -> HealthSurvey {
        let mut survey = registered();
        survey.add((1..).zip(answers).collect());
        survey
    }

    fn reporting(availability: ExplainedAvailability) -> Answer {
        Answer::Report(Box::new(BrokerHealth { availability: Some(availability), ..BrokerHealth::default() }))
    }

    /// Nodes above 10 are coordinators.
    fn report(metadata_index: i64, unreached: &[i32]) -> Answer {
        let link = |id: &i32| ExplainedLink {
            node_id: *id,
            to_coordinator: *id > 10,
            address: format!("n{id}:9092").into(),
            fault: "timeouts".into(),
            duration_ms: 12_300,
            ..Default::default()
        };
        reporting(ExplainedAvailability {
            metadata_index,
            broken_links: unreached.iter().map(link).collect(),
            ..Default::default()
        })
    }

    #[test]
    fn broken_links_are_named_even_those_of_a_fenced_broker() {
        let survey = surveyed([report(9, &[]), report(9, &[1]), report(5, &[11])]);
        let health = Health { controller: Some(11), survey, ..Health::default() };
        let expected = [
            "broker 2 cannot reach broker 1 at n1:9092 (timeouts for 12 s)",
            "broker 3 cannot reach coordinator 11 at n11:9092 (timeouts for 12 s)",
            "broker 3 is offline",
        ];
        assert_eq!(health.complaints(&[], false), expected.map(|text| (false, text.to_owned())));
        assert!(!health.is_healthy());
    }

    #[test]
    fn links_to_nodes_that_are_down_are_left_out() {
        let mut survey = surveyed([report(9, &[2, 3, 11, 12]), report(9, &[3]), Answer::Missing]);
        let mut quorum = Quorum::default();
        for heard in [(11, 99_800), (12, 88_000), (13, 100_000)] {
            let mut voter = QuorumNode::default();
            (voter.id, voter.last_fetch_ms) = heard;
            quorum.voters.push(voter);
        }
        (quorum.leader, quorum.unreachable) = (Some(13), vec![UnreachableNode::default(); 2]);
        (quorum.unreachable[0].id, quorum.unreachable[1].id) = (3, 12);
        survey.add_quorum(&quorum);
        assert_eq!(survey.unreachable_coordinators.iter().map(|it| it.peer).collect::<Vec<_>>(), [12]);
        assert_eq!(survey.broken_links.iter().map(|it| it.peer).collect::<Vec<_>>(), [2, 11]);
    }

    #[test]
    fn without_a_controller_only_links_to_responding_nodes_are_broken() {
        let peers = |links: &[BrokenLink]| links.iter().map(|it| it.peer).collect::<Vec<_>>();
        let mut survey = surveyed([report(9, &[11, 12]), report(9, &[1, 11, 12]), Answer::Missing]);
        assert_eq!(survey.add_controller(None), None);
        assert_eq!(
            (peers(&survey.broken_links), peers(&survey.unreachable_coordinators)),
            (vec![1], vec![11, 12])
        );

        let mut survey = surveyed([report(9, &[2, 3]), Answer::Missing, Answer::Missing]);
        survey.add_controller(Some(Ok(Quorum::default())));
        assert!(survey.broken_links.is_empty() && survey.has_problems());
        let expected = [
            "broker 2 is down or cut off: it responds neither to this client nor to broker 1 (n2:9092: timeouts for 12 s)",
            "broker 3 is offline",
        ];
        assert_eq!(survey.lost_quorum_evidence(), expected);

        let mut survey = surveyed([report(9, &[]), Answer::Missing, Answer::Missing]);
        survey.add_controller(None);
        assert!(!survey.is_unresponsive(2), "only this client cannot reach it");
    }

    #[test]
    fn the_quorum_is_checked_if_a_broker_has_stopped_in_order() {
        let mut survey = surveyed([report(9, &[]), report(9, &[]), Answer::Missing]);
        assert!(survey.broken_links.is_empty() && survey.may_lack_nodes());
        survey.offline_brokers.clear();
        assert!(!survey.may_lack_nodes());
    }

    #[test]
    fn partitions_of_an_unresponsive_leader_are_offline() {
        let mut survey = surveyed([report(9, &[2]), Answer::Missing, Answer::Missing]);
        survey.add_controller(None);
        let mut topic = Topic::default();
        for (index, replicas) in (0..).zip([vec![2, 1], vec![1, 2], vec![1]]) {
            let mut partition = Partition::default();
            (partition.index, partition.leader) = (index, Some(replicas[0]));
            (partition.in_sync_replicas, partition.replicas) = (replicas.clone(), replicas);
            topic.partitions.push(partition);
        }
        let (topics, mut troubled) = ([topic], Vec::new());
        survey.mark_troubled(&topics, &mut troubled);
        let found: Vec<_> = troubled.iter().map(|it| (it.partition.index, it.trouble)).collect();
        assert_eq!(found, [(0, Trouble::NoLeader), (1, Trouble::UnderReplicated)]);
    }

    #[test]
    fn the_broker_with_the_newest_metadata_is_preferred() {
        let best =
            |answers: [Answer; 3]| registered().best_broker(&(1..).zip(answers).collect()).map(|it| it.id);
        assert_eq!(best([report(9, &[]), report(9, &[]), Answer::Missing]), None);
        assert_eq!(best([report(9, &[2]), report(5, &[]), Answer::Missing]), Some(1));
        assert_eq!(best([report(9, &[]), report(9, &[11]), report(9, &[])]), Some(1));
        assert_eq!(best([Answer::Unsupported, Answer::Unsupported, Answer::Missing]), None);
    }

    #[test]
    fn a_survey_without_all_reports_is_incomplete_except_with_kafka() {
        let incomplete = |one, two| surveyed([one, two, Answer::Missing]).incomplete.concat();
        assert_eq!(incomplete(report(9, &[]), report(9, &[])), "");
        assert_eq!(incomplete(Answer::Unsupported, Answer::Unsupported), "");
        assert_eq!(incomplete(Answer::NotAuthorized, Answer::NotAuthorized), NOT_AUTHORIZED);
        assert_eq!(incomplete(report(9, &[]), Answer::Missing), "broker 2 did not report its state");
    }

    #[test]
    fn blocked_writes_of_online_brokers_are_described() {
        let blocked = |reason: &str, waiting_for: &[i32], partition_count| {
            let blocked_writes = vec![ExplainedBlockedWrites {
                refused: !reason.is_empty(),
                reason: reason.into(),
                waiting_for: waiting_for.to_vec(),
                duration_ms: 7000,
                partition_count,
                partitions: vec![ExplainedBlockedPartition { topic: "t".into(), ..Default::default() }],
                ..Default::default()
            }];
            reporting(ExplainedAvailability { blocked_writes, ..Default::default() })
        };
        let survey = surveyed([blocked("", &[1, 2], 4), blocked("the reason", &[], 1), blocked("", &[1], 1)]);
        let expected = [
            "writes to 4 partitions (t-0, ...) on broker 1 have been waiting 7 s for the disk of broker 1 and broker 2",
            "broker 2 refuses writes with acks=all to 1 partition (t-0): the reason",
        ];
        assert_eq!(survey.blocked_writes.iter().map(ToString::to_string).collect::<Vec<_>>(), expected);
        assert!(survey.has_problems());

        let (partition, trouble) = (&Partition::default(), Trouble::UnderReplicated);
        let mut troubled = ["t", "u"].map(|topic| Troubled {
            trouble,
            topic,
            is_internal: false,
            partition,
            replicas: Vec::new(),
            min_isr: Some(1),
        });
        survey.mark_refusing(&mut troubled);
        assert_eq!(troubled.map(|it| it.trouble), [Trouble::UnderMinIsr, Trouble::UnderReplicated]);
    }
}
