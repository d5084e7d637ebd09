//! A disk in memory. Data is durable after a sync of its file, names after a sync of their directory. When the power
//! fails, the rest may be lost or kept, in any order. The disk can be full, and it can fail.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::io::{self, IoSlice};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{Batches, HEADER_BYTES};
use ottla_storage::files::faulty::Survival;
use ottla_storage::files::{Entry, File, Files, Open};

use crate::directory_tree::{NameChange, Tree, is_below, key, path, split};
use crate::file_contents::{DataChange, FileContents};
use crate::random::Random;

/// A fault of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DiskFault {
    #[default]
    None,
    /// Nothing more can be written.
    Full,
    /// Writes and syncs fail.
    Broken,
}

/// Number of surrounding bytes on each side that identify rotten bytes.
const ROT_AROUND: usize = 12;

/// A disk. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    tree: Tree,
    disk_tree: Tree,
    inodes: Vec<Inode>,
    /// Changes of names in order, each with whether it is on disk. Begins with the first one that is not.
    names: VecDeque<(NameChange, bool)>,
    writes: u64,
    locks: BTreeSet<PathBuf>,
    /// Faults, by the directory that they affect.
    faults: BTreeMap<&'static str, DiskFault>,
    rotten: Vec<BitRot>,
}

/// Bytes that have changed by themselves, with their surroundings.
struct BitRot {
    inode: usize,
    from: usize,
    was: Vec<u8>,
    is: Vec<u8>,
}

impl BitRot {
    /// Restores the original bytes in `contents`, if the rotten ones are still there.
    fn restore(&self, contents: &mut FileContents) {
        let place = contents.all().get_mut(self.from..self.from + self.is.len());
        if let Some(place) = place.filter(|place| **place == *self.is) {
            place.copy_from_slice(&self.was);
        }
    }
}

/// A file as programs see it, as it is on disk, and the writes that are not synced.
#[derive(Default)]
struct Inode {
    now: FileContents,
    disk: FileContents,
    unsynced: Vec<UnsyncedWrite>,
}

impl Inode {
    fn sync(&mut self) {
        for UnsyncedWrite { change, .. } in self.unsynced.drain(..) {
            change.apply(&mut self.disk);
        }
    }
}

struct UnsyncedWrite {
    order: u64,
    change: DataChange,
}

impl Disk {
    pub(crate) fn shared(&self) -> Arc<dyn Files> {
        Arc::new(self.clone())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the fault of a directory, which is on its own device.
    pub(crate) fn set_fault(&self, below: &'static str, fault: DiskFault) {
        let faults = &mut self.lock().faults;
        faults.remove(below);
        if fault != DiskFault::None {
            faults.insert(below, fault);
        }
    }

    pub(crate) fn has_fault(&self) -> bool {
        !self.lock().faults.is_empty()
    }

    /// Whether rotten data has not been restored.
    pub(crate) fn is_rotten(&self) -> bool {
        !self.lock().rotten.is_empty()
    }

    /// Called when the process that used the disk has ended. With [`Survival::All`] the machine keeps running.
    pub(crate) fn crash(&self, survival: Survival, random: &mut Random) {
        let state = &mut *self.lock();
        state.locks.clear();
        if survival == Survival::All {
            return;
        }
        let kept = match survival {
            Survival::SyncedOnly | Survival::All => 0,
            Survival::Prefix | Survival::TornPrefix | Survival::AnyPages => {
                random.below(state.names.len() as u64 + 1) as usize
            }
        };
        for (i, (name, is_durable)) in std::mem::take(&mut state.names).iter().enumerate() {
            if *is_durable || i < kept {
                name.apply(&mut state.disk_tree);
            }
        }
        state.lose_data(survival, random);
        state.tree = state.disk_tree.clone();
    }

    /// Inverts a bit in the records of a batch, in a segment that `is_meant` selects by the name of its directory, its
    /// base offset, and that of the next segment. Returns the file and the base offset of the batch.
    pub(crate) fn rot(
        &self,
        random: &mut Random,
        is_meant: impl Fn(&str, Offset, Offset) -> bool,
    ) -> Option<(PathBuf, Offset)> {
        let state = &mut *self.lock();
        let segment = |key: &[u8]| {
            let (dir, name) = split(key)?;
            let base = name.strip_suffix(".log")?.parse().ok().map(Offset)?;
            Some((split(dir)?.1.to_owned(), base))
        };
        let segments: Vec<_> = state
            .tree
            .iter()
            .filter_map(|(key, inode)| {
                let (dir, base) = segment(key)?;
                Some((key, (*inode)?, dir, base))
            })
            .collect();
        let closed = segments.windows(2).filter(|pair| pair[0].2 == pair[1].2);
        let meant: Vec<_> = closed
            .filter(|pair| is_meant(&pair[0].2, pair[0].3, pair[1].3))
            .map(|pair| (pair[0].0.clone(), pair[0].1))
            .collect();
        let (key, inode) = random.pick(&meant)?.clone();
        let file = &mut state.inodes[inode];
        let mut batches = Vec::new();
        let mut at = 0;
        for batch in Batches::new(file.disk.all()) {
            let header = batch.ok()?.header().clone();
            batches.push((header.base_offset, at + HEADER_BYTES, at + header.size_bytes()));
            at += header.size_bytes();
        }
        // Compaction leaves batches without records, and only records rot.
        let (offset, from, until) = *random.pick(&batches).filter(|(_, from, until)| from < until)?;
        // The last batch may have been truncated by a crash.
        let is_there = |at: &usize| *at < file.disk.size_bytes();
        let at = usize::try_from(random.between(from as u64, until as u64 - 1)).ok().filter(is_there)?;
        let (from, until) = (at.saturating_sub(ROT_AROUND), (at + ROT_AROUND).min(file.disk.size_bytes()));
        let was = file.disk.all()[from..until].to_vec();
        let mut is = was.clone();
        is[at - from] ^= 1 << random.below(8);
        for contents in [&mut file.disk, &mut file.now] {
            contents.all().get_mut(from..until)?.copy_from_slice(&is);
        }
        state.rotten.push(BitRot { inode, from, was, is });
        Some((path(&key), offset))
    }

    /// Restores rotten data that is still there from a copy.
    pub(crate) fn restore(&self) {
        let state = &mut *self.lock();
        // In reverse order, since a later one may include bytes that had already changed.
        for rot in std::mem::take(&mut state.rotten).into_iter().rev() {
            let file = &mut state.inodes[rot.inode];
            rot.restore(&mut file.disk);
            rot.restore(&mut file.now);
        }
    }

    /// Inverts bits of one byte in a file whose name has this suffix. Returns the file, if there is one.
    pub(crate) fn flip(&self, suffix: &str, random: &mut Random) -> Option<PathBuf> {
        let state = &mut *self.lock();
        let is_meant = |key: &[u8], inode: usize| {
            key.ends_with(suffix.as_bytes()) && state.inodes[inode].disk.size_bytes() > 0
        };
        let files: Vec<_> = state
            .tree
            .iter()
            .filter_map(|(key, inode)| inode.filter(|inode| is_meant(key, *inode)).map(|i| (key, i)))
            .collect();
        let (key, inode) = random.pick(&files)?;
        let (path, inode) = (path(key), *inode);
        let file = &mut state.inodes[inode];
        let at = random.below(file.disk.size_bytes() as u64) as usize;
        let mask = 1 << random.below(8);
        file.disk.all()[at] ^= mask;
        if let Some(byte) = file.now.all().get_mut(at) {
            *byte ^= mask;
        }
        Some(path)
    }
}

impl State {
    fn lose_data(&mut self, survival: Survival, random: &mut Random) {
        let mut unsynced: Vec<(usize, UnsyncedWrite)> = Vec::new();
        let mut changed = Vec::new();
        for (at, inode) in self.inodes.iter_mut().enumerate().filter(|(_, inode)| !inode.unsynced.is_empty())
        {
            unsynced.extend(std::mem::take(&mut inode.unsynced).into_iter().map(|write| (at, write)));
            changed.push(at);
        }
        unsynced.sort_unstable_by_key(|(_, write)| write.order);
        let kept = random.below(unsynced.len() as u64 + 1) as usize;
        for (i, (at, UnsyncedWrite { change, .. })) in unsynced.iter().enumerate() {
            let contents = &mut self.inodes[*at].disk;
            match survival {
                Survival::AnyPages => change.apply_any_pages(contents, random),
                Survival::Prefix | Survival::TornPrefix if i < kept => change.apply(contents),
                Survival::TornPrefix if i == kept => change.apply_part(contents, random),
                Survival::All | Survival::SyncedOnly | Survival::Prefix | Survival::TornPrefix => {}
            }
        }
        for at in changed {
            let inode = &mut self.inodes[at];
            inode.now.clone_from(&inode.disk);
        }
    }

    fn inode(&self, key: &[u8]) -> io::Result<usize> {
        match self.tree.get(key) {
            Some(Some(inode)) => Ok(*inode),
            Some(None) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn has_dir(&self, dir: &[u8]) -> bool {
        dir.is_empty() || self.tree.get(dir) == Some(&None)
    }

    /// Whether the directory for this name exists.
    fn has_place(&self, key: &[u8]) -> bool {
        split(key).is_some_and(|(dir, _)| self.has_dir(dir))
    }

    fn fault_at(&self, path: &Path) -> DiskFault {
        let found = self.faults.iter().find(|(below, _)| path.starts_with(below));
        found.map_or(DiskFault::None, |(_, fault)| *fault)
    }

    fn check_write(&self, path: &Path) -> io::Result<()> {
        match self.fault_at(path) {
            DiskFault::None => Ok(()),
            DiskFault::Full => Err(io::ErrorKind::StorageFull.into()),
            // EIO
            DiskFault::Broken => Err(io::Error::from_raw_os_error(5)),
        }
    }

    /// Checks for faults in operations that also work on a full disk.
    fn check(&self, path: &Path) -> io::Result<()> {
        if self.fault_at(path) == DiskFault::Full { Ok(()) } else { self.check_write(path) }
    }

    fn name(&mut self, name: NameChange) {
        name.apply(&mut self.tree);
        self.names.push_back((name, false));
    }

    fn sync_names(&mut self, is_synced: impl Fn(&NameChange) -> bool) {
        for (name, is_durable) in &mut self.names {
            *is_durable |= is_synced(name);
        }
        // Changes that are on disk, with no pending one before them, are permanent.
        while let Some((name, _)) = self.names.pop_front_if(|(_, is_durable)| *is_durable) {
            name.apply(&mut self.disk_tree);
        }
    }

    fn change(&mut self, inode: usize, change: DataChange) {
        self.writes += 1;
        let order = self.writes;
        let file = &mut self.inodes[inode];
        change.apply(&mut file.now);
        file.unsynced.push(UnsyncedWrite { order, change });
    }
}

#[derive(Clone)]
struct OpenFile {
    disk: Disk,
    inode: usize,
    path: PathBuf,
}

impl fmt::Debug for OpenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.path.display())
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Disk")
    }
}

impl File for OpenFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let state = self.disk.lock();
        Ok(state.inodes[self.inode].now.read(buf, position))
    }

    fn read_at_nowait(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read_at(buf, position)
    }

    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let change = DataChange::write(position, parts);
        let mut state = self.disk.lock();
        let checked = state.check_write(&self.path);
        let change = if checked.is_err() { change.half() } else { change };
        if change.size_bytes() > 0 {
            state.change(self.inode, change);
        }
        checked
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.lock();
        state.check(&self.path)?;
        state.inodes[self.inode].sync();
        Ok(())
    }

    fn set_len(&self, size_bytes: u64) -> io::Result<()> {
        let mut state = self.disk.lock();
        state.check(&self.path)?;
        if state.inodes[self.inode].now.size_bytes() as u64 != size_bytes {
            state.change(self.inode, DataChange::SetLen(size_bytes));
        }
        Ok(())
    }

    fn size_bytes(&self) -> io::Result<u64> {
        Ok(self.disk.lock().inodes[self.inode].now.size_bytes() as u64)
    }

    fn modified_ms(&self) -> io::Result<i64> {
        Ok(i64::MAX)
    }
}

impl Files for Disk {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let mut state = self.lock();
        let key = key(path);
        let inode = match (state.inode(&key), open) {
            (Err(error), Open::Create | Open::CreatePrivate) if error.kind() == io::ErrorKind::NotFound => {
                if !state.has_place(&key) {
                    return Err(error);
                }
                state.check(path)?;
                let inode = state.inodes.len();
                state.inodes.push(Inode::default());
                state.name(NameChange::Create(key, inode));
                inode
            }
            (found, _) => found?,
        };
        Ok(Arc::new(OpenFile { disk: self.clone(), inode, path: path.to_owned() }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let state = self.lock();
        let dir = key(dir);
        if !state.has_dir(&dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let behind = state.tree.range::<[u8], _>((Bound::Excluded(&*dir), Bound::Unbounded));
        let below = behind.take_while(|(key, _)| key.strip_prefix(&*dir).is_some_and(|rest| rest[0] == 0));
        let entries = below.filter_map(|(key, inode)| {
            let (_, name) = split(key).filter(|(parent, _)| **parent == *dir)?;
            let size_bytes = inode.map_or(0, |inode| state.inodes[inode].now.size_bytes() as u64);
            Some(Entry { name: name.to_owned(), is_dir: inode.is_none(), size_bytes })
        });
        let mut entries: Vec<Entry> = entries.collect();
        entries.sort_unstable();
        Ok(entries)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock();
        for path in dir.ancestors().filter(|dir| dir.parent().is_some()).collect::<Vec<_>>().into_iter().rev()
        {
            let key = key(path);
            if !state.tree.contains_key(&key) {
                state.check(path)?;
                state.name(NameChange::CreateDir(key));
            }
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.check(from)?;
        let (from, to) = (key(from), key(to));
        if !state.tree.contains_key(&from) || !state.has_place(&to) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.name(NameChange::Rename(from, to));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.check(path)?;
        let key = key(path);
        state.inode(&key)?;
        state.name(NameChange::Remove(key));
        Ok(())
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.lock();
        state.check(dir)?;
        let dir = key(dir);
        if state.tree.get(&dir) != Some(&None) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.name(NameChange::Remove(dir));
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let state = &mut *self.lock();
        state.check(dir)?;
        let dir = key(dir);
        if !state.has_dir(&dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.sync_names(|name| name.is_in(&dir));
        Ok(())
    }

    fn sync_file_system(&self, dir: &Path) -> io::Result<()> {
        let state = &mut *self.lock();
        state.check(dir)?;
        // Other directories count as other devices.
        let dir = key(dir);
        for (_, inode) in state.tree.iter().filter(|(key, _)| is_below(key, &dir)) {
            inode.iter().for_each(|inode| state.inodes[*inode].sync());
        }
        state.sync_names(|name| is_below(name.key(), &dir));
        Ok(())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(path.parent().is_none() || self.lock().tree.contains_key(&key(path)))
    }

    fn available_bytes(&self, dir: &Path) -> io::Result<u64> {
        Ok(if Disk::lock(self).fault_at(dir) == DiskFault::None { u64::MAX } else { 0 })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync + fmt::Debug>> {
        self.open(path, Open::Create)?;
        if !Disk::lock(self).locks.insert(path.to_owned()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(Box::new(FileLock { disk: self.clone(), path: path.to_owned() }))
    }
}

#[derive(Debug)]
struct FileLock {
    disk: Disk,
    path: PathBuf,
}

impl Drop for FileLock {
    fn drop(&mut self) {
        Disk::lock(&self.disk).locks.remove(&self.path);
    }
}
