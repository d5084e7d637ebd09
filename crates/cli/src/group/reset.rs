//! `ottla group reset`: sets committed offsets, or the start offsets of a share group.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use clap::Args;
use ottla_admin::error::PlanError;
use ottla_admin::lag::Committed;
use ottla_admin::lookups::Lookups;
use ottla_admin::misspellings;
use ottla_admin::offset_spec::{OFFSET_SPEC_FORMS, OffsetSpec, parse_offset_spec};
use ottla_admin::reset::{self, Outcome, Target};
use ottla_admin::times::refuse_short_number;
use ottla_client_sdk::{Admin, DescribedGroup, ErrorCode, GroupType, TopicPartition};
use serde::Serialize;

use crate::arguments::{self, Partitions};
use crate::failure::{NotFound, did_you_mean};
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
    /// All partitions of the topics with committed offsets
    #[arg(long, group = "what")]
    all_topics: bool,
    /// Only these partitions, for example 0,3 or 0-5
    #[arg(short, long, value_parser = arguments::partitions)]
    partitions: Option<Partitions>,
    /// The offset or time to reset to
    #[arg(long, value_name = "POSITION", group = "where", allow_hyphen_values = true, value_parser = position, long_help = format!("The offset or time to reset to. It can be {OFFSET_SPEC_FORMS}"))]
    to: Option<OffsetSpec>,
    /// Shifts the offsets by this number; a negative number moves them back
    #[arg(long, value_name = "COUNT", group = "where", allow_hyphen_values = true)]
    shift: Option<i64>,
    /// Creates a share group if the group does not exist
    #[arg(long)]
    share: bool,
    /// Creates the group even if its id resembles that of an existing one
    #[arg(long)]
    new: bool,
    /// Only shows what would be changed
    #[arg(short = 'N', long)]
    dry_run: bool,
}

fn position(text: &str) -> Result<OffsetSpec, String> {
    if text.starts_with('@') {
        refuse_short_number(text)?;
    }
    parse_offset_spec(text)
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
    let (group, is_new_group) = match admin.describe_group(&args.group).await {
        // A group is created by its first offset.
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
            if !args.new
                && let Some(meant) = misspellings::of_group(&admin, &args.group).await
            {
                bail!(
                    "group {:?} does not exist{} To create it, use --new",
                    args.group,
                    did_you_mean(Some(&meant))
                );
            }
            let mut group = DescribedGroup::default();
            group.id.clone_from(&args.group);
            group.group_type = if args.share { GroupType::Share } else { GroupType::Classic };
            (group, true)
        }
        described => (described?, false),
    };
    // Checked before the offsets are fetched, since they may not be stable while members commit.
    reset::refuse_members(&group)?;
    if args.share && group.group_type != GroupType::Share {
        bail!("group {} is a {} group: omit --share", args.group, group.group_type);
    }
    let committed =
        if is_new_group && args.share { Committed::new() } else { reset::committed(&admin, &group).await? };
    let places = places(&args, &admin, &committed).await?;
    if places.is_empty() {
        bail!("group {} has no committed offsets: specify topics with --topic", args.group);
    }
    let target =
        args.to.map(Target::To).or(args.shift.map(Target::Shift)).expect("clap requires one of them");
    let plan = match reset::plan(&mut Lookups::complete(&admin), &places, &committed, target).await {
        Err(PlanError::Invalid(why)) => bail!("{why}. Nothing was changed; --to end skips all records"),
        plan => plan?,
    };
    let result = if args.dry_run { "would be set" } else { "set" };
    let mut rows = Vec::new();
    for (place, committed, outcome) in &plan.partitions {
        let (new, lag) = match *outcome {
            Outcome::Set { offset, lag } => (offset, lag),
            Outcome::NothingToShift => bail!(
                "{place}: there is no committed offset to shift: use --to, or leave it out with --partitions"
            ),
            Outcome::Unanswered => continue,
        };
        let (topic, partition) = (place.topic.to_string(), place.partition);
        rows.push(Row {
            group: &args.group,
            topic,
            partition,
            committed: *committed,
            new,
            lag,
            result,
            is_new_group,
        });
    }
    plan.remarks.iter().for_each(|text| remark(&format!("ottla: {text}")));
    if !args.dry_run {
        reset::apply(&admin, &group, &plan.offsets()).await?;
    }
    if is_new_group {
        let what = if args.dry_run {
            "does not exist, and would be created"
        } else {
            "did not exist, and was created"
        };
        remark(&format!("ottla: group {:?} {what}", args.group));
    }
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("partition", "PARTITION"),
        Column::new("committed", "COMMITTED"),
        Column::new("new", "NEW"),
        Column::new("lag", "NEW LAG"),
        Column::new("result", "RESULT"),
    ];
    session.out.rows(&columns, &rows, "no partitions")?;
    if args.dry_run {
        session.out.line("nothing was changed; run without --dry-run to apply the reset")?;
    }
    Ok(())
}

async fn places(args: &ResetArgs, admin: &Admin, committed: &Committed) -> Result<BTreeSet<TopicPartition>> {
    let mut places = BTreeSet::new();
    if args.all_topics {
        places =
            reset::whole_topics(&mut Lookups::complete(admin), committed.keys().cloned().collect()).await?;
        if let Some(Partitions(indexes)) = args.partitions.as_ref().filter(|_| !places.is_empty()) {
            places.retain(|place| indexes.contains(&place.partition));
            let mut vain = indexes.clone();
            vain.retain(|index| !places.iter().any(|place| place.partition == *index));
            if !vain.is_empty() {
                bail!(NotFound(format!(
                    "the topics of group {} have no partitions {}: `ottla group describe` lists its offsets",
                    args.group,
                    Partitions(vain)
                )));
            }
        }
    }
    for name in &args.topic {
        let indexes = Partitions::of(args.partitions.as_ref(), &admin.describe_topic(name).await?)?;
        places.extend(indexes.into_iter().map(|index| TopicPartition::new(name, index)));
    }
    Ok(places)
}
