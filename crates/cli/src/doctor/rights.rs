//! The user's rights for a topic and a group, as the brokers report them (KIP-430). Nothing is read or written.

use ottla_admin::error::without_advice;
use ottla_client_sdk::{ClientOptions, Error, ErrorCode, Operation};

use super::check::{Check, Step};
use super::connection::Reached;
use crate::failure::{self, NOT_FOUND, REFUSED, grant, shell_word};

/// The topic that holds the groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// A user who may only read or only write is usual. One who `must_read` has named a group.
pub async fn of_topic(options: &ClientOptions, reached: &Reached, topic: &str, must_read: bool) -> Check {
    let step = Step::Topic.at(&reached.address);
    let allowed = match reached.probe.admin().topic_authorized_operations(topic).await {
        Ok(allowed) => allowed,
        Err(error) => match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed) => Vec::new(),
            Some(ErrorCode::UnknownTopicOrPartition) => {
                let create = format!("`ottla topic create {}` creates it", shell_word(topic));
                let check = step.failed(NOT_FOUND, format!("topic {topic} does not exist"));
                return check.remedy(format!("`ottla topic list` lists the existing topics, {create}"));
            }
            _ => return unanswered(step, &error),
        },
    };
    let who = options.user().unwrap_or("this user");
    let (check, missing) = match (allowed.contains(&Operation::Read), allowed.contains(&Operation::Write)) {
        (true, true) => return step.ok(format!("{who} may read and write topic {topic}")),
        (true, false) => (step.warning(format!("{who} may read topic {topic}, but not write it")), "write"),
        (false, true) => {
            let text = format!("{who} may write topic {topic}, but not read it");
            (if must_read { step.failed(REFUSED, text) } else { step.warning(text) }, "read")
        }
        (false, false) => {
            let missing = if must_read { "read" } else { "read,write" };
            (step.failed(REFUSED, format!("{who} may neither read nor write topic {topic}")), missing)
        }
    };
    check.evidence(listed(&allowed)).remedy(grant(options.user(), missing, "topic", topic))
}

/// Only the group's coordinator answers. Unless the advertised addresses are right (`is_routed`), the broker that was
/// reached has to be it.
pub async fn of_group(options: &ClientOptions, reached: &Reached, group: &str, is_routed: bool) -> Check {
    let step = Step::Group.at(&reached.address);
    if !reached.lacks(Operation::Describe).await
        && let Err(error) = reached.probe.admin().describe_topic(OFFSETS_TOPIC).await
        && error.code() == Some(ErrorCode::UnknownTopicOrPartition)
    {
        return step
            .skipped(format!("the cluster has had no group yet, and asking would create {OFFSETS_TOPIC}"));
    }
    if !is_routed && reached.cluster.brokers.len() > 1 {
        return step.skipped("needs the advertised address of the group's coordinator");
    }
    let asked = async {
        let admin = match is_routed {
            true => options.clone().bootstrap(&reached.address).connect().await?.admin(),
            false => reached.probe.admin(),
        };
        admin.group_authorized_operations(group).await
    };
    let allowed = match asked.await {
        Ok(allowed) => allowed,
        Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => Vec::new(),
        Err(error) => return unanswered(step, &error),
    };
    let who = options.user().unwrap_or("this user");
    if allowed.contains(&Operation::Read) {
        return step.ok(format!("{who} may consume in group {group}"));
    }
    let check = step.failed(REFUSED, format!("{who} may not consume in group {group}"));
    check.evidence(listed(&allowed)).remedy(grant(options.user(), "read", "group", group))
}

fn listed(allowed: &[Operation]) -> String {
    let names: Vec<&str> = allowed.iter().map(|operation| operation.name()).collect();
    match names.is_empty() {
        true => "the Describe permission is missing too, so the broker does not reveal whether it exists"
            .to_owned(),
        false => format!("allowed: {}", names.join(", ")),
    }
}

fn unanswered(step: Check, error: &Error) -> Check {
    match error {
        Error::Unsupported { .. } => step.skipped("the broker is too old to report a user's permissions"),
        _ => step
            .failed(failure::of_cluster(error), "cannot determine the user's permissions")
            .evidence(without_advice(error)),
    }
}
