//! Resets the offsets of a group. The preview works them out, and its form carries them, so that what is set is what was shown.

use std::collections::BTreeSet;

use axum::response::{Redirect, Response};
use maud::{Html, html};
use ottla_admin::lag::{self, Committed};
use ottla_admin::lookups::{Lookups, PATIENCE};
use ottla_admin::offset_spec::OffsetSpec;
use ottla_admin::omissions;
use ottla_admin::reset::{self, Outcome, Target};
use ottla_admin::times::parse_timestamp_in_utc;
use ottla_admin::units::count_text;
use ottla_client_sdk::{DescribedGroup, GroupType, TopicPartition};

use crate::format;
use crate::page::{self, Failure, Page, Section, Tone};
use crate::records::{chosen_partition, next_committed};
use crate::table::Table;
use crate::visit::{Fields, Visit};

/// The most partitions in one reset. The preview shows all of them.
const PARTITIONS_MAX: usize = 10_000;
const TARGETS: [(&str, &str); 6] = [
    ("", "Choose…"),
    ("earliest", "Earliest offset"),
    ("latest", "Latest offset"),
    ("time", "Timestamp"),
    ("offset", "Specific offset"),
    ("shift", "Shift by"),
];

/// The chosen kind of target. A value that is not a number can only be a time, so it needs no choice.
fn target_kind(query: &Fields) -> &str {
    let is_time = query.number("value").is_err();
    query.get("to").unwrap_or(if is_time { "time" } else { "" })
}

fn parse_target(to: &str, value: &str) -> Result<Target, Failure> {
    let number = value.trim().parse::<i64>().ok();
    let (target, advice) = match to {
        "earliest" | "latest" if !value.trim().is_empty() => (
            None,
            "A reset to the earliest or latest offset takes no value. Choose Timestamp, Specific offset or Shift by, or clear the value.",
        ),
        "earliest" => return Ok(Target::To(OffsetSpec::Beginning)),
        "latest" => return Ok(Target::To(OffsetSpec::End)),
        "time" => {
            let ms = parse_timestamp_in_utc(value).map_err(Failure::bad_request)?;
            return Ok(Target::To(OffsetSpec::Time(ms)));
        }
        "offset" => (
            number.filter(|offset| *offset >= 0).map(|offset| Target::To(OffsetSpec::Offset(offset))),
            "Enter an offset of 0 or more.",
        ),
        "shift" => (number.map(Target::Shift), "Enter an integer. A negative one moves the offsets back."),
        _ => (None, "Choose where to reset the offsets to."),
    };
    target.ok_or_else(|| Failure::bad_request(advice))
}

/// Leads to the preview of a reset that skips one record.
pub(super) async fn skip(visit: Visit) -> Result<Redirect, Failure> {
    let after = (next_committed(&visit).await?.1 + 1).to_string();
    let [name, topic, partition] = ["name", "topic", "partition"].map(|key| (key, visit.query.text(key)));
    Ok(Redirect::to(
        &visit.link("/group/reset", &[name, topic, partition, ("to", "offset"), ("value", &after)]),
    ))
}

pub(super) async fn preview(visit: Visit) -> Result<Page, Failure> {
    let name = visit.query.required("name")?;
    let admin = visit.admin();
    let group = admin.describe_group(name).await?;
    // With members, the form only says that they have to stop, and their commits may never be stable.
    let committed = if group.members.is_empty() {
        reset::committed(&admin, &group).await?
    } else {
        lag::committed(&admin, &group).await?
    };
    let mut known: BTreeSet<TopicPartition> = committed.keys().cloned().collect();
    if group.group_type == GroupType::Share {
        // Also those that have no start offset yet.
        known.extend(admin.share_offsets(name).await?.into_keys());
    }
    let topics = known.iter().map(|place| place.topic.as_str());
    let topics: BTreeSet<&str> = topics.chain(visit.query.get("topic")).collect();
    let (topic, to) = (visit.query.text("topic"), target_kind(&visit.query));
    let form = html! {
        form.toolbar method="get" action=(visit.link("/group/reset", &[])) data-previews="plan" {
            input type="hidden" name="name" value=(name);
            (page::field("Topic", "", html! {
                select name="topic" {
                    option value="" { "All topics of the group" }
                    @for one in &topics { option value=(one) selected[*one == topic] { (one) } }
                }
            }))
            (page::field("Partition", "", html! {
                input.narrow type="number" name="partition" min="0" placeholder="All" value=(visit.query.text("partition"));
            }))
            (page::field("Reset to", "", html! {
                select name="to" { @for (value, label) in TARGETS { option value=(value) selected[value == to] { (label) } } }
            }))
            (format::time_field("Offset, shift or time", "value", visit.query.text("value"), "2026-01-31 12:00"))
            button.primary[to.is_empty()] { "Preview" }
        }
    };
    let is_submitted = visit.query.pairs().any(|(name, _)| matches!(name, "to" | "value"));
    let plan = if is_submitted { plan(&visit, &group, &known, &committed).await } else { Ok(html! {}) };
    let body = html! {
        @if let Err(refusal) = reset::refuse_members(&group) { (page::notice(Tone::Warn, html! { (refusal.to_string()) ", then reload this page" })) }
        (page::card("", form))
        div.stack #plan { (visit.or_notice(plan).await) }
    };
    Ok(Page::new(Section::Groups, "Reset offsets", body)
        .subtitle(html! { "Nothing changes until you confirm the preview." })
        .parent("Groups", visit.link("/groups", &[]))
        .parent(name, visit.link("/group", &[("name", name)])))
}

async fn plan(
    visit: &Visit,
    group: &DescribedGroup,
    known: &BTreeSet<TopicPartition>,
    committed: &Committed,
) -> Result<Html, Failure> {
    let target = parse_target(target_kind(&visit.query), visit.query.text("value"))?;
    let admin = visit.admin();
    let places = chosen_places(visit, known).await?;
    if places.is_empty() {
        return Err(Failure::bad_request("The group has no offsets to reset."));
    }
    if places.len() > PARTITIONS_MAX {
        let text = format!(
            "The console can reset at most {PARTITIONS_MAX} partitions at once. Choose a topic, or use ottla group reset."
        );
        return Err(Failure::bad_request(text));
    }
    let mut lookups = Lookups::partial(&admin, PATIENCE);
    let mut plan = reset::plan(&mut lookups, &places, committed, target).await?;
    let offsets = plan.offsets();
    if offsets.len() < places.len() {
        omissions::report(format!(
            "the reset would change only {} of {} partitions",
            offsets.len(),
            places.len()
        ));
    }
    let offsets: String =
        offsets.iter().map(|(place, new)| format!("{}:{}:{new} ", place.topic, place.partition)).collect();
    let table = Table::new(visit, ["Topic", "#Partition", "#Current", "#New", "Effect", "#New lag"]);
    table.sort(&mut plan.partitions, |(place, committed, outcome)| {
        let (offset, lag) = match *outcome {
            Outcome::Set { offset, lag } => (Some(offset), Some(lag)),
            Outcome::NothingToShift | Outcome::Unanswered => (None, None),
        };
        let change = offset.zip(*committed).map(|(new, now)| new - now);
        [
            place.topic.as_str().into(),
            place.partition.into(),
            (*committed).into(),
            offset.into(),
            change.into(),
            lag.into(),
        ]
    });
    let stays = |why: &str| html! { td.muted colspan="3" { "Unchanged: " (why) } };
    let rows = html! {
        @for (place, committed, outcome) in &plan.partitions {
            tr {
                td { (visit.topic_link(&place.topic)) }
                td.num { (place.partition) }
                td.num { (committed.map_or(format::UNKNOWN.to_owned(), count_text)) }
                @match outcome {
                    Outcome::Set { offset, lag } => {
                        td.num { strong { (count_text(*offset)) } }
                        td { (committed.map(|committed| effect(*offset - committed)).unwrap_or_default()) }
                        td.num { (count_text(*lag)) }
                    },
                    Outcome::NothingToShift => (stays("there is no committed offset to shift")),
                    Outcome::Unanswered => (stays(&unanswered(&lookups.gaps))),
                }
            }
        }
    };
    Ok(html! {
        @for remark in &plan.remarks { (page::notice(Tone::Warn, html! { (remark) })) }
        @if let Target::To(OffsetSpec::Time(ms)) = target {
            p { "The group will continue with the first record at or after " (format::time(ms)) "." }
        }
        (page::card("Preview", table.render(rows)))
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

/// The partitions that the form selects, of the topics that the group is `known` to read or of one that the form names.
async fn chosen_places(
    visit: &Visit,
    known: &BTreeSet<TopicPartition>,
) -> Result<BTreeSet<TopicPartition>, Failure> {
    let name = match (visit.query.get("topic"), known.first().zip(known.last())) {
        (Some(name), _) => name,
        (None, _) if visit.query.number("partition")?.is_none() => {
            let admin = visit.admin();
            return Ok(reset::whole_topics(&mut Lookups::complete(&admin), known.clone()).await?);
        }
        (None, Some((first, last))) if first.topic == last.topic => first.topic.as_str(),
        (None, _) => return Err(Failure::bad_request("Choose the topic of this partition.")),
    };
    let topic = visit.admin().describe_topic(name).await?;
    let indexes = match chosen_partition(&visit.query, &topic)? {
        Some(index) => index..index + 1,
        None => 0..topic.partitions_count(),
    };
    Ok(indexes.map(|index| TopicPartition::new(name, index)).collect())
}

/// Why the offsets of a partition are unknown.
fn unanswered(gaps: &[(&str, String)]) -> String {
    match gaps.first() {
        Some((_, why)) => format!("its offsets could not be looked up ({why}); preview again"),
        None => "the partition has no available leader or was deleted".to_owned(),
    }
}

fn effect(change: i64) -> String {
    match change {
        0 => "unchanged".to_owned(),
        1 => "skips 1 offset".to_owned(),
        2.. => format!("skips {} offsets", count_text(change)),
        _ => format!("rewinds by {}", count_text(-change)),
    }
}

pub(super) async fn apply(visit: Visit) -> Result<Response, Failure> {
    let name = visit.form.required("name")?;
    let offsets = parse_offsets(visit.form.text("offsets"))
        .ok_or_else(|| Failure::bad_request("The submitted offsets are invalid. Preview the reset again."))?;
    let admin = visit.admin();
    let group = admin.describe_group(name).await?;
    reset::refuse_members(&group)?;
    reset::apply(&admin, &group, &offsets).await?;
    Ok(visit.done("The offsets have been reset.", &visit.link("/group", &[("name", name)])))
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
        for (to, value) in [
            ("time", ""),
            ("time", "1200"),
            ("offset", "-1"),
            ("shift", "1.5"),
            ("x", "1"),
            ("", "1"),
            ("earliest", "2026-01-31"),
            ("latest", "5"),
        ] {
            assert!(parse_target(to, value).is_err(), "{to} {value}");
        }
    }

    #[test]
    fn offsets_are_taken_all_or_not_at_all() {
        let both = vec![(TopicPartition::new("a-1", 0), 5), (TopicPartition::new("b", 2), 0)];
        assert_eq!(parse_offsets("a-1:0:5 b:2:0 "), Some(both));
        for bad in ["", "a:0:5 b:2", "a:0:-1", "a:x:1"] {
            assert_eq!(parse_offsets(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_failed_lookup_is_not_blamed_on_a_missing_leader() {
        assert!(unanswered(&[("partitions", "no response within 3s".to_owned())]).contains("no response"));
        assert!(unanswered(&[]).contains("no available leader"));
    }
}
