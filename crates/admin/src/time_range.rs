//! Detects when the offsets that two times select do not hold exactly the records between these times.
//!
//! A time selects the first record with that timestamp or a later one. So no record of the range lies before
//! the start offset, but older records may follow it, and records of the range may follow the end offset.
//! Brokers cannot look up those late records, and the rest of the log may be large, so it is sampled.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use ottla_client_sdk::internals::SingleFetcher;
use ottla_client_sdk::{Client, ConsumerRecord, Error, Isolation, TimestampType, TopicPartition};
use ottla_protocol::text::counted;

use crate::offset_spec::OffsetSpec;
use crate::times::time_text;
use crate::units::{count_text, duration_text};

/// The size of the sample of all partitions. Each partition contributes at least one batch.
const SAMPLE_BYTES: usize = 16 << 20;
const PARTITION_BYTES_MAX: usize = 4 << 20;
/// Maximum number of fetches directly after an end offset. Tiered storage may return empty responses first.
const FETCHES_MAX: usize = 8;
/// Number of evenly spaced fetches from the remainder of a partition, which reveal a later backfill.
const SPOT_CHECKS: i64 = 4;
const PARTITIONS_AT_ONCE: usize = 8;

/// Timestamps in milliseconds since 1970. The end is exclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeRange {
    pub from_ms: Option<i64>,
    pub to_ms: Option<i64>,
}

impl TimeRange {
    /// A position that is not a time leaves its side of the range open.
    pub fn of(from: Option<OffsetSpec>, to: Option<OffsetSpec>) -> TimeRange {
        let time = |spec| if let Some(OffsetSpec::Time(ms)) = spec { Some(ms) } else { None };
        TimeRange { from_ms: time(from), to_ms: time(to) }
    }

    pub fn contains(self, timestamp_ms: i64) -> bool {
        self.from_ms.is_none_or(|from_ms| timestamp_ms >= from_ms)
            && self.to_ms.is_none_or(|to_ms| timestamp_ms < to_ms)
    }

    /// The filter that selects exactly this range. Shells leave it unchanged within double quotes.
    pub fn filter(self) -> String {
        let conditions =
            [(">=", self.from_ms), ("<", self.to_ms)].into_iter().filter_map(|(operator, ms)| {
                let time = time_text(ms?).map_or(ms?.to_string(), |text| format!("'{text}'"));
                Some(format!("record.timestamp {operator} {time}"))
            });
        conditions.collect::<Vec<_>>().join(" and ")
    }
}

/// Collects evidence of out-of-order timestamps that affect a time range.
#[derive(Debug)]
pub struct OrderCheck {
    range: TimeRange,
    /// Number of records in the result whose timestamps are outside the range.
    outside: i64,
    lateness: BTreeMap<TopicPartition, Lateness>,
    samples: Vec<Sample>,
    failure: Option<String>,
}

impl OrderCheck {
    pub fn new(range: TimeRange) -> OrderCheck {
        OrderCheck { range, outside: 0, lateness: BTreeMap::new(), samples: Vec::new(), failure: None }
    }

    pub fn range(&self) -> TimeRange {
        self.range
    }

    /// Takes the records between the selected offsets, in any order. `is_match` marks those in the result.
    pub fn observe(&mut self, record: &ConsumerRecord, is_match: bool) {
        self.outside += i64::from(is_match && !self.range.contains(record.timestamp_ms()));
        if self.range.to_ms.is_some() {
            let place = TopicPartition { topic: record.topic_name().clone(), partition: record.partition() };
            self.lateness.entry(place).or_default().add(record.offset(), record.timestamp_ms());
        }
    }

    /// Samples `rest`, the offsets from the end of the range to the end of each partition. An error or a
    /// timeout becomes part of the finding.
    pub async fn probe(
        &mut self,
        client: &Client,
        isolation: Isolation,
        rest: &[(TopicPartition, Range<i64>)],
        within: Duration,
    ) {
        if self.range.to_ms.is_none() {
            return;
        }
        let fetcher = SingleFetcher::new(client, isolation);
        let mut reads = Vec::new();
        for (place, offsets) in rest.iter().filter(|(_, offsets)| !offsets.is_empty()) {
            let bytes_max = (SAMPLE_BYTES / rest.len()).min(PARTITION_BYTES_MAX);
            reads.push(Sample::new(self.range, offsets.clone()).read(&fetcher, place, bytes_max));
        }
        let mut reads = stream::iter(reads).buffer_unordered(PARTITIONS_AT_ONCE);
        let all = async {
            while let Some(read) = reads.next().await {
                match read {
                    Ok(sample) if sample.bytes > 0 => self.samples.push(sample),
                    // Compaction has removed these records.
                    Ok(sample) if sample.unread.is_empty() => {}
                    Ok(_) => self.failure = Some("a broker returned no records in time".to_owned()),
                    Err(error) => self.failure = Some(error.to_string()),
                }
            }
        };
        if tokio::time::timeout(within, all).await.is_err() {
            self.failure = Some("the check timed out".to_owned());
        }
    }

    /// Describes how the result differs from the time range, or may differ from it.
    pub fn finding(&self) -> Option<String> {
        let records = |count| counted(count_text(count), "record");
        let missing: i64 = self.samples.iter().map(|sample| sample.missing).sum();
        // Producers usually write to all partitions, so a delay in one can also occur in the others.
        let lateness = self.lateness.values().chain(self.samples.iter().map(|sample| &sample.lateness));
        let late_ms = lateness.map(|lateness| lateness.ms_max).max().unwrap_or(0);
        let gap_ms = self.samples.iter().filter_map(|sample| sample.gap_ms).min();
        let mut effects = Vec::new();
        if self.outside > 0 {
            effects.push(format!("includes {} from outside the time range", records(self.outside)));
        }
        if missing > 0 {
            let bound = if gap_ms.is_some() || self.failure.is_some() { "at least " } else { "" };
            effects.push(format!("leaves out {bound}{} of the time range", records(missing)));
        } else if late_ms > 0
            && gap_ms.is_some_and(|gap_ms| Some(gap_ms.saturating_sub(late_ms)) < self.range.to_ms)
        {
            effects.push(format!(
                "may leave out records of the time range, since records arrive up to {} late",
                duration_text(late_ms)
            ));
        }
        let disorder = (!effects.is_empty())
            .then(|| format!("timestamps are out of order: the selection {}", effects.join(", and ")));
        let failure = self
            .failure
            .as_ref()
            .map(|reason| format!("cannot check for records of the time range that arrived late: {reason}"));
        disorder.into_iter().chain(failure).reduce(|first, second| format!("{first}; {second}"))
    }

    /// Says that the sample cannot rule out late records. It only matters if there is no finding.
    pub fn caveat(&self) -> Option<String> {
        let is_open = self.samples.iter().any(|sample| sample.gap_ms.is_some() && sample.has_create_time);
        is_open.then(|| {
            "records that arrived late may be missing, because the log after the end time was only sampled".to_owned()
        })
    }
}

/// Measures how far a partition's timestamps fall behind those at lower offsets.
#[derive(Debug, Default)]
struct Lateness {
    /// The offset and timestamp of the last record that was in order.
    reference: Option<(i64, i64)>,
    ms_max: i64,
}

impl Lateness {
    fn add(&mut self, offset: i64, timestamp_ms: i64) {
        if timestamp_ms < 0 {
            return;
        }
        let (other_offset, other_ms) = self.reference.unwrap_or((offset, timestamp_ms));
        let late_ms = if offset > other_offset { other_ms - timestamp_ms } else { timestamp_ms - other_ms };
        if late_ms <= 0 {
            self.reference = Some((offset, timestamp_ms));
        }
        self.ms_max = self.ms_max.max(late_ms);
    }
}

/// The records that were sampled after the end offset of one partition.
#[derive(Debug)]
struct Sample {
    range: TimeRange,
    unread: Range<i64>,
    bytes: usize,
    /// Number of records whose timestamps are in the range.
    missing: i64,
    lateness: Lateness,
    /// The highest timestamp before the first skipped offset; `None` if all offsets were read.
    gap_ms: Option<i64>,
    /// Whether producers have set timestamps. A record with the time of its arrival cannot be late.
    has_create_time: bool,
}

impl Sample {
    fn new(range: TimeRange, unread: Range<i64>) -> Sample {
        Sample {
            range,
            unread,
            bytes: 0,
            missing: 0,
            lateness: Lateness::default(),
            gap_ms: None,
            has_create_time: false,
        }
    }

    async fn read(
        mut self,
        fetcher: &SingleFetcher,
        place: &TopicPartition,
        bytes_max: usize,
    ) -> Result<Sample, Error> {
        for _ in 0..FETCHES_MAX {
            self.fetch(fetcher, place, bytes_max / 4).await?;
            if self.unread.is_empty() {
                return Ok(self);
            }
            if self.bytes > bytes_max / 8 {
                break;
            }
        }
        self.gap_ms = self.lateness.reference.map(|(_, ms)| ms).or(self.range.to_ms);
        for checks_left in (1..=SPOT_CHECKS).rev() {
            if self.unread.is_empty() || self.bytes >= bytes_max {
                break;
            }
            self.unread.start += (self.unread.end - 1 - self.unread.start) / checks_left;
            self.fetch(fetcher, place, bytes_max / 64).await?;
        }
        Ok(self)
    }

    async fn fetch(
        &mut self,
        fetcher: &SingleFetcher,
        place: &TopicPartition,
        bytes_max: usize,
    ) -> Result<(), Error> {
        let mut fetched = fetcher.fetch(place, self.unread.start, bytes_max.max(1)).await?;
        while let Some((records, _)) = fetched.next_batch()? {
            records.iter().for_each(|record| self.add(record.offset(), record.timestamp_ms()));
            self.has_create_time |=
                records.first().is_some_and(|it| it.timestamp_type() == TimestampType::CreateTime);
            // The console may share its threads with a broker, and the timeout needs a chance to expire.
            tokio::task::yield_now().await;
        }
        self.bytes += fetched.size_bytes;
        self.unread.start = self.unread.start.max(fetched.offsets.end);
        Ok(())
    }

    fn add(&mut self, offset: i64, timestamp_ms: i64) {
        if self.unread.contains(&offset) && timestamp_ms >= 0 {
            self.missing += i64::from(self.range.contains(timestamp_ms));
            self.lateness.add(offset, timestamp_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RANGE: TimeRange = TimeRange { from_ms: Some(100), to_ms: Some(200) };

    /// The finding for these timestamps after the end offset.
    fn finding(timestamps: &[i64], reaches_end: bool) -> String {
        let mut sample = Sample::new(RANGE, 0..100);
        (0..).zip(timestamps).for_each(|(offset, ms)| sample.add(offset, *ms));
        sample.gap_ms = timestamps.iter().max().copied().filter(|_| !reaches_end);
        OrderCheck { samples: vec![sample], ..OrderCheck::new(RANGE) }.finding().unwrap_or_default()
    }

    #[test]
    fn harmless_disorder_is_not_reported() {
        assert_eq!(finding(&[200, 200, -1, 201], false), "");
        assert_eq!(finding(&[205, 200, 900], false), "");
        assert_eq!(finding(&[200, 99], true), "");
    }

    #[test]
    fn a_sample_gives_no_exact_count() {
        assert!(finding(&[200, 199, 100, 99], true).contains("leaves out 2 records"));
        assert!(finding(&[200, 199], false).contains("leaves out at least 1 record "));
        assert!(finding(&[200, 99], false).contains("may leave out"));
    }

    #[test]
    fn lateness_is_measured_in_both_directions() {
        for (timestamps, expected) in [([1, 2, 2, 9], 0), ([1, 9, 5, 3], 6)] {
            for offsets in [[0, 1, 2, 3], [3, 2, 1, 0]] {
                let mut lateness = Lateness::default();
                offsets.into_iter().for_each(|offset| lateness.add(offset, timestamps[offset as usize]));
                assert_eq!(lateness.ms_max, expected, "{timestamps:?} {offsets:?}");
            }
        }
    }
}
