//! Answers to DescribeConfigs, which brokers and coordinators give from their own metadata and settings (KIP-133, KIP-226, KIP-569).

use std::collections::BTreeSet;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult,
    DescribeConfigsSynonym,
};
use ottla_protocol::ids::BrokerId;
use ottla_protocol::wire::Str;

use super::keys::{broker, group};
use super::{ConfigEntry, ConfigMap, DescribeOptions, Layers, Source, url_secrets};
use crate::error_text::error_text;
use crate::image::{MetadataImage, Resource};
use crate::share::dead_letter_topic::DeadLetterTopic;
use crate::topic_name::validate_topic_name;

/// `ConfigResource.Type` of a node's log levels. They belong to its process, and are not in the metadata.
pub const BROKER_LOGGER: i8 = 8;

/// The node that answers.
#[derive(Clone, Copy, Debug)]
pub struct Describer<'a> {
    /// Its id.
    pub node: BrokerId,
    /// The metadata that it has applied.
    pub image: &'a MetadataImage,
    /// The settings that it was started with.
    pub fixed: &'a ConfigMap,
    /// Returns the level of each of its loggers.
    pub loggers: fn() -> ConfigMap,
}

impl Describer<'_> {
    /// The answer for one resource of the request.
    #[must_use]
    pub fn describe(
        &self,
        asked: &DescribeConfigsResource,
        request: &DescribeConfigsRequest,
    ) -> DescribeConfigsResult {
        let options = DescribeOptions {
            documentation: request.include_documentation,
            synonyms: request.include_synonyms,
        };
        // An empty list requests all keys, as no list does.
        let keys = asked.configuration_keys.as_ref().filter(|keys| !keys.is_empty());
        let mut seen = BTreeSet::new();
        let names: Option<Vec<String>> =
            keys.map(|keys| keys.iter().filter(|key| seen.insert(*key)).map(Str::to_string).collect());
        match self.entries(asked.resource_type, &asked.resource_name, names.as_deref(), options) {
            Ok(entries) => DescribeConfigsResult {
                resource_type: asked.resource_type,
                resource_name: asked.resource_name.clone(),
                configs: entries.into_iter().map(shown).collect(),
                ..Default::default()
            },
            Err((code, message)) => refused(asked, code, error_text(&message)),
        }
    }

    /// The entries of a resource: all keys, or those of `names` that exist.
    ///
    /// # Errors
    /// There is no such resource, or it is another node: only that one knows its configuration file and its log levels.
    pub fn entries(
        &self,
        kind: i8,
        name: &str,
        names: Option<&[String]>,
        options: DescribeOptions,
    ) -> Result<Vec<ConfigEntry>, (ErrorCode, String)> {
        let invalid = |text| (ErrorCode::InvalidRequest, text);
        if kind == BROKER_LOGGER {
            check_loggers_of(self.node, name)?;
            let is_wanted = |(name, _): &(String, String)| names.is_none_or(|names| names.contains(name));
            return Ok((self.loggers)().into_iter().filter(is_wanted).map(logger).collect());
        }
        let resource = Resource::from_wire(kind, name).ok_or_else(|| {
            invalid(format!("there is no configuration for resource type {kind} with name {name:?}"))
        })?;
        let topic = self.image.topic_by_name(name).filter(|_| matches!(resource, Resource::Topic(_)));
        let derived = &self.image.derived_defaults(topic.map(|topic| topic.replication_factor()));
        let layers = Layers { derived, ..self.image.layers(&resource, self.node, self.fixed) };
        match resource {
            Resource::Topic(_) if topic.is_none() => {
                validate_topic_name(name).map_err(|text| (ErrorCode::InvalidTopicException, text))?;
                Err((ErrorCode::UnknownTopicOrPartition, format!("there is no topic {name}")))
            }
            Resource::Topic(_) => Ok(layers.describe_topic(names, options)),
            Resource::Group(_) if name.is_empty() => Err(invalid("Group name must not be empty".to_owned())),
            // A group has settings whether or not it exists.
            Resource::Group(_) => {
                let mut entries = layers.describe_group(names, options);
                // These defaults differ between groups.
                for entry in entries.iter_mut().filter(|entry| entry.source == Source::Default) {
                    if entry.name == group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name {
                        entry.value = DeadLetterTopic::of(name, &layers, self.image).map(|topic| topic.name);
                    } else if entry.name == group::OTTLA_SHARE_RETRY_BACKOFF_MAX_MS.name {
                        entry.value = Some(layers.share_backoff_ms_max().to_string());
                    }
                }
                Ok(entries)
            }
            Resource::Brokers => Ok(layers.describe_cluster(names, options)),
            Resource::Broker(id) if id == self.node => {
                // Both names of the id show it, whichever was set.
                let mut fixed = self.fixed.clone();
                fixed.extend(
                    [broker::BROKER_ID.name, broker::NODE_ID.name]
                        .map(|key| (key.to_owned(), id.to_string())),
                );
                Ok(Layers { fixed: &fixed, ..layers }.describe_broker(names, options))
            }
            Resource::Broker(id) => Err(invalid(format!(
                "Unexpected broker id, expected {} or empty string, but received {id}",
                self.node
            ))),
        }
    }
}

/// Checks that a resource of loggers with this name is the one of `node`.
///
/// # Errors
/// It is that of another node, or of none.
pub fn check_loggers_of(node: BrokerId, name: &str) -> Result<(), (ErrorCode, String)> {
    if name.parse() == Ok(node.0) {
        return Ok(());
    }
    Err((ErrorCode::InvalidRequest, format!("Unexpected broker id, expected {node} but received {name:?}")))
}

/// The resources of a request, each once with the keys that are requested first: otherwise a few bytes could request any number of copies.
pub fn distinct(request: &DescribeConfigsRequest) -> impl Iterator<Item = &DescribeConfigsResource> {
    let mut seen = BTreeSet::new();
    request.resources.iter().filter(move |asked| seen.insert((asked.resource_type, &asked.resource_name)))
}

/// The answer for a resource that is not described.
#[must_use]
pub fn refused(asked: &DescribeConfigsResource, code: ErrorCode, message: Str) -> DescribeConfigsResult {
    DescribeConfigsResult {
        error_code: code.code(),
        error_message: Some(message),
        resource_type: asked.resource_type,
        resource_name: asked.resource_name.clone(),
        ..Default::default()
    }
}

fn logger((name, level): (String, String)) -> ConfigEntry {
    ConfigEntry {
        name,
        value: Some(level),
        source: Source::BrokerLogger,
        read_only: false,
        sensitive: false,
        kind: 0,
        documentation: None,
        synonyms: Vec::new(),
    }
}

fn shown(entry: ConfigEntry) -> DescribeConfigsResourceResult {
    DescribeConfigsResourceResult {
        name: entry.name.into(),
        value: entry.value.map(|value| url_secrets::hide(&value).into()),
        read_only: entry.read_only,
        config_source: entry.source.code(),
        is_sensitive: entry.sensitive,
        synonyms: entry
            .synonyms
            .into_iter()
            .map(|synonym| DescribeConfigsSynonym {
                name: synonym.name.into(),
                value: synonym.value.map(|value| url_secrets::hide(&value).into()),
                source: synonym.source.code(),
                ..Default::default()
            })
            .collect(),
        config_type: entry.kind,
        documentation: entry.documentation.map(Into::into),
        ..Default::default()
    }
}
