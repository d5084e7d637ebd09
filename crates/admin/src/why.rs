//! Why a [`group`] gets nothing, and why nothing arrives in a [`topic`]. The command and the console show the same answers.
//!
//! The rules on the present state of a group are in the client crate, since `Admin::diagnose_group` is part of its API.

mod aborted;
mod added;
mod backoff;
mod client_errors;
mod course;
mod dead_letters;
pub mod group;
pub mod progress;
mod shapes;
pub mod stuck;
pub mod topic;

use std::time::Duration;

use ottla_client_sdk::internals::gap;
use ottla_client_sdk::{Admin, ConfigEntry, Error, Resource};
pub use ottla_client_sdk::{Cause, Finding};
use ottla_protocol::text::span;

use crate::health::HealthSurvey;
use crate::lookups::{PATIENCE, briefly};
use crate::omissions;
use crate::purge::may_describe_settings;
use crate::times::ago;

/// If brokers know less than this of a group or a topic, that is said.
const SHORT_HISTORY_MS: i64 = 300_000;

/// These explain why an offset stands still, so that neither a consumer nor a record is to blame.
const HINDRANCES: [Cause; 10] = [
    Cause::NoController,
    Cause::GroupDenied,
    Cause::MemberRefused,
    Cause::TopicDenied,
    Cause::NoLeader,
    Cause::TooFewReplicas,
    Cause::OpenTransaction,
    Cause::OffsetsPending,
    Cause::DeadLettersBlocked,
    Cause::TransactionalIdExpired,
];

/// The first of the [`HINDRANCES`] that concerns a topic. Problems come before hints.
fn hindrance<'a>(findings: &'a [Finding], topic: &str) -> Option<&'a Finding> {
    let concerning = findings.iter().filter(|it| it.topic.as_deref().is_none_or(|own| own == topic));
    concerning.filter(|it| HINDRANCES.contains(&it.cause)).min_by_key(|it| it.is_hint)
}

/// A finding that is a likelier cause of a standstill than a record. Errors count for every topic, since the application may write there.
fn other_suspect<'a>(findings: &'a [Finding], topic: &str) -> Option<&'a Finding> {
    let is_error =
        |it: &&Finding| matches!(it.cause, Cause::TopicDenied | Cause::TopicMissing | Cause::ClientErrors);
    hindrance(findings, topic).or_else(|| findings.iter().find(is_error))
}

fn is_disconnected(findings: &[Finding], member_id: &str) -> bool {
    findings
        .iter()
        .any(|it| it.cause == Cause::MemberDisconnected && it.member_id.as_deref() == Some(member_id))
}

/// `None` unless the survey has found that the quorum is lost.
fn lost_quorum(survey: &HealthSurvey) -> Option<Finding> {
    let text = "No controller is available: a majority of the metadata quorum is down or unreachable. Leaders that have failed are not \
                replaced, and new idempotent producers cannot start.";
    let remedy = "Start the nodes that are down. If they are running, check the network between the nodes. `ottla cluster quorum` \
                  lists the voters.";
    let evidence = survey.lost_quorum_evidence();
    survey
        .is_quorum_lost
        .then(|| Finding::new(Cause::NoController, text.to_owned(), evidence, remedy.to_owned()))
}

/// Like [`briefly`], but reports an omission if a broker fails to respond. `what` names the subject of the lookup.
async fn needed<T>(
    what: &str,
    patience: Duration,
    lookup: impl Future<Output = Result<T, Error>>,
) -> Option<T> {
    let answer = tokio::time::timeout(patience, lookup).await.ok();
    gap(what, answer.as_ref()).into_iter().for_each(omissions::report);
    answer?.ok()
}

/// `None` if the user may not see them, or no broker responds soon.
async fn topic_settings(admin: &Admin, topic: &str) -> Option<Vec<ConfigEntry>> {
    let lookup = async {
        match may_describe_settings(admin, topic).await {
            true => admin.describe_configs(&Resource::Topic(topic.to_owned())).await.map(Some),
            false => Ok(None),
        }
    };
    briefly(2 * PATIENCE, lookup).await?
}
