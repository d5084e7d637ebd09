//! What the dispatcher knows of the APIs. The rows themselves are in the broker's `api/table.rs`, above all handlers.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_broker_clients::security::authorization::Right;
use ottla_broker_coordination::limits::REQUEST_BYTES_INLINE_MAX;
use ottla_cluster::quotas::QuotaKind;
use ottla_protocol::generated::ApiKey;
use ottla_protocol::wire::Reader;
use ottla_transport::server::{ConnectionInfo, Reply};

use crate::api::call::Call;
use crate::api::request::Serve;
use crate::api::state::State;
use crate::limits::PARTITIONS_INLINE_MAX;

/// The handlers to which frames are dispatched.
pub struct Routes {
    pub apis: &'static [Api],
    /// Handles a SASL message without a request header.
    pub bare_sasl: fn(&Arc<State>, Bytes, &Arc<ConnectionInfo>) -> Reply,
    pub inject_fault: InjectFault,
}

/// Answers a request that a fault injection rule matches.
pub type InjectFault = fn(&Arc<State>, &Arc<ConnectionInfo>, &Bytes, Instant) -> Option<Reply>;

impl Routes {
    pub fn find(&self, key: ApiKey) -> Option<&'static Api> {
        self.apis.iter().find(|api| api.key == key)
    }

    /// Whether the request in `frame` may occupy a thread for long, on a broker with so many partitions.
    pub fn takes_long(&self, frame: &[u8], partition_count: usize) -> bool {
        let key = frame.first_chunk().and_then(|key| ApiKey::from_i16(i16::from_be_bytes(*key)));
        match key.and_then(|key| self.find(key)).map_or(Long::Never, |api| api.long) {
            Long::Never => false,
            Long::Above(bytes) => frame.len() > bytes,
            Long::IfLargeOrManyPartitions => {
                frame.len() > REQUEST_BYTES_INLINE_MAX || partition_count > PARTITIONS_INLINE_MAX
            }
            Long::Always => true,
        }
    }
}

pub struct Api {
    pub key: ApiKey,
    /// The rights that its guard checks. The guard decides which of them a request needs, and what each of them allows. If a type is
    /// listed twice, the first right is the one that the request itself needs.
    pub rights: &'static [Right],
    pub audited: Audited,
    long: Long,
    pub serve: Serve,
    /// The quota that it may be charged to, besides that of request time.
    pub quota: QuotaKind,
    pub observed: Observed,
    pub overlaps: Overlaps,
    /// Answers a version that is not served. With `None` the connection is closed.
    pub unsupported: Unsupported,
}

impl Api {
    pub const fn quota(self, quota: QuotaKind) -> Self {
        Self { quota, ..self }
    }

    pub const fn observed(self, observed: Observed) -> Self {
        Self { observed, ..self }
    }

    pub const fn overlaps(self, overlaps: Overlaps) -> Self {
        Self { overlaps, ..self }
    }

    pub const fn unsupported(self, unsupported: Unsupported) -> Self {
        Self { unsupported, ..self }
    }
}

/// How the permitted requests of an API are audited. Denials always are. `ottla_process::audit::Changes` describes a request, and leaves
/// out those that change nothing and the commits of a group's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audited {
    /// It only reads, or is part of ordinary producing, consuming or replication.
    Unaudited,
    /// Each request has an event for each resource.
    Each,
    /// Like `Each`, until a connection has changed the same resource several times. Then its changes are counted.
    Aggregated,
    /// Like `Each`, but brokers send it in normal operation, and their requests are left out.
    FromClients,
    /// Only the handler knows whether a request has the audited effect.
    ByHandler,
}

/// What is noted about the sender of each request, for ExplainClients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Observed {
    /// The API is too frequent for that. The fetches of consumers are sampled by their handlers.
    Nothing,
    AsClient,
    AsProducer,
}

pub type Unsupported = fn(&Call, &mut Reader) -> Option<Result<Reply, String>>;

/// Behind which unanswered requests of its connection a client's request is carried out. Behind all others it waits, as every request does
/// in Kafka. Otherwise ListOffsets behind a waiting Fetch could find the end at 5, and be answered after that Fetch has delivered offset 5.
///
/// The requests of other brokers always overlap: a follower ends the wait of its Fetch with the next one, and `peers` pipelines.
#[derive(Clone, Copy)]
pub enum Overlaps {
    Never,
    /// The handler has to keep the order of their effects.
    SameApi,
    AnyApi,
}

/// When a request may occupy a thread for long, and has to wait for its client's turn on another thread than its connection's.
#[derive(Clone, Copy)]
pub enum Long {
    Never,
    /// With more bytes than this, since it can name a million things.
    Above(usize),
    /// Also where this broker has many partitions, since a few bytes may request all topics.
    IfLargeOrManyPartitions,
    /// It reads all things of a kind, or names things with long answers. Only administrators send it, and they can wait.
    Always,
}

pub const fn row(key: ApiKey, rights: &'static [Right], audited: Audited, long: Long, serve: Serve) -> Api {
    let (quota, observed) = (QuotaKind::ControllerMutation, Observed::AsClient);
    Api {
        key,
        rights,
        audited,
        long,
        serve,
        quota,
        observed,
        overlaps: Overlaps::Never,
        unsupported: |_, _| None,
    }
}
