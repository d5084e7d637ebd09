//! The settings of a topic or a broker: their table, and changing one.

use axum::response::{IntoResponse as _, Response};
use maud::{Html, html};
use ottla_admin::configs::{in_unit_of, value_with_unit};
use ottla_admin::losses;
use ottla_client_sdk::{ConfigChange, ConfigEntry, ConfigSource, Error, Operation, Resource};

use crate::listing::Listing;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::permissions::Target;
use crate::table::{Key, Table};
use crate::visit::Visit;

pub(crate) const UNITS_HINT: &str = "Durations and sizes accept a unit, such as 7d, 12h or 512MiB.";

/// Whose settings they are.
#[derive(Clone, Copy)]
pub(crate) enum Owner<'a> {
    Topic(&'a str),
    Broker(i32),
}

impl Owner<'_> {
    fn resource(self) -> Resource {
        match self {
            Owner::Topic(name) => Resource::Topic(name.to_owned()),
            Owner::Broker(id) => Resource::Broker(id),
        }
    }

    /// Where changes are sent, and the field that names the owner.
    fn form(self) -> (&'static str, Html) {
        match self {
            Owner::Topic(name) => {
                ("/topic/settings", html! { input type="hidden" name="name" value=(name); })
            }
            Owner::Broker(id) => ("/broker/settings", html! { input type="hidden" name="id" value=(id); }),
        }
    }

    fn link(self, visit: &Visit) -> String {
        match self {
            Owner::Topic(name) => visit.link("/topic/settings", &[("name", name)]),
            Owner::Broker(id) => visit.link("/broker", &[("id", &id.to_string())]),
        }
    }
}

/// Secrets are left to the command: the way to the console may not be private, and a refused form shows what was typed.
fn is_changeable(entry: &ConfigEntry) -> bool {
    !entry.is_read_only && !entry.is_sensitive
}

/// Those that were set come first.
pub(crate) async fn cards(visit: &Visit, owner: Owner<'_>) -> Html {
    let target = if let Owner::Topic(name) = owner { Target::Topic(name) } else { Target::Cluster };
    if let Err(failure) = visit.require("Showing settings", Operation::DescribeConfigs, target).await {
        return failure.notice();
    }
    let (admin, resource) = (visit.admin(), owner.resource());
    let entries = match admin.explain_configs(&resource).await {
        Err(Error::Unsupported { .. }) => admin.describe_configs(&resource).await,
        explained => explained,
    };
    match entries {
        Ok(mut entries) => {
            entries.sort_by_key(|entry| (!entry.is_set_here, entry.is_default, entry.key.clone()));
            html! { (change_card(visit, owner, &entries)) (list(visit, owner, entries)) }
        }
        Err(error) => visit.error(&error).await,
    }
}

pub(crate) async fn change(visit: &Visit, owner: Owner<'_>) -> Result<Response, Failure> {
    let (admin, resource) = (visit.admin(), owner.resource());
    let key = visit.form.required("key")?.trim();
    if let Owner::Broker(_) = owner {
        let entries = admin.describe_configs(&resource).await?;
        if !entries.iter().any(|entry| entry.key == key && is_changeable(entry)) {
            return Err(Failure::bad_request(format!("The console cannot change {key}: use ottla config.")));
        }
    }
    let (change, message) = if visit.form.get("reset").is_some() {
        (ConfigChange::Reset(key.to_owned()), format!("Reset {key}."))
    } else {
        let value = in_unit_of(key, visit.form.text("value").trim()).map_err(Failure::bad_request)?;
        let words = value_with_unit(key, &value).map(|words| format!(" to {words}")).unwrap_or_default();
        (ConfigChange::Set(key.to_owned(), value), format!("Set {key}{words}."))
    };
    let changes = [change];
    if visit.form.get("confirmed").is_none() {
        let warnings = losses::warnings(&admin, &resource, &changes).await?;
        if !warnings.is_empty() {
            return Ok(confirmation(visit, owner, &warnings).into_response());
        }
    }
    admin.alter_configs(&resource, &changes).await?;
    Ok(visit.done(&message, &owner.link(visit)))
}

/// Repeats the submitted form with a button that confirms it. The button does not get the focus, so a second Enter deletes nothing.
fn confirmation(visit: &Visit, owner: Owner<'_>, warnings: &[String]) -> Page {
    let (path, identity) = owner.form();
    let content = html! {
        (identity)
        @for name in ["key", "value", "reset"] { input type="hidden" name=(name) value=(visit.form.text(name)); }
        div role="alert" { @for warning in warnings { (page::notice(Tone::Warn, html! { (warning) })) } }
        p { "Nothing has been changed yet. Deleted records cannot be recovered." }
        div.row {
            a.button href=(owner.link(visit)) { "Cancel" }
            button.danger name="confirmed" value="on" { "Apply the change" }
        }
    };
    let (section, name) = match owner {
        Owner::Topic(name) => (Section::Topics, name.to_owned()),
        Owner::Broker(id) => (Section::Brokers, format!("Broker {id}")),
    };
    Page::new(section, "This change can delete records", page::card("", visit.post(path, content)))
        .parent(&name, owner.link(visit))
}

/// Filled in with what was refused, or else with the setting that the address names. A broker has the form only for such a setting.
fn change_card(visit: &Visit, owner: Owner<'_>, entries: &[ConfigEntry]) -> Html {
    let (path, identity) = owner.form();
    let typed = visit.typed(path);
    let key = typed.get("key").unwrap_or(visit.query.text("key"));
    let chosen = entries.iter().find(|entry| entry.key == key && is_changeable(entry));
    let is_of_broker = matches!(owner, Owner::Broker(_));
    if visit.read_only || is_of_broker && chosen.is_none() {
        return Html::default();
    }
    let is_typed = visit.is_refused(path) && typed.get("reset").is_none();
    let value = if is_typed { typed.get("value") } else { chosen.and_then(|entry| entry.value.as_deref()) };
    let content = html! {
        (identity)
        div.toolbar {
            (page::field("Setting", "", html! {
                input.mono type="text" name="key" list=[(!is_of_broker).then_some("keys")] size="40" value=(key)
                    readonly[is_of_broker] required autocomplete="off";
            }))
            (page::field("Value", "", html! {
                input.mono type="text" name="value" value=[value] autofocus[chosen.is_some()] autocomplete="off";
            }))
            button.primary { "Set" }
        }
        @if !is_of_broker { datalist id="keys" { @for entry in entries { option value=(entry.key) {} } } }
        p.muted.small {
            @if let Some(text) = chosen.and_then(|entry| entry.documentation.as_ref()) { (text) br; }
            (UNITS_HINT) " A change that deletes records asks for confirmation."
        }
    };
    page::card("Change a setting", visit.post(path, content))
}

fn list(visit: &Visit, owner: Owner<'_>, entries: Vec<ConfigEntry>) -> Html {
    let table = Table::new(visit, ["Setting", "Value", "Source", ""]);
    let table = if matches!(owner, Owner::Broker(_)) { table.at("settings") } else { table };
    let mut listing = Listing::new(table, entries, |entry| {
        format!("{} {} {}", entry.key, entry.value.as_deref().unwrap_or_default(), source(owner, entry))
    });
    listing.sort(|entry| {
        let value = entry.value.as_deref().map(|text| text.parse().map_or_else(|_| text.into(), Key::Number));
        [entry.key.as_str().into(), value.into(), source(owner, entry).into(), Key::Unknown]
    });
    let (path, identity) = owner.form();
    let rows = html! {
        @for entry in listing.shown() {
            @let value = entry.value.as_deref().unwrap_or(if entry.is_sensitive { "(secret)" } else { "" });
            tr.setting {
                td.mono title=[&entry.documentation] { (entry.key) }
                td {
                    span.mono { (value) }
                    @if let Some(meaning) = value_with_unit(&entry.key, value) {
                        " " span.muted.nowrap { @if let Some(unit) = meaning.strip_prefix(&format!("{value} ")) { (unit) } @else { "· " (meaning) } }
                    }
                }
                td {
                    @if entry.is_default { span.muted { (source(owner, entry)) } }
                    @else { (page::badge(if entry.is_set_here { Tone::Info } else { Tone::Neutral }, source(owner, entry))) }
                }
                td { @if !visit.read_only && is_changeable(entry) { div.row.setting-actions {
                    @if entry.is_set_here {
                        (visit.post(path, html! {
                            (identity)
                            input type="hidden" name="key" value=(entry.key);
                            button.small name="reset" value="on" aria-label={ "Reset " (entry.key) } { "Reset" }
                        }))
                    }
                    a.button.small href=(visit.link_with(&[("key", &entry.key)])) aria-label={ "Change " (entry.key) } { "Change" }
                } } }
            }
        }
    };
    listing.render("settings", "", rows)
}

fn source(owner: Owner<'_>, entry: &ConfigEntry) -> &'static str {
    match (owner, entry.synonyms.first().map(|synonym| synonym.source)) {
        (Owner::Topic(_), _) if entry.is_set_here => "This topic",
        (Owner::Broker(_), _) if entry.is_set_here => "This broker",
        _ if entry.is_default => "Default",
        (_, Some(ConfigSource::Brokers)) => "All brokers",
        (_, Some(ConfigSource::File)) => "Configuration file",
        _ => "Broker",
    }
}
