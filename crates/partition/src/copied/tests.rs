use std::collections::BTreeSet;

use ottla_cluster::image::{PartitionTier, Uploaded};
use ottla_cluster::tiering::TierChange;
use ottla_cluster::transactions::{Marker, Producer, TransactionVersion};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::records::{Builder, Compression, HEADER_BYTES};
use ottla_storage::files::faulty::FaultyFiles;

use super::*;
use crate::node::{LIMITS, NOW, Node, pair};
use crate::read::ReadFrom;

const EPOCH: i32 = 3;
const CLOSED: CopyState = CopyState::Closed { epoch: EPOCH };
const SEALED: CopyState = CopyState::Sealed { epoch: EPOCH, mark: Offset(0) };
const ID: ProducerId = ProducerId(1);

/// The batch as another cluster has stored it.
fn at(offset: i64, batch: &[u8]) -> Vec<u8> {
    let header = BatchHeader::parse(batch).unwrap();
    let header =
        BatchHeader { base_offset: Offset(offset), partition_leader_epoch: LeaderEpoch(77), ..header };
    [&header.encode()[..], &batch[HEADER_BYTES..]].concat()
}

fn built(mut builder: Builder, offset: i64, count: usize) -> Vec<u8> {
    for _ in 0..count {
        builder.append(1, Some(b"k"), Some(b"v"), &[]).unwrap();
    }
    at(offset, &builder.finish().unwrap())
}

fn plain(offset: i64, count: usize) -> Vec<u8> {
    built(Builder::new(Compression::None), offset, count)
}

fn transactional(offset: i64, epoch: i16) -> Vec<u8> {
    built(Builder::new(Compression::None).producer(ID, epoch, 0).transactional(), offset, 1)
}

fn abort(offset: i64, epoch: i16) -> Vec<u8> {
    at(offset, &EndMarker { coordinator_epoch: 50, is_abort: true }.to_batch(ID, epoch, 1))
}

fn code<T>(outcome: Result<T, PartitionError>) -> Option<ErrorCode> {
    outcome.err().map(|error| error.code())
}

fn closed(log: LogConfig) -> Node {
    let node = Node::on(1, FaultyFiles::new(), log);
    node.change(|spec| spec.copy = CLOSED);
    node.lead(0, 0, &[1], 1);
    node
}

fn closed_pair() -> (Node, Node) {
    let (leader, follower) = pair();
    leader.change(|spec| spec.copy = CLOSED);
    follower.change(|spec| spec.copy = CLOSED);
    (leader, follower)
}

fn replicate(leader: &Node, follower: &Node) {
    leader.partition.flush_now();
    for _ in 0..2 {
        leader.catch_up(follower);
        follower.partition.flush_now();
        leader.hear(follower);
    }
}

impl Node {
    fn copy(&self, from: i64, batches: &[Vec<u8>]) -> Result<Appended, PartitionError> {
        self.partition.append_copied(EPOCH, Offset(from), &CopiedBatches::verify(&batches.concat())?, NOW)
    }

    fn finish(&self, appended: &Appended, start: i64) -> (i64, i64, Option<i64>) {
        let bounds = self.partition.finish_copied(EPOCH, appended, Offset(start), NOW).unwrap();
        (bounds.log_start_offset.0, bounds.log_end_offset.0, bounds.first_open_offset.map(|first| first.0))
    }

    fn open_at(&self, mark: i64) {
        self.change(|spec| spec.copy = CopyState::Opened { mark: Offset(mark) });
    }

    /// The first batch of a producer of this cluster that has the id of the copied one.
    fn begin_own(&self) -> Result<Appended, PartitionError> {
        let producer = Producer { id: ID, epoch: 0 };
        let guard = self.partition.begin_verification(producer, TransactionVersion::V1, 0, NOW)?;
        let batch = transactional(0, 0);
        self.partition.append_transactional(
            &BatchHeader::parse(&batch).unwrap(),
            &batch[HEADER_BYTES..],
            guard,
            NOW,
        )
    }

    fn commit_own(&self) -> Result<Appended, PartitionError> {
        let (producer, version) = (Producer { id: ID, epoch: 0 }, TransactionVersion::V1);
        self.partition
            .append_marker(&Marker { producer, is_commit: true, coordinator_epoch: 0, version }, NOW)
    }

    fn aborted(&self) -> Vec<(i64, i64)> {
        let read = self.partition.read_committed(Offset(0), LIMITS, ReadFrom::AnyReplica, NOW).unwrap();
        read.aborted.iter().map(|one| (one.first_offset.0, one.last_offset.0)).collect()
    }
}

#[test]
fn a_closed_partition_takes_only_copies_and_has_compaction_but_no_retention() {
    let node = closed(LogConfig { compact_enabled: true, max_compaction_lag_ms: 1, ..LogConfig::default() });
    let appended = node.copy(0, &[plain(0, 2), transactional(2, 9)]).unwrap();
    node.partition.change_log_in_test(|log| log.roll().unwrap());
    node.partition.flush_now();
    assert_eq!(node.finish(&appended, -1), (0, 3, Some(2)));
    let refused = Some(ErrorCode::PolicyViolation);
    assert_eq!(code(node.try_append(1, ProducerId::NONE, -1, -1)), refused);
    assert_eq!(code(node.begin_own()), refused);
    assert_eq!(code(node.partition.delete_records(Offset(1), NOW)), refused);
    assert!(node.commit_own().unwrap().is_committed);
    assert_eq!(node.partition.active_producers(NOW).unwrap(), []);
    assert_eq!(node.partition.open_transactions(NOW), None);
    let is_due = || node.partition.cleaner().log_to_clean(NOW).unwrap().unwrap().is_due();
    node.copy(3, &[abort(3, 9)]).unwrap();
    node.partition.flush_now();
    node.partition.retention().maintain(NOW).unwrap();
    assert_eq!((node.bounds(), is_due()), ((0, 4), true));
    node.open_at(4);
    node.partition.retention().maintain(NOW).unwrap();
    assert_eq!(node.bounds(), (4, 4));
}

#[test]
fn a_transaction_from_before_the_closing_gets_its_marker_after_the_release() {
    let node = Node::on(1, FaultyFiles::new(), LogConfig::default());
    node.lead(0, 0, &[1], 1);
    node.begin_own().unwrap();
    node.change(|spec| spec.copy = CLOSED);
    assert_eq!(code(node.commit_own()), Some(ErrorCode::PolicyViolation));
    node.change(|spec| spec.copy = CopyState::None);
    assert_eq!(node.commit_own().unwrap().base_offset, Offset(1));
    assert_eq!(node.partition.open_transactions(NOW), None);
}

#[test]
fn known_batches_are_skipped_and_wrong_ones_change_nothing() {
    let node = closed(LogConfig::default());
    node.copy(0, &[plain(0, 2)]).unwrap();
    assert_eq!(node.copy(0, &[plain(0, 2), plain(5, 2)]).unwrap().next_offset, Offset(7));
    assert_eq!(node.copy(0, &[]).unwrap().next_offset, Offset(7));
    assert_eq!(code(node.copy(8, &[plain(8, 1)])), Some(ErrorCode::OutOfOrderSequenceNumber));
    let (mut flipped, mut short) = (plain(8, 1), plain(8, 1));
    flipped[HEADER_BYTES + 3] ^= 1;
    short.pop();
    for corrupt in [flipped, short, vec![0; 5]] {
        assert_eq!(code(node.copy(7, &[plain(7, 1), corrupt])), Some(ErrorCode::CorruptMessage));
    }
    let control = built(Builder::new(Compression::None).control(), 7, 1);
    let (straddling, descending) = (vec![plain(6, 2)], vec![plain(9, 2), plain(10, 1)]);
    let far = [-1, i64::MAX, COPIED_OFFSET_MAX.0].map(|offset| vec![plain(offset, 1)]);
    for invalid in [straddling, descending, vec![control]].into_iter().chain(far) {
        assert_eq!(code(node.copy(7, &invalid)), Some(ErrorCode::InvalidRecord));
    }
    for (copy, expected) in [
        (CopyState::None, ErrorCode::NotLeaderOrFollower),
        (CopyState::Closed { epoch: EPOCH - 1 }, ErrorCode::NotLeaderOrFollower),
        (CopyState::Closed { epoch: EPOCH + 1 }, ErrorCode::ProducerFenced),
        (CopyState::Opened { mark: Offset(7) }, ErrorCode::ProducerFenced),
    ] {
        node.change(|spec| spec.copy = copy);
        assert_eq!(code(node.copy(7, &[plain(7, 1)])), Some(expected));
    }
    assert_eq!(node.bounds(), (0, 7));
}

#[test]
fn copies_far_from_0_are_committed_like_other_batches_and_survive_a_crash() {
    for first in [0, 1000, 5 << 31, COPIED_OFFSET_MAX.0 - (8 << 31)] {
        let (leader, follower) = closed_pair();
        let end = first + (3 << 31) + 1;
        let appended = leader.copy(0, &[plain(first, 3), plain(first + 9, 1), plain(end - 1, 1)]).unwrap();
        leader.partition.flush_now();
        assert!(!leader.partition.is_committed(appended.next_offset, appended.epoch).unwrap());
        replicate(&leader, &follower);
        assert_eq!(leader.high_watermark(), end);
        assert_eq!(leader.finish(&appended, first + 1), (first + 1, end, None));
        replicate(&leader, &follower);
        for node in [leader.crashed(), follower.crashed()] {
            node.change(|spec| spec.copy = CLOSED);
            node.lead(1, 1, &[node.id], 1);
            let bounds = node.partition.bounds(LeaderEpoch(1), NOW).unwrap();
            assert_eq!((node.bounds(), bounds.start_epoch), ((first + 1, end), LeaderEpoch(0)));
            assert!(
                node.partition.read(Offset(first + 3), LIMITS, LeaderEpoch(1), NOW).unwrap().slice.is_some()
            );
        }
    }
}

#[test]
fn the_start_of_a_compacted_copy_rises_to_at_most_its_end_and_ends_transactions() {
    let node = closed(LogConfig { compact_enabled: true, delete_enabled: false, ..LogConfig::default() });
    let appended = node.copy(0, &[transactional(0, 9), plain(10, 2)]).unwrap();
    assert_eq!(node.finish(&appended, 10).0, 0, "nothing is committed");
    node.partition.flush_now();
    assert_eq!(node.finish(&appended, 0), (0, 12, Some(0)));
    assert_eq!(node.finish(&appended, 10), (10, 12, None));
    assert_eq!(node.finish(&appended, i64::MAX), (12, 12, None));
}

#[test]
fn a_producer_with_a_copied_id_is_new_on_every_replica() {
    // With epoch 0 its batch would be a duplicate, with 9 it would be fenced.
    for source_epoch in [0, 9] {
        let (leader, follower) = closed_pair();
        leader.copy(0, &[transactional(0, source_epoch)]).unwrap();
        replicate(&leader, &follower);
        leader.copy(1, &[abort(1, source_epoch)]).unwrap();
        leader.open_at(2);
        assert_eq!(
            code(leader.begin_own()),
            Some(ErrorCode::NotLeaderOrFollower),
            "followers may lack the mark"
        );
        leader.lead(1, 1, &[1, 2], 2);
        follower.open_at(2);
        follower.follow(1, 1);
        let own = leader.begin_own().unwrap();
        assert_eq!((own.base_offset, own.duplicate_of), (Offset(2), None));
        replicate(&leader, &follower);
        let crashed = leader.crashed();
        crashed.open_at(2);
        for node in [follower, crashed] {
            node.lead(2, 2, &[node.id], 1);
            assert_eq!(node.begin_own().unwrap().base_offset, Offset(2), "this is a duplicate");
            node.commit_own().unwrap();
            node.partition.flush_now();
            assert_eq!(node.aborted(), [(0, 1)]);
        }
    }
}

#[test]
fn the_end_is_not_told_while_a_follower_may_have_more() {
    let (former, leader) = closed_pair();
    former.copy(0, &[plain(0, 2)]).unwrap();
    replicate(&former, &leader);
    former.copy(2, &[plain(2, 1)]).unwrap();
    leader.lead(1, 1, &[1, 2], 2);
    let asked = leader.copy(0, &[]).unwrap();
    assert!(asked.is_committed);
    let early = leader.partition.finish_copied(EPOCH, &asked, Offset(0), NOW);
    assert_eq!((code(early), former.bounds()), (Some(ErrorCode::NotLeaderOrFollower), (0, 3)));
    former.follow(2, 1);
    replicate(&leader, &former);
    assert_eq!((leader.finish(&asked, 0), former.bounds()), ((0, 2, None), (0, 2)));
}

#[test]
fn a_leader_that_has_lost_the_end_of_the_copy_continues_at_the_mark() {
    let (leader, follower) = closed_pair();
    leader.copy(0, &[transactional(0, 9)]).unwrap();
    leader.open_at(10);
    follower.open_at(10);
    leader.lead(1, 1, &[1, 2], 2);
    follower.follow(1, 1);
    assert_eq!(leader.begin_own().unwrap().base_offset, Offset(10));
    leader.commit_own().unwrap();
    replicate(&leader, &follower);
    let stable = follower.partition.bounds(ReadFrom::AnyReplica, NOW).unwrap().last_stable_offset;
    assert_eq!((stable, leader.file()), (Offset(12), follower.file()));
}

fn uploaded(log_start: i64, end: i64) -> Option<PartitionTier> {
    let uploaded = Uploaded { end: Offset(end), end_epoch: LeaderEpoch(0), ..Uploaded::default() };
    Some(PartitionTier { generation: 0, log_start: Offset(log_start), uploaded: Some(uploaded) })
}

#[test]
fn a_copied_transaction_ends_with_the_log_start_and_not_with_the_local_start() {
    let node = closed(LogConfig { local_retention_ms: 1, ..LogConfig::default() });
    let partition = &node.partition;
    for (from, batch) in (0..).zip([transactional(0, 0), plain(1, 1), abort(2, 0)]) {
        node.copy(from, &[batch]).unwrap();
        partition.change_log_in_test(|log| log.roll().unwrap());
    }
    let appended = node.copy(3, &[transactional(3, 0), plain(4, 1)]).unwrap();
    partition.flush_now();
    crate::node::change(partition, |spec| spec.tier = uploaded(0, 1));
    partition.tiering().release_uploaded(0, Offset(1));
    partition.retention().maintain(NOW).unwrap();
    let ending = partition.tiering().upload_ending(LeaderEpoch(0), Offset(2), NOW).unwrap();
    let crossing: Vec<_> = ending.crossing.iter().map(|it| (it.first_offset.0, it.is_aborted)).collect();
    assert_eq!((node.bounds(), crossing), ((1, 5), vec![(0, true)]));

    let raise = |start| partition.copied_start_request(EPOCH, &appended, Offset(start), NOW).unwrap();
    assert!(matches!(raise(4).unwrap().change, TierChange::RaiseStart(Offset(4))));
    assert_eq!(node.finish(&appended, 4), (0, 5, Some(3)), "only the controller deletes");
    crate::node::change(partition, |spec| spec.tier = uploaded(4, 1));
    assert_eq!((node.finish(&appended, 4), raise(4).is_none()), ((4, 5, None), true));

    // The copy brings the marker again, at its own offset.
    let other = closed(LogConfig::default());
    other.change(|spec| spec.tier = uploaded(0, 2));
    other.lead(1, 1, &[1], 1);
    other.partition.tiering().restart_behind_upload(LeaderEpoch(1), Offset(2), &ending, NOW).unwrap();
    assert_eq!(other.finish(&other.copy(2, &[]).unwrap(), 0), (0, 2, Some(0)));
}

#[test]
fn a_sealed_partition_takes_only_the_markers_of_its_open_transactions_and_removes_nothing() {
    let log = LogConfig { compact_enabled: true, max_compaction_lag_ms: 1, ..LogConfig::default() };
    let node = Node::on(1, FaultyFiles::new(), log);
    node.lead(0, 0, &[1], 1);
    node.begin_own().unwrap();
    node.change(|spec| spec.copy = SEALED);
    let refused = Some(ErrorCode::PolicyViolation);
    assert_eq!(code(node.try_append(1, ProducerId::NONE, -1, -1)), refused);
    assert_eq!(code(node.begin_own()), refused);
    assert_eq!(code(node.partition.delete_records(Offset(1), NOW)), refused);
    assert_eq!(code(node.copy(1, &[plain(1, 1)])), refused);
    node.partition.flush_now();
    let asked = node.copy(0, &[]).unwrap();
    assert_eq!(code(node.partition.finish_copied(EPOCH, &asked, Offset(1), NOW)), refused);
    assert_eq!(node.finish(&asked, -1), (0, 1, Some(0)));
    assert_eq!(node.partition.active_producers(NOW).unwrap().len(), 1);
    for _ in 0..2 {
        assert_eq!(node.commit_own().unwrap().next_offset, Offset(2));
    }
    node.partition.change_log_in_test(|log| log.roll().unwrap());
    node.partition.flush_now();
    node.partition.retention().maintain(NOW).unwrap();
    assert_eq!(node.finish(&node.copy(0, &[]).unwrap(), -1), (0, 2, None));
    let is_due = || node.partition.cleaner().log_to_clean(NOW).unwrap().unwrap().is_due();
    assert!(!is_due());
    node.change(|spec| spec.copy = CopyState::None);
    assert!(is_due());
    node.partition.retention().maintain(NOW).unwrap();
    assert_eq!(node.bounds(), (1, 2), "only the marker is young");
}

#[test]
fn a_marker_that_is_repeated_in_a_sealed_partition_waits_for_the_first() {
    let (leader, follower) = pair();
    leader.begin_own().unwrap();
    leader.change(|spec| spec.copy = SEALED);
    leader.commit_own().unwrap();
    let again = leader.commit_own().unwrap();
    assert_eq!((again.next_offset, again.is_committed), (Offset(2), false));
    replicate(&leader, &follower);
    assert!(leader.commit_own().unwrap().is_committed);
}

#[test]
fn one_producer_id_serves_both_clusters_in_turn_whatever_its_epochs() {
    let mut node = closed(LogConfig::default());
    node.copy(0, &[transactional(0, 9), abort(1, 9)]).unwrap();
    node.open_at(2);
    node.lead(1, 1, &[1], 1);
    node.begin_own().unwrap();
    let restarted = |node: Node, copy, epoch| {
        node.partition.flush_now();
        let node = node.crashed();
        node.change(|spec| spec.copy = copy);
        node.lead(epoch, epoch, &[1], 1);
        node
    };
    // The mark stays in force, or the copied epoch would fence the marker.
    node = restarted(node, CopyState::Sealed { epoch: EPOCH, mark: Offset(2) }, 2);
    assert_eq!(node.commit_own().unwrap().base_offset, Offset(3));
    node.change(|spec| spec.copy = CLOSED);
    node.lead(3, 3, &[1], 1);
    node.copy(4, &[transactional(4, 7), abort(5, 7), transactional(6, 2)]).unwrap();
    node = restarted(node, CLOSED, 4);
    assert_eq!(node.finish(&node.copy(7, &[]).unwrap(), -1), (0, 7, Some(6)));
    node.copy(7, &[abort(7, 2)]).unwrap();
    node.open_at(8);
    node.lead(5, 5, &[1], 1);
    node.begin_own().unwrap();
    node.commit_own().unwrap();
    node.partition.flush_now();
    // A read ends with its segment.
    let aborted = |node: &Node| {
        let read =
            |from| node.partition.read_committed(Offset(from), LIMITS, ReadFrom::AnyReplica, NOW).unwrap();
        let aborted = (0..10).flat_map(|from| read(from).aborted);
        aborted.map(|one| (one.first_offset.0, one.last_offset.0)).collect::<BTreeSet<_>>()
    };
    assert_eq!(aborted(&node), [(0, 1), (4, 5), (6, 7)].into());
    node = restarted(node, CopyState::Opened { mark: Offset(8) }, 6);
    assert_eq!((aborted(&node), node.bounds()), ([(0, 1), (4, 5), (6, 7)].into(), (0, 10)));
}

#[test]
fn a_returning_replica_drops_its_records_in_the_gap_before_the_next_epoch() {
    for next in [3, 10, 1 << 40] {
        let (returning, leader) = closed_pair();
        returning.copy(0, &[plain(0, 2)]).unwrap();
        replicate(&returning, &leader);
        returning.copy(2, &[plain(2, 1)]).unwrap();
        leader.lead(5, 5, &[2], 1);
        leader.copy(2, &[plain(next, 1)]).unwrap();
        leader.partition.flush_now();
        // Like a follower, recovery learns the epochs from the batches.
        let leader = leader.crashed();
        leader.change(|spec| spec.copy = CLOSED);
        leader.lead(6, 6, &[2], 1);
        returning.follow(2, 6);
        replicate(&leader, &returning);
        assert_eq!(returning.bounds(), (0, next + 1));
        let epoch = returning.partition.with_open_log(|log| log.epochs().epoch_at(Offset(2)));
        assert_eq!(epoch.flatten(), Some(LeaderEpoch(5)), "the next batch is at {next}");
    }
}

#[test]
fn only_a_compacted_copy_covers_the_gap_before_its_first_batch() {
    for (compact_enabled, expected) in [(true, vec![(0, 0, 1), (10, 1, 1)]), (false, vec![(10, 1, 1)])] {
        let node = closed(LogConfig { compact_enabled, ..LogConfig::default() });
        node.copy(0, &[plain(10, 1)]).unwrap();
        node.partition.flush_now();
        let segments = node.segments();
        let headers = Batches::new(&segments).map_while(Result::ok).map(|batch| batch.header().clone());
        assert_eq!(
            Vec::from_iter(headers.map(|it| (it.base_offset.0, it.records_count, it.max_timestamp))),
            expected
        );
    }
}
