//! Which records an address selects, and how it wants them shown: the same for a page, the live tail and an export.

use std::collections::BTreeMap;

use ottla_admin::filter::{Condition, Filter};
use ottla_admin::times::parse_timestamp_in_utc;
use ottla_client_sdk::{ConsumerRecord, Isolation, Position, Topic};

use super::chosen_partition;
use super::content::{Contents, Decoding};
use super::read::Reader;
use super::scan::{Direction, Ranges};
use super::search::{Found, Search};
use super::view::{Shown, Views};
use crate::page::Failure;
use crate::visit::{Fields, Visit};

/// How many partitions are read together. The address of the next page has an offset for each.
const PARTITIONS_MAX: usize = 1000;
/// Of each kind. Every record is checked against each.
const CONDITIONS_MAX: usize = 20;

/// Where reading continues, by partition.
pub(super) type Cursor = BTreeMap<i32, i64>;

pub(super) struct Selection<'a> {
    pub reader: Reader<'a>,
    /// The chosen ones that can be read.
    pub partitions: Vec<i32>,
    /// About the other partitions.
    pub warning: Option<String>,
    search: Search,
    filter: Filter,
    pub decoding: Decoding<'a>,
    query: &'a Fields,
}

impl<'a> Selection<'a> {
    pub fn of(visit: &'a Visit, topic: &'a Topic) -> Result<Selection<'a>, Failure> {
        let query = &visit.query;
        let chosen = chosen_partition(query, topic)?;
        let all = topic.partitions.iter().filter(|one| chosen.is_none_or(|index| index == one.index));
        let (mut partitions, mut leaderless, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        for partition in all.take(PARTITIONS_MAX) {
            match partition.leader {
                Some(_) => partitions.push(partition.index),
                None => leaderless.push(partition.index.to_string()),
            }
        }
        if chosen.is_none() && topic.partitions.len() > PARTITIONS_MAX {
            warnings.push(format!("Only the first {PARTITIONS_MAX} partitions are read. To read another partition, enter its number."));
        }
        if !leaderless.is_empty() {
            warnings.push(format!(
                "The results are incomplete because these partitions have no leader: {}.",
                leaderless.join(", ")
            ));
        }
        let isolation =
            if query.get("committed").is_some() { Isolation::Committed } else { Isolation::Uncommitted };
        Ok(Selection {
            reader: Reader { client: &visit.client, topic: &topic.name, isolation },
            partitions,
            warning: (!warnings.is_empty()).then(|| warnings.join(" ")),
            search: Search::new(query.text("search")),
            filter: Filter {
                keys: query.all("key").map(str::to_owned).collect(),
                headers: conditions(query, "header", Condition::of_header)?,
                fields: conditions(query, "where", Condition::of_field)?,
            },
            decoding: Decoding::new(visit, Views::of(query)?).for_filters(query),
            query,
        })
    }

    pub fn is_search(&self) -> bool {
        self.query.get("search").is_some() || !self.filter.is_empty()
    }

    /// `None` unless the record passes all filters and contains the search text.
    pub fn find(&self, record: &ConsumerRecord, contents: &Contents) -> Option<Found> {
        let (filter, Contents { key, value }) = (&self.filter, contents);
        let matches_as_number = |bytes| matches!(key.view().show(bytes).0, Shown::Number(text) if filter.matches_key(None, Some(&text)));
        let is_match = (filter.matches_key(record.key(), key.decoded.json())
            || record.key().is_some_and(matches_as_number))
            && filter.matches_headers(record)
            && filter.matches_value(record.value(), &value.decoded);
        is_match.then(|| self.search.in_record(record, contents))?
    }

    /// The offsets from the chosen start on, or what an earlier page has left of them.
    pub async fn ranges(&self) -> Result<(Ranges, Direction), Failure> {
        let query = self.query;
        let from = query.get("from").unwrap_or("newest");
        let direction = if from == "newest" { Direction::Backward } else { Direction::Forward };
        let (start, offset_min) = match from {
            "newest" | "start" => (Position::Beginning, 0),
            "time" => {
                let ms = parse_timestamp_in_utc(query.text("at")).map_err(Failure::bad_request)?;
                (Position::Timestamp(ms), 0)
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
        if let Some(cursor) = query.get("cursor") {
            resume(&mut ranges, &parse_cursor(cursor)?, direction);
        }
        Ok((ranges, direction))
    }
}

fn conditions(
    query: &Fields,
    name: &str,
    parse: fn(&str) -> Result<Condition, String>,
) -> Result<Vec<Condition>, Failure> {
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
