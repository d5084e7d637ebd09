//! `ottla group`: lists, describes, explains, resets and deletes groups of every type.

mod delete_offsets;
mod reset;
mod why;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use ottla_admin::lag::{self, Lag, TIMED_PARTITIONS_MAX};
use ottla_admin::lookups::Lookups;
use ottla_admin::omissions;
use ottla_admin::units::duration_text;
use ottla_admin::why::stuck::{GroupStatuses, Status, StatusFields};
use ottla_client_sdk::{DescribedGroup, GroupMember, GroupType, TopicPartition};
use serde::Serialize;
use serde_json::Value;

use crate::output::{Column, Highlight};
use crate::session::Session;
use delete_offsets::DeleteOffsetsArgs;
use reset::ResetArgs;

/// When no lookup of lags has ended for this long, the rest is given up: a list is also wanted from a cluster that is in trouble.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Arguments of `group`.
#[derive(Debug, Args)]
pub struct GroupArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: GroupCommand,
}

/// What to do with groups.
#[derive(Debug, Subcommand)]
pub enum GroupCommand {
    /// Lists groups with their lag
    #[command(after_help = "Examples:
  ottla group list
  ottla group list --type share --output json")]
    List {
        /// Only groups of this type
        #[arg(long = "type", value_name = "TYPE", value_parser = ["classic", "consumer", "share", "streams"])]
        group_type: Option<String>,
        /// Does not look up the lag
        #[arg(long)]
        no_lag: bool,
    },
    /// Shows a group: members, and each partition's committed offset and lag
    #[command(after_help = "Example:
  ottla group describe billing --time-lag")]
    Describe {
        /// The group's id
        group: String,
        /// Also shows the lag in time, which is the age of the first unread record; requires the Read permission on the topics
        #[arg(long)]
        time_lag: bool,
    },
    /// Diagnoses a group that is not consuming: findings, client errors, recent rebalances, and the progress of each partition
    #[command(after_help = "Example:
  ottla group why billing")]
    Why {
        /// The group's id
        group: String,
    },
    /// Resets the committed offsets of a group that has no active members
    #[command(after_help = "Examples:
  ottla group reset readers --topic orders --to beginning --dry-run
  ottla group reset readers --topic orders --partitions 0-3 --to 2026-01-31T12:00:00Z
  ottla group reset readers --all-topics --shift -100")]
    Reset(ResetArgs),
    /// Deletes groups that have no active members, including their offsets
    #[command(after_help = "Example:
  ottla group delete billing-old --yes")]
    Delete {
        /// Ids of the groups
        #[arg(required = true)]
        groups: Vec<String>,
        /// Does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Deletes a group's offsets for topics that it no longer consumes
    #[command(alias = "offset-delete")]
    DeleteOffsets(DeleteOffsetsArgs),
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn run(command: GroupCommand, session: &mut Session) -> Result<ExitCode> {
    match command {
        GroupCommand::List { group_type, no_lag } => list(group_type.as_deref(), !no_lag, session).await?,
        GroupCommand::Describe { group, time_lag } => describe(&group, time_lag, session).await?,
        GroupCommand::Why { group } => why::run(&group, session).await?,
        GroupCommand::Reset(args) => reset::run(args, session).await?,
        GroupCommand::DeleteOffsets(args) => delete_offsets::run(args, session).await?,
        GroupCommand::Delete { groups, yes } => delete(&groups, yes, session).await?,
    }
    Ok(ExitCode::SUCCESS)
}

/// A group in a list.
#[derive(Serialize)]
struct GroupRow<'a> {
    group: &'a str,
    state: Option<&'a str>,
    protocol_type: &'a str,
    group_type: &'a str,
    lag: Option<i64>,
    /// The sum of those partitions whose lag is known.
    lag_min: Option<i64>,
    /// The records behind open transactions, which are no part of the lag.
    held_back: Option<i64>,
    unread: Option<i64>,
    unread_min: Option<i64>,
    #[serde(flatten)]
    status: StatusFields,
}

/// The lag in a list of groups, with a plus sign if it is a lower bound.
pub fn lag_column() -> Column {
    Column::new("unread_min", "LAG").written(|row, key| {
        Some(format!("{}{}", row[key].as_i64()?, if row["unread"].is_null() { "+" } else { "" }))
    })
}

/// What a list says of a row with [`StatusFields`], unless the group keeps up.
pub fn mark(row: &Value) -> Option<&'static str> {
    let marks = [("is_stuck", "STUCK"), ("is_falling_behind", "FALLING BEHIND")];
    marks.into_iter().find(|(field, _)| row[field] == true).map(|(_, mark)| mark)
}

/// Highlights groups that are rebalancing or dead.
fn highlight_state(state: &Value) -> Highlight {
    match state.as_str() {
        Some("Stable") => Highlight::Good,
        Some("PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling" | "NotReady") => {
            Highlight::Doubtful
        }
        Some("Dead") => Highlight::Bad,
        _ => Highlight::Plain,
    }
}

/// Only while there are records behind an open transaction.
fn held_back_column(mut counts: impl Iterator<Item = Option<i64>>) -> Option<Column> {
    counts.any(|count| count > Some(0)).then_some(Column::new("held_back", "HELD BACK"))
}

async fn list(group_type: Option<&str>, with_lag: bool, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let groups = admin.list_groups().await?;
    let wanted: Vec<_> = groups
        .iter()
        .filter(|group| group_type.is_none_or(|wanted| wanted == group.group_type.name()))
        .collect();
    let mut lookups = Lookups::partial(&admin, SILENCE_MAX);
    let listed = if with_lag { lag::of_groups(&mut lookups, &wanted).await? } else { BTreeMap::new() };
    let survey = if listed.is_empty() {
        GroupStatuses::default()
    } else {
        GroupStatuses::of(&admin, &wanted, Some(&listed)).await
    };
    let rows: Vec<GroupRow> = wanted
        .iter()
        .map(|group| {
            let partitions = listed.get(&group.id).map_or(&[][..], |group| &group.partitions);
            let (lag, unread) = (Lag::in_records(partitions), Lag::unread(partitions));
            GroupRow {
                group: &group.id,
                state: group.state.as_deref(),
                protocol_type: &group.protocol_type,
                group_type: group.group_type.name(),
                lag: lag.exact(),
                lag_min: lag.least(),
                held_back: lag::held_back(partitions),
                unread: unread.exact(),
                unread_min: unread.least(),
                status: survey.statuses.get(&group.id).into(),
            }
        })
        .collect();
    let mut columns = vec![
        Column::new("group", "GROUP"),
        Column::new("state", "STATE").highlight(highlight_state),
        Column::new("protocol_type", "TYPE"),
        Column::new("group_type", "GROUP-TYPE"),
    ];
    columns.extend(with_lag.then(lag_column));
    columns.extend(held_back_column(rows.iter().map(|row| row.held_back)));
    if survey.statuses.values().any(|status| *status != Status::Normal) {
        columns.push(
            Column::new("is_stuck", "PROGRESS").written(|row, _| Some(mark(row).unwrap_or("-").to_owned())),
        );
    }
    let none = if groups.is_empty() {
        "no groups yet; `ottla consume TOPIC --group ID` creates one"
    } else {
        "no groups of this type"
    };
    session.out.rows(&columns, &rows, none)?;
    Ok(())
}

/// A partition of a group, described.
#[derive(Default, Serialize)]
struct PartitionRow<'a> {
    group: &'a str,
    state: &'a str,
    /// None for a member without partitions, and for a group without any.
    topic: Option<&'a str>,
    partition: Option<i32>,
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    unread: Option<i64>,
    held_back: Option<i64>,
    lag_ms: Option<i64>,
    member_id: Option<&'a str>,
    instance_id: Option<&'a str>,
    client_id: Option<&'a str>,
    host: Option<&'a str>,
    group_type: &'a str,
    group_epoch: Option<i32>,
    member_epoch: Option<i32>,
    /// All members that have the partition: in a share group there may be several.
    member_ids: Vec<&'a str>,
}

impl<'a> PartitionRow<'a> {
    fn of(group: &'a DescribedGroup, member: Option<&'a GroupMember>) -> PartitionRow<'a> {
        PartitionRow {
            group: &group.id,
            state: &group.state,
            member_id: member.map(|member| member.id.as_str()),
            instance_id: member.and_then(|member| member.instance_id.as_deref()),
            client_id: member.map(|member| member.client_id.as_str()),
            host: member.map(|member| member.host.as_str()),
            group_type: group.group_type.name(),
            group_epoch: group.epoch,
            member_epoch: member.and_then(|member| member.epoch),
            ..PartitionRow::default()
        }
    }
}

async fn describe(id: &str, with_time: bool, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let group = admin.describe_group(id).await?;
    let mut consumed_partitions = lag::of_group(&mut Lookups::complete(&admin), &group).await?;
    if with_time {
        for some in consumed_partitions.chunks_mut(TIMED_PARTITIONS_MAX) {
            lag::measure_time(&session.client, some).await;
        }
        if let Some(it) = consumed_partitions.iter().find(|it| it.unread() > Some(0) && it.lag_ms.is_none()) {
            let why = if it.readable.is_attempted {
                "no timestamp could be read"
            } else {
                "that requires the Read permission"
            };
            omissions::report(format!(
                "the lag in time is unknown for some partitions, such as {}: {why}",
                it.place
            ));
        }
    }
    let mut readers: BTreeMap<&TopicPartition, Vec<&str>> = BTreeMap::new();
    for member in &group.members {
        member.partitions.iter().for_each(|place| readers.entry(place).or_default().push(&member.id));
    }
    let mut rows: Vec<PartitionRow> = consumed_partitions
        .iter()
        .map(|partition| PartitionRow {
            topic: Some(partition.place.topic.as_str()),
            partition: Some(partition.place.partition),
            committed: partition.committed,
            end: partition.end,
            lag: partition.lag(),
            unread: partition.unread(),
            held_back: partition.held_back(),
            lag_ms: partition.lag_ms,
            member_ids: readers.remove(&partition.place).unwrap_or_default(),
            ..PartitionRow::of(&group, partition.member.as_deref())
        })
        .collect();
    if session.out.is_json() {
        // The partitions that remain in `readers` have no row.
        let unlisted =
            group.members.iter().filter(|member| member.partitions.iter().all(|it| readers.contains_key(it)));
        rows.extend(unlisted.map(|member| PartitionRow::of(&group, Some(member))));
        if rows.is_empty() {
            rows.push(PartitionRow::of(&group, None));
        }
    }
    let mut lag = Lag::unread(&consumed_partitions).text(|lag| lag.to_string());
    if with_time {
        lag += &format!(", lag in time {}", Lag::in_time(&consumed_partitions).text(duration_text));
    }
    let assignor = if group.assignor.is_empty() { "none" } else { &group.assignor };
    let of_type =
        group.epoch.map(|epoch| format!(", type {}, epoch {epoch}", group.group_type)).unwrap_or_default();
    session.out.line(&format!(
        "group {id}: {}, members {}, assignor {assignor}, coordinator {}, lag {lag}{of_type}",
        group.state,
        group.members.len(),
        group.coordinator
    ))?;
    let idle = group.members.iter().filter(|member| member.partitions.is_empty()).count();
    if idle > 0 {
        session.out.line(&format!("members without a partition: {idle}"))?;
    }
    if let Some(count @ 1..) = lag::held_back(&consumed_partitions) {
        session
            .out
            .line(&format!("records held back by open transactions: {count}; see `ottla group why`"))?;
    }
    if let count @ 1.. = rows.iter().filter_map(|row| Some(row.lag? - row.unread?)).sum::<i64>() {
        session
            .out
            .line(&format!("transaction markers, aborted and deleted records not counted as lag: {count}"))?;
    }
    let beyond = consumed_partitions.iter().filter(|partition| partition.is_beyond_end()).count();
    if beyond > 0 {
        session.out.line(&format!("offsets beyond the end of their log: {beyond}; see `ottla group why`"))?;
    }
    for member in group.members.iter().filter(|member| !member.standby_tasks.is_empty()) {
        session.out.line(&format!("standby tasks of {}: {}", member.id, member.standby_tasks.join(", ")))?;
    }
    let is_share = group.group_type == GroupType::Share;
    let mut columns = vec![
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("committed", if is_share { "START" } else { "COMMITTED" }),
        Column::new("end", "END"),
        Column::new("unread", "LAG").highlight(|lag| {
            if lag.as_i64().is_some_and(|lag| lag > 0) { Highlight::Doubtful } else { Highlight::Plain }
        }),
    ];
    columns.extend(held_back_column(rows.iter().map(|row| row.held_back)));
    columns.extend(with_time.then_some(Column::new("lag_ms", "TIME LAG").duration()));
    if is_share {
        columns.push(Column::new("member_ids", "MEMBERS"));
    } else {
        columns.extend([
            Column::new("member_id", "MEMBER"),
            Column::new("client_id", "CLIENT"),
            Column::new("host", "HOST"),
        ]);
    }
    session.out.rows(&columns, &rows, "no partitions: nothing is assigned or committed")?;
    Ok(())
}

async fn delete(groups: &[String], yes: bool, session: &mut Session) -> Result<()> {
    session.confirm(&format!("delete {} with all offsets?", groups.join(", ")), yes)?;
    let admin = session.admin();
    session.delete_each("group", groups, async |group| admin.delete_group(group).await).await
}
