//! Closes a log without syncs of its own, for an owner of so many logs that it syncs their file system instead.

use std::io;
use std::path::{Path, PathBuf};

use super::store::SegmentStore;
use super::{Log, LogError};
use crate::checkpoint::{rename_staged, write_staged};
use crate::checksums::CheckedFile;
use crate::epochs::LEADER_EPOCH_FILE;
use crate::files::{Files, is_passing};
use crate::meta::PARTITION_METADATA_FILE;
use crate::producers::snapshot_file_name;

/// A log up to this size gets no indexes, producer snapshot or epoch file: the next opening reads its batch headers sooner than four
/// more files.
const BARE_BYTES_MAX: u64 = 64 << 10;

/// Files of closed logs that still have temporary names, so that a power loss leaves none of them torn.
#[derive(Debug, Default)]
#[must_use = "the logs are not clean before these are published"]
pub struct StagedFiles {
    snapshots: Vec<PathBuf>,
    /// With their contents.
    epochs: Vec<(CheckedFile, String)>,
}

impl StagedFiles {
    /// Adds those of another log in the same log directory.
    pub fn add(&mut self, other: Self) {
        self.snapshots.extend(other.snapshots);
        self.epochs.extend(other.epochs);
    }

    /// Brings everything in the log directory `dir` to disk, and these files under their names. Then the logs can be opened as clean.
    pub fn publish(self, files: &dyn Files, dir: &Path) -> io::Result<()> {
        files.sync_file_system(dir)?;
        if self.snapshots.is_empty() && self.epochs.is_empty() {
            return Ok(());
        }
        self.snapshots.iter().try_for_each(|path| rename_staged(files, path))?;
        for (mut file, text) in self.epochs {
            file.rename_staged(files, text.as_bytes())?;
        }
        files.sync_file_system(dir)
    }
}

impl Log {
    /// Like [`Log::close`], but leaves the syncs to [`StagedFiles::publish`], unless the log waits for one already, or is on
    /// another file system.
    ///
    /// # Errors
    /// As [`Log::close`].
    pub fn close_staged(&mut self) -> Result<StagedFiles, LogError> {
        let mut staged = StagedFiles::default();
        if self.is_dirty()
            || (!self.store.segments.is_empty()
                && self.store.files().is_on_other_file_system(&self.store.dir))
        {
            return self.close().map(|()| staged);
        }
        self.store.check_usable()?;
        self.store.cut_filler()?;
        self.store.write_segment_list();
        self.store.durability.unpin();
        if self.store.is_changed && !self.store.segments.is_empty() && !self.store.is_bare() {
            self.seal_active(false)?;
            if !self.snapshots.has_one_at(self.end_offset()) {
                match self.store.stage(&snapshot_file_name(self.end_offset()), &self.producers.encode()) {
                    Ok(path) => staged.snapshots.push(path),
                    // The batches hold the same information.
                    Err(error) if is_passing(&error) => {}
                    Err(error) => return Err(self.store.fence("cannot write a producer snapshot", &error)),
                }
            }
            if self.epochs.is_changed() {
                let text = self.epochs().encode();
                let find = || CheckedFile::find(self.store.files(), &self.store.dir, LEADER_EPOCH_FILE);
                let written = self.store.stage(LEADER_EPOCH_FILE, text.as_bytes());
                let file = written.and_then(|_| self.store.descriptors.with_reclaim(find));
                staged
                    .epochs
                    .push((file.map_err(|error| LogError::io("cannot write leader epochs", error))?, text));
            }
        }
        self.store.assert_invariants(&self.epochs, &self.snapshots);
        self.store.fenced = Some("it is closed".into());
        Ok(staged)
    }
}

impl SegmentStore {
    fn stage(&self, name: &str, contents: &[u8]) -> io::Result<PathBuf> {
        let path = self.dir.join(name);
        self.descriptors.with_reclaim(|| write_staged(self.files(), &path, contents))?;
        Ok(path)
    }

    /// Whether the log is one small segment without side files. One that exists has to be kept up to date, since a clean opening
    /// believes it.
    fn is_bare(&self) -> bool {
        let is_needed = |name: &str| name.starts_with(PARTITION_METADATA_FILE) || name.ends_with(".log");
        self.segments.len() == 1
            && self.size_bytes() <= BARE_BYTES_MAX
            && self
                .files()
                .list(&self.dir)
                .is_ok_and(|entries| entries.iter().all(|entry| is_needed(&entry.name)))
    }
}
