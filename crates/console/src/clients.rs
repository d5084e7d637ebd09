//! What clients write and read, and how they go about it.

use std::time::Duration;

use axum::Router;
use axum::routing::get;
use maud::{Html, html};
use ottla_admin::activity::{self, Activity, ClientActivity};
use ottla_admin::history::{ClientName, HOUR, History, Kind, Measure, Query, Subject};
use ottla_admin::refusals;
use ottla_admin::units::{bytes_text, compact_text, count_text, duration_text};

use crate::chart::{self, Unit};
use crate::curves::{self, Curves};
use crate::format;
use crate::listing::Listing;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::table::Table;
use crate::visit::Visit;

const REFRESH_SECONDS: u32 = 5;
/// The times that the list can be for: the word in the address, the label, and the length. The first is the default.
const WINDOWS: [(&str, &str, Duration); 3] = [
    ("", "Last minute", Duration::from_secs(60)),
    ("5m", "Last 5 minutes", Duration::from_secs(300)),
    ("1h", "Last hour", HOUR),
];
const HEADERS: [&str; 9] = [
    "Client",
    "#Records in",
    "#Bytes in",
    "#Records out",
    "#Bytes out",
    "#Per batch",
    "#Connections",
    "#Producer ids",
    "#Throttled",
];
const SUBJECT: &str = "client activity";

pub(crate) fn routes() -> Router {
    Router::new().route("/clients", get(list)).route("/client", get(show))
}

async fn list(visit: Visit) -> Page {
    let chosen = WINDOWS.into_iter().find(|(word, ..)| *word == visit.query.text("window"));
    let (.., window) = chosen.unwrap_or(WINDOWS[0]);
    let query = Query { kinds: &[Kind::Client], age_max: window, step: window / 12, ..Query::default() };
    let body = match History::ask(&visit.admin(), &query).await {
        Ok(Some(history)) => {
            let tabs = WINDOWS.map(|(word, label, length)| {
                (label, visit.link_with(&[("window", word), ("page", "")]), length == window)
            });
            html! {
                div #windows data-filtered { (page::tabs(&tabs)) }
                (table(&visit, activity::remembered_clients(&history, window)))
            }
        }
        Ok(None) => return Page::new(Section::Clients, "Clients", curves::only_ottla(SUBJECT)),
        Err(error) => html! { div.stack #clients data-live { (page::error(&error)) } },
    };
    let subtitle = html! { "All connections with the same client id, user and address count as one client." };
    Page::new(Section::Clients, "Clients", body).subtitle(subtitle).refresh(REFRESH_SECONDS)
}

fn table(visit: &Visit, Activity { mut rows, coverage }: Activity<ClientActivity>) -> Html {
    let bytes = |one: &ClientActivity| one.bytes_in_per_second + one.bytes_out_per_second;
    rows.sort_by(|a, b| bytes(b).total_cmp(&bytes(a)));
    let table =
        Table::new(visit, HEADERS).minor(&["#Bytes in", "#Bytes out", "#Connections", "#Producer ids"]);
    let mut listing = Listing::new(table, rows, |one| format!("{} {} {}", one.client_id, one.user, one.host));
    listing.sort(|one| {
        [
            one.client_id.as_str().into(),
            one.records_in_per_second.into(),
            one.bytes_in_per_second.into(),
            one.records_out_per_second.into(),
            one.bytes_out_per_second.into(),
            one.records_per_batch.into(),
            one.new_connections.into(),
            one.new_producer_ids.into(),
            one.throttled_share.into(),
        ]
    });
    let rows = html! {
        @for one in listing.shown() {
            @let link = visit.link("/client", &[("id", &one.client_id), ("user", &one.user), ("host", &one.host)]);
            tr {
                td { a href=(link) { (name(&one.client_id)) } div.muted.small { (refusals::origin(&one.host, Some(&one.user))) } }
                td.num { (format::records_rate(one.records_in_per_second)) }
                td.num.minor { (format::bytes_rate(one.bytes_in_per_second)) }
                td.num { (format::records_rate(one.records_out_per_second)) }
                td.num.minor { (format::bytes_rate(one.bytes_out_per_second)) }
                td.num { (one.records_per_batch.map_or(format::UNKNOWN.to_owned(), compact_text)) }
                td.num.minor { (count_text(one.new_connections)) }
                td.num.minor { (count_text(one.new_producer_ids)) }
                td.num {
                    @if one.throttled_share > 0.0 {
                        (page::badge(Tone::Warn, &format!("{} %", compact_text(one.throttled_share * 100.0))))
                    } @else { span.muted { "no" } }
                }
            }
        }
    };
    html! {
        (listing.search("clients"))
        div.stack #clients data-live {
            (listing.results("clients", "No client was active in this period.", rows))
            p.muted.small {
                "Over the last " (duration_text(coverage.window_ms / 1000 * 1000)) ". “In” is produced data and “out” is consumed data. "
                "“Per batch” is the average number of records in a produced batch. Only new connections and producer ids are counted. "
                "“Throttled” is the share of time that the client was delayed by quotas."
            }
        }
    }
}

async fn show(visit: Visit) -> Result<Page, Failure> {
    let [client_id, user, host] = ["id", "user", "host"].map(|key| visit.query.text(key).to_owned());
    let page = |body| {
        let page = Page::new(Section::Clients, name(&client_id), body)
            .parent("Clients", visit.link("/clients", &[]));
        page.subtitle(html! { "From " (refusals::origin(&host, Some(&user))) })
    };
    // Brokers cannot be asked for one client.
    let query = Query { kinds: &[Kind::Client], ..Query::default() };
    let Some(history) = curves::ask(&visit, query, usize::MAX).await? else {
        return Ok(page(curves::only_ottla(SUBJECT)));
    };
    let subject =
        Subject::Client(ClientName { client_id: client_id.clone(), user: user.clone(), host: host.clone() });
    let content = match history.series.contains_key(&subject) {
        true => charts(&history, &subject),
        false => {
            let hint = "The client was not active in this period, or it belongs to another user and you do not have the Describe permission on the cluster.";
            page::card("", page::empty("No data for this client", hint))
        }
    };
    let errors = visit.link("/errors", &[("q", format!("{client_id} {host}").trim())]);
    let page = page(html! { (curves::ranges(&visit)) div.stack #client data-live { (content) } });
    Ok(page.actions(html! { a.button href=(errors) { "Show errors" } }).refresh(REFRESH_SECONDS))
}

fn charts(history: &History, client: &Subject) -> Html {
    let curves = Curves::of(history, |subject| subject == client);
    let sum = |measure| history.sum(client, measure, HOUR).0;
    let per_batch = match sum(Measure::BatchesIn) {
        0 => format::UNKNOWN.to_owned(),
        batches => compact_text(sum(Measure::RecordsIn) as f64 / batches as f64),
    };
    let news =
        [curves.rate("Connections", Measure::Connections), curves.rate("Producer ids", Measure::ProducerIds)];
    html! {
        div.stats {
            (page::stat("Written", &bytes_text(sum(Measure::BytesIn))))
            (page::stat("Read", &bytes_text(sum(Measure::BytesOut))))
            (page::stat("Records per batch", &per_batch))
            (page::stat("New connections", &count_text(sum(Measure::Connections))))
            (page::stat("New producer ids", &count_text(sum(Measure::ProducerIds))))
            (page::stat("Throttled for", &duration_text(sum(Measure::ThrottledMs))))
        }
        div.grid {
            (curves.traffic())
            (chart::card("New connections and producer ids per minute", Unit::Count, &news.map(|series| series.times(60.0))))
            (chart::card("Throttled time per second", Unit::Millis, &[curves.rate("Throttled by quotas", Measure::ThrottledMs)]))
        }
        (curves.note())
    }
}

fn name(client_id: &str) -> &str {
    if client_id.is_empty() { "(no client id)" } else { client_id }
}
