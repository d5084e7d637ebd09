//! `ottla replay`: sends records again.
//!
//! The source is read twice, up to the same end. The first pass makes the [`plan`] and writes nothing. The
//! second pass [sends](send) the records in transactions that also store the [`checkpoint`]. In both passes,
//! [`route`] decides what happens to each record.

mod checkpoint;
mod current_values;
mod duplicates;
mod plan;
mod reader;
mod route;
mod send;
mod topics;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use ottla_admin::offset_spec::{OffsetSpec, parse_offset_spec};
use ottla_admin::{omissions, replay_progress, units};
use ottla_client_sdk::{Error, ErrorCode};
use ottla_protocol::text::{counted, counted_as};
use serde_json::json;

use crate::arguments::{self, Partitions};
use crate::failure::{Denied, UNHEALTHY, grant};
use crate::output::remark;
use crate::produce::{self, CompressionArg, PartitionerArg};
use crate::schema::local::SchemaFileArgs;
use crate::search::FilterArgs;
use crate::session::{Session, can_ask, demand_consent, interrupted};
use plan::Plan;
use route::Router;
use send::Totals;
use topics::Topics;

/// Arguments of `replay`.
#[derive(Debug, Args)]
#[command(
    after_help = "Repeating a command with the same source, --into and filters sends only the records that it has not sent yet. If the cluster sets offsets.retention.minutes, the progress expires after that time.

Examples:
  ottla replay dlq.jobs --dry-run              # only show the plan
  ottla replay dlq.jobs                        # dead letters go back to their original topics
  ottla replay dlq.jobs --header __dlq.errors.group=workers --from 2h
  ottla replay archive --into orders --filter \"status = 'PAID'\" --yes"
)]
pub struct ReplayArgs {
    /// The topic to read
    source: String,
    /// The existing topic to write to; by default the topic that each dead letter's headers name
    #[arg(long, value_name = "TOPIC")]
    into: Option<String>,
    /// The existing topic for records whose headers name none; unlike --into, it does not change the progress
    #[arg(long, value_name = "TOPIC", conflicts_with = "into")]
    fallback_topic: Option<String>,
    /// Where to start reading, as in `ottla consume` [default: beginning]
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_offset_spec)]
    from: Option<OffsetSpec>,
    /// Where to stop reading, exclusive [default: the current end]
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_offset_spec)]
    to: Option<OffsetSpec>,
    /// Reads only these partitions of the source, for example 0,3 or 0-5
    #[arg(short, long, value_parser = arguments::partitions)]
    partitions: Option<Partitions>,
    /// How keys are mapped to partitions if no header names a partition. If given, it also applies to dead
    /// letters whose original partition does not exist [default: the one in --command-config, or murmur2_random]
    #[arg(long, value_name = "NAME", value_enum, ignore_case = true)]
    partitioner: Option<PartitionerArg>,
    /// Lets the partitioner place all records, even those whose headers name a partition
    #[arg(long)]
    by_key: bool,
    /// Maximum number of records per second
    #[arg(long, value_name = "COUNT", value_parser = units::parse_rate)]
    rate: Option<u64>,
    /// The compression codec
    #[arg(long, value_enum, default_value_t = CompressionArg::None)]
    compression: CompressionArg,
    /// How much newer than its dead letter an original record may be; a newer one is assumed to belong to a
    /// recreated topic [default: 0s]
    #[arg(long, value_name = "TIME", value_parser = units::parse_duration)]
    clock_skew: Option<Duration>,
    /// Resets the progress in the selected range, so that its records are sent again
    #[arg(long)]
    again: bool,
    /// Sends records to a compacted topic even if they replace newer values or restore deleted keys
    #[arg(long)]
    overwrite: bool,
    /// Sends records even if the destination would certainly receive them twice
    #[arg(long)]
    allow_duplicates: bool,
    /// Marks records that cannot be replayed as done; by default every run retries them and exits with 1
    #[arg(long)]
    skip_unusable: bool,
    /// Sends records even if the filter seems to have a mistake, such as a misspelled field
    #[arg(long)]
    trust_filter: bool,
    /// Shows the plan and changes nothing
    #[arg(long)]
    dry_run: bool,
    /// Does not ask for confirmation; required without a terminal
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    schemas: SchemaFileArgs,
    #[command(flatten)]
    filters: FilterArgs,
}

/// Runs the command.
///
/// # Errors
/// Invalid arguments, missing topics or permissions, no consent, or a failed transaction.
pub async fn run(args: ReplayArgs, session: &mut Session) -> Result<ExitCode> {
    if args.from.zip(args.to).is_some_and(|(from, to)| from.is_after(to)) {
        bail!("--from is after --to, so nothing would be read: swap them");
    }
    let destination = args.into.as_ref().or(args.fallback_topic.as_ref());
    if destination == Some(&args.source) {
        bail!(
            "the destination must differ from the source, or each run would replay the output of the previous one"
        );
    }
    let mut topics = Topics::new(&session.client);
    let source = topics.require(&args.source).await?;
    if let Some(into) = destination {
        topics.require(into).await?;
    }
    let group = replay_progress::group_id(&source, args.into.as_deref(), &args.filters.filter().canonical());
    let mut router = Router::new(&args, topics, session)?;
    let plan = Plan::make(&args, &source, &group, &mut router, session).await;
    let plan = plan.map_err(|error| explain(error, &group, session))?;
    // If this returned a broken pipe, the command would exit with 0 without having sent anything.
    let shown = plan.show(&args, &mut session.out);
    session.out.close_on_error(shown);
    if !args.allow_duplicates {
        plan.duplicates.check()?;
    }
    let is_filter_suspect = router.report_search() && !args.trust_filter;
    let code = |unusable: u64| match is_filter_suspect || (unusable > 0 && !args.skip_unusable) {
        true => ExitCode::from(UNHEALTHY),
        false => ExitCode::SUCCESS,
    };
    if args.dry_run {
        return Ok(code(plan.unusable));
    }
    let changes_nothing = plan.records() == 0 && !args.again && !args.skip_unusable;
    if is_filter_suspect && !changes_nothing {
        bail!(
            "nothing was sent, because the filter seems to have a mistake: correct it, or use --trust-filter"
        );
    }
    let question = format!("Replay {}?", counted(plan.records(), "record"));
    demand_consent(&question, args.yes || (changes_nothing && can_ask()))?;

    let mut totals = Totals::default();
    let sent = send::run(&args, &plan, &mut router, &mut totals, session).await;
    let is_finished = matches!(sent, Ok(true));
    let is_complete =
        is_finished && code(totals.unusable) == ExitCode::SUCCESS && omissions::of_process().is_empty();
    report(&args, &plan, &totals, is_complete, session);
    if !is_finished && totals.has_started {
        let without = if args.again { " without --again" } else { "" };
        remark(&match router.topics.find_deleted(plan.destinations()).await {
            Some(topic) => format!(
                "  hint: the records sent to {topic} were deleted with that topic: to send them again, use --again"
            ),
            None => format!("  hint: to continue, repeat the command{without}"),
        });
    }
    match sent.map_err(|error| explain(error, &group, session))? {
        true => Ok(code(totals.unusable)),
        false => Ok(interrupted("not all records were replayed")),
    }
}

fn report(args: &ReplayArgs, plan: &Plan, totals: &Totals, is_complete: bool, session: &mut Session) {
    let Totals { sent, unusable, skipped, unknown, .. } = *totals;
    let row = json!({
        "kind": "result",
        "sent": sent,
        "already_done": plan.already_done,
        "unusable": unusable,
        "skipped": skipped,
        "not_acknowledged": unknown,
        "complete": is_complete,
    });
    let mut sentence = format!("{} replayed from {}", counted(sent, "record"), args.source);
    for (count, what) in [(skipped, "skipped"), (unknown, "more may have been committed")] {
        if count > 0 {
            sentence += &format!(", {count} {what}");
        }
    }
    produce::report(&row, &sentence, session);
    if unusable > 0 {
        remark(&format!(
            "ottla: {} not replayed: fix the cause and repeat the command{}, or use --skip-unusable",
            counted_as(unusable, "record was", "records were"),
            if args.again { " without --again" } else { "" }
        ));
    }
}

/// Explains errors about the group and the transactional id, which the user has not named.
fn explain(error: anyhow::Error, group: &str, session: &Session) -> anyhow::Error {
    let Some(cause) = error.downcast_ref::<Error>() else { return error };
    if matches!(cause, Error::Fenced { .. }) {
        return error.context("another replay with the same source, destination and filters has taken over, or the transaction timed out");
    }
    let (operation, kind) = match cause.code() {
        Some(ErrorCode::GroupAuthorizationFailed) => ("Read", "group"),
        Some(ErrorCode::TransactionalIdAuthorizationFailed) => ("Write", "transactional-id"),
        _ => return error,
    };
    let grant = grant(session.options.user(), &operation.to_lowercase(), kind, group);
    Denied(format!("storing the progress requires the {operation} permission on {kind} {group}: {grant}"))
        .into()
}
