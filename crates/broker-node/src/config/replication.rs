//! Settings of the replication between brokers, which are fixed from start to stop.

use std::time::Duration;

use ottla_cluster::config::keys::broker::{self, REPLICA_SELECTOR_CLASS};
use ottla_partition::sessions::follower::FetchLimits;

use super::Reader;
use crate::limits::PERIOD_MIN;

/// The only replica selector that Kafka comes with.
const RACK_AWARE: &str = "org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// `replica.*`.
#[derive(Clone, Debug)]
pub struct ReplicationConfig {
    /// `replica.fetch.wait.max.ms`.
    pub fetch_wait_max: Duration,
    /// `replica.fetch.max.bytes`, for one partition.
    pub partition_bytes_max: i32,
    /// `replica.fetch.response.max.bytes`.
    pub response_bytes_max: i32,
    /// `replica.fetch.backoff.ms`: the longest pause after an error; the first is a twentieth of it.
    pub backoff_max: Duration,
    /// `replica.socket.timeout.ms`.
    pub request_max: Duration,
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: i64,
    /// `replica.selector.class`, unless it is empty.
    selector: Option<String>,
    /// Whether that is the rack-aware one: leaders send consumers to a follower in their rack.
    pub is_rack_aware: bool,
    /// `broker.rack`, if followers here serve consumers.
    pub served_rack: Option<String>,
}

impl ReplicationConfig {
    /// Limits of every fetch.
    #[must_use]
    pub fn limits(&self) -> FetchLimits {
        FetchLimits {
            wait_ms_max: i32::try_from(self.fetch_wait_max.as_millis()).unwrap_or(i32::MAX),
            response_bytes_max: self.response_bytes_max,
            partition_bytes_max: self.partition_bytes_max,
            pause_ms_max: i64::try_from(self.backoff_max.as_millis()).unwrap_or(i64::MAX),
        }
    }

    /// Warns of a selector that does not have its effect.
    pub fn warn_of_selector(&self) {
        let Some(class) = &self.selector else { return };
        if !self.is_rack_aware {
            tracing::warn!(
                ?class,
                "{REPLICA_SELECTOR_CLASS} is ignored, so consumers read from leaders: Ottla only has {RACK_AWARE}"
            );
        } else if self.served_rack.is_none() {
            tracing::warn!(
                "{REPLICA_SELECTOR_CLASS} is set, but broker.rack is not: no consumer reads from this broker's followers"
            );
        }
    }
}

pub(super) fn read(r: &Reader<'_>) -> ReplicationConfig {
    let selector = r.get(REPLICA_SELECTOR_CLASS).filter(|class| !class.is_empty());
    let is_rack_aware = selector.as_deref() == Some(RACK_AWARE);
    ReplicationConfig {
        fetch_wait_max: r.get(broker::REPLICA_FETCH_WAIT_MAX_MS).max(PERIOD_MIN),
        partition_bytes_max: r.get(broker::REPLICA_FETCH_MAX_BYTES),
        response_bytes_max: r.get(broker::REPLICA_FETCH_RESPONSE_MAX_BYTES),
        backoff_max: r.get(broker::REPLICA_FETCH_BACKOFF_MS).max(PERIOD_MIN),
        request_max: r.get(broker::REPLICA_SOCKET_TIMEOUT_MS),
        lag_ms_max: r.get(broker::REPLICA_LAG_TIME_MAX_MS),
        selector,
        is_rack_aware,
        served_rack: r.get(broker::BROKER_RACK).filter(|rack| is_rack_aware && !rack.is_empty()),
    }
}
