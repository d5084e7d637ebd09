//! The files of a log: its segments, what of them is durable, and the side files that have to change with them.
//!
//! The store has no settings, producers or leader epochs. It performs file operations in a safe order; the other parts of the log
//! decide when.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::deleted::DeletedFiles;
use super::durability::Durability;
use super::journaled::{Journaled, watched};
use super::segment_list::ListedSegments;
use super::segments::Segments;
use super::shared_files::SharedFiles;
use super::{GAPS_FILE, LogConfig, LogError, ResumeFiles, read_error};
use crate::descriptors::Descriptors;
use crate::files::{Entry, Files, is_no_space, is_passing};
use crate::meta::PartitionMetadata;
use crate::names::segment_path;
use crate::producers::snapshot_offset;
use crate::segment::{Segment, SegmentError};

#[derive(Debug)]
pub(super) struct SegmentStore {
    pub(super) descriptors: Arc<Descriptors>,
    pub(super) dir: PathBuf,
    /// Content of the directory's `partition.metadata`, if it is to have one.
    pub(super) metadata: Option<PartitionMetadata>,
    pub(super) segments: Segments,
    pub(super) listed: ListedSegments,
    pub(super) durability: Durability,
    pub(super) journaled: Journaled,
    /// Below this offset there may be gaps, whatever the cleanup policy is now. A file beside the segments holds it.
    pub(super) gaps_below: Offset,
    pub(super) resume_files: ResumeFiles,
    pub(super) deleted: DeletedFiles,
    /// Uploaded segments below this offset do not wait for their local retention, since the disk is nearly full.
    pub(super) evicted_below: Offset,
    pub(super) shared_files: Arc<SharedFiles>,
    /// Counts truncations and moves. A sync that began before one says nothing about data appended after it.
    pub(super) truncations: u64,
    /// Whether anything was written since the log was opened as clean.
    pub(super) is_changed: bool,
    pub(super) fenced: Option<String>,
}

impl SegmentStore {
    /// A store without segments. Accesses no file.
    pub(super) fn empty_at(descriptors: &Arc<Descriptors>, dir: PathBuf, start: Offset) -> Self {
        Self {
            descriptors: Arc::clone(descriptors),
            dir,
            metadata: None,
            segments: Segments::empty_at(start),
            listed: ListedSegments::default(),
            durability: Durability::at(start),
            journaled: Journaled::default(),
            gaps_below: Offset(0),
            resume_files: ResumeFiles::default(),
            deleted: DeletedFiles::default(),
            evicted_below: Offset(0),
            shared_files: Arc::default(),
            truncations: 0,
            is_changed: false,
            fenced: None,
        }
    }

    pub(super) fn start_offset(&self) -> Offset {
        self.segments.start()
    }

    pub(super) fn end_offset(&self) -> Offset {
        self.segments.end()
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.segments.size_bytes()
    }

    pub(super) fn segment_start(&self, offset: Offset) -> Offset {
        self.segments.holding(offset).map_or(self.start_offset(), |segment| segment.base_offset)
    }

    /// No tier has records below. A follower may still have some below the log start.
    pub(super) fn lowest_start(&self, config: &LogConfig) -> Offset {
        config.tiered_start.unwrap_or(self.start_offset()).min(self.start_offset())
    }

    /// Whether a gap right before `offset` is possible without data loss.
    pub(super) fn may_have_gap_before(&self, config: &LogConfig, offset: Offset) -> bool {
        config.compact_enabled || offset <= self.gaps_below
    }

    pub(super) fn files(&self) -> &dyn Files {
        &**self.descriptors.files()
    }

    pub(super) fn check_usable(&self) -> Result<(), LogError> {
        self.fenced.as_ref().map_or(Ok(()), |why| Err(LogError::Failed(why.clone())))
    }

    /// Makes all further appends fail, since what is on disk is unknown.
    pub(super) fn fence(&mut self, what: &str, error: &io::Error) -> LogError {
        let why = format!("{what} in {}: {error}", self.dir.display());
        LogError::Failed(self.fenced.get_or_insert(why).clone())
    }

    pub(super) fn segment_error(&self, segment: &Segment, from: Offset, error: SegmentError) -> LogError {
        read_error(&segment_path(&self.dir, segment.base_offset, "log"), from, error)
    }

    pub(super) fn creation_error(&self, what: &str, error: io::Error) -> LogError {
        if is_no_space(&error) {
            LogError::NoSpace
        } else {
            LogError::io(format!("{what} {}", self.dir.display()), error)
        }
    }

    /// Fences the log, unless the error is a passing one.
    pub(super) fn write_error(&mut self, what: &str, error: io::Error) -> LogError {
        if is_passing(&error) {
            self.creation_error(&format!("{what} in"), error)
        } else {
            self.fence(what, &error)
        }
    }

    /// Makes the log's directory, which names the topic before there is any record. Otherwise records of a deleted topic would be
    /// taken for those of a new topic of the same name.
    pub(super) fn make_dir(&mut self) -> Result<(), LogError> {
        if matches!(self.files().exists(&self.dir), Ok(false)) {
            self.journaled.note_made_dir();
        }
        let made = self.descriptors.with_reclaim(|| {
            self.files().create_dir_all(&self.dir)?;
            self.metadata.map_or(Ok(()), |metadata| metadata.begin(self.files(), &self.dir))
        });
        made.map_err(|error| self.creation_error("cannot create the log's directory", error))
    }

    /// Syncs the data of all segments, but not their names.
    pub(super) fn sync_all_data(&mut self) -> Result<(), LogError> {
        if self.durability.has_unsynced_data() {
            self.write_buffer()?;
        }
        let sync = || self.durability.sync_data(self.files());
        if let Err(error) = watched(self.journaled.journal(), &self.dir, sync) {
            return Err(self.fence("sync failed", &error));
        }
        self.durability.unpin();
        Ok(())
    }

    pub(super) fn sync_names(&mut self) -> Result<(), LogError> {
        let synced = self.durability.sync_names(&self.descriptors, &self.dir);
        synced.map_err(|error| LogError::io(format!("cannot sync {}", self.dir.display()), error))
    }

    /// Records durably that there may be gaps below `offset`, if that is not known; below `further` instead, if that is higher.
    pub(super) fn allow_gaps(&mut self, offset: Offset, further: Offset) -> Result<(), LogError> {
        if offset <= self.gaps_below {
            return Ok(());
        }
        match self.shared_files.raise_gaps_below(self.files(), &self.dir, offset.max(further)) {
            Ok(below) => self.gaps_below = below,
            Err(error) if is_no_space(&error) => return Err(LogError::NoSpace),
            Err(error) => return Err(LogError::io(format!("cannot write {GAPS_FILE}"), error)),
        }
        Ok(())
    }

    /// Gives the files of the segment at `index` the names of deleted ones. The caller takes it out of the log.
    pub(super) fn rename_deleted(&mut self, config: &LogConfig, index: usize, now_ms: i64) -> io::Result<()> {
        self.remove_segment_list()?;
        let due_ms = now_ms.saturating_add(config.file_delete_delay_ms);
        self.deleted.add(&**self.descriptors.files(), &self.dir, &self.segments[index], due_ms)?;
        self.durability.note_names();
        Ok(())
    }

    /// The log is about to be cut at `end`: cancels the snapshots above it that a ticket has yet to write.
    pub(super) fn cancel_snapshots_above(&self, end: Offset) {
        self.durability
            .rolled()
            .iter()
            .filter(|rolled| rolled.end > end)
            .for_each(|rolled| rolled.cancel_snapshot());
    }

    /// Removes the producer snapshots and resume points for whose offset `goes` is true.
    pub(super) fn remove_snapshots(&mut self, goes: impl Fn(Offset) -> bool) -> io::Result<()> {
        if self.remove_resume_points(&goes)? {
            self.durability.note_names();
        }
        for entry in self.descriptors.with_reclaim(|| self.files().list(&self.dir))? {
            if snapshot_offset(&entry.name).is_some_and(&goes) {
                self.files().remove_file(&self.dir.join(&entry.name))?;
                self.durability.note_names();
            }
        }
        Ok(())
    }

    /// The entries of the directory; none if it has yet to be made.
    pub(super) fn list(&self) -> Result<Vec<Entry>, LogError> {
        if self.segments.back().is_some_and(|active| !active.log.is_made()) {
            return Ok(Vec::new());
        }
        let listed = self.descriptors.with_reclaim(|| self.files().list(&self.dir));
        listed.map_err(|error| LogError::io(format!("cannot list {}", self.dir.display()), error))
    }
}
