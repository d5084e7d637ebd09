//! Tables with one row for each key.
//!
//! A record becomes a `change`. Its row is appended like any other, and the key's previous row gets a position
//! delete in the same commit. The `index` knows where that row is. The [`Upserter`] decides what each change
//! does, and does no I/O. Records must reach it in the order of `source::Interleaver`, because a key can be in
//! several partitions, for example after partitions were added.

mod change;
mod index;
mod loading;
mod upserter;

pub(crate) use self::change::{Change, is_placeholder};
pub use self::index::IndexMemory;
pub(crate) use self::index::{KeyHash, KeyHasher};
pub use self::upserter::RowChanges;
pub(crate) use self::upserter::Upserter;

pub(crate) const NEW_TABLE: &str = "start a new table with --table NAME";
