//! Suggests the name that was probably meant by one that does not exist. Candidates come from the cluster's listings, which contain
//! only what the user is authorized to see.

use futures_util::future::BoxFuture;
use ottla_client_sdk::internals::UNKNOWN_CONFIG_NAME;
use ottla_client_sdk::{Admin, Error, ErrorCode, Resource};
use ottla_protocol::settings::typed::{distance, letters};

use crate::lookups::{PATIENCE, briefly};
use crate::schemas::Registry;

/// Whether one name may be meant by the other: a third of the letters differ at most, or one lacks a prefix or a suffix.
pub(crate) fn is_near(name: &str, other: &str) -> bool {
    let is_misspelled = || {
        name.len().abs_diff(other.len()) <= name.len() / 2 && distance(name, other) <= letters(name).len() / 3
    };
    name != other && (differ_by_affix(name, other) || is_misspelled())
}

pub(crate) fn differ_by_affix(name: &str, other: &str) -> bool {
    let extends = |long: &str, short: &str| {
        let is_separator = |sign| "._-".contains(sign);
        long.strip_prefix(short).is_some_and(|rest| rest.starts_with(is_separator))
            || long.strip_suffix(short).is_some_and(|rest| rest.ends_with(is_separator))
    };
    extends(name, other) || extends(other, name)
}

/// The closest of the other names, if any is close.
pub fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let near = known.into_iter().filter(|other| is_near(name, other));
    near.min_by_key(|other| (distance(name, other), *other)).map(str::to_owned)
}

pub fn nearest_topic<'a>(admin: &'a Admin, name: &'a str) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        nearest(name, briefly(PATIENCE, admin.list_topics()).await?.iter().map(|topic| topic.name.as_str()))
    })
}

/// `None` if the group itself exists.
pub fn nearest_group<'a>(admin: &'a Admin, id: &'a str) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        let groups = briefly(PATIENCE, admin.list_groups()).await?;
        nearest_unless_known(id, &Vec::from_iter(groups.into_iter().map(|group| group.id)))
    })
}

/// `None` if the subject itself exists.
pub async fn nearest_subject(registry: &Registry, subject: &str) -> Option<String> {
    let subjects = tokio::time::timeout(PATIENCE, registry.subjects(false)).await.ok()?.ok()?;
    nearest_unless_known(subject, &subjects)
}

fn nearest_unless_known(name: &str, known: &[String]) -> Option<String> {
    if known.iter().any(|it| it == name) { None } else { nearest(name, known.iter().map(String::as_str)) }
}

/// The setting that was probably meant, if the error says that one is unknown.
async fn nearest_setting(admin: &Admin, error: &Error) -> Option<String> {
    let (Error::Topic { message, .. } | Error::Refused { message, .. }) = error else { return None };
    let (_, key) = message.as_ref()?.split_once(UNKNOWN_CONFIG_NAME)?;
    let resource = match error {
        Error::Topic { topic, .. } => {
            // A topic that could not be created has no settings to list, but all topics have the same ones.
            let topics = briefly(PATIENCE, admin.list_topics()).await?;
            let listed = topics.iter().find(|it| it.name.as_str() == topic).or(topics.first())?;
            Resource::Topic(listed.name.to_string())
        }
        Error::Refused { what, .. } => match what.strip_prefix("group ") {
            Some(group) => Resource::Group(group.to_owned()),
            None => Resource::Broker(briefly(PATIENCE, admin.describe_cluster()).await?.brokers.first()?.id),
        },
        _ => return None,
    };
    let entries = briefly(PATIENCE, admin.describe_configs(&resource)).await?;
    nearest_unless_known(key, &Vec::from_iter(entries.into_iter().map(|entry| entry.key)))
}

/// The topic, group or setting that was probably meant, if the error says that one does not exist. A cluster with ACLs says that the user is not
/// authorized instead, so that counts too, unless the user can see that very name.
pub fn meant_by<'a>(admin: &'a Admin, error: &'a Error) -> BoxFuture<'a, Option<String>> {
    Box::pin(async move {
        match error {
            Error::TimedOut { last, .. } => meant_by(admin, last).await,
            Error::Topic { topic, code, .. } | Error::Partition { topic, code, .. }
                if matches!(
                    code,
                    ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed
                ) =>
            {
                let topics = briefly(PATIENCE, admin.list_topics()).await?;
                nearest_unless_known(topic, &Vec::from_iter(topics.iter().map(|it| it.name.to_string())))
            }
            Error::Group {
                group,
                code: ErrorCode::GroupIdNotFound | ErrorCode::GroupAuthorizationFailed,
            } => nearest_group(admin, group).await,
            // The form of a refusal that has a reason, or that concerns the group's settings.
            Error::Refused { what, code: ErrorCode::GroupAuthorizationFailed, .. } => {
                nearest_group(admin, what.strip_prefix("group ")?).await
            }
            _ if error.code() == Some(ErrorCode::InvalidConfig) => nearest_setting(admin, error).await,
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_near_by_a_slip_or_by_an_affix() {
        for other in ["ordres", "Orders", "order", "prod.orders", "orders-v2"] {
            assert!(is_near("orders", other) && is_near(other, "orders"), "{other}");
        }
        for other in ["orders", "offers-eu", "reorders-all", "users", ""] {
            assert!(!is_near("orders", other), "{other}");
        }
    }

    #[test]
    fn the_closest_name_is_suggested() {
        let known = ["shop.order.lines", "shop.orders", "shop.offers", "users"];
        assert_eq!(nearest("shop.order", known).as_deref(), Some("shop.orders"));
        assert_eq!(nearest("payments", known), None);
    }
}
