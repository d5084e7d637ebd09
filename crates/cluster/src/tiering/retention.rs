//! What is due in a tiered partition: retention, which is one walk over both tiers, and uploads.

use ottla_protocol::ids::Offset;

use super::TierSettings;

/// An object in the bucket, or a segment behind the last object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The offset after its last record.
    pub end: Offset,
    /// Of the batches that no earlier extent has.
    pub bytes: u64,
    /// From when its age counts.
    pub newest_ms: i64,
}

/// Retention's walk over the extents of a log, from the oldest on.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    log_start: Offset,
    excess_bytes: u64,
    /// What is older has expired.
    kept_from_ms: i64,
}

impl Expiry {
    /// For a log whose extents have `bytes` together.
    #[must_use]
    pub fn new(settings: &TierSettings, log_start: Offset, bytes: u64, now_ms: i64) -> Self {
        let excess_bytes =
            u64::try_from(settings.retention_bytes).map_or(0, |kept| bytes.saturating_sub(kept));
        let kept_from_ms =
            if settings.retention_ms < 0 { i64::MIN } else { now_ms.saturating_sub(settings.retention_ms) };
        Self { log_start, excess_bytes, kept_from_ms }
    }

    /// Whether the next extent goes. The walk ends at the first that stays.
    pub fn takes(&mut self, extent: Extent) -> bool {
        let is_excess = self.excess_bytes > 0 && extent.bytes <= self.excess_bytes;
        let goes = extent.end <= self.log_start || is_excess || extent.newest_ms < self.kept_from_ms;
        if goes {
            self.excess_bytes = self.excess_bytes.saturating_sub(extent.bytes);
            self.log_start = self.log_start.max(extent.end);
        }
        goes
    }

    /// Where the log starts without the extents that were taken.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.log_start
    }
}

/// Whether `remote.copy.lag.*` let a closed segment be uploaded, which `newer_bytes` follow. Either limit is enough. Records from the
/// future have no age to wait for.
#[must_use]
pub fn is_upload_due(settings: &TierSettings, newest_ms: i64, newer_bytes: u64, now_ms: i64) -> bool {
    let (lag_ms, lag_bytes) = (settings.copy_lag_ms, settings.copy_lag_bytes);
    let age_ms = now_ms.saturating_sub(newest_ms);
    let is_old = lag_ms >= 0 && (age_ms >= lag_ms || age_ms < 0);
    let is_far = u64::try_from(lag_bytes).is_ok_and(|lag_bytes| newer_bytes >= lag_bytes);
    !settings.is_copy_disabled && (is_old || is_far || (lag_ms < 0 && lag_bytes < 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLIMITED: TierSettings = TierSettings {
        retention_ms: -1,
        retention_bytes: -1,
        copy_lag_ms: 0,
        copy_lag_bytes: -1,
        file_delete_delay_ms: 0,
        is_copy_disabled: false,
    };

    /// Four extents of 10 offsets and 100 bytes, at the time 1,000.
    fn start(retention_ms: i64, retention_bytes: i64, log_start: i64) -> i64 {
        let settings = TierSettings { retention_ms, retention_bytes, ..UNLIMITED };
        let mut expiry = Expiry::new(&settings, Offset(log_start), 400, 1000);
        let extents = [(10, 100), (20, 900), (30, 200), (40, 950)];
        let extents = extents.map(|(end, newest_ms)| Extent { end: Offset(end), bytes: 100, newest_ms });
        extents.into_iter().all(|extent| expiry.takes(extent));
        expiry.log_start().0
    }

    #[test]
    fn retention_keeps_at_least_its_bytes_and_everything_behind_a_young_extent() {
        assert_eq!(start(-1, -1, 0), 0);
        assert_eq!([400, 301, 300, 201, 0].map(|bytes| start(-1, bytes, 0)), [0, 0, 10, 10, 40]);
        assert_eq!([900, 899, 100, 99].map(|ms| start(ms, -1, 0)), [0, 10, 10, 30]);
        assert_eq!(start(500, 200, 0), 30, "size takes the young one, and time the next");
        assert_eq!(start(-1, 200, 25), 25, "deleted records are the first of the excess");
    }

    #[test]
    fn either_lag_makes_an_upload_due() {
        let due = |copy_lag_ms, copy_lag_bytes| {
            is_upload_due(&TierSettings { copy_lag_ms, copy_lag_bytes, ..UNLIMITED }, 900, 50, 1000)
        };
        assert!(due(0, -1) && due(100, 51) && due(101, 50) && due(-1, -1));
        assert!(!due(101, 51) && !due(101, -1) && !due(-1, 51));
        assert!(!is_upload_due(&TierSettings { is_copy_disabled: true, ..UNLIMITED }, 0, 0, 1000));
    }
}
