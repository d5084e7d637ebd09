//! A simulation run: nodes, clients and faults from a seed, one event after the other. Checks the invariants after each
//! event, and the service at the end.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use ottla_cluster::replica::Durability;
use ottla_partition::Partition;
use ottla_protocol::generated::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use ottla_protocol::ids::{BrokerId, ProducerId, Uuid};

use crate::broker::{Broker, Cleanup, JournalConfig, RunConfig, TierConfig};
use crate::client::{
    Client, Committer, Consumer, ConsumerMember, Copier, Deleter, Member, Places, Producer, Promoter, Reader,
    SHARE_MEMBERS, ShareMember, TRANSACTIONAL_IDS, Transactor, Workload,
};
use crate::env::{CLIENTS_FROM, Env, Event, EventKind};
use crate::faults::{Faults, HEALED_US};
use crate::history::History;
use crate::message::{Address, ControlRequest, Message, Timer, Tp};
use crate::operator::ChangedSettings;
use crate::quorum::{COORDINATORS, Quorum};
use crate::relay::{RELAY_SETTING, RelayConfig};
use crate::slow_nodes::SlowNodes;
use crate::small_map::SmallMap;
use crate::workloads::Workloads;
use crate::wrong_clock::WrongClock;
use crate::{accidents, bucket};

/// How long a run lasts, without its lasting fault.
pub(crate) const END_US: u64 = 60_000_000;
/// After that, the replicas have this long to become equal.
pub(crate) const QUIET_US: u64 = 3_000_000;
/// `replica.lag.time.max.ms` in half of the runs.
pub(crate) const LONG_LAG_MS: i64 = 10_000;
/// All clients must be served within this time before the end.
const SERVED_WITHIN_US: u64 = 4_000_000;
/// Sender of messages that come from no node.
const NOBODY: Address = 0;

/// The result of a run.
#[derive(Debug)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// Simulated microseconds.
    pub simulated_us: u64,
    /// Number of events.
    pub events: u64,
    /// Hash of what happened.
    pub trace: u64,
    /// How often each kind of event occurred.
    pub seen: BTreeMap<&'static str, u64>,
    /// Violated invariants.
    pub violations: Vec<String>,
}

pub(crate) struct World {
    pub(crate) env: Env,
    pub(crate) config: RunConfig,
    pub(crate) history: History,
    pub(crate) quorum: Quorum,
    pub(crate) brokers: SmallMap<Address, Broker>,
    pub(crate) faults: Faults,
    pub(crate) changed_settings: ChangedSettings,
    pub(crate) clients: BTreeMap<Address, Client>,
    /// The id of the recreated topic that has clients, which are the last two.
    recreated: Option<Uuid>,
    entries_seen: usize,
    is_created: bool,
    events: u64,
}

/// Runs one seed for 60 simulated seconds and through its lasting fault, if any, or until an invariant is
/// violated.
#[must_use]
pub fn run(seed: u64, verbose: bool) -> Report {
    let mut world = World::new(seed, verbose);
    let done = std::panic::catch_unwind(AssertUnwindSafe(|| {
        accidents::run(&mut world, seed, verbose);
        if world.config.workloads.lasting_fault && world.history.violations.is_empty() {
            world.run_with_lasting_fault();
        }
    }));
    if let Err(panic) = done {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        world.history.violations.push(format!("panic: {}", text.unwrap_or_default()));
    }
    Report {
        seed,
        simulated_us: world.env.now_us,
        events: world.events,
        trace: world.env.trace.hash(),
        seen: std::mem::take(&mut world.env.trace.seen),
        violations: std::mem::take(&mut world.history.violations),
    }
}

impl World {
    pub(crate) fn new(seed: u64, verbose: bool) -> Self {
        let mut env = Env::new(seed, verbose);
        let workloads = Workloads::of(seed);
        let config = RunConfig {
            workloads,
            durability: if seed % 4 == 3 { Durability::Replicated } else { Durability::Durable },
            min_insync_replicas: if env.random.one_in(3) { 1 } else { 2 },
            brokers: if env.random.one_in(2) { 4 } else { 3 },
            lag_ms_max: if env.random.one_in(2) { 3000 } else { LONG_LAG_MS },
            silence_ms: if env.random.one_in(2) { 500 } else { 1500 },
            segment_bytes: 1 << env.random.between(12, 16),
            directories: if workloads.moves || env.random.one_in(6) { 2 } else { 1 },
            cleanup: match (workloads.deletion, env.random.one_in(2)) {
                (true, true) => Cleanup::Retention(1 << env.random.between(12, 14)),
                (true, false) => Cleanup::DeleteRecords,
                (false, _) => Cleanup::Keep,
            },
            compacts: env.random.one_in(2),
            allows_unclean: false,
            journal: JournalConfig::draw(&mut env, seed),
            tier: workloads.tiering.then(|| TierConfig::draw(&mut env)),
            relay: workloads.relay.then(|| RelayConfig::draw(&mut env.random)),
            wrong_clock: None,
        };
        // Only a log start that the controller keeps survives an unclean election.
        let allows_unclean = (config.cleanup == Cleanup::Keep || workloads.tiering)
            && env.random.one_in(if workloads.tiering { 2 } else { 4 });
        let config =
            RunConfig { allows_unclean, wrong_clock: WrongClock::draw(seed, config.brokers), ..config };
        env.trace.tell(|| format!("{config:?}"));
        if workloads.slow_nodes {
            env.slow_nodes = SlowNodes::draw(&mut env.random, config.brokers);
        }
        let quorum = Quorum::new(&mut env);
        let mut brokers = SmallMap::default();
        for id in 1..=config.brokers {
            let mut broker = Broker::new(id, config, &mut env);
            let after_us = env.random.below(100_000);
            broker.start_after(&mut env, after_us);
            brokers.insert(id, broker);
        }
        let faults = Faults::new(&mut env);
        Self {
            env,
            config,
            history: History::new(&config),
            quorum,
            brokers,
            faults,
            changed_settings: ChangedSettings::default(),
            clients: BTreeMap::new(),
            recreated: None,
            entries_seen: 0,
            is_created: false,
            events: 0,
        }
    }

    /// Stops early at a violation.
    pub(crate) fn run_until(&mut self, until_us: u64) {
        while self.history.violations.is_empty()
            && let Some(event) = self.env.next(until_us)
        {
            self.events += 1;
            self.handle(event);
            if self.hear_decided() {
                self.prepare();
                self.elect_stranded();
            }
        }
    }

    /// Runs to the end, and checks that the cluster is whole.
    pub(crate) fn finish(&mut self, end_us: u64) {
        self.run_until(end_us);
        if self.history.violations.is_empty() {
            self.check_served();
            self.check_replicas();
            self.history.check_swept(&self.env);
        }
    }

    /// Passes new decisions of the controller to the history. False if there are none.
    fn hear_decided(&mut self) -> bool {
        let is_news = self.quorum.entries().len() != self.entries_seen;
        if is_news {
            self.entries_seen = self.quorum.entries().len();
            self.clear_damage();
            self.history.decided(&mut self.env, self.quorum.image());
        }
        is_news
    }

    fn handle(&mut self, event: Event) {
        let Self { env, history, quorum, brokers, clients, .. } = self;
        let Event { to, kind } = event;
        env.trace.mix(&[env.now_us, u64::from(to)]);
        let is_coordinator = COORDINATORS.contains(&to);
        match kind {
            EventKind::Fault => self.fault(),
            EventKind::Timer { life, timer: Timer::EndMove } => self.end_move(to, life),
            EventKind::Timer { timer: Timer::Land(landing), .. } => bucket::land(env, history, *landing),
            EventKind::Message { from, message, .. } if is_coordinator => {
                quorum.message(env, to, from, message);
            }
            EventKind::Timer { life, timer } if is_coordinator => quorum.timer(env, to, life, &timer),
            EventKind::Message { from, message, .. } => {
                if let Some(broker) = brokers.get_mut(&to) {
                    broker.message(env, history, from, message);
                } else if let Some(client) = clients.get_mut(&to) {
                    client.message(env, history, message);
                }
            }
            EventKind::Timer { life, timer } => {
                if let Some(broker) = brokers.get_mut(&to) {
                    broker.timer(env, history, life, timer);
                } else if let (Some(client), Timer::Client(due)) = (clients.get_mut(&to), timer) {
                    client.timer(env, history, due);
                }
            }
        }
    }

    /// Sends a request to the current controller.
    pub(crate) fn control(&mut self, request: ControlRequest) {
        if let Some(leader) = self.quorum.leader() {
            let correlation = self.env.correlation();
            let message = Message::Control(correlation, Box::new(request));
            self.quorum.message(&mut self.env, leader, NOBODY, message);
        }
    }

    /// Creates topics once all brokers serve, starts clients once there are topics, and undoes the operator's changes in the end.
    fn prepare(&mut self) {
        let image = self.quorum.image();
        let serving = image.brokers().filter(|broker| !broker.fenced).count();
        let (has_topics, recreated) =
            (image.topic_count() > 0, image.topic_by_name(crate::RECREATED).map(|it| it.id));
        if !self.is_created && serving == self.brokers.len() {
            self.is_created = true;
            self.create(std::iter::once(crate::TOPIC).chain(self.config.workloads.topics()));
        }
        if has_topics && self.clients.is_empty() {
            self.connect();
        }
        match recreated {
            Some(id) if self.recreated != recreated => self.connect_to_recreated(id),
            None if self.recreated.is_some() => self.create([crate::RECREATED]),
            Some(_) | None => {}
        }
        if self.env.is_healed {
            self.restore_settings();
        }
    }

    fn create(&mut self, names: impl IntoIterator<Item = &'static str>) {
        let topics = names.into_iter().map(|name| self.new_topic(name)).collect();
        self.control(ControlRequest::Create(CreateTopicsRequest {
            topics,
            ..CreateTopicsRequest::default()
        }));
    }

    pub(crate) fn new_topic(&self, name: &str) -> CreatableTopic {
        let RunConfig { allows_unclean, min_insync_replicas, durability, tier, .. } = self.config;
        let set = |name: &str, value: String| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.as_str().into()),
            ..CreatableTopicConfig::default()
        };
        // Two is the default for three replicas. With more brokers, a partition of the main topic may be moved to only two.
        let has_three = name != crate::liveness::PAIRED && (name != crate::TOPIC || self.config.brokers == 3);
        let is_default = min_insync_replicas == 2 && has_three;
        let min_insync = (!is_default).then(|| min_insync_replicas.to_string());
        let mut configs = Vec::from_iter(min_insync.map(|count| set("min.insync.replicas", count)));
        if name == crate::TOPIC {
            let durability = if durability == Durability::Durable { "durable" } else { "replicated" };
            configs.push(set("unclean.leader.election.enable", allows_unclean.to_string()));
            configs.push(set("ottla.durability", durability.to_owned()));
            configs.extend(tier.map(|_| set("remote.storage.enable", "true".to_owned())));
        }
        if self.config.relay.is_some() && [crate::TOPIC, crate::RECREATED].contains(&name) {
            configs.push(set(RELAY_SETTING, "true".to_owned()));
        }
        CreatableTopic {
            name: name.into(),
            num_partitions: if name == crate::TOPIC { crate::PARTITIONS } else { 1 },
            replication_factor: 3,
            configs,
            ..CreatableTopic::default()
        }
    }

    /// Replaces the clients of the recreated topic. They notice if it has records of its predecessor.
    fn connect_to_recreated(&mut self, id: Uuid) {
        let next = self.clients.last_key_value().map_or(CLIENTS_FROM, |(last, _)| last + 1);
        if self.recreated.replace(id).is_some() {
            self.env.trace.count("topics recreated");
            self.clients.retain(|address, _| *address < next - 2);
        }
        let producer = Producer::new((id, 0), Some(ProducerId(0)), 200_000).with_keys();
        self.start_clients(next, vec![Box::new(producer), Box::new(Consumer::new((id, 0), false))]);
    }

    pub(crate) fn start_clients(&mut self, first: Address, workloads: Vec<Box<dyn Workload>>) {
        for (address, workload) in (first..).zip(workloads) {
            let client = Client::new(address, self.config.brokers, workload);
            client.start(&mut self.env);
            self.clients.insert(address, client);
        }
    }

    fn connect(&mut self) {
        let id_of = |name| self.quorum.image().topic_by_name(name).expect("they are created together").id;
        let data: Vec<_> = (0..crate::PARTITIONS).map(|number| (id_of(crate::TOPIC), number)).collect();
        let (wanted, only) = (self.config.workloads, |name| (id_of(name), 0));
        let mut workloads: Vec<Box<dyn Workload>> = Vec::new();
        if wanted.classic_group {
            workloads.push(Box::new(Committer::new(only(crate::OFFSETS))));
            workloads.extend((0..3).map(|number| Box::new(Member::new(only(crate::OFFSETS), number)) as _));
        }
        if wanted.consumer_group {
            let member = |number| Box::new(ConsumerMember::new(only(crate::OFFSETS), number)) as _;
            workloads.extend((0..3).map(member));
        }
        if wanted.share_group {
            let member = |name| Box::new(ShareMember::new(name, data[0], only(crate::SHARE_STATE))) as _;
            workloads.extend(SHARE_MEMBERS.map(member));
        }
        if wanted.copy {
            let tp = only(crate::COPY);
            workloads.push(Box::new(Copier::new(&mut self.env, tp, wanted)));
            workloads.push(Box::new(Reader::new(tp)));
            workloads.extend(wanted.promotion.then(|| Box::new(Promoter::new(tp)) as _));
        }
        if wanted.transactions {
            let (offsets, coordinator) = (only(crate::OFFSETS), only(crate::TRANSACTIONS));
            let places = Places { data: data.clone(), offsets, coordinator };
            for index in 0..TRANSACTIONAL_IDS.len() {
                workloads.push(Box::new(Transactor::new(&mut self.env, index, places.clone())));
            }
            workloads.extend(data.iter().map(|tp| Box::new(Reader::new(*tp)) as _));
        }
        for tp in &data {
            let (count, pace_us_min) = if wanted.many_producers { (2, 30_000) } else { (1, 150_000) };
            for _ in 0..count {
                let id = ProducerId(i64::try_from(workloads.len()).unwrap_or(0));
                let pace_us = self.env.random.between(pace_us_min, 380_000);
                workloads.push(Box::new(Producer::new(*tp, Some(id), pace_us).with_restarts(wanted.relay)));
            }
            if wanted.many_producers {
                workloads.push(Box::new(Producer::new(*tp, None, 400_000)));
            }
            workloads
                .push(Box::new(Consumer::new(*tp, self.config.cleanup != Cleanup::Keep || wanted.tiering)));
            if self.config.cleanup == Cleanup::DeleteRecords {
                workloads.push(Box::new(Deleter::new(*tp)));
            }
        }
        self.start_clients(CLIENTS_FROM, workloads);
    }

    /// Checks that after healing all clients are served.
    fn check_served(&mut self) {
        if self.clients.is_empty() {
            self.history.violate(&self.env, "serving: no topics were made".to_owned());
        }
        for client in self.clients.values() {
            let served_us = client.workload.served_us();
            if served_us + SERVED_WITHIN_US < self.env.now_us {
                let image = self.quorum.image();
                let (topic, number) = client.workload.tp();
                let what = format!(
                    "serving: {} was last served at {:.3} s, healed since {:.3} s: {:?}",
                    client.workload.name(),
                    served_us as f64 / 1e6,
                    HEALED_US as f64 / 1e6,
                    image.partition(topic, number),
                );
                self.history.violate(&self.env, what);
            }
        }
    }

    fn replica(&self, id: BrokerId, tp: Tp) -> Option<Arc<Partition>> {
        let broker = self.brokers.values().find(|broker| broker.id == id)?;
        broker.process.as_ref()?.partitions.get(&tp).cloned()
    }

    /// Checks that after healing all replicas are in sync, and equal once nothing is written any more. The
    /// transactions that the clients leave open time out meanwhile.
    fn check_replicas(&mut self) {
        self.clients.clear();
        let leader = |tp: Tp| self.replica(self.quorum.image().partition(tp.0, tp.1)?.leader, tp);
        let backlogs = self.history.backlogs(&self.env, leader);
        let (end_us, until_us) = (self.env.now_us, self.env.now_us + QUIET_US);
        while let Some(event) = self.env.next(until_us) {
            self.handle(event);
            self.hear_decided();
        }
        // Damage that no node has read is not the cluster's fault.
        self.brokers.values_mut().for_each(|broker| broker.disk.restore());
        // The extra time for this check does not count.
        self.env.now_us = end_us;
        let topics: Vec<_> = self.quorum.image().topics().cloned().collect();
        for topic in &topics {
            for (number, partition) in topic.partitions() {
                if partition.isr.len() < partition.replicas.len().min(3) {
                    let what = format!("serving: {} {number} is not whole: {partition:?}", topic.name);
                    self.history.violate(&self.env, what);
                }
                let tp = (topic.id, number);
                let replicas = self.brokers.values().filter(|broker| partition.isr.contains(&broker.id));
                let replicas =
                    replicas.filter_map(|broker| Some((broker.address(), self.replica(broker.id, tp)?)));
                let replicas: Vec<_> = replicas.collect();
                self.history.compare_replicas(&mut self.env, tp, &replicas);
                if let Some((config, backlog)) = self.config.tier.zip(backlogs.get(&tp)) {
                    self.history.check_caught_up(&mut self.env, tp, &config, backlog, &replicas);
                }
            }
        }
        self.history.check_whole(&mut self.env);
    }
}
