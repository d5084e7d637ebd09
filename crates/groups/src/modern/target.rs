//! The group's epoch, and the target assignment that follows it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::image::MetadataImage;
use ottla_protocol::wire::Str;

use super::{Change, GroupType, Key, ModernGroup, Settings};
use crate::Event;
use crate::context::Context;
use crate::limits::{HELD_ITEM_BYTES, MODERN_MEMBERS_BYTES_MAX, PARTITIONS_EXPLAINED_MAX, TARGET_ITEM_BYTES};
use crate::offsets::OffsetKey;

impl<T: GroupType> ModernGroup<T> {
    /// Asks for a new target assignment. One event raises the epoch only once.
    pub fn bump_epoch(&mut self) {
        if self.dirty.insert(Key::Epoch) || self.epoch == self.target_epoch {
            self.epoch += 1;
        }
    }

    /// [`GroupType::topics`] may have changed for a reason of the type's own.
    pub fn topics_changed(&mut self) {
        self.refreshed = None;
    }

    /// Reads the group's settings if they may have changed.
    pub fn update_settings(&mut self, cx: &Context<'_>) {
        if self.refreshed != Some(cx.metadata_version) {
            self.settings = Settings::of::<T>(cx, &self.id);
        }
    }

    /// Whether the target assignment is behind for lack of memory.
    pub fn lacks_room(&self) -> bool {
        self.target_epoch < self.epoch && self.deferred.is_some_and(|(epoch, _)| epoch == self.epoch)
    }

    /// Notices changed topics, and computes the target assignment if it is behind and its time has come.
    pub fn update_target(&mut self, cx: &mut Context<'_>) {
        if self.refreshed != Some(cx.metadata_version) {
            self.refresh(cx);
        }
        // A clock that was set back does not delay anything.
        let age_ms = cx.now.wall_ms.saturating_sub(self.target_timestamp_ms);
        let is_recent = self.target_timestamp_ms != 0
            && (0..i64::from(self.settings.assignment_interval_ms)).contains(&age_ms);
        let room_bytes = cx.room_bytes.min(MODERN_MEMBERS_BYTES_MAX.saturating_sub(self.members_bytes));
        let lacks_room =
            self.deferred.is_some_and(|(epoch, bytes)| epoch == self.epoch && bytes > room_bytes);
        if self.target_epoch >= self.epoch || is_recent || lacks_room {
            return;
        }
        let Some(mut targets) = T::assign(self, cx) else { return };
        let left_out: usize = targets.iter_mut().map(T::truncate).sum();
        // Only more items need room: the remaining members have to get the items of those that left.
        let count: usize = targets.iter().map(BTreeSet::len).sum();
        let before = self.assigned_count.max(self.members.values().map(|member| member.target.len()).sum());
        let bytes = count.saturating_sub(before) * (TARGET_ITEM_BYTES + HELD_ITEM_BYTES);
        if bytes > room_bytes {
            self.deferred = Some((self.epoch, bytes));
            return cx.log(Event::NoRoom { group_id: self.id.clone(), bytes });
        }
        if left_out > 0 {
            cx.log(Event::Unassigned { group_id: self.id.clone(), count: left_out });
        }
        self.assigned_count = count;
        assert_eq!(targets.len(), self.members.len(), "an assignor gives each member a target");
        let changed = self.members.values().zip(targets).filter(|(member, target)| member.target != *target);
        for (id, target) in changed.map(|(member, target)| (member.id.clone(), target)).collect::<Vec<_>>() {
            self.set_target(&id, target);
        }
        self.target_epoch = self.epoch;
        self.target_timestamp_ms = cx.now.wall_ms;
        self.dirty.insert(Key::TargetEpoch);
        self.changes.push(Change::Assigned);
    }

    /// When the last member left; `None` if there are members, or if the records lack the time.
    pub fn empty_since_ms(&self) -> Option<i64> {
        let is_cleared = self.members.is_empty() && self.target_epoch == self.epoch;
        Some(self.target_timestamp_ms).filter(|ms| is_cleared && *ms > 0)
    }

    /// The last member has gone, so no heartbeat will compute the empty target. Its timestamp tells the next
    /// coordinator since when the group has been empty.
    pub fn clear_target(&mut self, wall_ms: i64) {
        (self.target_epoch, self.target_timestamp_ms, self.assigned_count) = (self.epoch, wall_ms, 0);
        self.dirty.insert(Key::TargetEpoch);
    }

    /// The members in whose targets the first `PARTITIONS_EXPLAINED_MAX` partitions are. None for a type whose partitions have no single owner.
    pub fn target_owners(&self, image: &MetadataImage) -> BTreeMap<OffsetKey, Str> {
        let members = self.members.values();
        let owners: BTreeMap<_, _> =
            members.flat_map(|member| member.target.iter().map(|item| (item, &member.id))).collect();
        let names: BTreeSet<_> = self.own.topics().collect();
        let topics = names.into_iter().filter_map(|name| Some((name, image.topic_by_name(name)?)));
        let partitions = topics.flat_map(|(name, topic)| {
            (0..).take(topic.partitions.len()).map(move |index| (name, topic.id, index))
        });
        let owned = partitions.filter_map(|(name, topic_id, index)| {
            let owner = *owners.get(&self.own.item_of(name, topic_id, index)?)?;
            Some(((name.clone(), index), owner.clone()))
        });
        owned.take(PARTITIONS_EXPLAINED_MAX).collect()
    }

    fn refresh(&mut self, cx: &Context<'_>) {
        self.update_settings(cx);
        T::refresh(self, cx);
        self.refreshed = Some(cx.metadata_version);
        let hash = topics_hash(cx.image, self.own.topics());
        if std::mem::replace(&mut self.topics_hash, hash) != hash {
            // Otherwise the reason is a member with other topics.
            if !self.dirty.contains(&Key::Epoch) {
                self.changes.push(Change::TopicsChanged);
            }
            self.bump_epoch();
        }
    }
}

/// FNV-1a of the ids and partition counts of the topics that exist; 0 if there are none. It is stored, so it must not depend on the build.
fn topics_hash<'a>(image: &MetadataImage, names: impl Iterator<Item = &'a Str>) -> i64 {
    let topics = names.filter_map(|name| image.topic_by_name(name));
    let topics: BTreeSet<_> = topics.map(|topic| (topic.id, topic.partitions.len() as u64)).collect();
    if topics.is_empty() {
        return 0;
    }
    let bytes = topics.iter().flat_map(|(id, count)| id.0.into_iter().chain(count.to_be_bytes()));
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.fold(0xcbf2_9ce4_8422_2325, step).cast_signed()
}
