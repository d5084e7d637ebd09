//! The values of a streams group's records, in Kafka's format.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_cluster::state_record::{read_value, with_version};
use ottla_protocol::generated::records::streams_group::{
    CurrentTaskIds, Endpoint, KeyValue, LastAssignmentConfig, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataValue, StreamsGroupMetadataValue, StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataValue, StreamsGroupTopologyKey, TaskIds,
};
use ottla_protocol::wire::{Message, Str};

use super::tasks::{self, Role, Task};
use super::topology::Topology;
use super::{Basis, Process, Streams};
use crate::modern::{Current, Key, ModernGroup, Profile};
use crate::{ReplayError, StateRecord};

pub(super) const TOPOLOGY_KEY: i16 = 23;
const STANDBY_REPLICAS: &str = "num.standby.replicas";
/// The states of members are numbered from 1 here, and from 0 in the other types of groups.
const FIRST_STATE: i8 = 1;

/// The record of a topology, or its tombstone.
pub(super) fn topology(group_id: &Str, topology: Option<&Topology>) -> StateRecord {
    let key = with_version(TOPOLOGY_KEY, 0, &StreamsGroupTopologyKey { group_id: group_id.clone() });
    StateRecord { key, value: topology.map(|topology| value(topology.record())) }
}

pub(super) fn read_topology(value: &[u8]) -> Result<Topology, ReplayError> {
    read_value(value).map(Topology::of_record)
}

pub(super) fn encode(group: &ModernGroup<Streams>, key: &Key) -> Bytes {
    match key {
        Key::Epoch => {
            let Basis { is_ready, standby_replicas } = group.own.basis;
            let (key, replicas) = (STANDBY_REPLICAS.into(), standby_replicas.to_string().into());
            let validated = group.own.topology.as_ref().filter(|_| is_ready);
            value(&StreamsGroupMetadataValue {
                epoch: group.epoch,
                metadata_hash: group.topics_hash,
                validated_topology_epoch: validated.map_or(-1, |topology| topology.epoch().max(0)),
                last_assignment_configs: Some(vec![LastAssignmentConfig {
                    key,
                    value: replicas,
                    ..Default::default()
                }]),
                ..Default::default()
            })
        }
        Key::TargetEpoch => value(&StreamsGroupTargetAssignmentMetadataValue {
            assignment_epoch: group.target_epoch,
            assignment_timestamp: group.target_timestamp_ms,
            ..Default::default()
        }),
        Key::Member(id) => value(&member_value(&group.members()[id].profile)),
        Key::Target(id) => {
            let entry =
                |_, subtopology_id, partitions| TaskIds { subtopology_id, partitions, ..Default::default() };
            let [active_tasks, standby_tasks, warmup_tasks] =
                tasks::lists(&group.members()[id].target, entry);
            value(&StreamsGroupTargetAssignmentMemberValue {
                active_tasks,
                standby_tasks,
                warmup_tasks,
                ..Default::default()
            })
        }
        Key::Current(id) => value(&current_value(&group.members()[id].current)),
    }
}

pub(super) fn replay(group: &mut ModernGroup<Streams>, key: &Key, value: &[u8]) -> Result<(), ReplayError> {
    match key {
        Key::Epoch => {
            let value: StreamsGroupMetadataValue = read_value(value)?;
            (group.epoch, group.topics_hash) = (value.epoch, value.metadata_hash);
            let replicas = value.last_assignment_configs.iter().flatten().find(|c| c.key == STANDBY_REPLICAS);
            group.own.basis = Basis {
                is_ready: value.validated_topology_epoch >= 0,
                standby_replicas: replicas.and_then(|config| config.value.parse().ok()).unwrap_or(0),
            };
        }
        Key::TargetEpoch => {
            let value: StreamsGroupTargetAssignmentMetadataValue = read_value(value)?;
            (group.target_epoch, group.target_timestamp_ms) =
                (value.assignment_epoch, value.assignment_timestamp);
        }
        Key::Member(id) => group.set_profile(id, profile(&read_value(value)?)),
        Key::Target(id) => {
            let value: StreamsGroupTargetAssignmentMemberValue = read_value(value)?;
            let entries = tasks::entries([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]);
            let target = entries.flat_map(|(role, ids)| {
                tasks::of_entry(role, ids.subtopology_id.detached(), &ids.partitions)
            });
            group.set_target(id, target.collect());
        }
        Key::Current(id) => group.set_current(id, current(&read_value(value)?)),
    }
    Ok(())
}

fn value(message: &impl Message) -> Bytes {
    with_version(0, 0, message)
}

fn member_value(profile: &Profile<Streams>) -> StreamsGroupMemberMetadataValue {
    let Process { id, topology_epoch, endpoint, tags } = profile.subscription.clone();
    StreamsGroupMemberMetadataValue {
        instance_id: profile.instance_id.clone(),
        rack_id: profile.rack_id.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        topology_epoch,
        process_id: id,
        user_endpoint: endpoint.map(|(host, port)| Endpoint { host, port, ..Default::default() }),
        client_tags: tags
            .into_iter()
            .map(|(key, value)| KeyValue { key, value, ..Default::default() })
            .collect(),
        ..Default::default()
    }
}

fn profile(value: &StreamsGroupMemberMetadataValue) -> Profile<Streams> {
    Profile {
        instance_id: value.instance_id.clone(),
        rack_id: value.rack_id.clone(),
        client_id: value.client_id.clone(),
        client_host: value.client_host.clone(),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        subscription: Process {
            id: value.process_id.clone(),
            topology_epoch: value.topology_epoch,
            endpoint: value.user_endpoint.as_ref().map(|endpoint| (endpoint.host.clone(), endpoint.port)),
            tags: value.client_tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect(),
        },
    }
}

fn current_value(current: &Current<Task>) -> StreamsGroupCurrentMemberAssignmentValue {
    let lists = |held: &BTreeMap<Task, i32>| {
        tasks::lists(held.keys(), |role, subtopology_id: Str, partitions: Vec<i32>| {
            let epochs = tasks::of_entry(role, subtopology_id.clone(), &partitions).map(|task| held[&task]);
            let assignment_epochs = (role == Role::Active).then(|| epochs.collect());
            CurrentTaskIds { subtopology_id, partitions, assignment_epochs, ..Default::default() }
        })
    };
    let [active_tasks, standby_tasks, warmup_tasks] = lists(&current.assigned);
    let [active, standby, warmup] = lists(&current.revoking);
    StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: FIRST_STATE + current.state(),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        active_tasks_pending_revocation: active,
        standby_tasks_pending_revocation: standby,
        warmup_tasks_pending_revocation: warmup,
        ..Default::default()
    }
}

fn current(value: &StreamsGroupCurrentMemberAssignmentValue) -> Current<Task> {
    let held = |lists: [&[CurrentTaskIds]; 3]| {
        let all = tasks::entries(lists).flat_map(|(role, ids)| {
            let epochs = ids.assignment_epochs.iter().flatten().copied();
            let epochs = epochs.chain(std::iter::repeat(value.member_epoch.max(0)));
            tasks::of_entry(role, ids.subtopology_id.detached(), &ids.partitions).zip(epochs)
        });
        all.collect()
    };
    Current {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: held([&value.active_tasks, &value.standby_tasks, &value.warmup_tasks]),
        revoking: held([
            &value.active_tasks_pending_revocation,
            &value.standby_tasks_pending_revocation,
            &value.warmup_tasks_pending_revocation,
        ]),
        is_waiting: value.state == FIRST_STATE + Current::<Task>::UNRELEASED,
    }
}
