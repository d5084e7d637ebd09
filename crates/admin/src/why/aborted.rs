//! Whether the newest records of a topic are all aborted. No API tells that, so they are read twice: with and without isolation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client_sdk::internals::CollectMap as _;
use ottla_client_sdk::{Client, Isolation, Position, StartAt, TopicPartition};
use tokio::time::{Instant, timeout};

/// How many offsets of a partition are read, and in how many partitions.
const OFFSETS_MAX: i64 = 200;
const PARTITIONS_MAX: usize = 100;
const READING_MAX: Duration = Duration::from_secs(3);
/// How often to look whether a partition has only markers and aborted records left.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const FETCH_BYTES_MAX: usize = 4 << 20;

/// The timestamp, partition and offset of records.
type Records = BTreeSet<(i64, i32, i64)>;

/// The aborted records that were written after the last committed one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Aborted {
    pub count: usize,
    /// The time of the newest committed record, if one is among those that were read.
    pub committed_ms: Option<i64>,
}

/// `logs` has the start and the last stable offset of partitions. `None` if there are no such records, or not all could be read in time.
pub(super) async fn find(client: &Client, logs: &[(TopicPartition, i64, i64)]) -> Option<Aborted> {
    let filled: Vec<_> = logs.iter().filter(|(_, start, stable)| start < stable).collect();
    if filled.len() > PARTITIONS_MAX {
        return None;
    }
    let (all, committed) = tokio::join!(
        read(client, &filled, Isolation::Uncommitted),
        read(client, &filled, Isolation::Committed)
    );
    judge(&all?, &committed?)
}

fn judge(all: &Records, committed: &Records) -> Option<Aborted> {
    let newest = committed.last();
    let count = all.difference(committed).filter(|record| Some(*record) > newest).count();
    (count > 0).then_some(Aborted { count, committed_ms: newest.map(|(ms, ..)| *ms) })
}

async fn read(
    client: &Client,
    logs: &[&(TopicPartition, i64, i64)],
    isolation: Isolation,
) -> Option<Records> {
    let options = client.consumer().isolation(isolation).start_at(StartAt::Beginning).wait_max(POLL_INTERVAL);
    let mut consumer = options.fetch_bytes(FETCH_BYTES_MAX).prefetch_bytes(FETCH_BYTES_MAX).start().ok()?;
    let from = |start: i64, stable: i64| Position::Offset(start.max(stable - OFFSETS_MAX));
    consumer.assign(logs.iter().map(|(place, start, stable)| (place.clone(), from(*start, *stable))));
    let mut unread: BTreeMap<i32, (&TopicPartition, i64)> =
        logs.iter().map(|(place, _, stable)| (place.partition, (place, *stable))).collect_map();
    let (mut records, deadline) = (Records::new(), Instant::now() + READING_MAX);
    while !unread.is_empty() && Instant::now() < deadline {
        match timeout(POLL_INTERVAL, consumer.recv()).await {
            Ok(Ok(record)) => match unread.get(&record.partition()) {
                Some((_, stable)) if record.offset() < *stable => {
                    records.insert((record.timestamp_ms(), record.partition(), record.offset()));
                }
                Some((place, _)) => {
                    // It cannot fail for a partition that is assigned.
                    let _paused = consumer.pause(place);
                    unread.remove(&record.partition());
                }
                None => {}
            },
            Ok(Err(_error)) => break,
            Err(_elapsed) => unread.retain(|_, (place, stable)| consumer.position(place) < Some(*stable)),
        }
    }
    consumer.close().await;
    unread.is_empty().then_some(records)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_aborted_records_after_the_last_committed_one_count() {
        let all = Records::from([(10, 0, 0), (20, 1, 0), (30, 0, 2), (30, 0, 3)]);
        assert_eq!(judge(&all, &all), None);
        assert_eq!(judge(&all, &[(30, 0, 3)].into()), None);
        assert_eq!(judge(&all, &[(20, 1, 0)].into()), Some(Aborted { count: 2, committed_ms: Some(20) }));
        assert_eq!(judge(&all, &Records::new()), Some(Aborted { count: 4, committed_ms: None }));
    }
}
