//! One record in full.

use axum::http::header;
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::{Html, html};
use ottla_admin::filter::{Cell, Path};
use ottla_admin::schemas::Part;
use ottla_admin::units::bytes_text;
use ottla_client_sdk::{ConsumerRecord, Isolation, Operation, Position, TimestampType, Topic};

use super::content::{Content, Decoding};
use super::export::json_line;
use super::read::{Limits, Reader, memory_bytes, size_bytes};
use super::scan::{Direction, Row};
use super::standing::{self, UncommittedState};
use super::view::{View, Views};
use super::{UNCOMMITTED, chosen_partition, columns, payload, record_link, with_views};
use crate::format;
use crate::icons::Icon;
use crate::legible;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::permissions::Target;
use crate::visit::{Fields, Visit};
use crate::why::with_code;

/// How much of a key or value the page shows. The download has all of it.
const SHOWN_BYTES_MAX: usize = 2 << 20;
/// The largest record that the page has a second time, as a line of JSON.
const LINE_BYTES_MAX: usize = 256 << 10;
/// As in the rule for `.lines` in the style sheet.
const BLOCK_LINES: usize = 500;
const HEADERS_MAX: usize = 200;
const HEADER_BYTES_MAX: usize = 4 << 10;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let topic = visit.query.required("topic")?;
    // Somebody who may only write comes here after sending a record.
    let body = visit.or_notice(details(&visit).await).await;
    let (partition, offset) = (visit.query.text("partition"), visit.query.text("offset"));
    let onward = [("topic", topic), ("partition", partition), ("from", "offset"), ("at", offset)];
    Ok(Page::new(Section::Topics, format!("Offset {offset} of partition {partition}"), body)
        .parent("Topics", visit.link("/topics", &[]))
        .parent(topic, with_views(&visit, "/records", &[("topic", topic)]))
        .actions(html! { a.button href=(with_views(&visit, "/records", &onward)) { "Records from here" } }))
}

pub(super) async fn download(visit: Visit) -> Result<Response, Failure> {
    let record = find(&visit, &visit.query).await?;
    let (part, bytes) = match visit.query.text("part") {
        "key" => ("key", record.key_bytes()),
        _ => ("value", record.value_bytes()),
    };
    let bytes = bytes.ok_or_else(|| Failure::not_found(format!("The {part} of this record is null.")))?;
    let file = format!("attachment; filename=\"{part}-{}-{}.bin\"", record.partition(), record.offset());
    // `Bytes` are sent as application/octet-stream.
    Ok(([(header::CONTENT_DISPOSITION, file)], bytes).into_response())
}

/// The record that `fields` name by topic, partition and offset. It must be committed, unless they ask for uncommitted ones.
pub(super) async fn find(visit: &Visit, fields: &Fields) -> Result<ConsumerRecord, Failure> {
    let (record, standing) = find_any(visit, fields).await?;
    match standing.filter(|_| fields.get(UNCOMMITTED).is_none()) {
        Some(standing) => {
            Err(Failure::not_found(format!("This record is not committed. {}", standing.meaning())))
        }
        None => Ok(record),
    }
}

async fn find_any(
    visit: &Visit,
    fields: &Fields,
) -> Result<(ConsumerRecord, Option<UncommittedState>), Failure> {
    let (topic, partition, offset) = location(visit, fields).await?;
    let reader = Reader { client: &visit.client, topic: &topic.name, isolation: Isolation::Uncommitted };
    let ranges = reader.ranges(&[partition], Position::Beginning).await?;
    let record = match ranges.values().any(|range| range.contains(&offset)) {
        true => reader.one(partition, offset).await?,
        false => None,
    };
    let record = record.ok_or_else(|| {
        Failure::not_found(
            "There is no record at this offset. It was deleted, has not been written yet, or is a transaction marker. Click \"Records from here\" to see the next record.",
        )
    })?;
    let mut row = Row::of(&record, ());
    standing::mark(&reader, std::slice::from_mut(&mut row)).await;
    Ok((record, row.standing))
}

pub(super) async fn show_next(visit: Visit) -> Result<Redirect, Failure> {
    let (partition, offset) = next_committed(&visit).await?;
    Ok(Redirect::to(&record_link(&visit, visit.query.text("topic"), partition, offset)))
}

/// The partition and offset of the first committed record from the offset in the address on. A group's offset may point at a marker or a gap.
pub(crate) async fn next_committed(visit: &Visit) -> Result<(i32, i64), Failure> {
    let (topic, partition, offset) = location(visit, &visit.query).await?;
    let reader = Reader { client: &visit.client, topic: &topic.name, isolation: Isolation::Committed };
    let mut ranges = reader.ranges(&[partition], Position::Beginning).await?;
    ranges.values_mut().for_each(|range| range.start = range.start.max(offset));
    let limits = Limits { rows: 1, kept_bytes: usize::MAX };
    let reading = reader.page(ranges, Direction::Forward, limits, |_| async { Some(((), 0)) }).await;
    match (reading.rows.first(), reading.error) {
        (Some(row), _) => Ok((partition, row.offset)),
        (None, Some(error)) => Err(error.into()),
        (None, None) => {
            Err(Failure::not_found(format!("No committed record was found at or after offset {offset}.")))
        }
    }
}

async fn location(visit: &Visit, fields: &Fields) -> Result<(Topic, i32, i64), Failure> {
    let topic = visit.admin().describe_topic(fields.required("topic")?).await?;
    visit.require("Reading records", Operation::Read, Target::Topic(&topic.name)).await?;
    let place = chosen_partition(fields, &topic)?.zip(fields.number("offset")?);
    let (partition, offset) =
        place.ok_or_else(|| Failure::bad_request("Specify a partition and an offset."))?;
    Ok((topic, partition, offset))
}

async fn details(visit: &Visit) -> Result<Html, Failure> {
    let (views, (record, standing)) = (Views::of(&visit.query)?, find_any(visit, &visit.query).await?);
    let record = &record;
    if let Some(standing) = standing.filter(|_| visit.query.get(UNCOMMITTED).is_none()) {
        let content = html! {
            strong { "This record is not committed. " } (standing.meaning()) " "
            a href=(visit.link_with(&[(UNCOMMITTED, "on")])) { "Show it anyway" }
        };
        return Ok(page::notice(Tone::Warn, content));
    }
    let decoding = Decoding::new(visit, views);
    let (contents, fields) = (decoding.of(record).await, decoding.fields(record).await);

    let remark = decoding.remark().filter(|_| contents.key.trouble().or(contents.value.trouble()).is_none());
    let clock = if record.timestamp_type() == TimestampType::CreateTime { "producer" } else { "broker" };
    let facts = html! {
        dl.facts {
            dt { "Timestamp" }
            dd { (format::time(record.timestamp_ms())) span.muted { " · " (record.timestamp_ms()) " · set by the " (clock) } }
            dt { "Size" }
            dd { (bytes_text(size_bytes(record) as i64)) }
            @if record.transaction_producer_id().is_some() {
                dt { "Transaction" }
                dd { @if let Some(standing) = standing { (standing.badge()) " " (standing.meaning()) } @else { "Committed" } }
            }
        }
    };
    let header = |bytes: Option<&[u8]>| match bytes {
        Some(bytes @ [_, ..]) => {
            html! { bdi dir="ltr" { (payload::full(&View::Auto.show(bytes).0, HEADER_BYTES_MAX).1) } }
        }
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
    Ok(html! {
        // An expanded row of a list shows this part.
        div.stack data-record {
            @if let Some(text) = remark { (page::notice(Tone::Info, html! { p.sentence { (text) } })) }
            (page::card("", facts))
            @if !fields.is_empty() { (page::card("Fields", field_list(visit, record.topic(), &fields))) }
            (page::card("Key", part(visit, record, Part::Key, &contents.key, views.key)))
            (page::card("Value", part(visit, record, Part::Value, &contents.value, views.value)))
            @if headers_count > 0 { (page::card("Headers", page::table(&["Name", "Value"], headers))) }
        }
        @if memory_bytes(record) <= LINE_BYTES_MAX {
            (page::card("Copy", html! {
                div.row {
                    span.muted { "The complete record, as input for " code { "ottla produce --json" } }
                    span.spacer {}
                    button.small type="button" data-copy="line" { "Copy record" }
                }
                pre.record-line id="line" tabindex="0" { (legible::json(&json_line(record, &contents, standing))) }
            }))
        }
        @if !visit.read_only { (page::card("Send again", again(visit))) }
    })
}

/// The fields in readable form, each with a link that adds it to the list as a column.
fn field_list(visit: &Visit, topic: &str, fields: &[(Path, Cell)]) -> Html {
    html! {
        div.record-fields {
            @for (path, cell) in fields {
                @let path = path.to_string();
                div {
                    a.mono.clip href=(with_views(visit, "/records", &[("topic", topic), ("column", &path)])) data-add-column
                        title={ "Add the column " (path) } aria-label={ "Add the column " (path) } { (Icon::Plus) (path) }
                    span.clip { (columns::preview(cell)) }
                }
            }
        }
    }
}

/// The parameters that name the record of this page.
fn place(visit: &Visit) -> Vec<(&str, &str)> {
    let names = ["topic", "partition", "offset", UNCOMMITTED];
    names.into_iter().filter_map(|name| Some((name, visit.query.get(name)?))).collect()
}

fn again(visit: &Visit) -> Html {
    let to = visit.typed("/record/send").get("to").unwrap_or(visit.query.text("topic"));
    visit.post("/record/send", html! {
        @for (name, value) in place(visit) { input type="hidden" name=(name) value=(value); }
        (page::field("To topic", "Sends the same key, value and headers with a new timestamp. In another topic, the key determines the partition.", html! {
            input type="text" name="to" value=(to) required autocomplete="off" spellcheck="false";
        }))
        div.row {
            button { (Icon::Send) "Send again" }
            a.button href=(visit.link("/records/send", &place(visit))) { "Edit a copy" }
        }
    })
}

fn part(visit: &Visit, record: &ConsumerRecord, part: Part, content: &Content, view: View) -> Html {
    let (name, bytes) = (part.name(), content.bytes(record));
    let trouble =
        html! { @if let Some(text) = content.trouble() { (page::notice(Tone::Info, with_code(&text))) } };
    let Some(bytes @ [_, ..]) = bytes else { return html! { (trouble) (payload::absent(bytes)) } };
    let (tag, stored) = (content.tag(visit, record.topic()), part.of(record).unwrap_or_default());
    let (shown, remark) = content.view().show(bytes);
    let (kind, content) = payload::full(&shown, SHOWN_BYTES_MAX);
    let content = content.into_string();
    let lines: Vec<&str> = content.split_inclusive('\n').collect();
    let download = visit.link("/record/download", &[&place(visit)[..], &[("part", name)]].concat());
    html! {
        div.stack {
            (trouble)
            div.row {
                nav.record-views aria-label={ "Show the " (name) " as" } {
                    @for (one, word, label) in View::ALL {
                        a href=(visit.link_with(&[(&format!("{name}_as"), word)])) aria-current=[(one == view).then_some("true")] { (label) }
                    }
                }
                @if let Some(tag) = tag { (tag) }
                span.muted {
                    (kind) @if let Some(remark) = remark { " (" (remark) ")" } " · " (bytes_text(stored.len() as i64))
                    @if bytes.len() > SHOWN_BYTES_MAX { ", of which " (bytes_text(SHOWN_BYTES_MAX as i64)) " are shown" }
                }
                span.spacer {}
                div.row {
                    button.small type="button" data-copy=(name) title=(if kind == "Hex" { "As plain hex" } else { "As displayed" }) { "Copy " (name) }
                    a.button.small href=(download) { "Download " (name) }
                }
            }
            // A browser lays out only the blocks that are in sight; 100,000 lines would take it seconds. No element spans lines.
            pre.code.dump[kind == "Hex"] id=(name) tabindex="0" {
                @for block in lines.chunks(BLOCK_LINES) { span.lines { (Html::from_already_escaped(block.concat())) } }
            }
        }
    }
}
