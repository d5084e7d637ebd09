//! Names of segments' files, and of partitions' directories: `<topic>-<partition>`, with a suffix if it is deleted, set aside or moved.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{Offset, Uuid};

use crate::files::Entry;

/// Longest file name that common file systems allow, in bytes.
pub const FILE_NAME_BYTES_MAX: usize = 255;
/// Longest topic name, in bytes.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// Suffix of a deleted partition's directory whose files have yet to be removed.
const DELETED_SUFFIX: &str = "-delete";
/// Suffix of a directory that was set aside because its partition is unknown.
const STRAY_SUFFIX: &str = "-stray";
/// Suffix of a stray directory with committed records that were truncated.
const TRUNCATED_SUFFIX: &str = "-truncated-stray";
/// Suffix of a stray directory with a log that is being fetched again.
const OUTDATED_SUFFIX: &str = "-outdated-stray";
/// Suffix of the copy of a log that is being moved into this log directory.
const FUTURE_SUFFIX: &str = "-future";

/// The files of the journal are named like the partitions of a topic with this name. No other file in a log directory may have a name that
/// ends in a hyphen and a number.
pub(crate) const JOURNAL_NAME: &str = ".ottla-journal";
/// So the directories of that topic have this name instead, which no topic can have.
const ESCAPED_JOURNAL_NAME: &str = "@.ottla-journal";

/// The two files that take turns in holding a log's resume points.
pub(crate) const RESUME_FILES: [&str; 2] = ["resume-point-0", "resume-point-1"];
/// A file with the offset from which on a repaired log lacks records.
pub(crate) const MENDED_FILE: &str = "mended-from";
/// Begins the extension of files with the bytes that were taken out of a segment.
pub(crate) const DAMAGED_EXTENSION: &str = "damaged-";
/// A file in a copy that was never used as a log. Opening a log removes it, like all temporary files.
pub(crate) const COPY_MARK: &str = "copy.tmp";
/// Begins the name of an empty file in a log that was moved; the target's id follows. It needs no disk space, and cannot be torn.
pub(crate) const MOVED_PREFIX: &str = "moved-to-";

/// A topic's name and a partition's index in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Box<str>,
    /// Index of the partition in the topic, from 0.
    pub partition: i32,
}

impl TopicPartition {
    /// Partition `partition` of `topic`.
    #[must_use]
    pub fn new(topic: &str, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }

    /// Parses a directory's name (`orders-3`). `None` if it is not a partition's: no valid topic name, no index, or an index that
    /// is not in canonical form.
    #[must_use]
    pub fn parse_dir_name(name: &str) -> Option<Self> {
        let (topic, index) = name.rsplit_once('-')?;
        let topic = if topic == ESCAPED_JOURNAL_NAME { JOURNAL_NAME } else { topic };
        let canonical = index == "0" || (index.starts_with(|c: char| matches!(c, '1'..='9')));
        let partition: i32 = index.parse().ok()?;
        (canonical && is_topic_name(topic)).then(|| Self::new(topic, partition))
    }

    /// The directory's name. It is how Kafka shows a partition, unless a file of the journal could have that name.
    #[must_use]
    pub fn dir_name(&self) -> String {
        let topic = if &*self.topic == JOURNAL_NAME { ESCAPED_JOURNAL_NAME } else { &self.topic };
        format!("{topic}-{}", self.partition)
    }

    /// The name of a directory that waits for its removal: `<topic>-<partition>.<32 hex digits>-delete`. As in Kafka, the topic is
    /// cut if the whole would be longer than a file name may be.
    #[must_use]
    pub fn deleted_dir_name(&self, unique: u128) -> String {
        self.suffixed_dir_name(unique, DELETED_SUFFIX)
    }

    /// The name of a directory that is set aside: the same, but ending in `-stray`.
    #[must_use]
    pub fn stray_dir_name(&self, unique: u128) -> String {
        self.suffixed_dir_name(unique, STRAY_SUFFIX)
    }

    /// The name of a directory with committed records that were truncated: the same, but ending in `-truncated-stray`.
    pub(crate) fn truncated_dir_name(&self, unique: u128) -> String {
        self.suffixed_dir_name(unique, TRUNCATED_SUFFIX)
    }

    /// The name of a directory with a log that is being fetched again: the same, but ending in `-outdated-stray`.
    pub(crate) fn outdated_dir_name(&self, unique: u128) -> String {
        self.suffixed_dir_name(unique, OUTDATED_SUFFIX)
    }

    /// The name of the copy of a log that is being moved: the same, but ending in `-future`.
    #[must_use]
    pub fn future_dir_name(&self, unique: u128) -> String {
        self.suffixed_dir_name(unique, FUTURE_SUFFIX)
    }

    fn suffixed_dir_name(&self, unique: u128, suffix: &str) -> String {
        let suffix = format!("-{}.{unique:032x}{suffix}", self.partition);
        let kept = self.topic.len().min(FILE_NAME_BYTES_MAX - suffix.len());
        format!("{}{suffix}", &self.topic[..kept])
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// The name that a partition's directory has now, given the name that an earlier release may have used.
pub(crate) fn current_dir_name(name: &str) -> Cow<'_, str> {
    let partition = name.starts_with(JOURNAL_NAME).then(|| TopicPartition::parse_dir_name(name)).flatten();
    partition.map_or(name.into(), |partition| partition.dir_name().into())
}

/// What a directory inside a log directory is, judged by its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DirKind {
    /// A partition's directory.
    Partition(TopicPartition),
    /// A deleted partition's directory, whose contents are not needed.
    Deleted,
    /// A partition's directory that was set aside.
    Stray,
    /// The copy of a log that is being moved here, with the index of its partition.
    Future(i32),
    /// The metadata log's directory, which the coordinator owns.
    Metadata,
    /// Something else, which is left alone.
    Other,
}

/// Determines by its name what a directory is.
#[must_use]
pub fn dir_kind(name: &str) -> DirKind {
    if name == METADATA_DIR {
        return DirKind::Metadata;
    }
    if let Some(rest) = name.strip_suffix(DELETED_SUFFIX) {
        // A topic's name may end in "-delete", too. Its directory has an index behind that, and no ".<hex>" before it.
        return without_unique(rest).map_or(DirKind::Other, |_| DirKind::Deleted);
    }
    if name.ends_with(STRAY_SUFFIX) {
        return DirKind::Stray;
    }
    if let Some(rest) = name.strip_suffix(FUTURE_SUFFIX) {
        let copied = without_unique(rest).and_then(TopicPartition::parse_dir_name);
        return copied.map_or(DirKind::Other, |copied| DirKind::Future(copied.partition));
    }
    TopicPartition::parse_dir_name(name).map_or(DirKind::Other, DirKind::Partition)
}

/// Whether a stray directory holds committed records that were truncated.
pub(crate) fn is_truncated_dir(name: &str) -> bool {
    name.ends_with(TRUNCATED_SUFFIX)
}

/// Whether a stray directory holds a log that is being fetched again.
pub(crate) fn is_outdated_dir(name: &str) -> bool {
    name.ends_with(OUTDATED_SUFFIX)
}

/// What precedes ".<32 hex digits>".
fn without_unique(name: &str) -> Option<&str> {
    let (rest, hex) = name.rsplit_once('.')?;
    (hex.len() == 32 && hex.bytes().all(|c| c.is_ascii_hexdigit())).then_some(rest)
}

/// The name under which the copy of a log waits for its removal.
pub(crate) fn discarded_future_name(name: &str) -> Option<String> {
    Some(format!("{}{DELETED_SUFFIX}", name.strip_suffix(FUTURE_SUFFIX)?))
}

/// Directory of the metadata log's only partition.
pub const METADATA_DIR: &str = "__cluster_metadata-0";

/// Kafka's rule: 1 to 249 of ASCII letters, digits, `.`, `_` and `-`, and neither `.` nor `..`.
#[must_use]
pub fn is_topic_name(name: &str) -> bool {
    let legal = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'.' | b'_' | b'-');
    !name.is_empty()
        && name.len() <= TOPIC_NAME_BYTES_MAX
        && name != "."
        && name != ".."
        && name.bytes().all(legal)
}

/// The name of the mark in a log that was moved to the log directory `target`.
pub(crate) fn moved_mark(target: Uuid) -> String {
    format!("{MOVED_PREFIX}{target}")
}

/// The path of a segment's file: 20 digits of its base offset and the extension.
pub(crate) fn segment_path(dir: &Path, base_offset: Offset, extension: &str) -> PathBuf {
    let name = format!("{:020}.{extension}", base_offset.0);
    // Each segment keeps three of these, and `join` would leave them up to twice the room.
    let mut path = PathBuf::with_capacity(dir.as_os_str().len() + 1 + name.len());
    path.extend([dir, Path::new(&name)]);
    path
}

/// The base offset in the name of a segment's file with this extension.
pub(crate) fn base_offset_of(name: &str, extension: &str) -> Option<Offset> {
    let digits = name.strip_suffix(extension)?.strip_suffix('.')?;
    let is_plain = digits.len() == 20 && digits.bytes().all(|b| b.is_ascii_digit());
    is_plain.then(|| digits.parse().ok().map(Offset)).flatten()
}

/// The base offsets of the segments that have an index but no `.log` file. A segment that is being deleted does not count: its `.log` file
/// is renamed before its indexes.
pub(crate) fn orphaned_indexes(entries: &[Entry]) -> BTreeSet<Offset> {
    let of = |extension| entries.iter().filter_map(move |entry| base_offset_of(&entry.name, extension));
    let segments: BTreeSet<Offset> = of("log").chain(of("log.deleted")).collect();
    of("index").filter(|base| !segments.contains(base)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_names_round_trip() {
        for name in [
            "orders-0",
            "a-b-c-17",
            "with.dot_and-dash-2147483647",
            "x-delete-0",
            "-0-0",
            "@.ottla-journal-3",
            ".ottla-journal--3",
        ] {
            let parsed = TopicPartition::parse_dir_name(name).expect(name);
            assert_eq!(parsed.dir_name(), name);
            assert_eq!(dir_kind(name), DirKind::Partition(parsed));
        }
        for name in [
            "orders",
            "orders-",
            "-1",
            "orders--1x",
            "orders-01",
            "orders-+1",
            "orders-2147483648",
            "a b-0",
            "@orders-0",
            "..-0",
        ] {
            assert_eq!(TopicPartition::parse_dir_name(name), None, "{name}");
        }
    }

    #[test]
    fn names_on_the_way_out_are_told_apart() {
        let deleted = TopicPartition::new("orders", 3).deleted_dir_name(0xabc);
        assert_eq!(deleted, "orders-3.00000000000000000000000000000abc-delete");
        assert_eq!(dir_kind(&deleted), DirKind::Deleted);
        let stray = TopicPartition::new("orders", 3).stray_dir_name(0xabc);
        assert_eq!(stray, "orders-3.00000000000000000000000000000abc-stray");
        assert_eq!(dir_kind(&stray), DirKind::Stray);
        assert_ne!(dir_kind("my-stray-0"), DirKind::Stray);
        let future = TopicPartition::new("orders", 3).future_dir_name(0xabc);
        assert_eq!(future, "orders-3.00000000000000000000000000000abc-future");
        assert_eq!((dir_kind(&future), discarded_future_name(&future)), (DirKind::Future(3), Some(deleted)));
        assert_eq!(dir_kind("orders-3-future"), DirKind::Other);
        assert_eq!(dir_kind("my-important-delete"), DirKind::Other);
        assert_eq!(dir_kind(METADATA_DIR), DirKind::Metadata);
        assert_eq!(dir_kind("lost+found"), DirKind::Other);
    }

    #[test]
    fn the_longest_topic_still_has_a_name_when_deleted() {
        let long = TopicPartition::new(&"t".repeat(TOPIC_NAME_BYTES_MAX), i32::MAX);
        let name = long.deleted_dir_name(u128::MAX);
        assert_eq!(name.len(), FILE_NAME_BYTES_MAX);
        assert_eq!(dir_kind(&name), DirKind::Deleted);
    }
}
