//! Tests of the whole coordinator in simulated time: founding, wire format, server, consensus, driver and feed of several nodes in one
//! process, with a network in memory and disks that lose unsynced data. A seed determines the faults. The Raft library's random numbers
//! and the order of simultaneously ready tasks differ in each run, so that a seed that has failed may take several runs to fail again.
//!
//! It runs on tokio's paused clock and `ottla_transport::network` (whose two ends are `Listener::given` and `ClientOptions::network`), not
//! on turmoil. So time jumps to the next event instead of passing tick by tick, the disks are those of the crash tests, and the release
//! build needs no replaceable socket types. The election timeouts are not seeded, because the library's seeded source (`DeterministicRng`)
//! panics in tasks that were started without it. For the order of tasks, tokio accepts a seed only with `tokio_unstable`.

use std::collections::BTreeSet;
use std::ops::Range;

use ottla_protocol::generated::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use ottla_protocol::generated::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use ottla_protocol::generated::records::ConfigRecord;
use ottla_protocol::generated::remove_raft_voter::RemoveRaftVoterRequest;
use ottla_test_support::by_tier;
use tokio::task::{LocalSet, spawn_local};

use super::crashes::SURVIVALS;
use super::support::{on_disk, purged, simulated, survival, wipe_metadata};
use super::*;
use crate::controller_request::{DecisionScope, Rules};
use crate::driver::{Command, CommitCallback, QueuedRequest};
use crate::raft::VoterId;

mod failover;
mod invariants;
mod lasting_faults;
mod migration;
mod network;
mod recovery;
mod restored;
mod unusable_entries;
mod world;

use network::End;
use world::{TestNode, World, live, write};

/// Random numbers from a seed (xorshift).
#[derive(Clone, Debug)]
struct SeededRng(Arc<AtomicU64>);

impl SeededRng {
    fn new(seed: u64) -> Self {
        Self(Arc::new(AtomicU64::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)))
    }

    /// A separate generator for code that draws a varying number of times, so that the faults stay the same in each run.
    fn fork(&self) -> Self {
        Self::new(self.below(u64::MAX))
    }

    fn below(&self, below: u64) -> u64 {
        let mut state = self.0.load(Ordering::Relaxed);
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        self.0.store(state, Ordering::Relaxed);
        (state >> 11) % below
    }

    fn id(&self) -> Uuid {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.below(u64::MAX).to_be_bytes());
        Uuid(id)
    }

    fn slot(&self, count: usize) -> usize {
        usize::try_from(self.below(count as u64)).unwrap()
    }
}

impl World {
    async fn pause(&self, ms_max: u64) {
        simulated(Duration::from_millis(self.rng.below(ms_max))).await;
    }

    fn end(&self) -> End {
        if self.rng.below(2) == 0 { End::Closed } else { End::Silent }
    }

    /// One to three nodes lose their power simultaneously.
    async fn some_crash(&mut self) {
        let first = self.rng.slot(3);
        let count = 1 + self.rng.slot(3);
        let end = self.end();
        let victims: Vec<_> = (first..first + count).map(|slot| slot % 3).collect();
        victims.iter().for_each(|slot| self.crash(*slot, end));
        for slot in victims {
            self.pause(3000).await;
            self.start(slot, Self::voters());
        }
    }

    async fn one_restarts(&mut self) {
        let slot = self.rng.slot(3);
        self.stop(slot).await;
        self.pause(3000).await;
        self.start(slot, Self::voters());
    }

    /// Some connections are cut: those of one node in one or both directions, or those between two nodes.
    async fn some_are_cut_off(&mut self) {
        let incarnations: Vec<_> = self.running().map(|running| running.incarnation).collect();
        let one = self.rng.slot(incarnations.len());
        let kind = self.rng.below(4);
        for (slot, other) in incarnations.iter().enumerate().filter(|(slot, _)| *slot != one) {
            if kind != 1 && (kind < 3 || slot == (one + 1) % incarnations.len()) {
                self.network.cut(incarnations[one], *other);
            }
            if kind != 2 && (kind < 3 || slot == (one + 1) % incarnations.len()) {
                self.network.cut(*other, incarnations[one]);
            }
        }
        self.pause(5000).await;
        self.network.heal();
    }

    /// One node loses its disk, or only its metadata log, and returns under a new id.
    async fn one_is_wiped(&mut self) {
        let slot = self.rng.slot(3);
        let (before, end) = (self.identities(3), self.end());
        // A node that has not joined yet has promised nothing, and may keep its id.
        let was_member = self.nodes[slot].running().driver.local_node.is_member();
        self.crash(slot, end);
        let whole = self.rng.below(2) == 0;
        self.nodes[slot].wipe(whole, &self.rng);
        self.pause(3000).await;
        self.start(slot, Self::voters());
        let after = self.identities(3);
        assert!(!was_member || before != after, "one of {after:?} must have a new id");
        self.voters_become(&after).await;
    }

    /// Two more nodes become voters for a while. Then they fail, and an administrator removes them.
    async fn two_come_and_go(&mut self) {
        for id in [4, 5] {
            self.nodes.push(TestNode::new(id, &self.rng));
            self.start(self.nodes.len() - 1, Self::bootstrap());
        }
        self.voters_become(&self.identities(5)).await;
        self.serves().await;
        let guests = self.identities(5).into_iter().filter(|voter| voter.id > 3);
        let admin = self.caller(90);
        for slot in [4, 3] {
            if self.rng.below(2) == 0 {
                self.crash(slot, End::Closed)
            } else {
                self.stop(slot).await
            }
            self.nodes.pop();
        }
        let removing = guests.map(|guest| spawn_local(remove(admin.clone(), guest)));
        let removing: Vec<_> = removing.collect();
        self.voters_become(&self.identities(3)).await;
        removing.iter().for_each(tokio::task::JoinHandle::abort);
    }
}

/// Repeats the request until that voter is unknown.
async fn remove(admin: CoordinatorHandle, voter: VoterId) {
    let request = RemoveRaftVoterRequest {
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        ..RemoveRaftVoterRequest::default()
    };
    loop {
        let answer = admin.ask(&request).await;
        if answer.is_ok_and(|done| done.response.error_code == ErrorCode::VoterNotFound.code()) {
            return;
        }
        simulated(Duration::from_millis(100)).await;
    }
}

/// Three nodes found a cluster, and two brokers send requests.
async fn founded(seed: u64) -> World {
    founded_in(World::new(seed, &[1, 2, 3])).await
}

async fn founded_in(mut world: World) -> World {
    for slot in 0..3 {
        world.start(slot, World::voters());
        world.pause(1000).await;
    }
    for (id, of) in [(80, "a"), (81, "b")] {
        let broker = world.caller(id);
        spawn_local(live(broker.clone(), id));
        spawn_local(write(broker, world.invariants.clone(), world.rng.fork(), of));
    }
    world.serves().await;
    world
}

/// Runs a cluster with the faults of that seed. Returns the number of acknowledged topics, and of terms.
async fn live_through(seed: u64) -> (usize, usize) {
    let mut world = founded(seed).await;
    for _ in 0..2 {
        match world.rng.below(6) {
            0 | 1 => world.some_crash().await,
            2 => world.one_restarts().await,
            3 => world.some_are_cut_off().await,
            4 => world.one_is_wiped().await,
            _ => world.two_come_and_go().await,
        }
        world.serves().await;
        world.pause(500).await;
    }
    world.agree().await;
    (world.invariants.acknowledged(), world.invariants.terms())
}

/// Runs a future in simulated time, on its own runtime.
fn simulate<T>(what: impl Future<Output = T>) -> T {
    let builder = &mut tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, what)
}

/// Runs a part of the seeds, so that several processors share them. Outside the deep tier, only the first two of each part run.
fn live_through_all(seeds: Range<u64>) {
    let seeds = by_tier(seeds.start..seeds.start + 2, seeds);
    let (mut acknowledged, mut terms) = (0, 0);
    for seed in seeds.clone() {
        println!("seed {seed}");
        let (more, leaders) = simulate(live_through(seed));
        (acknowledged, terms) = (acknowledged + more, terms + leaders);
    }
    println!("seeds {seeds:?}: {acknowledged} topics acknowledged in {terms} terms, none lost");
}

#[test]
fn nothing_committed_is_lost_from_seed_0_on() {
    live_through_all(0..25);
}

#[test]
fn nothing_committed_is_lost_from_seed_25_on() {
    live_through_all(25..50);
}

#[test]
fn nothing_committed_is_lost_from_seed_50_on() {
    live_through_all(50..75);
}

#[test]
fn nothing_committed_is_lost_from_seed_75_on() {
    live_through_all(75..100);
}

#[test]
fn nothing_committed_is_lost_from_seed_100_on() {
    live_through_all(100..125);
}

#[test]
fn nothing_committed_is_lost_from_seed_125_on() {
    live_through_all(125..150);
}

#[test]
fn nothing_committed_is_lost_from_seed_150_on() {
    live_through_all(150..175);
}

#[test]
fn nothing_committed_is_lost_from_seed_175_on() {
    live_through_all(175..200);
}

/// A restarted leader may be elected again. Entries that it had written, and that a majority has, too, may not be committed yet.
/// If it decided without them, it could create the same topic twice, which no node could apply.
#[test]
fn a_leader_that_comes_back_decides_on_all_that_it_had_written() {
    simulate(async {
        let mut world = founded(2).await;
        for _ in 0..12 {
            let leader = world.leader().await;
            let incarnations: Vec<_> = world.running().map(|running| running.incarnation).collect();
            // The others receive the leader's entries, but their answers are lost.
            incarnations
                .iter()
                .filter(|incarnation| **incarnation != incarnations[leader])
                .for_each(|incarnation| world.network.cut(*incarnation, incarnations[leader]));
            simulated(Duration::from_millis(450)).await;
            (0..3).for_each(|slot| world.crash(slot, End::Closed));
            world.network.heal();
            for slot in (0..3).map(|next| (leader + next) % 3) {
                world.start(slot, World::voters());
                world.pause(1000).await;
            }
            world.serves().await;
        }
        world.agree().await;
    });
}

/// Connecting takes longer than a heartbeat or a vote waits for its answer.
#[test]
fn coordinators_a_tenth_of_a_second_apart_keep_their_leader_and_find_another() {
    simulate(async {
        let world = World::new(5, &[1, 2, 3]);
        world.network.set_latency(Duration::from_millis(100));
        let mut world = founded_in(world).await;
        let terms = world.invariants.terms();
        simulated(Duration::from_secs(60)).await;
        assert_eq!(world.invariants.terms(), terms, "no other node had a reason to become leader");
        for end in [End::Closed, End::Silent] {
            let leader = world.leader().await;
            world.crash(leader, end);
            let took = world.serves().await;
            println!("{took:?} from the crash to the next decision");
            world.start(leader, World::voters());
            world.serves().await;
        }
        world.agree().await;
    });
}

/// Makes the leader commit `count` settings of 32,000 bytes in one entry.
async fn commit_notes(world: &World, count: i32) {
    let value = "x".repeat(32_000);
    let note = |number: i32| ConfigRecord {
        resource_type: 4,
        name: format!("note{number}").as_str().into(),
        value: Some(value.as_str().into()),
        ..ConfigRecord::default()
    };
    commit(world, (0..count).map(|number| note(number).into()).collect()).await;
}

async fn commit(world: &World, records: Vec<ottla_cluster::image::MetadataRecord>) {
    let leader = world.leader().await;
    let (reply, answer) = tokio::sync::oneshot::channel();
    let answered: CommitCallback = Box::new(move |decided| reply.send(decided).expect("it is waited for"));
    let decide = |_: Result<&mut DecisionScope<'_>, RequestError>| Some((records, answered));
    let queued = QueuedRequest { decide: Box::new(decide), rules: Rules::NONE };
    let queue = &world.nodes[leader].running().driver.queue;
    queue.send(Command::Decide(queued)).await.expect("it runs");
    let decided = answer.await.expect("it is answered");
    assert!(decided.is_ok(), "{decided:?}");
}

#[test]
fn an_entry_may_take_longer_than_a_heartbeat() {
    simulate(async {
        let world = founded(6).await;
        commit_notes(&world, 160).await;
        world.agree().await;
    });
}

/// Changes `log.retention.ms` of all brokers.
fn retention(ms: i32) -> IncrementalAlterConfigsRequest {
    let retention = AlterableConfig {
        name: "log.retention.ms".into(),
        value: Some(ms.to_string().into()),
        ..AlterableConfig::default()
    };
    let brokers = AlterConfigsResource { resource_type: 4, configs: vec![retention], ..Default::default() };
    IncrementalAlterConfigsRequest { resources: vec![brokers], ..Default::default() }
}

/// Reassigns a topic's first partition to both brokers.
fn moving(topic: &str) -> AlterPartitionReassignmentsRequest {
    let partition = ReassignablePartition { replicas: Some(vec![80, 81]), ..Default::default() };
    let topic = ReassignableTopic { name: topic.into(), partitions: vec![partition], ..Default::default() };
    AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() }
}

/// The requests come from a broker in the leader's process. The leader loses its majority while it decides them.
#[test]
fn what_may_be_repeated_outlives_the_leader_in_its_own_process() {
    simulate(async {
        let world = founded(8).await;
        let leader = world.leader().await;
        let handle = CoordinatorHandle::new(world.nodes[leader].running().driver.clone());
        world.until("a broker is missing", |_| handle.image().brokers().count() == 2).await;
        let (move_there, change) = (moving(&names(&handle.image())[0]), retention(9));
        let incarnations: Vec<_> = world.running().map(|running| running.incarnation).collect();
        for other in incarnations.iter().filter(|incarnation| **incarnation != incarnations[leader]) {
            world.network.cut(*other, incarnations[leader]);
            world.network.cut(incarnations[leader], *other);
        }
        let mending = async {
            simulated(Duration::from_secs(5)).await;
            world.network.heal();
        };
        let (moved, changed, ()) = tokio::join!(handle.ask(&move_there), handle.ask(&change), mending);
        assert_eq!(moved.expect("another leads").response.responses[0].partitions[0].error_code, 0);
        assert_eq!(changed.expect("another leads").response.responses[0].error_code, 0);
        world.agree().await;
    });
}

#[test]
fn a_node_whose_disk_fails_ends_and_the_others_go_on() {
    simulate(async {
        let mut world = founded(4).await;
        let leader = world.leader().await;
        world.break_disk(leader, Operation::Sync, ".log");
        let ended = world.ends_by_itself(leader).await;
        assert!(matches!(ended, Err(RequestError::Fenced(_))), "{ended:?}");
        world.serves().await;
    });
}

/// The library ends after any disk error, even if the log could still be written.
#[test]
fn a_node_that_cannot_write_the_snapshot_it_is_sent_ends() {
    simulate(async {
        let mut world = founded(11).await;
        let slot = (world.leader().await + 1) % 3;
        world.falls_behind(slot).await;
        world.break_disk(slot, Operation::Write, ".checkpoint.tmp");
        world.start(slot, World::voters());
        let ended = world.ends_by_itself(slot).await;
        assert!(matches!(ended, Err(RequestError::Fenced(_))), "{ended:?}");
        world.serves().await;
    });
}

/// The log is emptied after the snapshot is written. If the power fails before that, the log ends before the snapshot, and nothing is
/// lost.
#[test]
fn the_power_may_fail_while_a_snapshot_is_installed() {
    simulate(async {
        let mut world = founded(12).await;
        let slot = (world.leader().await + 1) % 3;
        world.falls_behind(slot).await;
        let node = &world.nodes[slot];
        let begun = node.files.operation_count();
        let end = node.log_end(&node.files.crash_image(begun, SURVIVALS[0], 0));
        world.start(slot, World::voters());
        world.until("it gets no snapshot", |world| purged(&world.nodes[slot].files) > end).await;
        let (node, mut distinct) = (&world.nodes[slot], BTreeSet::new());
        for at in begun..=node.files.operation_count() {
            for survival in SURVIVALS {
                let left = node.files.crash_image(at, survival, 0);
                if distinct.insert(left.content_hash()) {
                    let found = node.log_end(&left);
                    assert!(found >= end, "{survival:?} at {at}: the log ends at {found}, not at {end}");
                }
            }
        }
        println!("crash images of a snapshot's installation: {}", distinct.len());
    });
}

/// The removed node is not notified, and by its own log it is still a voter.
#[test]
fn who_was_removed_follows_the_others_whether_it_ran_or_not() {
    simulate(async {
        let mut world = founded(9).await;
        let leader = world.leader().await;
        let (runs, rests) = ((leader + 1) % 3, (leader + 2) % 3);
        let [remains, one, other] =
            [leader, runs, rests].map(|slot| world.nodes[slot].running().driver.local_node.me);
        // What they said in their hellos is outdated by now.
        simulated(2 * limits::LEADER_LIVES).await;
        world.crash(rests, End::Closed);
        let admin = world.caller(90);
        let removing = [one, other].map(|voter| spawn_local(remove(admin.clone(), voter)));
        world.voters_become(&[remains]).await;
        removing.iter().for_each(tokio::task::JoinHandle::abort);
        world.start(rests, World::voters());
        world.voters_become(&[remains]).await;
        world.agree().await;
    });
}

#[test]
fn who_was_removed_votes_again_only_if_it_may_ask_for_it() {
    simulate(async {
        let mut world = founded(16).await;
        // What they said in their hellos is outdated by now.
        simulated(2 * limits::LEADER_LIVES).await;
        let leader = world.leader().await;
        let removed = [(leader + 1) % 3, (leader + 2) % 3];
        let remains = world.nodes[leader].running().driver.local_node.me;
        let admin = world.caller(90);
        let voters = removed.map(|slot| world.nodes[slot].running().driver.local_node.me);
        let removing = voters.map(|voter| spawn_local(remove(admin.clone(), voter)));
        world.voters_become(&[remains]).await;
        removing.iter().for_each(tokio::task::JoinHandle::abort);
        for (may_ask, expected) in [(false, vec![remains]), (true, world.identities(3))] {
            for slot in removed {
                world.stop(slot).await;
                world.nodes[slot].auto_join = may_ask;
                world.start(slot, World::voters());
            }
            simulated(Duration::from_secs(20)).await;
            world.voters_become(&expected).await;
        }
        world.agree().await;
    });
}

/// While the disk was missing, the node returned with a new id, which votes in place of the old one.
#[test]
fn a_node_takes_its_place_again_when_its_old_disk_is_back() {
    simulate(async {
        let mut world = founded(10).await;
        let slot = (world.leader().await + 1) % 3;
        let before = world.identities(3);
        world.crash(slot, End::Closed);
        let empty = TestNode::new(world.nodes[slot].id, &world.rng);
        let old = std::mem::replace(&mut world.nodes[slot], empty);
        world.start(slot, World::voters());
        let meanwhile = world.identities(3);
        assert_ne!(meanwhile, before);
        world.voters_become(&meanwhile).await;
        world.crash(slot, End::Closed);
        world.nodes[slot] = old;
        world.start(slot, World::voters());
        world.voters_become(&before).await;
        world.agree().await;
    });
}

/// The next leader never had the control connection of a broker that died with the previous one.
#[test]
fn who_died_with_the_leader_is_not_waited_for() {
    simulate(async {
        let mut world = founded(7).await;
        let leader = world.leader().await;
        let other = (leader + 1) % 3;
        let _brokers =
            [world.register_broker_on(leader, true).await, world.register_broker_on(other, true).await];
        let [gone, there] = [leader, other].map(|slot| world.nodes[slot].id);
        world.crash(leader, End::Silent);
        let next = world.leader().await;
        let began = tokio::time::Instant::now();
        let is_fenced = |world: &World, id: i32| {
            let image = world.nodes[next].running().driver.published.image();
            image.broker(BrokerId(id)).is_some_and(|broker| broker.fenced)
        };
        world.until("it is waited for", |world| is_fenced(world, gone)).await;
        assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());
        assert!(!is_fenced(&world, there), "its node is alive");
    });
}

#[test]
fn a_broker_lives_on_whose_id_a_dead_coordinator_had_elsewhere() {
    simulate(async {
        let mut world = founded(15).await;
        let leader = world.leader().await;
        let _broker = world.register_broker_on(leader, false).await;
        let id = BrokerId(world.nodes[leader].id);
        world.crash(leader, End::Silent);
        let next = world.leader().await;
        simulated(Duration::from_secs(2)).await;
        let image = world.nodes[next].running().driver.published.image();
        assert!(image.broker(id).is_some_and(|broker| !broker.fenced));
    });
}
