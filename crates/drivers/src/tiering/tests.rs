//! Rounds that the simulation has never or only by chance.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;

use ottla_cluster::image::{MetadataImage, PartitionTier};
use ottla_cluster::replica::{Durability, Following, Leadership, Proposal};
use ottla_cluster::tiering::TierChange;
use ottla_partition::append::Acks;
use ottla_partition::error::Fault;
use ottla_partition::observers::{DiskObserver, HealthObserver, ReplicationObserver, SyncObserver};
use ottla_partition::partition::{OpenLog, OpenedLog, SyncUrgency};
use ottla_partition::spec::{ReplicaSpec, Role};
use ottla_partition::{PartitionKey, TopicSettings};
use ottla_protocol::ids::{BrokerId, Offset, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{Identity, LogDirectory};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage};
use ottla_storage::names::TopicPartition;
use ottla_tier::{Manifest, MemoryStore, OwnerMark, TopicPath, at_once, read_batches};

use super::*;

mod following;
mod ownership;
mod repairs;

const NOW: i64 = 1_700_000_000_000;
const ME: BrokerId = BrokerId(1);

struct Disk(FaultyFiles);

impl OpenLog for Disk {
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
        let identity = Identity { cluster_id: "c".into(), node_id: ME, new_directory_id: Uuid([7; 16]) };
        let (directory, _) = LogDirectory::open(self.0.shared(), PathBuf::from("/data"), &identity).unwrap();
        let (name, descriptors) = (TopicPartition::new("t", 0), Descriptors::new(self.0.shared(), 16));
        let (dir, from) = (directory.partition_dir(&name), directory.open_from(&name));
        let (log, report) = Log::open_with(&descriptors, dir, config.clone(), from, on_damage, now_ms)?;
        let high_watermark = directory.high_watermark(&name);
        Ok(OpenedLog { log, report, directory: Arc::new(directory), high_watermark })
    }

    fn has_room(&self, _: &PartitionKey) -> bool {
        true
    }
}

impl SyncObserver for Disk {
    fn wants_flush(&self, _: &Arc<Partition>, _: SyncUrgency) {}
}

impl DiskObserver for Disk {}

impl HealthObserver for Disk {
    fn failed(&self, _: &PartitionKey, _: Fault, _: &str) {}

    fn no_room(&self, _: &Arc<LogDirectory>, _: usize) {}
}

impl ReplicationObserver for Disk {
    fn propose(&self, _: &Arc<Partition>, _: Proposal) {}

    fn wants_ticks(&self, _: &Arc<Partition>) {}

    fn report_due(&self, _: &PartitionKey, _: Following, _: Offset) {}
}

/// The only replica, with its bucket and its controller.
struct Leader {
    files: FaultyFiles,
    store: MemoryStore,
    job: Job,
    warnings: Mutex<Vec<String>>,
    /// The value of its records.
    value: &'static [u8],
    nonce: Mutex<i64>,
    verdict: Mutex<Verdict>,
    image: Mutex<MetadataImage>,
    steady_ms: i64,
}

impl Host for Leader {
    type Store = MemoryStore;

    fn store(&self) -> &MemoryStore {
        &self.store
    }

    fn permit(&self) -> Permit {
        self.verdict.lock().unwrap().permit(self.steady_ms)
    }

    fn now_ms(&self) -> i64 {
        NOW
    }

    fn expiry_ms(&self) -> Option<i64> {
        Some(NOW)
    }

    fn nonce(&self) -> i64 {
        let mut nonce = self.nonce.lock().unwrap();
        *nonce += 1;
        *nonce
    }

    fn warn(&self, _: &Job, what: &str) {
        self.warnings.lock().unwrap().push(what.to_owned());
    }

    async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        work()
    }

    async fn pace(&self, _: usize) {}

    async fn alter(&self, request: TierRequest) -> Result<(), ErrorCode> {
        let tier = self.tier();
        match request.change {
            TierChange::Commit { previous, uploaded } => {
                assert_eq!(previous, tier.uploaded.map(|it| (it.revision, it.nonce)));
                self.learn(PartitionTier { log_start: uploaded.start, uploaded: Some(uploaded), ..tier });
            }
            TierChange::RaiseStart(log_start) => self.learn(PartitionTier { log_start, ..tier }),
            TierChange::Swept { .. } => {
                let uploaded = tier.uploaded.map(|it| Uploaded { has_garbage: false, ..it });
                self.learn(PartitionTier { uploaded, ..tier });
            }
        }
        Ok(())
    }
}

impl Leader {
    fn new(local_retention_bytes: i64, file_delete_delay_ms: i64) -> Self {
        let (log, durability) =
            (LogConfig { local_retention_bytes, ..LogConfig::default() }, Durability::Durable);
        let topic = Arc::new(TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX });
        let files = FaultyFiles::new();
        let (topic_id, disk) = (Uuid([1; 16]), Arc::new(Disk(files.clone())));
        let key = PartitionKey { topic: "t".into(), topic_id, index: 0 };
        let job = Job {
            partition: Partition::new(key, ME, topic, disk.clone(), disk),
            path: TopicPath { cluster_id: "c".into(), topic_id, generation: 0 }.partition(0),
            settings: TierSettings {
                retention_ms: -1,
                retention_bytes: -1,
                copy_lag_ms: 0,
                copy_lag_bytes: 0,
                file_delete_delay_ms,
                is_copy_disabled: false,
            },
            description: Arc::new(TopicDescription {
                name: "t".into(),
                partitions: 1,
                replication_factor: 1,
                settings: BTreeMap::new(),
            }),
        };
        let leader = Self {
            files,
            store: MemoryStore::default(),
            job,
            warnings: Mutex::default(),
            value: b"v",
            nonce: Mutex::new(7),
            verdict: Verdict { standing: BucketStanding::Own, claims: 0, until_ms: i64::MAX }.into(),
            image: Mutex::default(),
            steady_ms: 0,
        };
        at_once(OwnerMark::default().write(&leader.store, "c")).unwrap();
        leader.learn(PartitionTier::default());
        leader
    }

    fn tier(&self) -> PartitionTier {
        self.job.partition.tier().unwrap()
    }

    fn learn(&self, tier: PartitionTier) {
        let leadership =
            Leadership { replicas: vec![ME], isr: vec![ME], min_insync_replicas: 1, ..Leadership::default() };
        let (partition, role) = (&self.job.partition, Role::Leader(leadership));
        partition.apply(ReplicaSpec { tier: Some(tier), role, ..partition.spec() }, NOW);
    }

    fn upload(&self, upkeep: &mut Upkeep) {
        self.close_segment();
        at_once(upkeep.round(self, &self.job)).unwrap();
    }

    /// Of one record.
    fn close_segment(&self) {
        let mut builder = Builder::new(Compression::None);
        builder.append(NOW, None, Some(self.value), &[]).unwrap();
        let (batch, partition) = (builder.finish().unwrap(), &self.job.partition);
        let header = BatchHeader::parse(&batch).unwrap();
        partition.append_as_leader(&header, &batch[HEADER_BYTES..], Acks::All, NOW).unwrap();
        partition.change_log_in_test(|log| log.roll().unwrap());
        partition.flush_now();
    }
}

#[test]
fn a_leader_with_old_metadata_adopts_the_newest_manifest_and_goes_on_from_it() {
    // The backup knows no upload; its upload ends before the disk begins; its manifest has been swept.
    for (known, local_retention_bytes, delay_ms) in [(0, 0, 1000), (1, 0, 1000), (1, -1, 0)] {
        let (leader, mut upkeep) = (Leader::new(local_retention_bytes, delay_ms), Upkeep::default());
        let mut backups = Vec::new();
        for _ in 0..3 {
            backups.push(leader.tier());
            leader.upload(&mut upkeep);
        }
        leader.learn(backups[known]);

        leader.upload(&mut Upkeep::default());
        assert_eq!(
            *leader.warnings.lock().unwrap(),
            ["the bucket is ahead of the metadata: took its records up to offset 3"]
        );
        let (tier, store, path) = (leader.tier(), &leader.store, &leader.job.path);
        let uploaded = tier.uploaded.unwrap();
        assert_eq!((tier.log_start, uploaded.end, uploaded.revision), (Offset(0), Offset(4), 4));
        let manifest = at_once(Manifest::read(store, path, manifest_stamp(&uploaded))).unwrap();
        for offset in (0..4).map(Offset) {
            let run = at_once(read_batches(store, path, &manifest, offset, 1)).unwrap().unwrap();
            assert_eq!(BatchHeader::parse(&run.batches).unwrap().base_offset, offset);
        }
    }
}

#[test]
fn a_lost_page_stops_neither_uploads_nor_retention() {
    let (mut leader, mut upkeep) = (Leader::new(0, 0), Upkeep::default());
    let page = loop {
        leader.upload(&mut upkeep);
        if let Some(page) =
            leader.store.names().into_iter().find(|name| name.rsplit('.').next() == Some("page"))
        {
            break page;
        }
        assert!(leader.tier().uploaded.unwrap().end < Offset(100), "no page was written");
    };
    leader.store.remove(&page);
    let before = leader.tier().uploaded.unwrap();

    leader.job.settings.retention_bytes = (before.bytes / 2).cast_signed();
    leader.upload(&mut upkeep);
    assert_eq!(
        (leader.tier().log_start, leader.tier().uploaded.unwrap().end),
        (Offset(0), Offset(before.end.0 + 1))
    );

    leader.job.settings.retention_bytes = (before.oldest_bytes * 2).cast_signed();
    leader.upload(&mut upkeep);
    assert_eq!(leader.tier().log_start, before.end);
    assert_eq!(
        leader.store.names().len(),
        5,
        "two objects, their manifest, the description and the owner mark"
    );
}

#[test]
fn objects_of_a_dropped_upload_go_after_the_next_commit() {
    let (leader, mut upkeep) = (Leader::new(0, 0), Upkeep::default());
    let stamp = Stamp { revision: 2, epoch: LeaderEpoch(0), nonce: 1 };
    let left = leader.job.path.file(&format!("{stamp}.1-2.object"));
    leader.store.put(&left, "left".into());
    leader.upload(&mut upkeep);
    assert!(leader.store.names().contains(&left));
    leader.upload(&mut upkeep);
    assert!(!leader.store.names().contains(&left));
}

#[test]
fn objects_of_a_dropped_upload_go_although_their_finder_stops_and_nothing_more_is_uploaded() {
    // They are left before the first commit of a leadership, or are known to it before a later one.
    for revision in [1, 2] {
        let (mut leader, mut upkeep) = (Leader::new(0, 0), Upkeep::default());
        let stamp = Stamp { revision, epoch: LeaderEpoch(0), nonce: 1 };
        let left = leader.job.path.file(&format!("{stamp}.1-2.object"));
        if revision == 2 {
            leader.upload(&mut upkeep);
            assert!(!leader.tier().uploaded.unwrap().has_garbage);
            // As after a failed write.
            upkeep.sweeps.begin_writing(revision, &leader.job.settings, NOW);
        }
        leader.store.put(&left, "left".into());
        leader.job.settings.file_delete_delay_ms = 1000;
        leader.upload(&mut upkeep);
        assert!(leader.store.names().contains(&left));

        let mut restarted = Upkeep::default();
        leader.job.settings.file_delete_delay_ms = 0;
        at_once(restarted.round(&leader, &leader.job)).unwrap();
        assert!(!leader.store.names().contains(&left), "revision {revision}");

        leader.upload(&mut restarted);
        leader.job.settings.file_delete_delay_ms = 1000;
        leader.upload(&mut restarted);
        assert!(!leader.tier().uploaded.unwrap().has_garbage, "an ordinary commit causes no listing");
    }
}

#[test]
fn damaged_records_are_not_uploaded_and_mark_their_replica() {
    let leader = Leader::new(0, 0);
    leader.close_segment();
    let segment = PathBuf::from("/data/t-0/00000000000000000000.log");
    leader.files.flip(&segment, HEADER_BYTES as u64 + 6, 1).unwrap();
    assert!(!leader.job.partition.is_damaged());

    let outcome = at_once(Upkeep::default().round(&leader, &leader.job));
    assert!(matches!(outcome, Err(UpkeepError::Damaged(_))), "{outcome:?}");
    assert_eq!(leader.tier().uploaded, None);
    assert!(leader.job.partition.is_damaged(), "a sound replica is to take over");
}
