//! The feed, through which brokers receive committed entries.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use ottla_cluster::image::{ApplyError, MetadataDelta, MetadataImage, MetadataRecord, RecordError};
use tokio::sync::{mpsc, oneshot, watch};

use crate::driver::Command;
use crate::leadership::Leadership;
use crate::limits::{
    FEED_BATCH_ENTRIES_MAX, FEED_ENTRIES_MAX, FEED_PARTITIONS_SHARE, FEED_RECORDS_MAX, RECORDS_PER_TURN,
};
use crate::remote::fallback::FeedWithFallback;
use crate::remote::feed::RemoteFeed;

/// A committed entry. One without records (a leader's first, a change of voters) only advances the index.
#[derive(Clone, Debug)]
pub struct FeedEntry {
    /// Its index in the log.
    pub index: i64,
    /// Whether it replaces all entries up to its index: then its records recreate the whole image. A follower gets such an entry when the
    /// log no longer reaches back to where it is.
    pub is_whole: bool,
    /// Its changes, to be applied together.
    pub records: Vec<MetadataRecord>,
    /// See [`FeedEntry::encoded`].
    encoded: OnceLock<Result<Vec<Bytes>, RecordError>>,
}

impl PartialEq for FeedEntry {
    fn eq(&self, other: &Self) -> bool {
        (self.index, self.is_whole, &self.records) == (other.index, other.is_whole, &other.records)
    }
}

impl FeedEntry {
    pub(crate) fn change(index: i64, records: Vec<MetadataRecord>) -> Self {
        Self { index, is_whole: false, records, encoded: OnceLock::new() }
    }

    /// A whole entry that has yet to get its records.
    pub(crate) fn begin_whole(index: i64) -> Self {
        Self { is_whole: true, ..Self::change(index, Vec::new()) }
    }

    /// An entry with the whole image. Raft's heartbeats get their turns meanwhile: a large one takes as long as an election timeout.
    pub(crate) async fn whole(image: &MetadataImage) -> Self {
        let mut whole = Self::begin_whole(image.index());
        let records: Box<dyn Iterator<Item = MetadataRecord> + Send + '_> = Box::new(image.to_records());
        for record in records {
            whole.records.push(record);
            if whole.records.len().is_multiple_of(RECORDS_PER_TURN) {
                tokio::task::yield_now().await;
            }
        }
        whole
    }

    /// Its records as they are sent. They are encoded once, however many brokers fetch them.
    pub(crate) fn encoded(&self) -> Result<Vec<Bytes>, RecordError> {
        self.encoded.get_or_init(|| self.records.iter().map(MetadataRecord::encode).collect()).clone()
    }
}

/// Why a feed ends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeedError {
    /// The coordinator has stopped.
    #[error("the coordinator has stopped")]
    Stopped,
    /// The coordinator has ended because of an error.
    #[error("the metadata log has failed: {0}")]
    Failed(String),
    /// Older entries could not be read from the log.
    #[error("the metadata log cannot be read: {0}")]
    Unreadable(String),
    /// The coordinator at this address belongs to another cluster.
    #[error("the coordinator at {address} belongs to cluster {found}, not to {own}")]
    OtherCluster {
        /// Its address.
        address: String,
        /// Its cluster.
        found: String,
        /// The cluster of this feed.
        own: String,
    },
}

/// What the driver publishes for all readers.
#[derive(Debug)]
pub(crate) struct PublishedMetadata {
    /// Index of the last committed entry.
    committed: watch::Sender<i64>,
    /// The present leadership.
    leadership: watch::Sender<Leadership>,
    /// Why the driver has ended, if that was because of an error.
    failure: OnceLock<String>,
    /// Keeps the image and the last entries consistent.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    image: MetadataImage,
    entries: VecDeque<Arc<FeedEntry>>,
    /// Number of records in `entries`.
    records: usize,
}

impl State {
    /// Adds an entry. Older entries are dropped beyond the limits, but the last one is always kept.
    fn push(&mut self, entry: FeedEntry) {
        if entry.is_whole {
            self.entries.clear();
            self.records = 0;
        }
        self.records += entry.records.len();
        self.entries.push_back(Arc::new(entry));
        let records_max = FEED_RECORDS_MAX.max(self.image.owned_partitions().sum / FEED_PARTITIONS_SHARE);
        while self.entries.len() > 1 && (self.entries.len() > FEED_ENTRIES_MAX || self.records > records_max)
        {
            let oldest = self.entries.pop_front().expect("there are at least two");
            self.records -= oldest.records.len();
        }
    }
}

impl PublishedMetadata {
    pub(crate) fn new(image: MetadataImage) -> Self {
        let (committed, _) = watch::channel(image.index());
        let (leadership, _) = watch::channel(Leadership::default());
        let state = Mutex::new(State { image, entries: VecDeque::new(), records: 0 });
        Self { committed, leadership, failure: OnceLock::new(), state }
    }

    /// Publishes committed entries and the image after them.
    pub(crate) fn publish(&self, image: MetadataImage, entries: Vec<FeedEntry>) {
        let index = image.index();
        let mut state = self.lock();
        state.image = image;
        for entry in entries {
            state.push(entry);
        }
        drop(state);
        self.committed.send_replace(index);
    }

    /// Sets the reason with which feeds will end. To be called before the queue is closed, which ends them.
    pub(crate) fn fail(&self, why: String) {
        self.failure.set(why).expect("a driver ends once");
    }

    fn end(&self) -> FeedError {
        self.failure.get().cloned().map_or(FeedError::Stopped, FeedError::Failed)
    }

    pub(crate) fn image(&self) -> MetadataImage {
        self.lock().image.clone()
    }

    pub(crate) fn partition_count(&self) -> usize {
        self.lock().image.owned_partitions().sum
    }

    pub(crate) fn set_leadership(&self, now: Leadership) {
        self.leadership.send_if_modified(|before| {
            let changed = *before != now;
            *before = now;
            changed
        });
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    pub(crate) fn committed(&self) -> watch::Receiver<i64> {
        self.committed.subscribe()
    }

    /// Entries from `from` on that are in memory; `None` when they have to be read from the log.
    pub(crate) fn recent(&self, from: i64) -> Option<Vec<Arc<FeedEntry>>> {
        let state = self.lock();
        let first = state.entries.front()?;
        // A whole entry replaces all entries before it.
        let from = if first.is_whole { from.max(first.index) } else { from };
        let skip = usize::try_from(from.checked_sub(first.index)?).ok()?;
        Some(state.entries.iter().skip(skip).take(FEED_BATCH_ENTRIES_MAX).cloned().collect())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An endless feed of committed entries in order, from the coordinator in this process, or over the network from any coordinator that can
/// be reached.
#[derive(Debug)]
pub struct MetadataFeed {
    source: Source,
}

#[derive(Debug)]
enum Source {
    Local(Box<FeedWithFallback>),
    Remote(Box<RemoteFeed>),
}

impl MetadataFeed {
    /// Index of the next entry.
    #[must_use]
    pub fn next_index(&self) -> i64 {
        match &self.source {
            Source::Local(feed) => feed.next_index(),
            Source::Remote(feed) => feed.next_index(),
        }
    }

    /// Waits until there is at least one entry, and returns the available ones in order. There is no gap before an entry unless it is
    /// whole ([`FeedEntry::is_whole`]). Cancel-safe: entries that were not returned come with the next call. Over the network it waits
    /// while no coordinator can be reached.
    ///
    /// # Errors
    /// When the coordinator in this process has ended and all entries were returned, the log cannot be read, a record needs a newer
    /// program, or a coordinator of another cluster answers.
    pub async fn next(&mut self) -> Result<Vec<Arc<FeedEntry>>, FeedError> {
        match &mut self.source {
            Source::Local(feed) => feed.next().await,
            Source::Remote(feed) => feed.next().await,
        }
    }
}

impl From<FeedWithFallback> for MetadataFeed {
    fn from(feed: FeedWithFallback) -> Self {
        Self { source: Source::Local(Box::new(feed)) }
    }
}

impl From<RemoteFeed> for MetadataFeed {
    fn from(feed: RemoteFeed) -> Self {
        Self { source: Source::Remote(Box::new(feed)) }
    }
}

/// The feed of the coordinator in this process.
#[derive(Debug)]
pub(crate) struct LocalFeed {
    pub(crate) next: i64,
    published: Arc<PublishedMetadata>,
    committed: watch::Receiver<i64>,
    queue: mpsc::Sender<Command>,
}

impl LocalFeed {
    pub(crate) fn new(from: i64, published: Arc<PublishedMetadata>, queue: mpsc::Sender<Command>) -> Self {
        let committed = published.committed();
        Self { next: from.max(0), published, committed, queue }
    }

    /// Waits until the next entry is committed or the driver has ended, so that [`LocalFeed::next`] returns without waiting for either.
    /// Cancel-safe.
    pub(crate) async fn wait(&mut self) {
        let next = self.next;
        tokio::select! {
            _ = self.committed.wait_for(move |committed| *committed >= next) => {}
            () = self.queue.closed() => {}
        }
    }

    /// See [`MetadataFeed::next`].
    pub(crate) async fn next(&mut self) -> Result<Vec<Arc<FeedEntry>>, FeedError> {
        loop {
            let committed = *self.committed.borrow_and_update();
            if committed >= self.next {
                let entries = self.take().await?;
                if let Some(last) = entries.last() {
                    self.next = last.index + 1;
                    return Ok(entries);
                }
            }
            tokio::select! {
                changed = self.committed.changed() => changed.map_err(|_| self.published.end())?,
                () = self.queue.closed() => {
                    // The driver ends after its last publication.
                    if *self.committed.borrow() < self.next {
                        return Err(self.published.end());
                    }
                }
            }
        }
    }

    async fn take(&self) -> Result<Vec<Arc<FeedEntry>>, FeedError> {
        if let Some(entries) = self.published.recent(self.next) {
            return Ok(entries);
        }
        let (reply, answer) = oneshot::channel();
        let read = Command::Read { from: self.next, reply };
        self.queue.send(read).await.map_err(|_| self.published.end())?;
        answer.await.map_err(|_| self.published.end())?
    }
}

/// A broker's own image, kept up to date from a feed.
#[derive(Clone, Debug, Default)]
pub struct ImageReplica {
    image: MetadataImage,
}

impl ImageReplica {
    /// Starts with an image; the feed has to start at [`ImageReplica::next_index`].
    #[must_use]
    pub fn new(image: MetadataImage) -> Self {
        Self { image }
    }

    /// Index of the next entry that it needs.
    #[must_use]
    pub fn next_index(&self) -> i64 {
        self.image.index() + 1
    }

    /// The image as it is now.
    #[must_use]
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Applies entries and returns the image with their combined changes. Entries that were applied already are skipped.
    ///
    /// # Errors
    /// When a record does not fit: this replica must not be used afterwards.
    pub fn apply(
        &mut self,
        entries: &[Arc<FeedEntry>],
    ) -> Result<(MetadataImage, MetadataDelta), ApplyError> {
        let before = entries.iter().any(|entry| entry.is_whole).then(|| self.image.clone());
        let mut delta = MetadataDelta::default();
        for entry in entries {
            if entry.index < self.next_index() {
                continue;
            }
            if entry.is_whole {
                self.image = MetadataImage::default();
            }
            for record in &entry.records {
                self.image.apply(record, &mut delta)?;
            }
            self.image.set_index(entry.index);
        }
        if let Some(before) = before {
            delta = MetadataDelta::between(&before, &self.image);
        }
        Ok((self.image.clone(), delta))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use ottla_protocol::generated::records::{PartitionRecord, TopicRecord};
    use ottla_protocol::ids::Uuid;

    use super::*;

    fn image_with(partitions: usize) -> MetadataImage {
        let (mut image, topic_id) = (MetadataImage::default(), Uuid([7; 16]));
        let topic: MetadataRecord = TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into();
        let partition =
            |partition_id| PartitionRecord { topic_id, partition_id, ..Default::default() }.into();
        for record in std::iter::once(topic).chain((0..).take(partitions).map(partition)) {
            image.apply(&record, &mut MetadataDelta::default()).unwrap();
        }
        image
    }

    #[tokio::test]
    async fn a_large_image_becomes_an_entry_in_several_turns() {
        let image = image_with(RECORDS_PER_TURN);
        assert!(FeedEntry::whole(&image).now_or_never().is_none());
        assert!(FeedEntry::whole(&image).await.records.into_iter().eq(image.to_records()));
    }

    #[test]
    fn a_large_cluster_keeps_larger_entries_in_memory() {
        let count = FEED_RECORDS_MAX + 1;
        for (partitions, is_kept) in [(count, false), (count * FEED_PARTITIONS_SHARE, true)] {
            let (image, published) =
                (image_with(partitions), PublishedMetadata::new(MetadataImage::default()));
            let large = FeedEntry::change(0, image.to_records().take(count).collect());
            published.publish(image, vec![large, FeedEntry::change(1, Vec::new())]);
            assert_eq!(published.recent(0).is_some(), is_kept);
        }
    }

    /// A node that was far behind has a snapshot instead of a log, and no entries after it.
    #[tokio::test]
    async fn an_entry_that_is_whole_is_for_all_who_lack_something_before_it() {
        let mut image = MetadataImage::default();
        image.set_index(7);
        let published = PublishedMetadata::new(MetadataImage::default());
        published.publish(image.clone(), vec![FeedEntry::whole(&image).await]);
        let indexes = |from| -> Option<Vec<i64>> {
            Some(published.recent(from)?.iter().map(|entry| entry.index).collect())
        };
        assert_eq!([0, 3, 7, 8].map(indexes), [Some(vec![7]), Some(vec![7]), Some(vec![7]), Some(vec![])]);
    }
}
