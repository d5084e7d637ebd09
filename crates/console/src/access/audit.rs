//! The audit trail.

use std::time::Duration;

use maud::{Html, html};
use ottla_admin::audit::{self, Event, KINDS, Query};
use ottla_admin::times::parse_timestamp_in_utc;
use ottla_client_sdk::ErrorCode;

use super::text_field;
use crate::format;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::visit::{Fields, Visit};

const EVENTS_PER_PAGE: usize = 50;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);
/// A longer list of groups or resources is folded.
const UNFOLDED_MAX: usize = 3;

pub(super) async fn list(visit: Visit) -> Page {
    let results = visit.or_notice(results(&visit).await).await;
    Page::new(Section::Audit, "Audit trail", html! { (filters(&visit)) (results) })
        .subtitle(html! { "Changes to the cluster, denied requests and authentications, newest first." })
}

fn filters(visit: &Visit) -> Html {
    let typed = &visit.query;
    html! {
        form.toolbar.even method="get" action=(visit.link("/audit", &[])) {
            (text_field(typed, "Principal", "principal", "alice or Group:ops", false))
            (text_field(typed, "Resource", "resource", "Topic:orders", false))
            (page::field("Event", "", html! {
                select name="event" {
                    option value="" { "All" }
                    @for kind in KINDS { option selected[kind == typed.text("event")] { (kind) } }
                }
            }))
            (format::time_field("Since", "since", typed.text("since"), "7d or 2026-01-31"))
            (format::time_field("Until", "until", typed.text("until"), "2026-01-31 18:00"))
            button.primary { "Search" }
        }
    }
}

fn query(typed: &Fields) -> Result<Query, Failure> {
    let text = |name| typed.get(name).map(|text| text.trim().to_owned());
    let time = |name| typed.get(name).map(parse_timestamp_in_utc).transpose().map_err(Failure::bad_request);
    let query = Query {
        principal: text("principal"),
        resources: Vec::from_iter(text("resource")),
        kinds: Vec::from_iter(text("event")),
        since_ms: time("since")?,
        until_ms: time("until")?,
        before: typed.number("before")?.map(|ms| (ms, typed.text("id").to_owned())),
        count_max: Some(EVENTS_PER_PAGE),
    };
    if query.is_reversed() {
        return Err(Failure::bad_request("\"Since\" must not be later than \"Until\"."));
    }
    if typed.get("event").is_some_and(|kind| !KINDS.contains(&kind)) {
        return Err(Failure::bad_request("Choose the event from the list."));
    }
    Ok(query)
}

async fn results(visit: &Visit) -> Result<Html, Failure> {
    let query = query(&visit.query)?;
    let trail = match audit::search(&visit.client, &query, Some(SEARCH_TIME_MAX)).await {
        Ok(trail) => trail,
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            let hint = format!("Ottla brokers create it when they run with {}=true.", audit::SETTING);
            return Ok(page::card("", page::empty("This cluster has no audit topic", &hint)));
        }
        Err(error) => {
            return Ok(
                html! { (visit.error(&error).await) p.muted { "Note: " (audit::explain(&error)) "." } },
            );
        }
    };
    let headers = ["Time", "Event", "Principal", "Client", "Resources", "Result"];
    Ok(html! {
        @if trail.events.is_empty() {
            (page::card("", page::empty("No matching events", "")))
        } @else {
            (page::card("", page::table(&headers, html! { @for event in trail.events.iter().rev() { (row(visit, event)) } })))
        }
        @if query.before.is_some() || trail.older.is_some() {
            nav.paging aria-label="Pages" {
                span.muted { "This page shows only some of the matching events." }
                @if query.before.is_some() {
                    a.button.small href=(visit.link_with(&[("before", ""), ("id", "")])) { "Newest" }
                }
                @if let Some((ms, id)) = &trail.older {
                    a.button.small rel="next" href=(visit.link_with(&[("before", &ms.to_string()), ("id", id)])) { "Older" }
                }
            }
        }
    })
}

fn row(visit: &Visit, event: &Event) -> Html {
    let resources: Vec<String> = event.resources.iter().map(|resource| resource.label()).collect();
    html! {
        tr data-event=(event.event) {
            td.nowrap { (format::time(event.time_ms)) @if let Some(node) = event.node { div.muted.small { "node " (node) } } }
            td {
                (event.event) @if let Some(count) = event.count { span.muted.nowrap { " × " (count) } }
                @if let Some(api) = &event.api { div.muted.small { (api) } }
            }
            td {
                (filter_links(visit, "principal", event.principal.as_slice()))
                @if let Some(name) = &event.unmapped_name {
                    div.small { a href=(visit.link("/audit", &[("principal", name)])) { (name) } }
                }
                div.small { (filter_links(visit, "principal", &event.groups)) }
            }
            td {
                @if let Some(host) = &event.host { (host) }
                @if let Some(id) = &event.client_id { div.muted.small { (id) } }
            }
            td {
                (filter_links(visit, "resource", &resources))
                @if let Some(details) = &event.details { div.small { (details) } }
            }
            td { @if let Some(result) = &event.result { (page::badge(tone(result), result)) } }
        }
    }
}

fn tone(result: &str) -> Tone {
    match result {
        "OK" => Tone::Ok,
        "UNKNOWN" => Tone::Warn,
        _ => Tone::Bad,
    }
}

/// Each `TYPE:NAME` as a link to all of its events. A list may end with `and 12 more`.
fn filter_links(visit: &Visit, filter: &str, values: &[String]) -> Html {
    let links = |values: &[String]| {
        html! {
            @for value in values {
                div { @if value.contains(':') { a href=(visit.link("/audit", &[(filter, value)])) { (value) } } @else { (value) } }
            }
        }
    };
    let (shown, folded) = values.split_at(values.len().min(UNFOLDED_MAX));
    html! { (links(shown)) @if !folded.is_empty() { details { summary { (folded.len()) " more" } (links(folded)) } } }
}
