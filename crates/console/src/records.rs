//! The pages about a topic's records.

mod budget;
mod change_event;
mod columns;
mod content;
mod controls;
pub(crate) mod dead_letters;
mod draft;
mod encoding;
mod export;
mod filter_box;
mod list;
mod payload;
mod read;
mod rows;
mod scan;
mod search;
mod selection;
mod send;
mod single;
mod standing;
mod tail;
mod view;
mod window;

use axum::Router;
use axum::routing::{get, post};
use maud::{Html, html};
use ottla_admin::units::count_text;
use ottla_client_sdk::Topic;

pub use self::budget::within_budget;
pub(crate) use self::payload::{highlighted, plain_text};
pub(crate) use self::single::next_committed;
use crate::page::Failure;
use crate::visit::{Fields, Visit};

/// The parameter that asks for the records of open and aborted transactions, too.
const UNCOMMITTED: &str = "uncommitted";
/// The parameters that select the records and columns of a list, except for the cursor.
const SELECTING: [&str; 14] = [
    "topic",
    "from",
    "at",
    "until",
    "partition",
    "filter",
    "search",
    "key",
    "header",
    "where",
    UNCOMMITTED,
    "column",
    "key_as",
    "value_as",
];

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/records", get(list::show))
        .route("/records/tail", get(list::tail))
        // Its rows, with their relative links, become part of the tail's page: both paths must have the same depth.
        .route("/records/new", get(tail::news))
        .route("/records/export", get(export::download))
        .route("/records/send", get(send::show).post(send::send))
        .route("/record", get(single::show))
        .route("/record/next", get(single::show_next))
        .route("/record/download", get(single::download))
        .route("/record/send", post(send::again))
}

/// The partition that a form names, if any.
pub(crate) fn chosen_partition(fields: &Fields, topic: &Topic) -> Result<Option<i32>, Failure> {
    let Some(index) = fields.number("partition")? else { return Ok(None) };
    let known = i32::try_from(index).ok().filter(|index| topic.partition(*index).is_some());
    known.map(Some).ok_or_else(|| {
        let last = topic.partitions_count() - 1;
        Failure::bad_request(format!("Partition {index} does not exist. Choose one from 0 to {last}."))
    })
}

/// The control for [`chosen_partition`]; `otherwise` says what happens without a choice.
pub(crate) fn partition_input(fields: &Fields, topic: &Topic, otherwise: &str) -> Html {
    html! {
        input.narrow type="number" name="partition" min="0" max=(topic.partitions_count() - 1)
            placeholder=(otherwise) value=(fields.text("partition"));
    }
}

/// A link to a page that selects the same records and columns as this list.
pub(crate) fn selecting_link(visit: &Visit, path: &str, more: &[(&str, &str)]) -> String {
    let kept = visit.query.pairs().filter(|(name, value)| SELECTING.contains(name) && !value.is_empty());
    visit.link(path, &kept.chain(more.iter().copied()).collect::<Vec<_>>())
}

/// A link to a page that shows records as this one does.
fn with_views(visit: &Visit, path: &str, query: &[(&str, &str)]) -> String {
    let is_view = |(name, _): &(&str, &str)| matches!(*name, "key_as" | "value_as" | "column" | UNCOMMITTED);
    let views = visit.query.pairs().filter(|pair| is_view(pair) && !pair.1.is_empty());
    let mut pairs: Vec<_> = views.chain(query.iter().copied()).collect();
    // The topic comes first, and an added column last.
    pairs.sort_by_key(is_view);
    visit.link(path, &pairs)
}

fn record_link(visit: &Visit, topic: &str, partition: i32, offset: i64) -> String {
    with_views(
        visit,
        "/record",
        &[("topic", topic), ("partition", &partition.to_string()), ("offset", &offset.to_string())],
    )
}

fn counted(count: usize, one: &str, many: &str) -> String {
    ottla_protocol::text::counted_as(count_text(count as i64), one, many)
}
