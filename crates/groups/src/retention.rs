//! Removal of offsets and groups: by age (KIP-211), by eviction, by OffsetDelete and DeleteGroups, and with their topics.
//!
//! Unlike in Kafka, age alone removes an offset only if the retention was set explicitly, for the broker or in the commit.

use std::collections::BTreeSet;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use ottla_protocol::wire::Str;

use super::classic::State;
use super::context::Context;
use super::explain::History;
use super::group::{Core, Group};
use super::kind::{Kind, match_kind};
use super::limits::REMOVALS_PER_STORE_MAX;
use super::offsets::{CommittedOffset, OffsetKey};
use super::pending_stores::{Removal, Write};
use super::record::{group_tombstone, offset_tombstone};
use super::{DeletedTopics, Event, Expiry, LogBounds, Reply, RequestId, StoreError};

/// The time from which an offset's age is measured.
#[derive(Clone, Copy)]
enum AgeSince {
    /// Its commit.
    Commit,
    /// The time at which the group became empty, or the commit if that was later or the record does not contain the time.
    Empty(Option<i64>),
}

/// Whether a consumer could continue from an offset that is older than the retention.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usability {
    /// Its partition still has the records that follow it, or nothing is known about the partition.
    Usable,
    /// Its partition has never had a record.
    Unwritten,
    /// The log start has passed it, its topic is deleted, or an explicit retention applies.
    Obsolete,
}

impl Group {
    /// Writes tombstones for expired offsets, and for the group when nothing is left of it.
    pub(super) fn expire_offsets(&mut self, cx: &mut Context<'_>, delay_ms: i64, bounds: &LogBounds) {
        if self.kind.is_dead() || !self.kind.has_offsets() {
            return;
        }
        self.start_missing_retention(cx.now.wall_ms);
        let expired = self.expired_offsets(cx, cx.now.wall_ms - delay_ms, bounds);
        let ends_group = expired.len() == self.core.offsets.len() && !self.is_in_use();
        let expiry = self.expiry(cx, &expired, ends_group);
        if ends_group {
            self.delete(cx, expired, Removal::Group { request_id: None, expiry });
        } else if let Some(expiry) = expiry {
            self.core.store_removals(cx, expired, Removal::Expired(expiry));
        }
    }

    /// Deletes the group with all of its offsets, if it has not been used after `until_ms`.
    pub(super) fn evict_if_idle(&mut self, cx: &mut Context<'_>, until_ms: i64) {
        if self.idle_since_ms(until_ms).is_some() {
            let keys = self.core.offsets.keys();
            let expiry = self.expiry(cx, &keys, true).map(|expiry| Expiry { is_eviction: true, ..expiry });
            self.delete(cx, keys, Removal::Group { request_id: None, expiry });
        }
    }

    /// Whether the group has members, a pending transaction or a write in progress, or is a share group.
    pub(super) fn is_in_use(&self) -> bool {
        let has_pending = self.kind.classic().is_some_and(|classic| !classic.pending.is_empty());
        !self.kind.can_change()
            || has_pending
            || self.core.stores_count > 0
            || self.core.offsets.has_pending()
    }

    /// The report of the removal of these offsets; `None` if there are none.
    fn expiry(&self, cx: &Context<'_>, keys: &[OffsetKey], ends_group: bool) -> Option<Expiry> {
        let offsets = keys.iter().filter_map(|(topic, index)| self.core.offsets.get(topic, *index));
        offsets.map(|offset| offset.commit_timestamp_ms).max().map(|last_commit_ms| Expiry {
            timestamp_ms: cx.now.wall_ms,
            offsets_count: keys.len(),
            last_commit_ms,
            ends_group,
            is_eviction: false,
        })
    }

    /// Earlier releases did not store when a modern group became empty. The retention of such a group starts
    /// now, and is stored. This is not done while loading, when the clock may not be confirmed yet.
    fn start_missing_retention(&mut self, wall_ms: i64) {
        if self.core.state_since_ms.is_none() && self.kind.members_count() == 0 {
            match_kind!(&mut self.kind, _ => return, modern => modern.clear_target(wall_ms));
            self.core.state_since_ms = Some(wall_ms);
        }
    }

    fn expired_offsets(&self, cx: &Context<'_>, expiry_ms: i64, bounds: &LogBounds) -> Vec<OffsetKey> {
        let old = self.old_offsets(expiry_ms, cx.config.offsets_retention_ms);
        let old: Vec<_> = old
            .map(|(topic, index, offset)| (topic, index, usability(cx, bounds, topic, index, offset)))
            .collect();
        let mut expired = Vec::new();
        for of_topic in old.chunk_by(|one, other| one.0 == other.0) {
            // A group that can still return to a topic also needs the offsets of its empty partitions, which may get records until then.
            let unusable = of_topic.iter().filter(|(.., usability)| *usability != Usability::Usable);
            let is_needed = unusable.count() < self.core.offsets.count_in(of_topic[0].0);
            let expiring = of_topic.iter().filter(|(.., usability)| match usability {
                Usability::Usable => false,
                Usability::Unwritten => !is_needed,
                Usability::Obsolete => true,
            });
            expired.extend(expiring.map(|&(topic, index, _)| (topic.clone(), index)));
        }
        expired.retain(|key| !self.core.offsets.is_writing(key) && !self.core.offsets.is_pending(key));
        expired
    }

    /// The offsets whose retention has passed at `expiry_ms`, sorted by topic.
    pub(super) fn old_offsets(
        &self,
        expiry_ms: i64,
        retention_ms: i64,
    ) -> impl Iterator<Item = (&Str, i32, &CommittedOffset)> {
        self.age_since().into_iter().flat_map(move |since| {
            let is_old = move |offset: &CommittedOffset| {
                let since_ms = match (offset.expire_timestamp_ms, since) {
                    (Some(at_ms), _) => return expiry_ms >= at_ms,
                    (None, AgeSince::Empty(Some(since_ms))) => since_ms.max(offset.commit_timestamp_ms),
                    (None, AgeSince::Empty(None) | AgeSince::Commit) => offset.commit_timestamp_ms,
                };
                expiry_ms - since_ms >= retention_ms
            };
            let offsets = self.core.offsets.iter();
            offsets.filter(move |(topic, _, offset)| is_old(offset) && !self.kind.is_subscribed(topic))
        })
    }

    /// `None` while no offset of the group may expire.
    fn age_since(&self) -> Option<AgeSince> {
        let empty = AgeSince::Empty(self.core.state_since_ms);
        match self.kind.classic() {
            None if self.kind.members_count() == 0 => Some(empty),
            None => Some(AgeSince::Commit),
            // A client stores offsets here without being a member, or the group has just been a modern one.
            Some(classic) if classic.protocol_type.is_none() => Some(empty),
            Some(classic) => match classic.state {
                State::Empty => Some(empty),
                State::Stable if classic.is_consumer() && classic.subscribed.is_some() => {
                    Some(AgeSince::Commit)
                }
                State::PreparingRebalance | State::CompletingRebalance | State::Stable | State::Dead => None,
            },
        }
    }

    pub(super) fn delete_offsets(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        request: &OffsetDeleteRequest,
    ) {
        let refused = if self.kind.is_dead() || !self.kind.has_offsets() {
            Some(ErrorCode::GroupIdNotFound)
        } else {
            let in_use = self.kind.classic().filter(|classic| classic.state != State::Empty);
            in_use.is_some_and(|classic| !classic.is_consumer()).then_some(ErrorCode::NonEmptyGroup)
        };
        if let Some(code) = refused {
            return cx.reply(request_id, Reply::DeleteOffsets(offsets_not_deleted(code)));
        }
        // Each offset is deleted once, even if the request names it several times.
        let (mut keys, mut seen) = (Vec::new(), BTreeSet::new());
        let mut topics = Vec::new();
        for topic in &request.topics {
            let name = topic.name.detached();
            let subscribed = self.kind.is_subscribed(&topic.name);
            let code = if subscribed { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let partitions = topic.partitions.iter().map(|partition| {
                let key = (name.clone(), partition.partition_index);
                if !subscribed && self.core.offsets.has_or_writes(&key) && seen.insert(key.clone()) {
                    keys.push(key);
                }
                OffsetDeleteResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: code.code(),
                }
            });
            let partitions = partitions.collect();
            topics.push(OffsetDeleteResponseTopic { name: topic.name.clone(), partitions });
        }
        let response = OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() };
        if keys.is_empty() {
            return cx.reply(request_id, Reply::DeleteOffsets(response));
        }
        self.core.store_removals(cx, keys, Removal::Offsets { request_id, response });
    }

    pub(super) fn delete_group(&mut self, cx: &mut Context<'_>, request_id: RequestId) {
        let code = match &self.kind {
            kind if kind.is_dead() => ErrorCode::GroupIdNotFound,
            kind if kind.members_count() > 0 => ErrorCode::NonEmptyGroup,
            Kind::Classic(classic) if classic.state != State::Empty => ErrorCode::NonEmptyGroup,
            // Its state is deleted first, and a member has come and gone since.
            Kind::Share(group) if group.own.has_state() => ErrorCode::CoordinatorLoadInProgress,
            Kind::Classic(_) | Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_) => {
                let then = Removal::Group { request_id: Some(request_id), expiry: None };
                return self.delete(cx, self.core.offsets.keys(), then);
            }
        };
        cx.reply(request_id, Reply::DeleteGroup(code));
    }

    /// Deletes the group. It is dead from here on: while the tombstones are written, clients get errors that make them retry.
    fn delete(&mut self, cx: &mut Context<'_>, keys: Vec<OffsetKey>, then: Removal) {
        self.end_modern(cx);
        if let Kind::Classic(classic) = &mut self.kind {
            classic.clear_pending(cx);
            classic.state = State::Dead;
        }
        self.core.store_removals(cx, keys, then);
    }

    /// Tombstones are in the log, or could not be stored.
    pub(super) fn removal_stored(
        &mut self,
        cx: &mut Context<'_>,
        keys: &[OffsetKey],
        then: Removal,
        outcome: Result<(), StoreError>,
    ) {
        if outcome.is_ok() {
            for key in keys {
                cx.note_move(&self.core.offsets, key, None);
                self.core.offsets.remove(key);
            }
        }
        match then {
            Removal::Expired(expiry) if outcome.is_ok() => self.core.report_expiry(cx, expiry),
            Removal::Part | Removal::Expired(_) => {}
            Removal::Offsets { request_id, mut response } => {
                if let Err(error) = outcome {
                    response = offsets_not_deleted(error.code());
                }
                cx.reply(request_id, Reply::DeleteOffsets(response));
            }
            Removal::Group { request_id, expiry } => {
                // The group continues as a new one. It may still have offsets whose tombstones failed.
                let code = match outcome {
                    Ok(()) => {
                        self.reset_classic();
                        self.core.history = History::default();
                        if let Some(expiry) = expiry {
                            cx.expired.insert(&self.core.id, expiry);
                            self.core.report_expiry(cx, expiry);
                        } else if request_id.is_some() {
                            cx.expired.remove(&self.core.id);
                        }
                        if let Some(activity) = &mut cx.activity {
                            activity.is_deleted = true;
                        }
                        ErrorCode::None
                    }
                    Err(error) => {
                        if let Kind::Classic(classic) = &mut self.kind {
                            classic.state = State::Empty;
                        }
                        error.code()
                    }
                };
                if let Some(request_id) = request_id {
                    self.core.reply_when_stored(request_id, Reply::DeleteGroup(code), Reply::DeleteGroup);
                }
            }
        }
    }
}

impl Core {
    /// Removes the offsets of deleted topics, and the history of their partitions.
    pub(super) fn delete_topics(&mut self, cx: &mut Context<'_>, deleted: &DeletedTopics) {
        self.history.forget_topics(deleted);
        let keys = self.offsets.of_deleted(deleted);
        if !keys.is_empty() {
            self.store_removals(cx, keys, Removal::Part);
        }
    }

    fn report_expiry(&mut self, cx: &mut Context<'_>, expiry: Expiry) {
        self.history.push(expiry.event());
        cx.log(Event::Expired { group_id: self.id.clone(), expiry });
    }

    /// Splits tombstones into several writes if one would be too large; the last one completes the request.
    fn store_removals(&mut self, cx: &mut Context<'_>, mut keys: Vec<OffsetKey>, then: Removal) {
        while keys.len() > REMOVALS_PER_STORE_MAX {
            let rest = keys.split_off(REMOVALS_PER_STORE_MAX);
            self.store_removal(cx, std::mem::replace(&mut keys, rest), Removal::Part);
        }
        self.store_removal(cx, keys, then);
    }

    fn store_removal(&mut self, cx: &mut Context<'_>, keys: Vec<OffsetKey>, then: Removal) {
        let mut records: Vec<_> = keys.iter().map(|key| offset_tombstone(&self.id, key)).collect();
        if matches!(then, Removal::Group { .. }) {
            records.push(group_tombstone(&self.id));
        }
        self.store(cx, records, Write::Remove { keys, then });
    }
}

fn usability(
    cx: &Context<'_>,
    bounds: &LogBounds,
    topic: &str,
    index: i32,
    offset: &CommittedOffset,
) -> Usability {
    let exists =
        cx.image.topic_by_name(topic).is_some_and(|it| offset.is_of(it.id) && it.partition(index).is_some());
    if !cx.config.keeps_usable_offsets || offset.expire_timestamp_ms.is_some() || !exists {
        return Usability::Obsolete;
    }
    match bounds.get(topic).and_then(|of_topic| of_topic.get(&index)) {
        Some(log) if log.start > offset.offset => Usability::Obsolete,
        Some(log) if log.end == 0 => Usability::Unwritten,
        Some(_) | None => Usability::Usable,
    }
}

/// A response with an error for the whole request.
pub(super) fn offsets_not_deleted(code: ErrorCode) -> OffsetDeleteResponse {
    OffsetDeleteResponse { error_code: code.code(), ..OffsetDeleteResponse::default() }
}
