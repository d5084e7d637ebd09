//! Keeps the states of idempotent producers within their budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::metrics::budgets::{Level, Limit};
use ottla_partition::Partition;
use ottla_storage::producers::ACTIVE_MS;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::every;
use crate::partitions::Partitions;

/// The states are counted so often that clients who add this many per second stay below half of the limit in between.
const NEW_PER_SECOND: u64 = 100_000;
const DISCARDED: &str = "too many idempotent producers: the state of some was discarded, so that records which they send again may be duplicated";

pub(super) fn start(partitions: &Arc<Partitions>, stop: &CancellationToken) -> JoinHandle<()> {
    let (count_max, count) = (partitions.config.producers_max(), Arc::new(AtomicU64::new(0)));
    let level = move |count: &AtomicU64| Level::of(count.load(Ordering::Relaxed), count_max as u64);
    partitions.metrics.budgets.watch_part(Limit::PRODUCERS, &count, level);
    let period = Duration::from_millis(count_max as u64 * 500 / NEW_PER_SECOND);
    every(period, partitions, stop, move |partitions| {
        count.store(bound(partitions, count_max) as u64, Ordering::Relaxed)
    })
}

/// Recovery finds the producers again that were forgotten since a log's last snapshot.
pub(crate) struct Recovered {
    count: AtomicUsize,
    count_max: usize,
    partitions_count: usize,
}

impl Recovered {
    pub(crate) fn new(count_max: usize, partitions_count: usize) -> Recovered {
        Recovered { count: AtomicUsize::new(0), count_max, partitions_count }
    }

    /// Once there are more than a running broker keeps, each further partition keeps only its share of the most recent ones.
    pub(crate) fn add(&self, partition: &Partition) {
        let own = partition.with_open_log(|log| log.producers().len()).unwrap_or(0);
        let before = self.count.fetch_add(own, Ordering::Relaxed);
        if before + own > 2 * self.count_max {
            if before <= 2 * self.count_max {
                tracing::warn!("{DISCARDED}");
            }
            partition.retention().bound_producers(2 * self.count_max / self.partitions_count, i64::MAX);
        }
    }
}

/// Forgets producers while all partitions together remember more than `count_max`. Each partition has a limit of its own, but a client with
/// many partitions could reach it in all of them. So the partitions that remember most forget some, and the others lose none. Recently
/// active producers are forgotten only beyond twice `count_max`. Returns how many there were before.
pub fn bound(partitions: &Partitions, count_max: usize) -> usize {
    let counts = producer_counts(partitions);
    let sum = counts.iter().sum();
    if forget_beyond(partitions, counts, count_max, now_ms() - ACTIVE_MS).is_some()
        && let Some(forgotten) =
            forget_beyond(partitions, producer_counts(partitions), 2 * count_max, i64::MAX)
    {
        tracing::warn!(forgotten, "{DISCARDED}");
    }
    sum
}

fn producer_counts(partitions: &Partitions) -> Vec<usize> {
    let count = |(_, partition): (i32, &Arc<Partition>)| partition.with_open_log(|log| log.producers().len());
    partitions.topics.all().iter().flat_map(|topic| topic.partitions()).filter_map(count).collect()
}

/// Forgets producers beyond `count_max`, except those that have written since `before_ms`. Returns how many; `None` if there were not more.
fn forget_beyond(
    partitions: &Partitions,
    counts: Vec<usize>,
    count_max: usize,
    before_ms: i64,
) -> Option<usize> {
    let each_max = bound_of_each(counts, count_max)?;
    let topics = partitions.topics.all();
    let forgotten = topics
        .iter()
        .flat_map(|topic| topic.partitions())
        .filter_map(|(_, partition)| partition.retention().bound_producers(each_max, before_ms));
    Some(forgotten.sum())
}

/// The limit for each, with which all together have at most `sum_max`; `None` if they do not have more anyway.
fn bound_of_each(mut counts: Vec<usize>, sum_max: usize) -> Option<usize> {
    counts.sort_unstable();
    let mut left = sum_max;
    for (index, count) in counts.iter().enumerate() {
        // What the smaller ones do not need is left for the others.
        let share = left / (counts.len() - index);
        if *count > share {
            return Some(share);
        }
        left -= count;
    }
    None
}
