//! Finds the damaged parts of a segment, and replaces them with batches from another replica.
//!
//! A [`SegmentView`] reads a segment without the lock of the log's owner, whether the log is open or cannot be opened
//! ([`ClosedLog`]). A [`SegmentRewrite`] copies the segment into a temporary file, with the batches that the owner supplies in place of
//! the damaged bytes. One rename then replaces the segment, so a crash leaves either the old file or the new one. The segment is copied
//! rather than patched because the replacement may have another size in a compacted log, and because a file system cannot change
//! part of a block that it cannot read.

mod closed;
mod rewrite;
mod salvaging;
mod view;

pub use closed::ClosedLog;
pub use rewrite::SegmentRewrite;
pub(crate) use view::Bounds;
pub use view::{DamagedPart, Headers, Scanned, SegmentView};
