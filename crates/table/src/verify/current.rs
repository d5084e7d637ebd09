//! Compares an upsert table with the latest record of each key.
//!
//! The keys are divided into groups that fit into memory. For each group, the rows are loaded, and then all
//! records are read in the writer's order. If rows have kept values of earlier records, that is done a second time.

use std::collections::{BTreeMap, HashMap};

use ottla_admin::changes::Effect;

use super::comparison::{Counts, EXAMPLES_MAX, fetch_patiently};
use super::kept::KeptValues;
use crate::catalog::TableError;
use crate::commit::{LiveFile, Table};
use crate::data::{Row, Verdict, Verifier, read_keys};
use crate::decoding::{Decoding, Resolved};
use crate::position::{KeyKind, Position, SourceTables, UpsertNotes};
use crate::source::{Bounds, Interleaver, Source, SourceTopic};
use crate::upsert::{Change, KeyHash, KeyHasher, Order, Ties};
use crate::warnings::has_rewritten_keys;

/// The number of rows in a group. Its hash table needs about 200 MiB.
const GROUP_ROWS: u64 = 1_700_000;

type Place = (i32, i64);

struct KeyState {
    row: Option<Row>,
    finding: Finding,
    /// That of the key's last record.
    source_table: Option<u32>,
}

/// What the records so far say about a key.
#[derive(Clone, Copy)]
enum Finding {
    /// The row's record has not been read.
    Unread,
    Same,
    Unverifiable,
    Altered,
    /// The latest record is not the row's.
    Written(Place),
    Deleted(Place),
}

pub(super) struct CurrentRows<'a> {
    pub source: &'a Source,
    pub decoding: &'a Decoding,
    pub topic: &'a SourceTopic,
    pub table: &'a Table,
    pub position: &'a Position,
    pub bounds: &'a BTreeMap<i32, Bounds>,
}

struct Group {
    number: usize,
    count: usize,
    hasher: KeyHasher,
    keys: HashMap<KeyHash, KeyState>,
    verifier: Verifier,
    kept: KeptValues,
    ties: Ties,
    notes: UpsertNotes,
    /// Whether compaction has removed any record.
    has_gaps: bool,
    undecodable_keys: u64,
}

impl CurrentRows<'_> {
    pub async fn compare(&self, counts: &mut Counts) -> Result<(), TableError> {
        let (files, mut rows) = (self.table.scan().await?, 0);
        for file in &files {
            rows += self.table.count_rows(file).await?;
        }
        let (count, verifier) =
            (rows.div_ceil(GROUP_ROWS).max(1), Verifier::new(self.table.state.columns.clone()));
        let (hasher, keys) = (KeyHasher::default(), HashMap::new());
        let mut group = Group {
            number: 0,
            count: count as usize,
            hasher,
            keys,
            verifier,
            kept: KeptValues::default(),
            ties: Ties::new(HashMap::new(), Vec::new()),
            notes: self.position.notes().upsert.clone().unwrap_or_default(),
            has_gaps: false,
            undecodable_keys: 0,
        };
        while group.number < group.count {
            self.read_group(&mut group, &files, counts).await?;
            if group.kept.begin_comparison() {
                let undecodable_keys = group.undecodable_keys;
                self.read_group(&mut group, &files, &mut Counts::default()).await?;
                group.undecodable_keys = undecodable_keys;
            }
            let mut differences = Vec::new();
            let is_uncertain = group.has_gaps && has_rewritten_keys(&self.table.state);
            for (_, state) in group.keys.drain() {
                match state.count(counts, is_uncertain) {
                    Some(text) if differences.len() < EXAMPLES_MAX => differences.push((state.place(), text)),
                    _ => {}
                }
            }
            differences.sort_unstable();
            differences.into_iter().for_each(|(place, text)| counts.example(self.topic, place, text));
            (group.number, group.kept) = (group.number + 1, KeptValues::default());
        }
        counts.undecodable += group.undecodable_keys;
        Ok(())
    }

    async fn read_group(
        &self,
        group: &mut Group,
        files: &[LiveFile],
        counts: &mut Counts,
    ) -> Result<(), TableError> {
        group.keys.clear();
        group.ties = Ties::new(HashMap::new(), Vec::new());
        for file in files {
            self.add_rows(group, file, counts).await?;
        }
        self.read_records(group).await
    }

    async fn add_rows(
        &self,
        group: &mut Group,
        file: &LiveFile,
        counts: &mut Counts,
    ) -> Result<(), TableError> {
        let (deleted, contents) = (self.table.deleted_rows(file).await?, self.table.read(file).await?);
        let unreadable = |error| TableError::Retry(format!("cannot read {}: {error}", file.path));
        let mut hashes = Vec::new();
        read_keys(contents.clone(), &self.table.state.columns, &mut |row| {
            hashes.push(row.key.map(|key| group.hasher.hash(key)));
        })
        .map_err(unreadable)?;
        let live_key =
            |position: usize| hashes[position].filter(|_| deleted.binary_search(&(position as u64)).is_err());
        group.kept.add_rows(&group.verifier, contents.clone(), live_key).map_err(unreadable)?;
        let read = group.verifier.read(contents, &mut |position, row| {
            let (hash, place) = (hashes[position as usize], (row.partition, row.offset));
            if deleted.binary_search(&position.unsigned_abs()).is_ok()
                || hash.map_or(0, |hash| hash.group(group.count)) != group.number
            {
                return;
            }
            let Some(hash) = hash else {
                counts.unexpected += 1;
                return counts.example(self.topic, place, "the row has no key");
            };
            if self
                .position
                .partitions()
                .get(&row.partition)
                .is_none_or(|at| !(0..at.next_offset).contains(&row.offset))
            {
                counts.unexpected += 1;
                return counts.example(self.topic, place, "the row belongs to no record that was read");
            }
            if group
                .keys
                .insert(hash, KeyState { row: Some(row), finding: Finding::Unread, source_table: None })
                .is_some()
            {
                counts.duplicate += 1;
                counts.example(self.topic, place, "the key has another row");
            }
        });
        read.map_err(unreadable)
    }

    async fn read_records(&self, group: &mut Group) -> Result<(), TableError> {
        let unread = self.bounds.iter().map(|(index, bounds)| {
            let at = self.position.partitions()[index];
            (*index, bounds.start.max(at.first_offset)..at.next_offset.min(bounds.stable))
        });
        let mut records = Interleaver::new(unread, true);
        let (mut resolver, bytes) =
            (self.decoding.resolver(self.topic.name(), &self.table.state), records.fetch_bytes());
        let keys = group.notes.keys;
        loop {
            while let Some(queue) = records.starving() {
                let (cursor, buffer) = (&mut queue.cursor, &mut queue.buffer);
                fetch_patiently(self.source, self.topic, queue.partition, cursor, bytes, buffer).await?;
                group.has_gaps |= queue.gap().is_some();
            }
            let Some(record) = records.peek() else { return Ok(()) };
            if let Some((key, row)) =
                Change::with(&resolver.resolve(&record).await?, keys, |it| group.apply(it))?
            {
                let mut compare = |it: Change<'_>| group.kept.compare(&mut group.verifier, key, &row, it);
                let is_same = |it: &Resolved<'_>| Ok(Change::with(it, keys, &mut compare)? == Verdict::Same);
                if resolver.matches_earlier(&record, is_same).await? {
                    group.keys.entry(key).and_modify(|state| state.finding = Finding::Same);
                }
            }
            records.pop();
        }
    }
}

impl Group {
    /// Returns the key and the row if the row is from this record, but does not match it.
    fn apply(&mut self, change: Change<'_>) -> Result<Option<(KeyHash, Row)>, TableError> {
        let (effect, record) = (change.effect, change.record);
        let place = (record.partition, record.offset);
        if self.ties.since_truncation(&change) == Order::Earlier {
            return Ok(None);
        }
        if effect == Effect::Truncate {
            let later = self.ties.truncate(&change).unwrap_or_default();
            let table = change.source_table();
            // A row whose record is gone is known to belong to the source table only if there is no other.
            let is_only_table = match self.notes.source_tables {
                SourceTables::Unnamed => true,
                SourceTables::One(known) => table.is_none_or(|table| table == known),
                SourceTables::Unknown => table.is_none(),
                SourceTables::Several => false,
            };
            self.keys.retain(|key, state| {
                let is_truncated =
                    state.source_table.zip(table).map_or(is_only_table, |(own, table)| own == table);
                !is_truncated || later.contains(key) || state.supersede(place, Finding::Deleted(place))
            });
            return Ok(None);
        }
        if (self.notes.keys, change.key_kind) == (Some(KeyKind::Decoded), Some(KeyKind::Bytes)) {
            self.undecodable_keys += u64::from(self.number == 0);
            return Ok(None);
        }
        let hash = record.stored_key().map(|key| self.hasher.hash(key));
        let Some(hash) = hash.filter(|hash| hash.group(self.count) == self.number) else { return Ok(None) };
        if self.ties.add(hash, &change) == Order::Earlier {
            return Ok(None);
        }
        let (finding, source_table) = (Finding::Written(place), change.source_table());
        let state = self.keys.entry(hash).or_insert(KeyState { row: None, finding, source_table });
        state.source_table = source_table;
        // Retention may have removed the truncation's record from its partition.
        let is_truncated = self.notes.truncations.iter().any(|it| {
            it.applies_to(source_table)
                && it.partition != record.partition
                && record.timestamp_ms < it.timestamp_ms
        });
        match state.row {
            _ if effect == Effect::Delete || is_truncated => {
                if !state.supersede(place, Finding::Deleted(place)) {
                    self.keys.remove(&hash);
                }
            }
            Some(row) if (row.partition, row.offset) == place => {
                state.finding = match self.kept.compare(&mut self.verifier, hash, &row, change)? {
                    Verdict::Same => Finding::Same,
                    Verdict::Unverifiable(_) => Finding::Unverifiable,
                    Verdict::Differs(_) => Finding::Altered,
                };
                return Ok((!matches!(state.finding, Finding::Same)).then_some((hash, row)));
            }
            _ => {
                state.supersede(place, Finding::Written(place));
                self.kept.add_record(&mut self.verifier, hash, &change)?;
            }
        }
        Ok(None)
    }
}

impl KeyState {
    /// Notes a record that is not the row's. Returns whether the state still has to be kept.
    fn supersede(&mut self, (partition, offset): Place, finding: Finding) -> bool {
        // If the row's record is gone, a record in another partition may be older or newer.
        let may_be_older = matches!(self.finding, Finding::Unread)
            && self.row.is_some_and(|row| row.partition != partition || offset < row.offset);
        if !may_be_older {
            self.finding = finding;
        }
        self.row.is_some() || matches!(finding, Finding::Written(_))
    }

    /// Returns the difference, if there is one. `is_uncertain` tells whether a record can outlive its key's tombstone.
    fn count(&self, counts: &mut Counts, is_uncertain: bool) -> Option<&'static str> {
        let (count, difference) = match (self.finding, self.row) {
            (Finding::Same, row) => {
                counts.matched_values += 1;
                counts.incomplete += u64::from(row.is_some_and(|row| row.has_error));
                (&mut counts.matched, None)
            }
            (Finding::Unread, _) => (&mut counts.not_retained, None),
            (Finding::Unverifiable, _) => (&mut counts.undecodable, None),
            (Finding::Altered, _) => (&mut counts.altered, Some("the row differs from its record")),
            (Finding::Written(_), Some(_)) => {
                (&mut counts.altered, Some("the key's row is from an earlier record"))
            }
            (Finding::Written(_), None) if is_uncertain => (&mut counts.uncertain, None),
            (Finding::Written(_), None) => (&mut counts.missing, Some("the key's latest record has no row")),
            (Finding::Deleted(_), _) => {
                (&mut counts.unexpected, Some("the key was deleted, but still has a row"))
            }
        };
        *count += 1;
        difference
    }

    fn place(&self) -> Place {
        match (self.finding, self.row) {
            (Finding::Written(place) | Finding::Deleted(place), _) => place,
            (_, row) => row.map_or((-1, -1), |row| (row.partition, row.offset)),
        }
    }
}
