//! Checks the dead-letter topic of a share group. Brokers check it only when they write a dead letter.

use ottla_admin::dead_letters::TOPIC_SETTING;
use ottla_admin::lookups::PATIENCE;
use ottla_client_sdk::{Admin, ErrorCode, Resource};
use tokio::time::timeout;

const ENABLE_KEY: &str = "errors.deadletterqueue.group.enable";

/// A warning if these settings name a dead-letter topic that is missing, not enabled or cannot be checked.
pub(super) async fn warning(admin: &Admin, settings: &[(String, Option<String>)]) -> Option<String> {
    let (_, value) = settings.iter().find(|(key, _)| key == TOPIC_SETTING)?;
    let topic = value.as_deref().map(str::trim).filter(|name| !name.is_empty())?;
    let resource = Resource::Topic(topic.to_owned());
    let problem = match timeout(PATIENCE, admin.describe_configs(&resource)).await {
        Ok(Ok(entries)) => {
            let enabled = entries.into_iter().find(|it| it.key == ENABLE_KEY).and_then(|it| it.value);
            if enabled.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
                return None;
            }
            format!("is not enabled: dead letters hold up the group until you set {ENABLE_KEY}=true on it")
        }
        Ok(Err(error)) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => format!(
            "does not exist: check its name, or create it with {ENABLE_KEY}=true. Until then dead letters hold \
             up the group, unless the brokers have errors.deadletterqueue.auto.create.topics.enable=true"
        ),
        Ok(Err(error)) => format!("could not be checked: {error}"),
        Err(_) => "could not be checked in time".to_owned(),
    };
    Some(format!("the dead-letter topic {topic} {problem}"))
}
