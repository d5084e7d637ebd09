//! `ottla migrate --resync`: replaces copies that the mirror cannot continue.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result};
use ottla_client_sdk::Client;
use ottla_copy::{Error, ResyncedTopic};
use serde_json::json;

use super::archive::{Directory, note_of_earlier_runs};
use super::reporter::Reporter;
use crate::output::{Column, OutputWriter};
use crate::session::demand_consent;

pub struct Arguments<'a> {
    pub topics: &'a [String],
    pub directory: &'a Path,
    pub is_dry_run: bool,
    pub is_agreed: bool,
}

/// The inner error is the copy's.
pub async fn run(
    [source, standby]: [&Client; 2],
    Arguments { topics, directory, is_dry_run, is_agreed }: Arguments<'_>,
    out: &mut OutputWriter,
) -> Result<Result<(), Error>> {
    let earlier = note_of_earlier_runs(directory);
    // All are checked first, so that a mistyped name changes nothing.
    let mut planned = Vec::new();
    for name in BTreeSet::from_iter(topics) {
        match ottla_copy::resync(source, standby, name, None).await {
            Ok(topic) => planned.push(topic),
            Err(error) => return Ok(Err(error)),
        }
    }
    if is_dry_run || planned.iter().all(|topic| topic.reason.is_none()) {
        show(&planned, true, out)?;
        drop(Reporter::with_notes(out, earlier.as_slice()));
        out.line("nothing was changed")?;
        return Ok(Ok(out.flush()?));
    }
    if !is_agreed {
        show(&planned, true, out)?;
        let question = format!(
            "The records that only the standby has are saved in {}, and the copies start again empty. Replace them?",
            directory.display()
        );
        demand_consent(&question, false)?;
    }
    let mut archive = Directory::open(directory).with_context(|| {
        format!(
            "nothing was done: cannot save records in {}; choose another directory with --save-to",
            directory.display()
        )
    })?;
    let mut done = Vec::new();
    for topic in &planned {
        match ottla_copy::resync(source, standby, &topic.name, Some(&mut archive)).await {
            Ok(topic) => done.push(topic),
            Err(error) => return show(&done, false, out).map(|()| Err(error)),
        }
    }
    show(&done, false, out)?;
    drop(Reporter::with_notes(out, earlier.as_slice()));
    out.line(
        "the replaced copies stay read-only, and the mirror (`ottla migrate --follow`) fills them again",
    )?;
    Ok(Ok(out.flush()?))
}

fn show(topics: &[ResyncedTopic], is_planned: bool, out: &mut OutputWriter) -> Result<()> {
    let row = |ResyncedTopic { name, reason, diverged_offsets, saved }: &ResyncedTopic| {
        let result = match (reason, is_planned) {
            (Some(_), true) => "would be replaced",
            (Some(_), false) => "replaced",
            (None, _) => "kept",
        };
        json!({
            "kind": "resync", "topic": name, "diverged_offsets": diverged_offsets, "result": result,
            "reason": reason.unwrap_or("the mirror can continue it"),
            "saved_records": (!is_planned).then(|| saved.as_ref().map_or(0, |(count, _)| *count)),
            "file": saved.as_ref().map(|(_, file)| file),
        })
    };
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("result", "RESULT"),
        Column::new("reason", "REASON"),
        Column::new("diverged_offsets", "OFFSETS ONLY HERE"),
        Column::new("saved_records", "SAVED RECORDS"),
        Column::new("file", "FILE"),
    ];
    let shown = if is_planned { 4 } else { columns.len() };
    out.rows(&columns[..shown], &Vec::from_iter(topics.iter().map(row)), "no copy was replaced")?;
    Ok(out.flush()?)
}
