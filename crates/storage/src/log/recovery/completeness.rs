//! Checks that no segment of a log is missing or outdated, before anything in its directory is changed. A leader that took a lost first
//! segment for retention would have its followers delete those records, and one with a gap would have consumers skip them.
//!
//! The evidence is the log's [`SegmentList`]. Without one, a gap counts as a loss unless compaction may have caused it. Where the list
//! cannot tell, a segment counts as lost if its index is still there.
//!
//! The only replica of a partition is no exception: its log stays closed until an operator accepts the loss ([`crate::mending`]).

use std::collections::BTreeSet;

use ottla_protocol::ids::Offset;

use super::first_to_scan;
use crate::files::Entry;
use crate::log::store::SegmentStore;
use crate::log::{DamagedRange, LogConfig, LogError, OnDamage, OpenFrom, RecoveryReport, SegmentList};
use crate::names::{orphaned_indexes, segment_path};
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
        let orphans = orphaned_indexes(entries);
        let is_uploaded = |damage: &DamagedRange| match on_damage {
            OnDamage::OnlyReplica { uploaded_end } => damage.until.is_some_and(|until| until <= uploaded_end),
            OnDamage::Refuse | OnDamage::CutEnd | OnDamage::Cut => false,
        };
        let beginning = lost_beginning(store, &orphans, from);
        if let Some(damage) = beginning.clone().filter(|damage| !is_uploaded(damage)) {
            return Err(LogError::Damaged(Box::new(damage)));
        }
        if let Some(mut damage) = first_gap(store, marked, &orphans, from)? {
            if is_uploaded(&damage) {
                damage.why += "; the bucket has these records, so nothing is lost if you remove this segment and all earlier ones \
                               instead of running `mend`";
            }
            return Err(LogError::Damaged(Box::new(damage)));
        }
        report
            .warnings
            .extend(beginning.map(|damage| format!("{damage}; its records are read from the bucket")));
    }
    check_end(store, on_damage.at_end(), report)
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

fn lost_beginning(store: &SegmentStore, orphans: &BTreeSet<Offset>, from: OpenFrom) -> Option<DamagedRange> {
    let first = store.segments.first_base();
    let expected = store.listed.written.map(|list| list.first).or(orphans.first().copied())?;
    let lost_from = expected.max(from.log_start_offset);
    let why = || "the segment is missing, although it was not deleted".to_owned();
    (lost_from < first).then(|| damage_at(store, expected, lost_from, Some(first), why()))
}

/// Compares the end of each closed segment with the beginning of the next.
fn first_gap(
    store: &SegmentStore,
    marked: &BTreeSet<Offset>,
    orphans: &BTreeSet<Offset>,
    from: OpenFrom,
) -> Result<Option<DamagedRange>, LogError> {
    let (closed, is_listed) = (store.segments.len() - 1, store.listed.written.is_some());
    let unscanned = if from.clean { closed } else { first_to_scan(store, from.recovery_point) };
    // The scan finds gaps, too, but allows all of them in a compacted log.
    let count = if is_listed { closed } else { unscanned };
    for index in 0..count {
        let (segment, next) = (&store.segments[index], store.segments[index + 1].base_offset);
        if marked.contains(&next) {
            break;
        }
        let base_offset = segment.base_offset;
        // The segment has to reach beyond this offset.
        let must_pass = if next > store.listed.unbroken_from {
            Some(next.plus(-1))
        } else {
            orphans.range(base_offset..next).next_back().copied()
        };
        let Some(must_pass) = must_pass.filter(|_| next > from.log_start_offset) else { continue };
        let damage = match segment.read_end() {
            Ok((end, _)) if end <= must_pass => {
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
        return Ok(Some(damage));
    }
    Ok(None)
}

/// Checks that the last segment of the list is there.
fn check_end(
    store: &mut SegmentStore,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let found = store.segments.back().map(|segment| segment.base_offset);
    let Some(SegmentList { last, .. }) = store.listed.written.filter(|list| found < Some(list.last)) else {
        return Ok(());
    };
    on_damage.handle(damage_at(store, last, last, None, "the last segment is missing".to_owned()), report)?;
    store.remove_segment_list().map_err(list_error)
}

pub(super) fn list_error(error: std::io::Error) -> LogError {
    LogError::io("cannot remove the list of segments", error)
}
