//! Random schedules of classic and consumer members in one group: restarts with the other protocol, lost replies, failed writes and new
//! coordinators. No two members ever use a partition, and after the faults each partition is used.

use std::collections::BTreeSet;

use ottla_test_support::script::Rng;

use super::*;
use crate::consumer_group::Consumer;

const SEEDS: u64 = 200;
const STEPS: usize = 400;
const CLIENTS: usize = 4;
const PARTITIONS: usize = 6;

type Partitions = BTreeSet<String>;

/// The next request of a classic member.
#[derive(Clone, Default, PartialEq)]
enum Next {
    #[default]
    Join,
    /// With the members, if it has to assign.
    Sync(Vec<String>),
    Heartbeat,
}

#[derive(Clone, Default)]
struct Process {
    is_classic: bool,
    id: String,
    epoch: i32,
    next: Next,
    assigned: Partitions,
    /// Also what it has not revoked yet.
    uses: Partitions,
    /// The request whose reply it waits for.
    waits: Option<u64>,
}

struct World {
    script: Script,
    rng: Rng,
    /// Otherwise classic members are eager, and half of all are static.
    is_cooperative: bool,
    has_faults: bool,
    processes: Vec<Process>,
    /// What each member id said that it owns when it last joined.
    reported: BTreeMap<String, Partitions>,
    trace: Vec<String>,
}

fn listed(partitions: &Partitions) -> String {
    partitions.iter().cloned().collect::<Vec<_>>().join(",")
}

/// The partitions of a reply, if it has an assignment.
fn in_brackets(reply: &str) -> Option<Partitions> {
    let list = reply.split_once('[')?.1.trim_end_matches(']');
    Some(list.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect())
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            script: Script::default(),
            rng: Rng::new(seed),
            is_cooperative: seed.is_multiple_of(2),
            has_faults: true,
            processes: vec![Process { is_classic: true, ..Process::default() }; CLIENTS],
            reported: BTreeMap::new(),
            trace: vec![format!("seed {seed}")],
        };
        for event in ["set delay=0", "hold", &format!("topic t partitions={PARTITIONS}")] {
            world.run(event);
        }
        world
    }

    fn is_consumer_group(&self) -> bool {
        self.script.shard.modern::<Consumer>("g").is_ok()
    }

    fn is_member(&self, id: &str) -> bool {
        match self.script.shard.modern::<Consumer>("g") {
            Ok(group) => group.members().contains_key(id),
            Err(_) => self
                .script
                .shard
                .groups
                .get("g")
                .is_some_and(|group| group.kind.classic().unwrap().members.contains(id)),
        }
    }

    fn run(&mut self, event: &str) {
        self.trace.push(format!("> {event}"));
        for line in self.script.run(event) {
            self.trace.push(line.clone());
            let Some((number, reply)) = line.strip_prefix('#').and_then(|line| line.split_once(' ')) else {
                continue;
            };
            let Some(index) = self.processes.iter().position(|p| p.waits == number.parse().ok()) else {
                continue;
            };
            let is_lost = self.has_faults && self.rng.below(12) == 0;
            self.processes[index].receive(if is_lost { "any LOST" } else { reply });
        }
        let mut used = Partitions::new();
        for index in 0..CLIENTS {
            // A client knows by its own clock when it has been removed.
            if !self.is_member(&self.processes[index].id) {
                self.processes[index].lose_partitions();
            }
            for partition in &self.processes[index].uses {
                assert!(used.insert(partition.clone()), "two use {partition}:\n{}", self.trace.join("\n"));
            }
        }
    }

    fn instance(&self, index: usize) -> String {
        if self.is_cooperative || index % 2 == 1 { String::new() } else { format!("instance=i{index}") }
    }

    /// The process sends its next request.
    fn step(&mut self, index: usize) {
        let (instance, new_id) = (self.instance(index), format!("m{}", self.script.last_request_id));
        let process = &mut self.processes[index];
        if process.waits.is_some() {
            return;
        }
        process.waits = Some(self.script.last_request_id + 1);
        if process.id.is_empty() && !process.is_classic {
            process.id.clone_from(&new_id);
        }
        if process.is_classic && process.next == Next::Join && !self.is_cooperative {
            process.lose_partitions();
        } else if self.rng.below(2) == 0 || (process.is_classic && process.next == Next::Join) {
            process.uses = process.assigned.clone();
        }
        let Process { is_classic, id, epoch, next, uses, .. } = process.clone();
        let (who, owns) = (format!("g id={id} {instance}"), listed(&uses));
        let event = match next {
            _ if !is_classic => format!("beat {who} epoch={epoch} topics=t rebalance=20000 owns={owns}"),
            Next::Join => {
                self.reported.insert(if id.is_empty() { new_id.clone() } else { id }, uses);
                format!("join {who} as={new_id} rebalance=20000 owns={owns}")
            }
            Next::Sync(members) => format!("sync {who} gen={epoch} give={}", self.assign(&members)),
            Next::Heartbeat => format!("heartbeat {who} gen={epoch}"),
        };
        self.run(&event);
    }

    /// Round robin, without the partitions that another member still owns.
    fn assign(&self, members: &[String]) -> String {
        let parts = members.iter().enumerate().map(|(place, id)| {
            let is_free = |name: &String| {
                members.iter().all(|other| other == id || !self.reported[other].contains(name))
            };
            let names = (place..PARTITIONS).step_by(members.len()).map(|index| format!("t-{index}"));
            format!("{id}:{}", listed(&names.filter(is_free).collect()))
        });
        parts.collect::<Vec<_>>().join(";")
    }

    /// The process ends, mostly with a goodbye, and its successor may use the other protocol.
    fn replace(&mut self, index: usize) {
        let successor = Process { is_classic: self.rng.below(4) > 0, ..Process::default() };
        let Process { is_classic, id, .. } = std::mem::replace(&mut self.processes[index], successor);
        match (self.rng.below(4), is_classic, self.instance(index).as_str()) {
            (0, ..) => {}
            (_, true, "") => self.run(&format!("leave g who={id}")),
            (_, true, _) => {}
            (_, false, "") => self.run(&format!("beat g id={id} epoch=-1")),
            (_, false, instance) => self.run(&format!("beat g id={id} {instance} epoch=-2")),
        }
    }

    fn advance(&mut self, ms: i64) {
        self.run(&format!("at {}", self.script.mono_ms + ms));
    }

    fn random_event(&mut self) {
        let index = usize::try_from(self.rng.below(CLIENTS as u64)).unwrap();
        let is_writing = !self.script.in_flight.is_empty();
        match self.rng.below(100) {
            0 => {
                if index == 0 {
                    self.run("compact");
                }
                self.processes.iter_mut().filter(|p| p.waits.is_some()).for_each(|p| p.receive("any LOST"));
                self.run("restart");
            }
            1..4 => self.replace(index),
            4..6 if is_writing => self.run("fail not-available"),
            6..40 if is_writing => self.run("stored"),
            40..52 => self.advance(700),
            _ => self.step(index),
        }
    }

    fn settle(&mut self) {
        (self.has_faults, self.script.holds) = (false, false);
        if !self.script.in_flight.is_empty() {
            self.run("stored");
        }
        for _ in 0..120 {
            (0..CLIENTS).for_each(|index| self.step(index));
            self.advance(1000);
        }
        let used: usize = self.processes.iter().map(|process| process.uses.len()).sum();
        let is_mixed = self.processes.iter().any(|process| !process.is_classic);
        let state = self.script.shard.explain("g").unwrap().state;
        let found = (used, state, self.is_consumer_group(), members_count(&self.script.shard));
        assert!(found == (PARTITIONS, "Stable", is_mixed, CLIENTS), "{found:?}:\n{}", self.trace.join("\n"));
    }
}

impl Process {
    fn lose_partitions(&mut self) {
        self.assigned.clear();
        self.uses.clear();
    }

    fn receive(&mut self, reply: &str) {
        self.waits = None;
        let (verb, words) = Words::parse(reply);
        let outcome = reply.split(' ').nth(1).unwrap();
        if let Some(assigned) = in_brackets(reply) {
            self.uses.extend(assigned.iter().cloned());
            self.assigned = assigned;
        }
        match (verb, outcome) {
            ("beat", _) if outcome.starts_with("epoch=") => self.epoch = words.number("epoch", 0),
            ("join", _) if outcome.starts_with("gen=") => {
                (self.id, self.epoch) = (words.str::<Str>("id").to_string(), words.number("gen", 0));
                let members =
                    reply.split(' ').filter(|word| word.ends_with("(t)") && !reply.ends_with(" skip"));
                self.next = Next::Sync(
                    members.map(|word| word.split(['/', '(']).next().unwrap().to_owned()).collect(),
                );
            }
            ("sync", _) if outcome.starts_with('[') => {
                self.next = if self.uses == self.assigned { Next::Heartbeat } else { Next::Join };
            }
            (_, "MEMBER_ID_REQUIRED") => self.id = words.str::<Str>("id").to_string(),
            (_, "UNKNOWN_MEMBER_ID" | "FENCED_INSTANCE_ID") if self.is_classic => {
                *self = Self { is_classic: true, ..Self::default() };
            }
            (
                _,
                "ILLEGAL_GENERATION" | "UNKNOWN_MEMBER_ID" | "FENCED_MEMBER_EPOCH" | "GROUP_ID_NOT_FOUND",
            ) => {
                self.lose_partitions();
                (self.epoch, self.next) = (0, Next::Join);
            }
            (_, "REBALANCE_IN_PROGRESS") => self.next = Next::Join,
            (
                _,
                "NONE"
                | "LOST"
                | "COORDINATOR_NOT_AVAILABLE"
                | "COORDINATOR_LOAD_IN_PROGRESS"
                | "UNRELEASED_INSTANCE_ID",
            ) => {
                if self.next != Next::Heartbeat {
                    self.next = Next::Join;
                }
            }
            _ => panic!("a client would give up at {reply}"),
        }
    }
}

#[test]
fn a_partition_never_has_two_owners_while_members_change_their_protocol() {
    let (mut upgrades, mut downgrades) = (0, 0);
    for seed in 0..SEEDS {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            let was_consumer_group = world.is_consumer_group();
            world.random_event();
            upgrades += u64::from(!was_consumer_group && world.is_consumer_group());
            downgrades += u64::from(was_consumer_group && !world.is_consumer_group());
        }
        world.settle();
    }
    assert!(upgrades > SEEDS && downgrades > SEEDS / 2, "{upgrades} upgrades, {downgrades} downgrades");
}
