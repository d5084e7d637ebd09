//! What is done to the files of a directory. All of it blocks.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use ottla_sys::private_files::{self, Sharing};

use crate::place::{Entry, Flaw, oversized};

/// Of a write whose directories others remove, as they do with empty ones, right after it has created them.
const TRIES_MAX: usize = 100;

pub(crate) fn entries(path: &Path) -> io::Result<Vec<Entry>> {
    let mut files = Vec::new();
    for entry in children(path)? {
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

/// Of the directories, or of all else. Asks nothing about each file, which is slow over a network.
pub(crate) fn names(path: &Path, of_directories: bool) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in children(path)? {
        let entry = entry?;
        let is_directory = match entry.file_type() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Ok(kind) if kind.is_symlink() => entry.path().is_dir(),
            kind => kind?.is_dir(),
        };
        if is_directory == of_directories {
            names.extend(entry.file_name().into_string());
        }
    }
    Ok(names)
}

pub(crate) fn read(path: &Path, bytes_max: u64) -> io::Result<Result<Bytes, Flaw>> {
    match size(path)? {
        Ok(bytes) if bytes > bytes_max => Ok(Err(oversized(bytes, bytes_max))),
        Ok(_) => Ok(Ok(fs::read(path)?.into())),
        Err(flaw) => Ok(Err(flaw)),
    }
}

pub(crate) fn read_range(path: &Path, range: Range<u64>) -> io::Result<Bytes> {
    let end = size(path)?.map_err(io::Error::other)?.min(range.end);
    let bytes = end.saturating_sub(range.start);
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(range.start.min(end)))?;
    let mut contents = Vec::with_capacity(usize::try_from(bytes).unwrap_or(0));
    file.take(bytes).read_to_end(&mut contents)?;
    Ok(contents.into())
}

/// `prepare` makes sure of the directory, before each try.
pub(crate) fn write(path: &Path, contents: &[u8], prepare: impl Fn() -> io::Result<()>) -> io::Result<()> {
    write_as(path, contents, Sharing::Never, &prepare, |from, to| fs::rename(from, to))
}

/// Writes a file that the group of a shared directory may use too.
pub(crate) fn write_shared(path: &Path, contents: &[u8]) -> io::Result<()> {
    let prepare = || create_directory_as(parent(path), Sharing::WithGroup);
    write_as(path, contents, Sharing::WithGroup, &prepare, |from, to| fs::rename(from, to))
}

/// Like `write_shared`, but returns false instead of replacing a file.
pub(crate) fn create_shared(path: &Path, contents: &[u8]) -> io::Result<bool> {
    let prepare = || create_directory_as(parent(path), Sharing::WithGroup);
    let created = write_as(path, contents, Sharing::WithGroup, &prepare, |from, to| {
        fs::hard_link(from, to)
            .map_err(|error| io::Error::new(error.kind(), format!("creating a hard link failed: {error}")))?;
        fs::remove_file(from)
    });
    created.map(|()| true).or_else(|error| allow(error, &[ErrorKind::AlreadyExists]).map(|()| false))
}

/// `publish` gives the complete temporary file its final name.
fn write_as(
    path: &Path,
    contents: &[u8],
    sharing: Sharing,
    prepare: &dyn Fn() -> io::Result<()>,
    publish: fn(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    // Several brokers may write one name at once.
    let unfinished = path.with_added_extension(format!("{:016x}.tmp", RandomState::new().hash_one(())));
    let mut tries = 0;
    let mut file = loop {
        tries += 1;
        match prepare().and_then(|()| create_file(&unfinished, sharing)) {
            Err(error) if error.kind() == ErrorKind::NotFound && tries < TRIES_MAX => {}
            created => break created?,
        }
    };
    let written = file.write_all(contents).and_then(|()| file.sync_all());
    drop(file);
    let written = written.and_then(|()| publish(&unfinished, path));
    if written.is_err() {
        // Gives a full disk its space back. The first error is the one to tell.
        drop(fs::remove_file(&unfinished));
    }
    written.and_then(|()| sync_directory(parent(path)))
}

pub(crate) fn mark(path: &Path) -> io::Result<bool> {
    create_directory(parent(path))?;
    match create_file(path, Sharing::Never) {
        Ok(file) => file.sync_all().and_then(|()| sync_directory(parent(path))).map(|()| true),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(error),
    }
}

/// Durably, and with the directories below `root` that are empty then.
pub(crate) fn delete(root: &Path, paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        fs::remove_file(path).or_else(|error| allow(error, &[ErrorKind::NotFound]))?;
    }
    for mut directory in paths.iter().map(|path| parent(path)).collect::<BTreeSet<_>>() {
        // Whatever keeps a directory, mostly its files, is no failure to delete these.
        let is_gone =
            |path| fs::remove_dir(path).or_else(|error| allow(error, &[ErrorKind::NotFound])).is_ok();
        while directory != root && directory.starts_with(root) && is_gone(directory) {
            directory = parent(directory);
        }
        sync_directory(directory).or_else(|error| allow(error, &[ErrorKind::NotFound]))?;
    }
    Ok(())
}

fn children(path: &Path) -> io::Result<impl Iterator<Item = io::Result<fs::DirEntry>>> {
    let children =
        fs::read_dir(path).map(Some).or_else(|error| allow(error, &[ErrorKind::NotFound]).map(|()| None));
    Ok(children?.into_iter().flatten())
}

/// Before the file is opened, which would wait for the writer of a pipe.
fn size(path: &Path) -> io::Result<Result<u64, Flaw>> {
    let metadata = fs::metadata(path)?;
    Ok(if metadata.is_file() { Ok(metadata.len()) } else { Err("is not a file".to_owned()) })
}

fn create_file(path: &Path, sharing: Sharing) -> io::Result<File> {
    private_files::open(File::options().write(true).create_new(true), path, sharing)
}

/// With its parents, durably.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    create_directory_as(path, Sharing::Never)
}

fn create_directory_as(path: &Path, sharing: Sharing) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    if parent(path) != path {
        create_directory_as(parent(path), sharing)?;
    }
    private_files::create_dir(path, sharing).or_else(|error| allow(error, &[ErrorKind::AlreadyExists]))?;
    sync_directory(parent(path))
}

/// Windows and some network file systems have no such thing, and a directory may be writable without being readable.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    let impossible = [ErrorKind::InvalidInput, ErrorKind::Unsupported, ErrorKind::PermissionDenied];
    File::open(path).and_then(|directory| directory.sync_all()).or_else(|error| allow(error, &impossible))
}

pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn allow(error: io::Error, kinds: &[ErrorKind]) -> io::Result<()> {
    if kinds.contains(&error.kind()) { Ok(()) } else { Err(error) }
}
