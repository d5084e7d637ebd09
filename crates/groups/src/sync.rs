//! SyncGroup: the leader sends the assignment, and every member gets its part once it is in the log.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ottla_protocol::wire::Str;

use super::classic::{ClassicGroup, State};
use super::consumer::Owners;
use super::context::{Assignments, Context};
use super::explain::Cause;
use super::group::{Core, Group};
use super::kind::Kind;
use super::limits::ASSIGNMENTS_BYTES_MAX;
use super::pending_stores::Write;
use super::record::group_metadata;
use super::{Event, Reply, RequestId, StoreError, StoreId};

/// An answer without an assignment.
pub(super) fn sync_error(code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code: code.code(), ..SyncGroupResponse::default() }
}

/// Size of the leader's assignment.
pub(super) fn assigned_bytes(request: &SyncGroupRequest) -> usize {
    request.assignments.iter().map(|part| part.assignment.len()).sum()
}

impl Group {
    pub(super) fn sync(
        &mut self,
        cx: &mut Context<'_>,
        request_id: RequestId,
        request: &SyncGroupRequest,
        owners: Option<Owners>,
    ) {
        if self.hosts_classic_members() {
            return self.sync_consumers(cx, request_id, request);
        }
        let Kind::Classic(classic) = &mut self.kind else {
            return cx.reply(request_id, Reply::Sync(sync_error(ErrorCode::UnknownMemberId)));
        };
        classic.sync(cx, &mut self.core, request_id, request, owners);
    }
}

impl ClassicGroup {
    fn sync(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        request_id: RequestId,
        request: &SyncGroupRequest,
        owners: Option<Owners>,
    ) {
        if let Err(code) = self.check_sync(request) {
            return cx.reply(request_id, Reply::Sync(sync_error(code)));
        }
        let member_id = &request.member_id;
        match self.state {
            State::Empty | State::Dead => {
                cx.reply(request_id, Reply::Sync(sync_error(ErrorCode::UnknownMemberId)));
            }
            State::PreparingRebalance => {
                cx.reply(request_id, Reply::Sync(sync_error(ErrorCode::RebalanceInProgress)));
            }
            State::CompletingRebalance => {
                self.synced(cx, member_id);
                let old =
                    self.members.get_mut(member_id).and_then(|member| member.syncing.replace(request_id));
                if let Some(old) = old {
                    cx.reply(old, Reply::Sync(sync_error(ErrorCode::RebalanceInProgress)));
                }
                // A repeated assignment is ignored while the first one is being written: there is one record per generation.
                if self.is_leader(member_id) && self.assignment_store.is_none() {
                    self.store_assignment(cx, core, request, owners);
                }
            }
            State::Stable => {
                self.synced(cx, member_id);
                self.touch_session(cx, member_id);
                let response = self.assignment_of(member_id);
                cx.reply(request_id, Reply::Sync(response));
            }
        }
    }

    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        if self.state == State::Dead {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.validate_member(&request.member_id, request.group_instance_id.as_ref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        let differs = |said: &Option<Str>, is: &Option<Str>| said.is_some() && said != is;
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol_name, &self.protocol)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn synced(&mut self, cx: &mut Context<'_>, member_id: &str) {
        self.pending_sync.remove(member_id);
        if self.pending_sync.is_empty() {
            self.set_sync_due(cx, None);
        }
    }

    fn assignment_of(&self, member_id: &str) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment: self
                .members
                .get(member_id)
                .map(|member| member.assignment.clone())
                .unwrap_or_default(),
            ..SyncGroupResponse::default()
        }
    }

    fn store_assignment(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        request: &SyncGroupRequest,
        owners: Option<Owners>,
    ) {
        if assigned_bytes(request) > ASSIGNMENTS_BYTES_MAX {
            // The log would refuse this, too, but only after the record has been built.
            return self.go_on_without_assignment(cx, core, StoreError::TooLarge);
        }
        let mut given: BTreeMap<&str, &Bytes> = BTreeMap::new();
        for part in &request.assignments {
            given.insert(part.member_id.as_str(), &part.assignment);
        }
        // Members that the leader omitted get an empty assignment; unknown members are ignored.
        let mut assignments: Assignments = self
            .members
            .in_order()
            .map(|member| {
                let part = given.get(member.id.as_str()).map(|bytes| Bytes::copy_from_slice(bytes));
                (member.id.clone(), part.unwrap_or_default())
            })
            .collect();
        let owners = if self.withhold(&mut assignments) { Owners::of(assignments.iter()) } else { owners };
        let record = group_metadata(self, core, Some(&assignments));
        let write = Write::Assignment { generation: self.generation, assignments, owners };
        self.assignment_store = Some(self.store(cx, core, record, write));
    }

    /// The assignment is in the log. It is ignored if a new rebalance has begun meanwhile.
    pub(super) fn assignment_stored(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        id: StoreId,
        generation: i32,
        assignments: Assignments,
        owners: Option<Owners>,
    ) {
        if self.assignment_store != Some(id) {
            return;
        }
        self.assignment_store = None;
        debug_assert_eq!((self.state, self.generation), (State::CompletingRebalance, generation));
        for (member_id, assignment) in assignments {
            self.members.set_assignment(&member_id, assignment);
        }
        self.set_state(cx, core, State::Stable);
        for member_id in self.members.ids_in_order() {
            let Some(request_id) = self.members.get_mut(&member_id).and_then(|member| member.syncing.take())
            else {
                continue;
            };
            let response = self.assignment_of(&member_id);
            cx.reply(request_id, Reply::Sync(response));
            self.touch_session(cx, &member_id);
        }
        self.tell_stable(cx, &mut core.history, owners);
    }

    pub(super) fn assignment_not_stored(
        &mut self,
        cx: &mut Context<'_>,
        core: &mut Core,
        id: StoreId,
        error: StoreError,
    ) {
        if self.assignment_store != Some(id) {
            return;
        }
        self.assignment_store = None;
        self.go_on_without_assignment(cx, core, error);
    }

    fn go_on_without_assignment(&mut self, cx: &mut Context<'_>, core: &mut Core, error: StoreError) {
        cx.log(Event::NotStored { group_id: self.id.clone(), generation: self.generation, error });
        core.history.note_group(cx, self.generation, &Cause::NotStored(error));
        self.refuse_assignment(cx, error.code());
        self.rebalance_or_complete(cx, core);
    }

    /// Refuses the assignment of this generation: the members that wait for it get `code`.
    pub(super) fn refuse_assignment(&mut self, cx: &mut Context<'_>, code: ErrorCode) {
        for member_id in self.members.ids_in_order() {
            self.members.set_assignment(&member_id, Bytes::new());
            if let Some(request_id) =
                self.members.get_mut(&member_id).and_then(|member| member.syncing.take())
            {
                cx.reply(request_id, Reply::Sync(sync_error(code)));
                self.touch_session(cx, &member_id);
            }
        }
    }
}
