//! Guards, markers, and what consumers of committed records get.

mod random;

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_cluster::replica::Durability;
use ottla_cluster::transactions::TransactionVersion::{self, V1, V2};
use ottla_cluster::transactions::{Marker, Producer};
use ottla_partition::append::{Acks, Appended};
use ottla_partition::partition::SyncUrgency;
use ottla_partition::read::{ReadFrom, ReadLimits};
use ottla_partition::transactions::{OPEN_TRANSACTIONS_MAX, OpenTransactions, VerificationGuard};
use ottla_partition::{PartitionError, TopicSettings};
use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::{Offset, ProducerId};
use ottla_protocol::records::{BatchHeader, Batches, Builder, Compression, HEADER_BYTES};
use ottla_storage::compaction::{CleaningOptions, KeyHash};
use ottla_storage::directory::CheckpointOffsets;
use ottla_storage::files::Files as _;
use ottla_storage::log::LogConfig;
use ottla_storage::names::TopicPartition;
use ottla_storage::producers::EndMarker;

use super::node::{LIMITS, NOW, Node, pair};

type Outcome = Result<Appended, PartitionError>;

pub fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch }
}

fn batch(producer: Producer, sequence: i32) -> (BatchHeader, Vec<u8>) {
    let mut builder =
        Builder::new(Compression::None).producer(producer.id, producer.epoch, sequence).transactional();
    builder.append(NOW, None, Some(b"v"), &[]).unwrap();
    let bytes = builder.finish().unwrap();
    (BatchHeader::parse(&bytes).unwrap(), bytes[HEADER_BYTES..].to_vec())
}

fn code<T>(outcome: Result<T, PartitionError>) -> Option<ErrorCode> {
    outcome.err().map(|error| error.code())
}

fn alone() -> Node {
    let node = Node::new(1);
    node.lead(0, 0, &[1], 1);
    node
}

impl Node {
    fn guard(&self, producer: Producer, version: TransactionVersion) -> Option<VerificationGuard> {
        self.partition.begin_verification(producer, version, 5, NOW).unwrap()
    }

    fn send_with(&self, producer: Producer, sequence: i32, guard: Option<VerificationGuard>) -> Outcome {
        let (header, payload) = batch(producer, sequence);
        self.partition.append_transactional(&header, &payload, guard, NOW)
    }

    pub fn send(&self, producer: Producer, sequence: i32) -> Outcome {
        self.send_with(producer, sequence, self.guard(producer, V1))
    }

    pub fn mark(&self, producer: Producer, is_commit: bool, version: TransactionVersion) -> Outcome {
        self.partition.append_marker(&Marker { producer, is_commit, coordinator_epoch: 5, version }, NOW)
    }

    fn configure(&self, log: LogConfig, durability: Durability) {
        let settings = TopicSettings { log, durability, flush_messages: i64::MAX, flush_ms: i64::MAX };
        self.change(|spec| spec.settings = Arc::new(settings));
    }

    pub fn stable(&self) -> i64 {
        self.partition.bounds(ReadFrom::AnyReplica, NOW).unwrap().last_stable_offset.0
    }

    /// The base offsets of the batches that Kafka's consumer hands to its application.
    pub fn shown(&self, mut from: Offset, max_bytes: usize) -> Vec<i64> {
        let (limits, mut shown) = (ReadLimits { max_bytes, at_least_one_batch: true }, Vec::new());
        loop {
            let read = self.partition.read_committed(from, limits, ReadFrom::AnyReplica, NOW).unwrap();
            let Some(slice) = read.slice else { if read.has_more { continue } else { return shown } };
            let mut bytes = vec![0; slice.len_bytes()];
            assert_eq!(slice.read_at(&mut bytes, 0).unwrap(), bytes.len());
            let (mut aborted, mut skipped) = (read.aborted.into_iter().peekable(), BTreeSet::new());
            for batch in Batches::new(&bytes).map_while(Result::ok) {
                let header = batch.header();
                while let Some(next) = aborted.next_if(|next| next.first_offset <= header.last_offset()) {
                    skipped.insert(next.producer_id.0);
                }
                match EndMarker::of(header, batch.payload()).unwrap() {
                    Some(marker) if marker.is_abort => _ = skipped.remove(&header.producer_id.0),
                    None if !skipped.contains(&header.producer_id.0) => shown.push(header.base_offset.0),
                    Some(_) | None => {}
                }
                from = header.next_offset();
            }
        }
    }

    fn wants_sync_now(&self) -> bool {
        std::mem::take(&mut *self.owner.syncs.lock().unwrap()).contains(&SyncUrgency::Now)
    }
}

#[test]
fn only_a_guard_of_its_producer_lets_a_batch_open_a_transaction() {
    let (node, one) = (alone(), producer(1, 0));
    let (header, payload) = batch(one, 0);
    let plainly = node.partition.append_as_leader(&header, &payload, Acks::All, NOW);
    let others = [None, node.guard(producer(2, 0), V1), node.guard(producer(1, 1), V1)];
    for refused in others.map(|guard| node.send_with(one, 0, guard)).into_iter().chain([plainly]) {
        assert_eq!(code(refused), Some(ErrorCode::InvalidTxnState));
    }
    node.send(one, 0).unwrap();
    assert_eq!(node.guard(one, V1), None, "nothing has to be asked");
    node.send_with(one, 1, None).unwrap();
    node.partition.flush_now();
    let open = OpenTransactions { unstable_records: 2, oldest_ms: 7 };
    assert_eq!(node.partition.open_transactions(NOW + 7), Some(open));
    let producers = node.partition.active_producers(NOW).unwrap();
    assert_eq!(producers[0].transaction_first_offset, Some(Offset(0)));
    node.mark(one, true, V1).unwrap();
    assert_eq!(node.partition.open_transactions(NOW), None);
    assert_eq!(code(node.send_with(one, 1, None)), Some(ErrorCode::UnknownProducerId));
    assert_eq!(code(node.send_with(one, 2, None)), Some(ErrorCode::InvalidTxnState));
    node.send(one, 2).unwrap();
}

#[test]
fn a_guard_ends_with_a_marker_of_its_transaction_and_with_the_leadership() {
    let node = alone();
    let [one, two, three] = [1, 2, 3].map(|id| producer(id, 0));
    let guards = [one, two, three].map(|producer| node.guard(producer, V1));
    node.mark(one, false, V1).unwrap();
    assert_eq!(code(node.send_with(one, 0, guards[0])), Some(ErrorCode::InvalidTxnState));
    node.lead(1, 1, &[1], 1);
    assert_eq!(code(node.send_with(one, 0, guards[0])), Some(ErrorCode::InvalidTxnState));
    node.send_with(two, 0, guards[1]).unwrap();
    node.lead(3, 2, &[1], 1);
    assert_eq!(code(node.send_with(three, 0, guards[2])), Some(ErrorCode::NotLeaderOrFollower));
}

#[test]
fn a_guard_that_is_older_than_the_known_markers_has_its_batch_and_those_behind_it_sent_again() {
    let (node, one) = (alone(), producer(1, 0));
    let old = node.guard(one, V1);
    (0..5000).for_each(|_| _ = node.mark(producer(2, 0), true, V1).unwrap());
    assert_eq!(code(node.send_with(one, 7, old)), Some(ErrorCode::NotEnoughReplicas));
    assert_eq!(code(node.send(one, 8)), Some(ErrorCode::NotLeaderOrFollower));
    (7..9).for_each(|sequence| _ = node.send(one, sequence).unwrap());
}

#[test]
fn with_an_epoch_for_each_transaction_late_requests_join_no_other() {
    let node = alone();
    let (first, second) = (producer(1, 0), producer(1, 1));
    let early = node.guard(first, V2);
    assert_eq!(code(node.send_with(first, 1, early)), Some(ErrorCode::OutOfOrderSequenceNumber));
    node.send_with(first, 0, early).unwrap();
    let guard = node.guard(second, V2);
    // The marker of the first one comes while the coordinator is asked about the second, and twice.
    (0..2).for_each(|_| _ = node.mark(second, true, V2).unwrap());
    assert_eq!(code(node.send_with(first, 1, early)), Some(ErrorCode::InvalidProducerEpoch));
    let verified = node.partition.begin_verification(first, V2, 5, NOW);
    assert_eq!(code(verified), Some(ErrorCode::InvalidProducerEpoch));
    assert_eq!(code(node.send_with(second, 1, guard)), Some(ErrorCode::OutOfOrderSequenceNumber));
    node.send_with(second, 0, guard).unwrap();
    for late in [first, second] {
        assert_eq!(code(node.mark(late, true, V2)), Some(ErrorCode::InvalidProducerEpoch));
    }
    node.mark(producer(1, 2), false, V2).unwrap();
    node.partition.flush_now();
    assert_eq!((node.shown(Offset(0), 1000), node.stable()), (vec![0], 5));
}

#[test]
fn a_deposed_coordinator_neither_ends_a_transaction_nor_vouches_for_one() {
    let (node, one) = (alone(), producer(1, 0));
    node.mark(one, true, V1).unwrap();
    let marker = Marker { producer: one, is_commit: false, coordinator_epoch: 4, version: V1 };
    assert_eq!(
        code(node.partition.append_marker(&marker, NOW)),
        Some(ErrorCode::TransactionCoordinatorFenced)
    );
    assert_eq!(code(node.partition.begin_verification(one, V1, 4, NOW)), Some(ErrorCode::NotEnoughReplicas));
    assert_eq!(code(node.mark(producer(-1, 0), true, V1)), Some(ErrorCode::InvalidProducerEpoch));
}

#[test]
fn only_so_many_transactions_are_open() {
    let (node, count) = (alone(), OPEN_TRANSACTIONS_MAX as i64);
    (0..count).for_each(|id| _ = node.send(producer(id, 0), 0).unwrap());
    assert_eq!(code(node.send(producer(count, 0), 0)), Some(ErrorCode::NotEnoughReplicas));
    node.send(producer(0, 0), 1).unwrap();
    node.mark(producer(0, 0), true, V1).unwrap();
    node.send(producer(count, 0), 0).unwrap();
}

#[test]
fn a_marker_is_written_and_copied_although_the_disks_count_as_full() {
    let ((leader, follower), one) = (pair(), producer(1, 0));
    leader.send(one, 0).unwrap();
    leader.catch_up(&follower);
    assert!(leader.owner.directory.mark_full() && follower.owner.directory.mark_full());
    assert!(matches!(leader.send(one, 1), Err(PartitionError::NoSpace)));
    leader.mark(one, false, V1).unwrap();
    leader.catch_up(&follower);
    assert_eq!(follower.bounds(), (0, 2));
}

#[test]
fn a_read_rebuilds_one_lost_index_and_the_next_read_continues() {
    let (node, one) = (alone(), producer(1, 0));
    let roll = || node.partition.change_log_in_test(|log| log.roll().unwrap());
    node.send(one, 0).unwrap();
    roll();
    node.mark(one, false, V1).unwrap();
    roll();
    node.append(1);
    node.partition.flush_now();
    // Recovery reads only the last segment.
    let noted = CheckpointOffsets {
        recovery_point: Offset(3),
        log_start_offset: None,
        cleaned_to: None,
        high_watermark: None,
    };
    node.owner.directory.write_checkpoints([(TopicPartition::new("t", 0), noted)]).unwrap();
    let node = node.crashed();
    (0..2).for_each(|base| node.files.remove_file(format!("/data/t-0/{base:020}.txnseal").as_ref()).unwrap());
    node.lead(1, 1, &[1], 1);
    let read = || node.partition.read_committed(Offset(0), LIMITS, ReadFrom::AnyReplica, NOW).unwrap();
    let (first, second) = (read(), read());
    assert!(first.slice.is_none() && first.has_more);
    assert!(second.slice.is_some() && second.aborted.len() == 1);
}

/// Cleans the leader's log twice, with a batch for each cleaning. Markers without batches expire in between.
fn clean_twice(leader: &Node) {
    for now_ms in [NOW, NOW + 1] {
        leader.append(1);
        leader.partition.change_log_in_test(|log| log.roll().unwrap());
        leader.partition.flush_now();
        let hash = KeyHash::random();
        let options = CleaningOptions {
            dedupe_buffer_bytes: 1 << 16,
            load_factor: 0.9,
            io_buffer_bytes: 1 << 10,
            hash,
            now_ms,
        };
        leader.partition.cleaner().clean(&options, &mut |_| true).unwrap().unwrap();
    }
}

fn compacted() -> LogConfig {
    LogConfig { compact_enabled: true, delete_retention_ms: 0, ..LogConfig::default() }
}

#[test]
fn a_follower_that_was_away_gets_the_marker_of_what_compaction_has_removed() {
    let ((leader, follower), one) = (pair(), producer(1, 0));
    leader.configure(compacted(), Durability::Durable);
    leader.send(one, 0).unwrap();
    leader.catch_up(&follower);
    leader.lead(0, 1, &[1], 1);
    leader.change(|spec| spec.lacks_replicas = true);
    leader.mark(one, false, V1).unwrap();
    leader.send(one, 1).unwrap();
    leader.mark(one, true, V1).unwrap();
    clean_twice(&leader);
    leader.catch_up(&follower);
    assert!(!follower.shown(Offset(0), 1000).contains(&0) && follower.stable() == 6);
}

#[test]
fn a_follower_syncs_behind_a_gap_which_may_hide_a_marker() {
    let (leader, follower) = (alone(), Node::new(2));
    [&leader, &follower].iter().for_each(|node| node.configure(compacted(), Durability::Replicated));
    leader.append(1);
    clean_twice(&leader);
    follower.follow(1, 0);
    leader.catch_up(&follower);
    assert!(!follower.owner.syncs.lock().unwrap().is_empty());
}

#[test]
fn a_replica_joins_the_isr_only_with_the_transactions_on_disk_that_a_restarted_leader_had_committed() {
    let (leader, follower, sender) = (alone(), Node::new(2), producer(1, 0));
    leader.send(sender, 0).unwrap();
    leader.mark(sender, true, V1).unwrap();
    leader.partition.flush_now();
    let noted = CheckpointOffsets {
        recovery_point: Offset(0),
        log_start_offset: None,
        cleaned_to: None,
        high_watermark: Some(Offset(2)),
    };
    leader.owner.directory.write_checkpoints([(TopicPartition::new("t", 0), noted)]).unwrap();
    let leader = leader.crashed();
    [&leader, &follower].iter().for_each(|node| node.configure(LogConfig::default(), Durability::Replicated));
    leader.lead(1, 1, &[1], 1);
    follower.follow(1, 1);
    leader.catch_up(&follower);
    leader.hear(&follower);
    assert_eq!(*leader.owner.proposals.lock().unwrap(), []);
    follower.partition.flush_now();
    leader.hear(&follower);
    assert_eq!(leader.owner.proposals.lock().unwrap().len(), 1);
}

#[test]
fn a_follower_of_a_replicated_topic_syncs_what_it_may_need_for_joining() {
    let (leader, follower) = (alone(), Node::new(2));
    [&leader, &follower].iter().for_each(|node| node.configure(LogConfig::default(), Durability::Replicated));
    leader.append(1);
    // First it gets committed records, then it has them already, in memory.
    for epoch in 1..=2 {
        leader.lead(epoch, epoch, &[1], 1);
        follower.follow(1, epoch);
        follower.owner.syncs.lock().unwrap().clear();
        leader.catch_up(&follower);
        assert!(follower.owner.syncs.lock().unwrap().contains(&SyncUrgency::Later));
    }
}

#[test]
fn on_a_replicated_topic_only_transactions_wait_for_the_disks() {
    let ((one, two), sender) = (pair(), producer(1, 0));
    [&one, &two].iter().for_each(|node| node.configure(LogConfig::default(), Durability::Replicated));
    one.append(1);
    one.catch_up(&two);
    assert_eq!((one.high_watermark(), one.wants_sync_now(), two.wants_sync_now()), (1, false, false));
    one.send(sender, 0).unwrap();
    one.catch_up(&two);
    assert_eq!((one.high_watermark(), one.wants_sync_now(), two.wants_sync_now()), (1, true, true));
    one.partition.flush_now();
    assert_eq!(one.high_watermark(), 1);
    // The next leader has it only in memory.
    two.lead(1, 1, &[1, 2], 2);
    one.follow(2, 1);
    two.catch_up(&one);
    two.hear(&one);
    assert_eq!(two.high_watermark(), 1);
    two.partition.flush_now();
    two.wants_sync_now();
    two.append(1);
    two.catch_up(&one);
    assert_eq!((two.high_watermark(), one.wants_sync_now(), two.wants_sync_now()), (3, false, false));
    // After a restart, the leader still knows what its follower has only in memory.
    two.mark(sender, true, V1).unwrap();
    two.partition.flush_now();
    two.catch_up(&one);
    let two = two.crashed();
    two.configure(LogConfig::default(), Durability::Replicated);
    two.lead(2, 2, &[1, 2], 2);
    one.follow(2, 2);
    two.catch_up(&one);
    two.hear(&one);
    assert_eq!((two.high_watermark(), two.stable()), (2, 1));
    one.partition.flush_now();
    two.hear(&one);
    assert_eq!((two.high_watermark(), two.stable()), (4, 4));
}

#[test]
fn no_leader_takes_a_batch_for_one_of_an_aborted_transaction() {
    for (version, next, refusal) in
        [(V1, 0, ErrorCode::UnknownProducerId), (V2, 1, ErrorCode::InvalidProducerEpoch)]
    {
        let ((leader, follower), one) = (pair(), producer(1, 0));
        let guard = leader.guard(one, version);
        leader.send_with(one, 0, guard).unwrap();
        assert!(leader.send(one, 0).unwrap().duplicate_of.is_some());
        leader.mark(producer(1, next), false, version).unwrap();
        leader.partition.flush_now();
        leader.catch_up(&follower);
        for node in [leader.crashed(), leader, follower] {
            node.lead(1, 1, &[node.id], 1);
            assert_eq!(code(node.send_with(one, 0, guard)), Some(refusal));
            let repeated = node.send(producer(1, 1), 0).unwrap();
            assert_eq!((repeated.base_offset, repeated.duplicate_of), (Offset(2), None));
        }
    }
}
