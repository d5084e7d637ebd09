//! The groups of one partition of `__consumer_offsets`: passes each event to its group.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;

use super::cleanup::Cleanup;
use super::context::Context;
use super::expiries::ExpiredGroups;
use super::group::Group;
use super::heartbeat::heartbeat_reply;
use super::join::{Join, check, join_error};
use super::kind::{Kind, match_kind};
use super::limits::{
    ACTIONS_AT_ONCE_MAX, COMMIT_BYTES_MAX, DUE_AT_ONCE_MAX, GROUP_ID_BYTES_MAX, GROUPS_MAX, OVERDUE_MS,
    TICK_INTERVAL_MS,
};
use super::modern::Departure;
use super::offsets::{CommitRequest, commit_refused, growth, record_bytes};
use super::pending_stores::{Commit, PendingStores, Removal, Write};
use super::retention::offsets_not_deleted;
use super::sync::sync_error;
use super::timers::{Timer, Timers};
use super::transactions::Transactions;
use super::{
    Action, Activity, Client, Event, GroupConfig, Machine, Now, Refusal, ReplayError, Replayed, Reply,
    Request, RequestId, StoreError, StoreId, leave,
};

/// From this version on OffsetCommit distinguishes a group that does not exist from a wrong generation.
const COMMIT_GROUP_NOT_FOUND_SINCE: i16 = 9;
/// The same for TxnOffsetCommit (KIP-1319).
const TXN_COMMIT_GROUP_NOT_FOUND_SINCE: i16 = 6;

/// The groups of one partition of `__consumer_offsets` while this broker leads it. `limits` and the settings bound the memory that
/// clients can make it use.
#[derive(Debug)]
pub struct GroupShard {
    pub(super) config: GroupConfig,
    pub(super) image: Arc<MetadataImage>,
    /// Counts the changes of image and settings.
    metadata_version: u64,
    /// The index of the first image that was seen with the present topic names and ACLs.
    names_index: i64,
    pub(super) groups: BTreeMap<Str, Group>,
    timers: Timers,
    /// Tasks that have to be done in all groups.
    pub(super) cleanup: Cleanup,
    pub(super) expired: ExpiredGroups,
    /// [`Self::tick`] has work left and pauses until this time of the monotonic clock, so that requests are handled in between.
    paused_until_ms: i64,
    /// [`Self::tick_or_defer`] has deferred what was due.
    is_deferred: bool,
    stores: PendingStores,
    pub(super) transactions: Transactions,
    /// Counts the records that were replayed and stored.
    order: u64,
    /// What the groups hold.
    held_bytes: usize,
    bytes_max: usize,
    pub(super) is_watched: bool,
    pub(super) populated: BTreeSet<Str>,
}

impl GroupShard {
    /// A shard without groups.
    #[must_use]
    pub fn new(config: GroupConfig) -> Self {
        Self {
            config,
            image: Arc::default(),
            metadata_version: 0,
            names_index: -1,
            groups: BTreeMap::new(),
            timers: Timers::default(),
            cleanup: Cleanup::default(),
            expired: ExpiredGroups::default(),
            paused_until_ms: 0,
            is_deferred: false,
            stores: PendingStores::default(),
            transactions: Transactions::default(),
            order: 0,
            held_bytes: 0,
            bytes_max: usize::MAX,
            is_watched: false,
            populated: BTreeSet::new(),
        }
    }

    /// Limits [`Self::held_bytes`]. Requests that would exceed the limit are answered COORDINATOR_NOT_AVAILABLE, and clients retry them.
    /// Members that return to their group are admitted nevertheless, unless their metadata is large.
    pub fn set_bytes_max(&mut self, bytes: usize) {
        self.bytes_max = bytes;
    }

    fn has_room_for(&self, growth: usize) -> bool {
        growth == 0 || self.held_bytes().saturating_add(growth) <= self.bytes_max
    }

    /// Passes a request to its group; `missing` builds the answer when the group does not exist.
    fn dispatch(
        &mut self,
        now: Now,
        request_id: RequestId,
        group_id: &Str,
        out: &mut Vec<Action>,
        missing: impl FnOnce(ErrorCode) -> Reply,
        ask: impl FnOnce(&mut Group, &mut Context<'_>),
    ) {
        if group_id.is_empty() {
            out.push(Action::Reply { request_id, reply: missing(ErrorCode::InvalidGroupId) });
        } else if !self.groups.contains_key(group_id) {
            out.push(Action::Reply { request_id, reply: missing(ErrorCode::UnknownMemberId) });
        } else {
            self.with_group(now, group_id, out, ask);
        }
    }

    fn join(&mut self, now: Now, join: &Join<'_>, out: &mut Vec<Action>) {
        let (group_id, member_id) = (&join.request.group_id, &join.request.member_id);
        let group = self.groups.get(group_id);
        let classic = group.and_then(|group| group.kind.classic());
        let (exists, growth) = (group.is_some(), join.growth(classic));
        let has_room = self.has_room_for(growth) || classic.is_some_and(|group| join.needs_no_room(group));
        let mut no_room = |refusal| Some(tell_no_room(&refusal, group_id, out));
        let refused = match check(&self.config, join) {
            Err(code) => Some(code),
            Ok(()) if !exists && !member_id.is_empty() => Some(ErrorCode::UnknownMemberId),
            Ok(()) if !exists && self.groups.len() >= GROUPS_MAX => no_room(Refusal::TOO_MANY_GROUPS),
            Ok(()) if !has_room => no_room(Refusal::NO_MEMORY),
            Ok(()) if classic.is_some_and(|group| !group.members.have_room_for(growth)) => {
                Some(ErrorCode::GroupMaxSizeReached)
            }
            Ok(()) => None,
        };
        if let Some(code) = refused {
            let reply = Reply::Join(join_error(join.version, member_id, code));
            out.push(Action::Reply { request_id: join.request_id, reply });
            return;
        }
        if !exists {
            self.create_group(group_id);
        }
        self.with_group(now, group_id, out, |group, cx| group.join(cx, join));
    }

    /// A connection has closed while its JoinGroup was waiting. The member stays until its session expires.
    pub fn abandon_join(&mut self, group_id: &str, connection: u64) {
        if let Some(Kind::Classic(classic)) = self.groups.get_mut(group_id).map(|group| &mut group.kind) {
            classic.members.abandon_join(connection);
        }
    }

    /// Outside of transactions a group may have the empty id here, as in Kafka.
    fn commit(&mut self, now: Now, commit: &CommitRequest<'_>, out: &mut Vec<Action>) {
        let CommitRequest { request_id, request, version, producer, .. } = *commit;
        let group_id = &request.group_id;
        let group = self.groups.get(group_id);
        let (exists, growth) = (group.is_some(), growth(group.map(|group| &group.core.offsets), commit));
        let refused = if group_id.len() > GROUP_ID_BYTES_MAX || (group_id.is_empty() && producer.is_some()) {
            Some(ErrorCode::InvalidGroupId)
        } else if record_bytes(request) > COMMIT_BYTES_MAX {
            // The log would refuse this, too, but only after the records have been built.
            Some(StoreError::TooLarge.code())
        } else if !self.has_room_for(growth) {
            Some(tell_no_room(&Refusal::NO_MEMORY, group_id, out))
        } else if exists {
            None
        } else if request.generation_id_or_member_epoch >= 0 {
            let since = if producer.is_some() {
                TXN_COMMIT_GROUP_NOT_FOUND_SINCE
            } else {
                COMMIT_GROUP_NOT_FOUND_SINCE
            };
            Some(if version >= since { ErrorCode::GroupIdNotFound } else { ErrorCode::IllegalGeneration })
        } else {
            (self.groups.len() >= GROUPS_MAX).then(|| tell_no_room(&Refusal::TOO_MANY_GROUPS, group_id, out))
        };
        if let Some(code) = refused {
            out.push(Action::Reply { request_id, reply: Reply::Commit(commit_refused(request, code)) });
            return;
        }
        if !exists {
            self.create_group(group_id);
        }
        self.with_group(now, group_id, out, |group, cx| group.commit(cx, commit));
    }

    /// Handles due deadlines and cleanup, limited so that requests do not wait long.
    pub fn tick(&mut self, now: Now) -> Vec<Action> {
        let mut actions = Vec::new();
        for _ in 0..DUE_AT_ONCE_MAX {
            if actions.len() >= ACTIONS_AT_ONCE_MAX {
                break;
            }
            let Some((group_id, due)) = self.timers.pop_due(now.mono_ms) else { break };
            self.with_group(now, &group_id, &mut actions, |group, cx| group.timer_is_due(cx, due));
        }
        self.continue_cleanup(now, &mut actions);
        if self.next_deadline_ms().is_some_and(|at_ms| at_ms <= now.mono_ms) {
            self.paused_until_ms = now.mono_ms + TICK_INTERVAL_MS;
        }
        actions
    }

    /// The settings changed; running timers keep their deadlines.
    pub fn set_config(&mut self, config: GroupConfig) {
        self.config = config;
        self.metadata_version += 1;
    }

    /// The topics and the groups' own settings. A modern group notices changes at its next heartbeat.
    pub fn set_image(&mut self, image: Arc<MetadataImage>) {
        if !Arc::ptr_eq(&self.image, &image) {
            self.names_index = self.names_changed_at(&image);
            self.image = image;
            self.metadata_version += 1;
        }
    }

    /// An index since which the topic names and ACLs have been those of `image`.
    pub(super) fn names_changed_at(&self, image: &MetadataImage) -> i64 {
        if image.shares_names_and_acls(&self.image) { self.names_index } else { image.index() }
    }

    pub(super) fn create_group(&mut self, group_id: &Str) {
        let mut group = Group::new(group_id);
        if let Some(event) = self.expired.event(group_id) {
            group.core.history.push(event);
        }
        self.held_bytes += group.held_bytes();
        self.groups.insert(group.core.id.clone(), group);
    }

    pub(super) fn with_group(
        &mut self,
        now: Now,
        group_id: &Str,
        actions: &mut Vec<Action>,
        f: impl FnOnce(&mut Group, &mut Context<'_>),
    ) {
        let (metadata_version, room_bytes) =
            (self.metadata_version, self.bytes_max.saturating_sub(self.held_bytes()));
        let Self { config, image, groups, timers, stores, transactions, held_bytes, .. } = self;
        let mut cx = Context {
            now,
            config,
            image,
            metadata_version,
            room_bytes,
            timers,
            stores,
            transactions,
            expired: &mut self.expired,
            actions,
            activity: self.is_watched.then(Activity::default),
            joins: Cell::new(0),
        };
        change_counted(groups, held_bytes, group_id, |group| {
            let members_before = group.kind.members_count();
            f(group, &mut cx);
            group.flush(&mut cx);
            if let Some(activity) = &mut cx.activity {
                activity.group_id = group.core.id.clone();
                (activity.members, activity.joins) =
                    ([members_before, group.kind.members_count()], cx.joins.get());
            }
        });
        if let Some(activity) = cx.activity.filter(|activity| !activity.is_empty()) {
            self.note_members(&activity.group_id, activity.members[1]);
            actions.push(activity.told());
        }
    }

    /// Applies a record of the log to its group, which need not exist.
    pub(super) fn change_group(&mut self, group_id: &Str, f: impl FnOnce(&mut Group, &mut Transactions)) {
        if !self.groups.contains_key(group_id) {
            self.create_group(group_id);
        }
        let Self { groups, transactions, held_bytes, .. } = self;
        change_counted(groups, held_bytes, group_id, |group| f(group, transactions));
    }
}

/// Returns the code for the client, whose response has no message.
fn tell_no_room(refusal: &Refusal, group_id: &Str, out: &mut Vec<Action>) -> ErrorCode {
    out.push(Action::Tell(refusal.event(group_id)));
    refusal.code
}

/// Changes a group if it exists, counts what it holds afterwards, and forgets it if nothing is left of it.
fn change_counted(
    groups: &mut BTreeMap<Str, Group>,
    held_bytes: &mut usize,
    group_id: &Str,
    change: impl FnOnce(&mut Group),
) {
    let Some(group) = groups.get_mut(group_id) else { return };
    *held_bytes -= group.held_bytes();
    change(group);
    if group.is_forgettable() {
        groups.remove(group_id);
    } else {
        *held_bytes += group.held_bytes();
    }
}

impl Machine for GroupShard {
    type Request = Request;
    type Reply = Reply;
    type Event = Event;
    type ReplayError = ReplayError;

    fn replay(
        &mut self,
        key: &[u8],
        value: Option<&[u8]>,
        transaction: Option<ProducerId>,
    ) -> Result<Replayed, ReplayError> {
        self.order += 1;
        self.replay_record((key, value), transaction, self.order)
    }

    fn replay_marker(&mut self, producer: ProducerId, committed: bool) {
        self.apply_marker(producer, committed);
    }

    /// The log has been replayed: sessions of loaded members begin now. Iterates over all groups, which is fine before requests are
    /// handled.
    fn loaded(&mut self, now: Now) -> Vec<Action> {
        let mut actions = Vec::new();
        self.held_bytes = self.groups.values().map(Group::held_bytes).sum();
        for group_id in self.groups.keys().cloned().collect::<Vec<_>>() {
            self.note_members(&group_id, self.groups.get(&group_id).map_or(0, |it| it.kind.members_count()));
            self.with_group(now, &group_id, &mut actions, Group::begin);
        }
        actions
    }

    fn handle(&mut self, now: Now, request_id: RequestId, client: &Client, request: Request) -> Vec<Action> {
        let mut actions = Vec::new();
        let out = &mut actions;
        match request {
            Request::Join { request, protocols, version, new_member_id } => {
                let (request, protocols, new_member_id) = (&request, &protocols, &new_member_id);
                let join = Join { request_id, version, client, request, protocols, new_member_id };
                self.join(now, &join, out);
            }
            // Never refused for lack of memory: the remaining members have to get the partitions of those that left.
            Request::Sync { request, owners } => {
                let missing = |code| Reply::Sync(sync_error(code));
                self.dispatch(now, request_id, &request.group_id, out, missing, |group, cx| {
                    group.sync(cx, request_id, &request, owners)
                });
            }
            Request::Heartbeat(request) => {
                let ask = |group: &mut Group, cx: &mut Context<'_>| group.heartbeat(cx, request_id, &request);
                self.dispatch(now, request_id, &request.group_id, out, heartbeat_reply, ask);
            }
            Request::Leave { request, version } => {
                let missing = |code| match code {
                    ErrorCode::UnknownMemberId => Reply::Leave(leave::each(&request, version, |_| code)),
                    code => Reply::Leave(leave::refused(version, code)),
                };
                let ask =
                    |group: &mut Group, cx: &mut Context<'_>| group.leave(cx, request_id, &request, version);
                self.dispatch(now, request_id, &request.group_id, out, missing, ask);
            }
            Request::ConsumerHeartbeat { mut request, version, new_member_id, matched } => {
                if version == 0 && request.member_id.is_empty() {
                    request.member_id = new_member_id;
                }
                self.consumer_heartbeat(now, (request_id, client), &request, matched.as_ref(), out);
            }
            Request::StreamsHeartbeat(beat) => self.streams_heartbeat(now, request_id, client, *beat, out),
            Request::ShareHeartbeat(request) => self.share_heartbeat(now, request_id, client, &request, out),
            Request::ShareTask { group_id, task } => self.share_task(now, request_id, &group_id, task, out),
            Request::Commit { ref request, version } => {
                let (producer, is_copy) = (None, false);
                self.commit(
                    now,
                    &CommitRequest { request_id, client, request, version, producer, is_copy },
                    out,
                );
            }
            Request::CommitCopied(ref request) => {
                let (version, producer, is_copy) = (COMMIT_GROUP_NOT_FOUND_SINCE, None, true);
                self.commit(
                    now,
                    &CommitRequest { request_id, client, request, version, producer, is_copy },
                    out,
                );
            }
            Request::CommitInTransaction { ref request, version, producer } => {
                let (producer, is_copy) = (Some(producer), false);
                self.commit(
                    now,
                    &CommitRequest { request_id, client, request, version, producer, is_copy },
                    out,
                );
            }
            // Never refused for lack of memory, which it frees. The log needs it even if nothing is pending: it fences the producer.
            Request::EndTransaction(marker) => {
                out.push(Action::StoreMarker { id: self.stores.add_marker(request_id, marker), marker });
            }
            Request::DeleteOffsets(request) => {
                let missing = |code| Reply::DeleteOffsets(offsets_not_deleted(not_found(code)));
                let ask =
                    |group: &mut Group, cx: &mut Context<'_>| group.delete_offsets(cx, request_id, &request);
                self.dispatch(now, request_id, &request.group_id, out, missing, ask);
            }
            // As in [`Self::commit`], a group may have the empty id.
            Request::DeleteGroup(group_id) if self.groups.contains_key(&group_id) => {
                self.with_group(now, &group_id, out, |group, cx| group.delete_group(cx, request_id));
            }
            Request::DeleteGroup(_) => {
                out.push(Action::Reply { request_id, reply: Reply::DeleteGroup(ErrorCode::GroupIdNotFound) });
            }
            Request::Disturb { group_id, disturbance } => {
                self.disturb(now, request_id, &group_id, &disturbance, out);
            }
        }
        actions
    }

    fn handle_stored(&mut self, now: Now, id: StoreId, outcome: Result<(), StoreError>) -> Vec<Action> {
        let mut actions = Vec::new();
        self.order += 1;
        let order = self.order;
        if let Some((group_id, write)) = self.stores.take(id) {
            self.with_group(now, &group_id, &mut actions, |group, cx| {
                group.stored(cx, id, write, outcome, order)
            });
        } else if let Some((request_id, marker)) = self.stores.take_marker(id) {
            if outcome.is_ok() {
                actions = self.apply_marker(marker.producer.id, marker.is_commit);
            }
            let reply = Reply::EndTransaction(outcome.map_err(StoreError::code));
            actions.push(Action::Reply { request_id, reply });
        }
        actions
    }

    fn next_deadline_ms(&self) -> Option<i64> {
        let due_ms = if self.cleanup.has_more() { Some(0) } else { self.timers.next_ms() };
        due_ms.map(|due_ms| due_ms.max(self.paused_until_ms))
    }

    /// [`Self::tick`], but deferred once when a deadline is long overdue: then the process was stalled, and the requests that members
    /// have sent meanwhile are handled first, so that their sessions survive.
    fn tick_or_defer(&mut self, now: Now) -> Vec<Action> {
        let due_ms = self.timers.next_ms().map(|due_ms| due_ms.max(self.paused_until_ms));
        let is_late = due_ms.is_some_and(|due_ms| now.mono_ms - due_ms > OVERDUE_MS);
        self.is_deferred = is_late && !self.is_deferred;
        if self.is_deferred {
            self.paused_until_ms = now.mono_ms + OVERDUE_MS;
            return Vec::new();
        }
        self.tick(now)
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes + self.transactions.held_bytes()
    }

    fn resign(&mut self) -> Vec<Action> {
        let code = ErrorCode::NotCoordinator;
        let mut actions = Vec::new();
        let mut reply = |request_id, reply| actions.push(Action::Reply { request_id, reply });
        for mut group in std::mem::take(&mut self.groups).into_values() {
            group.core.queue.fail_waiting(code).for_each(|(request_id, failed)| reply(request_id, failed));
            let Kind::Classic(classic) = &group.kind else { continue };
            for member in classic.members.in_order() {
                if let Some(joining) = member.joining {
                    reply(joining.request_id, Reply::Join(join_error(joining.version, &member.id, code)));
                }
                if let Some(request_id) = member.syncing {
                    reply(request_id, Reply::Sync(sync_error(code)));
                }
            }
        }
        for (_, write) in self.stores.drain() {
            match write {
                // The requests that wait for these are answered with their members above.
                Write::Assignment { .. } | Write::Empty | Write::StaticMember { .. } | Write::Queued => {}
                Write::Commit(Commit { request_id, mut response, .. }) => {
                    let answers = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
                    answers.for_each(|answer| answer.error_code = code.code());
                    reply(request_id, Reply::Commit(response));
                }
                Write::Remove { then: Removal::Offsets { request_id, .. }, .. } => {
                    reply(request_id, Reply::DeleteOffsets(offsets_not_deleted(code)));
                }
                Write::Remove { then: Removal::Group { request_id: Some(request_id), .. }, .. } => {
                    reply(request_id, Reply::DeleteGroup(code));
                }
                Write::Remove {
                    then: Removal::Part | Removal::Expired(_) | Removal::Group { request_id: None, .. },
                    ..
                } => {}
            }
        }
        for (request_id, _) in self.stores.drain_markers() {
            reply(request_id, Reply::EndTransaction(Err(code)));
        }
        *self = Self::new(self.config.clone());
        actions
    }
}

/// The error code for an admin request in place of the one for members.
const fn not_found(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::UnknownMemberId => ErrorCode::GroupIdNotFound,
        code => code,
    }
}

impl Group {
    fn timer_is_due(&mut self, cx: &mut Context<'_>, timer: Timer) {
        let Self { core, kind } = self;
        match (timer, kind) {
            (Timer::Store, _) => core.retry_is_due(),
            (Timer::Session(id), kind) => match_kind!(kind,
                classic => classic.session_is_due(cx, core, &id),
                modern => modern.remove_member(cx, &id, Departure::SessionExpired),
            ),
            (Timer::Rebalance(id), kind) => {
                match_kind!(kind, _ => {}, modern => modern.remove_member(cx, &id, Departure::TooSlow));
            }
            (Timer::Join, Kind::Classic(classic)) => classic.join_is_due(cx, core),
            (Timer::Sync, Kind::Classic(classic)) => classic.sync_is_due(cx, core),
            (Timer::Pending(id), Kind::Classic(classic)) => classic.pending_is_due(cx, core, &id),
            (Timer::Join | Timer::Sync | Timer::Pending(_), _) => {}
        }
    }

    fn stored(
        &mut self,
        cx: &mut Context<'_>,
        id: StoreId,
        write: Write,
        outcome: Result<(), StoreError>,
        order: u64,
    ) {
        let Self { core, kind } = self;
        core.stores_count -= 1;
        match (write, kind) {
            (Write::Assignment { generation, assignments, owners }, Kind::Classic(classic)) => {
                match outcome {
                    Ok(()) => classic.assignment_stored(cx, core, id, generation, assignments, owners),
                    Err(error) => classic.assignment_not_stored(cx, core, id, error),
                }
            }
            (
                Write::StaticMember { request_id, generation, new_id, old, old_leader },
                Kind::Classic(classic),
            ) => match outcome {
                Ok(()) => classic.static_stored(cx, request_id, generation, &new_id, old_leader),
                Err(error) => classic.static_not_stored(cx, core, request_id, &new_id, *old, error),
            },
            // The group was upgraded meanwhile, and the members that waited were told to join again.
            (Write::Assignment { .. } | Write::StaticMember { .. }, _) => {}
            // The group's next record contains everything that this one would have.
            (Write::Empty, _) => {}
            (Write::Commit(commit), _) => core.offsets_stored(cx, commit, outcome, order),
            (Write::Queued, _) => core.queued_stored(cx, outcome),
            (Write::Remove { keys, then }, _) => self.removal_stored(cx, &keys, then, outcome),
        }
    }
}
