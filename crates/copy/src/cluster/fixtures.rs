//! Batches for tests.

use ottla_protocol::ids::Offset;
use ottla_protocol::records::{Batches, Builder, Compression};

/// A batch of `count` records with `value_bytes` each.
pub(super) fn batch(base: i64, count: usize, value_bytes: usize) -> Vec<u8> {
    let mut builder = Builder::new(Compression::None).base_offset(Offset(base));
    for _ in 0..count {
        builder.append(1000, None, Some(&vec![7; value_bytes]), &[]).unwrap();
    }
    builder.finish().unwrap()
}

/// The offsets of whole batches with valid checksums, as `0..5 5..10`.
pub(super) fn ranges(bytes: &[u8]) -> String {
    let mut batches = Batches::new(bytes).verifying();
    let headers = batches.by_ref().map(|batch| batch.unwrap().header().clone());
    let ranges: Vec<_> = headers.map(|it| format!("{}..{}", it.base_offset.0, it.next_offset().0)).collect();
    assert!(batches.rest().is_empty());
    ranges.join(" ")
}
