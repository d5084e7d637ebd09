//! Why a [`group`] gets nothing, and why nothing arrives in a [`topic`]. The command and the console show the same answers.
//!
//! The rules on the present state of a group are in the client crate, since `Admin::diagnose_group` is part of its API.

mod aborted;
mod added;
mod backoff;
mod course;
mod dead_letters;
pub mod group;
pub mod progress;
mod shapes;
pub mod stuck;
pub mod topic;

use std::time::Duration;

use ottla_client_sdk::Error;
use ottla_client_sdk::internals::gap;
pub use ottla_client_sdk::{Cause, Finding};

use crate::health::Survey;
use crate::omissions;
use crate::times::ago;

/// If brokers know less than this of a group or a topic, that is said.
const SHORT_HISTORY_MS: i64 = 300_000;

/// These explain why an offset stands still, so that neither a consumer nor a record is to blame.
const HINDRANCES: [Cause; 9] = [
    Cause::NoController,
    Cause::GroupDenied,
    Cause::MemberRefused,
    Cause::TopicDenied,
    Cause::NoLeader,
    Cause::TooFewReplicas,
    Cause::OpenTransaction,
    Cause::OffsetsPending,
    Cause::DeadLettersBlocked,
];

/// The first of the [`HINDRANCES`] that concerns a topic. Problems come before hints.
fn hindrance<'a>(findings: &'a [Finding], topic: &str) -> Option<&'a Finding> {
    let concerning = findings.iter().filter(|it| it.topic.as_deref().is_none_or(|own| own == topic));
    concerning.filter(|it| HINDRANCES.contains(&it.cause)).min_by_key(|it| it.is_hint)
}

fn is_disconnected(findings: &[Finding], member_id: &str) -> bool {
    findings
        .iter()
        .any(|it| it.cause == Cause::MemberDisconnected && it.member_id.as_deref() == Some(member_id))
}

/// `None` unless the survey has found that the quorum is lost.
fn lost_quorum(survey: &Survey) -> Option<Finding> {
    let text = "No controller is available: a majority of the metadata quorum is down or unreachable. Leaders that have failed are not \
                replaced, and new idempotent producers cannot start.";
    let remedy = "Start the nodes that are down. If they are running, check the network between the nodes. `ottla cluster quorum` \
                  lists the voters.";
    let evidence = survey.lost_quorum_evidence();
    survey
        .is_quorum_lost
        .then(|| Finding::new(Cause::NoController, text.to_owned(), evidence, remedy.to_owned()))
}

/// Like [`crate::lookups::briefly`], but reports an omission if a broker fails to respond. `what` names the subject of the lookup.
async fn needed<T>(
    what: &str,
    patience: Duration,
    lookup: impl Future<Output = Result<T, Error>>,
) -> Option<T> {
    let answer = tokio::time::timeout(patience, lookup).await.ok();
    gap(what, answer.as_ref()).into_iter().for_each(omissions::report);
    answer?.ok()
}

fn span(ms: i64) -> String {
    crate::units::duration_in_sentence(Duration::from_secs(ms.max(0).unsigned_abs() / 1000))
}
