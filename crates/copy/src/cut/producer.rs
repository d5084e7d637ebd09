//! Which markers of one producer, in different partitions, end the same transaction or an earlier one.
//!
//! Nothing in a log names a transaction. With an epoch for each one (KIP-890) the epoch does. Otherwise only the markers' times are left:
//! those of one transaction are written together, at most one to a partition, and all before the next transaction begins.

use std::collections::BTreeSet;

/// How far apart the markers of one transaction are taken to be at most, where the epoch does not tell.
pub(super) const MARKER_GAP_MS_MAX: i64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    /// The planner's number of its partition.
    pub log: usize,
    pub offset: i64,
    pub time_ms: i64,
    pub epoch: i16,
    /// Whether its epoch is above that of its batches: no other transaction ends with this epoch.
    pub is_bumped: bool,
    pub is_commit: bool,
}

impl Marker {
    /// Rises from one transaction of a producer to the next.
    pub(super) fn rank(&self) -> (i16, i64) {
        (self.epoch, self.time_ms)
    }
}

/// The highest rank that belongs to the copy. `last` is the producer's latest marker before the cut, and `beyond` are those after it.
///
/// Up to the first marker that must be of another transaction, the widest gap is taken for the boundary. If that lets a later transaction
/// in, it does so in all of its partitions.
pub(super) fn rank_max<'a>(last: &Marker, beyond: impl Iterator<Item = &'a Marker>) -> (i16, i64) {
    let mut later: Vec<&Marker> = beyond.filter(|marker| marker.epoch == last.epoch).collect();
    if last.is_bumped || later.iter().any(|marker| marker.is_bumped) {
        return (last.epoch, i64::MAX);
    }
    later.retain(|marker| marker.time_ms >= last.time_ms);
    later.sort_by_key(|marker| marker.time_ms);
    let mut logs = BTreeSet::from([last.log]);
    let (mut time_ms, mut widest_ms, mut before_widest_ms) = (last.time_ms, -1, last.time_ms);
    for marker in later {
        let gap_ms = marker.time_ms.saturating_sub(time_ms);
        if gap_ms > MARKER_GAP_MS_MAX {
            break;
        }
        if gap_ms >= widest_ms {
            (widest_ms, before_widest_ms) = (gap_ms, time_ms);
        }
        if !logs.insert(marker.log) || marker.is_commit != last.is_commit {
            return (last.epoch, before_widest_ms);
        }
        time_ms = marker.time_ms;
    }
    (last.epoch, time_ms)
}
