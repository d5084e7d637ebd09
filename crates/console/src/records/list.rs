//! A page of records, and what it shares with the live tail.

use std::sync::Mutex;

use maud::{Html, html};
use ottla_admin::lookups::{self, PATIENCE, briefly};
use ottla_admin::omissions;
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::{ConsumerRecord, Isolation, Topic};

use super::columns::Sample;
use super::filter_box::{self, Input};
use super::read::{Limits, Reading};
use super::rows::{self, Preview};
use super::scan::{Direction, Ranges};
use super::selection::{Selection, offsets_count};
use super::{UNCOMMITTED, controls, counted, selecting_link};
use crate::format;
use crate::page::{self, Failure, Page, Tone};
use crate::sessions::lock;
use crate::topics::{Tab, frame};
use crate::visit::Visit;

/// Rows keep only the beginning of a record.
const LIMITS: Limits = Limits { rows: 50, kept_bytes: usize::MAX };

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    list_page(&visit, Tab::Records).await
}

pub(super) async fn tail(visit: Visit) -> Result<Page, Failure> {
    list_page(&visit, Tab::Tail).await
}

async fn list_page(visit: &Visit, tab: Tab) -> Result<Page, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let with_form = |notice: Html| {
        html! { (controls::form(visit, &topic, tab == Tab::Tail, &Sample::default(), html! {})) (notice) }
    };
    let body = match filter_box::parse(visit.query.text("filter")) {
        Err(error) => Ok(with_form(controls::syntax_error(visit, &error))),
        Ok(_) if tab == Tab::Tail => super::tail::live(visit, &topic).await,
        Ok(_) => records(visit, &topic).await,
    };
    let body = match body {
        Ok(body) => body,
        Err(failure) => with_form(failure.with_reason(visit).await.notice()),
    };
    Ok(frame(visit, &topic, tab, body).await)
}

async fn records(visit: &Visit, topic: &Topic) -> Result<Html, Failure> {
    let selection = Selection::of(visit, topic).await?;
    let (mut ranges, direction) = (selection.ranges().await?, selection.direction());
    // Going backwards, a list would have to read all newer records before its first row.
    let skips_late = direction == Direction::Backward
        && visit.query.get("late").is_none()
        && selection.skip_late_records(&mut ranges).await?;
    selection.resume(&mut ranges, direction)?;
    let sample = Mutex::default();
    let mut reading = read(visit, &selection, ranges, direction, Some(&sample)).await;
    if let Some(error) = reading.error.take_if(|_| reading.rows.is_empty()) {
        return Err(error.into());
    }
    if let Some(error) = &reading.error {
        omissions::report(format!("reading stopped early: {error}"));
    }
    let (is_search, notes) = (selection.is_search(), selection.notes());
    let is_uncertain = notes.is_incomplete || skips_late || !selection.leaderless.is_empty();
    let notes = notes.report();
    let held_back = held_back(visit, &selection).await;
    let is_continued = visit.query.get("cursor").is_some();
    let content = match (reading.rows.is_empty(), reading.left.is_empty()) {
        (false, _) => rows::table(visit, &selection, &mut reading.rows),
        (true, false) => page::empty("No results yet", "Only part of the selected range has been read."),
        _ if is_uncertain => {
            page::empty("No results", "Matching records may still exist. See the warning above.")
        }
        _ if !is_search => page::empty("No records", "The selected range of the topic is empty."),
        _ if is_continued => {
            page::empty("No more matches", "No record in the rest of the range matches the filter.")
        }
        _ => page::empty("No matches", "No record in the selected range matches the filter."),
    };
    let onward = match direction {
        _ if is_search => "Continue search",
        Direction::Forward => "Newer records",
        Direction::Backward => "Older records",
    };
    let cursor = selection.next_cursor(&reading.left, direction)?;
    let is_partly_sorted = visit.query.get("sort").is_some() && (is_continued || !cursor.is_empty());
    let actions = html! { @if !reading.rows.is_empty() { (export_buttons(visit, &selection)) } };
    let form = controls::form(visit, topic, false, &lock(&sample), actions);
    Ok(html! {
        (form)
        div role="status" data-export-status hidden {}
        (held_back)
        @if !notes.is_empty() {
            (page::notice(Tone::Info, html! { strong { "Notes" } ul { @for text in &notes { li { (text) } } } }))
        }
        @if skips_late { p { a.button href=(visit.link_with(&[("late", "on"), ("cursor", "")])) { "Search for late records" } } }
        (interpretation(visit, &selection, reading.rows.is_empty()))
        (content)
        div.row {
            span.muted role="status" {
                (progress(&reading, is_search))
                @if is_partly_sorted { " Only the records on this page are sorted." }
                @if !reading.rows.is_empty() { " Time zone: " (format::zone()) "." }
            }
            span.spacer {}
            @if is_continued { a.button href=(visit.link_with(&[("cursor", "")])) { "First page" } }
            @if !cursor.is_empty() { a.button rel="next" href=(visit.link_with(&[("cursor", &cursor)])) { (onward) } }
        }
    })
}

/// Says that an open transaction hides the newest records, if one does.
async fn held_back(visit: &Visit, selection: &Selection<'_>) -> Html {
    if selection.reader.isolation == Isolation::Uncommitted {
        return Html::default();
    }
    let places = Vec::from_iter(selection.partitions.iter().map(|index| selection.reader.place(*index)));
    let ends = briefly(PATIENCE, lookups::ends(&visit.admin(), &places, Isolation::Committed)).await;
    let content = html! {
        "An open transaction holds back the newest records. "
        a href=(visit.link_with(&[(UNCOMMITTED, "on"), ("cursor", "")])) { "Include uncommitted records" }
    };
    html! { @if ends.is_some_and(|ends| ends.values().any(|end| end.is_held_back)) { (page::notice(Tone::Info, content)) } }
}

pub(super) async fn read(
    visit: &Visit,
    selection: &Selection<'_>,
    ranges: Ranges,
    direction: Direction,
    sample: Option<&Mutex<Sample>>,
) -> Reading<Preview> {
    let preview = |record: ConsumerRecord| async move {
        let matched = selection.find(&record).await?;
        if let Some(sample) = sample.filter(|sample| record.value().is_some() && !lock(sample).is_full()) {
            let fields = selection.decoding.fields(&record).await;
            lock(sample).add(fields);
        }
        Some((Preview::of(visit, selection, &record, matched).await, 0))
    };
    selection.reader.page(ranges, direction, LIMITS, preview).await
}

fn export_buttons(visit: &Visit, selection: &Selection<'_>) -> Html {
    let link = |format| selecting_link(visit, "/records/export", &[("format", format)]);
    let json_hint = match selection.columns() {
        [] => "All results, unmodified, as input for ottla produce --json",
        _ => "The selected columns of all results",
    };
    html! {
        a.button.small href=(link("jsonl")) title=(json_hint) data-export { "Export JSON lines" }
        a.button.small href=(link("csv")) title="All results, for a spreadsheet" data-export { "Export CSV" }
    }
}

/// Says whether the filter box was read as a text or as a condition.
pub(super) fn interpretation(visit: &Visit, selection: &Selection<'_>, has_no_results: bool) -> Html {
    html! {
        @match &selection.input {
            Input::Empty => {},
            Input::Text(text) => p.muted.filter-meaning {
                "Text search for " code { (text) } " in keys, values and headers."
                @if has_no_results { " To compare a field, enter a condition such as " code { "status = 'PAID'" } "." }
            },
            Input::Condition(_) => p.muted.filter-meaning {
                "The filter is a condition. Times in it are in UTC unless they have an offset."
                @if has_no_results { " You can also " (controls::text_search_link(visit)) "." }
            },
        }
    }
}

/// How far a request got.
fn progress(reading: &Reading<Preview>, is_search: bool) -> String {
    let shown = match is_search {
        true => format!(
            "{} after searching {} ({})",
            counted(reading.rows.len(), "match", "matches"),
            counted(reading.records_count, "record", "records"),
            bytes_text(reading.bytes as i64)
        ),
        false => counted(reading.rows.len(), "record", "records"),
    };
    let limit = if reading.is_cut_short { " Stopped at the limit for one request." } else { "" };
    match offsets_count(&reading.left) {
        0 => format!("{shown}. Reached the end of the range."),
        left => format!("{shown}.{limit} Up to {} more to read.", count_text(left)),
    }
}
