//! Resets the offsets of a group. The preview works them out, and its form carries them, so that what is set is what was shown.

use std::collections::BTreeSet;

use axum::response::Response;
use maud::{Markup, html};
use ottla_client_sdk::{DescribedGroup, GroupType, Isolation, Position, TopicPartition};

use super::lag::{self, Partitions};
use super::topic_names;
use crate::format;
use crate::leaders::{Leaders, Offsets};
use crate::page::{self, Failure, Page, Section, Tone};
use crate::records::parse_time;
use crate::visit::Visit;

/// The most partitions in one reset. The preview shows all of them.
const PARTITIONS_MAX: usize = 10_000;
const TARGETS: [(&str, &str); 5] = [
    ("earliest", "The earliest record"),
    ("latest", "The end"),
    ("time", "A time"),
    ("offset", "An offset"),
    ("shift", "Shifted by a number"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    At(Position),
    Shift(i64),
}

impl Target {
    fn parse(to: &str, value: &str) -> Result<Target, Failure> {
        let number = value.trim().parse::<i64>().ok();
        let (target, advice) = match to {
            "earliest" => return Ok(Target::At(Position::Beginning)),
            "latest" => return Ok(Target::At(Position::End)),
            "time" => return Ok(Target::At(Position::Timestamp(parse_time(value)?))),
            "offset" => (
                number.filter(|offset| *offset >= 0).map(|offset| Target::At(Position::Offset(offset))),
                "Enter an offset of 0 or more.",
            ),
            "shift" => (number.map(Target::Shift), "Enter a whole number, with a minus to go back."),
            _ => (None, "Choose where to reset the offsets to."),
        };
        target.ok_or_else(|| Failure::bad_request(advice))
    }

    /// The new offset, within the log. `found` is the offset of the position.
    fn offset(self, committed: Option<i64>, found: Option<i64>, beginning: i64, end: i64) -> Option<i64> {
        let wanted = match self {
            Target::At(_) => found?,
            Target::Shift(count) => committed?.saturating_add(count),
        };
        Some(wanted.clamp(beginning, end.max(beginning)))
    }
}

pub(super) async fn preview(visit: Visit) -> Result<Page, Failure> {
    let name = visit.query.required("name")?;
    let admin = visit.admin();
    let group = admin.describe_group(name).await?;
    let partitions = lag::partitions(&admin, &group).await?;
    let (topic, to) = (visit.query.text("topic"), visit.query.text("to"));
    let form = html! {
        form.toolbar method="get" action=(visit.link("/group/reset", &[])) {
            input type="hidden" name="name" value=(name);
            (page::field("Topic", "", html! {
                select name="topic" {
                    option value="" { "All topics of the group" }
                    @for known in topic_names(&partitions) { option value=(known) selected[known == topic] { (known) } }
                }
            }))
            (page::field("Reset to", "", html! {
                select name="to" { @for (value, label) in TARGETS { option value=(value) selected[value == to] { (label) } } }
            }))
            (page::field("Time (UTC), offset or number", "", html! {
                input type="text" name="value" value=(visit.query.text("value")) placeholder="2026-01-31 12:00";
            }))
            button.primary[to.is_empty()] { "Preview" }
        }
    };
    let plan = match to {
        "" => Ok(html! {}),
        _ => plan(&visit, &group, &partitions).await,
    };
    let body = html! {
        @if let Some(refusal) = refusal(&group) { (page::notice(Tone::Warn, html! { (refusal) })) }
        (page::card("", form))
        (plan.unwrap_or_else(|failure| failure.notice()))
    };
    Ok(Page::new(Section::Groups, "Reset offsets", body)
        .subtitle(html! { "Nothing changes until you confirm the preview." })
        .parent("Groups", visit.link("/groups", &[]))
        .parent(name, visit.link("/group", &[("name", name)])))
}

async fn plan(visit: &Visit, group: &DescribedGroup, partitions: &Partitions) -> Result<Markup, Failure> {
    let target = Target::parse(visit.query.text("to"), visit.query.text("value"))?;
    let admin = visit.admin();
    let mut places = BTreeSet::new();
    match visit.query.get("topic") {
        Some(topic) => {
            let count = admin.describe_topic(topic).await?.partitions_count();
            places.extend((0..count).map(|index| TopicPartition::new(topic, index)));
        }
        None => places.extend(partitions.keys().cloned()),
    }
    if places.is_empty() {
        return Err(Failure::bad_request("The group has no offsets to reset."));
    }
    if places.len() > PARTITIONS_MAX {
        let text = format!(
            "These are more than {PARTITIONS_MAX} partitions: choose a topic, or use `ottla group reset`."
        );
        return Err(Failure::bad_request(text));
    }
    let leaders = Leaders::of(&admin, &places).await;
    let found = match target {
        Target::At(position) => leaders.offsets(&admin, position, Isolation::Committed).await,
        Target::Shift(_) => Offsets::new(),
    };
    let beginnings = leaders.offsets(&admin, Position::Beginning, Isolation::Committed).await;
    let ends = leaders.offsets(&admin, Position::End, Isolation::Committed).await;
    let (mut rows, mut offsets) = (Vec::new(), String::new());
    for place in &places {
        let committed = partitions.get(place).and_then(|progress| progress.committed);
        let new = match beginnings.get(place).zip(ends.get(place)) {
            Some((beginning, end)) => {
                match target.offset(committed, found.get(place).copied(), *beginning, *end) {
                    Some(new) => Ok((new, (end - new).max(0))),
                    None if matches!(target, Target::Shift(_)) => Err("there is no offset to shift"),
                    None => Err("its leader does not answer"),
                }
            }
            None => Err("it has no leader that answers, or is deleted"),
        };
        if let Ok((new, _)) = new {
            offsets.push_str(&format!("{}:{}:{new} ", place.topic, place.partition));
        }
        rows.push(html! {
            tr {
                td { (visit.topic_link(&place.topic)) }
                td.num { (place.partition) }
                td.num { (committed.map_or(format::UNKNOWN.to_owned(), format::count)) }
                @match new {
                    Ok((new, lag)) => {
                        td.num { strong { (format::count(new)) } }
                        td { (committed.map(|committed| effect(new - committed)).unwrap_or_default()) }
                        td.num { (format::count(lag)) }
                    },
                    Err(why) => td.muted colspan="3" { "Left as it is: " (why) },
                }
            }
        });
    }
    let headers = ["Topic", "#Partition", "#Now", "#New", "Effect", "#Lag then"];
    Ok(html! {
        (page::card("Preview", page::table(&headers, html! { @for row in rows { (row) } })))
        @if group.members.is_empty() && !offsets.is_empty() {
            (visit.post("/group/reset", html! {
                input type="hidden" name="name" value=(group.id);
                input type="hidden" name="offsets" value=(offsets);
                div.row {
                    button.primary { "Reset offsets" }
                    a.button href=(visit.link("/group", &[("name", &group.id)])) { "Cancel" }
                }
            }))
        }
    })
}

fn effect(change: i64) -> String {
    match change {
        0 => "unchanged".to_owned(),
        1.. => format!("skips {}", format::count(change)),
        _ => format!("goes back by {}", format::count(-change)),
    }
}

/// Members would continue from their own positions, and overwrite the new offsets.
fn refusal(group: &DescribedGroup) -> Option<String> {
    let (first, count) = (&group.members.first()?.client_id, group.members.len());
    let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
    Some(format!(
        "The group has active members ({first}{others}), which would overwrite new offsets: stop them first."
    ))
}

pub(super) async fn apply(visit: Visit) -> Result<Response, Failure> {
    let name = visit.form.required("name")?;
    let offsets = parse_offsets(visit.form.text("offsets"))
        .ok_or_else(|| Failure::bad_request("These are not the offsets of a preview: make a new one."))?;
    let admin = visit.admin();
    let group = admin.describe_group(name).await?;
    if let Some(refusal) = refusal(&group) {
        return Err(Failure::bad_request(refusal));
    }
    match group.group_type {
        GroupType::Share => admin.set_share_offsets(name, &offsets).await?,
        _ => admin.set_committed_offsets(name, &offsets).await?,
    }
    Ok(visit.done("The offsets are reset.", &visit.link("/group", &[("name", name)])))
}

/// Reads `TOPIC:PARTITION:OFFSET`s between spaces. The names of topics contain neither.
fn parse_offsets(text: &str) -> Option<Vec<(TopicPartition, i64)>> {
    let mut offsets = Vec::new();
    for word in text.split_whitespace() {
        let (topic, rest) = word.split_once(':')?;
        let (partition, offset) = rest.split_once(':')?;
        let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
        offsets.push((TopicPartition::new(topic, partition.parse().ok()?), offset));
    }
    (1..=PARTITIONS_MAX).contains(&offsets.len()).then_some(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_do_not_fit_the_target_are_refused() {
        for (to, value) in [("time", ""), ("offset", "-1"), ("shift", "1.5"), ("x", "1")] {
            assert!(Target::parse(to, value).is_err(), "{to} {value}");
        }
    }

    #[test]
    fn new_offsets_stay_within_the_log() {
        assert_eq!(Target::Shift(-3).offset(Some(15), None, 10, 20), Some(12));
        assert_eq!(Target::Shift(-9).offset(Some(15), None, 10, 20), Some(10));
        assert_eq!(Target::Shift(i64::MAX).offset(Some(15), None, 10, 20), Some(20));
        assert_eq!(Target::Shift(1).offset(None, None, 10, 20), None);
        assert_eq!(Target::At(Position::Offset(99)).offset(None, Some(99), 10, 20), Some(20));
    }

    #[test]
    fn offsets_are_taken_all_or_not_at_all() {
        let both = vec![(TopicPartition::new("a-1", 0), 5), (TopicPartition::new("b", 2), 0)];
        assert_eq!(parse_offsets("a-1:0:5 b:2:0 "), Some(both));
        for bad in ["", "a:0:5 b:2", "a:0:-1", "a:x:1"] {
            assert_eq!(parse_offsets(bad), None, "{bad}");
        }
    }
}
