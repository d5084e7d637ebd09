//! Registers a schema, or checks whether it is compatible with its subject.

use axum::response::{IntoResponse as _, Response};
use maud::{Html, html};
use ottla_admin::misspellings;
use ottla_admin::schemas::{Registered, SchemaType, Source, Verdict, layout, without_comments};

use super::{below_list, type_label, version_in, version_link};
use crate::page::{self, Failure, Page, Tone};
use crate::topics::{form_card, textarea};
use crate::visit::{Fields, Visit};

pub(super) const PATH: &str = "/schemas/new";
const TYPES: [SchemaType; 3] = [SchemaType::Avro, SchemaType::Protobuf, SchemaType::Json];
const REFERENCES: &str = r#"[{"name": "shop.Money", "subject": "money", "version": 1}]"#;

/// With a subject in its address, the form starts as a copy of one of its versions.
pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let mut fields = visit.typed(PATH).clone();
    if let Some(subject) = visit.query.get("subject").filter(|_| !visit.is_refused(PATH)) {
        let source =
            visit.registry.version(subject, version_in(&visit.query, "version")?, true).await?.source;
        fields.set("subject", subject);
        fields.set("type", source.kind.name());
        fields.set("schema", &layout(&source));
        if !source.references.is_empty() {
            fields.set("references", &serde_json::to_string(&source.references).expect("its keys are text"));
        }
    }
    Ok(form(&visit, &fields, Html::default()))
}

pub(super) async fn submit(visit: Visit) -> Result<Response, Failure> {
    let (subject, source) = (visit.form.required("subject")?.trim(), source(&visit.form)?);
    if visit.form.get("new").is_none()
        && let Some(meant) = misspellings::of_subject(&visit.registry, subject).await?
    {
        return Err(Failure::bad_request(format!(
            "The subject {subject} does not exist. Did you mean {meant}? If not, select New subject."
        )));
    }
    if visit.form.get("register").is_none() {
        return Ok(form(&visit, &visit.form, check(&visit, subject, &source).await?).into_response());
    }
    let Registered { id, version, is_new } = visit.registry.register(subject, &source, false).await?;
    let result = if is_new { "Registered the schema" } else { "The schema is already registered" };
    Ok(visit.done(
        &format!("{result} as version {version}, with id {id}."),
        &version_link(&visit, subject, version),
    ))
}

fn source(form: &Fields) -> Result<Source, Failure> {
    let kind = TYPES.into_iter().find(|kind| kind.name() == form.text("type"));
    let kind = kind.ok_or_else(|| Failure::bad_request("Choose the format from the list."))?;
    // Browsers send line breaks as CRLF.
    let text = form.required("schema")?.replace("\r\n", "\n");
    let text =
        if kind == SchemaType::Protobuf { text } else { without_comments(&text).trim_end().to_owned() };
    let references = match form.text("references").trim() {
        "" => Vec::new(),
        list => serde_json::from_str(list).map_err(|error| {
            Failure::bad_request(format!("The references must be a list such as {REFERENCES}: {error}."))
        })?,
    };
    Ok(Source { kind, text, references })
}

async fn check(visit: &Visit, subject: &str, source: &Source) -> Result<Html, Failure> {
    let (tone, title, reasons) = match visit.registry.check(subject, source, None, false).await? {
        Verdict::NewSubject => (Tone::Info, "The subject has no versions to compare with.", Vec::new()),
        Verdict::Compatible => (Tone::Ok, "The schema is compatible.", Vec::new()),
        Verdict::Incompatible(reasons) => (Tone::Bad, "The schema is not compatible.", reasons),
    };
    // Reading the level requires another permission.
    let compatibility = visit.registry.compatibility(Some(subject)).await.ok();
    Ok(html! {
        div role="status" { (page::notice(tone, html! {
            strong { (title) }
            @if let Some(found) = compatibility { " The compatibility level is " (found.level) "." }
            " Nothing was registered."
            ul { @for reason in reasons { li { (reason) } } }
        })) }
    })
}

fn form(visit: &Visit, fields: &Fields, result: Html) -> Page {
    let content = html! {
        (page::field("Subject", "Serializers use TOPIC-value and TOPIC-key by default.", html! {
            input type="text" name="subject" value=(fields.text("subject")) required autocomplete="off" spellcheck="false";
        }))
        @if visit.is_refused(PATH) || fields.get("new").is_some() {
            label.check {
                input type="checkbox" name="new" checked[fields.get("new").is_some()];
                "New subject: accept a name that resembles an existing one"
            }
        }
        (page::field("Format", "", html! {
            select name="type" { @for kind in TYPES {
                option value=(kind.name()) selected[kind.name() == fields.text("type")] { (type_label(kind)) }
            } }
        }))
        (page::field("Schema", "", textarea(fields, "schema", 16, "")))
        (page::field("References", "Optional: the registered schemas that this one imports.", textarea(fields, "references", 2, REFERENCES)))
        // Enter presses the first button, which changes nothing.
        div.row { button { "Check compatibility" } button.primary name="register" value="on" { "Register schema" } }
    };
    below_list(visit, "Register a schema", html! { (result) (form_card(visit, PATH, content)) })
}
