//! A replica with its disk, and its conversation with another one.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};

use ottla_cluster::replica::{
    Durability, DurableReport, Fetched, FollowerFetch, Following, Leadership, Proposal,
};
use ottla_partition::append::{Acks, Appended};
use ottla_partition::backlog::DeviceBacklog;
use ottla_partition::error::Fault;
use ottla_partition::follow::{FetchEffect, FetchedData};
use ottla_partition::observers::{DiskObserver, HealthObserver, ReplicationObserver, SyncObserver};
use ottla_partition::partition::{OpenLog, OpenedLog, SyncUrgency};
use ottla_partition::read::ReadLimits;
use ottla_partition::repair::{Repair, RepairStep};
use ottla_partition::replicate::Now;
use ottla_partition::spec::{ReplicaSpec, Role};
use ottla_partition::{Partition, PartitionError, PartitionKey, TopicSettings};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, ProducerId, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{Identity, LogDirectory};
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage};
use ottla_storage::names::TopicPartition;

pub const NOW: i64 = 1_700_000_000_000;
/// The steady clock tells another time.
pub const TIME: Now = Now { wall_ms: NOW, steady_ms: 0 };
pub const LIMITS: ReadLimits = ReadLimits { max_bytes: 1 << 20, at_least_one_batch: true };

pub struct Node {
    pub id: i32,
    pub life: i64,
    pub files: FaultyFiles,
    pub owner: Arc<TestObserver>,
    pub partition: Arc<Partition>,
}

pub struct TestObserver {
    pub descriptors: Arc<Descriptors>,
    pub directory: Arc<LogDirectory>,
    pub reports: Mutex<Vec<(Following, Offset)>>,
    pub proposals: Mutex<Vec<Proposal>>,
    pub failed: Mutex<Vec<String>>,
    pub syncs: Mutex<Vec<SyncUrgency>>,
    pub tiering_calls: Mutex<usize>,
    pub backlog: OnceLock<Arc<DeviceBacklog>>,
}

impl OpenLog for TestObserver {
    fn write_topic_id(&self, _: &PartitionKey) -> Result<(), LogError> {
        Ok(())
    }

    fn open_log(
        &self,
        _: &PartitionKey,
        config: &LogConfig,
        on_damage: OnDamage,
        now_ms: i64,
    ) -> Result<OpenedLog, LogError> {
        let name = TopicPartition::new("t", 0);
        let (dir, from) = (self.directory.partition_dir(&name), self.directory.open_from(&name));
        let (log, report) = Log::open_with(&self.descriptors, dir, config.clone(), from, on_damage, now_ms)?;
        Ok(OpenedLog {
            log,
            report,
            directory: self.directory.clone(),
            high_watermark: self.directory.high_watermark(&name),
        })
    }

    fn has_room(&self, _: &PartitionKey) -> bool {
        true
    }

    fn place_of(&self, _: &PartitionKey) -> Option<(Arc<Descriptors>, Arc<LogDirectory>)> {
        Some((self.descriptors.clone(), self.directory.clone()))
    }
}

impl SyncObserver for TestObserver {
    fn wants_flush(&self, _: &Arc<Partition>, urgency: SyncUrgency) {
        self.syncs.lock().unwrap().push(urgency);
    }
}

impl DiskObserver for TestObserver {
    fn backlog(&self, _: &LogDirectory) -> Option<&Arc<DeviceBacklog>> {
        self.backlog.get()
    }
}

impl HealthObserver for TestObserver {
    fn failed(&self, _: &PartitionKey, _: Fault, reason: &str) {
        self.failed.lock().unwrap().push(reason.to_owned());
    }

    fn no_room(&self, _: &Arc<LogDirectory>, _: usize) {}
}

impl ReplicationObserver for TestObserver {
    fn propose(&self, _: &Arc<Partition>, proposal: Proposal) {
        self.proposals.lock().unwrap().push(proposal);
    }

    fn wants_ticks(&self, _: &Arc<Partition>) {}

    fn wants_tiering(&self, _: &Arc<Partition>) {
        *self.tiering_calls.lock().unwrap() += 1;
    }

    fn report_due(&self, _: &PartitionKey, following: Following, durable: Offset) {
        self.reports.lock().unwrap().push((following, durable));
    }
}

/// Applies the replica's present metadata with a change.
pub fn change(partition: &Arc<Partition>, edit: impl FnOnce(&mut ReplicaSpec)) {
    let mut spec = partition.spec();
    edit(&mut spec);
    partition.apply(spec, NOW);
}

pub fn serving(id: BrokerId) -> Option<i64> {
    Some(i64::from(id.0))
}

impl Node {
    pub fn new(id: i32) -> Self {
        Self::on(id, FaultyFiles::new(), LogConfig::default())
    }

    pub fn on(id: i32, files: FaultyFiles, log: LogConfig) -> Self {
        let node_id = BrokerId(id);
        let identity = Identity { cluster_id: "c".into(), node_id, new_directory_id: Uuid([7; 16]) };
        let (directory, _) = LogDirectory::open(files.shared(), PathBuf::from("/data"), &identity).unwrap();
        let owner = Arc::new(TestObserver {
            descriptors: Descriptors::new(files.shared(), 16),
            directory: Arc::new(directory),
            reports: Mutex::default(),
            proposals: Mutex::default(),
            failed: Mutex::default(),
            syncs: Mutex::default(),
            tiering_calls: Mutex::default(),
            backlog: OnceLock::new(),
        });
        let durability = Durability::Durable;
        let settings =
            Arc::new(TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX });
        let key = PartitionKey { topic: "t".into(), topic_id: Uuid([1; 16]), index: 0 };
        let partition = Partition::new(key, BrokerId(id), settings, owner.clone(), owner.clone());
        Self { id, life: i64::from(id), files, owner, partition }
    }

    /// A crash that loses what was not synced, and the next start.
    pub fn crashed(&self) -> Self {
        let files = self.files.crash_image(self.files.operation_count(), Survival::SyncedOnly, 1);
        Self::on(self.id, files, LogConfig::default())
    }

    pub fn lead(&self, epoch: i32, partition_epoch: i32, isr: &[i32], min_insync_replicas: usize) {
        let leadership = Leadership {
            epoch: LeaderEpoch(epoch),
            partition_epoch,
            replicas: vec![BrokerId(1), BrokerId(2)],
            isr: isr.iter().map(|id| BrokerId(*id)).collect(),
            min_insync_replicas,
            kept_out: Vec::new(),
            returning: Vec::new(),
            eligible: Vec::new(),
            yields_from: LeaderEpoch(i32::MAX),
            guards_acks_one: false,
            handover: Default::default(),
        };
        self.change(|spec| spec.role = Role::Leader(leadership));
    }

    pub fn change(&self, edit: impl FnOnce(&mut ReplicaSpec)) {
        change(&self.partition, edit);
    }

    pub fn follow(&self, leader: i32, epoch: i32) {
        let following = Following { leader: BrokerId(leader), epoch: LeaderEpoch(epoch) };
        self.change(|spec| spec.role = Role::Follower(following));
    }

    /// Follows as a replica that the controller has removed from the ISR because of its damage.
    pub fn follow_damaged(&self, leader: i32, epoch: i32) {
        let following = Following { leader: BrokerId(leader), epoch: LeaderEpoch(epoch) };
        self.change(|spec| spec.role = ottla_partition::spec::Role::DamagedFollower(following));
    }

    /// Repairs the log from these replicas. False if they cannot help.
    pub fn repair(&self, others: &[&Node]) -> bool {
        let ids: Vec<_> = others.iter().map(|other| BrokerId(other.id)).collect();
        let (mut repair, mut response) = (Repair::new(self.partition.clone()), None);
        for _ in 0..100 {
            match repair.advance(&ids, response.take(), NOW).unwrap() {
                RepairStep::Ask(id, from) => {
                    let other = others.iter().find(|other| other.id == id.0);
                    response = other.and_then(|other| other.partition.read_for_repair(from, NOW).ok());
                }
                RepairStep::Pause => self.partition.flush_now(),
                RepairStep::Done => return true,
            }
        }
        false
    }

    /// The bytes of the segments in `*-stray` directories.
    pub fn set_aside(&self) -> Vec<u8> {
        self.segments_in(|dir| dir.ends_with("-stray"))
    }

    /// The bytes of all segments.
    pub fn segments(&self) -> Vec<u8> {
        self.segments_in(|dir| dir == "/data/t-0")
    }

    fn segments_in(&self, is_meant: impl Fn(&str) -> bool) -> Vec<u8> {
        let is_segment = |path: &PathBuf| {
            path.extension().is_some_and(|it| it == "log")
                && is_meant(path.parent().unwrap().to_str().unwrap())
        };
        let read =
            |path: PathBuf| ottla_storage::checkpoint::read_whole(&self.files, &path).unwrap().unwrap();
        self.files.paths().into_iter().filter(is_segment).flat_map(read).collect()
    }

    pub fn append(&self, records: usize) -> Appended {
        self.try_append(records, ProducerId::NONE, -1, -1).unwrap()
    }

    pub fn try_append(
        &self,
        records: usize,
        id: ProducerId,
        epoch: i16,
        sequence: i32,
    ) -> Result<Appended, PartitionError> {
        self.append_at(records, id, epoch, sequence, NOW)
    }

    pub fn append_at(
        &self,
        records: usize,
        id: ProducerId,
        epoch: i16,
        sequence: i32,
        now_ms: i64,
    ) -> Result<Appended, PartitionError> {
        let mut builder = Builder::new(Compression::None).producer(id, epoch, sequence);
        for _ in 0..records {
            builder.append(NOW, None, Some(b"v"), &[]).unwrap();
        }
        let batch = builder.finish().unwrap();
        let header = BatchHeader::parse(&batch).unwrap();
        self.partition.append_as_leader(&header, &batch[HEADER_BYTES..], Acks::All, now_ms)
    }

    pub fn question(&self) -> FollowerFetch {
        let position = self.partition.as_follower().fetch_position(NOW).unwrap().unwrap();
        FollowerFetch {
            id: BrokerId(self.id),
            broker_epoch: self.life,
            leader_epoch: position.leader_epoch,
            offset: position.offset,
            last_epoch: position.last_epoch,
            log_start: position.log_start_offset,
            objection: position.objection,
        }
    }

    /// One fetch of `follower` here, and what becomes of the answer.
    pub fn serve(&self, follower: &Node) -> Result<FetchEffect, PartitionError> {
        self.serve_with(follower, |_| {})
    }

    pub fn serve_with(
        &self,
        follower: &Node,
        spoil: impl Fn(&mut [u8]),
    ) -> Result<FetchEffect, PartitionError> {
        let question = follower.question();
        let (leader_epoch, offset) = (question.leader_epoch, question.offset);
        match self.partition.as_leader().read_for_follower(&question, LIMITS, &serving, TIME) {
            Ok(read) => {
                let report =
                    follower.partition.as_follower().fetch_position(NOW).unwrap().unwrap().compaction;
                if let Some(report) = report.filter(|_| read.diverging.is_none()) {
                    self.partition.as_leader().handle_compaction_report(&question, report);
                }
                let mut records = vec![0; read.slice.as_ref().map_or(0, |slice| slice.len_bytes())];
                if let Some(slice) = &read.slice {
                    assert_eq!(slice.read_at(&mut records, 0).unwrap(), records.len());
                }
                spoil(&mut records);
                let data = FetchedData {
                    fetched: Fetched { leader_epoch, offset, diverging: read.diverging },
                    accepted_objection: read.accepted_objection,
                    high_watermark: read.high_watermark,
                    log_start_offset: read.log_start_offset,
                    tiers: read.tiers,
                    removal_offset: read.removal_offset,
                    records: &records,
                    start_producers: read.start_producers.as_ref(),
                };
                follower.partition.as_follower().handle_fetched(&*follower.owner, &data, NOW)
            }
            Err(PartitionError::OffsetOutOfRange { start, end, .. }) => {
                let asked = Fetched { leader_epoch, offset, diverging: None };
                follower.partition.as_follower().handle_out_of_range(
                    &asked,
                    start,
                    self.partition.as_leader().leader_tiers(),
                    end,
                    NOW,
                )
            }
            Err(error) => panic!("{error}"),
        }
    }

    /// Fetches until nothing comes.
    pub fn catch_up(&self, follower: &Node) {
        for _ in 0..20 {
            if matches!(self.serve(follower).unwrap(), FetchEffect::Appended { batches: 0, .. }) {
                return;
            }
        }
        panic!("it never ends");
    }

    /// Hands the follower's reports over.
    pub fn hear(&self, follower: &Node) -> usize {
        let reports = std::mem::take(&mut *follower.owner.reports.lock().unwrap());
        for (following, durable) in &reports {
            let report = DurableReport {
                id: BrokerId(follower.id),
                broker_epoch: follower.life,
                leader_epoch: following.epoch,
                durable: *durable,
            };
            self.partition.as_leader().handle_durable_report(&report, &serving, TIME).unwrap();
        }
        reports.len()
    }

    pub fn bounds(&self) -> (i64, i64) {
        let bounds = |log: &Log| (log.start_offset().0, log.end_offset().0);
        self.partition.with_open_log(bounds).unwrap()
    }

    pub fn high_watermark(&self) -> i64 {
        self.partition.high_watermark().0
    }

    pub fn file(&self) -> Vec<u8> {
        let path = Path::new("/data/t-0/00000000000000000000.log");
        ottla_storage::checkpoint::read_whole(&*self.files.shared(), path).unwrap().unwrap()
    }
}

pub fn pair() -> (Node, Node) {
    let (leader, follower) = (Node::new(1), Node::new(2));
    leader.lead(0, 0, &[1, 2], 2);
    follower.follow(1, 0);
    (leader, follower)
}
