//! The end of every command: its omissions decide the exit code and the last lines of JSON.

use std::process::ExitCode;

use ottla_admin::omissions;
use serde_json::json;

use crate::failure::UNHEALTHY;
use crate::options::{Color, OutputFormat};
use crate::output::{OutputWriter, remark};

/// The `kind` of the JSON objects that say what a result lacks.
pub const OMISSION_KIND: &str = "omission";

/// Prints each omission to standard error as soon as it is reported, since some commands never end.
pub fn print_omissions() {
    omissions::listen(|text| remark(&format!("ottla: incomplete: {text}")));
}

/// Appends the omissions to JSON output. The command's own writer must have been flushed.
pub fn append_omissions(format: OutputFormat) {
    let mut out = OutputWriter::new(format, Color::Never);
    if out.is_json() {
        let omissions = omissions::of_process();
        let mut rows = omissions.texts().iter().map(|text| json!({"kind": OMISSION_KIND, "text": text}));
        let written = rows.try_for_each(|row| out.json(&row)).and_then(|()| out.flush());
        out.close_on_error(written);
    }
}

/// Replaces success by a failure if the result is incomplete.
pub fn exit_code(code: ExitCode) -> ExitCode {
    if code == ExitCode::SUCCESS && !omissions::of_process().is_empty() { UNHEALTHY.into() } else { code }
}
