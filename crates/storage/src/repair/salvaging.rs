//! Reads a file of which some blocks may be unreadable.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use crate::files::{File, is_passing};
use crate::pacing::{IoClass, PacedFile};

/// The unit in which a file is given up.
const BLOCK_BYTES: u64 = 4096;
/// What an unreadable block reads as. It is neither a batch header nor what recovery takes for an unwritten page.
const UNREADABLE: u8 = 0xFF;

/// A read-only file in which a block that fails twice, or is missing, reads as invalid bytes. A read error is then found and repaired
/// like a wrong checksum.
#[derive(Debug)]
pub(super) struct SalvagingFile {
    /// The file, or why it cannot be opened.
    file: Result<Arc<dyn File>, String>,
    size_bytes: u64,
    /// The first block that could not be read, and the error.
    first_error: Mutex<Option<(Range<u64>, String)>>,
}

impl SalvagingFile {
    /// Fails only if no file descriptor was left to open the file.
    pub(super) fn new(opened: io::Result<Arc<dyn File>>, size_bytes: u64) -> io::Result<Self> {
        let file = match opened {
            Err(error) if is_passing(&error) => return Err(error),
            opened => opened.map_err(|error| error.to_string()),
        };
        Ok(Self { file, size_bytes, first_error: Mutex::default() })
    }

    /// See [`PacedFile::reading_ahead`].
    pub(super) fn paced(self, class: IoClass, ahead_bytes: u64) -> Self {
        let paced =
            |file| -> Arc<dyn File> { Arc::new(PacedFile::new(file, class).reading_ahead(ahead_bytes)) };
        Self { file: self.file.map(paced), ..self }
    }

    /// The first read error so far, if it was in these bytes.
    pub(super) fn error_in(&self, bytes: &Range<u64>) -> Option<String> {
        let first = self.first_error.lock().unwrap_or_else(PoisonError::into_inner);
        let (block, why) = first.as_ref()?;
        (block.start < bytes.end && bytes.start < block.end).then(|| format!("it cannot be read: {why}"))
    }

    /// The inner error says why these bytes cannot be read.
    fn attempt(&self, buf: &mut [u8], position: u64) -> io::Result<Result<usize, String>> {
        let file = match &self.file {
            Ok(file) => file,
            Err(why) => return Ok(Err(why.clone())),
        };
        match file.read_at(buf, position) {
            Ok(0) => Ok(Err("the file is too short".to_owned())),
            Ok(count) => Ok(Ok(count)),
            Err(error) if is_passing(&error) || error.kind() == io::ErrorKind::Interrupted => Err(error),
            Err(error) => Ok(Err(error.to_string())),
        }
    }
}

impl File for SalvagingFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if let Ok(count) = self.attempt(buf, position)? {
            return Ok(count);
        }
        let len = buf.len().min((BLOCK_BYTES - position % BLOCK_BYTES) as usize);
        self.attempt(&mut buf[..len], position)?.or_else(|why| {
            let mut first = self.first_error.lock().unwrap_or_else(PoisonError::into_inner);
            first.get_or_insert((position..position + len as u64, why));
            buf[..len].fill(UNREADABLE);
            Ok(len)
        })
    }

    fn read_at_nowait(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    fn write_all_at(&self, _: &mut [IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.size_bytes)
    }

    fn modified_ms(&self) -> io::Result<i64> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
