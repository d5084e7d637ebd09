//! `ottla topic`: creates, lists, describes, alters, deletes and empties topics, and moves partitions.

mod relocate;
mod replicas;

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use ottla_client_sdk::{
    Admin, ConfigChange, EligibleReplicas, Error, ErrorCode, Isolation, NewPartitions, NewTopic, Partition,
    Position, Resource, Topic, TopicPartition,
};
use serde::Serialize;
use serde_json::{Value, json};

pub use self::replicas::brokers;
use crate::arguments::{self, OFFSET_SPEC_FORMS, OffsetSpec, Partitions};
use crate::config::check_unset;
use crate::failure::Failures;
use crate::output::{Column, Highlight};
use crate::session::Session;

/// Arguments of `topic`.
#[derive(Debug, Args)]
pub struct TopicArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: TopicCommand,
}

/// What to do with topics.
#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Creates topics
    #[command(after_help = "Example:
  ottla topic create orders --partitions 12 --config retention.ms=86400000")]
    Create(CreateArgs),
    /// Lists topics
    List {
        /// Includes the cluster's internal topics
        #[arg(long)]
        internal: bool,
    },
    /// Shows a topic's partitions: leader, replicas, offsets, size
    Describe {
        /// The topic's name
        topic: String,
    },
    /// Adds partitions to a topic, or changes its settings
    #[command(after_help = "Examples:
  ottla topic alter orders --partitions 24 --config retention.ms=3600000 --unset cleanup.policy
  ottla topic alter orders --partitions 24 --to 4-6")]
    Alter(AlterArgs),
    /// Deletes topics with all their records
    Delete {
        /// Names of the topics
        #[arg(required = true)]
        topics: Vec<String>,
        /// Does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Deletes all records of a topic, or the oldest ones, but not the topic itself
    #[command(after_help = "Example:
  ottla topic purge orders --before 7d")]
    Purge(PurgeArgs),
    /// Moves partitions to other brokers or log directories, or shows moves in progress
    #[command(after_help = "Examples:
  ottla topic move orders clicks --to 1-4 --dry-run
  ottla topic move orders --to 1-4 --throttle 10MiB
  ottla topic move --plan plan.json --throttle 10MiB
  ottla topic move orders --partitions 3 --broker 2 --directory /data/b
  ottla topic move")]
    Move(relocate::MoveArgs),
    /// Returns leadership to the preferred replicas
    Elect(replicas::ElectArgs),
}

/// Arguments of `topic create`.
#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Names of the topics
    #[arg(required = true)]
    topics: Vec<String>,
    /// Number of partitions; the brokers' default if not set
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas of each partition; the brokers' default if not set
    #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
    replicas: Option<i16>,
    /// A topic setting; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = arguments::setting)]
    config: Vec<(String, String)>,
    /// Succeeds if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Only checks whether the topic could be created
    #[arg(short = 'N', long)]
    dry_run: bool,
}

/// Arguments of `topic alter`.
#[derive(Debug, Args)]
pub struct AlterArgs {
    /// The topic's name
    topic: String,
    /// New total number of partitions; afterwards, records of a key may go to another partition than before
    #[arg(short, long)]
    partitions: Option<i32>,
    /// Brokers for the new partitions, for example 1,2,5 or 1-5; by default the cluster chooses
    #[arg(long, value_name = "BROKERS", value_parser = brokers, requires = "partitions")]
    to: Option<Partitions>,
    /// A topic setting; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = arguments::setting)]
    config: Vec<(String, String)>,
    /// A topic setting to reset to its default; may be repeated
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Only checks whether the topic could be altered
    #[arg(short = 'N', long)]
    dry_run: bool,
}

/// Arguments of `topic purge`.
#[derive(Debug, Args)]
pub struct PurgeArgs {
    /// The topic's name
    topic: String,
    /// Only these partitions, for example 0,3 or 0-5
    #[arg(short, long, value_parser = arguments::partitions)]
    partitions: Option<Partitions>,
    /// Deletes only the records before this place; by default all
    #[arg(long, value_name = "PLACE", allow_hyphen_values = true, value_parser = arguments::offset_spec, long_help = format!("Deletes only the records before this place; by default all. A place is {OFFSET_SPEC_FORMS}"))]
    before: Option<OffsetSpec>,
    /// Does not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn run(command: TopicCommand, session: &mut Session) -> Result<ExitCode> {
    match command {
        TopicCommand::Create(args) => create(args, session).await?,
        TopicCommand::List { internal } => list(internal, session).await?,
        TopicCommand::Describe { topic } => describe(&topic, session).await?,
        TopicCommand::Alter(args) => alter(args, session).await?,
        TopicCommand::Delete { topics, yes } => delete(&topics, yes, session).await?,
        TopicCommand::Purge(args) => purge(args, session).await?,
        TopicCommand::Move(args) => return relocate::run(args, session).await,
        TopicCommand::Elect(args) => replicas::elect(args, session).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn create(args: CreateArgs, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let mut failures = Failures::default();
    for name in &args.topics {
        let mut topic = NewTopic::new(name).validate_only(args.dry_run);
        if let Some(partitions) = args.partitions {
            topic = topic.partitions(partitions);
        }
        if let Some(replicas) = args.replicas {
            topic = topic.replication_factor(replicas);
        }
        for (key, value) in &args.config {
            topic = topic.config(key, value);
        }
        let word = match admin.create_topic(&topic).await {
            Ok(()) if args.dry_run => "could be created",
            Ok(()) => "created",
            Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                "is there"
            }
            Err(error) => {
                failures.add(error)?;
                continue;
            }
        };
        session.out.done(&json!({"topic": name, "result": word}), &format!("topic {name}: {word}"))?;
    }
    failures.end()
}

/// A topic in a list.
#[derive(Serialize)]
struct TopicRow<'a> {
    topic: &'a str,
    partitions: i32,
    replicas: usize,
    under_replicated: usize,
    offline: usize,
    is_internal: bool,
}

/// How many partitions have a leader but not all replicas in sync, and how many have no leader.
pub fn count_unhealthy(topic: &Topic) -> (usize, usize) {
    let lacking = |partition: &&Partition| {
        partition.leader.is_some() && partition.in_sync_replicas.len() < partition.replicas.len()
    };
    let under_replicated = topic.partitions.iter().filter(lacking).count();
    (under_replicated, topic.partitions.iter().filter(|partition| partition.leader.is_none()).count())
}

/// Highlights every number except zero.
pub fn bad_if_any(value: &Value) -> Highlight {
    if value.as_u64().is_some_and(|count| count > 0) { Highlight::Bad } else { Highlight::Plain }
}

fn doubtful_if_any(value: &Value) -> Highlight {
    if value.as_u64().is_some_and(|count| count > 0) { Highlight::Doubtful } else { Highlight::Plain }
}

async fn list(internal: bool, session: &mut Session) -> Result<()> {
    let topics = session.admin().list_topics().await?;
    let rows: Vec<TopicRow> = topics
        .iter()
        .filter(|topic| internal || !topic.is_internal)
        .map(|topic| {
            let (under_replicated, offline) = count_unhealthy(topic);
            TopicRow {
                topic: topic.name.as_str(),
                partitions: topic.partitions_count(),
                replicas: topic
                    .partitions
                    .iter()
                    .map(|partition| partition.replicas.len())
                    .max()
                    .unwrap_or(0),
                under_replicated,
                offline,
                is_internal: topic.is_internal,
            }
        })
        .collect();
    let columns = [
        Column::new("topic", "TOPIC"),
        Column::new("partitions", "PARTITIONS"),
        Column::new("replicas", "REPLICAS"),
        Column::new("under_replicated", "UNDER-REPLICATED").highlight(doubtful_if_any),
        Column::new("offline", "OFFLINE").highlight(bad_if_any),
    ];
    session.out.rows(&columns, &rows, "no topics yet; `ottla topic create NAME` makes one")?;
    Ok(())
}

/// A partition, described.
#[derive(Serialize)]
struct PartitionRow<'a> {
    topic: &'a str,
    topic_id: String,
    partition: i32,
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: &'a [i32],
    in_sync_replicas: &'a [i32],
    offline_replicas: &'a [i32],
    #[serde(skip_serializing_if = "Option::is_none")]
    eligible_leader_replicas: Option<&'a [i32]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_eligible_leader_replicas: Option<&'a [i32]>,
    beginning: Option<i64>,
    end: Option<i64>,
    size_bytes: Option<i64>,
}

/// Beginning and end offset of each partition that has a leader.
///
/// # Errors
/// Errors that keep a leader from answering.
pub async fn bounds(admin: &Admin, topic: &Topic) -> Result<BTreeMap<i32, (i64, i64)>, Error> {
    let places = |position| {
        let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
        led.map(|partition| {
            (TopicPartition { topic: topic.name.clone(), partition: partition.index }, position)
        })
        .collect::<Vec<_>>()
    };
    let beginnings = admin.find_offsets(&places(Position::Beginning), Isolation::Uncommitted).await?;
    let ends = admin.find_offsets(&places(Position::End), Isolation::Uncommitted).await?;
    let bounds = beginnings.iter().filter_map(|(place, beginning)| {
        Some((place.partition, (beginning.offset, ends.get(place)?.offset)))
    });
    Ok(bounds.collect())
}

/// The settings of the topic itself; none if the user is not authorized to see them.
async fn settings(admin: &Admin, topic: &str) -> Result<Vec<String>, Error> {
    let entries = match admin.describe_configs(&Resource::Topic(topic.to_owned())).await {
        // A user who may read a topic need not be authorized to see its settings.
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Vec::new(),
        entries => entries?,
    };
    let set = entries.into_iter().filter(|entry| entry.is_set_here);
    Ok(set.map(|entry| format!("{}={}", entry.key, entry.value.as_deref().unwrap_or("(secret)"))).collect())
}

/// Replicas that can be elected without being in sync; empty if the brokers do not report them.
async fn eligible(admin: &Admin, topic: &str) -> Result<BTreeMap<i32, EligibleReplicas>, Error> {
    match admin.list_eligible_replicas(topic).await {
        Err(Error::Unsupported { .. }) => Ok(BTreeMap::new()),
        // The topic was found a moment ago, so it is new, and this broker has not learned of it yet.
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(BTreeMap::new()),
        eligible => eligible,
    }
}

async fn describe(name: &str, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let topic = admin.describe_topic(name).await?;
    let eligible = eligible(&admin, name).await?;
    let bounds = bounds(&admin, &topic).await?;
    let mut sizes: BTreeMap<i32, i64> = BTreeMap::new();
    // The size of the largest replica. Some brokers do not report sizes; the offsets are useful without.
    let directories = admin.describe_log_directories().await.unwrap_or_default();
    crate::cluster::remark_on_offline(&directories);
    for directory in directories {
        for (place, bytes) in directory.replicas.iter().filter(|(place, _)| place.topic == topic.name) {
            let size = sizes.entry(place.partition).or_default();
            *size = (*size).max(*bytes);
        }
    }
    let rows: Vec<PartitionRow> = topic
        .partitions
        .iter()
        .map(|partition| PartitionRow {
            topic: name,
            topic_id: topic.id.to_string(),
            partition: partition.index,
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
            replicas: &partition.replicas,
            in_sync_replicas: &partition.in_sync_replicas,
            offline_replicas: &partition.offline_replicas,
            eligible_leader_replicas: eligible.get(&partition.index).map(|one| &one.eligible[..]),
            last_eligible_leader_replicas: eligible.get(&partition.index).map(|one| &one.last_eligible[..]),
            beginning: bounds.get(&partition.index).map(|(beginning, _)| *beginning),
            end: bounds.get(&partition.index).map(|(_, end)| *end),
            size_bytes: sizes.get(&partition.index).copied(),
        })
        .collect();
    session.out.line(&format!("topic {name}, id {}, partitions {}", topic.id, rows.len()))?;
    if !session.out.is_json() {
        let set = settings(&admin, name).await?;
        if !set.is_empty() {
            session.out.line(&format!("settings: {}", set.join(" ")))?;
        }
    }
    let mut columns = vec![
        Column::new("partition", "PARTITION"),
        Column::new("leader", "LEADER")
            .highlight(|leader| if leader.is_null() { Highlight::Bad } else { Highlight::Plain }),
        Column::new("leader_epoch", "EPOCH"),
        Column::new("replicas", "REPLICAS"),
        Column::new("in_sync_replicas", "IN SYNC"),
        Column::new("beginning", "BEGINNING"),
        Column::new("end", "END"),
        Column::new("size_bytes", "BYTES"),
    ];
    // Only exist while too few replicas are in sync.
    if eligible.values().any(|one| !one.eligible.is_empty() || !one.last_eligible.is_empty()) {
        columns.push(Column::new("eligible_leader_replicas", "ELIGIBLE"));
        columns.push(Column::new("last_eligible_leader_replicas", "LAST ELIGIBLE"));
    }
    session.out.rows(&columns, &rows, "no partitions")?;
    Ok(())
}

async fn alter(args: AlterArgs, session: &mut Session) -> Result<()> {
    let AlterArgs { topic, partitions, to, config, unset, dry_run } = args;
    if partitions.is_none() && config.is_empty() && unset.is_empty() {
        bail!("nothing to alter: say --partitions, --config or --unset");
    }
    let admin = session.admin();
    let resource = Resource::Topic(topic.clone());
    check_unset(&resource, &unset, &admin).await?;
    let set = config.iter().map(|(key, value)| ConfigChange::Set(key.clone(), value.clone()));
    let changes: Vec<ConfigChange> = set.chain(unset.iter().cloned().map(ConfigChange::Reset)).collect();
    if !changes.is_empty() {
        match dry_run {
            true => admin.validate_configs(&resource, &changes).await?,
            false => admin.alter_configs(&resource, &changes).await?,
        }
    }
    if let Some(count) = partitions {
        let mut new = NewPartitions::up_to(&topic, count).validate_only(dry_run);
        if let Some(Partitions(brokers)) = &to {
            new = new.assignments(replicas::place_new_partitions(
                &admin.describe_topic(&topic).await?,
                count,
                brokers,
            )?);
        }
        admin.add_partitions(&new).await?;
    }
    let word = if dry_run { "could be altered" } else { "altered" };
    session.out.done(&json!({"topic": topic, "result": word}), &format!("topic {topic}: {word}"))?;
    Ok(())
}

async fn delete(topics: &[String], yes: bool, session: &mut Session) -> Result<()> {
    session.confirm(&format!("delete {} with all records?", topics.join(", ")), yes)?;
    let admin = session.admin();
    session.delete_each("topic", topics, async |topic| admin.delete_topic(topic).await).await
}

async fn purge(args: PurgeArgs, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let topic = admin.describe_topic(&args.topic).await?;
    let all = || (0..topic.partitions_count()).collect();
    let indexes = args.partitions.map_or_else(all, |Partitions(indexes)| indexes);
    let spec = args.before.unwrap_or(OffsetSpec::End);
    session.confirm(&format!("delete records of {}?", args.topic), args.yes)?;
    let wanted: Vec<_> = indexes
        .iter()
        .map(|index| (TopicPartition { topic: topic.name.clone(), partition: *index }, spec.position()))
        .collect();
    let found = admin.find_offsets(&wanted, Isolation::Uncommitted).await?;
    let bounds = bounds(&admin, &topic).await?;
    for (at, found) in &found {
        let (beginning, end) = bounds.get(&at.partition).copied().unwrap_or((0, found.offset));
        let offset = spec.offset(found.offset, beginning).clamp(beginning, end);
        let now = admin.delete_records(at, offset).await?;
        let row = json!({"topic": args.topic, "partition": at.partition, "deleted": now - beginning, "beginning": now});
        session.out.done(&row, &format!("{at}: {} records deleted, begins at {now}", now - beginning))?;
    }
    Ok(())
}
