//! `ottla migrate --failback`: what comes before the migration to an old primary.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_client_sdk::Client;
use ottla_copy::{Error, Failback, Options, Replacement, ReturnedTopic};
use serde_json::json;

use super::archive::Directory;
use super::reporter::Reporter;
use crate::output::{Column, OutputWriter};
use crate::session::demand_consent;

/// A producer that is still at work learns from its next write that the topic is read-only, and ends its transaction.
const GRACE: Duration = Duration::from_secs(3);

pub struct Arguments<'a> {
    pub directory: &'a Path,
    pub wait: Option<Duration>,
    pub is_agreed: bool,
}

/// Returns the topics that the migration has to leave out. The inner error is the copy's.
pub async fn run(
    [new, old]: [&Client; 2],
    Arguments { directory, wait, is_agreed }: Arguments<'_>,
    options: &Options,
    out: &mut OutputWriter,
) -> Result<Result<BTreeSet<String>, Error>> {
    let (selection, grace) = (&options.selection, wait.unwrap_or(GRACE));
    if options.is_dry_run || !is_agreed {
        let planned = match ottla_copy::fail_back(new, old, selection, grace, None).await {
            Ok(planned) => planned,
            Err(error) => return Ok(Err(error)),
        };
        show(&planned, true, out)?;
        if options.is_dry_run || planned.topics.is_empty() {
            return Ok(Ok(planned.left_out));
        }
        let question = format!(
            "The topics become read-only copies. Those that have diverged are replaced, after their other records are saved in {}. Fail back?",
            directory.display()
        );
        demand_consent(&question, false)?;
    }
    let mut archive = Directory::open(directory)
        .with_context(|| format!("nothing was done: cannot save records in {}", directory.display()))?;
    match ottla_copy::fail_back(new, old, selection, grace, Some(&mut archive)).await {
        Ok(done) => show(&done, false, out).map(|()| Ok(done.left_out)),
        Err(error) => Ok(Err(error)),
    }
}

fn show(failback: &Failback, is_planned: bool, out: &mut OutputWriter) -> Result<()> {
    let row = |topic: &ReturnedTopic| {
        let reason = topic.replacement.map(|reason| match reason {
            Replacement::Diverged => "it has diverged",
            Replacement::Unrelated => "the other topic is no copy of it",
            Replacement::Tombstones => "it could miss tombstones",
        });
        let result = match (reason.is_some(), is_planned) {
            (true, true) => "would be replaced",
            (true, false) => "replaced",
            (false, true) => "would be continued",
            (false, false) => "continued",
        };
        let (records, file) = topic.saved.clone().unzip();
        json!({
            "kind": "failback", "topic": topic.name, "diverged_offsets": topic.diverged_offsets, "result": result, "reason": reason,
            "saved_records": (!is_planned).then(|| records.unwrap_or(0)), "file": file,
        })
    };
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("diverged_offsets", "OFFSETS BEYOND THE FORK"),
        Column::new("result", "RESULT"),
        Column::new("reason", "REASON"),
        Column::new("saved_records", "SAVED RECORDS"),
        Column::new("file", "FILE"),
    ];
    let rows = Vec::from_iter(failback.topics.iter().map(row));
    out.rows(&columns[..if is_planned { 4 } else { 6 }], &rows, "no topic has to give way")?;
    out.flush()?;
    drop(Reporter::with_notes(out, &failback.notes));
    Ok(())
}
