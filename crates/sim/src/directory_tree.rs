//! The names of files and directories, and how they change.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};

/// Paths with their inodes; directories have none.
pub(crate) type Tree = BTreeMap<Key, Option<usize>>;

/// A path with zero bytes instead of slashes; the root is empty. So the contents of a directory come right after it,
/// and comparisons are cheap.
pub(crate) type Key = Box<[u8]>;

pub(crate) fn key(path: &Path) -> Key {
    let bytes = path.as_os_str().as_encoded_bytes();
    let bytes = if bytes == b"/" { &[] } else { bytes };
    bytes.iter().map(|byte| if *byte == b'/' { 0 } else { *byte }).collect()
}

/// The parent directory, and the name in it; `None` for the root.
pub(crate) fn split(key: &[u8]) -> Option<(&[u8], &str)> {
    let at = key.iter().rposition(|byte| *byte == 0)?;
    Some((&key[..at], std::str::from_utf8(&key[at + 1..]).expect("names are text")))
}

pub(crate) fn path(key: &[u8]) -> PathBuf {
    let text = std::str::from_utf8(key).expect("names are text");
    PathBuf::from(text.replace('\0', "/"))
}

/// A change of names.
#[derive(Clone)]
pub(crate) enum NameChange {
    Create(Key, usize),
    CreateDir(Key),
    Rename(Key, Key),
    Remove(Key),
}

impl NameChange {
    /// The changed name.
    pub(crate) fn key(&self) -> &[u8] {
        let (Self::Create(key, _) | Self::CreateDir(key) | Self::Remove(key) | Self::Rename(_, key)) = self;
        key
    }

    /// Whether the changed name is in this directory.
    pub(crate) fn is_in(&self, dir: &[u8]) -> bool {
        split(self.key()).is_some_and(|(parent, _)| parent == dir)
    }

    pub(crate) fn apply(&self, tree: &mut Tree) {
        let is_rooted = |tree: &Tree, key: &[u8]| {
            split(key).is_none_or(|(dir, _)| dir.is_empty() || tree.contains_key(dir))
        };
        match self {
            Self::Create(key, inode) if is_rooted(tree, key) => {
                tree.insert(key.clone(), Some(*inode));
            }
            Self::CreateDir(key) if is_rooted(tree, key) => {
                tree.insert(key.clone(), None);
            }
            Self::Create(..) | Self::CreateDir(_) => {}
            Self::Rename(from, to) => rename(tree, from, to),
            Self::Remove(key) => {
                for name in below(tree, key) {
                    tree.remove(&name);
                }
            }
        }
    }
}

/// A path and everything below it.
fn below(tree: &Tree, key: &[u8]) -> Vec<Key> {
    let from = tree.range::<[u8], _>((Bound::Included(key), Bound::Unbounded)).map(|(name, _)| name);
    from.take_while(|name| is_below(name, key)).cloned().collect()
}

/// Whether `name` is `dir` or lies below it.
pub(crate) fn is_below(name: &[u8], dir: &[u8]) -> bool {
    name.strip_prefix(dir).is_some_and(|rest| matches!(rest, [] | [0, ..]))
}

fn rename(tree: &mut Tree, from: &[u8], to: &[u8]) {
    for name in below(tree, from) {
        let inode = tree.remove(&name).flatten();
        tree.insert([to, &name[from.len()..]].concat().into(), inode);
    }
}
