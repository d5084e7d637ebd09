//! What a power loss leaves after a history of operations. Used by [`super::faulty`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use super::contents::Contents;
use super::faulty::Operation;

/// Data survives a power loss in units of this many bytes.
pub const PAGE_BYTES: u64 = 512;

/// Which unsynced operations survive a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Survival {
    /// All of them: the process was killed, but the machine runs on.
    All,
    /// None.
    SyncedOnly,
    /// Those before a random moment.
    Prefix,
    /// Those before a random moment, and a part of the one at that moment.
    TornPrefix,
    /// Changes of names up to a random moment, and any pages of the data.
    AnyPages,
}

/// One operation of a history.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Write { inode: usize, position: u64, data: Cow<'static, [u8]> },
    Rot { inode: usize, position: u64, mask: u8 },
    SetLen { inode: usize, size_bytes: u64 },
    Sync { inode: usize },
    Create { path: PathBuf, inode: usize },
    CreateDir { path: PathBuf },
    Rename { from: PathBuf, to: PathBuf },
    Remove { path: PathBuf },
    SyncDir { path: PathBuf },
    SyncFileSystem,
    SyncMountedNames { mount: PathBuf },
}

impl Change {
    pub(super) fn operation(&self) -> Operation {
        match self {
            Self::Write { .. } | Self::Rot { .. } => Operation::Write,
            Self::SetLen { .. } => Operation::SetLen,
            Self::Sync { .. } => Operation::Sync,
            Self::Create { .. } => Operation::Create,
            Self::CreateDir { .. } => Operation::CreateDir,
            Self::Rename { .. } => Operation::Rename,
            Self::Remove { .. } => Operation::Remove,
            Self::SyncDir { .. } => Operation::SyncDir,
            Self::SyncFileSystem | Self::SyncMountedNames { .. } => Operation::SyncFileSystem,
        }
    }
}

/// For each change, whether a later sync has made it durable.
fn durable(past: &[Change], inode_count: usize) -> Vec<bool> {
    let mut synced = vec![false; inode_count];
    let mut synced_dirs: Vec<&OsStr> = Vec::new();
    let mut synced_mounts: Vec<&PathBuf> = Vec::new();
    let mut durable = vec![true; past.len()];
    for (change, is_durable) in past.iter().zip(&mut durable).rev() {
        let named = match change {
            Change::Write { inode, .. } | Change::SetLen { inode, .. } => {
                *is_durable = synced[*inode];
                continue;
            }
            Change::Sync { inode } => {
                synced[*inode] = true;
                continue;
            }
            Change::SyncDir { path } => {
                if !synced_dirs.contains(&path.as_os_str()) {
                    synced_dirs.push(path.as_os_str());
                }
                continue;
            }
            Change::SyncMountedNames { mount } => {
                if !synced_mounts.contains(&mount) {
                    synced_mounts.push(mount);
                }
                continue;
            }
            Change::Rot { .. } => continue,
            Change::SyncFileSystem => break,
            Change::Create { path, .. } | Change::CreateDir { path } | Change::Remove { path } => path,
            Change::Rename { to, .. } => to,
        };
        *is_durable = named.parent().is_some_and(|dir| {
            synced_dirs.contains(&dir.as_os_str()) || synced_mounts.iter().any(|mount| dir.starts_with(mount))
        });
    }
    durable
}

/// Names and contents of a disk.
#[derive(Clone, Default)]
pub(super) struct Stored {
    /// Directories have no inode: `None`.
    pub(super) tree: BTreeMap<PathBuf, Option<usize>>,
    pub(super) inodes: Vec<Contents>,
}

/// The disk that had `base`, after `past`, while `next` was in progress. See [`super::faulty::FaultyFiles::crash_image`].
pub(super) fn image(
    base: &Stored,
    past: &[Change],
    next: Option<&Change>,
    inode_count: usize,
    survival: Survival,
    seed: u64,
) -> Image {
    let random = Random(seed ^ (past.len() as u64) << 32 ^ survival as u64);
    let Stored { tree, mut inodes } = base.clone();
    inodes.resize(inode_count, Contents::default());
    let mut image = Image { random, tree, inodes, history: Vec::new() };
    image.replay(past, survival);
    if survival == Survival::All {
        let torn = next.filter(|_| seed != 0).and_then(|change| image.tear(change));
        image.history = past.iter().cloned().chain(torn).collect();
    } else {
        image.forget_unnamed();
    }
    image
}

/// What a history has left.
pub(super) struct Image {
    random: Random,
    pub(super) tree: BTreeMap<PathBuf, Option<usize>>,
    pub(super) inodes: Vec<Contents>,
    /// The operations that led there, only for [`Survival::All`]: what was not synced is still in memory.
    pub(super) history: Vec<Change>,
}

impl Image {
    fn replay(&mut self, past: &[Change], survival: Survival) {
        let durable = durable(past, self.inodes.len());
        let loose: Vec<usize> = (0..past.len()).filter(|&i| !durable[i]).collect();
        // The first lost operation among those that no sync covers. This applies to names; data follows other rules.
        let lost_from = match survival {
            Survival::All => past.len(),
            Survival::SyncedOnly => 0,
            Survival::Prefix | Survival::TornPrefix | Survival::AnyPages => {
                let index = self.random.below(loose.len() as u64 + 1);
                loose.get(index as usize).copied().unwrap_or(past.len())
            }
        };
        for (i, change) in past.iter().enumerate() {
            let is_data = matches!(change, Change::Write { .. } | Change::SetLen { .. });
            if durable[i] {
                self.apply(change);
            } else if survival == Survival::AnyPages && is_data {
                self.apply_any_pages(change);
            } else if i < lost_from {
                self.apply(change);
            } else if i == lost_from && survival == Survival::TornPrefix && is_data {
                self.tear(change);
            }
        }
    }

    fn forget_unnamed(&mut self) {
        let mut named = vec![Contents::default(); self.inodes.len()];
        // A file may have several names.
        for inode in self.tree.values().flatten().collect::<BTreeSet<_>>() {
            named[*inode] = std::mem::take(&mut self.inodes[*inode]);
        }
        self.inodes = named;
    }

    fn apply(&mut self, change: &Change) {
        match change {
            Change::Write { inode, position, data } => self.inodes[*inode].write(*position, data),
            Change::Rot { inode, position, mask } => {
                self.inodes[*inode].flip(*position, *mask);
            }
            Change::SetLen { inode, size_bytes } => self.inodes[*inode].resize(*size_bytes),
            Change::Sync { .. }
            | Change::SyncDir { .. }
            | Change::SyncFileSystem
            | Change::SyncMountedNames { .. } => {}
            Change::Create { path, inode } => self.add(path, Some(*inode)),
            Change::CreateDir { path } => self.add(path, None),
            Change::Rename { from, to } => rename(&mut self.tree, from, to),
            Change::Remove { path } => remove(&mut self.tree, path),
        }
    }

    /// Adds a name, unless its directory did not survive.
    fn add(&mut self, path: &Path, inode: Option<usize>) {
        let is_rooted = path.parent().is_none_or(|dir| is_root(dir) || self.tree.contains_key(dir));
        if is_rooted {
            self.tree.insert(path.to_owned(), inode);
        }
    }

    /// Applies a part of a write, and returns that part.
    fn tear(&mut self, change: &Change) -> Option<Change> {
        let Change::Write { inode, position, data } = change else { return None };
        let kept = self.random.below(data.len() as u64) as usize;
        let part = Change::Write { inode: *inode, position: *position, data: data[..kept].to_vec().into() };
        self.apply(&part);
        Some(part)
    }

    fn apply_any_pages(&mut self, change: &Change) {
        let Change::Write { inode, position, data } = change else {
            if self.random.below(2) == 0 {
                self.apply(change);
            }
            return;
        };
        let end = position + data.len() as u64;
        let mut from = *position;
        while from < end {
            let until = ((from / PAGE_BYTES + 1) * PAGE_BYTES).min(end);
            if self.random.below(2) == 0 {
                let page = &data[(from - position) as usize..(until - position) as usize];
                self.inodes[*inode].write(from, page);
            }
            from = until;
        }
    }
}

pub(super) fn is_root(dir: &Path) -> bool {
    dir.parent().is_none()
}

/// Removes a file, or a directory with everything in it.
fn remove(tree: &mut BTreeMap<PathBuf, Option<usize>>, path: &Path) {
    if tree.remove(path) == Some(None) {
        tree.retain(|name, _| !name.starts_with(path));
    }
}

pub(super) fn rename(tree: &mut BTreeMap<PathBuf, Option<usize>>, from: &Path, to: &Path) {
    if let Some(&Some(inode)) = tree.get(from) {
        tree.remove(from);
        tree.insert(to.to_owned(), Some(inode));
        return;
    }
    let moved: Vec<PathBuf> = tree.keys().filter(|name| name.starts_with(from)).cloned().collect();
    for name in moved {
        let inode = tree.remove(&name).flatten();
        let rest = name.strip_prefix(from).unwrap_or(Path::new(""));
        let new_name = if rest.as_os_str().is_empty() { to.to_owned() } else { to.join(rest) };
        tree.insert(new_name, inode);
    }
}

/// Random numbers from a seed (splitmix64): equal seeds give equal images.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound.max(1)
    }
}
