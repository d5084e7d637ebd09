//! The form above a list of records.

use maud::{Html, html};
use ottla_admin::filter::SyntaxError;
use ottla_client_sdk::Topic;

use super::columns::{self, Sample};
use super::selection::CONDITIONS_MAX;
use super::view::View;
use super::{UNCOMMITTED, filter_box, partition_input};
use crate::format;
use crate::icons::Icon;
use crate::page::{self, Tone};
use crate::visit::Visit;

const STARTS: [(&str, &str); 4] =
    [("newest", "Newest"), ("start", "Oldest"), ("offset", "Offset"), ("time", "Time")];
const VIEWS: [(&str, &str); 2] = [("key_as", "Key as"), ("value_as", "Value as")];
/// Filters that only links can set, with their labels. The form shows and keeps them until they are removed.
const LINKED_FILTERS: [(&str, &str); 4] =
    [("search", "Text"), ("key", "Key"), ("header", "Header"), ("where", "Field")];
const EXAMPLES: [(&str, &str); 7] = [
    ("timed out", "Text in the key, value or headers"),
    ("'retry=3'", "Text that looks like a condition"),
    ("status = 'PAID' and total > 100", "Fields of the value"),
    ("address.country in ('NO', 'SE')", "A nested field"),
    ("name like 'An%' or name is null", "A pattern, or a missing field"),
    ("key = 'k1' and headers.tenant = 'acme'", "The key and a header"),
    ("created >= '2026-01-31 12:00'", "A time, in UTC unless it has an offset"),
];

/// `actions` are buttons for the results.
pub(super) fn form(visit: &Visit, topic: &Topic, is_tail: bool, sample: &Sample, actions: Html) -> Html {
    let query = &visit.query;
    let input = query.get("filter").map_or_else(|| filter_box::for_text(query.text("search")), str::to_owned);
    let columns_label = match columns::selected(query).map_or(0, |columns| columns.len()) {
        0 => "Columns".to_owned(),
        count => format!("Columns: {count}"),
    };
    html! {
        form.record-filters method="get" action=(visit.link(&visit.path, &[])) {
            input type="hidden" name="topic" value=(topic.name.as_str());
            div.toolbar {
                (page::field("Filter", "", html! {
                    input type="search" name="filter" value=(input) placeholder="Text, or a condition such as status = 'PAID'"
                        autocapitalize="none" autocorrect="off" spellcheck="false" data-search;
                }))
                @if !is_tail {
                    (page::field("Start at", "", html! {
                        select name="from" { @for (value, label) in STARTS {
                            option value=(value) selected[query.text("from") == value] { (label) }
                        } }
                    }))
                    (format::time_field("Offset or time", "at", query.text("at"), "42 or 2026-01-31 12:00"))
                }
                @if !is_tail || query.get("until").is_some() {
                    (format::time_field("End time", "until", query.text("until"), "YYYY-MM-DD hh:mm"))
                }
                button.primary { (Icon::Search) "Show" }
            }
            div.row.record-menus {
                (menu(&columns_label, html! {
                    (sample.picker(query))
                    div.row {
                        button.primary { "Apply columns" }
                        @if query.all("column").next().is_some() {
                            a.button href=(visit.link_with(&[("column", "")])) { "Show whole values" }
                        }
                    }
                }))
                (options(visit, topic))
                (menu("Filter examples", html! {
                    dl.filter-examples { @for (example, meaning) in EXAMPLES { dt.muted { (meaning) } dd.mono { (example) } } }
                }))
                (linked_filters(visit))
                span.spacer {}
                div.row { (actions) }
            }
        }
    }
}

/// Marks the position of the error in the filter, and offers a text search instead.
pub(super) fn syntax_error(visit: &Visit, error: &SyntaxError) -> Html {
    let input = visit.query.text("filter").trim();
    let start = input.char_indices().nth(error.position.saturating_sub(1)).map_or(input.len(), |(at, _)| at);
    let (before, rest) = input.split_at(start);
    let (word, after) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
    let content = html! {
        div.filter-error role="alert" {
            p { strong { "Syntax error at position " (error.position) ": " } (error.message) }
            pre.code { (before) mark { @if word.is_empty() { " " } @else { (word) } } (after) }
            p { "Correct the condition, or " (text_search_link(visit)) "." }
        }
    };
    page::notice(Tone::Bad, content)
}

pub(super) fn text_search_link(visit: &Visit) -> Html {
    let input = filter_box::for_text(visit.query.text("filter").trim());
    html! { a href=(visit.link_with(&[("filter", &input), ("cursor", "")])) { "search for it as text" } }
}

fn menu(label: &str, content: Html) -> Html {
    html! { details.menu name="menu" { summary { (label) } div { (content) } } }
}

/// The menu's label lists the options that are set, because they affect the results while it is closed.
fn options(visit: &Visit, topic: &Topic) -> Html {
    let query = &visit.query;
    let mut set: Vec<String> = [("partition", "Partition")]
        .into_iter()
        .chain(VIEWS)
        .filter_map(|(name, label)| Some(format!("{} {}", label.to_lowercase(), query.get(name)?)))
        .collect();
    set.extend(query.get(UNCOMMITTED).map(|_| "with uncommitted records".to_owned()));
    let label = if set.is_empty() { "Options".to_owned() } else { format!("Options: {}", set.join(", ")) };
    let content = html! {
        div.toolbar {
            (page::field("Partition", "", partition_input(query, topic, "All")))
            @for (name, label) in VIEWS {
                (page::field(label, "", html! {
                    select name=(name) { @for (_, word, label) in View::ALL {
                        option value=(word) selected[query.text(name) == word] { (label) }
                    } }
                }))
            }
        }
        label.check title="Also shows the records of open and aborted transactions" {
            input type="checkbox" name=(UNCOMMITTED) checked[query.get(UNCOMMITTED).is_some()];
            "Include uncommitted records"
        }
        div.row { button.primary { "Apply options" } }
    };
    menu(&label, content)
}

fn linked_filters(visit: &Visit) -> Html {
    let query = &visit.query;
    // A text search is shown in the filter box if that is empty.
    let in_box = |name: &str| usize::from(name == "search" && query.get("filter").is_none());
    html! {
        @for (name, label) in LINKED_FILTERS {
            @for value in query.all(name).skip(in_box(name)).take(CONDITIONS_MAX + 1) {
                @let others: Vec<_> = query.pairs().filter(|pair| *pair != (name, value) && pair.0 != "cursor").collect();
                span.chip {
                    input type="hidden" name=(name) value=(value);
                    (label) span.mono.clip { (value) }
                    a href=(visit.link(&visit.path, &others)) aria-label={ "Remove the filter " (value) } { "×" }
                }
            }
        }
    }
}
