//! The task of one cursor: it finds the ranges before it, and has them loaded.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ottla_cluster::image::Uploaded;
use ottla_drivers::tiering::manifest_stamp;
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::ids::Offset;
use ottla_tier::{Footer, Manifest, ObjectEntry, Span, Stamp, TierError};
use ottla_transport::token_bucket::Rate;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::TieredReads;
use super::batches::Batches;
use super::cursors::{Chunk, Cursor, CursorId, Load, Opened, Step};
use super::files::Directory;
use super::memory::Held;
use crate::limits::TIERED_AHEAD_RANGES_MAX;

/// For how long an unused rate is saved up, and after which time a changed one applies to those who wait.
const RATE_PERIOD: Duration = Duration::from_secs(1);

struct Loader {
    reads: Arc<TieredReads>,
    partition: Weak<Partition>,
    key: PartitionKey,
    id: CursorId,
    changed: Arc<Notify>,
    /// The manifest that was last used. Objects never change, so it serves until its end, however many uploads follow.
    stamp: Option<Stamp>,
}

pub(super) fn start(reads: &Arc<TieredReads>, partition: &Arc<Partition>, opened: Opened) {
    let Opened { id, changed, ended } = opened;
    let (key, partition) = (partition.key().clone(), Arc::downgrade(partition));
    let loader = Loader { reads: reads.clone(), partition, key, id, changed, stamp: None };
    reads.spawn(ended.run_until_cancelled_owned(loader.run()));
}

impl Loader {
    async fn run(mut self) {
        loop {
            let step = self.reads.cursors().step(self.id, self.reads.memory.ahead_bytes_max());
            let outcome = match step {
                None => return,
                Some(Step::Load(load)) => self.load(load).await,
                Some(Step::Failed(error)) => Err(error),
                Some(Step::Wait) => {
                    self.changed.notified().await;
                    Ok(())
                }
            };
            if let Err(error) = outcome {
                self.handle_failure(error).await;
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    async fn handle_failure(&mut self, error: TierError) {
        let (used, committed) = (self.stamp.take(), self.uploaded().as_ref().map(manifest_stamp));
        // A newer manifest may have made the file needless.
        if matches!(error, TierError::Missing(_)) && used.is_some() && used != committed {
            return;
        }
        if committed.is_some() {
            self.reads.note_failure(&self.key, &error);
        }
        if let Some(pause) = self.with_cursor(|cursor| cursor.fail(error)) {
            sleep(pause).await;
        }
    }

    /// Moves the cursor's next offset, unless there is no memory for reading ahead.
    async fn load(&mut self, load: Load) -> Result<(), TierError> {
        let (reads, from) = (self.reads.clone(), load.from);
        if reads.cursors().share(self.id, from) {
            return Ok(());
        }
        let directory = reads.files.directory(&self.key, self.id.tier.generation)?;
        let manifest = self.manifest(&directory, from).await?;
        let objects = reads.files.objects(&directory, &manifest, from, TIERED_AHEAD_RANGES_MAX).await?;
        let end = manifest.end();
        drop(manifest);
        let Some((object, following)) = objects.split_first() else {
            return self.pass_to_local_start(&directory, end, load).await;
        };
        self.load_footers(&directory, following, load);
        let footer = reads.files.footer(&directory, object).await?;
        let rate_max = usize::try_from(reads.limits().bytes_per_second.unwrap_or(u64::MAX));
        let Some(span) = footer.span(from, load.bytes_max.min(rate_max.unwrap_or(usize::MAX))) else {
            self.with_cursor(|cursor| cursor.pass(from..object.end));
            return Ok(());
        };
        let Some(memory) = self.memory(span.bytes(), load.is_demanded).await else {
            self.changed.notified().await;
            return Ok(());
        };
        if reads.cursors().share(self.id, from) {
            return Ok(());
        }
        self.pace(span.bytes()).await;
        let ended = CancellationToken::new();
        let offsets = from.min(span.start)..span.end;
        let chunk =
            Arc::new(Chunk { offsets, loaded: OnceLock::new(), memory, _load: ended.clone().drop_guard() });
        let range = Range { directory, object: *object, footer, span };
        let task = range.load(reads.clone(), Arc::downgrade(&chunk));
        self.with_cursor(|cursor| cursor.append(from, chunk));
        reads.spawn(ended.run_until_cancelled_owned(task));
        Ok(())
    }

    /// A committed manifest that has `from`, or else the latest.
    async fn manifest(&mut self, directory: &Directory, from: Offset) -> Result<Arc<Manifest>, TierError> {
        let kept = self.stamp.and_then(|stamp| self.reads.files.kept_manifest(self.id.tier, stamp));
        if let Some(kept) = kept.filter(|kept| from < kept.end()) {
            return Ok(kept);
        }
        let gone = || TierError::Store("the partition is no longer tiered".to_owned());
        let stamp = manifest_stamp(&self.uploaded().ok_or_else(gone)?);
        self.stamp = Some(stamp);
        self.reads.files.manifest(directory, stamp).await
    }

    /// The uploads end below the local start. That is a gap in the offsets, unless the metadata is older than the bucket.
    async fn pass_to_local_start(
        &self,
        directory: &Directory,
        end: Offset,
        load: Load,
    ) -> Result<(), TierError> {
        let newest = Box::pin(Manifest::newest(directory.store(), &directory.path));
        if self.reads.files.in_turn(newest).await?.is_some_and(|newest| newest.end() > end.max(load.from)) {
            return Err(TierError::Store(format!("the uploads from offset {end} on are not committed yet")));
        }
        self.with_cursor(|cursor| cursor.pass(load.from..load.local_start));
        Ok(())
    }

    /// Loads the footers that reading ahead will need, so that it does not wait for them one by one.
    fn load_footers(&self, directory: &Directory, following: &[ObjectEntry], load: Load) {
        let mut left_bytes = load.window_bytes as u64;
        for object in following.iter().copied() {
            if left_bytes == 0 || object.start >= load.local_start {
                return;
            }
            left_bytes = left_bytes.saturating_sub(object.bytes);
            if !self.reads.files.has_footer(directory, &object) {
                let (reads, directory) = (self.reads.clone(), directory.clone());
                // A failure occurs again when the footer is needed.
                self.reads.spawn(async move { reads.files.footer(&directory, &object).await });
            }
        }
    }

    async fn memory(&self, size_bytes: usize, is_demanded: bool) -> Option<Held> {
        let TieredReads { memory, metrics, .. } = &*self.reads;
        if !is_demanded {
            return memory.take_spare(size_bytes);
        }
        if !memory.has_room(size_bytes) {
            metrics.tiered_reads.memory_waits.add(1);
        }
        let evict = || self.reads.cursors().evict(|| memory.has_room(size_bytes), Instant::now());
        Some(memory.take(size_bytes, evict).await)
    }

    /// Waits until `remote.log.manager.fetch.max.bytes.per.second` allows another range.
    async fn pace(&self, size_bytes: usize) {
        let mut loaded = self.reads.loaded.lock().await;
        while let Some(per_second) = self.reads.limits().bytes_per_second {
            let (rate, now) = (Rate { per_second: per_second as f64, burst: RATE_PERIOD }, Instant::now());
            let debt = loaded.take(0.0, rate, now.into_std());
            if debt.is_zero() {
                loaded.take(size_bytes as f64, rate, now.into_std());
                return;
            }
            self.reads.metrics.tiered_reads.rate_waits.add(1);
            sleep(debt.min(RATE_PERIOD)).await;
        }
    }

    fn uploaded(&self) -> Option<Uploaded> {
        self.partition.upgrade()?.tier().filter(|tier| tier.generation == self.id.tier.generation)?.uploaded
    }

    fn with_cursor<T>(&self, change: impl FnOnce(&mut Cursor) -> T) -> Option<T> {
        self.reads.cursors().get(self.id).map(change)
    }
}

/// Where a chunk is in the bucket.
struct Range {
    directory: Directory,
    object: ObjectEntry,
    footer: Arc<Footer>,
    span: Span,
}

impl Range {
    async fn load(self, reads: Arc<TieredReads>, chunk: Weak<Chunk>) {
        let Self { directory, object, footer, span } = &self;
        let request = footer.read_span(directory.store(), &directory.path, object, span);
        let batches = reads.files.in_turn(request).await.and_then(|bytes| {
            let damaged = |why| TierError::Damaged { name: directory.path.object(object), why };
            Batches::new(bytes, span.end, footer.aborted(span.start, span.end))
                .map_err(|error| damaged(error.to_string()))
        });
        if let Some(chunk) = chunk.upgrade() {
            chunk.loaded.get_or_init(|| (batches, Instant::now()));
            reads.cursors().handle_loaded(directory.tier, &chunk);
        }
    }
}
