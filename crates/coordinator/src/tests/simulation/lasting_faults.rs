//! One fault on controller listeners stays in place. The cluster has to settle, with at most one election.

use std::cell::RefCell;
use std::rc::Rc;

use super::network::{Block, IncarnationId};
use super::*;

/// Simulated time in which the cluster has to settle.
const SETTLE: Duration = Duration::from_secs(10);

/// A broker that follows the metadata and sends heartbeats.
struct Broker {
    id: BrokerId,
    incarnation: IncarnationId,
    handle: CoordinatorHandle,
    replica: Rc<RefCell<ImageReplica>>,
    task: tokio::task::JoinHandle<()>,
}

impl Broker {
    async fn start(world: &World, slot: usize, is_combined: bool) -> Self {
        let node = &world.nodes[slot];
        let (incarnation, handle) = match is_combined {
            true => (node.running().incarnation, CoordinatorHandle::new(node.running().driver.clone())),
            false => world.attach_caller(80 + node.id),
        };
        let first = world.register_through(&handle, node.id, is_combined).await;
        let replica = Rc::new(RefCell::new(ImageReplica::default()));
        let task = spawn_local(Self::run(handle.clone(), first, replica.clone()));
        Self { id: BrokerId(node.id), incarnation, handle, replica, task }
    }

    async fn run(
        handle: CoordinatorHandle,
        first: BrokerHeartbeatRequest,
        replica: Rc<RefCell<ImageReplica>>,
    ) {
        let follow = async {
            let mut feed = handle.feed(0);
            while let Ok(entries) = feed.next().await {
                replica.borrow_mut().apply(&entries).unwrap();
            }
        };
        let beat = async {
            loop {
                let current_metadata_offset = replica.borrow().image().index();
                // Heartbeats fail while the link is broken.
                handle
                    .broker_heartbeat(BrokerHeartbeatRequest { current_metadata_offset, ..first.clone() })
                    .await
                    .ok();
                tokio::time::timeout(Duration::from_millis(500), handle.control_connection_ended())
                    .await
                    .ok();
            }
        };
        tokio::join!(follow, beat);
    }
}

/// Three coordinators and three brokers. In both lists, the first leader's slot is number 0.
struct Scene {
    world: World,
    brokers: Vec<Broker>,
    /// The term and the index of the metadata before the fault.
    before: (i32, i64),
}

impl Scene {
    async fn new(is_combined: bool) -> Self {
        let mut world = World::new(31, &[1, 2, 3]);
        (0..3).for_each(|slot| world.start(slot, World::voters()));
        world.voters_become(&world.identities(3)).await;
        let leader = world.leader().await;
        world.nodes.rotate_left(leader);
        let mut brokers = Vec::new();
        for slot in 0..3 {
            brokers.push(Broker::start(&world, slot, is_combined).await);
            simulated(Duration::from_millis(700)).await;
        }
        let mut scene = Self { world, brokers, before: (0, 0) };
        scene.before = scene.progress().await;
        scene
    }

    async fn leader(&self) -> &crate::driver_handle::DriverHandle {
        &self.world.nodes[self.world.leader().await].running().driver
    }

    async fn progress(&self) -> (i32, i64) {
        let leader = self.leader().await;
        (leader.local_node.view().term, leader.published.image().index())
    }

    fn coordinator(&self, slot: usize) -> IncarnationId {
        self.world.nodes[slot].running().incarnation
    }

    /// Blocks the connections of the brokers in `from` to the coordinators in `to`.
    fn block(&self, from: &[usize], to: &[usize], block: Block) {
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
            self.world.network.block(self.brokers[from].incarnation, self.coordinator(to), block);
        }
    }

    /// Checks the settled cluster, and that it has had no other entry than those for the elections, the
    /// fenced brokers, and `changes`. The brokers in `behind` lack metadata.
    async fn check(&self, elections: i64, changes: i64, fenced: &[usize], behind: &[usize]) {
        simulated(SETTLE).await;
        let (settled, image) = (self.progress().await, self.leader().await.published.image());
        let slots = |is: &dyn Fn(&Broker) -> bool| -> Vec<usize> {
            (0..3).filter(|it| is(&self.brokers[*it])).collect()
        };
        assert_eq!(slots(&|it| image.broker(it.id).unwrap().fenced), fenced, "fenced");
        assert_eq!(slots(&|it| *it.replica.borrow().image() != image), behind, "behind");
        assert_eq!(settled.0 > self.before.0, elections > 0, "elections");
        let entries = settled.1 - self.before.1;
        assert!(entries <= elections + changes + i64::try_from(fenced.len()).unwrap(), "{entries} entries");
        simulated(by_tier(SETTLE / 2, 10 * SETTLE)).await;
        assert_eq!(self.progress().await, settled, "the cluster is not stable");
        self.world.invariants.check();
    }
}

/// Runs a test with combined and with separate coordinators, for each of these faults.
fn each(blocks: &[Block], test: impl AsyncFn(Scene, Block)) {
    for (is_combined, block) in blocks.iter().flat_map(|it| [(true, *it), (false, *it)]) {
        println!("combined: {is_combined}, {block:?}");
        simulate(async { test(Scene::new(is_combined).await, block).await });
    }
}

#[test]
fn an_unreachable_controller_hands_over_and_fences_nobody() {
    each(&[Block::Dropped, Block::Refused], async |scene, block| {
        scene.block(&[0, 1, 2], &[0], block);
        scene.check(1, 0, &[], &[]).await;
        let handle = &scene.brokers[0].handle;
        handle.create_topics(creation("t", 1)).await.unwrap();
        assert!(handle.is_led());
        assert_eq!(handle.broken_links(), []);
    });
}

#[test]
fn a_controller_that_is_elected_during_the_fault_hands_over_again() {
    simulate(async {
        let scene = Scene::new(false).await;
        scene.block(&[0, 1, 2], &[0], Block::Dropped);
        scene.check(1, 0, &[], &[]).await;
        let unreachable = scene.world.nodes[0].running().driver.local_node.me;
        scene.leader().await.local_node.raft().unwrap().trigger().transfer_leader(unreachable).await.unwrap();
        scene.check(3, 0, &[], &[]).await;
    });
}

/// Separate coordinators hand over. Of two combined nodes, the other one could not be elected.
#[test]
fn the_last_other_broker_is_not_fenced_for_one_broken_link() {
    each(&[Block::Dropped], async |mut scene, block| {
        let is_combined = scene.brokers[2].handle.is_local();
        // Each broker has the only replica of one partition. The third partition is lost with its broker.
        scene.brokers[0].handle.create_topics(creation("t", 3)).await.unwrap();
        scene.before = scene.progress().await;
        scene.brokers[2].task.abort();
        if is_combined {
            scene.world.crash(2, End::Closed);
        }
        simulated(SETTLE / 2).await;
        scene.block(&[1], &[0], block);
        scene.check(i64::from(!is_combined), 0, &[2], &[2]).await;
    });
}

#[test]
fn brokers_that_are_down_cause_no_handover() {
    each(&[Block::Dropped, Block::Refused], async |scene, block| {
        scene.brokers[1..].iter().for_each(|it| it.task.abort());
        scene.block(&[1, 2], &[0], block);
        scene.check(0, 0, &[1, 2], &[1, 2]).await;
    });
}

#[test]
fn handovers_end_if_no_coordinator_is_reached_by_most_brokers() {
    simulate(async {
        let scene = Scene::new(false).await;
        (0..3).for_each(|slot| scene.block(&[slot], &[(slot + 1) % 3, (slot + 2) % 3], Block::Refused));
        simulated(2 * SETTLE).await;
        let settled = scene.progress().await;
        simulated(2 * SETTLE).await;
        assert_eq!(scene.progress().await, settled);
    });
}

#[test]
fn a_broker_that_is_cut_off_from_the_controller_learns_of_its_fencing() {
    each(&[Block::Dropped, Block::Refused], async |scene, block| {
        scene.block(&[1], &[0], block);
        scene.block(&[0], &[1], block);
        let (broker, leader) = (&scene.brokers[1], scene.leader().await);
        let is_fenced = |image: &MetadataImage| image.broker(broker.id).unwrap().fenced;
        scene.world.until("it is not fenced", |_| is_fenced(&leader.published.image())).await;
        simulated(Duration::from_secs(1)).await;
        assert!(is_fenced(broker.replica.borrow().image()));
        // With combined nodes, this link is blocked already.
        scene.world.network.block(scene.coordinator(0), scene.coordinator(1), block);
        scene.check(0, 0, &[1], &[]).await;

        let unreached = || -> Vec<i32> { broker.handle.broken_links().iter().map(|it| it.node_id).collect() };
        assert_eq!(unreached(), [scene.world.nodes[0].id]);
        let request = ottla_protocol::generated::describe_quorum::DescribeQuorumRequest::default();
        let described = scene.brokers[2].handle.ask(&request).await.unwrap().response;
        assert!(described.broken_links.iter().map(|it| it.node_id).eq([scene.world.nodes[1].id]));
        scene.world.network.heal();
        scene.check(0, 2, &[], &[]).await;
        assert!(unreached().is_empty());
    });
}

#[test]
fn metadata_takes_another_way_around_a_link_that_drops_large_packets() {
    each(&[Block::LargeDropped], async |scene, block| {
        scene.block(&[1], &[0], block);
        scene.block(&[0], &[1], block);
        commit_notes(&scene.world, 3).await;
        scene.check(0, 1, &[], &[]).await;
    });
}

#[test]
fn a_broker_that_gets_no_metadata_is_fenced() {
    each(&[Block::LargeDropped], async |scene, block| {
        scene.block(&[1], &[0, 1, 2], block);
        scene.block(&[0], &[1], block);
        commit_notes(&scene.world, 3).await;
        scene.check(0, 1, &[1], &[1]).await;
        scene.world.network.heal();
        scene.check(0, 3, &[], &[]).await;
    });
}

#[test]
fn a_leader_whose_entries_reach_nobody_is_replaced() {
    simulate(async {
        let scene = Scene::new(false).await;
        (1..3).for_each(|to| {
            scene.world.network.block(scene.coordinator(0), scene.coordinator(to), Block::LargeDropped)
        });
        let handle = scene.brokers[0].handle.clone();
        spawn_local(async move { handle.create_topics(creation("t", 100)).await });
        scene.check(1, 0, &[], &[]).await;
    });
}

#[test]
fn a_controller_whose_broker_resigns_hands_over() {
    simulate(async {
        let scene = Scene::new(true).await;
        let broker = &scene.brokers[0];
        broker.task.abort();
        let epoch = broker.replica.borrow().image().broker(broker.id).unwrap().epoch;
        let request = BrokerHeartbeatRequest { broker_id: broker.id.0, want_fence: true, ..heartbeat(epoch) };
        assert!(broker.handle.broker_heartbeat(request).await.unwrap().response.is_fenced);
        scene.check(1, 0, &[0], &[0]).await;
    });
}
