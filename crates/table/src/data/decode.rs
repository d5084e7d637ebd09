//! Reads any engine's Parquet file into batches of the current schema. Columns are matched by field id.

use bytes::Bytes;
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl};
use parquet::data_type::DataType;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::schema::types::{ColumnDescriptor, Type as ParquetType};

use super::DataError;
use super::batch::{Batch, Column};
use super::layout::{Layout, Leaf, Levels, required_error};
use crate::columns::{Columns, Field, Primitive, Type};

/// The approximate size of the rows that are read at a time.
const BATCH_BYTES: i64 = 12 << 20;
/// The number of rows that are converted from the Parquet library's types at a time.
const SPAN_ROWS: usize = 1024;

/// Calls `each` with the partition and offset of every row, in the order of the file. A row that another
/// engine has inserted without them has -1.
pub fn read_offsets(file: Bytes, columns: &Columns, each: &mut dyn FnMut(i32, i64)) -> Result<(), DataError> {
    let layout = Layout::new(&[
        Field::optional(columns.partition_id(), "kafka_partition", Type::Primitive(Primitive::Long)),
        Field::optional(columns.offset_id(), "kafka_offset", Type::Primitive(Primitive::Long)),
    ])?;
    Decoder::new(file, &layout)?.for_each(&mut |batch| {
        let (partitions, offsets) = (&batch.columns[0], &batch.columns[1]);
        for (partition, offset) in
            partitions.spans(&layout.leaves[0], 1).zip(offsets.spans(&layout.leaves[1], 1))
        {
            each(partitions.number(partition).unwrap_or(-1) as i32, offsets.number(offset).unwrap_or(-1));
        }
    })
}

pub(super) struct Decoder<'a> {
    layout: &'a Layout,
    file: SerializedFileReader<Bytes>,
    /// One for each leaf of the layout.
    sources: Vec<Source>,
    next_group: usize,
    /// The unread rows of the current row group.
    rows_left: usize,
}

/// Where a leaf's levels and values come from.
///
/// A leaf that the file lacks is null. But its levels must still tell which of the enclosing structs and list
/// elements exist, so they are derived from the file's column that shares the most ancestors with it.
struct Source {
    /// The index of the file's column, or `None` if no ancestor is shared.
    column: Option<usize>,
    has_values: bool,
    /// The leaf's definition level for each one of the file's column. `None` is a null in a required column.
    definitions: Vec<Option<i16>>,
    /// Higher repetition levels belong to lists that do not enclose the leaf.
    repetition_max: i16,
    reader: Option<Box<ColumnReader>>,
}

/// A field on the path from the root of a Parquet schema to a leaf.
#[derive(Clone, Copy)]
struct Step {
    /// `None` for the repeated group inside a list or a map.
    id: Option<i32>,
    required: bool,
    levels: Levels,
}

impl<'a> Decoder<'a> {
    pub fn new(file: Bytes, layout: &'a Layout) -> Result<Decoder<'a>, DataError> {
        let file = SerializedFileReader::new(file)?;
        let schema = file.metadata().file_metadata().schema_descr();
        let (mut stored, mut wanted) = (Vec::new(), Vec::new());
        collect_paths(schema.root_schema(), &[], &mut stored)?;
        collect_paths(&layout.parquet, &[], &mut wanted)?;
        let mut sources = Vec::with_capacity(wanted.len());
        for (leaf, path) in layout.leaves.iter().zip(&wanted) {
            let source = Source::new(path, &stored);
            let by_id =
                stored.iter().position(|path| path.last().is_some_and(|step| step.id == Some(leaf.id)));
            if by_id != source.column.filter(|_| source.has_values)
                || by_id.is_some_and(|column| !is_readable(&schema.column(column), leaf.kind))
            {
                return Err(DataError::Parquet(format!(
                    "the file does not store column {} as {}",
                    leaf.name, leaf.kind
                )));
            }
            sources.push(source);
        }
        Ok(Decoder { layout, file, sources, next_group: 0, rows_left: 0 })
    }

    pub fn for_each(mut self, each: &mut dyn FnMut(&Batch)) -> Result<(), DataError> {
        let mut batch = Batch::new(self.layout);
        while self.append_to(&mut batch)? {
            each(&batch);
            batch.clear();
        }
        Ok(())
    }

    /// Appends the next rows. Returns false at the end of the file.
    pub fn append_to(&mut self, batch: &mut Batch) -> Result<bool, DataError> {
        while self.rows_left == 0 {
            let Some(group) = self.file.metadata().row_groups().get(self.next_group) else {
                return Ok(false);
            };
            self.rows_left = usize::try_from(group.num_rows()).map_err(|_| damaged())?;
            self.next_group += 1;
        }
        let group = self.file.get_row_group(self.next_group - 1)?;
        let rows = self.batch_rows(group.metadata()).min(self.rows_left);
        self.rows_left -= rows;
        for ((source, leaf), column) in
            self.sources.iter_mut().zip(&self.layout.leaves).zip(&mut batch.columns)
        {
            let Some(index) = source.column else {
                (0..rows).try_for_each(|_| source.push_levels(leaf, column, 0, 0))?;
                continue;
            };
            let mut reader = match source.reader.take() {
                Some(reader) => reader,
                None => Box::new(group.get_column_reader(index)?),
            };
            source.read_column(&mut reader, rows, leaf, column)?;
            // A reader holds a page and a decompressor, so it is dropped as early as possible.
            source.reader = (self.rows_left > 0).then_some(reader);
        }
        batch.end_rows(rows);
        Ok(true)
    }

    fn batch_rows(&self, group: &RowGroupMetaData) -> usize {
        /// Two levels and a number.
        const VALUE_BYTES: i64 = 12;
        let bytes_per_row = |source: &Source| {
            let Some(chunk) = source.column.map(|index| group.column(index)) else { return VALUE_BYTES };
            let data = chunk.unencoded_byte_array_data_bytes().unwrap_or(chunk.uncompressed_size());
            let bytes = data.saturating_add(chunk.num_values().saturating_mul(VALUE_BYTES));
            (bytes / group.num_rows()).clamp(VALUE_BYTES, BATCH_BYTES)
        };
        (BATCH_BYTES / self.sources.iter().map(bytes_per_row).sum::<i64>().max(1)).max(1) as usize
    }
}

impl Source {
    fn new(wanted: &[Step], stored: &[Vec<Step>]) -> Source {
        let shared =
            |path: &[Step]| path.iter().zip(wanted).take_while(|(one, other)| one.id == other.id).count();
        let column =
            (0..stored.len()).max_by_key(|at| shared(&stored[*at])).filter(|at| shared(&stored[*at]) > 0);
        let path = column.map_or(&[][..], |column| &stored[column]);
        let shared = &path[..shared(path)];
        let convert = |definition: i16| {
            let present = shared.iter().take_while(|step| step.levels.definition <= definition).count();
            wanted
                .get(present)
                .is_none_or(|absent| !absent.required)
                .then(|| levels(&wanted[..present]).definition)
        };
        Source {
            column,
            has_values: shared.len() == wanted.len(),
            definitions: (0..=levels(path).definition).map(convert).collect(),
            repetition_max: levels(shared).repetition,
            reader: None,
        }
    }

    fn read_column(
        &self,
        reader: &mut ColumnReader,
        rows: usize,
        leaf: &Leaf,
        column: &mut Column,
    ) -> Result<(), DataError> {
        let is_decimal = matches!(leaf.kind, Primitive::Decimal { .. });
        let integer = |column: &mut Column, value: i64| {
            if is_decimal { column.push_decimal(value.into()) } else { column.numbers.push(value) }
        };
        let bytes = |column: &mut Column, value: &[u8]| {
            if !is_decimal {
                return column.push_bytes(value);
            }
            let sign = -i128::from(value.first().is_some_and(|byte| *byte >= 0x80));
            column.push_decimal(value.iter().fold(sign, |number, byte| (number << 8) | i128::from(*byte)));
        };
        match reader {
            ColumnReader::BoolColumnReader(reader) => {
                self.read(reader, rows, leaf, column, |column, value| integer(column, value.into()))
            }
            ColumnReader::Int32ColumnReader(reader) => {
                self.read(reader, rows, leaf, column, |column, value| integer(column, value.into()))
            }
            ColumnReader::Int64ColumnReader(reader) => self.read(reader, rows, leaf, column, integer),
            ColumnReader::FloatColumnReader(reader) => {
                self.read(reader, rows, leaf, column, |column, value| column.push_double(value.into()))
            }
            ColumnReader::DoubleColumnReader(reader) => {
                self.read(reader, rows, leaf, column, Column::push_double)
            }
            ColumnReader::ByteArrayColumnReader(reader) => {
                self.read(reader, rows, leaf, column, |column, value| bytes(column, value.data()))
            }
            ColumnReader::FixedLenByteArrayColumnReader(reader) => {
                self.read(reader, rows, leaf, column, |column, value| bytes(column, value.data()))
            }
            ColumnReader::Int96ColumnReader(_) => Err(DataError::Parquet(
                "the file has an INT96 column, which Iceberg does not allow".to_owned(),
            )),
        }
    }

    fn read<T: DataType>(
        &self,
        reader: &mut ColumnReaderImpl<T>,
        mut rows: usize,
        leaf: &Leaf,
        column: &mut Column,
        push: impl Fn(&mut Column, T::T),
    ) -> Result<(), DataError> {
        while rows > 0 {
            let (mut definitions, mut repetitions, mut values) = (Vec::new(), Vec::new(), Vec::new());
            let (read, _, levels) = reader.read_records(
                rows.min(SPAN_ROWS),
                Some(&mut definitions),
                Some(&mut repetitions),
                &mut values,
            )?;
            if read == 0 {
                return Err(damaged());
            }
            rows -= read;
            // Parquet does not store levels that are always 0.
            definitions.resize(levels, 0);
            repetitions.resize(levels, 0);
            for (definition, repetition) in definitions.into_iter().zip(repetitions) {
                self.push_levels(leaf, column, definition, repetition)?;
            }
            if self.has_values {
                values.into_iter().for_each(|value| push(column, value));
            }
        }
        Ok(())
    }

    fn push_levels(
        &self,
        leaf: &Leaf,
        column: &mut Column,
        definition: i16,
        repetition: i16,
    ) -> Result<(), DataError> {
        if repetition <= self.repetition_max {
            let converted = self.definitions.get(definition as usize).ok_or_else(damaged)?;
            column.push_levels(converted.ok_or_else(|| required_error(&leaf.name))?, repetition);
        }
        Ok(())
    }
}

fn levels(path: &[Step]) -> Levels {
    path.last().map_or_else(Levels::default, |step| step.levels)
}

fn collect_paths(group: &ParquetType, parent: &[Step], paths: &mut Vec<Vec<Step>>) -> Result<(), DataError> {
    for field in group.get_fields() {
        let info = field.get_basic_info();
        let repetition = info.repetition();
        let id = match repetition {
            Repetition::REPEATED if field.is_group() => None,
            Repetition::REQUIRED | Repetition::OPTIONAL if info.has_id() => Some(info.id()),
            _ => {
                return Err(DataError::Parquet(format!(
                    "column {} of the file has no Iceberg field id. Rewrite the file, for example with Spark's \
                     rewrite_data_files",
                    info.name()
                )));
            }
        };
        let step = Step {
            id,
            required: repetition == Repetition::REQUIRED,
            levels: levels(parent).of_child(repetition),
        };
        let path = [parent, &[step]].concat();
        if field.is_group() {
            collect_paths(field, &path, paths)?;
        } else {
            paths.push(path);
        }
    }
    Ok(())
}

/// Whether the file's column has the given type, or one that can be promoted to it.
fn is_readable(column: &ColumnDescriptor, kind: Primitive) -> bool {
    let physical = column.physical_type();
    match kind {
        Primitive::Boolean => physical == Physical::BOOLEAN,
        Primitive::Int | Primitive::Date => physical == Physical::INT32,
        Primitive::Long => matches!(physical, Physical::INT32 | Physical::INT64),
        Primitive::Float => physical == Physical::FLOAT,
        Primitive::Double => matches!(physical, Physical::FLOAT | Physical::DOUBLE),
        Primitive::Decimal { precision, scale } => {
            !matches!(physical, Physical::FLOAT | Physical::DOUBLE)
                && (1..=precision as i32).contains(&column.type_precision())
                && column.type_scale() == scale as i32
        }
        Primitive::Time | Primitive::Timestamp | Primitive::Timestamptz => match column.logical_type_ref() {
            Some(LogicalType::Time(time) | LogicalType::Timestamp(time)) => time.unit == TimeUnit::MICROS,
            _ => physical == Physical::INT64,
        },
        Primitive::String | Primitive::Binary => physical == Physical::BYTE_ARRAY,
        Primitive::Uuid => is_readable(column, Primitive::Fixed(16)),
        Primitive::Fixed(length) => {
            physical == Physical::FIXED_LEN_BYTE_ARRAY && column.type_length() == length
        }
    }
}

fn damaged() -> DataError {
    DataError::Parquet("the file is damaged: its columns do not match its metadata".to_owned())
}
