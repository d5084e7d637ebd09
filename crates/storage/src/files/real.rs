//! The real file system. All reads and writes are positioned, so one descriptor serves any number of threads.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, IoSlice, IoSliceMut};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::UNIX_EPOCH;

use ottla_sys::private_files::{self, Sharing};
use ottla_sys::{RangeSync, cached_bytes, sync_file_range};
use rustix::fs::{Advice, FallocateFlags, OFlags, fadvise, fallocate, fcntl_getfl, fcntl_setfl};
use rustix::io::{Errno, ReadWriteFlags};

use super::locks::FileLock;
use super::{Entry, File, Files, Open};
use crate::pacing::Pacer;

/// See statfs(2).
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// The operating system's files.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealFiles;

impl RealFiles {
    /// As a shared file system.
    #[must_use]
    pub fn shared() -> Arc<dyn Files> {
        Arc::new(Self)
    }
}

#[derive(Debug)]
struct RealFile {
    file: fs::File,
    /// Set when the file system first refuses RWF_NOWAIT, to whether it is in memory.
    without_nowait: OnceLock<bool>,
    pacer: OnceLock<Option<Arc<Pacer>>>,
}

impl RealFile {
    fn sync_range(&self, range: Range<u64>, step: RangeSync) -> io::Result<()> {
        match sync_file_range(self.file.as_fd(), range, step) {
            // A sandbox may refuse the call. The sync that follows then writes everything.
            Err(_) if !self.has_range_sync() => Ok(()),
            result => result,
        }
    }

    /// Asks with a call that does nothing, since a failed write may have any error code.
    fn has_range_sync(&self) -> bool {
        sync_file_range(self.file.as_fd(), 0..1, RangeSync::Nothing).is_ok()
    }

    /// For a file system without RWF_NOWAIT, such as overlayfs. Whatever is not known to be cached counts as being on the disk.
    fn read_cached(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        match cached_bytes(self.file.as_fd(), position, buf.len()).unwrap_or(0) {
            0 if !buf.is_empty() && position < self.size_bytes()? => Err(io::ErrorKind::WouldBlock.into()),
            count => self.read_at(&mut buf[..count], position),
        }
    }

    /// Switches `O_DIRECT`. False if nothing has changed: some file systems refuse it.
    fn set_direct(&self, is_direct: bool) -> bool {
        fcntl_getfl(&self.file).is_ok_and(|flags| {
            flags.contains(OFlags::DIRECT) != is_direct
                && fcntl_setfl(&self.file, flags ^ OFlags::DIRECT).is_ok()
        })
    }
}

impl File for RealFile {
    fn is_direct(&self) -> bool {
        fcntl_getfl(&self.file).is_ok_and(|flags| flags.contains(OFlags::DIRECT))
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        retry(|| rustix::io::pread(&self.file, &mut *buf, position))
    }

    fn read_at_nowait(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if self.without_nowait.get().is_none() {
            let read = retry(|| {
                let mut parts = [IoSliceMut::new(buf)];
                rustix::io::preadv2(&self.file, &mut parts, position, ReadWriteFlags::NOWAIT)
            });
            match read {
                Err(error) if is_unsupported(&error) => {}
                other => return other,
            }
        }
        let is_in_memory =
            || rustix::fs::fstatfs(&self.file).is_ok_and(|system| system.f_type == TMPFS_MAGIC);
        if *self.without_nowait.get_or_init(is_in_memory) {
            self.read_at(buf, position)
        } else {
            self.read_cached(buf, position)
        }
    }

    fn write_all_at(&self, mut parts: &mut [IoSlice<'_>], mut position: u64) -> io::Result<()> {
        // Skips empty parts: a write of nothing would look like a full disk.
        IoSlice::advance_slices(&mut parts, 0);
        while !parts.is_empty() {
            let written = match retry(|| rustix::io::pwritev(&self.file, &*parts, position)) {
                // The file system may refuse direct writes only now, or want another alignment.
                Err(error) if is_unsupported(&error) && self.set_direct(false) => continue,
                written => written?,
            };
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            IoSlice::advance_slices(&mut parts, written);
            position += written as u64;
        }
        Ok(())
    }

    fn reserve(&self, range: Range<u64>) {
        // If there is no room, the write itself reports it. A file system that cannot do this allocates space with each write.
        let _hint = fallocate(&self.file, FallocateFlags::KEEP_SIZE, range.start, range.end - range.start);
    }

    fn start_write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.sync_range(range, RangeSync::Start)
    }

    fn finish_write_back(&self, range: Range<u64>) -> io::Result<()> {
        self.sync_range(range, RangeSync::Wait)
    }

    fn disable_read_ahead(&self) {
        let _hint = fadvise(&self.file, 0, None, Advice::Random);
    }

    fn enable_read_ahead(&self) {
        let _hint = fadvise(&self.file, 0, None, Advice::Normal);
    }

    fn prefetch(&self, range: Range<u64>) {
        if let len @ Some(_) = NonZeroU64::new(range.end.saturating_sub(range.start)) {
            let _hint = fadvise(&self.file, range.start, len, Advice::WillNeed);
        }
    }

    fn pacer(&self) -> Option<Arc<Pacer>> {
        self.pacer.get_or_init(|| self.file.metadata().ok().map(|it| pacer_of(it.dev()))).clone()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&self, size_bytes: u64) -> io::Result<()> {
        self.file.set_len(size_bytes)
    }

    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn modified_ms(&self) -> io::Result<i64> {
        let since = self.file.metadata()?.modified()?.duration_since(UNIX_EPOCH);
        // A time before 1970 was set by hand.
        Ok(since.map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX)))
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }
}

impl Files for RealFiles {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(open != Open::Read);
        let open_with = |options: &mut fs::OpenOptions| match open {
            Open::Read | Open::ReadWrite => options.open(path),
            Open::Create | Open::Direct => {
                private_files::open(options.create(true), path, Sharing::WithGroup)
            }
            Open::CreatePrivate => private_files::open(options.create(true), path, Sharing::WithWriters),
        };
        // Otherwise the first read after each write updates the inode, which costs as much as the read. Only owners may ask for this.
        let file = match open_with(options.clone().custom_flags(OFlags::NOATIME.bits().cast_signed())) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => open_with(&mut options)?,
            opened => opened?,
        };
        let file = RealFile { file, without_nowait: OnceLock::new(), pacer: OnceLock::new() };
        if open == Open::Direct {
            file.set_direct(true);
        }
        Ok(Arc::new(file))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for found in fs::read_dir(dir)? {
            let found = found?;
            // A name that is not UTF-8 was written neither by this program nor by Kafka.
            let Ok(name) = found.file_name().into_string() else { continue };
            // This mostly needs no system call, and a log directory may have 100,000 of them.
            if found.file_type().is_ok_and(|kind| kind.is_dir()) {
                entries.push(Entry { name, is_dir: true, size_bytes: 0 });
                continue;
            }
            let metadata = match found.metadata() {
                // One that leads nowhere counts as a file.
                Ok(link) if link.is_symlink() => fs::metadata(found.path()).unwrap_or(link),
                Ok(metadata) => metadata,
                // It was removed after its name was read.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            let is_dir = metadata.is_dir();
            entries.push(Entry { name, is_dir, size_bytes: if is_dir { 0 } else { metadata.len() } });
        }
        entries.sort_unstable();
        Ok(entries)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        private_files::create_dir_all(dir, Sharing::WithGroup)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        fs::File::open(dir)?.sync_all()
    }

    fn sync_file_system(&self, dir: &Path) -> io::Result<()> {
        FileLock::held_in(dir).ok_or(io::ErrorKind::Unsupported)?.sync_file_system()
    }

    fn is_on_other_file_system(&self, dir: &Path) -> bool {
        let device = |dir: &Path| fs::metadata(dir).map(|metadata| metadata.dev());
        match (device(dir), dir.parent().map(device)) {
            (Ok(own), Some(Ok(parents))) => own != parents,
            (Err(error), _) => error.kind() != io::ErrorKind::NotFound,
            (Ok(_), _) => true,
        }
    }

    fn pacer(&self, dir: &Path) -> Arc<Pacer> {
        let existing = dir.ancestors().find_map(|dir| fs::metadata(dir).ok());
        existing.map_or_else(Pacer::measured, |it| pacer_of(it.dev()))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        fs::exists(path)
    }

    fn available_bytes(&self, dir: &Path) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(dir)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync + std::fmt::Debug>> {
        Ok(Box::new(FileLock::take(path)?))
    }
}

/// The one pacer of this process for a device.
fn pacer_of(device: u64) -> Arc<Pacer> {
    static PACERS: Mutex<BTreeMap<u64, Arc<Pacer>>> = Mutex::new(BTreeMap::new());
    Arc::clone(
        PACERS
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(device)
            .or_insert_with(|| new_pacer(device)),
    )
}

fn new_pacer(device: u64) -> Arc<Pacer> {
    let pacer = Pacer::measured();
    let dir = format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    // The setting of a disk partition is in its parent directory.
    let read = |queue| fs::read_to_string(format!("{dir}/{queue}/read_ahead_kb")).ok()?.trim().parse().ok();
    if let Some(window_kib) = ["queue", "../queue"].into_iter().find_map(read) {
        pacer.set_read_ahead_kib(window_kib);
    }
    pacer
}

fn is_unsupported(error: &io::Error) -> bool {
    [Errno::OPNOTSUPP, Errno::NOSYS, Errno::INVAL]
        .iter()
        .any(|e| error.raw_os_error() == Some(e.raw_os_error()))
}

fn retry(mut call: impl FnMut() -> Result<usize, Errno>) -> io::Result<usize> {
    loop {
        match call() {
            Err(Errno::INTR) => {}
            other => return Ok(other?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_cannot_be_direct_is_buffered() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        RealFiles.open(&path, Open::Direct).unwrap().write_all_at(&mut [IoSlice::new(b"abc")], 1).unwrap();
        assert_eq!(fs::read(path).unwrap(), b"\0abc");
    }

    #[test]
    fn without_nowait_only_cached_pages_are_read() {
        let (page, file) = (rustix::param::page_size(), tempfile::tempfile().unwrap());
        let file = RealFile { file, without_nowait: OnceLock::from(false), pacer: OnceLock::new() };
        file.write_all_at(&mut [IoSlice::new(&vec![7; page])], 0).unwrap();
        // A hole is not cached before it has been read.
        file.set_len(1 << 30).unwrap();
        let mut buf = [0; 100];
        assert_eq!(file.read_at_nowait(&mut buf, page as u64 - 30).unwrap(), 30);
        assert_eq!(buf[..30], [7; 30]);
        assert_eq!(file.read_at_nowait(&mut buf, 1 << 29).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert_eq!(file.read_at_nowait(&mut buf, 1 << 30).unwrap(), 0);
    }

    #[test]
    fn writes_parts_and_reads_them_back() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealFiles.open(&dir.path().join("f"), Open::Create).unwrap();
        let mut parts = [IoSlice::new(b""), IoSlice::new(b"ab"), IoSlice::new(b""), IoSlice::new(b"cde")];
        file.write_all_at(&mut parts, 3).unwrap();
        file.write_all_at(&mut [IoSlice::new(b"")], 100).unwrap();
        file.sync_data().unwrap();
        assert_eq!(file.size_bytes().unwrap(), 8);
        assert!(file.modified_ms().unwrap() > 1_600_000_000_000);
        let mut buf = [9; 16];
        assert_eq!(file.read_at(&mut buf, 0).unwrap(), 8);
        assert_eq!(&buf[..8], b"\0\0\0abcde");
        assert_eq!(file.read_at_nowait(&mut buf, 3).unwrap(), 5);
        assert_eq!(file.read_at_nowait(&mut buf, 8).unwrap(), 0);
        RealFiles.sync_dir(dir.path()).unwrap();
        assert_eq!(
            RealFiles.list(dir.path()).unwrap(),
            [Entry { name: "f".into(), is_dir: false, size_bytes: 8 }]
        );
        assert!(RealFiles.available_bytes(dir.path()).unwrap() > 0);
    }

    #[test]
    fn reserved_space_changes_nothing_but_the_space() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealFiles.open(&dir.path().join("f"), Open::Create).unwrap();
        file.write_all_at(&mut [IoSlice::new(b"ab")], 0).unwrap();
        file.reserve(0..1 << 20);
        // More than a file can have.
        file.reserve(0..1 << 63);
        file.write_all_at(&mut [IoSlice::new(b"cd")], 2).unwrap();
        let mut buf = [9; 8];
        assert_eq!((file.size_bytes().unwrap(), file.read_at(&mut buf, 0).unwrap()), (4, 4));
        assert_eq!(&buf, b"abcd\x09\x09\x09\x09");
    }

    #[test]
    fn a_file_is_written_back_in_ranges_and_shares_the_pacer_of_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealFiles.open(&dir.path().join("f"), Open::Create).unwrap();
        file.write_all_at(&mut [IoSlice::new(b"ab")], 0).unwrap();
        file.start_write_back(0..2).and_then(|()| file.finish_write_back(0..2)).unwrap();
        assert!(Arc::ptr_eq(&file.pacer().unwrap(), &RealFiles.pacer(&dir.path().join("new"))));
    }

    #[test]
    fn absent_files_are_made_only_when_asked() {
        let dir = tempfile::tempdir().unwrap();
        for open in [Open::Read, Open::ReadWrite] {
            let error = RealFiles.open(&dir.path().join("f"), open).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::NotFound);
        }
    }

    #[test]
    fn new_entries_are_private_unless_their_directory_is_shared_through_a_group() {
        use std::os::unix::fs::PermissionsExt as _;
        // The mode of an existing directory, and those of a new directory, a file and a key below it.
        for (existing, directory, file, key) in [
            (0o755, 0o700, 0o600, 0o600),
            (0o777, 0o700, 0o600, 0o600),
            (0o1777, 0o700, 0o600, 0o600),
            (0o775, 0o770, 0o660, 0o660),
            (0o2777, 0o2770, 0o660, 0o660),
            (0o2750, 0o2750, 0o640, 0o600),
        ] {
            let root = tempfile::tempdir().unwrap();
            fs::set_permissions(&root, fs::Permissions::from_mode(existing)).unwrap();
            let path = |name: &str| root.path().join(name);
            RealFiles.create_dir_all(&path("a/b")).unwrap();
            RealFiles.open(&path("a/b/file"), Open::Create).unwrap();
            FileLock::take(&path("lock")).unwrap();
            crate::checkpoint::write_private(&RealFiles, &path("a/key"), b"secret").unwrap();
            let mode = |name| fs::metadata(path(name)).unwrap().mode() & 0o7777;
            assert_eq!(
                ["", "a", "a/b", "a/b/file", "lock", "a/key"].map(mode),
                [existing, directory, directory, file, file, key],
                "in a directory with the mode {existing:o}"
            );
        }
    }

    #[test]
    fn a_link_counts_as_what_it_leads_to() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name| dir.path().join(name);
        fs::create_dir(path("own")).unwrap();
        // /proc is a file system of its own on every Linux.
        for (name, target) in [("far", "/proc"), ("near", "own"), ("void", "nothing")] {
            std::os::unix::fs::symlink(target, path(name)).unwrap();
        }
        let listed = RealFiles.list(dir.path()).unwrap();
        let dirs: Vec<_> = listed.iter().filter(|entry| entry.is_dir).map(|entry| &*entry.name).collect();
        assert_eq!(dirs, ["far", "near", "own"]);
        let others = ["far", "near", "own", "new"].map(|name| RealFiles.is_on_other_file_system(&path(name)));
        assert_eq!(others, [true, false, false, false]);
    }

    #[test]
    fn a_lock_has_one_holder() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let held = RealFiles.lock(&path).unwrap();
        assert_eq!(RealFiles.lock(&path).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(held);
        RealFiles.lock(&path).unwrap();
    }
}
