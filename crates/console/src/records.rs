//! The pages about a topic's records.

mod list;
mod payload;
mod read;
mod scan;
mod send;
mod single;

use axum::Router;
use axum::routing::get;
use maud::{Markup, html};
use ottla_client_sdk::Topic;

use crate::page::Failure;
use crate::visit::Fields;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/records", get(list::show))
        .route("/records/tail", get(list::tail))
        // Its rows, with their relative links, become part of the tail's page: both paths must have the same depth.
        .route("/records/new", get(list::news))
        .route("/records/send", get(send::show).post(send::send))
        .route("/record", get(single::show))
        .route("/record/download", get(single::download))
}

/// The partition that a form names, if any.
fn chosen_partition(fields: &Fields, topic: &Topic) -> Result<Option<i32>, Failure> {
    let Some(index) = fields.number("partition")? else { return Ok(None) };
    let known = i32::try_from(index).ok().filter(|index| topic.partition(*index).is_some());
    known.map(Some).ok_or_else(|| {
        let last = topic.partitions_count() - 1;
        Failure::bad_request(format!("There is no partition {index}. Choose one from 0 to {last}."))
    })
}

/// The control for [`chosen_partition`]; `otherwise` says what happens without a choice.
fn partition_input(fields: &Fields, topic: &Topic, otherwise: &str) -> Markup {
    html! {
        input.narrow type="number" name="partition" min="0" max=(topic.partitions_count() - 1)
            placeholder=(otherwise) value=(fields.text("partition"));
    }
}

