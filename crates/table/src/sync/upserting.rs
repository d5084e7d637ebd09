//! The part of a turn that differs for an upsert table: the order in which it reads, and what a record does.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;

use ottla_client_sdk::Position as LogPosition;
use tokio::time::Instant;

use super::round::FETCH_BYTES;
use super::tombstones::TombstoneWatch;
use super::turn::{TURN_MAX, Turn};
use crate::catalog::TableError;
use crate::commit::State;
use crate::decoding::Resolver;
use crate::position::{Advance, ReadRecords};
use crate::source::{
    Bounds, Cursor, Flow, Interleaver, Queue, Source, SourceRecord, SourceTopic, Visitor, checksum,
};
use crate::upsert::{Change, IndexMemory, Origins, Upserter, check_rewritten_keys, check_tombstones};
use crate::warnings::has_rewritten_keys;

/// What the writer of an upsert table keeps between commits.
pub(super) struct Upserting {
    pub upserter: Upserter,
    pub tombstones: TombstoneWatch,
    /// Later records wait, because an open transaction may hide an earlier record of their key.
    pub readable_ms: Option<i64>,
    /// Whether the round has stopped at such a record.
    pub is_waiting: bool,
}

impl Upserting {
    pub fn new(memory: IndexMemory) -> Upserting {
        Upserting {
            upserter: Upserter::new(memory),
            tombstones: TombstoneWatch::default(),
            readable_ms: None,
            is_waiting: false,
        }
    }
}

/// The timestamp at which the earliest open transaction begins, if keys may have moved to other partitions. Other
/// tables do not wait, since a stream processor always has an open transaction, and its timestamps may be old.
pub(super) async fn readable_ms(
    source: &Source,
    topic: &SourceTopic,
    table: &State,
    bounds: &BTreeMap<i32, Bounds>,
) -> Result<Option<i64>, TableError> {
    let has_grown =
        table.position.as_ref().is_some_and(|it| it.notes().initial_partitions < bounds.len() as i32);
    let mut starts_ms = Vec::new();
    if bounds.len() > 1 && (has_grown || has_rewritten_keys(table)) {
        for (index, bounds) in bounds.iter().filter(|(_, bounds)| bounds.stable < bounds.end) {
            starts_ms.extend(source.batch_timestamp_ms(topic.log(*index), bounds.stable).await?);
        }
    }
    Ok(starts_ms.into_iter().min())
}

impl Turn<'_> {
    /// Reads all partitions in the order of their timestamps. If one fails, the others must wait for it.
    pub async fn read_changes(
        &mut self,
        upserting: &mut Upserting,
        remaining: &mut VecDeque<(i32, i64)>,
        error: &mut Option<TableError>,
    ) {
        upserting.upserter.begin_file(self.position.notes().upsert.clone().unwrap_or_default());
        let next_offset = |turn: &Turn<'_>, index: i32| turn.position.partitions()[&index].next_offset;
        let unread = remaining.iter().map(|&(index, end)| (index, next_offset(self, index)..end));
        let mut records = Interleaver::new(unread, self.is_large());
        let read = self.apply_all(upserting, &mut records).await;
        for (index, cursor) in records.drained() {
            self.pass(
                index,
                Advance { next_offset: cursor.next, leader_epoch: cursor.leader_epoch, records: None },
            );
        }
        remaining
            .retain(|&(index, end)| read.is_ok() && !upserting.is_waiting && next_offset(self, index) < end);
        let is_at_end = read.is_ok() && !upserting.is_waiting && remaining.is_empty();
        *error = read.err().or(error.take());
        self.failure = self.failure.take().or(upserting.upserter.check_memory().err());
        if self.failure.is_none() {
            self.failure = self.check_rows(upserting, is_at_end).await.err();
        }
    }

    async fn check_rows(&mut self, upserting: &mut Upserting, is_at_end: bool) -> Result<(), TableError> {
        let Upserting { upserter, tombstones, .. } = upserting;
        let notes = &mut upserter.notes;
        if notes.loading_since_ms.is_some()
            && notes.began_compacted
            && (notes.has_moved_keys || self.remembered.findings.has_mixed_keys)
        {
            let retention =
                Box::pin(tombstones.retention_ms(&self.shared.tables.source, &self.topic.metadata));
            check_rewritten_keys(
                notes,
                self.slot.wait(self.held_bytes(), retention).await?,
                &upserter.consent,
            )?;
        }
        if is_at_end { upserter.check_end(self.shared.options.is_once) } else { Ok(()) }
    }

    async fn apply_all(
        &mut self,
        upserting: &mut Upserting,
        records: &mut Interleaver,
    ) -> Result<(), TableError> {
        let (fetch_bytes, mut has_begun) = (records.fetch_bytes(), false);
        while !self.is_over() {
            while let Some(queue) = records.starving() {
                self.fill(upserting, queue, fetch_bytes).await?;
            }
            // The first fetches of many partitions must leave time to use them.
            if !std::mem::replace(&mut has_begun, true) {
                self.other_bytes += records.memory();
                self.deadline = Instant::now() + TURN_MAX;
            }
            let Some(record) = records.peek() else { break };
            if upserting.readable_ms.is_some_and(|readable_ms| record.timestamp_ms > readable_ms) {
                upserting.is_waiting = true;
                break;
            }
            self.apply(&mut upserting.upserter, &record, records).await?;
            self.count(&record, upserting.upserter.memory()).await;
            let SourceRecord { partition, offset, timestamp_ms, leader_epoch, .. } = record;
            let last_checksum = checksum(&self.last_contents);
            let read = Some(ReadRecords { last_offset: offset, last_checksum, newest_ms: timestamp_ms });
            self.pass(partition, Advance { next_offset: offset + 1, leader_epoch, records: read });
            records.pop();
        }
        Ok(())
    }

    async fn fill(
        &mut self,
        upserting: &mut Upserting,
        queue: &mut Queue,
        bytes: usize,
    ) -> Result<(), TableError> {
        upserting.upserter.check_memory().map_err(|error| self.failure.insert(error).clone())?;
        let (source, log, held) =
            (&self.shared.tables.source, self.topic.log(queue.partition), self.held_bytes());
        let fetch = source.fetch(log, queue.cursor.next, bytes.min(FETCH_BYTES));
        let visited =
            self.slot.wait(held, fetch).await?.visit(log, &mut queue.cursor, &mut queue.buffer).await;
        if let Some(gap) = queue.gap() {
            let newest_ms =
                self.position.notes().newest.get(&queue.partition).map(|(_, newest_ms)| *newest_ms);
            let now_ms = self.shared.tables.warehouse.host.now_ms();
            let check = Box::pin(upserting.tombstones.check(source, log, gap, newest_ms, now_ms));
            upserting.upserter.notes.missed_tombstone = self.slot.wait(held, check).await?;
            check_tombstones(&upserting.upserter.notes)?;
            upserting.upserter.notes.began_compacted |= upserting.tombstones.is_first_load();
            upserting.upserter.has_gap = true;
            queue.accept_gap();
        }
        visited
    }

    async fn apply(
        &mut self,
        upserter: &mut Upserter,
        record: &SourceRecord<'_>,
        records: &Interleaver,
    ) -> Result<(), TableError> {
        let resolved = self.resolve(record).await?;
        self.observe_key(record, &resolved);
        let (mut pushed, mut origins) = (None, None);
        // The second attempt has the origins.
        for _ in 0..2 {
            let is_applied = Change::with(&resolved, upserter.notes.keys, |change| {
                if origins.is_none() && upserter.needs_origins(&change) {
                    return Ok(false);
                }
                let append = || {
                    let result = pushed.insert(self.writer.push_decoded(&change.record, &change.body));
                    let parts = change.unchanged.iter().map(|field| self.writer.part(&change.body, field));
                    (matches!(result, Ok(Some(_))), parts.collect())
                };
                upserter.apply(&change, origins.as_ref(), || records.is_tied(), append).map(|()| true)
            })?;
            if is_applied {
                break;
            }
            origins = Some(Box::pin(self.read_origins(upserter)).await?);
        }
        pushed.map_or(Ok(()), |pushed| self.count_row(record, &resolved, pushed))
    }

    /// Reads again all records that the table has read, as far as the topic still has them.
    async fn read_origins(&mut self, upserter: &Upserter) -> Result<Origins, TableError> {
        let (source, held) = (&self.shared.tables.source, self.held_bytes());
        let mut reader = OriginReader { resolver: &mut self.resolver, upserter, origins: Origins::default() };
        for (index, at) in self.position.partitions() {
            let log = self.topic.log(*index);
            let read = async {
                let start = source.offset(log, LogPosition::Beginning).await?;
                let mut cursor = Cursor::new(start.min(at.next_offset)..at.next_offset);
                while !cursor.is_at_end() {
                    source
                        .fetch(log, cursor.next, FETCH_BYTES)
                        .await?
                        .visit(log, &mut cursor, &mut reader)
                        .await?;
                }
                Ok::<(), TableError>(())
            };
            self.slot.wait(held, read).await?;
        }
        Ok(reader.origins)
    }

    fn pass(&mut self, partition: i32, advance: Advance) {
        self.shared.progress.read.fetch_add(self.position.advance(partition, advance), Ordering::Relaxed);
    }
}

struct OriginReader<'a, 'r> {
    resolver: &'a mut Resolver<'r>,
    upserter: &'a Upserter,
    origins: Origins,
}

impl Visitor for OriginReader<'_, '_> {
    async fn record(&mut self, record: &SourceRecord<'_>) -> Result<Flow, TableError> {
        let resolved = self.resolver.resolve(record).await?;
        Change::with(&resolved, self.upserter.notes.keys, |change| {
            self.upserter.add_origin(&change, &mut self.origins)
        });
        Ok(Flow::Continue)
    }
}
