//! Most voters are presumed lost, one continues without them (`recover-quorum`), and then they return with their logs.

use super::*;

/// If its log had continued where it ended, nobody would notice that the others have different entries at the same indexes.
#[test]
fn old_voters_follow_the_one_that_went_on_without_them() {
    simulate(async {
        let mut world = World::new(13, &[1, 2, 3]);
        (0..3).for_each(|slot| world.start(slot, World::voters()));
        world.decides(retention(1)).await;
        world.agree().await;
        world.stop(0).await;
        world.decides(retention(2)).await;
        let leader = world.leader().await;
        let follower = 3 - leader;

        // The old voters are still running, and their leader sends heartbeats to the survivor's former id.
        world.nodes[0].recover_quorum();
        world.start(0, World::voters());
        let ended = world.ends_by_itself(leader).await;
        assert!(matches!(&ended, Err(RequestError::Fenced(why)) if why.contains("restart it")), "{ended:?}");
        world.crash(follower, End::Closed);
        world.decides(retention(3)).await;
        [follower, leader].iter().for_each(|slot| world.start(*slot, World::voters()));
        world.agree().await;
    });
}
