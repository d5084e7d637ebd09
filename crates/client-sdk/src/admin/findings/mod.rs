//! Why a group gets nothing. `gather` asks the cluster for `evidence`; the rules in `refusals`, `members` and `partitions` are pure.
//!
//! A healthy group has no findings, so a rule that lacks evidence says nothing. The rules that need the brokers' history are in
//! `ottla-admin`, and produce the same [`Finding`].

mod cause;
mod dead_letters;
mod disconnected;
pub(crate) mod evidence;
mod expiry;
pub(crate) mod gather;
mod members;
pub(crate) mod overdue;
mod partitions;
mod pending;
mod refusals;
pub(crate) mod state_topics;
#[cfg(test)]
mod tests;
pub(crate) mod wording;

use super::Admin;
use crate::error::Error;
use crate::offsets::TopicPartition;
pub use cause::Cause;
use evidence::Evidence;

/// Most lines of evidence in a finding, and most findings of one cause.
const EVIDENCE_LINES_MAX: usize = 6;
const FINDINGS_PER_CAUSE_MAX: usize = 20;

/// Something that is wrong with a group or a topic. The texts are for people and may change. They contain names that clients have chosen, which
/// are not escaped for a terminal or a page.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// Its kind.
    pub cause: Cause,
    /// What is wrong, in a sentence.
    pub text: String,
    /// What shows it, in a few lines.
    pub evidence: Vec<String>,
    /// What mends it. Settings, and commands for a POSIX shell, stand between backticks.
    pub remedy: String,
    /// The topic, if it concerns one. It need not exist.
    pub topic: Option<String>,
    /// Whether it may be intended, or may concern a program that is not part of the group.
    pub is_hint: bool,
    /// The member, if it concerns one.
    pub member_id: Option<String>,
    /// Set only if there is evidence that a record blocks the group: it is the first one at or after this offset.
    pub record: Option<(TopicPartition, i64)>,
}

impl Finding {
    /// A problem that concerns no particular topic. Long evidence is shortened.
    #[must_use]
    pub fn new(cause: Cause, text: String, mut evidence: Vec<String>, remedy: String) -> Finding {
        evidence.dedup();
        if evidence.len() > EVIDENCE_LINES_MAX {
            let more = evidence.len() - (EVIDENCE_LINES_MAX - 1);
            evidence.truncate(EVIDENCE_LINES_MAX - 1);
            evidence.push(format!("and {more} more"));
        }
        Finding { cause, text, evidence, remedy, topic: None, is_hint: false, member_id: None, record: None }
    }

    /// Sets the topic.
    #[must_use]
    pub fn about(self, topic: &str) -> Finding {
        Finding { topic: Some(topic.to_owned()), ..self }
    }

    /// Makes it a hint.
    #[must_use]
    pub fn hint(self) -> Finding {
        self.hint_if(true)
    }

    /// Makes it a hint if the condition holds.
    #[must_use]
    pub fn hint_if(self, is_hint: bool) -> Finding {
        Finding { is_hint: self.is_hint || is_hint, ..self }
    }

    fn of_member(self, member_id: &str) -> Finding {
        Finding { member_id: Some(member_id.to_owned()), ..self }
    }
}

impl Admin {
    /// Finds out why a group gets nothing, the most pressing cause first. A healthy group has no findings. The group need not exist.
    ///
    /// It judges what brokers know now, and does not watch the group. What a broker does not tell, because it is down, is Kafka's, or
    /// this client lacks a right, leads to fewer findings.
    ///
    /// # Errors
    /// [`Error::Group`] without the right to describe the group; errors that keep its coordinator from answering.
    pub async fn diagnose_group(&self, id: &str) -> Result<Vec<Finding>, Error> {
        Ok(diagnose(self, id).await?.0)
    }
}

/// The findings of [`Admin::diagnose_group`], and what could not be checked.
pub async fn diagnose(admin: &Admin, id: &str) -> Result<(Vec<Finding>, Vec<String>), Error> {
    let evidence = admin.gather(id).await?;
    Ok((judge(&evidence), evidence.gaps))
}

fn judge(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = refusals::find(evidence);
    findings.extend(partitions::find(evidence));
    findings.extend(state_topics::find(evidence));
    findings.extend(disconnected::find(evidence));
    findings.extend(pending::find(evidence));
    findings.extend(dead_letters::find(evidence));
    let of_members = members::find(evidence, &findings);
    findings.extend(of_members);
    findings.extend(expiry::find(evidence));
    findings.sort_by_key(|finding| (finding.cause, finding.is_hint));
    for of_cause in findings.chunk_by_mut(|a, b| a.cause == b.cause) {
        if let Some([last, omitted @ ..]) = of_cause.get_mut(FINDINGS_PER_CAUSE_MAX - 1..)
            && !omitted.is_empty()
        {
            last.evidence.push(format!("findings of this cause that are not shown: {}", omitted.len()));
        }
    }
    let by_cause = findings.chunk_by(|a, b| a.cause == b.cause);
    by_cause.flat_map(|some| some.iter().take(FINDINGS_PER_CAUSE_MAX)).cloned().collect()
}
