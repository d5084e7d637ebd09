//! Decodes segments batch by batch, with the outcomes of transactions as far as the file contains them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use bytes::Bytes;
use ottla_protocol::records::{HEADER_BYTES, MAGIC};
use ottla_tier::Aborted;

use super::overlay::Overlay;
use crate::batch::{Batch, Header, Record, header};
use crate::contents::Contents;
use crate::failure::Failure;
use crate::limits::{BATCH_BYTES_MAX, DECOMPRESSED_BYTES_MAX, REST_BYTES_MAX};
use crate::printer::Printer;
use crate::text::Source;
use crate::tree::{Message, Node, Value};

/// The number of records, and of batches, from which the contents of a file are recognized.
const SAMPLE_SIZE: usize = 16;

/// A record of a segment with everything that is known about it.
pub struct RecordRow<'a> {
    /// The record.
    pub record: &'a Record,
    /// Header of its batch.
    pub header: &'a Header,
    /// The records of its batch.
    pub records: &'a [u8],
    /// Where they begin in the file; 0 if they were compressed.
    pub records_at: usize,
    /// Whether readers of committed records see it; `None` if a later segment decides that.
    pub committed: Option<bool>,
    /// The type of control record.
    pub control: Option<&'static str>,
    /// The decoded contents of `key` and `value`.
    pub inside: Vec<(&'static str, Message)>,
    /// Whether key and value must not be shown undecoded.
    pub is_raw_secret: bool,
    /// What could not be decoded.
    pub failure: Option<Failure>,
}

impl RecordRow<'_> {
    /// Its sequence number, which wraps around to 0 after the largest int32.
    #[must_use]
    pub fn sequence(&self) -> i64 {
        (i64::from(self.header.base_sequence) + self.record.offset_delta) & i64::from(i32::MAX)
    }
}

/// Where the batches of a segment are.
#[derive(Clone, Copy)]
pub(super) struct SegmentFile<'a> {
    pub path: &'a Path,
    /// Only the batches before this position count.
    pub end: usize,
    /// The journal's bytes. With them, the file need not exist.
    pub overlay: Option<&'a Overlay>,
}

impl<'a> SegmentFile<'a> {
    pub const fn whole(path: &'a Path) -> Self {
        Self { path, end: usize::MAX, overlay: None }
    }
}

/// A file that is read one batch at a time.
struct Segment<'a> {
    file: Option<File>,
    overlay: Option<&'a Overlay>,
    size: usize,
    at: usize,
}

enum SegmentItem {
    Batch(Bytes),
    /// Filler or zeros up to the end of the file.
    Blank(usize),
    End,
}

/// Whether these bytes are filler after the last batch: Ottla's brokers write 0xD6, others zeros.
fn is_blank(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| matches!(byte, 0 | 0xD6))
}

#[cfg(unix)]
fn read_exact_at(file: &File, bytes: &mut [u8], position: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::read_exact_at(file, bytes, position)
}

#[cfg(not(unix))]
fn read_exact_at(mut file: &File, bytes: &mut [u8], position: u64) -> io::Result<()> {
    use std::io::{Read as _, Seek as _};
    file.seek(io::SeekFrom::Start(position))?;
    file.read_exact(bytes)
}

impl<'a> Segment<'a> {
    fn open(SegmentFile { path, end, overlay }: SegmentFile<'a>) -> io::Result<Self> {
        let file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && overlay.is_some() => None,
            file => Some(file?),
        };
        let mut segment = Self { file, overlay, size: 0, at: 0 };
        segment.size = segment.len()?.min(end);
        Ok(segment)
    }

    fn file_len(&self) -> io::Result<usize> {
        let Some(file) = &self.file else { return Ok(0) };
        usize::try_from(file.metadata()?.len()).map_err(io::Error::other)
    }

    fn journal_end(&self) -> usize {
        self.overlay.map_or(0, |overlay| overlay.end() as usize)
    }

    fn len(&self) -> io::Result<usize> {
        Ok(self.file_len()?.max(self.journal_end()))
    }

    /// The end of the file when it was opened, or now if that is lower: a broker truncates the filler of a segment when
    /// closing it.
    fn end(&self) -> io::Result<usize> {
        Ok(self.size.min(self.len()?))
    }

    fn read(&self, at: usize, size: usize) -> io::Result<Bytes> {
        let file_len = self.file_len()?;
        let end = self.size.min(file_len.max(self.journal_end()));
        let mut bytes = vec![0; size.min(end.saturating_sub(at))];
        if let Some(file) = &self.file {
            let in_file = bytes.len().min(file_len.saturating_sub(at));
            read_exact_at(file, &mut bytes[..in_file], at as u64)?;
        }
        if let Some(overlay) = self.overlay {
            overlay.apply(at as u64, &mut bytes);
        }
        Ok(Bytes::from(bytes))
    }

    /// The header of the batch at the current position, if it is complete.
    fn next_header(&self) -> io::Result<Option<Header>> {
        Ok(header(&self.read(self.at, HEADER_BYTES)?).ok().map(|(_, header)| header))
    }

    /// The bytes of the next batch, or fewer if it is cut off. Does not advance.
    fn next(&self) -> io::Result<SegmentItem> {
        if self.at >= self.end()? {
            return Ok(SegmentItem::End);
        }
        let mut head = self.read(self.at, HEADER_BYTES)?;
        if is_blank(&head) {
            if self.is_blank_from(self.at)? {
                return Ok(SegmentItem::Blank(self.size - self.at));
            }
            // A broker may have written here since the check.
            head = self.read(self.at, HEADER_BYTES)?;
        }
        let size = header(&head).ok().and_then(|(_, header)| header.size_bytes());
        let size = size.filter(|size| *size <= BATCH_BYTES_MAX).unwrap_or(HEADER_BYTES);
        if self.at + size > self.size && self.len()? > self.size {
            // A broker has written beyond the end at which reading stops.
            return Ok(SegmentItem::End);
        }
        self.read(self.at, size).map(SegmentItem::Batch)
    }

    fn is_blank_from(&self, mut at: usize) -> io::Result<bool> {
        while at < self.end()? {
            let chunk = self.read(at, 1 << 20)?;
            if !is_blank(&chunk) {
                return Ok(false);
            }
            at += chunk.len();
        }
        Ok(true)
    }
}

/// The outcomes of transactions as far as the file contains them: by producer, the offsets of markers and whether they
/// commit.
#[derive(Default)]
struct TransactionOutcomes<'a> {
    markers: BTreeMap<i64, Vec<(i64, bool)>>,
    /// From the footer of a tiered object, in which all other transactions are committed.
    aborted: Option<&'a [Aborted]>,
}

impl TransactionOutcomes<'_> {
    fn read(file: SegmentFile<'_>) -> io::Result<Self> {
        let mut segment = Segment::open(file)?;
        let mut outcomes = Self::default();
        while let Some(header) = segment.next_header()? {
            let Some(size) = header.size_bytes() else { break };
            if header.attributes.is_control() && header.attributes.is_transactional() {
                let bytes = segment.read(segment.at, size.min(BATCH_BYTES_MAX))?;
                outcomes.learn(&bytes, segment.at);
            }
            segment.at += size;
        }
        Ok(outcomes)
    }

    fn learn(&mut self, bytes: &Bytes, at: usize) {
        let Ok(batch) = Batch::parse(bytes, at, &mut DECOMPRESSED_BYTES_MAX.clone()) else { return };
        for record in batch.records().map_while(Result::ok) {
            let Some([_, _, 0, number @ (0 | 1)]) = record.key.as_deref() else { continue };
            let markers = self.markers.entry(batch.header.producer_id).or_default();
            markers.push((record.offset, *number == 1));
        }
    }

    fn committed(&self, header: &Header, offset: i64) -> Option<bool> {
        if !header.attributes.is_transactional() {
            return Some(true);
        }
        if let Some(aborted) = self.aborted {
            let has_it = |it: &Aborted| {
                it.producer_id.0 == header.producer_id
                    && (it.first_offset.0..=it.last_offset.0).contains(&offset)
            };
            return Some(!aborted.iter().any(has_it));
        }
        let markers = self.markers.get(&header.producer_id)?;
        let next = markers.partition_point(|(marker, _)| *marker < offset);
        markers.get(next).map(|(_, commits)| *commits)
    }
}

/// Tells from its first records whether a file is a metadata log, a snapshot of one, or other data. Damaged batches count only for
/// the metadata, so a file without an intact batch may stay unknown.
pub(super) fn recognize(file: SegmentFile<'_>) -> io::Result<Contents> {
    let mut segment = Segment::open(file)?;
    let (mut sampled, mut of_log, mut of_snapshot) = (0, 0, 0);
    for _ in 0..SAMPLE_SIZE {
        if segment.next_header()?.is_none_or(|header| header.magic != MAGIC) || sampled == SAMPLE_SIZE {
            break;
        }
        let SegmentItem::Batch(bytes) = segment.next()? else { break };
        let Ok(batch) = Batch::parse(&bytes, segment.at, &mut DECOMPRESSED_BYTES_MAX.clone()) else { break };
        for record in batch.records().map_while(Result::ok).take(SAMPLE_SIZE - sampled) {
            let [in_log, in_snapshot] = [Contents::Metadata, Contents::Snapshot].map(|contents| {
                let inside = contents.inside(&batch.header, &record, true);
                // An entry may contain records of a newer version.
                let is_metadata =
                    inside.failure.is_none() || inside.messages.iter().any(|(_, it)| has_message(&it.nodes));
                is_metadata && !matches!(inside.control, Some("commit" | "abort"))
            });
            sampled += usize::from(in_log || in_snapshot || batch.failure.is_none());
            of_log += usize::from(in_log);
            of_snapshot += usize::from(in_snapshot);
        }
        segment.at = batch.span.end;
    }
    Ok(match () {
        () if sampled == 0 => Contents::Unknown,
        // The others may be of a newer version.
        () if 2 * of_log.max(of_snapshot) <= sampled => Contents::Data,
        () if of_snapshot > of_log => Contents::Snapshot,
        () => Contents::Metadata,
    })
}

fn has_message(nodes: &[Node]) -> bool {
    nodes.iter().any(|node| matches!(node.value, Value::Message(_)) || has_message(node.parts()))
}

/// Shows the batches of a file.
pub(super) fn show(
    file: SegmentFile<'_>,
    aborted: Option<&[Aborted]>,
    contents: Contents,
    show_secrets: bool,
    printer: &mut Printer,
) -> io::Result<bool> {
    let outcomes = TransactionOutcomes { aborted, ..TransactionOutcomes::read(file)? };
    let mut segment = Segment::open(file)?;
    let file_len = segment.file_len()?;
    if segment.journal_end() > file_len {
        printer.title(&format!("the records from byte {file_len} on are read from the journal"))?;
    }
    if contents == Contents::Unknown && !show_secrets && !segment.is_blank_from(0)? {
        printer.omission(&format!(
            "{}: its first batches are damaged, so it may be a metadata log, and its bytes are masked; if it is not, use --as segment",
            file.path.display()
        ));
    }
    let mut is_whole = true;
    loop {
        let at = segment.at;
        let bytes = match segment.next()? {
            SegmentItem::End => return Ok(is_whole),
            SegmentItem::Blank(size) => {
                printer.progress(size);
                printer.title(&format!("{size} bytes of filler from {at} on"))?;
                return Ok(is_whole);
            }
            SegmentItem::Batch(bytes) => bytes,
        };
        let mut budget_bytes = DECOMPRESSED_BYTES_MAX;
        let batch = match Batch::parse(&bytes, at, &mut budget_bytes) {
            Ok(batch) => batch,
            Err(failure) => {
                let is_secret = contents.may_hold_secrets() && !show_secrets;
                let rest = if is_secret { Bytes::new() } else { segment.read(at, REST_BYTES_MAX + 1)? };
                printer.failure(at, &failure.to_string(), &rest)?;
                return Ok(false);
            }
        };
        is_whole &= show_batch(&batch, &bytes, contents, &outcomes, show_secrets, printer)?;
        printer.progress(batch.span.len());
        segment.at = batch.span.end;
    }
}

fn show_batch(
    batch: &Batch,
    bytes: &Bytes,
    contents: Contents,
    outcomes: &TransactionOutcomes<'_>,
    show_secrets: bool,
    printer: &mut Printer,
) -> io::Result<bool> {
    let at = batch.span.start;
    printer.batch(batch, Source { bytes, at })?;
    let mut is_whole = batch.failure.is_none();
    let mut end = 0;
    for record in batch.records().map_while(Result::ok) {
        end = record.span.end;
        let inside = contents.inside(&batch.header, &record, show_secrets);
        is_whole &= inside.failure.is_none();
        let committed = outcomes.committed(&batch.header, record.offset);
        printer.record(&RecordRow {
            record: &record,
            header: &batch.header,
            records: &batch.records,
            records_at: batch.records_at.unwrap_or(0),
            committed: committed.filter(|_| inside.control.is_none()),
            control: inside.control,
            inside: inside.messages,
            is_raw_secret: contents.may_hold_secrets() && !show_secrets,
            failure: inside.failure,
        })?;
    }
    if let Some(failure) = &batch.failure {
        let is_secret = contents.may_hold_secrets() && !show_secrets;
        let rest = batch.records.get(end..).filter(|_| !is_secret).unwrap_or_default();
        printer.failure(at, &failure.to_string(), rest)?;
    }
    Ok(is_whole)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use ottla_protocol::records::{Builder, Compression};

    use super::*;

    #[test]
    fn a_segment_that_a_broker_goes_on_with_is_whole_up_to_where_it_was() -> io::Result<()> {
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(&[7; 100]), &[]).map_err(io::Error::other)?;
        let batch = builder.finish().map_err(io::Error::other)?;
        let file = tempfile::NamedTempFile::new()?;
        file.as_file().write_all_at(&batch, 0)?;
        // Filler, which ends in the middle of the next batch.
        file.as_file().write_all_at(&[0xD6; 70], batch.len() as u64)?;
        let mut segment = Segment::open(SegmentFile::whole(file.path()))?;
        assert!(matches!(segment.next()?, SegmentItem::Batch(bytes) if bytes == batch));
        segment.at = batch.len();
        assert!(matches!(segment.next()?, SegmentItem::Blank(70)));
        file.as_file().write_all_at(&batch, batch.len() as u64)?;
        assert!(matches!(segment.next()?, SegmentItem::End));
        file.as_file().set_len(batch.len() as u64)?;
        assert!(matches!(segment.next()?, SegmentItem::End), "the filler is cut off");
        Ok(())
    }
}
