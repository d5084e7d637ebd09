//! What a topic demands of its records' schemas.

use super::keys::topic;
use super::{Layers, Type, Value};

pub(super) const TOPIC_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
const TOPIC_RECORD_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
pub(super) const NAME_STRATEGIES: &[&str] =
    &[TOPIC_NAME_STRATEGY, RECORD_NAME_STRATEGY, TOPIC_RECORD_NAME_STRATEGY];

/// Under which subject the schema of a key or value must be registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The record's full name.
    Record,
    /// The topic's name, a hyphen and the record's full name.
    TopicRecord,
}

impl Value for NameStrategy {
    const TYPES: &[Type] = &[Type::Text];

    fn from_text(text: &str) -> Option<Self> {
        match text {
            TOPIC_NAME_STRATEGY => Some(Self::Topic),
            RECORD_NAME_STRATEGY => Some(Self::Record),
            TOPIC_RECORD_NAME_STRATEGY => Some(Self::TopicRecord),
            _ => None,
        }
    }
}

/// The settings of a topic that validates keys, values or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaValidation {
    /// `None` if keys are not validated.
    pub key: Option<NameStrategy>,
    /// `None` if values are not validated.
    pub value: Option<NameStrategy>,
    /// What qualifies a subject: `:.name:`, or nothing in the default context.
    pub context_prefix: String,
    /// Whether what is validated is decoded, too.
    pub decodes: bool,
}

impl SchemaValidation {
    /// `None` for a topic that validates nothing.
    pub(super) fn resolve(layers: &Layers<'_>) -> Option<Self> {
        let decodes = layers.get(topic::OTTLA_SCHEMA_VALIDATION) == "records";
        let key = layers
            .get(topic::CONFLUENT_KEY_SCHEMA_VALIDATION)
            .then(|| layers.get(topic::CONFLUENT_KEY_SUBJECT_NAME_STRATEGY));
        let value = (decodes || layers.get(topic::CONFLUENT_VALUE_SCHEMA_VALIDATION))
            .then(|| layers.get(topic::CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY));
        key.or(value)?;
        let context_prefix =
            match layers.get(topic::CONFLUENT_SCHEMA_VALIDATION_CONTEXT_NAME).trim_matches(':') {
                "default" | "." | "" => String::new(),
                name => format!(":.{}:", name.strip_prefix('.').unwrap_or(name)),
            };
        Some(Self { key, value, context_prefix, decodes })
    }
}
