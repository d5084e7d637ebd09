//! The page of one broker: its version, its disks and its settings.

use axum::response::Response;
use maud::{Html, html};
use ottla_admin::brokers::Software;
use ottla_admin::units::{bytes_text, count_text};
use ottla_client_sdk::{Feature, LogDirectory};

use super::{Brokers, disk_activity};
use crate::format;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::settings::{self, Owner};
use crate::table::Table;
use crate::visit::{Fields, Visit};

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let (admin, id) = (visit.admin(), id_in(&visit.query)?);
    let (brokers, directories) = Brokers::look_up(&visit).await?;
    let broker = brokers.all().find(|broker| broker.id == id);
    let broker = broker.ok_or_else(|| Failure::not_found(format!("Broker {id} does not exist.")))?;
    let (software, details) = if brokers.is_online(id) {
        let (software, settings, activity) = tokio::join!(
            Software::of(&admin, &visit.session.options, broker),
            settings::cards(&visit, Owner::Broker(id)),
            disk_activity::card(&admin, broker)
        );
        let disks = directories.map(|directories| html! { (disks(&visit, id, &directories)) (activity) });
        (software, html! { (disks.unwrap_or_else(|notice| notice)) h2.section { "Settings" } (settings) })
    } else {
        let text =
            "This broker is offline or not responding, so its version, disks and settings are unknown.";
        (Software::default(), page::notice(Tone::Bad, html! { (text) }))
    };
    let load = brokers.load(id);
    let body = html! {
        (brokers.degradations(Some(id)))
        div.stats {
            (page::stat("Version", software.version.as_deref().unwrap_or(format::UNKNOWN)))
            (page::stat("Replicas in sync", &format!("{} of {}", count_text(load.in_sync), count_text(load.replicas))))
            (page::stat("Leaders", &count_text(load.leaders)))
            (page::stat("Size", &size(load.bytes)))
        }
        (details)
        @if !software.features.is_empty() { (features(&visit, software.features)) }
    };
    let subtitle = html! {
        (brokers.state(id)) " " span.mono { (broker.address()) }
        @if let Some(rack) = &broker.rack { ", rack " (rack) }
    };
    Ok(Page::new(Section::Brokers, format!("Broker {id}"), body)
        .subtitle(subtitle)
        .parent("Brokers", visit.link("/brokers", &[])))
}

pub(super) async fn change(visit: Visit) -> Result<Response, Failure> {
    settings::change(&visit, Owner::Broker(id_in(&visit.form)?)).await
}

fn id_in(fields: &Fields) -> Result<i32, Failure> {
    fields.required("id")?.parse().map_err(|_| Failure::bad_request("The broker id must be an integer."))
}

fn size(bytes: Option<i64>) -> String {
    bytes.map_or(format::UNKNOWN.to_owned(), bytes_text)
}

fn disks(visit: &Visit, id: i32, directories: &[LogDirectory]) -> Html {
    let headers = ["Log directory", "State", "#Replicas", "#Size", "#Free", "#Capacity", "#Used"];
    let table = Table::named(visit, "disks", headers);
    let mut disks: Vec<_> = directories.iter().filter(|directory| directory.broker == id).collect();
    let replicas = |disk: &LogDirectory| disk.error.is_none().then_some(disk.replicas.len() as i64);
    let bytes = |disk: &LogDirectory| {
        disk.error
            .is_none()
            .then(|| disk.replicas.iter().map(|(_, bytes)| *bytes).fold(0, i64::saturating_add))
    };
    table.sort(&mut disks, |disk| {
        [
            disk.path.as_str().into(),
            i64::from(disk.error.is_none()).into(),
            replicas(disk).into(),
            bytes(disk).into(),
            disk.usable_bytes.into(),
            disk.total_bytes.into(),
            percent_full(disk).into(),
        ]
    });
    let rows = html! {
        @for disk in disks {
            tr {
                td.mono { (disk.path) }
                td { @match disk.error {
                    None => {
                        (page::badge(Tone::Ok, "online"))
                        @if disk.is_cordoned { " " (page::badge(Tone::Info, "cordoned")) }
                    },
                    Some(code) => span title=(code.name()) { (page::badge(Tone::Bad, "offline")) },
                } }
                td.num { (replicas(disk).map_or(format::UNKNOWN.to_owned(), count_text)) }
                td.num { (size(bytes(disk))) }
                td.num { (size(disk.usable_bytes)) }
                td.num { (size(disk.total_bytes)) }
                td.num { @match percent_full(disk) {
                    Some(percent) => { (percent) " %" progress.lag value=(percent) max="100" aria-hidden="true" {} },
                    None => (format::UNKNOWN),
                } }
            }
        }
    };
    page::card("Disks", table.render(rows))
}

/// Of the whole volume, which may hold other files.
fn percent_full(disk: &LogDirectory) -> Option<i64> {
    let (total, usable) = (disk.total_bytes.filter(|total| *total > 0)?, disk.usable_bytes?);
    Some((100.0 * (1.0 - usable as f64 / total as f64)).round() as i64)
}

fn features(visit: &Visit, mut features: Vec<Feature>) -> Html {
    let table = Table::named(visit, "features", ["Feature", "#Finalized level", "#Supported levels"]);
    table.sort(&mut features, |one| {
        [one.name.as_str().into(), one.finalized.map(i64::from).into(), i64::from(one.supported.1).into()]
    });
    let rows = html! {
        @for Feature { name, finalized, supported: (lowest, highest), .. } in &features {
            tr {
                td.mono { (name) }
                td.num { @if let Some(level) = finalized { (level) } @else { (format::UNKNOWN) } }
                td.num { (lowest) @if highest != lowest { " to " (highest) } }
            }
        }
    };
    page::card("Features", table.render(rows))
}
