//! The invariants, which are checked after every commit and before every deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::files::{Row, read_rows};
use super::topic::{Record, Removal, column_name};
use super::world::Contents;
use crate::commit::DAY_MS;
use crate::data::read_position_deletes;
use crate::iceberg::manifest::{self, Content, Entry, Status};
use crate::iceberg::manifest_list;
use crate::iceberg::metadata::Snapshot;
use crate::position::{POSITION, Position};

/// A maintained upsert table has fewer than ten files in each size class, and the tests reach two classes.
const UPSERT_FILES_MAX: usize = 18;

#[derive(Clone, Default)]
pub struct Oracle {
    /// Every snapshot that was ever committed.
    pub snapshots: BTreeMap<i64, Arc<Checked>>,
    pub was_rolled_back: bool,
    /// The serial numbers of the rows that another engine has deleted in any snapshot, with the latest last.
    pub deletions: Vec<usize>,
    /// The position in the table property.
    property: Position,
    manifests: BTreeMap<String, Arc<[Entry]>>,
    data_files: BTreeMap<String, Arc<[Row]>>,
    delete_files: BTreeMap<String, Arc<[(String, u64)]>>,
    /// The sequence number at which each file was added.
    added: BTreeMap<String, i64>,
}

#[derive(Default)]
pub struct Checked {
    position: Position,
    /// By serial number, each visible row's index in `data` and its position in that file.
    pub rows: BTreeMap<usize, (usize, u64)>,
    pub data: Vec<LiveData>,
    pub delete_files: usize,
    /// The number of entries in the delete files.
    pub deletes: usize,
    pub files: BTreeSet<String>,
    /// The rows that another engine has deleted in this snapshot or its ancestors.
    deleted: BTreeSet<usize>,
    /// The field ids under which the files have the column `amount`.
    amount_ids: BTreeSet<i32>,
}

pub struct LiveData {
    pub path: String,
    pub day: Option<i32>,
    pub rows: usize,
    pub deleted: BTreeSet<u64>,
}

fn has_read(position: &Position, record: &Record) -> bool {
    position.partitions().get(&(record.partition as i32)).is_some_and(|at| record.offset < at.next_offset)
}

impl Contents {
    pub fn oracle(&mut self) -> &mut Oracle {
        self.oracle.as_mut().unwrap()
    }

    pub fn current(&self) -> Option<Arc<Checked>> {
        self.oracle.as_ref()?.snapshots.get(&self.metadata.as_ref()?.current_id()?).cloned()
    }

    /// Checks the current snapshot, if it is new.
    pub fn check(&mut self) {
        if self.oracle.is_none() {
            return;
        }
        let table = self.table();
        let find = |id| {
            table
                .snapshots
                .iter()
                .find(|it| it.snapshot_id == id)
                .expect("violation: a reference has expired")
        };
        table.heads().into_values().flatten().for_each(|id| _ = find(id));
        let Some(snapshot) = table.current_id().map(find).cloned() else { return };
        if self.current().is_some() {
            return;
        }
        let parent = snapshot
            .parent_snapshot_id
            .and_then(|id| self.oracle().snapshots.get(&id).cloned())
            .unwrap_or_default();
        let mut checked = self.read_snapshot(&snapshot);
        let (summary, oracle) = (snapshot.summary(), self.oracle.as_mut().unwrap());
        let position = summary[POSITION].as_str().map(|text| Position::decode(text).unwrap());
        checked.position = position.clone().unwrap_or_else(|| parent.position.clone());
        let records = &self.topic.records;
        checked
            .deleted
            .extend(parent.deleted.iter().filter(|it| has_read(&checked.position, &records[**it])));
        if let Some(position) = position {
            let from = std::mem::replace(&mut oracle.property, position);
            // A user has rewound the property, and then restored a snapshot whose last rows are deleted. With no
            // summary left, the property and the rows agree, so the writer rightly adds those rows again.
            let ancestry = self.metadata.as_ref().unwrap().ancestry(snapshot.parent_snapshot_id);
            if summary["operation"] != "replace" && ancestry.iter().all(|it| it.summary()[POSITION].is_null())
            {
                checked.deleted.retain(|it| has_read(&from, &records[*it]) || !checked.rows.contains_key(it));
            }
        } else if checked.rows.len() < parent.rows.len() {
            checked.deleted.extend(oracle.deletions.last());
        }
        let ends = Vec::from_iter(checked.position.partitions().values().map(|at| at.next_offset));
        let (id, parent_id, rows) = (snapshot.snapshot_id, snapshot.parent_snapshot_id, checked.rows.keys());
        println!(
            "snapshot {id} on {parent_id:?}: {} up to {ends:?}, {} rows",
            summary["operation"],
            rows.len()
        );

        assert!(
            checked.rows.keys().all(|it| !checked.deleted.contains(it)),
            "violation: a deleted row is back"
        );
        if summary["operation"] == "replace" {
            assert!(checked.rows.keys().eq(parent.rows.keys()), "violation: maintenance has changed rows");
        } else if !self.is_upsert {
            let is_kept = |serial| checked.rows.contains_key(serial) || checked.deleted.contains(serial);
            assert!(parent.rows.keys().all(is_kept), "violation: a row is lost");
        }
        // A writer may commit what it has read before the topic's last break.
        self.check_rows(&checked, &Vec::from_iter((0..=self.topic.breaks).rev()));
        self.check_totals(&checked, &summary);
        assert!(
            self.oracle().was_rolled_back || !self.hides_amounts(&checked),
            "violation: a file was not rewritten"
        );
        self.snapshots_count += 1;
        self.oracle().snapshots.insert(snapshot.snapshot_id, Arc::new(checked));
    }

    /// Whether a query finds null in `amount`, because a file has the column with an earlier type.
    pub fn hides_amounts(&self, checked: &Checked) -> bool {
        let fields = self.metadata.as_ref().unwrap().schemas.last().unwrap()["fields"].as_array().unwrap();
        checked.amount_ids.iter().any(|id| fields.iter().all(|it| it["id"] != *id || it["name"] != "amount"))
    }

    /// Whether a writer has stored a file whose column `amount` the table does not have yet. It is true only once
    /// for each file.
    pub fn is_rewriting(&mut self) -> bool {
        let file = self.last_data_file.take().and_then(|url| self.files.get(&url));
        let row = file.and_then(|(contents, _)| read_rows(contents.clone()).pop());
        let id = row.and_then(|row| row.amount).map(|(id, _)| id);
        self.current().is_some_and(|it| !it.amount_ids.is_empty()) && id > Some(self.table().last_column_id)
    }

    /// How often the column `amount` has been replaced.
    pub fn rewrites(&self) -> usize {
        let schemas = self.metadata.iter().flat_map(|table| &table.schemas);
        let fields = schemas.flat_map(|schema| schema["fields"].as_array().unwrap());
        let ids = fields.filter(|field| field["name"] == "amount").map(|field| field["id"].as_i64());
        BTreeSet::from_iter(ids).len().saturating_sub(1)
    }

    /// The table must match the topic as it is now.
    pub fn check_healed(&self) {
        let current = self.current().expect("violation: the table has no snapshot");
        let ends = Vec::from_iter(current.position.partitions().values().map(|at| at.next_offset));
        let expected = Vec::from_iter(self.topic.partitions.iter().map(|partition| partition.end()));
        assert_eq!(ends, expected, "violation: the table is incomplete");
        self.check_rows(&current, &[self.topic.breaks]);
        assert!(!self.hides_amounts(&current), "violation: a rollback has hidden values");
        if !self.has_catalog {
            let hint = &self.files["/lake/orders/metadata/version-hint.text"].0;
            assert_eq!(*hint, self.version.to_string(), "violation: readers see an old version");
        }
        if self.is_upsert {
            self.check_rewritten();
        }
    }

    /// Maintenance must leave an upsert table with few files and few deletes.
    pub fn check_rewritten(&self) {
        let current = self.current().unwrap();
        assert!(
            current.data.len().max(current.delete_files) <= UPSERT_FILES_MAX,
            "violation: too many files"
        );
        assert!(
            current.data.iter().all(|it| 3 * it.deleted.len() < it.rows),
            "violation: too many deleted rows"
        );
        assert!(2 * current.deletes <= current.rows.len(), "violation: too many deletes");
    }

    /// The rows must match the records before the position, in one of these versions of the topic.
    fn check_rows(&self, checked: &Checked, versions: &[usize]) {
        // A writer reads each partition of an appending table independently.
        let parts = if self.is_upsert { 1 } else { self.topic.partitions.len() };
        for part in 0..parts {
            let differences = |version: &usize| {
                let read = self.topic.records.iter().enumerate().filter(|(_, it)| {
                    it.is_committed && it.versions.contains(version) && has_read(&checked.position, it)
                });
                match self.is_upsert {
                    true => self.wrong_keys(checked, &Vec::from_iter(read)),
                    false => self.missing_rows(checked, read.filter(|(_, it)| it.partition == part)),
                }
            };
            let has_match = versions.iter().any(|version| differences(version).is_empty());
            assert!(has_match, "violation: wrong rows: {:#?}", differences(&versions[0]));
        }
        if self.topic.breaks == 0 {
            let is_read = |serial: &usize| has_read(&checked.position, &self.topic.records[*serial]);
            assert!(checked.rows.keys().all(is_read), "violation: a row is after the position");
        }
    }

    /// Whether the record may have been removed before it was read, without a loss or with the user's consent.
    fn may_be_unread(&self, position: &Position, record: &Record) -> bool {
        match record.removal {
            None => false,
            Some(Removal::Superseded) => true,
            Some(Removal::ExpiredTombstone | Removal::Retention) => {
                record.offset < position.partitions()[&(record.partition as i32)].first_offset
                    || !self.user.accepted.is_empty()
                        && (position.notes().skipped_offsets > 0 || self.topic.breaks > 0)
            }
        }
    }

    /// Each record has a row, unless a user has deleted that.
    fn missing_rows<'a>(
        &self,
        checked: &Checked,
        read: impl Iterator<Item = (usize, &'a Record)>,
    ) -> Vec<String> {
        let missing = read.filter(|(serial, record)| {
            !checked.rows.contains_key(serial)
                && !checked.deleted.contains(serial)
                && !self.may_be_unread(&checked.position, record)
        });
        missing.map(|(serial, record)| format!("no row for {serial}: {record:?}")).collect()
    }

    /// Each key has the row of its latest record, unless that is a tombstone or a user has deleted the row.
    fn wrong_keys(&self, checked: &Checked, read: &[(usize, &Record)]) -> Vec<String> {
        let rows =
            BTreeMap::from_iter(checked.rows.keys().map(|serial| (self.topic.records[*serial].key, *serial)));
        assert_eq!(rows.len(), checked.rows.len(), "violation: a key has two rows");
        let deletions = &self.oracle.as_ref().unwrap().deletions;
        let keys = BTreeSet::from_iter(read.iter().map(|(_, record)| record.key).chain(rows.keys().copied()));
        let wrong = keys.into_iter().filter_map(|key| {
            let row = rows.get(&key);
            for (serial, record) in read.iter().rev().filter(|(_, record)| record.key == key) {
                if row.map_or(record.is_tombstone || deletions.contains(serial), |row| row == serial) {
                    return None;
                } else if !self.may_be_unread(&checked.position, record) {
                    return Some(format!("row {row:?} instead of {serial}: {record:?}"));
                }
            }
            row.map(|row| format!("row {row} of key {key} has no record"))
        });
        wrong.collect()
    }

    fn check_totals(&self, checked: &Checked, summary: &Value) {
        let stored_rows = checked.data.iter().map(|file| file.rows).sum();
        for (key, expected) in [
            ("total-records", stored_rows),
            ("total-data-files", checked.data.len()),
            ("total-delete-files", checked.delete_files),
            ("total-position-deletes", checked.deletes),
        ] {
            if let Some(total) = summary[key].as_str() {
                assert_eq!(total, expected.to_string(), "violation: wrong {key}");
            }
        }
        if self.is_upsert {
            // Some engines answer `count(*)` with this difference.
            assert_eq!(stored_rows, checked.rows.len() + checked.deletes, "violation: a delete has no row");
            if self.oracle.as_ref().unwrap().deletions.is_empty() {
                let rows = checked.position.notes().upsert.as_ref().map(|notes| notes.rows as usize);
                assert_eq!(
                    rows,
                    Some(checked.rows.len()),
                    "violation: the position has a wrong number of rows"
                );
            }
        }
    }

    fn read_snapshot(&mut self, snapshot: &Snapshot) -> Checked {
        let (oracle, mut checked) = (self.oracle.as_mut().unwrap(), Checked::default());
        let mut read = |path: &str| {
            let url = path.trim_start_matches("file:");
            checked.files.insert(url.to_owned());
            self.files
                .get(url)
                .unwrap_or_else(|| panic!("violation: {url} is committed, but missing"))
                .0
                .clone()
        };
        let (mut data, mut deletes) = (Vec::new(), Vec::new());
        for listed in manifest_list::read(&read(&snapshot.manifest_list)).unwrap() {
            let contents = read(&listed.path);
            let entries = oracle
                .manifests
                .entry(listed.path.clone())
                .or_insert_with(|| manifest::read(&contents, &listed).unwrap().into());
            for Entry { status, sequence_number, file_sequence_number, file, .. } in entries.iter() {
                let added = *oracle.added.entry(file.path.clone()).or_insert(*sequence_number);
                assert_eq!(
                    (*sequence_number, *file_sequence_number),
                    (added, Some(added)),
                    "violation: wrong sequence number"
                );
                assert_eq!(
                    *status == Status::Added,
                    added == listed.sequence_number,
                    "violation: wrong status"
                );
                let (path, contents) = (file.path.clone(), read(&file.path));
                let count = if file.content == Content::Data {
                    let rows =
                        oracle.data_files.entry(path.clone()).or_insert_with(|| read_rows(contents).into());
                    data.push((
                        LiveData { path, day: file.day, rows: rows.len(), deleted: BTreeSet::new() },
                        added,
                    ));
                    rows.len()
                } else {
                    let rows = oracle.delete_files.entry(path).or_insert_with(|| {
                        let (mut rows, (lower, upper)) = (Vec::new(), file.deleted_paths().unwrap());
                        let mut add = |path: &[u8], position: i64| {
                            assert!(
                                (lower..=upper).contains(&path),
                                "violation: a delete is out of its bounds"
                            );
                            rows.push((String::from_utf8(path.to_vec()).unwrap(), position as u64));
                        };
                        read_position_deletes(contents, &mut add).unwrap();
                        assert!(rows.is_sorted(), "violation: the deletes are not sorted");
                        rows.into()
                    });
                    deletes.push((rows.clone(), file.day, added));
                    rows.len()
                };
                assert_eq!(count as u64, file.rows, "violation: a manifest has a wrong number of rows");
            }
        }
        (checked.delete_files, checked.deletes) = (deletes.len(), deletes.iter().map(|it| it.0.len()).sum());
        let fields = self.metadata.as_ref().unwrap().schemas.last().unwrap()["fields"].as_array().unwrap();
        for (mut file, added) in data {
            let applicable =
                deletes.iter().filter(|(_, day, sequence)| *day == file.day && *sequence >= added);
            let positions =
                applicable.flat_map(|(rows, ..)| rows.iter()).filter(|(path, _)| *path == file.path);
            file.deleted = positions.map(|(_, position)| *position).collect();
            for (row, position) in oracle.data_files[&file.path].iter().zip(0..) {
                let (serial, record) = (row.serial, &self.topic.records[row.serial]);
                assert!(record.is_committed, "violation: record {serial} is not committed");
                assert_eq!(
                    (row.partition, row.offset),
                    (record.partition, record.offset),
                    "violation: wrong offset"
                );
                let field = row.column_id.and_then(|id| fields.iter().find(|field| field["id"] == id));
                let name = field.and_then(|field| field["name"].as_str());
                assert_eq!(name, column_name(serial).as_deref(), "violation: wrong column");
                let (amount_id, amount) = row.amount.clone().unzip();
                assert_eq!(
                    amount,
                    self.topic.amount(serial).map(|(_, text)| text),
                    "violation: wrong amount"
                );
                checked.amount_ids.extend(amount_id);
                if !file.deleted.contains(&position) {
                    let other = checked.rows.insert(serial, (checked.data.len(), position));
                    assert!(other.is_none(), "violation: record {serial} has two rows");
                }
            }
            checked.data.push(file);
        }
        checked
    }

    pub fn is_needed(&self, url: &str) -> bool {
        let (Some(oracle), Some(table)) = (&self.oracle, &self.metadata) else { return false };
        table.snapshots.iter().any(|snapshot| oracle.snapshots[&snapshot.snapshot_id].files.contains(url))
    }

    pub fn check_deletion(&self, url: &str) {
        if let Some((_, modified_ms)) = self.files.get(url).filter(|_| !url.ends_with(".metadata.json")) {
            assert!(
                url.contains(&self.metadata.as_ref().unwrap().table_uuid),
                "violation: {url} is not ours"
            );
            assert!(self.now_ms - modified_ms >= 3 * DAY_MS, "violation: {url} is too young to be deleted");
            assert!(!self.is_needed(url), "violation: {url} is still needed");
        }
    }
}
