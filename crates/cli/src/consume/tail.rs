//! `consume --tail`: finds where the last records of a partition start. Offsets cannot simply be counted, since transaction markers,
//! aborted records and the gaps of compaction have offsets, too.

use std::collections::VecDeque;
use std::ops::Range;

use ottla_admin::time_range::TimeRange;
use ottla_admin::units;
use ottla_client_sdk::internals::SingleFetcher;
use ottla_client_sdk::{Error, ErrorCode, TopicPartition};

use super::FETCH_BYTES_MAX;

pub(super) fn parse_count(text: &str) -> Result<u64, String> {
    units::parse_count(text).map_err(|why| format!("{why}; for a time, use --from 5m"))
}

/// The offset of the first of the last `count` records among `offsets` and `times`. Searches backwards in steps that double.
pub(super) async fn start(
    fetcher: &SingleFetcher,
    place: &TopicPartition,
    offsets: Range<i64>,
    times: TimeRange,
    count: u64,
) -> Result<i64, Error> {
    let (mut until, mut missing, mut step) = (offsets.end, count, count);
    while missing > 0 {
        if until.saturating_sub_unsigned(missing) <= offsets.start {
            return Ok(offsets.start);
        }
        let from = until.saturating_sub_unsigned(step).max(offsets.start);
        let found = match last_offsets(fetcher, place, from..until, times, missing).await {
            // Retention has deleted these records meanwhile. The reader continues at the new beginning.
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => return Ok(from),
            found => found?,
        };
        missing -= found.len() as u64;
        until = found.front().copied().filter(|_| missing == 0).unwrap_or(from);
        step = step.saturating_mul(2);
    }
    Ok(until)
}

/// The offsets of the last `count_max` records among `offsets` and `times`, or of all if there are fewer.
async fn last_offsets(
    fetcher: &SingleFetcher,
    place: &TopicPartition,
    offsets: Range<i64>,
    times: TimeRange,
    count_max: u64,
) -> Result<VecDeque<i64>, Error> {
    let (mut found, mut next) = (VecDeque::new(), offsets.start);
    while next < offsets.end {
        let mut fetched = fetcher.fetch(place, next, FETCH_BYTES_MAX).await?;
        while let Some((records, after)) = fetched.next_batch()? {
            let in_time = records.iter().filter(|it| times.contains(it.timestamp_ms()));
            for offset in in_time.map(|it| it.offset()).filter(|it| (next..offsets.end).contains(it)) {
                if found.len() as u64 == count_max {
                    found.pop_front();
                }
                found.push_back(offset);
            }
            if after >= offsets.end {
                break;
            }
        }
        if fetched.offsets.end <= next {
            break;
        }
        next = fetched.offsets.end;
    }
    Ok(found)
}
