//! Reads that fail instead of waiting for the disk, for callers that hold a lock. The error carries a [`CacheMiss`]: the caller
//! releases its lock, waits for the missing bytes, and tries again.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use super::File;

/// What a read does if its bytes are not in the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// It waits for the disk.
    Blocking,
    /// It fails with a [`CacheMiss`].
    CachedOnly,
}

impl ReadMode {
    /// A handle of `file` that reads in this mode.
    pub(crate) fn apply(self, file: Arc<dyn File>) -> Arc<dyn File> {
        match self {
            Self::Blocking => file,
            Self::CachedOnly => Arc::new(CachedFile(file)),
        }
    }
}

/// Bytes of a file that were not in the page cache.
#[derive(Debug, thiserror::Error)]
#[error("byte {position} is not in the page cache")]
pub struct CacheMiss {
    file: Arc<dyn File>,
    position: u64,
    len_bytes: usize,
}

impl CacheMiss {
    /// Waits until the bytes are in the page cache. They may be evicted again at any time.
    pub fn load(&self) {
        // The read that needs these bytes reports the error.
        drop(self.file.read_at(&mut vec![0; self.len_bytes], self.position));
    }
}

#[derive(Debug)]
struct CachedFile(Arc<dyn File>);

impl File for CachedFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        match self.0.read_at_nowait(buf, position) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // Linux 5.9 and 5.10 also return 0 for data that is not cached.
            Ok(0) if position < self.0.size_bytes()? => {}
            read => return read,
        }
        let miss = CacheMiss { file: Arc::clone(&self.0), position, len_bytes: buf.len() };
        Err(io::Error::new(io::ErrorKind::WouldBlock, miss))
    }

    fn read_at_nowait(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.read_at_nowait(buf, position)
    }

    fn prefetch(&self, range: Range<u64>) {
        self.0.prefetch(range);
    }

    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.0.write_all_at(parts, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn set_len(&self, size_bytes: u64) -> io::Result<()> {
        self.0.set_len(size_bytes)
    }

    fn size_bytes(&self) -> io::Result<u64> {
        self.0.size_bytes()
    }

    fn modified_ms(&self) -> io::Result<i64> {
        self.0.modified_ms()
    }
}
