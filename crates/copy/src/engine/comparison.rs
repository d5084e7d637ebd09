//! Checks that the sink has the source's records. Either may have lost some to retention and compaction since they were copied.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_protocol::records::{Batch, BatchHeader, Batches};

use super::compacted::Lacking;
use super::ledger::Log;
use super::tombstones::deletions_remain_since_ms;
use super::{Link, PARTITIONS_AT_ONCE};
use crate::ends::Sink;
use crate::error::Error;
use crate::model::{Partition, Run};

/// Offsets of one partition that both ends have.
pub(super) struct Stretch<'a> {
    pub partition: Partition<'a>,
    pub log: &'a Log,
    pub from: i64,
    pub until: i64,
}

/// The records of a compacted log that one side lacks, and that nothing has replaced so far.
struct Unmatched {
    copy_lacks: Lacking,
    /// `None` unless deleted keys are looked for.
    source_lacks: Option<Lacking>,
}

impl Unmatched {
    /// Takes the batches of both sides at one offset. Returns whether the records that both have are the same.
    fn compare(&mut self, original: Option<&Batch<'_>>, copy: Option<&Batch<'_>>) -> bool {
        let compare = |lacking: &mut Lacking, one: Option<&Batch<'_>>, other: Option<&Batch<'_>>| match one {
            Some(one) => lacking.compare(one, other).unwrap_or(false),
            None => other.is_some_and(|other| lacking.pass(other).is_ok()),
        };
        compare(&mut self.copy_lacks, original, copy)
            && self.source_lacks.as_mut().is_none_or(|lacking| compare(lacking, copy, original))
    }

    fn forget_below(&mut self, start: i64) {
        self.copy_lacks.forget_below(start);
        if let Some(source_lacks) = &mut self.source_lacks {
            source_lacks.forget_below(start);
        }
    }

    fn is_settled(&self) -> bool {
        self.copy_lacks.is_settled() && self.source_lacks.as_ref().is_none_or(Lacking::is_settled)
    }
}

/// With `finds_deleted_keys`, a compacted copy also differs if it has a record that the source has removed and not replaced.
pub(super) async fn compare(
    link: &Link<'_>,
    stretches: &[Stretch<'_>],
    finds_deleted_keys: bool,
) -> Result<(), Error> {
    let mut deleted: Vec<_> = stream::iter(stretches)
        .map(async |stretch| {
            let offset = compare_one(link, stretch, finds_deleted_keys).await?;
            Ok::<_, Error>(offset.map(|offset| (stretch.partition, offset)))
        })
        .buffer_unordered(PARTITIONS_AT_ONCE)
        .try_filter_map(async |found| Ok(found))
        .try_collect()
        .await?;
    deleted.sort_by_key(|&(partition, offset)| (&partition.topic.name, partition.index, offset));
    let Some((partition, offset)) = deleted.first() else { return Ok(()) };
    let topics = BTreeSet::from_iter(deleted.iter().map(|(partition, _)| partition.topic.name.as_str()));
    let names = Vec::from_iter(topics.iter().copied()).join(", ");
    // A resync would keep these copies, unless a mirror has noticed the pause.
    let rest = match topics.len() {
        1 => format!(
            ": if the key was deleted on purpose, delete topic {names} on the target and copy it again; to keep the record"
        ),
        count => format!(
            ", and {count} topics have such records: if the keys were deleted on purpose, delete topics {names} on the \
             target and copy them again; to keep the records"
        ),
    };
    Err(Error::Differs(format!(
        "the copy of {partition} has a record at offset {offset} whose key the source no longer has{rest}, add --quick"
    )))
}

/// Returns the offset of the first record whose key the source has deleted. Any other difference is an error.
async fn compare_one(
    link: &Link<'_>,
    stretch: &Stretch<'_>,
    finds_deleted_keys: bool,
) -> Result<Option<i64>, Error> {
    let &Stretch { partition, log, until, .. } = stretch;
    let mut unmatched = partition.topic.is_compacted().then(|| Unmatched {
        copy_lacks: Lacking::default(),
        source_lacks: finds_deleted_keys.then(Lacking::default),
    });
    let mut difference = find_difference(link, stretch, unmatched.as_mut()).await?;
    if difference.is_none() && unmatched.as_ref().is_some_and(|it| !it.is_settled()) {
        // The records that replace them may come later, and so may the markers of those records.
        let rest = Stretch { partition, log, from: until, until: log.end.get() };
        difference = find_difference(link, &rest, unmatched.as_mut()).await?;
    }
    let what = match (difference, unmatched.as_ref().and_then(|it| it.copy_lacks.first_offset())) {
        (Some(offset), _) => format!("differs from the source at offset {offset}"),
        (None, Some(offset)) => {
            format!("lacks the source's record at offset {offset}, which no later one replaces")
        }
        (None, None) => {
            let Some(source_lacks) = unmatched.and_then(|it| it.source_lacks) else { return Ok(None) };
            return first_deleted_key(link, partition, log.end.get(), source_lacks).await;
        }
    };
    Err(differs(link.sink, partition, &what))
}

/// A source that is still written may have replaced the records that it lacks with ones beyond the end of the copy.
async fn first_deleted_key(
    link: &Link<'_>,
    partition: Partition<'_>,
    copy_end: i64,
    mut source_lacks: Lacking,
) -> Result<Option<i64>, Error> {
    if source_lacks.is_settled() {
        return Ok(None);
    }
    // This end is read after the comparison, so whatever made the cleaner remove those records lies below it.
    let end = partition.of(&link.source.bounds(std::slice::from_ref(partition.topic)).await?).end;
    let mut at = copy_end;
    while at < end && !source_lacks.is_settled() {
        let run = link.read(partition, at, end).await?;
        source_lacks.forget_below(run.log_start);
        for batch in between(&run.batches, at, i64::MAX).0 {
            source_lacks.pass(&batch).map_err(|error| {
                let offset = batch.header().base_offset.0;
                Error::Corrupt(format!(
                    "the source's batch at offset {offset} of {partition} is damaged: {error}"
                ))
            })?;
        }
        at = run.next;
    }
    Ok(source_lacks.first_offset())
}

/// Describes the unexpired records that the source has below the start of the copy, as after a restored disk has undone a purge.
pub(super) async fn missing_start(
    link: &Link<'_>,
    partition: Partition<'_>,
    source_start: i64,
    copy_start: i64,
) -> Result<Option<String>, Error> {
    if copy_start <= source_start {
        return Ok(None);
    }
    // The source's start may have advanced since it was asked.
    let run = link.read(partition, copy_start - 1, copy_start).await?;
    let is_expired = |batch: Batch<'_>| partition.topic.has_expired(batch.header().max_timestamp);
    let is_missing = run.log_start < copy_start && !Batches::new(&run.batches).flatten().any(is_expired);
    Ok(is_missing
        .then(|| format!("begins at offset {copy_start}, but the source has records from {source_start} on")))
}

async fn find_difference(
    link: &Link<'_>,
    stretch: &Stretch<'_>,
    mut unmatched: Option<&mut Unmatched>,
) -> Result<Option<i64>, Error> {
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
        if let Some(unmatched) = unmatched.as_deref_mut() {
            unmatched.forget_below(start);
        }
        // At the end, a batch that reaches beyond it counts, too.
        let limit = if next == until { i64::MAX } else { next };
        let (originals, original_bytes) = between(&original.batches, start, limit);
        let (copies, copy_bytes) = between(&copy.batches, start, limit);
        if let Some(offset) = first_difference(&originals, &copies, unmatched.as_deref_mut()) {
            return Ok(Some(offset));
        }
        original.batches.advance(original_bytes);
        copy.batches.advance(copy_bytes);
        link.meter.compared(log.work(at, next), original_bytes);
        at = next;
    }
    Ok(None)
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

/// `unmatched` is for a compacted log, in which either side may lack batches.
fn first_difference(
    originals: &[Batch<'_>],
    copies: &[Batch<'_>],
    mut unmatched: Option<&mut Unmatched>,
) -> Option<i64> {
    let identity = |header: &BatchHeader| (header.base_offset, header.last_offset_delta, header.producer_id);
    let offset_of = |batch: &Batch<'_>| batch.header().base_offset.0;
    let (mut originals, mut copies) = (originals.iter().peekable(), copies.iter().peekable());
    loop {
        let offset = originals.peek().into_iter().chain(copies.peek()).map(|batch| offset_of(batch)).min()?;
        let original = originals.next_if(|batch| offset_of(batch) == offset);
        let copy = copies.next_if(|batch| offset_of(batch) == offset);
        let is_same = match (original, copy, unmatched.as_deref_mut()) {
            (Some(original), Some(copy), _) if identity(original.header()) != identity(copy.header()) => {
                false
            }
            (Some(original), Some(copy), None) => original.header().crc == copy.header().crc,
            (original, copy, Some(unmatched)) => unmatched.compare(original, copy),
            (None, _, None) | (_, None, None) => false,
        };
        if !is_same {
            return Some(offset);
        }
    }
}

/// Fails if a transaction that is open in the sink may never get its marker. The cleaner removes that `delete.retention.ms` after the last
/// of its batches, and the producer's next marker would then decide in its place.
pub(super) async fn check_markers_remain(
    link: &Link<'_>,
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
    Err(differs(link.sink, partition, &what))
}

fn transactional(run: &Run) -> impl Iterator<Item = BatchHeader> {
    let headers = Batches::new(&run.batches).flatten().map(|batch| batch.header().clone());
    headers.filter(|header| header.attributes.is_transactional())
}

/// Fails if the sink has more than the source.
pub(super) fn check_not_ahead(
    sink: &dyn Sink,
    partition: Partition<'_>,
    end: i64,
    source_end: i64,
) -> Result<(), Error> {
    if end <= source_end {
        return Ok(());
    }
    Err(differs(sink, partition, &format!("goes up to offset {end}, but the source only up to {source_end}")))
}

pub(super) fn differs(sink: &dyn Sink, partition: Partition<'_>, what: &str) -> Error {
    let topic = &partition.topic.name;
    Error::Differs(if sink.is_continued() {
        format!(
            "the backup of {partition} {what}: the source has lost records since; back up to a new location"
        )
    } else {
        format!(
            "the copy of {partition} {what}: use `ottla migrate --resync {topic}`, which saves the records that only the copy \
             has, or delete topic {topic} on the target and copy it again, or exclude it"
        )
    })
}
