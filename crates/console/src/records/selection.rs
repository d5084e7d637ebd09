//! Which records an address selects, and how it wants them shown: the same for a page, the live tail and an export.

use std::collections::BTreeMap;

use ottla_admin::filter::{self, Cell, Condition, Filter, Path};
use ottla_admin::omissions;
use ottla_admin::time_range::TimeRange;
use ottla_admin::times::parse_timestamp_in_utc;
use ottla_admin::units::count_text;
use ottla_client_sdk::{ConsumerRecord, Isolation, Operation, Position, Topic};

use super::content::{Contents, Decoding};
use super::filter_box::{self, Input};
use super::read::Reader;
use super::scan::{Direction, Ranges};
use super::search::{Found, Search};
use super::view::{Shown, View, Views};
use super::{UNCOMMITTED, chosen_partition, columns};
use crate::page::Failure;
use crate::permissions::Target;
use crate::visit::{Fields, Visit};

/// How many partitions are read together. The address of the next page has an offset for each.
const PARTITIONS_MAX: usize = 1000;
/// Of each kind. Every record is checked against each.
pub(super) const CONDITIONS_MAX: usize = 20;
/// A list that goes backwards from an end time searches up to this many newer offsets for late records, unless it is asked for more.
const LATE_OFFSETS_MAX: i64 = 100_000;

/// Where reading continues, by partition.
pub(super) type Cursor = BTreeMap<i32, i64>;

pub(super) struct Selection<'a> {
    pub reader: Reader<'a>,
    /// The chosen ones that can be read.
    pub partitions: Vec<i32>,
    pub leaderless: Vec<i32>,
    pub input: Input,
    pub times: TimeRange,
    pub decoding: Decoding<'a>,
    texts: Vec<Search>,
    /// Evaluates the conditions and selects the columns.
    search: filter::Search,
    has_conditions: bool,
    /// The key filters, if keys are shown as numbers. A key then also matches by the number that is shown.
    numeric_keys: Option<(View, filter::Search)>,
    visit: &'a Visit,
}

/// A record that has passed all filters.
pub(super) struct Match {
    pub contents: Contents,
    pub found: Found,
    /// One for each column.
    pub cells: Vec<Cell>,
}

/// What could not be decoded, compared or found in the records that were read.
pub(super) struct Notes {
    pub texts: Vec<String>,
    pub is_incomplete: bool,
}

impl<'a> Selection<'a> {
    /// Reports the partitions that cannot be read as omissions.
    pub async fn of(visit: &'a Visit, topic: &'a Topic) -> Result<Selection<'a>, Failure> {
        visit.require("Reading records", Operation::Read, Target::Topic(&topic.name)).await?;
        let query = &visit.query;
        let chosen = chosen_partition(query, topic)?;
        let all = topic.partitions.iter().filter(|one| chosen.is_none_or(|index| index == one.index));
        let (mut partitions, mut leaderless) = (Vec::new(), Vec::new());
        for partition in all.take(PARTITIONS_MAX) {
            match partition.leader {
                Some(_) => partitions.push(partition.index),
                None => leaderless.push(partition.index),
            }
        }
        if chosen.is_none() && topic.partitions.len() > PARTITIONS_MAX {
            omissions::report(format!(
                "only the first {PARTITIONS_MAX} partitions are read; to read another one, enter its number"
            ));
        }
        if !leaderless.is_empty() {
            let indexes = Vec::from_iter(leaderless.iter().map(i32::to_string)).join(", ");
            omissions::report(format!("these partitions have no leader, and cannot be read: {indexes}"));
        }
        let isolation =
            if query.get(UNCOMMITTED).is_some() { Isolation::Uncommitted } else { Isolation::Committed };
        let input = filter_box::parse(query.text("filter")).map_err(|error| {
            Failure::bad_request(format!(
                "The filter is invalid at position {}: {}.",
                error.position, error.message
            ))
        })?;
        let mut texts = conditions(query, "search", |text| Ok(Search::new(text)))?;
        let mut filter = Filter {
            keys: conditions(query, "key", |text| Ok(text.to_owned()))?,
            headers: conditions(query, "header", Condition::of_header)?,
            fields: conditions(query, "where", Condition::of_field)?,
            expressions: Vec::new(),
        };
        match &input {
            Input::Empty => {}
            Input::Text(text) => texts.push(Search::new(text)),
            Input::Condition(expression) => filter.expressions.push(expression.clone()),
        }
        let (views, times, has_conditions) = (Views::of(query)?, time_range(query)?, !filter.is_empty());
        let numeric_keys = matches!(views.key, View::Integer | View::Float).then(|| {
            let keys = Filter { keys: std::mem::take(&mut filter.keys), ..Filter::default() };
            (views.key, filter::Search::new(&keys, Vec::new()))
        });
        Ok(Selection {
            reader: Reader { client: &visit.client, topic: &topic.name, isolation },
            partitions,
            leaderless,
            input,
            times,
            decoding: Decoding::new(visit, views),
            texts,
            search: filter::Search::new(&filter, columns::selected(query)?),
            has_conditions,
            numeric_keys,
            visit,
        })
    }

    /// The live tail keeps only the end time.
    pub fn for_tail(self) -> Selection<'a> {
        Selection { times: TimeRange { from_ms: None, ..self.times }, ..self }
    }

    pub fn is_search(&self) -> bool {
        self.has_conditions || !self.texts.is_empty()
    }

    pub fn columns(&self) -> &[Path] {
        self.search.columns()
    }

    /// The selected columns of a record as a JSON object.
    pub fn json_line(&self, cells: &[Cell]) -> String {
        self.search.json_line(cells)
    }

    /// `None` unless the record passes all filters and contains the search text.
    pub async fn find(&self, record: &ConsumerRecord) -> Option<Match> {
        if !self.times.contains(record.timestamp_ms()) {
            return None;
        }
        if self.has_conditions && !self.decoding.in_time(self.meets_conditions(record)).await? {
            return None;
        }
        let (mut contents, mut found) = (self.decoding.of(record).await, Found::default());
        for text in &self.texts {
            // This avoids decoding most records twice.
            if text.is_plain_words {
                text.in_record(record, &contents)?;
            }
            self.decoding.make_readable(record, &mut contents).await;
            found = text.in_record(record, &contents)?;
        }
        let mut cells = vec![Cell::Null; self.columns().len()];
        if !cells.is_empty() {
            cells =
                self.decoding.in_time(self.search.select(&self.visit.decoder, record)).await.unwrap_or(cells);
        }
        Some(Match { contents, found, cells })
    }

    async fn meets_conditions(&self, record: &ConsumerRecord) -> bool {
        let Visit { decoder, query, .. } = self.visit;
        if let Some((view, keys)) = &self.numeric_keys {
            let shown = record.key().map(|key| view.show(key).0);
            let is_shown =
                matches!(shown, Some(Shown::Number(text)) if query.all("key").all(|key| key == text));
            if !is_shown && !keys.matches(decoder, record).await {
                return false;
            }
        }
        self.search.matches(decoder, record).await
    }

    pub fn notes(&self) -> Notes {
        let filter::Report { notes, is_incomplete, has_mistake, .. } = self.search.report();
        let mut texts = Vec::from_iter(notes.iter().map(|note| {
            note.trim_start_matches("the result is incomplete: ")
                .replace("use --filter", "use the filter box")
        }));
        let mut is_incomplete = is_incomplete || has_mistake;
        // The report covers conditions and columns, unless their evaluation timed out.
        let has_columns = !self.columns().is_empty();
        let affects_results =
            !self.texts.is_empty() || self.decoding.has_timed_out() && (self.has_conditions || has_columns);
        if let Some(remark) = self.decoding.remark().filter(|_| affects_results || !is_incomplete) {
            texts.push(remark);
            is_incomplete |= affects_results;
        }
        Notes { texts, is_incomplete }
    }

    /// The order in which a list shows records.
    pub fn direction(&self) -> Direction {
        let is_from_newest = self.visit.query.get("from").is_none_or(|from| from == "newest");
        if is_from_newest { Direction::Backward } else { Direction::Forward }
    }

    /// The offsets from the chosen start to the end of the topic. An end time does not limit them, because a record of its range may
    /// have arrived at any later time.
    pub async fn ranges(&self) -> Result<Ranges, Failure> {
        let query = &self.visit.query;
        let from = query.get("from").unwrap_or("newest");
        let (start, offset_min) = match from {
            "newest" | "start" | "time" => {
                (self.times.from_ms.map_or(Position::Beginning, Position::Timestamp), 0)
            }
            "offset" => {
                let offset = query.number("at")?.filter(|offset| *offset >= 0);
                (
                    Position::Beginning,
                    offset.ok_or_else(|| Failure::bad_request("Enter an offset of 0 or more."))?,
                )
            }
            _ => return Err(Failure::bad_request("The start must be newest, start, offset or time.")),
        };
        let mut ranges = self.reader.ranges(&self.partitions, start).await?;
        ranges.values_mut().for_each(|range| range.start = range.start.max(offset_min));
        Ok(ranges)
    }

    /// Ends the ranges at the first record after the end time if too many follow it, and reports that. Returns whether it did.
    pub async fn skip_late_records(&self, ranges: &mut Ranges) -> Result<bool, Failure> {
        let Some(end_ms) = self.times.to_ms else { return Ok(false) };
        let later = self.reader.ranges(&self.partitions, Position::Timestamp(end_ms)).await?;
        if offsets_count(&later) <= LATE_OFFSETS_MAX {
            return Ok(false);
        }
        omissions::report(format!(
            "records that arrived late may be missing, because the last {} records of the topic were not searched",
            count_text(offsets_count(&later))
        ));
        for (index, range) in ranges {
            range.end = later.get(index).map_or(range.end, |later| later.start.min(range.end));
        }
        Ok(true)
    }

    /// The parameter `cursor` of the page after this one. Partitions without a leader stay where they were.
    pub fn next_cursor(&self, left: &Ranges, direction: Direction) -> Result<String, Failure> {
        let mut left = left.clone();
        if !left.is_empty() {
            let mut unread: Ranges = self.leaderless.iter().map(|index| (*index, 0..i64::MAX)).collect();
            self.resume(&mut unread, direction)?;
            left.extend(unread.into_iter().filter(|(_, range)| !range.is_empty()));
        }
        Ok(cursor_after(&left, direction))
    }

    /// Narrows the ranges to what an earlier request has left, if there was one.
    pub fn resume(&self, ranges: &mut Ranges, direction: Direction) -> Result<(), Failure> {
        if let Some(cursor) = self.visit.query.get("cursor") {
            resume(ranges, &parse_cursor(cursor)?, direction);
        }
        Ok(())
    }
}

impl Notes {
    /// Reports the notes as omissions if the result is incomplete. Returns those that are left to be shown.
    pub fn report(self) -> Vec<String> {
        if !self.is_incomplete {
            return self.texts;
        }
        self.texts.iter().for_each(|text| omissions::report(text.trim_end_matches('.')));
        Vec::new()
    }
}

fn time_range(query: &Fields) -> Result<TimeRange, Failure> {
    let parse = |text: &str| {
        // As milliseconds, a short number would be a time in 1970. It is more likely an offset or a year.
        if text.len() < 8 && text.parse::<i64>().is_ok() {
            let text = format!("\"{text}\" is not a time. Enter a date or time, such as 2026-01-31 12:00.");
            return Err(Failure::bad_request(text));
        }
        parse_timestamp_in_utc(text).map_err(Failure::bad_request)
    };
    let from_ms = (query.text("from") == "time").then(|| parse(query.text("at").trim())).transpose()?;
    let to_ms = Some(query.text("until").trim()).filter(|text| !text.is_empty()).map(parse).transpose()?;
    if from_ms.zip(to_ms).is_some_and(|(from, to)| to <= from) {
        return Err(Failure::bad_request("The end time must be after the start time."));
    }
    Ok(TimeRange { from_ms, to_ms })
}

fn conditions<T>(
    query: &Fields,
    name: &str,
    parse: fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, Failure> {
    if query.all(name).count() > CONDITIONS_MAX {
        return Err(Failure::bad_request(format!("Use at most {CONDITIONS_MAX} filters of each kind.")));
    }
    let condition = |text| {
        parse(text)
            .map_err(|reason| Failure::bad_request(format!("The filter \"{text}\" is invalid: {reason}.")))
    };
    query.all(name).map(condition).collect()
}

pub(super) fn offsets_count(ranges: &Ranges) -> i64 {
    ranges.values().map(|range| range.end.saturating_sub(range.start).max(0)).fold(0, i64::saturating_add)
}

/// The parameter `cursor` of the page that reads what is `left`.
pub(super) fn cursor_after(left: &Ranges, direction: Direction) -> String {
    let is_forward = direction == Direction::Forward;
    write_cursor(
        &left
            .iter()
            .map(|(index, range)| (*index, if is_forward { range.start } else { range.end }))
            .collect(),
    )
}

pub(super) fn write_cursor(cursor: &Cursor) -> String {
    cursor.iter().map(|(index, offset)| format!("{index}-{offset}")).collect::<Vec<_>>().join(".")
}

pub(super) fn parse_cursor(text: &str) -> Result<Cursor, Failure> {
    let entry = |entry: &str| {
        let (index, offset) = entry.split_once('-')?;
        Some((index.parse().ok()?, offset.parse().ok().filter(|offset| *offset >= 0)?))
    };
    let cursor: Option<Cursor> = text.split_terminator('.').map(entry).collect();
    cursor
        .ok_or_else(|| Failure::bad_request("The cursor in this URL is invalid. Click Show to start again."))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_implausible_time_is_rejected() {
        let range = |query: &str| time_range(&Fields::parse(query.as_bytes())).ok();
        assert_eq!(
            range("at=x&until=1970-01-02"),
            Some(TimeRange { from_ms: None, to_ms: Some(86_400_000) })
        );
        for query in
            ["until=42", "from=time&at=1200", "until=soon", "from=time&at=2026-01-31&until=2026-01-31"]
        {
            assert_eq!(range(query), None, "{query}");
        }
    }

    #[test]
    fn the_next_page_reads_what_was_left() {
        for (direction, left) in [(Direction::Forward, 4..9), (Direction::Backward, 2..4)] {
            let cursor = cursor_after(&Ranges::from([(1, left.clone())]), direction);
            let mut ranges = Ranges::from([(0, 0..5), (1, 2..9)]);
            resume(&mut ranges, &parse_cursor(&cursor).ok().unwrap(), direction);
            assert_eq!(ranges, Ranges::from([(0, 0..0), (1, left)]));
        }
        assert!(["1", "1--2", "a-1", "1-2..3-4"].iter().all(|text| parse_cursor(text).is_err()));
    }
}
