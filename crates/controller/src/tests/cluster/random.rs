//! Random events for brokers and partitions. After every step the metadata must be consistent, and nothing that was in sync may be lost.

use proptest::prelude::*;

use super::*;

const BROKERS: i32 = 4;

#[derive(Clone, Debug)]
enum Step {
    Start { id: i32, wiped: bool },
    Beat { id: i32, stop: bool },
    Kill { id: i32 },
    Pass { ms: i64 },
    Isr { topic: usize, members: u8 },
    Reassign { topic: usize, replicas: Option<u8> },
    Elect { unclean: bool },
    Unregister { id: i32 },
}

fn step(unclean: bool) -> impl Strategy<Value = Step> {
    let id = || 1..=BROKERS;
    prop_oneof![
        3 => (id(), prop::bool::weighted(0.2)).prop_map(|(id, wiped)| Step::Start { id, wiped }),
        8 => (id(), prop::bool::weighted(0.1)).prop_map(|(id, stop)| Step::Beat { id, stop }),
        3 => id().prop_map(|id| Step::Kill { id }),
        2 => (1i64..5000).prop_map(|ms| Step::Pass { ms }),
        6 => (0..3usize, 0u8..16).prop_map(|(topic, members)| Step::Isr { topic, members }),
        2 => (0..3usize, prop::option::of(1u8..16)).prop_map(|(topic, replicas)| Step::Reassign { topic, replicas }),
        1 => Just(Step::Elect { unclean }),
        1 => id().prop_map(|id| Step::Unregister { id }),
    ]
}

fn members(bits: u8) -> Vec<i32> {
    (1..=BROKERS).filter(|id| bits & (1 << (id - 1)) != 0).collect()
}

const TOPICS: [&str; 3] = ["a", "b", "c"];

/// A cluster with the present disk of each broker.
struct World {
    c: Cluster,
    disks: [u8; 5],
    processes: u8,
}

impl World {
    fn new() -> Self {
        let mut c = Cluster::new(BROKERS, &[("min.insync.replicas", "2")]);
        let made = [&[1, 2, 3][..], &[2, 3], &[4]];
        let mut topics: Vec<_> =
            TOPICS.iter().zip(made).map(|(name, replicas)| assigned(name, &[(0, replicas)])).collect();
        topics[0] = with(topics[0].clone(), "ottla.durability", Some("replicated"));
        c.script.create(topics, false);
        Self { c, disks: [0, 1, 2, 3, 4], processes: 10 }
    }

    fn run(&mut self, step: &Step) {
        match step {
            Step::Start { id, wiped } => {
                let place = usize::try_from(*id).unwrap();
                self.processes += 1;
                let disk = if *wiped { self.processes } else { self.disks[place] };
                let request = BrokerRegistrationRequest {
                    incarnation_id: Uuid([self.processes; 16]),
                    log_dirs: vec![Uuid([disk; 16])],
                    ..registration(*id, -1)
                };
                let before = self.c.epoch(*id);
                self.c.admit_as(&request);
                // A refused process ends again, and has changed nothing.
                if self.c.epoch(*id) != before {
                    self.disks[place] = disk;
                }
            }
            Step::Beat { id, stop } => {
                let request = BrokerHeartbeatRequest { want_shut_down: *stop, ..self.c.heartbeat(*id) };
                self.c.beat_as(&request);
            }
            Step::Kill { id } => self.c.kill(*id),
            Step::Pass { ms } => self.c.pass(*ms, &[1, 2]),
            Step::Isr { topic, members: bits } => self.c.isr(TOPICS[*topic], &members(*bits)),
            Step::Reassign { topic, replicas } => {
                let replicas = replicas.map(members);
                self.c.reassign(TOPICS[*topic], replicas.as_deref());
            }
            Step::Elect { unclean } => self.c.elect(i8::from(*unclean), None),
            Step::Unregister { id } => self.c.unregister(*id),
        }
    }
}

/// Whether enough replicas are in sync for writes to be acknowledged.
fn has_enough(partition: &PartitionImage) -> bool {
    partition.isr.len() >= partition.replication_factor().min(2)
}

fn check_partition(image: &MetadataImage, before: &PartitionImage, now: &PartitionImage) {
    let what = format!("{before:?}\n{now:?}");
    assert!(!now.isr.is_empty() && !now.replicas.is_empty(), "{what}");
    let distinct = |ids: &[BrokerId]| ids.iter().collect::<BTreeSet<_>>().len() == ids.len();
    let others: Vec<_> = now.eligible.iter().chain(&now.last_eligible).copied().collect();
    assert!(distinct(&now.isr) && distinct(&now.replicas) && distinct(&others), "{what}");
    assert!(now.isr.iter().all(|id| now.replicas.contains(id)), "{what}");
    assert!(others.iter().all(|id| now.replicas.contains(id)), "{what}");
    assert!(now.eligible.iter().all(|id| !now.isr.contains(id)), "{what}");
    // The last member of the ISR may wait for an eligible replica.
    let waits = now.leader.0 < 0 && !now.eligible.is_empty();
    assert!(waits || now.last_eligible.iter().all(|id| !now.isr.contains(id)), "{what}");
    assert!(others.is_empty() || !has_enough(now), "{what}");
    assert_eq!(now.directories.len(), now.replicas.len(), "{what}");
    for id in now.adding.iter().chain(&now.removing) {
        assert!(now.replicas.contains(id), "{what}");
    }
    if now.leader.0 >= 0 {
        assert!(now.isr.contains(&now.leader), "{what}");
        let broker = image.broker(now.leader).unwrap();
        assert!(!broker.fenced && !broker.in_controlled_shutdown, "{what}");
        let place = now.replicas.iter().position(|id| *id == now.leader).unwrap();
        assert!(broker.log_dirs.contains(&now.directories[place]), "{what}");
    }
    for id in now.isr.iter().filter(|_| now.isr.len() > 1) {
        let broker = image.broker(*id).unwrap();
        assert!(
            !broker.fenced && !broker.in_controlled_shutdown,
            "who does not serve is not in sync: {what}"
        );
    }
    // Epochs never decrease, and a new leader always has a new epoch.
    assert!(
        now.partition_epoch >= before.partition_epoch && now.leader_epoch >= before.leader_epoch,
        "{what}"
    );
    if now != before {
        assert!(now.partition_epoch > before.partition_epoch, "{what}");
    }
    if now.leader != before.leader {
        assert!(now.leader_epoch > before.leader_epoch, "{what}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn the_metadata_stays_sound(steps in prop::collection::vec(step(true), 1..80)) {
        let (mut world, mut again) = (World::new(), World::new());
        for step in &steps {
            let before = world.c.script.image().clone();
            world.run(step);
            let now = world.c.script.image();
            for topic in now.topics() {
                check_partition(now, before.partition(topic.id, 0).unwrap(), &topic.partitions[0]);
            }
            again.run(step);
            prop_assert_eq!(&world.c.script.remade(), world.c.script.image());
        }
        prop_assert_eq!(world.c.script.image(), again.c.script.image());
        prop_assert_eq!(&world.c.script.text, &again.c.script.text);
    }

    #[test]
    fn a_running_leader_is_replaced_only_by_the_successor_that_it_names(
        steps in prop::collection::vec((step(false), any::<bool>()), 1..80),
    ) {
        let mut world = World::new();
        world.c.script.leaders_answer = false;
        for (step, leaders_answer) in &steps {
            // A leader that proposes an ISR without itself gives up its records.
            let yields = matches!(step, Step::Isr { members, .. } if members.count_ones() == 1);
            let before = world.c.script.image().clone();
            world.c.script.text.clear();
            world.run(step);
            let now = world.c.script.image().clone();
            for topic in now.topics() {
                let (old, new) = (before.partition(topic.id, 0).unwrap(), &topic.partitions[0]);
                let is_replaced = old.leader.0 >= 0 && new.leader.0 >= 0 && new.leader != old.leader;
                let has_failed = now.broker(old.leader).is_some_and(|it| it.fenced);
                let is_overdue = world.c.script.text.contains("did not hand over");
                prop_assert!(!is_replaced || has_failed || is_overdue || yields, "{:?}\n{:?}", old, new);
                if let Some(successor) = new.handover.successors.first().filter(|_| *leaders_answer) {
                    world.c.name_successor(&topic.name, successor.0);
                }
            }
        }
    }

    // The test tracks which replicas have everything acknowledged, with the disks that they had then: the members of an ISR that a leader
    // has requested, and those that left it when it became too small to acknowledge more. Without unclean elections every leader must be
    // one of them.
    #[test]
    fn a_leader_always_has_what_was_in_sync(steps in prop::collection::vec(step(false), 1..80)) {
        let mut world = World::new();
        let complete = |world: &World, topic: &str| -> BTreeSet<(i32, u8)> {
            let partition = world.c.script.image().topic_by_name(topic).unwrap().partitions[0].clone();
            partition.isr.iter().map(|id| (id.0, world.disks[usize::try_from(id.0).unwrap()])).collect()
        };
        let mut have: Vec<_> = TOPICS.iter().map(|topic| complete(&world, topic)).collect();
        for step in &steps {
            let before = world.c.script.image().clone();
            world.run(step);
            if let Step::Isr { topic, members: bits } = step
                && *world.c.script.image() != before
            {
                // A broker that a leader adds to the ISR has caught up.
                let disk = |id: i32| world.disks[usize::try_from(id).unwrap()];
                have[*topic].extend(members(*bits).into_iter().map(|id| (id, disk(id))));
            }
            for (topic, have) in TOPICS.iter().zip(&mut have) {
                let partition = world.c.script.image().topic_by_name(topic).unwrap().partitions[0].clone();
                if partition.leader.0 < 0 {
                    continue;
                }
                let disk = world.disks[usize::try_from(partition.leader.0).unwrap()];
                prop_assert!(have.contains(&(partition.leader.0, disk)), "{:?} has not {:?}", partition, have);
                if has_enough(&partition) {
                    // The leader accepts writes: from now on only the replicas in its ISR have everything.
                    *have = complete(&world, topic);
                } else {
                    // A broker that is no longer a replica has deleted its log.
                    have.retain(|(id, _)| partition.replicas.contains(&BrokerId(*id)));
                }
            }
        }
        // When all brokers return with their last disks, every partition that was not lost has a leader again.
        for id in 1..=BROKERS {
            world.c.kill(id);
            world.run(&Step::Start { id, wiped: false });
            world.c.beat(id);
        }
        for (topic, have) in TOPICS.iter().zip(&have) {
            let partition = world.c.script.image().topic_by_name(topic).unwrap().partitions[0].clone();
            let mut counted = partition.isr.iter().chain(&partition.eligible);
            let kept = counted.any(|id| have.contains(&(id.0, world.disks[usize::try_from(id.0).unwrap()])));
            prop_assert_eq!(partition.leader.0 >= 0, kept, "{:?} {:?}", partition, have);
        }
    }
}

#[test]
fn a_reassignment_does_not_remove_the_only_successor_of_a_stopping_leader() {
    let mut world = World::new();
    world.c.script.leaders_answer = false;
    world.run(&Step::Beat { id: 2, stop: true });
    world.c.reassign("b", Some(&[2]));
    let partition = &world.c.script.image().topic_by_name("b").unwrap().partitions[0];
    assert_eq!((partition.leader, &partition.handover.successors[..]), (BrokerId(2), &[BrokerId(3)][..]));
}
