//! `ottla group why`: shows the findings and recent events of a group, and why each partition is assigned to its member or makes no
//! progress.

use anyhow::Result;
use ottla_admin::times::time_text;
use ottla_admin::why::{self, COMMITS_APART_MAX, Why, state_meaning};
use ottla_client_sdk::{DescribedGroup, Finding, GroupEvent, GroupExplanation, GroupType};
use serde::Serialize;

use crate::output::{Column, Highlight, remark};
use crate::session::Session;

/// A finding.
#[derive(Serialize)]
struct FindingRow<'a> {
    kind: &'static str,
    group: &'a str,
    cause: &'static str,
    hint: bool,
    topic: Option<&'a str>,
    text: &'a str,
    evidence: &'a [String],
    remedy: &'a str,
}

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
    // They come first also because a group that does not exist may have some.
    findings(id, &why::findings(&admin, id).await?, session)?;
    let mut why = Why::ask(&admin, id).await?;
    if why.may_be_stuck() {
        remark(&format!("watching the commits of the members for {} s", COMMITS_APART_MAX.as_secs()));
        why.watch(&admin).await?;
    }
    headline(&why.group, why.explanation.as_ref(), session)?;
    if let Some(explanation) = &why.explanation {
        events(id, &explanation.events, session)?;
        session.out.line("")?;
    }
    show(&why, session)
}

fn findings(id: &str, findings: &[Finding], session: &mut Session) -> Result<()> {
    for finding in findings {
        let Finding { cause, text, evidence, remedy, .. } = finding;
        let row = FindingRow {
            kind: "finding",
            group: id,
            cause: cause.name(),
            hint: finding.is_hint,
            topic: finding.topic.as_deref(),
            text,
            evidence,
            remedy,
        };
        let weight = if finding.is_hint { "hint" } else { "problem" };
        session.out.done(&row, &format!("{weight} ({cause}): {text}"))?;
        for line in evidence {
            session.out.line(&format!("  - {line}"))?;
        }
        session.out.line(&format!("  {remedy}"))?;
        session.out.line("")?;
    }
    Ok(session.out.flush()?)
}

fn headline(
    group: &DescribedGroup,
    explanation: Option<&GroupExplanation>,
    session: &mut Session,
) -> Result<()> {
    let unit = if group.group_type == GroupType::Classic { "generation" } else { "epoch" };
    let generation = explanation.map_or(String::new(), |told| format!(" in {unit} {}", told.generation));
    let members = group.members.len();
    session.out.line(&format!(
        "group {} is {}{generation}, members {members}: {}",
        group.id,
        group.state,
        state_meaning(group)
    ))?;
    if explanation.is_none() {
        session.out.line(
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
        Column::new("generation", "GENERATION"),
        Column::new("event", "EVENT").highlight(|event| match event.as_str() {
            Some("timed-out" | "removed" | "not-stored") => Highlight::Bad,
            Some("stable") => Highlight::Good,
            _ => Highlight::Plain,
        }),
        Column::new("text", "WHAT HAPPENED").brief(),
    ];
    session.out.rows(&columns, &rows, "nothing happened since its coordinator started")?;
    Ok(())
}

fn show(why: &Why, session: &mut Session) -> Result<()> {
    let rows: Vec<PartitionRow> = why
        .partitions
        .iter()
        .map(|partition| {
            let (consumed, told) = (&partition.consumed, partition.told.as_ref());
            let (progress, reason) = why.verdict(partition);
            PartitionRow {
                kind: "partition",
                group: &why.group.id,
                topic: consumed.place.topic.as_str(),
                partition: consumed.place.partition,
                progress: progress.name(),
                lag: consumed.lag(),
                member_id: consumed.member.as_ref().map(|member| member.id.as_str()),
                previous_member_id: told.and_then(|told| told.previous_member_id.as_deref()),
                since_generation: told.map(|told| told.since_generation),
                commit_timestamp_ms: told.and_then(|told| told.commit_timestamp_ms),
                reason,
            }
        })
        .collect();
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("progress", "PROGRESS").highlight(|progress| match progress.as_str() {
            Some("stuck") => Highlight::Bad,
            _ => Highlight::Good,
        }),
        Column::new("lag", "LAG"),
        Column::new("since_generation", "SINCE"),
        Column::new("member_id", "MEMBER").brief(),
        Column::new("reason", "WHY").brief(),
    ];
    session.out.rows(&columns, &rows, "no partitions: nothing is assigned or committed")?;
    Ok(())
}
