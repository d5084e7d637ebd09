//! The live tail: its page, and the answers to its script.

use maud::{Html, html};
use ottla_admin::times::now_ms;
use ottla_admin::units::count_text;
use ottla_client_sdk::{Position, Topic};

use super::columns::Sample;
use super::list::{interpretation, read};
use super::scan::{Direction, Ranges};
use super::selection::{Cursor, Selection, cursor_after, offsets_count, parse_cursor, write_cursor};
use super::{controls, counted, rows, selecting_link};
use crate::format;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::sessions::digest;
use crate::visit::Visit;

const ROWS_MAX: usize = 200;

pub(super) async fn live(visit: &Visit, topic: &Topic) -> Result<Html, Failure> {
    let selection = Selection::of(visit, topic).await?;
    let opened_ms = now_ms().to_string();
    let ranges = selection.reader.ranges(&selection.partitions, Position::Beginning).await?;
    let first = selecting_link(
        visit,
        "/records/new",
        &[
            ("cursor", &cursor_after(&ranges, Direction::Backward)),
            ("id", &identity(topic)),
            ("opened_ms", &opened_ms),
            ("opened_partitions", &topic.partitions_count().to_string()),
        ],
    );
    let table = html! {
        div.table.record-list {
            table {
                thead { tr { (rows::tail_headers(selection.columns())) } }
                tbody id="tail" data-tail=(first) data-tail-max=(ROWS_MAX) {}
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

/// The newest records after the cursor. A tail that cannot keep up skips records, and says so.
///
/// The answer is a page, so that the script gets the present omissions. The notes are about records that have passed, and stay.
pub(super) async fn news(visit: Visit) -> Result<Page, Failure> {
    let topic = visit.admin().describe_topic(visit.query.required("topic")?).await?;
    let selection = Selection::of(&visit, &topic).await?.for_tail();
    let mut cursor = parse_cursor(visit.query.text("cursor"))?;
    let id = identity(&topic);
    // All records of a topic that was deleted and created again are new.
    if visit.query.text("id") != id {
        cursor = topic.partitions.iter().map(|partition| (partition.index, 0)).collect();
    }
    let ranges = unseen(&visit, &selection, &mut cursor).await?;
    let reading = read(&visit, &selection, ranges, Direction::Backward, None).await;
    if let Some(error) = reading.error {
        return Err(error.into());
    }
    let notes = selection.notes();
    let (tone, title) = if notes.is_incomplete { (Tone::Warn, "Warnings") } else { (Tone::Info, "Notes") };
    let body = html! {
        template data-next=(visit.link_with(&[("cursor", &write_cursor(&cursor)), ("id", &id)])) {
            (rows::body(&visit, &selection, &reading.rows, &[]))
            @if !reading.left.is_empty() {
                tr { td.muted colspan=(rows::cells_count(selection.columns())) {
                    "Skipped up to " (count_text(offsets_count(&reading.left))) " records to keep up."
                } }
            }
        }
        @if !notes.texts.is_empty() {
            div role="status" data-tail-notes {
                (page::notice(tone, html! {
                    strong { (title) }
                    " for " (counted(reading.records_count, "record", "records")) " read at " (format::time_of_day(now_ms()))
                    ul { @for text in &notes.texts { li { (text) } } }
                }))
            }
        }
    };
    Ok(Page::new(Section::Topics, "New records", body))
}

/// The offsets that are new. Moves the cursor to their ends.
async fn unseen(visit: &Visit, selection: &Selection<'_>, cursor: &mut Cursor) -> Result<Ranges, Failure> {
    // The end of a partition that had no leader when the tail was opened is unknown, so it begins at that time.
    let opened_partitions = visit.query.number("opened_partitions")?.unwrap_or(0);
    let mut returned = selection.partitions.clone();
    returned.retain(|index| !cursor.contains_key(index) && i64::from(*index) < opened_partitions);
    if let Some(opened_ms) = visit.query.number("opened_ms")?.filter(|_| !returned.is_empty()) {
        let since = selection.reader.ranges(&returned, Position::Timestamp(opened_ms)).await?;
        cursor.extend(since.into_iter().map(|(index, range)| (index, range.start)));
    }
    let mut ranges = selection.reader.ranges(&selection.partitions, Position::Beginning).await?;
    for (index, range) in &mut ranges {
        // The cursor is beyond the end if a new leader has truncated the log.
        let seen = cursor.insert(*index, range.end).unwrap_or(0);
        range.start = range.start.max(seen).min(range.end);
    }
    Ok(ranges)
}

fn identity(topic: &Topic) -> String {
    digest(&format!("{:?}", topic.id))[..8].to_owned()
}
