//! `ottla table sync`: its options, and what it prints.

use std::collections::HashSet;
use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use futures_util::FutureExt as _;
use ottla_admin::units::{self, duration_text};
use ottla_client_sdk::internals::time_limits;
use ottla_protocol::text::counted;
use ottla_table::sync::{self, Event, EventKind, Options};
use ottla_table::{IndexMemory, Recovery, RowChanges};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::target::{GroupArgs, TargetArgs, exit_code};
use super::values::ValueArgs;
use crate::output::{OutputWriter, remark};
use crate::progress::Progress;
use crate::session::{self, Session};

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub struct SyncArgs {
    /// Writes the records that exist now, and exits; a table that fails is retried for twice --timeout
    #[arg(long)]
    once: bool,
    /// How often new records are committed; a large backlog is committed sooner
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = units::parse_duration)]
    commit_interval: Duration,
    /// Creates tables with one row for each key, which is updated and deleted with the key's records; Debezium's
    /// events become the rows of the source table; later runs do not need this option
    #[arg(long)]
    upsert: bool,
    /// Memory limit for the keys of all upsert tables, which need up to 48 bytes each; a table that exceeds it is paused
    #[arg(long, value_name = "SIZE", default_value = "1GiB", value_parser = units::parse_bytes)]
    upsert_memory: usize,
    /// Gives JSON values without a schema typed columns, whose types are inferred from the records; later runs do
    /// not need this option
    #[arg(long, conflicts_with_all = ["schema_file", "value_type"])]
    infer_schema: bool,
    /// Does not merge files, expire snapshots or delete files, for catalogs that do this themselves
    #[arg(long)]
    no_maintenance: bool,
    /// Resumes a table that is paused for your decision, or starts a rewrite of its files; the id is in the
    /// table's message, and applies only to that incident; may be repeated
    #[arg(long, value_name = "ID")]
    accept: Vec<String>,
    /// Resumes a table whose rows contradict its stored position: after its last rows, or at that position
    #[arg(long, value_name = "FROM", value_enum, requires = "once")]
    recover_position: Option<RecoveryArg>,
    #[command(flatten)]
    group: GroupArgs,
    #[command(flatten)]
    values: ValueArgs,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum RecoveryArg {
    Rows,
    Property,
}

pub async fn run(args: SyncArgs, session: &mut Session) -> Result<ExitCode> {
    let decoding = args.values.decoding(session)?;
    let decoding = if args.infer_schema { decoding.with_inference() } else { decoding };
    let target = args.target.open(session).await?;
    let options = Options {
        is_once: args.once,
        commit_interval: args.commit_interval,
        retry_max: time_limits(&session.client).call_max * 2,
        has_maintenance: !args.no_maintenance,
        accepted: args.accept,
        recovery: args.recover_position.map(|from| match from {
            RecoveryArg::Rows => Recovery::Rows,
            RecoveryArg::Property => Recovery::Property,
        }),
        is_upsert: args.upsert,
        index_memory: IndexMemory::new(args.upsert_memory),
        group: args.group.group.unwrap_or(target.default_group),
    };
    let stop = session::stopped().shared();
    if !args.once {
        remark(&format!(
            "writing {} to {} every {}, and watching for new topics; the lag is in group {}",
            counted(target.listing.len(), "topic"),
            target.destination,
            duration_text(args.commit_interval.as_millis() as u64),
            options.group
        ));
    }
    let ((sender, mut events), counters) = (mpsc::unbounded_channel(), Arc::new(sync::Progress::default()));
    // The receiver outlives the run.
    let observer = Box::new(move |event| drop(sender.send(event)));
    let run = sync::run(
        target.tables,
        target.listing,
        decoding,
        options,
        observer,
        counters.clone(),
        stop.clone().boxed(),
    );
    let run = tokio::spawn(run);

    let mut printer = Printer { out: &mut session.out, is_once: args.once, started: HashSet::new() };
    let mut progress = Progress::of_offsets(0);
    loop {
        match timeout(REDRAW_INTERVAL, events.recv()).await {
            Ok(Some(event)) => {
                let written = progress.suspend(|| printer.print(&event));
                printer.out.close_on_error(written);
            }
            Ok(None) => break,
            Err(_elapsed) => {}
        }
        progress.set(counters.read.load(Ordering::Relaxed), counters.backlog.load(Ordering::Relaxed));
    }
    drop(progress);
    let is_success = run.await?;
    if args.once && !is_success && stop.peek().is_some() {
        return Ok(session::interrupted("the same command continues after the last commit"));
    }
    Ok(exit_code(is_success, args.once && target.has_unmatched))
}

struct Printer<'a> {
    out: &'a mut OutputWriter,
    is_once: bool,
    /// The topics with a commit. Only a terminal gets a line for the later ones, which would flood a log.
    started: HashSet<String>,
}

impl Printer<'_> {
    fn print(&mut self, event: &Event) -> io::Result<()> {
        if self.out.is_json() {
            self.out.json(event)?;
            return self.out.flush();
        }
        let about = event.topic.as_ref().map(|topic| format!("{topic}: ")).unwrap_or_default();
        let written = |rows: &u64, bad_rows: &u64, changes: &Option<RowChanges>| {
            let bad = if *bad_rows > 0 { format!(" ({bad_rows} with kafka_error)") } else { String::new() };
            let table = event.table.as_deref().unwrap_or_default();
            match changes {
                Some(RowChanges { inserted, updated, deleted }) => format!(
                    "{about}inserted {inserted}, updated {updated} and deleted {}{bad} in table {table}",
                    counted(deleted, "row")
                ),
                None => format!("{about}added {}{bad} to table {table}", counted(rows, "row")),
            }
        };
        match &event.kind {
            EventKind::Commit { rows, bad_rows, changes } => {
                if !self.is_once && (self.out.is_terminal() || self.started.insert(about.clone())) {
                    self.out.line(&written(rows, bad_rows, changes))?;
                }
            }
            EventKind::Problem { paused, message } => {
                remark(&format!("ottla: {about}{}: {message}", if *paused { "paused" } else { "retrying" }));
            }
            EventKind::Resumed { message } | EventKind::Note { message } => {
                remark(&format!("ottla: {about}{message}"))
            }
            EventKind::Result { rows, bad_rows, changes, complete, error } => {
                if *rows > 0
                    || changes.is_some_and(|changes| changes.deleted > 0)
                    || (self.is_once && *complete)
                {
                    self.out.line(
                        &(written(rows, bad_rows, changes) + if self.is_once { "" } else { " in this run" }),
                    )?;
                }
                if let Some(error) = error {
                    remark(&format!("ottla: {about}{}{error}", if *complete { "" } else { "incomplete: " }));
                }
            }
        }
        self.out.flush()
    }
}
