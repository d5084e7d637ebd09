//! Client quotas.

use axum::response::Response;
use maud::{Markup, html};
use ottla_admin::units::bytes_text;
use ottla_client_sdk::{Quota, QuotaEntity, QuotaKey, QuotaName};

use super::{delete_cell, panel, select_field, text_field};
use crate::format;
use crate::listing::Listing;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::visit::{Fields, Visit};

/// The parts of an entity: the label, the field with the name, and the field that says `default` or `given`. A name alone could not say
/// either: `default` and the empty text are names, too.
const PARTS: [(&str, &str, &str); 3] = [
    ("User", "user", "user_kind"),
    ("Client id", "client_id", "client_id_kind"),
    ("Address", "ip", "ip_kind"),
];

pub(super) async fn list(visit: Visit) -> Page {
    let body = match visit.admin().list_quotas(&QuotaEntity::default()).await {
        Ok(quotas) => table(&visit, &quotas),
        Err(error) => page::error(&error),
    };
    Page::new(Section::Quotas, "Quotas", body)
        .subtitle(html! { "Each broker slows down clients that exceed these rates." })
}

fn table(visit: &Visit, quotas: &[Quota]) -> Markup {
    let listing =
        Listing::new(visit, &mut quotas.iter().map(|one| format!("{} {}", one.entity, one.key.name())));
    let rows = html! { @for index in listing.shown() { (row(visit, &quotas[*index])) } };
    let fields = html! {
        @for (label, name, kind) in PARTS {
            div {
                (text_field(label, name, "", false))
                label.check { input type="checkbox" name=(kind) value="default"; "Default for each" }
            }
        }
        (select_field("Quota", "key", &mut QuotaKey::ALL.iter().map(|key| key.name())))
        (text_field("Limit", "value", "1048576", true))
    };
    let headers = ["User", "Client id", "Address", "Quota", "#Limit", ""];
    html! {
        (listing.render(visit, "quotas", "No client is limited.", &headers, rows))
        (panel(visit, "Set a quota", "/quotas", fields, "Set quota"))
    }
}

fn row(visit: &Visit, quota: &Quota) -> Markup {
    let Quota { entity, key, value, .. } = quota;
    let names = [&entity.user, &entity.client_id, &entity.ip];
    let mut fields = vec![("key", key.name())];
    for ((_, field, kind), name) in PARTS.into_iter().zip(names) {
        match name.as_ref().map(QuotaName::given) {
            Some(Some(given)) => fields.extend([(field, given), (kind, "given")]),
            Some(None) => fields.push((kind, "default")),
            None => {}
        }
    }
    html! {
        tr {
            @for name in names {
                td {
                    @match name.as_ref().map(QuotaName::given) {
                        Some(Some(given)) => (given),
                        Some(None) => (page::badge(Tone::Neutral, "default")),
                        None => span.muted { (format::UNKNOWN) },
                    }
                }
            }
            td.mono { (key.name()) }
            td.num {
                @match key {
                    QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => { (bytes_text(*value as i64)) "/s" },
                    QuotaKey::RequestPercentage => { (value) " %" },
                    _ => { (value) "/s" },
                }
            }
            (delete_cell(visit, "/quotas/delete", &format!("Delete {} of {entity}?", key.name()), &fields))
        }
    }
}

fn read(form: &Fields) -> Result<(QuotaEntity, QuotaKey), Failure> {
    let [user, client_id, ip] = PARTS.map(|(_, name, kind)| name_of(form.text(name), form.text(kind)));
    let mut entity = QuotaEntity::default();
    (entity.user, entity.client_id, entity.ip) = (user?, client_id?, ip?);
    if entity == QuotaEntity::default() {
        return Err(Failure::bad_request(
            "Say whom the quota is for: a user, a client id, both, or an address.",
        ));
    }
    let key = QuotaKey::ALL.iter().find(|key| key.name() == form.text("key"));
    Ok((entity, *key.ok_or_else(|| Failure::bad_request("Choose the quota from the list."))?))
}

fn name_of(name: &str, kind: &str) -> Result<Option<QuotaName>, Failure> {
    match (name, kind) {
        ("", "") => Ok(None),
        ("", "default") => Ok(Some(QuotaName::Default)),
        (_, "default") => Err(Failure::bad_request(format!("Choose either {name} or the default."))),
        _ => Ok(Some(name.into())),
    }
}

pub(super) async fn set(visit: Visit) -> Result<Response, Failure> {
    let (entity, key) = read(&visit.form)?;
    let value =
        visit.form.text("value").trim().parse::<f64>().ok().filter(|value| value.is_finite() && *value > 0.0);
    let value =
        value.ok_or_else(|| Failure::bad_request("The limit is a number greater than 0, without a unit."))?;
    visit.admin().set_quotas(&entity, &[(key, value)]).await?;
    Ok(visit.done(&format!("Set {} of {entity}.", key.name()), &visit.link("/quotas", &[])))
}

pub(super) async fn delete(visit: Visit) -> Result<Response, Failure> {
    let (entity, key) = read(&visit.form)?;
    visit.admin().delete_quotas(&entity, &[key]).await?;
    Ok(visit.done(&format!("Deleted {} of {entity}.", key.name()), &visit.link("/quotas", &[])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_differs_from_every_name() {
        assert_eq!(name_of("", "").ok(), Some(None));
        assert_eq!(name_of("", "default").ok(), Some(Some(QuotaName::Default)));
        assert_eq!(name_of("", "given").ok(), Some(Some("".into())));
        assert_eq!(name_of("default", "").ok(), Some(Some("default".into())));
        assert!(name_of("alice", "default").is_err());
    }
}
