//! Turns what the mirror could not list, copy or compare into problems of the whole standby.
//!
//! Each periodic check replaces its own findings, so a problem ends when its cause does.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_protocol::copies::{LOSS_SUBJECT, Problem, ProblemKind};
use tokio::time::Instant;

use super::Mirror;
use crate::decisions::{Decisions, note_of_loss};
use crate::model::now_ms;
use crate::report::Note;

/// Maximum number of open differences that are stored, and also of accepted ones. Both fit into one topic.
const LISTED_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    Access,
    ReadOffsets,
    StoreOffsets,
    Settings,
}

#[derive(Default)]
pub(super) struct Differences {
    found: BTreeMap<Check, Vec<Note>>,
    /// Work that keeps failing, by subject, with the time from which it is reported.
    failures: BTreeMap<String, (Instant, Note)>,
    pub decisions: Decisions,
}

impl Differences {
    pub(super) fn fail(&mut self, note: Note, grace: Duration) {
        let due = Instant::now() + grace;
        let due = self.failures.get(&note.subject).map_or(due, |(earlier, _)| due.min(*earlier));
        self.failures.insert(note.subject.clone(), (due, note.unmirrored()));
    }

    pub(super) fn recover(&mut self, subject: &str) {
        self.failures.remove(subject);
    }
}

/// Prints the notes of a completed check, and keeps those that are problems.
pub(super) fn record(mirror: &Mirror<'_>, check: Check, notes: Vec<Note>) {
    let problems = notes.iter().filter(|note| note.kind.is_some()).cloned().collect();
    mirror.differences.borrow_mut().found.insert(check, problems);
    mirror.link.notes.tell(notes);
}

/// A mistyped pattern leaves a topic without a copy. Deleted and hidden topics have their own problems.
fn unmatched_patterns(mirror: &Mirror<'_>) -> Vec<Note> {
    let (listed, tracks, hidden) = (mirror.listed(), mirror.tracks.borrow(), mirror.hidden.borrow());
    let names = || tracks.keys().chain(listed.listing.origins.keys()).chain(hidden.iter());
    let patterns = mirror.options.selection.topic_patterns.iter();
    let unmatched = patterns.filter(|(_, matches)| !names().any(|name| matches(name)));
    let (problem, advice) = ("it matches no topic of the source", "correct the mirror's pattern");
    unmatched.map(|(text, _)| Note::new(format!("--topic {text}"), problem, advice).unmirrored()).collect()
}

/// The `stored` problems of an earlier run stay until this run has made its own checks.
pub(super) fn list<'a>(mirror: &Mirror<'_>, stored: impl Iterator<Item = &'a Problem>) -> Vec<Problem> {
    let (differences, tracks) = (mirror.differences.borrow(), mirror.tracks.borrow());
    let Differences { found, failures, decisions } = &*differences;
    let is_checked = found.contains_key(&Check::Access)
        && (found.contains_key(&Check::ReadOffsets) || tracks.values().all(|track| track.lanes.is_empty()));
    let inherited = stored.filter(|it| !is_checked && it.subject() != LOSS_SUBJECT).cloned();
    let failed = failures.values().filter(|(due, _)| *due <= Instant::now()).map(|(_, note)| note);
    let notes =
        found.values().flatten().chain(failed).chain(tracks.values().flat_map(|it| &it.rejected_settings));
    let unmatched = unmatched_patterns(mirror);
    let current = notes.chain(&unmatched).filter_map(|note| {
        let detail = format!("{}; {}", note.problem, note.advice);
        Some(Problem::of_cluster(&note.subject, note.kind?, &detail, now_ms()))
    });
    let mut by_id = BTreeMap::new();
    by_id.extend(inherited.chain(current).filter_map(|it| Some((it.id()?, it))));

    let (mut open, mut accepted) = (Vec::new(), Vec::new());
    if decisions.has_unconfirmed_loss() {
        open.push(Problem::of_cluster(LOSS_SUBJECT, ProblemKind::Lost, &note_of_loss().problem, now_ms()));
    }
    for (id, problem) in by_id {
        if decisions.accepted.contains(&id) {
            accepted.push(Problem { kind: ProblemKind::Accepted, ..problem });
        } else {
            open.push(problem);
        }
    }
    if open.len() > LISTED_MAX {
        open.truncate(LISTED_MAX);
        let detail = "they are listed when these are resolved or accepted; the mirror's log has all";
        open.push(Problem::of_cluster("further differences", ProblemKind::Other, detail, now_ms()));
    }
    open.extend(accepted.into_iter().take(LISTED_MAX));
    open
}
