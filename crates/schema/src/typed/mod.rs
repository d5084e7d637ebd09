//! One typed view of a record in any format, for filters, columns and tables.
//!
//! A [`Reader`] is prepared once for a schema. It describes the records as a [`Type`], and decodes each to a
//! [`Value`] that borrows from the record. [`Readers`] and [`Envelopes`] find and cache a record's reader.
//!
//! A value that does not fit its logical type, such as the timestamp `"infinity"`, keeps the form in which it
//! is stored. So does any JSON value that contradicts its schema. A filter can therefore still find it.
//!
//! [`crate::Schema::decode`] is separate, because its JSON must encode to the same bytes again.

mod cache;
mod connect;
mod decimal;
pub(crate) mod graph;
mod json;
pub(crate) mod logical;
pub(crate) mod parse;
mod reader;
pub(crate) mod time;
mod tree;
pub(crate) mod value;

pub use cache::Readers;
pub use connect::Envelopes;
pub use decimal::Decimal;
pub use reader::Reader;
pub use time::{Timestamp, Unit};
pub use tree::{Field, RecordType, Type};
pub use value::{Members, Record, Value};
