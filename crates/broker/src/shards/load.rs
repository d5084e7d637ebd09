//! Replays a partition's log into a new state machine, before any request is accepted.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_cluster::machine::{Actions, Machine};
use ottla_partition::read::ReadLimits;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{Batch, BatchError, Batches, DecompressLimit};
use ottla_storage::log::LogSlice;
use ottla_storage::producers::EndMarker;

use super::{Host, ShardContext};
use crate::clock::now_ms;

/// Why a partition could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    /// Another broker leads now.
    #[error("this broker no longer leads the partition")]
    NotLeader,
    /// The broker stops.
    #[error("the broker is stopping")]
    Stopped,
    /// The log cannot be read.
    #[error("{0}")]
    Partition(PartitionError),
    /// The log cannot be read.
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// A batch is damaged.
    #[error("at offset {0}: {1}")]
    Batch(Offset, BatchError),
    /// A record is invalid.
    #[error("at offset {0}: {1}")]
    Record(Offset, String),
}

impl From<PartitionError> for LoadError {
    fn from(error: PartitionError) -> Self {
        match error {
            PartitionError::NotLeader | PartitionError::FencedEpoch { .. } => Self::NotLeader,
            other => Self::Partition(other),
        }
    }
}

/// Result of loading a partition.
pub(super) struct Loaded<M: Machine> {
    pub machine: M,
    /// Actions that the machine has requested since then.
    pub actions: Actions<M>,
    pub records: u64,
    pub took: Duration,
}

/// Replays the whole log, to which no other broker writes. Blocks on files. Needs about `load_buffer_bytes` of memory, or one
/// batch if that is larger.
pub(super) fn load<H: Host>(
    partition: &Arc<Partition>,
    began_in: LeaderEpoch,
    context: &ShardContext<H>,
) -> Result<Loaded<H::Machine>, LoadError> {
    let ShardContext { host, clock, stop, .. } = context;
    let started = Instant::now();
    // The epoch is not checked, since the same leader may begin a new one meanwhile. If another broker leads, the shard for which this is
    // loaded is resigned.
    let epoch = LeaderEpoch::NONE;
    let mut from = partition.bounds(epoch, now_ms())?.log_start_offset;
    let mut loaded =
        Loaded { machine: host.machine(began_in), actions: Vec::new(), records: 0, took: Duration::ZERO };
    let limits = ReadLimits { max_bytes: context.load_buffer_bytes, at_least_one_batch: true };
    while let Some(slice) = partition.read_to_end(from, limits, epoch, now_ms())?.slice {
        if stop.is_cancelled() {
            return Err(LoadError::Stopped);
        }
        let bytes = whole(&slice)?;
        let before = from;
        for batch in Batches::new(&bytes).verifying() {
            let batch = batch.map_err(|error| LoadError::Batch(from, error))?;
            from = batch.header().next_offset();
            replay(&mut loaded, &batch)?;
        }
        if from == before {
            return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
        }
    }
    loaded.actions = loaded.machine.loaded(clock.now());
    loaded.took = started.elapsed();
    Ok(loaded)
}

fn whole(slice: &LogSlice) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; slice.len_bytes()];
    let mut filled = 0;
    while filled < bytes.len() {
        filled += slice.read_at(&mut bytes[filled..], filled)?;
    }
    Ok(bytes)
}

fn replay(loaded: &mut Loaded<impl Machine>, batch: &Batch<'_>) -> Result<(), LoadError> {
    let header = batch.header();
    let transaction = Some(header.producer_id).filter(|_| header.attributes.is_transactional());
    let damaged = |error| LoadError::Batch(header.base_offset, error);
    let mut records = batch.records(DecompressLimit::STORED).map_err(damaged)?;
    while let Some(record) = records.next_record().map_err(damaged)? {
        let offset = header.offset_of_delta(record.offset_delta);
        // Kafka ignores records without a key, too.
        let Some(key) = record.key else { continue };
        if header.attributes.is_control() {
            if let Some(marker) = record.value.and_then(|value| EndMarker::parse(key, value)) {
                loaded.machine.replay_marker(header.producer_id, !marker.is_abort);
            }
            continue;
        }
        let replayed = loaded.machine.replay(key, record.value, transaction);
        replayed.map_err(|error| LoadError::Record(offset, error.to_string()))?;
        loaded.records += 1;
    }
    Ok(())
}

/// Does the work on a blocking thread.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, LoadError> + Send + 'static,
) -> Result<T, LoadError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => done,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is being stopped.
            Err(_) => Err(LoadError::Stopped),
        },
    }
}
