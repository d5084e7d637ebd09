//! Reads the journal of a log directory, whose records may not be in their segments yet.
//!
//! `journal/format.rs` and `journal/marker.rs` of the storage crate define the format. That crate requires
//! Linux, so this is a separate reader. `tests/it/journal.rs` checks that both agree on the same files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::path::Path;

use crc_fast::{CrcAlgorithm, Digest};
use ottla_protocol::ids::Uuid;

use super::overlay::Overlay;
use crate::limits::JOURNALED_BYTES_MAX;

const FILE_PREFIX: &str = ".ottla-journal-";
const MARKER_FILE: &str = "journal-in-use";
const HEADER_BYTES: u64 = 37;
/// The version of frames that have a generation and a block size.
const VERSION_RECYCLED: u8 = 1;
/// The version of frames that also have a number and a durable end, and reach the disk in any order.
const VERSION_OVERLAPPING: u8 = 2;
const BLOCK_BYTES_MIN: usize = 512;
/// The rest of a file is searched for intact frames in pieces of this size.
const SEARCH_BYTES: u64 = 1 << 20;
/// Maximum number of attempts to read a journal that keeps changing.
const READS_MAX: usize = 10;

/// Cancels the log's earlier entries.
const KIND_VOID: u8 = 0;
/// Adds topic id (16), base offset (8), position in the segment (8), length (8) and bytes.
const KIND_BYTES: u8 = 1;
/// The same, for a log whose directory is new.
const KIND_NEW_LOG: u8 = 2;
/// Adds an offset (8), and cancels the log's earlier entries for segments that begin below it.
const KIND_VOID_BELOW: u8 = 3;

/// What a journal has of the topics that were asked for.
#[derive(Default)]
pub(super) struct Logs {
    topics: BTreeMap<String, TopicLogs>,
    /// The number of bytes that have been kept.
    bytes: u64,
}

#[derive(Default)]
struct TopicLogs {
    /// Partitions and base offsets that were asked for; `None` stands for all.
    wanted: BTreeSet<(Option<u32>, Option<i64>)>,
    /// Topic id and bytes by partition and base offset. Only the bytes of wanted segments are kept.
    segments: BTreeMap<(u32, i64), (Uuid, Overlay)>,
}

impl Logs {
    pub fn want(&mut self, topic: &str, partition: Option<u32>, base_offset: Option<i64>) {
        self.topics.entry(topic.to_owned()).or_default().wanted.insert((partition, base_offset));
    }

    pub fn topics(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    /// Whether any segment of the partition was asked for.
    pub fn is_wanted(&self, topic: &str, partition: u32) -> bool {
        let has =
            |logs: &TopicLogs, key| logs.wanted.range((key, None)..=(key, Some(i64::MAX))).next().is_some();
        self.topics.get(topic).is_some_and(|logs| has(logs, None) || has(logs, Some(partition)))
    }

    /// The partitions and base offsets of the segments that have entries.
    pub fn segments(&self, topic: &str) -> impl Iterator<Item = (u32, i64)> {
        self.topics.get(topic).into_iter().flat_map(|logs| logs.segments.keys().copied())
    }

    pub fn take(&mut self, topic: &str, partition: u32, base_offset: i64) -> Option<(Uuid, Overlay)> {
        self.topics.get_mut(topic)?.segments.remove(&(partition, base_offset))
    }

    fn clear(&mut self) {
        self.topics.values_mut().for_each(|logs| logs.segments.clear());
        self.bytes = 0;
    }
}

impl TopicLogs {
    fn wants(&self, partition: u32, base_offset: i64) -> bool {
        let has =
            |partition| [None, Some(base_offset)].iter().any(|it| self.wanted.contains(&(partition, *it)));
        has(None) || has(Some(partition))
    }
}

/// A file that a running broker recycles during the read looks damaged, so an error counts only if it repeats. After an error, `logs`
/// have no entries, since the unread part may cancel any of them.
pub(super) fn read_in_use(directory: &Path, logs: &mut Logs) -> io::Result<()> {
    let mut read = || read_journal(directory, logs).inspect_err(|_| logs.clear());
    let mut previous = None;
    for _ in 1..READS_MAX {
        match read() {
            Err(error) if previous != Some(error.to_string()) => previous = Some(error.to_string()),
            result => return result,
        }
    }
    read()
}

fn read_journal(directory: &Path, logs: &mut Logs) -> io::Result<()> {
    // The marker is read first, since it describes only what was written before it.
    let marker = read_small(&directory.join(MARKER_FILE))?;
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
    if numbers.is_empty() {
        return marker.map_or(Ok(()), |_| Err(io::Error::other(format!("{FILE_PREFIX}* is missing"))));
    }
    let (salt, mut ends) = (salt(directory)?, BTreeMap::new());
    for number in numbers {
        let file = BufReader::new(File::open(directory.join(format!("{FILE_PREFIX}{number}")))?);
        let last = JournalFile { file, number }.read(salt, logs)?;
        if let Some((&before, &end)) = ends.last_key_value()
            && end < last.previous_end
        {
            return Err(damaged(before, end));
        }
        ends.insert(number, last.next);
    }
    let Some([oldest, newest, synced_end]) = marker.and_then(|bytes| synced_frames(&bytes)) else {
        return Ok(());
    };
    (oldest..=newest).try_for_each(|number| match ends.get(&number) {
        None => Err(io::Error::other(format!("{FILE_PREFIX}{number} is missing"))),
        Some(&end) if number == newest && end < synced_end => Err(damaged(number, end)),
        Some(_) => Ok(()),
    })
}

fn damaged(number: u64, position: u64) -> io::Error {
    io::Error::other(format!("{FILE_PREFIX}{number} is damaged at byte {position}"))
}

/// The beginning of a file, or `None` if it does not exist.
fn read_small(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        file => file?.take(SEARCH_BYTES).read_to_end(&mut bytes).map(|_| Some(bytes)),
    }
}

/// The oldest and the newest file that must exist, and the synced end of the newest. `None` if the marker is
/// empty or torn.
fn synced_frames(marker: &[u8]) -> Option<[u64; 3]> {
    let (checked, crc) = marker.split_last_chunk()?;
    let (&[oldest, newest, end], []) = checked.strip_prefix(&[0])?.as_chunks() else { return None };
    (crc_fast::crc32_iscsi(checked) == u32::from_be_bytes(*crc))
        .then(|| [oldest, newest, end].map(u64::from_be_bytes))
}

/// The id after `prefix` in a line of a file.
pub(super) fn id_in(path: &Path, prefix: &str) -> io::Result<Option<Uuid>> {
    let text = read_small(path)?.unwrap_or_default();
    let parse = |line: &str| Uuid::parse(line.trim().strip_prefix(prefix)?.trim());
    Ok(String::from_utf8_lossy(&text).lines().find_map(parse))
}

/// The first bytes of every frame, which are derived from the id of the log directory.
fn salt(directory: &Path) -> io::Result<[u8; 8]> {
    let Uuid(id) = id_in(&directory.join("meta.properties"), "directory.id=")?.unwrap_or_default();
    Ok(std::array::from_fn(|i| id[i] ^ id[i + 8].rotate_left(4) ^ b"ottla-jl"[i]))
}

/// The header of an intact frame.
#[derive(Default)]
struct Frame {
    salt: [u8; 8],
    version: u8,
    entries_bytes: u64,
    /// Where the next frame begins.
    next: u64,
    /// Where the frames of the previous file end.
    previous_end: u64,
    /// From version 2 on: its number, and up to where the file was on disk when it got its position.
    order: Option<(u64, u64)>,
}

struct JournalFile {
    file: BufReader<File>,
    number: u64,
}

impl JournalFile {
    /// Applies the entries to `logs`, and returns the last intact frame.
    fn read(&mut self, salt: [u8; 8], logs: &mut Logs) -> io::Result<Frame> {
        let (mut last, mut is_foreign) = (Frame::default(), false);
        while let Some(frame) = self.frame_after(&last)? {
            // Old records follow the last frame of a recycled file, and they may look like a frame.
            is_foreign = last.version >= VERSION_RECYCLED && frame.salt != last.salt;
            if is_foreign {
                break;
            }
            if frame.version > VERSION_OVERLAPPING {
                return Err(io::Error::other(format!("it has version {}; use a newer ottla", frame.version)));
            }
            let mut entries = self.file.by_ref().take(frame.entries_bytes);
            while entries.limit() > 0 {
                read_entry(&mut entries, logs).map_err(|error| match error.kind() {
                    ErrorKind::UnexpectedEof | ErrorKind::InvalidData => damaged(self.number, last.next),
                    _ => error,
                })?;
            }
            last = frame;
        }
        // A bad frame is torn unless a later one shows that it was on disk. If it is intact by now, a running broker has continued the file.
        let step = if last.version >= VERSION_RECYCLED { BLOCK_BYTES_MIN } else { 1 };
        if self.was_durable(last.next, step, salt)? && (is_foreign || self.frame_after(&last)?.is_none()) {
            return Err(damaged(self.number, last.next));
        }
        Ok(last)
    }

    /// The frame that continues the file. One whose number does not rise was abandoned.
    fn frame_after(&mut self, last: &Frame) -> io::Result<Option<Frame>> {
        let rises = |frame: &Frame| frame.order.zip(last.order).is_none_or(|(own, before)| own.0 > before.0);
        Ok(self.frame_at(last.next)?.filter(rises))
    }

    /// Whether an intact frame with this salt, which begins a multiple of `step` after `from`, was written when `from` was on disk.
    fn was_durable(&mut self, from: u64, step: usize, salt: [u8; 8]) -> io::Result<bool> {
        for start in (from..self.file.get_ref().metadata()?.len()).step_by(SEARCH_BYTES as usize) {
            let mut bytes = Vec::new();
            self.file.seek(SeekFrom::Start(start))?;
            self.file.by_ref().take(SEARCH_BYTES + HEADER_BYTES).read_to_end(&mut bytes)?;
            for at in (0..bytes.len()).step_by(step) {
                if bytes[at] == salt[0]
                    && bytes[at..].starts_with(&salt)
                    && let Some(frame) = self.frame_at(start + at as u64)?
                    && frame.order.is_none_or(|(_, durable_end)| durable_end > from)
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The frame at `position`, if it is intact. The file is then positioned at its entries.
    fn frame_at(&mut self, position: u64) -> io::Result<Option<Frame>> {
        match self.read_frame(position) {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
            frame => frame,
        }
    }

    fn read_frame(&mut self, position: u64) -> io::Result<Option<Frame>> {
        let file = &mut self.file;
        file.seek(SeekFrom::Start(position))?;
        let (salt, crc, [version]) = (take(file)?, u32::from_be_bytes(take(file)?), take(file)?);
        let numbers = [take(file)?, take(file)?, take(file)?];
        let [own_position, previous_end, length] = numbers.map(u64::from_be_bytes);
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        digest.update(&[version]);
        digest.update(numbers.as_flattened());
        if own_position != position
            || io::copy(&mut file.by_ref().take(length), &mut digest)? < length
            || digest.finalize() != u64::from(crc)
        {
            return Ok(None);
        }
        file.seek_relative(-length.cast_signed())?;
        let mut body = file.take(length);
        let (generation, block_bytes) = match version {
            VERSION_RECYCLED | VERSION_OVERLAPPING => {
                (u64::from_be_bytes(take(&mut body)?), u32::from_be_bytes(take(&mut body)?))
            }
            _ => (self.number, 1),
        };
        let order = match version {
            VERSION_OVERLAPPING => Some([take(&mut body)?, take(&mut body)?].map(u64::from_be_bytes).into()),
            _ => None,
        };
        let next = (position + HEADER_BYTES + length).checked_next_multiple_of(block_bytes.into());
        let frame =
            next.map(|next| Frame { salt, version, entries_bytes: body.limit(), next, previous_end, order });
        // A frame of another generation is left from an earlier use of a recycled file.
        Ok(frame.filter(|frame| frame.entries_bytes > 0 && generation == self.number))
    }
}

/// Whether the name has the form `TOPIC-PARTITION`. The directories of one topic begin with `@`.
fn is_log_name(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    name.rsplit_once('-').is_some_and(|(topic, index)| {
        (topic == "@.ottla-journal" || topic.bytes().all(is_legal) && !matches!(topic, "" | "." | ".."))
            && index.parse::<i32>().is_ok_and(|number| number.to_string() == index)
    })
}

fn read_entry(body: &mut io::Take<impl Read>, logs: &mut Logs) -> io::Result<()> {
    let [kind, name_bytes] = take(body)?;
    let name = &mut [0; 255][..usize::from(name_bytes)];
    body.read_exact(name)?;
    let name = str::from_utf8(name).ok().filter(|name| is_log_name(name)).ok_or(ErrorKind::InvalidData)?;
    let (topic, index) = name.rsplit_once('-').expect("the name was checked");
    let partition = index.parse().expect("the name was checked");
    let topic = logs.topics.get_mut(topic);
    match kind {
        KIND_VOID | KIND_VOID_BELOW => {
            let below = if kind == KIND_VOID { i64::MAX } else { i64::from_be_bytes(take(body)?).max(0) };
            if let Some(topic) = topic {
                topic.segments.extract_if((partition, 0)..(partition, below), |_, _| true).for_each(drop);
            }
        }
        KIND_BYTES | KIND_NEW_LOG => {
            let (topic_id, base_offset) = (Uuid(take(body)?), i64::from_be_bytes(take(body)?));
            let [position, length] = [take(body)?, take(body)?].map(u64::from_be_bytes);
            if body.limit() < length || base_offset < 0 || position.checked_add(length).is_none() {
                return Err(ErrorKind::InvalidData.into());
            }
            let mut batches = body.by_ref().take(length);
            if let Some(topic) = topic {
                let is_wanted = topic.wants(partition, base_offset);
                let (_, overlay) =
                    topic.segments.entry((partition, base_offset)).or_insert((topic_id, Overlay::default()));
                if is_wanted {
                    logs.bytes += length;
                    if logs.bytes > JOURNALED_BYTES_MAX {
                        return Err(io::Error::other(
                            "it has too many records of these segments; specify fewer at a time",
                        ));
                    }
                    let mut bytes = vec![0; length as usize];
                    batches.read_exact(&mut bytes)?;
                    overlay.write(position, &bytes);
                }
            }
            io::copy(&mut batches, &mut io::sink())?;
            if batches.limit() > 0 {
                return Err(ErrorKind::UnexpectedEof.into());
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
