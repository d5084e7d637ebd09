//! Opens a log: finds out what its directory holds and what of it is whole, and rebuilds the log's state from that. After an
//! unclean stop, everything from the recovery point on is read and its checksums are verified. A bad batch is a torn end, and is
//! cut off, if no whole batch follows it or if a page was never written there. Anything else is damage, which is cut off only on
//! request. So is a sector that cannot be read, but that is never cut off.
//!
//! The segment that holds the recovery point is read from its start, unless it has a [resume point](crate::resume_point).
//!
//! After a power loss, a later page of a file may be on disk while an earlier one is missing. No fdatasync has covered what follows the
//! missing page, so the log ends there. The checksum of a batch covers neither its base offset nor its leader epoch: the offset is judged
//! by the neighbouring batches.
//!
//! A missing page reads as filler inside a batch, or as zeros where a batch should begin. A disk that returns zeros for lost data looks
//! the same, so this rule applies only after the recovery point, to what was written in about the last minute.

mod completeness;
mod mended;
mod missing;
mod opening;
mod producers;
mod shortcut;
mod swaps;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;

use crate::checkpoint::CheckpointError;
use crate::checksums::CheckedFile;
use crate::epochs::{LEADER_EPOCH_FILE, LeaderEpochs};
use crate::files::{Entry, remove_if_there};
use crate::index::{IndexEntry, OffsetEntry, TimeEntry};
use crate::journal::BufferedSegment;
use crate::log::epoch_file::EpochFile;
use crate::log::producer_history::{each_header, snapshot_offsets};
use crate::log::store::SegmentStore;
use crate::log::{
    CLEANED_SUFFIX, DamagedRange, GAPS_FILE, Log, LogConfig, LogError, OnDamage, OpenFrom, RecoveryReport,
    RemovalOffset, SIDE_EXTENSIONS, SWAP_SUFFIX, UNSYNCED_MARK, read_error, read_gaps_below,
    write_gaps_below,
};
use crate::meta::PartitionMetadata;
use crate::names::{MENDED_FILE, base_offset_of, segment_path};
use crate::planted::{Bug, planted};
use crate::repair::{Headers, SegmentView};
use crate::segment::{BatchScanner, RELATIVE_MAX, Segment, SegmentError};
use mended::{cut_mended, cut_mended_end};
use missing::{recover_moved, recover_without_directory, recover_without_segments};
use producers::{rebuild, remove_snapshots_above};
use shortcut::{FoundPoints, Shortcut, remove_points};

impl OnDamage {
    /// Handles damage that was found: returns it as an error, or adds it to the report for the caller to cut.
    fn handle(self, damage: DamagedRange, report: &mut RecoveryReport) -> Result<(), LogError> {
        match self {
            Self::Refuse | Self::CutEnd | Self::OnlyReplica { .. } => {
                Err(LogError::Damaged(Box::new(damage)))
            }
            Self::Cut => {
                report.damage.get_or_insert(damage);
                Ok(())
            }
        }
    }

    /// What to do about damage that no intact batch follows.
    fn at_end(self) -> Self {
        match self {
            Self::Refuse | Self::OnlyReplica { .. } => self,
            Self::CutEnd | Self::Cut => Self::Cut,
        }
    }
}

/// Whether the files that recovery finds are on disk. A killed process may have left them in the page cache only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    MaybeUnsynced,
    Synced,
}

/// Opens the segments of `store`, which has none yet, and rebuilds the log's state.
fn recover(
    mut store: SegmentStore,
    config: LogConfig,
    mut from: OpenFrom,
    buffered: Option<BufferedSegment>,
    found: Found,
    on_damage: OnDamage,
    now_ms: i64,
) -> Result<(Log, RecoveryReport), LogError> {
    let mut report = RecoveryReport::default();
    let entries = match store.files().list(&store.dir) {
        _ if buffered.as_ref().is_some_and(|last| !last.file.is_made()) => Vec::new(),
        Ok(entries) => swaps::finish(&store, entries, on_damage, &mut report)?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let mut log =
                Log::new(store, config, EpochFile::default(), from.cleaned_to, RemovalOffset::default());
            recover_without_directory(
                &mut log,
                from.recovery_point,
                on_damage.at_end(),
                now_ms,
                &mut report,
            )?;
            return Ok((log, report));
        }
        Err(error) => return Err(LogError::io(format!("cannot list {}", store.dir.display()), error)),
    };
    from.clean &= !recover_moved(&store, &entries, on_damage.at_end(), &mut report)?;
    store.gaps_below = read_gaps(&store, &entries)?;
    let epochs = read_epochs(&mut store, &entries, &mut report)?;
    let removal_offset = RemovalOffset::read(&store, &entries, &mut report.warnings)?;
    let mut epoch_file = EpochFile::default();
    epoch_file.load(epochs.clone());
    add_segments(&mut store, &entries);
    let is_buffered = buffered.is_some();
    if let Some(last) = buffered {
        store.adopt_buffer(last).map_err(|error| LogError::read("cannot read a segment", error))?;
    }
    let marked = marked_segments(&entries);
    completeness::check(&mut store, &config, &entries, &marked, from, on_damage, &mut report)?;
    store.deleted.adopt(&store.dir, &entries);
    remove_leftovers(&store, &entries)?;

    let mut log = Log::new(store, config, epoch_file, from.cleaned_to, removal_offset);
    let (mut points, mut shortcut) = (FoundPoints::read(&log, &entries, now_ms), Shortcut::None);
    if log.store.segments.is_empty() {
        recover_without_segments(&mut log, from.recovery_point, on_damage.at_end(), now_ms, &mut report)?;
        // Leftovers of a log that was emptied say nothing about its next records.
        log.epochs.load(LeaderEpochs::default());
        log.cleaned_to = log.start_offset();
        rebuild_gaps(&mut log.store, &mut report);
        points.hand_over(&mut log, &shortcut, &report)?;
        remove_snapshots_above(&log.store, &snapshot_offsets(&entries), Offset(-1))?;
        return Ok((log, report));
    }
    if from.clean && load_end(&mut log.store) && has_plausible_end(&log, from.recovery_point) {
        log.store.durability.reset(log.durable_start(), log.end_offset());
    } else {
        shortcut = Shortcut::choose(&log, &mut points, &entries, from, now_ms);
        while let Err(error) =
            scan(&mut log, &marked, from.recovery_point, &mut shortcut, found, on_damage, &mut report)
        {
            // Cutting a torn end reads headers before the resume point. If one is damaged, a whole scan decides.
            if std::mem::take(&mut shortcut).point().is_none() || !is_bad_header(&error) {
                return Err(error);
            }
        }
    }
    if is_buffered && from.log_start_offset > log.end_offset() {
        // Its segments would be removed, which has to wait until their entries in the journal can be cancelled.
        return Err(LogError::NoSpace);
    }
    points.hand_over(&mut log, &shortcut, &report)?;
    remove_marks(&log.store, &marked)?;
    complete_or_cut(&mut log, from, SideFiles { entries, epochs, shortcut }, on_damage, now_ms, &mut report)?;
    if planted(Bug::RecoveryCuts) && log.end_offset() > log.start_offset() {
        log.truncate_to(log.end_offset().plus(-1), now_ms)?;
    }
    log.store.durability.reset(log.start_offset(), log.end_offset());
    rebuild_gaps(&mut log.store, &mut report);
    log.store.write_segment_list();
    log.store.assert_invariants(&log.epochs, &log.snapshots);
    Ok((log, report))
}

fn is_bad_header(error: &LogError) -> bool {
    let LogError::Io { source, .. } = error else { return false };
    matches!(source.get_ref().and_then(|inner| inner.downcast_ref()), Some(SegmentError::Bad { .. }))
}

/// What recovery has found beside the segments.
struct SideFiles {
    entries: Vec<Entry>,
    /// The content of the epoch file.
    epochs: LeaderEpochs,
    shortcut: Shortcut,
}

/// Completes the log. If damage is to be cut, also cuts a log that an operator has repaired at its first hole. Both may find damage
/// in a segment that was not scanned. Then that segment and all later ones are scanned, which ends the log before the damage, and
/// completing begins again: there may be more damage before that.
fn complete_or_cut(
    log: &mut Log,
    from: OpenFrom,
    mut side: SideFiles,
    on_damage: OnDamage,
    now_ms: i64,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let was_mended = side.entries.iter().any(|entry| entry.name.starts_with(MENDED_FILE));
    let mut scanned_from = Offset(i64::MAX);
    loop {
        let mut completed = complete(log, from, &mut side, now_ms, report);
        if completed.is_ok() && was_mended && on_damage.at_end() == OnDamage::Cut {
            completed = cut_mended(log, on_damage, report, now_ms);
        } else if completed.is_ok() && was_mended && on_damage == OnDamage::Refuse {
            completed = cut_mended_end(log, report, now_ms);
        }
        let damage = match completed {
            Err(LogError::Damaged(damage)) if on_damage == OnDamage::Cut => damage,
            completed => return completed,
        };
        let segment_start = log.segment_start(damage.from);
        if segment_start >= scanned_from {
            // The scan has just found this segment whole: reading it once more would not help.
            return Err(LogError::Damaged(damage));
        }
        scanned_from = segment_start;
        on_damage.handle(*damage, report)?;
        side.shortcut = Shortcut::None;
        remove_points(&log.store, |_| true)?;
        scan(
            log,
            &BTreeSet::new(),
            segment_start.plus(1),
            &mut side.shortcut,
            Found::MaybeUnsynced,
            on_damage,
            report,
        )?;
        side.entries = log.store.list()?;
    }
}

/// Rebuilds the log's state from its segments, whose end is known, and from their side files.
fn complete(
    log: &mut Log,
    from: OpenFrom,
    SideFiles { entries, epochs, shortcut }: &mut SideFiles,
    now_ms: i64,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    check_indexes(log, entries, from.clean, report)?;
    check_bounds(log, from, now_ms)?;
    if log.store.segments.is_empty() {
        *shortcut = Shortcut::None;
    }
    if !epochs.entries().is_empty() || log.store.segments.iter().all(Segment::was_scanned) {
        log.epochs.truncate_from_start(log.start_offset());
        log.epochs.truncate_from_end(log.end_offset());
    } else {
        log.epochs.load(collect_epochs(log)?);
    }
    log.epochs.note_recovered(epochs, log.segment_start(log.end_offset()), from.clean);
    // Cutting removes files, so they are listed again.
    report.producers_from_snapshot = if report.cut_at.is_none() {
        rebuild(log, entries, shortcut, now_ms)?
    } else {
        let entries = log.store.list()?;
        rebuild(log, &entries, shortcut, now_ms)?
    };
    log.recover_abort_indexes(entries, shortcut.point())
}

/// The offset below which there may be gaps: 0 for most logs, which have no file for it.
fn read_gaps(store: &SegmentStore, entries: &[Entry]) -> Result<Offset, LogError> {
    if !entries.iter().any(|entry| entry.name.starts_with(GAPS_FILE)) {
        return Ok(store.gaps_below);
    }
    let read = read_gaps_below(store.files(), &store.dir);
    read.map_err(|error| LogError::read(format!("cannot read {GAPS_FILE}"), error))
}

/// Replaces a damaged file of gaps, which would allow them everywhere, by one that allows those that the log has now.
fn rebuild_gaps(store: &mut SegmentStore, report: &mut RecoveryReport) {
    if store.gaps_below == Offset(i64::MAX) {
        report
            .warnings
            .push(format!("{} is damaged; it is written again", store.dir.join(GAPS_FILE).display()));
        // If that fails, the next opening tries again.
        if write_gaps_below(store.files(), &store.dir, store.end_offset()).is_ok() {
            store.gaps_below = store.end_offset();
        }
    }
}

/// Reads the epoch file. A damaged one counts as absent, since the batches hold the epochs, too.
fn read_epochs(
    store: &mut SegmentStore,
    entries: &[Entry],
    report: &mut RecoveryReport,
) -> Result<LeaderEpochs, LogError> {
    if !entries.iter().any(|entry| entry.name.starts_with(LEADER_EPOCH_FILE)) {
        return Ok(LeaderEpochs::default());
    }
    let failed =
        |error| LogError::io(format!("cannot check the leader epochs in {}", store.dir.display()), error);
    let mut file = CheckedFile::among(entries, &store.dir, LEADER_EPOCH_FILE);
    match LeaderEpochs::read_file(store.files(), &file) {
        Ok(epochs) if file.has_checksum() || epochs.entries().is_empty() => Ok(epochs),
        Ok(epochs) => {
            file.set_checksum(store.files(), epochs.encode().as_bytes()).map(|()| epochs).map_err(failed)
        }
        Err(CheckpointError::Io { source, .. }) => Err(failed(source)),
        Err(error @ CheckpointError::Damaged { .. }) => {
            report.warnings.push(format!("{error}; the leader epochs are read from the segments"));
            file.remove_damaged(store.files()).map_err(failed)?;
            store.is_changed = true;
            Ok(LeaderEpochs::default())
        }
    }
}

/// The segments that began before everything before them was on disk.
fn marked_segments(entries: &[Entry]) -> BTreeSet<Offset> {
    entries.iter().filter_map(|entry| base_offset_of(&entry.name, UNSYNCED_MARK)).collect()
}

/// Removes the markers, once everything is on disk and before anything new is written: a marker that stays would make a later loss
/// look harmless.
fn remove_marks(store: &SegmentStore, marked: &BTreeSet<Offset>) -> Result<(), LogError> {
    for &base_offset in marked {
        remove(store, &segment_path(&store.dir, base_offset, UNSYNCED_MARK))?;
    }
    if marked.is_empty() { Ok(()) } else { sync_dir(store) }
}

fn sync_dir(store: &SegmentStore) -> Result<(), LogError> {
    let synced = store.files().sync_dir(&store.dir);
    synced.map_err(|error| LogError::io(format!("cannot sync {}", store.dir.display()), error))
}

fn add_segments(store: &mut SegmentStore, entries: &[Entry]) {
    let sizes: BTreeMap<Offset, u64> = entries
        .iter()
        .filter(|entry| !entry.is_dir)
        .filter_map(|entry| Some((base_offset_of(&entry.name, "log")?, entry.size_bytes)))
        .collect();
    let nexts = sizes.keys().skip(1).copied().map(Some).chain([None]);
    let filled: BTreeSet<Offset> = entries
        .iter()
        .filter(|entry| entry.size_bytes > 0)
        .filter_map(|entry| {
            base_offset_of(&entry.name, "index").or_else(|| base_offset_of(&entry.name, "timeindex"))
        })
        .collect();
    let indexed: BTreeSet<Offset> =
        entries.iter().filter_map(|it| base_offset_of(&it.name, "index")).collect();
    for ((&base_offset, &size_bytes), next) in sizes.iter().zip(nexts) {
        // Most segments are small and have no index entries: no index file has to be opened for them.
        let is_new = !filled.contains(&base_offset);
        let segment = Segment::new(&store.descriptors, &store.dir, base_offset, is_new);
        if !indexed.contains(&base_offset) {
            // Reading it would create an empty file, which the next opening would not rebuild.
            segment.indexes.offsets.clear();
        }
        store.segments.push(segment.existing(size_bytes, next.unwrap_or(base_offset)));
    }
}

/// Removes unfinished files, and side files without a segment.
fn remove_leftovers(store: &SegmentStore, entries: &[Entry]) -> Result<(), LogError> {
    let has_segment = |offset| store.segments.iter().any(|segment| segment.base_offset == offset);
    for entry in entries.iter().filter(|entry| !entry.is_dir) {
        let is_gone = [".tmp", CLEANED_SUFFIX, SWAP_SUFFIX].iter().any(|suffix| entry.name.ends_with(suffix));
        let side = SIDE_EXTENSIONS.iter().filter(|&&extension| extension != "snapshot");
        let is_orphan = side
            .filter_map(|extension| base_offset_of(&entry.name, extension))
            .any(|offset| !has_segment(offset));
        if is_gone || is_orphan {
            remove(store, &store.dir.join(&entry.name))?;
        }
    }
    Ok(())
}

/// Removes a file that may be gone already.
fn remove(store: &SegmentStore, path: &Path) -> Result<(), LogError> {
    let removed = remove_if_there(store.files(), path).map(drop);
    removed.map_err(|error| LogError::io(format!("cannot remove {}", path.display()), error))
}

/// Reads only the end of the log, after a clean stop. False if it is not what a clean stop leaves.
fn load_end(store: &mut SegmentStore) -> bool {
    let Some(active) = store.segments.active_mut() else { return true };
    let is_loaded = active.load_end(active.size_bytes).is_ok();
    let end = active.next_offset;
    store.segments.set_end(end);
    is_loaded
}

/// Whether a log that was closed cleanly can end where its last header says. The checksum does not cover that offset.
fn has_plausible_end(log: &Log, recovery_point: Offset) -> bool {
    let last = log.end_offset().plus(-1);
    let is_unsound =
        |view: SegmentView| matches!(view.check_headers(last, 1, false), Headers::Unsound { .. });
    log.end_offset() == recovery_point
        || (log.end_offset() > recovery_point
            && !log.config.compact_enabled
            && !log.view(last).ok().flatten().is_some_and(is_unsound))
}

/// The segment that holds the recovery point, or the last. A segment that ends exactly there is read, too: what its closing left to the
/// next sync may be missing.
fn first_to_scan(store: &SegmentStore, recovery_point: Offset) -> usize {
    let below = store.segments.iter().skip(1).take_while(|next| next.base_offset < recovery_point).count();
    below.min(store.segments.len() - 1)
}

fn scan(
    log: &mut Log,
    marked: &BTreeSet<Offset>,
    recovery_point: Offset,
    shortcut: &mut Shortcut,
    found: Found,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let first = first_to_scan(&log.store, recovery_point);
    log.store.is_changed = true;
    let scan_start = log.store.segments[first].base_offset;
    log.epochs.truncate_from_end(scan_start);
    let (mut expected, mut is_filler_cut) = (scan_start, false);
    for index in first..log.store.segments.len() {
        let base_offset = log.store.segments[index].base_offset;
        if index > first && is_out_of_line(log, marked, index, expected) {
            let why = format!("expected offset {expected} next, found {base_offset}");
            let torn = Torn { position: log.store.segments[index - 1].size_bytes, offset: expected, why };
            if base_offset < expected {
                on_damage.handle(damaged(&log.store, index - 1, &torn, Some(base_offset)), report)?;
            }
            end_at(&mut log.store, marked, index - 1, torn, recovery_point, on_damage, report)?;
            return sync_scanned(&log.store, first);
        }
        if let Some(torn) = scan_segment(log, index, recovery_point, shortcut, report)? {
            is_filler_cut = cut_filler(&log.store, index, &torn, recovery_point)?;
            if !is_filler_cut {
                end_at(&mut log.store, marked, index, torn, recovery_point, on_damage, report)?;
                return sync_scanned(&log.store, first);
            }
        }
        expected = log.store.segments[index].next_offset;
    }
    log.store.segments.set_end(expected);
    if expected < recovery_point {
        let last = log.store.segments.len() - 1;
        let position = log.store.segments[last].size_bytes;
        let why = format!("the log ends here, but was synced up to offset {recovery_point}");
        on_damage
            .at_end()
            .handle(damaged(&log.store, last, &Torn { position, offset: expected, why }, None), report)?;
    }
    if (expected > recovery_point && found == Found::MaybeUnsynced) || !marked.is_empty() {
        return sync_scanned(&log.store, first);
    }
    // On disk there may still be filler, or what a killed process has cut off. This is synced only when another segment begins or
    // the log is closed, since there may be thousands of logs like this one.
    log.store.durability.set_cut_unsynced(is_filler_cut || found == Found::MaybeUnsynced);
    Ok(())
}

/// Cuts off what follows the last batch of the log if that is only filler or zeros. This is not synced: if it is back after a power
/// loss, it is cut off again.
fn cut_filler(
    store: &SegmentStore,
    index: usize,
    torn: &Torn,
    recovery_point: Offset,
) -> Result<bool, LogError> {
    if index + 1 < store.segments.len() || torn.offset < recovery_point {
        return Ok(false);
    }
    let cut = || {
        if blank_from(store, index, torn.position)? > torn.position {
            return Ok(false);
        }
        store.segments[index].log.get()?.set_len(torn.position).map(|()| true)
    };
    cut().map_err(|error| LogError::io("cannot truncate an incomplete log", error))
}

/// The position from which on a segment's file holds only filler or zeros, at `position` or behind it. What cannot be read counts
/// as something else.
fn blank_from(store: &SegmentStore, index: usize, position: u64) -> io::Result<u64> {
    let file = store.segments[index].log.get()?;
    let size_bytes = file.size_bytes()?;
    Ok(BatchScanner::new(&*file, size_bytes).blank_from(position).unwrap_or(size_bytes))
}

/// Whether the segment at `index` does not continue where the previous one ends.
fn is_out_of_line(log: &Log, marked: &BTreeSet<Offset>, index: usize, expected: Offset) -> bool {
    let base_offset = log.store.segments[index].base_offset;
    base_offset < expected || {
        let may_have_gap =
            log.store.may_have_gap_before(&log.config, base_offset) && !marked.contains(&base_offset);
        base_offset > expected && !may_have_gap
    }
}

/// Syncs the scanned segments: what was found above the recovery point may be in the page cache only, where a killed process leaves it.
fn sync_scanned(store: &SegmentStore, first: usize) -> Result<(), LogError> {
    let sync = || {
        if first == 0 {
            // This file may never have been synced.
            PartitionMetadata::sync(store.files(), &store.dir)?;
        }
        for segment in store.segments.iter().skip(first) {
            segment.log.get()?.sync_data()?;
        }
        store.files().sync_dir(&store.dir)?;
        store.dir.parent().map_or(Ok(()), |parent| store.files().sync_dir(parent))
    };
    sync().map_err(|error| LogError::io(format!("cannot sync {}", store.dir.display()), error))
}

/// Where the whole batches of a segment end, before its file does.
struct Torn {
    position: u64,
    /// The offset of the batch that should be there.
    offset: Offset,
    why: String,
}

/// Reads a segment to its end, and verifies checksums and order. Rebuilds its indexes and adds its leader epochs.
fn scan_segment(
    log: &mut Log,
    index: usize,
    recovery_point: Offset,
    shortcut: &mut Shortcut,
    report: &mut RecoveryReport,
) -> Result<Option<Torn>, LogError> {
    let interval_bytes = log.config.index_interval_bytes;
    if !shortcut.begin_scan(log, index) {
        report.indexes_rebuilt += 2;
    }
    let dir = log.store.dir.clone();
    let (is_compacted, recorded) = (log.config.compact_enabled, log.store.gaps_below);
    let is_last = index + 1 == log.store.segments.len();
    // A compacted log may have gaps that are not recorded. But its last batch has no successor to reveal a raised offset, so no such
    // gap may move a batch beyond the recovery point, at which one has to end.
    let gaps_below = |expected: Offset, header: &BatchHeader| {
        let last = header.base_offset.0.saturating_add(header.last_offset_delta.into());
        let skips_point = is_last && expected < recovery_point && last >= recovery_point.0;
        if is_compacted && !skips_point { Offset(i64::MAX) } else { recorded }
    };
    let segment = log.store.segments.at_mut(index);
    let path = segment_path(&dir, segment.base_offset, "log");
    let base_offset = segment.base_offset;
    let read_error = |error: io::Error| read_error(&path, base_offset, error.into());
    let file = segment.log.get().map_err(read_error)?;
    let size_bytes = file.size_bytes().map_err(read_error)?;
    let mut scanner = BatchScanner::new(&*file, size_bytes);
    while segment.size_bytes < size_bytes {
        let batch = match scanner.batch_at(segment.size_bytes).map_err(read_error)? {
            Ok(header) if !continues(segment, &header, gaps_below(segment.next_offset, &header)) => {
                Err(format!("found offset {} instead of {}", header.base_offset, segment.next_offset))
            }
            other => other,
        };
        match batch {
            Ok(header) => {
                segment.note(&header, interval_bytes);
                shortcut.note(&header);
                report.scanned_bytes += header.size_bytes() as u64;
                log.epochs.assign(header.partition_leader_epoch, header.base_offset);
            }
            Err(why) => {
                return Ok(Some(Torn { position: segment.size_bytes, offset: segment.next_offset, why }));
            }
        }
    }
    Ok(None)
}

/// Whether the batch can follow what `segment` holds. The checksum does not cover its base offset: only the neighbours show whether
/// it is right.
fn continues(segment: &Segment, header: &BatchHeader, gaps_below: Offset) -> bool {
    let base_offset = header.base_offset;
    let is_next =
        base_offset == segment.next_offset || base_offset > segment.next_offset && base_offset <= gaps_below;
    let relative = base_offset.0.saturating_sub(segment.base_offset.0);
    is_next
        && header.last_offset_delta >= 0
        && relative.saturating_add(i64::from(header.last_offset_delta)) <= RELATIVE_MAX
}

/// Handles a segment that is whole only up to `torn`: this is the end of the log, or damage.
fn end_at(
    store: &mut SegmentStore,
    marked: &BTreeSet<Offset>,
    index: usize,
    torn: Torn,
    recovery_point: Offset,
    on_damage: OnDamage,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let follower = next_whole_batch(store, marked, index, &torn)?;
    if follower.is_some() || torn.offset < recovery_point {
        let on_damage = if follower.is_some() { on_damage } else { on_damage.at_end() };
        on_damage.handle(damaged(store, index, &torn, follower), report)?;
    }
    let what =
        |error: SegmentError| LogError::io("cannot truncate an incomplete log", io::Error::other(error));
    // Later segments hold nothing whole, or nothing that was durable. They are removed from the end, so that a crash leaves no gap.
    while store.segments.len() > index + 1 {
        store.remove_segment_list().map_err(completeness::list_error)?;
        let Some(segment) = store.segments.pop_last() else { break };
        report.cut_bytes += segment.size_bytes;
        for extension in std::iter::once("log").chain(SIDE_EXTENSIONS) {
            remove(store, &segment_path(&store.dir, segment.base_offset, extension))?;
        }
    }
    sync_dir(store)?;
    let blank_from = blank_from(store, index, torn.position).map_err(|error| what(error.into()))?;
    report.cut_bytes += blank_from - torn.position;
    let segment = store.segments.at_mut(index);
    segment.cut(torn.position).map_err(what)?;
    if torn.position == 0 {
        segment.next_offset = segment.base_offset;
    }
    let end = segment.next_offset;
    store.segments.set_end(end);
    report.cut_at = Some(end);
    Ok(())
}

/// The offset of the first whole batch behind the tear, in this segment or a later one, that may have been durable.
fn next_whole_batch(
    store: &SegmentStore,
    marked: &BTreeSet<Offset>,
    index: usize,
    torn: &Torn,
) -> Result<Option<Offset>, LogError> {
    // Nothing in a marked segment, or in any after it, was ever durable.
    let next = store.segments.get(index + 1);
    let is_last = next.is_none_or(|next| marked.contains(&next.base_offset));
    let count = if is_last { 1 } else { usize::MAX };
    for (i, segment) in store.segments.iter().enumerate().skip(index).take(count) {
        let find = || {
            let file = segment.log.get()?;
            let size_bytes = file.size_bytes()?;
            let mut scanner = BatchScanner::new(&*file, size_bytes);
            if i > index {
                return scanner.find_batch(0, segment.base_offset);
            }
            // A whole batch exactly there was refused for its offset: this is damage.
            if let Some(header) = scanner.whole_at(torn.position)? {
                return Ok(Some((torn.position, header)));
            }
            // The records of a torn batch may contain batches, as a copy of a log does, mostly with lower offsets.
            let behind = scanner.claimed_end(torn.position)?;
            let found = match scanner.find_batch(torn.position, torn.offset)? {
                None => scanner.find_batch(behind, segment.base_offset)?,
                found => found,
            };
            let Some(next) = found.as_ref().filter(|_| is_last) else { return Ok(found) };
            // Every sync brings everything written before it to disk: what follows a missing page was never durable.
            let is_end = scanner.was_not_written(torn.position, torn.offset, next)?;
            Ok(found.filter(|_| !is_end))
        };
        let found =
            find().map_err(|error: io::Error| store.segment_error(segment, torn.offset, error.into()))?;
        if let Some((_, header)) = found {
            return Ok(Some(header.base_offset));
        }
    }
    Ok(None)
}

fn damaged(store: &SegmentStore, index: usize, torn: &Torn, until: Option<Offset>) -> DamagedRange {
    DamagedRange {
        file: segment_path(&store.dir, store.segments[index].base_offset, "log").display().to_string(),
        position: torn.position,
        from: torn.offset,
        until,
        why: torn.why.clone(),
    }
}

/// Sets the log's start offset, and makes start, end and cleaned offset consistent.
fn check_bounds(log: &mut Log, from: OpenFrom, now_ms: i64) -> Result<(), LogError> {
    let first = log.store.segments.front().map_or(from.log_start_offset, |segment| segment.base_offset);
    log.store.segments.set_start(from.log_start_offset.max(first));
    if log.start_offset() > log.end_offset() {
        // DeleteRecords had deleted everything that is left, and the later records never reached the disk.
        log.truncate_all_and_start_at(from.log_start_offset, now_ms)?;
    }
    if log.cleaned_to > log.end_offset() {
        // The checkpoint refers to records that no longer exist: as in Kafka, cleaning begins again from the start.
        log.cleaned_to = log.start_offset();
    }
    Ok(())
}

/// Completes the indexes of closed segments that were scanned. Of the others, indexes that cannot be right are rebuilt from the
/// batch headers.
fn check_indexes(
    log: &mut Log,
    entries: &[Entry],
    is_clean: bool,
    report: &mut RecoveryReport,
) -> Result<(), LogError> {
    let sizes: BTreeMap<&str, u64> =
        entries.iter().map(|entry| (entry.name.as_str(), entry.size_bytes)).collect();
    let has_shape = |base_offset: Offset, extension: &str, entry_bytes: usize| {
        let name = format!("{:020}.{extension}", base_offset.0);
        sizes.get(name.as_str()).is_some_and(|size_bytes| size_bytes % entry_bytes as u64 == 0)
    };
    let interval_bytes = log.config.index_interval_bytes;
    let closed_count = log.store.segments.len().saturating_sub(1);
    for i in 0..closed_count {
        let segment = log.store.segments.at_mut(i);
        let base_offset = segment.base_offset;
        let is_good = segment.was_scanned()
            || has_shape(base_offset, "index", OffsetEntry::BYTES)
                && has_shape(base_offset, "timeindex", TimeEntry::BYTES)
                && (is_clean || segment.has_sound_indexes());
        if segment.was_scanned() {
            segment.seal_durably().map_err(|error| LogError::io("cannot write an index", error))?;
        } else if !is_good {
            let rebuilt = segment.rebuild_indexes(interval_bytes);
            rebuilt.map_err(|error| log.store.segment_error(&log.store.segments[i], base_offset, error))?;
            log.store
                .segments
                .at_mut(i)
                .seal()
                .map_err(|error| LogError::io("cannot write an index", error))?;
            report.indexes_rebuilt += 2;
        }
    }
    Ok(())
}

/// Reads the epochs from all batch headers, if their file is missing or damaged.
fn collect_epochs(log: &Log) -> Result<LeaderEpochs, LogError> {
    let mut epochs = LeaderEpochs::default();
    each_header(log.reader(), log.start_offset(), log.end_offset(), |header, _| {
        epochs.assign(header.partition_leader_epoch, header.base_offset.max(log.start_offset()));
    })?;
    Ok(epochs)
}
