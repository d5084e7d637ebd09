//! Record batches (format 2), on the wire and on disk: header, records, compression, validation of producers' batches, and the rewriting
//! that a topic may need. Defines the layout; independent of who leads, which offset comes next, and where the bytes are stored.
//!
//! Layout (big endian): base offset i64, length i32 (of what follows it), partition leader epoch i32, magic i8 (2), CRC32C u32,
//! attributes i16, last offset delta i32, base timestamp i64, max timestamp i64, producer id i64, producer epoch i16, base sequence
//! i32, records count i32, then the records, which may be compressed as one stream. The CRC covers everything from the attributes
//! on. Records are iterated, never collected.

mod batch;
mod builder;
mod compression;
mod header;
mod record;
mod retain;
pub mod rewrite;
mod sketch;
mod source;
mod spares;
pub mod validate;

pub use batch::{Batch, Batches, Records, TimestampedOffset};
pub use builder::{BuildError, Builder};
pub use compression::{Compression, DecompressLimit, decompress};
pub use header::{
    Attributes, BatchError, BatchHeader, CompressionType, HEADER_BYTES, LENGTH_PREFIX_BYTES, MAGIC,
    NO_TIMESTAMP, TimestampType, compute_crc, verify_crc,
};
pub use record::{Headers, Record, RecordHeader};
pub use retain::{Retained, emptied};
pub use validate::{SentBatch, ValidateError, ValidateErrorKind, ValidateOptions, Validated, validate};
