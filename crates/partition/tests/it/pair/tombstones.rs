//! Coordinated compaction: a deleted key stays deleted on every replica.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use ottla_cluster::replica::Leadership;
use ottla_partition::PartitionError;
use ottla_partition::append::Acks;
use ottla_partition::follow::FetchEffect;
use ottla_partition::sessions::follower::FollowerSession;
use ottla_partition::sessions::leader::FollowerSessions;
use ottla_partition::spec::Role;
use ottla_protocol::ids::{BrokerId, LeaderEpoch, Offset};
use ottla_protocol::records::{BatchHeader, Batches, Builder, Compression, DecompressLimit, HEADER_BYTES};
use ottla_storage::compaction::{CleaningOptions, KeyHash};
use ottla_storage::files::faulty::{Fault, FaultyFiles, Operation, Survival};
use ottla_storage::log::LogConfig;
use ottla_storage::names::TopicPartition;

use super::node::{NOW, Node, TIME, serving};
use super::sessions::{LIMITS, TOPIC, image};

fn node_on(id: i32, files: FaultyFiles) -> Node {
    let log = LogConfig {
        compact_enabled: true,
        delete_enabled: false,
        delete_retention_ms: 0,
        ..LogConfig::default()
    };
    Node::on(id, files, log)
}

fn node(id: i32) -> Node {
    node_on(id, FaultyFiles::new())
}

fn after_power_loss(node: &Node) -> Node {
    let again =
        node_on(node.id, node.files.crash_image(node.files.operation_count(), Survival::SyncedOnly, 1));
    again.partition.open_now(NOW).unwrap();
    again
}

/// The leader commits alone, so that the tests decide when followers fetch.
fn lead(leader: &Node, epoch: i32, followers: &[&Node]) {
    let ids = followers.iter().map(|node| node.id).chain([leader.id]);
    let leadership = Leadership {
        epoch: LeaderEpoch(epoch),
        partition_epoch: epoch,
        replicas: ids.map(BrokerId).collect(),
        isr: vec![BrokerId(leader.id)],
        min_insync_replicas: 1,
        // As after an unclean election, so that it does not wait to compare its log with those of the followers.
        yields_from: LeaderEpoch(epoch),
        ..Leadership::default()
    };
    leader.change(|spec| spec.role = Role::Leader(leadership));
    leader.partition.open_now(NOW).unwrap();
    leader.partition.flush_now();
    followers.iter().for_each(|follower| follower.follow(leader.id, epoch));
}

/// Writes a record into a segment of its own. A fetch returns one segment, unless compaction has joined several.
fn write(leader: &Node, key: &str, value: Option<&str>) {
    let mut builder = Builder::new(Compression::None);
    builder.append(NOW, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
    let batch = builder.finish().unwrap();
    let header = BatchHeader::parse(&batch).unwrap();
    leader.partition.append_as_leader(&header, &batch[HEADER_BYTES..], Acks::All, NOW).unwrap();
    roll(leader);
}

fn roll(node: &Node) {
    node.partition.change_log_in_test(|log| log.roll().unwrap());
    node.partition.flush_now();
}

/// What the broker's cleaner does on one visit.
fn compact(node: &Node) {
    compact_guarded(node, true);
}

fn compact_guarded(node: &Node, may_expire: bool) {
    roll(node);
    let (hash, now_ms) = (KeyHash::random(), NOW);
    let options = CleaningOptions {
        dedupe_buffer_bytes: 1 << 12,
        load_factor: 0.9,
        io_buffer_bytes: 1 << 10,
        hash,
        now_ms,
    };
    node.partition.cleaner().log_to_clean(NOW).unwrap();
    node.partition.cleaner().clean_guarded(&options, may_expire, &mut |_| true).unwrap();
}

/// Three rounds of a write, replication to `fetching`, and compaction of the leader and `compacting`.
fn go_on(leader: &Node, fetching: &[&Node], compacting: &[&Node]) {
    for _ in 0..3 {
        write(leader, "live", Some("v"));
        fetching.iter().for_each(|follower| leader.catch_up(follower));
        compact(leader);
        compacting.iter().copied().for_each(compact);
    }
}

/// The last record of the key "deleted": `Some(true)` for a value, `Some(false)` for a tombstone.
fn deleted_key(node: &Node) -> Option<bool> {
    let mut last = BTreeMap::new();
    node.partition.with_open_log(|log| {
        let mut at = log.start_offset();
        while at < log.end_offset() {
            let slice = log.read(at, log.end_offset(), 1 << 20, true).unwrap();
            let mut bytes = vec![0; slice.len_bytes()];
            slice.read_at(&mut bytes, 0).unwrap();
            for batch in Batches::new(&bytes).map(Result::unwrap) {
                at = batch.header().next_offset();
                let mut records = batch.records(DecompressLimit::STORED).unwrap();
                while let Some(record) = records.next_record().unwrap() {
                    last.insert(record.key.unwrap().to_vec(), record.value.is_some());
                }
            }
        }
    });
    last.get(&b"deleted"[..]).copied()
}

fn removal_offset(node: &Node) -> i64 {
    node.partition.with_open_log(|log| log.removal_offset().0).unwrap()
}

fn outdated_logs(node: &Node) -> usize {
    node.owner.directory.outdated_logs(&TopicPartition::new("t", 0)).len()
}

/// Fetches a response that ends after its first batch.
fn fetch_one_batch(leader: &Node, follower: &Node) {
    let before = follower.question().offset.0;
    let spoil = |records: &mut [u8]| {
        let first = BatchHeader::parse(records).unwrap().size_bytes();
        records[first..].fill(0);
    };
    drop(leader.serve_with(follower, spoil));
    assert!(follower.bounds().1 > before);
}

#[test]
fn a_single_replica_removes_tombstones_and_remembers_that() {
    let leader = node(1);
    lead(&leader, 0, &[]);
    write(&leader, "deleted", Some("v"));
    write(&leader, "deleted", None);
    go_on(&leader, &[], &[]);
    assert_eq!((deleted_key(&leader), removal_offset(&leader)), (None, 4));
    assert_eq!(removal_offset(&after_power_loss(&leader)), 4);
}

#[test]
fn tombstones_stay_until_a_replica_that_fetches_has_also_compacted() {
    let [one, two, three] = [1, 2, 3].map(node);
    lead(&one, 0, &[&two, &three]);
    write(&one, "deleted", Some("v"));
    write(&one, "deleted", None);
    go_on(&one, &[&two, &three], &[&two]);
    assert_eq!([&one, &two, &three].map(deleted_key), [Some(false); 3]);
    (0..2).for_each(|_| go_on(&one, &[&two, &three], &[&two, &three]));
    assert_eq!([&one, &two, &three].map(deleted_key), [None; 3]);
}

#[test]
fn a_new_leader_learns_the_removal_offset_from_its_followers() {
    let [one, two, away] = [1, 2, 3].map(node);
    lead(&one, 0, &[&two]);
    go_on(&one, &[&two], &[&two]);
    one.catch_up(&two);
    compact(&one);
    assert!(removal_offset(&two) < 3 && removal_offset(&one) == 3);
    lead(&two, 1, &[&one, &away]);
    two.catch_up(&one);
    [&one, &two].into_iter().for_each(compact);
    assert_eq!([&one, &two].map(removal_offset), [3, 3]);
}

/// The follower has a value, and was not assigned while the leader removed its tombstone.
fn overtaken() -> (Node, Node) {
    let [leader, old] = [1, 2].map(node);
    lead(&leader, 0, &[&old]);
    write(&leader, "deleted", Some("v"));
    leader.catch_up(&old);
    roll(&old);
    lead(&leader, 1, &[]);
    write(&leader, "deleted", None);
    go_on(&leader, &[], &[]);
    let old = after_power_loss(&old);
    lead(&leader, 2, &[&old]);
    assert_eq!((deleted_key(&leader), deleted_key(&old)), (None, Some(true)));
    (leader, old)
}

#[test]
fn an_old_volume_is_fetched_again_and_kept_until_the_replica_is_in_sync() {
    let (leader, old) = overtaken();
    assert_eq!(leader.serve(&old).unwrap(), FetchEffect::Truncated { end: Offset(0), lost: None });
    let old = after_power_loss(&old);
    old.follow(1, 2);
    leader.catch_up(&old);
    old.partition.flush_now();
    old.partition.retention().maintain(NOW).unwrap();
    assert_eq!((old.bounds(), deleted_key(&old), outdated_logs(&old)), ((0, 5), None, 1));
    assert_eq!(old.owner.directory.truncation_warning(), None, "nothing is lost");
    old.change(|spec| spec.is_in_sync = true);
    old.partition.retention().maintain(NOW).unwrap();
    assert_eq!(old.owner.directory.strays().partitions, 0);
    assert!(old.files.paths().iter().all(|path| !path.to_str().unwrap().contains("stray")));
}

#[test]
fn the_old_log_is_copied_without_hard_links_and_removed_with_its_partition() {
    let (leader, old) = overtaken();
    let (operation, path_suffix) = (Operation::Create, "stray/00000000000000000000.log".to_owned());
    old.files.fail(Fault {
        operation,
        path_suffix,
        after: 0,
        error: ErrorKind::Unsupported,
        written_bytes: 0,
    });
    leader.catch_up(&old);
    assert_eq!((deleted_key(&old), old.owner.directory.strays().size_bytes > 0), (None, true));
    drop(old.partition.retire());
    let directory = &old.owner.directory;
    for dir in directory.rename_for_deletion(&[TopicPartition::new("t", 0)]).unwrap() {
        directory.remove_deleted(&dir).unwrap();
    }
    assert_eq!(directory.strays().partitions, 0);
}

#[test]
fn an_old_log_is_neither_emptied_nor_continued_while_the_replica_could_be_elected() {
    for (is_in_sync, is_eligible) in [(true, false), (false, true)] {
        let (leader, old) = overtaken();
        old.change(|spec| (spec.is_in_sync, spec.is_eligible) = (is_in_sync, is_eligible));
        assert!(matches!(leader.serve(&old), Err(PartitionError::Storage(_))));
        assert_eq!(old.bounds(), (0, 1));
    }
}

#[test]
fn a_new_replica_continues_its_copy_after_restarts_and_leader_changes() {
    let [one, two, mut new] = [1, 2, 3].map(node);
    lead(&one, 0, &[&two]);
    ["a", "b", "c", "d"].into_iter().for_each(|key| write(&one, key, Some("v")));
    (0..2).for_each(|_| go_on(&one, &[&two], &[&two]));
    one.catch_up(&two);
    compact(&two);
    assert!(removal_offset(&one) > 4 && removal_offset(&one) == removal_offset(&two));
    for (epoch, leader, other) in [(1, &one, &two), (2, &two, &one), (3, &one, &two), (4, &two, &one)] {
        lead(leader, epoch, &[other, &new]);
        fetch_one_batch(leader, &new);
        new.partition.flush_now();
        new = after_power_loss(&new);
        assert_eq!((new.bounds(), outdated_logs(&new)), ((0, i64::from(epoch)), 0));
    }
}

/// A replica that had caught up before it was unassigned has all tombstones, but may not have applied them.
#[test]
fn a_copy_from_a_leader_that_has_not_compacted_is_not_continued_from_one_that_has() {
    let [one, two, new] = [1, 2, 3].map(node);
    lead(&one, 0, &[&two]);
    write(&one, "deleted", Some("v"));
    write(&one, "deleted", None);
    one.catch_up(&two);
    two.partition.flush_now();
    lead(&one, 1, &[]);
    go_on(&one, &[], &[]);
    lead(&two, 2, &[&new]);
    fetch_one_batch(&two, &new);
    assert_eq!(deleted_key(&new), Some(true));
    lead(&one, 3, &[&new]);
    one.catch_up(&new);
    assert_eq!((new.bounds().1, deleted_key(&new), outdated_logs(&new)), (5, None, 1));
}

#[test]
fn the_removal_offset_does_not_cover_records_written_after_an_unclean_election() {
    let [one, new] = [1, 2].map(node);
    lead(&one, 0, &[]);
    write(&one, "a", Some("v"));
    go_on(&one, &[], &[]);
    lead(&one, 1, &[&new]);
    fetch_one_batch(&one, &new);
    assert_eq!((new.bounds().1, removal_offset(&new)), (1, 3));
    lead(&new, 2, &[&one]);
    write(&new, "deleted", None);
    go_on(&new, &[], &[]);
    assert_eq!((deleted_key(&new), removal_offset(&after_power_loss(&new))), (Some(false), 1));
}

#[test]
fn an_idle_session_carries_the_report_and_the_removal_offset() {
    let [leader, follower] = [1, 2].map(node);
    lead(&leader, 0, &[&follower]);
    write(&leader, "deleted", None);
    leader.catch_up(&follower);
    let (sessions, mut session) = (FollowerSessions::default(), FollowerSession::new(BrokerId(1), LIMITS));
    session.follow(follower.partition.clone());
    let mut exchange = || {
        if !std::mem::take(&mut *follower.owner.reports.lock().unwrap()).is_empty() {
            session.synced((TOPIC, 0));
        }
        let (number, request) = session.next_request(BrokerId(2), 2, 0, TIME).unwrap();
        let parked = sessions.handle(&request, &image(), |_, _| Ok(leader.partition.clone())).unwrap();
        let response = parked.answer(&serving, TIME, true).unwrap().response;
        session
            .handle(&*follower.owner, number, &response, TIME, &mut |notice| panic!("{notice:?}"))
            .unwrap();
        (request.topics.len(), response.responses.len())
    };
    assert_eq!([exchange(), exchange()], [(1, 1), (0, 0)]);
    [&leader, &follower].into_iter().for_each(compact);
    assert_eq!([exchange(), exchange()], [(1, 1), (0, 0)]);
    compact(&leader);
    assert_eq!([exchange(), exchange()], [(0, 1), (0, 0)]);
    compact(&follower);
    assert_eq!([&leader, &follower].map(removal_offset), [1, 1]);
}

#[test]
fn a_repair_takes_no_deleted_value_from_an_outdated_replica() {
    // Positions in the first batch. With its length intact, the damage is known to be that one batch, which any replica can replace.
    let (length, records) = (11, 65);
    for (restarts, position) in [(false, length), (true, length), (false, records), (true, records)] {
        let [leader, current, old] = [1, 2, 3].map(node);
        lead(&leader, 0, &[&current, &old]);
        ["first", "deleted", "last"].into_iter().for_each(|key| write(&leader, key, Some("v")));
        leader.catch_up(&old);
        lead(&leader, 1, &[&current]);
        write(&leader, "deleted", None);
        (0..2).for_each(|_| go_on(&leader, &[&current], &[&current]));
        assert_eq!([&leader, &old].map(deleted_key), [None, Some(true)]);

        // The damaged part reaches from the first batch to the next one that is left, and so includes the deleted value's offset.
        leader.files.rot("/data/t-0/00000000000000000000.log".as_ref(), position, 1).unwrap();
        assert!(leader.partition.confirm_damage(Offset(0)));
        let leader = if restarts {
            node_on(1, leader.files.crash_image(usize::MAX, Survival::All, 1))
        } else {
            leader
        };
        assert_eq!(leader.repair(&[&old]), position == records, "restarts: {restarts}, byte {position}");
        assert!(leader.repair(&[&current, &old]));
        assert_eq!(deleted_key(&leader), None);
    }
}

#[test]
fn a_tombstone_stays_while_expiry_is_paused() {
    let leader = node(1);
    lead(&leader, 0, &[]);
    write(&leader, "deleted", None);
    for (may_expire, expected) in [(false, Some(false)), (true, None)] {
        for _ in 0..4 {
            write(&leader, "live", Some("v"));
            compact_guarded(&leader, may_expire);
        }
        assert_eq!(deleted_key(&leader), expected);
    }
}

#[test]
fn a_record_from_before_the_first_epoch_of_a_compacted_log_is_truncated() {
    let [returning, compacting, late] = [1, 2, 3].map(node);
    returning.lead(0, 0, &[1, 2], 1);
    write(&returning, "deleted", Some("uncommitted"));
    lead(&compacting, 1, &[&late]);
    (0..3).for_each(|_| write(&compacting, "live", Some("v")));
    compact(&compacting);
    compacting.catch_up(&late);
    lead(&late, 2, &[&returning]);
    late.catch_up(&returning);
    assert_eq!((returning.bounds(), deleted_key(&returning)), ((0, 3), None));
}
