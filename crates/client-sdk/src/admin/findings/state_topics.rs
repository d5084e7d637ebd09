//! The rule about internal topics that cannot be written, so that no consumer is to blame for a lack of progress.

use futures_util::future::BoxFuture;

use super::evidence::{Evidence, Log};
use super::gather::{OFFSETS_TOPIC, optional};
use super::{Cause, Finding};
use crate::Operation;
use crate::admin::{Admin, Resource};
use crate::metadata::{Partition, Topic};

pub(super) const SHARE_TOPIC: &str = "__share_group_state";
pub(super) const TRANSACTIONS_TOPIC: &str = "__transaction_state";
const REMEDY: &str = "Start the brokers that are down. `ottla cluster brokers` and `ottla cluster health` show which are offline or behind.";
/// A group without members may be restarting if its last event is no older.
const RESTART_MS_MAX: i64 = 360_000;

/// The partitions of an internal topic that have too few replicas in sync.
#[derive(Debug)]
pub(super) struct Shortage {
    pub topic: &'static str,
    pub partitions: Vec<Partition>,
    /// `min.insync.replicas`; `None` if it is unknown, and assumed to be 2.
    pub needed: Option<usize>,
}

impl Shortage {
    /// Examines all partitions of the topic, or the one with this `index`. It asks the cluster only if replicas are out of sync.
    pub async fn of(
        admin: &Admin,
        topics: &[Topic],
        topic: &'static str,
        index: Option<i32>,
    ) -> Option<Shortage> {
        let all = topics.iter().find(|it| it.name == topic)?.partitions.iter();
        let wanted = all.filter(|it| index.is_none_or(|index| index == it.index));
        let mut partitions: Vec<Partition> = wanted.filter(|it| lacks_replicas(it)).cloned().collect();
        if partitions.is_empty() {
            return None;
        }
        let needed = min_isr(admin, topic).await;
        partitions.retain(|it| it.leader.is_none() || it.in_sync_replicas.len() < needed.unwrap_or(2));
        (!partitions.is_empty()).then_some(Shortage { topic, partitions, needed })
    }

    fn finding(&self) -> Finding {
        let effect = match self.topic {
            OFFSETS_TOPIC => "The group can neither commit nor rebalance",
            SHARE_TOPIC => "Share groups cannot store their progress",
            _ => {
                "Transactions can neither begin nor end, which stops the applications that use them and their read_committed consumers"
            }
        };
        let needed = self.needed.map(|count| format!(", and needs {count}")).unwrap_or_default();
        let lines = self.partitions.iter().map(|it| replicas_line(self.topic, it) + &needed);
        let text = format!("Too few replicas of {} are in sync. {effect}.", self.topic);
        Finding::new(Cause::TooFewReplicas, text, lines.collect(), REMEDY.to_owned())
            .hint_if(self.needed.is_none())
    }
}

/// The finding that transactions cannot proceed. `topics` are all topics of the cluster.
pub fn transaction_outage<'a>(admin: &'a Admin, topics: &'a [Topic]) -> BoxFuture<'a, Option<Finding>> {
    Box::pin(async move { Some(Shortage::of(admin, topics, TRANSACTIONS_TOPIC, None).await?.finding()) })
}

pub(super) fn find(evidence: &Evidence) -> Vec<Finding> {
    // Brokers cannot tell whether an application needs transactions, so their outage concerns every group that is not getting on.
    let is_blocked = is_stalled(evidence) || evidence.logs.values().any(|log| log.stable < log.end);
    let shortages = evidence.shortages.iter().filter(|it| it.topic != TRANSACTIONS_TOPIC || is_blocked);
    shortages.map(Shortage::finding).chain(suspicion(evidence)).collect()
}

/// For a user who may not describe the internal topics, the group's own topics show that a broker is missing.
pub(super) fn suspicion(evidence: &Evidence) -> Option<Finding> {
    let mut lines = Vec::new();
    for topic in evidence.topics.values().filter(|_| evidence.is_home_hidden) {
        let short = topic.partitions.iter().filter(|it| lacks_replicas(it) && it.in_sync_replicas.len() < 2);
        lines.extend(short.map(|it| replicas_line(&topic.name, it)));
    }
    let text = "Replicas are out of sync. If the internal topics lack replicas too, commits, transactions and share groups cannot proceed.";
    (!lines.is_empty() && is_stalled(evidence))
        .then(|| Finding::new(Cause::TooFewReplicas, text.to_owned(), lines, REMEDY.to_owned()).hint())
}

pub(super) fn replicas_line(topic: &str, partition: &Partition) -> String {
    let Partition { index, replicas, in_sync_replicas, .. } = partition;
    format!("{topic}-{index} has replicas on brokers {replicas:?}, in sync on {in_sync_replicas:?}")
}

fn lacks_replicas(partition: &Partition) -> bool {
    partition.leader.is_none() || partition.in_sync_replicas.len() < partition.replicas.len()
}

/// Whether the group has consumers, and records that they should have read by now.
fn is_stalled(evidence: &Evidence) -> bool {
    let is_restarting =
        evidence.events.last().is_some_and(|it| evidence.age_ms(it.timestamp_ms) <= RESTART_MS_MAX);
    let is_overdue = |log: &Log| log.waiting() > 0 && log.aged.is_none_or(|aged| aged > log.next());
    (!evidence.members().is_empty() || is_restarting) && evidence.logs.values().any(is_overdue)
}

async fn min_isr(admin: &Admin, topic: &str) -> Option<usize> {
    // A request without the permission would appear in the audit log and among the recent errors.
    optional(admin.topic_authorized_operations(topic))
        .await
        .filter(|it| it.contains(&Operation::DescribeConfigs))?;
    let settings = optional(admin.describe_configs(&Resource::Topic(topic.to_owned()))).await?;
    settings.into_iter().find(|it| it.key == "min.insync.replicas")?.value?.parse().ok()
}
