//! The pages about topics, and what they share with those about records.

mod create;
mod figures;
mod list;
mod partitions;
mod settings;

use axum::Router;
use axum::routing::{get, post};
use maud::{Markup, html};
use ottla_admin::health::Trouble;
use ottla_client_sdk::{Partition, Topic};

use crate::page::{self, Failure, Page, Section, Tone};
use crate::visit::{Fields, Visit};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/topics", get(list::show))
        .route("/topics/new", get(create::show).post(create::create))
        .route("/topic", get(partitions::show))
        .route("/topic/partitions", post(partitions::add))
        .route("/topic/settings", get(settings::show).post(settings::change))
        .route("/topic/delete", post(settings::delete))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tab {
    Partitions,
    Records,
    Tail,
    Settings,
    Send,
}

/// One of the pages of a topic, with tabs for the others.
pub(crate) fn frame(visit: &Visit, topic: &Topic, current: Tab, body: Markup) -> Page {
    let all = [
        (Tab::Records, "Records", "/records", "topic"),
        (Tab::Tail, "Live tail", "/records/tail", "topic"),
        (Tab::Partitions, "Partitions", "/topic", "name"),
        (Tab::Settings, "Settings", "/topic/settings", "name"),
        (Tab::Send, "Send a record", "/records/send", "topic"),
    ];
    let name = topic.name.as_str();
    let tabs: Vec<_> = all
        .into_iter()
        .filter(|(tab, ..)| *tab != Tab::Send || !visit.read_only)
        .map(|(tab, label, path, key)| (label, visit.link(path, &[(key, name)]), tab == current))
        .collect();
    Page::new(Section::Topics, name, html! { (page::tabs(&tabs)) (body) })
        .parent("Topics", visit.link("/topics", &[]))
}

/// A form that is all there is to its page.
pub(crate) fn form_card(visit: &Visit, path: &str, content: Markup) -> Markup {
    match visit.read_only {
        true => page::notice(Tone::Info, html! { "This console is read-only." }),
        false => page::card("", visit.post(path, content)),
    }
}

/// Shows a form again with the reason for its refusal, so that what was typed is not lost.
pub(crate) fn refused(failure: Failure, form: impl FnOnce(Markup) -> Page) -> Page {
    form(failure.notice()).status(failure.status())
}

pub(crate) fn textarea(fields: &Fields, name: &str, rows: u8, placeholder: &str) -> Markup {
    // Browsers drop a line break right after the tag.
    html! { textarea.mono name=(name) rows=(rows) placeholder=(placeholder) spellcheck="false" { "\n" (fields.text(name)) } }
}

/// The worst state among these partitions.
fn health(partitions: &[Partition]) -> Markup {
    match partitions.iter().filter_map(Trouble::of).min() {
        Some(Trouble::NoLeader) => page::badge(Tone::Bad, "No leader"),
        Some(_) => page::badge(Tone::Warn, "Under-replicated"),
        None => page::badge(Tone::Ok, "In sync"),
    }
}

fn replication_factor(topic: &Topic) -> usize {
    topic.partitions.first().map_or(0, |partition| partition.replicas.len())
}

/// A number of partitions or replicas in a form.
fn positive<T: TryFrom<i64>>(fields: &Fields, name: &str) -> Result<Option<T>, Failure> {
    let Some(number) = fields.number(name)? else { return Ok(None) };
    let count = T::try_from(number).ok().filter(|_| number > 0);
    count.map(Some).ok_or_else(|| Failure::bad_request(format!("{number} is out of range for {name}.")))
}
