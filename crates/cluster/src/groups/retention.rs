//! Removal of offsets and groups: by age (KIP-211), by OffsetDelete and DeleteGroups, and with their topics.

use std::collections::BTreeSet;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use super::context::Context;
use super::explain::History;
use super::group::{Group, State};
use super::limits::REMOVALS_PER_STORE_MAX;
use super::offsets::{CommittedOffset, OffsetKey};
use super::pending_stores::{Removal, Write};
use super::record::{group_tombstone, offset_tombstone};
use super::share_group::Share;
use super::{DeletedTopics, Reply, RequestId, StoreError};

/// The time from which an offset's age is measured.
#[derive(Clone, Copy)]
enum AgeSince {
    /// Its commit.
    Commit,
    /// The time at which the group became empty, or the commit if that was later or the record does not contain the time.
    Empty(Option<i64>),
}

impl Group {
    /// Writes tombstones for expired offsets, and for the group when nothing is left of it.
    pub(super) fn expire_offsets(&mut self, cx: &mut Context<'_>) {
        if self.state == State::Dead || !self.has_offsets() {
            return;
        }
        let expired = self.expired_offsets(cx);
        let all = expired.len() == self.offsets.len() && !self.offsets.has_pending();
        let in_use = !self.can_change_type() || !self.pending.is_empty() || self.stores_count > 0;
        if all && !in_use {
            self.delete(cx, expired, None);
        } else if !expired.is_empty() {
            self.store_removals(cx, expired, Removal::Part);
        }
    }

    fn has_offsets(&self) -> bool {
        self.modern.as_ref().is_none_or(|modern| modern.has_offsets())
    }

    fn expired_offsets(&self, cx: &Context<'_>) -> Vec<OffsetKey> {
        let since = match (&self.protocol_type, self.state) {
            _ if self.modern.is_some() && self.members_count() == 0 => AgeSince::Empty(self.state_since_ms),
            // A modern group, or a client stores offsets here without being a member.
            (None, _) => AgeSince::Commit,
            (Some(_), State::Empty) => AgeSince::Empty(self.state_since_ms),
            (Some(_), State::Stable) if self.is_consumer() && self.subscribed.is_some() => AgeSince::Commit,
            (Some(_), _) => return Vec::new(),
        };
        let is_expired = |offset: &CommittedOffset| {
            let since_ms = match (offset.expire_timestamp_ms, since) {
                (Some(at_ms), _) => return cx.now.wall_ms >= at_ms,
                (None, AgeSince::Empty(Some(since_ms))) => since_ms.max(offset.commit_timestamp_ms),
                (None, AgeSince::Empty(None) | AgeSince::Commit) => offset.commit_timestamp_ms,
            };
            cx.now.wall_ms - since_ms >= cx.config.offsets_retention_ms
        };
        self.offsets
            .iter()
            .filter(|(topic, _, offset)| !self.is_subscribed(topic) && is_expired(offset))
            .map(|(topic, partition, _)| (topic.clone(), partition))
            .filter(|key| !self.offsets.is_writing(key) && !self.offsets.is_pending(key))
            .collect()
    }

    pub(super) fn delete_offsets(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        request: &OffsetDeleteRequest,
    ) {
        let refused = match self.state {
            State::Dead => Some(ErrorCode::GroupIdNotFound),
            State::Empty => (!self.has_offsets()).then_some(ErrorCode::GroupIdNotFound),
            State::PreparingRebalance | State::CompletingRebalance | State::Stable => {
                (!self.is_consumer()).then_some(ErrorCode::NonEmptyGroup)
            }
        };
        if let Some(code) = refused {
            return cx.reply(request_id, Reply::DeleteOffsets(offsets_not_deleted(code)));
        }
        // Each offset is deleted once, even if the request names it several times.
        let (mut keys, mut seen) = (Vec::new(), BTreeSet::new());
        let mut topics = Vec::new();
        for topic in &request.topics {
            let name = topic.name.detached();
            let subscribed = self.is_subscribed(&topic.name);
            let code = if subscribed { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
            let partitions = topic.partitions.iter().map(|partition| {
                let key = (name.clone(), partition.partition_index);
                if !subscribed && self.offsets.has_or_writes(&key) && seen.insert(key.clone()) {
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
        self.store_removals(cx, keys, Removal::Offsets { request_id, response });
    }

    pub(super) fn delete_group(&mut self, cx: &mut Context<'_>, request_id: RequestId) {
        let code = match self.state {
            State::Dead => ErrorCode::GroupIdNotFound,
            State::Empty if self.members_count() > 0 => ErrorCode::NonEmptyGroup,
            // Its state is deleted first, and a member has come and gone since.
            State::Empty if self.modern::<Share>().is_some_and(|group| group.own.has_state()) => {
                ErrorCode::CoordinatorLoadInProgress
            }
            State::Empty => return self.delete(cx, self.offsets.keys(), Some(request_id)),
            State::PreparingRebalance | State::CompletingRebalance | State::Stable => {
                ErrorCode::NonEmptyGroup
            }
        };
        cx.reply(request_id, Reply::DeleteGroup(code));
    }

    /// Deletes the group. It is dead from here on: while the tombstones are written, clients get errors that make them retry.
    fn delete(&mut self, cx: &mut Context<'_>, keys: Vec<OffsetKey>, request_id: Option<RequestId>) {
        for id in self.pending.keys().cloned().collect::<Vec<_>>() {
            self.remove_pending(cx, &id);
        }
        self.end_modern(cx);
        self.state = State::Dead;
        self.store_removals(cx, keys, Removal::Group { request_id });
    }

    /// Removes the offsets of deleted topics, and the history of their partitions.
    pub(super) fn delete_topics(&mut self, cx: &mut Context<'_>, deleted: &DeletedTopics) {
        self.history.forget_topics(deleted);
        let keys = self.offsets.of_deleted(deleted);
        if !keys.is_empty() {
            self.store_removals(cx, keys, Removal::Part);
        }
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
                self.offsets.remove(key);
            }
        }
        match then {
            Removal::Part => {}
            Removal::Offsets { request_id, mut response } => {
                if let Err(error) = outcome {
                    response = offsets_not_deleted(error.code());
                }
                cx.reply(request_id, Reply::DeleteOffsets(response));
            }
            Removal::Group { request_id } => {
                // The group continues as a new one. It may still have offsets whose tombstones failed.
                let code = match outcome {
                    Ok(()) => {
                        self.reset_classic();
                        self.history = History::default();
                        ErrorCode::None
                    }
                    Err(error) => {
                        self.state = State::Empty;
                        error.code()
                    }
                };
                if let Some(request_id) = request_id {
                    self.reply_when_stored(request_id, Reply::DeleteGroup(code), Reply::DeleteGroup);
                }
            }
        }
    }
}

/// A response with an error for the whole request.
pub(super) fn offsets_not_deleted(code: ErrorCode) -> OffsetDeleteResponse {
    OffsetDeleteResponse { error_code: code.code(), ..OffsetDeleteResponse::default() }
}
