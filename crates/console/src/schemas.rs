//! The pages about the schema registry.

mod difference;
mod list;
mod register;
mod subject;

use std::time::Duration;

use axum::Router;
use axum::routing::get;
use maud::{Html, html};
use ottla_admin::lookups::PATIENCE;
use ottla_admin::schemas::{SchemaId, SchemaType, context};
use tokio::time::{Instant, timeout};

use crate::page::{Failure, Page, Section};
use crate::visit::{Fields, Visit};

/// How long the pages of topics leave a registry alone that is absent or has failed.
const PAUSE: Duration = Duration::from_secs(30);

#[derive(Default)]
struct FailedAt(Option<Instant>);

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/schemas", get(list::show))
        .route(register::PATH, get(register::show).post(register::submit))
        .route("/schema", get(subject::by_id))
        .route("/subject", get(subject::show))
        .route("/subject/difference", get(difference::show))
}

/// For pages that are about something else: none if there is no registry, or it does not tell soon.
pub(crate) async fn subjects(visit: &Visit) -> Vec<String> {
    if visit.remember(|failed: &mut FailedAt| failed.0.is_some_and(|at| at.elapsed() < PAUSE)) {
        return Vec::new();
    }
    let subjects = timeout(PATIENCE, visit.registry.subjects(false)).await.ok().and_then(Result::ok);
    visit.remember(|failed: &mut FailedAt| failed.0 = subjects.is_none().then(Instant::now));
    subjects.unwrap_or_default()
}

/// The topic after which a subject may be named. Neither `key`, `value` nor the name of a record has a hyphen.
pub(crate) fn topic_of(subject: &str) -> Option<&str> {
    subject[context(subject).len()..].rsplit_once('-').map(|(topic, _)| topic)
}

pub(crate) fn type_label(kind: SchemaType) -> &'static str {
    match kind {
        SchemaType::Avro => "Avro",
        SchemaType::Json => "JSON Schema",
        SchemaType::Protobuf => "Protobuf",
    }
}

pub(crate) fn subject_link(visit: &Visit, subject: &str) -> Html {
    html! { a href=(visit.link("/subject", &[("name", subject)])) { (subject) } }
}

/// An id has its meaning in the context of `subject`.
pub(crate) fn schema_link(visit: &Visit, id: SchemaId, subject: &str) -> String {
    visit.link("/schema", &[("id", &id.to_string()), ("subject", subject)])
}

/// `None` for the latest.
pub(crate) fn version_in(fields: &Fields, name: &str) -> Result<Option<i32>, Failure> {
    let Some(text) = fields.get(name).map(str::trim).filter(|text| !text.eq_ignore_ascii_case("latest"))
    else {
        return Ok(None);
    };
    let version = text.parse().ok().filter(|version| *version > 0);
    version.map(Some).ok_or_else(|| {
        Failure::bad_request(format!("The version must be a positive integer, not \"{text}\"."))
    })
}

fn version_link(visit: &Visit, subject: &str, version: i32) -> String {
    visit.link("/subject", &[("name", subject), ("version", &version.to_string())])
}

fn below_list(visit: &Visit, title: impl Into<String>, body: Html) -> Page {
    Page::new(Section::Schemas, title, body).parent("Schemas", visit.link("/schemas", &[]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_names_its_topic_by_either_strategy_and_in_any_context() {
        for subject in ["eu-orders-key", "eu-orders-value", "eu-orders-shop.Order", ":.a-b:eu-orders-value"] {
            assert_eq!(topic_of(subject), Some("eu-orders"), "{subject}");
        }
        assert_eq!(["shop.Order", ":.a-b:shop.Order"].map(topic_of), [None, None]);
    }
}
