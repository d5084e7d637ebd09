//! One schema: as a version of a subject, or by the id that a record names.

use maud::{Html, html};
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::schemas::{SchemaId, Source, context, layout};

use super::{below_list, difference, register, schema_link, topic_of, type_label, version_in, version_link};
use crate::format::UNKNOWN;
use crate::page::{self, Failure, Page, Tone};
use crate::records::highlighted;
use crate::visit::Visit;

/// Of the versions that have a schema, and of the schemas that refer to one.
const LINKS_MAX: usize = 200;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let (name, registry) = (visit.query.required("name")?, &visit.registry);
    let topic = async {
        // Asking for a topic that is missing or hidden would be recorded as an error.
        let (wanted, topics) = (topic_of(name)?, briefly(PATIENCE, visit.admin().list_topics()).await?);
        topics.into_iter().find(|topic| topic.name == wanted)
    };
    let (all, live, compatibility, mode, topic) = tokio::join!(
        registry.versions(name, true),
        registry.versions(name, false),
        registry.compatibility(Some(name)),
        registry.mode(Some(name)),
        topic,
    );
    let all = all?;
    let live = live.or_else(|error| if error.is_not_found() { Ok(Vec::new()) } else { Err(error) })?;
    let number = version_in(&visit.query, "version")?.or(live.last().or(all.last()).copied());
    let version = registry.version(name, number, true).await?;
    let referrers = registry.referenced_by(name, version.version).await.unwrap_or_default();
    let is_deleted = |number: &i32| live.binary_search(number).is_err();
    let previous = all.iter().rfind(|number| **number < version.version);

    let facts = html! {
        dl.facts {
            dt { "Format" } dd { (type_label(version.source.kind)) }
            dt { "Compatibility" }
            dd { @match &compatibility {
                Ok(one) => { (one.level) @if one.is_inherited { span.muted { " · global default" } } }
                Err(error) => span title=(error) { (UNKNOWN) },
            } }
            dt { "Mode" }
            dd { @match &mode { Ok(mode) => (mode), Err(error) => span title=(error) { (UNKNOWN) } } }
            @if let Some(topic) = &topic { dt { "Topic" } dd { (visit.topic_link(&topic.name)) } }
            dt { "Versions" }
            dd { nav.record-views.versions aria-label="Versions" { @for number in &all {
                a.deleted[is_deleted(number)] href=(version_link(&visit, name, *number)) title=[is_deleted(number).then_some("Deleted")]
                    aria-current=[(*number == version.version).then_some("true")] { (number) }
            } } }
        }
        @if all.len() > 1 {
            @let (from, to) = previous.map_or((all[0], all[1]), |previous| (*previous, version.version));
            (difference::form(&visit, name, &all, from, to))
        }
    };
    let about = html! {
        dt { "Id" } dd { (version.id) }
        @if let Some(guid) = &version.guid { dt { "GUID" } dd.mono { (guid) } }
        @if !referrers.is_empty() {
            dt { "Referenced by" }
            dd.row { @for id in referrers.iter().take(LINKS_MAX) {
                a href=(schema_link(&visit, SchemaId::Id(*id), name)) { "Schema " (id) }
            } (more(referrers.len())) }
        }
    };
    let content = html! {
        @if is_deleted(&version.version) {
            (page::notice(Tone::Warn, html! { "This version is deleted. Records that use it can still be read." }))
        }
        (source(&visit, about, &version.source, name))
    };
    let body =
        html! { (page::card("", facts)) (page::card(&format!("Version {}", version.version), content)) };
    let copy = visit.link(register::PATH, &[("subject", name), ("version", &version.version.to_string())]);
    Ok(below_list(&visit, name, body)
        .actions(html! { @if !visit.read_only { a.button href=(copy) { "New version" } } }))
}

pub(super) async fn by_id(visit: Visit) -> Result<Page, Failure> {
    let text = visit.query.required("id")?;
    let id = text.parse().map(SchemaId::Id).or_else(|_| text.parse().map(SchemaId::Guid));
    let id = id.map_err(|_| Failure::bad_request("The schema id must be a number or a GUID."))?;
    let subject = visit.query.get("subject");
    let found = visit.registry.source(id, subject).await?;
    let uses = visit.registry.uses(id, subject).await.unwrap_or_default();
    // A record names only its topic, but its schema may be in any context.
    let subject = uses.first().map(|(subject, _)| subject.as_str()).or(subject);
    let about = html! {
        dt { "Format" } dd { (type_label(found.kind)) }
        @if !uses.is_empty() {
            dt { "Registered as" }
            dd { @for (subject, version) in uses.iter().take(LINKS_MAX) {
                div { a href=(version_link(&visit, subject, *version)) { (subject) ", version " (version) } }
            } (more(uses.len())) }
        }
    };
    Ok(below_list(
        &visit,
        format!("Schema {id}"),
        page::card("", source(&visit, about, &found, subject.unwrap_or_default())),
    ))
}

fn more(count: usize) -> Html {
    html! { @if count > LINKS_MAX { span.muted { "and " (count - LINKS_MAX) " more" } } }
}

/// `about` has further entries for its list of facts. References are in the context of `subject`, unless they name one.
fn source(visit: &Visit, about: Html, source: &Source, subject: &str) -> Html {
    html! {
        dl.facts {
            (about)
            @if !source.references.is_empty() {
                dt { "References" }
                dd { @for one in &source.references {
                    div {
                        code { (one.name) } " is "
                        @let prefix = if context(&one.subject).is_empty() { context(subject) } else { "" };
                        a href=(version_link(visit, &format!("{prefix}{}", one.subject), one.version)) { (one.subject) ", version " (one.version) }
                    }
                } }
            }
        }
        pre.code #schema tabindex="0" { (highlighted(&layout(source))) }
        button.small type="button" data-copy="schema" { "Copy schema" }
    }
}
