//! Where a partition keeps its log: open, or with the reason why it is not.

use std::sync::Arc;

use ottla_storage::directory::LogDirectory;
use ottla_storage::log::Log;

use crate::error::PartitionError;

/// A log is opened at most once. After that it can only fail or be retired.
#[derive(Default)]
pub(crate) struct Slot {
    state: State,
    /// The log directory that holds the log, once that was opened.
    directory: Option<Arc<LogDirectory>>,
}

#[derive(Default)]
enum State {
    #[default]
    Closed,
    Open(Box<Log>),
    /// No file descriptor was left to open it. Nothing is wrong with it: the next use tries again.
    NoFiles,
    /// There was no disk space to open it.
    NoRoom,
    /// It is damaged, and waits for its repair.
    Damaged(String),
    Failed(String),
    /// The partition is no longer served here.
    Retired,
}

impl Slot {
    /// The log if it is open. Does not open a closed one.
    pub(crate) fn log(&mut self) -> Option<&mut Log> {
        if let State::Open(log) = &mut self.state { Some(log) } else { None }
    }

    /// The log, or why it is not open. The caller has tried to open it if [`Slot::is_due`].
    pub(crate) fn usable_log(&mut self) -> Result<&mut Log, PartitionError> {
        match &mut self.state {
            State::Open(log) => Ok(log),
            State::NoRoom => Err(PartitionError::NoSpace),
            State::Damaged(reason) | State::Failed(reason) => Err(PartitionError::Failed(reason.clone())),
            State::Retired => Err(PartitionError::NotLeader),
            State::Closed | State::NoFiles => unreachable!("open() leaves the slot open or says why not"),
        }
    }

    pub(crate) fn directory(&self) -> Option<&Arc<LogDirectory>> {
        self.directory.as_ref()
    }

    /// Whether the next use has to open the log.
    pub(crate) fn is_due(&self, has_room: impl FnOnce() -> bool) -> bool {
        match self.state {
            State::Closed | State::NoFiles => true,
            State::NoRoom => has_room(),
            State::Open(_) | State::Damaged(_) | State::Failed(_) | State::Retired => false,
        }
    }

    /// Whether the log will never be open again.
    pub(crate) fn is_closed_for_good(&self) -> bool {
        matches!(self.state, State::Failed(_) | State::Retired)
    }

    /// Whether no file descriptor was left to open the log, and it was not tried again since.
    pub(crate) fn lacks_files(&self) -> bool {
        matches!(self.state, State::NoFiles)
    }

    /// Whether the log stays closed because it is damaged.
    pub(crate) fn is_closed_by_damage(&self) -> bool {
        matches!(self.state, State::Damaged(_))
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        match &self.state {
            State::Damaged(reason) | State::Failed(reason) => Some(reason),
            State::Open(_) | State::Closed | State::NoFiles | State::NoRoom | State::Retired => None,
        }
    }

    /// Fails if the log directory is offline or full, before a write is tried.
    pub(crate) fn check_room(&self) -> Result<(), PartitionError> {
        self.check_online()?;
        let is_full = self.directory().is_some_and(|directory| directory.is_full());
        if is_full { Err(PartitionError::NoSpace) } else { Ok(()) }
    }

    /// Fails if the log directory is offline.
    pub(crate) fn check_online(&self) -> Result<(), PartitionError> {
        match self.directory().and_then(|directory| directory.fenced()) {
            Some(why) => Err(PartitionError::Failed(format!("the log directory is offline: {why}"))),
            None => Ok(()),
        }
    }

    pub(crate) fn note_opened(&mut self, log: Log, directory: Arc<LogDirectory>) {
        assert!(self.directory.is_none(), "a log is opened at most once");
        *self = Self { state: State::Open(Box::new(log)), directory: Some(directory) };
    }

    pub(crate) fn note_moved(&mut self, directory: Arc<LogDirectory>) {
        assert!(self.log().is_some(), "only an open log is moved");
        self.directory = Some(directory);
    }

    pub(crate) fn note_no_files(&mut self) {
        self.state = State::NoFiles;
    }

    pub(crate) fn note_no_room(&mut self) {
        self.state = State::NoRoom;
    }

    pub(crate) fn note_damaged(&mut self, reason: String) {
        self.state = State::Damaged(reason);
    }

    pub(crate) fn note_failed(&mut self, reason: String) {
        self.state = State::Failed(reason);
    }

    /// Lets a log that was closed because of damage be opened again: it is repaired, or its end may be cut off now.
    pub(crate) fn reopen_if_damaged(&mut self) {
        if self.is_closed_by_damage() {
            self.state = State::Closed;
        }
    }

    /// Gives up the log, and returns it if it is open.
    pub(crate) fn retire(&mut self) -> Option<Box<Log>> {
        let before = std::mem::replace(&mut self.state, State::Retired);
        if let State::Open(log) = before { Some(log) } else { None }
    }
}
