//! Rebuilds a log's producer state: from the newest snapshot that is whole, and the batches after it.

use std::ops::RangeInclusive;
use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;

use super::{LogError, SegmentReader};
use crate::files::{Entry, Files, is_no_space, is_unreadable};
use crate::planted::{Bug, planted};
use crate::producers::{
    CompletedTransaction, EndMarker, ProducerStates, Replay, SnapshotError, snapshot_file_name,
    snapshot_offset,
};
use crate::segment::{HeaderReader, SegmentError};

/// The producer state for a log that will be cut at `end`, which is a batch boundary, and `end` itself if there is a snapshot for
/// it. Reads all headers of the segment that will be the last, so that damage in it is found before the log is cut.
pub(super) fn producers_before(
    reader: SegmentReader<'_>,
    end: Offset,
    now_ms: i64,
) -> Result<(ProducerStates, Option<Offset>), LogError> {
    let mut offsets = snapshot_offsets(&reader.store.list()?);
    let (producers, found) =
        producers_at(reader, &mut offsets, end, reader.store.segment_start(end), now_ms)?;
    Ok((producers, found.filter(|&offset| offset == end)))
}

/// Makes sure that there is a whole producer snapshot at `offset`, where a segment begins: what lies before it is about to be removed
/// or cleaned. It is missing if the process was killed, or the disk was full, when it was due, or if too little had been written for
/// another one. After an error, such as `NoSpace`, only the segments before `offset` show their producers.
pub(super) fn keep_snapshot(reader: SegmentReader<'_>, offset: Offset, now_ms: i64) -> Result<(), LogError> {
    if matches!(
        ProducerStates::read_snapshot(reader.store.files(), &reader.store.dir, offset, now_ms),
        Ok(Some(_))
    ) {
        return Ok(());
    }
    let mut offsets = snapshot_offsets(&reader.store.list()?);
    // A snapshot that is damaged or cannot be read is written anew.
    offsets.retain(|&other| other != offset);
    let producers = match producers_at(reader, &mut offsets, offset, offset, now_ms) {
        // What is damaged says nothing about producers, and must not stay forever because of that.
        Err(LogError::Damaged(_)) => return Ok(()),
        found => found?.0,
    };
    match reader
        .store
        .descriptors
        .with_reclaim(|| producers.write_snapshot(reader.store.files(), &reader.store.dir, offset))
    {
        Ok(()) => Ok(()),
        Err(error) if !is_no_space(&error) => {
            let path = reader.store.dir.join(snapshot_file_name(offset));
            Err(LogError::io(format!("cannot write {}", path.display()), error))
        }
        Err(_) if producers.is_empty() || planted(Bug::RemovedWithoutSnapshot) => Ok(()),
        Err(_) => Err(LogError::NoSpace),
    }
}

/// How many of the first `count` segments can be removed without writing anything, since a whole producer snapshot follows them.
pub(super) fn count_below_snapshot(
    reader: SegmentReader<'_>,
    count: usize,
    now_ms: i64,
) -> Result<usize, LogError> {
    let mut offsets = snapshot_offsets(&reader.store.list()?);
    offsets.retain(|&offset| reader.store.segment_start(offset) == offset);
    let within = reader.store.segments.first_base()..=reader.store.segments[count].base_offset;
    let (_, found) = newest_snapshot(reader.store.files(), &reader.store.dir, &mut offsets, within, now_ms)?;
    Ok(found.map_or(0, |offset| reader.store.segments.index_of(offset)))
}

/// The producer state at `end`, where a batch begins or the log ends, and the offset of the snapshot that it is based on. `offsets`
/// are those of all snapshots, ascending; those older than that one stay in it. Headers from `read_from` on are read even if the
/// snapshot covers them.
fn producers_at(
    reader: SegmentReader<'_>,
    offsets: &mut Vec<Offset>,
    end: Offset,
    read_from: Offset,
    now_ms: i64,
) -> Result<(ProducerStates, Option<Offset>), LogError> {
    // Batches in the first segment that DeleteRecords hides still show what their producers wrote. Earlier snapshots do not help:
    // the batches after them are gone, so that the producers' next batches would look out of order.
    let first = reader.store.segments.first_base();
    let (producers, found) =
        newest_snapshot(reader.store.files(), &reader.store.dir, offsets, first..=end, now_ms)?;
    Ok((replay_producers(reader, producers, found.unwrap_or(first), end, read_from, now_ms)?, found))
}

/// Brings `producers`, the state at `from`, up to `end`. See [`producers_at`] for `read_from`.
pub(super) fn replay_producers(
    reader: SegmentReader<'_>,
    producers: ProducerStates,
    from: Offset,
    end: Offset,
    read_from: Offset,
    now_ms: i64,
) -> Result<ProducerStates, LogError> {
    let mut replay = Replay::new(producers, from, &reader.copy_mark().copied());
    let read_from = read_from.min(from);
    if read_from < end {
        each_header(reader, read_from, end, |header, marker| {
            if header.base_offset >= from {
                replay.take(header, marker, now_ms);
            }
        })?;
    }
    Ok(replay.finish(end))
}

/// Calls `take` with each transactional batch and marker up to `end`, and with the transaction that it ends. Begins at the last
/// snapshot or resume point at or below `from`.
pub(super) fn replay_transactions(
    reader: SegmentReader<'_>,
    from: Offset,
    end: Offset,
    now_ms: i64,
    mut take: impl FnMut(&BatchHeader, Option<CompletedTransaction>),
) -> Result<(), LogError> {
    let (first, mut offsets) = (reader.store.segments.first_base(), snapshot_offsets(&reader.store.list()?));
    let (producers, found) = newest_snapshot(
        reader.store.files(),
        &reader.store.dir,
        &mut offsets,
        first..=from.max(first),
        now_ms,
    )?;
    let snapshot_at = found.unwrap_or(first);
    let point = reader.store.resume_point_within(&(snapshot_at.plus(1)..=from), now_ms);
    let (from, producers) = point.map_or((snapshot_at, producers), |point| (point.end(), point.producers));
    let mut replay = Replay::new(producers, from, &reader.copy_mark().copied());
    each_header(reader, from, end, |header, marker| {
        if header.attributes.is_transactional() {
            take(header, replay.take(header, marker, now_ms));
        }
    })
}

/// The newest whole snapshot `within` these offsets, and its offset; without one, no producers. `offsets` are those of all
/// snapshots, ascending; those older than that one stay in it.
pub(crate) fn newest_snapshot(
    files: &dyn Files,
    dir: &Path,
    offsets: &mut Vec<Offset>,
    within: RangeInclusive<Offset>,
    now_ms: i64,
) -> Result<(ProducerStates, Option<Offset>), LogError> {
    while let Some(offset) = offsets.pop_if(|offset| *offset >= *within.start()) {
        if offset > *within.end() {
            continue;
        }
        match ProducerStates::read_snapshot(files, dir, offset, now_ms) {
            Ok(Some(states)) => return Ok((states, Some(offset))),
            // An older snapshot, or the log itself, holds the same information.
            Ok(None) | Err(SnapshotError::Damaged { .. }) => {}
            Err(SnapshotError::Io { source, .. }) if is_unreadable(&source) => {}
            Err(SnapshotError::Io { path, source }) => {
                return Err(LogError::read(format!("cannot read {}", path.display()), source));
            }
        }
    }
    Ok((ProducerStates::default(), None))
}

/// The offsets of all producer snapshots, ascending.
pub(super) fn snapshot_offsets(entries: &[Entry]) -> Vec<Offset> {
    let mut offsets: Vec<Offset> = entries.iter().filter_map(|entry| snapshot_offset(&entry.name)).collect();
    offsets.sort_unstable();
    offsets
}

/// Calls `take` with the header, and the marker if it has one, of every batch that ends at or above `from` and lies before `end`,
/// which is a batch boundary.
pub(super) fn each_header(
    reader: SegmentReader<'_>,
    from: Offset,
    end: Offset,
    mut take: impl FnMut(&BatchHeader, Option<EndMarker>),
) -> Result<(), LogError> {
    for (i, segment) in
        reader.store.segments.iter().enumerate().take_while(|(_, segment)| segment.base_offset < end)
    {
        if reader.store.segments.get(i + 1).is_some_and(|next| next.base_offset <= from) {
            continue;
        }
        let mut walk = || {
            let Some(first) = segment.locate(from.max(segment.base_offset))? else { return Ok(()) };
            let until = segment.locate(end)?.map_or(segment.size_bytes, |batch| batch.position);
            let file = segment.log.get()?;
            let mut headers = HeaderReader::new(&*file, first.position, until);
            while let Some((header, marker)) = headers.next_with_marker()? {
                take(&header, marker);
            }
            Ok(())
        };
        let walked: Result<(), SegmentError> = walk();
        walked.map_err(|error| reader.store.segment_error(segment, from.max(segment.base_offset), error))?;
    }
    Ok(())
}
