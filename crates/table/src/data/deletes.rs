//! Position delete files, which list deleted rows by the path of their data file and their position in it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::decode::Decoder;
use super::encode::OpenFile;
use super::layout::Layout;
use super::{DataError, DataFile};
use crate::columns::{Field, Primitive, Type};

/// The specification reserves these field ids.
const PATH_ID: i32 = 2_147_483_546;
const POSITION_ID: i32 = 2_147_483_545;
const ROW_GROUP_BYTES: usize = 4 << 20;

/// Calls `each` with the data file's path and the row's position for every deleted row.
pub fn read_position_deletes(file: Bytes, each: &mut dyn FnMut(&[u8], i64)) -> Result<(), DataError> {
    Decoder::new(file, &layout()?)?.for_each(&mut |batch| {
        for (row, position) in batch.columns[1].numbers.iter().enumerate() {
            each(batch.columns[0].byte_value(row), *position);
        }
    })
}

/// The positions of each data file must be sorted.
pub fn write_position_deletes(positions: &BTreeMap<&str, Vec<u32>>) -> Result<DataFile, DataError> {
    let mut file = OpenFile::new(Arc::new(layout()?));
    for (path, positions) in positions {
        for position in positions {
            let columns = &mut file.batch.columns;
            columns.iter_mut().for_each(|column| column.push_levels(0, 0));
            columns[0].push_bytes(path.as_bytes());
            columns[1].numbers.push((*position).into());
            file.batch.end_rows(1);
            if file.batch.memory >= ROW_GROUP_BYTES {
                file.end_row_group()?;
            }
        }
    }
    let mut file = file.finish(None)?;
    // Readers find the delete files of a data file by these bounds, so they are not truncated.
    let bound = |path: Option<&&str>| path.map(|path| path.as_bytes().to_vec());
    for column in file.columns.iter_mut().filter(|column| column.id == PATH_ID) {
        (column.lower, column.upper) = (bound(positions.keys().next()), bound(positions.keys().next_back()));
    }
    Ok(file)
}

fn layout() -> Result<Layout, DataError> {
    Layout::new(&[
        Field::required(PATH_ID, "file_path", Type::Primitive(Primitive::String)),
        Field::required(POSITION_ID, "pos", Type::Primitive(Primitive::Long)),
    ])
}
