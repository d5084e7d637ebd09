//! Leader epochs survive whatever happens to their file: recovery reads them from the batches, as far as it reads batches.

use std::io;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_storage::checksums::IN_USE_FILE;
use ottla_storage::descriptors::Descriptors;
use ottla_storage::epochs::LeaderEpochs;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::files::{Files as _, Open};
use ottla_storage::log::{Log, LogConfig, OpenFrom, SyncTicket};
use ottla_storage::mending::{examine, mend};

use crate::crash_run::{batch, dir};

fn open(files: &FaultyFiles, recovery_point: Offset) -> Log {
    let from = OpenFrom { recovery_point, ..OpenFrom::default() };
    Log::open(&Descriptors::new(files.shared(), 8), dir(), LogConfig::default(), from, 0).unwrap().0
}

fn append(log: &mut Log, epoch: i32) {
    let mut one = batch(log.end_offset(), 0, 2, 100, None);
    one.header.partition_leader_epoch = LeaderEpoch(epoch);
    log.append(&one.header, &one.payload, 0).unwrap();
}

fn epochs(log: &Log) -> Vec<(i32, i64)> {
    log.epochs().entries().iter().map(|entry| (entry.epoch.0, entry.start_offset.0)).collect()
}

/// What a killed process leaves, opened with the recovery point that was written down.
fn after_a_kill(files: &FaultyFiles, log: &Log) -> Log {
    let image = files.crash_image(files.operation_count(), Survival::All, 0);
    open(&image, log.recovery_point())
}

#[test]
fn a_full_disk_misses_epochs_and_recovery_finds_them() {
    let files = FaultyFiles::new();
    let mut log = open(&files, Offset(0));
    append(&mut log, 1);
    files.fail(Fault {
        operation: Operation::Write,
        path_suffix: "leader-epoch-checkpoint.tmp".into(),
        after: 0,
        error: io::ErrorKind::StorageFull,
        written_bytes: 0,
    });
    append(&mut log, 3);
    log.roll().unwrap();
    append(&mut log, 3);
    log.sync().unwrap();
    assert_eq!((log.durable_offset(), log.recovery_point()), (Offset(6), Offset(0)));
    assert_eq!(epochs(&after_a_kill(&files, &log)), [(1, 0), (3, 2)]);
    files.heal();
    append(&mut log, 3);
    log.sync().unwrap();
    assert_eq!(log.recovery_point(), Offset(8), "the file says it now");
    assert_eq!(epochs(&after_a_kill(&files, &log)), [(1, 0), (3, 2)]);
}

#[test]
fn what_recovery_found_is_found_again_until_it_is_written() {
    let files = FaultyFiles::new();
    let mut log = open(&files, Offset(0));
    append(&mut log, 1);
    log.roll().unwrap();
    append(&mut log, 1);
    log.sync().unwrap();
    append(&mut log, 3);
    log.roll().unwrap();
    append(&mut log, 3);
    // Killed before the sync: the epochs' file does not know of epoch 3.
    let image = files.crash_image(files.operation_count(), Survival::All, 0);
    let log = open(&image, log.recovery_point());
    assert_eq!(epochs(&log), [(1, 0), (3, 4)]);
    assert_eq!((log.durable_offset(), log.recovery_point()), (Offset(8), Offset(4)));
    // Killed again, before anything was written.
    let mut log = open(&image, log.recovery_point());
    assert_eq!(epochs(&log), [(1, 0), (3, 4)]);
    append(&mut log, 3);
    log.sync().unwrap();
    assert_eq!(log.recovery_point(), Offset(10));
    assert_eq!(epochs(&open(&image, log.recovery_point())), [(1, 0), (3, 4)]);
}

#[test]
fn what_was_deleted_does_not_have_the_whole_log_read_again() {
    let files = FaultyFiles::new();
    let mut log = open(&files, Offset(0));
    for _ in 0..3 {
        append(&mut log, 1);
        log.roll().unwrap();
    }
    log.sync().unwrap();
    assert_eq!(log.retention().advance_start_offset(Offset(2), 0).unwrap().len(), 1);
    log.sync().unwrap();
    assert_eq!((epochs(&log), log.recovery_point()), (vec![(1, 2)], Offset(6)));
    assert_eq!(epochs(&after_a_kill(&files, &log)), [(1, 2)]);
}

#[test]
fn epochs_are_read_from_segments_whose_indexes_are_made_anew() {
    let files = FaultyFiles::new();
    let mut log = open(&files, Offset(0));
    for epoch in [1, 3, 3] {
        append(&mut log, epoch);
        log.roll().unwrap();
    }
    log.close().unwrap();
    let is_lost = |name: &str| name.ends_with("index") || name == "leader-epoch-checkpoint";
    for entry in files.list(&dir()).unwrap().iter().filter(|entry| is_lost(&entry.name)) {
        files.remove_file(&dir().join(&entry.name)).unwrap();
    }
    assert_eq!(epochs(&open(&files, Offset(6))), [(1, 0), (3, 2)]);
}

#[test]
fn a_log_whose_epochs_are_not_on_disk_is_not_closed_in_order() {
    let files = FaultyFiles::new();
    let mut log = open(&files, Offset(0));
    append(&mut log, 1);
    let (operation, path_suffix) = (Operation::Write, "leader-epoch-checkpoint.tmp".to_owned());
    let error = io::ErrorKind::StorageFull;
    files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 0 });
    assert!(log.close().is_err());
    files.heal();
    log.close().unwrap();
    assert_eq!(epochs_on_disk(&files), *log.epochs());
}

/// Another epoch has ended a segment, and its sync begins.
fn begin_sync(log: &mut Log, epoch: i32) -> SyncTicket {
    append(log, epoch);
    log.roll().unwrap();
    log.sync_begin()
}

fn epochs_on_disk(files: &FaultyFiles) -> LeaderEpochs {
    LeaderEpochs::read(files, &dir()).unwrap()
}

#[test]
fn a_sync_that_began_before_a_truncation_does_not_bring_its_epochs_back() {
    let files = FaultyFiles::new();
    let mut log = open(&files, Offset(0));
    append(&mut log, 1);
    log.roll().unwrap();
    append(&mut log, 1);
    let mut ticket = begin_sync(&mut log, 2);
    log.truncate_to(Offset(4), 0).unwrap();
    ticket.sync().unwrap();
    assert_eq!(epochs_on_disk(&files), *log.epochs());
    log.sync_end(ticket).unwrap();
    assert_eq!((epochs(&log), log.recovery_point()), (vec![(1, 0)], Offset(4)));
    assert!(!log.is_dirty(), "the truncation has written them");
}

#[test]
fn epochs_for_which_a_truncation_had_no_room_are_written_with_the_next_sync() {
    let files = FaultyFiles::new();
    let mut log = open(&files, Offset(0));
    for epoch in [1, 2] {
        append(&mut log, epoch);
        log.roll().unwrap();
    }
    log.sync().unwrap();
    let (operation, path_suffix) = (Operation::Write, "leader-epoch-checkpoint.tmp".to_owned());
    let error = io::ErrorKind::StorageFull;
    files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 0 });
    log.truncate_to(Offset(2), 0).unwrap();
    assert_ne!(epochs_on_disk(&files), *log.epochs());
    files.heal();
    append(&mut log, 1);
    log.sync().unwrap();
    assert_eq!(epochs_on_disk(&files), *log.epochs());
}

#[test]
fn a_sync_and_a_truncation_at_the_same_time_do_not_fail_for_their_epochs() {
    let files = FaultyFiles::new();
    let mut log = open(&files, Offset(0));
    append(&mut log, 1);
    for epoch in 2..300 {
        let mut ticket = begin_sync(&mut log, epoch);
        std::thread::scope(|scope| {
            let synced = scope.spawn(|| ticket.sync());
            log.truncate_to(Offset(2), 0).unwrap();
            synced.join().unwrap().unwrap();
        });
        assert_eq!(epochs_on_disk(&files), *log.epochs(), "{epoch}");
        log.sync_end(ticket).unwrap();
    }
}

#[test]
fn a_flipped_leader_epoch_is_found_and_corrected() {
    let files = FaultyFiles::new();
    files.create_dir_all(&dir()).unwrap();
    files.open(&dir().with_file_name(IN_USE_FILE), Open::Create).unwrap();
    let mut log = open(&files, Offset(0));
    [2, 3].into_iter().for_each(|epoch| append(&mut log, epoch));
    log.roll().unwrap();
    log.sync().unwrap();
    [3, 6, 6, 6].into_iter().for_each(|epoch| append(&mut log, epoch));
    log.sync().unwrap();
    let findings = || examine(&files, &dir(), log.recovery_point()).unwrap();
    assert_eq!(findings().first_damage(), None, "the file need not have the epochs of the active segment");
    let whole_bytes = findings().whole_bytes;
    // Only the file shows the first flip, and only the neighbours show the second.
    for (segment, batches_before, offset) in [(0, 0, 0), (4, 2, 8)] {
        let position = batches_before * whole_bytes / 6 + 15;
        files.flip(&dir().join(format!("{segment:020}.log")), position, 1).unwrap();
        assert_eq!(findings().first_damage(), Some(Offset(offset)));
        mend(&files, &dir(), &findings()).unwrap();
        assert_eq!((findings().first_damage(), findings().whole_bytes), (None, whole_bytes));
    }
}
