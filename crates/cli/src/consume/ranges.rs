//! Turns `--from`, `--to` and `--partitions` into the offsets to read.
//!
//! For a range of time these offsets hold all of its records, and others, which the printer leaves out. Brokers can look up the first
//! record at or after a time, but not the last one before a time. So only append times allow reading to stop before the end of the log.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use anyhow::{Result, bail};
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_admin::offset_spec::OffsetSpec;
use ottla_admin::time_range::TimeRange;
use ottla_admin::{omissions, times};
use ottla_client_sdk::internals::SingleFetcher;
use ottla_client_sdk::{Client, Error, Position, TimestampType, Topic, TopicPartition};

use super::ends::Ends;
use super::{ConsumeArgs, SEARCHES_AT_ONCE_MAX, tail};
use crate::arguments::Partitions;
use crate::output::remark;

/// How far append times may go back when another broker, with its own clock, becomes the leader.
const CLOCK_SKEW_MS_MAX: i64 = 5 * 60_000;

/// The offsets of a partition to show. The end may be unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OffsetRange {
    /// Where reading starts, and continues later. Wanted records may not exist yet.
    pub(super) begin: i64,
    from: i64,
    pub(super) to: i64,
}

impl OffsetRange {
    /// The part of `wanted` that is in the `log`. Its start may lie after the end of the log.
    fn within(wanted: Range<i64>, log: Range<i64>) -> OffsetRange {
        let (from, end) = (wanted.start.max(log.start), log.end.max(log.start));
        OffsetRange { begin: from.min(end), from, to: wanted.end.min(end) }
    }

    /// The range in a partition that was added later, and has no records before its first one.
    pub(super) fn of_new_partition(from: Option<OffsetSpec>) -> OffsetRange {
        OffsetRange { begin: 0, from: from.map_or(0, |from| from.offset(0, 0)), to: i64::MAX }
    }

    pub(super) fn contains(&self, offset: i64) -> bool {
        (self.from..self.to).contains(&offset)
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

fn places(args: &ConsumeArgs, topics: &[Arc<Topic>]) -> Result<Vec<TopicPartition>> {
    let mut places = Vec::new();
    for topic in topics {
        let indexes = Partitions::of(args.partitions.as_ref(), topic)?;
        places.extend(indexes.into_iter().map(|index| TopicPartition::new(&topic.name, index)));
    }
    Ok(places)
}

/// The ranges that have something to read, and the ends of all selected partitions. With `--follow` the ranges have no end.
pub(super) async fn ranges(
    args: &ConsumeArgs,
    topics: &[Arc<Topic>],
    client: &Client,
) -> Result<(BTreeMap<TopicPartition, OffsetRange>, Ends)> {
    let places = places(args, topics)?;
    let (admin, isolation) = (&client.admin(), args.isolation());
    let from = args.from.unwrap_or(OffsetSpec::Beginning);
    let to = args.to.unwrap_or(OffsetSpec::End);
    let at = |position| Vec::from_iter(places.iter().map(|place| (place.clone(), position)));
    let beginnings = admin.find_offsets(&at(Position::Beginning), isolation).await?;
    let ends = Ends::find(args, client, &beginnings).await?;
    check_offsets(from, to, args.follow, &ends)?;
    for (option, spec) in [("--from", from), ("--to", to)] {
        if let Some(deleted) = spec.deleted(beginnings.values().map(|found| found.offset)) {
            omissions::report(format!("{option}: {deleted}"));
        }
    }
    let firsts = match from {
        OffsetSpec::Time(ms) => admin.find_offsets(&at(Position::Timestamp(ms)), isolation).await?,
        _ => BTreeMap::new(),
    };
    let mut ranges = BTreeMap::new();
    for (place, beginning) in beginnings {
        let Some(end) = ends.offsets.get(&place) else { continue };
        let (beginning, end) = (beginning.offset, end.offset);
        let offset = |spec: OffsetSpec| {
            spec.offset(if spec == OffsetSpec::Beginning { beginning } else { end }, beginning)
        };
        let first = firsts.get(&place).filter(|found| found.timestamp_ms.is_some());
        let start = first.map_or(offset(from), |found| found.offset);
        ranges.insert(place, OffsetRange::within(start..offset(to), beginning..end));
    }
    let fetcher = SingleFetcher::new(client, isolation);
    if let OffsetSpec::Time(ms) = to {
        let later = Position::Timestamp(ms.saturating_add(CLOCK_SKEW_MS_MAX));
        let mut wanted = at(later);
        wanted.retain(|(place, _)| !ends.unconfirmed.contains(place));
        let laters = admin.find_offsets(&wanted, isolation).await?;
        let searches = ranges.iter_mut().filter_map(|(place, range)| {
            let later =
                laters.get(place).filter(|it| it.timestamp_ms.is_some() && range.contains(it.offset))?;
            Some(stop_at_append_time(&fetcher, place, range, later.offset))
        });
        stream::iter(searches).buffer_unordered(SEARCHES_AT_ONCE_MAX).try_collect::<()>().await?;
    }
    if let Some(count) = args.tail {
        keep_tails(&mut ranges, args.times(), count, &fetcher).await?;
    }
    if args.follow {
        ranges.values_mut().for_each(|range| range.to = i64::MAX);
    }
    ranges.retain(|_, range| range.from < range.to);
    Ok((ranges, ends))
}

/// An offset that is not there yet may be meant as the limit, or be waited for, unless it looks like a time.
fn check_offsets(from: OffsetSpec, to: OffsetSpec, follows: bool, ends: &Ends) -> Result<()> {
    let beyond = |spec: OffsetSpec| spec.beyond(ends.offsets.values().map(|end| end.log_end));
    for (option, spec) in [("--from", from), ("--to", to)] {
        if matches!(spec, OffsetSpec::Offset(offset) if times::likely_time(offset).is_some())
            && let Some(beyond) = beyond(spec)
        {
            bail!("{option}: {beyond}");
        }
    }
    if !follows && let Some(beyond) = beyond(from) {
        remark(&format!("ottla: --from: {beyond}"));
    }
    Ok(())
}

/// Ends the range at the record `later`, which is well after the end time, if the broker has set the timestamps from there on.
///
/// The records tell that, since reading the topic's configuration needs another permission, and it may have changed.
async fn stop_at_append_time(
    fetcher: &SingleFetcher,
    place: &TopicPartition,
    range: &mut OffsetRange,
    later: i64,
) -> Result<(), Error> {
    let has_append_time = |offset| async move {
        // After an error the whole log is read, which reports it if it lasts.
        let batch = fetcher.fetch(place, offset, 1).await.and_then(|mut fetched| fetched.next_batch());
        let first = batch.ok().flatten().and_then(|(records, _)| records.into_iter().next());
        first.is_some_and(|record| record.timestamp_type() == TimestampType::LogAppendTime)
    };
    if has_append_time(later).await {
        let last = tail::start(fetcher, place, later..range.to, TimeRange::default(), 1).await?;
        if has_append_time(last).await {
            range.to = later;
        }
    }
    Ok(())
}

/// Shortens each range to its last `count` records.
async fn keep_tails(
    ranges: &mut BTreeMap<TopicPartition, OffsetRange>,
    times: TimeRange,
    count: u64,
    fetcher: &SingleFetcher,
) -> Result<()> {
    let searches = ranges.iter_mut().map(|(place, range)| async move {
        let start = tail::start(fetcher, place, range.begin..range.to, times, count).await?;
        (range.begin, range.from) = (start, start);
        Ok(())
    });
    stream::iter(searches).buffer_unordered(SEARCHES_AT_ONCE_MAX).try_collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The range that follows a log from 10 to 500.
    fn range(from: i64) -> OffsetRange {
        OffsetRange { to: i64::MAX, ..OffsetRange::within(from..500, 10..500) }
    }

    #[test]
    fn what_is_not_there_yet_is_waited_for() {
        let later = range(1000);
        assert_eq!(later.begin, 500);
        assert!(!later.contains(500) && !later.contains(999) && later.contains(1000));
    }

    #[test]
    fn a_range_is_limited_to_the_log() {
        assert_eq!(OffsetRange::within(0..1000, 10..500), OffsetRange { begin: 10, from: 10, to: 500 });
        assert_eq!(OffsetRange::within(20..30, 10..500), OffsetRange { begin: 20, from: 20, to: 30 });
    }

    #[test]
    fn a_topic_that_is_created_again_is_wanted_from_its_first_record() {
        for (from, read) in [(500, 0), (1000, 0), (20, 30)] {
            let mut range = range(from);
            for offset in range.begin..range.begin + read {
                assert!(!range.restarts_at(offset) && range.contains(offset), "{from}");
                range.advance(offset);
            }
            assert!(range.restarts_at(0) && range.contains(0), "{from}");
            assert_eq!(range.advance(0), 1);
            assert!(!range.restarts_at(1) && range.contains(1), "{from}");
        }
    }

    #[test]
    fn offsets_without_a_record_count_as_read() {
        let mut range = range(0);
        assert_eq!((range.begin, range.advance(10), range.advance(14), range.advance(499)), (10, 1, 4, 485));
    }

    #[test]
    fn a_partition_that_comes_later_is_read_from_its_first_record() {
        for from in [None, Some(OffsetSpec::End), Some(OffsetSpec::BeforeEnd(3)), Some(OffsetSpec::Time(70))]
        {
            let range = OffsetRange::of_new_partition(from);
            assert_eq!(range, OffsetRange { begin: 0, from: 0, to: i64::MAX }, "{from:?}");
        }
    }
}
