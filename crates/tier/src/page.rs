//! A page: the entries of older objects, which manifests share so that each upload writes only a small one.
//!
//! It is sealed JSON, `{"objects":[…]}`, and never changes. One that loses or gains entries is written again under another name.

use bytes::Bytes;
use ottla_protocol::ids::Offset;
use ottla_protocol::records::NO_TIMESTAMP;
use serde::{Deserialize, Serialize};

use crate::entry::ObjectEntry;
use crate::names::{PartitionPath, Stamp};
use crate::sealed::{self, StoredOffset};
use crate::store::{Store, TierError};

pub(crate) const PAGE_ENTRIES_MAX: usize = 1024;
const KIND: &str = "page";

/// The sum of neighbouring objects: those of a page, or those that the manifest has itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Part {
    /// With `start` it names the page. `None` for the manifest's own entries.
    pub page: Option<Stamp>,
    #[serde(with = "StoredOffset")]
    pub start: Offset,
    #[serde(with = "StoredOffset")]
    pub end: Offset,
    pub objects: usize,
    pub bytes: u64,
    pub max_timestamp: i64,
    /// The highest of its objects'.
    pub newest_ms: i64,
    /// Its oldest object.
    pub first: ObjectEntry,
}

#[derive(Serialize, Deserialize)]
struct Page<Entries> {
    objects: Entries,
}

impl Part {
    /// `None` without entries.
    pub(crate) fn of(page: Option<Stamp>, entries: &[ObjectEntry]) -> Option<Self> {
        let first = *entries.first()?;
        Some(Self {
            page,
            start: first.start,
            end: entries.last()?.end,
            objects: entries.len(),
            bytes: entries.iter().map(|entry| entry.bytes).sum(),
            max_timestamp: entries.iter().map(|entry| entry.max_timestamp).fold(NO_TIMESTAMP, i64::max),
            newest_ms: entries.iter().map(|entry| entry.newest_ms).max()?,
            first,
        })
    }

    /// The bare name of its page.
    #[must_use]
    pub fn page_name(&self) -> Option<String> {
        self.page.map(|stamp| stamp.page_name(self.start))
    }

    /// The entries of its page, whose bare name is `name`.
    pub(crate) async fn read(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        name: &str,
    ) -> Result<Vec<ObjectEntry>, TierError> {
        let parse = |file: &[u8]| {
            let entries = parse_page(file)?;
            let is_named = Self::of(self.page, &entries) == Some(*self);
            if is_named { Ok(entries) } else { Err("it is not the page that the manifest names".to_owned()) }
        };
        sealed::read(store, &path.file(name), parse).await
    }
}

pub fn parse_page(file: &[u8]) -> Result<Vec<ObjectEntry>, String> {
    let Page { objects } = sealed::decode::<Page<Vec<ObjectEntry>>>(KIND, file)?;
    if are_in_order(&objects) { Ok(objects) } else { Err("it contradicts itself".to_owned()) }
}

pub(crate) fn encode_page(objects: &[ObjectEntry]) -> Bytes {
    sealed::encode(KIND, &Page { objects })
}

pub(crate) fn are_in_order(entries: &[ObjectEntry]) -> bool {
    entries.iter().all(ObjectEntry::is_sound) && entries.is_sorted_by(|older, newer| older.end <= newer.start)
}
