//! Reads files: segments, indexes, snapshots, checkpoints, recordings and those of tiered topics.
//! Ottla's and Kafka's have the same formats, except for the entries of the metadata log and for tiered topics.

mod indexes;
mod journal;
mod producers;
mod recording;
mod segment;
mod text_files;
mod tiered;

use std::io;
use std::path::{Path, PathBuf};

use crate::filter::Filter;
use crate::printer::Printer;

pub use crate::contents::Contents;
pub use journal::{JournalNotice, journal_notices};
pub use recording::{FrameWriter, Recording};
pub use segment::RecordRow;

/// The type of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// Record batches.
    Segment(Contents),
    /// Offsets and positions.
    OffsetIndex,
    /// Timestamps and their offsets.
    TimeIndex,
    /// Aborted transactions.
    TransactionIndex,
    /// Producers with their last batches.
    ProducerSnapshot,
    /// Offsets by partition, or leader epochs, as lines of text.
    Checkpoint,
    /// Keys and values, as lines of text.
    Properties,
    /// JSON.
    Json,
    /// Frames of recorded sessions.
    Recording,
    /// Batches of a tiered partition, with their index.
    TieredObject,
    /// The objects of a tiered partition.
    TieredManifest,
    /// Older objects of a manifest.
    TieredPage,
    /// The name and the settings of a tiered topic.
    TieredTopic,
}

/// Why a file cannot be shown.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// An error of the file system or of the output.
    #[error("{}{}", path.display(), advice(source))]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The type cannot be derived from the name.
    #[error("{}: cannot infer the file type from its name; specify it with --as ({})", path.display(), FileKind::names())]
    UnknownKind {
        /// The file.
        path: PathBuf,
    },
}

/// Advice for an error of the file system, if the file is the cause.
fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied | io::ErrorKind::IsADirectory => {
            ": specify a file that exists and can be read"
        }
        _ => "",
    }
}

/// How files are shown.
#[derive(Clone, Debug, Default)]
pub struct FileOptions {
    /// The type of the file, if its name does not tell.
    pub kind: Option<FileKind>,
    /// Whether to show secrets.
    pub show_secrets: bool,
    /// Which frames of a recording are shown.
    pub filter: Filter,
}

impl FileKind {
    const NAMES: [(&'static str, Self); 17] = [
        ("segment", Self::Segment(Contents::Data)),
        ("offsets", Self::Segment(Contents::Offsets)),
        ("transactions", Self::Segment(Contents::Transactions)),
        ("share-state", Self::Segment(Contents::ShareState)),
        ("metadata", Self::Segment(Contents::Metadata)),
        ("metadata-snapshot", Self::Segment(Contents::Snapshot)),
        ("index", Self::OffsetIndex),
        ("timeindex", Self::TimeIndex),
        ("txnindex", Self::TransactionIndex),
        ("snapshot", Self::ProducerSnapshot),
        ("checkpoint", Self::Checkpoint),
        ("properties", Self::Properties),
        ("frames", Self::Recording),
        ("object", Self::TieredObject),
        ("manifest", Self::TieredManifest),
        ("page", Self::TieredPage),
        ("topic", Self::TieredTopic),
    ];

    /// The type of the file at `path`, derived from its name and that of its directory.
    #[must_use]
    pub fn of(path: &Path) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        // Files that will be deleted or renamed have the same contents as without the suffix.
        let name = [".deleted", ".cleaned", ".swap", ".tmp"]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix))
            .unwrap_or(name);
        match name {
            "partition.metadata" => return Some(Self::Properties),
            "topic.json" => return Some(Self::TieredTopic),
            "quorum-state" | ".kafka_cleanshutdown" => return Some(Self::Json),
            name if name.ends_with("-checkpoint") => return Some(Self::Checkpoint),
            _ => {}
        }
        Some(match name.rsplit_once('.')?.1 {
            "log" => Self::Segment(Contents::of(path)),
            "checkpoint" => Self::Segment(Contents::Snapshot),
            "index" => Self::OffsetIndex,
            "timeindex" => Self::TimeIndex,
            "txnindex" => Self::TransactionIndex,
            "snapshot" => Self::ProducerSnapshot,
            "properties" => Self::Properties,
            "frames" => Self::Recording,
            "object" => Self::TieredObject,
            "manifest" => Self::TieredManifest,
            "page" => Self::TieredPage,
            // Damaged data that recovery has removed from a segment.
            kept if kept.starts_with("damaged-") => Self::Segment(Contents::of(path)),
            _ => return None,
        })
    }

    /// The type with this name on the command line.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(known, _)| *known == name).map(|(_, kind)| *kind)
    }

    /// The names of all types on the command line, separated by commas.
    #[must_use]
    pub fn names() -> String {
        Self::NAMES.map(|(name, _)| name).join(", ")
    }
}

/// The base offset in the name of a segment; 0 if there is none.
fn base_offset(path: &Path) -> i64 {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.split(['.', '-']).next().and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// Shows the file at `path`. Returns whether all of it could be decoded.
///
/// # Errors
/// When the file cannot be read, or its type is unknown. Damaged data is shown, and is not an error.
pub fn show(path: &Path, options: &FileOptions, printer: &mut Printer) -> Result<bool, FileError> {
    let unreadable = |source| FileError::Io { path: path.to_owned(), source };
    if std::fs::metadata(path).map_err(unreadable)?.is_dir() {
        return Err(unreadable(io::ErrorKind::IsADirectory.into()));
    }
    let kind = options.kind.or_else(|| FileKind::of(path));
    let kind = kind.ok_or_else(|| FileError::UnknownKind { path: path.to_owned() })?;
    let shown = printer.title(&format!("# {}", path.display())).and_then(|()| match kind {
        FileKind::Segment(contents) => segment::show(path, contents, options.show_secrets, printer),
        FileKind::OffsetIndex => indexes::offsets(path, printer),
        FileKind::TimeIndex => indexes::times(path, printer),
        FileKind::TransactionIndex => indexes::transactions(path, printer),
        FileKind::ProducerSnapshot => producers::show(path, printer),
        FileKind::Checkpoint => text_files::checkpoint(path, printer),
        FileKind::Properties => text_files::properties(path, options.show_secrets, printer),
        FileKind::Json => text_files::json(path, printer),
        FileKind::Recording => recording::show(path, options, printer),
        FileKind::TieredObject => tiered::object(path, printer),
        FileKind::TieredManifest => tiered::manifest(path, printer),
        FileKind::TieredPage => tiered::page(path, printer),
        FileKind::TieredTopic => tiered::topic(path, options.show_secrets, printer),
    });
    shown.map_err(unreadable)
}

/// Reads a small file completely.
fn read_small(path: &Path, printer: &mut Printer) -> io::Result<bytes::Bytes> {
    let bytes = read_whole(path, crate::limits::SMALL_FILE_BYTES_MAX)?;
    printer.progress(bytes.len());
    Ok(bytes)
}

fn read_whole(path: &Path, bytes_max: u64) -> io::Result<bytes::Bytes> {
    let size = std::fs::metadata(path)?.len();
    if size > bytes_max {
        let why = format!("{size} bytes are too many for a file of its kind: specify its type with --as");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(std::fs::read(path)?.into())
}
