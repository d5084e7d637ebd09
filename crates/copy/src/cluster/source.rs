//! A running Kafka or Ottla as the source of a copy. It gets no request that changes anything.

mod primary;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use ottla_client_sdk::internals::{Attempts, CollectMap as _};
use ottla_client_sdk::{Client, ErrorCode, Uuid};

use self::primary::Described;
use super::brokers::{Brokers, KnownTopic, Side};
use super::offsets::positions::PositionReader;
use super::skipping::end_of_damage;
use super::{catalog, fetch};
use crate::ends::Source;
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Catalog, Cut, Partition, Position, Run, Tenure, Topic};
use crate::options::Selection;
use crate::report::Note;

/// How long a new leader may take to raise its high watermark to that of the old one.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);
/// An estimate is not worth a longer wait.
const SIZES_WAIT_MAX: Duration = Duration::from_secs(10);

type Skipped = Vec<Range<i64>>;

pub(crate) struct ClusterSource<'a> {
    brokers: Brokers,
    selection: &'a Selection,
    positions: PositionReader,
    /// See [`Catalog::groups`].
    groups: RefCell<BTreeSet<String>>,
    /// Whether the catalog leaves out topics that the user may not read, instead of failing.
    is_lenient: bool,
    described: RefCell<Described>,
    /// What `bounds` has returned last, by origin.
    last_bounds: RefCell<BTreeMap<String, Vec<Bounds>>>,
    /// What could not be read, by origin and partition.
    skipped: RefCell<BTreeMap<(String, i32), Skipped>>,
}

impl<'a> ClusterSource<'a> {
    pub(crate) fn new(client: &Client, selection: &'a Selection) -> Self {
        let mut brokers = Brokers::new(client, Side::Source);
        brokers.skips_damage = selection.skips_damage;
        Self {
            brokers,
            selection,
            positions: PositionReader::default(),
            groups: RefCell::default(),
            is_lenient: false,
            described: RefCell::default(),
            last_bounds: RefCell::default(),
            skipped: RefCell::default(),
        }
    }

    /// The end of a skipped range that overlaps these offsets.
    fn skipped_end(&self, partition: Partition<'_>, offsets: Range<i64>) -> Option<i64> {
        let skipped = self.skipped.borrow();
        let ranges = skipped.get(&(partition.topic.origin.clone(), partition.index))?;
        ranges.iter().find(|it| it.start < offsets.end && offsets.start < it.end).map(|it| it.end)
    }

    fn has_shrunk(&self, topic: &Topic, bounds: &[Bounds]) -> bool {
        let last = self.last_bounds.borrow();
        last.get(&topic.origin).into_iter().flatten().zip(bounds).any(|(last, now)| now.end < last.end)
    }
}

#[async_trait(?Send)]
impl Source for ClusterSource<'_> {
    async fn catalog(&self) -> Result<Catalog, Error> {
        let mut catalog = catalog::read(&self.brokers.client, self.selection, self.is_lenient).await?;
        catalog.groups.clone_from(&self.groups.borrow());
        if self.selection.skips_damage {
            // This finds the partitions that the catalog, and so the backup, has to name.
            self.bounds(&catalog.topics).await?;
        }
        for place in self.brokers.unopened.borrow().iter() {
            catalog.has_damage = true;
            catalog.offline.push((place.topic.to_string(), place.partition));
            catalog.notes.push(Note::new(
                format!("partition {}-{}", place.topic, place.partition),
                "all its offsets are missing in this backup, since it was offline",
                "start its brokers or repair its log, and back up again; earlier backups still contain its previous records",
            ));
        }
        Ok(catalog)
    }

    fn tenure(&self, partition: Partition<'_>) -> Option<Tenure> {
        self.brokers.tenure(known(partition.topic).log(partition.index))
    }

    async fn positions(&self, topics: &[Topic]) -> Result<(Vec<Position>, Vec<Note>), Error> {
        let (positions, notes) = self.positions.read(&self.brokers.client, self.selection, topics).await?;
        let groups: BTreeSet<&String> = positions.iter().map(|it| &it.group).collect();
        self.groups.replace(groups.into_iter().cloned().collect());
        Ok((positions, notes))
    }

    async fn bounds(&self, topics: &[Topic]) -> Result<ByPartition<Bounds>, Error> {
        let known: Vec<_> = topics.iter().map(known).collect();
        let mut attempts = Attempts::new("looking up offsets", CATCH_UP_MAX);
        let bounds = loop {
            let bounds = self.brokers.bounds(&known).await?;
            let shrunk = topics.iter().zip(&bounds).position(|(topic, now)| self.has_shrunk(topic, now));
            let Some(at) = shrunk else { break bounds };
            // If it stays lower, the source has lost records, which the comparison reports.
            if attempts.pause(known[at].log(0).error(ErrorCode::OffsetNotAvailable, None)).await.is_err() {
                break bounds;
            }
        };
        let origins = topics.iter().map(|topic| topic.origin.clone());
        *self.last_bounds.borrow_mut() = origins.zip(bounds.iter().cloned()).collect_map();
        Ok(topics.iter().map(|topic| topic.name.clone()).zip(bounds).collect_map())
    }

    fn cuts(&self) -> Option<ByPartition<Cut>> {
        None
    }

    async fn sizes(&self, topics: &[Topic]) -> ByPartition<u64> {
        let zeros = |topic: &Topic| (topic.name.clone(), topic.each_partition().map(|_| 0).collect());
        let mut sizes: ByPartition<u64> = topics.iter().map(zeros).collect_map();
        let admin = self.brokers.client.admin();
        // The user may lack the right to describe the cluster.
        let Ok(Ok(directories)) =
            tokio::time::timeout(SIZES_WAIT_MAX, admin.describe_log_directories()).await
        else {
            return sizes;
        };
        // The two tiers overlap, so the larger one stands for the log.
        let parts =
            directories.into_iter().flat_map(|directory| [directory.replicas, directory.remote_sizes]);
        for (place, bytes) in parts.flatten() {
            let of_topic = sizes.get_mut(place.topic.as_str());
            if let Some(size) = of_topic.and_then(|all| all.get_mut(usize::try_from(place.partition).ok()?)) {
                *size = u64::try_from(bytes).unwrap_or(0).max(*size);
            }
        }
        sizes
    }

    async fn read(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        let is_tiered = partition.topic.is_tiered();
        let log = known(partition.topic).log(partition.index);
        let nothing = |next: i64| Run { next: next.min(until), ..Run::default() };
        if let Some(end) = self.skipped_end(partition, from..from + 1) {
            return Ok(nothing(end));
        }
        let read = async || fetch::read(&self.brokers, log, from, until, is_tiered).await;
        match read().await {
            Err(error) if self.selection.skips_damage && error.is_unreadable() => {}
            read => return read,
        }
        let is_readable = async |offset| fetch::is_readable(&self.brokers, log, offset, is_tiered).await;
        let end = end_of_damage(from, until, &is_readable).await?;
        // It was an outage that is over, or retention has passed the offset.
        if is_readable(from).await? {
            return read().await;
        }
        let key = (partition.topic.origin.clone(), partition.index);
        self.skipped.borrow_mut().entry(key).or_default().push(from..end);
        Ok(nothing(end))
    }

    fn has_skipped(&self, partition: Partition<'_>, offsets: Range<i64>) -> bool {
        self.skipped_end(partition, offsets).is_some()
    }
}

/// The topic on the cluster that it was read from.
pub(super) fn known(topic: &Topic) -> KnownTopic<'_> {
    let id = topic.origin.rsplit('/').next().filter(|id| *id != topic.name).and_then(Uuid::parse);
    KnownTopic { name: &topic.name, id: id.unwrap_or(Uuid::ZERO), partitions: topic.partitions }
}
