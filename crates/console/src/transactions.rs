//! The transactional ids and their latest transactions.

use axum::Router;
use axum::routing::get;
use maud::{Markup, html};
use ottla_client_sdk::DescribedTransaction;

use crate::format;
use crate::listing::Listing;
use crate::page::{self, Page, Section, Tone};
use crate::visit::Visit;

/// The most partitions that are named in a row.
const PARTITIONS_MAX: usize = 6;

pub(crate) fn routes() -> Router {
    Router::new().route("/transactions", get(list))
}

async fn list(visit: Visit) -> Page {
    let body = match visit.admin().list_transactions(&[]).await {
        Ok(transactions) => table(&visit, transactions),
        Err(error) => page::error(&error),
    };
    Page::new(Section::Transactions, "Transactions", body).subtitle(
        html! { "An open transaction holds back readers of committed records. The oldest comes first." },
    )
}

fn table(visit: &Visit, mut transactions: Vec<DescribedTransaction>) -> Markup {
    transactions.sort_by_key(|one| one.start_timestamp_ms.unwrap_or(i64::MAX));
    let listing =
        Listing::new(visit, &mut transactions.iter().map(|one| format!("{} {}", one.id, one.state)));
    let now_ms = format::now_ms();
    let rows = html! {
        @for index in listing.shown() {
            @let one = &transactions[*index];
            @let tone = match one.state.as_str() {
                "CompleteCommit" => Tone::Ok,
                _ if one.is_open() => Tone::Warn,
                _ => Tone::Neutral,
            };
            tr {
                td { (one.id) }
                td { (page::badge(tone, &one.state)) }
                td.num { (one.start_timestamp_ms.map_or(format::UNKNOWN.to_owned(), |ms| format::duration((now_ms - ms).max(0)))) }
                td.num { (format::duration(one.timeout.as_millis() as i64)) }
                td {
                    @for (index, place) in one.partitions.iter().take(PARTITIONS_MAX).enumerate() {
                        @if index > 0 { ", " }
                        (visit.topic_link(&place.topic)) "-" (place.partition)
                    }
                    @if one.partitions.len() > PARTITIONS_MAX {
                        span.muted { " and " (one.partitions.len() - PARTITIONS_MAX) " more" }
                    }
                }
                td.num { (one.producer_id) }
                td.num { (one.producer_epoch) }
                td.num { (one.coordinator) }
            }
        }
    };
    let headers = [
        "Transactional id",
        "State",
        "#Open for",
        "#Timeout",
        "Partitions",
        "#Producer",
        "#Epoch",
        "#Coordinator",
    ];
    listing.render(visit, "transactions", "Producers with a transactional.id appear here.", &headers, rows)
}
