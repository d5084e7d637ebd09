//! One entry of `log.dirs`: a locked directory with an identity (its cluster and node), the partitions' directories, and
//! checkpoints of how much of each partition was on disk. It does not own the logs, and opens none of them.
//!
//! Files: `.lock`, `meta.properties`, `.kafka_cleanshutdown` (only between a clean shutdown and the next time a log is opened),
//! `recovery-point-offset-checkpoint`, `log-start-offset-checkpoint`, `cleaner-offset-checkpoint`, `replication-offset-checkpoint`,
//! `.ottla-reserve`, `.ottla-journal-N` with `journal-in-use`, `.ottla-directory-id` (only as long as there is no `meta.properties`),
//! and [checksums](crate::checksums).

mod broker_epoch;
mod checkpoints;
mod clean_mark;
mod deletion;
mod locked;
mod moves;
mod opening;
mod outdated;
mod pace;
mod replayed;
mod space;
mod strays;
#[cfg(test)]
mod tests;
mod truncated;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::ids::{BrokerId, Offset, Uuid};

use crate::checkpoint::CheckpointError;
use crate::checksums::{CheckedFile, IN_USE_FILE};
use crate::files::{Entry, Files, Open};
use crate::journal::{self, Journal};
use crate::log::{Log, OpenFrom};
use crate::meta::{META_PROPERTIES_FILE, MetaError, MetaProperties};
use crate::names::{DirKind, METADATA_DIR, TopicPartition, dir_kind};
use crate::pacing::Pacer;

use checkpoints::Checkpoints;
use replayed::replay_journal;
use strays::StraySizes;

pub use broker_epoch::BROKER_EPOCH_FILE;
pub use checkpoints::GatheringStamp;
pub use locked::{DIRECTORY_ID_FILE, LockedDirectory};
pub use moves::MoveMarks;
pub use opening::{ACCEPT_LOSS_FILE, LogRequest};
pub use pace::{SLOW_WRITE, WritePace};
pub use space::{RESERVE_BYTES, RESERVE_FILE};
pub use strays::Strays;
pub use truncated::RecordsAside;

/// A broker that uses the directory holds a lock on this file.
pub const LOCK_FILE: &str = ".lock";
/// The marker of a clean shutdown.
pub const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";

/// Why a log directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// The file system refused.
    #[error("cannot {what} {}: {source}", path.display())]
    Io {
        /// What was tried.
        what: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// What the file system said.
        source: io::Error,
    },
    /// Another process uses it.
    #[error("log directory {} is in use by another broker (its lock is taken); give each broker its own log.dirs", path.display())]
    Locked {
        /// The directory.
        path: PathBuf,
    },
    /// `meta.properties` cannot be read.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// There are partitions, but nothing says to whom they belong.
    #[error(
        "log directory {} holds partitions ({example}, ...) but no {META_PROPERTIES_FILE}; restore that file from a copy, \
         or start with an empty directory", path.display()
    )]
    NoIdentity {
        /// The directory.
        path: PathBuf,
        /// One of the partitions' directories.
        example: String,
    },
    /// Its journal has records of partitions that are in another log directory.
    #[error(transparent)]
    Moved(journal::MovedPartitions),
    /// It belongs to another cluster or node.
    #[error(
        "log directory {} belongs to {key} {found}, this broker has {key} {expected}; check log.dirs and the \
         configuration, the data were not touched", path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// `cluster.id` or `node.id`.
        key: &'static str,
        /// What `meta.properties` says.
        found: String,
        /// What the broker's configuration says.
        expected: String,
    },
    /// The log start offsets are lost: deleted records would be readable again.
    #[error(
        "{0}; remove the file and log-start-offset-checkpoint.*.crc: then records deleted by DeleteRecords may be readable again \
         until retention removes their segment. If you have edited or restored the file, remove only the latter"
    )]
    LogStartOffsets(CheckpointError),
}

/// The identity that the directory must have, or gets if it is new.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's id: that of another log directory or of the configuration, otherwise a new one. See [`MetaProperties::read`].
    pub cluster_id: String,
    /// The node's id.
    pub node_id: BrokerId,
    /// A random id, used if the directory is new.
    pub new_directory_id: Uuid,
}

/// What was found in a directory when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirContents {
    /// The partitions, by name.
    pub partitions: Vec<TopicPartition>,
    /// Partitions that had a directory which is gone, by name.
    pub lost: Vec<TopicPartition>,
    /// Directories of deleted partitions, for [`LogDirectory::remove_deleted`].
    pub deleted: Vec<PathBuf>,
    /// Copies of logs that were being moved here, each with the index of its partition.
    pub futures: Vec<(PathBuf, i32)>,
    /// Warnings for an operator: damage that costs time, not data.
    pub warnings: Vec<String>,
    /// The directory had no identity: it is new.
    pub is_new: bool,
}

/// A partition's offsets for the checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointOffsets {
    /// Everything below is on disk.
    pub recovery_point: Offset,
    /// Where the log starts, if DeleteRecords has moved that inside its first segment.
    pub log_start_offset: Option<Offset>,
    /// Where compaction continues, if anything was cleaned.
    pub cleaned_to: Option<Offset>,
    /// The high watermark, if it is known.
    pub high_watermark: Option<Offset>,
}

impl CheckpointOffsets {
    /// Those of a log as it is now.
    #[must_use]
    pub fn of(log: &Log, high_watermark: Offset) -> Self {
        Self {
            high_watermark: Some(high_watermark).filter(|known| known.0 > 0),
            recovery_point: log.recovery_point(),
            log_start_offset: Some(log.start_offset()).filter(|start| start.0 > 0),
            cleaned_to: Some(log.cleaned_to()).filter(|cleaned_to| cleaned_to.0 > 0),
        }
    }
}

/// A log directory in use by this process.
#[derive(Debug)]
pub struct LogDirectory {
    files: Arc<dyn Files>,
    path: PathBuf,
    meta: MetaProperties,
    was_clean: bool,
    clean_broker_epoch: Option<i64>,
    /// The marker of the last clean shutdown is still there. Changed only while the checkpoints are locked.
    is_marked: AtomicBool,
    /// [`LogDirectory::use_checksums`] has succeeded.
    uses_checksums: AtomicBool,
    /// Guards the checkpoints in memory and the writing of their files.
    checkpoints: Mutex<Checkpoints>,
    /// Makes the names of renamed partition directories unique.
    renames: AtomicU64,
    /// Directories that were set aside. This lock is taken last.
    strays: Mutex<StraySizes>,
    is_full: AtomicBool,
    /// It also knows whether the directory is fenced.
    journal: Arc<Journal>,
    pace: Arc<WritePace>,
    /// Held until the directory is dropped.
    _lock: Box<dyn Send + Sync + std::fmt::Debug>,
}

impl LogDirectory {
    /// Opens the directory at `path`, or makes it if it is absent. Nothing in it is changed before it is locked and known to belong
    /// to `identity`. The marker of a clean shutdown stays until [`LogDirectory::prepare_open`]: if a start fails before that, the
    /// next one needs no recovery.
    pub fn open(
        files: Arc<dyn Files>,
        path: PathBuf,
        identity: &Identity,
    ) -> Result<(Self, DirContents), DirectoryError> {
        LockedDirectory::lock(files, path)?.open(identity)
    }

    /// How quick appends are in this directory.
    #[must_use]
    pub fn pace(&self) -> &Arc<WritePace> {
        &self.pace
    }

    fn open_locked(
        files: Arc<dyn Files>,
        path: PathBuf,
        lock: Box<dyn Send + Sync + std::fmt::Debug>,
        identity: &Identity,
        log_dirs: &[PathBuf],
    ) -> Result<(Self, DirContents), DirectoryError> {
        let entries = files.list(&path).map_err(|source| failed("list", &path, source))?;
        let (mut found, strays) = contents_of(&path, &entries);
        let meta = match MetaProperties::read(&*files, &path)? {
            Some(meta) => {
                let meta = check_identity(meta, identity, &path)?;
                locked::forget_promised_id(&*files, &path)?;
                meta
            }
            None => {
                found.is_new = true;
                make_identity(&*files, &path, identity, &found)?
            }
        };
        let journal = Arc::new(Journal::new(Arc::clone(&files), path.clone(), meta.directory_id));
        if journal::exists(&entries) {
            let (warnings, buffered) =
                replay_journal(&*files, &path, log_dirs, &journal).map_err(|error| {
                    error.downcast().map_or_else(
                        |source| failed("replay the journal of", &path, source),
                        DirectoryError::Moved,
                    )
                })?;
            // It may have made directories.
            let entries = files.list(&path).map_err(|source| failed("list", &path, source))?;
            found = DirContents { warnings, is_new: found.is_new, ..contents_of(&path, &entries).0 };
            found.partitions.extend(buffered);
            found.partitions.sort_unstable();
            found.partitions.dedup();
        }
        let clean_mark = clean_mark::read(&*files, &path, &entries, &mut found)?;
        if !found.is_new {
            // A killed process may have replaced checkpoints only in the page cache. After a power loss, those that are read now
            // must still be there.
            files.sync_dir(&path).map_err(|source| failed("sync", &path, source))?;
        }
        let (checkpoints, points_are_good) = Checkpoints::load(&*files, (&path, &entries), &mut found)?;
        if clean_mark.is_some() && !points_are_good {
            // The damaged ones will soon be replaced. If the marker stayed, the next start would then open logs without recovery, although
            // nobody has checked them.
            clean_mark::remove(&*files, &path).map_err(|source| failed("unmark", &path, source))?;
        }
        let directory = Self {
            journal,
            files,
            path,
            meta,
            was_clean: clean_mark.is_some() && points_are_good,
            clean_broker_epoch: clean_mark.flatten().filter(|_| points_are_good),
            is_marked: AtomicBool::new(clean_mark.is_some() && points_are_good),
            uses_checksums: AtomicBool::new(false),
            checkpoints: Mutex::new(checkpoints),
            renames: AtomicU64::new(0),
            strays: Mutex::new(strays),
            is_full: AtomicBool::new(false),
            pace: Arc::default(),
            _lock: lock,
        };
        if let Err(error) = directory.keep_reserve() {
            found
                .warnings
                .push(format!("cannot reserve space for deletions in {}: {error}", directory.path.display()));
        }
        found.warnings.extend(directory.truncation_warning());
        Ok((directory, found))
    }

    /// Has small files get [checksums](crate::checksums) from now on, also after a restart. To be called when the broker has
    /// joined its cluster. The files of a partition get theirs when they are written, or when its log is opened.
    ///
    /// # Errors
    /// The file system's error. The caller may try again.
    pub fn use_checksums(&self) -> io::Result<()> {
        if self.uses_checksums.load(Ordering::Relaxed) || self.fenced().is_some() {
            return Ok(());
        }
        let (files, mut checkpoints) = (&*self.files, lock(&self.checkpoints));
        files.open(&self.path.join(IN_USE_FILE), Open::Create)?;
        let mut meta = CheckedFile::find(files, &self.path, META_PROPERTIES_FILE)?;
        meta.set_checksum(files, self.meta.encode().as_bytes())?;
        checkpoints.add_checksums(files)?;
        self.uses_checksums.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// The directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The file system that it is on.
    #[must_use]
    pub fn files(&self) -> &Arc<dyn Files> {
        &self.files
    }

    /// The directory's journal.
    #[must_use]
    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// The pacer of the directory's device.
    #[must_use]
    pub fn pacer(&self) -> &Arc<Pacer> {
        self.journal.pacer()
    }

    /// The directory's identity.
    #[must_use]
    pub fn meta(&self) -> &MetaProperties {
        &self.meta
    }

    /// Whether it had been shut down cleanly when it was opened.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.was_clean
    }

    /// Epoch of the broker that shut it down cleanly; `None` if it was not shut down cleanly (KIP-966).
    #[must_use]
    pub fn clean_broker_epoch(&self) -> Option<i64> {
        self.clean_broker_epoch
    }

    /// The path of a partition's directory, which may not exist.
    #[must_use]
    pub fn partition_dir(&self, partition: &TopicPartition) -> PathBuf {
        self.path.join(partition.dir_name())
    }

    /// Bytes of a partition's segments, determined without opening its log; 0 if they cannot be listed.
    #[must_use]
    pub fn log_size_bytes(&self, partition: &TopicPartition) -> u64 {
        let entries = self.files.list(&self.partition_dir(partition)).unwrap_or_default();
        entries.iter().filter(|entry| entry.name.ends_with(".log")).map(|entry| entry.size_bytes).sum()
    }

    /// What is known about a partition's log before it is opened. If its directory is gone although records were on disk, only
    /// their recovery point is left: this shows that they are lost.
    #[must_use]
    pub fn open_from(&self, partition: &TopicPartition) -> OpenFrom {
        // An error here occurs again, and is reported, when the log is opened.
        if matches!(self.files.exists(&self.partition_dir(partition)), Ok(false)) {
            lock(&self.checkpoints).forget_lost(partition);
        }
        self.open_existing_from(partition)
    }

    /// Like [`LogDirectory::open_from`], for a caller that has just seen the partition's directory. Accesses no file.
    #[must_use]
    pub fn open_existing_from(&self, partition: &TopicPartition) -> OpenFrom {
        let checkpoints = lock(&self.checkpoints);
        OpenFrom {
            log_start_offset: checkpoints.log_start_offsets.now.get(partition).unwrap_or_default(),
            recovery_point: checkpoints.recovery_points.now.get(partition).unwrap_or_default(),
            cleaned_to: checkpoints.cleaned_to.now.get(partition).unwrap_or_default(),
            clean: self.was_clean,
        }
    }

    /// To be called before a partition's log is opened. Removes the marker of a clean shutdown: from now on the directory is clean
    /// only after another one. Also writes the checkpoints if those on disk may hold offsets of an earlier partition of that name,
    /// for whose deletion there was no room: after a crash the new log would lack what lies below the old one's start.
    /// If the log was open before, its entries in the journal are cancelled, since recovery may cut it.
    pub fn prepare_open(&self, partition: &TopicPartition) -> io::Result<()> {
        self.journal.void(&[&partition.dir_name()], Offset(i64::MAX))?;
        let mut checkpoints = lock(&self.checkpoints);
        if self.is_marked.load(Ordering::Relaxed) {
            clean_mark::remove(&*self.files, &self.path)?;
            self.is_marked.store(false, Ordering::Relaxed);
        }
        let is_told = checkpoints.outdated.contains(partition);
        if is_told { checkpoints.write(&*self.files) } else { Ok(()) }
    }

    /// The checkpointed high watermark of a partition; 0 if there is none.
    #[must_use]
    pub fn high_watermark(&self, partition: &TopicPartition) -> Offset {
        lock(&self.checkpoints).high_watermarks.now.get(partition).unwrap_or_default()
    }

    /// Updates the offsets of partitions, and writes the checkpoints that changed, durably. Partitions that are not named keep
    /// theirs. A lower recovery point has to be written before the log is cut below the old one. Must not run concurrently with a
    /// deletion of one of these partitions.
    pub fn write_checkpoints(
        &self,
        progress: impl IntoIterator<Item = (TopicPartition, CheckpointOffsets)>,
    ) -> io::Result<()> {
        let stamp = self.begin_gathering();
        self.write_gathered(stamp, progress)
    }

    /// To be called before offsets are gathered from the logs, if these may be cut meanwhile.
    #[must_use]
    pub fn begin_gathering(&self) -> GatheringStamp {
        GatheringStamp(lock(&self.checkpoints).changes)
    }

    /// Like [`LogDirectory::write_checkpoints`], with offsets that were gathered since `stamp`. Logs that were cut since then keep
    /// what [`LogDirectory::lower_recovery_point`] has written, and logs whose records were deleted what
    /// [`LogDirectory::raise_log_start`] has written.
    pub fn write_gathered(
        &self,
        stamp: GatheringStamp,
        progress: impl IntoIterator<Item = (TopicPartition, CheckpointOffsets)>,
    ) -> io::Result<()> {
        let mut checkpoints = lock(&self.checkpoints);
        for (partition, progress) in progress {
            if checkpoints.changed_at.get(&partition).is_some_and(|at| *at > stamp.0) {
                continue;
            }
            checkpoints.log_start_offsets.set(partition.clone(), progress.log_start_offset);
            checkpoints.cleaned_to.set(partition.clone(), progress.cleaned_to);
            checkpoints.high_watermarks.set(partition.clone(), progress.high_watermark);
            checkpoints.recovery_points.set(partition, Some(progress.recovery_point));
        }
        checkpoints.write(&*self.files)
    }

    /// Lowers all checkpointed offsets of a partition that are above `point`, durably. To be called before the log is cut to end there.
    pub fn lower_recovery_point(&self, partition: &TopicPartition, point: Offset) -> io::Result<()> {
        let mut checkpoints = lock(&self.checkpoints);
        if checkpoints.lower(partition, point) { checkpoints.write(&*self.files) } else { Ok(()) }
    }

    /// Checkpoints that the log has to be compacted again from `offset` on, durably.
    pub fn lower_cleaned(&self, partition: &TopicPartition, offset: Offset) -> io::Result<()> {
        let mut checkpoints = lock(&self.checkpoints);
        checkpoints.lower_cleaned(partition, offset);
        checkpoints.write(&*self.files)
    }

    /// Checkpoints that the log begins at `start`, durably.
    pub fn raise_log_start(&self, partition: &TopicPartition, start: Offset) -> io::Result<()> {
        let mut checkpoints = lock(&self.checkpoints);
        checkpoints.raise_start(partition, start);
        checkpoints.write(&*self.files)
    }

    fn unused_path(
        &self,
        partition: &TopicPartition,
        new_name: fn(&TopicPartition, u128) -> String,
    ) -> io::Result<PathBuf> {
        let high = u128::from_be_bytes(self.meta.directory_id.0) >> 64 << 64;
        loop {
            let low = self.renames.fetch_add(1, Ordering::Relaxed);
            let path = self.path.join(new_name(partition, high | u128::from(low)));
            if !self.files.exists(&path)? {
                return Ok(path);
            }
        }
    }

    /// Completes a clean shutdown by writing the marker that lets the next start skip recovery. To be called after every log was
    /// synced and closed, and after the last [`LogDirectory::write_checkpoints`]. Fails if the directory is fenced.
    pub fn close_clean(&self, broker_epoch: i64) -> io::Result<()> {
        if let Some(why) = self.fenced() {
            return Err(io::Error::other(format!("not marked as clean, because it is fenced: {why}")));
        }
        self.journal.drain()?;
        lock(&self.checkpoints).write(&*self.files)?;
        clean_mark::write(&*self.files, &self.path, broker_epoch)
    }

    /// Fences the directory after a write or sync that leaves unknown what is on disk: nothing is written here any more. The first
    /// reason is kept. True if it was not fenced before.
    pub fn fence(&self, why: &str) -> bool {
        self.journal.fence(why)
    }

    /// Why nothing may be written here any more.
    #[must_use]
    pub fn fenced(&self) -> Option<&str> {
        self.journal.fenced()
    }
}

fn failed(what: &'static str, path: &Path, source: io::Error) -> DirectoryError {
    DirectoryError::Io { what, path: path.to_owned(), source }
}

/// Makes `dir` and its missing parents, and syncs each name.
fn create_durably(files: &dyn Files, dir: &Path) -> io::Result<()> {
    let mut missing = Vec::new();
    for ancestor in dir.ancestors().filter(|ancestor| !ancestor.as_os_str().is_empty()) {
        if files.exists(ancestor)? {
            break;
        }
        missing.push(ancestor);
    }
    files.create_dir_all(dir)?;
    for made in missing {
        let parent = made.parent().filter(|parent| !parent.as_os_str().is_empty());
        files.sync_dir(parent.unwrap_or(Path::new(".")))?;
    }
    Ok(())
}

fn take_lock(
    files: &dyn Files,
    dir: &Path,
) -> Result<Box<dyn Send + Sync + std::fmt::Debug>, DirectoryError> {
    let path = dir.join(LOCK_FILE);
    files.lock(&path).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => DirectoryError::Locked { path: dir.to_owned() },
        _ => failed("lock", &path, source),
    })
}

fn contents_of(dir: &Path, entries: &[Entry]) -> (DirContents, StraySizes) {
    let (mut found, mut strays) = (DirContents::default(), StraySizes::new());
    for entry in entries.iter().filter(|entry| entry.is_dir) {
        match dir_kind(&entry.name) {
            DirKind::Partition(partition) => found.partitions.push(partition),
            DirKind::Deleted => found.deleted.push(dir.join(&entry.name)),
            DirKind::Future(index) => found.futures.push((dir.join(&entry.name), index)),
            DirKind::Stray => _ = strays.insert(entry.name.clone(), None),
            DirKind::Metadata | DirKind::Other => {}
        }
    }
    found.partitions.sort_unstable();
    (found, strays)
}

fn check_identity(
    meta: MetaProperties,
    identity: &Identity,
    path: &Path,
) -> Result<MetaProperties, DirectoryError> {
    let foreign = |key, found: String, expected: String| {
        Err(DirectoryError::Foreign { path: path.to_owned(), key, found, expected })
    };
    if meta.cluster_id != identity.cluster_id {
        return foreign("cluster.id", meta.cluster_id, identity.cluster_id.clone());
    }
    if meta.node_id != identity.node_id {
        return foreign("node.id", meta.node_id.to_string(), identity.node_id.to_string());
    }
    Ok(meta)
}

fn make_identity(
    files: &dyn Files,
    path: &Path,
    identity: &Identity,
    found: &DirContents,
) -> Result<MetaProperties, DirectoryError> {
    let has_metadata =
        files.exists(&path.join(METADATA_DIR)).map_err(|source| failed("read", path, source))?;
    let promised = locked::promised_id(files, path)?;
    let partition = found.partitions.first().map(TopicPartition::dir_name);
    // A node that is about to found or join a cluster may have metadata before it knows the cluster's id.
    let has_metadata = has_metadata && promised.is_none();
    if let Some(example) = partition.or_else(|| has_metadata.then(|| METADATA_DIR.to_owned())) {
        return Err(DirectoryError::NoIdentity { path: path.to_owned(), example });
    }
    let meta = MetaProperties {
        cluster_id: identity.cluster_id.clone(),
        node_id: identity.node_id,
        directory_id: promised.unwrap_or(identity.new_directory_id),
    };
    meta.write(files, path).map_err(|source| failed("write", &path.join(META_PROPERTIES_FILE), source))?;
    locked::forget_promised_id(files, path)?;
    Ok(meta)
}

/// What is behind these locks is always consistent: entries are set one by one, and files are replaced whole.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
