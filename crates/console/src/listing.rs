//! Lists that are searched, sorted and shown page by page.

use maud::{Html, html};
use ottla_admin::omissions;
use ottla_admin::units::count_text;

use crate::page::{self, Paging};
use crate::table::{Key, Table};
use crate::visit::Visit;

/// The items of a list that the visitor's search selects.
pub(crate) struct Listing<'a, T, const N: usize> {
    table: Table<'a, N>,
    is_empty: bool,
    found: Vec<T>,
    paging: Paging,
    /// How many are sorted, if not all.
    sorted_max: Option<usize>,
}

impl<'a, T, const N: usize> Listing<'a, T, N> {
    /// `text` is what is searched of an item.
    pub fn new(table: Table<'a, N>, mut items: Vec<T>, text: impl Fn(&T) -> String) -> Self {
        let is_empty = items.is_empty();
        items.retain(|item| is_found(table.visit, &text(item)));
        Listing {
            paging: Paging::new(table.visit, items.len()),
            table,
            is_empty,
            found: items,
            sorted_max: None,
        }
    }

    /// For columns that have to be looked up. If the list is sorted by one of them, that is needed for these items, of all pages, before
    /// [`Listing::sort`]; otherwise afterwards, and only for those that are shown.
    pub fn needs(&mut self, headers: &[&str], items_max: usize) -> Option<&[T]> {
        if !self.table.is_sorted_by(headers) {
            return None;
        }
        self.sorted_max = Some(items_max).filter(|most| *most < self.found.len());
        Some(&self.found[..self.found.len().min(items_max)])
    }

    pub fn sort(&mut self, keys: impl Fn(&T) -> [Key; N]) {
        self.table.sort(&mut self.found, keys);
    }

    /// The items on this page.
    pub fn shown(&self) -> &[T] {
        self.paging.of(&self.found)
    }

    /// The search field and the table. `what` is the plural of the items, `hint` says how to get a first one.
    pub fn render(&self, what: &str, hint: &str, rows: Html) -> Html {
        html! { (self.search(what)) (self.results(what, hint, rows)) }
    }

    pub fn search(&self, what: &str) -> Html {
        page::search(self.table.visit, &format!("Search {what}"))
    }

    pub fn results(&self, what: &str, hint: &str, rows: Html) -> Html {
        if let Some(most) = self.sorted_max {
            omissions::report(format!(
                "only the first {} of {} {what} are sorted by this column; search to narrow the list",
                count_text(most as i64),
                count_text(self.found.len() as i64)
            ));
        }
        let content = if self.is_empty {
            page::empty(&format!("No {what}"), hint)
        } else if self.found.is_empty() {
            page::empty(&format!("No {what} match"), "Try a shorter or different search.")
        } else {
            self.table.render(rows)
        };
        html! {
            div.stack #found data-filtered {
                (page::card("", content))
                (self.paging.links(self.table.visit))
            }
        }
    }
}

/// Whether the visitor's search finds this text.
pub(crate) fn is_found(visit: &Visit, text: &str) -> bool {
    visit.query.get("q").is_none_or(|search| has_all_words(text, &search.to_lowercase()))
}

/// `search` is in lower case.
fn has_all_words(text: &str, search: &str) -> bool {
    let text = text.to_lowercase();
    search.split_whitespace().all(|word| text.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_needs_all_words_in_any_order_and_case() {
        assert!(has_all_words("User:Alice may READ topic orders", " orders  alice"));
        assert!(has_all_words("anything", ""));
        assert!(!has_all_words("User:Alice may READ topic orders", "alice write"));
    }
}
