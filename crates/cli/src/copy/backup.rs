//! `ottla backup`: adds a backup to a directory or a bucket, lists those that are there, or verifies one.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use ottla_admin::units::bytes_text;
use ottla_copy::{Condition, Listed, Place};
use serde::Serialize;

use super::matching::{self, Ending, Names};
use super::reporter::Reporter;
use super::{CopyArgs, WaitArgs, connect, failed, until_stopped};
use crate::output::{Column, Highlight, OutputWriter, remark};
use crate::session::interrupted;
use crate::settings::Settings;

/// The options that only a new backup has.
const OF_COPY: [&str; 10] = [
    "topic",
    "exclude_topic",
    "group",
    "no_groups",
    "no_acls",
    "no_quotas",
    "rate",
    "dry_run",
    "wait",
    "skip_damaged",
];

/// Arguments of `backup`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla backup /mnt/backups/ottla              stores what is new since the last backup there
  ottla backup s3://backups/ottla              credentials are read from the variables AWS_...
  ottla backup gs://backups/ottla              from GOOGLE_...; for az://, from AZURE_...
  ottla backup /mnt/backups/ottla --list
  ottla backup /mnt/backups/ottla --verify")]
pub struct BackupArgs {
    /// A directory, file:///DIR, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
    #[arg(value_name = "LOCATION")]
    place: String,
    /// Lists the backups at this location, without connecting to a cluster
    #[arg(long, conflicts_with = "verify", conflicts_with_all = OF_COPY)]
    list: bool,
    /// Reads the latest complete backup and reports any damage, without connecting to a cluster
    #[arg(long, conflicts_with_all = OF_COPY)]
    verify: bool,
    /// Verifies the backup with this number
    #[arg(long, value_name = "NUMBER", requires = "verify", conflicts_with = "list", conflicts_with_all = OF_COPY)]
    backup: Option<u64>,
    /// Skips records that the cluster cannot read, reports their offsets, and exits with code 1
    #[arg(long)]
    skip_damaged: bool,
    #[command(flatten)]
    copy: CopyArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

/// A backup as it is shown.
#[derive(Serialize)]
struct Row<'a> {
    kind: &'static str,
    backup: u64,
    condition: &'static str,
    time_ms: Option<i64>,
    cluster_id: &'a str,
    topics: usize,
    topic_names: &'a [String],
    groups: usize,
    bytes: u64,
    problem: Option<&'a str>,
}

impl<'a> Row<'a> {
    fn of(listed: &'a Listed) -> Row<'a> {
        Row {
            kind: "backup",
            backup: listed.number,
            condition: listed.condition.as_str(),
            time_ms: (listed.time_ms != 0).then_some(listed.time_ms),
            cluster_id: &listed.cluster_id,
            topics: listed.topics.len(),
            topic_names: &listed.topics,
            groups: listed.groups.len(),
            bytes: listed.bytes,
            problem: match &listed.condition {
                Condition::Partial(why) | Condition::Unreadable(why) => Some(why),
                Condition::Complete | Condition::Unfinished => None,
            },
        }
    }
}

/// Runs the command.
///
/// # Errors
/// Wrong arguments or settings; errors that the cluster returns.
pub async fn run(args: BackupArgs, settings: &Settings, out: &mut OutputWriter) -> Result<ExitCode> {
    let place = Place::parse(&args.place)?;
    if args.list {
        return list(&place, out).await;
    }
    if args.verify {
        return verify(&place, args.backup, out).await;
    }
    let mut options = args.copy.options(args.wait.wait, false)?;
    options.selection.skips_damage = args.skip_damaged;
    let source = connect(settings).await?;
    let names = Names::of_cluster(&source, &args.copy).await?;
    let reporter = Reporter::with_notes(out, &matching::check(&args.copy, &names, Ending::Backup)?);
    let done = until_stopped(ottla_copy::backup(&source, &place, &options, &reporter)).await;
    reporter.clear();
    match done {
        Some(Ok(summary)) => {
            let is_partial = summary.has_damage || reporter.has_omissions();
            let state = if is_partial { "partial" } else { "complete" };
            reporter.summarize(&summary, options.is_dry_run, &format!("the backup in {place} is {state}"))
        }
        Some(Err(error)) => {
            if error.is_unreadable() && !args.skip_damaged {
                remark("--skip-damaged backs up what can be read, and reports the missing offsets");
            }
            failed(error)
        }
        None if options.is_dry_run => Ok(interrupted("nothing was changed")),
        None => Ok(interrupted(
            "this backup is not complete, and earlier ones are unchanged: run the same command to resume",
        )),
    }
}

async fn list(place: &Place, out: &mut OutputWriter) -> Result<ExitCode> {
    let listed = match ottla_copy::list(place).await {
        Ok(listed) => listed,
        Err(error) => return failed(error),
    };
    let columns = [
        Column::new("backup", "BACKUP"),
        Column::new("condition", "CONDITION").highlight(|value| match value.as_str() {
            Some("complete") => Highlight::Good,
            Some("partial" | "unfinished") => Highlight::Doubtful,
            _ => Highlight::Bad,
        }),
        Column::new("time_ms", "TIME").time(),
        Column::new("cluster_id", "CLUSTER"),
        Column::new("topics", "TOPICS"),
        Column::new("groups", "GROUPS"),
        Column::new("bytes", "BYTES"),
        Column::new("problem", "PROBLEM"),
    ];
    out.rows(&columns, &listed.iter().map(Row::of).collect::<Vec<_>>(), "no backups")?;
    out.flush()?;
    Ok(ExitCode::SUCCESS)
}

async fn verify(place: &Place, backup: Option<u64>, out: &mut OutputWriter) -> Result<ExitCode> {
    let reporter = Reporter::new(out);
    let done = until_stopped(ottla_copy::verify(place, backup, &reporter)).await;
    reporter.clear();
    drop(reporter);
    match done {
        Some(Ok(listed)) => {
            let (number, topics, bytes) = (listed.number, listed.topics.len(), bytes_text(listed.bytes));
            let state =
                if listed.condition == Condition::Complete { "intact" } else { "intact, but partial" };
            out.done(&Row::of(&listed), &format!("backup {number} is {state}: topics {topics}, {bytes}"))?;
            out.flush()?;
            Ok(ExitCode::SUCCESS)
        }
        Some(Err(error)) => failed(error),
        None => Ok(interrupted("the backup was not fully verified")),
    }
}
