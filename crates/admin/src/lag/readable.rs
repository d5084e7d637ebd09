//! Whether a consumer would get any record between an offset and the end of a log. Deleted records, transaction markers and aborted
//! records have offsets, too.
//!
//! A partition is examined once for all groups, from its end backwards. Most logs end with a record, so that one small fetch settles it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{BoxFuture, join_all};
use ottla_client_sdk::internals::{Peeked, SingleFetcher};
use ottla_client_sdk::{Admin, ConsumerRecord, Error, Isolation, Operation, Position, TopicPartition};
use tokio::time::timeout;

use super::ConsumedPartition;
use crate::lookups::{Leaders, Lookups, PATIENCE};
use crate::purge::Compaction;

/// A marker fits into the first fetch of a partition. Each later fetch may be 16 times as large.
const FIRST_BYTES: usize = 256;
const PARTITION_BYTES_MAX: usize = 4 << 20;
const FETCHES_MAX: usize = 16;

/// What is known of the records that a log has for `read_committed` consumers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readable {
    /// The log start offset; 0 if it was not looked up.
    pub start: i64,
    /// There is none from this offset to the end.
    pub none_from: Option<i64>,
    /// There is one at this offset.
    pub one_at: Option<i64>,
    /// Whether an examination was attempted. What is unknown then is due to a limit or an error, not to a missing permission.
    pub is_attempted: bool,
}

/// The examination of one partition.
struct Scan {
    found: Readable,
    end: i64,
    /// The offsets that are still in question. The highest is being examined.
    offsets: BTreeSet<i64>,
    /// Where to fetch next; `None` when the scan has ended.
    position: Option<i64>,
}

impl Scan {
    fn new(start: i64, end: i64, offsets: &[i64]) -> Scan {
        let offsets = offsets.iter().copied().chain([end - 1]).map(|offset| offset.max(start));
        let offsets: BTreeSet<i64> = offsets.filter(|offset| *offset < end).collect();
        Scan {
            found: Readable { start, ..Readable::default() },
            end,
            position: offsets.last().copied(),
            offsets,
        }
    }

    fn advance(&mut self, peeked: Option<Peeked>) {
        let until = self.found.none_from.unwrap_or(self.end);
        match peeked {
            None => self.position = None,
            Some(Peeked::Records(offset)) if offset < until => {
                (self.found.one_at, self.position) = (Some(offset), None)
            }
            // The last batch is too large for a marker, and aborted records would be followed by one.
            Some(Peeked::TooLarge) if until == self.end => self.found.one_at = self.position.take(),
            Some(Peeked::TooLarge | Peeked::Postponed) => {}
            Some(Peeked::NothingBefore(next)) if next < until => self.position = Some(next),
            Some(Peeked::Records(_) | Peeked::NothingBefore(_)) => {
                self.found.none_from = self.offsets.pop_last();
                self.position = self.offsets.last().copied();
            }
        }
    }
}

/// Sets `readable` in the partitions that seem to be behind, as far as the user may read them and their leaders respond in time.
pub(super) fn examine<'a>(
    admin: &'a Admin,
    leaders: &'a Leaders,
    mut partitions: Vec<&'a mut ConsumedPartition>,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let mut wanted: BTreeMap<TopicPartition, (i64, Vec<i64>)> = BTreeMap::new();
        partitions.retain(|it| !it.is_caught_up());
        for partition in &partitions {
            let Some(end) = partition.end else { continue };
            wanted.entry(partition.place.clone()).or_insert((end, Vec::new())).1.push(partition.next());
        }
        if wanted.is_empty() {
            return;
        }
        let (leaders, mut lookups) =
            (leaders.filtered(|it| wanted.contains_key(it)), Lookups::partial(admin, PATIENCE));
        let starts =
            lookups.offsets(&leaders, Position::Beginning, Isolation::Uncommitted).await.unwrap_or_default();
        let topics: BTreeSet<&str> = wanted.keys().map(|place| place.topic.as_str()).collect();
        let asked = topics.into_iter().map(|topic| TopicAccess::of(admin, topic)).collect();
        let access = BTreeMap::from_iter(lookups.all("topics", asked).await.unwrap_or_default());
        let is_permitted = |place: &TopicPartition| access.get(place.topic.as_str()).map(|it| it.may_read);
        let is_compacted = |topic: &str| access.get(topic).is_some_and(|it| it.is_compacted);

        let (fetcher, mut running) = (SingleFetcher::for_lag(admin), Vec::new());
        for (leader, places) in leaders.requests() {
            let scans = places.iter().filter_map(|place| {
                let (end, offsets) = wanted.get(place)?;
                let mut scan = Scan::new(starts.get(place)?.offset, *end, offsets);
                scan.position = scan.position.filter(|_| is_permitted(place) == Some(true));
                Some((place, scan))
            });
            running.push(run(&fetcher, leader, scans.collect(), &is_compacted));
        }
        let scans: BTreeMap<_, _> = join_all(running).await.into_iter().flatten().collect();
        for partition in partitions {
            partition.readable = scans.get(&partition.place).map(|scan| scan.found).unwrap_or_default();
            partition.readable.is_attempted = is_permitted(&partition.place) != Some(false);
        }
    })
}

struct TopicAccess {
    may_read: bool,
    /// False if the user may not describe the topic's settings.
    is_compacted: bool,
}

impl TopicAccess {
    /// A request without the permission would appear in the audit log and among the recent errors.
    async fn of<'a>(admin: &Admin, topic: &'a str) -> Result<(&'a str, TopicAccess), Error> {
        let operations = admin.topic_authorized_operations(topic).await?;
        let may_read = operations.contains(&Operation::Read);
        let is_compacted = may_read
            && operations.contains(&Operation::DescribeConfigs)
            && Compaction::of(admin, topic).await.is_some_and(|it| it != Compaction::None);
        Ok((topic, TopicAccess { may_read, is_compacted }))
    }
}

/// The first record that a `read_committed` consumer gets from `offset` on; `None` if it is not found within the limits.
pub(crate) async fn first_record(
    fetcher: &SingleFetcher,
    place: &TopicPartition,
    mut offset: i64,
) -> Result<Option<ConsumerRecord>, Error> {
    let mut bytes = FIRST_BYTES;
    for _ in 0..FETCHES_MAX {
        let mut fetched = fetcher.fetch(place, offset, bytes).await?;
        while let Some((records, next)) = fetched.next_batch()? {
            if let Some(record) = records.into_iter().find(|record| record.offset() >= offset) {
                return Ok(Some(record));
            }
            offset = offset.max(next);
        }
        if offset >= fetched.end {
            break;
        }
        bytes = (16 * bytes).min(PARTITION_BYTES_MAX);
    }
    Ok(None)
}

async fn run<'a>(
    fetcher: &SingleFetcher,
    leader: i32,
    mut scans: Vec<(&'a TopicPartition, Scan)>,
    is_compacted: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<(&'a TopicPartition, Scan)> {
    let fetches = async {
        let mut bytes = FIRST_BYTES;
        for _ in 0..FETCHES_MAX {
            let offsets: Vec<_> =
                scans.iter().filter_map(|(place, scan)| Some((*place, scan.position?))).collect();
            if offsets.is_empty() {
                break;
            }
            let Ok(peeked) = fetcher.peek(leader, &offsets, bytes, is_compacted).await else { break };
            for (place, scan) in &mut scans {
                scan.advance(peeked.get(*place).copied());
            }
            bytes = (16 * bytes).min(PARTITION_BYTES_MAX);
        }
    };
    // Offsets that are not settled by then count as unread records.
    let _late = timeout(PATIENCE, fetches).await;
    scans
}

#[cfg(test)]
mod tests {
    use Peeked::{NothingBefore, Postponed, Records, TooLarge};

    use super::*;

    /// Of a log from 10 to 100. Each step is the expected fetch offset, and the response.
    #[track_caller]
    fn scanned(offsets: &[i64], steps: &[(i64, Peeked)]) -> (Option<i64>, Option<i64>) {
        let mut scan = Scan::new(10, 100, offsets);
        for (position, peeked) in steps {
            assert_eq!(scan.position, Some(*position));
            scan.advance(Some(*peeked));
        }
        assert_eq!(scan.position, None);
        (scan.found.one_at, scan.found.none_from)
    }

    #[test]
    fn one_fetch_settles_a_log_that_ends_with_a_record() {
        for peeked in [Records(99), TooLarge] {
            assert_eq!(scanned(&[20, 50], &[(99, peeked)]), (Some(99), None));
        }
    }

    #[test]
    fn a_postponed_partition_is_fetched_again() {
        assert_eq!(scanned(&[20], &[(99, Postponed), (99, Records(99))]), (Some(99), None));
    }

    #[test]
    fn markers_and_aborted_records_are_scanned_until_a_group_has_a_record() {
        let steps = [
            (99, NothingBefore(100)),
            (50, TooLarge),
            (50, NothingBefore(70)),
            (70, NothingBefore(99)),
            (20, Records(29)),
        ];
        assert_eq!(scanned(&[15, 20, 50], &steps), (Some(29), Some(50)));
    }

    #[test]
    fn deleted_records_and_those_written_meanwhile_do_not_count() {
        assert_eq!(scanned(&[3], &[(99, Records(104)), (10, Records(104))]), (None, Some(10)));
        assert_eq!(Scan::new(100, 100, &[3]).position, None);
    }
}
