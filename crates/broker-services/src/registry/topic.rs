//! The topic `_schemas`: finding, creating and taking it over, and who else may be writing to it.

use std::sync::Arc;

use ottla_broker_coordination::shards::groups::partition_in;
use ottla_cluster::config::keys::topic;
use ottla_cluster::image::{MetadataImage, Resource, TopicImage};
use ottla_cluster::topic_name::OFFSETS_TOPIC;
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::call_registry::CallRegistryRequest;
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::generated::list_partition_reassignments::ListPartitionReassignmentsRequest;
use ottla_protocol::wire::Str;
use ottla_registry::{BATCH_BYTES_MAX, GROUP, TOPIC};

use super::{SchemaRegistry, Unavailable};
use crate::service_topic;

/// In IncrementalAlterConfigs.
const TOPIC_RESOURCE: i8 = 2;

/// With these no id that was given is lost, whatever the brokers' defaults are.
const SETTINGS: [(&str, &str); 4] = [
    (topic::CLEANUP_POLICY.name, "compact"),
    (topic::OTTLA_DURABILITY.name, "durable"),
    (topic::UNCLEAN_LEADER_ELECTION_ENABLE.name, "false"),
    (topic::OTTLA_DELETION_PROTECTION.name, "true"),
];

impl SchemaRegistry {
    /// Whether the topic exists, even if another broker has only just created it.
    pub(super) async fn has_topic(&self) -> Result<bool, Unavailable> {
        let exists = || self.partitions.image().topic_by_name(TOPIC).is_some();
        if exists() {
            return Ok(true);
        }
        // This changes nothing, and is answered when this broker knows all that the controller did.
        let nothing = ListPartitionReassignmentsRequest { topics: Some(Vec::new()), ..Default::default() };
        match self.controller.decide(&nothing).await.error_code {
            0 => Ok(exists()),
            _ => Err(Unavailable::Store("no controller says whether it exists".to_owned())),
        }
    }

    /// The topic, which has one partition.
    pub(super) async fn topic(&self) -> Result<Option<Arc<TopicImage>>, Unavailable> {
        self.has_topic().await?;
        match self.partitions.image().topic_by_name(TOPIC) {
            Some(topic) if topic.partitions.len() != 1 => {
                Err(Unavailable::Partitions(topic.partitions.len()))
            }
            topic => Ok(topic.cloned()),
        }
    }

    pub(super) async fn create_topic(&self) -> Result<(), Unavailable> {
        let bytes_max = BATCH_BYTES_MAX.to_string();
        let mut settings: Vec<(&str, &str)> = lacking(&self.partitions.image());
        settings.push((topic::MAX_MESSAGE_BYTES.name, &bytes_max));
        let refusal = service_topic::create(&self.partitions, &self.controller, TOPIC, &settings).await;
        refusal.map_or(Ok(()), |it| check(it.error_code, it.error_message.as_ref()))
    }

    /// Gives a topic that another registry has left the settings of ours, if this broker leads it.
    pub(super) async fn take_over(&self) {
        let image = self.partitions.image();
        let is_led = image.topic_by_name(TOPIC).is_some_and(|topic| self.led(topic.id).is_ok());
        if is_led
            && !lacking(&image).is_empty()
            && matches!(self.read_only().await, Ok(None))
            && let Err(why) = self.protect().await
        {
            self.warn("the schema registry cannot protect its topic", &why);
        }
    }

    /// Sets what the topic lacks.
    pub(super) async fn protect(&self) -> Result<(), Unavailable> {
        let lacking = lacking(&self.partitions.image());
        if lacking.is_empty() {
            return Ok(());
        }
        let set = |&(name, value): &(&str, &str)| AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let resource = AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: TOPIC.into(),
            configs: lacking.iter().map(set).collect(),
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let response = self.controller.decide(&request).await;
        response.responses.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref()))?;
        tracing::info!(settings = ?lacking, "the schema registry has taken over the topic {TOPIC}");
        Ok(())
    }

    /// Why nothing may be written now, for the user.
    pub(super) async fn read_only(&self) -> Result<Option<String>, Unavailable> {
        let image = self.partitions.image();
        if image.topic_by_name(TOPIC).is_some_and(|topic| topic.is_closed()) {
            return Ok(Some(format!(
                "This registry only reads, since a mirror, failback, migration or restore has closed the topic {TOPIC}. Finish that first, or promote this cluster."
            )));
        }
        let Some(offsets) = image.topic_by_name(OFFSETS_TOPIC) else { return Ok(None) };
        let index = partition_in(offsets, GROUP);
        let coordinator = offsets.partition(index).ok_or(Unavailable::NoLeader)?.leader;
        let members = if coordinator.0 == self.partitions.config.node_id {
            self.count_members()?
        } else {
            let request = CallRegistryRequest { count_members: true, ..Default::default() };
            self.ask((OFFSETS_TOPIC, index), coordinator, request)
                .await?
                .ok_or(Unavailable::NoLeader)?
                .member_count
        };
        Ok((members > 0).then(|| {
            format!("This registry only reads, since another one uses the topic {TOPIC}: the group {GROUP} has members. Write there, or stop it.")
        }))
    }

    /// The size of the group in which other registries elect their writer, if this broker coordinates it.
    pub fn count_members(&self) -> Result<i32, ErrorCode> {
        let shard = self.groups.shard_of(&self.partitions.image(), GROUP)?;
        shard.read(|machine| i32::try_from(machine.describe(GROUP, 0).members.len()).unwrap_or(i32::MAX))
    }
}

/// The settings that the topic should have and has not. An operator who has lifted the protection is left alone.
fn lacking(image: &MetadataImage) -> Vec<(&'static str, &'static str)> {
    let set = image.config(&Resource::Topic(TOPIC.into()));
    if set.get(topic::OTTLA_DELETION_PROTECTION.name).is_some() && !image.is_protected(TOPIC) {
        return Vec::new();
    }
    let is_lacking =
        |(key, value): &(&str, &str)| !set.get(*key).is_some_and(|set| set.eq_ignore_ascii_case(value));
    SETTINGS.into_iter().filter(is_lacking).collect()
}

fn check(code: i16, message: Option<&Str>) -> Result<(), Unavailable> {
    match (ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError), message) {
        (ErrorCode::None, _) => Ok(()),
        // A broker has left meanwhile.
        (ErrorCode::InvalidReplicationFactor, _) => Err(Unavailable::NoLeader),
        (code, Some(message)) if !code.is_retriable() => Err(Unavailable::Store(message.to_string())),
        (code, _) => Err(code.into()),
    }
}
