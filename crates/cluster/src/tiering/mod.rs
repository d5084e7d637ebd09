//! Decisions of tiered storage: what leaders ask of the controller, and the settings by which they upload and expire. The committed state
//! is in [`crate::image`].

mod request;
pub mod retention;

pub use request::{TierChange, TierRequest, alter_tiers_request, bucket_owner_request};

/// The settings of a tiered topic, but for its local retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierSettings {
    /// `retention.ms`, for both tiers together; -1 for no limit, as without `cleanup.policy=delete`.
    pub retention_ms: i64,
    /// `retention.bytes`, likewise.
    pub retention_bytes: i64,
    /// `remote.copy.lag.ms`, where -1 is replaced by the local retention. 0: a closed segment is due at once, whatever its size. Positive:
    /// when its newest record is that old. -1: never because of its age.
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`, likewise: a closed segment is due when the log has that many bytes behind it.
    pub copy_lag_bytes: i64,
    /// `file.delete.delay.ms`
    pub file_delete_delay_ms: i64,
    /// `remote.log.copy.disable`
    pub is_copy_disabled: bool,
}
