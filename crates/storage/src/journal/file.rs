//! One open file of the journal, and how frames are added to it.

use std::io::{self, IoSlice};
use std::sync::Arc;

use super::format::{Frame, FramePosition, JournalFormat};
use super::limits::JournalLimits;
use crate::files::File;

/// A file is extended with zeros in steps of this size, since a sync that changes no length is faster.
const GROWTH_BYTES: u64 = 256 << 10;

#[repr(align(4096))]
struct Aligned([u8; 32 << 10]);
static ZEROS: Aligned = Aligned([0; 32 << 10]);

#[derive(Debug)]
pub(super) struct JournalFile {
    pub(super) file: Arc<dyn File>,
    /// Only an older file that a replay has left can be [`JournalFormat::Growing`], and nothing is added to that.
    pub(super) format: JournalFormat,
    /// Where the next frame goes.
    pub(super) next: FramePosition,
    /// The file's length. Behind the frames there are zeros, or frames of earlier generations.
    pub(super) size_bytes: u64,
    /// See [`File::is_direct`]. A file system may refuse direct writes only when it gets the first one.
    pub(super) is_direct: bool,
}

impl JournalFile {
    pub(super) fn new(
        file: Arc<dyn File>,
        format: JournalFormat,
        next: FramePosition,
        size_bytes: u64,
    ) -> Self {
        Self { file, format, next, size_bytes, is_direct: false }
    }

    /// Makes sure that frames with void entries can follow `end` when the disk is full.
    pub(super) fn keep_room(&mut self, end: u64, limits: &JournalLimits) -> io::Result<()> {
        let room = GROWTH_BYTES.min(64 * limits.block_bytes);
        if end + room > self.size_bytes {
            self.fill(end.max(self.size_bytes), (end + room).next_multiple_of(room))?;
        }
        Ok(())
    }

    fn fill(&mut self, from: u64, to: u64) -> io::Result<()> {
        let piece = |at| IoSlice::new(&ZEROS.0[..ZEROS.0.len().min((to - at) as usize)]);
        self.file
            .write_all_at(&mut (from..to).step_by(ZEROS.0.len()).map(piece).collect::<Vec<_>>(), from)?;
        (self.size_bytes, self.is_direct) = (to, self.file.is_direct());
        Ok(())
    }

    /// Takes the position for a frame. If there is no room, the file may have grown, and has to be [cut](Self::cut).
    pub(super) fn reserve(&mut self, frame: &Frame, limits: &JournalLimits) -> io::Result<FramePosition> {
        let at = self.next;
        assert!(at.position <= self.size_bytes, "frames follow each other without a hole");
        let end = at.position + frame.padded_bytes(at, limits.block_bytes);
        if frame.has_records() {
            self.keep_room(end, limits)?;
        }
        (self.next.position, self.next.number, self.size_bytes) =
            (end, at.number + 1, self.size_bytes.max(end));
        Ok(at)
    }

    /// Continues at `position` with the length that the file had then, after a write has found no room. No write may be running.
    pub(super) fn cut(&mut self, position: u64, size_bytes: u64) -> io::Result<()> {
        (self.next.position, self.size_bytes) = (position, size_bytes);
        self.file.set_len(size_bytes)
    }
}
