//! Logs that are closed and recovered with syncs of the file system instead of their own.

use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_storage::descriptors::Descriptors;
use ottla_storage::epochs::LeaderEpochs;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{FaultyFiles, Operation, Survival};
use ottla_storage::log::{Log, LogConfig, OnDamage, OpenFrom};

use crate::crash_run::{DATA, batch, dir, now_ms, read_log};

const SURVIVALS: [Survival; 5] =
    [Survival::All, Survival::SyncedOnly, Survival::Prefix, Survival::TornPrefix, Survival::AnyPages];

fn config() -> LogConfig {
    LogConfig { segment_bytes: 200_000, ..LogConfig::default() }
}

fn open(files: &FaultyFiles, recovery_point: Offset, clean: bool) -> Log {
    let from = OpenFrom { recovery_point, clean, ..OpenFrom::default() };
    let (log, report) =
        Log::open(&Descriptors::new(files.shared(), 8), dir(), config(), from, now_ms()).unwrap();
    assert_eq!(report.warnings, [""; 0], "no crash leaves a wrong checksum");
    log
}

fn new_files() -> FaultyFiles {
    crate::crash_run::new_files(true)
}

/// Appends batches of a new producer in a new epoch.
fn append(log: &mut Log, epoch: i32, count: i32, size: usize) {
    for sequence in 0..count {
        let one = batch(log.end_offset(), epoch, 1, size, Some((epoch.into(), sequence)));
        log.append(&one.header, &one.payload, now_ms()).unwrap();
    }
}

fn state(log: &Log) -> impl PartialEq + use<> {
    let mut batches: Vec<_> = log.producers().batches().map(|header| header.base_offset).collect();
    batches.sort_unstable();
    (read_log(log), log.epochs().clone(), batches)
}

fn image(files: &FaultyFiles, survival: Survival) -> FaultyFiles {
    files.crash_image(files.operation_count(), survival, 0)
}

fn own_syncs(files: &FaultyFiles, from: usize) -> usize {
    files.history()[from..].iter().filter(|done| matches!(done, Operation::Sync | Operation::SyncDir)).count()
}

/// Each life of the log begins with what the close of the previous one has brought to disk.
#[test]
fn a_power_loss_at_any_moment_of_a_close_loses_nothing() {
    let (files, mut point) = (new_files(), Offset(0));
    // Without side files twice, then with them and with filler, then with a closed segment.
    for (epoch, count, size) in
        [(1, 3, 100), (2, 3, 3000), (3, 4, 20_000), (4, 1, 100), (5, 8, 20_000), (6, 1, 100)]
    {
        let mut log = open(&files, point, epoch > 1);
        append(&mut log, epoch, count, size);
        log.sync().unwrap();
        let (expected, began) = (state(&log), files.operation_count());
        point = log.recovery_point();
        log.close_staged().unwrap().publish(&files, Path::new(DATA)).unwrap();
        assert_eq!((own_syncs(&files, began), log.recovery_point()), (0, log.end_offset()));
        assert_eq!(files.list(&dir()).unwrap().len() == 1, epoch <= 2, "a small log is only its segment");
        for at in began..=files.operation_count() {
            for (survival, seed) in SURVIVALS.into_iter().flat_map(|survival| [(survival, 1), (survival, 2)])
            {
                let left = files.crash_image(at, survival, seed);
                LeaderEpochs::read(&left, &dir()).expect("the file is never torn");
                let found = open(&left, point, false);
                assert!(state(&found) == expected, "epoch {epoch}, {survival:?} {seed} at {at}");
            }
        }
        assert_eq!(
            image(&files, Survival::SyncedOnly).content_hash(),
            files.content_hash(),
            "all is on disk"
        );
        let clean = open(&image(&files, Survival::SyncedOnly), point, true);
        assert!(state(&clean) == expected, "epoch {epoch}");
    }
}

#[test]
fn side_files_of_a_small_log_are_kept_up_to_date() {
    let files = new_files();
    let mut log = open(&files, Offset(0), false);
    append(&mut log, 1, 1, 100);
    log.close().unwrap();
    for is_synced in [true, false] {
        let mut log = open(&files, Offset(1), true);
        append(&mut log, 2 + i32::from(!is_synced), 1, 100);
        if is_synced {
            log.sync().unwrap();
        }
        log.close_staged().unwrap().publish(&files, Path::new(DATA)).unwrap();
        assert!(state(&open(&image(&files, Survival::SyncedOnly), log.end_offset(), true)) == state(&log));
    }
}

#[test]
fn what_a_sync_of_the_file_system_has_covered_is_not_synced_again() {
    let files = new_files();
    let mut log = open(&files, Offset(0), false);
    append(&mut log, 1, 3, 3000);
    let files = image(&files, Survival::All);
    files.sync_file_system(Path::new(DATA)).unwrap();
    let (began, descriptors) = (files.operation_count(), Descriptors::new(files.shared(), 8));
    let opened =
        Log::open_synced(&descriptors, dir(), config(), OpenFrom::default(), OnDamage::Refuse, now_ms());
    let mut found = opened.unwrap().0;
    assert_eq!((found.durable_offset(), own_syncs(&files, began), found.wants_sync()), (Offset(3), 0, false));
    // The filler that was cut off must not come back between two segments.
    found.roll().unwrap();
    append(&mut found, 2, 1, 100);
    found.sync().unwrap();
    assert!(state(&open(&image(&files, Survival::SyncedOnly), Offset(0), false)) == state(&found));
}

#[test]
fn a_log_on_another_file_system_has_syncs_of_its_own() {
    let files = new_files();
    files.mount(&dir());
    let mut log = open(&files, Offset(0), false);
    append(&mut log, 1, 4, 20_000);
    let files = image(&files, Survival::All);
    files.sync_file_system(Path::new(DATA)).unwrap();
    let descriptors = Descriptors::new(files.shared(), 8);
    let opened =
        Log::open_synced(&descriptors, dir(), config(), OpenFrom::default(), OnDamage::Refuse, now_ms());
    let mut found = opened.unwrap().0;
    assert_eq!(found.durable_offset(), Offset(4));
    assert_eq!(open(&image(&files, Survival::SyncedOnly), Offset(0), false).end_offset(), Offset(4));

    append(&mut found, 2, 1, 100);
    found.sync().unwrap();
    found.close_staged().unwrap().publish(&files, Path::new(DATA)).unwrap();
    assert!(state(&open(&image(&files, Survival::SyncedOnly), Offset(5), true)) == state(&found));
    assert_eq!(&LeaderEpochs::read(&image(&files, Survival::SyncedOnly), &dir()).unwrap(), found.epochs());
}
