//! Changes of groups and their offsets.

use ottla_protocol::generated::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
};
use ottla_protocol::generated::commit_copied_offsets::{
    CommitCopiedOffsetsRequest, CommitCopiedOffsetsResponse,
};
use ottla_protocol::generated::delete_groups::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_protocol::generated::delete_share_group_offsets::{
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse,
};
use ottla_protocol::generated::delete_share_group_state::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse,
};
use ottla_protocol::generated::initialize_share_group_state::{
    InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
};
use ottla_protocol::generated::leave_group::{LeaveGroupRequest, LeaveGroupResponse};
use ottla_protocol::generated::offset_commit::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_protocol::generated::offset_delete::{OffsetDeleteRequest, OffsetDeleteResponse};
use ottla_protocol::generated::txn_offset_commit::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use ottla_protocol::generated::write_share_group_state::{
    WriteShareGroupStateRequest, WriteShareGroupStateResponse,
};
use ottla_protocol::phrases::REMOVED_BY_ADMIN;

use super::{Auditable, Changes, cut, group, list, topic};

/// Only members have a generation, and their commits are not audited.
impl Auditable for OffsetCommitRequest {
    type Response = OffsetCommitResponse;

    fn describe(&self, changes: &mut Changes) {
        if self.generation_id_or_member_epoch >= 0 {
            return;
        }
        changes.group = Some(group(&self.group_id));
        for asked in self.topics.iter().filter(|it| !it.partitions.is_empty()) {
            let offsets = asked.partitions.iter().map(|it| (it.partition_index, it.committed_offset));
            changes.add(changes.topic(&asked.name, asked.topic_id), set_offsets(offsets));
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.topics {
            changes.result(
                changes.topic(&result.name, result.topic_id),
                result.partitions.iter().map(|it| it.error_code),
            );
        }
    }
}

impl Auditable for TxnOffsetCommitRequest {
    type Response = TxnOffsetCommitResponse;

    fn describe(&self, changes: &mut Changes) {
        if self.generation_id_or_member_epoch >= 0 {
            return;
        }
        changes.group = Some(group(&self.group_id));
        for asked in self.topics.iter().filter(|it| !it.partitions.is_empty()) {
            let offsets = asked.partitions.iter().map(|it| (it.partition_index, it.committed_offset));
            changes.add(changes.topic(&asked.name, asked.topic_id), set_offsets(offsets));
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.topics {
            changes.result(
                changes.topic(&result.name, result.topic_id),
                result.partitions.iter().map(|it| it.error_code),
            );
        }
    }
}

impl Auditable for CommitCopiedOffsetsRequest {
    type Response = CommitCopiedOffsetsResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.group = Some(group(&self.group_id));
        for asked in self.topics.iter().filter(|it| !it.partitions.is_empty()) {
            let offsets = asked.partitions.iter().map(|it| (it.partition_index, it.committed_offset));
            changes.add(topic(&asked.name), set_offsets(offsets));
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.topics {
            changes.result(topic(&result.name), result.partitions.iter().map(|it| it.error_code));
        }
    }
}

impl Auditable for AlterShareGroupOffsetsRequest {
    type Response = AlterShareGroupOffsetsResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.group = Some(group(&self.group_id));
        for asked in self.topics.iter().filter(|it| !it.partitions.is_empty()) {
            let offsets = asked.partitions.iter().map(|it| (it.partition_index, it.start_offset));
            changes.add(topic(&asked.topic_name), set_offsets(offsets));
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        changes.overall_result(response.error_code);
        for result in &response.responses {
            changes.result(topic(&result.topic_name), result.partitions.iter().map(|it| it.error_code));
        }
    }
}

fn set_offsets(offsets: impl ExactSizeIterator<Item = (i32, i64)>) -> String {
    format!("set offsets {}", list(offsets.map(|(partition, offset)| format!("{partition}={offset}"))))
}

impl Auditable for OffsetDeleteRequest {
    type Response = OffsetDeleteResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.group = Some(group(&self.group_id));
        for asked in self.topics.iter().filter(|it| !it.partitions.is_empty()) {
            let partitions = list(asked.partitions.iter().map(|it| it.partition_index));
            changes.add(topic(&asked.name), format_args!("delete the offsets of partitions {partitions}"));
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        changes.overall_result(response.error_code);
        for result in &response.topics {
            changes.result(topic(&result.name), result.partitions.iter().map(|it| it.error_code));
        }
    }
}

impl Auditable for DeleteShareGroupOffsetsRequest {
    type Response = DeleteShareGroupOffsetsResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.group = Some(group(&self.group_id));
        self.topics.iter().for_each(|asked| changes.add(topic(&asked.topic_name), "delete the offsets"));
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        changes.overall_result(response.error_code);
        for result in &response.responses {
            changes.result(topic(&result.topic_name), [result.error_code]);
        }
    }
}

impl Auditable for DeleteGroupsRequest {
    type Response = DeleteGroupsResponse;

    fn describe(&self, changes: &mut Changes) {
        self.groups_names.iter().for_each(|id| changes.add(group(id), "delete"));
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        for result in &response.results {
            changes.result(group(&result.group_id), [result.error_code]);
        }
    }
}

/// Members leave with the same request by which they are removed. Admin clients either send no member id, or name themselves in the reason.
impl Auditable for LeaveGroupRequest {
    type Response = LeaveGroupResponse;

    fn describe(&self, changes: &mut Changes) {
        // Kafka's admin client sends "member was removed by an admin".
        let is_admin = |reason: &str| reason == REMOVED_BY_ADMIN || reason.contains("admin");
        let removed = self
            .members
            .iter()
            .filter(|it| it.member_id.is_empty() || it.reason.as_deref().is_some_and(is_admin));
        let ids: Vec<&str> =
            removed.map(|it| cut(it.group_instance_id.as_deref().unwrap_or(&it.member_id))).collect();
        if !ids.is_empty() {
            let ids = list(ids.iter().map(|id| format!("{id:?}")));
            changes.add(group(&self.group_id), format_args!("remove the members {ids}"));
        }
    }

    fn results(response: &Self::Response, changes: &mut Changes) {
        if response.members.is_empty() {
            changes.overall_result(response.error_code);
        }
        response.members.iter().for_each(|member| changes.overall_result(member.error_code));
    }
}

impl Auditable for InitializeShareGroupStateRequest {
    type Response = InitializeShareGroupStateResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.add(group(&self.group_id), "initialize the state of share partitions");
    }
}

impl Auditable for WriteShareGroupStateRequest {
    type Response = WriteShareGroupStateResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.add(group(&self.group_id), "write the state of share partitions");
    }
}

impl Auditable for DeleteShareGroupStateRequest {
    type Response = DeleteShareGroupStateResponse;

    fn describe(&self, changes: &mut Changes) {
        changes.add(group(&self.group_id), "delete the state of share partitions");
    }
}
