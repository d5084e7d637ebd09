//! The log of a shard: what actions write to it, how it is compacted, and how it is loaded.

use ottla_protocol::ids::ProducerId;

use crate::{Action, GroupConfig, GroupShard, Machine, StateRecord, StoreId};

#[derive(Clone, Debug)]
pub(super) enum Entry {
    /// With the producer of its transaction.
    Record(StateRecord, Option<ProducerId>),
    Marker {
        producer: ProducerId,
        is_commit: bool,
    },
}

/// What an action writes.
pub(super) fn written(action: Action) -> (StoreId, Vec<Entry>) {
    let (id, records, producer) = match action {
        Action::Store { id, records } => (id, records, None),
        Action::StoreInTransaction { id, producer, records } => (id, records, Some(producer.id)),
        Action::StoreMarker { id, marker } => {
            return (id, vec![Entry::Marker { producer: marker.producer.id, is_commit: marker.is_commit }]);
        }
        Action::Reply { .. } | Action::Tell(_) => panic!("{action:?} writes nothing"),
    };
    assert!(!records.is_empty());
    (id, records.into_iter().map(|record| Entry::Record(record, producer)).collect())
}

pub(super) fn replayed(log: &[Entry], config: &GroupConfig) -> GroupShard {
    let mut shard = GroupShard::new(config.clone());
    for entry in log {
        match entry {
            Entry::Record(record, producer) => {
                shard.replay(&record.key, record.value.as_deref(), *producer).expect("our own record");
            }
            Entry::Marker { producer, is_commit } => shard.replay_marker(*producer, *is_commit),
        }
    }
    shard
}

/// The records, each with whether it is committed; `None` while its transaction is open.
pub(super) fn records(log: &[Entry]) -> impl Iterator<Item = (usize, &StateRecord, Option<bool>)> {
    log.iter().enumerate().filter_map(|(index, entry)| {
        let Entry::Record(record, transaction) = entry else { return None };
        let ending = |entry: &Entry| match entry {
            Entry::Marker { producer, is_commit } if Some(*producer) == *transaction => Some(*is_commit),
            Entry::Marker { .. } | Entry::Record(..) => None,
        };
        let is_committed =
            if transaction.is_some() { log[index..].iter().find_map(ending) } else { Some(true) };
        Some((index, record, is_committed))
    })
}

/// Up to the first open transaction only the last committed record of each key stays, unless it is a tombstone.
pub(super) fn compacted(log: &[Entry]) -> Vec<Entry> {
    let stable: Vec<_> = records(log).take_while(|(_, _, is_committed)| is_committed.is_some()).collect();
    let mut kept: Vec<_> = log.iter().cloned().map(Some).collect();
    for (index, record, _) in &stable {
        let last = stable
            .iter()
            .rfind(|(_, other, is_committed)| other.key == record.key && *is_committed == Some(true));
        if record.value.is_none() || last.is_none_or(|(last, ..)| last != index) {
            kept[*index] = None;
        }
    }
    kept.into_iter().flatten().collect()
}
