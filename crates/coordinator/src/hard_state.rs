//! Raft's hard state, which a voter must never forget: term, vote, and the committed index. It is a small JSON file with a checksum, like
//! Kafka's `quorum-state`, and always replaced as a whole.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::Uuid;
use ottla_storage::files::{Files, Open, is_out_of_files};
use serde::{Deserialize, Serialize};

use crate::raft::VoterId;

/// Name of the file, in the directory of the metadata log.
pub(crate) const FILE_NAME: &str = "quorum-state";
/// Version of its contents. Version 0 predates the Raft library, and only had quorums of one.
const VERSION: u32 = 1;
/// The term in which the founder of a cluster leads.
pub(crate) const FIRST_TERM: i32 = 1;
/// Upper limit for the file's size.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HardState {
    /// The node's cluster.
    pub cluster_id: String,
    /// The node's id, which shows whether a directory belongs to another node.
    pub node_id: i32,
    /// Id of the node's directory.
    pub directory_id: String,
    /// Highest term that the node has seen.
    pub term: i32,
    /// Id of the node that it voted for in that term; -1 for none.
    pub voted_id: i32,
    /// Directory id of that node.
    pub voted_directory_id: String,
    /// Every entry up to this index is committed; -1 for none. There may be committed entries beyond it.
    pub committed: i64,
    /// Whether a majority has voted for that node in that term, so that it leads. Missing in version 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vote_granted: Option<bool>,
    /// The last entry that was purged from the log because a snapshot contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purged: Option<EntryPlace>,
    /// The first voters, if this node has founded a cluster with others. After a crash the log's first entry can still be written from
    /// them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub founders: Option<Vec<Founder>>,
    /// Directory id under which the node belonged to the quorum before `recover-quorum` made it the only voter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_directory_id: Option<String>,
}

/// One of the first voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Founder {
    pub node_id: i32,
    pub directory_id: String,
    /// Name of its controller listener.
    pub listener: String,
    /// Host of that listener; empty when other nodes cannot connect.
    pub host: String,
    pub port: u16,
}

/// Index and term of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EntryPlace {
    pub index: i64,
    pub term: i32,
}

#[derive(Serialize, Deserialize)]
struct Document {
    #[serde(flatten)]
    state: HardState,
    #[serde(rename = "data_version")]
    version: u32,
    crc32c: u32,
}

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HardStateError {
    /// It cannot be read or written.
    #[error("{path}: {error}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// Its contents are damaged.
    #[error("{path} is damaged: {reason}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// It is Apache Kafka's file of that name.
    #[error(
        "{path} was written by Apache Kafka, whose data directories cannot be used: set log.dirs, and metadata.log.dir if it is set, to \
         empty directories"
    )]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// It was written by a newer program.
    #[error(
        "{path} has version {version}, this program knows {VERSION}: it is too old. If no newer program has run here, the file is damaged: \
         move its directory out of the data directory and start this node again, so that it fetches the metadata from the other coordinators"
    )]
    TooNew {
        /// The file.
        path: PathBuf,
        /// Its version.
        version: u32,
    },
}

impl HardStateError {
    /// Whether the process had no file descriptor left for it: then the disk is not at fault.
    pub(crate) fn is_out_of_files(&self) -> bool {
        matches!(self, Self::Io { error, .. } if is_out_of_files(error))
    }
}

impl HardState {
    /// Whether this node has founded its cluster and leads it in the first term. Then it has to write the first entries, even after a
    /// crash that has lost them.
    pub(crate) fn is_founder(&self) -> bool {
        let is_own = self.voted_id == self.node_id && self.voted_directory_id == self.directory_id;
        is_own && self.vote_granted == Some(true) && self.term == FIRST_TERM
    }

    /// The id of this node before `recover-quorum`, as the other voters know it.
    pub(crate) fn former(&self) -> Option<VoterId> {
        let directory_id = Uuid::parse(self.former_directory_id.as_ref()?)?;
        Some(VoterId { id: self.node_id, directory_id })
    }

    /// Reads the file in `dir`; `None` when there is none.
    pub(crate) fn read(files: &Arc<dyn Files>, dir: &Path) -> Result<Option<Self>, HardStateError> {
        let path = dir.join(FILE_NAME);
        let bytes = match read_file(files, &path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(HardStateError::Io { path, error }),
        };
        let damaged = |reason: String| HardStateError::Damaged { path: path.clone(), reason };
        let document: Document = match serde_json::from_slice(&bytes) {
            Ok(document) => document,
            Err(_) if is_kafkas(&bytes) => return Err(HardStateError::Foreign { path }),
            Err(error) => return Err(damaged(error.to_string())),
        };
        // A flipped bit in the version must not hide that this node does not lead: version 0 has no such field.
        if document.version == 0 && document.state.vote_granted.is_some() {
            return Err(damaged("its version is wrong".to_owned()));
        }
        if document.version > VERSION {
            return Err(HardStateError::TooNew { path, version: document.version });
        }
        if document.crc32c != document.state.checksum() {
            return Err(damaged("the checksum is wrong".to_owned()));
        }
        let mut state = document.state;
        if document.version == 0 {
            // A quorum of one has its own vote, which is a majority.
            state.vote_granted = Some(true);
        }
        Ok(Some(state))
    }

    /// Replaces the file in `dir` durably: writes a new file, syncs it, renames it, and syncs the directory.
    pub(crate) fn write(&self, files: &Arc<dyn Files>, dir: &Path) -> Result<(), HardStateError> {
        self.write_unsynced(files, dir)?;
        let path = dir.join(FILE_NAME);
        files.sync_dir(dir).map_err(|error| HardStateError::Io { path, error })
    }

    /// [`HardState::write`] without the sync of the directory, for a first start. The log's first sync brings both names to disk in the
    /// order of their creation, and nothing is promised before that.
    pub(crate) fn write_unsynced(&self, files: &Arc<dyn Files>, dir: &Path) -> Result<(), HardStateError> {
        let path = dir.join(FILE_NAME);
        let document = Document { state: self.clone(), version: VERSION, crc32c: self.checksum() };
        let mut bytes =
            serde_json::to_vec(&document).expect("a struct of numbers and strings has a JSON form");
        bytes.push(b'\n');
        let written = || -> io::Result<()> {
            let beside = dir.join(format!("{FILE_NAME}.tmp"));
            let file = files.open(&beside, Open::Create)?;
            file.set_len(0)?;
            file.write_all_at(&mut [IoSlice::new(&bytes)], 0)?;
            file.sync_data()?;
            files.rename(&beside, &path)
        };
        written().map_err(|error| HardStateError::Io { path: path.clone(), error })
    }

    fn checksum(&self) -> u32 {
        crc_fast::crc32_iscsi(
            &serde_json::to_vec(self).expect("a struct of numbers and strings has a JSON form"),
        )
    }
}

/// Kafka's file contains `leaderEpoch`, this one does not.
fn is_kafkas(bytes: &[u8]) -> bool {
    serde_json::from_slice(bytes).is_ok_and(|value: serde_json::Value| value.get("leaderEpoch").is_some())
}

/// Reads a small file.
pub(crate) fn read_file(files: &Arc<dyn Files>, path: &Path) -> io::Result<Vec<u8>> {
    let file = files.open(path, Open::Read)?;
    let size_bytes = file.size_bytes()?;
    if size_bytes > FILE_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it is too large"));
    }
    let mut bytes = vec![0; usize::try_from(size_bytes).expect("bounded above")];
    let mut at = 0;
    while at < bytes.len() {
        match file.read_at(&mut bytes[at..], at as u64)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => at += count,
        }
    }
    Ok(bytes)
}
