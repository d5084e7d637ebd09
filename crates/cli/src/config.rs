//! `ottla config`: shows and changes settings.

mod change;
mod dead_letters;
mod losses;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand, ValueEnum};
use ottla_admin::brokers;
use ottla_admin::lookups::{PATIENCE, briefly};
use ottla_admin::names::nearest_group;
use ottla_client_sdk::{Admin, ConfigEntry, Resource};
use serde::Serialize;

use crate::arguments;
use crate::failure::{NotFound, Unavailable, did_you_mean};
use crate::output::{Column, remark};
use crate::session::Session;
use change::alter;
pub use change::are_in_effect;
pub use losses::confirm_losses;

/// Arguments of `config`.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: ConfigCommand,
}

/// What to do with settings.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Shows the settings of a topic, a broker or a group; defaults are omitted unless --all is given
    #[command(after_help = "Examples:
  ottla config describe topic orders
  ottla config describe broker 1 --all")]
    Describe {
        /// The topic, broker or group.
        #[command(flatten)]
        of: ResourceArgs,
        /// Only these keys
        keys: Vec<String>,
        /// Includes settings that have their default value
        #[arg(long)]
        all: bool,
    },
    /// Changes settings of a topic, a broker or a group, and shows their old and new values
    #[command(after_help = "Examples:
  ottla config set topic orders retention.ms=7d retention.bytes=1GiB
  ottla config set broker 1 log.cleaner.io.max.bytes.per.second=50000000
  ottla config set broker all log.retention.ms=259200000
  ottla config set group workers share.auto.offset.reset=earliest")]
    Set {
        /// The topic, broker or group.
        #[command(flatten)]
        of: ResourceArgs,
        /// The settings; durations and sizes may have a unit, as in 7d or 1GiB
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = arguments::config)]
        settings: Vec<(String, String)>,
        /// Does not ask for confirmation before a change that deletes records, and accepts a new group whose id resembles another
        #[arg(short, long)]
        yes: bool,
    },
    /// Resets settings of a topic, a broker or a group to their defaults
    #[command(after_help = "Example:
  ottla config unset topic orders retention.ms")]
    Unset {
        /// The topic, broker or group.
        #[command(flatten)]
        of: ResourceArgs,
        /// The keys
        #[arg(required = true)]
        keys: Vec<String>,
        /// Does not ask for confirmation before a change that deletes records
        #[arg(short, long)]
        yes: bool,
    },
}

/// The topic, broker or group that has the settings.
#[derive(Debug, Args)]
pub struct ResourceArgs {
    /// Kind of resource
    kind: ResourceKind,
    /// The topic's name, the group's id, or the broker's id; `all` for the defaults of all brokers
    name: String,
}

/// A kind of resource that has settings.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum ResourceKind {
    /// A topic.
    Topic,
    /// A broker.
    Broker,
    /// A consumer, share or streams group; it need not exist yet.
    Group,
}

impl ResourceArgs {
    async fn resource(&self, session: &Session) -> Result<Resource> {
        match self.kind {
            ResourceKind::Topic => Ok(Resource::Topic(self.name.clone())),
            ResourceKind::Group => Ok(Resource::Group(self.name.clone())),
            ResourceKind::Broker if ["all", "<default>"].contains(&self.name.as_str()) => {
                Ok(Resource::Brokers)
            }
            ResourceKind::Broker => {
                let absent = || {
                    NotFound(format!("there is no broker {}: `ottla cluster` shows all brokers", self.name))
                };
                let id: i32 = self.name.parse().map_err(|_error| absent())?;
                let admin = session.admin();
                let cluster = admin.describe_cluster().await?;
                if cluster.brokers.iter().any(|broker| broker.id == id) {
                    return Ok(Resource::Broker(id));
                }
                let offline = briefly(PATIENCE, brokers::offline(&admin, &cluster)).await.unwrap_or_default();
                if offline.iter().any(|broker| broker.id == id) {
                    let why = format!("broker {id} is offline: start it to show or change its settings");
                    return Err(Unavailable(why).into());
                }
                Err(absent().into())
            }
        }
    }
}

/// A setting.
#[derive(Serialize)]
struct Row<'a> {
    resource: String,
    key: &'a str,
    value: Option<&'a str>,
    is_default: bool,
    is_set_here: bool,
    is_read_only: bool,
    is_sensitive: bool,
}

/// Runs the command.
///
/// # Errors
/// Errors that the cluster returns.
pub async fn run(command: ConfigCommand, session: &mut Session) -> Result<ExitCode> {
    match command {
        ConfigCommand::Describe { of, keys, all } => describe(&of, &keys, all, session).await?,
        ConfigCommand::Set { of, settings, yes } => {
            let resource = of.resource(session).await?;
            if !yes && let Some(doubt) = doubt_about_group(&resource, &session.admin()).await {
                return Err(NotFound(format!("{doubt} To configure a new group, add --yes")).into());
            }
            let changes = settings.into_iter().map(|(key, value)| (key, Some(value)));
            alter(&resource, changes.collect(), yes, session).await?;
        }
        ConfigCommand::Unset { of, keys, yes } => {
            let resource = of.resource(session).await?;
            check_unset(&resource, &keys, &session.admin()).await?;
            alter(&resource, keys.into_iter().map(|key| (key, None)).collect(), yes, session).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A group may get settings before it exists. If it has none yet, and its id is close to that of another group, it is probably a typo.
async fn doubt_about_group(resource: &Resource, admin: &Admin) -> Option<String> {
    let Resource::Group(id) = resource else { return None };
    let meant = nearest_group(admin, id).await?;
    let entries = briefly(PATIENCE, admin.describe_configs(resource)).await.unwrap_or_default();
    let is_new = entries.iter().all(|entry| !entry.is_set_here);
    is_new.then(|| format!("group {id} does not exist{}", did_you_mean(Some(&meant))))
}

async fn describe(of: &ResourceArgs, keys: &[String], all: bool, session: &mut Session) -> Result<()> {
    let resource = of.resource(session).await?;
    if let Some(doubt) = doubt_about_group(&resource, &session.admin()).await {
        remark(&format!("warning: {doubt}"));
    }
    let mut entries = session.admin().describe_configs(&resource).await?;
    entries.sort_by(|a, b| a.key.cmp(&b.key));
    check_keys(&resource, keys, &entries)?;
    let is_wanted = |entry: &&ConfigEntry| match keys {
        [] => all || !entry.is_default,
        keys => keys.contains(&entry.key),
    };
    let rows: Vec<Row> = entries
        .iter()
        .filter(is_wanted)
        .map(|entry| Row {
            resource: resource.to_string(),
            key: &entry.key,
            value: entry.value.as_deref(),
            is_default: entry.is_default,
            is_set_here: entry.is_set_here,
            is_read_only: entry.is_read_only,
            is_sensitive: entry.is_sensitive,
        })
        .collect();
    let columns = [
        Column::new("key", "KEY"),
        Column::new("value", "VALUE"),
        Column::new("is_default", "DEFAULT"),
        Column::new("is_read_only", "READ-ONLY"),
    ];
    session.out.rows(&columns, &rows, "all keys have their defaults; --all shows them")?;
    Ok(())
}

fn check_keys(resource: &Resource, keys: &[String], entries: &[ConfigEntry]) -> Result<(), NotFound> {
    match keys.iter().find(|key| !entries.iter().any(|entry| entry.key == **key)) {
        Some(missing) => Err(NotFound(format!(
            "{resource} has no key {missing}: `ottla config describe` with --all shows all keys"
        ))),
        None => Ok(()),
    }
}

/// Refuses to unset unknown keys, which brokers silently accept, and names those that are not set.
///
/// # Errors
/// When the topic or group has no such key. Keys of brokers are not refused, since they depend on the listeners.
pub async fn check_unset(resource: &Resource, keys: &[String], admin: &Admin) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let is_listed = matches!(resource, Resource::Topic(_) | Resource::Group(_));
    let entries = match admin.describe_configs(resource).await {
        // A remark is not worth an error.
        Err(_) if !is_listed => return Ok(()),
        entries => entries?,
    };
    if is_listed {
        check_keys(resource, keys, &entries)?;
    }
    for key in keys.iter().filter(|key| !entries.iter().any(|entry| entry.key == **key && entry.is_set_here))
    {
        remark(&format!("ottla: {key} is not set for {resource}, so unsetting it changes nothing"));
    }
    Ok(())
}
