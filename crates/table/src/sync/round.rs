//! Reads the records of one commit, and writes their files.
//!
//! A round consists of turns. A turn takes a slot of the memory budget, buffers rows until the slot is full,
//! and writes them out. A table with a backlog uses a large slot, so that the small ones stay available.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_client_sdk::Error;
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::budget::Slot;
use super::replaced::ReplacedRows;
use crate::catalog::TableError;
use crate::commit::{Append, Table};
use crate::data::{Identity, Writer};
use crate::decoding::Resolver;
use crate::position::{Advance, Position, ReadRecords};
use crate::source::{Cursor, Flow, SourceRecord, SourceTopic, Visitor, checksum};

/// Limits of the rows that one slot buffers.
const SMALL_BYTES: usize = 4 << 20;
const LARGE_BYTES: usize = 32 << 20;
pub(super) const FETCH_BYTES: usize = 1 << 20;
/// Limits of one commit. The turn that reaches them is completed.
pub(super) const COMMIT_BYTES: usize = 128 << 20;
const COMMIT_FILES: usize = 256;
const TURN_MAX: Duration = Duration::from_secs(10);
/// Other tasks get the thread after this many bytes of records.
const YIELD_BYTES: usize = 256 << 10;
const WRITE_PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// The value of `--accept` that confirms a source of schemas, although it lacks those of the next records.
const UNKNOWN_SCHEMAS: &str = "unknown-schemas";

/// A commit that is being prepared. Its position always covers exactly the rows of its files.
pub(super) struct Round {
    pub append: Append,
    pub rows: u64,
    pub bad_rows: u64,
    /// The number of records that already had a row.
    pub skipped: u64,
    /// The size of the records before they were encoded.
    pub record_bytes: usize,
    /// The location and the error of the first bad row.
    pub first_bad_row: Option<String>,
    /// Why some records could not be read or written.
    pub error: Option<TableError>,
    /// The partitions that remain to be read, each with the offset at which to stop.
    pub remaining: VecDeque<(i32, i64)>,
    file_bytes: usize,
}

impl Round {
    pub fn new(table: &Table, position: Position, remaining: VecDeque<(i32, i64)>) -> Round {
        Round {
            append: Append { base: table.state(), files: Vec::new(), position, columns: None },
            rows: 0,
            bad_rows: 0,
            skipped: 0,
            record_bytes: 0,
            first_bad_row: None,
            error: None,
            remaining,
            file_bytes: 0,
        }
    }

    pub async fn read(&mut self, shared: &Shared, topic: &SourceTopic, table: &Table) {
        // All records of this round exist by now, so a schema that is missing from here on is not merely late.
        shared.decoding.decoder.refresh(topic.name());
        let (began, mut has_backlog) = (Instant::now(), false);
        let mut writer = Writer::new(self.append.base.columns.clone(), shared.decoding.plain_values);
        while !self.remaining.is_empty() && !shared.is_out_of_time() {
            let position = &self.append.position;
            let replaced_rows = ReplacedRows::new(table, position, &self.remaining);
            let mut turn =
                Turn::begin(shared, topic, &mut writer, position, replaced_rows, has_backlog).await;
            turn.read(&mut self.remaining, &mut self.error).await;
            if let Err(error) = turn.finish(table, self).await {
                self.error = Some(error);
                self.remaining.clear();
            }
            has_backlog = true;
            if self.file_bytes >= COMMIT_BYTES
                || self.append.files.len() >= COMMIT_FILES
                || began.elapsed() >= shared.options.commit_interval
            {
                break;
            }
        }
        self.append.position.end_round(self.bad_rows);
    }
}

struct Turn<'a> {
    shared: &'a Shared,
    topic: &'a SourceTopic,
    writer: &'a mut Writer,
    resolver: Resolver<'a>,
    slot: Slot<'a>,
    bytes_max: usize,
    is_full: bool,
    position: Position,
    /// The turn stops reading at this time.
    deadline: Instant,
    replaced_rows: ReplacedRows<'a>,
    /// The highest timestamp of the rows from the current fetch.
    newest_ms: Option<i64>,
    /// The offset of the last row from the current fetch, and the input of its checksum.
    last_row: Option<i64>,
    last_contents: Vec<u8>,
    rows: u64,
    bad_rows: u64,
    skipped: u64,
    record_bytes: usize,
    first_bad_row: Option<String>,
    /// Whether the schema of any value was found, or any value needs none.
    has_known_value: bool,
    has_unknown_schema: bool,
    /// An error of the writer, after which its rows cannot be used.
    failure: Option<TableError>,
}

impl<'a> Turn<'a> {
    async fn begin(
        shared: &'a Shared,
        topic: &'a SourceTopic,
        writer: &'a mut Writer,
        position: &Position,
        replaced_rows: ReplacedRows<'a>,
        has_backlog: bool,
    ) -> Turn<'a> {
        let large = if has_backlog { timeout(TURN_MAX, shared.large.acquire()).await.ok() } else { None };
        let (slot, bytes_max) = match large {
            Some(slot) => (slot, LARGE_BYTES),
            None => (shared.small.acquire().await, SMALL_BYTES),
        };
        Turn {
            shared,
            topic,
            writer,
            resolver: shared.decoding.resolver(topic.name()),
            slot,
            bytes_max,
            is_full: false,
            position: position.clone(),
            deadline: Instant::now() + TURN_MAX,
            replaced_rows,
            newest_ms: None,
            last_row: None,
            last_contents: Vec::new(),
            rows: 0,
            bad_rows: 0,
            skipped: 0,
            record_bytes: 0,
            first_bad_row: None,
            has_known_value: false,
            has_unknown_schema: false,
            failure: None,
        }
    }

    /// Reads the partitions in rotation. One that fails is dropped from the round, and the others continue.
    async fn read(&mut self, remaining: &mut VecDeque<(i32, i64)>, error: &mut Option<TableError>) {
        let (shared, topic) = (self.shared, self.topic);
        while !self.is_full
            && self.failure.is_none()
            && Instant::now() < self.deadline
            && !shared.is_out_of_time()
        {
            let Some((partition, end)) = remaining.pop_front() else { break };
            let (log, at) = (topic.log(partition), self.position.partitions()[&partition]);
            let mut cursor = Cursor::new(at.next_offset..end);
            let fetch = Box::pin(shared.tables.source.fetch(log, cursor.next, FETCH_BYTES));
            let visited = match self.slot.wait(self.writer.memory() + FETCH_BYTES, fetch).await {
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
        let held = self.writer.memory() + FETCH_BYTES + ReplacedRows::BYTES_MAX;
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
        match resolved.decode(|decoded| self.replaced_rows.identify(decoded))? {
            Identity::Unknown => self.replaced_rows.user_decision(shared, self.topic, &self.position, record),
            identity => Ok(identity == Identity::Same),
        }
    }

    async fn add_row(&mut self, record: &SourceRecord<'_>) -> Result<(), TableError> {
        let lookup = self.resolver.resolve(record);
        let held = self.writer.memory() + FETCH_BYTES + record.value.map_or(0, <[u8]>::len);
        let pushed = {
            let resolved = self.slot.wait(held, lookup).await?;
            let pushed = resolved.decode(|row| self.writer.push(row));
            let is_unknown = matches!(pushed, Ok(Some(_)))
                && resolved.lacks_schema(self.writer.columns().has_typed_fields());
            self.has_known_value |= record.value.is_some() && !is_unknown;
            self.has_unknown_schema |= is_unknown;
            pushed
        };
        if let Some(error) = pushed.map_err(|error| self.failure.insert(error.into()).clone())? {
            let log = self.topic.log(record.partition);
            self.bad_rows += 1;
            self.first_bad_row.get_or_insert_with(|| format!("offset {} of {log}: {error}", record.offset));
        }
        self.rows += 1;
        Ok(())
    }

    /// Error rows are permanent, so a source of schemas that is new to the table must know at least one value.
    fn check_schema_source(&mut self) -> Result<(), TableError> {
        let source = checksum(self.shared.decoding.schema_source.as_bytes());
        if self.position.notes().schema_source == Some(source)
            || !(self.has_known_value || self.has_unknown_schema)
        {
            return Ok(());
        }
        if !self.has_known_value && !self.shared.options.accepted.iter().any(|id| id == UNKNOWN_SCHEMAS) {
            let first = self.first_bad_row.as_deref().unwrap_or_default();
            return Err(TableError::paused(
                format!("no schema was found for any of the next records ({first})"),
                &format!(
                    "check --registry and --schema-file, or store the records as errors with \
                     --accept {UNKNOWN_SCHEMAS}"
                ),
            ));
        }
        self.position.confirm_schema_source(source);
        Ok(())
    }

    /// Adds all of the turn's rows to the round, or none.
    async fn finish(mut self, table: &Table, round: &mut Round) -> Result<(), TableError> {
        self.failure.take().map_or(Ok(()), Err)?;
        self.check_schema_source()?;
        let mut files = Vec::new();
        while let Some(file) = self.writer.take_file()? {
            let write = Box::pin(async {
                for pause in WRITE_PAUSES {
                    match table.write(&file).await {
                        Err(TableError::Retry(_)) => sleep(pause).await,
                        result => return result,
                    }
                }
                table.write(&file).await
            });
            files.push(self.slot.wait(self.writer.memory() + file.bytes.len(), write).await?);
            round.file_bytes += file.bytes.len();
        }
        round.append.files.append(&mut files);
        round.append.position = self.position;
        round.append.columns = self.writer.columns().change();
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
        record.write_contents(&mut self.last_contents);
        self.last_row = Some(record.offset);
        self.newest_ms = self.newest_ms.max(Some(record.timestamp_ms));
        self.record_bytes += self.last_contents.len();
        if self.record_bytes % YIELD_BYTES < self.last_contents.len() {
            tokio::task::yield_now().await;
        }
        // Rows that compress well must not occupy a small slot for long.
        if self.bytes_max == SMALL_BYTES && self.writer.memory().max(self.record_bytes) >= SMALL_BYTES {
            match self.shared.large.try_acquire() {
                Some(slot) => (self.slot, self.bytes_max) = (slot, LARGE_BYTES),
                None => self.is_full = true,
            }
        }
        self.is_full |= self.writer.memory() >= self.bytes_max;
        Ok(if self.is_full { Flow::Stop } else { Flow::Continue })
    }
}
