//! Producers choose the times of their records and their own ids: neither costs the log's owner more than what they write, nor does it
//! cost much more of the disk.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;

use ottla_protocol::ids::Offset;
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::files::real::RealFiles;
use ottla_storage::log::{Log, LogConfig, OpenFrom, first_by_timestamp};

use crate::crash_run::{batch, dir};

fn open(files: &FaultyFiles) -> Log {
    let descriptors = Descriptors::new(files.shared(), 8);
    Log::open(&descriptors, dir(), LogConfig::default(), OpenFrom::default(), 0).unwrap().0
}

/// Others wait for whoever has the log.
#[test]
fn batches_before_a_record_of_some_time_are_passed_over_beside_the_log() {
    const OLD: i64 = 2_000;
    let files = FaultyFiles::new();
    let mut log = open(&files);
    for offset in 0..=OLD {
        let mut one = batch(Offset(offset), 0, 1, 100, None);
        // Not so much later that it would have a segment of its own.
        one.header.max_timestamp = if offset < OLD { 1 } else { 3 };
        log.append(&one.header, &one.payload, 0).unwrap();
    }
    let (before, with_log) = (files.read_count(), Cell::new(0));
    let found = first_by_timestamp(2, |from| {
        let before = files.read_count();
        let range = log.reader().scan_range_by_timestamp(2, from);
        with_log.set(with_log.get() + files.read_count() - before);
        range
    });
    assert_eq!(found.unwrap().unwrap().offset, Offset(OLD));
    let (all, with_log) = (files.read_count() - before, with_log.get());
    assert!(with_log < 10 && all > 50, "{with_log} of {all} reads");
}

/// What is as young lies below the log's start, in the segment that is written to.
#[test]
fn a_search_by_time_does_not_run_after_those_who_write() {
    let files = FaultyFiles::new();
    let log = RefCell::new(open(&files));
    let write = |timestamp| {
        let mut log = log.borrow_mut();
        let mut one = batch(log.end_offset(), 0, 1, 100, None);
        one.header.max_timestamp = timestamp;
        log.append(&one.header, &one.payload, 0).unwrap();
    };
    write(9);
    write(1);
    log.borrow_mut().retention().advance_start_offset(Offset(1), 0).unwrap();
    let asked = Cell::new(0);
    let found = first_by_timestamp(5, |from| {
        asked.set(asked.get() + 1);
        assert!(asked.get() < 10, "it does not end");
        let range = log.borrow().reader().scan_range_by_timestamp(5, from);
        write(1);
        range
    });
    assert_eq!(found.unwrap(), None);
}

#[test]
fn producers_are_noted_where_that_is_less_than_their_batches() {
    let files = FaultyFiles::new();
    let mut log = open(&files);
    let write = |log: &mut Log, producer, sequence| {
        let one = batch(log.end_offset(), 0, 1, 10, Some((producer, sequence)));
        log.append(&one.header, &one.payload, 0).unwrap();
    };
    (0..100).for_each(|producer| write(&mut log, producer, 0));
    log.roll().unwrap();
    let mut noted_after = |sequences: Range<i32>| {
        for sequence in sequences {
            write(&mut log, 7, sequence);
            log.roll().unwrap();
        }
        log.sync().unwrap();
        let names = files.list(&dir()).unwrap().into_iter().map(|entry| entry.name);
        names.filter(|name| name.ends_with(".snapshot")).collect::<Vec<_>>()
    };
    assert_eq!(noted_after(1..10), ["00000000000000000100.snapshot"]);
    assert_eq!(noted_after(10..100).len(), 2, "many small segments are as much as a large one");
    let known = log.producers().clone();
    drop(log);
    assert_eq!(*open(&files).producers(), known, "the batches tell the rest");
}

#[test]
fn a_large_segment_takes_at_most_a_mebibyte_more_than_it_holds() {
    let dir = tempfile::tempdir().unwrap();
    let descriptors = Descriptors::new(RealFiles::shared(), 1);
    let path = dir.path().to_owned();
    let mut log = Log::open(&descriptors, path, LogConfig::default(), OpenFrom::default(), 0).unwrap().0;
    for _ in 0..24 {
        let one = batch(log.end_offset(), 0, 1, 500_000, None);
        log.append(&one.header, &one.payload, 0).unwrap();
        log.sync().unwrap();
        let file = std::fs::metadata(dir.path().join("00000000000000000000.log")).unwrap();
        let more = if file.len() < 8 << 20 { 0 } else { 1 << 20 };
        assert!(file.blocks() * 512 <= file.len() + more + 64 * 1024, "{file:?}");
    }
}
