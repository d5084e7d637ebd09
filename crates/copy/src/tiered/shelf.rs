//! Finds the tiered topics at a place, which is that of the brokers, the directory of one cluster in it, or that of one topic.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_protocol::ids::Uuid;
use ottla_protocol::text::{counted, printable};
use ottla_tier::{
    Lineage, OwnerMark, Schemas, Stamp, Store, StoreError, TierError, TopicDescription, TopicPath,
};

use super::PARALLEL_MAX;
use crate::cluster::schemas::StoredSchemas;
use crate::error::Error;

/// Only root may look into it, and many a mounted directory has one.
const LOST_AND_FOUND: &str = "lost+found";
const PARTITIONS_MAX: i32 = 1 << 20;

/// The topics of one cluster.
pub(crate) struct Shelf<S> {
    pub(super) store: Within<S>,
    place: String,
    /// Empty if it is part of the place.
    cluster_id: String,
    /// Several of one name are different topics or generations.
    pub(super) topics: BTreeMap<String, Vec<(TopicPath, TopicDescription)>>,
    /// Descriptions that are missing or damaged.
    pub(super) unnamed: Vec<TierError>,
}

impl<S: Store> Shelf<S> {
    pub(super) async fn find(store: S, place: &str) -> Result<Self, Error> {
        let (above, paths) = topic_paths(&store, place).await?;
        let cluster_id = paths.first().map(|path| path.cluster_id.clone()).unwrap_or_default();
        let store = Within { store, above, before_claim: None };
        let read = stream::iter(paths).map(async |path| (TopicDescription::read(&store, &path).await, path));
        let read: Vec<_> = read.buffered(PARALLEL_MAX).collect().await;
        let mut shelf =
            Self { store, place: place.to_owned(), cluster_id, topics: BTreeMap::new(), unnamed: Vec::new() };
        for (description, path) in read {
            match description {
                Ok(it) if (1..=PARTITIONS_MAX).contains(&it.partitions) => {
                    shelf.topics.entry(it.name.clone()).or_default().push((path, it));
                }
                Ok(it) => {
                    let why = format!("it names {} partitions", it.partitions);
                    shelf.unnamed.push(TierError::Damaged { name: path.description(), why });
                }
                Err(TierError::Store(cause)) => return Err(Error::Unreachable(cause)),
                Err(flaw) => shelf.unnamed.push(flaw),
            }
        }
        Ok(shelf)
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.topics.keys().cloned().collect()
    }

    /// Hides what was written from a claim on. Fails for a claim that was never made, which would hide nothing.
    pub(super) async fn rewind(&mut self, claim: i64) -> Result<(), Error> {
        let place = &self.place;
        let refusal = match OwnerMark::read(&self.store, &self.cluster_id).await {
            Ok(Some(mark)) if claim <= mark.claims => None,
            Ok(Some(mark)) if mark.claims == 0 => {
                Some(format!("{place} has never been claimed: omit --before-claim"))
            }
            Ok(Some(mark)) => {
                Some(format!("{place} has no claim {claim}: the number of its last claim is {}", mark.claims))
            }
            // A restore does not need the mark, which is outside the directory of a topic.
            Ok(None) | Err(_) => (!self.is_changed_by(claim).await?).then(|| {
                format!(
                    "{place} has no files from claim {claim} or a later one: check the number, or omit --before-claim to \
                     restore the newest records"
                )
            }),
        };
        if let Some(refusal) = refusal {
            return Err(Error::NotFound(refusal));
        }
        self.store.before_claim = Some(claim);
        Ok(())
    }

    /// Whether a partition had another history before this claim than it has now.
    async fn is_changed_by(&self, claim: i64) -> Result<bool, Error> {
        for (topic, _) in self.topics.values().flatten() {
            for index in self.partitions(topic).await? {
                let directory = topic.partition(index).directory();
                let names = self.store.store.files(self.store.name(&directory)).await.map_err(failed)?;
                let [now, before] = [None, Some(claim)].map(|claim| Lineage::newest(&names, claim));
                let mut stamps = names.iter().filter_map(|name| Stamp::of_file(name));
                if stamps.any(|stamp| now.contains(stamp) != before.contains(stamp)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// They are not found from the directory of one topic.
    pub(super) async fn schemas(&self) -> Result<StoredSchemas, TierError> {
        StoredSchemas::of_bucket(Schemas::read(&self.store, &self.cluster_id).await?)
            .map_err(|why| TierError::Damaged { name: Schemas::name(&self.cluster_id), why })
    }

    /// The indexes of the partitions that have files.
    pub(super) async fn partitions(&self, topic: &TopicPath) -> Result<Vec<i32>, Error> {
        let names = self.store.directories(&topic.directory()).await.map_err(failed)?;
        let index = |name: &String| name.parse().ok().filter(|index| (0..PARTITIONS_MAX).contains(index));
        Ok(names.iter().filter_map(index).collect())
    }

    /// A file or directory as the user names it.
    pub(super) fn address(&self, name: &str) -> String {
        below(&self.place, self.store.name(name))
    }

    /// What is wrong with a file. Fails if the file is not to blame.
    pub(super) fn flaw(&self, error: TierError) -> Result<String, Error> {
        match error {
            TierError::Missing(name) => Ok(format!("{} is missing", self.address(&name))),
            TierError::Damaged { name, why } => Ok(format!("{} is damaged: {why}", self.address(&name))),
            TierError::Store(cause) => Err(Error::Unreachable(cause)),
        }
    }
}

/// The beginning of the paths that is part of the place, and the paths.
async fn topic_paths(store: &impl Store, place: &str) -> Result<(String, Vec<TopicPath>), Error> {
    let nothing =
        |more: String| Error::NotFound(format!("there is no backup at {place}, and no tiered topic{more}"));
    // The place has just answered, so this is a directory that does not exist.
    let directories = store.directories("").await.map_err(|error| nothing(format!(": {error}")))?;

    let last_part = place.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let unknown = TopicPath { cluster_id: String::new(), topic_id: Uuid::ZERO, generation: 0 };
    let own = TopicPath::parse("", last_part).unwrap_or(unknown);
    let files = store.files("").await.map_err(failed)?;
    if files.iter().any(|name| own.description() == format!("{}/{name}", own.directory())) {
        return Ok((own.directory(), vec![own]));
    }
    let of_one_cluster = paths_in(store, "", &directories).await.map_err(failed)?;
    if !of_one_cluster.is_empty() {
        return Ok((String::new(), of_one_cluster));
    }

    let listed = stream::iter(directories.iter().filter(|name| *name != LOST_AND_FOUND))
        .map(async |name| Ok((name, paths_in(store, name, &store.directories(name).await?).await?)));
    let mut clusters: BTreeMap<_, _> = listed.buffered(PARALLEL_MAX).try_collect().await.map_err(failed)?;
    clusters.retain(|_, paths| !paths.is_empty());
    if clusters.len() > 1 {
        let each = clusters
            .iter()
            .map(|(name, paths)| format!("{} ({})", below(place, name), counted(paths.len(), "topic")));
        return Err(Error::Refused(format!(
            "{place} has the tiered topics of {} clusters: restore from one of {}",
            clusters.len(),
            each.collect::<Vec<_>>().join(", ")
        )));
    }
    clusters.pop_first().map(|(_, paths)| (String::new(), paths)).ok_or_else(|| nothing(String::new()))
}

/// The topics among these directories of a cluster. Azure's hierarchical namespace keeps the empty directories of deleted topics.
async fn paths_in(store: &impl Store, cluster: &str, names: &[String]) -> Result<Vec<TopicPath>, StoreError> {
    let found = stream::iter(names).map(async |name| {
        let Some(path) = TopicPath::parse(cluster, name) else { return Ok(None) };
        let directory = format!("{cluster}/{name}");
        has_files(store, directory.trim_start_matches('/')).await.map(|has_files| has_files.then_some(path))
    });
    let found: Vec<_> = found.buffered(PARALLEL_MAX).try_collect().await?;
    let mut paths = Vec::from_iter(found.into_iter().flatten());
    paths.sort();
    Ok(paths)
}

/// Whether a topic's directory or one of its partitions has a file.
async fn has_files(store: &impl Store, topic: &str) -> Result<bool, StoreError> {
    if !store.files(topic).await?.is_empty() {
        return Ok(true);
    }
    for partition in store.directories(topic).await? {
        if !store.files(&format!("{topic}/{partition}")).await?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn below(place: &str, name: &str) -> String {
    format!("{}/{}", place.trim_end_matches('/'), printable(name))
}

fn failed(error: StoreError) -> Error {
    Error::Unreachable(error.to_string())
}

/// Takes the names of the brokers' place to a place further down. A cluster's directory that is part of the place has no name.
/// Listings show one history of a partition: the newest.
pub(super) struct Within<S> {
    store: S,
    above: String,
    /// What was written from this claim on is hidden.
    before_claim: Option<i64>,
}

impl<S> Within<S> {
    fn name<'a>(&self, name: &'a str) -> &'a str {
        name.strip_prefix(&self.above).unwrap_or(name).trim_start_matches('/')
    }
}

impl<S: Store> Store for Within<S> {
    async fn read(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        let kept = self.before_claim.and_then(|claim| Schemas::before_claim(name, claim));
        self.store.read(self.name(kept.as_deref().unwrap_or(name)), bytes_max).await
    }

    async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        self.store.read_range(self.name(name), range).await
    }

    async fn files(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        let mut names = self.store.files(self.name(directory)).await?;
        let lineage = Lineage::newest(&names, self.before_claim);
        names.retain(|name| Stamp::of_file(name).is_none_or(|stamp| lineage.contains(stamp)));
        Ok(names)
    }

    async fn directories(&self, directory: &str) -> Result<Vec<String>, StoreError> {
        self.store.directories(self.name(directory)).await
    }

    async fn write(&self, _: &str, _: Bytes) -> Result<(), StoreError> {
        unreachable!("a restore changes nothing at its place")
    }

    async fn delete(&self, _: &[String]) -> Result<(), StoreError> {
        unreachable!("a restore changes nothing at its place")
    }
}
