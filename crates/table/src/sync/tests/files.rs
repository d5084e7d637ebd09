//! Reads and writes data files with only the Parquet library.

use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Repetition, Type as Physical};
use parquet::data_type::{BoolType, ByteArrayType, DataType, DoubleType, Int32Type, Int64Type};
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::reader::{FileReader as _, RowGroupReader, SerializedFileReader};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::types::Type;

use crate::columns::Schema;
use crate::data::DataFile;

pub struct Row {
    pub partition: usize,
    pub offset: i64,
    pub serial: usize,
    /// The field id of the column that only this record has.
    pub column_id: Option<i32>,
    /// The field id of the column `amount`, and the cell as text.
    pub amount: Option<(i32, String)>,
}

pub fn read_rows(file: Bytes) -> Vec<Row> {
    let file = SerializedFileReader::new(file).unwrap();
    let columns = file.metadata().file_metadata().schema_descr().columns();
    let index = |name: &str| columns.iter().position(|column| column.name() == name).unwrap();
    let mut rows = Vec::new();
    for group in 0..file.num_row_groups() {
        let (group, first) = (file.get_row_group(group).unwrap(), rows.len());
        let partitions = values::<Int32Type>(&*group, index("kafka_partition"));
        let [offsets, serials] =
            ["kafka_offset", "serial"].map(|name| values::<Int64Type>(&*group, index(name)));
        assert_eq!(serials.len(), offsets.len(), "violation: a row has no value");
        for ((partition, offset), serial) in partitions.into_iter().zip(offsets).zip(serials) {
            rows.push(Row {
                partition: partition as usize,
                offset,
                serial: serial as usize,
                column_id: None,
                amount: None,
            });
        }
        if let Some(at) = columns.iter().position(|column| column.name() == "amount") {
            let cells: Vec<String> = match columns[at].physical_type() {
                Physical::INT64 => values::<Int64Type>(&*group, at).iter().map(i64::to_string).collect(),
                Physical::DOUBLE => values::<DoubleType>(&*group, at).iter().map(f64::to_string).collect(),
                _ => values::<ByteArrayType>(&*group, at)
                    .iter()
                    .map(|it| it.as_utf8().unwrap().to_owned())
                    .collect(),
            };
            let id = columns[at].self_type().get_basic_info().id();
            rows[first..].iter_mut().zip(cells).for_each(|(row, cell)| row.amount = Some((id, cell)));
        }
        for (index, column) in columns.iter().enumerate().filter(|(_, it)| it.name().starts_with("field_")) {
            // Such a cell repeats the serial number.
            for serial in values::<Int64Type>(&*group, index) {
                let row = rows[first..].iter_mut().find(|row| row.serial == serial as usize);
                row.expect("violation: a cell has no row").column_id =
                    Some(column.self_type().get_basic_info().id());
            }
        }
    }
    rows
}

/// Leaves out nulls.
fn values<T: DataType>(group: &dyn RowGroupReader, column: usize) -> Vec<T::T> {
    let mut reader = T::get_column_reader(group.get_column_reader(column).unwrap()).unwrap();
    let (rows, mut values) = (group.metadata().num_rows() as usize, Vec::new());
    reader.read_records(rows, Some(&mut Vec::new()), None, &mut values).unwrap();
    values
}

/// An uncompressed file with few columns, for a record of partition 0 whose offset is its serial number.
pub fn write_row(schema: &Schema, offset: i64, day: i32) -> DataFile {
    let columns = [
        ("kafka_partition", Physical::INT32),
        ("kafka_offset", Physical::INT64),
        ("kafka_tombstone", Physical::BOOLEAN),
        ("serial", Physical::INT64),
    ];
    let fields = columns.map(|(name, kind)| {
        let id = schema.fields.iter().find(|field| field.name == name).map(|field| field.id);
        let field = Type::primitive_type_builder(name, kind).with_repetition(Repetition::REQUIRED);
        Arc::new(field.with_id(id).build().unwrap())
    });
    let root = Type::group_type_builder("table").with_fields(fields.into()).build().unwrap();
    let properties = WriterProperties::builder()
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_offset_index_disabled(true);
    let mut file = SerializedFileWriter::new(Vec::new(), root.into(), properties.build().into()).unwrap();
    let mut group = file.next_row_group().unwrap();
    write_value::<Int32Type>(&mut group, 0);
    write_value::<Int64Type>(&mut group, offset);
    write_value::<BoolType>(&mut group, false);
    write_value::<Int64Type>(&mut group, offset);
    group.close().unwrap();
    let bytes = file.into_inner().unwrap().into();
    DataFile { bytes, day: Some(day), rows: 1, columns: Vec::new(), split_offsets: vec![4] }
}

fn write_value<T: DataType>(group: &mut SerializedRowGroupWriter<'_, Vec<u8>>, value: T::T) {
    let mut column = group.next_column().unwrap().unwrap();
    column.typed::<T>().write_batch(&[value], None, None).unwrap();
    column.close().unwrap();
}
