//! `ottla migrate --failback`: what comes before the migration to an old primary.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use ottla_client_sdk::Client;
use ottla_copy::{Error, Failback, Note, Options, Replacement, ReturnedTopic, Safekeeping};
use serde_json::json;

use super::archive::{Directory, note_of_earlier_runs};
use super::reporter::Reporter;
use crate::output::{Column, OutputWriter};
use crate::session::demand_consent;

/// A producer that is still at work learns from its next write that the topic is read-only, and ends its transaction.
const GRACE: Duration = Duration::from_secs(3);

pub struct Arguments<'a> {
    pub directory: &'a Path,
    pub wait: Option<Duration>,
    pub is_agreed: bool,
    pub skips_backup: bool,
}

/// Returns the topics that the migration has to leave out. The inner error is the copy's.
pub async fn run(
    [new, old]: [&Client; 2],
    Arguments { directory, wait, is_agreed, skips_backup }: Arguments<'_>,
    options: &Options,
    out: &mut OutputWriter,
) -> Result<Result<BTreeSet<String>, Error>> {
    let (selection, grace) = (&options.selection, wait.unwrap_or(GRACE));
    let mut earlier = note_of_earlier_runs(directory);
    if options.is_dry_run || !is_agreed {
        let mut planned = match ottla_copy::fail_back(new, old, selection, grace, None).await {
            Ok(planned) => planned,
            Err(error) => return Ok(Err(error)),
        };
        planned.notes.extend(earlier.take());
        show(&planned, true, out)?;
        if options.is_dry_run || planned.topics.is_empty() {
            return Ok(Ok(planned.left_out));
        }
        let question = format!(
            "The topics become read-only copies. Those that have diverged are replaced, after {} saved in {}. Fail back?",
            if skips_backup {
                "only their diverged records are"
            } else {
                "their diverged records and a full backup are"
            },
            directory.display()
        );
        demand_consent(&question, false)?;
    }
    let mut archive = Directory::open(directory)
        .with_context(|| format!("nothing was done: cannot save records in {}", directory.display()))?;
    let (path, reporter) = (archive.path().to_owned(), Reporter::new(out));
    let backup_directory = (!skips_backup).then_some(path.as_path());
    let safekeeping = Safekeeping { archive: &mut archive, backup_directory, observer: &reporter };
    let done = ottla_copy::fail_back(new, old, selection, grace, Some(safekeeping)).await;
    reporter.clear();
    match done {
        Ok(mut done) => {
            done.notes.extend(earlier);
            show(&done, false, out).map(|()| Ok(done.left_out))
        }
        Err(error) => Ok(Err(error)),
    }
}

fn show(failback: &Failback, is_planned: bool, out: &mut OutputWriter) -> Result<()> {
    let row = |topic: &ReturnedTopic| {
        let reason = topic.replacement.map(|reason| match reason {
            Replacement::Diverged => "it has diverged",
            Replacement::Unrelated => "the other topic is not a copy of it",
            Replacement::Tombstones => "it could miss tombstones",
            Replacement::Purged => "it has deleted records that the new primary has",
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
            "backup": reason.and(failback.backup.as_ref()),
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
    out.rows(&columns[..if is_planned { 4 } else { 6 }], &rows, "no topic needs a failback")?;
    out.flush()?;
    let mut notes = failback.notes.clone();
    notes.extend(failback.backup.as_ref().map(|location| Note::new(
        "replaced topics",
        format!("they are incomplete until the copy has caught up; their former records are in a backup at {location}"),
        "keep it until then; if the new primary is lost first, use `ottla restore` with that directory",
    )));
    drop(Reporter::with_notes(out, &notes));
    Ok(())
}
