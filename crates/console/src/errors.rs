//! The errors that brokers have answered.

use axum::Router;
use axum::routing::get;
use maud::{Html, html};
use ottla_admin::refusals::{self, Refusals};
use ottla_admin::times::ago;
use ottla_admin::units::count_text;
use ottla_client_sdk::{Error, ErrorFilter, RememberedError};

use crate::format;
use crate::listing::Listing;
use crate::page::{self, Page, Section, Tone};
use crate::table::{Key, Table};
use crate::visit::Visit;
use crate::why::with_code;

pub(crate) const HEADERS: [&str; 5] = ["Error", "Client", "Request", "#Count", "#Last"];
const REFRESH_SECONDS: u32 = 5;

pub(crate) fn routes() -> Router {
    Router::new().route("/errors", get(list))
}

async fn list(visit: Visit) -> Page {
    let body = match refusals::list(&visit.admin(), &ErrorFilter::default()).await {
        Ok(listed) => table(&visit, listed),
        Err(Error::Unsupported { .. }) => page::card(
            "",
            page::empty("Not available on this cluster", "Kafka does not keep a list of recent errors."),
        ),
        Err(error) => html! { div.stack #errors data-live { (page::error(&error)) } },
    };
    let subtitle = html! { "Errors returned to clients since the brokers started. Transient errors are listed only if they persist." };
    Page::new(Section::Errors, "Errors", body).subtitle(subtitle).refresh(REFRESH_SECONDS)
}

fn table(visit: &Visit, listed: Refusals<RememberedError>) -> Html {
    listed.gaps.iter().for_each(ottla_admin::omissions::report);
    let mut listing = Listing::new(Table::new(visit, HEADERS), listed.entries, |one| {
        let (always, maybe) = refusals::identity(one);
        let texts: Vec<String> = always.into_iter().chain(maybe.into_iter().flatten()).collect();
        format!("{} {}", texts.join(" "), one.reason)
    });
    listing.sort(keys);
    let rows = html! { @for one in listing.shown() { (row(visit, one, None)) } };
    html! {
        (listing.search("errors"))
        div.stack #errors data-live {
            (listing.results("errors", "The brokers have not reported any failed requests.", rows))
        }
    }
}

fn count(one: &RememberedError) -> i64 {
    one.count.try_into().unwrap_or(i64::MAX)
}

pub(crate) fn keys(one: &RememberedError) -> [Key; 5] {
    [
        one.error.as_str().into(),
        one.client_id.as_str().into(),
        one.api.as_deref().into(),
        count(one).into(),
        one.last_timestamp_ms.into(),
    ]
}

/// A row under [`HEADERS`].
pub(crate) fn row(visit: &Visit, one: &RememberedError, doubt: Option<&str>) -> Html {
    let tone = if refusals::is_recent(one) { Tone::Bad } else { Tone::Neutral };
    html! {
        tr data-error=(one.error) {
            td { (page::badge(tone, &one.error)) div.small { (one.reason) } }
            td {
                (one.client_id)
                div.muted.small { (refusals::origin(&one.host, one.user.as_deref())) @if let Some(doubt) = doubt { "; " (doubt) } }
            }
            td {
                (one.api.as_deref().unwrap_or("connection"))
                @if let Some(topic) = &one.topic {
                    div.small { "topic " a href=(visit.link("/topic/why", &[("name", topic)])) { (topic) } }
                }
                @if let Some(group) = &one.group { div.small { "group " (visit.group_link(group)) } }
                @if let Some(id) = &one.transactional_id { div.small { "transactional id " (id) } }
            }
            td.num { (count_text(count(one))) }
            td.num { (ago(one.last_timestamp_ms)) div.muted.small { "first " (format::short_time(one.first_timestamp_ms)) } }
        }
    }
}

/// Why there may be more errors.
pub(crate) fn gaps(gaps: &[String]) -> Html {
    html! { @if !gaps.is_empty() { p.muted.small { "Note: " (with_code(&gaps.join("; "))) "." } } }
}
