//! Rewrites all data files of a table after a column has been replaced, and commits them with the new schema.
//!
//! The snapshot has the same rows and position as its parent, and no deletes. Its sequence number is stored with
//! the columns: a live data file with a lower one shows that a rollback has undone the rewrite.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::catalog::TableError;
use crate::columns::Columns;
use crate::commit::planted::Bug;
use crate::commit::{ATTEMPTS_MAX, Draft, LiveFile, StagedFile, State, Table};
use crate::data::Conversion;
use crate::iceberg::manifest::Status;
use crate::source::checksum;

/// A larger table is rewritten only on request, because it gets no new rows meanwhile.
const AUTOMATIC_BYTES_MAX: u64 = 256 << 20;

/// A rewrite in progress. It is kept after an error, so that a lasting failure does not fill the store.
pub(crate) struct Retyping {
    base: Arc<State>,
    pub columns: Columns,
    /// By the path of the input.
    outputs: BTreeMap<String, Output>,
}

struct Output {
    deleted: Vec<u64>,
    /// `None` if all rows are deleted.
    file: Option<StagedFile>,
}

impl Retyping {
    /// `columns` are derived from those of `base`.
    pub fn new(base: Arc<State>, columns: Columns) -> Retyping {
        Retyping { base, columns, outputs: BTreeMap::new() }
    }

    /// Why the files have to be rewritten.
    pub fn reason(&self) -> String {
        let changes = self.columns.replacements().into_iter().map(|(name, old, new)| {
            format!("the values of column {name} ({}) need the type {}", old.summary(), new.summary())
        });
        changes.reduce(|all, next| format!("{all}, and {next}")).unwrap_or_else(|| ROLLED_BACK.to_owned())
    }
}

pub(crate) const ROLLED_BACK: &str = "a rollback has restored files from before a column's type was changed";

impl State {
    /// The value of `--accept` that merges the columns of split fields.
    pub(crate) fn merge_id(&self) -> String {
        self.rewrite_id("merge")
    }

    /// Each rewrite changes the id, so that it works only once.
    fn rewrite_id(&self, purpose: &str) -> String {
        let text = format!("{purpose} {} {}", self.uuid, self.columns.rewritten_at());
        format!("{:08x}", checksum(text.as_bytes()))
    }
}

impl Table {
    /// Whether some data files lack the columns that have replaced others.
    pub(crate) async fn has_former_files(&self) -> Result<bool, TableError> {
        let rewritten_at = self.state.columns.rewritten_at();
        if rewritten_at == 0 || self.state.descends_from(rewritten_at) || Bug::IgnoredRollback.is_planted() {
            return Ok(false);
        }
        let manifests = self.manifests(&self.state).await?;
        Ok(manifests.iter().any(|it| !it.has_deletes && it.min_sequence_number < rewritten_at))
    }

    /// Fails if the table is large, and the user has not asked for the rewrite.
    pub(crate) async fn check_size(
        &self,
        retyping: &Retyping,
        accepted: &[String],
    ) -> Result<(), TableError> {
        let bytes = match self.state.bytes {
            Some(bytes) => bytes,
            None => self.scan().await?.iter().map(|file| file.bytes).sum(),
        };
        let id = self.state.rewrite_id("rewrite");
        if bytes <= AUTOMATIC_BYTES_MAX || accepted.contains(&id) {
            return Ok(());
        }
        Err(TableError::paused(
            format!(
                "{}, so all files of the table ({} MiB) must be rewritten",
                retyping.reason(),
                bytes >> 20
            ),
            &format!("to start the rewrite, run `ottla table sync` with --accept {id}"),
        ))
    }

    /// Returns false if the table's columns have changed meanwhile, possibly by an earlier call whose outcome
    /// was unknown. After a conflict, only the files that have changed are converted again.
    pub(crate) async fn retype(&mut self, retyping: &mut Retyping) -> Result<bool, TableError> {
        // The outputs of an earlier call are gone if a user has restored the table from a backup.
        let staged = retyping.outputs.values().find_map(|output| output.file.as_ref());
        if let Some(staged) = staged
            && self.store.read(&staged.file.path, Some(0..1)).await?.is_none()
        {
            retyping.outputs.clear();
        }
        for _ in 0..ATTEMPTS_MAX {
            self.refresh().await?;
            if !self.state.has_columns_of(&retyping.base) {
                return Ok(false);
            }
            let files = self.scan().await?;
            self.check_convertible(&files, retyping).await?;
            while !self.convert_all(&files, retyping).await? {}
            if self.commit_converted(&files, retyping).await? {
                return Ok(true);
            }
        }
        Err(TableError::contended())
    }

    async fn check_convertible(&self, files: &[LiveFile], retyping: &Retyping) -> Result<(), TableError> {
        if self.manifests(&self.state).await?.iter().any(|manifest| manifest.spec_id != self.state.spec_id) {
            return Err(TableError::paused(
                format!("{}, but some files have another partitioning than the table", retyping.reason()),
                "compact the table, for example with Spark's rewrite_data_files and rewrite-all",
            ));
        }
        let rewritten_at = Some(self.state.columns.rewritten_at());
        if let Some(file) = files.iter().find(|it| it.added_at > rewritten_at && !self.state.owns(&it.path))
            && self.has_former_files().await?
        {
            return Err(TableError::paused(
                format!(
                    "another engine has written {} after a rollback, and has lost the values of a column whose type \
                     was changed",
                    file.path
                ),
                "roll the table back to a snapshot from before that file, or start a new table with --table NAME",
            ));
        }
        Ok(())
    }

    /// Returns false if a value has needed another type, for which all files must be converted again.
    async fn convert_all(&self, files: &[LiveFile], retyping: &mut Retyping) -> Result<bool, TableError> {
        for file in files {
            let deleted = self.deleted_rows(file).await?;
            if retyping.outputs.get(&file.path).is_some_and(|output| {
                (output.deleted == deleted || Bug::DeletedRowsRetyped.is_planted())
                    && output.file.iter().all(|staged| !staged.is_too_old(self.now_ms()))
            }) {
                continue;
            }
            let _permit = self.warehouse.conversions.acquire().await;
            let rows = file.rows - deleted.partition_point(|position| *position < file.rows) as u64;
            let converted = match self.convert_file(file, &retyping.columns, deleted.clone()).await? {
                Conversion::Done(converted) => converted,
                Conversion::Outgrown(id, kind) => {
                    retyping.columns.outgrow(id, kind);
                    retyping.outputs.clear();
                    return Ok(false);
                }
            };
            if converted.rows.unsigned_abs() != rows {
                return Err(TableError::unreadable(&file.path, "it has other rows than its manifest says"));
            }
            let staged = if rows > 0 { Some(self.write(&converted).await?) } else { None };
            retyping.outputs.insert(file.path.clone(), Output { deleted, file: staged });
        }
        Ok(true)
    }

    /// Returns false after a conflict.
    async fn commit_converted(
        &mut self,
        files: &[LiveFile],
        retyping: &Retyping,
    ) -> Result<bool, TableError> {
        let mut turn = self.turn.clone().lock_owned().await;
        let added = Vec::from_iter(files.iter().filter_map(|it| retyping.outputs[&it.path].file.clone()));
        if added.iter().any(|file| file.is_too_old(self.now_ms())) {
            return Ok(false);
        }
        let mut columns = retyping.columns.clone();
        columns.set_rewritten_at(self.state.last_sequence_number + 1);
        let change = columns.change_with(Vec::new());
        let mut draft = Draft::new(self, change.as_ref()).await?;
        for manifest in std::mem::take(&mut draft.manifests) {
            let mut entries = self.entries(&manifest).await?;
            for entry in &mut entries {
                (entry.status, entry.snapshot_id) = (Status::Deleted, draft.context.snapshot_id);
            }
            draft.write_manifests(entries).await?;
        }
        draft.add(&added).await?;
        let position =
            self.state.position.as_ref().expect("a table whose columns have values has a position");
        let update = draft.finish("replace", position).await?;
        let is_committed = self.send(&update).await?;
        *turn = self.state.last_sequence_number;
        Ok(is_committed)
    }
}
