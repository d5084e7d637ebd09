//! A topic's partitions.

use std::slice;

use axum::response::Response;
use maud::{Markup, html};
use ottla_admin::units::count_text;
use ottla_client_sdk::Partition;

use super::figures::{Figures, or_unknown};
use super::{Tab, frame, health, positive, replication_factor};
use crate::page::{self, Failure, Page, Paging, Tone};
use crate::visit::Visit;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let admin = visit.admin();
    let topic = admin.describe_topic(visit.query.required("name")?).await?;
    let figures = Figures::of(&admin, &[&topic]).await;
    let paging = Paging::new(&visit, topic.partitions.len());
    let rows = html! {
        @for partition in paging.of(&topic.partitions) {
            @let (index, alone) = (partition.index.to_string(), slice::from_ref(partition));
            @let offsets = figures.offsets(&topic, partition);
            tr {
                td { a href=(visit.link("/records", &[("topic", &topic.name), ("partition", &index)])) title="Show the records" { (index) } }
                td { (health(alone)) }
                td { (or_unknown(partition.leader.map(|leader| leader.to_string()))) }
                td { (replicas(partition)) }
                td.num { (partition.in_sync_replicas.len()) " of " (partition.replicas.len()) }
                td.num { (or_unknown(offsets.map(|range| range.start.to_string()))) }
                td.num { (or_unknown(offsets.map(|range| range.end.to_string()))) }
                td.num { (figures.records(&topic, alone)) }
                td.num { (figures.size(&topic, alone)) }
            }
        }
    };
    let columns = [
        "Partition",
        "State",
        "Leader",
        "Replicas",
        "#In sync",
        "#Start offset",
        "#End offset",
        "#Records",
        "#Size",
    ];
    let more = i64::from(topic.partitions_count()) + 1;
    let add = html! {
        input type="hidden" name="name" value=(topic.name.as_str());
        (page::field("Partitions in total", "Keys may go to other partitions afterwards. Partitions cannot be removed.", html! {
            input.narrow type="number" name="count" min=(more) value=(more) required;
        }))
        div.row { button.primary { "Add partitions" } }
    };
    let body = html! {
        div.stats {
            (page::stat("Partitions", &count_text(topic.partitions_count().into())))
            (page::stat("Replicas", &replication_factor(&topic).to_string()))
            (page::stat("Records", &figures.records(&topic, &topic.partitions)))
            (page::stat("Size", &figures.size(&topic, &topic.partitions)))
        }
        (page::card("", page::table(&columns, rows)))
        (paging.links(&visit))
        (figures.footnote())
        @if !visit.read_only { (page::card("More partitions", visit.post("/topic/partitions", add))) }
    };
    Ok(frame(&visit, &topic, Tab::Partitions, body))
}

pub(super) async fn add(visit: Visit) -> Result<Response, Failure> {
    let name = visit.form.required("name")?;
    let count = positive(&visit.form, "count")?;
    let count = count.ok_or_else(|| Failure::bad_request("Enter the number of partitions."))?;
    visit.admin().create_partitions(name, count).await?;
    Ok(visit
        .done(&format!("The topic has {count} partitions now."), &visit.link("/topic", &[("name", name)])))
}

fn replicas(partition: &Partition) -> Markup {
    html! {
        @for id in &partition.replicas {
            @if partition.offline_replicas.contains(id) {
                (page::badge(Tone::Bad, &format!("{id} offline")))
            } @else if partition.in_sync_replicas.contains(id) {
                (page::badge(Tone::Neutral, &id.to_string()))
            } @else {
                (page::badge(Tone::Warn, &format!("{id} out of sync")))
            }
            " "
        }
    }
}
