//! Writes topics to Apache Iceberg tables, so that every committed record becomes exactly one row. This crate
//! is only a client, and its source may be Kafka.
//!
//! A table stores its own `position` in the topic, in the same atomic commit as the rows. [`sync`] runs one
//! task per table, which repeats these steps:
//!
//! 1. `continuity` checks that the topic still continues from the position.
//! 2. `source` reads the committed records, and `decoding` looks up their schemas.
//! 3. `columns` and `data` turn them into Parquet files.
//! 4. `commit` adds the files and the new position, using `iceberg` for the format and `catalog` for I/O.
//! 5. `maintenance` merges files and expires snapshots in the background.
//!
//! A table with one row for each key also uses `upsert` in step 3.
//!
//! [`status`] and [`verify`] only read.

mod budget;
mod catalog;
mod columns;
mod commit;
mod continuity;
mod data;
mod decoding;
mod iceberg;
mod lag_group;
mod maintenance;
mod position;
mod source;
pub mod status;
pub mod sync;
mod tables;
mod upsert;
pub mod verify;
mod warnings;

pub use catalog::{CatalogAuth, RestOptions, Warehouse};
pub use columns::sql_name;
pub use commit::Recovery;
pub use data::{PlainValues, is_null_envelope};
pub use decoding::{Decoding, InferError, Inference, infer_schema};
pub use lag_group::default_group;
pub use source::{Listing, SourceTopic};
pub use tables::{Selection, Tables};
pub use upsert::{IndexMemory, RowChanges};
