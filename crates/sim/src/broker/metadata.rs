//! A broker's communication with the controller: registration, heartbeats, the metadata feed, and proposals for ISRs.

use std::sync::Arc;

use ottla_cluster::features::{Features, RELAY_FEATURE, REMOTE_STORAGE_FEATURE};
use ottla_cluster::image::{FULL_DIRECTORY, LOST_DIRECTORY, MetadataDelta, MetadataImage};
use ottla_cluster::replica::{ProposalAnswer, ProposalError};
use ottla_controller::DirectoryAssignment;
use ottla_drivers::directory_epochs;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse, BrokerState, RequestPartitionData, RequestTopicData,
};
use ottla_protocol::generated::broker_heartbeat::BrokerHeartbeatRequest;
use ottla_protocol::generated::broker_registration::{BrokerRegistrationRequest, Feature};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Uuid};

use super::{PendingControl, Process, RunConfig};
use crate::env::{ANSWER_TIMEOUT_US, Env};
use crate::history::History;
use crate::message::{
    Address, ClientAnswer, ControlAnswer, ControlRequest, Correlation, Entry, Message, Timer, Tp,
};
use crate::quorum::{CLUSTER, COORDINATORS};

const REGISTER_AGAIN_US: u64 = 300_000;
const HEARTBEAT_US: u64 = 500_000;
const PROPOSAL_TIMEOUT_US: u64 = 1_000_000;
/// After this time, the location of a replica is reported again, unless the metadata contains it.
const PLACE_AGAIN_US: u64 = 1_000_000;
/// Pause after NOT_CONTROLLER.
const BACKOFF_US: u64 = 50_000;

impl Process {
    pub(super) fn ask_controller(
        &mut self,
        env: &mut Env,
        request: ControlRequest,
        what: PendingControl,
    ) -> Correlation {
        let correlation = env.correlation();
        env.send(self.address(), self.controller, Message::Control(correlation, Box::new(request)));
        self.controls.insert(correlation, what);
        correlation
    }

    fn other_controller(&mut self, env: &mut Env, than: Address) {
        if self.controller == than {
            let others: Vec<_> = COORDINATORS.iter().copied().filter(|other| *other != than).collect();
            self.controller = *env.random.pick(&others).expect("there are others");
        }
    }

    pub(super) fn register(&mut self, env: &mut Env) {
        if self.epoch >= 0 {
            return;
        }
        if self.controls.values().any(|control| matches!(control, PendingControl::Register)) {
            self.other_controller(env, self.controller);
            self.controls.clear();
        }
        let directories = &self.owner.directories;
        let known = Features::known();
        let features = known.iter().map(|(name, levels)| Feature {
            name: name.into(),
            min_supported_version: levels.min,
            max_supported_version: levels.max,
            ..Feature::default()
        });
        let RunConfig { tier, relay, .. } = self.config;
        let buckets = [tier.map(|_| REMOTE_STORAGE_FEATURE), relay.map(|_| RELAY_FEATURE)];
        let buckets = buckets.into_iter().flatten().map(|name| Feature {
            name: name.into(),
            min_supported_version: 1,
            max_supported_version: 1,
            ..Feature::default()
        });
        let request = BrokerRegistrationRequest {
            broker_id: self.id.0,
            cluster_id: CLUSTER.into(),
            incarnation_id: Uuid(self.incarnation),
            features: features.chain(buckets).collect(),
            rack: relay.map(|relay| relay.rack_of(self.address()).as_str().into()),
            log_dirs: directories.iter().map(|directory| directory.meta().directory_id).collect(),
            previous_broker_epoch: self.last_epoch(),
            directory_epochs: self.directory_epochs.clone(),
            ..BrokerRegistrationRequest::default()
        };
        self.ask_controller(env, ControlRequest::Register(request), PendingControl::Register);
        self.wait(env, REGISTER_AGAIN_US, Timer::Register);
    }

    /// Registration epoch of the previous process if that shut down cleanly, otherwise -1.
    pub(super) fn last_epoch(&self) -> i64 {
        let directories = self.owner.directories.iter();
        directories.map(|directory| directory.clean_broker_epoch().unwrap_or(-1)).min().unwrap_or(-1)
    }

    pub(super) fn heartbeat(&mut self, env: &mut Env) {
        if self.controls.values().any(|control| matches!(control, PendingControl::Heartbeat(_))) {
            self.controls.retain(|_, control| !matches!(control, PendingControl::Heartbeat(_)));
            self.other_controller(env, self.controller);
        }
        let offline = self.owner.directories.iter().filter(|directory| directory.fenced().is_some());
        let offline = offline.map(|directory| directory.meta().directory_id);
        let cordoned = self.owner.directories.iter().filter(|_| self.is_cordoned);
        let request = BrokerHeartbeatRequest {
            broker_id: self.id.0,
            broker_epoch: self.epoch,
            current_metadata_offset: self.image.index(),
            want_shut_down: self.wants_to_stop,
            offline_log_dirs: offline.collect(),
            current_log_dirs: self.current_dirs.clone(),
            cordoned_log_dirs: Some(cordoned.map(|directory| directory.meta().directory_id).collect()),
            unreached_brokers: self.links.report(self.steady_ms(env)),
            is_feed_interrupted: self.feed_attempts > 1,
            time_ms: self.clock.system.wall_ms,
            confirmed_time_ms: self.clock.time.confirmed_ms,
            ..env.slow_nodes.heartbeat(env.now_us, self.address(), &self.image)
        };
        self.detector.handle_heartbeat_sent();
        if self.detector.asks_peers() {
            self.ask_peers(env);
        }
        self.heartbeat = self.ask_controller(
            env,
            ControlRequest::Heartbeat(request, self.life),
            PendingControl::Heartbeat(self.steady_ms(env)),
        );
        let after_us = if self.wants_to_stop { HEARTBEAT_US / 5 } else { HEARTBEAT_US };
        self.wait(env, after_us, Timer::Heartbeat(self.heartbeat));
    }

    pub(super) fn handle_control_answer(
        &mut self,
        env: &mut Env,
        history: &mut History,
        from: Address,
        correlation: Correlation,
        answer: Option<ControlAnswer>,
    ) {
        let Some(answer) = answer else {
            self.other_controller(env, from);
            if matches!(self.controls.get(&correlation), Some(PendingControl::Proposals(_))) {
                self.wait(env, BACKOFF_US, Timer::Proposed(correlation));
            } else if let Some(PendingControl::Heartbeat(_)) = self.controls.remove(&correlation) {
                self.wait(env, BACKOFF_US, Timer::Heartbeat(correlation));
            }
            return;
        };
        history.check_answered(env, self.id, &answer);
        match (self.controls.remove(&correlation), answer) {
            (Some(PendingControl::Register), ControlAnswer::Register(response))
                if response.error_code == 0 =>
            {
                self.epoch = response.broker_epoch;
                self.heartbeat(env);
            }
            (Some(PendingControl::Heartbeat(sent_ms)), ControlAnswer::Heartbeat(index, response)) => {
                if response.error_code != 0 {
                    // A request of an earlier process arrived late, and was taken for a new registration. This process
                    // has been replaced.
                    env.trace.count("lives replaced");
                    self.is_replaced = true;
                    return;
                }
                self.compare_clocks(env, history, &response.peer_times_ms, response.confirmed_time_ms);
                self.is_fenced = response.is_fenced;
                self.detector
                    .handle_heartbeat_response(index, response.is_fenced && !response.should_shut_down);
                self.detector.handle_controller_confirmation(sent_ms);
                self.may_stop |= response.should_shut_down && self.wants_to_stop;
            }
            (Some(PendingControl::Proposals(proposals)), ControlAnswer::Alter(response)) => {
                self.proposals_answered(env, proposals, &response);
            }
            (Some(PendingControl::Forwarded((to, correlation))), ControlAnswer::Copies(response)) => {
                env.send(
                    self.address(),
                    to,
                    Message::Answer(correlation, ClientAnswer::Copies(Box::new(response))),
                );
            }
            (Some(PendingControl::Tiers), ControlAnswer::Tiers(index, response)) => {
                self.tier_altered(env, correlation, index, &response);
            }
            _ => {}
        }
    }

    pub(super) fn ask_feed(&mut self, env: &mut Env) {
        self.feed = env.correlation();
        self.feed_attempts += 1;
        let to = *env.random.pick(&COORDINATORS).expect("there are some");
        env.send(self.address(), to, Message::Feed(self.feed, self.image.index() + 1));
        self.wait(env, ANSWER_TIMEOUT_US, Timer::Feed(self.feed));
    }

    pub(super) fn handle_feed(
        &mut self,
        env: &mut Env,
        history: &mut History,
        correlation: Correlation,
        first: i64,
        entries: &[Entry],
    ) {
        if correlation != self.feed {
            return;
        }
        self.feed_attempts = 0;
        let mut delta = MetadataDelta::default();
        let mut image = MetadataImage::clone(&self.image);
        for (index, entry) in (first..).zip(entries).filter(|(index, _)| *index > self.image.index()) {
            for record in entry.iter() {
                image.apply(record, &mut delta).expect("what is committed can be applied");
            }
            image.set_index(index);
        }
        let before = std::mem::replace(&mut self.image, Arc::new(image)).serving_brokers();
        let serving = self.image.serving_brokers();
        if serving.iter().any(|(id, epoch)| before.get(id) != Some(epoch)) {
            // On an idle partition, nothing else tells that a replica may return to the ISR.
            let under_replicated =
                self.partitions.iter().filter(|(_, partition)| partition.as_leader().is_under_replicated());
            self.ticking.extend(under_replicated.map(|(tp, _)| *tp));
        }
        self.links.set_serving(serving);
        let was_active = self.is_active;
        self.is_active = self.epoch >= 0 && self.image.index() >= self.epoch;
        if self.is_active && !was_active {
            delta = MetadataDelta::everything(&self.image);
            // A disk that is full or broken keeps its epoch.
            let directories = self.owner.directories.iter().map(|directory| &**directory);
            self.current_dirs = directory_epochs::store(directories, self.epoch, |_, _| ());
        }
        if self.is_active {
            self.reconcile(env, history, &delta);
            self.update_standing(env);
        }
        if self.is_active && !was_active {
            self.set_aside_strays(env, history);
            for partition in self.partitions.values().filter(|p| !self.directory_of(p).was_clean()) {
                // A log that cannot be opened reports that itself.
                drop(partition.open_now(self.wall_ms(env)));
            }
        }
        self.resume_applied(env);
        if !delta.is_empty() {
            self.leaders = None;
        }
        if env.random.one_in(20) {
            // Simulates a broker that is slow to read the metadata.
            let after_us = env.random.below(200_000);
            self.feed = env.correlation();
            self.wait(env, after_us, Timer::Feed(self.feed));
        } else {
            self.ask_feed(env);
        }
    }

    /// Reports to the controller which replicas are damaged or lack space, and which no longer do.
    pub(super) fn place_all(&mut self, env: &mut Env) {
        if !self.is_active {
            return;
        }
        for (tp, partition) in self.partitions.iter() {
            let Some(image) = self.image.partition(tp.0, tp.1) else { continue };
            let own = self.directory_of(partition);
            let is_told = self.placed.get(tp).is_some_and(|at_us| env.now_us < at_us + PLACE_AGAIN_US);
            let has_others = image.leader.0 >= 0 && image.isr != [self.id];
            let directory = if partition.counts_as_damaged(image.is_lost_on(self.id)) {
                LOST_DIRECTORY
            } else if has_others && own.is_full() {
                FULL_DIRECTORY
            } else {
                own.meta().directory_id
            };
            if image.directory_on(self.id) == directory || is_told || own.fenced().is_some() {
                continue;
            }
            let assignment = DirectoryAssignment { topic: tp.0, partition: tp.1, directory };
            self.placed.insert(*tp, env.now_us);
            let correlation = env.correlation();
            let request = ControlRequest::Assign(self.id, self.epoch, assignment);
            env.send(self.address(), self.controller, Message::Control(correlation, Box::new(request)));
        }
    }

    /// Sends the proposals for the partitions that this broker leads in one request.
    pub(super) fn propose(&mut self, env: &mut Env, proposals: Vec<(Tp, ottla_cluster::replica::Proposal)>) {
        let mut topics: Vec<RequestTopicData> = Vec::new();
        for (tp, proposal) in &proposals {
            let members = proposal.isr.iter().map(|(id, epoch)| BrokerState {
                broker_id: id.0,
                broker_epoch: *epoch,
                ..BrokerState::default()
            });
            let asked = RequestPartitionData {
                partition_index: tp.1,
                leader_epoch: proposal.leader_epoch.0,
                partition_epoch: proposal.partition_epoch,
                new_isr_with_epochs: members.collect(),
                next_leader: proposal.handover.as_ref().map_or(-1, |it| it.next_leader.0),
                ..RequestPartitionData::default()
            };
            topics.push(RequestTopicData {
                topic_id: tp.0,
                partitions: vec![asked],
                ..RequestTopicData::default()
            });
        }
        let request = AlterPartitionRequest {
            broker_id: self.id.0,
            broker_epoch: self.epoch,
            topics,
            ..AlterPartitionRequest::default()
        };
        let correlation =
            self.ask_controller(env, ControlRequest::Alter(request), PendingControl::Proposals(proposals));
        self.wait(env, PROPOSAL_TIMEOUT_US, Timer::Proposed(correlation));
    }

    /// Handles proposals that were not answered.
    pub(super) fn proposed_unknown(&mut self, env: &mut Env, correlation: Correlation) {
        if !matches!(self.controls.get(&correlation), Some(PendingControl::Proposals(_))) {
            return;
        }
        if let Some(PendingControl::Proposals(proposals)) = self.controls.remove(&correlation) {
            self.other_controller(env, self.controller);
            for (tp, proposal) in proposals {
                self.answer_proposal(env, tp, &proposal, Err(ProposalError::Unknown));
            }
        }
    }

    fn proposals_answered(
        &mut self,
        env: &mut Env,
        proposals: Vec<(Tp, ottla_cluster::replica::Proposal)>,
        response: &AlterPartitionResponse,
    ) {
        for (i, (tp, proposal)) in proposals.into_iter().enumerate() {
            let answer = if response.error_code == 0 {
                answer_of(&response.topics[i].partitions[0])
            } else {
                Err(ProposalError::Stale)
            };
            env.trace.count(if answer.is_ok() { "isr changes" } else { "isr refusals" });
            self.answer_proposal(env, tp, &proposal, answer);
        }
    }

    /// A partition with its leader, as far as this broker knows.
    pub(super) fn leader_of(&self, topic: &str, partition: i32) -> Option<(Tp, Address, LeaderEpoch)> {
        let topic = self.image.topic_by_name(topic)?;
        let image = topic.partition(partition)?;
        Some(((topic.id, partition), Address::try_from(image.leader.0).ok()?, image.leader_epoch))
    }

    /// The leaders that this broker knows, for clients.
    pub(super) fn leaders(&mut self) -> Arc<Vec<(Tp, Address, LeaderEpoch)>> {
        let image: &MetadataImage = &self.image;
        let known = self.leaders.get_or_insert_with(|| {
            let all = image.topics().flat_map(|topic| topic.partitions().map(|(n, p)| ((topic.id, n), p)));
            let led = all.filter_map(|(tp, p)| Some((tp, u32::try_from(p.leader.0).ok()?, p.leader_epoch)));
            Arc::new(led.collect())
        });
        known.clone()
    }
}

fn answer_of(
    partition: &ottla_protocol::generated::alter_partition::ResponsePartitionData,
) -> Result<ProposalAnswer, ProposalError> {
    match ErrorCode::from_code(partition.error_code) {
        Some(ErrorCode::None) => Ok(ProposalAnswer {
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            partition_epoch: partition.partition_epoch,
            isr: partition.isr.iter().copied().map(BrokerId).collect(),
        }),
        Some(ErrorCode::IneligibleReplica) => Err(ProposalError::Refused),
        Some(ErrorCode::NotController | ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition) => {
            Err(ProposalError::Unknown)
        }
        _ => Err(ProposalError::Stale),
    }
}
