//! A broker as a follower: it has one connection per leader, on which `ottla_partition::sessions::follower` fetches all
//! partitions that follow this leader, and reports what is on disk.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ottla_cluster::links::{LinkFault, Traffic};
use ottla_cluster::replica::{DurableReport, Following};
use ottla_partition::relay::cache::has_references;
use ottla_partition::sessions::follower::{FetchLimits, FollowerSession, Notice};
use ottla_partition::{Partition, PartitionKey};
use ottla_protocol::generated::fetch::FetchResponse;
use ottla_protocol::ids::{BrokerId, Offset};

use super::Process;
use crate::env::{ANSWER_TIMEOUT_US, Env};
use crate::message::{Address, Message, MessageSequence, Timer, Tp};

const LIMITS: FetchLimits = FetchLimits {
    wait_ms_max: 500,
    response_bytes_max: 32 << 10,
    partition_bytes_max: 16 << 10,
    pause_ms_max: 1000,
};

/// The state for one leader.
pub(super) struct Fetcher {
    pub(super) session: FollowerSession,
    connection: Option<Connection>,
    /// Whether the next connection has to wait for a timer.
    backs_off: bool,
    /// Number of consecutive connections without an answer.
    failures: u32,
}

struct Connection {
    id: u64,
    /// Number of messages sent.
    sent: u64,
    /// Number of answers received.
    heard: u64,
    /// Numbers of the unanswered requests.
    pending: VecDeque<u64>,
}

impl Connection {
    fn next_sequence(&mut self) -> MessageSequence {
        self.sent += 1;
        MessageSequence { connection: self.id, number: self.sent - 1 }
    }
}

fn address(id: BrokerId) -> Address {
    u32::try_from(id.0).expect("ids are positive")
}

fn tp(key: &PartitionKey) -> Tp {
    (key.topic_id, key.index)
}

impl Process {
    /// Makes `partition` follow `leader`.
    pub(super) fn follow(&mut self, partition: &Arc<Partition>, leader: BrokerId) {
        self.leave(tp(partition.key()));
        let fetcher = self.fetchers.get_or_insert_with(address(leader), || Fetcher {
            session: FollowerSession::new(leader, LIMITS),
            connection: None,
            backs_off: false,
            failures: 0,
        });
        fetcher.session.follow(partition.clone());
    }

    /// Makes a partition follow nobody.
    pub(super) fn leave(&mut self, tp: Tp) {
        self.fetchers.values_mut().for_each(|fetcher| fetcher.session.leave(tp));
    }

    /// Called when a partition no longer has a replica here.
    pub(super) fn unfollow(&mut self, env: &Env, tp: Tp) {
        let now = self.times(env);
        self.fetchers.values_mut().for_each(|fetcher| fetcher.session.give_up(tp, now));
    }

    /// Sends a request to every leader for which there is something to request.
    pub(super) fn follow_all(&mut self, env: &mut Env) {
        if !self.is_active {
            return;
        }
        let mut fetchers = std::mem::take(&mut self.fetchers);
        for (leader, fetcher) in fetchers.iter_mut().filter(|(_, fetcher)| !fetcher.backs_off) {
            self.ask(env, *leader, fetcher);
        }
        self.fetchers = fetchers;
    }

    fn ask(&mut self, env: &mut Env, leader: Address, fetcher: &mut Fetcher) {
        let (me, epoch, now) = (self.id, self.epoch, self.times(env));
        if fetcher.session.is_empty() {
            self.links.handle_fetching_ended(BrokerId(leader.cast_signed()));
            // A leader without followers here is told so, but its answer is not awaited.
            if let Some(mut connection) = fetcher.connection.take()
                && fetcher.session.has_left()
                && let Some((_, request)) = fetcher.session.next_request(me, epoch, 0, now)
            {
                let message = Message::ReplicaFetch(connection.next_sequence(), Arc::new(request));
                env.send(self.address(), leader, message);
            }
            return fetcher.session.begin();
        }
        if fetcher.connection.is_none() {
            fetcher.session.begin();
        }
        let connection = fetcher.connection.get_or_insert_with(|| Connection {
            id: env.correlation(),
            sent: 0,
            heard: 0,
            pending: VecDeque::new(),
        });
        let Some((number, request)) = fetcher.session.next_request(me, epoch, connection.pending.len(), now)
        else {
            return;
        };
        connection.pending.push_back(number);
        let is_first = connection.sent == 0;
        let message = Message::ReplicaFetch(connection.next_sequence(), Arc::new(request));
        env.send(self.address(), leader, message);
        self.wait(env, ANSWER_TIMEOUT_US, Timer::FetchLate(leader, number));
        // Connecting takes no time here. In a real broker, syncs complete meanwhile, and are reported right after the
        // first request.
        let reports = if is_first { self.on_disk(leader) } else { Vec::new() };
        if !reports.is_empty() {
            env.send(self.address(), leader, Message::Durable(connection.next_sequence(), reports));
        }
    }

    /// What can be reported to a leader about the local disk.
    fn on_disk(&self, leader: Address) -> Vec<(Tp, DurableReport)> {
        let known = self.partitions.iter().filter_map(|(tp, partition)| {
            let (following, durable) = partition.as_follower().durable_report()?;
            (address(following.leader) == leader).then(|| (*tp, self.report_of(following, durable)))
        });
        known.collect()
    }

    fn report_of(&self, following: Following, durable: Offset) -> DurableReport {
        DurableReport { id: self.id, broker_epoch: self.epoch, leader_epoch: following.epoch, durable }
    }

    /// Whether this request to a leader has not been answered.
    pub(super) fn awaits_fetch(&self, leader: Address, number: u64) -> bool {
        let connection = self.fetchers.get(&leader).and_then(|fetcher| fetcher.connection.as_ref());
        connection.is_some_and(|connection| connection.pending.contains(&number))
    }

    /// The leader no longer knows this connection.
    pub(super) fn fetch_reset(&mut self, env: &mut Env, leader: Address, id: u64) {
        let connection = self.fetchers.get(&leader).and_then(|fetcher| fetcher.connection.as_ref());
        if connection.is_some_and(|connection| connection.id == id) {
            self.fetch_failed(env, leader, LinkFault::Closed);
        }
    }

    pub(super) fn fetch_failed(&mut self, env: &mut Env, leader: Address, fault: LinkFault) {
        self.links.handle_failure(BrokerId(leader.cast_signed()), Traffic::Fetch, fault, self.steady_ms(env));
        self.disconnect(env, leader);
    }

    fn disconnect(&mut self, env: &mut Env, leader: Address) {
        let Some(fetcher) = self.fetchers.get_mut(&leader) else { return };
        fetcher.connection = None;
        fetcher.backs_off = true;
        fetcher.failures += 1;
        let pause_us = LIMITS.pause_ms(fetcher.failures).unsigned_abs() * 1000;
        env.trace.count("fetchers disconnected");
        self.wait(env, pause_us, Timer::Connect(leader));
    }

    pub(super) fn connect_again(&mut self, env: &mut Env, leader: Address) {
        if let Some(fetcher) = self.fetchers.get_mut(&leader) {
            fetcher.backs_off = false;
        }
        self.follow_all(env);
    }

    pub(super) fn handle_fetched(
        &mut self,
        env: &mut Env,
        from: Address,
        sequence: MessageSequence,
        response: &FetchResponse,
    ) {
        let now = self.times(env);
        let Some(fetcher) = self.fetchers.get_mut(&from) else { return };
        let connection =
            fetcher.connection.as_mut().filter(|connection| connection.id == sequence.connection);
        let Some(connection) = connection else { return };
        let number = connection.pending.pop_front().filter(|_| connection.heard == sequence.number);
        connection.heard += 1;
        let leader = BrokerId(from.cast_signed());
        match number {
            Some(_) => self.links.handle_fetched(leader, has_references(response)),
            None => self.links.handle_failure(leader, Traffic::Fetch, LinkFault::Closed, now.steady_ms),
        }
        let resolved = self.objects.resolve(env, response);
        let response = resolved.as_ref().unwrap_or(response);
        let (id, faults) = (self.id, &mut self.faults);
        let is_served = number.is_some_and(|number| {
            let mut notice = |notice: Notice<'_>| {
                if let Notice::Truncated { partition, end, lost } = &notice {
                    env.trace.count("truncations");
                    if let Some((from, to)) = lost {
                        let what =
                            format!("{from} to {to} of {} was committed and is cut, {end}", partition.index);
                        faults.push((tp(partition), what));
                    }
                }
                env.trace.tell(|| format!("broker {id} follows {from}: {notice:?}"));
            };
            fetcher.session.handle(&*self.owner, number, response, now, &mut notice).is_ok()
        });
        if is_served {
            fetcher.failures = 0;
        } else {
            self.disconnect(env, from);
        }
        self.handle_partition_events(env);
        self.follow_all(env);
    }

    /// Reports to leaders what is on disk, in one message each. If there is no connection, everything is reported on
    /// the next one.
    pub(super) fn report(&mut self, env: &mut Env, due: Vec<(Tp, Following, Offset)>) {
        let mut reports: BTreeMap<Address, Vec<(Tp, DurableReport)>> = BTreeMap::new();
        for (tp, following, durable) in due {
            let report = self.report_of(following, durable);
            reports.entry(address(following.leader)).or_default().push((tp, report));
        }
        for (leader, reports) in reports {
            let Some(fetcher) = self.fetchers.get_mut(&leader) else { continue };
            reports.iter().for_each(|(tp, _)| fetcher.session.synced(*tp));
            let Some(connection) = &mut fetcher.connection else { continue };
            let message = Message::Durable(connection.next_sequence(), reports);
            env.send(self.address(), leader, message);
        }
    }
}
