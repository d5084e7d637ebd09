//! What saves recovery from reading batches: a resume point in a large log, and a single pass over a small one.

use ottla_protocol::ids::Offset;
use ottla_protocol::records::BatchHeader;

use super::{first_to_scan, sync_dir};
use crate::files::Entry;
use crate::log::producer_history::snapshot_offsets;
use crate::log::store::SegmentStore;
use crate::log::{Log, LogError, OpenFrom, RecoveryReport, ResumeFiles};
use crate::names::RESUME_FILES;
use crate::planted::{Bug, planted};
use crate::producers::ProducerStates;
use crate::resume_point::ResumePoint;

#[derive(Debug, Default)]
pub(super) enum Shortcut {
    /// Segments are scanned from their start, and their headers are read once more for the producers.
    #[default]
    None,
    /// The scan begins at this point, which is from the file with this number.
    Resume(usize, Box<ResumePoint>),
    /// The scan sees every batch of the log, and gathers the producers itself.
    OnePass { producers: ProducerStates, now_ms: i64 },
}

impl Shortcut {
    pub(super) fn choose(
        log: &Log,
        found: &mut FoundPoints,
        entries: &[Entry],
        from: OpenFrom,
        now_ms: i64,
    ) -> Self {
        let segment = &log.store.segments[first_to_scan(&log.store, from.recovery_point)];
        // If a log was closed cleanly and needs a scan all the same, somebody has changed its files.
        while let Some((file, mut point)) = found.whole.pop().filter(|_| !from.clean) {
            if point.end() <= from.recovery_point
                && point.log_start <= from.log_start_offset.max(segment.base_offset)
                && point.is_in(segment)
                && point.has_indexes_in(segment)
            {
                if planted(Bug::ResumeForgetsProducers) {
                    point.producers.clear();
                }
                return Self::Resume(file, Box::new(point));
            }
        }
        let is_plain = log.store.segments.len() == 1
            && log.copy_mark().copied().end <= Offset(0)
            && snapshot_offsets(entries).is_empty();
        if is_plain { Self::OnePass { producers: ProducerStates::default(), now_ms } } else { Self::None }
    }

    pub(super) fn point(&self) -> Option<&ResumePoint> {
        if let Self::Resume(_, point) = self { Some(point) } else { None }
    }

    /// Prepares the segment at `index`, and the log's epochs, for a scan. True if that begins at the resume point.
    pub(super) fn begin_scan(&self, log: &mut Log, index: usize) -> bool {
        let segment = log.store.segments.at_mut(index);
        let base_offset = segment.base_offset;
        segment.begin_scan();
        let Some(point) = self.point().filter(|point| point.scan.extent.base_offset == base_offset) else {
            return false;
        };
        segment.skip_to(&point.scan);
        segment.has_transactions = point.aborts.has_transactions || point.aborts.complete_from > base_offset;
        for epoch in point.epochs.entries().iter().filter(|epoch| epoch.start_offset < point.end()) {
            if Some(epoch.epoch) >= point.epochs.epoch_at(base_offset) {
                log.epochs.assign(epoch.epoch, epoch.start_offset.max(base_offset));
            }
        }
        true
    }

    /// Takes the next batch that the scan has found whole.
    pub(super) fn note(&mut self, header: &BatchHeader) {
        match self {
            // The header does not tell what a marker says.
            Self::OnePass { .. } if header.attributes.is_control() => *self = Self::None,
            Self::OnePass { producers, now_ms } => producers.replay(header, *now_ms),
            Self::None | Self::Resume(..) => {}
        }
    }
}

/// The resume points in a log's directory.
#[derive(Default)]
pub(super) struct FoundPoints {
    /// The points that can be read, each with the number of its file; the newest is the last.
    whole: Vec<(usize, ResumePoint)>,
    ends: [Option<Offset>; 2],
    is_torn: [bool; 2],
}

impl FoundPoints {
    pub(super) fn read(log: &Log, entries: &[Entry], now_ms: i64) -> Self {
        let mut found = Self::default();
        for (file, name) in RESUME_FILES.into_iter().enumerate() {
            if entries.iter().any(|entry| entry.name == name) {
                let point = ResumePoint::read(log.store.files(), &log.store.dir.join(name), now_ms);
                (found.ends[file], found.is_torn[file]) =
                    (point.as_ref().map(ResumePoint::end), point.is_none());
                found.whole.extend(point.map(|point| (file, point)));
            }
        }
        found.whole.sort_by_key(|(_, point)| point.end());
        found
    }

    /// Hands the files to the log, whose end is known now, and removes the points of batches that are gone.
    pub(super) fn hand_over(
        self,
        log: &mut Log,
        shortcut: &Shortcut,
        report: &RecoveryReport,
    ) -> Result<(), LogError> {
        // On disk a torn file may still hold an earlier point, so every truncation has to remove it.
        let ends = [0, 1].map(|file| self.ends[file].or(self.is_torn[file].then_some(log.end_offset())));
        let newest = if let Shortcut::Resume(file, point) = shortcut {
            Some((*file, point.scan.extent))
        } else {
            None
        };
        log.store.resume_files = ResumeFiles::found(ends, newest);
        let is_all_void = log.store.segments.is_empty() || report.damage.is_some();
        remove_points(&log.store, |end| is_all_void || end > log.end_offset())
    }
}

/// Removes resume points durably, before the log grows there again with other batches.
pub(super) fn remove_points(store: &SegmentStore, goes: impl Fn(Offset) -> bool) -> Result<(), LogError> {
    let failed =
        |error| LogError::io(format!("cannot remove a resume point in {}", store.dir.display()), error);
    if store.remove_resume_points(goes).map_err(failed)? { sync_dir(store) } else { Ok(()) }
}
