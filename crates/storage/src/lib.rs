//! Storage: one partition's log on disk, and the log directory that holds many. Independent of the network, of async code and of
//! who leads.

pub mod aborts;
pub mod checkpoint;
pub mod checksums;
pub mod compaction;
pub mod descriptors;
pub mod directory;
pub mod epochs;
pub mod files;
mod index;
pub mod journal;
pub mod log;
pub mod mending;
pub mod meta;
pub mod names;
pub mod pacing;
pub mod planted;
pub mod producers;
pub mod repair;
mod resume_point;
mod segment;
pub mod wrong_epochs;
