//! Reads records for one request, within limits of time and bytes. Joins no group and creates no topic.

use std::time::Duration;

use ottla_client_sdk::{
    Client, Consumer, ConsumerRecord, Error, Isolation, Position, StartAt, TopicPartition,
};
use tokio::time::{Instant, timeout};

use super::content::{Contents, Decoding};
use super::scan::{Direction, Ranges, Row, Scan};
use super::standing;

const READ_TIME_MAX: Duration = Duration::from_secs(5);
const READ_BYTES_MAX: usize = 128 << 20;
/// What is fetched ahead, for all partitions together.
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
    pub async fn page<T>(
        &self,
        ranges: Ranges,
        direction: Direction,
        limits: Limits,
        decoding: &Decoding<'_>,
        pick: impl Fn(&ConsumerRecord, Contents) -> Option<(T, usize)>,
    ) -> Reading<T> {
        let mut reading = Reading {
            rows: Vec::new(),
            left: Ranges::new(),
            records_count: 0,
            bytes: 0,
            is_cut_short: false,
            error: None,
        };
        let partitions_count = ranges.len();
        let mut scan = Scan::new(ranges, direction, limits.rows);
        reading.error = self
            .fill(&mut scan, partitions_count, limits.kept_bytes, decoding, pick, &mut reading)
            .await
            .err();
        (reading.rows, reading.left) = scan.finish();
        standing::mark(self, &mut reading.rows).await;
        reading
    }

    /// The record at this offset of the log; `None` if it was compacted, or is the marker of a transaction.
    pub async fn one(&self, partition: i32, offset: i64) -> Result<Option<ConsumerRecord>, Error> {
        let (mut consumer, place) = (self.consumer(1)?, self.place(partition));
        consumer.assign([(place.clone(), Position::Offset(offset))]);
        // The consumer reports a leader that does not answer, and the request has a time limit.
        while consumer.position(&place).is_none_or(|position| position <= offset) {
            if let Ok(record) = timeout(QUIET, consumer.recv()).await {
                return Ok(Some(record?).filter(|record| record.offset() == offset));
            }
        }
        Ok(None)
    }

    async fn fill<T>(
        &self,
        scan: &mut Scan<T>,
        partitions_count: usize,
        kept_bytes_max: usize,
        decoding: &Decoding<'_>,
        pick: impl Fn(&ConsumerRecord, Contents) -> Option<(T, usize)>,
        reading: &mut Reading<T>,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + READ_TIME_MAX;
        let mut consumer = self.consumer(partitions_count)?;
        // The limits of bytes wait for the first complete window, or the next page would begin where this one did.
        let (mut has_advanced, mut kept_bytes) = (false, 0);
        let mut open = Ranges::new();
        loop {
            if open.is_empty() {
                open = scan.next_windows();
                if open.is_empty() {
                    return Ok(());
                }
                // Partitions that stayed assigned would stay paused.
                consumer.assign([]);
                consumer
                    .assign(open.iter().map(|(index, at)| (self.place(*index), Position::Offset(at.start))));
            }
            let is_full = reading.bytes >= READ_BYTES_MAX || kept_bytes >= kept_bytes_max;
            if Instant::now() >= deadline || (has_advanced && is_full) {
                reading.is_cut_short = true;
                return Ok(());
            }
            let mut complete = Vec::new();
            if let Ok(record) = timeout(QUIET, consumer.recv()).await {
                let record = record?;
                let Some(window) = open.get(&record.partition()) else { continue };
                if window.contains(&record.offset()) {
                    let bytes = memory_bytes(&record);
                    let row = pick(&record, decoding.of(&record).await).map(|(content, picked_bytes)| {
                        kept_bytes += picked_bytes;
                        Row::of(&record, content)
                    });
                    reading.records_count += 1;
                    reading.bytes += bytes;
                    scan.add(record.partition(), bytes, row);
                }
                if record.offset() >= window.end - 1 {
                    complete.push(record.partition());
                }
            } else {
                for (index, window) in &open {
                    if consumer.position(&self.place(*index)).is_some_and(|at| at >= window.end) {
                        complete.push(*index);
                    }
                }
            }
            for index in complete {
                open.remove(&index);
                scan.close_window(index);
                consumer.pause(&self.place(index))?;
                has_advanced = true;
            }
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
