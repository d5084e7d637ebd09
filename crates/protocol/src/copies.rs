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
/// The subject of the problem that reports a source's data loss. It is stored, and must not change.
pub const LOSS_SUBJECT: &str = "data loss on the source";
/// The id of that problem.
pub const LOSS_ID: &str = "source-loss";
const ACCEPT: &str = "if this is deliberate, run `ottla migrate --accept ID`";

/// Stands for a group in the metadata of a copy, which may list many groups for each topic. If two ids collide,
/// a group waits for the end of a copy without need. It is also part of the names of some dead-letter topics.
#[must_use]
pub fn group_hash(group_id: &str) -> i32 {
    crc_fast::crc32_iscsi(group_id.as_bytes()).cast_signed()
}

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
    /// The mirror cannot list, copy or compare something that a failover needs, other than records.
    Unmirrored,
    /// The standby admits other clients than its source.
    Access,
    /// The source may have lost all its data.
    Lost,
    /// An operator has accepted this difference.
    Accepted,
    /// A kind of a later release.
    Other,
}

/// Each kind of problem, with its name on the wire and its remedy.
pub const KINDS: [(ProblemKind, &str, &str); 16] = [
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
    (ProblemKind::Unmirrored, "unmirrored", ACCEPT),
    (ProblemKind::Access, "access", ACCEPT),
    (
        ProblemKind::Lost,
        "lost",
        "fail over with `ottla migrate --promote`, or confirm the deletions with `ottla migrate --accept source-loss`",
    ),
    (ProblemKind::Accepted, "accepted", "`ottla migrate --accept none` withdraws all acceptances"),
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

    /// Whether it counts towards the alert `OttlaStandbyProblems`.
    #[must_use]
    pub fn raises_alert(self) -> bool {
        !matches!(self, Self::Group | Self::Deleted | Self::Accepted)
    }

    fn named(name: &str) -> Self {
        KINDS.iter().find(|row| row.1 == name).map_or(Self::Other, |row| row.0)
    }
}

/// One difference between a standby and its source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The topic's name on both clusters. Empty for a problem of the whole cluster.
    pub topic: String,
    /// What kind of difference it is.
    pub kind: ProblemKind,
    /// `None` if it concerns the whole topic.
    pub partition: Option<i32>,
    /// The group whose offsets differ, or the subject of a problem of the whole cluster.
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

    /// A problem of the whole cluster, with a subject such as `user alice`.
    #[must_use]
    pub fn of_cluster(subject: &str, kind: ProblemKind, detail: &str, since_ms: i64) -> Self {
        Self::new("", kind, detail, since_ms).of_group(subject)
    }

    /// Whether it concerns the whole cluster instead of the records of one topic.
    #[must_use]
    pub fn is_of_cluster(&self) -> bool {
        self.topic.is_empty()
    }

    /// The id by which an operator accepts a problem of the whole cluster. It changes with the detail.
    #[must_use]
    pub fn id(&self) -> Option<String> {
        let subject = self.group.as_ref().filter(|_| self.is_of_cluster())?;
        if subject == LOSS_SUBJECT {
            return Some(LOSS_ID.to_owned());
        }
        let text = format!("{subject}\0{}", self.detail);
        Some(format!("{:08x}", crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, text.as_bytes())))
    }

    /// What an operator can do about it. Below `ottla.version` 12, only the id identifies the newer kinds.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self.id().filter(|_| self.kind != ProblemKind::Accepted).as_deref() {
            Some(LOSS_ID) => ProblemKind::Lost.remedy().to_owned(),
            Some(id) => ACCEPT.replace("ID", id),
            None => self.kind.remedy().to_owned(),
        }
    }

    /// The same problem for one group.
    #[must_use]
    pub fn of_group(self, group: &str) -> Self {
        Self { group: Some(shortened(group)), ..self }
    }

    /// `topic orders` or `group billing`.
    #[must_use]
    pub fn subject(&self) -> String {
        match &self.group {
            Some(subject) if self.is_of_cluster() => subject.clone(),
            Some(group) => format!("group {group}"),
            None => format!("topic {}", self.topic),
        }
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
