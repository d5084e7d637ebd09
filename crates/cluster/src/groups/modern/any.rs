//! A modern group as the shard sees it, whatever its type is.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_fetch::OffsetFetchRequestGroup;
use ottla_protocol::wire::Str;

use super::{Change, Departure, GroupType, ModernGroup, commits};
use crate::groups::StateRecord;
use crate::groups::context::Context;
use crate::groups::limits::{FIRST_MEMBER_BYTES, GROUP_BYTES};
use crate::groups::offsets::{CommitRequest, OffsetKey};
use crate::image::MetadataImage;

pub(in crate::groups) trait AnyModernGroup: Any + Debug + Send {
    /// [`GroupType::NAME`].
    fn type_name(&self) -> &'static str;
    /// [`GroupType::HAS_OFFSETS`].
    fn has_offsets(&self) -> bool;
    fn state(&self) -> &'static str;
    fn epoch(&self) -> i32;
    fn members_count(&self) -> usize;
    fn client_id(&self, member_id: &str) -> Option<&Str>;
    /// How many members have an empty target.
    fn idle_count(&self) -> usize;
    /// See [`ModernGroup::target_owners`].
    fn owners(&self, image: &MetadataImage) -> BTreeMap<OffsetKey, Str>;
    fn held_bytes(&self) -> usize;
    fn is_subscribed(&self, topic: &str) -> bool;
    fn check_commit(&self, image: &MetadataImage, commit: &CommitRequest<'_>) -> Result<(), ErrorCode>;
    fn check_fetch(&self, asked: &OffsetFetchRequestGroup) -> Result<(), ErrorCode>;
    /// The group has been loaded: its members get whole timeouts.
    fn begin(&mut self, cx: &mut Context<'_>);
    /// A member's time is over.
    fn expel(&mut self, cx: &mut Context<'_>, member_id: &str, departure: Departure);
    fn take_changes(&mut self) -> Vec<Change>;
    /// See [`ModernGroup::take_parts`].
    fn take_records(&mut self) -> Vec<Vec<StateRecord>>;
    /// Stops the timers, and returns the tombstones of all records.
    fn end(&mut self, cx: &mut Context<'_>) -> Vec<StateRecord>;
}

impl<T: GroupType> AnyModernGroup for ModernGroup<T> {
    fn type_name(&self) -> &'static str {
        T::NAME
    }

    fn has_offsets(&self) -> bool {
        T::HAS_OFFSETS
    }

    fn state(&self) -> &'static str {
        T::state(self)
    }

    fn epoch(&self) -> i32 {
        self.epoch
    }

    fn client_id(&self, member_id: &str) -> Option<&Str> {
        self.members.get(member_id).map(|member| &member.profile.client_id)
    }

    fn idle_count(&self) -> usize {
        self.members.values().filter(|member| member.target.is_empty()).count()
    }

    fn owners(&self, image: &MetadataImage) -> BTreeMap<OffsetKey, Str> {
        self.target_owners(image)
    }

    fn members_count(&self) -> usize {
        self.members.len()
    }

    fn held_bytes(&self) -> usize {
        GROUP_BYTES
            + FIRST_MEMBER_BYTES
            + self.members_bytes
            + self.own.held_bytes()
            + self.own.remote_bytes(&self.id)
    }

    /// Only members use topics, whatever a type remembers.
    fn is_subscribed(&self, topic: &str) -> bool {
        !self.members.is_empty() && self.own.is_subscribed(topic)
    }

    fn check_commit(&self, image: &MetadataImage, commit: &CommitRequest<'_>) -> Result<(), ErrorCode> {
        commits::check_commit(self, image, commit)
    }

    fn check_fetch(&self, asked: &OffsetFetchRequestGroup) -> Result<(), ErrorCode> {
        commits::check_fetch(self, asked)
    }

    fn begin(&mut self, cx: &mut Context<'_>) {
        self.own.loaded(cx);
        self.update_settings(cx);
        self.assigned_count = self.members.values().map(|member| member.target.len()).sum();
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.touch_session(cx, &id);
            self.time_revocation(cx, &id);
        }
        // The log ends within a target assignment that a member has already followed. The next one may differ, so it needs a new epoch.
        if self.members.values().any(|member| member.current.epoch > self.target_epoch) {
            self.bump_epoch();
        }
    }

    fn expel(&mut self, cx: &mut Context<'_>, member_id: &str, departure: Departure) {
        self.remove_member(cx, member_id, departure);
    }

    fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    fn take_records(&mut self) -> Vec<Vec<StateRecord>> {
        self.take_parts()
    }

    fn end(&mut self, cx: &mut Context<'_>) -> Vec<StateRecord> {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.stop_timers(cx, &id);
        }
        self.all_tombstones()
    }
}
