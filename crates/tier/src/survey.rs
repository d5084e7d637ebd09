//! Finds the objects of a partition's committed log. Where the manifest or a page is lost, a listing and the objects themselves tell.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_protocol::ids::{LeaderEpoch, Offset};

use crate::entry::ObjectEntry;
use crate::lineage::Lineage;
use crate::manifest::Manifest;
use crate::names::{PartitionPath, Stamp, object_offsets};
use crate::object::ParsedObject;
use crate::store::{Store, TierError, unless_failed};
use crate::successor::Added;

/// What the metadata has committed of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Committed {
    pub stamp: Stamp,
    pub log_start: Offset,
    pub end: Offset,
    pub end_epoch: LeaderEpoch,
    /// The time from which the oldest object's retention counts.
    pub oldest_ms: i64,
}

#[derive(Debug, Default)]
pub struct ObjectSurvey {
    /// From the log start to the committed end, with placeholders for the offsets of which nothing was found.
    pub objects: Vec<Added>,
    /// The bare names of the partition's files.
    pub files: BTreeSet<String>,
    /// What is wrong with the manifest and its pages.
    pub flaws: Vec<TierError>,
    /// The bare names of two objects that have different records at one offset. It is unknown which of them was committed.
    pub conflict: Option<(String, String)>,
    /// The number of files that another copy of the cluster has written.
    pub other_files: usize,
    /// Whether such a copy has continued from the committed manifest, and no claim has come since.
    pub is_overtaken: bool,
}

impl ObjectSurvey {
    /// Fails only if a request does.
    pub async fn of(
        store: &impl Store,
        path: &PartitionPath,
        committed: &Committed,
    ) -> Result<Self, TierError> {
        let directory = path.directory();
        let names = store.files(&directory).await.map_err(|error| TierError::of_store(&directory, error))?;
        let lineage = Lineage::of(committed.stamp.revision, &names);
        let newest = names.iter().filter_map(|name| Stamp::of_manifest(name)).max();
        let manifest = unless_failed(Manifest::read(store, path, committed.stamp).await)?;
        // Files of the next revision are an upload under way, unless a sweep has followed them.
        let next = committed.stamp.revision + 1;
        let is_swept = manifest.is_err() && newest.is_some_and(|newest| newest.revision >= next);
        let stamps = names.iter().filter_map(|name| Stamp::of_file(name));
        let others: Vec<_> =
            stamps.filter(|it| !lineage.contains(*it) && (it.revision != next || is_swept)).collect();
        let mut survey = Self {
            files: names.into_iter().collect(),
            other_files: others.len(),
            is_overtaken: others.iter().any(|other| other.revision >= next),
            ..Self::default()
        };
        let mut search = Search { store, path, committed, lineage, known: BTreeMap::new() };
        match manifest {
            Ok(manifest) => survey.follow(&manifest, &search).await?,
            Err(flaw) => {
                survey.flaws.push(flaw);
                if let Some(newest) = newest {
                    search.learn_from(newest).await?;
                }
                survey.fill(committed.log_start..committed.end, &search).await?;
            }
        }
        survey.objects.retain(|object| object.entry.end > committed.log_start);
        Ok(survey)
    }

    async fn follow(
        &mut self,
        manifest: &Manifest,
        search: &Search<'_, impl Store>,
    ) -> Result<(), TierError> {
        for (index, part) in manifest.parts().iter().enumerate() {
            let entries = match unless_failed(manifest.entries(search.store, search.path, index).await)? {
                Ok(entries) => entries,
                Err(flaw) => {
                    self.flaws.push(flaw);
                    self.fill(part.start..part.end, search).await?;
                    continue;
                }
            };
            for entry in entries.iter() {
                if !entry.is_placeholder() {
                    self.objects.push(with_epochs(manifest, entry));
                } else if self.fill(entry.start..entry.end, search).await? {
                    let why = format!("it lacks objects from offset {} on that are back", entry.start);
                    self.flaws.push(TierError::damaged(&search.path.manifest(manifest.stamp), why));
                }
            }
        }
        Ok(())
    }

    /// Adds the objects that the listing has for `offsets`. Returns whether there are any.
    async fn fill(
        &mut self,
        offsets: Range<Offset>,
        search: &Search<'_, impl Store>,
    ) -> Result<bool, TierError> {
        let Committed { log_start, end, end_epoch, oldest_ms, .. } = *search.committed;
        // The log may begin within its first object.
        let start_min = if offsets.start <= log_start { Offset(0) } else { offsets.start };
        let mut next = offsets.start.max(log_start);
        let mut found = Vec::new();
        for name in &self.files {
            let fits = object_offsets(name)
                .is_some_and(|own| own.start >= start_min && own.end > next && own.end <= offsets.end);
            if fits && Stamp::of_file(name).is_some_and(|stamp| search.lineage.contains(stamp)) {
                found.extend(search.describe(name).await?);
            }
        }
        found.sort_by_key(|object| (object.entry.end, object.entry.has_ending(), object.entry.stamp));
        if self.conflict.is_none() {
            self.conflict = search.find_conflict(&found).await?;
        }
        let lost = |offsets: Range<Offset>| {
            let epochs = Vec::from_iter((offsets.end == end).then_some((end_epoch, offsets.start)));
            (!offsets.is_empty())
                .then(|| Added { entry: ObjectEntry::placeholder(offsets, oldest_ms), epochs })
        };
        for object in widest_cover(&found) {
            self.objects.extend(lost(next..object.entry.start));
            self.objects.push(object.clone());
            next = object.entry.end;
        }
        self.objects.extend(lost(next..offsets.end));
        Ok(!found.is_empty())
    }
}

struct Search<'a, S> {
    store: &'a S,
    path: &'a PartitionPath,
    committed: &'a Committed,
    lineage: Lineage,
    /// The objects that need not be read, by their bare names.
    known: BTreeMap<String, Added>,
}

impl<S: Store> Search<'_, S> {
    /// Objects never change, so any manifest describes them, also one of another history.
    async fn learn_from(&mut self, stamp: Stamp) -> Result<(), TierError> {
        let Ok(manifest) = unless_failed(Manifest::read(self.store, self.path, stamp).await)? else {
            return Ok(());
        };
        for index in 0..manifest.parts().len() {
            let entries =
                unless_failed(manifest.entries(self.store, self.path, index).await)?.unwrap_or_default();
            let whole = entries.iter().filter(|entry| entry.start >= manifest.log_start);
            self.known.extend(whole.map(|entry| (entry.name(), with_epochs(&manifest, entry))));
        }
        Ok(())
    }

    /// `None` if the object is damaged.
    async fn describe(&self, name: &str) -> Result<Option<Added>, TierError> {
        if let Some(known) = self.known.get(name) {
            return Ok(Some(known.clone()));
        }
        Ok(self.read(name).await?.map(|object| {
            let epochs = object
                .headers()
                .map(|it| (it.partition_leader_epoch, it.base_offset.max(object.entry.start)));
            let mut epochs: Vec<_> = epochs.filter(|(epoch, _)| *epoch >= LeaderEpoch(0)).collect();
            epochs.dedup_by_key(|(epoch, _)| *epoch);
            Added { entry: object.entry, epochs }
        }))
    }

    async fn read(&self, name: &str) -> Result<Option<ParsedObject>, TierError> {
        Ok(unless_failed(ParsedObject::read(self.store, self.path, name).await)?.ok())
    }

    /// Failed uploads leave objects that overlap, mostly with the same batches. `objects` are sorted by their ends.
    async fn find_conflict(&self, objects: &[Added]) -> Result<Option<(String, String)>, TierError> {
        for (index, later) in objects.iter().enumerate() {
            for earlier in &objects[count_before(objects, index)..index] {
                let shared = earlier.entry.start.max(later.entry.start)..earlier.entry.end;
                let names = (earlier.entry.name(), later.entry.name());
                let batches = |object: ParsedObject| {
                    let headers = object
                        .headers()
                        .filter(|it| it.next_offset() > shared.start && it.base_offset < shared.end);
                    headers.collect::<Vec<_>>()
                };
                let (one, other) =
                    (self.read(&names.0).await?.map(batches), self.read(&names.1).await?.map(batches));
                if one.zip(other).is_some_and(|(one, other)| one != other) {
                    return Ok(Some(names));
                }
            }
        }
        Ok(None)
    }
}

/// How many of `objects`, which are sorted by their ends, lie wholly before the one at `index`.
fn count_before(objects: &[Added], index: usize) -> usize {
    objects[..index].partition_point(|earlier| earlier.entry.end <= objects[index].entry.start)
}

/// Those of `objects` that cover the most offsets without overlapping (weighted interval scheduling). In a tie, later ones win.
fn widest_cover(objects: &[Added]) -> Vec<&Added> {
    let with = |covered: &[i64], index: usize| {
        covered[count_before(objects, index)] + (objects[index].entry.end.0 - objects[index].entry.start.0)
    };
    // By the number of objects that are considered.
    let mut covered = vec![0];
    for index in 0..objects.len() {
        covered.push(with(&covered, index).max(covered[index]));
    }
    let (mut chosen, mut count) = (Vec::new(), objects.len());
    while let Some(index) = count.checked_sub(1) {
        let is_chosen = with(&covered, index) == covered[count];
        chosen.extend(is_chosen.then_some(&objects[index]));
        count = if is_chosen { count_before(objects, index) } else { index };
    }
    chosen.reverse();
    chosen
}

fn with_epochs(manifest: &Manifest, entry: &ObjectEntry) -> Added {
    let first = manifest.epoch_at(entry.start).map(|epoch| (epoch, entry.start));
    let later = manifest.epochs().iter().filter(|(_, start)| entry.start < *start && *start < entry.end);
    Added { entry: *entry, epochs: first.into_iter().chain(later.copied()).collect() }
}
