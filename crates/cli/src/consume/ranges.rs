//! Turns `--from`, `--to` and `--partitions` into the offsets to read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use anyhow::Result;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_admin::lookups::{End, PATIENCE, briefly, ends};
use ottla_admin::offset_spec::OffsetSpec;
use ottla_admin::times;
use ottla_client_sdk::internals::{SingleFetcher, find_offsets_once};
use ottla_client_sdk::{Client, ErrorCode, FoundOffset, Isolation, Position, Topic, TopicPartition};
use ottla_protocol::text::counted;

use super::{ConsumeArgs, tail};
use crate::arguments::Partitions;
use crate::output::remark;

/// For how many partitions `--tail` searches at a time.
const TAILS_AT_ONCE_MAX: usize = 16;

/// The offsets of a partition to show. The end may be unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OffsetRange {
    /// Where reading starts, and continues later. Wanted records may not exist yet.
    pub(super) begin: i64,
    from: i64,
    /// Set if no record was late enough: the range starts at the first record with this timestamp (milliseconds since
    /// 1970) or a later one.
    since_ms: Option<i64>,
    pub(super) to: i64,
    /// The end of the partition when the range was looked up.
    end: i64,
}

impl OffsetRange {
    /// The range between two positions, with the offsets that were found for them, in a log with this beginning and
    /// end.
    fn between(
        from: (OffsetSpec, FoundOffset),
        to: (OffsetSpec, FoundOffset),
        beginning: i64,
        end: i64,
    ) -> OffsetRange {
        let meant =
            |(spec, found): (OffsetSpec, FoundOffset)| spec.offset(found.offset, beginning).max(beginning);
        let end = end.max(beginning);
        let since_ms = match from {
            (OffsetSpec::Time(ms), found) if found.timestamp_ms.is_none() => Some(ms),
            _ => None,
        };
        let (from, to) = (meant(from), meant(to).min(end));
        OffsetRange { begin: from.min(end), from, since_ms, to, end }
    }

    /// The offsets that would also be read without `--to`.
    pub(super) fn rest(&self) -> Range<i64> {
        self.to.max(self.from)..self.end
    }

    /// The range in a partition that was added later, and has no records before its first one.
    pub(super) fn of_new_partition(from: Option<OffsetSpec>) -> OffsetRange {
        let found = |spec| (spec, FoundOffset::default());
        let from = found(from.unwrap_or(OffsetSpec::Beginning));
        OffsetRange { to: i64::MAX, ..OffsetRange::between(from, found(OffsetSpec::End), 0, 0) }
    }

    /// Whether the range has started at this record. If a record is in the range, all later ones are.
    pub(super) fn has_begun(&mut self, offset: i64, timestamp_ms: i64) -> bool {
        if offset < self.from || self.since_ms.is_some_and(|since_ms| timestamp_ms < since_ms) {
            return false;
        }
        (self.from, self.since_ms) = (0, None);
        true
    }

    /// Whether this record is below those that have been read. Then its topic was recreated, and the wanted offsets
    /// have lost their meaning.
    pub(super) fn restarts_at(&mut self, offset: i64) -> bool {
        let is_before = offset < self.begin;
        if is_before {
            (self.begin, self.from) = (offset, 0);
        }
        is_before
    }

    /// Notes that the record at this offset has been read; returns by how many offsets that advances.
    pub(super) fn advance(&mut self, offset: i64) -> u64 {
        let before = std::mem::replace(&mut self.begin, offset + 1);
        u64::try_from(self.begin - before).unwrap_or(0)
    }
}

/// The ranges that have something to read. With `--follow` they have no end.
pub(super) fn ranges_to_read(
    args: &ConsumeArgs,
    mut ranges: BTreeMap<TopicPartition, OffsetRange>,
) -> BTreeMap<TopicPartition, OffsetRange> {
    if args.follow {
        ranges.values_mut().for_each(|range| range.to = i64::MAX);
    }
    ranges.retain(|_, range| range.from < range.to);
    ranges
}

fn places(args: &ConsumeArgs, topics: &[Arc<Topic>]) -> Result<Vec<TopicPartition>> {
    let mut places = Vec::new();
    for topic in topics {
        let indexes = Partitions::of(args.partitions.as_ref(), topic)?;
        places.extend(indexes.into_iter().map(|index| TopicPartition::new(&topic.name, index)));
    }
    Ok(places)
}

pub(super) async fn ranges(
    args: &ConsumeArgs,
    topics: &[Arc<Topic>],
    client: &Client,
) -> Result<BTreeMap<TopicPartition, OffsetRange>> {
    let mut places = places(args, topics)?;
    let (admin, isolation) = (&client.admin(), args.isolation());
    let from = args.from.unwrap_or(OffsetSpec::Beginning);
    let to = args.to.unwrap_or(OffsetSpec::End);
    let wanted: Vec<_> = places.iter().map(|place| (place.clone(), Position::Beginning)).collect();
    let beginnings = admin.find_offsets(&wanted, isolation).await?;
    let unconfirmed = unconfirmed_ends(client, &beginnings, isolation).await?;
    let wanted = |position: Position| -> Vec<_> {
        let known = |place| unconfirmed.get(place).filter(|_| position == Position::End);
        let wanted = |place| known(place).map_or(position, |end| Position::Offset(*end));
        beginnings.keys().map(|place| (place.clone(), wanted(place))).collect()
    };
    if let Some(deleted) = from.deleted(beginnings.values().map(|found| found.offset)) {
        remark(&format!("ottla: --from: {deleted}"));
    }
    let froms = admin.find_offsets(&wanted(from.position()), isolation).await?;
    // In this order, a transaction that ends meanwhile cannot shorten a range without a remark.
    places.retain(|place| !unconfirmed.contains_key(place));
    let mut ends = ends(admin, &places, isolation).await?;
    for (place, &offset) in &unconfirmed {
        ends.insert(place.clone(), End { offset, log_end: offset, is_held_back: false });
    }
    let tos = admin.find_offsets(&wanted(to.position()), isolation).await?;
    let ranges = beginnings.into_iter().filter_map(|(place, beginning)| {
        let (from, to) = ((from, *froms.get(&place)?), (to, *tos.get(&place)?));
        let range = OffsetRange::between(from, to, beginning.offset, ends.get(&place)?.offset);
        Some((place, range))
    });
    let mut ranges = ranges.collect();
    if let Some(count) = args.tail {
        keep_tails(&mut ranges, count, &SingleFetcher::new(client, isolation)).await?;
    }
    // An offset that is not there yet may be meant as the limit, or be waited for.
    let is_like_time =
        |spec| matches!(spec, OffsetSpec::Offset(offset) if times::likely_time(offset).is_some());
    for (option, spec, is_odd) in
        [("--from", from, !args.follow || is_like_time(from)), ("--to", to, is_like_time(to))]
    {
        if let Some(beyond) = spec.beyond(ends.values().map(|end| end.log_end)).filter(|_| is_odd) {
            remark(&format!("ottla: {option}: {beyond}"));
        }
    }
    if !args.follow {
        remark_on_open_transactions(&ranges, &ends);
    }
    Ok(ranges)
}

/// Shortens each range to its last `count` records.
async fn keep_tails(
    ranges: &mut BTreeMap<TopicPartition, OffsetRange>,
    count: u64,
    fetcher: &SingleFetcher,
) -> Result<()> {
    let searches = ranges.iter_mut().map(|(place, range)| async move {
        let start = tail::start(fetcher, place, range.begin..range.to, count).await?;
        (range.begin, range.from) = (start, start);
        Ok(())
    });
    stream::iter(searches).buffer_unordered(TAILS_AT_ONCE_MAX).try_collect().await
}

/// The ends of the partitions whose leader is isolated, as its fetch responses have them. Such a leader serves reads, but refuses to look
/// up the end, since it may have been replaced.
async fn unconfirmed_ends(
    client: &Client,
    beginnings: &BTreeMap<TopicPartition, FoundOffset>,
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, i64>> {
    let wanted: Vec<_> = beginnings.keys().map(|place| (place.clone(), Position::End)).collect();
    let mut refused = find_offsets_once(client, &wanted, isolation).await;
    refused.retain(|(_, found)| {
        found.as_ref().is_err_and(|it| it.code() == Some(ErrorCode::NotLeaderOrFollower))
    });
    let refused: Vec<_> = refused.into_iter().map(|(place, _)| (place, Position::End)).collect();
    let mut ends = BTreeMap::new();
    // Another leader is preferred, if there is one.
    if refused.is_empty()
        || briefly(PATIENCE, client.admin().find_offsets(&refused, isolation)).await.is_some()
    {
        return Ok(ends);
    }
    let fetcher = SingleFetcher::new(client, isolation);
    for (place, _) in refused {
        let end = fetcher.fetch(&place, beginnings[&place].offset, 1).await?.end;
        remark(&format!(
            "ottla: {place}: the broker cannot confirm that it is still the leader, so records from offset {end} on may exist \
                 on other brokers: see `ottla health`"
        ));
        ends.insert(place, end);
    }
    Ok(ends)
}

/// Says that records may be missing which were written, and even committed.
fn remark_on_open_transactions(
    ranges: &BTreeMap<TopicPartition, OffsetRange>,
    ends: &BTreeMap<TopicPartition, End>,
) {
    let is_reached = |place, end: &End| ranges.get(place).is_some_and(|range| range.to >= end.offset);
    let mut held = ends.iter().filter(|(place, end)| end.is_held_back && is_reached(*place, end));
    let Some((place, end)) = held.next() else { return };
    let others = match held.count() {
        0 => String::new(),
        count => format!(", and in {count}", count = counted(count, "more partition")),
    };
    remark(&format!(
        "ottla: reading ends before an open transaction in {place} at offset {}{others}: see `ottla transaction list --topic {}`",
        end.offset, place.topic
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The range in a log from 10 to 500 whose last record has the timestamp `latest_ms`.
    fn range(from: OffsetSpec, latest_ms: i64) -> OffsetRange {
        let found = |spec: OffsetSpec| {
            let mut found = FoundOffset::default();
            (found.offset, found.timestamp_ms) = match spec {
                OffsetSpec::Time(ms) if ms <= latest_ms => (499, Some(latest_ms)),
                OffsetSpec::Offset(offset) => (offset, None),
                _ => (500, None),
            };
            (spec, found)
        };
        OffsetRange::between(found(from), found(OffsetSpec::End), 10, 500)
    }

    #[test]
    fn what_is_not_there_yet_is_waited_for() {
        let mut later = range(OffsetSpec::Offset(1000), 0);
        assert_eq!((later.begin, later.from, later.to), (500, 1000, 500));
        assert!(!later.has_begun(500, 0) && !later.has_begun(999, 0) && later.has_begun(1000, 0));

        let mut tomorrow = range(OffsetSpec::Time(70), 60);
        assert_eq!((tomorrow.begin, tomorrow.to), (500, 500));
        assert!(!tomorrow.has_begun(500, 69) && tomorrow.has_begun(501, 70));
        assert!(tomorrow.has_begun(502, 1), "what follows may be older");
    }

    #[test]
    fn what_is_there_begins_at_once() {
        for (spec, begin) in
            [(OffsetSpec::Offset(0), 10), (OffsetSpec::Time(50), 499), (OffsetSpec::BeforeEnd(3), 497)]
        {
            let mut range = range(spec, 60);
            assert_eq!((range.begin, range.to), (begin, 500), "{spec:?}");
            assert!(range.has_begun(begin, 1), "{spec:?}");
        }
    }

    #[test]
    fn a_topic_that_is_created_again_is_wanted_from_its_first_record() {
        for (spec, read) in
            [(OffsetSpec::End, 0), (OffsetSpec::Offset(1000), 0), (OffsetSpec::Offset(20), 30)]
        {
            let mut range = range(spec, 60);
            for offset in range.begin..range.begin + read {
                assert!(!range.restarts_at(offset) && range.has_begun(offset, 1), "{spec:?}");
                range.advance(offset);
            }
            assert!(range.restarts_at(0) && range.has_begun(0, 1), "{spec:?}");
            assert_eq!(range.advance(0), 1);
            assert!(!range.restarts_at(1) && range.has_begun(1, 1), "{spec:?}");
        }
    }

    #[test]
    fn offsets_without_a_record_count_as_read() {
        let mut range = range(OffsetSpec::Offset(0), 60);
        assert_eq!((range.begin, range.advance(10), range.advance(14), range.advance(499)), (10, 1, 4, 485));
    }

    #[test]
    fn a_partition_that_comes_later_is_read_from_its_first_record() {
        for from in [None, Some(OffsetSpec::End), Some(OffsetSpec::BeforeEnd(3))] {
            let mut range = OffsetRange::of_new_partition(from);
            assert_eq!((range.begin, range.to), (0, i64::MAX), "{from:?}");
            assert!(range.has_begun(0, 1), "{from:?}");
        }
        assert!(!OffsetRange::of_new_partition(Some(OffsetSpec::Time(70))).has_begun(0, 69));
    }
}
