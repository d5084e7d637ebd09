//! A manifest: all objects of a partition at one revision, with the log start and the leader epochs.
//!
//! It is sealed JSON with `stamp`, `log_start`, `end`, `epochs` (pairs of an epoch and its first offset), `pages` (the sums of the older
//! objects) and `objects` (the newest ones, at least the last).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_protocol::ids::{LeaderEpoch, Offset};
use ottla_protocol::records::NO_TIMESTAMP;
use serde::{Deserialize, Serialize};

use crate::entry::ObjectEntry;
use crate::names::{PartitionPath, Stamp};
use crate::page::{Part, are_in_order};
use crate::sealed;
use crate::store::{Store, TierError};

const KIND: &str = "manifest";

/// The default is that of a partition without uploads, and has no file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    pub stamp: Stamp,
    pub log_start: Offset,
    pub(crate) end: Offset,
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
    /// The pages, and then the sum of `inline`.
    pub(crate) parts: Vec<Part>,
    pub(crate) inline: Arc<[ObjectEntry]>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    stamp: Stamp,
    log_start: i64,
    end: i64,
    epochs: Vec<(i32, i64)>,
    pages: Vec<Part>,
    objects: Vec<ObjectEntry>,
}

impl Manifest {
    pub async fn read(store: &impl Store, path: &PartitionPath, stamp: Stamp) -> Result<Self, TierError> {
        let parse = |file: &[u8]| match Self::parse(file)? {
            manifest if manifest.stamp == stamp => Ok(manifest),
            other => Err(format!("it is the manifest {}", other.stamp)),
        };
        sealed::read(store, &path.manifest(stamp), parse).await
    }

    /// The one with the highest stamp, which may never have been committed.
    pub async fn newest(store: &impl Store, path: &PartitionPath) -> Result<Option<Self>, TierError> {
        let directory = path.directory();
        let names = store.files(&directory).await.map_err(|error| TierError::of_store(&directory, error))?;
        let Some(stamp) = names.iter().filter_map(|name| Stamp::of_manifest(name)).max() else {
            return Ok(None);
        };
        Self::read(store, path, stamp).await.map(Some)
    }

    pub fn parse(file: &[u8]) -> Result<Self, String> {
        let Stored { stamp, log_start, end, epochs, pages: mut parts, objects } = sealed::decode(KIND, file)?;
        let contradiction = || Err("it contradicts itself".to_owned());
        let is_page = |part: &Part| {
            part.page.is_some()
                && part.first.is_sound()
                && part.start == part.first.start
                && part.first.end <= part.end
        };
        if !are_in_order(&objects) || !parts.iter().all(is_page) || (objects.is_empty() && !parts.is_empty())
        {
            return contradiction();
        }
        parts.extend(Part::of(None, &objects));
        let is_sound = log_start >= 0
            && end >= 0
            && parts.is_sorted_by(|older, newer| older.end <= newer.start)
            && parts.last().is_none_or(|last| last.end.0 == end)
            && epochs.is_sorted_by(|older, newer| older.0 < newer.0 && older.1 < newer.1);
        if !is_sound {
            return contradiction();
        }
        let epochs = epochs.into_iter().map(|(epoch, start)| (LeaderEpoch(epoch), Offset(start))).collect();
        Ok(Self {
            stamp,
            log_start: Offset(log_start),
            end: Offset(end),
            epochs,
            parts,
            inline: objects.into(),
        })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let stored = Stored {
            stamp: self.stamp,
            log_start: self.log_start.0,
            end: self.end.0,
            epochs: self.epochs.iter().map(|(epoch, start)| (epoch.0, start.0)).collect(),
            pages: self.parts.iter().filter(|part| part.page.is_some()).copied().collect(),
            objects: self.inline.to_vec(),
        };
        sealed::encode(KIND, &stored)
    }

    /// The end of the last object, also after that was dropped.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.end
    }

    /// The epoch of the last batch, also after that was dropped.
    #[must_use]
    pub fn end_epoch(&self) -> LeaderEpoch {
        self.epochs.last().map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch)
    }

    /// Of the batches of all objects.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).fold(0, u64::saturating_add)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    #[must_use]
    pub fn oldest(&self) -> Option<&ObjectEntry> {
        self.parts.first().map(|part| &part.first)
    }

    #[must_use]
    pub fn last(&self) -> Option<&ObjectEntry> {
        self.inline.last()
    }

    /// The entries of the last part, which need no request.
    #[must_use]
    pub fn inline(&self) -> &[ObjectEntry] {
        &self.inline
    }

    /// Each epoch with its first offset, ascending, from that of the log start.
    #[must_use]
    pub fn epochs(&self) -> &[(LeaderEpoch, Offset)] {
        &self.epochs
    }

    /// `None` before all known epochs, and from the end on.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let (epoch, _) = self.epochs.iter().rfind(|(_, start)| *start <= offset)?;
        (offset < self.end).then_some(*epoch)
    }

    /// As OffsetForLeaderEpoch answers for a log that ends with the last object: the highest epoch that is not above `epoch`, and its
    /// end. `None` if `epoch` is negative or above [`Self::end_epoch`]. That last one may go on in the local log.
    #[must_use]
    pub fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        if !(LeaderEpoch(0)..=self.end_epoch()).contains(&epoch) {
            return None;
        }
        let (older, newer) = self.epochs.split_at(self.epochs.partition_point(|(known, _)| *known <= epoch));
        Some((
            older.last().map_or(epoch, |(floor, _)| *floor),
            newer.first().map_or(self.end, |(_, start)| *start),
        ))
    }

    /// -1 if no batch has one. It may be that of a record below the log start.
    #[must_use]
    pub fn max_timestamp(&self) -> i64 {
        self.parts.iter().map(|part| part.max_timestamp).fold(NO_TIMESTAMP, i64::max)
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + size_of_val(&*self.epochs)
            + size_of_val(&*self.parts)
            + size_of_val(&*self.inline)
    }

    /// Oldest first: the pages, and then one part for all inline entries.
    #[must_use]
    pub fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// The entries of one of [`Self::parts`]. A page costs a request.
    pub async fn entries(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        index: usize,
    ) -> Result<Arc<[ObjectEntry]>, TierError> {
        let part = &self.parts[index];
        match part.page_name() {
            Some(name) => part.read(store, path, &name).await.map(Arc::from),
            None => Ok(Arc::clone(&self.inline)),
        }
    }

    /// The object that holds `offset`, or the next after a gap.
    pub async fn find(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        offset: Offset,
    ) -> Result<Option<ObjectEntry>, TierError> {
        let index = self.parts.partition_point(|part| part.end <= offset);
        match self.parts.get(index) {
            None => Ok(None),
            Some(part) if offset < part.first.end => Ok(Some(part.first)),
            Some(_) => {
                Ok(self.entries(store, path, index).await?.iter().find(|entry| offset < entry.end).copied())
            }
        }
    }

    /// Checks that the bucket has the objects of these offsets.
    pub async fn check_objects(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        offsets: Range<Offset>,
    ) -> Result<(), TierError> {
        for (index, part) in self.parts.iter().enumerate() {
            if !overlaps(&offsets, part.start, part.end) {
                continue;
            }
            for entry in self.entries(store, path, index).await?.iter() {
                if overlaps(&offsets, entry.start, entry.end) {
                    entry.check_exists(store, path).await?;
                }
            }
        }
        Ok(())
    }

    /// Reads the objects of these offsets one by one and verifies their checksums, until `bytes_max` have been read. Returns the offset
    /// up to which they are verified.
    pub async fn verify_objects(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        offsets: Range<Offset>,
        bytes_max: u64,
    ) -> Result<Offset, TierError> {
        let mut read_bytes = 0;
        for (index, part) in self.parts.iter().enumerate() {
            if !overlaps(&offsets, part.start, part.end) {
                continue;
            }
            for entry in self.entries(store, path, index).await?.iter() {
                if !overlaps(&offsets, entry.start, entry.end) {
                    continue;
                }
                entry.verify(store, path).await?;
                read_bytes += entry.bytes;
                if read_bytes >= bytes_max {
                    return Ok(entry.end.min(offsets.end));
                }
            }
        }
        Ok(offsets.end)
    }

    /// The bare names of all files that it needs, its own included.
    pub async fn file_names(
        &self,
        store: &impl Store,
        path: &PartitionPath,
    ) -> Result<BTreeSet<String>, TierError> {
        let mut names = BTreeSet::from([self.stamp.manifest_name()]);
        for (index, part) in self.parts.iter().enumerate() {
            names.extend(part.page_name());
            names.extend(self.entries(store, path, index).await?.iter().map(ObjectEntry::name));
        }
        Ok(names)
    }
}

fn overlaps(offsets: &Range<Offset>, start: Offset, end: Offset) -> bool {
    start.max(offsets.start) < end.min(offsets.end)
}
