//! The loss of frames that the marker knows to have been synced.

use super::*;
use crate::checkpoint::{read_whole, write_atomically};

const SECOND: &str = "/data/.ottla-journal-1";

/// A journal with three frames, and what its file held after the second.
fn recorded(limits: JournalLimits) -> (FaultyFiles, LogDirectory, Log, Vec<u8>) {
    let files = FaultyFiles::new();
    let directory = open(&files).unwrap();
    let (journal, mut log) = (directory.journal(), open_log(&directory));
    journal.set_limits(limits);
    assert!(write(journal, &mut log) && write(journal, &mut log));
    let older = read_whole(&files, Path::new(FIRST)).unwrap().unwrap();
    assert!(write(journal, &mut log));
    (files, directory, log, older)
}

fn refusal(files: &FaultyFiles, spoil: impl FnOnce(&FaultyFiles) -> io::Result<()>) -> String {
    let image = files.crash_image(files.operation_count(), Survival::All, 0);
    spoil(&image).unwrap();
    let before = image.content_hash();
    let refusal = open(&image).unwrap_err().to_string();
    assert_eq!(image.content_hash(), before, "nothing is changed");
    refusal
}

#[test]
fn a_file_that_lacks_its_last_frames_is_refused() {
    let (files, _directory, _log, older) = recorded(JournalLimits::default());
    let path = Path::new(FIRST);
    let cut = |size_bytes| refusal(&files, |image| image.open(path, Open::ReadWrite)?.set_len(size_bytes));
    for (refusal, from) in [
        (cut(0), 0),
        (cut(8192 + 100), 8192),
        (refusal(&files, |image| write_atomically(image, path, &older)), 8192),
        (refusal(&files, |image| image.flip(path, 8192 + 100, 1)), 8192),
    ] {
        let expected = format!("{FIRST}: it is damaged from byte {from} on, but was synced up to byte 12288");
        assert!(refusal.contains(&expected), "{refusal}");
    }
}

#[test]
fn each_of_two_files_is_missed_until_it_is_retired() {
    let (files, directory, ..) = recorded(JournalLimits { file_bytes: 8192, ..JournalLimits::default() });
    let without = |path: &str| refusal(&files, |image| image.remove_file(Path::new(path)));
    for path in [FIRST, SECOND] {
        assert!(without(path).contains(&format!("{path}: it is missing")));
    }
    directory.journal().retire().unwrap();
    assert!(without(SECOND).contains(&format!("{SECOND}: it is missing")), "only the spare file is left");
    assert_eq!(end_after_power_loss(&files), 3);
}

#[test]
fn a_start_without_room_records_its_frames_only_in_a_marker_that_is_not_empty() {
    for is_empty in [false, true] {
        let (files, directory, ..) = recorded(JournalLimits::default());
        // Its segment is whole, so the start cancels its entries.
        let mut whole = open_partition(&directory, 1);
        assert!(write(directory.journal(), &mut whole));
        whole.write_buffer().unwrap();
        let image = files.crash_image(files.operation_count(), Survival::All, 0);
        if is_empty {
            write_atomically(&image, Path::new("/data/journal-in-use"), b"").unwrap();
        }
        image.set_available_bytes(0);
        let end = open(&image).unwrap().journal().size_bytes();
        assert!(end > directory.journal().size_bytes());
        let claimed = marker::read(&image, Path::new("/data")).unwrap().map(|synced| synced.end);
        assert_eq!(claimed, (!is_empty).then_some(end));
    }
}

#[test]
fn the_marker_costs_no_sync_and_its_damage_loses_nothing() {
    let (files, directory, mut log, _) = recorded(JournalLimits::default());
    let operations = files.operation_count();
    assert!(write(directory.journal(), &mut log));
    assert_eq!(files.history()[operations..], [Operation::Write, Operation::Sync, Operation::Write]);
    for position in 0..29 {
        let image = files.crash_image(files.operation_count(), Survival::All, 0);
        image.flip(Path::new("/data/journal-in-use"), position, 0x40).unwrap();
        assert_eq!(open_log(&open(&image).unwrap()).end_offset(), Offset(4));
    }
}
