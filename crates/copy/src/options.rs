//! What the user chooses.

use std::num::NonZeroU64;
use std::time::Duration;

/// No cluster has a topic or a group of this name. A pattern that matches it is taken to match any name.
pub(crate) const ABSENT_NAME: &str = "0-absent-name-of-an-ottla-copy";

/// Tells whether a name is wanted.
pub type Pattern = Box<dyn Fn(&str) -> bool>;

/// What is copied.
#[derive(Default)]
pub struct Selection {
    /// `None` for all but the brokers' own.
    pub topics: Option<Pattern>,
    /// Each `--topic` with its text. A mirror reports those that match nothing.
    pub topic_patterns: Vec<(String, Pattern)>,
    /// `None` for all.
    pub groups: Option<Pattern>,
    /// Set if `groups` matches no name at all.
    pub skips_groups: bool,
    pub skips_acls: bool,
    /// Whether the source's revocations also apply to clients that have moved to finished topics of the target.
    pub syncs_acls: bool,
    /// Whether a new copy is made even if clients that the source denies could read it.
    pub allows_wider_access: bool,
    /// Whether records are copied even if retention deletes them as soon as their topic is opened.
    pub allows_expired: bool,
    pub skips_quotas: bool,
    /// Set if `_schemas` is excluded, rather than not selected. Schema ids are then not compared, and the schemas in tiered storage, which
    /// come with any selection of topics, are left out.
    pub skips_schemas: bool,
    /// Whether a backup or a restore leaves out what cannot be read, instead of failing.
    pub skips_damage: bool,
}

impl Selection {
    pub(crate) fn has_topic(&self, name: &str) -> bool {
        self.topics.as_ref().is_none_or(|matches| matches(name))
    }

    pub(crate) fn has_group(&self, name: &str) -> bool {
        self.groups.as_ref().is_none_or(|matches| matches(name))
    }
}

/// What every copy can be told.
pub struct Options {
    pub selection: Selection,
    /// Only tells what would be done.
    pub is_dry_run: bool,
    /// Limits what is read from the source.
    pub bytes_per_second: Option<NonZeroU64>,
    /// How long to wait for the outcome of a transaction that is open at the cut.
    pub wait_max: Duration,
    /// Compares only the bounds and the last batches, not all that earlier runs have copied.
    pub is_quick: bool,
}

/// How a copy ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Copies up to a cut, whether or not the source is still written. This is for backups and restores.
    Once,
    /// Like `Finish`, but also refuses topics that have changed on either side since an earlier run opened them.
    Whole,
    /// Keeps up until other runs have opened the topics.
    Follow,
    /// Like `Once`, but refuses to open topics that are still written on the source.
    Finish,
}

impl Mode {
    /// Records that the source gets after a topic is opened can never be added.
    pub(crate) fn needs_idle_source(self) -> bool {
        matches!(self, Mode::Whole | Mode::Finish)
    }
}

/// What only a mirror can be told.
#[derive(Clone, Copy, Debug, Default)]
pub struct Following {
    /// Deletes the copies of topics that the source deleted this long ago.
    pub prune_after: Option<Duration>,
    /// Does not wait for another run to end.
    pub takes_over: bool,
}

/// What only a restore can be told.
#[derive(Clone, Debug, Default)]
pub struct Restore {
    /// The number of a backup. `None` for the first one after `until_ms`, else the last complete one.
    pub backup: Option<u64>,
    /// Takes the tiered topics as the bucket had them before the `ottla tier claim` with this number.
    pub before_claim: Option<i64>,
    /// Leaves out the records with a later timestamp, in ms since 1970, unless a transaction needs them to be whole.
    pub until_ms: Option<i64>,
    /// Names in the backup, each with the name that the topic gets.
    pub renames: Vec<(String, String)>,
    /// Set on all restored topics, instead of what the backup has.
    pub settings: Vec<(String, String)>,
}
