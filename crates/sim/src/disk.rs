//! A broker's disk: storage's files in memory, which know what a power loss leaves, with a device for each log directory. This
//! module only chooses when the power fails, which bits rot, and which small files are spoiled.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{Batches, HEADER_BYTES};
use ottla_storage::checkpoint::write_atomically;
use ottla_storage::checksums::CHECKSUM_SUFFIX;
use ottla_storage::files::faulty::{FaultyFiles, Survival};
use ottla_storage::files::{Files, Open};
use ottla_storage::producers::snapshot_offset;

use crate::broker::DIRECTORIES;
use crate::random::Random;

/// Number of surrounding bytes on each side that identify rotten bytes.
const ROT_AROUND: usize = 12;

pub(crate) struct Disk {
    pub files: FaultyFiles,
    /// The next crash comes before the operation with this number, although the process has gone on.
    pub crashes_at: Option<usize>,
    /// A small file is spoiled before the next start.
    pub is_spoiling: bool,
    rotten: Vec<BitRot>,
    /// The small file that was spoiled last, with its former contents.
    spoiled: Option<(PathBuf, Vec<u8>)>,
}

/// A bit that has changed by itself. It is found by its surroundings, since its segment may be renamed or moved.
struct BitRot {
    at: usize,
    mask: u8,
    around: Vec<u8>,
}

impl Disk {
    pub(crate) fn new() -> Self {
        let files = FaultyFiles::new();
        DIRECTORIES.iter().for_each(|directory| files.mount(Path::new(directory)));
        Self { files, crashes_at: None, is_spoiling: false, rotten: Vec::new(), spoiled: None }
    }

    /// Whether rotten data has not been restored.
    pub(crate) fn is_rotten(&self) -> bool {
        !self.rotten.is_empty()
    }

    /// Called when the process that used the disk has ended. With [`Survival::All`] the machine keeps running.
    pub(crate) fn crash(&mut self, survival: Survival, random: &mut Random) {
        if survival != Survival::All || self.crashes_at.is_some() {
            let at = self.crashes_at.take().unwrap_or(usize::MAX);
            self.files = self.files.crash_image(at, survival, random.next());
        }
    }

    /// Inverts a bit in the synced records of a batch, in a closed segment that `is_meant` selects by its path and
    /// its end, unless `is_spared` holds for the path and the batch's base offset. Returns those two.
    pub(crate) fn rot(
        &mut self,
        random: &mut Random,
        is_meant: impl Fn(&Path, Offset) -> bool,
        is_spared: impl Fn(&Path, Offset) -> bool,
    ) -> Option<(PathBuf, Offset)> {
        let segments = self.paths(".log");
        let meant = segments.windows(2).filter_map(|pair| {
            let (dir, end) = (pair[0].parent()?, pair[1].file_stem()?.to_str()?.parse().ok()?);
            (pair[1].parent() == Some(dir) && is_meant(&pair[0], Offset(end))).then_some(&pair[0])
        });
        let path = *random.pick(&meant.collect::<Vec<_>>())?;
        let synced = read(&self.files.crash_image(usize::MAX, Survival::SyncedOnly, 0), path)?;
        let (mut batches, mut at) = (Vec::new(), 0);
        for batch in Batches::new(&synced) {
            let header = batch.ok()?.header().clone();
            batches.push((header.base_offset, at + HEADER_BYTES, at + header.size_bytes()));
            at += header.size_bytes();
        }
        // Compaction leaves batches without records, and only records rot.
        let (offset, from, until) = *random
            .pick(&batches)
            .filter(|(offset, from, until)| from < until && !is_spared(path, *offset))?;
        let (at, mask) = (random.between(from as u64, until as u64 - 1) as usize, 1 << random.below(8));
        let mut bytes = read(&self.files, path).filter(|bytes| bytes.starts_with(&synced[..until]))?;
        self.files.rot(path, at as u64, mask).ok()?;
        bytes[at] ^= mask;
        let around = bytes[at - ROT_AROUND..bytes.len().min(at + ROT_AROUND)].to_vec();
        self.rotten.push(BitRot { at, mask, around });
        Some((path.clone(), offset))
    }

    /// Restores rotten data that is still there from a copy.
    pub(crate) fn restore(&mut self) {
        // In reverse order, since a later one may include bytes that had already changed.
        while let Some(BitRot { at, mask, around }) = self.rotten.pop() {
            for path in self.files.paths() {
                let (file, mut found) = (self.files.open(&path, Open::Read), vec![0; around.len()]);
                let read = file.and_then(|file| file.read_at(&mut found, (at - ROT_AROUND) as u64));
                // An intact batch can have the same bytes there, if it differs from the original only in that bit.
                if read.is_ok_and(|len| found[..len] == around) && !self.is_in_intact_batch(&path, at) {
                    self.files.rot(&path, at as u64, mask).expect("the byte was just read");
                }
            }
        }
    }

    fn is_in_intact_batch(&self, path: &Path, position: usize) -> bool {
        let (bytes, mut end) = (read(&self.files, path).unwrap_or_default(), 0);
        Batches::new(&bytes).verifying().map_while(Result::ok).any(|batch| {
            end += batch.header().size_bytes();
            end > position
        })
    }

    /// Inverts a bit in a file whose name has this suffix. Returns the file, if there is one.
    pub(crate) fn flip(&self, suffix: &str, random: &mut Random) -> Option<PathBuf> {
        let with_size = |path: PathBuf| {
            let size_bytes = self.files.open(&path, Open::Read).ok()?.size_bytes().ok()?;
            (size_bytes > 0).then_some((path, size_bytes))
        };
        let files: Vec<_> = self.paths(suffix).into_iter().filter_map(with_size).collect();
        let (path, size_bytes) = random.pick(&files)?;
        self.files.rot(path, random.below(*size_bytes), 1 << random.below(8)).ok()?;
        Some(path.clone())
    }

    /// Spoils a file that has a checksum and that `is_meant`: inverts a bit, cuts it short, removes it, or puts an older version back.
    /// Returns the file and what has happened to it.
    pub(crate) fn spoil(
        &mut self,
        random: &mut Random,
        is_meant: impl Fn(&Path) -> bool,
    ) -> Option<(PathBuf, &'static str)> {
        let owners: Vec<PathBuf> = self
            .paths(CHECKSUM_SUFFIX)
            .iter()
            .map(|path| path.with_extension("").with_extension(""))
            .collect();
        // After an interrupted replacement, either version of a file is intact.
        let mut checked: Vec<_> =
            owners.chunk_by(|a, b| a == b).filter(|it| it.len() == 1).map(|it| &it[0]).collect();
        checked.retain(|path| is_meant(path) && matches!(self.files.exists(path), Ok(true)));
        // Each kind of file is as likely as any other, however many partitions there are.
        let names: BTreeSet<_> = checked.iter().map(|path| path.file_name()).collect();
        let name = *random.pick(&Vec::from_iter(names))?;
        checked.retain(|path| path.file_name() == name);
        let path = (*random.pick(&checked)?).clone();
        let before = read(&self.files, &path).filter(|bytes| !bytes.is_empty())?;
        let (at, mut bytes) = (random.below(before.len() as u64) as usize, before.clone());
        let how = *random.pick(&["flipped files", "cut files", "stale files", "removed files"])?;
        match how {
            "flipped files" => bytes[at] ^= 1 << random.below(8),
            "cut files" => bytes.truncate(at),
            "stale files" => {
                let earlier = random.below(self.files.operation_count() as u64 + 1) as usize;
                bytes = read(&self.files.crash_image(earlier, Survival::All, 0), &path)
                    .filter(|it| *it != before)?;
            }
            _ => {}
        }
        self.replace(&path, (how != "removed files").then_some(&bytes)).ok()?;
        self.spoiled = Some((path.clone(), before));
        Some((path, how))
    }

    /// Restores the file that was spoiled last from a copy, for a broker that refuses to start because of it. False if there is none.
    pub(crate) fn restore_spoiled(&mut self, refusal: &str) -> bool {
        let is_named =
            |path: &Path| path.file_name().is_some_and(|name| refusal.contains(&*name.to_string_lossy()));
        let Some((path, bytes)) = self.spoiled.as_ref().filter(|(path, _)| is_named(path)) else {
            return false;
        };
        if self.replace(path, Some(bytes)).is_ok() {
            self.spoiled = None;
        }
        true
    }

    /// Replaces or removes a file durably, without its checksum.
    fn replace(&self, path: &Path, bytes: Option<&Vec<u8>>) -> io::Result<()> {
        match bytes {
            Some(bytes) => write_atomically(&self.files, path, bytes),
            None => {
                self.files.remove_file(path).and_then(|()| self.files.sync_dir(path.parent().unwrap_or(path)))
            }
        }
    }

    /// The offset of this file if it is a producer snapshot with no segment before it, from which it could be rebuilt.
    pub(crate) fn first_snapshot_offset(&self, path: &Path) -> Option<Offset> {
        let offset = snapshot_offset(path.file_name()?.to_str()?)?;
        let first = self.paths(".log").into_iter().find(|segment| segment.parent() == path.parent())?;
        (first.file_stem() == path.file_stem()).then_some(offset)
    }

    fn paths(&self, suffix: &str) -> Vec<PathBuf> {
        self.files.paths().into_iter().filter(|path| path.to_string_lossy().ends_with(suffix)).collect()
    }
}

fn read(files: &FaultyFiles, path: &Path) -> Option<Vec<u8>> {
    let file = files.open(path, Open::Read).ok()?;
    let mut bytes = vec![0; file.size_bytes().ok()? as usize];
    file.read_at(&mut bytes, 0).ok().map(|_| bytes)
}
