//! A segment's index of aborted transactions: those whose marker is in the segment, in the order of their markers.
//!
//! The entries are in Kafka's `.txnindex`: version i16 (0), producer id, first offset, offset of the marker, last stable offset, each
//! an i64. That file has no checksum, and is absent if nothing was aborted, so that it cannot show that it is whole. A `.txnseal`
//! beside it does: CRC32C u32 of all that follows and of the entries, version u8 (0), whether the segment has transactional batches
//! u8, and as i64 the segment's size and end, `complete_from`, `open_from` and the number of entries. Without a seal that matches
//! both files nothing is believed, and the index is rebuilt from the batches.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use ottla_protocol::ids::{Offset, ProducerId};

use crate::checkpoint::read_whole;
use crate::files::{Files, Open, is_passing, is_unreadable, remove_if_there};
use crate::names::segment_path;
use crate::producers::CompletedTransaction;

pub(crate) const INDEX_EXTENSION: &str = "txnindex";
pub(crate) const SEAL_EXTENSION: &str = "txnseal";
/// A segment with this many aborted transactions is closed. They take 512 KiB, and are read and searched as a whole.
pub(crate) const SEGMENT_ABORTS_MAX: usize = 16_384;
/// A smaller segment without transactions gets no seal: its headers show that as quickly.
const SEALED_FROM_BYTES: u64 = 1 << 20;
const ENTRY_BYTES: usize = 34;
const SEAL_BYTES: usize = 46;

/// A transaction whose records readers of committed records have to skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// Its producer.
    pub producer_id: ProducerId,
    /// Its first record in this partition.
    pub first_offset: Offset,
    /// Offset of its marker.
    pub last_offset: Offset,
    /// All transactions that began below had ended with that marker.
    pub last_stable_offset: Offset,
}

/// What is known of the aborted transactions of one segment.
#[derive(Clone, Debug)]
pub(crate) struct AbortIndex {
    pub(crate) entries: Vec<AbortedTransaction>,
    /// Nothing is known of the batches below.
    pub(crate) complete_from: Offset,
    /// All transactions that began below had ended when the segment was closed.
    pub(crate) open_from: Offset,
    /// Whether there are transactional batches or markers from `complete_from` on.
    pub(crate) has_transactions: bool,
    /// To save memory, the entries of transactions that began in this segment were dropped.
    pub(crate) is_shrunk: bool,
}

/// The segment that a seal is for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extent {
    pub(crate) base_offset: Offset,
    /// Where the next segment begins, or the log ends.
    pub(crate) end: Offset,
    pub(crate) size_bytes: u64,
}

impl AbortIndex {
    /// The index of a segment without transactional batches from `complete_from` on.
    pub(crate) fn empty_from(complete_from: Offset) -> Self {
        let entries = Vec::new();
        Self { entries, complete_from, open_from: Offset(0), has_transactions: false, is_shrunk: false }
    }

    /// Takes a transactional batch or a marker, and the transaction that it has ended.
    pub(crate) fn note(&mut self, ended: Option<CompletedTransaction>) {
        self.has_transactions = true;
        self.entries.extend(ended.filter(|ended| ended.is_abort).map(|ended| AbortedTransaction {
            producer_id: ended.producer_id,
            first_offset: ended.first_offset,
            last_offset: ended.marker_offset,
            last_stable_offset: ended.last_stable_offset,
        }));
    }

    /// Keeps only what readers of earlier segments need.
    pub(crate) fn shrink(&mut self, base_offset: Offset) {
        let count = self.entries.len();
        self.entries.retain(|entry| entry.first_offset < base_offset);
        self.entries.shrink_to_fit();
        self.is_shrunk |= self.entries.len() < count;
    }

    /// The contents of its files; `None` if the segment needs none.
    pub(crate) fn sealed(&self, dir: &Path, extent: Extent) -> Option<SealedIndex> {
        let is_needed = self.has_transactions || extent.size_bytes >= SEALED_FROM_BYTES;
        if !is_needed || self.is_shrunk {
            return None;
        }
        Some(SealedIndex { dir: dir.to_owned(), base_offset: extent.base_offset, bytes: self.encode(extent) })
    }

    /// The seal, then the entries.
    pub(crate) fn encode(&self, extent: Extent) -> Vec<u8> {
        let mut bytes = vec![0, 0, 0, 0, 0, u8::from(self.has_transactions)];
        let (size_bytes, count) = (extent.size_bytes.cast_signed(), self.entries.len() as i64);
        let fields = [size_bytes, extent.end.0, self.complete_from.0, self.open_from.0, count];
        bytes.extend(fields.into_iter().flat_map(i64::to_be_bytes));
        for entry in &self.entries {
            let AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset } = entry;
            let fields = [producer_id.0, first_offset.0, last_offset.0, last_stable_offset.0];
            bytes.extend([0, 0].into_iter().chain(fields.into_iter().flat_map(i64::to_be_bytes)));
        }
        let crc = crc_fast::crc32_iscsi(&bytes[4..]);
        bytes[..4].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// Reads a segment's index. If its files are missing, damaged or out of date, nothing is known of the segment.
    pub(crate) fn read(files: &dyn Files, dir: &Path, extent: Extent) -> io::Result<Self> {
        let read = |extension| match read_whole(files, &segment_path(dir, extent.base_offset, extension)) {
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge || is_unreadable(&error) => {
                Ok(Vec::new())
            }
            read => read.map(Option::unwrap_or_default),
        };
        let unknown = Self::empty_from(extent.end);
        let mut bytes = read(SEAL_EXTENSION)?;
        if bytes.len() != SEAL_BYTES {
            return Ok(unknown);
        }
        let [.., count] = fields::<5>(&bytes[6..]);
        if count != 0 {
            bytes.extend(read(INDEX_EXTENSION)?);
        }
        Ok(Self::decode(&bytes, extent).unwrap_or(unknown))
    }

    /// Reads what [`AbortIndex::encode`] has made; `None` if it is damaged, or for another extent.
    pub(crate) fn decode(bytes: &[u8], extent: Extent) -> Option<Self> {
        let [size_bytes, end, complete_from, open_from] = fields(bytes.get(6..SEAL_BYTES)?);
        if bytes[..4] != crc_fast::crc32_iscsi(&bytes[4..]).to_be_bytes()
            || bytes[4] != 0
            || (size_bytes, end) != (extent.size_bytes.cast_signed(), extent.end.0)
        {
            return None;
        }
        let entries = bytes[SEAL_BYTES..].as_chunks::<ENTRY_BYTES>().0.iter().map(|entry| {
            let [producer_id, first, last, last_stable] = fields(&entry[2..]);
            AbortedTransaction {
                producer_id: ProducerId(producer_id),
                first_offset: Offset(first),
                last_offset: Offset(last),
                last_stable_offset: Offset(last_stable),
            }
        });
        Some(Self {
            entries: entries.collect(),
            complete_from: Offset(complete_from),
            open_from: Offset(open_from),
            has_transactions: bytes[5] != 0,
            is_shrunk: false,
        })
    }
}

fn fields<const N: usize>(bytes: &[u8]) -> [i64; N] {
    std::array::from_fn(|i| bytes[8 * i..].first_chunk().map_or(0, |field| i64::from_be_bytes(*field)))
}

/// An index that is ready to be written.
#[derive(Debug)]
pub(crate) struct SealedIndex {
    dir: PathBuf,
    base_offset: Offset,
    /// The seal, then the entries.
    bytes: Vec<u8>,
}

impl SealedIndex {
    /// Without transactions, the seal only saves readers a look at the headers.
    pub(crate) fn has_transactions(&self) -> bool {
        self.bytes[5] != 0
    }

    /// Writes the files; with `is_synced` their contents are durable. A full disk is no error, nor is a lack of file descriptors:
    /// the log holds the same information.
    pub(crate) fn write(&self, files: &dyn Files, is_synced: bool) -> io::Result<()> {
        let write = |extension, bytes: &[u8]| {
            if bytes.is_empty() {
                return Ok(());
            }
            let file = files.open(&segment_path(&self.dir, self.base_offset, extension), Open::Create)?;
            file.write_all_at(&mut [IoSlice::new(bytes)], 0)?;
            file.set_len(bytes.len() as u64)?;
            if is_synced { file.sync_data() } else { Ok(()) }
        };
        let (seal, entries) = self.bytes.split_at(SEAL_BYTES);
        match write(INDEX_EXTENSION, entries).and_then(|()| write(SEAL_EXTENSION, seal)) {
            Err(error) if is_passing(&error) => Ok(()),
            written => written,
        }
    }
}

/// Removes the index of a segment whose batches change: it might get the same size and end again. False if there was none.
pub(crate) fn remove_index(files: &dyn Files, dir: &Path, base_offset: Offset) -> io::Result<bool> {
    let remove = |extension| remove_if_there(files, &segment_path(dir, base_offset, extension));
    Ok(remove(SEAL_EXTENSION)? | remove(INDEX_EXTENSION)?)
}
