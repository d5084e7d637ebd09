//! Lists that are searched and shown page by page.

use maud::{Markup, html};

use crate::page::{self, Paging};
use crate::visit::Visit;

/// The items of a list that the visitor's search and page select.
pub(crate) struct Listing {
    total: usize,
    found: Vec<usize>,
    paging: Paging,
}

impl Listing {
    /// `texts` has what is searched, for each item.
    pub fn new(visit: &Visit, texts: &mut dyn Iterator<Item = String>) -> Listing {
        let search = visit.query.text("q").to_lowercase();
        let (mut total, mut found) = (0, Vec::new());
        for text in texts {
            if has_all_words(&text, &search) {
                found.push(total);
            }
            total += 1;
        }
        Listing { total, paging: Paging::new(visit, found.len()), found }
    }

    /// The indexes of the items on this page.
    pub fn shown(&self) -> &[usize] {
        self.paging.of(&self.found)
    }

    /// The search field and the table. `what` is the plural of the items, `hint` says how to get a first one.
    pub fn render(&self, visit: &Visit, what: &str, hint: &str, headers: &[&str], rows: Markup) -> Markup {
        let content = if self.total == 0 {
            page::empty(&format!("No {what}"), hint)
        } else if self.found.is_empty() {
            page::empty(&format!("No {what} match"), "Search for a part of a name.")
        } else {
            page::table(headers, rows)
        };
        html! {
            (page::search(visit, &format!("Search {what}")))
            (page::card("", content))
            (self.paging.links(visit))
        }
    }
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
