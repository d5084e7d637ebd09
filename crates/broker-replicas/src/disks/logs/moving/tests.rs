//! Moves with a crash or a fault at every operation. Partition 0 is moved; 1 and 2 share the journals of the two directories with it.

use std::collections::HashSet;
use std::io::{ErrorKind, Write as _};

use ottla_broker_node::config::{BrokerConfig, StaticSettings};
use ottla_cluster::config::Durability;
use ottla_cluster::image::{MetadataDelta, MetadataRecord};
use ottla_cluster::replica::Leadership;
use ottla_partition::TopicSettings;
use ottla_partition::append::Acks;
use ottla_partition::commit::Committer;
use ottla_partition::partition::OpenLog as _;
use ottla_protocol::generated::records::{PartitionRecord, TopicRecord};
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::RESERVE_FILE;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::journal::JournalLimits;
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage};
use ottla_storage::producers::SequenceCheck;

use super::*;
use crate::disks::directories::LockedDirectories;
use crate::disks::logs::fixtures;
use crate::disks::observer::LogObserver;

const ME: BrokerId = BrokerId(1);
const TOPIC: Uuid = Uuid([7; 16]);
const DIRECTORIES: [(&str, Uuid); 2] = [("/a", Uuid([5; 16])), ("/b", Uuid([6; 16]))];
const SURVIVALS: [Survival; 4] =
    [Survival::All, Survival::SyncedOnly, Survival::TornPrefix, Survival::AnyPages];

/// What clients and the controller were told of partition 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Told {
    start: i64,
    end: i64,
    place: usize,
}

struct Run {
    files: FaultyFiles,
    logs: Arc<Logs>,
    observer: Arc<LogObserver>,
    partitions: Vec<Arc<Partition>>,
    told: Told,
    /// Each with the number of operations before it.
    history: Vec<(usize, Told)>,
}

fn key(index: i32) -> PartitionKey {
    PartitionKey { topic: "t".into(), topic_id: TOPIC, index }
}

fn log_config() -> LogConfig {
    LogConfig { segment_bytes: 600, index_interval_bytes: 100, ..LogConfig::default() }
}

/// Metadata in which the controller expects partition 0 in this directory.
fn image(place: usize) -> MetadataImage {
    image_with(DIRECTORIES[place].1)
}

fn image_with(known: Uuid) -> MetadataImage {
    let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..TopicRecord::default() };
    let directories = vec![known];
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id: TOPIC,
        replicas: vec![1],
        directories,
        ..Default::default()
    };
    let mut image = MetadataImage::default();
    image.apply(&MetadataRecord::from(topic), &mut MetadataDelta::default()).unwrap();
    image.apply(&MetadataRecord::from(partition), &mut MetadataDelta::default()).unwrap();
    image
}

/// The batch at an offset, as it is stored.
fn batch(offset: i64) -> Vec<u8> {
    let builder = Builder::new(Compression::None).base_offset(Offset(offset)).leader_epoch(LeaderEpoch(0));
    let mut builder = builder.producer(ProducerId(9), 0, i32::try_from(offset).unwrap());
    builder.append(offset, None, Some(&offset.to_be_bytes()), &[]).unwrap();
    builder.finish().unwrap()
}

fn append(partition: &Arc<Partition>) -> bool {
    let Some(batch) = partition.with_open_log(|log| batch(log.end_offset().0)) else { return false };
    let header = BatchHeader::parse(&batch).unwrap();
    partition.append_as_leader(&header, &batch[HEADER_BYTES..], Acks::All, 0).is_ok()
}

/// It would be most of every crash image.
fn without_reserve(files: &FaultyFiles) {
    let (operation, path_suffix) = (Operation::Create, RESERVE_FILE.to_owned());
    files.fail(Fault { operation, path_suffix, after: 0, error: ErrorKind::StorageFull, written_bytes: 0 });
}

impl Run {
    fn new() -> Self {
        let files = FaultyFiles::new();
        without_reserve(&files);
        let logs = fixtures::logs(&files, &DIRECTORIES, &[]);
        let observer = fixtures::observer(logs.clone());
        let limits = JournalLimits { file_bytes: 16 << 10, block_bytes: 512, ..JournalLimits::default() };
        logs.journals().for_each(|journal| journal.set_limits(limits));
        // The test decides when to sync.
        observer.syncs.stop();
        let (log, durability) = (log_config(), Durability::Durable);
        let settings =
            Arc::new(TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX });
        let partitions = [(0, 0), (1, 0), (2, 1)].map(|(index, place): (i32, usize)| {
            logs.place_as_known(&key(index), DIRECTORIES[place].1).unwrap();
            let partition = Partition::new(key(index), ME, settings.clone(), logs.clone(), observer.clone());
            let alone = Leadership {
                replicas: vec![ME],
                isr: vec![ME],
                min_insync_replicas: 1,
                ..Default::default()
            };
            fixtures::lead(&partition, Leadership { epoch: LeaderEpoch(0), ..alone });
            partition.open_now(0).unwrap();
            partition
        });
        let history = vec![(files.operation_count(), Told::default())];
        Self { files, logs, observer, partitions: partitions.into(), told: Told::default(), history }
    }

    fn tell(&mut self) {
        let committed = self.partitions[0].observe(|_, high_watermark| high_watermark.0);
        self.told.end = committed.unwrap_or(self.told.end);
        self.history.push((self.files.operation_count(), self.told));
    }

    fn flush_together(&self, partitions: &[Arc<Partition>], place: usize) {
        let committer = Committer::new(self.logs.directories[place].directory.journal().clone());
        assert!(committer.request(partitions));
        while let Some((mut job, _)) = committer.next() {
            job.sync(&committer);
            committer.end(job).unwrap();
        }
    }

    /// Appends to partition 0 and its neighbour in this directory, and has them wait for its journal.
    fn write_in(&mut self, place: usize) {
        let both = [0, place + 1].map(|index| self.partitions[index].clone());
        both.iter().for_each(|partition| _ = append(partition));
        self.flush_together(&both, place);
        self.tell();
    }

    fn write(&mut self, count: usize) {
        (0..count).for_each(|_| self.write_in(self.logs.directory_of(&key(0)).unwrap()));
    }

    /// Copies a round, with this many writes after each second step.
    fn copy_to(&mut self, target: usize, writes: usize) -> LogCopy {
        self.logs.request_move(&key(0), target).unwrap();
        let (_, wanted) = self.logs.next_move(&image(self.told.place), ME).unwrap();
        let mut copy = self.partitions[0].with_open_log(|log| log.begin_copy(wanted.future)).unwrap();
        self.partitions[0].with_open_log(|log| copy.plan(log).unwrap());
        while copy.step(400).unwrap().and(copy.step(400).unwrap()).is_some() {
            self.write(writes);
        }
        copy
    }

    fn move_to(&mut self, target: usize, writes: usize) {
        let mut copy = self.copy_to(target, writes);
        (0..writes).for_each(|_| assert!(append(&self.partitions[0])));
        assert!(self.logs.end_move(&self.partitions[0], &mut copy).unwrap());
        self.tell();
        self.write(2);
        // As if it had been waiting for the old journal since before the move.
        self.write_in(1 - target);
        self.logs.delete_departed(&image(self.told.place), ME);
        self.write(1);
        self.told.place = target;
        self.tell();
        self.logs.delete_departed(&image(target), ME);
        self.write(2);
    }
}

/// Starts with these directories, as a broker does.
fn start(files: &FaultyFiles, log_dirs: &str, told: Told) -> Arc<Logs> {
    without_reserve(files);
    let settings = StaticSettings::gather(None, [], &[format!("log.dirs={log_dirs}")]).unwrap();
    let locked = LockedDirectories::lock(&BrokerConfig::from_settings(settings).unwrap(), &files.shared());
    let opened = locked.unwrap().open(1, "c").unwrap();
    let (found, futures): (Vec<_>, _) =
        opened.found.into_iter().map(|it| (it.partitions, it.futures)).unzip();
    let logs = Logs::new(opened.directories, &found, opened.absent, Descriptors::new(files.shared(), 10));
    logs.settle_duplicates(&image(told.place), ME);
    logs.resume_moves(futures, &image(told.place), ME);
    logs
}

fn open(logs: &Logs, on_damage: OnDamage) -> Result<Log, LogError> {
    logs.open_log(&key(0), &log_config(), on_damage, 0).map(|opened| opened.log)
}

fn assert_has(log: &Log, told: Told, case: &str) {
    let (start, end) = (log.start_offset().0, log.end_offset().0);
    assert!(end >= told.end && start >= told.start && start <= DELETED_BELOW, "{case}: {start} to {end}");
    for offset in start..end {
        let slice = log.read(Offset(offset), Offset(end), 1, true).unwrap();
        let mut bytes = vec![0; slice.len_bytes()];
        slice.read_at(&mut bytes, 0).unwrap();
        assert_eq!(bytes, batch(offset), "{case}: offset {offset}");
    }
    if end > 0 {
        let again = log.check_producer(&BatchHeader::parse(&batch(end - 1)).unwrap(), 0).unwrap();
        assert!(matches!(again, SequenceCheck::Duplicate(_)), "{case}: the producer is forgotten");
    }
}

/// Inside the second segment, so that only a checkpoint shows it.
const DELETED_BELOW: i64 = 9;

/// Checks a start with both directories, and one with only that in which the controller lets the replica lead. True if that one refuses.
fn check(crashed: impl Fn() -> FaultyFiles, told: Told, case: &str) -> bool {
    let files = crashed();
    let logs = start(&files, "/a,/b", told);
    assert_has(&open(&logs, OnDamage::Refuse).expect(case), told, case);
    let place = logs.directory_of(&key(0)).unwrap();
    logs.delete_departed(&image(place), ME);
    let there = files.list(Path::new(DIRECTORIES[1 - place].0)).unwrap();
    assert!(there.iter().all(|entry| entry.name != "t-0"), "{case}: two logs");
    assert!(logs.online().all(|directory| directory.strays().partitions == 0), "{case}: a stray");

    let logs = start(&crashed(), DIRECTORIES[told.place].0, told);
    match open(&logs, OnDamage::Refuse) {
        Ok(log) => assert_has(&log, told, case),
        Err(error) => {
            assert!(place != told.place && error.to_string().contains("it was moved"), "{case}: {error}");
            // A follower continues with what is there.
            assert_has(&open(&logs, OnDamage::Cut).unwrap(), Told { end: 0, ..told }, case);
            assert!(open(&logs, OnDamage::Refuse).is_ok(), "{case}");
            return true;
        }
    }
    false
}

fn check_every_crash(run: &Run, from: usize) {
    let (mut seen, mut refused) = (HashSet::new(), 0);
    for at in from..=run.files.operation_count() {
        let (_, told) = *run.history.iter().rfind(|(operations, _)| *operations <= at).unwrap();
        for survival in SURVIVALS {
            let crashed = || run.files.crash_image(at, survival, 1);
            if seen.insert((crashed().content_hash(), told)) {
                refused += usize::from(check(crashed, told, &format!("{survival:?} at {at}, {told:?}")));
            }
        }
    }
    assert!(refused > 0);
    writeln!(io::stdout(), "{} crash images, {refused} of them between a move and its report", seen.len())
        .unwrap();
}

#[test]
fn a_crash_during_a_move_there_and_back_leaves_one_log_with_all_that_was_acknowledged() {
    let mut run = Run::new();
    run.write(16);
    run.partitions[0].delete_records(Offset(DELETED_BELOW), 0).unwrap();
    assert!(run.logs.checkpoint(|| run.partitions.clone()));
    run.told.start = DELETED_BELOW;
    run.write(1);
    let from = run.files.operation_count();
    run.move_to(1, 1);
    run.move_to(0, 1);
    assert!(run.logs.journals().all(|journal| journal.sync_count() > 2));
    check_every_crash(&run, from);
}

#[test]
fn a_crash_during_the_move_of_an_empty_log_loses_none_of_its_first_records() {
    let mut run = Run::new();
    let from = run.files.operation_count();
    run.move_to(1, 0);
    check_every_crash(&run, from);
}

#[test]
fn a_fault_at_the_end_of_a_move_loses_nothing_and_one_of_the_target_stops_nothing() {
    use Operation::{Create, Rename, Sync, SyncDir, Write};
    let mut outcomes = HashSet::new();
    for (operation, error) in [Create, Write, Sync, Rename, SyncDir]
        .into_iter()
        .flat_map(|operation| [(operation, ErrorKind::Other), (operation, ErrorKind::StorageFull)])
    {
        for after in 0..100 {
            let (mut run, case) = (Run::new(), format!("{error:?} for {operation:?} {after}"));
            run.write(9);
            let mut copy = run.copy_to(1, 0);
            assert!(append(&run.partitions[0]));
            run.files.fail(Fault { operation, path_suffix: String::new(), after, error, written_bytes: 0 });
            let outcome = run.logs.end_move(&run.partitions[0], &mut copy);
            run.files.heal();
            assert!(!run.logs.has_moves(), "{case}");
            run.write(2);
            match &outcome {
                Ok(_) | Err(MoveError::Target(_)) => assert_eq!(run.told.end, 12, "{case}"),
                Err(MoveError::Copy(_)) => {
                    assert_eq!((run.told.end, run.logs.offline().count()), (12, 0), "{case}")
                }
                Err(MoveError::Unavailable | MoveError::Source(_) | MoveError::Undecided(_)) => {}
            }
            for survival in [Survival::All, Survival::SyncedOnly] {
                check(|| run.files.crash_image(run.files.operation_count(), survival, 0), run.told, &case);
            }
            let Err(error) = outcome else { break };
            outcomes.insert(std::mem::discriminant(&error));
        }
    }
    assert_eq!(outcomes.len(), 4, "source, copy, target and mark have failed");
}

#[test]
fn the_controller_learns_of_a_move_before_the_next_one_and_before_a_failure_of_the_old_directory() {
    let mut run = Run::new();
    let mut copy = run.copy_to(1, 0);
    assert!(run.logs.end_move(&run.partitions[0], &mut copy).unwrap());
    run.logs.request_move(&key(0), 0).unwrap();
    assert!([0, 1].iter().all(|known| run.logs.next_move(&image(*known), ME).is_none()));
    run.logs.directories[0].directory.fence("it is broken");
    // However long this test has taken.
    let later = Instant::now() + Duration::from_hours(1);
    lock(&run.logs.places).departures.values_mut().for_each(|departure| departure.since = later);
    assert!(run.logs.offline_ids().is_empty());
    run.logs.delete_departed(&image(1), ME);
    assert_eq!(run.logs.offline_ids(), [DIRECTORIES[0].1]);
    run.write(1);
    assert_eq!(run.told.end, 1);
}

#[test]
fn a_move_does_not_end_in_a_directory_that_has_failed_since_its_last_round() {
    let mut run = Run::new();
    run.write(3);
    let mut copy = run.copy_to(1, 0);
    run.logs.directories[1].directory.fence("it is broken");
    let outcome = run.logs.end_move(&run.partitions[0], &mut copy);
    assert!(matches!(outcome, Err(MoveError::Target(_))), "{outcome:?}");
    run.write(1);
    assert_eq!((run.logs.directory_of(&key(0)), run.told.end), (Some(0), 4));
}

#[test]
fn the_old_log_stays_while_the_controller_only_knows_that_its_directory_is_full() {
    let mut run = Run::new();
    run.write(3);
    let mut copy = run.copy_to(1, 0);
    assert!(run.logs.end_move(&run.partitions[0], &mut copy).unwrap());
    run.logs.delete_departed(&image_with(FULL_DIRECTORY), ME);
    assert!(run.files.exists(Path::new("/a/t-0")).unwrap());
    run.logs.delete_departed(&image(1), ME);
    assert!(!run.files.exists(Path::new("/a/t-0")).unwrap());
}

fn becomes_true(condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !condition() && Instant::now() < deadline {
        std::thread::yield_now();
    }
    condition()
}

#[test]
fn the_slow_end_of_a_move_holds_up_no_neighbour_and_is_a_hang_only_after_its_grace() {
    let mut run = Run::new();
    run.write(3);
    let (mut copy, began) = (run.copy_to(1, 0), Instant::now());
    assert!(append(&run.partitions[0]));
    let (logs, partitions) = (&run.logs, &run.partitions);
    std::thread::scope(|scope| {
        let _hanging = run.files.hang();
        scope.spawn(|| drop(logs.end_move(&partitions[0], &mut copy)));
        assert!(becomes_true(|| partitions[0].write_under_way().is_some()));
        let together = scope.spawn(|| run.flush_together(&partitions[..2], 0));
        assert!(becomes_true(|| together.is_finished()), "the journal waits for the move");
        together.join().unwrap();

        scope.spawn(|| partitions[0].flush_now());
        assert_eq!(run.observer.fence_hung(Duration::ZERO, began), None);
        lock(&logs.places).move_end.as_mut().unwrap().until = began;
        let why = run.observer.fence_hung(Duration::ZERO, began).unwrap();
        assert!(why.contains("/a or /b"), "{why}");
    });
    assert!(logs.excused().unwrap().1 > began, "time counts from the end of the step");
}

#[test]
fn the_copy_stays_if_its_source_fails() {
    for is_at_end in [false, true] {
        let mut run = Run::new();
        run.write(3);
        let mut copy = run.copy_to(1, 0);
        run.logs.directories[0].directory.fence("it is broken");
        if is_at_end {
            run.logs.end_move(&run.partitions[0], &mut copy).unwrap_err();
        } else {
            assert!(run.logs.give_up_move(&key(0), copy.dir()));
        }
        assert!(!run.logs.has_moves() && run.files.exists(copy.dir()).unwrap());
    }
}

#[test]
fn a_start_without_the_source_sets_the_copy_aside_if_it_has_records() {
    for (records, strays) in [(3, 1), (0, 0)] {
        let mut run = Run::new();
        run.write(records);
        let copy = run.copy_to(1, 0);
        let files = run.files.crash_image(run.files.operation_count(), Survival::All, 0);
        let logs = start(&files, "/b", run.told);
        assert_eq!(logs.directories[0].directory.strays().partitions, strays);
        assert!(!logs.has_moves() && !files.exists(copy.dir()).unwrap());
    }
}
