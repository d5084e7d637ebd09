//! Advances one table by one commit at a time. The caller decides when.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use ottla_protocol::text::counted;
use tokio::time::Instant;

use super::remembered::MethodChoice;
use super::round::{FETCH_BYTES, PendingCommit};
use super::task::pause_on_panic;
use super::tombstones::IDLE_COMMIT_MS;
use super::upserting::{Upserting, readable_ms};
use super::{EventKind, Shared, consent};
use crate::catalog::TableError;
use crate::commit::{Opening, Outcome, State, Table};
use crate::continuity::{ContinuitySurvey, check_complete, is_same_topic};
use crate::maintenance::Retyping;
use crate::position::{Position, UpsertNotes};
use crate::source::{Bounds, SourceTopic};
use crate::upsert::{Consent, RowChanges, check_keys, check_start, check_tombstones};
use crate::warnings;

/// An idle table is reloaded this often, to notice a rollback or another writer.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// What loading an upsert table's index holds of one file, roughly.
const LOADING_BYTES: usize = 16 << 20;

#[derive(Default)]
pub(super) struct Step {
    /// Whether the table's position has changed, possibly through another writer.
    pub has_advanced: bool,
    /// Whether the next step should follow immediately.
    pub has_more: bool,
    pub error: Option<TableError>,
}

pub(super) struct TableWriter {
    shared: Arc<Shared>,
    /// It is kept through errors, so that a table that was dropped is not created again.
    pub table: Option<Table>,
    /// `None` if the table must be reloaded.
    loaded_at: Option<Instant>,
    /// Whether the last rows of all partitions have been compared with their records.
    is_checked: bool,
    /// A commit that has failed or whose outcome is unknown. It is repeated with the same data files, so
    /// that a lasting failure does not fill the store.
    pending: Option<PendingCommit>,
    /// A rewrite of all files that is due, or has failed.
    retyping: Option<Box<Retyping>>,
    /// The last snapshot that was found to need no such rewrite.
    converted_snapshot: Option<i64>,
    refusal: consent::Refusal,
    /// With `--once`, the end of each partition when it was first seen.
    ends: BTreeMap<i32, i64>,
    /// The partition with which the next round begins, so that a backlog starves none.
    next_partition: i32,
    /// When the first of those ends was requested.
    started_ms: i64,
    /// Only for an upsert table.
    upserting: Option<Box<Upserting>>,
    /// The position that this writer has last seen or committed.
    known: Option<Position>,
    method: MethodChoice,
    /// The subjects of the warnings that were printed.
    warned: BTreeSet<String>,
    pub changes: Option<RowChanges>,
    pub rows: u64,
    pub bad_rows: u64,
    /// The average size of the records in the last commit.
    pub record_bytes: u64,
}

impl TableWriter {
    pub fn new(shared: Arc<Shared>) -> TableWriter {
        TableWriter {
            started_ms: shared.tables.warehouse.host.now_ms(),
            upserting: None,
            known: None,
            method: MethodChoice::default(),
            warned: BTreeSet::new(),
            changes: None,
            shared,
            table: None,
            loaded_at: None,
            is_checked: false,
            pending: None,
            retyping: None,
            converted_snapshot: None,
            refusal: None,
            ends: BTreeMap::new(),
            next_partition: 0,
            rows: 0,
            bad_rows: 0,
            record_bytes: 0,
        }
    }

    pub async fn step(&mut self, name: &str) -> Step {
        // Futures are boxed, so that a table that is idle or queued occupies little memory.
        let step = pause_on_panic(self.try_step(name).boxed()).await;
        let mut step = step.unwrap_or_else(|error| {
            (self.loaded_at, self.is_checked) = (None, false);
            Step { error: Some(error), ..Step::default() }
        });
        if let Some(table) = &self.table {
            step.error = step.error.map(|error| self.advise(&table.state, error));
        }
        step
    }

    /// A table stores options and answers only together with the rows to which they apply, so the next command needs them again.
    fn advise(&self, table: &State, error: TableError) -> TableError {
        let TableError::Paused { problem, remedy } = error else { return error };
        let method = &self.shared.decoding.applied_to(&table.decoding).current;
        let (mut remedy, accepted) =
            (method.with_options(&remedy, table.is_upsert), &self.shared.options.accepted);
        if remedy.contains("--accept ") && *method != table.decoding.current {
            remedy += &format!("; the table has not stored its options yet, so repeat{}", method.options());
        }
        if remedy.contains("--accept ") && !accepted.is_empty() {
            remedy += &format!(
                "; --accept {} does not answer this, so correct it, or keep it if it has answered an earlier pause",
                accepted.join(" --accept ")
            );
        }
        TableError::Paused { problem, remedy }
    }

    /// The number of unread offsets; `None` if it takes a survey to tell.
    pub async fn lag(&self, topic: &SourceTopic) -> Option<u64> {
        let state = self.table.as_ref()?.state();
        let position = state.position.as_ref().filter(|position| is_same_topic(position, topic))?;
        let mut lag = 0;
        for (index, stable) in self.shared.tables.source.stable_offsets(&topic.metadata).await {
            lag += u64::try_from(stable.ok()? - position.partitions().get(&index)?.next_offset).ok()?;
        }
        Some(lag)
    }

    async fn try_step(&mut self, name: &str) -> Result<Step, TableError> {
        if let (Some(table), Some(round)) = (&mut self.table, &self.pending)
            && !table.can_repeat(&round.append).boxed().await?
        {
            (self.pending, self.known) = (None, None);
        }
        if let Some(round) = self.pending.take() {
            return Ok(Step { has_more: true, ..self.commit(name, round).await? });
        }
        let shared = self.shared.clone();
        let topic = shared.topic(name).ok_or_else(|| TableError::Paused {
            problem: "the topic was deleted, or this user may no longer describe it".to_owned(),
            remedy: "the table keeps its rows; if the topic exists, grant the Read permission on it"
                .to_owned(),
        })?;
        check_complete(&topic)?;
        if self.loaded_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) {
            self.load(name).boxed().await?;
        }
        if self.retyping.is_none() {
            self.retyping = self.due_retyping().boxed().await?;
        }
        if self.retyping.is_some() {
            return self.retype(name).boxed().await;
        }
        let surveyed_ms = if shared.options.is_once { self.started_ms } else { self.now_ms() };
        if self.is_checked
            && !shared.options.is_once
            && self.lag(&topic).await == Some(0)
            && self.rests(surveyed_ms)
        {
            return Ok(Step::default());
        }
        let _no_rewrites = match self.upserting {
            Some(_) => Some(self.table().exclude_rewrites().boxed().await?),
            None => None,
        };
        let state = self.table().state();
        let source = &shared.tables.source;
        let bounds = source.bounds(&topic.metadata).await;
        let survey = ContinuitySurvey::take(source, &topic, &state, bounds, !self.is_checked).boxed();
        let mut survey = shared.small.run(FETCH_BYTES, survey).await;
        if let Some(broken) = survey.broken.take() {
            if self.is_checked {
                // Another writer may have advanced the table since it was loaded.
                (self.loaded_at, self.is_checked) = (None, false);
                return Ok(Step { has_more: true, ..Step::default() });
            }
            let (table, refusal) = (self.table().clone(), &mut self.refusal);
            let position =
                consent::position_after(&shared, &topic, &table, survey, &broken, refusal).boxed().await?;
            shared.note(name, format!("accepted {}: {}", broken.id, broken.problem));
            let round = PendingCommit::new(self.table(), position, VecDeque::new());
            return Ok(Step { has_more: true, ..self.commit(name, round).await? });
        }
        self.is_checked |= survey.error.is_none();

        let unread = self.unread(&topic, &survey);
        let mut round = PendingCommit::new(self.table(), survey.position, unread);
        round.error = survey.error;
        round.remembered = self.method.choose(&shared.decoding, &state)?;
        if round.remaining.is_empty() && round.error.is_none() {
            round.store_method();
        }
        if self.upserting.is_some() {
            self.read_changes(&topic, &mut round, &survey.bounds, surveyed_ms).boxed().await?;
        } else {
            round.read(&shared, &topic, self.table(), None).boxed().await;
        }
        self.next_partition = round.remaining.front().map_or(0, |(partition, _)| *partition);
        if let Some(columns) = round.reshaped.take() {
            if columns.replacements().is_empty() {
                round.append.columns = columns.change_with(Vec::new());
                return self.commit(name, round).await;
            }
            let retyping = Box::new(Retyping::new(state, columns));
            self.table().check_size(&retyping, &shared.options.accepted).boxed().await?;
            self.retyping = Some(retyping);
            return Ok(Step { has_more: true, ..Step::default() });
        }
        if state.position.as_ref() == Some(&round.append.position) && !round.changes_decoding() {
            if round.error.is_some() {
                self.loaded_at = None;
            }
            return Ok(Step {
                has_advanced: false,
                has_more: !round.remaining.is_empty() && round.error.is_none(),
                error: round.error,
            });
        }
        self.commit(name, round).await
    }

    /// A rewrite that no record has caused: the user has asked for it, or has rolled back an earlier one.
    async fn due_retyping(&mut self) -> Result<Option<Box<Retyping>>, TableError> {
        let shared = self.shared.clone();
        let (table, accepted) = (self.table(), &shared.options.accepted);
        let mut retyping = Retyping::new(table.state(), table.state.columns.clone());
        if !accepted.is_empty() && accepted.contains(&table.state.merge_id()) {
            retyping.columns.merge_splits();
        }
        if !retyping.columns.is_reshaped() {
            let snapshot_id = table.state.snapshot_id();
            if self.converted_snapshot == snapshot_id || !self.table().has_former_files().await? {
                self.converted_snapshot = snapshot_id;
                return Ok(None);
            }
            self.table().check_size(&retyping, accepted).await?;
        }
        Ok(Some(Box::new(retyping)))
    }

    async fn retype(&mut self, topic: &str) -> Result<Step, TableError> {
        let (Some(table), Some(retyping)) = (&mut self.table, &mut self.retyping) else {
            unreachable!("the table has been loaded, and a rewrite is due")
        };
        let _no_rewrites = table.exclude_rewrites().await?;
        if table.retype(retyping).await? {
            self.shared.note(topic, format!("rewrote the table's files, because {}", retyping.reason()));
        }
        self.retyping = None;
        Ok(Step { has_advanced: true, has_more: true, error: None })
    }

    async fn read_changes(
        &mut self,
        topic: &SourceTopic,
        round: &mut PendingCommit,
        bounds: &BTreeMap<i32, Bounds>,
        surveyed_ms: i64,
    ) -> Result<(), TableError> {
        // The latest record of any key may be in a partition that is unavailable.
        round.error.clone().map_or(Ok(()), Err)?;
        self.notice_other_writers();
        let (Some(upserting), Some(table)) = (&mut self.upserting, &self.table) else {
            unreachable!("the table has been loaded, and is an upsert table")
        };
        let mut stored = round.append.position.notes().upsert.clone().unwrap_or_default();
        check_tombstones(&stored)?;
        let (table_uuid, ids) = (table.state.uuid.clone(), self.shared.options.accepted.clone());
        let consent = Consent { table_uuid, ids, now_ms: self.shared.tables.warehouse.host.now_ms() };
        check_start(&table.state, &round.append.position, &mut stored, &consent)?;
        round.append.position.set_upsert_notes(stored.clone());
        upserting.upserter.consent = consent;
        upserting.tombstones.begin_round(stored.complete_ms, stored.rows > 0, surveyed_ms);
        upserting.is_waiting = false;
        // Loading the index finds rows with equal keys.
        if !round.remaining.is_empty() || warnings::may_have_doubled_keys(&table.state) {
            upserting.readable_ms =
                readable_ms(&self.shared.tables.source, topic, &table.state, bounds).await?;
            self.shared
                .small
                .run(LOADING_BYTES, upserting.upserter.load(table, &round.append.position))
                .await?;
            round.read(&self.shared, topic, table, Some(upserting)).await;
        }
        if upserting.is_waiting && self.shared.options.is_once {
            let note = "later records of the other partitions also wait for the open transaction";
            self.shared.note(topic.name(), note.to_owned());
        }
        if round.remaining.is_empty() && round.error.is_none() && !upserting.is_waiting {
            upserting.tombstones.caught_up(surveyed_ms);
            round.error = round.append.position.notes().upsert.as_ref().and_then(|it| check_keys(it).err());
        }
        let (position, complete_ms) = (&mut round.append.position, upserting.tombstones.complete_ms());
        if round.append.base.position.as_ref() != Some(position)
            || complete_ms - stored.complete_ms >= IDLE_COMMIT_MS
        {
            let notes = position.notes().upsert.clone().unwrap_or_default();
            position.set_upsert_notes(UpsertNotes { complete_ms, ..notes });
        }
        Ok(())
    }

    /// Notes that the table has no lag. Returns false if it must commit or report a pause nevertheless.
    fn rests(&mut self, surveyed_ms: i64) -> bool {
        self.notice_other_writers();
        let (Some(upserting), Some(position)) = (&mut self.upserting, &self.known) else { return true };
        upserting.tombstones.caught_up(surveyed_ms);
        position.notes().upsert.as_ref().is_none_or(|notes| {
            surveyed_ms - notes.complete_ms < IDLE_COMMIT_MS
                && check_keys(notes).is_ok()
                && check_tombstones(notes).is_ok()
        })
    }

    /// What this writer knows about tombstones applies only to its own position, and not after a rollback.
    fn notice_other_writers(&mut self) {
        if let (Some(upserting), Some(table)) = (&mut self.upserting, &self.table)
            && (self.known.is_none() || self.known != table.state.position)
        {
            upserting.tombstones.forget();
            self.known.clone_from(&table.state.position);
        }
    }

    fn now_ms(&self) -> i64 {
        self.shared.tables.warehouse.host.now_ms()
    }

    fn table(&mut self) -> &mut Table {
        self.table.as_mut().expect("each step loads the table first")
    }

    async fn load(&mut self, topic: &str) -> Result<(), TableError> {
        if let Some(table) = &mut self.table {
            table.refresh().await?;
        } else {
            let (warehouse, name) = (&self.shared.tables.warehouse, self.shared.tables.name_of(topic));
            if let Some(other) = self.shared.colliding_topic(topic)
                && Table::load(warehouse, &name, topic).await?.is_none()
            {
                return Err(TableError::Paused {
                    problem: format!("topics {topic} and {other} would both be written to table {name}"),
                    remedy: "exclude one with --exclude-topic, and sync it separately with --table NAME"
                        .to_owned(),
                });
            }
            let options = &self.shared.options;
            let opening = Opening { recovery: options.recovery, is_upsert: options.is_upsert };
            let table = self.table.insert(Table::open(warehouse, &name, topic, opening).await?);
            if table.state.is_upsert {
                self.upserting = Some(Box::new(Upserting::new(options.index_memory.clone())));
                self.changes = Some(RowChanges::default());
            }
        }
        self.loaded_at = Some(Instant::now());
        Ok(())
    }

    /// The partitions to read, each with the offset at which to stop.
    fn unread(&mut self, topic: &SourceTopic, survey: &ContinuitySurvey) -> VecDeque<(i32, i64)> {
        // An upsert table must not read one partition up to a later time than the others.
        if self.upserting.is_some() && survey.bounds.keys().any(|index| !self.ends.contains_key(index)) {
            for (index, end) in &mut self.ends {
                *end = survey.bounds.get(index).map_or(*end, |bounds| bounds.stable);
            }
        }
        let (shared, mut unread) = (&self.shared, VecDeque::new());
        for (&index, bounds) in &survey.bounds {
            let next = survey.position.partitions()[&index].next_offset;
            let first_end = *self.ends.entry(index).or_insert_with(|| {
                shared
                    .progress
                    .backlog
                    .fetch_add((bounds.stable - next).max(0).unsigned_abs(), Ordering::Relaxed);
                if shared.options.is_once && bounds.stable < bounds.end {
                    let (log, offset) = (topic.log(index), bounds.stable);
                    shared.note(
                        topic.name(),
                        format!("{log} is read up to offset {offset}, where an open transaction begins"),
                    );
                }
                bounds.stable
            });
            let end = if shared.options.is_once { first_end.min(bounds.stable) } else { bounds.stable };
            unread.extend((next < end).then_some((index, end)));
        }
        unread.rotate_left(unread.partition_point(|(index, _)| *index < self.next_partition));
        unread
    }

    async fn commit(&mut self, topic: &str, round: PendingCommit) -> Result<Step, TableError> {
        let outcome = self.table().commit(&round.append).boxed().await;
        let has_more = match outcome {
            Ok(Outcome::Committed) => {
                self.count(topic, &round);
                self.warn(topic, &round);
                self.known = self.upserting.as_ref().map(|_| round.append.position.clone());
                !round.remaining.is_empty()
            }
            Ok(Outcome::Superseded) => {
                self.known = None;
                true
            }
            Err(error) => {
                self.pending = Some(round);
                return Err(error);
            }
        };
        self.loaded_at = Some(Instant::now());
        Ok(Step { has_advanced: true, has_more, error: round.error })
    }

    fn count(&mut self, topic: &str, round: &PendingCommit) {
        let PendingCommit { rows, bad_rows, .. } = *round;
        if let Some(first) = round.first_bad_row.as_ref().filter(|_| self.bad_rows == 0) {
            self.shared.note(
                topic,
                format!(
                    "rows with errors have the reason in kafka_error and the value in kafka_raw; the first is at {first}"
                ),
            );
        }
        if round.skipped > 0 {
            let records = counted(round.skipped, "record");
            self.shared.note(topic, format!("skipped {records} for which the table already has a row"));
        }
        self.rows += rows;
        self.bad_rows += bad_rows;
        self.record_bytes = (round.record_bytes as u64).checked_div(rows).unwrap_or(self.record_bytes);
        let changes = self.changes.as_mut().map(|total| {
            *total += round.changes;
            round.changes
        });
        if rows > 0 || round.changes.deleted > 0 {
            self.shared.emit(Some(topic), EventKind::Commit { rows, bad_rows, changes });
        }
    }

    /// Prints the warnings that a commit has caused, each once in a run.
    fn warn(&mut self, topic: &str, round: &PendingCommit) {
        let (before, state) = (warnings::of(&round.append.base), self.table().state());
        if let Some(note) = self.method.committed(&round.remembered, &state) {
            self.shared.note(topic, note);
        }
        for warning in warnings::of(&state) {
            if !before.contains(&warning) && self.warned.insert(warning.subject) {
                self.shared.note(topic, warning.text);
            }
        }
    }
}
