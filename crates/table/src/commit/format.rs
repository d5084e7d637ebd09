//! What commits and maintenance need from the contents of data files.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use parquet::file::metadata::ParquetMetaDataReader;
use tokio::sync::oneshot;

use super::{LiveFile, Table};
use crate::catalog::{Store, TableError};
use crate::columns::Columns;
use crate::data::{Conversion, DataError, DataFile, Merger, convert, read_offsets};

/// Maximum size of a data file whose offsets are read.
const FILE_BYTES_MAX: u64 = 2 << 30;

impl Table {
    /// Adds the rows of a file, except those at the sorted positions in `deleted`.
    pub(crate) async fn merge_file(
        &self,
        mut merger: Merger,
        path: &str,
        deleted: Vec<u64>,
    ) -> Result<Merger, TableError> {
        self.process(path, move |contents| merger.add_except(contents, &deleted).map(|()| merger)).await
    }

    /// Gives a file these columns, and leaves out the rows at the sorted positions in `deleted`.
    pub(crate) async fn convert_file(
        &self,
        file: &LiveFile,
        columns: &Columns,
        deleted: Vec<u64>,
    ) -> Result<Conversion, TableError> {
        let (columns, day) = (columns.clone(), file.day);
        self.process(&file.path, move |contents| convert(contents, &columns, day, &deleted)).await
    }

    async fn process<T: Send + 'static>(
        &self,
        path: &str,
        work: impl FnOnce(Bytes) -> Result<T, DataError> + Send + 'static,
    ) -> Result<T, TableError> {
        let contents = self.store.require(path, None).await?;
        match self.compute(move || work(contents)).await.map_err(|why| TableError::unreadable(path, why))? {
            Err(DataError::Parquet(why)) => Err(TableError::unreadable(path, why)),
            result => Ok(result?),
        }
    }

    pub(crate) async fn finish_merge(&self, merger: Merger) -> Result<DataFile, TableError> {
        Ok(self.compute(move || merger.finish()).await.map_err(TableError::retry)??)
    }

    /// The highest offset of each partition in a file.
    pub(crate) async fn last_rows_of(
        &self,
        file: &LiveFile,
        columns: &Columns,
    ) -> Result<BTreeMap<i32, i64>, TableError> {
        let contents = self.read_columns(file, &[columns.partition_id(), columns.offset_id()]).await?;
        let columns = columns.clone();
        let read = self.compute(move || {
            let mut last_rows = BTreeMap::new();
            let read = read_offsets(contents, &columns, &mut |partition, offset| {
                let last_row = last_rows.entry(partition).or_insert(offset);
                *last_row = offset.max(*last_row);
            });
            read.map(|()| last_rows)
        });
        read.await.map_err(TableError::retry)?.map_err(|error| TableError::unreadable(&file.path, error))
    }

    /// Runs `work` on a thread that may block. Fails if it panics.
    async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, &'static str> {
        let (sender, receiver) = oneshot::channel();
        // Sending fails if the caller has been cancelled.
        self.warehouse.host.spawn_blocking(Box::new(move || drop(sender.send(work()))));
        receiver.await.map_err(|_| "an internal error occurred; see the panic message in the log")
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
