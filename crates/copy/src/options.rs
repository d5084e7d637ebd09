//! What the user chooses.

use std::num::NonZeroU64;
use std::time::Duration;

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
    pub skips_acls: bool,
    /// Whether the source's revocations also apply to clients that have moved to finished topics of the target.
    pub syncs_acls: bool,
    /// Whether a new copy is made even if clients that the source denies could read it.
    pub allows_wider_access: bool,
    pub skips_quotas: bool,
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

/// How a migration ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Copies up to a cut, and opens the topics, whether or not the source is still written.
    Once,
    /// Keeps up until other runs have opened the topics.
    Follow,
    /// Like `Once`, but refuses to open topics that are still written on the source.
    Finish,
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
    /// Each partition ends before its first batch with a later timestamp, in ms since 1970.
    pub until_ms: Option<i64>,
    /// Names in the backup, each with the name that the topic gets.
    pub renames: Vec<(String, String)>,
    /// Set on all restored topics, instead of what the backup has.
    pub settings: Vec<(String, String)>,
    /// The schemas in tiered storage come with any selection of topics, unless this is set.
    pub skips_schemas: bool,
}
