//! Gives a log that is being opened its producers, and removes the snapshots that it cannot use.

use ottla_protocol::ids::Offset;

use super::{Shortcut, sync_dir};
use crate::files::Entry;
use crate::log::producer_history::{newest_snapshot, replay_producers, snapshot_offsets};
use crate::log::store::SegmentStore;
use crate::log::{Log, LogError};
use crate::planted::{Bug, planted};
use crate::producers::{ProducerStates, snapshot_file_name};

/// Sets the log's producers. Returns whether there was a snapshot of them.
pub(super) fn rebuild(
    log: &mut Log,
    entries: &[Entry],
    shortcut: &mut Shortcut,
    now_ms: i64,
) -> Result<bool, LogError> {
    let mut offsets = snapshot_offsets(entries);
    remove_snapshots_above(&log.store, &offsets, log.end_offset())?;
    let end = log.end_offset();
    let first = log.store.segments.first_base();
    let (of_snapshot, found) =
        newest_snapshot(log.store.files(), &log.store.dir, &mut offsets, first..=end, now_ms)?;
    let (from, known) = match shortcut {
        Shortcut::Resume(_, point) if found < Some(point.end()) => (point.end(), point.producers.clone()),
        Shortcut::OnePass { producers, .. } => (end, std::mem::take(producers)),
        Shortcut::None | Shortcut::Resume(..) => (found.unwrap_or(first), of_snapshot),
    };
    let producers = replay_producers(log.reader(), known, from, end, end, now_ms)?;
    // An older snapshot is useful only if the log may be truncated to it: at the beginning of a segment.
    for offset in offsets {
        if !log.store.segments.iter().any(|segment| segment.base_offset == offset) {
            // One that cannot be removed now is removed the next time.
            drop(log.store.files().remove_file(&log.store.dir.join(snapshot_file_name(offset))));
        }
    }
    log.producers = if planted(Bug::ProducersForgotten) { ProducerStates::default() } else { producers };
    log.snapshots.set_last(found.filter(|&offset| offset == end));
    Ok(found.is_some())
}

/// Removes the snapshots of what has been cut off, durably, before the log grows there again with other batches.
pub(super) fn remove_snapshots_above(
    store: &SegmentStore,
    offsets: &[Offset],
    end: Offset,
) -> Result<(), LogError> {
    let mut is_removed = false;
    for &offset in offsets.iter().filter(|&&offset| offset > end) {
        let path = store.dir.join(snapshot_file_name(offset));
        store
            .files()
            .remove_file(&path)
            .map_err(|error| LogError::io(format!("cannot remove {}", path.display()), error))?;
        is_removed = true;
    }
    if is_removed {
        sync_dir(store)?;
    }
    Ok(())
}
