//! The decisions of a directory's group commit, with the test in place of the threads.

use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::replica::Durability;
use ottla_cluster::transactions::{Marker, Producer, TransactionVersion};
use ottla_partition::append::Acks;
use ottla_partition::commit::{GroupCommit, LIGHT_LANE, Work};
use ottla_partition::partition::{OpenLog, OpenedLog};
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, ProducerId, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::checkpoint::read_whole;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::flusher::Flushable as _;
use ottla_storage::journal::{Journal, JournalLimits};
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage, OpenFrom};
use ottla_storage::meta::PartitionMetadata;
use ottla_storage::pacing::{IoClass, Pacer};

use crate::leader::{TestObserver, lead_alone, led_on, settings};

/// The partitions after those of the topic `many`.
const QUIET: usize = 50;
const OFFSETS: usize = 51;
const HEAVY_LANE: usize = 1;

struct Opener(Arc<TestObserver>);

impl OpenLog for Opener {
    fn write_topic_id(&self, _: &PartitionKey) -> Result<(), LogError> {
        Ok(())
    }

    fn open_log(
        &self,
        key: &PartitionKey,
        config: &LogConfig,
        _: OnDamage,
        _: i64,
    ) -> Result<OpenedLog, LogError> {
        let (directory, from) = (self.0.directory.clone(), OpenFrom::default());
        let (mut log, report) =
            Log::open(&self.0.descriptors, directory.path().join(key.to_string()), config.clone(), from, 0)?;
        log.set_metadata(PartitionMetadata { topic_id: key.topic_id });
        Ok(OpenedLog { log, report, directory, high_watermark: Offset(0) })
    }

    fn has_room(&self, _: &PartitionKey) -> bool {
        true
    }
}

struct Directory {
    files: FaultyFiles,
    owner: Arc<TestObserver>,
    journal: Arc<Journal>,
    commit: GroupCommit,
    partitions: Vec<Arc<Partition>>,
    due: Vec<Work>,
}

impl Directory {
    fn new(file_bytes: u64) -> Self {
        Self::paced(file_bytes, 1 << 20, Pacer::unpaced())
    }

    fn paced(file_bytes: u64, backlog_bytes: u64, pacer: Arc<Pacer>) -> Self {
        let files = FaultyFiles::new();
        files.set_pacer(pacer);
        let (owner, _) = led_on(&files);
        let journal = owner.directory.journal().clone();
        journal.set_limits(JournalLimits {
            entry_bytes: 1000,
            file_bytes,
            backlog_bytes,
            ..JournalLimits::default()
        });
        let partition = |(topic, id, index): (&str, u8, i32)| {
            let key = PartitionKey { topic: topic.into(), topic_id: Uuid([id; 16]), index };
            let settings = settings(LogConfig::default(), Durability::Durable);
            let partition =
                Partition::new(key, BrokerId(1), settings, Arc::new(Opener(owner.clone())), owner.clone());
            lead_alone(&partition, LeaderEpoch(0));
            partition
        };
        let many = (0..50).map(|index| ("many", 1, index));
        let partitions = many.chain([("quiet", 2, 0), ("__consumer_offsets", 3, 0)]).map(partition).collect();
        Self { files, owner, commit: GroupCommit::new(journal.clone()), journal, partitions, due: Vec::new() }
    }

    fn request(&mut self, partitions: std::ops::Range<usize>, value_bytes: usize) {
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(&vec![1; value_bytes]), &[]).unwrap();
        let (batch, partitions) = (builder.finish().unwrap(), &self.partitions[partitions]);
        for partition in partitions {
            partition
                .append_as_leader(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], Acks::All, 0)
                .unwrap();
        }
        self.due.clear();
        self.commit.request(partitions, &mut |work| self.due.push(work));
    }

    /// Runs a group. Returns how many of its partitions the journal has taken.
    fn run(&mut self, lane: usize) -> Option<usize> {
        self.due.clear();
        let mut flush = self.commit.begin_group(lane, &mut |work| self.due.push(work))?;
        let journaled = flush.sync();
        self.commit.end_group(lane, flush, &mut |work| self.due.push(work));
        Some(journaled)
    }
}

#[test]
fn long_tails_share_a_sync_only_where_syncs_are_slow_and_large_batches_never() {
    let mut it = Directory::new(1 << 20);
    it.request(0..2, 3000);
    assert!(matches!(it.due[..], [Work::Alone(_), Work::Alone(_)]));
    it.journal.pacer().note_sync(100, Duration::from_millis(200));
    (0..4).for_each(|_| it.request(2..5, 3000));
    assert_eq!(
        (it.run(0), it.journal.sync_count(), it.partitions[4].high_watermark()),
        (Some(3), 1, Offset(4))
    );
    it.request(2..4, 5000);
    assert!(matches!(it.due[..], [Work::Alone(_), Work::Alone(_)]));
}

#[test]
fn a_group_waits_for_room_in_the_journal_but_not_for_ever() {
    let mut it = Directory::paced(1, 0, Pacer::unpaced());
    for expected in [Some(2), Some(2), None] {
        it.request(0..2, 10);
        assert_eq!(it.run(HEAVY_LANE), expected);
        assert!(matches!(it.due[..], [Work::WriteBack]));
    }
    assert!(it.commit.write_back(&mut |work| it.due.push(work)).unwrap());
    assert!(matches!(it.due.last(), Some(Work::Group(HEAVY_LANE))));
    assert_eq!(it.run(HEAVY_LANE), Some(2));
    it.request(0..2, 10);
    (0..2).for_each(|_| it.commit.tick(&mut drop));
    assert_eq!(it.run(HEAVY_LANE), None);
    assert!(matches!(it.due[..], [Work::Alone(_), Work::Alone(_), ..]));
}

#[test]
fn only_a_large_backlog_begins_beside_a_running_group_and_leaves_its_partitions_for_later() {
    let mut it = Directory::paced(1 << 20, 0, Pacer::unpaced());
    it.request(0..2, 10);
    let mut first = it.commit.begin_group(1, &mut drop).unwrap();
    it.request(0..4, 10);
    assert!(it.due.is_empty());
    it.request(4..50, 800);
    assert!(matches!(it.due[..], [Work::Group(2)]));
    assert_eq!((it.run(2), first.sync()), (Some(48), 2));
    it.commit.end_group(1, first, &mut |work| it.due.push(work));
    assert!(matches!(it.due[..], [Work::Group(1)]));
    assert_eq!((it.run(1), it.partitions[0].high_watermark()), (Some(2), Offset(2)));
}

#[test]
fn quiet_topics_offsets_and_markers_pass_a_heavy_group_with_its_small_frames() {
    let mut it = Directory::paced(1 << 20, 4000, Pacer::fixed(1000));
    it.request(0..10, 500);
    it.request(10..20, 500);
    assert!(matches!(it.due[..], [Work::Group(HEAVY_LANE)]));
    let mut heavy = it.commit.begin_group(HEAVY_LANE, &mut drop).unwrap();
    it.request(20..21, 500);
    assert!(it.due.is_empty(), "a small request of the heavy topic waits");
    it.request(QUIET..QUIET + 1, 500);
    assert!(matches!(it.due[..], [Work::Group(LIGHT_LANE)]));
    assert_eq!(heavy.sync(), 20);
    assert_eq!(it.journal.sync_count(), 5);
    it.commit.end_group(HEAVY_LANE, heavy, &mut drop);

    it.request(21..30, 500);
    let producer = Producer { id: ProducerId(1), epoch: 0 };
    let marker = Marker { producer, is_commit: true, coordinator_epoch: 0, version: TransactionVersion::V1 };
    it.partitions[0].append_marker(&marker, 0).unwrap();
    it.commit.request(&it.partitions[..1], &mut drop);
    assert_eq!(it.run(LIGHT_LANE), Some(2));
    assert_eq!([0, 20, QUIET].map(|index| it.partitions[index].high_watermark().0), [2, 0, 1]);
    for end in 1..20 {
        it.request(OFFSETS..OFFSETS + 1, 900);
        assert_eq!((it.run(LIGHT_LANE), it.partitions[OFFSETS].high_watermark()), (Some(1), Offset(end)));
    }
}

#[test]
fn a_full_journal_has_limited_room_for_light_writers() {
    let mut it = Directory::paced(32 << 10, 4000, Pacer::unpaced());
    for expected in [Some(50), Some(50), None] {
        it.request(0..50, 500);
        assert_eq!(it.run(HEAVY_LANE), expected);
    }
    let light = [(); 5].map(|()| {
        it.request(QUIET..OFFSETS + 1, 10);
        it.run(LIGHT_LANE)
    });
    assert_eq!(light, [Some(2), Some(2), Some(2), Some(2), None]);
}

#[test]
fn a_deep_backlog_bypasses_the_journal_only_if_the_disk_lacks_bandwidth() {
    for (pacer, sync_ms, journaled) in
        [(Pacer::fixed(1000), 0, 0), (Pacer::fixed(1000), 200, 50), (Pacer::unpaced(), 0, 50)]
    {
        pacer.note_sync(100, Duration::from_millis(sync_ms));
        let mut it = Directory::paced(1 << 20, 4000, pacer);
        (0..2).for_each(|_| it.request(0..50, 400));
        assert_eq!(
            (it.run(HEAVY_LANE), it.journal.sync_count()),
            (Some(journaled), u64::from(journaled > 0))
        );
        let size_bytes = it.partitions[49].with_open_log(Log::size_bytes).unwrap();
        assert_eq!(it.journal.pacer().usage().classes[IoClass::Writes as usize].bytes, 50 * size_bytes);
        let image = it.files.crash_image(usize::MAX, Survival::SyncedOnly, 0);
        let segment = read_whole(&image, "/data/many-49/00000000000000000000.log".as_ref()).unwrap();
        assert_eq!(segment.map(|bytes| bytes.len() as u64), (journaled == 0).then_some(size_bytes));
        assert_eq!(it.partitions[49].high_watermark(), Offset(2));
    }
}

#[test]
fn a_group_whose_write_back_fails_commits_nothing() {
    let mut it = Directory::paced(1 << 20, 4000, Pacer::fixed(1000));
    it.request(0..50, 800);
    let (operation, error) = (Operation::WriteBack, std::io::ErrorKind::Other);
    it.files.fail(Fault { operation, path_suffix: ".log".into(), after: 10, error, written_bytes: 0 });
    it.run(HEAVY_LANE);
    assert!(it.partitions[..50].iter().all(|it| it.has_failed() && it.high_watermark() == Offset(0)));
}

#[test]
fn a_flush_is_not_watched_for_a_hang_while_it_waits_for_the_pacer() {
    for (partitions, journaled) in [(0..2, 2), (0..1, 0)] {
        let mut it = Directory::paced(1 << 20, 600, Pacer::measured());
        it.request(partitions, 800);
        *it.owner.permit.lock().unwrap() = Some(it.journal.pacer().acquire(IoClass::Reads, 1 << 30));
        assert_eq!(it.run(HEAVY_LANE), Some(journaled));
        let writes = it.journal.pacer().usage().classes[IoClass::Writes as usize];
        assert!(writes.bytes > 0 && writes.waited.is_zero(), "{writes:?}");
    }
}

#[test]
fn only_large_flushes_count_as_paced_at_the_flusher() {
    let mut it = Directory::new(1 << 20);
    it.request(0..2, JournalLimits::default().unpaced_bytes() as usize);
    it.request(2..3, 10);
    let [large, also_large, small] = [0, 1, 2].map(|index| it.partitions[index].paced_bytes());
    assert!(large > Some(JournalLimits::default().unpaced_bytes()));
    assert_eq!((also_large, small), (large, None));
    it.partitions[0].flush();
    assert_eq!(it.partitions[0].paced_bytes(), None);
}
