//! Identity files as Kafka writes them: `meta.properties` says to which cluster and node a log directory belongs,
//! `partition.metadata` to which topic a partition's directory does.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{BrokerId, Uuid};

use crate::checkpoint;
use crate::checksums::{CHECKSUM_SUFFIX, CheckedFile, are_in_use, write_checked};
use crate::files::{Files, Open, is_unreadable};

/// Name of a log directory's identity file.
pub const META_PROPERTIES_FILE: &str = "meta.properties";
/// Name of the file in a partition's directory that holds the topic's id.
pub const PARTITION_METADATA_FILE: &str = "partition.metadata";

/// Two random ids agree in this many of their 22 characters with a probability below 1e-13.
const SAME_ID_CHARACTERS_MIN: usize = 11;

/// Why an identity file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum MetaError {
    /// The file system refused.
    #[error("cannot read {}{}: {source}", path.display(), advice_for(source))]
    Io {
        /// The file.
        path: PathBuf,
        /// What the file system said.
        source: io::Error,
    },
    /// The contents are damaged, or of a version that is not known here.
    #[error("{} is unreadable ({why}); restore it from a copy: it says to which cluster and node the data belong", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// The file was written by an Apache Kafka before 3.7, possibly one with ZooKeeper.
    #[error("{} was written by Apache Kafka, whose data directories cannot be used: set log.dirs to empty directories", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
    },
}

/// A log directory's identity (`meta.properties`, version 1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaProperties {
    /// The cluster's id as text (Kafka's ids are in base64).
    pub cluster_id: String,
    /// The node's id.
    pub node_id: BrokerId,
    /// This directory's id; generated once, never reused.
    pub directory_id: Uuid,
}

impl MetaProperties {
    /// Reads the file in a log directory; `None` when there is none.
    pub fn read(files: &dyn Files, log_dir: &Path) -> Result<Option<Self>, MetaError> {
        let path = log_dir.join(META_PROPERTIES_FILE);
        let Some(own) = read(files, path.clone(), |bytes| Self::decode(&text_of(bytes)?))? else {
            return Ok(None);
        };
        // The checksum is that of the values, so comments and line ends may change.
        let text = own.as_ref().map(Self::encode).unwrap_or_default();
        let is_intact = || -> io::Result<bool> {
            Ok(CheckedFile::has_checksum_of(files, &path, text.as_bytes())?
                || !CheckedFile::find(files, log_dir, META_PROPERTIES_FILE)?.has_checksum())
        };
        match is_intact() {
            Ok(true) => own.map(Some).ok_or(MetaError::Foreign { path }),
            Ok(false) => {
                let why = format!(
                    "it does not match its checksum; if you have edited it, remove {}.*{CHECKSUM_SUFFIX}",
                    path.display()
                );
                Err(MetaError::Unreadable { path, why })
            }
            Err(source) => Err(MetaError::Io { path, source }),
        }
    }

    /// Replaces the file in a log directory, durably.
    pub fn write(&self, files: &dyn Files, log_dir: &Path) -> io::Result<()> {
        write_checked(files, log_dir, META_PROPERTIES_FILE, self.encode().as_bytes())
    }

    /// The file's text.
    #[must_use]
    pub fn encode(&self) -> String {
        let Self { cluster_id, node_id, directory_id } = self;
        format!("version=1\ndirectory.id={directory_id}\ncluster.id={cluster_id}\nnode.id={node_id}\n")
    }

    /// Reads the file's text: `key=value` lines, `#` begins a comment, unknown keys are ignored. `None` if it is of an Apache Kafka
    /// before 3.7, which knows no ids of directories.
    pub fn decode(text: &str) -> Result<Option<Self>, String> {
        let mut values = BTreeMap::new();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (key, value) = line.split_once('=').ok_or_else(|| format!("{line:?} is not key=value"))?;
            // Java writes a backslash before ':' and '=' in values.
            let value = value.trim().replace('\\', "");
            if values.insert(key.trim(), value).is_some() {
                return Err(format!("{} is set twice", key.trim()));
            }
        }
        let get = |key: &str| {
            let value = values.get(key).filter(|value| !value.is_empty());
            value.cloned().ok_or_else(|| format!("{key} is missing"))
        };
        match get("version")?.as_str() {
            "1" => {}
            "0" => return Ok(None),
            other => return Err(format!("unknown version {other}, expected 1")),
        }
        let node_id = get("node.id")?;
        let node_id = node_id.parse().map_err(|_| format!("node.id {node_id:?} is not a number"))?;
        let cluster_id = get("cluster.id")?;
        // This program writes `directory.id` before these keys: as they are there, it was not cut off.
        if !values.contains_key("directory.id") {
            return Ok(None);
        }
        let directory_id = get("directory.id")?;
        let directory_id = Uuid::parse(&directory_id)
            .filter(|id| !id.is_zero())
            .ok_or_else(|| format!("directory.id {directory_id:?} is not an id"))?;
        Ok(Some(Self { cluster_id, node_id: BrokerId(node_id), directory_id }))
    }
}

/// The topic that a partition's directory belongs to (`partition.metadata`, version 0). A topic that is deleted and made again has another
/// id, and old data must not come back under its name. For a broker that was down meanwhile, only this id tells the old records from new
/// ones. So the file is written before the first record, and synced with the first sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionMetadata {
    /// The topic's id.
    pub topic_id: Uuid,
}

/// Whether a partition's directory is that of the expected topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DirectoryTopic {
    /// There is no directory.
    Absent,
    Own,
    /// The file is damaged, but its checksum or what is left of the id shows the expected topic. `is_blank`: it has no contents, which
    /// a power loss may cause.
    OwnButDamaged {
        is_blank: bool,
    },
    /// Another topic of the same name.
    Other,
    /// There is neither an id nor a checksum. `is_blank`: the id was written, but never reached the disk.
    Unnamed {
        is_blank: bool,
    },
    /// The file is damaged in this way, and has no checksum.
    Unknown(String),
}

impl PartitionMetadata {
    /// Determines whether `partition_dir` belongs to this topic. Taking a damaged id for that of an earlier topic would empty the replica.
    pub(crate) fn judge(&self, files: &dyn Files, partition_dir: &Path) -> io::Result<DirectoryTopic> {
        let found = match Self::read(files, partition_dir) {
            Ok(Some(found)) if found == *self => return Ok(DirectoryTopic::Own),
            Ok(None) if !files.exists(partition_dir)? => return Ok(DirectoryTopic::Absent),
            Err(MetaError::Io { source, .. }) if !is_unreadable(&source) => return Err(source),
            found => found,
        };
        let (file, own) = (CheckedFile::find(files, partition_dir, PARTITION_METADATA_FILE)?, self.encode());
        if file.has_checksum() {
            let damaged = DirectoryTopic::OwnButDamaged { is_blank: matches!(found, Ok(None)) };
            return Ok(if file.matches(own.as_bytes()) { damaged } else { DirectoryTopic::Other });
        }
        // The caller has the error already if the file cannot be read.
        let bytes = checkpoint::read_whole(files, file.path()).ok().flatten().unwrap_or_default();
        let id_start = own.len() - self.topic_id.to_string().len();
        let same = own.bytes().zip(bytes).skip(id_start).filter(|(own, found)| own == found).count();
        Ok(match found {
            _ if same >= SAME_ID_CHARACTERS_MIN => DirectoryTopic::OwnButDamaged { is_blank: false },
            Ok(Some(_)) => DirectoryTopic::Other,
            Ok(None) => DirectoryTopic::Unnamed { is_blank: files.exists(file.path())? },
            Err(MetaError::Unreadable { why, .. }) => DirectoryTopic::Unknown(why),
            Err(error) => DirectoryTopic::Unknown(error.to_string()),
        })
    }

    /// Gives the file, which has this id, its checksum if it lacks that. Syncs nothing.
    pub(crate) fn add_checksum(&self, files: &dyn Files, partition_dir: &Path) -> io::Result<()> {
        let (path, text) = (partition_dir.join(PARTITION_METADATA_FILE), self.encode());
        if CheckedFile::has_checksum_of(files, &path, text.as_bytes())? || !are_in_use(files, partition_dir) {
            return Ok(());
        }
        CheckedFile::find(files, partition_dir, PARTITION_METADATA_FILE)?.set_checksum(files, text.as_bytes())
    }

    /// Reads the file in a partition's directory. `None` if there is none, or if it is blank: then the power failed before it was on disk.
    pub fn read(files: &dyn Files, partition_dir: &Path) -> Result<Option<Self>, MetaError> {
        let decode = |bytes: &[u8]| {
            let is_blank = bytes.iter().all(|byte| *byte == 0);
            if is_blank { Ok(None) } else { Self::decode(&text_of(bytes)?).map(Some) }
        };
        read(files, partition_dir.join(PARTITION_METADATA_FILE), decode).map(Option::flatten)
    }

    /// Replaces the file in a partition's directory, durably.
    pub fn write(&self, files: &dyn Files, partition_dir: &Path) -> io::Result<()> {
        write_checked(files, partition_dir, PARTITION_METADATA_FILE, self.encode().as_bytes())
    }

    /// Writes the file into a partition's directory that has none. It survives the end of the process; it survives a power loss
    /// after [`PartitionMetadata::sync`] and then a sync of the directory.
    pub fn begin(&self, files: &dyn Files, partition_dir: &Path) -> io::Result<()> {
        match Self::read(files, partition_dir) {
            Ok(Some(_)) => Ok(()),
            Err(MetaError::Io { source, .. }) if !is_unreadable(&source) => Err(source),
            Ok(None) | Err(_) => {
                let mut file = CheckedFile::find(files, partition_dir, PARTITION_METADATA_FILE)?;
                let text = self.encode();
                checkpoint::write_staged(files, file.path(), text.as_bytes())
                    .and_then(|()| file.rename_staged(files, text.as_bytes()))
                    .inspect_err(|_| checkpoint::discard_staged(files, file.path()))
            }
        }
    }

    /// Syncs the file's contents, if the file exists.
    pub fn sync(files: &dyn Files, partition_dir: &Path) -> io::Result<()> {
        match files.open(&partition_dir.join(PARTITION_METADATA_FILE), Open::ReadWrite) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => opened?.sync_data(),
        }
    }

    /// The file's text.
    #[must_use]
    pub fn encode(&self) -> String {
        format!("version: 0\ntopic_id: {}", self.topic_id)
    }

    /// Reads the file's text; the error says what is wrong.
    pub fn decode(text: &str) -> Result<Self, String> {
        let mut lines = text.lines();
        match lines.next().and_then(|line| line.strip_prefix("version:")).map(str::trim) {
            Some("0") => {}
            Some(other) => return Err(format!("unknown version {other}, expected 0")),
            None => return Err("no version in its first line".to_owned()),
        }
        let topic_id = lines.next().and_then(|line| line.strip_prefix("topic_id:")).map(str::trim);
        let topic_id = topic_id.and_then(Uuid::parse).filter(|id| !id.is_zero());
        match (topic_id, lines.next()) {
            (Some(topic_id), None) => Ok(Self { topic_id }),
            (None, _) => Err("no topic id in its second line".to_owned()),
            (_, Some(_)) => Err("more than two lines".to_owned()),
        }
    }
}

fn read<T>(
    files: &dyn Files,
    path: PathBuf,
    decode: impl Fn(&[u8]) -> Result<T, String>,
) -> Result<Option<T>, MetaError> {
    let contents = match checkpoint::read_whole(files, &path) {
        Ok(None) => return Ok(None),
        Ok(Some(contents)) => contents,
        Err(source) => return Err(MetaError::Io { path, source }),
    };
    match decode(&contents) {
        Ok(value) => Ok(Some(value)),
        Err(why) => Err(MetaError::Unreadable { path, why }),
    }
}

/// Operators edit `meta.properties`, so it may have a byte order mark.
fn text_of(bytes: &[u8]) -> Result<String, String> {
    ottla_protocol::text::decode(bytes).map_err(|error| error.to_string())
}

fn advice_for(error: &io::Error) -> &'static str {
    if is_unreadable(error) { " (restore it from a copy, or replace the disk)" } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::faulty::FaultyFiles;

    const FROM_KAFKA: &str = "#\n#Sun Nov 22 20:56:50 UTC 2026\nnode.id=1\ndirectory.id=k27iQs8yRKyLG1ZXtWvfAw\n\
                              version=1\ncluster.id=q94HsDmOQB2N0MRuyM8UHw\n";

    #[test]
    fn meta_properties_round_trip_and_read_kafkas() {
        let from_kafka = MetaProperties::decode(FROM_KAFKA).unwrap().expect("Kafka's own");
        assert_eq!(from_kafka.node_id, BrokerId(1));
        assert_eq!(from_kafka.cluster_id, "q94HsDmOQB2N0MRuyM8UHw");
        assert_eq!(from_kafka.directory_id.to_string(), "k27iQs8yRKyLG1ZXtWvfAw");
        assert_eq!(MetaProperties::decode(&from_kafka.encode()), Ok(Some(from_kafka)));
        assert_eq!(MetaProperties::decode(&FROM_KAFKA.replace("version=1", "version=0")), Ok(None));
    }

    #[test]
    fn what_is_wrong_with_meta_properties_is_said() {
        let without = |line: &str| FROM_KAFKA.replace(line, "");
        let cases = [
            (String::new(), "version is missing"),
            (FROM_KAFKA[..70].to_owned(), "version is missing"),
            (without("node.id=1\n"), "node.id is missing"),
            (without("cluster.id=q94HsDmOQB2N0MRuyM8UHw\n"), "cluster.id is missing"),
            (without("q94HsDmOQB2N0MRuyM8UHw"), "cluster.id is missing"),
            (FROM_KAFKA.replace("version=1", "version=2"), "unknown version 2, expected 1"),
            (FROM_KAFKA.replace("node.id=1", "node.id=one"), "node.id \"one\" is not a number"),
            (FROM_KAFKA.replace("k27i", ""), "directory.id \"Qs8yRKyLG1ZXtWvfAw\" is not an id"),
            (format!("{FROM_KAFKA}node.id=2\n"), "node.id is set twice"),
            (format!("{FROM_KAFKA}\0\0\0"), "\"\\0\\0\\0\" is not key=value"),
        ];
        for (text, why) in cases {
            assert_eq!(MetaProperties::decode(&text), Err(why.to_owned()), "{text:?}");
        }
    }

    #[test]
    fn a_read_error_in_meta_properties_says_what_to_do() {
        let (files, dir) = (FaultyFiles::new(), Path::new("/"));
        let path = dir.join(META_PROPERTIES_FILE);
        checkpoint::write_atomically(&files, &path, FROM_KAFKA.as_bytes()).unwrap();
        files.make_unreadable(&path, 0).unwrap();
        let message = MetaProperties::read(&files, dir).unwrap_err().to_string();
        assert!(message.contains("restore it from a copy"), "{message}");
    }

    #[test]
    fn meta_properties_may_have_been_saved_on_windows() {
        let (files, dir) = (FaultyFiles::new(), Path::new("/"));
        let text = format!("\u{feff}{FROM_KAFKA}\n").replace('\n', "\r\n");
        for bytes in [text.encode_utf16().flat_map(u16::to_le_bytes).collect(), text.into_bytes()] {
            checkpoint::write_atomically(&files, &dir.join(META_PROPERTIES_FILE), &bytes).unwrap();
            assert_eq!(
                MetaProperties::read(&files, dir).unwrap(),
                MetaProperties::decode(FROM_KAFKA).unwrap()
            );
        }
    }

    #[test]
    fn a_directory_of_another_program_is_called_so() {
        let (files, dir) = (FaultyFiles::new(), Path::new("/"));
        for node in ["version=0\nbroker.id=1", "version=1\nnode.id=1"] {
            let text = format!("{node}\ncluster.id=q94HsDmOQB2N0MRuyM8UHw\n");
            checkpoint::write_atomically(&files, &dir.join(META_PROPERTIES_FILE), text.as_bytes()).unwrap();
            assert!(matches!(MetaProperties::read(&files, dir), Err(MetaError::Foreign { .. })), "{node}");
        }
    }

    #[test]
    fn partition_metadata_round_trips_and_says_what_is_wrong() {
        let text = "version: 0\ntopic_id: 8mJ0KsfnRxW2Fcmq4KY2vw";
        let metadata = PartitionMetadata::decode(text).expect("Kafka's own");
        assert_eq!(metadata.encode(), text);
        for broken in
            ["", "version: 1\ntopic_id: 8mJ0KsfnRxW2Fcmq4KY2vw", "version: 0\n", "version: 0\ntopic_id: x"]
        {
            assert!(PartitionMetadata::decode(broken).is_err(), "{broken:?}");
        }
        assert!(PartitionMetadata::decode(&format!("{text}\nmore")).is_err());
    }

    #[test]
    fn a_partition_metadata_that_never_came_to_disk_is_none() {
        let (files, dir) = (FaultyFiles::new(), Path::new("/"));
        let metadata = PartitionMetadata { topic_id: Uuid([7; 16]) };
        let read = || PartitionMetadata::read(&files, dir).unwrap();
        PartitionMetadata::sync(&files, dir).expect("there is nothing to sync");
        for blank in ["", "\0\0\0"] {
            let path = dir.join(PARTITION_METADATA_FILE);
            checkpoint::write_atomically(&files, &path, blank.as_bytes()).unwrap();
            assert_eq!(read(), None, "{blank:?}");
            metadata.begin(&files, dir).unwrap();
            assert_eq!(read(), Some(metadata));
        }
        PartitionMetadata { topic_id: Uuid([8; 16]) }.begin(&files, dir).unwrap();
        assert_eq!(read(), Some(metadata), "it has one");
    }
}
