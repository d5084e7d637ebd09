//! The decisions of a directory's committer, with the test in place of the threads.

use std::sync::Arc;
use std::time::Duration;

use ottla_cluster::replica::Durability;
use ottla_cluster::transactions::{Marker, Producer, TransactionVersion};
use ottla_partition::append::Acks;
use ottla_partition::commit::{Committer, Job, JobKind, Route};
use ottla_partition::partition::{OpenLog, OpenedLog};
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, ProducerId, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::checkpoint::read_whole;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::journal::{Journal, JournalLimits};
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage, OpenFrom};
use ottla_storage::meta::PartitionMetadata;
use ottla_storage::pacing::{IoClass, Pacer, WriterClass};

use crate::leader::{TestObserver, lead_alone, led_on, settings};

/// The partitions after those of the topic `many`.
const QUIET: usize = 50;
const OFFSETS: usize = 51;
const LIGHT: JobKind = JobKind::Group(WriterClass::Light, Route::Frame);
const HEAVY: JobKind = JobKind::Group(WriterClass::Heavy, Route::PacedFrame);
const BYPASS: JobKind = JobKind::Group(WriterClass::Heavy, Route::Bypass);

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
    committer: Committer,
    partitions: Vec<Arc<Partition>>,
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
        Self { files, owner, committer: Committer::new(journal.clone()), journal, partitions }
    }

    fn request(&self, partitions: std::ops::Range<usize>, value_bytes: usize) {
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(&vec![1; value_bytes]), &[]).unwrap();
        let (batch, partitions) = (builder.finish().unwrap(), &self.partitions[partitions]);
        for partition in partitions {
            partition
                .append_as_leader(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], Acks::All, 0)
                .unwrap();
        }
        _ = self.committer.request(partitions);
    }

    fn next(&self) -> Option<Job> {
        self.committer.next().map(|(job, _)| job)
    }

    /// The next job, with its tickets.
    fn begin(&self, kind: JobKind) -> Job {
        let mut job = self.next().expect("a job");
        assert_eq!(job.kind(), kind);
        job.begin(&self.committer);
        job
    }

    /// Returns the job's kind, and how many of its partitions the journal has taken.
    fn end(&self, mut job: Job) -> (JobKind, usize) {
        let done = (job.kind(), job.sync(&self.committer));
        self.committer.end(job).unwrap();
        done
    }

    /// Does all jobs, one after the other.
    fn run(&self) -> Vec<(JobKind, usize)> {
        std::iter::from_fn(|| self.next()).map(|job| self.end(job)).collect()
    }

    fn high_watermarks<const N: usize>(&self, partitions: [usize; N]) -> [i64; N] {
        partitions.map(|index| self.partitions[index].high_watermark().0)
    }
}

#[test]
fn long_tails_share_a_sync_only_where_syncs_are_slow_and_large_batches_never() {
    let it = Directory::new(1 << 20);
    it.request(0..2, 3000);
    assert_eq!(it.run(), [(JobKind::Sync, 0); 2]);
    it.journal.pacer().note_sync(100, Duration::from_millis(200));
    (0..4).for_each(|_| it.request(2..5, 3000));
    assert_eq!((it.run(), it.journal.sync_count(), it.high_watermarks([4])), (vec![(LIGHT, 3)], 1, [4]));
    it.request(2..4, 5000);
    assert_eq!(it.run(), [(JobKind::Sync, 0); 2]);
}

#[test]
fn a_lone_partition_uses_the_journal_once_that_has_files_or_the_directory_is_busy() {
    let it = Directory::new(1 << 20);
    it.request(0..1, 900);
    let running = it.begin(JobKind::Sync);
    it.request(1..2, 900);
    assert_eq!(it.run(), [(LIGHT, 1)]);
    it.end(running);
    it.request(1..2, 900);
    assert_eq!(it.run(), [(LIGHT, 1)]);
}

#[test]
fn a_record_gets_a_frame_while_earlier_ones_of_its_partition_are_in_flight() {
    for overlaps in [false, true] {
        let it = Directory::new(1 << 20);
        if overlaps {
            it.journal.allow_overlapping_frames();
        }
        let mut frames = Vec::new();
        for _ in 0..10 {
            it.request(0..2, 10);
            frames.extend(it.next().map(|mut job| {
                job.begin(&it.committer);
                job
            }));
        }
        let count = if overlaps { 8 } else { 1 };
        assert_eq!((frames.len(), it.high_watermarks([0, 1])), (count, [0, 0]));
        it.end(frames.pop().unwrap());
        assert_eq!((it.journal.sync_count(), it.high_watermarks([0, 1])), (count as u64, [count as i64; 2]));
        frames.into_iter().for_each(|job| _ = it.end(job));
        assert_eq!((it.run(), it.high_watermarks([0, 1])), (vec![(LIGHT, 2)], [10, 10]));
    }
}

#[test]
fn a_partition_whose_frame_has_no_room_gets_a_sync_of_its_own() {
    let it = Directory::new(1 << 20);
    it.request(0..2, 10);
    let (operation, error) = (Operation::Write, std::io::ErrorKind::StorageFull);
    it.files.fail(Fault { operation, path_suffix: "journal-0".into(), after: 0, error, written_bytes: 0 });
    assert_eq!((it.run(), it.high_watermarks([0, 1])), (vec![(LIGHT, 0)], [0, 0]));
    // Their observer is asked for that.
    assert!(it.committer.request(&it.partitions[..2]));
    assert_eq!((it.run(), it.high_watermarks([0, 1])), (vec![(JobKind::Sync, 0); 2], [1, 1]));
}

#[test]
fn a_group_waits_for_room_in_the_journal_but_not_for_ever() {
    for is_retired in [true, false] {
        let it = Directory::paced(1, 100, Pacer::unpaced());
        it.request(0..2, 10);
        it.end(it.begin(HEAVY));
        let retirement = it.begin(JobKind::Retirement);
        for expected in [&[(HEAVY, 2)][..], &[]] {
            it.request(0..2, 10);
            assert_eq!(it.run(), expected);
        }
        if is_retired {
            it.end(retirement);
            assert_eq!(it.run()[0], (HEAVY, 2));
        } else {
            (0..2).for_each(|_| _ = it.committer.tick());
            assert_eq!(it.run(), [(JobKind::PacedSync, 0); 2]);
        }
        assert_eq!(it.high_watermarks([0, 1]), [3, 3]);
    }
}

#[test]
fn only_a_large_backlog_begins_beside_a_running_group_of_heavy_writers() {
    let it = Directory::paced(1 << 20, 100, Pacer::unpaced());
    it.request(0..2, 10);
    let first = it.begin(HEAVY);
    it.request(0..4, 10);
    assert!(it.next().is_none());
    it.request(4..50, 800);
    assert_eq!((it.run(), it.high_watermarks([0, 49])), (vec![(BYPASS, 0)], [0, 1]));
    assert_eq!((it.end(first), it.high_watermarks([0])), ((HEAVY, 2), [1]));
}

#[test]
fn quiet_topics_offsets_and_markers_pass_heavy_writers_with_their_small_frames() {
    let it = Directory::paced(1 << 20, 4000, Pacer::fixed(1000));
    it.request(0..10, 500);
    it.request(10..20, 500);
    let heavy = it.begin(HEAVY);
    it.request(20..21, 500);
    assert!(it.next().is_none(), "a small request of the heavy topic waits");
    it.request(QUIET..QUIET + 1, 500);
    let producer = Producer { id: ProducerId(1), epoch: 0 };
    let marker = Marker { producer, is_commit: true, coordinator_epoch: 0, version: TransactionVersion::V1 };
    it.partitions[0].append_marker(&marker, 0).unwrap();
    _ = it.committer.request(&it.partitions[..1]);
    assert_eq!((it.run(), it.high_watermarks([0, 20, QUIET])), (vec![(LIGHT, 2)], [2, 0, 1]));
    for end in 1..20 {
        it.request(OFFSETS..OFFSETS + 1, 900);
        assert_eq!((it.run(), it.high_watermarks([OFFSETS])), (vec![(LIGHT, 1)], [end]));
    }
    assert_eq!(it.end(heavy), (HEAVY, 4));
    assert_eq!(it.run(), [(HEAVY, 4), (HEAVY, 4), (HEAVY, 4), (HEAVY, 4), (HEAVY, 1)]);
}

#[test]
fn the_large_batch_of_a_light_writer_passes_a_flood_of_large_batches() {
    let it = Directory::paced(1 << 20, 4000, Pacer::fixed(1000));
    it.request(0..50, 5000);
    let flood = [(); 2].map(|()| it.begin(JobKind::PacedSync));
    assert!(it.next().is_none());
    it.request(QUIET..QUIET + 1, 5000);
    assert_eq!((it.run(), it.high_watermarks([2, QUIET])), (vec![(JobKind::PacedSync, 0)], [0, 1]));
    flood.into_iter().for_each(|job| _ = it.end(job));
    assert_eq!(it.run().len(), 48);
}

#[test]
fn a_full_journal_has_limited_room_for_light_writers() {
    let it = Directory::paced(32 << 10, 4000, Pacer::unpaced());
    it.request(0..50, 500);
    it.end(it.begin(HEAVY));
    let _retirement = it.begin(JobKind::Retirement);
    for expected in [&[(HEAVY, 50)][..], &[]] {
        it.request(0..50, 500);
        assert_eq!(it.run(), expected);
    }
    let light = [(); 5].map(|()| {
        it.request(QUIET..OFFSETS + 1, 10);
        it.run().len()
    });
    assert_eq!(light, [1, 1, 1, 1, 0]);
}

#[test]
fn a_request_for_what_a_frame_already_has_does_not_hold_up_the_next_record() {
    let it = Directory::new(1 << 20);
    it.journal.allow_overlapping_frames();
    it.request(0..2, 10);
    let first = it.begin(LIGHT);
    _ = it.committer.request(&it.partitions[..2]);
    assert_eq!(it.run(), [(LIGHT, 0)]);
    it.request(0..2, 10);
    assert_eq!((it.run(), it.high_watermarks([0, 1])), (vec![(LIGHT, 2)], [2, 2]));
    it.end(first);
}

#[test]
fn a_paced_frame_leaves_partitions_to_the_next_one_if_their_tails_have_grown() {
    let it = Directory::paced(1 << 20, 600, Pacer::unpaced());
    it.request(0..4, 500);
    let planned = it.next().unwrap();
    (0..3).for_each(|_| it.request(0..4, 500));
    assert_eq!((it.end(planned), it.high_watermarks([0, 1, 2, 3])), ((HEAVY, 2), [4, 4, 0, 0]));
    it.run();
    assert_eq!(it.high_watermarks([2, 3]), [4, 4]);
}

#[test]
fn a_deep_backlog_bypasses_the_journal_unless_syncs_are_very_slow() {
    for (pacer, sync_ms, done) in [
        (Pacer::fixed(1000), 0, (BYPASS, 0)),
        (Pacer::fixed(1000), 200, (HEAVY, 50)),
        (Pacer::unpaced(), 0, (BYPASS, 0)),
    ] {
        pacer.note_sync(100, Duration::from_millis(sync_ms));
        let it = Directory::paced(1 << 20, 4000, pacer);
        (0..2).for_each(|_| it.request(0..50, 400));
        assert_eq!((it.run(), it.journal.sync_count()), (vec![done], u64::from(done.1 > 0)));
        let size_bytes = it.partitions[49].with_open_log(Log::size_bytes).unwrap();
        assert_eq!(it.journal.pacer().usage().classes[IoClass::Writes as usize].bytes, 50 * size_bytes);
        let image = it.files.crash_image(usize::MAX, Survival::SyncedOnly, 0);
        let segment = read_whole(&image, "/data/many-49/00000000000000000000.log".as_ref()).unwrap();
        assert_eq!(segment.map(|bytes| bytes.len() as u64), (done.1 == 0).then_some(size_bytes));
        assert_eq!(it.high_watermarks([49]), [2]);
    }
}

#[test]
fn a_group_whose_write_back_fails_commits_nothing() {
    let it = Directory::paced(1 << 20, 4000, Pacer::fixed(1000));
    it.request(0..50, 800);
    let (operation, error) = (Operation::WriteBack, std::io::ErrorKind::Other);
    it.files.fail(Fault { operation, path_suffix: ".log".into(), after: 10, error, written_bytes: 0 });
    assert_eq!(it.run(), [(BYPASS, 0)]);
    assert!(it.partitions[..50].iter().all(|it| it.has_failed() && it.high_watermark() == Offset(0)));
}

#[test]
fn a_flush_is_not_watched_for_a_hang_while_it_waits_for_the_pacer() {
    for (partitions, done) in [(0..2, (HEAVY, 2)), (0..1, (JobKind::PacedSync, 0))] {
        let it = Directory::paced(1 << 20, 600, Pacer::measured());
        it.request(partitions, 800);
        // It holds up the flush for a second.
        let _permit = it.journal.pacer().acquire(IoClass::Reads, 1 << 30);
        assert_eq!(it.run(), [done]);
        assert!(it.owner.waited_us() > 0);
        assert_eq!(it.owner.watched_wait_us.load(std::sync::atomic::Ordering::SeqCst), 0);
    }
}
