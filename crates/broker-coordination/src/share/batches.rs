//! Walks the headers of the batches in a slice of the log, as far as a member needs records. The records stay in the file.

use std::io;
use std::ops::Range;

use ottla_broker_replicas::disks::slow::blocking;
use ottla_cluster::share::partition::{Delivery, LogBatch};
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};
use ottla_storage::aborts::AbortedTransaction;
use ottla_storage::log::{LogSlice, PacedSlice};

/// One read yields the headers of many small batches.
const READ_BYTES: usize = 4096;

/// See the module. It ends at the first error.
pub(super) struct BatchWalk<'a> {
    reader: PacedSlice,
    aborted: &'a [AbortedTransaction],
    buffer: Vec<u8>,
    buffer_position: usize,
    /// Of each batch so far, the offset and the position behind it.
    ends: Vec<(i64, usize)>,
    error: Option<io::Error>,
}

impl<'a> BatchWalk<'a> {
    pub(super) fn new(slice: &LogSlice, aborted: &'a [AbortedTransaction]) -> Self {
        let reader = slice.clone().paced();
        Self { reader, aborted, buffer: Vec::new(), buffer_position: 0, ends: Vec::new(), error: None }
    }

    /// The part of the slice that holds these records; `None` if there are none.
    ///
    /// # Errors
    /// There are none, and the walk has failed.
    pub(super) fn bytes_of(&mut self, deliveries: &[Delivery]) -> io::Result<Option<Range<usize>>> {
        let Some((first, last)) = deliveries.first().zip(deliveries.last()) else {
            return self.error.take().map_or(Ok(None), Err);
        };
        let index_of = |offset| self.ends.partition_point(|(end, _)| *end <= offset);
        let start = index_of(first.offsets.start).checked_sub(1).map_or(0, |before| self.ends[before].1);
        Ok(Some(start..self.ends[index_of(last.offsets.end - 1)].1))
    }

    /// Divides deliveries at the ends of batches, into parts that have at least `batch_size` records unless they are the last.
    pub(super) fn divide(&self, deliveries: Vec<Delivery>, batch_size: i64) -> Vec<Delivery> {
        let mut parts = Vec::with_capacity(deliveries.len());
        let mut ends = self.ends.iter().map(|(end, _)| *end).peekable();
        for mut rest in deliveries {
            while let Some(end) = ends.next_if(|end| *end < rest.offsets.end) {
                if end - rest.offsets.start >= batch_size {
                    parts.push(Delivery { offsets: rest.offsets.start..end, ..rest });
                    rest.offsets.start = end;
                }
            }
            parts.push(rest);
        }
        parts
    }

    fn header_at(&mut self, position: usize) -> io::Result<BatchHeader> {
        let left = self.reader.slice().len_bytes() - position;
        if position + HEADER_BYTES > self.buffer_position + self.buffer.len() {
            self.buffer.resize(left.min(READ_BYTES), 0);
            self.buffer_position = position;
            fill(&self.reader, &mut self.buffer, position)?;
        }
        let header =
            BatchHeader::parse(&self.buffer[position - self.buffer_position..]).map_err(io::Error::other)?;
        if header.size_bytes() > left { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(header) }
    }

    fn is_aborted(&self, header: &BatchHeader) -> bool {
        let holds =
            |it: &AbortedTransaction| (it.first_offset..=it.last_offset).contains(&header.base_offset);
        header.attributes.is_transactional()
            && self.aborted.iter().any(|it| it.producer_id == header.producer_id && holds(it))
    }
}

impl Iterator for BatchWalk<'_> {
    type Item = LogBatch;

    fn next(&mut self) -> Option<LogBatch> {
        let position = self.ends.last().map_or(0, |(_, position)| *position);
        if position >= self.reader.slice().len_bytes() || self.error.is_some() {
            return None;
        }
        let header = self.header_at(position).map_err(|error| self.error = Some(error)).ok()?;
        let offsets = header.base_offset.0..header.next_offset().0;
        self.ends.push((offsets.end, position + header.size_bytes()));
        let has_records = header.records_count > 0 && !header.attributes.is_control();
        Some(LogBatch { offsets, is_deliverable: has_records && !self.is_aborted(&header) })
    }
}

/// Fills `buffer` from `position` of the slice. Other connections are served while it waits for the disk.
pub fn read_exact(slice: &LogSlice, buffer: &mut [u8], position: usize) -> io::Result<()> {
    fill(&slice.clone().paced(), buffer, position)
}

fn fill(slice: &PacedSlice, buffer: &mut [u8], position: usize) -> io::Result<()> {
    let mut filled = 0;
    while filled < buffer.len() {
        let (rest, at) = (&mut buffer[filled..], position + filled);
        filled += match slice.read_at_nowait(rest, at).or_else(|_| blocking(|| slice.read_at(rest, at)))? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => count,
        };
    }
    Ok(())
}
