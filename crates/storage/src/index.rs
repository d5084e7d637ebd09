//! A segment's sparse indexes in Kafka's formats: `.index` (relative last offset of a batch, position of the batch; 8 bytes an
//! entry) and `.timeindex` (highest timestamp so far, relative offset of the batch that has it; 12 bytes). New entries are kept in
//! memory and written in groups; written ones are read back a block at a time. Nothing here needs to be durable: what is missing or
//! wrong is rebuilt from the log.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use crc_fast::{CrcAlgorithm, Digest};

use crate::descriptors::{DescriptorSlot, Descriptors};
use crate::files::{Open, ReadMode, is_unreadable, read_into};

/// Entries of a block. A block is read and kept in memory as a whole.
const BLOCK_ENTRIES: usize = 512;
/// Unwritten entries that are worth a write.
const FLUSH_ENTRIES: usize = 128;
/// With this many unwritten entries, they are written without waiting for the next sync: it may be far off, and there are many logs.
const PENDING_MAX: usize = 512;
/// Entries that are read at once for a checksum.
const CHECKSUM_ENTRIES: usize = 8192;

/// An entry of one of the two indexes.
pub(crate) trait IndexEntry: Copy + std::fmt::Debug + Send + Sync + 'static {
    /// Bytes on disk.
    const BYTES: usize;
    fn encode(&self, out: &mut Vec<u8>);
    fn decode(bytes: &[u8]) -> Self;
    /// Whether this is what a preallocated file holds after its last entry.
    fn is_blank(&self) -> bool;
}

/// The batch that ends with this offset begins at this position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    /// Offset of the batch's last record minus the segment's base offset.
    pub(crate) relative_last: u32,
    /// Where the batch begins.
    pub(crate) position: u32,
}

/// A batch whose highest timestamp is higher than that of every batch before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    pub(crate) timestamp: i64,
    /// Last offset of the batch minus the segment's base offset.
    pub(crate) relative_offset: u32,
}

impl IndexEntry for OffsetEntry {
    const BYTES: usize = 8;

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.relative_last.to_be_bytes());
        out.extend_from_slice(&self.position.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Self {
        Self { relative_last: u32_at(bytes, 0), position: u32_at(bytes, 4) }
    }

    fn is_blank(&self) -> bool {
        // The batch at position 0 never gets an entry.
        self.position == 0
    }
}

impl IndexEntry for TimeEntry {
    const BYTES: usize = 12;

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.timestamp.to_be_bytes());
        out.extend_from_slice(&self.relative_offset.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Self {
        let timestamp = i64::from(u32_at(bytes, 0)) << 32 | i64::from(u32_at(bytes, 4));
        Self { timestamp, relative_offset: u32_at(bytes, 8) }
    }

    fn is_blank(&self) -> bool {
        self.timestamp == 0 && self.relative_offset == 0
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes[at..].first_chunk::<4>().map_or(0, |chunk| u32::from_be_bytes(*chunk))
}

/// One index file of one segment, and the entries that are not in it yet.
#[derive(Debug)]
pub(crate) struct SparseIndex<E> {
    slot: DescriptorSlot,
    inner: Mutex<Inner<E>>,
}

#[derive(Debug)]
struct Inner<E> {
    /// Number of entries in the file; `None` until it is needed.
    in_file: Option<usize>,
    pending: Vec<E>,
    /// The segment is out of the log. Nothing is written any more, since another file may have its name.
    is_retired: bool,
    /// The file may hold entries that are not valid.
    is_stale: bool,
    /// The block that was read last. It stays in memory as long as the file is open.
    block: Weak<Block<E>>,
}

/// Consecutive entries of the file.
#[derive(Debug)]
struct Block<E> {
    /// Index of the first one.
    first: usize,
    entries: Box<[E]>,
}

/// The entries on both sides of a place in an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Neighbours<E> {
    /// The last entry for which the predicate was true.
    pub(crate) before: Option<E>,
    /// The first entry for which it was false.
    pub(crate) after: Option<E>,
}

impl<E: IndexEntry> SparseIndex<E> {
    /// The index in the file `path`, which may be absent. With `is_new`, the file's contents are ignored.
    pub(crate) fn new(descriptors: &Arc<Descriptors>, path: PathBuf, is_new: bool) -> Self {
        let in_file = is_new.then_some(0);
        Self {
            slot: descriptors.slot(path, Open::Create),
            inner: Mutex::new(Inner {
                in_file,
                pending: Vec::new(),
                is_retired: false,
                is_stale: is_new,
                block: Weak::new(),
            }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner<E>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an entry after all others.
    pub(crate) fn push(&self, entry: E) {
        self.lock().pending.push(entry);
    }

    /// How many entries there are.
    pub(crate) fn len(&self) -> io::Result<usize> {
        let mut inner = self.lock();
        inner.reading(|inner| Ok(inner.in_file(&self.slot, ReadMode::Blocking)? + inner.pending.len()))
    }

    /// The last entry.
    pub(crate) fn last(&self) -> io::Result<Option<E>> {
        Ok(self.neighbours(|_| true)?.before)
    }

    /// The place where `is_before` changes from true to false. Reads little, and nothing if the place is in the block in memory.
    pub(crate) fn neighbours(&self, is_before: impl Fn(&E) -> bool) -> io::Result<Neighbours<E>> {
        self.neighbours_in(ReadMode::Blocking, is_before)
    }

    /// Like [`SparseIndex::neighbours`], but reads the file in this mode.
    pub(crate) fn neighbours_in(
        &self,
        mode: ReadMode,
        is_before: impl Fn(&E) -> bool,
    ) -> io::Result<Neighbours<E>> {
        self.lock().reading(|inner| {
            let in_file = inner.in_file(&self.slot, mode)?;
            let index = match inner.pending.first() {
                Some(first) if is_before(first) => in_file + inner.pending.partition_point(&is_before),
                _ => inner.partition_point_in_file(&self.slot, mode, in_file, &is_before)?,
            };
            let before =
                index.checked_sub(1).map(|before| inner.get(&self.slot, mode, before)).transpose()?;
            let has_after = index < in_file + inner.pending.len();
            let after = has_after.then(|| inner.get(&self.slot, mode, index)).transpose()?;
            Ok(Neighbours { before, after })
        })
    }

    /// Removes all entries. The file stays as it is until the next flush.
    pub(crate) fn clear(&self) {
        let (pending, block) = (Vec::new(), Weak::new());
        *self.lock() = Inner { in_file: Some(0), pending, is_retired: false, is_stale: true, block };
    }

    /// Removes the entries from the first one on for which `is_kept` is false.
    pub(crate) fn truncate(&self, is_kept: impl Fn(&E) -> bool) -> io::Result<()> {
        let mut inner = self.lock();
        let (in_file, kept_in_file) = inner.reading(|inner| {
            let in_file = inner.in_file(&self.slot, ReadMode::Blocking)?;
            Ok((in_file, inner.partition_point_in_file(&self.slot, ReadMode::Blocking, in_file, &is_kept)?))
        })?;
        if kept_in_file < in_file {
            inner.pending.clear();
        } else {
            let kept = inner.pending.partition_point(&is_kept);
            inner.pending.truncate(kept);
        }
        inner.in_file = Some(kept_in_file);
        inner.block = Weak::new();
        if in_file == 0 && !inner.is_stale {
            return Ok(());
        }
        let file = self.slot.get_existing();
        match file.and_then(|file| file.set_len((kept_in_file * E::BYTES) as u64)) {
            Err(error) if in_file == 0 && error.kind() == io::ErrorKind::NotFound => Ok(()),
            // Old contents of the file are removed by the next flush.
            Err(error) if in_file == 0 && crate::files::is_passing(&error) => Ok(()),
            Err(error) => Err(error),
            Ok(()) => {
                inner.is_stale = false;
                Ok(())
            }
        }
    }

    /// Whether there are enough unwritten entries for a [`SparseIndex::flush`].
    pub(crate) fn wants_flush(&self) -> bool {
        self.lock().pending.len() >= FLUSH_ENTRIES
    }

    /// Whether there are too many unwritten entries to wait for the next sync.
    pub(crate) fn is_overfull(&self) -> bool {
        self.lock().pending.len() >= PENDING_MAX
    }

    /// The file was renamed to `path`.
    pub(crate) fn moved_to(&self, path: &Path) {
        self.slot.moved_to(path);
    }

    /// Whether all entries are in the file.
    pub(crate) fn is_written(&self) -> bool {
        let inner = self.lock();
        inner.pending.is_empty() && !inner.is_stale
    }

    /// Stops all writes.
    pub(crate) fn retire(&self) {
        self.lock().is_retired = true;
    }

    /// Writes the new entries, durably. A full disk is no error, nor is a lack of file descriptors.
    pub(crate) fn flush_and_sync(&self) -> io::Result<()> {
        let file = self.flush().and_then(|()| {
            let inner = self.lock();
            if inner.is_retired || inner.is_stale { Ok(None) } else { self.slot.get().map(Some) }
        });
        match file {
            Ok(Some(file)) => file.sync_data(),
            Ok(None) => Ok(()),
            Err(error) if crate::files::is_passing(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Writes the new entries. If the disk is full or no file descriptor is left, they stay in memory; this is no error.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let mut inner = self.lock();
        if inner.is_retired {
            return Ok(());
        }
        let in_file = inner.reading(|inner| inner.in_file(&self.slot, ReadMode::Blocking))?;
        if inner.pending.is_empty() && !inner.is_stale {
            return Ok(());
        }
        let mut bytes = Vec::with_capacity(inner.pending.len() * E::BYTES);
        inner.pending.iter().for_each(|entry| entry.encode(&mut bytes));
        let position = in_file * E::BYTES;
        let written = self.slot.get().and_then(|file| {
            file.write_all_at(&mut [IoSlice::new(&bytes)], position as u64)?;
            // Old contents of the file must not look like entries.
            file.set_len((position + bytes.len()) as u64)
        });
        match written {
            Err(error) if crate::files::is_passing(&error) => Ok(()),
            Err(error) => Err(error),
            Ok(()) => {
                inner.in_file = Some(in_file + inner.pending.len());
                inner.pending = Vec::new();
                inner.is_stale = false;
                inner.block = Weak::new();
                Ok(())
            }
        }
    }
}

/// The two indexes of a segment. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Indexes {
    pub(crate) offsets: Arc<SparseIndex<OffsetEntry>>,
    pub(crate) times: Arc<SparseIndex<TimeEntry>>,
}

impl Indexes {
    /// See [`SparseIndex::new`]. `path` gives a file's path by its extension.
    pub(crate) fn new(descriptors: &Arc<Descriptors>, path: impl Fn(&str) -> PathBuf, is_new: bool) -> Self {
        Self {
            offsets: Arc::new(SparseIndex::new(descriptors, path("index"), is_new)),
            times: Arc::new(SparseIndex::new(descriptors, path("timeindex"), is_new)),
        }
    }

    /// Writes the new entries. Offsets are written only once all times are in their file: `Segment::max_timestamp` relies on the time
    /// index up to the last batch in the offset index. If a crash kept only that batch's entry, a timestamp before it would be missed.
    pub(crate) fn flush(&self) -> io::Result<()> {
        self.times.flush()?;
        if self.times.is_written() { self.offsets.flush() } else { Ok(()) }
    }

    /// Like [`Indexes::flush`], but durable.
    pub(crate) fn flush_and_sync(&self) -> io::Result<()> {
        self.times.flush_and_sync()?;
        if self.times.is_written() { self.offsets.flush_and_sync() } else { Ok(()) }
    }

    /// Stops all writes.
    pub(crate) fn retire(&self) {
        self.offsets.retire();
        self.times.retire();
    }

    /// Whether the files of offsets and times hold at least so many entries.
    pub(crate) fn have_written(&self, [offsets, times]: [usize; 2]) -> bool {
        let has_offsets = self.offsets.lock().in_file >= Some(offsets);
        has_offsets && self.times.lock().in_file >= Some(times)
    }

    /// Takes so many entries in the files of offsets and times as valid again, after [`SparseIndex::clear`].
    pub(crate) fn keep_written(&self, [offsets, times]: [usize; 2]) {
        self.offsets.lock().in_file = Some(offsets);
        self.times.lock().in_file = Some(times);
    }

    /// The files were renamed. `path` gives their new paths by their extensions.
    pub(crate) fn moved_to(&self, path: impl Fn(&str) -> PathBuf) {
        self.offsets.moved_to(&path("index"));
        self.times.moved_to(&path("timeindex"));
    }

    /// Like [`Indexes::moved_to`], for copies of the files.
    pub(crate) fn copied_to(&self, path: impl Fn(&str) -> PathBuf) {
        self.offsets.slot.copied_to(&path("index"));
        self.times.slot.copied_to(&path("timeindex"));
    }
}

/// Running checksums of the files of offsets and times, each with the number of entries that it covers.
#[derive(Debug)]
pub(crate) struct IndexChecksums([(usize, Digest); 2]);

impl Default for IndexChecksums {
    fn default() -> Self {
        Self([(0, Digest::new(CrcAlgorithm::Crc32Iscsi)); 2])
    }
}

impl IndexChecksums {
    /// The checksums of so many entries. Reads only those that earlier calls have not read.
    pub(crate) fn advance(&mut self, indexes: &Indexes, entries: [usize; 2]) -> io::Result<[u32; 2]> {
        let files = [(&indexes.offsets.slot, OffsetEntry::BYTES), (&indexes.times.slot, TimeEntry::BYTES)];
        let mut bytes = Vec::new();
        for (((done, digest), (slot, entry_bytes)), wanted) in self.0.iter_mut().zip(files).zip(entries) {
            while *done < wanted {
                let count = CHECKSUM_ENTRIES.min(wanted - *done);
                read_into(
                    &*slot.get_existing()?,
                    &mut bytes,
                    count * entry_bytes,
                    (*done * entry_bytes) as u64,
                )?;
                digest.update(&bytes);
                *done += count;
            }
        }
        Ok(self.0.map(|(_, digest)| digest.finalize() as u32))
    }
}

impl<E: IndexEntry> Inner<E> {
    /// Runs `read`. If the file is cut short or cannot be read, runs it again without the file's entries: readers then find their
    /// batches by the headers.
    fn reading<T>(&mut self, read: impl Fn(&mut Self) -> io::Result<T>) -> io::Result<T> {
        match read(self) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof || is_unreadable(&error) => {
                (self.in_file, self.is_stale, self.block) = (Some(0), true, Weak::new());
                read(self)
            }
            result => result,
        }
    }

    fn in_file(&mut self, slot: &DescriptorSlot, mode: ReadMode) -> io::Result<usize> {
        if let Some(in_file) = self.in_file {
            return Ok(in_file);
        }
        let size_bytes = slot.get()?.size_bytes()?;
        let count = usize::try_from(size_bytes).unwrap_or(usize::MAX) / E::BYTES;
        // After an unclean stop, Kafka leaves preallocated files: zeros after the last entry.
        let (mut low, mut high) = (0, count);
        while low < high {
            let middle = low.midpoint(high);
            if read_entry::<E>(slot, mode, middle)?.is_blank() { high = middle } else { low = middle + 1 }
        }
        self.in_file = Some(low);
        Ok(low)
    }

    fn get(&mut self, slot: &DescriptorSlot, mode: ReadMode, index: usize) -> io::Result<E> {
        let in_file = self.in_file(slot, mode)?;
        if index >= in_file {
            return self.pending.get(index - in_file).copied().ok_or_else(|| io::ErrorKind::NotFound.into());
        }
        if let Some(block) = self.block(slot)
            && let Some(entry) = index.checked_sub(block.first).and_then(|at| block.entries.get(at))
        {
            return Ok(*entry);
        }
        read_entry(slot, mode, index)
    }

    fn block(&self, slot: &DescriptorSlot) -> Option<Arc<Block<E>>> {
        self.block.upgrade().inspect(|_| slot.touch())
    }

    fn partition_point_in_file(
        &mut self,
        slot: &DescriptorSlot,
        mode: ReadMode,
        in_file: usize,
        is_before: &impl Fn(&E) -> bool,
    ) -> io::Result<usize> {
        if in_file == 0 {
            return Ok(0);
        }
        let (mut low, mut high) = (0, in_file.div_ceil(BLOCK_ENTRIES));
        if let Some(Block { first, entries }) = self.block(slot).as_deref()
            && let (Some(head), Some(tail)) = (entries.first(), entries.last())
            && is_before(head)
            && (!is_before(tail) || first + entries.len() == in_file)
        {
            return Ok(first + entries.partition_point(is_before));
        }
        // Finds the last block whose first entry lies before the place.
        while low + 1 < high {
            let middle = low.midpoint(high);
            if is_before(&read_entry(slot, mode, middle * BLOCK_ENTRIES)?) {
                low = middle
            } else {
                high = middle
            }
        }
        let first = low * BLOCK_ENTRIES;
        let entries = read_entries(slot, mode, first, BLOCK_ENTRIES.min(in_file - first))?;
        let index = first + entries.partition_point(is_before);
        let block = Arc::new(Block { first, entries });
        self.block = Arc::downgrade(&block);
        slot.keep(block);
        Ok(index)
    }
}

fn read_entry<E: IndexEntry>(slot: &DescriptorSlot, mode: ReadMode, index: usize) -> io::Result<E> {
    read_entries(slot, mode, index, 1)?.first().copied().ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

fn read_entries<E: IndexEntry>(
    slot: &DescriptorSlot,
    mode: ReadMode,
    first: usize,
    count: usize,
) -> io::Result<Box<[E]>> {
    let mut bytes = vec![0; count * E::BYTES];
    crate::files::read_exact_at(&*mode.apply(slot.get()?), &mut bytes, (first * E::BYTES) as u64)?;
    Ok(bytes.chunks_exact(E::BYTES).map(E::decode).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Files;
    use crate::files::faulty::FaultyFiles;

    fn entry(i: u32) -> OffsetEntry {
        OffsetEntry { relative_last: i * 10 + 9, position: (i + 1) * 5000 }
    }

    fn check_all(index: &SparseIndex<OffsetEntry>, count: u32) {
        assert_eq!(index.len().unwrap(), count as usize);
        for i in 0..count {
            for wanted in [i * 10 + 8, i * 10 + 9] {
                let found = index.neighbours(|e| e.relative_last < wanted).unwrap();
                assert_eq!(found.before, i.checked_sub(1).map(entry));
                assert_eq!(found.after, Some(entry(i)));
            }
        }
        assert_eq!(index.last().unwrap(), count.checked_sub(1).map(entry));
    }

    #[test]
    fn finds_neighbours_in_memory_in_the_file_and_across() {
        let files = FaultyFiles::new();
        let descriptors = Descriptors::new(files.shared(), 8);
        let path = Path::new("/0.index");
        let index = SparseIndex::new(&descriptors, path.into(), true);
        for i in 0..1300 {
            index.push(entry(i));
            if i == 600 || i == 1100 {
                assert!(index.wants_flush());
                index.flush().unwrap();
            }
        }
        check_all(&index, 1300);
        index.truncate(|e| e.position < 5000 * 1200).unwrap();
        check_all(&index, 1199);
        index.truncate(|e| e.position < 5000 * 1001).unwrap();
        check_all(&index, 1000);
        index.push(entry(1000));
        index.flush().unwrap();
        check_all(&index, 1001);
        // Through another instance, and with a preallocated tail.
        files.open(path, Open::ReadWrite).unwrap().set_len(80_000).unwrap();
        check_all(&SparseIndex::new(&descriptors, path.into(), false), 1001);
        index.truncate(|_| false).unwrap();
        check_all(&index, 0);
    }

    /// Many closed segments may be searched, and each has two indexes.
    #[test]
    fn what_was_read_is_in_memory_as_long_as_the_file_is_open() {
        let descriptors = Descriptors::new(FaultyFiles::new().shared(), 1);
        let indexes = ["/0.index", "/1.index"].map(|path| SparseIndex::new(&descriptors, path.into(), true));
        for index in &indexes {
            (0..10).for_each(|i| index.push(entry(i)));
            index.flush().unwrap();
            check_all(index, 10);
        }
        let is_in_memory = |index: &SparseIndex<OffsetEntry>| index.lock().block.upgrade().is_some();
        assert_eq!(indexes.each_ref().map(is_in_memory), [false, true]);
        check_all(&indexes[0], 10);
    }

    #[test]
    fn a_truncation_leaves_nothing_of_an_earlier_life_of_the_file() {
        let files = FaultyFiles::new();
        let descriptors = Descriptors::new(files.shared(), 8);
        let index = |is_new| SparseIndex::<OffsetEntry>::new(&descriptors, "/0.index".into(), is_new);
        index(true).truncate(|_| true).unwrap();
        assert!(!files.exists(Path::new("/0.index")).unwrap(), "there was nothing to cut");
        let old = index(true);
        old.push(entry(0));
        old.flush().unwrap();
        index(true).truncate(|_| true).unwrap();
        assert_eq!(index(false).last().unwrap(), None);
    }

    #[test]
    fn entries_are_laid_out_as_kafka_does() {
        let mut bytes = Vec::new();
        OffsetEntry { relative_last: 0x0102, position: 0x0304 }.encode(&mut bytes);
        TimeEntry { timestamp: 0x0102_0304_0506_0708, relative_offset: 9 }.encode(&mut bytes);
        assert_eq!(bytes, [0, 0, 1, 2, 0, 0, 3, 4, 1, 2, 3, 4, 5, 6, 7, 8, 0, 0, 0, 9]);
        assert_eq!(TimeEntry::decode(&bytes[8..]).timestamp, 0x0102_0304_0506_0708);
    }
}
