//! The body of the fuzz target `journal_replay`; the tests of `ottla-storage` replay its corpus through the same function.

use std::io::ErrorKind;
use std::path::Path;

use ottla_storage::checkpoint::write_atomically;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_storage::journal;
use ottla_storage::names::TopicPartition;

const DIR: &str = "/data";

/// A journal is refused as damaged, and nothing is changed; or it is gone, and has made only partitions, durably.
pub fn journal_replay(data: &[u8]) {
    for file in [data, &framed(data)] {
        let (files, dir) = (FaultyFiles::new(), Path::new(DIR));
        files.create_dir_all(dir).expect("a directory");
        files.sync_dir(Path::new("/")).expect("a directory");
        write_atomically(&files, &dir.join(".ottla-journal-0"), file).expect("a file");
        let before = files.content_hash();
        if let Err(error) = journal::replay(&files, dir, &[]) {
            assert_eq!((error.kind(), files.content_hash()), (ErrorKind::InvalidData, before), "{error}");
            continue;
        }
        assert_eq!(files.list(Path::new("/")).expect("a directory").len(), 1);
        for entry in files.list(dir).expect("a directory") {
            assert!(entry.is_dir && TopicPartition::parse_dir_name(&entry.name).is_some(), "{entry:?}");
            let made = files.list(&dir.join(&entry.name)).expect("a directory");
            assert!(made.iter().all(|file| !file.name.contains('-')), "an offset is negative: {made:?}");
        }
        let on_disk = files.crash_image(files.operation_count(), Survival::SyncedOnly, 0);
        assert_eq!(on_disk.content_hash(), files.content_hash());
    }
}

/// A file of one frame with these entries, since a fuzzer cannot guess its checksum: version, position and previous end are 0.
fn framed(entries: &[u8]) -> Vec<u8> {
    let checked = [&[0; 17][..], &(entries.len() as u64).to_be_bytes(), entries].concat();
    [&b"ottla-jl"[..], &crc_fast::crc32_iscsi(&checked).to_be_bytes(), &checked].concat()
}
