//! Damage of every kind is taken out of a log, and nothing else: every batch that is whole stays, at its offset, also when the power
//! fails meanwhile.

use std::path::PathBuf;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;
use ottla_storage::checkpoint;
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_storage::files::{File, Files, Open};
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage, OpenFrom};
use ottla_storage::mending::{examine, mend};

use crate::crash_run::{Batch, DATA, batch, dir, now_ms};

const BATCHES: i64 = 40;
const RECORDS: i64 = 3;
const END: Offset = Offset(BATCHES * RECORDS);

fn config() -> LogConfig {
    LogConfig { segment_bytes: 4_000, index_interval_bytes: 600, ..LogConfig::default() }
}

fn open(files: &FaultyFiles, clean: bool) -> Result<Log, LogError> {
    open_as(files, clean, OnDamage::Refuse)
}

fn open_as(files: &FaultyFiles, clean: bool, on_damage: OnDamage) -> Result<Log, LogError> {
    let from = OpenFrom { recovery_point: END, clean, ..OpenFrom::default() };
    let descriptors = Descriptors::new(files.shared(), 4);
    Log::open_with(&descriptors, dir(), config(), from, on_damage, now_ms()).map(|(log, _)| log)
}

/// A log of several segments, closed in order, and what is in it.
fn filled() -> (FaultyFiles, Vec<Batch>) {
    let files = FaultyFiles::new();
    files.create_dir_all(DATA.as_ref()).unwrap();
    let descriptors = Descriptors::new(files.shared(), 4);
    let mut log = Log::open(&descriptors, dir(), config(), OpenFrom::default(), now_ms()).unwrap().0;
    let batches: Vec<Batch> = (0..BATCHES)
        .map(|n| batch(Offset(n * RECORDS), 0, RECORDS as u32, 330, Some((7, (n * RECORDS) as i32))))
        .collect();
    for batch in &batches {
        log.append(&batch.header, &batch.payload, now_ms()).unwrap();
    }
    log.close().unwrap();
    assert!(log.segment_count() >= 4);
    (files, batches)
}

fn segments(files: &FaultyFiles) -> Vec<PathBuf> {
    let names = files.list(&dir()).unwrap().into_iter().map(|entry| entry.name);
    names.filter(|name| name.ends_with(".log")).map(|name| dir().join(name)).collect()
}

/// The first offsets of all batches that a consumer gets from the start to the end.
fn consumed(log: &Log) -> Vec<i64> {
    let (mut found, mut from) = (Vec::new(), log.start_offset());
    loop {
        let slice = log.read(from, log.end_offset(), 1, true).unwrap();
        if slice.len_bytes() == 0 {
            return found;
        }
        let mut bytes = vec![0; slice.len_bytes()];
        assert_eq!(slice.read_at(&mut bytes, 0).unwrap(), bytes.len());
        let header = BatchHeader::parse(&bytes).unwrap();
        found.push(header.base_offset.0);
        from = header.next_offset();
    }
}

/// What is mended opens as the only replica, after an orderly stop or a crash, has all but `lost`, and can be written to.
fn check(files: &FaultyFiles, clean: bool, lost: &[i64], what: &str) {
    let only_replica = OnDamage::OnlyReplica { uploaded_end: Offset(0) };
    let mut log = open_as(files, clean, only_replica).unwrap_or_else(|error| panic!("{what}: {error}"));
    assert_eq!(log.end_offset(), END, "{what}");
    let next = batch(END, 0, 1, 20, Some((7, END.0 as i32)));
    assert!(log.producers().check(&next.header).is_ok(), "{what}: its producer goes on");
    log.append(&next.header, &next.payload, now_ms()).unwrap();
    let expected: Vec<i64> =
        (0..BATCHES).filter(|n| !lost.contains(n)).map(|n| n * RECORDS).chain([END.0]).collect();
    assert_eq!(consumed(&log), expected, "{what}");
    assert_eq!(examine(files, &dir(), END).unwrap().holes, [], "{what}");
}

fn write(file: &dyn File, bytes: &[u8], position: u64) {
    file.write_all_at(&mut [std::io::IoSlice::new(bytes)], position).unwrap();
}

/// Damages the batch with that number in the third segment or, for `None`, that segment as a whole.
type Damage = fn(file: &dyn File, position: u64, size_bytes: u64);

#[test]
fn damage_is_told_and_taken_out() {
    let cases: [(&str, Damage, &str); 6] = [
        ("a record", |file, at, _| write(file, b"?", at + 90), "crc"),
        ("a length", |file, at, _| write(file, &[1, 2], at + 8), "beyond the end"),
        ("an offset too high", |file, at, _| write(file, &[9], at + 7), "instead of"),
        ("an offset too low", |file, at, _| write(file, &[0], at + 7), "instead of"),
        ("zeros", |file, at, size| write(file, &vec![0; size as usize], at), "magic"),
        ("a kind of batch that is not known", |file, at, _| write(file, &[77], at + 16), "magic"),
    ];
    let both = cases.into_iter().flat_map(|case| [(case, true), (case, false)]);
    for ((what, damage, why), clean) in both {
        let (files, batches) = filled();
        let path = &segments(&files)[2];
        let base: i64 = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        let number = base / RECORDS + 2;
        let size = |n: i64| batches[n as usize].bytes().len() as u64;
        let position = (base / RECORDS..number).map(size).sum();
        damage(&*files.open(path, Open::ReadWrite).unwrap(), position, size(number));
        let found = examine(&files, &dir(), END).unwrap();
        let [hole] = &found.holes[..] else { panic!("{what}: {:?}", found.holes) };
        assert_eq!(
            (hole.from, hole.until),
            (Offset(number * RECORDS), Offset((number + 1) * RECORDS)),
            "{what}"
        );
        assert_eq!(hole.bytes, position..position + size(number), "{what}");
        assert!(hole.why.contains(why), "{what}: {hole}");
        let kept = dir().join(format!("{base:020}.damaged-{position}"));
        mend(&files, &dir(), &found).unwrap();
        assert_eq!(files.open(&kept, Open::Read).unwrap().size_bytes().unwrap(), size(number), "{what}");
        check(&files, clean, &[number], what);
    }
}

#[test]
fn segments_that_are_lost_are_passed_over() {
    let (files, _) = filled();
    let all = segments(&files);
    let first_of =
        |path: &PathBuf| path.file_stem().unwrap().to_str().unwrap().parse::<i64>().unwrap() / RECORDS;
    let last = all.len() - 1;
    // One in the middle is gone, one is garbage, and the last is empty.
    files.remove_file(&all[1]).unwrap();
    let garbage = files.open(&all[2], Open::ReadWrite).unwrap();
    write(&*garbage, &vec![0xa5; garbage.size_bytes().unwrap() as usize], 0);
    files.open(&all[last], Open::ReadWrite).unwrap().set_len(0).unwrap();
    let lost: Vec<i64> =
        (first_of(&all[1])..first_of(&all[3])).chain(first_of(&all[last])..BATCHES).collect();
    let found = examine(&files, &dir(), END).unwrap();
    assert_eq!(found.holes.len(), 3, "{:?}", found.holes);
    assert!(open(&files, false).is_err());
    mend(&files, &dir(), &found).unwrap();
    check(&files, false, &lost, "lost segments");
}

#[test]
fn a_mended_log_is_cut_where_it_lacks_records_once_there_is_a_leader_to_fetch_from() {
    // In the middle of a segment, all of one, and the first batch of the log.
    for (segment, at, size_bytes) in [(2, 500, 1), (1, 0, 4_000), (0, 90, 1)] {
        for clean in [true, false] {
            let (files, _) = filled();
            let path = &segments(&files)[segment];
            let file = files.open(path, Open::ReadWrite).unwrap();
            write(&*file, &vec![0xa5; size_bytes.min(file.size_bytes().unwrap() as usize)], at);
            let found = examine(&files, &dir(), END).unwrap();
            let first = found.holes[0].from;
            mend(&files, &dir(), &found).unwrap();
            assert_eq!(open(&files, clean).unwrap().end_offset(), END, "a leader's stays");
            let from = OpenFrom { recovery_point: END, clean, ..OpenFrom::default() };
            let follow = |from| {
                let descriptors = Descriptors::new(files.shared(), 4);
                Log::open_with(&descriptors, dir(), config(), from, OnDamage::Cut, now_ms()).unwrap()
            };
            let (log, report) = follow(from);
            assert_eq!(
                (log.end_offset(), log.durable_offset()),
                (first, first),
                "segment {segment}, {clean}"
            );
            assert_eq!(report.damage.map(|damage| damage.from), Some(first));
            drop(log);
            let (log, report) = follow(OpenFrom { recovery_point: first, ..from });
            assert_eq!((log.end_offset(), report.damage), (first, None), "once");
        }
    }
}

#[test]
fn damage_in_front_of_the_place_where_a_log_was_mended_is_cut_too() {
    for clean in [true, false] {
        let (files, _) = filled();
        let path = segments(&files).swap_remove(2);
        let spoil = |byte, at| write(&*files.open(&path, Open::ReadWrite).unwrap(), &[byte], at);
        spoil(0xa5, 500);
        mend(&files, &dir(), &examine(&files, &dir(), END).unwrap()).unwrap();
        // Once it has its indexes again, nobody reads the segment to open the log. Then its first header goes.
        drop(open(&files, clean).unwrap());
        spoil(77, 16);
        let from = OpenFrom { recovery_point: END, clean, ..OpenFrom::default() };
        let descriptors = Descriptors::new(files.shared(), 4);
        let opened = Log::open_with(&descriptors, dir(), config(), from, OnDamage::Cut, now_ms());
        let (log, report) = opened.unwrap();
        let base: i64 = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        assert_eq!((log.end_offset(), report.cut_at), (Offset(base), Some(Offset(base))), "{clean}");
        assert!(report.damage.is_some(), "its owner lowers the recovery point");
    }
}

/// An earlier program noted the offset alone. Who does not understand the note fetches everything again.
#[test]
fn where_a_log_was_mended_is_understood_with_and_without_a_version() {
    let note = dir().join("mended-from");
    for (noted, first) in [("60\n", 60), ("0\n60\n", 60), ("1\n60\n", 0), ("?", 0)] {
        let (files, _) = filled();
        checkpoint::write_atomically(&files, &note, noted.as_bytes()).unwrap();
        let from = OpenFrom { recovery_point: END, ..OpenFrom::default() };
        let descriptors = Descriptors::new(files.shared(), 4);
        let opened = Log::open_with(&descriptors, dir(), config(), from, OnDamage::Cut, now_ms());
        assert_eq!(opened.unwrap().0.end_offset(), Offset(first), "{noted:?}");
    }
    let (files, _) = filled();
    write(&*files.open(&segments(&files)[0], Open::ReadWrite).unwrap(), b"?", 90);
    mend(&files, &dir(), &examine(&files, &dir(), END).unwrap()).unwrap();
    assert_eq!(checkpoint::read_whole(&files, &note).unwrap().unwrap(), b"0\n0\n");
}

#[test]
fn a_log_is_not_cut_where_what_would_be_left_is_damaged() {
    let (files, _) = filled();
    let mut log = open(&files, true).unwrap();
    // The first header of the last segment.
    write(&*files.open(&segments(&files).pop().unwrap(), Open::ReadWrite).unwrap(), &[77], 16);
    for _ in 0..2 {
        let cut = log.truncate_to(END.plus(-1), now_ms());
        assert!(matches!(cut, Err(LogError::Damaged(_))), "{cut:?}");
        assert_eq!((log.end_offset(), log.fenced()), (END, None));
    }
    log.truncate_all_and_start_at(Offset(0), now_ms()).unwrap();
    assert_eq!(log.end_offset(), Offset(0));
}

#[test]
fn a_torn_end_behind_a_hole_is_kept_too() {
    let (files, batches) = filled();
    let last = segments(&files).pop().unwrap();
    let file = files.open(&last, Open::ReadWrite).unwrap();
    write(&*file, b"?", 90);
    let size_bytes = file.size_bytes().unwrap() - 1;
    file.set_len(size_bytes).unwrap();
    let torn = batches.last().unwrap();
    let found = examine(&files, &dir(), torn.header.base_offset).unwrap();
    assert_eq!(found.holes.len(), 1, "{:?}", found.holes);
    mend(&files, &dir(), &found).unwrap();
    let torn_bytes = torn.bytes().len() as u64 - 1;
    let kept = last.with_extension(format!("damaged-{}", size_bytes - torn_bytes));
    assert_eq!(files.open(&kept, Open::Read).unwrap().size_bytes().unwrap(), torn_bytes);
}

#[test]
fn a_torn_end_is_left_to_the_next_start() {
    let (files, batches) = filled();
    let last = segments(&files).pop().unwrap();
    let file = files.open(&last, Open::ReadWrite).unwrap();
    file.set_len(file.size_bytes().unwrap() - 1).unwrap();
    let durable = batches.last().unwrap().header.base_offset;
    assert_eq!(examine(&files, &dir(), durable).unwrap().holes, []);
    assert_eq!(examine(&files, &dir(), END).unwrap().holes.len(), 1, "it was on disk");
}

/// A segment was closed, and the power failed before the filler behind its last batch was cut off on disk.
#[test]
fn filler_before_a_segment_that_was_never_on_disk_is_no_damage() {
    let files = FaultyFiles::new();
    files.create_dir_all(DATA.as_ref()).unwrap();
    files.sync_dir("/".as_ref()).unwrap();
    let descriptors = Descriptors::new(files.shared(), 4);
    let mut log = Log::open(&descriptors, dir(), config(), OpenFrom::default(), now_ms()).unwrap().0;
    for n in 0..2 {
        let one = batch(Offset(n * RECORDS), 0, RECORDS as u32, 330, None);
        log.append(&one.header, &one.payload, now_ms()).unwrap();
    }
    let end = log.sync().unwrap();
    log.roll().unwrap();
    files.sync_dir(&dir()).unwrap();
    let image = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
    let logs = segments(&image);
    assert_eq!(logs.len(), 2, "the next one has begun");
    assert!(image.open(&logs[0], Open::Read).unwrap().size_bytes().unwrap() > log.size_bytes());
    assert_eq!(examine(&image, &dir(), end).unwrap().holes, []);
}

#[test]
fn a_crash_while_a_log_is_mended_loses_nothing_more() {
    let mut images = std::collections::HashSet::new();
    for seed in 0..12u64 {
        let (files, batches) = filled();
        let mut lost = Vec::new();
        // Two places, in one segment or in two, and the end.
        for number in [3 + seed as i64 * 2, 9 + seed as i64] {
            let path = segments(&files).into_iter().rev().find(|path| {
                path.file_stem().unwrap().to_str().unwrap().parse::<i64>().unwrap() <= number * RECORDS
            });
            let path = path.unwrap();
            let base: i64 = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
            let position: u64 =
                (base / RECORDS..number).map(|n| batches[n as usize].bytes().len() as u64).sum();
            let file = files.open(&path, Open::ReadWrite).unwrap();
            write(&*file, b"damage", position + 100 + seed);
            file.sync_data().unwrap();
            lost.push(number);
        }
        let file = files.open(&segments(&files).pop().unwrap(), Open::ReadWrite).unwrap();
        file.set_len(file.size_bytes().unwrap() - 5).unwrap();
        file.sync_data().unwrap();
        for made in [dir(), DATA.into(), "/".into()] {
            files.sync_dir(&made).unwrap();
        }
        lost.push(BATCHES - 1);
        let from = files.operation_count();
        mend(&files, &dir(), &examine(&files, &dir(), END).unwrap()).unwrap();
        let until = files.operation_count();
        check(&files, seed % 2 == 0, &lost, "without a crash");
        for at in from..=until {
            for survival in [Survival::All, Survival::SyncedOnly, Survival::TornPrefix, Survival::AnyPages] {
                let image = files.crash_image(at, survival, seed);
                if images.insert(image.content_hash()) {
                    let what = format!("seed {seed}, operation {at}, {survival:?}");
                    mend(&image, &dir(), &examine(&image, &dir(), END).unwrap()).unwrap();
                    check(&image, false, &lost, &what);
                }
            }
        }
    }
    println!("{} distinct crash images", images.len());
    assert!(images.len() > 100, "{}", images.len());
}
