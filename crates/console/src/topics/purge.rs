//! Deletes the records of a topic or of one of its partitions, after asking.

use axum::response::Response;
use maud::{Html, html};
use ottla_admin::copies;
use ottla_admin::purge::{self, Compaction};
use ottla_client_sdk::{Operation, Topic, TopicPartition};

use super::figures::Figures;
use super::safeguards::Safeguards;
use super::{confirmation, confirmed_name, form_card, question};
use crate::icons::Icon;
use crate::page::{self, Failure, Page, Tone};
use crate::permissions::Target;
use crate::records::{chosen_partition, partition_input};
use crate::visit::Visit;

const PATH: &str = "/topic/purge";
const ONLY_COMPACTED: &str = "This topic is compacted and cannot be purged: it keeps the latest record of each key. To delete a key, \
    send a tombstone for it. To purge it anyway, first set cleanup.policy to compact,delete, which also enables retention.";

pub(super) async fn ask(visit: Visit) -> Result<Page, Failure> {
    let (admin, name) = (visit.admin(), visit.query.required("name")?);
    let topic = admin.describe_topic(name).await?;
    let topics = [&topic];
    let figures = Figures::of(&admin, &topics).await;
    let compaction = match visit.may(Operation::DescribeConfigs, Target::Topic(name)).await {
        true => Compaction::of(&admin, name).await,
        false => None,
    };
    let content = match obstacle(&visit, &topic, compaction).await {
        None => form(&visit, &topic, compaction),
        Some(obstacle) => html! {
            (page::notice(Tone::Warn, html! { (obstacle) }))
            @if compaction == Some(Compaction::Only) {
                div.row { a.button href=(visit.link("/topic/settings", &[("name", name), ("key", "cleanup.policy")])) { "Show the settings" } }
            }
        },
    };
    let body = html! {
        div.stats {
            (page::stat("Records", &figures.records_text(&topic, &topic.partitions)))
            (page::stat("Size", &figures.size_text(&topic, &topic.partitions)))
        }
        (content)
    };
    Ok(question(&visit, name, "Purge records", body))
}

/// Why the brokers would refuse, which they tell only by a code.
async fn obstacle(visit: &Visit, topic: &Topic, compaction: Option<Compaction>) -> Option<String> {
    if topic.is_internal {
        Some("This is an internal topic and cannot be purged.".to_owned())
    } else if let Some(closure) = copies::closed(&visit.admin()).await.get(topic.name.as_str()) {
        Some(format!("This topic is read-only and cannot be purged. {}", closure.meaning()))
    } else if Safeguards::of(visit, &topic.name).await.is_protected() {
        Some(format!(
            "This topic is protected and cannot be purged. To remove the protection, set {} to false.",
            purge::PROTECTION
        ))
    } else {
        (compaction == Some(Compaction::Only)).then(|| ONLY_COMPACTED.to_owned())
    }
}

fn form(visit: &Visit, topic: &Topic, compaction: Option<Compaction>) -> Html {
    let (typed, name) = (visit.typed(PATH), topic.name.as_str());
    let content = html! {
        p {
            "Deletes all records in " strong { (name) } ", including unread ones. "
            "The topic and its settings are kept, and offsets are not reset."
        }
        @if compaction == Some(Compaction::WithDeletion) {
            (page::notice(Tone::Warn, html! {
                strong { "This topic is compacted. " } "The latest record of each key is also deleted, and consumers do not receive tombstones."
            }))
        }
        (page::field("Partition", "If empty, all partitions are purged.", partition_input(typed, topic, "All")))
        (confirmation(typed, name, "This cannot be undone."))
        div.row {
            button.danger { (Icon::Trash) "Purge records" }
            a.button href=(visit.link("/records", &[("topic", name)])) { "Cancel" }
        }
    };
    form_card(visit, PATH, content)
}

pub(super) async fn purge(visit: Visit) -> Result<Response, Failure> {
    let (admin, name) = (visit.admin(), confirmed_name(&visit.form, "purge")?);
    let topic = admin.describe_topic(name).await?;
    let only = chosen_partition(&visit.form, &topic)?;
    if let Some(obstacle) = obstacle(&visit, &topic, Compaction::of(&admin, name).await).await {
        return Err(Failure::bad_request(obstacle));
    }
    let mut places = Vec::new();
    for partition in topic.partitions.iter().filter(|one| only.is_none_or(|index| index == one.index)) {
        let place = TopicPartition::new(name, partition.index);
        if partition.leader.is_none() {
            return Err(Failure::bad_request(format!("Nothing was deleted because {place} has no leader.")));
        }
        places.push(place);
    }
    let errors = purge::delete_all(&admin, &places).await;
    let message = match (errors.first(), only) {
        (Some(error), _) if errors.len() == places.len() => return Err(error.clone().into()),
        (Some(error), _) => {
            let (done, all) = (places.len() - errors.len(), places.len());
            return Err(Failure::bad_request(format!(
                "Only {done} of {all} partitions were purged: {error}"
            )));
        }
        (None, Some(index)) => format!("Purged partition {index} of {name}."),
        (None, None) => format!("Purged the topic {name}."),
    };
    Ok(visit.done(&message, &visit.link("/topic", &[("name", name)])))
}
