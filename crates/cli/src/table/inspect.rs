//! `ottla table status` and `ottla table verify`.

use std::process::ExitCode;

use anyhow::Result;
use ottla_admin::times::time_text;
use ottla_protocol::text::counted;
use ottla_table::status::{Status, TableState};
use ottla_table::verify::{Counts, Verification};

use super::target::{GroupArgs, TargetArgs, exit_code};
use super::values::ValueArgs;
use crate::output::{Column, Highlight};
use crate::session::Session;

const COLUMNS: [Column; 8] = [
    Column::new("topic", "TOPIC"),
    Column::new("table", "TABLE"),
    Column::new("state", "STATE").highlight(|state| match state.as_str() {
        Some("running") => Highlight::Good,
        Some("paused" | "retrying") => Highlight::Bad,
        _ => Highlight::Doubtful,
    }),
    Column::new("rows", "ROWS"),
    Column::new("bad_rows", "UNDECODABLE"),
    Column::new("lag", "LAG").written(|row, key| row[key].is_null().then(|| "unknown".to_owned())),
    Column::new("retention_left_ms", "RETENTION LEFT").duration().written(|row, key| {
        let text = match row["retention"].as_str() {
            Some("none") => "unlimited",
            Some("size") => "size-limited",
            _ => "unknown",
        };
        row[key].is_null().then(|| text.to_owned())
    }),
    Column::new("committed_ms", "LAST COMMIT").time(),
];

pub async fn status(target: &TargetArgs, group: GroupArgs, session: &mut Session) -> Result<ExitCode> {
    let target = target.open(session).await?;
    let group = group.group.unwrap_or(target.default_group);
    let rows = ottla_table::status::status(&target.tables, &target.listing, &group).await;
    session.out.rows(&COLUMNS, &rows, "no tables")?;
    for row in &rows {
        for detail in details(row) {
            session.out.line(&format!("{}: {detail}", row.topic))?;
        }
    }
    Ok(exit_code(rows.iter().all(Status::is_healthy), target.has_unmatched))
}

fn details(status: &Status) -> Vec<String> {
    let time = |ms: Option<i64>| ms.and_then(time_text).unwrap_or_default();
    let mut lines = Vec::from_iter(status.error.clone());
    if let Some(error) = status.last_error.as_ref().filter(|_| status.last_error != status.error) {
        lines.push(format!("last error, at {}: {error}", time(status.last_error_ms)));
    }
    if status.state == TableState::Stopped && status.lag > Some(0) {
        lines.push(format!(
            "no writer has reported since {}; it has stopped, cannot reach the cluster, or has lost the Read \
             permission on the topic or the group",
            time(status.writer_seen_ms)
        ));
    } else if status.state == TableState::Running && status.lag > Some(0) {
        lines.push(format!("the writer last reported its state at {}", time(status.writer_seen_ms)));
    } else if status.state == TableState::Absent {
        lines.push("the table does not exist; check the destination, --namespace and --table".to_owned());
    } else if status.state == TableState::Unknown && status.error.is_none() {
        lines.push(format!(
            "no writer has reported to group {}; if it uses another one, add --group",
            status.group
        ));
    }
    for (count, text) in [
        (status.unstable_offsets, "cannot be read until an open transaction ends"),
        (status.skipped_offsets, "had been deleted unread and skipped with --accept"),
    ] {
        lines.extend(
            count.filter(|count| *count > 0).map(|count| format!("{} {text}", counted(count, "offset"))),
        );
    }
    lines.extend(status.warnings.iter().cloned());
    lines
}

pub async fn verify(target: &TargetArgs, values: &ValueArgs, session: &mut Session) -> Result<ExitCode> {
    let decoding = values.decoding(session)?;
    let (target, mut is_success) = (target.open(session).await?, true);
    for topic in target.listing.values() {
        let result = ottla_table::verify::verify(&target.tables, &decoding, topic).await;
        is_success &= result.is_success();
        session.out.done(&result, &summary(&result))?;
        if let count @ 1.. = result.counts.undecodable {
            let (rows, topic) = (counted(count, "row"), &result.topic);
            ottla_admin::omissions::report(format!(
                "{rows} of {topic} could not be compared: the record cannot be decoded"
            ));
        }
        for line in result.error.iter().chain(&result.counts.examples).chain(&result.notes) {
            session.out.line(&format!("  {line}"))?;
        }
        session.out.flush()?;
    }
    Ok(exit_code(is_success, target.has_unmatched))
}

fn summary(result: &Verification) -> String {
    let Counts { matched, missing, duplicate, altered, unexpected, .. } = result.counts;
    if result.error.is_some() && matched + missing + duplicate + altered + unexpected == 0 {
        return format!("{}: FAILED", result.topic);
    }
    let verdict = match (
        result.is_success(),
        result.counts.undecodable + result.counts.incomplete + result.counts.uncertain,
    ) {
        (true, 0) => "ok",
        (true, _) => "ok (incomplete)",
        (false, _) => "FAILED",
    };
    let mut text = format!("{}: {verdict}: {}", result.topic, counted(matched, "matching row"));
    for (count, kind) in
        [(missing, "missing"), (duplicate, "duplicate"), (altered, "altered"), (unexpected, "unexpected")]
    {
        text.extend((count > 0).then(|| format!(", {count} {kind}")));
    }
    text
}
