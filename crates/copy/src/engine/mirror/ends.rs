//! What a mirror needs of its two ends beyond a copy that ends. Calls about one topic or partition fail soon, and the mirror retries them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use async_trait::async_trait;
use ottla_client_sdk::Uuid;
use ottla_protocol::copies::Problem;

use crate::decisions::{Decisions, Origins};
use crate::ends::{Sink, Source};
use crate::error::Error;
use crate::model::{Bounds, Catalog, Partition, Position, SourceRounds, Tenure, Topic};
use crate::options::Selection;
use crate::report::Note;

/// A leader's answer about one partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sight {
    pub bounds: Bounds,
    pub tenure: Tenure,
}

/// The selected topics of the source, by name. An error says why one cannot be read.
#[derive(Clone, Default)]
pub(crate) struct Listing {
    pub cluster_id: String,
    pub topics: BTreeMap<String, Result<Rc<Topic>, String>>,
    pub origins: Origins,
}

/// A topic of the standby.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stored {
    pub id: Uuid,
    pub partitions: i32,
    pub stage: Stage,
    /// The cluster and the topic that it is a copy of.
    pub cluster_id: String,
    pub origin: String,
    pub epoch: i32,
    /// Whether this run has claimed it.
    pub is_ours: bool,
    /// The process that has claimed it: see `rivals`.
    pub holder: i64,
    pub seen_ms: i64,
    pub round_ms: Option<i64>,
    pub may_lack_tombstones: bool,
    pub problems: Vec<Problem>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It is not a copy.
    #[default]
    Plain,
    Copying,
    /// A run has chosen where the copy ends.
    Cut,
    Sealed,
    /// Also while it is being promoted.
    Promoted,
    Opened,
}

pub(crate) type Copies = BTreeMap<String, Stored>;

#[async_trait(?Send)]
pub(crate) trait Watched {
    /// As of the last listing.
    fn leader(&self, partition: Partition<'_>) -> Option<i32>;

    /// Asks one leader once about these partitions. An error says why it does not tell.
    async fn look(&self, leader: i32, partitions: &[Partition<'_>]) -> Vec<Result<Sight, String>>;
}

#[async_trait(?Send)]
pub(crate) trait Primary: Source + Watched {
    fn selects(&self, topic: &str) -> bool;

    /// Empty unless the source is itself a standby.
    async fn rounds(&self) -> Result<SourceRounds, Error>;

    /// A topic in `expected` is only missing if the source says that it does not exist, and not if it is merely hidden.
    async fn list(&self, expected: &[String]) -> Result<Listing, Error>;
}

#[async_trait(?Send)]
pub(crate) trait Standby: Sink + Watched {
    /// Identifies this run.
    fn holder(&self) -> i64;

    /// All topics.
    async fn copies(&self) -> Result<Copies, Error>;

    /// Claims copies that are under way, and updates them.
    /// Copies in which consumers wait for their offsets are left out, and named in the note.
    async fn take_over(&self, copies: Vec<(&str, &mut Stored)>) -> Result<Option<Note>, Error>;

    /// Forgets all claims, so that the heartbeats stop.
    fn resign(&self);

    /// Creates and claims a copy. `Refused` if another topic is in the way.
    async fn adopt(&self, topic: &Topic) -> Result<Vec<Note>, Error>;

    /// The names of the topics whose copies have other settings.
    async fn drifted(&self, topics: &[&Topic]) -> Result<(Vec<String>, Vec<Note>), Error>;

    /// Gives a copy the settings and partitions of its source.
    async fn align(&self, topic: &Topic) -> Result<Vec<Note>, Error>;

    async fn discard(&self, topic: &str) -> Result<(), Error>;

    /// The bounds of a partition once all earlier writes are committed.
    async fn settle(&self, partition: Partition<'_>) -> Result<Bounds, Error>;

    /// Replaces the problems that are stored with these copies.
    async fn report(&self, problems: &[(&str, Vec<Problem>)]) -> Result<(), Error>;

    async fn decisions(&self, source: &str) -> Result<Decisions, Error>;

    /// Stores [`Decisions::lost`].
    async fn keep_loss(&self, source: &str, lost: &BTreeSet<u64>) -> Result<(), Error>;

    /// Follows the source's ACLs and deleted users, and remembers its quotas. After a promotion, it changes only
    /// the ACLs of the remaining copies. Returns the differences, or `None` if the source may have lost its data.
    async fn copy_access(&self, catalog: &Catalog, is_promoted: bool) -> Result<Option<Vec<Note>>, Error>;

    /// The offsets that the selected groups have here.
    async fn committed(&self, topics: &[Topic], selection: &Selection) -> Result<Vec<Position>, Error>;
}
