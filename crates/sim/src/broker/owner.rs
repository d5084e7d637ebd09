//! The owner of a broker's partitions: provides logs on its disk, and receives events.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use ottla_cluster::replica::{Following, Proposal};
use ottla_partition::error::Fault;
use ottla_partition::observers::{DiskObserver, HealthObserver, ReplicationObserver, SyncObserver};
use ottla_partition::partition::{OpenLog, OpenedLog, SyncUrgency};
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::Offset;
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{LogDirectory, LogRequest};
use ottla_storage::log::{LogConfig, LogError, OnDamage, RecoveryReport};
use ottla_storage::names::TopicPartition;

use crate::message::Tp;

/// Maximum number of open descriptors.
const DESCRIPTORS: usize = 64;

/// An event of a partition.
#[derive(Clone, Debug)]
pub(super) enum PartitionEvent {
    Flush(Tp, SyncUrgency),
    Opened(Tp, RecoveryReport),
    Warned(Tp, String),
    Failed(Tp, Fault, String),
    Damaged(Tp, String),
    Repaired(Tp),
    Discarded(Tp),
    Refetching(Tp),
    NoRoom,
    Propose(Tp, Proposal),
    Ticks(Tp),
    Tiering(Tp),
    Report(Tp, Following, Offset),
}

/// The owner of a broker's partitions.
pub(super) struct Owner {
    descriptors: Arc<Descriptors>,
    pub(super) directories: Vec<Arc<LogDirectory>>,
    /// Index of the directory that contains each partition.
    places: Mutex<BTreeMap<TopicPartition, usize>>,
    /// An operator has decided to accept the loss of damaged records.
    gives_up_damage: bool,
    events: Mutex<Vec<PartitionEvent>>,
    /// Whether `events` is not empty. This is checked very often.
    has_events: AtomicBool,
}

impl Owner {
    pub(super) fn new(directories: Vec<LogDirectory>, gives_up_damage: bool) -> Arc<Self> {
        // All directories are in the same file tree.
        let descriptors = Descriptors::new(directories[0].files().clone(), DESCRIPTORS);
        Arc::new(Self {
            descriptors,
            directories: directories.into_iter().map(Arc::new).collect(),
            places: Mutex::default(),
            gives_up_damage,
            events: Mutex::default(),
            has_events: AtomicBool::new(false),
        })
    }

    /// The directory of a partition: the one that contains it, or else a healthy one.
    pub(super) fn directory_of(&self, name: &TopicPartition) -> &Arc<LogDirectory> {
        let mut places = self.places.lock().unwrap_or_else(PoisonError::into_inner);
        let place = *places.entry(name.clone()).or_insert_with(|| {
            let lies_in = |directory: &Arc<LogDirectory>| {
                matches!(directory.files().exists(&directory.partition_dir(name)), Ok(true))
            };
            let wanted = usize::try_from(name.partition).unwrap_or(0) % self.directories.len();
            let is_well = |at: &usize| self.directories[*at].fenced().is_none();
            let any = || Some(wanted).filter(is_well).or_else(|| (0..self.directories.len()).find(is_well));
            self.directories.iter().position(lies_in).or_else(any).unwrap_or(0)
        });
        &self.directories[place]
    }

    /// The partition is in the directory with this index now.
    pub(super) fn place(&self, name: &TopicPartition, place: usize) {
        self.places.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone(), place);
    }

    /// The partition is no longer in any directory.
    pub(super) fn forget(&self, name: &TopicPartition) {
        self.places.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
    }

    /// Moves the events since the last call to `events`, which must be empty. False if there are none.
    pub(super) fn take(&self, events: &mut Vec<PartitionEvent>) -> bool {
        if !self.has_events.load(Ordering::Relaxed) {
            return false;
        }
        self.has_events.store(false, Ordering::Relaxed);
        std::mem::swap(events, &mut *self.events.lock().unwrap_or_else(PoisonError::into_inner));
        true
    }

    fn push(&self, event: PartitionEvent) {
        self.events.lock().unwrap_or_else(PoisonError::into_inner).push(event);
        self.has_events.store(true, Ordering::Relaxed);
    }
}

fn tp(key: &PartitionKey) -> Tp {
    (key.topic_id, key.index)
}

impl OpenLog for Owner {
    fn write_topic_id(&self, key: &PartitionKey) -> Result<(), LogError> {
        let name = TopicPartition::new(&key.topic, key.index);
        self.directory_of(&name).write_topic_id(&name, key.topic_id)
    }

    fn place_of(&self, key: &PartitionKey) -> Option<(Arc<Descriptors>, Arc<LogDirectory>)> {
        Some((
            self.descriptors.clone(),
            self.directory_of(&TopicPartition::new(&key.topic, key.index)).clone(),
        ))
    }

    fn open_log(
        &self,
        key: &PartitionKey,
        config: &LogConfig,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<OpenedLog, LogError> {
        let name = TopicPartition::new(&key.topic, key.index);
        let directory = self.directory_of(&name);
        let on_damage = if self.gives_up_damage { OnDamage::Cut } else { on_damage };
        let warn = |warning: &str| self.push(PartitionEvent::Warned(tp(key), warning.to_owned()));
        let request = LogRequest {
            partition: &name,
            topic_id: key.topic_id,
            config,
            on_damage,
            is_synced: false,
            warn: &warn,
        };
        let opened = directory.open_log(&self.descriptors, request, now_ms);
        if opened.as_ref().is_err_and(LogError::is_no_space) {
            self.no_room(directory, 0);
        }
        let (log, report) = opened?;
        Ok(OpenedLog {
            log,
            report,
            directory: directory.clone(),
            high_watermark: directory.high_watermark(&name),
        })
    }

    fn has_room(&self, key: &PartitionKey) -> bool {
        !self.directory_of(&TopicPartition::new(&key.topic, key.index)).is_full()
    }
}

impl SyncObserver for Owner {
    fn wants_flush(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        self.push(PartitionEvent::Flush(tp(partition.key()), urgency));
    }
}

impl DiskObserver for Owner {}

impl HealthObserver for Owner {
    fn opened(&self, key: &PartitionKey, report: &RecoveryReport) {
        self.push(PartitionEvent::Opened(tp(key), report.clone()));
    }

    fn damaged(&self, key: &PartitionKey, why: &str) {
        self.push(PartitionEvent::Damaged(tp(key), why.to_owned()));
    }

    fn repaired(&self, key: &PartitionKey) {
        self.push(PartitionEvent::Repaired(tp(key)));
    }

    fn discarded(&self, key: &PartitionKey, _: Option<&Path>) {
        self.push(PartitionEvent::Discarded(tp(key)));
    }

    fn refetching(&self, key: &PartitionKey, _: Offset, _: &Path) {
        self.push(PartitionEvent::Refetching(tp(key)));
    }

    fn failed(&self, key: &PartitionKey, fault: Fault, reason: &str) {
        self.push(PartitionEvent::Failed(tp(key), fault, reason.to_owned()));
    }

    fn no_room(&self, directory: &Arc<LogDirectory>, _: usize) {
        directory.mark_full();
        self.push(PartitionEvent::NoRoom);
    }
}

impl ReplicationObserver for Owner {
    fn propose(&self, partition: &Arc<Partition>, proposal: Proposal) {
        self.push(PartitionEvent::Propose(tp(partition.key()), proposal));
    }

    fn wants_ticks(&self, partition: &Arc<Partition>) {
        self.push(PartitionEvent::Ticks(tp(partition.key())));
    }

    fn wants_tiering(&self, partition: &Arc<Partition>) {
        self.push(PartitionEvent::Tiering(tp(partition.key())));
    }

    fn report_due(&self, key: &PartitionKey, following: Following, durable: Offset) {
        self.push(PartitionEvent::Report(tp(key), following, durable));
    }
}
