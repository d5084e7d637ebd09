//! The files of tiered topics in a bucket: their names, their formats, and reading and writing them through a [`Store`].
//!
//! A partition's records are in immutable objects, which a [`Manifest`] lists. Every file has a format version and checksums. Which
//! manifest is committed, and when to upload or delete, is not known here; nor are clocks, randomness or a runtime.

mod description;
mod entry;
mod footer;
mod lineage;
mod manifest;
mod mark;
#[cfg(feature = "testing")]
mod memory;
mod names;
mod object;
mod page;
mod reading;
mod schemas;
mod sealed;
mod store;
mod successor;
mod survey;
#[cfg(test)]
mod tests;
mod transactions;

pub use description::TopicDescription;
pub use entry::{ObjectEntry, TRAILER_BYTES};
pub use footer::{Block, Footer, Span};
pub use lineage::{Lineage, claim_of, first_revision};
pub use manifest::Manifest;
pub use mark::OwnerMark;
#[cfg(feature = "testing")]
pub use memory::{MemoryStore, at_once};
pub use names::{PartitionPath, Stamp, TopicPath, cluster_directory, object_offsets, start_of_file};
pub use object::{BLOCK_BYTES, BuiltObject, OBJECT_BYTES_MAX, ObjectBuilder, ParsedObject};
pub use page::{Part, parse_page};
pub use reading::{Run, find_by_time, first_by_time, read_batches};
pub use schemas::Schemas;
pub use store::{Store, StoreError, TierError, unless_failed};
pub use successor::{Added, Successor};
pub use survey::{Committed, ObjectSurvey};
pub use transactions::{Aborted, Crossing, Ending};

pub const FORMAT_VERSION: u16 = 1;

/// CRC-32C.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

fn unknown_version(version: u16) -> String {
    format!("it has format {version}, and this version of Ottla knows only format {FORMAT_VERSION}")
}
