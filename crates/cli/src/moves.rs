//! Shows moves of partitions for `topic move` and `cluster balance`, and their progress on standard error: a bar on a terminal, and JSON
//! lines otherwise.

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use ottla_admin::moves::{self, Event, Move, Options, Report, Throttle};
use ottla_admin::units::{bytes_text, duration_text};
use ottla_client_sdk::Admin;
use ottla_protocol::text::counted_as;

use crate::failure::UNHEALTHY;
use crate::output::{Column, OfKind, OutputWriter, remark};
use crate::session::{interrupted, stopped};

const BAR_INTERVAL: Duration = Duration::from_secs(1);
const LINE_INTERVAL: Duration = Duration::from_secs(2);

const ADVICE: &str = "moves in progress continue: `ottla topic move` shows them. Run this command again to finish, or cancel \
    with `ottla topic move --cancel`; both remove the throttles that it has set";

/// Writes the moves that change anything.
///
/// # Errors
/// When standard output cannot be written.
pub fn show(moves: &[Move], out: &mut OutputWriter) -> std::io::Result<()> {
    let rows: Vec<&Move> = moves.iter().filter(|one| one.changes_anything()).collect();
    let mut columns = vec![
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("from", "FROM"),
        Column::new("to", "TO"),
    ];
    if rows.iter().any(|one| !one.log_dirs.is_empty()) {
        columns.push(Column::new("log_dirs", "LOG DIRS"));
    }
    out.rows(&columns, &rows, "nothing moves")
}

/// For moves after which the preferred leaders are elected.
pub fn options(throttle: Throttle, parallel: u16) -> Options {
    let report_every = if io::stderr().is_terminal() { BAR_INTERVAL } else { LINE_INTERVAL };
    Options { throttle, parallel, elects: true, report_every }
}

/// Runs work that carries out moves until it ends or a signal arrives.
///
/// # Errors
/// Those of the work.
pub async fn until_signal(work: impl Future<Output = Result<ExitCode>>) -> Result<ExitCode> {
    // The work may be dropped between any two requests, as it may be killed.
    tokio::select! {
        biased;
        () = stopped() => Ok(interrupted(ADVICE)),
        code = work => code,
    }
}

/// Carries out moves, and shows their progress. The exit code is 1 if a move was cancelled meanwhile.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn carry_out(admin: &Admin, moves: Vec<Move>, options: Options) -> Result<ExitCode> {
    let style = ProgressStyle::with_template("{bar:30} {wide_msg}").expect("a template of ours");
    let bar = io::stderr().is_terminal().then(|| ProgressBar::new(0).with_style(style));
    let outcome = moves::carry_out(admin, moves, options, &|event| observe(bar.as_ref(), event)).await;
    // This removes it from the terminal.
    drop(bar);
    match outcome {
        Ok(None) => Ok(ExitCode::SUCCESS),
        Ok(Some(place)) => {
            remark(&format!(
                "ottla: the move of {place} was cancelled, changed or abandoned, so no further moves were started"
            ));
            Ok(ExitCode::from(UNHEALTHY))
        }
        Err(error) => {
            remark(ADVICE);
            Err(error.into())
        }
    }
}

/// Prints an event on standard error, above the bar if there is one.
pub fn observe(bar: Option<&ProgressBar>, event: Event) {
    let text = match (event, bar) {
        (Event::Throttling, _) => format!("if this command ends early, {ADVICE}"),
        (Event::Remark(text), _) => text,
        (Event::Progress(row) | Event::Done(row), None) => {
            serde_json::to_string(&OfKind { kind: "progress", row }).expect("numbers are JSON")
        }
        (Event::Progress(report), Some(bar)) => return draw(bar, &report),
        (Event::Done(report), Some(bar)) => {
            bar.finish_and_clear();
            format!("{} moved", counted_as(report.partitions, "partition has", "partitions have"))
        }
    };
    match bar {
        Some(bar) => bar.suspend(|| remark(&text)),
        None => remark(&text),
    }
}

/// Prints the events of moves that another command waits for, as sentences on standard error.
pub fn observe_in_lines(event: Event) {
    match event {
        Event::Remark(text) => remark(&text),
        Event::Progress(report) => remark(&format!("moving replicas: {}", summary(&report))),
        Event::Throttling | Event::Done(_) => {}
    }
}

fn summary(report: &Report) -> String {
    let parts = [
        Some(format!("{}/{} partitions", report.partitions_done, report.partitions)),
        report.bytes_left.map(|bytes| format!("{} left", bytes_text(bytes))),
        report.bytes_per_second.map(|bytes| format!("{}/s", bytes_text(bytes))),
        report.seconds_left.map(|seconds| duration_text(seconds.max(2).saturating_mul(1000))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn draw(bar: &ProgressBar, report: &Report) {
    if let Some(left) = report.bytes_left {
        let total = bar.length().unwrap_or(0).max(left);
        bar.set_length(total);
        bar.set_position(total - left);
    }
    bar.set_message(summary(report));
}
