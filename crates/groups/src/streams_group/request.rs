//! The checks of a StreamsGroupHeartbeat that need no group. The texts of refusals are Kafka's.

use std::collections::BTreeSet;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::wire::Str;

use super::Process;
use super::tasks::{self, Task};
use super::topology::Topology;
use crate::Refusal;
use crate::limits::{CLIENT_TAGS_MAX, SUBTOPOLOGY_ID_BYTES_MAX, TASKS_MAX};
use crate::modern::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};

/// A valid StreamsGroupHeartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsHeartbeat {
    /// Without its topology.
    pub(super) request: StreamsGroupHeartbeatRequest,
    pub(super) version: i16,
    pub(super) topology: Option<Topology>,
    pub(super) owned: Option<BTreeSet<Task>>,
}

impl StreamsHeartbeat {
    /// Checks a request. That may take some milliseconds: do not call this while the shard is locked.
    ///
    /// # Errors
    /// INVALID_REQUEST or STREAMS_INVALID_TOPOLOGY.
    pub fn new(mut request: StreamsGroupHeartbeatRequest, version: i16) -> Result<Self, Refusal> {
        check(&request).map_err(invalid)?;
        let topology = request.topology.take().as_ref().map(Topology::of_request).transpose()?;
        let owned = match (&request.active_tasks, &request.standby_tasks, &request.warmup_tasks) {
            (Some(active), Some(standby), Some(warmup)) => {
                let entries = tasks::entries([active, standby, warmup]);
                let all = entries.flat_map(|(role, ids)| {
                    tasks::of_entry(role, ids.subtopology_id.clone(), &ids.partitions)
                });
                Some(all.collect())
            }
            (None, None, None) => None,
            _ => return Err(invalid("If one task-type is non-null, all must be non-null.")),
        };
        Ok(Self { request, version, topology, owned })
    }

    /// What the member says about its process, on top of what it has said before; `None` if it says nothing.
    pub(super) fn process(&self, before: Option<&Process>) -> Option<Process> {
        let StreamsGroupHeartbeatRequest { process_id, user_endpoint, client_tags, .. } = &self.request;
        if self.topology.is_none() && process_id.is_none() && user_endpoint.is_none() && client_tags.is_none()
        {
            return None;
        }
        let mut process = before.cloned().unwrap_or_default();
        if let Some(topology) = &self.topology {
            // A member that joins says everything: without an endpoint it has none.
            (process.topology_epoch, process.endpoint) = (topology.epoch(), None);
        }
        if let Some(id) = process_id {
            process.id = id.detached();
        }
        if let Some(endpoint) = user_endpoint {
            process.endpoint = Some((endpoint.host.detached(), endpoint.port));
        }
        if let Some(tags) = client_tags {
            process.tags = tags.iter().map(|tag| (tag.key.detached(), tag.value.detached())).collect();
        }
        Some(process)
    }
}

pub(super) fn invalid(text: impl Into<Str>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, text)
}

fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), String> {
    let ids = [
        ("MemberId", Some(&request.member_id)),
        ("GroupId", Some(&request.group_id)),
        ("InstanceId", request.instance_id.as_ref()),
        ("RackId", request.rack_id.as_ref()),
    ];
    if let Some((name, _)) = ids.iter().find(|(_, id)| id.is_some_and(|id| id.trim().is_empty())) {
        return Err(format!("{name} can't be empty."));
    }
    let lists = [
        ("ActiveTasks", &request.active_tasks),
        ("StandbyTasks", &request.standby_tasks),
        ("WarmupTasks", &request.warmup_tasks),
    ];
    match request.member_epoch {
        JOIN_EPOCH => {
            if request.rebalance_timeout_ms < 0 {
                return Err("RebalanceTimeoutMs must be provided in first request.".to_owned());
            }
            if let Some((name, _)) = lists.iter().find(|(_, list)| !list.as_ref().is_some_and(Vec::is_empty))
            {
                return Err(format!("{name} must be empty when (re-)joining."));
            }
            if request.topology.is_none() {
                return Err("Topology must be non-null when (re-)joining.".to_owned());
            }
        }
        STATIC_LEAVE_EPOCH if request.instance_id.is_none() => {
            return Err("InstanceId can't be null.".to_owned());
        }
        epoch if epoch < STATIC_LEAVE_EPOCH => {
            return Err(format!("MemberEpoch is {epoch}, but must be greater than or equal to -2."));
        }
        _ if request.topology.is_some() => {
            return Err("Topology can only be provided when (re-)joining.".to_owned());
        }
        _ => {}
    }
    let tasks = lists.iter().map(|(_, list)| list.iter().flatten().map(|ids| ids.partitions.len()).sum());
    let offsets = request.task_offsets.iter().chain(&request.task_end_offsets).map(Vec::len);
    if tasks.chain(offsets).any(|count: usize| count > TASKS_MAX) {
        return Err(format!("A list has more than {TASKS_MAX} tasks."));
    }
    let mut reported = lists.iter().flat_map(|(_, list)| list.iter().flatten());
    if reported.any(|ids| ids.subtopology_id.len() > SUBTOPOLOGY_ID_BYTES_MAX) {
        return Err(format!("A subtopology's id is longer than {SUBTOPOLOGY_ID_BYTES_MAX} bytes."));
    }
    if request.client_tags.as_ref().is_some_and(|tags| tags.len() > CLIENT_TAGS_MAX) {
        return Err(format!("There are more than {CLIENT_TAGS_MAX} client tags."));
    }
    Ok(())
}
