//! Finds the committed records of an old primary that the new one never had, or has aborted, and hands them to an archive.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use ottla_protocol::records::{Batch, BatchHeader, Batches, DecompressLimit, Record};

use crate::cluster::brokers::{Brokers, KnownTopic, Log};
use crate::cluster::fetch;
use crate::cluster::standby::opening::Fork;
use crate::error::Error;
use crate::model::Bounds;
use crate::outcomes::Outcomes;

/// Keeps the records of topics that are about to be replaced, one topic after the other.
pub trait Archive {
    /// `id` tells the topic from earlier ones of its name. After a crash, the same records come again.
    fn begin(&mut self, topic: &str, id: &str) -> io::Result<()>;
    fn add(&mut self, record: &SavedRecord<'_>) -> io::Result<()>;
    /// Makes the topic's records durable, and says where they are.
    fn finish(&mut self) -> io::Result<String>;
    /// Durably stores a JSON document with committed offsets, and says where it is.
    fn save_offsets(&mut self, json: &[u8]) -> io::Result<String>;
}

pub struct SavedRecord<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub record: Record<'a>,
}

/// The same partition of one of the two clusters.
pub(in crate::cluster) type Side<'a> = (&'a Brokers, Log<'a>, &'a Bounds);

/// The stored fork, unless the old log has other batches below it. It does if it has lost its end, as by an unclean election, and was
/// written again. A copy that was opened without a note does not tell of a tail, whose gaps come before a marker at its end.
pub(in crate::cluster) async fn true_fork(
    [old, new]: [Side<'_>; 2],
    fork: Fork,
    has_note: bool,
    is_compacted: bool,
) -> Result<Fork, Error> {
    let (start, end) = (old.2.start.max(new.2.start), fork.cut.end.min(old.2.end).min(new.2.end));
    // The new log may have lost its end, too.
    let fork = if new.2.end < fork.end {
        Fork { aborted: fork.aborted, ..Fork::at(new.2.end.min(fork.cut.end)) }
    } else {
        fork
    };
    if end <= start {
        return Ok(fork);
    }
    let headers = |side, from| read_headers(side, from, end);
    let ((ours, _), (theirs, _)) = tokio::try_join!(headers(old, end - 1), headers(new, end - 1))?;
    let has_same_end =
        ours.first().zip(theirs.first()).is_none_or(|(ours, theirs)| is_same(ours, theirs, is_compacted));
    let may_have_tail = !has_note && ours.first().is_some_and(|last| last.attributes.is_control());
    if has_same_end && !may_have_tail {
        return Ok(fork);
    }
    // Without a tail, logs are equal up to any batch that both have. If there is none, all is saved.
    let (mut common_end, mut at) = (if has_same_end { start } else { old.2.start }, start);
    while at < end {
        let ((ours, our_next), (theirs, their_next)) = tokio::try_join!(headers(old, at), headers(new, at))?;
        at = our_next.min(their_next);
        for header in ours.iter().filter(|header| header.base_offset.0 < at) {
            let found = theirs.binary_search_by_key(&header.base_offset, |it| it.base_offset);
            if found.is_ok_and(|index| is_same(header, &theirs[index], is_compacted)) {
                common_end = header.next_offset().0;
            } else if may_have_tail && !covers_gap(header) {
                at = end;
                break;
            }
        }
    }
    Ok(Fork { aborted: fork.aborted, ..Fork::at(common_end) })
}

/// Whether the batch may be one by which a copy covers a gap. Other copies of the same log need not have it.
fn covers_gap(header: &BatchHeader) -> bool {
    header.records_count == 0 && header.producer_id.0 < 0
}

/// The headers of some batches from `from` on, and where to read on.
pub(super) async fn read_headers(
    (brokers, log, _): Side<'_>,
    from: i64,
    until: i64,
) -> Result<(Vec<BatchHeader>, i64), Error> {
    let run = fetch::read(brokers, log, from, until, false).await?;
    Ok((Batches::new(&run.batches).flatten().map(|it| it.header().clone()).collect(), run.next))
}

pub(super) fn is_same(ours: &BatchHeader, theirs: &BatchHeader, is_compacted: bool) -> bool {
    let identity = |it: &BatchHeader| (it.base_offset, it.last_offset_delta, it.producer_id);
    let is_cleaned =
        |it: &BatchHeader| it.records_count <= it.last_offset_delta || it.attributes.has_delete_horizon();
    identity(ours) == identity(theirs)
        && (ours.crc == theirs.crc || is_compacted && (is_cleaned(ours) || is_cleaned(theirs)))
}

/// Returns how many records were saved and where, unless there are none. No transaction is open in these logs.
pub(in crate::cluster) async fn save(
    brokers: &Brokers,
    topic: KnownTopic<'_>,
    bounds: &[Bounds],
    forks: &[Fork],
    archive: &mut dyn Archive,
) -> Result<Option<(u64, String)>, Error> {
    let failed = |error: io::Error| {
        Error::Refused(format!(
            "cannot save the records of topic {}: {error}: it is not replaced, and stays read-only until the command is repeated",
            topic.name
        ))
    };
    let mut count = 0;
    for (log, (bounds, fork)) in topic.logs().zip(bounds.iter().zip(forks)) {
        let offsets = fork.kept_end().max(bounds.start)..bounds.end;
        let aborted = aborted_in(brokers, log, offsets.clone()).await?;
        let take = |batch: &Batch<'_>| {
            let header = batch.header();
            if header.attributes.is_control() || fork.has_kept(header) || is_aborted(&aborted, header) {
                return Ok(());
            }
            let damaged =
                |error| Error::Corrupt(format!("{log} is damaged at offset {}: {error}", header.base_offset));
            let mut records = batch.records(DecompressLimit::STORED).map_err(damaged)?;
            while let Some(record) = records.next_record().map_err(damaged)? {
                let offset = header.offset_of_delta(record.offset_delta).0;
                if offset < bounds.start {
                    continue;
                }
                if count == 0 {
                    archive.begin(topic.name, &topic.id.to_string()).map_err(failed)?;
                }
                let timestamp_ms = header.timestamp_of_delta(record.timestamp_delta);
                let saved =
                    SavedRecord { topic: topic.name, partition: log.index, offset, timestamp_ms, record };
                archive.add(&saved).map_err(failed)?;
                count += 1;
            }
            Ok(())
        };
        fetch::each_batch(brokers, log, offsets, take).await?;
    }
    (count > 0).then(|| archive.finish().map(|place| (count, place)).map_err(failed)).transpose()
}

/// By producer and the offset of the marker, where each aborted transaction begins.
type Aborted = BTreeMap<(i64, i64), i64>;

async fn aborted_in(brokers: &Brokers, log: Log<'_>, offsets: Range<i64>) -> Result<Aborted, Error> {
    let (mut outcomes, mut aborted) = (Outcomes::default(), Aborted::new());
    fetch::each_batch(brokers, log, offsets, |batch| {
        let ended = outcomes.feed(batch).filter(|ended| !ended.is_commit);
        aborted.extend(ended.map(|it| ((it.begun.producer_id, it.marker_offset), it.begun.first_offset)));
        Ok(())
    })
    .await?;
    Ok(aborted)
}

fn is_aborted(aborted: &Aborted, header: &BatchHeader) -> bool {
    let (producer_id, offset) = (header.producer_id.0, header.base_offset.0);
    let next = aborted.range((producer_id, offset)..=(producer_id, i64::MAX)).next();
    header.attributes.is_transactional() && next.is_some_and(|(_, first)| *first <= offset)
}
