//! The files of segments that are out of the log. They are renamed first, and removed later when the owner asks for it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{LogRetention, SIDE_EXTENSIONS};
use crate::files::{Entry, Files, remove_if_there};
use crate::names::segment_path;
use crate::segment::Segment;

/// Suffix of a segment's files once the segment is out of the log.
pub(super) const DELETED_SUFFIX: &str = ".deleted";

#[derive(Debug, Default)]
pub(crate) struct DeletedFiles {
    files: Vec<Deleted>,
    /// The disk is full, so the next removal takes all files, whether they are due or not.
    skips_delay: bool,
}

#[derive(Debug)]
struct Deleted {
    due_ms: i64,
    path: PathBuf,
}

/// Files of removed segments whose delay is over.
#[derive(Debug)]
#[must_use = "hand it to LogRetention::removal_end"]
pub struct Removal {
    files: Arc<dyn Files>,
    deleted: Vec<Deleted>,
}

impl Removal {
    /// Deletes the files. Runs without the lock of the log's owner, since large files take time. Hand it to [`LogRetention::removal_end`]
    /// whatever the result is.
    ///
    /// # Errors
    /// The first error; all other files are deleted nevertheless.
    pub fn remove(&mut self) -> io::Result<()> {
        let mut first_error = None;
        self.deleted.retain(|item| match remove_if_there(&*self.files, &item.path) {
            Ok(_) => false,
            Err(error) => {
                first_error.get_or_insert(error);
                true
            }
        });
        first_error.map_or(Ok(()), Err)
    }
}

impl DeletedFiles {
    /// Renames a segment's files, the `.log` first: the others mean nothing without it.
    pub(super) fn add(
        &mut self,
        files: &dyn Files,
        dir: &Path,
        segment: &Segment,
        due_ms: i64,
    ) -> io::Result<()> {
        segment.retire();
        for extension in std::iter::once("log").chain(SIDE_EXTENSIONS) {
            let path = segment_path(dir, segment.base_offset, extension);
            let mut renamed = path.clone().into_os_string();
            renamed.push(DELETED_SUFFIX);
            match files.rename(&path, renamed.as_ref()) {
                Ok(()) => self.files.push(Deleted { due_ms, path: renamed.into() }),
                Err(error) if extension == "log" => return Err(error),
                // Side files may be absent. One that stays is an orphan, which the next opening removes.
                Err(_) => {}
            }
        }
        Ok(())
    }

    pub(super) fn skip_next_delay(&mut self) {
        self.skips_delay = true;
    }

    /// Takes over the files in `dir` that an earlier process had yet to delete, so that opening the log does not wait for it.
    pub(crate) fn adopt(&mut self, dir: &Path, entries: &[Entry]) {
        let deleted = entries.iter().filter(|entry| !entry.is_dir && entry.name.ends_with(DELETED_SUFFIX));
        self.files.extend(deleted.map(|entry| Deleted { due_ms: i64::MIN, path: dir.join(&entry.name) }));
    }
}

impl LogRetention<'_> {
    /// When [`LogRetention::removal_begin`] next returns something, in ms.
    #[must_use]
    pub fn next_removal_ms(&self) -> Option<i64> {
        let DeletedFiles { files, skips_delay } = &self.store.deleted;
        files.iter().map(|deleted| if *skips_delay { i64::MIN } else { deleted.due_ms }).min()
    }

    /// The files of removed segments whose delay is over. If another file gets one of their names meanwhile, it also belongs to a
    /// removed segment.
    pub fn removal_begin(&mut self, now_ms: i64) -> Removal {
        let DeletedFiles { files, skips_delay } = &mut self.store.deleted;
        let takes_all = !files.is_empty() && std::mem::take(skips_delay);
        let deleted = files.extract_if(.., |item| takes_all || item.due_ms <= now_ms).collect();
        Removal { files: Arc::clone(self.store.descriptors.files()), deleted }
    }

    /// Takes back what could not be deleted, to be retried next time.
    pub fn removal_end(&mut self, removal: Removal) {
        self.store.deleted.files.extend(removal.deleted);
    }

    /// Begins, runs and ends a removal, for owners whose lock nobody waits for.
    ///
    /// # Errors
    /// As [`Removal::remove`].
    pub fn remove_deleted(&mut self, now_ms: i64) -> io::Result<()> {
        let mut removal = self.removal_begin(now_ms);
        let removed = removal.remove();
        self.removal_end(removal);
        removed
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::Offset;
    use ottla_protocol::records::{BatchHeader, Builder, Compression, HEADER_BYTES};

    use super::*;
    use crate::descriptors::Descriptors;
    use crate::files::faulty::{Fault, FaultyFiles, Operation};
    use crate::log::{Log, LogConfig, OpenFrom};

    /// Others wait while a log is opened.
    #[test]
    fn files_that_were_yet_to_be_removed_go_behind_the_next_opening() {
        let (files, dir) = (FaultyFiles::new(), Path::new("/t-0"));
        let open = || {
            let from = OpenFrom { clean: true, ..OpenFrom::default() };
            let descriptors = Descriptors::new(files.shared(), 8);
            Log::open(&descriptors, dir.to_owned(), LogConfig::default(), from, 0).unwrap().0
        };
        let left = || {
            let entries = files.list(dir).unwrap();
            entries.iter().filter(|entry| entry.name.ends_with(DELETED_SUFFIX)).count()
        };
        let mut builder = Builder::new(Compression::None);
        builder.append(0, None, Some(b"v"), &[]).unwrap();
        let batch = builder.finish().unwrap();
        let mut log = open();
        log.append(&BatchHeader::parse(&batch).unwrap(), &batch[HEADER_BYTES..], 0).unwrap();
        log.roll().unwrap();
        assert_eq!(log.retention().advance_start_offset(Offset(1), 0).unwrap().len(), 1);
        log.close().unwrap();
        let count = left();
        let mut log = open();
        assert!(count > 0 && left() == count);
        let (operation, path_suffix) = (Operation::Remove, ".log.deleted".to_owned());
        let error = io::ErrorKind::Other;
        files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 0 });
        log.retention().remove_deleted(0).unwrap_err();
        assert_eq!(left(), 1, "the others are gone");
        files.heal();
        log.retention().remove_deleted(0).unwrap();
        assert_eq!((left(), log.retention().next_removal_ms()), (0, None));
    }
}
