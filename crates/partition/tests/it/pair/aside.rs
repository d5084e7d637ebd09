//! Committed records that a follower truncates after an unclean election are set aside.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use ottla_partition::PartitionError;
use ottla_partition::follow::FetchEffect;
use ottla_protocol::ids::Uuid;
use ottla_protocol::records::Batches;
use ottla_storage::checkpoint::read_whole;
use ottla_storage::files::faulty::{DeviceFault, Fault, FaultyFiles, Operation, Survival};
use ottla_storage::log::LogConfig;
use ottla_storage::meta::PartitionMetadata;

use super::node::Node;

/// The first node has committed `count` batches of one record, and follows the second, which was elected with only two of them.
fn after_unclean_election(segment_bytes: u64, count: usize) -> (Node, Node) {
    let log = LogConfig { segment_bytes, ..LogConfig::default() };
    let [one, two] = [1, 2].map(|id| Node::on(id, FaultyFiles::new(), log.clone()));
    one.lead(0, 0, &[1], 1);
    two.follow(1, 0);
    one.partition.open_now(super::NOW).unwrap();
    one.partition.change_log_in_test(|log| log.set_metadata(PartitionMetadata { topic_id: Uuid([1; 16]) }));
    (0..2).for_each(|_| _ = one.append(1));
    one.catch_up(&two);
    (2..count).for_each(|_| _ = one.append(1));
    one.partition.flush_now();
    assert_eq!(one.high_watermark(), count as i64);
    two.lead(1, 1, &[2], 1);
    one.follow(2, 1);
    (one, two)
}

/// The offsets in the segment files of directories whose name ends with `suffix`.
fn offsets_in(files: &FaultyFiles, suffix: &str) -> BTreeSet<i64> {
    let mut offsets = BTreeSet::new();
    for path in files.paths() {
        if path.extension().is_some_and(|it| it == "log")
            && path.parent().unwrap().to_str().unwrap().ends_with(suffix)
        {
            let bytes = read_whole(files, &path).unwrap().unwrap();
            let batches = Batches::new(&bytes).verifying().map_while(Result::ok);
            offsets.extend(batches.map(|batch| batch.header().base_offset.0));
        }
    }
    offsets
}

fn set_aside(node: &Node) -> BTreeSet<i64> {
    offsets_in(&node.files, "-truncated-stray")
}

#[test]
fn committed_records_are_set_aside_and_reported_after_a_restart() {
    for segment_bytes in [150, 220, 1 << 20] {
        let (one, two) = after_unclean_election(segment_bytes, 9);
        assert_eq!(one.owner.directory.truncation_warning(), None);
        two.append(3);
        two.catch_up(&one);
        assert_eq!((one.bounds(), set_aside(&one)), ((0, 5), (2..9).collect()));
        let again = one.crashed();
        assert_eq!(set_aside(&again), (2..9).collect());
        assert_eq!(again.owner.directory.strays().truncated, 1);
        let warning = again.owner.directory.truncation_warning().unwrap();
        assert!(warning.contains("t-0.01010101010101010101010100000001-truncated-stray"), "{warning}");
    }
}

#[test]
fn records_that_were_never_committed_are_not_set_aside() {
    let (one, two) = super::pair();
    one.append(5);
    one.partition.flush_now();
    two.lead(1, 1, &[1, 2], 1);
    one.follow(2, 1);
    two.catch_up(&one);
    assert_eq!((one.bounds(), one.owner.directory.strays().partitions), ((0, 0), 0));
}

#[test]
fn no_crash_during_the_truncation_loses_a_committed_record() {
    let (one, two) = after_unclean_election(220, 9);
    let before = one.files.operation_count();
    two.catch_up(&one);
    for at in before..=one.files.operation_count() {
        for survival in [Survival::All, Survival::SyncedOnly, Survival::TornPrefix, Survival::AnyPages] {
            let image = one.files.crash_image(at, survival, 1);
            // Opening the directory replays its journal.
            let node = Node::on(1, image, LogConfig::default());
            let kept = &offsets_in(&node.files, "t-0") | &set_aside(&node);
            assert_eq!(kept, (0..9).collect(), "{at}, {survival:?}");
        }
    }
}

#[test]
fn a_full_disk_delays_the_truncation() {
    let (one, two) = after_unclean_election(1 << 20, 9);
    one.files.set_device_fault("/data".as_ref(), Some(DeviceFault::Full));
    assert!(matches!(two.serve(&one), Err(PartitionError::NoSpace)));
    assert_eq!((one.bounds(), one.owner.directory.truncation_warning()), ((0, 9), None));
    one.files.set_device_fault("/data".as_ref(), None);
    two.catch_up(&one);
    assert_eq!((one.bounds(), set_aside(&one)), ((0, 2), (2..9).collect()));
}

#[test]
fn a_long_end_is_copied_in_steps_that_fit_on_the_disk() {
    let (one, two) = after_unclean_election(1 << 20, 3_000);
    one.partition.change_log_in_test(|log| log.write_buffer().unwrap());
    one.files.set_available_bytes(128 << 10);
    let Ok(FetchEffect::Truncated { end, .. }) = two.serve(&one) else { panic!("nothing was truncated") };
    assert!((1_900..2_100).contains(&end.0), "64 KiB are 950 batches, but the log ends at {end}");
    assert_eq!(set_aside(&one), (end.0..3_000).collect());
    two.catch_up(&one);
    assert_eq!((one.bounds(), set_aside(&one)), ((0, 2), (2..3_000).collect()));
    assert_eq!(one.owner.directory.strays().truncated, 1);
}

#[test]
fn segments_are_copied_if_they_cannot_be_linked() {
    let (one, two) = after_unclean_election(220, 9);
    let (operation, path_suffix) = (Operation::Create, ".log".to_owned());
    let error = ErrorKind::CrossesDevices;
    one.files.fail(Fault { operation, path_suffix, after: 0, error, written_bytes: 0 });
    two.catch_up(&one);
    assert_eq!((one.bounds(), set_aside(&one)), ((0, 2), (2..9).collect()));
}
