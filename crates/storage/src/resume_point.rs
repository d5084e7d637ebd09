//! A resume point: all that a scan of a segment would know at some position, so that recovery can continue from there.
//!
//! Neither its file nor the indexes are synced for it. Instead it has checksums of itself, of the indexes up to there, and of the last
//! batch before it. If one of them does not match, the segment is read from its start.
//!
//! The file has a CRC32C u32 of all that follows, a version u8 (0), the numbers of [`ResumePoint::encode`] as i64, and three parts, each
//! behind its length as i64: the leader epochs, the sealed index of aborted transactions, and the producers, in the formats of their
//! own files.

use std::io;
use std::path::Path;

use crc_fast::crc32_iscsi;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::HEADER_BYTES;

use crate::aborts::{AbortIndex, Extent};
use crate::checkpoint::read_whole;
use crate::epochs::LeaderEpochs;
use crate::files::{Files, read_exact_at};
use crate::index::IndexChecksums;
use crate::producers::ProducerStates;
use crate::segment::{MaxTimestamp, ScanState, Segment};

const VERSION: u8 = 0;
/// So much of the end of the last batch is compared, besides its header. The whole batch may have megabytes.
const BATCH_END_BYTES: u64 = 512;

#[derive(Debug)]
pub(crate) struct ResumePoint {
    pub(crate) scan: ScanState,
    /// The log's start. Nothing is known of the epochs below.
    pub(crate) log_start: Offset,
    pub(crate) last_batch_position: u64,
    pub(crate) last_batch_checksum: u32,
    pub(crate) index_checksums: [u32; 2],
    pub(crate) epochs: LeaderEpochs,
    pub(crate) aborts: AbortIndex,
    pub(crate) producers: ProducerStates,
}

impl ResumePoint {
    /// The offset at which recovery continues.
    pub(crate) fn end(&self) -> Offset {
        self.scan.extent.end
    }

    /// Whether `segment` has the batch that this point follows. Logs that have the same batch, with its offset and leader epoch, also
    /// have the same ones before it.
    pub(crate) fn is_in(&self, segment: &Segment) -> bool {
        segment.base_offset == self.scan.extent.base_offset
            && self.read_last_batch_checksum(segment).is_ok_and(|found| found == self.last_batch_checksum)
    }

    pub(crate) fn read_last_batch_checksum(&self, segment: &Segment) -> io::Result<u32> {
        let (file, size_bytes) = (segment.log.get()?, self.scan.extent.size_bytes);
        let end_bytes = BATCH_END_BYTES.min(size_bytes);
        let mut bytes = vec![0; HEADER_BYTES + end_bytes as usize];
        let (header, end) = bytes.split_at_mut(HEADER_BYTES);
        read_exact_at(&*file, header, self.last_batch_position)?;
        read_exact_at(&*file, end, size_bytes - end_bytes)?;
        Ok(crc32_iscsi(&bytes))
    }

    /// Whether the index files of `segment` are whole up to this point.
    pub(crate) fn has_indexes_in(&self, segment: &Segment) -> bool {
        let found = IndexChecksums::default().advance(&segment.indexes, self.scan.index_entries);
        found.is_ok_and(|found| found == self.index_checksums)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let ScanState { extent, first_timestamp, max_timestamp, bytes_since_index, index_entries } =
            self.scan;
        let numbers = [
            extent.base_offset.0,
            extent.end.0,
            extent.size_bytes.cast_signed(),
            first_timestamp,
            max_timestamp.timestamp,
            max_timestamp.offset.0,
            bytes_since_index.cast_signed(),
            index_entries[0] as i64,
            index_entries[1] as i64,
            self.log_start.0,
            self.last_batch_position.cast_signed(),
            self.last_batch_checksum.into(),
            self.index_checksums[0].into(),
            self.index_checksums[1].into(),
        ];
        let mut bytes = vec![0, 0, 0, 0, VERSION];
        bytes.extend(numbers.into_iter().flat_map(i64::to_be_bytes));
        for part in [self.epochs.encode().into_bytes(), self.aborts.encode(extent), self.producers.encode()] {
            bytes.extend((part.len() as i64).to_be_bytes());
            bytes.extend(part);
        }
        let crc = crc32_iscsi(&bytes[4..]);
        bytes[..4].copy_from_slice(&crc.to_be_bytes());
        bytes
    }

    /// `None` if the file is absent, damaged or unreadable: the segment holds the same information.
    pub(crate) fn read(files: &dyn Files, path: &Path, now_ms: i64) -> Option<Self> {
        let bytes = read_whole(files, path).ok()??;
        let (crc, rest) = bytes.split_first_chunk()?;
        if u32::from_be_bytes(*crc) != crc32_iscsi(rest) {
            return None;
        }
        let mut fields = PointFields(rest.strip_prefix(&[VERSION])?);
        let extent =
            Extent { base_offset: fields.offset()?, end: fields.offset()?, size_bytes: fields.number()? };
        Some(Self {
            scan: ScanState {
                extent,
                first_timestamp: fields.number()?,
                max_timestamp: MaxTimestamp { timestamp: fields.number()?, offset: fields.offset()? },
                bytes_since_index: fields.number()?,
                index_entries: [fields.number()?, fields.number()?],
            },
            log_start: fields.offset()?,
            last_batch_position: fields.number()?,
            last_batch_checksum: fields.number()?,
            index_checksums: [fields.number()?, fields.number()?],
            epochs: LeaderEpochs::decode(fields.part()?).ok()?,
            aborts: AbortIndex::decode(fields.part()?, extent)?,
            producers: ProducerStates::decode(fields.part()?, now_ms).ok()?,
        })
    }
}

/// The bytes that are yet to be decoded.
struct PointFields<'a>(&'a [u8]);

impl<'a> PointFields<'a> {
    fn number<T: TryFrom<i64>>(&mut self) -> Option<T> {
        let (field, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        i64::from_be_bytes(*field).try_into().ok()
    }

    fn offset(&mut self) -> Option<Offset> {
        self.number().map(Offset)
    }

    fn part(&mut self) -> Option<&'a [u8]> {
        let len: usize = self.number()?;
        self.0.split_off(..len)
    }
}
