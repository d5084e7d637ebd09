use ottla_protocol::ids::LeaderEpoch;
use ottla_protocol::records::{Batches, Builder, Compression};
use ottla_storage::compaction::KeyHash;
use ottla_storage::files::faulty::FaultyFiles;
use ottla_storage::log::LogConfig;

use super::*;
use crate::copied::{CopiedBatches, CopyState};
use crate::node::{LIMITS, NOW, Node};

fn closed(id: i32) -> Node {
    let log = LogConfig { compact_enabled: true, delete_retention_ms: 0, ..LogConfig::default() };
    let node = Node::on(id, FaultyFiles::new(), log);
    node.change(|spec| spec.copy = CopyState::Closed { epoch: 1 });
    node
}

/// Copies a record to the end of the log.
fn copy(leader: &Node, key: &str, value: Option<&str>) {
    let end = leader.partition.high_watermark();
    let mut builder = Builder::new(Compression::None).base_offset(end);
    builder.append(1, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
    let batch = builder.finish().unwrap();
    leader.partition.append_copied(1, end, &CopiedBatches::verify(&batch).unwrap(), NOW).unwrap();
    leader.partition.flush_now();
}

fn copy_and_clean(leader: &Node, key: &str, value: Option<&str>) {
    copy(leader, key, value);
    clean(leader).unwrap().unwrap();
}

/// Cleans the whole log.
fn clean(node: &Node) -> Result<Option<Cleaned>, CleaningError> {
    node.partition.change_log_in_test(|log| log.roll().unwrap());
    node.partition.flush_now();
    let (hash, now_ms) = (KeyHash::random(), NOW);
    let options =
        CleaningOptions { dedupe_buffer_bytes: 0, load_factor: 0.9, io_buffer_bytes: 1 << 10, hash, now_ms };
    node.partition.cleaner().log_to_clean(NOW).unwrap();
    node.partition.cleaner().clean(&options, &mut |_| true)
}

/// The offsets that have records in the first segment.
fn offsets(leader: &Node) -> Vec<i64> {
    let slice = leader.partition.read(Offset(0), LIMITS, LeaderEpoch::NONE, NOW).unwrap().slice.unwrap();
    let mut bytes = vec![0; slice.len_bytes()];
    slice.read_at(&mut bytes, 0).unwrap();
    let headers = Batches::new(&bytes).map(|batch| batch.unwrap().header().clone());
    headers.filter(|header| header.records_count > 0).map(|header| header.base_offset.0).collect()
}

#[test]
fn a_copied_tombstone_waits_for_a_replica_that_is_away() {
    let (leader, follower) = (closed(1), closed(2));
    leader.lead(0, 0, &[1], 1);
    follower.follow(1, 0);
    copy_and_clean(&leader, "deleted", Some("v"));
    leader.catch_up(&follower);
    copy_and_clean(&leader, "deleted", None);
    (0..3).for_each(|_| copy_and_clean(&leader, "live", Some("v")));
    assert_eq!(offsets(&leader), [1, 4]);

    for _ in 0..4 {
        copy_and_clean(&leader, "live", Some("v"));
        leader.catch_up(&follower);
        clean(&follower).unwrap();
    }
    assert_eq!(offsets(&leader), [8]);
}

#[test]
fn damage_that_a_cleaning_meets_is_repaired() {
    let (leader, follower) = (closed(1), closed(2));
    leader.lead(0, 0, &[1], 1);
    follower.follow(1, 0);
    (0..3).for_each(|_| copy(&leader, "key", Some("v")));
    leader.catch_up(&follower);
    follower.partition.flush_now();
    let (intact, file) = (leader.file(), "/data/t-0/00000000000000000000.log".as_ref());
    // The checksum of the last batch fails, or the offset of the first one is 2 instead of 0.
    leader.files.flip(file, intact.len() as u64 - 1, 1).unwrap();
    follower.files.flip(file, 7, 2).unwrap();
    for node in [&leader, &follower] {
        assert!(matches!(clean(node), Err(CleaningError::Stale)));
        assert!(node.partition.is_damaged() && node.partition.cleaner().log_to_clean(NOW).unwrap().is_none());
    }
    assert!(leader.repair(&[&follower]) && follower.repair(&[&leader]));
    assert_eq!((leader.file(), follower.file()), (intact.clone(), intact));
    assert!(clean(&leader).unwrap().is_some());
    assert_eq!(offsets(&leader), [2]);
}
