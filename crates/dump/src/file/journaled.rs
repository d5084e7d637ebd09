//! Completes segments with the records that are only in the journal of their log directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use ottla_protocol::ids::Uuid;
use ottla_protocol::text::counted;

use super::journal::{Logs, id_in, read_in_use};
use super::overlay::Overlay;

/// Why what is shown of segments may be incomplete.
#[derive(Debug, thiserror::Error)]
pub enum JournalNotice {
    /// The journal is damaged or cannot be read.
    #[error("{}: cannot tell whether the journal has more records than the segments: {why}", directory.display())]
    Unreadable {
        /// The log directory.
        directory: PathBuf,
        /// The cause.
        why: io::Error,
    },
    /// A directory that a pattern matches cannot be listed.
    #[error("{}: its segments are left out: {why}", directory.display())]
    Unlisted {
        /// The directory.
        directory: PathBuf,
        /// The cause.
        why: io::Error,
    },
    /// Records of the journal do not fit their segment.
    #[error("{}: records in the journal are left out, since {why}", segment.display())]
    Mismatch {
        /// The segment.
        segment: PathBuf,
        /// The cause.
        why: String,
    },
    /// All directories of a topic were named, as a shell does for a pattern, but it has further partitions.
    #[error(
        "the records of {} of {topic} are only in the journal; to include them, put the pattern in quotes: '{}'",
        counted(partitions, "further partition"),
        directory.join(format!("{topic}-*/*.log")).display()
    )]
    Unnamed {
        /// The log directory.
        directory: PathBuf,
        /// The topic.
        topic: String,
        /// The number of its partitions without a directory.
        partitions: usize,
    },
}

/// What journals have of the segments that are shown, by the paths of these.
#[derive(Debug, Default)]
pub struct Journaled(BTreeMap<PathBuf, Overlay>);

/// A path that names segments in a log directory.
struct Location {
    /// The log directory, as it was written.
    directory: PathBuf,
    topic: String,
    /// `None` for all partitions.
    partition: Option<u32>,
    /// `None` for all segments.
    base_offset: Option<i64>,
}

impl Journaled {
    /// Reads the journals of the segments among `paths`, which need not exist. Call it before showing them, since a running broker may
    /// move records from the journal to the segments in between.
    ///
    /// Also returns `paths` with the segments in place of partitions' directories and of patterns such as `orders-*/*.log`, which a
    /// shell passes on if no file matches.
    #[must_use]
    pub fn read(paths: &[PathBuf]) -> (Self, Vec<PathBuf>, Vec<JournalNotice>) {
        let located = Vec::from_iter(paths.iter().map(|path| {
            let location = Location::of(path)?;
            let directory = location.directory.join(".").canonicalize().ok()?;
            Some((directory, location))
        }));
        let mut directories: BTreeMap<&Path, Logs> = BTreeMap::new();
        for (directory, Location { topic, partition, base_offset, .. }) in located.iter().flatten() {
            directories.entry(directory).or_default().want(topic, *partition, *base_offset);
        }
        let mut notices = Vec::new();
        for (directory, logs) in &mut directories {
            match read_in_use(directory, logs) {
                Ok(()) => notices.extend(unnamed_partitions(directory, logs)),
                Err(why) => {
                    notices.push(JournalNotice::Unreadable { directory: directory.to_path_buf(), why })
                }
            }
        }
        let (mut journaled, mut files) = (Self::default(), Vec::new());
        for (path, located) in paths.iter().zip(&located) {
            let count = files.len();
            if let Some((directory, location)) = located
                && let Some(logs) = directories.get_mut(directory.as_path())
            {
                for (partition, base_offset) in location.segments(directory, logs, &mut notices) {
                    let log = format!("{}-{partition}", location.topic);
                    let segment = match location.partition.and(location.base_offset) {
                        Some(_) => path.clone(),
                        None => location.directory.join(&log).join(format!("{base_offset:020}.log")),
                    };
                    if let Some((topic_id, overlay)) = logs.take(&location.topic, partition, base_offset) {
                        let why = journaled.add(&segment, &directory.join(log), topic_id, overlay);
                        notices
                            .extend(why.map(|why| JournalNotice::Mismatch { segment: segment.clone(), why }));
                    }
                    files.push(segment);
                }
            }
            if files.len() == count {
                files.push(path.clone());
            }
        }
        (journaled, files, notices)
    }

    /// Where the journal's bytes of a segment end; `None` if it has none.
    #[must_use]
    pub fn end(&self, segment: &Path) -> Option<u64> {
        self.of(segment).map(Overlay::end)
    }

    pub(super) fn of(&self, segment: &Path) -> Option<&Overlay> {
        self.0.get(segment)
    }

    /// Keeps the bytes that a broker would write to the segment at its start. Returns why there are others.
    fn add(&mut self, segment: &Path, log: &Path, topic_id: Uuid, mut overlay: Overlay) -> Option<String> {
        if id_in(&log.join("partition.metadata"), "topic_id:")
            .is_ok_and(|id| id.is_some_and(|id| id != topic_id))
        {
            return Some("the directory belongs to another topic of that name".to_owned());
        }
        let gap = overlay.cut_at_gap(fs::metadata(segment).map_or(0, |metadata| metadata.len()));
        if overlay.end() > 0 {
            self.0.insert(segment.to_owned(), overlay);
        }
        gap.map(|position| format!("the records before them are missing from byte {position} on"))
    }
}

impl Location {
    fn of(path: &Path) -> Option<Self> {
        let (log, base_offset) = match path.file_name()?.to_str()?.strip_suffix(".log") {
            Some("*") => (path.parent()?, None),
            Some(stem) => (path.parent()?, Some(stem.parse().ok()?)),
            None if path.is_file() => return None,
            None => (path, None),
        };
        // A relative path may lack the name of the directory.
        let log =
            if log.file_name().is_some() { log.to_owned() } else { log.join(".").canonicalize().ok()? };
        let (topic, partition) = log.file_name()?.to_str()?.rsplit_once('-')?;
        let partition = if partition == "*" { None } else { Some(partition.parse().ok()?) };
        Some(Self { directory: log.parent()?.to_owned(), topic: topic.to_owned(), partition, base_offset })
    }

    /// The partitions and base offsets of its segments, in files or in the journal.
    fn segments(
        &self,
        directory: &Path,
        logs: &Logs,
        notices: &mut Vec<JournalNotice>,
    ) -> BTreeSet<(u32, i64)> {
        if let Some(segment) = self.partition.zip(self.base_offset) {
            return [segment].into();
        }
        let partitions =
            self.partition.map_or_else(|| partitions_in(directory, &self.topic), |one| vec![one]);
        let in_files = partitions.into_iter().flat_map(|partition| {
            let directory = directory.join(format!("{}-{partition}", self.topic));
            let names = names_in(&directory).unwrap_or_else(|why| {
                // A new partition is only in the journal.
                notices.extend(
                    (why.kind() != io::ErrorKind::NotFound)
                        .then_some(JournalNotice::Unlisted { directory, why }),
                );
                Vec::new()
            });
            names
                .into_iter()
                .filter_map(move |name| Some((partition, name.strip_suffix(".log")?.parse().ok()?)))
        });
        let is_named = |(partition, base_offset): &(u32, i64)| {
            self.partition.is_none_or(|own| own == *partition)
                && self.base_offset.is_none_or(|own| own == *base_offset)
        };
        in_files.chain(logs.segments(&self.topic)).filter(is_named).collect()
    }
}

/// The topics whose directories are all named, and that have further partitions in the journal.
fn unnamed_partitions(directory: &Path, logs: &Logs) -> Vec<JournalNotice> {
    let notice = |topic: &str| {
        let mut unnamed = BTreeSet::from_iter(logs.segments(topic).map(|(partition, _)| partition));
        unnamed.retain(|partition| !logs.is_wanted(topic, *partition));
        if unnamed.is_empty() {
            return None;
        }
        let existing = partitions_in(directory, topic);
        let is_whole_topic =
            !existing.is_empty() && existing.iter().all(|partition| logs.is_wanted(topic, *partition));
        is_whole_topic.then(|| JournalNotice::Unnamed {
            directory: directory.to_owned(),
            topic: topic.to_owned(),
            partitions: unnamed.len(),
        })
    };
    logs.topics().filter_map(notice).collect()
}

fn partitions_in(directory: &Path, topic: &str) -> Vec<u32> {
    let partition = |name: &String| name.strip_prefix(topic)?.strip_prefix('-')?.parse().ok();
    // The log directory was just listed for its journal, which has reported an error.
    names_in(directory).iter().flatten().filter_map(partition).collect()
}

fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}
