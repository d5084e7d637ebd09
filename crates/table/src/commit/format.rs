//! What commits and maintenance need from the contents of data files. The simulation has a cheaper format.

use std::collections::BTreeMap;
use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use parquet::file::metadata::ParquetMetaDataReader;
use tokio::task::spawn_blocking;

use super::LiveFile;
use crate::catalog::{Store, TableError};
use crate::columns::Columns;
use crate::data::{DataError, DataFile, Merger, read_offsets};

/// Maximum size of a data file whose offsets are read.
const FILE_BYTES_MAX: u64 = 2 << 30;

#[async_trait]
pub(crate) trait Format: Send + Sync {
    async fn merge(
        &self,
        store: &dyn Store,
        paths: &[&str],
        day: Option<i32>,
        columns: &Columns,
    ) -> Result<DataFile, TableError>;

    /// The highest offset of each partition in a file.
    async fn last_rows(
        &self,
        store: &dyn Store,
        file: &LiveFile,
        columns: &Columns,
    ) -> Result<BTreeMap<i32, i64>, TableError>;
}

pub(crate) struct Parquet;

#[async_trait]
impl Format for Parquet {
    async fn merge(
        &self,
        store: &dyn Store,
        paths: &[&str],
        day: Option<i32>,
        columns: &Columns,
    ) -> Result<DataFile, TableError> {
        let mut merger = Merger::new(columns.schema(), day)?;
        for path in paths {
            let contents = store.require(path, None).await?;
            let added = spawn_blocking(move || merger.add(contents).map(|()| merger)).await;
            merger = match added.map_err(|error| TableError::unreadable(path, error))? {
                Err(DataError::Parquet(why)) => return Err(TableError::unreadable(path, why)),
                added => added?,
            };
        }
        spawn_blocking(move || merger.finish()).await.map_err(TableError::retry)?.map_err(TableError::from)
    }

    async fn last_rows(
        &self,
        store: &dyn Store,
        file: &LiveFile,
        columns: &Columns,
    ) -> Result<BTreeMap<i32, i64>, TableError> {
        let contents = read_columns(store, file, &[columns.partition_id(), columns.offset_id()]).await?;
        let columns = columns.clone();
        let read = spawn_blocking(move || {
            let mut last_rows = BTreeMap::new();
            let read = read_offsets(contents, &columns, &mut |partition, offset| {
                let last_row = last_rows.entry(partition).or_insert(offset);
                *last_row = offset.max(*last_row);
            });
            read.map(|()| last_rows)
        });
        read.await.map_err(TableError::retry)?.map_err(|error| TableError::unreadable(&file.path, error))
    }
}

/// Downloads only the footer and two columns of a file. The rest of the buffer is never touched, so it takes no
/// physical memory, even for the large files of another engine's compaction.
pub(super) async fn read_columns(
    store: &dyn Store,
    file: &LiveFile,
    ids: &[i32],
) -> Result<Bytes, TableError> {
    let invalid = || TableError::unreadable(&file.path, "it is not a Parquet file of at most 2 GiB");
    let footer_end =
        file.bytes.checked_sub(8).filter(|_| file.bytes <= FILE_BYTES_MAX).ok_or_else(invalid)?;
    let mut contents = vec![0; file.bytes as usize];
    let tail = fill(store, file, &mut contents, footer_end..file.bytes).await?;
    let footer_bytes =
        tail.strip_suffix(b"PAR1").and_then(|size| size.try_into().ok()).map(u32::from_le_bytes);
    let footer_start =
        footer_bytes.and_then(|size| footer_end.checked_sub(size.into())).ok_or_else(invalid)?;
    let footer = fill(store, file, &mut contents, footer_start..footer_end).await?;
    let metadata = ParquetMetaDataReader::decode_metadata(&footer).map_err(|_| invalid())?;
    for group in metadata.row_groups() {
        for chunk in group.columns() {
            let field = chunk.column_descr().self_type().get_basic_info();
            if field.has_id() && ids.contains(&field.id()) {
                let start = chunk.dictionary_page_offset().unwrap_or(chunk.data_page_offset()) as u64;
                fill(store, file, &mut contents, start..start.saturating_add(chunk.compressed_size() as u64))
                    .await?;
            }
        }
    }
    Ok(contents.into())
}

async fn fill(
    store: &dyn Store,
    file: &LiveFile,
    contents: &mut [u8],
    range: Range<u64>,
) -> Result<Bytes, TableError> {
    let part = store.require(&file.path, Some(range.clone())).await?;
    let target = contents
        .get_mut(range.start as usize..range.end as usize)
        .filter(|target| target.len() == part.len());
    target.ok_or_else(|| TableError::unreadable(&file.path, "it is truncated"))?.copy_from_slice(&part);
    Ok(part)
}
