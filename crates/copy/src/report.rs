//! What a copy tells its user.

use std::ops::Range;
use std::time::Duration;

use ottla_protocol::copies::ProblemKind;
use serde::{Deserialize, Serialize};

/// Something that was not copied as it is, or that the user has to know.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Note {
    /// What it is about, such as `topic orders` or `user alice`.
    pub subject: String,
    pub problem: String,
    /// What to do.
    pub advice: String,
    /// The key of the topic setting that the target has rejected, if that is the problem.
    #[serde(skip)]
    pub rejected_setting: Option<String>,
    /// Set if a mirror reports it as a problem of the standby. The texts must then stay the same while the
    /// cause does, since an operator's acceptance refers to them.
    #[serde(skip)]
    pub kind: Option<ProblemKind>,
    /// Set if the copy lacks something that was selected. A command that ends with such a note does not succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lack: Option<Lack>,
}

/// What a copy lacks. Backups store it, so that a restore can tell whether its own selection is affected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lack {
    /// Records or settings of this topic, or all of it.
    Topic(String),
    /// Topics whose names are unknown.
    Topics,
    /// Committed offsets of this group.
    Group(String),
    /// Groups whose names are unknown.
    Groups,
    Acls,
    Quotas,
    /// Anything else, which affects every selection.
    Other,
}

impl Note {
    /// Marks something that a failover needs, and that could not be listed, copied or compared.
    pub(crate) fn unmirrored(self) -> Self {
        Self { kind: Some(ProblemKind::Unmirrored), ..self }
    }

    /// Marks a difference in which clients the two clusters admit.
    pub(crate) fn of_access(self) -> Self {
        Self { kind: Some(ProblemKind::Access), ..self }
    }

    /// Marks an omission.
    #[must_use]
    pub fn lacking(self, lack: Lack) -> Self {
        Self { lack: Some(lack), ..self }
    }

    /// A note that only informs.
    pub fn new(subject: impl Into<String>, problem: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            subject: subject.into(),
            problem: problem.into(),
            advice: advice.into(),
            rejected_setting: None,
            kind: None,
            lack: None,
        }
    }
}

/// Records that a copy lacks because of damage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missing {
    pub topic: String,
    pub partition: i32,
    pub offsets: Range<i64>,
    /// If only the records of this producer are meant.
    pub producer_id: Option<i64>,
    pub reason: String,
}

/// What is being done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Reading a backup, to find damage.
    Verifying,
    Copying,
    /// Keeping up with the source.
    Following,
    /// Waiting for the outcome of transactions.
    Waiting,
    /// Checking that both sides have the same records.
    Comparing,
}

/// How far a stage has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub stage: Stage,
    /// Bytes of batches so far.
    pub bytes: u64,
    /// Offsets that are left. While following, this is the lag.
    pub offsets_left: u64,
    /// `None` until it can be estimated.
    pub time_left: Option<Duration>,
    /// While following: for how long a lag of 0 has not been confirmed, if a cluster does not answer or a topic cannot be copied.
    pub unconfirmed: Option<Duration>,
}

/// Hears of a copy while it runs.
pub trait Observer {
    /// Called at most a few times a second.
    fn progress(&self, progress: &Progress);
    /// Called once for each note, as soon as it is known.
    fn note(&self, note: &Note);
}

/// What has become of one topic, or would in a dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSummary {
    pub name: String,
    pub partitions: i32,
    /// Offsets that this run has copied.
    pub offsets: u64,
    /// Their bytes; an estimate in a dry run.
    pub bytes: u64,
    /// Whether an earlier run has finished it.
    pub was_finished: bool,
}

/// What a copy has done, or would do in a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub topics: Vec<TopicSummary>,
    /// Groups with positions in these topics.
    pub groups: usize,
    /// Access control entries and quotas of the source.
    pub acls: usize,
    pub quotas: usize,
    pub notes: Vec<Note>,
    pub missing: Vec<Missing>,
    /// Whether damage was passed over. A note tells of that which has no known offsets.
    pub has_damage: bool,
}
