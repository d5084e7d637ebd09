//! An operator who changes settings and replication throttles, cordons brokers, switches the relay, and deletes a topic and creates it
//! again, while faults occur. The operator also requests an unclean election where the manual says that one is needed.

use std::collections::BTreeMap;

use ottla_cluster::image::Resource;
use ottla_cluster::replica::Durability;
use ottla_protocol::generated::delete_topics::DeleteTopicsRequest;
use ottla_protocol::generated::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use crate::message::ControlRequest;
use crate::relay::RELAY_SETTING;
use crate::world::World;

/// One in this many faults comes with a change of settings, and one in as many with the deletion of a topic.
const ODDS: u64 = 3;
/// Values of `AlterableConfig.ConfigOperation`.
const SET: i8 = 0;
const DELETE: i8 = 1;
/// Value of `ElectLeadersRequest.ElectionType`.
const UNCLEAN: i8 = 1;

/// The value that each changed setting had at the beginning; `None` if it was not set.
#[derive(Default)]
pub(crate) struct ChangedSettings(BTreeMap<(Resource, &'static str), Option<String>>);

impl ChangedSettings {
    /// Whether the controller may take records for synced that were acknowledged from memory before the topic became durable.
    pub(crate) fn has_durability(&self) -> bool {
        self.0.keys().any(|(_, name)| *name == "ottla.durability")
    }
}

impl World {
    /// Called with each fault.
    pub(crate) fn operate(&mut self) {
        let workloads = self.config.workloads;
        if workloads.reconfiguration && self.env.random.one_in(ODDS) {
            self.change_settings();
        }
        if workloads.recreation && self.env.random.one_in(ODDS) {
            // It is created again as soon as it is gone.
            let topic_names = vec![crate::RECREATED.into()];
            self.control(ControlRequest::Delete(DeleteTopicsRequest { topic_names, ..Default::default() }));
        }
        if self.config.relay.is_some_and(|relay| relay.is_switched) && self.env.random.one_in(ODDS) {
            let topic = Resource::Topic(crate::TOPIC.to_owned());
            let is_off =
                self.quorum.image().config(&topic).get(RELAY_SETTING).is_some_and(|it| it == "false");
            self.env.trace.count("switches of the relay");
            self.configure(&topic, RELAY_SETTING, Some(is_off.to_string()));
        }
    }

    /// The invariants assume the settings of the beginning, so durability and `min.insync.replicas` never fall below those.
    fn change_settings(&mut self) {
        let (topic, random) = (Resource::Topic(crate::TOPIC.to_owned()), &mut self.env.random);
        let changes = match random.below(5) {
            0 => {
                let least = random.between(self.config.min_insync_replicas as u64, 3);
                vec![(topic, "min.insync.replicas", least.to_string())]
            }
            1 if self.config.durability == Durability::Replicated => {
                let durability = if random.one_in(2) { "durable" } else { "replicated" };
                vec![(topic, "ottla.durability", durability.to_owned())]
            }
            1 => vec![(topic, "flush.messages", random.between(1, 20).to_string())],
            4 => {
                let brokers: Vec<_> = self.quorum.image().brokers().map(|broker| broker.id).collect();
                let chosen = random.pick(&brokers);
                Vec::from_iter(chosen.map(|id| (Resource::Broker(*id), "cordoned.log.dirs", "*".to_owned())))
            }
            kind => {
                let (rate, replicas) = match kind {
                    2 => ("leader.replication.throttled.rate", "leader.replication.throttled.replicas"),
                    _ => ("follower.replication.throttled.rate", "follower.replication.throttled.replicas"),
                };
                let listed = if random.one_in(4) { "0:1" } else { "*" };
                let bytes_per_second = 1u64 << random.between(9, 14);
                vec![
                    (Resource::Brokers, rate, bytes_per_second.to_string()),
                    (topic, replicas, listed.to_owned()),
                ]
            }
        };
        for (resource, name, value) in changes {
            let before = self.quorum.image().config(&resource).get(name).cloned();
            self.changed_settings.0.entry((resource.clone(), name)).or_insert(before);
            self.env.trace.count("settings changed");
            self.configure(&resource, name, Some(value));
        }
    }

    /// Requests the first value of each setting that has another. Called after each decision, since a request may be lost.
    pub(crate) fn restore_settings(&mut self) {
        let image = self.quorum.image();
        let mut changed = self.changed_settings.0.clone();
        changed.retain(|(resource, name), first| image.config(resource).get(*name) != first.as_ref());
        for ((resource, name), first) in changed {
            self.configure(&resource, name, first);
        }
    }

    /// Requests an unclean election for each stranded partition, whether or not its damaged replicas have been
    /// repaired. It waits until the wiped broker is back, so that the controller could choose the empty replica
    /// by mistake. Called after each decision, since a request may be lost.
    pub(crate) fn elect_stranded(&mut self) {
        for tp in self.history.stranded().collect::<Vec<_>>() {
            let image = self.quorum.image();
            let Some(topic) = image.topic_by_id(&tp.0) else { continue };
            let Some(partition) = topic.partition(tp.1).filter(|it| it.leader.0 < 0) else { continue };
            let serves = |id| image.serving_epoch(id).is_some();
            let has_log = |id| {
                partition.is_lost_on(id)
                    || image.broker(id).is_some_and(|it| it.has_directory(partition.directory_on(id)))
            };
            let wiped = partition.isr[0];
            if !serves(wiped)
                || !partition.replicas.iter().any(|id| *id != wiped && serves(*id) && has_log(*id))
            {
                continue;
            }
            self.env.trace.tell(|| format!("operator: unclean election for {}-{}", topic.name, tp.1));
            let named = TopicPartitions {
                topic: (&*topic.name).into(),
                partitions: vec![tp.1],
                ..Default::default()
            };
            self.history.note_election_request(tp);
            self.control(ControlRequest::Elect(ElectLeadersRequest {
                election_type: UNCLEAN,
                topic_partitions: Some(vec![named]),
                ..ElectLeadersRequest::default()
            }));
        }
    }

    fn configure(&mut self, resource: &Resource, name: &str, value: Option<String>) {
        self.env.trace.tell(|| format!("operator: {name} of {resource:?} becomes {value:?}"));
        let (resource_type, resource_name) = resource.to_wire();
        let config = AlterableConfig {
            name: name.into(),
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.map(|value| value.as_str().into()),
            ..AlterableConfig::default()
        };
        let resource = AlterConfigsResource {
            resource_type,
            resource_name: resource_name.as_str().into(),
            configs: vec![config],
            ..AlterConfigsResource::default()
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        self.control(ControlRequest::Configure(request));
    }
}
