//! Files of version 0, which are read but not written.

use super::*;
use crate::checkpoint::write_atomically;

const SECOND: &str = "/data/.ottla-journal-1";

/// An entry with the batch of partition 0 at this offset. All batches have the same size.
fn entry(offset: u64) -> Vec<u8> {
    let batch = batch_at(Offset(offset.cast_signed()));
    let (kind, len) = (if offset == 0 { 2 } else { 1 }, batch.len() as u64);
    let numbers = [0, offset * len, len].map(u64::to_be_bytes);
    [&[kind, 3][..], b"t-0", &[7; 16], numbers.as_flattened(), &batch].concat()
}

/// A file with a frame for each body.
fn file(version: u8, previous_end: usize, bodies: &[Vec<u8>]) -> Vec<u8> {
    let mut file = Vec::new();
    for body in bodies {
        let numbers = [file.len(), previous_end, body.len()].map(|number| (number as u64).to_be_bytes());
        let checked = [&[version][..], numbers.as_flattened(), body].concat();
        file.extend(format::salt(Uuid([3; 16])));
        file.extend(crc_fast::crc32_iscsi(&checked).to_be_bytes());
        file.extend(checked);
    }
    file
}

/// A log directory with these files of a journal, and without a partition.
fn disk(journal: &[&[u8]]) -> FaultyFiles {
    let files = FaultyFiles::new();
    drop(open(&files).unwrap());
    for (path, bytes) in [FIRST, SECOND].into_iter().zip(journal) {
        write_atomically(&files, Path::new(path), bytes).unwrap();
    }
    files
}

#[test]
fn files_with_and_without_zeros_behind_their_frames_are_replayed_despite_a_crash() {
    let older = file(0, 0, &[entry(0), [entry(1), entry(2)].concat()]);
    let newer = file(0, older.len(), &[entry(3)]);
    for zeros in [0, 1000] {
        let [older, newer] = [&older, &newer].map(|frames| [frames.clone(), vec![0; zeros]].concat());
        let files = disk(&[&older, &newer]);
        let from = files.operation_count();
        drop(open(&files).unwrap());
        assert!(!exists(&files.list(Path::new("/data")).unwrap()));
        for at in from..=files.operation_count() {
            for survival in [Survival::All, Survival::SyncedOnly, Survival::TornPrefix] {
                let directory = open(&files.crash_image(at, survival, 1)).unwrap();
                assert_eq!(open_log(&directory).end_offset(), Offset(4), "{survival:?} at {at}");
            }
        }
    }
}

#[test]
fn a_void_entry_cancels_the_earlier_entries_of_its_log() {
    let void = [&[0, 3][..], b"t-0"].concat();
    assert_eq!(end_after_power_loss(&disk(&[&file(0, 0, &[entry(0), entry(1), void, entry(0)])])), 1);
}

#[test]
fn only_the_last_frame_may_be_torn() {
    let (first, both) = (file(0, 0, &[entry(0)]), file(0, 0, &[entry(0), entry(1)]));
    for files in [disk(&[&both]), disk(&[&first, &file(0, first.len(), &[entry(1)])])] {
        for position in 8..first.len() as u64 {
            let image = after_power_loss(&files);
            image.flip(Path::new(FIRST), position, 1).unwrap();
            let refusal = open(&image).unwrap_err().to_string();
            assert!(refusal.contains(FIRST) && refusal.contains("damaged"), "{refusal}");
        }
    }
    assert_eq!(end_after_power_loss(&disk(&[&both[..both.len() - 1]])), 1);
}

#[test]
fn an_older_file_that_a_start_without_room_has_kept_is_not_recycled() {
    let older = file(0, 0, &[entry(0)]);
    let body = [&1_u64.to_be_bytes()[..], &4096_u32.to_be_bytes(), &entry(1)].concat();
    let mut newer = file(1, older.len(), &[body]);
    newer.resize(4096, 0);
    let files = disk(&[&older, &newer]);
    files.set_available_bytes(0);
    let directory = open(&files).unwrap();
    assert!(directory.journal().wants_retiring());
    files.set_available_bytes(u64::MAX);
    directory.journal().retire().unwrap();
    let names = files.list(Path::new("/data")).unwrap();
    assert_eq!(Vec::from_iter(names.iter().filter_map(|entry| format::number_of(&entry.name))), [1]);
    assert_eq!(end_after_power_loss(&files), 2);
}
