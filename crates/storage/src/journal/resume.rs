//! A start that does not write all that the journal holds: the disk has no room, or very many directories would have to be made first.
//! The journal then stays, and the batches that segments lack are in write buffers again, from which they can be read.

use std::io::{self, IoSlice};
use std::sync::Arc;

use ottla_protocol::ids::{Offset, Uuid};

use super::format::{self, FramePosition, JournalFormat};
use super::marker::Marker;
use super::replay::Unfinished;
use super::{Journal, JournalFile, Live, lock};
use crate::descriptors::Descriptors;
use crate::files::{DIRECT_BLOCK_BYTES, Open, is_no_space};
use crate::meta::PartitionMetadata;
use crate::names::segment_path;
use crate::segment::SegmentFile;

/// More than the frames that can be in flight. A torn one that lacks only zeros becomes whole when the file is extended, and must then
/// have a lower number than the new frames.
const SKIPPED_NUMBERS: u64 = 1024;

/// The last segment of a log, whose end is in a buffer.
#[derive(Debug)]
pub(crate) struct BufferedSegment {
    pub(crate) base_offset: Offset,
    pub(crate) file: Arc<SegmentFile>,
}

impl Journal {
    /// Continues with the files of an unfinished replay.
    pub(crate) fn resume(&self, unfinished: Unfinished) -> io::Result<()> {
        let Unfinished { ends, segments, lacking } = unfinished;
        let open = |&(next, format): &(FramePosition, JournalFormat)| -> io::Result<JournalFile> {
            let file = self.files.open(&format::path(&self.dir, next.generation), Open::Direct)?;
            // A killed process may not have synced its last frame.
            file.sync_data()?;
            let whole_blocks = file.size_bytes()? / DIRECT_BLOCK_BYTES as u64 * DIRECT_BLOCK_BYTES as u64;
            let next = FramePosition { number: next.number + SKIPPED_NUMBERS, ..next };
            Ok(JournalFile::new(file, format, next, whole_blocks.max(next.position)))
        };
        let mut files = ends.iter().map(open).collect::<io::Result<Vec<_>>>()?;
        if ends.iter().any(|(_, format)| *format == JournalFormat::Overlapping) {
            // A frame without a number could be followed by one that the crash has left behind the torn end.
            self.allow_overlapping_frames();
        }
        let mut writer = lock(&self.writer);
        // It may claim these files, and has to release them when they are retired.
        writer.marker = match Marker::open(&*self.files, &self.dir, Open::ReadWrite) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened?),
        };
        (writer.current, writer.older) = (files.pop(), files.pop());
        *lock(&self.live) =
            Live { older: writer.older.as_ref().map(|_| segments.clone()), current: segments.clone() };
        self.publish(&writer);
        drop(writer);
        let descriptors = Descriptors::new(Arc::clone(&self.files), 1);
        for (log, end) in lacking {
            let path = segment_path(&self.dir.join(&*log), end.base_offset, "log");
            let file = SegmentFile::new(&descriptors, path);
            if end.lacks_directory {
                file.defer_directory(PartitionMetadata { topic_id: end.topic_id });
            }
            self.buffers.push(&log, end.base_offset, &file, end.position, &[IoSlice::new(&end.bytes)]);
            lock(&self.unopened).insert(log, end.topic_id);
        }
        self.buffers.sample();
        // Opening a log cancels its entries. There is room to do that for all at once, but not for each.
        let whole: Vec<&str> = segments
            .last_of_each()
            .map(|(log, _)| log)
            .filter(|log| self.buffers.of(log).is_none())
            .collect();
        self.void(&whole, Offset(i64::MAX))
            .or_else(|error| if is_no_space(&error) { Ok(()) } else { Err(error) })
    }

    /// Writes the buffer of a log that is about to be opened. If a replay has left it, and it has no directory or still no room,
    /// tries `open` instead.
    ///
    /// # Errors
    /// The buffer can be neither written nor used.
    pub(crate) fn write_or_open<T>(
        &self,
        (log, topic_id): (&str, Uuid),
        descriptors: &Arc<Descriptors>,
        open: impl FnOnce(BufferedSegment) -> Option<T>,
    ) -> io::Result<Option<T>> {
        if self.buffers.of(log).is_none() {
            lock(&self.unopened).remove(log);
            return Ok(None);
        }
        let _retiring = lock(&self.retiring);
        let is_replayed = lock(&self.unopened).get(log) == Some(&topic_id);
        let write = || self.buffers.write_out(log, Offset(i64::MAX));
        let stays = |file: &SegmentFile| !file.is_made() || write().is_err_and(|error| is_no_space(&error));
        let opened = self.buffers.of(log).filter(|(_, file)| is_replayed && stays(file)).and_then(
            |(base_offset, file)| {
                let file = file.hand_over(descriptors);
                self.buffers.insert(&log.into(), base_offset, &file);
                open(BufferedSegment { base_offset, file })
            },
        );
        if opened.is_none() {
            write()?;
        }
        lock(&self.unopened).remove(log);
        Ok(opened)
    }
}
