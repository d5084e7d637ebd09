//! Merges the files of an upsert table, and applies its deletes, so that their number stays bounded.
//!
//! A commit deletes rows from any data file, so it would conflict with nearly every merge. Therefore a process
//! does not read records for a table while it rewrites that table.

use std::collections::{BTreeMap, BTreeSet};

use super::merge::PASS_BYTES_MAX;
use super::size_classes::{self, Size};
use crate::catalog::TableError;
use crate::commit::{Draft, LiveFile, MANIFEST_FILES_MAX, StagedFile, Table};
use crate::data::{Merger, write_position_deletes};
use crate::iceberg::manifest::{Content, Status};

/// Half of the size for appending tables, because the index of keys needs memory too, and files are rewritten again.
const FILE_TARGET: Size = Size { count: u64::MAX, bytes: 24 << 20 };
/// A data file is rewritten when one in this many rows is deleted. Each deletion then costs at most two rewritten rows.
const DELETED_SHARE: u64 = 3;
/// Larger files are from another engine. They are only removed when all of their rows are deleted.
const INPUT_BYTES_MAX: u64 = 128 << 20;
const DELETES_TARGET: Size = Size { count: 1 << 20, bytes: u64::MAX };
/// The manifests are merged when there are this many more than their entries need.
const SPARE_MANIFESTS_MAX: usize = 10;

#[derive(Default)]
struct Replacement {
    removed: BTreeSet<String>,
    added: Vec<StagedFile>,
}

impl Table {
    /// Returns whether there may be more to rewrite.
    pub(super) async fn rewrite(&mut self) -> Result<bool, TableError> {
        self.warehouse.clone().merge(self.rewrite_in_turn()).await
    }

    async fn rewrite_in_turn(&mut self) -> Result<bool, TableError> {
        // Commits wait for the lock, so it must not be held while other tables are merged.
        let _exclusive = self.rewriting.clone().lock_owned().await;
        self.refresh().await?;
        // A merge would drop the former columns, whose values the writer has yet to convert.
        if self.has_former_files().await? {
            return Ok(false);
        }
        let files = self.scan().await?;
        let mut groups = self.plan_rewrite(&files).await?.into_iter();
        let (mut replacement, mut bytes) = (Replacement::default(), 0);
        let mut failure = None;
        for group in groups.by_ref() {
            // A damaged or missing file must not keep the deletes and the manifests from being merged.
            let Ok(output) = self.rewrite_files(&group).await.map_err(|error| failure = Some(error)) else {
                continue;
            };
            replacement.added.extend(output);
            replacement.removed.extend(group.iter().map(|file| file.path.clone()));
            bytes += group.iter().map(|file| file.bytes).sum::<u64>();
            if bytes >= PASS_BYTES_MAX {
                break;
            }
        }
        let remaining = files.iter().filter(|file| !replacement.removed.contains(&file.path));
        self.rewrite_deletes(&remaining.map(|file| file.path.as_str()).collect(), &mut replacement).await?;
        let has_changed = self.replace(&replacement).await?;
        failure.map_or(Ok(has_changed && groups.len() > 0), Err)
    }

    async fn plan_rewrite<'a>(&self, files: &'a [LiveFile]) -> Result<Vec<Vec<&'a LiveFile>>, TableError> {
        let (mut groups, mut worn, mut worn_bytes) = (Vec::new(), Vec::new(), 0);
        let (mut others, mut sizes) = (Vec::new(), Vec::new());
        for file in files.iter().rev() {
            let deleted = self.deletion_totals(file).await?.rows.min(file.rows);
            let count = file.rows - deleted;
            let bytes = (u128::from(file.bytes) * u128::from(count) / u128::from(file.rows.max(1))) as u64;
            if deleted * DELETED_SHARE >= file.rows && (file.bytes <= INPUT_BYTES_MAX || count == 0) {
                worn.push(file);
                worn_bytes += bytes;
                if worn_bytes >= FILE_TARGET.bytes {
                    groups.push(std::mem::take(&mut worn));
                    worn_bytes = 0;
                }
            } else if self.state.owns(&file.path) {
                others.push(file);
                sizes.push(Size { count, bytes });
            }
        }
        groups.extend((!worn.is_empty()).then_some(worn));
        let small = size_classes::groups(&sizes, FILE_TARGET).into_iter();
        groups.extend(small.map(|indexes| indexes.into_iter().map(|index| others[index]).collect()));
        Ok(groups)
    }

    /// Returns `None` if all rows are deleted.
    async fn rewrite_files(&self, group: &[&LiveFile]) -> Result<Option<StagedFile>, TableError> {
        let (mut merger, mut rows) = (Merger::new(self.state.columns.schema(), None)?, 0);
        for file in group {
            let mut deleted = self.deleted_rows(file).await?;
            deleted.retain(|position| *position < file.rows);
            if deleted.len() as u64 == file.rows {
                continue;
            }
            rows += file.rows - deleted.len() as u64;
            merger = self.merge_file(merger, &file.path, deleted).await?;
        }
        if rows == 0 {
            return Ok(None);
        }
        self.write_merged(merger, rows, &group[0].path).await.map(Some)
    }

    /// Merges small delete files, and removes all entries for data files that are gone. Some engines would
    /// subtract those from `count(*)`.
    async fn rewrite_deletes(
        &self,
        data: &BTreeSet<&str>,
        replacement: &mut Replacement,
    ) -> Result<(), TableError> {
        let (mut inputs, mut others, mut sizes) = (Vec::new(), Vec::new(), Vec::new());
        for delete in self.delete_files(&self.manifests(&self.state).await?).await? {
            let file = &delete.entry.file;
            let positions = self.deleted_positions(file).await?;
            if positions.keys().all(|path| data.contains(path.as_str())) {
                sizes.push(Size { count: file.rows, bytes: file.bytes });
                others.push((file.path.clone(), positions));
            } else {
                inputs.push((file.path.clone(), positions));
            }
        }
        let small = size_classes::groups(&sizes, DELETES_TARGET).into_iter().flatten();
        inputs.extend(small.map(|index| others[index].clone()));

        let mut merged = BTreeMap::<&str, Vec<u32>>::new();
        for (path, deleted) in &inputs {
            replacement.removed.insert(path.clone());
            for (path, positions) in deleted.iter().filter(|(path, _)| data.contains(path.as_str())) {
                merged.entry(path).or_default().extend(&positions.rows);
            }
        }
        // Each output covers a narrow range of paths, so that few of them apply to a data file.
        while !merged.is_empty() {
            let (mut output, mut count) = (BTreeMap::new(), 0);
            while count < DELETES_TARGET.count
                && let Some((path, mut rows)) = merged.pop_first()
            {
                rows.sort_unstable();
                rows.dedup();
                count += rows.len() as u64;
                output.insert(path, rows);
            }
            replacement.added.push(self.write_deletes(&write_position_deletes(&output)?).await?);
        }
        Ok(())
    }

    /// Returns false if nothing has changed. After a conflict, the next pass plans again.
    async fn replace(&mut self, Replacement { removed, added }: &Replacement) -> Result<bool, TableError> {
        let mut turn = self.turn.clone().lock_owned().await;
        let is_too_old = added.iter().any(|file| file.is_too_old(self.now_ms()));
        let Some(position) = self.state.position.as_ref().filter(|_| !is_too_old) else { return Ok(false) };
        let mut draft = Draft::new(self, None).await?;
        let live_files = draft.manifests.iter().map(|manifest| manifest.live_files as usize).sum::<usize>();
        if removed.is_empty()
            && draft.manifests.len() <= live_files / MANIFEST_FILES_MAX + SPARE_MANIFESTS_MAX
            || draft.manifests.iter().any(|manifest| manifest.spec_id != self.state.spec_id)
        {
            return Ok(false);
        }
        let mut entries = Vec::new();
        for manifest in std::mem::take(&mut draft.manifests).iter().rev() {
            entries.extend(self.entries(manifest).await?);
        }
        for entry in &mut entries {
            assert!(entry.file.content != Content::EqualityDeletes, "the plan has read all delete files");
            entry.status = Status::Existing;
            if removed.contains(&entry.file.path) {
                (entry.status, entry.snapshot_id) = (Status::Deleted, draft.context.snapshot_id);
            }
        }
        entries.extend(added.iter().map(|file| draft.entry(file)));
        draft.write_manifests(entries).await?;
        let update = draft.finish("replace", position).await?;
        let is_committed = self.send(&update).await?;
        *turn = self.state.last_sequence_number;
        Ok(is_committed)
    }
}
