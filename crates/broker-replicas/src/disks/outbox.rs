//! Collects what partitions request of their broker until a task takes it: ISR proposals, reports to leaders, ticks, and tiering. No other
//! lock is taken under those of the lists.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ottla_cluster::replica::{Following, Proposal};
use ottla_partition::observers::ReplicationObserver;
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use tokio::sync::Notify;

use crate::disks::lock;
use crate::limits::PROPOSALS_MAX;

/// What is on disk here of one partition, and the leader epoch in which it follows.
pub type Report = (LeaderEpoch, Offset);
/// Reports for one leader, by topic id and partition. Only the last one of each partition is kept.
pub type Reports = HashMap<(Uuid, i32), Report>;

/// How long clients are not sent to a leader after contact with it was lost. By then the controller has elected another leader, or knows
/// that the broker is alive.
const LOST_MAX: Duration = Duration::from_secs(2);

/// Collects what partitions request.
#[derive(Debug, Default)]
pub struct Outbox {
    proposals: Mutex<Vec<(Arc<Partition>, Proposal)>>,
    proposed: Notify,
    ticking: Mutex<Vec<Arc<Partition>>>,
    ticks_wanted: Notify,
    /// Topics and partitions whose tiers need a look.
    tiering: Mutex<BTreeSet<(Uuid, i32)>>,
    tiering_wanted: Notify,
    reports: Mutex<HashMap<BrokerId, LeaderReports>>,
    /// Leaders whose connections ended, and when.
    lost: Mutex<HashMap<BrokerId, Instant>>,
}

#[derive(Debug, Default)]
struct LeaderReports {
    reports: Reports,
    told: Arc<Notify>,
}

impl ReplicationObserver for Outbox {
    fn propose(&self, partition: &Arc<Partition>, proposal: Proposal) {
        lock(&self.proposals).push((partition.clone(), proposal));
        self.proposed.notify_one();
    }

    fn wants_ticks(&self, partition: &Arc<Partition>) {
        let mut ticking = lock(&self.ticking);
        ticking.push(partition.clone());
        if ticking.len() == 1 {
            self.ticks_wanted.notify_one();
        }
    }

    fn wants_tiering(&self, partition: &Arc<Partition>) {
        lock(&self.tiering).insert((partition.key().topic_id, partition.key().index));
        self.tiering_wanted.notify_one();
    }

    fn report_due(&self, key: &PartitionKey, following: Following, durable: Offset) {
        let mut reports = lock(&self.reports);
        let for_leader = reports.entry(following.leader).or_default();
        for_leader.reports.insert((key.topic_id, key.index), (following.epoch, durable));
        for_leader.told.notify_one();
    }
}

impl Outbox {
    /// Removes and returns the oldest proposals, as many as fit into one request.
    #[must_use]
    pub(crate) fn take_proposals(&self) -> Vec<(Arc<Partition>, Proposal)> {
        let mut proposals = lock(&self.proposals);
        let count = proposals.len().min(PROPOSALS_MAX);
        let taken = proposals.drain(..count).collect();
        if !proposals.is_empty() {
            self.proposed.notify_one();
        }
        taken
    }

    /// Waits for a proposal. Cancel-safe.
    pub(crate) async fn proposed(&self) {
        self.proposed.notified().await;
    }

    /// Removes and returns the partitions that are to be ticked.
    #[must_use]
    pub(crate) fn take_ticking(&self) -> Vec<Arc<Partition>> {
        std::mem::take(&mut lock(&self.ticking))
    }

    /// Waits until a partition is to be ticked. Cancel-safe.
    pub(crate) async fn ticks_wanted(&self) {
        self.ticks_wanted.notified().await;
    }

    /// Removes and returns the partitions whose tiers need a look.
    #[must_use]
    pub(crate) fn take_tiering(&self) -> BTreeSet<(Uuid, i32)> {
        std::mem::take(&mut lock(&self.tiering))
    }

    /// Waits until a partition's tiers need a look. Cancel-safe.
    pub(crate) async fn tiering_wanted(&self) {
        self.tiering_wanted.notified().await;
    }

    /// Drops what no task takes any more. Partitions refer to their outbox, so one that stayed in it would keep its directory locked.
    pub fn clear(&self) {
        let proposals = std::mem::take(&mut *lock(&self.proposals));
        drop((proposals, self.take_ticking()));
    }

    /// Removes and returns the reports for `leader`.
    #[must_use]
    pub(crate) fn take_reports(&self, leader: BrokerId) -> Reports {
        lock(&self.reports)
            .get_mut(&leader)
            .map(|for_leader| std::mem::take(&mut for_leader.reports))
            .unwrap_or_default()
    }

    /// Notes that the connection to a leader has ended, or could not be made.
    pub(crate) fn note_lost(&self, leader: BrokerId, now: Instant) {
        lock(&self.lost).entry(leader).or_insert(now);
    }

    /// Notes that a leader accepts connections.
    pub(crate) fn note_found(&self, leader: BrokerId) {
        lock(&self.lost).remove(&leader);
    }

    /// The leaders with which contact was lost a moment ago.
    #[must_use]
    pub fn lost(&self, now: Instant) -> Vec<BrokerId> {
        let is_recent = |since: &Instant| now.saturating_duration_since(*since) < LOST_MAX;
        lock(&self.lost).iter().filter(|(_, since)| is_recent(since)).map(|(leader, _)| *leader).collect()
    }

    /// Notified when there are reports for `leader`.
    #[must_use]
    pub(crate) fn reports_told(&self, leader: BrokerId) -> Arc<Notify> {
        lock(&self.reports).entry(leader).or_default().told.clone()
    }
}

#[cfg(test)]
mod tests {
    use ottla_cluster::replica::Durability;
    use ottla_partition::TopicSettings;
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_storage::log::LogConfig;

    use super::*;
    use crate::disks::logs::fixtures;
    use crate::disks::logs::fixtures::DIRECTORY;

    #[tokio::test]
    async fn proposals_for_which_one_request_has_no_room_go_with_the_next() {
        let logs = fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]);
        let (log, durability) = (LogConfig::default(), Durability::Durable);
        let settings =
            Arc::new(TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX });
        let key = PartitionKey { topic: "t".into(), topic_id: Uuid([7; 16]), index: 0 };
        let partition = Partition::new(key, BrokerId(1), settings, logs.clone(), fixtures::observer(logs));
        let proposal = Proposal {
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            isr: Vec::new(),
            objection: None,
            handover: None,
        };
        let outbox = Outbox::default();
        for _ in 0..=PROPOSALS_MAX {
            outbox.propose(&partition, proposal.clone());
        }
        for expected in [PROPOSALS_MAX, 1] {
            outbox.proposed().await;
            assert_eq!(outbox.take_proposals().len(), expected);
        }
    }

    #[test]
    fn a_leader_is_lost_until_it_is_found_or_the_controller_must_know_better() {
        let (outbox, leader, now) = (Outbox::default(), BrokerId(1), Instant::now());
        assert!(!outbox.lost(now).contains(&leader));
        outbox.note_lost(leader, now);
        // Another failed attempt does not prolong it.
        outbox.note_lost(leader, now + LOST_MAX / 2);
        assert!(outbox.lost(now + LOST_MAX / 2).contains(&leader));
        assert!(!outbox.lost(now).contains(&BrokerId(2)));
        assert!(!outbox.lost(now + LOST_MAX).contains(&leader));
        outbox.note_found(leader);
        outbox.note_lost(leader, now + LOST_MAX);
        assert!(outbox.lost(now + LOST_MAX).contains(&leader));
    }
}
