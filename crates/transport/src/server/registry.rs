//! The open connections of a server: which ones are admitted, and which ones have to close.

mod surplus;

use super::log_gate::LogGate;
use super::memory::{ConnectionClass, MemoryBudget};
use super::waiting::TaskWaker;
use super::{ConnectionInfo, ConnectionLimits, Occupancy, ServerStats, Service, network};
use crate::limits::{
    ENDED_LINES_MAX, LOGIN_PLACE_MIN, OVERDRAFT_MAX, STALLED_BYTES_MIN, STALLED_MAX, STALLED_PART,
    SWEEP_PAUSE_MAX,
};
use crate::token_bucket::{Rate, TokenBucket};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::{Duration, Instant};
use surplus::Surplus;

/// A command of the server to a connection. A later one replaces an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Command {
    /// Continue.
    Run = 0,
    /// Read no more requests, send the pending replies (except for long polls), then close.
    Drain = 1,
    /// Close: nothing was transferred for long.
    CloseIdle = 2,
    /// Close: it holds memory that others wait for, and makes no progress.
    CloseStalled = 3,
    /// Close: its client has not logged in in time.
    CloseOverdue = 4,
    /// Close: its login or TLS handshake is not complete, and another connection needs its place.
    EvictUnauthenticated = 5,
    /// Close: all places are taken, and its client has more than half of them, or it was the last to come.
    EvictSurplus = 6,
    /// Close immediately.
    Stop = 7,
}

/// The server's handle on a connection's task.
#[derive(Debug)]
pub(crate) struct ConnectionControl {
    pub(crate) info: Arc<ConnectionInfo>,
    pub(crate) task: Arc<TaskWaker>,
    command: AtomicU8,
    /// The registry's clock when bytes were last transferred.
    active_at_ms: AtomicU64,
    /// The registry's clock when the connection had last made enough progress to keep the memory that it holds; see [`STALLED_PART`].
    progressed_at_ms: AtomicU64,
    /// The registry's clock when it exceeded the memory for requests; 0 if it has not.
    overdrawn_at_ms: AtomicU64,
    /// Clients or brokers, depending on the listener.
    class: ConnectionClass,
    /// A TLS handshake is in progress.
    shakes_hands: AtomicBool,
    /// Bytes of an unfinished or deferred request and of replies that the client has not taken.
    held_bytes: AtomicU64,
    /// Its client has taken more than half of the memory budget.
    is_greedy: AtomicBool,
    /// The address or network as which it counts in the limits per address, if it does.
    counted_as: Option<IpAddr>,
    /// It waits for a reply of the service or is muted, so the client is not to blame for its silence.
    waits: AtomicBool,
    /// It was checked that there is a place for it. Brokers always have one.
    is_settled: AtomicBool,
}

impl ConnectionControl {
    pub(crate) fn command(&self) -> Command {
        match self.command.load(Ordering::Acquire) {
            0 => Command::Run,
            1 => Command::Drain,
            2 => Command::CloseIdle,
            3 => Command::CloseStalled,
            4 => Command::CloseOverdue,
            5 => Command::EvictUnauthenticated,
            6 => Command::EvictSurplus,
            _ => Command::Stop,
        }
    }

    /// The class whose memory it takes.
    pub(crate) fn class(&self) -> ConnectionClass {
        self.class
    }

    /// Whether the client has yet to complete its TLS handshake or its login.
    fn is_unauthenticated(&self) -> bool {
        self.shakes_hands.load(Ordering::Relaxed) || self.info.login_max().is_some()
    }

    /// The bytes of `class`'s memory that it holds, if it has made no progress since `long_ago_ms`.
    fn stalled_bytes(&self, class: ConnectionClass, long_ago_ms: u64) -> Option<u64> {
        let payer = if self.info.frame_bytes_max() < usize::MAX {
            ConnectionClass::Unauthenticated
        } else {
            self.class
        };
        let is_still =
            self.progressed_at_ms.load(Ordering::Relaxed) < long_ago_ms && self.command() == Command::Run;
        let held_bytes = self.held_bytes.load(Ordering::Relaxed);
        (payer == class && is_still && held_bytes >= STALLED_BYTES_MIN).then_some(held_bytes)
    }

    fn send(&self, command: Command) {
        self.command.store(command as u8, Ordering::Release);
        self.task.wake();
    }
}

/// All open connections of a server.
pub(crate) struct Registry {
    service: Arc<dyn Service>,
    stats: Arc<ServerStats>,
    started: Instant,
    /// Milliseconds since the start, plus one. Set by each sweep, so that transfers need not read a clock.
    clock_ms: AtomicU64,
    state: Mutex<State>,
    /// Limits the log lines about connections that ended badly.
    ended_badly: Mutex<LogGate>,
}

/// The open connections, and the limits for new ones.
struct State {
    limits: ConnectionLimits,
    connections: HashMap<u64, Arc<ConnectionControl>>,
    /// Those of them that have yet to log in, or to complete a handshake, the oldest first. Others are removed at the next sweep.
    unauthenticated: BTreeMap<u64, Arc<ConnectionControl>>,
    /// The clients that have more than half of the places, by listener, or of all places (`None`). Determined at most once between two
    /// sweeps, and only if all places are taken.
    surplus: HashMap<Option<String>, Surplus>,
    per_ip: HashMap<IpAddr, usize>,
    per_listener: HashMap<Arc<str>, usize>,
    last_id: u64,
    /// For `max.connection.creation.rate`.
    creation_bucket: TokenBucket,
    /// For the creation rates of single listeners.
    listener_buckets: HashMap<Arc<str>, TokenBucket>,
    /// For addresses from which connections have come lately.
    ip_buckets: HashMap<IpAddr, (TokenBucket, Rate)>,
}

/// Takes the next place at `rate` connections per second, and returns how long to wait for it.
fn creation_delay(bucket: &mut TokenBucket, rate: Option<u32>, now: Instant) -> Duration {
    let Some(rate) = rate.map(|rate| rate.max(1)) else { return Duration::ZERO };
    // The whole connections that the rate allows in a tenth of a second may come in a burst.
    let burst = Duration::from_secs(1) * (rate / 10) / rate;
    bucket.take_turn(Rate { per_second: rate.into(), burst }, now)
}

/// Why a connection was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{0} connections are open, as many as max.connections or the limit of open files allows")]
    Total(usize),
    #[error(
        "{0} connections of this listener are open, as many as its max.connections or the limit of open files allows"
    )]
    Listener(usize),
    #[error("{0} connections are open from this address, as many as max.connections.per.ip allows")]
    PerIp(usize),
    #[error(
        "{0} connections came from this address within a second, as many as ottla.connection.creation.rate.per.ip.max or its quota connection_creation_rate allows"
    )]
    PerIpRate(u32),
}

impl Registry {
    pub(crate) fn new(
        service: Arc<dyn Service>,
        stats: Arc<ServerStats>,
        limits: ConnectionLimits,
    ) -> Registry {
        let started = Instant::now();
        let state = State {
            limits,
            connections: HashMap::new(),
            unauthenticated: BTreeMap::new(),
            surplus: HashMap::new(),
            per_ip: HashMap::new(),
            per_listener: HashMap::new(),
            last_id: 0,
            creation_bucket: TokenBucket::new(started),
            listener_buckets: HashMap::new(),
            ip_buckets: HashMap::new(),
        };
        Registry {
            service,
            stats,
            started,
            clock_ms: AtomicU64::new(1),
            state: Mutex::new(state),
            ended_badly: Mutex::new(LogGate::new(ENDED_LINES_MAX)),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic under this lock")
    }

    pub(crate) fn set_limits(&self, limits: ConnectionLimits) {
        self.state().limits = limits;
    }

    pub(super) fn occupancy(&self) -> Occupancy {
        let (most, used) = self.state().places(None);
        most.map(|most| Occupancy::of(used, most)).unwrap_or_default()
    }

    pub(super) fn fullest_listener(&self) -> Occupancy {
        let state = self.state();
        let all = state.limits.listeners.keys().map(|name| state.places(Some(name)));
        Occupancy::fullest(all.filter_map(|(most, used)| Some(Occupancy::of(used, most?))))
    }

    pub(super) fn fullest_address(&self) -> Occupancy {
        let state = self.state();
        let most = |ip| state.limits.per_ip_overrides.get(ip).copied().or(state.limits.per_ip_max);
        Occupancy::fullest(state.per_ip.iter().filter_map(|(ip, used)| Some(Occupancy::of(*used, most(ip)?))))
    }

    /// Takes the next place in the creation rates that apply to the listener. Returns how long to wait for it, or an error if the address
    /// has exceeded its own rate.
    pub(crate) fn accept_delay(
        &self,
        listener: &Arc<str>,
        ip: IpAddr,
        now: Instant,
    ) -> Result<Duration, Refusal> {
        let mut state = self.state();
        let State { limits, creation_bucket, listener_buckets, ip_buckets, .. } = &mut *state;
        let is_exempt = limits.exempt_listener.as_deref() == Some(&**listener);
        let of_ip = limits.per_ip_rate_overrides.get(&ip).map(|rate| (ip, *rate));
        let of_network = limits.per_ip_rate_max.map(|rate| (network(ip), rate));
        if let Some((counted_as, rate)) = of_ip.or(of_network).filter(|_| !is_exempt) {
            let allowed = Rate { per_second: rate.max(1).into(), burst: Duration::from_secs(1) };
            let (bucket, last_rate) =
                ip_buckets.entry(counted_as).or_insert((TokenBucket::new(now), allowed));
            *last_rate = allowed;
            if bucket.credit(allowed, now) <= 0.0 {
                return Err(Refusal::PerIpRate(rate));
            }
            bucket.take(1.0, allowed, now);
        }
        let own_rate = limits.listeners.get(&**listener).and_then(|own| own.creation_rate_max);
        let own_bucket = listener_buckets.entry(listener.clone()).or_insert(TokenBucket::new(now));
        let own = creation_delay(own_bucket, own_rate, now);
        if is_exempt {
            return Ok(own);
        }
        Ok(own.max(creation_delay(creation_bucket, limits.creation_rate_max, now)))
    }

    /// Admits a connection, or returns why not. If there is no place, it may replace one that has not logged in, or be admitted beyond the
    /// limit until [`Registration::settle`].
    pub(crate) fn admit(
        self: &Arc<Registry>,
        peer: SocketAddr,
        local: SocketAddr,
        listener: &Arc<str>,
        now: Instant,
    ) -> Result<Registration, Refusal> {
        let control = {
            let mut state = self.state();
            let ip = peer.ip().to_canonical();
            let (class, counted_as) = state.classify(ip, listener);
            state.check_limits_or_evict(ip, listener, class, counted_as, now)?;
            state.last_id += 1;
            let now_ms = self.clock_ms.load(Ordering::Relaxed);
            let control = Arc::new(ConnectionControl {
                info: Arc::new(ConnectionInfo::new(state.last_id, peer, local, listener.clone())),
                task: Arc::default(),
                command: AtomicU8::new(Command::Run as u8),
                active_at_ms: AtomicU64::new(now_ms),
                progressed_at_ms: AtomicU64::new(now_ms),
                overdrawn_at_ms: AtomicU64::new(0),
                class,
                shakes_hands: AtomicBool::new(false),
                held_bytes: AtomicU64::new(0),
                is_greedy: AtomicBool::new(false),
                counted_as,
                waits: AtomicBool::new(false),
                is_settled: AtomicBool::new(class == ConnectionClass::Brokers),
            });
            if let Some(ip) = counted_as {
                *state.per_ip.entry(ip).or_default() += 1;
            }
            *state.per_listener.entry(listener.clone()).or_default() += 1;
            state.connections.insert(control.info.id(), control.clone());
            control
        };
        self.stats.connections_now.fetch_add(1, Ordering::Relaxed);
        self.stats.connections_total.fetch_add(1, Ordering::Relaxed);
        self.service.opened(&control.info);
        if control.info.login_max().is_some() {
            self.state().unauthenticated.insert(control.info.id(), control.clone());
        }
        Ok(Registration { control, registry: self.clone(), moved_bytes: 0, requests: 0 })
    }

    /// Sends the command to each connection for which `is_meant` is true.
    pub(crate) fn send(&self, command: Command, is_meant: impl Fn(&ConnectionControl) -> bool) {
        for control in self.state().connections.values().filter(|control| is_meant(control)) {
            control.send(command);
        }
    }

    pub(crate) fn unmute_all(&self) {
        for control in self.state().connections.values() {
            if control.info.cut_mute_short() {
                control.task.wake();
            }
        }
    }

    /// Sets the clock, and closes connections that have been idle or overdrawn for too long, or have not logged in in time.
    pub(crate) fn sweep(&self, now: Instant, idle_max: Option<Duration>) {
        let now_ms = 1 + now.saturating_duration_since(self.started).as_millis() as u64;
        self.clock_ms.store(now_ms, Ordering::Relaxed);
        let mut state = self.state();
        // An address that can use its full rate again need not be remembered.
        state.ip_buckets.retain(|_, (bucket, rate)| !bucket.is_full(*rate, now));
        state.unauthenticated.retain(|_, control| control.is_unauthenticated());
        state.surplus.clear();
        for control in state.connections.values() {
            if control.command() != Command::Run {
                continue;
            }
            let overdrawn_at = control.overdrawn_at_ms.load(Ordering::Relaxed);
            let idle_ms = now_ms.saturating_sub(control.active_at_ms.load(Ordering::Relaxed));
            if overdrawn_at > 0 && now_ms.saturating_sub(overdrawn_at) > OVERDRAFT_MAX.as_millis() as u64 {
                control.send(Command::CloseStalled);
            } else if control.info.is_overdue() {
                control.send(Command::CloseOverdue);
            } else if idle_max.is_some_and(|max| u128::from(idle_ms) > max.as_millis())
                && !control.waits.load(Ordering::Relaxed)
            {
                control.send(Command::CloseIdle);
            } else if control.held_bytes.load(Ordering::Relaxed) >= STALLED_BYTES_MIN {
                // It may keep a chunk that its client does not take, and nothing else wakes it to check that.
                control.task.wake();
            }
        }
    }

    /// While memory is short, closes the connections that hold most of it and make no progress, until half of it is free: first those of
    /// greedy clients, and others only if memory is short even without what greedy ones have taken beyond half.
    pub(crate) fn make_room(&self, memory: &MemoryBudget) {
        let shortage = memory.shortage(true);
        if shortage == 0 {
            return;
        }
        let now_ms = self.clock_ms.load(Ordering::Relaxed);
        // Connections record the time of the last sweep, which may be a whole pause ago.
        let long_ago_ms = now_ms.saturating_sub((STALLED_MAX + SWEEP_PAUSE_MAX).as_millis() as u64);
        let state = self.state();
        let stalled = state.connections.values().filter_map(|control| {
            let bytes = control.stalled_bytes(memory.class, long_ago_ms)?;
            Some((bytes, control))
        });
        let (greedy, others) = stalled.partition(|(_, control)| control.is_greedy.load(Ordering::Relaxed));
        let left = close_largest(greedy, shortage);
        close_largest(others, left.min(memory.shortage(false)));
    }

    fn remove(&self, control: &ConnectionControl) {
        let info = &control.info;
        let mut state = self.state();
        state.connections.remove(&info.id());
        state.unauthenticated.remove(&info.id());
        if let Some(count) = state.per_listener.get_mut(info.listener()) {
            *count -= 1;
        }
        let Some(ip) = control.counted_as else { return };
        if let Some(count) = state.per_ip.get_mut(&ip) {
            *count -= 1;
            if *count == 0 {
                state.per_ip.remove(&ip);
            }
        }
    }
}

/// Closes connections that hold memory and make no progress, the largest first, until the shortage is over. Returns what is left of it.
fn close_largest(mut stalled: Vec<(u64, &Arc<ConnectionControl>)>, mut shortage: u64) -> u64 {
    stalled.sort_unstable_by_key(|(bytes, _)| Reverse(*bytes));
    for (bytes, control) in stalled {
        if shortage == 0 {
            break;
        }
        control.send(Command::CloseStalled);
        shortage = shortage.saturating_sub(bytes);
    }
    shortage
}

impl State {
    /// The class of a new connection, and the address or network as which it counts in the limits per address, if it does.
    fn classify(&self, ip: IpAddr, listener: &str) -> (ConnectionClass, Option<IpAddr>) {
        if self.limits.exempt_listener.as_deref() == Some(listener) {
            // Clients with the same address must not keep a broker out.
            return (ConnectionClass::Brokers, None);
        }
        let has_own_limit = self.limits.per_ip_overrides.contains_key(&ip);
        (ConnectionClass::Clients, Some(if has_own_limit { ip } else { network(ip) }))
    }

    /// Checks whether a new connection may come. If a limit is reached, the oldest connection to which it applies, and which has had its
    /// time to log in, is closed in its favour: clients that do not log in must not keep out those that can. Nor may one client keep out
    /// all others: if one has more than half of the places, some connections are admitted beyond the limit.
    fn check_limits_or_evict(
        &mut self,
        ip: IpAddr,
        listener: &str,
        class: ConnectionClass,
        counted_as: Option<IpAddr>,
        now: Instant,
    ) -> Result<(), Refusal> {
        let is_exempt = class == ConnectionClass::Brokers;
        let reached = |max: Option<usize>, open: usize| max.filter(|max| open >= *max);
        let (total_max, open) = self.places(None);
        let total_max = total_max.filter(|_| !is_exempt);
        let total = reached(total_max, open).map(Refusal::Total);
        let (listener_max, on_listener) = self.places(Some(listener));
        let of_listener = reached(listener_max, on_listener).map(Refusal::Listener);
        let own_max = self.limits.per_ip_overrides.get(&ip).copied();
        let ip_max = own_max.or(self.limits.per_ip_max).filter(|_| !is_exempt);
        let from_ip = counted_as.and_then(|ip| self.per_ip.get(&ip).copied()).unwrap_or(0);
        let of_ip = reached(ip_max, from_ip).map(Refusal::PerIp);
        let is_evictable = |other: &&Arc<ConnectionControl>| {
            other.class == class
                && (of_listener.is_none() || other.info.listener() == listener)
                && (of_ip.is_none() || other.counted_as == counted_as)
                && other.is_unauthenticated()
                && other.command() == Command::Run
        };
        if let Some(refusal) = total.as_ref().or(of_listener.as_ref()).or(of_ip.as_ref()) {
            let oldest = self.unauthenticated.values().find(is_evictable);
            let is_late = |other: &&Arc<ConnectionControl>| other.info.age(now) >= LOGIN_PLACE_MIN;
            if let Some(evicted) = oldest.filter(is_late) {
                evicted.send(Command::EvictUnauthenticated);
                return Ok(());
            }
            let (places, whose) =
                if of_listener.is_some() { (listener_max, Some(listener)) } else { (total_max, None) };
            // Brokers are never closed for others, and an address that has reached its own limit gets no more.
            let places = places.filter(|_| class == ConnectionClass::Clients && of_ip.is_none());
            if places.is_none_or(|places| !self.may_exceed(whose, places, ip)) {
                return Err(refusal.clone());
            }
        }
        Ok(())
    }
}

/// What a poll of a connection has transferred, and its state after that.
pub(crate) struct PollReport {
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    pub(crate) requests: u64,
    /// It only waits for a reply of the service, or for the end of its mute.
    pub(crate) waits: bool,
    /// It has the right to exceed the memory for requests.
    pub(crate) overdrawn: bool,
    /// Bytes of an unfinished or deferred request and of replies that the client has not taken.
    pub(crate) held_bytes: u64,
    /// Its client has taken more than half of the memory budget.
    pub(crate) is_greedy: bool,
}

/// The place of an admitted connection; released on drop.
pub(crate) struct Registration {
    control: Arc<ConnectionControl>,
    registry: Arc<Registry>,
    /// Bytes transferred since it last made progress.
    moved_bytes: u64,
    /// All requests that it has had.
    requests: u64,
}

impl Registration {
    pub(crate) fn control(&self) -> &ConnectionControl {
        &self.control
    }

    pub(crate) fn info(&self) -> &Arc<ConnectionInfo> {
        &self.control.info
    }

    pub(crate) fn service(&self) -> &dyn Service {
        &*self.registry.service
    }

    /// A TLS handshake begins. Until it ends, the connection may be closed in favour of others when the server is full, like one that has
    /// yet to log in.
    pub(crate) fn begin_handshake(&self) {
        self.control.shakes_hands.store(true, Ordering::Relaxed);
        self.registry.state().unauthenticated.insert(self.control.info.id(), self.control.clone());
    }

    pub(crate) fn end_handshake(&self) {
        self.control.shakes_hands.store(false, Ordering::Relaxed);
    }

    /// Closes a connection if there are more connections than places, as soon as the client's identity is known.
    pub(crate) fn settle(&self) {
        let Registration { control, registry, .. } = self;
        if control.is_settled.load(Ordering::Relaxed) || control.is_unauthenticated() {
            return;
        }
        control.is_settled.store(true, Ordering::Relaxed);
        let one_too_many = registry.state().one_too_many(control);
        if let Some(leaving) = one_too_many {
            leaving.send(Command::EvictSurplus);
            registry.stats.connections_rejected.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits for a command to close, before the connection's task checks for commands itself.
    pub(crate) async fn closing(&self) -> Command {
        poll_fn(|context| {
            self.control.task.register(context.waker());
            match self.control.command() {
                Command::Run | Command::Drain => Poll::Pending,
                command => Poll::Ready(command),
            }
        })
        .await
    }

    /// If a log line may say that the connection ended badly: how many such lines were suppressed before it.
    pub(crate) fn may_complain(&self) -> Option<u64> {
        self.registry.ended_badly.lock().expect("no panic while it is held").open(Instant::now())
    }

    /// Number of requests of all other connections, including closed ones.
    pub(crate) fn requests_of_others(&self) -> u64 {
        self.registry.stats.requests_total().wrapping_sub(self.requests)
    }

    /// Records what a poll of the connection has transferred, and its state.
    pub(crate) fn account(&mut self, report: &PollReport) {
        let PollReport { bytes_in, bytes_out, requests, waits, overdrawn, held_bytes, is_greedy } = *report;
        let (stats, clock_ms) = (&self.registry.stats, self.registry.clock_ms.load(Ordering::Relaxed));
        let moved_bytes = bytes_in + bytes_out;
        if moved_bytes > 0 || requests > 0 {
            stats.bytes_in.fetch_add(bytes_in, Ordering::Relaxed);
            stats.bytes_out.fetch_add(bytes_out, Ordering::Relaxed);
            stats.requests_total.fetch_add(requests, Ordering::Relaxed);
            self.requests += requests;
        }
        let was_served = self.control.waits.load(Ordering::Relaxed) && !waits;
        if moved_bytes > 0 || was_served {
            self.control.active_at_ms.store(clock_ms, Ordering::Relaxed);
        }
        self.moved_bytes += moved_bytes;
        let held_before = self.control.held_bytes.load(Ordering::Relaxed);
        if was_served
            || held_before < STALLED_BYTES_MIN
            || self.moved_bytes >= STALLED_BYTES_MIN.max(held_bytes / STALLED_PART)
        {
            self.control.progressed_at_ms.store(clock_ms, Ordering::Relaxed);
            self.moved_bytes = 0;
        }
        self.control.waits.store(waits, Ordering::Relaxed);
        self.control.held_bytes.store(held_bytes, Ordering::Relaxed);
        self.control.is_greedy.store(is_greedy, Ordering::Relaxed);
        if !overdrawn {
            self.control.overdrawn_at_ms.store(0, Ordering::Relaxed);
        } else if self.control.overdrawn_at_ms.load(Ordering::Relaxed) == 0 {
            self.control.overdrawn_at_ms.store(clock_ms, Ordering::Relaxed);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.registry.remove(&self.control);
        self.registry.stats.connections_now.fetch_sub(1, Ordering::Relaxed);
        self.control.info.set_over();
        self.registry.service.closed(&self.control.info);
    }
}

#[cfg(test)]
mod tests;
