//! Shows what uses the brokers' disks.

use maud::{Html, html};
use ottla_admin::disks::{DiskActivity, Source};
use ottla_admin::lookups::PATIENCE;
use ottla_admin::omissions;
use ottla_admin::units::bytes_text;
use ottla_client_sdk::{Admin, Broker};
use tokio::time::timeout;

use crate::page::{self, Tone};

/// A notice for each disk that limits clients.
pub(crate) fn notices(disks: &[DiskActivity]) -> Html {
    html! {
        @for disk in disks.iter().filter(|disk| disk.saturated_by().is_some()) {
            (page::notice(tone(disk), html! { strong { "Saturated disk" } ": " (disk.to_string()) "." }))
        }
    }
}

/// The card for the page of a broker. It is empty if the broker does not report its disks.
pub(super) async fn card(admin: &Admin, broker: &Broker) -> Html {
    match timeout(PATIENCE, DiskActivity::ask(admin, broker)).await {
        Ok(Ok(disks)) => html! { @if !disks.is_empty() { (page::card("Disk activity", table(&disks))) } },
        Ok(Err(error)) => page::error(&error),
        Err(_elapsed) => {
            omissions::report("disk activity is unknown, because the broker did not respond in time");
            Html::default()
        }
    }
}

fn table(disks: &[DiskActivity]) -> Html {
    let rows = html! {
        @for disk in disks {
            tr {
                td.mono { (disk.paths.join(", ")) }
                td.num { @if disk.is_saturated { (page::badge(tone(disk), "saturated")) " " } (disk.busy_percent) " %" }
                td.num { (bytes_text(disk.bytes_per_second())) "/s" }
                td { @if disk.classes.is_empty() { span.muted { "idle" } } @else { (disk.classes_text()) } }
            }
        }
    };
    page::table(&["Log directories", "#Busy with bulk I/O", "#Throughput", "Activity"], rows)
}

fn tone(disk: &DiskActivity) -> Tone {
    if disk.saturated_by() == Some(Source::Producers) { Tone::Warn } else { Tone::Info }
}

#[cfg(test)]
mod tests {
    use ottla_admin::disks::ClassActivity;

    use super::*;

    #[test]
    fn background_work_is_listed_without_a_notice() {
        for (source, has_notice) in [(Source::Producers, true), (Source::Background, false)] {
            let class = ClassActivity { description: "work".to_owned(), source, bytes_per_second: 100 << 20 };
            let disks =
                [DiskActivity { is_saturated: true, classes: vec![class], ..DiskActivity::default() }];
            assert_eq!(notices(&disks).into_string().contains("work 100 MiB/s"), has_notice);
            let table = table(&disks).into_string();
            assert!(table.contains("saturated") && table.contains("work 100 MiB/s"), "{table}");
        }
    }
}
