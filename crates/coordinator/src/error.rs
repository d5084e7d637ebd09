//! Errors of a coordinator's start and of its requests.

use std::io;
use std::path::PathBuf;

use ottla_cluster::features::ProgramTooOld;
use ottla_cluster::image::{ApplyError, RecordError};
use ottla_protocol::CHANGED_NOTHING;
use ottla_protocol::generated::ErrorCode;
use ottla_storage::files::is_out_of_files;
use ottla_storage::log::LogError;
use ottla_storage::names::METADATA_DIR;

use crate::entry::EntryError;
use crate::hard_state::HardStateError;
use crate::leader_request::LeaderRequest;
use crate::member_marker::FILE_NAME as MARK;
use crate::raft::VoterId;
use crate::raft::membership::MembershipError;
use crate::raft::snapshot::SnapshotError;

/// Why the coordinator cannot start. Nothing was changed on disk, unless a write failed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The metadata log cannot be opened or read.
    #[error("cannot use the metadata log: {0}")]
    Log(#[from] LogError),
    /// The file with the hard state cannot be read or written.
    #[error("{0}")]
    HardState(#[from] HardStateError),
    /// There is a log, but no hard state: it is unknown what this node has promised.
    #[error("there is a metadata log but no {0}: the directory is incomplete")]
    StateMissing(PathBuf),
    /// The hard state is older than the log: it lacks this node's last votes.
    #[error("{0} is older than the metadata log, and lacks the last votes of this node")]
    StateOutdated(PathBuf),
    /// The log does not continue where it should.
    #[error("the metadata log continues with entry {start} instead of entry {expected}")]
    LogGap {
        /// Index of the entry that was found.
        start: i64,
        /// Index of the entry that should be there.
        expected: i64,
    },
    /// The log ends before the last committed entry.
    #[error(
        "the metadata log ends before entry {end}, but entry {committed} was committed: entries are lost"
    )]
    LogTooShort {
        /// Number of entries that exist.
        end: i64,
        /// Index of the committed entry.
        committed: i64,
    },
    /// An entry cannot be decoded.
    #[error("entry {index} of the metadata log: {error}")]
    Entry {
        /// Its index.
        index: i64,
        /// What is wrong with it.
        error: EntryError,
    },
    /// A record is malformed, or was written by a newer node.
    #[error("entry {index} of the metadata log: {error}")]
    Record {
        /// Index of its entry.
        index: i64,
        /// What is wrong with it.
        error: RecordError,
    },
    /// A record does not fit the entries before it.
    #[error("entry {index} of the metadata log: {error}")]
    Apply {
        /// Index of its entry.
        index: i64,
        /// What is wrong with it.
        error: ApplyError,
    },
    /// The directory belongs to another node.
    #[error("the metadata log belongs to {found}, this is {own}: a directory cannot be moved between nodes")]
    OtherNode {
        /// The node that wrote it.
        found: String,
        /// The node that opens it.
        own: String,
    },
    /// The cluster has finalized features that this program cannot work with.
    #[error("{0}")]
    Features(#[from] ProgramTooOld),
    /// The snapshot that replaces the first entries cannot be used.
    #[error("{path}: {error}")]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        error: SnapshotError,
    },
    /// The members of the quorum in an entry cannot be decoded.
    #[error("entry {index} of the metadata log: {error}")]
    Membership {
        /// Its index.
        index: i64,
        /// What is wrong with it.
        error: MembershipError,
    },
    /// The Raft library cannot start with the state on disk.
    #[error("cannot join the metadata quorum: {0}")]
    Raft(String),
    /// The configuration makes no valid quorum.
    #[error("{0}")]
    Quorum(String),
    /// The metadata log is in another data directory than configured.
    #[error(
        "the metadata log is in {found}, but the settings expect it in {expected}: set metadata.log.dir={found}, or move \
         {METADATA_DIR} and {MARK} from {found} into {expected}"
    )]
    OtherPlace {
        /// The data directory that contains it.
        found: PathBuf,
        /// The configured data directory.
        expected: PathBuf,
    },
    /// There are two metadata logs of the same node.
    #[error(
        "there is a metadata log in {expected}, where the settings expect it, and another one in {found}: set metadata.log.dir to the \
         directory whose log was used last, and move the other {METADATA_DIR} out of the data directories"
    )]
    TwoLogs {
        /// The other data directory.
        found: PathBuf,
        /// The configured data directory.
        expected: PathBuf,
    },
    /// The directory contains a voter's metadata log, but nothing shows that this node wrote it.
    #[error(
        "{path}/{METADATA_DIR} belongs to voter {voter}, but nothing else shows that this node is that voter: an old copy would lack the \
         votes that it has given since. If the log was moved, move {MARK} from its old directory into {path}, too; if it is a copy, remove \
         it, and set controller.quorum.bootstrap.servers to the addresses of the other coordinators, so that this node joins them as a new \
         voter"
    )]
    Copied {
        /// The data directory that contains it.
        path: PathBuf,
        /// The voter that wrote the log.
        voter: VoterId,
    },
    /// A data directory cannot be read, and no other one contains a metadata log.
    #[error(
        "{path} cannot be read, and may contain the metadata log of this node, so that no new cluster is created: mount it, make it \
         readable, or remove it from log.dirs"
    )]
    Unread {
        /// The data directory.
        path: PathBuf,
    },
    /// There is no metadata log, and the settings forbid a new cluster.
    #[error(
        "{path} has no metadata log, and ottla.cluster.create.enable is false: mount this node's volumes, or correct log.dirs and \
         metadata.log.dir. To create a new cluster, start once with ottla.cluster.create.enable=true"
    )]
    CreationDisabled {
        /// The directory in which the log is expected.
        path: PathBuf,
    },
    /// There are partitions, but no metadata log that knows them.
    #[error(
        "{path} holds partitions ({example}, ...), but {expected} has no metadata log, and a new cluster would not know them: set \
         metadata.log.dir to the directory of the log, or controller.quorum.bootstrap.servers to the addresses of the cluster's \
         coordinators; to create a new cluster, start with empty directories"
    )]
    Orphans {
        /// The data directory with partitions.
        path: PathBuf,
        /// Name of one of the partition directories.
        example: String,
        /// The configured data directory of the log.
        expected: PathBuf,
    },
    /// A former member has lost its metadata log, and no quorum is configured that it could join.
    #[error(
        "this node was a member of cluster {cluster_id}, but its metadata log is missing, and it does not create another cluster: set \
         controller.quorum.bootstrap.servers to join the existing one"
    )]
    Wiped {
        /// The cluster.
        cluster_id: String,
    },
    /// The marker file of a member, or the file with its new id, cannot be used.
    #[error("{path} is damaged: {why}; remove it and start this node again")]
    Marker {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        why: String,
    },
    /// `meta.properties` of the directory cannot be read.
    #[error("{0}")]
    Meta(#[from] ottla_storage::meta::MetaError),
    /// Files or threads cannot be created.
    #[error("cannot start the coordinator: {0}")]
    Io(#[from] io::Error),
}

impl OpenError {
    /// This error for an operator. If a file of the metadata log is damaged or missing, it says how to repair the node.
    #[must_use]
    pub fn with_advice(self) -> anyhow::Error {
        if !self.is_damage() {
            return self.into();
        }
        anyhow::anyhow!(
            "{self}. If a majority of the coordinators is intact, move the directory {METADATA_DIR} out of this node's data directory and \
             start the node again: it fetches the metadata log from the coordinators in controller.quorum.voters or \
             controller.quorum.bootstrap.servers. If only a minority is intact, run recover-quorum on one of those, as described in \
             docs/repair/lost-quorum.md. If this is the only coordinator, restore it from a backup"
        )
    }

    fn is_damage(&self) -> bool {
        match self {
            Self::Log(error) => !matches!(error, LogError::NoSpace) && !error.is_out_of_files(),
            Self::HardState(HardStateError::Io { error, .. }) | Self::Io(error) => is_read_error(error),
            Self::Entry { error, .. } => {
                !matches!(error, EntryError::UnknownVersion(_) | EntryError::UnknownKind(_))
            }
            Self::Snapshot { error, .. } => {
                !matches!(error, SnapshotError::UnknownVersion(_) | SnapshotError::Record(_))
            }
            Self::HardState(HardStateError::Damaged { .. })
            | Self::StateMissing(_)
            | Self::StateOutdated(_)
            | Self::LogGap { .. }
            | Self::LogTooShort { .. }
            | Self::Raft(_) => true,
            // Records that pass their checksum and cannot be used are the same on all nodes.
            Self::Record { .. }
            | Self::Apply { .. }
            | Self::Membership { .. }
            | Self::HardState(HardStateError::Foreign { .. } | HardStateError::TooNew { .. })
            | Self::OtherNode { .. }
            | Self::CreationDisabled { .. }
            | Self::Features(_)
            | Self::Quorum(_)
            | Self::OtherPlace { .. }
            | Self::TwoLogs { .. }
            | Self::Copied { .. }
            | Self::Unread { .. }
            | Self::Orphans { .. }
            | Self::Wiped { .. }
            | Self::Marker { .. }
            | Self::Meta(_) => false,
        }
    }
}

/// Whether a file cannot be read for another reason than its permissions or a lack of resources.
fn is_read_error(error: &io::Error) -> bool {
    use io::ErrorKind::{
        OutOfMemory, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull, WouldBlock,
    };
    let kind = error.kind();
    !is_out_of_files(error)
        && !matches!(
            kind,
            OutOfMemory | PermissionDenied | QuotaExceeded | ReadOnlyFilesystem | StorageFull | WouldBlock
        )
}

/// Why a request was not decided, or its decision not committed. It has no effect, except after [`RequestError::Fenced`] and
/// [`RequestError::LeadershipLost`]: then it may take effect later.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The coordinator has stopped.
    #[error("the coordinator has stopped")]
    Stopped,
    /// Another node leads the quorum, or there is no leader.
    #[error("this coordinator does not lead the metadata quorum")]
    NotLeader,
    /// Leadership changed before it was known whether the decision is committed.
    #[error(
        "no leader of the metadata quorum has confirmed the request, and it is not known whether it has taken effect: a majority of the \
         coordinators has to be reachable"
    )]
    LeadershipLost,
    /// A write or sync of the metadata log failed. The state on disk is unknown, so that nothing is decided any more.
    #[error("the coordinator is fenced: {0}")]
    Fenced(String),
    /// The disk is full. Requests that free space are still served.
    #[error("there is no space left for the metadata log")]
    NoSpace,
    /// No coordinator has answered in time. The request has no effect, unless it is one that may be repeated: then it may have one.
    #[error(
        "the metadata quorum has no leader that responds: a majority of the coordinators has to be reachable"
    )]
    TimedOut,
    /// The coordinator at the given address belongs to another cluster.
    #[error("the coordinator belongs to another cluster: {0}")]
    OtherCluster(String),
    /// It is too large to be forwarded to the leader.
    #[error("a request of {0} bytes is too large to be forwarded to the controller")]
    TooLarge(usize),
    /// The decision cannot be encoded, which is a bug.
    #[error("a decision cannot be written: {0}")]
    Unwritable(String),
}

impl RequestError {
    /// The error code for the client.
    #[must_use]
    pub const fn error_code(&self) -> ErrorCode {
        match self {
            Self::Stopped | Self::NotLeader | Self::LeadershipLost => ErrorCode::NotController,
            Self::TimedOut => ErrorCode::RequestTimedOut,
            Self::OtherCluster(_) => ErrorCode::InconsistentClusterId,
            Self::Fenced(_) | Self::NoSpace => ErrorCode::KafkaStorageError,
            Self::TooLarge(_) => ErrorCode::MessageTooLarge,
            Self::Unwritable(_) => ErrorCode::UnknownServerError,
        }
    }

    /// Whether `Q` has had no effect, although the error code leaves that open.
    #[must_use]
    pub const fn changed_nothing<Q: LeaderRequest>(&self) -> bool {
        matches!(self, Self::TimedOut) && !Q::RULES.may_repeat
    }

    /// The error message for a client that has sent `Q`.
    #[must_use]
    pub fn message<Q: LeaderRequest>(&self) -> String {
        match self {
            // The reason contains file names.
            Self::Fenced(_) => "the metadata log has failed".to_owned(),
            _ if self.changed_nothing::<Q>() => format!("{self}; {CHANGED_NOTHING}"),
            other => other.to_string(),
        }
    }
}
