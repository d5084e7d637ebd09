//! Deletes files that Ottla wrote for this table and that no snapshot uses.
//!
//! Age alone does not prove that a file will never be committed: a writer can freeze for days just before its
//! request. But it prepared that request within a day of writing the file, and any later snapshot makes the
//! request fail. So a file must also be two days older than the current snapshot. Both of these times are from
//! the store, which keeps a wrong clock on this machine from deleting too much.

use std::collections::{BTreeMap, BTreeSet};

use crate::catalog::TableError;
use crate::commit::planted::Bug;
use crate::commit::{DAY_MS, FILE_AGE_MS_MAX, Table};
use crate::iceberg::file_name;

const AGE_MS_MIN: i64 = 3 * DAY_MS;
/// Maximum number of files that one request deletes.
const DELETIONS_MAX: usize = 250;

impl Table {
    pub(crate) async fn delete_orphans(&mut self, now_ms: i64) -> Result<(), TableError> {
        let metadata = self.metadata().await?;
        let allows_deletion = metadata.allows_deletion();
        let mut lists = Vec::from_iter(
            metadata.snapshots.iter().rev().map(|it| (it.manifest_list.clone(), it.has_data_files())),
        );
        self.adopt(metadata).await?;
        if !allows_deletion {
            return Ok(());
        }
        if Bug::OnlyCurrentFilesKept.is_planted() {
            lists.truncate(1);
        }
        // If any list or manifest cannot be read, nothing is deleted.
        let (mut orphans, mut visited) = (self.old_files(now_ms).await?, BTreeSet::new());
        for (list, has_data_files) in &lists {
            orphans.remove(file_name(list));
            if orphans.is_empty() {
                return Ok(());
            }
            for manifest in self.manifest_list(list, *has_data_files).await? {
                if visited.insert(manifest.path.clone()) {
                    orphans.remove(file_name(&manifest.path));
                    for entry in self.entries(&manifest).await? {
                        orphans.remove(file_name(&entry.file.path));
                    }
                }
            }
        }
        let mut directories = BTreeMap::<_, Vec<_>>::new();
        for (name, directory) in orphans {
            directories.entry(directory).or_default().push(name);
        }
        for (directory, names) in directories {
            for names in names.chunks(DELETIONS_MAX) {
                self.store.delete(directory, names).await?;
            }
        }
        Ok(())
    }

    /// The name and directory of each of our files that no future commit can add.
    async fn old_files(&self, now_ms: i64) -> Result<BTreeMap<String, &str>, TableError> {
        let (state, mut old) = (&self.state, BTreeMap::new());
        let Some(manifests) = self.store.list_deletable(&state.manifest_directory).await? else {
            return Ok(old);
        };
        let list = state.current.as_ref().map(|snapshot| file_name(&snapshot.manifest_list));
        let Some(list) = manifests.iter().find(|file| Some(file.name.as_str()) == list) else {
            return Ok(old);
        };
        let committed_ms = if Bug::PendingFilesDeleted.is_planted() { now_ms } else { list.modified_ms };
        let limit_ms = (now_ms - AGE_MS_MIN).min(committed_ms - 2 * FILE_AGE_MS_MAX);
        let data = self.store.list_deletable(&state.data_directory).await?.unwrap_or_default();
        for (directory, files) in [(&state.manifest_directory, manifests), (&state.data_directory, data)] {
            // Zero stands for an unknown time.
            let files = files
                .into_iter()
                .filter(|file| state.owns(&file.name) && (1..limit_ms).contains(&file.modified_ms));
            old.extend(files.map(|file| (file.name, directory.as_str())));
        }
        Ok(old)
    }
}
