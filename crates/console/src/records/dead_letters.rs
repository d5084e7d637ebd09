//! The newest dead letters of a share group, and the command that replays them.

use maud::{Html, html};
use ottla_admin::dead_letters::{DeadLetter, GROUP_HEADER, TOPIC_SETTING};
use ottla_admin::lookups::PATIENCE;
use ottla_admin::omissions;
use ottla_client_sdk::{ConsumerRecord, Isolation, Operation, Position, Resource, Topic};
use tokio::time::timeout;

use super::read::{Limits, Reader};
use super::scan::Direction;
use super::view::View;
use super::{payload, record_link};
use crate::page::{self, Failure, Tone};
use crate::permissions::Target;
use crate::visit::Visit;
use crate::{format, legible};

const LIMITS: Limits = Limits { rows: 10, kept_bytes: usize::MAX };
/// Groups may share a topic, and their pages refresh often, so only this many recent offsets are searched.
const SEARCHED_OFFSETS_MAX: usize = 1000;

pub(crate) async fn card(visit: &Visit, group: &str) -> Html {
    let content = match timeout(PATIENCE, content(visit, group)).await {
        Ok(content) => visit.or_notice(content).await,
        Err(_elapsed) => {
            omissions::report("reading the dead letters timed out");
            return Html::default();
        }
    };
    page::card("Dead letters", content)
}

async fn content(visit: &Visit, group: &str) -> Result<Html, Failure> {
    let admin = visit.admin();
    // A request without the permission would be recorded as a denial.
    let granted = admin.group_authorized_operations(group).await?;
    if !granted.contains(&Operation::DescribeConfigs) {
        return Err(Failure::forbidden(
            "Showing dead letters requires the DescribeConfigs permission on the group.",
        ));
    }
    let settings = admin.describe_configs(&Resource::Group(group.to_owned())).await?;
    let setting = settings.into_iter().find(|entry| entry.key == TOPIC_SETTING).unwrap_or_default();
    let Some(name) = setting.value.as_deref().filter(|name| !name.is_empty()) else {
        return Ok(html! {
            p.muted { "This group has no dead letter topic. The group setting " code { (TOPIC_SETTING) } " selects one." }
        });
    };
    // Asking for a missing topic would add to the errors that brokers remember.
    let Some(topic) = admin.list_topics().await?.into_iter().find(|topic| topic.name == name) else {
        return Ok(match setting.is_default {
            true => html! {
                p.muted { "The topic " code { (name) } " is created with the first dead letter. It does not exist yet, or you may not describe it." }
            },
            false => page::notice(
                Tone::Warn,
                html! { "The dead letter topic " code { (name) } " does not exist, or you may not describe it." },
            ),
        });
    };
    visit.require("Showing dead letters", Operation::Read, Target::Topic(name)).await?;
    report_leaderless(&topic);
    let reader = Reader { client: &visit.client, topic: name, isolation: Isolation::Committed };
    let available = topic.partitions.iter().filter(|one| one.leader.is_some()).take(SEARCHED_OFFSETS_MAX);
    let partitions: Vec<i32> = available.map(|one| one.index).collect();
    let whole = reader.ranges(&partitions, Position::Beginning).await?;
    let (mut recent, share) = (whole.clone(), (SEARCHED_OFFSETS_MAX / partitions.len().max(1)) as i64);
    recent.values_mut().for_each(|range| range.start = range.start.max(range.end - share));
    let covers_topic = recent == whole && partitions.len() == topic.partitions.len();
    let pick = |record: ConsumerRecord| std::future::ready(row(visit, group, &record).map(|row| (row, 0)));
    let reading = reader.page(recent, Direction::Backward, LIMITS, pick).await;
    if let Some(error) = reading.error {
        return Err(error.into());
    }
    let is_complete = covers_topic && reading.left.is_empty();
    let rows = html! { @for row in &reading.rows { (row.content) } };
    Ok(html! {
        @if !reading.rows.is_empty() { (page::table(&["Time", "Original record", "#Deliveries", "Reason"], rows)) }
        p {
            @match (reading.rows.is_empty(), is_complete) {
                (true, true) => "This group has no dead letters. ",
                (true, false) => "Only the most recent records were searched, and none is from this group. ",
                (false, false) => "Only the most recent dead letters are shown. ",
                (false, true) => {},
            }
            a href=(visit.link("/records", &[("topic", name), ("header", &condition(group))])) { "Show all in " (name) }
        }
        div.row {
            span.muted { "This command sends all dead letters of this group to their original topics again, after you confirm its plan. Replayed dead letters stay in this list." }
            span.spacer {}
            button.small type="button" data-copy="replay" { "Copy command" }
        }
        pre.code #replay { (command(name, group)) }
    })
}

fn report_leaderless(topic: &Topic) {
    if topic.partitions.iter().any(|one| one.leader.is_none()) {
        omissions::report("dead letters may be missing, because a partition of their topic has no leader");
    }
}

/// `None` if the record is not a dead letter of this group.
fn row(visit: &Visit, group: &str, record: &ConsumerRecord) -> Option<Html> {
    record.headers().find(|header| *header == (GROUP_HEADER.as_bytes(), Some(group.as_bytes())))?;
    let link = record_link(visit, record.topic(), record.partition(), record.offset());
    Some(html! {
        tr {
            td.nowrap { a href=(link) { (format::time(record.timestamp_ms())) } }
            @match DeadLetter::of(record) {
                Ok(Some(letter)) => {
                    td.nowrap {
                        @if let Some((partition, offset)) = letter.partition.zip(letter.offset) {
                            a href=(record_link(visit, &letter.topic, partition, offset)) { (letter.topic) "-" (partition) ", offset " (offset) }
                        } @else { (visit.topic_link(&letter.topic)) }
                    }
                    td.num { @if let Some(count) = letter.delivery_count { (count) } @else { (format::UNKNOWN) } }
                    td.clip { bdi dir="ltr" { (payload::preview(Some(letter.message.as_deref().unwrap_or(format::UNKNOWN).as_bytes()), View::Text, None)) } }
                },
                Ok(None) => td.muted colspan="3" { "The headers do not name the original topic." },
                Err(error) => td.muted colspan="3" { "Invalid dead letter: " (error.to_string()) },
            }
        }
    })
}

fn is_plain(name: &str) -> bool {
    name.chars().all(|sign| sign.is_ascii_alphanumeric() || "._-".contains(sign))
}

/// The header filter for the group. An unusual name becomes a JSON string without invisible characters and
/// apostrophes, so that it can be copied from a page and put in a shell's single quotes.
fn condition(group: &str) -> String {
    let quoted = || legible::json(&serde_json::Value::from(group).to_string()).replace('\'', r"\u0027");
    format!("{GROUP_HEADER}={}", if is_plain(group) { group.to_owned() } else { quoted() })
}

/// The name of an existing topic needs no quotes, but may look like an option.
fn command(topic: &str, group: &str) -> String {
    let quote = if is_plain(group) { "" } else { "'" };
    let filter = format!("--header {quote}{}{quote}", condition(group));
    match topic.starts_with('-') {
        true => format!("ottla replay {filter} -- {topic}"),
        false => format!("ottla replay {topic} {filter}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_leader_is_reported() {
        let mut topic = Topic::default();
        topic.partitions.push(Default::default());
        for leader in [None, Some(1)] {
            topic.partitions[0].leader = leader;
            let ((), omissions) = omissions::collect(async { report_leaderless(&topic) }).await;
            assert_eq!(omissions.is_empty(), leader.is_some());
        }
    }

    #[test]
    fn names_stay_text_in_the_command() {
        assert_eq!(
            command("dlq.jobs", "workers"),
            "ottla replay dlq.jobs --header __dlq.errors.group=workers"
        );
        assert_eq!(
            command("--yes", "a' $HOME\n\u{202e}"),
            r#"ottla replay --header '__dlq.errors.group="a\u0027 $HOME\n\u202e"' -- --yes"#
        );
    }
}
