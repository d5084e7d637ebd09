//! `ottla group reset`: sets committed offsets, or the start offsets of a share group.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use clap::Args;
use ottla_client_sdk::{Admin, GroupType, Isolation, Position, TopicPartition};
use ottla_protocol::settings::typed;
use serde::Serialize;

use crate::arguments::{self, OFFSET_SPEC_FORMS, OffsetSpec, Partitions};
use crate::failure::NotFound;
use crate::output::{Column, remark};
use crate::session::Session;

/// Arguments of `group reset`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").required(true))]
#[command(group = clap::ArgGroup::new("where").required(true))]
pub struct ResetArgs {
    /// The group's id
    group: String,
    /// A topic; may be repeated
    #[arg(short, long, value_name = "TOPIC", group = "what")]
    topic: Vec<String>,
    /// All topics with committed offsets
    #[arg(long, group = "what")]
    all_topics: bool,
    /// Only these partitions, for example 0,3 or 0-5
    #[arg(short, long, value_parser = arguments::partitions)]
    partitions: Option<Partitions>,
    /// The place in the log to which the offsets are set
    #[arg(long, value_name = "PLACE", group = "where", allow_hyphen_values = true, value_parser = arguments::offset_spec, long_help = format!("The place in the log to which the offsets are set. A place is {OFFSET_SPEC_FORMS}"))]
    to: Option<OffsetSpec>,
    /// Moves the offset by this number of records, forward or (with a minus) back
    #[arg(long, value_name = "COUNT", group = "where", allow_hyphen_values = true)]
    shift: Option<i64>,
    /// Creates a share group if the group does not exist
    #[arg(long)]
    share: bool,
    /// Only shows what would be changed
    #[arg(short = 'N', long)]
    dry_run: bool,
}

/// A partition whose offset is set.
#[derive(Serialize)]
struct Row<'a> {
    group: &'a str,
    topic: String,
    partition: i32,
    committed: Option<i64>,
    new: i64,
    lag: i64,
    result: &'static str,
    is_new_group: bool,
}

/// Runs the command.
///
/// # Errors
/// When the group has members, or a topic does not exist; errors that the cluster returns.
pub async fn run(args: ResetArgs, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    // Checked before the offsets are fetched, since they may not be stable while members commit.
    let group_type = refuse_members(&args.group, &admin).await?;
    let committed = match group_type {
        Some(GroupType::Share) => {
            let offsets = admin.share_offsets(&args.group).await?.into_iter();
            offsets.filter_map(|(place, offset)| Some((place, offset.start_offset?))).collect()
        }
        Some(other) if args.share => bail!("group {} is a {other} group: leave --share out", args.group),
        None if args.share => BTreeMap::new(),
        _ => admin.committed_offsets(&args.group).await?,
    };
    let places = places(&args, &admin, &committed).await?;
    if places.is_empty() {
        bail!("group {} has committed nothing: name topics with --topic", args.group);
    }
    let targets = targets(&args, &admin, &places, &committed).await?;
    // Before the group is among those that exist.
    let creation = match group_type {
        None => Some(creation(&args, &admin).await),
        Some(_) => None,
    };
    let result = if args.dry_run { "would be set" } else { "set" };
    if !args.dry_run {
        let offsets: Vec<_> = targets.iter().map(|(place, (offset, _))| (place.clone(), *offset)).collect();
        if args.share || group_type == Some(GroupType::Share) {
            admin.set_share_offsets(&args.group, &offsets).await?;
        } else {
            admin.set_committed_offsets(&args.group, &offsets).await?;
        }
    }
    if let Some(creation) = creation {
        remark(&creation);
    }
    let rows: Vec<Row> = targets
        .into_iter()
        .map(|(place, (new, end))| Row {
            group: &args.group,
            topic: place.topic.to_string(),
            partition: place.partition,
            committed: committed.get(&place).copied(),
            new,
            lag: end - new,
            result,
            is_new_group: group_type.is_none(),
        })
        .collect();
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("committed", "COMMITTED"),
        Column::new("new", "NEW"),
        Column::new("lag", "LAG THEN"),
        Column::new("result", "RESULT"),
    ];
    session.out.rows(&columns, &rows, "no partitions")?;
    if args.dry_run {
        session.out.line("nothing was changed; leave --dry-run out to do it")?;
    }
    Ok(())
}

/// Says that the group is new, since a mistyped id would leave the group that was meant as it is.
async fn creation(args: &ResetArgs, admin: &Admin) -> String {
    // The suggestion is not worth an error.
    let groups = admin.list_groups().await.unwrap_or_default();
    let ids: Vec<&str> = groups.iter().map(|group| group.id.as_str()).collect();
    let meant = typed::misspelled(&args.group, &ids).map(|id| format!("; did you mean {id:?}?"));
    let what =
        if args.dry_run { "does not exist, and would be created" } else { "did not exist, and was created" };
    format!("ottla: group {:?} {what}{}", args.group, meant.unwrap_or_default())
}

/// Refuses groups with members: these would continue from their own positions, and overwrite the new offsets. Returns the
/// type of a group that exists.
async fn refuse_members(group: &str, admin: &Admin) -> Result<Option<GroupType>> {
    match admin.describe_group(group).await {
        Ok(described) if !described.members.is_empty() => {
            let clients: Vec<&str> =
                described.members.iter().map(|member| member.client_id.as_str()).collect();
            bail!("group {group} has members ({}): stop them first", clients.join(", "))
        }
        Ok(described) => Ok(Some(described.group_type)),
        // A group is created by its first offset.
        Err(error) if error.code() == Some(ottla_client_sdk::ErrorCode::GroupIdNotFound) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

async fn places(
    args: &ResetArgs,
    admin: &Admin,
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<Vec<TopicPartition>> {
    let mut places = Vec::new();
    if args.all_topics {
        places.extend(committed.keys().cloned());
        if let Some(Partitions(indexes)) = args.partitions.as_ref().filter(|_| !places.is_empty()) {
            places.retain(|place| indexes.contains(&place.partition));
            let mut vain = indexes.clone();
            vain.retain(|index| !places.iter().any(|place| place.partition == *index));
            let lack =
                format!("group {} has no offsets for partitions {}", args.group, Partitions(vain.clone()));
            if places.is_empty() {
                bail!(NotFound(format!("{lack}: `ottla group describe` shows those that it has")));
            } else if !vain.is_empty() {
                remark(&format!("ottla: {lack}"));
            }
        }
    }
    for name in &args.topic {
        let indexes = Partitions::of(args.partitions.as_ref(), &admin.describe_topic(name).await?)?;
        places.extend(indexes.into_iter().map(|index| TopicPartition::new(name, index)));
    }
    Ok(places)
}

/// The new offset and the end of each partition. New offsets are kept within the log, with a remark, as by Kafka's tool.
async fn targets(
    args: &ResetArgs,
    admin: &Admin,
    places: &[TopicPartition],
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<BTreeMap<TopicPartition, (i64, i64)>> {
    let wanted =
        |position: Position| places.iter().map(|place| (place.clone(), position)).collect::<Vec<_>>();
    let beginnings = admin.find_offsets(&wanted(Position::Beginning), Isolation::Committed).await?;
    let ends = admin.find_offsets(&wanted(Position::End), Isolation::Committed).await?;
    let found = match args.to {
        Some(spec) => admin.find_offsets(&wanted(spec.position()), Isolation::Committed).await?,
        None => BTreeMap::new(),
    };
    if let Some(to @ OffsetSpec::Offset(offset)) = args.to
        && arguments::likely_time(offset).is_some()
        && let Some(beyond) = to.beyond(ends.values().map(|end| end.offset))
    {
        bail!("{beyond}. Nothing was changed; --to end skips all records");
    }
    // As with Kafka's tool, this leads to the end.
    if let Some(ahead) = args.to.and_then(|to| to.ahead(found.values().map(|found| found.timestamp_ms))) {
        remark(&format!("ottla: {ahead}, so all records are skipped"));
    }
    let (mut targets, mut outside) = (BTreeMap::new(), Vec::new());
    for place in places {
        let (Some(beginning), Some(end)) = (beginnings.get(place), ends.get(place)) else { continue };
        let (beginning, end) = (beginning.offset, end.offset);
        let target = match (args.to, found.get(place), args.shift) {
            (Some(to), Some(found), _) => to.offset(found.offset, beginning),
            (_, _, Some(shift)) => {
                let Some(committed) = committed.get(place) else {
                    bail!("{place}: there is no committed offset to shift: say --to");
                };
                committed.saturating_add(shift)
            }
            _ => continue,
        };
        let within = target.clamp(beginning, end.max(beginning));
        if within != target && !matches!(args.to, Some(OffsetSpec::Time(_) | OffsetSpec::End)) {
            outside.push(format!("{place} has no offset {target}, and gets the nearest, {within}"));
        }
        targets.insert(place.clone(), (within, end));
    }
    match &outside[..] {
        [] => {}
        [only] => remark(&format!("ottla: {only}")),
        [first, others @ ..] => remark(&format!("ottla: {first}; likewise {} more partitions", others.len())),
    }
    Ok(targets)
}
