//! Checks that the sink has the source's records. The source may have lost some to retention and compaction since they were copied.

use std::collections::BTreeMap;

use bytes::Buf;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_protocol::records::{Batch, BatchError, BatchHeader, Batches, DecompressLimit};

use super::ledger::Log;
use super::{Link, PARTITIONS_AT_ONCE};
use crate::ends::{Sink, Source};
use crate::error::Error;
use crate::model::{Partition, Run, Topic};
use crate::report::Note;

const OTHER_LEADER: &str = " (if the partition has got another leader on the source, that may only be less compacted: then use --quick)";

/// Offsets of one partition that both ends have.
pub(super) struct Stretch<'a> {
    pub partition: Partition<'a>,
    pub log: &'a Log,
    pub from: i64,
    pub until: i64,
}

pub(super) async fn compare<S: Source, K: Sink>(
    link: &Link<'_, S, K>,
    stretches: &[Stretch<'_>],
) -> Result<(), Error> {
    stream::iter(stretches)
        .map(Ok)
        .try_for_each_concurrent(PARTITIONS_AT_ONCE, |stretch| compare_one(link, stretch))
        .await
}

async fn compare_one<S: Source, K: Sink>(link: &Link<'_, S, K>, stretch: &Stretch<'_>) -> Result<(), Error> {
    let &Stretch { partition, log, from: mut at, until } = stretch;
    let mut original = Run { next: at, ..Run::default() };
    let mut copy = original.clone();
    while at < until {
        let (from_source, from_sink) = tokio::try_join!(
            read_on(original.next <= at, link.read(partition, at, until)),
            read_on(copy.next <= at, link.sink.read_back(partition, at, until)),
        )?;
        (original, copy) = (from_source.unwrap_or(original), from_sink.unwrap_or(copy));
        let next = original.next.min(copy.next).min(until);
        let start = original.log_start.max(copy.log_start);
        // At the end, a batch that reaches beyond it counts, too.
        let limit = if next == until { i64::MAX } else { next };
        let (originals, original_bytes) = between(&original.batches, start, limit);
        let (copies, copy_bytes) = between(&copy.batches, start, limit);
        if let Some(offset) = first_difference(&originals, &copies, partition.topic.is_compacted()) {
            // Replicas are cleaned independently, so that a new leader may still have what the old one had removed.
            let may_be_cleaned =
                partition.topic.is_compacted() && until - stretch.from > 1 && link.source.cuts().is_none();
            let hint = if may_be_cleaned { OTHER_LEADER } else { "" };
            let what = format!("has other records than the source at offset {offset}{hint}");
            return Err(differs::<K>(partition, &what));
        }
        original.batches.advance(original_bytes);
        copy.batches.advance(copy_bytes);
        link.meter.compared(log.work(at, next), original_bytes);
        at = next;
    }
    Ok(())
}

async fn read_on(is_due: bool, read: impl Future<Output = Result<Run, Error>>) -> Result<Option<Run>, Error> {
    if is_due { read.await.map(Some) } else { Ok(None) }
}

/// The batches with records that end after `start` and at most at `limit`, and the size of all up to there.
fn between(bytes: &[u8], start: i64, limit: i64) -> (Vec<Batch<'_>>, usize) {
    let mut size = 0;
    let batches = (Batches::new(bytes).flatten())
        .take_while(|batch| batch.header().next_offset().0 <= limit)
        .inspect(|batch| size += batch.header().size_bytes())
        .filter(|batch| batch.header().records_count > 0 && batch.header().next_offset().0 > start)
        .collect();
    (batches, size)
}

fn first_difference(originals: &[Batch<'_>], copies: &[Batch<'_>], is_compacted: bool) -> Option<i64> {
    let offset_of = |batch: &Batch<'_>| batch.header().base_offset.0;
    let mut copies = copies.iter().peekable();
    for original in originals {
        while let Some(removed) = copies.next_if(|copy| offset_of(copy) < offset_of(original)) {
            if !is_compacted {
                return Some(offset_of(removed));
            }
        }
        let is_same = copies.next().is_some_and(|copy| {
            let (ours, theirs) = (copy.header(), original.header());
            let identity =
                |header: &BatchHeader| (header.base_offset, header.last_offset_delta, header.producer_id);
            identity(ours) == identity(theirs)
                && (ours.crc == theirs.crc || is_compacted && has_all_of(copy, original).unwrap_or(false))
        });
        if !is_same {
            return Some(offset_of(original));
        }
    }
    copies.next().filter(|_| !is_compacted).map(offset_of)
}

/// Whether the copy has the records that the cleaner has left of the original.
fn has_all_of(copy: &Batch<'_>, original: &Batch<'_>) -> Result<bool, BatchError> {
    let mut copies = copy.records(DecompressLimit::STORED)?;
    let mut originals = original.records(DecompressLimit::STORED)?;
    while let Some(theirs) = originals.next_record()? {
        loop {
            let Some(ours) = copies.next_record()? else { return Ok(false) };
            if ours.offset_delta < theirs.offset_delta {
                continue;
            }
            let is_same = (ours.offset_delta, ours.key, ours.value)
                == (theirs.offset_delta, theirs.key, theirs.value)
                && ours.headers().eq(theirs.headers())
                && copy.header().timestamp_of_delta(ours.timestamp_delta)
                    == original.header().timestamp_of_delta(theirs.timestamp_delta);
            if !is_same {
                return Ok(false);
            }
            break;
        }
    }
    Ok(true)
}

/// Fails if a transaction that is open in the sink may never get its marker. The cleaner removes that `delete.retention.ms` after the last
/// of its batches, and the producer's next marker would then decide in its place.
pub(super) async fn check_markers_remain<S: Source, K: Sink>(
    link: &Link<'_, S, K>,
    &Stretch { partition, from, until, .. }: &Stretch<'_>,
) -> Result<(), Error> {
    let Some(safe_since_ms) = deletions_remain_since_ms(partition.topic) else { return Ok(()) };
    // By producer: the first offset, and the last batch.
    let mut open = BTreeMap::new();
    let mut at = from;
    while at < until {
        let run = link.sink.read_back(partition, at, until).await?;
        for header in transactional(&run) {
            if header.attributes.is_control() {
                open.remove(&header.producer_id);
            } else {
                let first = open.get(&header.producer_id).map_or(header.base_offset, |(first, _)| *first);
                open.insert(header.producer_id, (first, header));
            }
        }
        at = run.next;
    }
    open.retain(|_, (_, last)| last.max_timestamp < safe_since_ms);
    at = from;
    while at < until && !open.is_empty() {
        let run = link.read(partition, at, until).await?;
        // What retention has removed, the sink forgets, too.
        open.retain(|_, (_, last)| last.next_offset().0 > run.log_start);
        for header in transactional(&run) {
            if open.get(&header.producer_id).is_some_and(|(first, _)| header.base_offset >= *first) {
                open.remove(&header.producer_id);
            }
        }
        at = run.next;
    }
    let Some((offset, _)) = open.values().next() else { return Ok(()) };
    let what = format!(
        "has an open transaction at offset {}, whose outcome the source's cleaner may have removed",
        offset.0
    );
    Err(differs::<K>(partition, &what))
}

/// Warns if the sink's last batch is so old that the cleaner may have removed tombstones after it. Nothing tells when that batch was
/// copied, so that this is no reason to refuse.
pub(super) async fn note_missed_tombstones<S, K: Sink>(
    link: &Link<'_, S, K>,
    &Stretch { partition, from, until, .. }: &Stretch<'_>,
) -> Result<(), Error> {
    let Some(safe_since_ms) = deletions_remain_since_ms(partition.topic) else { return Ok(()) };
    let run = link.sink.read_back(partition, from, until).await?;
    if Batches::new(&run.batches).flatten().all(|batch| batch.header().max_timestamp < safe_since_ms) {
        link.notes.tell([Note::new(
            format!("topic {}", partition.topic.name),
            "its copy goes on after records that are older than its delete.retention.ms: if it has paused for that long, keys that were deleted meanwhile may live on in it",
            "after such a pause, delete the topic on the target and copy it again; after a shorter one, do nothing",
        )]);
    }
    Ok(())
}

/// The cleaner has not removed tombstones and markers that were written since then. `None` if it does not clean the topic.
fn deletions_remain_since_ms(topic: &Topic) -> Option<i64> {
    let retention_ms: i64 = topic.settings.get("delete.retention.ms")?.value.parse().ok()?;
    topic.is_compacted().then(|| jiff::Timestamp::now().as_millisecond().saturating_sub(retention_ms))
}

fn transactional(run: &Run) -> impl Iterator<Item = BatchHeader> {
    let headers = Batches::new(&run.batches).flatten().map(|batch| batch.header().clone());
    headers.filter(|header| header.attributes.is_transactional())
}

/// Fails if the sink has more than the source.
pub(super) fn check_not_ahead<K: Sink>(
    partition: Partition<'_>,
    end: i64,
    source_end: i64,
) -> Result<(), Error> {
    if end <= source_end {
        return Ok(());
    }
    Err(differs::<K>(partition, &format!("goes up to offset {end}, but the source only up to {source_end}")))
}

pub(super) fn differs<K: Sink>(partition: Partition<'_>, what: &str) -> Error {
    let topic = &partition.topic.name;
    Error::Differs(if K::IS_CONTINUED {
        format!("the backup of {partition} {what}: the source has lost records since; back up to a new place")
    } else {
        format!(
            "the copy of {partition} {what}: delete topic {topic} on the target and copy it again, or leave it out"
        )
    })
}
