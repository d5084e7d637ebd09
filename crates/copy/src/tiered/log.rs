//! One partition as its newest manifest has it, with markers for the transactions that are open at its end.

use std::cell::Cell;
use std::cmp::Reverse;
use std::ops::Range;

use bytes::Bytes;
use ottla_protocol::ids::Offset;
use ottla_tier::{
    Ending, Manifest, ObjectEntry, PartitionPath, Stamp, Store, StoreError, TierError, claim_of,
    first_revision, object_offsets,
};

use crate::error::Error;
use crate::model::Cut;
use crate::salvage::marker;

/// A cluster that still runs replaces manifests and pages.
const TRIES_MAX: usize = 3;
/// No broker takes a batch that is larger.
const OBJECT_BYTES_MAX: u64 = 1 << 31;

/// The default is a partition of which nothing was uploaded.
#[derive(Debug, Default)]
pub(super) struct Log {
    /// Its tail is `markers`.
    pub cut: Cut,
    pub objects: Vec<ObjectEntry>,
    /// A batch for each offset from the cut's end on.
    pub markers: Vec<Bytes>,
    /// What is wrong with the manifest, the pages or the ending.
    pub flaws: Vec<TierError>,
    /// Offsets for which no object was found without those, in order. An empty range at the end stands for lost markers.
    pub lost: Vec<(Range<i64>, TierError)>,
    /// Whether it has objects of a first upload, but no manifest.
    pub has_unlisted: bool,
    /// Where the last object ends that retention has removed since.
    pub expired_end: Cell<i64>,
    /// The log start of the newest manifest that was seen.
    newest_start: Cell<i64>,
}

impl Log {
    /// If it `skips_damage`, the objects stand in for a manifest or page that cannot be read.
    pub(super) async fn read(
        store: &impl Store,
        path: &PartitionPath,
        skips_damage: bool,
    ) -> Result<Self, TierError> {
        for _ in 1..TRIES_MAX {
            match Self::read_once(store, path, false).await {
                Err(TierError::Missing(_) | TierError::Damaged { .. }) => {}
                Ok(log) if log.has_unlisted => {}
                read => return read,
            }
        }
        Self::read_once(store, path, skips_damage).await
    }

    async fn read_once(
        store: &impl Store,
        path: &PartitionPath,
        skips_damage: bool,
    ) -> Result<Self, TierError> {
        let directory = path.directory();
        let names = store.files(&directory).await.map_err(|error| TierError::of_store(&directory, error))?;
        let tolerate = |error| {
            if skips_damage && !matches!(error, TierError::Store(_)) { Ok(error) } else { Err(error) }
        };
        let mut log = Self::default();
        match newest_manifest(store, path, &names).await {
            // The first upload was interrupted, or its manifest is lost. Nothing tells which, so this alone is no damage.
            Ok(manifest)
                if manifest.stamp == Stamp::default()
                    && names.iter().any(|name| offsets_of(name).is_some()) =>
            {
                log.has_unlisted = !skips_damage;
                if skips_damage {
                    log.gather_all(store, path, &names, TierError::Missing(path.file("*.manifest"))).await?;
                }
            }
            Ok(manifest) => {
                (log.cut.start, log.cut.end) =
                    (manifest.log_start.0, manifest.end().max(manifest.log_start).0);
                for (index, part) in manifest.parts().iter().enumerate() {
                    match manifest.entries(store, path, index).await {
                        Ok(entries) => log.objects.extend_from_slice(&entries),
                        Err(error) => {
                            log.gather(store, path, &names, part.start.0..part.end.0, tolerate(error)?)
                                .await?
                        }
                    }
                }
            }
            Err(error) => log.gather_all(store, path, &names, tolerate(error)?).await?,
        }
        let (Some(last), end) = (log.objects.last(), log.cut.end) else { return Ok(log) };
        match Ending::read(store, path, last).await {
            Ok(ending) => {
                for (offset, crossing) in (end..i64::MAX).zip(ending.crossing) {
                    log.cut.tail.insert(crossing.producer_id.0, offset);
                    log.markers.push(marker(&crossing, offset, last.newest_ms));
                }
            }
            Err(error) => {
                log.flaws.push(tolerate(error.clone())?);
                log.lost.push((end..end, error));
            }
        }
        Ok(log)
    }

    async fn gather_all(
        &mut self,
        store: &impl Store,
        path: &PartitionPath,
        names: &[String],
        flaw: TierError,
    ) -> Result<(), TierError> {
        let ranges = || names.iter().filter_map(|name| offsets_of(name));
        self.cut.start = ranges().map(|range| range.start).min().unwrap_or(0);
        self.cut.end = ranges().map(|range| range.end).max().unwrap_or(0);
        self.gather(store, path, names, self.cut.start..self.cut.end, flaw).await
    }

    /// Finds the objects for these offsets by their names. Those of failed uploads may overlap others, but have the same records.
    async fn gather(
        &mut self,
        store: &impl Store,
        path: &PartitionPath,
        names: &[String],
        wanted: Range<i64>,
        flaw: TierError,
    ) -> Result<(), TierError> {
        let mut found: Vec<_> = names.iter().filter_map(|name| Some((offsets_of(name)?, name))).collect();
        found.sort_by_key(|(range, name)| (range.start, Reverse(*name)));
        let mut reached = wanted.start;
        for (range, name) in found {
            if range.end <= reached || range.end > wanted.end {
                continue;
            }
            let entry = match store.read(&path.file(name), OBJECT_BYTES_MAX).await {
                Ok(file) => ObjectEntry::of_trailer(&file).ok(),
                Err(StoreError::NotFound) => None,
                Err(StoreError::Failed(cause)) => return Err(TierError::Store(cause)),
            };
            if let Some(entry) = entry.filter(|entry| entry.name() == *name) {
                self.lost.extend((reached < range.start).then(|| (reached..range.start, flaw.clone())));
                self.objects.push(entry);
                reached = range.end;
            }
        }
        self.lost.extend((reached < wanted.end).then(|| (reached..wanted.end, flaw.clone())));
        self.flaws.push(flaw);
        Ok(())
    }

    /// Each with its first offset that the one before does not have.
    pub(super) fn each_object(&self) -> impl Iterator<Item = (Offset, &ObjectEntry)> {
        let ends = std::iter::once(Offset(0)).chain(self.objects.iter().map(|entry| entry.end));
        ends.zip(&self.objects).map(|(end, entry)| (end.max(entry.start), entry))
    }

    /// Whether an object is missing because the log starts behind it by now.
    pub(super) async fn has_expired(
        &self,
        store: &impl Store,
        path: &PartitionPath,
        entry: &ObjectEntry,
    ) -> Result<bool, Error> {
        for _ in (0..TRIES_MAX).take_while(|_| self.newest_start.get() < entry.end.0) {
            match Manifest::newest(store, path).await {
                Ok(manifest) => {
                    self.newest_start.set(manifest.unwrap_or_default().log_start.0);
                    break;
                }
                Err(TierError::Missing(_) | TierError::Damaged { .. }) => {}
                Err(TierError::Store(cause)) => return Err(Error::Unreachable(cause)),
            }
        }
        let has_expired = self.newest_start.get() >= entry.end.0;
        if has_expired {
            self.expired_end.update(|end| end.max(entry.end.0));
        }
        Ok(has_expired)
    }

    /// The first offsets that no object is about. Gaps of the log itself lie within objects.
    pub(super) fn hole(&self) -> Option<Range<i64>> {
        let mut pairs = self.objects.windows(2).map(|pair| pair[0].end.0..pair[1].start.0);
        pairs.find(|between| {
            !between.is_empty() && !self.lost.iter().any(|(lost, _)| lost.start == between.start)
        })
    }
}

async fn newest_manifest(
    store: &impl Store,
    path: &PartitionPath,
    names: &[String],
) -> Result<Manifest, TierError> {
    let newest = names.iter().filter_map(|name| Stamp::of_manifest(name)).max();
    // A file builds on the manifest of the revision before its own. Without that one, an older manifest would pass for the newest.
    let revisions = names.iter().filter_map(|name| Some(Stamp::of_file(name)?.revision));
    let built_on = revisions.filter(|it| *it > first_revision(claim_of(*it))).map(|it| it - 1).max();
    if let Some(lost) = built_on.filter(|revision| *revision > newest.unwrap_or_default().revision) {
        return Err(TierError::Missing(path.file(&format!("{lost:010}_*.manifest"))));
    }
    let Some(stamp) = newest else { return Ok(Manifest::default()) };
    Manifest::read(store, path, stamp).await
}

/// From the name of an object.
fn offsets_of(name: &str) -> Option<Range<i64>> {
    object_offsets(name).map(|it| it.start.0..it.end.0).filter(|range| !range.is_empty())
}
