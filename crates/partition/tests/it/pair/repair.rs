//! Damaged replicas copy what they lack from each other, whoever meets the damage, and discard nothing that is not safe elsewhere.

use std::io::ErrorKind;
use std::path::PathBuf;

use ottla_partition::PartitionError;
use ottla_partition::repair::{Repair, RepairStep};
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::records::{Batches, HEADER_BYTES};
use ottla_storage::checkpoint::write_atomically;
use ottla_storage::directory::CheckpointOffsets;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::files::{Files as _, Open};
use ottla_storage::log::LogConfig;
use ottla_storage::names::TopicPartition;

use crate::pair::node::{LIMITS, NOW, Node};

/// Batches in each of the three segments. A batch has two records.
const BATCHES: i64 = 40;
const END: i64 = 3 * 2 * BATCHES;

fn config(compact_enabled: bool) -> LogConfig {
    LogConfig { compact_enabled, index_interval_bytes: 200, ..LogConfig::default() }
}

/// A leader in epoch 3 and its follower, with everything on both disks.
fn filled(is_compacted: bool) -> [Node; 2] {
    let [one, two] = [1, 2].map(|id| Node::on(id, FaultyFiles::new(), config(is_compacted)));
    one.lead(3, 0, &[1, 2], 1);
    two.follow(1, 3);
    for _ in 0..3 {
        for node in [&one, &two] {
            node.partition.change_log_in_test(|log| log.roll().unwrap());
        }
        (0..BATCHES).for_each(|_| _ = one.append(2));
        one.catch_up(&two);
    }
    for node in [&one, &two] {
        node.partition.flush_now();
    }
    one.hear(&two);
    one.catch_up(&two);
    assert_eq!((one.high_watermark(), two.high_watermark()), (END, END));
    [one, two]
}

/// The file and the position of the batch with this offset.
fn place(node: &Node, offset: i64) -> (PathBuf, u64) {
    let batch_bytes =
        Batches::new(&node.segments()).next().and_then(Result::ok).map(|it| it.header().size_bytes());
    let base = offset / (2 * BATCHES) * 2 * BATCHES;
    (
        format!("/data/t-0/{base:020}.log").into(),
        ((offset - base) / 2).cast_unsigned() * batch_bytes.unwrap() as u64,
    )
}

fn flip(node: &Node, offset: i64, byte: usize, mask: u8) {
    let (path, position) = place(node, offset);
    node.files.rot(&path, position + byte as u64, mask).unwrap();
}

/// The node after a crash. Recovery reads the segments from the one with this recovery point on, and no high watermark is known.
fn restarted(node: &Node, recovery_point: i64) -> Node {
    let recovery_point = Offset(recovery_point);
    let known =
        CheckpointOffsets { recovery_point, log_start_offset: None, cleaned_to: None, high_watermark: None };
    node.owner.directory.write_checkpoints([(TopicPartition::new("t", 0), known)]).unwrap();
    let config = node.partition.with_open_log(|log| log.config().clone()).unwrap();
    Node::on(node.id, node.files.crash_image(usize::MAX, Survival::All, 1), config)
}

/// Verifies the whole log, and returns the offsets at which it is damaged.
fn scrub(node: &Node) -> Vec<i64> {
    let (mut from, mut damaged) = (Offset(0), Vec::new());
    while let Some(verified) = node.partition.verifier().verify_batches(from, 500).transpose() {
        damaged.extend(verified.as_ref().err().map(|corrupt| corrupt.offset.0));
        from = verified.map_or_else(|corrupt| corrupt.segment_end, |verified| verified.next);
    }
    damaged
}

/// The base offsets of the batches that a consumer gets from `from` on, until the end or an error.
fn consume(node: &Node, mut from: i64, now_ms: i64) -> Vec<i64> {
    let mut offsets = Vec::new();
    while let Ok(Some(slice)) =
        node.partition.read(Offset(from), LIMITS, LeaderEpoch::NONE, now_ms).map(|it| it.slice)
    {
        let mut bytes = vec![0; slice.len_bytes()];
        if slice.read_at(&mut bytes, 0).is_err() {
            break;
        }
        for batch in Batches::new(&bytes).verifying() {
            let Ok(batch) = batch else { return offsets };
            assert!(batch.header().next_offset().0 > from, "offsets ascend");
            offsets.push(batch.header().base_offset.0);
            from = batch.header().next_offset().0;
        }
    }
    offsets
}

fn batches_below(end: i64) -> Vec<i64> {
    (0..end).step_by(2).collect()
}

#[test]
fn two_replicas_that_are_damaged_in_different_batches_repair_each_other() {
    for (is_compacted, offsets) in [false, true]
        .into_iter()
        .flat_map(|it| [[20, 200], [200, 20], [20, 22], [238, 236]].map(|at| (it, at)))
    {
        let [one, two] = filled(is_compacted);
        let intact = one.segments();
        flip(&one, offsets[0], 70, 1);
        flip(&two, offsets[1], 70, 1);
        assert_eq!(scrub(&one), [offsets[0]]);
        two.lead(4, 1, &[2], 1);
        one.follow_damaged(2, 4);
        assert!(one.repair(&[&two]));
        assert_eq!(scrub(&two), [offsets[1]]);
        assert!(two.repair(&[&one]), "a follower outside of the ISR helps, too");
        for node in [&one, &two] {
            assert_eq!((node.segments(), node.set_aside()), (intact.clone(), Vec::new()));
            assert!(!node.partition.is_damaged() && scrub(node).is_empty());
        }
        assert_eq!(consume(&two, 0, NOW), batches_below(END));
    }
}

#[test]
fn two_replicas_that_cannot_be_opened_repair_each_other() {
    for (is_compacted, offsets) in
        [(false, [180, 200]), (true, [200, 180]), (false, [238, 180]), (false, [182, 180])]
    {
        let [one, two] = filled(is_compacted);
        let intact = one.segments();
        flip(&one, offsets[0], 70, 1);
        flip(&two, offsets[1], 70, 1);
        let [one, two] = [&one, &two].map(|node| restarted(node, END));
        one.lead(4, 1, &[1], 1);
        two.follow(1, 4);
        for node in [&one, &two] {
            assert!(node.partition.open_now(NOW).is_err() && node.partition.has_known_damage());
        }
        assert!(one.repair(&[&two]) && two.repair(&[&one]), "{offsets:?}");
        for node in [&one, &two] {
            assert_eq!(
                (node.segments(), node.set_aside(), node.bounds()),
                (intact.clone(), Vec::new(), (0, END))
            );
            assert!(!node.partition.has_known_damage() && !node.partition.has_failed());
        }
    }
}

#[test]
fn a_flipped_bit_in_any_byte_of_a_header_is_found_and_repaired() {
    for is_compacted in [false, true] {
        let [one, two] = filled(is_compacted);
        let intact = one.segments();
        // In the middle, at the end and at the beginning of a segment. The checksum covers the bytes from 21 on.
        let uncovered = [20, 78, 80].into_iter().flat_map(|offset| (0..17).map(move |byte| (offset, byte)));
        let flips = uncovered.flat_map(|(offset, byte)| [1, 0x80].map(|mask| (offset, byte, mask)));
        for (offset, byte, mask) in flips.chain((17..HEADER_BYTES).map(|byte| (20, byte, 1))) {
            flip(&one, offset, byte, mask);
            let case = format!("compacted: {is_compacted}, offset {offset}, byte {byte}, mask {mask}");
            assert_eq!(scrub(&one).len(), 1, "{case}");
            assert!(one.repair(&[&two]) && one.segments() == intact, "{case}");
        }
    }
}

#[test]
fn neither_a_consumer_nor_a_follower_skips_records_because_of_a_wrong_offset() {
    // Offset 20 becomes 276, 21 or 16, and the last one of a segment becomes 79 or 14.
    let flips = [(20, 6, 1), (20, 7, 1), (20, 7, 4), (78, 7, 1), (78, 7, 64)];
    for (is_compacted, (offset, byte, mask)) in
        [false, true].into_iter().flat_map(|it| flips.map(|flip| (it, flip)))
    {
        let start = || {
            let [one, _] = filled(is_compacted);
            flip(&one, offset, byte, mask);
            let one = restarted(&one, END);
            one.lead(4, 1, &[1], 1);
            one
        };
        let (one, new) = (start(), Node::on(2, FaultyFiles::new(), config(is_compacted)));
        // Recovery notices a wrong offset in the last batch of a segment's index.
        if offset == 78 && one.partition.open_now(NOW).is_err() {
            assert!(one.partition.has_known_damage());
            continue;
        }
        assert_eq!(consume(&one, 0, NOW), batches_below(offset), "{is_compacted} {offset} {byte} {mask}");
        assert!(one.partition.is_damaged());

        let one = start();
        assert!(consume(&one, offset, NOW).is_empty() && one.partition.is_damaged());

        let one = start();
        new.follow(1, 4);
        one.serve(&new).unwrap();
        let refused = one.partition.as_leader().read_for_follower(
            &new.question(),
            LIMITS,
            &super::node::serving,
            super::node::TIME,
        );
        assert!(
            matches!(refused, Err(PartitionError::Failed(_))),
            "{is_compacted} {offset} {byte} {mask} {refused:?}"
        );
        assert!(one.partition.is_damaged());
        assert_eq!(new.bounds(), (0, offset));
    }
}

#[test]
fn a_follower_refuses_a_batch_whose_offset_or_epoch_contradicts_the_next_one() {
    // The second batch gets offset 258, or epoch 1 instead of 0.
    for byte in [6, 15] {
        let (one, two) = super::node::pair();
        (0..3).for_each(|_| _ = one.append(2));
        one.lead(1, 1, &[1, 2], 1);
        two.follow(1, 1);
        let refused = one.serve_with(&two, |records| records[records.len() / 3 + byte] ^= 1);
        assert!(matches!(refused, Err(PartitionError::Corrupt(_))), "{refused:?}");
        assert_eq!(two.bounds(), (0, 2));
    }
}

#[test]
fn the_wrong_offset_of_the_last_batch_does_not_move_the_end_of_the_log() {
    let [one, two] = filled(false);
    flip(&one, END - 2, 6, 1);
    let (name, mut log) = (TopicPartition::new("t", 0), one.partition.retire().unwrap());
    log.close().unwrap();
    one.owner.directory.write_checkpoints([(name, CheckpointOffsets::of(&log, Offset(END)))]).unwrap();
    one.owner.directory.close_clean(1).unwrap();
    let one = Node::on(1, one.files.crash_image(usize::MAX, Survival::All, 1), config(false));
    one.lead(4, 1, &[1], 1);
    assert!(one.partition.open_now(NOW).is_err());
    assert!(one.repair(&[&two]));
    assert_eq!((one.segments(), one.bounds()), (two.segments(), (0, END)));
}

#[test]
fn a_consumer_that_is_stuck_has_the_damage_repaired() {
    for is_unreadable in [false, true] {
        let [one, two] = filled(false);
        let (path, position) = place(&one, 20);
        if is_unreadable {
            // The read of the first header succeeds, and sendfile fails.
            one.files.make_unreadable(&path, position + 70).unwrap();
        } else {
            flip(&one, 20, 70, 1);
        }
        for now_ms in [NOW, NOW + 10] {
            assert!(
                consume(&one, 0, now_ms).len() <= 10 && !one.partition.is_damaged(),
                "an ordinary fetch is not verified"
            );
        }
        consume(&one, 0, NOW + 1000);
        assert!(one.partition.is_damaged() && one.repair(&[&two]));
        assert_eq!((consume(&one, 0, NOW + 2000), one.segments()), (batches_below(END), two.segments()));
    }
}

/// librdkafka takes bytes of the corrupt batch for the next offset.
#[test]
fn a_consumer_that_jumps_beyond_the_end_has_the_damage_repaired() {
    let [one, two] = filled(false);
    flip(&one, 20, 70, 1);
    assert!(consume(&one, 0, NOW).len() <= 10 && !one.partition.is_damaged());
    assert_eq!(consume(&one, 1 << 60, NOW + 10), [0; 0]);
    assert!(!one.partition.is_damaged(), "the consumer has to reset its position first");
    let refused = one.partition.read(Offset(20), LIMITS, LeaderEpoch::NONE, NOW + 15);
    assert!(matches!(refused, Err(PartitionError::Failed(_))), "it does not get the corrupt batch again");
    assert!(one.partition.is_damaged() && one.repair(&[&two]));
    assert_eq!(consume(&one, 0, NOW + 20), batches_below(END));
}

#[test]
fn a_sector_that_cannot_be_read_at_the_start_is_damage_to_one_log() {
    let [one, two] = filled(false);
    let (path, position) = place(&one, 180);
    let one = restarted(&one, END);
    one.files.make_unreadable(&path, position).unwrap();
    one.follow(2, 4);
    two.lead(4, 1, &[2], 1);
    assert!(one.partition.open_now(NOW).is_err() && one.partition.is_damaged());
    assert!(one.repair(&[&two]));
    assert_eq!((one.segments(), one.set_aside()), (two.segments(), Vec::new()));
}

#[test]
fn a_missing_segment_is_copied_from_another_replica() {
    for offset in [0, 100] {
        let [one, two] = filled(false);
        one.owner.directory.use_checksums().unwrap();
        // This start writes the list of segments.
        let one = restarted(&one, 0);
        one.partition.open_now(NOW).unwrap();
        let one = restarted(&one, 0);
        one.files.remove_file(&place(&two, offset).0).unwrap();
        one.lead(4, 1, &[1], 1);
        assert!(one.partition.open_now(NOW).is_err());
        assert!(one.repair(&[&two]));
        assert_eq!((one.segments(), one.bounds()), (two.segments(), (0, END)));
    }
}

/// Its followers would truncate the records that it had above its recovery point.
#[test]
fn a_leader_whose_end_is_lost_is_not_filled_up_to_its_recovery_point() {
    let [one, two] = filled(false);
    let (one, (path, position)) = (restarted(&one, 220), place(&two, 200));
    one.files.open(&path, Open::ReadWrite).unwrap().set_len(position + 30).unwrap();
    one.lead(4, 1, &[1], 1);
    assert!(one.partition.open_now(NOW).is_err());
    assert!(!one.repair(&[&two]) && one.partition.has_failed());
}

#[test]
fn nothing_is_discarded_if_the_same_batch_is_damaged_everywhere() {
    let [one, two] = filled(false);
    for node in [&one, &two] {
        flip(node, 20, 70, 1);
    }
    let before = one.segments();
    assert_eq!(scrub(&one), [20]);
    two.lead(4, 1, &[2], 1);
    one.follow_damaged(2, 4);
    assert!(!one.repair(&[&two]) && !two.repair(&[&one]));
    assert_eq!((one.segments(), two.segments()), (before.clone(), before));
    assert!(one.partition.has_known_damage() && two.partition.has_known_damage());
}

#[test]
fn a_log_is_discarded_only_after_the_leader_has_been_repaired_from_it() {
    for is_open in [true, false] {
        let [one, two] = filled(false);
        // The leader has deleted the segment in which the follower is damaged, and is damaged itself further on.
        flip(&one, 20, 70, 1);
        flip(&two, 200, 70, 1);
        let one = if is_open { one } else { restarted(&one, 0) };
        let (before, intact) = (one.segments(), one.segments().split_off(one.segments().len() / 3));
        two.lead(4, 1, &[2], 1);
        two.partition.delete_records(Offset(2 * BATCHES), NOW).unwrap();
        assert!(one.partition.open_now(NOW).is_err() || scrub(&one) == [20]);
        one.follow_damaged(2, 4);
        assert!(!one.repair(&[&two]));
        assert_eq!((one.segments(), two.partition.is_damaged()), (before.clone(), true));
        assert!(two.repair(&[&one]) && one.repair(&[&two]));
        assert_eq!((one.segments(), one.set_aside()), (Vec::new(), before));
        two.catch_up(&one);
        one.partition.flush_now();
        assert_eq!((one.segments(), two.segments()), (intact.clone(), intact));
    }
}

#[test]
fn a_crash_during_a_repair_leaves_the_old_segment_or_the_new_one() {
    let [one, two] = filled(false);
    flip(&one, 100, 70, 1);
    let one = restarted(&one, END);
    one.lead(4, 1, &[1], 1);
    one.partition.open_now(NOW).unwrap();
    let (damaged, before) = (one.segments(), one.files.operation_count());
    assert!(scrub(&one) == [100] && one.repair(&[&two]));
    let after = one.files.operation_count();
    for at in before..=after {
        for survival in [Survival::SyncedOnly, Survival::TornPrefix, Survival::AnyPages, Survival::All] {
            let again = Node::on(1, one.files.crash_image(at, survival, at as u64), config(false));
            again.lead(5, 2, &[1], 1);
            again.partition.open_now(NOW).unwrap();
            assert!(again.segments() == two.segments() || (at < after && again.segments() == damaged));
            assert!(scrub(&again).is_empty() || again.repair(&[&two]));
            assert_eq!(consume(&again, 0, NOW), batches_below(END), "{at} {survival:?}");
        }
    }
}

#[test]
fn a_repair_without_disk_space_changes_nothing_and_is_retried() {
    let [one, two] = filled(false);
    flip(&one, 20, 70, 1);
    let damaged = one.segments();
    assert_eq!(scrub(&one), [20]);
    let (operation, error) = (Operation::Write, ErrorKind::StorageFull);
    one.files.fail(Fault { operation, path_suffix: ".tmp".into(), after: 0, error, written_bytes: 10 });
    let (mut repair, others) = (Repair::new(one.partition.clone()), [BrokerId(2)]);
    assert_eq!(repair.advance(&others, None, NOW).unwrap(), RepairStep::Ask(BrokerId(2), Offset(20)));
    let response = two.partition.read_for_repair(Offset(20), NOW).ok();
    assert!(matches!(repair.advance(&others, response, NOW), Err(PartitionError::NoSpace)));
    assert!(
        one.segments() == damaged
            && !one.files.paths().iter().any(|it| it.extension().is_some_and(|it| it == "tmp"))
    );
    one.files.heal();
    assert!(one.repair(&[&two]) && one.segments() == two.segments());
}

#[test]
fn a_replica_that_is_compacted_further_repairs_another() {
    let [one, two] = [1, 2].map(|id| Node::on(id, FaultyFiles::new(), config(true)));
    one.lead(3, 0, &[1], 1);
    (0..4).for_each(|_| _ = one.append(2));
    one.partition.flush_now();
    let intact = one.segments();
    let batch_bytes = intact.len() / 4;
    one.files.rot("/data/t-0/00000000000000000000.log".as_ref(), batch_bytes as u64 + 70, 1).unwrap();
    // Compaction has removed the second batch from the other replica.
    let compacted = [&intact[..batch_bytes], &intact[2 * batch_bytes..]].concat();
    two.files.create_dir_all("/data/t-0".as_ref()).unwrap();
    write_atomically(&two.files, "/data/t-0/00000000000000000000.log".as_ref(), &compacted).unwrap();
    assert_eq!(scrub(&one), [2]);
    assert!(one.repair(&[&two]));
    assert!(one.segments() == compacted && scrub(&one).is_empty());
}

#[test]
fn a_damaged_batch_between_two_gaps_is_repaired_by_a_replica_whose_next_batch_is_damaged() {
    const SEGMENT: &str = "/data/t-0/00000000000000000000.log";
    let [one, two] = [1, 2].map(|id| Node::on(id, FaultyFiles::new(), config(true)));
    one.lead(3, 0, &[1], 1);
    (0..5).for_each(|_| _ = one.append(2));
    one.partition.flush_now();
    let intact = one.segments();
    let batch_bytes = intact.len() / 5;
    // Compaction has removed the second and the fourth batch from the other replica.
    let compacted = Vec::from_iter(intact.chunks(batch_bytes).step_by(2).flatten().copied());
    two.files.create_dir_all("/data/t-0".as_ref()).unwrap();
    write_atomically(&two.files, SEGMENT.as_ref(), &compacted).unwrap();
    two.follow(1, 3);
    two.partition.read_for_repair(Offset(0), NOW).expect("the log opens");
    one.files.rot(SEGMENT.as_ref(), 3 * batch_bytes as u64 + 70, 1).unwrap();
    two.files.rot(SEGMENT.as_ref(), batch_bytes as u64 + 70, 1).unwrap();
    assert_eq!([scrub(&one), scrub(&two)], [[6], [2]]);
    assert!(two.repair(&[&one]) && one.repair(&[&two]));
    let repaired = [&intact[..3 * batch_bytes], &intact[4 * batch_bytes..]].concat();
    assert!(one.segments() == repaired && two.segments() == repaired);
}
