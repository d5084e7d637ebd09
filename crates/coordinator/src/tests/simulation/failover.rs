//! How fast a leader is replaced, and how fast callers find the new one.

use ottla_protocol::generated::records::BrokerConditionRecord;

use super::*;
use crate::leadership::Leadership;
use crate::raft::disk::DiskHandle;

/// Requests a change through a broker, and returns how long it took.
async fn changes(broker: &CoordinatorHandle, ms: i32) -> Duration {
    let began = tokio::time::Instant::now();
    let changed = broker.ask(&retention(ms)).await.expect("there is a leader");
    assert_eq!(changed.response.responses[0].error_code, 0);
    began.elapsed()
}

#[test]
fn a_leaders_crash_costs_four_seconds_at_most() {
    simulate(async {
        let mut world = founded(1).await;
        let elsewhere = world.caller(82);
        spawn_local(live(elsewhere.clone(), 82));
        let brokers = |world: &World| world.nodes[0].running().driver.published.image().brokers().count();
        world.until("a broker is missing", |world| brokers(world) == 3).await;
        let (mut longest, mut longest_asked) = (Duration::ZERO, Duration::ZERO);
        for round in 0..20 {
            let leader = world.leader().await;
            // A handle in the process of a follower. Both brokers have a connection to the leader.
            let beside = CoordinatorHandle::new(world.nodes[(leader + 1) % 3].running().driver.clone());
            tokio::join!(changes(&elsewhere, round), changes(&beside, round));
            world.crash(leader, if round % 2 == 0 { End::Closed } else { End::Silent });
            // There are no other faults: the remaining two nodes are alive and connected.
            let (took, there, here) = tokio::join!(
                world.decides(retention(round)),
                changes(&elsewhere, round),
                changes(&beside, round)
            );
            let asked = there.max(here);
            assert!(
                took.max(asked) <= Duration::from_secs(4),
                "{took:?} without a decision, {asked:?} for brokers"
            );
            // The first heartbeat without an answer is sent up to half a second after the crash, and has a timeout of one second.
            let noticed = took.max(Duration::from_secs(2));
            assert!(
                asked < noticed + Duration::from_millis(500),
                "{asked:?} for brokers, others decide after {took:?}"
            );
            (longest, longest_asked) = (longest.max(took), longest_asked.max(asked));
            world.serves().await;
            world.start(leader, World::voters());
            world.voters_become(&world.identities(3)).await;
            world.pause(3000).await;
        }
        println!(
            "at most {longest:?} from a leader's crash to the next decision, {longest_asked:?} to one for a broker"
        );
        world.agree().await;
    });
}

#[test]
fn a_leaders_stop_costs_nothing() {
    simulate(async {
        let mut world = founded(18).await;
        for _ in 0..10 {
            let leader = world.leader().await;
            let term = world.nodes[leader].running().driver.local_node.view().term;
            world.stop(leader).await;
            // The successor became leader before the old one had ended: no election timeout had to pass.
            let took_over = world.running().any(|running| {
                let (local_node, view) = (&running.driver.local_node, running.driver.local_node.view());
                view.leader == Some(local_node.me) && view.term > term
            });
            assert!(took_over, "leadership is handed over");
            let took = world.serves().await;
            assert!(
                took < Duration::from_millis(limits::ELECTION_TIMEOUT_MS_MIN),
                "{took:?} without a decision"
            );
            world.start(leader, World::voters());
            world.pause(3000).await;
        }
        world.agree().await;
    });
}

/// Its vote takes longer than the library waits for one, and it cannot lead itself if its log is behind.
#[test]
fn a_leader_is_elected_with_the_vote_of_a_node_whose_disk_is_slow() {
    for is_behind in [true, false] {
        simulate(async {
            let mut world = World::new(23, &[1, 2, 3]);
            (0..3).for_each(|slot| world.start(slot, World::voters()));
            world.voters_become(&world.identities(3)).await;
            let leader = world.leader().await;
            let slow = (leader + 1) % 3;
            world.stop(slow).await;
            world.nodes[slow].disk = DiskHandle::slow::<600>;
            world.start(slow, World::voters());
            simulated(Duration::from_secs(5)).await;
            if is_behind {
                let [from, to] = [leader, slow].map(|slot| world.nodes[slot].running().incarnation);
                world.network.cut(from, to);
                world.decides(retention(1)).await;
            }
            world.crash(leader, End::Closed);
            world.decides(retention(2)).await;
            world.agree().await;
        });
    }
}

/// A successor would need the slow node's vote. If that comes too late, the slow node wins again, and nothing is ever decided.
#[test]
fn a_degraded_leader_hands_over_only_when_the_other_voters_are_a_majority() {
    simulate(async {
        let mut world = founded(22).await;
        world.voters_become(&world.identities(3)).await;
        let killed = world.leader().await;
        world.crash(killed, End::Closed);
        let slow = world.leader().await;
        world.serves().await;
        let broker = world.register_broker_on(slow, true).await;
        let (broker_id, driver) = (world.nodes[slow].id, world.nodes[slow].running().driver.clone());
        let broker_epoch = driver.published.image().broker(BrokerId(broker_id)).unwrap().epoch;
        spawn_local(async move {
            loop {
                let request = BrokerHeartbeatRequest { broker_id, ..heartbeat(broker_epoch) };
                // It fails while the leader changes.
                broker.broker_heartbeat(request).await.ok();
                simulated(Duration::from_millis(500)).await;
            }
        });
        let term = driver.local_node.view().term;
        let degraded = BrokerConditionRecord {
            broker_id,
            broker_epoch,
            degraded_by: 1,
            recovery_ms: 600_000,
            ..Default::default()
        };
        commit(&world, vec![degraded.into()]).await;
        simulated(Duration::from_secs(5)).await;
        world.serves().await;
        assert_eq!(driver.local_node.view().term, term);

        world.start(killed, World::voters());
        let has_successor = |_: &World| driver.local_node.view().leader.is_some_and(|it| it.id != broker_id);
        world.until("the slow node still leads", has_successor).await;
        world.serves().await;
    });
}

/// Brokers would wait for a leader that may have failed.
#[test]
fn a_leader_that_is_not_heard_is_named_to_nobody() {
    simulate(async {
        let mut world = founded(19).await;
        world.voters_become(&world.identities(3)).await;
        let leader = world.leader().await;
        let follower = world.nodes[(leader + 2) % 3].running().driver.local_node.clone();
        let named = || Leadership::told_by(&follower).leader.map(|node| node.id);
        assert_eq!(named(), Some(world.nodes[leader].id));
        // Without a majority there is no new leader.
        [leader, (leader + 1) % 3].iter().for_each(|slot| world.crash(*slot, End::Silent));
        simulated(limits::LEADER_NAMED).await;
        assert!(follower.view().leader.is_some(), "the library still names the leader");
        assert_eq!(named(), None);
    });
}

/// Clients would time out, and their users would look for the cause elsewhere.
#[test]
fn who_asks_for_a_client_hears_in_time_that_nobody_leads() {
    simulate(async {
        let mut world = founded(21).await;
        world.voters_become(&world.identities(3)).await;
        let elsewhere = world.caller(84);
        spawn_local(live(elsewhere.clone(), 84));
        let brokers = |world: &World| world.nodes[0].running().driver.published.image().brokers().count();
        world.until("a broker is missing", |world| brokers(world) == 3).await;
        let leader = world.leader().await;
        // A handle in the process of a follower. Both have a connection to the leader, which nobody closes.
        let beside = CoordinatorHandle::new(world.nodes[(leader + 1) % 3].running().driver.clone());
        tokio::join!(changes(&elsewhere, 1), changes(&beside, 1));
        [leader, (leader + 2) % 3].iter().for_each(|slot| world.crash(*slot, End::Silent));
        simulated(Duration::from_secs(5)).await;

        for broker in [elsewhere, beside] {
            let client = broker.with_leader_wait(Duration::from_secs(8));
            let began = tokio::time::Instant::now();
            // The first request may be sent to a failed node; the later ones are not sent.
            let first = client.create_topics(creation("first", 1)).await.map(|done| done.index);
            assert!(matches!(first, Err(RequestError::TimedOut | RequestError::LeadershipLost)), "{first:?}");
            let second = client.create_topics(creation("second", 1)).await.map(|done| done.index);
            assert_eq!(second, Err(RequestError::TimedOut));
            let changed = client.ask(&retention(2)).await.map(|done| done.index);
            assert_eq!(changed, Err(RequestError::TimedOut));
            assert!(began.elapsed() < Duration::from_secs(30), "{:?} for three answers", began.elapsed());
            // Requests of the nodes themselves have their full timeout.
            let began = tokio::time::Instant::now();
            let changed = broker.ask(&retention(3)).await.map(|done| done.index);
            assert_eq!(changed, Err(RequestError::TimedOut));
            assert!(began.elapsed() > Duration::from_secs(25), "{:?}", began.elapsed());
        }
    });
}

#[test]
fn brokers_get_all_the_metadata_while_nobody_leads() {
    simulate(async {
        let mut world = founded(20).await;
        commit_notes(&world, 40).await;
        // Then the others only have these entries in their snapshots.
        let gone = world.leader().await;
        world.falls_behind(gone).await;
        let [other, survivor] = [1, 2].map(|next| (gone + next) % 3);
        [other, survivor].iter().for_each(|slot| world.crash(*slot, End::Closed));
        world.start(survivor, World::voters());
        let mut feed = world.caller(83).feed(0);
        let given =
            tokio::time::timeout(DEADLINE, feed.next()).await.expect("it does not start over forever");
        let whole = &given.unwrap()[0];
        let bytes: usize = whole.records.iter().map(|record| record.encode().unwrap().len()).sum();
        let piece = usize::try_from(limits::FEED_BYTES).unwrap();
        assert!(whole.is_whole && bytes > piece, "{bytes} bytes are one piece");
    });
}
