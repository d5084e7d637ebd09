//! A place in the file system. `object_store` has one, too, but its files can be read by everybody, it needs hard links, and its listings
//! fail for a stray file with an odd name.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use ottla_protocol::text::printable;

use super::place::{Entry, Flaw, MISSING, oversized};
use crate::error::Error;

#[derive(Clone)]
pub(super) struct Directory {
    root: PathBuf,
}

impl Directory {
    pub(super) fn new(root: &str) -> Self {
        Self { root: root.into() }
    }

    pub(super) async fn list(&self, directory: &str) -> Result<Vec<Entry>, Error> {
        self.run(directory, list).await.map_err(|error| self.refused("read", directory, &error))
    }

    pub(super) async fn read(&self, name: &str, bytes_max: u64) -> Result<Bytes, Flaw> {
        let read = self.run(name, move |path| {
            // Before it is opened, which would wait for the writer of a pipe.
            let metadata = fs::metadata(path)?;
            Ok(if !metadata.is_file() {
                Err("is not a file".to_owned())
            } else if metadata.len() > bytes_max {
                Err(oversized(metadata.len(), bytes_max))
            } else {
                Ok(Bytes::from(fs::read(path)?))
            })
        });
        read.await.unwrap_or_else(|error| match error.kind() {
            ErrorKind::NotFound => Err(MISSING.to_owned()),
            _ => Err(format!("cannot be read: {error}")),
        })
    }

    pub(super) async fn write(&self, name: &str, contents: Bytes) -> Result<(), Error> {
        let written = self.run(name, move |path| write(path, &contents)).await;
        written.map_err(|error| self.refused("write", name, &error))
    }

    pub(super) async fn mark(&self, name: &str) -> Result<bool, Error> {
        let marked = self.run(name, |path| {
            create_directory(parent(path))?;
            match create_file(path) {
                Ok(file) => file.sync_all().and_then(|()| sync_directory(parent(path))).map(|()| true),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
                Err(error) => Err(error),
            }
        });
        marked.await.map_err(|error| self.refused("write", name, &error))
    }

    async fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let path = self.root.join(name);
        tokio::task::spawn_blocking(move || work(&path)).await?
    }

    fn refused(&self, verb: &str, name: &str, error: &io::Error) -> Error {
        let path = self.root.join(name);
        Error::Refused(format!("cannot {verb} {}: {error}", printable(&path.to_string_lossy())))
    }
}

fn list(path: &Path) -> io::Result<Vec<Entry>> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else { continue };
        // A link that leads nowhere is listed, so that whoever needs the file names it as missing.
        let Ok(metadata) = fs::metadata(entry.path()).or_else(|_| entry.metadata()) else { continue };
        let modified = metadata.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let modified_ms = modified.and_then(|since| i64::try_from(since.as_millis()).ok()).unwrap_or(0);
        files.push(Entry { name, bytes: metadata.len(), modified_ms });
    }
    Ok(files)
}

fn write(path: &Path, contents: &[u8]) -> io::Result<()> {
    create_directory(parent(path))?;
    // Each name has the number of its run in it, so that no other process writes this file.
    let unfinished = path.with_added_extension("tmp");
    fs::remove_file(&unfinished).or_else(|error| allow(error, &[ErrorKind::NotFound]))?;
    let written = create_file(&unfinished)
        .and_then(|mut file| file.write_all(contents).and_then(|()| file.sync_all()))
        .and_then(|()| fs::rename(&unfinished, path));
    if written.is_err() {
        // Gives a full disk its space back. The first error is the one to tell.
        drop(fs::remove_file(&unfinished));
    }
    written.and_then(|()| sync_directory(parent(path)))
}

fn create_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.write(true).create_new(true).open(path)
}

/// With its parents, durably.
fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if parent(path) != path {
        create_directory(parent(path))?;
    }
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(false).create(path).or_else(|error| allow(error, &[ErrorKind::AlreadyExists]))?;
    sync_directory(parent(path))
}

/// Windows and some network file systems have no such thing, and a directory may be writable without being readable.
fn sync_directory(path: &Path) -> io::Result<()> {
    let impossible = [ErrorKind::InvalidInput, ErrorKind::Unsupported, ErrorKind::PermissionDenied];
    File::open(path).and_then(|directory| directory.sync_all()).or_else(|error| allow(error, &impossible))
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn allow(error: io::Error, kinds: &[ErrorKind]) -> io::Result<()> {
    if kinds.contains(&error.kind()) { Ok(()) } else { Err(error) }
}
