//! Scripts for transaction shards. `#n` is the n-th request, and `7/2` is producer 7 at epoch 2. The id is `a` and the protocol V2 unless
//! an event says otherwise. Writes are committed immediately unless the script says `hold`; markers wait for `markers`.

mod ending;
mod exhaustion;
mod init;
mod loading;
mod memory;
mod partitions;
mod random;
mod shard;
mod storing;
mod timeouts;
mod turns;
mod waiting;
mod world;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_protocol::generated::ErrorCode;
use ottla_protocol::ids::ProducerId;
use ottla_protocol::wire::Str;
use ottla_test_support::script::{Words, compare};

use super::record::{read_key, read_transaction, record};
use super::transaction::Transaction;
use super::*;
use crate::machine::{Client, Machine, Now, RequestId, StateRecord, StoreError, StoreId};

const CONFIG: TransactionConfig = TransactionConfig { timeout_ms_max: 900_000, id_expiration_ms: 1_000_000 };
const TIMEOUT_MS: i32 = 10_000;
/// The wall clock when the monotonic one is 0.
const WALL_MS: i64 = 5_000_000;

#[track_caller]
fn check(text: &str) {
    let mut script = Script::default();
    compare(text, |event| script.run(event));
}

fn load(log: &[StateRecord], coordinator_epoch: i32, now: Now) -> TransactionShard {
    replayed(TransactionShard::new(CONFIG, coordinator_epoch), log, now)
}

fn replayed(mut shard: TransactionShard, log: &[StateRecord], now: Now) -> TransactionShard {
    for record in log {
        shard.replay(&record.key, record.value.as_deref(), None).unwrap();
    }
    assert_eq!(shard.loaded(now), []);
    shard
}

fn stored(shard: &TransactionShard) -> BTreeMap<Str, Transaction> {
    let busy = shard.entries.iter().filter_map(|(id, entry)| Some((id.clone(), entry.stored.clone()?)));
    busy.chain(shard.idle.transactions()).collect()
}

/// The record of an id whose producer has just been initialized.
fn initialized(id: &str, producer: Producer) -> StateRecord {
    let transaction = Transaction {
        owner: Str::default(),
        producer,
        last: None,
        next_id: None,
        state: State::Empty,
        version: TransactionVersion::V1,
        timeout_ms: TIMEOUT_MS,
        partitions: Partitions::new(),
        start_ms: -1,
        updated_ms: WALL_MS,
    };
    record(&id.into(), Some(&transaction))
}

struct Script {
    config: TransactionConfig,
    memory: Arc<TransactionMemory>,
    shard: TransactionShard,
    coordinator_epoch: i32,
    now: Now,
    last_request_id: u64,
    holds: bool,
    in_flight: VecDeque<(StoreId, Vec<StateRecord>)>,
    log: Vec<StateRecord>,
    attempts: Vec<MarkerAttempt>,
    out: Vec<String>,
}

impl Default for Script {
    fn default() -> Self {
        let memory = TransactionMemory::new(usize::MAX);
        Self {
            config: CONFIG,
            shard: TransactionShard::new(CONFIG, 0).within(memory.clone()),
            memory,
            coordinator_epoch: 0,
            now: Now { mono_ms: 0, wall_ms: WALL_MS },
            last_request_id: 0,
            holds: false,
            in_flight: VecDeque::new(),
            log: Vec::new(),
            attempts: Vec::new(),
            out: Vec::new(),
        }
    }
}

impl Script {
    fn run(&mut self, event: &str) -> Vec<String> {
        let (verb, words) = Words::parse(event);
        match verb {
            "init" | "fence" | "add" | "verify" | "commit" | "abort" => {
                self.last_request_id += 1;
                self.handle(self.last_request_id, request(verb, &words));
            }
            // `given 7/0` is an initialized producer, and with `to` one that has added these partitions.
            "given" => {
                self.log.push(initialized(words.text("id").unwrap_or("a"), producer(words.subject)));
                self.load();
                if words.text("to").is_some() {
                    self.handle(0, request("add", &words));
                    self.out.clear();
                }
            }
            "markers" => self.answer_attempt(&words),
            "hold" => self.holds = true,
            "stored" => self.finish(Ok(())),
            "fail" => self.finish(Err(StoreError::NotAvailable)),
            "at" => self.advance(words.subject.parse().unwrap()),
            "wall" => self.now.wall_ms += words.subject.parse::<i64>().unwrap(),
            "memory" => {
                self.memory = TransactionMemory::new(words.subject.parse().unwrap());
                self.load();
            }
            "reload" => {
                let actions = self.shard.resign();
                self.perform(actions);
                self.in_flight.clear();
                self.coordinator_epoch += 1;
                self.load();
                self.advance(self.now.mono_ms);
            }
            _ => panic!("unknown event {event}"),
        }
        assert_eq!(stored(&self.shard), stored(&load(&self.log, 0, self.now)), "after {event}");
        std::mem::take(&mut self.out)
    }

    fn load(&mut self) {
        let shard = TransactionShard::new(self.config.clone(), self.coordinator_epoch);
        self.shard = replayed(shard.within(self.memory.clone()), &self.log, self.now);
    }

    /// The reply to request 0 is not shown.
    fn handle(&mut self, number: u64, request: Request) {
        let actions = self.shard.handle(self.now, RequestId(number), &Client::default(), request);
        self.perform(actions);
    }

    /// Answers the last attempt, or the one with the `number`. A partition succeeds unless it is named with an error, or as `silent`.
    fn answer_attempt(&mut self, words: &Words<'_>) {
        let attempt = self.attempts[words.number("number", self.attempts.len()) - 1].clone();
        let results = each(&attempt.partitions).filter_map(|(topic, partition)| {
            let outcome = match words.text(&format!("{topic}-{partition}")) {
                None => Ok(()),
                Some("silent") => return None,
                Some(name) => {
                    Err((0..200).filter_map(ErrorCode::from_code).find(|code| code.name() == name).unwrap())
                }
            };
            Some(MarkerResult { topic: topic.clone(), partition, outcome })
        });
        let (results, transactional_id) = (results.collect(), attempt.transactional_id);
        self.handle(0, Request::MarkersWritten { transactional_id, attempt: attempt.id, results });
    }

    fn finish(&mut self, outcome: Result<(), StoreError>) {
        let (id, records) = self.in_flight.pop_front().expect("a write in flight");
        if outcome.is_ok() {
            self.log.extend(records);
        }
        let actions = self.shard.handle_stored(self.now, id, outcome);
        self.perform(actions);
    }

    fn advance(&mut self, mono_ms: i64) {
        loop {
            let due_ms = self.shard.next_deadline_ms().filter(|due_ms| *due_ms <= mono_ms);
            let passed_ms = due_ms.map_or(mono_ms, |due_ms| due_ms.max(self.now.mono_ms)) - self.now.mono_ms;
            assert!(passed_ms >= 0);
            self.now = Now { mono_ms: self.now.mono_ms + passed_ms, wall_ms: self.now.wall_ms + passed_ms };
            if due_ms.is_none() {
                return;
            }
            let actions = self.shard.tick_or_defer(self.now);
            self.perform(actions);
        }
    }

    fn perform(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Reply { request_id: RequestId(0), .. } => {}
                Action::Reply { request_id, reply } => {
                    self.out.push(format!("#{} {}", request_id.0, show_reply(&reply)))
                }
                Action::Store { id, records } => {
                    self.out.extend(records.iter().map(show_record));
                    self.in_flight.push_back((id, records));
                }
                Action::Tell(Event::WriteMarkers(attempt)) => {
                    self.out.push(show_attempt(&attempt));
                    self.attempts.push(attempt);
                }
                // It comes with each prepared record; the random schedules count it.
                Action::Tell(Event::Ended { .. }) => {}
                Action::Tell(Event::NoRoom { part, .. }) => self.out.push(format!("no room for {part:?}")),
                Action::Tell(Event::ExpiredEarly { transactional_id, owner }) => {
                    self.out.push(format!("{transactional_id} of {owner} has expired early"));
                }
                Action::Tell(event) => self.out.push(event.to_string()),
                Action::StoreInTransaction { .. } | Action::StoreMarker { .. } => panic!("{action:?}"),
            }
        }
        while !self.holds && !self.in_flight.is_empty() {
            self.finish(Ok(()));
        }
    }
}

fn request(verb: &str, words: &Words<'_>) -> Request {
    let transactional_id = Str::from(words.text("id").unwrap_or("a"));
    let spare_id = words.text("spare").map(|id| ProducerId(id.parse().unwrap()));
    let current = Some(words.subject).filter(|text| !text.is_empty()).map(producer);
    if verb == "fence" {
        return Request::Fence { transactional_id, spare_id };
    }
    if verb == "init" {
        return Request::Init {
            transactional_id,
            owner: words.text("by").unwrap_or_default().into(),
            timeout_ms: words.number("timeout", TIMEOUT_MS),
            current,
            spare_id,
        };
    }
    let producer = current.unwrap();
    let version = if words.number("v", 2) == 2 { TransactionVersion::V2 } else { TransactionVersion::V1 };
    let mut partitions = Partitions::new();
    for (topic, index) in words.list("to", ',').map(|name| name.split_once('-').unwrap()) {
        partitions.entry(topic.into()).or_default().insert(index.parse().unwrap());
    }
    match verb {
        "add" => Request::AddPartitions { transactional_id, producer, partitions, version },
        "verify" => Request::Verify { transactional_id, producer, partitions },
        _ => Request::End { transactional_id, producer, is_commit: verb == "commit", version, spare_id },
    }
}

fn producer(text: &str) -> Producer {
    let (id, epoch) = text.split_once('/').unwrap();
    Producer { id: ProducerId(id.parse().unwrap()), epoch: epoch.parse().unwrap() }
}

fn each(partitions: &Partitions) -> impl Iterator<Item = (&Str, i32)> {
    partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic, *index)))
}

fn show_producer(producer: Producer) -> String {
    format!("{}/{}", producer.id, producer.epoch)
}

/// With a space before each.
fn show_partitions(partitions: &Partitions) -> String {
    each(partitions).map(|(topic, index)| format!(" {topic}-{index}")).collect()
}

fn show_reply(reply: &Reply) -> String {
    match reply {
        Reply::Producer(producer) => show_producer(*producer),
        Reply::Done => "done".into(),
        Reply::NotAdded(partitions) => format!("not added{}", show_partitions(partitions)),
        Reply::NeedsProducerId => "needs an id".into(),
        Reply::Refused(code) => code.name().into(),
    }
}

fn show_record(record: &StateRecord) -> String {
    let id = read_key(&record.key).unwrap().unwrap();
    let Some(value) = &record.value else { return format!("remove {id}") };
    let Transaction { state, producer, last, next_id, partitions, .. } = read_transaction(value).unwrap();
    let last = last.map(|last| format!(" last={}", show_producer(last))).unwrap_or_default();
    let next = next_id.map(|next| format!(" next={next}")).unwrap_or_default();
    format!(
        "store {id} {} {}{last}{next}{}",
        state.name(),
        show_producer(producer),
        show_partitions(&partitions)
    )
}

fn show_attempt(MarkerAttempt { marker, partitions, .. }: &MarkerAttempt) -> String {
    let Marker { producer, is_commit, coordinator_epoch, version } = *marker;
    let (result, producer) = (if is_commit { "commit" } else { "abort" }, show_producer(producer));
    format!(
        "mark {result} {producer} {version:?} coordinator={coordinator_epoch}{}",
        show_partitions(partitions)
    )
}
