//! A range of time, which selects records by their timestamps.
//!
//! Brokers look up the first record with a timestamp or a later one. No record of the range lies before that offset, but older records
//! may follow it, and records of the range may lie anywhere in the rest of the log. So readers compare each record's timestamp.

use crate::offset_spec::OffsetSpec;

/// Timestamps in milliseconds since 1970. The end is exclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeRange {
    pub from_ms: Option<i64>,
    pub to_ms: Option<i64>,
}

impl TimeRange {
    /// A position that is not a time leaves its side of the range open.
    pub fn of(from: Option<OffsetSpec>, to: Option<OffsetSpec>) -> TimeRange {
        let time = |spec| if let Some(OffsetSpec::Time(ms)) = spec { Some(ms) } else { None };
        TimeRange { from_ms: time(from), to_ms: time(to) }
    }

    pub fn contains(self, timestamp_ms: i64) -> bool {
        self.from_ms.is_none_or(|from_ms| timestamp_ms >= from_ms)
            && self.to_ms.is_none_or(|to_ms| timestamp_ms < to_ms)
    }
}
