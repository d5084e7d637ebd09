//! Client quotas.

use axum::response::Response;
use maud::{Html, html};
use ottla_admin::principals::check_quota_entity;
use ottla_admin::units::{bytes_text, parse_bytes, per_second};
use ottla_client_sdk::{Quota, QuotaEntity, QuotaKey, QuotaName};

use super::{delete_cell, panel, select_field, text_field};
use crate::format;
use crate::listing::Listing;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::table::{Key, Table};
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
        Err(error) => visit.error(&error).await,
    };
    Page::new(Section::Quotas, "Quotas", body)
        .subtitle(html! { "Each broker throttles clients that exceed these rates." })
}

fn table(visit: &Visit, quotas: &[Quota]) -> Html {
    let table = Table::new(visit, ["User", "Client id", "Address", "Quota", "#Limit", ""]);
    let mut listing =
        Listing::new(table, quotas.iter().collect(), |one| format!("{} {}", one.entity, one.key.name()));
    listing.sort(|Quota { entity, key, value, .. }| {
        // The default comes before all names.
        let [user, client_id, ip] = [&entity.user, &entity.client_id, &entity.ip]
            .map(|name| name.as_ref().map(|name| name.given().unwrap_or_default()).into());
        [user, client_id, ip, key.name().into(), Key::Number((value * 1000.0) as i64), Key::Unknown]
    });
    let rows = html! { @for quota in listing.shown() { (row(visit, quota)) } };
    let typed = visit.typed("/quotas");
    let fields = html! {
        @for (label, name, kind) in PARTS {
            div {
                (text_field(typed, label, name, "", false))
                label.check { input type="checkbox" name=(kind) value="default" checked[typed.text(kind) == "default"]; "Default quota" }
            }
        }
        (select_field(typed, "Quota", "key", &mut QuotaKey::ALL.iter().map(|key| key.name())))
        (text_field(typed, "Limit", "value", "10MiB", true))
    };
    html! {
        (listing.render("quotas", "No client quotas are configured.", rows))
        (panel(visit, "Set a quota", "/quotas", fields, "Set quota"))
    }
}

fn row(visit: &Visit, quota: &Quota) -> Html {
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
        return Err(Failure::bad_request("Specify a user, a client id, both, or an IP address."));
    }
    let key = QuotaKey::ALL.iter().find(|key| key.name() == form.text("key"));
    Ok((entity, *key.ok_or_else(|| Failure::bad_request("Choose the quota from the list."))?))
}

fn name_of(name: &str, kind: &str) -> Result<Option<QuotaName>, Failure> {
    match (name, kind) {
        ("", "") => Ok(None),
        ("", "default") => Ok(Some(QuotaName::Default)),
        // Kafka's tools and `ottla quota list` show the default like this.
        ("<default>", "") => Ok(Some(QuotaName::Default)),
        (_, "default") => Err(Failure::bad_request(format!("Choose either {name} or the default."))),
        _ => Ok(Some(name.into())),
    }
}

fn limit(key: QuotaKey, text: &str) -> Result<f64, Failure> {
    let text = per_second(text);
    let number = match (key, text.parse::<f64>()) {
        (_, Ok(number)) => Some(number),
        (QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate, _) => {
            Some(parse_bytes(text).map_err(Failure::bad_request)? as f64)
        }
        (QuotaKey::RequestPercentage, _) => text.trim_end_matches(['%', ' ']).parse().ok(),
        _ => None,
    };
    let number = number.filter(|number| number.is_finite() && *number > 0.0);
    number.ok_or_else(|| Failure::bad_request("The limit must be a number greater than 0."))
}

pub(super) async fn set(visit: Visit) -> Result<Response, Failure> {
    let (entity, key) = read(&visit.form)?;
    check_quota_entity(&entity, "select Default quota")
        .map_err(|why| Failure::bad_request(format!("The quota was not set: {why}.")))?;
    let value = limit(key, visit.form.text("value").trim())?;
    visit.admin().set_quotas(&entity, &[(key, value)]).await?;
    Ok(visit.done(&format!("Set {} of {entity}.", key.name()), &visit.link("/quotas", &[])))
}

pub(super) async fn delete(visit: Visit) -> Result<Response, Failure> {
    let (entity, key) = read(&visit.form)?;
    let quotas = visit.admin().list_quotas(&entity).await?;
    if !quotas.iter().any(|quota| quota.key == key && quota.entity == entity) {
        return Err(Failure::not_found(format!("The quota {} is not set for {entity}.", key.name())));
    }
    visit.admin().delete_quotas(&entity, &[key]).await?;
    Ok(visit.done(&format!("Deleted {} of {entity}.", key.name()), &visit.link("/quotas", &[])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_takes_the_unit_of_its_quota() {
        for (key, text, expected) in [
            (QuotaKey::ProducerByteRate, "1.5 KiB/s", Some(1536.0)),
            (QuotaKey::ConsumerByteRate, "1e6", Some(1e6)),
            (QuotaKey::RequestPercentage, "12.5 %", Some(12.5)),
            (QuotaKey::RequestPercentage, "1KiB", None),
            (QuotaKey::ProducerByteRate, "0MiB", None),
            (QuotaKey::ProducerByteRate, "inf", None),
        ] {
            assert_eq!(limit(key, text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn the_default_differs_from_every_name() {
        assert_eq!(name_of("", "").ok(), Some(None));
        assert_eq!(name_of("", "default").ok(), Some(Some(QuotaName::Default)));
        assert_eq!(name_of("", "given").ok(), Some(Some("".into())));
        assert_eq!(name_of("default", "").ok(), Some(Some("default".into())));
        assert!(name_of("alice", "default").is_err());
    }
}
