//! Detects log directories that must not be written to although no write has failed: those that hang, and those that were removed. Also
//! detects full ones, whose partitions other brokers have to lead.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_partition::PartitionKey;
use ottla_protocol::ids::Uuid;
use ottla_storage::directory::LogDirectory;
use ottla_storage::files::{Open, is_passing};
use ottla_storage::meta::META_PROPERTIES_FILE;

use super::{DirectoryState, Logs};
use crate::disks::lock;

/// How long a full directory must have had space again before others rely on its partitions. Otherwise all of them would change their
/// leaders whenever a few bytes become free.
const ROOM_LASTS_MIN: Duration = Duration::from_secs(10);
/// The file with which a log directory is tested. It exists only during the test.
const DISK_TEST_FILE: &str = ".ottla-disk-test";

impl Logs {
    /// The directories that are not offline.
    pub fn online(&self) -> impl Iterator<Item = &Arc<LogDirectory>> {
        let directories = self.directories.iter().map(|place| &place.directory);
        directories.filter(|directory| directory.fenced().is_none())
    }

    /// Determines which directories are short of space: full ones, and those that were full recently. Returns true if that has changed
    /// since the last call.
    pub(crate) fn look_for_shortage(&self, now: Instant) -> bool {
        let mut is_news = false;
        for place in &self.directories {
            let mut full_at = lock(&place.full_at);
            let before = full_at.is_some();
            if place.directory.is_full() {
                *full_at = Some(now);
            } else {
                full_at.take_if(|at| now.duration_since(*at) >= ROOM_LASTS_MIN);
            }
            is_news |= full_at.is_some() != before;
        }
        is_news
    }

    /// Partitions that were repaired since the last call.
    pub(crate) fn take_mended(&self) -> Vec<(Uuid, i32)> {
        std::mem::take(&mut lock(&self.mended))
    }

    /// Whether a directory was short of space at the last check.
    #[must_use]
    pub(crate) fn has_shortage(&self) -> bool {
        self.directories.iter().any(|place| lock(&place.full_at).is_some())
    }

    /// Whether the directory of a partition is short of space. A partition without a directory will get one with space, if there is any.
    #[must_use]
    pub(crate) fn is_short_of_room(&self, key: &PartitionKey) -> bool {
        let is_short = |place: &DirectoryState| lock(&place.full_at).is_some();
        match self.directory_of(key) {
            Some(place) => is_short(&self.directories[place]),
            None => self.directories.iter().all(is_short),
        }
    }

    /// Takes the directory of a partition offline in which a write or sync has not returned for `limit`, and returns the reason. A leader
    /// that cannot write must not lead, and it may never be known what is on a disk that hangs.
    pub(in crate::disks) fn fence_hung(&self, key: &PartitionKey, limit: Duration) -> Option<String> {
        let why = self.describe_hang(key, limit)?;
        self.directory(key)?.fence(&why);
        Some(why)
    }

    pub(in crate::disks) fn describe_hang(&self, key: &PartitionKey, limit: Duration) -> Option<String> {
        let (path, seconds) = (self.directory(key)?.path().display(), limit.as_secs());
        let or_target = self.ending_in(key).map(|to| format!(" or {}, the target of a move,", to.display()));
        let or_target = or_target.unwrap_or_default();
        Some(format!(
            "log directory {path}{or_target} hangs: a write or sync of {key} has not finished within {seconds} s"
        ))
    }

    /// Writes and syncs a small file in each online directory, and returns whether none has failed. Blocks while a disk hangs.
    pub(in crate::disks) fn test_disks(&self) -> bool {
        let test = |directory: &LogDirectory| -> io::Result<()> {
            let path = directory.path().join(DISK_TEST_FILE);
            let file = directory.files().open(&path, Open::Create)?;
            let synced = file.write_all_at(&mut [IoSlice::new(b"\n")], 0).and_then(|()| file.sync_data());
            synced.and(directory.files().remove_file(&path))
        };
        self.online().all(|directory| match test(directory) {
            Err(error) if !is_passing(&error) => {
                tracing::warn!(directory = %directory.path().display(), %error, "a test write has failed");
                false
            }
            // A full disk has responded, too. The metadata shows which of its replicas are still in sync.
            Ok(()) | Err(_) => true,
        })
    }

    /// Takes directories offline that were removed, renamed or unmounted: writes to open files would be acknowledged, but lost when the
    /// process ends.
    pub(crate) fn fence_removed(&self) {
        for DirectoryState { directory, .. } in &self.directories {
            let path = directory.path().join(META_PROPERTIES_FILE);
            // The next write meets the error again, and reports it.
            let is_gone = matches!(directory.files().exists(&path), Ok(false));
            let why = format!("{} no longer exists: was the directory removed or unmounted?", path.display());
            if is_gone && directory.fence(&why) {
                tracing::error!(directory = %directory.path().display(), why, "a log directory is offline");
                self.trouble.notify_one();
            }
        }
    }
}
