//! `ottla topic alter`: changes settings and adds partitions, after both have been validated.

use anyhow::{Result, bail};
use clap::Args;
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::placement::place_new_partitions;
use ottla_admin::topic_change::{AddedPartitions, TopicChange};
use ottla_admin::{growth, losses};
use ottla_client_sdk::{Admin, ConfigChange, Resource};
use serde_json::json;

use super::brokers;
use crate::arguments::{self, Partitions};
use crate::config::{are_in_effect, check_unset};
use crate::output::remark;
use crate::session::{Session, can_ask};

/// Arguments of `topic alter`.
#[derive(Debug, Args)]
pub struct AlterArgs {
    /// The topic's name
    topic: String,
    /// New total number of partitions; afterwards, records of a key may go to another partition than before
    #[arg(short, long)]
    partitions: Option<i32>,
    /// Number of partitions to add
    #[arg(long, value_name = "COUNT", conflicts_with = "partitions", value_parser = clap::value_parser!(i32).range(1..))]
    add_partitions: Option<i32>,
    /// Brokers for the new partitions, for example 1,2,5 or 1-5; by default the cluster chooses
    #[arg(long, value_name = "BROKERS", value_parser = brokers, requires = "partitions")]
    to: Option<Partitions>,
    /// A topic setting; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = arguments::config)]
    config: Vec<(String, String)>,
    /// A topic setting to reset to its default; may be repeated
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// Only checks whether the topic could be altered, and shows whom new partitions would affect
    #[arg(short = 'N', long)]
    dry_run: bool,
    /// Does not ask for confirmation before a change that deletes records or adds partitions
    #[arg(short, long)]
    yes: bool,
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn run(args: AlterArgs, session: &mut Session) -> Result<()> {
    let (admin, topic) = (session.admin(), &args.topic);
    let resource = Resource::Topic(topic.clone());
    let change = plan(&args, &admin).await?;
    check_unset(&resource, &args.unset, &admin).await?;
    // A single request is its own validation.
    if args.dry_run || change.added.is_some() {
        change.validate(&admin).await?;
    }
    let grown = Vec::from_iter(change.grown());
    let warnings = match grown.is_empty() {
        true => Vec::new(),
        false => growth::warnings(&admin, &grown).await.remove(topic).unwrap_or_default(),
    };
    warnings.iter().for_each(|warning| remark(&format!("warning: {warning}")));
    // The request is sent in any case, since the broker that describes the settings may lag behind.
    let is_unchanged = change.added.is_none() && has_settings(&admin, &resource, &change.settings).await;
    if !args.dry_run {
        if !args.yes && can_ask() {
            let losses = losses::warnings(&admin, &resource, &change.settings).await?;
            let lines: String = losses.iter().map(|loss| format!("{loss}\n")).collect();
            session
                .confirm(&format!("{lines}alter {resource}?"), losses.is_empty() && warnings.is_empty())?;
        }
        change.carry_out(&admin).await?;
    }
    let word = match (is_unchanged, args.dry_run) {
        (true, _) => "unchanged",
        (false, true) => "could be altered",
        (false, false) => "altered",
    };
    let row = json!({"topic": topic, "result": word, "warnings": warnings});
    Ok(session.out.done(&row, &format!("topic {topic}: {word}"))?)
}

/// Whether the changes have been made already; false if the settings cannot be read.
async fn has_settings(admin: &Admin, resource: &Resource, changes: &[ConfigChange]) -> bool {
    if changes.is_empty() {
        return true;
    }
    let entries = briefly(PATIENCE, admin.describe_configs(resource)).await;
    entries.is_some_and(|entries| are_in_effect(changes, &entries))
}

async fn plan(args: &AlterArgs, admin: &Admin) -> Result<TopicChange> {
    let set = args.config.iter().map(|(key, value)| ConfigChange::Set(key.clone(), value.clone()));
    let settings = set.chain(args.unset.iter().cloned().map(ConfigChange::Reset)).collect();
    let mut change = TopicChange { name: args.topic.clone(), settings, added: None };
    if args.partitions.is_none() && args.add_partitions.is_none() {
        if change.is_empty() {
            bail!("nothing to alter: use --partitions, --config or --unset");
        }
        // The permission to alter settings does not include that to describe the topic.
        return Ok(change);
    }
    let topic = admin.describe_topic(&args.topic).await?;
    let count = topic.partitions_count();
    let wanted = args.partitions.unwrap_or_else(|| count.saturating_add(args.add_partitions.unwrap_or(0)));
    change.added = AddedPartitions::between(&args.topic, count, wanted)?;
    if let (Some(added), Some(Partitions(brokers))) = (&mut change.added, &args.to) {
        added.assignments = place_new_partitions(&topic, wanted, brokers)?;
    }
    Ok(change)
}
