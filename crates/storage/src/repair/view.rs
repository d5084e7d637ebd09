//! Tells a segment's intact batches from its damaged parts.
//!
//! The checksum of a batch covers neither its base offset nor its leader epoch, so these are compared with the neighbouring batches,
//! and with the log's leader epochs if it is open. If two neighbours contradict each other and either could be wrong, both count as
//! damaged.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::BatchHeader;

use super::salvaging::SalvagingFile;
use crate::descriptors::Descriptors;
use crate::epochs::LeaderEpochs;
use crate::files::{Open, copy_part, read_exact_at};
use crate::log::LogError;
use crate::names::segment_path;
use crate::pacing::IoClass;
use crate::segment::{BatchScanner, HeaderReader, RELATIVE_MAX, Segment};

/// One segment as it was when the view was made. It holds the file, and is read without the lock of the log's owner.
#[derive(Debug)]
pub struct SegmentView {
    pub(crate) descriptors: Arc<Descriptors>,
    pub(crate) dir: PathBuf,
    pub(crate) segment: Segment,
    pub(super) file: SalvagingFile,
    pub(crate) bounds: Bounds,
}

/// What the log knows about the batches of a segment.
#[derive(Debug)]
pub(crate) struct Bounds {
    /// Where the next segment begins, or the log ends. `None` for the last segment of a log that is not open.
    pub(crate) end: Option<Offset>,
    /// Whether the batches have to reach `end`.
    pub(crate) reaches_end: bool,
    /// A batch may follow a gap if it begins at or below this offset.
    pub(crate) gaps_below: Offset,
    /// Empty if the log is not open.
    pub(crate) epochs: LeaderEpochs,
    /// The log's count of truncations.
    pub(crate) truncations: u64,
}

/// Bytes of a segment that are not the batches that should be there. There are none if batches are only missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedPart {
    /// Its positions in the file.
    pub bytes: Range<u64>,
    /// The first offset that cannot be read.
    pub from: Offset,
    /// Where the log continues; `None` at the end of a log that is not open.
    pub until: Option<Offset>,
    /// The leader epoch of the intact batch before it; -1 if there is none in the segment.
    pub epoch_before: LeaderEpoch,
    /// The header of its first batch, if that is in its place, possibly behind a gap, and only fails its checksum.
    pub first: Option<BatchHeader>,
    /// The header of the intact batch behind it, if there is one in the segment.
    pub following: Option<BatchHeader>,
    /// What is wrong at its beginning.
    pub why: String,
}

/// The result of [`SegmentView::scan`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scanned {
    /// The positions of intact batches.
    pub bytes: Range<u64>,
    /// The offset at which to continue.
    pub next: Offset,
    /// The damage that has ended the scan.
    pub damage: Option<DamagedPart>,
}

/// The result of [`SegmentView::check_headers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Headers {
    /// They are in order.
    Sound,
    /// The segment ends before the requested offset, so the batches are in a later one.
    Later,
    /// One is not in order. Whether that is damage is for [`SegmentView::scan`] to say: the log may have been truncated meanwhile.
    Unsound {
        /// The offset that was expected there.
        offset: Offset,
        /// The size of the batches before it, from the requested one on.
        sound_bytes: usize,
    },
}

/// A position between two batches, and the offset that is expected there.
#[derive(Clone, Copy, Debug)]
struct Boundary {
    position: u64,
    expected: Offset,
}

impl SegmentView {
    pub(crate) fn new(
        descriptors: &Arc<Descriptors>,
        dir: PathBuf,
        segment: Segment,
        bounds: Bounds,
    ) -> Result<Self, LogError> {
        let file = SalvagingFile::new(segment.log.get(), segment.size_bytes)
            .map_err(|error| LogError::io("cannot open a segment", error))?;
        Ok(Self { descriptors: Arc::clone(descriptors), dir, segment, file, bounds })
    }

    /// Makes cache misses wait for the pacer, and read ahead by up to `expected_bytes`; further if reads are
    /// sequential. The view must then not be read under the log's lock or on a thread that serves connections.
    #[must_use]
    pub fn paced(self, class: IoClass, expected_bytes: usize) -> Self {
        Self { file: self.file.paced(class, expected_bytes as u64), ..self }
    }

    /// The segment's first offset.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        self.segment.base_offset
    }

    /// Where the next segment begins, or the log ends. `None` for the last segment of a log that is not open.
    #[must_use]
    pub fn end(&self) -> Option<Offset> {
        self.bounds.end
    }

    /// A batch may follow a gap in the offsets if it begins at or below this offset.
    #[must_use]
    pub fn gaps_below(&self) -> Offset {
        self.bounds.gaps_below
    }

    /// The log's leader epochs; empty if it is not open.
    #[must_use]
    pub fn epochs(&self) -> &LeaderEpochs {
        &self.bounds.epochs
    }

    /// Verifies batches from the one that holds `from` on, until they have `bytes_max`, the segment ends, or damage is met.
    ///
    /// # Errors
    /// `Io` if no file descriptor is left. Any other read error is damage.
    pub fn scan(&self, from: Offset, bytes_max: usize) -> Result<Scanned, LogError> {
        let mut walk = Walk::new(self, self.boundary_before(from));
        let mut scanned = Scanned { bytes: 0..0, next: from, damage: None };
        while scanned.bytes.end - scanned.bytes.start < bytes_max.max(1) as u64 {
            let position = walk.at.position;
            match walk.next().map_err(|error| self.read_error(error))? {
                Some(Ok(header)) if header.next_offset() <= from => {}
                Some(Ok(header)) => {
                    let start = if scanned.bytes.is_empty() { position } else { scanned.bytes.start };
                    (scanned.bytes, scanned.next) = (start..walk.at.position, header.next_offset());
                }
                Some(Err(part)) if part.from < from && part.until.is_some_and(|until| until <= from) => {}
                Some(Err(part)) => return Ok(Scanned { damage: Some(part), ..scanned }),
                None => {
                    scanned.next = scanned.next.max(self.end().unwrap_or(from));
                    break;
                }
            }
        }
        Ok(scanned)
    }

    /// Reads the batches that [`SegmentView::scan`] has found intact.
    ///
    /// # Errors
    /// As [`SegmentView::scan`].
    pub fn read(&self, scanned: &Scanned) -> Result<Vec<u8>, LogError> {
        let mut bytes = vec![0; (scanned.bytes.end - scanned.bytes.start) as usize];
        read_exact_at(&self.file, &mut bytes, scanned.bytes.start).map_err(|error| self.read_error(error))?;
        Ok(bytes)
    }

    /// Copies the segment into a new file, as far as it can be read, and syncs that.
    pub(crate) fn copy_to(&self, path: &Path) -> io::Result<()> {
        let copy = self.descriptors.with_reclaim(|| self.descriptors.files().open(path, Open::Create))?;
        copy_part(&self.file, 0..self.segment.size_bytes, &*copy, 0)?;
        copy.sync_data()
    }

    /// Reads the whole segment, and returns its damaged parts in order.
    pub(super) fn damaged_parts(&self) -> Result<Vec<DamagedPart>, LogError> {
        let mut walk = Walk::new(self, Boundary { position: 0, expected: self.base_offset() });
        let mut parts = Vec::new();
        while let Some(piece) = walk.next().map_err(|error| self.read_error(error))? {
            parts.extend(piece.err());
        }
        Ok(parts)
    }

    /// Checks that the offsets of the batches are in order, from the one that holds `from` on and for `len_bytes`. Reads only their
    /// headers. `with_epochs`: their leader epochs have to be those of the log, too.
    #[must_use]
    pub fn check_headers(&self, from: Offset, len_bytes: usize, with_epochs: bool) -> Headers {
        let Boundary { position, mut expected } = self.boundary_before(from);
        let mut headers = HeaderReader::new(&self.file, position, self.segment.size_bytes);
        let mut sound_bytes = 0;
        // A batch that follows a gap is sound only if the next one does not overlap it.
        let mut doubtful = None;
        while sound_bytes < len_bytes || doubtful.is_some() {
            let here = Headers::Unsound { offset: expected.max(from), sound_bytes };
            let header = match headers.next_header() {
                Ok(Some(header)) if header.base_offset < expected => return doubtful.unwrap_or(here),
                Ok(Some(header))
                    if with_epochs && header.next_offset() > from && self.has_wrong_epoch(&header) =>
                {
                    return here;
                }
                Ok(Some(header)) if self.is_in_place(&header, expected) => header,
                Ok(None) if sound_bytes > 0 => break,
                Ok(None) if !self.lacks_end(expected) => return Headers::Later,
                Ok(_) | Err(_) => return here,
            };
            doubtful = (header.base_offset > expected && sound_bytes < len_bytes).then_some(here);
            expected = header.next_offset();
            if expected > from {
                sound_bytes += header.size_bytes();
            }
        }
        Headers::Sound
    }

    /// Where to begin in order to meet everything at and above `from`: at the last batch that ends below it, as far as the headers are
    /// in order. A lookup by offset would pass over a batch whose offset has become too low.
    fn boundary_before(&self, from: Offset) -> Boundary {
        let first = (0, self.base_offset());
        let (position, expected) = self.segment.indexed_before(&self.file, from).unwrap_or(first);
        let mut headers = HeaderReader::new(&self.file, position, self.segment.size_bytes);
        let mut found = Boundary { position, expected };
        let mut next = found;
        while let Ok(Some(header)) = headers.next_header()
            && self.is_in_place(&header, next.expected)
            && header.next_offset() <= from
        {
            (found, next) = (next, Boundary { position: headers.position, expected: header.next_offset() });
        }
        found
    }

    /// Whether the batch can be the one where `expected` is the next offset.
    fn is_in_place(&self, header: &BatchHeader, expected: Offset) -> bool {
        (header.base_offset == expected || header.base_offset <= self.gaps_below())
            && self.may_follow(header, expected)
    }

    /// Whether the batch can be anywhere in the segment at or above `expected`.
    fn may_follow(&self, header: &BatchHeader, expected: Offset) -> bool {
        let relative = header.base_offset.0.saturating_sub(self.base_offset().0);
        header.base_offset >= expected
            && header.last_offset_delta >= 0
            && relative.saturating_add(i64::from(header.last_offset_delta)) <= RELATIVE_MAX
            && self.end().is_none_or(|end| header.next_offset() <= end)
    }

    /// Whether the log is known to have another leader epoch at this batch.
    fn has_wrong_epoch(&self, header: &BatchHeader) -> bool {
        let (known, epoch) = (self.epochs().epoch_at(header.base_offset), header.partition_leader_epoch);
        epoch != LeaderEpoch::NONE && known.is_some_and(|known| known != epoch)
    }

    /// Whether batches are missing if the segment's last one ends at `offset`.
    fn lacks_end(&self, offset: Offset) -> bool {
        self.bounds.reaches_end && self.end().is_some_and(|end| offset < end)
    }

    pub(crate) fn path(&self) -> PathBuf {
        segment_path(&self.dir, self.base_offset(), "log")
    }

    pub(super) fn read_error(&self, error: io::Error) -> LogError {
        LogError::read(format!("cannot read {}", self.path().display()), error)
    }
}

/// A walk over the intact batches and the damaged parts of a segment.
struct Walk<'a> {
    view: &'a SegmentView,
    scanner: BatchScanner<'a>,
    at: Boundary,
    /// The leader epoch of the last intact batch.
    epoch: LeaderEpoch,
    /// The batch that was found behind a damaged part. It follows a gap.
    following: Option<BatchHeader>,
    is_over: bool,
}

/// Why there is no intact batch at a position.
struct Flaw {
    why: String,
    /// How many batches are in doubt from there on.
    batches: usize,
    is_checksum_wrong: bool,
}

impl<'a> Walk<'a> {
    fn new(view: &'a SegmentView, at: Boundary) -> Self {
        let scanner = BatchScanner::new(&view.file, view.segment.size_bytes);
        Self { view, scanner, at, epoch: LeaderEpoch::NONE, following: None, is_over: false }
    }

    fn next(&mut self) -> io::Result<Option<Result<BatchHeader, DamagedPart>>> {
        let Boundary { position, expected } = self.at;
        let size_bytes = self.view.segment.size_bytes;
        if self.is_over || (position == size_bytes && !self.view.lacks_end(expected)) {
            return Ok(None);
        }
        let judged = match self.following.take() {
            Some(header) => Ok(header),
            None if position == size_bytes => {
                Err(Flaw { why: "it is missing".to_owned(), batches: 0, is_checksum_wrong: false })
            }
            None => self.judge(position, SegmentView::is_in_place)?,
        };
        let flaw = match judged {
            Ok(header) => {
                let position = position + header.size_bytes() as u64;
                self.at = Boundary { position, expected: header.next_offset() };
                self.epoch = header.partition_leader_epoch;
                return Ok(Some(Ok(header)));
            }
            Err(flaw) => flaw,
        };
        // A crash leaves filler behind the last batch of the segment that was active.
        if self.view.end().is_none_or(|end| end == expected) && self.scanner.blank_from(position)? == position
        {
            return Ok(None);
        }
        self.pass_over(flaw).map(|part| Some(Err(part)))
    }

    /// The intact batch at `position`, whose offsets `fits` accepts.
    fn judge(
        &mut self,
        position: u64,
        fits: fn(&SegmentView, &BatchHeader, Offset) -> bool,
    ) -> io::Result<Result<BatchHeader, Flaw>> {
        let flaw = |why, batches| Ok(Err(Flaw { why, batches, is_checksum_wrong: false }));
        let header = match self.scanner.batch_at(position)? {
            Ok(header) => header,
            Err(why) => return Ok(Err(Flaw { why, batches: 1, is_checksum_wrong: true })),
        };
        let (expected, epoch) = (self.at.expected, header.partition_leader_epoch);
        if !fits(self.view, &header, expected) {
            return flaw(format!("its header has offset {}", header.base_offset), 1);
        }
        let known = self.view.epochs().epoch_at(header.base_offset);
        if epoch < self.epoch || self.view.has_wrong_epoch(&header) {
            return flaw(format!("its header has the wrong leader epoch {epoch}"), 1);
        }
        let follows_gap = header.base_offset > expected;
        if (follows_gap || known.is_none())
            && let Some(next) = self.scanner.header_at(position + header.size_bytes() as u64)?
        {
            if follows_gap && next.base_offset < header.next_offset() {
                let (own, next) = (header.base_offset, next.base_offset);
                return flaw(format!("its header has offset {own}, but the next one has offset {next}"), 2);
            }
            if known.is_none() && next.partition_leader_epoch < epoch {
                return flaw(format!("its leader epoch {epoch} is higher than that of the next batch"), 2);
            }
        }
        Ok(Ok(header))
    }

    /// Continues at the next intact batch, and returns what lies before it.
    fn pass_over(&mut self, flaw: Flaw) -> io::Result<DamagedPart> {
        let Boundary { position: start, expected: from } = self.at;
        let first = self.scanner.header_at(start)?;
        let first = first.filter(|it| flaw.is_checksum_wrong && self.view.is_in_place(it, from));
        let found = self.next_intact(flaw.batches)?;
        let end = found.as_ref().map_or(self.view.segment.size_bytes, |(position, _)| *position);
        self.following = found.map(|(_, header)| header);
        self.is_over = self.following.is_none();
        self.at.position = end;
        Ok(DamagedPart {
            from,
            until: self.following.as_ref().map(|header| header.base_offset).or(self.view.end()),
            epoch_before: self.epoch,
            first,
            following: self.following.clone(),
            why: self.view.file.error_in(&(start..end)).unwrap_or(flaw.why),
            bytes: start..end,
        })
    }

    /// The first intact batch behind so many doubtful ones. Where their headers say that they end is tried first, since records may
    /// contain batches themselves, as in a copy of a log.
    fn next_intact(&mut self, doubtful: usize) -> io::Result<Option<(u64, BatchHeader)>> {
        let (mut last, mut behind) = (self.at.position, self.at.position);
        for _ in 0..doubtful {
            (last, behind) = (behind, self.scanner.claimed_end(behind)?);
        }
        // A damaged length may point exactly at a later batch. Then more is fetched than necessary.
        if behind > last
            && let Ok(header) = self.judge(behind, SegmentView::may_follow)?
        {
            return Ok(Some((behind, header)));
        }
        while let Some((position, _)) = self.scanner.find_batch(last + 1, self.at.expected)? {
            last = match self.judge(position, SegmentView::may_follow)? {
                Ok(header) => return Ok(Some((position, header))),
                Err(Flaw { batches: 2, .. }) => self.scanner.claimed_end(position)?,
                Err(_) => position,
            };
        }
        Ok(None)
    }
}
