//! Manages the broker's log directories: placement of partitions, opening of logs, checkpoints, and removal of deleted partitions.

mod checkpoints;
mod cordoning;
mod fencing;
#[cfg(any(test, feature = "testing"))]
pub mod fixtures;
mod moving;
mod opening;
mod placing;
mod removing;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ottla_broker_clients::clock::GuardedClock;
use ottla_broker_clients::metrics::DirectorySpace;
use ottla_cluster::latency::LatencyWindow;
use ottla_partition::PartitionKey;
use ottla_protocol::ids::Uuid;
use ottla_storage::descriptors::Descriptors;
use ottla_storage::directory::LogDirectory;
use ottla_storage::files::{is_no_space, is_passing};
use ottla_storage::journal::Journal;
use ottla_storage::names::TopicPartition;
use tokio::sync::{Notify, watch};

use crate::disks::directories::AbsentDirectory;
use crate::disks::lock;
use crate::disks::slow::Turns;
use crate::limits::REPLY_FILES_SHARE;
pub use cordoning::absolute;
pub use moving::Move;
use placing::Places;
use removing::Removals;

/// From this many logs in a directory on, the start and the stop sync its file system instead of each log. That also waits for
/// whatever else was written there.
const MANY_LOGS: usize = 1000;
/// A full directory accepts writes again when it has at least this much space beside its reserve.
const ROOM_BYTES_MIN: u64 = 1 << 20;

/// All log directories.
pub struct Logs {
    directories: Vec<DirectoryState>,
    descriptors: Arc<Descriptors>,
    /// No other lock is taken under it.
    places: Mutex<Places>,
    /// Directories that could not be opened at the start.
    absent: Vec<AbsentDirectory>,
    /// Held while checkpoints are gathered and written and while directories are renamed: a deleted partition's offsets must not be written
    /// for a new partition of the same name, nor a moved one's in its old directory. Also held while a move begins or ends. Taken
    /// before `places` and before any partition's lock.
    upkeep: Mutex<()>,
    /// Notified when a directory becomes full or fails, for the disk monitor.
    pub(super) trouble: Notify,
    /// Notified when a move is requested.
    move_requested: Notify,
    /// Partitions that were repaired, to be reported to the controller. Guards nothing else.
    pub(super) mended: Mutex<Vec<(Uuid, i32)>>,
    /// Notified when a log may need a repair.
    pub damage: Notify,
    /// Changes whenever a log has been repaired.
    pub repairs: watch::Sender<()>,
    /// Decides whether the records and the state in these logs may expire.
    pub clock: Arc<GuardedClock>,
    /// When a lack of file descriptors for logs was last logged. Guards nothing else.
    out_of_files: Mutex<Option<Instant>>,
    /// The origin of the times in `sync_times`.
    started: Instant,
}

/// One log directory and its state.
struct DirectoryState {
    directory: Arc<LogDirectory>,
    removals: Arc<Removals>,
    turns: Turns,
    /// Guards nothing else.
    sync_times: Mutex<LatencyWindow>,
    is_cordoned: AtomicBool,
    /// Number of partitions in it.
    partitions: AtomicUsize,
    /// A log in it could not be opened or closed. The stop is then not marked as clean, so that the next start recovers.
    is_unclean: AtomicBool,
    /// Partitions found after an unclean stop that have not been opened since. If this stop were marked as clean, the next start would not
    /// recover them. Guards nothing else.
    unrecovered: Mutex<BTreeSet<TopicPartition>>,
    /// What these partitions' logs hold is known to be on disk.
    is_found_synced: AtomicBool,
    /// Size of the largest write that was refused since the directory became full.
    refused_bytes: AtomicU64,
    /// When it was last seen full; `None` when that is long ago. Guards nothing else.
    full_at: Mutex<Option<Instant>>,
}

impl DirectoryState {
    /// Syncs the file system, if that pays for so many logs. If not, or if it fails, each log has to be synced by itself.
    fn sync_file_system_for(&self, logs: usize) -> bool {
        let directory = &self.directory;
        if logs < MANY_LOGS || directory.fenced().is_some() {
            return false;
        }
        let synced = directory.files().sync_file_system(directory.path());
        if let Some(error) = synced.as_ref().err().filter(|error| error.kind() != ErrorKind::Unsupported) {
            tracing::warn!(directory = %directory.path().display(), %error, "cannot sync the file system: each log is synced by itself");
        }
        synced.is_ok()
    }
}

/// A log directory as clients see it.
#[derive(Clone, Debug)]
pub struct DirectoryView {
    /// Its path.
    pub path: PathBuf,
    /// It is offline.
    pub failed: bool,
    /// It gets no new partitions.
    pub is_cordoned: bool,
    /// Size of its file system, -1 when unknown.
    pub total_bytes: i64,
    /// Free space, -1 when unknown.
    pub usable_bytes: i64,
}

impl Logs {
    /// Takes over opened directories. `found` lists the partitions in each directory.
    /// The disk monitor is notified of those that are `absent`.
    pub fn new(
        directories: Vec<LogDirectory>,
        found: &[Vec<TopicPartition>],
        absent: Vec<AbsentDirectory>,
        descriptors: Arc<Descriptors>,
    ) -> Arc<Self> {
        let directories = directories.into_iter().zip(found).map(|(directory, found)| {
            let unrecovered = if directory.was_clean() { &[][..] } else { found };
            DirectoryState {
                unrecovered: Mutex::new(unrecovered.iter().cloned().collect()),
                directory: Arc::new(directory),
                removals: Arc::default(),
                turns: Turns::default(),
                sync_times: Mutex::default(),
                is_cordoned: AtomicBool::new(false),
                partitions: AtomicUsize::new(found.len()),
                is_unclean: AtomicBool::new(false),
                is_found_synced: AtomicBool::new(false),
                refused_bytes: AtomicU64::new(0),
                full_at: Mutex::default(),
            }
        });
        let trouble = Notify::new();
        if !absent.is_empty() {
            trouble.notify_one();
        }
        Arc::new(Self {
            directories: directories.collect(),
            descriptors,
            places: Mutex::new(Places::found(found)),
            absent,
            upkeep: Mutex::new(()),
            trouble,
            move_requested: Notify::new(),
            mended: Mutex::default(),
            damage: Notify::new(),
            repairs: watch::Sender::new(()),
            clock: Arc::default(),
            out_of_files: Mutex::default(),
            started: Instant::now(),
        })
    }

    /// Most partitions whose records one reply to a consumer may contain: each may keep a file open until the client has read the reply.
    #[must_use]
    pub fn files_of_reply_max(&self) -> usize {
        self.descriptors.lent_max() / REPLY_FILES_SHARE
    }

    /// Whether many files are open only because they wait for a sync.
    pub(super) fn is_crowded(&self) -> bool {
        self.descriptors.is_crowded()
    }

    /// The directories that could be opened at the start.
    pub fn opened_directories(&self) -> impl Iterator<Item = &LogDirectory> {
        self.directories.iter().map(|place| &*place.directory)
    }

    /// The journal of each directory.
    pub fn journals(&self) -> impl Iterator<Item = &Arc<Journal>> {
        self.directories.iter().map(|place| place.directory.journal())
    }

    /// Notes a sync in the directory that has this journal.
    pub(super) fn note_sync(&self, journal: &Journal, size_bytes: u64, took: Duration) {
        journal.pacer().note_sync(size_bytes, took);
        if let Some(place) =
            self.directories.iter().find(|it| std::ptr::eq(&**it.directory.journal(), journal))
        {
            lock(&place.sync_times).add_sync(self.started.elapsed(), took, size_bytes);
        }
    }

    /// The median time of recent syncs in the slowest directory; `None` if there were too few.
    pub(crate) fn slowest_sync_us(&self) -> Option<i32> {
        self.directories.iter().filter_map(|it| lock(&it.sync_times).median_us(self.started.elapsed())).max()
    }

    /// Has small files get checksums; see [`LogDirectory::use_checksums`]. After a failure, the next call tries again.
    pub(crate) fn use_checksums(&self) {
        for directory in self.online() {
            if let Err(error) = directory.use_checksums() {
                self.on_error(directory, &format!("cannot write checksums: {error}"), &error);
            }
        }
    }

    /// Names of partitions that have a directory.
    #[must_use]
    pub fn known(&self) -> Vec<TopicPartition> {
        lock(&self.places).of.keys().cloned().collect()
    }

    /// The directories as DescribeLogDirs shows them.
    pub fn directories(&self) -> impl Iterator<Item = DirectoryView> {
        let opened = self.directories.iter().map(|DirectoryState { directory, is_cordoned, .. }| {
            let is_cordoned = is_cordoned.load(Ordering::Relaxed);
            let DirectorySpace { total_bytes, usable_bytes, .. } = DirectorySpace::of(directory.path());
            let failed = directory.fenced().is_some();
            DirectoryView {
                path: directory.path().to_owned(),
                failed,
                is_cordoned,
                total_bytes,
                usable_bytes,
            }
        });
        opened.chain(self.absent.iter().map(AbsentDirectory::view))
    }

    /// Per directory: the partitions that need recovery because its last stop was not clean.
    #[must_use]
    pub fn unclean(&self) -> Vec<Vec<TopicPartition>> {
        let mut unclean = vec![Vec::new(); self.directories.len()];
        for (name, &place) in &lock(&self.places).of {
            if !self.directories[place].directory.was_clean() {
                unclean[place].push(name.clone());
            }
        }
        unclean
    }

    /// Brings to disk what a killed process has left in directories with many logs, so that their recovery needs no syncs.
    pub(crate) fn sync_unrecovered(&self) {
        for place in &self.directories {
            let logs = lock(&place.unrecovered).len();
            place.is_found_synced.store(place.sync_file_system_for(logs), Ordering::Release);
        }
    }

    /// Renames the directories of deleted partitions, and removes them in the background. The logs must be closed.
    pub fn delete(&self, keys: &[PartitionKey]) {
        let _upkeep = lock(&self.upkeep);
        keys.iter().for_each(|key| self.cancel_move(key));
        let mut per_directory: Vec<Vec<TopicPartition>> = vec![Vec::new(); self.directories.len()];
        {
            let mut places = lock(&self.places);
            for key in keys {
                let name = name_of(key);
                places.closed_sizes.remove(key);
                for place in places.remove(&name) {
                    self.directories[place].partitions.fetch_sub(1, Ordering::Relaxed);
                    per_directory[place].push(name.clone());
                }
            }
        }
        let somewhere = per_directory.iter().enumerate().filter(|(_, names)| !names.is_empty());
        somewhere.for_each(|(place, names)| self.delete_in(place, names));
    }

    /// Like [`Logs::delete`], but keeps the directories as strays.
    pub fn abandon(&self, keys: &[PartitionKey]) {
        let _upkeep = lock(&self.upkeep);
        for key in keys {
            self.cancel_move(key);
            lock(&self.places).closed_sizes.remove(key);
        }
        self.set_aside(keys.iter().map(name_of).collect());
    }

    fn delete_in(&self, place: usize, names: &[TopicPartition]) {
        let place = &self.directories[place];
        let directory = &place.directory;
        if directory.fenced().is_some() {
            // The next start sets these partitions aside, since the metadata does not know them.
            tracing::warn!(directory = %directory.path().display(), partitions = names.len(), "cannot delete partitions in an offline log directory");
            return;
        }
        match directory.rename_for_deletion(names) {
            Ok(renamed) => {
                lock(&place.unrecovered).retain(|name| !names.contains(name));
                place.removals.add(directory, renamed);
            }
            Err(error) => {
                tracing::error!(directory = %directory.path().display(), %error, "could not delete partitions");
                // Their logs were not closed in order, and a partition may be assigned to this broker again.
                place.is_unclean.store(true, Ordering::Relaxed);
                self.on_error(directory, &format!("cannot rename deleted partitions: {error}"), &error);
            }
        }
    }

    /// Removes directories that earlier deletions left behind.
    pub fn remove_leftovers(&self, leftovers: Vec<Vec<PathBuf>>) {
        for (DirectoryState { directory, removals, .. }, paths) in self.directories.iter().zip(leftovers) {
            removals.add(directory, paths);
        }
    }

    /// Sets aside directories of partitions that the metadata does not know, so that a new topic of the same name starts empty. Removes
    /// nothing: that is the operator's decision.
    pub(crate) fn set_aside(&self, names: Vec<TopicPartition>) {
        let mut per_directory: Vec<Vec<TopicPartition>> = vec![Vec::new(); self.directories.len()];
        for name in names {
            for place in lock(&self.places).remove(&name) {
                per_directory[place].push(name.clone());
            }
        }
        let somewhere = per_directory.iter().enumerate().filter(|(_, names)| !names.is_empty());
        somewhere.for_each(|(place, names)| self.set_aside_in(place, names));
    }

    fn set_aside_in(&self, place: usize, names: &[TopicPartition]) {
        let place = &self.directories[place];
        place.partitions.fetch_sub(names.len(), Ordering::Relaxed);
        match place.directory.set_aside(names) {
            Ok(moved) => {
                names.iter().for_each(|name| _ = lock(&place.unrecovered).remove(name));
                for path in moved {
                    let moved_to = path.display();
                    tracing::warn!(%moved_to, "set aside a partition that the cluster does not have in this log directory; remove it if its data are not needed");
                }
            }
            Err(error) => {
                tracing::error!(partitions = names.len(), %error, "could not set partitions aside");
                // As after a deletion that has failed.
                place.is_unclean.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Takes the directory offline after a failed write or sync. If only space is lacking, it is marked as full instead; a lack of file
    /// descriptors changes nothing.
    fn on_error(&self, directory: &Arc<LogDirectory>, why: &str, error: &std::io::Error) {
        if is_no_space(error) {
            self.handle_no_room(directory, 0);
        } else if !is_passing(error) {
            directory.fence(why);
            self.trouble.notify_one();
        }
    }

    /// The segments behind a directory's journal could not be written or synced.
    pub(super) fn handle_failed_write_back(&self, place: usize, error: &std::io::Error) {
        if !is_passing(error) {
            tracing::error!(%error, "a log directory is offline: its journal is kept for the next start");
        }
        self.on_error(&self.directories[place].directory, &error.to_string(), error);
    }

    /// Waits until a directory becomes full or fails. Cancel-safe.
    pub(crate) async fn trouble(&self) {
        self.trouble.notified().await;
    }

    /// Index, path and reason of each offline directory.
    pub fn offline(&self) -> impl Iterator<Item = (usize, &Path, &str)> {
        self.directories
            .iter()
            .enumerate()
            .filter_map(|(i, place)| Some((i, place.directory.path(), place.directory.fenced()?)))
    }

    /// Ids of the offline directories, for the controller.
    pub fn offline_ids(&self) -> Vec<Uuid> {
        let offline = self.offline().map(|(place, ..)| place);
        offline.filter(|place| !self.awaits_report(*place)).map(|place| self.id_of(place)).collect()
    }

    fn id_of(&self, place: usize) -> Uuid {
        self.directories[place].directory.meta().directory_id
    }

    /// Paths of the full directories.
    pub fn full(&self) -> impl Iterator<Item = &Path> {
        self.directories.iter().filter(|place| place.directory.is_full()).map(|place| place.directory.path())
    }

    /// Number of log directories, including those that could not be opened.
    #[must_use]
    pub fn directory_count(&self) -> usize {
        self.directories.len() + self.absent.len()
    }

    /// Lets full directories accept writes again when they have space for at least the largest refused write.
    pub(crate) fn look_for_room(&self) {
        for DirectoryState { directory, refused_bytes, .. } in &self.directories {
            if !directory.is_full() || directory.fenced().is_some() {
                continue;
            }
            let path = directory.path().display();
            match directory.has_room_again(refused_bytes.load(Ordering::Relaxed).max(ROOM_BYTES_MIN)) {
                Ok(true) => {
                    refused_bytes.store(0, Ordering::Relaxed);
                    tracing::info!(directory = %path, "there is free space again: writes are accepted");
                }
                Ok(false) => {}
                Err(error) => {
                    tracing::error!(directory = %path, %error, "cannot determine the free space")
                }
            }
        }
    }

    /// Marks a directory as full, because a write of this size was refused, and releases its reserve.
    pub(super) fn handle_no_room(&self, directory: &Arc<LogDirectory>, size_bytes: usize) {
        if let Some(place) = self.directories.iter().find(|place| Arc::ptr_eq(&place.directory, directory)) {
            place.refused_bytes.fetch_max(size_bytes as u64, Ordering::Relaxed);
        }
        if directory.mark_full() {
            let path = directory.path().display();
            tracing::error!(directory = %path, "no space left: writes are refused until there is free space; reads and deletions still work");
            if let Err(error) = directory.release_reserve() {
                tracing::error!(directory = %path, %error, "cannot release the reserved space");
            }
            self.trouble.notify_one();
        }
    }
}

fn name_of(key: &PartitionKey) -> TopicPartition {
    TopicPartition::new(&key.topic, key.index)
}
