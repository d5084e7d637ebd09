//! Replays a partition's log into a new state machine, before any request is accepted. The order is [`open`], [`Settling`], [`load`]. After
//! an error in any of them, [`LoadError::next_step`] says how to go on.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use ottla_cluster::machine::{Actions, Machine, Now};
use ottla_partition::append::PendingCommit;
use ottla_partition::read::ReadLimits;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::{Batch, BatchError, Batches, DecompressLimit};
use ottla_storage::log::LogSlice;
use ottla_storage::producers::EndMarker;

/// Why a partition could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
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

/// What to do after a [`LoadError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Begin again after a pause, if the shard is still loading.
    Retry,
    /// Nothing: the shard will be resigned.
    AwaitEnd,
    /// Tell the operator, and call [`Driver::fail`](crate::shard::Driver::fail). Damage has been reported, so either another replica
    /// will lead, or [the shard is loaded again](crate::shard::Driver::reload_if_repaired) after the repair.
    Fail,
}

impl LoadError {
    #[must_use]
    pub fn next_step(&self, partition: &Arc<Partition>) -> NextStep {
        match self {
            Self::Partition(PartitionError::Storage(_)) if partition.has_known_damage() => NextStep::Fail,
            // Opening the log needs some space, and reading it needs file descriptors. While there are too few replicas, they may
            // differ. And a leader whose followers have left it briefly cannot be read from, though nobody resigns this shard.
            Self::Partition(
                PartitionError::NoSpace
                | PartitionError::Storage(_)
                | PartitionError::NotEnoughReplicasAfterAppend { .. },
            )
            | Self::NotLeader => NextStep::Retry,
            Self::Stopped => NextStep::AwaitEnd,
            Self::Partition(_) | Self::Io(_) | Self::Batch(..) | Self::Record(..) => NextStep::Fail,
        }
    }
}

/// Opens the log, and has its end committed. Blocks on files.
pub fn open(partition: &Arc<Partition>, wall_ms: i64) -> Result<Settling, LoadError> {
    partition.open_now(wall_ms)?;
    Ok(Settling(partition.commit_log_end().map(PendingCommit::or_too_few_replicas)))
}

/// Ready when all that the log had when it was opened is there to stay. That may take forever. Needs no runtime.
#[derive(Debug)]
pub struct Settling(Option<PendingCommit>);

impl Future for Settling {
    type Output = Result<(), LoadError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(commit) = &mut self.0 else { return Poll::Ready(Ok(())) };
        let committed = ready!(Pin::new(&mut *commit).poll(context));
        // Too few replicas commit nothing, but clients have to know their state nevertheless. Records that all replicas have will stay.
        Poll::Ready(if commit.partition().is_shared() { Ok(()) } else { committed.map_err(LoadError::from) })
    }
}

/// Result of loading a partition.
pub struct Loaded<M: Machine> {
    pub machine: M,
    /// Actions that the machine has requested since then.
    pub actions: Actions<M>,
    pub records: u64,
}

/// Replays the whole log, to which no other broker writes, into an empty machine. Blocks on files. Needs about `buffer_bytes` of memory, or
/// one batch if that is larger.
pub fn load<M: Machine>(
    partition: &Arc<Partition>,
    mut machine: M,
    buffer_bytes: usize,
    now: impl Fn() -> Now,
    is_stopping: impl Fn() -> bool,
) -> Result<Loaded<M>, LoadError> {
    // The epoch is not checked, since the same leader may begin a new one meanwhile. If another broker leads, the shard for which this is
    // loaded is resigned.
    let epoch = LeaderEpoch::NONE;
    let (mut from, mut records) = (partition.bounds(epoch, now().wall_ms)?.log_start_offset, 0);
    let limits = ReadLimits { max_bytes: buffer_bytes, at_least_one_batch: true };
    while let Some(slice) = partition.read_to_end(from, limits, epoch, now().wall_ms)?.slice {
        if is_stopping() {
            return Err(LoadError::Stopped);
        }
        let replayed =
            whole(&slice).map_err(LoadError::from).and_then(|bytes| replay(&mut machine, &bytes, from));
        // The verification reports damage, which starts its repair.
        let (next, replayed) =
            replayed.inspect_err(|_| drop(partition.verifier().verify_batches(from, slice.len_bytes())))?;
        if next == from {
            return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
        }
        (from, records) = (next, records + replayed);
    }
    Ok(Loaded { actions: machine.loaded(now()), machine, records })
}

/// Replays batches that were read at `from`. Returns the offset after them, and the number of records.
pub fn replay(
    machine: &mut impl Machine,
    batches: &[u8],
    mut from: Offset,
) -> Result<(Offset, u64), LoadError> {
    let mut records = 0;
    for batch in Batches::new(batches).verifying() {
        let batch = batch.map_err(|error| LoadError::Batch(from, error))?;
        from = batch.header().next_offset();
        records += replay_batch(machine, &batch)?;
    }
    Ok((from, records))
}

fn whole(slice: &LogSlice) -> std::io::Result<Vec<u8>> {
    let mut bytes = vec![0; slice.len_bytes()];
    let mut filled = 0;
    while filled < bytes.len() {
        filled += slice.read_at(&mut bytes[filled..], filled)?;
    }
    Ok(bytes)
}

fn replay_batch(machine: &mut impl Machine, batch: &Batch<'_>) -> Result<u64, LoadError> {
    let header = batch.header();
    let transaction = header.attributes.is_transactional().then_some(header.producer_id);
    let damaged = |error| LoadError::Batch(header.base_offset, error);
    let mut records = batch.records(DecompressLimit::STORED).map_err(damaged)?;
    let mut count = 0;
    while let Some(record) = records.next_record().map_err(damaged)? {
        let offset = header.offset_of_delta(record.offset_delta);
        // Kafka ignores records without a key, too.
        let Some(key) = record.key else { continue };
        if header.attributes.is_control() {
            if let Some(marker) = record.value.and_then(|value| EndMarker::parse(key, value)) {
                machine.replay_marker(header.producer_id, !marker.is_abort);
            }
            continue;
        }
        let replayed = machine.replay(key, record.value, transaction);
        replayed.map_err(|error| LoadError::Record(offset, error.to_string()))?;
        count += 1;
    }
    Ok(count)
}
