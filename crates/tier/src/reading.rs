//! Reading by offset and by time, without a cache.

use bytes::Bytes;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{BatchError, Batches, DecompressLimit};

use crate::entry::ObjectEntry;
use crate::footer::Footer;
use crate::manifest::Manifest;
use crate::names::PartitionPath;
use crate::store::{Store, TierError};
use crate::transactions::Aborted;

/// Neighbouring batches of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub batches: Bytes,
    /// Behind the last batch.
    pub next: Offset,
    pub aborted: Vec<Aborted>,
}

impl Footer {
    /// From the batch that holds `from`, or the next after a gap: as many as fit into `bytes_max`, and at least one. `None` if the
    /// object has no more.
    pub async fn read_run(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        entry: &ObjectEntry,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Option<Run>, TierError> {
        let Some(span) = self.span(from, bytes_max) else { return Ok(None) };
        let bytes = self.read_span(store, path, entry, &span).await?;
        let damaged = |why: String| TierError::damaged(&path.object(entry), why);
        let (mut taken, mut next) = (0..0, from);
        for batch in Batches::new(&bytes) {
            let batch = batch.map_err(|error| damaged(error.to_string()))?;
            let header = batch.header();
            let end = taken.end + header.size_bytes();
            if header.next_offset() <= from {
                taken = end..end;
            } else if taken.is_empty() || end - taken.start <= bytes_max {
                (taken.end, next) = (end, header.next_offset());
            } else {
                break;
            }
        }
        if taken.is_empty() {
            return Err(damaged(format!("it lacks the batch at offset {from} that its footer names")));
        }
        Ok(Some(Run { batches: bytes.slice(taken), next, aborted: self.aborted(from, next) }))
    }
}

/// As [`Footer::read_run`], in whichever object has the batch. `None` if the manifest has no more.
pub async fn read_batches(
    store: &impl Store,
    path: &PartitionPath,
    manifest: &Manifest,
    mut from: Offset,
    bytes_max: usize,
) -> Result<Option<Run>, TierError> {
    while let Some(entry) = manifest.find(store, path, from).await? {
        let footer = Footer::read(store, path, &entry).await?;
        if let Some(run) = footer.read_run(store, path, &entry, from, bytes_max).await? {
            return Ok(Some(run));
        }
        from = entry.end;
    }
    Ok(None)
}

/// Offset, timestamp and leader epoch of the first record from `from` on whose timestamp is at least `timestamp`.
pub async fn find_by_time(
    store: &impl Store,
    path: &PartitionPath,
    manifest: &Manifest,
    timestamp: i64,
    mut from: Offset,
) -> Result<Option<(Offset, i64, LeaderEpoch)>, TierError> {
    for (index, part) in manifest.parts().iter().enumerate() {
        if part.end <= from || part.max_timestamp < timestamp {
            continue;
        }
        for entry in manifest.entries(store, path, index).await?.iter() {
            if entry.end <= from || entry.max_timestamp < timestamp {
                continue;
            }
            let footer = Footer::read(store, path, entry).await?;
            while let Some(span) = footer.span_by_time(timestamp, from) {
                let batches = footer.read_span(store, path, entry, &span).await?;
                let found = first_by_time(&batches, timestamp, from)
                    .map_err(|error| TierError::damaged(&path.object(entry), error.to_string()))?;
                if found.is_some() {
                    return Ok(found);
                }
                from = span.end;
            }
        }
    }
    Ok(None)
}

/// As [`find_by_time`], in batches that have been read.
pub fn first_by_time(
    batches: &[u8],
    timestamp: i64,
    from: Offset,
) -> Result<Option<(Offset, i64, LeaderEpoch)>, BatchError> {
    for batch in Batches::new(batches) {
        let batch = batch?;
        let header = batch.header();
        if header.next_offset() <= from || header.max_timestamp < timestamp {
            continue;
        }
        let mut records = batch.records(DecompressLimit::STORED)?;
        while let Some(record) = records.next_record()? {
            let found = (
                header.offset_of_delta(record.offset_delta),
                header.timestamp_of_delta(record.timestamp_delta),
            );
            if found.0 >= from && found.1 >= timestamp {
                return Ok(Some((found.0, found.1, header.partition_leader_epoch)));
            }
        }
    }
    Ok(None)
}
