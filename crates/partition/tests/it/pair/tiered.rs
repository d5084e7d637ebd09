//! Replicas of a tiered partition. The tests play the controller and the bucket.

use std::collections::HashSet;
use std::io::ErrorKind;

use ottla_cluster::image::{PartitionTier, Uploaded};
use ottla_cluster::tiering::TierChange;
use ottla_cluster::transactions::TransactionVersion::{V1, V2};
use ottla_partition::PartitionError;
use ottla_partition::copied::CopyState;
use ottla_partition::follow::FetchEffect;
use ottla_partition::read::ReadFrom;
use ottla_partition::spec::Role;
use ottla_partition::tiered::TierView;
use ottla_partition::wait::Waiter;
use ottla_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use ottla_protocol::records::Batches;
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::log::LogConfig;
use ottla_tier::Ending;

use super::node::{LIMITS, NOW, Node, serving};
use super::transactions::producer;

/// Local retention is over by then.
const LATER: i64 = NOW + 2000;
const ANY: LeaderEpoch = LeaderEpoch::NONE;

fn config() -> LogConfig {
    LogConfig { local_retention_ms: 1000, ..LogConfig::default() }
}

fn tier(log_start: i64, end: i64, end_epoch: i32) -> PartitionTier {
    let uploaded = Uploaded { end: Offset(end), end_epoch: LeaderEpoch(end_epoch), ..Uploaded::default() };
    PartitionTier { generation: 0, log_start: Offset(log_start), uploaded: (end > 0).then_some(uploaded) }
}

fn node_on(id: i32, files: FaultyFiles, tier: PartitionTier) -> Node {
    let node = Node::on(id, files, config());
    node.learn(tier);
    node
}

fn node(id: i32) -> Node {
    node_on(id, FaultyFiles::new(), tier(0, 0, 0))
}

/// It leads alone in epoch 0, and has a closed segment for each five records.
fn leader(segments: usize) -> Node {
    let leader = node(1);
    leader.lead(0, 0, &[1], 1);
    (0..segments).for_each(|_| leader.fill_segment());
    leader
}

/// Three segments of 3, 1 and 4 offsets. Producer 7 aborts 0 and 4, producer 8 commits 1 with a new epoch, producer 9 aborts 5.
fn with_transactions() -> Node {
    let leader = leader(0);
    leader.send(producer(7, 0), 0).unwrap();
    leader.send(producer(8, 0), 0).unwrap();
    leader.append(1);
    leader.roll();
    leader.append(1);
    leader.roll();
    leader.send(producer(7, 0), 1).unwrap();
    leader.send(producer(9, 0), 0).unwrap();
    leader.mark(producer(7, 0), false, V1).unwrap();
    leader.mark(producer(8, 1), true, V2).unwrap();
    leader.mark(producer(9, 0), false, V1).unwrap();
    leader.partition.flush_now();
    leader
}

impl Node {
    fn learn(&self, tier: PartitionTier) {
        self.change(|spec| spec.tier = Some(tier));
    }

    fn roll(&self) {
        self.partition.change_log_in_test(|log| log.roll().unwrap());
        self.partition.flush_now();
    }

    fn fill_segment(&self) {
        self.append(5);
        self.roll();
    }

    fn confirm(&self, end: i64) {
        self.partition.tiering().release_uploaded(0, Offset(end));
    }

    /// Commits and confirms an upload, and lets local retention work.
    fn offload(&self, end: i64, end_epoch: i32) {
        self.learn(tier(0, end, end_epoch));
        self.confirm(end);
        assert_eq!(self.maintained(), end);
    }

    /// The local start after housekeeping.
    fn maintained(&self) -> i64 {
        self.partition.retention().maintain(LATER).unwrap();
        self.bounds().0
    }

    fn view(&self) -> TierView {
        self.partition.tiering().tier_view(LATER).unwrap().unwrap()
    }

    fn pending(&self) -> Vec<(i64, i64, bool)> {
        self.view().pending.iter().map(|it| (it.start.0, it.end.0, it.is_closed)).collect()
    }

    fn has_called(&self) -> bool {
        std::mem::take(&mut *self.owner.tiering_calls.lock().unwrap()) > 0
    }
}

#[test]
fn segments_leave_the_disk_only_below_what_this_replica_has_confirmed() {
    let leader = leader(3);
    assert_eq!((leader.maintained(), leader.view().wants_release), (0, None), "nothing is uploaded");
    leader.learn(tier(0, 10, 0));
    assert_eq!((leader.maintained(), leader.view().wants_release), (0, Some(Offset(10))));
    assert_eq!(
        leader.partition.tiering().tier_view(NOW).unwrap().unwrap().wants_release,
        None,
        "nothing is due yet"
    );
    leader.partition.tiering().confirm_uploaded(0, Offset(10));
    assert_eq!(leader.maintained(), 0, "a manifest does not show that its objects exist");
    leader.partition.tiering().release_uploaded(1, Offset(10));
    assert_eq!(leader.maintained(), 0, "that was another generation");
    leader.confirm(7);
    assert_eq!(leader.maintained(), 5);
    leader.confirm(15);
    assert_eq!((leader.maintained(), leader.view().wants_release), (10, None), "only 10 are committed");
    assert_eq!(leader.pending(), [(10, 15, true)]);

    leader.learn(tier(0, 15, 0));
    leader.confirm(15);
    leader.learn(PartitionTier { generation: 1, ..tier(0, 15, 0) });
    assert_eq!(leader.maintained(), 10, "a new generation is not confirmed");
}

#[test]
fn clients_get_the_log_start_and_are_sent_to_the_bucket_below_the_local_start() {
    let leader = leader(3);
    leader.offload(10, 0);
    leader.learn(tier(2, 10, 0));
    let read = |from| leader.partition.read(Offset(from), LIMITS, ANY, NOW);
    assert!(matches!(read(1), Err(PartitionError::OffsetOutOfRange { start: Offset(2), .. })));
    assert!(matches!(read(2), Err(PartitionError::Tiered { local_start: Offset(10), .. })));
    assert_eq!(read(10).unwrap().log_start_offset, Offset(2));
    assert_eq!(leader.append(1).log_start_offset, Offset(2));
    let bounds = leader.partition.bounds(ANY, NOW).unwrap();
    assert_eq!((bounds.log_start_offset, bounds.local_start_offset), (Offset(2), Offset(10)));
    leader.change(|spec| spec.tier = None);
    assert!(matches!(read(2), Err(PartitionError::OffsetOutOfRange { start: Offset(10), .. })));
}

#[test]
fn retention_closes_an_idle_segment_but_expires_nothing_here() {
    let total = LogConfig { retention_ms: 1000, ..LogConfig::default() };
    let cases =
        [(config(), false, true), (config(), true, true), (total.clone(), false, true), (total, true, false)];
    for (config, is_copy, closes) in cases {
        let leader = Node::on(1, FaultyFiles::new(), config);
        leader.learn(tier(0, 0, 0));
        leader.lead(0, 0, &[1], 1);
        leader.append(5);
        leader.partition.flush_now();
        leader.change(|spec| {
            spec.copy = if is_copy { CopyState::Closed { epoch: 0 } } else { CopyState::None }
        });
        leader.partition.retention().maintain(NOW).unwrap();
        assert_eq!(leader.pending(), [(0, 5, false)]);
        assert_eq!((leader.maintained(), leader.pending()), (0, vec![(0, 5, closes)]));
    }
}

#[test]
fn a_new_replica_skips_to_the_local_start_once_it_has_confirmed_the_upload() {
    let (leader, follower) = (leader(3), Node::on(2, FaultyFiles::new(), config()));
    leader.offload(10, 0);
    follower.follow(1, 0);
    for known in [None, Some(tier(0, 0, 0)), Some(tier(0, 5, 0))] {
        follower.change(|spec| spec.tier = known);
        follower.confirm(10);
        assert_eq!(leader.serve(&follower).unwrap(), FetchEffect::Dropped, "{known:?}");
        assert!(!follower.has_called(), "a round would not help");
    }
    follower.learn(tier(0, 10, 0));
    assert!(follower.has_called() && follower.view().wants_confirmation);
    assert_eq!(leader.serve(&follower).unwrap(), FetchEffect::Dropped);
    follower.confirm(10);
    leader.catch_up(&follower);
    assert_eq!(follower.bounds(), (10, 15));
    let read = follower.partition.read(Offset(9), LIMITS, ReadFrom::Follower(ANY), NOW);
    assert!(matches!(read, Err(PartitionError::Tiered { .. })));
}

#[test]
fn a_waiting_follower_confirms_later_uploads_before_its_next_fetch() {
    let (leader, follower) = (leader(3), Node::on(2, FaultyFiles::new(), config()));
    leader.offload(5, 0);
    follower.follow(1, 0);
    follower.learn(tier(0, 5, 0));
    assert_eq!(leader.serve(&follower).unwrap(), FetchEffect::Dropped);
    follower.confirm(5);
    leader.offload(10, 0);
    follower.learn(tier(0, 10, 0));
    assert!(follower.view().wants_confirmation, "else it would always be an upload behind");
    follower.confirm(10);
    leader.catch_up(&follower);
    follower.learn(tier(0, 15, 0));
    assert!(
        !follower.partition.tiering().tier_view(NOW).unwrap().unwrap().wants_confirmation,
        "it has gone on"
    );
}

#[test]
fn a_follower_keeps_what_only_its_leader_has_removed() {
    let (leader, follower) = (leader(3), node(2));
    follower.follow(1, 0);
    leader.catch_up(&follower);
    leader.offload(15, 0);
    follower.learn(tier(0, 15, 0));
    leader.lead(1, 1, &[1], 1);
    follower.follow(1, 1);
    leader.catch_up(&follower);
    assert_eq!(follower.bounds(), (0, 15));
    assert!(follower.partition.as_follower().durable_report().is_some(), "it is in sync without the bucket");
}

#[test]
fn a_gap_behind_the_uploaded_end_holds_up_no_follower() {
    let (leader, follower) = (leader(3), node(2));
    leader.change(|spec| spec.tier = None);
    leader.partition.delete_records(Offset(10), NOW).unwrap();
    [&leader, &follower].iter().for_each(|node| node.learn(tier(0, 5, 0)));
    follower.follow(1, 0);
    assert_eq!(leader.serve(&follower).unwrap(), FetchEffect::Dropped);
    follower.confirm(5);
    leader.catch_up(&follower);
    assert_eq!(follower.bounds(), (10, 15));
}

#[test]
fn records_are_deleted_through_the_controller_even_while_a_follower_waits_for_the_bucket() {
    let (leader, follower) = (leader(3), node(2));
    leader.offload(10, 0);
    follower.follow(1, 0);
    assert!(leader.partition.delete_records(Offset(3), NOW).is_err());
    assert!(leader.partition.check_deletion(Offset(16), NOW).is_err());
    let request = leader.partition.check_deletion(Offset(3), NOW).unwrap().unwrap();
    assert!(matches!(request.change, TierChange::RaiseStart(Offset(3))));
    leader.learn(tier(3, 10, 0));
    let low =
        || leader.partition.as_leader().low_watermark(Offset(3), &Waiter::new(), &serving, NOW).unwrap().0;
    leader.serve(&follower).unwrap();
    assert_eq!(low(), 0);
    follower.partition.flush_now();
    assert_eq!((leader.serve(&follower).unwrap(), low()), (FetchEffect::Dropped, 3));
    leader.learn(tier(12, 10, 0));
    assert_eq!(leader.bounds(), (12, 15));
}

#[test]
fn an_upload_knows_the_outcomes_of_transactions_whose_markers_lie_segments_later() {
    let leader = with_transactions();
    let image = leader.files.crash_image(leader.files.operation_count(), Survival::SyncedOnly, 0);
    for leader in [node_on(1, image, tier(0, 0, 0)), leader] {
        leader.lead(0, 0, &[1], 1);
        let read = |from, until, bytes_max| {
            let read =
                leader.partition.tiering().read_for_upload(ANY, Offset(from), Offset(until), bytes_max, NOW);
            let (bytes, aborted) = read.unwrap();
            let offsets = Batches::new(&bytes).map(|batch| batch.unwrap().header().base_offset.0);
            let aborted = aborted.iter().map(|it| (it.first_offset.0, it.last_offset.0));
            (offsets.collect::<Vec<_>>(), aborted.collect::<Vec<_>>())
        };
        assert_eq!(read(0, 4, 1 << 20), (vec![0, 1, 2], vec![(0, 6)]));
        assert_eq!(read(4, 4, 1 << 20), (vec![], vec![]));
        for end in [3, 4] {
            let crossing = leader.partition.tiering().upload_ending(ANY, Offset(end), NOW).unwrap().crossing;
            let outcomes = crossing.iter().map(|it| (it.producer_id.0, it.producer_epoch, it.is_aborted));
            assert_eq!(outcomes.collect::<Vec<_>>(), [(7, 0, true), (8, 1, false)]);
        }
        leader.offload(4, 0);
        assert_eq!(read(4, 9, 100), (vec![4], vec![(0, 6)]), "it began before the local start");
        leader.send(producer(7, 0), 2).unwrap();
        leader.partition.flush_now();
        let unstable = leader.partition.tiering().read_for_upload(ANY, Offset(9), Offset(10), 1, NOW);
        assert!(matches!(unstable, Err(PartitionError::OffsetNotAvailable { .. })));
    }
}

#[test]
fn a_new_replica_knows_the_transactions_that_cross_its_local_start() {
    let (first, second) = (with_transactions(), with_transactions());
    let follower = node_on(2, FaultyFiles::new(), tier(0, 4, 0));
    first.offload(4, 0);
    follower.confirm(4);
    follower.follow(1, 0);
    assert!(matches!(first.serve(&follower).unwrap(), FetchEffect::Truncated { end: Offset(4), .. }));
    // The next leader has everything on its disk. Only the first batch arrives.
    second.lead(1, 1, &[1], 1);
    follower.follow(1, 1);
    assert!(second.serve_with(&follower, |records| records[130] ^= 1).is_err());
    assert_eq!((follower.bounds(), follower.stable()), ((4, 5), 0), "readers of the bucket wait, too");
    second.catch_up(&follower);
    assert_eq!((follower.stable(), follower.shown(Offset(4), 1 << 20)), (9, vec![]));
}

/// It has led epoch 1 with `segments` of its own, and now leads epoch 2 behind the first four offsets of [`with_transactions`].
fn cut_off(segments: usize) -> (Node, Ending) {
    let ending = with_transactions().partition.tiering().upload_ending(ANY, Offset(4), NOW).unwrap();
    let leader = node(1);
    leader.lead(1, 0, &[1], 1);
    (0..segments).for_each(|_| leader.fill_segment());
    leader.learn(tier(0, 4, 0));
    leader.lead(2, 1, &[1], 1);
    (leader, ending)
}

fn assert_restarted(leader: &Node) {
    assert!(!leader.view().must_restart);
    assert_eq!((leader.bounds(), leader.stable()), ((4, 6), 6));
    let producers = leader.partition.active_producers(NOW).unwrap();
    let known = producers.iter().map(|it| (it.producer_id.0, it.epoch, it.last_sequence));
    assert_eq!(known.collect::<Vec<_>>(), [(7, 0, 0), (8, 1, -1)]);
}

#[test]
fn a_leader_whose_log_does_not_continue_the_bucket_serves_only_behind_it() {
    for segments in [0, 2] {
        let ((leader, ending), follower) = (cut_off(segments), node(2));
        // The follower has the other history, and takes it for committed.
        follower.lead(1, 0, &[2], 1);
        (0..10).for_each(|_| _ = follower.append(1));
        follower.partition.flush_now();
        follower.learn(tier(0, 4, 0));
        follower.follow(1, 2);
        assert!(matches!(leader.partition.bounds(ANY, NOW), Err(PartitionError::NotLeader)));
        assert!(leader.try_append(1, ProducerId::NONE, -1, -1).is_err());
        assert!(leader.has_called() && leader.view().must_restart);
        leader.confirm(4);
        assert_eq!((leader.maintained(), leader.pending()), (0, vec![]));
        assert!(leader.partition.tiering().restart_behind_upload(ANY, Offset(3), &ending, NOW).is_err());
        leader.partition.tiering().restart_behind_upload(ANY, Offset(4), &ending, NOW).unwrap();
        assert_restarted(&leader);
        leader.append(1);
        leader.partition.tiering().restart_behind_upload(ANY, Offset(4), &ending, NOW).unwrap();

        assert!(matches!(leader.serve(&follower).unwrap(), FetchEffect::Truncated { end: Offset(4), .. }));
        assert_eq!(leader.serve(&follower).unwrap(), FetchEffect::Dropped);
        follower.confirm(4);
        leader.catch_up(&follower);
        assert_eq!(follower.bounds(), (4, 7));
        let producers = |node: &Node| node.partition.with_open_log(|log| log.producers().encode());
        assert_eq!(producers(&follower), producers(&leader));
    }
}

#[test]
fn a_follower_that_has_only_skipped_to_the_uploaded_end_leads_with_the_producers_of_the_bucket() {
    let leader = with_transactions();
    let ending = leader.partition.tiering().upload_ending(ANY, Offset(4), NOW).unwrap();
    leader.offload(4, 0);
    for has_crashed in [false, true] {
        let mut follower = node_on(2, FaultyFiles::new(), tier(0, 4, 0));
        follower.confirm(4);
        follower.follow(1, 0);
        assert!(matches!(leader.serve(&follower).unwrap(), FetchEffect::Truncated { end: Offset(4), .. }));
        if has_crashed {
            follower = follower.crashed();
            follower.learn(tier(0, 4, 0));
        }
        follower.lead(1, 1, &[2], 1);
        assert!(follower.view().must_restart, "{has_crashed}");
        follower.partition.tiering().restart_behind_upload(ANY, Offset(4), &ending, NOW).unwrap();
        assert_restarted(&follower);
    }
}

#[test]
fn an_empty_follower_that_has_heard_of_no_producers_leads_without_the_bucket() {
    let (leader, follower) = (leader(1), node_on(2, FaultyFiles::new(), tier(0, 5, 0)));
    leader.offload(5, 0);
    follower.confirm(5);
    follower.follow(1, 0);
    (0..2).for_each(|_| _ = leader.serve(&follower).unwrap());
    follower.lead(1, 1, &[2], 1);
    assert_eq!(follower.append(1).base_offset, Offset(5));
}

#[test]
fn a_leader_that_ends_below_the_log_start_begins_there() {
    let leader = leader(1);
    let unacknowledged = leader.append(1);
    leader.change(|spec| (spec.tier, spec.role) = (Some(tier(20, 20, 1)), Role::Leaderless));
    assert!(leader.partition.is_committed(unacknowledged.next_offset, unacknowledged.epoch).is_err());
    assert_eq!(leader.high_watermark(), 5, "it has been deposed");
    leader.lead(2, 1, &[1, 2], 2);
    assert_eq!((leader.bounds(), leader.high_watermark()), ((20, 20), 20));
    assert_eq!(leader.append(1).base_offset, Offset(20));
}

/// Calls `check` with a node on each distinct image of a power loss from operation `from` on. Returns their number.
fn each_crash(node: &Node, from: usize, tier: PartitionTier, mut check: impl FnMut(Node)) -> usize {
    let mut seen = HashSet::new();
    for at in from..=node.files.operation_count() {
        for survival in [Survival::All, Survival::SyncedOnly, Survival::TornPrefix, Survival::AnyPages] {
            let image = node.files.crash_image(at, survival, at as u64);
            if seen.insert(image.content_hash()) {
                check(node_on(node.id, image, tier));
            }
        }
    }
    seen.len()
}

#[test]
fn after_a_crash_in_a_restart_the_leader_restarts_again_or_has_producers_and_markers() {
    let (leader, ending) = cut_off(2);
    let (from, mut unfinished) = (leader.files.operation_count(), 0);
    leader.partition.tiering().restart_behind_upload(ANY, Offset(4), &ending, NOW).unwrap();
    let images = each_crash(&leader, from, tier(0, 4, 0), |leader| {
        leader.lead(3, 2, &[1], 1);
        if leader.view().must_restart {
            unfinished += 1;
            leader.partition.tiering().restart_behind_upload(ANY, Offset(4), &ending, NOW).unwrap();
        }
        assert_restarted(&leader);
    });
    println!("{images} images, {unfinished} before the restart was complete");
    assert!(unfinished > 5 && unfinished < images);
}

#[test]
fn a_restart_without_room_is_repeated() {
    for path_suffix in [".snapshot.tmp", ".log.tmp"].map(str::to_owned) {
        let (leader, ending) = cut_off(2);
        let (operation, error) = (Operation::Write, ErrorKind::StorageFull);
        leader.files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 10 });
        let restart = || leader.partition.tiering().restart_behind_upload(ANY, Offset(4), &ending, NOW);
        assert!(matches!(restart(), Err(PartitionError::NoSpace)));
        assert!(leader.view().must_restart);
        leader.files.heal();
        restart().unwrap();
        assert_restarted(&leader);
    }
}

#[test]
fn both_starts_hold_after_a_crash_at_any_moment() {
    let leader = with_transactions();
    let from = leader.files.operation_count();
    leader.learn(tier(1, 4, 0));
    leader.confirm(4);
    assert_eq!(leader.maintained(), 4);
    leader.partition.flush_now();
    let mut local_starts = HashSet::new();
    let images = each_crash(&leader, from, tier(1, 4, 0), |leader| {
        leader.lead(1, 1, &[1], 1);
        let bounds = leader.partition.bounds(ANY, NOW).unwrap();
        assert_eq!((bounds.log_start_offset, bounds.last_stable_offset), (Offset(1), Offset(9)));
        assert_eq!(leader.maintained(), bounds.local_start_offset.0, "the confirmation is lost");
        assert_eq!(leader.shown(Offset(4), 1 << 20), [0; 0]);
        local_starts.insert(bounds.local_start_offset.0);
    });
    println!("{images} images");
    assert_eq!(local_starts, HashSet::from([1, 3, 4]));
}

#[test]
fn a_follower_that_has_skipped_to_the_local_start_stores_no_batch_twice_after_any_crash() {
    let (leader, follower) = (leader(0), node_on(2, FaultyFiles::new(), tier(0, 2, 0)));
    let send = |node: &Node| node.try_append(2, ProducerId(7), 0, 0).unwrap();
    send(&leader);
    leader.roll();
    let ending = leader.partition.tiering().upload_ending(ANY, Offset(2), NOW).unwrap();
    leader.offload(2, 0);
    follower.confirm(2);
    follower.follow(1, 0);
    let from = follower.files.operation_count();
    leader.catch_up(&follower);
    let images = each_crash(&follower, from, tier(0, 2, 0), |again| {
        again.lead(1, 1, &[2], 1);
        again.partition.tiering().restart_behind_upload(ANY, Offset(2), &ending, NOW).unwrap();
        assert!(send(&again).duplicate_of.is_some());
    });
    println!("{images} images");
}
