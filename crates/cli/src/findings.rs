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
    for Finding { cause, text, evidence, remedy, topic, is_hint } in findings {
        if out.is_json() {
            let (hint, topic) = (*is_hint, topic.as_deref());
            out.json(&FindingRow { kind, group, cause, hint, topic, text, evidence, remedy })?;
        }
        out.paragraph("", &format!("{} ({cause}): {text}", if *is_hint { "hint" } else { "problem" }))?;
        for line in evidence {
            out.paragraph("  - ", line)?;
        }
        out.paragraph("  ", remedy)?;
        out.line("")?;
    }
    Ok(out.flush()?)
}
