//! The lag in time: the age of the first unread record, which has to be fetched for it.

use std::cmp::Reverse;
use std::time::Duration;

use futures_util::future::BoxFuture;
use ottla_client_sdk::{Client, Error, Position, StartAt};
use tokio::time::{Instant, timeout};

use super::ConsumedPartition;
use crate::times::now_ms;

/// The most partitions whose first unread record is fetched for its timestamp: those with the most lag.
pub const TIMED_PARTITIONS_MAX: usize = 50;
const TIMING_MAX: Duration = Duration::from_secs(2);
/// How often to look whether a partition has only markers and aborted records left.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const FETCH_BYTES_MAX: usize = 1 << 20;
const PARTITION_BYTES_MAX: usize = 16 << 10;

/// Adds lags in time. They stay unknown in topics that the user may not read.
pub fn measure_time<'a>(client: &'a Client, partitions: &'a mut [ConsumedPartition]) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let mut behind = Vec::new();
        for partition in partitions {
            match (partition.unread(), partition.committed) {
                (Some(0), _) => partition.lag_ms = Some(0),
                (Some(_), Some(_)) if partition.readable.is_attempted => {
                    behind.push((partition.next(), partition))
                }
                _ => {}
            }
        }
        behind.sort_by_key(|(_, partition)| Reverse(partition.unread()));
        behind.truncate(TIMED_PARTITIONS_MAX);
        if behind.is_empty() {
            return;
        }
        let options = client.consumer().start_at(StartAt::Beginning).wait_max(POLL_INTERVAL);
        let options = options.fetch_bytes(FETCH_BYTES_MAX).prefetch_bytes(FETCH_BYTES_MAX);
        let Ok(mut consumer) = options.partition_bytes(PARTITION_BYTES_MAX).start() else { return };
        consumer.assign(
            behind.iter().map(|(offset, partition)| (partition.place.clone(), Position::Offset(*offset))),
        );
        let deadline = Instant::now() + TIMING_MAX;
        while !behind.is_empty() && Instant::now() < deadline {
            let received = timeout(POLL_INTERVAL, consumer.recv()).await;
            behind.retain_mut(|(_, consumed)| {
                let place = &consumed.place;
                let is_here = |topic: &str, partition| place.topic == topic && place.partition == partition;
                match &received {
                    Ok(Ok(record)) if is_here(record.topic(), record.partition()) => {
                        let known = Some(record.timestamp_ms()).filter(|ms| *ms >= 0);
                        consumed.lag_ms = known.map(|ms| (now_ms() - ms).max(0));
                    }
                    Ok(Err(Error::Topic { topic, .. })) if is_here(topic, place.partition) => {}
                    Ok(Err(Error::Partition { topic, partition, .. })) if is_here(topic, *partition) => {}
                    Err(_elapsed) if consumed.end.is_some() && consumer.position(place) >= consumed.end => {
                        consumed.lag_ms = Some(0);
                    }
                    _ => return true,
                }
                // It cannot fail for a partition that is assigned.
                let _paused = consumer.pause(place);
                false
            });
        }
        consumer.close().await;
    })
}
