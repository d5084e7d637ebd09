//! Batches that were damaged on one replica's disk come back from the other, and nobody counts on it meanwhile.

use std::path::Path;

use ottla_partition::PartitionError;
use ottla_partition::damage::VerifiedBatches;
use ottla_partition::follow::FetchEffect;
use ottla_protocol::ids::Offset;
use ottla_storage::directory::CheckpointOffsets;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::Survival;
use ottla_storage::log::LogConfig;
use ottla_storage::names::TopicPartition;

use crate::pair::node::{NOW, Node, pair};

const FILE: &str = "/data/t-0/00000000000000000000.log";

/// Two replicas with four batches of two records, all on both disks.
fn filled() -> (Node, Node) {
    let (leader, follower) = pair();
    for _ in 0..4 {
        leader.append(2);
    }
    leader.partition.flush_now();
    leader.catch_up(&follower);
    follower.partition.flush_now();
    leader.hear(&follower);
    assert_eq!((leader.high_watermark(), follower.bounds()), (8, (0, 8)));
    (leader, follower)
}

/// The disk of a node after a crash that lost nothing, with a bit turned in the batch with this index.
fn damaged_in(node: &Node, index: u64) -> Node {
    let files = node.files.crash_image(node.files.operation_count(), Survival::All, 1);
    let batch_bytes = u64::try_from(node.file().len() / 4).unwrap();
    files.flip(Path::new(FILE), index * batch_bytes + 70, 1).unwrap();
    Node { life: node.life + 10, ..Node::on(node.id, files, LogConfig::default()) }
}

/// Notes how far a log is on disk.
fn write_checkpoints(node: &Node) {
    let recovery_point = node.partition.with_open_log(|log| log.recovery_point()).unwrap();
    let known =
        CheckpointOffsets { recovery_point, log_start_offset: None, cleaned_to: None, high_watermark: None };
    node.owner.directory.write_checkpoints([(TopicPartition::new("t", 0), known)]).unwrap();
}

#[test]
fn a_follower_cuts_off_a_damaged_end_and_fetches_it_again() {
    let (leader, follower) = filled();
    write_checkpoints(&follower);
    let again = damaged_in(&follower, 3);
    again.follow(1, 0);
    assert_eq!(again.question().offset.0, 6, "whole batches before it stay");
    assert_eq!(
        again.owner.directory.open_from(&TopicPartition::new("t", 0)).recovery_point.0,
        6,
        "the next start is not to miss them"
    );
    leader.catch_up(&again);
    assert_eq!(again.file(), leader.file());
    assert_eq!(again.owner.failed.lock().unwrap().len(), 0);
}

#[test]
fn a_checkpointed_high_watermark_does_not_outlive_the_records_that_a_power_loss_takes() {
    let ((leader, _), name) = (filled(), TopicPartition::new("t", 0));
    leader.append(2);
    // As with `ottla.durability=replicated`, the last records are committed without a sync.
    let known = leader.partition.with_open_log(|log| CheckpointOffsets::of(log, Offset(10))).unwrap();
    leader.owner.directory.write_checkpoints([(name.clone(), known)]).unwrap();
    let again = leader.crashed();
    again.partition.open_now(NOW).unwrap();
    assert_eq!(again.bounds(), (0, 8));
    assert_eq!(again.crashed().owner.directory.high_watermark(&name), Offset(8));
}

#[test]
fn a_log_with_damage_before_intact_batches_is_not_opened_before_its_repair() {
    let (leader, follower) = filled();
    let again = damaged_in(&follower, 1);
    assert!(again.partition.open_now(NOW).is_err());
    again.lead(1, 1, &[2], 1);
    assert!(again.partition.failure().is_some_and(|why| why.contains("damaged at byte")));
    assert!(again.partition.is_damaged(), "others are to lead");
    // Nothing of it was changed.
    assert_eq!(again.file().len(), leader.file().len());
    leader.lead(2, 2, &[1], 1);
    again.follow(1, 2);
    assert!(matches!(again.partition.as_follower().fetch_position(NOW), Err(PartitionError::Storage(_))));
    assert!(again.repair(&[&leader]));
    assert_eq!((again.file(), again.question().offset), (leader.file(), Offset(8)));
}

#[test]
fn a_follower_that_is_eligible_says_that_it_is_damaged_before_it_cuts() {
    let (leader, follower) = filled();
    write_checkpoints(&follower);
    let again = damaged_in(&follower, 3);
    again.change(|spec| spec.is_eligible = true);
    again.follow(1, 0);
    assert!(again.partition.as_follower().fetch_position(NOW).is_err());
    assert!(again.partition.is_damaged(), "the controller is to hear of it");
    assert_eq!(again.file().len(), leader.file().len());
    // Then it is eligible no more, and follows in a new epoch.
    again.change(|spec| spec.is_eligible = false);
    leader.lead(1, 1, &[1], 1);
    again.follow(1, 1);
    leader.catch_up(&again);
    assert_eq!((again.file(), again.partition.is_damaged()), (leader.file(), false));
}

#[test]
fn a_log_that_is_lost_is_no_empty_one() {
    for (is_there, told) in [(false, "it is missing"), (true, "it has no segments")] {
        let (leader, follower) = filled();
        write_checkpoints(&follower);
        let files = follower.files.crash_image(follower.files.operation_count(), Survival::All, 1);
        if is_there {
            files.remove_file(Path::new(FILE)).unwrap();
        } else {
            files.remove_dir_all(Path::new("/data/t-0")).unwrap();
        }
        let again = Node { life: follower.life + 10, ..Node::on(follower.id, files, LogConfig::default()) };
        again.lead(1, 1, &[2], 1);
        assert!(again.partition.open_now(NOW).is_err(), "others would cut all that they have");
        assert!(again.partition.failure().is_some_and(|why| why.contains(told)));
        leader.lead(2, 2, &[1], 1);
        again.follow(1, 2);
        leader.catch_up(&again);
        assert_eq!(again.file(), leader.file());
    }
}

#[test]
fn a_crash_after_a_log_was_emptied_is_no_loss() {
    let (leader, follower) = filled();
    write_checkpoints(&follower);
    leader.lead(1, 1, &[1], 1);
    follower.follow(1, 1);
    leader.append(2);
    leader.partition.flush_now();
    leader.partition.delete_records(Offset(10), NOW).unwrap();
    assert!(matches!(leader.serve(&follower).unwrap(), FetchEffect::Truncated { end: Offset(10), .. }));
    assert!(follower.crashed().partition.open_now(NOW).is_ok());
}

/// The other one may count on what stands before the damage, until the controller has heard of that.
#[test]
fn a_follower_that_cannot_cut_its_end_for_damage_cuts_it_after_the_repair() {
    // Where the last batches are not remembered, the place to cut at cannot be found either.
    for uncommitted in [1, 40] {
        let (one, two) = filled();
        let batch_bytes = u64::try_from(one.file().len() / 4).unwrap();
        (0..uncommitted).for_each(|_| _ = one.append(1));
        // The second batch is of no known kind any more.
        one.files.flip(Path::new(FILE), batch_bytes + 16, 0xff).unwrap();
        two.lead(1, 1, &[1, 2], 1);
        one.follow(2, 1);
        for _ in 0..2 {
            let refused = two.serve(&one);
            assert!(matches!(refused, Err(PartitionError::Storage(_))), "{refused:?}");
        }
        assert_eq!((one.bounds(), one.owner.failed.lock().unwrap().len()), ((0, 8 + uncommitted), 0));
        assert!(one.partition.is_damaged(), "the controller is to hear of it");

        two.lead(2, 2, &[2], 1);
        one.follow_damaged(2, 2);
        assert!(one.repair(&[&two]));
        two.catch_up(&one);
        assert_eq!((one.file(), one.partition.is_damaged()), (two.file(), false));
    }
}

#[test]
fn a_follower_that_was_reported_as_damaged_fetches_nothing_before_its_repair() {
    let (one, two) = filled();
    let batch_bytes = u64::try_from(one.file().len() / 4).unwrap();
    one.files.flip(Path::new(FILE), batch_bytes + 70, 1).unwrap();
    assert!(one.partition.confirm_damage(Offset(2)));
    two.lead(1, 1, &[2], 1);
    one.follow_damaged(2, 1);
    assert!(
        one.partition.as_follower().fetch_position(NOW).is_err(),
        "its leader would count on what is damaged"
    );
    assert!(one.partition.counts_as_damaged(true) && one.repair(&[&two]));
    assert_eq!((one.file(), one.partition.is_damaged()), (two.file(), false));
    // What is met from now on waits for the next leadership.
    one.files.flip(Path::new(FILE), batch_bytes + 70, 1).unwrap();
    assert!(one.partition.confirm_damage(Offset(2)));
    assert_eq!(one.question().offset, Offset(8));
    let counts = [false, true].map(|is_told| one.partition.counts_as_damaged(is_told));
    assert_eq!(counts, [true, false], "the controller is to hear of damage anew");
}

#[test]
fn who_looks_over_a_log_finds_what_nobody_reads() {
    let (one, _) = filled();
    let look = |from, bytes_max| one.partition.verifier().verify_batches(Offset(from), bytes_max).unwrap();
    let (size_bytes, batch_bytes) = (one.file().len(), one.file().len() / 4);
    assert_eq!(look(0, size_bytes), Some(VerifiedBatches { next: Offset(8), size_bytes }));
    assert_eq!(look(2, 1), Some(VerifiedBatches { next: Offset(4), size_bytes: batch_bytes }));
    assert_eq!((look(8, size_bytes), look(9, size_bytes)), (None, None));
    one.files.flip(Path::new(FILE), u64::try_from(2 * batch_bytes).unwrap() + 70, 1).unwrap();
    assert_eq!(look(0, 1), Some(VerifiedBatches { next: Offset(2), size_bytes: batch_bytes }));
    let corrupt = one.partition.verifier().verify_batches(Offset(2), size_bytes).unwrap_err();
    assert_eq!(corrupt.offset, Offset(4));
    assert!(one.partition.is_damaged() && one.partition.has_known_damage());
}

#[test]
fn what_was_damaged_and_is_deleted_since_costs_nothing() {
    let (one, two) = filled();
    let batch_bytes = u64::try_from(one.file().len() / 4).unwrap();
    one.files.flip(Path::new(FILE), batch_bytes + 70, 1).unwrap();
    assert!(one.partition.confirm_damage(Offset(2)));
    one.partition.delete_records(Offset(4), NOW).unwrap();
    assert!(!one.partition.is_damaged(), "it may lead on");
    // The controller had heard of it before.
    two.lead(1, 1, &[2], 1);
    one.follow_damaged(2, 1);
    assert!(one.repair(&[]));
    assert_eq!((one.bounds(), one.question().offset), ((4, 8), Offset(8)));
}

#[test]
fn a_lack_of_file_descriptors_is_no_damage() {
    let (one, _) = filled();
    one.owner.descriptors.close_some();
    one.files.set_open_max(0);
    assert_eq!(one.partition.verifier().verify_batches(Offset(0), 1), Ok(None));
    assert!(!one.partition.is_damaged());
}

#[test]
fn a_leader_notices_what_its_follower_cannot_take_and_has_the_other_one_lead() {
    let (leader, follower) = filled();
    let batch_bytes = u64::try_from(leader.file().len() / 4).unwrap();
    leader.files.flip(Path::new(FILE), batch_bytes + 70, 1).unwrap();
    let new = Node { life: 50, ..Node::new(2) };
    new.follow(1, 0);
    let mut refused = 0;
    while !leader.partition.is_damaged() {
        refused += usize::from(leader.serve(&new).is_err());
        assert!(refused < 5, "the leader looks at what is asked for again");
    }
    assert_eq!((new.bounds(), leader.high_watermark()), ((0, 2), 8));
    assert!(leader.partition.failure().is_none(), "it leads on until another does");

    // The controller has the whole replica lead, in a new epoch.
    follower.lead(1, 1, &[2], 1);
    leader.follow_damaged(2, 1);
    assert!(leader.repair(&[&follower]));
    assert_eq!((leader.high_watermark(), leader.partition.is_damaged()), (8, false));
    assert!(matches!(follower.serve(&leader).unwrap(), FetchEffect::Appended { batches: 0, .. }));
    assert_eq!(leader.file(), follower.file());
}
