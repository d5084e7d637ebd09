//! What is wrong with a cluster and its partitions.

mod availability;
mod survey;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use ottla_client_sdk::{Admin, BudgetUsage, LogDirectory, Partition, Resource, StorageProblem, Topic};
use tokio::time::timeout;

pub use self::availability::{BlockedPartition, BlockedWrites, BrokenLink};
pub use self::survey::HealthSurvey;
use crate::brokers;
use crate::copies::Standby;
use crate::lookups::{PATIENCE, briefly, checked};
use crate::units::count_text;

/// The most topics whose `min.insync.replicas` is looked up: those with the fewest replicas in sync.
const LOOKED_UP_TOPICS_MAX: usize = 50;
/// From this fullness on, a budget is worth a warning. The alert `OttlaBudgetNearlyFull` has the same.
const BUDGET_WARNING_FULLNESS: f64 = 0.8;

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    NoLeader,
    UnderMinIsr,
    UnderReplicated,
    /// The new replicas of a reassignment lack records, but nothing is wrong with them.
    BeingMoved,
}

impl Trouble {
    /// As far as a partition's metadata shows it. [`troubled`] also knows of moves and of `min.insync.replicas`.
    pub fn of(partition: &Partition) -> Option<Trouble> {
        Trouble::among(&partition.replicas, partition)
    }

    fn among(replicas: &[i32], partition: &Partition) -> Option<Trouble> {
        let is_behind = |id| !partition.in_sync_replicas.contains(id);
        match partition.leader {
            None => Some(Trouble::NoLeader),
            Some(_) => replicas.iter().any(is_behind).then_some(Trouble::UnderReplicated),
        }
    }
}

/// A partition that needs attention.
pub struct Troubled<'a> {
    pub trouble: Trouble,
    pub topic: &'a str,
    pub is_internal: bool,
    pub partition: &'a Partition,
    /// Those that should be in sync, which leaves out what a move is still copying.
    pub replicas: Vec<i32>,
    /// `None` if it was not looked up, or may not be seen.
    pub min_isr: Option<usize>,
}

impl Troubled<'_> {
    fn set_min_isr(&mut self, min_isr: Option<usize>) {
        self.min_isr = min_isr;
        if self.trouble == Trouble::UnderReplicated && Some(self.partition.in_sync_replicas.len()) < min_isr {
            self.trouble = Trouble::UnderMinIsr;
        }
    }
}

/// Users' topics come first. It asks the cluster only if replicas are behind, and does without answers that take longer than `patience`.
pub fn troubled<'a: 'call, 'call>(
    admin: &'call Admin,
    topics: &'a [Topic],
    patience: Duration,
) -> BoxFuture<'call, Vec<Troubled<'a>>> {
    Box::pin(async move {
        let mut troubled = find(topics, &HashMap::new());
        if troubled.iter().any(|one| one.trouble == Trouble::UnderReplicated) {
            let moves = briefly(patience, admin.list_reassignments()).await.unwrap_or_default();
            let adding =
                moves.iter().map(|one| ((one.place.topic.as_str(), one.place.partition), &one.adding[..]));
            troubled = find(topics, &adding.collect());
        }
        let mut in_sync_min: BTreeMap<&str, usize> = BTreeMap::new();
        for one in troubled.iter().filter(|one| one.trouble == Trouble::UnderReplicated) {
            let least = in_sync_min.entry(one.topic).or_insert(usize::MAX);
            *least = one.partition.in_sync_replicas.len().min(*least);
        }
        let mut suspects: Vec<&str> = in_sync_min.keys().copied().collect();
        suspects.sort_by_key(|name| in_sync_min[name]);
        let asked = suspects.iter().take(LOOKED_UP_TOPICS_MAX).map(|name| min_isr(admin, name, patience));
        let minimums: HashMap<&str, usize> = join_all(asked).await.into_iter().flatten().collect();
        troubled.iter_mut().for_each(|one| one.set_min_isr(minimums.get(one.topic).copied()));
        troubled
    })
}

/// `adding` has the new replicas of partitions that are being moved.
fn find<'a>(topics: &'a [Topic], adding: &HashMap<(&str, i32), &[i32]>) -> Vec<Troubled<'a>> {
    let mut troubled = Vec::new();
    for topic in topics {
        let name = topic.name.as_str();
        for partition in topic.partitions.iter().filter(|partition| Trouble::of(partition).is_some()) {
            let adding = adding.get(&(name, partition.index)).copied().unwrap_or_default();
            let mut replicas = partition.replicas.clone();
            replicas.retain(|id| !adding.contains(id) || partition.in_sync_replicas.contains(id));
            let trouble = Trouble::among(&replicas, partition).unwrap_or(Trouble::BeingMoved);
            troubled.push(Troubled {
                trouble,
                topic: name,
                is_internal: topic.is_internal,
                partition,
                replicas,
                min_isr: None,
            });
        }
    }
    troubled.sort_by_key(|one| one.is_internal);
    troubled
}

async fn min_isr<'a>(admin: &Admin, topic: &'a str, patience: Duration) -> Option<(&'a str, usize)> {
    let resource = Resource::Topic(topic.to_owned());
    let entries = briefly(patience, admin.describe_configs(&resource)).await?;
    let entry = entries.into_iter().find(|entry| entry.key == "min.insync.replicas")?;
    Some((topic, entry.value?.parse().ok()?))
}

/// The log directories that have failed.
pub fn offline_directories(directories: &[LogDirectory]) -> impl Iterator<Item = &LogDirectory> {
    directories.iter().filter(|directory| directory.error.is_some())
}

/// What the brokers know to be wrong with their disks and their bucket.
pub async fn storage_problems(admin: &Admin) -> Vec<StorageProblem> {
    let asked = async {
        admin.list_storage_problems().await.map(|it| (it.entries, brokers::silent_gaps(&it.silent_brokers)))
    };
    let found = checked("the brokers' storage", 2 * PATIENCE, asked).await;
    let (problems, gaps) = found.unwrap_or_else(|gap| (Vec::new(), vec![gap]));
    gaps.into_iter().chain(brokers::offline_gaps(admin).await).for_each(crate::omissions::report);
    problems
}

/// One text for each problem, however many brokers have it.
pub fn problem_texts(problems: &[StorageProblem]) -> Vec<String> {
    let mut brokers: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for problem in problems {
        brokers.entry(&problem.text).or_default().push(problem.broker.to_string());
    }
    brokers.iter().map(|(text, ids)| format!("broker {}: {text}", ids.join(", "))).collect()
}

fn nearly_full(mut budgets: Vec<BudgetUsage>) -> Vec<BudgetUsage> {
    budgets.retain(|budget| budget.refuses && budget.fullness >= BUDGET_WARNING_FULLNESS);
    budgets.sort_by(|a, b| b.fullness.total_cmp(&a.fullness));
    budgets
}

/// One text for each budget among [`HealthSurvey::nearly_full_budgets`], however many brokers have it.
pub fn budget_warnings(budgets: &[BudgetUsage]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (index, BudgetUsage { broker, name, setting, fullness, .. }) in budgets.iter().enumerate() {
        if budgets[..index].iter().any(|fuller| fuller.name == *name) {
            continue;
        }
        let others = match budgets[index + 1..].iter().filter(|other| other.name == *name).count() {
            0 => String::new(),
            count => format!(" (and nearly full on {count} more)"),
        };
        let remedy = setting
            .as_ref()
            .map(|setting| format!(", so increase {setting} or reduce usage"))
            .unwrap_or_default();
        let percent = (fullness * 100.0).floor();
        warnings.push(format!(
            "the budget {name} is {percent}% full on broker {broker}{others}: at 100% requests are rejected{remedy}"
        ));
    }
    warnings
}

/// The state of a cluster, as its metadata and its brokers show it.
#[derive(Default)]
pub struct Health<'a> {
    pub controller: Option<i32>,
    pub survey: HealthSurvey,
    pub troubled: Vec<Troubled<'a>>,
    pub standby: Option<Standby>,
}

impl<'a> Health<'a> {
    /// A controller that has not answered after `patience` counts as absent.
    pub fn of<'call>(
        admin: &'call Admin,
        mut survey: HealthSurvey,
        topics: &'a [Topic],
        patience: Duration,
    ) -> BoxFuture<'call, Health<'a>>
    where
        'a: 'call,
    {
        Box::pin(async move {
            let (quorum, mut troubled, standby) = tokio::join!(
                timeout(patience, admin.describe_quorum()),
                troubled(admin, topics, patience),
                Standby::read(admin),
            );
            let controller = survey.add_controller(quorum.ok());
            let standby = survey.or_incomplete(standby);
            survey.mark_troubled(topics, &mut troubled);
            Health { controller, survey, troubled, standby }
        })
    }

    /// How many partitions have this as their worst trouble.
    pub fn count(&self, trouble: Trouble) -> usize {
        self.troubled.iter().filter(|one| one.trouble == trouble).count()
    }

    /// Whether there are a controller and a broker, every partition has a leader and its replicas in sync, and no broker reports a problem.
    /// A broker that is offline and has no replicas is only a complaint, and so are a budget that is nearly full, a storage warning
    /// and a stale copy.
    pub fn is_healthy(&self) -> bool {
        self.controller.is_some()
            && !self.survey.cluster.brokers.is_empty()
            && !self.survey.has_problems()
            && self.count(Trouble::BeingMoved) == self.troubled.len()
    }

    /// What is wrong, each with whether it keeps clients from working. `is_silent` says that a leader has not answered the caller.
    pub fn complaints(&self, directories: &[LogDirectory], is_silent: bool) -> Vec<(bool, String)> {
        let mut complaints = Vec::new();
        if self.controller.is_none() {
            complaints.push((true, "no controller is available".to_owned()));
        }
        if self.survey.cluster.brokers.is_empty() {
            complaints.push((true, "no broker is online".to_owned()));
        }
        complaints.extend(self.survey.unresponsive_brokers.iter().map(|it| (true, it.unresponsive_text())));
        if is_silent && self.survey.unresponsive_brokers.is_empty() {
            complaints.push((false, "a leader is not responding at its advertised address".to_owned()));
        }
        for (trouble, is_grave, text) in [
            (Trouble::NoLeader, true, "without a leader"),
            (Trouble::UnderMinIsr, true, "with too few replicas in sync for acks=all"),
            (Trouble::UnderReplicated, false, "under-replicated"),
        ] {
            match self.count(trouble) {
                0 => {}
                1 => complaints.push((is_grave, format!("1 partition {text}"))),
                count => {
                    complaints.push((is_grave, format!("{} partitions {text}", count_text(count as i64))))
                }
            }
        }
        complaints.extend(self.survey.blocked_writes.iter().map(|it| (true, it.to_string())));
        let links = self.survey.broken_links.iter().chain(&self.survey.unreachable_coordinators);
        complaints.extend(links.map(|it| (false, it.to_string())));
        complaints.extend(problem_texts(&self.survey.storage_problems).into_iter().map(|text| (true, text)));
        complaints.extend(
            self.survey.conditions.iter().filter_map(brokers::degradation_text).map(|text| (false, text)),
        );
        for broker in &self.survey.offline_brokers {
            complaints.push((false, format!("broker {} is offline", broker.id)));
        }
        for LogDirectory { broker, path, .. } in offline_directories(directories) {
            complaints.push((false, format!("the log directory {path} of broker {broker} is offline")));
        }
        let cordoned = brokers::cordon_warning(&self.survey.cluster, &self.survey.conditions);
        complaints.extend(cordoned.map(|text| (false, text.to_owned())));
        complaints.extend(problem_texts(&self.survey.storage_warnings).into_iter().map(|text| (false, text)));
        complaints
            .extend(budget_warnings(&self.survey.nearly_full_budgets).into_iter().map(|text| (false, text)));
        complaints.extend(self.standby.iter().flat_map(Standby::warnings).map(|text| (false, text)));
        complaints
    }
}

#[cfg(test)]
mod tests {
    use ottla_client_sdk::Broker;

    use super::*;

    fn healthy() -> Health<'static> {
        let mut health = Health { controller: Some(1), ..Health::default() };
        health.survey.cluster.brokers.push(Broker::default());
        health
    }

    /// The trouble of a partition on brokers 1 to 3, the replicas that count, and whether its cluster is healthy.
    fn judged(
        leader: Option<i32>,
        in_sync: &[i32],
        adding: &[i32],
        min_isr: Option<usize>,
    ) -> (Option<(Trouble, Vec<i32>)>, bool) {
        let (mut topic, mut partition) = (Topic::default(), Partition::default());
        (partition.leader, partition.replicas, partition.in_sync_replicas) =
            (leader, vec![1, 2, 3], in_sync.to_vec());
        (topic.name, topic.partitions) = ("t".into(), vec![partition]);
        let topics = [topic];
        let mut troubled = find(&topics, &[(("t", 0), adding)].into());
        troubled.iter_mut().for_each(|one| one.set_min_isr(min_isr));
        let health = Health { troubled, ..healthy() };
        assert_eq!(health.complaints(&[], false).is_empty(), health.is_healthy());
        (health.troubled.first().map(|one| (one.trouble, one.replicas.clone())), health.is_healthy())
    }

    #[test]
    fn a_budget_that_is_about_to_refuse_is_a_complaint_and_no_failure() {
        let budget = |(broker, name, fullness, refuses): (i32, &str, f64, bool)| {
            let mut budget = BudgetUsage::default();
            (budget.broker, budget.name, budget.fullness, budget.refuses) =
                (broker, name.to_owned(), fullness, refuses);
            budget.setting = (name == "a").then(|| "a.max".to_owned());
            budget
        };
        let all = [
            (1, "a", 0.8, true),
            (2, "a", 0.999, true),
            (1, "b", 0.79, true),
            (1, "c", 1.0, false),
            (3, "d", 0.875, true),
        ];
        let mut health = healthy();
        health.survey.nearly_full_budgets = nearly_full(all.map(budget).into());
        assert!(health.is_healthy());
        let expected = [
            "the budget a is 99% full on broker 2 (and nearly full on 1 more): at 100% requests are rejected, so increase a.max or reduce usage",
            "the budget d is 87% full on broker 3: at 100% requests are rejected",
        ];
        assert_eq!(health.complaints(&[], false), expected.map(|text| (false, text.to_owned())));
    }

    #[test]
    fn a_cluster_without_brokers_is_not_healthy() {
        let health = Health { controller: Some(1), ..Health::default() };
        assert!(!health.is_healthy());
        assert_eq!(health.complaints(&[], false), [(true, "no broker is online".to_owned())]);
    }

    #[test]
    fn a_partition_shows_its_worst_trouble() {
        let unhealthy = |trouble| (Some((trouble, vec![1, 2, 3])), false);
        assert_eq!(judged(Some(1), &[1, 2, 3], &[], Some(4)), (None, true));
        assert_eq!(judged(None, &[1], &[], Some(2)), unhealthy(Trouble::NoLeader));
        assert_eq!(judged(Some(1), &[1], &[], Some(2)), unhealthy(Trouble::UnderMinIsr));
        assert_eq!(judged(Some(1), &[1], &[], None), unhealthy(Trouble::UnderReplicated));
        assert_eq!(judged(Some(1), &[1, 2], &[], Some(2)), unhealthy(Trouble::UnderReplicated));
    }

    #[test]
    fn a_replica_that_a_move_is_copying_does_not_count() {
        assert_eq!(judged(Some(1), &[1, 2], &[3], Some(3)), (Some((Trouble::BeingMoved, vec![1, 2])), true));
        assert_eq!(
            judged(Some(1), &[1], &[3], Some(1)),
            (Some((Trouble::UnderReplicated, vec![1, 2])), false)
        );
        assert_eq!(judged(None, &[1], &[3], Some(2)), (Some((Trouble::NoLeader, vec![1, 2])), false));
    }

    #[test]
    fn users_topics_come_before_internal_ones() {
        let topics = [("__consumer_offsets", true), ("orders", false)].map(|(name, is_internal)| {
            let mut topic = Topic::default();
            (topic.name, topic.is_internal, topic.partitions) =
                (name.into(), is_internal, vec![Partition::default()]);
            topic
        });
        assert_eq!(find(&topics, &HashMap::new())[0].topic, "orders");
    }
}
