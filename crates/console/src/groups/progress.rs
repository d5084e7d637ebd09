//! Whether a group gets further, and what has happened to it, as `ottla group why` shows them.

use maud::{Html, html};
use ottla_admin::why::Finding;
use ottla_admin::why::group::Surroundings;
use ottla_admin::why::progress::{Progress, WatchedPartition, Why};
use ottla_admin::why::stuck::Status;
use ottla_admin::{omissions, refusals};
use ottla_client_sdk::GroupEvent;
use ottla_client_sdk::internals::counted;

use crate::format;
use crate::page::{self, Tone};
use crate::table::Table;
use crate::visit::Visit;
use crate::why::with_code;

const EVENTS_MAX: usize = 10;

/// What stands above a group's findings.
pub(super) fn notice(why: &Why, findings: &[Finding], around: &Surroundings) -> Html {
    let sentences = why.outlook().map(|outlook| outlook.sentences).unwrap_or_default();
    html! {
        (verdict(why, findings, around))
        @if !sentences.is_empty() { p.muted { (sentences.join(" ")) } }
    }
}

/// For a group without problems. It is green only if the group is known to be well.
fn verdict(why: &Why, findings: &[Finding], around: &Surroundings) -> Html {
    let verdicts: Vec<_> = why.partitions.iter().map(|partition| why.verdict(partition)).collect();
    let with =
        |wanted| verdicts.iter().filter(move |(progress, _)| *progress == wanted).map(|(_, reason)| reason);
    let (status, halted) = (why.status(), || with(Progress::Stuck).chain(with(Progress::Waiting)));
    let has_errors = around
        .errors
        .entries
        .iter()
        .any(|(tie, one)| *tie != refusals::Tie::Unknown && refusals::is_recent(one));
    let all_findings = || findings.iter().chain(&around.topic_findings);
    let (tone, title, text) = if all_findings().any(|finding| !finding.is_hint) {
        return html! {};
    } else if let Some(reason) = status.as_ref().and_then(Status::stuck_reason) {
        (Tone::Warn, "Stuck".to_owned(), reason)
    } else if let Some(reason) = halted().next() {
        let title =
            format!("No progress in {} of {}", halted().count(), counted(verdicts.len(), "partition"));
        (Tone::Warn, title, reason.as_str())
    } else if has_errors {
        (
            Tone::Warn,
            "Recent errors".to_owned(),
            "brokers have returned errors to its consumers, or to producers of its topics",
        )
    } else if let Some(reason) = with(Progress::Unknown).next().map(String::as_str).or(why.doubt()) {
        (Tone::Neutral, "Progress is unknown".to_owned(), reason)
    } else if all_findings().next().is_some() || omissions::exist() {
        return html! {};
    } else {
        (Tone::Ok, "No findings".to_owned(), "no problems were detected for this group")
    };
    page::notice(tone, html! { strong { (title) } ": " (with_code(text)) "." })
}

pub(super) fn cell(why: &Why, partition: &WatchedPartition) -> Html {
    let (progress, reason) = why.verdict(partition);
    let tone = match progress {
        Progress::Moving | Progress::Done => Tone::Ok,
        Progress::Waiting => Tone::Warn,
        Progress::Stuck => Tone::Bad,
        Progress::Unknown => Tone::Neutral,
    };
    let assigned = partition.told.as_ref().map(|told| &told.reason);
    html! { td title=[assigned] { (page::badge(tone, progress.label())) div.muted.small { (with_code(&reason)) } } }
}

/// The most recent first.
pub(super) fn events(visit: &Visit, events: &[GroupEvent]) -> Html {
    let table = Table::named(visit, "events", ["Time", "#Generation", "Event", "What happened"]);
    let mut events: Vec<_> = events.iter().rev().take(EVENTS_MAX).collect();
    table.sort(&mut events, |one| {
        [one.timestamp_ms.into(), one.generation.into(), one.kind.as_str().into(), one.text.as_str().into()]
    });
    let rows = html! {
        @for event in &events {
            tr {
                td.nowrap { (format::time(event.timestamp_ms)) }
                td.num { (event.generation) }
                td.nowrap { (event.kind) }
                td.small { (event.text) }
            }
        }
    };
    html! {
        @if !events.is_empty() {
            (page::card("Recent events", table.render(rows)))
        }
    }
}
