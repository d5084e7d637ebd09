//! What a leader has deleted, and with it what would tell where a follower's log parts from its own.

use std::io::ErrorKind;

use ottla_protocol::ids::{Offset, ProducerId};
use ottla_storage::files::faulty::{Fault, Operation, Survival};
use ottla_storage::log::LogConfig;

use super::node::{NOW, Node, pair};

/// The first has led, and has a producer's batch that nobody else got. The second leads from 5 on, has written something else, and has deleted
/// what is below `start`.
fn parted(start: i64) -> (Node, Node) {
    let (one, two) = pair();
    one.append(5);
    one.catch_up(&two);
    one.try_append(2, ProducerId(7), 0, 0).unwrap();
    one.append(1);
    two.lead(1, 1, &[2], 1);
    two.append(2);
    two.append(4);
    two.partition.flush_now();
    two.partition.delete_records(Offset(start), NOW).unwrap();
    one.follow(2, 1);
    (one, two)
}

/// Whether that batch counts as written once the first leads again.
fn has_written(one: &Node) -> bool {
    one.lead(2, 2, &[one.id], 1);
    one.try_append(2, ProducerId(7), 0, 0).unwrap().duplicate_of.is_some()
}

/// A node's next starts: after a power loss, or the end of its process, before each of its operations on files since `from`, and after the last.
fn crashes(node: &Node, from: usize) -> impl Iterator<Item = Node> {
    let moments = from..=node.files.operation_count();
    let crashes = moments.flat_map(|at| [Survival::SyncedOnly, Survival::All].map(|survival| (at, survival)));
    crashes.map(move |(at, survival)| {
        Node::on(node.id, node.files.crash_image(at, survival, 1), LogConfig::default())
    })
}

#[test]
fn what_nobody_else_has_goes_also_where_the_leader_has_deleted_its_own_batches() {
    // Where one of its batches begins, and inside of one.
    for start in [7, 8] {
        let (one, two) = parted(start);
        let before = one.files.operation_count();
        two.catch_up(&one);
        for again in crashes(&one, before) {
            again.follow(2, 1);
            two.catch_up(&again);
            assert_eq!((again.bounds(), has_written(&again)), ((start, 11), false));
        }
        assert_eq!((one.bounds(), has_written(&one)), ((start, 11), false));
    }
}

#[test]
fn what_could_not_go_for_want_of_file_descriptors_goes_with_the_next_answer() {
    let (one, two) = parted(7);
    two.serve(&one).unwrap();
    assert_eq!(one.bounds(), (0, 7));
    one.files.set_open_max(0);
    two.serve(&one).unwrap_err();
    one.files.set_open_max(usize::MAX);
    two.catch_up(&one);
    assert_eq!((one.bounds(), has_written(&one)), ((7, 11), false));
}

/// It has only not heard yet that all is committed.
#[test]
fn a_replica_in_sync_gives_out_no_offset_again_whenever_the_power_fails() {
    let (one, two) = pair();
    one.append(5);
    one.partition.flush_now();
    one.catch_up(&two);
    two.partition.flush_now();
    one.hear(&two);
    one.lead(1, 1, &[1, 2], 2);
    two.follow(1, 1);
    one.partition.delete_records(Offset(5), NOW).unwrap();
    let before = two.files.operation_count();
    one.serve(&two).unwrap();
    assert_eq!(two.bounds(), (5, 5));
    for again in crashes(&two, before) {
        again.lead(2, 2, &[2], 1);
        assert_eq!(again.append(1).base_offset, Offset(5));
    }
}

/// It was away meanwhile, and has not heard either that all is committed.
#[test]
fn a_replica_that_its_leader_has_filled_still_knows_what_producers_wrote() {
    let (one, two) = pair();
    one.try_append(2, ProducerId(7), 0, 0).unwrap();
    one.partition.flush_now();
    one.catch_up(&two);
    two.partition.flush_now();
    one.hear(&two);
    one.partition.delete_records(Offset(2), NOW).unwrap();
    let again = two.crashed();
    again.follow(1, 0);
    one.catch_up(&again);
    assert_eq!(again.bounds(), (2, 2));
    again.lead(1, 1, &[2], 1);
    assert!(again.try_append(2, ProducerId(7), 0, 0).unwrap().duplicate_of.is_some());
}

/// It has seen only the first batch. The leader has deleted all three, or up to the middle of the last.
#[test]
fn a_replica_that_was_away_learns_the_producers_of_what_was_deleted_meanwhile() {
    for (start, leader_epoch) in [(2, 1), (4, 0), (5, 0), (6, 0), (6, 1)] {
        let (one, two) = pair();
        one.try_append(2, ProducerId(7), 0, 0).unwrap();
        one.catch_up(&two);
        two.partition.flush_now();
        one.try_append(2, ProducerId(8), 3, 0).unwrap();
        one.try_append(2, ProducerId(7), 0, 2).unwrap();
        one.lead(leader_epoch, 1, &[1], 1);
        one.partition.flush_now();
        one.partition.delete_records(Offset(start), NOW).unwrap();
        two.follow(1, leader_epoch);
        one.catch_up(&two);
        two.partition.flush_now();
        for node in [two.crashed(), two] {
            node.lead(2, 2, &[2], 1);
            for (id, epoch, sequence) in [(7, 0, 0), (8, 3, 0), (7, 0, 2)] {
                let again = node.try_append(2, ProducerId(id), epoch, sequence).unwrap();
                assert!(again.duplicate_of.is_some(), "from {start}: {id} at {sequence}");
            }
            node.try_append(2, ProducerId(8), 3, 4).expect_err("it overtakes a batch");
            assert_eq!(node.bounds().1, 6);
        }
    }
}

#[test]
fn a_replica_that_cannot_append_the_batch_around_its_start_counts_nothing_beyond_its_end_as_committed() {
    let (one, two) = pair();
    one.lead(0, 1, &[1], 1);
    one.append(10);
    one.partition.flush_now();
    one.partition.delete_records(Offset(5), NOW).unwrap();
    one.serve(&two).unwrap();
    // The batch is damaged on its way, so the replica learns only what is committed.
    one.serve_with(&two, |records| *records.last_mut().unwrap() ^= 1).unwrap_err();
    assert_eq!((two.bounds(), two.high_watermark()), ((5, 5), 5));
    let (operation, error) = (Operation::Write, ErrorKind::StorageFull);
    let path_suffix = "00000000000000000000.log".to_owned();
    two.files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 0 });
    one.serve(&two).unwrap_err();
    assert_eq!((two.bounds(), two.high_watermark()), ((0, 0), 0));
    two.files.heal();
    one.catch_up(&two);
    assert_eq!((two.bounds(), two.high_watermark()), ((5, 10), 10));
}

const EXPIRED: i64 = NOW + 365 * 86_400_000;

/// A leader with two segments, each with a batch of producer 7. Only the first is followed by a snapshot.
fn with_two_segments() -> Node {
    let node = Node::new(1);
    node.lead(0, 0, &[1], 1);
    node.try_append(2, ProducerId(7), 0, 0).unwrap();
    node.partition.change_log_in_test(|log| log.roll().unwrap());
    node.try_append(2, ProducerId(7), 0, 2).unwrap();
    node.partition.flush_now();
    node
}

fn leave_no_room_for_snapshots(node: &Node) {
    let (operation, error) = (Operation::Write, ErrorKind::StorageFull);
    node.files.fail(Fault {
        operation,
        path_suffix: ".snapshot.tmp".into(),
        after: 0,
        error,
        written_bytes: 0,
    });
}

#[test]
fn a_full_disk_gives_up_only_segments_whose_producers_outlast_a_crash() {
    for is_expired in [true, false] {
        let node = with_two_segments();
        leave_no_room_for_snapshots(&node);
        let before = node.files.operation_count();
        if !is_expired {
            assert_eq!(node.partition.delete_records(Offset(4), NOW).unwrap(), Offset(4));
        }
        let now_ms = if is_expired { EXPIRED } else { NOW };
        let segments_left = |now_ms| {
            node.partition.retention().maintain(now_ms).unwrap();
            node.partition.with_open_log(|log| log.segment_count()).unwrap()
        };
        let without_room = segments_left(now_ms);
        node.files.heal();
        let with_room = segments_left(now_ms + 1);
        assert!(crashes(&node, before).all(|again| has_written(&again)));
        assert_eq!((without_room, with_room), (2, 1));
    }
}

#[test]
fn a_disk_that_stays_full_gives_up_all_segments_once_no_client_repeats_their_batches() {
    let node = with_two_segments();
    leave_no_room_for_snapshots(&node);
    let starts = [0, 5, 9, 10].map(|minutes| {
        node.partition.retention().maintain(EXPIRED + minutes * 60_000).unwrap();
        node.bounds().0
    });
    assert_eq!(starts, [2, 2, 2, 4]);
}

#[test]
fn a_disk_that_stays_full_gives_up_doubtful_records_without_the_leaders_producers() {
    let node = with_two_segments();
    leave_no_room_for_snapshots(&node);
    let outcomes = [0, 5, 9, 10].map(|minutes| {
        let deleted = node.partition.change_log_in_test(|log| {
            let leaders = log.producers().clone();
            log.delete_all(Some(&leaders), NOW + minutes * 60_000).is_ok()
        });
        (deleted.unwrap(), node.bounds().0)
    });
    assert_eq!(outcomes, [(false, 0), (false, 0), (false, 0), (true, 4)]);
}

#[test]
fn a_damaged_snapshot_is_written_anew_before_its_segments_are_removed() {
    let node = with_two_segments();
    node.files.rot("/data/t-0/00000000000000000002.snapshot".as_ref(), 20, 1).unwrap();
    node.partition.delete_records(Offset(2), NOW).unwrap();
    assert!(crashes(&node, node.files.operation_count()).all(|again| has_written(&again)));
}

#[test]
fn a_replica_in_sync_that_deletes_its_doubtful_records_knows_their_producers_after_any_crash() {
    let (one, two) = pair();
    one.try_append(2, ProducerId(7), 0, 0).unwrap();
    one.catch_up(&two);
    one.partition.flush_now();
    two.partition.flush_now();
    one.hear(&two);
    one.partition.delete_records(Offset(2), NOW).unwrap();
    one.lead(1, 1, &[1, 2], 2);
    two.follow(1, 1);
    let before = two.files.operation_count();
    one.serve(&two).unwrap();
    assert_eq!(two.bounds(), (2, 2));
    assert!(crashes(&two, before).all(|again| has_written(&again)));
}

#[test]
fn a_replica_that_has_skipped_to_the_start_of_one_leader_gets_the_producers_from_the_next() {
    let (first, next, follower) = (with_two_segments(), with_two_segments(), Node::new(2));
    first.partition.delete_records(Offset(2), NOW).unwrap();
    follower.follow(1, 0);
    first.serve(&follower).unwrap();
    next.lead(1, 1, &[1], 1);
    follower.follow(1, 1);
    next.catch_up(&follower);
    assert!(has_written(&follower));
}
