//! Records of `__transaction_state` in Kafka's format. Each has the whole state of its id.

use bytes::Bytes;
use ottla_protocol::generated::records::transaction::{
    PartitionsSchema, TransactionLogKey, TransactionLogValue,
};
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::{Reader, Str};

use super::transaction::Transaction;
use super::{Partitions, Producer, ReplayError, State, TransactionVersion};
use crate::machine::StateRecord;
use crate::state_record::{read_value, with_version};

const KEY: i16 = 0;
const VALUE: i16 = 1;
/// The epoch that belongs to `PreviousProducerId`. Kafka has it only in memory, and so fences a producer that repeats InitProducerId at the
/// next coordinator. It skips this tag, which is far from its own.
const LAST_EPOCH_TAG: u32 = 10_000;
/// The id's owner, in UTF-8. Without it, all loaded ids would be one client's, and those of others would expire early with Flink's. Readers
/// that do not know the tag skip it.
const OWNER_TAG: u32 = 10_001;

/// The record of an id, or its tombstone.
pub(super) fn record(transactional_id: &Str, transaction: Option<&Transaction>) -> StateRecord {
    let key = with_version(KEY, 0, &TransactionLogKey { transactional_id: transactional_id.clone() });
    StateRecord { key, value: transaction.map(|transaction| with_version(VALUE, VALUE, &value(transaction))) }
}

/// An upper bound for what the partitions take in a record.
pub(super) fn partitions_bytes(partitions: &Partitions) -> usize {
    const LENGTHS_BYTES: usize = 8;
    partitions
        .iter()
        .map(|(topic, indexes)| LENGTHS_BYTES + topic.len() + indexes.len() * size_of::<i32>())
        .sum()
}

fn value(transaction: &Transaction) -> TransactionLogValue {
    let topics = transaction.partitions.iter().map(|(topic, indexes)| PartitionsSchema {
        topic: topic.clone(),
        partition_ids: indexes.iter().copied().collect(),
        ..PartitionsSchema::default()
    });
    let mut value = TransactionLogValue {
        producer_id: transaction.producer.id.0,
        producer_epoch: transaction.producer.epoch,
        next_producer_id: transaction.next_id.unwrap_or(ProducerId::NONE).0,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state as i8,
        transaction_partitions: (transaction.state != State::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: transaction.updated_ms,
        transaction_start_timestamp_ms: transaction.start_ms,
        client_transaction_version: match transaction.version {
            TransactionVersion::V1 => 0,
            TransactionVersion::V2 => 2,
        },
        ..TransactionLogValue::default()
    };
    if let Some(last) = transaction.last {
        value.previous_producer_id = last.id.0;
        value.unknown_tags.push(LAST_EPOCH_TAG, Bytes::copy_from_slice(&last.epoch.to_be_bytes()));
    }
    if !transaction.owner.is_empty() {
        value.unknown_tags.push(OWNER_TAG, Bytes::copy_from_slice(transaction.owner.as_bytes()));
    }
    value
}

/// The transactional id; `None` for a record of another kind.
pub(super) fn read_key(key: &[u8]) -> Result<Option<Str>, ReplayError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(key));
    let id = (reader.i16() == KEY).then(|| TransactionLogKey::read(&mut reader, 0).transactional_id);
    reader.check()?;
    Ok(id)
}

pub(super) fn read_transaction(value: &[u8]) -> Result<Transaction, ReplayError> {
    let value: TransactionLogValue = read_value(value)?;
    let status = value.transaction_status;
    let state = State::ALL.into_iter().find(|state| *state as i8 == status && *state < State::Dead);
    let last_epoch = value.unknown_tags.iter().find(|field| field.tag == LAST_EPOCH_TAG);
    let last_epoch = last_epoch.and_then(|field| field.value.first_chunk().copied()).map(i16::from_be_bytes);
    let owner = value.unknown_tags.iter().find(|field| field.tag == OWNER_TAG);
    let owner = owner.and_then(|field| Str::from_utf8(Bytes::copy_from_slice(&field.value)));
    let topics = value.transaction_partitions.into_iter().flatten();
    Ok(Transaction {
        owner: owner.unwrap_or_default(),
        producer: Producer { id: ProducerId(value.producer_id), epoch: value.producer_epoch },
        last: last_epoch.map(|epoch| Producer { id: ProducerId(value.previous_producer_id), epoch }),
        next_id: Some(ProducerId(value.next_producer_id)).filter(|id| *id != ProducerId::NONE),
        state: state.ok_or(ReplayError::UnknownValue { field: "TransactionStatus", value: status.into() })?,
        version: if value.client_transaction_version >= 2 {
            TransactionVersion::V2
        } else {
            TransactionVersion::V1
        },
        timeout_ms: value.transaction_timeout_ms,
        partitions: topics
            .filter(|topic| !topic.partition_ids.is_empty())
            .map(|topic| (topic.topic.detached(), topic.partition_ids.into_iter().collect()))
            .collect(),
        start_ms: value.transaction_start_timestamp_ms,
        updated_ms: value.transaction_last_update_timestamp_ms,
    })
}
