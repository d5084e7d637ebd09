//! How `group why` and `topic why` show findings.

use anyhow::Result;
use ottla_admin::why::Finding;
use serde::Serialize;

use crate::output::OutputWriter;

#[derive(Serialize)]
struct FindingRow<'a> {
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<&'a str>,
    cause: &'static str,
    hint: bool,
    topic: Option<&'a str>,
    partition: Option<i32>,
    offset: Option<i64>,
    text: &'a str,
    evidence: &'a [String],
    remedy: &'a str,
}

/// `kind` is that of the lines of JSON.
///
/// # Errors
/// When standard output cannot be written.
pub fn show(
    kind: &'static str,
    group: Option<&str>,
    findings: &[Finding],
    out: &mut OutputWriter,
) -> Result<()> {
    for finding @ Finding { cause, text, evidence, remedy, topic, is_hint, record, .. } in findings {
        if out.is_json() {
            let (hint, topic) = (*is_hint, topic.as_deref());
            let (partition, offset) =
                record.as_ref().map(|(place, offset)| (place.partition, *offset)).unzip();
            out.json(&FindingRow {
                kind,
                group,
                cause: cause.name(),
                hint,
                topic,
                partition,
                offset,
                text,
                evidence,
                remedy,
            })?;
        }
        out.paragraph("", &headline(finding))?;
        for line in evidence {
            out.paragraph("  - ", line)?;
        }
        for line in remedy.lines() {
            // A command on a line of its own can be copied as it is.
            match line.strip_prefix('`').and_then(|it| it.strip_suffix('`')).filter(|it| !it.contains('`')) {
                Some(command) => out.line(&format!("    {command}"))?,
                None => out.paragraph("  ", line)?,
            }
        }
        out.line("")?;
    }
    Ok(out.flush()?)
}

pub fn headline(Finding { cause, text, is_hint, .. }: &Finding) -> String {
    format!("{} ({cause}): {text}", if *is_hint { "hint" } else { "problem" })
}
