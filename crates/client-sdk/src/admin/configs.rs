//! Configuration of topics, brokers and groups.

use std::fmt;

use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::generated::list_config_resources::{
    ListConfigResourcesRequest, ListConfigResourcesResponse,
};
use ottla_protocol::wire::{Message, Str};

use super::Admin;
use crate::ErrorCode;
use crate::error::{Error, check};

const DESCRIBE_CONFIGS_VERSIONS: (i16, i16) = (1, 4);
/// From version 3 on, answers contain descriptions of the keys.
const EXPLAIN_CONFIGS_VERSIONS: (i16, i16) = (3, 4);
const INCREMENTAL_ALTER_CONFIGS_VERSIONS: (i16, i16) = (0, 1);
/// Version 0 only lists client metrics subscriptions, which this crate does not support.
const LIST_CONFIG_RESOURCES_VERSIONS: (i16, i16) = (1, 1);
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Something that can be configured.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Resource {
    /// A topic, by name.
    Topic(String),
    /// A broker, by id.
    Broker(i32),
    /// All brokers: defaults for brokers without a value of their own.
    Brokers,
    /// A consumer group, by id; it need not exist.
    Group(String),
}

impl Resource {
    fn kind(&self) -> i8 {
        match self {
            Resource::Topic(_) => TOPIC,
            Resource::Broker(_) | Resource::Brokers => BROKER,
            Resource::Group(_) => GROUP,
        }
    }

    /// The source of values that were set for this resource itself.
    fn source(&self) -> ConfigSource {
        match self {
            Resource::Topic(_) => ConfigSource::Topic,
            Resource::Broker(_) => ConfigSource::Broker,
            Resource::Brokers => ConfigSource::Brokers,
            Resource::Group(_) => ConfigSource::Group,
        }
    }

    fn name(&self) -> Str {
        match self {
            Resource::Topic(name) | Resource::Group(name) => Str::from(name.as_str()),
            Resource::Broker(id) => Str::from(id.to_string().as_str()),
            Resource::Brokers => Str::default(),
        }
    }

    /// `None` for a resource type that this crate does not know.
    fn from_wire(kind: i8, name: &str) -> Option<Resource> {
        match kind {
            TOPIC => Some(Resource::Topic(name.to_owned())),
            BROKER if name.is_empty() => Some(Resource::Brokers),
            BROKER => name.parse().ok().map(Resource::Broker),
            GROUP => Some(Resource::Group(name.to_owned())),
            _ => None,
        }
    }

    fn refused(&self, code: ErrorCode, message: Option<&Str>) -> Error {
        let message = message.map(ToString::to_string);
        match self {
            Resource::Topic(topic) => Error::Topic { topic: topic.clone(), code, message },
            Resource::Broker(_) | Resource::Brokers | Resource::Group(_) => {
                Error::Refused { what: self.to_string(), code, message }
            }
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Resource::Topic(name) => write!(f, "topic {name}"),
            Resource::Broker(id) => write!(f, "broker {id}"),
            Resource::Brokers => write!(f, "all brokers"),
            Resource::Group(id) => write!(f, "group {id}"),
        }
    }
}

/// The source of a configuration value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigSource {
    /// The built-in default, since the key has not been set.
    #[default]
    Default,
    /// A broker's configuration file, or the options that it was started with.
    File,
    /// Set for all brokers.
    Brokers,
    /// Set for one broker.
    Broker,
    /// Set for the topic.
    Topic,
    /// Set for the group.
    Group,
    /// A source that this crate does not know, with its code.
    Other(i8),
}

impl ConfigSource {
    fn from_wire(code: i8) -> ConfigSource {
        match code {
            1 => ConfigSource::Topic,
            2 => ConfigSource::Broker,
            3 => ConfigSource::Brokers,
            4 => ConfigSource::File,
            5 => ConfigSource::Default,
            8 => ConfigSource::Group,
            code => ConfigSource::Other(code),
        }
    }
}

/// One of the sources that have a value for a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigSynonym {
    /// The name of the key at this source.
    pub key: String,
    /// The value there; `None` if it is secret or null.
    pub value: Option<String>,
    /// The source.
    pub source: ConfigSource,
}

/// A configuration key of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConfigEntry {
    /// The key.
    pub key: String,
    /// Its value; `None` if it is secret or null.
    pub value: Option<String>,
    /// Whether the key has not been set anywhere.
    pub is_default: bool,
    /// Whether the key was set for this resource itself, not for all brokers or in a file.
    pub is_set_here: bool,
    /// Whether the key cannot be changed.
    pub is_read_only: bool,
    /// Whether the value is kept secret.
    pub is_sensitive: bool,
    /// All sources that have a value for the key, the effective one first. Only returned by [`Admin::explain_configs`].
    pub synonyms: Vec<ConfigSynonym>,
    /// A description of the key, if the broker has one. Only returned by [`Admin::explain_configs`].
    pub documentation: Option<String>,
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigChange {
    /// Sets a key to a value.
    Set(String, String),
    /// Resets a key to its default.
    Reset(String),
    /// Adds a value to a list, unless the list contains it.
    Append(String, String),
    /// Removes a value from a list.
    Subtract(String, String),
}

impl Admin {
    /// All configuration keys of a resource.
    ///
    /// # Errors
    /// [`Error::Topic`] for a topic that does not exist.
    pub async fn describe_configs(&self, resource: &Resource) -> Result<Vec<ConfigEntry>, Error> {
        self.configs(resource, false, DESCRIBE_CONFIGS_VERSIONS).await
    }

    /// Like [`Admin::describe_configs`], with a description of each key and all sources of its value.
    ///
    /// # Errors
    /// The same as for [`Admin::describe_configs`]; [`Error::Unsupported`] for Kafka before 2.6.
    pub async fn explain_configs(&self, resource: &Resource) -> Result<Vec<ConfigEntry>, Error> {
        self.configs(resource, true, EXPLAIN_CONFIGS_VERSIONS).await
    }

    async fn configs(
        &self,
        resource: &Resource,
        explain: bool,
        versions: (i16, i16),
    ) -> Result<Vec<ConfigEntry>, Error> {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: resource.kind(),
                resource_name: resource.name(),
                configuration_keys: None,
                ..DescribeConfigsResource::default()
            }],
            include_synonyms: explain,
            include_documentation: explain,
            ..DescribeConfigsRequest::default()
        };
        let checked = |response: &DescribeConfigsResponse| {
            let result = response.results.first();
            let result = result.ok_or_else(|| resource.refused(ErrorCode::UnknownServerError, None))?;
            check(result.error_code, |code| resource.refused(code, result.error_message.as_ref()))
        };
        // Azure Event Hubs gives this answer about brokers, and a retry does not change it.
        let is_final =
            |error: &Error| matches!(error, Error::Refused { code: ErrorCode::UnknownTopicOrPartition, .. });
        let judge = |response: &DescribeConfigsResponse| match checked(response) {
            Err(error) if is_final(&error) => Ok(()),
            other => other,
        };
        let response = self.ask_about(resource, &request, versions, judge).await?;
        checked(&response)?;
        let entries = response.results.into_iter().flat_map(|result| result.configs).map(|config| {
            let source = ConfigSource::from_wire(config.config_source);
            let synonyms = config.synonyms.into_iter().map(|synonym| ConfigSynonym {
                key: synonym.name.to_string(),
                value: synonym.value.map(|value| value.to_string()),
                source: ConfigSource::from_wire(synonym.source),
            });
            ConfigEntry {
                key: config.name.to_string(),
                value: config.value.map(|value| value.to_string()),
                is_default: source == ConfigSource::Default,
                is_set_here: source == resource.source(),
                is_read_only: config.read_only,
                is_sensitive: config.is_sensitive,
                synonyms: synonyms.collect(),
                documentation: config.documentation.map(|text| text.to_string()),
            }
        });
        Ok(entries.collect())
    }

    /// Changes configuration keys of a resource. Other keys are not affected.
    ///
    /// # Errors
    /// `InvalidConfig` for a key or value that the broker refuses; nothing is changed then.
    pub async fn alter_configs(&self, resource: &Resource, changes: &[ConfigChange]) -> Result<(), Error> {
        self.change_configs(resource, resource, changes, false).await
    }

    /// Checks whether [`Admin::alter_configs`] would accept these changes, and changes nothing.
    ///
    /// # Errors
    /// The same as for [`Admin::alter_configs`].
    pub async fn validate_configs(&self, resource: &Resource, changes: &[ConfigChange]) -> Result<(), Error> {
        self.change_configs(resource, resource, changes, true).await
    }

    /// Cordons all log directories of a broker, so that it gets no new replicas, or none of them (KIP-1066). This sets the broker's
    /// `cordoned.log.dirs` to `*` or to the empty list. With Ottla, the broker also hands over its leaderships, and it may be offline.
    ///
    /// # Errors
    /// [`Error::Refused`] if the broker is not registered.
    pub async fn set_cordoned(&self, broker: i32, is_cordoned: bool) -> Result<(), Error> {
        let dirs = if is_cordoned { "*" } else { "" };
        let change = ConfigChange::Set("cordoned.log.dirs".to_owned(), dirs.to_owned());
        let is_online = self.describe_cluster().await?.brokers.iter().any(|it| it.id == broker);
        let via = if is_online { Resource::Broker(broker) } else { Resource::Brokers };
        self.change_configs(&via, &Resource::Broker(broker), &[change], false).await
    }

    /// The request goes to the broker that is responsible for `via`.
    async fn change_configs(
        &self,
        via: &Resource,
        resource: &Resource,
        changes: &[ConfigChange],
        validate_only: bool,
    ) -> Result<(), Error> {
        let configs = changes.iter().map(|change| {
            let (name, config_operation, value) = match change {
                ConfigChange::Set(key, value) => (key, SET, Some(Str::from(value.as_str()))),
                ConfigChange::Reset(key) => (key, DELETE, None),
                ConfigChange::Append(key, value) => (key, APPEND, Some(Str::from(value.as_str()))),
                ConfigChange::Subtract(key, value) => (key, SUBTRACT, Some(Str::from(value.as_str()))),
            };
            AlterableConfig {
                name: Str::from(name.as_str()),
                config_operation,
                value,
                ..AlterableConfig::default()
            }
        });
        let request = IncrementalAlterConfigsRequest {
            resources: vec![AlterConfigsResource {
                resource_type: resource.kind(),
                resource_name: resource.name(),
                configs: configs.collect(),
                ..AlterConfigsResource::default()
            }],
            validate_only,
            ..IncrementalAlterConfigsRequest::default()
        };
        let judge = |response: &IncrementalAlterConfigsResponse| {
            let result = response.responses.first();
            let result = result.ok_or_else(|| resource.refused(ErrorCode::UnknownServerError, None))?;
            check(result.error_code, |code| resource.refused(code, result.error_message.as_ref()))
        };
        self.ask_about(via, &request, INCREMENTAL_ALTER_CONFIGS_VERSIONS, judge)
            .await
            .map_err(super::as_validation_if(validate_only))?;
        Ok(())
    }

    /// All resources that can be configured: topics, brokers, and groups with values of their own.
    ///
    /// # Errors
    /// Errors that keep brokers from answering.
    pub async fn list_config_resources(&self) -> Result<Vec<Resource>, Error> {
        let request = ListConfigResourcesRequest::default();
        let judge = |response: &ListConfigResourcesResponse| {
            let refused =
                |code| Error::Refused { what: "ListConfigResources".to_owned(), code, message: None };
            check(response.error_code, refused)
        };
        let response = self.ask_controller(&request, LIST_CONFIG_RESOURCES_VERSIONS, judge).await?;
        let resources = response.config_resources.iter();
        Ok(resources.filter_map(|one| Resource::from_wire(one.resource_type, &one.resource_name)).collect())
    }

    /// Requests about one broker go to that broker, all others to the controller.
    async fn ask_about<Q: Message + Sync, R: Message + Send>(
        &self,
        resource: &Resource,
        request: &Q,
        versions: (i16, i16),
        judge: impl Fn(&R) -> Result<(), Error> + Send,
    ) -> Result<R, Error> {
        match resource {
            Resource::Broker(id) => self.ask_broker(*id, request, versions, judge).await,
            Resource::Topic(_) | Resource::Brokers | Resource::Group(_) => {
                self.ask_controller(request, versions, judge).await
            }
        }
    }
}
