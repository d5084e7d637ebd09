//! Lists of records: a page of them, and the live tail.

use std::time::Duration;

use maud::{Markup, html};
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::{ConsumerRecord, Position, Topic};

use super::content::{Content, Contents};
use super::read::{Limits, Reading, size_bytes};
use super::scan::{Direction, Ranges, Row};
use super::selection::{Selection, cursor_after, offsets_count, parse_cursor, write_cursor};
use super::view::View;
use super::{counted, partition_input, payload, record_link};
use crate::format;
use crate::icons::Icon;
use crate::page::{self, Failure, Page, Tone};
use crate::table::{Key, Table};
use crate::topics::{Tab, frame};
use crate::visit::Visit;
use crate::why::with_code;

/// Rows keep only the beginning of a record.
const LIMITS: Limits = Limits { rows: 50, kept_bytes: usize::MAX };
/// How long a live tail waits before it answers that there is nothing new.
const TAIL_PAUSE: Duration = Duration::from_millis(500);
const TAIL_ROWS_MAX: usize = 200;
const COLUMNS: [&str; 6] = ["#Offset", "#Partition", "Time", "Key", "Value", "#Size"];
/// The parameters that a [`Selection`] reads, but for the cursor.
const SELECTING: [&str; 11] = [
    "topic",
    "from",
    "at",
    "partition",
    "search",
    "key",
    "header",
    "where",
    "committed",
    "key_as",
    "value_as",
];

/// The filters: label, parameter, placeholder and tooltip.
const CONDITIONS: [(&str, &str, &str, &str); 3] = [
    ("Key", "key", "Exact key", "The whole key; case-sensitive"),
    ("Header", "header", "name=value", OPERATORS),
    ("Field", "where", "address.city=Oslo", OPERATORS),
];
const OPERATORS: &str = "One condition, with =, !=, <, <=, >, >=, ~ (contains) or !~";

/// What a list shows of a record. It keeps none of the record's memory.
struct Preview {
    key: Markup,
    value: Markup,
    /// About the schemas of key and value.
    tags: [Option<Markup>; 2],
    /// The one that matches the search.
    header: Option<Markup>,
    /// By which key and value are sorted.
    order: [Key; 2],
    headers_count: usize,
    size_bytes: usize,
}

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let records = visit.or_notice(records(&visit, &topic).await).await;
    let body = html! { (filters(&visit, &topic, false)) (records) };
    Ok(frame(&visit, &topic, Tab::Records, body).await)
}

pub(super) async fn tail(visit: Visit) -> Result<Page, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let live = visit.or_notice(live(&visit, &topic).await).await;
    let body = html! { (filters(&visit, &topic, true)) (live) };
    Ok(frame(&visit, &topic, Tab::Tail, body).await)
}

/// The newest records after the cursor. A tail that cannot keep up skips records, and says so.
pub(super) async fn news(visit: Visit) -> Result<Markup, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let selection = Selection::of(&visit, &topic)?;
    let mut cursor = parse_cursor(visit.query.text("cursor"))?;
    let mut ranges = selection.reader.ranges(&selection.partitions, Position::Beginning).await?;
    for (index, range) in &mut ranges {
        // A cursor beyond the end belongs to a topic that was deleted and created again.
        if let Some(seen) = cursor.insert(*index, range.end).filter(|seen| *seen <= range.end) {
            range.start = range.start.max(seen);
        }
    }
    if offsets_count(&ranges) == 0 {
        tokio::time::sleep(TAIL_PAUSE).await;
    }
    let reading = read(&visit, &selection, ranges, Direction::Backward).await;
    if let Some(error) = reading.error {
        return Err(error.into());
    }
    Ok(html! {
        template data-next=(visit.link_with(&[("cursor", &write_cursor(&cursor))])) {
            (rows(&visit, &topic, &reading.rows))
            @if !reading.left.is_empty() {
                tr { td.muted colspan=(COLUMNS.len()) {
                    "Skipped up to " (count_text(offsets_count(&reading.left))) " records to keep up."
                } }
            }
        }
    })
}

async fn records(visit: &Visit, topic: &Topic) -> Result<Markup, Failure> {
    let selection = Selection::of(visit, topic)?;
    let (ranges, direction) = selection.ranges().await?;
    let mut reading = read(visit, &selection, ranges, direction).await;
    if let Some(error) = reading.error.as_ref().filter(|_| reading.rows.is_empty()) {
        return Ok(visit.error(error).await);
    }
    let is_search = selection.is_search();
    let table = Table::new(visit, COLUMNS);
    table.sort(&mut reading.rows, |row| {
        let [key, value] = row.content.order.clone();
        [
            row.offset.into(),
            row.partition.into(),
            row.timestamp_ms.into(),
            key,
            value,
            row.content.size_bytes.into(),
        ]
    });
    let content = match (reading.rows.is_empty(), is_search, reading.left.is_empty()) {
        (false, ..) => html! { div.record-list { (table.render(rows(visit, topic, &reading.rows))) } },
        (true, false, true) => page::empty("No records", "The selected range of the topic is empty."),
        (true, true, true) => {
            page::empty("No matches", "No record in the selected range matches the search and all filters.")
        }
        (true, _, false) => page::empty("No results yet", "Only part of the selected range has been read."),
    };
    let onward = match direction {
        _ if is_search => "Continue search",
        Direction::Forward => "Newer records",
        Direction::Backward => "Older records",
    };
    let cursor = cursor_after(&reading.left, direction);
    let is_one_of_several = !cursor.is_empty() || visit.query.get("cursor").is_some();
    let export = |format| selecting_link(visit, "/records/export", ("format", format));
    Ok(html! {
        (warning(&selection))
        @if let Some(error) = &reading.error { (page::error(error)) }
        @if !reading.rows.is_empty() {
            div.row {
                span.muted {
                    "Time zone: " (format::zone())
                    @if is_one_of_several && table.is_sorted_by(&COLUMNS) { " · Only the records on this page are sorted." }
                }
                span.spacer {}
                a.button.small href=(export("jsonl")) title="All results, unmodified, as input for ottla produce --json" data-export { "Export JSON lines" }
                a.button.small href=(export("csv")) title="All results as they are shown, for a spreadsheet" data-export { "Export CSV" }
            }
            div role="status" data-export-status hidden {}
        }
        (content)
        div.row {
            span.muted role="status" { (progress(&reading, is_search)) }
            span.spacer {}
            @if visit.query.get("cursor").is_some() { a.button href=(visit.link_with(&[("cursor", "")])) { "First page" } }
            @if !cursor.is_empty() { a.button rel="next" href=(visit.link_with(&[("cursor", &cursor)])) { (onward) } }
        }
    })
}

async fn live(visit: &Visit, topic: &Topic) -> Result<Markup, Failure> {
    let selection = Selection::of(visit, topic)?;
    let ranges = selection.reader.ranges(&selection.partitions, Position::Beginning).await?;
    let first =
        selecting_link(visit, "/records/new", ("cursor", &cursor_after(&ranges, Direction::Backward)));
    let table = html! {
        div.table.record-list {
            table {
                thead { tr { @for column in COLUMNS {
                    th.num[column.starts_with('#')] scope="col" { (column.trim_start_matches('#')) }
                } } }
                tbody id="tail" data-tail=(first) data-tail-max=(TAIL_ROWS_MAX) {}
            }
            div data-tail-empty { (page::empty("Waiting for records", "New records appear here as they are written.")) }
        }
    };
    Ok(html! {
        (warning(&selection))
        div.row {
            button type="button" data-tail-toggle { "Pause" }
            span.muted role="status" data-tail-status { "Live" }
            span.spacer {}
            span.muted { "Time zone: " (format::zone()) }
        }
        (table)
    })
}

async fn read(
    visit: &Visit,
    selection: &Selection<'_>,
    ranges: Ranges,
    direction: Direction,
) -> Reading<Preview> {
    let Selection { reader, decoding, .. } = selection;
    let preview = |record: &ConsumerRecord, contents: Contents| {
        let found = selection.find(record, &contents)?;
        let both = [&contents.key, &contents.value];
        let shown = |content: &Content, found| payload::preview(content.bytes(record), content.view(), found);
        let preview = Preview {
            key: shown(&contents.key, found.in_key),
            value: shown(&contents.value, found.in_value),
            tags: both.map(|content| content.tag(visit, record.topic())),
            header: found
                .in_header
                .map(|(text, at)| payload::preview(Some(text.as_bytes()), View::Text, Some(at))),
            order: both.map(|content| payload::order(content.bytes(record), content.view())),
            headers_count: record.headers().len(),
            size_bytes: size_bytes(record),
        };
        Some((preview, 0))
    };
    reader.page(ranges, direction, LIMITS, decoding, preview).await
}

fn warning(selection: &Selection<'_>) -> Markup {
    html! {
        @if let Some(text) = &selection.warning { (page::notice(Tone::Warn, html! { (text) })) }
        @if let Some(text) = selection.decoding.remark() { (page::notice(Tone::Info, with_code(&text))) }
    }
}

/// An address that selects what this one does.
fn selecting_link(visit: &Visit, path: &str, more: (&str, &str)) -> String {
    let kept = visit.query.pairs().filter(|(name, value)| SELECTING.contains(name) && !value.is_empty());
    visit.link(path, &kept.chain([more]).collect::<Vec<_>>())
}

fn filters(visit: &Visit, topic: &Topic, is_tail: bool) -> Markup {
    let query = &visit.query;
    let starts = [("newest", "Newest"), ("start", "Oldest"), ("offset", "Offset"), ("time", "Time")];
    html! {
        form.toolbar.record-filters method="get" action=(visit.link(if is_tail { "/records/tail" } else { "/records" }, &[])) {
            input type="hidden" name="topic" value=(topic.name.as_str());
            @if !is_tail {
                (page::field("Start at", "", html! {
                    select name="from" { @for (value, label) in starts {
                        option value=(value) selected[query.text("from") == value] { (label) }
                    } }
                }))
                (format::time_field("Offset or time", "at", query.text("at"), "42 or 2026-01-31 12:00"))
            }
            (page::field("Partition", "", partition_input(query, topic, "All")))
            @for (label, name) in [("Key as", "key_as"), ("Value as", "value_as")] {
                (page::field(label, "", html! {
                    select name=(name) { @for (_, word, label) in View::ALL {
                        option value=(word) selected[query.text(name) == word] { (label) }
                    } }
                }))
            }
            (page::field("Search", "", html! {
                input type="search" name="search" value=(query.text("search")) placeholder="Keys, values and headers" data-search;
            }))
            label.check title="Hides records from open and aborted transactions" {
                input type="checkbox" name="committed" checked[query.get("committed").is_some()];
                "Committed only"
            }
            div.record-conditions {
                @for (label, name, example, hint) in CONDITIONS {
                    // An empty field for one more condition. A record has only one key.
                    @let more = (name != "key" || query.get(name).is_none()).then_some("");
                    @for (index, value) in query.all(name).chain(more).enumerate() {
                        (page::field(&if index == 0 { label.to_owned() } else { format!("and {}", label.to_lowercase()) }, "", html! {
                            input.mono type="text" name=(name) value=(value) placeholder=(example) title=(hint) autocapitalize="none" spellcheck="false";
                        }))
                    }
                }
                button.primary { (Icon::Search) "Show" }
            }
        }
    }
}

fn rows(visit: &Visit, topic: &Topic, rows: &[Row<Preview>]) -> Markup {
    html! {
        @for Row { partition, offset, timestamp_ms, standing, content, .. } in rows {
            @let link = record_link(visit, &topic.name, *partition, *offset);
            tr data-standing=[standing.map(|standing| standing.word())] {
                td.num.record-offset {
                    button type="button" data-expand={ (partition) "-" (offset) } aria-expanded="false" aria-label="Record details" {}
                    a href=(link) aria-label={ "Offset " (offset) " of partition " (partition) } { (offset) }
                }
                td.num.record-partition { (partition) }
                td.muted.record-time { (format::short_time(*timestamp_ms)) }
                td.mono.record-key { @if let Some(tag) = &content.tags[0] { (tag) " " } bdi dir="ltr" { (content.key) } }
                td.mono.record-value {
                    @if let Some(standing) = standing { (standing.badge()) " " }
                    @if let Some(tag) = &content.tags[1] { (tag) " " }
                    a href=(link) tabindex="-1" { bdi dir="ltr" { (content.value) } }
                    @if let Some(header) = &content.header { div { span.payload-tag { "header" } " " bdi dir="ltr" { (header) } } }
                }
                td.num.muted.record-size {
                    @if content.headers_count > 0 { span.payload-tag { (counted(content.headers_count, "header", "headers")) } " " }
                    (bytes_text(content.size_bytes as i64))
                }
            }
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
