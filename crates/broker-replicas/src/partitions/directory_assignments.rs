//! Reports to the controller in which log directory each replica is (KIP-858), so that it knows which replicas a failed directory affects.
//! Also reports replicas with damaged logs or full disks, so that other brokers lead. Brokers with a single directory report only the
//! latter.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use ottla_broker_node::limits::START_RETRY_PAUSE;
use ottla_broker_node::membership::lifecycle::Lifecycle;
use ottla_cluster::image::{
    FULL_DIRECTORY, LOST_DIRECTORY, MetadataDelta, MetadataImage, OFFLINE_LOG_DIRECTORY,
};
use ottla_coordinator::CoordinatorHandle;
use ottla_partition::PartitionKey;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, RequestDirectoryData, RequestPartitionData,
    RequestTopicData,
};
use ottla_protocol::ids::{BrokerId, Uuid};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::disks::logs::Logs;
use crate::limits::ASSIGNMENTS_MAX;
use crate::partitions::topics::Topics;

/// Collects what has to be reported.
pub struct DirectoryAssignments {
    me: BrokerId,
    logs: Arc<Logs>,
    topics: Arc<Topics>,
    /// Replicas that the controller assumes to be elsewhere. A leaf lock, so that reporting does not wait for a comparison, which waits for
    /// partitions.
    wanted: Mutex<PendingAssignments>,
    /// Number of comparisons so far. Held during a comparison, so that the latest image wins.
    looks: Mutex<u64>,
    news: Notify,
}

/// The directory of each replica, and the number of the comparison that found it last. What is found again during a report is reported
/// again, since the controller may be able to do by then what it could not before.
type PendingAssignments = BTreeMap<(Uuid, i32), (Uuid, u64)>;

impl DirectoryAssignments {
    /// Starts with nothing to report.
    #[must_use]
    pub fn new(me: BrokerId, logs: Arc<Logs>, topics: Arc<Topics>) -> Arc<Self> {
        Arc::new(Self {
            me,
            logs,
            topics,
            wanted: Mutex::default(),
            looks: Mutex::default(),
            news: Notify::new(),
        })
    }

    fn wanted(&self) -> MutexGuard<'_, PendingAssignments> {
        self.wanted.lock().expect("no code panics while it holds the assignments")
    }

    fn looks(&self) -> MutexGuard<'_, u64> {
        self.looks.lock().expect("looking does not panic")
    }

    /// Compares changes of the metadata with the actual directories of replicas. A replica that has no directory yet gets one.
    pub fn update(&self, image: &MetadataImage, delta: &MetadataDelta) {
        let mut looks = self.looks();
        self.compare(&mut looks, image, delta.partitions_changed.iter().copied());
        // With another `min.insync.replicas`, the other replicas may suffice.
        if !delta.configs_changed.is_empty() && self.logs.has_shortage() {
            self.compare(&mut looks, image, MetadataDelta::everything(image).partitions_changed.into_iter());
        }
        // When the controller received the report of a damaged log, perhaps no other broker could lead. Now there may be one.
        if !delta.brokers_changed.is_empty() {
            self.compare(&mut looks, image, self.damaged().into_iter());
        }
    }

    /// Compares all partitions, because a directory became short of space or has enough again.
    pub(crate) fn look_for_shortage(&self, latest: impl FnOnce() -> Arc<MetadataImage>) {
        let mut looks = self.looks();
        // Read under the lock: otherwise this could overwrite what `update` has found with a later image.
        let image = latest();
        self.compare(&mut looks, &image, MetadataDelta::everything(&image).partitions_changed.into_iter());
    }

    /// Reports a replica that is in another directory now.
    pub(crate) fn look_at(&self, key: &PartitionKey, latest: impl FnOnce() -> Arc<MetadataImage>) {
        let mut looks = self.looks();
        self.compare(&mut looks, &latest(), std::iter::once((key.topic_id, key.index)));
    }

    fn compare(&self, looks: &mut u64, image: &MetadataImage, partitions: impl Iterator<Item = (Uuid, i32)>) {
        *looks += 1;
        let due: Vec<_> = partitions.map(|key| (key, self.due(image, key.0, key.1))).collect();
        let mut wanted = self.wanted();
        for (key, own) in due {
            match own {
                Some(own) => wanted.insert(key, (own, *looks)),
                None => wanted.remove(&key),
            };
        }
        if !wanted.is_empty() {
            self.news.notify_one();
        }
    }

    /// The directory to report for this broker's replica of a partition; `None` if there is no replica, or the controller knows.
    fn due(&self, image: &MetadataImage, topic_id: Uuid, index: i32) -> Option<Uuid> {
        let topic = image.topic_by_id(&topic_id)?;
        let partition = topic.partition(index).filter(|partition| partition.replicas.contains(&self.me))?;
        let known = partition.directory_on(self.me);
        let key = PartitionKey { topic: topic.name.clone(), topic_id, index };
        if let Some(failed) = self.logs.failed_directory_of(&key) {
            // The controller has to receive this while it still relies on this replica.
            let is_counted_on = image.broker(self.me).is_some_and(|own| own.has_directory(known));
            return (is_counted_on && failed != known).then_some(failed);
        }
        // The only replica in sync continues as well as it can.
        let has_others = partition.leader.0 >= 0 && partition.isr != [self.me];
        let own = if self.is_damaged(topic_id, index, known == LOST_DIRECTORY) {
            let is_offline = partition.leader == self.me
                && self.topics.get(topic_id)?.partition(index).is_ok_and(|replica| replica.has_failed());
            if is_offline { OFFLINE_LOG_DIRECTORY } else { LOST_DIRECTORY }
        } else if partition.is_leader_offline && partition.leader == self.me {
            // The directory has not changed, but its report tells the controller of the repair.
            return self.logs.place_as_known(&key, known);
        } else if has_others && self.logs.is_short_of_room(&key) {
            FULL_DIRECTORY
        } else if known == FULL_DIRECTORY {
            self.logs.place_as_known(&key, Uuid::ZERO)?
        } else if known == LOST_DIRECTORY || self.logs.directory_count() > 1 {
            self.logs.place_as_known(&key, known)?
        } else {
            return None;
        };
        (own != known).then_some(own)
    }

    /// Reports newly damaged logs, so that other brokers lead. Also reports logs that were repaired, which may happen after the metadata
    /// has changed.
    pub(crate) fn look_for_damage(&self, latest: impl FnOnce() -> Arc<MetadataImage>) {
        let mut looks = self.looks();
        self.compare(&mut looks, &latest(), self.logs.take_mended().into_iter().chain(self.damaged()));
    }

    /// The partitions with damaged logs.
    fn damaged(&self) -> Vec<(Uuid, i32)> {
        let mut damaged = Vec::new();
        for topic in self.topics.all() {
            let indexes = topic.partitions().map(|(index, _)| index);
            damaged.extend(
                indexes
                    .filter(|index| self.is_damaged(topic.id, *index, false))
                    .map(|index| (topic.id, index)),
            );
        }
        damaged
    }

    /// Whether a partition has a damaged log in a healthy directory. `is_told`: the controller assumes that it is damaged.
    fn is_damaged(&self, topic_id: Uuid, index: i32, is_told: bool) -> bool {
        let Some(topic) = self.topics.get(topic_id) else { return false };
        let Ok(partition) = topic.partition(index) else { return false };
        partition.counts_as_damaged(is_told) && self.logs.is_in_good_directory(partition.key())
    }

    /// Sends reports until `stop` is cancelled.
    pub async fn run(
        self: Arc<Self>,
        handle: CoordinatorHandle,
        lifecycle: Arc<Lifecycle>,
        stop: CancellationToken,
    ) {
        // Cancel-safe: the next process reports the rest.
        stop.run_until_cancelled(self.tell(&handle, &lifecycle)).await;
    }

    async fn tell(&self, handle: &CoordinatorHandle, lifecycle: &Lifecycle) {
        loop {
            let told: PendingAssignments =
                self.wanted().iter().take(ASSIGNMENTS_MAX).map(|(key, own)| (*key, *own)).collect();
            if told.is_empty() {
                self.news.notified().await;
                continue;
            }
            match handle.ask(&self.request(lifecycle.epoch(), &told)).await {
                Ok(decided) if decided.response.error_code == ErrorCode::None.code() => {
                    self.handle_response(&told, &decided.response);
                    continue;
                }
                Ok(decided) => {
                    let code = ErrorCode::from_code(decided.response.error_code);
                    tracing::debug!(?code, "the controller rejected the log directories of replicas");
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot report the log directories of replicas to the controller")
                }
            }
            tokio::time::sleep(START_RETRY_PAUSE).await;
        }
    }

    fn request(&self, epoch: i64, told: &PendingAssignments) -> AssignReplicasToDirsRequest {
        let mut by_directory: BTreeMap<Uuid, BTreeMap<Uuid, Vec<i32>>> = BTreeMap::new();
        for ((topic_id, index), (own, _)) in told {
            by_directory.entry(*own).or_default().entry(*topic_id).or_default().push(*index);
        }
        let partition = |partition_index| RequestPartitionData { partition_index, ..Default::default() };
        let topic = |(topic_id, indexes): (Uuid, Vec<i32>)| RequestTopicData {
            topic_id,
            partitions: indexes.into_iter().map(partition).collect(),
            ..Default::default()
        };
        let directory = |(id, topics): (Uuid, BTreeMap<Uuid, Vec<i32>>)| RequestDirectoryData {
            id,
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };
        AssignReplicasToDirsRequest {
            broker_id: self.me.0,
            broker_epoch: epoch,
            directories: by_directory.into_iter().map(directory).collect(),
            ..Default::default()
        }
    }

    /// Removes what the controller has answered, whether accepted or refused: a refusal stands until the partition's metadata changes.
    fn handle_response(&self, told: &PendingAssignments, response: &AssignReplicasToDirsResponse) {
        for topic in response.directories.iter().flat_map(|directory| &directory.topics) {
            for partition in topic.partitions.iter().filter(|partition| partition.error_code != 0) {
                let code = ErrorCode::from_code(partition.error_code).map_or("unknown", ErrorCode::name);
                let (topic, index) = (topic.topic_id, partition.partition_index);
                tracing::warn!(%topic, index, code, "the controller rejected the log directory of a replica");
            }
        }
        // What was found again meanwhile still has to be reported.
        self.wanted().retain(|key, own| told.get(key) != Some(own));
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use ottla_cluster::image::MetadataRecord;
    use ottla_cluster::replica::{Durability, Leadership};
    use ottla_partition::observers::HealthObserver as _;
    use ottla_partition::partition::OpenLog as _;
    use ottla_partition::{Partition, TopicSettings};
    use ottla_protocol::generated::records::{
        PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
    };
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_storage::log::{LogConfig, OnDamage};

    use super::*;
    use crate::disks::logs::fixtures;
    use crate::disks::logs::fixtures::DIRECTORY;
    use crate::partitions::produce_rules::ProduceRules;
    use crate::partitions::topics::ServedTopic;

    const TOPIC: Uuid = Uuid([7; 16]);

    fn wanted(assignments: &DirectoryAssignments) -> BTreeMap<(Uuid, i32), Uuid> {
        assignments.wanted().iter().map(|(key, (own, _))| (*key, *own)).collect()
    }

    /// Metadata in which broker 1 has a replica in `directory`.
    fn image(directory: Uuid, isr: &[i32]) -> MetadataImage {
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..TopicRecord::default() };
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id: TOPIC,
            replicas: vec![1, 2],
            isr: isr.to_vec(),
            leader: isr[0],
            directories: vec![directory, Uuid([2; 16])],
            ..PartitionRecord::default()
        };
        let mut image = MetadataImage::default();
        for record in [MetadataRecord::from(topic), MetadataRecord::from(partition)] {
            image.apply(&record, &mut MetadataDelta::default()).unwrap();
        }
        image
    }

    #[test]
    fn others_are_to_lead_what_lies_on_a_full_disk_until_it_has_had_room_for_a_while() {
        let ((_, own), logs) = (DIRECTORY, fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]));
        let assignments = DirectoryAssignments::new(BrokerId(1), logs.clone(), Arc::default());
        let due = |directory, isr| assignments.due(&image(directory, isr), TOPIC, 0);

        let key = PartitionKey { topic: "t".into(), topic_id: TOPIC, index: 0 };
        let directory = logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0).unwrap().directory;
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        assert!(!logs.look_for_shortage(at(0)));
        assert_eq!(due(own, &[1, 2]), None);

        assert!(directory.mark_full() && logs.look_for_shortage(at(1)));
        assert_eq!(due(own, &[1, 2]), Some(FULL_DIRECTORY));
        assert_eq!(due(own, &[1]), None, "nobody else could lead");
        assert_eq!(due(FULL_DIRECTORY, &[2]), None, "the controller knows it");

        assert!(directory.has_room_again(1).unwrap() && !logs.look_for_shortage(at(10)));
        assert_eq!(due(FULL_DIRECTORY, &[2]), None, "the space may soon be used up again");
        assert!(logs.look_for_shortage(at(11)) && !logs.has_shortage());
        assert_eq!(due(FULL_DIRECTORY, &[2]), Some(own));
    }

    #[test]
    fn the_controller_is_told_of_a_failed_directory_if_it_supposes_the_replica_elsewhere() {
        let directories = [("/a", Uuid([5; 16])), ("/b", Uuid([6; 16]))];
        let logs = fixtures::logs(&FaultyFiles::new(), &directories, &[]);
        let key = PartitionKey { topic: "t".into(), topic_id: TOPIC, index: 0 };
        let directory = logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0).unwrap().directory;
        let own = directory.meta().directory_id;
        let other = directories.map(|(_, id)| id).into_iter().find(|id| *id != own).unwrap();
        assert!(directory.fence("it has failed"));
        let assignments = DirectoryAssignments::new(BrokerId(1), logs, Arc::default());
        let due = |known| {
            let registration =
                RegisterBrokerRecord { broker_id: 1, log_dirs: vec![other], ..Default::default() };
            let mut image = image(known, &[1, 2]);
            image.apply(&registration.into(), &mut MetadataDelta::default()).unwrap();
            assignments.due(&image, TOPIC, 0)
        };
        assert_eq!([Uuid::ZERO, other].map(due), [Some(own); 2]);
        assert_eq!([own, LOST_DIRECTORY, FULL_DIRECTORY].map(due), [None; 3]);
    }

    #[test]
    fn a_log_that_was_repaired_is_reported_as_intact() {
        let ((_, own), logs) = (DIRECTORY, fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]));
        let key = PartitionKey { topic: "t".into(), topic_id: TOPIC, index: 0 };
        logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0).unwrap();
        let assignments = DirectoryAssignments::new(BrokerId(1), logs.clone(), Arc::default());
        let look = || assignments.look_for_damage(|| Arc::new(image(LOST_DIRECTORY, &[2])));
        look();
        assert_eq!(wanted(&assignments), BTreeMap::new());
        logs.repaired(&key);
        look();
        assert_eq!(wanted(&assignments), BTreeMap::from([((TOPIC, 0), own)]));
    }

    #[test]
    fn damage_is_told_again_when_another_broker_may_have_come_that_can_lead() {
        let logs = fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]);
        let key = PartitionKey { topic: "t".into(), topic_id: TOPIC, index: 0 };
        logs.open_log(&key, &LogConfig::default(), OnDamage::Refuse, 0).unwrap();
        let (log, durability) = (LogConfig::default(), Durability::Durable);
        let settings =
            Arc::new(TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX });
        let observer = fixtures::observer(logs.clone());
        let partition = Partition::new(key, BrokerId(1), settings.clone(), logs.clone(), observer);
        let image = image(DIRECTORY.1, &[1]);
        fixtures::lead(&partition, Leadership::of(image.partition(TOPIC, 0).unwrap(), 1));
        partition.take_offline("it is damaged");
        let (name, rules, replicas) = ("t".into(), ProduceRules::default(), vec![Some(partition)]);
        let topics = Arc::new(Topics::default());
        topics.put(Arc::new(ServedTopic { name, id: TOPIC, rules, settings, tiering: None, replicas }));

        // The controller has received the report, but no other broker could lead.
        let assignments = DirectoryAssignments::new(BrokerId(1), logs, topics);
        assignments.update(&image, &MetadataDelta::default());
        assert_eq!(wanted(&assignments), BTreeMap::new());
        let brokers_changed = [BrokerId(2)].into();
        assignments.update(&image, &MetadataDelta { brokers_changed, ..MetadataDelta::default() });
        assert_eq!(wanted(&assignments), BTreeMap::from([((TOPIC, 0), OFFLINE_LOG_DIRECTORY)]));

        // Another broker joins during the next report, which the controller may have handled before that.
        let told = assignments.wanted().clone();
        let brokers_changed = [BrokerId(2)].into();
        assignments.update(&image, &MetadataDelta { brokers_changed, ..MetadataDelta::default() });
        assignments.handle_response(&told, &AssignReplicasToDirsResponse::default());
        assert_eq!(wanted(&assignments), BTreeMap::from([((TOPIC, 0), OFFLINE_LOG_DIRECTORY)]));
        let told = assignments.wanted().clone();
        assignments.handle_response(&told, &AssignReplicasToDirsResponse::default());
        assert_eq!(wanted(&assignments), BTreeMap::new());
    }

    #[test]
    fn an_offline_leader_reports_its_directory_once_it_is_repaired() {
        let ((_, own), logs) = (DIRECTORY, fixtures::logs(&FaultyFiles::new(), &[DIRECTORY], &[]));
        let assignments = DirectoryAssignments::new(BrokerId(1), logs, Arc::default());
        let mut image = image(own, &[1]);
        for (leader_offline, expected) in [(1, Some(own)), (-1, None)] {
            let change = PartitionChangeRecord {
                topic_id: TOPIC,
                partition_id: 0,
                leader_offline,
                ..Default::default()
            };
            image.apply(&change.into(), &mut MetadataDelta::default()).unwrap();
            assert_eq!(assignments.due(&image, TOPIC, 0), expected);
        }
    }
}
