//! `ottla group why`: shows the findings, errors and recent events of a group, and why each partition is assigned to its member or makes
//! no progress.

use anyhow::Result;
use ottla_admin::lookups::Lookups;
use ottla_admin::omissions;
use ottla_admin::times::time_text;
use ottla_admin::why::group::{self, Surroundings};
use ottla_admin::why::progress::{COMMITS_APART_MAX, Outlook, Progress, Why};
use ottla_admin::why::stuck::{Status, StatusFields};
use ottla_client_sdk::{Admin, Cause, ErrorCode, GroupEvent, GroupType};
use ottla_protocol::phrases::{MEMBER, REPLACED};
use ottla_protocol::text::counted;
use serde::Serialize;

use crate::failure::{self, NotFound, UNREACHABLE, Unavailable};
use crate::output::{Column, Highlight, remark};
use crate::session::Session;
use crate::{errors, findings};

/// An event.
#[derive(Serialize)]
struct EventRow<'a> {
    kind: &'static str,
    group: &'a str,
    time: String,
    timestamp_ms: i64,
    generation: i32,
    event: &'a str,
    member_id: Option<&'a str>,
    client_id: Option<&'a str>,
    text: &'a str,
    /// How many events the row stands for, and the time of the first.
    #[serde(skip)]
    repeats: (usize, i64),
}

#[derive(Serialize)]
struct OutlookRow<'a> {
    kind: &'static str,
    group: &'a str,
    known_since_ms: i64,
    catch_up_ms: Option<i64>,
    #[serde(flatten)]
    status: StatusFields,
}

/// Something that could not be checked.
#[derive(Serialize)]
struct IncompleteRow<'a> {
    kind: &'static str,
    group: &'a str,
    text: &'a str,
}

/// A partition.
#[derive(Serialize)]
struct PartitionRow<'a> {
    kind: &'static str,
    group: &'a str,
    topic: &'a str,
    partition: i32,
    /// `moving`, `done` or `stuck`.
    progress: &'static str,
    is_stuck: Option<bool>,
    lag: Option<i64>,
    unread: Option<i64>,
    held_back: Option<i64>,
    member_id: Option<&'a str>,
    previous_member_id: Option<&'a str>,
    since_generation: Option<i32>,
    commit_timestamp_ms: Option<i64>,
    reason: String,
}

/// Runs the command.
///
/// # Errors
/// A group that does not exist; errors that keep brokers from answering.
pub async fn run(id: &str, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    // These come first also because a group that does not exist may have some.
    let mut found = group::findings(&admin, id).await?;
    let shown = found.iter().take_while(|finding| Why::is_final(finding)).count();
    findings::show("finding", Some(id), &found[..shown], &mut session.out)?;
    let mut why = Why::ask(&session.client, &mut Lookups::complete(&admin), id).await;
    if let Ok(why) = &mut why {
        watch(why, &admin).await?;
        why.revise(&mut found);
    }
    findings::show("finding", Some(id), &found[shown..], &mut session.out)?;
    let around = Surroundings::of(&session.client, id, &found, why.as_ref().ok()).await;
    findings::show("topic-finding", Some(id), &around.topic_findings, &mut session.out)?;
    let first = found.iter().chain(&around.topic_findings).min_by_key(|finding| finding.is_hint);
    if first.is_none() {
        why.iter().filter_map(Why::doubt).for_each(omissions::report);
    }
    if session.out.is_json() {
        for text in crate::outcome::take_omissions().texts() {
            session.out.json(&IncompleteRow { kind: "incomplete", group: id, text })?;
        }
    }
    if let (None, Ok(why)) = (first, &why) {
        session.out.paragraph("", &summary(why, &around))?;
        session.out.line("")?;
    }
    errors::show_related(&around.errors, &mut session.out)?;
    let is_quorum_lost = found.iter().any(|it| it.cause == Cause::NoController && !it.is_hint);
    if is_quorum_lost && why.as_ref().is_err_and(|error| failure::of_cluster(error) == UNREACHABLE) {
        let text = format!(
            "cannot describe group {id}: a broker that it needs is unavailable, and the quorum is lost"
        );
        return Err(Unavailable(text).into());
    }
    // The usual advice for a missing group is to check its id, but these findings show that clients use it.
    let is_explained = found.iter().any(|it| it.cause != Cause::NoController);
    if is_explained && why.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::GroupIdNotFound)) {
        return Err(NotFound(format!("group {id} does not exist; the findings explain why")).into());
    }
    let why = why?;
    let status = why.status();
    headline(&why, session)?;
    if let Some(Outlook { known_since_ms, catch_up_ms, sentences }) = why.outlook() {
        if session.out.is_json() {
            session.out.json(&OutlookRow {
                kind: "outlook",
                group: id,
                known_since_ms,
                catch_up_ms,
                status: status.as_ref().into(),
            })?;
        }
        sentences.iter().try_for_each(|sentence| session.out.paragraph("", sentence))?;
    }
    if let Some(explanation) = &why.explanation {
        events(id, &explanation.events, session)?;
        session.out.line("")?;
    }
    show(&why, session)?;
    // The tables may have pushed the finding off the screen.
    session.out.line("")?;
    if let Some(Status::Stuck(reason)) =
        status.filter(|_| first.is_some_and(|it| it.cause != Cause::StandsStill))
    {
        session.out.paragraph("", &format!("The group is stuck {reason}."))?;
    }
    Ok(session.out.paragraph("", &first.map_or_else(|| summary(&why, &around), findings::headline))?)
}

/// The result for a group without findings.
fn summary(why: &Why, around: &Surroundings) -> String {
    let verdicts = why.partitions.iter().map(|partition| why.verdict(partition));
    let halted: Vec<_> =
        verdicts.filter(|(it, _)| matches!(it, Progress::Waiting | Progress::Stuck)).collect();
    match halted.first() {
        Some((_, reason)) => {
            format!(
                "No progress in {} of {}: {reason}.",
                halted.len(),
                counted(why.partitions.len(), "partition")
            )
        }
        None if !around.errors.entries.is_empty() => "No findings, but check the recent errors.".to_owned(),
        None if omissions::exist() => "No findings, but the check is incomplete.".to_owned(),
        None => "No problems found.".to_owned(),
    }
}

/// Keeps only the latest of three or more equal events, with their number and the time of the first. Member ids change with every restart, so
/// they are not compared.
fn folded(events: &[GroupEvent]) -> Vec<(&GroupEvent, (usize, i64))> {
    let key = |event: &GroupEvent| {
        let mut words: Vec<&str> = event.text.split(' ').collect();
        for index in 1..words.len() {
            if matches!(words[index - 1], MEMBER | REPLACED) {
                words[index] = "";
            }
        }
        (event.kind.clone(), event.client_id.clone(), words.join(" "))
    };
    let keys: Vec<_> = events.iter().map(key).collect();
    let rows = events.iter().enumerate().filter_map(|(index, event)| {
        let same: Vec<usize> = (0..keys.len()).filter(|other| keys[*other] == keys[index]).collect();
        match same[..] {
            [first, _, .., last] => {
                (index == last).then_some((event, (same.len(), events[first].timestamp_ms)))
            }
            _ => Some((event, (1, event.timestamp_ms))),
        }
    });
    rows.collect()
}

async fn watch(why: &mut Why, admin: &Admin) -> Result<()> {
    if why.may_be_stuck() {
        remark(&format!("watching the group's commits for {} s", COMMITS_APART_MAX.as_secs()));
        why.watch(admin).await?;
    }
    Ok(())
}

fn headline(why: &Why, session: &mut Session) -> Result<()> {
    let (group, explanation) = (&why.group, why.explanation.as_ref());
    let unit = if group.group_type == GroupType::Classic { "generation" } else { "epoch" };
    let generation = explanation.map_or(String::new(), |told| format!(" in {unit} {}", told.generation));
    let members = group.members.len();
    session.out.paragraph(
        "",
        &format!(
            "group {} is {}{generation}, members {members}: {}",
            group.id,
            group.state,
            why.state_meaning()
        ),
    )?;
    if explanation.is_none() {
        session.out.paragraph(
            "",
            "this cluster does not record group events; the following is derived from offsets and members",
        )?;
    }
    Ok(())
}

fn events(id: &str, events: &[GroupEvent], session: &mut Session) -> Result<()> {
    let events = match session.out.is_json() {
        true => events.iter().map(|event| (event, (1, event.timestamp_ms))).collect(),
        false => folded(events),
    };
    let rows: Vec<EventRow> = events
        .into_iter()
        .map(|(event, repeats)| EventRow {
            repeats,
            kind: "event",
            group: id,
            time: time_text(event.timestamp_ms).unwrap_or_else(|| "-".to_owned()),
            timestamp_ms: event.timestamp_ms,
            generation: event.generation,
            event: &event.kind,
            member_id: event.member_id.as_deref(),
            client_id: event.client_id.as_deref(),
            text: &event.text,
        })
        .collect();
    let columns = [
        Column::new("time", "TIME"),
        Column::new("generation", "GEN"),
        Column::new("event", "EVENT").highlight(|event| match event.as_str() {
            Some("timed-out" | "removed" | "not-stored") => Highlight::Bad,
            Some("stable") => Highlight::Good,
            _ => Highlight::Plain,
        }),
    ];
    let text = ("WHAT HAPPENED", |row: &EventRow| match row.repeats {
        (1, _) => row.text.to_owned(),
        (count, first_ms) => {
            format!("{} ({count} times since {})", row.text, time_text(first_ms).unwrap_or_default())
        }
    });
    session.out.rows_with_sentences(
        &columns,
        &rows,
        text,
        "no events since the group's coordinator started",
    )?;
    Ok(())
}

fn show(why: &Why, session: &mut Session) -> Result<()> {
    let rows: Vec<PartitionRow> = why
        .partitions
        .iter()
        .map(|partition| {
            let (consumed, told) = (&partition.consumed, partition.told.as_ref());
            let (progress, reason) = why.verdict(partition);
            let assigned = told.map(|told| format!("; {}", told.reason)).unwrap_or_default();
            PartitionRow {
                kind: "partition",
                group: &why.group.id,
                topic: consumed.place.topic.as_str(),
                partition: consumed.place.partition,
                progress: if session.out.is_json() { progress.name() } else { progress.label() },
                is_stuck: partition.is_stuck,
                unread: consumed.unread(),
                lag: consumed.lag(),
                held_back: consumed.held_back(),
                member_id: consumed.member.as_ref().map(|member| member.id.as_str()),
                previous_member_id: told.and_then(|told| told.previous_member_id.as_deref()),
                since_generation: told.map(|told| told.since_generation),
                commit_timestamp_ms: partition.commit_ms,
                reason: reason + &assigned,
            }
        })
        .collect();
    let mut columns = vec![
        Column::new("topic", "TOPIC").brief(),
        Column::new("partition", "PARTITION"),
        Column::new("progress", "PROGRESS").highlight(|progress| match progress.as_str() {
            Some("stuck") => Highlight::Bad,
            Some("waiting") => Highlight::Doubtful,
            _ => Highlight::Good,
        }),
        Column::new("unread", "LAG"),
    ];
    columns.extend(super::held_back_column(rows.iter().map(|row| row.held_back)));
    columns.extend([Column::new("since_generation", "SINCE"), Column::new("member_id", "MEMBER").brief()]);
    let reason = ("WHY", |row: &PartitionRow| row.reason.clone());
    session.out.rows_with_sentences(
        &columns,
        &rows,
        reason,
        "no partitions: nothing is assigned or committed",
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_loop_is_folded_and_other_events_stay() {
        let texts = [
            "a-1 joined",
            "a-1 left (closed)",
            "a-2 joined",
            "a-2 left (poll timeout)",
            "a-3 joined",
            "a-3 left (closed)",
        ];
        let events = (0..).zip(texts).map(|(ms, text)| {
            let mut event = GroupEvent::default();
            (event.timestamp_ms, event.text) = (ms, format!("member {text}"));
            event
        });
        let events = Vec::from_iter(events);
        let rows = folded(&events).into_iter().map(|(event, repeats)| (event.timestamp_ms, repeats));
        assert_eq!(Vec::from_iter(rows), [(1, (1, 1)), (3, (1, 3)), (4, (3, 0)), (5, (1, 5))]);
    }
}
