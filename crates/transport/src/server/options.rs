//! The settings of a server.

use crate::limits;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

/// Limits and times of a server; `Default` has Kafka's.
#[derive(Debug, Clone)]
pub struct ServerOptions {
    /// `socket.request.max.bytes`: a longer frame closes its connection.
    pub request_bytes_max: usize,
    /// `queued.max.request.bytes`: limits the bytes of requests that have arrived and are still held, and of replies that clients
    /// have not taken, over all connections. The exempt listener has as much for itself. What one client (a principal, or an
    /// address without a login) takes beyond half of it does not count for others, so that all together may take half as much
    /// again. `None` for no limit (Kafka's -1).
    pub queued_request_bytes_max: Option<u64>,
    /// Requests of one connection whose reply has not been written, without those that wait for a commit. At this many, it is not read.
    pub in_flight_requests_max: usize,
    /// The same limit for all requests, with those that wait for a commit.
    pub in_flight_acknowledgements_max: usize,
    /// `connections.max.idle.ms`: a connection on which nothing was transferred for this long is closed, unless it waits for a
    /// reply. `None` for never.
    pub idle_max: Option<Duration>,
    /// How long a stop waits for replies that are not ready or not written.
    pub drain_max: Duration,
    /// Which connections are admitted.
    pub connections: ConnectionLimits,
}

impl Default for ServerOptions {
    fn default() -> ServerOptions {
        ServerOptions {
            request_bytes_max: limits::REQUEST_BYTES_MAX,
            queued_request_bytes_max: None,
            in_flight_requests_max: limits::IN_FLIGHT_REQUESTS_MAX,
            in_flight_acknowledgements_max: limits::IN_FLIGHT_ACKNOWLEDGEMENTS_MAX,
            idle_max: Some(Duration::from_millis(limits::IDLE_MS_MAX)),
            drain_max: Duration::from_secs(5),
            connections: ConnectionLimits::default(),
        }
    }
}

/// Which connections are admitted; can be changed while the server runs. `Default` admits all.
#[derive(Debug, Clone, Default)]
pub struct ConnectionLimits {
    /// `max.connections`, over all listeners.
    pub total_max: Option<usize>,
    /// `max.connections.per.ip`.
    pub per_ip_max: Option<usize>,
    /// `max.connections.per.ip.overrides`, already resolved to addresses.
    pub per_ip_overrides: HashMap<IpAddr, usize>,
    /// `max.connection.creation.rate`: connections per second over all listeners. Further ones wait in the backlog.
    pub creation_rate_max: Option<u32>,
    /// Connections per second from one address. Further ones are closed, so that they do not delay other clients.
    pub per_ip_rate_max: Option<u32>,
    /// Addresses that have another rate than `per_ip_rate_max`.
    pub per_ip_rate_overrides: HashMap<IpAddr, u32>,
    /// `listener.name.NAME.max.connections` and `listener.name.NAME.max.connection.creation.rate`, by the listener's name.
    pub listeners: HashMap<String, ListenerLimits>,
    /// The listener for connections between brokers. Only its own limits apply to it, and it has its own memory for requests: a
    /// flood on another listener must not separate the brokers.
    pub exempt_listener: Option<String>,
}

/// Which connections a listener admits. `Default` admits all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListenerLimits {
    /// Connections open at the same time.
    pub total_max: Option<usize>,
    /// Connections per second. Further ones wait in the backlog.
    pub creation_rate_max: Option<u32>,
}
