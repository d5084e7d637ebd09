//! Clients: they look up leaders, send requests, wait, retry, and remember the answers.

mod committer;
mod consumer;
mod consumer_member;
mod copier;
mod deleter;
mod member;
mod producer;
mod promoter;
mod reader;
mod share_member;
mod source;
mod transactor;

use std::collections::BTreeMap;

use ottla_protocol::ids::LeaderEpoch;

use crate::env::{ANSWER_TIMEOUT_US, Env};
use crate::history::History;
use crate::message::{Address, ClientAnswer, ClientRequest, Correlation, Message, Timer, Tp};

pub(crate) use committer::Committer;
pub(crate) use consumer::Consumer;
pub(crate) use consumer_member::ConsumerMember;
pub(crate) use copier::Copier;
pub(crate) use deleter::Deleter;
pub(crate) use member::Member;
pub(crate) use producer::{IN_FLIGHT_MAX, Producer};
pub(crate) use promoter::Promoter;
pub(crate) use reader::Reader;
pub(crate) use share_member::{SHARE_MEMBERS, ShareMember, share_key};
pub(crate) use transactor::{Places, TRANSACTIONAL_IDS, Transactor};

/// The groups that clients use.
pub(crate) const GROUPS: &[&str] = &["solo", "team", consumer_member::GROUP, transactor::GROUP];

/// What a client does. It sends requests, and continues when all have been answered or have timed out.
pub(crate) trait Workload {
    /// The partition for the next request.
    fn tp(&self) -> Tp;
    /// The next request to the leader of that partition in this epoch.
    fn request(&mut self, env: &mut Env, epoch: LeaderEpoch) -> ClientRequest;
    /// Its request for the leaders. Readers keep the real ones.
    fn metadata_request(&self) -> ClientRequest {
        ClientRequest::Metadata
    }
    /// Tells the history what that request has changed.
    fn sent(&mut self, _history: &mut History) {}
    /// Further requests, which are sent immediately after it.
    fn requests_behind(&self) -> Vec<ClientRequest> {
        Vec::new()
    }
    /// The time by which each of those arrives later than the one before it.
    fn gap_us(&self, _env: &mut Env) -> u64 {
        0
    }
    /// Handles an answer. Returns how long to pause after the last one, and whether to look up the leader again.
    fn answer(&mut self, env: &mut Env, history: &mut History, answer: ClientAnswer) -> NextAction;
    /// How long it waits for the answers to the requests that it has just made.
    fn timeout_us(&self, _env: &mut Env) -> u64 {
        ANSWER_TIMEOUT_US
    }
    /// Called when a request was not answered in time.
    fn timed_out(&mut self, _env: &mut Env) {}
    /// When a request last succeeded.
    fn served_us(&self) -> u64;
    /// Its name in messages.
    fn name(&self) -> String;
}

/// What a client does after an answer.
pub(crate) struct NextAction {
    pub pause_us: u64,
    pub look_again: bool,
}

impl NextAction {
    fn after(pause_us: u64) -> Self {
        Self { pause_us, look_again: false }
    }

    fn look_again(env: &mut Env) -> Self {
        Self { pause_us: env.random.between(20_000, 100_000), look_again: true }
    }
}

/// A client with its connection.
pub(crate) struct Client {
    address: Address,
    brokers: u32,
    pub workload: Box<dyn Workload>,
    leaders: BTreeMap<Tp, (Address, LeaderEpoch)>,
    must_look: bool,
    /// The broker that was asked last, and whether that has timed out. As in real clients, another one is then asked for metadata.
    last_asked: (Address, bool),
    /// Brokers are asked for metadata in turn, so that one with stale metadata cannot hold the client up for long.
    metadata_source: Address,
    outstanding: Vec<Correlation>,
}

impl Client {
    pub(crate) fn new(address: Address, brokers: u32, workload: Box<dyn Workload>) -> Self {
        Self {
            address,
            brokers,
            workload,
            leaders: BTreeMap::new(),
            must_look: true,
            last_asked: (0, false),
            metadata_source: address % brokers + 1,
            outstanding: Vec::new(),
        }
    }

    pub(crate) fn start(&self, env: &mut Env) {
        let after_us = env.random.below(300_000);
        env.timer(self.address, 0, after_us, Timer::Client(0));
    }

    /// Called when the next action is due (`due` is 0), or when the request with this number has timed out.
    pub(crate) fn timer(&mut self, env: &mut Env, history: &mut History, due: u64) {
        if due == 0 && self.outstanding.is_empty() {
            self.ask(env, history);
        } else if self.outstanding.contains(&due) {
            env.reconnect(self.address);
            env.trace.count("client timeouts");
            self.outstanding.clear();
            (self.must_look, self.last_asked.1) = (true, true);
            self.workload.timed_out(env);
            self.ask(env, history);
        }
    }

    fn ask(&mut self, env: &mut Env, history: &mut History) {
        let known = self.leaders.get(&self.workload.tp()).copied().filter(|_| !self.must_look);
        let (to, request, behind) = match known {
            Some((leader, epoch)) => {
                (leader, self.workload.request(env, epoch), self.workload.requests_behind())
            }
            None => {
                let next = self.metadata_source % self.brokers + 1;
                self.metadata_source =
                    if self.last_asked == (next, true) { next % self.brokers + 1 } else { next };
                (self.metadata_source, self.workload.metadata_request(), Vec::new())
            }
        };
        self.last_asked = (to, false);
        self.workload.sent(history);
        let timeout_us = if known.is_some() { self.workload.timeout_us(env) } else { ANSWER_TIMEOUT_US };
        let gap_us = self.workload.gap_us(env);
        for (request, position) in std::iter::once(request).chain(behind).zip(0..) {
            env.stall((self.address, to, 0), position * gap_us);
            let correlation = env.correlation();
            self.outstanding.push(correlation);
            env.send(self.address, to, Message::Ask(correlation, request));
            env.timer(self.address, 0, timeout_us, Timer::Client(correlation));
        }
    }

    pub(crate) fn message(&mut self, env: &mut Env, history: &mut History, message: Message) {
        let Message::Answer(correlation, answer) = message else { return };
        let Some(at) = self.outstanding.iter().position(|known| *known == correlation) else { return };
        self.outstanding.remove(at);
        let pause_us = if let ClientAnswer::Metadata(leaders) = answer {
            for (tp, leader, epoch) in leaders.iter() {
                // Ignores leaders that are older than the known ones.
                if self.leaders.get(tp).is_none_or(|(_, known)| known < epoch) {
                    self.leaders.insert(*tp, (*leader, *epoch));
                }
            }
            self.must_look = false;
            if self.leaders.contains_key(&self.workload.tp()) { 0 } else { 100_000 }
        } else {
            let next = self.workload.answer(env, history, answer);
            self.must_look |= next.look_again;
            next.pause_us
        };
        if self.outstanding.is_empty() {
            env.timer(self.address, 0, pause_us, Timer::Client(0));
        }
    }
}
