//! Finds records that are in the journal of a log directory, but not yet in their segments. Numbers are big-endian.
//!
//! ```text
//! frame: salt (8), CRC-32C of the rest (4), version (1), position (8), end of the previous file (8), length (8), body
//! body:  from version 1 on generation (8) and block size (4); entries
//! entry: kind (1), length of the name (1), name of the log's directory, and what its kind adds
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use crc_fast::{CrcAlgorithm, Digest};

use crate::limits::JOURNALED_SEGMENTS_MAX;

const FILE_PREFIX: &str = ".ottla-journal-";
const HEADER_BYTES: u64 = 37;

/// Cancels the log's earlier entries.
const KIND_VOID: u8 = 0;
/// Adds topic id (16), base offset (8), position in the segment (8), length (8) and bytes.
const KIND_BYTES: u8 = 1;
/// The same, for a log whose directory is new.
const KIND_NEW_LOG: u8 = 2;
/// Adds an offset (8), and cancels the log's earlier entries for segments that begin below it.
const KIND_VOID_BELOW: u8 = 3;

/// Why what is shown of a segment may be incomplete.
#[derive(Debug, thiserror::Error)]
pub enum JournalNotice {
    /// The segment is shorter than the journal says, or does not exist.
    #[error(
        "{}: the journal has {bytes} more bytes of records than this file. If the broker is running, wait some \
         seconds after the partition's last write; otherwise start and stop the broker",
        segment.display()
    )]
    HasMore {
        /// The segment.
        segment: PathBuf,
        /// How much it lacks.
        bytes: u64,
    },
    /// The journal cannot be read.
    #[error("{}: cannot tell whether the journal has more records than the segments: {why}", directory.display())]
    Unreadable {
        /// The log directory.
        directory: PathBuf,
        /// The cause.
        why: io::Error,
    },
}

#[derive(Default)]
struct Log {
    /// Base offsets of the segments that were asked for; `None` stands for all.
    wanted: BTreeSet<Option<i64>>,
    /// Where the journal's bytes end in each of them.
    ends: BTreeMap<i64, u64>,
}

/// The logs that were asked for, by the names of their directories.
type Logs = BTreeMap<String, Log>;

/// Compares the segments and partitions' directories among `paths`, which need not exist, with their journals. Call it before
/// showing them, since a running broker may write the missing records in between.
#[must_use]
pub fn journal_notices(paths: &[PathBuf]) -> Vec<JournalNotice> {
    let mut directories: BTreeMap<PathBuf, Logs> = BTreeMap::new();
    for (directory, log, base_offset) in paths.iter().filter_map(|path| locate(path)) {
        directories.entry(directory).or_default().entry(log).or_default().wanted.insert(base_offset);
    }
    let mut notices = Vec::new();
    for (directory, mut logs) in directories {
        if let Err(why) = read_journal(&directory, &mut logs) {
            notices.push(JournalNotice::Unreadable { directory, why });
            continue;
        }
        for (name, log) in logs {
            for (base_offset, end) in log.ends {
                let segment = directory.join(&name).join(format!("{base_offset:020}.log"));
                let size = match fs::metadata(&segment) {
                    Ok(metadata) => metadata.len(),
                    Err(error) if error.kind() == ErrorKind::NotFound => 0,
                    // Showing the file reports it.
                    Err(_) => continue,
                };
                if end > size {
                    notices.push(JournalNotice::HasMore { segment, bytes: end - size });
                }
            }
        }
    }
    notices
}

/// The log directory, the log and the segment that a path names.
fn locate(path: &Path) -> Option<(PathBuf, String, Option<i64>)> {
    let path = std::path::absolute(path).ok()?;
    let (log, base_offset) = match path.file_name()?.to_str()?.strip_suffix(".log") {
        // A shell passes `*.log` on if there is no segment yet.
        Some(stem) => (path.parent()?, stem.parse().ok()),
        None => (path.as_path(), None),
    };
    let name = log.file_name()?.to_str()?;
    let _partition: u32 = name.rsplit_once('-')?.1.parse().ok()?;
    Some((log.parent()?.canonicalize().ok()?, name.to_owned(), base_offset))
}

fn read_journal(directory: &Path, logs: &mut Logs) -> io::Result<()> {
    let mut numbers: BTreeSet<u64> = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // Earlier releases gave the partitions of one topic such names.
        if entry.file_type()?.is_dir() {
            continue;
        }
        let name = entry.file_name();
        numbers.extend(name.to_str().and_then(|name| name.strip_prefix(FILE_PREFIX)?.parse::<u64>().ok()));
    }
    for number in numbers {
        match read_file(&directory.join(format!("{FILE_PREFIX}{number}")), number, logs) {
            // A running broker has retired the file, or its frames have ended.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {}
            read => read?,
        }
    }
    Ok(())
}

fn read_file(path: &Path, number: u64, logs: &mut Logs) -> io::Result<()> {
    let (mut file, mut position) = (BufReader::new(File::open(path)?), 0);
    while let Some((version, length)) = whole_frame(&mut file, position)? {
        let mut body = file.by_ref().take(length);
        let (generation, block_bytes) = match version {
            0 => (number, 1),
            1 => (u64::from_be_bytes(take(&mut body)?), u32::from_be_bytes(take(&mut body)?)),
            _ => return Err(io::Error::other(format!("it has version {version}; use a newer ottla"))),
        };
        // The frame is left from the last use of a recycled file.
        if generation != number {
            break;
        }
        while body.limit() > 0 {
            read_entry(&mut body, logs)?;
        }
        let next = (position + HEADER_BYTES + length).checked_next_multiple_of(block_bytes.into());
        position = next.ok_or_else(|| io::Error::other("a frame has no block size"))?;
    }
    Ok(())
}

/// Version and length of the frame at `position`, if it is whole. Then `file` is at its body.
fn whole_frame(file: &mut BufReader<File>, position: u64) -> io::Result<Option<(u8, u64)>> {
    file.seek(SeekFrom::Start(position))?;
    let (_salt, crc, [version]) = (take::<8>(file)?, u32::from_be_bytes(take(file)?), take(file)?);
    let numbers = [take(file)?, take(file)?, take(file)?];
    let [own_position, _previous_end, length] = numbers.map(u64::from_be_bytes);
    if own_position != position || length == 0 {
        return Ok(None);
    }
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    digest.update(&[version]);
    digest.update(numbers.as_flattened());
    if io::copy(&mut file.by_ref().take(length), &mut digest)? < length || digest.finalize() != u64::from(crc)
    {
        return Ok(None);
    }
    file.seek_relative(-length.cast_signed())?;
    Ok(Some((version, length)))
}

fn read_entry(body: &mut impl Read, logs: &mut Logs) -> io::Result<()> {
    let [kind, name_bytes] = take(body)?;
    let name = &mut [0; 255][..usize::from(name_bytes)];
    body.read_exact(name)?;
    let mut unwanted = Log::default();
    let log = logs.get_mut(&*String::from_utf8_lossy(name)).unwrap_or(&mut unwanted);
    match kind {
        KIND_VOID => log.ends.clear(),
        KIND_VOID_BELOW => log.ends = log.ends.split_off(&i64::from_be_bytes(take(body)?)),
        KIND_BYTES | KIND_NEW_LOG => {
            let (_topic_id, base_offset) = (take::<16>(body)?, i64::from_be_bytes(take(body)?));
            let [position, length] = [take(body)?, take(body)?].map(u64::from_be_bytes);
            let length = io::copy(&mut body.by_ref().take(length), &mut io::sink())?;
            if log.wanted.contains(&None) || log.wanted.contains(&Some(base_offset)) {
                let end = log.ends.entry(base_offset).or_default();
                *end = position.saturating_add(length).max(*end);
            }
            if log.ends.len() > log.wanted.len().max(JOURNALED_SEGMENTS_MAX) {
                log.ends.pop_first();
            }
        }
        _ => return Err(io::Error::other(format!("it has an entry of kind {kind}; use a newer ottla"))),
    }
    Ok(())
}

fn take<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let mut file = Vec::new();
        for (generation, entries) in frames {
            let mut body = entries.clone();
            if version > 0 {
                file.resize(file.len().next_multiple_of(512), 0);
                body = [&generation.to_be_bytes()[..], &512_u32.to_be_bytes(), &body].concat();
            }
            let numbers = [file.len() as u64, 0, body.len() as u64].map(u64::to_be_bytes);
            let checked = [vec![version], numbers.concat(), body].concat();
            file.extend([&[9; 8][..], &crc_fast::crc32_iscsi(&checked).to_be_bytes(), &checked].concat());
        }
        file
    }

    /// The files are numbered from 9 on. The only segment is `FIRST`, with 10 bytes.
    fn notices(files: &[&[u8]], path: &str) -> Vec<JournalNotice> {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("t-0")).unwrap();
        fs::write(directory.path().join(FIRST), [0; 10]).unwrap();
        for (bytes, number) in files.iter().zip(9..) {
            fs::write(directory.path().join(format!("{FILE_PREFIX}{number}")), bytes).unwrap();
        }
        journal_notices(&[directory.path().join(path)])
    }

    #[track_caller]
    fn check(files: &[&[u8]], path: &str, missing_bytes: &[u64]) {
        let found = notices(files, path).into_iter().map(|notice| match notice {
            JournalNotice::HasMore { bytes, .. } => bytes,
            JournalNotice::Unreadable { why, .. } => panic!("{why}"),
        });
        assert_eq!(found.collect::<Vec<_>>(), missing_bytes);
    }

    #[test]
    fn only_short_and_missing_segments_are_reported() {
        for version in [0, 1] {
            let later = [records("new-1", 0, 0, 20_000), records("t-0", 0, 10, 5), records("t-0", 4, 0, 6)];
            let frames = [(9, records("t-0", 0, 0, 10)), (9, later.concat())];
            check(&[&file(version, &frames[..1])], FIRST, &[]);
            let journal = [file(version, &frames), vec![0; 1000]].concat();
            check(&[&journal], FIRST, &[5]);
            check(&[&journal], "t-0", &[5, 6]);
            check(&[&journal], "t-0/00000000000000000000.index", &[]);
            for path in ["new-1", "new-1/*.log", "new-1/00000000000000000000.log"] {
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
        let with =
            |generation| file(1, &[(9, records("t-0", 0, 10, 5)), (generation, records("t-0", 0, 15, 5))]);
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
    fn an_unknown_format_is_reported() {
        for journal in [file(2, &[(9, vec![0])]), file(1, &[(9, entry(4, "t-0", &[]))])] {
            assert!(notices(&[&journal], FIRST)[0].to_string().ends_with("use a newer ottla"));
        }
    }
}
