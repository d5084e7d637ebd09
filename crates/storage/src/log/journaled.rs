//! The log's side of the journal: what it may offer, and leaving the journal before segments are cut, replaced or removed.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::{Log, LogError, Unsynced, is_out_of_files};
use crate::journal::{Journal, Tail};
use crate::planted::{Bug, planted};

/// A log's state with regard to the journal.
#[derive(Debug, Default)]
pub(super) struct Journaled {
    /// The journal, and the log's name in it.
    link: Option<(Arc<Journal>, Arc<str>)>,
    /// This process has made the log's directory.
    pub(super) has_made_dir: bool,
    /// Only an entry vouches for the directory, its topic id and its first segment. Replay would make them anew, without what a
    /// direct sync has written: so that has to sync them.
    pub(super) has_lazy_names: bool,
}

impl Journaled {
    pub(super) fn journal(&self) -> Option<&Arc<Journal>> {
        self.link.as_ref().map(|(journal, _)| journal)
    }
}

/// Runs a sync of segments, see [`Journal::watch`].
pub(super) fn watched(
    journal: Option<&Arc<Journal>>,
    dir: &Path,
    sync: impl FnOnce() -> io::Result<()>,
) -> io::Result<()> {
    match journal {
        Some(journal) => journal.watch(dir, sync),
        None => sync(),
    }
}

impl Log {
    /// Lets the log's tickets be written to the journal of its log directory. It needs [`Log::set_metadata`] for that. A log on
    /// another file system stays out: a start before that is mounted would drop its entries.
    pub fn set_journal(&mut self, journal: Arc<Journal>) {
        let name = journal.name_of(&self.dir).filter(|_| !self.files().is_on_other_file_system(&self.dir));
        let name = name.map(Arc::from);
        self.journaled.link = name.map(|name| (journal, name));
    }

    /// Whether an entry of the journal can stand for the next sync: nothing is unsynced but a short tail of the active segment.
    #[must_use]
    pub fn fits_journal(&self) -> bool {
        let Unsynced { rolled, data, tail_from, epochs, dir, parent } = &self.unsynced;
        let (Some(journal), Some(active), Some(from)) =
            (self.journaled.journal(), self.segments.back(), tail_from)
        else {
            return false;
        };
        // Replay makes a new directory with a topic id and a first segment, and nothing else.
        let is_bare = self.journaled.has_made_dir
            && active.base_offset == Offset(0)
            && self.gaps_below == Offset(0)
            && self.truncations == 0;
        let are_names_covered =
            if *dir || *parent { is_bare && *from == 0 } else { is_bare || !self.journaled.has_lazy_names };
        data.is_some()
            && rolled.is_empty()
            && !epochs
            && are_names_covered
            // Replay cuts nothing off.
            && !self.is_cut_unsynced
            && self.metadata.is_some()
            && active.size_bytes > *from
            && journal.takes(active.size_bytes - from)
    }

    /// What the next ticket offers to the journal, for as long as `offer` lives.
    pub(super) fn tail(&self, offer: &Arc<()>) -> Option<Tail> {
        let (_, name) = self.journaled.link.as_ref().filter(|_| self.fits_journal())?;
        let (active, from) = (self.segments.back()?, self.unsynced.tail_from?);
        Some(Tail {
            log: Arc::clone(name),
            topic_id: self.metadata?.topic_id,
            base_offset: active.base_offset,
            bytes: from + u64::from(planted(Bug::JournalLeavesGap) && from > 0)..active.size_bytes,
            is_new: self.unsynced.dir || self.unsynced.parent,
            file: Arc::clone(&self.unsynced.data.as_ref()?.0),
            offer: Arc::downgrade(offer),
        })
    }

    /// To be called before a segment that begins below `below` is cut, replaced or removed: no replay writes to it afterwards.
    ///
    /// # Errors
    /// `Io` if too many files are open; `Failed`.
    pub(super) fn leave_journal(&mut self, below: Offset) -> Result<(), LogError> {
        self.in_flight.offer = None;
        let Some((journal, name)) = &self.journaled.link else { return Ok(()) };
        match journal.void([&**name], below) {
            Ok(()) => Ok(()),
            Err(error) if is_out_of_files(&error) => {
                Err(LogError::io("cannot cancel entries of the journal", error))
            }
            Err(error) => Err(self.fence("cannot cancel entries of the journal", &error)),
        }
    }
}
