//! The transactional ids and their latest transactions.

use std::collections::BTreeMap;

use axum::Router;
use axum::routing::get;
use maud::{Html, html};
use ottla_admin::times;
use ottla_admin::units::duration_text;
use ottla_client_sdk::{DescribedTransaction, Error, ListedTransaction};

use crate::format;
use crate::listing::Listing;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::table::Table;
use crate::visit::Visit;

/// The most partitions that are named in a row.
const PARTITIONS_MAX: usize = 6;
/// The most that are described in order to sort them.
const DESCRIBED_MAX: usize = 10_000;
const HEADERS: [&str; 8] = [
    "Transactional id",
    "State",
    "#Open for",
    "#Timeout",
    "Partitions",
    "#Producer",
    "#Epoch",
    "#Coordinator",
];

pub(crate) fn routes() -> Router {
    Router::new().route("/transactions", get(list))
}

async fn list(visit: Visit) -> Page {
    let body = visit.or_notice(load(&visit).await.map_err(Failure::from)).await;
    Page::new(Section::Transactions, "Transactions", body).subtitle(
        html! { "Open transactions block consumers that use read_committed. The oldest is listed first." },
    )
}

/// There may be millions of ids. Only the open ones are described, those that the order needs, and those on the page.
async fn load(visit: &Visit) -> Result<Html, Error> {
    let admin = visit.admin();
    let mut listed = admin.list_transactional_ids(&[]).await?;
    let open: Vec<_> = listed.iter().filter(|one| one.is_open()).cloned().collect();
    let mut described = by_id(admin.describe_transactions(&open).await?);
    listed.sort_by_cached_key(|one| {
        described.get(&one.id).and_then(|it| it.start_timestamp_ms).unwrap_or(i64::MAX)
    });
    let mut listing =
        Listing::new(Table::new(visit, HEADERS), listed, |one| format!("{} {}", one.id, one.state));
    if let Some(all) = listing.needs(&["#Timeout", "#Epoch"], DESCRIBED_MAX) {
        described.extend(by_id(admin.describe_transactions(all).await?));
    }
    listing.sort(|one| {
        let known = described.get(&one.id);
        [
            one.id.as_str().into(),
            one.state.as_str().into(),
            known.and_then(|known| known.start_timestamp_ms).map(i64::saturating_neg).into(),
            known.map(|known| known.timeout.as_millis() as i64).into(),
            known.and_then(|known| known.partitions.first()).map(ToString::to_string).into(),
            one.producer_id.into(),
            known.map(|known| i64::from(known.producer_epoch)).into(),
            one.coordinator.into(),
        ]
    });
    let missing = listing.shown().iter().filter(|one| !described.contains_key(&one.id));
    let missing: Vec<ListedTransaction> = missing.cloned().collect();
    described.extend(by_id(admin.describe_transactions(&missing).await?));
    let shown: Vec<_> = listing.shown().iter().filter_map(|one| described.remove(&one.id)).collect();
    Ok(listing.render("transactions", "Producers with a transactional.id appear here.", rows(visit, &shown)))
}

fn by_id(transactions: Vec<DescribedTransaction>) -> BTreeMap<String, DescribedTransaction> {
    transactions.into_iter().map(|one| (one.id.clone(), one)).collect()
}

fn rows(visit: &Visit, shown: &[DescribedTransaction]) -> Html {
    let now_ms = times::now_ms();
    html! {
        @for one in shown {
            @let tone = match one.state.as_str() {
                "CompleteCommit" => Tone::Ok,
                _ if one.is_open() => Tone::Warn,
                _ => Tone::Neutral,
            };
            tr {
                td { (one.id) }
                td { (page::badge(tone, &one.state)) }
                td.num { (one.start_timestamp_ms.map_or(format::UNKNOWN.to_owned(), |ms| duration_text((now_ms - ms).max(0)))) }
                td.num { (duration_text(one.timeout.as_millis() as i64)) }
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
                td.num { (visit.broker_link(one.coordinator)) }
            }
        }
    }
}
