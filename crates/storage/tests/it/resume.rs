//! Recovery from a resume point reads little, and finds what a scan of the whole log finds.

use std::fmt::Debug;

use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::checkpoint::{read_whole, write_atomically};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::files::faulty::{FaultyFiles, Operation, Survival};
use ottla_storage::files::{Files as _, Open, remove_if_there};
use ottla_storage::log::{Log, LogConfig, LogError, OnDamage, OpenFrom, ResumeThreshold};
use ottla_storage::mending::{examine, mend};
use ottla_storage::producers::EndMarker;

use crate::committed;
use crate::crash_run::{DATA, dir};

const ALWAYS: ResumeThreshold = ResumeThreshold { segment_bytes: 1, growth_bytes: 1 };
const POINTS: [&str; 2] = ["resume-point-0", "resume-point-1"];
const SEGMENT: &str = "00000000000000000000.log";

/// Writes a point, however small the log is, unless the last one is not durable yet.
pub fn write_point(log: &mut Log) {
    if let Some(write) = log.take_resume_point(ALWAYS) {
        write.run().unwrap();
    }
}

/// Returns the log and the bytes that were scanned.
fn try_open(files: &FaultyFiles, from: OpenFrom, on_damage: OnDamage) -> Result<(Log, u64), LogError> {
    let config = LogConfig { index_interval_bytes: 500, ..LogConfig::default() };
    let (log, report) =
        Log::open_with(&Descriptors::new(files.shared(), 16), dir(), config, from, on_damage, 0)?;
    Ok((log, report.scanned_bytes))
}

fn unclean(recovery_point: Offset) -> OpenFrom {
    OpenFrom { recovery_point, ..OpenFrom::default() }
}

fn open(files: &FaultyFiles, recovery_point: Offset) -> (Log, u64) {
    try_open(files, unclean(recovery_point), OnDamage::Refuse).unwrap()
}

/// `1` is a transactional batch of producer 1, `1c` and `1a` are its markers, `i` is an idempotent batch. `e` begins an epoch, `|` a
/// segment, `s` syncs, `p` writes a resume point, `t` cuts three batches, and `x` empties the log.
fn play(log: &mut Log, script: &str) {
    for word in script.split_whitespace() {
        let (end, epoch) =
            (log.end_offset(), log.epochs().latest().map_or(LeaderEpoch(0), |last| last.epoch));
        match word {
            "e" => log.begin_epoch(LeaderEpoch(epoch.0 + 1)),
            "|" => log.roll().unwrap(),
            "s" => _ = log.sync().unwrap(),
            "p" => assert!(log.take_resume_point(ALWAYS).unwrap().run().unwrap()),
            "t" => log.truncate_to(end.plus(-3), 0).unwrap(),
            "x" => log.truncate_all_and_start_at(Offset(0), 0).unwrap(),
            _ => {
                let bytes = batch(word, end);
                let header = BatchHeader::parse(&bytes).unwrap();
                let header = BatchHeader { base_offset: end, partition_leader_epoch: epoch, ..header };
                log.append(&header, &bytes[HEADER_BYTES..], 0).unwrap();
            }
        }
    }
}

fn batch(word: &str, offset: Offset) -> Vec<u8> {
    let id = ProducerId(word.trim_end_matches(['a', 'c']).parse().unwrap_or(9));
    let timestamp = 1000 + offset.0 * 7 % 23;
    if word.ends_with(['a', 'c']) {
        return EndMarker { coordinator_epoch: 0, is_abort: word.ends_with('a') }.to_batch(id, 0, timestamp);
    }
    let builder = Builder::new(Compression::None).producer(id, 0, offset.0.try_into().unwrap());
    let mut builder = if word == "i" { builder } else { builder.transactional() };
    builder.append(timestamp, None, Some(&[7; 600]), &[]).unwrap();
    builder.finish().unwrap()
}

fn played(script: &str) -> (FaultyFiles, Log) {
    let files = FaultyFiles::new();
    files.create_dir_all(DATA.as_ref()).unwrap();
    files.sync_dir("/".as_ref()).unwrap();
    let mut log = open(&files, Offset(0)).0;
    play(&mut log, script);
    (files, log)
}

fn killed(files: &FaultyFiles) -> FaultyFiles {
    files.crash_image(files.operation_count(), Survival::All, 0)
}

fn has_points(files: &FaultyFiles) -> bool {
    POINTS.iter().any(|name| files.exists(&dir().join(name)).unwrap())
}

/// All that recovery has rebuilt. The time index of a closed log ends with the highest timestamp.
fn state(files: &FaultyFiles, mut log: Log, committed: Offset) -> impl PartialEq + Debug + use<> {
    log.recall_uncommitted(committed, 0).unwrap();
    let stable: Vec<_> =
        (committed.0..=log.end_offset().0).map(|at| log.last_stable_offset(Offset(at))).collect();
    committed::check(&mut log);
    log.close().unwrap();
    let indexes = files.paths().into_iter().filter(|path| path.to_str().unwrap().ends_with("index"));
    let indexes: Vec<_> = indexes.map(|path| read_whole(files, &path).unwrap()).collect();
    // Kafka's snapshots give the last batch of an ended transaction the timestamp of its marker.
    let batches: Vec<_> =
        log.producers().batches().map(|batch| (batch.base_offset, batch.base_sequence)).collect();
    (stable, log.epochs().clone(), log.producers().iter().collect::<Vec<_>>(), batches, indexes)
}

/// Recovers with and without the resume points, and returns the bytes that they have saved.
fn compare(files: &FaultyFiles, recovery_point: Offset, what: &str) -> u64 {
    let (with, without) = (killed(files), killed(files));
    for name in POINTS {
        remove_if_there(&without, &dir().join(name)).unwrap();
    }
    // A lost page among unsynced records can look like damage.
    let [(resumed, few), (scanned, all)] =
        [&with, &without].map(|files| try_open(files, unclean(recovery_point), OnDamage::Cut).unwrap());
    assert!(resumed.end_offset() >= recovery_point, "{what}");
    assert_eq!(state(&with, resumed, recovery_point), state(&without, scanned, recovery_point), "{what}");
    all - few
}

#[test]
fn every_crash_image_recovers_as_without_resume_points() {
    let script =
        "i 1 2 p 1a e i s 1 i p 2a s i 2 p 1c s t e 3 i 3a i p s 1 | s i 1a e 2 p s 2c i p s x 2 i 2a p s i";
    let ((files, mut log), mut resumed) = (played(""), 0);
    for word in script.split_whitespace() {
        let (began, before) = (files.operation_count(), log.recovery_point());
        play(&mut log, word);
        for at in began..=files.operation_count() {
            for survival in [Survival::All, Survival::SyncedOnly, Survival::TornPrefix, Survival::AnyPages] {
                let (image, what) =
                    (files.crash_image(at, survival, at as u64), format!("{word} {at} {survival:?}"));
                resumed += usize::from(compare(&image, before.min(log.recovery_point()), &what) > 0);
            }
        }
    }
    assert!(resumed > 100, "{resumed}");
}

#[test]
fn the_reads_of_a_start_do_not_grow_with_a_log_that_is_never_idle() {
    let cost = |rounds| {
        let (mut files, log) = played(&("i 1 1a 2 2c ".repeat(rounds) + "1 p i s 1a i p i"));
        [0, 1].map(|_crash| {
            files = killed(&files);
            let (mut found, scanned_bytes) = open(&files, log.recovery_point());
            found.recall_uncommitted(log.recovery_point(), 0).unwrap();
            assert_eq!(found.producers().encode(), log.producers().encode());
            assert!(files.read_count() < 50, "{} reads", files.read_count());
            assert_eq!(committed::check(&mut found), rounds + 1);
            scanned_bytes
        })
    };
    assert_eq!(cost(2), cost(200));
}

#[test]
fn an_idle_log_gets_one_point_that_outlasts_stops_and_crashes() {
    for clean in [false, true] {
        let (files, mut log) = played("i 1 e 1a i s");
        log.close().unwrap();
        let end = log.end_offset();
        let mut log = try_open(&files, OpenFrom { clean, ..unclean(end) }, OnDamage::Refuse).unwrap().0;
        play(&mut log, "p");
        log.close().unwrap();
        let began = files.operation_count();
        for _ in 0..2 {
            let (mut log, scanned_bytes) = open(&files, end);
            assert_eq!((scanned_bytes, committed::check(&mut log)), (0, 1));
            assert!(log.take_resume_point(ALWAYS).is_none());
        }
        assert_eq!(files.operation_count(), began, "nothing is written or synced");
    }
}

#[test]
fn a_point_takes_no_sync_and_waits_until_the_last_one_is_durable() {
    let (files, mut log) = played("i i");
    assert!(log.take_resume_point(ResumeThreshold::CLOSING).is_none(), "the log is small");
    let began = files.operation_count();
    play(&mut log, "p i");
    assert!(
        !files.history()[began..].iter().any(|done| matches!(done, Operation::Sync | Operation::SyncDir))
    );
    assert!(log.take_resume_point(ALWAYS).is_none());
    assert_eq!(compare(&files, Offset(0), "above the recovery point"), 0);
}

#[test]
fn a_point_is_not_believed_if_it_or_an_index_is_damaged() {
    let (files, log) = played("i 1 1a i i p s");
    assert_eq!(compare(&files, log.end_offset(), "whole"), log.size_bytes());
    for entry in files.list(&dir()).unwrap().iter().filter(|entry| entry.name != SEGMENT) {
        for at in (0..entry.size_bytes).step_by(7) {
            let (flipped, cut, path) = (killed(&files), killed(&files), dir().join(&entry.name));
            flipped.rot(&path, at, 1).unwrap();
            cut.open(&path, Open::ReadWrite).unwrap().set_len(at).unwrap();
            assert_eq!([flipped, cut].map(|image| compare(&image, log.end_offset(), &entry.name)), [0, 0]);
        }
    }
}

#[test]
fn a_point_is_not_believed_beside_a_restored_segment() {
    let restored = |script| {
        let files = played("i i i p s").0;
        let other = read_whole(&played(script).0, &dir().join(SEGMENT)).unwrap().unwrap();
        write_atomically(&files, &dir().join(SEGMENT), &other).unwrap();
        files
    };
    assert_eq!(compare(&restored("i 1 e i"), Offset(3), "another history"), 0);
    let shorter = restored("i i");
    assert!(matches!(try_open(&shorter, unclean(Offset(3)), OnDamage::Refuse), Err(LogError::Damaged(_))));
    open(&shorter, Offset(2));
    assert!(!has_points(&shorter));
}

#[test]
fn no_point_outlasts_its_batches() {
    for script in ["t", "x"] {
        let (files, mut log) = played("i i i p s i");
        let late = log.take_resume_point(ALWAYS).unwrap();
        play(&mut log, script);
        assert!(!late.run().unwrap());
        assert!(!has_points(&files.crash_image(files.operation_count(), Survival::SyncedOnly, 0)));
    }
    let of_dropped_log = played("i").1.take_resume_point(ALWAYS).unwrap();
    assert!(!of_dropped_log.run().unwrap());

    let files = played("i i i p s").0;
    files.rot(&dir().join(SEGMENT), 100, 1).unwrap();
    mend(&files, &dir(), &examine(&files, &dir(), Offset(3)).unwrap()).unwrap();
    assert!(!has_points(&files));
}

#[test]
fn damage_below_a_point_that_recovery_runs_into_is_damage() {
    let (files, log) = played("i i i p s i");
    files.rot(&dir().join(SEGMENT), 16, 1).unwrap();
    files.open(&dir().join(SEGMENT), Open::ReadWrite).unwrap().set_len(log.size_bytes() - 9).unwrap();
    let opened = |on_damage| try_open(&killed(&files), unclean(Offset(3)), on_damage);
    assert!(matches!(opened(OnDamage::Refuse), Err(LogError::Damaged(_))));
    assert_eq!(opened(OnDamage::Cut).unwrap().0.end_offset(), Offset(0));
}
