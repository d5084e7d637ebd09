//! What of a log's segments and names is on disk, and what the next sync has to bring there.
//!
//! A change is recorded as unsynced. [`Durability::begin_ticket`] hands all of that to a ticket; when it is back,
//! [`Durability::release`] follows, and after a success [`Durability::note_synced`] and [`Durability::advance`]. A log has either one
//! such ticket, or any number of tickets for the journal ([`Durability::begin_tail`]), each of which continues the one before.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::rolled::{Pinned, Rolled};
use crate::descriptors::Descriptors;
use crate::files::Files;
use crate::journal::Offer;
use crate::meta::PartitionMetadata;
use crate::segment::{Segment, SegmentFile};

#[derive(Debug, Default)]
pub(crate) struct Durability {
    /// Everything below is deleted durably.
    start: Offset,
    /// Everything below is on disk.
    end: Offset,
    unsynced: Unsynced,
    in_flight: InFlight,
    /// Recovery did not sync the active segment: its file on disk may still be longer than in the page cache.
    is_cut_unsynced: bool,
    /// At most an entry of the journal vouches for the directory, its topic id and its first segment. Replay would make them anew,
    /// without what a direct sync has written: so that has to sync them.
    has_lazy_names: bool,
}

/// What one sync has to bring to disk.
#[derive(Debug, Default)]
pub(super) struct Unsynced {
    /// Closed segments, the oldest first. They are synced before `data`: later data must not count as durable before earlier.
    pub(super) rolled: Vec<Arc<Rolled>>,
    /// The active segment's file, pinned, when it has unsynced data.
    pub(super) data: Option<Pinned>,
    /// Where that data begins, if the journal may take it.
    pub(super) tail_from: Option<u64>,
    /// The log's directory may hold names that are not on disk.
    pub(super) dir: bool,
    /// The name of the directory itself, and its `partition.metadata`, may not be on disk.
    pub(super) parent: bool,
}

/// What a sync has left for the next one.
#[derive(Debug, Default)]
pub(super) struct Missed {
    /// The active segment's buffer, or the directory for it, and why: there was no room, or no file descriptor left.
    pub(super) data: Option<io::Error>,
    /// The leader epochs, for the same reasons.
    pub(super) epochs: bool,
    /// A directory or its `partition.metadata`.
    pub(super) names: bool,
}

/// The data of the outstanding tickets. How much of it is on disk is unknown.
#[derive(Debug, Default)]
struct InFlight {
    tickets: usize,
    rolled: Vec<Arc<Rolled>>,
    data: Option<Arc<SegmentFile>>,
    /// Present if they are tickets for the journal.
    offer: Option<Arc<Offer>>,
    /// The log's first offset and its end at the last ticket for the journal.
    bounds: Option<(Offset, Offset)>,
}

impl Durability {
    pub(super) fn at(offset: Offset) -> Self {
        Self { start: offset, end: offset, ..Self::default() }
    }

    pub(super) fn start(&self) -> Offset {
        self.start
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    pub(super) fn is_dirty(&self) -> bool {
        let Unsynced { rolled, data, dir, parent, .. } = &self.unsynced;
        !rolled.is_empty() || data.is_some() || *dir || *parent
    }

    pub(super) fn has_unsynced_segments(&self) -> bool {
        !self.unsynced.rolled.is_empty()
    }

    /// Whether a ticket with data is outstanding.
    pub(super) fn is_in_flight(&self) -> bool {
        !self.in_flight.rolled.is_empty() || self.in_flight.data.is_some()
    }

    /// Whether the active segment has unsynced data, or a ticket has any.
    pub(super) fn has_unsynced_data(&self) -> bool {
        self.unsynced.data.is_some() || self.is_in_flight()
    }

    pub(super) fn is_cut_unsynced(&self) -> bool {
        self.is_cut_unsynced
    }

    /// The closed segments that no ticket has synced yet, the oldest first.
    pub(super) fn rolled(&self) -> Vec<Arc<Rolled>> {
        self.in_flight.rolled.iter().chain(&self.unsynced.rolled).cloned().collect()
    }

    /// Where the active segment's unsynced data begins, and whether the log's directory is new, if an entry of the
    /// journal can stand for all that is unsynced. `is_bare`: replay would make the directory as it is.
    pub(super) fn tail(&self, is_bare: bool) -> Option<(u64, bool)> {
        let Unsynced { rolled, data, tail_from, dir, parent } = &self.unsynced;
        let (from, is_new) = (tail_from.filter(|_| data.is_some())?, *dir || *parent);
        let are_names_covered = if is_new { is_bare && from == 0 } else { is_bare || !self.has_lazy_names };
        // Replay cuts nothing off.
        (rolled.is_empty() && are_names_covered && !self.is_cut_unsynced).then_some((from, is_new))
    }

    pub(super) fn assert_active(&self, active: Option<&Segment>) {
        let Some(file) = &self.unsynced.data else { return };
        let active = active.filter(|active| Arc::ptr_eq(&active.log, file));
        let active = active.expect("unsynced data is in the active segment, or in a rolled one");
        assert!(file.is_pinned(), "a file with unsynced data stays open");
        assert!(
            self.unsynced.tail_from <= Some(active.size_bytes),
            "the unsynced tail begins in its segment"
        );
    }

    pub(super) fn assert_rolled(&self) {
        let mut files = self
            .in_flight
            .rolled
            .iter()
            .chain(&self.unsynced.rolled)
            .filter_map(|rolled| rolled.data.as_ref());
        assert!(files.all(|file| file.is_pinned()), "a file with unsynced data stays open");
    }

    /// Sets both offsets after recovery or a truncation, which may lower them.
    pub(crate) fn reset(&mut self, start: Offset, end: Offset) {
        (self.start, self.end) = (start, end);
    }

    pub(super) fn advance(&mut self, start: Offset, end: Offset) {
        (self.start, self.end) = (self.start.max(start), self.end.max(end));
    }

    pub(crate) fn set_cut_unsynced(&mut self, is_unsynced: bool) {
        self.is_cut_unsynced = is_unsynced;
    }

    /// A file was made, renamed or removed in the log's directory.
    pub(super) fn note_names(&mut self) {
        self.unsynced.dir = true;
    }

    /// The log's directory may be new.
    pub(super) fn note_directory(&mut self) {
        (self.unsynced.dir, self.unsynced.parent) = (true, true);
    }

    /// The active segment's file is made shorter, or has got a large batch.
    pub(super) fn require_direct_sync(&mut self) {
        self.unsynced.tail_from = None;
    }

    /// The log continues in a copy whose files are synced.
    pub(super) fn note_moved(&mut self) {
        assert!(
            !self.has_unsynced_data() && !self.has_unsynced_segments(),
            "no sync of the old files is left"
        );
        (self.is_cut_unsynced, self.has_lazy_names) = (false, false);
    }

    /// The active segment is about to be changed. The next ticket will sync it.
    pub(super) fn pin(&mut self, active: &Segment) {
        if self.unsynced.data.is_none() {
            active.log.pin_unopened();
            self.unsynced.data = Some(Arc::clone(&active.log));
            self.unsynced.tail_from = Some(active.size_bytes);
        }
    }

    /// The ticket could not write the buffer of the active segment, so the next one has its data, too.
    pub(super) fn note_missed_data(&mut self, taken: &Unsynced, active: &Segment) {
        self.pin(active);
        self.unsynced.tail_from = self.unsynced.tail_from.min(taken.tail_from);
    }

    /// The log was opened without a directory, for which the journal vouches.
    pub(super) fn note_lazy_names(&mut self) {
        self.has_lazy_names = true;
    }

    /// The active segment's data was synced, or is left to a sync of the file system.
    pub(super) fn unpin(&mut self) {
        if let Some(file) = self.unsynced.data.take() {
            file.unpin();
        }
    }

    /// The active segment was closed. `rolled` gets its file, if that has unsynced data.
    pub(super) fn note_rolled(&mut self, rolled: impl FnOnce(Option<Pinned>) -> Rolled) {
        let data = self.unsynced.data.take();
        self.unsynced.rolled.push(Arc::new(rolled(data)));
    }

    /// Syncs the data of all segments, but not their names. Includes what a ticket has begun to sync. The caller has written the buffer.
    pub(super) fn sync_data(&self, files: &dyn Files) -> io::Result<()> {
        let rolled = self.rolled();
        let mut active = self.in_flight.data.iter().chain(&self.unsynced.data);
        rolled.iter().try_for_each(|rolled| rolled.sync_data())?;
        active.try_for_each(|file| file.sync_data())?;
        rolled.iter().try_for_each(|rolled| rolled.remove_mark(files))
    }

    /// Syncs the names in the log's directory `dir`, if they have changed since the last ticket began.
    pub(super) fn sync_names(&mut self, descriptors: &Descriptors, dir: &Path) -> io::Result<()> {
        if self.unsynced.dir {
            descriptors.with_reclaim(|| descriptors.files().sync_dir(dir))?;
            self.unsynced.dir = false;
        }
        Ok(())
    }

    /// Syncs all names, including those that an outstanding ticket has taken over. For operations that are durable when they
    /// return.
    pub(super) fn sync_all_names(&mut self, descriptors: &Descriptors, dir: &Path) -> io::Result<()> {
        let files = &**descriptors.files();
        descriptors.with_reclaim(|| PartitionMetadata::sync(files, dir))?;
        descriptors.with_reclaim(|| files.sync_dir(dir))?;
        if let Some(parent) = dir.parent() {
            descriptors.with_reclaim(|| files.sync_dir(parent))?;
        }
        (self.unsynced.dir, self.unsynced.parent, self.has_lazy_names) = (false, false, false);
        Ok(())
    }

    /// What a new ticket has to sync. Its file stays pinned until it is back; an append in between pins that once more.
    pub(super) fn begin_ticket(&mut self) -> Unsynced {
        let mut taken = std::mem::take(&mut self.unsynced);
        let has_lazy_names = std::mem::take(&mut self.has_lazy_names);
        // Closed segments get side files, and their markers are removed.
        taken.dir |= has_lazy_names || !taken.rolled.is_empty();
        taken.parent |= has_lazy_names;
        assert!(
            self.in_flight.offer.is_none(),
            "a sync of the segments does not overlap with frames of the journal"
        );
        self.in_flight = InFlight {
            tickets: 1,
            rolled: taken.rolled.clone(),
            data: taken.data.clone(),
            offer: None,
            bounds: None,
        };
        taken
    }

    /// Hands the unsynced tail, which begins at `from`, to a ticket for the journal. `None` unless the journal has taken all that is
    /// in flight. The file stays pinned until [`Durability::release_tail`].
    pub(super) fn begin_tail(&mut self, from: u64, bounds: (Offset, Offset)) -> Option<Arc<Offer>> {
        let InFlight { tickets, data, offer, .. } = &mut self.in_flight;
        let file = self.unsynced.data.as_ref()?;
        if *tickets == 0 {
            (*data, *offer) = (Some(Arc::clone(file)), Some(Offer::at(from)));
        }
        let is_same_file = data.as_ref().is_some_and(|data| Arc::ptr_eq(data, file));
        let offer = Arc::clone(offer.as_ref().filter(|offer| is_same_file && offer.continues_at(from))?);
        *tickets += 1;
        self.in_flight.bounds = Some(bounds);
        let Unsynced { dir, parent, .. } = std::mem::take(&mut self.unsynced);
        self.has_lazy_names |= dir || parent;
        Some(offer)
    }

    /// Whether an outstanding ticket for the journal was made with these bounds.
    pub(super) fn has_tail_with(&self, bounds: (Offset, Offset)) -> bool {
        self.in_flight.bounds == Some(bounds)
    }

    /// The journal must not take the outstanding tickets any more.
    pub(super) fn withdraw_offer(&mut self) {
        self.in_flight.offer.iter().for_each(|offer| offer.withdraw());
    }

    /// A ticket for the journal is back, whatever its result is.
    pub(super) fn release_tail(&mut self, file: &SegmentFile) {
        self.in_flight.tickets -= 1;
        if self.in_flight.tickets == 0 {
            self.in_flight = InFlight::default();
        }
        file.unpin();
    }

    /// The ticket is back, whatever its result is.
    pub(super) fn release(&mut self, taken: &Unsynced) {
        self.in_flight = InFlight::default();
        taken.rolled.iter().for_each(|rolled| rolled.unpin());
        if let Some(file) = &taken.data {
            file.unpin();
        }
    }

    /// The ticket's data is on disk. Names that it has missed are left to the next one.
    pub(super) fn note_synced(&mut self, taken: &Unsynced, missed: &Missed) {
        self.is_cut_unsynced &= taken.data.is_none() || missed.data.is_some();
        self.unsynced.dir |= missed.names && taken.dir;
        self.unsynced.parent |= missed.names && taken.parent;
    }
}
