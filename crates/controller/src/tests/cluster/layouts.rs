//! Runs the controller against every set of broken links in small clusters of different layouts. The result is judged
//! by what a model of the partitions commits, and compared with a cluster that does not react.

use std::collections::BTreeSet;

use ottla_cluster::features::COORDINATOR_FEATURE;
use ottla_cluster::image::PartitionImage;
use ottla_protocol::generated::broker_heartbeat::UnreachedBroker;
use ottla_protocol::generated::broker_registration::Feature;
use ottla_test_support::by_tier;

use super::*;

/// Nodes that are both a broker and a voter are combined. The first voter is the controller.
#[derive(Clone, Copy, Debug)]
struct Layout {
    brokers: &'static [i32],
    voters: &'static [i32],
    /// The replicas of each partition.
    partitions: &'static [&'static [i32]],
}

const OF_THREE: &[&[i32]] = &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]];
const COMBINED: Layout = Layout { brokers: &[1, 2, 3], voters: &[1, 2, 3], partitions: OF_THREE };
const TIE_BREAKER: Layout = Layout { brokers: &[1, 2], voters: &[1, 2, 9], partitions: &[&[1, 2], &[2, 1]] };
const SITES_OF_TWO: Layout = Layout {
    brokers: &[1, 2, 3, 4],
    voters: &[1, 2, 9],
    partitions: &[&[1, 2, 3, 4], &[2, 3, 4, 1], &[3, 4, 1, 2], &[4, 1, 2, 3]],
};
const EMPTY_BROKER: Layout = Layout { brokers: &[1, 2, 3, 4], ..COMBINED };
const SEPARATE: Layout = Layout { voters: &[7, 8, 9], ..COMBINED };
const MIXED_FACTORS: Layout =
    Layout { partitions: &[&[1, 2, 3], &[2, 4, 1], &[3, 4], &[4, 3, 2], &[4, 1], &[2]], ..EMPTY_BROKER };
const FIVE: Layout = Layout {
    brokers: &[1, 2, 3, 4, 5],
    voters: &[1, 2, 3],
    partitions: &[&[1, 2, 3], &[2, 3, 4], &[3, 4, 5], &[4, 5, 1], &[5, 1, 2], &[1, 3, 5], &[4, 2, 1]],
};

/// Pairs of the node that connects and its target.
type Broken = BTreeSet<(i32, i32)>;

struct World {
    c: Cluster,
    layout: Layout,
    min_isr: usize,
    broken: Broken,
    down: Vec<i32>,
    controller: i32,
    /// The voters that have handed the quorum over.
    paused: Vec<i32>,
    reports_links: bool,
}

/// What a partition does.
#[derive(Clone, Copy, Debug)]
struct State {
    commits: bool,
    in_sync: usize,
}

impl World {
    fn new(layout: Layout, min_isr: usize) -> Self {
        let mut c = Cluster::new(0, &[("min.insync.replicas", &min_isr.to_string())]);
        for &id in layout.brokers {
            let mut request = registration(id, -1);
            let coordinator = Feature { name: COORDINATOR_FEATURE.into(), ..Feature::default() };
            request.features.extend(layout.voters.contains(&id).then_some(coordinator));
            c.admit_as(&request);
            c.beat(id);
        }
        c.script.leaders_answer = false;
        let assignment: Vec<(i32, &[i32])> = (0..).zip(layout.partitions.iter().copied()).collect();
        for (number, replicas) in assignment {
            c.script.create(vec![assigned(&format!("t{number}"), &[(0, replicas)])], false);
        }
        let controller = layout.voters[0];
        Self {
            c,
            layout,
            min_isr,
            broken: Broken::new(),
            down: Vec::new(),
            controller,
            paused: Vec::new(),
            reports_links: true,
        }
    }

    fn reaches(&self, from: i32, to: i32) -> bool {
        !self.broken.contains(&(from, to)) && !self.down.contains(&from) && !self.down.contains(&to)
    }

    fn voters_reached_by(&self, node: i32) -> Vec<i32> {
        self.layout.voters.iter().copied().filter(|voter| self.reaches(node, *voter)).collect()
    }

    fn has_majority(&self, voter: i32) -> bool {
        2 * self.voters_reached_by(voter).len() > self.layout.voters.len()
    }

    fn partitions(&self) -> Vec<(String, PartitionImage)> {
        let topics = self.c.script.image().topics();
        topics.map(|it| (it.name.to_string(), PartitionImage::clone(&it.partitions[0]))).collect()
    }

    /// With `is_late`, leaders remove the followers that cannot fetch.
    fn run(&mut self, seconds: i64, is_late: bool) {
        for _ in 0..2 * seconds {
            self.layout.brokers.iter().for_each(|id| self.send_heartbeat(*id));
            self.c.now_ms += 500;
            self.tick();
            for (topic, partition) in self.partitions() {
                if partition.leader.0 >= 0 && self.reaches(partition.leader.0, self.controller) {
                    self.lead(&topic, &partition, is_late);
                }
            }
            self.c.script.text.clear();
        }
    }

    fn send_heartbeat(&mut self, id: i32) {
        let peers = self.c.script.image().serving_brokers().into_keys().map(|it| it.0);
        let unreached = |broker_id| UnreachedBroker { broker_id, duration_ms: 5000, ..Default::default() };
        let unreached_brokers =
            peers.filter(|peer| self.reports_links && !self.reaches(id, *peer)).map(unreached).collect();
        let request = BrokerHeartbeatRequest { unreached_brokers, ..self.c.heartbeat(id) };
        if self.reaches(id, self.controller) {
            return self.c.beat_as(&request);
        }
        for voter in self.voters_reached_by(id) {
            if self.reaches(self.controller, voter) {
                self.c.soft_state.handle_searching(self.c.script.image(), &request, voter, self.c.now_ms + 1);
            }
        }
    }

    fn tick(&mut self) {
        let me = self.controller;
        let handovers = self.paused.iter().filter(|it| **it == me).count();
        let others = self.layout.voters.iter().filter(|it| **it != me && handovers < 3);
        let (responding, unresponsive) = others.partition(|it| self.reaches(me, **it));
        let Cluster { script, soft_state, now_ms } = &mut self.c;
        soft_state.set_voters(Voters { me, responding, unresponsive, may_assume_links: handovers == 0 });
        for event in script.decide(|controller, context| controller.tick(soft_state, *now_ms, context)) {
            if let TickEvent::QuorumHandover { successors, .. } = event {
                self.paused.push(me);
                self.controller = successors.into_iter().find(|it| self.has_majority(*it)).unwrap_or(me);
                self.c.soft_state =
                    SoftState::new(self.c.script.image(), &self.c.script.settings, self.c.now_ms);
            }
        }
    }

    /// The leader has just acknowledged a record with `acks=1`, which only the followers that reach it have.
    fn lead(&mut self, topic: &str, partition: &PartitionImage, is_late: bool) {
        let (leader, handover) = (partition.leader.0, &partition.handover);
        if let Some(best) = handover.successors.first() {
            let complete = handover.successors.iter().find(|id| self.reaches(id.0, leader));
            if complete.is_none() && handover.is_required {
                let followers = partition.isr.iter().filter(|id| self.reaches(id.0, leader));
                assert!(
                    followers.count() < self.min_isr,
                    "a leader that can commit loses records: {partition:?}"
                );
            }
            let next = complete.or(handover.is_required.then_some(best)).map_or(leader, |id| id.0);
            let before = self.c.script.image().index();
            self.c.name_successor(topic, next);
            if self.c.script.image().index() != before {
                return;
            }
        }
        let is_member = |id: &BrokerId| {
            let may_join =
                self.c.script.image().serving_epoch(*id).is_some() && !partition.degraded.contains(id);
            let follows = self.reaches(id.0, leader);
            if partition.isr.contains(id) { follows || !is_late } else { follows && may_join }
        };
        let isr: Vec<i32> = partition.replicas.iter().filter(|id| is_member(id)).map(|id| id.0).collect();
        if isr.len() != partition.isr.len() || !partition.isr.iter().all(|id| isr.contains(&id.0)) {
            self.c.isr(topic, &isr);
        }
    }

    fn states(&self) -> Vec<State> {
        let state = |(_, it): (String, PartitionImage)| {
            let in_sync =
                it.isr.iter().filter(|id| it.leader.0 >= 0 && self.reaches(id.0, it.leader.0)).count();
            State { commits: in_sync == it.isr.len() && in_sync >= it.min_isr(self.min_isr), in_sync }
        };
        self.partitions().into_iter().map(state).collect()
    }

    /// What the partitions do if brokers are only fenced when no coordinator hears from them, and leaders stay.
    fn states_without_reaction(&self, is_late: bool) -> Vec<State> {
        let is_heard =
            |id: &i32| self.voters_reached_by(*id).iter().any(|it| self.reaches(self.controller, *it));
        let state = |replicas: &&[i32]| {
            let isr: Vec<i32> = replicas.iter().copied().filter(is_heard).collect();
            let Some(&leader) = isr.first() else { return State { commits: false, in_sync: 0 } };
            let in_sync = isr.iter().filter(|id| self.reaches(**id, leader)).count();
            let is_unblocked = in_sync == isr.len() || (is_late && self.reaches(leader, self.controller));
            State { commits: is_unblocked && in_sync >= self.min_isr.min(replicas.len()), in_sync }
        };
        self.layout.partitions.iter().map(state).collect()
    }

    fn describe(&mut self) -> String {
        self.c.show();
        let serving = self.c.script.image().serving_brokers().into_keys().map(|id| id.0).collect::<Vec<_>>();
        let partitions = std::mem::take(&mut self.c.script.text);
        format!(
            "controller {}, serving {serving:?}, degraded {:?}\n{partitions}",
            self.controller,
            self.degraded()
        )
    }

    fn degraded(&self) -> Vec<i32> {
        self.c.script.image().degraded_brokers().map(|(it, _)| it.id.0).collect()
    }
}

fn committing(states: &[State]) -> usize {
    states.iter().filter(|it| it.commits).count()
}

fn check(layout: Layout, min_isr: usize, broken: &Broken) {
    let mut world = World::new(layout, min_isr);
    world.broken.clone_from(broken);
    let Some(controller) = layout.voters.iter().copied().find(|it| world.has_majority(*it)) else { return };
    world.controller = controller;
    let is_only_data = layout.brokers.iter().all(|id| world.reaches(*id, controller));
    let [early_without, late_without] = [false, true].map(|is_late| world.states_without_reaction(is_late));
    world.run(16, false);
    let early = world.states();
    // The controller may hand the quorum over on trial, and get it back.
    world.run(10, true);
    let (late, settled) = (world.states(), (world.c.script.image().index(), world.controller));
    let case = format!("{layout:?}, min.insync.replicas={min_isr}, {broken:?}:\n{}", world.describe());

    let (with, without) = ([&late, &early], [&late_without, &early_without]);
    assert!(
        with.map(|it| committing(it)) >= without.map(|it| committing(it)),
        "fewer partitions commit in {case}"
    );
    // If all brokers reach the controller, no partition pays for the gain of another.
    for (number, replicas) in layout.partitions.iter().enumerate().filter(|_| is_only_data) {
        assert!(early[number].commits >= early_without[number].commits, "t{number} waits in {case}");
        assert!(late[number].commits >= late_without[number].commits, "t{number} has stopped in {case}");
        assert!(
            late[number].in_sync >= late_without[number].in_sync.min(2),
            "t{number} has fewer copies in {case}"
        );
        let followers = |leader: &i32| replicas.iter().filter(|id| world.reaches(**id, *leader)).count();
        let could_commit = min_isr == 2 && replicas.iter().any(|leader| followers(leader) >= 2);
        assert!(early[number].commits || !could_commit, "t{number} could commit in {case}");
    }
    world.run(4, true);
    assert_eq!((world.c.script.image().index(), world.controller), settled, "no end of changes in {case}");

    world.broken.clear();
    world.run(2, false);
    assert!(world.states().iter().all(|it| it.commits), "not all commit after the repair of {case}");
}

/// Checks the sets of these links: all of them if there are at most `count`, otherwise that many, spread evenly.
fn check_sets(layout: Layout, links: &[Vec<(i32, i32)>], count: u64) {
    let all = 1u64 << links.len();
    for number in 0..all.min(count) {
        // An odd factor visits each set once.
        let bits = number.wrapping_mul(0x9e37_79b9) % all;
        let chosen = links.iter().enumerate().filter(|(at, _)| bits >> at & 1 == 1);
        let broken = chosen.flat_map(|(_, links)| links.iter().copied()).collect();
        (1..=2).for_each(|min_isr| check(layout, min_isr, &broken));
    }
    println!("{} sets of broken links", all.min(count));
}

/// Checks links that break in both directions, and links that break in one.
fn check_layout(layout: Layout) {
    let nodes: BTreeSet<i32> = layout.brokers.iter().chain(layout.voters).copied().collect();
    let pairs = || nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
    let both_ways: Vec<_> = pairs().filter(|(a, b)| a < b).map(|(a, b)| vec![(a, b), (b, a)]).collect();
    let one_way: Vec<_> = pairs().filter(|(a, b)| a != b).map(|link| vec![link]).collect();
    check_sets(layout, &both_ways, by_tier(64, 1024));
    check_sets(layout, &one_way, by_tier(if nodes.len() == 3 { 64 } else { 16 }, 4096));
}

#[test]
fn no_reaction_harms_three_combined_nodes() {
    check_layout(COMBINED);
}

#[test]
fn no_reaction_harms_two_sites_with_a_tie_breaker() {
    check_layout(TIE_BREAKER);
    check_layout(SITES_OF_TWO);
}

#[test]
fn no_reaction_harms_brokers_with_separate_coordinators() {
    check_layout(SEPARATE);
}

#[test]
fn no_reaction_harms_four_brokers() {
    check_layout(EMPTY_BROKER);
    check_layout(MIXED_FACTORS);
}

#[test]
fn no_reaction_harms_five_brokers() {
    check_layout(FIVE);
}

#[test]
fn a_degradation_waits_for_the_fencing_that_was_chosen_with_it() {
    check(EMPTY_BROKER, 2, &[(1, 2), (1, 4), (3, 1), (3, 2)].into());
}

#[test]
fn degradations_that_were_chosen_together_begin_together() {
    check(MIXED_FACTORS, 2, &[(1, 3), (2, 1), (3, 2), (4, 1)].into());
}

#[test]
fn the_choice_does_not_count_on_a_successor_that_cannot_fetch_from_the_leader() {
    check(
        SITES_OF_TWO,
        2,
        &[(1, 2), (1, 3), (1, 4), (1, 9), (2, 1), (2, 3), (2, 9), (3, 2), (3, 9), (9, 2)].into(),
    );
}

#[test]
fn the_choice_does_not_count_on_electing_a_replica_that_is_kept_out_of_the_isr() {
    check(FIVE, 2, &[(1, 2), (1, 4), (2, 1), (2, 5), (3, 2), (4, 3), (5, 1), (5, 2)].into());
}

#[test]
fn the_quorum_stays_if_a_needed_broker_may_not_reach_the_successor() {
    check(SITES_OF_TWO, 2, &[(1, 2), (1, 4), (2, 1), (3, 2), (3, 9), (4, 1), (4, 2), (4, 9), (9, 1)].into());
}

#[test]
fn the_quorum_does_not_move_to_a_node_that_fewer_brokers_reach() {
    check(MIXED_FACTORS, 1, &[(1, 4), (2, 3), (3, 2), (3, 4), (4, 3)].into());
}

#[test]
fn the_quorum_does_not_move_to_a_node_whose_links_are_untested_since_its_broker_is_fenced() {
    let broken = [(1, 4), (1, 5), (2, 1), (2, 4), (3, 1), (3, 4), (3, 5), (4, 2), (4, 3), (5, 2), (5, 3)];
    check(FIVE, 1, &broken.into());
}

#[test]
fn similar_sets_of_degraded_brokers_do_not_alternate() {
    check(FIVE, 1, &[(1, 3), (1, 4), (1, 5), (2, 1), (2, 3), (2, 4), (3, 4), (4, 2), (5, 4)].into());
}

fn cut(layout: Layout, min_isr: usize, one: &[i32], other: &[i32]) -> World {
    let mut world = World::new(layout, min_isr);
    world.broken = one.iter().flat_map(|a| other.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).collect();
    world.run(8, false);
    world
}

#[test]
fn the_site_of_the_controller_takes_over_when_the_link_between_two_sites_fails() {
    assert_eq!(committing(&cut(TIE_BREAKER, 1, &[1], &[2]).states()), 2);
    assert_eq!(committing(&cut(SITES_OF_TWO, 2, &[1, 3], &[2, 4]).states()), 4);
}

#[test]
fn the_quorum_moves_to_the_node_that_all_reach_if_a_partition_needs_the_broker_that_is_cut_off() {
    let mut world = cut(Layout { partitions: &[&[1, 2, 3], &[2, 3, 1], &[2]], ..COMBINED }, 2, &[1], &[2]);
    assert_eq!((world.controller, committing(&world.states())), (3, 3), "{}", world.describe());
}

/// Half of the running brokers are cut off, which requires a handover. Nothing that the controller observes shows whether
/// the other broker reaches the successor, or whether the successor would hear of it.
#[test]
fn links_to_a_separate_coordinator_show_only_after_the_quorum_has_moved_there() {
    let hidden = [(1, 8), (1, 9), (8, 7), (9, 7)];
    let [mut helped, mut harmed] = [&[][..], &hidden[..]].map(|links| {
        let mut world = World::new(SEPARATE, 2);
        (world.down, world.broken) = (vec![3], links.iter().copied().chain([(2, 7)]).collect());
        world
    });
    for _ in 0..8 {
        if helped.controller == 7 {
            assert_eq!(format!("{:?}", helped.c.soft_state), format!("{:?}", harmed.c.soft_state));
        }
        helped.run(1, false);
        harmed.run(1, false);
        assert_eq!(helped.controller, harmed.controller);
    }
    helped.run(4, false);
    harmed.run(4, false);
    assert_eq!((helped.controller, committing(&helped.states())), (8, 3), "{}", helped.describe());
    assert!(harmed.c.script.image().serving_epoch(BrokerId(1)).is_none(), "{}", harmed.describe());
}

#[test]
fn a_needed_broker_is_unfenced_again_after_an_interruption_of_its_contacts() {
    let mut world = cut(Layout { partitions: &[&[2]], ..SEPARATE }, 1, &[2], &[7]);
    world.paused = vec![world.controller; 3];
    world.broken = [(2, world.controller)].into();
    for _ in 0..3 {
        world.down = vec![2];
        world.run(5, false);
        assert_eq!(committing(&world.states()), 0);
        world.down.clear();
        world.run(3, false);
        assert_eq!(committing(&world.states()), 1, "{}", world.describe());
    }
}

#[test]
fn the_quorum_stays_if_fencing_lets_as_many_partitions_commit() {
    let mut world = World::new(TIE_BREAKER, 1);
    // The links between the brokers are reported later than those to the controller.
    (world.broken, world.reports_links) = ([(1, 2), (2, 1)].into(), false);
    world.run(3, false);
    world.reports_links = true;
    world.run(8, false);
    assert_eq!((world.controller, committing(&world.states())), (1, 2));
}

#[test]
fn a_link_of_an_empty_broker_changes_nothing() {
    let world = cut(Layout { voters: &[2, 1, 3], ..EMPTY_BROKER }, 2, &[4], &[1]);
    assert_eq!(world.partitions(), World::new(EMPTY_BROKER, 2).partitions());
    assert!(world.degraded().is_empty());
}

#[test]
fn all_replicas_stay_in_sync_if_one_of_them_reaches_all_others() {
    for layout in [COMBINED, FIVE] {
        let mut world = cut(layout, 2, &[2], &[3]);
        assert!(world.states().iter().all(|it| it.commits && it.in_sync == 3), "{}", world.describe());
    }
}

#[test]
fn a_fenced_broker_returns_when_another_one_fails() {
    let mut world = World::new(Layout { voters: &[9], ..COMBINED }, 2);
    // Broker 2 reaches only another coordinator, which cannot be elected.
    (world.layout.voters, world.down, world.broken) = (&[9, 8, 7], vec![7], [(2, 9)].into());
    world.run(8, false);
    assert!(world.c.script.image().serving_epoch(BrokerId(2)).is_none());
    world.down.push(3);
    world.run(8, false);
    assert_eq!(committing(&world.states()), 3, "{}", world.describe());
}

#[test]
fn a_replica_that_cannot_return_is_not_awaited_after_a_second_failure() {
    let mut world = World::new(SEPARATE, 1);
    world.broken = [(1, 2), (1, 3), (2, 1)].into();
    world.run(8, false);
    world.down.push(3);
    world.run(8, false);
    assert_eq!(committing(&world.states()), 3, "{}", world.describe());
}

#[test]
fn one_site_of_a_hundred_brokers_is_degraded() {
    let brokers: &'static [i32] = Vec::from_iter(1..=100).leak();
    let partitions = (0..100).map(|it| &*Vec::from_iter((0..4).map(|n| (it + n) % 100 + 1)).leak());
    let layout = Layout { brokers, voters: &[200], partitions: Vec::from_iter(partitions).leak() };
    let (odd, even): (Vec<i32>, Vec<i32>) = brokers.iter().partition(|id| *id % 2 == 1);
    let world = cut(layout, 2, &odd, &even);
    assert!(world.degraded() == odd || world.degraded() == even, "{:?}", world.degraded());
    assert_eq!(committing(&world.states()), 100);
}
