//! Where the files are, and what their names tell.
//!
//! ```text
//! CLUSTER/owner.json
//! CLUSTER/TOPIC_ID.GENERATION/topic.json
//! CLUSTER/TOPIC_ID.GENERATION/PARTITION/STAMP.manifest
//! CLUSTER/TOPIC_ID.GENERATION/PARTITION/STAMP.START.page
//! CLUSTER/TOPIC_ID.GENERATION/PARTITION/STAMP.START-END.object
//! CLUSTER/TOPIC_ID.GENERATION/PARTITION/claim-NUMBER.REVISION
//! ```
//!
//! A stamp is `REVISION_EPOCH_NONCE`. Revisions and offsets are padded, so that a listing is in the order of writing.

use std::fmt;
use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset, Uuid};
use serde::{Deserialize, Serialize};

use crate::entry::ObjectEntry;

/// The attempt that wrote a file. A file whose revision is at most the committed one, and that the committed manifest does not
/// name, is garbage for ever, unless it is from before a claim (`lineage`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Stamp {
    /// The committed revision that the attempt builds on, plus one.
    pub revision: i64,
    pub epoch: LeaderEpoch,
    pub nonce: i64,
}

impl Stamp {
    /// From the bare or full name of a partition's file, also of a temporary one.
    #[must_use]
    pub fn of_file(name: &str) -> Option<Self> {
        Self::parse(name.rsplit('/').next()?.split_once('.')?.0)
    }

    /// From the bare name of a manifest that was written whole.
    #[must_use]
    pub fn of_manifest(name: &str) -> Option<Self> {
        Self::parse(name.strip_suffix(".manifest")?)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('_');
        let stamp = Self {
            revision: parts.next()?.parse().ok()?,
            epoch: LeaderEpoch(parts.next()?.parse().ok()?),
            nonce: u64::from_str_radix(parts.next()?, 16).ok()? as i64,
        };
        (stamp.to_string() == text).then_some(stamp)
    }

    pub(crate) fn manifest_name(self) -> String {
        format!("{self}.manifest")
    }

    pub(crate) fn page_name(self, start: Offset) -> String {
        format!("{self}.{start:020}.page")
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}_{}_{:016x}", self.revision, self.epoch, self.nonce)
    }
}

impl From<Stamp> for String {
    fn from(stamp: Stamp) -> Self {
        stamp.to_string()
    }
}

impl TryFrom<String> for Stamp {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("not a stamp")
    }
}

/// From the bare name of an object that was written whole.
#[must_use]
pub fn object_offsets(name: &str) -> Option<Range<Offset>> {
    let (start, end) = name.strip_suffix(".object")?.split_once('.')?.1.split_once('-')?;
    Some(Offset(start.parse().ok()?)..Offset(end.parse().ok()?))
}

/// The first offset of an object or a page, from its bare or full name.
#[must_use]
pub fn start_of_file(name: &str) -> Option<Offset> {
    name.rsplit('/').next()?.split('.').nth(1)?.split('-').next()?.parse().ok().map(Offset)
}

/// An id may have `/`, and may be `..`. It cannot have the signs that stand for those here.
#[must_use]
pub fn cluster_directory(cluster_id: &str) -> String {
    let name = cluster_id.replace('/', ",");
    name.strip_prefix('.').map_or_else(|| name.clone(), |rest| format!("!{rest}"))
}

/// One generation of a topic: the time from switching tiering on until it is switched off.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPath {
    pub cluster_id: String,
    pub topic_id: Uuid,
    pub generation: i32,
}

impl TopicPath {
    /// From the bare names of the two directories.
    #[must_use]
    pub fn parse(cluster: &str, directory: &str) -> Option<Self> {
        let (id, number) = directory.split_once('.')?;
        let generation = number.parse().ok().filter(|parsed: &i32| parsed.to_string() == number)?;
        let cluster_id = cluster.replace(',', "/").replace('!', ".");
        Some(Self { cluster_id, topic_id: Uuid::parse(id)?, generation })
    }

    #[must_use]
    pub fn directory(&self) -> String {
        format!("{}/{}.{}", cluster_directory(&self.cluster_id), self.topic_id, self.generation)
    }

    #[must_use]
    pub fn description(&self) -> String {
        format!("{}/topic.json", self.directory())
    }

    #[must_use]
    pub fn partition(&self, index: i32) -> PartitionPath {
        PartitionPath { topic: self.clone(), index }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionPath {
    pub topic: TopicPath,
    pub index: i32,
}

impl PartitionPath {
    #[must_use]
    pub fn directory(&self) -> String {
        format!("{}/{}", self.topic.directory(), self.index)
    }

    /// The full name for a bare one.
    #[must_use]
    pub fn file(&self, name: &str) -> String {
        format!("{}/{name}", self.directory())
    }

    #[must_use]
    pub fn manifest(&self, stamp: Stamp) -> String {
        self.file(&stamp.manifest_name())
    }

    #[must_use]
    pub fn object(&self, entry: &ObjectEntry) -> String {
        self.file(&entry.name())
    }
}
