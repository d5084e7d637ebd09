//! `ottla topic`: creates, lists, describes, explains, alters, deletes and empties topics, and moves partitions.

mod alter;
mod relocate;
mod replicas;
mod why;

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Result, anyhow, bail};
use clap::{Args, Subcommand};
use ottla_admin::activity::{self, LastUse};
use ottla_admin::brokers::unless_quorum_is_lost;
use ottla_admin::copies::{self, Closure};
use ottla_admin::error::PlanError;
use ottla_admin::health::Trouble;
use ottla_admin::internal_topics::is_internal;
use ottla_admin::names::nearest;
use ottla_admin::offset_spec::{OFFSET_SPEC_FORMS, OffsetSpec, parse_offset_spec};
use ottla_admin::purge::{PROTECTION, is_protected, may_describe_settings};
use ottla_admin::tiers::{self, RemoteSizes};
use ottla_admin::times::{ago, now_ms, time_text};
use ottla_client_sdk::{
    Admin, EligibleReplicas, Error, ErrorCode, Isolation, NewTopic, Position, Resource, Topic, TopicPartition,
};
use ottla_protocol::text::counted;
use serde::Serialize;
use serde_json::{Value, json};

pub use self::replicas::brokers;
use crate::arguments::{self, Partitions};
use crate::failure::{Failures, did_you_mean};
use crate::output::{Column, Highlight, remark};
use crate::patterns::{self, Patterns};
use crate::session::{Session, can_ask};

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
  ottla topic create orders --partitions 12 --config retention.ms=7d")]
    Create(CreateArgs),
    /// Lists topics
    #[command(after_help = "Examples:
  ottla topic list
  ottla topic list --regex 'shop\\..*' --last-used")]
    List {
        /// Only these topics
        #[arg(value_name = "TOPIC")]
        topics: Vec<String>,
        /// Treats the names as regular expressions that match whole names
        #[arg(short, long, requires = "topics")]
        regex: bool,
        /// Includes the cluster's internal topics
        #[arg(long)]
        internal: bool,
        /// Shows when each topic was last written and read
        #[arg(long)]
        last_used: bool,
    },
    /// Shows a topic's partitions: leader, replicas, offsets, size
    #[command(after_help = "Example:
  ottla topic describe orders")]
    Describe {
        /// Names of the topics
        #[arg(required = true, value_name = "TOPIC")]
        topics: Vec<String>,
        /// Treats the names as regular expressions that match whole names; internal topics are excluded
        #[arg(short, long)]
        regex: bool,
    },
    /// Diagnoses why a topic receives no records: shows its producers, rejected requests and other problems
    #[command(after_help = "Example:
  ottla topic why orders")]
    Why {
        /// The topic's name; it need not exist
        topic: String,
    },
    /// Adds partitions to a topic, or changes its settings
    #[command(after_help = "Examples:
  ottla topic alter orders --partitions 24 --config retention.ms=3600000 --unset cleanup.policy
  ottla topic alter orders --partitions 24 --to 4-6")]
    Alter(alter::AlterArgs),
    /// Deletes topics with all their records
    #[command(after_help = "Examples:
  ottla topic delete orders clicks
  ottla topic delete --regex 'test-.*' --dry-run")]
    Delete(DeleteArgs),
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
    /// A topic setting, such as retention.ms=7d or retention.bytes=1GiB; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = arguments::config)]
    config: Vec<(String, String)>,
    /// Succeeds if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Only checks whether the topic could be created
    #[arg(short = 'N', long)]
    dry_run: bool,
}

/// Arguments of `topic delete`.
#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// Names of the topics
    #[arg(required = true)]
    topics: Vec<String>,
    /// Treats the names as regular expressions that match whole names; internal topics are excluded. Requires --yes in scripts
    #[arg(short, long)]
    regex: bool,
    /// Only shows what would be deleted
    #[arg(short = 'N', long)]
    dry_run: bool,
    /// Does not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Arguments of `topic purge`.
#[derive(Debug, Args)]
pub struct PurgeArgs {
    /// The topic's name
    topic: String,
    /// Only these partitions, for example 0,3 or 0-5
    #[arg(short, long, value_parser = arguments::partitions)]
    partitions: Option<Partitions>,
    /// Deletes only the records before this offset or time; by default all
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = parse_offset_spec, long_help = format!("Deletes only the records before this offset or time; by default all. Accepts {OFFSET_SPEC_FORMS}"))]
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
        TopicCommand::List { topics, regex, internal, last_used } => {
            list(&topics, regex, internal, last_used, session).await?
        }
        TopicCommand::Describe { topics, regex } => describe_each(topics, regex, session).await?,
        TopicCommand::Why { topic } => why::run(&topic, session).await?,
        TopicCommand::Alter(args) => alter::run(args, session).await?,
        TopicCommand::Delete(args) => delete(args, session).await?,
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
                // Scripts rely on the value in JSON.
                let row = json!({"topic": name, "result": "is there"});
                session.out.done(&row, &format!("topic {name}: already exists"))?;
                continue;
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
    /// By a copy.
    is_closed: bool,
    #[serde(flatten)]
    last_use: Option<LastUse>,
}

/// Highlights every number except zero.
pub fn bad_if_any(value: &Value) -> Highlight {
    if value.as_u64().is_some_and(|count| count > 0) { Highlight::Bad } else { Highlight::Plain }
}

fn doubtful_if_any(value: &Value) -> Highlight {
    if value.as_u64().is_some_and(|count| count > 0) { Highlight::Doubtful } else { Highlight::Plain }
}

/// A producer may have chosen a timestamp in the future.
fn last_write_text(row: &Value, key: &str) -> Option<String> {
    let ms = row[key].as_i64()?;
    if row["is_record_timestamp"] != true {
        return Some(ago(ms));
    }
    Some(format!("{} (timestamp)", if ms > now_ms() { time_text(ms)? } else { ago(ms) }))
}

async fn list(
    names: &[String],
    is_regex: bool,
    internal: bool,
    with_last_use: bool,
    session: &mut Session,
) -> Result<()> {
    let patterns = is_regex.then(|| Patterns::parse(names)).transpose()?;
    let is_wanted = |topic: &&Topic| match &patterns {
        Some(patterns) => patterns.matches(&topic.name) && (internal || !is_internal(topic)),
        None if names.is_empty() => internal || !is_internal(topic),
        None => names.iter().any(|name| name == topic.name.as_str()),
    };
    let admin = session.admin();
    let (topics, closed) = tokio::join!(admin.list_topics(), copies::closed(&admin));
    let topics = topics?;
    let all = topics.iter().map(|topic| topic.name.as_str());
    let missing = names.iter().filter(|name| !is_regex && !all.clone().any(|other| other == *name));
    let missing: Vec<_> = missing.map(|name| (name, nearest(name, all.clone()))).collect();
    let topics: Vec<&Topic> = topics.iter().filter(is_wanted).collect();
    let last_uses = if with_last_use { Some(activity::last_uses(&admin, &topics).await?) } else { None };
    let rows: Vec<TopicRow> = topics
        .iter()
        .enumerate()
        .map(|(index, topic)| {
            let count =
                |trouble| topic.partitions.iter().filter(|it| Trouble::of(it) == Some(trouble)).count();
            let (under_replicated, offline) = (count(Trouble::UnderReplicated), count(Trouble::NoLeader));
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
                is_internal: is_internal(topic),
                is_closed: closed.contains_key(topic.name.as_str()),
                last_use: last_uses.as_ref().map(|uses| uses.rows[index]),
            }
        })
        .collect();
    let mut columns = vec![
        Column::new("topic", "TOPIC"),
        Column::new("partitions", "PARTITIONS"),
        Column::new("replicas", "REPLICAS"),
        Column::new("under_replicated", "UNDER-REPLICATED").highlight(doubtful_if_any),
        Column::new("offline", "OFFLINE").highlight(bad_if_any),
    ];
    if rows.iter().any(|row| row.is_closed) {
        columns.push(Column::new("is_closed", "CLOSED BY A COPY").highlight(|is_closed| match is_closed {
            Value::Bool(true) => Highlight::Doubtful,
            _ => Highlight::Plain,
        }));
    }
    if with_last_use {
        columns.push(Column::new("last_write_ms", "LAST WRITE").written(last_write_text));
        let read_text = |row: &Value, key: &str| Some(row[key].as_i64().map_or("unknown".to_owned(), ago));
        columns.push(Column::new("last_read_ms", "LAST READ").written(read_text));
    }
    let none = match names {
        [] => "no topics yet; create one with `ottla topic create NAME`",
        _ => "no such topics; with --regex, 'orders.*' lists those that begin with orders",
    };
    session.out.rows(&columns, &rows, none)?;
    // An empty table says itself that nothing matches.
    if let Some(patterns) = patterns.filter(|_| !rows.is_empty()) {
        patterns.remark_on_unmatched(names, &Vec::from_iter(rows.iter().map(|row| row.topic)));
    }
    for (name, meant) in missing.iter().filter(|(_, meant)| meant.is_some() || !rows.is_empty()) {
        remark(&format!("ottla: there is no topic {name}{}", did_you_mean(meant.as_deref())));
    }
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
    /// The next three are null unless the topic is tiered.
    local_start: Option<i64>,
    uploaded_end: Option<i64>,
    remote_bytes: Option<i64>,
    /// Whether a copy has closed the topic.
    is_closed: bool,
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
    if !may_describe_settings(admin, topic).await {
        return Ok(Vec::new());
    }
    let entries = admin.describe_configs(&Resource::Topic(topic.to_owned())).await?;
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

/// The size of each partition's largest replica, and of what it has in the bucket. Some brokers do not report sizes; the offsets are useful
/// without.
async fn sizes(admin: &Admin) -> (BTreeMap<TopicPartition, i64>, RemoteSizes) {
    let directories = admin.describe_log_directories().await.unwrap_or_default();
    crate::cluster::health::remark_on_offline(&directories);
    let remote = tiers::remote_sizes(&directories);
    let mut sizes: BTreeMap<TopicPartition, i64> = BTreeMap::new();
    for (place, bytes) in directories.into_iter().flat_map(|directory| directory.replicas) {
        let size = sizes.entry(place).or_default();
        *size = (*size).max(bytes);
    }
    (sizes, remote)
}

async fn describe_each(names: Vec<String>, is_regex: bool, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let (mut topics, mut failures) = (Vec::new(), Failures::default());
    for name in patterns::topics(&admin, names, is_regex).await? {
        match admin.describe_topic(&name).await {
            Ok(topic) => topics.push(topic),
            Err(error) => failures.add(error)?,
        }
    }
    if topics.is_empty() {
        return failures.end();
    }
    let (sizes, closed) = tokio::join!(unless_quorum_is_lost(&admin, sizes(&admin)), copies::closed(&admin));
    let mut is_quorum_lost = sizes.is_none();
    let (sizes, remote) = sizes.unwrap_or_default();
    for (index, topic) in topics.iter().enumerate() {
        if index > 0 {
            session.out.line("")?;
        }
        let bounds = match is_quorum_lost {
            true => None,
            false => unless_quorum_is_lost(&admin, bounds(&admin, topic)).await.transpose()?,
        };
        is_quorum_lost = bounds.is_none();
        if let count @ 1.. = topic.partitions.iter().filter(|it| it.leader.is_none()).count() {
            let (partitions, name) = (ottla_protocol::text::counted(count, "partition"), &topic.name);
            ottla_admin::omissions::report(format!(
                "the offsets of topic {name} are unknown for {partitions} without a leader"
            ));
        }
        describe(topic, &bounds.unwrap_or_default(), &sizes, &remote, &closed, session).await?;
    }
    if is_quorum_lost {
        ottla_admin::omissions::report(
            "no controller is available, so offsets and sizes are missing, and the listed leaders may be down: see `ottla health`",
        );
    }
    failures.end()
}

async fn describe(
    topic: &Topic,
    bounds: &BTreeMap<i32, (i64, i64)>,
    sizes: &BTreeMap<TopicPartition, i64>,
    remote: &RemoteSizes,
    closed: &BTreeMap<String, Closure>,
    session: &mut Session,
) -> Result<()> {
    let (admin, name) = (session.admin(), topic.name.as_str());
    let eligible = eligible(&admin, name).await?;
    let tiers = tiers::of(&admin, topic, remote).await;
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
            size_bytes: sizes.get(&TopicPartition::new(name, partition.index)).copied(),
            local_start: tiers.get(&partition.index).and_then(|one| one.local_start),
            uploaded_end: tiers.get(&partition.index).and_then(|one| one.uploaded_end),
            remote_bytes: tiers.get(&partition.index).and_then(|one| one.remote_bytes),
            is_closed: closed.contains_key(name),
        })
        .collect();
    session.out.line(&format!("topic {name}, id {}, partitions {}", topic.id, rows.len()))?;
    if let Some(closure) = closed.get(name) {
        session.out.paragraph(&format!("closed {}: ", closure.cause()), closure.meaning())?;
    }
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
    if !tiers.is_empty() {
        columns.push(Column::new("local_start", "LOCAL START"));
        columns.push(Column::new("uploaded_end", "UPLOADED END"));
        columns.push(Column::new("remote_bytes", "IN BUCKET"));
    }
    // Only exist while too few replicas are in sync.
    if eligible.values().any(|one| !one.eligible.is_empty() || !one.last_eligible.is_empty()) {
        columns.push(Column::new("eligible_leader_replicas", "ELIGIBLE"));
        columns.push(Column::new("last_eligible_leader_replicas", "LAST ELIGIBLE"));
    }
    session.out.rows(&columns, &rows, "no partitions")?;
    Ok(())
}

async fn delete(args: DeleteArgs, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let topics = patterns::topics(&admin, args.topics, args.regex).await?;
    // A pattern can match more than was meant, so here a script has to agree, too.
    let is_unconfirmed = args.regex && !args.yes && !can_ask();
    if !args.dry_run && !is_unconfirmed {
        session.confirm(&format!("delete {} with all records?", topics.join(", ")), args.yes)?;
        return session.delete_each("topic", &topics, async |topic| admin.delete_topic(topic).await).await;
    }
    let mut failures = Failures::default();
    for name in &topics {
        if !args.regex
            && let Err(error) = admin.describe_topic(name).await
        {
            failures.add(error)?;
            continue;
        }
        let word = if is_protected(&admin, name).await { "is protected" } else { "would be deleted" };
        session.out.done(&json!({"topic": name, "result": word}), &format!("topic {name}: {word}"))?;
    }
    if !args.dry_run {
        bail!("nothing was deleted: without a terminal, --regex needs --yes");
    }
    failures.end()
}

async fn purge(args: PurgeArgs, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let topic = admin.describe_topic(&args.topic).await?;
    if is_protected(&admin, &topic.name).await {
        let name = &topic.name;
        bail!(
            "topic {name} is protected, and cannot be purged. To remove the protection, run `ottla config set topic {name} \
             {PROTECTION}=false`"
        );
    }
    let indexes = Partitions::of(args.partitions.as_ref(), &topic)?;
    let spec = args.before.unwrap_or(OffsetSpec::End);
    let wanted: Vec<_> = indexes
        .iter()
        .map(|index| (TopicPartition { topic: topic.name.clone(), partition: *index }, spec.position()))
        .collect();
    let found = admin.find_offsets(&wanted, Isolation::Uncommitted).await?;
    let bounds = bounds(&admin, &topic).await?;
    let refusal = |what| anyhow!("{what}. Nothing was deleted; omit --before to delete all records");
    if let Some(beyond) = spec.beyond(indexes.iter().filter_map(|index| Some(bounds.get(index)?.1))) {
        return Err(refusal(beyond));
    }
    if let Some(ahead) = spec.ahead(found.values().map(|found| found.timestamp_ms)) {
        return Err(refusal(ahead));
    }
    session.confirm(&format!("delete records of {}?", args.topic), args.yes)?;
    for (done, (at, found)) in found.iter().enumerate() {
        let (beginning, end) = bounds.get(&at.partition).copied().unwrap_or((0, found.offset));
        let offset = spec.offset(found.offset, beginning).clamp(beginning, end);
        let now = admin.delete_records(at, offset).await.map_err(|error| match done {
            0 => PlanError::Client(error),
            _ => PlanError::PartlyDone {
                done: format!("only {done} of {} partitions were purged", indexes.len()),
                error,
            },
        })?;
        let row = json!({"topic": args.topic, "partition": at.partition, "deleted": now - beginning, "beginning": now});
        session
            .out
            .done(&row, &format!("{at}: {} deleted, begins at {now}", counted(now - beginning, "record")))?;
    }
    Ok(())
}
