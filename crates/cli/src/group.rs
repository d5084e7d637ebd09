//! `ottla group`: lists, describes, explains, resets and deletes groups of every type.

mod delete_offsets;
mod lag;
mod reset;
mod why;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use ottla_client_sdk::{
    Admin, DescribedGroup, Error, ErrorCode, GroupMember, GroupType, Isolation, TopicPartition,
};
use serde::Serialize;
use serde_json::Value;

use crate::ends::End;
use crate::output::{Column, Highlight};
use crate::session::Session;
use delete_offsets::DeleteOffsetsArgs;
use lag::Lag;
use reset::ResetArgs;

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
    List {
        /// Only groups of this type
        #[arg(long = "type", value_name = "TYPE", value_parser = ["classic", "consumer", "share", "streams"])]
        group_type: Option<String>,
        /// Does not look up the lag
        #[arg(long)]
        no_lag: bool,
    },
    /// Shows a group: members, and each partition's committed offset and lag
    Describe {
        /// The group's id
        group: String,
    },
    /// Explains the state of a group: shows its last rebalances, and why partitions make no progress
    Why {
        /// The group's id
        group: String,
    },
    /// Sets the offsets of a group without members
    #[command(after_help = "Examples:
  ottla group reset readers --topic orders --to beginning --dry-run
  ottla group reset readers --topic orders --partitions 0-3 --to 2026-01-31T12:00:00Z
  ottla group reset readers --all-topics --shift -100")]
    Reset(ResetArgs),
    /// Deletes groups without members, with their offsets
    Delete {
        /// Ids of the groups
        #[arg(required = true)]
        groups: Vec<String>,
        /// Does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Deletes a group's offsets for topics that it does not read any more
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
        GroupCommand::Describe { group } => describe(&group, session).await?,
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
    /// Only for the table.
    #[serde(skip_serializing_if = "Option::is_none")]
    lag_shown: Option<Value>,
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

async fn list(group_type: Option<&str>, with_lag: bool, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let groups = admin.list_groups().await?;
    let wanted: Vec<_> = groups
        .iter()
        .filter(|group| group_type.is_none_or(|wanted| wanted == group.group_type.name()))
        .collect();
    let lags = if with_lag { lag::of_groups(&admin, &wanted).await } else { BTreeMap::new() };
    let rows: Vec<GroupRow> = wanted
        .iter()
        .map(|group| {
            let lag = lags.get(&group.id).copied().unwrap_or_default();
            GroupRow {
                group: &group.id,
                state: group.state.as_deref(),
                protocol_type: &group.protocol_type,
                group_type: group.group_type.name(),
                lag: lag.exact(),
                lag_min: lag.least(),
                lag_shown: (!session.out.is_json()).then(|| match lag {
                    Lag::AtLeast(lag) => format!("{lag}+").into(),
                    Lag::Exactly(_) | Lag::Unknown => lag.exact().into(),
                }),
            }
        })
        .collect();
    let mut columns = vec![
        Column::new("group", "GROUP"),
        Column::new("state", "STATE").highlight(highlight_state),
        Column::new("protocol_type", "TYPE"),
        Column::new("group_type", "GROUP-TYPE"),
    ];
    columns.extend(with_lag.then_some(Column::new("lag_shown", "LAG")));
    let none = if groups.is_empty() {
        "no groups yet; `ottla consume TOPIC --group ID` makes one"
    } else {
        "no groups of this type"
    };
    session.out.rows(&columns, &rows, none)?;
    Ok(())
}

/// A partition of a group.
#[derive(Clone, Debug)]
struct ConsumedPartition {
    place: TopicPartition,
    /// In a share group the start offset.
    committed: Option<i64>,
    /// In a share group the lag, which leaves out records after the start offset that are done with.
    share_lag: Option<i64>,
    /// `None` if the topic does not exist any more or may not be described, or the partition has no leader.
    end: Option<i64>,
    /// The end including open transactions.
    log_end: Option<i64>,
    /// Whether an open transaction begins at `end`.
    is_held_back: bool,
    member: Option<GroupMember>,
}

impl ConsumedPartition {
    /// Whether the offset is one that the log has not reached. Nobody can tell what the group has read of such a log.
    fn is_beyond_end(&self) -> bool {
        self.committed.zip(self.log_end).is_some_and(|(committed, end)| committed > end)
    }

    /// `None` if it is unknown.
    fn lag(&self) -> Option<i64> {
        let lag = self.share_lag.or_else(|| Some((self.end? - self.committed?).max(0)));
        lag.filter(|_| !self.is_beyond_end())
    }
}

/// The committed offsets of a group, or the start offsets and lags of a share group.
type Committed = BTreeMap<TopicPartition, (i64, Option<i64>)>;

async fn committed(admin: &Admin, group: &DescribedGroup) -> Result<Committed, Error> {
    Ok(if group.group_type == GroupType::Share {
        let offsets = admin.share_offsets(&group.id).await?.into_iter();
        offsets.filter_map(|(place, offset)| Some((place, (offset.start_offset?, offset.lag)))).collect()
    } else {
        let offsets = admin.describe_committed_offsets(&group.id).await?.into_iter();
        offsets.map(|(place, committed)| (place, (committed.offset, None))).collect()
    })
}

/// The partitions of a group: those assigned to its members, and those with a committed offset.
fn places<'a>(group: &'a DescribedGroup, committed: &'a Committed) -> BTreeSet<&'a TopicPartition> {
    committed.keys().chain(group.members.iter().flat_map(|member| &member.partitions)).collect()
}

async fn consumed_partitions(admin: &Admin, group: &DescribedGroup) -> Result<Vec<ConsumedPartition>, Error> {
    let committed = committed(admin, group).await?;
    let ends = ends(admin, places(group, &committed).into_iter()).await?;
    Ok(with_ends(group, &committed, &ends))
}

fn with_ends(
    group: &DescribedGroup,
    committed: &Committed,
    ends: &BTreeMap<TopicPartition, End>,
) -> Vec<ConsumedPartition> {
    let mut owners: BTreeMap<&TopicPartition, &GroupMember> = BTreeMap::new();
    for member in &group.members {
        owners.extend(member.partitions.iter().map(|place| (place, member)));
    }
    let consumed_partitions = places(group, committed).into_iter().map(|place| ConsumedPartition {
        place: place.clone(),
        committed: committed.get(place).map(|(offset, _)| *offset),
        share_lag: committed.get(place).and_then(|(_, lag)| *lag),
        end: ends.get(place).map(|end| end.offset),
        log_end: ends.get(place).map(|end| end.log_end),
        is_held_back: ends.get(place).is_some_and(|end| end.is_held_back),
        member: owners.get(place).map(|member| (*member).clone()),
    });
    consumed_partitions.collect()
}

/// The end offsets of those partitions that exist, may be described and have a leader.
async fn ends<'a>(
    admin: &Admin,
    places: impl Iterator<Item = &'a TopicPartition>,
) -> Result<BTreeMap<TopicPartition, End>, Error> {
    let mut wanted: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for place in places {
        wanted.entry(&place.topic).or_default().push(place.partition);
    }
    let mut found = BTreeMap::new();
    for (name, indexes) in wanted {
        let topic = match admin.describe_topic(name).await {
            Ok(topic) => topic,
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => continue,
            Err(error) => return Err(error),
        };
        let led = indexes.into_iter().filter(|i| topic.partition(*i).is_some_and(|p| p.leader.is_some()));
        let places: Vec<_> = led.map(|index| TopicPartition::new(name, index)).collect();
        found.extend(crate::ends::ends(admin, &places, Isolation::Committed).await?);
    }
    Ok(found)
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

async fn describe(id: &str, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let group = admin.describe_group(id).await?;
    let consumed_partitions = consumed_partitions(&admin, &group).await?;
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
            member_ids: readers.remove(&partition.place).unwrap_or_default(),
            ..PartitionRow::of(&group, partition.member.as_ref())
        })
        .collect();
    if session.out.is_json() {
        let idle = group.members.iter().filter(|member| member.partitions.is_empty());
        rows.extend(idle.map(|member| PartitionRow::of(&group, Some(member))));
        if rows.is_empty() {
            rows.push(PartitionRow::of(&group, None));
        }
    }
    let lag = Lag::of(&consumed_partitions);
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
        Column::new("lag", "LAG").highlight(|lag| {
            if lag.as_i64().is_some_and(|lag| lag > 0) { Highlight::Doubtful } else { Highlight::Plain }
        }),
    ];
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
