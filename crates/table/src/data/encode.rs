//! Compresses batches into the row groups of a Parquet file in memory.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, ZstdLevel};
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{ByteArray, DataType};
use parquet::errors::ParquetError;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::SchemaDescriptor;

use super::batch::{Batch, Column};
use super::bounds::{Bounds, PREFIX_BYTES};
use super::layout::{Layout, Leaf};
use super::{DataError, DataFile};
use crate::columns::Primitive;

/// Only the oldest columns have metrics in manifests. The number is Iceberg's default.
const METRICS_COLUMNS_MAX: usize = 100;
/// A column with more distinct data than this is written without a dictionary, which saves hashing it.
const DICTIONARY_BYTES_MAX: usize = 32 << 10;
/// The number of values that are converted to the Parquet library's types at a time.
const SPAN_LEVELS: usize = 1024;
/// An estimate of what the Parquet library keeps about each column of each row group.
const CHUNK_METADATA_BYTES: usize = 1024;

pub(super) struct OpenFile {
    pub layout: Arc<Layout>,
    /// The rows of the next row group.
    pub batch: Batch,
    /// Created with the first row group, because thousands of files with a few rows may be open.
    output: Option<Box<Output>>,
}

struct Output {
    writer: SerializedFileWriter<Vec<u8>>,
    /// The leaves that have metrics, by index.
    bounds: Vec<(usize, Bounds)>,
}

impl OpenFile {
    pub fn new(layout: Arc<Layout>) -> OpenFile {
        OpenFile { batch: Batch::new(&layout), layout, output: None }
    }

    pub fn memory(&self) -> usize {
        let compressed = self.output.as_ref().map_or(0, |output| {
            let chunks = (output.writer.flushed_row_groups().len() + 1) * self.layout.leaves.len();
            // Spare capacity is untouched. Counting it would end files so early that they need merging.
            output.writer.bytes_written() + chunks * CHUNK_METADATA_BYTES
        });
        self.batch.memory + compressed
    }

    pub fn end_row_group(&mut self) -> Result<(), DataError> {
        self.output = Some(self.compress()?);
        Ok(())
    }

    pub fn finish(mut self, day: Option<i32>) -> Result<DataFile, DataError> {
        let Output { writer, bounds } = *self.compress()?;
        let groups = writer.flushed_row_groups();
        let size = |leaf: usize| groups.iter().map(|group| group.column(leaf).compressed_size()).sum();
        let columns = bounds
            .iter()
            .map(|(leaf, bounds)| bounds.metrics(&self.layout.leaves[*leaf], size(*leaf)))
            .collect();
        let rows = groups.iter().map(|group| group.num_rows()).sum();
        let split_offsets = groups.iter().filter_map(|group| group.file_offset()).collect();
        Ok(DataFile {
            bytes: writer.into_inner()?.into_boxed_slice().into(),
            day,
            rows,
            columns,
            split_offsets,
        })
    }

    fn compress(&mut self) -> Result<Box<Output>, ParquetError> {
        let mut output = match self.output.take() {
            Some(output) => output,
            None => Box::new(Output::new(&self.layout)?),
        };
        let batch = mem::replace(&mut self.batch, Batch::new(&self.layout));
        if batch.rows == 0 {
            return Ok(output);
        }
        for (leaf, bounds) in &mut output.bounds {
            bounds.add(self.layout.leaves[*leaf].kind, &batch.columns[*leaf]);
        }
        let mut group = output.writer.next_row_group()?;
        for (leaf, mut column) in self.layout.leaves.iter().zip(batch.columns) {
            let mut writer = group.next_column()?.expect("the file has a column for each leaf");
            write_column(writer.untyped(), leaf, &mut column)?;
            writer.close()?;
        }
        let written = group.close()?;
        for (leaf, bounds) in &mut output.bounds {
            bounds.add_statistics(written.column(*leaf).statistics());
        }
        Ok(output)
    }
}

impl Output {
    fn new(layout: &Layout) -> Result<Output, ParquetError> {
        let mut properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_dictionary_page_size_limit(DICTIONARY_BYTES_MAX)
            .set_statistics_enabled(EnabledStatistics::Chunk)
            .set_statistics_truncate_length(Some(PREFIX_BYTES))
            .set_offset_index_disabled(true);
        // Parquet's statistics leave out NaN, so some readers would skip row groups that match a filter.
        for (leaf, column) in
            layout.leaves.iter().zip(SchemaDescriptor::new(layout.parquet.clone()).columns())
        {
            if leaf.kind.widest() == Primitive::Double {
                properties =
                    properties.set_column_statistics_enabled(column.path().clone(), EnabledStatistics::None);
            }
        }
        // Iceberg does not filter by the elements of lists and maps.
        let mut leaves: Vec<_> =
            (0..layout.leaves.len()).filter(|leaf| layout.leaves[*leaf].levels.repetition == 0).collect();
        leaves.sort_unstable_by_key(|leaf| layout.leaves[*leaf].id);
        Ok(Output {
            writer: SerializedFileWriter::new(
                Vec::new(),
                layout.parquet.clone(),
                Arc::new(properties.build()),
            )?,
            bounds: leaves
                .into_iter()
                .take(METRICS_COLUMNS_MAX)
                .map(|leaf| (leaf, Bounds::default()))
                .collect(),
        })
    }
}

fn write_column(writer: &mut ColumnWriter<'_>, leaf: &Leaf, column: &mut Column) -> Result<(), ParquetError> {
    let integer = |index| column.integer(leaf.kind, index);
    match writer {
        ColumnWriter::BoolColumnWriter(writer) => write(writer, leaf, column, |index| integer(index) != 0),
        ColumnWriter::Int32ColumnWriter(writer) => write(writer, leaf, column, |index| integer(index) as i32),
        ColumnWriter::Int64ColumnWriter(writer) => write(writer, leaf, column, |index| integer(index) as i64),
        ColumnWriter::FloatColumnWriter(writer) => {
            write(writer, leaf, column, |index| column.double(index) as f32)
        }
        ColumnWriter::DoubleColumnWriter(writer) => write(writer, leaf, column, |index| column.double(index)),
        ColumnWriter::ByteArrayColumnWriter(writer) => {
            let bytes = Bytes::from(mem::take(&mut column.bytes));
            write(writer, leaf, column, |index| bytes.slice(column.byte_range(index)).into())
        }
        ColumnWriter::FixedLenByteArrayColumnWriter(writer) => {
            let bytes = Bytes::from(mem::take(&mut column.bytes));
            let length = writer.get_descriptor().type_length() as usize;
            write(writer, leaf, column, |index| {
                // A decimal loses its leading sign bytes.
                let end = column.byte_range(index).end;
                ByteArray::from(bytes.slice(end - length..end)).into()
            })
        }
        ColumnWriter::Int96ColumnWriter(_) => unreachable!("no Iceberg type is stored as INT96"),
    }
}

fn write<T: DataType>(
    writer: &mut ColumnWriterImpl<'_, T>,
    leaf: &Leaf,
    column: &Column,
    value: impl Fn(usize) -> T::T,
) -> Result<(), ParquetError> {
    let mut values = Vec::new();
    for span in column.spans(leaf, SPAN_LEVELS) {
        values.clear();
        values.extend(span.values.map(&value));
        let definitions = (leaf.levels.definition > 0).then(|| &column.definitions[span.levels.clone()]);
        writer.write_batch(&values, definitions, column.repetitions.get(span.levels))?;
    }
    Ok(())
}
