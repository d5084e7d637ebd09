//! Streams groups (KIP-1071). All members run one topology. Once its topics exist, each partition of a subtopology's inputs is a task,
//! which is active on one member, and may have standby replicas in other processes.

mod assignor;
mod config;
mod describe;
mod heartbeat;
mod layout;
mod progress;
mod records;
mod request;
mod status;
mod tasks;
mod topology;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_cluster::config::GroupTypeKeys;
use ottla_cluster::image::Resource;
use ottla_protocol::ids::Uuid;
use ottla_protocol::wire::Str;

use super::context::Context;
use super::limits::TOPOLOGY_PART_BYTES;
use super::modern::{GroupType, Key, KeyTags, ModernGroup, TypeConfig};
use super::{GroupConfig, ReplayError, StateRecord};
use assignor::AssignorMember;
use config::Settings;
pub use config::StreamsConfig;
use layout::Layout;
use progress::Progress;
pub use request::StreamsHeartbeat;
pub use status::StatusCode;
use tasks::{Role, Task, TaskId};
use topology::Topology;
pub use topology::{named_topics, summary};

/// The state that only a streams group has.
#[derive(Debug, Default)]
pub(super) struct Streams {
    /// That of the first member.
    topology: Option<Topology>,
    is_topology_unstored: bool,
    /// What the group's epoch stands for besides members and topics.
    basis: Basis,
    // The rest is not stored.
    settings: Settings,
    layout: Layout,
    progress: Progress,
    /// When a member last joined the group while it was empty, by the monotonic clock.
    first_join_ms: Option<i64>,
    /// The member that has asked all others to shut down.
    shutdown_by: Option<Str>,
    /// Members with an endpoint for interactive queries.
    endpoints_count: usize,
    /// Makes the epochs of the endpoints differ from those of earlier coordinators.
    endpoints_epoch_base: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Basis {
    /// Whether the topology has all the topics that it needs.
    is_ready: bool,
    standby_replicas: i32,
}

/// What a member says about the application instance that it is a thread of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Process {
    id: Str,
    topology_epoch: i32,
    /// Host and port for interactive queries.
    endpoint: Option<(Str, u16)>,
    tags: BTreeMap<Str, Str>,
}

impl Streams {
    fn awaits_members(&self, now_ms: i64) -> bool {
        let delay_ms = i64::from(self.settings.initial_rebalance_delay_ms);
        self.first_join_ms.is_some_and(|first_ms| now_ms < first_ms + delay_ms)
    }
}

impl GroupType for Streams {
    type Subscription = Process;
    type Item = Task;
    type Resource = TaskId;

    const NAME: &'static str = "streams";
    const CONFIG_KEYS: GroupTypeKeys = GroupTypeKeys::STREAMS;
    const KEYS: KeyTags = KeyTags {
        epoch: 17,
        member: 19,
        target_epoch: 20,
        target: 21,
        current: 22,
        own: &[records::TOPOLOGY_KEY],
    };

    fn config(config: &GroupConfig) -> &TypeConfig {
        &config.streams
    }

    fn subscription_bytes(process: &Process) -> usize {
        let tags = process.tags.iter().map(|(key, value)| key.len() + value.len() + 2 * TOPOLOGY_PART_BYTES);
        process.id.len() + process.endpoint.as_ref().map_or(0, |(host, _)| host.len()) + tags.sum::<usize>()
    }

    fn held_bytes(&self) -> usize {
        self.topology.as_ref().map_or(0, Topology::held_bytes) + self.progress.held_bytes()
    }

    fn member_changed(&mut self, id: &Str, old: Option<&Process>, new: Option<&Process>) {
        let endpoints =
            |process: Option<&Process>| usize::from(process.is_some_and(|p| p.endpoint.is_some()));
        self.endpoints_count = self.endpoints_count + endpoints(new) - endpoints(old);
        if new.is_none() {
            self.progress.forget(id);
        }
    }

    fn topics(&self) -> impl Iterator<Item = &Str> {
        self.topology.iter().flat_map(Topology::topics)
    }

    fn is_subscribed(&self, topic: &str) -> bool {
        self.topology.as_ref().is_some_and(|topology| !topology.readers(topic).is_empty())
    }

    fn refresh(group: &mut ModernGroup<Self>, cx: &Context<'_>) {
        let own = &mut group.own;
        let configs = cx.image.config(&Resource::Group(group.id.to_string()));
        own.settings = Settings::of(&cx.config.streams_tasks, configs);
        let Some(topology) = &own.topology else { return };
        own.layout =
            Layout::of(topology, |name| cx.image.topic_by_name(name)?.partitions.len().try_into().ok());
        let is_ready = own.layout.obstacle.is_none();
        let basis = Basis { is_ready, standby_replicas: own.settings.standby_replicas };
        if std::mem::replace(&mut own.basis, basis) != basis {
            group.bump_epoch();
        }
    }

    fn assign(group: &ModernGroup<Self>, cx: &Context<'_>) -> Option<Vec<BTreeSet<Task>>> {
        let own = &group.own;
        if own.awaits_members(cx.now.mono_ms) {
            return None;
        }
        let members = group.members().values().map(|member| AssignorMember {
            process_id: &member.profile.subscription.id,
            tasks: member.target.iter().cloned().collect(),
            offsets: own.progress.offsets(&member.id),
        });
        let tasks = own.layout.tasks(own.topology.as_ref()?);
        let replicas = usize::try_from(own.basis.standby_replicas).unwrap_or(0);
        let assigned = assignor::assign(&members.collect::<Vec<_>>(), &tasks, replicas);
        Some(assigned.into_iter().map(BTreeSet::from_iter).collect())
    }

    fn resource(task: &Task) -> Option<TaskId> {
        Some(task.id.clone())
    }

    /// A process has one directory for the state of a task, whatever its role.
    fn conflicts((wanted, ours): (&Task, &Process), (held, theirs): (&Task, &Process)) -> bool {
        (wanted.role, held.role) == (Role::Active, Role::Active) || ours.id == theirs.id
    }

    /// A client reuses the open stores of a standby task only if the same reply makes the task active.
    fn promoted(task: &Task) -> Option<Task> {
        (task.role != Role::Active).then(|| Task { id: task.id.clone(), role: Role::Active })
    }

    fn item_of(&self, topic: &str, _topic_id: Uuid, partition: i32) -> Option<Task> {
        let topology = self.topology.as_ref()?;
        let subtopology = topology.subtopologies()[*topology.readers(topic).first()?].subtopology_id.clone();
        Some(Task { id: TaskId { subtopology, partition }, role: Role::Active })
    }

    fn state(group: &ModernGroup<Self>) -> &'static str {
        if group.members().is_empty() || group.own.basis.is_ready { group.common_state() } else { "NotReady" }
    }

    fn encode(group: &ModernGroup<Self>, key: &Key) -> Bytes {
        records::encode(group, key)
    }

    fn replay(group: &mut ModernGroup<Self>, key: &Key, value: &[u8]) -> Result<(), ReplayError> {
        records::replay(group, key, value)
    }

    fn replay_own(&mut self, _key: &[u8], value: Option<&[u8]>) -> Result<(), ReplayError> {
        self.topology = value.map(records::read_topology).transpose()?;
        Ok(())
    }

    fn take_records(&mut self, group_id: &Str) -> Vec<StateRecord> {
        let is_unstored = std::mem::take(&mut self.is_topology_unstored);
        is_unstored.then(|| records::topology(group_id, self.topology.as_ref())).into_iter().collect()
    }

    fn tombstones(&self, group_id: &Str) -> Vec<StateRecord> {
        vec![records::topology(group_id, None)]
    }
}

#[cfg(test)]
mod tests;
