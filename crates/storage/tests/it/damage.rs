//! Damage that a start finds beside the end of the log: it is neither overlooked nor more than it has to be.

use std::io::{ErrorKind, IoSlice};

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};
use ottla_storage::checkpoint::{read_whole, write_atomically};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation};
use ottla_storage::files::{Files, Open};
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage, OpenFrom, RecoveryReport};

use crate::crash_run::{batch, dir, now_ms};

const LOG: &str = "00000000000000000000.log";
/// Where in a batch the byte is without which it is none.
const MAGIC_AT: u64 = 16;

/// With an index entry for each batch but the first of a segment.
fn open(files: &FaultyFiles, from: OpenFrom, on_damage: OnDamage) -> Result<(Log, RecoveryReport), LogError> {
    let config = LogConfig { index_interval_bytes: 0, ..LogConfig::default() };
    Log::open_with(&Descriptors::new(files.shared(), 8), dir(), config, from, on_damage, now_ms())
}

/// A log that was closed in order, of segments with so many batches of two records each. Gives the size of a batch.
fn closed(segments: &[usize]) -> (FaultyFiles, u64) {
    let files = FaultyFiles::new();
    let mut log = open(&files, OpenFrom::default(), OnDamage::Refuse).unwrap().0;
    let mut size_bytes = 0;
    for batches in segments {
        log.roll().unwrap();
        for _ in 0..*batches {
            let one = batch(log.end_offset(), 0, 2, 500, None);
            log.append(&one.header, &one.payload, now_ms()).unwrap();
            size_bytes = one.bytes().len() as u64;
        }
    }
    log.close().unwrap();
    (files, size_bytes)
}

#[test]
fn an_index_entry_that_points_behind_the_end_does_not_shorten_the_log() {
    let (files, batch_bytes) = closed(&[5]);
    let index = files.open(&dir().join("00000000000000000000.index"), Open::ReadWrite).unwrap();
    let last_position = index.size_bytes().unwrap() - 4;
    for position in [5 * batch_bytes as u32, 1 << 30] {
        index.write_all_at(&mut [IoSlice::new(&position.to_be_bytes())], last_position).unwrap();
        let from = OpenFrom { clean: true, ..OpenFrom::default() };
        let (log, report) = open(&files, from, OnDamage::Refuse).unwrap();
        assert_eq!((log.end_offset(), report.scanned_bytes), (Offset(10), 0));
    }
}

#[test]
fn a_log_that_was_closed_in_order_and_lacks_its_end_is_damaged() {
    let (files, batch_bytes) = closed(&[5]);
    files.open(&dir().join(LOG), Open::ReadWrite).unwrap().set_len(4 * batch_bytes).unwrap();
    let from = OpenFrom { clean: true, recovery_point: Offset(10), ..OpenFrom::default() };
    let refused = open(&files, from, OnDamage::Refuse);
    assert!(matches!(refused, Err(LogError::Damaged(_))), "{refused:?}");
}

#[test]
fn a_missing_sector_that_begins_within_a_header_is_the_end_of_the_log() {
    const SECTOR_BYTES: u64 = 512;
    for written_bytes in 1..=MAGIC_AT {
        let files = FaultyFiles::new();
        let mut log = open(&files, OpenFrom::default(), OnDamage::Refuse).unwrap().0;
        let mut sizes = (0..500).map(|size| batch(Offset(0), 0, 1, size, None));
        let first = sizes.find(|it| it.bytes().len() as u64 == SECTOR_BYTES - written_bytes).unwrap();
        for one in [first, batch(Offset(1), 0, 1, 1000, None), batch(Offset(2), 0, 1, 100, None)] {
            log.append(&one.header, &one.payload, now_ms()).unwrap();
        }
        drop(log);
        let file = files.open(&dir().join(LOG), Open::ReadWrite).unwrap();
        file.write_all_at(&mut [IoSlice::new(&[0; SECTOR_BYTES as usize])], SECTOR_BYTES).unwrap();
        let synced = OpenFrom { recovery_point: Offset(3), ..OpenFrom::default() };
        assert!(matches!(open(&files, synced, OnDamage::Refuse), Err(LogError::Damaged(_))));
        let opened = open(&files, OpenFrom::default(), OnDamage::Refuse).map(|(log, _)| log.end_offset());
        assert!(matches!(opened, Ok(Offset(1))), "{written_bytes} bytes of the header: {opened:?}");
    }
}

/// What was on disk long ago is not read when a log is opened, unless something beside it is missing.
#[test]
fn damage_in_an_old_segment_is_cut_where_that_is_asked_for() {
    for missing in [".index", "leader-epoch-checkpoint", ".snapshot"] {
        for clean in [false, true] {
            let (files, batch_bytes) = closed(&[3, 3, 3]);
            files.flip(&dir().join(LOG), batch_bytes + MAGIC_AT, 0x40).unwrap();
            for entry in files.list(&dir()).unwrap().iter().filter(|entry| entry.name.ends_with(missing)) {
                files.remove_file(&dir().join(&entry.name)).unwrap();
            }
            let from = OpenFrom { clean, recovery_point: Offset(18), ..OpenFrom::default() };
            let refused = open(&files, from, OnDamage::Refuse);
            assert!(matches!(refused, Err(LogError::Damaged(_))), "{missing}, {clean}: {refused:?}");
            let (mut log, report) = open(&files, from, OnDamage::Cut).unwrap();
            assert_eq!((log.end_offset(), report.cut_at), (Offset(2), Some(Offset(2))));
            assert!(report.damage.is_some(), "its owner lowers the recovery point");
            let one = batch(Offset(2), 0, 2, 500, None);
            log.append(&one.header, &one.payload, now_ms()).unwrap();
            assert_eq!(log.sync().unwrap(), Offset(4));
        }
    }
}

/// Two segments of three batches, of which the first is not read before somebody asks how old it is.
fn reopened(config: LogConfig, damage: impl FnOnce(&FaultyFiles, u64)) -> Log {
    let (files, batch_bytes) = closed(&[3, 3]);
    let from = OpenFrom { clean: true, recovery_point: Offset(12), ..OpenFrom::default() };
    let mut log = open(&files, from, OnDamage::Refuse).unwrap().0;
    log.set_config(config);
    damage(&files, batch_bytes);
    log
}

#[test]
fn a_damaged_segment_is_as_old_as_its_file() {
    let config = LogConfig { retention_ms: 1000, ..LogConfig::default() };
    let mut log = reopened(config, |files, batch_bytes| {
        files.flip(&dir().join(LOG), 2 * batch_bytes + MAGIC_AT, 0x40).unwrap();
        files.set_modified_ms(&dir().join(LOG), 100).unwrap();
    });
    for (now_ms, start) in [(1100, 0), (1101, 6)] {
        log.retention().apply_retention(now_ms, Offset(12)).unwrap();
        assert_eq!(log.start_offset(), Offset(start), "at {now_ms}");
    }
}

#[test]
fn a_segment_that_cannot_be_read_goes_by_its_size() {
    let config = LogConfig { retention_bytes: 1000, ..LogConfig::default() };
    let mut log = reopened(config, |files, _| {
        let (operation, error) = (Operation::Read, ErrorKind::Other);
        files.fail(Fault { operation, path_suffix: LOG.into(), after: 0, error, written_bytes: 0 });
    });
    log.retention().apply_retention(now_ms(), Offset(12)).unwrap();
    assert_eq!(log.start_offset(), Offset(6));
}

#[test]
fn what_stands_in_front_of_a_damaged_segment_is_not_read_once_more() {
    for missing in [".index", "leader-epoch-checkpoint", ".snapshot"] {
        let (files, batch_bytes) = closed(&[3, 3, 3, 3]);
        files.flip(&dir().join("00000000000000000012.log"), batch_bytes + MAGIC_AT, 0x40).unwrap();
        for entry in files.list(&dir()).unwrap().iter().filter(|entry| entry.name.ends_with(missing)) {
            files.remove_file(&dir().join(&entry.name)).unwrap();
        }
        let from = OpenFrom { recovery_point: Offset(24), ..OpenFrom::default() };
        let (log, report) = open(&files, from, OnDamage::Cut).unwrap();
        // The last segment, which always is, and a batch of the damaged one.
        assert_eq!((log.end_offset(), report.scanned_bytes), (Offset(14), 4 * batch_bytes), "{missing}");
    }
}

#[test]
fn damage_in_a_segment_stops_only_those_who_ask_for_it() {
    let (files, batch_bytes) = closed(&[20]);
    let from = OpenFrom { clean: true, recovery_point: Offset(40), ..OpenFrom::default() };
    let log = open(&files, from, OnDamage::Refuse).unwrap().0;
    for batch in [2, 10] {
        files.flip(&dir().join(LOG), batch * batch_bytes + MAGIC_AT, 0x40).unwrap();
    }
    for batch in [1, 2, 3, 9, 10, 11, 19] {
        let slice = log.read(Offset(2 * batch as i64 + 1), log.end_offset(), 1, true);
        if let Err(LogError::Damaged(damage)) = slice {
            assert_eq!(damage.position, batch * batch_bytes);
            assert!([2, 10].contains(&batch), "batch {batch} is whole");
        } else {
            let mut header = [0; HEADER_BYTES];
            assert_eq!(slice.unwrap().read_at(&mut header, 0).unwrap(), HEADER_BYTES);
            assert_eq!(BatchHeader::parse(&header).unwrap().base_offset, Offset(2 * batch as i64));
        }
    }
}

#[test]
fn a_damaged_segment_that_waits_for_its_place_is_cut_where_that_is_asked_for() {
    let (files, batch_bytes) = closed(&[3, 3]);
    let cleaned = read_whole(&files, &dir().join(LOG)).unwrap().unwrap();
    let path = dir().join(format!("{LOG}.swap"));
    write_atomically(&files, &path, &cleaned).unwrap();
    files.flip(&path, batch_bytes + MAGIC_AT, 0x40).unwrap();
    let refused = open(&files, OpenFrom::default(), OnDamage::Refuse);
    assert!(matches!(refused, Err(LogError::Damaged(_))), "{refused:?}");
    let (log, report) = open(&files, OpenFrom::default(), OnDamage::Cut).unwrap();
    assert_eq!((log.end_offset(), report.damage.is_some()), (Offset(2), true));
}
