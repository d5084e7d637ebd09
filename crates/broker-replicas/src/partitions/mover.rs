//! Moves replicas between log directories (KIP-113), one at a time and on a blocking thread. A log is copied in rounds while it is in use,
//! until so little is left that its users can wait for the rest. Sleeps while no move is requested.
//!
//! # A move
//!
//! 1. `Logs::request_move` makes the `-future` directory. `partitions/mover.rs` fills it in rounds: `LogCopy::plan` runs under the partition's
//!    lock and finds what was cut or replaced, `LogCopy::step` without it.
//! 2. `Partition::move_log` holds the lock while `Log::move_to` copies the rest, renames the copy, writes its checkpoints, and commits by a
//!    mark in the old log. The `Log` in memory continues with the new files and the new journal.
//! 3. `DirectoryAssignments` tells the controller. Only then does `Logs::delete_departed` delete the old log, which cancels its entries in the
//!    journal. A start that finds both decides by the mark (`Logs::settle_duplicates`); one that finds only the marked log does not lead
//!    with it.

use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_node::config::effective;
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::BrokerId;
use ottla_storage::log::{LogCopy, MoveError};
use ottla_transport::token_bucket::{Rate, TokenBucket};
use tokio_util::sync::CancellationToken;

use crate::disks::logs::Move;
use crate::partitions::Partitions;
use crate::partitions::directory_assignments::DirectoryAssignments;

/// Bounds of what is copied and synced at once. Between them, it is what the rate allows for [`BURST`].
const STEP_BYTES_MIN: u64 = 1 << 10;
const STEP_BYTES_MAX: u64 = 8 << 20;
const BURST: Duration = Duration::from_millis(100);
/// A throttled move notices within this time that it is cancelled, that the rate has changed, or that the broker stops.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Moves replicas until `stop` is cancelled. The next start resumes what is left.
pub async fn run(
    partitions: Arc<Partitions>,
    assignments: Arc<DirectoryAssignments>,
    stop: CancellationToken,
) {
    let (logs, mut images) = (partitions.logs.clone(), partitions.images.clone());
    let (me, bucket) = (BrokerId(partitions.config.node_id), TokenBucket::new(Instant::now()));
    let mut mover = Mover { partitions, assignments, me, bucket, stop: stop.clone() };
    while !stop.is_cancelled() {
        let image = images.borrow_and_update().clone();
        let next = logs.next_move(&image, me);
        drop(image);
        let Some((key, wanted)) = next else {
            // All branches are cancel-safe.
            tokio::select! {
                () = logs.move_requested() => {}
                Ok(()) = images.changed(), if logs.has_moves() => {}
                () = stop.cancelled() => {}
            }
            continue;
        };
        let moved = tokio::task::spawn_blocking(move || {
            if catch_unwind(AssertUnwindSafe(|| mover.carry_out(&key, &wanted))).is_err()
                && mover.partitions.logs.give_up_move(&key, &wanted.future)
            {
                tracing::error!(partition = %key, "gave up the move of a replica after a panic: it stays in its log directory");
            }
            mover
        });
        match moved.await {
            Ok(back) => mover = back,
            Err(error) => {
                return tracing::error!(%error, "a move between log directories panicked: none is made until the broker is restarted");
            }
        }
    }
}

struct Mover {
    partitions: Arc<Partitions>,
    assignments: Arc<DirectoryAssignments>,
    me: BrokerId,
    bucket: TokenBucket,
    stop: CancellationToken,
}

impl Mover {
    fn carry_out(&mut self, key: &PartitionKey, wanted: &Move) {
        let (partitions, started) = (self.partitions.clone(), Instant::now());
        let target = wanted.future.parent().unwrap_or(&wanted.future).display();
        let give_up = |error: &MoveError| {
            tracing::error!(partition = %key, %target, %error, "gave up the move of a replica: it stays in its log directory");
        };
        let copied = self.begin(key, wanted).and_then(|(partition, mut copy)| {
            while self.catch_up(&partition, &mut copy)?.is_continue() {
                match partitions.logs.end_move(&partition, &mut copy) {
                    Ok(false) => continue,
                    Ok(true) => {
                        let took_ms = started.elapsed().as_millis();
                        tracing::info!(partition = %key, %target, took_ms, "moved a replica to another log directory");
                        self.assignments.look_at(key, || partitions.image());
                        partitions.logs.delete_departed(&partitions.image(), self.me);
                    }
                    Err(error) => give_up(&error),
                }
                break;
            }
            Ok(())
        });
        // A move that is cancelled loses its directory, which is no fault.
        if let Err(error) = copied
            && partitions.logs.give_up_move(key, &wanted.future)
        {
            give_up(&error);
        }
    }

    fn begin(&self, key: &PartitionKey, wanted: &Move) -> Result<(Arc<Partition>, LogCopy), MoveError> {
        let topic = self.partitions.topics.get(key.topic_id).ok_or(MoveError::Unavailable)?;
        let partition = topic.partition(key.index).map_err(|_| MoveError::Unavailable)?;
        partition.open_now(now_ms()).map_err(|_| MoveError::Unavailable)?;
        let copy = partition
            .with_open_log(|log| log.begin_copy(wanted.future.clone()))
            .ok_or(MoveError::Unavailable)?;
        Ok((partition.clone(), copy))
    }

    /// Copies rounds until one was short. `Break` if the move is cancelled, or the broker stops.
    fn catch_up(&mut self, partition: &Partition, copy: &mut LogCopy) -> Result<ControlFlow<()>, MoveError> {
        loop {
            // This writes the side files of closed segments, and leaves less to sync while the partition's users wait.
            partition.flush_now();
            partition
                .with_open_log(|log| copy.plan(log))
                .ok_or(MoveError::Unavailable)?
                .map_err(MoveError::Copy)?;
            let (is_short, mut copied_bytes) = (copy.is_nearly_done(), Some(0));
            while let Some(size_bytes) = copied_bytes {
                self.partitions.logs.note_progress(partition.key(), copy).map_err(MoveError::Copy)?;
                let Some(step_bytes) = self.throttle(size_bytes, partition, copy) else {
                    return Ok(ControlFlow::Break(()));
                };
                copied_bytes = copy.step(step_bytes).map_err(MoveError::Copy)?;
            }
            if is_short {
                return Ok(ControlFlow::Continue(()));
            }
        }
    }

    /// Waits until the rate allows more after these bytes, and returns how many. `None` if the move must not continue.
    fn throttle(&mut self, mut size_bytes: u64, partition: &Partition, copy: &LogCopy) -> Option<u64> {
        while !self.stop.is_cancelled() && self.partitions.logs.is_wanted(partition.key(), copy.dir()) {
            let per_second =
                effective::directory_move_rate(&self.partitions.config, &self.partitions.image());
            let rate = Rate { per_second, burst: BURST };
            let pause = self.bucket.take(std::mem::take(&mut size_bytes) as f64, rate, Instant::now());
            if pause.is_zero() {
                return Some(
                    ((per_second * BURST.as_secs_f64()) as u64).clamp(STEP_BYTES_MIN, STEP_BYTES_MAX),
                );
            }
            std::thread::sleep(pause.min(PAUSE_MAX));
        }
        None
    }
}
