//! Time, randomness and the network: a queue of events, ordered by time and then by creation.

use std::collections::{BTreeMap, BTreeSet};

use crate::bucket::Bucket;
use crate::link_faults::NetworkFault;
use crate::message::{Address, ControlRequest, Correlation, Message, Timer};
use crate::queue::Queue;
use crate::random::Random;
use crate::slow_nodes::SlowNodes;
use crate::trace::Trace;

/// Something that happens to a node.
#[derive(Clone, Debug)]
pub(crate) enum EventKind {
    /// A message arrives. `stream` is the client's connection on which it was sent.
    Message { from: Address, message: Message, stream: u64 },
    /// A timer of this process of the node expires.
    Timer { life: u64, timer: Timer },
    /// The next fault begins, or one ends.
    Fault,
}

/// An event with its receiver.
#[derive(Debug)]
pub(crate) struct Event {
    pub to: Address,
    pub kind: EventKind,
}

/// The current faults of the network.
#[derive(Debug, Default)]
pub(crate) struct Network {
    /// Pairs of sender and receiver between which nothing is delivered.
    pub cuts: BTreeSet<(Address, Address)>,
    /// Faults that drop only some of the messages between two nodes.
    pub faults: Vec<NetworkFault>,
    /// Maximum additional delay of a message, in microseconds.
    pub delay_us_max: u64,
    /// One in this many messages is lost, and one in as many is duplicated; 0 for none.
    pub loss_odds: u64,
    /// Arrival time of the last message on each ordered connection: sender, receiver, and the connection between
    /// brokers (or 0).
    last_us: BTreeMap<(Address, Address, u64), u64>,
    /// How often each client has closed its connections. Messages that were sent before are dropped.
    streams: Vec<u64>,
}

impl Network {
    fn stream(&mut self, client: Address) -> &mut u64 {
        let at = (client - CLIENTS_FROM) as usize;
        if at >= self.streams.len() {
            self.streams.resize(at + 1, 0);
        }
        &mut self.streams[at]
    }

    /// Whether the node is a client that has closed its connections since.
    fn is_stale(&self, stream: u64, node: Address) -> bool {
        let client = node.checked_sub(CLIENTS_FROM).and_then(|at| self.streams.get(at as usize));
        client.is_some_and(|present| stream < *present)
    }
}

/// Everything that nodes may use.
#[derive(Debug)]
pub(crate) struct Env {
    pub now_us: u64,
    pub random: Random,
    pub trace: Trace,
    pub net: Network,
    pub bucket: Bucket,
    pub slow_nodes: SlowNodes,
    /// Whether there are no more faults, now and later.
    pub is_healed: bool,
    queue: Queue,
    correlations: u64,
    /// Paused nodes, with the end of the pause.
    pub paused: BTreeMap<Address, u64>,
    /// When the last pause of each node began.
    paused_since_us: BTreeMap<Address, u64>,
    /// Brokers that do not compact their logs.
    pub stalled_cleaners: BTreeSet<Address>,
}

pub(crate) const CLIENTS_FROM: Address = 1001;
/// Longer than the lease of a leader.
const NOTICED_STALL_US: u64 = 1_100_000;
/// Time limit for answers.
pub(crate) const ANSWER_TIMEOUT_US: u64 = 1_500_000;
/// Maximum delay of a duplicated message.
pub(crate) const LATE_US: u64 = 8_000_000;
/// One in this many messages about transactions, share state or tiers arrives again later, and one in as many of those only then.
const STRAGGLER_ODDS: u64 = 8;

impl Env {
    pub(crate) fn new(seed: u64, verbose: bool) -> Self {
        Self {
            now_us: 0,
            random: Random::new(seed.wrapping_mul(0x9e37_79b9).wrapping_add(seed)),
            trace: Trace::new(verbose),
            net: Network::default(),
            bucket: Bucket::default(),
            slow_nodes: SlowNodes::default(),
            is_healed: false,
            queue: Queue::default(),
            correlations: 0,
            paused: BTreeMap::new(),
            paused_since_us: BTreeMap::new(),
            stalled_cleaners: BTreeSet::new(),
        }
    }

    pub(crate) fn now_ms(&self) -> i64 {
        i64::try_from(self.now_us / 1000).unwrap_or(i64::MAX)
    }

    /// Stalls the whole process of a node, as SIGSTOP does.
    pub(crate) fn pause(&mut self, node: Address, duration_us: u64) {
        if self.paused.insert(node, self.now_us + duration_us).is_none_or(|until_us| until_us <= self.now_us)
        {
            self.paused_since_us.insert(node, self.now_us);
        }
    }

    /// Whether a node has been paused for so long that it will notice that.
    pub(crate) fn is_stalled_for_long(&self, node: Address) -> bool {
        let is_paused = self.paused.get(&node).is_some_and(|until_us| *until_us > self.now_us);
        is_paused && self.now_us - self.paused_since_us[&node] > NOTICED_STALL_US
    }

    /// Whether every message arrives promptly.
    pub(crate) fn is_network_whole(&self) -> bool {
        self.net.cuts.is_empty()
            && self.net.faults.is_empty()
            && self.net.loss_odds == 0
            && self.net.delay_us_max == 0
    }

    /// A new number for a request.
    pub(crate) fn correlation(&mut self) -> Correlation {
        self.correlations += 1;
        self.correlations
    }

    fn push(&mut self, at_us: u64, to: Address, kind: EventKind) {
        self.queue.push(at_us, Event { to, kind });
    }

    /// The next event of a node that is not paused. Sets the clock.
    pub(crate) fn next(&mut self, until_us: u64) -> Option<Event> {
        loop {
            let Some((due, event)) = self.queue.pop(until_us) else {
                self.now_us = until_us;
                return None;
            };
            if !self.paused.is_empty()
                && let Some(until) = self.paused.get(&event.to).copied()
                && !matches!(event.kind, EventKind::Fault)
            {
                if until > due.at_us() {
                    self.queue.postpone(due, until, event);
                    continue;
                }
                self.paused.remove(&event.to);
            }
            self.now_us = due.at_us();
            self.trace.now_us = self.now_us;
            if let EventKind::Message { from, stream, .. } = &event.kind
                && (self.net.is_stale(*stream, *from) || self.net.is_stale(*stream, event.to))
            {
                continue;
            }
            return Some(event);
        }
    }

    /// Starts a timer for a process of a node.
    pub(crate) fn timer(&mut self, at: Address, life: u64, after_us: u64, timer: Timer) {
        let event = Event { to: at, kind: EventKind::Timer { life, timer } };
        if after_us == ANSWER_TIMEOUT_US {
            self.queue.push_timeout(self.now_us + after_us, event);
        } else {
            self.queue.push(self.now_us + after_us, event);
        }
    }

    pub(crate) fn fault_after(&mut self, after_us: u64) {
        self.push(self.now_us + after_us, 0, EventKind::Fault);
    }

    /// Closes the connections of a client. Messages that are in flight on them are dropped.
    pub(crate) fn reconnect(&mut self, client: Address) {
        *self.net.stream(client) += 1;
    }

    /// The number of a client's present connections.
    pub(crate) fn connection_of(&mut self, client: Address) -> u64 {
        *self.net.stream(client)
    }

    /// Holds up the next messages on an ordered connection: sender, receiver, and the connection between brokers (or 0).
    pub(crate) fn stall(&mut self, connection: (Address, Address, u64), duration_us: u64) {
        let last_us = self.net.last_us.entry(connection).or_insert(0);
        *last_us = (self.now_us + duration_us).max(*last_us);
    }

    /// Sends a message, which may be delayed, duplicated or lost. Connections of clients and followers keep their
    /// order.
    pub(crate) fn send(&mut self, from: Address, to: Address, message: Message) {
        let client = if from >= CLIENTS_FROM { from } else { to };
        let is_client = client >= CLIENTS_FROM;
        let stream = if is_client { *self.net.stream(client) } else { u64::MAX };
        if self.net.cuts.contains(&(from, to))
            || self.net.faults.iter().any(|it| it.drops(from, to, &message))
        {
            self.trace.count("cut off");
            return;
        }
        let odds = self.net.loss_odds;
        if odds > 0 && !is_client && self.random.one_in(odds) {
            self.trace.count("lost");
            return;
        }
        if message.may_straggle() && !self.is_healed && self.random.one_in(STRAGGLER_ODDS) {
            self.straggle(from, to, message.clone());
            if self.random.one_in(STRAGGLER_ODDS) {
                return;
            }
        }
        // Proposals are often sent again, and the first one may still arrive.
        let is_proposal = matches!(&message, Message::Control(_, request) if matches!(**request, ControlRequest::Alter(_)))
            && !self.is_healed;
        let connection = if is_client { Some(0) } else { message.connection() };
        let is_doubled = odds > 0 && connection.is_none() && self.random.one_in(odds);
        if is_doubled || (is_proposal && self.random.one_in(2)) {
            self.trace.count("twice");
            // An old connection may deliver a message long after it was sent again on a new one.
            let late_us = if self.random.one_in(2) { self.random.below(LATE_US) } else { 0 };
            let at_us = self.now_us + self.delay_us() + late_us;
            let message = message.clone();
            self.push(at_us, to, EventKind::Message { from, message, stream });
        }
        let mut at_us =
            self.now_us + self.delay_us() + self.slow_nodes.message_delay_us(self.now_us, from, to);
        if !is_client && message.may_straggle() && !self.is_healed && self.random.one_in(STRAGGLER_ODDS) {
            // Long enough for a transaction to end while a leader waits for its coordinator.
            at_us += self.random.below(200_000);
        }
        if let Some(connection) = connection {
            if odds > 0 && !is_client && self.random.one_in(odds) {
                // It arrives after the follower has long sent its request again on another connection.
                at_us += self.random.below(LATE_US);
            }
            let last_us = self.net.last_us.entry((from, to, connection)).or_insert(0);
            at_us = at_us.max(*last_us);
            *last_us = at_us;
        }
        self.push(at_us, to, EventKind::Message { from, message, stream });
    }

    /// Delivers a message long after its sender may have given up on it, often during one of the next transactions.
    fn straggle(&mut self, from: Address, to: Address, message: Message) {
        self.trace.count("stragglers");
        let late_us_max = LATE_US >> self.random.below(8);
        let at_us = self.now_us + self.delay_us() + self.random.below(late_us_max);
        self.push(at_us, to, EventKind::Message { from, message, stream: u64::MAX });
    }

    fn delay_us(&mut self) -> u64 {
        let mut delay_us = self.random.between(100, 600);
        if self.random.one_in(100) {
            delay_us += self.random.below(20_000);
        }
        if self.net.delay_us_max > 0 {
            delay_us += self.random.below(self.net.delay_us_max);
        }
        delay_us
    }
}
