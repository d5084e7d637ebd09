//! What a search tells the user besides its matches.

use ottla_protocol::text::{counted, escaped};

use super::compare::Assumption;
use super::row::Row;
use crate::units::count_text;

#[derive(Clone, Debug, Default)]
pub struct Report {
    pub searched: i64,
    pub matched: i64,
    /// Warnings, in lower case and without a final period. Control characters are escaped.
    pub notes: Vec<String>,
    /// The result must not be presented as a success. At least one note says why.
    pub is_incomplete: bool,
    /// The filter probably does not mean what its author intended. At least one note says why.
    pub has_mistake: bool,
}

pub(super) struct Note {
    /// Identifies the note while its counts and suggestions change.
    pub subject: String,
    pub text: String,
    pub is_mistake: bool,
    pub is_incomplete: bool,
}

impl Note {
    pub fn new(text: String, is_mistake: bool) -> Note {
        Note { subject: text.clone(), text, is_mistake, is_incomplete: is_mistake }
    }

    pub fn of_assumption(label: &str, assumption: Assumption) -> Note {
        let text = match assumption {
            Assumption::Epoch(unit) => {
                format!("to compare {label} as a time, numbers were read as {unit} since 1970")
            }
            Assumption::Utc => format!("{label} has times without a time zone, which were read as UTC"),
            Assumption::Midnight => format!(
                "{label} has a time of day, and equals a date only at midnight UTC; use >= and < for a whole day"
            ),
            Assumption::Case => {
                format!("comparisons are case-sensitive, and {label} has a value that differs only in case")
            }
            Assumption::BigEndian => format!("{label} is not text, and was read as a big-endian integer"),
        };
        Note::new(text, false)
    }

    pub fn printable(&self) -> String {
        let prefix = if self.is_incomplete && !self.is_mistake { "the result is incomplete: " } else { "" };
        format!("{prefix}{}", escaped(&self.text))
    }
}

/// The records that have one kind of problem.
#[derive(Default)]
pub(super) struct Failures {
    pub count: i64,
    /// One of them was left out, which makes the result incomplete.
    is_severe: bool,
    /// The location and reason of the first one, or of the first severe one.
    example: String,
}

impl Failures {
    pub fn add(&mut self, row: &Row<'_>, is_severe: bool, reason: impl FnOnce() -> String) {
        if self.count == 0 || is_severe && !self.is_severe {
            self.example = format!("{}-{} offset {}: {}", row.topic, row.partition, row.offset, reason());
        }
        self.count += 1;
        self.is_severe |= is_severe;
    }

    /// Changes whenever the example does.
    pub fn version(&self) -> usize {
        usize::from(self.count > 0) + usize::from(self.is_severe)
    }

    /// `action` completes "could not be".
    pub fn note(&self, total: i64, action: &str) -> Option<Note> {
        (self.count > 0).then(|| {
            let (count, total) = (count_text(self.count), counted(count_text(total), "record"));
            let lead = if self.count > 1 { "for example " } else { "" };
            let text = format!("{count} of {total} could not be {action} ({lead}{})", self.example);
            Note { subject: self.example.clone(), text, is_mistake: false, is_incomplete: self.is_severe }
        })
    }
}
