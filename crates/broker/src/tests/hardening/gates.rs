//! Files that can be made to wait: a write, a sync, a read or the removal of some files hangs until the gate is opened, as on a disk that
//! stalls.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::files::{Entry, File, Files, Open};
use ottla_storage::pacing::Pacer;

/// What waits at the gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    Write,
    Sync,
    Read,
    /// A read of more than [`HEADERS_BYTES_MAX`]: of records.
    ReadRecords,
    /// The lookup of a file's pacer, which precedes a paced read.
    Pacer,
    Remove,
}

/// What is read at once of headers and indexes.
const HEADERS_BYTES_MAX: usize = 64 * 1024;
/// Then a gate opens by itself. A test that fails leaves it closed, and the drop of its runtime waits for the threads at the gate.
const CLOSED_MAX: Duration = Duration::from_secs(90);

#[derive(Debug, Default)]
struct Closed {
    /// Which operation, on paths that contain this.
    what: Mutex<Option<(Gate, String)>>,
    opened: Condvar,
    is_reached: AtomicBool,
    /// The next write to a path that contains this panics.
    panics_at: Mutex<Option<String>>,
}

/// A file system with a gate. Clones share it.
#[derive(Clone, Debug)]
pub struct GatedFiles {
    files: FaultyFiles,
    closed: Arc<Closed>,
}

#[derive(Debug)]
struct GatedFile {
    path: PathBuf,
    file: Arc<dyn File>,
    closed: Arc<Closed>,
}

impl GatedFiles {
    pub fn new(files: FaultyFiles) -> Self {
        Self { files, closed: Arc::default() }
    }

    /// From now on `gate` waits on paths that contain `part`.
    pub fn close(&self, gate: Gate, part: &str) {
        *self.closed.what.lock().unwrap() = Some((gate, part.to_owned()));
    }

    /// Makes the next write to a path that contains `part` panic, as a defect would.
    pub fn panic_once(&self, part: &str) {
        *self.closed.panics_at.lock().unwrap() = Some(part.to_owned());
    }

    /// Whether somebody has come to the closed gate.
    pub fn is_reached(&self) -> bool {
        self.closed.is_reached.load(Ordering::Relaxed)
    }

    pub fn open(&self) {
        *self.closed.what.lock().unwrap() = None;
        self.closed.opened.notify_all();
    }
}

impl Closed {
    fn pass(&self, gate: Gate, path: &Path) {
        let is_closed = |what: &mut Option<(Gate, String)>| {
            let is_closed = what.as_ref().is_some_and(|(closed, part)| {
                *closed == gate && path.to_string_lossy().contains(part.as_str())
            });
            self.is_reached.fetch_or(is_closed, Ordering::Relaxed);
            is_closed
        };
        let what = self.what.lock().unwrap();
        let (mut what, waited) = self.opened.wait_timeout_while(what, CLOSED_MAX, is_closed).unwrap();
        if waited.timed_out() {
            *what = None;
            self.opened.notify_all();
        }
    }
}

impl GatedFile {
    fn pass(&self, gate: Gate) {
        self.closed.pass(gate, &self.path);
    }
}

impl File for GatedFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.pass(Gate::Read);
        if buf.len() > HEADERS_BYTES_MAX {
            self.pass(Gate::ReadRecords);
        }
        self.file.read_at(buf, position)
    }

    fn read_at_nowait(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at_nowait(buf, position)
    }

    fn pacer(&self) -> Option<Arc<Pacer>> {
        self.pass(Gate::Pacer);
        self.file.pacer()
    }

    fn write_all_at(&self, parts: &mut [IoSlice<'_>], position: u64) -> io::Result<()> {
        let is_here = |part: &mut String| self.path.to_string_lossy().contains(part.as_str());
        let part = self.closed.panics_at.lock().unwrap().take_if(is_here);
        assert_eq!(part, None, "the test has asked for this panic");
        self.pass(Gate::Write);
        self.file.write_all_at(parts, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.pass(Gate::Sync);
        self.file.sync_data()
    }

    fn set_len(&self, size_bytes: u64) -> io::Result<()> {
        self.file.set_len(size_bytes)
    }

    fn size_bytes(&self) -> io::Result<u64> {
        self.file.size_bytes()
    }

    fn modified_ms(&self) -> io::Result<i64> {
        self.file.modified_ms()
    }
}

impl Files for GatedFiles {
    fn open(&self, path: &Path, open: Open) -> io::Result<Arc<dyn File>> {
        let file = Files::open(&self.files, path, open)?;
        Ok(Arc::new(GatedFile { path: path.to_owned(), file, closed: self.closed.clone() }))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        self.files.list(dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.files.create_dir_all(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.files.rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.files.hard_link(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.closed.pass(Gate::Remove, path);
        self.files.remove_file(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.files.remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.files.sync_dir(dir)
    }

    fn sync_file_system(&self, dir: &Path) -> io::Result<()> {
        self.closed.pass(Gate::Sync, dir);
        self.files.sync_file_system(dir)
    }

    fn pacer(&self, dir: &Path) -> Arc<Pacer> {
        self.files.pacer(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.files.exists(path)
    }

    fn available_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.files.available_bytes(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync + std::fmt::Debug>> {
        self.files.lock(path)
    }
}
