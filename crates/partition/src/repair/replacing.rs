//! The steps of a repair that need the partition's lock: choosing the damaged segment, replacing it, and discarding the log.

use std::path::PathBuf;
use std::sync::Arc;

use ottla_cluster::replica::{CompactionReport, Following};
use ottla_protocol::ids::Offset;
use ottla_storage::directory::LogDirectory;
use ottla_storage::log::{Log, LogError, Swapped};
use ottla_storage::meta::PartitionMetadata;
use ottla_storage::repair::{ClosedLog, SegmentRewrite};

use crate::context::PartitionContext;
use crate::error::PartitionError;
use crate::follow::progress_of;
use crate::partition::{Inner, Partition, SyncUrgency};
use crate::state_lock::StateLock;
use crate::tombstones::report_of;

/// The damage that is being repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// In the segment of an open log that holds this offset.
    Open(Offset),
    /// What the attempt with this number to open the log has found.
    Closed(u64),
}

/// What has to be done about the first known damage.
pub(super) enum Plan {
    /// There is none.
    Nothing,
    /// It was gone, but there may be more.
    Again,
    Copy(Target, Box<SegmentRewrite>),
    /// It is not in the batches of a segment.
    Discard(Target),
}

/// Replaces or discards the damaged parts of a log, as a [`Repair`](super::Repair) directs.
pub(super) struct Replacer<'a> {
    context: &'a PartitionContext,
    state: StateLock<'a>,
}

impl Partition {
    pub(super) fn replacer(&self) -> Replacer<'_> {
        Replacer { context: self.context(), state: self.state() }
    }
}

impl Replacer<'_> {
    /// Reads the first segment with known damage.
    pub(super) fn plan_repair(&self, now_ms: i64) -> Result<Plan, PartitionError> {
        let mut inner = self.state.lock();
        // A new leadership lets a damaged log be opened again. An error is reported there.
        drop(self.state.open_log(&mut inner, now_ms));
        if inner.core.slot.is_closed_by_damage() {
            let (target, near, is_unchanged) = inner.damage.refusal();
            let (target, mut closed) = (Target::Closed(target), self.closed_log(&inner)?);
            if let Some((closed, _)) = &mut closed {
                closed.add_lost_beginning(near)?;
            }
            drop(inner);
            // The last repair has not helped.
            let Some((closed, directory)) = closed.filter(|_| !is_unchanged) else {
                return Ok(Plan::Discard(target));
            };
            if let Some(rewrite) =
                closed.plan(near, directory.open_from(&self.context.name()).recovery_point)?
            {
                return Ok(Plan::Copy(target, Box::new(rewrite)));
            }
            // A read error may have passed.
            self.open_repaired(&mut self.state.lock(), now_ms)?;
            return Ok(Plan::Again);
        }
        let Some(offset) = inner.damage.first().filter(|_| inner.core.slot.log().is_some()) else {
            return Ok(Plan::Nothing);
        };
        let log = self.state.open_log(&mut inner, now_ms)?;
        let is_deleted = offset < log.start_offset();
        // The segment must not grow while it is copied.
        let closed = if is_deleted { Ok(()) } else { log.close_segment_of(offset) };
        closed.map_err(|error| self.context.write_error(&mut inner.core, error))?;
        let view = self.state.open_log(&mut inner, now_ms)?.view(offset)?.filter(|_| !is_deleted);
        drop(inner);
        self.context.want_flush(SyncUrgency::Now);
        if let Some(rewrite) = view.map(SegmentRewrite::plan).transpose()?.flatten() {
            return Ok(Plan::Copy(Target::Open(offset), Box::new(rewrite)));
        }
        self.context.note_repaired(&mut self.state.lock().damage, offset);
        Ok(Plan::Again)
    }

    /// Whether this damage is still there to be repaired.
    pub(super) fn still_has(&self, target: &Target) -> bool {
        let mut inner = self.state.lock();
        match *target {
            Target::Open(offset) => inner.core.slot.log().is_some_and(|log| offset >= log.start_offset()),
            Target::Closed(attempt) => {
                inner.core.slot.is_closed_by_damage() && inner.damage.refusal().0 == attempt
            }
        }
    }

    /// Reads the current part once more.
    pub(super) fn is_still_damaged(&self, target: &Target, rewrite: &SegmentRewrite) -> bool {
        let view = rewrite.view();
        let is_in_log = matches!(target, Target::Closed(_))
            || self.state.with_open_log(|log| log.reader().still_has(view)) == Some(true);
        let is_intact = |from| view.scan(from, 1).is_ok_and(|it| it.damage.is_none() && !it.bytes.is_empty());
        is_in_log && !rewrite.part().is_some_and(|(part, _)| is_intact(part.from))
    }

    /// How far the log is compacted, even if damage keeps it closed.
    pub(super) fn compaction_of(&self, inner: &mut Inner) -> Result<CompactionReport, PartitionError> {
        if let Some((closed, directory)) = self.closed_log(inner)? {
            let cleaned_to = directory.open_existing_from(&self.context.name()).cleaned_to;
            return Ok(CompactionReport { cleaned_to, removal_offset: closed.removal_offset()? });
        }
        Ok(inner.core.slot.log().and_then(|log| report_of(log)).unwrap_or_default())
    }

    /// Whether a sync has to end before the segment of an open log can be replaced. It is requested then.
    pub(super) fn awaits_sync(&self, rewrite: &SegmentRewrite) -> bool {
        let view = rewrite.view();
        let awaits =
            self.state.change_open_log(|log| log.reader().still_has(view) && !log.repair().can_replace(view))
                == Some(true);
        if awaits {
            self.context.want_flush(SyncUrgency::Now);
        }
        awaits
    }

    /// Completes the repaired copy, and puts it in the segment's place. Does nothing if the log has changed meanwhile.
    pub(super) fn replace_segment(
        &self,
        target: &Target,
        mut rewrite: SegmentRewrite,
        now_ms: i64,
    ) -> Result<(), PartitionError> {
        let Target::Open(offset) = *target else {
            rewrite.finish(None)?;
            return self.replace_closed(target, &rewrite, now_ms);
        };
        let interval =
            |log: &Log| log.reader().still_has(rewrite.view()).then(|| log.config().index_interval_bytes);
        let Some(index_interval_bytes) = self.state.with_open_log(interval).flatten() else { return Ok(()) };
        rewrite.finish(Some(index_interval_bytes))?;
        let mut inner = self.state.lock();
        inner.core.slot.check_online()?;
        if let Some(directory) = inner.core.slot.directory() {
            self.compact_again(directory, &rewrite)?;
        }
        let swapped = self.state.open_log(&mut inner, now_ms)?.repair().replace_repaired(&mut rewrite);
        match swapped.map_err(|error| self.context.write_error(&mut inner.core, error))? {
            Swapped::Done => self.context.note_repaired(&mut inner.damage, offset),
            Swapped::Stale => {
                return Err(PartitionError::Storage("the log has changed meanwhile".to_owned()));
            }
        }
        Ok(())
    }

    /// The leadership from which the log can be fetched again, if nobody relies on what it has now.
    pub(super) fn may_discard(&self) -> Option<Following> {
        self.state.lock().may_discard()
    }

    /// Sets the log aside, and begins an empty one. Does nothing if the leadership is no longer `following`.
    pub(super) fn discard_log(&self, following: Following, now_ms: i64) -> Result<(), PartitionError> {
        let mut inner = self.state.lock();
        if inner.may_discard() != Some(following) {
            return Ok(());
        }
        let failed = |error| LogError::io("cannot set a damaged log aside", error);
        let Some((_, directory)) = self.state.opener().place_of(self.context.key()) else {
            return Err(PartitionError::Storage("the partition's log directory is unknown".to_owned()));
        };
        if inner.core.slot.is_closed_by_damage() {
            let moved = directory.set_aside(&[self.context.name()]).map_err(failed)?;
            self.context
                .observers
                .health()
                .discarded(self.context.key(), moved.first().map(PathBuf::as_path));
            return self.open_repaired(&mut inner, now_ms);
        }
        inner.core.slot.check_online()?;
        let log = self.state.open_log(&mut inner, now_ms)?;
        let start = log.start_offset();
        let kept = directory.keep_segments(&self.context.name(), log)?;
        self.context.lower_recovery_point(&inner.core, start)?;
        let emptied = self.state.open_log(&mut inner, now_ms)?.truncate_all_and_start_at(start, now_ms);
        emptied.map_err(|error| self.context.write_error(&mut inner.core, error))?;
        let local = progress_of(self.state.open_log(&mut inner, now_ms)?);
        // This loses no committed record: the leader has them.
        inner.core.replica.handle_truncated(local);
        inner.core.progressed();
        inner.damage.forget(&self.context.published, |_| true);
        self.context.observers.health().discarded(self.context.key(), Some(&kept));
        self.context.observers.health().repaired(self.context.key());
        Ok(())
    }

    fn replace_closed(
        &self,
        target: &Target,
        rewrite: &SegmentRewrite,
        now_ms: i64,
    ) -> Result<(), PartitionError> {
        let mut inner = self.state.lock();
        let is_same = *target == Target::Closed(inner.damage.refusal().0);
        let Some((closed, directory)) = self.closed_log(&inner)?.filter(|_| is_same) else { return Ok(()) };
        self.compact_again(&directory, rewrite)?;
        closed.replace(rewrite)?;
        self.open_repaired(&mut inner, now_ms)
    }

    /// A replacement from a replica that is less compacted has values whose tombstones this log has applied already.
    fn compact_again(&self, directory: &LogDirectory, rewrite: &SegmentRewrite) -> Result<(), LogError> {
        let lowered =
            rewrite.resized_from().map_or(Ok(()), |from| directory.lower_cleaned(&self.context.name(), from));
        lowered.map_err(|error| LogError::io("cannot write the cleaner's checkpoint", error))
    }

    /// Tries once more to open a log that damage has kept closed.
    fn open_repaired(&self, inner: &mut Inner, now_ms: i64) -> Result<(), PartitionError> {
        inner.damage.note_retry();
        inner.core.slot.reopen_if_damaged();
        match self.state.open_log(inner, now_ms).map(drop) {
            Ok(()) => self.context.observers.health().repaired(self.context.key()),
            Err(_) if inner.core.slot.is_closed_by_damage() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The files of a log that damage keeps closed; `None` for any other, or if they may belong to another topic of the same name.
    pub(super) fn closed_log(
        &self,
        inner: &Inner,
    ) -> Result<Option<(ClosedLog, Arc<LogDirectory>)>, LogError> {
        let place = self
            .state
            .opener()
            .place_of(self.context.key())
            .filter(|_| inner.core.slot.is_closed_by_damage());
        let Some((descriptors, directory)) = place.filter(|(_, it)| it.fenced().is_none()) else {
            return Ok(None);
        };
        let dir = directory.partition_dir(&self.context.name());
        let is_other = |found: Option<PartitionMetadata>| {
            found.is_some_and(|it| it.topic_id != self.context.key().topic_id)
        };
        if PartitionMetadata::read(&**directory.files(), &dir).map_or(true, is_other) {
            return Ok(None);
        }
        Ok(Some((ClosedLog::list(&descriptors, dir, inner.core.settings.log.compact_enabled)?, directory)))
    }
}
