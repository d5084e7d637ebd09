//! What a topic demands of its records' schemas.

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
    /// `text` gives the valid value of a topic key. `None` for a topic that validates nothing.
    pub(super) fn resolve(text: impl Fn(&str) -> String) -> Option<Self> {
        let is_on = |name| text(name).eq_ignore_ascii_case("true");
        let strategy = |name| match text(name).as_str() {
            RECORD_NAME_STRATEGY => NameStrategy::Record,
            TOPIC_RECORD_NAME_STRATEGY => NameStrategy::TopicRecord,
            _ => NameStrategy::Topic,
        };
        let decodes = text("ottla.schema.validation") == "records";
        let key =
            is_on("confluent.key.schema.validation").then(|| strategy("confluent.key.subject.name.strategy"));
        let value = (decodes || is_on("confluent.value.schema.validation"))
            .then(|| strategy("confluent.value.subject.name.strategy"));
        key.or(value)?;
        let context_prefix = match text("confluent.schema.validation.context.name").trim_matches(':') {
            "default" | "." | "" => String::new(),
            name => format!(":.{}:", name.strip_prefix('.').unwrap_or(name)),
        };
        Some(Self { key, value, context_prefix, decodes })
    }
}
