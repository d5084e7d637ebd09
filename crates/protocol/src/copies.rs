//! The ways in which a standby can differ from its source. A mirror reports them, the metadata keeps them, and `ottla health` shows them.

use crate::generated::alter_copies::{DescribedProblem, WantedProblem};
use crate::generated::explain_broker::ExplainedCopyProblem;
use crate::generated::records::metadata::StoredProblem;

/// Part of the message that refuses a change only because the topic is mirrored. The run that has claimed the topic recognizes the refusal
/// by these words, and makes the change with AlterCopies, so they must stay as they are.
pub const MIRRORED: &str = "is a mirrored copy";
/// The most problems that are stored with one topic.
pub const PROBLEMS_PER_TOPIC_MAX: usize = 500;
/// The longest text in a problem.
pub const PROBLEM_TEXT_BYTES_MAX: usize = 400;

/// What kind of difference a [`Problem`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// A partition cannot be read on the source, or not be written on the standby.
    Offline,
    /// A round has been waiting for its records, or for the end of a transaction in it.
    Lagging,
    /// The copy has records or partitions that the source does not have.
    Diverged,
    /// The source has another topic of this name now.
    Recreated,
    /// The standby's topic of this name is not a copy that can be continued.
    Conflict,
    /// It is selected, but the mirror cannot create its copy or may not read it.
    Uncopied,
    /// The source has deleted it.
    Deleted,
    /// The copy could not be given the source's settings or partitions.
    Settings,
    /// The source deleted records before they were copied.
    Missed,
    /// A group has other offsets than on the source.
    Group,
    /// Its mirror has stopped sending heartbeats.
    Unattended,
    /// A kind of a later release.
    Other,
}

/// Each kind of problem, with its name on the wire and its remedy.
pub const KINDS: [(ProblemKind, &str, &str); 12] = [
    (ProblemKind::Offline, "offline", "check `ottla health` on both clusters; the mirror keeps retrying"),
    (ProblemKind::Lagging, "lagging", "check the mirror's lag, and `ottla transaction list` on the source"),
    (ProblemKind::Diverged, "diverged", "replace the copy with `ottla migrate --from SOURCE --resync TOPIC`"),
    (
        ProblemKind::Recreated,
        "recreated",
        "delete the old copy, or save and replace it with `ottla migrate --from SOURCE --resync TOPIC`",
    ),
    (
        ProblemKind::Conflict,
        "conflict",
        "delete the topic on the standby, or run the mirror with --exclude-topic",
    ),
    (ProblemKind::Uncopied, "uncopied", "remove the cause, or run the mirror with --exclude-topic"),
    (
        ProblemKind::Deleted,
        "deleted",
        "delete the copy if it is no longer needed; a mirror with --prune does that after its delay",
    ),
    (ProblemKind::Settings, "settings", "remove the cause; the mirror keeps retrying"),
    (ProblemKind::Missed, "missed", "use a longer retention on the source; this warning ends after a day"),
    (
        ProblemKind::Group,
        "group",
        "unless its consumers have moved to the standby, delete the group there; the mirror then copies it again if the source has it",
    ),
    (
        ProblemKind::Unattended,
        "unattended",
        "start `ottla migrate --follow`; if the source is lost, run `ottla migrate --promote`",
    ),
    (ProblemKind::Other, "other", "the mirror's earlier notes have the details"),
];

impl ProblemKind {
    /// Its name on the wire and in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        KINDS[self as usize].1
    }

    /// What an operator can do about it.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        KINDS[self as usize].2
    }

    fn named(name: &str) -> Self {
        KINDS.iter().find(|row| row.1 == name).map_or(Self::Other, |row| row.0)
    }
}

/// One difference between a standby and its source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The topic's name on both clusters.
    pub topic: String,
    /// What kind of difference it is.
    pub kind: ProblemKind,
    /// `None` if it concerns the whole topic.
    pub partition: Option<i32>,
    /// The group whose offsets differ.
    pub group: Option<String>,
    /// A sentence that can follow [`Problem::subject`] and a colon.
    pub detail: String,
    /// When it was first seen.
    pub since_ms: i64,
    /// Whether the offsets of all groups wait for this topic.
    pub holds_offsets: bool,
}

impl Problem {
    /// A problem of a whole topic that holds back no offsets.
    #[must_use]
    pub fn new(topic: &str, kind: ProblemKind, detail: &str, since_ms: i64) -> Self {
        let (topic, detail) = (topic.to_owned(), shortened(detail));
        Self { topic, kind, partition: None, group: None, detail, since_ms, holds_offsets: false }
    }

    /// The same problem for one group.
    #[must_use]
    pub fn of_group(self, group: &str) -> Self {
        Self { group: Some(shortened(group)), ..self }
    }

    /// `topic orders` or `group billing`.
    #[must_use]
    pub fn subject(&self) -> String {
        self.group.as_ref().map_or_else(|| format!("topic {}", self.topic), |group| format!("group {group}"))
    }

    /// The detail, and its effect on groups.
    #[must_use]
    pub fn description(&self) -> String {
        let effect = if self.holds_offsets { "; this holds back the offsets of all groups" } else { "" };
        format!("{}{effect}", self.detail)
    }
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(PROBLEM_TEXT_BYTES_MAX)].to_owned()
}

/// Each message has a struct of its own with the same fields.
macro_rules! convert {
    ($($wire:ty),*) => {$(
        impl From<&$wire> for Problem {
            fn from(wire: &$wire) -> Self {
                Self {
                    topic: shortened(&wire.topic),
                    kind: ProblemKind::named(&wire.kind),
                    partition: (wire.partition_index >= 0).then_some(wire.partition_index),
                    group: (!wire.group_id.is_empty()).then(|| shortened(&wire.group_id)),
                    detail: shortened(&wire.detail),
                    since_ms: wire.since_ms,
                    holds_offsets: wire.holds_offsets,
                }
            }
        }

        impl From<&Problem> for $wire {
            fn from(problem: &Problem) -> Self {
                Self {
                    topic: problem.topic.as_str().into(),
                    kind: problem.kind.name().into(),
                    partition_index: problem.partition.unwrap_or(-1),
                    group_id: problem.group.as_deref().unwrap_or_default().into(),
                    detail: problem.detail.as_str().into(),
                    since_ms: problem.since_ms,
                    holds_offsets: problem.holds_offsets,
                    ..Self::default()
                }
            }
        }
    )*};
}

convert!(WantedProblem, DescribedProblem, ExplainedCopyProblem, StoredProblem);
