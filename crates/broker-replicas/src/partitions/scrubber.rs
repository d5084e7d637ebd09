//! Reads all records again at a slow and even pace, each once per `ottla.scrub.interval.ms`. This finds corrupt records while another
//! replica still has them, even if no client reads them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_broker_clients::clock::now_ms;
use ottla_partition::Partition;
use ottla_partition::damage::{CorruptBatch, VerifiedBatches};
use ottla_protocol::ids::Offset;
use ottla_storage::pacing::IoClass;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::partitions::Partitions;

/// Pause after the start, when the broker has more important work.
const PAUSE_AT_START: Duration = Duration::from_secs(600);
/// Size of one read.
const READ_BYTES: usize = 1 << 20;

/// Scrubs until `stop` is cancelled.
pub async fn run(partitions: Arc<Partitions>, stop: CancellationToken) {
    let interval = partitions.config.scrub_interval;
    if interval.is_zero() {
        return;
    }
    let rounds = async {
        tokio::time::sleep(interval.min(PAUSE_AT_START)).await;
        loop {
            let began = Instant::now();
            read_all(&partitions, interval).await;
            tokio::time::sleep_until(began + interval).await;
        }
    };
    // After the next start, everything is read again.
    stop.run_until_cancelled(rounds).await;
}

/// Reads all logs once, at a pace that takes `interval`.
async fn read_all(partitions: &Arc<Partitions>, interval: Duration) {
    let shared = partitions.clone();
    let Ok(logs) = spawn_blocking(move || logs(&shared)).await else { return };
    let expected_bytes: u64 = logs.iter().map(|(_, size_bytes)| size_bytes).sum();
    let (began, mut read_bytes) = (Instant::now(), 0);
    for (partition, mut left_bytes) in logs {
        let mut from = Offset(0);
        // Records that are appended meanwhile are left to the next round.
        while left_bytes > 0
            && let Some(VerifiedBatches { next, size_bytes }) = read_on(&partition, from).await
        {
            from = next;
            let seen_bytes = left_bytes.min(size_bytes as u64);
            left_bytes -= seen_bytes;
            read_bytes += seen_bytes;
            let part = read_bytes as f64 / expected_bytes as f64;
            tokio::time::sleep_until(began + interval.mul_f64(part)).await;
        }
    }
    tracing::debug!(read_bytes, "verified all logs");
}

/// The logs that are not empty, with their sizes. Each round begins with another log, since the broker may restart before a round is over.
/// Weak references, so that deleted logs are not kept.
fn logs(partitions: &Partitions) -> Vec<(Weak<Partition>, u64)> {
    let now_ms = now_ms();
    let mut logs = Vec::new();
    for topic in partitions.topics.all() {
        for (_, partition) in topic.partitions() {
            if partitions.logs.directory_of(partition.key()).is_some()
                && let Ok(size_bytes @ 1..) = partition.size_bytes(now_ms)
            {
                logs.push((Arc::downgrade(partition), size_bytes));
            }
        }
    }
    let first = now_ms.unsigned_abs() as usize % logs.len().max(1);
    logs.rotate_left(first);
    logs
}

/// Verifies the next batches. Returns `None` at the end of the log.
async fn read_on(partition: &Weak<Partition>, from: Offset) -> Option<VerifiedBatches> {
    let partition = partition.upgrade()?;
    let verify = move || partition.verifier().paced(IoClass::Scrub).verify_batches(from, READ_BYTES);
    match spawn_blocking(verify).await.ok()? {
        Ok(verified) => verified,
        // The partition has reported it, and its repair reads the rest of that segment.
        Err(CorruptBatch { segment_end: next, .. }) => {
            (next > from).then_some(VerifiedBatches { next, size_bytes: 0 })
        }
    }
}
