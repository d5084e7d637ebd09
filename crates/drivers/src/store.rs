//! Stores what a machine requests: appends its records as one batch, or a marker, and translates the partition's errors.

use std::sync::Arc;

use bytes::Bytes;
use ottla_cluster::machine::{StateRecord, StoreError};
use ottla_cluster::transactions::{Marker, Producer};
use ottla_partition::append::{Acks, Appended};
use ottla_partition::transactions::VerificationGuard;
use ottla_partition::{Partition, PartitionError};
use ottla_protocol::records::{BatchHeader, BuildError, Builder, Compression, HEADER_BYTES};

/// The sequence of a coordinator's batches, which are never sent twice.
const NO_SEQUENCE: i32 = -1;

/// Appends the records as one batch, which may belong to the `transaction` of a producer.
///
/// # Errors
/// The error for the machine.
pub(crate) fn append(
    partition: &Arc<Partition>,
    records: &[StateRecord],
    transaction: Option<(Producer, Option<VerificationGuard>)>,
    compression: Compression,
    batch_bytes_max: usize,
    wall_ms: i64,
) -> Result<Appended, StoreError> {
    let bytes_of = |record: &StateRecord| record.key.len() + record.value.as_ref().map_or(0, Bytes::len);
    let bytes: usize = records.iter().map(bytes_of).sum();
    // Records may be many times larger than the largest batch: checked before it is copied.
    if compression == Compression::None && bytes > batch_bytes_max {
        return Err(StoreError::TooLarge);
    }
    let mut builder = Builder::new(compression);
    if let Some((producer, _)) = transaction {
        builder = builder.producer(producer.id, producer.epoch, NO_SEQUENCE).transactional();
    }
    let batch = Bytes::from(encode(builder, records, wall_ms).map_err(|error| of_build(&error))?);
    if batch.len() > batch_bytes_max {
        return Err(StoreError::TooLarge);
    }
    let header = BatchHeader::parse(&batch).expect("a batch that was just built parses");
    let payload = batch.slice(HEADER_BYTES..);
    let appended = match transaction {
        Some((_, guard)) => partition.append_transactional(&header, &payload, guard, wall_ms),
        None => partition.append_as_leader(&header, &payload, Acks::All, wall_ms),
    };
    appended.map_err(|error| of_partition(&error))
}

pub(crate) fn append_marker(
    partition: &Arc<Partition>,
    marker: &Marker,
    wall_ms: i64,
) -> Result<Appended, StoreError> {
    partition.append_marker(marker, wall_ms).map_err(|error| of_partition(&error))
}

fn encode(mut builder: Builder, records: &[StateRecord], wall_ms: i64) -> Result<Vec<u8>, BuildError> {
    for record in records {
        builder.append(wall_ms, Some(&record.key), record.value.as_deref(), &[])?;
    }
    builder.finish()
}

fn of_build(error: &BuildError) -> StoreError {
    match error {
        BuildError::TooLarge(_) => StoreError::TooLarge,
        BuildError::Offset(..) | BuildError::Compress(_) => StoreError::Failed,
    }
}

/// Translates a partition's error for a machine. It decides whether clients look for another coordinator or retry.
pub(crate) fn of_partition(error: &PartitionError) -> StoreError {
    match error {
        PartitionError::NotLeader
        | PartitionError::FencedEpoch { .. }
        | PartitionError::UnknownEpoch { .. }
        // As in Kafka: if the log has failed, another broker will lead soon.
        | PartitionError::Failed(_)
        | PartitionError::Storage(_) => StoreError::NotCoordinator,
        PartitionError::NotEnoughReplicas { .. }
        | PartitionError::NotEnoughReplicasAfterAppend { .. }
        | PartitionError::TransactionDeferred(_)
        | PartitionError::NoSpace => StoreError::NotAvailable,
        PartitionError::OffsetOutOfRange { .. }
        | PartitionError::Tiered { .. }
        | PartitionError::OffsetNotAvailable { .. }
        | PartitionError::StaleBrokerEpoch
        | PartitionError::Corrupt(_) | PartitionError::LeaderLacksRecords(_)
        | PartitionError::OutOfOrderSequence(_)
        | PartitionError::ReusedSequence(_)
        | PartitionError::Internal
        | PartitionError::Closed
        | PartitionError::Sealed
        | PartitionError::CopyFenced(_)
        | PartitionError::InvalidCopy(_)
        | PartitionError::CompactedOnly => StoreError::Failed,
        PartitionError::InvalidProducerEpoch(_) => StoreError::ProducerFenced,
        PartitionError::CoordinatorFenced { .. } => StoreError::CoordinatorFenced,
        PartitionError::InvalidTxnState(_) => StoreError::InvalidTxnState,
        PartitionError::TooLarge(_) => StoreError::TooLarge,
    }
}
