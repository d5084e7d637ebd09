//! Records of `__share_group_state` in Kafka's format.

use bytes::Bytes;
use ottla_protocol::generated::records::share_state::{
    self, ShareSnapshotKey, ShareSnapshotValue, ShareUpdateValue,
};
use ottla_protocol::wire::Reader;

use super::Entry;
use crate::machine::StateRecord;
use crate::share::{SharePartitionKey, ShareState, StateBatch};
use crate::state_record::{ReplayError, read_value, with_version};

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Snapshot = 0,
    Update = 1,
}

/// The snapshot of a share partition, or its tombstone.
pub(super) fn snapshot(key: &SharePartitionKey, entry: Option<&Entry>, now_ms: i64) -> StateRecord {
    let SharePartitionKey { group_id, topic_id, partition } = key.clone();
    let batch = |batch: &StateBatch| share_state::StateBatch {
        first_offset: batch.first_offset,
        last_offset: batch.last_offset,
        delivery_state: batch.state as i8,
        delivery_count: batch.delivery_count,
        ..Default::default()
    };
    let value = entry.map(|entry| ShareSnapshotValue {
        snapshot_epoch: entry.snapshot_epoch,
        state_epoch: entry.state.state_epoch,
        leader_epoch: entry.leader_epoch,
        start_offset: entry.state.start_offset,
        delivery_complete_count: entry.state.delivery_complete_count,
        create_timestamp: entry.created_ms,
        write_timestamp: now_ms,
        state_batches: entry.state.batches.iter().map(batch).collect(),
        ..Default::default()
    });
    StateRecord {
        key: with_version(Kind::Snapshot as i16, 0, &ShareSnapshotKey { group_id, topic_id, partition }),
        value: value.map(|value| with_version(0, 0, &value)),
    }
}

/// `None` for a record of another kind.
pub(super) fn read_key(key: &[u8]) -> Result<Option<(Kind, SharePartitionKey)>, ReplayError> {
    let mut reader = Reader::new(Bytes::copy_from_slice(key));
    let number = reader.i16();
    let key = [Kind::Snapshot, Kind::Update].into_iter().find(|kind| *kind as i16 == number).map(|kind| {
        // Both kinds have the same fields.
        let ShareSnapshotKey { group_id, topic_id, partition } = ShareSnapshotKey::read(&mut reader, 0);
        (kind, SharePartitionKey { group_id, topic_id, partition })
    });
    reader.check()?;
    Ok(key)
}

pub(super) fn read_snapshot(value: &[u8]) -> Result<Entry, ReplayError> {
    let value: ShareSnapshotValue = read_value(value)?;
    let batches = value.state_batches.iter();
    let batches =
        batches.map(|it| batch(it.first_offset, it.last_offset, it.delivery_state, it.delivery_count));
    let state = ShareState {
        state_epoch: value.state_epoch,
        start_offset: value.start_offset,
        delivery_complete_count: value.delivery_complete_count,
        batches: batches.collect::<Result<_, _>>()?,
    };
    let ShareSnapshotValue { snapshot_epoch, leader_epoch, .. } = value;
    Ok(Entry { snapshot_epoch, leader_epoch, created_ms: value.create_timestamp, state })
}

/// The entry's state is a change, and has no epoch.
pub(super) fn read_update(value: &[u8]) -> Result<Entry, ReplayError> {
    let value: ShareUpdateValue = read_value(value)?;
    let batches = value.state_batches.iter();
    let batches =
        batches.map(|it| batch(it.first_offset, it.last_offset, it.delivery_state, it.delivery_count));
    let state = ShareState {
        state_epoch: -1,
        start_offset: value.start_offset,
        delivery_complete_count: value.delivery_complete_count,
        batches: batches.collect::<Result<_, _>>()?,
    };
    Ok(Entry {
        snapshot_epoch: value.snapshot_epoch,
        leader_epoch: value.leader_epoch,
        created_ms: -1,
        state,
    })
}

fn batch(first_offset: i64, last_offset: i64, state: i8, count: i16) -> Result<StateBatch, ReplayError> {
    StateBatch::from_wire(first_offset, last_offset, state, count)
        .ok_or(ReplayError::UnknownValue { field: "the state batch at an offset", value: first_offset })
}
