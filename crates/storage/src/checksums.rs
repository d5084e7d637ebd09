//! Checksums of small files whose formats have no room for one. The checksum of `FILE` is the name of an empty file beside it,
//! `FILE.XXXXXXXX.crc`, with the CRC-32C of its contents. A name cannot be torn, takes no disk blocks, and becomes durable with the sync
//! of the directory that replacing `FILE` needs anyway.
//!
//! A file is intact if one of its checksums matches. A file without a checksum is accepted as it is, so an operator who edits, restores
//! or removes a file only has to remove its checksum. Changes of names reach the disk in order, and this order leaves no false mismatch:
//!
//! * The first checksum is created after the file has its name.
//! * A later one is created before the file is replaced, and the older ones are removed afterwards.
//! * The checksums are removed before an intact file is removed or changed in place.
//!
//! Existing checksums are always kept up to date. A file gets its first one only in a log directory that has [`IN_USE_FILE`]. The
//! broker creates that once it has joined its cluster, so that neither a failed start nor an offline repair changes a directory's format.

use std::io;
use std::path::{Path, PathBuf};

use crate::checkpoint::{self, CheckpointError};
use crate::files::{Entry, Files, Open, is_passing, is_unreadable, remove_if_there};
use crate::names::METADATA_DIR;

/// An empty file in a log directory whose files get checksums.
pub const IN_USE_FILE: &str = "checksums-in-use";
/// Ends the names of all checksums. No partition's directory has such a name.
pub const CHECKSUM_SUFFIX: &str = ".crc";

/// Whether files get checksums in `dir`, which is a log directory or a partition's directory.
pub(crate) fn are_in_use(files: &dyn Files, dir: &Path) -> bool {
    let has_mark = |dir: &Path| matches!(files.exists(&dir.join(IN_USE_FILE)), Ok(true));
    !dir.ends_with(METADATA_DIR) && (dir.parent().is_some_and(has_mark) || has_mark(dir))
}

/// A small file, which may be absent, and the checksums beside it.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckedFile {
    path: PathBuf,
    /// More than one only after an interrupted replacement.
    checksums: Vec<u32>,
}

impl CheckedFile {
    /// The file `name` in the directory `dir`, which has these `entries`.
    pub(crate) fn among(entries: &[Entry], dir: &Path, name: &str) -> Self {
        let checksum = |entry: &Entry| {
            let digits = entry.name.strip_prefix(name)?.strip_prefix('.')?.strip_suffix(CHECKSUM_SUFFIX)?;
            u32::from_str_radix(digits, 16).ok()
        };
        Self { path: dir.join(name), checksums: entries.iter().filter_map(checksum).collect() }
    }

    /// Like [`CheckedFile::among`], but lists the directory, which may be absent.
    pub(crate) fn find(files: &dyn Files, dir: &Path, name: &str) -> io::Result<Self> {
        match files.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::among(&[], dir, name)),
            listed => Ok(Self::among(&listed?, dir, name)),
        }
    }

    /// Whether the file at `path` has the checksum of `contents`. Does not list its directory.
    pub(crate) fn has_checksum_of(files: &dyn Files, path: &Path, contents: &[u8]) -> io::Result<bool> {
        files.exists(&checksum_path(path, crc_fast::crc32_iscsi(contents)))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn has_checksum(&self) -> bool {
        !self.checksums.is_empty()
    }

    /// Whether one of the checksums is that of `contents`.
    pub(crate) fn matches(&self, contents: &[u8]) -> bool {
        self.checksums.contains(&crc_fast::crc32_iscsi(contents))
    }

    /// Reads and verifies the file; `None` if there is neither the file nor a checksum. A read error counts as damage.
    pub(crate) fn read(&self, files: &dyn Files) -> Result<Option<Vec<u8>>, CheckpointError> {
        let why = match checkpoint::read_whole(files, &self.path) {
            Ok(contents) if !self.has_checksum() => return Ok(contents),
            Ok(Some(contents)) if self.matches(&contents) => return Ok(Some(contents)),
            Ok(Some(_)) => "it does not match its checksum".to_owned(),
            Ok(None) => "it is missing, but its checksum is there".to_owned(),
            Err(error) if is_unreadable(&error) => format!("it cannot be read ({error})"),
            Err(source) => return Err(CheckpointError::Io { path: self.path.clone(), source }),
        };
        Err(CheckpointError::Damaged { path: self.path.clone(), why })
    }

    /// Replaces the file, durably, as [`checkpoint::write_atomically`] does and with no further sync.
    pub(crate) fn write(&mut self, files: &dyn Files, contents: &[u8]) -> io::Result<()> {
        let path = self.path.clone();
        checkpoint::replace_by(files, &path, contents, Open::Create, || self.rename_staged(files, contents))
    }

    /// Replaces the file by what [`checkpoint::write_staged`] has written for it, which is `contents`. Syncs nothing.
    pub(crate) fn rename_staged(&mut self, files: &dyn Files, contents: &[u8]) -> io::Result<()> {
        let checksum = crc_fast::crc32_iscsi(contents);
        if self.has_checksum() {
            match self.add(files, checksum) {
                // A full disk must not keep a deletion from being recorded.
                Err(error) if is_passing(&error) => self.remove_checksums(files)?,
                added => added?,
            }
        }
        checkpoint::rename_staged(files, &self.path)?;
        self.set_checksum(files, contents)
    }

    /// Makes the checksum of `contents`, which the caller knows to be right, the only one. Syncs nothing. A file without a checksum
    /// stays so if checksums are not in use, or there is no room.
    pub(crate) fn set_checksum(&mut self, files: &dyn Files, contents: &[u8]) -> io::Result<()> {
        if !self.has_checksum() && !self.path.parent().is_some_and(|dir| are_in_use(files, dir)) {
            return Ok(());
        }
        let checksum = crc_fast::crc32_iscsi(contents);
        match self.add(files, checksum) {
            Err(error) if is_passing(&error) => {}
            added => added?,
        }
        self.remove_all_but(files, Some(checksum))
    }

    /// Removes the checksums, which needs no disk space. Syncs nothing.
    pub(crate) fn remove_checksums(&mut self, files: &dyn Files) -> io::Result<()> {
        if self.checksums.len() > 1
            && let Ok(Some(contents)) = checkpoint::read_whole(files, &self.path)
        {
            // The one that matches goes last.
            self.remove_all_but(files, Some(crc_fast::crc32_iscsi(&contents)))?;
        }
        self.remove_all_but(files, None)
    }

    /// Removes the file, if it exists, and its checksums. Syncs nothing.
    pub(crate) fn remove(&mut self, files: &dyn Files) -> io::Result<()> {
        self.remove_checksums(files)?;
        remove_if_there(files, &self.path).map(drop)
    }

    /// Like [`CheckedFile::remove`] for a file that does not match. It goes first, since it would be accepted without its checksums.
    pub(crate) fn remove_damaged(&mut self, files: &dyn Files) -> io::Result<()> {
        remove_if_there(files, &self.path)?;
        self.remove_all_but(files, None)
    }

    fn add(&mut self, files: &dyn Files, checksum: u32) -> io::Result<()> {
        if !self.checksums.contains(&checksum) {
            files.open(&checksum_path(&self.path, checksum), Open::Create)?;
            self.checksums.push(checksum);
        }
        Ok(())
    }

    fn remove_all_but(&mut self, files: &dyn Files, kept: Option<u32>) -> io::Result<()> {
        while let Some(index) = self.checksums.iter().position(|checksum| Some(*checksum) != kept) {
            remove_if_there(files, &checksum_path(&self.path, self.checksums[index]))?;
            self.checksums.remove(index);
        }
        Ok(())
    }
}

/// Replaces the file `name` in `dir` and its checksum, durably.
pub(crate) fn write_checked(files: &dyn Files, dir: &Path, name: &str, contents: &[u8]) -> io::Result<()> {
    CheckedFile::find(files, dir, name)?.write(files, contents)
}

/// Reads and verifies the file `name` in `dir`; see [`CheckedFile::read`].
pub(crate) fn read_checked(
    files: &dyn Files,
    dir: &Path,
    name: &str,
) -> Result<Option<Vec<u8>>, CheckpointError> {
    let found = CheckedFile::find(files, dir, name);
    found.map_err(|source| CheckpointError::Io { path: dir.to_owned(), source })?.read(files)
}

fn checksum_path(path: &Path, checksum: u32) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{checksum:08x}{CHECKSUM_SUFFIX}"));
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::faulty::{Fault, FaultyFiles, Operation, Survival};

    const DIR: &str = "/d";

    fn disk(is_in_use: bool) -> FaultyFiles {
        let files = FaultyFiles::new();
        files.create_dir_all(Path::new(DIR)).unwrap();
        if is_in_use {
            files.open(&Path::new(DIR).join(IN_USE_FILE), Open::Create).unwrap();
        }
        files.sync_dir(Path::new("/")).unwrap();
        files.sync_dir(Path::new(DIR)).unwrap();
        files
    }

    fn write(files: &FaultyFiles, contents: &str) {
        write_checked(files, Path::new(DIR), "f", contents.as_bytes()).unwrap();
    }

    fn read(files: &FaultyFiles) -> Result<Option<String>, String> {
        let read = read_checked(files, Path::new(DIR), "f").map_err(|error| error.to_string())?;
        Ok(read.map(|contents| String::from_utf8(contents).unwrap()))
    }

    fn file(files: &FaultyFiles) -> CheckedFile {
        CheckedFile::find(files, Path::new(DIR), "f").unwrap()
    }

    #[test]
    fn every_kind_of_damage_is_found() {
        let path = Path::new("/d/f");
        let spoiled = |spoil: &dyn Fn(&FaultyFiles)| {
            let files = disk(true);
            write(&files, "old");
            write(&files, "new");
            spoil(&files);
            read(&files).unwrap_err()
        };
        let mismatch = "/d/f is damaged: it does not match its checksum";
        assert_eq!(spoiled(&|files| files.flip(path, 1, 1).unwrap()), mismatch);
        for contents in ["", "ne", "old"] {
            let replace =
                |files: &FaultyFiles| checkpoint::write_atomically(files, path, contents.as_bytes());
            assert_eq!(spoiled(&|files| replace(files).unwrap()), mismatch, "{contents:?}");
        }
        let missing = spoiled(&|files| files.remove_file(path).unwrap());
        assert_eq!(missing, "/d/f is damaged: it is missing, but its checksum is there");
        let unreadable = spoiled(&|files| files.make_unreadable(path, 0).unwrap());
        assert!(unreadable.contains("is damaged: it cannot be read"), "{unreadable}");
    }

    #[test]
    fn a_file_without_a_checksum_is_accepted_and_gets_one_only_if_they_are_in_use() {
        for is_in_use in [false, true] {
            let files = disk(is_in_use);
            checkpoint::write_atomically(&files, Path::new("/d/f"), b"edited").unwrap();
            assert_eq!(read(&files), Ok(Some("edited".to_owned())));
            write(&files, "new");
            assert_eq!(file(&files).has_checksum(), is_in_use);
        }
    }

    #[test]
    fn a_checksum_takes_no_sync() {
        let syncs = |is_in_use| {
            let files = disk(is_in_use);
            ["one", "two"].into_iter().for_each(|contents| write(&files, contents));
            files
                .history()
                .into_iter()
                .filter(|it| matches!(it, Operation::Sync | Operation::SyncDir))
                .count()
        };
        assert_eq!(syncs(true), syncs(false));
    }

    #[test]
    fn no_two_crashes_leave_a_false_mismatch() {
        let crash_everywhere = |files: &FaultyFiles, from: usize, check: &dyn Fn(&FaultyFiles)| {
            use Survival::*;
            for at in from..=files.operation_count() {
                for survival in [All, SyncedOnly, Prefix, TornPrefix, AnyPages] {
                    (0..3).for_each(|seed| check(&files.crash_image(at, survival, seed)));
                }
            }
        };
        let files = disk(true);
        let from = files.operation_count();
        ["one", "two"].into_iter().for_each(|contents| write(&files, contents));
        crash_everywhere(&files, from, &|first| {
            for is_removed in [false, true] {
                let files = first.crash_image(usize::MAX, Survival::All, 0);
                let from = files.operation_count();
                if is_removed {
                    file(&files).remove(&files).unwrap()
                } else {
                    write(&files, "three")
                }
                assert_eq!(file(&files).checksums.len(), usize::from(!is_removed));
                crash_everywhere(&files, from, &|second| drop(read(second).unwrap()));
            }
        });
    }

    #[test]
    fn no_crash_during_its_removal_makes_a_damaged_file_count_as_intact() {
        let files = disk(true);
        write(&files, "new");
        checkpoint::write_atomically(&files, Path::new("/d/f"), b"old").unwrap();
        let from = files.operation_count();
        file(&files).remove_damaged(&files).unwrap();
        assert_eq!(read(&files), Ok(None));
        for at in from..=files.operation_count() {
            let found = read(&files.crash_image(at, Survival::All, 0));
            assert!(!matches!(found, Ok(Some(_))), "{at}: {found:?}");
        }
    }

    #[test]
    fn a_file_is_replaced_although_there_is_no_room_for_its_checksum() {
        let files = disk(true);
        write(&files, "old");
        let (operation, error) = (Operation::Create, io::ErrorKind::StorageFull);
        files.fail(Fault { operation, path_suffix: ".crc".into(), after: 0, error, written_bytes: 0 });
        write(&files, "new");
        assert_eq!(read(&files), Ok(Some("new".to_owned())));
    }
}
