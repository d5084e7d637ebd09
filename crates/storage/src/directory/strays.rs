//! Partition directories that were set aside, and the disk space that they take until an operator removes them.

use std::collections::BTreeMap;
use std::path::Path;

use super::{LogDirectory, lock};
use crate::names::{DirKind, dir_kind, is_truncated_dir};

/// What was set aside in a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Strays {
    /// Number of partition directories.
    pub partitions: u64,
    /// Bytes of the files in them.
    pub size_bytes: u64,
    /// How many of the directories hold committed records that were truncated.
    pub truncated: u64,
}

/// The names of such directories, and the size of each once it has been read.
pub(super) type StraySizes = BTreeMap<String, Option<u64>>;

impl LogDirectory {
    /// What was set aside here. Reads each directory once, and again after records were added to it.
    #[must_use]
    pub fn strays(&self) -> Strays {
        let unread = |(name, size): (&String, &Option<u64>)| size.is_none().then(|| name.clone());
        let unread: Vec<String> = lock(&self.strays).iter().filter_map(unread).collect();
        for name in unread {
            // Without the lock: there may be thousands, and setting aside more would have to wait. What cannot be read now is read
            // by the next call.
            let Ok(entries) = self.files.list(&self.path.join(&name)) else { continue };
            let size_bytes: u64 = entries.iter().map(|entry| entry.size_bytes).sum();
            if let Some(size) = lock(&self.strays).get_mut(&name) {
                *size = Some(size_bytes);
            }
        }
        let strays = lock(&self.strays);
        Strays {
            partitions: strays.len() as u64,
            size_bytes: strays.values().flatten().sum(),
            truncated: strays.keys().filter(|name| is_truncated_dir(name)).count() as u64,
        }
    }

    /// Forgets the directories that an operator has removed.
    pub fn forget_removed_strays(&self) {
        let names: Vec<String> = lock(&self.strays).keys().cloned().collect();
        for name in names {
            // Without the lock, too. An error occurs again, and is reported, with the next write.
            if matches!(self.files.exists(&self.path.join(&name)), Ok(false)) {
                lock(&self.strays).remove(&name);
            }
        }
    }

    /// Adds the directory at `path`, or has its size read again, if its name is that of one set aside.
    pub(super) fn note_if_stray(&self, path: &Path) {
        let name = path.file_name().and_then(|name| name.to_str());
        if let Some(name) = name.filter(|name| dir_kind(name) == DirKind::Stray) {
            lock(&self.strays).insert(name.to_owned(), None);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::{BrokerId, Uuid};

    use super::*;
    use crate::directory::Identity;
    use crate::files::faulty::{Fault, FaultyFiles, Operation};
    use crate::files::{Files as _, Open};

    #[test]
    fn what_could_not_be_read_is_read_again() {
        let files = FaultyFiles::new();
        let stray = Path::new("/data/orders-0.00000000000000000000000000000abc-stray");
        files.create_dir_all(stray).unwrap();
        files.open(&stray.join("00000000000000000000.log"), Open::Create).unwrap().set_len(300).unwrap();
        let new_directory_id = Uuid([1; 16]);
        let identity = Identity { cluster_id: "cluster-a".into(), node_id: BrokerId(1), new_directory_id };
        let (directory, _) = LogDirectory::open(files.shared(), "/data".into(), &identity).unwrap();
        files.fail(Fault {
            operation: Operation::Read,
            path_suffix: "-stray".into(),
            after: 0,
            error: std::io::ErrorKind::PermissionDenied,
            written_bytes: 0,
        });
        assert_eq!(directory.strays(), Strays { partitions: 1, size_bytes: 0, truncated: 0 });
        files.heal();
        assert_eq!(directory.strays(), Strays { partitions: 1, size_bytes: 300, truncated: 0 });
    }
}
