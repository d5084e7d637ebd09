//! A log directory whose cluster is not known yet. A node that founds or joins a cluster needs a directory, and an id for it,
//! before it can learn the cluster's id.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_protocol::ids::Uuid;

use super::{DirContents, DirectoryError, Identity, LogDirectory, create_durably, failed, take_lock};
use crate::checkpoint;
use crate::files::{Files, remove_if_there};
use crate::meta::{MetaError, MetaProperties};

/// Holds the directory's id until `meta.properties` does.
pub const DIRECTORY_ID_FILE: &str = ".ottla-directory-id";
/// First line of that file. Early files have no such line, only the id, and are read as well.
const DIRECTORY_ID_VERSION: &str = "0";

/// A log directory that this process has locked, whichever cluster it belongs to.
#[derive(Debug)]
pub struct LockedDirectory {
    files: Arc<dyn Files>,
    path: PathBuf,
    lock: Box<dyn Send + Sync + std::fmt::Debug>,
    log_dirs: Vec<PathBuf>,
}

impl LockedDirectory {
    /// Locks the directory at `path`; makes it if it is absent.
    ///
    /// # Errors
    /// Another process has it, or the file system refuses.
    pub fn lock(files: Arc<dyn Files>, path: PathBuf) -> Result<Self, DirectoryError> {
        create_durably(&*files, &path).map_err(|source| failed("create", &path, source))?;
        let lock = take_lock(&*files, &path)?;
        Ok(Self { files, path, lock, log_dirs: Vec::new() })
    }

    /// Names all log directories of the broker, so that [`LockedDirectory::open`] detects partitions that were moved away from the journal.
    #[must_use]
    pub fn among(self, log_dirs: &[PathBuf]) -> Self {
        Self { log_dirs: log_dirs.to_vec(), ..self }
    }

    /// The directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What `meta.properties` says; `None` if there is none.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn meta(&self) -> Result<Option<MetaProperties>, MetaError> {
        MetaProperties::read(&*self.files, &self.path)
    }

    /// The directory's id. If it has none yet, `new` durably becomes its id, although it belongs to no cluster yet.
    ///
    /// # Errors
    /// It cannot be read or written.
    pub fn directory_id(&self, new: Uuid) -> Result<Uuid, DirectoryError> {
        if let Some(meta) = self.meta()? {
            forget_promised_id(&*self.files, &self.path)?;
            return Ok(meta.directory_id);
        }
        if let Some(id) = promised_id(&*self.files, &self.path)? {
            return Ok(id);
        }
        let path = self.path.join(DIRECTORY_ID_FILE);
        let text = format!("{DIRECTORY_ID_VERSION}\n{new}\n");
        checkpoint::write_atomically(&*self.files, &path, text.as_bytes())
            .map_err(|source| failed("write", &path, source))?;
        Ok(new)
    }

    /// Opens the directory for `identity`, whose new id is used only if [`LockedDirectory::directory_id`] was never called.
    ///
    /// # Errors
    /// As [`LogDirectory::open`].
    pub fn open(self, identity: &Identity) -> Result<(LogDirectory, DirContents), DirectoryError> {
        LogDirectory::open_locked(self.files, self.path, self.lock, identity, &self.log_dirs)
    }
}

/// The id that the directory got before its cluster was known.
pub(super) fn promised_id(files: &dyn Files, dir: &Path) -> Result<Option<Uuid>, DirectoryError> {
    let path = dir.join(DIRECTORY_ID_FILE);
    let read = checkpoint::read_whole(files, &path).map_err(|source| failed("read", &path, source))?;
    let Some(bytes) = read else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    let id = match text.trim().split_once('\n') {
        None => text.trim(),
        Some((DIRECTORY_ID_VERSION, id)) => id,
        Some((version, _)) => {
            let why = format!("unknown version {version}: this program is too old");
            return Err(failed("read", &path, std::io::Error::other(why)));
        }
    };
    let id = Uuid::parse(id).filter(|id| !id.is_zero());
    let damaged = || {
        std::io::Error::other(
            "it does not contain a valid id; remove the file if the directory is otherwise empty",
        )
    };
    id.map(Some).ok_or_else(|| failed("read", &path, damaged()))
}

/// Removes the id's file, since `meta.properties` has the id now. Not synced: if it is back after a crash, the next start removes it.
pub(super) fn forget_promised_id(files: &dyn Files, dir: &Path) -> Result<(), DirectoryError> {
    let path = dir.join(DIRECTORY_ID_FILE);
    remove_if_there(files, &path).map(drop).map_err(|source| failed("remove", &path, source))
}
