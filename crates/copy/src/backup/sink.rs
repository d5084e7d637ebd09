//! Writes a backup.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use async_trait::async_trait;
use futures_util::{StreamExt as _, stream};
use ottla_protocol::records::Batches;
use tokio::sync::mpsc;

use super::chunk::{self, CHUNK_BYTES, Chunk};
use super::history::History;
use super::manifest::{Manifest, StoredAcl, StoredLog, StoredQuota, StoredTopic};
use super::place::Place;
use super::resume::Past;
use super::{PARALLEL_MAX, failback};
use crate::cluster::subjects::TopicSchema;
use crate::ends::{Held, Sink, Source};
use crate::error::Error;
use crate::model::{Bounds, ByPartition, Catalog, Cut, Partition, Position, Run, Topic, now_ms};
use crate::report::{Missing, Note};

/// One run of a backup. It looks at the source only to decide which of the chunks at the place still belong to it.
pub(crate) struct BackupSink<'a> {
    source: &'a dyn Source,
    past: Past,
    time_ms: i64,
    /// Taken by the first `prepare`.
    number: Cell<Option<u64>>,
    catalog: RefCell<Catalog>,
    /// By their directories.
    logs: RefCell<BTreeMap<String, Log>>,
    positions: RefCell<Vec<Position>>,
    notes: RefCell<Vec<Note>>,
    /// Only for a failback: the manifest of its previous backup, or an empty one.
    earlier: Cell<Option<Manifest>>,
    /// For the manifest.
    pub schemas: Vec<TopicSchema>,
    /// What the finished backup lacks.
    pub missing: RefCell<Vec<Missing>>,
}

/// What is stored of a partition.
#[derive(Default)]
struct Log {
    start: i64,
    end: i64,
    chunks: Vec<Chunk>,
    /// Where the chunks end that this run has written before a `rewind`. No other may end there, or the next run could take one for it.
    abandoned: BTreeSet<i64>,
}

impl<'a> BackupSink<'a> {
    /// Changes nothing yet.
    pub(crate) async fn open(place: &Place, source: &'a dyn Source) -> Result<Self, Error> {
        Ok(Self {
            source,
            past: Past::read(History::read(place).await?).await?,
            time_ms: now_ms(),
            number: Cell::default(),
            catalog: RefCell::default(),
            logs: RefCell::default(),
            positions: RefCell::default(),
            notes: RefCell::default(),
            earlier: Cell::default(),
            schemas: Vec::new(),
            missing: RefCell::default(),
        })
    }

    /// One directory may serve the failbacks of both clusters.
    pub(super) fn for_failback(mut self, earlier: Manifest) -> Self {
        self.past.cluster_id = None;
        self.earlier.set(Some(earlier));
        self
    }

    fn with_log<T>(&self, partition: Partition<'_>, act: impl FnOnce(&mut Log) -> T) -> T {
        act(self.logs.borrow_mut().get_mut(&chunk::directory(partition)).expect("the topic was inspected"))
    }

    fn number(&self) -> u64 {
        self.number.get().expect("nothing is written before `prepare`")
    }

    /// Adds a chunk that ends at `next`, unless the log does already.
    async fn store(&self, partition: Partition<'_>, batches: Vec<u8>, next: i64) -> Result<(), Error> {
        let (from, after) =
            self.with_log(partition, |log| (log.end, log.chunks.last().map_or(0, |last| last.backup)));
        if next <= from {
            return Ok(());
        }
        let (bytes, checksum) = (batches.len() as u64, chunk::checksum(&batches));
        let chunk = Chunk { from, next, backup: self.number(), after, bytes, checksum };
        self.past
            .history
            .place
            .write(&format!("{}/{chunk}", chunk::directory(partition)), batches.into())
            .await?;
        self.with_log(partition, |log| {
            log.chunks.push(chunk);
            log.end = next;
        });
        Ok(())
    }

    /// Marks offsets without batches as missing, if the source has skipped them. `pending` are the batches before them.
    async fn pass(
        &self,
        partition: Partition<'_>,
        pending: &mut Vec<u8>,
        from: i64,
        next: i64,
    ) -> Result<(), Error> {
        if from < next && self.source.has_skipped(partition, from..next) {
            self.store(partition, mem::take(pending), from).await?;
            self.with_log(partition, |log| {
                log.chunks.push(Chunk::skipped(from, next, self.number()));
                log.end = next;
            });
        }
        Ok(())
    }

    fn stored(
        &self,
        topic: &Topic,
        cuts: &ByPartition<Cut>,
        offline: &[(String, i32)],
    ) -> Result<StoredTopic, Error> {
        let logs = topic.each_partition().map(|partition| {
            let Log { start, mut chunks, .. } = self.with_log(partition, mem::take);
            let cut = cuts.get(&topic.name).and_then(|cuts| cuts.get(usize::try_from(partition.index).ok()?));
            let log = cut.cloned().map(|mut cut| {
                // The source may have deleted records since the cut was chosen.
                cut.start = cut.start.max(start);
                cut.end = cut.end.max(cut.start);
                cut.tail.retain(|_, marker| *marker >= cut.end);
                chunks.retain(|chunk| chunk.next > cut.start && chunk.from < cut.tail_end());
                let was_offline =
                    offline.iter().any(|(name, index)| *name == topic.name && *index == partition.index);
                StoredLog { cut, chunks, was_offline }
            });
            log.filter(StoredLog::is_whole).ok_or_else(|| {
                Error::Differs(format!(
                    "partition {partition} has changed while it was copied: run the backup again"
                ))
            })
        });
        Ok(StoredTopic { topic: topic.clone(), logs: logs.collect::<Result<_, _>>()? })
    }
}

#[async_trait(?Send)]
impl Sink for BackupSink<'_> {
    fn is_continued(&self) -> bool {
        true
    }

    async fn inspect(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error> {
        let mut notes = self.past.admit(catalog)?;
        let is_new =
            |partition: &Partition<'_>| !self.logs.borrow().contains_key(&chunk::directory(*partition));
        let new: Vec<Partition<'_>> =
            catalog.topics.iter().flat_map(Topic::each_partition).filter(is_new).collect();
        if !new.is_empty() {
            let all_bounds = &self.source.bounds(&catalog.topics).await?;
            let chains = stream::iter(new).map(|partition| async move {
                let bounds = *partition.of(all_bounds);
                (partition, bounds.start, self.past.chain(self.source, partition, bounds).await)
            });
            let mut chains = chains.buffered(PARALLEL_MAX);
            while let Some((partition, start, chain)) = chains.next().await {
                let (chunks, found) = chain?;
                let (start, end) = chunks.last().map_or((0, 0), |last| (start, last.next));
                self.logs
                    .borrow_mut()
                    .insert(chunk::directory(partition), Log { start, end, chunks, ..Log::default() });
                self.notes.borrow_mut().extend(found);
            }
        }
        notes.extend(self.notes.borrow().iter().cloned());
        let bounds = |partition: Partition<'_>| {
            self.with_log(partition, |log| Bounds { start: log.start, stable: log.end, end: log.end })
        };
        let held =
            catalog.topics.iter().map(|topic| Held::Part(topic.each_partition().map(bounds).collect()));
        Ok((held.collect(), notes))
    }

    async fn prepare(&self, catalog: &Catalog) -> Result<(Vec<Held>, Vec<Note>), Error> {
        let (held, mut notes) = self.inspect(catalog).await?;
        if self.number.get().is_none() {
            self.number.set(Some(self.past.history.begin().await?));
            notes.extend(self.past.history.overlap_note(self.number()).await?);
        }
        self.catalog.replace(catalog.clone());
        Ok((held, notes))
    }

    async fn write(
        &self,
        partition: Partition<'_>,
        from: i64,
        mut runs: mpsc::Receiver<Run>,
    ) -> Result<(), Error> {
        assert_eq!(from, self.with_log(partition, |log| log.end), "{partition} continues at its end");
        let (mut pending, mut next) = (Vec::new(), from);
        while let Some(run) = runs.recv().await {
            if run.log_start > next {
                pending.clear();
                next = run.log_start;
                self.with_log(partition, |log| (log.start, log.end, log.chunks) = (next, next, Vec::new()));
            }
            self.with_log(partition, |log| log.start = log.start.max(run.log_start));
            let mut position = 0;
            for batch in Batches::new(&run.batches).flatten() {
                self.pass(partition, &mut pending, next, batch.header().base_offset.0).await?;
                let size = batch.header().size_bytes();
                pending.extend_from_slice(&run.batches[position..position + size]);
                position += size;
                next = next.max(batch.header().next_offset().0);
                if pending.len() >= CHUNK_BYTES
                    && !self.with_log(partition, |log| log.abandoned.contains(&next))
                {
                    self.store(partition, mem::take(&mut pending), next).await?;
                }
            }
            assert_eq!(position, run.batches.len(), "a run has whole batches");
            self.pass(partition, &mut pending, next, run.next).await?;
            next = next.max(run.next);
        }
        self.store(partition, pending, next).await
    }

    fn rewind(&self, partition: Partition<'_>) {
        self.with_log(partition, |log| {
            let own = log.chunks.iter().filter(|chunk| chunk.backup == self.number());
            *log = Log { abandoned: own.map(|chunk| chunk.next).collect(), ..Log::default() };
        });
        self.notes.borrow_mut().extend((!partition.topic.is_compacted()).then(|| {
            Note::new(
                format!("partition {partition}"),
                "records after the last backup are missing, possibly because of compaction, so it is copied again",
                "earlier backups still contain its previous records; restore them with --backup",
            )
        }));
    }

    async fn read_back(&self, partition: Partition<'_>, from: i64, until: i64) -> Result<Run, Error> {
        let (log_start, chunk) =
            self.with_log(partition, |log| (log.start, chunk::find(&log.chunks, from.max(log.start))));
        let Some(chunk) = chunk.filter(|_| log_start < until) else {
            return Ok(Run { next: until, log_start: log_start.min(until), ..Run::default() });
        };
        let batches = chunk.load(&self.past.history.place, partition).await?;
        Ok(chunk.run(
            &batches.map_err(|line| Error::Damaged(vec![line]))?,
            from.max(log_start),
            until,
            log_start,
        ))
    }

    async fn commit(&self, positions: &[Position], is_last: bool) -> Result<Vec<Note>, Error> {
        if is_last {
            self.positions.replace(positions.to_vec());
        }
        Ok(self.notes.borrow().clone())
    }

    /// A backup has no gaps in its tails, so that the next run can go on to any later cut.
    async fn keep_cuts(&self, _: &ByPartition<Cut>) -> Result<(), Error> {
        Ok(())
    }

    fn keep_omissions(&self, omissions: Vec<Note>) {
        let notes = &mut self.catalog.borrow_mut().notes;
        notes.retain(|note| note.lack.is_none());
        notes.extend(omissions);
    }

    async fn finish(&self, cuts: &ByPartition<Cut>) -> Result<(), Error> {
        let catalog = self.catalog.take();
        let mut manifest = Manifest {
            number: self.number(),
            time_ms: self.time_ms,
            topics: catalog
                .topics
                .iter()
                .map(|topic| self.stored(topic, cuts, &catalog.offline))
                .collect::<Result<_, _>>()?,
            positions: self
                .positions
                .take()
                .into_iter()
                .filter_map(|position| within(position, cuts))
                .collect(),
            acls: catalog.acls.iter().map(StoredAcl::new).collect(),
            quotas: catalog.quotas.iter().map(StoredQuota::new).collect(),
            cluster_id: catalog.cluster_id,
            security: catalog.standing.security,
            users: catalog.standing.users,
            schemas: self.schemas.clone(),
            notes: catalog.notes,
        };
        for (partition, log) in manifest.topics.iter().flat_map(StoredTopic::each_log) {
            self.missing.borrow_mut().extend(log.chunks.iter().filter(|it| it.is_skipped()).map(|chunk| {
                Missing {
                    topic: partition.topic.name.clone(),
                    partition: partition.index,
                    offsets: chunk.from.max(log.cut.start)..chunk.next,
                    producer_id: None,
                    reason: "the cluster cannot read them; the leader's log has the cause".to_owned(),
                }
            }));
        }
        if let Some(earlier) = self.earlier.take() {
            failback::complete(&mut manifest, earlier);
        }
        self.past.history.complete(manifest).await
    }
}

/// The position, at most at the cut of its partition. `None` if that has none.
pub(super) fn within(position: Position, cuts: &ByPartition<Cut>) -> Option<Position> {
    let cut = cuts.get(&position.topic)?.get(usize::try_from(position.partition).ok()?)?;
    Some(Position { offset: position.offset.min(cut.end), ..position })
}
