//! Replaces small data files and manifests by larger ones, in a snapshot with the same rows and position.

use std::collections::{BTreeMap, BTreeSet};

use super::size_classes::{self, Size};
use crate::catalog::TableError;
use crate::commit::planted::Bug;
use crate::commit::{ATTEMPTS_MAX, Draft, MANIFEST_FILES_MAX, StagedFile, Table};
use crate::data::Merger;
use crate::iceberg::manifest::Status;
use crate::iceberg::manifest_list::Manifest;
use crate::iceberg::update::Update;

/// A merged file is built in memory, and can be half as large again.
const FILE_TARGET: Size = Size { count: u64::MAX, bytes: 48 << 20 };
const MANIFEST_TARGET: Size = Size { count: MANIFEST_FILES_MAX as u64, bytes: 2 << 20 };
/// A pass begins no further merge after this much input.
pub(super) const PASS_BYTES_MAX: u64 = 128 << 20;
const PASS_FILES_MAX: usize = 2000;

/// Small files of one day, by path.
struct Group {
    day: Option<i32>,
    files: Vec<(String, Size)>,
}

#[derive(Default)]
struct Replacement {
    inputs: BTreeSet<String>,
    outputs: Vec<StagedFile>,
}

impl Table {
    /// Considers the days that got files after the sequence number `since`, or else all days. Leftovers are
    /// merged for the days before `today`. Returns whether there may be more to merge.
    pub(super) async fn merge(&mut self, since: Option<i64>, today: Option<i64>) -> Result<bool, TableError> {
        let manifests = self.manifests(&self.state).await?;
        let groups = self.plan(&manifests, since, today).await?;
        if groups.is_empty() && self.manifest_groups(&manifests).is_empty() {
            return Ok(false);
        }
        let (mut replacement, mut bytes, mut failure) = (Replacement::default(), 0, None);
        let mut has_more = since.is_none() && !groups.is_empty();
        for group in groups {
            if bytes >= PASS_BYTES_MAX || replacement.inputs.len() >= PASS_FILES_MAX {
                has_more = true;
                break;
            }
            match self.merge_files(&group).await {
                Ok(output) => {
                    bytes += output.file.bytes;
                    replacement.outputs.push(output);
                    replacement.inputs.extend(group.files.into_iter().map(|(path, _)| path));
                }
                // A damaged or missing file does not keep the other groups from being merged.
                Err(error @ TableError::Paused { .. }) => failure = Some(error),
                Err(error @ TableError::Retry(_)) => {
                    failure = Some(error);
                    if !self.has_missing_file(&group).await {
                        break;
                    }
                }
            }
        }
        let mut turn = self.turn.clone().lock_owned().await;
        for _ in 0..ATTEMPTS_MAX {
            self.refresh().await?;
            let Some(update) = self.prepare(&replacement).await? else {
                return failure.map_or(Ok(false), Err);
            };
            if self.send(&update).await? {
                *turn = self.state.last_sequence_number;
                return failure.map_or(Ok(has_more), Err);
            }
        }
        Err(TableError::contended())
    }

    async fn plan(
        &self,
        manifests: &[Manifest],
        since: Option<i64>,
        today: Option<i64>,
    ) -> Result<Vec<Group>, TableError> {
        let deletes = self.delete_files(manifests).await?;
        let manifests = Vec::from_iter(manifests.iter().filter(|manifest| self.can_rewrite(manifest)));
        let changed = Vec::from_iter(
            manifests
                .iter()
                .filter(|it| it.added_files > 0 && Some(it.sequence_number) > since)
                .map(|it| it.days()),
        );
        let mut days = BTreeMap::<_, Vec<_>>::new();
        // Oldest first, so that rows stay roughly in the order of their offsets.
        for manifest in manifests.into_iter().rev() {
            let range = manifest.days();
            if since.is_some()
                && !changed.iter().any(|it| it.start() <= range.end() && range.start() <= it.end())
            {
                continue;
            }
            for entry in self.entries(manifest).await? {
                let size = Size { count: entry.file.rows, bytes: entry.file.bytes };
                // Another engine's files may be sorted on purpose, or lack field ids.
                if size.is_small(FILE_TARGET)
                    && self.state.owns(&entry.file.path)
                    && !deletes.iter().any(|delete| delete.may_apply(&entry, manifest.spec_id))
                {
                    days.entry(entry.file.day).or_default().push((entry.file.path, size));
                }
            }
        }
        let mut groups = Vec::new();
        for (day, files) in days {
            let sizes = Vec::from_iter(files.iter().map(|(_, size)| *size));
            let mut chosen = size_classes::groups(&sizes, FILE_TARGET);
            if chosen.is_empty() && day.is_some() && day.map(i64::from) < today {
                chosen.extend(size_classes::leftovers(&sizes, FILE_TARGET));
            }
            for indexes in chosen {
                groups.push(Group {
                    day,
                    files: indexes.into_iter().map(|index| files[index].clone()).collect(),
                });
            }
        }
        Ok(groups)
    }

    /// False if the store is unavailable.
    async fn has_missing_file(&self, group: &Group) -> bool {
        for (path, _) in &group.files {
            match self.store.read(path, Some(0..1)).await {
                Ok(Some(_)) => {}
                result => return result.is_ok(),
            }
        }
        false
    }

    async fn merge_files(&self, group: &Group) -> Result<StagedFile, TableError> {
        let merge = async {
            let mut merger = Merger::new(self.state.columns.schema(), group.day)?;
            for (path, _) in &group.files {
                merger = self.merge_file(merger, path, Vec::new()).await?;
            }
            self.write_merged(merger, group.files.iter().map(|(_, size)| size.count).sum(), &group.files[0].0)
                .await
        };
        self.warehouse.merge(merge).await
    }

    /// `rows` is what the manifests say that the inputs have.
    pub(super) async fn write_merged(
        &self,
        merger: Merger,
        rows: u64,
        first_input: &str,
    ) -> Result<StagedFile, TableError> {
        let merged = self.finish_merge(merger).await?;
        if merged.rows.unsigned_abs() != rows {
            let problem = format!(
                "{first_input} and the files to merge with it have {} rows instead of {rows}",
                merged.rows
            );
            return Err(TableError::paused(problem, "find the affected records with `ottla table verify`"));
        }
        self.write(&merged).await
    }

    /// Writes the manifests on top of the current state. Returns `None` if nothing would change, or if an input
    /// has been removed or has had rows deleted since it was read.
    async fn prepare(&self, replacement: &Replacement) -> Result<Option<Update>, TableError> {
        let Replacement { inputs, outputs } = replacement;
        let is_too_old = outputs.iter().any(|file| file.is_too_old(self.now_ms()));
        let Some(position) = self.state.position.as_ref().filter(|_| !is_too_old) else { return Ok(None) };
        let mut draft = Draft::new(self, None).await?;
        let parents = draft.manifests.clone();
        let deletes = self.delete_files(&parents).await?;

        // The manifests to merge, and each other one that may list an input.
        let mut groups = self.manifest_groups(&parents);
        let grouped = BTreeSet::from_iter(groups.iter().flatten().map(|manifest| manifest.path.clone()));
        for manifest in parents.iter().filter(|it| self.can_rewrite(it) && !grouped.contains(&it.path)) {
            let days = manifest.days();
            if outputs.iter().any(|output| days.contains(&output.file.day.map(i64::from))) {
                groups.push(vec![manifest]);
            }
        }
        let mut removed = Vec::new();
        for group in &groups {
            let (mut remaining, removed_before) = (Vec::new(), removed.len());
            for manifest in group {
                for mut entry in self.entries(manifest).await? {
                    if inputs.contains(&entry.file.path) {
                        (entry.status, entry.snapshot_id) = (Status::Deleted, draft.context.snapshot_id);
                        removed.push(entry);
                    } else {
                        entry.status = Status::Existing;
                        remaining.push(entry);
                    }
                }
            }
            if group.len() > 1 || removed.len() > removed_before {
                draft
                    .manifests
                    .retain(|manifest| group.iter().all(|replaced| replaced.path != manifest.path));
                draft.write_manifests(remaining).await?;
            }
        }
        let has_deleted_rows =
            removed.iter().any(|entry| deletes.iter().any(|it| it.may_apply(entry, self.state.spec_id)));
        // A merge drops the former columns of the files that a rollback has restored.
        let has_former = removed.iter().any(|it| it.sequence_number < self.state.columns.rewritten_at());
        if groups.is_empty()
            || has_former
            || removed.len() != inputs.len() && !Bug::RemovedFilesMerged.is_planted()
            || has_deleted_rows && !Bug::DeletedRowsMerged.is_planted()
        {
            return Ok(None);
        }
        // Other engines detect conflicts with their own deletions and compactions by these entries.
        draft.write_manifests(removed).await?;
        draft.add(outputs).await?;
        draft.finish("replace", position).await.map(Some)
    }

    fn manifest_groups<'a>(&self, manifests: &'a [Manifest]) -> Vec<Vec<&'a Manifest>> {
        let manifests = Vec::from_iter(manifests.iter().rev().filter(|manifest| self.can_rewrite(manifest)));
        let sizes = Vec::from_iter(manifests.iter().map(|it| Size { count: it.live_files, bytes: it.bytes }));
        let groups = size_classes::groups(&sizes, MANIFEST_TARGET).into_iter();
        groups.map(|indexes| indexes.into_iter().map(|index| manifests[index]).collect()).collect()
    }

    fn can_rewrite(&self, manifest: &Manifest) -> bool {
        !manifest.has_deletes && manifest.spec_id == self.state.spec_id
    }
}
