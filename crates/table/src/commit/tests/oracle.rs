//! The invariants, which are checked after every commit and before every deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::world::{Contents, Row, decode};
use super::writer::column_name;
use crate::commit::DAY_MS;
use crate::iceberg::manifest::{self, Content, Entry, Status};
use crate::iceberg::manifest_list;
use crate::iceberg::metadata::Snapshot;
use crate::position::{POSITION, Position};

#[derive(Clone, Default)]
pub struct Oracle {
    /// Every snapshot that was ever committed.
    pub snapshots: BTreeMap<i64, Arc<Checked>>,
    /// Whether rows were deleted or rolled back. Nothing else justifies a pause.
    pub allows_pause: bool,
    /// The offsets in the table property.
    property_ends: [i64; 2],
    manifests: BTreeMap<String, Arc<[Entry]>>,
    /// The sequence number at which each file was added.
    added: BTreeMap<String, i64>,
}

#[derive(Default)]
pub struct Checked {
    pub ends: [i64; 2],
    /// Each visible row, with the path and day of its file.
    pub rows: Vec<(Row, String, Option<i32>)>,
    pub files: BTreeSet<String>,
    deleted: BTreeSet<[i64; 2]>,
}

impl Contents {
    pub fn oracle(&mut self) -> &mut Oracle {
        self.oracle.as_mut().unwrap()
    }

    pub fn current(&self) -> Option<Arc<Checked>> {
        self.oracle.as_ref()?.snapshots.get(&self.metadata.as_ref()?.current_id()?).cloned()
    }

    /// A new snapshot must have each record before its position once, unless a user has deleted the row.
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
        let summary = snapshot.summary();
        checked.ends = summary[POSITION].as_str().map_or(parent.ends, |text| {
            let position = Position::decode(text).unwrap();
            [0, 1].map(|id| position.partitions().get(&id).map_or(0, |it| it.next_offset))
        });
        checked
            .deleted
            .extend(parent.deleted.iter().filter(|[id, offset]| *offset < checked.ends[*id as usize]));
        let found = Vec::from_iter(checked.rows.iter().map(|(row, ..)| [row[0], row[1]]));
        if summary[POSITION].is_string() {
            let from = std::mem::replace(&mut self.oracle().property_ends, checked.ends);
            // A user has rewound the property, and then restored a snapshot whose last rows are deleted. With no
            // summary left, the property and the rows agree, so the writer rightly adds those rows again.
            let ancestry = self.table().ancestry(snapshot.parent_snapshot_id);
            if summary["operation"] == "append" && ancestry.iter().all(|it| it.summary()[POSITION].is_null())
            {
                checked.deleted.retain(|row| row[1] < from[row[0] as usize] || !found.contains(row));
            }
        }
        let records = (0..2).flat_map(|id| (0..checked.ends[id as usize]).map(move |offset| [id, offset]));
        let expected = Vec::from_iter(records.filter(|record| !checked.deleted.contains(record)));
        println!(
            "snapshot {} on {:?}: {} up to {:?}",
            snapshot.snapshot_id, snapshot.parent_snapshot_id, summary["operation"], checked.ends
        );
        assert_eq!(found, expected, "violation: wrong rows");
        if let Some(total) = summary["total-records"].as_str() {
            assert_eq!(total, found.len().to_string(), "violation: wrong total");
        }
        let fields = self.table().schemas.last().unwrap()["fields"].as_array().unwrap();
        for ([partition, offset, id], ..) in checked.rows.iter().filter(|it| it.0[2] != 0) {
            let name =
                fields.iter().find(|field| field["id"] == *id).and_then(|field| field["name"].as_str());
            assert_eq!(name, column_name(*partition, *offset).as_deref(), "violation: wrong column");
        }
        self.oracle().snapshots.insert(snapshot.snapshot_id, Arc::new(checked));
    }

    fn read_snapshot(&mut self, snapshot: &Snapshot) -> Checked {
        let (oracle, mut checked) = (self.oracle.as_mut().unwrap(), Checked::default());
        let mut read = |path: &str| {
            let url = path.trim_start_matches("file:");
            checked.files.insert(url.to_owned());
            self.files.get(url).expect("violation: a committed file is missing").0.clone()
        };
        let mut hidden = Vec::new();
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
                for row in decode(&read(&file.path)) {
                    if file.content == Content::Data {
                        checked.rows.push((row, file.path.clone(), file.day));
                    } else {
                        hidden.push((
                            row,
                            String::from_utf8(file.deleted_paths().unwrap().0.to_vec()).unwrap(),
                            file.day,
                        ));
                        checked.deleted.insert([row[0], row[1]]);
                    }
                }
            }
        }
        checked.rows.retain(|row| !hidden.contains(row));
        checked.rows.sort_unstable();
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
