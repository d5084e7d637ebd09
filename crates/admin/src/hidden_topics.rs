//! Finds the topics that a listing omits because the user may not describe them.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client_sdk::{Admin, Error, ErrorCode, Operation, Resource, Topic};

const REQUESTS_MAX: usize = 16;

/// The names of the cluster's topics that are not `listed`, as far as it reveals them to this user. They are hidden, or were created
/// or deleted a moment ago. No request is denied.
///
/// # Errors
/// Errors that keep brokers from answering.
pub async fn unlisted(admin: &Admin, listed: &[Topic]) -> Result<Option<BTreeSet<String>>, Error> {
    let granted = unless_refused(admin.cluster_authorized_operations().await)?;
    let may = |operation| granted.as_ref().is_none_or(|all| all.contains(&operation));
    let mut names = BTreeSet::new();
    if may(Operation::DescribeConfigs) {
        let resources = unless_refused(admin.list_config_resources().await)?.unwrap_or_default();
        if !resources.is_empty() {
            for resource in resources {
                if let Resource::Topic(name) = resource {
                    names.insert(name);
                }
            }
            return Ok(Some(without(names, listed)));
        }
    }
    if !may(Operation::Describe) {
        return Ok(None);
    }
    // This is slower, and covers only the brokers that are online.
    let directories = unless_refused(admin.describe_log_directories().await)?.unwrap_or_default();
    names.extend(directories.iter().flat_map(|it| &it.replicas).map(|(place, _)| place.topic.to_string()));
    Ok((!directories.is_empty()).then(|| without(names, listed)))
}

/// Those of the names that the user may not describe. Each of them is a denial in the audit trail.
///
/// # Errors
/// Errors that keep brokers from answering.
pub async fn denied(admin: &Admin, names: Vec<String>) -> Result<Vec<String>, Error> {
    let answers = stream::iter(names).map(async |name| match admin.describe_topic(&name).await {
        Err(error) if error.code().is_none() => Err(error),
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Ok(Some(name)),
        _ => Ok(None),
    });
    let answers: Vec<Option<String>> = answers.buffered(REQUESTS_MAX).try_collect().await?;
    Ok(answers.into_iter().flatten().collect())
}

fn without(mut names: BTreeSet<String>, listed: &[Topic]) -> BTreeSet<String> {
    for topic in listed {
        names.remove(topic.name.as_str());
    }
    names
}

fn unless_refused<T>(answer: Result<T, Error>) -> Result<Option<T>, Error> {
    match answer {
        Err(error) if error.is_retriable() => Err(error),
        answer => Ok(answer.ok()),
    }
}
