//! The end of the log: appending, and closing one segment to begin the next.

use std::io::{self, IoSlice};

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{Batch, BatchHeader, HEADER_BYTES};

use super::journaled::Acknowledged;
use super::snapshots::Snapshot;
use super::{Log, LogConfig, LogError};
use crate::aborts::{SEGMENT_ABORTS_MAX, SealedIndex};
use crate::index::{IndexEntry, OffsetEntry, TimeEntry};
use crate::producers::EndMarker;
use crate::segment::{RELATIVE_MAX, Segment};

/// Batches that one call writes at most. Each takes two pieces, the filler behind them one; the system accepts 1,024 pieces.
const TOGETHER_MAX: usize = 511;
/// Bytes that one call writes, unless one batch alone is larger. For larger writes the page cache looks for such large pages that
/// it becomes expensive.
const TOGETHER_BYTES_MAX: u64 = 1 << 20;

/// While copied batches come faster than their segments are synced, `segment.bytes` counts as at least this.
const HURRIED_SEGMENT_BYTES_MIN: u64 = 1 << 20;

/// What a segment holds, including batches that are about to be written.
struct Fill {
    size_bytes: u64,
    first_timestamp: Option<i64>,
    /// Batches that are not in the indexes yet: each may add an entry.
    batches: usize,
}

impl Fill {
    fn of(segment: &Segment) -> Self {
        Self { size_bytes: segment.size_bytes, first_timestamp: segment.first_timestamp, batches: 0 }
    }

    fn take(&mut self, header: &BatchHeader) {
        if self.size_bytes == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        }
        self.size_bytes += header.size_bytes() as u64;
        self.batches += 1;
    }
}

/// Checks that a batch can follow a log that ends at `end`, in a segment of at most `bytes_max`.
fn check_batch(end: Offset, bytes_max: u64, header: &BatchHeader, payload: &[u8]) -> Result<(), LogError> {
    let invalid = |why: String| Err(LogError::InvalidAppend(why));
    if header.base_offset < end || header.last_offset_delta < 0 {
        let (first, last) = (header.base_offset, header.last_offset());
        return invalid(format!("it holds offsets {first} to {last}, the log ends at {end}"));
    }
    if header.size_bytes() != HEADER_BYTES + payload.len() {
        return invalid(format!("its length says {} bytes", header.size_bytes()));
    }
    if header.size_bytes() as u64 > bytes_max.min(RELATIVE_MAX as u64) {
        return invalid(format!("{} bytes do not fit a segment", header.size_bytes()));
    }
    Ok(())
}

impl Log {
    /// Appends one batch by one positioned write. `header.base_offset` is [`Log::end_offset`] (or above, where a compacted leader
    /// has a gap), and the header has its leader epoch; `payload` is what follows the 61 bytes. The caller has validated the batch.
    ///
    /// # Errors
    /// `NoSpace` (the log is unchanged), `InvalidAppend` (nothing was written), `Failed`; `Io` if too many files are open.
    pub fn append(&mut self, header: &BatchHeader, payload: &[u8], now_ms: i64) -> Result<(), LogError> {
        self.append_as(Acknowledged::BeforeSync, header, payload, now_ms)
    }

    /// Like [`Log::append`], but a small batch that is acknowledged only after a sync may stay in memory.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn append_as(
        &mut self,
        acknowledged: Acknowledged,
        header: &BatchHeader,
        payload: &[u8],
        now_ms: i64,
    ) -> Result<(), LogError> {
        self.store.check_usable()?;
        self.store.check_descriptors()?;
        check_batch(self.end_offset(), self.config.segment_bytes, header, payload)?;
        self.make_room(header, acknowledged, now_ms)?;
        self.store.write(
            self.config.segment_bytes,
            &mut [IoSlice::new(&header.encode()), IoSlice::new(payload), IoSlice::new(&[])],
            acknowledged,
        )?;
        self.note(header, payload, now_ms);
        Ok(())
    }

    /// Appends batches fetched from a leader, with as few writes as their segments allow: the larger a write, the less each byte
    /// costs. `segment.bytes` does not limit a batch here, since it may have been larger when the leader appended it. An offset gap
    /// before a batch is recorded durably first, and with it any further ones below `gaps_below`.
    ///
    /// # Errors
    /// As [`Log::append`], and `Io`. Some of the batches may have been appended.
    pub fn append_fetched(
        &mut self,
        acknowledged: Acknowledged,
        batches: &[Batch<'_>],
        gaps_below: Offset,
        now_ms: i64,
    ) -> Result<(), LogError> {
        self.store.check_usable()?;
        self.store.check_descriptors()?;
        let mut rest = batches;
        while let Some(first) = rest.first() {
            let header = first.header();
            check_batch(self.end_offset(), u64::MAX, header, first.payload())?;
            if header.base_offset > self.end_offset() {
                self.store.begin_before_gap(header)?;
                self.write_buffer()?;
                self.store.allow_gaps(
                    header.base_offset,
                    gaps_below.max(self.copy_mark().copied_gaps_below(rest)),
                )?;
            }
            self.make_room(header, acknowledged, now_ms)?;
            let (together, behind) = rest.split_at(self.writable_together(rest, now_ms)?);
            let heads: Vec<_> = together.iter().map(|batch| batch.header().encode()).collect();
            let parts = heads.iter().zip(together);
            let parts = parts.flat_map(|(head, batch)| [IoSlice::new(head), IoSlice::new(batch.payload())]);
            self.store.write(
                self.config.segment_bytes,
                &mut parts.chain([IoSlice::new(&[])]).collect::<Vec<_>>(),
                acknowledged,
            )?;
            together.iter().for_each(|batch| self.note(batch.header(), batch.payload(), now_ms));
            rest = behind;
        }
        Ok(())
    }

    /// How many of the batches certainly fit the active segment one after the other. The first one does, so at least 1; where it is
    /// not certain, the next write decides.
    fn writable_together(&self, batches: &[Batch<'_>], now_ms: i64) -> Result<usize, LogError> {
        let (Some(active), Some(first)) = (self.store.segments.back(), batches.first()) else { return Ok(1) };
        let mut fill = Fill::of(active);
        fill.take(first.header());
        let mut end = first.header().next_offset();
        let mut count = 1;
        for batch in batches.iter().skip(1).take(TOGETHER_MAX - 1) {
            let header = batch.header();
            let is_next = (header.base_offset == end || header.base_offset <= self.store.gaps_below)
                && check_batch(end, u64::MAX, header, batch.payload()).is_ok()
                && fill.size_bytes - active.size_bytes + header.size_bytes() as u64 <= TOGETHER_BYTES_MAX;
            if !is_next || self.is_roll_due(active, &fill, header, now_ms)? {
                break;
            }
            fill.take(header);
            end = header.next_offset();
            count += 1;
        }
        Ok(count)
    }

    /// Makes sure that the active segment can take this batch.
    fn make_room(
        &mut self,
        header: &BatchHeader,
        acknowledged: Acknowledged,
        now_ms: i64,
    ) -> Result<(), LogError> {
        match self.store.segments.back() {
            None if self.store.journaled.may_buffer(header.size_bytes() as u64, acknowledged) => {
                self.store.defer_first_segment(header.base_offset)
            }
            None => self.store.begin_first_segment(header.base_offset),
            Some(active) if self.is_roll_due(active, &Fill::of(active), header, now_ms)? => {
                // If the segment began behind a gap, a crash could leave a log that ends there without a batch. As the leader's, its
                // end would never be committed. And after a failed write, the next batch may be one from within the gap.
                let does_fit = header.last_offset().0 - self.end_offset().0 <= RELATIVE_MAX;
                let is_gap_known = self.is_below_mark() || header.base_offset <= self.store.gaps_below;
                let base_offset =
                    if does_fit && is_gap_known { self.end_offset() } else { header.base_offset };
                self.roller().roll_at(base_offset)
            }
            Some(_) => Ok(()),
        }
    }

    /// Updates the log's state after a batch was written at the end.
    pub(super) fn note(&mut self, header: &BatchHeader, payload: &[u8], now_ms: i64) {
        let (end, mark) = (self.end_offset(), self.copy_mark().copied().end);
        self.store.segments.note(header, self.config.index_interval_bytes, now_ms);
        self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        if self
            .store
            .journaled
            .journal()
            .is_some_and(|it| header.size_bytes() as u64 > it.limits().large_bytes())
        {
            self.store.durability.require_direct_sync();
        }
        // A marker that cannot be read ends its transaction all the same.
        let marker = EndMarker::of(header, payload).unwrap_or_default();
        let ended = self.producers.replay_after(end, header, marker, mark, now_ms);
        if header.attributes.is_transactional() {
            self.unstable.note(header, ended);
            if let Some(aborts) = self.store.segments.active_mut().and_then(|active| active.aborts.as_mut()) {
                aborts.note(ended);
            }
        }
        self.store.assert_ends(&self.snapshots);
    }

    /// Whether the batch needs a new segment by Kafka's rules: size, time by the batches' timestamps (or by the clock, if the first
    /// has none), a full index, or offsets that do not fit its 31 bits.
    fn is_roll_due(
        &self,
        active: &Segment,
        fill: &Fill,
        header: &BatchHeader,
        now_ms: i64,
    ) -> Result<bool, LogError> {
        if fill.size_bytes == 0 {
            // An empty segment takes any batch whose offsets fit.
            return Ok(header.last_offset().0 - active.base_offset.0 > RELATIVE_MAX);
        }
        let size_bytes = fill.size_bytes + header.size_bytes() as u64;
        // One append of copies may span years, and thousands of segments by the topic's settings. Each would keep a file open until
        // it is synced, and take several syncs.
        let is_hurried = self.is_below_mark() && self.has_unsynced_segments();
        let bytes_min = if is_hurried { HURRIED_SEGMENT_BYTES_MIN } else { 0 };
        if size_bytes > self.config.segment_bytes.clamp(bytes_min, RELATIVE_MAX as u64)
            || header.last_offset().0 - active.base_offset.0 > RELATIVE_MAX
        {
            return Ok(true);
        }
        let aborts = active.aborts.as_ref().map_or(0, |aborts| aborts.entries.len());
        if header.attributes.is_control() && aborts + fill.batches >= SEGMENT_ABORTS_MAX {
            return Ok(true);
        }
        if is_hurried {
            return Ok(false);
        }
        let age_ms = match fill.first_timestamp {
            Some(first) if first >= 0 => header.max_timestamp.saturating_sub(first),
            Some(_) | None => self.store.segments.begun_ms().map_or(0, |begun| now_ms.saturating_sub(begun)),
        };
        if age_ms > self.segment_ms() - self.jitter_ms() {
            return Ok(true);
        }
        let index_bytes = usize::try_from(self.config.segment_index_bytes).unwrap_or(usize::MAX);
        let is_full = |len: io::Result<usize>, entry_bytes: usize, spare: usize| {
            len.map(|len| len + fill.batches + spare >= (index_bytes / entry_bytes).max(1 + spare))
                .map_err(|error| LogError::read("cannot read an index", error))
        };
        Ok(is_full(active.indexes.offsets.len(), OffsetEntry::BYTES, 0)?
            || is_full(active.indexes.times.len(), TimeEntry::BYTES, 1)?)
    }

    /// As in Kafka, a compacted log closes its segments early enough to be cleaned in time.
    fn segment_ms(&self) -> i64 {
        let LogConfig { segment_ms, max_compaction_lag_ms, compact_enabled, .. } = self.config;
        if compact_enabled { segment_ms.min(max_compaction_lag_ms) } else { segment_ms }
    }

    /// A share of `segment.jitter.ms` that differs from log to log and from segment to segment.
    fn jitter_ms(&self) -> i64 {
        let jitter = self.config.segment_jitter_ms.min(self.segment_ms());
        if jitter <= 0 {
            return 0;
        }
        let base = self.store.segments.back().map_or(0, |active| active.base_offset.0);
        let name = self.store.dir.as_os_str().as_encoded_bytes();
        i64::from(crc_fast::crc32_iscsi(name) ^ crc_fast::crc32_iscsi(&base.to_be_bytes())) % jitter
    }

    /// Gives a log without files its first segment, unless it begins at 0. Only that file's name tells the next opening where the log
    /// begins, and there may be no records for a long time. The next sync makes it durable. Without that file, the replica would assign
    /// offsets from 0 again as a leader.
    ///
    /// # Errors
    /// `Failed`. `NoSpace`, and `Io` if too many files are open: no segment was made.
    pub fn keep_start(&mut self) -> Result<(), LogError> {
        self.store.check_usable()?;
        if !self.store.segments.is_empty() || self.end_offset() == Offset(0) {
            return Ok(());
        }
        self.store.begin_first_segment(self.end_offset())
    }

    /// Closes the active segment and begins a new one; does nothing if the active one is empty.
    ///
    /// # Errors
    /// `NoSpace` (the active segment stays), `Failed`, `Io`.
    pub fn roll(&mut self) -> Result<(), LogError> {
        self.roller().roll()
    }

    /// Writes the active segment's indexes. With `is_synced`, that of aborted transactions is synced if it matters.
    pub(super) fn seal_active(&mut self, is_synced: bool) -> Result<(), LogError> {
        let Some(active) = self.store.segments.active_mut() else { return Ok(()) };
        let sealed = active.seal();
        let aborts = self.store.close_abort_index(&self.producers, self.store.segments.len() - 1);
        let is_synced = is_synced && aborts.as_ref().is_some_and(SealedIndex::has_transactions);
        if is_synced {
            self.store.durability.note_names();
        }
        let write = |()| aborts.map_or(Ok(()), |aborts| aborts.write(self.store.files(), is_synced));
        sealed.and_then(write).map_err(|error| self.store.fence("cannot write an index", &error))
    }

    /// Writes the producer snapshot for the end of the log.
    fn write_snapshot(&mut self) -> io::Result<()> {
        if !self.snapshots.has_one_at(self.end_offset()) {
            let snapshot = Snapshot::of(&self.producers, &self.store.dir, self.end_offset());
            if snapshot.write(self.store.files())? {
                self.snapshots.set_last(Some(self.end_offset()));
            }
        }
        Ok(())
    }

    /// Syncs everything and writes indexes and producer snapshot, so that the log can be opened as clean. Nothing can be appended
    /// afterwards.
    ///
    /// # Errors
    /// `Failed`; `Io` if too many files are open, or there is no room for the leader epochs.
    pub fn close(&mut self) -> Result<(), LogError> {
        self.store.check_usable()?;
        self.store.cut_filler()?;
        self.store.write_segment_list();
        if self.store.is_changed && !self.store.segments.is_empty() {
            self.seal_active(true)?;
            if let Err(error) = self.write_snapshot() {
                return Err(self.store.fence("cannot write a producer snapshot", &error));
            }
            self.epochs.make_due();
        }
        if self.is_dirty() {
            self.sync()?;
        }
        if self.epochs.is_due() {
            // A clean opening does not look for them in the batches.
            let error = io::Error::other("no space left, or no free file descriptor");
            return Err(LogError::io("cannot write leader epochs", error));
        }
        self.store.sync_cut()?;
        assert!(!self.is_dirty(), "a clean log has nothing left to sync");
        self.store.assert_invariants(&self.epochs, &self.snapshots);
        self.store.fenced = Some("it is closed".into());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::records::{Batches, Builder, Compression};

    use super::*;
    use crate::descriptors::Descriptors;
    use crate::files::Files as _;
    use crate::files::faulty::{Fault, FaultyFiles, Operation};
    use crate::log::active::FILLER_BLOCK_BYTES;
    use crate::log::{OpenFrom, RecoveryReport};

    const DIR: &str = "/t-0";

    fn open(files: &FaultyFiles, clean: bool) -> (Log, RecoveryReport) {
        let config = LogConfig { segment_bytes: 1 << 20, ..LogConfig::default() };
        let from = OpenFrom { clean, ..OpenFrom::default() };
        Log::open(&Descriptors::new(files.shared(), 8), DIR.into(), config, from, 0).unwrap()
    }

    fn try_append(log: &mut Log) -> Result<(), LogError> {
        let mut builder = Builder::new(Compression::None).base_offset(log.end_offset());
        builder.append(0, None, Some(&[1; 20_000]), &[]).unwrap();
        let batch = builder.finish().unwrap();
        log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0)
    }

    fn append(log: &mut Log) {
        try_append(log).unwrap();
    }

    fn file_sizes(files: &FaultyFiles) -> Vec<u64> {
        let entries = files.list(DIR.as_ref()).unwrap().into_iter();
        entries.filter(|entry| entry.name.ends_with(".log")).map(|entry| entry.size_bytes).collect()
    }

    #[test]
    fn only_a_segment_in_use_goes_on_with_filler() {
        let files = FaultyFiles::new();
        let (mut log, _) = open(&files, false);
        append(&mut log);
        assert_eq!(file_sizes(&files), [log.size_bytes()], "no filler at the beginning of a segment");
        append(&mut log);
        assert_eq!(file_sizes(&files), [FILLER_BLOCK_BYTES as u64]);
        drop(log);

        let (mut log, report) = open(&files, false);
        assert_eq!((log.end_offset(), report.cut_bytes), (Offset(2), 0), "nothing was lost");
        assert_eq!(file_sizes(&files), [log.size_bytes()]);
        append(&mut log);
        append(&mut log);
        assert_eq!(file_sizes(&files), [2 * FILLER_BLOCK_BYTES as u64]);
        let closed_bytes = log.size_bytes();
        log.roll().unwrap();
        append(&mut log);
        append(&mut log);
        assert_eq!(file_sizes(&files), [closed_bytes, FILLER_BLOCK_BYTES as u64]);
        log.close().unwrap();
        assert_eq!(file_sizes(&files), [closed_bytes, log.size_bytes() - closed_bytes]);
        assert_eq!(open(&files, true).0.end_offset(), Offset(6));
    }

    #[test]
    fn a_batch_behind_a_gap_that_finds_no_room_leaves_the_gap_to_others() {
        let files = FaultyFiles::new();
        let (mut log, _) = open(&files, false);
        append(&mut log);
        let mut builder = Builder::new(Compression::None).base_offset(Offset(20));
        builder.append(0, None, Some(&vec![1; 1 << 20]), &[]).unwrap();
        let bytes = builder.finish().unwrap();
        let batches: Vec<_> = Batches::new(&bytes).map(Result::unwrap).collect();
        let (operation, path_suffix) = (Operation::Write, ".log".to_owned());
        let error = io::ErrorKind::StorageFull;
        files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 0 });
        assert!(matches!(
            log.append_fetched(Acknowledged::BeforeSync, &batches, Offset(0), 0),
            Err(LogError::NoSpace)
        ));
        files.heal();
        append(&mut log);
        log.append_fetched(Acknowledged::BeforeSync, &batches, Offset(0), 0).unwrap();
        log.sync().unwrap();
        drop(log);
        assert_eq!(open(&files, false).0.end_offset(), Offset(21));
    }

    /// The producer got an error for it.
    #[test]
    fn a_batch_goes_with_the_filler_that_does_not_fit() {
        let files = FaultyFiles::new();
        let (mut log, _) = open(&files, false);
        append(&mut log);
        let (operation, path_suffix) = (Operation::Write, ".log".to_owned());
        let error = io::ErrorKind::StorageFull;
        files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 30_000 });
        assert!(matches!(try_append(&mut log), Err(LogError::NoSpace)));
        assert_eq!((file_sizes(&files), log.end_offset()), (vec![log.size_bytes()], Offset(1)));
        files.heal();
        append(&mut log);
        assert_eq!(file_sizes(&files), [FILLER_BLOCK_BYTES as u64]);
    }
}
