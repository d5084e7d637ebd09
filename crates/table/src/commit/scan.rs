//! Lists the data files of a snapshot, and the row deletions that apply to them.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

use super::format::read_columns;
use super::{State, Table};
use crate::catalog::TableError;
use crate::data::{Row, Verifier};
use crate::iceberg::manifest::{self, Content, Entry};
use crate::iceberg::manifest_list::{self, Manifest};

#[derive(Clone)]
pub struct LiveFile {
    pub path: String,
    pub bytes: u64,
    /// The bounds of `kafka_partition`, if the file's writer has recorded them.
    pub partitions: Option<RangeInclusive<i64>>,
    /// The bounds of `kafka_offset`.
    pub offsets: Option<RangeInclusive<i64>>,
    /// Including deleted rows.
    pub rows: u64,
    pub spec_id: i64,
    /// The sequence number of the snapshot that has added it, if its writer has recorded that.
    pub added_at: Option<i64>,
    pub(super) day: Option<i32>,
    pub(super) deletes: Vec<Arc<DeleteFile>>,
}

pub struct DeleteFile {
    pub entry: Entry,
    spec_id: i64,
    paths: Option<(Vec<u8>, Vec<u8>)>,
}

impl DeleteFile {
    /// Whether it may delete rows of a data file that has the partition spec `spec_id`.
    pub fn may_apply(&self, data: &Entry, spec_id: i64) -> bool {
        if self.spec_id == spec_id && self.entry.file.day != data.file.day {
            return false;
        }
        if self.entry.file.content == Content::EqualityDeletes {
            return data.sequence_number < self.entry.sequence_number;
        }
        let path = data.file.path.as_bytes();
        data.sequence_number <= self.entry.sequence_number
            && self
                .paths
                .as_ref()
                .is_none_or(|(lower, upper)| lower.as_slice() <= path && path <= upper.as_slice())
    }
}

impl Table {
    /// The data files of the state's snapshot.
    pub async fn scan(&self) -> Result<Vec<LiveFile>, TableError> {
        self.live_files(&self.state).await
    }

    pub async fn read(&self, file: &LiveFile) -> Result<Bytes, TableError> {
        self.store.require(&file.path, None).await
    }

    /// The file's contents, of which only these columns can be read.
    pub async fn read_columns(&self, file: &LiveFile, ids: &[i32]) -> Result<Bytes, TableError> {
        read_columns(&*self.store, file, ids).await
    }

    /// The same for a file that need not have been committed.
    pub(crate) async fn read_columns_at(
        &self,
        path: &str,
        bytes: u64,
        ids: &[i32],
    ) -> Result<Bytes, TableError> {
        let (path, deletes) = (path.to_owned(), Vec::new());
        self.read_columns(
            &LiveFile {
                path,
                bytes,
                partitions: None,
                offsets: None,
                rows: 0,
                spec_id: 0,
                day: None,
                added_at: Default::default(),
                deletes,
            },
            ids,
        )
        .await
    }

    /// Calls `each` with the digest of every row of a file that has not been deleted.
    pub async fn read_rows(
        &self,
        file: &LiveFile,
        verifier: &Verifier,
        each: &mut (dyn FnMut(Row) + Send),
    ) -> Result<(), TableError> {
        let (deleted, bytes) = (self.deleted_rows(file).await?, self.read(file).await?);
        let read = verifier.read(bytes, &mut |number, row| {
            if deleted.binary_search(&number.unsigned_abs()).is_err() {
                each(row);
            }
        });
        read.map_err(|error| TableError::Retry(format!("cannot read {}: {error}", file.path)))
    }

    /// Fails if a manifest of the state's snapshot is missing, because no engine can then read the table.
    pub async fn check_manifests(&self) -> Result<(), TableError> {
        for manifest in self.manifests(&self.state).await? {
            self.store.require(&manifest.path, Some(0..1)).await?;
        }
        Ok(())
    }

    /// Checks that a file exists, and counts its rows without downloading it.
    pub async fn count_rows(&self, file: &LiveFile) -> Result<u64, TableError> {
        self.store.require(&file.path, Some(0..1)).await?;
        Ok(file.rows.saturating_sub(self.deleted_rows(file).await?.len() as u64))
    }

    pub(super) async fn live_files(&self, state: &State) -> Result<Vec<LiveFile>, TableError> {
        let mut manifests = self.manifests(state).await?;
        let deletes = self.delete_files(&manifests).await?;
        self.delete_cache.retain(deletes.iter().map(|delete| delete.entry.file.path.as_str()));
        manifests.retain(|manifest| !manifest.has_deletes);
        let mut files = Vec::new();
        for manifest in &manifests {
            for entry in self.entries(manifest).await? {
                files.push(LiveFile {
                    deletes: deletes
                        .iter()
                        .filter(|it| it.may_apply(&entry, manifest.spec_id))
                        .cloned()
                        .collect(),
                    partitions: entry.file.integer_bounds(state.columns.partition_id()),
                    offsets: entry.file.integer_bounds(state.columns.offset_id()),
                    bytes: entry.file.bytes,
                    rows: entry.file.rows,
                    spec_id: manifest.spec_id,
                    day: entry.file.day,
                    added_at: entry.file_sequence_number,
                    path: entry.file.path,
                });
            }
        }
        Ok(files)
    }

    pub(crate) async fn delete_files(
        &self,
        manifests: &[Manifest],
    ) -> Result<Vec<Arc<DeleteFile>>, TableError> {
        let mut deletes = Vec::new();
        for manifest in manifests {
            if manifest.has_deletes {
                for entry in self.entries(manifest).await? {
                    let paths =
                        entry.file.deleted_paths().map(|(lower, upper)| (lower.to_vec(), upper.to_vec()));
                    deletes.push(Arc::new(DeleteFile { entry, spec_id: manifest.spec_id, paths }));
                }
            }
        }
        Ok(deletes)
    }

    /// The manifests of the state's snapshot that have live files.
    pub(crate) async fn manifests(&self, state: &State) -> Result<Vec<Manifest>, TableError> {
        let Some(snapshot) = &state.current else { return Ok(Vec::new()) };
        let mut manifests = self.manifest_list(&snapshot.manifest_list, snapshot.has_data_files()).await?;
        manifests.retain(|manifest| manifest.live_files > 0);
        Ok(manifests)
    }

    /// A list that is cut off after its header looks empty. A commit or a deletion of orphans that relied on
    /// it would lose all rows.
    pub(crate) async fn manifest_list(
        &self,
        path: &str,
        has_data_files: bool,
    ) -> Result<Vec<Manifest>, TableError> {
        let manifests = manifest_list::read(&self.store.require(path, None).await?)
            .map_err(|why| TableError::unreadable(path, why))?;
        if manifests.is_empty() && has_data_files {
            return Err(TableError::unreadable(path, "it is truncated"));
        }
        Ok(manifests)
    }

    pub(crate) async fn entries(&self, manifest: &Manifest) -> Result<Vec<Entry>, TableError> {
        let contents = self.store.require(&manifest.path, None).await?;
        manifest::read(&contents, manifest).map_err(|why| TableError::unreadable(&manifest.path, why))
    }
}
