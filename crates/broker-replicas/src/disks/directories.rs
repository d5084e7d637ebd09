//! Opens the log directories at the start. They are locked before the cluster is known, and opened when it is. A directory with an I/O
//! error is offline from the beginning, while the others serve.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use ottla_broker_node::config::BrokerConfig;
use ottla_process::random;
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_storage::directory::{DirContents, DirectoryError, Identity, LockedDirectory, LogDirectory};
use ottla_storage::files::Files;
use ottla_storage::meta::MetaError;
use ottla_storage::names::TopicPartition;

use crate::disks::logs::DirectoryView;

/// Directories that are locked for this process.
pub struct LockedDirectories {
    directories: Vec<LockedDirectory>,
    /// The directory of the metadata, if it is none of `log.dirs`.
    metadata: Option<LockedDirectory>,
    /// The cluster id that was found in one of them.
    pub cluster_id: Option<String>,
    absent: Vec<AbsentDirectory>,
    /// Directories without which this node cannot run.
    needed: Vec<PathBuf>,
}

/// Opened directories.
pub struct OpenDirectories {
    /// In the order of `log.dirs`, without those that are absent.
    pub directories: Vec<LogDirectory>,
    /// The contents of each.
    pub found: Vec<DirContents>,
    /// Lock of the metadata's directory, if that is none of `log.dirs`. Held until the end.
    pub metadata: Option<LockedDirectory>,
    /// Directories that cannot be used.
    pub absent: Vec<AbsentDirectory>,
}

/// A log directory that could not be opened at the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbsentDirectory {
    /// The configured path.
    pub path: PathBuf,
    /// The file system's error.
    pub why: String,
}

impl AbsentDirectory {
    /// The directory as DescribeLogDirs shows it.
    #[must_use]
    pub fn view(&self) -> DirectoryView {
        DirectoryView {
            path: self.path.clone(),
            failed: true,
            is_cordoned: false,
            total_bytes: -1,
            usable_bytes: -1,
        }
    }
}

impl LockedDirectories {
    /// Locks every log directory and, with the role controller, the metadata's.
    ///
    /// # Errors
    /// A directory is in use or damaged, none can be read, or the metadata's cannot, which holds the coordinator's votes.
    pub fn lock(config: &BrokerConfig, files: &Arc<dyn Files>) -> anyhow::Result<Self> {
        let mut needed = Vec::new();
        if config.roles.controller {
            needed.push(config.metadata_log_dir.clone());
        }
        if let [only] = &*config.log_dirs {
            needed.push(only.clone());
        }
        let own = config.roles.controller && !config.log_dirs.contains(&config.metadata_log_dir);
        let lock = |path: &PathBuf| LockedDirectory::lock(files.clone(), path.clone());
        let metadata = own.then(|| lock(&config.metadata_log_dir)).transpose()?;
        let (mut directories, mut absent, mut cluster_id) = (Vec::new(), Vec::new(), None);
        let mut paths_by_id = BTreeMap::new();
        for path in &config.log_dirs {
            match lock(path).and_then(|locked| Ok((locked.meta()?, locked))) {
                Ok((meta, locked)) => {
                    if let Some(meta) = meta {
                        if let Some(twin) = paths_by_id.insert(meta.directory_id, path) {
                            return Err(same_id(twin, path, meta.directory_id));
                        }
                        cluster_id.get_or_insert(meta.cluster_id);
                    }
                    directories.push(locked.among(&config.log_dirs));
                }
                Err(error) => absent.push(mark_absent(path, error, &needed)?),
            }
        }
        // Checked before a cluster is founded that could not store any records.
        if directories.is_empty() {
            return Err(none_left(&absent));
        }
        Ok(Self { directories, metadata, cluster_id, absent, needed })
    }

    /// The id by which the quorum will identify this node, if it does not know it yet: that of the directory at `metadata_log_dir`, which
    /// gets one now if it has none. No other directory has this id, so that a copy of the log in a new directory is not taken for the
    /// original.
    ///
    /// # Errors
    /// It cannot be read or written, or is not locked.
    pub fn voter_directory_id(&self, metadata_log_dir: &Path) -> anyhow::Result<Uuid> {
        let own =
            self.metadata.iter().chain(&self.directories).find(|locked| locked.path() == metadata_log_dir);
        let own = own.with_context(|| format!("{} is not locked", metadata_log_dir.display()))?;
        Ok(own.directory_id(random::id())?)
    }

    /// Opens the directories as those of this node in this cluster.
    ///
    /// # Errors
    /// A directory belongs to another node or cluster, or is damaged, or none can be opened.
    pub fn open(self, node_id: i32, cluster_id: &str) -> anyhow::Result<OpenDirectories> {
        let identity = || Identity {
            cluster_id: cluster_id.to_owned(),
            node_id: BrokerId(node_id),
            new_directory_id: random::id(),
        };
        let Self { directories, metadata, absent, needed, .. } = self;
        let mut opened = OpenDirectories { directories: Vec::new(), found: Vec::new(), metadata, absent };
        for locked in directories {
            let path = locked.path().to_owned();
            match locked.open(&identity()) {
                Ok((directory, found)) => {
                    for warning in &found.warnings {
                        tracing::warn!("{warning}");
                    }
                    opened.directories.push(directory);
                    opened.found.push(found);
                }
                Err(error) => opened.absent.push(mark_absent(&path, error, &needed)?),
            }
        }
        if opened.directories.is_empty() {
            return Err(none_left(&opened.absent));
        }
        keep_lost(&opened.directories, &mut opened.found);
        Ok(opened)
    }
}

fn same_id(first: &Path, second: &Path, id: Uuid) -> anyhow::Error {
    anyhow!(
        "log directories {} and {} have the same directory.id {id}, so one is a copy of the other and may be outdated. Keep the one that \
         the broker used last, and empty the other one or remove it from log.dirs",
        first.display(),
        second.display()
    )
}

fn none_left(absent: &[AbsentDirectory]) -> anyhow::Error {
    let why: Vec<_> = absent.iter().map(|absent| absent.why.as_str()).collect();
    anyhow!("none of log.dirs can be used: {}", why.join("; "))
}

/// Keeps partitions whose directory is lost in their place, where their logs count as damaged. If a partition is in another log directory,
/// it was moved there by hand.
fn keep_lost(directories: &[LogDirectory], found: &mut [DirContents]) {
    for (place, directory) in directories.iter().enumerate() {
        let is_moved = |name: &TopicPartition| found.iter().any(|other| other.partitions.contains(name));
        let (moved, lost): (Vec<_>, Vec<_>) = found[place].lost.iter().cloned().partition(is_moved);
        if !moved.is_empty() {
            // There is nothing to set aside, only to forget. If that cannot be written now, the next checkpoints include it.
            drop(directory.set_aside(&moved));
        }
        found[place].partitions.extend(lost);
    }
}

/// Marks a directory with an I/O error as absent, so that the others can serve, as in Kafka. If a directory belongs to another node, is in
/// use or damaged, an operator has to decide.
fn mark_absent(
    path: &Path,
    error: DirectoryError,
    needed: &[PathBuf],
) -> Result<AbsentDirectory, DirectoryError> {
    let is_refused = matches!(error, DirectoryError::Io { .. } | DirectoryError::Meta(MetaError::Io { .. }));
    if !is_refused || needed.iter().any(|needed| needed == path) {
        return Err(error);
    }
    let why = error.to_string();
    tracing::error!(
        directory = %path.display(), why,
        "a log directory is offline, the others are still used; repair it, then restart the broker"
    );
    Ok(AbsentDirectory { path: path.to_owned(), why })
}
