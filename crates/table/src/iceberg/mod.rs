//! The files of an Iceberg table in format version 2 (<https://iceberg.apache.org/spec/>). No I/O.
//!
//! The `metadata` lists snapshots. Each snapshot has a `manifest_list`, and each `manifest` lists data files or
//! delete files. Both are `avro` records in a `container`. An `update` is one atomic change of the metadata.

mod avro;
mod container;
pub mod manifest;
pub mod manifest_list;
pub mod metadata;
#[cfg(test)]
mod tests;
pub mod update;

/// Why a file cannot be parsed.
pub type Malformed = &'static str;

/// The last part of a path. Engines spell the same directory in several ways, such as `file:/` and `file:///`.
pub fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}
