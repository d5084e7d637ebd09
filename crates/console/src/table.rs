//! Tables whose headers sort them. The address holds the order, so it needs no script, and lasts across pages and refreshes.

use std::cmp::Reverse;

use maud::{Html, html};

use crate::page;
use crate::visit::Visit;

/// What a cell is sorted by.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Number(i64),
    Text(String),
    /// Comes last in both directions.
    Unknown,
}

impl From<i64> for Key {
    fn from(number: i64) -> Key {
        Key::Number(number)
    }
}

impl From<i32> for Key {
    fn from(number: i32) -> Key {
        Key::Number(number.into())
    }
}

/// Rates and shares, which are not negative.
impl From<f64> for Key {
    fn from(number: f64) -> Key {
        Key::Number((number * 1000.0) as i64)
    }
}

impl From<usize> for Key {
    fn from(count: usize) -> Key {
        Key::Number(count.try_into().unwrap_or(i64::MAX))
    }
}

/// Without regard to case, and with numbers by value: `node-9` comes before `Node-10`.
impl From<&str> for Key {
    fn from(text: &str) -> Key {
        let letters: Vec<char> = text.to_lowercase().chars().collect();
        let mut key = String::new();
        for run in letters.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
            if run[0].is_ascii_digit() {
                let digits = &run[run.iter().take_while(|digit| **digit == '0').count()..];
                // Of two numbers, the shorter is the smaller.
                key.extend(['0', u8::try_from(digits.len()).unwrap_or(u8::MAX).into()]);
                key.extend(digits);
            } else {
                key.extend(run);
            }
        }
        Key::Text(key)
    }
}

impl From<String> for Key {
    fn from(text: String) -> Key {
        text.as_str().into()
    }
}

impl<T: Into<Key>> From<Option<T>> for Key {
    fn from(value: Option<T>) -> Key {
        value.map_or(Key::Unknown, Into::into)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Order {
    column: usize,
    is_descending: bool,
}

impl Order {
    /// From a column's name, with a minus before it for the descending order.
    fn parse(text: &str, headers: &[&str]) -> Option<Order> {
        let name = text.strip_prefix('-').unwrap_or(text);
        let column = headers.iter().position(|header| !header.is_empty() && column_name(header) == name)?;
        Some(Order { column, is_descending: name != text })
    }

    /// Equal items keep their order.
    fn apply<T>(self, items: &mut [T], key: impl Fn(&T) -> Key) {
        if self.is_descending {
            items.sort_by_cached_key(|item| {
                let key = key(item);
                (key == Key::Unknown, Reverse(key))
            });
        } else {
            items.sort_by_cached_key(key);
        }
    }
}

/// A table of `N` columns. A header that begins with `#` is that of numbers; an empty one does not sort.
pub(crate) struct Table<'a, const N: usize> {
    pub visit: &'a Visit,
    /// Empty for the main table of a page, which is the one that has pages.
    name: &'a str,
    /// Of its element, to which the browser scrolls after sorting.
    id: Option<&'a str>,
    headers: [&'a str; N],
    minor: &'a [&'a str],
    order: Option<Order>,
}

impl<'a, const N: usize> Table<'a, N> {
    pub fn new(visit: &'a Visit, headers: [&'a str; N]) -> Self {
        Table::named(visit, "", headers)
    }

    /// A further table of a page. The name is also its `id`.
    pub fn named(visit: &'a Visit, name: &'a str, headers: [&'a str; N]) -> Self {
        let order = Order::parse(visit.query.text(&parameter(name)), &headers);
        Table { visit, name, id: Some(name).filter(|name| !name.is_empty()), headers, minor: &[], order }
    }

    /// For a main table that is far down on its page.
    pub fn at(self, id: &'a str) -> Self {
        Table { id: Some(id), ..self }
    }

    /// The columns that a phone leaves out. Their cells need the class `minor`.
    pub fn minor(self, minor: &'a [&'a str]) -> Self {
        Table { minor, ..self }
    }

    pub fn is_sorted_by(&self, headers: &[&str]) -> bool {
        self.order.is_some_and(|order| headers.contains(&self.headers[order.column]))
    }

    /// `keys` has one for each column. Until the visitor chooses a column, the items stay as they are.
    pub fn sort<T>(&self, items: &mut [T], keys: impl Fn(&T) -> [Key; N]) {
        if let Some(order) = self.order {
            order.apply(items, |item| std::mem::replace(&mut keys(item)[order.column], Key::Unknown));
        }
    }

    pub fn render(&self, rows: Html) -> Html {
        let headers = html! { @for column in 0..N { (self.header(column)) } };
        page::table_of(self.id, headers, rows)
    }

    /// Sorts by a column that the user has added, if the URL has its `name` as the order.
    pub fn sort_by_extra<T>(&self, name: &str, items: &mut [T], key: impl Fn(&T) -> Key) {
        if let Some(is_descending) = self.extra_direction(name) {
            Order { column: N, is_descending }.apply(items, key);
        }
    }

    /// The header of a column that the user has added.
    pub fn extra_header(&self, name: &str, label: &str, is_numeric: bool) -> Html {
        self.header_cell(name, label, is_numeric, self.extra_direction(name))
    }

    fn extra_direction(&self, name: &str) -> Option<bool> {
        let order = self.visit.query.text(&parameter(self.name));
        (order.strip_prefix('-').unwrap_or(order) == name).then_some(order != name)
    }

    pub fn header(&self, column: usize) -> Html {
        let header = self.headers[column];
        let now = self.order.filter(|order| order.column == column).map(|order| order.is_descending);
        self.header_cell(&column_name(header), header.trim_start_matches('#'), header.starts_with('#'), now)
    }

    /// `now` is whether the order is descending, if the table is sorted by this column.
    fn header_cell(&self, name: &str, label: &str, is_numeric: bool, now: Option<bool>) -> Html {
        let is_minor = self.minor.iter().any(|header| column_name(header) == name);
        // Of numbers, the largest are wanted first.
        let sign = if now.map_or(is_numeric, |is_descending| !is_descending) { "-" } else { "" };
        let (parameter, order) = (parameter(self.name), format!("{sign}{name}"));
        let link = match self.name {
            "" => self.visit.link_with(&[(&parameter, &order), ("page", "")]),
            _ => self.visit.link_with(&[(&parameter, &order)]),
        };
        let direction = now.map(|is_descending| if is_descending { "descending" } else { "ascending" });
        html! {
            th.num[is_numeric].minor[is_minor] scope="col" aria-sort=[direction] {
                @if !label.is_empty() { a.sort href={ (link) @if let Some(id) = self.id { "#" (id) } } { (label) } }
            }
        }
    }
}

fn parameter(table: &str) -> String {
    if table.is_empty() { "sort".to_owned() } else { format!("sort-{table}") }
}

fn column_name(header: &str) -> String {
    header.trim_start_matches('#').to_lowercase().replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted<T: Copy + Into<Key>, const N: usize>(order: &str, mut items: [T; N]) -> [T; N] {
        Order::parse(order, &["#End offset"]).unwrap().apply(&mut items, |item| (*item).into());
        items
    }

    #[test]
    fn what_is_unknown_comes_last_in_both_directions() {
        let items = [Some(900_i64), None, Some(-1), Some(10_000)];
        assert_eq!(sorted("end-offset", items), [Some(-1), Some(900), Some(10_000), None]);
        assert_eq!(sorted("-end-offset", items), [Some(10_000), Some(900), Some(-1), None]);
    }

    #[test]
    fn numbers_in_names_count_by_value() {
        assert_eq!(
            sorted("end-offset", ["b", "A10", "a9.10", "a", "a009.2", "", "a0"]),
            ["", "a", "a0", "a009.2", "a9.10", "A10", "b"]
        );
    }

    #[test]
    fn an_address_that_names_no_column_sorts_nothing() {
        for text in ["", "-", "size", "--name"] {
            assert_eq!(Order::parse(text, &["Name", ""]), None, "{text}");
        }
    }
}
