//! The pages about topics, and what they share with those about records.

mod consumers;
mod create;
mod figures;
mod list;
mod partitions;
mod purge;
mod safeguards;
mod settings;
mod tiers;
mod traffic;
mod why;

use axum::Router;
use axum::routing::{get, post};
use maud::{Html, html};
use ottla_admin::copies;
use ottla_admin::health::Trouble;
use ottla_client_sdk::{Partition, Topic};

use self::safeguards::Safeguards;
use crate::icons::Icon;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::records::selecting_link;
use crate::schemas;
use crate::visit::{Fields, Visit};
use crate::why::with_code;

/// How many of its subjects a topic's pages name.
const SUBJECTS_MAX: usize = 4;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/topics", get(list::show))
        .route("/topics/new", get(create::show).post(create::create))
        .route("/topic", get(partitions::show))
        .route("/topic/partitions", get(partitions::ask).post(partitions::add))
        .route("/topic/consumers", get(consumers::show))
        .route("/topic/why", get(why::show))
        .route("/topic/purge", get(purge::ask).post(purge::purge))
        .route("/topic/settings", get(settings::show).post(settings::change))
        .route("/topic/delete", post(settings::delete))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tab {
    Partitions,
    Records,
    Tail,
    Consumers,
    Why,
    Settings,
    Send,
}

/// One of the pages of a topic, with tabs for the others.
pub(crate) async fn frame(visit: &Visit, topic: &Topic, current: Tab, body: Html) -> Page {
    let all = [
        (Tab::Records, "Records", "/records", "topic"),
        (Tab::Tail, "Live tail", "/records/tail", "topic"),
        (Tab::Partitions, "Partitions", "/topic", "name"),
        (Tab::Consumers, "Consumers", "/topic/consumers", "name"),
        (Tab::Why, "Producers", "/topic/why", "name"),
        (Tab::Settings, "Settings", "/topic/settings", "name"),
        (Tab::Send, "Send a record", "/records/send", "topic"),
    ];
    let name = topic.name.as_str();
    let is_list = |tab| matches!(tab, Tab::Records | Tab::Tail);
    let link = |tab, path, key| match tab != current && is_list(tab) && is_list(current) {
        true => selecting_link(visit, path, &[]),
        false => visit.link(path, &[(key, name)]),
    };
    let tabs: Vec<_> = all
        .into_iter()
        .filter(|(tab, ..)| *tab != Tab::Send || !visit.read_only)
        .map(|(tab, label, path, key)| (label, link(tab, path, key), tab == current))
        .collect();
    let admin = visit.admin();
    let (closed, safeguards, mut subjects) =
        tokio::join!(copies::closed(&admin), Safeguards::of(visit, name), schemas::subjects(visit));
    subjects.retain(|subject| schemas::topic_of(subject) == Some(name));
    let badges = safeguards.badges(visit, name);
    let body = html! {
        @if let Some(closure) = closed.get(name) { (page::notice(Tone::Warn, html! { strong { "This topic is read-only. " } (closure.meaning()) " " (with_code(closure.remedy())) })) }
        (page::tabs(&tabs))
        (body)
    };
    let purge = html! {
        @if !visit.read_only && !topic.is_internal && !safeguards.is_protected() {
            a.button href=(visit.link("/topic/purge", &[("name", name)])) { (Icon::Trash) "Purge…" }
        }
    };
    let page =
        Page::new(Section::Topics, name, body).parent("Topics", visit.link("/topics", &[])).actions(purge);
    if subjects.is_empty() && badges.is_empty() {
        return page;
    }
    page.subtitle(html! {
        div.row {
            @if !subjects.is_empty() { "Schemas:" }
            @for subject in subjects.iter().take(SUBJECTS_MAX) { (schemas::subject_link(visit, subject)) }
            @if subjects.len() > SUBJECTS_MAX {
                a href=(visit.link("/schemas", &[("q", &format!("{name}-"))])) { "and " (subjects.len() - SUBJECTS_MAX) " more" }
            }
            @for badge in badges { (badge) }
        }
    })
}

/// A page that asks before it changes a topic.
fn question(visit: &Visit, name: &str, title: &str, body: Html) -> Page {
    Page::new(Section::Topics, title, body)
        .parent("Topics", visit.link("/topics", &[]))
        .parent(name, visit.link("/records", &[("topic", name)]))
}

/// A form that is all there is to its page.
pub(crate) fn form_card(visit: &Visit, path: &str, content: Html) -> Html {
    match visit.read_only {
        true => page::notice(Tone::Info, html! { "This console is read-only." }),
        false => page::card("", visit.post(path, content)),
    }
}

/// The fields of a form that destroys records: the visitor has to type the topic's name.
fn confirmation(typed: &Fields, name: &str, warning: &str) -> Html {
    html! {
        input type="hidden" name="name" value=(name);
        (page::field("Type the topic's name to confirm", warning, html! {
            input type="text" name="confirm" value=(typed.text("confirm")) required autocomplete="off" spellcheck="false";
        }))
    }
}

fn confirmed_name<'a>(form: &'a Fields, verb: &str) -> Result<&'a str, Failure> {
    let name = form.required("name")?;
    if form.text("confirm").trim() != name {
        return Err(Failure::bad_request(format!(
            "Nothing was deleted. To {verb} the topic, type its name: {name}"
        )));
    }
    Ok(name)
}

pub(crate) fn textarea(fields: &Fields, name: &str, rows: u8, placeholder: &str) -> Html {
    // Browsers drop a line break right after the tag.
    html! { textarea.mono name=(name) rows=(rows) placeholder=(placeholder) spellcheck="false" { "\n" (fields.text(name)) } }
}

/// The worst state among these partitions.
fn health(partitions: &[Partition]) -> Html {
    match partitions.iter().filter_map(Trouble::of).min() {
        Some(Trouble::NoLeader) => page::badge(Tone::Bad, "No leader"),
        Some(_) => page::badge(Tone::Warn, "Under-replicated"),
        None => page::badge(Tone::Ok, "In sync"),
    }
}

/// For sorting: the worse, the lower.
fn health_rank(partitions: &[Partition]) -> i64 {
    partitions.iter().filter_map(Trouble::of).min().map_or(i64::MAX, |trouble| trouble as i64)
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
