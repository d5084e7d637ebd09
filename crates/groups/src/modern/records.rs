//! The five records that groups of every type have. Their keys differ only in the tag; the types encode the values.

use std::collections::BTreeSet;

use bytes::Bytes;
use ottla_cluster::state_record::with_version;
use ottla_protocol::generated::records::group::{ConsumerGroupMemberMetadataKey, ConsumerGroupMetadataKey};
use ottla_protocol::wire::{Reader, Str};

use super::{Current, GroupType, ModernGroup};
use crate::classic::ClassicGroup;
use crate::kind::{Kind, Variant};
use crate::limits::{ATOMIC_BYTES_MAX, GROUP_BATCH_BYTES_MAX};
use crate::write_queue::bytes_of;
use crate::{GroupShard, ReplayError, Replayed, StateRecord};

/// A record of a group, with the member's id. In the order in which they are written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Member(Str),
    Epoch,
    Target(Str),
    TargetEpoch,
    Current(Str),
}

/// The numbers with which the keys of a type begin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyTags {
    pub member: i16,
    pub epoch: i16,
    pub target: i16,
    pub target_epoch: i16,
    pub current: i16,
    /// Those of other records. Their keys begin with the group's id, too.
    pub own: &'static [i16],
}

impl Key {
    pub(super) fn of_member(id: &Str) -> [Self; 3] {
        [Self::Current(id.clone()), Self::Target(id.clone()), Self::Member(id.clone())]
    }

    fn member_id(&self) -> Option<&Str> {
        match self {
            Self::Member(id) | Self::Target(id) | Self::Current(id) => Some(id),
            Self::Epoch | Self::TargetEpoch => None,
        }
    }

    fn encode(&self, tags: KeyTags, group_id: &Str) -> Bytes {
        let tag = match self {
            Self::Member(_) => tags.member,
            Self::Epoch => tags.epoch,
            Self::Target(_) => tags.target,
            Self::TargetEpoch => tags.target_epoch,
            Self::Current(_) => tags.current,
        };
        let group_id = group_id.clone();
        match self.member_id().cloned() {
            Some(member_id) => with_version(tag, 0, &ConsumerGroupMemberMetadataKey { group_id, member_id }),
            None => with_version(tag, 0, &ConsumerGroupMetadataKey { group_id }),
        }
    }

    /// The group's id and the key, which is `None` for one of the type's own. `None` for the keys of other types.
    fn decode(tags: KeyTags, reader: &mut Reader) -> Option<(Str, Option<Self>)> {
        let tag = reader.i16();
        let of_member = [
            (tags.member, Self::Member as fn(Str) -> Self),
            (tags.target, Self::Target),
            (tags.current, Self::Current),
        ];
        if let Some((_, key)) = of_member.into_iter().find(|(known, _)| *known == tag) {
            let read = ConsumerGroupMemberMetadataKey::read(reader, 0);
            return Some((read.group_id, Some(key(read.member_id))));
        }
        let of_group = [(tags.epoch, Self::Epoch), (tags.target_epoch, Self::TargetEpoch)];
        let key = of_group.into_iter().find(|(known, _)| *known == tag).map(|(_, key)| key);
        (key.is_some() || tags.own.contains(&tag))
            .then(|| (ConsumerGroupMetadataKey::read(reader, 0).group_id, key))
    }
}

impl<T: GroupType> ModernGroup<T> {
    /// Stores a record although the machine has not changed it.
    pub fn mark_dirty(&mut self, key: Key) {
        self.dirty.insert(key);
    }

    /// The records of the present event, in parts that are each written atomically. There is one part unless a target assignment is too
    /// large for it. Then the targets follow, and their epoch is last: if the log ends before it, the assignment is computed again. If the
    /// rest is too large for a batch as well, each record is a part.
    pub(super) fn take_parts(&mut self) -> Vec<Vec<StateRecord>> {
        let own = self.own.take_records(&self.id);
        if own.is_empty() && self.dirty.is_empty() {
            return Vec::new();
        }
        let is_removed = |key: &Key| key.member_id().is_some_and(|id| !self.members.contains_key(id));
        let (removed, changed): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.dirty).into_iter().partition(is_removed);
        let mut first: Vec<_> = removed.iter().rev().map(|key| self.record(key, None)).chain(own).collect();
        let records: Vec<_> =
            changed.iter().map(|key| self.record(key, Some(T::encode(self, key)))).collect();
        let is_large = bytes_of(&first) + bytes_of(&records) > GROUP_BATCH_BYTES_MAX;
        let mut parts = Vec::new();
        for (key, record) in changed.iter().zip(records) {
            if is_large && matches!(key, Key::Target(_) | Key::TargetEpoch) {
                parts.push(vec![record]);
            } else {
                first.push(record);
            }
        }
        if bytes_of(&first) <= ATOMIC_BYTES_MAX {
            parts.insert(0, first);
        } else {
            // The group's epoch leads, so that no change is in the log without it.
            let epoch = Key::Epoch.encode(T::KEYS, &self.id);
            first.sort_by_key(|record| record.key != epoch);
            parts.splice(..0, first.into_iter().map(|record| vec![record]));
        }
        if parts.len() > 1 && !changed.contains(&Key::TargetEpoch) && self.target_epoch == self.epoch {
            // A target moves to a static member's new id. Until it has arrived, the log says that the assignment is out of date.
            self.target_epoch -= 1;
            parts[0].insert(0, self.record(&Key::TargetEpoch, Some(T::encode(self, &Key::TargetEpoch))));
            self.target_epoch += 1;
            parts.push(vec![self.record(&Key::TargetEpoch, Some(T::encode(self, &Key::TargetEpoch)))]);
        }
        parts
    }

    /// Tombstones for all records that the log may have; the last one ends the group.
    pub(super) fn all_tombstones(&self) -> Vec<StateRecord> {
        let ids: BTreeSet<_> =
            self.members.keys().chain(self.dirty.iter().filter_map(Key::member_id)).collect();
        let keys = ids.into_iter().flat_map(Key::of_member).chain([Key::TargetEpoch]);
        let mut records: Vec<_> = keys.map(|key| self.record(&key, None)).collect();
        records.extend(self.own.tombstones(&self.id));
        records.push(self.record(&Key::Epoch, None));
        records
    }

    fn record(&self, key: &Key, value: Option<Bytes>) -> StateRecord {
        StateRecord { key: key.encode(T::KEYS, &self.id), value }
    }

    fn replay(&mut self, key: &Key, value: Option<&[u8]>) -> Result<(), ReplayError> {
        match (key, value) {
            (_, Some(value)) => T::replay(self, key, value)?,
            (Key::Member(id), None) => drop(self.take_member(id)),
            (Key::Target(id), None) if self.members.contains_key(id) => self.set_target(id, BTreeSet::new()),
            (Key::Current(id), None) if self.members.contains_key(id) => {
                self.set_current(id, Current::default())
            }
            (Key::Target(_) | Key::Current(_) | Key::TargetEpoch | Key::Epoch, None) => {}
        }
        self.dirty.clear();
        Ok(())
    }
}

impl GroupShard {
    /// Applies a record if it is one of type `T`. A value makes its group one of that type; a tombstone does not.
    pub(crate) fn replay_as<T: Variant>(
        &mut self,
        raw_key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Replayed, ReplayError> {
        let mut reader = Reader::new(Bytes::copy_from_slice(raw_key));
        let Some((group_id, key)) = Key::decode(T::KEYS, &mut reader) else { return Ok(Replayed::Skipped) };
        reader.check()?;
        let apply = |modern: &mut ModernGroup<T>| match &key {
            Some(key) => modern.replay(key, value),
            None => modern.own.replay_own(raw_key, value),
        };
        let mut outcome = Ok(());
        self.change_group(&group_id, |group, _| match T::of_mut(&mut group.kind) {
            Some(_) if key == Some(Key::Epoch) && value.is_none() => {
                group.kind = Kind::Classic(ClassicGroup::new(&group.core.id))
            }
            Some(modern) => outcome = apply(modern),
            None if value.is_some() => {
                let mut modern = ModernGroup::new(&group_id);
                outcome = apply(&mut modern);
                if outcome.is_ok() {
                    group.restart_as(T::kind(modern));
                }
            }
            None => {}
        });
        outcome.map(|()| Replayed::Applied)
    }
}
