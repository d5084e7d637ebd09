//! Creates files and directories for records and credentials, which other users of the machine must not read.
//!
//! Whatever the umask, a new entry is private to its owner, unless its directory is shared through a group. A directory is shared if it has
//! the setgid bit, as a volume with Kubernetes' `fsGroup` has, or if its group may write to it and other users may not. Then the entry gets
//! the directory's group and that group's permissions, so that a new directory is shared in turn. Directories that exist are never changed.
//!
//! On Windows, entries inherit their permissions from their directory.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind};
#[cfg(unix)]
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

/// Which group may use a new entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// None, even in a shared directory.
    Never,
    /// That of a shared directory, if it may write there. This is for keys, which a group of readers does not need.
    WithWriters,
    /// That of any shared directory.
    WithGroup,
}

/// Opens a file with `options` that may create it.
#[cfg_attr(not(unix), allow(unused_variables))]
pub fn open(options: &mut OpenOptions, path: &Path, sharing: Sharing) -> io::Result<File> {
    #[cfg(unix)]
    options.mode(0o600);
    let file = options.open(path)?;
    #[cfg(unix)]
    if let Some(group) = unix::Group::of_parent(path, sharing) {
        // If the file system refuses this, the file stays private.
        group.share_file(&file).ok();
    }
    Ok(file)
}

/// Creates a directory whose parent exists.
#[cfg_attr(not(unix), allow(unused_variables))]
pub fn create_dir(path: &Path, sharing: Sharing) -> io::Result<()> {
    #[cfg(unix)]
    let group = unix::Group::of_parent(path, sharing);
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    builder.mode(0o700 | group.map_or(0, unix::Group::inherited_permissions));
    builder.recursive(false).create(path)?;
    #[cfg(unix)]
    if let Some(group) = group {
        // If the file system refuses this, the directory keeps the mode with which it was created.
        group.share_directory(path).ok();
    }
    Ok(())
}

/// Creates a directory and its missing parents, unless it exists.
pub fn create_dir_all(path: &Path, sharing: Sharing) -> io::Result<()> {
    let missing = path.ancestors().take_while(|it| !it.as_os_str().is_empty() && !it.is_dir());
    for directory in Vec::from_iter(missing).into_iter().rev() {
        match create_dir(directory, sharing) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists && directory.is_dir() => {}
            created => created?,
        }
    }
    Ok(())
}

#[cfg(unix)]
mod unix {
    use std::fs::{self, File, Permissions};
    use std::io;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, fchown};
    use std::path::Path;

    use rustix::process::{getegid, geteuid, getgroups};

    use super::Sharing;

    const SETGID: u32 = 0o2000;
    const GROUP_WRITE: u32 = 0o020;
    const OTHERS_WRITE: u32 = 0o002;

    /// The group through which a directory is shared.
    #[derive(Clone, Copy)]
    pub(super) struct Group {
        id: u32,
        /// The group's bits of the directory's mode.
        permissions: u32,
        /// Whether the kernel gives new entries this group.
        is_setgid: bool,
    }

    impl Group {
        /// `None` if an entry at `path` is private.
        pub(super) fn of_parent(path: &Path, sharing: Sharing) -> Option<Self> {
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            let parent = fs::metadata(parent.unwrap_or(Path::new("."))).ok()?;
            let (mode, is_setgid) = (parent.mode(), parent.mode() & SETGID != 0);
            let is_shared = is_setgid || mode & (GROUP_WRITE | OTHERS_WRITE) == GROUP_WRITE;
            let is_allowed = match sharing {
                Sharing::Never => false,
                Sharing::WithWriters => mode & GROUP_WRITE != 0,
                Sharing::WithGroup => true,
            };
            (is_shared && is_allowed).then_some(Self {
                id: parent.gid(),
                permissions: mode & 0o070,
                is_setgid,
            })
        }

        /// The permissions that a directory may have from its creation on. Without the setgid bit, it begins with another group.
        pub(super) fn inherited_permissions(self) -> u32 {
            if self.is_setgid { self.permissions } else { 0 }
        }

        /// A file that has contents is not new, and keeps its mode.
        pub(super) fn share_file(self, file: &File) -> io::Result<()> {
            let metadata = file.metadata()?;
            if metadata.len() > 0 {
                return Ok(());
            }
            if metadata.gid() != self.id {
                fchown(file, None, Some(self.id))?;
            }
            file.set_permissions(Permissions::from_mode(0o600 | (self.permissions & 0o060)))
        }

        pub(super) fn share_directory(self, path: &Path) -> io::Result<()> {
            let is_member =
                getegid().as_raw() == self.id || getgroups()?.iter().any(|it| it.as_raw() == self.id);
            // Others cannot give a directory to the group, and would clear its setgid bit by changing its mode.
            if !is_member && !geteuid().is_root() {
                return Ok(());
            }
            if fs::metadata(path)?.gid() != self.id {
                chown(path, None, Some(self.id))?;
            }
            let setgid = if self.is_setgid { SETGID } else { 0 };
            fs::set_permissions(path, Permissions::from_mode(setgid | 0o700 | self.permissions))
        }
    }
}
