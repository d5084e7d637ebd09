//! Records in a journal. The broker's reader must come to the same result on every file.

use std::fs;
use std::path::Path;

use ottla_dump::file::{FileOptions, JournalNotice, Journaled, show};
use ottla_dump::printer::Format;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::{Identity, LogDirectory, RESERVE_FILE};
use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::files::real::RealFiles;
use ottla_storage::files::{Files, Open};
use ottla_storage::journal::{JournalContents, JournalLimits};
use ottla_storage::log::{Acknowledged, JournalWrite, Log, LogConfig, OpenFrom};
use ottla_storage::meta::PartitionMetadata;
use tempfile::TempDir;

use crate::support::printer;

const FILE_PREFIX: &str = ".ottla-journal-";
const MARKER: &str = "journal-in-use";
const KIND_VOID: u8 = 0;
const KIND_BYTES: u8 = 1;
const KIND_NEW_LOG: u8 = 2;
const KIND_VOID_BELOW: u8 = 3;
const FIRST: &str = "t-0/00000000000000000000.log";

fn entry(kind: u8, log: &str, rest: &[u8]) -> Vec<u8> {
    [&[kind, log.len() as u8], log.as_bytes(), rest].concat()
}

fn records(log: &str, base_offset: u64, position: u64, length: u64) -> Vec<u8> {
    let numbers = [1, 1, base_offset, position, length].map(u64::to_be_bytes);
    let kind = if position == 0 { KIND_NEW_LOG } else { KIND_BYTES };
    entry(kind, log, &[numbers.concat(), vec![7; length as usize]].concat())
}

/// A file with a frame for each generation and entries.
fn file(version: u8, frames: &[(u64, Vec<u8>)]) -> Vec<u8> {
    file_after(0, &[9; 8], version, frames)
}

/// Like [`file`], with this salt and behind a file whose frames end at `previous_end`.
fn file_after(previous_end: u64, salt: &[u8], version: u8, frames: &[(u64, Vec<u8>)]) -> Vec<u8> {
    let mut file = Vec::new();
    for (generation, entries) in frames {
        let mut body = entries.clone();
        if version > 0 {
            file.resize(file.len().next_multiple_of(512), 0);
            body = [&generation.to_be_bytes()[..], &512_u32.to_be_bytes(), &body].concat();
        }
        let numbers = [file.len() as u64, previous_end, body.len() as u64].map(u64::to_be_bytes);
        let checked = [vec![version], numbers.concat(), body].concat();
        file.extend([salt, &crc_fast::crc32_iscsi(&checked).to_be_bytes(), &checked].concat());
    }
    file
}

/// The files are numbered from 9 on. The only segment is `FIRST`, with 10 bytes.
fn read(files: &[&[u8]], path: &str) -> (Vec<u64>, Vec<JournalNotice>) {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("t-0")).unwrap();
    fs::write(directory.path().join(FIRST), [0; 10]).unwrap();
    for (bytes, number) in files.iter().zip(9..) {
        fs::write(directory.path().join(format!("{FILE_PREFIX}{number}")), bytes).unwrap();
    }
    assert_readers_agree(directory.path(), "hand-made frames");
    missing_bytes(&directory.path().join(path))
}

/// How many bytes the journal adds to each segment that the path names, if any.
fn missing_bytes(path: &Path) -> (Vec<u64>, Vec<JournalNotice>) {
    let (journaled, files, notices) = Journaled::read(&[path.to_owned()]);
    let size = |file: &Path| file.metadata().map_or(0, |metadata| metadata.len());
    let missing = files.iter().filter_map(|file| journaled.end(file)?.checked_sub(size(file)));
    (missing.filter(|bytes| *bytes > 0).collect(), notices)
}

fn notices(files: &[&[u8]], path: &str) -> Vec<JournalNotice> {
    read(files, path).1
}

#[track_caller]
fn check(files: &[&[u8]], path: &str, missing_bytes: &[u64]) {
    let (found, notices) = read(files, path);
    assert!(notices.iter().all(|notice| matches!(notice, JournalNotice::Unnamed { .. })), "{notices:?}");
    assert_eq!(found, missing_bytes);
}

#[test]
fn only_short_and_missing_segments_are_completed() {
    for version in [0, 1] {
        let later = [records("new-1", 0, 0, 20_000), records("t-0", 0, 10, 5), records("t-0", 4, 0, 6)];
        let frames = [(9, records("t-0", 0, 0, 10)), (9, later.concat())];
        check(&[&file(version, &frames[..1])], FIRST, &[]);
        let journal = [file(version, &frames), vec![0; 1000]].concat();
        check(&[&journal], FIRST, &[5]);
        check(&[&journal], "t-0", &[5, 6]);
        check(&[&journal], "t-0/00000000000000000000.index", &[]);
        for path in ["new-1", "new-1/*.log", "new-*/*.log", "new-1/00000000000000000000.log"] {
            check(&[&journal], path, &[20_000]);
        }
    }
}

#[test]
fn cancelled_entries_do_not_count() {
    let older = file(0, &[(9, records("t-0", 0, 10, 5)), (9, records("t-0", 4, 0, 6))]);
    let newer = |entry| file(1, &[(10, entry)]);
    check(&[&older, &newer(entry(KIND_VOID, "t-0", &[]))], "t-0", &[]);
    check(&[&older, &newer(entry(KIND_VOID, "t-1", &[]))], "t-0", &[5, 6]);
    check(&[&older, &newer(entry(KIND_VOID_BELOW, "t-0", &4_i64.to_be_bytes()))], "t-0", &[6]);
}

#[test]
fn a_stale_or_torn_frame_ends_the_file() {
    let with = |generation| file(1, &[(9, records("t-0", 0, 10, 5)), (generation, records("t-0", 0, 15, 5))]);
    let whole = with(9);
    check(&[&whole], FIRST, &[10]);
    check(&[&with(7)], FIRST, &[5]);
    for at in 512 + 8..whole.len() {
        check(&[&whole[..at]], FIRST, &[5]);
        let mut torn = whole.clone();
        torn[at] ^= 0x80;
        check(&[&torn], FIRST, &[5]);
    }
}

#[test]
fn a_frame_whose_number_does_not_rise_ends_the_file() {
    let frame = |number: u64, position| {
        (9, [&number.to_be_bytes()[..], &[0; 8], &records("t-0", 0, position, 5)].concat())
    };
    check(&[&file(2, &[frame(0, 10), frame(3, 15), frame(4, 20)])], FIRST, &[15]);
    check(&[&file(2, &[frame(0, 10), frame(3, 15), frame(2, 20)])], FIRST, &[10]);
}

#[test]
fn an_unknown_format_is_reported() {
    for journal in [file(3, &[(9, vec![0])]), file(1, &[(9, entry(4, "t-0", &[]))])] {
        assert!(notices(&[&journal], FIRST)[0].to_string().ends_with("use a newer ottla"));
    }
}

#[test]
fn invalid_entries_are_damage() {
    let cut = records("t-0", 0, 10, 5).split_last().unwrap().1.to_vec();
    let names = ["../t-0", "t", "t-01", "..-0"].map(|name| records(name, 0, 0, 1));
    for entry in
        names.into_iter().chain([cut, records("t-0", u64::MAX, 0, 1), records("t-0", 0, u64::MAX, 1)])
    {
        assert!(
            notices(&[&file(1, &[(9, entry)])], FIRST)[0].to_string().ends_with("-9 is damaged at byte 0")
        );
    }
    check(&[&file(1, &[(9, records("@.ottla-journal-0", 0, 0, 3))])], "@.ottla-journal-0", &[3]);
}

/// Returns the number of bytes that `FIRST` lacks, or `None` if both readers reject the journal.
#[track_caller]
fn assert_readers_agree(directory: &Path, case: &str) -> Option<u64> {
    let segment = directory.join(FIRST);
    let size = segment.metadata().map_or(0, |metadata| metadata.len());
    let by_broker = JournalContents::read_in_use(&RealFiles, directory)
        .map(|contents| (size..).take_while(|position| contents.covers(&segment, *position)).count() as u64);
    let (missing, notices) = missing_bytes(&segment);
    let is_readable = !notices.iter().any(|notice| matches!(notice, JournalNotice::Unreadable { .. }));
    let by_dump = is_readable.then(|| missing.iter().sum());
    assert_eq!(by_dump.as_ref(), by_broker.as_ref().ok(), "{case}: {notices:?}, {by_broker:?}");
    by_dump
}

/// A log directory without segments, whose journal the storage crate has written with one batch per frame.
/// In version 2, the frames after the first are in flight together. Also returns the size of all batches.
fn written_by_storage(version: u8, file_bytes: u64, frames: usize) -> (TempDir, u64) {
    let (files, data) = (FaultyFiles::new(), Path::new("/data"));
    let new_directory_id = Uuid(*b"0123456789abcdef");
    let identity = Identity { cluster_id: "c".into(), node_id: BrokerId(1), new_directory_id };
    let (directory, _) = LogDirectory::open(files.shared(), data.into(), &identity).unwrap();
    let journal = directory.journal();
    journal.set_limits(JournalLimits { file_bytes, block_bytes: 512, ..JournalLimits::default() });
    if version == 2 {
        journal.allow_overlapping_frames();
    }
    let descriptors = Descriptors::new(files.shared(), 8);
    let (mut log, _) =
        Log::open(&descriptors, data.join("t-0"), LogConfig::default(), OpenFrom::default(), 0).unwrap();
    log.set_metadata(PartitionMetadata { topic_id: Uuid([7; 16]) });
    log.set_journal(journal.clone());
    let (mut batches_bytes, mut in_flight) = (0, Vec::new());
    for index in 0..frames {
        let mut builder = Builder::new(Compression::None).base_offset(log.end_offset());
        builder.append(0, None, None, &[]).unwrap();
        let batch = builder.finish().unwrap();
        batches_bytes += batch.len() as u64;
        log.append_as(
            Acknowledged::AfterSync,
            &BatchHeader::parse(&batch).unwrap(),
            &batch[HEADER_BYTES..],
            0,
        )
        .unwrap();
        in_flight.push(JournalWrite::begin(journal, vec![log.journal_begin(journal).unwrap()]));
        if index == 0 || index == frames - 1 {
            for ticket in in_flight.drain(..).flat_map(JournalWrite::finish) {
                assert!(ticket.is_durable());
                log.journal_end(ticket).unwrap();
            }
        }
    }
    let copy = tempfile::tempdir().unwrap();
    for entry in files.list(data).unwrap().iter().filter(|entry| !entry.is_dir && entry.name != RESERVE_FILE)
    {
        // Only preallocated zeros follow.
        let mut bytes = vec![0; (entry.size_bytes as usize).min(frames * 512)];
        let file = files.open(&data.join(&entry.name), Open::Read).unwrap();
        assert_eq!(file.read_at(&mut bytes, 0).unwrap(), bytes.len());
        fs::write(copy.path().join(&entry.name), bytes).unwrap();
    }
    (copy, batches_bytes)
}

/// Replaces the journal of [`written_by_storage`] by one of version 0 with the same entries.
fn rewrite_in_version_0(directory: &Path, files: u64, frames: u64, batch_bytes: u64) {
    let path = |number| directory.join(format!("{FILE_PREFIX}{number}"));
    let salt = fs::read(path(0)).unwrap()[..8].to_vec();
    let mut entries = (0..frames).map(|index| (0, records("t-0", 0, index * batch_bytes, batch_bytes)));
    let mut previous_end = 0;
    for number in 0..files {
        let some = Vec::from_iter(entries.by_ref().take((frames / files) as usize));
        let bytes = file_after(previous_end, &salt, 0, &some);
        previous_end = bytes.len() as u64;
        fs::write(path(number), [bytes, vec![0; 512]].concat()).unwrap();
    }
    fs::remove_file(directory.join(MARKER)).unwrap();
}

/// Compares the readers after flipping a bit in each byte of a file, truncating it there, and removing it.
fn outcomes_of_damage(directory: &Path, name: &str) -> Vec<Option<u64>> {
    let path = directory.join(name);
    let intact = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    let mut outcomes = vec![assert_readers_agree(directory, &format!("{name} removed"))];
    let is_padding = |at: usize| intact[at.saturating_sub(32)..=at].starts_with(&[0; 33]);
    for at in (0..intact.len()).filter(|at| !is_padding(*at)) {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        for (how, bytes) in [("flipped", &flipped[..]), ("truncated", &intact[..at])] {
            fs::write(&path, bytes).unwrap();
            outcomes.push(assert_readers_agree(directory, &format!("{name} {how} at {at}")));
            fs::remove_file(&path).unwrap();
        }
    }
    fs::write(&path, intact).unwrap();
    outcomes
}

#[test]
fn readers_agree_on_torn_and_damaged_journals() {
    for version in [0, 1, 2] {
        for (file_bytes, frames, files) in [(4096, 3, 1), (1, 2, 2)] {
            let (directory, all) = written_by_storage(version, file_bytes, frames);
            let directory = directory.path();
            if version == 0 {
                rewrite_in_version_0(directory, files, frames as u64, all / frames as u64);
            }
            assert_eq!(assert_readers_agree(directory, "intact"), Some(all));
            let damage = || {
                Vec::from_iter(
                    (0..files)
                        .flat_map(|number| outcomes_of_damage(directory, &format!("{FILE_PREFIX}{number}"))),
                )
            };
            if version > 0 {
                assert!(outcomes_of_damage(directory, MARKER).iter().all(|outcome| *outcome == Some(all)));
                assert!(
                    damage().iter().flatten().all(|bytes| *bytes == all),
                    "the marker reveals every loss"
                );
                fs::remove_file(directory.join(MARKER)).unwrap();
            }
            let (outcomes, torn) = (damage(), all - all / frames as u64);
            assert!(outcomes.contains(&None) && outcomes.contains(&Some(torn)));
        }
    }
}

#[test]
fn records_of_the_journal_are_shown_with_their_segment() {
    let (directory, all) = written_by_storage(2, 4096, 3);
    let segment = directory.path().join(FIRST);
    let offsets = |path: &Path| {
        let (journaled, files, notices) = Journaled::read(&[path.to_owned()]);
        assert!(notices.is_empty() && files == [segment.clone()], "{notices:?}, {files:?}");
        let (mut printer, output) = printer(Format::Json);
        assert!(show(&segment, &FileOptions { journaled, ..FileOptions::default() }, &mut printer).unwrap());
        Vec::from_iter(output.rows().iter().map(|row| row["offset"].as_i64().unwrap()))
    };
    assert_eq!(offsets(&segment), [0, 1, 2], "without a directory");
    assert_eq!(offsets(&directory.path().join("t-*/*.log")), [0, 1, 2]);
    fs::create_dir(segment.parent().unwrap()).unwrap();
    for stale in [vec![], vec![0; 70], vec![0xD6; 2 * all as usize]] {
        fs::write(&segment, stale).unwrap();
        assert_eq!(offsets(&segment), [0, 1, 2]);
    }
    fs::write(
        segment.with_file_name("partition.metadata"),
        PartitionMetadata { topic_id: Uuid([8; 16]) }.encode(),
    )
    .unwrap();
    let (journaled, _, notices) = Journaled::read(std::slice::from_ref(&segment));
    assert!(journaled.end(&segment).is_none() && notices[0].to_string().contains("another topic"));
}

#[test]
fn records_that_are_left_out_are_reported() {
    let said = |entry| {
        Vec::from_iter(notices(&[&file(1, &[(9, entry)])], FIRST).iter().map(ToString::to_string)).concat()
    };
    assert!(said(records("t-0", 0, 11, 5)).ends_with("missing from byte 10 on"));
    assert!(
        said(records("t-1", 0, 0, 5))
            .starts_with("the records of 1 further partition of t are only in the journal")
    );
    assert_eq!(said(records("other-1", 0, 0, 5)), "");
}
