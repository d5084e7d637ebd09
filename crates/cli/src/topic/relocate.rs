//! `ottla topic move`: begins, shows, awaits and cancels moves of partitions.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{ArgGroup, Args};
use ottla_admin::error::PlanError;
use ottla_admin::moves::plan_file::PlanFile;
use ottla_admin::moves::selection::{Ongoing, to_brokers, to_directory};
use ottla_admin::moves::throttles::Throttles;
use ottla_admin::moves::{Options, PARALLEL, Throttle, obstacles, parse_throttle};
use ottla_admin::omissions;

use super::replicas::brokers;
use crate::arguments::{self, Partitions};
use crate::moves;
use crate::output::remark;
use crate::session::Session;
use crate::settings::read_text;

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
    /// Executes a plan in the JSON format of kafka-reassign-partitions, and waits for it to complete; - is standard input
    #[arg(long, value_name = "FILE", conflicts_with = "topics")]
    plan: Option<PathBuf>,
    /// Moves the topics' replicas on --broker to this log directory, and waits for the moves to complete
    #[arg(long, value_name = "PATH", requires_all = ["broker", "topics"])]
    directory: Option<String>,
    /// The broker that has the log directory given by --directory
    #[arg(long, value_name = "ID", requires = "directory", conflicts_with_all = ["to", "plan", "cancel"])]
    broker: Option<i32>,
    /// With --directory, only these partitions, for example 0,3 or 0-5
    #[arg(short, long, value_parser = arguments::partitions, requires = "directory", conflicts_with_all = ["to", "plan", "cancel"])]
    partitions: Option<Partitions>,
    /// Bytes per second that each broker may send and fetch for the moves, for example 10MiB; implies --wait
    #[arg(long, value_name = "RATE", value_parser = parse_throttle, conflicts_with = "cancel")]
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
    let moves = if let Some(brokers) = &args.to {
        if args.topics.is_empty() {
            bail!("specify the topics to move to brokers {brokers}");
        }
        to_brokers(&admin, &args.topics, &brokers.0, args.replicas).await?
    } else if let Some(path) = &args.plan {
        let plan = read_plan(path)?;
        if let fields @ [_, ..] = &plan.ignored_fields()[..] {
            remark(&format!("ottla: these fields of the plan are ignored: {}", fields.join(", ")));
        }
        plan.moves(&admin).await?
    } else if let Some((broker, path)) = args.broker.zip(args.directory.as_deref()) {
        let partitions = args.partitions.as_ref().map(|named| &named.0[..]);
        to_directory(&admin, &args.topics, partitions, broker, path).await?
    } else {
        Ongoing::of(&admin, &args.topics).await?.moves
    };
    let waits = args.wait
        || args.throttle.is_some()
        || args.parallel.is_some()
        || args.plan.is_some()
        || args.directory.is_some();
    if waits && !args.dry_run {
        let shown = moves::show(&moves, &mut session.out).and_then(|()| session.out.flush());
        session.out.close_on_error(shown);
        let options =
            moves::options(args.throttle.unwrap_or(Throttle(None)), args.parallel.unwrap_or(PARALLEL));
        let options = Options { elects: args.directory.is_none(), ..options };
        return moves::until_signal(moves::carry_out(&admin, moves, options)).await;
    }
    let changing = moves.iter().filter(|one| args.to.is_some() && !args.dry_run && one.changes_anything());
    let targets: Vec<_> = changing.map(|one| (one.place(), one.to.clone())).collect();
    if !targets.is_empty()
        && let Err(error) = admin.reassign_partitions(&targets).await
    {
        // The controller accepts or refuses each partition on its own.
        let ongoing = Ongoing::of(&admin, &args.topics).await.map(|it| it.moves).unwrap_or_default();
        if ongoing.is_empty() {
            bail!(error);
        }
        moves::show(&ongoing, &mut session.out)?;
        bail!(PlanError::PartlyDone { done: "only the listed partitions are being moved".to_owned(), error });
    }
    moves::show(&moves, &mut session.out)?;
    session.out.flush()?;
    if !moves.is_empty() {
        obstacles::find(&admin, &moves.iter().collect::<Vec<_>>())
            .await
            .values()
            .for_each(|text| remark(text));
    }
    if !targets.is_empty() {
        remark("the partitions move in the background: `ottla topic move` shows the remaining moves");
    }
    Ok(ExitCode::SUCCESS)
}

/// Reads a file, or standard input for `-`.
fn read_plan(path: &Path) -> Result<PlanFile> {
    if path != Path::new("-") {
        return PlanFile::parse(&read_text(path)?).with_context(|| path.display().to_string());
    }
    let read = || -> Result<PlanFile> {
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes)?;
        Ok(PlanFile::parse(&ottla_protocol::text::decode(&bytes)?)?)
    };
    read().context("standard input")
}

async fn cancel(args: &MoveArgs, session: &mut Session) -> Result<()> {
    let (admin, observer) = (session.admin(), |event| moves::observe(None, event));
    let ongoing = Ongoing::of(&admin, &args.topics).await?;
    if !ongoing.moves.is_empty() && args.topics.is_empty() {
        session.confirm("cancel all moves in the cluster?", args.yes)?;
    }
    let undone = ongoing.cancel(&admin, &observer).await?;
    if let Err(error) = Throttles::new(&admin, Throttle(None), &observer).release().await {
        omissions::report(format!(
            "the moves are cancelled, but throttles may be left, which `ottla topic move --wait` removes: {error}"
        ));
    }
    Ok(moves::show(&undone, &mut session.out)?)
}
