//! Verifies that the source still has the last copied batch. After an unclean election or a restored disk, it can have other records at the
//! same offsets.

use ottla_protocol::records::{Batch, Batches};

use crate::engine::Link;
use crate::engine::compacted::Lacking;
use crate::error::Error;
use crate::model::{Bounds, Partition, Run};

/// If a cleaner has removed the last batch, earlier ones are compared, from this many offsets before the end.
const DEPTHS: [i64; 3] = [1, 64, 4096];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seam {
    Same,
    /// Retention or compaction has removed the batch on one side.
    Unknown,
    DiffersAt(i64),
}

/// Both logs have the offsets from `start` to `end`, where the copy ends.
pub(super) async fn compare(
    link: &Link<'_>,
    partition: Partition<'_>,
    start: i64,
    end: i64,
) -> Result<Seam, Error> {
    for depth in DEPTHS.into_iter().filter(|_| start < end) {
        let from = (end - depth).max(start);
        let (original, copy) =
            tokio::try_join!(link.read(partition, from, end), link.sink.read_back(partition, from, end))?;
        if original.log_start.max(copy.log_start) >= end {
            break;
        }
        let (originals, copies) = (with_records(&original), with_records(&copy));
        let mut has_pair = false;
        for copy in &copies {
            let header = copy.header();
            let at = originals.partition_point(|it| it.header().next_offset() <= header.base_offset);
            match originals.get(at).filter(|it| it.header().base_offset < header.next_offset()) {
                Some(original) if is_same(original, copy) => has_pair = true,
                Some(_) => return Ok(Seam::DiffersAt(header.base_offset.0)),
                None => {}
            }
        }
        if depth == 1 && has_pair {
            return Ok(Seam::Same);
        }
        if depth == 1 && !partition.topic.is_compacted() && originals.len() != copies.len() {
            return Ok(Seam::DiffersAt(end - 1));
        }
        if has_pair || from == start {
            break;
        }
    }
    Ok(Seam::Unknown)
}

/// Whether the next batch to copy begins before `end`. A copy ends between two batches, so the source has then written these offsets again.
pub(super) async fn is_inside_batch(
    link: &Link<'_>,
    partition: Partition<'_>,
    source: &Bounds,
    end: i64,
) -> Result<bool, Error> {
    let from = end.max(source.start);
    if end == 0 || from >= source.end {
        return Ok(false);
    }
    let run = link.read(partition, from, from + 1).await?;
    Ok(with_records(&run).first().is_some_and(|batch| batch.header().base_offset.0 < end))
}

fn with_records(run: &Run) -> Vec<Batch<'_>> {
    Batches::new(&run.batches).flatten().filter(|batch| batch.header().records_count > 0).collect()
}

/// A cleaner keeps a batch's offsets and producer, but may remove some of its records.
fn is_same(original: &Batch<'_>, copy: &Batch<'_>) -> bool {
    let [theirs, ours] = [original, copy].map(|batch| {
        let header = batch.header();
        (
            header.base_offset,
            header.last_offset_delta,
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
        )
    });
    let is_cleaned = |batch: &Batch<'_>| {
        let header = batch.header();
        header.records_count <= header.last_offset_delta || header.attributes.has_delete_horizon()
    };
    theirs == ours
        && (original.header().crc == copy.header().crc
            || (is_cleaned(original) || is_cleaned(copy))
                && Lacking::default().compare(original, Some(copy)).unwrap_or(false))
}
