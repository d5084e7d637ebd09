//! Compaction: the last record of every key stays, the others are removed, and offsets never change. A cleaning reads the dirty
//! part of a log into a table of keys, of limited size. Then it copies all segments up to there without obsolete records, several
//! small ones into one, and swaps them in one after the other, from the start of the log on.
//!
//! A record is obsolete only if a later one of its key is in the log. That one, even a tombstone, is removed only by this or a
//! later cleaning, in this or a later swap: so a crash between two swaps never brings a deleted key back.
//!
//! Batches that were copied from another log may bring its delete horizon. That may have passed, while replicas and consumers here have
//! yet to read from an older value to its tombstone, or from a transaction to its marker. So the first cleaning here sets a new one.
//!
//! There is no clock and no lock here. Time is an argument, the log's owner plans and swaps under its lock, and a callback, which
//! gets the number of bytes read and written, throttles or stops the cleaning.

mod batches;
mod filter;
pub mod keys;
mod transactions;
mod writer;

use std::collections::HashSet;
use std::io;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{BatchError, DecompressLimit, HEADER_BYTES, rewrite::RewriteError};

use crate::files::is_no_space;
use crate::log::producer_history::newest_snapshot;
use crate::log::{CleaningPlan, Indexing, LogCleaner, LogError, SourceSegment, Swapped, read_error};
use crate::names::segment_path;
use crate::segment::{RELATIVE_MAX, Segment, SegmentError};

use batches::SegmentBatches;
use filter::{BatchRetention, Filter};
pub use keys::KeyHash;
use keys::OffsetMap;
use transactions::{TransactionState, Transactions};
use writer::Writer;

/// The resources that a cleaning may use, and the time.
#[derive(Clone, Debug)]
pub struct CleaningOptions {
    /// `log.cleaner.dedupe.buffer.size`: bytes of the table of keys.
    pub dedupe_buffer_bytes: u64,
    /// `log.cleaner.io.buffer.load.factor`: how full that table gets.
    pub load_factor: f64,
    /// `log.cleaner.io.buffer.size`: half of it is for reads and half for writes; more if a batch is larger.
    pub io_buffer_bytes: usize,
    /// Hashes the keys.
    pub hash: KeyHash,
    /// The current time, in ms since 1970.
    pub now_ms: i64,
}

/// Statistics of a cleaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleaningStats {
    /// Bytes read by both passes.
    pub read_bytes: u64,
    /// Bytes written.
    pub written_bytes: u64,
    /// Bytes of the segments that were replaced.
    pub replaced_bytes: u64,
    /// Bytes of the segments that replaced them.
    pub kept_bytes: u64,
}

/// Why a cleaning ended early. The log is unchanged, or some of its first segments are cleaned.
#[derive(Debug, thiserror::Error)]
pub enum CleaningError {
    /// The callback stopped it.
    #[error("stopped")]
    Stopped,
    /// The log was truncated, or retention removed a segment. A new cleaning may follow.
    #[error("the log has changed during the compaction")]
    Stale,
    /// No space for the new segment.
    #[error("no space left for compacted segments")]
    NoSpace,
    /// The log could not be read or changed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The records of a batch could not be read or rewritten.
    #[error("cannot compact a batch: {0}")]
    Batch(#[from] RewriteError),
}

impl From<BatchError> for CleaningError {
    fn from(error: BatchError) -> Self {
        Self::Batch(error.into())
    }
}

/// Called with the number of bytes read and written. Returns false to stop the cleaning. It may block.
pub type ThrottleFn<'a> = dyn FnMut(u64) -> bool + 'a;

/// A cleaning in progress. It is made by [`Cleaning::prepare`]. For each of [`Cleaning::group_count`], call [`Cleaning::copy`]
/// without the log's lock, [`Cleaning::swap`] under it, and [`Cleaning::sync_names`]; at the end [`Cleaning::finish`].
pub struct Cleaning {
    plan: CleaningPlan,
    filter: Filter,
    groups: Vec<Vec<SourceSegment>>,
    /// Segments that are out of the log. They take disk space as long as their files are open.
    released: Vec<SourceSegment>,
    /// Rebuilds the index of aborted transactions of the segment that was swapped in last.
    indexing: Option<Indexing>,
    io_bytes: usize,
    stats: CleaningStats,
}

/// A segment that waits to be swapped in; `None` if the group stays as it is.
#[derive(Debug)]
#[must_use = "hand it to Cleaning::swap"]
pub struct Copied(Option<Segment>);

impl std::fmt::Debug for Cleaning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Cleaning({}, {} groups)", self.plan.dir.display(), self.groups.len())
    }
}

impl Cleaning {
    /// Reads the dirty part: which transactions were aborted, and the last offset of each key, as far as the table can hold them.
    ///
    /// # Errors
    /// See [`CleaningError`].
    pub fn prepare(
        plan: CleaningPlan,
        options: &CleaningOptions,
        throttle: &mut ThrottleFn<'_>,
    ) -> Result<Self, CleaningError> {
        let io_bytes = (options.io_buffer_bytes / 2).max(HEADER_BYTES);
        let (transactions, records) = read_transactions(&plan, throttle)?;
        let hash = options.hash.clone();
        let map = OffsetMap::new(hash, options.dedupe_buffer_bytes, options.load_factor, records);
        let mut cleaning = Self {
            filter: Filter {
                map,
                map_end: plan.end,
                first_dirty: plan.first_dirty,
                mark: plan.config.copy.mark(),
                transactions,
                last_batches: plan.last_batches.clone(),
                now_ms: options.now_ms,
                delete_retention_ms: plan.config.delete_retention_ms,
                in_transaction: HashSet::new(),
                keeps_markers: plan.keeps_markers,
                removal_offset: plan.removal_offset,
            },
            groups: Vec::new(),
            released: Vec::new(),
            indexing: None,
            io_bytes,
            stats: CleaningStats::default(),
            plan,
        };
        cleaning.fill_map(throttle)?;
        cleaning.groups = group(&mut cleaning.plan, cleaning.filter.map_end);
        cleaning.plan.allow_gaps().map_err(|error| write_error(error, "cannot record offset gaps"))?;
        Ok(cleaning)
    }

    fn fill_map(&mut self, throttle: &mut ThrottleFn<'_>) -> Result<(), CleaningError> {
        let Self { plan, filter, .. } = self;
        for source in plan.dirty() {
            let mut batches =
                SegmentBatches::new(source, self.io_bytes).map_err(|e| error_in(plan, source, e))?;
            loop {
                let batch = batches.next_batch().map_err(|error| error_in(plan, source, error))?;
                let Some(batch) = batch else { break };
                let header = &batch.header;
                if header.last_offset() >= plan.first_dirty
                    && !header.attributes.is_control()
                    && filter.transactions.state_of(header) == TransactionState::Committed
                {
                    let mut records = batch.batch().records(DecompressLimit::STORED)?;
                    while let Some(record) = records.next_record()? {
                        let offset = header.offset_of_delta(record.offset_delta);
                        let Some(key) = record.key.filter(|_| offset >= plan.first_dirty) else { continue };
                        if !filter.map.put(key, offset) {
                            filter.map_end = offset;
                            return Ok(());
                        }
                    }
                }
                let read_bytes = batches.take_read_bytes();
                self.stats.read_bytes += read_bytes;
                if !throttle(read_bytes) {
                    return Err(CleaningError::Stopped);
                }
            }
        }
        Ok(())
    }

    /// The number of groups. Each is replaced by one segment.
    #[must_use]
    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Writes the segment that will replace group `index`, durably.
    ///
    /// # Errors
    /// See [`CleaningError`]; no files are left behind then.
    pub fn copy(&mut self, index: usize, throttle: &mut ThrottleFn<'_>) -> Result<Copied, CleaningError> {
        let group = self.groups[index].clone();
        let Some(first) = group.first() else { return Ok(Copied(None)) };
        self.keep_markers_of_open(first.base_offset)?;
        let new_error = |error| write_error(error, "cannot create a compacted segment");
        let mut writer = Writer::new(&self.plan, first.base_offset, self.io_bytes).map_err(new_error)?;
        match self.copy_group(&group, &mut writer, throttle) {
            Ok(is_changed) if is_changed || group.len() > 1 => {
                let finished = writer.finish();
                let segment = finished.map_err(|e| write_error(e, "cannot write a compacted segment"))?;
                Ok(Copied(Some(segment)))
            }
            Ok(_) => {
                writer.discard();
                Ok(Copied(None))
            }
            Err(error) => {
                writer.discard();
                Err(error)
            }
        }
    }

    /// Keeps the markers of the transactions that are open in the producer snapshot at `offset`, even if none of their batches is
    /// left. Whoever begins with that snapshot, such as a new replica, would wait for them forever.
    fn keep_markers_of_open(&mut self, offset: Offset) -> Result<(), CleaningError> {
        let CleaningPlan { descriptors, dir, .. } = &self.plan;
        let (producers, _) =
            newest_snapshot(&**descriptors.files(), dir, &mut vec![offset], offset..=offset, 0)?;
        let open = producers.iter().filter(|producer| producer.transaction_first_offset.is_some());
        self.filter.in_transaction.extend(open.map(|producer| producer.producer_id));
        Ok(())
    }

    /// Copies a group. Returns whether anything differs.
    fn copy_group(
        &mut self,
        group: &[SourceSegment],
        writer: &mut Writer,
        throttle: &mut ThrottleFn<'_>,
    ) -> Result<bool, CleaningError> {
        let Self { plan, filter, stats, .. } = self;
        let mut is_changed = false;
        // How much batches may grow before positions no longer fit the index. Each batch that shrinks adds to it.
        let size_bytes = group.iter().map(|source| source.size_bytes).sum::<u64>();
        let mut room = (RELATIVE_MAX as u64).saturating_sub(size_bytes);
        let last_with_data = group.iter().rposition(|source| source.size_bytes > 0);
        for (index, source) in group.iter().enumerate() {
            let mut batches =
                SegmentBatches::new(source, self.io_bytes).map_err(|e| error_in(plan, source, e))?;
            let mut epochs_begun = plan.epoch_changes.partition_point(|start| *start < source.base_offset);
            loop {
                let batch = batches.next_batch().map_err(|error| error_in(plan, source, error))?;
                let Some(batch) = batch else { break };
                let before = writer.size_bytes();
                let ends_group = batch.is_last && Some(index) == last_with_data;
                // An epoch may also begin in the gap before its first batch, or inside it if the log starts there.
                let begun = plan.epoch_changes.partition_point(|start| *start <= batch.header.last_offset());
                let changes_epoch = std::mem::replace(&mut epochs_begun, begun) < begun;
                let bytes_max = room + batch.bytes.len() as u64;
                let retention = filter.judge(&batch, ends_group || changes_epoch, bytes_max)?;
                is_changed |= !matches!(retention, BatchRetention::Unchanged);
                let pushed = match &retention {
                    BatchRetention::Unchanged => writer.push(&batch.header, batch.payload()),
                    BatchRetention::Rewritten(header, payload) => writer.push(header, payload),
                    BatchRetention::Dropped => Ok(()),
                };
                pushed.map_err(|error| write_error(error, "cannot write a compacted segment"))?;
                let read_bytes = batches.take_read_bytes();
                let written_bytes = writer.size_bytes() - before;
                room = bytes_max.saturating_sub(written_bytes);
                stats.read_bytes += read_bytes;
                stats.written_bytes += written_bytes;
                if !throttle(read_bytes + written_bytes) {
                    return Err(CleaningError::Stopped);
                }
            }
        }
        Ok(is_changed)
    }

    /// Takes out of a group what retention has removed since the plan was made, so that the rest can be copied. False if that is
    /// nothing, or if the log was truncated.
    pub fn leave_out_removed(&mut self, log: &LogCleaner<'_>, index: usize) -> bool {
        let start = log.reader().first_stored_offset();
        let group = &mut self.groups[index];
        let count = group.iter().take_while(|source| source.base_offset < start).count();
        if count == 0 || log.is_stale(&self.plan) {
            return false;
        }
        let has_data = group[count..].iter().any(|source| source.size_bytes > 0);
        let count = if has_data { count } else { group.len() };
        self.released.extend(group.drain(..count));
        // Nothing remains of what was copied so far.
        self.filter.in_transaction.clear();
        true
    }

    /// Puts the copied segment in its place.
    ///
    /// # Errors
    /// `Stale` if the log has changed meanwhile (see [`Cleaning::leave_out_removed`]), `Log`.
    pub fn swap(
        &mut self,
        log: &mut LogCleaner<'_>,
        index: usize,
        copied: Copied,
    ) -> Result<(), CleaningError> {
        self.end_indexing(log);
        let Some(segment) = copied.0 else {
            return if log.is_stale(&self.plan) { Err(CleaningError::Stale) } else { Ok(()) };
        };
        let (base_offset, size_bytes) = (segment.base_offset, segment.size_bytes);
        let has_transactions = segment.has_transactions;
        let swapped = log.swap(&self.plan, &self.groups[index], segment, self.filter.now_ms);
        if !matches!(swapped, Ok(Swapped::Done)) {
            writer::remove(&**self.plan.descriptors.files(), &self.plan.dir, base_offset);
        }
        if matches!(swapped, Err(LogError::NoSpace)) {
            return Err(CleaningError::NoSpace);
        }
        match swapped? {
            Swapped::Done => {
                let replaced = std::mem::take(&mut self.groups[index]);
                self.stats.replaced_bytes += replaced.iter().map(|source| source.size_bytes).sum::<u64>();
                self.stats.kept_bytes += size_bytes;
                self.released.extend(replaced);
                let rebuild = || log.reindexing_begin(base_offset);
                self.indexing = has_transactions.then(rebuild);
                Ok(())
            }
            Swapped::Stale => Err(CleaningError::Stale),
        }
    }

    /// Gives the log the index that [`Cleaning::sync_names`] has built. The next swap and the end do that, too.
    pub fn end_indexing(&mut self, log: &mut LogCleaner<'_>) {
        if let Some(indexing) = self.indexing.take() {
            // The first reader that needs the index tries again.
            drop(log.reindexing_end(indexing));
        }
    }

    /// Syncs the new names, closes the files of what was replaced, and finds the aborted transactions of the new segment. Called
    /// without the log's lock, since it may take long.
    ///
    /// # Errors
    /// `Log`.
    pub fn sync_names(&mut self) -> Result<(), CleaningError> {
        self.released.clear();
        if let Some(indexing) = &mut self.indexing {
            indexing.run();
        }
        let synced = self.plan.descriptors.files().sync_dir(&self.plan.dir);
        synced.map_err(|error| write_error(error, "cannot sync the directory with compacted segments"))
    }

    /// Called when all groups are swapped. Returns the offset up to which the log is clean.
    pub fn finish(&mut self, log: &mut LogCleaner<'_>) -> Offset {
        self.end_indexing(log);
        log.note_cleaned(&self.plan, self.filter.map_end)
    }

    /// Removes a copy that is not swapped in, for example because the log was closed meanwhile.
    pub fn discard(&self, copied: Copied) {
        if let Some(segment) = copied.0 {
            segment.retire();
            writer::remove(&**self.plan.descriptors.files(), &self.plan.dir, segment.base_offset);
        }
    }

    /// Statistics so far.
    #[must_use]
    pub fn stats(&self) -> CleaningStats {
        self.stats
    }
}

/// The aborted transactions of the dirty part, and its number of records. Earlier cleanings have removed those before it.
fn read_transactions(
    plan: &CleaningPlan,
    throttle: &mut ThrottleFn<'_>,
) -> Result<(Transactions, u64), CleaningError> {
    let mut transactions = Transactions::new(plan.config.copy.mark());
    let mut records = 0;
    let all = plan.dirty().map(|source| (source, true)).chain(plan.rest.iter().map(|source| (source, false)));
    for (source, is_dirty) in all {
        if !is_dirty && !transactions.is_open() {
            break;
        }
        let walked = transactions.walk(source, |header| {
            records += if is_dirty { u64::from(header.records_count.unsigned_abs()) } else { 0 };
            // Headers are few bytes, but may take long to read.
            throttle(0)
        });
        if !walked.map_err(|error| error_in(plan, source, error))? {
            return Err(CleaningError::Stopped);
        }
    }
    transactions.close();
    Ok((transactions, records))
}

/// Groups the segments that begin below `end`. Each group fits one segment, by `segment.bytes`, by the size of its index, and by
/// relative offsets of 31 bits. The segments are taken out of the plan, so that nothing else holds their files.
fn group(plan: &mut CleaningPlan, end: Offset) -> Vec<Vec<SourceSegment>> {
    let mut groups: Vec<Vec<SourceSegment>> = Vec::new();
    let segment_bytes = plan.config.segment_bytes.min(RELATIVE_MAX as u64);
    let sources = std::mem::take(&mut plan.sources);
    for source in sources.into_iter().filter(|source| source.base_offset < end) {
        let fits = groups.last().is_some_and(|group| {
            let sum = |of: fn(&SourceSegment) -> u64| group.iter().map(of).sum::<u64>() + of(&source);
            sum(|source| source.size_bytes) <= segment_bytes
                && sum(|source| source.index_bytes) <= plan.config.segment_index_bytes
                && source.next_offset.0 - group[0].base_offset.0 <= RELATIVE_MAX
        });
        match groups.last_mut().filter(|_| fits) {
            Some(group) => group.push(source),
            None => groups.push(vec![source]),
        }
    }
    groups.retain(|group| group.iter().any(|source| source.size_bytes > 0));
    groups
}

fn error_in(plan: &CleaningPlan, source: &SourceSegment, error: impl Into<SegmentError>) -> CleaningError {
    let path = segment_path(&plan.dir, source.base_offset, "log");
    CleaningError::Log(read_error(&path, source.base_offset, error.into()))
}

fn write_error(error: io::Error, what: &str) -> CleaningError {
    if is_no_space(&error) { CleaningError::NoSpace } else { CleaningError::Log(LogError::io(what, error)) }
}
