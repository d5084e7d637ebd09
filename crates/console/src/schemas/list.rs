//! The list of subjects.

use std::collections::BTreeSet;

use maud::{Html, html};
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::schemas::{RegistryError, Version};

use super::{register, subject_link, topic_of, type_label};
use crate::format::UNKNOWN;
use crate::icons::Icon;
use crate::listing::Listing;
use crate::page::{self, Failure, Page, Section};
use crate::table::Table;
use crate::visit::Visit;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let body = match visit.registry.latest_versions().await {
        Ok(versions) => table(&visit, versions).await,
        Err(RegistryError::Absent(_)) => return Ok(Page::new(Section::Schemas, "Schemas", absent())),
        Err(error) => return Err(error.into()),
    };
    let register = html! {
        @if !visit.read_only { a.button.primary href=(visit.link(register::PATH, &[])) { (Icon::Plus) "Register schema" } }
    };
    Ok(Page::new(Section::Schemas, "Schemas", body).actions(register))
}

async fn table(visit: &Visit, versions: Vec<Version>) -> Html {
    let topics = briefly(PATIENCE, visit.admin().list_topics()).await.unwrap_or_default();
    let topics: BTreeSet<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let topic = |one: &Version| topics.get(topic_of(&one.subject)?).copied();
    let table = Table::new(visit, ["Subject", "Format", "Topic", "#Version", "#Id"]).minor(&["Topic", "#Id"]);
    let mut listing =
        Listing::new(table, versions, |one| format!("{} {}", one.subject, type_label(one.source.kind)));
    listing.sort(|one| {
        [
            one.subject.as_str().into(),
            type_label(one.source.kind).into(),
            topic(one).into(),
            one.version.into(),
            one.id.into(),
        ]
    });
    let rows = html! {
        @for one in listing.shown() {
            tr {
                td { (subject_link(visit, &one.subject)) }
                td { (type_label(one.source.kind)) }
                td.minor { @if let Some(name) = topic(one) { (visit.topic_link(name)) } @else { span.muted { (UNKNOWN) } } }
                td.num { (one.version) }
                td.num.minor { (one.id) }
            }
        }
    };
    let hint = "No schemas are registered, or you do not have permission to read them.";
    listing.render("subjects", hint, rows)
}

fn absent() -> Html {
    page::card(
        "",
        html! {
            (page::empty("No schema registry", "With a schema registry, Avro, Protobuf and JSON Schema records can be shown, searched and sent as JSON."))
            p { "To enable the built-in registry, start the brokers with " code { "ottla.registry.listener=HOST:PORT" } "." }
            p { "To use an external registry, run " code { "ottla console --registry URL" } "." }
        },
    )
}
