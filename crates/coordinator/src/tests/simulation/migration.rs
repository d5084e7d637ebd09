//! A quorum whose metadata has a level below that of the last release.

use ottla_cluster::features::{OTTLA_FEATURE_LEVEL_MIN, needs_migration};

use super::*;

const OLD_LEVEL: i16 = 3;
/// The default of `broker.session.timeout.ms`.
const SESSION: Duration = Duration::from_secs(4);

/// Three stopped nodes, whose disks have a setting and [`OLD_LEVEL`]. Also returns their metadata.
async fn stopped_at_old_level(seed: u64) -> (World, MetadataImage) {
    let mut world = World::new(seed, &[1, 2, 3]);
    (0..3).for_each(|slot| world.start(slot, World::voters()));
    world.decides(retention(1000)).await;
    let decide = |_: Result<&mut DecisionScope<'_>, RequestError>| {
        let name = OTTLA_FEATURE.into();
        let record = FeatureLevelRecord { name, feature_level: OLD_LEVEL, ..Default::default() };
        let answer: CommitCallback = Box::new(|decided| assert!(decided.is_ok(), "{decided:?}"));
        Some((vec![record.into()], answer))
    };
    let queued = QueuedRequest { decide: Box::new(decide), rules: Rules::NONE };
    let driver = world.nodes[world.leader().await].running().driver.clone();
    driver.queue.send(Command::Decide(queued)).await.expect("it runs");
    world.until("the level is not lowered", |world| all_have(world, OLD_LEVEL)).await;
    for slot in 0..3 {
        world.stop(slot).await;
    }
    let image = driver.published.image();
    (world, image)
}

fn all_have(world: &World, level: i16) -> bool {
    world.running().all(|running| running.driver.published.image().feature(OTTLA_FEATURE) == level)
}

/// Waits for the migration, and checks that it has changed nothing but the level.
async fn assert_is_migrated(world: &World, before: &MetadataImage) {
    world.until("the level is not raised", |world| all_have(world, OTTLA_FEATURE_LEVEL_MIN)).await;
    let others = |image: &MetadataImage| -> Vec<_> {
        image.to_records().filter(|record| !matches!(record, MetadataRecord::FeatureLevel(_))).collect()
    };
    world.running().for_each(|node| assert_eq!(others(&node.driver.published.image()), others(before)));
    world.decides(retention(2000)).await;
    world.agree().await;
}

#[test]
fn a_majority_migrates_without_the_third_coordinator() {
    simulate(async {
        let (mut world, before) = stopped_at_old_level(1).await;
        world.start(0, World::voters());
        simulated(5 * SESSION).await;
        assert!(all_have(&world, OLD_LEVEL), "one coordinator is no majority");
        world.start(1, World::voters());
        simulated(SESSION).await;
        assert!(all_have(&world, OLD_LEVEL), "older nodes have a session timeout to be heard");
        assert_is_migrated(&world, &before).await;
        world.start(2, World::voters());
        world.until("the third does not catch up", |world| all_have(world, OTTLA_FEATURE_LEVEL_MIN)).await;
    });
}

#[test]
fn nothing_is_decided_while_an_older_broker_is_heard() {
    simulate(async {
        let (mut world, before) = stopped_at_old_level(2).await;
        (0..3).for_each(|slot| world.start(slot, World::voters()));
        let older = spawn_local(live(world.caller(80), 80));
        simulated(20 * SESSION).await;
        for running in world.running() {
            assert!(running.driver.published.image().to_records().eq(before.to_records()));
        }
        older.abort();
        assert_is_migrated(&world, &before).await;
    });
}

/// One to three nodes lose their power repeatedly, also at the moment at which the leader has written the record.
#[test]
fn a_migration_survives_crashes_at_any_step() {
    for seed in 0..by_tier(12, 200) {
        simulate(async {
            let (mut world, before) = stopped_at_old_level(seed).await;
            (0..3).for_each(|slot| world.start(slot, World::voters()));
            world.pause(4000).await;
            world.some_crash().await;
            let leader = world.nodes[world.leader().await].running().driver.clone();
            simulated(Duration::from_secs(1)).await;
            let last = leader.local_node.last_entry();
            for _ in 0..2 * SESSION.as_millis() {
                if leader.local_node.last_entry() != last || !needs_migration(&leader.published.image()) {
                    break;
                }
                simulated(Duration::from_millis(1)).await;
            }
            world.pause(10).await;
            world.some_crash().await;
            assert_is_migrated(&world, &before).await;
        });
    }
}
