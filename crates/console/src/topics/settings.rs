//! A topic's settings, and its deletion.

use axum::response::Response;
use maud::html;

use super::safeguards::{PROTECTED, Safeguards};
use super::{Tab, confirmation, confirmed_name, frame};
use crate::icons::Icon;
use crate::page::{self, Failure, Page, Tone};
use crate::settings::{self, Owner};
use crate::visit::Visit;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let name = visit.query.required("name")?;
    let topic = visit.admin().describe_topic(name).await?;
    let (settings, safeguards) =
        tokio::join!(settings::cards(&visit, Owner::Topic(name)), Safeguards::of(&visit, name));
    let delete = html! {
        (confirmation(visit.typed("/topic/delete"), name, "All records in the topic will be deleted. This cannot be undone."))
        div.row { button.danger { (Icon::Trash) "Delete topic" } }
    };
    let body = html! {
        (settings)
        @if safeguards.is_protected() { (page::notice(Tone::Info, html! { (PROTECTED) })) }
        @else if !visit.read_only { (page::card("Delete this topic", visit.post("/topic/delete", delete))) }
    };
    Ok(frame(&visit, &topic, Tab::Settings, body).await)
}

pub(super) async fn change(visit: Visit) -> Result<Response, Failure> {
    settings::change(&visit, Owner::Topic(visit.form.required("name")?)).await
}

pub(super) async fn delete(visit: Visit) -> Result<Response, Failure> {
    let name = confirmed_name(&visit.form, "delete")?;
    visit.admin().delete_topic(name).await?;
    Ok(visit.done(&format!("Deleted the topic {name}."), &visit.link("/topics", &[])))
}
