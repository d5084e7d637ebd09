//! Random schedules: applications that compete for ids, requests and markers that are lost, late or repeated, writes that fail, and
//! reloads in every state. Epochs begin near their end. Only V2 requests and markers are late, since V1 has no defence against that.

use std::collections::BTreeSet;

use ottla_test_support::script::Rng;

use super::world::{Application, Step, Tag, Topic};
use super::*;

const SEEDS: u64 = 500;
const STEPS: usize = 1000;

/// A request, as the state in which an application sent it.
#[derive(Clone)]
struct Sent {
    index: usize,
    by: Application,
    /// The partition's count of markers when the verification began.
    markers_count: u64,
}

/// What the schedules have reached.
#[derive(Debug, Default)]
struct Reached {
    commits: usize,
    timeouts: usize,
    replaced_ids: usize,
    reloaded_in: BTreeSet<State>,
}

struct Run<'a> {
    rng: Rng,
    shard: TransactionShard,
    memory: Arc<TransactionMemory>,
    coordinator_epoch: i32,
    now: Now,
    log: Vec<StateRecord>,
    in_flight: VecDeque<(StoreId, Vec<StateRecord>)>,
    /// Ids whose last record is in the log although the shard was told that it failed.
    in_doubt: BTreeSet<Str>,
    applications: Vec<Application>,
    network: Vec<Sent>,
    /// `None` for the results of markers.
    waiting: BTreeMap<RequestId, Option<Sent>>,
    attempts: Vec<MarkerAttempt>,
    topic: Topic,
    /// For request ids and spare producer ids.
    number: u64,
    owners: BTreeMap<Producer, usize>,
    wanted_commits: BTreeSet<Tag>,
    /// The answer to a transaction's End.
    acknowledged: BTreeMap<Tag, (bool, Producer)>,
    /// Whether a transaction was committed, by its first marker.
    marked: BTreeMap<Tag, bool>,
    reached: &'a mut Reached,
}

impl<'a> Run<'a> {
    fn new(seed: u64, reached: &'a mut Reached) -> Self {
        let mut rng = Rng::new(seed);
        let now = Now { mono_ms: 0, wall_ms: WALL_MS };
        let log =
            vec![initialized("a", Producer { id: ProducerId(0), epoch: i16::MAX - 2 - rng.below(8) as i16 })];
        let applications = ["a", "a", "b"].into_iter().zip(0..).map(|(id, index)| Application {
            transactional_id: id.into(),
            version: if rng.below(3) == 0 { TransactionVersion::V1 } else { TransactionVersion::V2 },
            producer: None,
            tag: index * 1_000_000,
            step: Step::Init,
            serial: 0,
        });
        let memory = TransactionMemory::new(usize::MAX);
        Self {
            applications: applications.collect(),
            rng,
            shard: replayed(TransactionShard::new(CONFIG, 0).within(memory.clone()), &log, now),
            memory,
            coordinator_epoch: 0,
            now,
            log,
            in_flight: VecDeque::new(),
            in_doubt: BTreeSet::new(),
            network: Vec::new(),
            waiting: BTreeMap::new(),
            attempts: Vec::new(),
            topic: Topic::new(),
            number: 0,
            owners: BTreeMap::new(),
            wanted_commits: BTreeSet::new(),
            acknowledged: BTreeMap::new(),
            marked: BTreeMap::new(),
            reached,
        }
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.rng.below(count) == 0
    }

    fn pick(&mut self, count: usize) -> usize {
        self.rng.below(count as u64) as usize
    }

    fn step(&mut self) {
        match self.rng.below(200) {
            0..30 => self.send(0),
            // The rival is rare, or no transaction would be finished.
            30..32 => self.send(1),
            32..45 => self.send(2),
            45..95 if !self.network.is_empty() => {
                let index = self.pick(self.network.len());
                let sent = self.network.swap_remove(index);
                if sent.by.version == TransactionVersion::V2 && self.one_in(4) {
                    self.network.push(sent.clone());
                }
                if !self.one_in(10) {
                    self.deliver(sent, None);
                }
            }
            95..150 => self.finish_write(true),
            150..175 => self.write_markers(true),
            175..196 => {
                let most_ms = if self.one_in(15) { 20_000 } else { 100 };
                let passed_ms = self.rng.below(most_ms) as i64;
                self.pass(passed_ms);
            }
            196 if self.one_in(10) => self.now.wall_ms += self.rng.below(4_000_000) as i64 - 2_000_000,
            197..200 => self.reload(),
            _ => {}
        }
    }

    fn send(&mut self, index: usize) {
        let is_under_way =
            self.network.iter().chain(self.waiting.values().flatten()).any(|sent| sent.index == index);
        if is_under_way && (self.applications[index].version == TransactionVersion::V1 || !self.one_in(4)) {
            return;
        }
        if self.one_in(25) {
            self.applications[index].give_up();
        }
        let by = self.applications[index].clone();
        if by.step == (Step::End { is_commit: true }) {
            self.wanted_commits.insert(by.tag);
        }
        self.network.push(Sent { index, by, markers_count: 0 });
    }

    fn deliver(&mut self, mut sent: Sent, spare_id: Option<ProducerId>) {
        if let (Step::Produce(index), Some(producer)) = (sent.by.step, sent.by.producer) {
            sent.markers_count = self.topic.entry((index, producer.id)).or_default().markers_count;
        }
        self.handle(sent.by.request(spare_id), Some(sent));
    }

    fn handle(&mut self, request: Request, sent: Option<Sent>) {
        self.number += 1;
        self.waiting.insert(RequestId(self.number), sent);
        let actions = self.shard.handle(self.now, RequestId(self.number), &Client::default(), request);
        self.perform(actions);
    }

    fn perform(&mut self, actions: Vec<Action>) {
        let mut replies = Vec::new();
        let mut refused = Vec::new();
        for action in actions {
            match action {
                Action::Reply { request_id, reply } => {
                    replies.extend(
                        self.waiting.remove(&request_id).expect("one reply").map(|sent| (sent, reply)),
                    );
                }
                Action::Store { id, .. } if self.one_in(30) => refused.push(id),
                Action::Store { id, records } => self.in_flight.push_back((id, records)),
                Action::Tell(Event::WriteMarkers(attempt)) => {
                    self.attempts.retain(|old| {
                        old.marker.version == TransactionVersion::V2
                            || old.transactional_id != attempt.transactional_id
                    });
                    self.attempts.push(attempt);
                }
                Action::Tell(Event::Ended { is_commit, .. }) => {
                    self.reached.commits += usize::from(is_commit)
                }
                Action::Tell(Event::TimedOut { .. }) => self.reached.timeouts += 1,
                Action::Tell(Event::MarkersOverdue { .. }) => {}
                Action::Tell(Event::NoRoom { .. } | Event::ExpiredEarly { .. }) => panic!("{action:?}"),
                Action::StoreInTransaction { .. } | Action::StoreMarker { .. } => panic!("{action:?}"),
            }
        }
        for id in refused {
            let actions = self.shard.handle_stored(self.now, id, Err(StoreError::NotAvailable));
            self.perform(actions);
        }
        replies.into_iter().for_each(|(sent, reply)| self.answered(sent, &reply));
    }

    fn answered(&mut self, sent: Sent, reply: &Reply) {
        use ErrorCode::{ConcurrentTransactions, CoordinatorNotAvailable, NotCoordinator};
        let Sent { index, ref by, markers_count } = sent;
        let has_succeeded = match (reply, by.step, by.producer) {
            (Reply::NeedsProducerId, ..) => return self.deliver(sent, Some(ProducerId(self.number as i64))),
            (Reply::Refused(ConcurrentTransactions | CoordinatorNotAvailable | NotCoordinator), ..) => return,
            (Reply::Refused(_) | Reply::NotAdded(_), ..) => false,
            (Reply::Done, Step::Produce(partition), Some(producer)) => self
                .topic
                .entry((partition, producer.id))
                .or_default()
                .append(producer.epoch, by.tag, markers_count),
            (Reply::Done, ..) => true,
            (&Reply::Producer(given), step, before) => {
                assert!(given.epoch < i16::MAX);
                assert_eq!(
                    *self.owners.entry(given).or_insert(index),
                    index,
                    "two applications are {given:?}"
                );
                if let Step::End { is_commit } = step {
                    assert_eq!(
                        *self.acknowledged.entry(by.tag).or_insert((is_commit, given)),
                        (is_commit, given)
                    );
                    assert_eq!(before == Some(given), by.version == TransactionVersion::V1);
                    self.reached.replaced_ids +=
                        usize::from(before.is_some_and(|before| before.id != given.id));
                }
                true
            }
        };
        let is_heard = !self.one_in(10) && self.applications[index].serial == by.serial;
        match (is_heard, has_succeeded) {
            (true, true) => self.applications[index].succeed(reply, &mut self.rng),
            (true, false) => self.applications[index].give_up(),
            (false, _) => {}
        }
    }

    fn finish_write(&mut self, has_faults: bool) {
        let Some((id, records)) = self.in_flight.pop_front() else { return };
        let fails = has_faults && self.one_in(10);
        if !fails || self.one_in(2) {
            let transactional_id = read_key(&records[0].key).unwrap().unwrap();
            self.in_doubt.remove(&transactional_id);
            self.in_doubt.extend(fails.then_some(transactional_id));
            self.log.retain(|old| old.key != records[0].key);
            self.log.extend(records);
        }
        let actions = self.shard.handle_stored(
            self.now,
            id,
            if fails { Err(StoreError::NotAvailable) } else { Ok(()) },
        );
        self.perform(actions);
        let replayed = load(&self.log, 0, self.now);
        let [mut held, mut logged] = [&self.shard, &replayed].map(stored);
        for all in [&mut held, &mut logged] {
            all.retain(|id, _| !self.in_doubt.contains(id));
        }
        assert_eq!(held, logged);
    }

    fn write_markers(&mut self, has_faults: bool) {
        if self.attempts.is_empty() {
            return;
        }
        let index = self.pick(self.attempts.len());
        let attempt = self.attempts.swap_remove(index);
        if has_faults && attempt.marker.version == TransactionVersion::V2 && self.one_in(3) {
            self.attempts.push(attempt.clone());
        }
        let MarkerAttempt { id, transactional_id, marker, partitions } = attempt;
        let mut results = Vec::new();
        for (topic, partition) in each(&partitions) {
            let ended = if has_faults && self.one_in(8) {
                Err(ErrorCode::NotLeaderOrFollower)
            } else {
                self.topic.entry((partition, marker.producer.id)).or_default().mark(&marker)
            };
            if let Ok(Some(tag)) = ended {
                assert_eq!(
                    *self.marked.entry(tag).or_insert(marker.is_commit),
                    marker.is_commit,
                    "{tag} is torn"
                );
                assert!(
                    !marker.is_commit || self.wanted_commits.contains(&tag),
                    "{tag} is committed unasked"
                );
            }
            results.push(MarkerResult { topic: topic.clone(), partition, outcome: ended.map(drop) });
        }
        if !has_faults || !self.one_in(20) {
            self.handle(Request::MarkersWritten { transactional_id, attempt: id, results }, None);
        }
    }

    fn pass(&mut self, passed_ms: i64) {
        self.now = Now { mono_ms: self.now.mono_ms + passed_ms, wall_ms: self.now.wall_ms + passed_ms };
        let actions = self.shard.tick_or_defer(self.now);
        self.perform(actions);
        assert!(self.shard.next_deadline_ms().is_none_or(|due_ms| due_ms > self.now.mono_ms));
    }

    /// Some of the writes in flight survive.
    fn reload(&mut self) {
        let actions = self.shard.resign();
        self.perform(actions);
        assert!(self.waiting.is_empty());
        let kept = self.pick(self.in_flight.len() + 1);
        self.log.extend(self.in_flight.drain(..).take(kept).flat_map(|(_, records)| records));
        self.in_doubt.clear();
        self.attempts.retain(|attempt| attempt.marker.version == TransactionVersion::V2);
        // A broker may also load again in the same epoch.
        self.coordinator_epoch += self.rng.below(2) as i32;
        self.now.mono_ms += 1;
        let shard = TransactionShard::new(CONFIG, self.coordinator_epoch).within(self.memory.clone());
        self.shard = replayed(shard, &self.log, self.now);
        self.reached.reloaded_in.extend(self.shard.list(None).map(|view| view.state));
    }

    /// Without applications every transaction ends as it was acknowledged, and then every id expires.
    fn settle(&mut self) {
        for _ in 0..1000 {
            if !self.in_flight.is_empty() {
                self.finish_write(false);
            } else if !self.attempts.is_empty() {
                self.write_markers(false);
            } else if let Some(due_ms) = self.shard.next_deadline_ms() {
                self.pass((due_ms - self.now.mono_ms).max(0));
            }
        }
        assert!(self.waiting.is_empty());
        assert!(self.topic.values().all(|state| state.open.is_none()), "a transaction hangs");
        for (tag, (is_commit, _)) in &self.acknowledged {
            assert_eq!(
                self.marked.get(tag).copied().unwrap_or(false),
                *is_commit,
                "{tag} was acknowledged otherwise"
            );
        }
        assert_eq!((self.shard.counts(), self.memory.held_bytes()), (TransactionCounts::default(), 0));
    }
}

#[test]
fn transactions_are_atomic_and_end_under_random_faults() {
    let mut reached = Reached::default();
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut run = Run::new(seed, &mut reached);
        (0..STEPS).for_each(|_| run.step());
        run.settle();
    }
    println!("{SEEDS} seeds: {reached:?}");
    assert!(reached.commits > 1000 && reached.timeouts > 100 && reached.replaced_ids > 50, "{reached:?}");
    assert_eq!(reached.reloaded_in.len(), 6);
}
