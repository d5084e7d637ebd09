//! Reads records for one request, within limits of time and bytes. Joins no group and creates no topic.

use std::ops::Range;
use std::time::Duration;

use axum::http::StatusCode;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ottla_admin::omissions;
use ottla_client_sdk::internals::{Fetched, SingleFetcher};
use ottla_client_sdk::{
    Client, Consumer, ConsumerRecord, Error, ErrorCode, Isolation, Position, StartAt, TopicPartition,
};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, timeout_at};

use super::budget;
use super::scan::{Direction, Ranges, Row, Scan};
use super::standing;
use super::window::Window;
use crate::page::Failure;

const READ_TIME_MAX: Duration = Duration::from_secs(5);
const READ_BYTES_MAX: usize = 128 << 20;
const FETCHES_AT_ONCE_MAX: usize = 16;
/// What a consumer fetches ahead, for all partitions together.
const FETCH_BYTES_MAX: usize = 4 << 20;
/// What a record or a header counts for besides its contents, so that empty ones are not free.
const OVERHEAD_BYTES: usize = 32;
/// Markers and gaps move a position without a record. After this long without one, the positions are looked at.
pub(super) const QUIET: Duration = Duration::from_millis(10);

/// Where a page ends, besides the limits of all reading.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub rows: usize,
    /// Of what is picked.
    pub kept_bytes: usize,
}

/// What has been read for a page.
pub(super) struct Reading<T> {
    pub rows: Vec<Row<T>>,
    /// The offsets for further pages.
    pub left: Ranges,
    pub records_count: usize,
    pub bytes: usize,
    /// Whether a limit was reached before the page was complete.
    pub is_cut_short: bool,
    pub error: Option<Error>,
    /// The first offsets that were too large to be read, with their partition, and how many there were in all.
    oversized: Option<(i32, Range<i64>, i64)>,
}

impl<T> Reading<T> {
    fn skip(&mut self, partition: i32, offsets: Range<i64>, bytes: usize) {
        self.bytes += bytes;
        let count = offsets.end - offsets.start;
        if count > 0 {
            self.oversized.get_or_insert((partition, offsets, 0)).2 += count;
        }
    }
}

pub(super) struct Reader<'a> {
    pub client: &'a Client,
    pub topic: &'a str,
    pub isolation: Isolation,
}

impl Reader<'_> {
    /// The offsets from `start` to the end of each partition.
    pub async fn ranges(&self, partitions: &[i32], start: Position) -> Result<Ranges, Error> {
        let at =
            |position| -> Vec<_> { partitions.iter().map(|index| (self.place(*index), position)).collect() };
        let admin = self.client.admin();
        let starts = admin.find_offsets(&at(start), self.isolation).await?;
        let ends = admin.find_offsets(&at(Position::End), self.isolation).await?;
        let both = starts.iter().zip(ends.values());
        Ok(both.map(|((place, start), end)| (place.partition, start.offset..end.offset)).collect())
    }

    /// One page of the records in `ranges` of which `pick` makes something, with the bytes that this counts for.
    pub async fn page<T, F: Future<Output = Option<(T, usize)>>>(
        &self,
        ranges: Ranges,
        direction: Direction,
        limits: Limits,
        pick: impl Fn(ConsumerRecord) -> F,
    ) -> Reading<T> {
        let mut reading = Reading {
            rows: Vec::new(),
            left: Ranges::new(),
            records_count: 0,
            bytes: 0,
            is_cut_short: false,
            error: None,
            oversized: None,
        };
        let mut scan = Scan::new(ranges, direction, limits.rows);
        reading.error = self.fill(&mut scan, limits.kept_bytes, pick, &mut reading).await.err();
        (reading.rows, reading.left) = scan.finish();
        if let Some((partition, offsets, count)) = &reading.oversized {
            let others = count - (offsets.end - offsets.start);
            let others =
                if others > 0 { format!(". The same applies to {others} more") } else { String::new() };
            omissions::report(budget::too_large(self.client, *partition, offsets) + &others);
        }
        standing::mark(self, &mut reading.rows).await;
        reading
    }

    /// The record at this offset of the log; `None` if it was compacted, or is the marker of a transaction.
    pub async fn one(&self, partition: i32, offset: i64) -> Result<Option<ConsumerRecord>, Failure> {
        let (fetcher, place) = (SingleFetcher::new(self.client, self.isolation), self.place(partition));
        let too_large = || {
            let text = format!(
                "This record exists, but {}.",
                budget::too_large(self.client, partition, &(offset..offset + 1))
            );
            Failure::new(StatusCode::UNPROCESSABLE_ENTITY, "Record too large", text)
        };
        let mut fetched = fetcher.fetch(&place, offset, 1).await?;
        let batch = fetched
            .next_batch()
            .map_err(|error| fetched.skip_oversized().map_or_else(|| error.into(), |_| too_large()))?;
        match batch.and_then(|(records, _)| records.into_iter().find(|record| record.offset() == offset)) {
            Some(record) if memory_bytes(&record) > budget::record_bytes_max(self.client) => Err(too_large()),
            record => Ok(record),
        }
    }

    async fn fill<T, F: Future<Output = Option<(T, usize)>>>(
        &self,
        scan: &mut Scan<T>,
        kept_bytes_max: usize,
        pick: impl Fn(ConsumerRecord) -> F,
        reading: &mut Reading<T>,
    ) -> Result<(), Error> {
        let (deadline, record_bytes_max) =
            (Instant::now() + READ_TIME_MAX, budget::record_bytes_max(self.client));
        let fetcher = SingleFetcher::new(self.client, self.isolation);
        // The limits of bytes wait for the first complete window, or the next page would begin where this one did.
        let (mut has_advanced, mut kept_bytes) = (false, 0);
        let (mut waiting, mut fetches) = (Vec::new(), FuturesUnordered::new());
        loop {
            if waiting.is_empty() && fetches.is_empty() {
                waiting = scan.next_windows();
                if waiting.is_empty() {
                    return Ok(());
                }
            }
            let is_full = reading.bytes >= READ_BYTES_MAX || kept_bytes >= kept_bytes_max;
            if Instant::now() >= deadline || (has_advanced && is_full) {
                break;
            }
            while fetches.len() < FETCHES_AT_ONCE_MAX
                && let Some((partition, window)) = waiting.pop()
            {
                fetches.push(self.fetch(&fetcher, partition, window));
            }
            let Ok(Some(result)) = timeout_at(deadline, fetches.next()).await else { break };
            let (partition, mut window, mut fetched) = result?;
            while window.next_fetch().is_some()
                && Instant::now() < deadline
                && let Some(fetched) = &mut fetched
            {
                let (mut records, next) = match fetched.next_batch() {
                    Ok(Some(batch)) => batch,
                    Ok(None) => break,
                    Err(error) => {
                        let offsets = fetched.skip_oversized().ok_or(error)?;
                        let wanted =
                            offsets.start.max(window.offsets.start)..offsets.end.min(window.offsets.end);
                        reading.skip(partition, wanted, record_bytes_max);
                        (Vec::new(), offsets.end)
                    }
                };
                if window.direction == Direction::Backward {
                    records.reverse();
                }
                for record in records {
                    if !window.wants(record.offset()) {
                        continue;
                    }
                    let bytes = memory_bytes(&record);
                    if bytes > record_bytes_max {
                        reading.skip(partition, record.offset()..record.offset() + 1, bytes);
                        continue;
                    }
                    let picked = pick(record.clone()).await;
                    kept_bytes += picked.as_ref().map_or(0, |(_, bytes)| *bytes);
                    reading.records_count += 1;
                    reading.bytes += bytes;
                    window.add(bytes, picked.map(|(content, bytes)| (Row::of(&record, content), bytes)));
                    if Instant::now() >= deadline {
                        window.stop_at(record.offset());
                    }
                    // The thread may be a broker's.
                    consume_budget().await;
                }
                window.advance_to(next);
            }
            if window.next_fetch().is_some() {
                waiting.push((partition, window));
            } else {
                scan.close_window(partition, window);
                has_advanced = true;
            }
        }
        reading.is_cut_short = true;
        Ok(())
    }

    /// Fetches the next part of a window. There is none if retention has deleted it meanwhile.
    async fn fetch<T>(
        &self,
        fetcher: &SingleFetcher,
        partition: i32,
        mut window: Window<T>,
    ) -> Result<(i32, Window<T>, Option<Fetched>), Error> {
        let (offset, bytes_max) = window.next_fetch().expect("complete windows are closed");
        match fetcher.fetch(&self.place(partition), offset, bytes_max).await {
            Ok(fetched) => {
                window.start_fetch(&fetched.offsets, fetched.size_bytes);
                Ok((partition, window, Some(fetched)))
            }
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                let log = self.ranges(&[partition], Position::Beginning).await?.remove(&partition);
                window.advance_to(log.filter(|log| log.start > offset).ok_or(error)?.start);
                Ok((partition, window, None))
            }
            Err(error) => Err(error),
        }
    }

    pub fn consumer(&self, partitions_count: usize) -> Result<Consumer, Error> {
        self.client
            .consumer()
            .isolation(self.isolation)
            .start_at(StartAt::Beginning)
            .wait_max(QUIET)
            .fetch_bytes(FETCH_BYTES_MAX)
            .prefetch_bytes(FETCH_BYTES_MAX)
            .partition_bytes((FETCH_BYTES_MAX / partitions_count.max(4)).max(16 << 10))
            .start()
    }

    pub fn place(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(self.topic, partition)
    }
}

/// What a record counts for in limits.
pub(super) fn memory_bytes(record: &ConsumerRecord) -> usize {
    size_bytes(record) + (1 + record.headers().len()) * OVERHEAD_BYTES
}

/// Of key, value and headers.
pub(super) fn size_bytes(record: &ConsumerRecord) -> usize {
    let size = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers: usize = record.headers().map(|(name, value)| name.len() + size(value)).sum();
    size(record.key()) + size(record.value()) + headers
}
