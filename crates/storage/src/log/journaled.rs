//! The log's side of the journal: what it may offer, and leaving the journal before segments are cut, replaced or removed.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_protocol::ids::Offset;

use super::{Log, LogError};
use crate::files::{File, is_out_of_files};
use crate::journal::{Journal, Tail};
use crate::planted::{Bug, planted};

/// A log's state with regard to the journal.
#[derive(Debug, Default)]
pub(super) struct Journaled {
    /// The journal, and the log's name in it.
    link: Option<(Arc<Journal>, Arc<str>)>,
    /// This process has made the log's directory.
    has_made_dir: bool,
}

impl Journaled {
    pub(super) fn note_made_dir(&mut self) {
        self.has_made_dir = true;
    }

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
        self.short_tail().is_some()
    }

    /// That tail, as the log's durability describes it.
    fn short_tail(&self) -> Option<(&Arc<dyn File>, u64, bool)> {
        let (journal, active) = (self.journaled.journal()?, self.segments.back()?);
        // Replay makes a new directory with a topic id and a first segment, and nothing else.
        let is_bare = self.journaled.has_made_dir
            && active.base_offset == Offset(0)
            && self.gaps_below == Offset(0)
            && self.truncations == 0;
        self.durability.tail(is_bare).filter(|&(_, from, _)| {
            !self.epochs.is_due()
                && self.metadata.is_some()
                && active.size_bytes > from
                && journal.takes(active.size_bytes - from)
        })
    }

    /// What the next ticket offers to the journal, for as long as `offer` lives.
    pub(super) fn tail(&self, offer: &Arc<()>) -> Option<Tail> {
        let (file, from, is_new) = self.short_tail()?;
        let ((_, name), active) = (self.journaled.link.as_ref()?, self.segments.back()?);
        Some(Tail {
            log: Arc::clone(name),
            topic_id: self.metadata?.topic_id,
            base_offset: active.base_offset,
            bytes: from + u64::from(planted(Bug::JournalLeavesGap) && from > 0)..active.size_bytes,
            is_new,
            file: Arc::clone(file),
            offer: Arc::downgrade(offer),
        })
    }

    /// To be called before a segment that begins below `below` is cut, replaced or removed: no replay writes to it afterwards.
    ///
    /// # Errors
    /// `Io` if too many files are open; `Failed`.
    pub(super) fn leave_journal(&mut self, below: Offset) -> Result<(), LogError> {
        self.durability.withdraw_offer();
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
