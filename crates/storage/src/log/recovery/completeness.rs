//! Checks that no segment of a log is missing or outdated, before anything in its directory is changed. A leader that took a lost first
//! segment for retention would have its followers delete those records, and one with a gap would have consumers skip them.
//!
//! The evidence is the log's [`SegmentList`]. Without one, a gap counts as a loss unless compaction may have caused it, and a first
//! segment counts as lost if its index is still there.

use std::collections::BTreeSet;

use ottla_protocol::ids::Offset;

use super::first_to_scan;
use crate::files::Entry;
use crate::log::{DamagedRange, Log, LogError, OnDamage, OpenFrom, RecoveryReport, SegmentList};
use crate::names::{base_offset_of, segment_path};
use crate::segment::SegmentError;

/// Checks the segments of `log`, which have not been read yet. `marked` are those that began before their predecessor was on disk.
///
/// Truncating the log helps only if its end is missing. So any other loss is an error even with [`OnDamage::Cut`].
pub(super) fn check(
    log: &mut Log,
    entries: &[Entry],
    marked: &BTreeSet<Offset>,
    from: OpenFrom,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let list = SegmentList::among(entries);
    let bases = || log.store.segments.iter().map(|segment| segment.base_offset);
    let unbroken_from = match list {
        Some(list) => list.unbroken_from,
        None => bases().rfind(|base| log.store.may_have_gap_before(&log.config, *base)).unwrap_or_default(),
    };
    (log.store.listed.written, log.store.listed.unbroken_from) = (list, unbroken_from);
    if list.is_some() && log.store.segment_list() == list {
        return Ok(());
    }
    if !log.store.segments.is_empty() {
        if let Some(damage) = lost_beginning(log, entries, from) {
            tolerate(damage, on_damage, report)?;
        }
        check_gaps(log, marked, from, on_damage, report)?;
    }
    check_end(log, from, on_damage.at_end(), report)
}

/// Accepts a loss, with a warning, if the replica is the only one.
fn tolerate(damage: DamagedRange, on_damage: OnDamage, report: &mut RecoveryReport) -> Result<(), LogError> {
    match on_damage {
        OnDamage::Refuse | OnDamage::CutEnd | OnDamage::Cut => Err(LogError::Damaged(Box::new(damage))),
        OnDamage::Tolerate => {
            report
                .warnings
                .push(format!("{damage}; there is no other replica, so the remaining records are served"));
            Ok(())
        }
    }
}

fn damage_at(
    log: &Log,
    base_offset: Offset,
    from: Offset,
    until: Option<Offset>,
    why: String,
) -> DamagedRange {
    let file = segment_path(&log.store.dir, base_offset, "log").display().to_string();
    DamagedRange { file, position: 0, from, until, why }
}

fn lost_beginning(log: &Log, entries: &[Entry], from: OpenFrom) -> Option<DamagedRange> {
    let first = log.store.segments.first_base();
    let of = |extension| entries.iter().filter_map(move |entry| base_offset_of(&entry.name, extension));
    // Retention renames a segment before its indexes.
    let orphan = || of("index").find(|base| *base < first && !of("log.deleted").any(|gone| gone == *base));
    let expected = log.store.listed.written.map(|list| list.first).or_else(orphan)?;
    let lost_from = expected.max(from.log_start_offset);
    let why = || "the segment is missing, although it was not deleted".to_owned();
    (lost_from < first).then(|| damage_at(log, expected, lost_from, Some(first), why()))
}

/// Compares the end of each closed segment with the beginning of the next.
fn check_gaps(
    log: &mut Log,
    marked: &BTreeSet<Offset>,
    from: OpenFrom,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let (closed, is_listed) = (log.store.segments.len() - 1, log.store.listed.written.is_some());
    let unscanned = if from.clean { closed } else { first_to_scan(log, from.recovery_point) };
    // The scan finds gaps, too, but allows all of them in a compacted log, and tolerates none.
    let count = if is_listed || on_damage == OnDamage::Tolerate { closed } else { unscanned };
    for index in 0..count {
        let (segment, next) = (&log.store.segments[index], log.store.segments[index + 1].base_offset);
        if marked.contains(&next) {
            break;
        }
        if next <= log.store.listed.unbroken_from.max(from.log_start_offset) {
            continue;
        }
        let base_offset = segment.base_offset;
        let damage = match segment.read_end() {
            Ok((end, _)) if end < next => {
                let why = "it is incomplete, or the segment after it is missing".to_owned();
                DamagedRange {
                    position: segment.size_bytes,
                    ..damage_at(log, base_offset, end, Some(next), why)
                }
            }
            Err(SegmentError::Bad { position, why }) if is_listed && index < unscanned => DamagedRange {
                position,
                ..damage_at(log, base_offset, base_offset, Some(next), why.to_string())
            },
            // Damaged and unreadable batches are found by the scan, or when they are read.
            Ok(_) | Err(SegmentError::Bad { .. }) => continue,
            Err(SegmentError::Io(error)) if crate::files::is_unreadable(&error) => continue,
            Err(error) => return Err(log.store.segment_error(segment, base_offset, error)),
        };
        tolerate(damage, on_damage, report)?;
        accept_gap(log, next)?;
    }
    Ok(())
}

/// Checks that the last segment of the list is there. The only replica continues behind all offsets that are known to have been assigned.
fn check_end(
    log: &mut Log,
    from: OpenFrom,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let found = log.store.segments.back().map(|segment| segment.base_offset);
    let Some(SegmentList { last, .. }) = log.store.listed.written.filter(|list| found < Some(list.last))
    else {
        return Ok(());
    };
    let mut damage = damage_at(log, last, last, None, "the last segment is missing".to_owned());
    if on_damage != OnDamage::Tolerate || found.is_none() {
        on_damage.handle(damage, report)?;
        return log.store.remove_segment_list().map_err(list_error);
    }
    let end = last.max(from.recovery_point);
    damage.why += &if from.clean {
        format!(", and the log continues at offset {end}")
    } else {
        format!(
            ", and the log continues at offset {end}, although the lost records may have had higher offsets"
        )
    };
    tolerate(damage, on_damage, report)?;
    accept_gap(log, end)?;
    log.store.add_segment(end)
}

fn accept_gap(log: &mut Log, until: Offset) -> Result<(), LogError> {
    match log.store.allow_gaps(until, until) {
        // A full disk still serves reads. The next start reports the gap again.
        Err(LogError::NoSpace) => log.store.gaps_below = until,
        allowed => allowed?,
    }
    log.store.listed.unbroken_from = log.store.listed.unbroken_from.max(until);
    Ok(())
}

pub(super) fn list_error(error: std::io::Error) -> LogError {
    LogError::io("cannot remove the list of segments", error)
}
