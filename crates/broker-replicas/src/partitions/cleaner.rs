//! Compacts this broker's logs one at a time, the dirtiest first, as Kafka does (`log.cleaner.*`). Considers only topics with
//! `cleanup.policy` compact: sleeps while there are none, and for `log.cleaner.backoff.ms` when none is dirty enough. Wakes up when such a
//! topic is added or removed, or when the cleaner's settings change.
//!
//! Compaction needs space for a copy of the segments that it cleans. If the disk is too full, it retries as
//! soon as there is room, and at least every four minutes. It retries after an hour if another error occurs.
//! Both times scale with `log.cleaner.backoff.ms`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_node::config::effective::{CleanerConfig, DynamicConfig};
use ottla_cluster::clock_guard::GuardedTime;
use ottla_cluster::image::MetadataImage;
use ottla_partition::{Partition, PartitionKey};
use ottla_storage::compaction::{CleaningError, CleaningOptions, KeyHash};
use ottla_transport::token_bucket::{Rate, TokenBucket};
use tokio_util::sync::CancellationToken;

use crate::disks::logs::Logs;
use crate::limits::{NO_ROOM_BACKOFFS_MAX, UNCLEANABLE_BACKOFFS};
use crate::partitions::Partitions;

/// Minimum time between two searches for a dirty log.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// For how long a cleaning saves up the rate that it does not use.
const THROTTLE_BURST: Duration = Duration::from_millis(100);
/// A throttled cleaning notices within this time that the broker stops.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Cleans until `stop` is cancelled.
pub async fn run(partitions: Arc<Partitions>, stop: CancellationToken) {
    if !partitions.config.log_cleaner_enable {
        return;
    }
    let mut cleaner = Cleaner {
        hash: KeyHash::random(),
        uncleanable: BTreeMap::new(),
        shortages: BTreeMap::new(),
        served: BTreeSet::new(),
    };
    let mut images = partitions.images.clone();
    while !stop.is_cancelled() {
        let config = DynamicConfig::resolve(&partitions.config, &partitions.image()).cleaner;
        let has_topics = !partitions.topics.compacted.all().is_empty();
        if has_topics {
            let (shared, stopping, settings) = (partitions.clone(), stop.clone(), config.clone());
            let round = tokio::task::spawn_blocking(move || {
                let outcome = cleaner.clean_one(&shared, &settings, &stopping);
                (cleaner, outcome)
            });
            let (back, outcome) = match round.await {
                Ok(done) => done,
                Err(error) => {
                    tracing::error!(%error, "the log cleaner panicked: logs are not compacted until the broker is restarted");
                    return;
                }
            };
            cleaner = back;
            if outcome.is_continue() {
                continue;
            }
        }
        let is_set_anew =
            |image: &Arc<MetadataImage>| DynamicConfig::resolve(&partitions.config, image).cleaner != config;
        // All branches are cancel-safe.
        tokio::select! {
            () = tokio::time::sleep(config.backoff.max(BACKOFF_MIN)), if has_topics => {}
            () = partitions.topics.compacted.changed() => {}
            Ok(_) = images.wait_for(is_set_anew) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// What the cleaner keeps from one cleaning to the next.
struct Cleaner {
    hash: KeyHash,
    /// Logs that could not be cleaned, and when that was logged. Each is skipped for `UNCLEANABLE_BACKOFFS`, and counts as uncleanable
    /// until it is clean.
    uncleanable: BTreeMap<PartitionKey, Instant>,
    /// Log directories without space for a cleaning, by index, until all logs there that need as much are clean.
    shortages: BTreeMap<usize, Shortage>,
    /// Logs that were cleaned or failed since a cleaning has failed. The other logs come first, since a failing one may fail again and
    /// again.
    served: BTreeSet<PartitionKey>,
}

/// A log directory without space for a cleaning. Each attempt may fill the disk in vain. So all logs there wait together, except those that
/// need less space than every cleaning that has failed.
#[derive(Clone, Copy, Debug)]
struct Shortage {
    /// When a cleaning failed last.
    at: Instant,
    /// How many `log.cleaner.backoff.ms` the logs wait.
    backoffs: u32,
    /// The space after that cleaning, and the least that any failed cleaning needed.
    room: Room,
}

/// Space in a log directory for the cleaning of a log.
#[derive(Clone, Copy, Debug)]
struct Room {
    /// 0 if unknown.
    available_bytes: u64,
    needed_bytes: u64,
}

impl Cleaner {
    /// Cleans the dirtiest log. Returns `Continue` when there may be another one.
    fn clean_one(
        &mut self,
        partitions: &Partitions,
        config: &CleanerConfig,
        stop: &CancellationToken,
    ) -> ControlFlow<()> {
        let time = partitions.logs.clock.read();
        if !time.is_known {
            // A cleaning stores the times at which tombstones expire.
            return ControlFlow::Break(());
        }
        let Some(partition) = self.dirtiest(partitions, config, time) else { return ControlFlow::Break(()) };
        let delay_ms = partition.with_open_log(|log| time.delay_ms(log.config().delete_retention_ms));
        let may_expire = time.may_expire_records() && delay_ms == Some(0);
        let options = CleaningOptions {
            dedupe_buffer_bytes: config.dedupe_buffer_bytes,
            load_factor: config.load_factor,
            io_buffer_bytes: config.io_buffer_bytes,
            hash: self.hash.clone(),
            now_ms: time.now_ms,
        };
        let started = Instant::now();
        let mut throttle = Throttle::new(config.bytes_per_second);
        let mut pace = |bytes| throttle.spend(bytes, &partition, partitions, stop);
        // Records that cause a panic are on all replicas, so that it would otherwise end compaction on all of their brokers.
        let clean = AssertUnwindSafe(|| partition.cleaner().clean_guarded(&options, may_expire, &mut pace));
        let Ok(cleaned) = catch_unwind(clean) else {
            self.served.insert(partition.key().clone());
            self.uncleanable.extend(set_aside(&partition, &"the cleaning panicked"));
            return ControlFlow::Break(());
        };
        let metrics = &partitions.metrics.cleaner;
        match cleaned {
            Ok(Some(cleaned)) => {
                self.uncleanable.remove(partition.key());
                if !self.served.is_empty() {
                    self.served.insert(partition.key().clone());
                }
                let stats = cleaned.stats;
                metrics.cleaned_bytes.add(stats.replaced_bytes);
                metrics.kept_bytes.add(stats.kept_bytes);
                metrics.runs.add(1);
                metrics.last_run_ms.store(now_ms().unsigned_abs(), Ordering::Relaxed);
                tracing::info!(
                    partition = %partition.key(),
                    cleaned_to = cleaned.cleaned_to.0,
                    bytes_before = stats.replaced_bytes,
                    bytes_after = stats.kept_bytes,
                    took_ms = started.elapsed().as_millis(),
                    "cleaned a log"
                );
                ControlFlow::Continue(())
            }
            Ok(None) => ControlFlow::Break(()),
            Err(error) => {
                self.served.insert(partition.key().clone());
                self.note_error(&partition, &error, &partitions.logs);
                ControlFlow::Break(())
            }
        }
    }

    /// The log with the highest dirty ratio among those that are due. Logs in `served` come last.
    fn dirtiest(
        &mut self,
        partitions: &Partitions,
        config: &CleanerConfig,
        time: GuardedTime,
    ) -> Option<Arc<Partition>> {
        let backoff = config.backoff.max(BACKOFF_MIN);
        let mut best: Option<((bool, f64), Arc<Partition>)> = None;
        let (mut still_uncleanable, mut without_room, mut short) = (BTreeMap::new(), 0, BTreeSet::new());
        let mut damaged = 0;
        for topic in partitions.topics.compacted.all() {
            let lag_ms = topic.settings.log.min_compaction_lag_ms;
            if lag_ms > 0 && (!time.may_expire_records() || topic.delay_ms(time, lag_ms) > 0) {
                continue;
            }
            for (_, partition) in topic.partitions() {
                // As in Kafka. Each cleaning would make the copy begin again.
                if partitions.logs.move_of(partition.key()).is_some_and(|it| it.progress.size_bytes > 0) {
                    continue;
                }
                if partition.needs_repair() {
                    damaged += 1;
                    continue;
                }
                let known = self.uncleanable.remove_entry(partition.key());
                let pause = backoff.saturating_mul(UNCLEANABLE_BACKOFFS);
                if known.as_ref().is_some_and(|(_, since)| since.elapsed() < pause) {
                    still_uncleanable.extend(known);
                    continue;
                }
                match partition.cleaner().log_to_clean(time.now_ms) {
                    Ok(Some(dirty)) if dirty.is_due() => {
                        let shortage = self.shortage_for(partition, &partitions.logs);
                        without_room += u64::from(known.is_none() && shortage.is_some());
                        still_uncleanable.extend(known);
                        short.extend(shortage.map(|(directory, ..)| directory));
                        if shortage.is_some_and(|(_, shortage, room)| shortage.lasts(room, backoff)) {
                            continue;
                        }
                        let is_first = !self.served.contains(partition.key());
                        let rank = (is_first, dirty.cleanable.dirty_ratio());
                        if best.as_ref().is_none_or(|(highest, _)| rank > *highest) {
                            best = Some((rank, partition.clone()));
                        }
                    }
                    Ok(_) => {}
                    // This is retried.
                    Err(error) if error.is_out_of_files() => still_uncleanable.extend(known),
                    Err(error) => {
                        still_uncleanable.extend(set_aside(partition, &error));
                    }
                }
            }
        }
        // Logs of deleted topics are forgotten here.
        self.uncleanable = still_uncleanable;
        self.shortages.retain(|directory, _| short.contains(directory));
        let uncleanable = self.uncleanable.len() as u64 + without_room + damaged;
        partitions.metrics.cleaner.uncleanable.store(uncleanable, Ordering::Relaxed);
        let ((is_first, _), partition) = best?;
        if !is_first {
            self.served.clear();
        }
        Some(partition)
    }

    /// The shortage that prevents the cleaning of a log, if there is one, with its directory's index and the space for it now.
    fn shortage_for(&self, partition: &Partition, logs: &Logs) -> Option<(usize, Shortage, Room)> {
        let directory = logs.directory_of(partition.key())?;
        let shortage = self.shortages.get(&directory)?;
        let room = Room::of(partition, logs);
        (room.needed_bytes >= shortage.room.needed_bytes).then_some((directory, *shortage, room))
    }

    fn note_error(&mut self, partition: &Partition, error: &CleaningError, logs: &Logs) {
        match error {
            CleaningError::Stopped | CleaningError::Stale => {}
            CleaningError::NoSpace => {
                let Some(directory) = logs.directory_of(partition.key()) else { return };
                let before = self.shortages.get(&directory);
                if before.is_none() {
                    tracing::error!(partition = %partition.key(), "no space left to compact logs; retrying when there is free space");
                }
                self.shortages.insert(directory, Shortage::after(before, Room::of(partition, logs)));
            }
            CleaningError::Log(error) if error.is_out_of_files() => {
                tracing::warn!(partition = %partition.key(), %error, "too many open files to compact a log; retrying later");
            }
            CleaningError::Log(_) | CleaningError::Batch(_) => {
                self.uncleanable.extend(set_aside(partition, error));
            }
        }
    }
}

impl Shortage {
    /// The shortage after another failed cleaning. The pause is doubled, unless there was more space meanwhile.
    fn after(before: Option<&Self>, room: Room) -> Self {
        let before = before.filter(|before| !before.is_over(room));
        let backoffs = before.map_or(1, |before| (2 * before.backoffs).min(NO_ROOM_BACKOFFS_MAX));
        let least = before.map_or(u64::MAX, |before| before.room.needed_bytes);
        let room = Room { needed_bytes: room.needed_bytes.min(least), ..room };
        Self { at: Instant::now(), backoffs, room }
    }

    /// Whether a log with this space available is still to be skipped.
    fn lasts(&self, room: Room, backoff: Duration) -> bool {
        self.at.elapsed() < backoff.saturating_mul(self.backoffs) && !self.is_over(room)
    }

    /// Whether enough space was freed for the log's cleaning to make progress.
    fn is_over(&self, room: Room) -> bool {
        room.available_bytes.saturating_sub(self.room.available_bytes) >= room.needed_bytes
    }
}

impl Room {
    fn of(partition: &Partition, logs: &Logs) -> Self {
        // A cleaning writes one segment after the other, and each replaces old ones.
        let segment_bytes = partition.with_open_log(|log| log.size_bytes().min(log.config().segment_bytes));
        Self {
            available_bytes: logs.available_bytes(partition.key()).unwrap_or_default(),
            needed_bytes: segment_bytes.unwrap_or(u64::MAX),
        }
    }
}

fn set_aside(partition: &Partition, error: &dyn std::fmt::Display) -> Option<(PartitionKey, Instant)> {
    tracing::error!(
        partition = %partition.key(),
        %error,
        "cannot compact a log; retrying later, other logs are not affected"
    );
    Some((partition.key().clone(), Instant::now()))
}

/// `log.cleaner.io.max.bytes.per.second`, over one cleaning.
struct Throttle {
    rate: Rate,
    bucket: TokenBucket,
}

impl Throttle {
    fn new(bytes_per_second: f64) -> Self {
        let rate = Rate { per_second: bytes_per_second.max(1.0), burst: THROTTLE_BURST };
        Self { rate, bucket: TokenBucket::new(Instant::now()) }
    }

    /// Waits until this many more bytes are allowed. Returns false when the cleaning has to stop.
    fn spend(
        &mut self,
        bytes: u64,
        partition: &Partition,
        partitions: &Partitions,
        stop: &CancellationToken,
    ) -> bool {
        self.bucket.take(bytes as f64, self.rate, Instant::now());
        loop {
            if stop.is_cancelled() {
                return false;
            }
            let pause = self.bucket.take(0.0, self.rate, Instant::now());
            if pause.is_zero() {
                return true;
            }
            if !partition.cleaner().wait_unless_retired(pause.min(PAUSE_MAX)) {
                return false;
            }
            // The limit may have been raised meanwhile.
            let config = DynamicConfig::resolve(&partitions.config, &partitions.image()).cleaner;
            let current = Self::new(config.bytes_per_second);
            if current.rate != self.rate {
                *self = current;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_without_room_is_tried_ever_more_rarely_until_there_is_more() {
        let mut last = None;
        let backoffs = [50, 50, 50, 50, 50, 50, 149, 249].map(|available_bytes| {
            let shortage = Shortage::after(last.as_ref(), Room { available_bytes, needed_bytes: 100 });
            last = Some(shortage);
            shortage.backoffs
        });
        assert_eq!(backoffs, [1, 2, 4, 8, 16, 16, 16, 1]);
    }

    #[test]
    fn the_smallest_cleaning_that_has_failed_says_how_much_is_missing() {
        let room = |available_bytes, needed_bytes| Room { available_bytes, needed_bytes };
        let first = Shortage::after(None, room(50, 200));
        let smaller = Shortage::after(Some(&first), room(50, 100));
        let larger = Shortage::after(Some(&smaller), room(50, 300));
        assert_eq!([first, smaller, larger].map(|shortage| shortage.room.needed_bytes), [200, 100, 100]);
        let hour = Duration::from_hours(1);
        assert!(larger.lasts(room(349, 300), hour) && !larger.lasts(room(350, 300), hour));
        assert!(!larger.lasts(room(50, 300), Duration::ZERO), "the pause is over");
    }
}
