//! The table of a list of records. Selected columns take the place of the value.

use maud::{Html, html};
use ottla_admin::filter::{Cell, Path};
use ottla_admin::units::bytes_text;
use ottla_client_sdk::ConsumerRecord;

use super::content::Content;
use super::read::size_bytes;
use super::scan::Row;
use super::selection::{Match, Selection};
use super::view::View;
use super::{columns, counted, payload, record_link};
use crate::table::{Key, Table};
use crate::visit::Visit;
use crate::{format, page};

const HEADERS: [&str; 6] = ["#Offset", "#Partition", "Time", "Key", "Value", "#Size"];

/// What a list shows of a record. It keeps none of the record's memory.
pub(super) struct Preview {
    key: Html,
    value: Html,
    /// About the schemas of key and value.
    tags: [Option<Html>; 2],
    /// Matches of a text search that the row would not show otherwise, each with a label.
    excerpts: Vec<(&'static str, Html)>,
    /// By which key and value are sorted.
    order: [Key; 2],
    fields: Vec<FieldPreview>,
    headers_count: usize,
    size_bytes: usize,
}

struct FieldPreview {
    content: Html,
    order: Key,
    is_number: bool,
}

impl Preview {
    pub async fn of(
        visit: &Visit,
        selection: &Selection<'_>,
        record: &ConsumerRecord,
        matched: Match,
    ) -> Preview {
        let Match { mut contents, found, cells } = matched;
        selection.decoding.make_readable(record, &mut contents).await;
        let change = if cells.is_empty() { selection.decoding.change_event(record).await } else { None };
        let both = [&contents.key, &contents.value];
        let shown = |content: &Content, found| {
            let (bytes, view) = content.listed(record);
            payload::preview(bytes, view, found)
        };
        let mut excerpts = Vec::new();
        if change.is_some() && found.in_value.as_ref().is_some_and(|at| !at.is_empty()) {
            excerpts.push(("match", shown(&contents.value, found.in_value.clone())));
        }
        if let Some((text, at)) = found.in_header {
            excerpts.push(("header", payload::preview(Some(text.as_bytes()), View::Text, Some(at))));
        }
        let mut tags = both.map(|content| content.tag(visit, record.topic()));
        // Beside columns, a tag only explains why they are null.
        if !cells.is_empty() && contents.value.trouble().is_none() {
            tags[1] = record.value().is_none().then(|| html! { span.payload-tag { "tombstone" } });
        }
        let field = |cell: &Cell| FieldPreview {
            content: columns::preview(cell),
            order: columns::order(cell),
            is_number: matches!(cell, Cell::Number(_)),
        };
        Preview {
            key: shown(&contents.key, found.in_key),
            value: change.unwrap_or_else(|| shown(&contents.value, found.in_value)),
            tags,
            excerpts,
            order: both
                .map(|content| content.listed(record))
                .map(|(bytes, view)| payload::order(bytes, view)),
            fields: cells.iter().map(field).collect(),
            headers_count: record.headers().len(),
            size_bytes: size_bytes(record),
        }
    }
}

/// A page of records, sorted as the URL says.
pub(super) fn table(visit: &Visit, selection: &Selection<'_>, rows: &mut [Row<Preview>]) -> Html {
    let (table, columns) = (Table::new(visit, HEADERS), selection.columns());
    table.sort(rows, |row| {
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
    let sort_name = |path: &Path| format!("field.{path}");
    let mut numeric = Vec::new();
    for (index, path) in columns.iter().enumerate() {
        table.sort_by_extra(&sort_name(path), rows, |row| row.content.fields[index].order.clone());
        numeric.push(rows.iter().any(|row| row.content.fields[index].is_number));
    }
    let headers = html! {
        @for (index, header) in HEADERS.into_iter().enumerate() {
            @if header == "Value" && !columns.is_empty() {
                @for (path, is_numeric) in columns.iter().zip(&numeric) {
                    (table.extra_header(&sort_name(path), path.label(), *is_numeric))
                }
            } @else { (table.header(index)) }
        }
    };
    html! { div.record-list { (page::table_of(None, headers, body(visit, selection, rows, &numeric))) } }
}

/// The headers of the live tail, which cannot be sorted.
pub(super) fn tail_headers(columns: &[Path]) -> Html {
    html! {
        @for header in HEADERS {
            @if header == "Value" && !columns.is_empty() {
                @for path in columns { th scope="col" { (path.label()) } }
            } @else { th.num[header.starts_with('#')] scope="col" { (header.trim_start_matches('#')) } }
        }
    }
}

pub(super) fn cells_count(columns: &[Path]) -> usize {
    HEADERS.len() + columns.len().saturating_sub(1)
}

/// `numeric` says which of the selected columns are aligned to the right.
pub(super) fn body(
    visit: &Visit,
    selection: &Selection<'_>,
    rows: &[Row<Preview>],
    numeric: &[bool],
) -> Html {
    html! {
        @for Row { partition, offset, timestamp_ms, standing, content, .. } in rows {
            @let link = record_link(visit, selection.reader.topic, *partition, *offset);
            @let tags = html! {
                @if let Some(standing) = standing { (standing.badge()) " " }
                @if let Some(tag) = &content.tags[1] { (tag) " " }
            };
            tr data-standing=[standing.map(|standing| standing.word())] {
                td.num.record-offset {
                    button type="button" data-expand={ (partition) "-" (offset) } aria-expanded="false" aria-label="Record details" {}
                    a href=(link) aria-label={ "Offset " (offset) " of partition " (partition) } { (offset) }
                }
                td.num.record-partition { (partition) }
                td.muted.record-time { (format::short_time(*timestamp_ms)) }
                td.mono.record-key { @if let Some(tag) = &content.tags[0] { (tag) " " } bdi dir="ltr" { (content.key) } }
                @if content.fields.is_empty() {
                    td.mono.record-value {
                        div { (tags) a href=(link) tabindex="-1" { bdi dir="ltr" { (content.value) } } }
                        @for (label, excerpt) in &content.excerpts {
                            div.clip { span.payload-tag { (label) } " " bdi dir="ltr" { (excerpt) } }
                        }
                    }
                }
                @for (index, (field, path)) in content.fields.iter().zip(selection.columns()).enumerate() {
                    td.record-field.num[numeric.get(index) == Some(&true)] data-label=(path.label()) {
                        span { @if index == 0 { (tags) } (field.content) }
                    }
                }
                td.num.muted.record-size title=(counted(content.headers_count, "header", "headers")) {
                    (bytes_text(content.size_bytes as i64))
                }
            }
        }
    }
}
