//! `ottla topic move`: begins, shows, awaits and cancels moves of partitions.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::{ArgGroup, Args};
use ottla_client_sdk::{Admin, TopicPartition};

use super::replicas::{brokers, place_replicas};
use crate::arguments::{self, Partitions};
use crate::failure::{NotFound, tell};
use crate::moves::directories::Directories;
use crate::moves::plan_file::{PlanFile, aim_at_directory};
use crate::moves::throttles::Throttles;
use crate::moves::{self, Move, Options, PARALLEL, Throttle};
use crate::output::remark;
use crate::session::Session;

/// Arguments of `topic move`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("target").args(["to", "plan", "directory"]).conflicts_with("cancel")))]
pub struct MoveArgs {
    /// Topics; by default all that are being moved
    topics: Vec<String>,
    /// Brokers to move them to, for example 1,2,5 or 1-5
    #[arg(long, value_name = "BROKERS", value_parser = brokers)]
    to: Option<Partitions>,
    /// New number of replicas of each partition; unchanged by default
    #[arg(short, long, requires = "to", conflicts_with_all = ["plan", "directory"], value_parser = clap::value_parser!(u16).range(1..))]
    replicas: Option<u16>,
    /// Carries out a plan in the JSON of kafka-reassign-partitions, and waits; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "topics")]
    plan: Option<PathBuf>,
    /// Moves the replicas that --broker has of the topics into this log directory of it, and waits
    #[arg(long, value_name = "PATH", requires_all = ["broker", "topics"])]
    directory: Option<String>,
    /// The broker of --directory
    #[arg(long, value_name = "ID", requires = "directory", conflicts_with_all = ["to", "plan", "cancel"])]
    broker: Option<i32>,
    /// With --directory, only these partitions, for example 0,3 or 0-5
    #[arg(short, long, value_parser = arguments::partitions, requires = "directory", conflicts_with_all = ["to", "plan", "cancel"])]
    partitions: Option<Partitions>,
    /// Bytes per second that each broker may send and fetch for the moves, for example 10MiB; implies --wait
    #[arg(long, value_name = "RATE", value_parser = moves::throttle, conflicts_with = "cancel")]
    throttle: Option<Throttle>,
    /// How many partitions are copied at a time; implies --wait [default: 20]
    #[arg(long, value_name = "COUNT", requires = "target", conflicts_with = "cancel", value_parser = clap::value_parser!(u16).range(1..=500))]
    parallel: Option<u16>,
    /// Shows the progress until the moves are done, then elects the preferred leaders and removes throttles
    #[arg(long, conflicts_with = "cancel")]
    wait: bool,
    /// Cancels moves in progress, and removes the throttles that this command has set for them
    #[arg(long)]
    cancel: bool,
    /// Only shows what would be moved
    #[arg(short = 'N', long, requires = "target")]
    dry_run: bool,
    /// Does not ask for confirmation
    #[arg(short, long, requires = "cancel")]
    yes: bool,
}

/// Runs `topic move`.
///
/// # Errors
/// When a plan is wrong, and errors that the cluster returns.
pub async fn run(args: MoveArgs, session: &mut Session) -> Result<ExitCode> {
    let admin = session.admin();
    if args.to.is_none() && args.directory.is_none() {
        for topic in &args.topics {
            // A misspelled name would look like a topic whose moves are done or cancelled.
            admin.describe_topic(topic).await?;
        }
    }
    if args.cancel {
        return cancel(&args, session).await.map(|()| ExitCode::SUCCESS);
    }
    let moves = if let Some(Partitions(brokers)) = &args.to {
        to_brokers(&admin, &args, brokers).await?
    } else if let Some(path) = &args.plan {
        PlanFile::read(path)?.moves(&admin).await?
    } else if let Some((broker, path)) = args.broker.zip(args.directory.as_deref()) {
        to_directory(&admin, &args, broker, path).await?
    } else {
        let directories = Directories::ask_briefly(&admin).await.unwrap_or_default();
        with_directories(&admin, &args, reassignments(&admin, &args).await?, &directories).await?
    };
    let waits = args.wait
        || args.throttle.is_some()
        || args.parallel.is_some()
        || args.plan.is_some()
        || args.directory.is_some();
    if waits && !args.dry_run {
        let shown = moves::show(&moves, &mut session.out).and_then(|()| session.out.flush());
        session.out.close_on_error(shown);
        let options = Options {
            throttle: args.throttle.unwrap_or(Throttle(None)),
            parallel: args.parallel.unwrap_or(PARALLEL),
            elects: args.directory.is_none(),
        };
        return moves::until_signal(moves::carry_out(&admin, moves, options)).await;
    }
    let changing = moves.iter().filter(|one| args.to.is_some() && !args.dry_run && one.changes_anything());
    let targets: Vec<_> = changing.map(|one| (one.place(), one.to.clone())).collect();
    if !targets.is_empty() {
        admin.reassign_partitions(&targets).await?;
    }
    moves::show(&moves, &mut session.out)?;
    if !targets.is_empty() {
        session.out.flush()?;
        remark("the partitions move in the background: `ottla topic move` shows the remaining moves");
    }
    Ok(ExitCode::SUCCESS)
}

impl MoveArgs {
    fn is_meant(&self, place: &TopicPartition) -> bool {
        self.topics.is_empty() || self.topics.iter().any(|topic| place.topic == *topic)
    }
}

/// The reassignments in progress in the topics meant.
async fn reassignments(admin: &Admin, args: &MoveArgs) -> Result<BTreeMap<TopicPartition, Move>> {
    let mut all = moves::in_progress(admin).await?;
    all.retain(|place, _| args.is_meant(place));
    Ok(all)
}

/// Adds the moves between directories that are in progress in the topics meant.
async fn with_directories(
    admin: &Admin,
    args: &MoveArgs,
    mut all: BTreeMap<TopicPartition, Move>,
    directories: &Directories,
) -> Result<Vec<Move>> {
    let mut topics = None;
    for directory in &directories.all {
        for place in directory.future_replicas.iter().map(|it| &it.place).filter(|it| args.is_meant(it)) {
            let topics = match &mut topics {
                Some(topics) => topics,
                None => topics.insert(admin.list_topics().await?),
            };
            let topic = topics.binary_search_by(|topic| topic.name.cmp(&place.topic)).ok();
            let Some(partition) = topic.and_then(|at| topics[at].partition(place.partition)) else {
                continue;
            };
            let staying = || Move::new(place, partition.replicas.clone(), partition.replicas.clone());
            all.entry(place.clone()).or_insert_with(staying).set_directory(directory.broker, &directory.path);
        }
    }
    Ok(all.into_values().collect())
}

async fn cancel(args: &MoveArgs, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let directories = Directories::ask_briefly(&admin).await.unwrap_or_default();
    let between_brokers = reassignments(&admin, args).await?;
    let places: Vec<_> = between_brokers.keys().cloned().collect();
    let moves = with_directories(&admin, args, between_brokers, &directories).await?;
    if !moves.is_empty() && args.topics.is_empty() {
        session.confirm("cancel all moves in the cluster?", args.yes)?;
    }
    let mut staying: BTreeMap<i32, Vec<(TopicPartition, String)>> = BTreeMap::new();
    let mut undone = Vec::new();
    for one in &moves {
        let place = one.place();
        let mut back = Move::new(&place, one.to.clone(), one.from.clone());
        // A move to the directory that a replica is in cancels that to another.
        for (broker, _) in one.directories() {
            if let Some(replica) = directories.replica(&place, broker) {
                back.set_directory(broker, replica.path);
                staying.entry(broker).or_default().push((place.clone(), replica.path.to_owned()));
            }
        }
        undone.push(back);
    }
    for (broker, paths) in staying {
        admin.move_to_log_directories(broker, &paths).await?.into_values().collect::<Result<(), _>>()?;
    }
    if !places.is_empty() {
        admin.cancel_reassignments(&places).await?;
        if !reassignments(&admin, args).await?.is_empty() {
            remark(
                "some partitions move back first, since too few of their old replicas have all records: `ottla topic move` shows them",
            );
        }
    }
    // The exit code says whether the moves are cancelled.
    if let Err(error) = Throttles::new(&admin, Throttle(None)).release().await {
        tell(
            &anyhow::Error::new(error)
                .context("throttles may be left, which `ottla topic move --wait` removes"),
        );
    }
    Ok(moves::show(&undone, &mut session.out)?)
}

/// A move for each partition of the topics, also for those that stay.
async fn to_brokers(admin: &Admin, args: &MoveArgs, brokers: &[i32]) -> Result<Vec<Move>> {
    if args.topics.is_empty() {
        bail!("say which topics go to brokers {}", Partitions(brokers.to_vec()));
    }
    check_online(admin, brokers).await?;
    let now = targets(admin, &args.topics).await?;
    let count = |held: &Vec<i32>| args.replicas.map_or(held.len(), usize::from);
    if let Some((at, held)) = now.iter().find(|(_, held)| count(held) > brokers.len()) {
        bail!("{at} should get {} replicas: name as many brokers, or lower --replicas", count(held));
    }
    let then = place_replicas(now.iter().map(|(_, held)| (held.as_slice(), count(held))), brokers);
    Ok(now.into_iter().zip(then).map(|((at, from), to)| Move::new(&at, from, to)).collect())
}

async fn to_directory(admin: &Admin, args: &MoveArgs, broker: i32, path: &str) -> Result<Vec<Move>> {
    check_online(admin, &[broker]).await?;
    let mut held = targets(admin, &args.topics).await?;
    held.retain(|(_, replicas)| replicas.contains(&broker));
    if let Some(Partitions(indexes)) = &args.partitions {
        held.retain(|(place, _)| indexes.binary_search(&place.partition).is_ok());
    }
    for topic in &args.topics {
        let found: Vec<i32> =
            held.iter().filter(|(at, _)| at.topic == *topic).map(|(at, _)| at.partition).collect();
        let missing = match &args.partitions {
            Some(named) => {
                named.0.iter().find(|it| found.binary_search(it).is_err()).map(|it| format!("{topic}-{it}"))
            }
            None => found.is_empty().then(|| topic.clone()),
        };
        if let Some(what) = missing {
            bail!(NotFound(format!(
                "broker {broker} has no replica of {what}: `ottla topic describe {topic}` shows them"
            )));
        }
    }
    let directories = Directories::ask(admin).await?;
    let aimed = held.into_iter().map(|(place, replicas)| {
        let mut one = Move::new(&place, replicas.clone(), replicas);
        aim_at_directory(&mut one, broker, path, &directories).map(|()| one)
    });
    aimed.collect()
}

async fn check_online(admin: &Admin, brokers: &[i32]) -> Result<()> {
    let online = admin.describe_cluster().await?.brokers;
    match brokers.iter().find(|id| !online.iter().any(|broker| broker.id == **id)) {
        Some(absent) => {
            bail!(NotFound(format!("there is no broker {absent}: `ottla cluster` shows all brokers")))
        }
        None => Ok(()),
    }
}

/// The partitions of topics, with the replicas that they have once the moves in progress are done.
async fn targets(admin: &Admin, topics: &[String]) -> Result<Vec<(TopicPartition, Vec<i32>)>> {
    let mut all = Vec::new();
    for (_, name) in topics.iter().enumerate().filter(|(at, name)| !topics[..*at].contains(name)) {
        let partitions = admin.describe_topic(name).await?.partitions.into_iter();
        all.extend(
            partitions.map(|partition| (TopicPartition::new(name, partition.index), partition.replicas)),
        );
    }
    let mut moving = moves::in_progress(admin).await?;
    for (place, replicas) in &mut all {
        if let Some(one) = moving.remove(place) {
            *replicas = one.to;
        }
    }
    Ok(all)
}
