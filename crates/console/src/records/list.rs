//! Lists of records: a page of them, and the live tail.

use std::sync::Mutex;

use maud::{Markup, html};
use ottla_admin::times::now_ms;
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::{ConsumerRecord, Position, Topic};

use super::columns::Sample;
use super::filter_box::{self, Input};
use super::read::{Limits, Reading};
use super::rows::{self, Preview};
use super::scan::{Direction, Ranges};
use super::selection::{Notes, Selection, cursor_after, offsets_count, parse_cursor, write_cursor};
use super::{controls, counted, selecting_link};
use crate::format;
use crate::page::{self, Failure, Page, Tone};
use crate::sessions::lock;
use crate::topics::{Tab, frame};
use crate::visit::Visit;

/// Rows keep only the beginning of a record.
const LIMITS: Limits = Limits { rows: 50, kept_bytes: usize::MAX };
const TAIL_ROWS_MAX: usize = 200;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    list_page(&visit, Tab::Records).await
}

pub(super) async fn tail(visit: Visit) -> Result<Page, Failure> {
    list_page(&visit, Tab::Tail).await
}

async fn list_page(visit: &Visit, tab: Tab) -> Result<Page, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let with_form = |notice: Markup| {
        html! { (controls::form(visit, &topic, tab == Tab::Tail, &Sample::default(), html! {})) (notice) }
    };
    let body = match filter_box::parse(visit.query.text("filter")) {
        Err(error) => Ok(with_form(controls::syntax_error(visit, &error))),
        Ok(_) if tab == Tab::Tail => live(visit, &topic).await,
        Ok(_) => records(visit, &topic).await,
    };
    let body = match body {
        Ok(body) => body,
        Err(failure) => with_form(failure.with_reason(visit).await.notice()),
    };
    Ok(frame(visit, &topic, tab, body).await)
}

/// The newest records after the cursor. A tail that cannot keep up skips records, and says so.
pub(super) async fn news(visit: Visit) -> Result<Markup, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let selection = Selection::of(&visit, &topic)?.for_tail();
    let mut cursor = parse_cursor(visit.query.text("cursor"))?;
    let mut ranges = selection.reader.ranges(&selection.partitions, Position::Beginning).await?;
    for (index, range) in &mut ranges {
        // A cursor beyond the end belongs to a topic that was deleted and created again.
        if let Some(seen) = cursor.insert(*index, range.end).filter(|seen| *seen <= range.end) {
            range.start = range.start.max(seen);
        }
    }
    let reading = read(&visit, &selection, ranges, Direction::Backward, None).await;
    if let Some(error) = reading.error {
        return Err(error.into());
    }
    let notes = selection.notes();
    Ok(html! {
        template data-next=(visit.link_with(&[("cursor", &write_cursor(&cursor))])) {
            (rows::body(&visit, &selection, &reading.rows, &[]))
            @if !reading.left.is_empty() {
                tr { td.muted colspan=(rows::cells_count(selection.columns())) {
                    "Skipped up to " (count_text(offsets_count(&reading.left))) " records to keep up."
                } }
            }
        }
        @if !notes.texts.is_empty() {
            div role="status" data-tail-notes {
                (notice(&notes, html! {
                    " for " (counted(reading.records_count, "record", "records")) " read at " (format::time_of_day(now_ms()))
                }))
            }
        }
    })
}

async fn records(visit: &Visit, topic: &Topic) -> Result<Markup, Failure> {
    let mut selection = Selection::of(visit, topic)?;
    let (ranges, direction) = selection.ranges().await?;
    let sample = Mutex::default();
    let mut reading = read(visit, &selection, ranges, direction, Some(&sample)).await;
    if let Some(error) = reading.error.take_if(|_| reading.rows.is_empty()) {
        return Err(error.into());
    }
    let (is_search, notes) = (selection.is_search(), selection.notes());
    let disorder = selection.disorder().or_else(|| selection.time_caveat());
    let is_uncertain = notes.is_incomplete || disorder.is_some() || selection.warning.is_some();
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
    let cursor = cursor_after(&reading.left, direction);
    let is_partly_sorted = visit.query.get("sort").is_some() && (is_continued || !cursor.is_empty());
    let actions = html! { @if !reading.rows.is_empty() { (export_buttons(visit, &selection)) } };
    let form = controls::form(visit, topic, false, &lock(&sample), actions);
    Ok(html! {
        (form)
        div role="status" data-export-status hidden {}
        (warning(&selection))
        (notice(&notes, html! {}))
        @if let Some(finding) = disorder { (disorder_notice(visit, &selection, &finding)) }
        @if let Some(error) = &reading.error { (page::error(error)) }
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

async fn live(visit: &Visit, topic: &Topic) -> Result<Markup, Failure> {
    let selection = Selection::of(visit, topic)?;
    let ranges = selection.reader.ranges(&selection.partitions, Position::Beginning).await?;
    let first =
        selecting_link(visit, "/records/new", &[("cursor", &cursor_after(&ranges, Direction::Backward))]);
    let table = html! {
        div.table.record-list {
            table {
                thead { tr { (rows::tail_headers(selection.columns())) } }
                tbody id="tail" data-tail=(first) data-tail-max=(TAIL_ROWS_MAX) {}
            }
            div data-tail-empty { (page::empty("Waiting for records", "New records appear here as they are written.")) }
        }
    };
    let actions = html! {
        span.muted role="status" data-tail-status { "Live" }
        button.small type="button" data-tail-toggle { "Pause" }
    };
    Ok(html! {
        (controls::form(visit, topic, true, &Sample::default(), actions))
        (warning(&selection))
        @if selection.times.to_ms.is_some_and(|end| end <= now_ms()) {
            (page::notice(Tone::Info, html! {
                "The end time has passed, so only new records with an earlier timestamp appear. "
                a href=(visit.link_with(&[("until", "")])) { "Remove the end time" }
            }))
        }
        div data-tail-notes hidden {}
        (interpretation(visit, &selection, false))
        (table)
        span.muted { "Time zone: " (format::zone()) }
    })
}

async fn read(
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

fn export_buttons(visit: &Visit, selection: &Selection<'_>) -> Markup {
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
fn interpretation(visit: &Visit, selection: &Selection<'_>, has_no_results: bool) -> Markup {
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

fn warning(selection: &Selection<'_>) -> Markup {
    html! { @if let Some(text) = &selection.warning { (page::notice(Tone::Warn, html! { (text) })) } }
}

/// `scope` says which records the notes are about, if not those of the whole page.
fn notice(notes: &Notes, scope: Markup) -> Markup {
    let content = html! {
        strong { @if notes.is_incomplete { "Warnings" } @else { "Notes" } }
        (scope)
        ul { @for text in &notes.texts { li { (text) } } }
    };
    let tone = if notes.is_incomplete { Tone::Warn } else { Tone::Info };
    html! { @if !notes.texts.is_empty() { (page::notice(tone, content)) } }
}

/// Offers the search that reads to the end of the topic and compares the timestamp of each record.
fn disorder_notice(visit: &Visit, selection: &Selection<'_>, finding: &str) -> Markup {
    let (by_time, search) = (selection.times.filter(), visit.query.text("search"));
    let (filter, searches) = match &selection.input {
        Input::Empty => (by_time.clone(), [search, ""]),
        Input::Text(text) => (by_time.clone(), [search, text.as_str()]),
        Input::Condition(condition) => (format!("({condition}) and {by_time}"), [search, ""]),
    };
    let [first, second] = searches.map(|text| ("search", text));
    let link = visit.link_with(&[("filter", &filter), first, second, ("until", ""), ("cursor", "")]);
    let content = html! {
        p.sentence { (finding) "." }
        a href=(link) { "Search by exact timestamps" } " with the filter " code { (by_time) }
    };
    page::notice(Tone::Warn, content)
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
