//! One node of three starts from an old copy of its disk, or with one damaged file.

use std::io::IoSlice;

use ottla_storage::files::{Files as _, Open};

use super::*;

async fn started(seed: u64) -> World {
    let mut world = World::new(seed, &[1, 2, 3]);
    (0..3).for_each(|slot| world.start(slot, World::voters()));
    decide(&world, 0..1).await;
    world
}

/// Commits an entry for each of these values, and waits until all running nodes know who has them.
async fn decide(world: &World, values: Range<i32>) {
    for value in values {
        world.decides(retention(1000 + value)).await;
    }
    world.agree().await;
    simulated(Duration::from_secs(1)).await;
}

fn image(world: &World, slot: usize) -> MetadataImage {
    world.nodes[slot].running().driver.published.image()
}

/// Waits until all running nodes agree on a new entry, and checks that they have kept the settings of `before`.
async fn assert_continues(world: &World, before: &MetadataImage) {
    world.leader().await;
    let has_all = |running: &world::Running| running.driver.published.image().index() > before.index();
    world.until("a node does not catch up", |world| world.running().all(has_all)).await;
    world.agree().await;
    let now = world.running().next().unwrap().driver.published.image();
    assert!(now.to_records().eq(before.to_records()), "committed metadata is lost");
}

/// The node that is stopped first lacks the last entries, which only the restored node and the third one had.
#[test]
fn a_restored_voter_and_a_lagging_one_wait_for_the_third() {
    for (was_leader, crashes) in [(true, true), (true, false), (false, true), (false, false)] {
        simulate(async {
            let mut world = started(21).await;
            let restored = (world.leader().await + usize::from(!was_leader)) % 3;
            let (lagging, third) = ((restored + 1) % 3, (restored + 2) % 3);
            let copy = on_disk(&world.nodes[restored].files);
            decide(&world, 1..3).await;
            world.stop(lagging).await;
            decide(&world, 3..5).await;
            let before = image(&world, third);
            if crashes {
                world.crash(third, End::Closed);
            } else {
                world.stop(third).await;
            }
            world.crash(restored, End::Closed);
            world.nodes[restored].files = copy;
            [restored, lagging].iter().for_each(|slot| world.start(*slot, World::voters()));
            simulated(Duration::from_secs(20)).await;
            assert!(world.running().all(|running| !running.driver.local_node.is_led()));
            world.start(third, World::voters());
            assert_continues(&world, &before).await;
            // The restored node votes again.
            world.stop(third).await;
            decide(&world, 5..6).await;
        });
    }
}

#[test]
fn a_restored_follower_catches_up_from_the_running_leader() {
    simulate(async {
        let mut world = started(22).await;
        let restored = (world.leader().await + 1) % 3;
        let copy = on_disk(&world.nodes[restored].files);
        decide(&world, 1..3).await;
        world.crash(restored, End::Closed);
        world.nodes[restored].files = copy;
        world.start(restored, World::voters());
        world.agree().await;
    });
}

/// The copy is made while the lagging node is down, so nothing that these two have shows that it is old.
#[test]
fn a_node_with_entries_that_the_quorum_has_lost_stops_and_says_what_to_do() {
    simulate(async {
        let mut world = started(23).await;
        let third = world.leader().await;
        let (restored, lagging) = ((third + 1) % 3, (third + 2) % 3);
        world.stop(lagging).await;
        let copy = on_disk(&world.nodes[restored].files);
        decide(&world, 1..4).await;
        world.crash(restored, End::Closed);
        world.stop(third).await;
        world.nodes[restored].files = copy;
        [restored, lagging].iter().for_each(|slot| world.start(*slot, World::voters()));
        world.leader().await;
        world.start(third, World::voters());
        let ended = world.ends_by_itself(third).await;
        assert!(
            matches!(&ended, Err(RequestError::Fenced(why)) if why.contains("recover-quorum")),
            "{ended:?}"
        );
    });
}

/// Nothing on the disks of the damaged node and the lagging one shows the loss, so only the third node's response to a candidate does.
#[test]
fn the_longest_log_wins_when_all_voters_restart_together() {
    for seed in 30..38 {
        simulate(async {
            let mut world = started(seed).await;
            world.stop(1).await;
            decide(&world, 1..2).await;
            let copy = on_disk(&world.nodes[0].files);
            decide(&world, 2..4).await;
            let before = image(&world, 2);
            world.crash(0, End::Closed);
            world.stop(2).await;
            world.nodes[0].files = copy;
            (0..3).for_each(|slot| world.start(slot, World::voters()));
            assert_continues(&world, &before).await;
        });
    }
}

fn contents(files: &FaultyFiles, path: &Path) -> Option<Vec<u8>> {
    ottla_storage::checkpoint::read_whole(files, path).unwrap()
}

/// Replaces or removes a file.
fn replace(files: &FaultyFiles, path: &Path, contents: Option<Vec<u8>>) {
    files.remove_file(path).unwrap();
    if let Some(contents) = contents {
        files.open(path, Open::Create).unwrap().write_all_at(&mut [IoSlice::new(&contents)], 0).unwrap();
    }
}

/// Gets a file and its older version.
type Damage = fn(Vec<u8>, Option<Vec<u8>>) -> Option<Vec<u8>>;

/// The damaged node and the lagging one start first.
fn check_damage(name: &str, damage: Damage) {
    for suffix in [".log", ".checkpoint", "quorum-state", "quorum-acknowledged", ".ottla-quorum-member"] {
        for crashes in [false, true] {
            println!("{suffix} {name}, after a crash: {crashes}");
            simulate(async {
                let mut world = started(24).await;
                let older = on_disk(&world.nodes[0].files);
                // Enough for a snapshot.
                decide(&world, 1..34).await;
                world.stop(1).await;
                decide(&world, 34..36).await;
                let before = image(&world, 2);
                let killed = on_disk(&world.nodes[0].files);
                world.crash(2, End::Closed);
                world.stop(0).await;
                let files = if crashes { killed } else { on_disk(&world.nodes[0].files) };
                let is_meant = |path: &PathBuf| path.to_string_lossy().ends_with(suffix);
                let path = files.paths().into_iter().rfind(is_meant).expect("there is such a file");
                replace(&files, &path, damage(contents(&files, &path).unwrap(), contents(&older, &path)));
                world.nodes[0].files = on_disk(&files);
                match world.nodes[0].refusal() {
                    Some(why) => assert!(why.contains("node again"), "{why}"),
                    None => world.start(0, World::voters()),
                }
                world.start(1, World::voters());
                simulated(Duration::from_secs(5)).await;
                world.start(2, World::voters());
                assert_continues(&world, &before).await;
            });
        }
    }
}

/// The length without the filler at the end of an active segment.
fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0xD6).unwrap() + 1
}

#[test]
fn a_flipped_bit_on_one_node_loses_no_metadata() {
    check_damage("has a flipped bit", |mut bytes, _| {
        let at = used(&bytes) - 5;
        bytes[at] ^= 1;
        Some(bytes)
    });
}

#[test]
fn a_truncated_file_on_one_node_loses_no_metadata() {
    check_damage("is truncated", |bytes, _| Some(bytes[..used(&bytes) - 5].to_vec()));
}

#[test]
fn a_removed_file_on_one_node_loses_no_metadata() {
    check_damage("is removed", |_, _| None);
}

#[test]
fn an_older_file_on_one_node_loses_no_metadata() {
    check_damage("is older", |_, older| older);
}
