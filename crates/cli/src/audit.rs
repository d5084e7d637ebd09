//! `ottla audit`: searches the audit trail.

use std::process::ExitCode;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use ottla_admin::audit::{self, Event, KINDS, Query};
use ottla_admin::times::parse_time;
use ottla_client_sdk::ErrorCode;
use serde::Serialize;

use crate::failure::NotFound;
use crate::output::{Column, Highlight};
use crate::session::Session;

/// Arguments of `audit`.
#[derive(Debug, Args)]
#[command(
    after_help = "The brokers must run with ottla.audit.topic.enable=true, and you need the Read permission on the topic \
__ottla_audit. Checking that no events are missing requires Describe and DescribeConfigs on the cluster; without them the exit code is 1.

Examples:
  ottla audit --topic orders --event change
  ottla audit --principal Group:ops --since 7d --output json"
)]
pub struct AuditArgs {
    /// Only events of this user (alice, User:alice or a name before mapping), or of the members of a group (Group:ops)
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    principal: Option<String>,
    /// Only events about this resource: a name, TYPE:NAME such as User:bob, or TYPE: for all of a type; * ends a prefix
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    resource: Option<String>,
    /// Only events about this topic
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    topic: Option<String>,
    /// Only events about this consumer group
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    group: Option<String>,
    /// Only events of these kinds
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = KINDS)]
    event: Vec<String>,
    /// Only events at or after this time, or within an age such as 10m
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<i64>,
    /// Only events at or before this time; a date means 00:00 UTC
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<i64>,
    /// Shows at most this many events, the newest ones
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Shows all matching events, which is the default
    #[arg(long, conflicts_with = "limit")]
    all: bool,
}

/// Runs the command.
///
/// # Errors
/// The audit topic does not exist, may not be read, or is unavailable.
pub async fn run(args: AuditArgs, session: &mut Session) -> Result<ExitCode> {
    let resources = [
        args.resource,
        args.topic.map(|name| format!("Topic:{name}")),
        args.group.map(|id| format!("Group:{id}")),
    ];
    let query = Query {
        principal: args.principal,
        resources: resources.into_iter().flatten().collect(),
        kinds: args.event,
        since_ms: args.since,
        until_ms: args.until,
        before: None,
        count_max: args.limit.filter(|_| !args.all).map(|limit| limit as usize),
    };
    if query.is_reversed() {
        bail!("--since must not be later than --until");
    }
    let trail = audit::search(&session.client, &query, None).await.map_err(|error| {
        let meaning = audit::explain(&error);
        match error.code() {
            Some(ErrorCode::UnknownTopicOrPartition) => anyhow!(NotFound(meaning)),
            _ => anyhow!(error).context(meaning),
        }
    })?;
    let columns = [
        Column::new("time_ms", "TIME").time(),
        Column::new("event", "EVENT"),
        Column::new("principal", "PRINCIPAL"),
        Column::new("host", "HOST"),
        Column::new("api", "API"),
        Column::new("result", "RESULT").highlight(|result| match result.as_str() {
            None | Some("OK") => Highlight::Plain,
            Some("UNKNOWN") => Highlight::Doubtful,
            Some(_) => Highlight::Bad,
        }),
        Column::new("summary", "DETAILS"),
    ];
    let out = &mut session.out;
    let row = |event| Row { kind: "event", event, summary: (!out.is_json()).then(|| summary(event)) };
    let rows: Vec<Row> = trail.events.iter().map(row).collect();
    out.rows(&columns, &rows, "no matching events")?;
    Ok(ExitCode::SUCCESS)
}

#[derive(Serialize)]
struct Row<'a> {
    kind: &'static str,
    #[serde(flatten)]
    event: &'a Event,
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<String>,
}

/// What the other columns lack. The groups, of which there can be hundreds, are only in JSON.
fn summary(event: &Event) -> String {
    let resources: Vec<String> = event.resources.iter().map(|resource| resource.label()).collect();
    let parts = [
        (!resources.is_empty()).then(|| resources.join(", ")),
        event.details.clone(),
        event.unmapped_name.as_ref().map(|name| format!("unmapped name {name:?}")),
        event.count.map(|count| format!("count {count}")),
        event.client_id.as_ref().map(|id| format!("client {id:?}")),
        event.node.map(|id| format!("node {id}")),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}
