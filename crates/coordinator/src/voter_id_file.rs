//! A file for the new directory id that a node has chosen for itself, until the node's log contains it. A node needs a new id when it has
//! no log although its directory is not new, or when `recover-quorum` makes it the only voter. Other nodes may store the id before this
//! node's log has it, so that a restart must not choose another. Afterwards the file is removed: a node that loses its log has forgotten
//! what it promised under the id, and must not use it again.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::Uuid;
use ottla_storage::checkpoint;
use ottla_storage::files::Files;

use crate::coordinator::CoordinatorOptions;
use crate::error::OpenError;
use crate::startup::draw_id;

/// Name of the file, in the same directory as `meta.properties`.
const FILE_NAME: &str = ".ottla-voter-id";
/// Its first line.
const VERSION: &str = "0\n";

/// The stored id; if there is none, a random one is stored.
///
/// # Errors
/// Those of the file system.
pub(crate) fn read_or_draw(options: &mut CoordinatorOptions) -> Result<Uuid, OpenError> {
    if let Some(kept) = read(&options.files, &options.dir)? {
        return Ok(kept);
    }
    let drawn = draw_id(&mut options.entropy);
    let path = options.dir.join(FILE_NAME);
    checkpoint::write_atomically(&*options.files, &path, format!("{VERSION}{drawn}\n").as_bytes())?;
    Ok(drawn)
}

/// The id stored in a data directory. A file without a valid id counts as missing.
///
/// # Errors
/// Those of the file system.
pub(crate) fn read(files: &Arc<dyn Files>, dir: &Path) -> Result<Option<Uuid>, OpenError> {
    let path = dir.join(FILE_NAME);
    let found = checkpoint::read_whole(&**files, &path)
        .map_err(|error| OpenError::Marker { path, why: error.to_string() })?;
    let text = found.and_then(|bytes| String::from_utf8(bytes).ok());
    Ok(text.and_then(|text| Uuid::parse(text.strip_prefix(VERSION)?.trim_end())))
}

/// Removes the file, durably.
///
/// # Errors
/// Those of the file system.
pub(crate) fn remove(files: &Arc<dyn Files>, dir: &Path) -> io::Result<()> {
    match files.remove_file(&dir.join(FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| files.sync_dir(dir)),
    }
}
