//! Lists of records: a page of them, and the live tail.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Markup, html};
use ottla_admin::times::parse_timestamp_in_utc;
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::{Isolation, Position, Topic};

use super::read::{Reader, Reading};
use super::scan::{Direction, Ranges, Row};
use super::{chosen_partition, partition_input};
use crate::format;
use crate::icons::Icon;
use crate::page::{self, Failure, Page, Tone};
use crate::topics::{Tab, frame};
use crate::visit::Visit;

/// How many partitions are read together. The address of the next page has an offset for each.
const PARTITIONS_MAX: usize = 1000;
/// How long a live tail waits before it answers that there is nothing new.
const TAIL_PAUSE: Duration = Duration::from_millis(500);
const TAIL_ROWS_MAX: usize = 200;
const COLUMNS: [&str; 6] = ["#Offset", "#Partition", "Time", "Key", "Value", "#Size"];

/// Where reading continues, by partition.
type Cursor = BTreeMap<i32, i64>;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let records = records(&visit, &topic).await.unwrap_or_else(|failure| failure.notice());
    let body = html! { (filters(&visit, &topic, false)) (records) };
    Ok(frame(&visit, &topic, Tab::Records, body))
}

pub(super) async fn tail(visit: Visit) -> Result<Page, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let live = live(&visit, &topic).await.unwrap_or_else(|failure| failure.notice());
    let body = html! { (filters(&visit, &topic, true)) (live) };
    Ok(frame(&visit, &topic, Tab::Tail, body))
}

/// The newest records after the cursor. A tail that cannot keep up skips records, and says so.
pub(super) async fn news(visit: Visit) -> Result<Markup, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let (reader, (partitions, _)) = (reader(&visit, &topic), partitions(&visit, &topic)?);
    let mut cursor = parse_cursor(visit.query.text("cursor"))?;
    let mut ranges = reader.ranges(&partitions, Position::Beginning).await?;
    for (index, range) in &mut ranges {
        // A cursor beyond the end belongs to a topic that was deleted and created again.
        if let Some(seen) = cursor.insert(*index, range.end).filter(|seen| *seen <= range.end) {
            range.start = range.start.max(seen);
        }
    }
    if offsets_count(&ranges) == 0 {
        tokio::time::sleep(TAIL_PAUSE).await;
    }
    let reading = reader.page(ranges, Direction::Backward, visit.query.text("search")).await;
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
    let (reader, (partitions, warning)) = (reader(visit, topic), partitions(visit, topic)?);
    let (from, search) = (visit.query.get("from").unwrap_or("newest"), visit.query.text("search"));
    let direction = if from == "newest" { Direction::Backward } else { Direction::Forward };
    let (start, offset_min) = match from {
        "newest" | "start" => (Position::Beginning, 0),
        "time" => (
            Position::Timestamp(
                parse_timestamp_in_utc(visit.query.text("at")).map_err(Failure::bad_request)?,
            ),
            0,
        ),
        "offset" => {
            let offset = visit.query.number("at")?.filter(|offset| *offset >= 0);
            (
                Position::Beginning,
                offset.ok_or_else(|| Failure::bad_request("Enter an offset of 0 or more."))?,
            )
        }
        _ => return Err(Failure::bad_request("Start at newest, start, offset or time.")),
    };
    let mut ranges = reader.ranges(&partitions, start).await?;
    ranges.values_mut().for_each(|range| range.start = range.start.max(offset_min));
    let is_continued = visit.query.get("cursor").is_some();
    if is_continued {
        resume(&mut ranges, &parse_cursor(visit.query.text("cursor"))?, direction);
    }
    let reading = reader.page(ranges, direction, search).await;
    if let Some(error) = reading.error.as_ref().filter(|_| reading.rows.is_empty()) {
        return Ok(page::error(error));
    }
    let content = match (reading.rows.is_empty(), search.is_empty(), reading.left.is_empty()) {
        (false, ..) => {
            html! { div.record-list { (page::table(&COLUMNS, rows(visit, topic, &reading.rows))) } }
        }
        (true, true, true) => page::empty("No records", "There are none in this part of the topic."),
        (true, false, true) => {
            page::empty("No matches", "No key or value in this part of the topic has that text.")
        }
        (true, _, false) => page::empty("Nothing so far", "There are more records to look at."),
    };
    let onward = match direction {
        _ if !search.is_empty() => "Continue search",
        Direction::Forward => "Later records",
        Direction::Backward => "Older records",
    };
    let cursor = write_cursor(&cursor_of(&reading.left, direction));
    Ok(html! {
        (warning)
        @if let Some(error) = &reading.error { (page::error(error)) }
        (content)
        div.row {
            span.muted role="status" { (progress(&reading, !search.is_empty())) }
            span.spacer {}
            @if is_continued { a.button href=(visit.link_with(&[("cursor", "")])) { "First page" } }
            @if !cursor.is_empty() { a.button rel="next" href=(visit.link_with(&[("cursor", &cursor)])) { (onward) } }
        }
    })
}

async fn live(visit: &Visit, topic: &Topic) -> Result<Markup, Failure> {
    let (partitions, warning) = partitions(visit, topic)?;
    let ranges = reader(visit, topic).ranges(&partitions, Position::Beginning).await?;
    let cursor = write_cursor(&cursor_of(&ranges, Direction::Backward));
    let mut query = vec![("cursor", cursor.as_str())];
    for name in ["topic", "partition", "search", "committed"] {
        query.extend(visit.query.get(name).map(|value| (name, value)));
    }
    let table = html! {
        div.table.record-list {
            table {
                thead { tr { @for column in COLUMNS {
                    th.num[column.starts_with('#')] scope="col" { (column.trim_start_matches('#')) }
                } } }
                tbody id="tail" data-tail=(visit.link("/records/new", &query)) data-tail-max=(TAIL_ROWS_MAX) {}
            }
            div data-tail-empty { (page::empty("Waiting for records", "New ones appear here as they are written.")) }
        }
    };
    Ok(html! {
        (warning)
        div.row {
            button type="button" data-tail-toggle { "Pause" }
            span.muted role="status" data-tail-status { "Live" }
        }
        (table)
    })
}

fn reader<'a>(visit: &'a Visit, topic: &'a Topic) -> Reader<'a> {
    let is_committed = visit.query.get("committed").is_some();
    let isolation = if is_committed { Isolation::Committed } else { Isolation::Uncommitted };
    Reader { client: &visit.client, topic: &topic.name, isolation }
}

/// The chosen partitions that can be read, and a warning about the others.
fn partitions(visit: &Visit, topic: &Topic) -> Result<(Vec<i32>, Markup), Failure> {
    let chosen = chosen_partition(&visit.query, topic)?;
    if chosen.is_none() && topic.partitions.len() > PARTITIONS_MAX {
        let text = format!("Choose a partition: at most {PARTITIONS_MAX} are read together.");
        return Err(Failure::bad_request(text));
    }
    let (mut led, mut leaderless) = (Vec::new(), Vec::new());
    for partition in topic.partitions.iter().filter(|one| chosen.is_none_or(|index| index == one.index)) {
        match partition.leader {
            Some(_) => led.push(partition.index),
            None => leaderless.push(partition.index.to_string()),
        }
    }
    let text = html! { "Partitions without a leader cannot be read, and are left out: " (leaderless.join(", ")) "." };
    Ok((led, html! { @if !leaderless.is_empty() { (page::notice(Tone::Warn, text)) } }))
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
            (page::field("Search", "", html! {
                input type="search" name="search" value=(query.text("search")) placeholder="Text in keys or values" data-search;
            }))
            label.check title="Leaves out the records of open and aborted transactions" {
                input type="checkbox" name="committed" checked[query.get("committed").is_some()];
                "Committed only"
            }
            button.primary { (Icon::Search) "Show" }
        }
    }
}

fn rows(visit: &Visit, topic: &Topic, rows: &[Row]) -> Markup {
    html! {
        @for row in rows {
            @let (partition, offset) = (row.partition.to_string(), row.offset.to_string());
            @let link = visit.link("/record", &[("topic", &topic.name), ("partition", &partition), ("offset", &offset)]);
            tr {
                td.num { a href=(link) aria-label={ "Offset " (offset) " of partition " (partition) } { (offset) } }
                td.num { (partition) }
                td.nowrap.muted { (format::time(row.timestamp_ms)) }
                td.mono.record-key { (row.key) }
                td.mono.record-value { a href=(link) tabindex="-1" { (row.value) } }
                td.num.nowrap.muted {
                    @if row.headers_count > 0 { span.payload-tag { (counted(row.headers_count, "header", "headers")) } " " }
                    (bytes_text(row.size_bytes as i64))
                }
            }
        }
    }
}

/// How far a request got.
fn progress(reading: &Reading, is_search: bool) -> String {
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
        0 => format!("{shown}. No more are left."),
        left => format!("{shown}.{limit} Up to {} more are left.", count_text(left)),
    }
}

fn counted(count: usize, one: &str, many: &str) -> String {
    format!("{} {}", count_text(count as i64), if count == 1 { one } else { many })
}

fn offsets_count(ranges: &Ranges) -> i64 {
    ranges.values().map(|range| range.end.saturating_sub(range.start).max(0)).fold(0, i64::saturating_add)
}

fn cursor_of(left: &Ranges, direction: Direction) -> Cursor {
    let is_forward = direction == Direction::Forward;
    left.iter().map(|(index, range)| (*index, if is_forward { range.start } else { range.end })).collect()
}

/// Narrows the ranges to what an earlier page has left. It has finished the partitions that the cursor lacks.
fn resume(ranges: &mut Ranges, cursor: &Cursor, direction: Direction) {
    for (index, range) in ranges {
        match (cursor.get(index), direction) {
            (Some(offset), Direction::Forward) => range.start = range.start.max(*offset),
            (Some(offset), Direction::Backward) => range.end = range.end.min(*offset),
            (None, _) => range.end = range.start,
        }
    }
}

fn write_cursor(cursor: &Cursor) -> String {
    cursor.iter().map(|(index, offset)| format!("{index}-{offset}")).collect::<Vec<_>>().join(".")
}

fn parse_cursor(text: &str) -> Result<Cursor, Failure> {
    let entry = |entry: &str| {
        let (index, offset) = entry.split_once('-')?;
        Some((index.parse().ok()?, offset.parse().ok().filter(|offset| *offset >= 0)?))
    };
    let cursor: Option<Cursor> = text.split_terminator('.').map(entry).collect();
    cursor.ok_or_else(|| {
        Failure::bad_request("The position in this address is damaged. Start again with Show.")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_page_reads_what_was_left() {
        for (direction, left) in [(Direction::Forward, 4..9), (Direction::Backward, 2..4)] {
            let cursor = write_cursor(&cursor_of(&Ranges::from([(1, left.clone())]), direction));
            let mut ranges = Ranges::from([(0, 0..5), (1, 2..9)]);
            resume(&mut ranges, &parse_cursor(&cursor).ok().unwrap(), direction);
            assert_eq!(ranges, Ranges::from([(0, 0..0), (1, left)]));
        }
        assert!(["1", "1--2", "a-1", "1-2..3-4"].iter().all(|text| parse_cursor(text).is_err()));
    }
}
