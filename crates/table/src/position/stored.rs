//! The forms of a position that other versions of Ottla depend on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Notes, PartitionPosition, Position};
use crate::catalog::TableError;

/// The key in a snapshot's summary and in the table's properties. Both copies are needed: another engine's
/// compaction and expiry erase the summaries, and a rollback leaves the property ahead of the rows.
pub const POSITION: &str = "ottla.position";
const VERSION: u32 = 1;

/// Every snapshot repeats every partition, so its fields are stored without their names.
type StoredPartition = (i64, i64, Option<i32>, Option<i64>, Option<u32>);

#[derive(Deserialize, Serialize)]
struct Stored {
    version: u32,
    cluster_id: String,
    topic_id: String,
    partitions: BTreeMap<i32, StoredPartition>,
    reuses_offsets: bool,
    notes: Notes,
}

impl Position {
    pub fn encode(&self) -> String {
        let Position { cluster_id, topic_id, partitions, reuses_offsets, notes } = self.clone();
        let partitions = BTreeMap::from_iter(partitions.into_iter().map(|(id, it)| {
            (id, (it.first_offset, it.next_offset, it.leader_epoch, it.last_row, it.checksum))
        }));
        let stored = Stored { version: VERSION, cluster_id, topic_id, partitions, reuses_offsets, notes };
        serde_json::to_string(&stored).expect("the keys are strings and numbers")
    }

    pub fn decode(text: &str) -> Result<Position, TableError> {
        let Ok(Stored { version: VERSION, cluster_id, topic_id, partitions, reuses_offsets, notes }) =
            serde_json::from_slice(text.as_bytes())
        else {
            let remedy = "upgrade Ottla if a newer version wrote it, and otherwise restore the property";
            return Err(TableError::paused(format!("the table's {POSITION} cannot be read"), remedy));
        };
        let partitions = BTreeMap::from_iter(partitions.into_iter().map(|(id, stored)| {
            let (first_offset, next_offset, leader_epoch, last_row, checksum) = stored;
            (id, PartitionPosition { first_offset, next_offset, leader_epoch, last_row, checksum })
        }));
        Ok(Position { cluster_id, topic_id, partitions, reuses_offsets, notes })
    }

    /// The input of the ids for `--accept`. A user may get an id from one version and pass it to the next, so
    /// this text must not change, and leaves out the notes that were added after 0.1.3.
    pub fn consent_text(&self) -> String {
        let Position { cluster_id, topic_id, reuses_offsets, notes, .. } = self;
        let partitions = Vec::from_iter(self.partitions.iter().map(|(index, at)| {
            let PartitionPosition { first_offset, next_offset, leader_epoch, last_row, checksum } = at;
            format!(
                "{index}: PartitionPosition {{ first_offset: {first_offset}, next_offset: {next_offset}, \
                 leader_epoch: {leader_epoch:?}, last_row: {last_row:?}, checksum: {checksum:?} }}"
            )
        }));
        let Notes { bad_rows, initial_partitions, initial_ends, schema_source, skipped_offsets, .. } = notes;
        let Notes { replaced, replaced_ms, newest, .. } = notes;
        format!(
            "Some(Position {{ cluster_id: {cluster_id:?}, topic_id: {topic_id:?}, partitions: {{{}}}, \
             reuses_offsets: {reuses_offsets}, notes: Notes {{ bad_rows: {bad_rows}, initial_partitions: \
             {initial_partitions}, initial_ends: {initial_ends:?}, schema_source: {schema_source:?}, \
             skipped_offsets: {skipped_offsets}, replaced: {replaced:?}, replaced_ms: {replaced_ms:?}, \
             newest: {newest:?} }} }})",
            partitions.join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OF_0_1_3: &str = r#"{"version":1,"cluster_id":"c","topic_id":"t","partitions":{"0":[1,9,2,8,77],"1":[0,0,null,null,null]},"reuses_offsets":true,"notes":{"bad_rows":3,"initial_partitions":2,"initial_ends":{"1":4},"schema_source":5,"skipped_offsets":6,"replaced":[[0,2,3]],"replaced_ms":{"0":10},"newest":{"0":[1,11]}}}"#;

    #[test]
    fn a_position_of_0_1_3_is_stored_unchanged() {
        assert_eq!(Position::decode(OF_0_1_3).unwrap().encode(), OF_0_1_3);
    }

    #[test]
    fn the_upsert_notes_of_0_1_4_are_read() {
        let notes = r#""upsert":{"rows":2,"fingerprints":7,"complete_ms":1,"has_keys":true,"has_plain_keys":true,"keys":null,"keyless_records":0,"key_fields":null,"other_key_fields":null,"error_rows":0,"has_partial_rows":false,"partial_texts":1,"has_moved_keys":false,"has_tied_keys":false,"began_compacted":false,"has_second_snapshot":false,"truncation":{"partition":0,"timestamp_ms":5,"time_ns":null},"missed_tombstone":null},"bad_rows""#;
        let position = Position::decode(&OF_0_1_3.replace(r#""bad_rows""#, notes)).unwrap();
        let upsert = position.notes().upsert.as_ref().unwrap();
        assert_eq!((upsert.partial_texts, upsert.truncations[0].timestamp_ms), (1, 5));
        assert_eq!(Position::decode(&position.encode()).unwrap(), position);
    }

    #[test]
    fn consent_ids_have_the_input_that_they_had_in_0_1_3() {
        let expected = "Some(Position { cluster_id: \"c\", topic_id: \"t\", partitions: {0: PartitionPosition { \
            first_offset: 1, next_offset: 9, leader_epoch: Some(2), last_row: Some(8), checksum: Some(77) }, 1: \
            PartitionPosition { first_offset: 0, next_offset: 0, leader_epoch: None, last_row: None, checksum: \
            None }}, reuses_offsets: true, notes: Notes { bad_rows: 3, initial_partitions: 2, initial_ends: \
            {1: 4}, schema_source: Some(5), skipped_offsets: 6, replaced: [(0, 2, 3)], replaced_ms: {0: 10}, \
            newest: {0: (1, 11)} } })";
        assert_eq!(Position::decode(OF_0_1_3).unwrap().consent_text(), expected);
    }
}
