//! Kafka's small text checkpoints, and the atomic replacement of small files: write a temporary file, fdatasync, rename, sync the
//! directory. After a crash there is the old file or the new one, whole.
//!
//! Format: line 1 the version (0), line 2 the number of entries, then one entry a line, fields separated by blanks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use crate::files::{File, Files, Open};
use crate::names::TopicPartition;

/// File with the offset per partition up to which the log was on disk.
pub const RECOVERY_POINT_FILE: &str = "recovery-point-offset-checkpoint";
/// File with the start offset of each partition whose log starts inside a segment.
pub const LOG_START_OFFSET_FILE: &str = "log-start-offset-checkpoint";
/// File with the offset per partition where compaction continues.
pub const CLEANER_OFFSET_FILE: &str = "cleaner-offset-checkpoint";
/// File with the high watermark per partition.
pub const HIGH_WATERMARK_FILE: &str = "replication-offset-checkpoint";

/// Largest small file that is read whole. 10,000 partitions with the longest names are 3 MB.
pub const SMALL_FILE_BYTES_MAX: u64 = 256 << 20;

const VERSION: &str = "0";

/// Why a checkpoint could not be read.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The file system refused.
    #[error("cannot read {}: {source}", path.display())]
    Io {
        /// The checkpoint.
        path: PathBuf,
        /// What the file system said.
        source: io::Error,
    },
    /// The contents are not what was written.
    #[error("{} is damaged: {why}", path.display())]
    Damaged {
        /// The checkpoint.
        path: PathBuf,
        /// What is wrong, with the line.
        why: String,
    },
}

impl CheckpointError {
    /// Treats a damaged file as the caller's default, and returns only the file system's errors.
    pub(crate) fn or_default<T>(self, default: T) -> io::Result<T> {
        match self {
            Self::Io { source, .. } => Err(source),
            Self::Damaged { .. } => Ok(default),
        }
    }
}

/// Replaces the file `path` by one with `contents`; durable when this returns. The directory must exist. After an error the old
/// file is still there, or the new one if only the directory sync failed.
pub fn write_atomically(files: &dyn Files, path: &Path, contents: &[u8]) -> io::Result<()> {
    replace(files, path, contents, Open::Create)
}

/// Like [`write_atomically`], for a file that only the owner of the process may read.
pub fn write_private(files: &dyn Files, path: &Path, contents: &[u8]) -> io::Result<()> {
    replace(files, path, contents, Open::CreatePrivate)
}

/// Like [`write_atomically`], but without a sync. If the process is killed, there is the old file or the new one, whole. After a
/// power loss the file may be blank, unless it and its directory were synced.
pub fn write_unsynced(files: &dyn Files, path: &Path, contents: &[u8]) -> io::Result<()> {
    let written = write_staged(files, path, contents).and_then(|()| rename_staged(files, path));
    written.inspect_err(|_| discard_staged(files, path))
}

/// The first step of [`write_atomically`], for a caller that syncs many files at once and then calls [`rename_staged`].
pub(crate) fn write_staged(files: &dyn Files, path: &Path, contents: &[u8]) -> io::Result<()> {
    write(files, &temporary_path(path), contents, Open::Create).map(drop)
}

/// Replaces the file `path` by what [`write_staged`] has written for it.
pub(crate) fn rename_staged(files: &dyn Files, path: &Path) -> io::Result<()> {
    files.rename(&temporary_path(path), path)
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    temporary.into()
}

fn replace(files: &dyn Files, path: &Path, contents: &[u8], open: Open) -> io::Result<()> {
    replace_by(files, path, contents, open, || rename_staged(files, path))
}

/// Writes and syncs the temporary file of `path`, has `rename` put it in place, and syncs the directory.
pub(crate) fn replace_by(
    files: &dyn Files,
    path: &Path,
    contents: &[u8],
    open: Open,
    rename: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let written = write(files, &temporary_path(path), contents, open).and_then(|file| file.sync_data());
    written.and_then(|()| rename()).inspect_err(|_| discard_staged(files, path))?;
    files.sync_dir(dir)
}

/// Removes the temporary file of `path`. This is only tidiness: the next attempt would overwrite it.
pub(crate) fn discard_staged(files: &dyn Files, path: &Path) {
    drop(files.remove_file(&temporary_path(path)));
}

fn write(files: &dyn Files, path: &Path, contents: &[u8], open: Open) -> io::Result<Arc<dyn File>> {
    let file = files.open(path, open)?;
    file.write_all_at(&mut [IoSlice::new(contents)], 0)?;
    // Not emptied first: ext4 would write the file to disk as soon as it is closed.
    file.set_len(contents.len() as u64)?;
    Ok(file)
}

/// Reads a small file whole; `None` if it does not exist.
pub fn read_whole(files: &dyn Files, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let file = match files.open(path, Open::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let size_bytes = file.size_bytes()?;
    if size_bytes > SMALL_FILE_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("{size_bytes} bytes")));
    }
    let mut contents = vec![0; usize::try_from(size_bytes).map_err(|_| io::ErrorKind::FileTooLarge)?];
    let mut filled = 0;
    while filled < contents.len() {
        match file.read_at(&mut contents[filled..], filled as u64) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    contents.truncate(filled);
    Ok(Some(contents))
}

/// Writes entries (one line each, without line end) below the two header lines.
pub(crate) fn encode_lines(entries: impl ExactSizeIterator<Item = String>) -> String {
    let mut text = format!("{VERSION}\n{}\n", entries.len());
    for entry in entries {
        text.push_str(&entry);
        text.push('\n');
    }
    text
}

/// Checks the header lines and the count, and passes each entry's fields to `entry`. The error says what is wrong where.
pub(crate) fn decode_lines(
    contents: &[u8],
    mut entry: impl FnMut(&[&str]) -> Result<(), &'static str>,
) -> Result<(), String> {
    let text = std::str::from_utf8(contents).map_err(|_| "not text".to_owned())?;
    let mut lines = text.lines();
    match lines.next() {
        Some(VERSION) => {}
        Some(other) => return Err(format!("line 1: unknown version {other:?}, expected {VERSION}")),
        None => return Err("empty".to_owned()),
    }
    let count: usize = lines
        .next()
        .and_then(|line| line.parse().ok())
        .ok_or_else(|| "line 2: the number of entries is missing".to_owned())?;
    let mut seen = 0;
    for line in lines {
        let mut fields = [""; 4];
        let mut field_count = 0;
        for field in line.split_whitespace() {
            *fields.get_mut(field_count).ok_or_else(|| format!("line {}: too many fields", seen + 3))? =
                field;
            field_count += 1;
        }
        entry(&fields[..field_count]).map_err(|why| format!("line {}: {why}", seen + 3))?;
        seen += 1;
    }
    if seen != count { Err(format!("{seen} entries, expected {count}")) } else { Ok(()) }
}

/// An offset per partition of a log directory: the contents of one of Kafka's `*-offset-checkpoint` files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetCheckpoint {
    /// The offsets, by partition.
    pub offsets: BTreeMap<TopicPartition, Offset>,
}

impl OffsetCheckpoint {
    /// Reads the file at `path`, without verifying its checksum; an absent one is empty.
    pub fn read(files: &dyn Files, path: &Path) -> Result<Self, CheckpointError> {
        match read_whole(files, path) {
            Ok(None) => Ok(Self::default()),
            Ok(Some(contents)) => {
                Self::decode(&contents).map_err(|why| CheckpointError::Damaged { path: path.to_owned(), why })
            }
            Err(source) => Err(CheckpointError::Io { path: path.to_owned(), source }),
        }
    }

    /// Replaces the file at `path`, which must have no checksum, durably.
    pub fn write(&self, files: &dyn Files, path: &Path) -> io::Result<()> {
        write_atomically(files, path, self.encode().as_bytes())
    }

    /// Sets the offsets of these partitions to 0 in the file itself, durably, which takes no new space: `orders 3 1500` becomes
    /// `orders 3 0000`. A power loss meanwhile leaves a valid file, in which they are at most what they were.
    pub(crate) fn zero_in_place(
        files: &dyn Files,
        path: &Path,
        partitions: &BTreeSet<&TopicPartition>,
    ) -> io::Result<()> {
        let Some(contents) = read_whole(files, path)? else { return Ok(()) };
        let file = files.open(path, Open::ReadWrite)?;
        let mut end = 0;
        for line in contents.split_inclusive(|byte| *byte == b'\n') {
            let start = end;
            end += line.len();
            let line = std::str::from_utf8(line).unwrap_or_default().trim_end();
            let [topic, index, offset] = line.split_whitespace().collect::<Vec<_>>()[..] else { continue };
            if index.parse().is_ok_and(|index| partitions.contains(&TopicPartition::new(topic, index))) {
                let (zeros, position) = (vec![b'0'; offset.len()], start + line.len() - offset.len());
                file.write_all_at(&mut [IoSlice::new(&zeros)], position as u64)?;
            }
        }
        file.sync_data()
    }

    /// The offset of one partition.
    #[must_use]
    pub fn get(&self, partition: &TopicPartition) -> Option<Offset> {
        self.offsets.get(partition).copied()
    }

    /// The file's text.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = format!("{VERSION}\n{}\n", self.offsets.len());
        for (TopicPartition { topic, partition }, offset) in &self.offsets {
            writeln!(text, "{topic} {partition} {offset}").expect("writing to a String cannot fail");
        }
        text
    }

    /// Reads the file's text; the error says what is wrong where.
    pub fn decode(contents: &[u8]) -> Result<Self, String> {
        let mut offsets = BTreeMap::new();
        decode_lines(contents, |fields| {
            let &[topic, partition, offset] = fields else { return Err("not topic, partition and offset") };
            let partition: i32 = partition.parse().map_err(|_| "the partition is not a number")?;
            let offset: i64 = offset.parse().map_err(|_| "the offset is not a number")?;
            if partition < 0 || offset < 0 {
                return Err("negative");
            }
            match offsets.insert(TopicPartition::new(topic, partition), Offset(offset)) {
                None => Ok(()),
                Some(_) => Err("the partition is listed twice"),
            }
        })?;
        Ok(Self { offsets })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::faulty::{Fault, FaultyFiles, Operation, Survival};

    const PATH: &str = "/d/some-checkpoint";

    fn disk() -> FaultyFiles {
        let files = FaultyFiles::new();
        files.create_dir_all(Path::new("/d")).unwrap();
        files.sync_dir(Path::new("/")).unwrap();
        files
    }

    #[test]
    fn offsets_round_trip_and_read_kafkas() {
        let kafkas = b"0\n3\n__transaction_state 42 0\ncompacted 0 202\ntrimmed 0 37\n";
        let checkpoint = OffsetCheckpoint::decode(kafkas).expect("Kafka's own");
        assert_eq!(checkpoint.get(&TopicPartition::new("compacted", 0)), Some(Offset(202)));
        assert_eq!(checkpoint.get(&TopicPartition::new("compacted", 1)), None);
        assert_eq!(checkpoint.encode().as_bytes(), kafkas);
        assert_eq!(OffsetCheckpoint::decode(b"0\n0\n"), Ok(OffsetCheckpoint::default()));
    }

    #[test]
    fn damage_is_found_and_said() {
        let cases: [(&[u8], &str); 13] = [
            (b"", "empty"),
            (b"\0\0\0\0", "line 1: unknown version \"\\0\\0\\0\\0\", expected 0"),
            (b"1\n0\n", "line 1: unknown version \"1\", expected 0"),
            (b"0\n", "line 2: the number of entries is missing"),
            (b"0\nmany\n", "line 2: the number of entries is missing"),
            (b"0\n-1\n", "line 2: the number of entries is missing"),
            (b"0\n2\nt 0 1\n", "1 entries, expected 2"),
            (b"0\n1\nt 0 1\nt 1 1\n", "2 entries, expected 1"),
            (b"0\n1\nt 0\n", "line 3: not topic, partition and offset"),
            (b"0\n1\nt 0 1 2 3\n", "line 3: too many fields"),
            (b"0\n1\nt 0 99999999999999999999\n", "line 3: the offset is not a number"),
            (b"0\n1\nt 0 -2\n", "line 3: negative"),
            (b"0\n2\nt 0 1\nt 0 2\n", "line 4: the partition is listed twice"),
        ];
        for (contents, why) in cases {
            assert_eq!(OffsetCheckpoint::decode(contents), Err(why.to_owned()));
        }
        assert_eq!(OffsetCheckpoint::decode(b"0\n1\nt\xff 0 1\n"), Err("not text".to_owned()));
    }

    #[test]
    fn an_absent_file_is_empty_and_a_damaged_one_an_error_with_its_path() {
        let files = disk();
        let path = Path::new(PATH);
        assert_eq!(OffsetCheckpoint::read(&files, path).unwrap(), OffsetCheckpoint::default());
        write_atomically(&files, path, b"0\n1\nt 0 17\n").unwrap();
        files.flip(path, 2, 0x40).unwrap();
        let error = OffsetCheckpoint::read(&files, path).unwrap_err();
        assert_eq!(
            error.to_string(),
            "/d/some-checkpoint is damaged: line 2: the number of entries is missing"
        );
    }

    #[test]
    fn after_a_crash_anywhere_the_file_is_the_old_or_the_new_one() {
        let files = disk();
        let path = Path::new(PATH);
        write_atomically(&files, path, b"old").unwrap();
        let begin = files.operation_count();
        write_atomically(&files, path, b"new and longer").unwrap();
        let end = files.operation_count();
        let mut seen = std::collections::BTreeSet::new();
        for at in begin..=end {
            use Survival::*;
            for survival in [All, SyncedOnly, Prefix, TornPrefix, AnyPages] {
                for seed in 0..8 {
                    let image = files.crash_image(at, survival, seed);
                    let contents = read_whole(&image, path).unwrap().expect("never gone");
                    let is_new = contents == b"new and longer";
                    assert!(is_new || contents == b"old", "{at} {survival:?} {seed}: {contents:?}");
                    assert!(is_new || at < end, "durable once it returned");
                    seen.insert(contents);
                }
            }
        }
        assert_eq!(seen.len(), 2);
    }

    #[test]
    fn a_failed_replacement_leaves_the_old_file_and_no_other() {
        for operation in [Operation::Create, Operation::Write, Operation::Sync, Operation::Rename] {
            let files = disk();
            let path = Path::new(PATH);
            write_atomically(&files, path, b"old").unwrap();
            let error = io::ErrorKind::StorageFull;
            files.fail(Fault { operation, path_suffix: ".tmp".into(), after: 0, error, written_bytes: 2 });
            assert_eq!(write_atomically(&files, path, b"new").unwrap_err().kind(), error, "{operation:?}");
            assert_eq!(read_whole(&files, path).unwrap().unwrap(), b"old");
            assert_eq!(files.list(Path::new("/d")).unwrap().len(), 1, "{operation:?}");
            files.heal();
            write_atomically(&files, path, b"new").unwrap();
            assert_eq!(read_whole(&files, path).unwrap().unwrap(), b"new");
        }
    }
}
