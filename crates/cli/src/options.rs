//! The command line: the subcommands, and the options that all of them have.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use ottla_admin::units;

use crate::acl::AclArgs;
use crate::apply::{ApplyArgs, DiffArgs, ExportArgs};
use crate::audit::AuditArgs;
use crate::bench::BenchArgs;
use crate::cluster::ClusterArgs;
use crate::config::ConfigArgs;
use crate::console::ConsoleArgs;
use crate::consume::ConsumeArgs;
use crate::copy::backup::BackupArgs;
use crate::copy::migrate::MigrateArgs;
use crate::copy::restore::RestoreArgs;
use crate::cost::CostArgs;
use crate::doctor::DoctorArgs;
use crate::dump::options::DumpArgs;
use crate::errors::ErrorsArgs;
use crate::fault::FaultArgs;
use crate::group::GroupArgs;
use crate::login::SecurityArgs;
use crate::produce::ProduceArgs;
use crate::profile::ProfileCommand;
use crate::quota::QuotaArgs;
use crate::registry::RegistryArgs;
use crate::replay::ReplayArgs;
use crate::schema::SchemaArgs;
use crate::security::CheckArgs;
use crate::table::TableArgs;
use crate::tier::TierArgs;
use crate::top::TopArgs;
use crate::topic::TopicArgs;
use crate::transaction::TransactionArgs;
use crate::user::UserArgs;

/// The heading of the global options that the help of every subcommand lists.
pub const GLOBAL_HEADING: &str = "Global options";

pub const EXIT_CODES: &str = "  0  success
  1  completed, but the result is incomplete, or a problem was found:
     - by health, cluster health, doctor, security check, schema check, tier,
       transaction hanging or dump
     - records were refused, not acknowledged or not decoded
     - the outcome of a commit is unknown
     - the metadata quorum has no leader
     - a drain has left replicas, or a move was cancelled while the command waited
     - a backup is damaged, or a copy differs from its source or has skipped damage
     - a topic could not be promoted
     - a table is paused, or differs from its topic
     - the cluster differs from the files
  2  invalid arguments or input
  3  a specified resource does not exist
  4  a broker, registry or backup location is unreachable, or a request timed out
  5  the cluster or the registry refused the request, authentication failed,
     there is no registry, or a copy was refused or taken over by another run
  130  interrupted before everything was read, acknowledged, moved or copied,
     or interrupted twice, so that work in progress was not finished";

pub const VARIABLES: &str = "  OTTLA_BOOTSTRAP, OTTLA_USER, OTTLA_PASSWORD, OTTLA_KEY_PASSWORD,
  OTTLA_CA_PASSWORD, OTTLA_PROFILE, OTTLA_CONFIG (the file with profiles),
  OTTLA_OAUTH_ENDPOINT, OTTLA_OAUTH_CLIENT_ID, OTTLA_OAUTH_SECRET,
  OTTLA_OAUTH_SCOPE, OTTLA_OAUTH_TOKEN,
  OTTLA_REGISTRY_URL, OTTLA_REGISTRY_USER, OTTLA_REGISTRY_PASSWORD,
  OTTLA_REGISTRY_TOKEN, OTTLA_CATALOG_TOKEN, OTTLA_CATALOG_SECRET,
  OTTLA_CATALOG_HEADERS, OTTLA_NEW_PASSWORD (for `ottla user`), NO_COLOR, RUST_LOG";

/// The command line of `ottla`.
#[derive(Debug, Parser)]
#[command(name = "ottla", version, about = "Command-line tool for Ottla and Kafka clusters.")]
#[command(after_help = format!("Exit codes:\n{EXIT_CODES}\n\nEnvironment:\n{VARIABLES}"))]
pub struct Options {
    /// Options of all subcommands.
    #[command(flatten)]
    pub global: GlobalArgs,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Options of all subcommands, before or after the subcommand.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = GLOBAL_HEADING)]
pub struct GlobalArgs {
    /// Addresses of brokers [env: OTTLA_BOOTSTRAP] [default: 127.0.0.1:9092]
    #[arg(short, long, global = true, value_name = "HOST:PORT,...")]
    pub bootstrap: Option<String>,
    /// The profile to use from the configuration file [env: OTTLA_PROFILE]
    #[arg(long, global = true, value_name = "NAME")]
    pub profile: Option<String>,
    /// Output format: text, or json with one object per line [default: text]
    #[arg(short, long, global = true, value_enum, hide_possible_values = true)]
    pub output: Option<OutputFormat>,
    /// Timeout for requests to the cluster, for example 500ms, 10s or 2m [default: 15s, for health 5s, for a step of doctor 3s, during a
    /// copy 5m]
    #[arg(long, global = true, value_name = "TIME", value_parser = units::parse_duration)]
    pub timeout: Option<Duration>,
    /// Colours: auto (on a terminal), always or never
    #[arg(long, global = true, value_enum, default_value_t = Color::Auto, hide_possible_values = true)]
    pub color: Color,
    /// How to reach a cluster that requires TLS or a login.
    #[command(flatten)]
    pub security: SecurityArgs,
    #[command(flatten)]
    pub registry: RegistryArgs,
}

/// Output formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OutputFormat {
    /// Human-readable text.
    #[default]
    #[value(alias = "table")]
    Text,
    /// One JSON object per line.
    Json,
}

/// When to use colours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Color {
    /// On a terminal, unless NO_COLOR is set.
    #[default]
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Creates, lists, describes, alters, deletes and empties topics
    Topic(TopicArgs),
    /// Sends records: lines, whole files, or JSON
    Produce(ProduceArgs),
    /// Reads records
    Consume(ConsumeArgs),
    /// Sends dead letters or other records again, and remembers which ones were sent
    Replay(ReplayArgs),
    /// Lists, describes, explains, resets and deletes groups: classic, consumer, share and streams
    Group(GroupArgs),
    /// Lists, describes and aborts transactions, and finds those that hang
    Transaction(TransactionArgs),
    /// Verifies, repairs and claims the bucket of tiered storage
    Tier(TierArgs),
    /// Lists, shows, registers, checks and deletes schemas
    Schema(SchemaArgs),
    /// Shows topics, groups and clients by rate and lag: live in a terminal, or once
    Top(TopArgs),
    /// Estimates what traffic between zones, storage and requests cost a month, and what would lower that
    Cost(CostArgs),
    /// Lists recent errors that brokers returned to clients, with their counts and causes
    Errors(ErrorsArgs),
    /// Shows and changes settings of topics, brokers and groups
    Config(ConfigArgs),
    /// Shows brokers, the metadata quorum, and unhealthy partitions; balances and drains brokers
    Cluster(ClusterArgs),
    /// Creates, lists and deletes SCRAM users, and changes their passwords
    User(UserArgs),
    /// Lists, adds and removes ACLs
    Acl(AclArgs),
    /// Searches the audit trail: changes, denied requests and authentications
    Audit(AuditArgs),
    /// Lists, sets and deletes quotas of users, client ids and addresses
    Quota(QuotaArgs),
    /// Writes the cluster's topics, users, ACLs, quotas and schemas as YAML, without passwords
    Export(ExportArgs),
    /// Shows what `apply` would change, and what that would do; exit code 1 if there is a difference
    Diff(DiffArgs),
    /// Creates and changes topics, users, ACLs, quotas and schemas as YAML files describe them
    Apply(ApplyArgs),
    /// Copies a running Kafka or Ottla cluster into this one: records with their offsets, committed offsets, settings, ACLs and quotas
    Migrate(MigrateArgs),
    /// Backs up a running cluster to a directory or a bucket; lists and verifies backups
    Backup(BackupArgs),
    /// Restores topics from a backup or from tiered storage, preserving offsets
    Restore(RestoreArgs),
    /// Writes topics to Apache Iceberg tables, shows their status, and verifies them
    Table(Box<TableArgs>),
    /// Checks the security configuration of a cluster
    Security(CheckArgs),
    /// Makes brokers fail requests, rebalance groups, fence producers and move leaders, to test applications
    Fault(FaultArgs),
    /// Measures throughput and latency
    Bench(BenchArgs),
    /// Serves the web console for the cluster, and prints its URL
    Console(ConsoleArgs),
    /// Shows in one line whether the cluster is healthy; exit code 0 if it is
    #[command(
        after_help = "A broker resource limit (budget) that is nearly exhausted is a warning, and does not change the exit \
            code. Checking these limits, storage, links between nodes, stalled writes and the quorum's leader requires \
            the Describe permission on the cluster. Without it, the result is `incomplete`, and the exit code is 1.

Example:
  ottla health --bootstrap broker-1:9092"
    )]
    Health,
    /// Checks a connection step by step: DNS, port, TLS, authentication, advertised addresses, permissions, clock
    Doctor(DoctorArgs),
    /// Decodes network traffic and data files
    Dump(DumpArgs),
    /// Shows the profiles of the configuration file, creates one, or makes one the default
    Profile {
        /// What to do; by default the profiles are shown.
        #[command(subcommand)]
        command: Option<ProfileCommand>,
    },
    /// Writes a completion script for a shell
    #[command(after_help = "Examples:
  ottla completions bash > /etc/bash_completion.d/ottla
  ottla completions zsh > ~/.zfunc/_ottla
  ottla completions fish > ~/.config/fish/completions/ottla.fish")]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Writes the manual page, or those of all subcommands into a directory
    #[command(after_help = "Examples:
  ottla man | man -l -
  ottla man --directory /usr/local/share/man/man1")]
    Man {
        /// Directory for the pages of all subcommands
        #[arg(long, value_name = "DIRECTORY")]
        directory: Option<PathBuf>,
        /// Writes the reference of all commands in Markdown
        #[arg(long, hide = true, conflicts_with = "directory")]
        markdown: bool,
    },
}
