//! The page of one group: findings, errors, lag, members, partitions and events.

use std::collections::BTreeMap;

use maud::{Html, html};
use ottla_admin::lag::{self, ConsumedPartition, Lag, TIMED_PARTITIONS_MAX};
use ottla_admin::lookups::{Lookups, PATIENCE, briefly};
use ottla_admin::names;
use ottla_admin::units::{count_text, duration_text};
use ottla_admin::why::group::{self, Surroundings};
use ottla_admin::why::progress::Why;
use ottla_client_sdk::{DescribedGroup, Error, ErrorCode, GroupMember, GroupType, TopicPartition};

use super::{charts, held_back, progress, type_name};
use crate::format;
use crate::icons::Icon;
use crate::page::{self, Failure, Page, Paging, Section, Tone};
use crate::records::dead_letters;
use crate::table::{Key, Table};
use crate::visit::Visit;
use crate::why;

const REFRESH_SECONDS: u32 = 4;
const MEMBERS_MAX: usize = 200;

pub(super) async fn show(visit: Visit) -> Result<Page, Failure> {
    let name = visit.query.required("name")?;
    let admin = visit.admin();
    let mut lookups = Lookups::partial(&admin, PATIENCE);
    let (mut findings, mut described) =
        tokio::join!(group::findings(&admin, name), Why::ask(&visit.client, &mut lookups, name));
    if let (Ok(findings), Ok(described)) = (&mut findings, &mut described) {
        described.revise(findings);
    }
    let (around, details) = tokio::join!(
        Surroundings::of(
            &visit.client,
            name,
            findings.as_deref().unwrap_or_default(),
            described.as_ref().ok()
        ),
        details(&visit, name, described.as_ref(), findings.as_ref().is_ok_and(|all| !all.is_empty())),
    );
    let body = html! {
        div.stack #findings data-live {
            @match &findings {
                Ok(findings) => {
                    @if let Ok(described) = &described { (progress::notice(described, findings, &around)) }
                    (why::findings(&visit, Some(name), findings))
                    (why::findings(&visit, None, &around.topic_findings))
                    (why::related_errors(&visit, &around.errors))
                },
                // Otherwise the same error stands below.
                Err(error) => @if described.as_ref().err().map(Error::code) != Some(error.code()) { (page::error(error)) },
            }
        }
        div.stack #group data-live { (details) }
    };
    let actions = html! {
        @if described.is_ok() && !visit.read_only {
            a.button href=(visit.link("/group/reset", &[("name", name)])) { "Reset offsets" }
            (visit.post_confirmed("/group/delete", &format!("Delete the group {name} and its committed offsets?"), html! {
                input type="hidden" name="name" value=(name);
                button.danger { (Icon::Trash) "Delete group" }
            }))
        }
    };
    let page = Page::new(Section::Groups, name, body).parent("Groups", visit.link("/groups", &[]));
    Ok(page.actions(actions).refresh(REFRESH_SECONDS))
}

async fn details(visit: &Visit, id: &str, described: Result<&Why, &Error>, has_findings: bool) -> Html {
    let why = match described {
        Ok(why) => why,
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && has_findings => {
            return page::card(
                "",
                page::empty("This group does not exist", "The findings above explain why."),
            );
        }
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
            let hint = "No consumer has joined it or committed an offset. Check group.id, and which cluster the consumer connects to.";
            let meant =
                names::nearest_group(&visit.admin(), id).await.map(|id| format!(" Did you mean {id}?"));
            return page::card(
                "",
                page::empty("This group does not exist", &format!("{hint}{}", meant.unwrap_or_default())),
            );
        }
        // Its offsets may be all that is unknown.
        Err(error) => {
            let group = briefly(PATIENCE, visit.admin().describe_group(id)).await;
            return html! { (visit.error(error).await) @if let Some(group) = group { (members(visit, &group)) } };
        }
    };
    let group = &why.group;
    let mut partitions: Vec<_> = why.partitions.iter().map(|partition| partition.consumed.clone()).collect();
    lag::measure_time(&visit.client, &mut partitions).await;
    let (records, time) = (Lag::unread(&partitions), Lag::in_time(&partitions));
    let charts = charts::cards(visit, &group.id, &partitions).await;
    let dead_letters = if group.group_type == GroupType::Share {
        dead_letters::card(visit, id).await
    } else {
        html! {}
    };
    html! {
        div.stats {
            (page::stat("State", &group.state))
            (page::stat("Members", &group.members.len().to_string()))
            (page::stat("Lag in records", &records.text(count_text)))
            @if let Some(count @ 1..) = lag::held_back(&partitions) {
                (page::stat("Held back by open transactions", &count_text(count)))
            }
            (page::stat("Lag in time", &time.text(duration_text)))
        }
        (charts)
        (members(visit, group))
        (partitions_card(visit, why, &partitions))
        (dead_letters)
        @if let Some(explanation) = &why.explanation { (progress::events(visit, &explanation.events)) }
        p.muted.small {
            "Type " (type_name(group.group_type, &group.protocol_type))
            @if !group.assignor.is_empty() { ", assignor " (group.assignor) }
            @if let Some(epoch) = group.epoch { ", epoch " (epoch) }
            ", coordinated by broker " (group.coordinator) ". Lag in time is the age of the first unread record"
            @if partitions.len() > TIMED_PARTITIONS_MAX { ", in the " (TIMED_PARTITIONS_MAX) " partitions with the most lag" }
            "."
        }
    }
}

fn members(visit: &Visit, group: &DescribedGroup) -> Html {
    let table = Table::named(visit, "members", ["Client", "Member", "Host", "Assignment"]);
    let mut members: Vec<&GroupMember> = group.members.iter().collect();
    table.sort(&mut members, |member| {
        let first = member.partitions.iter().min().map(ToString::to_string);
        [
            member.client_id.as_str().into(),
            member.id.as_str().into(),
            member.host.as_str().into(),
            first.into(),
        ]
    });
    let rows = html! {
        @for member in members.iter().take(MEMBERS_MAX) {
            tr {
                td { (member.client_id) @if let Some(instance) = &member.instance_id { " " (page::badge(Tone::Info, instance)) } }
                td.mono.small { (member.id) }
                td.mono { (member.host.trim_start_matches('/')) }
                td { (assignment(visit, member)) }
            }
        }
        @if group.members.len() > MEMBERS_MAX {
            tr { td.muted colspan="4" { "and " (group.members.len() - MEMBERS_MAX) " more" } }
        }
    };
    let content = if group.members.is_empty() {
        page::empty("No members", "No consumer of this group is running.")
    } else {
        table.render(rows)
    };
    page::card("Members", content)
}

fn assignment(visit: &Visit, member: &GroupMember) -> Html {
    const TOPICS_MAX: usize = 5;
    let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for place in &member.partitions {
        by_topic.entry(&place.topic).or_default().push(place.partition);
    }
    let more = by_topic.len().saturating_sub(TOPICS_MAX);
    html! {
        @if by_topic.is_empty() { span.muted { "no partitions" } }
        @for (topic, indexes) in by_topic.into_iter().take(TOPICS_MAX) { div { (visit.topic_link(topic)) " " (ranges(indexes)) } }
        @if more > 0 { div.muted { "and " (more) " more topics" } }
    }
}

/// As in `0–3, 7`.
fn ranges(mut indexes: Vec<i32>) -> String {
    indexes.sort_unstable();
    let runs = indexes.chunk_by(|a, b| a.checked_add(1) == Some(*b)).map(|run| match run {
        [first, .., last] => format!("{first}–{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(", ")
}

/// `partitions` are those of `why`, with their lags in time.
fn partitions_card(visit: &Visit, why: &Why, partitions: &[ConsumedPartition]) -> Html {
    let group = &why.group;
    if partitions.is_empty() {
        return page::card(
            "Partitions",
            page::empty("No partitions", "The group has no assigned partitions or committed offsets."),
        );
    }
    let mut readers: BTreeMap<&TopicPartition, (&str, usize)> = BTreeMap::new();
    for member in &group.members {
        for place in &member.partitions {
            readers.entry(place).or_insert((&member.client_id, 0)).1 += 1;
        }
    }
    let paging = Paging::new(visit, partitions.len());
    let lag_max = partitions.iter().filter_map(ConsumedPartition::unread).max();
    let lag_ms_max = partitions.iter().filter_map(|progress| progress.lag_ms).max();
    let bar = |value: Option<i64>, max: Option<i64>, format: fn(i64) -> String| {
        html! {
            @if let Some(value) = value {
                (format(value)) progress.lag value=(value) max=(max.unwrap_or(0).max(1)) aria-hidden="true" {}
            } @else { span.muted { "unknown" } }
        }
    };
    let offset = |offset: Option<i64>| offset.map_or(format::UNKNOWN.to_owned(), count_text);
    let committed = if group.group_type == GroupType::Share { "#Start" } else { "#Committed" };
    let headers = [
        "Topic",
        "#Partition",
        "Consumer",
        committed,
        "#End",
        "#Lag in records",
        "#Lag in time",
        "Progress",
        "",
    ];
    let table = Table::new(visit, headers).at("partitions");
    let mut partitions: Vec<_> = partitions.iter().zip(&why.partitions).collect();
    table.sort(&mut partitions, |(one, watched)| {
        [
            one.place.topic.as_str().into(),
            one.place.partition.into(),
            readers.get(&one.place).map(|(client, _)| *client).into(),
            one.committed.into(),
            one.end.into(),
            one.unread().into(),
            one.lag_ms.into(),
            why.verdict(watched).0.label().into(),
            Key::Unknown,
        ]
    });
    let reset = |place: &TopicPartition| {
        let index = place.partition.to_string();
        visit.link("/group/reset", &[("name", &group.id), ("topic", &place.topic), ("partition", &index)])
    };
    let rows = html! {
        @for (progress, watched) in paging.of(&partitions) {
            @let place = &progress.place;
            tr {
                td { (visit.topic_link(&place.topic)) }
                td.num { (place.partition) }
                td {
                    @match readers.get(place) {
                        Some((client, 1)) => (client),
                        Some((_, count)) => { (count) " members" },
                        None => span.muted { "unassigned" },
                    }
                }
                td.num { (offset(progress.committed)) }
                td.num { (offset(progress.end)) }
                td.num.nowrap { (bar(progress.unread(), lag_max, count_text)) (held_back(progress.held_back())) }
                td.num.nowrap { (bar(progress.lag_ms, lag_ms_max, duration_text)) }
                (progress::cell(why, watched))
                td { @if !visit.read_only { div.row.setting-actions {
                    a.button.small href=(reset(place)) aria-label={ "Reset " (place.to_string()) } { "Reset" }
                } } }
            }
        }
    };
    html! { (page::card("Partitions", table.render(rows))) (paging.links(visit)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_shown_as_ranges() {
        assert_eq!(ranges(vec![7, 1, 0, 2, 9, 10]), "0–2, 7, 9–10");
    }
}
