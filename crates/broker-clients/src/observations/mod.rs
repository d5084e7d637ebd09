//! Remembers what only a broker sees of consumers: the groups that they look for, refusals, missing topics, positions and throttling.
//! ExplainClients returns it. Nothing else depends on it, so whatever finds no room is left out, and the answer says so.
//!
//! It is kept by connection, since unrelated programs often share a client id and a host. Produce never comes here unless it is throttled.
//! A fetch costs one lookup, and its positions are sampled.
//!
//! `errors` and `writers` remember all clients, by name and for longer, and `history` the last hour. ExplainBroker returns those.

mod connection;
pub mod errors;
pub mod history;
pub mod recent;
#[cfg(test)]
mod tests;
pub mod writers;

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use dashmap::DashMap;
use dashmap::mapref::one::RefMut;
use ottla_cluster::image::MetadataImage;
use ottla_cluster::quotas::QuotaKind;
use ottla_partition::PartitionKey;
use ottla_protocol::generated::explain_clients::{ExplainedConnection, WantedClient};
use ottla_protocol::generated::{ApiKey, ErrorCode};
use ottla_protocol::ids::Offset;
use ottla_transport::server::ConnectionInfo;

use crate::admission::budget::Budget;
use crate::limits::{OBSERVATION_AGE_MAX, OBSERVED_CLOSED_SHARE};
use crate::metrics::budgets::{Budgets, Limit};
use connection::Connection;
pub use connection::FetchSample;

/// What this broker has lately seen of its clients.
pub struct Observations {
    /// By connection id. An open connection always has room for its name, which the limits on connections bound.
    connections: DashMap<u64, Connection>,
    /// For all else that is known of open connections.
    open_bytes: Arc<Budget>,
    /// Apart from `open_bytes`, so that clients which reconnect all the time cannot crowd out those that run.
    closed_bytes: Arc<Budget>,
    /// The start, or when a closed connection last found no room.
    complete_since: Mutex<Instant>,
}

impl Observations {
    pub fn new(bytes_max: usize, budgets: &Budgets) -> Arc<Self> {
        Arc::new(Self {
            connections: DashMap::new(),
            open_bytes: Budget::new(budgets, Limit::OBSERVED_OPEN, bytes_max),
            closed_bytes: Budget::new(budgets, Limit::OBSERVED_CLOSED, bytes_max / OBSERVED_CLOSED_SHARE),
            complete_since: Mutex::new(Instant::now()),
        })
    }

    /// Notes who sends a request. What is reported by a connection's id is ignored before this or [`Observations::fetching`].
    pub fn request(&self, info: &Arc<ConnectionInfo>, client_id: Option<&str>, is_producer: bool) {
        self.named(info, client_id).produces |= is_producer;
    }

    /// Notes a consumer's fetch. Returns whether its positions are due for [`Observations::sample`].
    pub fn fetching(&self, info: &Arc<ConnectionInfo>, client_id: Option<&str>, now: Instant) -> bool {
        let is_due = self.connections.get(&info.id()).is_none_or(|known| known.is_sample_due(now));
        if is_due {
            self.named(info, client_id).fetching(now);
        }
        is_due
    }

    pub fn sample(&self, id: u64, sample: FetchSample<'_>) {
        self.change(id, |connection| connection.sample(sample));
    }

    /// Notes the answer to a request for the ends of partitions.
    pub fn listed_ends(&self, id: u64, ends: &[(&PartitionKey, Offset)]) {
        self.change(id, |connection| connection.listed_ends(ends, Instant::now()));
    }

    pub fn software(&self, id: u64, name: &str, version: &str) {
        self.change(id, |connection| connection.software(name, version));
    }

    /// Whether the client has named librdkafka or one of its bindings as its software.
    pub fn is_librdkafka(&self, id: u64) -> bool {
        self.connections.get(&id).is_some_and(|connection| connection.is_librdkafka())
    }

    /// Notes that the client looks for a group's coordinator, or joins the group.
    pub fn group(&self, id: u64, group_id: &str) {
        self.change(id, |connection| connection.group(group_id, Instant::now()));
    }

    /// Notes that a group or topic was denied to the client, or that the topic does not exist.
    pub fn refused(&self, id: u64, api: ApiKey, code: ErrorCode, name: &str) {
        self.change(id, |connection| connection.refused(api, code, name, Instant::now()));
    }

    pub fn throttled(&self, id: u64, kind: QuotaKind, pause: Duration) {
        self.change(id, |connection| connection.throttled(kind, pause, Instant::now()));
    }

    /// Keeps what is known of a closed connection for a while, if it may have been a consumer's.
    pub fn closed(&self, id: u64) {
        let now = Instant::now();
        self.connections.remove_if_mut(&id, |_, connection| !self.keep_closed(connection, now));
    }

    /// Forgets what is too old.
    pub fn sweep(&self) {
        self.expire(Instant::now());
    }

    /// How far back the memory reaches.
    pub fn reach(&self, now: Instant) -> Duration {
        now.saturating_duration_since(*self.complete_since()).min(OBSERVATION_AGE_MAX)
    }

    /// The connections that have named the group, and those of `clients`: open ones first, then the newest.
    pub fn find(&self, group_id: &str, clients: &[WantedClient]) -> Vec<u64> {
        let clients: HashSet<(&str, &str)> =
            clients.iter().map(|client| (&*client.client_id, &*client.client_host)).collect();
        let all = self.connections.iter();
        let found = all.filter(|it| it.named_group(group_id).is_some() || clients.contains(&it.client()));
        let mut ids: Vec<_> = found.map(|it| (it.is_open(), *it.key())).collect();
        ids.sort_unstable();
        ids.into_iter().rev().map(|(_, id)| id).collect()
    }

    /// What is known of a connection, without regard to rights, and whether something found no room.
    pub fn explain(
        &self,
        id: u64,
        group_id: &str,
        image: &MetadataImage,
        now: Instant,
    ) -> Option<(ExplainedConnection, bool)> {
        let connection = self.connections.get(&id)?;
        Some((connection.explain(group_id, image, now), connection.has_overflowed()))
    }

    fn expire(&self, now: Instant) {
        self.connections.retain(|_, connection| {
            // A large request is handled on another thread, and may have been noted after its connection was closed.
            let is_kept = !connection.is_over_unnoticed() || self.keep_closed(connection, now);
            is_kept && connection.expire(now)
        });
    }

    fn keep_closed(&self, connection: &mut Connection, now: Instant) -> bool {
        if !connection.may_be_of_consumer() {
            return false;
        }
        let has_room = connection.close(&self.closed_bytes, now);
        if !has_room {
            *self.complete_since() = now;
        }
        has_room
    }

    fn named(&self, info: &Arc<ConnectionInfo>, client_id: Option<&str>) -> RefMut<'_, u64, Connection> {
        let new = || Connection::new(info.clone(), self.open_bytes.clone());
        let mut connection = self.connections.entry(info.id()).or_insert_with(new);
        connection.name(client_id.unwrap_or_default());
        connection
    }

    fn change(&self, id: u64, change: impl FnOnce(&mut Connection)) {
        if let Some(mut connection) = self.connections.get_mut(&id) {
            change(&mut connection);
        }
    }

    fn complete_since(&self) -> MutexGuard<'_, Instant> {
        self.complete_since.lock().expect("no code panics while it holds the time")
    }
}
