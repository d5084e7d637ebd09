//! One open file of the journal, and how frames are added to it.

use std::io::{self, IoSlice};
use std::sync::Arc;

use super::format::{Frame, FramePosition, JournalFormat};
use super::limits::JournalLimits;
use crate::files::{File, is_no_space};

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
}

impl JournalFile {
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
        self.size_bytes = to;
        Ok(())
    }

    /// Writes a frame, without a sync. If there was no room, the next one takes its place.
    pub(super) fn write(
        &mut self,
        frame: &mut Frame,
        salt: [u8; 8],
        limits: &JournalLimits,
    ) -> io::Result<()> {
        let (position, size_before, has_records) = (self.next.position, self.size_bytes, frame.has_records());
        assert!(position <= size_before, "frames follow each other without a hole");
        let bytes = frame.finish(salt, self.next, limits.block_bytes);
        let end = position + bytes.len() as u64;
        let extended = if has_records { self.keep_room(end, limits) } else { Ok(()) };
        let written = extended.and_then(|()| self.file.write_all_at(&mut [IoSlice::new(bytes)], position));
        match &written {
            Ok(()) => (self.next.position, self.size_bytes) = (end, self.size_bytes.max(end)),
            Err(error) if is_no_space(error) => {
                self.size_bytes = size_before;
                self.file.set_len(self.size_bytes).map_err(io::Error::other)?;
            }
            Err(_) => {}
        }
        written
    }
}
