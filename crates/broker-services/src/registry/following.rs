//! Keeps this broker's copy of the registry. It is read from the leader of `_schemas`, even where this broker has a replica: only the leader
//! knows the end.
//!
//! Each leader epoch is read from the topic's start. After an unclean election the log may have other records at offsets that were read, and
//! be as long as before; the metadata does not remember which elections were unclean.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, RwLock};

use ottla_broker_clients::clock::now_ms;
use ottla_broker_coordination::share::batches::read_exact;
use ottla_broker_replicas::disks::slow::blocking;
use ottla_broker_replicas::partitions::reading::LogReader;
use ottla_cluster::image::TopicImage;
use ottla_partition::Partition;
use ottla_partition::read::{ReadFrom, ReadLimits};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::generated::call_registry::{CallRegistryRequest, CallRegistryResponse, RegistryFetch};
use ottla_protocol::ids::{LeaderEpoch, Offset, Uuid};
use ottla_protocol::records::{Batch, BatchError, DecompressLimit};
use ottla_registry::{Registry, TOPIC};
use tokio::time::{sleep, timeout};

use super::lost_ids::SEEN_IDS;
use super::{SchemaRegistry, Unavailable};
use crate::limits::{REGISTRY_CATCH_UP_MAX, REGISTRY_FETCH_BYTES, REGISTRY_FOLLOW_PERIOD, REGISTRY_PAUSE};

/// Up to where a topic is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// Zero while there is no topic.
    pub topic_id: Uuid,
    pub leader_epoch: LeaderEpoch,
    pub next: Offset,
}

/// The state that the records before a position build.
#[derive(Clone)]
pub(super) struct Followed {
    pub registry: Registry,
    pub position: Position,
}

#[derive(Default)]
pub(super) struct Following {
    /// The state at the end of the last round that has reached the log's end. A leaf.
    published: RwLock<Option<Arc<Followed>>>,
    /// Held during a round of reading.
    reader: tokio::sync::Mutex<Reader>,
    rounds_begun: AtomicU64,
    is_failing: AtomicBool,
    /// Set when the task that follows is started.
    task: OnceLock<()>,
}

#[derive(Default)]
struct Reader {
    /// It outlasts a round that is cancelled, so that a long topic is loaded in the end.
    partial: Option<Followed>,
    /// The last round that was finished, with its number.
    last: Option<(u64, Result<Arc<Followed>, Unavailable>)>,
}

impl Following {
    /// Whether the last attempt to catch up has failed.
    pub(super) fn is_failing(&self) -> bool {
        self.is_failing.load(Ordering::Relaxed)
    }

    pub(super) fn published(&self) -> Option<Arc<Followed>> {
        self.published.read().expect("no code panics while it holds the state").clone()
    }
}

impl SchemaRegistry {
    /// What this broker has read, without waiting; `None` until it is loaded. From the first call on, it is kept up to date.
    pub fn current(self: &Arc<Self>) -> Option<Registry> {
        self.follow();
        let topic_id = self.partitions.image().topic_by_name(TOPIC).map_or(Uuid::ZERO, |topic| topic.id);
        // In a topic that was made anew, the same ids mean other schemas.
        let followed = self.following.published().filter(|it| it.position.topic_id == topic_id);
        followed.map(|followed| followed.registry.clone())
    }

    /// A state with all that any broker had acknowledged before this call. It is empty if there is no topic.
    pub async fn catch_up(self: &Arc<Self>) -> Result<Registry, Unavailable> {
        self.latest().await.map(|followed| followed.registry.clone())
    }

    /// See [`Self::catch_up`].
    pub(super) async fn latest(self: &Arc<Self>) -> Result<Arc<Followed>, Unavailable> {
        self.follow();
        if let Some(followed) = self.following.published().filter(|it| self.ends_here_at(it.position)) {
            return Ok(followed);
        }
        let attempts = async {
            loop {
                match self.share_round().await {
                    Err(Unavailable::NoLeader) => sleep(REGISTRY_PAUSE).await,
                    outcome => return outcome,
                }
            }
        };
        let outcome = timeout(REGISTRY_CATCH_UP_MAX, attempts).await.unwrap_or(Err(Unavailable::NoLeader));
        self.following.is_failing.store(outcome.is_err(), Ordering::Relaxed);
        outcome
    }

    /// Starts the task that reads what is new, unless it runs. Requests report what keeps it from that.
    pub(super) fn follow(self: &Arc<Self>) {
        self.following.task.get_or_init(|| {
            let this = self.clone();
            self.peers.spawn(async move {
                loop {
                    let exists = this.partitions.image().topic_by_name(TOPIC).is_some();
                    let is_empty =
                        this.following.published().is_some_and(|it| it.position.topic_id.is_zero());
                    if (exists || !is_empty)
                        && let Ok(followed) = this.latest().await
                    {
                        // An empty topic may have been created for a copy, which has yet to close it and to align its settings.
                        let has_records = followed.position.next > Offset(0);
                        if has_records && this.partitions.config.registry.address.is_some() {
                            this.take_over().await;
                        }
                        this.look_for_lost_ids(&followed).await;
                    }
                    sleep(REGISTRY_FOLLOW_PERIOD).await;
                }
            });
        });
    }

    /// Nothing is read until the result is dropped. For tests.
    pub async fn pause_reading(&self) -> impl Sized {
        self.following.reader.lock().await
    }

    /// The outcome of a round that has begun after this call. All who wait during one round share the next.
    async fn share_round(&self) -> Result<Arc<Followed>, Unavailable> {
        let begun = self.following.rounds_begun.load(Ordering::SeqCst);
        let mut reader = self.following.reader.lock().await;
        if let Some((_, outcome)) = reader.last.as_ref().filter(|(number, _)| *number > begun) {
            return outcome.clone();
        }
        let number = self.following.rounds_begun.fetch_add(1, Ordering::SeqCst) + 1;
        let outcome = self.read_to_end(&mut reader.partial).await.map(Arc::new);
        if let Ok(followed) = &outcome {
            self.partitions.metrics.registry.set_size(followed.registry.size());
            *self.following.published.write().expect("no code panics while it holds the state") =
                Some(followed.clone());
        }
        self.following.is_failing.store(outcome.is_err(), Ordering::Relaxed);
        reader.last = Some((number, outcome.clone()));
        outcome
    }

    async fn read_to_end(&self, partial: &mut Option<Followed>) -> Result<Followed, Unavailable> {
        let begin = |topic_id, leader_epoch| {
            self.remember_ids();
            Followed {
                registry: Registry::new(self.partitions.config.registry.limits),
                position: Position { topic_id, leader_epoch, next: Offset(0) },
            }
        };
        let Some(topic) = self.topic().await? else {
            return Ok(partial.insert(begin(Uuid::ZERO, LeaderEpoch::NONE)).clone());
        };
        let leader_epoch = topic.partitions[0].leader_epoch;
        partial.take_if(|it| (it.position.topic_id, it.position.leader_epoch) != (topic.id, leader_epoch));
        let followed = partial.get_or_insert_with(|| begin(topic.id, leader_epoch));
        let mut wanted = i64::MAX;
        while followed.position.next.0 < wanted {
            let from = followed.position.next.0;
            let fetched = self.fetch(&topic, from).await?;
            if fetched.end_offset < from {
                tracing::warn!(
                    from,
                    to = fetched.end_offset,
                    "{TOPIC} has lost records: the schema registry reads it anew"
                );
                *followed = begin(topic.id, leader_epoch);
                continue;
            }
            wanted = wanted.min(fetched.end_offset);
            if !fetched.body.is_empty() {
                let mut registry = followed.registry.clone();
                blocking(|| self.apply(&mut registry, &fetched.body, from))
                    .map_err(|error| Unavailable::Store(error.to_string()))?;
                followed.registry = registry;
            }
            if fetched.next_offset <= from && from < wanted {
                return Err(Unavailable::NoLeader);
            }
            followed.position.next = Offset(fetched.next_offset);
        }
        Ok(followed.clone())
    }

    fn apply(&self, registry: &mut Registry, mut batches: &[u8], from: i64) -> Result<(), BatchError> {
        while !batches.is_empty() {
            let batch = Batch::parse(batches)?;
            batch.verify_crc()?;
            batches = &batches[batch.header().size_bytes()..];
            let mut records = batch.records(DecompressLimit::STORED)?;
            while let Some(record) = records.next_record()? {
                let offset = batch.header().offset_of_delta(record.offset_delta).0;
                if offset >= from
                    && let Err(why) = registry.apply(offset, record.key, record.value)
                {
                    self.partitions.metrics.registry.skipped_records.add(1);
                    self.warn(
                        "the schema registry skips a record",
                        &format_args!("offset {offset} of {TOPIC}: {why}"),
                    );
                }
            }
        }
        Ok(())
    }

    async fn fetch(&self, topic: &TopicImage, offset: i64) -> Result<CallRegistryResponse, Unavailable> {
        let (leader, fetch) =
            (topic.partitions[0].leader, RegistryFetch { topic_id: topic.id, offset, ..Default::default() });
        if leader.0 == self.partitions.config.node_id {
            return Ok(self.serve_fetch(&fetch).await?);
        }
        let request = CallRegistryRequest { fetch: Some(fetch), ..Default::default() };
        self.ask((TOPIC, 0), leader, request).await?.ok_or(Unavailable::NoLeader)
    }

    /// Answers another broker.
    pub async fn serve_peer(
        self: &Arc<Self>,
        fetch: &RegistryFetch,
    ) -> Result<CallRegistryResponse, ErrorCode> {
        if fetch.offset == SEEN_IDS {
            return Ok(self.tell_seen_ids(fetch.topic_id));
        }
        // Also a leader that has no use for the schemas itself looks for lost ids.
        self.follow();
        self.serve_fetch(fetch).await
    }

    /// Some of the committed batches from an offset on, without markers and aborted ones.
    pub async fn serve_fetch(&self, fetch: &RegistryFetch) -> Result<CallRegistryResponse, ErrorCode> {
        let partition = self.led(fetch.topic_id)?;
        let begun = self.partitions.begin_reads(&mut std::iter::once(&partition));
        let pass = begun.await;
        let (start, end) = self.bounds(&partition)?;
        let from = Offset(fetch.offset).max(start);
        let mut response =
            CallRegistryResponse { end_offset: end.0, next_offset: end.0, ..Default::default() };
        if from >= end {
            return Ok(response);
        }
        let limits = ReadLimits { max_bytes: REGISTRY_FETCH_BYTES, at_least_one_batch: true };
        let (read, awaited) = reader(&partition).read(&pass, from, limits).map_err(|error| error.code())?;
        // A user may have made the topic, and tiered it. The load goes on, and the caller asks again.
        if let Some(awaited) = awaited {
            return Err(awaited
                .failure()
                .map_or(ErrorCode::LeaderNotAvailable, |_| ErrorCode::KafkaStorageError));
        }
        let Some(slice) = &read.slice else {
            return if read.has_more { Err(ErrorCode::LeaderNotAvailable) } else { Ok(response) };
        };
        let mut stored = vec![0; slice.len_bytes()];
        read_exact(slice, &mut stored, 0).map_err(|_| ErrorCode::KafkaStorageError)?;
        let (mut rest, mut kept) = (&stored[..], Vec::new());
        while !rest.is_empty() {
            let header = match Batch::parse(rest) {
                Ok(batch) => batch.header().clone(),
                // A slice may end inside a batch.
                Err(BatchError::Truncated { .. }) if rest.len() < stored.len() => break,
                Err(_) => return Err(ErrorCode::CorruptMessage),
            };
            let is_aborted = header.attributes.is_transactional()
                && read.aborted.iter().any(|it| {
                    it.producer_id == header.producer_id
                        && (it.first_offset..it.last_offset).contains(&header.base_offset)
                });
            let batch;
            (batch, rest) = rest.split_at(header.size_bytes());
            if !is_aborted && !header.attributes.is_control() {
                kept.extend_from_slice(batch);
            }
            response.next_offset = header.next_offset().0;
        }
        response.body = kept.into();
        Ok(response)
    }

    /// Whether this broker leads the topic, and nothing is committed behind `position`.
    fn ends_here_at(&self, position: Position) -> bool {
        let bounds = self
            .led_at(position)
            .ok()
            .filter(|it| !it.is_on_slow_disk())
            .and_then(|it| self.bounds(&it).ok());
        bounds.is_some_and(|(_, end)| end == position.next)
    }

    /// [`Self::led`], if that is still in the leader epoch in which `position` was read.
    pub(super) fn led_at(&self, position: Position) -> Result<Arc<Partition>, ErrorCode> {
        let partition = self.led(position.topic_id)?;
        (self.leader_epoch() == position.leader_epoch)
            .then_some(partition)
            .ok_or(ErrorCode::NotLeaderOrFollower)
    }

    /// Of the topic, according to this broker's metadata.
    pub(super) fn leader_epoch(&self) -> LeaderEpoch {
        let image = self.partitions.image();
        image
            .topic_by_name(TOPIC)
            .and_then(|it| it.partition(0))
            .map_or(LeaderEpoch::NONE, |it| it.leader_epoch)
    }

    /// The topic's only partition, if this broker leads it according to its metadata.
    pub(super) fn led(&self, topic_id: Uuid) -> Result<Arc<Partition>, ErrorCode> {
        let image = self.partitions.image();
        let is_led = |topic: &&Arc<TopicImage>| {
            topic.id == topic_id
                && matches!(&*topic.partitions, [only] if only.leader.0 == self.partitions.config.node_id)
        };
        self.partitions
            .partition(image.topic_by_name(TOPIC).filter(is_led).ok_or(ErrorCode::NotLeaderOrFollower)?, 0)
    }

    /// Where the committed records begin and end, if no other leader can have acknowledged more.
    fn bounds(&self, partition: &Arc<Partition>) -> Result<(Offset, Offset), ErrorCode> {
        let bounds = reader(partition).bounds(now_ms()).map_err(|error| error.code())?;
        self.controller.check_ends(partition)?;
        if bounds.is_settled {
            Ok((bounds.log_start, bounds.end))
        } else {
            Err(ErrorCode::LeaderNotAvailable)
        }
    }
}

fn reader(partition: &Arc<Partition>) -> LogReader<'_> {
    LogReader { partition, source: ReadFrom::Leader(LeaderEpoch::NONE), is_read_committed: true }
}
