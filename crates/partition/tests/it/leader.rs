//! One partition that is led here, with a committer that does nothing by itself: what is visible, refused and released when.

use std::future::Future as _;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use ottla_cluster::replica::{Durability, Following, Leadership, Proposal};
use ottla_partition::append::{Acks, Appended};
use ottla_partition::commit::Committer;
use ottla_partition::error::Fault;
use ottla_partition::observers::{DiskObserver, HealthObserver, ReplicationObserver, SyncObserver};
use ottla_partition::partition::{OpenLog, OpenedLog, SyncUrgency};
use ottla_partition::read::ReadLimits;
use ottla_partition::spec::Role;
use ottla_partition::{Partition, PartitionError, PartitionKey, TopicSettings};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::compaction::{CleaningOptions, KeyHash};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{Identity, LogDirectory};
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{self, FaultyFiles, Operation};
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage};
use ottla_storage::names::TopicPartition;
use ottla_storage::pacing::IoClass;

use crate::pair::node::change;

const NOW: i64 = 1_700_000_000_000;
const EPOCH: LeaderEpoch = LeaderEpoch(3);
const LOG: &str = "t-0/00000000000000000000.log";

/// Opens logs in one directory and writes down what it is told.
pub(crate) struct TestObserver {
    pub(crate) descriptors: Arc<Descriptors>,
    pub(crate) directory: Arc<LogDirectory>,
    told: Mutex<Vec<String>>,
    flushes_under_lock: AtomicUsize,
    /// When there are some: a flush tells that it has begun, and goes on when it is told to.
    gates: Mutex<Option<(Sender<()>, Receiver<()>)>>,
    /// Why the partition's directory cannot be named, if it cannot.
    unnamed: Mutex<Option<LogError>>,
    /// The part of [`TestObserver::waited_us`] during which a flush was watched.
    pub(crate) watched_wait_us: AtomicU64,
    /// Called before each wait for the disk during which other connections continue.
    pub(crate) before_disk_wait: Mutex<Option<Box<dyn Fn() + Send>>>,
}

impl OpenLog for TestObserver {
    fn write_topic_id(&self, _: &PartitionKey) -> Result<(), LogError> {
        if let Some((begun, go_on)) = self.gates.lock().unwrap().take() {
            begun.send(()).unwrap();
            go_on.recv().unwrap();
            self.note("flushed".to_owned());
        }
        self.unnamed.lock().unwrap().clone().map_or(Ok(()), Err)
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
        Ok(OpenedLog { log, report, directory: self.directory.clone(), high_watermark: Offset(0) })
    }

    fn has_room(&self, _: &PartitionKey) -> bool {
        !self.directory.is_full()
    }
}

impl TestObserver {
    fn note(&self, text: String) {
        self.told.lock().unwrap().push(text);
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.told.lock().unwrap())
    }
}

impl SyncObserver for TestObserver {
    fn wants_flush(&self, partition: &Arc<Partition>, urgency: SyncUrgency) {
        // This succeeds only while the partition is not locked.
        self.flushes_under_lock.fetch_add(usize::from(!partition.forget_writes()), Ordering::Relaxed);
        self.note(format!("flush {urgency:?}"));
    }
}

impl TestObserver {
    /// How long writes have waited for the pacer.
    pub(crate) fn waited_us(&self) -> u64 {
        self.directory.pacer().usage().classes[IoClass::Writes as usize].waited.as_micros() as u64
    }
}

impl DiskObserver for TestObserver {
    fn flush_begins(&self, _: &PartitionKey) -> u64 {
        self.waited_us()
    }

    fn flush_ends(&self, waited_us: u64) {
        self.watched_wait_us.fetch_add(self.waited_us() - waited_us, Ordering::SeqCst);
    }

    fn wait_for_disk(&self, work: &mut dyn FnMut()) {
        self.before_disk_wait.lock().unwrap().iter().for_each(|hook| hook());
        work();
    }
}

impl HealthObserver for TestObserver {
    fn failed(&self, _: &PartitionKey, fault: Fault, _: &str) {
        self.note(format!("failed {fault:?}"));
    }

    fn no_room(&self, directory: &Arc<LogDirectory>, _: usize) {
        directory.mark_full();
        self.note("no room".to_owned());
    }
}

impl ReplicationObserver for TestObserver {
    fn propose(&self, _: &Arc<Partition>, proposal: Proposal) {
        self.note(format!("propose {:?}", proposal.isr));
    }

    fn wants_ticks(&self, _: &Arc<Partition>) {
        self.note("ticks".to_owned());
    }

    fn report_due(&self, _: &PartitionKey, following: Following, durable: Offset) {
        self.note(format!("report {durable} to {}", following.leader));
    }
}

pub(crate) fn led() -> (FaultyFiles, Arc<TestObserver>, Arc<Partition>) {
    let files = FaultyFiles::new();
    let (owner, partition) = led_on(&files);
    (files, owner, partition)
}

pub(crate) fn settings(log: LogConfig, durability: Durability) -> Arc<TopicSettings> {
    Arc::new(TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX })
}

pub(crate) fn led_on(files: &FaultyFiles) -> (Arc<TestObserver>, Arc<Partition>) {
    let identity = Identity { cluster_id: "c".into(), node_id: BrokerId(1), new_directory_id: Uuid([7; 16]) };
    let (directory, _) = LogDirectory::open(files.shared(), PathBuf::from("/data"), &identity).unwrap();
    let owner = Arc::new(TestObserver {
        descriptors: Descriptors::new(files.shared(), 128),
        directory: Arc::new(directory),
        told: Mutex::default(),
        flushes_under_lock: AtomicUsize::new(0),
        gates: Mutex::default(),
        unnamed: Mutex::default(),
        watched_wait_us: AtomicU64::new(0),
        before_disk_wait: Mutex::default(),
    });
    let settings = settings(LogConfig::default(), Durability::Durable);
    let key = PartitionKey { topic: "t".into(), topic_id: Uuid([1; 16]), index: 0 };
    let partition = Partition::new(key, BrokerId(1), settings, owner.clone(), owner.clone());
    lead_alone(&partition, EPOCH);
    (owner, partition)
}

pub(crate) fn lead_alone(partition: &Arc<Partition>, epoch: LeaderEpoch) {
    let me = vec![BrokerId(1)];
    let leadership =
        Leadership { epoch, replicas: me.clone(), isr: me, min_insync_replicas: 1, ..Leadership::default() };
    change(partition, |spec| spec.role = Role::Leader(leadership));
}

pub(crate) fn append(partition: &Arc<Partition>, acks: Acks) -> Result<Appended, PartitionError> {
    let mut builder = Builder::new(Compression::None);
    for _ in 0..5 {
        builder.append(NOW, None, Some(b"v"), &[]).unwrap();
    }
    let batch = builder.finish().unwrap();
    let header = BatchHeader::parse(&batch).unwrap();
    partition.append_as_leader(&header, &batch[HEADER_BYTES..], acks, NOW)
}

/// Bytes that a consumer gets at `offset`.
fn read(partition: &Arc<Partition>, offset: i64) -> Result<usize, PartitionError> {
    let limits = ReadLimits { max_bytes: 1 << 20, at_least_one_batch: true };
    let read = partition.read(Offset(offset), limits, EPOCH, NOW)?;
    Ok(read.slice.map_or(0, |slice| slice.len_bytes()))
}

#[derive(Default)]
struct WakeCounter(AtomicUsize);

impl Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn what_is_not_on_disk_is_in_the_log_but_not_visible() {
    let (_, owner, partition) = led();
    let appended = append(&partition, Acks::All).unwrap();
    assert_eq!((appended.base_offset, appended.next_offset), (Offset(0), Offset(5)));
    assert!(owner.take().contains(&"flush Now".to_owned()));
    // Between the high watermark and the end there is nothing to give, and it is no error; beyond the end it is.
    for offset in 0..=5 {
        assert_eq!(read(&partition, offset).unwrap(), 0, "{offset}");
    }
    for offset in [-1, 6] {
        assert!(matches!(read(&partition, offset), Err(PartitionError::OffsetOutOfRange { .. })), "{offset}");
    }
    assert!(partition.delete_records(Offset(1), NOW).is_err(), "not what nobody has seen");
    let wakes = Arc::new(WakeCounter::default());
    let waker = Waker::from(wakes.clone());
    let mut context = Context::from_waker(&waker);
    let mut committed = pin!(partition.committed(&appended));
    assert!(committed.as_mut().poll(&mut context).is_pending());
    partition.flush_now();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    assert!(matches!(committed.as_mut().poll(&mut context), Poll::Ready(Ok(()))));
    let whole = read(&partition, 0).unwrap();
    assert!(whole > HEADER_BYTES);
    assert_eq!((read(&partition, 4).unwrap(), read(&partition, 5).unwrap()), (whole, 0));
}

#[test]
fn a_wanted_sync_is_requested_once_when_the_lock_is_free() {
    let (_, owner, partition) = led();
    append(&partition, Acks::All).unwrap();
    assert_eq!(owner.take(), ["flush Now"], "the first batch also wants one for later");
    lead_alone(&partition, LeaderEpoch(4));
    assert_eq!(owner.take(), ["flush Later"]);
    assert!(partition.commit_log_end().is_some());
    assert_eq!(owner.take(), ["flush Now"]);
    assert_eq!(owner.flushes_under_lock.load(Ordering::Relaxed), 0);
}

#[test]
fn a_reader_that_lacks_only_unsynced_records_has_them_synced() {
    let (_, owner, partition) = led();
    for _ in 0..2 {
        append(&partition, Acks::Leader).unwrap();
    }
    partition.flush_now();
    assert_eq!(owner.take(), ["flush Later"; 2], "nobody reads");
    assert_eq!(read(&partition, 10).unwrap(), 0);
    assert!(owner.take().is_empty(), "all is on disk");
    append(&partition, Acks::Leader).unwrap();
    owner.take();
    let one_batch = ReadLimits { max_bytes: 1, at_least_one_batch: true };
    assert!(partition.read(Offset(0), one_batch, EPOCH, NOW).unwrap().has_more);
    assert!(owner.take().is_empty(), "it has more to read");
    assert_eq!(read(&partition, 10).unwrap(), 0);
    assert_eq!(owner.take(), ["flush Now"]);
    assert_eq!(owner.flushes_under_lock.load(Ordering::Relaxed), 0);
}

#[test]
fn what_a_consumer_waits_for_is_synced_immediately() {
    let (_, owner, partition) = led();
    append(&partition, Acks::Leader).unwrap();
    owner.take();
    let waiter = ottla_partition::wait::Waiter::new();
    partition.watch(&*owner, Offset(0), &waiter);
    assert_eq!(owner.take(), ["flush Now"], "written before it came");
    partition.flush_now();
    partition.watch(&*owner, Offset(5), &waiter);
    assert!(owner.take().is_empty());
    append(&partition, Acks::Leader).unwrap();
    assert_eq!(owner.take(), ["flush Now"], "written while it waits");
}

#[test]
fn who_waits_asks_the_partition_only_when_there_is_news() {
    let (_, _, partition) = led();
    let appended = append(&partition, Acks::All).unwrap();
    let mut context = Context::from_waker(Waker::noop());
    let mut committed = pin!(partition.committed(&appended));
    assert!(committed.as_mut().poll(&mut context).is_pending());
    let ((lock, is_locked), (polled, has_polled)) = (channel(), channel());
    let was_free = std::thread::scope(|scope| {
        let partition = &partition;
        let holder = scope.spawn(move || {
            partition.with_open_log(|_| {
                lock.send(()).unwrap();
                has_polled.recv_timeout(Duration::from_secs(20)).is_ok()
            })
        });
        is_locked.recv().unwrap();
        assert!(committed.as_mut().poll(&mut context).is_pending());
        // Nobody listens any more when it waited for the lock.
        polled.send(()).ok();
        holder.join().unwrap()
    });
    assert_eq!(was_free, Some(true));
    partition.flush_now();
    assert!(matches!(committed.as_mut().poll(&mut context), Poll::Ready(Ok(()))));
}

#[test]
fn what_only_memory_has_to_hold_is_synced_when_its_segment_is_closed() {
    let (_, owner, partition) = led();
    let configure = |log| {
        change(&partition, |spec| spec.settings = settings(log, Durability::Replicated));
        owner.take();
    };
    let wishes_of_append = || {
        append(&partition, Acks::All).unwrap();
        owner.take()
    };
    // Two batches fill a segment.
    configure(LogConfig { segment_bytes: 250, ..LogConfig::default() });
    assert_eq!(wishes_of_append(), ["flush Later"], "the directory is new");
    partition.flush_now();
    for _ in 0..3 {
        assert_eq!(wishes_of_append(), Vec::<String>::new());
        assert_eq!(wishes_of_append(), ["flush Later"]);
        partition.flush_now();
    }
    configure(LogConfig { compact_enabled: true, max_compaction_lag_ms: 1, ..LogConfig::default() });
    partition.cleaner().log_to_clean(NOW + 2).unwrap();
    assert_eq!(owner.take(), ["flush Later"], "closed for its age");
}

#[test]
fn leader_epochs_of_others_are_refused() {
    let (_, _, partition) = led();
    let limits = ReadLimits { max_bytes: 1, at_least_one_batch: true };
    let read = |epoch| partition.read(Offset(0), limits, LeaderEpoch(epoch), NOW);
    assert!(matches!(read(2), Err(PartitionError::FencedEpoch { .. })));
    assert!(matches!(read(4), Err(PartitionError::UnknownEpoch { .. })));
    assert!(read(3).is_ok() && read(-1).is_ok());
    change(&partition, |spec| spec.role = Role::Leaderless);
    assert!(matches!(read(3), Err(PartitionError::NotLeader)));
}

#[test]
fn who_waits_learns_that_the_partition_is_gone_or_offline() {
    let failed = |partition: &Arc<Partition>, files: &FaultyFiles| {
        files.fail(fault(Operation::Sync, std::io::ErrorKind::Other));
        partition.flush_now();
    };
    type Ending = Box<dyn Fn(&Arc<Partition>, &FaultyFiles)>;
    let endings: [(&str, Ending); 4] = [
        ("NotLeader", Box::new(|partition, _| drop(partition.retire()))),
        ("NotLeader", Box::new(|partition, _| change(partition, |spec| spec.role = Role::Leaderless))),
        ("Failed", Box::new(|partition, _| partition.take_offline("why"))),
        ("Failed", Box::new(failed)),
    ];
    for (expected, end) in endings {
        let (files, _, partition) = led();
        let appended = append(&partition, Acks::All).unwrap();
        let wakes = Arc::new(WakeCounter::default());
        let waker = Waker::from(wakes.clone());
        let mut context = Context::from_waker(&waker);
        let mut committed = pin!(partition.committed(&appended));
        assert!(committed.as_mut().poll(&mut context).is_pending());
        end(&partition, &files);
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1, "{expected}");
        let Poll::Ready(Err(error)) = committed.as_mut().poll(&mut context) else { panic!("{expected}") };
        assert!(format!("{error:?}").starts_with(expected), "{error:?}");
        let again = append(&partition, Acks::Leader).unwrap_err();
        assert!(format!("{again:?}").starts_with(expected), "{again:?}");
        // Whatever the committer still had to do is over.
        files.heal();
        partition.flush_now();
        assert!(append(&partition, Acks::Leader).is_err());
    }
}

/// As when a replica is moved away and the leader stays.
#[test]
fn who_waits_outlives_a_new_epoch_of_the_same_leader() {
    let (_, _, partition) = led();
    let appended = append(&partition, Acks::All).unwrap();
    let mut context = Context::from_waker(Waker::noop());
    let mut committed = pin!(partition.committed(&appended));
    assert!(committed.as_mut().poll(&mut context).is_pending());
    lead_alone(&partition, LeaderEpoch(4));
    assert!(committed.as_mut().poll(&mut context).is_pending());
    partition.flush_now();
    assert!(matches!(committed.as_mut().poll(&mut context), Poll::Ready(Ok(()))));
    // Another may have led in the epoch between, and had something else there.
    lead_alone(&partition, LeaderEpoch(6));
    let again = partition.is_committed(appended.next_offset, appended.epoch);
    assert!(matches!(again, Err(PartitionError::NotLeader)));
}

fn fault(operation: Operation, error: std::io::ErrorKind) -> faulty::Fault {
    faulty::Fault { operation, path_suffix: LOG.to_owned(), after: 0, error, written_bytes: 9 }
}

#[test]
fn a_failed_write_is_a_fault_of_the_disk_and_a_full_one_is_not() {
    let (files, owner, partition) = led();
    append(&partition, Acks::Leader).unwrap();
    owner.take();
    files.fail(fault(Operation::Write, std::io::ErrorKind::StorageFull));
    assert!(matches!(append(&partition, Acks::Leader), Err(PartitionError::NoSpace)));
    assert_eq!(owner.take(), ["no room"]);
    files.heal();
    assert!(matches!(append(&partition, Acks::Leader), Err(PartitionError::NoSpace)), "refused unseen");
    assert_eq!(owner.take(), Vec::<String>::new());
    partition.flush_now();
    assert!(read(&partition, 0).unwrap() > 0, "reads go on");
    files.set_available_bytes(1 << 30);
    assert!(owner.directory.has_room_again(1).unwrap());
    assert_eq!(append(&partition, Acks::Leader).unwrap().base_offset, Offset(5), "nothing of the torn write");
    owner.take();
    files.fail(fault(Operation::Write, std::io::ErrorKind::Other));
    assert!(matches!(append(&partition, Acks::Leader), Err(PartitionError::Failed(_))));
    assert_eq!(owner.take(), ["failed Write"]);
    files.heal();
    assert!(matches!(append(&partition, Acks::Leader), Err(PartitionError::Failed(_))), "never retried");
    assert!(matches!(read(&partition, 0), Err(PartitionError::Failed(_))));
}

#[test]
fn a_sync_that_fails_for_want_of_space_is_a_fault_of_the_disk_too() {
    let (files, owner, partition) = led();
    append(&partition, Acks::Leader).unwrap();
    owner.take();
    files.fail(fault(Operation::Sync, std::io::ErrorKind::StorageFull));
    partition.flush_now();
    assert_eq!(owner.take(), ["failed Write"]);
}

#[test]
fn without_file_descriptors_nothing_fails_for_good() {
    let (files, owner, partition) = led();
    files.set_open_max(0);
    assert!(
        matches!(append(&partition, Acks::Leader), Err(PartitionError::Storage(_))),
        "it cannot be opened"
    );
    files.set_open_max(usize::MAX);
    append(&partition, Acks::Leader).unwrap();
    owner.take();
    files.set_open_max(0);
    let no_descriptor = std::io::Error::from_raw_os_error(24);
    *owner.unnamed.lock().unwrap() = Some(LogError::io("cannot name it", no_descriptor));
    partition.flush_now();
    assert_eq!((owner.take(), read(&partition, 0).unwrap()), (Vec::new(), 0), "it is put off");
    files.set_open_max(usize::MAX);
    partition.flush_now();
    assert!(read(&partition, 0).unwrap() > 0);
}

#[test]
fn who_waits_for_a_sync_learns_that_the_directory_cannot_be_named() {
    let (_, owner, partition) = led();
    append(&partition, Acks::All).unwrap();
    owner.take();
    *owner.unnamed.lock().unwrap() = Some(LogError::io("cannot name it", std::io::Error::other("why")));
    partition.flush_now();
    assert_eq!(owner.take(), ["failed Open"]);
    assert!(partition.failure().unwrap().contains("why"));
}

#[test]
fn nothing_is_written_in_a_directory_that_another_log_has_made_suspect() {
    let (files, owner, partition) = led();
    append(&partition, Acks::Leader).unwrap();
    owner.directory.fence("another log failed");
    assert!(matches!(append(&partition, Acks::Leader), Err(PartitionError::Failed(_))));
    let before = files.operation_count();
    partition.flush_now();
    assert_eq!(files.operation_count(), before);
    assert!(partition.failure().unwrap().contains("another log failed"));
}

#[test]
fn a_partition_retires_after_the_sync_that_is_under_way() {
    let (_, owner, partition) = led();
    append(&partition, Acks::Leader).unwrap();
    owner.take();
    let ((begun, has_begun), (go, go_on)) = (channel(), channel());
    *owner.gates.lock().unwrap() = Some((begun, go_on));
    std::thread::scope(|scope| {
        scope.spawn(|| partition.flush_now());
        has_begun.recv().unwrap();
        let (retired, is_retired) = channel();
        let (partition, owner) = (&partition, &owner);
        scope.spawn(move || {
            drop(partition.retire());
            owner.note("retired".to_owned());
            // Nobody listens any more when it waited, as it should.
            retired.send(()).ok();
        });
        // One that does not wait comes through here, and is seen by the order.
        is_retired.recv_timeout(Duration::from_millis(50)).ok();
        go.send(()).unwrap();
    });
    assert_eq!(owner.take(), ["flushed", "retired"]);
}

#[test]
fn a_read_at_the_end_lacks_only_what_was_acknowledged_before_its_sync() {
    let (_, _owner, partition) = led();
    let lacks = |max_bytes| {
        let limits = ottla_partition::read::ReadLimits { max_bytes, at_least_one_batch: true };
        partition.read(Offset(0), limits, LeaderEpoch::NONE, NOW).unwrap().lacks_acknowledged
    };
    append(&partition, Acks::All).unwrap();
    assert!(!lacks(1 << 20), "its producer still waits");
    append(&partition, Acks::Leader).unwrap();
    assert!(lacks(1 << 20));
    partition.flush_now();
    assert!(!lacks(1 << 20));
    append(&partition, Acks::Leader).unwrap();
    assert!(lacks(1 << 20) && !lacks(1), "who is behind has enough to read");
}

#[test]
fn settling_waits_for_a_sync_that_is_under_way() {
    let (_, owner, partition) = led();
    append(&partition, Acks::Leader).unwrap();
    let ((begun, has_begun), (go, go_on)) = (channel(), channel());
    *owner.gates.lock().unwrap() = Some((begun, go_on));
    let mut context = Context::from_waker(Waker::noop());
    std::thread::scope(|scope| {
        scope.spawn(|| partition.flush_now());
        has_begun.recv().unwrap();
        // All that was appended is in the sync that is under way: nothing more is dirty, and nothing is visible yet.
        let mut settled = pin!(partition.commit_log_end().expect("not visible yet"));
        assert!(settled.as_mut().poll(&mut context).is_pending());
        go.send(()).unwrap();
    });
    assert!(partition.commit_log_end().is_none(), "all is visible");
    assert_eq!(partition.delete_records(Offset(5), NOW).unwrap(), Offset(5));
}

#[test]
fn a_log_that_finds_no_room_to_open_opens_when_there_is() {
    let (files, owner, partition) = led();
    append(&partition, Acks::Leader).unwrap();
    partition.flush_now();
    let crashed = files.crash_image(files.operation_count(), faulty::Survival::All, 1);
    drop((owner, partition));
    // An unclean opening writes the indexes anew.
    let (owner, partition) = led_on(&crashed);
    crashed.fail(faulty::Fault {
        path_suffix: "t-0".into(),
        ..fault(Operation::SyncDir, std::io::ErrorKind::StorageFull)
    });
    for _ in 0..2 {
        assert!(matches!(read(&partition, 0), Err(PartitionError::NoSpace)));
        owner.directory.mark_full();
    }
    crashed.heal();
    assert!(
        matches!(read(&partition, 0), Err(PartitionError::NoSpace)),
        "it is not tried while the disk is full"
    );
    assert!(partition.failure().is_none());
    crashed.set_available_bytes(1 << 30);
    assert!(owner.directory.has_room_again(1).unwrap());
    assert!(read(&partition, 0).unwrap() > 0);
    assert_eq!(append(&partition, Acks::Leader).unwrap().base_offset, Offset(5));
}

#[test]
fn the_first_retention_after_a_start_deletes_what_is_old() {
    let (files, owner, partition) = led();
    append(&partition, Acks::Leader).unwrap();
    partition.flush_now();
    drop((owner, partition));
    let (_, partition) = led_on(&files);
    let a_year_later = NOW + 365 * 86_400_000;
    assert_eq!(partition.retention().maintain(a_year_later).unwrap().removed_segments, 1);
}

#[test]
fn a_replica_that_has_room_again_is_looked_at_although_nothing_is_written() {
    let (_, owner, partition) = led();
    let lead = |partition_epoch, full: &[i32]| {
        let leadership = Leadership {
            epoch: EPOCH,
            partition_epoch,
            replicas: vec![BrokerId(1), BrokerId(2)],
            isr: vec![BrokerId(1)],
            min_insync_replicas: 1,
            kept_out: full.iter().copied().map(BrokerId).collect(),
            returning: Vec::new(),
            eligible: Vec::new(),
            yields_from: LeaderEpoch(i32::MAX),
            guards_acks_one: false,
            handover: Default::default(),
        };
        change(&partition, |spec| spec.role = Role::Leader(leadership));
        owner.take()
    };
    assert_eq!(lead(1, &[2]), ["ticks"], "a new leadership");
    assert!(!partition.as_leader().tick(&|_| Some(0), 0));
    assert!(lead(2, &[2]).is_empty());
    assert_eq!(lead(3, &[]), ["ticks"]);
}

#[test]
fn who_is_eligible_could_lead_in_the_place_of_the_only_one_in_sync() {
    let (_, _, partition) = led();
    assert!(partition.is_led_alone());
    let leadership = Leadership {
        epoch: EPOCH,
        partition_epoch: 1,
        replicas: vec![BrokerId(1), BrokerId(2)],
        isr: vec![BrokerId(1)],
        min_insync_replicas: 1,
        eligible: vec![BrokerId(2)],
        yields_from: LeaderEpoch(i32::MAX),
        handover: Default::default(),
        ..Leadership::default()
    };
    change(&partition, |spec| spec.role = Role::Leader(leadership));
    assert!(!partition.is_led_alone());
}

#[test]
fn what_was_acknowledged_from_memory_is_synced_when_the_topic_becomes_durable() {
    let (_, owner, partition) = led();
    let configure = |durability| {
        change(&partition, |spec| spec.settings = settings(LogConfig::default(), durability));
        owner.take()
    };
    assert!(configure(Durability::Replicated).is_empty());
    append(&partition, Acks::All).unwrap();
    // A leader would also request the sync because its leadership is renewed.
    change(&partition, |spec| spec.role = Role::Leaderless);
    owner.take();
    assert_eq!(configure(Durability::Durable), ["flush Later"]);
    assert!(configure(Durability::Durable).is_empty());
}

/// `flush.ms` counts for what came while others were synced.
#[test]
fn what_a_sync_has_begun_with_does_not_wait_for_one() {
    let (_, owner, partition) = led();
    append(&partition, Acks::Leader).unwrap();
    assert_eq!(partition.unsynced_for_ms(NOW + 70), Some(70));
    let committer = Committer::new(owner.directory.journal().clone());
    assert!(committer.request(std::slice::from_ref(&partition)));
    let (mut job, _) = committer.next().unwrap();
    job.begin(&committer);
    assert_eq!(partition.unsynced_for_ms(NOW + 70), None);
    append(&partition, Acks::Leader).unwrap();
    job.sync(&committer);
    committer.end(job).unwrap();
    assert_eq!(partition.unsynced_for_ms(NOW + 70), Some(70));
}

/// Has the log compacted, whose segments two batches fill, and appends so many.
fn compacted(partition: &Arc<Partition>, batches: usize) -> CleaningOptions {
    let log = LogConfig { segment_bytes: 250, compact_enabled: true, ..LogConfig::default() };
    change(partition, |spec| spec.settings = settings(log, Durability::Durable));
    for _ in 0..batches {
        append(partition, Acks::Leader).unwrap();
    }
    partition.flush_now();
    CleaningOptions {
        dedupe_buffer_bytes: 1 << 20,
        load_factor: 0.9,
        io_buffer_bytes: 2_000,
        hash: KeyHash::random(),
        now_ms: NOW,
    }
}

#[test]
fn a_consumer_gets_what_compaction_has_emptied_only_where_it_may_see_no_records_behind() {
    let (_, _, partition) = led();
    let options = compacted(&partition, 6);
    partition.change_log_in_test(Log::roll).unwrap().unwrap();
    partition.flush_now();
    // Records without a key go. The first batch of the epoch and the last of each segment stay.
    partition.cleaner().clean(&options, &mut |_| true).unwrap().unwrap();
    let sizes = || [0, 7, 10, 29].map(|offset| read(&partition, offset).unwrap());
    let emptied = [2, 1, 1, 1].map(|batches| batches * HEADER_BYTES);
    assert_eq!(sizes(), emptied, "nothing follows");
    append(&partition, Acks::Leader).unwrap();
    assert_eq!(sizes(), emptied, "what follows is not on disk");
    partition.flush_now();
    let whole = read(&partition, 30).unwrap();
    assert!(whole > HEADER_BYTES);
    assert_eq!(sizes(), [whole; 4]);
}

#[test]
fn a_cleaning_goes_on_though_records_are_deleted_meanwhile() {
    let (files, owner, partition) = led();
    let options = compacted(&partition, 8);
    let cleaned = partition.cleaner().clean(&options, &mut |_| {
        partition.delete_records(Offset(10), NOW).unwrap();
        // The cleaning has to open again what it goes on with.
        owner.descriptors.close_some();
        true
    });
    assert_eq!(cleaned.unwrap().unwrap().cleaned_to, Offset(30));
    assert!(!files.exists(&PathBuf::from("/data").join(LOG)).unwrap(), "nobody has made it anew");
}
