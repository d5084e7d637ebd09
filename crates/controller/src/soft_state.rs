//! The controller's soft state while it leads: when each broker was last heard from, how far it has read the metadata, and when the next
//! housekeeping is due. Nothing of it is stored: a new leader gives every broker a new session, except those that died with the
//! previous leader.

mod clocks;
mod stale_metadata;

use std::collections::{BTreeMap, BTreeSet};

use ottla_cluster::image::{BrokerImage, MetadataImage};
use ottla_cluster::limits::BROKER_CONNECTIONS_MAX;
use ottla_cluster::timeouts::{CONTROLLER_STALL_MS, RECONNECT_MS, SILENCE_MS};
use ottla_protocol::ids::BrokerId;

use super::Settings;
use super::overdue_handovers::OpenHandovers;
use super::reactions::Reactions;
use stale_metadata::Stall;

/// Interval between checks for missing replicas, for eligible replicas and for reassignments.
const RAISE_INTERVAL_MS: i64 = 10_000;

/// The soft state of one term as controller. Times are monotonic milliseconds.
#[derive(Clone, Debug)]
pub struct SoftState {
    session_ms: i64,
    rebalance_ms: Option<i64>,
    began_ms: i64,
    sessions: BTreeMap<BrokerId, BrokerSession>,
    pub(super) rebalance_due_ms: Option<i64>,
    pub(super) raise_due_ms: i64,
    pub(super) reactions: Reactions,
    pub(super) open_handovers: OpenHandovers,
    /// The latest time at which the driver should call next.
    expected_ms: Option<i64>,
}

/// What is known of a broker under one registration.
#[derive(Clone, Debug)]
struct BrokerSession {
    epoch: i64,
    heard_ms: i64,
    /// Index of the last metadata entry that it reported as read.
    metadata_index: i64,
    /// When the session was last extended without a heartbeat.
    extended_ms: Option<i64>,
    stall: Option<Stall>,
    /// Its wall clock minus the controller's monotonic clock, at its last heartbeat.
    clock_offset_ms: Option<i64>,
    /// The same for its confirmed time, if it has one.
    confirmed_offset_ms: Option<i64>,
    /// After it was fenced for stale metadata, the entry that it has to read before it serves again.
    catch_up_index: Option<i64>,
    connections: BTreeSet<u64>,
    reset_ms: Option<i64>,
    /// Index of the entry that moved leadership away from it for its controlled shutdown.
    shutdown_index: Option<i64>,
    /// Whether it still led a partition at its last heartbeat in controlled shutdown.
    is_handing_over: bool,
    /// Whether another process of the broker waits to register.
    has_successor: bool,
}

impl BrokerSession {
    fn new(epoch: i64, heard_ms: i64) -> Self {
        Self {
            epoch,
            heard_ms,
            metadata_index: -1,
            extended_ms: None,
            stall: None,
            clock_offset_ms: None,
            confirmed_offset_ms: None,
            catch_up_index: None,
            connections: BTreeSet::new(),
            reset_ms: None,
            shutdown_index: None,
            is_handing_over: false,
            has_successor: false,
        }
    }

    fn deadline_ms(&self, session_ms: i64) -> i64 {
        let session = self.extended_ms.map_or(self.heard_ms, |it| it.max(self.heard_ms)) + session_ms;
        self.reset_ms.map_or(session, |reset| session.min(reset + RECONNECT_MS))
    }
}

impl SoftState {
    /// The state of a term that begins at `now_ms`: every broker has a whole session.
    #[must_use]
    pub fn new(image: &MetadataImage, settings: &Settings, now_ms: i64) -> Self {
        let rebalance_ms = settings.leader_rebalance_ms;
        let mut soft_state = Self {
            session_ms: settings.broker_session_ms,
            rebalance_ms,
            began_ms: now_ms,
            sessions: BTreeMap::new(),
            rebalance_due_ms: rebalance_ms.map(|every| now_ms + every),
            raise_due_ms: now_ms,
            reactions: Reactions::new(settings.straggler_timing, settings.broker_session_ms),
            open_handovers: OpenHandovers::new(),
            expected_ms: None,
        };
        soft_state.add_sessions(image, now_ms);
        soft_state
    }

    /// Counts the time without a leader before this term towards the sessions, so that a session does not
    /// start over after an election. Brokers keep enough time to find the new leader, or to be
    /// reported by other coordinators. After a long outage they keep a whole session, since they retry less often by then.
    pub fn count_election(&mut self, leaderless_ms: i64) {
        if leaderless_ms < self.session_ms {
            let heard_ms = self.began_ms - leaderless_ms.min(self.session_ms / 4 + self.session_ms / 8);
            self.sessions.values_mut().for_each(|session| session.heard_ms = heard_ms);
            self.expect_tick();
        }
    }

    /// A broker has opened a control connection and identified itself on it. `connection` is the connection's number.
    pub fn handle_connected(&mut self, id: BrokerId, epoch: i64, connection: u64) {
        let Some(session) = self.sessions.get_mut(&id).filter(|session| session.epoch == epoch) else {
            return;
        };
        if session.connections.len() < BROKER_CONNECTIONS_MAX {
            session.connections.insert(connection);
            session.reset_ms = None;
        }
    }

    /// A control connection was reset or closed. A broker without another one has [`RECONNECT_MS`] left.
    pub fn handle_disconnected(&mut self, id: BrokerId, connection: u64, now_ms: i64) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        if session.connections.remove(&connection) && session.connections.is_empty() {
            session.reset_ms = Some(now_ms);
        }
    }

    /// The node in which a broker runs has not been heard from since this term began, or has restarted. So the broker's session ends now,
    /// unless it has a control connection.
    pub fn handle_gone(&mut self, id: BrokerId, now_ms: i64) {
        if let Some(session) = self.sessions.get_mut(&id).filter(|session| session.connections.is_empty()) {
            session.heard_ms = now_ms - self.session_ms;
        }
    }

    /// When [`super::Controller::tick`] has to be called next.
    #[must_use]
    pub fn next_deadline_ms(&self) -> i64 {
        self.reactions.due_ms.into_iter().fold(self.scheduled_ms(), i64::min)
    }

    /// The same without reactions, which may be due for what another coordinator has seen seconds ago.
    fn scheduled_ms(&self) -> i64 {
        let sessions = self.sessions.values().map(|session| session.deadline_ms(self.session_ms));
        sessions.chain(self.rebalance_due_ms).fold(self.raise_due_ms, i64::min)
    }

    /// Whether a broker's session under this registration is still valid.
    pub(super) fn is_alive(&self, id: BrokerId, epoch: i64, now_ms: i64) -> bool {
        let session = self.sessions.get(&id).filter(|session| session.epoch == epoch);
        session.is_some_and(|session| now_ms < session.deadline_ms(self.session_ms))
    }

    /// Whether the next tick fences a broker other than `id` that has not restarted.
    pub(super) fn has_other_dead_broker(&self, image: &MetadataImage, id: BrokerId, now_ms: i64) -> bool {
        self.sessions.iter().any(|(other, session)| {
            *other != id
                && !session.has_successor
                && session.deadline_ms(self.session_ms) <= now_ms
                && image.broker(*other).is_some_and(|it| !it.fenced && it.epoch == session.epoch)
        })
    }

    /// Another process of the broker has to wait for the end of this session.
    pub(super) fn note_successor(&mut self, id: BrokerId) {
        self.sessions.entry(id).and_modify(|session| session.has_successor = true);
    }

    /// A broker was heard from, and has read the metadata up to `metadata_index`.
    pub(super) fn touch(&mut self, id: BrokerId, epoch: i64, metadata_index: i64, now_ms: i64) {
        let session = self.sessions.entry(id).or_insert_with(|| BrokerSession::new(epoch, now_ms));
        if session.epoch != epoch {
            *session = BrokerSession::new(epoch, now_ms);
        }
        session.heard_ms = session.heard_ms.max(now_ms);
        session.metadata_index = session.metadata_index.max(metadata_index);
        self.expect_tick();
    }

    /// When a broker's last heartbeat arrived, but not before this term.
    pub(super) fn silent_since_ms(&self, id: BrokerId) -> i64 {
        self.sessions.get(&id).map_or(self.began_ms, |it| it.heard_ms.max(self.began_ms))
    }

    /// The unfenced brokers that have sent no heartbeat for half a session.
    pub(super) fn silent_brokers(&self, image: &MetadataImage, now_ms: i64) -> BTreeSet<BrokerId> {
        let unfenced = image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id);
        unfenced.filter(|id| self.silent_since_ms(*id) <= now_ms - self.session_ms / 2).collect()
    }

    /// A broker is known to be running, although its control connection may have ended.
    pub(super) fn forgive_reset(&mut self, id: BrokerId) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.reset_ms = None;
        }
        self.expect_tick();
    }

    /// Lets a session run from `from_ms` without a heartbeat; `None` withdraws that.
    pub(super) fn extend_session(&mut self, broker: &BrokerImage, from_ms: Option<i64>) {
        if from_ms.is_some() {
            self.sessions.entry(broker.id).or_insert_with(|| BrokerSession::new(broker.epoch, self.began_ms));
        }
        if let Some(session) = self.sessions.get_mut(&broker.id) {
            session.extended_ms = from_ms;
        }
    }

    /// Ends a broker's session.
    pub(super) fn forget(&mut self, id: BrokerId) {
        self.sessions.remove(&id);
    }

    /// The entry at `index` moved leadership away from a broker for its controlled shutdown.
    pub(super) fn handle_moved_away(&mut self, id: BrokerId, index: i64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.shutdown_index = Some(index);
        }
    }

    /// Notes whether a broker in controlled shutdown still leads a partition in the metadata at `index`.
    pub(super) fn handle_handing_over(&mut self, id: BrokerId, leads: bool, index: i64) {
        if let Some(session) = self.sessions.get_mut(&id)
            && std::mem::replace(&mut session.is_handing_over, leads)
        {
            session.shutdown_index = Some(index);
        }
    }

    /// Whether all brokers that serve have read that leadership moved away from `id`. Silent brokers do not count: with a long session
    /// timeout, a single stalled one would delay every stop.
    pub(super) fn is_move_known(&self, image: &MetadataImage, id: BrokerId, now_ms: i64) -> bool {
        let moved = self.sessions.get(&id).and_then(|session| session.shutdown_index);
        let Some(moved) = moved else { return true };
        let serving = image.brokers().filter(|broker| !broker.fenced && broker.id != id);
        let mut sessions = serving.filter_map(|broker| self.sessions.get(&broker.id));
        sessions.all(|session| session.metadata_index >= moved || now_ms - session.heard_ms > 2 * SILENCE_MS)
    }

    /// Unfenced brokers whose sessions have expired. If the controller's own process was stalled, heartbeats may still wait to be read:
    /// then brokers get a little longer.
    pub(super) fn expired(&mut self, image: &MetadataImage, now_ms: i64) -> Vec<BrokerId> {
        let late_ms = self.expected_ms.map_or(0, |expected| now_ms - expected);
        if late_ms > CONTROLLER_STALL_MS {
            let least_ms = now_ms - self.session_ms + CONTROLLER_STALL_MS.min(self.session_ms);
            for session in self.sessions.values_mut() {
                session.heard_ms = session.heard_ms.max(least_ms);
                session.reset_ms = session.reset_ms.map(|_| now_ms);
            }
        }
        self.add_sessions(image, now_ms);
        let session_ms = self.session_ms;
        self.sessions.retain(|id, session| {
            let registered = image.broker(*id).filter(|broker| broker.epoch == session.epoch);
            // A fenced broker whose session has expired is forgotten: another process may take its id.
            registered.is_some_and(|broker| !broker.fenced || now_ms < session.deadline_ms(session_ms))
        });
        let expired = self.sessions.iter().filter(|(_, session)| session.deadline_ms(session_ms) <= now_ms);
        let mut expired: Vec<_> = expired.map(|(id, session)| (session.has_successor, *id)).collect();
        // The last one stays in the ISRs. After a crash of the whole cluster, that has to be a broker which is back.
        expired.sort_unstable();
        expired.into_iter().map(|(_, id)| id).collect()
    }

    /// Housekeeping is done: schedules the next one.
    pub(super) fn schedule(&mut self, now_ms: i64, rebalance_again: bool) {
        if self.raise_due_ms <= now_ms {
            self.raise_due_ms = now_ms + RAISE_INTERVAL_MS;
        }
        if self.rebalance_due_ms.is_some_and(|due| due <= now_ms) {
            let every = self.rebalance_ms.map(|every| if rebalance_again { 1 } else { every });
            self.rebalance_due_ms = every.map(|every| now_ms + every);
        }
        self.expect_tick();
    }

    /// Brings the next check for missing replicas forward, as when a broker has begun to serve.
    pub(super) fn raise_soon(&mut self, due_ms: i64) {
        self.raise_due_ms = due_ms;
        self.expect_tick();
    }

    /// Starts the session of each unfenced broker that has none.
    fn add_sessions(&mut self, image: &MetadataImage, now_ms: i64) {
        for broker in image.brokers().filter(|broker| !broker.fenced) {
            let session =
                self.sessions.entry(broker.id).or_insert_with(|| BrokerSession::new(broker.epoch, now_ms));
            if session.epoch != broker.epoch {
                *session = BrokerSession::new(broker.epoch, now_ms);
            }
        }
        self.expect_tick();
    }

    fn expect_tick(&mut self) {
        self.expected_ms = Some(self.scheduled_ms());
    }
}
