//! Periodic work: retention, checkpoints, compaction, `flush.ms`. There are a few timers for the whole broker and none per partition. A
//! broker without data does nothing.

pub mod clock_file;
pub mod producers;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_node::config::effective::DynamicConfig;
use ottla_broker_node::limits::PERIOD_MIN;
use ottla_partition::Partition;
use ottla_partition::partition::SyncUrgency;
use ottla_storage::log::ResumeThreshold;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval_at};
use tokio_util::sync::CancellationToken;

use crate::partitions::Partitions;
use crate::partitions::cleaner;
use crate::partitions::{recovery, repair, scrubber};

/// How long syncs that nobody waits for are gathered.
const NOTED_GATHER: Duration = Duration::from_millis(500);
/// Bounds of the interval in which `flush.ms` is checked while a topic has it.
const FLUSH_TICK_MIN: Duration = Duration::from_millis(10);
const FLUSH_TICK_MAX: Duration = Duration::from_secs(1);
/// How often segments are removed whose `file.delete.delay.ms` is over.
const REMOVAL_CHECK: Duration = Duration::from_secs(10);
/// How often the segments behind the journals are synced, at least. By then the system has written most of them by itself.
const JOURNAL_AGE: Duration = Duration::from_secs(60);
/// The write buffer of a partition that has been idle for one or two of these is written to its segment.
const SYNCS_TICK: Duration = Duration::from_secs(2);

/// Restores the clock guard and starts the timers; they end when `stop` is cancelled.
// Inlined so that the tasks are compiled with the broker's startup, which `make run` does not optimize.
#[inline]
pub fn start(partitions: &Arc<Partitions>, stop: &CancellationToken) -> Vec<JoinHandle<()>> {
    clock_file::restore(&partitions.logs);
    let config = &partitions.config;
    let (recovered, removed_at_ms) = (partitions.clone(), AtomicI64::new(now_ms()));
    let (checked, stop_checking) = (partitions.clone(), stop.clone());
    vec![
        tokio::task::spawn_blocking(move || recovery::open_suspects(&checked, &stop_checking)),
        // A second crash should not have to read again what this start has read.
        tokio::task::spawn_blocking(move || advance_resume_points(&recovered)),
        every(config.log_retention_check_interval, partitions, stop, retain),
        every(config.log_flush_offset_checkpoint_interval, partitions, stop, |partitions| {
            checkpoint(partitions);
            advance_resume_points(partitions);
        }),
        every(JOURNAL_AGE, partitions, stop, |partitions| partitions.observer.syncs.expire_entries()),
        tokio::spawn(tick_syncs(partitions.clone(), stop.clone())),
        every(REMOVAL_CHECK, partitions, stop, move |partitions| remove_deleted(partitions, &removed_at_ms)),
        every(config.producer_id_expiration_check_interval, partitions, stop, expire_producers),
        producers::start(partitions, stop),
        tokio::spawn(flush_by_time(partitions.clone(), stop.clone())),
        tokio::spawn(flush_noted(partitions.clone(), stop.clone())),
        tokio::spawn(clock_file::run(partitions.clone(), stop.clone())),
        tokio::spawn(cleaner::run(partitions.clone(), stop.clone())),
        tokio::spawn(repair::run(partitions.clone(), stop.clone())),
        tokio::spawn(scrubber::run(partitions.clone(), stop.clone())),
    ]
}

/// Runs `work` on a blocking thread once per `period`; missed runs are not made up for.
pub fn every<T: Send + Sync + 'static>(
    period: Duration,
    part: &Arc<T>,
    stop: &CancellationToken,
    work: impl Fn(&T) + Send + Sync + 'static,
) -> JoinHandle<()> {
    let part = part.clone();
    spawn_periodic(period, stop.clone(), Arc::new(move || work(&part)))
}

/// The part of [`every`] that is not generic, so that its task is compiled once.
fn spawn_periodic(
    period: Duration,
    stop: CancellationToken,
    work: Arc<dyn Fn() + Send + Sync>,
) -> JoinHandle<()> {
    let period = period.max(PERIOD_MIN);
    tokio::spawn(async move {
        let mut ticks = interval_at(tokio::time::Instant::now() + period, period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // Both branches are cancel-safe.
            tokio::select! {
                _ = ticks.tick() => {}
                () = stop.cancelled() => return,
            }
            let work = work.clone();
            if let Err(error) = tokio::task::spawn_blocking(move || work()).await {
                tracing::error!(%error, "log maintenance panicked");
            }
        }
    })
}

/// Applies retention by time and size, and removes segments whose delay is over. Also notices what an operator has removed by hand.
pub fn retain(partitions: &Partitions) {
    let mut start_moved = false;
    for topic in partitions.topics.all() {
        for (_, partition) in topic.partitions() {
            if partitions.logs.directory_of(partition.key()).is_none() {
                continue;
            }
            let before = partition.published_bounds();
            let time = partitions.logs.clock.read();
            // The local retention of a tiered topic needs no delay, since it removes only what is uploaded.
            let delay_ms = if topic.tiering.is_some() {
                0
            } else {
                topic.delay_ms(time, topic.settings.log.retention_ms)
            };
            match partition.retention().maintain_guarded(time.now_ms - delay_ms, time.may_expire_records()) {
                Ok(done) => {
                    start_moved |= done.start_moved;
                    if done.start_moved {
                        partitions.history.tallies.start_moved(partition, before);
                        tell_start(partitions, partition);
                    }
                    if done.removed_segments > 0 {
                        let removed = done.removed_segments;
                        tracing::info!(partition = %partition.key(), removed, "retention removed segments");
                    }
                }
                Err(error) => tracing::error!(partition = %partition.key(), %error, "retention failed"),
            }
        }
    }
    if start_moved {
        checkpoint(partitions);
    }
    for directory in partitions.logs.online() {
        directory.forget_removed_strays();
        if !directory.is_full() {
            // A start without room for the reserve has warned of that, and the next round retries.
            drop(directory.keep_reserve());
        }
    }
}

/// Has a follower whose start has moved tell its leader, which then no longer sends consumers here for these records. It does so after a sync.
pub(super) fn tell_start(partitions: &Partitions, partition: &Arc<Partition>) {
    if partitions.config.replication.served_rack.is_some() {
        partitions.observer.syncs.request(partition, SyncUrgency::Soon);
    }
}

/// Removes the files of segments that retention, DeleteRecords or compaction released `file.delete.delay.ms` ago. `last_run_ms` is the
/// time of the previous call.
pub fn remove_deleted(partitions: &Partitions, last_run_ms: &AtomicI64) {
    // If the clock was set back, the delays have begun by a later time, and the files would stay until the clock reaches it.
    let now_ms = now_ms();
    let was_set_back = last_run_ms.swap(now_ms, Ordering::Relaxed) > now_ms;
    let due_ms = if was_set_back { i64::MAX } else { now_ms };
    for topic in partitions.topics.all() {
        for (_, partition) in topic.partitions() {
            if let Err(error) = partition.retention().remove_deleted(due_ms) {
                tracing::error!(partition = %partition.key(), %error, "removing segments failed");
            }
            // Unsynced files stay open. After a sync, logs without new writes release them when descriptors are scarce.
            if partition.with_open_log(|log| log.is_crowded() && log.is_dirty()) == Some(true) {
                partitions.observer.syncs.request(partition, SyncUrgency::Soon);
            }
        }
    }
}

pub(super) fn checkpoint(partitions: &Partitions) {
    // Errors have been logged, and the next round retries.
    let _written = partitions.checkpoint();
}

/// Writes resume points, and then the recovery points that make them count.
fn advance_resume_points(partitions: &Partitions) {
    if partitions.write_resume_points(ResumeThreshold::RUNNING) {
        checkpoint(partitions);
    }
}

/// Forgets idempotent producers that have been inactive for `producer.id.expiration.ms`.
pub fn expire_producers(partitions: &Partitions) {
    let expiration = DynamicConfig::resolve(&partitions.config, &partitions.image()).producer_id_expiration;
    let silent_ms = i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX);
    let time = partitions.logs.clock.read();
    if !time.may_expire_producers(silent_ms) {
        return;
    }
    for topic in partitions.topics.all() {
        for (_, partition) in topic.partitions() {
            partition.retention().expire_producers(time.now_ms - time.delay_ms(silent_ms), silent_ms);
        }
    }
}

/// Syncs partitions for which nobody waits, some time after they were written to. Sleeps while there are none.
async fn flush_noted(partitions: Arc<Partitions>, stop: CancellationToken) {
    // Cancel-safe: a cancelled wait loses nothing.
    while stop.run_until_cancelled(partitions.observer.syncs.noted.notified()).await.is_some() {
        if stop.run_until_cancelled(tokio::time::sleep(NOTED_GATHER)).await.is_none() {
            return;
        }
        partitions.observer.syncs.flush_noted();
    }
}

async fn tick_syncs(partitions: Arc<Partitions>, stop: CancellationToken) {
    while stop.run_until_cancelled(tokio::time::sleep(SYNCS_TICK)).await.is_some() {
        partitions.observer.syncs.tick();
    }
}

/// Applies `flush.ms`, for topics that are not synced otherwise. Sleeps while no topic has it.
async fn flush_by_time(partitions: Arc<Partitions>, stop: CancellationToken) {
    loop {
        let smallest =
            partitions.topics.with_flush_ms.all().iter().map(|topic| topic.settings.flush_ms).min();
        let pause = smallest.map(|ms| {
            Duration::from_millis(u64::try_from(ms).unwrap_or(0)).clamp(FLUSH_TICK_MIN, FLUSH_TICK_MAX)
        });
        // All branches are cancel-safe.
        tokio::select! {
            () = tokio::time::sleep(pause.unwrap_or(FLUSH_TICK_MAX)), if pause.is_some() => {}
            () = partitions.topics.with_flush_ms.changed() => continue,
            () = stop.cancelled() => return,
        }
        for topic in partitions.topics.with_flush_ms.all() {
            for (_, partition) in topic.partitions() {
                // The time is negative if the clock was set back.
                let is_due = |for_ms| !(0..topic.settings.flush_ms).contains(&for_ms);
                if partition.unsynced_for_ms(now_ms()).is_some_and(is_due) {
                    partitions.observer.syncs.request(partition, SyncUrgency::Soon);
                }
            }
        }
    }
}
