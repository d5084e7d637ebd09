//! One turn of a round: it takes a slot of the memory budget, buffers rows until the slot is full, and writes
//! them out. A table with a backlog uses a large slot, so that the small ones stay available.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_client_sdk::Error;
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::fit::{Fit, check_rounding};
use super::remembered::Remembered;
use super::replaced::ReplacedRows;
use super::round::{FETCH_BYTES, PendingCommit};
use crate::budget::Slot;
use crate::catalog::TableError;
use crate::commit::{StagedFile, Table};
use crate::data::{DataError, Identity, Writer};
use crate::decoding::{KeyWatch, Resolved, Resolver, Sample};
use crate::position::{Advance, Position, ReadRecords};
use crate::source::{Cursor, Flow, SourceRecord, SourceTopic, Visitor, checksum};
use crate::upsert::Upserter;

/// Limits of the rows that one slot buffers.
const SMALL_BYTES: usize = 4 << 20;
const LARGE_BYTES: usize = 32 << 20;
pub(super) const TURN_MAX: Duration = Duration::from_secs(10);
/// Other tasks get the thread after this many bytes of records.
const YIELD_BYTES: usize = 256 << 10;
const WRITE_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];

pub(super) struct Turn<'a> {
    pub shared: &'a Shared,
    pub topic: &'a SourceTopic,
    pub writer: &'a mut Writer,
    pub resolver: Resolver<'a>,
    pub remembered: Remembered,
    /// The partitions that were unread when the turn began, each with the offset at which to stop.
    ends: VecDeque<(i32, i64)>,
    keys: KeyWatch,
    pub slot: Slot<'a>,
    bytes_max: usize,
    /// What the turn holds besides its rows.
    pub other_bytes: usize,
    is_full: bool,
    pub position: Position,
    /// The turn stops reading at this time.
    pub deadline: Instant,
    replaced_rows: ReplacedRows<'a>,
    /// The highest timestamp of the rows from the current fetch.
    newest_ms: Option<i64>,
    /// The offset of the last row from the current fetch, and the input of its checksum.
    last_row: Option<i64>,
    pub last_contents: Vec<u8>,
    rows: u64,
    bad_rows: u64,
    skipped: u64,
    record_bytes: usize,
    first_bad_row: Option<String>,
    fit: Fit,
    /// An error of the writer, after which its rows cannot be used.
    pub failure: Option<TableError>,
}

impl<'a> Turn<'a> {
    pub async fn begin(
        shared: &'a Shared,
        topic: &'a SourceTopic,
        table: &'a Table,
        writer: &'a mut Writer,
        round: &PendingCommit,
        has_backlog: bool,
    ) -> Turn<'a> {
        let large = if has_backlog { timeout(TURN_MAX, shared.large.acquire()).await.ok() } else { None };
        let (slot, bytes_max) = match large {
            Some(slot) => (slot, LARGE_BYTES),
            None => (shared.small.acquire().await, SMALL_BYTES),
        };
        let (mut remembered, mut position) = (round.remembered.clone(), round.append.position.clone());
        remembered.mark(&mut position);
        Turn {
            shared,
            topic,
            writer,
            resolver: Resolver::new(
                &shared.decoding,
                topic.name(),
                remembered.decoding.clone(),
                table.state.is_upsert,
            ),
            fit: Fit::new(remembered.findings.unfit_run),
            remembered,
            ends: round.remaining.clone(),
            keys: KeyWatch::default(),
            slot,
            bytes_max,
            other_bytes: FETCH_BYTES,
            is_full: false,
            position,
            deadline: Instant::now() + TURN_MAX,
            replaced_rows: ReplacedRows::new(table, &round.append.position, &round.remaining),
            newest_ms: None,
            last_row: None,
            last_contents: Vec::new(),
            rows: 0,
            bad_rows: 0,
            skipped: 0,
            record_bytes: 0,
            first_bad_row: None,
            failure: None,
        }
    }

    pub fn is_over(&self) -> bool {
        self.is_full
            || self.failure.is_some()
            || Instant::now() >= self.deadline
            || self.shared.is_out_of_time()
    }

    pub fn is_large(&self) -> bool {
        self.bytes_max == LARGE_BYTES
    }

    pub fn held_bytes(&self) -> usize {
        self.writer.memory() + self.other_bytes
    }

    /// Reads the partitions in rotation. One that fails is dropped from the round, and the others continue.
    pub async fn read(&mut self, remaining: &mut VecDeque<(i32, i64)>, error: &mut Option<TableError>) {
        let (shared, topic) = (self.shared, self.topic);
        while !self.is_over() {
            let Some((partition, end)) = remaining.pop_front() else { break };
            let (log, at) = (topic.log(partition), self.position.partitions()[&partition]);
            let mut cursor = Cursor::new(at.next_offset..end);
            let fetch = shared.tables.source.fetch(log, cursor.next, FETCH_BYTES);
            let visited = match self.slot.wait(self.held_bytes(), fetch).await {
                Ok(fetched) => fetched.visit(log, &mut cursor, self).await,
                Err(cause) => {
                    if matches!(cause, Error::Connection { .. }) {
                        remaining.retain(|(other, _)| topic.log(*other).leader() != log.leader());
                    }
                    Err(cause.into())
                }
            };
            let records = self.last_row.take().zip(self.newest_ms.take()).map(|(last_offset, newest_ms)| {
                ReadRecords { last_offset, last_checksum: checksum(&self.last_contents), newest_ms }
            });
            let advance = Advance { next_offset: cursor.next, leader_epoch: cursor.leader_epoch, records };
            shared.progress.read.fetch_add(self.position.advance(partition, advance), Ordering::Relaxed);
            match visited {
                Ok(()) if cursor.is_at_end() => {}
                Ok(()) => remaining.push_back((partition, end)),
                Err(cause) => *error = Some(cause),
            }
        }
    }

    /// Whether the record got a row before the topic was recreated or truncated, and has since returned.
    async fn has_row(&mut self, record: &SourceRecord<'_>) -> Result<bool, TableError> {
        let (shared, began) = (self.shared, Instant::now());
        let held = self.held_bytes() + ReplacedRows::BYTES_MAX;
        if !self.replaced_rows.covers(record) {
            let is_first = !self.replaced_rows.is_loaded();
            let load = shared.comparisons.run(0, self.replaced_rows.load(record));
            self.slot.wait(held, load).await?;
            // Each turn loads its own rows, and must have time left to use them.
            if is_first {
                self.deadline += began.elapsed();
            }
        }
        let resolved = self.slot.wait(held, self.resolver.resolve(record)).await?;
        let mut identify = |resolved: &Resolved<'_>| resolved.decode(|it| self.replaced_rows.identify(it));
        let identity = identify(&resolved)?;
        if identity != Identity::Unknown {
            return Ok(identity == Identity::Same);
        }
        let earlier = self.resolver.matches_earlier(record, |it| Ok(identify(it)? == Identity::Same));
        Ok(self.slot.wait(held, earlier).await?
            || self.replaced_rows.user_decision(shared, self.topic, &self.position, record)?)
    }

    async fn add_row(&mut self, record: &SourceRecord<'_>) -> Result<(), TableError> {
        let resolved = self.resolve(record).await?;
        let pushed = resolved.decode(|row| self.writer.push(row));
        self.observe_key(record, &resolved);
        self.count_row(record, &resolved, pushed)
    }

    pub fn observe_key(&mut self, record: &SourceRecord<'_>, resolved: &Resolved<'_>) {
        if let Some(key) = record.key {
            self.keys.observe(key, &resolved.key, &mut self.remembered.findings);
        }
    }

    /// Looks up the schemas of a record that is about to be written.
    pub async fn resolve<'r>(&mut self, record: &'r SourceRecord<'r>) -> Result<Resolved<'r>, TableError> {
        let held = self.held_bytes() + record.value.map_or(0, <[u8]>::len);
        let resolved = self.slot.wait(held, self.resolver.resolve(record)).await?;
        if !self.resolver.needs_sample(&resolved) {
            return Ok(resolved);
        }
        Box::pin(self.infer(record, &resolved, held)).await
    }

    /// Evolves the inferred schema. The following records take part, since one value says little about a type.
    async fn infer<'r>(
        &mut self,
        record: &'r SourceRecord<'r>,
        resolved: &Resolved<'_>,
        held: usize,
    ) -> Result<Resolved<'r>, TableError> {
        let unread = self.ends.iter().map(|&(index, end)| {
            let next = self.position.partitions()[&index].next_offset;
            (index, if index == record.partition { record.offset + 1 } else { next }..end)
        });
        let (source, first) = (&self.shared.tables.source, resolved.inferred_json());
        let sample = Sample::take(source, self.topic, &mut self.resolver, first, unread.collect());
        let sample = self.slot.wait(held + Sample::BYTES_MAX, sample).await;
        self.resolver.evolve(&sample);
        drop(sample);
        self.slot.wait(held, self.resolver.resolve(record)).await
    }

    /// `pushed` is the writer's result for the record.
    pub fn count_row(
        &mut self,
        record: &SourceRecord<'_>,
        resolved: &Resolved<'_>,
        pushed: Result<Option<String>, DataError>,
    ) -> Result<(), TableError> {
        let error = pushed.map_err(|error| self.failure.insert(error.into()).clone())?;
        let reason = || {
            let error = error.as_deref().unwrap_or("the schema declares none of the value's fields");
            format!("offset {} of {}: {error}", record.offset, self.topic.log(record.partition))
        };
        let lacks_schema = error.is_some() && resolved.lacks_schema(self.writer.columns().has_typed_fields());
        self.fit.count(record, resolved, self.writer.observed(), lacks_schema, reason);
        if error.is_some() {
            self.bad_rows += 1;
            self.first_bad_row.get_or_insert_with(reason);
        }
        self.rows += 1;
        Ok(())
    }

    /// Charges a record to the slot. `deletes_bytes` is the memory of an upsert table's deletes.
    pub async fn count(&mut self, record: &SourceRecord<'_>, deletes_bytes: usize) {
        record.write_contents(&mut self.last_contents);
        self.record_bytes += self.last_contents.len();
        if self.record_bytes % YIELD_BYTES < self.last_contents.len() {
            tokio::task::yield_now().await;
        }
        let memory = self.writer.memory() + deletes_bytes;
        // Rows that compress well must not occupy a small slot for long.
        if self.bytes_max == SMALL_BYTES && memory.max(self.record_bytes) >= SMALL_BYTES {
            match self.shared.large.try_acquire() {
                Some(slot) => (self.slot, self.bytes_max) = (slot, LARGE_BYTES),
                None => self.is_full = true,
            }
        }
        self.is_full |= memory >= self.bytes_max;
    }

    fn check_fit(&mut self) -> Result<(), TableError> {
        let (method, accepted) = (&self.remembered.decoding.current, &self.shared.options.accepted);
        let source = self.shared.decoding.schema_source(method);
        self.fit.check(method, self.position.notes().schema_source != Some(source), accepted)?;
        check_rounding(self.writer.observed(), accepted)?;
        self.remembered.findings.unfit_run = self.fit.unfit_run;
        if self.fit.has_values() {
            self.position.confirm_schema_source(source);
        }
        Ok(())
    }

    /// Adds all of the turn's rows to the round, or none.
    pub async fn finish(
        mut self,
        table: &Table,
        mut upserter: Option<&mut Upserter>,
        round: &mut PendingCommit,
    ) -> Result<(), TableError> {
        self.failure.take().map_or(Ok(()), Err)?;
        self.check_fit()?;
        if let Some(columns) = self.writer.reshaped_columns() {
            (round.reshaped, round.remaining, round.error) = (Some(columns), self.ends, None);
            return Ok(());
        }
        let mut files = Vec::new();
        let mut next = self.writer.take_file()?;
        if let Some(upserter) = upserter.as_deref_mut() {
            let held = upserter.memory() + next.as_ref().map_or(0, |file| file.bytes.len());
            next = self
                .slot
                .wait(held, Box::pin(upserter.complete_file(table, self.writer.columns(), next)))
                .await?;
        }
        while let Some(file) = next {
            let write = Box::pin(with_retries(|| table.write(&file)));
            files.push(self.slot.wait(self.writer.memory() + file.bytes.len(), write).await?);
            next = self.writer.take_file()?;
        }
        if let Some(upserter) = upserter {
            assert!(files.len() <= 1, "an upsert table is not partitioned");
            let deletions = upserter
                .end_file(files.first().map(|it| (it.file.path.as_str(), it.file.rows, it.file.bytes)))?;
            if let Some(file) = &deletions.file {
                let write = Box::pin(with_retries(|| table.write_deletes(file)));
                files.push(self.slot.wait(file.bytes.len(), write).await?);
            }
            self.position.set_upsert_notes(deletions.notes);
            round.changes += deletions.changes;
        }
        round.file_bytes += files.iter().map(|staged| staged.file.bytes as usize).sum::<usize>();
        round.append.files.append(&mut files);
        round.append.position = self.position;
        self.remembered.decoding = self.resolver.table().clone();
        self.remembered.findings.add(self.writer.observed());
        round.append.columns = self.remembered.change(&round.append.base, self.writer.columns());
        round.remembered = self.remembered;
        round.rows += self.rows;
        round.bad_rows += self.bad_rows;
        round.skipped += self.skipped;
        round.record_bytes += self.record_bytes;
        round.first_bad_row = round.first_bad_row.take().or(self.first_bad_row);
        Ok(())
    }
}

impl Visitor for Turn<'_> {
    async fn record(&mut self, record: &SourceRecord<'_>) -> Result<Flow, TableError> {
        let may_have_row =
            self.position.notes().may_have_row(record.partition, record.offset, record.timestamp_ms);
        if may_have_row && Box::pin(self.has_row(record)).await? {
            self.skipped += 1;
        } else {
            self.add_row(record).await?;
        }
        self.count(record, 0).await;
        self.last_row = Some(record.offset);
        self.newest_ms = self.newest_ms.max(Some(record.timestamp_ms));
        Ok(if self.is_full { Flow::Stop } else { Flow::Continue })
    }
}

async fn with_retries<F>(write: impl Fn() -> F) -> Result<StagedFile, TableError>
where
    F: Future<Output = Result<StagedFile, TableError>>,
{
    for pause in WRITE_PAUSES {
        match write().await {
            Err(TableError::Retry(_)) => sleep(pause).await,
            result => return result,
        }
    }
    write().await
}
