//! What the topics cost in a cloud, and what would lower that.

use axum::Router;
use axum::routing::get;
use maud::{Html, html};
use ottla_admin::cost::{Cost, Prices, TopicCost, dollars_text};
use ottla_admin::refusals;
use ottla_admin::units::{bytes_text, compact_text};

use crate::format::{self, UNKNOWN};
use crate::listing::Listing;
use crate::page::{self, Failure, Page, Section};
use crate::table::Table;
use crate::visit::Visit;
use crate::why::with_code;

const HEADERS: [&str; 11] = [
    "Topic",
    "#In",
    "#Out",
    "#Producers",
    "#Replication",
    "#Consumers",
    "#Relayed",
    "#Disks",
    "#Bucket",
    "#Requests",
    "#Per month",
];
/// The most topics of a remedy, and the most clients, that are shown.
const ROWS_MAX: usize = 20;

pub(crate) fn routes() -> Router {
    Router::new().route("/cost", get(show))
}

async fn show(visit: Visit) -> Result<Page, Failure> {
    let cost = Cost::ask(&visit.client, Prices::AWS, None).await?;
    let total = &cost.total;
    let priced = |dollars, amount: Option<f64>| amount.map_or(UNKNOWN.to_owned(), |_| dollars_text(dollars));
    let body = html! {
        div.stats {
            (page::stat("Total per month", &dollars_text(total.dollars)))
            (page::stat("Between zones", &priced(total.traffic_dollars, total.replication_bytes_per_second)))
            (page::stat("Disks", &priced(total.disk_dollars, total.disk_bytes)))
            (page::stat("Bucket", &priced(total.bucket_dollars, total.bucket_bytes)))
            (page::stat("Requests", &priced(total.request_dollars, total.requests_per_second)))
        }
        @for note in &cost.notes { p.muted { (with_code(note)) } }
        (topics(&visit, &cost))
        p.muted.small {
            "“Producers”, “Replication” and “Consumers” are the traffic between zones. “Relayed” has gone through the bucket instead. "
            (Prices::AWS.text()) " The command " code { "ottla cost" } " accepts other prices."
        }
        (savings(&visit, &cost))
        (clients(&visit, &cost))
    };
    let subtitle = html! { "An estimate from the list prices of AWS." };
    Ok(Page::new(Section::Cost, "Cost", body).subtitle(subtitle))
}

fn topics(visit: &Visit, cost: &Cost) -> Html {
    let table = Table::new(visit, HEADERS).minor(&HEADERS[1..10]);
    let mut listing = Listing::new(table, cost.topics.iter().collect(), |one| one.topic.clone());
    let rates = |one: &TopicCost| {
        [
            one.bytes_in_per_second,
            one.bytes_out_per_second,
            one.producers_bytes_per_second,
            one.replication_bytes_per_second,
            one.consumers_bytes_per_second,
            one.relayed_bytes_per_second,
        ]
    };
    listing.sort(|one| {
        let others = [one.disk_bytes, one.bucket_bytes, one.requests_per_second, Some(one.dollars)];
        let numbers = [&rates(one)[..], &others].concat();
        std::array::from_fn(
            |column| if column == 0 { one.topic.as_str().into() } else { numbers[column - 1].into() },
        )
    });
    let rows = html! {
        @for one in listing.shown() {
            tr {
                td { @if one.topic.is_empty() { span.muted { "(other)" } } @else { (visit.topic_link(&one.topic)) } }
                @for rate in rates(one) {
                    td.num.minor { @if let Some(rate) = rate { (format::bytes_rate(rate)) } @else { (UNKNOWN) } }
                }
                @for bytes in [one.disk_bytes, one.bucket_bytes] {
                    td.num.minor { (bytes.map_or(UNKNOWN.to_owned(), |bytes| bytes_text(bytes as i64))) }
                }
                td.num.minor { (one.requests_per_second.map_or(UNKNOWN.to_owned(), |rate| compact_text(rate) + "/s")) }
                td.num { (dollars_text(one.dollars)) }
            }
        }
    };
    listing.render("topics", "", rows)
}

fn savings(visit: &Visit, cost: &Cost) -> Html {
    html! {
        @for (remedy, dollars) in cost.remedies() {
            @let savings: Vec<_> = cost.savings.iter().filter(|it| it.remedy == remedy).collect();
            @let rows = html! {
                @for one in savings.iter().take(ROWS_MAX) {
                    tr { td { (visit.topic_link(&one.topic)) } td.num { (dollars_text(one.dollars)) } }
                }
            };
            @let title = format!("Save about {} a month: {}", dollars_text(dollars), remedy.name().replace('-', " "));
            (page::card(&title, html! {
                p { (with_code(remedy.advice())) }
                (page::table(&["Topic", "#Saving per month"], rows))
                (more(savings.len()))
            }))
        }
    }
}

fn clients(visit: &Visit, cost: &Cost) -> Html {
    let rows = html! {
        @for one in cost.clients.iter().take(ROWS_MAX) {
            tr {
                td { (one.client_id) div.muted.small { (refusals::origin(&one.host, Some(&one.user))) } }
                td { (visit.topic_link(&one.topic)) }
                td { (one.cause) }
                td { (one.zone.as_deref().unwrap_or(UNKNOWN)) }
                td { (one.problem.replace('-', " ")) }
                td.num { (dollars_text(one.dollars)) }
            }
        }
    };
    let table = page::table(&["Client", "Topic", "Cause", "Zone", "Problem", "#Per month"], rows);
    html! {
        @if !cost.clients.is_empty() {
            (page::card("Clients that read across zones, or whose zone is unknown", html! { (table) (more(cost.clients.len())) }))
        }
    }
}

fn more(count: usize) -> Html {
    html! {
        @if count > ROWS_MAX {
            p.muted.small { "The first " (ROWS_MAX) " of " (count) ". " code { "ottla cost --output json" } " lists all." }
        }
    }
}
