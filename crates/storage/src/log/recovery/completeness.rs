//! Checks that no segment of a log is missing or outdated, before anything in its directory is changed. A leader that took a lost first
//! segment for retention would have its followers delete those records, and one with a gap would have consumers skip them.
//!
//! The evidence is the log's [`SegmentList`]. Without one, a gap counts as a loss unless compaction may have caused it, and a first
//! segment counts as lost if its index is still there.

use std::collections::BTreeSet;

use ottla_protocol::ids::Offset;

use super::first_to_scan;
use crate::files::Entry;
use crate::log::store::SegmentStore;
use crate::log::{DamagedRange, LogConfig, LogError, OnDamage, OpenFrom, RecoveryReport, SegmentList};
use crate::names::{base_offset_of, segment_path};
use crate::segment::SegmentError;

/// Checks the segments of `store`, which have not been read yet. `marked` are those that began before their predecessor was on disk.
///
/// Truncating the log helps only if its end is missing. So any other loss is an error even with [`OnDamage::Cut`].
pub(super) fn check(
    store: &mut SegmentStore,
    config: &LogConfig,
    entries: &[Entry],
    marked: &BTreeSet<Offset>,
    from: OpenFrom,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let list = SegmentList::among(entries);
    let bases = || store.segments.iter().map(|segment| segment.base_offset);
    let unbroken_from = match list {
        Some(list) => list.unbroken_from,
        None => bases().rfind(|base| store.may_have_gap_before(config, *base)).unwrap_or_default(),
    };
    (store.listed.written, store.listed.unbroken_from) = (list, unbroken_from);
    if list.is_some() && store.segment_list() == list {
        return Ok(());
    }
    if !store.segments.is_empty() {
        if let Some(damage) = lost_beginning(store, entries, from) {
            tolerate(damage, on_damage, report)?;
        }
        check_gaps(store, marked, from, on_damage, report)?;
    }
    check_end(store, from, on_damage.at_end(), report)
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
    store: &SegmentStore,
    base_offset: Offset,
    from: Offset,
    until: Option<Offset>,
    why: String,
) -> DamagedRange {
    let file = segment_path(&store.dir, base_offset, "log").display().to_string();
    DamagedRange { file, position: 0, from, until, why }
}

fn lost_beginning(store: &SegmentStore, entries: &[Entry], from: OpenFrom) -> Option<DamagedRange> {
    let first = store.segments.first_base();
    let of = |extension| entries.iter().filter_map(move |entry| base_offset_of(&entry.name, extension));
    // Retention renames a segment before its indexes.
    let orphan = || of("index").find(|base| *base < first && !of("log.deleted").any(|gone| gone == *base));
    let expected = store.listed.written.map(|list| list.first).or_else(orphan)?;
    let lost_from = expected.max(from.log_start_offset);
    let why = || "the segment is missing, although it was not deleted".to_owned();
    (lost_from < first).then(|| damage_at(store, expected, lost_from, Some(first), why()))
}

/// Compares the end of each closed segment with the beginning of the next.
fn check_gaps(
    store: &mut SegmentStore,
    marked: &BTreeSet<Offset>,
    from: OpenFrom,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let (closed, is_listed) = (store.segments.len() - 1, store.listed.written.is_some());
    let unscanned = if from.clean { closed } else { first_to_scan(store, from.recovery_point) };
    // The scan finds gaps, too, but allows all of them in a compacted log, and tolerates none.
    let count = if is_listed || on_damage == OnDamage::Tolerate { closed } else { unscanned };
    for index in 0..count {
        let (segment, next) = (&store.segments[index], store.segments[index + 1].base_offset);
        if marked.contains(&next) {
            break;
        }
        if next <= store.listed.unbroken_from.max(from.log_start_offset) {
            continue;
        }
        let base_offset = segment.base_offset;
        let damage = match segment.read_end() {
            Ok((end, _)) if end < next => {
                let why = "it is incomplete, or the segment after it is missing".to_owned();
                DamagedRange {
                    position: segment.size_bytes,
                    ..damage_at(store, base_offset, end, Some(next), why)
                }
            }
            Err(SegmentError::Bad { position, why }) if is_listed && index < unscanned => DamagedRange {
                position,
                ..damage_at(store, base_offset, base_offset, Some(next), why.to_string())
            },
            // Damaged and unreadable batches are found by the scan, or when they are read.
            Ok(_) | Err(SegmentError::Bad { .. }) => continue,
            Err(SegmentError::Io(error)) if crate::files::is_unreadable(&error) => continue,
            Err(error) => return Err(store.segment_error(segment, base_offset, error)),
        };
        tolerate(damage, on_damage, report)?;
        accept_gap(store, next)?;
    }
    Ok(())
}

/// Checks that the last segment of the list is there. The only replica continues behind all offsets that are known to have been assigned.
fn check_end(
    store: &mut SegmentStore,
    from: OpenFrom,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let found = store.segments.back().map(|segment| segment.base_offset);
    let Some(SegmentList { last, .. }) = store.listed.written.filter(|list| found < Some(list.last)) else {
        return Ok(());
    };
    let mut damage = damage_at(store, last, last, None, "the last segment is missing".to_owned());
    if on_damage != OnDamage::Tolerate || found.is_none() {
        on_damage.handle(damage, report)?;
        return store.remove_segment_list().map_err(list_error);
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
    accept_gap(store, end)?;
    store.add_segment(end)
}

fn accept_gap(store: &mut SegmentStore, until: Offset) -> Result<(), LogError> {
    match store.allow_gaps(until, until) {
        // A full disk still serves reads. The next start reports the gap again.
        Err(LogError::NoSpace) => store.gaps_below = until,
        allowed => allowed?,
    }
    store.listed.unbroken_from = store.listed.unbroken_from.max(until);
    Ok(())
}

pub(super) fn list_error(error: std::io::Error) -> LogError {
    LogError::io("cannot remove the list of segments", error)
}
