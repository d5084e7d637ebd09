//! The cases of the sweep: every file of node 1 after each way to stop, with each kind of damage that changes it.

use std::fmt;
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::files::{Files as _, Open};

use super::base::{Base, copy};
use super::support::LOG_DIR;

/// A batch begins with its base offset and the length of the rest.
const BASE_OFFSET_BYTES: usize = 8;
const LENGTH_BYTES: usize = 4;
const FILLER: u8 = 0xD6;

pub struct Case<'a> {
    /// How node 1 has stopped, and what that has left on its disk.
    stop: &'static str,
    disk: &'a FaultyFiles,
    path: PathBuf,
    kind: &'static str,
    damage: Damage,
}

enum Damage {
    /// The lowest bit of the byte at this position is inverted, so that a digit remains a digit.
    Flip(usize),
    CutTo(usize),
    Remove,
    Replace(Vec<u8>),
    /// The sector with this position cannot be read.
    Unreadable(usize),
}

impl fmt::Display for Case<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.stop, self.path.strip_prefix(LOG_DIR).unwrap().display(), self.kind)
    }
}

impl Case<'_> {
    /// Whether the file belongs to one partition of a topic.
    pub fn is_in_partition(&self) -> bool {
        let dir = self.path.parent().unwrap();
        dir != Path::new(LOG_DIR) && !dir.to_string_lossy().contains("__cluster_metadata")
    }

    /// A copy of the disk of node 1 with this damage.
    pub fn spoiled_disk(&self) -> FaultyFiles {
        let (disk, path) = (copy(self.disk), &*self.path);
        let file = disk.open(path, Open::ReadWrite).unwrap();
        match &self.damage {
            Damage::Flip(position) => disk.flip(path, *position as u64, 1).unwrap(),
            Damage::CutTo(size_bytes) => file.set_len(*size_bytes as u64).unwrap(),
            Damage::Remove => disk.remove_file(path).unwrap(),
            Damage::Replace(contents) => {
                file.set_len(0).unwrap();
                file.write_all_at(&mut [IoSlice::new(contents)], 0).unwrap();
            }
            Damage::Unreadable(position) => disk.make_unreadable(path, *position as u64).unwrap(),
        }
        disk
    }
}

pub fn all(base: &Base) -> Vec<Case<'_>> {
    let mut cases = Vec::new();
    for (stop, disk) in [("crash", &base.crashed), ("shutdown", &base.shut_down)] {
        // Nothing reads a deleted segment, and a timer decides whether it is still there.
        for path in disk.paths().into_iter().filter(|path| path.extension().is_none_or(|it| it != "deleted"))
        {
            let damages = damages(&path, &contents(disk, &path).unwrap(), &base.earlier).into_iter();
            cases.extend(damages.map(|(kind, damage)| Case { stop, disk, path: path.clone(), kind, damage }));
        }
    }
    cases
}

/// Whether the name has all words of one of the alternatives, which are separated by commas.
pub fn is_selected(name: &str, selection: &str) -> bool {
    selection.split(',').any(|words| words.split_whitespace().all(|word| name.contains(word)))
}

fn damages(path: &Path, current: &[u8], earlier: &[FaultyFiles]) -> Vec<(&'static str, Damage)> {
    let mut damages = vec![("removed", Damage::Remove)];
    // Journals and reserves end with zeros that nothing reads, active segments with filler, and text files with a newline.
    if let Some(last) = current.iter().rposition(|byte| ![0, FILLER, b'\n'].contains(byte)) {
        damages.extend([
            ("flipped-middle", Damage::Flip(last / 2)),
            ("flipped-end", Damage::Flip(last)),
            ("cut", Damage::CutTo(last / 2)),
            ("unreadable", Damage::Unreadable(last / 2)),
        ]);
    }
    if path.extension().is_some_and(|extension| extension == "log")
        && let Some(position) = second_batch(current)
    {
        // The checksum of a batch does not cover its base offset.
        damages.push(("flipped-offset", Damage::Flip(position + BASE_OFFSET_BYTES - 1)));
        damages.push(("raised-offset", Damage::Flip(position + BASE_OFFSET_BYTES - 2)));
    }
    let oldest = earlier.iter().filter_map(|disk| contents(disk, path)).find(|older| older != current);
    damages.extend(oldest.map(|older| ("older", Damage::Replace(older))));
    damages
}

/// The position of a segment's second batch, if it has one.
fn second_batch(segment: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(*segment.get(BASE_OFFSET_BYTES..)?.first_chunk::<LENGTH_BYTES>()?);
    Some(BASE_OFFSET_BYTES + LENGTH_BYTES + length as usize)
        .filter(|position| segment.get(*position).is_some_and(|byte| *byte != FILLER))
}

fn contents(disk: &FaultyFiles, path: &Path) -> Option<Vec<u8>> {
    let file = disk.open(path, Open::Read).ok()?;
    let mut contents = vec![0; file.size_bytes().unwrap() as usize];
    assert_eq!(file.read_at(&mut contents, 0).unwrap(), contents.len());
    Some(contents)
}
