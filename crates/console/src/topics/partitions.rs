//! A topic's traffic and partitions, and adding some.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use axum::response::Response;
use maud::{Html, html};
use ottla_admin::growth::{self, GrownTopic};
use ottla_admin::units::count_text;
use ottla_client_sdk::{Operation, Partition, Topic};
use tokio::time::{sleep, timeout};

use super::figures::{Figures, or_unknown};
use super::{
    Tab, form_card, frame, health, health_rank, positive, question, replication_factor, tiers, traffic,
};
use crate::format;
use crate::page::{self, Failure, Page, Paging, Tone};
use crate::permissions::Target;
use crate::table::Table;
use crate::visit::{Fields, Visit};
use crate::why::with_code;

/// How long, and how often, brokers are asked whether they know of new partitions.
const METADATA_WAIT_MAX: Duration = Duration::from_secs(10);
const METADATA_PAUSE: Duration = Duration::from_millis(50);
const REFRESH_SECONDS: u32 = 10;
const HEADERS: [&str; 9] = [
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

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let admin = visit.admin();
    let state = visit.cluster_state().await;
    let mut topic = state.metadata_source(&admin).describe_topic(visit.query.required("name")?).await?;
    state.correct(&mut topic);
    let topics = [&topic];
    let (figures, charts) = tokio::join!(Figures::of(&admin, &topics), traffic::charts(&visit, &topic));
    let may_be_tiered = figures.remote_sizes.keys().any(|place| place.topic == topic.name)
        || visit.may(Operation::DescribeConfigs, Target::Topic(&topic.name)).await;
    let tiered = match may_be_tiered {
        true => ottla_admin::tiers::of(&admin, &topic, &figures.remote_sizes).await,
        false => BTreeMap::new(),
    };
    let table = Table::new(&visit, HEADERS);
    let mut partitions: Vec<&Partition> = topic.partitions.iter().collect();
    table.sort(&mut partitions, |partition| {
        let (alone, offsets) = (slice::from_ref(*partition), figures.offsets(&topic, partition));
        [
            partition.index.into(),
            health_rank(alone).into(),
            partition.leader.into(),
            format!("{:?}", partition.replicas).into(),
            partition.in_sync_replicas.len().into(),
            offsets.map(|range| range.start).into(),
            offsets.map(|range| range.end).into(),
            figures.records(&topic, alone).into(),
            figures.size(&topic, alone).into(),
        ]
    });
    let paging = Paging::new(&visit, partitions.len());
    let rows = html! {
        @for partition in paging.of(&partitions) {
            @let (index, alone) = (partition.index.to_string(), slice::from_ref(*partition));
            @let offsets = figures.offsets(&topic, partition);
            tr {
                td { a href=(visit.link("/records", &[("topic", &topic.name), ("partition", &index)])) title="Show the records" { (index) } }
                td { (health(alone)) }
                td { @if let Some(leader) = partition.leader { (visit.broker_link(leader)) } @else { (format::UNKNOWN) } }
                td { (replicas(partition)) }
                td.num { (partition.in_sync_replicas.len()) " of " (partition.replicas.len()) }
                td.num { (or_unknown(offsets.map(|range| range.start.to_string()))) }
                td.num { (or_unknown(offsets.map(|range| range.end.to_string()))) }
                td.num { (figures.records_text(&topic, alone)) }
                td.num { (figures.size_text(&topic, alone)) }
            }
        }
    };
    let body = html! {
        div.stats #figures data-live {
            (page::stat("Partitions", &count_text(topic.partitions_count().into())))
            (page::stat("Replication factor", &replication_factor(&topic).to_string()))
            (page::stat("Records", &figures.records_text(&topic, &topic.partitions)))
            (page::stat("Size", &figures.size_text(&topic, &topic.partitions)))
            (tiers::stat(&tiered))
        }
        @if let Some(charts) = &charts { div.stack #traffic data-live { (charts) } }
        div #partitions data-live { (page::card("", table.render(rows))) }
        (tiers::card(&tiered, paging.of(&partitions)))
        (paging.links(&visit))
        (figures.footnote())
        @if !visit.read_only { (page::card("Add partitions", count_form(&visit, &topic))) }
    };
    let page = frame(&visit, &topic, Tab::Partitions, body).await;
    Ok(if charts.is_some() { page.refresh(REFRESH_SECONDS) } else { page })
}

/// Leads to the question, and changes nothing.
fn count_form(visit: &Visit, topic: &Topic) -> Html {
    let least = (i64::from(topic.partitions_count()) + 1).to_string();
    html! {
        form.toolbar method="get" action=(visit.link("/topic/partitions", &[])) {
            input type="hidden" name="name" value=(topic.name.as_str());
            (page::field("New partition count", "", html! {
                input type="number" name="count" min=(least) value=(visit.query.get("count").unwrap_or(&least)) required;
            }))
            button { "Add partitions…" }
        }
    }
}

pub(super) async fn ask(visit: Visit) -> Result<Page, Failure> {
    let name = visit.query.required("name")?;
    let topic = visit.admin().describe_topic(name).await?;
    let now = topic.partitions_count();
    let count = count_in(&visit.query).and_then(|count| match count > now {
        true => Ok(count),
        false => Err(Failure::bad_request(format!("Enter more than {now}: partitions cannot be removed."))),
    });
    let count = match count {
        Ok(count) => count,
        Err(failure) => {
            let body = html! { (failure.notice()) (page::card("", count_form(&visit, &topic))) };
            return Ok(question(&visit, name, "Add partitions", body).status(failure.status()));
        }
    };
    let grown = [GrownTopic { name: name.to_owned(), partitions_before: now, partitions_after: count }];
    let warnings = growth::warnings(&visit.admin(), &grown).await;
    let content = html! {
        input type="hidden" name="name" value=(name);
        input type="hidden" name="count" value=(count);
        p { "Increase " strong { (name) } " from " strong { (count_text(now.into())) } " to " strong { (count_text(count.into())) } " partitions?" }
        (page::notice(Tone::Warn, html! { strong { "This cannot be undone." } }))
        @for warning in warnings.values().flatten() { (page::notice(Tone::Warn, with_code(warning))) }
        div.row {
            button.primary { "Add partitions" }
            a.button href=(visit.link("/topic", &[("name", name)])) { "Cancel" }
        }
    };
    let body = html! {
        (form_card(&visit, "/topic/partitions", content))
        @if visit.is_refused("/topic/partitions") { (page::card("Change the partition count", count_form(&visit, &topic))) }
    };
    Ok(question(&visit, name, "Add partitions", body))
}

pub(super) async fn add(visit: Visit) -> Result<Response, Failure> {
    let (name, count) = (visit.form.required("name")?, count_in(&visit.form)?);
    let admin = visit.admin();
    admin.create_partitions(name, count).await?;
    // Brokers learn of them a moment after the controller. They are there even if that takes too long.
    let known = async {
        while admin.describe_topic(name).await.is_ok_and(|topic| topic.partitions_count() < count) {
            sleep(METADATA_PAUSE).await;
        }
    };
    timeout(METADATA_WAIT_MAX, known).await.unwrap_or_default();
    Ok(visit
        .done(&format!("The topic now has {count} partitions."), &visit.link("/topic", &[("name", name)])))
}

fn count_in(fields: &Fields) -> Result<i32, Failure> {
    positive(fields, "count")?.ok_or_else(|| Failure::bad_request("Enter the number of partitions."))
}

fn replicas(partition: &Partition) -> Html {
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
