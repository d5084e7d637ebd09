//! Tells each note once, however often an end repeats it.

use std::cell::RefCell;
use std::collections::BTreeSet;

use crate::report::{Note, Observer};

/// After so many, one more says that the rest is not told.
const NOTES_MAX: usize = 100_000;

pub(crate) struct Notes<'a> {
    observer: &'a dyn Observer,
    told: RefCell<BTreeSet<Note>>,
    /// This one is never reported.
    pub needless: RefCell<Option<Note>>,
}

impl<'a> Notes<'a> {
    pub(super) fn new(observer: &'a dyn Observer) -> Self {
        Self { observer, told: RefCell::default(), needless: RefCell::default() }
    }

    pub(crate) fn tell(&self, notes: impl IntoIterator<Item = Note>) {
        let mut told = self.told.borrow_mut();
        for note in notes.into_iter().filter(|it| self.needless.borrow().as_ref() != Some(it)) {
            // The same text may come with and without a kind.
            let mut note = Note { kind: None, ..note };
            if told.len() >= NOTES_MAX && !told.contains(&note) {
                let problem = format!("only the first {NOTES_MAX} are shown");
                note =
                    Note::new("notes", problem, "select fewer topics and groups at a time to see all notes");
            }
            if told.insert(note.clone()) {
                self.observer.note(&note);
            }
        }
    }

    /// For a change of state, which may happen more than once.
    pub(super) fn tell_again(&self, note: Note) {
        self.told.borrow_mut().remove(&note);
        self.tell([note]);
    }

    pub(super) fn all(&self) -> Vec<Note> {
        self.told.borrow().iter().cloned().collect()
    }
}
