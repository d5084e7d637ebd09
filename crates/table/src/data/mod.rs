//! Parquet data files: records to rows, merging, and the comparison of rows with records. It does no I/O.
//!
//! Rows exist only in Parquet's columnar form (`batch`). `row` and `shred` append records to a batch, `decode`
//! appends the rows of a file, and `encode` turns batches into a file.

mod batch;
mod bounds;
mod cast;
mod cells;
mod convert;
mod decode;
mod deletes;
mod encode;
mod keys;
mod layout;
mod merge;
mod row;
mod shred;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

use bytes::Bytes;
use ottla_schema::typed::Reader;
use parquet::errors::ParquetError;

use crate::columns::ColumnError;
pub(crate) use cells::{Cell, Edits, Part, read_cells, replace_cells};
pub use convert::{Conversion, convert};
pub use decode::read_offsets;
pub use deletes::{read_position_deletes, write_position_deletes};
pub use keys::{Key, KeyedRow, read_keys};
pub use merge::Merger;
pub use row::is_null_envelope;
pub(crate) use row::{Body, Observed};
pub(crate) use verify::PartialDigest;
pub use verify::{Identity, Row, Verdict, Verifier};
pub use writer::Writer;

#[derive(Debug, thiserror::Error)]
pub enum DataError {
    #[error(transparent)]
    Columns(#[from] ColumnError),
    #[error("{0}")]
    Parquet(String),
}

impl From<ParquetError> for DataError {
    fn from(error: ParquetError) -> DataError {
        DataError::Parquet(error.to_string())
    }
}

#[derive(Clone, Copy)]
pub struct Record<'a> {
    pub partition: i32,
    pub offset: i64,
    /// -1 if the record has no timestamp.
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    /// The decoded key, if it has a schema.
    pub key_json: Option<&'a str>,
    pub headers: &'a [(&'a [u8], Option<&'a [u8]>)],
    /// The original bytes, or `None` for a tombstone.
    pub value: Option<&'a [u8]>,
    pub content: Content<'a>,
}

/// How a record's value is decoded.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    /// The value has no schema.
    Plain,
    /// Its schema is inferred, but no value has revealed a type yet.
    Untyped,
    Typed {
        reader: &'a Reader,
        body: &'a [u8],
    },
    /// The reason why the value cannot be decoded.
    Undecodable(&'a str),
}

/// The type of a new column for values without a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlainValues {
    #[default]
    Text,
    Binary,
}

pub struct DataFile {
    pub bytes: Bytes,
    /// The partition value, in days since 1970. It is `None` for rows without a timestamp.
    pub day: Option<i32>,
    pub rows: i64,
    pub columns: Vec<ColumnMetrics>,
    /// The positions of the row groups in the file.
    pub split_offsets: Vec<i64>,
}

/// What a manifest stores about a column. Bounds are serialized as in appendix D of the specification.
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnMetrics {
    pub id: i32,
    pub size: i64,
    /// Includes nulls and NaNs.
    pub values: i64,
    pub nulls: i64,
    pub nans: Option<i64>,
    pub lower: Option<Vec<u8>>,
    pub upper: Option<Vec<u8>>,
}
