//! Settings of the replication between brokers, which are fixed from start to stop.

use std::time::Duration;

use ottla_partition::sessions::follower::FetchLimits;

use super::Reader;

/// `replica.*`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicationConfig {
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
}

impl ReplicationConfig {
    /// Limits of every fetch.
    #[must_use]
    pub(crate) fn limits(&self) -> FetchLimits {
        FetchLimits {
            wait_ms_max: i32::try_from(self.fetch_wait_max.as_millis()).unwrap_or(i32::MAX),
            response_bytes_max: self.response_bytes_max,
            partition_bytes_max: self.partition_bytes_max,
            pause_ms_max: i64::try_from(self.backoff_max.as_millis()).unwrap_or(i64::MAX),
        }
    }
}

pub(super) fn read(r: &Reader<'_>) -> ReplicationConfig {
    ReplicationConfig {
        fetch_wait_max: r.millis("replica.fetch.wait.max.ms"),
        partition_bytes_max: r.number("replica.fetch.max.bytes"),
        response_bytes_max: r.number("replica.fetch.response.max.bytes"),
        backoff_max: r.millis("replica.fetch.backoff.ms"),
        request_max: r.millis("replica.socket.timeout.ms"),
        lag_ms_max: r.number("replica.lag.time.max.ms"),
    }
}
