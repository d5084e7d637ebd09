//! Fields of records as columns: which ones a URL selects, which ones can be picked, and their cells.

use maud::{Html, html};
use ottla_admin::filter::{Cell, Path};
use ottla_admin::schemas::typed::Timestamp;

use super::payload;
use super::view::View;
use crate::page::Failure;
use crate::table::Key;
use crate::visit::Fields;

const COLUMNS_MAX: usize = 30;
/// The number of records whose fields the column menu offers.
const SAMPLED_RECORDS_MAX: usize = 20;
const OFFERED_FIELDS_MAX: usize = 200;

/// The columns of a URL, without duplicates.
pub(super) fn selected(query: &Fields) -> Result<Vec<Path>, Failure> {
    let mut columns: Vec<Path> = Vec::new();
    for text in query.all("column") {
        let paths = Path::parse_list(text).map_err(|error| {
            Failure::bad_request(format!(
                "The column \"{text}\" is invalid at position {}: {}.",
                error.position, error.message
            ))
        })?;
        for path in paths {
            if columns.iter().all(|known| known.to_string() != path.to_string()) {
                columns.push(path);
            }
        }
        if columns.len() > COLUMNS_MAX {
            return Err(Failure::bad_request(format!("Select at most {COLUMNS_MAX} columns.")));
        }
    }
    Ok(columns)
}

/// The fields of the first records that a page has read, each with an example unless it was always null.
#[derive(Default)]
pub(super) struct Sample {
    records_count: usize,
    fields: Vec<(String, Option<Html>)>,
}

impl Sample {
    pub fn is_full(&self) -> bool {
        self.records_count >= SAMPLED_RECORDS_MAX
    }

    pub fn add(&mut self, fields: Vec<(Path, Cell)>) {
        self.records_count += 1;
        for (path, cell) in fields {
            let (path, example) = (path.to_string(), || (cell != Cell::Null).then(|| preview(&cell)));
            match self.fields.iter().position(|(known, _)| *known == path) {
                Some(index) if self.fields[index].1.is_none() => self.fields[index].1 = example(),
                None if self.fields.len() < OFFERED_FIELDS_MAX => self.fields.push((path, example())),
                _ => {}
            }
        }
    }

    /// The controls of the column menu. Selected columns come first, which preserves their order.
    pub fn picker(&self, query: &Fields) -> Html {
        let selected: Vec<String> = match selected(query) {
            Ok(paths) => paths.iter().map(Path::to_string).collect(),
            Err(_) => query.all("column").map(str::to_owned).collect(),
        };
        let paths = || self.fields.iter().map(|(path, _)| path);
        // An object is listed as a field by the records in which it is null.
        let is_parent =
            |path: &str| paths().any(|one| one.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')));
        let others = paths().filter(|path| !selected.contains(path) && !is_parent(path));
        let example = |path: &String| self.fields.iter().find(|(known, _)| known == path)?.1.as_ref();
        html! {
            div.column-choices {
                @for path in selected.iter().chain(others) {
                    label {
                        input type="checkbox" name="column" value=(path) aria-label=(path) checked[selected.contains(path)];
                        span.mono.clip title=(path) { (path) }
                        span.muted.clip { @if let Some(example) = example(path) { (example) } }
                    }
                }
            }
            input type="text" name="column" aria-label="Another field" placeholder="Another field, such as headers.tenant"
                autocapitalize="none" spellcheck="false";
        }
    }
}

/// A field's value in one short line. Timestamps stay in UTC, which is also the zone of times in a condition.
pub(super) fn preview(cell: &Cell) -> Html {
    let shown = |text: &str, view| payload::preview(Some(text.as_bytes()), view, None);
    let content = match cell {
        Cell::Null => payload::absent(None),
        Cell::Time(time) => html! { (time.replace('T', " ").replace('Z', " UTC")) },
        Cell::Json(json) => shown(json, View::Auto),
        Cell::Number(_) | Cell::Bool(_) | Cell::Text(_) => shown(cell.text(), View::Text),
    };
    html! { bdi dir="ltr" { (content) } }
}

/// The sort key of a cell.
pub(super) fn order(cell: &Cell) -> Key {
    let by_text = || payload::order(Some(cell.text().as_bytes()), View::Text);
    match cell {
        Cell::Null => Key::Unknown,
        Cell::Number(text) => {
            // The integer distinguishes large ids that round to the same float.
            let ranks = [text.parse().map_or(0, payload::float_rank), text.parse().unwrap_or(0)];
            Key::Text(ranks.map(|rank| format!("{:020}", rank.abs_diff(i64::MIN))).concat())
        }
        Cell::Time(text) => {
            Timestamp::parse(text).and_then(|time| time.micros()).map_or_else(by_text, Key::Number)
        }
        Cell::Bool(_) | Cell::Text(_) | Cell::Json(_) => by_text(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_sorted_by_value() {
        let numbers = ["-10", "-2.5", "0", "9.50", "10", "1e3", "9007199254740992", "9007199254740993"];
        assert!(numbers.map(|text| order(&Cell::Number(text.to_owned()))).is_sorted_by(|a, b| a < b));
        let times = ["1969-12-31T00:00:00Z", "2026-01-31T12:00:00Z", "2026-01-31T12:00:00.500Z"];
        assert!(times.map(|text| order(&Cell::Time(text.to_owned()))).is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn columns_are_unique_and_limited() {
        let count = |query: &str| selected(&Fields::parse(query.as_bytes())).ok().map(|paths| paths.len());
        assert_eq!(count("column=a,b.c&column=&column=a"), Some(2));
        assert_eq!(count("column=a..b"), None);
        assert_eq!(count(&(0..=COLUMNS_MAX).map(|n| format!("column=f{n}&")).collect::<String>()), None);
    }
}
