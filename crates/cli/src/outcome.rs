//! The end of every command: its omissions decide the exit code and the last lines of JSON.

use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_admin::omissions::{self, Omissions};

use crate::failure::UNHEALTHY;
use crate::options::{Color, OutputFormat};
use crate::output::{OfKind, OutputWriter, remark};

/// The `kind` of the JSON objects that say what a result lacks.
const OMISSION_KIND: &str = "incomplete";

/// How many of the omissions the command's own JSON lists.
static TAKEN: AtomicUsize = AtomicUsize::new(0);

/// Prints each omission to standard error as soon as it is reported, since some commands never end.
pub fn print_omissions() {
    omissions::listen(|text| remark(&format!("ottla: incomplete: {text}")));
}

/// The omissions so far, for a command whose JSON has its own place for them. Only later ones are appended.
pub fn take_omissions() -> Omissions {
    let omissions = omissions::of_process();
    TAKEN.store(omissions.all().len(), Ordering::Relaxed);
    omissions
}

/// Appends the omissions to JSON output. The command's own writer must have been flushed.
pub fn append_omissions(format: OutputFormat) {
    let mut out = OutputWriter::new(format, Color::Never);
    if out.is_json() {
        let omissions = omissions::of_process();
        let mut rows = omissions
            .all()
            .iter()
            .skip(TAKEN.load(Ordering::Relaxed))
            .map(|row| OfKind { kind: OMISSION_KIND, row });
        let written = rows.try_for_each(|row| out.json(&row)).and_then(|()| out.flush());
        out.close_on_error(written);
    }
}

/// Replaces success by a failure if the result is incomplete.
pub fn exit_code(code: ExitCode) -> ExitCode {
    if code == ExitCode::SUCCESS && !omissions::of_process().is_empty() { UNHEALTHY.into() } else { code }
}
