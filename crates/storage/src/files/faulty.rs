//! A file system in memory for tests and the simulation. It records all operations, fails on demand, and can tell what a power loss at any moment of
//! its history would have left on disk.
//!
//! The model of a disk: data is on disk after the file's sync, names after their directory's sync. Anything else may be there or
//! not, in order or not ([`Survival`]). Changes of names survive in their order, as on a journalling file system.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, IoSlice};
use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustix::io::Errno;

use super::contents::{Contents, joined};
use super::crash::{self, Change, Stored, is_root, rename};
pub use super::crash::{PAGE_BYTES, Survival};
use super::{Entry, File, Files, Open, is_no_space};
use crate::pacing::Pacer;

/// The kinds of operations that change something or make it durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// Data was written.
    Write,
    /// A file was cut or extended.
    SetLen,
    /// A file's data was synced.
    Sync,
    /// A file was made.
    Create,
    /// A directory was made.
    CreateDir,
    /// A name was changed.
    Rename,
    /// A file or directory was removed.
    Remove,
    /// A directory was synced.
    SyncDir,
    /// The file system was synced. A [`Fault`] for the sync of a file or directory in it fails this, too.
    SyncFileSystem,
    /// Data was read, or a directory listed. Only for [`Fault`]s: reads are not in the history.
    Read,
    /// A range was written back. Only for [`Fault`]s: it makes nothing durable, and no sync repeats its error.
    WriteBack,
}

/// An operation that is to fail.
#[derive(Clone, Debug)]
pub struct Fault {
    /// Which kind of operation.
    pub operation: Operation,
    /// Only operations on paths with this suffix fail.
    pub path_suffix: String,
    /// How many such operations succeed first.
    pub after: usize,
    /// The error.
    pub error: io::ErrorKind,
    /// A failing write leaves this many of its bytes in the file.
    pub written_bytes: usize,
}

/// What is wrong with a whole device. A write that fails leaves its first half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceFault {
    /// Nothing more can be written, except by direct writes to what a file has already.
    Full,
    /// All operations but reads fail.
    Broken,
}

/// The file system. Clones share it.
#[derive(Clone, Default)]
pub struct FaultyFiles {
    state: Arc<Mutex<State>>,
}

/// Returned by [`FaultyFiles::hang`].
pub struct Hanging<'a> {
    _state: MutexGuard<'a, State>,
}

#[derive(Default)]
struct State {
    /// Directories have no inode: `None`.
    tree: BTreeMap<PathBuf, Option<usize>>,
    inodes: Vec<Contents>,
    modified_ms: BTreeMap<usize, i64>,
    /// What was on disk when the history began.
    base: Arc<Stored>,
    history: Vec<Change>,
    faults: Vec<Fault>,
    /// The inode and position of each byte that cannot be read.
    unreadable: BTreeSet<(usize, u64)>,
    device_faults: BTreeMap<PathBuf, DeviceFault>,
    locks: BTreeSet<PathBuf>,
    mounts: BTreeSet<PathBuf>,
    cold: bool,
    /// Counts the calls of [`File::disable_read_ahead`].
    read_ahead_disabled: usize,
    pacer: Option<Arc<Pacer>>,
    reads: usize,
    available_bytes: Option<u64>,
    open_max: Option<usize>,
    /// Every open file holds a reference, by which they are counted.
    descriptor: Arc<()>,
}

impl fmt::Debug for FaultyFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        f.debug_struct("FaultyFiles")
            .field("names", &state.tree.len())
            .field("operations", &state.history.len())
            .finish_non_exhaustive()
    }
}

impl FaultyFiles {
    /// An empty file system.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// As a shared file system.
    #[must_use]
    pub fn shared(&self) -> Arc<dyn Files> {
        Arc::new(self.clone())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes an operation fail, every time, until [`FaultyFiles::heal`].
    pub fn fail(&self, fault: Fault) {
        self.lock().faults.push(fault);
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.lock().faults.clear();
    }

    /// Sets or ends the fault of everything below `dir`. It outlasts a power loss.
    pub fn set_device_fault(&self, dir: &Path, fault: Option<DeviceFault>) {
        let faults = &mut self.lock().device_faults;
        faults.remove(dir);
        faults.extend(fault.map(|fault| (dir.to_owned(), fault)));
    }

    /// Whether any device has a fault.
    #[must_use]
    pub fn has_device_fault(&self) -> bool {
        !self.lock().device_faults.is_empty()
    }

    /// Makes the disk hang: every operation waits until the returned guard is dropped.
    #[must_use]
    pub fn hang(&self) -> Hanging<'_> {
        Hanging { _state: self.lock() }
    }

    /// Makes a directory a mount point: it cannot be renamed, and [`Files::sync_file_system`] leaves out what is in it,
    /// unless it is called for this directory.
    pub fn mount(&self, dir: &Path) {
        self.lock().mounts.insert(dir.to_owned());
    }

    /// Sets whether [`File::read_at_nowait`] finds nothing in the cache.
    pub fn set_cold(&self, cold: bool) {
        self.lock().cold = cold;
    }

    /// In how many opened files read-ahead was disabled.
    #[must_use]
    pub fn read_ahead_disabled_count(&self) -> usize {
        self.lock().read_ahead_disabled
    }

    /// Sets the pacer of all files and directories.
    pub fn set_pacer(&self, pacer: Arc<Pacer>) {
        self.lock().pacer = Some(pacer);
    }

    /// Sets what [`Files::available_bytes`] returns. This does not limit writes.
    pub fn set_available_bytes(&self, available_bytes: u64) {
        self.lock().available_bytes = Some(available_bytes);
    }

    /// Sets how many files may be open. Listing or syncing a directory needs another one for a moment.
    pub fn set_open_max(&self, open_max: usize) {
        self.lock().open_max = Some(open_max);
    }

    /// Sets what [`File::modified_ms`] returns for a file; otherwise it is the latest possible time.
    pub fn set_modified_ms(&self, path: &Path, modified_ms: i64) -> io::Result<()> {
        let mut state = self.lock();
        let inode = state.inode(path)?;
        state.modified_ms.insert(inode, modified_ms);
        Ok(())
    }

    /// How many reads there were so far.
    #[must_use]
    pub fn read_count(&self) -> usize {
        self.lock().reads
    }

    /// Inverts the bits of `mask` in one byte of a file. The history does not show it.
    pub fn flip(&self, path: &Path, position: u64, mask: u8) -> io::Result<()> {
        let mut state = self.lock();
        let inode = state.inode(path)?;
        if state.inodes[inode].flip(position, mask) {
            Ok(())
        } else {
            Err(io::ErrorKind::UnexpectedEof.into())
        }
    }

    /// Like [`FaultyFiles::flip`], but on the disk: later crash images have it, too.
    pub fn rot(&self, path: &Path, position: u64, mask: u8) -> io::Result<()> {
        self.flip(path, position, mask)?;
        let mut state = self.lock();
        let inode = state.inode(path)?;
        state.history.push(Change::Rot { inode, position, mask });
        Ok(())
    }

    /// Lets every read of this byte of a file fail with EIO, as in a bad sector. Crash images do not have that.
    pub fn make_unreadable(&self, path: &Path, position: u64) -> io::Result<()> {
        let mut state = self.lock();
        let inode = state.inode(path)?;
        state.unreadable.insert((inode, position));
        Ok(())
    }

    /// The paths of all files, sorted.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        self.lock().tree.iter().filter(|(_, inode)| inode.is_some()).map(|(path, _)| path.clone()).collect()
    }

    /// The operations so far, in order.
    #[must_use]
    pub fn history(&self) -> Vec<Operation> {
        self.lock().history.iter().map(Change::operation).collect()
    }

    /// How many operations there were so far.
    #[must_use]
    pub fn operation_count(&self) -> usize {
        self.lock().history.len()
    }

    /// A hash of all names and contents: equal for equal file systems.
    #[must_use]
    pub fn content_hash(&self) -> u64 {
        let state = self.lock();
        let mut hasher = DefaultHasher::new();
        for (path, inode) in &state.tree {
            // By checksums, since tests hash thousands of images, and only the checksum code is optimized in them.
            let contents = inode.map(|inode| &state.inodes[inode]);
            crc_fast::crc32_iscsi(path.as_os_str().as_encoded_bytes()).hash(&mut hasher);
            contents
                .map(|contents| (contents.size_bytes(), crc_fast::crc32_iscsi(contents.trimmed())))
                .hash(&mut hasher);
        }
        hasher.finish()
    }

    /// What is on disk after a power loss right before operation `at` (or at the end). Equal arguments give equal images. With
    /// [`Survival::All`] and a `seed` other than 0, the operation at `at`, if it is a write, has happened in part.
    ///
    /// An image of [`Survival::All`] keeps the history. Any other begins a new one.
    #[must_use]
    pub fn crash_image(&self, at: usize, survival: Survival, seed: u64) -> Self {
        let state = self.lock();
        let (past, future) = state.history.split_at(at.min(state.history.len()));
        let image = crash::image(&state.base, past, future.first(), state.inodes.len(), survival, seed);
        let crash::Image { tree, inodes, history, .. } = image;
        let base = if survival == Survival::All {
            Arc::clone(&state.base)
        } else {
            Arc::new(Stored { tree: tree.clone(), inodes: inodes.clone() })
        };
        let (mounts, device_faults) = (state.mounts.clone(), state.device_faults.clone());
        let reached = State { tree, inodes, base, history, mounts, device_faults, ..State::default() };
        Self { state: Arc::new(Mutex::new(reached)) }
    }
}

impl State {
    fn inode(&self, path: &Path) -> io::Result<usize> {
        match self.tree.get(path) {
            Some(Some(inode)) => Ok(*inode),
            Some(None) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn device_fault(&self, path: &Path) -> Option<DeviceFault> {
        self.device_faults.iter().find(|(dir, _)| path.starts_with(dir)).map(|(_, fault)| *fault)
    }

    fn device_error(&self, operation: Operation, path: &Path) -> Option<io::Error> {
        match self.device_fault(path)? {
            DeviceFault::Full => (operation == Operation::Write).then(|| io::ErrorKind::StorageFull.into()),
            DeviceFault::Broken => (operation != Operation::Read).then(|| Errno::IO.into()),
        }
    }

    /// The fault that applies to this operation, if any.
    fn fault(&mut self, operation: Operation, path: &Path) -> Option<(io::ErrorKind, usize)> {
        for fault in &mut self.faults {
            if fault.operation == operation && path.to_string_lossy().ends_with(&fault.path_suffix) {
                if fault.after == 0 {
                    return Some((fault.error, fault.written_bytes));
                }
                fault.after -= 1;
            }
        }
        None
    }

    fn check(&mut self, operation: Operation, path: &Path) -> io::Result<()> {
        let fault = self.fault(operation, path).map(|(error, _)| error.into());
        fault.or_else(|| self.device_error(operation, path)).map_or(Ok(()), Err)
    }

    /// The names in and below a directory.
    fn below(&self, dir: &Path) -> impl Iterator<Item = (&PathBuf, &Option<usize>)> {
        let behind = self.tree.range::<Path, _>((Bound::Excluded(dir), Bound::Unbounded));
        behind.take_while(move |(path, _)| path.starts_with(dir))
    }

    /// Fails if no file descriptor is left.
    fn check_descriptors(&self) -> io::Result<()> {
        let open = Arc::strong_count(&self.descriptor) - 1;
        if self.open_max.is_some_and(|max| open >= max) { Err(Errno::MFILE.into()) } else { Ok(()) }
    }

    fn has_dir(&self, dir: &Path) -> bool {
        is_root(dir) || self.tree.get(dir) == Some(&None)
    }
}

#[derive(Clone)]
struct FaultyFile {
    files: FaultyFiles,
    inode: usize,
    path: PathBuf,
    open: Open,
    _descriptor: Arc<()>,
}

impl fmt::Debug for FaultyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FaultyFile({})", self.path.display())
    }
}

impl FaultyFile {
    fn check_writable(&self) -> io::Result<()> {
        if self.open == Open::Read { Err(io::ErrorKind::PermissionDenied.into()) } else { Ok(()) }
    }
}

impl File for FaultyFile {
    fn is_direct(&self) -> bool {
        true
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let mut state = self.files.lock();
        state.check(Operation::Read, &self.path)?;
        let wanted = (self.inode, position)..(self.inode, position + buf.len() as u64);
        if state.unreadable.range(wanted).next().is_some() {
            return Err(Errno::IO.into());
        }
        state.reads += 1;
        Ok(state.inodes[self.inode].read(buf, position))
    }

    fn read_at_nowait(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        if self.files.lock().cold {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.read_at(buf, position)
    }

    fn disable_read_ahead(&self) {
        self.files.lock().read_ahead_disabled += 1;
    }

    fn pacer(&self) -> Option<Arc<Pacer>> {
        self.files.lock().pacer.clone()
    }

    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut data = joined(parts);
        let mut state = self.files.lock();
        let fault = state.fault(Operation::Write, &self.path).map(|(error, bytes)| (error.into(), bytes));
        let is_in_place = self.open == Open::Direct
            && position + data.len() as u64 <= state.inodes[self.inode].size_bytes();
        let refusal = state.device_error(Operation::Write, &self.path);
        let fault =
            fault.or_else(|| Some((refusal.filter(|it| !(is_in_place && is_no_space(it)))?, data.len() / 2)));
        if let Some((_, written_bytes)) = fault {
            data.to_mut().truncate(written_bytes);
        }
        state.inodes[self.inode].write(position, &data);
        if !data.is_empty() {
            state.history.push(Change::Write { inode: self.inode, position, data });
        }
        fault.map_or(Ok(()), |(error, _)| Err(error))
    }

    fn finish_write_back(&self, _range: Range<u64>) -> io::Result<()> {
        self.files.lock().check(Operation::WriteBack, &self.path)
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.files.lock();
        state.check(Operation::Sync, &self.path)?;
        state.history.push(Change::Sync { inode: self.inode });
        Ok(())
    }

    fn set_len(&self, size_bytes: u64) -> io::Result<()> {
        self.check_writable()?;
        let mut state = self.files.lock();
        state.check(Operation::SetLen, &self.path)?;
        if state.inodes[self.inode].size_bytes() != size_bytes {
            state.inodes[self.inode].resize(size_bytes);
            state.history.push(Change::SetLen { inode: self.inode, size_bytes });
        }
        Ok(())
    }

    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.files.lock().inodes[self.inode].size_bytes())
    }

    fn modified_ms(&self) -> io::Result<i64> {
        Ok(self.files.lock().modified_ms.get(&self.inode).copied().unwrap_or(i64::MAX))
    }
}

impl Files for FaultyFiles {
    fn pacer(&self, _: &Path) -> Arc<Pacer> {
        self.lock().pacer.clone().unwrap_or_else(Pacer::unpaced)
    }

    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let mut state = self.lock();
        state.check_descriptors()?;
        let inode = match (state.inode(path), open) {
            (Err(error), Open::Create | Open::CreatePrivate | Open::Direct)
                if error.kind() == io::ErrorKind::NotFound =>
            {
                if !path.parent().is_some_and(|dir| state.has_dir(dir)) {
                    return Err(error);
                }
                state.check(Operation::Create, path)?;
                let inode = state.inodes.len();
                state.inodes.push(Contents::default());
                state.tree.insert(path.to_owned(), Some(inode));
                state.history.push(Change::Create { path: path.to_owned(), inode });
                inode
            }
            (found, _) => found?,
        };
        Ok(Arc::new(FaultyFile {
            files: self.clone(),
            inode,
            path: path.to_owned(),
            open,
            _descriptor: Arc::clone(&state.descriptor),
        }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let mut state = self.lock();
        state.check_descriptors()?;
        state.check(Operation::Read, dir)?;
        if !state.has_dir(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let in_dir = state.below(dir).filter(|(path, _)| path.parent() == Some(dir));
        let entries = in_dir.filter_map(|(path, inode)| {
            let name = path.file_name()?.to_str()?.to_owned();
            let size_bytes = inode.map_or(0, |inode| state.inodes[inode].size_bytes());
            Some(Entry { name, is_dir: inode.is_none(), size_bytes })
        });
        let mut entries: Vec<Entry> = entries.collect();
        entries.sort_unstable();
        Ok(entries)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock();
        let mut missing: Vec<&Path> =
            dir.ancestors().filter(|dir| !is_root(dir) && !state.tree.contains_key(*dir)).collect();
        while let Some(path) = missing.pop() {
            state.check(Operation::CreateDir, path)?;
            state.tree.insert(path.to_owned(), None);
            state.history.push(Change::CreateDir { path: path.to_owned() });
        }
        if state.has_dir(dir) { Ok(()) } else { Err(io::ErrorKind::NotADirectory.into()) }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.check(Operation::Rename, from)?;
        if state.mounts.contains(from) {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        if !state.tree.contains_key(from) || !to.parent().is_some_and(|dir| state.has_dir(dir)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        rename(&mut state.tree, from, to);
        state.history.push(Change::Rename { from: from.to_owned(), to: to.to_owned() });
        Ok(())
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.check(Operation::Create, to)?;
        let inode = state.inode(from)?;
        if state.tree.contains_key(to) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        if !to.parent().is_some_and(|dir| state.has_dir(dir)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if state.mounts.iter().any(|mount| from.starts_with(mount) != to.starts_with(mount)) {
            return Err(io::ErrorKind::CrossesDevices.into());
        }
        state.tree.insert(to.to_owned(), Some(inode));
        state.history.push(Change::Create { path: to.to_owned(), inode });
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.check(Operation::Remove, path)?;
        state.inode(path)?;
        state.tree.remove(path);
        state.history.push(Change::Remove { path: path.to_owned() });
        Ok(())
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.check(Operation::Remove, dir)?;
        if state.tree.get(dir) != Some(&None) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.tree.retain(|path, _| !path.starts_with(dir));
        state.history.push(Change::Remove { path: dir.to_owned() });
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.check_descriptors()?;
        state.check(Operation::SyncDir, dir)?;
        if !state.has_dir(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.history.push(Change::SyncDir { path: dir.to_owned() });
        Ok(())
    }

    fn sync_file_system(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.check(Operation::SyncFileSystem, dir)?;
        let below = state.tree.iter().filter(|(path, _)| !state.faults.is_empty() && path.starts_with(dir));
        let below: Vec<_> = below.map(|(path, inode)| (path.clone(), inode.is_some())).collect();
        for (path, is_file) in below {
            state.check(if is_file { Operation::Sync } else { Operation::SyncDir }, &path)?;
        }
        if state.mounts.contains(dir) {
            let inodes: Vec<_> = state.below(dir).filter_map(|(_, inode)| *inode).collect();
            state.history.extend(inodes.into_iter().map(|inode| Change::Sync { inode }));
            state.history.push(Change::SyncMountedNames { mount: dir.to_owned() });
            return Ok(());
        }
        let State { tree, mounts, history, .. } = &mut *state;
        if mounts.is_empty() {
            history.push(Change::SyncFileSystem);
            return Ok(());
        }
        let own = tree.iter().filter(|(path, _)| !mounts.iter().any(|mount| path.starts_with(mount)));
        history.extend(own.map(|(path, inode)| match *inode {
            Some(inode) => Change::Sync { inode },
            None => Change::SyncDir { path: path.clone() },
        }));
        Ok(())
    }

    fn is_on_other_file_system(&self, dir: &Path) -> bool {
        self.lock().mounts.contains(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(is_root(path) || self.lock().tree.contains_key(path))
    }

    fn available_bytes(&self, dir: &Path) -> io::Result<u64> {
        let state = self.lock();
        Ok(if state.device_fault(dir).is_some() { 0 } else { state.available_bytes.unwrap_or(u64::MAX) })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync + fmt::Debug>> {
        self.open(path, Open::Create)?;
        if !FaultyFiles::lock(self).locks.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(HeldLock { files: self.clone(), path: path.to_owned() }))
    }
}

#[derive(Debug)]
struct HeldLock {
    files: FaultyFiles,
    path: PathBuf,
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        FaultyFiles::lock(&self.files).locks.remove(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image_of(files: &FaultyFiles, survival: Survival) -> Vec<String> {
        let image = files.crash_image(files.operation_count(), survival, 1);
        let state = image.lock();
        let with_contents = |(path, inode): (&PathBuf, &Option<usize>)| {
            let contents = inode
                .map_or(String::new(), |i| String::from_utf8(state.inodes[i].trimmed().to_vec()).unwrap());
            format!("{}={contents}", path.display())
        };
        state.tree.iter().map(with_contents).collect()
    }

    #[test]
    fn only_what_was_synced_is_sure_to_survive() {
        let files = FaultyFiles::new();
        files.create_dir_all(Path::new("/d")).unwrap();
        let file = files.open(Path::new("/d/f"), Open::Create).unwrap();
        file.write_all_at(&mut [IoSlice::new(b"abc")], 0).unwrap();
        file.sync_data().unwrap();
        assert!(image_of(&files, Survival::SyncedOnly).is_empty());
        files.sync_dir(Path::new("/")).unwrap();
        files.sync_dir(Path::new("/d")).unwrap();
        file.write_all_at(&mut [IoSlice::new(b"def")], 3).unwrap();
        files.rename(Path::new("/d/f"), Path::new("/d/g")).unwrap();
        assert_eq!(image_of(&files, Survival::SyncedOnly), ["/d=", "/d/f=abc"]);
        assert_eq!(image_of(&files, Survival::All), ["/d=", "/d/g=abcdef"]);
        files.sync_file_system(Path::new("/d")).unwrap();
        file.write_all_at(&mut [IoSlice::new(b"ghi")], 6).unwrap();
        assert_eq!(image_of(&files, Survival::SyncedOnly), ["/d=", "/d/g=abcdef"]);
    }

    #[test]
    fn an_image_can_lose_power_again() {
        let (files, path) = (FaultyFiles::new(), Path::new("/f"));
        files.open(path, Open::Create).unwrap().write_all_at(&mut [IoSlice::new(b"abc")], 0).unwrap();
        files.sync_file_system(Path::new("/")).unwrap();
        let image = files.crash_image(files.operation_count(), Survival::SyncedOnly, 1);
        image.open(path, Open::ReadWrite).unwrap().write_all_at(&mut [IoSlice::new(b"def")], 3).unwrap();
        image.rot(path, 0, 0x20).unwrap();
        assert_eq!(image_of(&image, Survival::SyncedOnly), ["/f=Abc"]);
        assert_eq!(image_of(&image, Survival::All), ["/f=Abcdef"]);
    }

    #[test]
    fn mounted_devices_fail_and_sync_by_themselves() {
        let files = FaultyFiles::new();
        let [one, other] = ["/a", "/b"].map(|dir| {
            files.mount(Path::new(dir));
            files.create_dir_all(Path::new(dir)).unwrap();
            files.open(&Path::new(dir).join("f"), Open::Create).unwrap()
        });
        files.sync_dir(Path::new("/")).unwrap();
        files.set_device_fault(Path::new("/a"), Some(DeviceFault::Full));
        one.write_all_at(&mut [IoSlice::new(b"abcd")], 0).unwrap_err();
        other.write_all_at(&mut [IoSlice::new(b"abcd")], 0).unwrap();
        files.sync_file_system(Path::new("/a")).unwrap();
        assert_eq!(image_of(&files, Survival::SyncedOnly), ["/a=", "/a/f=ab", "/b="]);
    }

    #[test]
    fn faults_hit_the_operation_they_name() {
        let files = FaultyFiles::new();
        let file = files.open(Path::new("/f.log"), Open::Create).unwrap();
        files.fail(Fault {
            operation: Operation::Write,
            path_suffix: ".log".into(),
            after: 1,
            error: io::ErrorKind::StorageFull,
            written_bytes: 2,
        });
        file.write_all_at(&mut [IoSlice::new(b"abc")], 0).unwrap();
        let error = file.write_all_at(&mut [IoSlice::new(b"de"), IoSlice::new(b"f")], 3).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(file.size_bytes().unwrap(), 5);
        files.heal();
        file.write_all_at(&mut [IoSlice::new(b"xyz")], 3).unwrap();
        assert_eq!(file.size_bytes().unwrap(), 6);
    }
}
