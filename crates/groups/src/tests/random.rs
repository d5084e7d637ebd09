//! Random schedules: clients that join, sync, commit, fall silent, leave and return, and writes that fail. The invariants are checked
//! after every event.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_test_support::by_tier;
use ottla_test_support::script::Rng;

use super::notation::{assignment, subscription};
use super::*;
use crate::classic::{ClassicGroup, State};
use crate::record::{Key, read_key};

const STEPS: usize = 120;
const CLIENTS: usize = 5;
const PARTITIONS: i32 = 4;
const GROUP: &str = "g";

/// The state of a client.
#[derive(Clone, Default)]
struct Consumer {
    instance_id: Option<Str>,
    member_id: Str,
    generation: i32,
    /// The members, when it is the leader and has to send an assignment.
    assigns: Option<Vec<Str>>,
    joined: bool,
    synced: bool,
    waits: Option<u64>,
}

enum PendingRequest {
    Join(usize),
    Sync(usize),
    Commit { partition: i32, offset: i64 },
    Heartbeat(usize),
    Leave,
}

struct World {
    seed: u64,
    rng: Rng,
    shard: GroupShard,
    mono_ms: i64,
    clients: Vec<Consumer>,
    open: BTreeMap<u64, PendingRequest>,
    last_request_id: u64,
    writes: VecDeque<(StoreId, Vec<StateRecord>)>,
    log: Vec<StateRecord>,
    /// The offsets that were answered as committed.
    committed: BTreeMap<i32, i64>,
    /// The owner of each partition in each generation.
    given: BTreeMap<(i32, i32), Str>,
    /// The last failed write of the group itself: without a later one the log is outdated.
    failed: Option<StoreId>,
    /// Whether the log refuses some writes, even while others are in flight.
    refuses: bool,
    stable_seen: usize,
    size_max: usize,
    /// The requests with their error codes, in the order of the responses.
    history: Vec<(u64, i16)>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let delay = [0, 50, 300][rng.below(3) as usize];
        let size_max = 3 + rng.below(3) as usize;
        let config = GroupConfig {
            initial_rebalance_delay_ms: delay,
            session_timeout_ms_min: 1,
            size_max,
            ..GroupConfig::default()
        };
        let clients = (0..CLIENTS).map(|i| Consumer {
            instance_id: (i % 3 == 0).then(|| format!("i{i}").into()),
            ..Consumer::default()
        });
        let clients = clients.collect();
        Self {
            seed,
            rng,
            shard: GroupShard::new(config),
            mono_ms: 0,
            clients,
            open: BTreeMap::new(),
            last_request_id: 0,
            writes: VecDeque::new(),
            log: Vec::new(),
            committed: BTreeMap::new(),
            given: BTreeMap::new(),
            failed: None,
            refuses: true,
            size_max,
            stable_seen: 0,
            history: Vec::new(),
        }
    }

    fn now(&self) -> Now {
        Now { mono_ms: self.mono_ms, wall_ms: WALL_MS + self.mono_ms }
    }

    fn step(&mut self) {
        let who = self.rng.below(CLIENTS as u64) as usize;
        match self.rng.below(60) {
            0 => self.join(who),
            1 => self.sync(who),
            2 => self.commit(who),
            3 => self.heartbeat(who),
            4 => self.leave(who),
            // The client falls silent and starts over, a static one with its instance id.
            5 => {
                let instance_id = self.clients[who].instance_id.clone();
                self.clients[who] = Consumer { instance_id, ..Consumer::default() };
            }
            6 => self.pass(400),
            7 => self.finish(Err(StoreError::NotAvailable)),
            _ => self.go_on(who),
        }
        self.check();
    }

    /// The next step of a well-behaved client.
    fn go_on(&mut self, who: usize) {
        let client = &self.clients[who];
        if client.waits.is_some_and(|request_id| self.open.contains_key(&request_id)) {
            if self.writes.is_empty() {
                self.pass(60);
            } else {
                self.finish(Ok(()));
            }
        } else if !client.joined {
            self.join(who);
        } else if !client.synced {
            self.sync(who);
        } else if self.rng.below(3) == 0 {
            self.commit(who);
        } else {
            self.heartbeat(who);
        }
    }

    fn pass(&mut self, end_ms: u64) {
        let until_ms = self.mono_ms + self.rng.below(end_ms) as i64;
        self.advance(until_ms);
    }

    fn send(&mut self, request: Request, pending: PendingRequest) {
        self.last_request_id += 1;
        self.open.insert(self.last_request_id, pending);
        let actions =
            self.shard.handle(self.now(), RequestId(self.last_request_id), &Client::default(), request);
        self.take(actions);
    }

    fn join(&mut self, who: usize) {
        let client = &self.clients[who];
        let both = self.rng.below(4) == 0;
        let names = if both { &["range", "sticky"][..] } else { &["range"] };
        let protocols = names.iter().map(|name| JoinGroupRequestProtocol {
            name: (*name).into(),
            metadata: subscription("t"),
            ..Default::default()
        });
        let request = JoinGroupRequest {
            group_id: GROUP.into(),
            member_id: client.member_id.clone(),
            group_instance_id: client.instance_id.clone(),
            session_timeout_ms: 500,
            rebalance_timeout_ms: 700,
            protocol_type: "consumer".into(),
            protocols: protocols.collect(),
            ..JoinGroupRequest::default()
        };
        let version = [3, 4, 8, 9][self.rng.below(4) as usize];
        let new_member_id = format!("c{who}-{}", self.last_request_id).into();
        self.clients[who].waits = Some(self.last_request_id + 1);
        self.send(Request::join(request, version, new_member_id), PendingRequest::Join(who));
    }

    fn sync(&mut self, who: usize) {
        if !self.clients[who].joined {
            return;
        }
        let client = self.clients[who].clone();
        let mut assignments = Vec::new();
        if let Some(members) = &client.assigns {
            let turn = self.rng.below(members.len() as u64) as i32;
            for (index, member) in members.iter().enumerate() {
                let mine = |p: &i32| (p + turn) as usize % members.len() == index;
                let names: Vec<_> = (0..PARTITIONS).filter(mine).map(|p| format!("t-{p}")).collect();
                assignments.push(SyncGroupRequestAssignment {
                    member_id: member.clone(),
                    assignment: assignment(&names.join(",")),
                    ..Default::default()
                });
            }
        }
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: client.generation,
            member_id: client.member_id,
            group_instance_id: client.instance_id,
            assignments,
            ..SyncGroupRequest::default()
        };
        self.clients[who].waits = Some(self.last_request_id + 1);
        self.send(Request::sync(request), PendingRequest::Sync(who));
    }

    fn commit(&mut self, who: usize) {
        let client = self.clients[who].clone();
        let simple = self.rng.below(4) == 0;
        let partition_index = self.rng.below(PARTITIONS as u64) as i32;
        let committed_offset = self.last_request_id as i64;
        let topic = OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition {
                partition_index,
                committed_offset,
                ..OffsetCommitRequestPartition::default()
            }],
            ..OffsetCommitRequestTopic::default()
        };
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: if simple { -1 } else { client.generation },
            member_id: if simple { Str::default() } else { client.member_id },
            group_instance_id: client.instance_id.filter(|_| !simple),
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        };
        let pending = PendingRequest::Commit { partition: partition_index, offset: committed_offset };
        self.send(Request::Commit { request, version: 8 }, pending);
    }

    fn heartbeat(&mut self, who: usize) {
        let client = &self.clients[who];
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: client.generation,
            member_id: client.member_id.clone(),
            group_instance_id: client.instance_id.clone(),
            ..HeartbeatRequest::default()
        };
        self.send(Request::Heartbeat(request), PendingRequest::Heartbeat(who));
    }

    fn leave(&mut self, who: usize) {
        let client = &self.clients[who];
        let member = MemberIdentity {
            member_id: client.member_id.clone(),
            group_instance_id: client.instance_id.clone(),
            ..MemberIdentity::default()
        };
        let request = LeaveGroupRequest {
            group_id: GROUP.into(),
            members: vec![member],
            ..LeaveGroupRequest::default()
        };
        self.send(Request::Leave { request, version: 5 }, PendingRequest::Leave);
    }

    fn advance(&mut self, until_ms: i64) {
        while let Some(at_ms) = self.shard.next_deadline_ms().filter(|at_ms| *at_ms <= until_ms) {
            self.mono_ms = at_ms.max(self.mono_ms);
            let actions = self.shard.tick(self.now());
            self.take(actions);
        }
        self.mono_ms = until_ms;
    }

    fn finish(&mut self, outcome: Result<(), StoreError>) {
        if let Some((id, records)) = self.writes.pop_front() {
            self.tell(id, records, outcome);
        }
    }

    fn tell(&mut self, id: StoreId, records: Vec<StateRecord>, outcome: Result<(), StoreError>) {
        let about_group = records.iter().any(|record| matches!(read_key(&record.key), Ok(Key::Group(_))));
        if about_group && self.failed < Some(id) {
            self.failed = outcome.is_err().then_some(id);
        }
        if outcome.is_ok() {
            self.log.extend(records);
        }
        let actions = self.shard.handle_stored(self.now(), id, outcome);
        self.take(actions);
    }

    fn take(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Store { id, records } => {
                    assert!(!records.is_empty(), "seed {}", self.seed);
                    if self.refuses && self.rng.below(40) == 0 {
                        self.tell(id, records, Err(StoreError::NotAvailable));
                    } else {
                        self.writes.push_back((id, records));
                    }
                }
                Action::StoreInTransaction { .. } | Action::StoreMarker { .. } => {
                    unreachable!("transactions have schedules of their own")
                }
                Action::Tell(_) => {}
                Action::Reply { request_id, reply } => {
                    let pending = self.open.remove(&request_id.0);
                    let pending = pending.unwrap_or_else(|| panic!("seed {}: answered twice", self.seed));
                    self.answered(request_id.0, pending, reply);
                }
            }
        }
    }

    fn answered(&mut self, request_id: u64, pending: PendingRequest, reply: Reply) {
        match (pending, reply) {
            (PendingRequest::Join(who), Reply::Join(response)) => {
                self.history.push((request_id, response.error_code));
                if self.clients[who].waits == Some(request_id) {
                    self.joined(who, &response);
                }
            }
            (PendingRequest::Sync(who), Reply::Sync(response)) => {
                self.history.push((request_id, response.error_code));
                if response.error_code != 0 {
                    if self.clients[who].waits == Some(request_id) {
                        self.turned_away(who, response.error_code);
                    }
                    return;
                }
                let names = notation::partitions_text(&response.assignment);
                let owned: Vec<i32> = names
                    .split(',')
                    .filter(|name| !name.is_empty())
                    .map(|name| partition_name(name).1)
                    .collect();
                let client = &mut self.clients[who];
                if client.waits == Some(request_id) {
                    client.synced = true;
                    let (generation, member_id) = (client.generation, client.member_id.clone());
                    self.note_owned(generation, &member_id, &owned);
                }
            }
            (PendingRequest::Commit { partition, offset }, Reply::Commit(response)) => {
                if response.topics[0].partitions[0].error_code == 0 {
                    self.committed.insert(partition, offset);
                }
            }
            (PendingRequest::Heartbeat(who), Reply::Heartbeat(response)) => {
                self.history.push((request_id, response.error_code));
                if response.error_code != 0 {
                    self.turned_away(who, response.error_code);
                }
            }
            (PendingRequest::Leave, Reply::Leave(_)) => {}
            (_, reply) => panic!("seed {}: {reply:?} does not answer the request", self.seed),
        }
    }

    /// The client joins again, as the same member if it still is one.
    fn turned_away(&mut self, who: usize, code: i16) {
        let client = &mut self.clients[who];
        client.joined = false;
        let lost = [ErrorCode::UnknownMemberId, ErrorCode::FencedInstanceId].map(ErrorCode::code);
        if lost.contains(&code) {
            client.member_id = Str::default();
        }
    }

    fn joined(&mut self, who: usize, response: &ottla_protocol::generated::join_group::JoinGroupResponse) {
        let client = &mut self.clients[who];
        client.joined = response.error_code == 0;
        client.synced = false;
        let code = ErrorCode::from_code(response.error_code).expect("a code of the table");
        match code {
            ErrorCode::None => {
                client.member_id = response.member_id.clone();
                client.generation = response.generation_id;
                let assigns = response.leader == response.member_id && !response.skip_assignment;
                client.assigns =
                    assigns.then(|| response.members.iter().map(|m| m.member_id.clone()).collect());
                assert!(
                    !assigns || !response.members.is_empty(),
                    "seed {}: a leader without members",
                    self.seed
                );
            }
            ErrorCode::MemberIdRequired => client.member_id = response.member_id.clone(),
            ErrorCode::RebalanceInProgress => {}
            _ => client.member_id = Str::default(),
        }
    }

    /// A static member may be replaced by its next member id. Otherwise a partition has one owner in each generation.
    fn note_owned(&mut self, generation: i32, member_id: &Str, owned: &[i32]) {
        for partition in owned {
            let old = self.given.insert((generation, *partition), member_id.clone());
            let same_client = |old: &Str| old.split('-').next() == member_id.split('-').next();
            assert!(
                old.as_ref().is_none_or(same_client),
                "seed {}: partition {partition} of generation {generation} has {old:?} and {member_id}",
                self.seed
            );
        }
    }

    fn check(&mut self) {
        let seed = self.seed;
        for partition in 0..PARTITIONS {
            let is = self.offset_of(&self.shard, partition);
            let said = self.committed.get(&partition).copied();
            assert_eq!(is, said, "seed {seed}: partition {partition} has an offset that was not committed");
        }
        let Some(group) = classic_of(&self.shard) else { return };
        let is_rebalancing = group.state == State::PreparingRebalance;
        assert!(is_rebalancing || group.members.len() <= self.size_max, "seed {seed}: too many members");
        if group.state == State::Stable {
            self.stable_seen += 1;
            let mut owned = BTreeMap::new();
            for member in group.members.in_order() {
                let names = notation::partitions_text(&member.assignment);
                for name in names.split(',').filter(|name| !name.is_empty()) {
                    let old = owned.insert(name.to_owned(), &member.id);
                    assert_eq!(old, None, "seed {seed}: {name} is owned twice");
                }
            }
            assert_eq!(owned.len(), PARTITIONS as usize, "seed {seed}: not all owned: {owned:?}");
        }
    }

    fn offset_of(&self, shard: &GroupShard, partition: i32) -> Option<i64> {
        let group = shard.groups.get(GROUP)?;
        group.core.offsets.get("t", partition).map(|offset| offset.offset)
    }

    /// Ends the faults: all writes succeed, and time advances until no request waits. Then the log must have the same state as the shard.
    fn settle(&mut self) {
        self.refuses = false;
        for _ in 0..200 {
            while !self.writes.is_empty() {
                self.finish(Ok(()));
                self.check();
            }
            let Some(at_ms) = self.shard.next_deadline_ms() else { break };
            self.advance(at_ms);
            self.check();
        }
        assert!(self.open.is_empty(), "seed {}: {} requests are not answered", self.seed, self.open.len());
        assert_eq!(members_count(&self.shard), 0, "seed {}: silent members are removed", self.seed);
        self.compare_with_log();
    }

    fn compare_with_log(&self) {
        let mut other = GroupShard::new(GroupConfig::default());
        for record in &self.log {
            other.replay(&record.key, record.value.as_deref(), None).unwrap();
        }
        let seed = self.seed;
        for partition in 0..PARTITIONS {
            let (live, replayed) =
                (self.offset_of(&self.shard, partition), self.offset_of(&other, partition));
            assert_eq!(live, replayed, "seed {seed}: partition {partition}");
        }
        if self.failed.is_some() {
            return;
        }
        let Some(group) = classic_of(&self.shard).filter(|group| group.recorded) else { return };
        if matches!(group.state, State::Stable | State::Empty) {
            assert_eq!(describe_of(&self.shard), describe_of(&other), "seed {seed}");
            assert_eq!(Some(group.generation), classic_of(&other).map(|g| g.generation), "seed {seed}");
        }
    }
}

fn classic_of(shard: &GroupShard) -> Option<&ClassicGroup> {
    Some(shard.groups.get(GROUP)?.kind.classic().unwrap())
}

fn describe_of(shard: &GroupShard) -> ottla_protocol::generated::describe_groups::DescribedGroup {
    shard.describe(GROUP, 6)
}

#[test]
fn whatever_clients_do_the_rules_hold() {
    let mut stable_seen = 0;
    let mut histories = BTreeSet::new();
    let seeds = by_tier(200, 2000);
    for seed in 1..=seeds {
        let mut world = World::new(seed);
        for step in 0..STEPS {
            world.step();
            if step % 10 == 0 && world.writes.is_empty() {
                world.compare_with_log();
            }
        }
        world.settle();
        stable_seen += world.stable_seen;
        histories.insert(world.history);
    }
    println!("{seeds} seeds, {} different histories, stable after {stable_seen} events", histories.len());
    assert!(histories.len() as u64 > seeds * 9 / 10, "the schedules are too much alike");
    assert!(stable_seen as u64 > seeds * 5, "the schedules hardly ever get anywhere");
}
