//! One record in full.

use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use maud::{Markup, PreEscaped, html};
use ottla_admin::units::bytes_text;
use ottla_client_sdk::{ConsumerRecord, Isolation, Position, TimestampType};

use super::read::{Reader, size_bytes};
use super::{chosen_partition, payload};
use crate::format;
use crate::page::{self, Failure, Page, Section};
use crate::visit::Visit;

/// How much of a key or value the page shows. The download has all of it.
const SHOWN_BYTES_MAX: usize = 2 << 20;
/// As in the rule for `.lines` in the style sheet.
const BLOCK_LINES: usize = 500;
const HEADERS_MAX: usize = 200;
const HEADER_BYTES_MAX: usize = 4 << 10;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let topic = visit.query.required("topic")?;
    // Somebody who may only write comes here after sending a record.
    let body = match find(&visit).await {
        Ok(record) => details(&visit, &record),
        Err(failure) => failure.notice(),
    };
    let (partition, offset) = (visit.query.text("partition"), visit.query.text("offset"));
    let onward = [("topic", topic), ("partition", partition), ("from", "offset"), ("at", offset)];
    Ok(Page::new(Section::Topics, format!("Offset {offset} of partition {partition}"), body)
        .parent("Topics", visit.link("/topics", &[]))
        .parent(topic, visit.link("/records", &[("topic", topic)]))
        .actions(html! { a.button href=(visit.link("/records", &onward)) { "Records from here" } }))
}

pub(super) async fn download(visit: Visit) -> Result<Response, Failure> {
    let record = find(&visit).await?;
    let (part, bytes) = match visit.query.text("part") {
        "key" => ("key", record.key_bytes()),
        _ => ("value", record.value_bytes()),
    };
    let bytes = bytes.ok_or_else(|| Failure::not_found(format!("The {part} of this record is null.")))?;
    let file = format!("attachment; filename=\"{part}-{}-{}.bin\"", record.partition(), record.offset());
    // `Bytes` are sent as application/octet-stream.
    Ok(([(header::CONTENT_DISPOSITION, file)], bytes).into_response())
}

async fn find(visit: &Visit) -> Result<ConsumerRecord, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let place = chosen_partition(&visit.query, &topic)?.zip(visit.query.number("offset")?);
    let (partition, offset) = place.ok_or_else(|| Failure::bad_request("Name a partition and an offset."))?;
    let reader = Reader { client: &visit.client, topic: &topic.name, isolation: Isolation::Uncommitted };
    let ranges = reader.ranges(&[partition], Position::Beginning).await?;
    let record = match ranges.values().any(|range| range.contains(&offset)) {
        true => reader.one(partition, offset).await?,
        false => None,
    };
    record.ok_or_else(|| {
        Failure::not_found(
            "There is no record at this offset: it was deleted, is not written yet, or marks the end of a transaction.",
        )
    })
}

fn details(visit: &Visit, record: &ConsumerRecord) -> Markup {
    let clock = if record.timestamp_type() == TimestampType::CreateTime { "producer" } else { "broker" };
    let facts = html! {
        dl.facts {
            dt { "Time" }
            dd { (format::time(record.timestamp_ms())) span.muted { " · " (record.timestamp_ms()) " · set by the " (clock) } }
            dt { "Size" }
            dd { (bytes_text(size_bytes(record) as i64)) }
        }
    };
    let header = |bytes: Option<&[u8]>| match bytes {
        Some(bytes @ [_, ..]) => payload::full(bytes, HEADER_BYTES_MAX).1,
        _ => payload::absent(bytes),
    };
    let headers_count = record.headers().len();
    let headers = html! {
        @for (name, value) in record.headers().take(HEADERS_MAX) {
            tr { td.mono.record-header { (header(Some(name))) } td.mono.record-header { (header(value)) } }
        }
        @if headers_count > HEADERS_MAX {
            tr { td.muted colspan="2" { "And " (headers_count - HEADERS_MAX) " more." } }
        }
    };
    html! {
        (page::card("", facts))
        (page::card("Key", part(visit, record, "key", record.key())))
        (page::card("Value", part(visit, record, "value", record.value())))
        @if headers_count > 0 { (page::card("Headers", page::table(&["Name", "Value"], headers))) }
    }
}

fn part(visit: &Visit, record: &ConsumerRecord, name: &str, bytes: Option<&[u8]>) -> Markup {
    let Some(bytes @ [_, ..]) = bytes else { return payload::absent(bytes) };
    let (kind, content) = payload::full(bytes, SHOWN_BYTES_MAX);
    let lines: Vec<&str> = content.0.split_inclusive('\n').collect();
    let (partition, offset) = (record.partition().to_string(), record.offset().to_string());
    let query = [("topic", record.topic()), ("partition", &partition), ("offset", &offset), ("part", name)];
    html! {
        div.stack {
            div.row {
                span.muted {
                    (kind) " · " (bytes_text(bytes.len() as i64))
                    @if bytes.len() > SHOWN_BYTES_MAX { ", of which " (bytes_text(SHOWN_BYTES_MAX as i64)) " are shown" }
                }
                span.spacer {}
                a.button.small href=(visit.link("/record/download", &query)) { "Download " (name) }
            }
            // A browser lays out only the blocks that are in sight; 100,000 lines would take it seconds. No element spans lines.
            pre.code id=(name) tabindex="0" {
                @for block in lines.chunks(BLOCK_LINES) { span.lines { (PreEscaped(block.concat())) } }
            }
        }
    }
}
