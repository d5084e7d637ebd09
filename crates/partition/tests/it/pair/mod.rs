//! Two replicas of one partition, and between them only what a test hands over: what is copied, counted, cut and refused when.

mod aside;
mod cold;
mod damage;
mod deleted;
mod lanes;
pub(crate) mod node;
mod objections;
mod repair;
mod sessions;
mod throttles;
mod tiered;
mod tombstones;
mod transactions;

use std::future::Future as _;
use std::io::ErrorKind;
use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ottla_cluster::replica::{Fetched, FollowerFetch, ProposalAnswer};
use ottla_partition::PartitionError;
use ottla_partition::follow::{FetchEffect, FetchedData};
use ottla_partition::wait::Waiter;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, HEADER_BYTES};
use ottla_storage::checkpoint::write_atomically;
use ottla_storage::directory::CheckpointOffsets;
use ottla_storage::files::Files as _;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation};
use ottla_storage::log::LogConfig;
use ottla_storage::names::TopicPartition;
use ottla_storage::producers::ACTIVE_MS;

use node::{LIMITS, NOW, Node, TIME, pair, serving};

#[test]
fn records_are_committed_when_they_are_on_both_disks_and_the_logs_are_equal() {
    let (leader, follower) = pair();
    leader.append(5);
    leader.append(3);
    leader.partition.flush_now();
    assert_eq!(
        leader.serve(&follower).unwrap(),
        FetchEffect::Appended { batches: 2, bytes: leader.file().len() }
    );
    assert_eq!(follower.bounds(), (0, 8));
    assert_eq!(follower.file(), leader.file());
    assert_eq!(leader.hear(&follower), 1, "the first answer of a leadership is followed by a report");
    leader.catch_up(&follower);
    assert_eq!((leader.high_watermark(), follower.high_watermark()), (0, 0), "only in its memory yet");
    follower.partition.flush_now();
    assert_eq!(leader.hear(&follower), 1);
    assert_eq!((leader.high_watermark(), follower.high_watermark()), (8, 0));
    leader.catch_up(&follower);
    assert_eq!(follower.high_watermark(), 8);
}

#[test]
fn acks_all_waits_for_the_followers_disk_and_ends_when_the_isr_is_too_small() {
    let (leader, follower) = pair();
    let appended = leader.append(5);
    leader.partition.flush_now();
    let mut context = Context::from_waker(Waker::noop());
    let mut committed = pin!(leader.partition.committed(&appended));
    assert!(committed.as_mut().poll(&mut context).is_pending());
    leader.catch_up(&follower);
    follower.partition.flush_now();
    assert!(committed.as_mut().poll(&mut context).is_pending());
    leader.hear(&follower);
    assert!(matches!(committed.as_mut().poll(&mut context), Poll::Ready(Ok(()))));

    let appended = leader.append(1);
    leader.partition.flush_now();
    let mut committed = pin!(leader.partition.committed(&appended).or_too_few_replicas());
    let mut patient = pin!(leader.partition.committed(&appended));
    assert!(committed.as_mut().poll(&mut context).is_pending());
    leader.lead(0, 1, &[1], 2);
    assert!(patient.as_mut().poll(&mut context).is_pending());
    let Poll::Ready(Err(error)) = committed.as_mut().poll(&mut context) else { panic!("it waits on") };
    assert!(matches!(error, PartitionError::NotEnoughReplicasAfterAppend { isr: 1, needed: 2 }), "{error}");
    let refused = leader.try_append(1, ProducerId::NONE, -1, -1).unwrap_err();
    assert!(matches!(refused, PartitionError::NotEnoughReplicas { isr: 1, needed: 2 }), "{refused}");
    assert_eq!(leader.high_watermark(), 5, "nothing is committed by too few");
}

#[test]
fn a_leader_whose_follower_has_left_refuses_clients_until_it_is_back() {
    let (leader, follower) = pair();
    leader.append(5);
    leader.partition.flush_now();
    leader.catch_up(&follower);
    let appended = leader.append(1);
    let mut context = Context::from_waker(Waker::noop());
    let mut committed = pin!(leader.partition.committed(&appended));
    assert!(committed.as_mut().poll(&mut context).is_pending());
    leader.partition.as_leader().handle_left(BrokerId(2), LeaderEpoch(0));
    assert!(matches!(committed.as_mut().poll(&mut context), Poll::Ready(Err(PartitionError::NotLeader))));
    let refused = leader.try_append(1, ProducerId::NONE, -1, -1).unwrap_err();
    assert!(matches!(refused, PartitionError::NotLeader), "{refused}");
    assert!(leader.partition.bounds(LeaderEpoch::NONE, NOW).is_err(), "nor can consumers know what is new");
    leader.catch_up(&follower);
    assert!(leader.partition.bounds(LeaderEpoch::NONE, NOW).is_ok());
    leader.append(1);
}

#[test]
fn what_was_sent_behind_a_refused_batch_is_no_gap() {
    let (leader, _) = pair();
    let send = |sequence| leader.try_append(1, ProducerId(7), 0, sequence);
    send(0).unwrap();
    leader.lead(0, 1, &[1], 2);
    assert!(matches!(send(1), Err(PartitionError::NotEnoughReplicas { .. })));
    leader.lead(0, 2, &[1, 2], 2);
    assert!(matches!(send(2), Err(PartitionError::NotLeader)), "it is to come again behind the first");
    send(1).unwrap();
    send(2).unwrap();
}

#[test]
fn what_was_sent_behind_a_refused_first_batch_waits_for_it() {
    let (leader, _) = pair();
    let send = |id, sequence| leader.try_append(1, ProducerId(id), 0, sequence);
    leader.lead(0, 1, &[1], 2);
    // Two of whom nothing is known: a new one, and one that was silent for long.
    for (id, sequence) in [(7, 0), (8, 500), (9, 500)] {
        assert!(matches!(send(id, sequence), Err(PartitionError::NotEnoughReplicas { .. })));
    }
    leader.lead(0, 2, &[1, 2], 2);
    for (id, sequence) in [(7, 0), (8, 500)] {
        assert!(matches!(send(id, sequence + 1), Err(PartitionError::NotLeader)), "the first is missing");
        send(id, sequence).unwrap();
        send(id, sequence + 1).unwrap();
    }
    send(10, 500).unwrap();
    assert!(leader.try_append(1, ProducerId(9), 1, 0).is_ok(), "a new epoch has given the old one's up");
}

#[test]
fn a_refused_batch_that_does_not_come_again_is_not_waited_for_without_end() {
    let (leader, _) = pair();
    leader.lead(0, 1, &[1], 2);
    let send = |sequence, now_ms| leader.append_at(1, ProducerId(7), 0, sequence, now_ms);
    assert!(send(500, NOW).is_err());
    leader.lead(0, 2, &[1, 2], 2);
    assert!(send(501, NOW + 6_000).is_err());
    send(501, NOW + 12_000).unwrap();
}

#[test]
fn what_was_sent_behind_a_batch_that_is_refused_for_good_is_out_of_order_in_a_compacted_log_too() {
    let leader = Node::new(1);
    let dir = Path::new("/data/t-0");
    leader.files.create_dir_all(dir).unwrap();
    write_atomically(&leader.files, &dir.join("compacted-below"), b"0\n100\n").unwrap();
    leader.lead(0, 0, &[1], 1);
    (7..9).for_each(|id| _ = leader.try_append(1, ProducerId(id), 0, 0).unwrap());
    leader.lead(1, 1, &[1], 1);
    let later = NOW + 2 * ACTIVE_MS;
    let send = |id, sequence| leader.append_at(1, ProducerId(id), 0, sequence, later);
    send(7, 5).unwrap();
    let refused = BatchHeader {
        producer_id: ProducerId(8),
        producer_epoch: 0,
        base_sequence: 5,
        ..BatchHeader::default()
    };
    leader.partition.note_refused_for_good(&refused, later);
    assert!(matches!(send(8, 6), Err(PartitionError::OutOfOrderSequence(_))));
    assert!(
        send(8, 0).unwrap().duplicate_of.is_some(),
        "the refusal has not made the leader forget the producer"
    );
    send(8, 5).unwrap();
}

#[test]
fn a_file_that_could_not_be_made_leaves_no_gap() {
    let leader = Node::on(1, FaultyFiles::new(), LogConfig { segment_bytes: 150, ..LogConfig::default() });
    leader.lead(0, 0, &[1], 1);
    let send = |sequence| leader.try_append(1, ProducerId(7), 0, sequence);
    send(0).unwrap();
    send(1).unwrap();
    leader.files.fail(Fault {
        operation: Operation::Create,
        path_suffix: ".log".to_owned(),
        after: 0,
        error: ErrorKind::Other,
        written_bytes: 0,
    });
    assert!(matches!(send(2), Err(PartitionError::Storage(_))));
    leader.files.heal();
    assert!(matches!(send(3), Err(PartitionError::NotLeader)), "it is to come again behind the other");
    send(2).unwrap();
    send(3).unwrap();
}

#[test]
fn whether_another_leads_is_told_while_somebody_works_on_the_partition() {
    let (leader, follower) = pair();
    leader.catch_up(&follower);
    leader.partition.as_leader().handle_left(BrokerId(2), LeaderEpoch(0));
    assert!(leader.partition.is_stale_leader());
    leader.partition.open_now(NOW).unwrap();
    let (partition, (answer, answered)) = (leader.partition.clone(), mpsc::channel());
    let told = leader.partition.with_open_log(|_| {
        std::thread::spawn(move || answer.send(partition.is_stale_leader()));
        answered.recv_timeout(Duration::from_secs(10))
    });
    assert_eq!(told, Some(Ok(true)), "it waits for nobody");
    leader.catch_up(&follower);
    assert!(!leader.partition.is_stale_leader(), "one has come back");
}

#[test]
fn a_smaller_isr_that_is_enough_commits_what_waits() {
    let (leader, _) = pair();
    leader.lead(0, 0, &[1, 2], 1);
    let appended = leader.append(5);
    leader.partition.flush_now();
    let mut context = Context::from_waker(Waker::noop());
    let mut committed = pin!(leader.partition.committed(&appended));
    assert!(committed.as_mut().poll(&mut context).is_pending());
    leader.lead(0, 1, &[1], 1);
    assert!(matches!(committed.as_mut().poll(&mut context), Poll::Ready(Ok(()))));
}

#[test]
fn who_is_late_is_proposed_to_leave_and_who_has_all_to_come_back() {
    let (leader, follower) = pair();
    leader.lead(0, 0, &[1, 2], 1);
    leader.partition.set_lag_limit(1000);
    leader.append(5);
    leader.partition.flush_now();
    assert!(leader.partition.as_leader().tick(&serving, 0), "somebody is behind");
    let deadline = leader.partition.as_leader().next_deadline().unwrap();
    leader.partition.as_leader().tick(&serving, deadline);
    let proposal = leader.owner.proposals.lock().unwrap().pop().unwrap();
    assert_eq!(proposal.isr, [(BrokerId(1), 1)]);
    let shrunk = ProposalAnswer { leader_epoch: LeaderEpoch(0), partition_epoch: 1, isr: vec![BrokerId(1)] };
    leader.partition.as_leader().handle_proposal_answer(&proposal, Ok(shrunk), &serving, deadline);
    leader.lead(0, 1, &[1], 1);
    assert_eq!(leader.high_watermark(), 5);
    assert!(!leader.partition.as_leader().tick(&serving, deadline), "whom nobody waits for is not watched");
    leader.catch_up(&follower);
    follower.partition.flush_now();
    leader.hear(&follower);
    let proposal = leader.owner.proposals.lock().unwrap().pop().unwrap();
    assert_eq!(proposal.isr, [(BrokerId(1), 1), (BrokerId(2), 2)]);
}

#[test]
fn a_leader_whose_log_failed_lets_nobody_leave() {
    let (leader, _) = pair();
    leader.lead(0, 0, &[1, 2], 1);
    leader.partition.set_lag_limit(1000);
    leader.append(5);
    assert!(leader.partition.as_leader().tick(&serving, 0), "somebody is behind");
    let deadline = leader.partition.as_leader().next_deadline().unwrap();
    leader.partition.take_offline("damaged");
    assert!(!leader.partition.as_leader().tick(&serving, deadline), "nobody is watched any more");
    leader.lead(0, 1, &[1, 2], 2);
    assert!(!leader.partition.as_leader().tick(&serving, deadline + 1000));
    assert_eq!(*leader.owner.proposals.lock().unwrap(), [], "the other one has the records");
}

#[test]
fn a_leader_without_a_file_descriptor_for_its_log_lets_nobody_leave_and_is_watched_until_it_goes() {
    let (leader, _) = pair();
    leader.partition.set_lag_limit(1000);
    leader.files.set_open_max(0);
    assert!(leader.partition.open_now(NOW).is_err());
    assert!([0, 5000].iter().all(|steady_ms| leader.partition.as_leader().tick(&serving, *steady_ms)));
    assert_eq!(*leader.owner.proposals.lock().unwrap(), [], "they get no answer from it");
    assert!(leader.partition.retire().is_none());
    assert!(!leader.partition.as_leader().tick(&serving, 5000));
}

#[test]
fn a_follower_without_room_deletes_what_its_leader_has_deleted() {
    let (leader, follower) = pair();
    leader.append(5);
    leader.partition.flush_now();
    leader.catch_up(&follower);
    follower.partition.flush_now();
    leader.hear(&follower);
    leader.catch_up(&follower);
    follower.owner.directory.mark_full();
    leader.append(1);
    leader.partition.delete_records(Offset(3), NOW).unwrap();
    assert!(matches!(leader.serve(&follower), Err(PartitionError::NoSpace)));
    assert_eq!(follower.bounds(), (3, 5));
}

#[test]
fn a_follower_says_that_it_has_deleted_when_a_crash_brings_nothing_back() {
    let (leader, follower) = pair();
    leader.append(5);
    leader.partition.flush_now();
    leader.catch_up(&follower);
    follower.partition.flush_now();
    leader.hear(&follower);
    leader.catch_up(&follower);
    leader.partition.delete_records(Offset(3), NOW).unwrap();
    follower.files.fail(Fault {
        operation: Operation::Write,
        path_suffix: String::new(),
        after: 0,
        error: ErrorKind::StorageFull,
        written_bytes: 0,
    });
    leader.catch_up(&follower);
    follower.partition.flush_now();
    assert_eq!((follower.bounds(), follower.question().log_start), ((3, 5), Offset(0)));
    follower.files.heal();
    follower.partition.flush_now();
    assert_eq!(follower.question().log_start, Offset(3));
    let again = follower.crashed();
    again.partition.open_now(NOW).unwrap();
    assert_eq!(again.bounds(), (3, 5));
}

#[test]
fn whole_segments_that_a_follower_says_it_has_deleted_do_not_come_back_after_a_power_loss() {
    // Two batches fill a segment.
    let log = LogConfig { segment_bytes: 150, ..LogConfig::default() };
    let [leader, follower] = [1, 2].map(|id| Node::on(id, FaultyFiles::new(), log.clone()));
    leader.lead(0, 0, &[1, 2], 2);
    follower.follow(1, 0);
    (0..4).for_each(|_| _ = leader.append(1));
    leader.partition.flush_now();
    leader.catch_up(&follower);
    follower.partition.flush_now();
    leader.hear(&follower);
    leader.catch_up(&follower);
    leader.partition.delete_records(Offset(2), NOW).unwrap();
    let before = follower.files.operation_count();
    leader.catch_up(&follower);
    assert!(
        !follower.files.history()[before..].contains(&Operation::SyncDir),
        "others are fetched meanwhile"
    );
    assert_eq!((follower.bounds(), follower.question().log_start), ((2, 4), Offset(0)));
    follower.partition.flush_now();
    assert_eq!(follower.question().log_start, Offset(2));
    let again = follower.crashed();
    again.partition.open_now(NOW).unwrap();
    assert_eq!(again.bounds(), (2, 4));
}

#[test]
fn what_another_leader_has_not_is_cut_and_what_it_has_is_taken() {
    let (one, two) = pair();
    one.append(5);
    one.catch_up(&two);
    one.append(7);
    one.partition.flush_now();
    two.partition.flush_now();
    // The second leads from 5 on, and writes something else.
    two.lead(1, 1, &[1, 2], 1);
    one.follow(2, 1);
    assert!(one.try_append(1, ProducerId::NONE, -1, -1).is_err(), "deposed");
    two.append(2);
    assert!(matches!(two.serve(&one).unwrap(), FetchEffect::Truncated { end: Offset(5), lost: None }));
    two.catch_up(&one);
    assert_eq!((one.bounds(), two.bounds()), ((0, 7), (0, 7)));
    assert_eq!(one.file(), two.file());
}

#[test]
fn epochs_for_which_a_cut_had_no_room_are_written_though_nothing_follows() {
    // Two batches fill a segment.
    let log = LogConfig { segment_bytes: 150, ..LogConfig::default() };
    let [one, two] = [1, 2].map(|id| Node::on(id, FaultyFiles::new(), log.clone()));
    one.lead(0, 0, &[1, 2], 2);
    two.follow(1, 0);
    (0..4).for_each(|_| _ = one.append(1));
    one.catch_up(&two);
    one.append(1);
    one.partition.flush_now();
    two.lead(1, 1, &[1, 2], 1);
    one.follow(2, 1);
    let (operation, path_suffix) = (Operation::Write, "leader-epoch-checkpoint.tmp".to_owned());
    one.files.fail(Fault {
        operation,
        path_suffix,
        after: 0,
        error: ErrorKind::StorageFull,
        written_bytes: 0,
    });
    two.catch_up(&one);
    one.files.heal();
    let recovery_point = || one.partition.with_open_log(|log| log.recovery_point().0);
    assert_eq!((one.bounds(), recovery_point()), ((0, 4), Some(0)));
    one.partition.flush_now();
    assert_eq!(recovery_point(), Some(4));
}

#[test]
fn an_epoch_without_records_is_cut_too() {
    let (one, two) = pair();
    one.append(5);
    one.catch_up(&two);
    two.partition.flush_now();
    // The first led on in epoch 2, which the second never heard of, and wrote nothing.
    one.lead(2, 2, &[1, 2], 1);
    two.lead(3, 3, &[1, 2], 1);
    one.follow(2, 3);
    assert!(matches!(two.serve(&one).unwrap(), FetchEffect::Truncated { end: Offset(5), lost: None }));
    assert!(matches!(two.serve(&one).unwrap(), FetchEffect::Appended { batches: 0, .. }));
}

#[test]
fn an_older_leadership_changes_nothing() {
    let (one, two) = pair();
    one.append(5);
    one.catch_up(&two);
    two.partition.flush_now();
    two.lead(3, 1, &[1, 2], 1);
    two.append(2);
    let epochs = || two.partition.with_open_log(|log| log.epochs().clone()).unwrap();
    let before = epochs();
    two.lead(1, 1, &[1, 2], 1);
    assert_eq!(epochs(), before);
    assert_eq!(two.append(1).epoch, LeaderEpoch(3));
}

#[test]
fn a_crash_after_a_cut_below_the_recovery_point_is_no_loss() {
    let (one, two) = pair();
    one.append(5);
    one.catch_up(&two);
    one.append(7);
    one.partition.flush_now();
    let name = TopicPartition::new("t", 0);
    let progress = CheckpointOffsets {
        recovery_point: Offset(12),
        log_start_offset: None,
        cleaned_to: None,
        high_watermark: Some(Offset(12)),
    };
    let gathered = one.owner.directory.begin_gathering();
    one.owner.directory.write_checkpoints([(name.clone(), progress)]).unwrap();
    two.lead(1, 1, &[1, 2], 1);
    one.follow(2, 1);
    two.catch_up(&one);
    // What was gathered before the cut must not come back after it.
    one.owner.directory.write_gathered(gathered, [(name, progress)]).unwrap();
    let again = one.crashed();
    again.follow(2, 1);
    again.partition.open_now(NOW).unwrap();
    assert_eq!(again.high_watermark(), 5, "what was cut is not committed");
    two.catch_up(&again);
    assert_eq!(again.bounds(), (0, 5));
}

#[test]
fn a_follower_without_what_the_leader_still_has_begins_anew_also_inside_a_batch() {
    let (leader, _) = pair();
    leader.lead(0, 0, &[1], 1);
    for _ in 0..3 {
        leader.append(10);
    }
    leader.partition.flush_now();
    leader.partition.delete_records(Offset(15), NOW).unwrap();
    let follower = Node::new(2);
    follower.follow(1, 0);
    let before = follower.files.operation_count();
    assert!(matches!(leader.serve(&follower).unwrap(), FetchEffect::Truncated { end: Offset(15), .. }));
    assert_eq!(follower.files.operation_count(), before, "its first batch brings its files");
    leader.catch_up(&follower);
    assert_eq!(follower.bounds(), (15, 30));
    // And what is deleted later goes there, too.
    leader.partition.delete_records(Offset(22), NOW).unwrap();
    leader.catch_up(&follower);
    assert_eq!(follower.bounds(), (22, 30));
}

/// Thousands may come at once, and others are fetched meanwhile.
#[test]
fn a_replica_of_an_emptied_log_may_join_once_a_sync_has_noted_where_it_begins() {
    let (leader, follower) = (Node::new(1), Node::new(2));
    leader.lead(0, 0, &[1], 1);
    leader.append(5);
    leader.partition.flush_now();
    leader.partition.delete_records(Offset(5), NOW).unwrap();
    follower.follow(1, 0);
    let before = follower.files.operation_count();
    leader.catch_up(&follower);
    let syncs = [Operation::Sync, Operation::SyncDir];
    assert!(!follower.files.history()[before..].iter().any(|operation| syncs.contains(operation)));
    let durable = || follower.partition.as_follower().durable_report().map(|(_, durable)| durable);
    assert_eq!((follower.bounds(), durable()), ((5, 5), Some(Offset(0))));
    follower.partition.flush_now();
    assert_eq!(durable(), Some(Offset(5)));
    let again = follower.crashed();
    again.lead(1, 1, &[2], 1);
    assert_eq!(again.append(1).base_offset, Offset(5));
}

/// A topic of the same name was emptied and deleted, and there was no room to forget it.
#[test]
fn what_is_noted_of_a_log_without_files_does_not_tell_a_follower_where_it_begins() {
    let (leader, follower) = (Node::new(1), Node::new(2));
    leader.lead(0, 0, &[1], 1);
    leader.append(60);
    leader.partition.flush_now();
    let start = Offset(50);
    let noted = CheckpointOffsets {
        recovery_point: start,
        log_start_offset: Some(start),
        cleaned_to: Some(start),
        high_watermark: Some(start),
    };
    follower.owner.directory.write_checkpoints([(TopicPartition::new("t", 0), noted)]).unwrap();
    follower.follow(1, 0);
    assert_eq!(follower.question().offset, Offset(0));
    leader.catch_up(&follower);
    follower.partition.flush_now();
    let again = follower.crashed();
    again.partition.open_now(NOW).unwrap();
    assert_eq!(again.bounds(), (0, 60));
}

#[test]
fn a_damaged_batch_is_not_taken_and_those_before_it_are() {
    let (leader, follower) = pair();
    leader.append(5);
    let first = leader.file().len();
    leader.append(3);
    let spoiled = leader.serve_with(&follower, |bytes| bytes[first + HEADER_BYTES + 2] ^= 1);
    assert!(matches!(spoiled, Err(PartitionError::Corrupt(_))), "{spoiled:?}");
    assert_eq!(follower.bounds(), (0, 5));
    leader.catch_up(&follower);
    assert_eq!(follower.file(), leader.file());
}

#[test]
fn answers_to_old_questions_change_nothing() {
    let (leader, follower) = pair();
    leader.append(5);
    let late = FetchedData {
        accepted_objection: None,
        removal_offset: None,
        fetched: Fetched { leader_epoch: LeaderEpoch(0), offset: Offset(0), diverging: None },
        high_watermark: Offset(5),
        log_start_offset: Offset(0),
        tiers: None,
        records: &leader.file(),
        start_producers: None,
    };
    leader.catch_up(&follower);
    assert_eq!(
        follower.partition.as_follower().handle_fetched(&*follower.owner, &late, NOW).unwrap(),
        FetchEffect::Dropped
    );
    follower.follow(1, 4);
    assert_eq!(
        follower.partition.as_follower().handle_fetched(&*follower.owner, &late, NOW).unwrap(),
        FetchEffect::Dropped
    );
    assert!(
        follower.partition.as_follower().durable_report().is_none(),
        "the logs were not compared in this leadership"
    );
}

#[test]
fn producers_go_on_where_they_were_when_the_leader_changes() {
    let (one, two) = pair();
    let id = ProducerId(9);
    let first = one.try_append(5, id, 0, 0).unwrap();
    one.catch_up(&two);
    two.partition.flush_now();
    two.lead(1, 1, &[1, 2], 1);
    one.follow(2, 1);
    let again = two.try_append(5, id, 0, 0).unwrap();
    assert!(again.duplicate_of.is_some());
    assert_eq!(again.base_offset, first.base_offset);
    assert!(matches!(two.try_append(5, id, 0, 7), Err(PartitionError::OutOfOrderSequence(_))));
    assert_eq!(two.try_append(5, id, 0, 5).unwrap().base_offset, Offset(5));
}

#[test]
fn a_follower_of_an_earlier_life_or_another_leadership_is_refused() {
    let (leader, follower) = pair();
    let mut question = FollowerFetch { broker_epoch: 8, ..follower.question() };
    let ask = |question: &FollowerFetch| {
        leader.partition.as_leader().read_for_follower(question, LIMITS, &serving, TIME)
    };
    assert!(ask(&question).is_ok());
    question.broker_epoch = 7;
    assert!(matches!(ask(&question), Err(PartitionError::StaleBrokerEpoch)));
    question = FollowerFetch { id: BrokerId(3), ..question };
    assert!(matches!(ask(&question), Err(PartitionError::NotLeader)), "no replica");
    question = FollowerFetch { leader_epoch: LeaderEpoch(1), ..follower.question() };
    assert!(matches!(ask(&question), Err(PartitionError::UnknownEpoch { .. })));
    leader.lead(2, 2, &[1, 2], 1);
    assert!(matches!(ask(&question), Err(PartitionError::FencedEpoch { .. })));
}

#[test]
fn a_parked_follower_is_woken_by_an_append_and_by_the_end_of_the_leadership() {
    let (leader, _) = pair();
    leader.append(1);
    let ready_list = Arc::new(ottla_partition::wait::ReadyList::default());
    let woken = || ready_list.poll_ready(Waker::noop()) && ready_list.take() == [7];
    leader.partition.as_leader().watch_bounds((Offset(0), Offset(1)), LeaderEpoch(0), &ready_list, 7);
    assert!(!woken());
    leader.append(1);
    assert!(woken());
    leader.partition.as_leader().watch_bounds((Offset(1), Offset(2)), LeaderEpoch(0), &ready_list, 7);
    assert!(woken(), "the log does not start there");
    leader.partition.as_leader().watch_bounds((Offset(0), Offset(2)), LeaderEpoch::NONE, &ready_list, 7);
    assert!(!woken(), "whoever names no epoch waits as well");
    leader.partition.as_leader().watch_bounds((Offset(0), Offset(2)), LeaderEpoch(0), &ready_list, 7);
    leader.follow(2, 1);
    assert!(woken());
    leader.partition.as_leader().watch_bounds((Offset(0), Offset(2)), LeaderEpoch(0), &ready_list, 7);
    assert!(woken(), "at once");
}

#[test]
fn a_follower_serves_consumers_only_while_it_is_known_to_have_all_that_is_committed() {
    let (leader, follower) = (Node::new(1), Node::new(2));
    leader.lead(0, 0, &[1], 1);
    follower.follow(1, 0);
    let source = ottla_partition::read::ReadFrom::Follower(LeaderEpoch::NONE);
    let serves = || follower.partition.read(Offset(0), node::LIMITS, source, NOW).is_ok();
    assert!(!serves(), "its log was not compared yet");
    leader.append(1);
    leader.append(1);
    leader.partition.flush_now();
    // The checksum of the second batch is wrong.
    assert!(leader.serve_with(&follower, |records| *records.last_mut().unwrap() ^= 1).is_err());
    assert!(follower.high_watermark() == 1 && !serves(), "it is behind");
    leader.catch_up(&follower);
    assert!(serves());
    follower.follow(1, 1);
    assert!(!serves(), "it may have to truncate");
}

#[test]
fn a_follower_says_out_of_range_only_below_the_start_that_its_leader_has_reported() {
    use ottla_protocol::generated::ErrorCode::{NotLeaderOrFollower, OffsetOutOfRange};
    let (leader, follower) = (Node::new(1), Node::new(2));
    leader.lead(0, 0, &[1], 1);
    follower.follow(1, 0);
    (0..4).for_each(|_| _ = leader.append(1));
    leader.partition.flush_now();
    leader.catch_up(&follower);
    leader.partition.delete_records(Offset(1), NOW).unwrap();
    leader.serve(&follower).unwrap();
    follower
        .partition
        .change_log_in_test(|log| log.retention().advance_start_offset(Offset(3), NOW).unwrap());
    let source = ottla_partition::read::ReadFrom::Follower(LeaderEpoch::NONE);
    let refusal =
        |from| follower.partition.read(Offset(from), node::LIMITS, source, NOW).err().map(|it| it.code());
    assert_eq!([0, 1, 3].map(refusal), [Some(OffsetOutOfRange), Some(NotLeaderOrFollower), None]);
    follower.follow(3, 1);
    assert_eq!(refusal(0), Some(NotLeaderOrFollower), "the next leader may still have it");
}

#[test]
fn a_deletion_is_not_confirmed_from_a_directory_that_has_failed() {
    let leader = Node::new(1);
    leader.lead(0, 0, &[1], 1);
    leader.append(5);
    leader.partition.flush_now();
    let start = leader.partition.delete_records(Offset(3), NOW).unwrap();
    let low = || leader.partition.as_leader().low_watermark(start, &Waiter::new(), &|_| None, NOW).ok();
    assert_eq!(low(), Some(start));
    leader.owner.directory.fence("its checkpoint cannot be written");
    assert_eq!(low(), None);
}
