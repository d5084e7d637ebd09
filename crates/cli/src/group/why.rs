//! `ottla group why`: shows the findings, errors and recent events of a group, and why each partition is assigned to its member or makes
//! no progress.

use anyhow::Result;
use ottla_admin::lookups::Lookups;
use ottla_admin::times::time_text;
use ottla_admin::why::group::{self, Surroundings};
use ottla_admin::why::progress::{COMMITS_APART_MAX, Outlook, Why, state_meaning};
use ottla_client_sdk::{Admin, Cause, DescribedGroup, GroupEvent, GroupExplanation, GroupType};
use serde::Serialize;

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
}

#[derive(Serialize)]
struct OutlookRow<'a> {
    kind: &'static str,
    group: &'a str,
    known_since_ms: i64,
    catch_up_ms: Option<i64>,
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
    lag: Option<i64>,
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
    let shown = found.iter().take_while(|finding| !finding.is_hint).count();
    findings::show("finding", Some(id), &found[..shown], &mut session.out)?;
    let mut why = Why::ask(&mut Lookups::complete(&admin), id).await;
    if let Ok(why) = &mut why {
        // Where the cluster has no history, only a watch shows whether somebody reads.
        if found.iter().any(|finding| finding.cause == Cause::NobodyReads.name()) {
            watch(why, &admin).await?;
        }
        why.revise(&mut found);
    }
    findings::show("finding", Some(id), &found[shown..], &mut session.out)?;
    let around = Surroundings::of(&session.client, id, &found, why.as_ref().ok()).await;
    findings::show("topic-finding", Some(id), &around.topic_findings, &mut session.out)?;
    errors::show_related(&around.errors, &mut session.out)?;
    let mut why = why?;
    watch(&mut why, &admin).await?;
    headline(&why.group, why.explanation.as_ref(), session)?;
    if let Some(Outlook { known_since_ms, catch_up_ms, sentences }) = why.outlook() {
        if session.out.is_json() {
            session.out.json(&OutlookRow { kind: "outlook", group: id, known_since_ms, catch_up_ms })?;
        }
        sentences.iter().try_for_each(|sentence| session.out.paragraph("", sentence))?;
    }
    if let Some(explanation) = &why.explanation {
        events(id, &explanation.events, session)?;
        session.out.line("")?;
    }
    show(&why, session)
}

async fn watch(why: &mut Why, admin: &Admin) -> Result<()> {
    if why.may_be_stuck() {
        remark(&format!("watching the commits of the members for {} s", COMMITS_APART_MAX.as_secs()));
        why.watch(admin).await?;
    }
    Ok(())
}

fn headline(
    group: &DescribedGroup,
    explanation: Option<&GroupExplanation>,
    session: &mut Session,
) -> Result<()> {
    let unit = if group.group_type == GroupType::Classic { "generation" } else { "epoch" };
    let generation = explanation.map_or(String::new(), |told| format!(" in {unit} {}", told.generation));
    let members = group.members.len();
    session.out.paragraph(
        "",
        &format!(
            "group {} is {}{generation}, members {members}: {}",
            group.id,
            group.state,
            state_meaning(group)
        ),
    )?;
    if explanation.is_none() {
        session.out.paragraph(
            "",
            "this broker keeps no explanations (Ottla's do); the following is derived from offsets and members",
        )?;
    }
    Ok(())
}

fn events(id: &str, events: &[GroupEvent], session: &mut Session) -> Result<()> {
    let rows: Vec<EventRow> = events
        .iter()
        .map(|event| EventRow {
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
    let text = ("WHAT HAPPENED", |row: &EventRow| row.text.to_owned());
    session.out.rows_with_sentences(
        &columns,
        &rows,
        text,
        "nothing happened since its coordinator started",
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
                progress: progress.name(),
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
            _ => Highlight::Good,
        }),
        Column::new("lag", "LAG"),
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
