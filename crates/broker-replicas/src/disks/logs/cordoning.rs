//! Applies `cordoned.log.dirs` (KIP-1066): a cordoned log directory keeps its partitions, and gets no new ones.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use ottla_cluster::image::ALL_LOG_DIRS;
use ottla_protocol::ids::Uuid;

use super::Logs;

/// A log directory as clients see it: `./data/` is `/srv/data` for a broker that runs in `/srv`. Links are not followed, since the disk may
/// have failed.
#[must_use]
pub fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).as_deref().unwrap_or(path).components().collect()
}

impl Logs {
    /// Cordons the directories that these entries name, and no others.
    pub(crate) fn set_cordoned(&self, entries: &[String]) {
        for entry in entries.iter().filter(|entry| !self.can_cordon(entry)) {
            tracing::warn!(entry, "an entry of cordoned.log.dirs has no effect, since it is not in log.dirs");
        }
        for place in &self.directories {
            let is_cordoned = entries.iter().any(|entry| names(entry, place.directory.path()));
            place.is_cordoned.store(is_cordoned, Ordering::Relaxed);
        }
    }

    /// Whether an entry of `cordoned.log.dirs` names any log directory.
    #[must_use]
    pub fn can_cordon(&self, entry: &str) -> bool {
        self.opened_directories().any(|it| names(entry, it.path()))
            || self.absent.iter().any(|it| names(entry, &it.path))
    }

    pub(crate) fn cordoned_ids(&self) -> Vec<Uuid> {
        let cordoned = self.directories.iter().filter(|place| place.is_cordoned.load(Ordering::Relaxed));
        cordoned.map(|place| place.directory.meta().directory_id).collect()
    }
}

fn names(entry: &str, directory: &Path) -> bool {
    entry == ALL_LOG_DIRS || absolute(Path::new(entry)) == absolute(directory)
}

#[cfg(test)]
mod tests {
    use ottla_storage::files::faulty::FaultyFiles;
    use ottla_storage::names::TopicPartition;

    use super::*;
    use crate::disks::logs::fixtures;

    #[test]
    fn a_cordoned_directory_gets_no_new_partitions() {
        let ids = [Uuid([5; 16]), Uuid([6; 16])];
        let logs = fixtures::logs(&FaultyFiles::new(), &[("/a", ids[0]), ("/b", ids[1])], &[]);
        let place = |index| logs.place(&TopicPartition::new("t", index));
        assert_eq!(place(0), 0);
        logs.set_cordoned(&["/a/".to_owned()]);
        assert_eq!(([0, 1, 2, 3].map(place), logs.cordoned_ids()), ([0, 1, 1, 1], vec![ids[0]]));
        logs.set_cordoned(&["*".to_owned()]);
        assert_eq!(logs.cordoned_ids(), ids);
        logs.set_cordoned(&[]);
        assert_eq!(place(4), 0);
        assert_eq!(["*", "/b", "/c"].map(|entry| logs.can_cordon(entry)), [true, true, false]);
    }
}
