//! Random schedules for modern groups: members that join, leave, crash and change their topics, lost replies, failed writes and new
//! coordinators. No two members ever use conflicting items, and when the faults end, the group settles and the log has its state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_cluster::image::MetadataImage;
use ottla_protocol::generated::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, RequestTopicPartitions,
};
use ottla_test_support::script::Rng;

use super::topics::{id_of, set_topic};
use super::*;
use crate::consumer_group::{Consumer, Partition, by_topic, partitions_of};
use crate::kind::Variant;
use crate::modern::{GroupType, ModernGroup};

const STEPS: usize = 300;
const CLIENTS: usize = 4;
pub(crate) const GROUP: &str = "g";
pub(crate) const TOPICS: [&str; 2] = ["t", "u"];

/// The client's side of a type of group.
pub(crate) trait Speaker: Variant {
    fn request(process: &Process<Self>, shard: &GroupShard) -> Request;
    fn answer(reply: Reply) -> Answer<Self>;
    /// Whether two members must not both use this item.
    fn is_exclusive(item: &Self::Item) -> bool;
    /// The exclusive items that these members have to use in the end.
    fn wanted(members: &[&Process<Self>], image: &MetadataImage) -> BTreeSet<Self::Item>;
}

pub(crate) struct Answer<T: GroupType> {
    pub error_code: i16,
    pub epoch: i32,
    pub assignment: Option<BTreeSet<T::Item>>,
}

/// A client. It takes new items at once, and releases others some time later.
#[derive(Debug)]
pub(crate) struct Process<T: GroupType> {
    pub member_id: Str,
    pub instance_id: Option<Str>,
    /// The epoch of its next heartbeat.
    pub epoch: i32,
    /// A number by which it chooses its subscription.
    pub choice: u64,
    pub uses: BTreeSet<T::Item>,
    /// Whether its next heartbeat has all fields.
    pub is_full: bool,
    /// Whether its next heartbeat has what it uses.
    pub reports: bool,
    told: BTreeSet<T::Item>,
    waits: Option<RequestId>,
}

struct World<T: Speaker> {
    seed: u64,
    rng: Rng,
    config: GroupConfig,
    image: Arc<MetadataImage>,
    shard: GroupShard,
    mono_ms: i64,
    processes: Vec<Process<T>>,
    requests_count: u64,
    open: BTreeSet<RequestId>,
    /// Replies on their way.
    replies: BTreeMap<RequestId, Reply>,
    writes: VecDeque<(StoreId, Vec<Entry>)>,
    log: Vec<Entry>,
}

/// Runs one schedule for each seed below `seeds`.
pub(crate) fn run<T: Speaker>(seeds: u64, config: &GroupConfig) {
    let mut used = 0;
    for seed in 0..seeds {
        let mut world = World::<T>::new(seed, config);
        for _ in 0..STEPS {
            world.step();
            world.check();
            used +=
                usize::from(world.processes.iter().filter(|process| !process.uses.is_empty()).count() > 1);
        }
        world.settle();
    }
    println!("{seeds} schedules, with {used} steps in which several members used items");
    assert!(used as u64 > seeds * 10, "the schedules hardly get anywhere");
}

impl<T: Speaker> World<T> {
    fn new(seed: u64, config: &GroupConfig) -> Self {
        let mut world = Self {
            seed,
            rng: Rng::new(seed),
            config: config.clone(),
            image: Arc::default(),
            shard: GroupShard::new(config.clone()),
            mono_ms: 0,
            processes: Vec::new(),
            requests_count: 0,
            open: BTreeSet::new(),
            replies: BTreeMap::new(),
            writes: VecDeque::new(),
            log: Vec::new(),
        };
        TOPICS.iter().for_each(|name| set_topic(&mut world.image, name, 3));
        world.processes = (0..CLIENTS).map(|who| world.start(who)).collect();
        world
    }

    fn now(&self) -> Now {
        Now { mono_ms: self.mono_ms, wall_ms: WALL_MS + self.mono_ms }
    }

    fn group(&self) -> Option<&ModernGroup<T>> {
        self.shard.modern(GROUP).ok()
    }

    /// A new process takes the place of one that has ended.
    fn start(&mut self, who: usize) -> Process<T> {
        self.requests_count += 1;
        Process {
            member_id: format!("m{}-{}", self.rng.below(10), self.requests_count).into(),
            instance_id: (who < 2).then(|| format!("i{who}").into()),
            choice: self.rng.below(100),
            is_full: true,
            reports: false,
            epoch: 0,
            uses: BTreeSet::new(),
            told: BTreeSet::new(),
            waits: None,
        }
    }

    fn step(&mut self) {
        let who = usize::try_from(self.rng.below(CLIENTS as u64)).unwrap();
        match self.rng.below(100) {
            0..25 => self.send(who),
            25..48 => self.receive(who),
            48..56 => self.release(who),
            56..76 => self.finish_write(Ok(())),
            76..84 => self.wait(700),
            84 => self.wait(20_000),
            85..88 => self.lose_reply(who),
            88..90 => self.finish_write(Err(StoreError::NotAvailable)),
            90..92 => self.change_coordinator(),
            92..94 => {
                let process = &mut self.processes[who];
                (process.choice, process.is_full) = (self.rng.below(100), true);
            }
            94..97 => {
                let process = &mut self.processes[who];
                let returns = process.instance_id.is_some() && self.rng.below(3) > 0;
                (process.epoch, process.waits) = (if returns { -2 } else { -1 }, None);
                process.uses.clear();
                self.send(who);
                self.processes[who] = self.start(who);
            }
            97 => self.processes[who] = self.start(who),
            _ => set_topic(&mut self.image, TOPICS[who % 2], i32::try_from(self.rng.below(7)).unwrap()),
        }
    }

    fn send(&mut self, who: usize) {
        if self.processes[who].waits.is_some() {
            return;
        }
        self.requests_count += 1;
        let request_id = RequestId(self.requests_count);
        self.shard.set_image(Arc::clone(&self.image));
        let process = &mut self.processes[who];
        let request = T::request(process, &self.shard);
        (process.waits, process.is_full, process.reports) = (Some(request_id), false, false);
        self.open.insert(request_id);
        let actions = self.shard.handle(self.now(), request_id, &Client::default(), request);
        self.take(actions);
    }

    fn receive(&mut self, who: usize) {
        let process = &mut self.processes[who];
        let Some(reply) = process.waits.and_then(|request_id| self.replies.remove(&request_id)) else {
            return;
        };
        process.waits = None;
        let answer = T::answer(reply);
        match ErrorCode::from_code(answer.error_code).unwrap() {
            ErrorCode::None => process.epoch = answer.epoch,
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::FencedInstanceId => {
                (process.epoch, process.uses, process.told) = (0, BTreeSet::new(), BTreeSet::new());
            }
            ErrorCode::UnreleasedInstanceId
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator => {}
            other => panic!("seed {}: {other:?}", self.seed),
        }
        process.is_full |= answer.error_code != 0;
        if let Some(assignment) = answer.assignment {
            process.uses.extend(assignment.iter().cloned());
            (process.told, process.reports) = (assignment, true);
        }
    }

    fn release(&mut self, who: usize) {
        let process = &mut self.processes[who];
        process.reports |= process.uses != process.told;
        process.uses = process.told.clone();
    }

    fn lose_reply(&mut self, who: usize) {
        let process = &mut self.processes[who];
        process.is_full |= process.waits.take().is_some();
    }

    /// A write that fails may be in the log nevertheless.
    fn finish_write(&mut self, outcome: Result<(), StoreError>) {
        let Some((id, entries)) = self.writes.pop_front() else { return };
        if outcome.is_ok() || self.rng.below(2) == 0 {
            self.log.extend(entries);
        }
        let actions = self.shard.handle_stored(self.now(), id, outcome);
        self.take(actions);
    }

    fn wait(&mut self, ms: i64) {
        self.mono_ms += ms;
        let actions = self.shard.tick(self.now());
        self.take(actions);
    }

    fn change_coordinator(&mut self) {
        let actions = self.shard.resign();
        self.take(actions);
        assert!(self.open.is_empty(), "seed {}: a request was not answered", self.seed);
        let survive = usize::try_from(self.rng.below(self.writes.len() as u64 + 1)).unwrap();
        self.log.extend(
            std::mem::take(&mut self.writes).into_iter().take(survive).flat_map(|(_, entries)| entries),
        );
        if self.rng.below(3) == 0 {
            self.log = log::compacted(&self.log);
        }
        self.shard = log::replayed(&self.log, &self.config);
        self.shard.set_image(Arc::clone(&self.image));
        let actions = self.shard.loaded(self.now());
        self.take(actions);
    }

    fn take(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Reply { request_id, reply } => {
                    assert!(self.open.remove(&request_id), "seed {}: answered twice", self.seed);
                    self.replies.insert(request_id, reply);
                }
                Action::Tell(_) => {}
                write => self.writes.push_back(log::written(write)),
            }
        }
    }

    /// A process that was expelled does not count: nobody can stop it, and its commits are refused.
    fn check(&self) {
        let Some(group) = self.group() else { return };
        let members =
            self.processes.iter().filter(|process| group.members().contains_key(&process.member_id));
        let used: Vec<_> = members.flat_map(|process| &process.uses).collect();
        let held: Vec<_> = group.members().values().flat_map(|member| member.current.held()).collect();
        for items in [used, held] {
            let mut seen = BTreeSet::new();
            for item in items.into_iter().filter(|item| T::is_exclusive(item)) {
                assert!(
                    seen.insert(item),
                    "seed {}: {item:?} has two owners in {:#?}",
                    self.seed,
                    self.processes
                );
            }
        }
    }

    /// Runs without faults until the sessions of crashed processes have expired.
    fn settle(&mut self) {
        for _ in 0..40 {
            self.wait(4000);
            for who in 0..self.processes.len() {
                self.release(who);
                self.send(who);
                while !self.writes.is_empty() {
                    self.finish_write(Ok(()));
                }
                self.receive(who);
                self.check();
            }
        }
        let (seed, group) = (self.seed, self.group().expect("members have joined"));
        assert_eq!(
            (group.common_state(), group.members().len()),
            ("Stable", self.processes.len()),
            "seed {seed}"
        );
        let used =
            self.processes.iter().flat_map(|process| &process.uses).filter(|item| T::is_exclusive(item));
        let wanted = T::wanted(&self.processes.iter().collect::<Vec<_>>(), &self.image);
        assert_eq!(used.cloned().collect::<BTreeSet<_>>(), wanted, "seed {seed}");
        assert!(self.open.is_empty(), "seed {seed}: a request was not answered");

        let loaded = log::replayed(&log::compacted(&self.log), &self.config);
        assert_eq!(stored_state(loaded.modern::<T>(GROUP).unwrap()), stored_state(group), "seed {seed}");
    }
}

fn stored_state<T: GroupType>(group: &ModernGroup<T>) -> String {
    let members: Vec<_> =
        group.members().values().map(|m| (&m.id, &m.profile, &m.target, &m.current)).collect();
    let topics: BTreeSet<_> = group.own.topics().collect();
    format!("{:?}", (group.epoch, group.topics_hash, group.target_epoch, members, topics))
}

/// The topics of a choice, and whether they are named by a regular expression.
fn chosen(process: &Process<Consumer>) -> (&'static [&'static str], bool) {
    (
        [&TOPICS[..], &TOPICS[..], &TOPICS[..1], &TOPICS[1..]][(process.choice % 4) as usize],
        process.choice.is_multiple_of(3),
    )
}

impl Speaker for Consumer {
    fn request(process: &Process<Self>, shard: &GroupShard) -> Request {
        let (topics, is_regex) = chosen(process);
        let owned = by_topic(&process.uses).into_iter().map(|(topic_id, indexes)| RequestTopicPartitions {
            topic_id,
            partitions: indexes.into_iter().collect(),
            ..Default::default()
        });
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: process.member_id.clone(),
            member_epoch: process.epoch,
            instance_id: process.instance_id.clone(),
            topic_partitions: (process.is_full || process.reports).then(|| owned.collect()),
            ..Default::default()
        };
        if process.is_full {
            let (names, regex) = if is_regex { (&[][..], topics.join("|")) } else { (topics, String::new()) };
            request.rebalance_timeout_ms = 15_000;
            request.subscribed_topic_names = Some(names.iter().copied().map(Str::from).collect());
            request.subscribed_topic_regex = Some(regex.into());
            request.server_assignor = (process.choice.is_multiple_of(5)).then(|| "range".into());
        }
        consumer_groups::with_match(request, shard, 0)
    }

    fn answer(reply: Reply) -> Answer<Self> {
        let Reply::ConsumerHeartbeat(response) = reply else { panic!("{reply:?}") };
        let assignment = response.assignment.map(|assignment| {
            assignment
                .topic_partitions
                .iter()
                .flat_map(|t| partitions_of(t.topic_id, &t.partitions))
                .collect()
        });
        Answer { error_code: response.error_code, epoch: response.member_epoch, assignment }
    }

    fn is_exclusive(_item: &Partition) -> bool {
        true
    }

    fn wanted(members: &[&Process<Self>], image: &MetadataImage) -> BTreeSet<Partition> {
        let topics =
            members.iter().flat_map(|process| chosen(process).0).filter_map(|name| image.topic_by_name(name));
        topics.flat_map(|topic| topic.partitions().map(|(index, _)| (id_of(&topic.name), index))).collect()
    }
}

#[test]
fn a_partition_never_has_two_owners_and_the_group_settles() {
    run::<Consumer>(200, &GroupConfig::default());
}
