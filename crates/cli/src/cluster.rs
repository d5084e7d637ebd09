//! `ottla cluster`: the state of brokers and of the metadata quorum.

mod balance;
pub mod health;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use futures_util::future::try_join_all;
use ottla_admin::brokers::{self, quorum_leader};
use ottla_admin::error::is_unreachable;
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_client_sdk::{Admin, BrokerCondition, Error, ErrorCode, QuorumNode, Resource, Uuid};
use serde::Serialize;
use serde_json::json;

use crate::failure::{NotFound, UNHEALTHY};
use crate::output::{Column, Highlight, remark};
use crate::session::Session;

/// The feature whose level determines what Ottla's nodes may write. Kafka has no feature with this name.
const OTTLA_FEATURE: &str = "ottla.version";
/// The level of this release.
const OTTLA_FEATURE_LEVEL: i16 = 14;

/// How long to look for a controller. If one has died, another is elected within this time.
const CONTROLLER_WAIT_MAX: Duration = Duration::from_secs(5);

/// Arguments of `cluster`.
#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// What to do; shows the brokers by default.
    #[command(subcommand)]
    pub command: Option<ClusterCommand>,
}

/// What to do with a cluster.
#[derive(Debug, Default, Subcommand)]
pub enum ClusterCommand {
    /// Shows the brokers: address, rack, number of leaders and replicas, and whether they are fenced (registered, but offline), cordoned
    /// or degraded (slow, or with a broken link)
    #[default]
    Brokers,
    /// Shows the metadata quorum: its leader, its voters, and how far they are behind; exit code 1 if there is no
    /// leader
    Quorum,
    /// Shows partitions without a leader, and those with replicas that are not in sync; exit code 1 if there are any,
    /// if a broker cannot be reached at its advertised address, if a link between nodes is broken, or if writes are stalled
    #[command(after_help = "Example:
  ottla cluster health --output json")]
    Health,
    /// Plans an even distribution of replicas, leaders and bytes, or the draining of brokers; --execute applies the plan
    #[command(after_help = "Examples:
  ottla cluster balance
  ottla cluster balance --execute --throttle 20MiB
  ottla cluster balance --drain 4 --cordon --execute")]
    Balance(balance::BalanceArgs),
    /// Excludes a broker from new partitions and from leadership, even after a restart; its replicas stay in sync
    Cordon {
        /// The broker's id
        broker: i32,
    },
    /// Makes a cordoned broker eligible for new partitions and leadership again
    Uncordon {
        /// The broker's id
        broker: i32,
    },
    /// Unregisters a decommissioned broker; move its partitions to other brokers first, or replace it
    Unregister {
        /// The broker's id
        broker: i32,
        /// Does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Removes voters from the metadata quorum, before they are stopped permanently; an odd number has to remain
    #[command(after_help = "Example:
  ottla cluster remove-voter 2 3")]
    RemoveVoter {
        /// Ids of the voters
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<i32>,
        /// Does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Shows the features of the cluster: the finalized level, and the levels that a broker supports
    Features,
    /// Finalizes the highest level of a feature, after all nodes have been upgraded; this cannot be undone
    Upgrade {
        /// The feature
        #[arg(default_value = OTTLA_FEATURE)]
        feature: String,
        /// Only checks whether all nodes support it
        #[arg(short = 'N', long)]
        dry_run: bool,
        /// Does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

/// Runs the command.
///
/// # Errors
/// Errors that keep the cluster from answering.
pub async fn run(command: Option<ClusterCommand>, session: &mut Session) -> Result<ExitCode> {
    match command.unwrap_or_default() {
        ClusterCommand::Brokers => brokers(session).await?,
        ClusterCommand::Quorum => return quorum(session).await,
        ClusterCommand::Health => return health::of_partitions(session).await,
        ClusterCommand::Balance(args) => return balance::run(args, session).await,
        ClusterCommand::Cordon { broker } => cordon(broker, true, session).await?,
        ClusterCommand::Uncordon { broker } => cordon(broker, false, session).await?,
        ClusterCommand::Unregister { broker, yes } => unregister(broker, yes, session).await?,
        ClusterCommand::RemoveVoter { nodes, yes } => remove_voters(&nodes, yes, session).await?,
        ClusterCommand::Features => features(session).await?,
        ClusterCommand::Upgrade { feature, dry_run, yes } => {
            upgrade(&feature, dry_run, yes, session).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn cordon(broker: i32, is_cordoned: bool, session: &mut Session) -> Result<()> {
    if !is_registered(&session.admin(), broker).await? {
        return Err(
            NotFound(format!("there is no broker {broker}: `ottla cluster` shows all brokers")).into()
        );
    }
    set_cordoned(&session.admin(), broker, is_cordoned).await?;
    if is_cordoned {
        warn_if_all_cordoned(&session.admin(), broker).await;
    }
    let result = if is_cordoned { "cordoned" } else { "uncordoned" };
    session.out.done(&json!({"broker": broker, "result": result}), &format!("broker {broker}: {result}"))?;
    Ok(())
}

async fn warn_if_all_cordoned(admin: &Admin, just_cordoned: i32) {
    let cluster = briefly(PATIENCE, admin.describe_cluster()).await.unwrap_or_default();
    let mut conditions = brokers::conditions(admin).await;
    // The broker that has answered may not have applied the change yet.
    let mut changed = BrokerCondition::default();
    (changed.broker, changed.is_cordoned) = (just_cordoned, true);
    conditions.push(changed);
    if let Some(warning) = brokers::cordon_warning(&cluster, &conditions) {
        remark(&format!("warning: {warning}"));
    }
}

/// Warns if that replaces a cordon of single log directories, which is kept in the same setting.
async fn set_cordoned(admin: &Admin, broker: i32, is_cordoned: bool) -> Result<()> {
    let settings = briefly(PATIENCE, admin.describe_configs(&Resource::Broker(broker))).await;
    admin.set_cordoned(broker, is_cordoned).await?;
    let before = settings.map(|all| {
        all.into_iter().find(|it| it.key == "cordoned.log.dirs").and_then(|it| it.value).unwrap_or_default()
    });
    match before.as_deref() {
        Some("" | "*") => {}
        Some(paths) => remark(&format!(
            "this replaces cordoned.log.dirs={paths} on broker {broker}: set that again to cordon only those log directories"
        )),
        None => remark(&format!(
            "the settings of broker {broker} could not be read: if cordoned.log.dirs named single log directories, this replaces them"
        )),
    }
    Ok(())
}

async fn is_registered(admin: &Admin, broker: i32) -> Result<bool> {
    let cluster = admin.describe_cluster().await?;
    Ok(brokers::offline(admin, &cluster).await?.iter().chain(&cluster.brokers).any(|it| it.id == broker))
}

async fn unregister(broker: i32, yes: bool, session: &mut Session) -> Result<()> {
    let lives = session.admin().describe_cluster().await?.brokers.iter().any(|alive| alive.id == broker);
    if lives {
        bail!("broker {broker} is running, and would register again: stop it first");
    }
    session.confirm(&format!("unregister broker {broker}?"), yes)?;
    session.admin().unregister_broker(broker).await?;
    let row = json!({"broker": broker, "result": "unregistered"});
    session.out.done(&row, &format!("broker {broker}: unregistered"))?;
    Ok(())
}

async fn remove_voters(nodes: &[i32], yes: bool, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let voters = admin.describe_quorum().await.context("cannot describe the metadata quorum")?.voters;
    if let Some(other) = nodes.iter().find(|id| !voters.iter().any(|voter| voter.id == **id)) {
        let why = format!("node {other} is not a voter: `ottla cluster quorum` shows the voters");
        return Err(NotFound(why).into());
    }
    let (leaving, staying): (Vec<QuorumNode>, Vec<QuorumNode>) =
        voters.into_iter().partition(|voter| nodes.contains(&voter.id));
    if staying.is_empty() {
        bail!("no voter would be left: keep at least one");
    }
    // Kafka allows even numbers, too.
    let is_ottla = admin.describe_features().await?.iter().any(|feature| feature.name == OTTLA_FEATURE);
    if is_ottla && staying.len().is_multiple_of(2) {
        bail!(
            "{} voters would be left, but their number has to be odd: remove one more or one fewer",
            staying.len()
        );
    }
    let names: Vec<String> = leaving.iter().map(|voter| voter.id.to_string()).collect();
    session.confirm(&format!("remove the voters {}?", names.join(", ")), yes)?;
    // All at once: Ottla delays removals that would leave an even number until the next one arrives.
    let admin = &admin;
    let removed = leaving.iter().map(|voter| async move {
        match admin.remove_voter(voter.id, voter.directory_id).await {
            // It was a voter a moment ago. A leader that removes itself may leave the answer to its successor.
            Err(error) if error.code() == Some(ErrorCode::VoterNotFound) => Ok(()),
            done => done,
        }
    });
    try_join_all(removed).await?;
    for voter in &leaving {
        let row = json!({"node": voter.id, "result": "removed"});
        session.out.done(&row, &format!("node {}: removed from the voters", voter.id))?;
    }
    if is_ottla {
        session.out.flush()?;
        remark("stop them permanently: a node that is started again asks to become a voter again");
    }
    Ok(())
}

/// A feature.
#[derive(Serialize)]
struct FeatureRow {
    feature: String,
    finalized: Option<i16>,
    lowest: i16,
    highest: i16,
}

async fn features(session: &mut Session) -> Result<()> {
    let features = session.admin().describe_features().await?.into_iter();
    let rows: Vec<FeatureRow> = features
        .map(|feature| FeatureRow {
            feature: feature.name,
            finalized: feature.finalized,
            lowest: feature.supported.0,
            highest: feature.supported.1,
        })
        .collect();
    let columns = [
        Column::new("feature", "FEATURE"),
        Column::new("finalized", "FINALIZED"),
        Column::new("lowest", "LOWEST"),
        Column::new("highest", "HIGHEST"),
    ];
    session.out.rows(&columns, &rows, "no features")?;
    Ok(())
}

async fn upgrade(name: &str, dry_run: bool, yes: bool, session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let features = admin.describe_features().await?;
    let feature = features.iter().find(|feature| feature.name == name).ok_or_else(|| {
        NotFound(format!("there is no feature {name}: `ottla cluster features` shows all features"))
    })?;
    let level = feature.supported.1;
    let word = if feature.finalized.is_some_and(|finalized| finalized >= level) {
        anyhow::ensure!(
            name != OTTLA_FEATURE || level >= OTTLA_FEATURE_LEVEL,
            "{name} stays at level {level}, because a broker still runs an earlier release: upgrade all nodes, and then run this command \
             again to finalize level {OTTLA_FEATURE_LEVEL}"
        );
        "is finalized already"
    } else if dry_run {
        admin.validate_feature(name, level).await?;
        "could be finalized"
    } else {
        session.confirm(&format!("finalize level {level} of {name} permanently?"), yes)?;
        admin.upgrade_feature(name, level).await?;
        "is finalized"
    };
    let row = json!({"feature": name, "level": level, "result": word});
    session.out.done(&row, &format!("{name}: level {level} {word}"))?;
    Ok(())
}

fn name_of(controller: Option<i32>) -> String {
    controller.map_or("none".to_owned(), |id| id.to_string())
}

/// A broker.
#[derive(Serialize)]
struct BrokerRow {
    broker: i32,
    address: String,
    rack: Option<String>,
    /// Null if the user may not see the quorum.
    is_controller: Option<bool>,
    is_fenced: bool,
    is_cordoned: bool,
    is_degraded: bool,
    leads: i64,
    holds: i64,
    in_sync: i64,
}

async fn brokers(session: &mut Session) -> Result<()> {
    let admin = session.admin();
    let cluster = admin.describe_cluster().await?;
    let offline = brokers::offline(&admin, &cluster).await?;
    let conditions = brokers::conditions(&admin).await;
    let loads = brokers::loads(&admin.list_topics().await?, &[]);
    let controller = brokers::controller(&admin, &cluster, CONTROLLER_WAIT_MAX).await;
    if controller.is_none() {
        ottla_admin::omissions::report(
            "no controller is available, so the listed brokers may be down: see `ottla health`",
        );
    }
    // To other users, each broker names itself or a random broker as the controller.
    let allowed = briefly(PATIENCE, admin.cluster_authorized_operations()).await;
    let may_see_quorum = allowed.is_none_or(|it| it.contains(&ottla_client_sdk::Operation::Describe));
    let all = cluster.brokers.iter().chain(&offline).enumerate();
    let mut rows: Vec<BrokerRow> = all
        .map(|(index, broker)| {
            let load = loads.get(&broker.id).copied().unwrap_or_default();
            let condition = conditions.iter().find(|it| it.broker == broker.id);
            BrokerRow {
                broker: broker.id,
                address: broker.address(),
                rack: broker.rack.clone(),
                is_controller: may_see_quorum.then_some(controller == Some(broker.id)),
                is_fenced: index >= cluster.brokers.len(),
                is_cordoned: condition.is_some_and(|it| it.is_cordoned),
                is_degraded: condition.is_some_and(|it| it.degradation.is_some()),
                leads: load.leaders,
                holds: load.replicas,
                in_sync: load.in_sync,
            }
        })
        .collect();
    rows.sort_by_key(|row| row.broker);
    let id = cluster.id.as_deref().unwrap_or("without an id");
    let controller = if may_see_quorum { name_of(controller) } else { "not visible to this user".to_owned() };
    session.out.line(&format!("cluster {id}, controller {controller}"))?;
    let mut columns = vec![
        Column::new("broker", "BROKER"),
        Column::new("address", "ADDRESS"),
        Column::new("rack", "RACK"),
        Column::new("is_controller", "CONTROLLER"),
        Column::new("is_fenced", "FENCED")
            .highlight(|is_fenced| if *is_fenced == true { Highlight::Bad } else { Highlight::Plain }),
        Column::new("leads", "LEADS"),
        Column::new("holds", "HOLDS"),
        Column::new("in_sync", "IN SYNC"),
    ];
    if !conditions.is_empty() {
        columns.extend([Column::new("is_cordoned", "CORDONED"), Column::new("is_degraded", "DEGRADED")]);
    }
    session.out.rows(&columns, &rows, "no brokers")?;
    Ok(())
}

/// A node of the quorum.
#[derive(Serialize)]
struct NodeRow {
    node: i32,
    role: &'static str,
    directory_id: Option<String>,
    log_end: i64,
    behind: Option<i64>,
    last_caught_up_ms: Option<i64>,
}

async fn quorum(session: &mut Session) -> Result<ExitCode> {
    let quorum = match session.admin().describe_quorum().await {
        // A broker was reached, but gets no answer from the others. Programs get the error.
        Err(error @ Error::TimedOut { .. }) if !is_unreachable(&error) && !session.out.is_json() => {
            session.out.line("no leader: a majority of voters is offline")?;
            return Ok(code(false));
        }
        described => described.context("cannot describe the metadata quorum")?,
    };
    let leader = quorum_leader(&quorum);
    let end = quorum.voters.iter().chain(&quorum.observers).map(|node| node.log_end).max().unwrap_or(0);
    let row = |node: &ottla_client_sdk::QuorumNode, role| NodeRow {
        node: node.id,
        role,
        directory_id: (node.directory_id != Uuid::default()).then(|| node.directory_id.to_string()),
        log_end: node.log_end,
        behind: (node.log_end >= 0).then_some(end - node.log_end),
        last_caught_up_ms: (node.last_caught_up_ms >= 0).then_some(node.last_caught_up_ms),
    };
    let voters = quorum.voters.iter().map(|node| {
        let role = if leader == Some(node.id) { "leader" } else { "voter" };
        row(node, role)
    });
    let rows: Vec<NodeRow> =
        voters.chain(quorum.observers.iter().map(|node| row(node, "observer"))).collect();
    let trouble = if leader.is_some() { "" } else { ", no leader: a majority of voters is offline" };
    session.out.line(&format!(
        "epoch {}, committed up to {}{trouble}",
        quorum.leader_epoch, quorum.high_watermark
    ))?;
    let columns = [
        Column::new("node", "NODE"),
        Column::new("role", "ROLE"),
        Column::new("log_end", "LOG END"),
        Column::new("behind", "BEHIND"),
        Column::new("last_caught_up_ms", "CAUGHT UP").time(),
        Column::new("directory_id", "DIRECTORY"),
    ];
    session.out.rows(&columns, &rows, "no voters")?;
    Ok(code(leader.is_some()))
}

fn code(is_healthy: bool) -> ExitCode {
    if is_healthy { ExitCode::SUCCESS } else { ExitCode::from(UNHEALTHY) }
}
