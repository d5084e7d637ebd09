//! Files that replies hold until their clients have read them, which may be never. Their number is limited, so that the process
//! does not run out of file descriptors.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{DescriptorSlot, Descriptors, lock};
use crate::files::File;

/// Files that may be lent at least, even if few files may be open.
const LENT_MAX_MIN: usize = 16;
/// Followers may hold as many files as consumers, plus that number divided by this.
const FOLLOWERS_SHARE: usize = 4;

/// Who holds a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Borrower {
    Consumer,
    /// A follower must not fall behind because consumers hold too many files.
    Follower,
}

/// An open file that stays open as long as it is held, even if its slot closes it.
#[derive(Debug)]
pub(crate) struct LentFile {
    cache: Arc<Descriptors>,
    pub(crate) file: Arc<dyn File>,
}

impl Drop for LentFile {
    fn drop(&mut self) {
        self.cache.lent.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Descriptors {
    /// How many files replies to consumers may hold, in addition to those that stay open here.
    #[must_use]
    pub fn lent_max(&self) -> usize {
        (self.capacity / 2).max(LENT_MAX_MIN)
    }
}

impl DescriptorSlot {
    /// The open file, for a caller that holds it for longer than the current read. `None` if too many are lent. A file that is lent
    /// already is shared with further borrowers of the same kind.
    pub(crate) fn lend(&self, to: Borrower) -> io::Result<Option<Arc<LentFile>>> {
        let known = lock(&self.slot.state).lent[to as usize].upgrade();
        if known.is_some() {
            return Ok(known);
        }
        let file = self.get()?;
        let before = self.cache.lent.fetch_add(1, Ordering::Relaxed);
        let lent = Arc::new(LentFile { cache: Arc::clone(&self.cache), file });
        let consumers_max = self.cache.lent_max();
        let lent_max = match to {
            Borrower::Consumer => consumers_max,
            Borrower::Follower => consumers_max + consumers_max / FOLLOWERS_SHARE,
        };
        if before >= lent_max {
            return Ok(None);
        }
        lock(&self.slot.state).lent[to as usize] = Arc::downgrade(&lent);
        Ok(Some(lent))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ottla_protocol::ids::Offset;
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};

    use super::*;
    use crate::files::faulty::FaultyFiles;
    use crate::log::{Log, LogConfig, LogSlice, OpenFrom};

    /// Number of segments, with one batch each.
    const SEGMENTS: i64 = 40;

    #[test]
    fn slices_that_nobody_takes_leave_files_to_others() {
        let files = FaultyFiles::new();
        let descriptors = Descriptors::new(files.shared(), 8);
        let (dir, from) = (Path::new("/t-0").to_owned(), OpenFrom::default());
        let mut log = Log::open(&descriptors, dir, LogConfig::default(), from, 0).unwrap().0;
        for base_offset in 0..SEGMENTS {
            let mut builder = Builder::new(Compression::None).base_offset(Offset(base_offset));
            builder.append(0, None, Some(b"v"), &[]).unwrap();
            let batch = builder.finish().unwrap();
            log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0).unwrap();
            log.sync().unwrap();
            log.roll().unwrap();
        }
        files.set_open_max(8 + descriptors.lent_max() + 2);
        let read = |from, at_least_one_batch| {
            log.read(Offset(from), log.end_offset(), 1 << 20, at_least_one_batch).unwrap()
        };
        let slices: Vec<LogSlice> = (0..SEGMENTS).map(|from| read(from, true)).collect();
        let is_held = |slice: &LogSlice| slice.clone().into_records().1.is_some();
        let held = slices.iter().filter(|slice| is_held(slice)).count();
        assert_eq!(held, descriptors.lent_max());
        for (base_offset, slice) in (0..).zip(&slices) {
            let mut bytes = vec![0; slice.len_bytes()];
            assert_eq!(slice.read_at(&mut bytes, 0).unwrap(), bytes.len());
            assert_eq!(BatchHeader::parse(&bytes).unwrap().base_offset, Offset(base_offset));
        }
        let last = read(SEGMENTS - 1, false);
        assert_eq!((last.len_bytes(), last.has_more()), (0, true), "the client fetches the rest later");
        assert!(read(0, false).len_bytes() > 0, "it is held already");
        let followers =
            log.reader().read_for_follower(Offset(SEGMENTS - 1), log.end_offset(), 1 << 20, false).unwrap();
        assert!(followers.len_bytes() > 0 && is_held(&followers));
        drop(slices);
        let last = read(SEGMENTS - 1, false);
        assert!(last.len_bytes() > 0 && is_held(&last));
    }
}
