//! CreateTopics.

use std::collections::BTreeSet;

use ottla_cluster::config::{ConfigMap, DescribeOptions, EMPTY_CONFIG, Layers, TopicConfig, topic_key};
use ottla_cluster::features::{OTTLA_FEATURE, SAFE_DEFAULTS_LEVEL};
use ottla_cluster::image::{DEFAULT_REPLICAS, MetadataRecord, Resource};
use ottla_cluster::limits::{CONFIG_VALUE_BYTES_MAX, PARTITIONS_PER_REQUEST_MAX};
use ottla_cluster::topic_name::{
    AUDIT_TOPIC, INTERNAL_TOPICS, METADATA_TOPIC, OFFSETS_TOPIC, validate_topic_name,
};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::create_topics::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};
use ottla_protocol::generated::records::{ConfigRecord, TopicRecord};
use ottla_protocol::ids::{BrokerId, Uuid};
use ottla_protocol::wire::Str;

use super::placement::{new_partition, place, validate_assignment};
use super::quota::{RequestBudget, settings_growth};
use super::tier_switch::first_tier_record;
use super::{Context, Controller, Outcome, Refusal, code_and_message, named_twice, new_topic_id};

/// A topic to be created.
pub(super) struct PlannedTopic {
    pub records: Vec<MetadataRecord>,
    pub result: CreatableTopicResult,
    pub partitions: usize,
}

impl Controller<'_> {
    /// Creates each topic independently: one that is refused does not keep the others from being created.
    pub fn create_topics(
        &mut self,
        request: &CreateTopicsRequest,
        context: &mut Context<'_>,
    ) -> Outcome<CreateTopicsResponse> {
        let mut records = Vec::new();
        let mut topics = Vec::with_capacity(request.topics.len());
        let mut budget = RequestBudget::default();
        let mut partitions_left = PARTITIONS_PER_REQUEST_MAX;
        // Checking topics that cannot be created keeps other requests waiting, too, so that their number is limited as well. Existing
        // topics are cheap to recognize.
        let mut refusals_left = PARTITIONS_PER_REQUEST_MAX;
        let mut answered = BTreeSet::new();
        let twice = named_twice(request.topics.iter().map(|topic| topic.name.as_str()));
        // The topics of a request that only validates are applied, too, so that later ones are checked against earlier ones. The image is
        // restored afterwards.
        let committed = request.validate_only.then(|| self.image.clone());
        for topic in &request.topics {
            if !answered.insert(topic.name.as_str()) {
                continue;
            }
            // Topics that brokers need for themselves have no owner, whoever requested them first.
            let owner = request.owner.as_deref().filter(|_| !INTERNAL_TOPICS.contains(&topic.name.as_str()));
            let plan = if twice.contains(topic.name.as_str()) {
                Err((ErrorCode::InvalidRequest, "Duplicate topic name.".to_owned()))
            } else if owner.is_some() && topic.name.replace('.', "_") == AUDIT_TOPIC {
                Err((
                    ErrorCode::InvalidRequest,
                    format!("The name {AUDIT_TOPIC} is reserved for ottla.audit.topic.enable."),
                ))
            } else if partitions_left == 0 || refusals_left == 0 {
                Err(self.check_missing(&topic.name).err().unwrap_or_else(too_many))
            } else {
                self.plan_topic(topic, owner, partitions_left, &mut budget, context)
            };
            match plan {
                Ok(mut plan) => {
                    self.apply_records(&plan.records);
                    partitions_left -= plan.partitions;
                    if request.validate_only {
                        plan.result.topic_id = Uuid::ZERO;
                    } else {
                        records.append(&mut plan.records);
                    }
                    topics.push(plan.result);
                }
                Err(refusal) => {
                    let is_there = refusal.0 == ErrorCode::TopicAlreadyExists;
                    refusals_left = refusals_left.saturating_sub(usize::from(!is_there));
                    topics.push(refused(&topic.name, refusal));
                }
            }
        }
        if let Some(committed) = committed {
            self.image = committed;
        }
        Outcome { records, response: CreateTopicsResponse { topics, ..CreateTopicsResponse::default() } }
    }

    pub(super) fn plan_topic(
        &self,
        topic: &CreatableTopic,
        owner: Option<&str>,
        partitions_left: usize,
        budget: &mut RequestBudget,
        context: &mut Context<'_>,
    ) -> Result<PlannedTopic, Refusal> {
        self.check_name(&topic.name)?;
        let configs = topic_configs(topic)?;
        let is_tiered = self.check_new_tier(&topic.name, &configs)?;
        self.check_relay(&topic.name, &EMPTY_CONFIG, &configs)?;
        // Before the limit of a request, so that `ottla apply` can validate the partitions of a whole plan.
        self.check_partitions_quota(&topic.name, owner, usize::try_from(topic.num_partitions).unwrap_or(0))?;
        let replicas = if topic.assignments.is_empty() {
            self.automatic(topic, partitions_left, context)?
        } else {
            self.manual(topic)?
        };
        if replicas.len() > partitions_left {
            return Err(too_many());
        }
        self.check_partitions_quota(&topic.name, owner, replicas.len())?;
        let settings_bytes = settings_growth(&topic.name, &EMPTY_CONFIG, &configs)?;
        self.check_settings_quota(&topic.name, owner, settings_bytes)?;
        let id = new_topic_id(&self.image, context.entropy);
        let mut records: Vec<MetadataRecord> = Vec::with_capacity(1 + configs.len() + replicas.len());
        let (name, owner) = (topic.name.detached(), owner.map(Str::from));
        let hashed_as_kafka = name.as_str() == OFFSETS_TOPIC;
        let factor = replicas.first().map_or(0, Vec::len);
        let gains_replicas = topic.assignments.is_empty()
            && self.chosen_replication_factor(topic).is_none()
            && factor < DEFAULT_REPLICAS
            && self.image.feature(OTTLA_FEATURE) >= SAFE_DEFAULTS_LEVEL;
        records.push(
            TopicRecord {
                name,
                topic_id: id,
                owner,
                hashed_as_kafka,
                gains_replicas,
                ..TopicRecord::default()
            }
            .into(),
        );
        let (resource_type, _) = Resource::Topic(String::new()).to_wire();
        records.extend(configs.iter().map(|(name, value)| {
            let (name, value) = (Str::from(name), Some(Str::from(value)));
            let resource_name = topic.name.detached();
            ConfigRecord { resource_type, resource_name, name, value, ..ConfigRecord::default() }.into()
        }));
        let numbered = (0i32..).zip(&replicas);
        records.extend(numbered.map(|(n, replicas)| new_partition(&self.image, id, n, replicas).into()));
        records.extend(is_tiered.then(|| first_tier_record(id)));
        let result = CreatableTopicResult {
            name: topic.name.detached(),
            topic_id: id,
            num_partitions: i32::try_from(replicas.len()).expect("bounded by the limit of a request"),
            replication_factor: i16::try_from(factor).unwrap_or(i16::MAX),
            configs: Some(self.result_configs(&configs, factor)),
            ..CreatableTopicResult::default()
        };
        Ok(PlannedTopic { records: budget.charge(records)?, result, partitions: replicas.len() })
    }

    fn check_name(&self, name: &str) -> Result<(), Refusal> {
        validate_topic_name(name).map_err(|text| (ErrorCode::InvalidTopicException, text))?;
        if name == METADATA_TOPIC {
            let text = format!("Creation of internal topic {METADATA_TOPIC} is prohibited.");
            return Err((ErrorCode::InvalidRequest, text));
        }
        self.check_missing(name)?;
        if let Some(other) = self.image.colliding_topic(name) {
            let text = format!("Topic '{name}' collides with existing topic: {other}");
            return Err((ErrorCode::InvalidTopicException, text));
        }
        Ok(())
    }

    fn check_missing(&self, name: &str) -> Result<(), Refusal> {
        match self.image.topic_by_name(name) {
            Some(_) => Err((ErrorCode::TopicAlreadyExists, format!("Topic '{name}' already exists."))),
            None => Ok(()),
        }
    }

    /// The replication factor of the request or of `default.replication.factor`; `None` if neither has one.
    fn chosen_replication_factor(&self, topic: &CreatableTopic) -> Option<i16> {
        match topic.replication_factor {
            -1 => self.settings.default_replication_factor,
            asked => Some(asked),
        }
    }

    fn automatic(
        &self,
        topic: &CreatableTopic,
        partitions_left: usize,
        context: &mut Context<'_>,
    ) -> Result<Vec<Vec<BrokerId>>, Refusal> {
        let partitions = match topic.num_partitions {
            -1 => self.settings.num_partitions,
            asked => asked,
        };
        let replication_factor = self.chosen_replication_factor(topic).unwrap_or_else(|| {
            i16::try_from(self.image.default_replication_factor()).expect("at most DEFAULT_REPLICAS")
        });
        if partitions <= 0 {
            let text = "Number of partitions was set to an invalid non-positive value.".to_owned();
            return Err((ErrorCode::InvalidPartitions, text));
        }
        if replication_factor <= 0 {
            let text = "Replication factor must be larger than 0, or -1 to use the default value.".to_owned();
            return Err((ErrorCode::InvalidReplicationFactor, text));
        }
        let partitions = usize::try_from(partitions).expect("positive");
        if partitions > partitions_left {
            return Err(too_many());
        }
        place(&self.image, &topic.name, partitions, replication_factor, context.entropy)
    }

    fn manual(&self, topic: &CreatableTopic) -> Result<Vec<Vec<BrokerId>>, Refusal> {
        if topic.num_partitions != -1 || topic.replication_factor != -1 {
            let text = "A manual partition assignment was specified, but the number of partitions or the replication \
                        factor was not set to -1.";
            return Err((ErrorCode::InvalidRequest, text.to_owned()));
        }
        let mut assignments: Vec<_> = topic.assignments.iter().collect();
        assignments.sort_by_key(|assignment| assignment.partition_index);
        let mut replicas: Vec<Vec<BrokerId>> = Vec::with_capacity(assignments.len());
        for (number, assignment) in (0i32..).zip(assignments) {
            if assignment.partition_index != number {
                let text = "Partitions should be a consecutive 0-based integer sequence.".to_owned();
                return Err((ErrorCode::InvalidReplicaAssignment, text));
            }
            let chosen = validate_assignment(&self.image, &assignment.broker_ids)?;
            if replicas.first().is_some_and(|first| first.len() != chosen.len()) {
                let text =
                    "The manual partition assignment has partitions with different numbers of replicas."
                        .to_owned();
                return Err((ErrorCode::InvalidReplicaAssignment, text));
            }
            replicas.push(chosen);
        }
        Ok(replicas)
    }

    /// All effective values, as CreateTopics returns them from version 5 on (KIP-525). Kafka does not normalize those of the request here.
    fn result_configs(&self, set: &ConfigMap, factor: usize) -> Vec<CreatableTopicConfigs> {
        let derived = &self.image.derived_defaults(Some(factor));
        let entries =
            Layers { derived, ..self.topic_layers(set) }.describe_topic(None, DescribeOptions::default());
        let configs = entries.into_iter().map(|entry| CreatableTopicConfigs {
            value: set.get(&entry.name).cloned().or(entry.value).map(Str::from),
            name: entry.name.into(),
            read_only: entry.read_only,
            config_source: entry.source.code(),
            is_sensitive: entry.sensitive,
            ..CreatableTopicConfigs::default()
        });
        configs.collect()
    }
}

fn topic_configs(topic: &CreatableTopic) -> Result<ConfigMap, Refusal> {
    let mut configs = ConfigMap::new();
    for config in &topic.configs {
        let invalid = |text: String| (ErrorCode::InvalidConfig, text);
        let Some(value) = config.value.as_deref().map(str::trim) else {
            return Err(invalid(format!("Null value not supported for topic configs: {}", config.name)));
        };
        if value.len() > CONFIG_VALUE_BYTES_MAX {
            return Err(invalid(format!("The value of {} is too long", config.name)));
        }
        let value = topic_key(&config.name).map_or_else(|| value.to_owned(), |key| key.stored(value));
        configs.insert(config.name.as_str().to_owned(), value);
    }
    TopicConfig::validate(&configs).map_err(|error| (ErrorCode::InvalidConfig, error.0))?;
    Ok(configs)
}

fn too_many() -> Refusal {
    let text =
        format!("Excessively large number of partitions per request: at most {PARTITIONS_PER_REQUEST_MAX}.");
    (ErrorCode::PolicyViolation, text)
}

fn refused(name: &Str, refusal: Refusal) -> CreatableTopicResult {
    let (error_code, error_message) = code_and_message(refusal);
    CreatableTopicResult {
        name: name.detached(),
        error_code,
        error_message,
        ..CreatableTopicResult::default()
    }
}
