//! Compares the position of one partition with its log, without reading the table.
//!
//! A log that goes back to a copy of its disk keeps its topic id and can repeat its leader epochs. Once it has
//! grown again, only its records reveal that.

use ottla_client_sdk::Position as LogPosition;

use crate::catalog::TableError;
use crate::commit::planted::Bug;
use crate::position::{Notes, PartitionPosition};
use crate::source::{Bounds, Cursor, FirstRecord, Log, Source};

/// What the log has at the offset of the table's last row.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum LastRecord {
    Same,
    Different,
    /// There is no row, the log has nothing at that offset, or the record was not fetched.
    #[default]
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Finding {
    ContinuesAt(i64),
    /// The log no longer has the records from which the last rows were made.
    Truncated,
    /// The log starts after the position.
    Gap,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Evidence {
    pub last: LastRecord,
    /// After a leader change, the end of the epoch that was read last. It reveals a truncation even if
    /// compaction or retention has removed the last row's record.
    epoch_end: Option<i64>,
    /// Whether a committed record below the position cannot have been read.
    has_missed_record: bool,
}

pub(super) async fn examine(
    source: &Source,
    log: Log<'_>,
    at: &PartitionPosition,
    notes: &Notes,
    bounds: Bounds,
    is_same_topic: bool,
) -> Result<Evidence, TableError> {
    let mut first = FirstRecord::default();
    if let Some(row) = at.last_row.filter(|row| (bounds.start..bounds.stable).contains(row)) {
        source.fetch(log, row, 1).await?.visit(log, &mut Cursor::new(row..row + 1), &mut first).await?;
    }
    let last = match (first.found, at.checksum) {
        (Some((_, found)), Some(expected)) if found == expected => LastRecord::Same,
        (Some(_), Some(_)) => LastRecord::Different,
        _ if first.has_skipped_hidden => LastRecord::Different,
        _ => LastRecord::Unknown,
    };
    let mut evidence = Evidence { last, ..Evidence::default() };
    if !is_same_topic || last == LastRecord::Different {
        return Ok(evidence);
    }
    if let Some(epoch) = at.leader_epoch.filter(|epoch| *epoch != log.leader_epoch()) {
        evidence.epoch_end = source.epoch_end(log, epoch).await?;
    }
    let after_rows = at.last_row.map_or(at.first_offset, |row| row + 1).max(bounds.start);
    let (read_end, newest) = (at.next_offset.min(bounds.stable), notes.newest.get(&log.partition).copied());
    evidence.has_missed_record = source.search_both_ends(log, after_rows..read_end, None).await?.is_some();

    // Compaction has removed the last row's record. A surviving record that is newer than all rows was not read.
    if last == LastRecord::Unknown
        && at.last_row > Some(bounds.start)
        && let Some((from, newest_ms)) = newest
    {
        let newer = source.offset(log, LogPosition::Timestamp(newest_ms.saturating_add(1).max(0))).await?;
        // That offset may belong to a marker or an aborted record.
        let offsets = newer.max(from).max(bounds.start)..after_rows.min(read_end);
        evidence.has_missed_record |= source
            .search_both_ends(log, offsets, Some(newest_ms.saturating_add(1)..=i64::MAX))
            .await?
            .is_some();
    }
    Ok(evidence)
}

pub(super) fn judge(at: &PartitionPosition, bounds: Bounds, evidence: Evidence) -> Finding {
    let Evidence { last, epoch_end, has_missed_record } = evidence;
    if Bug::IgnoredTruncation.is_planted() && at.next_offset >= bounds.start {
        return Finding::ContinuesAt(at.next_offset);
    }
    let intact_end = epoch_end.map_or(bounds.end, |end| end.min(bounds.end));
    let is_last_row_in_doubt = at.last_row.is_some_and(|row| row >= intact_end || has_missed_record);
    if last == LastRecord::Different || (last == LastRecord::Unknown && is_last_row_in_doubt) {
        return Finding::Truncated;
    }
    let next = match intact_end < at.next_offset || has_missed_record {
        // Only offsets without rows were truncated. They may have been reused, so they are read again.
        true => at.last_row.map_or(0, |row| row + 1).max(bounds.start.min(intact_end)),
        false => at.next_offset,
    };
    match at.next_offset < bounds.start {
        true => Finding::Gap,
        false => Finding::ContinuesAt(next),
    }
}

#[cfg(test)]
mod tests {
    use Finding::{ContinuesAt, Gap, Truncated};
    use LastRecord::{Different, Same, Unknown};

    use super::*;

    #[test]
    fn only_lost_records_break_continuity() {
        // Offsets 10 to 14 were markers and aborted records.
        let at = PartitionPosition { next_offset: 15, last_row: Some(9), ..Default::default() };
        for (case, start, end, last, epoch_end, expected) in [
            ("new records", 0, 20, Same, None, ContinuesAt(15)),
            ("clean election", 0, 20, Same, Some(15), ContinuesAt(15)),
            ("retention up to the position", 15, 20, Unknown, None, ContinuesAt(15)),
            ("retention beyond it", 16, 20, Unknown, None, Gap),
            ("shorter log", 0, 9, Unknown, None, Truncated),
            ("rewritten log", 0, 20, Different, None, Truncated),
            ("rewritten and compacted log", 0, 20, Unknown, Some(7), Truncated),
            ("truncated markers", 0, 12, Same, None, ContinuesAt(10)),
            ("rewritten markers", 0, 20, Same, Some(12), ContinuesAt(10)),
            ("rewritten markers after retention", 11, 20, Unknown, Some(12), ContinuesAt(11)),
        ] {
            let evidence = Evidence { last, epoch_end, ..Evidence::default() };
            assert_eq!(judge(&at, Bounds { start, stable: end, end }, evidence), expected, "{case}");
        }
        for (last, expected) in [(Same, ContinuesAt(10)), (Unknown, Truncated)] {
            let evidence = Evidence { last, epoch_end: None, has_missed_record: true };
            assert_eq!(judge(&at, Bounds { start: 0, stable: 20, end: 20 }, evidence), expected);
        }
    }
}
