//! StreamsGroupHeartbeat: members join, stay and leave, and are told their tasks, the group's status and each other's endpoints.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::generated::streams_group_heartbeat::{
    Endpoint, EndpointToPartitions, Status, StreamsGroupHeartbeatResponse, TaskIds, TopicPartition,
};
use ottla_protocol::wire::Str;

use super::progress::Progress;
use super::request::invalid;
use super::tasks::{self, Role, Task, TaskId};
use super::topology::{Topology, inputs};
use super::{Process, StatusCode, Streams, StreamsHeartbeat};
use crate::context::Context;
use crate::explain::shown;
use crate::modern::{Call, Heartbeat, JOIN_EPOCH, Member, ModernGroup, STATIC_LEAVE_EPOCH};
use crate::{Action, Client, GroupShard, Now, Refusal, Reply, RequestId};

/// First version of the heartbeat whose clients know [`StatusCode::MissingClientTags`].
const MISSING_TAGS_SINCE: i16 = 1;

impl GroupShard {
    pub(crate) fn streams_heartbeat(
        &mut self,
        now: Now,
        request_id: RequestId,
        client: &Client,
        heartbeat: StreamsHeartbeat,
        out: &mut Vec<Action>,
    ) {
        let (group_id, creates) = (&heartbeat.request.group_id.clone(), heartbeat.topology.is_some());
        let call = Call { now, request_id, group_id, creates, refused };
        self.heartbeat::<Streams>(call, out, |group, cx| group.handle(cx, client, heartbeat));
    }
}

fn refused(Refusal { code, message }: Refusal) -> Reply {
    let response = StreamsGroupHeartbeatResponse {
        error_code: code.code(),
        error_message: message,
        ..Default::default()
    };
    without_topics(response)
}

fn without_topics(response: StreamsGroupHeartbeatResponse) -> Reply {
    let (missing_topics, revealed_topics) = Default::default();
    Reply::StreamsHeartbeat { response: Box::new(response), missing_topics, revealed_topics }
}

impl ModernGroup<Streams> {
    fn handle(
        &mut self,
        cx: &mut Context<'_>,
        client: &Client,
        heartbeat: StreamsHeartbeat,
    ) -> Result<Reply, Refusal> {
        let sender = self.sender(&heartbeat.request.member_id, heartbeat.request.instance_id.as_ref());
        let subscription = heartbeat.process(sender.map(|member| &member.profile.subscription));
        let StreamsHeartbeat { request, version, topology, owned } = heartbeat;
        let id = &request.member_id;
        let beat = Heartbeat {
            client,
            member_id: id,
            member_epoch: request.member_epoch,
            instance_id: request.instance_id.as_ref(),
            rack_id: request.rack_id.as_ref(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            subscription,
            owned,
        };
        let mut response = StreamsGroupHeartbeatResponse {
            member_id: id.clone(),
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..Default::default()
        };
        if request.member_epoch < JOIN_EPOCH {
            self.leave(cx, &beat)?;
            self.own.note_shutdown(request.shutdown_application, id);
            return Ok(without_topics(response));
        }
        self.check(cx, &beat)?;
        self.check_tasks(&beat)?;
        if let Some(topology) = topology {
            self.check_topology(cx, &topology)?;
            self.prepare_join(cx.now, topology);
        }

        self.admit(cx, &beat);
        self.own.note_shutdown(request.shutdown_application, id);
        let (offsets, ends) = (request.task_offsets.as_deref(), request.task_end_offsets.as_deref());
        let count = offsets.into_iter().chain(ends).map(<[_]>::len).reduce(|a, b| a + b);
        // They are only hints: without room for them the member is still served.
        if count.is_some_and(|count| cx.check_room(count * Progress::OFFSET_BYTES).is_ok())
            && let Some(topology) = &self.own.topology
        {
            self.own.progress.update(id, topology, offsets, ends);
        }
        self.update_target(cx);
        let has_changed = self.reconcile(cx, id, beat.owned.as_ref());

        response.endpoint_information_epoch = self.endpoints_epoch(cx.now);
        if response.endpoint_information_epoch != request.endpoint_information_epoch {
            response.partitions_by_user_endpoint = Some(self.endpoints());
        }
        let member = &self.members()[id];
        let assigned = &member.current.assigned;
        // After a lost reply a member reports its tasks again.
        let is_unaware = beat.owned.as_ref().is_some_and(|owned| !owned.iter().eq(assigned.keys()));
        if has_changed || is_unaware || request.member_epoch == JOIN_EPOCH {
            let entry =
                |_, subtopology_id, partitions| TaskIds { subtopology_id, partitions, ..Default::default() };
            [response.active_tasks, response.standby_tasks, response.warmup_tasks] =
                tasks::lists(assigned.keys(), entry).map(Some);
        }
        response.member_epoch = member.current.epoch;
        response.heartbeat_interval_ms = self.settings.heartbeat_interval_ms;
        response.task_offset_interval_ms = self.own.settings.task_offset_interval_ms;
        response.acceptable_recovery_lag = self.own.settings.acceptable_recovery_lag;
        response.status = Some(self.statuses(cx.now, &member.profile.subscription, version));
        let reveals = response.active_tasks.is_some()
            || response.partitions_by_user_endpoint.is_some()
            || self.own.layout.obstacle.is_some();
        Ok(Reply::StreamsHeartbeat {
            response: Box::new(response),
            missing_topics: self.own.layout.missing.clone(),
            revealed_topics: self
                .own
                .topology
                .as_ref()
                .filter(|_| reveals)
                .map(Topology::names)
                .unwrap_or_default(),
        })
    }

    /// As in Kafka, a group keeps its first topology. Members with an earlier epoch of it may join, and are told so.
    fn check_topology(&self, cx: &Context<'_>, new: &Topology) -> Result<(), Refusal> {
        match &self.own.topology {
            None => cx.check_room(new.held_bytes()),
            Some(known) if new.epoch() < known.epoch() || new.record() == known.record() => Ok(()),
            Some(_) => Err(invalid("Topology updates are not supported yet.")),
        }
    }

    /// Refuses tasks that do not exist, except those that the member got when they did.
    fn check_tasks(&self, beat: &Heartbeat<'_, Streams>) -> Result<(), Refusal> {
        let (Some(topology), Some(member)) = (&self.own.topology, self.members().get(beat.member_id)) else {
            return Ok(());
        };
        let current = &member.current;
        let is_held =
            |task: &Task| current.assigned.contains_key(task) || current.revoking.contains_key(task);
        for Task { id, .. } in beat.owned.iter().flatten().filter(|task| !is_held(task)) {
            let (name, partition) = (&id.subtopology, id.partition);
            let Some(index) = topology.index_of(name) else {
                return Err(invalid(format!("Subtopology {} does not exist in the topology.", shown(name))));
            };
            if let Some(count) =
                self.own.layout.task_counts.get(index).filter(|n| !(0..**n).contains(&partition))
            {
                return Err(invalid(format!(
                    "Task {partition} for subtopology {name} is invalid. Number of tasks for this subtopology: {count}"
                )));
            }
        }
        Ok(())
    }

    fn prepare_join(&mut self, now: Now, topology: Topology) {
        if self.members().is_empty() {
            self.own.first_join_ms = Some(now.mono_ms);
        }
        // The application has shut down, and starts again.
        if self.members().values().all(|member| member.current.epoch == STATIC_LEAVE_EPOCH) {
            self.own.shutdown_by = None;
        }
        if self.own.topology.is_none() {
            (self.own.topology, self.own.is_topology_unstored) = (Some(topology), true);
            self.topics_changed();
        }
    }

    fn statuses(&self, now: Now, process: &Process, version: i16) -> Vec<Status> {
        let (own, mut all) = (&self.own, Vec::new());
        let (theirs, ours) = (process.topology_epoch, own.topology.as_ref().map_or(0, Topology::epoch));
        if theirs < ours {
            let detail =
                format!("The member's topology epoch {theirs} is behind the group's topology epoch {ours}.");
            all.push(StatusCode::StaleTopology.with(&detail));
        }
        if self.epoch > self.target_epoch {
            let why = if own.awaits_members(now.mono_ms) {
                "initial rebalance delay"
            } else {
                "assignment interval"
            };
            all.push(
                StatusCode::AssignmentDelayed
                    .with(&format!("Assignment delayed due to the configured {why}.")),
            );
        }
        all.extend(own.layout.obstacle.iter().map(|(code, detail)| code.with(detail)));
        if let Some(id) = &own.shutdown_by {
            all.push(StatusCode::ShutdownApplication.with(&format!(
                "Streams group member {} encountered a fatal error and requested a shutdown for the entire application.",
                shown(id)
            )));
        }
        let required = own.settings.required_tags.split(',').map(str::trim);
        let missing: Vec<&str> =
            required.filter(|tag| !tag.is_empty() && !process.tags.contains_key(*tag)).collect();
        if !missing.is_empty() && version >= MISSING_TAGS_SINCE {
            all.push(StatusCode::MissingClientTags.with(&format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via 'client.tag.<tagKey>' in your \
                 Streams config.",
                missing.join(", ")
            )));
        }
        all
    }

    /// Changes whenever [`Self::endpoints`] does. It is 0, as for a new client, only while there are no endpoints.
    fn endpoints_epoch(&mut self, now: Now) -> i32 {
        if self.own.endpoints_count == 0 {
            return 0;
        }
        let base = *self.own.endpoints_epoch_base.get_or_insert(now.wall_ms);
        let changes = base.wrapping_add_unsigned(self.revision).wrapping_add(self.epoch.into());
        1 + i32::try_from(changes.rem_euclid(i32::MAX.into())).expect("a remainder of that type's maximum")
    }

    /// Where the state of each partition can be queried.
    fn endpoints(&self) -> Vec<EndpointToPartitions> {
        let of_member = |member: &Member<Streams>| {
            let (host, port) = member.profile.subscription.endpoint.clone()?;
            let tasks = || member.current.assigned.keys();
            Some(EndpointToPartitions {
                user_endpoint: Endpoint { host, port, ..Default::default() },
                active_partitions: self.own.partitions_of(tasks().filter(|task| task.role == Role::Active)),
                standby_partitions: self.own.partitions_of(tasks().filter(|task| task.role != Role::Active)),
                ..Default::default()
            })
        };
        self.members().values().filter_map(of_member).collect()
    }
}

impl Streams {
    fn note_shutdown(&mut self, is_requested: bool, member_id: &Str) {
        if is_requested {
            self.shutdown_by.get_or_insert_with(|| member_id.detached());
        }
    }

    /// The partitions that tasks, in ascending order, read. An input may have fewer partitions than its subtopology has tasks.
    fn partitions_of<'a>(&self, tasks: impl Iterator<Item = &'a Task>) -> Vec<TopicPartition> {
        let Some(topology) = &self.topology else { return Vec::new() };
        let mut topics: BTreeMap<&Str, BTreeSet<i32>> = BTreeMap::new();
        let ids: Vec<&TaskId> = tasks.map(|task| &task.id).collect();
        for ids in ids.chunk_by(|a, b| a.subtopology == b.subtopology) {
            let part = topology.index_of(&ids[0].subtopology).map(|index| &topology.subtopologies()[index]);
            for topic in part.into_iter().flat_map(inputs) {
                let count = self.layout.partitions.get(topic).copied().unwrap_or(0);
                for id in ids.iter().take_while(|id| id.partition < count) {
                    topics.entry(topic).or_default().insert(id.partition);
                }
            }
        }
        let entry = |(topic, partitions): (&Str, BTreeSet<i32>)| TopicPartition {
            topic: topic.clone(),
            partitions: partitions.into_iter().collect(),
            ..Default::default()
        };
        topics.into_iter().map(entry).collect()
    }
}
