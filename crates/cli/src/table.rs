//! `ottla table`: topics as Apache Iceberg tables. `ottla_table` does the work.

mod inspect;
mod sync;
mod target;
mod values;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};

use self::sync::SyncArgs;
use self::target::{GroupArgs, TargetArgs};
use self::values::ValueArgs;
use crate::session::Session;

#[derive(Debug, Args)]
pub struct TableArgs {
    #[command(subcommand)]
    pub command: TableCommand,
}

#[derive(Debug, Subcommand)]
pub enum TableCommand {
    /// Writes each committed record as exactly one row, or with --upsert the latest of each key, and keeps the tables up to date
    #[command(after_help = "Examples:
  ottla table sync orders --to ./lake --once
  ottla table sync clicks --to ./lake --infer-schema
  ottla table sync shop.public.customers --to ./lake --upsert
  ottla table sync 'orders.*' --catalog https://catalog.example.com --namespace shop")]
    Sync(SyncArgs),
    /// Shows each table's lag, rows with errors, last error and time until retention
    Status {
        #[command(flatten)]
        group: GroupArgs,
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Compares rows with the records that the topics retain; exit code 1 if they differ
    Verify {
        #[command(flatten)]
        values: ValueArgs,
        #[command(flatten)]
        target: TargetArgs,
    },
}

/// # Errors
/// Invalid arguments, or a cluster that cannot list its topics. Problems of tables are part of the output.
pub async fn run(command: TableCommand, session: &mut Session) -> Result<ExitCode> {
    match command {
        TableCommand::Sync(args) => sync::run(args, session).await,
        TableCommand::Status { group, target } => inspect::status(&target, group, session).await,
        TableCommand::Verify { values, target } => inspect::verify(&target, &values, session).await,
    }
}
