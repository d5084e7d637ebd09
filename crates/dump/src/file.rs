//! Reads files: segments, indexes, snapshots, checkpoints, recordings and those of tiered topics.
//! Ottla's and Kafka's have the same formats, except for the entries of the metadata log and for tiered topics.

mod indexes;
mod journal;
mod journaled;
mod overlay;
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
pub use journaled::{JournalNotice, Journaled};
pub use recording::{FrameWriter, Recording};
pub use segment::RecordRow;

use segment::SegmentFile;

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
    /// There is a filter, but the file has no frames.
    #[error("{}: filters such as --topic and --group select frames, so they apply only to recordings of the proxy", path.display())]
    Filtered {
        /// The file.
        path: PathBuf,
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
#[derive(Debug, Default)]
pub struct FileOptions {
    /// The type of the file, if its name does not tell.
    pub kind: Option<FileKind>,
    /// Whether to show secrets.
    pub show_secrets: bool,
    /// Which frames of a recording are shown.
    pub filter: Filter,
    /// The records that segments may lack.
    pub journaled: Journaled,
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
    let file = SegmentFile { overlay: options.journaled.of(path), ..SegmentFile::whole(path) };
    if file.overlay.is_none() && std::fs::metadata(path).map_err(unreadable)?.is_dir() {
        return Err(unreadable(io::ErrorKind::IsADirectory.into()));
    }
    let kind = kind_of(file, options).map_err(unreadable)?;
    let kind = kind.ok_or_else(|| FileError::UnknownKind { path: path.to_owned() })?;
    if kind != FileKind::Recording && options.filter != Filter::default() {
        return Err(FileError::Filtered { path: path.to_owned() });
    }
    let shown = printer.title(&format!("# {}", path.display())).and_then(|()| match kind {
        FileKind::Segment(contents) => segment::show(file, None, contents, options.show_secrets, printer),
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

/// The type of a file. The metadata log is recognized by its records, since it has secrets under any name.
fn kind_of(file: SegmentFile<'_>, options: &FileOptions) -> io::Result<Option<FileKind>> {
    let named = options.kind.or_else(|| FileKind::of(file.path));
    let is_masked = matches!(named, Some(FileKind::Segment(contents)) if contents.may_hold_secrets());
    // A pipe can be read only once.
    if options.kind.is_some() && (is_masked || options.show_secrets) || !file.path.is_file() {
        return Ok(named);
    }
    Ok(match (segment::recognize(file)?, named) {
        (contents @ (Contents::Metadata | Contents::Snapshot), _) => Some(FileKind::Segment(contents)),
        (Contents::Unknown, Some(FileKind::Segment(_)))
            if !is_masked && options.kind.is_none() && !is_in_partition(file.path) =>
        {
            Some(FileKind::Segment(Contents::Unknown))
        }
        (_, named) => named,
    })
}

/// Whether the file is in the directory of a partition, within a log directory.
fn is_in_partition(path: &Path) -> bool {
    path.with_file_name("partition.metadata").exists() && path.with_file_name("../meta.properties").exists()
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
