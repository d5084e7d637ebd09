//! A topic's settings, and its deletion.

use axum::response::Response;
use maud::{Markup, html};
use ottla_admin::units::{bytes_text, duration_text};
use ottla_client_sdk::{ConfigChange, ConfigEntry, ConfigSource, Error, Resource};

use super::{Tab, frame};
use crate::icons::Icon;
use crate::page::{self, Failure, Page, Tone};
use crate::visit::Visit;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let (admin, name) = (visit.admin(), visit.query.required("name")?);
    let topic = admin.describe_topic(name).await?;
    let resource = Resource::Topic(name.to_owned());
    let entries = match admin.explain_configs(&resource).await {
        Err(Error::Unsupported { .. }) => admin.describe_configs(&resource).await,
        explained => explained,
    };
    let settings = match entries {
        Ok(mut entries) => {
            entries.sort_by_key(|entry| (!entry.is_set_here, entry.is_default, entry.key.clone()));
            html! {
                @if !visit.read_only { (page::card("Change a setting", change_form(&visit, name, &entries))) }
                (page::card("", table(&visit, name, &entries)))
            }
        }
        Err(error) => page::error(&error),
    };
    let delete = html! {
        input type="hidden" name="name" value=(name);
        (page::field("Type the topic's name to confirm", "All its records are deleted. This cannot be undone.", html! {
            input type="text" name="confirm" required autocomplete="off" spellcheck="false";
        }))
        div.row { button.danger { (Icon::Trash) "Delete topic" } }
    };
    let body = html! {
        (settings)
        @if !visit.read_only { (page::card("Delete this topic", visit.post("/topic/delete", delete))) }
    };
    Ok(frame(&visit, &topic, Tab::Settings, body))
}

pub(super) async fn change(visit: Visit) -> Result<Response, Failure> {
    let (name, key) = (visit.form.required("name")?, visit.form.required("key")?.trim());
    let value = visit.form.text("value").trim();
    let (change, message) = match visit.form.get("reset") {
        Some(_) => (ConfigChange::Reset(key.to_owned()), format!("Reset {key}.")),
        None => (ConfigChange::Set(key.to_owned(), value.to_owned()), format!("Set {key}.")),
    };
    visit.admin().alter_configs(&Resource::Topic(name.to_owned()), &[change]).await?;
    Ok(visit.done(&message, &visit.link("/topic/settings", &[("name", name)])))
}

pub(super) async fn delete(visit: Visit) -> Result<Response, Failure> {
    let name = visit.form.required("name")?;
    if visit.form.text("confirm").trim() != name {
        return Err(Failure::bad_request(format!(
            "Nothing was deleted. To delete the topic, type its name: {name}"
        )));
    }
    visit.admin().delete_topic(name).await?;
    Ok(visit.done(&format!("Deleted the topic {name}."), &visit.link("/topics", &[])))
}

/// Filled in with the setting that the address names.
fn change_form(visit: &Visit, name: &str, entries: &[ConfigEntry]) -> Markup {
    let chosen = entries.iter().find(|entry| entry.key == visit.query.text("key"));
    let content = html! {
        input type="hidden" name="name" value=(name);
        div.toolbar {
            (page::field("Setting", "", html! {
                input.mono type="text" name="key" list="keys" size="32" value=[chosen.map(|entry| &entry.key)] required autocomplete="off";
            }))
            (page::field("Value", "", html! {
                input.mono type="text" name="value" value=[chosen.and_then(|entry| entry.value.as_ref())]
                    autofocus[chosen.is_some()] autocomplete="off";
            }))
            button.primary { "Set" }
        }
        datalist id="keys" { @for entry in entries { option value=(entry.key) {} } }
        @if let Some(text) = chosen.and_then(|entry| entry.documentation.as_ref()) { p.muted.small { (text) } }
    };
    visit.post("/topic/settings", content)
}

fn table(visit: &Visit, name: &str, entries: &[ConfigEntry]) -> Markup {
    let rows = html! {
        @for entry in entries {
            tr {
                td.mono title=[&entry.documentation] { (entry.key) }
                td {
                    span.mono { (entry.value.as_deref().unwrap_or(if entry.is_sensitive { "(secret)" } else { "" })) }
                    @if let Some(meaning) = meaning(entry) { span.muted { " · " (meaning) } }
                }
                td { (source(entry)) }
                td { @if !visit.read_only && !entry.is_read_only { div.row.setting-actions {
                    @if entry.is_set_here {
                        (visit.post("/topic/settings", html! {
                            input type="hidden" name="name" value=(name);
                            input type="hidden" name="key" value=(entry.key);
                            button.small name="reset" value="on" aria-label={ "Reset " (entry.key) } { "Reset" }
                        }))
                    }
                    a.button.small href=(visit.link_with(&[("key", &entry.key)])) aria-label={ "Change " (entry.key) } { "Change" }
                } } }
            }
        }
    };
    page::table(&["Setting", "Value", "Source", ""], rows)
}

fn source(entry: &ConfigEntry) -> Markup {
    let inherited = match entry.synonyms.first().map(|synonym| synonym.source) {
        _ if entry.is_set_here => return page::badge(Tone::Info, "This topic"),
        _ if entry.is_default => return html! { span.muted { "Default" } },
        Some(ConfigSource::Brokers) => "All brokers",
        Some(ConfigSource::File) => "Broker's file",
        _ => "Broker",
    };
    page::badge(Tone::Neutral, inherited)
}

/// A duration or size in words.
fn meaning(entry: &ConfigEntry) -> Option<String> {
    let number: i64 = entry.value.as_ref()?.parse().ok()?;
    match (entry.key.rsplit('.').next()?, number) {
        ("ms" | "bytes", i64::MAX) => Some("no limit".to_owned()),
        ("ms" | "bytes", -1) if entry.key.starts_with("retention.") => Some("no limit".to_owned()),
        ("ms", 1000..) => Some(duration_text(number)),
        ("bytes", 1024..) => Some(bytes_text(number)),
        _ => None,
    }
}
