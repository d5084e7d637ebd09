//! Why a group gets nothing. `gather` asks the cluster for `evidence`; the rules in `refusals`, `members` and `partitions` are pure.
//!
//! A healthy group has no findings, so a rule that lacks evidence says nothing.

mod dead_letters;
pub(crate) mod evidence;
mod expiry;
pub(crate) mod gather;
mod members;
pub(crate) mod overdue;
mod partitions;
mod pending;
mod refusals;
#[cfg(test)]
mod tests;
pub(crate) mod wording;

use std::fmt;

use super::Admin;
use crate::error::Error;
use evidence::Evidence;

/// Most lines of evidence in a finding, and most findings of one cause.
const EVIDENCE_LINES_MAX: usize = 6;
const FINDINGS_PER_CAUSE_MAX: usize = 20;

/// What keeps a group from getting records, the most pressing first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// A client may not use the group.
    GroupDenied,
    /// A topic does not exist.
    TopicMissing,
    /// A client may not read a topic.
    TopicDenied,
    /// A partition has no leader: one that the group reads, or the one that stores it.
    NoLeader,
    /// A client makes the group rebalance again and again.
    EndlessRebalances,
    /// An offset is before the start of the log, or beyond its end.
    OffsetOutOfRange,
    /// Readers wait behind a transaction.
    OpenTransaction,
    /// A member stays in the group, but does not ask for the records that wait for it.
    NotFetching,
    /// The group began at the end of a topic, and nothing was written since.
    StartedAtEnd,
    /// A member reads, but does not commit.
    NotCommitting,
    /// A quota slows a member down.
    Throttled,
    /// No partition is left for some members.
    MoreMembersThanPartitions,
    /// Records wait, but the group has no members and has not committed for a minute.
    NobodyReads,
    /// A client has looked for the group and does not join it, or its members subscribe to no topic.
    NoSubscription,
    /// The group was unused for `offsets.retention.minutes`, and was deleted with its committed offsets.
    OffsetsExpired,
    /// The group waits for the committed offsets that a restore or a migration stores when it ends.
    OffsetsPending,
    /// Records of a share group cannot be finished, because their dead letters cannot be written.
    DeadLettersBlocked,
}

impl Cause {
    /// A name for programs, such as `topic-missing`, which does not change.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Cause::GroupDenied => "group-denied",
            Cause::TopicMissing => "topic-missing",
            Cause::TopicDenied => "topic-denied",
            Cause::NoLeader => "no-leader",
            Cause::EndlessRebalances => "endless-rebalances",
            Cause::OffsetOutOfRange => "offset-out-of-range",
            Cause::OpenTransaction => "open-transaction",
            Cause::NotFetching => "not-fetching",
            Cause::StartedAtEnd => "started-at-end",
            Cause::NotCommitting => "not-committing",
            Cause::Throttled => "throttled",
            Cause::MoreMembersThanPartitions => "more-members-than-partitions",
            Cause::NobodyReads => "nobody-reads",
            Cause::NoSubscription => "no-subscription",
            Cause::OffsetsExpired => "offsets-expired",
            Cause::OffsetsPending => "offsets-pending",
            Cause::DeadLettersBlocked => "dead-letters-blocked",
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Something that is wrong with a group. The texts are for people and may change. They contain names that clients have chosen, which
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
}

impl Finding {
    fn new(cause: Cause, text: String, mut evidence: Vec<String>, remedy: String) -> Finding {
        evidence.dedup();
        if evidence.len() > EVIDENCE_LINES_MAX {
            let more = evidence.len() - (EVIDENCE_LINES_MAX - 1);
            evidence.truncate(EVIDENCE_LINES_MAX - 1);
            evidence.push(format!("and {more} more"));
        }
        Finding { cause, text, evidence, remedy, topic: None, is_hint: false }
    }

    fn about(self, topic: &str) -> Finding {
        Finding { topic: Some(topic.to_owned()), ..self }
    }

    fn hint_if(self, is_hint: bool) -> Finding {
        Finding { is_hint: self.is_hint || is_hint, ..self }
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
        Ok(judge(&self.gather(id).await?))
    }
}

fn judge(evidence: &Evidence) -> Vec<Finding> {
    let mut findings = refusals::find(evidence);
    findings.extend(partitions::find(evidence));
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
