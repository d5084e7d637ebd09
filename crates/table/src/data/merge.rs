//! Merges data files of one partition, which may have been written with older schemas.

use std::sync::Arc;

use bytes::Bytes;

use super::batch::Batch;
use super::decode::Decoder;
use super::encode::OpenFile;
use super::layout::Layout;
use super::{DataError, DataFile};
use crate::columns::Schema;

/// The size of the uncompressed buffers at which a row group ends.
pub(super) const ROW_GROUP_BYTES: usize = 16 << 20;

/// Holds the compressed output and one uncompressed row group. After an error, it must be dropped.
pub struct Merger {
    output: OpenFile,
    day: Option<i32>,
}

impl Merger {
    /// `schema` must be the table's current one, because columns that it lacks are left out.
    pub fn new(schema: &Schema, day: Option<i32>) -> Result<Merger, DataError> {
        Ok(Merger { output: OpenFile::new(Arc::new(Layout::new(&schema.fields)?)), day })
    }

    pub fn add(&mut self, file: Bytes) -> Result<(), DataError> {
        let layout = self.output.layout.clone();
        let mut decoder = Decoder::new(file, &layout)?;
        while decoder.append_to(&mut self.output.batch)? {
            if self.output.batch.memory >= ROW_GROUP_BYTES {
                self.output.end_row_group()?;
            }
        }
        Ok(())
    }

    /// Leaves out the rows at the sorted positions in `deleted`.
    pub fn add_except(&mut self, file: Bytes, deleted: &[u64]) -> Result<(), DataError> {
        if deleted.is_empty() {
            return self.add(file);
        }
        let layout = self.output.layout.clone();
        let (mut decoder, mut batch) = (Decoder::new(file, &layout)?, Batch::new(&layout));
        let (mut deleted, mut positions) = (deleted.iter().copied().peekable(), 0..);
        while decoder.append_to(&mut batch)? {
            let keep = positions.by_ref().take(batch.rows).map(|row| deleted.next_if_eq(&row).is_none());
            self.output.batch.append_selected(&layout, &batch, &Vec::from_iter(keep));
            batch.clear();
            if self.output.batch.memory >= ROW_GROUP_BYTES {
                self.output.end_row_group()?;
            }
        }
        Ok(())
    }

    pub fn finish(self) -> Result<DataFile, DataError> {
        self.output.finish(self.day)
    }
}
