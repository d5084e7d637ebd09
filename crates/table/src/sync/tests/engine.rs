//! What an engine such as Spark does to a table through the catalog.

use std::collections::BTreeMap;

use serde_json::json;

use super::world::Contents;
use crate::columns::Schema;
use crate::data::{DataFile, Merger, write_position_deletes};
use crate::iceberg::manifest::{self, Content, ContentFile, Context, Entry, Status};
use crate::iceberg::manifest_list;
use crate::iceberg::metadata::{MAIN, Snapshot};

#[derive(Clone, Copy, Debug)]
pub enum Operation {
    Compact,
    /// Expires all snapshots without a reference, and deletes their files at once.
    Expire,
    DeleteLastRow,
    DeleteAnyRow,
    RollBack,
    /// Makes any snapshot the current one, which can undo a rollback.
    SetSnapshot,
    Tag,
    AddColumn,
}

impl Contents {
    pub fn run(&mut self, operation: Operation) {
        let Some(current) = self.current() else { return };
        let (choice, head) = (self.below(usize::MAX), self.table().current_id());
        println!("{operation:?} on {head:?}");
        match operation {
            // It would drop the former column, which the manual warns of.
            Operation::Compact if self.hides_amounts(&current) => {}
            Operation::Compact => {
                let schema = Schema::from_json(self.table().schemas.last().unwrap()).unwrap();
                let mut days = BTreeMap::new();
                for file in current.data.iter().filter(|file| file.deleted.len() < file.rows) {
                    let merger =
                        days.entry(file.day).or_insert_with(|| Merger::new(&schema, file.day).unwrap());
                    let contents = self.files[file.path.trim_start_matches("file:")].0.clone();
                    merger.add_except(contents, &Vec::from_iter(file.deleted.iter().copied())).unwrap();
                }
                self.commit(
                    Content::Data,
                    days.into_values().map(|merger| merger.finish().unwrap()).collect(),
                );
            }
            Operation::Expire => {
                let heads = Vec::from_iter(self.table().heads().into_values().flatten());
                let expired = Vec::from_iter(
                    self.table().snapshots.extract_if(.., |it| !heads.contains(&it.snapshot_id)),
                );
                for snapshot in expired {
                    for url in &self.oracle().snapshots[&snapshot.snapshot_id].clone().files {
                        if !self.is_needed(url) {
                            self.files.remove(url);
                        }
                    }
                }
            }
            Operation::DeleteLastRow | Operation::DeleteAnyRow => {
                let skipped = if matches!(operation, Operation::DeleteAnyRow) {
                    choice % current.rows.len().max(1)
                } else {
                    0
                };
                let Some((&serial, &(file, position))) = current.rows.iter().nth_back(skipped) else {
                    return;
                };
                let data = &current.data[file];
                let positions = [(data.path.as_str(), vec![position as u32])].into();
                let file = DataFile { day: data.day, ..write_position_deletes(&positions).unwrap() };
                self.oracle().deletions.push(serial);
                self.commit(Content::PositionDeletes, vec![file]);
            }
            Operation::RollBack | Operation::SetSnapshot if self.user.denies_rollback => {}
            Operation::RollBack => {
                let Some(id) = self.table().ancestry(head).get(1).map(|it| it.snapshot_id) else { return };
                self.oracle().was_rolled_back = true;
                self.set_current(id);
            }
            Operation::SetSnapshot => {
                let snapshots = &self.table().snapshots;
                let id = snapshots[choice % snapshots.len()].snapshot_id;
                self.oracle().was_rolled_back = true;
                self.set_current(id);
            }
            Operation::Tag => {
                _ = self.table().refs.insert("audit".to_owned(), json!({"type": "tag", "snapshot-id": head}))
            }
            Operation::AddColumn => {
                let table = self.table();
                table.last_column_id += 1;
                table.current_schema_id += 1;
                let (mut schema, id) = (table.schemas.last().unwrap().clone(), table.last_column_id);
                schema["schema-id"] = table.current_schema_id.into();
                schema["fields"]
                    .as_array_mut()
                    .unwrap()
                    .push(json!({"id": id, "name": format!("added_{id}"), "required": false, "type": "int"}));
                table.schemas.push(schema);
            }
        }
    }

    pub fn set_current(&mut self, id: i64) {
        self.table().current_snapshot_id = Some(id);
        self.table().refs.insert(MAIN.to_owned(), json!({"type": "branch", "snapshot-id": id}));
        self.check();
    }

    /// Data files replace all files, and delete files are added to them. Paths are spelled as Hadoop does.
    fn commit(&mut self, content: Content, files: Vec<DataFile>) {
        let (snapshot_id, timestamp_ms) = (self.below(usize::MAX >> 1) as i64, self.now_ms);
        let table = self.table();
        table.last_sequence_number += 1;
        let (sequence_number, parent) =
            (table.last_sequence_number, table.ancestry(table.current_id())[0].clone());
        let context = Context {
            snapshot_id,
            sequence_number,
            schema_id: 0,
            schema_json: String::new(),
            spec_id: 0,
            spec_fields_json: table.partition_specs[0]["fields"].to_string(),
        };
        let mut manifests =
            manifest_list::read(&self.files[parent.manifest_list.trim_start_matches("file:")].0).unwrap();
        manifests.retain(|_| content != Content::Data);
        for (index, file) in files.iter().enumerate() {
            let [data, path] = ["data", "metadata"]
                .map(|directory| format!("/lake/orders/{directory}/spark-{snapshot_id}-{index}"));
            self.put(&data, file.bytes.clone());
            let file = ContentFile::new(content, format!("file:{data}"), file);
            let entry = Entry {
                status: Status::Added,
                snapshot_id,
                sequence_number,
                file_sequence_number: None,
                file,
            };
            let (contents, manifest) = manifest::write(format!("file:{path}"), &[entry], &context);
            self.put(&path, contents);
            manifests.push(manifest);
        }
        let (list, parent_snapshot_id) =
            (format!("/lake/orders/metadata/snap-{snapshot_id}"), Some(parent.snapshot_id));
        self.put(&list, manifest_list::write(&manifests, parent_snapshot_id, &context));
        let manifest_list = format!("file:{list}");
        self.table().snapshots.push(Snapshot {
            snapshot_id,
            parent_snapshot_id,
            sequence_number,
            timestamp_ms,
            manifest_list,
            summary: None,
            schema_id: None,
        });
        self.set_current(snapshot_id);
    }
}
